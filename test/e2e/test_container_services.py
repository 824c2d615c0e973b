"""A container with the label weft.service is a service. Docker and Podman are the real programs."""

import json

import pytest
from conftest import APP
from mesh import wait_until
from runtimes import Site

STRICT = """apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default}
spec: {mtls: {mode: STRICT}}
"""
LONG = pytest.mark.takes_long("CHECK_LONG")
RUNTIMES = ("docker", "podman")


@pytest.fixture(scope="module", params=["nftables", pytest.param("iptables", marks=LONG)])
def m(request):
    with Site() as site:
        site.server()
        site.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        site.host("stranger")
        box = site.guest("box")
        box.start_docker()
        box.start_podman()
        box.settings(capture=request.param, container_services="orders, job, shop/*")
        box.service("billing", None, containers="bills").join()
        site.apply(STRICT)
        yield site


def identity(text):
    """The account with which a call has reached web."""
    return {k.lower(): v for k, v in json.loads(text)["headers"]}["x-forwarded-client-cert"].split("/")[-1]


def answers(m, url):
    return {a.body.strip() if a.status == 200 else a.status for a in m["web"].many(url, 12, threads=4, timeout=2)}


def wait_answers(m, url, *names):
    wait_until(f"{url} is served by {names}", lambda: answers(m, url) == set(names))


def test_labelled_containers_are_guarded_instances_until_they_stop(m):
    box, url = m["box"], "http://orders:8080/"
    first = box.container("docker", "first", "--label weft.service=orders:8080 -p 8085:8080")
    second = box.container("podman", "second", "--label weft.service=orders:8080")
    neighbours = [box.container(runtime, f"{runtime}-neighbour") for runtime in RUNTIMES]
    wait_answers(m, url, "first", "second")
    for c, neighbour in zip((first, second), neighbours):
        assert identity(m.wait_service(c, "http://web:8080/").body) == "orders"
        assert identity(neighbour.http("http://web:8080/").body).startswith("host-")
        assert neighbour.http(url).status == 200
        m["stranger"].run("ip", "route", "add", c.ip4, "via", box.ip4)
        for caller in (neighbour, box, m["stranger"]):
            assert caller.http(f"http://{c.ip4}:8080/", timeout=1).status == 0, (caller.name, c.name)
    for address in (box.ip4, f"[{box.ip6}]"):
        assert m["stranger"].http(f"http://{address}:8085/", timeout=1).status == 0
    assert box.container_problems() == {}

    load = m["web"].load(url, threads=1)
    box.must("systemctl restart weft-agent")
    load.wait_for(20)
    seen = load.stop()
    assert seen["statuses"].keys() == {"200"} and not seen["errors"], seen

    box.must("docker pause first")
    wait_answers(m, url, "second")
    box.must("docker unpause first && podman rm -f -t0 second")
    wait_answers(m, url, "first")
    box.must("docker rm -f first")
    wait_until("the service is gone", lambda: "orders" not in json.dumps(box.status()["services"]))


@LONG
def test_without_br_netfilter_neighbours_are_refused_or_that_is_reported(m):
    box = m["box"]
    vault = box.container("docker", "vault", "--label weft.service=shop/vault:8080")
    other = box.container("docker", "other")
    m.apply(STRICT.replace("{name: default}", "{name: default, namespace: shop}"))
    wait_answers(m, "http://vault.shop:8080/", "vault")
    switches = "sysctl -w net.bridge.bridge-nf-call-iptables={0} net.bridge.bridge-nf-call-ip6tables={0}"
    box.must(switches.format(0))
    try:
        if box.status()["captureBackend"] == "iptables":
            assert "application-exposed" in box.container_problems()
        else:
            assert other.http(f"http://{vault.ip4}:8080/", timeout=1).status == 0
        assert vault.http(f"http://{other.ip4}:8080/").status == 200
    finally:
        box.must(switches.format(1) + " && docker rm -f vault other")


@LONG
@pytest.mark.parametrize("runtime", RUNTIMES)
def test_the_first_call_of_a_container_has_its_identity(m, runtime):
    box = m["box"]
    assert identity(box.must(f"{runtime} run --rm --label weft.service=job box wget -qO- http://web:8080/")) == "job"


def test_the_identity_follows_the_name_of_a_container(m):
    box = m["box"]

    def calls_as(name):
        done = box.run("docker", "exec", name, "wget", "-qO-", "http://web:8080/")
        return done.stdout and identity(done.stdout)

    box.launch("docker", "bills")
    wait_until("bills calls as billing", lambda: calls_as("bills") == "billing")
    box.must("docker kill bills")
    box.launch("docker", "next")
    box.must("docker start bills")
    wait_until("bills calls as billing again", lambda: calls_as("bills") == "billing")
    assert calls_as("next").startswith("host-")


@pytest.mark.parametrize(
    "flags, words",
    [
        ("--label weft.service=web:8080", "does not allow default/web"),
        pytest.param("--label weft.service=orders:8080 --network none", "no address of its own", marks=LONG),
    ],
)
def test_a_label_that_cannot_be_used_is_reported(m, flags, words):
    box = m["box"]
    box.launch("docker", "wrong", flags)
    wait_until("it is reported", lambda: words in box.container_problems().get("container-refused", ""))
    box.must("docker rm -f wrong")
    wait_until("the problem ends", lambda: "container-refused" not in box.container_problems())


@LONG
def test_the_agent_has_no_access_to_the_runtime_and_misses_its_watcher(m):
    box = m["box"]
    assert json.loads(box.must("weft agent containers"))["errors"] == []
    assert (
        "Permission denied" in box.run("setpriv --reuid=weft --regid=weft --init-groups weft agent containers").stderr
    )
    box.must("systemctl stop weft-containers.socket")
    wait_until("it is reported", lambda: "containers-unknown" in box.container_problems())
    box.must("systemctl restart weft-containers.socket")
    wait_until("the problem ends", lambda: "containers-unknown" not in box.container_problems())


@LONG
def test_a_firewall_that_closes_the_ports_is_reported(m):
    box = m["box"]
    box.must("ufw --force enable")
    box.launch("docker", "walled", "--label weft.service=orders:8080")
    wait_until("it is reported", lambda: "ufw allow 15100:15355/tcp" in str(box.container_problems()))
    box.must("ufw allow 15100:15355/tcp")
    wait_answers(m, "http://orders:8080/", "walled")
    wait_until("the problem ends", lambda: box.container_problems() == {})
