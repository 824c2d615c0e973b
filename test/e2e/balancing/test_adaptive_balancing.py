"""Callers avoid instances that fail, are slow or do not respond, without a document (docs/guides/balancing.md).

Shares and times depend on the machine's load, so the simulation in test/unit/proxy/upstream tests those.
"""

import json
import signal

import pytest
from conftest import APP
from link import Link
from mesh import Mesh, wait_until
from sockets import dial

WEB = "http://web:8080"
NAMES = ("one", "two", "three")
PATIENT_S = 8  # less than the connect timeout, after which a call would move anyway


@pytest.fixture(scope="module")
def hosts():
    with Mesh() as mesh:
        mesh.server()
        for name in NAMES:
            host = mesh.host(name)
            host.service("web", 8080, protocol="http").app("web", 8080, APP, NAME=name)
            host.service("mail", 9001, protocol="tcp").app("mail", 9001, APP, NAME=name, MODE="banner")
            host.service("db", 9002, protocol="tcp")
            host.app("db", 9002, APP, NAME=name, MODE="close" if name == "one" else "banner")
        mesh.link = Link(mesh["one"])
        for name in NAMES:
            mesh[name].join(services="web,mail,db")
        mesh.host("shop").service("shop", 8080).settings(workers=1).join()
        mesh.vip = {s: wait_until("it resolves", lambda: mesh["shop"].resolve(s))[0] for s in ("mail", "db")}
        yield mesh


def restart(host):
    host.agent.stop()
    host.start_agent()


@pytest.fixture
def m(hosts):
    """The caller's agent has learned nothing, and keeps no connection."""
    restart(hosts["shop"])
    hosts.wait_synced()
    yield hosts
    hosts.clear()


def avoided(m, service):
    """The causes that last, by the host of the instance."""
    status, body = m.api("POST", "/v1/requests", {"avoided": True, "service": service, "hosts": ["shop"]})
    assert status == 200, body
    return {item["endpointHost"]: item["cause"] for item in body["items"] if "until" not in item}


def calls_to(m, host):
    """How many calls for web the caller's agent has begun at this host."""
    clusters = json.loads(m["shop"].page("/clusters")[1])["clusters"]
    [web] = [c for c in clusters if c["name"].startswith("outbound|8080||web.")]
    return sum(e["total"] for e in web["endpoints"] if e["host"] == host)


def greeting(m, service="mail", port=9001):
    """The name of the instance, or None."""
    try:
        with dial(m["shop"], m.vip[service], port) as s:
            s.settimeout(PATIENT_S)
            words = s.recv(100).decode().split()
    except ConnectionResetError:
        return None
    return words[1] if words else None


def wait_greetings(m, *names):
    wait_until(f"{names} greet", lambda: {greeting(m) for _ in range(20)} == set(names), 30)


def rule(kind, spec):
    return json.dumps({"apiVersion": "networking.istio.io/v1", "kind": kind, "metadata": {"name": "web"}, "spec": spec})


@pytest.mark.parametrize("path", ["status/500", "close"])
def test_a_failing_instance_is_avoided_explained_and_used_again(m, path):
    shop = m["shop"]
    m.wait_apps(shop, WEB, *NAMES)
    answers = shop.many(f"{WEB}/at/one/{path}", 150, threads=1)
    assert sum(a.status != 200 for a in answers) <= 15  # of 50 by least request
    assert avoided(m, "web")["one"] == "failing"
    shop.http(f"{WEB}/at/one/{path}", headers={"x-request-id": "asked"})
    for argv in (["shop", "web"], ["asked"]):
        [line] = [x for x in m.control.weft("explain", *argv).stdout.splitlines() if ":8080 (one) since 20" in x]
        assert line.split()[0] == "avoided" and "recent calls failed" in line
    wait_until("it is used again", lambda: shop.many(WEB, 30, threads=1) and "one" not in avoided(m, "web"), 30)
    m.wait_apps(shop, WEB, *NAMES)
    items = json.loads(m.control.weft("explain", "shop", "web", "-o", "json").stdout)["avoided"]
    assert any(x["endpointHost"] == "one" and x["time"] < x.get("until", "") for x in items)


def test_an_instance_whose_calls_are_abandoned_is_avoided(m):
    shop = m["shop"]
    m.wait_apps(shop, WEB, *NAMES)

    def is_avoided():
        shop.http(f"{WEB}/at/one/delay/30", timeout=0.5)
        return avoided(m, "web").get("one") == "slow"

    wait_until("it is avoided", is_avoided, 30)


def test_a_named_balancer_keeps_its_meaning(m):
    m.apply(rule("DestinationRule", {"host": "web", "trafficPolicy": {"loadBalancer": {"simple": "LEAST_REQUEST"}}}))
    m.wait_apps(m["shop"], WEB, *NAMES)
    assert sum(a.status == 500 for a in m["shop"].many(f"{WEB}/at/one/status/500", 150, threads=1)) > 20


