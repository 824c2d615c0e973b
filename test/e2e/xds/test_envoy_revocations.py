"""Real Envoys refuse hosts that were ejected or removed or have lost a grant, as callee and as caller, and drain the
listeners that may have a connection with one. Those hosts do not hear of it, like machines in other hands."""

import contextlib
import json
import re
import shutil
import socket
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import clocks
import pytest
from envoy import APIS, NO_DRAIN, Envoy
from fixtures.envoy_hosts import behind_envoy, document, listener, make_certificate
from fixtures.http2 import frame
from held import END_HEADERS, GRPC_PATH, HEADERS, Held
from jwt import Issuer
from mesh import APP, PATIENCE, PORT, PYTHON, ROOT, Mesh, wait_until

ECHO = 9100
MEMBERS = ("ejected", "removed", "revoked", "friend")
RECONNECT = "Envoy on db drains the listeners that may have a connection with the host; allowed streams there"
SLOW = "may keep a refused stream for ten minutes"
each_api = pytest.mark.parametrize(
    "api", [a if a == "grpc" else pytest.param(a, marks=pytest.mark.takes_long) for a in APIS]
)


def member(m, name, **more):
    """It offers an echo under its own name, and calls as that service."""
    host = m.host(name).service(name, ECHO, protocol="tcp").app(name, ECHO, APP, MODE="echo")
    return host.join(services=name, **more)


def pinned(host):
    """A name that leads to the host's agent, also once its endpoint is withdrawn."""
    name, identity = f"{host.name}.test", f"spiffe://cluster.local/ns/default/sa/{host.name}"
    port = {"number": ECHO, "name": "tcp", "protocol": "TCP"}
    entry = {"hosts": [name], "ports": [port], "resolution": "STATIC", "location": "MESH_INTERNAL"}
    entry |= {"endpoints": [{"address": host.ip4, "serviceAccount": host.name}], "subjectAltNames": [identity]}
    rule = {"host": name, "trafficPolicy": {"tls": {"mode": "ISTIO_MUTUAL"}}}
    return document("ServiceEntry", f"pinned-{host.name}", entry) + document("DestinationRule", host.name, rule)


def start_envoy(m, api="grpc", flags=NO_DRAIN, callees=()):
    """It serves db, and calls the first callee at port 9001 of loopback."""
    host = behind_envoy(m.host("db"), "db", ECHO, "tcp", "echo")
    for port, callee in enumerate(callees, 9001):
        listener(host, callee.name, f"127.0.0.1:{port}", f"{callee.name}.test:{ECHO}")
        m.apply(pinned(callee), sync=False)
    envoy = Envoy(host.join(start=False), api, flags)
    envoy.wait()
    return envoy


def cut_off(host):
    rule = f"type filter hook output priority -300; tcp dport {PORT} drop;"
    back = f"type filter hook input priority -300; tcp sport {PORT} drop;"
    done = host.run("nft", "-f", "-", text=f"table inet cut {{\nchain o {{ {rule} }}\nchain i {{ {back} }}\n}}")
    assert done.returncode == 0, done.stderr


def connect(host, address="db", port=ECHO):
    if address.isalpha():
        address = wait_until(f"{address} resolves", lambda: host.resolve(address))[0]
    with ThreadPoolExecutor(1, initializer=host.enter) as thread:
        return thread.submit(socket.create_connection, (address, port), PATIENCE).result()


def echoes(connection):
    with contextlib.suppress(ConnectionError):
        connection.sendall(b"a")
        return connection.recv(1) == b"a"
    return False


def reaches(*where):
    # The reset of a refusal can arrive before connect() has returned.
    with contextlib.suppress(ConnectionResetError), connect(*where) as connection:
        return echoes(connection)
    return False


def hold(stack, *where):
    wait_until(f"{where[0].name} reaches {where[1:]}", lambda: reaches(*where))
    connection = stack.enter_context(connect(*where))
    assert echoes(connection)
    return connection


def run(m, *words):
    done = m.control.weft(*words)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def until(envoy, what, probe):
    wait_until(what, lambda: envoy.settle() is None and probe())


