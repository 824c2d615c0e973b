"""The files of docs/examples do what their comments say. test_guides.py runs those that a guide applies."""

import re

import pytest
import yaml
from conftest import APP
from mesh import ROOT, Mesh, wait_until

EXAMPLES = ROOT / "docs/examples"
WEB = "http://web:8080"


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        for name, version in (("web", "v1"), ("web2", "v2")):
            m.host(name).app(name, 8080, APP, NAME=name).service("web", 8080, protocol="http", version=version).join()
        m.host("shop").join()
        m.host("legacy").app("legacy", 8080, APP, NAME="legacy")
        m.wait_apps(m["shop"], WEB, "web", "web2")
        yield m


@pytest.fixture
def m(mesh):
    yield mesh
    mesh.clear()


def apply(m, *names):
    for name in names:
        m.apply((EXAMPLES / name).read_text().replace("10.0.0.30", m["legacy"].ip4))


def test_headers_of_a_request_are_set_and_removed(m):
    apply(m, "web-headers.yaml")
    seen = m["shop"].http(WEB, headers={"x-debug": "1", "x-kept": "1"}).body.lower()
    assert "production" in seen and "x-kept" in seen and "x-debug" not in seen


def test_a_delay_is_injected(m):
    apply(m, "web-faults.yaml")
    answer = m["shop"].http(WEB, headers={"x-test": "delay"})
    assert answer.status == 200 and answer.ms >= 900


def test_version_2_gets_copies_and_answers_nobody(m):
    apply(m, "web-subsets.yaml", "web-mirror.yaml")
    before = m["web2"].metric("istio_requests_total")
    assert {answer.json()["app"] for answer in m["shop"].many(WEB, 10, threads=1)} == {"web"}
    wait_until("the copies arrive", lambda: m["web2"].metric("istio_requests_total") >= before + 10)


def test_the_circuit_breaker_refuses_requests_beyond_its_limit(m):
    apply(m, "web-circuit-breaker.yaml")
    assert {answer.status for answer in m["shop"].many(f"{WEB}/delay/0.1", 10, threads=10)} == {200}
    load = m["shop"].load(f"{WEB}/delay/2", threads=30)
    try:
        refusal = m.wait_service(m["shop"], WEB, good=lambda answer: answer.status == 503)
    finally:
        load.stop()
    assert refusal.headers["x-envoy-overloaded"] == "true"


def test_a_service_gives_workloads_a_further_name(m):
    apply(m, "storefront.yaml")
    m.wait_apps(m["shop"], "http://storefront/", "web", "web2")
    m.delete("service", "storefront")


def test_a_workload_entry_is_an_endpoint(m):
    apply(m, "legacy-entry.yaml")
    m.wait_apps(m["shop"], "http://legacy.internal/", "legacy")


def test_telemetry_adds_a_label(m):
    apply(m, "telemetry.yaml")
    assert m["shop"].http(WEB, method="PUT", body="x").status == 200
    wait_until("the label appears", lambda: m["shop"].metric("istio_requests_total", method="PUT") == 1)


def test_a_sidecar_hides_the_services_of_other_namespaces(m):
    other = (EXAMPLES / "storefront.yaml").read_text().replace("{name: storefront}", "{name: till, namespace: store}")
    m.apply(other)
    m.wait_service(m["shop"], "http://till.store/", good=lambda answer: answer.status == 503)
    apply(m, "own-namespace.yaml")
    m.wait_service(m["shop"], "http://till.store/", good=lambda answer: answer.is_refused)
    assert m["shop"].http(WEB).status == 200
    m.delete("service", "till", "store")


def test_a_workload_group_gives_a_host_its_port(m):
    apply(m, "reports-group.yaml")
    m.host("reports").app("reports", 8080, APP, NAME="reports").service("reports", 0, kind="group").join()
    m.wait_apps(m["shop"], "http://reports:8080/", "reports")


def test_the_gateway_serves_https_and_redirects_to_it(m):
    edge = m.host("edge").service("edge", 0, kind="gateway", label_istio="ingressgateway").join()
    m.control.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=www.example.com "
        "-addext subjectAltName=DNS:www.example.com -keyout www.key -out www.crt"
    )
    m.control.weft("credential", "create", "www-example-com", "--cert", "www.crt", "--key", "www.key")
    apply(m, "https-gateway.yaml")
    ports = [word for port in (80, 443) for word in ("--resolve", f"www.example.com:{port}:{edge.ip4}")]
    flags = ["-kL", *ports, "-o", "/dev/null", "-w", "%{http_code} %{url_effective}", "http://www.example.com/"]
    wait_until("the site answers", lambda: m["legacy"].curl(*flags).stdout == "200 https://www.example.com/")


def test_the_gateway_inner_serves_each_kind_of_route(m):
    inner = m.host("inner").service("inner", 0, kind="gateway").join()
    m.host("stock").app("stock", 8080, APP, NAME="stock").service("stock", 8080, namespace="depot").join()
    vault = m.host("vault").service("vault", 8200, protocol="tcp")
    key, cert = vault.dir / "vault.key", vault.dir / "vault.crt"
    vault.run(f"openssl req -x509 -newkey ed25519 -nodes -subj /CN=vault.example.com -keyout {key} -out {cert}")
    vault.start("vault", "openssl", "s_server", "-www", "-accept", 8200, "-key", key, "-cert", cert)
    vault.join()

    def answers(url, port, text, *more):
        flags = [*more, "-k", "-w", " %{http_code}", "--connect-to", f"::{inner.ip4}:{port}", url]
        wait_until(f"{url} answers {text}", lambda: re.search(text, m["legacy"].curl(*flags).stdout, re.S))

    files = [file.name for file in EXAMPLES.glob("inner-*.yaml")]
    apply(m, *files)
    answers("http://inner.example.com/web", 80, '"web2?".* 200$')
    grpc = "-H", "content-type: application/grpc"
    answers("http://till.example.com/shop.Till/Pay", 80, '"web2?".* 200$', *grpc)
    answers("http://till.example.com/shop.Till/Pay", 80, " 404$")
    answers("http://till.example.com/shop.Till/Refund", 80, "grpc-status: 12", "-i", *grpc)
    answers("https://vault.example.com/", 443, "s_server.* 200$")
    answers("https://any.example.com/", 9000, "s_server.* 200$")
    answers("http://inner.example.com/stock", 80, " 500$")
    apply(m, "stock-grant.yaml")
    answers("http://inner.example.com/stock", 80, '"stock".* 200$')
    for name in (*files, "stock-grant.yaml"):
        assert m.control.weft("delete", "-f", str(EXAMPLES / name)).returncode == 0


def test_the_page_of_each_kind_begins_with_an_example_that_the_server_accepts(m):
    kinds = re.findall(r"^\| \[(\w+)\]\((\w+\.md)\)", (ROOT / "docs/reference/README.md").read_text(), re.M)
    assert len(kinds) >= 20
    apply(m, "web-subsets.yaml")
    for kind, page in kinds:
        opening = (ROOT / "docs/reference" / page).read_text().split("\n## ")[0]
        file = EXAMPLES / re.search(r"```yaml\n# (\S+)", opening)[1]
        assert kind.removeprefix("Kubernetes") in [
            document["kind"] for document in yaml.safe_load_all(file.read_text())
        ]
        done = m.control.weft("apply", "--dry-run", "-f", str(file))
        assert done.returncode == 0, f"{file.name}: {done.stdout}{done.stderr}"
