"""Keys, certificates and shared settings with several servers on a real etcd."""

import contextlib
import json
import re
import shutil
import signal
import sqlite3
import ssl
import time
import zlib

import pytest
from conftest import APP
from envoy import Envoy
from fixtures.acme import GATEWAY, RATE_LIMITED, credential, make_certificate, start_pebble
from fixtures.envoy_hosts import SHOP, document, sidecar
from mesh import PATIENCE, PORT, PYTHON, Mesh, wait_until
from servers import LINK_PORT, Servers

ZONE = "eu/a"


def confine(host, server):
    """The host reaches this server alone; with None, all again."""
    rules = "table inet confined\ndelete table inet confined\n"
    if server:
        rules += (
            "table inet confined {\nchain out {\ntype filter hook output priority -10\n"
            f"ip daddr != {server.host.ip4} tcp dport {PORT} reject with tcp reset\n}}\n}}\n"
        )
    assert host.run("nft", "-f", "-", text=rules).returncode == 0


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        yield mesh


@pytest.fixture(scope="module")
def servers(m):
    """Each agent can reach one server only, and the first server has root.key."""
    first = Servers.start_first(m)
    first.take_root_key()
    s = Servers(m, 3, first=first)
    web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
    for host, server in (web, s[1]), (m.host("client"), s[2]):
        confine(host.settings(locality=ZONE).join(start=False), server)
        host.start_agent()
    m.wait_service(m["client"], "http://web:8080/")
    return s


@pytest.fixture
def s(servers):
    yield servers
    for server in servers:
        if not server.process.alive():
            server.start()
    servers.wait_linked()


def weft(server, *argv, code=0, says=""):
    done = server.weft(*argv)
    assert done.returncode == code and says in done.stdout + done.stderr, (argv, done)
    return done.stdout


def rows(server, pattern):
    with contextlib.closing(sqlite3.connect(f"file:{server.host.state}/weft.db?mode=ro", uri=True)) as db:
        return [json.loads(v) for v, in db.execute("SELECT value FROM keys WHERE key GLOB ?", [pattern])]


def problems(server):
    return "\n".join(json.loads(server.weft("status", "-o", "json").stdout)["problems"])


def kill_writer(s):
    """It starts again when another server has taken over."""
    writer = s.writer()
    writer.kill()
    s.writer()
    writer.start()


@contextlib.contextmanager
def no_request_fails(s):
    load = s.mesh["client"].load("http://web:8080/", threads=1, headers={"Connection": "close"})
    try:
        yield
        load.wait_for(20)
    finally:
        seen = load.stop()
    assert set(seen["statuses"]) == {"200"} and not seen["errors"], seen


@contextlib.contextmanager
def paused(host):
    host.agent.popen.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        host.agent.popen.send_signal(signal.SIGCONT)


# ---- the authority ----


def authority(server):
    return server.get("/v1/authority")


def wait_steady(s):
    wait_until(
        "the rotation has ended", lambda: all(authority(x)["stage"] == "steady" for x in s.working()), 120, every=0.2
    )


def assert_one_authority(s):
    (record,) = rows(s.writer(), "/ca")
    for server in s:
        for name in "root.crt", "issuer.crt":
            assert (server.host.state / "ca" / name).read_text() == record[name]
    for host in s.mesh["web"], s.mesh["client"]:
        wait_until("it has the root alone", lambda: (host.state / "agent/roots.pem").read_text() == record["root.crt"])
    assert [sorted(f.name for f in x.host.state.glob("ca/*.key")) for x in s] == [["root.key"], [], []]


def test_a_new_root_reaches_the_hosts_of_all_servers(s):
    old = authority(s[2])
    assert not old["rootKey"] and old["rootKeyServer"] == "s1"
    weft(s[1], "ca", "rotate", "--root", code=7, says="root.key is on the server s1")
    with no_request_fails(s):
        weft(s[0], "ca", "rotate", "--root", "--by-hand")
        for stage in "trust", "issue":
            wait_until("nobody is waited for", lambda: authority(s[1])["waitingCount"] == 0, every=0.2)
            assert authority(s[2])["stage"] == stage
            weft(s.followers()[0], "ca", "next")
    assert authority(s[1])["root"] != old["root"]
    assert_one_authority(s)
    assert [row["action"] for row in rows(s[2], "/audit/*")].count("authority.next") == 2
    weft(s[1], "ca", "csr", says="BEGIN CERTIFICATE REQUEST")


