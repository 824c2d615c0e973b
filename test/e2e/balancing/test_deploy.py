"""weft deploy, and the parts that are safe alone: drain, undrain, retries, and the identity of other programs."""

import contextlib
import json
import os
import signal
import subprocess
import time

import pytest
from mesh import APP, PATIENCE, PYTHON, Mesh, binary, wait_until

API, SOLO = "http://api:8000/", "http://solo:8001/"
PORTS = {"api": 8000, "solo": 8001, "echo": 8002}
GATE = "echo command runs; read code; exit $code"
# Answers health checks, and leaves other requests open.
NO_ANSWER = """
import socket
s, kept = socket.create_server(("", 8001)), []
while True:
    c = s.accept()[0]
    request = c.recv(65536)
    if request.startswith(b"GET / "):
        c.sendall(b"HTTP/1.1 200 OK\\r\\nconnection: close\\r\\ncontent-length: 0\\r\\n\\r\\n")
    print(request)
    kept.append(c)
"""
# Sends so many lines as the path says, ten in a second, and prints the path when its client has gone.
LINES = """
import contextlib, http.server, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        print("began", self.path)
        self.send_response(200)
        self.send_header("content-type", "text/event-stream" if "events" in self.path else "text/plain")
        self.end_headers()
        with contextlib.suppress(OSError):
            for n in range(int(self.path.split("/")[-1] or 0)):
                self.wfile.write(b"data: %d\\n\\n" % n)
                time.sleep(0.1)
        print("ended", self.path)
    do_POST = do_GET
http.server.ThreadingHTTPServer(("", 8001), Handler).serve_forever()
"""
# Listens beside the program that it replaces.
SHARED_PORT = """
import http.server
http.server.HTTPServer.allow_reuse_port = True
server = http.server.HTTPServer(("", 8001), http.server.BaseHTTPRequestHandler)
print("listens")
server.serve_forever()
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        for name in "ab":
            start(mesh.host(name).service("api", 8000, protocol="http", check="tcp", check_interval="1s"), "api")
        start(mesh["a"].service("solo", 8001, protocol="http", check="http /", check_interval="1s"), "solo")
        start(mesh["a"].service("echo", 8002, protocol="tcp"), "echo", MODE="echo")
        for name in "ab":
            mesh[name].join()
        mesh.wait_apps(mesh.host("shop").join(), API, "a", "b")
        mesh.wait_service(mesh["shop"], SOLO)
        yield mesh


def start(host, name, **env):
    if name in host.apps:
        host.apps[name].stop()
    host.app(name, PORTS[name], APP, NAME=host.name, **env)


def health(host, name):
    return next(s["health"]["state"] for s in host.status()["services"] if s["name"] == name)


def rule(kind, name, **spec):
    return json.dumps({"apiVersion": "networking.istio.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})


class Deploy:
    """A deploy whose command runs until the test ends it."""

    def __init__(self, host, name, *flags, watch="0s"):
        argv = ("deploy", name, "--watch", watch, *flags, "--", "sh", "-c", GATE)
        self.process = host.start(f"deploy-{os.urandom(4).hex()}", binary(), *argv, stdin=subprocess.PIPE)
        self.text = self.process.text

    def says(self, text="command runs"):
        wait_until(f"the deploy says {text!r}", lambda: text in self.text())
        return self

    def end_command(self, code=0):
        self.process.popen.stdin.write(b"%d\n" % code)
        self.process.popen.stdin.flush()
        return self

    def exits(self, code=0):
        assert self.process.popen.wait(2 * PATIENCE) == code, self.text()
        return self.text()


def call(m, url, *flags):
    """Start a POST, and return once it is sent."""
    p = m["shop"].start(f"curl-{os.urandom(4).hex()}", "curl", "-sv", "-d", "x", *flags, url)
    wait_until("the request is sent", lambda: "> POST" in p.text())
    return p


def is_answered(curl):
    return curl.popen.wait(PATIENCE) == 0 and "< HTTP/1.1 200" in curl.text()


def test_hosts_take_turns_and_no_call_fails(m):
    first = Deploy(m["a"], "api").says()
    second = Deploy(m["b"], "api").says("waiting for a, which is deploying api")
    assert m["a"].weft("deploy", "api", "--", "true").returncode == 5
    for deploy, name, other in ((first, "a", "b"), (second, "b", "a")):
        deploy.says()
        assert {a.json()["app"] for a in m["shop"].many(API, 20)} == {other}
        m[name].apps["api"].stop()
        deploy.end_command()
        assert {a.status for a in m["shop"].many(API, 20)} == {200}
        assert "healthy" not in deploy.text() and ("command runs" in second.text()) == (name == "b")
        start(m[name], "api")
        deploy.exits()


def test_an_only_instance_finishes_and_holds_its_requests(m):
    a, slow = m["a"], call(m, SOLO + "delay/2")
    deploy = Deploy(a, "solo", "--deadline", "1m").says()
    a.apps["solo"].kill()
    wait_until("its check fails", lambda: health(a, "solo") == "unhealthy")
    held = [call(m, SOLO), call(m, f"http://{a.ip4}:8001/")]
    assert call(m, SOLO + "impatient", "--max-time", "1").popen.wait(PATIENCE) == 28
    a.start_agent("--replace")
    wait_until("the new agent has taken over", lambda: "took over from" in a.agent.text())
    held.append(call(m, SOLO))
    start(a, "solo")
    assert all(p.alive() for p in held)
    assert "calls were held for up to" in deploy.end_command().exits()
    assert all(map(is_answered, [slow, *held]))
    assert m["shop"].http(SOLO + "impatient").json()["seen"] == 1


def test_held_calls_that_time_out_do_not_eject_the_instance(m):
    ejection = {"consecutive5xxErrors": 1, "baseEjectionTime": "10m", "maxEjectionPercent": 100}
    route = {"route": [{"destination": {"host": "solo"}}]}
    limited = {"match": [{"uri": {"exact": "/limited"}}], "timeout": "0.1s", **route}
    m.apply(rule("DestinationRule", "solo", host="solo", trafficPolicy={"outlierDetection": ejection}))
    m.apply(rule("VirtualService", "solo", hosts=["solo"], http=[limited, route]))
    deploy = Deploy(m["a"], "solo").says()
    assert [m["shop"].http(SOLO + "limited").status for _ in range(3)] == [504] * 3
    assert "whose callers gave up: 3" in deploy.end_command().exits()
    assert m["shop"].http(SOLO).status == 200
    m.clear()


def test_a_long_request_does_not_stall_the_others(m):
    poll = call(m, SOLO + "delay/600")
    deploy = Deploy(m["a"], "solo", "--deadline", "10m")
    wait_until("it waits for the request", lambda: m["a"].agent.text().rpartition("phase=")[2].startswith("finishing"))
    assert {m["shop"].http(SOLO + "delay/0.1").status for _ in range(10)} == {200}
    assert "command runs" not in deploy.text()
    deploy.process.kill()
    assert "still in progress" in Deploy(m["a"], "solo", "--deadline", "1s").end_command().exits()
    poll.stop()


@pytest.mark.takes_long
def test_a_write_gets_the_deadline_from_its_own_start(m):
    poll = call(m, SOLO + "delay/600")
    deploy = Deploy(m["a"], "solo", "--deadline", "22s")
    wait_until("it waits for the request", lambda: m["a"].agent.text().rpartition("phase=")[2].startswith("finishing"))
    time.sleep(10)  # so that the next request ends after the deadline
    write = call(m, SOLO + "delay/19")
    deploy.says("still in progress").says()
    m["a"].apps["solo"].kill()
    start(m["a"], "solo")
    deploy.end_command().exits()
    assert is_answered(write)
    poll.stop()


def test_a_read_that_the_restart_cuts_is_repeated(m):
    a = m["a"]
    a.apps["solo"].stop()
    a.app("solo", 8001, "-uc", NO_ANSWER)
    m.wait_service(m["shop"], SOLO, good=lambda answer: answer.status == 200 and health(a, "solo") == "healthy")
    read = m["shop"].start("read", "curl", "-sv", SOLO + "long")
    wait_until("the program has it", lambda: "GET /long" in a.apps["solo"].text())
    deploy = Deploy(a, "solo", "--deadline", "0s").says()
    start(a, "solo")
    deploy.end_command().exits()
    assert is_answered(read)


def start_lines(m):
    m["a"].apps["solo"].stop()
    m["a"].app("solo", 8001, "-uc", LINES)
    m.wait_service(m["shop"], SOLO, good=lambda answer: answer.status == 200 and health(m["a"], "solo") == "healthy")
    return m["a"].apps["solo"]


def read(m, program, path, *flags):
    p = m["shop"].start(f"read-{os.urandom(4).hex()}", "curl", "-sN", *flags, SOLO + path)
    wait_until("the program has it", lambda: f"began /{path}" in program.text())
    return p


def test_an_event_stream_is_ended_before_the_command_and_that_of_a_post_is_finished(m):
    program = start_lines(m)
    endless, finite = read(m, program, "events/99999"), read(m, program, "events/30", "-d", "x")
    deploy = Deploy(m["a"], "solo", "--deadline", "10m").says()
    assert endless.popen.wait(PATIENCE) == finite.popen.wait(PATIENCE) == 0 and "data: 29" in finite.text()
    wait_until("the program has lost its client", lambda: "ended /events/99999" in program.text())
    start(m["a"], "solo")
    deploy.end_command().exits()


@pytest.mark.takes_long
def test_a_download_gets_the_deadline_from_its_own_start(m):
    program = start_lines(m)
    endless = read(m, program, "99999")
    deploy = Deploy(m["a"], "solo", "--deadline", "15s")
    wait_until("it waits for the request", lambda: m["a"].agent.text().rpartition("phase=")[2].startswith("finishing"))
    time.sleep(8)  # so that the next request ends after the deadline
    download = read(m, program, "110")
    deploy.says()
    start(m["a"], "solo")
    deploy.end_command().exits()
    assert download.popen.wait(PATIENCE) == 0 and "data: 109" in download.text()
    endless.stop()


def test_calls_are_held_after_a_failed_command_and_pass_to_its_repair(m):
    a = m["a"]
    deploy = Deploy(a, "solo").says()
    a.apps["solo"].stop()
    held = [call(m, SOLO)]
    deploy.end_command(1).exits(9)
    held.append(call(m, SOLO))
    repair = Deploy(a, "solo").says()
    start(a, "solo")
    repair.end_command().exits()
    assert all(map(is_answered, held))


def test_a_hold_ends_at_the_timeout(m):
    deploy = Deploy(m["a"], "solo", "--timeout", "1s").says()
    m["a"].apps["solo"].stop()
    held = call(m, SOLO)
    deploy.end_command(1).exits(9)
    assert held.popen.wait(PATIENCE) == 0 and "< HTTP/1.1 503" in held.text()
    start(m["a"], "solo")
    assert m["a"].weft("undrain", "solo").returncode == 0


def test_a_hold_ends_at_the_timeout_while_the_command_runs(m):
    a = m["a"]
    deploy = Deploy(a, "solo", "--timeout", "3s").says()
    held = call(m, SOLO)
    assert is_answered(held)
    deploy.says("calls are no longer held")
    a.start_agent("--replace")
    wait_until("the new agent has taken over", lambda: "took over from" in a.agent.text())
    assert m["shop"].curl("-f", "--max-time", "2", SOLO).returncode == 0
    a.apps["solo"].stop()
    m.wait_service(m["shop"], SOLO, good=lambda answer: "no healthy upstream" in answer.body)
    deploy.end_command()
    wait_until("it holds calls again", lambda: a.agent.text().rpartition("phase=")[2].startswith("starting"))
    m.wait_synced()
    held = call(m, SOLO)
    start(a, "solo")
    deploy.exits()
    assert is_answered(held)


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_held_calls_follow_their_service_to_another_port(m, protocol):
    name = f"moved-{protocol}"
    host = m.host(name).app("old", 8000, APP, NAME="old").app("new", 8001, APP, NAME="new")
    host.service(name, 8000, protocol=protocol).join()
    m.wait_service(m["shop"], f"http://{name}:8000/")
    deploy = Deploy(host, name).says()
    host.apps["old"].stop()
    held = call(m, f"http://{name}:8000/")
    assert host.service(name, 8001, service_port=8000, protocol=protocol).weft("agent", "reload").returncode == 0
    deploy.end_command().exits()
    assert is_answered(held) and "< x-app: new" in held.text().lower()


def name_localhost(m):
    ports, endpoints = [{"number": 8001, "name": "http", "protocol": "HTTP"}], [{"address": "127.0.0.1"}]
    m.apply(rule("ServiceEntry", "local", hosts=["local.test"], ports=ports, resolution="STATIC", endpoints=endpoints))
    m.wait_service(m["a"], "http://local.test:8001/")


def test_calls_of_the_agent_to_localhost_are_held(m):
    a = m["a"]
    name_localhost(m)
    deploy = Deploy(a, "solo").says()
    a.apps["solo"].stop()
    held = a.start("held", "curl", "-sv", "-d", "x", "http://local.test:8001/")
    wait_until("the request is sent", lambda: "> POST" in held.text())
    start(a, "solo")
    assert "calls were held" in deploy.end_command().exits() and is_answered(held)
    m.delete("serviceentry", "local")


def watch_calls(deploy, caller, url):
    """End the command, and call until the deploy has ended."""
    deploy.end_command().says("healthy")
    wait_until("it ends", lambda: caller.many(url, 8) and not deploy.process.alive(), every=0.2)
    return deploy


@pytest.mark.parametrize("status", [500, 404])
def test_calls_of_the_agent_to_localhost_are_judged(m, status):
    host, url = m.host(f"local{status}"), "http://local.test:8001/"
    start(host.service(host.name, 8001, protocol="http").join(), "solo")
    name_localhost(m)
    m.wait_service(host, url)
    host.many(url, 20)
    deploy = Deploy(host, host.name, watch="10s").says()
    start(host, "solo", ALWAYS=f"/status/{status}")
    watch_calls(deploy, host, url).exits(11)
    m.delete("serviceentry", "local")


def test_4xx_stops_an_only_instance_at_its_own_pages_and_not_at_those_of_a_scanner(m):
    host, url = m.host("quiet"), "http://quiet:8001/"
    start(host.service("quiet", 8001, protocol="http").join(), "solo")
    m.wait_service(m["shop"], url)
    m["shop"].many(url + "orders/1", 20)
    said = watch_calls(Deploy(host, "quiet", watch="5s"), m["shop"], url + "status/404").exits()
    assert "got 4xx (before the deploy: 0%, and 0% got 4xx)" in said
    deploy = Deploy(host, "quiet", watch="10s").says()
    start(host, "solo", ALWAYS="/status/404")
    assert "answered with 4xx" in watch_calls(deploy, m["shop"], url + "orders/2").exits(11)


@pytest.mark.parametrize("address", ["default", "127.0.0.1"])
def test_it_warns_of_calls_that_do_not_pass_the_agent(m, address):
    host, keys = m.host(f"on-{address[:3]}"), {} if address == "default" else {"address": address}
    name, url = host.name, "http://127.0.0.1:8000/"
    start(host.service(name, 8000, protocol="http", check="http /", check_interval="1s", **keys), "api")
    m.wait_service(host.join(), f"http://{name}.default:8000/")
    assert {host.http(f"http://{name}:8000/close", method="POST").status for _ in range(6)} == {503}
    assert "localhost" not in Deploy(host, name).end_command().exits()
    kept = host.load(url, threads=1)
    wait_until("it has connected", lambda: "127.0.0.1:8000" in host.run("ss", "-Htn").stdout)
    assert f"let it call {name}.default:8000" in Deploy(host, name).end_command().exits()
    kept.stop()
    host.curl("-H", "Connection: close", url + "?[1-100]")
    assert "calls localhost:8000" in Deploy(host, name).end_command().exits()


def test_it_warns_of_a_command_that_restarts_too_little_or_too_much(m):
    a = m["a"]
    deploy = Deploy(a, "solo").says()
    start(a, "echo", MODE="echo")
    said = deploy.end_command().exits()
    assert "port 8001 has the same socket" in said and "default/echo was restarted too" in said
    outer, inner = Deploy(a, "solo").says(), Deploy(a, "echo").says()
    start(a, "echo", MODE="echo")
    start(a, "solo")
    said = inner.end_command().exits(), outer.end_command().exits()
    assert all("calls solo by address" in line for line in "".join(said).splitlines() if "warning" in line)
    assert ["no health check" in text for text in said] == [True, False]


@pytest.mark.parametrize("remote", ["", "a", "ab"])
def test_two_drains_at_once_leave_an_instance(m, remote):
    """The agents are paused until both commands have looked at the instances."""
    commands = [(m.control, "host", "drain", name) if name in remote else (m[name], "drain") for name in "ab"]
    for name in remote:
        os.kill(m[name].agent.pid, signal.SIGSTOP)
    more = ("api", "-d", "1s", "--keep-last")
    drains = [at.start(f"drain-{os.urandom(4).hex()}", binary(), *words, *more) for at, *words in commands]
    time.sleep(0.5 if remote else 0)
    for name in remote:
        os.kill(m[name].agent.pid, signal.SIGCONT)
    assert 5 in [drain.popen.wait(PATIENCE) for drain in drains] and m["shop"].http(API).status == 200
    for name in "ab":
        m[name].weft("undrain", "api")
    wait_until("both serve", lambda: m.control.weft("describe", "service", "api").stdout.count(": in use") == 2)


def test_an_only_instance_needs_no_server_and_several_do(m):
    a = m["a"]
    m.wait_service(a, API)
    wait_until("it is reached", lambda: m["shop"].tcp("echo:8002", send="x", first=0, until="x")["got"])
    m.server_process.stop()
    deploy = Deploy(a, "echo").says()
    a.apps["echo"].stop()
    program = "s = socket.create_connection(('echo', 8002)); print('sent', s.send(b'x')); print(s.recv(1))"
    client = m["shop"].start("client", PYTHON, "-uc", f"import socket; {program}")
    wait_until("it has connected", lambda: "sent" in client.text())
    deploy.end_command()
    start(a, "echo", MODE="echo")
    deploy.exits()
    assert client.popen.wait(PATIENCE) == 0 and "b'x'" in client.text()
    assert "command runs" not in Deploy(a, "api", "--timeout", "1s").exits(3)
    Deploy(a, "api", "--force").end_command().exits()
    m.start_server()
    m.wait_synced()


def test_builds_are_judged_after_a_rename_that_no_server_has_seen():
    with Mesh() as m:
        m.server()
        host = m.host("a").service("solo", 8001, file="app", protocol="http")
        start(host.join(), "solo")
        m.wait_service(m.host("shop").join(), SOLO)
        m.server_process.stop()
        host.service("renamed", 8001, file="app", protocol="http").weft("agent", "reload")
        Deploy(host, "renamed", "--timeout", "3s").end_command().exits()
        deploy = Deploy(host, "renamed", watch="10s").says()
        start(host, "solo", ALWAYS="/status/500")
        watch_calls(deploy, m["shop"], SOLO).exits(11)


@pytest.mark.parametrize("code, status", [(9, None), (10, None), (11, 500), (11, 400)])
def test_a_bad_build_is_a_last_resort_and_stops_the_others(m, code, status):
    a, b = m["a"], m["b"]
    first = Deploy(a, "api", "--timeout", "1s" if code == 10 else "1m", watch="10s").says()
    second = Deploy(b, "api").says("waiting for a")
    if code == 10:
        a.apps["api"].stop()
    elif code == 11:
        start(a, "api", ALWAYS=f"/status/{status}")
    first.end_command(int(code == 9))
    wait_until("it ends", lambda: m["shop"].many(API, 8) and not first.process.alive(), every=0.2)
    assert "only the calls that no other instance can take" in first.exits(code)
    assert "command runs" not in second.exits(5)
    assert {answer.json()["app"] for answer in m["shop"].many(API, 20)} == {"b"}
    assert "weft deploy api -- COMMAND" in m.control.weft("status").stdout
    start(a, "api")
    if code == 9:
        assert "has failed on a" in Deploy(b, "api").exits(5)
        assert m.control.weft("host", "undrain", "a", "api").returncode == 0
    else:
        Deploy(a, "api").end_command().exits()
    assert "deploy-failed" not in a.status()["problemCodes"]
    m.wait_apps(m["shop"], API, "a", "b")


@pytest.mark.takes_long
def test_a_second_bad_build_is_stopped_although_callers_avoid_the_instance(m):
    for env, code in (({"ALWAYS": "/status/500"}, 11), ({"ALWAYS": "/status/500"}, 11), ({}, 0)):
        deploy = Deploy(m["a"], "api", watch="5s").says()
        start(m["a"], "api", **env)
        assert ": 0 calls" not in watch_calls(deploy, m["shop"], API).exits(code)
    m.wait_apps(m["shop"], API, "a", "b")


def test_a_failed_instance_serves_when_the_others_cannot(m):
    a, b = m["a"], m["b"]
    Deploy(a, "api").says().end_command(1).exits(9)
    b.apps["api"].stop()
    assert {answer.json()["app"] for answer in m["shop"].many(API, 20)} == {"a"}
    Deploy(b, "api", "--force", "--timeout", "1s").says().end_command().exits(10)
    assert {answer.json()["app"] for answer in m["shop"].many(API, 20)} == {"a"}
    start(b, "api")
    assert b.weft("undrain", "api").returncode == 0 and "deploy-failed" in a.status()["problemCodes"]
    assert a.weft("undrain", "api").returncode == 0
    m.wait_apps(m["shop"], API, "a", "b")


@pytest.mark.parametrize("name, env", [("solo", {}), ("echo", {"MODE": "echo"})])
def test_a_program_that_restarts_in_the_watch_fails_with_or_without_a_check(m, name, env):
    a = m["a"]
    deploy = Deploy(a, name, watch="10m").says()
    start(a, name, **env)
    deploy.end_command().says("healthy")
    start(a, name, **env)
    assert "did not stay healthy" in deploy.exits(10)
    assert a.weft("undrain", name).returncode == 0


@contextlib.contextmanager
def paused(process):
    os.kill(process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(process.pid, signal.SIGCONT)


def test_the_watch_tells_a_graceful_reload_from_a_restart_that_it_has_not_seen(m):
    host, programs = m.host("reloads"), []

    def start_next():
        programs.append(host.start(f"program-{len(programs)}", PYTHON, "-uc", SHARED_PORT))
        wait_until("it listens", lambda: "listens" in programs[-1].text())

    def restart_unseen():
        with paused(host.agent):
            programs[-1].stop()
            start_next()

    start_next()
    host.service("reloads", 8001, protocol="tcp").join()
    deploy = Deploy(host, "reloads", watch="10m").end_command().says("healthy")
    restart_unseen()  # this may be what the command has asked for
    wait_until("it watches again", lambda: host.agent.text().count("phase=watching") == 2)
    start_next()
    time.sleep(0.5)  # both listen
    programs[-2].stop()
    time.sleep(0.5)
    assert host.agent.text().rpartition("phase=")[2].startswith("watching")
    restart_unseen()
    assert "closed its listening socket" in deploy.exits(10)


@pytest.mark.parametrize("code, timeout", [(0, "1m"), pytest.param(10, "5s", marks=pytest.mark.takes_long)])
def test_a_program_that_is_too_busy_for_its_check_passes_only_if_it_recovers(m, code, timeout):
    """A server with one worker does not answer its check while it renders a slow page."""
    host, name = m.host(f"busy{code}"), f"busy{code}"
    start(host, "solo")
    host.service(name, 8001, check="http /", check_interval="250ms", check_timeout="250ms").join()
    deploy = Deploy(host, name, "--timeout", timeout, watch="5s").end_command().says("healthy")
    host.apps["solo"].popen.send_signal(signal.SIGSTOP)
    deploy.says("did not answer its health check in time")
    if code == 0:
        wait_until("the watch has ended", lambda: "phase=confirming" in host.agent.text())
    else:
        assert "did not stay healthy" in deploy.exits(code)
    host.apps["solo"].popen.send_signal(signal.SIGCONT)
    deploy.exits(code)
    assert ("deploy-failed" in host.status()["problemCodes"]) == (code != 0)
    assert code == 0 or host.weft("undrain", name).returncode == 0


def test_a_restart_that_its_command_does_not_wait_for_is_no_failure(m):
    a = m["a"]
    deploy = Deploy(a, "solo", watch="4s").end_command().says("healthy")
    a.apps["solo"].kill()
    wait_until("it holds calls again", lambda: a.agent.text().rpartition("phase=")[2].startswith("starting"))
    held = call(m, SOLO)
    start(a, "solo")
    deploy.exits()
    assert is_answered(held)


def test_a_leader_may_return_as_a_standby_only_if_another_takes_its_role(m):
    hosts, leader = [m.host(name) for name in ("one", "two")], m.dir / "leader"
    leader.write_text("one")
    for host in hosts:
        start(host, "api")
        check = {"check": f"exec /bin/grep -q {host.name} {leader}", "check_interval": "250ms", "check_timeout": "5s"}
        host.settings(exec_checks="on").service("jobs", 8000, check_role="exclusive", **check).join()
    for successor, code, flags in (("nobody", 10, ("--timeout", "3s")), ("two", 0, ())):
        leader.write_text("one")
        m.wait_apps(m["shop"], "http://jobs:8000/", "one")
        deploy = Deploy(hosts[0], "jobs", *flags, watch="1s").says()
        leader.write_text(successor)
        deploy.end_command().exits(code)
    leader.write_text("one")
    m.wait_apps(m["shop"], "http://jobs:8000/", "one")


def test_the_failure_of_a_colour_ends_only_with_its_own_repair(m):
    host = m.host("pair")
    for colour, port in (("blue", 8000), ("green", 8001), ("red", 8002)):
        host.app(colour, port, APP, NAME=colour)
        host.service("pair", port, file=colour, instance=colour, service_port=8000)
    m.wait_apps(host.join(), "http://pair:8000/", "blue", "green", "red")

    def failed():
        return {c for c in ("blue", "green", "red") if f"deploy of pair@{c} has" in json.dumps(host.status())}

    Deploy(host, "pair").says().end_command(1).exits(9)
    Deploy(host, "pair@blue").end_command().exits()
    assert failed() == {"green", "red"}
    m.wait_apps(host, "http://pair:8000/", "blue")
    assert host.weft("undrain", "pair@green").returncode == 0 and failed() == {"red"}
    (host.config / "services.d/red.ini").unlink()
    assert host.weft("agent", "reload").returncode == 0
    wait_until("the failure has ended with its instance", lambda: not failed())


@pytest.mark.takes_long
def test_a_build_that_hangs_is_stopped_by_one_call(m):
    deploy = Deploy(m["b"], "api", watch="10s").end_command().says("healthy")
    hanging = call(m, f"http://{m['b'].ip4}:8000/delay/600")
    other = f"http://{m['a'].ip4}:8000/"
    wait_until("it ends", lambda: m["shop"].http(other) and not deploy.process.alive(), 2 * PATIENCE, every=0.5)
    assert "got no response" in deploy.exits(11)
    Deploy(m["b"], "api", "--deadline", "0s").end_command().exits()
    hanging.stop()


def test_a_failed_command_does_not_take_an_only_instance_away(m):
    assert m["a"].weft("deploy", "solo", "--", "no-such-program").returncode == 7
    assert "deploy-failed" not in m["a"].status()["problemCodes"]
    watched = Deploy(m["a"], "solo", watch="10m").end_command().says("healthy")
    assert m["a"].weft("deploy", "solo", "--force", "--", "false").returncode == 9
    assert "has replaced it" in watched.exits(5)
    assert m["shop"].http(SOLO).status == 200
    words = ("deploy", "solo", "--socket", m["a"].agent_socket, "--watch", "1s", "-o", "json", "--", "echo", "x", "")
    done = m["shop"].weft(*words)
    assert json.loads(done.stdout)["state"] == "deployed" and "too few calls to judge" in done.stderr


def test_an_outage_of_all_instances_delays_the_verdict_and_blames_none(m):
    deploy = Deploy(m["a"], "api", watch="5s").end_command().says("healthy")
    end = time.monotonic() + 6
    wait_until("the watch is over", lambda: m["shop"].many(API + "status/500", 8) and time.monotonic() > end, every=0.2)
    assert deploy.process.alive()
    wait_until("it ends", lambda: m["shop"].many(API, 40) and not deploy.process.alive(), every=0.1)
    assert "failed (the other instances: " in deploy.exits()


@pytest.mark.takes_long
def test_an_instance_that_serves_no_call_does_not_pass_during_an_outage(m):
    deploy = Deploy(m["a"], "api", watch="1s").end_command()
    wait_until("it ends", lambda: m["shop"].many(API + "status/500", 8) and not deploy.process.alive(), every=0.2)
    assert "(the other instances: 100.0%)" in deploy.exits(11)
    assert m["a"].weft("undrain", "api").returncode == 0


def test_an_outage_and_a_failed_deploy_are_no_baseline(m):
    host, url = m.host("relapse"), "http://relapse:8001/"
    start(host.service("relapse", 8001, protocol="http").join(), "solo")
    m.wait_service(m["shop"], url)
    m["shop"].many(url, 100)
    m["shop"].many(url + "status/500", 200)

    def fail_a_third():
        m["shop"].many(url, 16)
        return m["shop"].many(url + "status/500", 8)

    for _ in range(2):
        deploy = Deploy(host, "relapse", watch="5s").end_command().says("healthy")
        wait_until("it ends", lambda d=deploy: fail_a_third() and not d.process.alive(), every=0.2)
        assert "(before the deploy: 0%)" in deploy.exits(11)
        Deploy(host, "relapse").end_command().exits()


def test_a_repair_that_has_served_well_is_the_baseline(m):
    host, url = m.host("repair"), "http://repair:8001/"
    start(host.service("repair", 8001, protocol="http").join(), "solo")
    m.wait_service(m["shop"], url)
    m["shop"].many(url, 30)
    m["shop"].many(url + "status/500", 10)
    Deploy(host, "repair").end_command(1).exits(9)
    Deploy(host, "repair").end_command().exits()
    m["shop"].many(url, 100)
    deploy = Deploy(host, "repair", watch="1s").end_command()
    assert "(before the deploy: 0%)" in deploy.exits()


def test_the_turn_of_a_killed_deploy_ends(m):
    first = Deploy(m["a"], "api").says()
    second = Deploy(m["b"], "api").end_command().says("waiting for a")
    first.process.kill()
    second.exits()


def test_a_killed_deploy_does_not_start_a_second_probe(m):
    a = m["a"]
    for _ in range(3):
        deploy = Deploy(a, "solo").says()
        ended = a.agent.text().count("phase=ended")
        os.kill(a.agent.pid, signal.SIGSTOP)
        deploy.process.kill()
        time.sleep(1.2)  # the deploy's next step and the check become due in one turn
        os.kill(a.agent.pid, signal.SIGCONT)
        wait_until("it ends", lambda n=ended: not a.agent.alive() or a.agent.text().count("phase=ended") > n)
        assert a.agent.alive() and health(a, "solo") == "healthy"


def test_instances_that_are_out_count_for_deploy_and_drain(m):
    a, b = m["a"], m["b"]
    assert b.weft("drain", "api", "--deadline", "1s").returncode == 0
    assert "out of use on b" in Deploy(a, "api", "--timeout", "1s").exits(8)
    Deploy(a, "api", "--max-unavailable", "2").end_command().exits()
    assert a.weft("drain", "api", "--keep-last").returncode == 5
    assert m.control.weft("host", "drain", "a", "--keep-last").returncode == 5
    assert m["shop"].http(API).status == 200
    assert a.weft("drain", "api", "--no-wait").returncode == 0
    b.apps["api"].stop()
    assert b.weft("undrain", "api", "--timeout", "1s").returncode == 8
    assert a.weft("undrain", "api").returncode == 0 and m["shop"].http(API).status == 200
    start(b, "api")
    m.wait_apps(m["shop"], API, "a", "b")


def test_a_spare_colour_is_not_down(m):
    host = m.host("f")
    start(host, "api")
    for colour, port in (("blue", 8000), ("green", 8001)):
        host.service("site", port, file=colour, instance=colour, service_port=8000, version="v1")
    host.join().settle()
    m.host("g").service("site", 8000, version="v2").join().settle()
    assert host.weft("drain", "site@green").stderr == ""
    Deploy(host, "site@blue", "--timeout", "20s").end_command().exits()
    assert host.weft("drain", "site@blue", "--no-wait").stderr == ""


def test_the_last_instance_that_a_route_needs_is_kept(m):
    def label(host, version):
        return host.service("split", 8000, protocol="http", version=version)

    def split(**weights):
        route = [{"destination": {"host": "split", "subset": v}, "weight": w} for v, w in weights.items()]
        m.apply(rule("VirtualService", "split", hosts=["split"], http=[{"route": route}]))

    old, new = m.host("old"), m.host("new")
    for host, version in ((old, "v1"), (new, "v2")):
        start(label(host, version).join(), "api")
    subsets = [{"name": v, "labels": {"version": v}} for v in ("v1", "v2")]
    m.apply(rule("DestinationRule", "split", host="split", subsets=subsets))
    split(v1=50, v2=50)
    m.wait_apps(m["shop"], "http://split:8000/", "old", "new")
    for done in (old.weft("drain", "split", "--keep-last"), m.control.weft("host", "drain", "old", "--keep-last")):
        assert done.returncode == 5 and "serves the subset v1 of default/split" in done.stderr
    Deploy(old, "split").end_command().exits()
    relabelling = Deploy(old, "split").says()
    assert label(old, "v2").weft("agent", "reload").returncode == 0
    assert "has left the subset v1 of default/split" in relabelling.end_command().exits(11)
    assert label(old, "v1").weft("agent", "reload").returncode == 0
    Deploy(old, "split").end_command().exits()
    label(old, "v2")
    assert "not run: its new labels would leave the subset v1" in Deploy(old, "split").exits(5)
    split(v1=0, v2=100)
    Deploy(old, "split").end_command().exits()
    done = old.weft("drain", "split", "--keep-last", "--no-wait")
    assert (done.returncode, done.stderr) == (0, "")
    m.delete("virtualservice", "split")


def test_callers_by_address_are_named_and_a_scrape_is_left_out(m):
    host = m.host("direct").service("direct", 8000, protocol="http")
    start(host.join(), "api")
    m.wait_service(m["shop"], "http://direct:8000/")
    url, named = f"http://{host.ip4}:8000/", "calls direct by address"
    deploy = Deploy(host, "direct", watch="1s").end_command()

    def scrape():
        return m["shop"].http(url + "status/500", headers={"x-prometheus-scrape-timeout-seconds": "10"})

    wait_until("it ends", lambda: scrape() and not deploy.process.alive(), every=0.1)
    assert named not in deploy.exits()
    m["shop"].http(url)
    wait_until("it is counted", lambda: m.api("POST", "/v1/hosts/direct/drain?dryRun")[1]["bypassed"], every=0.5)
    assert named in Deploy(host, "direct").end_command().exits()
    for done in (host.weft("drain", "direct", "-d", "0s"), m.control.weft("host", "drain", "direct", "--no-wait")):
        assert done.returncode == 0 and named in done.stderr and "weft/calls-by-address" in done.stderr


def test_the_watch_begins_when_callers_know_and_keeps_its_turn(m):
    first = Deploy(m["a"], "api", watch="1s").says()
    second = Deploy(m["b"], "api").says("waiting for a")
    with paused(m.server_process):
        start(m["a"], "api", ALWAYS="/status/500")
        first.end_command().says("waiting for a server to tell callers")
        time.sleep(5)  # a report times out
        assert first.process.alive()
    watch_calls(first, m["shop"], API).exits(11)
    assert "command runs" not in second.exits(5)
    start(m["a"], "api")
    Deploy(m["a"], "api").end_command().exits()
    m.wait_apps(m["shop"], API, "a", "b")


def test_a_turn_outlasts_a_restart_of_the_server_while_its_host_is_silent(m):
    first = Deploy(m["a"], "api", watch="10m").end_command().says("healthy")
    second = Deploy(m["b"], "api").says("waiting for a")
    turns = m["b"].agent.text().count("phase=telling")
    with paused(m["a"].agent):
        m.server_process.stop()
        m.start_server()
        time.sleep(5)  # beyond the time in which a new server gives no turn
        assert m["b"].agent.text().count("phase=telling") == turns
    Deploy(m["a"], "api", "--force").end_command().exits()
    first.exits(5)
    second.end_command().exits()


@pytest.mark.takes_long
def test_a_deploy_that_cannot_be_watched_fails(m):
    deploy = Deploy(m["a"], "api", "--timeout", "5s", watch="1s").says()
    with paused(m.server_process):
        assert "it was not watched" in deploy.end_command().exits(3)
    m.wait_synced()
    assert m["a"].weft("undrain", "api").returncode == 0
    m.wait_apps(m["shop"], API, "a", "b")


@pytest.mark.takes_long
def test_a_build_that_stays_slow_is_stopped(m):
    host = m.host("slow").service("slow", 8000, protocol="http")
    start(host.join(), "api")
    start(m.host("fast").service("slow", 8000, protocol="http").join(), "api")
    m.wait_apps(m["shop"], "http://slow:8000/", "slow", "fast")
    deploy = Deploy(host, "slow", watch="3s").says()
    start(host, "api", ALWAYS="/delay/0.5")
    deploy.end_command()
    wait_until("it ends", lambda: m["shop"].many("http://slow:8000/", 8) and not deploy.process.alive(), 200)
    assert "ms at the other instances" in deploy.exits(11)


def test_a_dead_instance_fails_calls_unless_a_rule_waits_for_it(m):
    a = m["a"]
    retries = {"attempts": 1000, "backoff": "20ms", "retryOn": "connect-failure"}
    route = {"route": [{"destination": {"host": "solo"}}]}
    routes = [
        {"match": [{"uri": {"exact": "/patient"}}], "retries": retries, **route},
        {"match": [{"uri": {"exact": "/limited"}}], "retries": retries, "timeout": "0.2s", **route},
        route,
    ]
    m.apply(rule("VirtualService", "solo", hosts=["solo"], http=routes))
    a.apps["solo"].stop()
    refused = call(m, SOLO + "patient")
    m.wait_service(m["shop"], SOLO, good=lambda answer: "no healthy upstream" in answer.body)
    unhealthy = call(m, SOLO + "patient")
    assert m["shop"].http(SOLO + "limited").status == 504
    start(a, "solo")
    assert is_answered(refused) and is_answered(unhealthy)
    m.delete("virtualservice", "solo")


def test_a_refused_call_goes_to_another_instance_despite_its_hash(m):
    hosts = [m.host(name).service("sticky", 8000, protocol="http") for name in "cd"]
    start(hosts[0], "api")
    for host in hosts:
        host.join()
    policy = {"loadBalancer": {"consistentHash": {"httpHeaderName": "x-user"}}, "outlierDetection": {"interval": "9s"}}
    m.apply(rule("DestinationRule", "sticky", host="sticky", trafficPolicy=policy))
    wait_until("it resolves", lambda: m["shop"].http("http://sticky:8000/").status)
    assert {m["shop"].http("http://sticky:8000/", headers={"x-user": f"{n}"}).status for n in range(20)} == {200}


ONE_REQUEST = """
import socket, threading
def serve(c):
    c.recv(65536)
    c.sendall(b"HTTP/1.1 200 OK\\r\\ncontent-length: 0\\r\\n\\r\\n")
    c.recv(1, socket.MSG_PEEK)
    c.close()
