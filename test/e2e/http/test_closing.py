"""Applications that close idle connections, or are gone: what the serving agent makes of that for callers."""

import pytest
from conftest import Mesh
from mesh import APPS


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        m.host("client").join()
        m.host("web").service("web", 8080, protocol="http").app("web", 8080, APPS / "closing_app.py").join()
        m.wait_synced()
        m.wait_service(m["client"], "http://web:8080/")
        yield m


def test_callers_see_nothing_of_connections_that_are_closed(mesh):
    assert {a.status for a in mesh["client"].many("http://web:8080/", 400)} == {200}
    assert {mesh["client"].http("http://web:8080/", method="POST", body="abc").status for _ in range(30)} == {200}


def test_a_request_that_cannot_begin_is_tried_twice_more_at_its_host(mesh):
    web = mesh["web"]
    web.apps["web"].kill()
    try:
        before = web.metric("weft_retries_total")
        answer = mesh["client"].http("http://web:8080/", method="POST", body="abc")
        assert answer.status == 503
        assert web.metric("weft_retries_total") - before == 2
    finally:
        web.app("web", 8080, APPS / "closing_app.py")


def test_the_mesh_says_how_long_connections_have_when_an_agent_stops(mesh):
    web = mesh["web"]
    mesh.apply("apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: default, namespace: istio-system}\n"
               "spec: {defaultConfig: {terminationDrainDuration: 1500ms}}\n")
    mesh.wait_synced()
    web.agent.stop()
    assert "connections have 1500 ms to end" in web.agent.text()