def test_a_stage_waits_for_a_host_of_another_server_and_for_a_server_that_does_not_answer(s):
    with paused(s.mesh["client"]):
        weft(s[0], "ca", "rotate", "--by-hand")
        only = [{"host": "client", "connected": True}]
        wait_until("the other host has followed", lambda: authority(s[0])["waiting"] == only, every=0.2)
        weft(s[1], "ca", "next", code=5, says="hosts still need")
    silent = s.followers()[-1]
    silent.block(LINK_PORT)  # it keeps its lease in etcd
    try:
        weft(s.writer(), "ca", "next", code=5, says=f"{silent.name} has not confirmed this stage")
        weft(s.writer(), "ca", "status", says=f"waiting for the server {silent.name}")
    finally:
        silent.unblock()
    wait_until("the stage ends", lambda: s.writer().weft("ca", "next").returncode == 0, every=0.2)
    wait_steady(s)
    assert_one_authority(s)


@pytest.mark.takes_long
@pytest.mark.parametrize("stage", ["trust", "issue"])
def test_a_rotation_ends_although_the_writer_is_killed(s, stage):
    old = authority(s[0])["root"]
    with no_request_fails(s):
        weft(s[0], "ca", "rotate", "--root")
        writer = s.writer()
        wait_until(f"the stage is {stage}", lambda: rows(writer, "/ca")[0]["stage"] == stage, 60, every=0.02)
        kill_writer(s)
        wait_steady(s)
    assert authority(s[0])["root"] != old
    assert_one_authority(s)


@pytest.mark.takes_long
def test_going_back_survives_a_new_writer(s):
    old = authority(s[0])["root"]
    with no_request_fails(s):
        weft(s[0], "ca", "rotate", "--root", "--by-hand")
        for command in "next", "back", "next":
            kill_writer(s)
            wait_until(command, lambda: s[1].weft("ca", command).returncode == 0, 90, every=0.5)
    assert authority(s[0])["stage"] == "steady" and authority(s[0])["root"] == old
    assert_one_authority(s)


@pytest.mark.takes_long
def test_a_server_that_slept_through_two_roots_comes_back(s):
    confine(s.mesh["client"], None)
    s[2].stop()
    for _ in range(2):
        weft(s[0], "ca", "rotate", "--root", "--wait")
    s[2].start()
    s.wait_linked()
    confine(s.mesh["client"], s[2])
    wait_until("it serves again", lambda: s.server_of(s.mesh["client"]) is s[2], 60, every=0.2)
    assert_one_authority(s)


# ---- settings ----


def set_keys(server, **keys):
    ini = server.host.config / "server.ini"
    text = re.sub(rf"^({'|'.join(keys)}) =.*\n", "", ini.read_text(), flags=re.M)
    ini.write_text(text + "[server]\n" + "".join(f"{key} = {value}\n" for key, value in keys.items()))


def test_a_shared_setting_is_changed_by_its_serial(s):
    first, second = s.followers()
    first.stop()
    set_keys(first, withdraw_after="2h")
    weft(first, "server", "run", code=5, says="withdraw_after = 2h, but the mesh has 1h")
    set_keys(first, settings_serial=1, domain="other.local")
    weft(first, "server", "run", code=5, says="it cannot be changed")
    set_keys(first, domain="cluster.local", metrics=f"{first.host.ip4}:15014")
    (first.host.state / "metrics.token").write_text("a token of the operator\n")
    first.start()
    wait_until("the others say what to do", lambda: "withdraw_after = 1h, but the mesh has 2h" in problems(second))
    for server in second, s.writer():
        server.stop()
        weft(server, "server", "run", code=5, says="settings_serial = 2")
        set_keys(server, withdraw_after="2h", metrics=f"{server.host.ip4}:15014")
        server.start()
    for server in s:
        token = (server.host.state / "metrics.token").read_text().strip()
        assert token == "a token of the operator" and "server.ini has" not in problems(server)
        root, url = server.host.state / "ca/root.crt", f"https://{server.host.ip4}:15014/metrics"
        assert server.host.curl("-f", "--cacert", root, "-H", f"Authorization: Bearer {token}", url).returncode == 0


