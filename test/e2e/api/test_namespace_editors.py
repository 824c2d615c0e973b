"""The editor of the namespace shop cannot take the hosts, Credentials or traffic of the namespace bank."""

import json

import openapi
import pytest
from conftest import APP
from fixtures import gateway_routes as gw
from mesh import Mesh, ask, wait_until

GROUPS = {
    "networking.istio.io/v1": "Gateway VirtualService DestinationRule ServiceEntry WorkloadEntry WorkloadGroup Sidecar",
    "networking.istio.io/v1beta1": "ProxyConfig",
    "security.istio.io/v1": "PeerAuthentication RequestAuthentication AuthorizationPolicy",
    "telemetry.istio.io/v1": "Telemetry",
    "extensions.istio.io/v1alpha1": "WasmPlugin TrafficExtension",
    "mesh.istio.io/v1alpha1": "MeshConfig MeshNetworks",
    "weft/v1": "Credential RateLimit IdentityProvider",
    "v1": "Service Namespace ServiceAccount",
}
VERSIONS = {kind: version for version, kinds in GROUPS.items() for kind in kinds.split()}
VAULT, WEB = "vault.bank.svc.cluster.local", "web.shop.svc.cluster.local"
PRIVATE = {"exportTo": ["."]}
SCOPED = {"annotations": {"weft/gateway-scope": "namespace"}}
SHARED = "istio-system/shared"
PORTS = [{"number": 8080, "name": "http", "protocol": "HTTP"}]
LUA = {"inlineCode": "function envoy_on_request(h) end"}
WASM = "oci://registry.test/a"


def doc(kind, spec, ns="shop", name="x", **meta):
    meta = {"name": name, **({"namespace": ns} if kind != "Namespace" else {}), **meta}
    return {
        "apiVersion": VERSIONS[kind],
        "kind": kind,
        "metadata": meta,
        **({"spec": spec} if spec is not None else {}),
    }


def to(host):
    return [{"destination": {"host": host}}]


def vs(hosts, ns="shop", rule=None, **spec):
    rules = {} if "tcp" in spec or "tls" in spec else {"http": [{"route": to(WEB), **(rule or {})}]}
    return doc("VirtualService", {"hosts": hosts, **rules, **spec}, ns)


def server(port, hosts, protocol="HTTP", **more):
    return {"port": {"number": port, "name": f"p{port}", "protocol": protocol}, "hosts": hosts, **more}


def gateway(*servers, **meta):
    return doc("Gateway", {"selector": {"istio": "ingressgateway"}, "servers": list(servers)}, **meta)


def tls_gateway(**tls):
    return gateway(server(443, ["*"], "HTTPS", tls={"mode": "MUTUAL", **tls}), **SCOPED)


def entry(hosts, ns="shop", address="192.0.2.1", **spec):
    spec = {"hosts": hosts, "ports": PORTS, "resolution": "STATIC", "endpoints": [{"address": address}], **spec}
    return doc("ServiceEntry", {k: v for k, v in spec.items() if v}, ns)


def group(**spec):
    return doc("WorkloadGroup", {"template": {"ports": {"http": 80}}, **spec})


def tags(tag):
    return doc("Telemetry", {"tracing": [{"customTags": {"a": tag}}]})


def client_tls_documents(tls, **spec):
    """The same settings in each of the four places where a DestinationRule has them."""
    for policy in ({"tls": tls}, {"portLevelSettings": [{"port": {"number": 80}, "tls": tls}]}):
        yield doc("DestinationRule", {"host": "web", "trafficPolicy": policy, **spec})
        yield doc("DestinationRule", {"host": "web", "subsets": [{"name": "a", "trafficPolicy": policy}], **spec})


