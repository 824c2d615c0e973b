"""What the console needs below the browser: links, sessions and their protection, and /v1/traffic."""

import gzip
import http.client
import json
import re
import ssl
import urllib.parse

import pytest
from browser import Console
from conftest import APP
from fixtures.api import connect_from, credential
from mesh import PORT, PYTHON, ROOT, wait_until

PAGE = ROOT / "cmd/modules/console/page"
DENY = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: closed}
spec: {selector: {matchLabels: {app: bank}}, action: DENY, rules: [{}]}
"""
STRICT = """
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: strict}
spec: {mtls: {mode: STRICT}}
"""
MIRROR = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http: [{route: [{destination: {host: web}}], mirror: {host: safe, port: {number: 8082}}}]
"""


class Client:
    """Sends what a browser would, from a host of the mesh."""

    def __init__(self, host, link):
        self.host, self.url = host, urllib.parse.urlsplit(link)
        self.origin = f"{self.url.scheme}://{self.url.netloc}"
        self.code = self.url.fragment.removeprefix("login=")
        self.headers = {"origin": self.origin}

    def ask(self, method, target, body=None, **changed):
        connection = http.client.HTTPConnection(self.url.netloc)
        connection.sock = connect_from(self.host, (self.url.hostname, self.url.port))
        if self.url.scheme == "https":
            tls = ssl.create_default_context(cafile=self.host.mesh.control.state / "ca" / "root.crt")
            connection.sock = tls.wrap_socket(connection.sock, server_hostname=self.url.hostname)
        headers = {**self.headers, **{name.replace("_", "-"): value for name, value in changed.items()}}
        connection.request(method, target, body, {name: value for name, value in headers.items() if value})
        response = connection.getresponse()
        response.text = response.read().decode()
        connection.close()
        return response

    def sign_in(self):
        response = self.ask("POST", "/console/session", self.code)
        assert response.status == 200, response.text
        self.cookie = response.getheader("set-cookie")
        self.headers.update({"cookie": self.cookie.split(";")[0], "weft-console": response.text})
        return self


@pytest.fixture(params=["loopback", "direct"])
def link_for(m, request):
    """Makes a client with the link of a token, by each of the two ways."""
    consoles = []

    def make(token):
        laptop, env = m["outsider"], {"WEFT_TOKEN": token}
        if request.param == "direct":
            return Client(laptop, json.loads(laptop.weft("console", "--direct", "-o", "json", env=env).stdout)["url"])
        consoles.append(Console(laptop, env=env))
        return Client(laptop, consoles[-1].link)

    yield make
    for console in consoles:
        console.stop()


def test_a_link_works_once_and_nothing_else_is_open(m, link_for):
    client = link_for(credential(m, "once"))
    assert client.ask("GET", "/console/").status == client.ask("GET", "/console/entry/start.js").status == 200
    for target in ("/console/main.js", "/console/entry/../main.js", "/v1/status", "/v1/traffic"):
        assert client.ask("GET", target, weft_console="none").status in (401, 404), target
    for wrong in ("", client.code[:-1], client.code + "x"):
        assert client.ask("POST", "/console/session", wrong).status == 401
    client.sign_in()
    assert client.ask("POST", "/console/session", client.code).status == 401
    assert json.loads(client.ask("GET", "/v1/whoami").text)["name"] == "once"
    assert client.ask("DELETE", "/console/session").status == 200
    assert client.ask("GET", "/v1/whoami").status == client.ask("GET", "/console/main.js").status == 401


def test_a_session_needs_both_secrets_and_its_own_page(m, link_for):
    client, other = link_for(credential(m, "both")), link_for(credential(m, "other")).sign_in()
    assert client.ask("POST", "/console/session", client.code, origin="http://site.test").status == 403
    client.sign_in()
    assert "; HttpOnly; SameSite=Strict" in client.cookie
    assert ("; Secure" in client.cookie) == client.origin.startswith("https")
    assert client.ask("POST", "/v1/requests", "{}").status == 200
    refused = [
        {"cookie": None},
        {"weft_console": None},
        {"weft_console": other.headers["weft-console"]},
        {"origin": None},
        {"origin": "null"},
        {"origin": client.origin + "1"},
        {"sec_fetch_site": "same-site"},
        {"host": f"site.test:{client.url.port}", "origin": f"{client.url.scheme}://site.test:{client.url.port}"},
    ]
    for change in refused:
        assert client.ask("POST", "/v1/requests", "{}", **change).status in (401, 403), change
    for target in ("/console/", "/console/main.js", "/v1/status", "/console/missing.js"):
        response = client.ask("GET", target)
        policy = response.getheader("content-security-policy")
        assert "default-src 'none'" in policy and "frame-ancestors 'none'" in policy and "unsafe" not in policy
        assert response.getheader("x-content-type-options") == "nosniff"