# ---- backups ----


def test_any_current_copy_gives_a_backup(s):
    server, spare = s[2], s.mesh.host("spare")
    token = s[0].api("POST", "/v1/tokens", {})[1]["id"]
    weft(server, "backup", spare.dir / "backup", says="without   root.key")
    shutil.copytree(s[0].host.state / "ca", spare.state / "ca")
    weft(spare, "restore", "--force", spare.dir / "backup")
    weft(spare, "server", "check", says="root, issuer and key fit")
    assert (spare.state / "ca/root.key").exists()
    with contextlib.closing(sqlite3.connect(spare.state / "weft.db")) as db:
        assert db.execute("SELECT count(*) FROM tokens WHERE id = ?", [token]).fetchone() == (1,)
    server.stop()
    weft(server, "backup", spare.dir / "outdated", says="use another one")


# ---- Envoys ----


def test_an_envoy_may_poll_any_server(s):
    host = sidecar(s.mesh, "files").join(start=False)
    (host.dir / "xds").mkdir()
    keys = set()
    for server in *s.followers(), s.writer(), s.followers()[0]:
        confine(host, server)
        weft(host, "export", "xds", host.dir / "xds")
        texts = [f.read_text() for f in (host.dir / "xds").glob("*.json")]
        keys |= {text for text in texts if "sa/files" in text and "PRIVATE KEY" in text and "BEGIN CERTIFICATE" in text}
    assert len(keys) == 3 and "files" not in problems(s.writer())
    issued = {c["identity"] for c in s.writer().get("/v1/certificates")["items"]}
    assert "spiffe://cluster.local/ns/default/sa/files" in issued
    weft(s.writer(), "host", "eject", "files")


@pytest.mark.takes_long
def test_an_envoy_follows_a_rotation_and_a_new_writer(s):
    shop = sidecar(s.mesh, "shop").join(start=False)
    (shop.config / "services.d" / "calls.ini").write_text("[listener all]\nbind = 127.0.0.1:9000\n")
    if s.writer() is s[0]:  # Envoy may connect to the first server
        kill_writer(s)
    for api in "grpc", "delta", "rest":
        with Envoy(shop, api) as e:
            first = e.wait()
            assert e.call("http://web:8080/").status == 200
            if api != "rest":
                continue
            weft(s[0], "ca", "rotate")
            kill_writer(s)
            second = e.wait("it is renewed", lambda state: state["secrets"][SHOP] != first["secrets"][SHOP])
            assert second["listeners"] == first["listeners"] and e.call("http://web:8080/").status == 200
            weft(s[1], "host", "eject", "shop")
            wait_until("agents refuse its key", lambda: e.call("http://web:8080/").status == 503)
    wait_steady(s)


@pytest.mark.takes_long
def test_an_envoy_that_moves_to_another_server_is_drained_only_for_what_it_has_missed(s):
    host = sidecar(s.mesh, "till").join(start=False)
    first, second = s.followers()[:2]

    def deny(*blocks):
        rules = [{"from": [{"source": {"ipBlocks": blocks}}]}]
        spec = {"selector": {"matchLabels": {"app": "till"}}, "action": "DENY", "rules": rules}
        return second.host.weft("apply", "-f", "-", text=document("AuthorizationPolicy", "till", spec)).stderr

    def listeners_at(server):
        confine(host, server)
        wait_until("it has moved", lambda: server.host.ip4 in host.run("ss", "-Htn", "state", "established").stdout, 60)
        # The status is that of the former server, until that has missed the polls for 30 s.
        return e.wait(seconds=30 + PATIENCE)["listeners"]

    confine(host, first)
    with Envoy(host, "rest") as e:
        states = [listeners_at(first)]
        assert "Envoy on till drains" in deny("192.0.2.0/24")
        states += [listeners_at(first), listeners_at(second)]
        confine(host, s.writer())
        assert "Envoy on till drains" in deny("192.0.2.0/23")
        states += [listeners_at(s.writer()), listeners_at(first)]
        assert states[0] != states[1] == states[2] != states[3] == states[4]
    count = len(rows(s.writer(), "/envoy/*"))
    weft(first, "host", "remove", "till")
    assert len(rows(s.writer(), "/envoy/*")) == count - 1


