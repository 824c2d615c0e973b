"""weft publish, with certificates from a Pebble. test/unit/cmd/modules/sites/plan/plan_test.c has the bad input."""

import concurrent.futures
import datetime
import json
import re
import ssl

import pytest
import yaml
from browser import Browser, Console
from conftest import APP
from mesh import PYTHON, wait_until
from npm import browser_modules  # noqa: F401 (a fixture)
from sites import Sites, must, self_signed

# Calls the site on new connections until the file "stop" exists, and trusts both certificates.
CALLER = """
import http.client, os, socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[1])
while not os.path.exists("stop"):
    c = http.client.HTTPConnection("moved.test")
    c.sock = context.wrap_socket(socket.create_connection((sys.argv[2], 443), 30), server_hostname="moved.test")
    issuer = c.sock.getpeercert()["issuer"][-1][0][1].split()[0]
    c.request("GET", "/")
    print(c.getresponse().status, issuer, flush=True)
    c.close()
"""

# A TCP port, and TLS that is passed through at the port of the sites.
BESIDE = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: beside}
spec:
  selector: {app: edge}
  servers:
  - {port: {number: 7000, name: tcp, protocol: TCP}, hosts: ["*"]}
  - {port: {number: 443, name: tls, protocol: TLS}, hosts: [passed.test], tls: {mode: PASSTHROUGH}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: beside}
spec:
  hosts: [passed.test]
  gateways: [beside]
  tcp: [{match: [{port: 7000}], route: [{destination: {host: web}}]}]
  tls: [{match: [{sniHosts: [passed.test]}], route: [{destination: {host: secure}}]}]
"""

MESH_CONFIG = """apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec:
  extensionProviders:
  - name: staff
    envoyExtAuthzHttp:
      service: login.default.svc.cluster.local
      port: 4180
      headersToUpstreamOnAllow: [authorization, x-user, x-email, "remote-*"]
"""

# Like Caddy, it lets the programs of its account share its port.
FORMER = """
import signal, socket
s = socket.create_server(("::", 80), family=socket.AF_INET6, dualstack_ipv6=True, reuse_port=True)
signal.pause()
"""

LOGIN = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if self.headers["authorization"] or self.path == "/ping" else 302)
        self.send_header("location", "https://id.test/")
        self.send_header("x-user", "ann")
        self.send_header("content-length", "0")
        self.end_headers()
    do_HEAD = do_GET
http.server.ThreadingHTTPServer(("", 4180), Handler).serve_forever()
"""


@pytest.fixture(scope="module")
def mesh():
    with Sites() as m:
        web = m.host("web")
        self_signed(web, "tls", "passed.test")
        web.app("web", 8080, APP, NAME="web").service("web", 8080, protocol="http")
        web.app("secure", 8443, APP, CERT="tls.pem", KEY="tls.key").service("secure", 8443, protocol="tls")
        web.app("login", 4180, "-c", LOGIN).service("login", 4180, protocol="http")
        web.service("down", 8081, protocol="http", namespace="shop").join()
        m.host("edge2").service("edge", None, kind="gateway", label_istio="ingressgateway").join()
        m.host("office")
        self_signed(m.control, "own", "*.own.test", "moved.test")
        must(m.control.weft("credential", "create", "own", "--cert", "own.pem", "--key", "own.key"))
        yield m


@pytest.fixture
def m(mesh):
    yield mesh
    for site in mesh.sites().values():
        must(mesh.publish(site["hosts"][0], "--remove"))


def at(host, address=None):
    """Flags of curl for a site with the certificate "own", on this host."""
    return "-k", "--connect-to", f"::{address or host.ip4}:"


