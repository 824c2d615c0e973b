"""A site of weft publish over its life: its flags, edits by hand, rollbacks and a repository."""

import collections
import copy
import itertools
import json
import random
import re
import shlex
import threading

import pytest
import yaml
from mesh import APP, MOCKS, ROOT, wait_until
from sites import Sites, must, self_signed

OWN = ("--credential", "own")
TO_NEW = {"route": [{"destination": {"host": "new"}}]}
LOGIN = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if self.headers["x-session"] else 302)
        self.send_header("content-length", "0")
        self.end_headers()
    do_HEAD = do_GET
http.server.ThreadingHTTPServer(("", 4180), Handler).serve_forever()
"""


def configure(m, **topology):
    login = {"service": "login.default.svc.cluster.local", "port": 4180, "includeRequestHeadersInCheck": ["x-session"]}
    spec = {"extensionProviders": [{"name": "staff", "envoyExtAuthzHttp": login}]}
    spec["defaultConfig"] = {"gatewayTopology": topology}
    head = {"apiVersion": "mesh.istio.io/v1alpha1", "kind": "MeshConfig"}
    return said(
        m.apply(json.dumps({**head, "metadata": {"name": "default", "namespace": "istio-system"}, "spec": spec}))
    )


@pytest.fixture(scope="module")
def mesh():
    with Sites() as m:
        web, office = m.host("web"), m.host("office")
        for host in web, office:
            self_signed(host, "tls", "panel")
            host.app("panel", 8006, APP, NAME="panel", CERT="tls.pem", KEY="tls.key")
        for name, port in ("web", 8080), ("api", 8081):
            web.app(name, port, APP, NAME=name).service(name, port, protocol="http")
        web.app("login", 4180, "-c", LOGIN).service("login", 4180, protocol="http")
        web.service("late", 5003, protocol="http", address="127.0.0.1").service("panel", 8006, protocol="https").join()
        self_signed(m.control, "own", "*.own.test")
        must(m.control.weft("credential", "create", "own", "--cert", "own.pem", "--key", "own.key"))
        hashed = must(m.control.run("openssl", "passwd", "-apr1", "secret")).strip()
        (m.control.dir / "users").write_text(f"\ufeffann:{hashed}:sales\r\n# left: bob\r\n")
        must(m.control.weft("credential", "password", "users", "--htpasswd", "users"))
        yield m


@pytest.fixture
def m(mesh):
    configure(mesh)
    yield mesh
    for site in mesh.sites().values():
        must(mesh.publish(site["hosts"][0], "--remove"))


def said(done):
    return must(done) + done.stderr


def change(m, *words):
    """Change a site that has the certificate "own"."""
    return said(m.publish(*words, *OWN))


def edit(m, kind, name, how):
    document = json.loads(must(m.control.weft("get", kind, name, "-o", "json")))
    how(document)
    return said(m.apply(json.dumps(document)))


def refusal_of(m, kind, name, how):
    document = json.loads(must(m.control.weft("get", kind, name, "-o", "json")))
    how(document)
    before, done = m.revision(), m.control.weft("apply", "-f", "-", text=json.dumps(document))
    assert done.returncode != 0 and m.revision() == before
    return done.stderr


def at_edge(m):
    return "-k", "--connect-to", f"::{m.edge.ip4}:"


def status(m, url, *flags, by=None):
    return m.status(url, *at_edge(m), *flags, by=by)


def visit(m, url, *flags):
    return must(m.fetch(url, *at_edge(m), *flags))


def add_name(m, site, name):
    edit(m, "gateway", site, lambda d: [s["hosts"].append(name) for s in d["spec"]["servers"]])
    return edit(m, "virtualservice", site, lambda d: d["spec"]["hosts"].append(name))


def problems(m):
    return " ".join(json.loads(m.control.weft("status", "-o", "json").stdout)["problems"])


def test_one_command_has_what_sites_need_and_is_shown_again(m):
    m.edge.app("local", 3000, APP, NAME="local", BIND="127.0.0.1")
    m["office"].app("nas", 5000, APP, NAME="nas")
    m.point("nas.test", m["office"].ip4)
    words = f"""a.own.test www.own.test --to default/web --redirect a.own.test --redirect /old=/new --path /api=api
        --strip-path /api/v1/=localhost:3000 --path /nas=http://nas.test:5000 --compress --hsts --max-body 1KB
        --strip-path /pve=https+insecure://{m['office'].ip4}:8006 --rate-limit 1000/m
        --header "X-Note: it's 100%" --header content-language: --request-header 'Host: inner'"""
    assert "warning" not in change(m, *shlex.split(words))
    for _ in range(2):
        for path, name, seen in (
            ("/apiary", "web", "/apiary"),
            ("/api", "api", "/api"),
            ("/api/v1?q", "local", "/?q"),
            ("/api/v1/x", "local", "/x"),
            ("/nas/x", "nas", "/nas/x"),
            ("/pve/x", "panel", "/x"),
        ):
            answer = json.loads(visit(m, f"https://a.own.test{path}"))
            assert (answer["app"], answer["path"], dict(answer["headers"])["host"]) == (name, seen, "inner")
        head = visit(m, "https://a.own.test/api/", "-i", "--compressed")
        assert "x-note: it's 100%\n" in head and "content-encoding: " in head and "strict-transport" in head
        assert visit(m, "https://www.own.test/api?q", "-w%{redirect_url}") == "https://a.own.test/api?q"
        assert visit(m, "https://a.own.test/old", "-w%{redirect_url}") == "https://a.own.test/new"
        assert status(m, "https://a.own.test/nas", "-d", "x" * 1025) == 413
        shown, before = shlex.split(must(m.publish("www.own.test")))[2:], m.revision()
        assert must(m.publish(*shown)) and m.revision() == before
        must(m.publish("a.own.test", "--remove"))
        must(m.publish(*shown))
    must(m.control.weft("analyze"))
    change(m, "b.own.test", "--redirect", "https://example.test")
    change(m, "a.own.test", "--rate-limit", "1/h")
    assert [status(m, f"https://a.own.test/{path}") for path in ("", "api")][1] == 429
    assert visit(m, "https://b.own.test/x", "-w%{redirect_url}") == "https://example.test/x"
    unverified = m.publish("b.own.test", "--to", "web", "--path", f"/x=https://{m['office'].ip4}:8006", *OWN)
    assert unverified.returncode == 1 and "answers /x/ with status 503" in unverified.stderr


def test_a_program_that_speaks_https_is_served_under_strict(m):
    told = change(m, "a.own.test", "--to", "web", "--path", "/p=panel", "--password", "users")
    assert "default/panel now requires mutual TLS" in told
    assert json.loads(visit(m, "https://a.own.test/p", "-u", "ann:secret"))["app"] == "panel"
    assert json.loads(must(m.edge.curl("-k", "--http1.1", "https://panel:8006/")))["app"] == "panel"


def test_proxies_are_trusted_by_address_and_an_address_comes_before_a_password(m):
    change(m, "a.own.test", "--to", "web", "--allow", "192.0.2.0/24", "--password", "users")
    assert "warning" not in configure(m, trustedProxies=[m["office"].ip4])
    claim = ("-Hx-forwarded-for: 192.0.2.1", "-Hx-forwarded-proto: https")
    for url, direct in ("https://a.own.test/", 403), ("http://a.own.test/", 301):
        assert [status(m, url, *claim, by=by) for by in (m.outside, m["office"])] == [direct, 401]
        assert status(m, url, *claim, "-Hx-forwarded-for: 198.51.100.1", by=m["office"]) == 403


def test_weft_says_what_a_site_misses(m):
    change(m, "a.own.test", "--to", "web", "--password", "users", "--rate-limit", "9/s")
    policy, routes = ("authorizationpolicy", "a-own-test-password"), ("virtualservice", "a-own-test")
    rule = {"match": [{"uri": {"prefix": "/x"}}], "route": [{"destination": {"host": "web"}}]}
    assert "does not cover rule 1" in refusal_of(m, *routes, lambda d: d["spec"]["http"].insert(0, rule))
    rule |= {"name": "a-own-test"}
    assert "future instance of new" in refusal_of(m, *routes, lambda d: d["spec"]["http"].insert(0, rule | TO_NEW))
    assert "does not cover" not in edit(m, *routes, lambda d: d["spec"]["http"].insert(0, rule))
    assert "never reached" in edit(m, *routes, lambda d: d.update(metadata={"name": "beside"}))
    m.delete("virtualservice", "beside")
    told = edit(m, *policy, lambda d: d["spec"]["rules"][0]["to"][0]["operation"].update(notPaths=["/open"]))
    assert "does not cover /open" in told and "/open" in m.publish().stderr and "a.own.test" not in problems(m)
    told = refusal_of(m, *policy, lambda d: d["spec"]["selector"].update(matchLabels={"app": "other"}))
    assert "does not select the gateway" in told
    assert "no longer restricted" in said(m.control.weft("delete", "/".join(policy)))


def test_a_rate_limit_keeps_the_names_of_rules_and_stays_with_its_site(m):
    for name in "ab":
        change(m, f"{name}.own.test", "--to", "web")
        edit(m, "virtualservice", f"{name}-own-test", lambda d: d["spec"]["http"][0].update(name="Main rule"))
    told = change(m, "a.own.test", "--rate-limit", "1/h", "--header", "Server:")
    assert "overwrites the header server" in told
    assert [status(m, f"https://{name}.own.test/") for name in "aabb"] == [200, 429, 200, 200]
    assert "name: Main rule" in must(m.control.weft("get", "virtualservice", "a-own-test", "-o", "yaml"))


def test_documents_beside_a_site_cover_its_paths_or_are_named(m):
    def rules_for(*hosts):
        return [{"to": [{"operation": {"hosts": hosts, "paths": ["/admin"]}}]}]

    change(m, "a.own.test", "--to", "web", "--path", "/x=web", "--allow", "192.0.2.1")
    told = change(m, "a.own.test", "--to", "api", "--allow", m.outside.ip4)
    assert "/x still goes to web" in told and "no longer has 192.0.2.1" in told
    edit(m, "authorizationpolicy", "a-own-test-allow", lambda d: d.update(metadata={"name": "own"}))
    for flags in [], ["--force"]:
        refused = m.publish("a.own.test", "b.own.test", *flags)
        assert (
            refused.returncode == 4 and "default/own restricts a.own.test, and would not cover b.own" in refused.stderr
        )
    edit(m, "authorizationpolicy", "own", lambda d: d["spec"].update(rules=rules_for("a.own.test", "b.own.test")))
    change(m, "a.own.test", "b.own.test")
    told = refusal_of(m, "authorizationpolicy", "own", lambda d: d["spec"].update(rules=rules_for("a.own.test")))
    assert "default/own names a.own.test, but not b.own.test" in told
    m.delete("authorizationpolicy", "own")
    page = (ROOT / "docs/examples/maintenance.yaml").read_text()
    m.apply(re.sub(r"www(.)example.com", r"a\1own\1test", page))
    assert [status(m, f"https://a.own.test/{path}") for path in ("", "x")] == [503, 503]
    m.delete("virtualservice", "www-maintenance")
    change(m, "a.own.test", "--redirect", "b.own.test")
    assert "add --no-redirect a.own.test" in m.publish("a.own.test", "--no-host", "b.own.test").stderr


@pytest.mark.parametrize("host,port,backend", [("edge", 5002, "localhost:5002"), ("web", 5003, "late")])
def test_the_dead_backend_of_a_restricted_site_is_found_without_a_visit(m, host, port, backend):
    words = ("a.own.test", "--to", backend, "--password", "users", *OWN)
    dead = m.publish(*words)
    assert dead.returncode == 1 and f":{port} accepts no connections" in dead.stderr
    assert "accepts no connections" in problems(m)
    m[host].app("late", port, APP, BIND="127.0.0.1")
    wait_until("it ends", lambda: "does not answer" not in problems(m), every=0.5)
    must(m.publish(*words))


def test_a_site_keeps_its_port_while_its_service_has_two_and_then_follows(m):
    first, second = m.host("store1"), m.host("store2")
    for host in first, second:
        host.app("former", 7001, APP, NAME="former").app("later", 7002, APP, NAME="later")
        host.service("store", 7001, protocol="http").join()
    change(m, "a.own.test", "--to", "store")
    must(first.service("store", 7002, protocol="http").weft("agent", "reload"))
    assert "warning" not in change(m, "a.own.test", "--hsts")
    assert {json.loads(visit(m, "https://a.own.test/"))["app"] for _ in range(6)} == {"former"}
    assert "several ports" not in problems(m)
    must(second.service("store", 7002, protocol="http").weft("agent", "reload"))
    assert json.loads(visit(m, "https://a.own.test/"))["app"] == "later"


def test_one_failed_visit_is_a_problem(m):
    m["office"].app("shop", 5001, APP)
    change(m, "a.own.test", "--to", f"{m['office'].ip4}:5001")
    assert "does not answer" not in problems(m)
    m["office"].apps["shop"].stop()
    assert status(m, "https://a.own.test/") == 503
    wait_until("it is reported", lambda: f"its backend {m['office'].ip4}:5001" in problems(m), 60, 0.5)
    m["office"].app("shop", 5001, APP)
    wait_until("it ends", lambda: status(m, "https://a.own.test/") and "does not answer" not in problems(m), 60, 0.5)


def restart(m, settings):
    m.server_process.stop()
    (m.control.config / "server.ini").write_text(settings)
    # lexicon would download the list of public suffixes; the mock refuses that.
    proxy = {"HTTPS_PROXY": f"http://{m.authority.ip4}:8081", "NO_PROXY": "authority.test"}
    m.start_server({**proxy, "TLDEXTRACT_CACHE_PATH": "/nonexistent/cache"})
    m.wait_synced()


@pytest.fixture
def settings(m):
    text = (m.control.config / "server.ini").read_text()
    yield text
    restart(m, text)


def test_a_restricted_site_closes_its_backends_unless_they_have_other_callers(m):
    def answers(port):
        return m.outside.http(f"http://{host.ip4}:{port}/").status == 200

    host = m.host("opened")
    for name, port in ("unused", 9000), ("scraped", 9001):
        host.app(name, port, APP).service(name, port, protocol="http")
    host.join().settle()
    assert answers(9001)
    wait_until("the caller is known", lambda: m.outside.ip4 in m.control.weft("secure", "scraped", "--check").stdout)
    words, before = ("a.own.test", "--to", "unused", "--password", "users"), m.revision()
    refused = m.publish(*words, "--path", "/s=scraped", "--force", *OWN)
    assert refused.returncode == 5 and m.outside.ip4 in refused.stderr and "weft secure scraped" in refused.stderr
    assert m.revision() == before and answers(9001)
    assert "kind: PeerAuthentication" in change(m, *words, "--dry-run", "-o", "yaml")
    assert "default/unused now requires mutual TLS" in change(m, *words)
    assert not answers(9000) and "mutual TLS" not in change(m, *words) and m.revision() == before + 1
    told = refusal_of(m, "peerauthentication", "unused", lambda d: d["spec"]["mtls"].update(mode="PERMISSIVE"))
    assert "port 9000 of the host opened bypasses the restrictions of a.own.test" in told
    change(m, "a.own.test", "--no-password")
    must(m.publish("a.own.test", "--remove"))
    m.wait_synced()
    assert not answers(9000)
    m.delete("peerauthentication", "unused")


def test_a_backend_outside_the_mesh_is_restricted_only_by_force(m):
    words = ("a.own.test", "--to", f"https+insecure://{m['office'].ip4}:8006")
    change(m, *words)
    refused = m.publish(*words, "--password", "users", *OWN)
    assert refused.returncode == 5 and "firewall" in refused.stderr and status(m, "https://a.own.test/") == 200
    change(m, *words, "--password", "users", "--force")
    assert "warning" not in change(m, "a.own.test", "--hsts")


def test_a_request_is_judged_again_only_by_its_own_site(m):
    change(m, "a.own.test", "--to", "web")
    change(m, "b.own.test", "--to", "web", "--allow", "192.0.2.0/24")
    flags = (*at_edge(m), "-sS", "-o", "/dev/null", "-w", "%{http_code}", "https://a.own.test/delay/5")
    for step, expected in (
        (lambda: add_name(m, "b-own-test", "c.own.test"), "200"),
        (lambda: must(m.publish("a.own.test", "--remove")), "200"),
        (lambda: change(m, "a.own.test", "--allow", "192.0.2.0/24"), "403"),
    ):
        change(m, "a.own.test", "--to", "web")
        slow = m.outside.start(f"slow{m.revision()}", "curl", *flags)
        wait_until("it has arrived", lambda: ":443" in m.outside.run("ss", "-Htn", "state", "established").stdout)
        step()
        slow.popen.wait(30)
        assert slow.text() == expected


def test_lexicon_sets_the_records_of_an_order_together(m, settings):
    dns = m.authority
    off = [flag for name in ("http01", "https01", "tlsalpn01") for flag in (f"-{name}", "")]
    dns.start("records", "pebble-challtestsrv", "-dns01", ":8053", "-management", ":8055", *off)
    dns.app("provider", 8081, MOCKS / "powerdns.py")
    wait_until("it listens", lambda: dns.listens(8055))
    m.pebble.stop()
    m.start_authority("-dnsserver", "127.0.0.1:8053")
    (m.control.config / "lexicon.yml").write_text(
        f"powerdns:\n  auth_token: sesame\n  pdns_server: http://{dns.ip4}:8081"
    )
    restart(
        m, f"{settings}\n[acme_dns lab.example.com]\nlexicon = powerdns\nlexicon_dir = {m.control.config}\nwait = 0s\n"
    )
    options = m.control.config / "lexicon.yml"
    options.write_text(options.read_text().replace("sesame", "wrong"))
    assert "1: requests.exceptions.HTTPError: 401" in m.publish("lab.example.com", "--to", "web").stderr
    wait_until("it has cleaned up", lambda: "cannot remove" in m.server_process.text())
    options.write_text(options.read_text().replace("wrong", "sesame"))
    must(m.publish("lab.example.com", "*.lab.example.com", "--to", "web"))
    assert "left out" not in m.control.weft("status").stdout
    assert m.status("https://a.lab.example.com/", "--connect-to", f"::{m.edge.ip4}:") == 200
    wait_until("the records are removed", lambda: "records: 0" in dns.apps["provider"].text(), 60)
    assert re.findall(r"records: (\d)", dns.apps["provider"].text()) == ["1", "2", "1", "0"]
    before = m.revision()
    must(m.control.weft(*shlex.split(must(m.publish("lab.example.com")))[1:]))
    assert m.revision() == before


# ---- random histories ----

REFUSALS = {"allow": 403, "password": 401, "login": 302}
PATHS = ("/", "/api/x", "/hand", "/open")
GATEWAYS = ("edge", "front")
SECRET = "/secret"  # a policy written by hand refuses it


def deny_secret(m, name, app, **more):
    spec = {"selector": {"matchLabels": {"app": app}}, "action": "DENY"}
    spec["rules"] = [{"to": [{"operation": {"paths": [SECRET], **more}}]}]
    head = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": name}}
    m.apply(json.dumps({**head, "spec": spec}))
    m.wait_synced()


class Backend:
    """A service that strangers must not reach. It is `private` by listening on loopback, `secured` by weft secure, or
    has a policy that is `denied` at its port; no site leads to the last. A program that it has left keeps running for
    one more change."""

    def __init__(self, host, kind, first_port):
        self.host, self.kind, self.name = host, kind, kind
        self.numbers, self.ports, self.programs = itertools.count(first_port), [], []
        self.port = next(self.numbers)

    def declare(self, *ports, **keys):
        """The last port is the service's. One before it belongs to the other colour."""
        for file in (self.host.config / "services.d").glob(f"{self.kind}-*.ini"):
            file.unlink()
        for port in ports:
            instance = {"instance": f"colour{port}"} if len(ports) > 1 else {}
            file = f"{self.kind}-{ports.index(port)}"
            self.host.service(self.name, port, file, protocol="http", service_port=7000, **instance, **keys)
        must(self.host.weft("agent", "reload"))

    def restrict(self, *ports):
        if self.kind == "denied":
            deny_secret(self.host.mesh, self.name, self.name, ports=[str(port) for port in ports])
        elif self.kind == "secured":
            self.host.mesh.control.weft("secure", self.name)  # a new name selects nothing yet, which is exit code 1
            self.host.mesh.wait_synced()

    def start(self, port):
        self.programs.append(f"guarded-{port}")
        bind = "127.0.0.1" if self.kind == "private" else "::"
        self.host.app(self.programs[-1], port, APP, NAME=self.programs[-1], BIND=bind)
        if len(self.programs) > 2:
            self.host.apps[self.programs.pop(0)].stop()

    def move(self, by_colour=False, **keys):
        """A program on all addresses is open until its port is declared, so it starts afterwards."""
        former, self.port = self.port, next(self.numbers)
        self.ports.append(self.port)
        self.restrict(former, self.port)
        if self.kind == "private":
            self.start(self.port)
        self.declare(*([former] if by_colour else []), self.port, **keys)
        if self.kind != "private":
            self.start(self.port)
        if by_colour:
            self.declare(self.port, **keys)
        self.restrict(self.port)

    def rename(self):
        self.name = f"{self.kind}{next(self.numbers)}"
        self.restrict(self.port)
        self.declare(self.port)


