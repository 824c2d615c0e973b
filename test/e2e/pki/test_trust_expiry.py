"""A peer is trusted only for as long as a new handshake would accept it: at a gateway, towards a server outside the
mesh, and between agents. Each way of taking trust away has a port of its own, and so has each change that must cut
nothing."""

import concurrent.futures
import json
import select
import ssl
import subprocess
import time

import pytest
from clocks import Clock
from conftest import APP
from mesh import Mesh, binary, wait_until
from sockets import dial, echoes, get, read_all

NETWORKING = "networking.istio.io/v1"
TRUST_NOTICE_SECONDS = 10  # proxy/worker/trust.h
KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split()
TLS_ECHO = """
import os, socket, ssl, threading
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(os.environ["CERT"], os.environ["KEY"])
def serve(s):
    with context.wrap_socket(s, server_side=True) as s:
        while data := s.recv(100):
            s.sendall(data)
listener = socket.create_server(("", int(os.environ["PORT"])))
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],)).start()
"""
# It answers with one byte of nine.
TLS_STALL = TLS_ECHO.replace("(100)", "(9999)").replace("(data)", r"(b'HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\na')")


def document(api, kind, name, spec):
    return f"---\n{json.dumps({'apiVersion': api, 'kind': kind, 'metadata': {'name': name}, 'spec': spec})}\n"


class Certificates:
    """NAME.crt has the certificate and its issuer, unless that is a root."""

    def __init__(self, folder):
        self.folder = folder
        for root in ("root", "other"):
            self.openssl(
                "req -x509 -days 300 -subj", f"/CN={root}", *KEY, "-keyout", f"{root}.key", "-out", f"{root}.crt"
            )
        self.issue("root", "issuer", "basicConstraints=critical,CA:true", 200)
        for name, days in (("ann", 100), ("bob", 100), ("brief", 1), ("site", 100), ("renewed", 100)):
            self.issue("issuer", name, f"subjectAltName=DNS:{'site' if name == 'renewed' else name}.test", days)
            (folder / f"{name}.crt").write_text(self[name] + self["issuer"])

    def __getitem__(self, name):
        return (self.folder / f"{name}.crt").read_text()

    def openssl(self, words, *more):
        subprocess.run(["openssl", *words.split(), *more], cwd=self.folder, check=True, capture_output=True)

    def issue(self, by, name, extension, days):
        (self.folder / "extension").write_text(extension)
        self.openssl(f"req -subj /CN={name} -keyout {name}.key -out request", *KEY)
        self.openssl(
            f"x509 -req -in request -CA {by}.crt -CAkey {by}.key -days {days} -extfile extension -out {name}.crt"
        )

    def shown(self, name):
        return {"certificate": self[name], "privateKey": (self.folder / f"{name}.key").read_text()}

    def lists(self, *revoked, days=100):
        """The revocation lists of both authorities."""
        text = ""
        (self.folder / "ca.cnf").write_text("[ca]\ndefault_ca=a\n[a]\ndatabase=index\ndefault_md=sha256\n")
        for by in ("root", "issuer"):
            (self.folder / "index").write_text("")
            ca = f"ca -config ca.cnf -cert {by}.crt -keyfile {by}.key"
            for name in revoked:
                if (name == "issuer") == (by == "root"):
                    self.openssl(f"{ca} -revoke {name}.crt")
            self.openssl(f"{ca} -gencrl -crldays {days} -out list")
            text += (self.folder / "list").read_text()
        return text

    def client(self, name, version):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
        if name:
            context.load_cert_chain(self.folder / f"{name}.crt", self.folder / f"{name}.key")
        return context


@pytest.fixture(scope="module")
def m():
    with Mesh() as m:
        m.clock, m.certs = Clock(m.dir), Certificates(m.dir)
        m.server()
        m.server_process.stop()
        m.start_server(env=m.clock.env)
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP)
        web.service("db", 9000, protocol="tcp").app("db", 9000, APP, MODE="echo")
        edge = m.host("edge").service("edge", 0, kind="gateway", label_istio="edge")
        for h in (web, edge, m.host("shop")):
            h.join(start=False).start_agent(env=m.clock.env)
        m.host("outside")
        m.wait_service(m["shop"], "http://web:8080/")
        yield m


def pass_time(m, hours):
    """Only the wall clock moves, so that no connection becomes idle. A new issuer makes the hosts renew at once."""
    m.clock.set_wall(hours + m.clock.wall_ms / 3600000)
    if m.server_process.alive():
        done = m.control.weft("ca", "rotate", "--wait")
        assert done.returncode == 0, done


