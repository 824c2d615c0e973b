"""When calls share a connection, over an emulated link (docs/explanations/agent-connections.md)."""

import concurrent.futures
import contextlib
import re
import socket
import threading

import pytest
import releases
from conftest import APP
from link import Link, set_congestion
from mesh import APPS, PATIENCE, Mesh, binary, wait_until
from peers import H2Caller
from sockets import dial, get

PORT, RPC_PORT = 9002, 9003
WEB = "http://web:8080/"
FAR_MS = 30
WINDOW = 256 << 10


@pytest.fixture(scope="module")
def hosts():
    with Mesh() as mesh:
        mesh.server()
        caller = mesh.host("caller").service("caller", 8080)
        mesh.link = Link(caller)
        for name in ("one", "two"):
            mesh.host(name).service("banner", 9001, protocol="tcp").app("banner", 9001, APP, NAME=name, MODE="banner")
        mesh["one"].service("echo", PORT, protocol="tcp").app("echo", PORT, APP, MODE="echo").settings(workers=4)
        for host in (caller, mesh["one"]):
            set_congestion(host, "reno")  # the others are slow to trust a path whose round trip has grown
        mesh["one"].service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
        mesh["one"].service("rpc", RPC_PORT, protocol="http2").app("rpc", RPC_PORT, APPS / "peers.py")
        mesh["one"].join(services="echo,banner,web,rpc")
        mesh["two"].join(services="banner")
        caller.settings(workers=1).join()
        mesh.address = wait_until("the name resolves", lambda: caller.resolve("echo"))[0]
        wait_until("the other name resolves", lambda: caller.resolve("banner"))
        mesh.rpc = wait_until("the third name resolves", lambda: caller.resolve("rpc"))[0]
        mesh.wait_service(caller, WEB)
        yield mesh


def restart(host, program=None):
    host.agent.kill()  # it would wait for connections that the firewall has forgotten
    host.agent = host.start("agent", program or binary(), "agent", "run")
    host.wait_ready()


@pytest.fixture
def t(hosts):
    """The caller's agent knows nothing of the path, and `t.sessions` are closed afterwards."""
    hosts.link.restore()
    restart(hosts["caller"].settings(workers=1))
    with contextlib.ExitStack() as hosts.sessions:
        yield hosts
        hosts.link.restore()


def echo(s, size=1):
    s.sendall(b"x" * size)
    with s.makefile("rb") as reader:
        assert reader.read(size) == b"x" * size


def session(t):
    s = t.sessions.enter_context(dial(t["caller"], t.address, PORT))
    echo(s)
    return s


def connections(t):
    """{local port: bytes sent} of the connections between the agents."""
    out = t["caller"].run("ss", "-HtniO", "state", "established", "dst", f"{t['one'].ip4}:{PORT}").stdout
    found = re.findall(r":(\d+) +\S+:\d+ .*?bytes_sent:(\d+)", out)
    return {int(port): int(sent) for port, sent in found}


def bytes_in_flight(host, port):
    out = host.run("ss", "-HtniO", f"( sport = :{port} or dport = :{port} ) and not dst 127.0.0.0/8").stdout
    return max((int(mss) * int(n) for mss, n in re.findall(r" mss:(\d+).* unacked:(\d+)", out)), default=0)


def http2_caller(t):
    with concurrent.futures.ThreadPoolExecutor(1, initializer=t["caller"].enter) as thread:
        caller = thread.submit(H2Caller, (t.rpc, RPC_PORT)).result()
    t.sessions.callback(caller.close)
    return caller


def watch_timeouts(t):
    """A function for the most retransmissions in a row on the present connections to web, also after their close."""
    to = ("dst", f"{t['one'].ip4}:8080")
    own = [line.split()[2] for line in t["caller"].run("ss", "-Htn", "state", "established", *to).stdout.splitlines()]

    def timeouts():
        found = re.findall(r"(\S+:\d+) +\S+:8080 .*backoff:(\d+)", t["caller"].run("ss", "-HtniO", *to).stdout)
        return max((int(count) for local, count in found if local in own), default=0)

    return timeouts