# ---- gossip ----


def gossip_keys(host):
    return json.loads((host.state / "agent/gossip.json").read_text())["keys"]


def enable_gossip(s):
    weft(s.followers()[0], "gossip", "enable", ZONE)
    for host in s.mesh["web"], s.mesh["client"]:
        wait_until("it sees the other", lambda: (host.status()["gossip"] or {}).get("alive") == 2, 60, every=0.2)


def test_hosts_of_different_servers_gossip_with_each_other(s):
    enable_gossip(s)
    wait_until("all are counted", lambda: s[0].get("/v1/gossip")["items"][0]["hosts"] == 2, every=0.2)
    weft(s[1], "gossip", "disable", ZONE)
    wait_until("it ends", lambda: s.mesh["client"].status()["gossip"] is None)


@pytest.mark.takes_long
def test_an_ejection_rotates_the_gossip_key_although_the_writer_is_killed_at_each_step(s):
    hosts = s.mesh["web"], s.mesh["client"]
    s.mesh.host("thief").join(start=False)
    enable_gossip(s)
    (known,) = gossip_keys(hosts[0])
    refused = [h.metric("weft_gossip_refused_total") for h in hosts]
    weft(s.followers()[0], "host", "eject", "thief")
    for step in 1, 2:
        wait_until(f"step {step}", lambda: rows(s.writer(), "/secret/gossip/*")[0]["step"] == step, 90, every=0.5)
        kill_writer(s)
    wait_until("the key is gone", lambda: all(known not in gossip_keys(h) for h in hosts), 90, every=0.5)
    assert [h.metric("weft_gossip_refused_total") for h in hosts] == refused
    assert all(h.status()["gossip"]["alive"] == 2 for h in hosts)
    weft(s[1], "gossip", "disable", ZONE)


@pytest.mark.takes_long
def test_a_gossip_key_is_not_used_before_all_servers_have_it(s):
    writer, silent = s.writer(), s.followers()[0]
    weft(writer, "gossip", "enable", ZONE)
    silent.block(LINK_PORT)
    try:
        weft(writer, "gossip", "rotate", ZONE)
        wait_until("it says so", lambda: f"waits for the server {silent.name}" in problems(writer), 90, every=1)
        assert rows(writer, "/secret/gossip/*")[0]["step"] == 1
    finally:
        silent.unblock()
    wait_until("it goes on", lambda: rows(s.writer(), "/secret/gossip/*")[0]["step"] == 2, 90, every=0.5)
    weft(writer, "gossip", "disable", ZONE)


# ---- ACME ----


@pytest.fixture(scope="module")
def gateway(servers):
    if shutil.which("pebble") is None:
        pytest.skip("pebble is missing (apt-get install pebble)")
    m = servers.mesh
    pebble, host = m.host("authority"), m.host("edge").service("edge", 0, kind="gateway", label_istio="edge")
    with open(m.dir / "names", "a") as f:  # for the nameserver
        f.write(f"{pebble.ip4} authority.test\n{host.ip4} shop.test\n{host.ip4} www.shop.test\n")
    m.root = make_certificate(pebble.dir, "authority.test")
    m.pebble = start_pebble(pebble, 14000)
    return host.join()


@pytest.fixture
def name(request):
    """Of the case's Credential. The certificate of a deleted one is kept, and would serve the next case."""
    return f"shop-{zlib.crc32(request.node.name.encode())}"


@pytest.fixture
def edge(s, gateway, name):
    """The gateway is connected to a server that is not the writer."""
    server = s.followers()[0]
    confine(gateway, server)
    wait_until("the gateway has moved", lambda: s.server_of(gateway) is server, 60, every=0.2)
    s.mesh.apply(GATEWAY.replace("credentialName: shop", f"credentialName: {name}"), sync=False)
    yield gateway
    for one in ("virtualservice", "shop"), ("gateway", "edge"), ("credential", name):
        s.mesh.delete(*one, sync=False)
    wait_until("the site is gone", lambda: not shown(gateway), every=0.2)
    wait_until("no challenge is left", lambda: not any(rows(x, "/acme/challenge/*") for x in s), every=0.2)