def test_one_command_serves_a_site_on_both_gateways_and_families(m):
    m.point("www.test", m.edge.ip4, m["edge2"].ip4)
    m.point("six.test", m.edge.ip6)
    before = m.revision()
    said = must(m.publish("WWW.test", "six.test", "--to", "web", "--hsts", "--email", "ops@example.com", "-m", "new"))
    assert m.revision() == before + 1 and "new" in must(m.control.weft("history"))
    for address in m.edge.ip4, m["edge2"].ip4, f"[{m['edge2'].ip6}]":  # at once, and with a trusted certificate
        head = must(m.fetch("https://www.test/", "-i", "--connect-to", f"::{address}:"))
        assert head.startswith("HTTP/2 200") and "strict-transport-security: max-age=31536000\n" in head
    assert m.status("https://six.test/") == 200
    for version in "--http1.1", "--http2":
        assert json.loads(must(m.fetch("https://six.test/?q=Mün", version)))["path"].upper() == "/?Q=M%C3%BCN"
    assert m.fetch("http://six.test/a?b", "-w", "%{redirect_url}").stdout == "https://six.test/a?b"
    shown = m.outside.run("openssl s_client -connect www.test:443 </dev/null | openssl x509 -noout -enddate").stdout
    end = datetime.datetime.fromtimestamp(ssl.cert_time_to_seconds(shown.split("=")[1].strip()), datetime.UTC).date()
    assert re.fullmatch(rf"https://www.test/ is served by edge2?, edge2?; the certificate ends {end}\n", said)
    for listing in m.publish(), m.control.weft("get", "credentials"), m.control.weft("get", "credential", "www-test"):
        assert re.search(rf"(www.test,six.test|six.test,www.test) .* {end}T", must(listing))
    assert must(m.publish("www.test", "six.test", "--to", "web", "--hsts", "--email", "ops@example.com")) == said
    assert m.revision() == before + 1 and m.server_process.text().count("issued credential=default/www-test") == 1
    must(m.publish("www.test", "--renew"))
    assert m.revision() == before + 1 and m.server_process.text().count("issued credential=default/www-test") == 2
    assert m.publish("six.test", "--remove").returncode == 4
    assert "deleted (dry run)" in must(m.publish("www.test", "--remove", "--dry-run"))
    must(m.publish("www.test", "--remove"))
    assert must(m.control.weft("get", "all", "-o", "name")) == "Credential/own\n"
    assert m.publish("www.test", "--remove").returncode == m.publish("www.test").returncode == 7


def test_of_ten_sites_one_has_a_wrong_record_that_is_corrected(m, browser_modules):  # noqa: F811
    names = [f"site{i}.test" for i in range(10)]
    for name in names:
        m.point(name, m.outside.ip4 if name == "site0.test" else m.edge.ip4)
    with concurrent.futures.ThreadPoolExecutor(10) as pool:
        wrong, *others = pool.map(lambda name: m.publish(name, "--to", "web"), names)
    assert [done.stderr for done in others if done.returncode] == []
    assert [m.status(f"https://{name}/") for name in names[1:]] == [200] * 9
    assert wrong.returncode == 4 and m.outside.ip4 in wrong.stderr and "next attempt is at 2" in wrong.stderr
    wait_until("status has the next attempt", lambda: "next attempt is at 2" in m.control.weft("status").stdout)
    assert re.search("site0.test .* missing .* site0.test: ", must(m.publish()))
    console, browser = Console(m.control), Browser(m.control, browser_modules)
    tab = browser.tab().sign_in(console.link)
    tab.follow("Sites", "nav")
    tab.sees("The order for site0.test has failed")
    assert tab.count("tr:has-text('web.default:8080'):has-text('valid')") == 9
    assert [v for v in tab.axe() if v["impact"] in ("serious", "critical")] == [] == tab.errors()
    browser.close()
    console.stop()
    m.point("site0.test", m.edge.ip4)
    must(m.publish("site0.test", "--to", "web"))
    assert m.status("https://site0.test/") == 200


def test_a_site_moves_in_without_a_failed_request(m):
    m.point("moved.test", m.outside.ip4)
    must(m.publish("moved.test", "--to", "web", "--credential", "own"))
    (m.dir / "both.pem").write_text(m.root.read_text() + (m.control.dir / "own.pem").read_text())
    caller = m.outside.start("caller", PYTHON, "-c", CALLER, m.dir / "both.pem", m.edge.ip4)
    wait_until("the site is called", caller.text)
    early = m.publish("moved.test", "--to", "web")
    assert early.returncode == 4 and "keep the certificate that ends" in early.stderr
    assert m.sites()["moved.test"]["certificate"]["state"] == "former"
    m.server_process.stop()
    m.point("moved.test", m.edge.ip4)
    m.start_server()
    m.wait_synced()
    must(m.publish("moved.test", "--to", "web"))
    wait_until("the new certificate is seen", lambda: "Pebble" in caller.text() or not caller.alive())
    (m.outside.dir / "stop").touch()
    caller.popen.wait(30)
    assert caller.stop() == 0 and set(caller.text().splitlines()) == {"200 *.own.test", "200 Pebble"}


