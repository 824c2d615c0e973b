"""What keeps a published site working: its health check, a failed weft publish, a rename, and its error page."""

import json
import shlex
import signal

import pytest
from mesh import Mesh, binary, wait_until
from sites import must, self_signed

SITE = "shop.own.test"
# It reads its settings for each request. Like Django, it judges the host and the scheme before any page.
PROGRAM = """
import http.server, json, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with open(f"settings-{os.environ['PORT']}") as file:
            settings = json.load(file)
        host, status = self.headers["host"], settings.get("status", 200)
        if self.path == "/crash":
            return
        if host.split(":")[0] not in settings.get("hosts", [host.split(":")[0]]):
            status = 400
        elif "scheme" in settings and self.headers["x-forwarded-proto"] != settings["scheme"]:
            status = 301
        elif self.headers["x-key"] != settings.get("key"):
            status = 403
        body = json.dumps({"port": int(os.environ["PORT"]), "prefix": self.headers.get_all("x-forwarded-prefix")})
        self.send_response(status)
        self.send_header("location", f"https://{host}{self.path}")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode() * (self.command == "GET"))
    do_HEAD = do_GET
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
CHECK = "'check=http /up' check_interval=100ms check_timeout=30s"


def weft(host, line, code=0):
    done = host.weft(*shlex.split(line), seconds=150)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def behave(host, port=8000, **settings):
    (host.dir / "new").write_text(json.dumps(settings))
    (host.dir / "new").replace(host.dir / f"settings-{port}")


def start(host, port=8000):
    behave(host, port)
    host.app(f"app{port}", port, "-c", PROGRAM)


def build(m):
    """`box` is the server and the gateway. The programs run there and on `web`."""
    box = m.server("box")
    m.host("outside")
    box.service("gateway", None, kind="gateway", label_istio="ingressgateway").join()
    m.host("web").join()
    self_signed(box, "own", "*.own.test")
    weft(box, "credential create own --cert own.pem --key own.key")


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        build(m)
        for host in m["box"], m["web"]:
            start(host)
        start(m["box"], 8001)
        yield m


@pytest.fixture
def m(mesh):
    yield mesh
    for site in json.loads(must(mesh["box"].weft("publish", "-o", "json")))["items"]:
        weft(mesh["box"], f"publish {site['hosts'][0]} --remove")
    for host in mesh["box"], mesh["web"]:
        behave(host)
        for service in host.status()["services"]:
            if not service["gateway"]:
                weft(host, f"service remove {service['name']}")


def publish(m, flags, code=0, site=SITE):
    return weft(m["box"], f"publish {site} --credential own {flags}", code)


def visit(m, path="/", *flags, site=SITE):
    url, to = f"https://{site}{path}", f"::{m['box'].ip4}:"
    body, _, status = must(m["outside"].curl("-k", "--connect-to", to, "-w|%{http_code}", *flags, url)).rpartition("|")
    return int(status), body


def health(host):
    return next(s["health"] for s in host.status()["services"] if "health" in s)


def becomes(host, state, **members):
    wait_until(f"it is {state} with {members}", lambda: health(host).items() >= {"state": state, **members}.items())


def stays_healthy(host):
    def count(result):
        return host.metric("weft_health_checks_total", result=result)

    passed, failed = count("passed"), count("failed")
    wait_until("it passes five more checks", lambda: count("passed") >= passed + 5)
    assert count("failed") == failed


# ---- checks ----


def test_a_check_has_the_name_and_scheme_of_the_site(m):
    web = m["web"]
    behave(web, hosts=[SITE], scheme="https")
    assert "answered 400" in weft(web, f"service add checked port=8000 {CHECK}")
    publish(m, "--to checked")
    becomes(web, "healthy", site=SITE)
    for settings, reason in (
        ({"scheme": "https", "status": 500}, "answered 500"),
        ({"scheme": "never"}, "answered 301 with a redirect to itself"),
        ({"hosts": ["127.0.0.1"]}, "answered 400"),
    ):
        behave(web, **settings)
        becomes(web, "unhealthy", reason=f"127.0.0.1:8000 {reason} for https://{SITE}")
        behave(web, hosts=[SITE], scheme="https")
        becomes(web, "healthy")
    web.agent.stop()
    behave(web, hosts=["127.0.0.1"])
    web.start_agent()
    becomes(web, "unhealthy")


def test_no_change_of_sites_withdraws_a_healthy_instance(m):
    web = m["web"]
    behave(web, hosts=["127.0.0.1", web.ip4])
    weft(web, f"service add kept port=8000 {CHECK}")
    publish(m, "--to kept")
    wait_until("it is noted", lambda: "only without the name of its site" in " ".join(web.status()["notes"]))
    stays_healthy(web)
    behave(web, hosts=["127.0.0.1", SITE])
    becomes(web, "healthy", site=SITE)
    assert "name of its site" not in " ".join(web.status()["notes"])
    behave(web, hosts=[SITE])
    for line in "a.own.test --credential own --to kept", f"{SITE} --remove", "a.own.test --remove":
        weft(m["box"], f"publish {line}")
        m.wait_synced()
        stays_healthy(web)
    assert health(web)["state"] == "healthy"


def test_a_redirect_to_https_does_not_hide_a_program_that_has_never_worked(m):
    web = m["web"]
    behave(web, scheme="https", status=500)
    weft(web, "service add broken port=8000")
    publish(m, "--to broken")
    m.wait_synced()
    assert "answered 500" in weft(web, f"service add broken port=8000 {CHECK}")


def test_a_check_can_name_its_host_and_headers(m):
    web = m["web"]
    behave(web, hosts=["inner"], key="a secret", scheme="https")
    keys = "check_host=inner:81 check_header.x-forwarded-proto=https"
    assert "answered 403" in weft(web, f"service add named port=8000 {CHECK} {keys}")
    weft(web, f"service add named port=8000 {CHECK} {keys} 'check_header.X-Key=a secret'")
    becomes(web, "healthy")
    assert "secret" not in web.page("/status")[1]
    for wrong in "check_host=a/b", "check_host=a:0", "check_header.host=a", "check_header.content-length=1":
        assert wrong.split("=")[0] in weft(web, f"service add named port=8000 {CHECK} {wrong}", 4)
    for check in "", "check=tcp":
        assert "check_host has no meaning" in weft(web, f"service add named port=8000 {check} {keys}", 4)
    stays_healthy(web)


# ---- weft publish ----


def documents(m):
    items = json.loads(must(m["box"].weft("get", "all", "-l", f"weft/site={SITE}", "-o", "json")))["items"]
    return {(d["kind"], d["metadata"]["name"]): (d["metadata"]["annotations"], d["spec"]) for d in items}


def test_a_change_that_breaks_a_working_site_is_undone(m):
    publish(m, "--to localhost:8000 --hsts --rate-limit 999/s")
    before = documents(m)
    assert "has undone it; --force" in publish(m, "--to localhost:8009 --compress --no-rate-limit", 1)
    assert visit(m)[0] == 200 and documents(m) == before


def test_other_failed_changes_stay(m):
    assert "worked before" not in publish(m, "--to localhost:8009 --timeout 1ms", 8)
    m.wait_synced()
    assert "worked before" not in publish(m, "--to localhost:8008 --timeout 1ms", 8)
    publish(m, "--to localhost:8000")
    no_authority = "--no-credential --acme-directory https://127.0.0.1:8009/"
    assert "worked before" not in weft(m["box"], f"publish {SITE} not-ready.test {no_authority}", 4)
    assert "not-ready.test" in weft(m["box"], f"publish {SITE}")
    publish(m, "--no-host not-ready.test")
    for flag, why in ("--force", "because of --force"), ("--allow 192.0.2.1", "because it restricts the site"):
        told = publish(m, f"--to localhost:8009 {flag}", 1)
        assert f"stays {why}" in told and ":8009" in weft(m["box"], f"publish {SITE}")
        weft(m["box"], told.rpartition("weft ")[2])
        m.wait_synced()
        assert visit(m)[0] == 200


@pytest.mark.parametrize("site,result", [(SITE, "has been changed again"), ("b.own.test", "has undone it")])
def test_an_undo_loses_no_change_of_another_operator(m, site, result):
    publish(m, "--to localhost:8000")
    revision = m.revision()
    failing = m["box"].start("publish", binary(), "publish", SITE, "--to", "localhost:8009")
    wait_until("it is stored", lambda: m.revision() > revision)
    failing.popen.send_signal(signal.SIGSTOP)
    try:
        m["box"].weft("publish", site, "--credential=own", "--to=localhost:8008", "--hsts", "--timeout=1ms", "--force")
    finally:
        failing.popen.send_signal(signal.SIGCONT)
    assert failing.popen.wait(60) == 1 and result in failing.text()
    assert ":8008 --hsts" in weft(m["box"], f"publish {site}")


def test_a_first_page_that_begins_to_fail_is_announced(m):
    publish(m, "--to localhost:8000")
    behave(m["box"], 8001, hosts=["127.0.0.1"])
    told = publish(m, "--to localhost:8001")
    behave(m["box"], 8001)
    assert "answered with status 200 before this change, and now with 400" in told


def test_a_stripped_path_is_forwarded(m):
    def prefix(path):
        return json.loads(visit(m, path, "-Hx-forwarded-prefix: /own")[1])["prefix"]

    publish(m, "--strip-path /a%20b=localhost:8001 --strip-path /v1/=localhost:8001 --to localhost:8000")
    assert [prefix(path) for path in ("/v1", "/v1/x", "/a%20b/x", "/v1x")] == [["/v1"], ["/v1"], ["/a%20b"], None]
    publish(m, "--request-header x-forwarded-prefix:")
    assert prefix("/v1/x") is None


# ---- services ----


def test_a_rename_names_the_sites_and_callers_that_it_breaks(m):
    box, web = m["box"], m["web"]

    def rename(host, name, **keys):
        return weft(host.service(name, 8000, file="renamed", **keys), "agent reload")

    rename(web, "first")
    publish(m, "--to first")
    publish(m, "--to first:8000", site="port.own.test")
    told = rename(web, "first", service_port=81)
    assert "default/first:8000, the site port.own.test does not" in told and SITE not in told and "callers" not in told
    rename(web, "first")
    weft(box, "host grant box first")
    rename(box, "first")
    assert "without" not in rename(box, "second")
    told = rename(web, "third")
    assert f"without default/first, the site {SITE} does not answer;" in told and "/sa/gateway\n" in told
    assert "without" not in rename(web, "fourth")
    for host in box, web:
        (host.config / "services.d/renamed.ini").unlink()
        weft(host, "agent reload")
    weft(web, "service add added port=8000")
    publish(m, "--to added")
    assert f"the site {SITE} does not answer" in weft(web, "service remove added")


def test_service_add_replaces_only_the_file_of_join(m):
    late = m.host("late")
    start(late)
    late.join_flags = ["--service", "joined:8000:http", "--service", "edited:8002"]
    late.join()
    joined, edited = (late.config / f"services.d/{name}.ini" for name in ("joined", "edited"))
    edited.write_text(edited.read_text() + "version = v1\n")
    assert "defined twice" in weft(late, "service add edited port=8002", 4)
    weft(late, "service add joined port=8000 check=nonsense", 4)
    assert sorted((late.config / "services.d").iterdir()) == [edited, joined]
    m.wait_service(m["web"], "http://joined:8000/")
    load = m["web"].load("http://joined:8000/")
    load.wait_for(10)
    assert f"replaces {joined}" in weft(late, f"service add joined port=8000 protocol=http {CHECK}")
    assert "replaces" not in weft(late, f"service add joined port=8000 protocol=http {CHECK}")
    seen = load.stop()
    assert set(seen["statuses"]) == {"200"} and not seen["errors"]
    assert list((late.config / "services.d").iterdir()) == [edited]
    becomes(late, "healthy")


@pytest.mark.parametrize("name", ["box", "web"])
def test_the_error_page_appears_when_the_program_gives_no_response(m, name):
    host = m[name]
    weft(host, f"service add paged-{name} port=8000")
    publish(m, f"--to paged-{name}")
    gateway = json.loads(must(m["box"].weft("get", "gateway", "shop-own-test", "-o", "json")))
    gateway["metadata"]["annotations"]["weft/error-page-5xx"] = "back soon"
    m.apply(json.dumps(gateway))
    assert visit(m, "/crash") == (503, "back soon") and "x-weft" not in visit(m, "/crash", "-i")[1]
    behave(host, status=503)
    assert json.loads(visit(m)[1])["port"] == 8000
    host.apps["app8000"].stop()
    try:
        assert visit(m) == (503, "back soon")
    finally:
        start(host)
