"""Both ends of staged incidents. Neither knows anything of weft.

    staged_calls.py serve PORT...   an HTTP server; the file mode-PORT says how it misbehaves
                                    it answers /wait/SECONDS that much later, and /missing with 404
    staged_calls.py call JSON       steady calls, each logged in the file "calls", until the file "stop" exists
"""

import asyncio
import json
import os
import socket
import sys


def mode_of(port):
    try:
        with open(f"mode-{port}") as f:
            return json.load(f)
    except (OSError, ValueError):
        return {}


async def status_of(head, mode):
    """The mode "next" has a call that the server makes for each request."""
    path = head.split()[1].decode()
    await asyncio.sleep(float(path.partition("/wait/")[2] or mode.get("delay", 0)))
    if "next" in mode and await try_call(mode["next"], mode["next"]["name"]) != "served":
        return 500
    return 404 if path == "/missing" else mode.get("status", 200)


def serve_port(port):
    count = 0

    async def serve(reader, writer):
        nonlocal count
        try:
            while head := await reader.readuntil(b"\r\n\r\n"):
                mode, count = mode_of(port), count + 1
                if count % mode.get("but_every", count + 1) == 0 or count <= mode.get("after", 0):
                    mode = {}
                if mode.get("stall"):
                    writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 1000\r\n\r\nhalf")
                if mode.get("hang") or mode.get("stall"):
                    await reader.read()
                    return
                status, body = await status_of(head, mode), "x" * mode.get("size", 0)
                if mode.get("cut"):
                    writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 1000\r\n\r\nhalf")
                    await asyncio.sleep(0.05)
                    return
                grpc = f"content-type: application/grpc\r\ngrpc-status: {mode['grpc']}\r\n" if "grpc" in mode else ""
                writer.write(f"HTTP/1.1 {status} X\r\n{grpc}content-length: {len(body)}\r\n\r\n{body}".encode())
        except (OSError, asyncio.IncompleteReadError):
            pass
        finally:
            writer.close()

    return asyncio.start_server(serve, "0.0.0.0", port)


async def serve_all(ports):
    servers = {port: await serve_port(port) for port in ports}
    while True:
        await asyncio.sleep(0.2)
        for port in [p for p in servers if mode_of(p).get("down")]:
            servers.pop(port).close()


async def exchange(c, reader, writer):
    more = "content-type: application/grpc\r\n" if c.get("grpc") else ""
    writer.write(f"GET {c.get('path', '/')} HTTP/1.1\r\nHost: {c['name']}:{c['port']}\r\n{more}\r\n".encode())
    lines = (await reader.readuntil(b"\r\n\r\n")).decode().lower().split("\r\n")
    fields = dict(line.split(": ", 1) for line in lines[1:] if line)
    await reader.readexactly(int(fields.get("content-length", 0)))
    if fields.get("grpc-status") == "14":
        return "failed"
    return {"2": "served", "4": "rejected", "5": "failed"}[lines[0][9]]


def patience_of(c):
    """With "gives_up", a caller waits for as long as it takes until the file "staged" exists."""
    return c.get("gives_up") if "gives_up" in c and os.path.exists("staged") else c.get("patience")


async def try_call(c, address):
    """A connection that the agent has accepted counts, even if it is reset before connect() returns."""
    writer, result = None, "failed"
    try:
        reader, writer = await asyncio.open_connection(address, c["port"])
        result = await asyncio.wait_for(exchange(c, reader, writer), patience_of(c))
    except (OSError, asyncio.IncompleteReadError, asyncio.TimeoutError, asyncio.CancelledError):
        pass
    if writer:
        writer.close()
    return result


async def call(c, address, log):
    log.write(f"{c['name']} {await try_call(c, address)}\n")


async def call_steadily(c, log):
    address, running = c.get("address") or socket.gethostbyname(c["name"]), set()
    while not os.path.exists("stop"):
        task = asyncio.create_task(call(c, address, log))
        running.add(task)
        task.add_done_callback(running.discard)
        await asyncio.sleep(1 / c["rate"])
    await asyncio.sleep(1)
    for task in list(running) if c.get("leaves") else ():
        task.cancel()
    await asyncio.gather(*running)


async def call_all(calls):
    with open("calls", "a", buffering=1) as log:
        await asyncio.gather(*(call_steadily(c, log) for c in calls))


if __name__ == "__main__":
    asyncio.run(serve_all(map(int, sys.argv[2:])) if sys.argv[1] == "serve" else call_all(json.loads(sys.argv[2])))