def await_silence(t, port):
    """Returns the local addresses of the connections to this port."""

    def are_silent():
        out = t["caller"].run("ss", "-HtniO", "state", "established", "dst", f"{t['one'].ip4}:{port}").stdout
        silent_ms = min((int(ms) for ms in re.findall(r"last(?:rcv|ack):(\d+)", out)), default=0)
        return silent_ms > 1100 and [line.split()[2] for line in out.splitlines()]

    return wait_until("the connections have been silent", are_silent)


def pauses(t):
    return t["caller"].metric("weft_sharing_pauses_total")


def shared_sessions(t, count=3):
    sessions = [session(t) for _ in range(count)]
    assert len(connections(t)) == 1 and pauses(t) == 0
    return sessions


def use_until_apart(t, sessions):
    def are_apart():
        before = connections(t)
        with concurrent.futures.ThreadPoolExecutor(len(sessions)) as threads:
            list(threads.map(echo, sessions))
        return sum(sent > before.get(port, 0) for port, sent in connections(t).items()) >= len(sessions)

    wait_until("each session has a connection of its own", are_apart)


def fill_ready(t):
    """Calls on a long path, until one finds its connection there."""
    t.link.set(rtt_ms=FAR_MS)

    def takes_an_earlier_connection():
        before, s = connections(t), session(t)
        echo(s, 3000)
        return any(sent >= before.get(port, sent) + 3000 for port, sent in connections(t).items())

    wait_until("a call takes a connection that was kept ready", takes_an_earlier_connection)


def test_calls_on_a_long_path_do_not_share(t):
    t.link.set(rtt_ms=FAR_MS)
    sessions = [session(t) for _ in range(3)]
    assert len(connections(t)) >= 3 and pauses(t) == 1
    use_until_apart(t, sessions)


@pytest.mark.parametrize("trouble", [{"loss_percent": 10}, {"rtt_ms": 80}], ids=["loss", "delay"])
def test_sessions_move_apart_when_the_path_gets_worse(t, trouble):
    sessions = shared_sessions(t)
    t.link.set(**trouble)
    wait_until("sharing pauses", lambda: [echo(s) for s in sessions] and pauses(t))
    t.link.restore()
    use_until_apart(t, sessions)


def test_small_calls_leave_a_connection_that_carries_large_ones(t):
    sessions = shared_sessions(t)

    def call_large():
        with session(t) as s:
            echo(s, 60_000)
        return pauses(t)

    wait_until("sharing pauses", call_large)
    use_until_apart(t, sessions)


def test_a_packet_above_the_mtu_of_the_path_stops_no_shared_connection(t):
    large, small, _ = shared_sessions(t)
    t.link.set(mtu=1280)
    echo(large, 20_000)
    echo(small)


@pytest.mark.parametrize("keep", [shared_sessions, fill_ready], ids=["shared", "ready"])
def test_a_call_dials_again_within_its_connect_timeout_when_a_firewall_has_forgotten_the_flow(t, keep):
    t.apply(
        "apiVersion: networking.istio.io/v1\nkind: DestinationRule\nmetadata: {name: echo}\n"
        "spec: {host: echo, trafficPolicy: {connectionPool: {tcp: {connectTimeout: 3s}}}}"
    )
    try:
        keep(t)
        t.link.forget_flows()
        session(t)
    finally:
        t.link.set(rejects=1)  # ends the forgotten connections
        t.sessions.close()
        t.clear()


@pytest.mark.parametrize("multiplex", ["on", "off"])
@pytest.mark.parametrize("method", ["GET", "POST"])
def test_a_request_does_not_wait_on_a_pooled_connection_that_a_firewall_has_forgotten(t, multiplex, method):
    restart(t["caller"].settings(workers=1, multiplex=multiplex))
    assert t["caller"].http(WEB).status == 200
    await_silence(t, 8080)
    t.link.forget_flows()
    assert [t["caller"].http(WEB, method=method).status for _ in range(2)] == [200, 200]


