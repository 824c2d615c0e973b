"""The files of a cluster at a gateway: TLS to backends, short host names, and routes for ServiceEntries."""

import json

import nginx
import pytest
from conftest import APP
from fixtures.gateway_routes import document, gateway, listener, reference, route, rule
from held import EVENT_PORT, Held, serve
from mesh import ON_ENVOY, Mesh, wait_until
from sites import self_signed

FOR_ALL = {"namespaces": {"from": "All"}}
SHARED = "infra/shared"
ISTIO = "networking.istio.io"
SECURITY = "security.istio.io/v1"
GATEWAY = "cluster.local/ns/infra/sa/shared"


@pytest.fixture(scope="module")
def mesh():
    """The gateway's host calls as a service of another namespace."""
    with Mesh() as m:
        m.server()
        for name in ("vault", "gateway", "wiki"):
            self_signed(m.control, name, name)
        pem, key = ({name: m.control.dir / f"{name}.{end}" for name in ("vault", "gateway")} for end in ("pem", "key"))
        shop = m.host("shop").service("web", 8080, protocol="http", namespace="shop").app("web", 8080, APP, NAME="web")
        shop.service("vault", 8443, protocol="tcp", namespace="shop")
        shop.service("safe", 8444, protocol="tcp", namespace="shop")
        shop.app("safe", 8444, APP, NAME="safe", CERT=pem["vault"], KEY=key["vault"])
        shop.app("vault", 8443, APP, NAME="vault", CERT=pem["vault"], KEY=key["vault"], CLIENTS=pem["gateway"]).join()
        edge = m.host("edge").service("shared", 0, kind="gateway", namespace="infra")
        if not ON_ENVOY:  # which has no service beside a gateway
            edge.service("side", 8080, namespace="bank")
        edge.join(services=f"{SHARED},bank/side")
        for name in ("gateway", "wiki"):
            weft(m, "credential", "create", name, "-n", "infra", "--cert", f"{name}.pem", "--key", f"{name}.key")
        yield m


@pytest.fixture
def m(mesh):
    before = mesh.revision()
    yield mesh
    weft(mesh, "rollback", before, "--open-access")
    mesh.wait_synced()


def weft(m, *words, code=0, **more):
    done = m.control.weft(*words, **more)
    said = done.stdout + done.stderr
    assert code in (None, done.returncode) and "derived-" not in said, said
    return said


def apply(m, *documents, **more):
    said = weft(m, "apply", "-f", "-", text="\n---\n".join(map(json.dumps, documents)), **more)
    m.wait_synced()
    return said


def istio(kind, name, **spec):
    return {**document(kind, name, spec), "apiVersion": f"{ISTIO}/v1"}


def expect(m, url, wanted):
    """`wanted` is the program that answers, and the status."""
    flags = ["-k", "-o", "/dev/null", "-w", "%header{x-app} %{http_code}", "--connect-to", f"::{m['edge'].ip4}:", url]
    wait_until(f"{url} gives {wanted}", lambda: m.control.curl(*flags).stdout.strip() == wanted)


def problems(m, host):
    return str(m.api("GET", f"/v1/hosts/{host}")[1].get("problems"))