@each_api
def test_a_revoked_host_is_refused_both_ways_and_only_its_removal_drains_nothing(api):
    with Mesh() as m, contextlib.ExitStack() as stack:
        m.server()
        outside, members = m.host("outside"), [member(m, name) for name in MEMBERS]
        envoy = start_envoy(m, api, callees=members)
        ways = {(h.name, "calls"): (h,) for h in members} | {"plaintext": (outside, envoy.host.ip4)}
        ways |= {(h.name, "is called"): (envoy.host, "127.0.0.1", port) for port, h in enumerate(members, 9001)}
        for host, words in zip(
            members, (["eject", "ejected"], ["remove", "removed"], ["revoke", "revoked", "revoked"])
        ):
            held = {way: hold(stack, *where) for way, where in ways.items()}
            lost = [ways.pop((host.name, way)) for way in ("calls", "is called")]
            drains = words[0] != "remove"
            cut_off(host)
            said = run(m, "host", *words)
            assert (RECONNECT in said) == drains != ("to end them: weft host eject removed" in said)
            until(envoy, f"{host.name} is refused", lambda lost=lost: not any(reaches(*where) for where in lost))
            ended = {way for way in held if drains and (way[1] == "calls" or way[0] == host.name)}
            until(envoy, "they have ended", lambda held=held, ended=ended: not any(echoes(held[w]) for w in ended))
            assert {way for way in held if not echoes(held[way])} == ended
            assert all(reaches(*where) for where in ways.values())
        assert "Envoy" not in m.control.weft("status").stdout
        run(m, "host", "grant", "revoked", "revoked")
        until(envoy, "the grant is back", lambda: reaches(m["revoked"]))


def test_a_kept_connection_of_a_removed_host_gets_no_further_request():
    with Mesh() as m:
        m.server()
        gone, friend = (m.host(name).join() for name in ("removed", "friend"))
        envoy = Envoy(behind_envoy(m.host("api"), "api").join(start=False), flags=NO_DRAIN)
        for host in gone, friend:
            m.wait_service(host, "http://api:8080/")
        cut_off(gone)
        run(m, "host", "remove", "removed")
        assert envoy.settle() is None
        wait_until("it is refused", lambda: gone.http("http://api:8080/").status == 403)
        assert gone.http("http://api:8080/").status != 200 and friend.http("http://api:8080/").status == 200


def hold_call(stack, host, callee):
    """A gRPC stream with the host's key, on a connection that ignores a GOAWAY."""
    tls = ssl._create_unverified_context()
    tls.load_cert_chain(*(next(host.state.rglob(f"svid-default.{host.name}.{end}")) for end in ("crt", "key")))
    call = Held(host, "gRPC", callee.ip4, 20000, "api", tls)
    stack.enter_context(call.socket)
    return call


def takes_another_call(envoy, call):
    before = envoy.stats("inbound.*upstream_rq_total")
    fields = {":method": "POST", ":scheme": "http", ":authority": "api", ":path": GRPC_PATH}
    block = "".join(f"\0{chr(len(key))}{key}{chr(len(value))}{value}" for key, value in fields.items())
    call.socket.sendall(frame(HEADERS, END_HEADERS, 3, block.encode()))
    assert call.carries(b"the first stream goes on")
    return envoy.stats("inbound.*upstream_rq_total") != before