def test_a_session_has_the_rights_of_its_credential_and_ends_with_it(clean, link_for):
    m = clean
    admin = link_for(credential(m, "boss")).sign_in()
    editor = link_for(credential(m, "team", "edit", namespaces=["shop"])).sign_in()
    large = DENY.replace("{name: closed}", "{name: closed, namespace: shop}") + "# padding\n" * 5000
    assert editor.ask("POST", "/v1/apply", DENY, content_type="text/plain").status == 403
    assert editor.ask("POST", "/v1/apply", large, content_type="text/plain").status == 200
    assert m.api("GET", "/v1/revisions")[1]["items"][0]["who"].startswith("team")
    token = credential(m, "smuggled")
    assert editor.ask("POST", "/v1/tokens", "{}", authorization=f"Bearer {token}").status == 403
    for target in ("/v1/operators", "/v1/console/links", "/v1/hosts", "/v1/hosts/", "/v1/authority/rotate"):
        response = admin.ask("POST", target, "{}")
        assert response.status == 403 and "command line" in response.text, target
    m.api("DELETE", "/v1/operators/team")
    response = editor.ask("GET", "/v1/status")
    assert response.status == 401 and "revoked" in response.text


def test_a_console_stays_with_its_login(m):
    laptop = m["outsider"]
    env = {"XDG_CONFIG_HOME": str(laptop.dir / "config"), "WEFT_SOCKET": ""}
    for name, role in (("high", "admin"), ("low", "view")):
        (laptop.dir / "token").write_text(credential(m, name, role))
        assert laptop.weft("login", "--name", name, "--token-file", "token", env=env).returncode == 0
    console = Console(laptop, "--context", "low", "--port", "15099", env=env)
    assert console.origin == "http://127.0.0.1:15099"
    assert re.findall(r"\S+:15099", laptop.run("ss", "-Hltn").stdout) == ["127.0.0.1:15099"]
    assert "in use" in laptop.weft("console", "--port", "15099", env=env).stderr
    current = Console(laptop, env=env)
    clients = [Client(laptop, c.link).sign_in() for c in (console, current)]
    laptop.weft("context", "use", "high", env=env)
    assert [json.loads(c.ask("GET", "/v1/whoami").text)["role"] for c in clients] == ["view", "view"]
    assert laptop.weft("logout", "low", env=env).returncode == 0
    assert [c.ask("GET", "/v1/whoami").status for c in clients] == [401, 401]
    console.stop()
    current.stop()


def test_the_command_refuses_what_cannot_work(m):
    assert m.control.weft("console", "--port", "0").returncode == 2
    assert m.control.weft("console", "--direct", "--port", "1").returncode == 2
    assert "weft login" in m.control.weft("console", "--direct").stderr
    assert m.control.weft("console", "--socket", "missing.sock").returncode == 3
    assert m.control.weft("console", env={"WEFT_TOKEN": credential(m, "cut")[:-9]}).returncode != 0


def test_the_page_is_small_and_built_in(m):
    link = m["outsider"].weft("console", "--direct", env={"WEFT_TOKEN": credential(m, "size")}).stdout.strip()
    assert link.startswith(f"https://{m.control.ip4}:{PORT}/console/#login=")
    client = Client(m["outsider"], link).sign_in()
    files = [f for f in PAGE.rglob("*") if f.is_file() and f.suffix != ".ts"]
    assert sum(len(gzip.compress(f.read_bytes())) for f in files) < 400_000
    for f in (files[0], files[-1], PAGE / "lib" / "format.js"):
        assert client.ask("GET", f"/console/{f.relative_to(PAGE)}").text == f.read_text()


def edges(m, query=""):
    status, traffic = m.api("GET", f"/v1/traffic{query}")
    assert status == 200 and traffic["silent"] == [], traffic
    return {(e["from"]["name"], e["to"]["name"], e.get("version")): e for e in traffic["edges"]}


