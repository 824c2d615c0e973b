"""What an agent does while nothing changes, and what goes on while its control thread is busy.

The tests count wakeups and system calls between the agent's periodic checks. The first minute has work of its own,
so they wait for a period without it.
"""

import contextlib
import re
import signal
import time

import pytest
import usage
from conftest import APP
from mesh import Mesh, wait_until
from stopped import Stopped

CHECK_SECONDS = 5
CHECK = '"/proc/net/ip_vs"'  # each check opens it once
LISTING = re.compile(r"RTM_GETLINK|RTM_NEWROUTE|RTM_NEWRULE|NFT_MSG_GETRULE|execve|_GET_ENTRIES, .*\[\d{6,}\]")
PROGRAMS = {"nftables": "nft", "iptables-legacy": "iptables-legacy"}


@pytest.fixture(scope="module")
def meshes():
    with contextlib.ExitStack() as stack:
        found = {capture: stack.enter_context(Mesh(capture=capture)) for capture in PROGRAMS}
        for capture, m in found.items():
            m.server()
            busy = usage.use_own_lock(m.host("busy")).service("busy", 8080).settings()
            usage.add_bridges(busy, 5)
            usage.add_rules(busy, 2000, PROGRAMS[capture])
            busy.join()
        m = found["nftables"]
        usage.use_own_lock(m.host("bare")).service("bare", 8080).settings().join()
        m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        yield found


def test_look_ups_and_calls_go_on_while_the_control_thread_stands_still(meshes):
    m = meshes["nftables"]
    shop = m.host("shop")
    usage.add_rules(shop, 10, "nft", "OUTPUT")
    shop.join()
    m.wait_service(shop, "http://web:8080/")
    instance = "web.web.default.svc.cluster.local"
    assert shop.resolve(instance) == [m["web"].ip4]
    with Stopped(shop.agent.pid):
        assert shop.resolve("bare.mesh")[0].startswith("240.240.")
        assert shop.resolve("outside.test") == [m.lan.ip4]
        assert shop.resolve(instance) == [m["web"].ip4]
        assert shop.http("http://web:8080/").status == 200


def test_no_look_up_fails_while_a_new_agent_loads_its_state(meshes):
    web = meshes["nftables"]["web"]
    address = wait_until("the name is known", lambda: web.resolve("bare.mesh"))
    answers = []

    def has_started():
        answers.append(web.resolve("bare.mesh"))
        return web.agent.text().count("agent runs") == 2

    web.start_agent("--replace", ready=False)
    wait_until("the new agent has started", has_started, 60, every=0)
    assert [a for a in answers if a != address] == []


def test_a_bare_host_wakes_at_most_twice_a_second(meshes):
    pid = meshes["nftables"]["bare"].agent.pid

    def is_quiet():
        began, before = time.monotonic(), usage.wakeups(pid)
        time.sleep(CHECK_SECONDS)
        woken = usage.woken_since(pid, before)
        if sum(woken.values()) > 2 * (time.monotonic() - began):
            raise ValueError(woken)
        return True

    wait_until("a period has few wakeups", is_quiet, 120)


def test_links_and_rules_are_listed_only_after_a_change(meshes):
    traces = []
    for m in meshes.values():
        pids = [f"-p{pid}" for pid in usage.family(m["busy"].agent.pid)]
        calls = "trace=openat,sendto,getsockopt,execve"
        traces.append(m["busy"].start("strace", "strace", "-f", "-e", calls, *pids, end=signal.SIGKILL))

    def periods(trace):
        """For each whole period, whether anything was listed."""
        return [bool(LISTING.search(text)) for text in trace.text().split(CHECK)[1:-1]]

    for trace in traces:
        wait_until("nothing is listed for two periods", lambda t=trace: periods(t)[-2:] == [False] * 2, 120, 0.2)
    for m, trace in zip(meshes.values(), traces, strict=True):
        seen = len(trace.text())
        m["busy"].run("ip route flush table 30566").check_returncode()
        wait_until("the trace shows a listing", lambda t=trace, n=seen: LISTING.search(t.text()[n:]))
        trace.stop()
    for m in meshes.values():
        wait_until("the route is back", lambda m=m: "dev lo" in m["busy"].run("ip route show table 30566").stdout)