def test_restrictions_concern_only_their_site(m):
    m.apply(MESH_CONFIG + "---\n" + BESIDE)
    must(m.control.weft("credential", "password", "users", "--user", "ann", text="secret\n"))
    own = ("--to", "web", "--credential", "own")
    must(m.publish("open.own.test", *own, "--max-body", "1K"))
    before = m.revision()
    office = m.publish("office.own.test", *own, "--allow", m["office"].ip4, "--allow", "192.0.2.0/24")
    assert office.returncode == 0 and "default/web now requires mutual TLS" in office.stderr
    assert m.outside.http(f"http://{m['web'].ip4}:8080/").is_refused and m.revision() == before + 1
    staff = m.publish("staff.own.test", *own, "--login", "staff")
    assert staff.returncode == 1 and "/ping reaches the service without a login" in staff.stderr
    m.apply(MESH_CONFIG + "      pathPrefix: /check\n")
    staff = m.publish("staff.own.test", *own, "--login", "staff")
    assert staff.returncode == 0 and "/ping" not in staff.stderr
    locked = m.publish("locked.own.test", *own, "--password", "users")
    assert "was not checked" in locked.stderr
    assert locked.returncode == 0 and "mutual TLS" not in locked.stderr and m.publish().stderr == ""
    assert "password" in m.control.weft("explain", "edge", "https://locked.own.test/").stdout
    flags = at(m.edge)
    statuses = {x: m.status(f"https://{x}.own.test/", *flags) for x in ("open", "office", "staff", "locked")}
    assert statuses == {"open": 200, "office": 403, "staff": 302, "locked": 401}
    assert m.status("https://office.own.test/", *flags, by=m["office"]) == 200
    assert m.status("https://locked.own.test/", *flags, "-u", "ann:secret") == 200
    assert [m.status("https://open.own.test/", *flags, "-d", "x" * n) for n in (1024, 1025)] == [200, 413]
    for host in "OFFICE.own.test", "office.own.test.", "office.own.test:8443":
        assert m.status("https://office.own.test/", *flags, "-H", f"host: {host}") == 403
    assert m.status("https://office.own.test/", *at(m.edge, f"[{m.edge.ip6}]")) == 403
    assert m.status("https://open.own.test/", *flags, "-H", "host: office.own.test") == 421
    assert m.status("http://staff.own.test/", *flags) == 301
    sent = ("authorization", "x-user", "x-email", "x_email", "remote-groups", "x-other")
    answer = must(m.fetch("https://staff.own.test/", *flags, *(f"-H{name}: own" for name in sent)))
    seen = dict(json.loads(answer)["headers"])
    assert [seen.get(name) for name in sent] == ["own", "ann", None, None, None, "own"]
    assert m.status("https://passed.test/", *flags, "--http1.1") == m.status("http://passed.test:7000/", *flags) == 200

    # Behind a trusted proxy, port 80 serves too.
    topology = {"numTrustedProxies": 1, "trustedProxies": [m.outside.ip4]}
    m.apply(MESH_CONFIG + f"  defaultConfig: {json.dumps({'gatewayTopology': topology})}\n")
    answer = must(m.fetch("https://staff.own.test/", *flags, "-Hauthorization: own", "-Hx-email: own"))
    assert "x-email" not in dict(json.loads(answer)["headers"])
    by_proxy = (*flags, "-H", "x-forwarded-proto: https", "-H")
    assert m.status("http://office.own.test/", *by_proxy, "x-forwarded-for: 198.51.100.1") == 403
    must(m.publish("office.own.test", *own, "--allow", "192.0.2.0/24"))
    assert m.status("http://office.own.test/", *by_proxy, "x-forwarded-for: 198.51.100.1") == 403
    assert m.status("http://office.own.test/", *by_proxy, "x-forwarded-for: 192.0.2.1") == 200
    refusal = re.search(r"refuses it \(client 198\.51\.100\.1\) +(\S+)", must(m.control.weft("failures", "--all")))
    assert "(client 198.51.100.1)" in m.control.weft("explain", refusal[1]).stdout.splitlines()[0]
    m.apply(MESH_CONFIG)

    before = m.revision()
    assert "no longer restricted by office-own-test-allow" in m.publish("office.own.test", "--no-allow").stderr
    assert m.status("https://office.own.test/", *flags) == 200 and m.revision() == before + 1
    taken = m.publish("passed.test", "--to", "web")
    assert taken.returncode == 5 and "Gateway default/beside" in taken.stderr and m.revision() == before + 1
    m.delete("virtualservice", "beside")
    m.delete("gateway", "beside")
    assert "bypasses the restrictions" in m.control.weft("delete", "peerauthentication/web").stderr
    for site in "staff", "locked":
        must(m.publish(f"{site}.own.test", "--remove"))
    m.delete("peerauthentication", "web")