FILES = {"serverCertificate": "/a", "privateKey": "/b", "caCertificates": "/c"}
CLIENT_FILES = {"mode": "MUTUAL", "clientCertificate": "/a", "privateKey": "/b", "caCertificates": "/c", "caCrl": "/d"}
HOST_VARIABLE = {"url": WASM, "vmConfig": {"env": [{"name": "A", "valueFrom": "HOST"}]}}
SUBNET = {"destinationSubnets": ["10.0.0.0/8"]}
TO_HOSTNAME = {"backendRefs": [{"group": "networking.istio.io", "kind": "Hostname", "name": VAULT, "port": 8080}]}
MIRROR = {"type": "RequestMirror", "requestMirror": {"backendRef": gw.reference("bank/vault", port=8080)}}
BY_SYSTEM = {"hostname": "web.test", "wellKnownCACertificates": "System"}
GRANT = {
    "from": [{"group": gw.GROUP, "kind": "HTTPRoute", "namespace": "bank"}],
    "to": [{"group": "", "kind": "Service"}],
}
# A document that an administrator may apply, and the parts of what an editor is told.
REFUSED = [
    (doc("AuthorizationPolicy", {}, "bank"), "the namespace bank"),
    (doc("AuthorizationPolicy", {}, "istio-system"), "the namespace istio-system"),
    (doc("Namespace", None, name="bank"), "the namespace bank"),
    (doc("MeshConfig", {}, name="default"), "this kind"),
    (doc("IdentityProvider", {"issuer": "http://127.0.0.1:1", "audience": "a"}), "this kind"),
    (
        doc("MeshNetworks", {"networks": {"a": {"endpoints": [{"fromCidr": "10.0.0.0/8"}]}}}, name="default"),
        "this kind",
    ),
    *[(vs([host]), "spec.hosts") for host in (VAULT, "vault.bank", "*.cluster.local", "example.com", "192.0.2.1")],
    (vs([VAULT], exportTo=[".", "bank"]), "spec.hosts"),
    (vs([VAULT], exportTo=["default"]), "spec.hosts"),
    (vs([VAULT], "default", **PRIVATE), "spec.hosts"),
    (vs(["web"], rule={"route": to(VAULT)}), "http.route"),
    (vs(["web"], rule={"mirror": {"host": VAULT}}), "http.mirror.host"),
    (vs(["web"], rule={"mirrors": to(VAULT)}), "http.mirrors"),
    (vs(["web"], http=[{"delegate": {"name": "d", "namespace": "bank"}}]), "http.delegate"),
    (vs([], rule={"route": to(VAULT)}, **PRIVATE), "http.route"),
    (vs(["web"], tcp=[{"match": [SUBNET], "route": to(VAULT)}]), "tcp.route", "tcp.match"),
    (vs([WEB], tls=[{"match": [{"sniHosts": [WEB], **SUBNET}], "route": to(VAULT)}]), "tls.route", "tls.match"),
    (vs(["bank.test"], gateways=[SHARED]), "is not given"),
    (vs(["*"], gateways=[SHARED]), "is not given"),
    (vs(["bank.test"], rule={"match": [{"gateways": [SHARED]}]}, **PRIVATE), "is not given"),
    (vs(["bank.test"], tcp=[{"match": [{"gateways": [SHARED]}], "route": to(WEB)}], **PRIVATE), "is not given"),
    (
        vs(["a.b"], tls=[{"match": [{"sniHosts": ["a.b"], "gateways": [SHARED]}], "route": to(WEB)}], **PRIVATE),
        "not given",
    ),
    (vs(["shop.test"], gateways=[SHARED], tcp=[{"route": to(WEB)}]), "other namespaces share"),
    (vs(["shop.test"], gateways=[SHARED], rule={"route": to(VAULT)}, **PRIVATE), "http.route"),
    (doc("DestinationRule", {"host": VAULT}), "spec.host"),
    (doc("DestinationRule", {"host": VAULT, **PRIVATE}, "default"), "spec.host"),
    *[(d, *list(CLIENT_FILES)[1:]) for d in client_tls_documents(CLIENT_FILES, **PRIVATE)],
    *[(d, "credentialName") for d in client_tls_documents({"mode": "MUTUAL", "credentialName": "bank"})],
    *[(d, "sni") for d in client_tls_documents({"mode": "ISTIO_MUTUAL", "sni": f"outbound_.80_._.{VAULT}"})],
    *[
        (d, "identity")
        for d in client_tls_documents({"mode": "ISTIO_MUTUAL", "subjectAltNames": ["spiffe://a/ns/bank/sa/b"]})
    ],
    (entry([VAULT]), "spec.hosts"),
    (entry(["api.example.com"]), "spec.hosts"),
    (entry(["*.shop.svc.cluster.local"]), "spec.hosts"),
    (entry(["api.example.com"], "default", **PRIVATE), "spec.hosts"),
    (entry([WEB], addresses=["192.0.2.0/24"]), "spec.addresses"),
    (entry([WEB], resolution="DNS", address="db.example.com"), "spec.resolution", "is a name"),
    (entry([WEB], resolution="NONE", endpoints=None), "spec.resolution"),
    (entry([WEB], subjectAltNames=["spiffe://cluster.local/ns/bank/sa/vault"]), "identity"),
    *[
        (entry(["a.b"], address=a, **PRIVATE), "of the host")
        for a in ("unix:///run/a", "127.0.0.1", "::ffff:127.0.0.1", "fe80::1")
    ],
    (doc("WorkloadEntry", {"address": "VAULT_ADDRESS"}), "not yours alone"),
    (doc("WorkloadEntry", {"address": "::1"}), "of the host"),
    (doc("Service", {"ports": [{"port": 80}], "clusterIP": "192.0.2.1"}), "spec.clusterIP"),
    (doc("Service", {"ports": [{"port": 9000}]}, name="cart"), "port 9000"),
    (doc("Service", {"ports": [{"port": 9000}], "selector": {"app": "cart"}}), "port 9000"),
    (entry([WEB], endpoints=None, workloadSelector={"labels": {"app": "cart"}}), "port 8080"),
    (doc("WorkloadGroup", {"template": {"ports": {"http": 9000}}}, name="cart"), "port 9000"),
    (group(probe={"exec": {"command": ["id"]}}), "probe.exec"),
    (group(probe={"httpGet": {"host": "192.0.2.1", "port": 80}}), "probe.httpGet"),
    (group(probe={"tcpSocket": {"host": "192.0.2.1", "port": 80}}), "probe.tcpSocket"),
    (group(metadata={"labels": {"weft/relay": "true"}}), "metadata.labels"),
    (group(template={"ports": {"http": 80}, "labels": {"weft/relay": "true"}}), "template.labels"),
    (gateway(server(80, ["*"])), "weft/gateway-scope"),
    (doc("Gateway", {"selector": {"app": "side"}, "servers": [server(80, ["*"])]}, **SCOPED), "its ports"),
    (gateway(server(0, ["*"], bind="unix:///run/a"), **SCOPED), "servers.bind"),
    (gateway(server(15443, ["*"], "TLS", tls={"mode": "AUTO_PASSTHROUGH"}), **SCOPED), "tls.mode"),
    (tls_gateway(**FILES, caCrl="/d"), *FILES, "caCrl"),
    (tls_gateway(mode="SIMPLE", tlsCertificates=[{"serverCertificate": "/a", "privateKey": "/b"}]), "tlsCertificates"),
    (doc("Sidecar", {"ingress": [{"port": PORTS[0], "defaultEndpoint": "127.0.0.1:9000"}]}), "spec.ingress"),
    (
        doc("Sidecar", {"egress": [{"port": PORTS[0], "bind": "0.0.0.0", "captureMode": "NONE", "hosts": ["*/*"]}]}),
        "bind",
        "captureMode",
    ),
    (doc("Sidecar", {"egress": [{"port": {**PORTS[0], "protocol": "HTTP_PROXY"}, "hosts": ["*/*"]}]}), "protocol"),
    (doc("Sidecar", {"egress": [{"hosts": ["./*"]}]}, "default"), "needs a selector"),
    (doc("Telemetry", {"accessLogging": [{"disabled": True}]}, "default"), "needs a selector"),
    (doc("ProxyConfig", {"concurrency": 2}), "configures the mesh or its agents"),
    (doc("WasmPlugin", {"url": WASM}, "default"), "needs a selector"),
    (doc("TrafficExtension", {"wasm": {"url": WASM}}, "default"), "needs a selector"),
    (tags({"environment": {"name": "A"}}), "environment"),
    (doc("WasmPlugin", {"url": "file:///a"}), "spec.url"),
    (doc("WasmPlugin", HOST_VARIABLE), "valueFrom"),
    (doc("TrafficExtension", {"wasm": {"url": "file:///a"}}), "wasm.url"),
    (doc("TrafficExtension", {"wasm": HOST_VARIABLE}), "valueFrom"),
    (doc("TrafficExtension", {"lua": LUA}), "spec.lua"),
    (doc("Credential", {"acme": {"directory": "https://acme.test/", "hosts": ["bank.test"]}}), "spec.acme"),
    (gw.gateway("shop/side", gw.listener()), "its ports"),
    (gw.document("GatewayClass", "shop/x", {"controllerName": "a.test/b"}), "belongs to no namespace"),
    (gw.route("default/x", gw.reference("shop/x", group="networking.istio.io", kind="ServiceEntry"), ""), "parentRef"),
    (gw.route("shop/x", SHARED, ""), "spec.hostnames"),
    (gw.route("shop/x", SHARED, "shop.test", TO_HOSTNAME), f"backendRef: {VAULT}"),
    (gw.route("shop/x", gw.service("web"), "", gw.rule("bank/vault")), f"backendRef: {VAULT}"),
    (gw.route("shop/x", gw.service("web"), "", gw.rule(filters=[MIRROR])), f"backendRef: {VAULT}"),
    (gw.route("default/x", gw.service("bank/vault"), ""), f"parentRef: {VAULT}"),
]
ALLOWED = [
    *[doc(kind, {}) for kind in ("AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication")],
    doc("RateLimit", {"limits": [{"name": "a", "requests": 1}]}),
    doc("Namespace", None, name="shop"),
    doc("ServiceAccount", None),
    doc("Credential", {"registry": {"username": "a", "password": "b"}}),
    vs(["web", WEB.upper(), "*.shop.svc.cluster.local"]),
    vs(["shop.test"], gateways=[SHARED]),
    vs([VAULT], rule={"route": to(VAULT)}, **PRIVATE),
    doc("DestinationRule", {"host": "web", "trafficPolicy": {"tls": {"mode": "ISTIO_MUTUAL"}}}),
    doc(
        "DestinationRule",
        {"host": "later", "trafficPolicy": {"tls": {"mode": "MUTUAL", "credentialName": "a"}}, **PRIVATE},
    ),
    entry(["db.shop.svc.cluster.local"]),
    entry(["api.example.com"], resolution="DNS", endpoints=None, **PRIVATE),
    doc("WorkloadEntry", {"address": "192.0.2.1"}),
    doc("Service", {"ports": [{"port": 9000}], "clusterIP": "None"}, name="web"),
    doc("Service", {"ports": [{"port": 80, "targetPort": 8082}], "selector": {"app": "cart"}}),
    group(probe={"httpGet": {"port": 80}}),
    tls_gateway(credentialName="a"),
    doc("Sidecar", {"egress": [{"hosts": ["./*"]}]}),
    doc("Sidecar", {"workloadSelector": {"labels": {"app": "a"}}, "egress": [{"hosts": ["./*"]}]}, "default"),
    tags({"literal": {"value": "a"}}),
    doc("WasmPlugin", {"url": WASM}),
    gw.gateway("shop/door", gw.listener()),
    gw.route("shop/x", "door", "", TO_HOSTNAME),
    gw.route("shop/x", gw.service("bank/vault"), "", gw.rule("bank/vault")),
    *[gw.route("shop/x", SHARED, "shop.test", kind=kind) for kind in ("HTTPRoute", "GRPCRoute", "TLSRoute")],
    gw.route("shop/x", gw.service("web"), "", kind="TCPRoute"),
    gw.document("ReferenceGrant", "shop/x", GRANT),
    gw.document("BackendTLSPolicy", "shop/x", {"targetRefs": [{"name": "web"}], "validation": BY_SYSTEM}),
]


