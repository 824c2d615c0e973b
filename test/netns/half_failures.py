"""Machines that fail by half, and the rule of liveness: with any one machine faulty, a change at each healthy server
succeeds, no healthy host is withdrawn, and status names the faulty machine.

A failure is a context manager that yields the word by which status must name the machine. It yields None if the
machine repairs itself, or is only slow.
"""

import contextlib
import itertools
import shutil
import signal
import time

from clocks import Clock
from history import OK
from mesh import PORT, Failed, wait_until
from outages import RECOVERY
from servers import LINK_PORT

numbers = itertools.count()


@contextlib.contextmanager
def dropping(server, hook, match):
    table = f"inet half{next(numbers)}"
    server.nft(f"table {table} {{\nchain c {{\ntype filter hook {hook} priority -10\n{match} drop\n}}\n}}\n")
    try:
        yield f"server {server.name} "
    finally:
        server.nft(f"delete table {table}\n")


@contextlib.contextmanager
def cloned(server, _):
    twin = server.clone(f"clone{next(numbers)}").start(ready=False)
    try:
        yield twin.host.ip4
    finally:
        twin.kill()


@contextlib.contextmanager
def put_back(server, clients):
    go_back = server.snapshot()
    clients.wait_for_write(RECOVERY)
    go_back()
    yield None


@contextlib.contextmanager
def wrong_clock(server, _):
    clock = Clock(server.mesh.dir, f"clock{next(numbers)}")
    server.stop()
    server.env = clock.env
    server.start()
    clock.set_wall(hours=1)
    try:
        yield f"server {server.name} "
    finally:
        server.stop()
        server.env = {}
        server.start()


@contextlib.contextmanager
def slow_disk(member, _):
    log = max((member.data / "member/wal").glob("*.wal"))
    delay = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=900000", "-P", log]
    brake = member.host.start(
        "strace", "strace", "-f", "-qq", "-o", "/dev/null", *delay, "-p", member.process.pid, end=signal.SIGKILL
    )
    try:
        yield None
    finally:
        brake.stop()


@contextlib.contextmanager
def emptied(member, _):
    """It starts as a cluster of its own. The repair puts its disk back."""
    saved = member.data.with_name("etcd-saved")
    member.kill()
    member.data.rename(saved)
    own = ["--initial-cluster", f"{member.name}={member.peer_url}", "--initial-cluster-token", "fresh"]
    identity = member.identity()
    member.identity = lambda: identity + own
    member.start()
    try:
        yield member.host.ip4
    finally:
        member.kill()
        shutil.rmtree(member.data, ignore_errors=True)
        saved.rename(member.data)
        del member.identity
        member.start()


def cut_from_one(server, clients):
    other = next(s for s in clients.servers if s is not server)
    return dropping(server, "input", f"ip saddr {other.host.ip4} tcp dport {LINK_PORT}")


OF_SERVERS = {
    "takes no connections": lambda s, _: dropping(s, "input", f"tcp dport {{ {PORT}, {LINK_PORT} }}"),
    "reaches no server": lambda s, _: dropping(s, "output", f"tcp dport {LINK_PORT}"),
    "closed to the servers": lambda s, _: dropping(s, "input", f"tcp dport {LINK_PORT}"),
    "closed to one server": cut_from_one,
    "closed to the agents": lambda s, _: dropping(s, "input", f"tcp dport {PORT}"),
    "cloned": cloned,
    "put back to a snapshot": put_back,
    "wrong clock": wrong_clock,
}
OF_MEMBERS = {"slow disk": slow_disk, "empty": emptied}
ALL = [
    *(f"{role}: {what}" for role in ("writer", "follower") for what in OF_SERVERS),
    *(f"{role}: {what}" for role in ("etcd leader", "etcd follower") for what in OF_MEMBERS),
]


def first_success(clients, server, since):
    ends = [c.end for c in clients.history.of("apply", OK) if c.server == server.name and c.start > since]
    return min(ends, default=None)


def play(name, servers, clients, seconds=0):
    """The failure lasts until the rule is met, and `seconds` at least. Returns how long the last healthy server took
    to acknowledge a change. Raises Failed if the rule is broken."""
    role, what = name.split(": ")
    servers.wait_linked()
    if role.startswith("etcd"):
        leader = servers.etcd.leader()
        victim = leader if role == "etcd leader" else next(m for m in servers.etcd.members if m is not leader)
    else:
        victim = servers.writer() if role == "writer" else servers.followers()[0]
    healthy = [s for s in servers if s is not victim]

    def check_hosts():
        for server in healthy:
            for host in server.get("/v1/hosts")["items"]:
                if host["name"] in [a.name for a in clients.agents] and host["endpoints"] != "in use":
                    raise Failed(f"{name}: {server.name} has {host['name']} as {host['endpoints']}")

    with (OF_SERVERS | OF_MEMBERS)[what](victim, clients) as word:
        began = time.monotonic()
        ends = [
            wait_until(f"{name}: a change at {s.name}", lambda s=s: first_success(clients, s, began), RECOVERY, 0.2)
            for s in healthy
        ]
        for server in healthy if word else []:
            wait_until(
                f"{name}: status at {server.name} names the machine",
                lambda server=server: any(word in problem for problem in server.problems()),
                RECOVERY,
                every=1,
            )
        check_hosts()
        while time.monotonic() < began + seconds:
            time.sleep(1)
            check_hosts()
    return max(ends) - began