class Stranger:
    """Is no member. It calls the ports of the backends all the time, and on request every port of every host."""

    def __init__(self, m, backends):
        self.m, self.backends, self.got, self.calls, self.is_over = m, backends, [], 0, threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def call(self, places):
        urls = [f"http://{ip}:{port}{SECRET}" for host, port in places for ip in (host.ip4, f"[{host.ip6}]")]
        flags = ("-Z", "--parallel-immediate", "-m", "1", "-w", "%{stderr}%header{x-app}=%{url} ")
        answers = self.m.outside.curl(*flags, *(word for url in urls for word in ("-o", "/dev/null", url))).stderr
        self.got += re.findall(r"guarded-\d+=\S+", answers)
        self.calls += answers.count("=http://")

    def backend_ports(self):
        """These include the ports that the agent captures, where no socket listens."""
        return [(backend.host, port) for backend in self.backends for port in backend.ports]

    def run(self):
        while not self.is_over.wait(0.1):
            self.call(self.backend_ports())

    def call_all(self):
        hosts = {*self.m.agents(), self.m.control}
        sockets = {host: re.findall(r":(\d+) +\S+:\*", host.run("ss", "-Hltn").stdout) for host in hosts}
        self.call([*self.backend_ports(), *((host, port) for host in hosts for port in set(sockets[host]))])
        assert not self.got

    def stop(self):
        self.is_over.set()
        self.thread.join()


