"""Outages of servers and of etcd, drawn from a seed. Each is a context manager that repairs what it did.

Servers must reach etcd through `relays`. Victims are chosen by their role before a round begins.
"""

import contextlib
import itertools
import random
import threading
import time

from etcd import CLIENT_PORT, RELAY_PORT
from mesh import PORT, Failed, wait_until
from servers import LINK_PORT

RECOVERY = 120  # seconds; how long it really takes is reported and not judged
ETCD_PORTS = (CLIENT_PORT, RELAY_PORT)
LARGE = 16000  # bytes; no transaction that the servers make by themselves has a quarter of that
tables = itertools.count()


@contextlib.contextmanager
def between(begin, end):
    begin()
    try:
        yield
    finally:
        end()


def killed(victim):
    return between(victim.kill, victim.start)


def paused(victim):
    return between(victim.pause, victim.resume)


def cut(server, ports, hooks=("input", "output")):
    table, listed = f"inet cut{next(tables)}", ", ".join(map(str, ports))
    rules = f"tcp dport {{ {listed} }} drop\ntcp sport {{ {listed} }} drop"
    chains = "".join(f"chain {h} {{\ntype filter hook {h} priority -10\n{rules}\n}}\n" for h in hooks)
    return between(lambda: server.nft(f"table {table} {{\n{chains}}}\n"), lambda: server.nft(f"delete table {table}\n"))


SERVER_OUTAGES = {
    "killed": killed,
    "paused": paused,
    "stopped": lambda s: between(s.stop, s.start),
    "unplugged": lambda s: between(s.unplug, s.plug),
    "cut from etcd": lambda s: cut(s, ETCD_PORTS),
    "deaf to etcd": lambda s: cut(s, ETCD_PORTS, ["input"]),
    "cut from the servers": lambda s: cut(s, [LINK_PORT]),
    "deaf to the servers": lambda s: cut(s, [LINK_PORT], ["input"]),
    "cut from etcd and the servers": lambda s: cut(s, [*ETCD_PORTS, LINK_PORT]),
    "cut from the agents": lambda s: cut(s, [PORT]),
}
MEMBER_OUTAGES = {
    "killed": killed,
    "paused": paused,
    "cut off": lambda m: between(m.cut_off, m.reconnect),
    "cut from the members": lambda m: between(lambda: m.cut_off(clients=False), m.reconnect),
}
# Each of these needs a safeguard that random outages seldom call on.
DIRECTED = ["request held", "answer dropped", "follower: cut from etcd", "compaction at a delete"]
SINGLE = [
    *(f"{role}: {what}" for role in ("writer", "follower") for what in SERVER_OUTAGES),
    *(f"{role}: {what}" for role in ("etcd leader", "etcd follower") for what in MEMBER_OUTAGES),
]
SEVERAL = [
    ["writer: killed", "etcd leader: killed"],
    ["writer: unplugged", "etcd leader: cut off"],
    ["etcd leader: killed", "etcd follower: paused"],
    ["writer: killed", "follower: killed", "other follower: killed"],
    ["writer: killed", "follower: killed", "other follower: killed", "etcd leader: killed", "etcd follower: killed"],
]


def one_pass(rng):
    """Rounds of (outages, seconds) that have every outage once, the writer's first. Most are a little shorter or longer
    than a lease. Some make a copy stale, and some make a server close its port."""
    first = [[name] for name in ("writer: killed", "writer: paused", *DIRECTED)]
    pairs = [p for p in (rng.sample(SINGLE, 2) for _ in range(12)) if p[0].split(":")[0] != p[1].split(":")[0]][:4]
    rest = [[name] for name in SINGLE if [name] not in first] + SEVERAL + pairs
    rng.shuffle(first)
    rng.shuffle(rest)
    mixed = [r for pair in zip(first, rest) for r in pair] + rest[len(first) :]
    lengths = [rng.choice([1, 4, 6]) for _ in mixed]
    for n, seconds in zip(rng.sample(range(2 * len(first), len(mixed)), 4), [12, 12, 25, 25]):
        lengths[n] = seconds
    return list(zip(mixed, lengths))


