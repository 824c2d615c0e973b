"""Seeded TCP conversations, and both of their ends. Each end prints what it saw, as JSON by port.

    conversations.py serve SEED COUNT ADDRESSES    listens; each line of input ends a round, and it prints that round
    conversations.py call SEED COUNT ADDRESSES     calls once

ADDRESSES is JSON: {"server": {"4": [FIRST, SECOND], "6": [...]}, "client": the same}. Each conversation has a port.
"""

import concurrent.futures
import dataclasses
import errno
import hashlib
import json
import random
import socket
import struct
import sys
import threading
import time

FIRST_PORT = 7000
PATIENCE = 20.0
SILENCE = 0.4  # longer than an agent waits for a silent client
OTHER = {"client": "server", "server": "client"}

Step = tuple[str, str, int]  # who; "send", "wait", "shut", "close" or "reset"; bytes
Addresses = dict[str, dict[str, list[str]]]


@dataclasses.dataclass(frozen=True)
class Conversation:
    port: int
    is_declared: bool  # protocol = tcp
    family: str
    listens: str  # "any", "dialled", "other" (address of the host) or "nowhere"
    dialled: int  # which of the server's addresses
    source: int | None  # which of its addresses the client binds
    is_reserved: bool  # the client binds a port below 1024
    steps: tuple[Step, ...]

    @property
    def is_refused(self) -> bool:
        return self.listens in ("other", "nowhere")


def make_steps(r: random.Random) -> tuple[Step, ...]:
    steps: list[Step] = []
    may_send = ["client", "server"]
    for _ in range(r.randint(0, 5)):
        who, what = r.choice(may_send), r.choice(("send", "send", "send", "wait", "shut"))
        steps.append((who, what, r.choice((1, 17, 1460, 70000, 600000)) if what == "send" else 0))
        if what == "shut":
            may_send.remove(who)
        if not may_send:
            return tuple(steps)
    who, what = r.choice(may_send), r.choice(("close", "reset"))
    if what == "reset":
        # Bytes that are still on their way are lost in a reset, so the other end confirms what it has read. Last words
        # that fit into one segment arrive.
        if OTHER[who] not in may_send:
            return (*steps, (who, "close", 0))
        steps += [(who, "send", 1), (OTHER[who], "send", 1)] + [(who, "send", 40)] * r.randint(0, 1)
    return (*steps, (who, what, 0))


def generate(seed: int, count: int) -> list[Conversation]:
    r = random.Random(seed)
    return [
        Conversation(
            port=FIRST_PORT + i,
            is_declared=r.random() < 0.5,
            family=r.choice("446"),
            listens=r.choice(("any",) * 5 + ("dialled",) * 3 + ("other", "nowhere")),
            dialled=r.randrange(2),
            source=r.choice((None, 0, 1)),
            is_reserved=r.random() < 0.25,
            steps=make_steps(r),
        )
        for i in range(count)
    ]


def payload(c: Conversation, index: int, size: int) -> bytes:
    return b"\0" + random.Random(c.port * 100 + index).randbytes(size - 1)  # neither HTTP nor TLS


def describe(error: OSError) -> str:
    return errno.errorcode.get(error.errno or 0, "timed out")


def receive(s: socket.socket, size: int) -> str:
    got = b""
    while len(got) < size and (more := s.recv(size - len(got))):
        got += more
    return f"{len(got)} bytes {hashlib.sha256(got).hexdigest()[:8]}" if got else "end"


def converse(s: socket.socket, c: Conversation, me: str) -> list[str]:
    seen = []
    with s:
        s.settimeout(PATIENCE)
        try:
            for index, (who, what, size) in enumerate(c.steps):
                if what == "wait":
                    time.sleep(SILENCE * (who == me))
                elif who != me:
                    seen.append(receive(s, size or 1))
                elif what == "send":
                    s.sendall(payload(c, index, size))
                elif what == "shut":
                    s.shutdown(socket.SHUT_WR)
                elif what == "reset":
                    s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        except OSError as e:
            seen.append(describe(e))
    return seen


def new_socket(c: Conversation) -> socket.socket:
    s = socket.socket(socket.AF_INET if c.family == "4" else socket.AF_INET6)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return s


def call(c: Conversation, addresses: Addresses) -> list[str]:
    with new_socket(c) as s:
        s.settimeout(PATIENCE)
        source = "" if c.source is None else addresses["client"][c.family][c.source]
        if source or c.is_reserved:
            s.bind((source, 300 + c.port - FIRST_PORT if c.is_reserved else 0))
        try:
            s.connect((addresses["server"][c.family][c.dialled], c.port))
        except OSError as e:
            return [f"connect: {describe(e)}"]
        return [f"from {s.getsockname()[0]} to {s.getpeername()[:2]}", *converse(s, c, "client")]


class Server:
    def __init__(self, conversations: list[Conversation], addresses: Addresses) -> None:
        self.conversations = conversations
        self.changed = threading.Condition()
        self.seen: dict[int, list[list[str]]] = {}
        for c in conversations:
            own = addresses["server"][c.family]
            at = {"any": "", "dialled": own[c.dialled], "other": own[1 - c.dialled]}.get(c.listens)
            if at is not None:
                s = new_socket(c)
                s.bind((at, c.port))
                s.listen()
                threading.Thread(target=self.accept, args=(s, c), daemon=True).start()

    def accept(self, listener: socket.socket, c: Conversation) -> None:
        while True:
            s, peer = listener.accept()
            kind = "a reserved port" if peer[1] < 1024 else "another port"
            seen = [f"from {peer[0]}, {kind}, to {s.getsockname()[:2]}", *converse(s, c, "server")]
            with self.changed:
                self.seen.setdefault(c.port, []).append(seen)
                self.changed.notify()

    def end_round(self) -> dict[int, list[list[str]]]:
        with self.changed:
            self.changed.wait_for(
                lambda: all(c.is_refused or c.port in self.seen for c in self.conversations), PATIENCE
            )
            seen, self.seen = self.seen, {}
        return seen


def main() -> None:
    conversations, addresses = generate(int(sys.argv[2]), int(sys.argv[3])), json.loads(sys.argv[4])
    if sys.argv[1] == "call":
        with concurrent.futures.ThreadPoolExecutor(len(conversations)) as pool:
            print(json.dumps(dict(pool.map(lambda c: (c.port, call(c, addresses)), conversations))))
        return
    server = Server(conversations, addresses)
    print("listening", flush=True)
    for _ in sys.stdin:
        print(json.dumps(server.end_round()), flush=True)


if __name__ == "__main__":
    main()