def test_a_new_http2_client_has_a_silent_connection_confirmed_or_replaced(t):
    assert http2_caller(t).ask("POST", "/", "rpc").status == 200
    first = await_silence(t, RPC_PORT)
    assert http2_caller(t).ask("POST", "/", "rpc").status == 200
    assert await_silence(t, RPC_PORT) == first
    t.link.forget_flows()
    assert http2_caller(t).ask("POST", "/", "rpc").status == 200


def test_a_request_on_a_pooled_connection_waits_while_the_whole_path_is_down(t):
    with dial(t["caller"], t["caller"].resolve("web")[0], 8080) as s, concurrent.futures.ThreadPoolExecutor(
        1
    ) as thread:
        assert get(s, "web:8080") == 200
        timeouts = watch_timeouts(t)
        with t.link.outage():
            status = thread.submit(get, s, "web:8080")
            wait_until("the request has been sent again twice", lambda: timeouts() >= 2)
            assert t["caller"].metric("weft_attempts") == 1 and not status.done()
        assert status.result() == 200


@pytest.mark.parametrize("multiplex", ["on", "off"])
def test_a_put_is_not_repeated_while_its_first_copy_can_still_arrive(t, multiplex):
    restart(t["caller"].settings(workers=1, multiplex=multiplex))
    with dial(t["caller"], t["caller"].resolve("web")[0], 8080) as s:
        assert get(s, "web:8080") == 200
        timeouts = watch_timeouts(t)
        with t.link.outage():
            s.sendall(b"PUT / HTTP/1.1\r\nHost: web:8080\r\nContent-Length: 0\r\n\r\n")
            wait_until("a new connection will be faster than the next retransmission", lambda: timeouts() >= 3)
        assert s.recv(12) == b"HTTP/1.1 200"
        assert timeouts() == 0


@pytest.mark.parametrize("rtt_ms, expected", [(0, 1), (FAR_MS, 3)])
def test_http2_clients_share_a_connection_only_on_a_short_path(t, rtt_ms, expected):
    t.link.set(rtt_ms=rtt_ms)
    for _ in range(3):
        caller = http2_caller(t)
        for _ in range(2):
            stream = caller.open("POST", "/echo", "rpc", end=False)
            while not caller.answers[stream].status:
                caller.turn()
    out = t["caller"].run("ss", "-Htn", "state", "established", "dst", f"{t['one'].ip4}:{RPC_PORT}").stdout
    assert len(out.splitlines()) == expected


def test_http2_between_agents_passes_a_path_with_a_small_mtu(t):
    t.link.set(mtu=1280)
    assert len(http2_caller(t).ask("GET", "/bytes/20000", "rpc").body) == 20000


def test_a_connection_that_was_kept_ready_obeys_a_later_policy(t):
    fill_ready(t)
    t.apply(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: nobody}\n"
        "spec: {selector: {matchLabels: {app: echo}}, action: DENY, rules: [{}]}"
    )
    try:
        assert t["caller"].tcp(f"echo:{PORT}", send="hello", shut=True)["got"] == ""
    finally:
        t.clear()


def test_a_connection_that_was_kept_ready_is_not_used_when_the_application_has_stopped(t):
    def banners():
        return {t["caller"].tcp("banner:9001", first=7, timeout=PATIENCE)["got"] for _ in range(8)}

    def is_ready():
        return banners() and t["caller"].run("ss", "-Htn", "state", "established", "dst", t["two"].ip4).stdout

    t.link.set(rtt_ms=FAR_MS)
    wait_until("a connection to the second host is ready", is_ready)
    t["two"].apps["banner"].kill()
    assert banners() == {"220 one"}


def test_many_sessions_use_a_connection_for_each_worker_of_the_called_agent(t):
    for _ in range(24):
        session(t)
    assert len(connections(t)) == 4 and pauses(t) == 0


