"""Calls to hosts of the mesh by their own addresses, as configuration from before the mesh has them."""

import json
import os
import signal
import threading
import time

import conftest
import pytest
from conftest import APP
from fixtures.documents import STRICT, to, virtual_service
from mesh import PATIENCE, PYTHON, Mesh, wait_until

m = conftest.on_each_backend


KEPT = """import socket, sys
s = socket.create_connection((sys.argv[1], int(sys.argv[2])))
s.sendall(b'GET / HTTP/1.1\\r\\nHost: x\\r\\n\\r\\n')
while s.recv(65536):
    pass
"""


def caller(answer):
    return dict((k.lower(), v) for k, v in answer.json()["headers"]).get("x-forwarded-client-cert", "")


def test_they_reach_that_host_over_mutual_tls(m):
    for name in ("web-v1", "web-v2"):
        url = f"http://{m[name].ip4}:8080/"
        wait_until(f"{name} is called as a member", lambda: "sa/client" in caller(m["client"].http(url)))
        assert {m["client"].http(url).json()["app"] for _ in range(6)} == {name}
    assert caller(m["outsider"].http(f"http://{m['web-v1'].ip4}:8080/")) == ""


def test_strict_breaks_none_of_them(m, clean):
    addresses = [f"http://{m['vault'].ip4}:8081/", f"http://{m['vault'].ip4}:8082/", f"http://{m['web-v1'].ip4}:8080/"]
    wait_until(
        "all are called as members", lambda: all("sa/client" in caller(m["client"].http(url)) for url in addresses)
    )
    m.apply(STRICT)
    assert [m["client"].http(url).status for url in addresses] == [200] * 3
    assert [m["outsider"].http(url).status for url in addresses] == [0] * 3
    m["vault"].agent.kill()  # its ports stay closed to plaintext, and callers go on with mutual TLS
    m["vault"].start_agent()
    assert [m["client"].http(url).status for url in addresses] == [200] * 3


def test_every_address_of_the_host_counts():
    with Mesh() as mesh:
        mesh.server()
        db = mesh.host("db").service("db", 8080, protocol="http").app("db", 8080, APP, NAME="db").join()
        client = mesh.host("client").join()
        added = "10.78.0.5"  # while the agent runs
        db.run("ip", "address", "add", f"{added}/24", "dev", "eth0")
        client.run("ip", "route", "add", "10.78.0.0/24", "dev", "eth0")
        urls = [f"http://{at}:8080/" for at in (db.ip4, f"[{db.ip6}]", added)]
        wait_until("all are called as members", lambda: all("sa/host-" in caller(client.http(url)) for url in urls))
        mesh.apply(STRICT)
        assert [host.http(url).status for host in (client, db) for url in urls] == [200] * 6


def test_hosts_that_restart_without_a_server_reach_each_other():
    with Mesh() as mesh:
        mesh.server()
        hosts = [
            mesh.host(name).service(name, 8080, protocol="http").app(name, 8080, APP, NAME=name).join()
            for name in ("web", "db")
        ]
        urls = [f"http://{at}:8080/" for host in hosts for at in (host.name, host.ip4)]
        wait_until(
            "all are called as members",
            lambda: all("x-forwarded-client-cert" in h.http(url).body for h in hosts for url in urls),
        )
        mesh.apply(STRICT)
        for stop in ("stop", "kill"):
            for host in hosts:
                getattr(host.agent, stop)()
            if stop == "stop":
                mesh.server_process.stop()
            for host in hosts:
                host.start_agent()
            assert [h.http(url).status for h in hosts for url in urls] == [200] * 8, stop


def test_what_a_workload_wants_in_plaintext_stays_so(m, clean):
    m.apply(STRICT.replace("STRICT", "DISABLE").replace("istio-system", "default"))
    url = f"http://{m['vault'].ip4}:8081/"
    wait_until("nobody is known", lambda: caller(m["client"].http(url)) == "")


