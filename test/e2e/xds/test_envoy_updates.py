"""Changes reach real Envoys, one for each API, without a failed call; what one of them refuses harms nothing else."""

import contextlib
import random
import shutil
import signal
import socket
import threading

import pytest
from conftest import APP
from envoy import APIS, CALLS, Envoy
from fixtures.envoy_hosts import behind_envoy, document, listener, make_certificate
from mesh import Mesh, wait_until

WEB = "http://web:8080/"
REREAD_SECONDS = 20


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        mesh.control.app("outside", 8000, APP, NAME="outside")
        for api in APIS:
            Envoy(listener(behind_envoy(mesh.host(api), api)).join(start=False), api)
        for api in APIS:
            mesh[api].envoy.wait()
        yield mesh


@contextlib.contextmanager
def exporting(e):
    """As the timer of a host does, but more often."""
    done, errors = threading.Event(), []

    def run():
        while not done.wait(0.5):
            try:
                e.write()
            except Exception as error:
                errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    assert errors == []


@pytest.fixture
def envoys(m, clean):
    return [m[api].envoy for api in APIS]


def restart(envoys, **more):
    for e in envoys:
        e.stop()
        e.start(**more)
    for e in envoys:
        e.wait()


def serves_and_calls(m, e):
    return e.call(WEB).status == m["web"].http(f"http://{e.api}:8080/").status == 200


def entry(name, host, address, port, resolution="STATIC"):
    ports = [{"number": 80, "name": "http", "protocol": "HTTP", "targetPort": port}]
    spec = {"hosts": [host], "resolution": resolution, "endpoints": [{"address": address}], "ports": ports}
    return document("ServiceEntry", name, spec)


def test_a_command_on_a_host_waits_for_envoys_and_names_one_that_does_not_answer(m):
    web, process = m["web"], m["delta"].envoy.process.popen

    def move(port):
        web.service("web", port, protocol="http", service_port=8080)
        done = web.weft("agent", "reload")
        assert done.returncode == 0, done
        return done.stderr

    process.send_signal(signal.SIGSTOP)
    try:
        assert "host delta has not confirmed the change" in move(8081)
    finally:
        process.send_signal(signal.SIGCONT)
        m["delta"].envoy.wait()
        said = move(8080)
    assert "has not confirmed" not in said
    for api in "rest", "grpc", "delta":
        assert f"{web.ip4}:8080" in m[api].envoy.private_page("/clusters"), api


def random_change(m, r, n):
    """Documents that replace all of the change before. Responses then have n in the header x-change."""
    subsets = [f"s{n}", r.choice(["a", "b"])]
    balance = {"loadBalancer": {"simple": r.choice(["RANDOM", "ROUND_ROBIN", "LEAST_REQUEST"])}}
    rule = {
        "host": "web",
        "trafficPolicy": balance,
        "subsets": [{"name": s, "labels": {"app": "web"}} for s in subsets],
    }
    host, resolution = f"outside{n}.test", r.choice(["STATIC", "DNS"])
    outside = entry("outside", host, m.control.lan_name if resolution == "DNS" else m.control.ip4, 8000, resolution)
    destinations = [{"host": "web", "subset": s} for s in subsets] + [{"host": host}]
    route = {
        "route": [{"destination": d, "weight": 50} for d in r.sample(destinations, 2)],
        "headers": {"response": {"set": {"x-change": str(n)}}},
        "retries": {"attempts": 0},
    }
    logs = {"providers": [{"name": "envoy"}], "filter": {"expression": f"response.code == {600 + r.randrange(2)}"}}
    return (
        document("DestinationRule", "web", rule)
        + outside
        + document("VirtualService", "web", {"hosts": ["web"], "http": [route]})
        + document("Telemetry", "logs", {"accessLogging": [logs]})  # a change of the listeners
    )


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.takes_long) for n in range(2, 8))])
def test_no_call_fails_while_rules_change(m, envoys, seed):
    r, n = random.Random(seed), 0
    loads = {e.api: e.host.load(f"http://{CALLS}/", threads=1, headers={"Host": "web:8080"}) for e in envoys}
    try:
        with exporting(m["files"].envoy):
            for burst in 1, 3, r.randint(1, 2):
                for _ in range(burst):
                    n += 1
                    m.apply(random_change(m, r, n), sync=False)
                    loads["grpc"].wait_for(r.randint(1, 100))
                for e in envoys:
                    wait_until(
                        f"{e.api} has change {n}", lambda e=e, n=n: e.call(WEB).headers["x-change"] == str(n), every=0.2
                    )
            for e in envoys:
                wait_until(
                    f"{e.api} has only the last clusters",
                    lambda e=e: [f"outside{n}" in name for name in e.state()["clusters"] if "outside" in name]
                    == [True],
                    every=0.5,
                )
                loads[e.api].wait_for(20)
    finally:
        seen = {api: load.stop() for api, load in loads.items()}
    assert {api: s["errors"] for api, s in seen.items()} == {api: [] for api in APIS}
    assert [line for e in envoys for line in e.warnings() if "timed out" in line or "timeout" in line] == []


