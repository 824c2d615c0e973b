"""Two sites without a route to each other: each host reaches its own site, and the gateways of the other one."""

import itertools
import json
import re

import pytest
from conftest import APP, Mesh
from mesh import ROOT, ip, wait_until

CROSS_NETWORK = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: cross-network-gateway, namespace: istio-system}
spec:
  selector: {istio: eastwestgateway}
  servers:
  - port: {number: 15443, name: tls, protocol: TLS}
    tls: {mode: AUTO_PASSTHROUGH}
    hosts: ['*.local']
"""
EVERYBODY = """---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: istio-system}
spec: {mtls: {mode: STRICT}}
"""


def named_gateway(name, endpoints="[]"):
    return f"""apiVersion: mesh.istio.io/v1alpha1
kind: MeshNetworks
metadata: {{name: default, namespace: istio-system}}
spec: {{networks: {{south: {{endpoints: {endpoints}, gateways: [{{address: {name}, port: 15443}}]}}}}}}
"""


def add_name(mesh, host, name):
    with open(mesh.dir / "names", "a") as f:
        f.write(f"{host.ip4} {name}\n")


def cut(host, other):
    for at in (f"{other.ip4}/32", f"{other.ip6}/128"):
        ip("-n", host.ns, "route", "add", "unreachable", at)


def part(mesh, *sites):
    """Hosts have no way to those of another site, except to its gateways."""
    for here, there in itertools.permutations(sites, 2):
        for name, other in itertools.product(here, there):
            if "gate" not in name and "gate" not in other:
                cut(mesh[name], mesh[other])


SITES = {
    "north": ("shop", "web-north", "gate-north"),
    "south": ("web-south", "bank", "post", "gate-south", "gate-south2"),
}


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        for site, names in SITES.items():
            for name in names:
                h = mesh.host(name).settings(network=site, access_log=mesh.dir / name / "access.log")
                service = name.removesuffix(f"-{site}")
                if name == "post":
                    continue
                if name.startswith("gate"):
                    h.service("eastwest", 0, kind="gateway", namespace="istio-system", label_istio="eastwestgateway")
                else:
                    h.service(service, 8080, protocol="http", version=site).app(service, 8080, APP, NAME=name)
        mesh["gate-north"].service("till", 8080, protocol="http").app("till", 8080, APP, NAME="till")
        for name, port in (("mail", 9000), ("sum", 9001)):
            mesh["post"].service(name, port).app(
                name, port, APP, NAME=name, MODE="banner" if name == "mail" else "count"
            )
        for name, version in (("web-south", "new"), ("post", "old")):
            mesh[name].service("kiosk", 8088, protocol="http", version=version).app("kiosk", 8088, APP, NAME=version)
        part(mesh, *SITES.values())
        for names in SITES.values():
            for name in names:
                mesh[name].join()
        mesh.apply(CROSS_NETWORK)
        yield mesh


@pytest.fixture
def clean(m):
    yield m
    m.clear()
    m.apply(CROSS_NETWORK)


def identity(answer):
    """The caller's identity, as the application's agent reports it."""
    return (
        dict(answer.json()["headers"]).get("x-forwarded-client-cert")
        or dict(answer.json()["headers"])["X-Forwarded-Client-Cert"]
    )


def test_a_request_crosses_with_the_identity_of_its_caller(m, clean):
    m.apply(CROSS_NETWORK + EVERYBODY)
    assert m["shop"].run("ping", "-c1", "-W1", m["bank"].ip4).returncode != 0  # there is no other way
    before = {name: m[name].metric("istio_tcp_connections_opened_total") for name in ("gate-south", "gate-south2")}
    reported = m.wait_service(m["shop"], "http://bank:8080/")
    assert reported.json()["app"] == "bank"
    assert "URI=spiffe://cluster.local/ns/default/sa/shop" in identity(reported)
    assert any(m[name].metric("istio_tcp_connections_opened_total") > before[name] for name in before)
    assert all(m[name].metric("istio_requests_total") == 0 for name in before)  # they saw no request
    assert m.api("GET", "/v1/hosts/shop")[1]["network"] == "north"
    reported = m.control.weft("explain", "shop", "bank:8080").stdout
    assert (
        f"bank {m['bank'].ip4}:8080 through {m['gate-south'].ip4}:15443" in reported and "yes, and required" in reported
    )


def test_srv_records_have_no_address_of_another_site(m):
    def targets(name):
        return m["shop"].run("kdig", "+short", name, "SRV").stdout.split()[3::4]

    wait_until("the service stands for them", lambda: targets("bank") == ["bank.default.svc.cluster.local."])
    wait_until("the near one alone", lambda: targets("web") == ["web-north.web.default.svc.cluster.local."])


def test_the_own_site_and_the_other_share_by_what_they_have(m, clean):
    m.wait_apps(m["shop"], "http://web:8080/", "web-north", "web-south")
    answers = m["shop"].many("http://web:8080/", 200)
    south = sum(a.json()["app"] == "web-south" for a in answers)
    assert 50 < south < 150  # one endpoint on each side, however many gateways


def test_the_caller_knows_which_workload_behind_a_gateway_has_answered(m, clean):
    m.apply(
        """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: kiosk}
