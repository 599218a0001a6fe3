"""HTTP clients for Python: client.py urllib|requests|httpx|httpx2|aiohttp URL"""

import asyncio
import sys

kind, url = sys.argv[1:]


def show(status, headers, body):
    print(status)
    for name, value in headers:
        print(f"{name}: {value}")
    print(body.decode() if len(body) < 4000 else len(body))


if kind == "urllib":
    import urllib.request

    for data in (None, b"said" * 10000):
        with urllib.request.urlopen(url, data) as response:
            show(response.status, response.getheaders(), response.read())
elif kind == "requests":
    import requests

    with requests.Session() as session:
        for _ in range(3):
            response = session.get(url, timeout=20)
            show(response.status_code, response.headers.items(), response.content)
        # Unknown length, so the body is chunked.
        response = session.post(url, data=iter([b"one", b"two"]), timeout=20)
        show(response.status_code, response.headers.items(), response.content)
elif kind in ("httpx", "httpx2"):
    import httpx

    with httpx.Client(http1=kind == "httpx", http2=kind == "httpx2") as client:
        for _ in range(3):
            response = client.get(url, headers=[("x-twice", "1"), ("x-twice", "2")])
            show(
                (response.http_version, response.status_code),
                response.headers.multi_items(),
                response.content,
            )
        response = client.post(url, json={"a": 1})
        show(
            (response.http_version, response.status_code),
            response.headers.multi_items(),
            response.content,
        )
elif kind == "aiohttp":
    import aiohttp

    async def main():
        async with aiohttp.ClientSession() as session:
            for method in ("GET", "PUT", "DELETE", "OPTIONS"):
                async with session.request(method, url) as response:
                    show(
                        response.status,
                        [(name.decode(), value.decode()) for name, value in response.raw_headers],
                        await response.read(),
                    )

    asyncio.run(main())