@pytest.fixture
def backends(m):
    """They stay for the next history, like the second gateway. A host that has crashed keeps former ports in use."""
    if "front" not in m.hosts:
        m.host("front").service("front", None, kind="gateway").join()
        m.host("crashed").join().agent.kill()
        box = m.host("box").join()
        m.backends = [Backend(box, kind, 7100 + 200 * i) for i, kind in enumerate(("private", "secured", "denied"))]
        for backend in m.backends:
            backend.move()
        for name in "web", "api":  # the stranger calls them
            must(m.control.weft("secure", name))
    return m.backends


class History:
    """Takes random steps, and knows the names of each site, its restrictions, and what was opened by name."""

    def __init__(self, m, seed, backends):
        self.m, self.random, self.numbers = m, random.Random(seed), itertools.count()
        self.backends, self.due = backends, []
        self.values = {"allow": m["office"].ip4, "password": "users", "login": "staff"}
        self.sites, self.past, self.seen = {}, {}, collections.Counter()

    def step(self):
        self.host = self.random.choice(("a.own.test", "b.own.test"))
        self.name, self.site = self.host.replace(".", "-"), self.sites.get(self.host)
        steps = (
            self.publish,
            self.publish,
            self.restrict,
            self.add_host,
            self.edit,
            self.exempt,
            self.rollback,
            self.prune,
            self.move_gateway,
            self.move_port,
            self.move_port,
            self.switch_colour,
            self.rename,
        )
        self.due = self.due or self.random.sample(steps, len(steps))  # even a short history has them all
        step = self.due.pop() if self.site else self.create
        print(step.__name__, self.host, self.site)
        step()
        self.m.wait_synced()
        self.past[self.m.revision()] = copy.deepcopy(self.sites)

    def change(self, *words):
        change(self.m, self.host, *words, "--force")  # a repository may own it

    def create(self):
        backend, gateway = self.random.choice(self.backends[:2]), self.random.choice(GATEWAYS)
        deny_secret(self.m, gateway, gateway)
        guards = (f"--{k}={v}" for k, v in self.values.items())
        self.change("--to", backend.name, "--gateway", gateway, "--rate-limit", "9999/s", "--max-body", "1M", *guards)
        self.sites[self.host] = {"names": [self.host], "ports": [443, 80], "guards": {k: [] for k in REFUSALS}}
        self.sites[self.host] |= {"to": backend.name, "gateway": gateway}

    def publish(self):
        flags = "--to=api --to=web --path=/api=api --strip-path=/api=web --no-path=/api".split()
        flags += [f"--gateway={self.site['gateway']}", *(f"--to={backend.name}" for backend in self.backends[:2])]
        flag = self.random.choice(flags)
        self.change(flag)
        if flag.startswith("--to="):
            self.site["to"] = flag.removeprefix("--to=")

    def move_gateway(self):
        """The operator copies the policy to the other gateway only if weft says that it would be left behind."""
        former = self.site["gateway"]
        (gateway,) = set(GATEWAYS) - {former}
        if all(site["gateway"] == former for site in self.sites.values()):
            self.m.control.weft("delete", f"authorizationpolicy/{gateway}")
        tried = self.m.publish(self.host, "--gateway", gateway, "--force", "--dry-run", *OWN)
        if f"default/{former} has applied to {self.host}" in tried.stderr:
            assert tried.returncode == 4
            deny_secret(self.m, gateway, gateway)
        self.change("--gateway", gateway)
        self.site["gateway"] = gateway

    def move_port(self, by_colour=False):
        for backend in self.backends:
            is_explicit = backend.kind == "private" and self.random.random() < 0.3
            backend.move(by_colour, **({"address": "127.0.0.1"} if is_explicit else {}))
            self.m.wait_service(self.m["web"], f"http://{backend.name}:7000/")
        self.past.clear()  # a rollback would restore the policies of former ports

    def switch_colour(self):
        self.move_port(by_colour=True)

    def rename(self):
        backend = self.random.choice(self.backends)
        former = backend.name
        backend.rename()
        for self.host, site in self.sites.items():
            if site["to"] == former:
                self.change("--to", backend.name)
                site["to"] = backend.name
        self.past.clear()

    def restrict(self):
        which = self.random.choice(list(REFUSALS))
        if self.random.random() < 0.4:
            self.change(f"--no-{which}")
            self.site["guards"].pop(which, None)
        else:
            self.change(f"--{which}", self.values[which])
            self.site["guards"].setdefault(which, [])

    def add_host(self):
        names = self.site["names"]
        if len(names) > 2:
            self.change("--no-host", names.pop(1))
        names.append(f"n{next(self.numbers)}.own.test")
        if self.random.random() < 0.3:
            self.change(names[-1])
        else:
            add_name(self.m, self.name, names[-1])

    def edit(self):
        def add_port(document):
            servers = document["spec"]["servers"]
            servers.append({**servers[0], "port": {"number": 8443, "name": "more", "protocol": "HTTPS"}})
            self.site["ports"].append(8443)

        def add_rule(document):
            rule = {"match": [{"uri": {"prefix": "/hand"}}], "route": [{"destination": {"host": "api"}}]}
            limits = {k: v for k, v in document["spec"]["http"][-1].items() if k in ("name", "maxRequestBytes")}
            document["spec"]["http"].insert(0, rule | limits)

        if 8443 not in self.site["ports"] and self.random.random() < 0.5:
            edit(self.m, "gateway", self.name, add_port)
        else:
            edit(self.m, "virtualservice", self.name, add_rule)

    def exempt(self):
        field, value = self.random.choice((("notPaths", "/open"), ("notHosts", self.site["names"][-1])))

        def add_exception(document):
            for rule in document["spec"]["rules"]:
                rule["to"][0]["operation"].setdefault(field, []).extend([value, f"{value}:*"])

        for which in self.random.sample(list(self.site["guards"]), min(len(self.site["guards"]), 1)):
            edit(self.m, "authorizationpolicy", f"{self.name}-{which}", add_exception)
            self.site["guards"][which].append(value)

    def rollback(self):
        revision = self.random.choice(list(self.past))
        told = said(self.m.control.weft("rollback", str(revision), "--open-access"))
        before, self.sites = self.sites, copy.deepcopy(self.past[revision])
        for host in before.keys() & self.sites.keys():
            for which in before[host]["guards"].keys() - self.sites[host]["guards"].keys():
                assert f"no longer restricted by {host.replace('.', '-')}-{which}" in told

    def prune(self):
        """All sites move into a repository, and then one leaves it."""
        files = {host: must(self.m.publish(host, "--dry-run", "-o", "yaml")) for host in self.sites}
        for hosts in list(files), [host for host in files if host != self.host]:
            if hosts:
                documents = [d for host in hosts for d in yaml.safe_load_all(files[host])]
                (self.m.control.dir / "git.yaml").write_text(yaml.safe_dump_all(documents))
                must(self.m.control.weft("apply", "-f", "git.yaml", "--owner", "git", "--take-over", "--prune"))
                self.sites = {host: self.sites[host] for host in hosts}

    def check(self):
        """Each stranger lacks one of the three things. Port 80 is called as by a trusted proxy."""
        for which, refusal in REFUSALS.items():
            wanted = {}
            for site in self.sites.values():
                for name, port, path in itertools.product(site["names"], site["ports"], PATHS):
                    is_open = which not in site["guards"] or {name, path} & set(site["guards"][which])
                    wanted[f"http{'s' * (port != 80)}://{name}:{port}{path}"] = 200 if is_open else refusal
            has = {"allow": "-Ha: b", "password": "-uann:secret", "login": "-Hx-session: 1"}
            has[which] = "-Hx-forwarded-for: 198.51.100.1" if which == "allow" else "-Ha: b"
            got = {}
            for site in self.sites.values():
                got |= self.visit(site["gateway"], has.values(), [u for u in wanted if self.is_of(site, u)])
            assert got == wanted, f"without {which}"
            self.seen.update(wanted.values())
        for site, gateway in itertools.product(self.sites.values(), GATEWAYS):
            path = SECRET if gateway == site["gateway"] else "/"
            urls = [f"https://{name}{path}" for name in site["names"]]
            assert 200 not in self.visit(gateway, ("-uann:secret", "-Hx-session: 1"), urls).values()

    @staticmethod
    def is_of(site, url):
        return url.split("/")[2].split(":")[0] in site["names"]

    def visit(self, gateway, flags, urls):
        flags = ("-k", "--connect-to", f"::{self.m[gateway].ip4}:", *flags, "-Hx-forwarded-proto: https")
        said = self.m["office"].curl(*flags, "-w", "%{stderr}<%{http_code}>", *urls).stderr
        return dict(zip(urls, map(int, re.findall(r"<(\d+)>", said)), strict=True))


@pytest.mark.parametrize(
    "seed,steps", [(1, 25), *(pytest.param(n, 100, marks=pytest.mark.takes_long) for n in (2, 3, 4))]
)
def test_no_history_opens_what_nobody_has_named(m, backends, seed, steps):
    history, stranger = History(m, seed, backends), Stranger(m, backends)
    try:
        history.step()  # this site is older than the trust
        configure(m, trustedProxies=[m["office"].ip4])
        history.past = {m.revision(): copy.deepcopy(history.sites)}
        for _ in range(steps):
            history.step()
            history.check()
            stranger.call_all()
    finally:
        stranger.stop()
    print(history.seen, stranger.calls, "calls of the stranger")
    assert set(history.seen) == {200, *REFUSALS.values()} and stranger.calls > steps and not stranger.got