@pytest.fixture(scope="module")
def mesh():
    """The host vault runs services of both namespaces. Both gateways have the same label."""
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http", namespace="shop").app("web", 8080, APP, NAME="web")
        vault = m.host("vault").service("vault", 8080, protocol="http", namespace="bank")
        vault.service("cart", 8082, protocol="http", namespace="shop").app("vault", 8080, APP, NAME="vault")
        vault.service("side", 0, kind="gateway", namespace="shop", label_app="side", label_istio="side")
        m.host("outsider").app("outsider", 8080, APP, NAME="outsider")
        teller = m.host("teller").service("teller", 8080, protocol="http", namespace="bank")
        teller.settings(capture_outbound="all")
        edge = m.host("edge").service("edge", 0, kind="gateway", namespace="istio-system", label_istio="ingressgateway")
        door = m.host("door").service("door", 0, kind="gateway", namespace="shop", label_istio="ingressgateway")
        for host in (web, vault, teller, edge, door):
            host.join()
        servers = server(8000, ["shop/shop.test", "bank/bank.test"]), server(5432, ["*"], "TCP")
        m.apply(json.dumps(gateway(*servers, ns="istio-system", name="shared")))
        m.tokens = {
            name: m.api("POST", "/v1/operators", {"name": name, "role": "edit", "namespaces": namespaces})[1]["token"]
            for name, namespaces in (("shop", ["shop", "default"]), ("all", ["*"]))
        }
        m.wait_service(teller, f"http://{VAULT}:8080/")
        yield m


