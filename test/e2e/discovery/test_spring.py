"""Spring Boot services with Spring Cloud Consul, with weft in place of Consul and under STRICT."""

import json

import pytest
from builds import built
from fixtures.documents import STRICT
from mesh import Mesh, wait_until

pytestmark = pytest.mark.takes_long
OWN = "http://127.0.0.1:8080"
START_S = 300
COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"


def program():
    folder = built(
        "spring",
        ["mvn", "-q", "-B", COPY_JARS, "-DoutputDirectory=jars"],
        ["javac", "--release", "25", "-proc:none", "-cp", "jars/*", "-d", "classes", "Service.java"],
    )
    flags = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx400m"]
    return ["java", *flags, "-cp", f"{folder}/classes:{folder}/jars/*", "service.Service"]


def start(m, name, *settings):
    host = m.host(name).settings(consul_api="127.0.0.1:8500").join()
    settings += (f"ip-address={host.ip4}", "prefer-ip-address=true", "query-passing=true")
    host.spring = host.start(
        "spring",
        *program(),
        f"--spring.application.name={name}",
        "--management.endpoints.web.exposure.include=health,serviceregistry",
        "--spring.cloud.consul.host=127.0.0.1",
        *(f"--spring.cloud.consul.discovery.{setting}" for setting in settings),
    )


def instances(host, name):
    return host.http(f"{OWN}/instances/{name}").json()


def status(host):
    return host.http(f"{OWN}/actuator/serviceregistry").body


def set_status(host, value):
    headers = {"content-type": "application/json"}
    assert host.http(f"{OWN}/actuator/serviceregistry", "POST", headers, json.dumps({"status": value})).status < 300


@pytest.fixture(scope="module")
def m():
    """The agent calls the health check of orders, and shop sends heartbeats."""
    with Mesh() as mesh:
        mesh.server()
        mesh.apply(STRICT)
        start(mesh, "orders", "health-check-interval=1s")
        start(mesh, "shop", "heartbeat.enabled=true")
        for one, other in ("shop", "orders"), ("orders", "shop"):
            want = [f"http://{mesh[other].ip4}:8080"]
            wait_until(f"{one} finds {other}", lambda: instances(mesh[one], other) == want, START_S, every=1)
        yield mesh


def test_a_call_to_a_discovered_instance_has_mutual_tls(m):
    assert "URI=spiffe://cluster.local/" in m["shop"].http(f"{OWN}/call/orders").body
    assert m["shop"].http("http://orders:8080/caller").status == 200


def test_the_health_indicator_of_consul_is_up(m):
    assert m["shop"].http(f"{OWN}/actuator/health").json()["status"] == "UP"


@pytest.mark.parametrize("how", ["actuator", "drain"])
def test_a_service_knows_that_it_is_out_of_service(m, how):
    orders, shop = m["orders"], m["shop"]
    assert "UP" in status(orders)
    for value, command, count in ("OUT_OF_SERVICE", "drain --force", 0), ("UP", "undrain", 1):
        if how == "actuator":
            set_status(orders, value)
        else:
            assert orders.weft(*command.split(), "--no-wait", "orders").returncode == 0
        wait_until(f"orders says {value}", lambda: value in status(orders), every=0.2)
        wait_until(f"shop finds {count}", lambda: len(instances(shop, "orders")) == count, every=0.2)


def test_a_service_that_stops_deregisters(m):
    m["orders"].spring.stop(seconds=START_S)
    wait_until("it is gone", lambda: m["shop"].http("http://127.0.0.1:8500/v1/catalog/service/orders").json() == [])
