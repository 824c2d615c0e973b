"""What breaks in the company. Each fault lasts for a `with` block, and excuses what docs/explanations/failures.md says
it costs."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from mesh import Host, ip, wait_until

from . import host_operations, mesh_operations
from .hosts import PATIENCE, Company, Fault, start_server, wait_checks, wait_healthy, weft
from .layout import BACKENDS, CHECKED, ENVOYS, PLAIN_AGENTS, RESTARTED
from .verdict import RESET_SECONDS, Scope

RETRANSMISSION_SECONDS = 30  # TCP backs off during an outage, so open connections recover later than the link
ALONE_SECONDS = 5  # for every witness to call a few times


@contextmanager
def agent_missing(c: Company, host: Host, scope: Scope, grace: float = 0) -> Iterator[None]:
    with c.verdict.excusing(Scope.OUTBOUND, host.name, grace=grace), c.verdict.excusing(scope, host.name, grace=grace):
        yield
        host.wait_ready(PATIENCE)
        c.mesh.wait_synced(PATIENCE)
        wait_healthy(host)


@contextmanager
def kill_agent(c: Company) -> Iterator[Fault]:
    host, how = c.pick(RESTARTED), c.random.choice([signal.SIGKILL, signal.SIGTERM])
    with agent_missing(c, host, Scope.ONLY_INSTANCES):
        with c.verdict.excusing(Scope.INSTANCES, host.name, grace=RESET_SECONDS):
            for process in c.take_agents(host):
                process.stop(how)
        yield Fault(host.name, stops_agent=True)
        host.start_agent(ready=False)


@contextmanager
def kill_agent_under_systemd(c: Company) -> Iterator[Fault]:
    """systemd ends this fault by itself."""
    unit = c.box.agent
    former = unit.show("MainPID")
    with agent_missing(c, c.box, Scope.ONLY_INSTANCES):
        c.box_kills += 1
        c.box.must("systemctl kill --signal=KILL weft-agent")
        wait_until("systemd starts an agent", lambda: unit.show("MainPID") not in ("0", former), PATIENCE, 0.3)
    yield Fault()


@contextmanager
def kill_envoy(c: Company) -> Iterator[Fault]:
    host = c.pick(list(ENVOYS))
    with host_operations.envoy_missing(c, host):
        with c.verdict.excusing(Scope.INSTANCES, host.name, grace=RESET_SECONDS):
            host.envoy.process.kill()
        yield Fault(host.name, stops_agent=True)
        host.envoy.start()


@contextmanager
def kill_application(c: Company) -> Iterator[Fault]:
    """Only calls under way are lost. Later ones are refused there, and must go to another instance."""
    host = c.pick(BACKENDS)
    with c.verdict.excusing(Scope.ONLY_INSTANCES, host.name):
        with c.verdict.excusing(Scope.INSTANCES, host.name):
            c.apps[host.name].process.kill()
        yield Fault(host.name)
        c.apps[host.name].start()
        wait_healthy(host)


@contextmanager
def pause_agent(c: Company) -> Iterator[Fault]:
    host = c.pick(BACKENDS)
    with agent_missing(c, host, Scope.INSTANCES):
        host.agent.popen.send_signal(signal.SIGSTOP)
        yield Fault(host.name, stops_agent=True)
        host.agent.popen.send_signal(signal.SIGCONT)


def is_reported_away(c: Company, host: Host) -> bool:
    """Callers do not wait for such a host after a failed connection, even if it has the only instance."""
    reports = [c.mesh[name].status()["gossip"] or {} for name in PLAIN_AGENTS]
    return any(one["host"] == host.name for report in reports for one in report.get("away", []))


@contextmanager
def unplug_host(c: Company) -> Iterator[Fault]:
    host = c.pick(BACKENDS)
    link = ("-n", c.mesh.lan.ns, "link", "set", "dev", host.name)
    with c.verdict.excusing(Scope.CONNECTIONS, host.name, grace=RETRANSMISSION_SECONDS):
        with agent_missing(c, host, Scope.INSTANCES):
            ip(*link, "nomaster")
            yield Fault(host.name, stops_agent=True)
            ip(*link, "master", "br0")
            wait_until("its neighbours have heard of it", lambda: not is_reported_away(c, host), PATIENCE)


@contextmanager
def full_disk(host: Host) -> Iterator[None]:
    def resize(blocks: int) -> bool:
        argv = ["mount", "-o", f"remount,nr_blocks={blocks}", host.state]
        return subprocess.run(argv, capture_output=True).returncode == 0

    size = os.statvfs(host.state).f_blocks
    wait_until("the disk is full", lambda: resize(size - os.statvfs(host.state).f_bfree))  # fails if a file has grown
    yield
    assert resize(size)


@contextmanager
def fill_disk_of_agent(c: Company) -> Iterator[Fault]:
    """The agent is also restarted after a change that it could not save."""
    host = c.pick(RESTARTED)
    with full_disk(host):
        mesh_operations.allow(c)
        host_operations.restart(c, host)
        yield Fault(host.name, fills_disk=True)


@contextmanager
def fill_disk_of_server(c: Company) -> Iterator[Fault]:
    server = c.random.choice(c.servers.all)
    with full_disk(server.host):
        yield Fault(server.name, is_server=True)


@contextmanager
def kill_server(c: Company) -> Iterator[Fault]:
    server = c.random.choice(c.servers.all)
    server.kill()
    yield Fault(server.name, is_server=True)
    start_server(server)


@contextmanager
def pause_server(c: Company) -> Iterator[Fault]:
    server = c.random.choice(c.servers.all)
    server.pause()
    yield Fault(server.name, is_server=True)
    server.resume()


@contextmanager
def unplug_server(c: Company) -> Iterator[Fault]:
    server = c.random.choice(c.servers.all)
    server.unplug()
    yield Fault(server.name, is_server=True)
    server.plug()


@contextmanager
def servers_away(c: Company) -> Iterator[None]:
    for server in c.servers:
        server.kill()
    yield
    for server in c.servers:
        server.start(ready=False)
    for server in c.servers:
        wait_until(f"{server.name} is ready", lambda s=server: s.api("GET", "/readyz")[0] == 200, PATIENCE, 0.2)
    c.mesh.wait_synced(PATIENCE)


@contextmanager
def change_health_without_servers(c: Company) -> Iterator[Fault]:
    """The instances on a3, which has both versions of web, recover while no server is up, and then are the only ones.
    Of the other hosts, one is drained, and one fails its checks and crashes."""
    recovering = c.mesh["a3"]
    drained, crashing = (c.mesh[name] for name in c.random.sample(["a1", "a2"], 2))
    c.apps[recovering.name].order("health/failing")
    wait_checks(recovering, "unhealthy", CHECKED)
    recovering.settle(PATIENCE)
    with c.verdict.excusing(Scope.ONLY_INSTANCES, crashing.name), ExitStack() as envoys_wait:
        with servers_away(c):
            c.apps[recovering.name].order("health/ok")
            wait_checks(recovering, "healthy")
            for name in ENVOYS:  # docs/guides/envoy.md: they learn of checks and drains only from a server
                envoys_wait.enter_context(c.verdict.excusing(Scope.OUTBOUND, name, CHECKED))
            for service in CHECKED:
                with c.verdict.closing(drained.name, [service]):
                    weft(drained, "drain", service, "--force", *host_operations.DEADLINE)
            c.apps[crashing.name].order("health/failing")
            wait_checks(crashing, "unhealthy", CHECKED)
            with c.verdict.excusing(Scope.INSTANCES, crashing.name):
                c.apps[crashing.name].process.kill()
            time.sleep(ALONE_SECONDS)
            for service in CHECKED:
                weft(drained, "undrain", service)
            c.apps[crashing.name].start()
        for host in recovering, drained, crashing:
            wait_healthy(host)
    yield Fault()


ENVOY_WEIGHTS = {kill_envoy: 3}
WEIGHTS = {
    kill_agent: 3,
    kill_agent_under_systemd: 1,
    kill_application: 5,
    pause_agent: 2,
    unplug_host: 2,
    fill_disk_of_agent: 3,
    fill_disk_of_server: 1,
    kill_server: 3,
    pause_server: 2,
    unplug_server: 2,
    change_health_without_servers: 3,
}
