"""Green means working: what fails in the background reaches status, doctor and the metrics, and leaves them again."""

import json
import re
import shutil
import subprocess

import pytest
from conftest import APP
from mesh import ROOT, Failed, Mesh, binary, wait_until

ACCOUNT = 64331
STRANGER = ["setpriv", "--reuid=64332", "--regid=64332", "--clear-groups"]

GATEWAY = """---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: public}
spec:
  selector: {istio: ingressgateway}
  servers:
  - port: {number: 443, name: https, protocol: HTTPS}
    hosts: [old.example.com]
    tls: {mode: SIMPLE, credentialName: old}
  - port: {number: 444, name: https-soon, protocol: HTTPS}
    hosts: [soon.example.com]
    tls: {mode: SIMPLE, credentialName: soon}
  - port: {number: 445, name: https-file, protocol: HTTPS}
    hosts: [file.example.com]
    tls: {mode: SIMPLE, serverCertificate: /nowhere/site.crt, privateKey: /nowhere/site.key}
  - port: {number: 446, name: https-none, protocol: HTTPS}
    hosts: [none.example.com]
    tls: {mode: SIMPLE, credentialName: none}
"""

BROKEN = """---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: tokens}
spec:
  jwtRules: [{issuer: me, jwksUri: "http://web.default.svc.cluster.local:8080/status/404"}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: lost}
spec:
  hosts: [lost.invalid]
  ports: [{name: http, number: 80, protocol: HTTP}]
  resolution: DNS
"""

TELEMETRY = """
apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec:
  extensionProviders:
  - {name: spans, zipkin: {service: web.default.svc.cluster.local, port: 8080, path: /status/%d}}
  - {name: lines, envoyFileAccessLog: {path: %s}}
  defaultProviders: {tracing: [spans], accessLogging: [lines]}
  defaultConfig: {tracing: {sampling: 100}}
"""

