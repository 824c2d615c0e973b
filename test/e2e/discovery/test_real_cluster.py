"""docs/guides/kubernetes.md with a real API server, istiod and Envoy, and STRICT mode on both sides.

The commands are read from the guide. test/harness/kube_cluster.py says what is not real.
"""

import collections
import re
import textwrap

import pytest
import yaml
from conftest import APP
from kube_cluster import (
    EAST_WEST,
    NO_CLOUD,
    PASSTHROUGH,
    PORTS,
    SLOW_S,
    Cluster,
    document,
    has_istio,
    istio,
    must,
    start_echo,
    text_of,
)
from mesh import ROOT, Failed, Mesh, wait_until

pytestmark = [pytest.mark.takes_long, pytest.mark.sequential]

GUIDE = (ROOT / "docs/guides/kubernetes.md").read_text()
ROOTS, EXPORT, IMPORT = re.findall(r"^    control# (.*)", GUIDE, re.M)
API, WEB, TILL = "api.shop.svc.vm.local", "web.shop.svc.vm.local", "till.till.svc.cluster.local"
CALLS = {
    "http": "http://{}:80",
    "websocket": "ws://{}:80",
    "grpc": "grpc://{}:7070",
    "tcp": "tcp://{}:9090",
    "server-first": "tcp://{}:9091 --server-first",
    "detected-http": "http://{}:81",
    "detected-http2": "http://{}:81 --http2",
}


def add_gateway(m, name):
    m.host(name).settings(network="vms").service("eastwest", None, kind="gateway", label_istio="eastwestgateway").join()


def add_instance(m, name, version):
    """Istio's echo server as shop/web, and ours as shop/api and, with a greeting, as shop/db."""
    host = m.host(name).settings(network="vms")
    start_echo(host, version)
    for port, number, target in PORTS:
        keys = {"instance": port, "service_port": number, "version": version}
        if port != "plain":
            keys["protocol"] = port.split("-")[0]
        host.service("web", target, file=f"web-{port}", namespace="shop", **keys)
    host.service("api", 8000, namespace="shop", protocol="http").app("api", 8000, APP, NAME=name)
    host.service("db", 3306, namespace="shop").app("db", 3306, APP, MODE="banner")
    host.join(services="shop/web,shop/api,shop/db").settle()


def trust_cluster(k):
    """Add the guide's settings to a MeshConfig that exists, as the guide says."""
    printed = textwrap.dedent(GUIDE[GUIDE.index("    apiVersion") : GUIDE.index("In policies")])
    printed = re.sub(r" +-----BEGIN.*\n +…\n", textwrap.indent(k.root(), " " * 6), printed)
    (k.m.control.dir / "cluster.yaml").write_text(printed.replace("198.51.100.9", k.pod(EAST_WEST).ip4))
    k.m.apply(text_of(document("MeshConfig", "default", "istio-system", connectTimeout="9s")))
    must(k.sh(re.search(r"`(weft apply .*? --partial)`", GUIDE)[1]))
    assert "connectTimeout" in must(k.sh("weft get meshconfig default -n istio-system -o yaml"))


@pytest.fixture(scope="module")
def kubernetes():
    with Mesh() as m:
        m.server("control", "--domain", "vm.local", "--trust-domain", "vm.local")
        yield Cluster(m)


@pytest.fixture(scope="module")
def k(kubernetes):
    """The cluster after the guide's three steps."""
    if not has_istio():
        pytest.skip("no Istio: calls between pods and hosts need ISTIO_BIN_DIR and ENVOY_BIN")
    set_up(kubernetes)
    connect(kubernetes)
    return kubernetes


