"""TLS with servers outside of the mesh: DestinationRule tls SIMPLE and MUTUAL, from a plain request of an application."""

import pytest
from conftest import APP, Mesh
from fixtures.certificates import revoked
from fixtures.external_servers import authority, openssl
from mesh import ON_ENVOY, wait_until

HOST = "api.example.com"


def certificate(folder, name, by, sans, usage="serverAuth"):
    openssl("req", "-newkey", "rsa:2048", "-nodes", "-keyout", f"{name}.key", "-out", f"{name}.csr", "-subj", f"/CN={name}", cwd=folder)
    (folder / f"{name}.ext").write_text(f"subjectAltName={sans}\nextendedKeyUsage={usage}\nbasicConstraints=CA:FALSE\n")
    openssl("x509", "-req", "-in", f"{name}.csr", "-CA", f"{by}.pem", "-CAkey", f"{by}.key", "-days", "2", "-extfile", f"{name}.ext",
            "-out", f"{name}.crt", cwd=folder)
    (folder / f"{name}.key").chmod(0o640)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    d = tmp_path_factory.mktemp("files")
    authority(d, "good")
    authority(d, "other")
    certificate(d, "server", "good", f"DNS:{HOST},DNS:*.alt.test,URI:spiffe://elsewhere/api")
    certificate(d, "client", "other", "DNS:client.test", "clientAuth")
    return d


@pytest.fixture(scope="module")
def m(folder):
    with Mesh() as mesh:
        mesh.server()
        client = mesh.host("client").service("client", 8080, protocol="http").app("client", 8080, APP, NAME="client")
        out = mesh.host("outside")
        files = {"CERT": str(folder / "server.crt"), "KEY": str(folder / "server.key")}
        out.app("simple", 8443, APP, NAME="simple", **files)
        out.app("mutual", 8444, APP, NAME="mutual", CLIENTS=str(folder / "other.pem"), **files)
        client.join()
        yield mesh


@pytest.fixture
def clean(m):
    yield m
    m.clear()


def documents(m, tls, target=8443, host=HOST, protocol="HTTP", selector=""):
    return f"""apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: api}}
spec:
  hosts: [{host}]
  ports: [{{number: 80, name: port, protocol: {protocol}, targetPort: {target}}}]
  location: MESH_EXTERNAL
  resolution: STATIC
  endpoints: [{{address: {m["outside"].ip4}}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{name: api}}
spec:
  host: {host}
  {selector}
  trafficPolicy:
    tls: {tls}
"""


def credential(name, **texts):
    rows = "".join(f"  {k}: |\n" + "".join(f"    {line}\n" for line in v.read_text().strip().split("\n")) for k, v in texts.items())
    return f"---\napiVersion: weft/v1\nkind: Credential\nmetadata: {{name: {name}}}\nspec:\n{rows}"


def ask(m, tls, target=8443, host=HOST, status=200):
    """The answer of this status that comes under the rule."""
    m.apply(documents(m, tls, target, host))
    return m.wait_service(m["client"], f"http://{host}/", good=lambda a: a.status == status)


def test_a_plain_request_leaves_as_tls_with_the_name_of_its_host(m, clean, folder):
    told = ask(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem}}").json()
    assert told["app"] == "simple" and told["sni"] == HOST and told["alpn"] == "http/1.1" and told["client"] == []
    assert told["tls"] == "TLSv1.3" and told["host"] == HOST


def test_the_servers_authority_is_checked(m, clean, folder):
    ask(m, f"{{mode: SIMPLE, caCertificates: {folder}/other.pem}}", status=503)
    if not ON_ENVOY:
        assert m["client"].metric("istio_requests_total", response_flags="UF,URX", response_code="503") >= 1
    ask(m, "{mode: SIMPLE}", status=503)  # the system's authorities know it as little
    assert ask(m, "{mode: SIMPLE, insecureSkipVerify: true}").json()["app"] == "simple"


