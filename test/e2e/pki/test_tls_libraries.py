"""The builds with mbedTLS and with OpenSSL are one product. With OpenSSL 3.5, which comes from conda-forge here, the
key exchange is post-quantum."""

import os
import re

import conda
import pytest
from fixtures.certificates import authority, leaf
from fixtures.hand_over import Everybody, populate, replace
from mesh import APP, PORT, ROOT, Capture, Mesh, wait_until
from releases import BUILDS

HYBRID = "X25519MLKEM768"
HYBRID_SHARE = bytes.fromhex("0033 0464 11ec 0460")  # the key_share of a ServerHello
SITE = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: site}
spec:
  selector: {istio: door}
  servers:
  - port: {number: 443, name: https, protocol: HTTPS}
    hosts: [www.test]
    tls: {mode: SIMPLE, credentialName: www, ecdhCurves: [%s]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: site}
spec:
  hosts: [www.test]
  gateways: [site]
  http: [{directResponse: {status: 200, body: {string: welcome}}}]
"""
DEFAULTS = """apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec:
  tlsDefaults: {ecdhCurves: [%s]}
"""
POLICY = """openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = defaults
[defaults]
%s
"""
HARDENED = """Unknown = skipped
MinProtocol = TLSv1.3
CipherString = DEFAULT:@SECLEVEL=3
Ciphersuites = TLS_AES_256_GCM_SHA384
Groups = P-384:X25519
"""
NO_PROVIDER = """openssl_conf = init
[init]
providers = providers
[providers]
null = active
[active]
activate = 1
"""
CHROMIUM = """chromium --headless --no-sandbox --disable-gpu --disable-quic --no-first-run --disable-sync
--disable-background-networking --disable-component-update --ignore-certificate-errors --dump-dom""".split()


@pytest.fixture(scope="module")
def openssl():
    return conda.program("openssl", "openssl=3.5")


@pytest.fixture(scope="module")
def m(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("WEFT_BIN", str(BUILDS["mbedTLS"]))
        with Mesh() as mesh:
            control = mesh.server()
            populate(mesh, mesh.host("web"))
            leaf(authority(tmp_path_factory.mktemp("ca")), "www", "DNS:www.test", control.dir)
            done = control.weft("credential", "create", "www", "--cert", "www.crt", "--key", "www.key")
            assert done.returncode == 0, done.stderr
            yield mesh


def library_of(m, h):
    return next(x.get("tlsLibrary", "") for x in m.api("GET", "/v1/status")[1]["hosts"] if x["name"] == h.name)


def change(h, library, openssl=None):
    """Replace the host's agent, or the server, by this build; with `openssl`, on the libraries of that program."""
    m = h.mesh
    os.environ["WEFT_BIN"] = str(BUILDS[library])
    h.env.pop("LD_LIBRARY_PATH", None)
    if openssl:
        h.env["LD_LIBRARY_PATH"] = str(openssl.parent.parent / "lib")
    if h.agent:
        replace(h)
        wanted = library + (" 3.5" if openssl else "")
        wait_until(f"{h.name} has {wanted}", lambda: library_of(m, h).startswith(wanted))
    else:
        m.server_process.stop()
        m.start_server()
        wait_until("the agents are back", lambda: all(library_of(m, x) for x in m.agents()))
    m.wait_synced()


def connect(m, openssl, to, *options):
    """What s_client says."""
    done = m["outsider"].run(
        openssl, "s_client", "-brief", "-connect", to, "-servername", "www.test", *options, text=""
    )
    return done.stdout + done.stderr


def ping(m, text="ping"):
    """A new connection by address, from shop to web."""
    return m["shop"].tcp(f"{m['web'].ip4}:9000", send=text, first=0, until=text)["got"]


def drop_packets(h, match):
    chain = "add table ip mtu; add chain ip mtu in { type filter hook prerouting priority -400; }"
    assert h.run("nft", f"{chain}; add rule ip mtu in {match} drop").returncode == 0


