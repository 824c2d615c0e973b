"""Crashes, health, drains and roles of instances behind a gateway between sites, with and without a server.

`one` and `two` are in the south, as is the caller `near`. `far` calls from the north. `pod` has no agent, and connects
to the gateway with the TLS of Istio's sidecar. No call is in progress during an event, so none may fail.
"""

import collections
import contextlib
import json
import ssl
import subprocess
import time
from concurrent import futures

import pytest
from fixtures.replica_callers import PROTOCOLS, Caller, by_name, dial
from mesh import APPS, PATIENCE, ROOT, Failed, Mesh, binary, wait_until

PORTS = {protocol: 8000 + i for i, protocol in enumerate(PROTOCOLS)}
ROLE_PORTS = {protocol: port + 100 for protocol, port in PORTS.items()}
CHECKS = 9000
REFUSAL_S = 0.6  # for so long, a caller or gateway may remember a refusal
POD = "spiffe://k8s.local/ns/till/sa/cashier"


def start_app(host):
    host.app("replica", PORTS["tcp"], APPS / "replica.py", PORTS["http"], NAME=host.name)


def add_instance(m, name, site):
    """The checks ask another process, so that they do not notice a crash."""
    host = m.host(name).settings(network=site)
    host.app("checks", CHECKS, APPS / "replica.py", CHECKS, "checks", NAME=name)
    host.app("db", ROLE_PORTS["tcp"], APPS / "replica.py", ROLE_PORTS["http"], NAME=name)
    (host.dir / "standby").touch()
    check = {"check_interval": "100ms", "check_timeout": "10s"}
    for p in PROTOCOLS:
        host.service(
            f"db-{p}", ROLE_PORTS[p], protocol=p, check=f"http {CHECKS}/standby", check_role="exclusive", **check
        )
        if site == "south":
            host.service(f"api-{p}", PORTS[p], protocol=p, check=f"http {CHECKS}/sick", **check)
    if site == "south":
        start_app(host)
    return host.join(services=",".join(host.offered))


def add_pod(m):
    pod = m.host("pod")
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    for command in (
        f"{new} -keyout root.key -out root.crt -subj /O=k8s -addext keyUsage=critical,keyCertSign",
        f"{new} -keyout pod.key -out pod.crt -subj / -CA root.crt -CAkey root.key -addext basicConstraints=CA:FALSE "
        f"-addext keyUsage=digitalSignature -addext subjectAltName=critical,URI:{POD}",
    ):
        subprocess.run(command.split(), cwd=pod.dir, check=True, capture_output=True)
    spec = {"caCertificates": [{"trustDomains": ["k8s.local"], "pem": (pod.dir / "root.crt").read_text()}]}
    meta = {"name": "default", "namespace": "istio-system"}
    m.apply(json.dumps({"apiVersion": "mesh.istio.io/v1alpha1", "kind": "MeshConfig", "metadata": meta, "spec": spec}))


def as_pod(m, protocol, service, port):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(m["pod"].dir / "pod.crt", m["pod"].dir / "pod.key")
    context.set_alpn_protocols(["istio-peer-exchange" if protocol == "tcp" else "istio-http/1.1", "istio"])

    def connect():
        raw = dial(m["gate"].ip4, 15443)
        return context.wrap_socket(raw, server_hostname=f"outbound_.{port}_._.{service}.default.svc.cluster.local")

    return Caller(m["pod"], "sidecar" if protocol == "http" else protocol, f"{service}:{port}", connect)


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        gate = mesh.host("gate").settings(network="south")
        gate.service("eastwest", 0, kind="gateway", namespace="istio-system", label_istio="eastwestgateway").join()
        for name, site in (("one", "south"), ("two", "south"), ("three", "north")):
            add_instance(mesh, name, site)
        for name, site in (("near", "south"), ("far", "north")):
            mesh.host(name).settings(network=site).join()
        mesh.host("direct").join()
        add_pod(mesh)
        mesh.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
        yield mesh