def test_an_authority_that_cannot_be_read_leaves_the_others(m, clean, folder):
    openssl("req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "2", "-keyout", "new.key", "-out", "new.pem", "-subj", "/CN=a new kind", cwd=folder)
    (folder / "bundle.pem").write_text((folder / "new.pem").read_text() + (folder / "good.pem").read_text())
    ask(m, f"{{mode: SIMPLE, caCertificates: {folder}/bundle.pem}}")
    if not ON_ENVOY:
        assert f"{folder}/bundle.pem: authorities that cannot be read are left out: a new kind" in m["client"].agent.text()


@pytest.mark.parametrize("more,sni,status", [
    ("sni: a.alt.test", "a.alt.test", 200),
    ("sni: other.test", "other.test", 503),
    ("sni: other.test, subjectAltNames: [b.alt.test]", "other.test", 200),
    ("subjectAltNames: ['spiffe://elsewhere/api']", HOST, 200),
    ("subjectAltNames: [no.test, a.b.alt.test]", HOST, 503),
])
def test_names_asked_for_and_accepted(m, clean, folder, more, sni, status):
    answer = ask(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem, {more}}}", status=status)
    assert status != 200 or answer.json()["sni"] == sni


def test_without_names_the_server_must_be_the_host_that_was_asked_for(m, clean, folder):
    ask(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem}}", host="wrong.example.com", status=503)
    assert ask(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem}}", host="x.alt.test").json()["sni"] == "x.alt.test"


def test_the_host_header_does_not_choose_the_name_that_is_accepted(m, clean, folder):
    rules = documents(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem}}", host="wrong.example.com")
    m.apply(rules.replace("number: 80,", "number: 7000,").replace("protocol: HTTP, ", ""))
    m.wait_service(m["client"], "http://wrong.example.com:7000/", good=lambda a: a.status == 503)
    assert m["client"].http("http://wrong.example.com:7000/", headers={"Host": "x.alt.test"}).status == 503


@pytest.mark.parametrize(
    "start",
    [
        "GET / HTTP/1.1\r\nAuthorization: Negotiate dGlja2V0",
        "PUT / HTTP/1.1\r\nContent-Type: application/json",
        "GET http://far.test/ HTTP/1.1",
        "GET / HTTP/1.1\r\nExpect: what-is-relayed",
    ],
    ids=["login", "empty PUT", "URL", "relayed"],
)
def test_the_name_is_checked_for_any_request_at_a_port_without_a_protocol(m, clean, folder, start):
    for host, is_right in ((HOST, True), ("wrong.example.com", False)):
        rules = documents(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem}}", host=host)
        m.apply(rules.replace("protocol: HTTP, ", ""))
        m.wait_service(m["client"], f"http://{host}/", good=lambda a: a.status == (200 if is_right else 503))
        request = f"{start}\r\nHost: {host}\r\nConnection: close\r\n\r\n"
        got = m["client"].tcp(f"{host}:80", send=request, until="}", timeout=5).get("got", "")
        assert (f'"sni": "{host}"' in got, " 200 " in got) == (is_right, is_right)


def test_mutual_shows_a_certificate(m, clean, folder):
    ask(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem}}", target=8444, status=503)
    told = ask(m, f"{{mode: MUTUAL, caCertificates: {folder}/good.pem, clientCertificate: {folder}/client.crt, "
                  f"privateKey: {folder}/client.key}}", target=8444).json()
    assert told["app"] == "mutual" and told["client"] == ["client"]


def test_a_credential_takes_the_place_of_files(m, clean, folder):
    tls, mine = "{mode: MUTUAL, credentialName: shown}", "workloadSelector: {matchLabels: {app: client}}"
    texts = credential("shown", certificate=folder / "client.crt", privateKey=folder / "client.key") + credential(
        "shown-cacert", caCertificates=folder / "good.pem")
    m.apply(documents(m, tls, 8444) + texts)  # not a gateway, and not selected: it is not given the key
    wait_until("the rule is in force", lambda: m["client"].http(f"http://{HOST}/").status == 503)
    if not ON_ENVOY:
        assert "credentialName shown is no Credential" in m["client"].agent.text()
    m.apply(documents(m, tls, 8444, selector=mine))
    wait_until("it may show it", lambda: m["client"].http(f"http://{HOST}/").status == 200)
    assert m["client"].http(f"http://{HOST}/").json()["client"] == ["client"]
    m.apply(documents(m, tls.replace("shown", "other"), 8444, selector=mine))
    wait_until("there is none", lambda: m["client"].http(f"http://{HOST}/").status == 503)


