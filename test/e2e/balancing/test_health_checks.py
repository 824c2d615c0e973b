"""Health checks by the agent: an instance that fails its own leaves every caller's rotation, and comes back."""

import os
import re
import statistics
import time

import pytest
from conftest import APP, Mesh
from mesh import PATIENCE, PYTHON, binary, wait_until

URL = "http://web:8080/"


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        for name, check in (("a", "http /status/204"), ("b", "exec /usr/bin/test -e {}/well")):
            h = m.host(name).settings(exec_checks="on").app("web", 8080, APP, NAME=name)
            (h.dir / "well").touch()
            h.service(
                "web", 8080, protocol="http", check=check.format(h.dir), check_timeout="30s"
            ).join()  # a busy machine is no failure
        m.host("shop").join()
        m.wait_synced()
        m.wait_apps(m["shop"], URL, "a", "b")
        yield m


def leaves(mesh, host):
    """Make it unhealthy; how many seconds later its application was called last."""
    shop, start = mesh["shop"], time.monotonic()
    last = start
    (host.dir / "well").unlink()
    while time.monotonic() < last + 1 or "unhealthy" not in host.page("/status")[1]:
        answer = shop.http(URL)
        assert answer.status == 200, answer
        if answer.json()["app"] == host.name:
            last = time.monotonic()
    return last - start


def test_an_unhealthy_instance_leaves_the_rotation_without_a_compile(mesh):
    shop, b = mesh["shop"], mesh["b"]
    updates = shop.metric("weft_endpoint_updates_total")
    try:
        leaves(mesh, b)
        mesh.wait_apps(shop, URL, "a")
        assert shop.metric("weft_endpoint_updates_total") > updates
        reason = "/usr/bin/test ended with exit code 1"
        assert b.metric("weft_service_healthy", service="web") == 0
        assert f"service is unhealthy name=default/web: {reason}" in b.agent.text()
        said = b.weft("status")
        assert said.returncode == 1 and "unhealthy" in said.stdout and reason in said.stdout
        wait_until("the server knows why", lambda: reason in mesh.control.weft("status").stdout)
        row = next(x for x in mesh.api("GET", "/v1/hosts")[1]["items"] if x["name"] == "b")
        assert row["withdrawn"] == [{"name": "default/web", "reason": reason}]
    finally:
        (b.dir / "well").touch()
    mesh.wait_apps(shop, URL, "a", "b")
    assert b.metric("weft_service_healthy", service="web") == 1


def test_an_agent_that_starts_anew_withdraws_nothing(mesh):
    a, shop = mesh["a"], mesh["shop"]
    (mesh["b"].dir / "well").unlink()
    try:
        mesh.wait_apps(shop, URL, "a")
        load = shop.load(URL)
        a.start_agent("--replace")
        load.wait_for(200)
        seen = load.stop()
        assert set(seen["statuses"]) == {"200"}, seen
    finally:
        (mesh["b"].dir / "well").touch()
    mesh.wait_apps(shop, URL, "a", "b")


def test_an_application_says_itself_how_it_is(mesh):
    a = mesh["a"]
    a.app("worker", 8090, APP, NAME="worker").service("worker", 8090, protocol="http", check="heartbeat 1h")
    assert a.page("/reload", "POST")[0] == 200
    url = "http://worker:8090/"
    assert a.weft("heartbeat", "web").returncode == 7
    mesh.wait_service(mesh["shop"], url, good=lambda x: x.status == 503)
    assert a.weft("heartbeat", "worker").returncode == 0
    mesh.wait_service(mesh["shop"], url)
    assert a.weft("heartbeat", "default/worker", "--failure", "the queue is full").returncode == 0
    mesh.wait_service(mesh["shop"], url, good=lambda x: x.status == 503)
    assert "the queue is full" in a.weft("status").stdout
    assert a.weft("heartbeat", "worker").returncode == 0


REQUESTS = int(os.environ.get("WEFT_DRAIN_REQUESTS", 1000))  # 50000: the long form


def test_the_connections_of_an_unhealthy_instance_are_closed_if_it_asks_for_that(mesh):
    a, shop, clients = mesh["a"], mesh["shop"], {}
    for name, port, closes in (("kept", 9001, "false"), ("closed", 9002, "true")):
        a.app(name, port, APP, MODE="echo")
        a.service(name, port, protocol="tcp", check="heartbeat 1h", check_closes_connections=closes)
    assert a.page("/reload", "POST")[0] == 200
    for name, port in (("kept", 9001), ("closed", 9002)):
        assert a.weft("heartbeat", name).returncode == 0
        wait_until("it is reached", lambda: shop.tcp(f"{name}:{port}", send="x", first=0, until="x")["got"])
        program = (
            f"s = socket.create_connection(('{name}', {port})); s.send(b'x'); print(s.recv(1), flush=True); s.recv(1)"
        )
        clients[name] = shop.start(name, PYTHON, "-c", f"import socket; {program}")
        wait_until("it is open", lambda: "b'x'" in clients[name].text())
    try:
        for name in clients:
            assert a.weft("heartbeat", name, "--failure", "no longer the primary").returncode == 0
        clients["closed"].popen.wait(PATIENCE)
        assert clients["kept"].popen.poll() is None
    finally:
        for name, client in clients.items():
            client.stop()
            a.weft("heartbeat", name)


