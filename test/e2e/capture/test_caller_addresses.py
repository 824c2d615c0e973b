"""Applications see the addresses of their callers, as without a mesh, and no caller from outside as one on loopback."""

import collections
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import APP
from mesh import Mesh, wait_until

SERVICES = {  # name: port, where the application listens, keys in services.d
    "web": (8080, "::", {"protocol": "http"}),
    "raw": (9000, "::", {"protocol": "tcp"}),
    "inner": (9100, "127.0.0.1", {"protocol": "http", "address": "127.0.0.1"}),
    "old": (9200, "0.0.0.0", {"protocol": "tcp"}),
}
PLAINTEXT_TO_INNER = """apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: inner}
spec: {selector: {matchLabels: {app: inner}}, mtls: {mode: PERMISSIVE}}
"""


@pytest.fixture(scope="module", params=["nftables", "iptables-nft"])
def m(request):
    with Mesh(capture=request.param) as mesh:
        mesh.server()
        h = mesh.host("db")
        for name, (port, bind, keys) in SERVICES.items():
            h.service(name, port, **keys).app(name, port, APP, NAME=name, BIND=bind)
        h.join()
        mesh.host("shop").join()
        mesh.host("outsider")
        mesh.apply(PLAINTEXT_TO_INNER)
        mesh.wait_synced()
        for name, (port, _, _) in SERVICES.items():
            mesh.wait_service(mesh["shop"], f"http://{name}:{port}/")
        yield mesh


def seen(client, url):
    """Who the application says has called, by address."""
    answer = client.http(url)
    assert answer.status == 200, answer
    return answer.json()["peer"].removeprefix("::ffff:")


@pytest.mark.parametrize("name", SERVICES)
def test_a_caller_of_the_mesh_is_seen(m, name):
    assert seen(m["shop"], f"http://{name}:{SERVICES[name][0]}/") == m["shop"].ip4


@pytest.mark.parametrize("name", SERVICES)
def test_a_caller_from_outside_is_seen(m, name):
    port = SERVICES[name][0]
    assert seen(m["outsider"], f"http://{m['db'].ip4}:{port}/") == m["outsider"].ip4
    if name == "old":  # it listens on IPv4 alone
        assert m["outsider"].http(f"http://[{m['db'].ip6}]:{port}/").is_refused
        return
    # Over IPv6 to an application at 127.0.0.1: an address that no host has.
    want = m["outsider"].ip6 if SERVICES[name][1] == "::" else "192.0.0.8"
    assert seen(m["outsider"], f"http://[{m['db'].ip6}]:{port}/") == want


def test_callers_by_turns_are_not_mixed_up(m):
    for _ in range(3):
        assert seen(m["shop"], "http://web:8080/") == m["shop"].ip4
        assert seen(m["outsider"], f"http://{m['db'].ip4}:8080/") == m["outsider"].ip4


def test_a_caller_on_the_host_itself_is_seen_by_the_hosts_address(m):
    for name in ("web", "raw"):  # by the pair in memory between services of one host
        assert seen(m["db"], f"http://{name}:{SERVICES[name][0]}/") == m["db"].ip4
    assert seen(m["db"], f"http://{m['db'].ip4}:8080/") == m["db"].ip4


@pytest.mark.parametrize("how", ["replaced", "stopped"])
def test_a_restarted_agent_shows_callers_from_its_first_call(m, how):
    h, outsider, peers = m["db"], m["outsider"], collections.Counter()
    done, starts = threading.Event(), h.agent.text().count("agent runs")

    def call():
        while not done.is_set():
            answer = outsider.http(f"http://{h.ip4}:8080/")
            assert answer.status == 200 or how == "stopped", answer
            if answer.status == 200:
                peers[answer.json()["peer"].removeprefix("::ffff:")] += 1

    assert seen(outsider, f"http://{h.ip4}:8080/") == outsider.ip4  # a client ends with the thread that starts it
    with ThreadPoolExecutor(1) as pool:
        calls = pool.submit(call)
        try:
            if how == "stopped":
                h.agent.stop()
            h.start_agent("--replace")
            wait_until("the new agent runs", lambda: h.agent.text().count("agent runs") > starts)
            h.wait_ready()
        finally:
            done.set()
        calls.result()
    assert list(peers) == [outsider.ip4], peers


def test_the_routes_go_with_the_redirects(m):
    h = m["db"]
    assert all("0x10000000/0x30000000" in h.run("ip", family, "rule").stdout for family in ("-4", "-6"))
    assert h.agent.stop() == 0
    try:
        assert "30566" not in h.run("ip", "rule").stdout + h.run("ip", "-6", "rule").stdout
        assert "30566" not in h.run("ip", "route", "show", "table", "all").stdout
    finally:
        h.start_agent()


def test_without_capture_no_remote_caller_counts_as_local(m):
    h = m.host("plain")
    h.service("plain", 8081, protocol="http", listen=f"{h.ip4}:8080").app(
        "plain", 8081, APP, NAME="plain", BIND="127.0.0.1"
    )
    h.settings(capture="off", dns="off").join()
    assert m["db"].status()["callerAddresses"] == "shown" and "weft_caller_addresses_shown 1" in m["db"].metrics()
    assert h.status()["callerAddresses"] == "hidden: capture is off" and "weft_caller_addresses_shown 0" in h.metrics()
    assert seen(m["outsider"], f"http://{h.ip4}:8080/") == h.ip4  # not 127.0.0.1
    h.agent.stop()