def test_bare_bytes_leave_as_tls_too(m, clean, folder):
    request = "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    m.apply(documents(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem, sni: bare.alt.test}}", protocol="TCP"))
    wait_until("the tunnel is open", lambda: '"sni": "bare.alt.test"' in m["client"].tcp(f"{HOST}:80", send=request, until="}", timeout=5)["got"])


def test_the_server_of_bare_bytes_must_be_the_host_of_the_service(m, clean, folder):
    def got(host):
        return m["client"].tcp(f"{host}:80", send="GET / HTTP/1.1\r\nHost: x\r\n\r\n", until="}", timeout=5)["got"]

    tls = f"{{mode: SIMPLE, caCertificates: {folder}/good.pem}}"
    m.apply(documents(m, tls, protocol="TCP"))
    wait_until("the tunnel is open", lambda: f'"sni": "{HOST}"' in got(HOST))

    wrong = "wrong.example.com"
    m.apply(documents(m, tls.replace("}", f", sni: {HOST}}}"), host=wrong, protocol="TCP"))
    wait_until("the other name leads to the server", lambda: f'"sni": "{HOST}"' in got(wrong))
    m.apply(documents(m, tls, host=wrong, protocol="TCP"))
    assert got(wrong) == ""


def test_a_missing_file_is_told_and_taken_once_it_is_there(m, clean, folder):
    ask(m, f"{{mode: SIMPLE, caCertificates: {folder}/late.pem}}", status=503)
    assert f"{folder}/late.pem" in m["client"].agent.text()
    (folder / "late.pem").write_bytes((folder / "other.pem").read_bytes())
    (folder / "late.pem").write_bytes((folder / "good.pem").read_bytes())
    wait_until("the file is read", lambda: m["client"].http(f"http://{HOST}/").status == 200)


def test_a_server_on_the_list_is_not_called(m, clean, folder):
    revoked(folder, [], folder / "good.crl", "good")
    tls = f"{{mode: SIMPLE, caCertificates: {folder}/good.pem, caCrl: {folder}/good.crl}}"
    assert ask(m, tls).json()["app"] == "simple"
    revoked(folder, ["server"], folder / "good.crl", "good")
    wait_until("the server is not called", lambda: m["client"].http(f"http://{HOST}/").status == 503)
    revoked(folder, [], folder / "good.crl", "good")
    wait_until("the server is called again", lambda: m["client"].http(f"http://{HOST}/").status == 200)


