"""The protocol and the port of a service can be changed host by host."""

import pytest
from conftest import APP
from fixtures.documents import STRICT
from mesh import Mesh, wait_until

URL = "http://web:8080/"


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        for name in ("web1", "web2"):
            mesh.host(name).service("web", 8080).app("web", 8080, APP, NAME=name).join(services="web")
        mesh.apply(STRICT)
        mesh.wait_apps(mesh.host("shop").join(), URL, "web1", "web2")
        yield mesh


def change(m, name, port=8080, **keys):
    assert m[name].service("web", port, **keys).weft("agent", "reload").returncode == 0


def apps(m):
    """Each request has a connection of its own, because TCP is balanced by connection."""
    return {m["shop"].http(URL).json()["app"] for _ in range(8)}


def test_no_request_fails_while_the_protocol_changes(m):
    load = m["shop"].load(URL)
    for keys in ({"protocol": "http"}, {"protocol": "tcp"}, {"protocol": "http"}, {}, {"protocol": "tcp"}, {}):
        for name in ("web1", "web2"):
            change(m, name, **keys)
            wait_until("both hosts are in use", lambda: apps(m) == {"web1", "web2"})
    seen = load.stop()
    assert set(seen["statuses"]) == {"200"} and not seen["errors"], seen


def test_callers_keep_the_protocol_until_the_last_host_has_changed(m):
    """Only a port that is declared as HTTP also answers on port 80."""
    for name in ("web1", "web2"):
        change(m, name, protocol="http")
    for name in ("web1", "web2"):
        change(m, name)
        m.wait_apps(m["shop"], "http://web/", "web1", "web2")
        change(m, name, protocol="http")


def test_each_service_port_leads_to_the_hosts_that_have_it(m):
    change(m, "web1", service_port=8000)
    for url in (URL, "http://web:8000/"):
        m.wait_apps(m["shop"], url, "web1", "web2")
    m["web1"].app("new", 9090, APP, NAME="new")
    change(m, "web1", 9090)
    m.wait_apps(m["shop"], URL, "web2")
    m.wait_apps(m["shop"], "http://web:9090/", "new")
