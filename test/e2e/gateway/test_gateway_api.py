"""Documents of the Kubernetes Gateway API in a server: what is served, what is shown, and what a team may do."""

import json
import re
import time

import pytest
from conftest import APP
from fixtures.gateway_routes import GROUP, document, gateway, listener, reference, route, rule, service
from mesh import PYTHON, Mesh, wait_until
from sites import self_signed

INVALID = 4
CONFLICT = 5
DENIED = 6
SHARED = "infra/shared"
BY_LABEL = {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"public": "yes"}}}}
FOR_ALL = {"namespaces": {"from": "All"}}
OPEN = gateway(SHARED, listener(allowedRoutes=FOR_ALL))
SHOP = route("shop/site", SHARED, "shop.test")
BORROWER = {"group": GROUP, "kind": "Gateway", "namespace": "infra"}
LENDS = document("ReferenceGrant", "bank/lends", {"from": [BORROWER], "to": [{"group": "", "kind": "Secret"}]})
TWO_RULES = f"""# the shop
apiVersion: {GROUP}/v1
kind: HTTPRoute
metadata: {{name: site, namespace: shop}}
spec:
  parentRefs: [{{name: shared, namespace: infra}}]
  hostnames: [shop.test]
  rules:
  - backendRefs: [{{name: web, port: 8080}}]
  - matches: [{{path: {{value: /old}}}}]
    filters: [{{type: RequestRedirect, requestRedirect: {{hostname: old.test}}}}]
"""


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        for team in ("shop", "bank"):
            m.host(team).service("web", 8080, protocol="http", namespace=team).app("web", 8080, APP, NAME=team).join()
        m.host("edge").service("shared", 0, kind="gateway", namespace="infra").join(services=SHARED)
        m.editors = {
            team: m.api("POST", "/v1/operators", {"name": team, "role": "edit", "namespaces": [team]})[1]["token"]
            for team in ("shop", "bank")
        }
        yield m


@pytest.fixture
def m(mesh):
    before = mesh.revision()
    yield mesh
    weft(mesh, "rollback", before, "--open-access")
    mesh.wait_synced()


def weft(m, *words, code=0, team=None, **more):
    """All that the command prints, which never names a derived document."""
    done = m.control.weft(*words, env={"WEFT_TOKEN": m.editors[team]} if team else None, **more)
    said = done.stdout + done.stderr
    assert done.returncode == code and "derived-" not in said, said
    return said


def apply(m, *documents, flags=(), **more):
    said = weft(m, "apply", "-f", "-", *flags, text="\n---\n".join(map(json.dumps, documents)), **more)
    m.wait_synced()
    return said


def refusal(m, team, *documents):
    said = apply(m, *documents, team=team, code=DENIED)
    assert "WEFT1701" in said
    return said


def namespace(name, **labels):
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}


def expect(m, host, path, wanted):
    """`wanted` is the program that answers, or else the status."""

    def is_so():
        answer = m.control.http(f"http://{m['edge'].ip4}{path}", headers={"host": host})
        return (answer.json()["app"] if answer.status == 200 else answer.status) == wanted

    wait_until(f"{host}{path} gives {wanted}", is_so)


def conditions(part):
    return {c["type"]: c["reason"] for c in part["conditions"]}


def status(m, kind, name):
    ns, name = name.split("/")
    return m.api("GET", f"/v1/namespaces/{ns}/{kind}/{name}")[1]["status"]


@pytest.mark.with_envoy
def test_a_route_is_served_as_far_as_policies_and_grants_allow(m):
    spec = {
        "targetRefs": [{"group": GROUP, "kind": "Gateway", "name": "shared"}],
        "action": "DENY",
        "rules": [{"to": [{"operation": {"paths": ["/admin"]}}]}],
    }
    policy = {**document("AuthorizationPolicy", "infra/admin", spec), "apiVersion": "security.istio.io/v1"}
    spec = {
        "from": [{"group": GROUP, "kind": "HTTPRoute", "namespace": "shop"}],
        "to": [{"group": "", "kind": "Service"}],
    }
    grant = document("ReferenceGrant", "bank/shop", spec)
    apply(m, OPEN, policy, grant, route("shop/site", SHARED, "shop.test", rule(), rule("bank/web", "/pay")))
    for path, wanted in (("/", "shop"), ("/pay/7", "bank"), ("/payday", "shop"), ("/admin", 403)):
        expect(m, "shop.test", path, wanted)
    expect(m, "other.test", "/", 404)
    assert "RefNotPermitted" in weft(m, "delete", "referencegrant/shop", "-n", "bank")
    expect(m, "shop.test", "/pay/7", 500)


