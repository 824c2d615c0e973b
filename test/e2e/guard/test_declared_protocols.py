"""Rules hold whichever protocol the service declares, and whichever the caller's agent speaks."""

import json

import pytest
from conftest import APP
from mesh import PATIENCE, PYTHON, Mesh, wait_until

PROTOCOLS = {"tcp": 8081, "tls": 8082, "http": 8083, "undeclared": 8084}
LUA = 'function envoy_on_request(h) h:respond({[":status"] = "403"}, "no") end'
RULES = {
    "allow": (
        "security.istio.io/v1",
        "AuthorizationPolicy",
        {"rules": [{"to": [{"operation": {"paths": ["/open"]}}]}]},
    ),
    "deny": (
        "security.istio.io/v1",
        "AuthorizationPolicy",
        {"action": "DENY", "rules": [{"to": [{"operation": {"paths": ["/closed"]}}]}]},
    ),
    "script": ("extensions.istio.io/v1alpha1", "TrafficExtension", {"lua": {"inlineCode": LUA}}),
}


def document(version, kind, name, spec):
    return f"apiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {json.dumps(spec)}\n---\n"


@pytest.fixture(scope="module")
def mesh():
    """Each service also has a second name, whose port is HTTP."""
    with Mesh() as m:
        m.server()
        web = m.host("web")
        for name, port in PROTOCOLS.items():
            web.service(name, port, **({} if name == "undeclared" else {"protocol": name})).app(name, port, APP)
        web.join()
        m.host("shop").join()
        for name, port in PROTOCOLS.items():
            spec = {"selector": {"app": name}, "ports": [{"name": "http", "port": port}]}
            m.apply(document("v1", "Service", f"{name}-alias", spec))
            m.wait_service(m["shop"], f"http://{name}-alias:{port}/")
        yield m


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize("name", PROTOCOLS)
def test_a_request_by_http_is_checked(mesh, name, rule):
    version, kind, spec = RULES[rule]
    url, shop = f"http://{name}-alias:{PROTOCOLS[name]}", mesh["shop"]
    mesh.apply(document(version, kind, "rule", {"selector": {"matchLabels": {"app": name}}, **spec}))
    try:
        mesh.wait_synced()
        assert shop.http(f"{url}/closed").status == 403
        assert shop.http(f"{url}/open").status == (403 if rule == "script" else 200)
        if rule != "script":
            assert mesh.control.weft("explain", "shop", f"{name}-alias", "--path", "/closed").returncode == 1
    finally:
        assert mesh.control.weft("delete", f"{kind}/rule").returncode == 0
        wait_until("it is open again", lambda: shop.http(f"{url}/closed").status == 200)


def test_a_host_reaches_its_own_address_when_the_application_speaks_first(mesh):
    """The agent detects the protocol of such a call, and must not wait for the caller for ever."""
    web = mesh["web"]
    greeter = "import socket\ns = socket.create_server(('', 8085))\nwhile True: s.accept()[0].sendall(b'hello')"
    caller = f"import socket; print(socket.create_connection(('{web.ip4}', 8085), {PATIENCE}).recv(5).decode())"
    web.service("greeter", 8085).app("greeter", 8085, "-c", greeter)
    assert web.weft("agent", "reload").returncode == 0
    assert f"{web.ip4}:8085" in mesh["shop"].page("/clusters")[1]
    mesh.wait_synced()
    assert web.run(PYTHON, "-c", caller).stdout == "hello\n"
