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
from cluster import Cluster
from history import OK
from mesh import PORT, Failed, wait_until
from outages import RECOVERY
from servers import LINK_PORT

numbers = itertools.count()


@contextlib.contextmanager
def dropping(server, hook, match):
    table = f"inet half{next(numbers)}"
    chains = "".join(f"chain {h} {{\ntype filter hook {h} priority -10\n{match} drop\n}}\n" for h in hook.split())
    server.nft(f"table {table} {{\n{chains}}}\n")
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


def wrong_mtu(hooks):
    """Packets of full size are dropped without a word, except on the loopback interface."""
    return lambda server, _: dropping(
        server, hooks, "ip saddr . ip daddr != { %s . %s } ip length > 1400" % (server.host.ip4, server.host.ip4)
    )


OF_SERVERS = {
    "wrong MTU": wrong_mtu("input output"),
    "sends no large packets": wrong_mtu("output"),
    "receives no large packets": wrong_mtu("input"),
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
MTU = [what for what in OF_SERVERS if "MTU" in what or "large" in what]
WITH_OPERATORS_ETCD = [
    *(f"{role}: {what}" for what in OF_SERVERS if what not in MTU[1:] for role in ("writer", "follower")),
    *(f"{role}: {what}" for role in ("etcd leader", "etcd follower") for what in OF_MEMBERS),
]
# Here a failure hits a server and its member together.
WITH_OWN_ETCD = [
    *(f"{role} beside etcd's leader: {what}" for what in MTU for role in ("writer", "follower")),
    "writer: cloned",
    "writer: put back to a snapshot",
]
ALL = {*WITH_OPERATORS_ETCD, *WITH_OWN_ETCD}


def first_success(clients, server, since):
    ends = [c.end for c in clients.history.of("apply", OK) if c.server == server.name and c.start > since]
    return min(ends, default=None)


def wait_repaired(servers, clients=None):
    """Until nothing is left of the failure before, which could pass for a report of the next."""
    if isinstance(servers, Cluster):
        servers.wait_well()
    servers.wait_linked()
    if clients:
        clients.wait_for_write(RECOVERY)
    wait_until(
        "status has no problem", lambda: not any(s.get("/v1/status")["problems"] for s in servers), RECOVERY, 0.3
    )


def play(name, servers, clients, seconds=0):
    """The failure lasts until the rule is met, and `seconds` at least. Returns how long the last healthy server took
    to acknowledge a change. Raises Failed if the rule is broken."""
    role, what = name.split(": ")
    wait_repaired(servers, clients)
    if role.startswith("etcd"):
        leader = servers.etcd.leader()
        victim = leader if role == "etcd leader" else next(m for m in servers.etcd.members if m is not leader)
    else:
        victim = servers.writer() if role.startswith("writer") else servers.followers()[0]
    if role.endswith("beside etcd's leader"):
        servers.move_etcd_leader(victim)
    healthy = [s for s in servers if s is not victim]

    def check_hosts():
        for server in healthy:
            for host in server.get("/v1/hosts")["items"]:
                if host["name"] in [a.name for a in clients.agents] and host["endpoints"] != "in use":
                    raise Failed(f"{name}: {server.name} has {host['name']} as {host['endpoints']}")

    with (OF_SERVERS | OF_MEMBERS)[what](victim, clients) as word:
        began, clients.is_timed = time.monotonic(), True
        ends = [
            wait_until(f"{name}: a change at {s.name}", lambda s=s: first_success(clients, s, began), RECOVERY, 0.2)
            for s in healthy
        ]
        clients.is_timed = False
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