def policy(service, hostname="vault", **target):
    check = {"hostname": hostname, "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]}
    targets = [{"group": "", "kind": "Service", "name": service, **target}]
    return document("BackendTLSPolicy", f"shop/{service}", {"targetRefs": targets, "validation": check})


@pytest.mark.with_envoy
def test_a_backend_is_called_with_the_tls_of_its_policy_or_not_at_all(m):
    shared = gateway(SHARED, listener(allowedRoutes=FOR_ALL))
    shared["spec"]["tls"] = {"backend": {"clientCertificateRef": {"name": "gateway"}}}
    own = istio("DestinationRule", "shop/vault", host="vault", trafficPolicy={"tls": {"mode": "DISABLE"}})
    apply(m, shared, own, route("shop/site", SHARED, "shop.test", rule(), rule("vault", "/vault", 8443)))
    expect(m, "http://shop.test/", "web 200")
    assert "no port of this name" in apply(m, policy("web", sectionName="misspelt"), code=4)
    assert "no Credential shop/ca" in apply(m, policy("vault"), policy("web"))
    expect(m, "http://shop.test/", "503")
    assert "weft credential create ca -n shop" in weft(m, "status", code=None)
    assert "NoValidCACertificate" in weft(m, "get", "btlspolicy", "-n", "shop")
    weft(m, "credential", "create", "ca", "-n", "shop", "--ca", "vault.pem")
    expect(m, "http://shop.test/vault", "vault 200")
    assert weft(m, "get", "credentials", "-n", "infra", "-o", "name").split() == [
        "Credential/gateway",
        "Credential/wiki",
    ]
    for words in ("get all -A", "get certificates", "analyze", "status", "describe service vault -n shop"):
        weft(m, *words.split(), code=None)
    apply(m, policy("vault", "other"))
    expect(m, "http://shop.test/vault", "503")
    apply(m, policy("vault"))
    expect(m, "http://shop.test/vault", "vault 200")
    for mode, reason in ("STRICT", "MutualTLSRequired"), ("PERMISSIVE", "Accepted"):
        peers = document("PeerAuthentication", "shop/default", {"mtls": {"mode": mode}})
        apply(m, {**peers, "apiVersion": "security.istio.io/v1"})
        assert reason in weft(m, "get", "btlspolicy", "vault", "-n", "shop")
    by_system = policy("vault")
    by_system["spec"]["validation"] = {"hostname": "vault", "wellKnownCACertificates": "System"}
    apply(m, by_system)
    expect(m, "http://shop.test/vault", "503")
    apply(m, policy("vault"))
    for source, wanted in ({"namespaces": ["infra"]}, "503"), ({"namespaces": ["other"]}, "vault 200"):
        rules = [{"from": [{"source": source}]}]
        denial = istio("AuthorizationPolicy", "istio-system/later", action="DENY", rules=rules)
        apply(m, {**denial, "apiVersion": "security.istio.io/v1"})
        expect(m, "http://shop.test/vault", wanted)
        wait_until("a refusal is a problem", lambda w=wanted: ("would hide" in problems(m, "edge")) == (w == "503"))
    assert "calls that need it fail" in weft(m, "delete", "credential/ca", "-n", "shop")
    expect(m, "http://shop.test/vault", "503")


def access(name, source, action="DENY", rule=None, **target):
    rules = [{"from": [{"source": source}], **(rule or {})}]
    return {
        **document("AuthorizationPolicy", name, {"action": action, "rules": rules, **target}),
        "apiVersion": SECURITY,
    }


def selecting(**labels):
    return {"selector": {"matchLabels": labels}}


def publish_vault(m, *more):
    shared = gateway(SHARED, listener(allowedRoutes=FOR_ALL))
    shared["spec"]["tls"] = {"backend": {"clientCertificateRef": {"name": "gateway"}}}
    weft(m, "credential", "create", "ca", "-n", "shop", "--ca", "vault.pem")
    apply(m, shared, route("shop/site", SHARED, "shop.test", rule("vault", port=8443)), *more)


def expect_hidden(m, is_hidden):
    expect(m, "http://shop.test/", "503" if is_hidden else "vault 200")
    wait_until("a refusal is a problem", lambda: ("would hide" in problems(m, "edge")) == is_hidden)


@pytest.mark.with_envoy
def test_the_tls_of_a_backend_hides_no_gateway_from_a_policy_that_refuses_it(m):
    vault, infra = selecting(app="vault"), {"namespaces": ["infra"]}
    by_name = {"targetRefs": [{"kind": "Service", "name": "vault"}]}
    account = {"when": [{"key": "source.serviceAccount", "values": [SHARED]}]}
    refusing = [
        access("shop/one", {"principals": [GATEWAY]}, **vault),
        access("shop/one", infra),
        access("shop/one", {"serviceAccounts": [SHARED]}, **by_name),
        access("shop/one", {"notPrincipals": [GATEWAY]}, "ALLOW", **vault),
        access("shop/one", {"ipBlocks": ["0.0.0.0/0"]}, rule=account, **vault),
    ]
    harmless = [
        access("shop/one", {"principals": ["cluster.local/ns/infra/sa/other"]}, **vault),
        access("shop/one", {"principals": [GATEWAY]}, **selecting(app="web")),
        access("shop/one", infra, rule={"to": [{"operation": {"ports": ["8080"]}}]}),
        access("shop/one", {"notNamespaces": ["other"]}, "ALLOW", **vault),
        access("shop/one", {**infra, "notPrincipals": [GATEWAY]}, **vault),
    ]
    publish_vault(m, policy("vault"))
    expect_hidden(m, False)
    for closes, opens in zip(refusing, harmless):
        apply(m, closes)
        expect_hidden(m, True)
        assert "AuthorizationPolicy shop/one" in problems(m, "edge")
        apply(m, opens)
        expect_hidden(m, False)


@pytest.mark.parametrize("kind", ["BackendTLSPolicy", "DestinationRule"])
def test_the_service_of_a_version_takes_the_tls_of_the_whole_service(m, kind):
    """`weft rollout` makes such Services."""
    spec = {"selector": {"app": "safe"}, "ports": [{"name": "tcp", "port": 8444}]}
    version = {**document("Service", "shop/safe-v2", spec), "apiVersion": "v1"}
    tls = {"tls": {"mode": "SIMPLE", "insecureSkipVerify": True}}
    own = istio("DestinationRule", "shop/safe", host="safe", trafficPolicy=tls)
    weft(m, "credential", "create", "ca", "-n", "shop", "--ca", "vault.pem")
    site = route("shop/site", SHARED, "shop.test", rule("safe-v2", port=8444))
    shared = gateway(SHARED, listener(allowedRoutes=FOR_ALL))
    apply(m, shared, site, version, own if kind == "DestinationRule" else policy("safe"))
    expect(m, "http://shop.test/", "503")
    version["metadata"]["annotations"] = {"weft/destination-rules-of": "safe"}
    apply(m, version)
    expect(m, "http://shop.test/", "safe 200")
    apply(m, access("shop/one", {"principals": [GATEWAY]}, **selecting(app="safe")))
    expect_hidden(m, True)


def test_a_gateway_stays_refused_in_any_order_of_arrival(m):
    def peers(mode):
        return {**document("PeerAuthentication", "shop/default", {"mtls": {"mode": mode}}), "apiVersion": SECURITY}

    publish_vault(m, access("shop/one", {"principals": [GATEWAY]}, **selecting(app="vault")), peers("STRICT"))
    apply(m, policy("vault"))
    for mode in "PERMISSIVE", "DISABLE":
        apply(m, peers(mode))
        expect_hidden(m, True)
    assert "delete the BackendTLSPolicy" in weft(m, "status", code=None)
    answer = m.api("POST", "/v1/explain", {"caller": SHARED, "service": "shop.test", "port": "80", "path": "/"})[1]
    assert not answer["allowed"], answer
    apply(m, peers("PERMISSIVE"), access("shop/one", {"principals": [GATEWAY]}, **selecting(tier="secret")))
    expect_hidden(m, False)
    later = m.host("later").service("vault", 8443, protocol="tcp", namespace="shop", label_tier="secret")
    later.join(services="shop/vault", labels="tier=secret").settle()
    expect_hidden(m, True)
    weft(m, "delete", "ap/one", "-n", "shop")
    wait_until("the problem ends", lambda: "would hide" not in problems(m, "edge"))
    later.agent.stop()
    weft(m, "host", "remove", "later")


@pytest.mark.parametrize("mode", ["DISABLE", "SIMPLE", "MUTUAL", "without auto mTLS"])
def test_a_destination_rule_hides_no_caller_from_a_policy_that_refuses_it(m, mode):
    name, port = ("vault", 8443) if mode == "MUTUAL" else ("safe", 8444) if mode == "SIMPLE" else ("web", 8080)
    pem, key = (str(m.control.dir / f"gateway.{end}") for end in ("pem", "key"))
    tls = {"mode": mode} if name == "web" else {"mode": mode, "insecureSkipVerify": True}
    tls |= {"clientCertificate": pem, "privateKey": key} if mode == "MUTUAL" else {}
    setting = istio("DestinationRule", f"shop/{name}", host=name, trafficPolicy={"tls": tls})
    if mode == "without auto mTLS":
        setting = document("MeshConfig", "istio-system/default", {"enableAutoMtls": False})
        setting["apiVersion"] = "mesh.istio.io/v1alpha1"
    url = f"http://{name}.shop:{port}/"
    apply(m, setting, access("shop/one", {"namespaces": ["other"]}, **selecting(app=name)))
    m.wait_service(m["edge"], url)
    apply(m, access("shop/one", {"namespaces": ["bank"]}, **selecting(app=name)))
    m.wait_service(m["edge"], url, good=lambda a: a.status != 200)
    wait_until("a refusal is a problem", lambda: "would hide" in problems(m, "edge"))
    assert m["edge"].http(url).status != 200
    m.wait_service(m["shop"], url)


def test_a_new_policy_ends_the_plaintext_connection_of_a_caller_that_it_refuses():
    port = EVENT_PORT + 1
    with Mesh() as m:
        m.server()
        serve(m.host("db"), port).service("db", port, protocol="tcp").join().settle()
        client = m.host("client").join().settle()
        apply(m, istio("DestinationRule", "default/db", host="db", trafficPolicy={"tls": {"mode": "DISABLE"}}))
        stream = Held(client, "TCP", client.run("getent ahostsv4 db").stdout.split()[0], port, "db")
        with stream.socket, stream.file:
            apply(m, access("default/one", {"namespaces": ["default"]}, **selecting(app="db")))
            wait_until("the connection ends", lambda: not stream.carries(b"line\n"))


def test_tls_to_a_service_of_the_same_host_passes_its_policies(m):
    url = "http://safe.shop:8444/"
    tls = {"mode": "SIMPLE", "insecureSkipVerify": True}
    apply(m, istio("DestinationRule", "shop/safe", host="safe", trafficPolicy={"tls": tls}))
    m.wait_service(m["shop"], url)
    apply(m, access("shop/one", {"namespaces": ["other"]}, "ALLOW", **selecting(app="safe")))
    m.wait_service(m["shop"], url, good=lambda a: a.status != 200)


def test_a_policy_names_a_port_of_a_registered_service(m):
    weft(m, "credential", "create", "ca", "-n", "shop", "--ca", "vault.pem")
    site = route("shop/site", SHARED, "shop.test", rule("safe", port=8444))
    apply(m, gateway(SHARED, listener(allowedRoutes=FOR_ALL)), site, policy("safe", sectionName="tcp"))
    expect(m, "http://shop.test/", "safe 200")
    assert "no port of this name" in apply(m, policy("safe", sectionName="tcp-8444"), code=4)


def test_a_policy_takes_each_name_that_a_port_is_listed_with():
    with Mesh() as m:
        m.server()
        host = m.host("shop").service("web", 8080, namespace="shop")
        for port in 8082, 8081:
            host.service("web", port, file=f"web{port}", protocol="http", namespace="shop", instance=f"p{port}")
        host.join(services="shop/web").settle()

        def names():
            services = json.loads(m.control.weft("get", "services", "-n", "shop", "-o", "json").stdout)["items"]
            return {port["name"] for service in services for port in service["ports"]}

        wait_until("all ports are listed", lambda: len(names()) == 3)
        for name in names():
            apply(m, policy("web", sectionName=name))


def test_tls_to_a_port_of_http2_ends_at_the_application():
    ports = {"grpc": 8440, "http2": 8441}
    with Mesh() as m:
        m.server()
        near, far = m.host("near"), m.host("far")
        self_signed(near, "own", "own")
        files = f"ssl_certificate {near.dir}/own.pem; ssl_certificate_key {near.dir}/own.key;"
        listens = "".join(f"listen {port} ssl http2;" for port in ports.values())
        nginx.start(near, 8441, f'server {{ {listens} {files} return 200 "$scheme $server_protocol"; }}')
        for name, port in ports.items():
            near.service(name, port, protocol=name)
        near.join().settle()
        far.join().settle()
        tls = {"tls": {"mode": "SIMPLE", "insecureSkipVerify": True}}
        apply(m, *(istio("DestinationRule", f"default/{name}", host=name, trafficPolicy=tls) for name in ports))
        for caller in near, far:
            for name, port in ports.items():
                m.wait_service(caller, f"http://{name}:{port}/", good=lambda a: a.body == "https HTTP/2.0")
        strict = document("PeerAuthentication", "default/all", {"mtls": {"mode": "STRICT"}})
        apply(m, {**strict, "apiVersion": SECURITY})
        for caller in near, far:
            m.wait_service(caller, "http://grpc:8440/", good=lambda a: a.status == 503)


@pytest.mark.parametrize("port", [8080, 8444])
def test_an_entry_with_the_address_of_the_calling_host_passes_its_policies(m, port):
    url = "http://old.test/"
    ports = [{"number": 80, "name": "http", "protocol": "HTTP", "targetPort": port}]
    spec = {"hosts": ["old.test"], "ports": ports, "resolution": "STATIC", "endpoints": [{"address": m["shop"].ip4}]}
    tls = {"mode": "SIMPLE", "insecureSkipVerify": True} if port == 8444 else {"mode": "DISABLE"}
    setting = istio("DestinationRule", "shop/old", host="old.test", trafficPolicy={"tls": tls})
    apply(m, istio("ServiceEntry", "shop/old", **spec), setting)
    m.wait_service(m["shop"], url)
    apply(m, access("shop/one", {"namespaces": ["other"]}, "ALLOW"))
    m.wait_service(m["shop"], url, good=lambda a: a.status in (403, 503))


def test_the_problem_of_a_refused_caller_names_the_port_that_is_closed(m):
    plain = istio("DestinationRule", "shop/web", host="web", trafficPolicy={"tls": {"mode": "DISABLE"}})
    apply(m, plain, access("shop/one", {"namespaces": ["bank"]}, **selecting(app="web")))
    m.wait_service(m["edge"], "http://web.shop:8080/", good=lambda a: a.status == 503)
    said = "calls of this host to port 8080 of web.shop.svc.cluster.local are refused"
    wait_until("the problem names the port", lambda: said in problems(m, "edge"))

    def has_reason():
        m["edge"].http("http://web.shop:8080/")
        return "refused as unsafe" in weft(m, "failures", "-A", "--service", "web.shop")

    wait_until("the failure has its reason", has_reason)


def test_the_gateways_of_a_host_need_the_same_client_certificate():
    def showing(name, port, credential):
        one = gateway(f"infra/{name}", listener(port))
        one["spec"]["tls"] = {"backend": {"clientCertificateRef": {"name": credential}}}
        return one

    with Mesh() as m:
        m.server()
        edge = m.host("edge").service("a", 0, kind="gateway", namespace="infra")
        edge.service("b", 0, kind="gateway", namespace="infra").join(services="infra/a,infra/b")
        m.wait_synced()
        apply(m, showing("a", 80, "own"))
        for other in showing("b", 81, "other"), gateway("infra/b", listener(81)):
            assert "whose tls.backend differs" in apply(m, other, code=4)
        apply(m, showing("b", 81, "own"), showing("elsewhere", 82, "other"))


def test_a_later_host_shows_no_gateway_the_certificate_of_another(m):
    first = gateway("infra/a", listener(80, allowedRoutes=FOR_ALL))
    second = gateway("infra/b", listener(81, allowedRoutes=FOR_ALL))
    first["spec"]["tls"] = {"backend": {"clientCertificateRef": {"name": "gateway"}}}
    weft(m, "credential", "create", "ca", "-n", "shop", "--ca", "vault.pem")
    routes = [route(f"shop/{name}", f"infra/{name}", "", rule("vault", port=8443)) for name in "ab"]
    apply(m, first, second, policy("vault"), *routes)
    late = m.host("late").service("a", 0, kind="gateway", namespace="infra")
    late.service("b", 0, kind="gateway", namespace="infra").join(services="infra/a,infra/b").settle()
    wait_until("that is a problem", lambda: "differ in tls.backend" in problems(m, "late"))
    url = f"http://{late.ip4}:81/"
    assert m.control.http(url).status == 503
    second["spec"]["tls"] = first["spec"]["tls"]
    apply(m, second)
    wait_until("the backend is called", lambda: m.control.http(url).status == 200)


@pytest.mark.with_envoy
def test_a_host_name_without_a_dot_is_served_by_each_protocol(m):
    ends = {"hostname": "wiki", "tls": {"certificateRefs": [{"name": "wiki"}]}}
    listeners = [
        listener(),
        listener(81, hostname="wiki"),
        listener(443, "HTTPS", **ends),
        listener(444, "TLS", **ends),
    ]
    listeners.append(listener(445, "TLS", tls={"mode": "Passthrough"}))
    apply(
        m,
        document("GatewayClass", "/istio", {"controllerName": "istio.io/gateway-controller"}),
        gateway(SHARED, *({**one, "allowedRoutes": FOR_ALL} for one in listeners)),
        route("shop/pages", SHARED, "wiki"),
        route("shop/ended", reference(SHARED, port=444), "wiki", kind="TLSRoute"),
        route("shop/passed", reference(SHARED, port=445), "vault", rule("vault", port=8443), kind="TLSRoute"),
    )
    for url in ("http://wiki/", "http://wiki:81/", "https://wiki/", "https://wiki:444/"):
        expect(m, url, "web 200")
    expect(m, "http://wiki.infra.svc.cluster.local/", "404")
    own = ["--http1.1", "--cacert", "vault.pem", "--cert", "gateway.pem", "--key", "gateway.key"]
    assert '"vault"' in m.control.curl(*own, "--connect-to", f"::{m['edge'].ip4}:", "https://vault:445/").stdout


def test_a_route_follows_the_hosts_of_its_entry(m):
    def entry(host):
        ports = [{"number": 80, "name": "http", "protocol": "HTTP"}]
        return istio("ServiceEntry", "shop/old", hosts=[host], ports=ports, resolution="STATIC")

    parent = reference("old", group=ISTIO, kind="ServiceEntry")
    assert "no ServiceEntry shop/old" in apply(m, route("shop/moved", parent, ""))
    for host in ("a.test", "b.test"):
        apply(m, entry(host))
        m.wait_apps(m["edge"], f"http://{host}/", "web")
    assert "Accepted" in weft(m, "get", "httproutes", "-n", "shop")
    assert "lack b.test" in apply(m, route("shop/some", parent, "a.test", kind="TLSRoute"), code=4)


@pytest.mark.parametrize(
    ("labels", "port", "code"),
    [
        ({"topology.istio.io/network": "a"}, 15443, 4),
        ({"topology.istio.io/network": "a", "networking.istio.io/gatewayPort": "443"}, 443, 4),
        ({"istio.io/waypoint-for": "all"}, 443, 4),
        ({"topology.istio.io/network": "a", "istio.io/rev": "canary"}, 443, 0),
    ],
)
def test_labels_by_which_istio_gives_a_gateway_another_job_are_refused(m, labels, port, code):
    one = gateway(SHARED, listener(port, "TLS", tls={"mode": "Passthrough"}))
    one["metadata"]["labels"] = labels
    assert ("not supported" in apply(m, one, code=code)) == bool(code)


def test_an_editor_does_not_reach_the_callers_of_a_foreign_host_through_its_entry(m):
    token = m.api("POST", "/v1/operators", {"name": "shop", "role": "edit", "namespaces": ["shop"]})[1]["token"]
    target = reference("pay", group=ISTIO, kind="ServiceEntry")
    spec = {"hosts": ["pay.test"], "ports": [{"number": 80, "name": "http"}], "resolution": "STATIC"}
    for export_to, code in ((["*"], 6), (["."], 0)):
        apply(m, istio("ServiceEntry", "shop/pay", exportTo=export_to, **spec))
        for one in (route("shop/pay", target, ""), policy("pay", **target)):
            said = apply(m, one, code=code, env={"WEFT_TOKEN": token})
            assert ("pay.test is no service of your namespaces" in said) == bool(code)
