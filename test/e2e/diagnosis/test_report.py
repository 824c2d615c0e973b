"""weft report: one file with the state of the mesh, and without its secrets."""

import json
import os
import signal
import tarfile

import pytest
from conftest import APP
from fixtures.api import credential
from mesh import Mesh, wait_until

# Each text with "hush" stands where users keep secrets.
DOCUMENTS = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web, annotations: {note: hush-note}}
spec:
  hosts: [web]
  http:
  - match: [{uri: {prefix: /hush-path}, headers: {x-key: {exact: hush-match}}, queryParams: {k: {exact: hush-query}}}]
    directResponse: {status: 200, body: {string: hush-body}}
  - match: [{uri: {prefix: /hush-path}, headers: {x-key: {exact: hush-match}}, queryParams: {k: {exact: hush-query}}}]
    redirect: {uri: /hush-redirect}
  - match: [{uri: {prefix: /old}}]
    rewrite: {uri: /hush-rewrite}
    route: [{destination: {host: web}}]
  - headers: {request: {set: {authorization: Bearer hush-header}}}
    route: [{destination: {host: web}}]
    timeout: 7s
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: keyed}
spec:
  action: DENY
  rules:
  - from: [{source: {principals: [cluster.local/ns/default/sa/stranger]}}]
    to: [{operation: {paths: [/hush-policy], ports: ["8080"]}}]
    when: [{key: "request.headers[x-key]", values: [hush-when]}]
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: tokens}
spec:
  selector: {matchLabels: {app: shop}}
  jwtRules: [{issuer: idp, jwksUri: "http://WEB:8080/status/404?key=hush-keys"}]
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: tags}
spec:
  tracing: [{customTags: {key: {literal: {value: hush-tag}}}}]
  metrics: [{overrides: [{tagOverrides: {key: {value: "'hush-metric'"}}}]}]
  accessLogging: [{providers: [{name: envoy}], filter: {expression: "request.headers['x-key'] != 'hush-filter'"}}]
---
apiVersion: networking.istio.io/v1
kind: WorkloadGroup
metadata: {name: asked}
spec:
  template: {ports: {http: 80}}
  probe: {httpGet: {port: 80, path: "/up?hush-check", httpHeaders: [{name: x-key, value: hush-check}]}}
---
apiVersion: networking.istio.io/v1
kind: WorkloadGroup
metadata: {name: run}
spec:
  template: {ports: {http: 80}}
  probe: {exec: {command: [/bin/ping, -phush-check]}}