def test_a_missing_file_affects_only_its_rule_and_renewed_files_are_read(m, envoys):
    c = m.control
    for name in "right", "wrong":
        make_certificate(c, name, "tls.test")
    c.app("tls", 8443, APP, CERT="right.crt", KEY="right.key")
    names = ["copied", "linked", *(f"missing{n}" for n in range(6))]  # so that some come before the mesh's secrets
    files = {name: c.dir / f"ca-{name}.crt" for name in names}
    shutil.copy(c.dir / "wrong.crt", files["copied"])
    files["linked"].symlink_to("wrong.crt")
    tls = {
        name: {"mode": "SIMPLE", "subjectAltNames": ["tls.test"], "caCertificates": str(files[name])} for name in names
    }
    m.apply(
        "".join(
            entry(name, f"{name}.test", c.ip4, 8443)
            + document("DestinationRule", name, {"host": f"{name}.test", "trafficPolicy": {"tls": tls[name]}})
            for name in names
        )
    )
    m["files"].envoy.write()
    restart(envoys)
    for e in envoys:
        wait_until(f"{e.api} serves and calls", lambda e=e: serves_and_calls(m, e))
        assert {e.call(f"http://{name}.test/").status for name in names} == {503}
        if e.api != "files":
            wait_until(
                "it is shown", lambda e=e: sum("cannot load" in p for p in e.status()["problems"]) == 6, every=0.2
            )
    assert "missing0.test" in c.weft("status").stdout

    files["linked"].unlink()
    files["linked"].symlink_to("right.crt")
    for name in set(names) - {"linked"}:
        shutil.copy(c.dir / "right.crt", files[name])
    with exporting(m["files"].envoy):
        for e in envoys:
            wait_until(
                f"{e.api} has read the files",
                lambda e=e: {e.call(f"http://{name}.test/").status for name in names} == {200}
                and not e.status()["problems"],
                3 * REREAD_SECONDS,
                every=0.5,
            )


def test_access_logs_never_hold_up_a_policy(m, envoys):
    """Standard output is a socket, as under systemd, and one log is in a folder that does not exist."""
    output, journal = socket.socketpair()
    journal.setblocking(False)
    absent = m.dir / "absent/access.log"
    with output, journal:
        restart(envoys, stdout=output)
        for file, tested in ("/dev/stdout", envoys), (str(absent), envoys[:-1]):  # an export learns of no refusal
            path = f"/admin{len(tested)}"
            deny = {"action": "DENY", "rules": [{"to": [{"operation": {"paths": [path], "ports": ["8080"]}}]}]}
            m.apply(
                document("MeshConfig", "default", {"accessLogFile": file}) + document("AuthorizationPolicy", "a", deny)
            )
            for e in tested:
                e.wait()
                wait_until(
                    "it is denied",
                    lambda e=e, path=path: m.control.http(f"http://{e.host.ip4}:8080{path}").status == 403,
                )
            wait_until("it is logged", lambda path=path: path.encode() in journal.recv(1 << 20))
        assert f"log to {absent}" in m.control.weft("status").stdout
        absent.parent.mkdir()
        restart(envoys[:-1])
        for e in envoys[:-1]:
            wait_until(
                "it logs to the file", lambda e=e: serves_and_calls(m, e) and not e.status()["problems"], every=0.2
            )
        wait_until("the file has lines", absent.read_text)


def test_a_rotation_ends_and_hosts_connect_afterwards(m, envoys):
    c = m.control

    def is_steady():
        return "no rotation is under way" in c.weft("ca", "status").stdout

    with exporting(m["files"].envoy):
        before = [e.wait()["secrets"] for e in envoys[:-1]]
        assert c.weft("ca", "rotate", "--wait", "--timeout", "50s").returncode == 0
        for e, secrets in zip(envoys, before):
            own = f"spiffe://cluster.local/ns/default/sa/{e.api}"
            assert e.state()["secrets"][own] != secrets[own]
        assert c.weft("ca", "rotate", "--root").returncode == 0
        wait_until(
            "it waits for renewals", lambda: "the rotation of the root waits" in c.weft("status").stdout, every=0.5
        )
        assert not is_steady()
        wait_until("it ends", lambda: [e.write() for e in envoys[:-1]] and is_steady(), every=2)
    for e in envoys:
        assert serves_and_calls(m, e)
    assert m.server_process.stop() == 0
    m.start_server()
    for e in envoys:
        e.wait(f"{e.api} connects with the host's renewed certificate")
        wait_until(f"{e.api} serves and calls", lambda e=e: serves_and_calls(m, e))