def test_the_expiry_of_a_certificate_gives_a_kept_connection_no_access_back():
    with Mesh() as m, contextlib.ExitStack() as stack:
        clock = clocks.Clock(m.dir)
        m.host("control").env.update(clock.env)
        m.server()
        members = [member(m, name).settle() for name in MEMBERS]
        for host in members:
            host.agent.stop()
        api = behind_envoy(m.host("api"), "api", 20000, "grpc", None)
        api.start("streams", PYTHON, ROOT / "test/apps/stream_server.py", "127.0.0.1", "19999-20000")
        wait_until("it listens", lambda: api.listens(20000))
        m.apply(document("PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}}), sync=False)
        clock.pass_time(hours=7 * 24 - 0.1)
        api.env.update(clock.env)
        envoy = Envoy(api.join(start=False), flags=NO_DRAIN)
        envoy.wait()
        calls = {host.name: [hold_call(stack, host, api) for _ in range(2)] for host in members}

        def served(n):
            assert envoy.settle() is None
            return [name for name, pair in calls.items() if takes_another_call(envoy, pair[n])]

        run(m, "host", "remove", "removed")
        clock.pass_time(hours=0.2)
        assert served(0) == ["ejected", "revoked", "friend"]
        certificate = next(m["removed"].state.rglob("svid-default.removed.crt"))
        serial = subprocess.check_output(["openssl", "x509", "-noout", "-serial", "-in", certificate], text=True)
        serial = serial.strip().removeprefix("serial=").lower().lstrip("0")
        assert serial in json.dumps(envoy.wait())
        clock.pass_time(hours=3)
        wait_until("its serial number is gone", lambda: serial not in json.dumps(envoy.wait()))
        for _ in range(3):  # Envoy's worker must wake to see the time, for each of two GOAWAYs
            assert all(call.carries(b"awake") for pair in calls.values() for call in pair)
            clock.advance(10_000)
        assert served(1) == []
        for words in ("revoke", "revoked", "revoked"), ("eject", "ejected"):
            run(m, "host", *words)
            wait_until("its stream ends", lambda name=words[1]: not calls[name][0].carries(b"still"))


def reaches_with_root(host, callee):
    """With a chain that ends in the root as it was signed, which excludes nobody."""
    chain, key = (next(host.state.rglob(f"svid-default.{host.name}.{end}")) for end in ("crt", "key"))
    (host.dir / "chain.crt").write_text(chain.read_text() + (host.mesh.control.state / "ca/root.crt").read_text())
    tls = ssl._create_unverified_context()
    tls.load_cert_chain(host.dir / "chain.crt", key)
    tls.set_alpn_protocols(["istio"])
    with contextlib.suppress(ssl.SSLError, ConnectionError), tls.wrap_socket(connect(callee, callee.ip4)) as connection:
        return echoes(connection)
    return False


def save(m, how):
    saved = m.control.dir / "saved"
    if how == "restore":
        run(m, "backup", saved)
    else:
        m.server_process.stop()
        shutil.copytree(m.control.state, saved)
        m.start_server()
    return saved


def go_back(m, how, saved):
    m.server_process.stop()
    if how == "restore":
        (m.control.state / "weft.db").unlink()
        run(m, "restore", saved)
    else:
        shutil.rmtree(m.control.state)
        saved.rename(m.control.state)
    m.start_server()
    run(m, "agree")  # hosts that are cut off cannot report to a restored server


@pytest.mark.parametrize("how", ["restore", "snapshot"])
def test_certificates_that_the_server_has_forgotten_are_refused_too(how):
    with Mesh() as m:
        m.server()
        friend = member(m, "friend")
        thief = member(m, "ejected", start=False)
        envoy = start_envoy(m, callees=[thief, friend])
        saved = save(m, how)
        thief.start_agent()
        revoked = member(m, "revoked")
        lost = [(revoked,), (thief,), (thief, "friend"), (envoy.host, "127.0.0.1", 9001)]
        until(envoy, "all are served", lambda: all(reaches(*where) for where in lost))
        for host in thief, revoked:
            cut_off(host)
        run(m, "host", "revoke", "revoked", "revoked")
        wait_until("an agent knows it", lambda: "revoked certificates changed" in friend.agent.text())
        go_back(m, how, saved)
        wait_until("the agent has returned it", lambda: "was repeated" in m.server_process.text())
        run(m, "agree")  # the agent's stamp attests the lost revocation
        assert envoy.settle(60) is None
        assert all(reaches(*where) for where in lost[1:]) and reaches_with_root(thief, envoy.host)
        assert "accept" not in run(m, "host", "eject", "ejected")
        for where in lost:
            until(envoy, f"{where[0].name} is refused at {where[1:]}", lambda where=where: not reaches(*where))
        assert not reaches_with_root(thief, envoy.host)
        assert reaches(friend) and reaches(envoy.host, "127.0.0.1", 9002)


@pytest.mark.parametrize("how", ["restore", "snapshot"])
def test_the_revocation_of_a_wildcard_fails_if_envoy_may_accept_a_forgotten_name(how):
    with Mesh() as m:
        m.server()
        hiding = m.host("hiding").service("hiding", ECHO, protocol="tcp").app("hiding", ECHO, APP, MODE="echo")
        hiding.join(start=False)
        envoy = start_envoy(m, callees=[member(m, "friend")])
        m.host("plain").join(start=False)
        run(m, "host", "revoke", "plain", "*")
        saved = save(m, how)
        hiding.start_agent()
        until(envoy, "it is served", lambda: reaches(hiding))
        cut_off(hiding)
        go_back(m, how, saved)
        assert envoy.settle(60) is None
        done = m.control.weft("host", "revoke", "hiding", "*")
        assert done.returncode == 5 and "weft host eject hiding" in done.stderr
        assert envoy.settle() is None and reaches(hiding)
        done = m.control.weft("host", "revoke", "hiding", "hiding")
        assert done.returncode == 7 and "grant the service by name and revoke it" in done.stderr
        for verb in "grant", "revoke":
            assert "restore" not in run(m, "host", verb, "hiding", "hiding")
        until(envoy, "that works", lambda: not reaches(hiding))
        run(m, "host", "grant", "hiding", "hiding")
        until(envoy, "it is served again", lambda: reaches(hiding))
        run(m, "host", "eject", "hiding")
        until(envoy, "that works too", lambda: not reaches(hiding))


@pytest.mark.parametrize("how", ["restore", "snapshot"])
def test_streams_with_an_identity_that_the_server_has_forgotten_end(how):
    with Mesh() as m, contextlib.ExitStack() as stack:
        m.server()
        hosts = [member(m, name, start=False) for name in ("revoked", "ejected")]
        envoy = start_envoy(m, callees=hosts)
        saved = save(m, how)
        for host in hosts:
            host.start_agent()
            until(envoy, "it is served", lambda host=host: reaches(host))
            if how == "restore":
                cut_off(host)
        go_back(m, how, saved)
        if how == "snapshot":  # the server cannot know of that, but the hosts register again
            wait_until("they are back", lambda: all(h["services"] for h in m.api("GET", "/v1/hosts")[1]["items"]))
            for host in hosts:
                cut_off(host)
        assert envoy.settle(60) is None
        changes = ("revoke", "revoked", "revoked"), ("eject", "ejected")
        for port, (host, words) in enumerate(zip(hosts, changes), 9001):
            ways = (host,), (envoy.host, "127.0.0.1", port)
            held = [hold(stack, *where) for where in ways]
            run(m, "host", *words)
            until(envoy, "it is refused", lambda ways=ways: not any(reaches(*where) for where in ways))
            until(envoy, "its streams have ended", lambda held=held: not any(map(echoes, held)))


@each_api
def test_weft_names_an_envoy_whose_unit_lacks_the_drain_time(api):
    with Mesh() as m:
        control = m.server()
        for name in "first", "second":
            m.host(name).join(start=False)
        envoy = start_envoy(m, api, ("--drain-strategy", "immediate"))
        for is_slow, name in (True, "first"), (False, "second"):
            rules = [{"from": [{"source": {"ipBlocks": [m[name].ip4]}}]}]
            until(envoy, "status follows", lambda s=is_slow: (SLOW in control.weft("status").stdout) == s)
            assert control.weft("status").stdout.count("ten minutes") == is_slow
            deny = document("AuthorizationPolicy", name, {"action": "DENY", "rules": rules})
            for said in m.apply(deny, sync=False).stderr, run(m, "host", "eject", name):
                assert "Envoy on db drains" in said
                assert (f"Envoy on db {SLOW}" in said) == is_slow != ("within 45 s" in said)
                assert not is_slow or " ".join(envoy.advised[-4:]) in said
            envoy.stop()
            envoy.flags = ()
            envoy.start()
            wait_until("it runs", lambda: envoy.host.listens(15000))


@each_api
def test_no_call_fails_and_nothing_is_drained_during_rotations(api):
    with Mesh() as m, contextlib.ExitStack() as stack:
        m.server()
        thief, friend = member(m, "ejected"), member(m, "friend")
        envoy = start_envoy(m, api, callees=[friend])
        hold(stack, thief)
        cut_off(thief)
        run(m, "host", "eject", "ejected")
        until(envoy, "it is refused", lambda: not reaches(thief))
        ways = (friend,), (envoy.host, "127.0.0.1", 9001)
        held = [hold(stack, *where) for where in ways]

        def has_ended():
            assert all(reaches(*where) for where in ways) and not reaches(thief)
            envoy.write()
            return "no rotation is under way" in m.control.weft("ca", "status").stdout

        run(m, "ca", "rotate")
        wait_until("the issuer is replaced", has_ended, 60)
        run(m, "ca", "rotate", "--root")
        wait_until("the root is replaced", has_ended, 60)
        assert has_ended()
        assert all(map(echoes, held))


@each_api
def test_a_restart_of_the_server_drains_only_what_was_taken_meanwhile(api):
    def deny(host):
        return document("AuthorizationPolicy", host.name, {"action": "DENY", "rules": [source(host)]})

    def source(host):
        return {"from": [{"source": {"ipBlocks": [host.ip4]}}]}

    with Mesh() as m, contextlib.ExitStack() as stack:
        m.server()
        first, second, thief = m.host("first"), m.host("second"), member(m, "ejected")
        envoy = start_envoy(m, api)
        m.apply(deny(first), sync=False)
        until(envoy, "it is refused", lambda: not reaches(first, envoy.host.ip4))
        plain, mutual = hold(stack, second, envoy.host.ip4), hold(stack, thief)
        cut_off(thief)

        def while_away(*commands):
            cut_off(envoy.host)
            m.server_process.stop()
            m.start_server()
            said = [m.control.weft(*words, text=deny(second)).stderr for words in commands]
            assert envoy.host.run("nft", "delete table inet cut").returncode == 0
            assert envoy.settle(60) is None
            return "".join(said)

        assert "Envoy" not in while_away(["delete", "authorizationpolicy/first"])
        until(envoy, "it is allowed", lambda: reaches(first, envoy.host.ip4))
        assert echoes(plain) and echoes(mutual)
        assert RECONNECT in while_away(["host", "eject", "ejected"])
        wait_until("the ejected host's ends", lambda: not echoes(mutual))
        assert echoes(plain)
        assert "Envoy on db drains" in while_away(["apply", "-f", "-"])
        wait_until("the denied one ends", lambda: not echoes(plain))


def test_with_further_roots_an_ejected_host_is_refused_too():
    with Mesh() as m, contextlib.ExitStack() as stack:
        control = m.server()
        thief, friend = member(m, "ejected"), member(m, "friend")
        envoy = start_envoy(m)
        make_certificate(control, "other", "other.test")
        roots = [{"pem": file.read_text()} for file in (control.dir / "other.crt", control.state / "ca/root.crt")]
        m.apply(document("MeshConfig", "default", {"caCertificates": roots}))
        held = hold(stack, thief)
        cut_off(thief)
        said = run(m, "host", "eject", "ejected")
        assert RECONNECT in said
        until(envoy, "it is refused", lambda: not reaches(thief) and not echoes(held))
        assert reaches(friend)


def test_an_imported_root_excludes_an_ejected_host_and_keeps_its_own_constraints(tmp_path):
    words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=corp -days 3650 -keyout ca-key.pem"
    words += " -addext keyUsage=critical,keyCertSign,cRLSign -out ca-cert.pem"
    words += " -addext nameConstraints=critical,permitted;URI:cluster.local,excluded;DNS:secret.test"
    subprocess.run(["openssl", *words.split()], cwd=tmp_path, check=True)
    (tmp_path / "root-cert.pem").write_text((tmp_path / "ca-cert.pem").read_text())
    with Mesh() as m:
        m.server("control", "--ca", tmp_path)
        thief, friend = member(m, "ejected"), member(m, "friend")
        envoy = start_envoy(m)
        until(envoy, "both are served", lambda: reaches(thief) and reaches(friend))
        cut_off(thief)
        run(m, "host", "eject", "ejected")
        until(envoy, "it is refused", lambda: not reaches(thief))
        assert reaches(friend)
        root = envoy.state()["secrets"]["roots"]["validation_context"]["trusted_ca"]["inline_string"]
        shown = subprocess.check_output(["openssl", "x509", "-noout", "-ext", "nameConstraints"], input=root, text=True)
        assert re.search(r"Permitted:\s+URI:cluster.local\s+Excluded:\s+DNS:secret.test\s+DirName:", shown)


def test_a_caller_is_drained_when_it_loses_a_service_but_not_when_the_last_host_goes():
    with Mesh() as m, contextlib.ExitStack() as stack:
        m.server()
        _, gone = (m.host(n).service(n, 8080, protocol="http").app(n, 8080, APP).join() for n in ("web", "gone"))
        envoy = Envoy(listener(m.host("shop")).join(start=False), flags=NO_DRAIN)
        until(
            envoy, "it calls both", lambda: {envoy.call(f"http://{n}:8080/").status for n in ("web", "gone")} == {200}
        )
        stream = stack.enter_context(connect(envoy.host, "127.0.0.1", 9000))
        stream.sendall(b"GET /echo HTTP/1.1\r\nhost: web:8080\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
        assert stream.recv(4096).startswith(b"HTTP/1.1 101")
        gone.agent.stop()
        run(m, "host", "remove", "gone")
        until(envoy, "it has no endpoint", lambda: envoy.call("http://gone:8080/").status != 200)
        assert "Envoy" not in run(m, "delete", "service/gone")
        until(envoy, "it is unknown", lambda: envoy.call("http://gone:8080/").status == 404)
        rule = {"hosts": ["web"], "http": [{"route": [{"destination": {"host": "web"}}], "timeout": "9s"}]}
        assert "Envoy" not in m.apply(document("VirtualService", "web", rule)).stderr
        assert envoy.settle() is None and echoes(stream)
        said = m.apply(document("Sidecar", "default", {"egress": [{"hosts": ["other/*"]}]})).stderr
        assert "Envoy on shop drains" in said
        wait_until("it has ended", lambda: not echoes(stream))


@each_api
def test_a_tcp_connection_outlasts_changes_of_its_route_but_not_its_loss(api):
    def route(**weights):
        to = [{"destination": {"host": name}, "weight": weight} for name, weight in weights.items()]
        return document("VirtualService", "first", {"hosts": ["first"], "tcp": [{"route": to}]})

    with Mesh() as m, contextlib.ExitStack() as stack:
        m.server()
        member(m, "first")
        m.host("second").service("second", ECHO, protocol="tcp").app("second", ECHO, APP, MODE="banner").join()
        host = listener(m.host("shop"), "first", "127.0.0.1:9001", f"first:{ECHO}")
        envoy, where = Envoy(host.join(start=False), api, NO_DRAIN), (host, "127.0.0.1", 9001)
        envoy.wait()
        held = hold(stack, *where)
        assert "Envoy" not in m.apply(route(first=0, second=100)).stderr
        until(envoy, "new ones go to the second", lambda: not reaches(*where))
        assert "Envoy" not in m.apply(route(first=100, second=0)).stderr
        until(envoy, "they go to the first", lambda: reaches(*where))
        if api != "files":  # whose refusals the server does not see
            m.apply(document("MeshConfig", "default", {"accessLogFile": str(m.dir / "absent/access.log")}))
            wait_until("the log is reported", lambda: "absent/access.log" in " ".join(envoy.status()["problems"]))
            wait_until("it serves", lambda: envoy.settle() is None and reaches(*where))
        assert echoes(held)
        assert "Envoy on shop drains" in m.apply(route(missing=100)).stderr
        until(envoy, "it has ended", lambda: not echoes(held))


def test_with_the_advised_flags_a_connection_ends_in_45_s_and_a_new_key_is_known_in_a_minute():
    with Mesh() as m, contextlib.ExitStack() as stack:
        control, outside = m.server(), m.host("outside")
        old, new = (Issuer(m.dir, "a", kid) for kid in ("old", "new"))
        keys = control.dir / "keys.json"
        keys.write_text(json.dumps(old.jwks))
        issuer = control.start("keys", PYTHON, "-m", "http.server", 7000)
        wait_until("the keys are served", lambda: control.listens(7000))
        rule = {"issuer": "a", "jwksUri": f"http://{control.ip4}:7000/keys.json"}
        m.apply(
            document("RequestAuthentication", "a", {"selector": {"matchLabels": {"app": "api"}}, "jwtRules": [rule]})
        )
        host = behind_envoy(behind_envoy(m.host("db"), "api"), "db", ECHO, "tcp", "echo")
        envoy = Envoy(host.join(start=False))
        envoy.wait()

        def accepts(who):
            return (
                outside.http(f"http://{host.ip4}:8080/", headers={"authorization": f"Bearer {who.token()}"}).status
                == 200
            )

        assert accepts(old) and not accepts(new)
        connection = hold(stack, outside, host.ip4)
        keys.write_text(json.dumps(new.jwks))
        began = time.monotonic()
        rules = [{"from": [{"source": {"ipBlocks": [outside.ip4]}}], "to": [{"operation": {"ports": [str(ECHO)]}}]}]
        rules += [{"to": [{"operation": {"ports": ["8080"], "paths": ["/admin"]}}]}]
        m.apply(document("AuthorizationPolicy", "deny", {"action": "DENY", "rules": rules}))
        wait_until("it has ended", lambda: not echoes(connection), 45, every=0.5)
        wait_until("the key is known", lambda: accepts(new), began + 60 - time.monotonic(), every=1)
        assert not accepts(old)
        failures = envoy.stats("jwks_fetch_failed")
        issuer.stop()
        wait_until("a fetch has failed", lambda: envoy.stats("jwks_fetch_failed") != failures, 60, every=1)
        time.sleep(6)  # the keys are older than their cache_duration now
        assert accepts(new)
