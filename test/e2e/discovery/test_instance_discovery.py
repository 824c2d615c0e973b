"""Programs follow the instances of a service: by SRV records, as HAProxy does, and by /v1/watch."""

import json

import pytest
from conftest import APP
from fixtures.api import credential
from mesh import Mesh, wait_until

WEB = "web.default.svc.cluster.local"
BOTH = [f"0 256 8080 web-v1.{WEB}.", f"0 256 8080 web-v2.{WEB}."]

HAPROXY = """
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
resolvers mesh
    parse-resolv-conf
    accepted_payload_size 65535
frontend front
    bind 127.0.0.1:8000
    http-request return status 200 content-type text/plain lf-string %[nbsrv(web)] if { path /count }
    default_backend web
backend web
    balance roundrobin
    server-template web 500 NAME resolvers mesh init-addr none
"""

SIDECAR = """apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {name: default}
spec: {egress: [{hosts: [./bank.default.svc.cluster.local]}]}
"""


def service(name, entries):
    """A Service with the ports `http` and `admin`, and a WorkloadEntry for each address and weight."""
    text = f"""apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec:
  selector: {{app: {name}}}
  ports: [{{name: http, port: 80, targetPort: 8080}}, {{name: admin, port: 81}}]
"""
    for i, (address, weight) in enumerate(entries):
        text += f"""---
apiVersion: networking.istio.io/v1
kind: WorkloadEntry
metadata: {{name: {name}-{i}}}
spec: {{address: "{address}", weight: {weight}, labels: {{app: {name}}}}}
"""
    return text


def dig(host, *words):
    done = host.run("kdig", "+timeout=10", "+retry=0", *words)
    assert done.returncode == 0 and "malformed" not in done.stdout + done.stderr, done
    return done.stdout


def srv(host, name, *words):
    return sorted(line for line in dig(host, "+short", *words, name, "SRV").splitlines() if line[:1].isdigit())


def start_haproxy(host, name):
    (host.dir / "haproxy.cfg").write_text(HAPROXY.replace("NAME", name))
    return host.start("haproxy", "haproxy", "-db", "-f", host.dir / "haproxy.cfg")


def wait_servers(host, count):
    url = "http://127.0.0.1:8000/count"
    wait_until(f"HAProxy has {count} servers", lambda: host.curl(url).stdout == str(count), every=0.2)


def caller(answer):
    return {k.lower(): v for k, v in answer.json()["headers"]}.get("x-forwarded-client-cert", "")


@pytest.mark.parametrize("name", ["web", "WEB.default", "web.default.svc", WEB, "web.mesh"])
def test_every_form_of_a_name_has_the_records(m, name):
    assert srv(m["client"], f"_8080._tcp.{name}") == BOTH
    assert srv(m["client"], name) == BOTH


def test_the_first_query_waits_for_the_endpoints(m):
    assert srv(m["vault"], "_8080._tcp.web") == BOTH
    assert srv(m["web-v1"], "_8080._tcp.web", "+tcp") == BOTH
    assert m["web-v2"].resolve("vault.bank.default.svc.cluster.local") == [m["vault"].ip4]


def test_the_name_of_an_instance_leads_to_it_with_mutual_tls(m):
    c = m["client"]
    additional = dig(c, "+noall", "+additional", "web", "SRV").split()
    for name in ("web-v1", "web-v2"):
        assert additional[additional.index(f"{name}.{WEB}.") + 4] == m[name].ip4
        url = f"http://{name}.{WEB}:8080/"
        wait_until(f"{name} is called as a member", lambda url=url: "sa/client" in caller(c.http(url)))
        assert {c.http(url).json()["app"] for _ in range(6)} == {name}


def test_what_does_not_exist(m):
    c = m["client"]
    for name in ("_9._tcp.web", "_ldap._tcp.web", "_8080._udp.web", f"vault.{WEB}", "web-v1.web"):
        assert "NXDOMAIN" in dig(c, name, "SRV"), name
    for name, kind in ((f"web-v1.{WEB}", "AAAA"), ("_8080._tcp.web", "A")):
        answer = dig(c, name, kind)
        assert "NOERROR" in answer and "ANSWER: 0" in answer


def test_a_hidden_service_has_no_records(m, clean):
    m.apply(SIDECAR)
    assert srv(m["client"], "_8080._tcp.web") == []
    assert m["client"].resolve(f"web-v1.{WEB}") == []
    assert len(srv(m["client"], "_8081._tcp.bank")) == 1


