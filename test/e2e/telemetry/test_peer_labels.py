"""The caller's labels at the called service, including the version, which is not in the certificate."""

import pytest
from conftest import APP
from mesh import Mesh, wait_until


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        back = mesh.host("back").service("web", 8080, protocol="http").service("raw", 7000, protocol="tcp")
        back.settings(network="lab").app("web", 8080, APP, NAME="web").app(
            "raw", 7000, APP, NAME="raw", MODE="echo"
        ).join()
        front = mesh.host("front").service("front", 8081, protocol="http", version="v7", label_app="shop")
        front.settings(network="lab").app("front", 8081, APP, NAME="front").join()
        mesh.wait_service(front, "http://web:8080/")
        yield mesh


WHO = {
    "source_workload": "front",
    "source_app": "shop",
    "source_version": "v7",
    "source_canonical_service": "shop",
    "source_canonical_revision": "v7",
    "source_cluster": "lab",
    "destination_cluster": "lab",
    "source_workload_namespace": "default",
    "source_principal": "spiffe://cluster.local/ns/default/sa/front",
}


def test_requests_are_labelled_alike_on_both_sides(m):
    m["front"].http("http://web:8080/")
    for host, reporter in (("front", "source"), ("back", "destination")):
        wait_until(
            f"the {reporter} has counted it",
            lambda h=host, r=reporter: m[h].metric(
                "istio_requests_total", reporter=r, destination_workload="web", **WHO
            )
            >= 1,
        )


def test_so_are_connections(m):
    assert m["front"].tcp("raw:7000", send="hello", until="hello")["got"] == "hello"
    for host, reporter in (("front", "source"), ("back", "destination")):
        wait_until(
            f"the {reporter} has counted it",
            lambda h=host, r=reporter: m[h].metric(
                "istio_tcp_connections_opened_total", reporter=r, destination_workload="raw", **WHO
            )
            >= 1,
        )


def test_a_new_version_shows_in_the_next_request(m):
    m["front"].http("http://web:8080/")
    m["front"].service("front", 8081, protocol="http", version="v8", label_app="shop")
    assert m["front"].weft("agent", "reload").returncode == 0

    def counted():
        m["front"].http("http://web:8080/")
        return m["back"].metric("istio_requests_total", reporter="destination", source_version="v8") >= 1

    wait_until("the other side knows", counted)


def test_peer_labels_do_not_reach_the_application(m):
    reported = (
        m["front"]
        .http(
            "http://web:8080/",
            headers={"x-envoy-peer-metadata": "Cg==", "x-envoy-peer-metadata-id": "me", "x-envoy-mine": "1"},
        )
        .json()
    )
    names = {k.lower() for k, _ in reported["headers"]}
    assert "x-envoy-mine" in names and not {n for n in names if n.startswith("x-envoy-peer")}
