"""While a fleet moves in, previews and records tell what then happens to its callers and visitors."""

import json
import subprocess

import pytest
from fixtures.documents import STRICT
from mesh import APP, PYTHON, Mesh, wait_until
from sites import must, self_signed

KEPT = "import socket, sys, time; s = socket.create_connection((sys.argv[1], 5432)); time.sleep(600)"
# Holds a connection, and says for each line of its input whether that still works.
POOL = r"""
import socket, sys
s = socket.create_connection((sys.argv[1], 5432), 5)
for _ in sys.stdin:
    try:
        s.sendall(b"x")
        print(s.recv(1) == b"x", flush=True)
    except OSError:
        print(False, flush=True)
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        yield mesh


def web(host, name, **keys):
    return host.app(name, 8080, APP, NAME=host.name).service(name, 8080, protocol="http", **keys)


def document(kind, name, spec, **metadata):
    version = {"AuthorizationPolicy": "security.istio.io/v1", "Service": "v1"}.get(kind, "networking.istio.io/v1")
    return (
        "---\n"
        + json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec})
        + "\n"
    )


def only(service, *accounts, **metadata):
    rules = [{"from": [{"source": {"principals": [f"cluster.local/ns/default/sa/{name}" for name in accounts]}}]}]
    return document(
        "AuthorizationPolicy", service, {"selector": {"matchLabels": {"app": service}}, "rules": rules}, **metadata
    )


def said(done):
    return done.stdout + done.stderr


def test_the_first_policy_stops_for_connections_from_before_the_join(m):
    db = m.host("db").app("db", 5432, APP, MODE="echo").service("db", 5432, protocol="tcp")
    orders = web(m.host("orders"), "orders")
    pool = orders.start("pool", PYTHON, "-c", POOL, db.ip4, stdin=subprocess.PIPE, stdout=subprocess.PIPE).popen

    def works():
        pool.stdin.write(b"\n")
        pool.stdin.flush()
        return pool.stdout.readline() == b"True\n"

    def allow(*flags):
        return m.control.weft("allow", "orders", "db", "--keep", *flags)

    assert works()
    db.join().settle()
    orders.join().settle()
    wait_until(
        "the dry run names the pool", lambda: f"reset: {orders.ip4} at db" in allow("--dry-run").stdout, every=0.5
    )
    assert "ipBlocks" not in allow("--dry-run").stdout
    stopped = allow()
    assert stopped.returncode != 0 and "restart the programs" in stopped.stderr and works()
    pool.stdin.close()
    wait_until("the pool is gone", lambda: "reset" not in said(allow("--dry-run")), every=0.5)
    must(allow())


@pytest.mark.parametrize("name", ["applied", "allowed"])
def test_a_first_policy_resets_older_connections_only_by_force(m, name):
    queue = m.host(name).app(name, 5432, APP, MODE="echo").service(name, 5432, protocol="tcp")
    worker = m.host(f"{name}-worker")
    pool = worker.start("pool", PYTHON, "-c", POOL, queue.ip4, stdin=subprocess.PIPE, stdout=subprocess.PIPE).popen
    policy = only(name, "orders")

    def works():
        pool.stdin.write(b"\n")
        pool.stdin.flush()
        return pool.stdout.readline() == b"True\n"

    def apply(text, *flags):
        return m.control.weft("apply", "-f", "-", *flags, text=text)

    assert works()
    queue.join().settle()
    wait_until("it is reported", lambda: "resets 1 open connection " in apply(policy, "--dry-run").stderr, every=0.5)
    must(apply(only("other", "orders")))
    must(apply(only(name, "orders", annotations={"istio.io/dry-run": "true"}).replace(name, f"{name}-trial", 1)))
    stopped = apply(policy, "--wait")
    assert stopped.returncode == 5 and f"{worker.ip4} to default/{name}" in stopped.stderr
    assert "--force" in stopped.stderr and m.api("POST", "/v1/apply", json.loads(policy[4:]))[0] == 409 and works()
    must(apply(policy, "--force") if name == "applied" else m.control.weft("allow", "10.1.0.1", name, "--force"))
    wait_until("it is reset", lambda: not works())


def test_the_check_forgets_a_caller_that_has_joined_and_lists_ports_outside(m):
    api = web(m.host("api"), "api").app("stats", 9100, APP).join().settle()
    monthly, url = m.host("monthly"), f"http://{api.ip4}:8080/"

    def check(*flags):
        return m.control.weft("secure", "api", "--check", *flags)

    def affected(text):
        return json.loads(m.control.weft("apply", "-f", "-", "--dry-run", "-o", "json", text=text).stdout)["calls"][
            "affected"
        ]

    assert monthly.http(url).status == 200
    wait_until("the caller is listed", lambda: monthly.ip4 in check().stdout, every=0.5)
    assert [call["effect"] for call in affected(STRICT) if "api" in call["caller"]] == ["refused"]
    monthly.join().settle()
    m.wait_synced()
    assert check().returncode == 0 and monthly.ip4 not in check().stdout
    assert not [call for call in affected(STRICT) if call["effect"] == "refused"]
    assert [call["caller"] for call in affected(only("api", "orders"))] == ["monthly"]
    [outside] = json.loads(check("-o", "json").stdout)["outside"]
    assert outside["host"] == "api" and [at.rpartition(":")[2] for at in outside["listening"]] == ["9100"]
    assert ":9100" in check().stdout
    must(m.control.weft("secure", "api", "--wait"))
    assert monthly.http(url).status == 200
    assert "not known" not in check().stdout
    api.agent.stop()
    assert "ports outside the mesh are not known for api:" in check().stdout


def test_a_site_follows_the_split_of_its_service(m):
    c, site = m.control, "shop.example.test"
    edge = m.host("edge").service("edge", None, kind="gateway").join(services="edge")
    for version in ("v1", "v2"):
        web(m.host(version), "shop", version=version).join(services="shop")
    self_signed(c, "site", site)
    must(c.weft("credential", "create", "own", "--cert", "site.pem", "--key", "site.key"))
    must(c.weft("publish", site, "--to", "shop", "--credential", "own"))

    def visited(*route):
        m.apply(document("VirtualService", "shop", {"hosts": ["shop"], "http": [{"route": route}]}))
        heads = c.curl(
            "--cacert", c.dir / "site.pem", "--resolve", f"{site}:443:{edge.ip4}", "-I", f"https://{site}/?[1-40]"
        ).stdout
        return {version: heads.lower().count(f"x-app: {version}") for version in ("v1", "v2")}

    def to(weight, host="shop", **subset):
        return {"destination": {"host": host, **subset}, "weight": weight}

    ports = [{"name": "http", "port": 8080}]
    m.apply(
        document(
            "DestinationRule",
            "shop",
            {"host": "shop", "subsets": [{"name": v, "labels": {"version": v}} for v in ("v1", "v2")]},
        )
        + document("Service", "shop-v1", {"selector": {"app": "shop", "version": "v1"}, "ports": ports})
    )
    assert visited(to(100, subset="v1"), to(0, subset="v2")) == {"v1": 40, "v2": 0}
    assert "WEFT2114" not in c.weft("analyze").stdout
    assert visited(to(0, subset="v1"), to(100, subset="v2")) == {"v1": 0, "v2": 40}
    assert visited(to(100, "shop-v1"), to(0, subset="v2")) == {"v1": 40, "v2": 0}
    one_path = {"match": [{"uri": {"prefix": "/cart"}}], "route": [to(100, subset="v1")]}
    assert "WEFT2114" in m.apply_raw(document("VirtualService", "shop", {"hosts": ["shop"], "http": [one_path]})).stderr


def test_a_new_route_names_the_callers_that_bypass_it(m):
    mail = web(m.host("mail"), "mail").join().settle()
    sender = m.host("sender").join().settle()
    route = document(
        "VirtualService", "mail", {"hosts": ["mail"], "http": [{"route": [{"destination": {"host": "mail"}}]}]}
    )

    def warnings():
        assert sender.http(f"http://{mail.ip4}:8080/").status == 200
        return m.control.weft("apply", "-f", "-", "--dry-run", text=route).stderr

    m.wait_synced()
    wait_until("the caller is named", lambda: "sender calls mail by address" in warnings(), every=0.5)
    assert "weft/calls-by-address: routed" in m.control.weft("apply", "-f", "-", text=route).stderr


def test_a_drain_names_a_caller_whose_sidecar_omits_a_routed_service(m):
    news = web(m.host("news"), "news").join()
    reader = web(m.host("reader"), "reader").join()
    scope = {
        "workloadSelector": {"labels": {"app": "reader"}},
        "egress": [{"hosts": ["./mail.default.svc.cluster.local"]}],
    }
    m.apply(
        document("Service", "news", {"ports": [{"port": 8080}]}, annotations={"weft/calls-by-address": "routed"})
        + document("Sidecar", "reader", scope)
    )

    def bypassed():
        assert reader.http(f"http://{news.ip4}:8080/").status == 200
        return " ".join(m.api("POST", "/v1/hosts/news/drain?dryRun=true", {})[1]["bypassed"])

    wait_until("it is named", lambda: "reader" in (text := bypassed()) and "their Sidecar" in text, every=0.5)


def test_a_trial_lists_a_connection_that_is_open_already(m):
    ledger = m.host("ledger").service("ledger", 5432, protocol="tcp").app("ledger", 5432, APP, MODE="banner").join()
    replica = m.host("replica").join()
    m.wait_synced()
    replica.settle().start("kept", PYTHON, "-c", KEPT, ledger.ip4)
    wait_until("it is open", lambda: "1 open now" in m.control.weft("describe", "service", "ledger").stdout, every=0.5)
    assert "no instance" not in m.control.weft("describe", "service", "ledger").stdout
    m.apply(only("ledger", "cart", annotations={"istio.io/dry-run": "true"}))
    wait_until(
        "it is listed", lambda: "would refuse host:replica" in m.control.weft("describe", "service", "ledger").stdout
    )


def test_a_trial_lists_whom_it_would_refuse_and_hosts_have_names(m):
    c = m.control
    stock = web(m.host("stock"), "stock").join()
    listed, job = web(m.host("cart"), "cart").join(), m.host("job").join()
    trial = {"annotations": {"istio.io/dry-run": "true"}}

    def would_refuse():
        page = json.loads(must(c.weft("describe", "service", "stock", "-o", "json")))["trial"]
        assert page["unknown"] == []
        return {one["name"]: one["calls"] for one in page["callers"]}

    for host in (listed, job):
        m.wait_service(host, "http://stock:8080/")
    m.apply(only("stock", "cart", **trial))
    assert would_refuse() == {} and "would have refused no call" in c.weft("describe", "service", "stock").stdout
    assert [host.http("http://stock:8080/").status for host in (listed, job, job)] == [200] * 3
    assert (
        would_refuse() == {"host:job": 2}
        and "would refuse host:job: 2 calls" in c.weft("describe", "service", "stock").stdout
    )
    wait_until("the host is named", lambda: "(host:job)" in c.weft("policy", "suggest", "stock").stdout, every=0.5)
    account = "host-" + json.loads(c.weft("get", "host", "job", "-o", "json").stdout)["id"].lower()
    m.apply(only("stock", "cart", account, **trial))
    assert job.http("http://stock:8080/").status == 200 and would_refuse() == {}
    assert account not in c.weft("analyze").stdout
    must(c.weft("host", "eject", "job"))
    assert f"{account} is not in the mesh" in c.weft("analyze").stdout
    must(c.weft("host", "remove", "job"))
    comments, _, suggested = c.weft("policy", "suggest", "stock").stdout.partition("apiVersion")
    assert f"{account} (a host that is gone)" in comments and "sa/cart" in suggested and account not in suggested
    assert "agent's start" not in c.weft("describe", "service", "stock").stdout
    stock.agent.stop()
    stock.start_agent()
    wait_until(
        "the restart is named",
        lambda: "agent's start are not known for stock" in c.weft("describe", "service", "stock").stdout,
    )


def test_a_host_keeps_the_audit_rows_that_no_server_has_taken(m):
    busy = web(m.host("busy"), "busy").join().settle()
    file = busy.state / "agent" / "deploy-audit.json"

    def restart_with(*actions):
        rows = [
            {"id": f"{i}", "user": "ann", "action": a, "reason": f"r{i}", "endedAtMs": 1} for i, a in enumerate(actions)
        ]
        busy.agent.stop()
        file.write_text(json.dumps(rows))
        busy.start_agent()

    def waiting():
        return [row["id"] for row in json.loads(file.read_text())]

    # The server refuses the first row, and takes 200 of the others in an hour.
    restart_with("unknown", *["drain"] * 1199)
    wait_until("the server has taken its share", lambda: len(waiting()) <= 1000, every=0.5)
    for command in (["drain", "busy"], ["deploy", "busy", "--", "true"]):
        refused = busy.weft(*command)
        assert refused.returncode != 0 and "not in the audit log yet" in refused.stderr
    assert waiting() == ["0", *map(str, range(201, 1200))]