def in_thread(function):
    """With Python 3.13, a failed TLS connection makes others fail in the same thread."""
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        return thread.submit(function).result()


def check(works, ended):
    """`works` has a function for each connection, whose key begins with the name of its case."""
    for key, is_served in works.items():
        if key[0] in ended:
            wait_until(f"{key} ends", lambda: not in_thread(is_served))  # noqa: B023
    assert [key for key, is_served in works.items() if key[0] not in ended and not in_thread(is_served)] == []


# ---- clients of a gateway ----


def gateway(m, cases, step):
    """Each case has an HTTPS server at an even port, and a TLS server at the next."""
    text, servers = "", []
    for i, case in enumerate(cases.values()):
        settings = {"mode": "MUTUAL", "caCertificates": m.certs["root"], **m.certs.shown("site"), **case[step]}
        secret = {k: settings.pop(k) for k in ("certificate", "privateKey", "caCertificates", "crl") if k in settings}
        if "serverCertificate" not in settings:
            text += document("weft/v1", "Credential", f"site-{i}", secret)
        for port, protocol in ((8400 + 2 * i, "HTTPS"), (8401 + 2 * i, "TLS")):
            at = {"number": port, "name": f"port-{port}", "protocol": protocol}
            tls = case[step] if "serverCertificate" in settings else {**settings, "credentialName": f"site-{i}"}
            servers.append({"port": at, "hosts": ["site.test"], "tls": tls})
    routes = {kind: [{"route": [{"destination": {"host": to}}]}] for kind, to in (("http", "web"), ("tcp", "db"))}
    text += document(NETWORKING, "Gateway", "edge", {"selector": {"istio": "edge"}, "servers": servers})
    m.apply(
        text + document(NETWORKING, "VirtualService", "site", {"hosts": ["site.test"], "gateways": ["edge"], **routes})
    )


def connect_clients(m, cases):
    """By TLS 1.3, and by a resumed session of TLS 1.2, which has only the client's own certificate."""
    works = {}
    for i, (name, (_, _, who)) in enumerate(cases.items()):
        for port, use in ((8400 + 2 * i, lambda s: get(s, "site.test") == 200), (8401 + 2 * i, echoes)):
            wait_until("the gateway listens", lambda: m["edge"].listens(port))  # noqa: B023
            for version in (ssl.TLSVersion.TLSv1_3, ssl.TLSVersion.TLSv1_2):
                client, session = m.certs.client(who, version), None
                for _ in range(2 if version == ssl.TLSVersion.TLSv1_2 else 1):
                    s = dial(m["outside"], m["edge"].ip4, port)
                    s = client.wrap_socket(s, server_hostname="site.test", session=session)
                    assert use(s) and s.session_reused == bool(session), (name, port, version)
                    session = s.session
                works[name, port, version] = lambda s=s, use=use: use(s)
    return works


def test_a_gateway_verifies_its_clients_again(m):
    c = m.certs
    ended = {  # the settings before and after, and the client
        "SIMPLE to MUTUAL": ({"mode": "SIMPLE"}, {}, None),
        "OPTIONAL_MUTUAL to MUTUAL": ({"mode": "OPTIONAL_MUTUAL"}, {}, None),
        "another name": ({}, {"subjectAltNames": ["bob.test"]}, "ann"),
        "another pin": ({}, {"verifyCertificateHash": ["ab" * 32]}, "ann"),
        "another root": ({}, {"caCertificates": c["other"]}, "ann"),
        "revoked": ({"crl": c.lists()}, {"crl": c.lists("ann")}, "ann"),
        "issuer revoked": ({}, {"crl": c.lists("issuer")}, "ann"),
    }
    kept = {
        "own certificate renewed": ({}, c.shown("renewed"), "ann"),
        "a second root": ({}, {"caCertificates": c["other"] + c["root"]}, "ann"),
        "another client revoked": ({}, {"crl": c.lists("bob")}, "ann"),
        "its name required": ({}, {"subjectAltNames": ["ann.test"]}, "ann"),
        "SIMPLE to OPTIONAL_MUTUAL": ({"mode": "SIMPLE"}, {"mode": "OPTIONAL_MUTUAL"}, None),
    }
    cases = {**ended, **kept}
    gateway(m, cases, 0)
    works = connect_clients(m, cases)
    gateway(m, cases, 1)
    check(works, ended)


@pytest.mark.takes_long
def test_clients_end_with_their_credential(m):
    cases = {"deleted": ({}, {}, "ann")}
    gateway(m, cases, 0)
    works = connect_clients(m, cases)
    for name in ("VirtualService/site", "Gateway/edge", "Credential/site-0"):
        assert m.control.weft("delete", name).returncode == 0
    for key, is_served in works.items():
        wait_until(f"{key} ends", lambda: not in_thread(is_served), 30)  # noqa: B023


