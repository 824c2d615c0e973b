"""The neighbours and the host of a guarded container call it through the agent, and what the guard refuses is predicted
and reported. Docker and Podman are the real programs."""

import concurrent.futures
import json
import re
import socket

import pytest
from fixtures.containers import has_note
from fixtures.documents import STRICT_NAMESPACE
from mesh import PATIENCE, wait_until
from runtimes import Site, way_to

SWITCHES = "sysctl -w net.bridge.bridge-nf-call-iptables={0} net.bridge.bridge-nf-call-ip6tables={0}"
API = "--network project --stop-signal KILL --label weft.service=api:8080"


def allow(rule, trial=False):
    """A policy for api."""
    head = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy"}
    metadata = {"name": "api", "annotations": {"istio.io/dry-run": str(trial).lower()}}
    spec = {"selector": {"matchLabels": {"app": "api"}}, "rules": [rule]}
    return json.dumps({**head, "metadata": metadata, "spec": spec})


def only(account, trial=False):
    return allow({"from": [{"source": {"principals": [f"cluster.local/ns/default/sa/{account}"]}}]}, trial)


@pytest.fixture(scope="module", params=["nftables", pytest.param("iptables", marks=pytest.mark.takes_long)])
def site(request):
    with Site() as m:
        m.server()
        m.host("stranger")
        box = m.guest("box")
        box.start_docker()
        box.start_podman()
        box.must("docker network create project")
        box.container("docker", "api", f"{API} -p 8088:8080")
        box.container("docker", "job", "--network project --label weft.service=job")
        box.container("docker", "cron", "--network project")
        box.settings(capture=request.param, container_services="api, job").join()
        m.wait_service(m["job"], "http://api.mesh:8080/")
        yield m


@pytest.fixture
def m(site):
    yield site
    site["box"].must(SWITCHES.format(1))
    site.clear()


def ask(m, *words, text=None):
    return json.loads(m.control.weft(*words, "-o", "json", text=text).stdout)


def refused_by_dry_run(m, document):
    """The callers that it refuses, of those that call an address."""
    calls = ask(m, "apply", "--dry-run", "-f", "-", text=document)["calls"]["affected"]
    return {call["caller"] for call in calls if call["effect"] == "refused" and "api" not in call["service"]}


def status_of(caller, address, port=8080):
    return caller.http(f"http://{address}:{port}/", timeout=5).status


def connect(caller, address):
    def in_its_network():
        caller.enter()
        return socket.create_connection((address, 8080), PATIENCE)

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        return thread.submit(in_its_network).result()


def uses_iptables(box):
    return box.status()["captureBackend"] == "iptables"


def test_direct_callers_are_known_before_a_policy_and_keep_working_under_it(m):
    box, api, stranger = m["box"], m["api"], m["stranger"]
    local = [(m["job"], "api", 8080), (m["cron"], "api", 8080), (box, api.ip4, 8080)]
    local += [(box, "127.0.0.1", 8088), (box, box.ip4, 8088)]
    outside = [(stranger, box.ip4, 8088), (stranger, f"[{box.ip6}]", 8088)]
    assert [status_of(*call) for call in local + outside] == [200] * 7

    def plaintext():
        return {(c["address"], c["service"], c["port"]) for c in ask(m, "secure", "--check")["refused"]["callers"]}

    wait_until("they are listed", lambda: plaintext() == {(a, "api", 8080) for a in (stranger.ip4, stranger.ip6)})
    assert "open connections to 1 container" in m.control.weft("secure", "--check").stdout
    strangers = {f"{address} at box" for address in (stranger.ip4, stranger.ip6)}
    assert refused_by_dry_run(m, STRICT_NAMESPACE) == strangers
    assert refused_by_dry_run(m, only("job")) == strangers | {"box"}
    network = api.ip4.rsplit(".", 1)[0] + ".0/24"
    assert "job on box" not in refused_by_dry_run(m, allow({"from": [{"source": {"ipBlocks": [network]}}]}))
    assert "job on box" in refused_by_dry_run(m, allow({"to": [{"operation": {"methods": ["GET"]}}]}))
    assert "are reset once" in m.control.weft("apply", "--dry-run", "-f", "-", text=only("job")).stdout

    def suggested():
        done = m.control.weft("policy", "suggest", "api")
        return "/sa/job" in done.stdout and "/sa/host-" in done.stdout and done

    done = wait_until("the policy has both identities", suggested)
    assert f"refuses a recent call: {stranger.ip4} at box" in done.stderr
    before = box.metric("weft_guard_refusals_total")
    m.apply(STRICT_NAMESPACE)
    m.apply(done.stdout)
    assert [status_of(*call) for call in local + outside] == [200] * 5 + [0] * 2
    wait_until("both are counted", lambda: box.metric("weft_guard_refusals_total") == before + 2)
    wait_until("status has them", lambda: "the guard refuses calls from" in m.control.weft("status").stdout)
    wait_until("failures has them", lambda: "the guard refused" in m.control.weft("failures", "-A").stdout)
    assert "guard-refuses" not in box.status()["problemCodes"]

    m.apply(only("job"))
    assert [status_of(*call) for call in local] == [200] + [403] * 4


