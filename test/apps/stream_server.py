"""stream_server.py ADDRESS FIRST-LAST: serves endless streams at a range of ports.

It echoes plain TCP, a WebSocket's bytes and the DATA frames of a gRPC call. GET /events starts a response that never
ends, to which every byte that it reads at the first port is sent. It needs no CPU while nobody asks.
"""

import asyncio
import contextlib
import sys

import h2.config
import h2.connection
import h2.events

UPGRADED = b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n"
EVENTS = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"
subscribers: set[asyncio.StreamWriter] = set()


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(4096):
        writer.write(data)


async def serve_grpc(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, data: bytes) -> None:
    session = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
    session.initiate_connection()
    while data:
        for event in session.receive_data(data):
            if isinstance(event, h2.events.RequestReceived):
                session.send_headers(event.stream_id, [(":status", "200"), ("content-type", "application/grpc")])
            elif isinstance(event, h2.events.DataReceived):
                session.send_data(event.stream_id, event.data)
        writer.write(session.data_to_send())
        data = await reader.read(4096)


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError, EOFError), contextlib.closing(writer):
        line = await reader.readline()
        if line.startswith(b"PRI "):
            await serve_grpc(reader, writer, line)
        elif line.startswith(b"GET /events"):
            writer.write(EVENTS)
            subscribers.add(writer)
            await reader.read()
        elif line.startswith(b"GET "):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(UPGRADED)
            await echo(reader, writer)
        else:
            writer.write(line)
            await echo(reader, writer)


async def publish(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    data = await reader.read()
    for subscriber in subscribers:
        if not subscriber.is_closing():
            subscriber.write(b"%x\r\n%s\r\n" % (len(data), data))
    writer.close()


async def main(address: str, ports: str) -> None:
    first, last = map(int, ports.split("-"))
    for port in range(first, last + 1):
        await asyncio.start_server(publish if port == first else serve, address, port)
    await asyncio.Event().wait()


asyncio.run(main(*sys.argv[1:]))
