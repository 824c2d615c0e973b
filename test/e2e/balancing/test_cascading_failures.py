"""Retries and health checks must not cause an outage: a chain of three services, and checks that all fail."""

import pytest
from conftest import APP, Mesh
from mesh import ROOT, wait_until

# Passes each request on, without its headers, and answers with the status that it gets.
RELAY = """
import http.client, http.server, os
class Relay(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        c = http.client.HTTPConnection(os.environ["NEXT"], 8080)
        c.request("GET", self.path)
        self.send_response(c.getresponse().status)
        self.send_header("content-length", "0")
        self.end_headers()
        c.close()
http.server.ThreadingHTTPServer(("", 8080), Relay).serve_forever()
"""
RULE = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: last}
spec: {host: last, trafficPolicy: {outlierDetection: {%s}}}
"""


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        for name, following in (("first", "second"), ("second", "last")):
            m.host(name).app(name, 8080, "-c", RELAY, NEXT=following).service(name, 8080, protocol="http").join()
        last = m.host("last").settings(exec_checks="on").app("last", 8080, APP)
        (last.dir / "well").touch()
        check = f"exec /usr/bin/test -e {last.dir}/well"
        last.service("last", 8080, protocol="http", check=check, check_timeout="30s").join()
        m.host("shop").join()
        m.wait_service(m["shop"], "http://first:8080/")
        yield m


def test_retries_do_not_multiply_along_a_chain(mesh):
    recipe = (ROOT / "docs/examples/ratings-retries.yaml").read_text().replace("perTryTimeout: 2s, ", "")
    mesh.apply("".join(f"---\n{recipe.replace('ratings', name)}" for name in ("first", "second", "last")))

    def tries(calls, status):
        def seen():
            return mesh["last"].metric("istio_requests_total", reporter="destination", response_code=str(status))

        answers = [mesh["shop"].http(f"http://first:8080/status/{status}") for _ in range(calls)]
        assert {a.status for a in answers} == {status}
        assert "x-weft-retried" not in str(answers[0].headers).lower()
        wait_until("the tries are counted", lambda: seen() >= calls)
        return seen()

    assert tries(1, 502) < 10  # three attempts at each of three hops would be 27
    assert 100 < tries(100, 503) < 200
    assert mesh["second"].metric("envoy_cluster_upstream_rq_retry_overflow") > 0
    call = {"x-request-id": "0b5d3c1e-7a42-4f6b-9c8d-2e1f0a9b8c7d"}

    def explains():
        mesh["second"].http("http://last:8080/status/503", headers=call)
        return "allowed no retry" in mesh.control.weft("explain", call["x-request-id"]).stdout

    wait_until("weft explain names the budget", explains)


def test_a_try_goes_on_if_the_budget_allows_no_retry(mesh):
    mesh.apply((ROOT / "docs/examples/ratings-retries.yaml").read_text().replace("ratings", "last"))
    first, url = mesh["first"], "http://last:8080/"
    first.many(url + "status/503", 10)  # uses up the budget
    # At most a few of these get a retry, which is slow too.
    answers = first.many(url + "delay/2.5", 8, threads=8)
    assert sum(a.status == 200 for a in answers) >= 4, answers


def test_a_rule_that_ejects_nobody_gets_a_warning(mesh):
    applied = mesh.apply(RULE % "consecutive5xxErrors: 5")
    for said in (applied, mesh.control.weft("analyze")):
        assert "WEFT2010" in said.stdout + said.stderr and "none is ejected" in said.stdout + said.stderr
    mesh.apply(RULE % "maxEjectionPercent: 50")
    assert mesh.control.weft("analyze").returncode == 0


def test_unhealthy_instances_serve_if_the_rule_asks_for_it(mesh):
    shop, last, url = mesh["shop"], mesh["last"], "http://last:8080/"
    mesh.apply(RULE % "maxEjectionPercent: 50")
    (last.dir / "well").unlink()
    mesh.wait_service(shop, url, good=lambda a: a.status == 503)
    mesh.apply(RULE % "maxEjectionPercent: 50, minHealthPercent: 30")
    assert shop.http(url).status == 200
    assert "are used although they are unhealthy" in shop.weft("status").stdout
    assert "used because of minHealthPercent" in mesh.control.weft("explain", "shop", "last").stdout
    assert last.weft("drain", "last", "--force", "--deadline", "1s").returncode == 0
    mesh.wait_service(shop, url, good=lambda a: a.status == 503)
    assert last.weft("undrain", "last", "--no-wait").returncode == 0
    mesh.wait_service(shop, url)