s = socket.create_server(("", 8003))
while True:
    threading.Thread(target=serve, args=(s.accept()[0],)).start()
"""


def test_a_post_is_not_lost_on_an_idle_connection_that_nobody_reads(m):
    m.host("e").app("once", 8003, "-c", ONE_REQUEST).service("once", 8003, protocol="http").join()
    m.wait_service(m["shop"], "http://once:8003/")
    assert {m["shop"].http("http://once:8003/", method="POST").status for _ in range(10)} == {200}


def test_the_identity_of_other_programs_is_told_and_stands_in_a_file(m):
    data = m.host("data").join()
    file = data.config / "identity.ini"
    assert "call as the host" in data.said_by_join
    for name, port in (("db", 5432), ("cache", 6379)):
        assert "call as service default/db" in data.weft("service", "add", name, f"port={port}").stdout
        assert file.exists() == (name == "cache")
    assert "/sa/db\n" in m.control.weft("describe", "host", "data").stdout
    assert "other programs call as this service on data" in m.control.weft("describe", "service", "db").stdout
    assert "give a job its own identity" in m.control.weft("allow", "host:data", "api", "--force").stderr
    data.agent.stop()
    (data.state / "agent/default-caller.json").unlink()
    assert data.start_agent().status()["callsAs"].endswith("/sa/db")
    for value, code, account in (("cache", 0, "cache"), ("No Name", 4, "cache"), ("host", 0, "host-")):
        file.write_text(f"[identity]\r\ncalls_as = {value}\r\n")
        assert data.weft("agent", "reload").returncode == code
        assert f"/sa/{account}" in data.status()["callsAs"]


def test_a_member_is_told_from_a_server(m):
    done = m["shop"].weft("server", "init")
    assert done.returncode == 5 and "member of a mesh" in done.stderr and not (m["shop"].config / "server.ini").exists()
    m.control.join()
    assert m["shop"].http(API + "status/507").status == 507
    wait_until("the server lists the mesh's failures", lambda: " 507 " in m.control.weft("failures").stdout)


def test_the_audit_log_has_each_deploy_once_even_if_no_server_was_there(m):
    a, began = m["a"], m.api("GET", "/v1/audit?limit=1")[1]["items"][0]["n"]

    def rows():
        items = json.loads(m.control.weft("get", "audit", "--action", "deploy", "-o", "json").stdout)["items"]
        mine = [r for r in sorted(items, key=lambda r: r["n"]) if r["n"] > began and r["actor"].endswith("by ann")]
        return [(r["actor"].split(" pid ")[0], r["object"], r["verdict"], r.get("message", "")) for r in mine]

    def deploy(command):
        return a.weft("deploy", "solo", "--watch", "0s", "--force", "--", command, env={"SUDO_USER": "ann"}).returncode

    good = ("host a: uid 0 (root)", "default/solo", "ok", "")
    failed = (*good[:2], "failed", "exit code 9: the command exited with code 1")
    assert deploy("false") == 9 and rows() == [failed]
    m.server_process.stop()
    try:
        assert deploy("true") == 0
        a.agent.stop()
        a.start_agent()
    finally:
        m.start_server()
    wait_until("the row has come", lambda: rows() == [failed, good], every=0.5)
    m.wait_synced()
    assert deploy("true") == 0 and rows() == [failed, good, good]


def test_the_audit_log_tells_how_a_deploy_has_ended_without_a_verdict(m):
    a = m["a"]

    def is_logged(verdict):
        items = json.loads(m.control.weft("get", "audit", "--action", "deploy", "-o", "json").stdout)["items"]
        return [r["verdict"] for r in items if f" pid {deploy.process.pid}" in r["actor"]] == [verdict]

    deploy = Deploy(a, "solo").says()
    deploy.process.kill()
    wait_until("it is interrupted", lambda: is_logged("interrupted"), every=0.2)
    deploy = Deploy(a, "solo", watch="10m").end_command().says("healthy")
    Deploy(a, "solo", "--force").end_command().exits()
    wait_until("it is replaced", lambda: is_logged("replaced"), every=0.2)
    other = Deploy(m["b"], "api").says()
    deploy = Deploy(a, "api").says("waiting for b")
    deploy.process.kill()
    wait_until("it is not run", lambda: is_logged("not run"), every=0.2)
    other.end_command().exits()


def test_the_audit_log_has_each_drain_once_even_if_no_server_was_there(m):
    a, began = m["a"], m.api("GET", "/v1/audit?limit=1")[1]["items"][0]["n"]

    def rows():
        items = json.loads(m.control.weft("get", "audit", "--object", "host a ", "-o", "json").stdout)["items"]
        mine = [r for r in sorted(items, key=lambda r: r["n"]) if r["n"] > began]
        return [(r["action"], r["actor"].endswith("sudo by ann"), r.get("message", "")) for r in mine]

    def as_ann(*words):
        return a.weft(*words, "--no-wait", env={"SUDO_USER": "ann"}).returncode

    assert as_ann("drain", "api", "--reason", "two\nlines") == 2
    assert m.control.weft("host", "drain", "a", "api", "--reason", "new disk", "--no-wait").returncode == 0
    m.server_process.stop()
    try:
        assert as_ann("undrain", "api") == as_ann("drain", "--all", "--reason", "Lüfter") == 0
        a.agent.stop()
        a.start_agent()
        assert as_ann("undrain", "--all") == 0
    finally:
        m.start_server()
    expected = [("host.drain", False, "api: new disk"), ("host.undrain", True, "api")]
    expected += [("host.drain", True, "Lüfter"), ("host.undrain", True, "")]
    wait_until("the rows have come", lambda: rows() == expected, every=0.5)