@contextlib.contextmanager
def callers_of(m, service, ports, hosts=("near", "far", "pod")):
    for host in m.agents():
        host.settle()
    callers = [by_name(m[h], p, f"{service}-{p}", ports[p]) for h in hosts if h != "pod" for p in PROTOCOLS]
    callers += [as_pod(m, p, f"{service}-{p}", ports[p]) for p in ("http", "tcp") if "pod" in hosts]
    try:
        yield callers
    finally:
        for caller in callers:
            caller.close()


def wait_served(callers, *names):
    def is_served(caller):
        if not set(seen := caller.calls(2)) <= set(names):
            raise Failed(str(seen))
        return True

    for caller in callers:
        wait_until(f"{caller.name} reaches {names}", lambda c=caller: is_served(c))


@pytest.fixture
def callers(m):
    with callers_of(m, "api", PORTS) as all_of_them:
        wait_served(all_of_them, "one", "two")
        yield all_of_them


@contextlib.contextmanager
def server_is(m, state):
    if state == "away":
        m.server_process.kill()
    yield
    if state == "away":
        m.start_server()
        m.wait_synced()


def set_check(host, word, fails):
    """Returns when the host's agent has noticed it for all four services."""
    logged = (
        {"sick": "service is unhealthy", "standby": "service is a standby"}[word] if fails else "service is healthy"
    )
    before = host.agent.text().count(logged)
    if fails:
        (host.dir / word).touch()
    else:
        (host.dir / word).unlink()
    wait_until(f"{host.name} logs {logged}", lambda: host.agent.text().count(logged) >= before + len(PROTOCOLS))
    host.status()  # the agent answers when it has acted on what it has logged
    if host.mesh.server_process.alive():
        host.settle()


def must(done):
    assert done.returncode == 0, done


@contextlib.contextmanager
def crashed(host):
    host.apps["replica"].kill()
    yield
    start_app(host)


@contextlib.contextmanager
def unhealthy(host):
    set_check(host, "sick", fails=True)
    yield
    set_check(host, "sick", fails=False)


@contextlib.contextmanager
def drained(host):
    must(host.weft("drain", "--all", "--force", "--deadline", "2s"))
    yield
    must(host.weft("undrain", "--all"))


def strays(callers, right, rounds=4):
    """For each caller, the calls that `right` has not answered."""
    seen = {caller.name: caller.calls(rounds) for caller in callers}
    return {name: wrong for name, calls in seen.items() if (wrong := {a: n for a, n in calls.items() if a != right})}


def split(callers):
    return [c for c in callers if not c.name.startswith("pod")], [c for c in callers if c.name.startswith("pod")]


def wait_left(pods, other):
    """An unhealthy instance does not refuse a sidecar. Returns the answers until the gateway avoids it."""
    seen = collections.Counter()

    def has_left():
        last = sum((pod.calls(2) for pod in pods), collections.Counter())
        seen.update(last)
        return set(last) == {other}

    wait_until(f"the pod calls only {other}", has_left, every=0.1)
    return seen


def check_both_instances(m, callers, event):
    """All connections lead to the second instance when its turn comes."""
    agents, pods = split(callers)
    for out, other in (("one", "two"), ("two", "one")):
        with event(m[out]):
            assert strays(agents, other) == {}, f"{out} is {event.__name__}"
            if event is unhealthy:
                assert set(wait_left(pods, other)) <= {out, other}
            else:
                assert strays(pods, other) == {}


@pytest.mark.parametrize("server", ["there", "away"])
@pytest.mark.parametrize("event", [crashed, unhealthy, drained])
def test_callers_leave_an_instance_that_cannot_serve(m, callers, event, server):
    with server_is(m, server):
        check_both_instances(m, callers, event)


def test_outlier_detection_does_not_eject_the_gateway_for_one_instance(m, callers):
    policy = {"outlierDetection": {"consecutive5xxErrors": 1, "baseEjectionTime": "60s", "maxEjectionPercent": 100}}
    spec = {"host": "*.default.svc.cluster.local", "trafficPolicy": policy}
    rule = {"apiVersion": "networking.istio.io/v1", "kind": "DestinationRule", "metadata": {"name": "all"}}
    m.apply(json.dumps(rule | {"spec": spec}))
    far = [c for c in callers if c.name.startswith("far")]
    with unhealthy(m["two"]):
        assert strays(far, "one") == {}
    with crashed(m["one"]):
        assert strays(far, "two") == {}
    m.delete("destinationrule", "all")