@pytest.mark.parametrize("filtered", [1, 0])
def test_connections_from_before_the_guard_are_reset_and_do_not_hang(m, filtered):
    box = m["box"]
    box.must(SWITCHES.format(int(filtered or uses_iptables(box))))
    pools = [connect(caller, m["api"].ip4) for caller in (m["job"], box)]
    m.apply(STRICT_NAMESPACE)
    for pool in pools:
        with pool, pytest.raises(ConnectionResetError):
            pool.sendall(b"GET / HTTP/1.0\r\n\r\n")
            pool.recv(1)


def test_a_policy_on_trial_counts_the_calls_that_bypass_the_agent(m):
    def matches():
        return box.metric("weft_policy_matches_total", dry_run="true")

    box = m["box"]
    m.apply(only("job", trial=True))
    assert status_of(m["job"], "api") == status_of(m["cron"], "api") == 200
    wait_until("the neighbour without a label is counted", lambda: matches() == 1)
    assert status_of(m["stranger"], box.ip4, 8088) == 200
    wait_until("the stranger is counted", lambda: matches() == 2)
    assert f"the guard would refuse calls from {m['stranger'].ip4}" in " ".join(box.status()["notes"])
    m.apply(allow({"to": [{"operation": {"methods": ["GET"]}}]}, trial=True))
    assert m["job"].http("http://api:8080/", method="POST").status != 0
    wait_until("a request that may be refused is counted", lambda: matches() == 3)


def test_without_br_netfilter_neighbours_are_judged_too(m):
    box = m["box"]
    box.must(SWITCHES.format(0))
    m.apply(only("job"))
    if uses_iptables(box):
        wait_until("it is reported", lambda: "br_netfilter" in box.container_problems().get("application-exposed", ""))
    else:
        assert (status_of(m["job"], "api"), status_of(m["cron"], "api")) == (200, 403)


def test_the_rules_for_forwarding_still_keep_neighbours_apart(m):
    box, rule = m["box"], f"DOCKER-USER -s {m['cron'].ip4} -d {m['api'].ip4} -j DROP"
    m.apply(STRICT_NAMESPACE)
    box.must(f"iptables -w -I {rule}")
    try:
        assert m["cron"].http("http://api:8080/", timeout=1.5).status == 0
        assert status_of(m["job"], "api") == 200
    finally:
        box.must(f"iptables -w -D {rule}")
    assert status_of(m["cron"], "api") == 200


def test_a_call_arrives_at_the_address_that_was_called(m):
    box, api = m["box"], m["api"]
    box.must("docker network create --subnet 10.94.0.0/24 second")
    box.must("docker network connect --ip 10.94.0.9 second api && docker network connect second job")
    m.apply(STRICT_NAMESPACE)
    try:
        wait_until("it is guarded there", lambda: way_to(m["job"], "http://10.94.0.9:8080/") == "agent")
        for address in api.ip4, "10.94.0.9":
            with connect(m["job"], address) as call:
                call.sendall(b"\0")  # the application waits for the rest of the line
                ends = rf"{address}\]?:8080 +\S*{address.rsplit('.', 1)[0]}\.1\]?:"  # from that network's bridge
                wait_until(
                    f"it arrives at {address}", lambda: re.search(ends, api.run("ss -Htn state established").stdout)
                )
    finally:
        box.must("docker network disconnect second api; docker network disconnect second job; docker network rm second")


def test_the_raw_rule_of_recent_docker_does_not_stop_captured_calls(m):
    """The rule is a copy of that of Docker 28."""
    box, api = m["box"], m["api"]
    bridge = "br-" + box.must("docker network inspect -f {{.Id}} project")[:12]
    rule = f"PREROUTING -d {api.ip4} ! -i {bridge} -j DROP"
    m.apply(STRICT_NAMESPACE)
    box.must(f"iptables -w -t raw -A {rule}")
    try:
        assert status_of(m["job"], "api") == status_of(box, api.ip4) == 200
    finally:
        box.must(f"iptables -w -t raw -D {rule}")


