"""A guarded container without a label is closed at all its addresses, and at its other published ports."""

import re
import time

import pytest
from conftest import APP
from fixtures.documents import STRICT_NAMESPACE
from mesh import wait_until
from runtimes import Site, way_to


@pytest.fixture(scope="module")
def m():
    with Site() as site:
        site.server()
        site.host("member").join()
        site.host("stranger")
        box = site.guest("box")
        box.start_docker()
        box.launch("docker", "shop", f"-p 8081:8080 -p 8084:8080 -p {box.ip4}:8085:8080")
        box.launch("docker", "other", "-p 8086:8080")
        box.container("docker", "near")
        box.app("own", 8090, APP)
        box.service("shop", 8081, protocol="http").join()
        site.wait_service(site["member"], "http://shop:8081/")
        yield site


def open_ports(m):
    """The ports at which some caller without a certificate is served."""
    box = m["box"]
    calls = [(m["stranger"], box.ip4), (m["stranger"], f"[{box.ip6}]"), (m["near"], box.ip4)]
    return {
        port
        for port in (8084, 8085, 8086, 8090)
        if any(caller.http(f"http://{address}:{port}/", timeout=2).status == 200 for caller, address in calls)
    }


def test_only_the_ports_of_the_guarded_container_close(m):
    assert open_ports(m) == {8084, 8085, 8086, 8090}
    m.apply(STRICT_NAMESPACE)
    wait_until("two ports close", lambda: open_ports(m) == {8086, 8090})
    assert m["member"].http("http://shop:8081/").status == 200
    assert m["box"].http("http://127.0.0.1:8084/").status == 200
    assert "programs of this host still reach the guarded container shop" in " ".join(m["box"].status()["notes"])
    address = m["box"].must("docker", "inspect", "--format", "{{.NetworkSettings.IPAddress}}", "shop").strip()
    assert way_to(m["near"], f"http://{address}:8080/") == "agent"
    assert not m["box"].container_problems()


def test_they_stay_closed_while_the_container_restarts_without_an_agent(m):
    m["box"].must("systemctl stop weft-agent && docker restart -t 0 shop")
    wait_until("the container serves", lambda: m["box"].http("http://127.0.0.1:8084/").status == 200)
    assert open_ports(m) == {8086, 8090}
    m["box"].must("systemctl start weft-agent")
    m.wait_service(m["member"], "http://shop:8081/")
    assert open_ports(m) == {8086, 8090}


def test_a_port_that_another_program_shares_stays_open_and_is_reported(m):
    box = m["box"]
    box.must("ip address add 192.0.2.7/32 dev lo")
    box.launch("docker", "third", "-p 192.0.2.7:8085:8080")
    wait_until(
        "it is reported", lambda: f"port 8085 of {box.ip4}" in box.container_problems().get("application-exposed", "")
    )
    wait_until("the other is served", lambda: m["near"].http("http://192.0.2.7:8085/").status == 200)
    box.must("docker rm -f third")
    wait_until("the port closes again", lambda: open_ports(m) == {8086, 8090})


def test_another_container_can_take_one_of_them(m):
    box = m["box"]
    box.must("docker stop -t 0 shop")
    box.launch("docker", "heir", "-p 8084:8080")
    wait_until("it is served", lambda: 8084 in open_ports(m), seconds=20)  # a program of the host waits 30 s
    box.must("docker rm -f heir && docker start shop")
    m.wait_service(m["member"], "http://shop:8081/")
    wait_until("the port closes again", lambda: open_ports(m) == {8086, 8090})


def test_the_container_stays_guarded_without_its_rules_of_nat(m):
    box = m["box"]
    address = box.must("docker", "inspect", "--format", "{{.NetworkSettings.IPAddress}}", "shop").strip()
    box.must("iptables-save -t nat >/run/nat && iptables -w -t nat -F DOCKER")
    for command in ("weft agent reload", "systemctl restart weft-agent"):
        box.must(command)
        assert way_to(m["near"], f"http://{address}:8080/") != "direct"
        assert open_ports(m) == {8086, 8090}
    box.must("iptables-restore </run/nat")


def test_a_container_that_is_registered_at_loopback_is_guarded_at_each_of_its_networks(m):
    box, near = m["box"], m["near"]
    inner = box.container("docker", "inner", "-p 127.0.0.1:8087:8080 -p 8088:8080")
    box.must("docker network create --subnet 10.96.0.0/24 second && docker network connect second near")
    box.must("docker network connect --ip 10.96.0.9 second inner")
    calls = [(near, f"{inner.ip4}:8080"), (near, "10.96.0.9:8080"), (m["stranger"], f"[{box.ip6}]:8088")]

    def served():
        return [way_to(caller, f"http://{to}/") == "direct" for caller, to in calls]

    wait_until("all are served", lambda: all(served()))
    box.service("inner", 8087, protocol="http", address="127.0.0.1").weft("agent", "reload")
    m.wait_service(m["member"], "http://inner:8087/")
    wait_until("none is served", lambda: not any(served()))
    for command in ("weft agent reload", "systemctl restart weft-agent"):
        box.must(command)
        assert not any(served())


