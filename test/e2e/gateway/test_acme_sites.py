"""A server that starts with many certificates of ACME, from an authority among the system's roots."""

import contextlib
import datetime
import json
import pathlib
import sqlite3

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from fixtures.acme import make_certificate
from mesh import NETNS_ETC, PYTHON, Mesh, wait_until
from releases import BUILDS
from usage import cpu_ms, memory_mb

pytestmark = pytest.mark.takes_long
SITES = 1000
PEM = serialization.Encoding.PEM
AUTHORITY = """
import http.server, json, ssl
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        window = {"start": "2099-01-01T00:00:00Z", "end": "2099-01-02T00:00:00Z"}
        body = json.dumps({"renewalInfo": f"https://{self.headers['host']}/info", "suggestedWindow": window}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("tls.pem", "tls.key")
server = Server(("", 14000), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
SITE = """---
apiVersion: weft/v1
kind: Credential
metadata: {name: NAME}
spec: {acme: {directory: "DIRECTORY"}}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: NAME}
spec:
  selector: {istio: edge}
  servers:
  - {port: {number: 443, name: https, protocol: HTTPS}, hosts: [NAME.test], tls: {mode: SIMPLE, credentialName: NAME}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: NAME}
spec: {hosts: [NAME.test], gateways: [NAME], http: [{directResponse: {status: 200}}]}
"""


def issued(names):
    """The chain and the key of each site."""
    issuer_key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.utcnow()

    def sign(name, key, extension):
        subject, issuer = (x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, n)]) for n in (name, "issuer"))
        times = now - datetime.timedelta(days=1), now + datetime.timedelta(days=89)
        made = x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number(), *times)
        made = made.add_extension(x509.AuthorityKeyIdentifier(b"issuer", None, None), False)
        return made.add_extension(extension, False).sign(issuer_key, hashes.SHA256()).public_bytes(PEM).decode()

    above = sign("issuer", issuer_key, x509.BasicConstraints(True, None))
    for name in names:
        key = ec.generate_private_key(ec.SECP256R1())
        text = key.private_bytes(PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
        yield name, sign(name, key, x509.SubjectAlternativeName([x509.DNSName(f"{name}.test")])) + above, text.decode()


@pytest.mark.parametrize("library", BUILDS)
def test_a_server_with_a_thousand_sites_answers_within_a_second(library, monkeypatch):
    """The time is that of the CPU, which other programs do not change."""
    monkeypatch.setenv("WEFT_BIN", str(BUILDS[library]))
    names = [f"s{i}" for i in range(SITES)]
    with Mesh() as m:
        ca, control = m.host("ca"), m.host("control")
        directory = f"https://{ca.lan_name}:14000/dir"
        roots = NETNS_ETC / control.ns / "ssl/certs/ca-certificates.crt"
        roots.parent.mkdir(parents=True)
        system = pathlib.Path("/etc/ssl/certs/ca-certificates.crt").read_text()
        roots.write_text(system + make_certificate(ca.dir, ca.lan_name))

        # A thousand orders would take minutes, so their results are put into the store.
        m.server()
        m.server_process.stop()
        with contextlib.closing(sqlite3.connect(control.state / "weft.db")) as db, db:
            for name, chain, key in issued(names):
                row = {"hosts": f"{name}.test", "directory": directory, "certificate": chain, "privateKey": key}
                db.execute(
                    "INSERT INTO kv (key, value, create_seq, mod_seq, version) VALUES (?, ?, 1, 1, 1)",
                    (f"/acme/certificate/default/{name}".encode(), json.dumps(row)),
                )
        m.start_server()
        m.apply("".join(SITE.replace("NAME", name).replace("DIRECTORY", directory) for name in names))
        m.server_process.stop()

        ca.start("authority", PYTHON, "-c", AUTHORITY)
        wait_until("the authority listens", lambda: ca.listens(14000))
        m.start_server()
        assert m.api("GET", "/v1/status")[0] == 200
        pid = m.server_process.pid
        until_answer_ms = cpu_ms(pid)
        print(f"{library}: {until_answer_ms:.0f} ms until the answer")
        wait_until("it has advice for all", lambda: m.server_process.text().count("advises") == SITES, 300, 0.5)
        print(f"{library}: {cpu_ms(pid):.0f} ms in all, {memory_mb(pid):.0f} MB")
        assert until_answer_ms < 1000 and memory_mb(pid) < 200