def plan(seed):
    """Endless rounds."""
    rng = random.Random(seed)
    while True:
        yield from one_pass(rng)


class Outages:
    def __init__(self, servers, relays, clients):
        self.servers, self.etcd, self.relays, self.clients = servers, servers.etcd, relays, clients
        self.rounds = []  # (names, start, end)

    def play(self, names, seconds, patience):
        """One round, until writes succeed again."""
        if ended := [s.name for s in self.servers if not s.process.alive()]:
            raise Failed(f"{ended} ended without being told to")
        writer, leader = self.servers.writer(), self.etcd.leader()
        followers = [s for s in self.servers if s is not writer]
        victims = {
            "writer": writer,
            "follower": followers[len(self.rounds) % 2],
            "other follower": followers[1 - len(self.rounds) % 2],
            "etcd leader": leader,
            "etcd follower": next(m for m in self.etcd.members if m is not leader),
        }
        start = time.monotonic()
        with contextlib.ExitStack() as stack:
            for name in names:
                stack.enter_context(self._outage(name, victims))
            threading.Event().wait(seconds)
        self.clients.wait_for_write(patience)
        self.rounds.append((names, start, time.monotonic()))

    def _outage(self, name, victims):
        if name == "request held":
            return self._lost(lambda relay: relay.hold_request(LARGE // 4), victims["writer"])
        if name == "answer dropped":
            return self._lost(lambda relay: relay.drop_answer(LARGE // 4), victims["writer"])
        if name == "compaction at a delete":
            return self._compaction(victims["writer"], victims["follower"])
        role, what = name.split(": ")
        return (MEMBER_OUTAGES if role.startswith("etcd") else SERVER_OUTAGES)[what](victims[role])

    @contextlib.contextmanager
    def _lost(self, arm, writer):
        """A transaction or its answer is held back, and the writer reaches no other member, until another writes.
        The relays know it by its size. It is a client's change, so that the rules can judge it."""
        try:
            with self.clients.held():
                for relay in self.relays:
                    arm(relay)
                wait_until("a transaction is caught", lambda: self._is_caught(writer), RECOVERY)
                for relay in self.relays:
                    relay.refuse()
            with contextlib.suppress(Failed):  # the others may have lost their connections too
                self.clients.wait_for_write(15)
            yield
        finally:
            for relay in self.relays:
                relay.release()

    def _is_caught(self, writer):
        """During an election the change may be refused before it is sent."""
        change = self.clients.pool.submit(self.clients.write_large, writer, LARGE)
        wait_until(
            "it is caught or ends", lambda: change.done() or any(r.struck.is_set() for r in self.relays), RECOVERY
        )
        return any(r.struck.is_set() for r in self.relays)

    @contextlib.contextmanager
    def _compaction(self, writer, follower):
        """The first revision that a server misses deletes rows, and is the oldest that etcd keeps."""

        def misses_a_delete_first():
            """The servers also write by themselves, and that may come between."""
            if not follower.process.alive():
                follower.start()
            host = {"name": f"spare{next(tables)}", "address": "192.0.2.1"}
            self.servers.wait_linked()
            is_added = writer.api("POST", "/v1/hosts", host)[0] < 300
            seen = self.etcd.revision()
            follower.api("GET", "/v1/tokens")
            follower.kill()
            is_deleted = writer.api("DELETE", f"/v1/hosts/{host['name']}")[0] < 300
            if not (is_added and is_deleted):
                return None
            return set(self.etcd.keys(revision=seen)) - set(self.etcd.keys(revision=seen + 1)) and seen + 1

        with self.clients.held():
            revision = wait_until("the first change that it misses is a delete", misses_a_delete_first, RECOVERY)
            with contextlib.suppress(Failed):  # on a busy machine etcd may be electing
                self.etcd.ctl("compact", "--physical", revision)
        follower.start()
        yield
