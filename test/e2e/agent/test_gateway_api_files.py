"""Documents of the Kubernetes Gateway API without a server: lint, convert and a standalone agent."""

import subprocess

import fixtures.standalone
import pytest
from fixtures.standalone import ENTRY, Edge, get
from mesh import binary, free_port

apps = fixtures.standalone.apps

GATEWAY = """apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: door}}
spec:
  gatewayClassName: istio
  addresses: [{{value: 127.0.0.1}}]
  listeners: [{{name: http, protocol: HTTP, port: {port}}}]
---
"""
ROUTE = """apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: {app}}}
spec:
  parentRefs: [{{name: door}}]
  rules:
  - matches: [{{path: {{value: {path}}}}}]
    backendRefs: [{{group: networking.istio.io, kind: Hostname, name: {app}.test, port: 80}}]
---
"""
ROUTES = ROUTE.format(app="a", path="/") + ROUTE.format(app="b", path="/b")


def weft(*words, text):
    return subprocess.run([binary(), *words, "-f", "-"], input=text, text=True, capture_output=True, check=False)


@pytest.mark.parametrize("is_converted", [False, True])
def test_a_standalone_agent_serves_the_routes(tmp_path, apps, is_converted):
    edge, port = Edge(tmp_path), free_port()
    text = GATEWAY.format(port=port) + ROUTES
    if is_converted:
        text = weft("convert", "--derived", text=text).stdout
        assert "HTTPRoute" not in text
    edge.write("services.d/door.ini", "[gateway door]\n")
    edge.write("site.yaml", text)
    for name in "ab":
        entry = ENTRY.format(name=name, location="MESH_EXTERNAL", port=apps[name], more="")
        edge.write(f"{name}.yaml", entry)
    try:
        edge.start()
        answers = [get(port, path=path)[1] for path in ("/", "/b", "/b/c", "/bc")]
        assert answers == ["a", "b", "b", "a"]
    finally:
        edge.stop()


def test_lint_warns_at_the_line_of_the_route():
    text = ROUTES.replace("door", "door, port: 81", 1) + GATEWAY.format(port=80)
    for name in "ab":
        text += ENTRY.format(name=name, location="MESH_EXTERNAL", port=80, more="")
    done = weft("lint", text=text)
    (warning,) = [line for line in (done.stdout + done.stderr).splitlines() if "WEFT" in line]
    assert ":5:" in warning
    assert "WEFT2119" in warning


def test_convert_says_that_nothing_is_derived():
    done = weft("convert", "--derived", text=ROUTES)
    assert (done.returncode, done.stdout) == (4, "")
    assert "there is no Gateway or attached route" in done.stderr
