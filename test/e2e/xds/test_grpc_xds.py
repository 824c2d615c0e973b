"""gRPC programs without a proxy: the agent gives them endpoints by xDS, and certificates."""

import json
import os
import subprocess

import pytest
from mesh import APPS, PYTHON, Mesh, wait_until
from npm import ENV, npm_modules  # noqa: F401

if os.environ.get("CI") != "true":
    pytest.importorskip("grpc", reason="python3-grpcio is missing")
XDS = "127.0.0.1:15010"
ORDERS, NOBODY, AGENT = 52011, 52012, 52013  # users by number need no account
PEER = APPS / "grpc_xds.py"


long = pytest.mark.takes_long


class Program:
    """One that calls web, as this user and with this bootstrap."""

    def __init__(self, host, user, *service, target="xds:///web:9000"):
        self.bootstrap = host.dir / f"xds-{user}.json"
        done = host.weft("grpc-bootstrap", *service, "-o", self.bootstrap)
        assert done.returncode == 0, done.stderr
        env = {**host.env, "GRPC_XDS_BOOTSTRAP": str(self.bootstrap)}
        self.log = open(host.dir / f"xds-{user}.log", "w+")
        self.popen = subprocess.Popen(
            [
                "ip",
                "netns",
                "exec",
                host.ns,
                "setpriv",
                f"--reuid={user}",
                "--clear-groups",
                PYTHON,
                "-u",
                PEER,
                "call",
                target,
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.log,
            text=True,
            env=env,
            cwd="/",
        )

    def call(self, count=1, **metadata):
        self.popen.stdin.write(f"{count} {json.dumps(metadata)}\n")
        self.popen.stdin.flush()
        return json.loads(self.popen.stdout.readline())

    def names(self, count=20):
        reported = self.call(count)
        return set(reported["names"]) if not reported["failures"] else None

    def end(self):
        self.popen.stdin.close()
        self.popen.wait(60)
        self.popen.stdout.close()
        self.log.close()


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        os.chmod(mesh.dir, 0o711)
        mesh.server()
        for v in ("v1", "v2"):
            h = mesh.host(f"web-{v}").service("web", 9000, protocol="grpc", version=v)
            h.app("web", 9000, PEER, "serve", 9000, f"web-{v}")
            if v == "v2":
                h.service("plain", 9001).app("plain", 9001, PEER, "serve", 9001, "plain")
            h.join()
        shop = mesh.host("shop").service("orders", None, run_as=ORDERS, direct_grpc="true")
        shop.settings(access_log=shop.access_log, xds=XDS)
        shop.account(AGENT, "net_admin", "net_bind_service", "net_raw")  # only the rights that its unit gives it
        os.chmod(shop.dir, 0o711)
        shop.join()
        yield mesh


@pytest.fixture(scope="module")
def orders(m):
    wait_until("there is a certificate", (m["shop"].dir / "grpc" / "default.orders" / "cert.pem").exists)
    program = Program(m["shop"], ORDERS, "orders")
    yield program
    program.end()


@pytest.fixture
def clean(m):
    yield m
    m.clear()


def sent(m, service="web"):
    """Requests that the agent of the caller has carried."""
    return m["shop"].metric("istio_requests_total", reporter="source", destination_service_name=service)


def way(m, name="web:9000"):
    """How orders calls it: True, or why it goes through the agent."""
    found = [x for x in json.loads(m["shop"].page("/xds")[1]) if x["calls"] == name and "orders" in x["service"]]
    return found[0]["connects"] or found[0]["reason"]


def caller(reported):
    return (
        reported["last"]["metadata"]["x-forwarded-client-cert"]
        .split("URI=spiffe://cluster.local/ns/default/sa/")[1]
        .split(";")[0]
    )


def test_it_calls_by_mutual_tls_without_the_agent(m, orders):
    wait_until("both are called", lambda: orders.names() == {"web-v1", "web-v2"})
    before = sent(m)
    reported = orders.call(20)
    assert reported["names"] == {"web-v1": 10, "web-v2": 10} and caller(reported) == "orders", reported
    assert sent(m) == before and way(m) is True


def test_only_its_user_may_read_the_key(m, orders):
    folder = m["shop"].dir / "grpc" / "default.orders"
    for user, code in ((ORDERS, 0), (NOBODY, 1)):
        for name in ("key.pem", "cert.pem"):
            assert (
                subprocess.run(
                    ["setpriv", f"--reuid={user}", "--clear-groups", "cat", folder / name], capture_output=True
                ).returncode
                == code
            )


def test_weights_and_subsets_are_those_of_the_mesh(clean, orders):
    clean.apply(
        """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec: {host: web, subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http:
  - match: [{headers: {x-new: {exact: "yes"}}}]
    route: [{destination: {host: web, subset: v2}}]
  - route: [{destination: {host: web, subset: v1}, weight: 80}, {destination: {host: web, subset: v2}, weight: 20}]
"""
    )
    wait_until("the header decides", lambda: orders.call(10, **{"x-new": "yes"})["names"] == {"web-v2": 10})
    before, names = sent(clean), orders.call(500)["names"]
    assert 330 < names["web-v1"] < 470 and sum(names.values()) == 500, names  # 6 standard deviations around 400
    assert sent(clean) == before


def test_what_grpc_cannot_do_is_done_by_the_agent(clean, orders):
    clean.apply(
        """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http:
  - match: [{headers: {x-fail: {exact: "yes"}}}]
    fault: {abort: {grpcStatus: RESOURCE_EXHAUSTED, percentage: {value: 100}}}
    route: [{destination: {host: web}}]
  - route: [{destination: {host: web}}]
    headers: {request: {set: {x-by: agent}}}
"""
    )
    wait_until(
        "the rule is followed", lambda: orders.call(1, **{"x-fail": "yes"})["failures"] == {"RESOURCE_EXHAUSTED": 1}
    )
    assert way(clean) == "fault"
    before, reported = sent(clean), orders.call(10)
    assert reported["last"]["metadata"]["x-by"] == "agent" and caller(reported) == "orders", reported
    assert sent(clean) == before + 10


def test_a_port_that_declares_no_http2_is_called_through_the_agent(m, orders):
    program = Program(m["shop"], ORDERS, "orders", target="xds:///plain.default.svc.cluster.local:9001")
    reported = program.call(10)
    assert way(m, "plain.default.svc.cluster.local:9001") == "a port that is not declared as grpc or http2"
    program.end()
    assert reported["names"] == {"plain": 10} and caller(reported) == "orders", reported
    wait_until("they are counted", lambda: sent(m, "plain") == 10)


def test_a_drained_endpoint_is_left(m, orders):
    wait_until("both are called", lambda: orders.names() == {"web-v1", "web-v2"})
    assert m["web-v1"].weft("drain", "web", "--deadline", "1s").returncode == 0
    wait_until("one is left", lambda: orders.names() == {"web-v2"})
    assert m["web-v1"].weft("undrain", "web").returncode == 0
    wait_until("both are called again", lambda: orders.names() == {"web-v1", "web-v2"})


def test_the_next_agent_goes_on(m, orders):
    shop, former = m["shop"], m["shop"].agent
    shop.start_agent("--replace")
    wait_until("the agent before it has ended", lambda: not former.alive())
    assert orders.names() == {"web-v1", "web-v2"}
    m["web-v1"].weft("drain", "web", "--deadline", "1s")
    wait_until("the program hears of a change", lambda: orders.names() == {"web-v2"})
    m["web-v1"].weft("undrain", "web")


def test_a_program_without_certificates_calls_through_the_agent(m):
    program, before = Program(m["shop"], NOBODY), sent(m)
    reported = program.call(10)
    program.end()
    assert sum(reported["names"].values()) == 10 and caller(reported).startswith("host-"), reported
    assert sent(m) == before + 10


@long
def test_an_agent_without_state_removes_no_rules(m, orders):
    shop = m["shop"]
    wait_until("both are called", lambda: orders.names() == {"web-v1", "web-v2"})
    shop.agent.kill()
    assert orders.names(100) == {"web-v1", "web-v2"}
    (shop.state / "agent" / "state.json").unlink()
    shop.start_agent()
    asked = []
    while not asked:
        assert orders.names(100) == {"web-v1", "web-v2"}
        asked = [x for x in json.loads(shop.page("/xds")[1]) if x["connects"]]
    assert orders.names(100) == {"web-v1", "web-v2"}


@long
def test_node_calls_by_mutual_tls(m, orders, npm_modules):  # noqa: F811
    shop = m["shop"]
    bootstrap = shop.dir / "node.json"
    assert shop.weft("grpc-bootstrap", "orders", "-o", bootstrap, "--address", XDS).returncode == 0
    before = sent(m)
    done = subprocess.run(
        [
            "ip",
            "netns",
            "exec",
            shop.ns,
            "setpriv",
            f"--reuid={ORDERS}",
            "--clear-groups",
            "node",
            APPS / "grpc_peer.js",
            "call",
            "xds:///web:9000",
        ],
        input='{"method": "Unary", "whole": true}',
        capture_output=True,
        text=True,
        cwd="/",
        timeout=120,
        env={**shop.env, **ENV, "GRPC_XDS_BOOTSTRAP": str(bootstrap)},
    )
    assert done.returncode == 0 and done.stdout, done.stderr
    reported = json.loads(done.stdout)
    assert reported["code"] == 0 and caller({"last": json.loads(reported["messages"][0])}) == "orders", reported
    assert sent(m) == before