def call(mesh, method, target, *documents, who="shop"):
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": documents}).replace(
        "VAULT_ADDRESS", mesh["vault"].ip4
    )
    headers = {"authorization": f"Bearer {mesh.tokens[who]}"}
    return ask(mesh.control.socket, method, target, text if documents else None, headers)


def test_the_tables_have_every_kind(mesh):
    kinds = openapi.Description(mesh.api("GET", "/v1/openapi.json")[1]).kinds()
    assert {openapi.kind_of(d) for d in ALLOWED + [row[0] for row in REFUSED]} == kinds


def test_what_reaches_beyond_the_namespace_is_refused(mesh):
    wrong = []
    for document, *parts in REFUSED:
        valid, _ = result = call(mesh, "POST", "/v1/apply?dryRun", document, who="all")
        status, text = call(mesh, "POST", "/v1/apply?dryRun", document) if valid == 200 else result
        if status != 403 or "WEFT1701" not in text or not all(part in text for part in parts):
            wrong.append(f"{document}: {status} {text}")
    assert not wrong, "\n".join(wrong)


def test_what_stays_within_the_namespace_is_allowed(mesh):
    results = [(document, *call(mesh, "POST", "/v1/apply?dryRun", document)) for document in ALLOWED]
    assert not [r for r in results if r[1] != 200]


