"""A document that leaves access wider than it says is refused, and one that was stored is a problem."""

import json

import pytest
import releases
from fixtures.standalone import Edge
from mesh import Mesh, binary, wait_until


def deny(name, operation):
    spec = {
        "selector": {"matchLabels": {"app": "web"}},
        "action": "DENY",
        "rules": [{"to": [{"operation": operation}]}],
    }
    head = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": name}}
    return f"---\n{json.dumps({**head, 'spec': spec})}\n"


IDLE_PATH, PATH = deny("path", {"paths": ["admin/*"]}), deny("path", {"paths": ["/admin/*"]})
IDLE_PORT, OTHER = deny("port", {"ports": ["80"]}), deny("other", {"ports": ["8080"], "methods": ["PUT"]})


def named(status):
    pairs = zip(status["problemCodes"], status["problems"])
    return sorted(text.split()[1] for code, text in pairs if code == "unsafe-document")


def test_stored_documents_are_named_before_and_after_an_upgrade(monkeypatch):
    if releases.LAST_VERSION != "0.8.0":
        pytest.skip("later releases store no such documents")
    new = binary()
    with Mesh() as m:
        weft = m.host("control").weft

        def problems():
            return named(m.api("GET", "/v1/status")[1])

        with monkeypatch.context() as old:
            old.setenv("WEFT_BIN", releases.program_of(releases.LAST))
            m.server()
            m.host("web").service("web", 8080, protocol="http", service_port=80).join()
            m.apply(IDLE_PATH + IDLE_PORT + OTHER)
        steps = json.loads(m.control.run(new, "upgrade", "check", "-o", "json").stdout)["items"]
        [names] = [step["names"] for step in steps if "wider than it says" in step["condition"]]
        assert names == ["AuthorizationPolicy default/path", "AuthorizationPolicy default/port"]

        m.server_process.stop()
        m.start_server()
        assert problems() == ["default/path", "default/port"] and weft("status").returncode == 1
        assert weft("analyze", "--fail-on", "error", "--ignore", "WEFT2005,WEFT2112").returncode != 0
        m.apply(deny("other", {"ports": ["8080"]}))
        again = weft("apply", "-f", "-", text=IDLE_PATH + IDLE_PORT + OTHER)
        assert again.returncode == 0 and "WEFT2005 warning" in again.stderr and "WEFT2112 warning" in again.stderr
        assert problems() == ["default/path", "default/port"]
        for command in (["apply"], ["apply", "--dry-run"], ["lint", "--ignore", "WEFT2005"]):
            refused = weft(*command, "-f", "-", text=deny("path", {"paths": ["secret/*"]}))
            assert refused.returncode == 4 and "WEFT2005" in refused.stderr, command

        assert m.api("POST", "/v1/apply?confirm=2s", PATH.encode())[0] == 200
        assert problems() == ["default/port"]
        wait_until("the change is undone", lambda: problems() == ["default/path", "default/port"])
        assert weft("delete", "-f", "-", text=IDLE_PATH + IDLE_PORT).returncode == 0
        assert problems() == []
        assert weft("revert", str(m.revision())).returncode == 0
        assert problems() == ["default/path", "default/port"]


def test_a_standalone_agent_starts_with_one_and_loads_no_other(tmp_path):
    edge = Edge(tmp_path)
    edge.write("a.yaml", IDLE_PATH)
    try:
        edge.start()
        assert named(edge.status()) == ["default/path"]
        edge.write("b.yaml", OTHER)
        edge.wait_revision(2)
        edge.write("b.yaml", deny("other", {"hosts": ["http://web"]}))
        wait_until("it is refused", lambda: "WEFT2005" in edge.status()["standalone"]["problem"])
        assert edge.status()["revision"] == 2
        edge.write("a.yaml", PATH)
        edge.write("b.yaml", OTHER)
        wait_until("the problems end", lambda: not edge.status()["problems"])
    finally:
        edge.stop()