# Callers that had the choice would avoid the failing version, and only an occasional trial would reach it.
ERRORS_TO_V2 = """---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec:
  host: web
  subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http:
  - match: [{uri: {prefix: /status/}}]
    route: [{destination: {host: web, subset: v2}}]
  - route: [{destination: {host: web, subset: v1}}]
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("edge").service("edge", 0, kind="gateway", label_istio="ingressgateway").join()
        for version in ("v1", "v2"):
            host = mesh.host(f"web-{version}").service("web", 8080, protocol="http", label_version=version)
            if version == "v2":
                host.account(ACCOUNT, "net_admin", "net_bind_service", "net_raw")
            host.app("web", 8080, APP, NAME=version).join()
        mesh.wait_apps(mesh["edge"], "http://web:8080/", "v1", "v2")
        yield mesh


def codes(host):
    return set(host.status()["problemCodes"])


def wait_codes(host, wanted, action=lambda: None):
    def probe():
        action()
        if codes(host) != wanted:
            raise Failed(host.status()["problems"])
        return True

    wait_until(f"{host.name} reports {wanted}", probe)


def green(m):
    return wait_until("status is green", lambda: (done := m.control.weft("status")).returncode == 0 and done.stdout)


def on_terminal(host, *words):
    return host.run("script", "-qc", " ".join([binary(), "status", *words]), "/dev/null").stdout.replace("\r\n", "\n")


def credential(folder, name, begins, ends):
    """The times are arguments of date -d."""
    (folder / "ca.cnf").write_text(
        "[ca]\ndefault_ca=c\n[c]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\ndefault_md=sha256\npolicy=p\n"
        "[p]\ncommonName=supplied\n"
    )
    script = f"""rm -f index; touch index
        openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout key -out csr
        openssl ca -batch -notext -config ca.cnf -selfsign -keyfile key -in csr -out crt \\
            -startdate $(date -ud '{begins}' +%Y%m%d%H%M%SZ) -enddate $(date -ud '{ends}' +%Y%m%d%H%M%SZ)"""
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True, capture_output=True)
    spec = {"certificate": (folder / "crt").read_text(), "privateKey": (folder / "key").read_text()}
    return "---\n%s\n" % json.dumps(
        {"apiVersion": "weft/v1", "kind": "Credential", "metadata": {"name": name}, "spec": spec}
    )


def test_status_opens_with_its_verdict_and_shows_versions(m):
    for host in (m.control, m["web-v1"]):  # calls may have failed while the mesh was set up
        wait_until("status is green", lambda h=host: h.weft("status", "--check-traffic").returncode == 0)
    lines = on_terminal(m.control).splitlines()
    release, commit = m.control.weft("version").stdout.replace(",", "").split()[1:4:2]
    assert lines[0].startswith("status      OK") and f"weft {release} ({commit})" in lines[1]
    assert f"versions    {release} on 3" in lines
    assert ["web-v1", "ok", release] in [line.split()[:3] for line in lines]
    own = m["web-v1"].weft("status").stdout.splitlines()
    assert own[0].startswith("status      OK") and max(map(len, lines + own)) <= 100


def test_a_script_gets_the_columns_of_earlier_releases(m):
    rows = [line.split() for line in green(m).splitlines()]
    assert "NAME ADDRESS STATE CONNECTED IN SYNC REVISION LAST SEEN ENDPOINTS SERVICES NOT USED ID".split() in rows
    assert ["active", "true", "true"] in [row[2:5] for row in rows if row[:1] == ["web-v1"]]


def test_failures_in_the_background_are_problems_while_they_last(m, tmp_path):
    edge = m["edge"]
    wanted = {"tls-not-valid", "tls-expires-soon", "tls-unusable", "gateway-left-out", "token-keys", "name-lookup"}
    old, soon = credential(tmp_path, "old", "-90 days", "-1 day"), credential(tmp_path, "soon", "-85 days", "+5 days")
    m.apply(old + soon + GATEWAY + BROKEN)
    wait_codes(edge, wanted, lambda: edge.http("http://lost.invalid/"))
    assert {edge.metric("weft_problems", code=code) for code in wanted} == {1}
    assert edge.metric("weft_supplied_certificate_expiry_seconds") < 0
    assert edge.metric("envoy_server_days_until_first_cert_expiring") < 0
    assert "Credential default/old" in edge.page("/certs")[1]
    findings = json.loads(edge.weft("doctor", "-o", "json").stdout)["findings"]
    assert {f["code"] for f in findings if f["id"] == "agent-problem"} == wanted

    def at_server():
        hosts = json.loads(m.control.weft("status", "-o", "json").stdout)["hosts"]
        return {code for h in hosts if h["name"] == "edge" for code in h["problemCodes"]}

    wait_until("the server has all", lambda: at_server() == wanted)
    done = m.control.weft("status")
    assert done.returncode == 1 and done.stdout.startswith("status      NOT OK")
    assert "edge: the certificate of Credential default/old (CN=old) expired at" in done.stdout
    said = " ".join(edge.weft("status").stdout.split())
    assert "any HTTPS_PROXY" in said and "ACME certificate is not issued yet" in said, said
    for host in (m.control, edge):  # a terminal gets the long sentences wrapped
        screen = on_terminal(host)
        assert "expired" in screen and max(map(len, screen.splitlines())) <= 100, screen

    m.apply(credential(tmp_path, "old", "-1 day", "+89 days"))
    wait_codes(edge, wanted - {"tls-not-valid"})
    m.clear()
    wait_codes(edge, set())
    assert "weft_problems" not in edge.metrics() and "weft_supplied" not in edge.metrics()
    for page in ("/config_dump", "/certs", "/clusters"):
        assert not [word for word in ("lost.invalid", "default/old", "nowhere/") if word in edge.page(page)[1]], page


def test_lost_spans_and_log_lines_are_problems_while_their_provider_is_in_force(m):
    edge = m["edge"]

    def call():
        edge.http("http://web:8080/")

    m.apply(TELEMETRY % (400, "/dev/full"))
    wait_codes(edge, {"export-failed", "access-log-lost"}, call)
    assert "does not take them (status 400: status 400 by v" in edge.weft("status").stdout
    m.apply(TELEMETRY % (202, "/nowhere/access.log"))
    wait_codes(edge, {"access-log-closed"})
    m.clear()
    green(m)


def test_top_has_a_line_for_each_version_and_the_worst_first(m):
    m.apply(ERRORS_TO_V2)
    loads = [m["edge"].load(f"http://web:8080/{path}", threads=1) for path in ("", "status/500")]

    def rows():
        table = m.control.weft("top", "--interval", "300ms", "--count", "1").stdout.splitlines()
        assert max(map(len, table)) <= 100
        found = [line.split() for line in (table[: table.index("")] if "" in table else table)[1:]]
        return {"v1", "v2"} <= {row[1] for row in found if float(row[3]) > 0} and found

    found = wait_until("both versions are called", rows)
    assert (found[0][1], found[0][4]) == ("v2", "100.0%") and found[-1][4] == "0.0%", found

    def versions():
        services = json.loads(m.control.weft("top", "-i", "300ms", "-c", "1", "-o", "json").stdout)["services"]
        assert all(s["requests"] == sum(v["requests"] for v in s["versions"]) for s in services)
        return [[v["version"] for v in s["versions"]] for s in services if s["reporter"] == "destination"]

    wait_until("JSON has a service once", lambda: versions() == [["v2", "v1"]])
    for load in loads:
        load.stop()
    m.clear()


@pytest.mark.parametrize("command", ["tap", "top"])
def test_an_unknown_host_is_an_error(m, command):
    done = m.control.weft(command, "--host", "web-v1", "--host", "wbe", "--count", "1")
    assert done.returncode == 7 and '"wbe"' in done.stderr, done


def test_a_missing_permission_is_called_so(m):
    web = m["web-v2"]
    program = shutil.copy(binary(), m.dir / "weft")
    for command in (["status"], ["tap"], ["service", "list"], ["agent", "reload"]):
        done = web.run(*STRANGER, program, *command)
        assert done.returncode == 6 and "permission denied" in done.stderr, done
    findings = json.loads(web.run(*STRANGER, program, "doctor", "-o", "json").stdout)["findings"]
    assert {f["severity"] for f in findings if f["id"] in ("port", "agent")} == {"skipped"}


def test_a_file_that_the_agent_cannot_read_is_found_by_root(m):
    web = m["web-v2"]
    file = web.config / "services.d" / "more.ini"
    file.write_text("[service more]\nport = 8081\n")
    file.chmod(0o640)
    check, doctor = web.weft("service", "check"), web.weft("doctor")
    assert check.returncode == 4 and f"chmod o+r {file}" in check.stderr
    assert doctor.returncode == 1 and f"chmod o+r {file}" in doctor.stdout
    file.chmod(0o644)
    assert web.weft("service", "check").returncode == 0
    file.unlink()


def test_after_a_start_of_the_server_hosts_are_awaited(m):
    m.server_process.stop()
    m["web-v1"].agent.kill()
    m.start_server()
    done = m.control.weft("status")
    assert done.returncode == 1 and done.stdout.startswith("status      STARTING"), done.stdout
    assert "host remove" not in done.stdout
    assert "no answer from web-v1" in m.control.weft("tap", "--host", "web-v1", "--waiting").stderr
    m["web-v1"].start_agent()
    m["web-v1"].wait_ready()
    wait_until("it is connected", lambda: m["web-v1"].status()["link"]["connected"])
    m["web-v1"].agent.kill()
    wait_until("it is away", lambda: "weft host remove web-v1" in m.control.weft("status").stdout)


def judged(condition, *reasons):
    """The member that a server adds to each host."""
    return {"verdict": {"well": not reasons, "condition": condition, "reasons": reasons}}


def status_of(m, name, hosts, **members):
    """Starts a stand-in for a server with these hosts. Returns its socket, and what weft status prints."""
    socket = m.control.dir / f"{name}.sock"
    script = """import http.server, socketserver, sys
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(f"HTTP/1.1 200 OK\\r\\ncontent-length: {len(sys.argv[2])}\\r\\n\\r\\n{sys.argv[2]}".encode())
    def log_message(self, *_):
        pass
