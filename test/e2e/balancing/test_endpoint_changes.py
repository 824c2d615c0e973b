"""Hosts and applications that come and go while a caller calls: no call waits long or fails."""

import time

import pytest
from conftest import APP, Mesh
from mesh import wait_until

URL = "http://web:8080/"


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        for name in "ab":
            m.host(name).service("web", 8080, protocol="http").app("web", 8080, APP, NAME=name)
        m["a"].join()
        m.host("shop").join()
        m.wait_synced()
        m.wait_apps(m["shop"], URL, "a")
        yield m


def test_a_new_instance_is_called_without_a_compile(mesh):
    shop = mesh["shop"]
    before = shop.metric("weft_endpoint_updates_total")
    mesh["b"].join()
    mesh.wait_apps(shop, URL, "a", "b")
    assert shop.metric("weft_endpoint_updates_total") > before


def test_an_application_that_died_costs_no_call(mesh):
    b = mesh["b"]
    b.apps["web"].kill()
    try:
        assert {x.status for x in mesh["shop"].many(URL, 200)} == {200}
        assert {mesh["shop"].http(URL, method="POST", body="abc").status for _ in range(20)} == {200}
    finally:
        b.app("web", 8080, APP, NAME="b")
    mesh.wait_apps(mesh["shop"], URL, "a", "b")  # it is tried again


def test_an_application_that_has_returned_is_no_longer_reported(mesh):
    """The calls stay on one connection to each agent, so no new connect shows the return."""
    shop, b = mesh["shop"], mesh["b"]
    load = shop.load(URL, threads=1)
    try:
        wait_until("both answer", lambda: set(load.seen()["apps"]) == {"a", "b"})
        b.apps["web"].kill()
        wait_until("it is reported", lambda: shop.metric("weft_endpoints_avoided") == 1)
        b.app("web", 8080, APP, NAME="b")
        wait_until("it is no longer reported", lambda: shop.metric("weft_endpoints_avoided") == 0)
    finally:
        load.stop()


def test_calls_to_a_host_that_lost_its_power_are_answered_by_another(mesh):
    shop = mesh["shop"]
    assert mesh.lan.run("ip", "link", "set", "dev", "b", "down").returncode == 0
    try:
        start = time.monotonic()
        assert {x.status for x in shop.many(URL, 40, threads=4, timeout=30)} == {200}
        assert time.monotonic() - start < 30  # the kernel alone gives up after a quarter of an hour
    finally:
        mesh.lan.run("ip", "link", "set", "dev", "b", "up")
    wait_until("b answers again", lambda: any(x.json()["app"] == "b" for x in shop.many(URL, 20) if x.status == 200))
