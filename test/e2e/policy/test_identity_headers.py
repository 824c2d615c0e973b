"""The caller's identity as applications and policies see it, and that callers cannot forge it."""

import signal

import pytest
from conftest import APP
from fixtures.documents import document, mesh_config
from mesh import ON_ENVOY, Mesh, wait_until

GATEWAY = """
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: gate}
spec:
  selector: {istio: gate}
  servers:
  - port: {number: 8090, name: http, protocol: HTTP}
    hosts: ["*"]
  - port: {number: 8091, name: redirected, protocol: HTTP}
    hosts: ["*"]
    tls: {httpsRedirect: true}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: gate}
spec:
  hosts: ["*"]
  gateways: [gate]
  http:
  - match: [{uri: {prefix: /renamed}}]
    rewrite: {authority: inner.test}
    route: [{destination: {host: web}}]
  - route: [{destination: {host: web}}]
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("app").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        mesh.host("edge").service("gate", 0, kind="gateway", label_istio="gate").join()
        mesh.host("client").service("client", 8081).join()
        mesh.host("outsider")
        mesh.apply(GATEWAY)
        mesh.wait_service(mesh["outsider"], url(mesh))
        yield mesh


def url(m):
    return f"http://{m['edge'].ip4}:8090/"


def ask(m, headers=None, host="outsider", to=None):
    answer = m[host].http(to or url(m), headers=headers or {})
    return answer.status, [(k.lower(), v) for k, v in answer.json()["headers"]] if answer.status == 200 else None


def trust(m, **topology):
    if "numTrustedProxies" in topology:
        topology["trustedProxies"] = [m["outsider"].ip4]
    configure(m, gatewayTopology=topology)


def configure(m, **proxies):
    configure_mesh(m, {"defaultConfig": proxies})


def configure_mesh(m, spec):
    config = document("MeshConfig", "default", spec)
    m.apply(
        config.replace("security.istio.io/v1", "mesh.istio.io/v1alpha1").replace(
            '"namespace": "default"', '"namespace": "istio-system"'
        )
    )


def only_from(m, app, block):
    labels = {"app": app} if app == "web" else {"istio": app}
    m.apply(
        document(
            "AuthorizationPolicy",
            app,
            {"selector": {"matchLabels": labels}, "rules": [{"from": [{"source": {"remoteIpBlocks": [block]}}]}]},
        )
    )


def test_other_spellings_of_a_header_forge_no_identity(m):
    forged = {
        "x_forwarded_client_cert": "URI=spiffe://cluster.local/ns/x/sa/root",
        "X-Forwarded-Client-Cert": "URI=root",
        "Connection": "x-forwarded-client-cert" + ", x-forwarded-for" * (not ON_ENVOY),  # Envoy would refuse it
    }
    for host, to in (("outsider", None), ("client", "http://web:8080/"), ("outsider", f"http://{m['app'].ip4}:8080/")):
        status, headers = ask(m, forged, host, to)
        reported = [v for k, v in headers if k.replace("_", "-") == "x-forwarded-client-cert"]
        assert (
            status == 200 and "root" not in str(headers) and len(reported) == (to is None or host == "client")
        ), headers


def test_the_address_of_a_client_is_what_trusted_proxies_say(m):
    try:
        only_from(m, "gate", "192.0.2.0/24")
        only_from(m, "web", "192.0.2.0/24")
        said = {"X-Forwarded-For": "203.0.113.9, 192.0.2.7", "X-Forwarded-Proto": "https"}
        assert ask(m, said)[0] == 403  # no proxy stands before the gateway
        trust(m, numTrustedProxies=1)
        status, headers = ask(m, said)
        assert status == 200
        only_from(m, "web", m["outsider"].ip4 + "/32")
        assert ask(m, said)[0] == 403  # the application's client is not the proxy either
        only_from(m, "web", "192.0.2.0/24")
        status, headers = ask(m, said)
        assert status == 200 and dict(headers)["x-forwarded-proto"] == "https"
        assert dict(headers)["x-forwarded-for"].replace(" ", "") == f"203.0.113.9,192.0.2.7,{m['outsider'].ip4}"
        assert ask(m, {"X-Forwarded-For": "192.0.2.7, 203.0.113.9"})[0] == 403 and ask(m)[0] == 403
        trust(m, numTrustedProxies=2)
        assert (
            ask(m, {"X-Forwarded-For": "192.0.2.7, 203.0.113.9"})[0] == 200
            and ask(m, {"X-Forwarded-For": "192.0.2.7"})[0] == 403
        )
    finally:
        m.delete("meshconfig", "default", ns="istio-system", sync=False)
        m.delete("authorizationpolicy", "gate", sync=False)
        m.delete("authorizationpolicy", "web")


@pytest.mark.parametrize("topology", [{"numTrustedProxies": 1}, {"proxyProtocol": {}}])
def test_proxies_must_be_listed(m, topology):
    done = m.control.weft("apply", "-f", "-", text=mesh_config({"defaultConfig": {"gatewayTopology": topology}}))
    assert done.returncode != 0 and "trustedProxies" in done.stderr


def test_a_service_believes_only_a_gateway_or_a_listed_member(m):
    said = {"x-forwarded-for": "192.0.2.7", "x-envoy-external-address": "192.0.2.7"}
    said["x_envoy_external_address"] = "192.0.2.7"
    callers = [("client", "http://web:8080/"), ("outsider", f"http://{m['app'].ip4}:8080/"), ("outsider", None)]
    callers += [] if ON_ENVOY else [("edge", "http://web:8080/"), ("app", "http://web:8080/")]
    for host, to in callers:
        seen = [v for k, v in ask(m, said, host, to)[1] if k.replace("_", "-") == "x-envoy-external-address"]
        assert seen == ([] if to else [m["outsider"].ip4]), host
    try:
        only_from(m, "web", "192.0.2.0/24")
        assert {ask(m, said, host, to)[0] for host, to in callers} == {403}
        only_from(m, "web", m["client"].ip4)
        assert ask(m, said, *callers[0])[0] == 200
        trust(m, trustedProxies=[m["client"].ip4])
        assert ask(m, said, *callers[0])[0] == 403
    finally:
        m.delete("meshconfig", "default", ns="istio-system", sync=False)
        m.delete("authorizationpolicy", "web")


def test_a_gateway_forwards_client_certificates_as_configured(m):
    said = {"X-Forwarded-Client-Cert": "URI=spiffe://a/b"}
    try:
        trust(m, forwardClientCertDetails="ALWAYS_FORWARD_ONLY")
        assert dict(ask(m, said)[1])["x-forwarded-client-cert"].startswith("URI=spiffe://a/b")
        for mode in ("SANITIZE", "FORWARD_ONLY", "APPEND_FORWARD", "SANITIZE_SET"):
            trust(m, forwardClientCertDetails=mode)
            assert "spiffe://a/b" not in str(ask(m, said)[1]), mode
    finally:
        m.delete("meshconfig", "default", ns="istio-system")


def test_proxies_add_the_headers_that_proxy_headers_leaves_them(m):
    def added():
        answer = m["outsider"].http(url(m))
        request, response = {k.lower() for k, _ in answer.json()["headers"]}, {
            k.lower(): v for k, v in answer.headers.items()
        }
        return (
            response.get("server"),
            {h for h in ("x-request-id", "x-envoy-attempt-count", "x-envoy-expected-rq-timeout-ms") if h in request},
            "x-envoy-upstream-service-time" in response,
        )

    before = added()
    assert before == ("istio-envoy", {"x-request-id", "x-envoy-attempt-count"}, True)
    off = {"disabled": True}
    try:
        configure(m, proxyHeaders={"server": {"value": "shop"}, "requestId": off})
        assert added() == ("shop", {"x-envoy-attempt-count"}, True)
        configure(m, proxyHeaders={"server": off, "attemptCount": off, "envoyDebugHeaders": off})
        server, request, has_time = added()
        assert "envoy" not in (server or "") and request == {"x-request-id"} and not has_time
        assert m["outsider"].http(url(m), method="BREW/1").headers.get("server") is None  # the gateway's own answer
    finally:
        m.delete("meshconfig", "default", ns="istio-system")
    assert added() == before


def test_a_redirect_to_https_ends_at_a_trusted_balancer(m):
    def ask_for(**more):
        answer = m["outsider"].http(f"http://{m['edge'].ip4}:8091/a", **more)
        return answer.status, answer.headers.get("location")

    said = {"headers": {"Host": "shop.test", "X-Forwarded-Proto": "https"}}
    assert ask_for(**said) == (301, "https://shop.test/a")
    try:
        trust(m, numTrustedProxies=1)
        assert ask_for(**said) == (200, None)  # the client speaks HTTPS already
        assert (
            ask_for(headers={"Host": "shop.test"})
            == ask_for(headers={"Host": "shop.test", "X-Forwarded-Proto": "gopher"})
            == (301, "https://shop.test/a")
        )
    finally:
        m.delete("meshconfig", "default", ns="istio-system")


def test_names_keep_their_case_on_demand(m):
    def seen():
        head, _, body = m["outsider"].curl("-i", "-H", "X-MiXed: 1", url(m)).stdout.partition("\n\n")
        return "X-MiXed" in body, "X-App: web" in head, "Content-Length:" in head, "Host" in body

    assert seen() == (False, False, False, False)
    try:
        configure(m, proxyHeaders={"preserveHttp1HeaderCase": True})
        assert seen() == (True, True, True, True)
    finally:
        m.delete("meshconfig", "default", ns="istio-system")


def test_applications_get_the_callers_identity_as_configured(m):
    def reported():
        return dict(ask(m, host="client", to="http://web:8080/")[1]).get("x-forwarded-client-cert")

    try:
        configure(m, proxyHeaders={"forwardedClientCert": "SANITIZE"})
        assert reported() is None
        configure(m, proxyHeaders={"setCurrentClientCertDetails": {"subject": False, "cert": True}})
        m["client"].agent.stop()  # a connection's headers are fixed when it opens
        m["client"].start_agent()
        parts = [part.split("=")[0] for part in reported().split(";")]
        assert parts[:3] == ["By", "Hash", "Cert"] and "Subject" not in parts and "URI" in parts
    finally:
        m.delete("meshconfig", "default", ns="istio-system")


def test_the_host_and_port_that_were_asked_for(m):
    def reported():
        headers = dict(ask(m, {"Host": "shop.test"}, to=url(m) + "renamed")[1])
        return headers["host"], headers.get("x-forwarded-host"), headers.get("x-forwarded-port")

    assert reported() == ("inner.test", "shop.test", None)
    try:
        configure(m, proxyHeaders={"xForwardedHost": {"enabled": True}, "xForwardedPort": {"enabled": True}})
        assert reported() == ("inner.test", "shop.test", "8090")
    finally:
        m.delete("meshconfig", "default", ns="istio-system")


def test_http10_may_be_refused(m):
    def status(*version):
        return m["outsider"].curl("-o", "/dev/null", "-w", "%{http_code}", *version, url(m)).stdout

    assert status("--http1.0") == "200"
    try:
        configure(m, proxyMetadata={"ISTIO_META_HTTP10": "0"})
        assert (status("--http1.0"), status()) == ("426", "200")
    finally:
        m.delete("meshconfig", "default", ns="istio-system")


def test_a_gateway_may_drop_ambiguous_headers(m):
    def passed(kind="text/plain"):
        return "x_user" in dict(ask(m, {"x_user": "root", "content-type": kind})[1])

    edge = m["edge"]
    assert passed()
    try:
        edge.service("gate", 0, kind="gateway", label_istio="gate", underscores_in_headers="false")
        edge.agent.popen.send_signal(signal.SIGHUP)
        wait_until("it is left out", lambda: not passed())
        assert not passed("application/grpc")  # no gRPC service
    finally:
        edge.service("gate", 0, kind="gateway", label_istio="gate")
        edge.agent.popen.send_signal(signal.SIGHUP)
    wait_until("it is passed on again", passed)


def test_a_gateway_keeps_slashes_unless_the_mesh_merges_them(m):
    def seen():
        return m["outsider"].http(url(m) + "a//b%2fc").json()["path"]

    assert seen() == "/a//b%2fc"
    try:
        configure_mesh(m, {"pathNormalization": {"normalization": "MERGE_SLASHES"}})
        assert seen() == "/a/b%2fc"
    finally:
        m.delete("meshconfig", "default", ns="istio-system")