def test_a_container_that_is_published_for_ipv6_alone_is_reported_and_guarded_after_the_remedy(m):
    box = m["box"]
    six = box.container("docker", "six", f"-p [{box.ip6}]:8089:8080")
    box.service("six", 8089, protocol="http").weft("agent", "reload")
    wait_until("it is reported", lambda: f"set address = {box.ip6}" in str(box.status()["problems"]))
    box.service("six", 8089, protocol="http", address=box.ip6).weft("agent", "reload")
    m.wait_service(m["member"], "http://six:8089/")
    wait_until("it is guarded", lambda: way_to(m["near"], f"http://{six.ip4}:8080/") != "direct")
    assert m["stranger"].http(f"http://[{box.ip6}]:8089/", timeout=1).status != 200


def test_an_address_that_cannot_be_guarded_is_reported(m):
    box = m["box"]

    def exposed():
        return box.container_problems().get("application-exposed", "")

    box.must("ip link add spare up type veth peer name spare-end")
    box.must("docker network create -d macvlan --subnet 198.51.100.0/24 -o parent=spare outer")
    box.must("docker network connect outer inner")
    wait_until("macvlan is reported", lambda: "container inner has the address 198.51.100." in exposed())
    box.must("docker network disconnect outer inner")
    for i in range(15):  # each adds an address and a link-local one
        box.must(f"docker network create --subnet 10.97.{i}.0/24 many{i} && docker network connect many{i} inner")
    wait_until("the limit is reported", lambda: "inner is guarded at no more than 32" in exposed())
    for i in range(15):
        box.must(f"docker network disconnect many{i} inner && docker network rm many{i}")
    wait_until("the problem ends", lambda: not exposed())


def test_a_container_stays_guarded_while_docker_is_down_and_podman_is_not_started(m):
    box = m.guest("live")
    box.start_docker({"live-restore": True})
    box.launch("docker", "kept", "-p 127.0.0.1:8087:8080 -p 8088:8080")
    box.launch("docker", "twin", f"-p {box.ip4}:8087:8080")
    url = f"http://[{box.ip6}]:8088/"
    wait_until("it is served", lambda: m["stranger"].http(url).status == 200)
    m.apply(STRICT_NAMESPACE)
    box.service("kept", 8087, address="127.0.0.1").join()
    wait_until("it is guarded", lambda: m["stranger"].http(url).status != 200)
    wait_until("the other one is noted", lambda: "twin is published at port 8087" in str(box.status()))
    assert box.must("systemctl is-active podman.service || true").strip() == "inactive"
    box.must("systemctl stop docker.socket docker && systemctl restart weft-agent")
    wait_until("the watcher runs", lambda: box.must("systemctl is-active weft-containers"))
    time.sleep(2)  # nothing shows that its first list has arrived
    assert m["stranger"].http(url).status != 200
    assert m["stranger"].http(url.replace(f"[{box.ip6}]", box.ip4)).status != 200


def test_a_port_in_a_range_of_podman_is_found(m):
    box = m.guest("ranges")
    m.apply(STRICT_NAMESPACE)
    box.start_podman()
    box.must("podman network create --ipv6 --subnet 10.95.0.0/24 --subnet fd00:5::/64 six")
    near = box.container("podman", "beside", "--network six")
    box.launch("podman", "ranged", "--network six --ip6 fd00:5::55 -p 127.0.0.1:8140-8142:8079-8081")
    wait_until("it is served", lambda: near.http("http://[fd00:5::55]:8080/").status == 200)
    box.service("ranged", 8141, address="127.0.0.1").join()
    wait_until("it is guarded", lambda: way_to(near, "http://[fd00:5::55]:8080/") == "agent")


def test_a_container_that_is_made_anew_waits_until_it_is_known(m):
    box, url = m["ranges"], f"http://[{m['ranges'].ip6}]:8150/"
    box.must("podman rm -f -t 0 ranged && systemctl kill -s STOP weft-containers")
    box.launch("podman", "ranged", "--network six -p 127.0.0.1:8141:8080 -p 8150:8080")
    wait_until("it serves its host", lambda: box.http("http://127.0.0.1:8141/").status == 200)
    assert m["stranger"].http(url, timeout=0.5).status != 200
    box.must("systemctl kill -s CONT weft-containers")
    assert m["stranger"].http(url, timeout=3).status != 200


