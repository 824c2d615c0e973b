"""Certificates of an authority by ACME (RFC 8555). The authority is pebble, Let's Encrypt's own server for tests."""

import base64
import json
import re
import shutil
import ssl
import sys

import pytest
from conftest import APP
from fixtures import gateway_routes as gw
from fixtures.acme import GATEWAY, RATE_LIMITED, credential, make_certificate, start_pebble
from mesh import Mesh, wait_until

NAMES = ("shop.test", "www.shop.test", "bank.test", "admin.test", "bound.test", "forwarded.test", "api.test")
SECRET = base64.b64encode(b"\xfb\xff" * 16).decode()

TLS_ONLY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: bank}
spec:
  selector: {istio: edge}
  servers:
  - port: {number: 443, name: https, protocol: HTTPS}
    hosts: [bank.test]
    tls: {mode: SIMPLE, credentialName: bank}
"""

OFFICE_ONLY = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: office}
spec:
  selector: {matchLabels: {istio: edge}}
  action: DENY
  rules: [{from: [{source: {notIpBlocks: [192.0.2.0/24]}}], to: [{operation: {hosts: [admin.test], ports: ["80"]}}]}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: forged, creationTimestamp: "1970-01-01T00:00:01Z"}
spec:
  hosts: [admin.test]
  gateways: [admin]
  http: [{match: [{uri: {exact: /.well-known/acme-challenge/x}}], directResponse: {status: 200}}]
"""

KNOT = """server:
  listen: 0.0.0.0@5353
  rundir: {dir}
database:
  storage: {dir}
key:
  - id: weft
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: update
    key: weft
    action: update
zone:
  - domain: zone.test
    file: {dir}/zone
    acl: update
"""

# It keeps its records in pebble-challtestsrv, and says much before it fails.
PROGRAM = """#!/usr/bin/python3
import json, sys, urllib.request
action, name, text = sys.argv[1:]
print(action, name, file=open("{log}", "a"), flush=True)
if "denied" in name:
    sys.exit("x" * 200000 + " the token has expired")
path = "set-txt" if action == "present" else "clear-txt"
request = urllib.request.Request("http://{ip}:8055/" + path, json.dumps(dict(host=name, value=text)).encode())
urllib.request.build_opener(urllib.request.ProxyHandler(dict())).open(request)
"""

ZONE = "@ 5 SOA ns.test. ops.test. 1 60 60 60 1\n@ 5 NS ns.test.\n"


def problems(m):
    return "\n".join(json.loads(m.control.weft("status", "-o", "json").stdout)["problems"])


@pytest.fixture(scope="module")
def m():
    if shutil.which("pebble") is None:
        pytest.skip("pebble is missing (apt-get install pebble)")
    with Mesh() as mesh:
        authority = mesh.host("authority")
        edge = mesh.host("edge").service("edge", 0, kind="gateway", label_istio="edge")
        with open(mesh.dir / "names", "a") as f:  # for the nameserver
            f.write(f"{authority.ip4} authority.test\n" + "".join(f"{edge.ip4} {name}\n" for name in NAMES))
        mesh.server()
        mesh.host("app").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        edge.join()
        mesh.root = make_certificate(authority.dir, "authority.test")
        mesh.authority = start_pebble(authority, 14000)
        yield mesh


def shown(m, name="shop.test"):
    """The certificate that the gateway shows for the name; None: no TLS there."""
    done = m["app"].run("openssl", "s_client", "-connect", f"{m['edge'].ip4}:443", "-servername", name, text="")
    found = re.search("-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", done.stdout, re.S)
    return ssl.PEM_cert_to_DER_cert(found[0]) if found else None


def test_a_gateway_gets_its_certificate(m):
    m.apply(GATEWAY)
    m.apply(credential(m, "shop"))
    wait_until("there is a certificate", lambda: shown(m), 60)
    first = shown(m)
    assert b"www.shop.test" in first and b"Pebble" in first
    answer = m["app"].http(f"http://{m['edge'].ip4}/x", headers={"Host": "shop.test"})
    assert answer.status == 301 and answer.headers["location"].startswith("https://shop.test")
    assert "PRIVATE KEY" not in m.control.weft("get", "credential", "shop", "-o", "yaml").stdout
    m.server_process.stop()
    m.start_server()
    m.wait_synced()
    assert shown(m) == first  # it was kept


def test_a_listener_of_the_gateway_api_gets_its_certificate(m):
    secure = gw.listener(443, "HTTPS", hostname="api.test", tls={"certificateRefs": [{"name": "api"}]})
    documents = gw.gateway("default/edge", secure), gw.route("default/api", "edge", "")
    m.apply("\n---\n".join([*map(json.dumps, documents), credential(m, "api")]))
    first = wait_until("there is a certificate", lambda: shown(m, "api.test"), 60)
    assert b"Pebble" in first and '"app": "web"' in m["app"].curl("-k", "https://api.test/").stdout
    secure["tls"] = {"certificateRefs": [{"name": "next"}]}
    m.apply(json.dumps(documents[0]) + "\n---\n" + credential(m, "next", port=14999))
    assert shown(m, "api.test") == first  # until the other authority answers
    for kind, name in (("httproute", "api"), ("gtw", "edge"), ("credential", "api"), ("credential", "next")):
        m.delete(kind, name)