def test_a_program_on_loopback_of_the_gateway_is_served_as_by_a_local_proxy(m):
    """It sees 127.0.0.1, and nobody reaches it past the restrictions."""
    m.edge.app("local", 9000, APP, BIND="127.0.0.1")
    must(m.edge.weft("service", "add", "local", "port=9000", "protocol=http"))
    assert m.outside.http(f"http://{m.edge.ip4}:9000/").is_refused
    flags = ("--credential", "own", "--gateway", "edge", "--allow", m["office"].ip4)
    done = m.publish("local.own.test", "--to", "local", *flags)
    assert done.returncode == 0 and "warning" not in done.stderr
    assert m.outside.http(f"http://{m.edge.ip4}:9000/").is_refused
    assert m.edge.http("http://127.0.0.1:9000/").status == 200
    seen = json.loads(must(m.fetch("https://local.own.test/", *at(m.edge), by=m["office"])))
    assert (seen["peer"], dict(seen["headers"])["x-forwarded-for"]) == ("127.0.0.1", m["office"].ip4)


@pytest.mark.parametrize("port,how", [(9001, "flag"), (9003, "policy"), (9004, "service")])
def test_a_restricted_backend_at_localhost_is_closed_at_other_addresses(m, port, how):
    def is_open():
        return m.outside.http(f"http://{m.edge.ip4}:{port}/").status == 200

    site = f"{how}.own.test"
    m.edge.app(f"wide-{how}", port, APP)
    m["edge2"].app(f"narrow-{how}", port, APP, BIND="127.0.0.1")
    if how == "service":
        must(m.edge.weft("service", "add", "wide", f"port={port}", "protocol=http"))
    must(m.publish(site, "--to", f"localhost:{port}", "--credential", "own", "--gateway", "edge"))
    assert how == "service" or is_open()  # a plaintext caller of a service would stop the next command
    if how == "policy":
        head = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": "by-hand"}}
        for operation, stays_open in [
            ({}, False),
            ({"hosts": ["*.other.test"]}, True),
            ({"hosts": ["*.own.test"]}, False),
            ({"notHosts": [site]}, True),
            ({"hosts": [site]}, False),
        ]:
            spec = {"action": "DENY", "rules": [{"to": [{"operation": {**operation, "paths": ["/admin"]}}]}]}
            m.apply(json.dumps({**head, "spec": {"selector": {"matchLabels": {"app": "edge"}}, **spec}}))
            wait_until(f"the port follows {operation}", lambda wanted=stays_open: is_open() == wanted)
    else:
        must(m.publish(site, "--allow", m["office"].ip4))
    assert not is_open() and "application-exposed" not in m.edge.status()["problemCodes"]
    assert "127.0.0.1" in json.loads(must(m.fetch(f"https://{site}/", *at(m.edge), by=m["office"])))["peer"]
    if how == "policy":
        m.delete("AuthorizationPolicy", "by-hand")
        wait_until("it is open again", is_open)
    if how == "service":
        deletion = m.control.weft("delete", "peerauthentication/wide")
        assert deletion.returncode != 0 and f"port {port} of the host" in deletion.stderr and not is_open()


def test_a_restriction_is_not_done_while_a_host_of_its_gateway_is_away(m):
    site = ("away.own.test", "--to", "localhost:9002", "--credential", "own")
    m.edge.app("away", 9002, APP, BIND="127.0.0.1")
    m["edge2"].agent.stop()
    wait_until("it only warns", lambda: "not connected: edge2" in m.publish(*site).stderr)
    done = m.publish(*site, "--allow", m["office"].ip4)
    m["edge2"].start_agent()
    m.wait_synced()
    assert done.returncode == 1 and "may serve it without its restrictions: edge2" in done.stderr