def test_tls_to_a_backend_does_not_evade_a_denial_of_the_root_namespace(mesh):
    policy = gw.document("BackendTLSPolicy", "shop/x", {"targetRefs": [{"name": "web"}], "validation": BY_SYSTEM})
    spec = {"action": "DENY", "rules": [{"from": [{"source": {"namespaces": ["bank"]}}]}]}
    at_gateway = {
        "selector": {"matchLabels": {"istio": "ingressgateway"}},
        "rules": [{"from": [{"source": {"remoteIpBlocks": ["192.0.2.0/24"]}}]}],
    }
    for target, wanted in (at_gateway, 200), ({}, 403):
        mesh.apply(json.dumps(doc("AuthorizationPolicy", {**spec, **target}, "istio-system", name="denial")))
        status, text = call(mesh, "POST", "/v1/apply?dryRun", policy)
        assert mesh.control.weft("delete", "authorizationpolicy/denial", "-n", "istio-system").returncode == 0
        assert status == wanted and (status == 200 or "istio-system/denial" in text), text


def test_private_documents_and_scoped_gateways_take_no_traffic_from_others(mesh):
    addresses = [mesh["vault"].ip4, mesh["teller"].resolve(VAULT)[0]]
    documents = [
        vs([VAULT], **PRIVATE),
        entry([VAULT], address=mesh["web"].ip4, addresses=addresses, **PRIVATE),
        doc("DestinationRule", {"host": VAULT, "trafficPolicy": {"tls": {"mode": "DISABLE"}}, **PRIVATE}),
        doc(
            "Service",
            {"ports": [{"port": 8080, "name": "tcp"}], "clusterIP": "None", "selector": {"app": "out"}},
            name="out",
        ),
        doc("WorkloadEntry", {"address": mesh["outsider"].ip4, "labels": {"app": "out"}, "serviceAccount": "web"}),
        {**vs(["out"], tcp=[{"route": to(WEB)}]), "metadata": {"name": "out", "namespace": "shop"}},
        gateway(server(8000, ["*"]), server(8001, ["*"]), **SCOPED),
        {**vs(["*"], gateways=["x"]), "metadata": {"name": "y", "namespace": "shop"}},
    ]
    assert call(mesh, "POST", "/v1/apply", *documents)[0] == 200
    mesh.apply(json.dumps(vs(["bank.test"], "bank", {"route": to(VAULT)}, gateways=[SHARED])))
    mesh.wait_apps(mesh["web"], f"http://{VAULT}:8080/", "web")
    mesh.wait_apps(mesh.control, f"http://{mesh['door'].ip4}:8001/", "web")
    for host in (mesh["teller"], mesh["vault"]):
        mesh.wait_apps(host, "http://out.shop.svc.cluster.local:8080/", "web")
        assert host.http(f"http://{mesh['outsider'].ip4}:8080/").json()["app"] == "outsider"
        for name in (VAULT, *addresses):
            assert mesh.wait_service(host, f"http://{name}:8080/").json()["app"] == "vault"
    edge = f"http://{mesh['edge'].ip4}:8000/"
    wait_until("the gateway serves", lambda: mesh.control.http(edge, headers={"host": "bank.test"}).status == 200)
    assert mesh.control.http(edge, headers={"host": "bank.test"}).json()["app"] == "vault"
    assert mesh.control.http(edge, headers={"host": "other.test"}).status == 404
    assert not mesh["edge"].listens(8001)
    assert call(mesh, "POST", "/v1/apply?delete", *documents)[0] == 200


