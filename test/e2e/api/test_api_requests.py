"""A mistyped request is refused and changes nothing."""

import json

import pytest
from mesh import Mesh, wait_until

POLICY = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: a}\nspec: {}\n"


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, protocol="http").join()
        wait_until("web is connected", lambda: m.api("GET", "/v1/hosts/web")[1]["inSync"])
        yield m


@pytest.mark.parametrize(
    "path",
    "tokens hosts hosts/web/rename hosts/web/drain hosts/web/undrain hosts/web/grant hosts/web/revoke explain requests "
    "authority/rotate authority/next authority/back authority/request authority/online "
    "authority/export authority/offline gossip/enable".split(),
)
def test_the_server_refuses_an_unknown_member(mesh, path):
    status, response = mesh.api("POST", f"/v1/{path}", {"mistyped": 1})
    assert status == 422 and '"mistyped"' in response["detail"]


@pytest.mark.parametrize("body", [{"files": [{"text": POLICY}], "dryRun": True}, {"files": [{"text": POLICY, "x": 1}]}])
def test_files_with_an_unknown_member_are_not_applied(mesh, body):
    before, control = mesh.revision(), mesh["control"]
    socket, kind = control.socket, "Content-Type: application/vnd.weft.files+json"
    done = control.curl("--unix-socket", socket, "-H", kind, "-d", json.dumps(body), "http://weft/v1/apply")
    assert "unknown member" in done.stdout and mesh.revision() == before


@pytest.mark.parametrize("query,body", [("?servce=web", ""), ("?web", ""), ("", '{"service":"web"}')])
def test_a_mistyped_drain_does_not_drain_the_whole_host(mesh, query, body):
    web = mesh["web"]
    socket = ("--unix-socket", web.agent_socket)
    assert web.curl(*socket, "-w", "%{http_code}", "-d", body, f"http://weft/drain{query}").stdout.endswith("400")
    assert "*" not in web.curl(*socket, "http://weft/drain").stdout