spec:
  host: kiosk
  trafficPolicy: {connectionPool: {http: {maxRequestsPerConnection: 1}}}
"""
    )
    m.wait_apps(m["shop"], "http://kiosk:8088/", "old", "new")
    for version in ("old", "new"):
        assert wait_until(
            f"calls of {version} are counted",
            lambda v=version: m["shop"].metric(
                "istio_requests_total",
                reporter="source",
                destination_version=v,
                destination_service_name="kiosk",
                destination_cluster="south",
            ),
        )


def test_subsets_reach_their_workloads_behind_a_gateway(m, clean):
    m.apply(
        CROSS_NETWORK
        + """---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec: {host: web, subsets: [{name: south, labels: {version: south}}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec: {hosts: [web], http: [{route: [{destination: {host: web, subset: south}}]}]}
"""
    )
    m.wait_apps(m["shop"], "http://web:8080/", "web-south")
    m.wait_apps(m["bank"], "http://web:8080/", "web-south")


def test_bytes_cross_too(m, clean):
    """Also where the server speaks first, or the client ends first."""
    m.apply(CROSS_NETWORK + EVERYBODY)
    wait_until(
        "the server greets",
        lambda: m["shop"].tcp("mail:9000", first=len("220 mail ready\r\n"), timeout=5)["got"] == "220 mail ready\r\n",
    )
    wait_until(
        "it hears the end",
        lambda: m["shop"].tcp("sum:9001", size=100_000, shut=True)["got"] == "sum saw 100000 bytes, then your end\n",
    )


def test_a_near_endpoint_comes_before_a_gateway(m, clean):
    m.apply(
        CROSS_NETWORK
        + """---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec:
  host: web
  trafficPolicy:
    loadBalancer: {localityLbSetting: {failoverPriority: [topology.istio.io/network]}}
    outlierDetection: {consecutive5xxErrors: 3, interval: 1s, baseEjectionTime: 30s, maxEjectionPercent: 100}
"""
    )
    m.wait_apps(m["shop"], "http://web:8080/", "web-north")
    m.wait_apps(m["bank"], "http://web:8080/", "web-south")
    m["web-north"].apps["web"].stop()  # the application, not its agent
    m.wait_apps(m["shop"], "http://web:8080/", "web-south")
    m["web-north"].app("web", 8080, APP, NAME="web-north")
    m.apply(CROSS_NETWORK)
    m.delete("destinationrule", "web")
    m.wait_apps(m["shop"], "http://web:8080/", "web-north", "web-south")


def test_another_gateway_takes_over_from_one_that_is_gone(m, clean):
    m.wait_service(m["shop"], "http://bank:8080/")
    load = m["shop"].load("http://bank:8080/", threads=2)
    load.wait_for(50)
    m["gate-south"].agent.kill()
    load.wait_for(200)
    m["gate-south"].start_agent()
    load.wait_for(200)
    done = load.stop()
    assert done["total"] - done["statuses"].get("200", 0) <= 2, done  # what was on its way through it


def test_a_gateway_that_stops_costs_no_request(m, clean):
    m.wait_service(m["shop"], "http://bank:8080/")
    load = m["shop"].load("http://bank:8080/", threads=2)
    load.wait_for(50)
    m["gate-south"].agent.stop()
    load.wait_for(200)
    m["gate-south"].start_agent()
    load.wait_for(200)
    done = load.stop()
    assert done["statuses"] == {"200": done["total"]}, done


def test_endpoints_behind_a_gateway_come_and_go(m, clean):
    m.wait_apps(m["shop"], "http://web:8080/", "web-north", "web-south")
    m["web-south"].agent.stop()
    m.wait_apps(m["shop"], "http://web:8080/", "web-north")
    m["web-south"].start_agent()
    m.wait_apps(m["shop"], "http://web:8080/", "web-north", "web-south")


def test_a_gateway_also_leads_to_services_of_its_own_host(m, clean):
    reported = m.wait_service(m["bank"], "http://till:8080/")
    assert reported.json()["app"] == "till"
    assert "URI=spiffe://cluster.local/ns/default/sa/bank" in identity(reported)


def test_a_gateway_accepts_mutual_tls_only_for_its_services(m, clean):
    """As openssl asks for it: the endpoint shows a certificate, and wants one."""

    def ask(name, protocol="istio"):
        done = m["shop"].run(
            "openssl",
            "s_client",
            "-connect",
            f"{m['gate-south'].ip4}:15443",
            "-servername",
            name,
            "-alpn",
            protocol,
            text="",
        )
        return "Acceptable client certificate CA names" in done.stdout or "BEGIN CERTIFICATE" in done.stdout

    bank = "outbound_.8080_._.bank.default.svc.cluster.local"
    wait_until("the way is open", lambda: ask(bank))
    assert not ask(bank, "http/1.1")
    for name in ("bank", bank.replace("bank", "nobody"), bank.replace("8080", "8081")):
        assert not ask(name)


def test_an_endpoint_of_a_document_says_its_network(m, clean):
    m.apply(
        CROSS_NETWORK
        + f"""---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: vault}}
