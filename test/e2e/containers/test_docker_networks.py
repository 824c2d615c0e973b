"""Calls between the networks of one Docker end as they did before the host joined: none is lost, and none is opened."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import APP
from dockerd import Docker
from fixtures.documents import STRICT
from mesh import PATIENCE, Mesh, wait_until

LONG = pytest.mark.takes_long


def add_raw_rules(docker, bridges):
    """From release 28 on, Docker itself drops what comes to a container from another interface than its bridge."""
    is_old = int(docker.must("docker", "version", "--format", "{{.Server.Version}}").split(".")[0]) < 28
    for container, bridge in bridges.items():
        for program, address in (("iptables", container.ip4), ("ip6tables", container.ip6)):
            docker.must(
                program, *f"-w -t raw {'-A' if is_old else '-C'} PREROUTING -d {address} ! -i {bridge} -j DROP".split()
            )


def survey(callers, places, expected=()):
    """The address that the application sees, for each call that is answered. The expected ones get more time."""

    def call(caller):
        limits = {place: PATIENCE if (caller.name, place) in expected else 2 for place in places}
        answers = {place: caller.http(f"http://{place}/", timeout=limit) for place, limit in limits.items()}
        return {(caller.name, place): a.json()["peer"] for place, a in answers.items() if a.status == 200}

    for caller in callers:
        caller.resolve("localhost")  # starts its helper, which would end with a thread that started it
    with ThreadPoolExecutor(len(callers)) as threads:
        return {k: v.removeprefix("::ffff:") for seen in threads.map(call, callers) for k, v in seen.items()}


@pytest.mark.parametrize(
    "capture", ["nftables", *(pytest.param(f"iptables-{x}", marks=LONG) for x in ("nft", "legacy"))]
)
def test_registered_ports_are_reached_from_the_same_networks_as_before(capture):
    with Mesh(capture=capture) as m:
        m.server()
        stranger, box = m.host("stranger"), m.host("box").app("own", 8090, APP)
        docker = Docker(box)
        for name, flags in (("other", "--ipv6 --subnet=fd18::/64"), ("closed", "--internal")):
            docker.must(*f"docker network create -o com.docker.network.bridge.name=br-{name} {flags} {name}".split())
        till = docker.container("till", publish={8092: 8080}).app("till", 8080, APP)
        near, other, closed = (
            docker.container("near"),
            docker.container("other", "other"),
            docker.container("closed", "closed"),
        )
        for c in (till, near, other):
            c.ip6 = c.run("ip -6 -br address show eth0 scope global").stdout.split()[2].split("/")[0]
        box.wait_addresses()
        add_raw_rules(docker, {till: "docker0", near: "docker0", other: "br-other"})
        other.app("unpublished", 8080, APP)
        for network in (till.ip4, other.ip4):
            stranger.run("ip", "route", "add", network, "via", box.ip4)
        callers = (near, other, closed, till, stranger, box)
        places = [f"{host}:{port}" for host in (box.ip4, f"[{box.ip6}]", "172.17.0.1") for port in (8090, 8092)]
        places += [f"{till.ip4}:8080", f"{other.ip4}:8080"]
        before = survey(callers, places)
        assert {("other", f"{box.ip4}:{port}") for port in (8090, 8092)} <= before.keys(), before
        assert ("other", f"{till.ip4}:8080") not in before and ("near", f"{other.ip4}:8080") not in before

        box.service("till", 8092, protocol="http").service("own", 8090, protocol="http").join()
        names = ("till:8092", "own:8090")
        for name in names:
            m.wait_service(box, f"http://{name}/")
        assert survey(callers, places, before) == before
        by_name = {(c.name, name) for c in (near, other, till, box) for name in names}
        assert survey(callers, names, by_name).keys() == by_name

        slow = near.start("slow", "curl", "-sSf", "-m", "20", f"http://{box.ip4}:8090/delay/2")
        wait_until(
            "the application has the call",
            lambda: near.ip4 in box.run("ss -Htn state established sport = :8090").stdout,
        )
        assert box.agent.stop() == 0 and slow.popen.wait() == 0, slow.text()
        box.start_agent()

        m.apply(STRICT)
        guarded = survey(callers, [*places, *names], by_name).keys()
        assert by_name <= guarded <= by_name | before.keys()
        assert not {place for caller, place in guarded if caller in ("other", "stranger")} & {*places[:-1]}

        load = near.load(f"http://{till.ip4}:8080/", threads=1)  # on one connection, which stays with the agent
        load.wait_for(5)
        m.clear()
        load.wait_for(20)
        seen = load.stop()
        assert seen["statuses"].keys() == {"200"} and not seen["errors"], seen
