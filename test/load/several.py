"""Several servers on etcd with many light agents: what a change for all takes, and the loss of a server.

SERVERS=3 AGENTS=1000 CHANGES=20 SUBSCRIPTIONS=20 test/load/run

AGENTS counts those of each server. Servers, three members of etcd and the agents have network namespaces of their
own, so this needs root. With ETCD_MS=50, etcd is so far from every server, and only the joins are measured,
while a service is added each second.
"""

import contextlib
import itertools
import os
import re
import statistics
import sys
import threading
import time

from light import AGENTS, CHANGES, RULE, SERVERS, TOP, Agents, change, cpu_ms, memory_mb, now_ms, wait_in_sync

sys.path.insert(0, str(TOP / "test/harness"))

from etcd import Etcd  # noqa: E402
from mesh import Failed, Mesh, binary, require, wait_until  # noqa: E402
from relays import far_url  # noqa: E402
from servers import Servers  # noqa: E402

ALL = SERVERS * AGENTS
ETCD_MS = int(os.environ.get("ETCD_MS", 0))
PATIENCE = 300  # seconds

ENTRY = """apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: NAME, namespace: default}
spec: {hosts: [HOST], ports: [{number: 80, name: http, protocol: HTTP}]}
"""


def say(text):
    print(text, flush=True)


def apply(server, name, host, number):
    status, answer = server.api("POST", "/v1/apply", change(RULE, name, host, number))
    if status != 200:
        raise Failed(f"apply at {server.name}: {status} {answer}")
    return answer["revision"]


@contextlib.contextmanager
def meanwhile(action, rest):
    """Repeat `action` in a thread. The list gets the milliseconds that each call took."""
    times, over = [], threading.Event()

    def repeat():
        while not over.is_set():
            began = now_ms()
            with contextlib.suppress(Failed, OSError):
                action()
            times.append(now_ms() - began)
            over.wait(rest)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield times
    finally:
        over.set()
        thread.join()


def describe(times):
    return f"{statistics.median(times):.0f} ms (at most {max(times):.0f})"


def adding_services(server):
    """One each second. They change the view of every agent."""
    numbers = itertools.count()

    def add():
        name = f"new-{next(numbers)}"
        server.api("POST", "/v1/apply", change(ENTRY, name, f"{name}.example", 0))

    return meanwhile(add, 1)


def cpu_of(servers):
    return [cpu_ms(s.process.pid) for s in servers]


def costs(servers, before):
    return ", ".join(
        f"{s.name} {(now - then) / 1000:.1f} s and {memory_mb(s.process.pid):.0f} MB"
        for s, now, then in zip(servers, cpu_of(servers), before)
    )


def settle(servers):
    wait_in_sync(lambda: servers.writer().get("/v1/status"), ALL)


def measure_change(servers, agents):
    """The change is made at a server that has to forward it."""
    follower, last = servers.followers()[0], []
    time.sleep(1)  # the agents report the commits of the join
    before = sum(cpu_of(servers))
    for i in range(CHANGES):
        began = int(now_ms())
        revision = apply(follower, "changing", "everybody.example", i)
        applied, told = now_ms(), 0
        while told < ALL:
            _, count, _, _, end = agents.read_until("revision", revision, began)
            told += count
        last.append(end - applied)
    say(
        f"the last agent has a change for all after {statistics.median(last):.0f} ms (at most {max(last):.0f}); "
        f"CPU of all servers {(sum(cpu_of(servers)) - before) / CHANGES:.0f} ms"
    )


def measure_kill(servers, agents):
    victim = servers.followers()[0]
    others = [s for s in servers if s is not victim]
    began, before = now_ms(), cpu_of(others)
    victim.kill()
    while (back := agents.read_until("back")[0]) < began:
        pass
    say(f"all agents are back {(back - began) / 1000:.1f} s after {victim.name} was killed; {costs(others, before)}")
    victim.start(ready=False)
    wait_until(f"{victim.name} is ready", lambda: victim.api("GET", "/readyz")[0] == 200, PATIENCE, 0.5)
    servers.wait_linked()
    settle(servers)


def measure_power_loss(mesh, servers, agents):
    """A real agent begins to join at the moment of the loss, with a token that also names the lost server."""
    writer, follower = servers.writer(), servers.followers()[0]
    late, token = mesh.host("late").service("late", 8080), mesh.token()
    late.settings()
    with adding_services(follower):
        lose_power(writer, follower, late, token, agents)
    writer.kill()


def lose_power(writer, follower, late, token, agents):
    began = now_ms()
    writer.unplug()
    writer.pause()
    script = 'until "$0" join --name late "$1"; do sleep 0.2; done; exec "$0" agent run'
    late.agent = late.start("agent", "sh", "-c", script, binary(), token)
    wait_until("a write succeeds", lambda: apply(follower, "probe", "load-0", 0), PATIENCE, 0.1)
    say(f"a write succeeds {(now_ms() - began) / 1000:.1f} s after the writer lost its power")
    wait_until("the new agent is ready", lambda: late.page("/readyz")[0] == 200, PATIENCE, 0.1)
    say(f"a new host has joined and is served after {(now_ms() - began) / 1000:.1f} s")
    while (back := agents.read_until("back")[0]) < began:
        pass
    say(f"all agents are back after {(back - began) / 1000:.1f} s, while a service is added each second")


def commits_of(server):
    """Their number, and the seconds that they took."""
    text = server.api("GET", "/metrics")[1]
    return [float(re.search(rf"^weft_etcd_{name}_total (.+)", text, re.M)[1]) for name in ("commits", "commit_seconds")]


def measure_joins(servers, agents):
    writer, began, before = servers.writer(), now_ms(), cpu_of(servers)
    earlier = commits_of(writer)
    with (
        meanwhile(lambda: writer.get("/healthz"), 0.02) as probes,
        meanwhile(lambda: writer.get("/v1/whoami"), 0.02) as reads,
        adding_services(writer) if ETCD_MS else contextlib.nullcontext() as changes,
    ):
        agents.read_until("joined")
    joined = now_ms() - began
    count, seconds = (now - then for now, then in zip(commits_of(writer), earlier))
    settle(servers)
    say(f"{ALL} agents joined and in sync after {(now_ms() - began) / 1000:.1f} s; {costs(servers.all, before)}")
    say(
        f"{ALL * 1000 / joined:.0f} joins a second, in {count:.0f} commits of {seconds * 1000 / count:.0f} ms; "
        f"meanwhile the writer answered /healthz in {describe(probes)}, "
        f"and a read, which asks etcd, in {describe(reads)}"
    )
    if changes:
        say(f"a service was added in {describe(changes)}")


def main():
    require()
    if SERVERS < 3 or CHANGES < 1:
        sys.exit("this needs SERVERS of 3 or more, and CHANGES of 1 or more")
    with Mesh() as mesh:
        etcd = Etcd(mesh, 3)
        if ETCD_MS:
            etcd.endpoints = ",".join(far_url(member, ETCD_MS) for member in etcd.members)
        servers = Servers(mesh, SERVERS, etcd=etcd)
        token, home = mesh.token(uses=ALL), mesh.host("agents")
        agents = Agents(token, ALL, ["ip", "netns", "exec", home.ns])
        try:
            measure_joins(servers, agents)
            if ETCD_MS:
                return
            measure_change(servers, agents)
            measure_kill(servers, agents)
            measure_power_loss(mesh, servers, agents)
        finally:
            agents.process.kill()
            agents.process.wait()


if __name__ == "__main__":
    main()
