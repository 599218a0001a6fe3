"""WebSockets for Python: ws.py serve, or ws.py URL"""

import asyncio
import os
import sys

import websockets


async def echo(socket):
    async for message in socket:
        await socket.send(message)


async def serve():
    async with websockets.serve(echo, "127.0.0.1", int(os.environ["port"])):
        await asyncio.Future()


async def call(url):
    async with websockets.connect(url) as socket:
        for name, value in socket.response_headers.raw_items():
            if name.lower() != "sec-websocket-accept":  # derived from a random key
                print(f"{name}: {value}")
        for size in (0, 10, 100_000):
            await socket.send("x" * size)
            print(len(await socket.recv()))
        await (await socket.ping())
        await socket.close(4000, "enough")
        print(socket.close_code, socket.close_reason)


asyncio.run(serve() if sys.argv[1] == "serve" else call(sys.argv[1]))