@pytest.mark.takes_long
@pytest.mark.parametrize("runtime", ["docker", "podman"])
@pytest.mark.parametrize("filtered", [1, 0])
def test_an_internal_network_works_in_both_families(m, runtime, filtered):
    box, network = m["box"], "--network inner --stop-signal KILL"
    box.must(SWITCHES.format(int(filtered or uses_iptables(box))))  # iptables needs it
    box.must(f"{runtime} network create --internal --ipv6 --subnet 10.93.0.0/24 --subnet fd00:93::/64 inner")
    accepted = "FORWARD -i podman+ -j ACCEPT"  # Docker has set the policy to DROP
    box.must(f"iptables -w -I {accepted} && ip6tables -w -I {accepted}")
    m.apply(only("job"))
    names = [f"{name}-{runtime}-{filtered}" for name in ("db", "worker", "other")]
    try:
        db = box.container(runtime, names[0], f"{network} --ip6 fd00:93::55 --label weft.service=api:8080")
        worker = box.container(runtime, names[1], f"{network} --label weft.service=job")
        other = box.container(runtime, names[2], network)
        box.wait_addresses()
        for address in db.ip4, "[fd00:93::55]":
            assert m.wait_service(worker, f"http://{address}:8080/").body == f"{db.name}\n"
            assert status_of(other, address) == 403
    finally:
        box.must(f"{runtime} rm -f {' '.join(names)} && {runtime} network rm inner")
        box.must(f"iptables -w -D {accepted} && ip6tables -w -D {accepted}")


@pytest.mark.takes_long
def test_a_neighbour_connects_only_once_the_application_listens(m):
    box = m["box"]
    m.apply(STRICT_NAMESPACE)
    box.must(f"docker run -d --name late --hostname late {API} box sleep 999")
    try:
        wait_until("it is a service", lambda: len([s for s in box.status()["services"] if s["name"] == "api"]) == 2)
        m.wait_synced()
        probe = "docker exec job busybox nc -w 2 late 8080 -e /bin/test 1"
        assert box.run(probe).returncode != 0
        box.must("docker exec -d late serve")
        wait_until("it is served", lambda: box.run(probe).returncode == 0)
        assert m["job"].http("http://late:8080/").body == "late\n"
    finally:
        box.must("docker rm -f late")


@pytest.mark.takes_long
def test_docker_proxy_lends_no_stranger_the_identity_of_the_host(m):
    box = m["box"]
    m.apply(STRICT_NAMESPACE)
    one = box.container("docker", "one", f"{API} -p [{box.ip6}]:8089:8080 -p 8090:9090")
    try:
        m.wait_service(m["job"], "http://one:8080/")
        m.wait_service(box, f"http://[{box.ip6}]:8089/")
        assert status_of(m["stranger"], f"[{box.ip6}]", 8089) == 0
        assert status_of(box, one.ip4) == 0
        wait_until("status has the remedy", lambda: "call api.default.mesh" in " ".join(box.status()["problems"]))
        assert has_note(box, "port 9090 of the guarded container one is published at port 8090, and stays open")
    finally:
        box.must("docker rm -f one")


@pytest.mark.takes_long
def test_a_connection_of_a_neighbour_outlasts_a_restart_of_the_agent(m):
    m.apply(STRICT_NAMESPACE)
    load = m["job"].load("http://api:8080/", threads=2)
    m["box"].must("systemctl restart weft-agent")
    load.wait_for(20)
    seen = load.stop()
    assert seen["statuses"].keys() == {"200"} and not seen["errors"], seen


def test_labels_without_effect_are_noted(m):
    box = m["box"]
    box.must("systemd-run -u rootless -p User=nobody sh -c 'echo -n conmon >/proc/self/comm; sleep 999; :' x -n orders")
    wait_until("it is noted", lambda: "rootless containers" in " ".join(box.status()["notes"]))
    assert "orders of user 65534" in " ".join(box.status()["notes"])
    box.must("systemctl stop rootless")

    box.settings(capture=box.status()["captureBackend"]).must("systemctl restart weft-agent")
    wait_until("it is noted", lambda: "have no effect, so it is neither a service" in " ".join(box.status()["notes"]))
    wait_until("the watcher ends", lambda: box.run("systemctl is-active weft-containers").stdout == "inactive\n")
    box.must("docker rm -f api job")
    wait_until("the note ends", lambda: "no effect" not in " ".join(box.status()["notes"]))