def test_a_route_for_a_service_applies_to_the_callers_of_the_team_that_wrote_it(m):
    apply(m, route("shop/detour", service("bank/web"), ""), team="shop")
    m.wait_apps(m["shop"], "http://web.bank:8080/", "shop")
    m.wait_apps(m["bank"], "http://web.bank:8080/", "bank")


def test_only_what_was_applied_is_listed_and_a_restarted_server_derives_the_rest(m):
    apply(m, OPEN, SHOP)
    assert weft(m, "get", "all", "-A", "-o", "name").split() == ["HTTPRoute/site", "KubernetesGateway/shared"]
    assert "KubernetesGateway" in weft(m, "get", "all", "-A")
    assert "weft get gtw" in weft(m, "get", "gateways", "-n", "infra")
    assert "weft get gtw" not in weft(m, "get", "gateways", "-n", "shop")
    assert "HTTPRoute shop/site" in weft(m, "describe", "service", "web", "-n", "shop")
    assert "KubernetesGateway infra/shared" in weft(m, "describe", "service", "shared", "-n", "infra")
    assert "Programmed" in weft(m, "describe", "gtw/shared", "-n", "infra")
    revision = m.revision()
    weft(m, "apply", "-f", "-", text=weft(m, "get", "all", "-A", "-o", "yaml"))
    assert m.revision() == revision
    m.server_process.stop()
    m.start_server()
    apply(m, route("bank/site", SHARED, "bank.test"))
    expect(m, "bank.test", "/", "bank")
    expect(m, "shop.test", "/", "shop")
    weft(m, "analyze")


def test_the_status_follows_the_mesh(m):
    secure = listener(443, "HTTPS", tls={"certificateRefs": [{"name": "absent"}]})
    lost = route("shop/lost", SHARED, "lost.test", rule("nobody"))
    apply(m, SHOP, lost, gateway("infra/idle", listener()))
    assert conditions(status(m, "httproute", "shop/site")["parents"][0])["Accepted"] == "NoMatchingParent"
    apply(m, gateway(SHARED, listener(allowedRoutes=FOR_ALL), secure))
    shared = status(m, "gtw", SHARED)
    assert shared["addresses"] == [{"type": "IPAddress", "value": m["edge"].ip4}]
    assert [(x["attachedRoutes"], conditions(x)["ResolvedRefs"]) for x in shared["listeners"]] == [
        (2, "ResolvedRefs"),
        (0, "InvalidCertificateRef"),
    ]
    rows = [line.split() for kind in ("gtw", "httproutes") for line in weft(m, "get", kind, "-A").splitlines()[1:]]
    assert {row[2]: row[-2] for row in rows} == {
        "idle": "AddressNotAssigned",
        "shared": "InvalidCertificateRef",
        "lost": "BackendNotFound",
        "site": "Accepted",
    }


def shown(m, name):
    """The name of the certificate that a client gets for this server name, or nothing."""
    done = m.control.curl("-kv", "--resolve", f"{name}:443:{m['edge'].ip4}", f"https://{name}/")
    return "".join(re.findall(r"subject: CN ?= ?(\S+)", done.stderr))


def credential(m, ns, name, hosts, **more):
    self_signed(m.control, name, *hosts.split())
    return weft(m, "credential", "create", name, "-n", ns, "--cert", f"{name}.pem", "--key", f"{name}.key", **more)


