"""The certificate authority: issuer and root are exchanged under load, an operator brings one, keys are encrypted."""

import contextlib
import json
import pathlib
import re
import sqlite3
import subprocess

import pytest
from clocks import Clock
from conftest import APP
from faults import Lone
from mesh import PATIENCE, Mesh, binary, wait_until


def openssl(where, *argv):
    done = subprocess.run(["openssl", *map(str, argv)], cwd=where, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        for name in ("client", "web", "late"):
            h = mesh.host(name).service(name, 8080, protocol="http").app(name, 8080, APP, NAME=name)
            h.join()
        for name in ("web", "late"):
            mesh.wait_service(mesh["client"], f"http://{name}:8080/")
        yield mesh


def ca(m, *argv, code=0, says=""):
    done = m.control.weft("ca", *argv)
    assert done.returncode == code and says in done.stdout + done.stderr, (
        argv,
        done.returncode,
        done.stdout,
        done.stderr,
    )
    return done.stdout


def authority(m):
    status, answer = m.api("GET", "/v1/authority")
    assert status == 200, answer
    return answer


def settled(m, what):
    wait_until(what, lambda: authority(m)["stage"] == "steady", 120, every=0.1)


def issuers(m, host):
    """Read the certificates that the host uses now."""
    folder = m[host].state / "agent"
    return {openssl(folder, "x509", "-in", f, "-noout", "-issuer").strip() for f in folder.glob("*.crt")}


def roots_of(m, host):
    return (m[host].state / "agent" / "roots.pem").read_text().count("BEGIN")


@pytest.mark.with_envoy
def test_a_new_root_loses_no_request(m):
    token = m.token()
    load = m["client"].load("http://web:8080/", threads=4)
    old, root = issuers(m, "web"), authority(m)["root"]["fingerprint"]
    ca(m, "rotate", "--root", says="hosts learn the new root")
    settled(m, "the new root has taken over")
    now = authority(m)
    assert now["root"]["fingerprint"] != root and [c["fingerprint"] for c in now["former"]] == [root]
    assert not old & issuers(m, "web") and len(issuers(m, "web")) == 1
    wait_until("hosts drop the old root", lambda: all(roots_of(m, h) == 1 for h in ("client", "web", "late")))
    load.wait_for(50)
    seen = load.stop()
    assert set(seen["statuses"]) == {"200"} and not seen["errors"], seen
    # What was made before it: a token, and the file that Prometheus trusts.
    joined = m.host("new").service("new", 8080, protocol="http").app("new", 8080, APP, NAME="new")
    joined.join(token)
    m.wait_service(m["client"], "http://new:8080/")


@pytest.mark.with_envoy
def test_a_host_that_was_away_comes_back_and_stages_go_back(m):
    late = m["late"]
    late.agent.stop()
    ca(m, "rotate", "--root", "--by-hand")
    wait_until(
        "only the one that is away is waited for", lambda: [w["host"] for w in authority(m)["waiting"]] == ["late"]
    )
    ca(m, "next", code=5, says="hosts still need what this stage leaves behind")
    ca(m, "status", says="late: away; its certificates end ")
    ca(m, "next", "--force", says="the new issuer signs")
    ca(m, "back", says="going back")
    ca(m, "back", says="the new issuer signs")
    wait_until("the others have followed", lambda: [w["host"] for w in authority(m)["waiting"]] == ["late"])
    ca(m, "next", "--force", says="no rotation is under way")
    ca(m, "next", code=5, says="no rotation is under way")
    late.start_agent()
    m.wait_service(m["client"], "http://late:8080/")
    m.wait_service(late, "http://web:8080/")


TILL = """
import http.server, os, ssl
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(os.environ["CERT"], os.environ["KEY"])
context.load_verify_locations(os.environ["ROOT"])
context.verify_mode, context.maximum_version = ssl.CERT_REQUIRED, ssl.TLSVersion.TLSv1_2
server = http.server.ThreadingHTTPServer(("", 8443), Answer)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
"""
PARTNER = """
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: till}}
spec:
  hosts: [till.partner.test]
  ports: [{{number: 80, name: http, protocol: HTTP, targetPort: 8443}}]
  resolution: STATIC
  endpoints: [{{address: {ip}}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{name: till}}
spec:
  host: till.partner.test
  trafficPolicy: {{tls: {{mode: ISTIO_MUTUAL, subjectAltNames: ["spiffe://partner.test/ns/shop/sa/{name}"]}}}}
"""


def company(where, *kind):
    """A root, and below it an issuer for the mesh: the files of Istio's secret cacerts."""
    where.mkdir()
    (where / "ca.ext").write_text(
        "basicConstraints=critical,CA:TRUE,pathlen:0\nkeyUsage=critical,keyCertSign,cRLSign\n"
        "subjectKeyIdentifier=hash\n"
    )
    openssl(
        where,
        "req",
        "-x509",
        "-newkey",
        *kind,
        "-nodes",
        "-keyout",
        "root.key",
        "-out",
        "root-cert.pem",
        "-days",
        "30",
        "-subj",
        "/DC=test/DC=corp/O=Corp/CN=Root",
        "-addext",
        "keyUsage=critical,keyCertSign,cRLSign",
    )
    openssl(
        where,
        "req",
        "-newkey",
        *kind,
        "-nodes",
        "-keyout",
        "ca-key.pem",
        "-out",
        "ca.csr",
        "-subj",
        "/DC=test/DC=corp/O=Corp/CN=Mesh",
    )
    sign(where, "ca.csr", "ca-cert.pem")
    (where / "cert-chain.pem").write_text((where / "ca-cert.pem").read_text() + (where / "root-cert.pem").read_text())
    return where


def sign(where, request, out):
    openssl(
        where,
        "x509",
        "-req",
        "-in",
        request,
        "-CA",
        "root-cert.pem",
        "-CAkey",
        "root.key",
        "-CAcreateserial",
        "-days",
        "20",
        "-extfile",
        "ca.ext",
        "-out",
        out,
    )


@pytest.mark.with_envoy
def test_a_companys_authority_takes_over(m, tmp_path):
    corp = company(tmp_path / "cacerts", "rsa:2048")
    load = m["client"].load("http://web:8080/", threads=2)
    ca(m, "rotate", "--from", corp, says="O=Corp, CN=Root")
    settled(m, "the company's issuer has taken over")
    assert all("CN = Mesh" in i or "CN=Mesh" in i for i in issuers(m, "web"))
    seen = load.stop()
    assert set(seen["statuses"]) == {"200"} and not seen["errors"], seen
    ca(m, "rotate", code=7, says="weft ca csr")  # its root's key is not here
    (corp / "own.csr").write_text(ca(m, "csr"))
    signed = tmp_path / "signed"
    signed.mkdir()
    sign(corp, "own.csr", signed / "ca-cert.pem")
    (signed / "root-cert.pem").write_text((corp / "root-cert.pem").read_text())
    ca(m, "rotate", "--from", signed, says="the new issuer signs")
    settled(m, "the issuer of the request has taken over")
    assert m["client"].http("http://web:8080/").status == 200


@pytest.mark.with_envoy
def test_another_mesh_calls_with_its_own_names_and_tls_is_what_the_mesh_says(m, tmp_path):
    partner = company(tmp_path / "partner", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
    for name, uri in ("till", "spiffe://partner.test/ns/shop/sa/till"), (
        "forged",
        "spiffe://cluster.local/ns/default/sa/client",
    ):
        openssl(
            partner, "req", "-newkey", "rsa:2048", "-nodes", "-keyout", f"{name}.key", "-out", "x.csr", "-subj", "/O=x"
        )
        (partner / "x.ext").write_text(f"subjectAltName=URI:{uri}\nkeyUsage=digitalSignature\n")
        openssl(
            partner,
            "x509",
            "-req",
            "-in",
            "x.csr",
            "-CA",
            "root-cert.pem",
            "-CAkey",
            "root.key",
            "-CAcreateserial",
            "-extfile",
            "x.ext",
            "-out",
            f"{name}.pem",
        )
    outside = m.host("outside")

    def call(name, *flags):
        return outside.run(
            "openssl",
            "s_client",
            "-connect",
            f"{m['web'].ip4}:8080",
            "-alpn",
            "istio",
            "-cert",
            partner / f"{name}.pem",
            "-key",
            partner / f"{name}.key",
            "-quiet",
            *flags,
            text="GET / HTTP/1.1\r\nhost: web\r\nconnection: close\r\n\r\n",
        ).stdout

    def config(spec):
        m.apply(
            json.dumps(
                {
                    "apiVersion": "mesh.istio.io/v1alpha1",
                    "kind": "MeshConfig",
                    "metadata": {"name": "default", "namespace": "istio-system"},
                    "spec": spec,
                }
            )
        )

    assert "200 OK" not in call("till")
    trust = {"caCertificates": [{"pem": (partner / "root-cert.pem").read_text(), "trustDomains": ["partner.test"]}]}
    config(trust)
    wait_until("the partner is let in", lambda: "200 OK" in call("till"))
    assert "URI=spiffe://partner.test/ns/shop/sa/till" in call("till") and "200 OK" not in call("forged")
    assert m["client"].http("http://web:8080/").status == 200
    # And is called: by its name, not by another one that it has not.
    (outside.dir / "till.py").write_text(TILL)
    outside.app(
        "till",
        8443,
        outside.dir / "till.py",
        CERT=partner / "till.pem",
        KEY=partner / "till.key",
        ROOT=m.control.state / "ca" / "root.crt",
    )
    m.apply(PARTNER.format(ip=outside.ip4, name="till"))
    wait_until("it answers", lambda: m["client"].http("http://till.partner.test/").status == 200)
    m.apply(PARTNER.format(ip=outside.ip4, name="other"))
    wait_until("another one is expected", lambda: m["client"].http("http://till.partner.test/").status == 503)
    config({**trust, "meshMTLS": {"minProtocolVersion": "TLSV1_3"}})
    wait_until("TLS 1.2 is refused", lambda: "200 OK" not in call("till", "-tls1_2"))
    assert "200 OK" in call("till", "-tls1_3")
    m.wait_service(m["client"], "http://web:8080/")
    m.clear()
    wait_until("the partner is a stranger again", lambda: "200 OK" not in call("till"))


def hierarchy(folder, levels, padding=0, first_days=800):
    """A root with that many authorities below it, of which the last one issues. Each has `padding` bytes more."""
    folder.mkdir()
    (folder / "ext").write_text(f"basicConstraints=critical,CA:TRUE\nnsComment=x{'x' * padding}\n")
    new = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    steps = [f"{new} -x509 -days 900 -subj /CN=level0 -keyout 0.key -out 0.crt; : >cert-chain.pem"]
    for n in range(1, levels + 1):
        steps.append(
            f"{new} -subj /CN=level{n} -keyout {n}.key | openssl x509 -req -CA {n - 1}.crt -CAkey {n - 1}.key "
            f"-days {first_days if n == 1 else 800} -extfile ext -out {n}.crt; cat {n}.crt >>cert-chain.pem"
        )
    steps.append(f"cp 0.crt root-cert.pem; cp {levels}.crt ca-cert.pem; cp {levels}.key ca-key.pem")
    subprocess.run(["sh", "-ec", "\n".join(steps)], cwd=folder, check=True, capture_output=True)
    return folder


def test_the_deepest_authority_that_is_accepted_lets_the_server_start_and_hosts_join(tmp_path):
    with Mesh() as m:
        m.server()
        old_token = m.token()
        ca(m, "rotate", "--from", hierarchy(tmp_path / "deep", 4), code=4, says="more than 3 certificates")
        ca(m, "rotate", "--from", hierarchy(tmp_path / "large", 3, 5000), code=4, says="a handshake has room")
        assert authority(m)["stage"] == "steady"
        ca(m, "rotate", "--from", hierarchy(tmp_path / "fits", 3, 3000))
        settled(m, "the company's issuer has taken over")
        m.server_process.stop()
        m.start_server()
        m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        m.wait_service(m.host("client").join(old_token), "http://web:8080/")


def test_hosts_join_after_the_replaced_root_has_expired(tmp_path):
    """Half an hour is less than the interval at which the server renews its certificate anyway."""
    with Mesh() as m:
        m.server("control", "--ca", hierarchy(tmp_path / "old", 0))
        clock = Clock(m.dir)
        clock.set_wall(hours=900 * 24 - 0.25)
        m.server_process.stop()
        m.start_server(env=clock.env)
        m.token()
        ca(m, "rotate", "--root")
        settled(m, "the new root has taken over")
        assert "names the former root, and ends with it" in m.control.weft("status").stdout
        clock.pass_time(hours=0.5)
        host, token = m.host("late"), m.token()
        wait_until("it joins", lambda: host.weft("join", "--name", "late", token, env=clock.env).returncode == 0)


def test_an_expiring_authority_above_the_issuer_is_reported(tmp_path):
    with Mesh() as m:
        m.server()
        ca(m, "rotate", "--from", hierarchy(tmp_path / "chain", 2, first_days=5))
        wait_until("status reports it", lambda: "above the issuer ends" in m.control.weft("status").stdout)


@pytest.fixture
def s():
    with Lone() as lone:
        yield lone


def weft(s, *argv, code=0, says="", env=None):
    done = s.weft(*argv, env=env)
    assert done.returncode == code and says in done.stdout + done.stderr, (
        argv,
        done.returncode,
        done.stdout,
        done.stderr,
    )
    return done.stdout


def is_encrypted(s):
    with contextlib.closing(sqlite3.connect(s.state / "weft.db")) as db:
        record = json.loads(db.execute("SELECT value FROM keys WHERE key = '/ca'").fetchone()[0])
    keys = [text for name, text in record.items() if name.endswith(".key")]
    return {"ENCRYPTED" in text for text in keys + [f.read_text() for f in s.state.glob("ca*/*.key")]}


def test_keys_are_encrypted_from_the_first_day_or_later(s, tmp_path):
    secret, other, credentials = s.dir / "secret", s.dir / "other", s.dir / "credentials"
    secret.write_text("correct horse\n")
    other.write_text("battery staple")
    corp = company(tmp_path / "cacerts", "ec", "-pkeyopt", "ec_paramgen_curve:P-384")
    (corp / "ca-key.pem").rename(corp / "away")
    assert "ca-key.pem is missing" in s.init("--ca", corp).stderr
    (corp / "away").rename(corp / "ca-key.pem")
    done = s.init("--ca", corp, "--ca-passphrase-file", secret)
    assert done.returncode == 0, done.stderr
    assert is_encrypted(s) == {True}
    s.start()
    assert "CN=Mesh" in s.api("GET", "/v1/authority")[1]["issuer"]["subject"]
    backup = s.dir / "weft.backup"
    weft(s, "backup", backup)
    weft(s, "ca", "passphrase", "--new-file", other, code=5, says="stop that one first")
    s.kill()
    right = secret.read_text()
    secret.write_text("changed since the backup")
    weft(s, "restore", backup, code=6, says="the server would not start")
    secret.write_text(right)
    weft(s, "restore", backup, says="needs     the passphrase")
    weft(s, "server", "check", says="root, issuer and key fit")
    # Another passphrase, which systemd brings from now on.
    weft(s, "ca", "passphrase", "--new-file", other, says=f"install -m 400 -o 0 {other} {secret}")
    weft(s, "server", "run", code=6, says="the passphrase is wrong")
    ini = s.config / "server.ini"
    ini.write_text(
        "".join(line for line in ini.read_text().splitlines(True) if not line.startswith("ca_passphrase_file"))
    )
    weft(s, "server", "run", code=6, says="the key is encrypted, and there is no passphrase for it")
    weft(s, "server", "check", says="the key is encrypted and was not looked at")
    credentials.mkdir()
    s.env["CREDENTIALS_DIRECTORY"] = str(credentials)
    pathlib.Path(credentials / "weft-ca-passphrase").write_text("battery staple")
    weft(s, "ca", "passphrase")
    assert is_encrypted(s) == {False}
    s.start()  # and encrypts them again
    assert is_encrypted(s) == {True}
    weft(s, "backup", s.dir / "encrypted.backup")
    s.kill(15)
    for file in [s.dir / "encrypted.backup", *s.state.glob("weft.db*")]:
        assert not re.search(b"BEGIN (EC )?PRIVATE KEY", file.read_bytes()), file


def test_a_server_does_not_start_with_a_key_that_it_cannot_encrypt(s):
    secret, folder = s.dir / "secret", s.state / "ca"
    secret.write_text("correct horse")
    assert s.init("--ca-passphrase-file", secret).returncode == 0
    (folder / "other.key").write_text("no key")
    openssl(folder, "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", "plain.key")
    read_only = f'mount --bind -o ro {folder} {folder} && exec "$@"'
    argv = ["unshare", "--mount", "sh", "-c", read_only, "sh", binary(), "server", "run"]
    done = subprocess.run(argv, env=s.env, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode != 0 and "cannot be encrypted" in done.stderr and "plain.key" in done.stderr
    s.start()
    assert "ENCRYPTED" in (folder / "plain.key").read_text()
    assert "other.key" in str(s.api("GET", "/v1/status")[1]["problems"])


def test_an_expiring_issuer_is_reported_and_can_still_be_replaced(s, tmp_path):
    assert (
        s.init("--ca", company(tmp_path / "cacerts", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")).returncode == 0
    )  # for 20 days
    clock = Clock(s.dir)
    s.env.update(clock.env)
    for days, says in (18, "the certificate of the issuer ends "), (21, "the certificate of the issuer ended "):
        s.kill()
        clock.set_wall(hours=24 * days)
        s.start(ready=days == 18)
        wait_until("it answers", lambda: s.api("GET", "/healthz")[0] == 200)
        weft(s, "status", code=1, says=says)
    weft(s, "ca", "rotate", code=7, says="weft ca csr")