def test_a_restriction_is_not_done_while_a_host_of_its_backend_is_away(m):
    hosts = [m.host(name).service("pair", 8080, protocol="http").app("pair", 8080, APP).join() for name in ("a", "b")]
    m.wait_synced()
    hosts[1].agent.stop()
    flags = ("--credential", "own", "--gateway", "edge", "--allow", m["office"].ip4, "--timeout", "3s")
    done = m.publish("pair.own.test", "--to", "pair", *flags)
    assert done.returncode != 0 and "b: not connected" in done.stderr
    again = m.publish("pair.own.test", "--to", "pair", *flags)  # the PeerAuthentication is stored by now
    assert again.returncode != 0 and "b: not connected" in again.stderr
    must(m.publish("pair.own.test", "--hsts"))
    hosts[1].start_agent()
    m.wait_synced()
    assert all(m.outside.http(f"http://{host.settle().ip4}:8080/").is_refused for host in hosts)
    must(m.publish("pair.own.test", "--remove"))


def test_edits_stay_and_the_documents_of_others_are_not_replaced(m):
    words = ("a.own.test", "--to", "web:8080", "--credential", "own", "--gateway", "edge")
    documents = must(m.publish(*words, "--dry-run", "-o", "yaml"))
    assert [d["kind"] for d in yaml.safe_load_all(documents)] == ["Gateway", "VirtualService"]
    assert "+++ Gateway/default/a-own-test" in must(m.publish(*words, "--dry-run")) and not m.sites()
    m.apply(documents)
    assert json.loads(must(m.publish(*words, "-o", "json")))["certificate"]["state"] == "valid"
    edited = (
        documents.split("---\n")[1].replace("- route:", "- timeout: 7s\n      route:").replace("weft/site:", "team:")
    )
    m.apply(edited)
    must(m.publish("a.own.test", "--hsts"))
    assert "timeout: 7s" in must(m.control.weft("get", "virtualservice", "a-own-test", "-o", "yaml"))
    assert "# VirtualService default/a-own-test was edited" in must(m.publish("a.own.test"))
    must(m.control.weft("apply", "-f", "-", "--owner", "git", "--take-over", text=edited))
    before, refused = m.revision(), m.publish(*words)
    assert refused.returncode == 5 and "VirtualService default/a-own-test" in refused.stderr
    assert re.search(r"^-.*timeout: 7s", refused.stdout, re.M) and m.revision() == before
    must(m.publish(*words, "--force"))
    must(m.publish(*words))


def test_it_says_why_a_site_does_not_answer(m):
    own = ("--credential", "own")
    down = m.publish("down.own.test", "--to", "down", "--namespace", "shop", *own)
    assert down.returncode == 1 and "status 503" in down.stderr and "weft explain" in down.stderr
    m.apply(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: nobody}\n"
        "spec: {selector: {matchLabels: {app: web}}}\n"
    )
    denied = m.publish("down.own.test", "--to", "web", *own)
    m.delete("authorizationpolicy", "nobody")
    assert denied.returncode == 1 and "status 403" in denied.stderr
    must(m.publish("down.own.test", "--remove"))
    wait_until("the port is free", lambda: not m.edge.listens(80))
    m.edge.app("former", 80, "-c", FORMER)
    taken = m.publish("a.own.test", "--to", "web", *own)
    m.edge.apps["former"].stop()
    assert taken.returncode == 4 and re.search("on the host edge, .*:80 is taken by python", taken.stderr)
    wait_until("the port is bound", lambda: m.publish("a.own.test", "--to", "web", *own).returncode == 0)
    m["edge2"].agent.stop()
    wait_until("it warns", lambda: "not connected: edge2" in m.publish("a.own.test", "--to", "web", *own).stderr)
    m.edge.agent.stop()
    away = m.publish("b.own.test", "--to", "web", *own, "--timeout", "1s")
    m.edge.start_agent()
    m["edge2"].start_agent()
    assert away.returncode == 8 and "the documents of b.own.test are stored, but" in away.stderr


@pytest.mark.parametrize(
    "words",
    [
        "https://www.test/ --to web",
        "www.test --hsts",
        "--to web",
        "--remove",
        "www.test --remove --hsts",
        "www.test --to web --hsts --no-hsts",
        "www.test --to web --rate-limit 5",
        "www.test --to web --credential own --email a@example.com",
        "www.test --to web --max-body 1x",
        "www.test --to web --timeout soon",
        "www.test --to web -o yaml",
        "www.test --to web --dry-run --timeout 1s",
    ],
)
def test_a_wrong_command_line_changes_nothing(mesh, words):
    before, done = mesh.revision(), mesh.publish(*words.split())
    assert (done.returncode, done.stdout, mesh.revision()) == (2, "", before)