def test_ports_weights_and_instances_without_a_host(m, clean):
    c, old = m["client"], "old.default.svc.cluster.local"
    m.apply(service("old", []))
    answer = dig(c, "_http._tcp.old", "SRV")
    assert "NOERROR" in answer and "ANSWER: 0" in answer
    m.apply(service("old", [("10.77.9.1", 1), ("fd77::9:1", 3)]))
    assert srv(c, "_http._tcp.old") == [f"0 256 8080 10-77-9-1.{old}.", f"0 768 8080 fd77--9-1.{old}."]
    assert srv(c, "_80._tcp.old") == srv(c, "_http._tcp.old")
    assert srv(c, "old") == sorted(srv(c, "_http._tcp.old") + srv(c, "_admin._tcp.old"))
    assert c.resolve(f"fd77--9-1.{old}", 6) == ["fd77::9:1"]
    m.apply(service("old", [("10.77.9.1", 1000), ("fd77::9:1", 500)]))
    assert [line.split()[1] for line in srv(c, "_admin._tcp.old")] == ["32640", "65280"]


def test_hundreds_of_instances(m, clean):
    m.apply(service("many", [(f"10.78.{i // 200}.{i % 200 + 1}", 1) for i in range(400)]))
    c, name = m["client"], "_http._tcp.many"
    assert " tc " in dig(c, "+ignore", "+noedns", name, "SRV")
    for how in ("+noedns", "+bufsize=1232", "+bufsize=65535"):
        assert len(set(srv(c, name, how))) == 400
    assert "ADDITIONAL: 400" in dig(c, "+tcp", "+noedns", name, "SRV")
    haproxy = start_haproxy(c, name)
    wait_servers(c, 400)
    haproxy.stop()


def test_haproxy_and_a_watch_follow_a_host_that_comes_and_goes(m):
    c, name = m["client"], "web-v3"
    haproxy = start_haproxy(c, "_8080._tcp.web.mesh")
    url = "http://localhost/v1/watch?kinds=hosts,endpoints"
    watch = m.control.start("watch", "curl", "-sN", "--unix-socket", m.control.socket, url)

    def events():
        blocks = [b.split("\n") for b in watch.text().split("\n\n")[:-1] if b.startswith("event: ")]
        return [(b[0].removeprefix("event: "), json.loads(b[1].removeprefix("data: "))) for b in blocks]

    def watched():
        lists = [e["endpoints"]["workloads"] for _, e in events() if e.get("service") == f"default/{WEB}"]
        return lists and {w["host"] for w in lists[-1] if not w.get("withdrawn")}

    def expect(*names):
        wait_until("the watch has them", lambda: watched() == set(names))
        wait_servers(c, len(names))

        def callers():
            answers = [c.http("http://127.0.0.1:8000/") for _ in range(12)]
            return {a.json()["app"] for a in answers if a.status == 200 and "sa/client" in caller(a)}

        wait_until("each is called with mutual TLS", lambda: callers() == set(names))

    expect("web-v1", "web-v2")
    wait_until("the present state is complete", lambda: ("synced", {}) in events())
    assert {e["name"] for _, e in events() if e.get("kind") == "Host"} == {"client", "vault", "web-v1", "web-v2"}
    m.host(name).service("web", 8080, protocol="http").app("web", 8080, APP, NAME=name).join()
    expect("web-v1", "web-v2", name)
    m[name].agent.stop()
    assert m.api("DELETE", f"/v1/hosts/{name}")[0] in (200, 204)
    expect("web-v1", "web-v2")
    assert [e["name"] for what, e in events() if what == "deleted"] == [name]
    haproxy.stop()
    watch.stop()


def test_without_a_server(m):
    """The reserve has the endpoints of a service that the host has never asked for."""
    host = m["web-v1"]
    wait_until("it is saved", lambda: any("default/safe." in p.read_text() for p in host.dir.rglob("reserve.txt")))
    m.server_process.stop()
    assert srv(m["client"], "web") == BOTH
    assert srv(host, "safe") == ["0 256 8082 vault.safe.default.svc.cluster.local."]
    host.agent.stop()
    next(host.dir.rglob("reserve.txt")).unlink()
    host.start_agent()
    assert "SERVFAIL" in dig(host, "_8080._tcp.client", "SRV")


def test_a_team_reads_nothing_of_another_that_shares_its_host():
    with Mesh() as mesh:
        c = mesh.server()
        shared = mesh.host("shared").service("cart", 8080, namespace="shop")
        shared.service("ledger", 8081, namespace="bank", default_caller="true").join()
        bearer = f"Bearer {credential(mesh, 'reader', 'view', namespaces=['shop'])}"
        url = "http://localhost/v1/watch?kinds=hosts"
        watch = c.start("watch", "curl", "-sN", "-H", f"Authorization: {bearer}", "--unix-socket", c.socket, url)
        wait_until("the watch has the host", lambda: "shop/cart" in watch.text())
        assert "bank" in mesh.api("GET", "/v1/hosts/shared")[1]["callsAs"]
        host = json.dumps(mesh.api("GET", "/v1/hosts/shared", None, {"Authorization": bearer})[1])
        assert "shop/cart" in host and "ledger" not in host + watch.text()