def shown(edge):
    done = edge.mesh["client"].run(
        "openssl", "s_client", "-connect", f"{edge.ip4}:443", "-servername", "shop.test", text=""
    )
    found = re.search("-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", done.stdout, re.S)
    return ssl.PEM_cert_to_DER_cert(found[0]) if found else None


@pytest.mark.takes_long
@pytest.mark.parametrize("killed_at", [None, "/acme/account/*", "/acme/challenge/*", "/acme/certificate/*/NAME"])
def test_a_gateway_of_another_server_gets_its_certificate(s, edge, name, killed_at):
    writer, server = s.writer(), s.server_of(edge)
    s.mesh.apply(credential(s.mesh, name), sync=False)
    if killed_at:
        wait_until(f"{killed_at} is stored", lambda: rows(writer, killed_at.replace("NAME", name)), 60, every=0.02)
        kill_writer(s)
    certificate = wait_until("there is a certificate", lambda: shown(edge), 60, every=0.2)
    assert b"Pebble" in certificate and b"www.shop.test" in certificate
    wait_until("no challenge is left", lambda: not rows(server, "/acme/challenge/*"))
    assert shown(edge) == certificate and "Credential" not in problems(server)


@pytest.mark.takes_long
def test_an_order_waits_for_the_gateway_of_another_server(s, edge, name):
    s.mesh.wait_synced()
    validations = s.mesh.pebble.text().count("to validate")
    with paused(edge):
        s.mesh.apply(credential(s.mesh, name), sync=False)
        wait_until("the challenge is open", lambda: rows(s.writer(), "/acme/challenge/*"), 60)
        time.sleep(2)  # four checks of the writer
        assert s.mesh.pebble.text().count("to validate") == validations
    wait_until("there is a certificate", lambda: shown(edge), 60, every=0.2)
    assert s.mesh.pebble.text().count("to validate") > validations


@pytest.mark.takes_long
def test_a_new_writer_obeys_retry_after(s, edge, name):
    host = s.mesh["authority"]
    limited = host.start("limited", PYTHON, "-c", RATE_LIMITED, host.dir / "tls.pem", host.dir / "tls.key")
    wait_until("it listens", lambda: host.listens(14002))
    s.mesh.apply(credential(s.mesh, name, 14002), sync=False)
    wait_until("the refusal is stored", lambda: rows(s.writer(), f"/acme/certificate/*/{name}"))
    kill_writer(s)
    wait_until("all servers report it", lambda: all("too many new orders" in problems(x) for x in s), every=0.5)
    assert limited.text().count("GET /dir") == 1


# ---- the passphrase; this changes all servers for good ----


@pytest.mark.takes_long
def test_the_passphrase_is_set_and_changed_on_one_server_after_the_other(s):
    (record,) = rows(s[1], "/ca")
    with no_request_fails(s):
        for passphrase in "correct horse", "battery staple":
            for server in s:
                server.stop()
                secret, new = server.host.dir / "secret", server.host.dir / "secret.new"
                new.write_text(passphrase)
                if secret.exists():
                    weft(server, "ca", "passphrase", "--new-file", new)
                new.rename(secret)
                set_keys(server, ca_passphrase_file=secret)
                server.start()
                if server is s[0]:
                    wait_until("the others say so", lambda: "give it the passphrase" in problems(s[2]), every=0.5)
                    s.mesh.host(passphrase.split()[0]).join().agent.stop()  # they still sign
                    weft(server, "host", "remove", passphrase.split()[0])
            assert "ENCRYPTED" in rows(s[1], "/ca")[0]["issuer.key"]
            assert not any("passphrase" in problems(server) for server in s)
        weft(s[1], "backup", s[1].host.dir / "backup")
        assert rows(s[1], "/ca")[0]["issuer.crt"] == record["issuer.crt"]
        assert json.dumps(record["issuer.key"]).encode() not in (s[1].host.dir / "backup").read_bytes()
        weft(s[0], "ca", "rotate", "--wait")