def replace(t):
    """Starts another agent on the called host, and returns whether the old one gave up waiting for moves."""
    old = t["one"].agent
    before = len(old.text())
    t["one"].start_agent("--replace", ready=False)
    t.sessions.callback(old.kill)
    wait_until("the new agent has taken over", lambda: "took over" in t["one"].agent.text()[before:])
    return "have not moved in time" in old.text()[before:]


def test_sessions_get_their_own_connections_when_the_called_agent_restarts(t):
    def talk(s):
        count = 0
        while not is_replaced.is_set():
            count += 1
            s.sendall(b"%16d" % count)
            assert s.recv(16, socket.MSG_WAITALL) == b"%16d" % count

    sessions, is_replaced = [session(t) for _ in range(20)], threading.Event()
    assert len(connections(t)) <= 4
    sessions[-1].sendall(b"unread")
    with concurrent.futures.ThreadPoolExecutor(2) as threads:
        talks = threads.map(talk, sessions[:2])
        try:
            replace(t)
        finally:
            is_replaced.set()
        list(talks)
    assert sessions[-1].recv(6) == b"unread"
    use_until_apart(t, sessions)


def test_a_restart_ends_although_its_callers_cannot_move_their_sessions(t):
    sessions = shared_sessions(t)
    with t.link.outage():
        assert replace(t)
    for s in sessions:
        echo(s)


def test_the_window_of_a_stream_that_cannot_move_grows(t):
    def until_shut(step):
        with contextlib.suppress(OSError):
            while step():
                pass

    (s,) = shared_sessions(t, 1)
    replace(t)
    t.link.set(rtt_ms=200)
    for step in (lambda: s.send(bytes(WINDOW)), lambda: s.recv(WINDOW)):
        threading.Thread(target=until_shut, args=(step,), daemon=True).start()
    try:
        wait_until("two first windows are in flight", lambda: bytes_in_flight(t["caller"], PORT) > 2 * WINDOW)
    finally:
        t.link.restore()
        s.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("sender", ["caller", "one"])
def test_the_window_of_an_http2_stream_grows_on_a_long_path(t, sender):
    size = 3 << 20
    t.link.set(rtt_ms=100)
    request = ("POST", "/", "rpc", (), bytes(size)) if sender == "caller" else ("GET", f"/bytes/{size}", "rpc")
    caller, seen = http2_caller(t), threading.Event()

    def transfer():  # one stream at a time, because the peak of a single one can fall between two samples
        while not seen.is_set():
            answer = caller.ask(*request)
            assert (answer.json()["length"] if sender == "caller" else len(answer.body)) == size

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        transfers = thread.submit(transfer)
        try:
            wait_until("more than the first window is in flight", lambda: bytes_in_flight(t[sender], RPC_PORT) > WINDOW)
        finally:
            seen.set()
            transfers.result()


@pytest.mark.parametrize("method, status", [("GET", 200), ("POST", 503)])
def test_an_http2_connection_that_a_firewall_has_forgotten_is_replaced(t, method, status):
    caller = http2_caller(t)
    assert caller.ask("GET", "/", "rpc").status == 200
    t.link.forget_flows()
    assert caller.ask(method, "/", "rpc").status == status
    assert caller.ask(method, "/", "rpc").status == 200


@pytest.mark.takes_long
@pytest.mark.parametrize("older", ["caller", "one"])
def test_an_agent_of_the_last_release_works_beside_this_one(t, older):
    restart(t[older], releases.program_of(releases.LAST))
    try:
        wait_until("a call passes", lambda: t["caller"].tcp(f"echo:{PORT}", send="a", shut=True)["got"] == "a")
        sessions = [session(t) for _ in range(3)]
        assert len(connections(t)) == 1
        t.link.set(rtt_ms=80)
        for _ in range(10):
            for s in (sessions[0], session(t)):
                echo(s, 50_000)
        assert len(connections(t)) > 1
        assert not replace(t)
        for s in sessions:
            echo(s)
        assert not any(t[name].metric("weft_problems", code="multiplexing") for name in ("caller", "one"))
    finally:
        t.link.restore()
        t.sessions.close()
        restart(t[older])
