"""Checksummed TCP streams that are drawn from a seed, and what each of their two ends saw.

Both ends are threads of the test. A plan is made so that the result does not depend on timing or loss: an end resets
only when its data is acknowledged, and the other then keeps sending, in case the reset is lost.
"""

import concurrent.futures
import contextlib
import dataclasses
import fcntl
import hashlib
import random
import socket
import struct
import termios
import threading
import time

PATIENCE = 120
SIZES = ((0, 1), (1, 5000), (10_000, 100_000), (240_000, 290_000), (300_000, 900_000))


@dataclasses.dataclass(frozen=True)
class Side:
    seed: int
    size: int
    order: str  # "send first", "read first", "both", or for a reset: "reset" and "outlast"
    pauses: bool

    def data(self) -> bytes:
        return random.Random(self.seed).randbytes(self.size)


def draw(r: random.Random) -> tuple[Side, Side]:
    """(client, server)"""
    orders = list(r.choice([("send first", "read first"), ("both", "both"), ("reset", "outlast")]))
    r.shuffle(orders)
    client, server = (Side(r.getrandbits(32), r.randrange(*r.choice(SIZES)), o, r.random() < 0.3) for o in orders)
    return client, server


def expected(me: Side, other: Side) -> tuple:
    if me.order == "reset":
        return ()
    return other.size, hashlib.sha256(other.data()).hexdigest(), "reset" if other.order == "reset" else "end"


def unacknowledged(s: socket.socket) -> int:
    return struct.unpack("i", fcntl.ioctl(s, termios.TIOCOUTQ, bytes(4)))[0]


def send(s: socket.socket, side: Side, resume: threading.Event) -> None:
    """Stops somewhere until `resume`, so that a fault meets it in the middle."""
    r, data = random.Random(side.seed), side.data()
    middle = r.randint(0, len(data))
    s.sendall(data[:middle])
    resume.wait()
    while middle < len(data):
        middle += s.send(data[middle : middle + r.choice([100, 9000, 70000, 1 << 20])])
        time.sleep(r.random() / 10 if side.pauses else 0)
    if side.order != "reset":
        s.shutdown(socket.SHUT_WR)


def receive(s: socket.socket, side: Side, other: Side) -> tuple:
    digest, count, how = hashlib.sha256(), 0, "end"
    time.sleep(random.Random(side.seed).random() if side.pauses else 0)
    try:
        while not (other.order == "reset" and count == other.size) and (part := s.recv(1 << 16)):
            digest.update(part)
            count += len(part)
        if other.order == "reset":
            await_end(s)
    except ConnectionError:
        how = "reset"
    return count, digest.hexdigest(), how


def await_end(s: socket.socket) -> None:
    s.settimeout(0.3)
    for _ in range(PATIENCE * 3):
        with contextlib.suppress(TimeoutError):
            if not s.recv(1):
                return
        s.send(b"?")
    raise TimeoutError("the reset has not arrived")


def play(s: socket.socket, me: Side, other: Side, resume: threading.Event) -> tuple:
    with s:
        if me.order == "reset":
            s.recv(1, socket.MSG_PEEK)  # or the reset could meet the other end's first write
            send(s, me, resume)
            deadline = time.monotonic() + PATIENCE
            while unacknowledged(s) and time.monotonic() < deadline:
                time.sleep(0.001)
            s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            return ()
        if me.order == "both":
            with concurrent.futures.ThreadPoolExecutor(1) as pool:
                sending = pool.submit(send, s, me, resume)
                seen = receive(s, me, other)
                sending.result()
                return seen
        if me.order == "send first":
            send(s, me, resume)
        if me.order == "outlast":
            s.sendall(b"never read")
        seen = receive(s, me, other)
        if me.order == "read first":
            send(s, me, resume)
        return seen


def socket_in(host, family: int = socket.AF_INET) -> socket.socket:
    with concurrent.futures.ThreadPoolExecutor(1, initializer=host.enter) as pool:
        s = pool.submit(socket.socket, family).result()
    s.settimeout(PATIENCE)
    return s


class Route:
    """From one host to a port of another, by whichever address `to` has."""

    def __init__(self, client, server, port: int) -> None:
        self.client, self.to, self.listener = client, (server.ip4, port), socket_in(server)
        self.listener.bind(("", port))
        self.listener.listen(128)

    def open(self, from_port: int = 0) -> tuple[socket.socket, socket.socket]:
        """Both ends of a new connection. Those of the agent's self-test send nothing, and are skipped."""
        near = socket_in(self.client, socket.AF_INET6 if ":" in self.to[0] else socket.AF_INET)
        if from_port:
            near.bind(("", from_port))
        near.connect(self.to)
        near.sendall(b"!")
        while True:
            far = self.listener.accept()[0]
            far.settimeout(PATIENCE)
            with contextlib.suppress(ConnectionError):
                if far.recv(1):
                    return near, far
            far.close()

    def start(self, pool, plans: list, resume: threading.Event) -> list:
        """A future for each end of each plan."""
        futures = []
        for (near, far), (client, server) in [(self.open(), plan) for plan in plans]:
            futures += [pool.submit(play, near, client, server, resume), pool.submit(play, far, server, client, resume)]
        return futures


def outcome(future) -> tuple:
    return (repr(future.exception()),) if future.exception() else future.result()