def test_a_lent_credential_gets_its_certificate_at_the_gateway_that_borrows_it(m):
    secure = gw.listener(443, "HTTPS", tls={"certificateRefs": [{"name": "lent", "namespace": "certs"}]})
    borrower = {"group": gw.GROUP, "kind": "Gateway", "namespace": "default"}
    grant = gw.document("ReferenceGrant", "certs/lent", {"from": [borrower], "to": [{"group": "", "kind": "Secret"}]})
    lent = credential(m, "lent").replace("name: lent", "name: lent, namespace: certs") + "    hosts: [api.test]\n"
    m.apply("\n---\n".join([*map(json.dumps, (gw.gateway("default/edge", secure), grant)), lent]))
    assert b"Pebble" in wait_until("there is a certificate", lambda: shown(m, "api.test"), 60)
    m.delete("gtw", "edge")
    for kind in ("referencegrant", "credential"):
        assert m.control.weft("delete", kind, "lent", "-n", "certs").returncode == 0


def test_a_host_without_port_80_is_validated_by_tls(m):
    m.apply(credential(m, "bank") + "    hosts: [bank.test]\n")
    wait_until("status says what is missing", lambda: "cannot validate bank.test" in problems(m))
    m.apply(TLS_ONLY)
    assert b"Pebble" in wait_until(
        "there is a certificate", lambda: shown(m, "bank.test"), 30
    )  # other clients never see the challenge
    assert problems(m) == ""


def site(m, name, hosts, authority=14000, http=80, https=443):
    """A Gateway and its Credential."""
    tls = {"mode": "SIMPLE", "credentialName": name}
    servers = [
        {"port": {"number": http, "name": "http", "protocol": "HTTP"}, "hosts": hosts},
        {"port": {"number": https, "name": "https", "protocol": "HTTPS"}, "hosts": hosts, "tls": tls},
    ]
    spec = json.dumps({"selector": {"istio": "edge"}, "servers": servers})
    gateway = f"apiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {{name: {name}}}\nspec: {spec}\n"
    return gateway + "---\n" + credential(m, name, authority)


def remove_site(m, name):
    for kind in "gateway", "credential":
        assert m.control.weft("delete", kind, name).returncode == 0


def add_settings(m, text):
    with open(server_ini(m), "a") as f:
        f.write(text)
    m.server_process.stop()
    m.start_server()
    m.wait_synced()


def server_ini(m):
    return next(m.control.dir.rglob("server.ini"))


def write_file(m, name, text):
    path = server_ini(m).parent / name
    path.write_text(text)
    path.chmod(0o755)
    return path


def test_neither_a_policy_nor_a_host_that_left_dns_prevents_a_certificate(m):
    m.apply(OFFICE_ONLY + "---\n" + site(m, "admin", ["admin.test", "gone.test"]))
    assert b"gone.test" not in wait_until("there is a certificate", lambda: shown(m, "admin.test"), 60)
    assert re.search(r"gone.test: .*\[\w+\].* is only for admin.test", problems(m))
    url = f"http://{m['edge'].ip4}/.well-known/acme-challenge/x"
    assert m["app"].http(url, headers={"Host": "admin.test"}).status == 403  # only the server's routes are exempt
    assert m.control.weft("delete", "virtualservice", "forged").returncode == 0
    remove_site(m, "admin")


@pytest.mark.takes_long
def test_forwarded_ports_and_the_next_type_of_challenge(m):
    start_pebble(m["authority"], 14003, httpPort=8080, tlsPort=1)  # as if they were forwarded
    start_pebble(m["authority"], 14004, httpPort=1, tlsPort=8443)
    for count, port in enumerate((14003, 14004), 1):
        m.apply(site(m, "forwarded", ["forwarded.test"], port, 8080, 8443))
        wait_until(
            "there is a certificate",
            lambda: m.server_process.text().count("issued credential=default/forwarded") == count,
            120,
        )
    remove_site(m, "forwarded")


def test_external_account_binding(m):
    key = SECRET.replace("+", "-").replace("/", "_").rstrip("=")
    start_pebble(m["authority"], 14005, externalAccountBindingRequired=True, externalAccountMACKeys={"kid-1": key})
    m.apply(site(m, "bound", ["bound.test"], 14005))
    wait_until("status has the remedy", lambda: "add an [acme_account] section" in problems(m))
    add_settings(
        m,
        "[acme_account ours]\ndirectory = https://authority.test:14005/dir\nkey_id = kid-1\n"
        f"key_file = {write_file(m, 'binding.key', key)}\n",
    )
    assert b"Pebble" in wait_until("there is a certificate", lambda: shown(m, "bound.test"), 60)
    remove_site(m, "bound")