def wait_for_resumption(m, version, group):
    """Until 40 new connections by address, from shop to web, are all resumed in this way."""

    def counts():
        return [
            count
            for h in (m["shop"], m["web"])
            for count in (
                h.metric("weft_handshakes_resumed_total"),
                h.metric("weft_tls_handshakes_total", peer="mesh", version=version, group=group),
            )
        ]

    def probe():
        before = counts()
        for _ in range(40):
            assert ping(m) == "ping"
        return all(now - then >= 40 for then, now in zip(before, counts()))

    wait_until(f"connections are resumed with {version} and {group}", probe)


def use_policy(h, text):
    (h.dir / "openssl.cnf").write_text(text)
    h.env["OPENSSL_CONF"] = str(h.dir / "openssl.cnf")


@pytest.fixture
def policies(m):
    yield
    for h in m.control, m["web"]:
        h.env.pop("OPENSSL_CONF", None)


def test_each_build_replaces_the_other_without_a_lost_request(m):
    m.apply(SITE % "")
    everybody = Everybody(m)
    for library in "OpenSSL", "mbedTLS":
        for name in "web", "control", "shop":
            change(m[name], library)
            everybody.wait_for(20)
            counts = re.findall(r"^TLS +(.*)", m.control.weft("status").stdout, re.M)
            if name == "shop":
                assert not counts
            else:
                assert sorted(re.findall(r"(\w+) [\d.]+ on 1", counts[0])) == ["OpenSSL", "mbedTLS"]
            for version in "2", "3":
                for to in f"{m.control.ip4}:{PORT}", f"{m['web'].ip4}:443":
                    assert f"Protocol version: TLSv1.{version}" in connect(m, "openssl", to, f"-tls1_{version}")
    everybody.verify()


def test_tickets_of_the_same_library_are_resumed_and_the_others_cost_a_handshake(m):
    web = m["web"]

    def call():  # by each worker of the caller; with mbedTLS there, calls by address use TLS 1.2
        assert {a.status for a in m["shop"].many(f"http://{web.ip4}:8080/", 60, threads=16)} == {200}

    def visit(option):
        """A client of TLS 1.3, which waits for the response, and so for its ticket."""
        request = "GET / HTTP/1.1\r\nHost: www.test\r\nConnection: close\r\n\r\n"
        argv = ["s_client", "-ign_eof", "-connect", f"{web.ip4}:443", "-servername", "www.test", option, "ticket"]
        said = m["outsider"].run("openssl", *argv, text=request).stdout
        assert "welcome" in said
        return "Reused, TLSv1.3" in said

    m.apply(SITE % "")
    change(web, "mbedTLS")
    for library, resumes in ("OpenSSL", False), ("OpenSSL", True), ("mbedTLS", False):
        call()
        visit("-sess_out")
        change(web, library)
        call()
        assert (web.metric("weft_handshakes_full_total") == 0) == resumes
        assert visit("-sess_in") == resumes
        assert web.metric("weft_handshakes_failed_total") == 0


@pytest.mark.takes_long
def test_the_hybrid_group_is_preferred_everywhere(m, openssl):
    m.apply(SITE % "")
    for name in "control", "web":
        change(m[name], "OpenSSL", openssl)
    for to in f"{m.control.ip4}:{PORT}", f"{m['web'].ip4}:443":
        assert f"group: {HYBRID}" in connect(m, openssl, to)
        assert "X25519, 253 bits" in connect(m, openssl, to, "-groups", "X25519")
    m.wait_service(m["web"], "http://shop:8080/")  # which has no such group

    wire = Capture(m)
    change(m["shop"], "OpenSSL", openssl)
    assert HYBRID_SHARE in wire.stop()  # from the server
    wire = Capture(m)
    m.wait_service(m["shop"], "http://web:8080/")
    assert HYBRID_SHARE in wire.stop()
    wait_for_resumption(m, "TLSv1.3", HYBRID)


