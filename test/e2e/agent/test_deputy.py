"""The deputy, which has CAP_NET_ADMIN in place of the agent: its life, and the hosts that have none."""

import os
import pathlib
import signal

import pytest
import usage
from conftest import APP
from fixtures.hand_over import STRICT, replace
from mesh import Mesh, wait_until
from stopped import Stopped

ACCOUNT, NET_ADMIN = 61234, 1 << 12


@pytest.fixture(scope="module")
def m():
    with Mesh(capture="nftables") as mesh:
        mesh.server()
        mesh.host("shop").join()
        mesh.host("outsider")
        yield mesh


def guarded(m, host):
    host.service(host.name, 8080, protocol="http").app(host.name, 8080, APP).join()
    m.apply(STRICT % {"name": host.name})
    m.wait_service(m["shop"], f"http://{host.name}:8080/")
    wait_until("its port is guarded", lambda: process_of(host, "weft-guard"))
    return host


def process_of(host, name):
    return next((p["pid"] for p in host.status()["processes"] if p["name"] == name), None)


def has_net_admin(pid):
    texts = [usage.read(task / "status") for task in usage.tasks(pid)]
    return any(int(text.split("CapPrm:")[1].split()[0], 16) & NET_ADMIN for text in texts if text)


def runs(pid):
    return usage.read(f"/proc/{pid}/stat").rpartition(") ")[2][:1] not in ("", "Z")


def is_closed(m, host):
    return m["outsider"].http(f"http://{host.ip4}:8080/").status == 0


@pytest.mark.parametrize("name", ["root", "user"])
def test_only_the_deputy_has_the_capability_and_it_ends_with_the_agent(m, name):
    host = m.host(name)
    if name == "user":
        host.account(ACCOUNT, "net_admin", "net_bind_service", "net_raw")
    deputy = process_of(guarded(m, host), "weft-deputy")
    assert has_net_admin(deputy) and not has_net_admin(host.agent.pid) and is_closed(m, host)
    os.kill(deputy, signal.SIGTERM)  # as to the whole unit; the agent needs it to remove its rules
    assert host.agent.stop() == 0
    assert not pathlib.Path(f"/proc/{deputy}").exists() and is_closed(m, host)
    assert "30566" not in host.run("ip", "rule").stdout


@pytest.mark.parametrize(
    "name, sent, said", [("dead", signal.SIGKILL, "has ended"), ("hung", signal.SIGSTOP, "does not answer")]
)
def test_the_agent_ends_without_its_deputy_and_the_guard_stays(m, name, sent, said):
    host = guarded(m, m.host(name))
    deputy = process_of(host, "weft-deputy")
    os.kill(deputy, sent)
    wait_until("both have ended", lambda: not host.agent.alive() and not runs(deputy), 60)
    assert host.agent.stop() == 1 and f"weft-deputy (process {deputy}) {said}" in host.agent.text()
    assert "table inet weft\n" not in host.run("nft", "list", "tables").stdout and is_closed(m, host)
    host.start_agent()
    m.wait_service(m["shop"], f"http://{name}:8080/")


def test_a_killed_agent_takes_a_hanging_deputy_along(m):
    """SIGSTOP would not do: the kernel continues a stopped process group when its parent ends."""
    host = m.host("killed").join()
    deputy = process_of(host, "weft-deputy")
    with Stopped(deputy):
        host.agent.kill()
        wait_until("the deputy has ended", lambda: not runs(deputy))


def test_an_agent_with_a_deputy_and_one_without_take_over_from_each_other(m):
    host = guarded(m, m.host("mixed"))
    load = m["shop"].load("http://mixed:8080/", headers={"Connection": "close"})
    for confine in ("off", "on"):
        host.settings(confine=confine)
        replace(host)
        host.settle()
        assert has_net_admin(host.agent.pid) == (confine == "off")
        assert " ERROR " not in host.agent.text() and is_closed(m, host)
        load.wait_for(20)
    seen = load.stop()
    assert list(seen["statuses"]) == ["200"] and not seen["errors"], seen


def test_without_net_raw_the_agent_keeps_the_capability(m):
    host = guarded(m, m.host("older").account(ACCOUNT, "net_admin", "net_bind_service"))
    assert has_net_admin(host.agent.pid) and not process_of(host, "weft-deputy") and is_closed(m, host)
    assert "keeps CAP_NET_ADMIN, because it lacks CAP_NET_RAW" in host.agent.text()


def test_with_iptables_the_agent_keeps_the_capability():
    with Mesh(capture="iptables-nft") as m:
        m.server()
        host = m.host("web").settings().join()
        assert has_net_admin(host.agent.pid) and not process_of(host, "weft-deputy")
        assert "keeps CAP_NET_ADMIN, because it captures with iptables" in host.agent.text()
