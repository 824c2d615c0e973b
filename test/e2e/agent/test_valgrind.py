"""A join, calls, a restart and a gateway under valgrind, which finds the use of memory that was never written."""

import subprocess

import pytest
from conftest import APP
from mesh import ROOT, Mesh, wait_until

PROGRAM = "build/release/weft-valgrind"
EXAMPLES = ROOT / "docs/examples"
SITE = "www.example.com"


@pytest.fixture
def reports(tmp_path, monkeypatch):
    """Runs every weft under valgrind, and gives the folder of its logs."""
    subprocess.run(["make", "-s", PROGRAM], cwd=ROOT, check=True)
    folder, wrapper = tmp_path / "reports", tmp_path / "weft"
    folder.mkdir()
    wrapper.write_text(
        f"#!/bin/sh\nexec valgrind --quiet --fair-sched=yes --vgdb=no --log-file={folder}/%p "
        f'--trace-children=yes --trace-children-skip="/usr/*,/bin/*,/sbin/*" {ROOT / PROGRAM} "$@"\n'
    )
    wrapper.chmod(0o755)
    monkeypatch.setenv("WEFT_BIN", str(wrapper))
    return folder


def succeed(done):
    assert done.returncode == 0, done
    return done.stdout


def publish(m):
    """As docs/guides/gateway.md does it."""
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -keyout www.key -out www.crt"
    succeed(m.control.run(f"openssl {request} -subj /CN={SITE} -addext subjectAltName=DNS:{SITE}"))
    succeed(m.control.weft("credential", "create", "www-example-com", "--cert", "www.crt", "--key", "www.key"))
    m.apply(EXAMPLES / "https-gateway.yaml")


def call_everything(m):
    shop, edge = m["shop"], m["edge"]
    m.wait_service(shop, "http://web:8080/")
    assert {answer.status for answer in shop.many("http://web:8080/bytes/100000", 10, threads=2)} == {200}
    assert shop.http("http://web:8080/chunked/5", method="POST", body="x" * 50000).status == 200
    assert shop.http(f"http://{m['web'].ip4}:8080/").status == 200
    assert shop.http("http://web:8080/close").status == 503
    assert shop.tcp("echo:9000", send="hello\n", until="hello\n")["got"] == "hello\n"
    for version in ("--http1.1", "--http2"):
        page = succeed(m.control.curl("-k", version, "--resolve", f"{SITE}:443:{edge.ip4}", f"https://{SITE}/"))
        assert '"app": "web"' in page


def test_nothing_depends_on_memory_that_was_never_written(reports):
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
        web.service("echo", 9000, protocol="tcp").app("echo", 9000, APP, MODE="echo").join()
        m.host("shop").join()
        edge = m.host("edge")
        edge.join_flags = ["--gateway", "--gateway-name", "edge"]
        edge.join()
        m.apply(EXAMPLES / "strict.yaml")
        publish(m)
        call_everything(m)

        former = web.agent
        web.start_agent("--replace", ready=False)
        wait_until("the new agent has taken over", lambda: "took over from the agent" in web.agent.text())
        assert m.server_process.stop() == 0
        m.start_server()
        m.wait_synced()
        call_everything(m)
        assert "web" in m.control.weft("status").stdout and "istio_requests_total" in web.metrics()
        wait_until("the former agent has ended", lambda: not former.alive(), 90)
        assert [p.stop() for p in (web.agent, m["shop"].agent, edge.agent, m.server_process)] == [0] * 4
    logs = [path.read_text(errors="replace") for path in reports.iterdir()]
    assert len(logs) >= 6  # two servers and four agents
    found = [log for log in logs if "==" in log]
    assert not found, found[0][:6000]