def test_a_wildcard_by_dynamic_update(m):
    if shutil.which("knotd") is None:
        pytest.skip("knotd is missing (apt-get install knot)")
    host = m["authority"]
    (host.dir / "zone").write_text(ZONE)
    (host.dir / "knot.conf").write_text(KNOT.format(dir=host.dir, secret=SECRET))
    knot = host.start("knot", "knotd", "-c", host.dir / "knot.conf")
    wait_until("knot has the zone", lambda: "server started" in knot.text() and "] loaded" in knot.text())
    start_pebble(host, 14006, "-dnsserver", "127.0.0.1:5353")
    key = write_file(m, "tsig.key", "d3Jvbmc=\n")
    add_settings(m, f"[acme_dns zone.test]\nserver = {host.ip4}:5353\nkey_name = weft\nkey_file = {key}\nwait = 0s\n")
    documents = site(m, "zone", ["*.zone.test", "zone.test", "www.zone.test"], 14006)
    m.apply(documents)
    wait_until("status names the wrong key", lambda: "BADSIG" in problems(m))
    key.write_text(SECRET + "\n")
    m.apply(documents.replace("ops@", "other@"))
    certificate = wait_until("there is a certificate", lambda: shown(m, "any.zone.test"), 60)
    assert b"*.zone.test" in certificate and b"www.zone.test" not in certificate
    wait_until("two records were added and removed", lambda: "serial 4 -> 5" in knot.text())
    assert "zone.test" not in problems(m)
    remove_site(m, "zone")


def test_a_wildcard_by_a_program(m):
    host = m["authority"]
    off = [flag for name in ("http01", "https01", "tlsalpn01") for flag in (f"-{name}", "")]
    host.start("records", "pebble-challtestsrv", "-dns01", ":8053", "-management", ":8055", *off)
    wait_until("it listens", lambda: host.listens(8055) and host.listens(8053))
    start_pebble(host, 14007, "-dnsserver", "127.0.0.1:8053")
    log = write_file(m, "calls", "")
    log.chmod(0o666)
    program = write_file(m, "records", PROGRAM.format(log=log, ip=host.ip4))
    add_settings(m, f"[acme_dns cloud.test]\nprogram = {program}\nwait = 100ms\n")
    m.apply(site(m, "cloud", ["*.cloud.test", "*.denied.cloud.test"], 14007))
    assert b"*.cloud.test" in wait_until("there is a certificate", lambda: shown(m, "any.cloud.test"), 60)
    assert re.search("ended with status 1: x+ the token has expired", problems(m))
    wait_until("the record is removed", lambda: "cleanup _acme-challenge.cloud.test.\n" in log.read_text())
    remove_site(m, "cloud")


def test_renewal_expiry_and_recovery(m):
    def next_certificate():
        before = shown(m, "bank.test")
        wait_until("there is another certificate", lambda: shown(m, "bank.test") not in (before, None), 40)

    m.apply(TLS_ONLY)
    authority = start_pebble(m["authority"], 14001, certificateValidityPeriod=9)
    m.apply(credential(m, "bank", 14001))
    next_certificate()  # of the other authority
    next_certificate()  # renewed
    authority.stop()
    last = shown(m, "bank.test")
    wait_until("status tells of the failure", lambda: "the one in use expired" in problems(m), 30)
    assert shown(m, "bank.test") == last
    start_pebble(m["authority"], 14001)
    next_certificate()
    assert problems(m) == ""


def test_a_rate_limit_is_kept(m):
    host = m["authority"]
    limited = host.start("limited", sys.executable, "-c", RATE_LIMITED, host.dir / "tls.pem", host.dir / "tls.key")
    wait_until("it listens", lambda: host.listens(14002))
    m.apply(TLS_ONLY + "---\n" + credential(m, "bank", 14002))
    wait_until("status has the reason", lambda: "too many new orders" in problems(m))
    assert "next try in 172800 s" in m.server_process.text()
    for name in "abc":
        m.apply(credential(m, "bank", 14002).replace("ops@", f"{name}@"))
    m.server_process.stop()
    m.start_server()
    m.wait_synced()
    assert "too many new orders" in problems(m)
    assert limited.text().count("GET /dir") == 1


def test_the_last_certificate_stays_while_there_is_no_other(m):
    before = shown(m)
    m.authority.stop()
    m.apply(GATEWAY.replace("www.shop.test]", "www.shop.test, new.test]"))  # another certificate is wanted
    wait_until(
        "it says why there is none", lambda: "no certificate for Credential default/shop" in m.server_process.text()
    )
    assert shown(m) == before