def test_every_way_to_change_documents_obeys_the_namespaces(mesh):
    def policy(ns, name="ways"):
        return doc("RequestAuthentication", {}, ns, name, labels={"ways": "all"})

    first = mesh.revision()
    assert call(mesh, "POST", "/v1/apply?owner=git", policy("shop"), policy("bank"), who="all")[0] == 200
    head = mesh.revision()
    for request in (
        ("POST", "/v1/apply", policy("shop", "new"), policy("bank", "new")),
        ("POST", "/v1/apply?dryRun&diff", policy("bank")),
        ("POST", "/v1/apply?delete", policy("bank")),
        ("POST", "/v1/apply?owner=mine&takeOver", policy("bank")),
        ("POST", "/v1/apply?confirm=1m", policy("shop", "new")),
        ("PUT", "/v1/namespaces/bank/ra/ways", policy("bank")),
        ("DELETE", "/v1/namespaces/bank/ra/ways"),
        ("DELETE", "/v1/ra?namespace=bank&labelSelector=ways%3Dall"),
        ("POST", f"/v1/revisions/{first}/rollback?namespace=bank"),
        ("POST", f"/v1/revisions/{head}/confirm"),
    ):
        assert call(mesh, *request)[0] == 403, request
    assert mesh.revision() == head
    assert call(mesh, "DELETE", "/v1/ra?namespace=shop&labelSelector=ways%3Dall")[0] == 200
    assert call(mesh, "POST", f"/v1/revisions/{head}/rollback")[0] == 200


def test_an_editor_may_keep_but_not_change_or_bring_back_what_an_administrator_applied(mesh):
    document = entry(["api.example.com"])
    mesh.apply(json.dumps(document), sync=False)
    revision = mesh.revision()
    assert call(mesh, "POST", "/v1/apply", document)[0] == 200
    assert call(mesh, "POST", "/v1/apply", entry(["api.example.com"], address="192.0.2.2"))[0] == 403
    assert call(mesh, "POST", "/v1/apply?delete", document)[0] == 200
    assert call(mesh, "POST", f"/v1/revisions/{revision}/rollback")[0] == 403