def test_explain_names_the_settings_that_replace_a_default(m):
    words = ("remove it to let callers", "replaces the default budget")
    assert not any(w in m.control.weft("explain", "shop", "web").stdout for w in words)
    policy = {"loadBalancer": {"simple": "LEAST_REQUEST"}, "retryBudget": {"percent": 20}}
    m.apply(rule("DestinationRule", {"host": "web", "trafficPolicy": policy}))
    said = m.control.weft("explain", "shop", "web").stdout
    assert all(w in said for w in words), said


def test_outlier_detection_still_gets_its_errors(m):
    policy = {"outlierDetection": {"consecutive5xxErrors": 7, "maxEjectionPercent": 50}}
    m.apply(rule("DestinationRule", {"host": "web", "trafficPolicy": policy}))
    m.wait_apps(m["shop"], WEB, *NAMES)
    assert sum(a.status == 500 for a in m["shop"].many(f"{WEB}/at/one/status/500", 100, threads=1)) == 7
    assert avoided(m, "web")["one"] == "ejected"


def test_a_tcp_instance_that_closes_without_a_byte_is_avoided(m):
    assert [greeting(m, "db", 9002) for _ in range(120)].count(None) <= 15  # of 40
    assert avoided(m, "db")["one"] == "failing"


def test_no_new_call_fails_at_a_dead_host_and_all_its_services_learn_of_it_beyond_a_restart(m):
    shop = m["shop"]
    m.wait_apps(shop, WEB, *NAMES)
    wait_greetings(m, *NAMES)
    with m.link.outage():
        assert {greeting(m) for _ in range(40)} == {"two", "three"}
        assert avoided(m, "mail")["one"] == avoided(m, "web")["one"] == "unreachable"
        # With the connections that were kept, and without.
        for before in (calls_to(m, "one"), 0):
            answers = [shop.http(WEB, method="POST", body="x", timeout=PATIENT_S) for _ in range(20)]
            assert [a.status for a in answers] == [200] * 20
            assert calls_to(m, "one") == before
            restart(shop)
            m.wait_service(shop, WEB)
    wait_until("a probe finds it", lambda: "one" not in avoided(m, "web"), 30)
    m.wait_apps(shop, WEB, *NAMES)
    wait_greetings(m, *NAMES)


def test_a_request_moves_from_a_dead_host_without_retries(m):
    route = {"route": [{"destination": {"host": "web"}}], "retries": {"attempts": 0}}
    m.apply(rule("VirtualService", {"hosts": ["web"], "http": [route]}))
    with m.link.outage():
        answers = [m["shop"].http(WEB, method="POST", body="x", timeout=PATIENT_S) for _ in range(40)]
        assert [a.status for a in answers] == [200] * 40
        assert avoided(m, "web")["one"] == "unreachable"
    m.wait_apps(m["shop"], WEB, *NAMES)


def test_a_dial_that_the_caller_gives_up_early_teaches_the_agent(m):
    def has_learned():
        m["shop"].http(WEB, timeout=0.15)
        return avoided(m, "web").get("one") == "unreachable"

    with m.link.outage():
        wait_until("the agent knows", has_learned)
    m.wait_apps(m["shop"], WEB, *NAMES)


@pytest.mark.parametrize(
    "method, retries, served",
    [
        ("GET", None, 40),
        ("POST", None, 39),
        ("PUT", None, 39),
        ("GET", {"attempts": 0}, 39),
        ("GET", {"attempts": 2, "retryOn": "connect-failure"}, 39),
    ],
)
def test_a_request_on_a_kept_connection_to_a_dead_host_is_repeated_only_if_that_is_safe(m, method, retries, served):
    shop = m["shop"]
    if retries:
        route = {"route": [{"destination": {"host": "web"}}], "retries": retries}
        m.apply(rule("VirtualService", {"hosts": ["web"], "http": [route]}))
    m.wait_apps(shop, WEB, *NAMES)
    with m.link.outage():
        statuses = [shop.http(WEB, method=method, timeout=PATIENT_S).status for _ in range(40)]
        assert statuses.count(200) == served
        assert avoided(m, "web")["one"] == "unreachable"
    m.wait_apps(shop, WEB, *NAMES)


def test_a_filtered_port_does_not_take_the_other_services_of_its_host_out(m):
    drop = "table inet t { chain c { type filter hook prerouting priority -400; tcp dport 9001 drop; }; }"
    m.wait_apps(m["shop"], WEB, *NAMES)
    assert m["one"].run("nft", "-f", "-", text=drop).returncode == 0
    try:
        assert {greeting(m) for _ in range(40)} == {"two", "three"}
        m.wait_apps(m["shop"], WEB, *NAMES)
        assert avoided(m, "mail")["one"] == "unreachable"
        wait_until("only that one is counted", lambda: m["shop"].metric("weft_endpoints_avoided") == 1)
    finally:
        m["one"].run("nft", "delete", "table", "inet", "t")
    wait_greetings(m, *NAMES)


def test_a_call_moves_from_an_agent_that_hangs(m):
    m["one"].agent.popen.send_signal(signal.SIGSTOP)
    try:
        assert {greeting(m) for _ in range(20)} == {"two", "three"}
    finally:
        m["one"].agent.popen.send_signal(signal.SIGCONT)