def test_traffic_counts_each_call_once(clean):
    m, client, outsider = clean, clean["client"], clean["outsider"]
    wait_until("a round after the last join", lambda: m.api("GET", "/v1/traffic")[1]["silent"] == [])
    hour = {key: e["hour"] for key, e in edges(m).items()}
    assert hour["client", "web", "v1"]["requests"] > 0  # from before the first question

    def since(key, name):
        return edges(m).get(key, {"hour": {name: 0}})["hour"][name] - hour.get(key, {name: 0})[name]

    m.apply(DENY)
    answers = client.many("http://web:8080/", 40)
    assert [a.status for a in client.many("http://bank:8081/", 7)] == [403] * 7
    outsider.many(f"http://{m['web-v1'].ip4}:8080/", 5)
    wanted = {
        (("client", "web", "v1"), "requests"): sum(a.json()["app"] == "web-v1" for a in answers),
        (("client", "web", "v2"), "requests"): sum(a.json()["app"] == "web-v2" for a in answers),
        (("client", "web", "v1"), "plaintext"): 0,
        (("client", "bank", None), "requests"): 7,
        (("client", "bank", None), "refused"): 7,
        (("client", "bank", None), "failed"): 0,
        ((outsider.ip4, "web", "v1"), "plaintext"): 5,
    }
    wait_until(f"the edges have {wanted}", lambda: all(since(*k) == n for k, n in wanted.items()), every=0.3)

    chosen = edges(m, "?namespace=default&service=bank&history=true")
    assert list(chosen) == [("client", "bank", None)]
    history = chosen["client", "bank", None]["history"]
    assert len(history) == 60 and any(minute and minute[2] > 0 for minute in history)
    assert edges(m, "?namespace=elsewhere") == {}
    assert m.api("GET", "/v1/traffic?history=maybe")[0] == 400


def test_traffic_shows_open_connections(m):
    hold = "import socket, time; s = socket.create_connection(('sink', 8083)); time.sleep(99)"
    m["vault"].service("sink", 8083, protocol="tcp")
    listen = "import socket, time; s = socket.create_server(('', 8083)); time.sleep(99)"
    sink = m["vault"].start("sink", PYTHON, "-c", listen)
    m["vault"].weft("agent", "reload")
    assert m["client"].run("getent", "hosts", "sink").returncode == 0
    m.wait_synced()
    # The reload has reconnected the agent, and the server may have asked for its counts just then.
    wait_until("all hosts have reported", lambda: not m.api("GET", "/v1/traffic")[1]["silent"], every=0.3)
    holder = m["client"].start("hold", PYTHON, "-c", hold)
    wait_until("the connection is an edge", lambda: edges(m)["client", "sink", None]["open"] == 1, every=0.3)
    assert edges(m)["client", "sink", None]["tcp"]
    holder.stop()
    sink.stop()
    wait_until("it is closed", lambda: edges(m)["client", "sink", None]["open"] == 0, every=0.3)


def wait_for_hour(m, key, **wanted):
    def has_them():
        hour = edges(m)[key]["hour"]
        if not wanted.items() <= hour.items():
            raise ValueError(hour)
        return True

    wait_until(f"{key} has {wanted}", has_them, every=0.3)


def test_traffic_counts_a_refused_connection_once(clean):
    m, client = clean, clean["client"]
    m["vault"].service("db", 8084, protocol="tcp", version="v1").app("db", 8084, APP, NAME="db")
    m["vault"].weft("agent", "reload")
    assert client.run("getent", "hosts", "db").returncode == 0
    m.wait_synced()
    assert [client.curl("http://db:8084/").returncode for _ in range(6)] == [0] * 6
    m.apply(DENY.replace("bank", "db"))
    # curl takes an early reset for a failure to connect, and would try the IPv6 address, too.
    assert all(client.curl("http://db:8084/", "-4").returncode for _ in range(2))
    wait_for_hour(m, ("client", "db", "v1"), requests=8, refused=2, failed=0)
    m.apply(STRICT)
    assert m["outsider"].curl(f"http://{m['vault'].ip4}:8084/").returncode
    wait_for_hour(m, (m["outsider"].ip4, "db", "v1"), requests=1, refused=1, failed=0)
    assert [key for key in edges(m) if key[:2] == ("client", "db")] == [("client", "db", "v1")]


def test_traffic_has_mirrored_requests(clean):
    m, key = clean, ("client", "safe", None)
    before = edges(m)[key]["hour"]
    m.apply(MIRROR)
    m["client"].many("http://web:8080/status/500", 5)
    wait_for_hour(m, key, requests=before["requests"] + 5, failed=before["failed"] + 5)


def test_traffic_names_a_host_that_is_away(m):
    m["web-v2"].agent.kill()
    for _ in range(2):  # also in rounds that began without it
        seen = m.api("GET", "/v1/traffic")[1]["time"]
        wait_until("a round has ended", lambda: m.api("GET", "/v1/traffic")[1]["time"] != seen, every=0.3)
    assert m.api("GET", "/v1/traffic")[1]["silent"] == ["web-v2"]
    m["web-v2"].start_agent()
    wait_until("it reports again", lambda: m.api("GET", "/v1/traffic")[1]["silent"] == [], every=0.3)
