"""docs/guides/kubernetes.md, with a mock of a sidecar and of kubectl. test_real_cluster.py has the real ones."""

import json
import os
import re
import subprocess
import textwrap

import pytest
from conftest import APP
from fixtures import gateway_routes as gw
from mesh import MOCKS, PYTHON, ROOT, Mesh, binary, wait_until

GUIDE = (ROOT / "docs/guides/kubernetes.md").read_text()
ROOTS, EXPORT, IMPORT = re.findall(r"^    control# (.*)", GUIDE, re.M)
POD = "spiffe://cluster.local/ns/till/sa/cashier"
KUBECTL = '#!/bin/sh\nif [ "$1" = get ]; then cat cluster.json; else cat > applied.yaml; fi\n'


def service(name, ports, **spec):
    spec = {"selector": {"app": name}, "ports": ports, "clusterIP": "10.96.0.9", "sessionAffinity": "None", **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "till"}, "spec": spec}


def pod(app, account="cashier", phase="Running", **annotations):
    meta = {"name": f"{app}-1", "namespace": "till", "labels": {"app": app}, "annotations": annotations}
    spec = {"serviceAccountName": account, "containers": [{"name": "app"}, {"name": "istio-proxy"}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec, "status": {"phase": phase}}


def bare_pod(app, account):
    one = pod(app, account)
    one["spec"]["containers"].pop()
    return one


def listed(*items):
    return json.dumps({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": items})


PORTS = [
    {"name": "web", "appProtocol": "http", "port": 80, "targetPort": "web", "protocol": "TCP"},
    {"name": "tcp-echo", "port": 7000},
    {"name": "tcp-mail", "port": 7001},
    {"name": "dns", "port": 53, "protocol": "UDP"},
]
CLUSTER = listed(service("till", PORTS), pod("till", "other"), pod("till"), pod("till", "job", "Succeeded"))


def make_certificates(folder):
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    for command in (
        f"{new} -keyout root.key -out root.crt -subj /O=k8s -addext keyUsage=critical,keyCertSign",
        f"{new} -keyout pod.key -out pod.crt -subj / -CA root.crt -CAkey root.key -addext basicConstraints=CA:FALSE "
        f"-addext keyUsage=digitalSignature -addext subjectAltName=critical,URI:{POD}",
    ):
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)


def shell(m, command):
    return m.control.run("bash", "-o", "pipefail", "-c", command, env={"PATH": f"{m.control.dir}:{os.environ['PATH']}"})


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        control = mesh.server("control", "--domain", "vm.local", "--trust-domain", "vm.local")
        (control.dir / "kubectl").write_text(KUBECTL)
        (control.dir / "kubectl").chmod(0o755)
        (control.dir / "weft").symlink_to(binary())
        (control.dir / "cluster.json").write_text(CLUSTER)
        vm = mesh.host("vm").settings(network="vms")
        vm.service("web", 8080, protocol="http", namespace="shop").app("web", 8080, APP)
        vm.service("echo", 9000, namespace="shop").app("echo", 9000, APP, MODE="echo")
        vm.service("mail", 9001, namespace="shop").app("mail", 9001, APP, MODE="banner").join()
        gate = mesh.host("gate").settings(network="vms")
        gate.service("eastwest", None, kind="gateway", label_istio="eastwestgateway").join()
        k8s = mesh.host("k8s")
        make_certificates(k8s.dir)
        roots = json.loads(shell(mesh, f"{ROOTS} -o json").stdout)["caCertificates"]
        assert [r["trustDomains"] for r in roots] == [["vm.local"]]
        (k8s.dir / "mesh.crt").write_text(roots[0]["pem"])
        k8s.app("sidecar", 15443, MOCKS / "sidecar.py", k8s.dir, "serve")
        documents = textwrap.dedent(GUIDE[GUIDE.index("    apiVersion") : GUIDE.index("In policies")])
        pem = textwrap.indent((k8s.dir / "root.crt").read_text(), " " * 6)
        mesh.apply(re.sub(r" +-----BEGIN.*\n +…\n", pem, documents).replace("198.51.100.9", k8s.ip4))
        control.weft("secure")
        yield mesh


def test_nothing_is_exported_that_leads_nowhere(m):
    done = shell(m, EXPORT)
    assert done.returncode == 1 and "web.shop.svc.vm.local is left out" in done.stderr
    assert (m.control.dir / "applied.yaml").read_text() == ""
    gateway = (ROOT / "docs/examples/cross-network-gateway.yaml").read_text()
    m.apply(gateway.replace("*.local", "web.shop.svc.vm.local"))
    done = m.control.weft("export", "istio", "-o", "json")
    assert done.returncode == 1 and "echo.shop" in done.stderr and "mail.shop" in done.stderr
    assert [x["spec"]["hosts"] for x in json.loads(done.stdout)["items"]] == [["web.shop.svc.vm.local"]]
    assert m.control.weft("export", "istio", "--namespace", "none").returncode == 7


def test_a_pod_calls_hosts_by_the_exported_entries(m):
    m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
    assert shell(m, EXPORT).returncode == 0
    assert m.control.weft("lint", "-f", "applied.yaml", "--fail-on", "warning").returncode == 0
    items = json.loads(m.control.weft("convert", "-f", "applied.yaml", "-o", "json").stdout)["items"]
    entries = {x["spec"]["hosts"][0].split(".")[0]: x["spec"] for x in items}

    def call(name, protocol, text):
        spec = entries[name]
        port, endpoint = spec["ports"][0], spec["endpoints"][0]
        where = (
            endpoint["address"],
            endpoint["ports"][port["name"]],
            f"outbound_.{port['number']}_._.{spec['hosts'][0]}",
        )
        done = m["k8s"].run(PYTHON, MOCKS / "sidecar.py", m["k8s"].dir, "call", protocol, *where, text)
        assert done.returncode == 0, done.stderr
        seen = json.loads(done.stdout)
        assert [seen["peer"]] == spec["subjectAltNames"]
        return seen["got"]

    assert call("web", "http", "GET / HTTP/1.1\r\nHost: web.shop.svc.vm.local\r\n\r\n").startswith("HTTP/1.1 200")
    assert call("echo", "tcp", "GET") == "GET"  # less than a sidecar's preamble, and like the start of HTTP
    assert call("mail", "tcp", "").startswith("220")


def as_pod(m, protocol, name, port, text):
    where = m["gate"].ip4, 15443, f"outbound_.{port}_._.{name}.shop.svc.vm.local"
    done = m["k8s"].run(PYTHON, MOCKS / "sidecar.py", m["k8s"].dir, "call", protocol, *where, text)
    return json.loads(done.stdout)["got"] if done.returncode == 0 else ""


def pod_gets(m, path="/"):
    return as_pod(m, "http", "web", 8080, f"GET {path} HTTP/1.1\r\nHost: web.shop.svc.vm.local\r\n\r\n")[9:12]


# Keeps two connections. Once a deploy holds calls, it uses the first again and waits for the end of the second.
POOL = """
import os, socket, ssl, sys, time
sys.path.insert(0, sys.argv[1])
from sidecar import context_of
context, name = context_of(".", ssl.PROTOCOL_TLS_CLIENT, ["istio-http/1.1", "istio"]), "web.shop.svc.vm.local"
def get(s):
    s.sendall(f"HEAD / HTTP/1.1\\r\\nHost: {name}\\r\\n\\r\\n".encode())
    return s.recv(65536)
pool = [socket.create_connection((sys.argv[2], 15443), 20) for _ in range(2)]
pool = [context.wrap_socket(s, server_hostname=f"outbound_.8080_._.{name}") for s in pool]
print("connected", all([get(s) for s in pool]))
while b"phase=finishing" not in open(sys.argv[3], "rb").read():
    time.sleep(0.02)
time.sleep(0.1)
try:
    print("last", get(pool[0]) or "closed")
except (ConnectionError, ssl.SSLError):
    print("last closed")
print("idle", pool[1].recv(1))
"""


def test_a_deploy_ends_the_connections_of_a_pod_before_it_holds_calls(m):
    vm = m["vm"]
    pool = m["k8s"].start("pool", PYTHON, "-B", "-uc", POOL, MOCKS, m["gate"].ip4, vm.agent.log)
    wait_until("it has connected", lambda: "connected True" in pool.text())
    command = ("timeout", "10", "sh", "-c", f"until grep -q ^idle {pool.log}; do sleep 0.1; done")
    done = vm.weft("deploy", "shop/web", "--watch", "0s", "--", *command)
    assert done.returncode == 0 and "idle b''" in pool.text(), pool.text()


def exported(m, *flags):
    return json.loads(m.control.weft("export", "istio", "-o", "json", *flags).stdout)["items"]


def document(kind, name, namespace, **spec):
    group = dict.fromkeys(("AuthorizationPolicy", "PeerAuthentication"), "security.istio.io/v1")
    group["DestinationRule"] = "networking.istio.io/v1"
    head = {"apiVersion": group.get(kind, "mesh.istio.io/v1alpha1"), "kind": kind}
    return json.dumps({**head, "metadata": {"name": name, "namespace": namespace}, "spec": spec})


def test_a_route_is_exported_for_the_entries_if_pods_know_its_backends(m):
    m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
    parent = {**gw.service("web"), "port": 8080}
    for name, backend in (("moved", gw.rule("echo", port=9000)), ("lost", gw.rule("bank/pay"))):
        m.apply(json.dumps(gw.route(f"shop/{name}", parent, "", backend)))
    done = m.control.weft("export", "istio", "-n", "shop", "-o", "json")
    m.control.weft("delete", "httproute/moved", "-n", "shop")
    m.control.weft("delete", "httproute/lost", "-n", "shop")
    assert done.returncode == 1 and "HTTPRoute shop/lost is left out: its backend pay.bank" in done.stderr
    (route,) = [x for x in json.loads(done.stdout)["items"] if x["kind"] == "HTTPRoute"]
    istio = {"group": "networking.istio.io"}
    assert (route["metadata"]["name"], route["metadata"]["namespace"]) == ("weft-moved", "shop")
    assert route["spec"] == {
        "parentRefs": [{**istio, "kind": "ServiceEntry", "name": "weft-web", "port": 8080}],
        "rules": [{"backendRefs": [{**istio, "kind": "Hostname", "name": "echo.shop.svc.vm.local", "port": 9000}]}],
    }


def test_an_entry_has_the_labels_of_subsets_and_the_protocol_of_mysql(m):
    m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
    for name, version, tier in (("db1", "v1", "gold"), ("db2", "v2", "gold"), ("db3", "v2", "gold")):
        host = m.host(name).settings(network="vms")
        host.service("db", 3306, namespace="data", version=version, label_tier=tier, label_rack=name)
        host.join(services="data/db").settle()

    def labels():
        return [{**e["labels"]} for e in exported(m, "-n", "data")[0]["spec"]["endpoints"]]

    assert exported(m, "-n", "data")[0]["spec"]["ports"][0]["protocol"] == "TCP"
    assert sorted((x["version"], len(x)) for x in labels()) == [("v1", 2), ("v2", 2)]
    m.apply(document("DestinationRule", "db", "data", host="db", subsets=[{"name": "a", "labels": {"tier": "gold"}}]))
    assert sorted((x["version"], x["tier"], len(x)) for x in labels()) == [("v1", "gold", 3), ("v2", "gold", 3)]


def test_a_preview_does_not_take_a_call_through_a_gateway_for_plaintext(m):
    m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
    m.apply(document("PeerAuthentication", "open", "shop", mtls={"mode": "PERMISSIVE"}))
    wait_until("the pod is served", lambda: as_pod(m, "tcp", "echo", 9000, "hi") == "hi")
    wait_until("the gateway has counted it", lambda: m["gate"].metric("istio_tcp_connections_closed_total"))
    everybody = m.control.weft("allow", "*", "shop/echo", "--dry-run").stdout
    assert re.search(r"[1-9]\d* examined, 0 affected", everybody), everybody
    assert "refused: " in m.control.weft("allow", "vm.local/ns/a/sa/b", "shop/echo", "--dry-run").stdout
    m.delete("peerauthentications", "open", "shop")


def test_allow_names_the_accounts_of_a_service_of_the_cluster(m):
    def allow(caller, *flags):
        done = m.control.weft("allow", caller, "shop/web", *flags)
        m.wait_synced()
        assert done.returncode == 0, done
        return done.stdout

    m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
    assert shell(m, IMPORT).returncode == 0
    wait_until("the pod is served", lambda: pod_gets(m) == "200")
    assert "till/till.till.svc.cluster.local" in m.control.weft("allow", "till/till", "shop/web").stderr
    for name in ("till/till.till.svc.cluster.local", "till.till.svc.cluster.local"):
        written = re.findall(r"^\+.* - (.*/sa/.*)", allow(name, "--force"), re.M)
        assert written == ["cluster.local/ns/till/sa/other", "cluster.local/ns/till/sa/cashier"]
        allow("vm.local/ns/till/sa/cashier")
        allow("vm.local/ns/till/sa/cashier", "--remove")  # an account of this mesh with the pod's name
        assert pod_gets(m) == "200"
        allow(name, "--remove")
        assert pod_gets(m) == "403"
    m.delete("authorizationpolicies", "web", "shop")


def test_status_counts_the_calls_of_a_pod_apart_from_those_of_a_host_with_its_account(m):
    def callers():
        edges = m.api("GET", "/v1/traffic")[1]["edges"]
        return {e["from"]["name"] for e in edges if e["to"]["name"] == "web" and e["hour"]["failed"] >= 3}

    def is_reported():
        assert pod_gets(m, "/status/500") == "500"
        if not re.search("NOT OK.*web", status := m.control.weft("status").stdout):
            raise ValueError(status)
        return True

    m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
    namesake = m.host("cashier").settings(network="vms").service("cashier", 8080, namespace="till").join()
    m.wait_service(namesake, "http://web.shop:8080/")
    assert shell(m, IMPORT).returncode == 0
    m.wait_synced()
    wait_until("status names the service", is_reported)
    assert callers() == {"till.till.svc.cluster.local"}
    m.delete("serviceentries", "till-k8s", "till")
    assert [pod_gets(m, "/status/500") for _ in range(8)] == ["500"] * 8
    wait_until("its principal is named", lambda: POD.removeprefix("spiffe://") in callers())


def test_a_change_of_trust_is_refused_for_the_policies_that_it_widens(m):
    def named(*command, text=None):
        done = m.control.weft(*command, text=text)
        found = {name: how for how, name in re.findall(r"(no longer|also) matches .* trust/([\w-]+)", done.stderr)}
        assert done.returncode == (4 if found else 0), done
        return found

    sources = {
        "former-name": {"principals": ["cluster.local/ns/a/sa/b"]},
        "excepted": {"notPrincipals": ["cluster.local/ns/a/*"]},
        "namespace": {"namespaces": ["a"]},
        "account": {"serviceAccounts": ["a/b"]},
        "everybody": {"principals": ["*"]},
        "own": {"principals": ["vm.local/ns/a/sa/b"]},
        "third": {"principals": ["third.test/ns/a/sa/b"]},
        "address": {"ipBlocks": ["10.0.0.0/8"]},
    }
    rules = {name: [{"from": [{"source": source}]}] for name, source in sources.items()}
    m.apply("\n---\n".join(document("AuthorizationPolicy", n, "trust", rules=r) for n, r in rules.items()))
    stored = m.control.weft("get", "meshconfig", "default", "-n", "istio-system", "-o", "yaml").stdout
    stored = re.sub(r" *resourceVersion:.*\n", "", stored)
    assert named("apply", "-f", "-", text=stored) == {}
    wanted = {"former-name": "also"}
    assert named("delete", "meshconfig", "default", "-n", "istio-system") == wanted
    wanted |= {"namespace": "also", "account": "also"}
    assert named("apply", "-f", "-", text=stored.replace("cluster.local", "third.test")) == wanted
    assert named("apply", "-f", "-", text=stored) == {}
    for name in sources:
        m.delete("authorizationpolicies", name, "trust")


def test_a_document_that_shares_nothing_with_the_stored_one_names_what_it_removes(m):
    def warnings(kind, **spec):
        text = document(kind, "default", "istio-system", **spec)
        return m.control.weft("apply", "--dry-run", "-f", "-", text=text).stderr

    network = {"gateways": [{"address": "198.51.100.9", "port": 15443}]}
    assert "removes caCertificates" in warnings("MeshConfig", accessLogFile="/dev/stdout")
    assert "removes k8s" in warnings("MeshNetworks", networks={"other": network})
    assert "removes" not in warnings("MeshNetworks", networks={"other": network, "k8s": network})


def test_a_policy_tells_a_pod_from_a_host_with_its_account(m):
    def allow(domain):
        rules = [{"from": [{"source": {"principals": [f"{domain}/ns/shop/sa/twin"]}}]}]
        policy = {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"rules": rules}}
        done = m.apply(json.dumps({"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", **policy}))
        return twin.http("http://web.shop:8080/").status, "another mesh" in done.stderr + done.stdout

    twin = m.host("twin").settings(network="vms").service("twin", 8080, namespace="shop").join()
    m.wait_service(twin, "http://web.shop:8080/")
    assert allow("vm.local") == (200, False)
    assert allow("cluster.local") == (403, True)
    m.delete("authorizationpolicies", "web", "shop")


def test_each_version_of_the_pods_has_an_endpoint(m):
    pods = [pod("a") for _ in range(3)]
    for one, version in zip(pods, ("v1", "v2", "v1")):
        one["metadata"]["labels"]["version"] = version
    done = m.control.weft("convert", "--cluster", "k8s", "-o", "json", text=listed(service("a", PORTS), *pods))
    assert re.findall(r'"version": ?"(\w+)"', done.stdout) == ["v1", "v2"]
    assert m.control.weft("apply", "--dry-run", "-f", "-", text=done.stdout).returncode == 0


def test_a_large_cluster_is_converted(m):
    """Its services share one namespace and one label, and its text is larger than an apply may be."""
    items = []
    for i in range(600):
        items += [service(f"s{i}", PORTS), *(pod(f"s{i}") for _ in range(10))]
        items[-11]["spec"]["selector"] = {"tier": "all", "app": f"s{i}"}
        for one in items[-10:]:
            one["metadata"]["labels"].update(tier="all", version=f"v{i}")
    done = m.control.weft("convert", "--cluster", "k8s", "-o", "json", text=listed(*items) + " " * (64 << 20))
    assert re.findall(r'"version": ?"(\w+)"', done.stdout) == [f"v{i}" for i in range(600)], done.stderr


def test_a_service_keeps_its_entry_while_it_has_no_pod(m):
    def entry(*items):
        ports = [{"name": "sql", "port": 3306}]
        return m.control.weft("convert", "--cluster", "k8s", text=listed(service("a", ports), *items)).stdout

    def deployment(account):
        head = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a", "namespace": "till"}}
        return {**head, "spec": {"replicas": 0, "template": bare_pod("a", account)}}

    usual = entry(pod("a"))
    assert POD in usual and "protocol: TCP" in usual
    assert entry(deployment("cashier")) == usual
    assert entry(pod("a"), deployment("cashier"), bare_pod("a", "other")) == usual
    assert re.findall("/sa/(.*)", entry(pod("a"), deployment("next"))) == ["cashier", "next"]
    without_sidecar = deployment("next")
    without_sidecar["spec"]["template"]["metadata"]["labels"]["sidecar.istio.io/inject"] = "false"
    assert entry(pod("a"), without_sidecar) == usual and entry(without_sidecar) == ""


def test_a_headless_service_is_converted_like_any_other(m):
    def entry(**spec):
        return m.control.weft("convert", "--cluster", "k8s", text=listed(service("a", PORTS, **spec), pod("a"))).stdout

    assert entry(clusterIP="None") == entry() != ""


def test_pods_in_ambient_mode_get_one_warning_for_their_namespace(m):
    ambient = [pod(name, **{"ambient.istio.io/redirection": "enabled"}) for name in "bc"]
    done = m.control.weft("convert", "--cluster", "k8s", text=listed(service("a", PORTS), pod("a"), *ambient))
    assert done.returncode == 0 and len(re.findall("till use ambient mode.*plaintext", done.stderr)) == 1, done


PRINTED = {
    "clusterIPs": ["10.96.0.9"],
    "internalTrafficPolicy": "Cluster",
    "ipFamilies": ["IPv4"],
    "ipFamilyPolicy": "SingleStack",
    "sessionAffinity": "None",
}
CHOSEN = {
    "clusterIPs": ["10.96.0.9", "fd00::9"],
    "internalTrafficPolicy": "Local",
    "ipFamilies": ["IPv4", "IPv6"],
    "ipFamilyPolicy": "RequireDualStack",
    "sessionAffinity": "ClientIP",
}


def test_the_defaults_of_the_api_server_are_dropped_and_other_values_refused(m):
    def convert(**spec):
        return m.control.weft("convert", "-f", "-", text=json.dumps(service("a", PORTS[1:3], **spec)))

    done = convert(**PRINTED)
    assert done.returncode == 0 and done.stdout == convert().stdout and "sessionAffinity" not in done.stdout, done
    for name, value in [*CHOSEN.items(), ("clusterIPs", ["10.96.0.8"]), ("ipFamilies", "IPv4"), ("ipFamilies", [[]])]:
        done = convert(**{**PRINTED, name: value})
        assert done.returncode == 4 and f"{name} is not supported" in done.stderr, done
    headless = {**CHOSEN, "clusterIP": "None", "clusterIPs": ["None"]}
    assert convert(**{**headless, "internalTrafficPolicy": "Cluster", "sessionAffinity": "None"}).returncode == 0


def test_a_host_calls_pods_by_the_converted_services(m):
    done = shell(m, IMPORT)
    assert (done.returncode, done.stderr) == (0, ""), done
    m.wait_synced()
    vm, name = m["vm"], "till.till.svc.cluster.local"
    assert m.wait_service(vm, f"http://{name}/").body.startswith("spiffe://vm.local/")
    assert vm.tcp(f"{name}:7000", send="hi", until="hi")["got"] == "hi"
    assert vm.tcp(f"{name}:7001", until="hello\n")["got"] == "hello\n"
    explained = m.control.weft("explain", "vm", f"{name}:80").stdout
    assert f"another network through {m['k8s'].ip4}:15443" in explained and re.search("mTLS +yes", explained), explained
    assert m.wait_service(m.host("nowhere").join(), f"http://{name}/").body.startswith("spiffe://vm.local/")

    (m.control.dir / "cluster.json").write_text("")  # as after a failure of kubectl
    assert shell(m, IMPORT).returncode != 0
    assert vm.http(f"http://{name}/").status == 200
    (m.control.dir / "cluster.json").write_text(listed(service("till", PORTS), pod("till", "other")))
    assert shell(m, IMPORT).returncode == 0
    wait_until("a pod with another account is refused", lambda: vm.http(f"http://{name}/").status == 503)


@pytest.mark.parametrize(
    "items, why",
    [
        ([service("a", PORTS)], "selects no pod"),
        ([service("a", PORTS, selector={}), pod("a")], "selects no pod"),
        ([service("a", PORTS, type="ExternalName"), pod("a")], "ExternalName"),
        ([service("a", PORTS[3:]), pod("a")], "no TCP port"),
        ([service("a", PORTS), pod("a", **{"ambient.istio.io/redirection": "enabled"})], "ambient"),
        ([service("a", PORTS), bare_pod("a", "cashier")], "no sidecar"),
        ([pod("a")], "no Service"),
    ],
)
def test_a_service_that_cannot_be_called_is_left_out(m, items, why):
    done = m.control.weft("convert", "--cluster", "k8s", text=listed(*items))
    assert (done.returncode, done.stdout) == (4, "") and why in done.stderr


def test_the_name_of_a_registered_service_is_refused(m):
    text = listed(service("web", PORTS), pod("web")).replace('"till"', '"shop"')
    done = m.control.weft("convert", "--cluster", "k8s", "--domain", "vm.local", "--trust-domain", "x.test", text=text)
    assert "spiffe://x.test/ns/shop/sa/cashier" in done.stdout
    done = m.apply_raw(done.stdout)
    assert done.returncode == 4 and "the cluster k8s" in done.stderr and "registered" in done.stderr


@pytest.mark.parametrize("how", [["--root"], ["--from", "company"]])
def test_the_root_does_not_change_before_the_cluster_can_learn_it(m, how):
    folder = m.control.dir / "company"
    folder.mkdir(exist_ok=True)
    make_certificates(folder)
    for name, source in (("ca-cert.pem", "root.crt"), ("root-cert.pem", "root.crt"), ("ca-key.pem", "root.key")):
        (folder / name).write_text((folder / source).read_text())
    done = m.control.weft("ca", "rotate", *how)
    assert done.returncode == 5 and "calls with cluster.local" in done.stderr, done
    assert not list(m.control.state.rglob("next-root-*"))
    done = m.control.weft("ca", "rotate", *how, "--by-hand")
    assert done.returncode == 0 and "export istio --roots before weft ca next" in done.stderr, done
    assert shell(m, ROOTS).stdout.count("BEGIN CERTIFICATE") == 2
    assert m.control.weft("ca", "back").returncode == 0


def test_a_cluster_with_the_same_trust_domain_needs_time_too(m):
    before = m.control.weft("get", "meshconfig", "default", "-n", "istio-system", "-o", "yaml").stdout
    before = re.sub(r" *resourceVersion:.*\n", "", before)
    m.apply(before.replace("cluster.local", "vm.local"))
    done = m.control.weft("ca", "rotate", "--root")
    m.apply(before)
    assert done.returncode == 5 and "another authority" in done.stderr, done


def test_a_private_service_stays_private_in_both_directions(m):
    def exported(to):
        one = service("echo", PORTS)
        one["metadata"]["annotations"] = {"networking.istio.io/exportTo": to}
        return one

    def convert(to, *flags):
        return m.control.weft(
            "convert", "--cluster", "k8s", "-o", "json", *flags, text=listed(exported(to), pod("echo"))
        )

    assert re.search(r'"exportTo":\s*\[\s*"\.",\s*"shop"', convert(". , shop").stdout)
    for written, read in ((".,*", ["*"]), ("till,.,shop,shop,No_name,", [".", "shop"])):
        assert json.loads(convert(written).stdout)["spec"]["exportTo"] == read
    for written in ("~", "shop,~", "No_name"):
        assert "exported to no namespace" in convert(written).stderr
    assert convert("*", "--trust-domain", "spiffe://cluster.local").returncode == 2

    m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
    private = {**exported("."), "spec": {"selector": {"app": "echo"}, "ports": [{"name": "tcp", "port": 9000}]}}
    private["metadata"]["namespace"] = "shop"
    m.apply(json.dumps(private))
    done = m.control.weft("export", "istio")
    assert done.returncode == 0 and "web.shop" in done.stdout and "echo.shop" not in done.stdout, done


def test_a_gateway_that_is_away_is_exported_only_if_there_is_no_other(m):
    def addresses():
        items = json.loads(m.control.weft("export", "istio", "-o", "json").stdout)["items"]
        return {e["address"] for x in items for e in x["spec"]["endpoints"]}

    m.apply(ROOT / "docs/examples/cross-network-gateway.yaml")
    first, second = m["gate"], m.host("gate2").settings(network="vms")
    second.service("eastwest", None, kind="gateway", label_istio="eastwestgateway").join()
    wait_until("both are listed", lambda: addresses() == {first.ip4, second.ip4})
    assert "--failover" in m.control.weft("export", "istio").stderr
    rules = [x["spec"] for x in exported(m, "--failover") if x["kind"] == "DestinationRule"]
    assert [r["host"] for r in rules] == [x["spec"]["hosts"][0] for x in exported(m)]
    assert rules[0]["trafficPolicy"]["outlierDetection"]["splitExternalLocalOriginErrors"] is True
    assert shell(m, "weft export istio --failover | weft lint -f -").returncode == 0
    second.agent.stop()
    wait_until("one is listed", lambda: addresses() == {first.ip4})
    assert exported(m, "--failover") == exported(m)
    first.agent.stop()
    wait_until("both are listed", lambda: addresses() == {first.ip4, second.ip4})