def test_a_call_continues_when_its_address_leaves_the_mesh(m, clean):
    client, web = m["client"], m["web-v1"]
    at = f"{web.ip4}:8080"
    wait_until("it is called as a member", lambda: "sa/client" in caller(client.http(f"http://{at}/")))
    os.kill(web.agent.pid, signal.SIGSTOP)  # the handshake waits
    try:
        call = client.start("call", "curl", "-sS", f"http://{at}/")
        wait_until(
            "the agent has connected",
            lambda: len(client.run("ss", "-Htn", "state", "established", "dst", at).stdout.splitlines()) >= 2,
        )
        m.apply(STRICT.replace("STRICT", "DISABLE"), sync=False)
        wait_until(
            "the caller knows",
            lambda: f'"{at}"' not in client.page("/clusters")[1].partition("MembersCluster")[2].partition("]}")[0],
        )
    finally:
        os.kill(web.agent.pid, signal.SIGCONT)
    assert call.popen.wait(PATIENCE) == 0 and "web-v1" in call.text(), call.text()


def test_nothing_fails_while_hosts_join_and_leave():
    """An application in use by its address; its host joins, restarts its agent, and leaves."""
    with Mesh() as mesh:
        mesh.server()
        client, other = mesh.host("client").join(), mesh.host("other").join()
        db = mesh.host("db").app("db", 5433, APP, MODE="banner")
        web = mesh.host("web").app("web", 8080, APP, NAME="web")
        failures, answers, stopped = [], [0], threading.Event()

        def call():
            while not stopped.is_set():
                began = time.time()
                http = client.http(f"http://{web.ip4}:8080/")
                tcp = client.tcp(f"{db.ip4}:5433", first=4, send="hello\n", until="250 hello\n")["got"]
                if http.status != 200 or "250 hello" not in tcp:
                    failures.append((began, time.time(), http, tcp))
                answers[0] += 1

        thread = threading.Thread(target=call)
        thread.start()
        try:
            for host, name, port in ((db, "db", 5433), (web, "web", 8080)):
                host.service(name, port).join()
                wait_until(f"{name} is a member", lambda: f"{host.ip4}:{port}" in client.page("/clusters")[1])
            wait_until("mutual TLS is in use", lambda: "sa/host-" in caller(other.http(f"http://{web.ip4}:8080/")))
            time.sleep(1)
            kill_began = time.time()
            web.agent.kill()  # the others do not notice for some seconds
            killed = time.time()
            time.sleep(1)
            web.start_agent()
            assert web.agent.stop() == 0
            time.sleep(1)
        finally:
            stopped.set()
            thread.join()
        others = [
            f for f in failures if f[0] > killed or f[1] < kill_began
        ]  # a request that the killed agent had is lost with it
        assert not others and len(failures) <= 1 and answers[0] > 20, (answers, kill_began, killed, failures[:3])


def secure(m, *argv, code=0):
    done = m.control.weft("secure", *argv)
    assert done.returncode == code, done
    return done.stdout


def callers(m, *argv):
    listed = json.loads(m.control.weft("secure", "--check", "-o", "json", *argv).stdout)["refused"]["callers"]
    return {(c["address"], c.get("host"), c["service"], c["port"], c["open"]) for c in listed}


@pytest.mark.sequential
def test_a_dry_run_lists_the_callers_that_would_be_refused(m, clean):
    stranger, vault = m["outsider"], m["vault"]
    for port in (8081, 8082):  # it was called in plaintext by an earlier test
        wait_until(
            "the client is no such caller",
            lambda: "sa/client" in caller(m["client"].http(f"http://{vault.ip4}:{port}/")),
        )
    kept = stranger.start("kept", PYTHON, "-c", KEPT, vault.ip4, "8081")
    assert stranger.http(f"http://{vault.ip4}:8082/").status == 200
    bank, safe = (stranger.ip4, None, "bank", 8081, 1), (stranger.ip4, None, "safe", 8082, 0)
    wait_until("both are reported", lambda: {bank, safe} <= callers(m))
    assert bank in callers(m, "bank") and safe not in callers(m, "bank")
    assert callers(m, "bank", "--port", "8081") == callers(m, "bank") and callers(m, "-n", "elsewhere") == set()
    reported = secure(m, "--check", code=1)
    assert (
        stranger.ip4 in reported
        and "1 open connection closed" in reported
        and m.api("GET", "/v1/peerauthentications")[1]["items"] == []
    )
    assert "closes 1 open plaintext connection and refuses 1 recent caller\n" in secure(m, "bank", "--port", "8081")
    wait_until("it is closed", lambda: not kept.alive())
    assert (
        stranger.http(f"http://{vault.ip4}:8081/").status == 0
        and stranger.http(f"http://{vault.ip4}:8082/").status == 200
    )
    assert secure(m, "bank", "--check").startswith("nothing would change")
    (m.control.dir / "strict.yaml").write_text(STRICT)
    assert (
        "would close 0 open plaintext connections" in m.control.weft("apply", "--dry-run", "-f", "strict.yaml").stdout
    )