def test_differences_and_the_history_hide_secrets_from_editors(mesh):
    def secrets(marker):
        plugin = {"url": WASM, "selector": {"matchLabels": {"app": "none"}}, "pluginConfig": {"key": marker}}
        return doc("WasmPlugin", plugin), doc("Credential", {"registry": {"username": "a", "password": marker}})

    for marker in ("marker-1", "marker-2"):
        assert call(mesh, "POST", "/v1/apply", *secrets(marker), who="all")[0] == 200
    head = mesh.revision()
    for who in mesh.tokens:
        for request in (
            ("GET", "/v1/all"),
            ("GET", f"/v1/revisions/{head}"),
            ("GET", f"/v1/revisions/{head}?from=0"),
            ("POST", "/v1/apply?dryRun&diff", *secrets("other")),
            ("POST", "/v1/apply?dryRun&diff&delete", *secrets("other")),
            ("POST", f"/v1/revisions/{head - 1}/rollback?dryRun&diff"),
        ):
            status, text = call(mesh, *request, who=who)
            assert status == 200 and ("redacted" in text or "secretChanged" in text) and "marker-" not in text, request


def test_a_group_neither_probes_nor_takes_a_port_of_another_namespace(mesh):
    """An administrator applies the documents, so only the agent stands in the way."""
    host = mesh["vault"]
    (host.config / "services.d" / "groups.ini").write_text("[group x]\nnamespace = shop\n[group y]\nnamespace = bank\n")
    assert host.page("/reload", "POST")[0] == 200
    probing = group(template={"ports": {"http": 9001}}, probe={"httpGet": {"port": 8080, "path": "/probed"}})
    mesh.apply(json.dumps(probing))
    wait_until("the probe is refused", lambda: "probes a port that belongs to another" in host.weft("status").stdout)
    mesh.apply(json.dumps(group(template={"ports": {"http": 9001}})))
    wait_until("the group is offered", lambda: "x" in [s["name"] for s in host.status()["services"]])
    mesh.apply(json.dumps(doc("WorkloadGroup", {"template": {"ports": {"http": 9001}}}, "bank", "y")))
    wait_until("neither has the port", lambda: host.weft("status").stdout.count("of another namespace names too") == 2)
    assert not {"x", "y"} & {s["name"] for s in host.status()["services"]}


def test_a_token_for_a_namespace_admits_only_its_services(mesh):
    assert mesh.control.weft("token", "create", "--namespace", "").returncode != 0
    token = mesh.control.weft("token", "create", "--namespace", "shop").stdout.strip()
    host = mesh.host("team").service("mine", 8080, namespace="shop").service("theirs", 8081, namespace="bank")
    host.join(token, start=False).start_agent(ready=False)
    wait_until("the other is refused", lambda: "may not offer bank/theirs" in host.agent.text())
    wait_until("its own is offered", lambda: mesh.api("GET", "/v1/hosts/team")[1]["services"] == ["shop/mine"])


def test_a_host_of_a_team_calls_in_the_namespace_of_the_team(mesh):
    def caller():
        reply = host.http(f"http://{WEB}:8080/")
        return reply.status == 200 and reply.body.split("URI=")[1].split("/")[4]

    def change(verb, grant):
        done = mesh.control.weft("host", verb, "two", grant)
        assert done.returncode == 0, done

    private = vs([WEB], "default", {"headers": {"request": {"set": {"x-key": "of-default"}}}}, **PRIVATE)
    mesh.apply(json.dumps(private))
    host = mesh.host("two").service("one", 8080, namespace="shop").service("two", 8081, namespace="shop")
    host.join(mesh.control.weft("token", "create", "--namespace", "shop").stdout.strip())
    mesh.wait_service(host, "http://web:8080/")
    assert caller() == "shop"
    assert "of-default" not in host.page("/config_dump")[1]
    for verb, grant, ns in (
        ("grant", "default/extra", "default"),
        ("revoke", "default/extra", "shop"),
        ("revoke", "shop/*", "weft-unassigned"),
    ):
        change(verb, grant)
        wait_until(f"it calls in {ns}", lambda: caller() == ns)  # noqa: B023
        assert ("of-default" in host.page("/config_dump")[1]) == (ns == "default")


def test_commands_tell_of_the_limits_of_an_editor(mesh):
    done = mesh.control.weft("operator", "create", "a", "--role", "edit", "--namespace", "default")
    assert done.returncode == 0 and "do not give it to a team" in done.stderr
    done = mesh.control.weft("secure", "--check", env={"WEFT_TOKEN": done.stdout.strip()})
    assert done.returncode != 0 and "an editor names its namespace" in done.stderr