def set_up(k):
    """Start the hosts, and Istio with weft's root."""
    m = k.m
    add_gateway(m, "gate")
    m.apply(PASSTHROUGH)
    add_instance(m, "web1", "v1")
    add_instance(m, "web2", "v2")
    m.host("desk").settings(network="vms").service("desk", 8080, namespace="shop").join().settle()
    must(k.sh("weft secure"))
    roots = k.sh(ROOTS)
    assert "ISTIO_MULTIROOT_MESH=true" in roots.stderr and "PROXY_CONFIG_XDS_AGENT=true" in roots.stderr
    k.mesh_config.update(yaml.safe_load(must(roots)))
    k.mesh_config["defaultConfig"]["proxyMetadata"]["PROXY_CONFIG_XDS_AGENT"] = "true"
    k.istiod_env["ISTIO_MULTIROOT_MESH"] = "true"
    k.start_istio()
    k.add_namespace("till")
    k.add_namespace("shop")
    k.deploy("till", "till", "v1")
    k.deploy("till", "till", "v2")
    k.run_pods()


def connect(k):
    trust_cluster(k)
    repeat_steps(k)
    k.m.wait_service(k.pod("till"), f"http://{WEB}/", SLOW_S)
    k.m.wait_service(k.m["desk"], f"http://{TILL}/", SLOW_S)


def repeat_steps(k):
    must(k.sh(EXPORT))
    must(k.sh(IMPORT))
    k.m.wait_synced()


def answers(host, url, count=20):
    """Who has answered on four connections, or with which status."""

    def name(answer):
        return "".join(re.search(r'Cluster=(\w+(?:-v\d)?)|"app": "(\w+)"', answer.body).groups(""))

    return collections.Counter(name(a) if a.status == 200 else a.status for a in host.many(url, count))


def wait_answers(host, url, *wanted):
    def probe():
        if set(seen := answers(host, url)) != set(wanted):
            raise Failed(str(seen))
        return True

    wait_until(f"{host.name} gets {wanted} from {url}", probe, 60, 0.5)


def greeting(pod):
    return pod.tcp("db.shop.svc.vm.local:3306", until="\n").get("got", "")


@pytest.mark.parametrize("spec", [{}, {"clusterIP": "None"}, {"clusterIP": "None", "selector": None}])
def test_a_service_applies_as_the_api_server_prints_it(kubernetes, spec):
    ports = [{"name": "http", "port": 80, "targetPort": 8080}]
    kubernetes.apply(document("Service", "moved", "default", **{"selector": {"app": "moved"}, "ports": ports, **spec}))
    for through in ("", "weft convert -f - |"):
        must(kubernetes.sh(f"kubectl get service moved -o yaml | {through} weft apply -f -"))
    must(kubernetes.sh("kubectl delete service moved && weft delete service moved"))


def test_istio_accepts_the_export(k):
    must(k.sh("weft export istio | istioctl validate -f -"))


@pytest.mark.parametrize("kind", CALLS)
def test_calls_work_in_both_directions(k, kind):
    for caller, name in ((k.pod("till"), WEB), (k.m["desk"], TILL), (k.pod("till"), TILL)):
        done = caller.run(istio("client"), *CALLS[kind].format(name).split(), "--timeout", "30s", env=NO_CLOUD)
        assert "Cluster=" in must(done)


def test_the_greeting_of_mysql_arrives_without_a_declared_protocol(k):
    assert greeting(k.pod("till")).startswith("220")


def test_subsets_work_in_both_directions(k):
    def subsets(host, ns):
        route = [{"route": [{"destination": {"host": host, "subset": "v2"}}]}]
        versions = [{"name": v, "labels": {"version": v}} for v in ("v1", "v2")]
        return (
            document("DestinationRule", "versions", ns, host=host, subsets=versions),
            document("VirtualService", "versions", ns, hosts=[host], http=route),
        )

    rules = [*subsets(WEB, "shop"), *subsets(TILL, "till")]
    k.m.apply(text_of(*rules))
    k.apply(*rules)
    wait_answers(k.pod("till"), f"http://{WEB}/", "web2")
    wait_answers(k.m["desk"], f"http://{TILL}/", "till-v2")
    must(k.sh("kubectl delete -f -", text_of(*rules)))
    must(k.sh("weft delete -f -", text_of(*rules[::-1])))
    wait_answers(k.pod("till"), f"http://{WEB}/", "web1", "web2")