@pytest.mark.takes_long
def test_a_gateway_requires_the_hybrid_group_or_refuses(m, openssl, tmp_path):
    web, to = m["web"], f"{m['web'].ip4}:443"
    for name in "control", "shop", "web":
        change(m[name], "mbedTLS")
    for document, says in (SITE % HYBRID, "host web lacks"), (SITE % "secp384r1", "none of these groups"):
        done = m.apply_raw(document)
        assert done.returncode and says in done.stderr, done

    change(web, "OpenSSL", openssl)
    done = m.apply_raw(DEFAULTS % HYBRID)
    assert done.returncode and "host shop lacks" in done.stderr, done
    done = m.apply(SITE % HYBRID)  # neither the server nor the other host needs the group
    assert "a dry run cannot tell" in done.stderr
    assert f"group: {HYBRID}" in connect(m, openssl, to)
    for options in ("-groups", "X25519:P-256"), ("-tls1_2",):
        assert "CONNECTION ESTABLISHED" not in connect(m, openssl, to, *options)
    flags = f"--user-data-dir={tmp_path}", f"--host-resolver-rules=MAP www.test {web.ip4}, MAP * ~NOTFOUND"
    assert "welcome" in m["outsider"].run(*CHROMIUM, *flags, "https://www.test/", env={"HOME": str(tmp_path)}).stdout

    change(web, "mbedTLS")
    assert "CONNECTION ESTABLISHED" not in connect(m, openssl, to)
    wait_until("status names the remedy", lambda: "OpenSSL 3.5 or later" in m.control.weft("status").stdout)
    m.apply(SITE % f"{HYBRID}, P-384")
    assert "secp384r1" in connect(m, openssl, to)


def test_single_calls_use_tls_13_if_both_agents_have_openssl(m):
    change(m["shop"], "OpenSSL")
    has_hybrid = [int(n) for n in re.findall(r"\d+", library_of(m, m["shop"]))] >= [3, 5]
    for library, version, group in (
        ("mbedTLS", "TLSv1.2", "none"),
        ("OpenSSL", "TLSv1.3", HYBRID if has_hybrid else "P-256"),
        ("mbedTLS", "TLSv1.2", "none"),
    ):
        change(m["web"], library)
        wait_for_resumption(m, version, group)


def test_calls_to_another_network_ask_for_short_segments(monkeypatch):
    monkeypatch.setenv("WEFT_BIN", str(BUILDS["OpenSSL"]))
    with Mesh() as m:
        m.server()
        caller = m.host("caller").settings(network="north").join()
        gateway = m.host("gateway").settings(network="south")
        gateway.service("between", 0, kind="gateway", label_istio="eastwestgateway").join()
        m.host("db").settings(network="south").app("db", 9000, APP).service("db", 9000, protocol="tcp").join()
        drop_packets(gateway, "tcp dport 15443 tcp option maxseg size > 1220")
        m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
        m.wait_service(caller, "http://db:9000/")


def test_small_calls_pass_a_path_that_drops_long_packets(m):
    for h, port in (m["web"], "dport"), (m["shop"], "sport"):
        drop_packets(h, f"tcp {port} 9000 meta length > 1280")
    try:
        for library, version in ("OpenSSL", "TLSv1.3"), ("mbedTLS", "TLSv1.2"):
            change(m["web"], library)
            change(m["shop"], "OpenSSL")
            for _ in range(8):
                assert ping(m) == "ping"
            assert m["shop"].metric("weft_tls_handshakes_total", peer="mesh", version=version) > 0
    finally:
        for h in m["web"], m["shop"]:
            h.run("nft", "delete table ip mtu")


@pytest.mark.parametrize("library", BUILDS)
def test_no_call_fails_or_is_plain_when_an_endpoint_stops_taking_tls_12(m, policies, library):
    change(m["shop"], library)
    change(m["web"], "mbedTLS")
    wait_for_resumption(m, "TLSv1.2", "none")
    use_policy(m["web"], POLICY % "MinProtocol = TLSv1.3")
    change(m["web"], "OpenSSL")
    wire = Capture(m)
    assert [ping(m, "secret-text") for _ in range(8)] == ["secret-text"] * 8
    assert b"secret-text" not in wire.stop()


def test_a_caller_that_is_set_to_tls_12_reaches_a_host_that_requires_13(m, policies):
    shop, ini = m["shop"], m["shop"].config / "agent.ini"
    use_policy(m["web"], POLICY % "MinProtocol = TLSv1.3")
    change(m["web"], "OpenSSL")
    before = ini.read_text()
    try:
        ini.write_text(before.replace("[agent]", "[agent]\nmesh_tls = 1.2"))
        change(shop, "mbedTLS")
        wire = Capture(m)
        assert [ping(m, "secret-text") for _ in range(4)] == ["secret-text"] * 4
        assert shop.curl("-f", "http://web:8080/secret-text").returncode == 0
        assert b"secret-text" not in wire.stop()
    finally:
        ini.write_text(before)
        change(shop, "mbedTLS")


