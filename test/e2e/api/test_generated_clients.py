"""Clients that openapi-generator makes from the OpenAPI files, in Go and Python."""

import api_tools
import openapi
import pytest
from fixtures.api import credential
from mesh import APP, PORT, ROOT, Mesh
from sites import must, self_signed

pytestmark = pytest.mark.takes_long


@pytest.mark.parametrize("program", [api_tools.go_client, api_tools.python_client], ids=["go", "python"])
def test_a_generated_client_runs_a_life_cycle_and_loses_nothing_of_a_document(program):
    argv = program()
    with Mesh() as m:
        control = m.server()
        with open(control.config / "server.ini", "a") as settings:
            settings.write("remote_backup = on\n")
        m.server_process.stop()
        m.start_server()
        web = m.host("web").service("web", 8080, protocol="http", check="tcp").app("web", 8080, APP, NAME="web").join()
        edge = m.host("edge").service("edge", None, kind="gateway", label_istio="ingressgateway").join()
        self_signed(control, "www", "www.example.test")
        must(control.weft("credential", "create", "www", "--cert", "www.pem", "--key", "www.key"))
        m.apply(api_tools.SOURCES / "documents.yaml")
        m.wait_service(edge, "http://web:8080/")
        assert edge.http("http://web:8080/status/500").status == 500
        documents = m.api("GET", "/v1/all")[1]["items"]
        assert {openapi.kind_of(one) for one in documents} == openapi.description("server").kinds()

        url, root = f"https://{control.ip4}:{PORT}", control.state / "ca/root.crt"
        done = web.run(*argv, url, root, credential(m, "client", "admin"), env={"TMPDIR": str(web.dir)}, seconds=300)
        assert done.stdout == f"{len(documents) - 1} documents\n", done.stderr[-4000:]
        assert m.api("GET", "/v1/all")[1]["items"] == documents


def test_the_manual_has_the_generators_properties():
    assert api_tools.PROPERTIES in (ROOT / "docs/reference/http-api.md").read_text()
