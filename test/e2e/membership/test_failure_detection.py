"""Hosts of a zone watch each other by gossip: without a server, a dead host's endpoints are used last. CHECK_LONG also
changes keys, agents and firewalls."""
import json

import pytest

from conftest import APP
from mesh import Mesh, ip, wait_until

pytestmark = [pytest.mark.sequential, pytest.mark.also_long]
ZONE = "eu-west/a"


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        client = m.host("client").settings(locality=f"{ZONE}/rack-1")
        client.join()
        for name in ("web-a", "web-b", "web-c"):
            h = m.host(name).settings(locality=ZONE)
            h.service("web", 8080, protocol="http").app("web", 8080, APP, NAME=name)
            h.join()
        m.wait_apps(client, "http://web:8080/", "web-a", "web-b", "web-c")
        yield m


def gossip(host):
    return host.status()["gossip"]


def away(host):
    return sorted(h["address"] for h in gossip(host)["away"])


def used_last(client):
    """Addresses of web that are used only if no others can be."""
    clusters = json.loads(client.page("/clusters")[1])["clusters"]
    return {e["address"].split(":")[0] for c in clusters for e in c["endpoints"] if "web" in c["name"] and e["last"]}


def test_a_zone_gets_gossip_by_command(mesh):
    assert gossip(mesh["client"]) is None
    for command, code in (("rotate", 7), ("disable", 7), ("enable", 0), ("disable", 0), ("enable", 0), ("enable", 0)):
        done = mesh.control.weft("gossip", command, ZONE)
        assert done.returncode == code, done
        if code == 0:
            wait_until("an agent hears of it", lambda: (gossip(mesh["client"]) is None) == (command == "disable"))
    assert mesh.control.weft("gossip", "enable", "eu west").returncode != 0
    for h in mesh.agents():
        wait_until(f"{h.name} sees all", lambda h=h: (gossip(h) or {}).get("alive") == 4)
        assert gossip(h) == {"zone": ZONE, "alive": 4, "suspect": 0, "away": [], "problem": ""}
        assert (h.state / "agent/gossip.json").stat().st_mode & 0o777 == 0o600
    refused = mesh["client"].metric(
        "weft_gossip_refused_total"
    )  # goodbyes of before the last "enable" had the key of then
    table = mesh.control.weft("gossip", "list").stdout.split()
    assert table[4:7] == [ZONE, "4", "in"], table
    assert mesh.control.weft("gossip", "rotate", ZONE).returncode == 0
    assert mesh.control.weft("gossip", "rotate", ZONE).returncode == 5  # it is under way
    assert mesh["client"].metric("weft_gossip_members", state="alive") == 4
    assert mesh["client"].metric("weft_gossip_refused_total") == refused


@pytest.mark.takes_long
def test_keys_and_agents_change_while_all_watch_each_other(mesh):
    wait_until("the new key is in use", lambda: "being" not in mesh.control.weft("gossip", "list").stdout, 120)
    old = json.loads((mesh["client"].state / "agent/gossip.json").read_text())["keys"]
    mesh["client"].start_agent("--replace")
    mesh["web-a"].agent.stop()
    mesh["web-a"].start_agent()
    for h in mesh.agents():
        wait_until(f"{h.name} sees all", lambda h=h: (gossip(h) or {}).get("alive") == 4)
    refused = {h.name: h.metric("weft_gossip_refused_total") for h in mesh.agents()}
    assert mesh.control.weft("gossip", "rotate", ZONE).returncode == 0
    wait_until("the next key is in use", lambda: "being" not in mesh.control.weft("gossip", "list").stdout, 120)
    new = json.loads((mesh["client"].state / "agent/gossip.json").read_text())["keys"]
    assert len(old) == len(new) == 1 and old != new
    for h in mesh.agents():
        wait_until(f"{h.name} sees all", lambda h=h: gossip(h)["alive"] == 4)
        assert "does not answer its neighbours" not in h.agent.text()
        assert h.metric("weft_gossip_refused_total") == refused[h.name]


@pytest.mark.takes_long
def test_a_firewall_between_neighbours_makes_no_host_unused(mesh):
    client, shut = mesh["client"], mesh["web-c"]
    rules = [
        [chain, "-p", p, f"--{end}port", "7946", "-j", "DROP"]
        for p in ("udp", "tcp")
        for chain, end in (("INPUT", "d"), ("OUTPUT", "d"))
    ]
    for rule in rules:
        assert shut.run("iptables", "-w", "-I", *rule).returncode == 0
    wait_until(
        "the server says what is wrong",
        lambda: "let them reach its port 7946 by UDP and TCP host=web-c" in mesh.server_process.text(),
    )
    wait_until("it is used as before", lambda: not away(client) and not used_last(client))
    for rule in rules:
        assert shut.run("iptables", "-w", "-D", *rule).returncode == 0
    wait_until("they find each other again", lambda: gossip(client)["alive"] == 4)


def unplug(host):
    ip("-n", host.ns, "link", "set", "eth0", "down")


def test_a_dead_host_is_used_last_in_the_whole_mesh(mesh):
    unplug(mesh["web-b"])
    wait_until(
        "the server hears of it",
        lambda: "host=web-b" in mesh.server_process.text().partition("answers neither its neighbours")[2],
    )
    hosts = {h["name"]: h["endpoints"] for h in mesh.api("GET", "/v1/hosts")[1]["items"]}
    assert hosts == {"client": "in use", "web-a": "in use", "web-b": "last resort", "web-c": "in use"}


def test_and_while_no_server_is_up(mesh):
    client, dead = mesh["client"], [mesh["web-b"], mesh["web-c"]]
    mesh.server_process.kill()
    unplug(dead[1])
    wait_until("its neighbours miss it", lambda: away(client) == [h.ip4 for h in dead])
    assert used_last(client) == {h.ip4 for h in dead}
    assert "neighbours  1 answer in zone eu-west/a, not web-b, web-c\n" in client.weft("status").stdout
    assert {a.json()["app"] for a in client.many("http://web:8080/", 20)} == {"web-a"}

    client.agent.kill()  # it boots without a server, and finds the others by what it remembers
    client.start_agent()
    wait_until("it is back", lambda: (gossip(client) or {}).get("alive") == 2)
    for h in dead:
        ip("-n", h.ns, "link", "set", "eth0", "up")
    wait_until("they find each other again", lambda: gossip(client)["alive"] == 4)
    wait_until("all are used as before", lambda: not used_last(client))