def test_status_names_a_certificate_below_the_security_level_before_a_visitor_fails(m, policies, tmp_path):
    def use(*key):
        leaf(authority(tmp_path), "weak", "DNS:www.test", m.control.dir, key=key)
        made = m.control.weft("credential", "create", "weak", "--cert", "weak.crt", "--key", "weak.key")
        assert made.returncode == 0, made.stderr

    def is_named():
        return "RSA key below 3072 bits" in m.control.weft("status").stdout

    use_policy(m["web"], POLICY % "CipherString = DEFAULT:@SECLEVEL=3")
    change(m["web"], "OpenSSL")
    use("rsa:2048")
    m.apply((SITE % "").replace("credentialName: www", "credentialName: weak"))
    wait_until("status names it", is_named)
    assert "CONNECTION ESTABLISHED" not in connect(m, "openssl", f"{m['web'].ip4}:443")
    use("rsa:3072")
    wait_until("status forgets it", lambda: not is_named())
    assert "CONNECTION ESTABLISHED" in connect(m, "openssl", f"{m['web'].ip4}:443")
    m.apply(SITE % "")


def test_a_policy_whose_settings_are_commented_out_restricts_nothing(m, policies):
    use_policy(m["web"], POLICY % "# MinProtocol = TLSv1.3")
    change(m["web"], "OpenSSL")
    assert ping(m) == "ping"


def test_the_policy_of_the_host_restricts_the_server_the_gateway_and_the_mesh(m, policies):
    web = m["web"]
    m.apply(SITE % "")
    change(m["shop"], "OpenSSL")
    for h in m.control, web:
        use_policy(h, POLICY % HARDENED)
        change(h, "OpenSSL")
    for to in f"{m.control.ip4}:{PORT}", f"{web.ip4}:443":
        assert "Ciphersuite: TLS_AES_256_GCM_SHA384" in connect(m, "openssl", to)
        for options in ("-tls1_2",), ("-ciphersuites", "TLS_AES_128_GCM_SHA256"), ("-groups", "P-256"):
            assert "CONNECTION ESTABLISHED" not in connect(m, "openssl", to, *options)
    wait_for_resumption(m, "TLSv1.3", "X25519")
    assert "OpenSSL skips a TLS setting" in web.agent.text()

    m.apply(SITE % "P-521")
    assert "CONNECTION ESTABLISHED" not in connect(m, "openssl", f"{web.ip4}:443")
    wait_until("status says why", lambda: "openssl.cnf allows none of the" in m.control.weft("status").stdout)
    m.apply(SITE % "")


@pytest.mark.parametrize(
    "policy, says",
    [
        (NO_PROVIDER, "its providers do not supply SHA256"),
        ("[init\n", "line 1"),
        (POLICY % "CipherString = DEFAULT:@SECLEVEL=4", "a security level of at most 3"),
        (POLICY % "SignatureAlgorithms = RSA-PSS+SHA256", "ecdsa_secp256r1_sha256"),
        (POLICY % "Groups = X448", "none of the key exchange groups"),
        (POLICY % "MaxProtocol = TLSv1.2\nGroups = P-384", "need the group P-256"),
        (POLICY % "MaxProtocol = TLSv1.2\nCipherString = AES128-SHA", "does not allow TLS 1.2 or 1.3"),
    ],
    ids="provider syntax level signatures groups curve suites".split(),
)
def test_a_policy_that_cannot_work_is_refused_at_the_start(m, policies, policy, says):
    for h, argv in (m.control, ("server", "run")), (m["web"], ("agent", "run", "--replace")):
        use_policy(h, policy)
        done = h.run(BUILDS["OpenSSL"], *argv)
        assert done.returncode and f"cannot work under {h.dir}/openssl.cnf" in done.stderr, done
        assert says in done.stderr
    assert m["web"].agent.alive()
