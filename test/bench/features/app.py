"""app.py FIRST COUNT: answers HTTP at COUNT ports with the port's number. After an upgrade, it echoes."""

import selectors
import socket
import sys

UPGRADED = b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n"


def main(first: int, count: int) -> None:
    ready = selectors.DefaultSelector()
    for port in range(first, first + count):
        ready.register(socket.create_server(("0.0.0.0", port), backlog=1024), selectors.EVENT_READ, "listens")
    while True:
        for key, _ in ready.select():
            peer = key.fileobj
            assert isinstance(peer, socket.socket)
            if key.data == "listens":
                ready.register(peer.accept()[0], selectors.EVENT_READ, "answers")
                continue
            try:
                if not (received := peer.recv(65536)):
                    raise ConnectionError
                if key.data == "echoes":
                    peer.sendall(received)
                elif b"websocket" in received:
                    ready.modify(peer, selectors.EVENT_READ, "echoes")
                    peer.sendall(UPGRADED)
                else:
                    peer.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n%d" % peer.getsockname()[1])
            except OSError:
                ready.unregister(peer)
                peer.close()


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