def test_an_existing_policy_keeps_the_rest(m, clean):
    m.apply(
        STRICT.replace("default", "old")
        .replace("istio-system", "default")
        .replace(
            "STRICT", "PERMISSIVE\n  selector: {matchLabels: {app: bank}}\n  portLevelMtls: {8099: {mode: DISABLE}}"
        )
    )
    secure(m, "bank")
    (one,) = m.api("GET", "/v1/peerauthentications")[1]["items"]
    assert one["metadata"]["name"] == "old" and one["spec"] == {
        "selector": {"matchLabels": {"app": "bank"}},
        "mtls": {"mode": "STRICT"},
        "portLevelMtls": {"8099": {"mode": "DISABLE"}},
    }
    secure(m, "--port", "80", code=2)
    secure(m, "bank", "--port", "x", code=2)


def test_hosts_that_have_reported_nothing_are_named():
    with Mesh() as mesh:
        mesh.server()
        away = mesh.host("away").service("till", 8080).app("till", 8080, APP, NAME="till").join()
        mesh.host("here").service("shop", 8080).app("shop", 8080, APP, NAME="shop").join()
        wait_until("both have reported", lambda: secure(mesh, "--check") == "no known caller would be refused\n")
        away.agent.kill()
        mesh.server_process.stop()
        mesh.start_server()
        wait_until("the other one is back", lambda: "here" not in mesh.control.weft("secure", "--check").stdout)
        assert "callers are not known for away: " in secure(mesh, "--check", code=1)


SUBSET = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec: {host: web, subsets: [{name: v1, labels: {version: v1}}]}
"""
UNTIL_SERVED = """import http.client, sys, time
kept, app = http.client.HTTPConnection(sys.argv[1], 8080), None
while app != sys.argv[2]:
    kept.request("GET", "/")
    answer = kept.getresponse()
    app = answer.read() and answer.headers["x-app"]
    print(app)
    time.sleep(0.1)
"""
AFTER_SCRAPE = """import http.client, sys
kept = http.client.HTTPConnection(sys.argv[1], 8080)
for path, headers in ("/metrics", {"X-Prometheus-Scrape-Timeout-Seconds": "10"}), ("/", {}):
    kept.request("GET", path, headers=headers)
    answer = kept.getresponse()
    print(answer.read() and answer.headers["x-app"])