def test_lists_that_refuse_everybody_are_reported(m):
    secret = {**m.certs.shown("site"), "caCertificates": m.certs["other"], "crl": m.certs.lists()}
    done = m.control.weft("apply", "--dry-run", "-f", "-", text=document("weft/v1", "Credential", "a", secret))
    assert done.returncode == 0 and "authority CN=other is missing" in done.stdout + done.stderr
    gateway(m, {"a": (secret,)}, 0)
    wait_until("it is a problem", lambda: "crl-refuses-all" in m["edge"].status()["problemCodes"])


@pytest.mark.parametrize("fault", ["renewed without its key", "key deleted"])
def test_a_bad_file_does_not_hold_back_a_revocation(m, fault):
    c, folder = m.certs, m.dir / fault.replace(" ", "-")
    texts = dict(zip(("serverCertificate", "privateKey"), c.shown("site").values()))
    texts.update(caCertificates=c["root"], caCrl=c.lists())
    folder.mkdir()
    for name, text in texts.items():
        (folder / name).write_text(text)
    tls = {"mode": "MUTUAL", **{name: str(folder / name) for name in texts}}
    gateway(m, {"ann": (tls,), "bob": (tls,)}, 0)
    works = connect_clients(m, {who: (None, None, who) for who in ("ann", "bob")})
    if fault == "key deleted":
        (folder / "privateKey").unlink()
    else:
        (folder / "serverCertificate").write_text(c["renewed"])
    wait_until("it is a problem", lambda: "tls-unusable" in m["edge"].status()["problemCodes"])
    (folder / "caCrl").write_text(c.lists("ann"))
    check(works, ended=["ann"])


# ---- servers outside the mesh ----


def test_a_response_under_way_ends_with_the_trust_in_its_server(m):
    def apply(root):
        tls = {"mode": "SIMPLE", "subjectAltNames": ["site.test"], "caCertificates": str(m.dir / f"{root}.crt")}
        m.apply(document(NETWORKING, "DestinationRule", "slow", {"host": "slow.test", "trafficPolicy": {"tls": tls}}))

    m["outside"].app("slow", 9444, "-c", TLS_STALL, CERT=m.dir / "site.crt", KEY=m.dir / "site.key")
    entry = {"hosts": ["slow.test"], "ports": [{"number": 9444, "name": "http", "protocol": "HTTP"}]}
    entry.update(resolution="STATIC", endpoints=[{"address": m["outside"].ip4}])
    m.apply(document(NETWORKING, "ServiceEntry", "slow", entry))
    apply("root")
    with dial(m["shop"], m["shop"].resolve("slow.test")[0], 9444) as s:
        s.sendall(b"GET / HTTP/1.1\r\nhost: slow.test\r\n\r\n")
        assert s.recv(9999).startswith(b"HTTP/1.1 200")
        apply("other")
        assert read_all(s) in (b"", b"a")


def test_an_agent_verifies_servers_again(m):
    c, outside = m.certs, m["outside"]
    ended = {
        "another name": ({}, {"subjectAltNames": ["bob.test"]}),
        "another root": ({}, {"caCertificates": c["other"]}),
        "revoked": ({}, {"caCrl": c.lists("site")}),
        "verification begins": ({"insecureSkipVerify": True}, {"caCertificates": c["other"]}),
    }
    cases = {**ended, "a second root": ({}, {"caCertificates": c["other"] + c["root"]})}
    outside.app("echo", 9443, "-c", TLS_ECHO, CERT=m.dir / "site.crt", KEY=m.dir / "site.key")

    def apply(step):
        text = ""
        for i, case in enumerate(cases.values()):
            tls = {"mode": "SIMPLE", "subjectAltNames": ["site.test"], "caCertificates": c["root"], **case[step]}
            for field in {"caCertificates", "caCrl"} & set(tls):
                path = m.dir / f"{field}-{i}-{step}.pem"
                path.write_text(tls[field])
                tls[field] = str(path)
            if tls.get("insecureSkipVerify"):
                tls = {"mode": "SIMPLE", "insecureSkipVerify": True}
            ports = [{"number": 9443, "name": "tcp", "protocol": "TCP"}]
            entry = {"hosts": [f"far{i}.test"], "ports": ports, "resolution": "STATIC"}
            text += document(NETWORKING, "ServiceEntry", f"far-{i}", {**entry, "endpoints": [{"address": outside.ip4}]})
            text += document(
                NETWORKING, "DestinationRule", f"far-{i}", {"host": f"far{i}.test", "trafficPolicy": {"tls": tls}}
            )
        m.apply(text)

    apply(0)
    streams = {name: dial(m["shop"], m["shop"].resolve(f"far{i}.test")[0], 9443) for i, name in enumerate(cases)}
    assert all(map(echoes, streams.values()))
    apply(1)
    check({(name,): lambda s=s: echoes(s) for name, s in streams.items()}, ended)


