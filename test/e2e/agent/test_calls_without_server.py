"""Without a server, a host calls services that it has never called, by their rules."""

import signal
import time

import pytest
from conftest import APP
from mesh import Mesh, wait_until

RULES = """
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: istio-system}
spec: {mtls: {mode: STRICT}}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec: {host: web, subsets: [{name: old, labels: {version: v1}}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http: [{route: [{destination: {host: web, subset: old}}], headers: {response: {set: {x-rule: planted}}}}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: partners}
spec:
  hosts: [a.partner.test, b.partner.test, c.partner.test, d.partner.test, e.partner.test]
  resolution: STATIC
  ports: [{number: 80, name: http, protocol: HTTP, targetPort: 8080}]
  endpoints: [{address: PARTNER}]
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        for v in ("v1", "v2"):
            mesh.host(v).service("web", 8080, protocol="http", version=v).app("web", 8080, APP, NAME=v)
        mesh["v2"].service("db", 5432, protocol="tcp").app("db", 5432, APP, MODE="echo")
        partner = mesh.host("partner").app("web", 8080, APP, NAME="partner")
        for name in ("v1", "v2"):
            mesh[name].join()
        caller = mesh.host("caller").join()
        mesh.apply(RULES.replace("PARTNER", partner.ip4))
        wait_until(
            "the reserve has the rules",
            lambda: any("planted" in p.read_text() for p in caller.dir.rglob("reserve.txt")),
        )
        assert caller.status()["subscriptions"] == []
        yield mesh


def assert_prompt(caller, url):
    """The first call does not wait for the server, which would take 2 s."""
    answer = caller.http(url)
    assert answer.status == 200 and answer.ms < 1000


def test_a_service_that_is_created_again_after_its_first_call_is_not_taken_from_the_reserve(m):
    rules = RULES.replace("PARTNER", m["partner"].ip4)
    assert m["caller"].http("http://e.partner.test/").status == 200
    m.apply(rules.replace(", e.partner.test", ""))
    m.apply(rules)
    time.sleep(2.5)  # longer than the first call would have waited for the server
    assert m["caller"].status()["fromReserve"] == []


def test_a_server_that_hangs(m):
    m.server_process.popen.send_signal(signal.SIGSTOP)
    try:
        assert m["caller"].http("http://a.partner.test/").status == 200
        assert m["caller"].status()["fromReserve"] == ["default/a.partner.test"]
        assert_prompt(m["caller"], "http://c.partner.test/")
        m["caller"].agent.stop()
        m["caller"].start_agent()
        time.sleep(2)  # its first attempt to connect goes on for 10 s
        assert_prompt(m["caller"], "http://d.partner.test/")
    finally:
        m.server_process.popen.send_signal(signal.SIGCONT)
    wait_until("the server's rules replace them", lambda: m["caller"].status()["fromReserve"] == [])


def test_a_server_that_is_down(m):
    caller = m["caller"]
    m.server_process.stop()
    answers = [caller.http("http://web:8080/") for _ in range(10)]
    assert {(a.status, a.headers.get("x-rule"), a.json()["app"]) for a in answers} == {(200, "planted", "v1")}
    assert caller.tcp("db:5432", send="ping", until="ping")["got"] == "ping"

    caller.agent.stop()
    caller.start_agent()
    assert caller.http("http://web:8080/").headers.get("x-rule") == "planted"
    assert_prompt(caller, "http://b.partner.test/")

    m.start_server()
    m.apply(RULES.replace("PARTNER", m["partner"].ip4).replace("planted", "newer"))
    assert caller.http("http://web:8080/").headers.get("x-rule") == "newer"
    assert caller.status()["fromReserve"] == []


def test_a_removed_service_is_deleted_by_hand(m):
    offered = m.control.weft("delete", "service/db")
    assert offered.returncode != 0 and "still offered by host v2" in offered.stderr
    next(m["v2"].dir.rglob("db.ini")).unlink()
    assert m["v2"].weft("agent", "reload").returncode == 0
    wait_until("no host offers it", lambda: m.api("DELETE", "/v1/namespaces/default/service/db?dryRun=true")[0] == 400)
    assert "Service/db deleted" in m.control.weft("delete", "service/db").stdout
    wait_until("its name does not resolve", lambda: m["caller"].resolve("db") == [])
    assert "db." not in m.control.weft("get", "services").stdout
    assert "service.delete" in m.control.weft("get", "audit").stdout
    assert m.api("DELETE", "/v1/namespaces/default/service/db")[0] == 404