def test_the_only_instance_recovers_without_a_server(m, callers):
    agents, pods = split(callers)
    for name in ("one", "two"):
        set_check(m[name], "sick", fails=True)
    with server_is(m, "away"):
        assert all(answer.startswith("failed") for caller in agents for answer in caller.calls(1))
        set_check(m["two"], "sick", fails=False)
        time.sleep(REFUSAL_S)
        assert strays(agents, "two") == {}
        wait_served(pods, "two")
    set_check(m["one"], "sick", fails=False)


@pytest.mark.parametrize("server", ["there", "away"])
def test_callers_follow_a_role_within_a_site_and_between_sites(m, server):
    set_check(m["three"], "standby", fails=False)
    with callers_of(m, "db", ROLE_PORTS, ["far", "pod"]) as callers:
        far, pods = split(callers)
        wait_served(far, "three")
        with server_is(m, server):
            for former, holder in (("three", "one"), ("one", "two"), ("two", "three")):
                set_check(m[former], "standby", fails=True)
                set_check(m[holder], "standby", fails=False)
                assert strays(far, holder) == {}, f"{holder} follows {former}"
                if holder != "three":
                    wait_served(pods, holder)
    set_check(m["three"], "standby", fails=True)


def test_an_instance_that_answers_with_errors_keeps_no_connection(m, callers):
    """Its check passes, as it does for a while before an instance counts as unhealthy."""
    remote = [c for c in callers if not c.name.startswith("near") and not c.name.endswith("tcp")]
    with unhealthy(m["two"]):
        wait_served(remote, "one")
    (m["one"].dir / "broken").touch()
    failed = {caller.name: 100 - caller.calls(25)["two"] for caller in remote}
    (m["one"].dir / "broken").unlink()
    assert all(0 < count <= 20 for count in failed.values()), failed


def test_a_recovered_instance_gets_its_share_again(m, callers):
    with unhealthy(m["two"]):
        wait_served(callers, "one")
    seen = {caller.name: collections.Counter() for caller in callers}
    deadline = time.monotonic() + 60
    while (waiting := [c for c in callers if seen[c.name]["two"] < 8]) and time.monotonic() < deadline:
        for caller in waiting:
            seen[caller.name] += caller.calls(2)
        time.sleep(0.1)
    assert not waiting and all(set(calls) <= {"one", "two"} for calls in seen.values()), seen


@contextlib.contextmanager
def deploying(host):
    """The command of a deploy runs during the block."""
    running = host.dir / "running"
    flags = ["--watch", "0s", "--max-unavailable", "2"]
    command = "touch running; while [ -e running ]; do sleep 0.1; done"
    deploy = host.start("deploy", binary(), "deploy", "api-http", *flags, "--", "sh", "-c", command)
    try:
        wait_until("the command runs", running.exists)
        yield
    finally:
        running.unlink(missing_ok=True)
    assert deploy.popen.wait(PATIENCE) == 0, deploy.text()


def test_kept_connections_leave_an_instance_in_a_deploy(m, callers):
    far = [c for c in callers if c.name == "far http"]
    with unhealthy(m["two"]):
        wait_served(far, "one")
    with deploying(m["one"]):
        assert strays(far, "two", rounds=1) == {}


def test_a_deploy_of_the_only_instance_fails_no_call_from_another_site(m, callers):
    """`direct` has no network, so the instance cannot tell that its connections pass no gateway."""
    one, remote = m["one"], [c for c in callers if c.name in ("far http", "pod sidecar")]
    remote.append(by_name(m["direct"], "http", "api-http", PORTS["http"]))
    with contextlib.closing(remote[-1]), unhealthy(m["two"]), futures.ThreadPoolExecutor(len(remote)) as threads:
        wait_served(remote, "one")
        with deploying(one):
            calls = [threads.submit(caller.calls, 2) for caller in remote]
            assert not futures.wait(calls, timeout=1).done
        assert [set(call.result()) for call in calls] == [{"one"}] * len(remote)


def restart(host, program):
    host.agent.kill()
    host.agent = host.start("agent", program, "agent", "run")
    host.wait_ready()