def test_a_hung_watcher_is_replaced(m):
    box, pid = m["ranges"], "systemctl show -P MainPID weft-containers"
    hung = box.must(pid)
    box.must("systemctl kill -s STOP weft-containers")
    wait_until("another one runs", lambda: box.must(pid) not in (hung, "0\n"), seconds=60)
    wait_until("it is read", lambda: not box.container_problems())


def test_the_containers_of_a_pod_are_one_application(m):
    box = m["ranges"]
    ports = f"-p {box.ip4}:8160:8080 -p [{box.ip6}]:8160:8080"
    box.must(f"podman pod create --name pod --infra-image box --infra-command '/bin/sleep 999' {ports}")
    box.must("podman run -d --pod pod --name app box serve")
    address = box.must("podman", "inspect", "--format", "{{.NetworkSettings.IPAddress}}", "app").strip()
    m["stranger"].run("ip", "route", "add", address, "via", box.ip4)
    box.service("pod", 8160, protocol="http").weft("agent", "reload")
    m.wait_service(m["member"], "http://pod:8160/")
    assert m["stranger"].http(f"http://{address}:8080/", timeout=1).status != 200
    assert "publish it at another port" not in str(box.status())


def test_doctor_names_the_chain_that_closes_each_published_port(m):
    """A port at loopback is the host's own. One at all addresses is forwarded, which ufw refuses for Podman."""

    def is_served():
        return m["member"].http("http://pod:8160/", timeout=1).status == 200

    box = m["ranges"]
    box.must("ufw --force enable")
    try:
        said = box.weft("doctor").stdout
        assert re.search("port 8141 of service ranged is not let in .* chain INPUT", said)
        assert re.search("port 8160 of service pod is not let in .* chain FORWARD", said)
        wait_until("the kernel refuses it, too", lambda: not is_served())
        box.must("ufw route allow to any port 8080")
        wait_until("it is forwarded", is_served)
        assert "port 8160" not in box.weft("doctor").stdout
    finally:
        box.must("ufw disable")


def test_they_open_when_the_rules_refuse_nobody(m):
    m.apply(STRICT_NAMESPACE.replace("STRICT", "PERMISSIVE"))
    wait_until("all are open", lambda: open_ports(m) == {8084, 8085, 8086, 8090})


def test_without_the_watcher_the_guard_follows_nat_and_status_says_so(m):
    box = m["box"]
    m.apply(STRICT_NAMESPACE)
    box.must("systemctl mask --now weft-containers.socket weft-containers.service && docker rm -f shop")
    spare = box.container("docker", "spare")  # it gets the address that the list still has for shop
    shop = box.container("docker", "shop", "-p 8081:8080")
    wait_until("it is noted", lambda: "guarded only where port 8081 leads" in str(box.status()))
    assert "restart weft-containers.socket" in box.container_problems()["containers-unknown"]
    assert way_to(m["near"], f"http://{shop.ip4}:8080/") != "direct"
    assert m["near"].http(f"http://{spare.ip4}:8080/").status == 200
    box.must("iptables-save -t nat >/run/nat && iptables -w -t nat -F DOCKER && weft agent reload")
    assert way_to(m["near"], f"http://{shop.ip4}:8080/") != "direct"
    box.must("iptables-restore </run/nat && systemctl unmask weft-containers.socket weft-containers.service")
    box.must("systemctl start weft-containers.socket")
    wait_until("the note is gone", lambda: "guarded only" not in str(box.status()))
    wait_until("the problem ends", lambda: "containers-unknown" not in box.container_problems())


@pytest.mark.parametrize("capture", ["nftables", "iptables"])
def test_a_host_that_identifies_its_callers_and_its_other_networks_call_a_published_port(m, capture):
    m.clear()
    box = m.guest(f"own-{capture}")
    box.start_docker()
    box.container("docker", f"till-{capture}", "-p 8092:8080")
    box.service(f"till-{capture}", 8092, protocol="http", containers=f"till-{capture}")
    box.settings(capture=capture).join()
    m.wait_synced()
    wait_until("the containers are known", lambda: not box.container_problems())
    box.must("docker network create other")
    for caller in box, box.container("docker", f"other-{capture}", "--network other"):
        assert caller.http(f"http://{box.ip4}:8092/").status == 200, caller.name


def test_a_missing_watcher_is_noted_before_a_guarded_service_has_a_container(m):
    box = m.guest("blind")
    box.start_docker()
    m.apply(STRICT_NAMESPACE)
    box.must("systemctl mask --now weft-containers.socket weft-containers.service")
    box.service("later", 8091, address="127.0.0.1").join()
    wait_until("it is noted", lambda: "a new container is not guarded" in str(box.status()["notes"]))