socketserver.UnixStreamServer(sys.argv[1], Page).serve_forever()"""
    m.control.start(name, "/usr/bin/python3", "-c", script, str(socket), json.dumps({"hosts": hosts, **members}))
    return socket, wait_until("it answers", lambda: m.control.weft("status", "--socket", str(socket)).stdout)


@pytest.mark.parametrize(
    "name,other,verdict",
    [
        ("synced", {"inSync": True, "awaited": True} | judged("ok"), "STARTING: waiting for 1 of 2"),
        ("greeting", {"awaited": True} | judged("behind", "behind", "awaited"), "STARTING: waiting for 2 of 2"),
        ("behind", judged("behind", "behind"), "STARTING: waiting for 1 of 2"),
        ("refusing", {"refused": "something"} | judged("problem", "refuses-revision"), "NOT OK: 2 of 2"),
        ("troubled", {"problems": ["something"]} | judged("problem", "behind", "problems"), "NOT OK: 2 of 2"),
    ],
)
def test_a_host_that_is_connecting_again_needs_no_attention(m, name, other, verdict):
    hosts = [
        {"name": "a", "state": "active", "awaited": True} | judged("awaited", "away", "awaited"),
        {"name": "b", "state": "active", "connected": True} | other,
    ]
    assert status_of(m, name, hosts)[1].startswith(f"status      {verdict} hosts")


def finding(name, **members):
    return {
        "active": True,
        "severity": "error",
        "since": "2026-01-01T00:00:00Z",
        "service": {"kind": "service", "namespace": "default", "name": name},
        "summary": f"{name}.default fails",
        "text": f"{name}.default: 9 of 9 calls failed",
        "remedy": f"weft failures --all --service {name}.default",
        **members,
    }


def test_the_cause_comes_first_with_its_victims_in_one_line(m):
    victims = [finding(f"front{n}", causedBy=1) for n in range(9)]
    traffic = [finding("store", id=1, victims=[f["service"] for f in victims]), finding("mail"), *victims]
    host = {"name": "one", "state": "active", "connected": True, "inSync": True, "problems": ["something"]}
    out = status_of(m, "cascade", [host | judged("problem", "problems")], traffic=traffic, trafficEnded=[])[1]
    assert out.splitlines()[:2] == [
        "status      NOT OK: store.default fails",
        "next        weft failures --all --service store.default",
    ]
    assert "\naffects     front0.default, front1.default," in out and "front5.default and 3 more\n" in out
    assert out.count("front0") == 1 and "\nincidents   2 now; " in out
    assert out.index("one: something") < out.index("mail.default: 9 of 9") < out.index("\nrevision  ")


def test_a_failing_service_is_shown_with_the_connections_that_it_makes(m):
    """The stand-in has the same rows for the last minute and for the hour before."""
    row = {"service": finding("db")["service"], "calls": 63, "failed": 0, "connections": 63}
    row |= {"connectionMs": 63 * 3, "bytesReceived": 63 * 41, "bytesSent": 63 * 4000}
    out = status_of(m, "database", [], traffic=[finding("store")], rows=[row])[1]
    each = "3 ms, 41 B to it and 4.0 kB from it"
    assert f"\nit calls    db.default: 63 connections in the last minute, each about {each}; before, {each}\n" in out


def test_every_failing_service_is_shown_with_the_connections_that_wait(m):
    row = {"service": finding("db")["service"], "calls": 0, "open": 10, "waiting": 7}
    out = status_of(m, "pool", [], traffic=[finding("store"), finding("mail")], rows=[row])[1]
    assert len(re.findall(r"it calls +db.default: 10 connections open, 7 waiting for an answer\n", out)) == 2


def test_since_lists_all_findings_that_have_ended(m):
    ended = [finding(f"old{n}", active=False, until="2026-01-01T01:00:00Z") for n in range(9)]
    past = {"items": ended, "from": "2025-12-30T00:00:00Z"}
    socket, now = status_of(m, "weekend", [], traffic=[], trafficEnded=[], **past)
    out = m.control.weft("status", "--socket", str(socket), "--since", "3d").stdout
    assert "old" not in now and out.count("note: from 2026-01-01T00:00:00Z to ") == 9
    assert "none now; 9 have ended since 2025-12-30T00:00:00Z" in out


def test_a_host_that_is_away_is_named_with_a_remedy_unless_its_zone_is(m):
    away = {"name": "one", "state": "active", "services": ["default/store"], "endpoints": "last resort"}
    hosts = [
        away | judged("away", "away"),
        {"name": "two", "state": "active", "connected": True, "inSync": True} | judged("ok"),
    ]
    first, second = status_of(m, "away", hosts)[1].splitlines()[:2]
    assert "attention: one is away" in first and "last resort" not in first and "weft host remove one" in second
    out = status_of(m, "zone", hosts, traffic=[finding("store", kind="zone", hosts=["one"])])[1]
    assert "is away" not in out


def test_of_many_hosts_only_those_that_need_attention_are_listed(m):
    """A stand-in for the server answers, because 21 agents would take too long."""
    host = {"state": "active", "connected": True, "inSync": True, "version": "0.9.0", "revision": 7}
    host |= {"address": "2001:db8:aaaa:bbbb:cccc:dddd:eeee:ffff", "services": [f"shop/part-{n}" for n in range(30)]}
    host |= {"notes": ["the same"]} | judged("ok")
    hosts = [host | {"name": f"{'h' * 55}-{n}"} for n in range(21)]
    hosts[13] |= {"problems": ["something"], "version": "0.8.0"} | judged("problem", "problems")
    socket, out = status_of(m, "many", hosts)
    assert out.startswith("status      NOT OK: 1 of 21 hosts needs attention: hhh") and "0.9.0 on 20, 0.8.0 on 1" in out
    assert out.splitlines()[1] == f"next        {'h' * 55}-13: something" and out.count("something") == 1
    assert out.count("the same") == 1 and "-0 and 20 more hosts: the same" in out
    assert out.count("h" * 55) == 4 and "and 20 more:" in out, out
    screen = on_terminal(m.control, "--socket", str(socket))
    assert screen.count("h" * 55) == 4 and max(map(len, screen.splitlines())) <= 100, screen


@pytest.mark.parametrize(
    "flags",
    [
        ["--domain", ""],
        ["--domain", "a b"],
        ["--root-namespace", ""],
        ["--root-namespace", "Mine"],
        ["--socket", "/run/" + "s" * 110],
        ["--listen", "192.0.2.9:15012"],
        ["--user", str(ACCOUNT), "--ca-passphrase-file", "PASSPHRASE"],
    ],
    ids=lambda flags: flags[-2],
)
def test_init_refuses_what_a_start_would_refuse(m, tmp_path, flags):
    secret = tmp_path / "passphrase"
    secret.write_text("only root reads this\n")
    secret.chmod(0o600)
    flags = [str(secret) if flag == "PASSPHRASE" else flag for flag in flags]
    state = tmp_path / "state"
    done = m.control.weft("server", "init", "--state-dir", state, "--config-dir", tmp_path, *flags)
    assert done.returncode == (4 if flags[-1] else 2) and flags[-2] in done.stderr, done
    assert not (tmp_path / "server.ini").exists() and not list(state.glob("*"))


@pytest.mark.skipif(not shutil.which("promtool"), reason="Debian's package prometheus is not installed")
def test_a_problem_that_lasts_fires_the_alert(tmp_path):
    series = [
        {"series": 'weft_problems{instance="a", code="token-keys"}', "values": "1x10"},
        {"series": 'weft_problems{instance="b", code="name-lookup"}', "values": "1 1 stale"},
    ]
    firing = 'ALERTS{alertname="WeftProblem", alertstate="firing", code="token-keys", instance="a", severity="warning"}'
    checks = [
        {"expr": 'ALERTS{alertstate="firing"}', "eval_time": "4m", "exp_samples": []},
        {"expr": 'ALERTS{alertstate="firing"}', "eval_time": "6m", "exp_samples": [{"labels": firing, "value": 1}]},
    ]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(ROOT / "docs/monitoring/alerts.yml")], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
