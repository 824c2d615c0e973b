"""An application for thousands of connections. It answers HTTP/1.1 on PORT and on the two ports after it.

GET /N returns N zeros. POST is never read.
"""

import asyncio
import os
import resource
import socket

BLOCK = bytes(1 << 16)


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while True:
            method, path, _ = (await reader.readuntil(b"\r\n\r\n")).split(b" ", 2)
            if method == b"POST":
                writer.transport.pause_reading()
                await asyncio.sleep(600)
            size = int(path[1:])
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % size)
            for at in range(0, size, len(BLOCK)):
                writer.write(BLOCK[: size - at])
                await writer.drain()
    except (OSError, asyncio.IncompleteReadError):
        writer.close()


async def main() -> None:
    for port in reversed(range(int(os.environ["PORT"]), int(os.environ["PORT"]) + 3)):
        listener = socket.create_server(("", port), backlog=4096)
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            listener.setsockopt(socket.SOL_SOCKET, option, 16384)
        await asyncio.start_server(serve, sock=listener, backlog=4096, limit=4096)
    await asyncio.Event().wait()


resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
asyncio.run(main())
