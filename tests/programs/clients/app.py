"""An ASGI application that echoes the request."""


async def app(scope, receive, send):
    if scope["type"] != "http":
        return
    length, more = 0, True
    while more:
        message = await receive()
        length += len(message.get("body", b""))
        more = message.get("more_body", False)
    headers = b"".join(name + b": " + value + b"\n" for name, value in scope["headers"])
    line = (
        f"{scope['method']} {scope['path']} {scope['query_string'].decode()} "
        f"HTTP/{scope['http_version']}\n"
    ).encode()
    await send(
        {
            "type": "http.response.start",
            "status": 200,
            "headers": [(b"x-made-by", b"python"), (b"content-type", b"text/plain")],
        }
    )
    await send({"type": "http.response.body", "body": line + headers, "more_body": True})
    await send({"type": "http.response.body", "body": f"{length} bytes\n".encode()})