# ---- between agents ----


def mesh_streams(m):
    """On a shared connection, and on one of its own."""
    shop = m["shop"]
    streams = {to: dial(shop, to, 9000) for to in (shop.resolve("db")[0], m["web"].ip4)}
    assert all(map(echoes, streams.values()))
    return {("mesh", to): lambda s=s: echoes(s) for to, s in streams.items()}


def replace_agents(m):
    """Open streams stay with the former agents, at both ends."""
    for host in (m["web"], m["shop"]):
        host.former = host.agent
        name = f"agent-after-{host.agent.popen.pid}"
        host.agent = host.start(name, binary(), "agent", "run", "--replace", env=m.clock.env)
        wait_until("the new agent has taken over", lambda: "took over" in host.agent.text())  # noqa: B023
    m.wait_synced()


def former_and_current_streams(m):
    former = {(*key, "former"): f for key, f in mesh_streams(m).items()}
    replace_agents(m)
    return {**former, **mesh_streams(m)}


def follows(host):
    serials = [c["serial"] for c in json.loads(host.page("/certs")[1])["certificates"][1:]]
    return all(serial in host.former.text() for serial in serials)


def rotate(m, *flags):
    done = m.control.weft("ca", "rotate", "--root", "--wait", *flags)
    assert done.returncode == 0, done
    for name in ("web", "shop", "edge"):
        roots = m[name].state / "agent" / "roots.pem"
        wait_until("the old root is dropped", lambda: roots.read_text().count("BEGIN") == 1)  # noqa: B023


def test_streams_outlive_a_root_that_is_replaced_but_not_one_that_is_distrusted(m):
    works = former_and_current_streams(m)
    rotate(m, "--keep-key")
    check(works, ended=())
    rotate(m)
    m.wait_service(m["shop"], "http://web:8080/")
    check(works, ended=())
    rotate(m, "--without-root-key")
    check(works, ended=["mesh"])


def test_an_idle_connection_is_closed_before_it_would_refuse_a_request(m):
    """Envoy keeps its connections when it gets a new certificate, and does not repeat a POST."""
    context, files = m.certs.client(None, ssl.TLSVersion.TLSv1_3), m["shop"].state / "agent"
    context.load_cert_chain(files / "callers.crt", files / "callers.key")
    context.set_alpn_protocols(["istio-http/1.1", "istio"])
    with context.wrap_socket(dial(m["outside"], m["web"].ip4, 8080)) as s:
        assert get(s, "web") == 200
        rotate(m)
        time.sleep(TRUST_NOTICE_SECONDS + 1)
        is_closed = bool(select.select([s], [], [], 0)[0]) and s.recv(1) == b""
        assert is_closed, f"it is open, and a request gets {get(s, 'web') or 'no response'}"


def test_expiry_ends_what_was_not_renewed(m):
    """The clock stays ahead, so this is the last test."""
    ended = {"client expires": ({}, {}, "brief"), "list expires": ({"crl": m.certs.lists(days=1)}, {}, "ann")}
    cases = {**ended, "valid": ({}, {}, "ann")}
    gateway(m, cases, 0)
    works = {**connect_clients(m, cases), **former_and_current_streams(m)}
    assert "crl-expires-soon" not in m["edge"].status()["problemCodes"]
    m.clock.set_wall(23 + m.clock.wall_ms / 3600000)
    wait_until("the list's end is announced", lambda: "crl-expires-soon" in m["edge"].status()["problemCodes"])
    for _ in range(2):
        pass_time(m, 90)
        for host in (m["web"], m["shop"]):
            wait_until("the former agent has the certificates", lambda: follows(host))  # noqa: B023
    check(works, ended)
    assert "crl-refuses-all" in m["edge"].status()["problemCodes"]
    assert m["shop"].http("http://web:8080/").status == 200
    m.server_process.kill()
    pass_time(m, 180)
    assert m["shop"].http("http://web:8080/").status == 503  # although its agent has a pooled connection
    check({key: f for key, f in works.items() if key[0] == "mesh"}, ended=["mesh"])
