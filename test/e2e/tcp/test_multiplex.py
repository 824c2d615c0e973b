"""Calls as streams of kept connections between agents (docs/explanations/agent-connections.md)."""

import json
import textwrap

import pytest
from conftest import APP
from mesh import PYTHON, Capture, Mesh, wait_until

# Sends seeded bytes while it reads their echo, and prints the connections of this host to the echo's host meanwhile.
ECHO = textwrap.dedent(
    """
    import random, socket, subprocess, sys, threading
    text = random.Random(1).randbytes(24_000_000)
    idle, s = socket.create_connection(("echo", 9002)), socket.create_connection(("echo", 9002))
    idle.sendall(b"a")
    assert idle.recv(1) == b"a"
    threading.Thread(target=s.sendall, args=(text,)).start()
    reader = s.makefile("rb")
    assert reader.read(len(text)) == text
    subprocess.run(["ss", "-Htni", "state", "established", "dst", sys.argv[1]])
    s.shutdown(socket.SHUT_WR)
    assert reader.read() == b""
    idle.sendall(b"b")
    assert idle.recv(1) == b"b"
    """
)


@pytest.fixture(scope="module")
def t():
    with Mesh() as mesh:
        mesh.server()
        for name, keys in (("one", {"workers": 4}), ("two", {}), ("plain", {"multiplex": "off"})):
            h = mesh.host(name).settings(**keys)
            for service, port, mode in {"one": [("echo", 9002, "echo")], "plain": [("old", 9002, "echo")]}.get(
                name, []
            ):
                h.service(service, port, protocol="tcp").app(service, port, APP, MODE=mode)
            if name != "plain":
                h.service("banner", 9001, protocol="tcp").app("banner", 9001, APP, NAME=name, MODE="banner")
            h.join(services="echo,banner,old")
        c = mesh.host("client").service("client", 8080).settings(workers=1).join()
        for name in ("echo", "old"):
            wait_until(
                f"{name} answers", lambda name=name: c.tcp(f"{name}:9002", send="a", until="a", timeout=5)["got"] == "a"
            )
        seen = set()
        wait_until("both banners answer", lambda: seen.add(banner(mesh)) or {"220 one", "220 two"} <= seen)
        yield mesh


def banner(t, caller="client"):
    return t[caller].tcp("banner:9001", first=7, timeout=5)["got"]


def handshakes(host):
    return {how: host.metric(f"weft_handshakes_{how}_total") for how in ("full", "resumed")}


def call(t, service, times):
    for _ in range(times):
        got = t["client"].tcp(f"{service}:9002", send="hello", shut=True)
        assert (got["got"], got["how"]) == ("hello", "end")


def test_new_calls_need_no_handshake_and_are_counted(t):
    def opened():
        return t["one"].metric(
            "istio_tcp_connections_opened_total", reporter="destination", destination_service_name="echo"
        )

    call(t, "echo", 1)
    before, counted = handshakes(t["client"]), opened()
    call(t, "echo", 20)
    assert handshakes(t["client"]) == before and before["full"] > 0
    wait_until("each stream is a connection", lambda: opened() >= counted + 20)


def test_a_peer_that_does_not_multiplex_resumes_sessions(t):
    call(t, "old", 2)
    before = handshakes(t["client"])
    call(t, "old", 5)
    assert handshakes(t["client"]) == {"full": before["full"], "resumed": before["resumed"] + 5}


def test_a_bulk_stream_moves_to_a_connection_of_its_own(t):
    done = t["client"].run(PYTHON, "-c", ECHO, f"{t['one'].ip4}:9002")
    assert done.returncode == 0, done.stderr
    sent = sorted(int(word.split(":")[1]) for word in done.stdout.split() if word.startswith("bytes_sent:"))
    assert len(sent) == 2 and sent[1] > 12_000_000 > sent[0], done.stdout


def test_a_changed_policy_applies_to_the_next_stream_and_certificates_are_hidden(t):
    deny = {"selector": {"matchLabels": {"app": "echo"}}, "action": "DENY", "rules": [{}]}
    policy = {
        "apiVersion": "security.istio.io/v1",
        "kind": "AuthorizationPolicy",
        "metadata": {"name": "no"},
        "spec": deny,
    }
    call(t, "echo", 1)
    before, wire = handshakes(t["client"]), Capture(t)
    t.apply(json.dumps(policy))
    try:
        assert t["client"].tcp("echo:9002", send="hello", shut=True)["got"] == ""
    finally:
        t.clear()
    call(t, "echo", 1)
    # Only OpenSSL resumes mutual TLS 1.3.
    how = "resumed" if "OpenSSL" in t["client"].weft("version").stdout else "full"
    assert handshakes(t["client"])[how] > before[how]
    # A resumed handshake has no certificates, but that of a new caller does.
    before = handshakes(t["two"])
    assert t["two"].tcp("echo:9002", send="hello", shut=True)["got"] == "hello"
    assert handshakes(t["two"])["full"] > before["full"]
    assert b"spiffe://" not in wire.stop()


def test_calls_go_on_when_a_kept_connection_was_lost(t):
    call(t, "echo", 1)
    lose = (
        "table inet lose { chain out { type filter hook output priority -400; tcp sport 9002 tcp flags rst drop; }; }"
    )
    assert t["one"].run("nft", "-f", "-", text=lose).returncode == 0
    t["one"].run("ss", "-K", "state", "established", "sport", "9002")
    assert t["one"].run("nft", "delete", "table", "inet", "lose").returncode == 0
    call(t, "echo", 3)


def test_calls_go_on_when_a_firewall_has_forgotten_a_kept_connection(t):
    call(t, "echo", 1)
    kept = t["client"].run("ss", "-Htn", "state", "established", "dst", f"{t['one'].ip4}:9002").stdout
    ports = ", ".join(line.split()[2].rsplit(":", 1)[1] for line in kept.splitlines())
    # Both directions: a retransmission of the other agent would be a sign of life.
    chains = "".join(
        f"chain {hook} {{ type filter hook {hook} priority -400; tcp {own} 9002 tcp {other} {{ {ports} }} drop; }}; "
        for hook, own, other in (("prerouting", "dport", "sport"), ("output", "sport", "dport"))
    )
    assert t["one"].run("nft", "-f", "-", text=f"table inet forgot {{ {chains}}}").returncode == 0
    call(t, "echo", 1)


def test_calls_go_to_another_endpoint_when_an_application_has_stopped(t):
    """Also those of the application's own host, which reach it without a socket of the agent."""
    wait_until("two calls its own instance", lambda: banner(t, "two") == "220 two")
    next(p for p in t["two"].processes if "banner" in p.name).kill()
    assert {banner(t, caller) for caller in ("client", "two") for _ in range(10)} == {"220 one"}


def test_plaintext_in_bulk_passes_whole_and_is_counted(t):
    """The agent splices it."""

    def counted():
        labels = {"destination_service_name": "old", "connection_security_policy": "none"}
        return [t["plain"].metric(f"istio_tcp_{way}_bytes_total", **labels) for way in ("sent", "received")]

    done = t.host("outsider").run(PYTHON, "-c", ECHO.replace('"echo"', repr(t["plain"].ip4)), t["plain"].ip4)
    assert done.returncode == 0, done.stderr
    wait_until("all bytes are counted", lambda: counted() == [24_000_002] * 2)