def test_out_through_one_of_two_gateways_of_a_host(m, clean, folder):
    """Istio's task for egress: the mesh's TLS to the gateway, and the gateway's own certificate to the outside."""
    out = m.host("out")
    for name in ("ingress", "egress"):
        out.service(f"istio-{name}gateway", 0, kind="gateway", namespace="istio-system", label_istio=f"{name}gateway")
    out.join()
    gateway_host = "istio-egressgateway.istio-system.svc.cluster.local"
    m.apply(f"""apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: egress, namespace: istio-system}}
spec:
  hosts: [{gateway_host}]
  location: MESH_INTERNAL
  resolution: STATIC
  ports: [{{number: 80, name: http, protocol: HTTP}}]
  endpoints: [{{address: {out.ip4}, serviceAccount: istio-egressgateway}}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: api}}
spec:
  hosts: [{HOST}]
  resolution: STATIC
  ports: [{{number: 80, name: http, protocol: HTTP}}, {{number: 443, name: tls, protocol: HTTP, targetPort: 8444}}]
  endpoints: [{{address: {m['outside'].ip4}}}]
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {{name: out}}
spec:
  selector: {{istio: egressgateway}}
  servers:
  - port: {{number: 80, name: https-for-tls-origination, protocol: HTTPS}}
    hosts: [{HOST}]
    tls: {{mode: ISTIO_MUTUAL}}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{name: to-the-gateway}}
spec:
  host: {gateway_host}
  subsets:
  - name: api
    trafficPolicy: {{portLevelSettings: [{{port: {{number: 80}}, tls: {{mode: ISTIO_MUTUAL, sni: {HOST}}}}}]}}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{name: outside, namespace: istio-system}}
spec:
  host: {HOST}
  trafficPolicy: {{portLevelSettings: [{{port: {{number: 443}}, tls: {{mode: MUTUAL, credentialName: shown, sni: {HOST}}}}}]}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: api}}
spec:
  hosts: [{HOST}]
  gateways: [out, mesh]
  http:
  - match: [{{gateways: [mesh], port: 80}}]
    route: [{{destination: {{host: {gateway_host}, subset: api, port: {{number: 80}}}}}}]
  - match: [{{gateways: [out], port: 80}}]
    route: [{{destination: {{host: {HOST}, port: {{number: 443}}}}}}]
""" + credential("shown", caCertificates=folder / "good.pem", certificate=folder / "client.crt", privateKey=folder / "client.key")
            .replace("{name: shown}", "{name: shown, namespace: istio-system}"))
    told = m.wait_service(m["client"], f"http://{HOST}/").json()
    assert told["app"] == "mutual" and told["peer"].endswith(out.ip4) and "client" in told["client"] and told["sni"] == HOST


def test_a_change_does_not_take_the_certificate_of_a_gateway(m, clean, folder):
    edge = m.host("edge").service("edge", 0, kind="gateway", namespace="front", label_istio="edge").join()
    texts = {"certificate": folder / "server.crt", "privateKey": folder / "server.key"}

    def shown(**more):
        return credential("shown", **{**texts, **more}).replace("{name: shown}", "{name: shown, namespace: front}")

    gateway = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  selector: {istio: edge}
  servers: [{port: {number: 443, name: https, protocol: HTTPS}, hosts: ['*'], tls: {mode: SIMPLE, credentialName: shown}}]
"""
    assert "there is no Credential front/shown" in m.apply(gateway).stderr
    wrong = m.apply_raw(shown(privateKey=folder / "client.key"))
    assert wrong.returncode == 4 and "the key is not the one of the certificate" in wrong.stderr
    m.apply(shown())
    wait_until("it listens", lambda: edge.listens(443))
    status, answer = m.api("DELETE", "/v1/namespaces/front/credential/shown")
    assert status == 422 and "in use by Gateway default/edge" in str(answer)
    gone = m.apply_raw(credential("shown", caCertificates=folder / "good.pem").replace("{name: shown}", "{name: shown, namespace: front}"))
    assert gone.returncode == 4 and "in use by Gateway default/edge" in gone.stderr
    m.delete("gateway", "edge")
    m.delete("credential", "shown", "front")


# The response and close_notify leave in one segment, and the connection stays open.
CLOSING_SERVER = r"""
import socket, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(*sys.argv[1:])
listener, connections = socket.create_server(("", 8445)), []
while True:
    c = context.wrap_socket(listener.accept()[0], server_side=True)
    connections.append(c)
    c.recv(4096)
    c.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
    c.sendall(b"HTTP/1.0 200 OK\r\n\r\nthe response")
    c.setblocking(False)
    try:
        c.unwrap()
    except ssl.SSLWantReadError:
        pass
    c.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
"""


def test_close_notify_with_the_last_bytes_ends_the_response(m, clean, folder):
    m["outside"].app("closing", 8445, "-c", CLOSING_SERVER, folder / "server.crt", folder / "server.key")
    m.apply(documents(m, f"{{mode: SIMPLE, caCertificates: {folder}/good.pem}}", 8445))
    m.wait_service(m["client"], f"http://{HOST}/", good=lambda a: a.body == "the response")
    assert m["client"].curl(f"http://{HOST}/").returncode == 0
