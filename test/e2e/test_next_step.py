"""After a command has ended with exit code 0, its user's next step works. Each test takes that step at once."""

import datetime
import re
import shlex

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from conftest import APP
from mesh import Mesh, wait_until

GATEWAY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: public}
spec:
  selector: {istio: ingressgateway}
  servers:
  - {port: {number: 443, name: https, protocol: HTTPS}, hosts: [www.test], tls: {mode: SIMPLE, credentialName: www}}
"""
ROUTE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: www}
spec:
  hosts: [www.test]
  gateways: [public]
  http: [{route: [{destination: {host: web, port: {number: 8080}}}], headers: {response: {set: {x-route: "%s"}}}}]
"""


def weft(host, line, code=0):
    done = host.weft(*shlex.split(line))
    assert done.returncode == code, done
    return done.stdout + done.stderr


def write_certificate(host, name, days=30):
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "www.test")])
    now = datetime.datetime.now(datetime.timezone.utc)
    builder = x509.CertificateBuilder(
        subject,
        subject,
        key.public_key(),
        x509.random_serial_number(),
        now - datetime.timedelta(60),
        now + datetime.timedelta(days),
    )
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("www.test")]), False)
    pem = serialization.Encoding.PEM
    (host.dir / f"{name}.crt").write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(pem))
    (host.dir / f"{name}.key").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )


def visit(m, trusted):
    """The status and the name of the route, for a client that trusts only this certificate."""
    flags = ["--cacert", f"{trusted}.crt", "--resolve", f"www.test:443:{m['edge'].ip4}", "-o", "/dev/null"]
    return m.control.curl(*flags, "-w", "%{http_code} %header{x-route}", "https://www.test/").stdout


@pytest.fixture(scope="module")
def m():
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        m.host("shop").service("shop", 8080, protocol="http", label_app="store").app("shop", 8080, APP).join()
        edge = m.host("edge")
        edge.join_flags = ["--gateway"]
        edge.join()
        write_certificate(m.control, "one")
        weft(m.control, "credential create www --cert one.crt --key one.key")
        m.apply(GATEWAY + "---\n" + ROUTE % "first")
        wait_until("the site answers", lambda: visit(m, "one") == "200 first")
        yield m


# ---- join --gateway, credential create ----


def test_a_gateway_is_joined_once_under_its_name(m):
    assert "unchanged" in weft(m["edge"], f"join {m.token()} --gateway")
    assert [path.name for path in (m["edge"].config / "services.d").iterdir()] == ["gateway.ini"]
    assert "lower case" in weft(m["edge"], f"join {m.token()} --gateway --gateway-name A_B", 4)
    weft(m["edge"], f"join {m.token()} --gateway-name front", 2)


def test_a_credential_is_renewed_from_one_file_whose_key_stays_secret(m):
    c = m.control
    write_certificate(c, "two")
    both = (c.dir / "two.key").read_text() + (c.dir / "two.crt").read_text()
    (c.dir / "both.pem").write_text(both, encoding="utf-16", newline="\r\n")
    weft(c, "credential create www --cert both.pem --wait --timeout 1m --message renewed")
    assert visit(m, "two") == "200 first"
    assert "PRIVATE KEY" not in weft(c, "get credential www -o yaml")
    weft(c, f"credential create www --cert one.crt --key one.key --wait --expect-revision {m.revision()}")


def test_a_credential_that_cannot_work_is_refused(m):
    c, revision = m.control, m.revision()
    write_certificate(c, "old", days=-1)
    for flags, code, said in (
        ("--cert old.crt --key old.key", 4, "expired"),
        ("--cert one.crt --key old.key", 4, "key"),
        ("--cert one.key --key one.crt", 4, "one.key has no certificate"),
        ("--cert one.crt", 4, "has no private key"),
        ("--ca one.crt --crl one.crt", 4, "has no revocation list"),
        ("--key one.key", 2, "--cert"),
        ("--ca one.crt --dry-run --confirm 1m", 2, "--dry-run"),
        ("--ca one.crt --socket absent", 3, "absent"),
        ("--ca one.crt --context absent", 7, "absent"),
    ):
        assert said in weft(c, f"credential create www {flags}", code)
    assert "namespace shop" in weft(c, "credential create www --ca one.crt --namespace shop --dry-run")
    assert m.revision() == revision


# ---- policy suggest ----


def test_callers_are_remembered_across_restarts_and_suggested_for_a_namespace(m):
    c = m.control
    m.wait_service(m["web"], "http://shop:8080/")
    m.wait_service(m["shop"], "http://web:8080/")

    def days():
        return re.findall(r"(?m)^#   first \S+, last \S+: .*/sa/(.*)", c.weft("policy", "suggest").stdout)

    wait_until("the callers are stored", lambda: sorted(days()) == ["gateway", "shop", "web"])
    for name in ("web", "shop"):
        m[name].agent.stop()
    m.server_process.stop()
    m.start_server()
    for name in ("web", "shop"):
        m[name].start_agent()
    text = c.weft("policy", "suggest", "-n", "default").stdout
    assert re.search(r"since 2\S+Z \(0 days", text) and "less than a day" in text

    m.apply(c.weft("policy", "suggest", "--trial").stdout)
    m.wait_service(m["edge"], "http://shop:8080/")
    m.apply(text)
    assert m["edge"].http("http://shop:8080/").status == 403
    assert m["web"].http("http://shop:8080/").status == m["shop"].http("http://web:8080/").status == 200
    wait_until("the site answers", lambda: visit(m, "one") == "200 first")
    (c.dir / "all.json").write_text(c.weft("policy", "suggest", "-o", "json").stdout)
    weft(c, "delete -f all.json --wait")
    assert "no host has registered" in weft(c, "policy suggest -n other", 7)