"""
NO_AUTO_MTLS = """apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec: {enableAutoMtls: false}
"""
SCRAPE = {"X-Prometheus-Scrape-Timeout-Seconds": "10"}


def service(name, port, annotations=None, selector=None):
    spec = {"ports": [{"port": port}], **({"selector": selector} if selector else {})}
    metadata = {"name": name, "annotations": annotations or {}}
    return "---\n" + json.dumps({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}) + "\n"


def counted(mesh):
    """(caller, service, route, status) -> calls"""
    rows = mesh.api("GET", "/v1/traffic/counts?last=10m&by=caller,service,route,status")[1]["rows"]
    return {
        (r["caller"]["name"], r["service"]["name"], r["route"], r["status"]): r["calls"] for r in rows if r["calls"]
    }


def test_each_counts_once_for_its_service():
    with Mesh() as mesh:
        mesh.server()
        box = mesh.host("box").service("shop", 8080, version="v1").service("db", 5433, protocol="tcp")
        box.app("shop", 8080, APP, NAME="box").app("db", 5433, APP, MODE="banner").join()
        client, monitor = mesh.host("client").join(), mesh.host("monitor").join()
        mesh.apply(service("a-shop", 8080, selector={"app": "shop"}))
        url = f"http://{box.ip4}:8080/"
        for host in (client, monitor):
            wait_until(
                "both are members", lambda: all(f"{box.ip4}:{p}" in host.page("/clusters")[1] for p in (8080, 5433))
            )
            host.settle()
        assert [client.http(at).status for at in (url, url, url + "status/500", "http://a-shop:8080/")] == [
            200,
            200,
            500,
            200,
        ]
        assert monitor.http(url, headers=SCRAPE).status == 200
        assert "250 hello" in client.tcp(f"{box.ip4}:5433", first=4, send="hello\n", until="250 hello\n")["got"]
        wanted = {
            ("client", "shop", "by address", "200"): 2,
            ("client", "shop", "by address", "500"): 1,
            ("client", "shop", "default", "200"): 1,
            ("client", "db", "by address", "tcp"): 1,
            ("monitor", "shop", "monitoring", "200"): 1,
        }
        wait_until("the server has counted them", lambda: sum(counted(mesh).values()) >= 6)
        assert counted(mesh) == wanted
        box.apps["shop"].stop()
        assert client.http(url).is_refused
        wanted["client", "shop", "by address", "tcp"] = 1
        wait_until("the refusal counts too", lambda: sum(counted(mesh).values()) >= 7)
        assert counted(mesh) == wanted
        labels = {"reporter": "source", "destination_service": "shop.default.svc.cluster.local"}
        assert client.metric("istio_tcp_connections_opened_total", **labels) == 4
        assert client.metric("istio_tcp_connections_opened_total", response_flags="UF", **labels) == 1
        wait_until("the log has its service", lambda: "MembersCluster|shop.default." in client.access_log.read_text())
        assert "service default/shop on host box" in mesh.control.weft("explain", "client", f"{box.ip4}:8080").stdout


def test_a_service_can_have_them_routed():
    with Mesh() as mesh:
        mesh.server()
        hosts = []
        for version in ("v1", "v2"):
            host = mesh.host(version).app("web", 8080, APP, NAME=version).app("raw", 8081, APP, NAME=version)
            host.service("web", 8080, protocol="http", version=version).service("raw", 8081, protocol="tcp")
            hosts.append(host.join(services="web,raw"))
        first, second = hosts
        client, monitor = mesh.host("client").join(), mesh.host("monitor").join()

        def served(host, port, at=second.ip4, path="/", **more):
            return {host.http(f"http://{at}:{port}{path}", **more).headers.get("x-app") for _ in range(6)}

        mesh.apply(SUBSET + virtual_service("- route:\n" + to("v1")))
        wait_until("it is called as a member", lambda: "sa/host-" in caller(client.http(f"http://{second.ip4}:8080/")))
        assert served(client, 8080) == {"v2"}
        for wrong in ({"weft/calls-by-address": "true"}, {"weft/monitors": "a b"}, {"weft/monitors": "10.0.0.1"}):
            assert mesh.apply_raw(service("web", 8080, wrong)).returncode == 4
        routed = {"weft/calls-by-address": "routed", "weft/monitors": "other, monitor"}
        (mesh.control.dir / "routed.yaml").write_text(service("web", 8080, routed))
        preview = mesh.control.weft("apply", "--dry-run", "-f", "routed.yaml").stdout
        assert "subset v1" in preview and "refused" not in preview, preview
        kept = client.start("kept", PYTHON, "-c", UNTIL_SERVED, second.ip4, "v1")
        target = "/v1/traffic/counts?last=10m&by=route"
        wait_until(
            "the open connection is known",
            lambda: any(r["route"] == "by address" and r.get("open") for r in mesh.api("GET", target)[1]["rows"]),
        )
        for status, code in (403, 4), (410, 0):
            denial = virtual_service(f"- directResponse: {{status: {status}}}\n")
            said = mesh.control.weft("apply", "--dry-run", "-f", "-", text=denial)
            assert (said.returncode, "use an AuthorizationPolicy" in said.stderr) == (code, bool(code)), said
        refused = mesh.apply_raw(NO_AUTO_MTLS + service("web", 8080, routed))
        assert refused.returncode == 4 and "needs enableAutoMtls" in refused.stderr
        said = mesh.apply_raw(service("web", 8080, routed) + service("raw", 8081, routed))
        assert said.returncode == 0 and "the monitor other of" in said.stderr and "monitor monitor" not in said.stderr
        refused = mesh.apply_raw(NO_AUTO_MTLS)
        assert refused.returncode == 4 and "needs enableAutoMtls" in refused.stderr
        assert kept.popen.wait(PATIENCE) == 0, kept.text()
        assert served(client, 8080) == served(client, 8080, f"[{second.ip6}]") == served(second, 8080) == {"v1"}
        assert served(monitor, 8080) == served(monitor, 8081) == {"v2"}
        assert served(client, 8080, headers=SCRAPE) == {"v1"}
        assert client.run(PYTHON, "-c", AFTER_SCRAPE, second.ip4).stdout.split() == ["v2", "v1"]
        assert "subset v1" in mesh.control.weft("explain", "client", f"{second.ip4}:8080").stdout
        kept = client.start("back", PYTHON, "-uc", UNTIL_SERVED, second.ip4, "v2")
        wait_until("its connection is routed", lambda: "v1" in kept.text())
        mesh.apply(service("web", 8080, {"weft/calls-by-address": "direct"}))
        assert kept.popen.wait(PATIENCE) == 0, kept.text()
        mesh.apply(service("web", 8080, routed))
        assert second.weft("drain", "raw").returncode == 0
        assert served(client, 8081) == {"v1"} and served(monitor, 8081) == {"v2"}
        for app in second.apps.values():
            app.stop()
        second.agent.stop()
        wait_until(
            "it is no member",
            lambda: f"{second.ip4}:8080"
            not in client.page("/clusters")[1].partition("MembersCluster")[2].partition("]}")[0],
        )
        assert served(client, 8080) == served(client, 8081) == {"v1"} and served(monitor, 8080) == {None}
        mesh.server_process.stop()
        client.agent.stop()
        client.start_agent()
        assert served(client, 8080) == served(client, 8081) == {"v1"}
        mesh.start_server()
        mesh.delete("Service", "web")
        assert served(client, 8080) == {None} and served(client, 8080, first.ip4) == {"v1"}


def test_a_dialled_address_stays_routed_without_its_instance():
    with Mesh() as mesh:
        mesh.server()
        first, second, third = [
            mesh.host(name).app("web", 8080, APP, NAME=name).service("web", 8080).join(services="web,other")
            for name in ("first", "second", "third")
        ]
        client, idle = mesh.host("client").join(), mesh.host("idle").join()
        mesh.apply(service("web", 8080, {"weft/calls-by-address": "routed"}))

        def served(host, at):
            return {host.http(f"http://{at.ip4}:8080/").headers.get("x-app") for _ in range(6)}

        def instances():
            return mesh.control.weft("describe", "service", "web").stdout.count(": in use")

        for at in (second, third):
            wait_until("it is routed", lambda: "first" in served(client, at))
        wait_until("it is routed for its own host", lambda: "first" in served(second, second))
        (second.config / "services.d" / "web.ini").unlink()
        assert second.weft("agent", "reload").returncode == 0
        assert mesh.control.weft("host", "remove", "third").returncode == 0
        wait_until("both have gone", lambda: instances() == 1)
        wait_until("the address is free for others", lambda: served(idle, second) == {"second"})
        for host, at in ((client, second), (client, third), (second, second)):
            wait_until("it is still routed", lambda: served(host, at) == {"first"})
        wait_until("status says it", lambda: "no longer an instance of" in client.weft("status").stdout)
        client.agent.stop()
        client.start_agent()
        assert served(client, second) == served(client, third) == {"first"}
        assert second.service("other", 8080).weft("agent", "reload").returncode == 0
        wait_until("another service has the address", lambda: served(client, second) == {"second"})
        third.agent.stop()
        mesh.delete("Service", "web")
        assert "first" not in served(client, third)


def test_a_connection_from_before_the_join_is_named():
    with Mesh() as mesh:
        mesh.server()
        box = mesh.host("box").service("shop", 8080).app("shop", 8080, APP, NAME="box")
        client = mesh.host("client")
        kept = client.start("kept", PYTHON, "-c", KEPT, box.ip4, "8080")
        wait_until("it is open", lambda: client.ip4 in box.run("ss", "-Htn", "state", "established").stdout)
        box.join()
        client.join()

        def bypassed():
            return mesh.api("POST", "/v1/hosts/box/drain?dryRun=true", {})[1]["bypassed"]

        wait_until("the server knows it", lambda: any(text.startswith("client calls shop") for text in bypassed()))
        said = box.weft("drain", "shop")
        assert "client calls shop by address" in said.stderr and "other callers do not use it" in said.stdout
        (mesh.control.dir / "routed.yaml").write_text(service("shop", 8080, {"weft/calls-by-address": "routed"}))
        preview = mesh.control.weft("apply", "--dry-run", "-f", "routed.yaml")
        assert "drains; make them reconnect" in preview.stdout + preview.stderr
        kept.stop()
        wait_until("it has ended", lambda: not bypassed())