"""
# All of them fail.
CHECKS = [
    "http 8080/status/500?token=hush-check",
    r'tcp 8080 send "GET /status/500?hush-check HTTP/1.0\r\n\r\n" expect "hush-check"',
    'exec /bin/sh -c "echo wrong password hush-check && exit 1"',
]
PAGES = {"status.json", "config_dump.json", "clusters.json", "certs.json", "failures.json", "log.txt"}


def documents(m):
    return DOCUMENTS.replace("WEB", str(m["web"].ip4))


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        web = m.host("web").settings(exec_checks="on").service("web", 8080, protocol="http")
        for i, check in enumerate(CHECKS):
            web.service(f"checked-{i}", 9000 + i, check=check)
        web.app("web", 8080, APP, NAME="web").join()
        m.host("shop").service("shop", 8080).join()
        (m.control.dir / "all.yaml").write_text(documents(m))
        done = m.control.weft("apply", "-f", "all.yaml", "-m", "hush-message")
        assert done.returncode == 0, done.stderr
        m.wait_synced()
        m.wait_service(m["shop"], "http://web:8080/")
        assert m["shop"].http("http://web:8080/status/500?token=hush-request").status == 500
        wait_until("the log quotes a URL", lambda: "hush-keys" in (m["shop"].dir / "agent.log").read_text())
        wait_until(
            "the server knows that all checks fail",
            lambda: all(x in m.control.weft("status").stdout for x in ("answered 500", "expected text", "exit code 1")),
        )
        yield m


def report(host, *flags, code=0, **more):
    """The files of a report by their names. None may have a secret."""
    done = host.weft("report", "-o", "json", "--file", "report.tar", *flags, **more)
    assert done.returncode == code, done.stderr
    path = host.dir / "report.tar"
    assert path.stat().st_mode & 0o777 == 0o600
    with tarfile.open(path) as tar:
        files = {m.name.split("/", 1)[1]: tar.extractfile(m).read().decode() for m in tar}
    path.unlink()
    assert sorted([*json.loads(done.stdout)["parts"], "contents.txt"]) == sorted(files)
    lines = [(name, line) for name, text in files.items() for line in text.splitlines()]
    assert [x for x in lines if "hush" in x[1] or "PRIVATE KEY" in x[1]] == []
    return files


def test_the_server_fetches_the_pages_of_remote_agents(mesh):
    files = report(mesh.control, "--host", "shop", "--host", "web")
    assert {f"hosts/{host}/{page}" for host in ("shop", "web") for page in PAGES} <= set(files)
    assert json.loads(files["hosts/web/status.json"])["host"] == "web"
    assert "spiffe://cluster.local/ns/default/sa/web" in files["hosts/web/certs.json"]
    assert '"timeoutMs": 7000' in files["hosts/shop/config_dump.json"]
    assert "sa/stranger" in files["hosts/web/config_dump.json"]
    assert '"status": 500' in files["hosts/shop/failures.json"]
    assert '"details": "via_upstream"' in files["hosts/shop/failures.json"]
    assert "items" in json.loads(files["server/findings.json"]) and "rows" in json.loads(files["server/counts.json"])
    assert " INFO " in files["hosts/shop/log.txt"]
    assert '"timeout": "7s"' in files["server/documents.json"]
    assert [line for line in files["contents.txt"].splitlines() if line.startswith("server/") and " " in line] == []
    assert "agent/ is missing: nothing answers" in files["contents.txt"]


def test_the_secrets_of_health_checks_stay_on_their_host(mesh):
    view = {"WEFT_TOKEN": credential(mesh, "vera", "view")}
    lines = ["status", "get hosts", "get endpoints", "get workloadgroups", "describe host web"]
    seen = [mesh.control.weft(*line.split(), "-o", "json", env=view).stdout for line in lines]
    assert all(seen) and "answered 500" in seen[0]
    logs = [(mesh["web"].dir / "agent.log").read_text(), (mesh.control.dir / "server.log").read_text()]
    assert "is unhealthy" in logs[0] and [text for text in seen + logs if "hush-check" in text] == []
    assert "hush-check" in mesh.control.weft("get", "workloadgroups", "-o", "json").stdout
    assert "its check got: wrong password hush-check" in mesh["web"].weft("status").stdout
    assert "answered 500" in report(mesh["web"])["agent/status.json"]


def test_only_the_agents_socket_shows_the_output_of_a_check(mesh):
    web = mesh["web"]
    nobody = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
    paths = json.loads(web.page("/openapi.json")[1])["paths"]
    urls = [f"http://127.0.0.1:{port}{path}" for port in (15000, 15020, 15021) for path in paths]
    public = web.run(*nobody, "curl", "-qs", *urls).stdout
    assert "ended with exit code 1" in public and "hush-check" not in public
    sent = mesh.api("GET", "/v1/hosts/web/pages/status")[1]
    assert "ended with exit code 1" in str(sent) and "hush-check" not in str(sent)
    assert "wrong password hush-check" in web.page("/status")[1]
    files = [path for path in web.state.rglob("*") if path.is_file() and path.stat().st_mode & 0o004]
    assert [path for path in files if b"hush-check" in path.read_bytes()] == []


def test_a_host_without_a_server_reports_itself(mesh):
    files = report(mesh["shop"])
    assert {f"agent/{page}" for page in PAGES} <= set(files)
    assert files["machine/version.txt"].startswith("weft ")
    assert "machine/doctor.txt" in files
    assert "machine/nftables.txt" in files or "machine/iptables.txt" in files
    assert "server/ is missing" in files["contents.txt"]


def test_flags_choose_the_daemons(mesh):
    files = report(mesh["shop"], "--socket", mesh.control.dir / "api.sock", "--agent", mesh["web"].dir / "agent.sock")
    assert json.loads(files["agent/status.json"])["host"] == "web" and "server/status.json" in files
    assert "nowhere" in report(mesh.control, "--context", "nowhere")["contents.txt"]


def test_a_mistake_writes_nothing(mesh):
    assert mesh.control.weft("report", "--host", "wbe", "--file", "none.tar").returncode == 7
    assert not (mesh.control.dir / "none.tar").exists()
    assert mesh.control.weft("report", "--file", "all.yaml").returncode == 5
    assert (mesh.control.dir / "all.yaml").read_text() == documents(mesh)


def test_only_an_administrator_reads_a_page(mesh):
    files = report(mesh["shop"], "--host", "web", code=1, env={"WEFT_TOKEN": credential(mesh, "victor", "view")})
    assert "server/status.json" in files and not [name for name in files if name.startswith("hosts/")]
    assert mesh.api("POST", "/v1/requests", {"page": "config_dump"})[0] in (400, 422)
    assert mesh.api("GET", "/v1/hosts/web/pages/reload")[0] == 404


@pytest.mark.takes_long
def test_a_frozen_agent_is_told_from_an_absent_one(mesh):
    os.kill(mesh["shop"].agent.pid, signal.SIGSTOP)
    try:
        contents = report(mesh["shop"])["contents.txt"]
    finally:
        os.kill(mesh["shop"].agent.pid, signal.SIGCONT)
    (line,) = [x for x in contents.splitlines() if x.startswith("agent/")]
    assert "runs, but gave no answer" in line


def test_an_agent_that_is_away_is_named_and_the_rest_is_kept(mesh):
    mesh["web"].agent.kill()
    files = report(mesh.control, "--host", "web", "--host", "shop", code=1)
    assert "hosts/web/ is missing: the agent does not answer" in files["contents.txt"]
    assert "hosts/shop/config_dump.json" in files