def test_policies_tell_the_trust_domains_apart(k):
    def only(principal, app, ns):
        rules = [{"from": [{"source": {"principals": [principal]}}]}]
        return document("AuthorizationPolicy", app, ns, selector={"matchLabels": {"app": app}}, rules=rules)

    for domain, for_pod, for_host in (("cluster.local", 200, 403), ("vm.local", 403, 200)):
        k.m.apply(text_of(only(f"{domain}/ns/till/sa/till", "web", "shop")))
        k.apply(only(f"{domain}/ns/shop/sa/desk", "till", "till"))
        assert k.pod("till").http(f"http://{WEB}/").status == for_pod
        k.m.wait_service(k.m["desk"], f"http://{TILL}/", 60, lambda a, status=for_host: a.status == status)
    assert k.m["web1"].http(f"http://{TILL}/").status == 403
    k.m.delete("authorizationpolicies", "web", "shop")
    must(k.sh("kubectl delete authorizationpolicy till -n till"))


def test_allow_admits_a_pod(k):
    must(k.sh("weft allow shop/desk shop/web --force --wait"))
    assert k.pod("till").http(f"http://{WEB}/").status == 403
    must(k.sh(re.search(r"`(weft allow .*?)`", GUIDE)[1] + " --wait"))
    assert k.pod("till").http(f"http://{WEB}/").status == 200
    k.m.delete("authorizationpolicies", "web", "shop")


def test_a_pod_loses_no_request_when_an_instance_crashes(k):
    pod, url = k.pod("till"), f"http://{API}:8000/"
    for out, other in (("web1", "web2"), ("web2", "web1")):
        wait_answers(pod, url, "web1", "web2")
        pod.many(f"{url}delay/0.3", 8, threads=8)  # the sidecar keeps these connections
        k.m[out].apps["api"].kill()
        assert answers(pod, url, 40) == {other: 40}
        k.m[out].app("api", 8000, APP, NAME=out)


def test_status_reports_the_failed_calls_of_a_pod(k):
    def is_reported():
        assert answers(k.pod("till"), f"http://{API}:8000/status/500") == {500: 20}
        return re.search("NOT OK.*api", k.sh("weft status").stdout)

    wait_until("status names the service", is_reported, 60, 2)


def test_a_pod_leaves_a_gateway_that_is_down(k):
    pod = k.pod("till")
    add_gateway(k.m, "spare")
    k.m["spare"].settle()
    repeat_steps(k)

    def is_used():
        return greeting(pod) and k.m["spare"].metric("istio_tcp_connections_opened_total") > 0

    wait_until("the pod uses both", is_used, 60)
    k.m["spare"].agent.stop()
    assert sum(not greeting(pod) for _ in range(40)) <= 2
    wait_answers(pod, f"http://{WEB}/", "web1", "web2")
    repeat_steps(k)


def test_hosts_call_a_headless_service_and_the_pods_of_the_next_rollout(k):
    ports = [{"name": "http", "port": 8080}]
    k.apply(document("Service", "headless", "till", selector={"app": "till"}, clusterIP="None", ports=ports))
    must(k.sh("kubectl rollout pause deployment till-v1 -n till"))
    k.deploy("till", "till", "v1", account="next")
    repeat_steps(k)
    wait_answers(k.m["desk"], "http://headless.till.svc.cluster.local:8080/", "till-v1", "till-v2")
    must(k.sh("kubectl rollout resume deployment till-v1 -n till && kubectl delete deployment till-v2 -n till"))
    k.run_pods()
    assert [p["spec"]["serviceAccountName"] for p in k.get("pods -n till")["items"]] == ["next"]
    wait_answers(k.m["desk"], f"http://{TILL}/", "till-v1")