def test_a_drain_fails_no_request(mesh):
    shop, a, b = mesh["shop"], mesh["a"], mesh["b"]
    load, total, drains = shop.load(URL, threads=4), 0, 0
    while total < REQUESTS:
        one = (a, b)[drains % 2]
        slow = one.start(f"slow-{drains}", "curl", "-sS", "--max-time", "60", f"http://{one.ip4}:8080/delay/1")
        for said, want in (
            (one.weft("drain", "web", "--deadline", "60s"), "web is drained"),
            (one.weft("status"), "weft undrain default/web"),
            (mesh.control.weft("get", "endpoints"), f"@{one.ip4} (not used)"),
        ):
            assert said.returncode == 0 and want in said.stdout, said
        assert '"/delay/1"' in slow.text()  # the drain has waited for it
        before = load.seen()["apps"]
        load.wait_for(100)
        after = load.seen()["apps"]
        assert after[one.name] <= before[one.name] + 4  # one of each thread may have been under way
        assert one.weft("undrain", "web").returncode == 0
        mesh.wait_apps(shop, URL, "a", "b")
        total, drains = load.seen()["total"], drains + 1
    seen = load.stop()
    print(f"{seen['total']} requests, {drains} drains: {seen['statuses']}")
    assert set(seen["statuses"]) == {"200"}, seen


def test_what_is_left_at_the_deadline_is_closed(mesh):
    a = mesh["a"]
    a.app("echo", 9000, APP, MODE="echo").service("echo", 9000, protocol="tcp")
    assert a.page("/reload", "POST")[0] == 200
    wait_until("it is reached", lambda: mesh["shop"].tcp("echo:9000", send="x", first=0, until="x")["got"])
    program = "s = socket.create_connection(('echo', 9000)); s.send(b'x'); print(s.recv(1), flush=True); s.recv(1)"
    open_one = mesh["shop"].start("open", PYTHON, "-c", f"import socket; {program}")
    wait_until("it is open", lambda: "b'x'" in open_one.text())
    said = a.weft("drain", "--all", "--force", "--deadline", "100ms")
    assert said.returncode == 0 and "1 connections were still open" in said.stdout, said
    open_one.popen.wait(PATIENCE)
    assert a.http("http://127.0.0.1:15021/healthz/ready").status == 503  # for balancers
    assert a.weft("undrain", "web").returncode == 7  # not by itself
    logged = len(a.agent.text())
    a.start_agent("--replace")
    wait_until("the new agent has taken over", lambda: "took over from" in a.agent.text()[logged:])
    assert "all services of this host are drained" in a.weft("status").stdout
    undrain = a.start("undrain", binary(), "undrain", "--all")
    wait_until("the drain has ended", lambda: "in use again name=*" in a.agent.text()[logged:])
    for service in a.status()["services"]:  # the command waits for a new heartbeat of those of earlier tests
        if service.get("health", {}).get("check", "").startswith("heartbeat"):
            assert a.weft("heartbeat", service["name"]).returncode == 0
    assert undrain.popen.wait(2 * PATIENCE) == 0, undrain.text()
    mesh.wait_apps(mesh["shop"], URL, "a", "b")


def test_the_server_drains_a_host(mesh):
    control = mesh.control

    def use(order, *more):
        return control.weft("host", order, "b", *more)

    assert use("drain", "nobody").returncode == 7
    assert use("drain", "web", "--deadline", "soon").returncode == 4
    assert use("drain", "web", "--deadline", "1h").returncode == 0
    mesh.wait_apps(mesh["shop"], URL, "a")
    wait_until(
        "it is told", lambda: re.search("service default/web is (being )?drained", control.weft("status").stdout)
    )
    assert use("undrain").returncode == 0
    mesh.wait_apps(mesh["shop"], URL, "a", "b")


@pytest.mark.takes_long
def test_an_instance_leaves_and_returns_ten_times_without_a_failed_call(mesh, record_property):
    seconds = []
    for _ in range(10):
        seconds.append(leaves(mesh, mesh["b"]))
        (mesh["b"].dir / "well").touch()
        mesh.wait_apps(mesh["shop"], URL, "a", "b")
    figure = f"median {statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s"
    record_property("figure", f"from the failure to the last call: {figure}")


def test_a_drain_for_a_shutdown_waits_for_no_server_and_ends_with_the_agent():
    with Mesh() as mesh:
        mesh.server()
        web = mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        mesh.wait_service(web, "http://web:8080/")
        assert web.weft("drain", "web", "--shutdown").returncode == 2
        mesh.server_process.stop()
        done = web.weft("drain", "--all", "--shutdown")
        assert done.returncode == 0 and "for its shutdown" in done.stdout, done
        assert web.http("http://127.0.0.1:15021/readyz").status == 503
        assert web.http("http://web:8080/").status == 200
        assert "only a restart of the agent" in web.weft("undrain", "--all").stderr
        web.agent.stop()
        web.start_agent()
        assert web.http("http://127.0.0.1:15021/readyz").status == 200


def test_a_tcp_check_queues_no_connection_and_notices_a_program_that_does_not_accept(mesh):
    h = mesh.host("hung")
    h.start(
        "hung", PYTHON, "-c", "import socket, time; s = socket.create_server(('', 9003), backlog=3); time.sleep(600)"
    )
    wait_until("it listens", lambda: h.listens(9003))
    h.service("hung", 9003, protocol="tcp", check="tcp", check_interval="250ms").join()
    wait_until("it passes more checks than fit", lambda: h.metric("weft_health_checks_total", result="passed") > 6)
    assert h.run("ss", "-Htn", "sport = 9003").stdout == ""
    assert h.run(PYTHON, "-c", "import socket; socket.create_connection(('127.0.0.1', 9003))").returncode == 0
    wait_until("it is unhealthy", lambda: "accepted no connection" in h.weft("status").stdout)