spec:
  hosts: [vault.example.local]
  location: MESH_INTERNAL
  resolution: STATIC
  ports: [{{number: 80, name: http, protocol: HTTP, targetPort: 8080}}]
  endpoints: [{{address: {m['bank'].ip4}, network: south, serviceAccount: bank}}]
"""
    )
    assert m.wait_service(m["shop"], "http://vault.example.local/").json()["app"] == "bank"


def test_a_site_joins_that_reaches_the_server_through_a_gateway_alone():
    with Mesh() as mesh:
        server = mesh.server()
        for name, site in (("gate-north", "north"), ("desk", "north"), ("gate-south", "south"), ("bank", "south")):
            h = mesh.host(name).settings(network=site)
            if "gate" in name:
                h.service("eastwest", 0, kind="gateway", namespace="istio-system", label_istio="eastwestgateway")
            else:
                h.service(name, 8080, protocol="http").app(name, 8080, APP, NAME=name)
        part(mesh, ("control", "desk"), ("bank",))
        cut(mesh["gate-south"], server)
        mesh.server_process.stop()
        ini = server.config / "server.ini"
        ini.write_text(re.sub("(?m)^(advertise = .*)$", rf"\1,{mesh['gate-north'].ip4}:15012", ini.read_text()))
        mesh.start_server()
        for name in ("gate-north", "desk"):
            mesh[name].join()
        mesh.apply(
            CROSS_NETWORK
            + "---\n"
            + (ROOT / "docs/examples/server-gateway.yaml").read_text().replace("10.0.0.5", server.ip4)
        )
        for name in ("gate-south", "bank"):
            mesh[name].join()
        assert mesh.wait_service(mesh["desk"], "http://bank:8080/").json()["app"] == "bank"
        assert mesh.wait_service(mesh["bank"], "http://desk:8080/").json()["app"] == "desk"


def test_a_gateway_does_not_lead_back_to_a_site_without_a_gateway():
    with Mesh() as mesh:
        mesh.server()
        for name, site in (("near", "north"), ("far", "south")):
            host = mesh.host(name).settings(network=site)
            host.service("web", 8080, protocol="http").app("web", 8080, APP, NAME=name).join()
        gate = mesh.host("gate").settings(network="south")
        gate.service("eastwest", 0, kind="gateway", namespace="istio-system", label_istio="eastwestgateway").join()
        shop = mesh.host("shop").settings(network="north").join()
        mesh.apply(CROSS_NETWORK)
        mesh.wait_synced()
        mesh.wait_apps(shop, "http://web:8080/", "near", "far")
        clusters = json.loads(gate.page("/clusters")[1])["clusters"]
        (passed,) = (c for c in clusters if c["name"].startswith("outbound_.8080_._.web."))
        assert [e["address"] for e in passed["endpoints"]] == [f"{mesh['far'].ip4}:8080"]
        mesh["near"].apps["web"].stop()
        assert {a.json()["app"] for a in shop.many("http://web:8080/", 40)} == {"far"}


def enclose(host, site, address, is_routed=True):
    """On a wire of its site. The site's gateway is on the outer one, too, and may be a router with one address
    there."""
    lan = host.mesh.lan.ns
    ip("-n", lan, "link", "add", f"br-{site}", "type", "bridge", check=False)
    ip("-n", lan, "link", "set", f"br-{site}", "up")
    ip("link", "add", "site", "netns", host.ns, "type", "veth", "peer", "name", f"s-{host.name}", "netns", lan)
    ip("-n", lan, "link", "set", "dev", f"s-{host.name}", "master", f"br-{site}", "up")
    ip("-n", host.ns, "link", "set", "site", "up")
    ip("-n", host.ns, "address", "add", f"{address}/24", "dev", "site")
    if "gate" in host.name and is_routed:
        done = host.run(
            "sysctl -w net.ipv4.ip_forward=1 && nft 'table ip router { chain out { type nat hook "
            "postrouting priority 100; "
            "oifname eth0 ip saddr 10.1.0.0/24 masquerade; }; }'"
        )
        assert done.returncode == 0, done
    elif "gate" not in host.name:
        ip("-n", host.ns, "link", "set", "eth0", "down")
        ip("-n", host.ns, "route", "add", "default", "via", "10.1.0.1")
        if not is_routed:  # at once; other packets get lost at the gateway
            ip("-n", host.ns, "route", "add", "unreachable", host.mesh.control.ip4)


def test_sites_with_the_same_addresses():
    with Mesh() as mesh:
        mesh.server()
        for site, service in (("north", "shop"), ("south", "bank")):
            gate = mesh.host(f"gate-{site}").settings(network=site)
            gate.service("eastwest", 0, kind="gateway", namespace="istio-system", label_istio="eastwestgateway")
            enclose(gate, site, "10.1.0.1")
            for name, address in ((service, "10.1.0.11"), (f"web-{site}", "10.1.0.12")):
                h = mesh.host(name).settings(network=site)
                h.service(name.removesuffix(f"-{site}"), 8080, protocol="http").app(name, 8080, APP, NAME=name)
                enclose(h, site, address)
        for name in ("gate-north", "gate-south", "shop", "web-north", "bank", "web-south"):
            mesh[name].join()
        mesh.apply(CROSS_NETWORK + EVERYBODY)
        shop, bank = mesh["shop"], mesh["bank"]
        assert "URI=spiffe://cluster.local/ns/default/sa/shop" in identity(mesh.wait_service(shop, "http://bank:8080/"))
        assert "URI=spiffe://cluster.local/ns/default/sa/bank" in identity(mesh.wait_service(bank, "http://shop:8080/"))
        for caller, own in ((shop, "web-north"), (bank, "web-south")):
            mesh.wait_apps(caller, "http://web:8080/", "web-north", "web-south")
            mesh.wait_apps(caller, "http://10.1.0.12:8080/", own)  # an address means the host of the own site


def test_sites_whose_hosts_have_no_way_outside():
    """Only the gateways see each other and the server; they relay."""
    with Mesh() as mesh:
        server = mesh.server()
        mesh.server_process.stop()
        ini = server.config / "server.ini"
        ini.write_text(re.sub("(?m)^(advertise = .*)$", r"\1,10.1.0.1:15012", ini.read_text()))
        mesh.start_server()
        for site, service in (("north", "shop"), ("south", "bank")):
            gate = mesh.host(f"gate-{site}").settings(network=site, address="10.1.0.1")
            gate.service(
                "eastwest",
                0,
                kind="gateway",
                namespace="istio-system",
                label_istio="eastwestgateway",
                relay="true",
                address=gate.ip4,
            )
            enclose(gate, site, "10.1.0.1", is_routed=False)
            h = (
                mesh.host(service)
                .settings(network=site)
                .service(service, 8080, protocol="http")
                .app(service, 8080, APP, NAME=service)
            )
            enclose(h, site, "10.1.0.11", is_routed=False)
        for name in ("gate-north", "gate-south"):
            mesh[name].join()
        mesh.apply(
            CROSS_NETWORK
            + "---\n"
            + (ROOT / "docs/examples/server-gateway.yaml").read_text().replace("10.0.0.5", server.ip4)
            + EVERYBODY
        )
        for name in ("shop", "bank"):
            mesh[name].join()
        for caller, called in (("shop", "bank"), ("bank", "shop")):
            assert f"URI=spiffe://cluster.local/ns/default/sa/{caller}" in identity(
                mesh.wait_service(mesh[caller], f"http://{called}:8080/")
            )
        reported = mesh.control.weft("explain", "shop", "bank:8080").stdout
        assert "bank 10.1.0.11:8080 through 10.1.0.1:15443" in reported, reported

        # The relay looks up the name of the other site's gateway, and again after a failure.
        mesh.apply(named_gateway("gate.south.test"))
        wait_until("the relay has no address", lambda: "gate.south.test" in mesh["gate-north"].agent.text())
        add_name(mesh, mesh["gate-south"], "gate.south.test")
        wait_until("the relay has an address", lambda: "looked up again" in mesh["gate-north"].agent.text())
        mesh["shop"].agent.stop()  # its open connections would hide a failure
        mesh["shop"].start_agent()
        mesh.wait_service(mesh["shop"], "http://bank:8080/")


def test_mesh_networks_assign_hosts_and_gateways(m, clean):
    cellar, gate = m.host("cellar"), m["gate-south2"]  # it names no network itself
    cellar.service("cellar", 8080, protocol="http").app("cellar", 8080, APP, NAME="cellar")
    part(m, SITES["north"], ("cellar",))
    m.apply(
        CROSS_NETWORK
        + f"""---
apiVersion: mesh.istio.io/v1alpha1
kind: MeshNetworks
metadata: {{name: default, namespace: istio-system}}
spec:
  networks:
    south:
      endpoints: [{{fromCidr: {cellar.ip4}/32}}]
      gateways: [{{address: {gate.ip4}, port: 15443}}]
"""
    )
    cellar.join()
    assert m.wait_service(m["shop"], "http://cellar:8080/").json()["app"] == "cellar"
    assert m.api("GET", "/v1/hosts/cellar")[1]["network"] == "south"
    reported = m.control.weft("explain", "shop", "cellar:8080").stdout
    assert (
        f"cellar {cellar.ip4}:8080 through {gate.ip4}:15443" in reported
        and f"{m['gate-south'].ip4}:15443" not in reported
    ), reported

    add_name(m, gate, "gate.south.test")
    m.apply(named_gateway("gate.south.test", f"[{{fromCidr: {cellar.ip4}/32}}]"))
    assert "gate.south.test" in m.control.weft("explain", "shop", "cellar:8080").stdout
    assert m.wait_service(m["shop"], "http://cellar:8080/").json()["app"] == "cellar"