@pytest.mark.with_envoy
def test_the_redirect_of_the_platform_goes_before_the_route_of_a_team(m):
    credential(m, "infra", "all", "*.test")
    teams = {"allowedRoutes": {"namespaces": {"from": "All"}}}
    secure = listener(443, "HTTPS", tls={"certificateRefs": [{"name": "all"}]}, **teams)
    apply(m, gateway(SHARED, listener(**teams), secure))
    apply(m, route("shop/site", SHARED, "shop.test"), team="shop")
    expect(m, "shop.test", "/", "shop")
    moved = {"filters": [{"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}]}
    apply(m, route("infra/moved", reference(SHARED, sectionName="p80"), "", moved))
    expect(m, "shop.test", "/", 302)
    assert "warning" not in apply(m, route("bank/site", SHARED, "bank.test"), team="bank")
    flags = ("-kL", "-w", " %{url_effective}", "-H", "x-forwarded-proto: https", "--connect-to", f"::{m['edge'].ip4}:")
    assert m.control.curl(*flags, "http://bank.test/").stdout.endswith(" https://bank.test/")
    apply(m, route("bank/site", reference(SHARED, sectionName="p80"), "bank.test"), team="bank")
    expect(m, "bank.test", "/", "bank")


@pytest.mark.with_envoy
def test_a_listener_chooses_among_its_own_and_lent_certificates(m):
    for name, host in {"first": "first.test", "wild": "*.sub.test", "exact": "a.sub.test"}.items():
        credential(m, "infra", name, host)
    credential(m, "bank", "lent", "bank.test")
    refs = [*({"name": name} for name in ("absent", "first", "wild", "exact")), {"name": "lent", "namespace": "bank"}]
    assert "RefNotPermitted" in apply(m, gateway(SHARED, listener(443, "HTTPS", tls={"certificateRefs": refs})))
    wanted = {"first.test": "first.test", "b.sub.test": "*.sub.test", "a.sub.test": "a.sub.test"}
    wait_until("each name has its certificate", lambda: {name: shown(m, name) for name in wanted} == wanted)
    assert shown(m, "bank.test") == "first.test"
    assert conditions(status(m, "gtw", SHARED))["Programmed"] == "Programmed"
    apply(m, LENDS, team="bank")
    wait_until("the certificate is lent", lambda: shown(m, "bank.test") == "bank.test")
    tls = {"mode": "SIMPLE", "credentialName": "kubernetes-gateway://bank/lent"}
    server = {"port": {"number": 444, "name": "s", "protocol": "HTTPS"}, "hosts": ["bank.test"], "tls": tls}
    thief = {**document("Gateway", "shop/thief", {"servers": [server]}), "apiVersion": "networking.istio.io/v1"}
    assert "Credential of another namespace" in apply(m, thief, code=INVALID)
    assert "RefNotPermitted" in weft(m, "delete", "referencegrant", "lends", "-n", "bank")
    wait_until("the certificate is taken back", lambda: shown(m, "bank.test") == "first.test")


def test_a_lent_certificate_gains_no_host_of_another_team(m):
    refs = [{"name": "lent", "namespace": "bank"}]
    edge = gateway(SHARED, listener(443, "HTTPS", tls={"certificateRefs": refs}, allowedRoutes=FOR_ALL))
    own = route("bank/site", SHARED, "bank.wide.test")
    apply(m, edge, own, route("shop/site", SHARED, "shop.sub.test *.wide.test"))
    for name in "shop.sub.test", "SHOP.sub.test", "*.sub.test", "a.wide.test":
        assert "in use by another" in credential(m, "bank", "lent", f"bank.test {name}", team="bank", code=DENIED)
    credential(m, "bank", "lent", "bank.test bank.wide.test", team="bank")
    credential(m, "bank", "unlent", "shop.sub.test", team="bank")
    for team in None, "bank":  # the team renews what an administrator has given
        credential(m, "bank", "lent", "bank.test shop.sub.test", team=team)


@pytest.mark.with_envoy
def test_a_certificate_that_expires_gives_way_to_a_valid_one(m):
    credential(m, "infra", "wild", "*.sub.test")
    self_signed(m.control, "old", "a.sub.test")
    config = "[ca]\ndefault_ca=c\n[c]\ndatabase=old.db\nnew_certs_dir=.\nrand_serial=yes\ndefault_md=sha256\npolicy=p\n"
    (m.control.dir / "old.cnf").write_text(f"{config}copy_extensions=copy\n[p]\ncommonName=supplied\n")
    (m.control.dir / "old.db").write_text("")
    end = time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + 6))
    made = m.control.run(
        "openssl req -new -key old.key -subj /CN=a.sub.test -addext subjectAltName=DNS:a.sub.test -out old.csr && "
        f"openssl ca -batch -config old.cnf -selfsign -keyfile old.key -in old.csr -enddate {end} -notext -out old.pem"
    )
    assert made.returncode == 0, made.stderr
    weft(m, "credential", "create", "old", "-n", "infra", "--cert", "old.pem", "--key", "old.key")
    apply(m, gateway(SHARED, listener(443, "HTTPS", tls={"certificateRefs": [{"name": "old"}, {"name": "wild"}]})))
    wait_until("the wildcard is shown", lambda: shown(m, "a.sub.test") == "*.sub.test")


@pytest.mark.parametrize("labels", [{"exposure": "public"}, {"istio.io/gateway-name": "shared"}])
def test_a_policy_that_selects_the_pods_of_a_gateway_is_refused(m, labels):
    edge = {**OPEN, "metadata": {**OPEN["metadata"], "labels": {"exposure": "public"}}}
    spec = {"selector": {"matchLabels": labels}, "action": "DENY", "rules": [{}]}
    deny = {**document("AuthorizationPolicy", "infra/deny", spec), "apiVersion": "security.istio.io/v1"}
    assert "do not get its labels" in apply(m, edge, deny, code=INVALID)


def test_a_lender_does_not_choose_the_clients(m):
    for ns, name in ("bank", "lender"), ("infra", "owner"):
        self_signed(m.control, name, f"{name}.test")
        files = ["--cert", f"{name}.pem", "--key", f"{name}.key", "--ca", f"{name}.pem"]
        weft(m, "credential", "create", name, "-n", ns, *files)
    tls = {
        "certificateRefs": [{"name": "lender", "namespace": "bank"}, {"name": "owner"}],
        "options": {"gateway.istio.io/tls-terminate-mode": "MUTUAL"},
    }
    edge = gateway(SHARED, listener(443, "HTTPS", tls=tls, allowedRoutes=FOR_ALL))
    assert "warning" not in apply(m, edge, LENDS, SHOP)

    def admits(client):
        files = ["--cert", f"{client}.pem", "--key", f"{client}.key"]
        to = ["--resolve", f"shop.test:443:{m['edge'].ip4}", "https://shop.test/"]
        return m.control.curl("-kf", *files, *to).returncode == 0

    assert (admits("owner"), admits("lender")) == (True, False)


@pytest.mark.with_envoy
def test_the_conditions_and_weft_status_say_what_fails(m):
    def listeners():
        return [conditions(x)["Accepted"] for x in status(m, "gtw", SHARED)["listeners"]]

    def problems():
        found = m.api("GET", "/v1/status")[1]
        return [text for text, code in zip(found["problems"], found["problemCodes"]) if code == "gateway-down"]

    apply(m, OPEN, SHOP)
    assert problems() == []
    apply(m, route("shop/site", SHARED, "shop.test", rule(port=81)))
    assert conditions(status(m, "httproute", "shop/site")["parents"][0])["ResolvedRefs"] == "BackendNotFound"
    assert "has no port 81" in problems()[0]
    server = {"port": {"number": 8443, "name": "tcp", "protocol": "TCP"}, "hosts": ["*"]}
    older = document("Gateway", "infra/ancient", {"selector": {"app": "shared"}, "servers": [server]})
    apply(m, {**older, "apiVersion": "networking.istio.io/v1"}, SHOP)
    weft(m, "delete", "gtw", "shared", "-n", "infra")
    apply(m, gateway(SHARED, listener(allowedRoutes=FOR_ALL), listener(8443)))
    wait_until("the second listener is left out", lambda: listeners() == ["Accepted", "UnsupportedValue"])
    assert "another protocol" in problems()[0]


def test_explain_and_dry_runs_name_the_route_and_its_line(m):
    apply(m, OPEN)
    assert m.apply_raw(TWO_RULES, "shop.yaml").returncode == 0
    expect(m, "shop.test", "/", "shop")
    for path, place in (("/", "rule 1 (shop.yaml:9)"), ("/old/a", "rule 2 (shop.yaml:10)")):
        assert f"HTTPRoute shop/site, {place}" in weft(m, "explain", "edge", f"http://shop.test{path}")
    revision = m.revision()
    changed = route("shop/site", SHARED, "shop.test", rule("bank/web"))
    said = wait_until(
        "the call is counted", lambda: (text := apply(m, changed, flags=["--dry-run"])).count("500") and text
    )
    assert "edge" in said and "HTTPRoute shop/site" in said and m.revision() == revision


@pytest.mark.parametrize("kinds", ["all", "HTTPRoute"])
def test_a_file_of_skipped_routes_is_refused_with_advice(m, kinds):
    assert "weft now supports this kind" in apply(m, SHOP, flags=["--skip-kinds", kinds], code=4)


def test_history_rollback_and_pruning(m):
    apply(m, OPEN, SHOP, flags=["--owner", "git"])
    first = m.revision()
    assert "deleted" not in apply(m, OPEN, flags=["--owner", "git", "--prune", "--skip-kinds", "HTTPRoute"])
    assert "HTTPRoute/site deleted" in apply(m, OPEN, flags=["--owner", "git", "--prune"])
    expect(m, "shop.test", "/", 404)
    weft(m, "delete", "gtw/shared", "-n", "infra")
    expect(m, "shop.test", "/", 0)
    assert weft(m, "history", "gtw/shared", "-n", "infra").count("revision ") >= 2
    weft(m, "rollback", first, "--open-access")
    expect(m, "shop.test", "/", "shop")


def test_a_team_cannot_admit_itself(m):
    selective = gateway(SHARED, listener(allowedRoutes=BY_LABEL))
    said = apply(m, namespace("shop", public="yes"), namespace("bank"), selective)
    assert "namespaces that its selectors admit (1): shop\n" in said
    apply(m, SHOP, team="shop")
    expect(m, "shop.test", "/", "shop")
    assert "WEFT2119" in apply(m, route("bank/site", SHARED, "bank.test"), team="bank")
    assert "the label public" in refusal(m, "bank", namespace("bank", public="yes"))
    assert "the label public" in refusal(m, "shop", namespace("shop", public="no"))
    assert "the label public" in refusal(m, "shop", namespace("shop"))
    assert "the label public" in weft(m, "delete", "namespace/shop", team="shop", code=DENIED)
    apply(m, namespace("shop", public="yes", colour="red"), team="shop")
    expect(m, "bank.test", "/", 404)


def test_a_selector_by_name_admits_a_namespace_without_documents_and_no_other(m):
    name = {"kubernetes.io/metadata.name": "shop"}
    apply(m, namespace("bank", **name), team="bank")
    allowed = {"namespaces": {"from": "Selector", "selector": {"matchLabels": name}}}
    assert "admit (1): shop\n" in apply(m, gateway(SHARED, listener(allowedRoutes=allowed)))


def test_the_problems_of_hosts_name_the_gateway_that_was_applied(m):
    squatter = m["edge"].start("squatter", PYTHON, "-m", "http.server", 8081)
    wait_until("the port is taken", lambda: m["edge"].listens(8081))
    apply(m, gateway(SHARED, listener(8081)))
    wait_until("it is named", lambda: f'"KubernetesGateway {SHARED}"' in json.dumps(m.api("GET", "/v1/status")[1]))
    squatter.stop()


def test_a_team_cannot_take_the_host_or_path_of_another(m):
    apply(m, OPEN)
    apply(m, route("bank/site", SHARED, "bank.test *.bank.test"))
    apply(m, SHOP, team="shop")
    for name in ("shop/site", "shop/other"):
        for host in ("bank.test", "www.bank.test"):
            assert f"the host {host}" in refusal(m, "shop", route(name, SHARED, host, rule(path="/login")))
    assert "spec.hostnames" in refusal(m, "shop", route("shop/other", SHARED, ""))
    wildcard = route("shop/other", SHARED, "*.test", rule(path="/login"))
    assert "is a wildcard" in refusal(m, "shop", wildcard)
    apply(m, wildcard)
    expect(m, "bank.test", "/login", "bank")


def test_a_team_cannot_take_a_host_that_documents_of_istio_serve_at_the_same_gateway(m):
    servers = [{"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": ["bank.test", "bank/idle.test"]}]
    routes = {
        "hosts": ["bank.test"],
        "gateways": ["infra/old"],
        "http": [{"route": [{"destination": {"host": "web"}}]}],
    }
    old = document("Gateway", "infra/old", {"selector": {"app": "shared"}, "servers": servers})
    apply(
        m,
        OPEN,
        *({**d, "apiVersion": "networking.istio.io/v1"} for d in (old, document("VirtualService", "bank/old", routes))),
    )
    for host in ("bank.test", "idle.test", "*.test"):
        assert f"the host {host}" in refusal(m, "shop", route("shop/site", SHARED, host))
    apply(m, SHOP, team="shop")
    expect(m, "bank.test", "/", "bank")


def publishing(m, host):
    """The words that publish a site for the bank."""
    self_signed(m.control, "own", host)
    weft(m, "credential", "create", "own", "-n", "infra", "--cert", "own.pem", "--key", "own.key")
    return "publish", host, "--to", "bank/web", "--credential", "own"


@pytest.mark.parametrize("host", ["www.shop.test", "*.shop.test"])
def test_an_editor_publishes_no_wildcard_and_no_path_of_another_team(m, host):
    words = publishing(m, host)
    before = m.revision()
    assert "WEFT1701" in weft(m, *words, team="bank", code=DENIED)
    assert m.revision() == before
    weft(m, "publish", host, "--to", "shop/web", "--credential", "own")
    assert "WEFT1701" in weft(m, "publish", host, "--path", "/login=bank/web", team="bank", code=DENIED)
    assert m.revision() == before + 1


@pytest.mark.parametrize("host", ["shop.test", "*.shop.test"])
def test_a_site_cannot_take_the_host_of_a_route(m, host):
    name = host.replace("*", "www")
    apply(m, OPEN, route("shop/site", SHARED, name))
    said = weft(m, *publishing(m, host), code=CONFLICT)
    assert f"takes the requests of HTTPRoute shop/site at KubernetesGateway {SHARED}; remove the host" in said
    body = {"to": "bank/web", "credential": "own"}
    assert m.api("PUT", f"/v1/sites/{host}", body)[0] == 409
    expect(m, name, "/", "shop")


def test_a_route_cannot_take_the_host_of_a_site(m):
    apply(m, OPEN, route("shop/rest", SHARED, "*.test other.test"))
    words = publishing(m, "shop.test")
    assert "takes the requests" not in weft(m, *words)
    assert "the host shop.test" in refusal(m, "shop", SHOP)
    apply(m, SHOP)
    assert "takes the requests of HTTPRoute shop/site" in weft(m, *words, "--hsts")
    assert "takes the requests of HTTPRoute shop/site" in weft(m, "analyze", code=1)
    expect(m, "shop.test", "/", 301)


def test_a_site_that_takes_the_host_of_a_virtual_service_says_so(m):
    servers = [{"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}]
    routes = {"hosts": ["shop.test"], "gateways": ["infra/old"], "http": [{"directResponse": {"status": 204}}]}
    old = document("Gateway", "infra/old", {"selector": {"app": "shared"}, "servers": servers})
    rules = document("VirtualService", "shop/old", routes)
    apply(m, *({**d, "apiVersion": "networking.istio.io/v1"} for d in (old, rules)))
    assert "takes the requests of VirtualService shop/old at Gateway infra/old" in weft(m, *publishing(m, "shop.test"))
    weft(m, "analyze")


@pytest.mark.parametrize(("name", "fits"), [("a" * 41, True), ("a" * 42, False), ("idle.test", False)])
def test_only_a_name_that_a_gateway_can_have_is_offered_for_joining(m, name, fits):
    said = apply(m, gateway(f"infra/{name}", listener()))
    assert f"add label.{GROUP}/gateway-name = {name} " in said
    assert (f"--gateway-name infra/{name} " in said) == fits
