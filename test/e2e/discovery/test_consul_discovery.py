"""Consul's discovery API and DNS names. The long cases put the same services into a real Consul and
into weft, and compare what real clients get.
"""

import concurrent.futures
import http.client
import json
import re
import subprocess
import time

import conda
import pytest
from databases import cut_off, reconnect, without_server
from mesh import NAMESERVER, PYTHON, ROOT, Mesh, binary, ip, wait_until

WEFT, CONSUL = 8510, 8500
TRAEFIK = ["traefik.enable=true", "traefik.http.routers.web.rule=Host(`web.example`)"]


def call(host, path, body=None, port=WEFT):
    """(status, index, answer) of a GET, or of a PUT if there is a body."""

    def run():
        host.enter()
        c = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        try:
            c.request("GET" if body is None else "PUT", f"/v1/{path}", None if body is None else json.dumps(body))
            r = c.getresponse()
            text = r.read().decode()
            return r.status, r.getheader("x-consul-index"), json.loads(text) if text[:1] in ("[", "{") else text
        except http.client.HTTPException as e:
            raise OSError(str(e)) from e
        finally:
            c.close()

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        return thread.submit(run).result()


def put(host, path, body="", port=WEFT):
    status, _, text = call(host, f"agent/{path}", body or {}, port)
    assert status == 200, text


def ids(host, query="web?passing", port=WEFT):
    status, _, rows = call(host, f"health/service/{query}", port=port)
    return sorted(row["Service"]["ID"] for row in rows) if status == 200 else status


def dig(host, name, kind="A", *where):
    """(status, records, the type of the authority). An SRV record has its target's address."""
    done = host.run("kdig", "+tcp", "+timeout=10", *where, name, kind)
    assert done.returncode == 0 and "malformed" not in done.stdout + done.stderr, done
    text = done.stdout
    parts = {
        section: [line.split() for line in lines.splitlines()]
        for section, lines in re.findall(r";; (\w+) SECTION:\n((?:[^;\n].*\n)+)", text)
    }
    addresses = {r[0]: r[4] for r in parts.get("ADDITIONAL", []) if r[3] in ("A", "AAAA")}
    records = sorted(" ".join([r[1], *r[4:-1], addresses.get(r[-1], r[-1])]) for r in parts.get("ANSWER", []))
    return re.search(r"status: (\w+)", text)[1], records, [f"{r[0]} {r[3]}" for r in parts.get("AUTHORITY", [])]


def restart(host):
    """As systemctl restart does: the new agent takes over from the old one."""
    host.agent = host.start(f"agent-{time.monotonic_ns()}", binary(), "agent", "run", "--replace")
    wait_until("the new agent has taken over", lambda: "took over from the agent" in host.agent.text())


def definitions(mesh):
    """(host, definition) of each instance. web3 is critical, and web4 warns."""
    a, b = mesh["a"], mesh["b"]
    for host, number, tags, status in (
        (a, 1, ["v1", *TRAEFIK], "passing"),
        (b, 2, ["v2", *TRAEFIK], "passing"),
        (b, 3, ["v3", *TRAEFIK], "critical"),
        (b, 4, ["v2", *TRAEFIK], "warning"),
    ):
        yield host, {
            "ID": f"web{number}",
            "Name": "web",
            "Tags": tags,
            "Address": host.ip4 if number % 2 else "",
            "Port": 8080 + number,
            "Meta": {"number": str(number)},
            "Weights": {"Passing": 256 * number, "Warning": 256},
            "Check": {"TTL": "1h", "Status": status},
        }
    yield a, {"ID": "db", "Name": "db", "Address": "10.77.0.200", "Port": 5432}  # only listed


def start_consul(host, server=None, more=()):
    program = conda.program("consul", "consul")
    role = ["-retry-join", server.ip4] if server else ["-server", "-bootstrap"]
    (host.dir / "consul.d").mkdir(exist_ok=True)
    host.env["PATH"] = f"{program.parent}:{host.env['PATH']}"
    host.start(
        "consul",
        *(program, "agent", *role, "-node", host.name, "-bind", host.ip4),
        *("-data-dir", host.dir / "consul", "-config-dir", host.dir / "consul.d"),
        *("-hcl", "disable_update_check = true", "-hcl", "performance { raft_multiplier = 1 }", *more),
    )
    wait_until(f"Consul on {host.name} has a leader", lambda: call(host, "catalog/nodes", port=CONSUL)[0] == 200, 60)


@pytest.fixture(scope="module")
def fleet():
    with Mesh() as mesh:
        mesh.server()
        for name in ("a", "b"):
            mesh.host(name).settings(consul_api=f"127.0.0.1:{WEFT}", consul_domain="consul", consul_dns="off")
            mesh[name].join(services="web,db,cache")
        for host, definition in definitions(mesh):
            put(host, "service/register", definition)
        for host in mesh.agents():
            wait_until("all are listed", lambda h=host: len(ids(h, "web")) == 4 and ids(h) == ["web1", "web2"])
            wait_until("db is listed", lambda h=host: ids(h, "db") == ["db"])
        yield mesh


def test_names_lead_to_the_instances_that_serve(fleet):
    a, b = fleet["a"], fleet["b"]
    assert dig(a, "web.service.consul") == ("NOERROR", [f"0 {a.ip4}", f"0 {b.ip4}"], [])
    assert dig(a, "v2.web.service.dc1.consul", "SRV")[1] == [f"0 1 256 8084 {b.ip4}", f"0 1 512 8082 {b.ip4}"]
    assert dig(a, "v3.web.service.consul") == ("NXDOMAIN", [], ["consul. SOA"])
    assert dig(b, "db.service.consul")[1] == ["0 10.77.0.200"]
    put(a, "service/register", {"Name": "cache", "Address": "a.example.com", "Port": 6380})
    wait_until("the host's own name is known", lambda: dig(b, "cache.service.consul")[1] == [f"0 {a.ip4}"])
    put(a, "service/deregister/cache")
    with open(fleet.dir / "names", "a") as names:
        names.write("10.77.0.201 old.service.consul\n")
    assert b.resolve("old.service.consul") == ["10.77.0.201"]


def test_each_host_has_a_node_id_of_its_own(fleet):
    """Traefik keeps health by the IDs of node and service, and hosts often give their instances the same one."""
    nodes = {(row["Node"]["Node"], row["Node"]["ID"]) for row in call(fleet["a"], "health/service/web")[2]}
    assert len(nodes) == len({id_ for _, id_ in nodes}) == 2
    assert nodes == {(row["Node"], row["ID"]) for row in call(fleet["b"], "catalog/service/web")[2]}


def test_a_negative_answer_for_a_mesh_name_has_an_soa(fleet):
    a = fleet["a"]
    assert dig(a, "web.mesh", "MX") == ("NOERROR", [], ["mesh. SOA"])
    assert dig(a, "web", "MX", "+edns") == ("NOERROR", [], ["web. SOA"])
    assert dig(a, "nobody.web.default.svc.cluster.local") == ("NXDOMAIN", [], ["cluster.local. SOA"])


def test_a_waiting_query_ends_when_its_own_answer_changes(fleet, record_property):
    a, b = fleet["a"], fleet["b"]
    index = call(a, "health/service/web?passing")[1]
    with concurrent.futures.ThreadPoolExecutor() as threads:
        web = threads.submit(call, a, f"health/service/web?passing&index={index}")
        db = threads.submit(call, a, f"health/service/db?index={index}&wait=3s")
        wait_until("both wait", lambda: a.run("ss", "-Htn", f"dport = :{WEFT}").stdout.count("ESTAB") == 2)
        assert not web.done()
        began = time.monotonic()
        put(b, "check/pass/service:web3")
        _, later, rows = web.result()
        record_property("figure", f"a change reached a waiting client in {time.monotonic() - began:.2f} s")
        assert int(later) > int(index) and len(rows) == 3
        assert db.result()[0] == 200
    put(b, "check/fail/service:web3")
    wait_until("it is critical again", lambda: ids(a) == ["web1", "web2"])


def test_a_host_is_settled_only_when_others_list_its_changes(fleet):
    a, b = fleet["a"], fleet["b"]
    for result in ("pass", "fail") * 5:
        put(b, f"check/{result}/service:web3")
        b.settle()
        assert ("web3" in ids(a)) == (result == "pass")


def test_a_drained_instance_may_fail_its_check(fleet):
    b = fleet["b"]
    for result in ("pass", "fail"):
        put(b, f"check/{result}/service:web3")
    assert "service-unhealthy" in b.settle().status()["problemCodes"]
    assert b.weft("drain", "web", "--force", "--no-wait").returncode == 0
    try:
        assert "service-unhealthy" not in b.status()["problemCodes"]
    finally:
        assert b.weft("undrain", "web", "--no-wait").returncode == 0
        b.settle()


def test_a_maintenance_is_in_the_audit_log(fleet):
    def rows():
        items = sorted(fleet.api("GET", "/v1/audit?limit=100")[1]["items"], key=lambda r: r["n"])
        mine = [r for r in items if r["actor"] == "host b: uid 0 (root)"]
        return [(r["action"], re.sub("@[0-9a-f]+", "", r["message"])) for r in mine]

    for path in "service/maintenance/web3", "maintenance":
        for query in "true&reason=new+disk", "true", "false", "false":
            put(fleet["b"], f"{path}?enable={query}")
    wanted = [("host.drain", "web: by Consul's API: new disk"), ("host.undrain", "web: by Consul's API")]
    wanted += [("host.drain", "by Consul's API: new disk"), ("host.undrain", "by Consul's API")]
    wait_until("each change has one row", lambda: rows() == wanted)
    fleet["b"].settle()


def test_bad_queries_get_a_reason(fleet):
    a = fleet["a"]
    assert call(a, "health/service/web?filter=x") == (400, None, "weft does not support the parameter filter")
    assert call(a, "catalog/services?dc=dc2")[0] == 400
    assert call(a, "health/connect/web")[0] == 501
    assert ids(a, "nobody") == []


def test_without_a_server_a_list_is_the_last_one_or_none(fleet):
    a = fleet["a"]
    new = fleet.host("new").join()
    new.agent.stop()
    a.agent.stop()  # it saves its state
    fleet.server_process.stop()
    try:
        a.start_agent()
        assert len(ids(a, "web")) >= 3
        new.settings(consul_api=f"127.0.0.1:{WEFT}", consul_domain="consul").start_agent()
        assert ids(new, "web?wait=100ms") == ids(new, "nobody?wait=100ms") == 500
        assert dig(new, "web.service.consul")[0] == "SERVFAIL"
    finally:
        fleet.start_server()
    assert len(ids(new, "web?wait=50s")) >= 3
    for host in fleet.agents():
        wait_until("all serve again", lambda h=host: ids(h) == ["web1", "web2"])


def test_a_previous_consul_gets_the_writes_and_adds_its_instances(fleet):
    """A small server stands in for Consul; a long case uses the real one."""
    host = fleet.host("moving")
    host.settings(consul_api=f"127.0.0.1:{WEFT}", consul_previous=f"127.0.0.1:{CONSUL}").join(services="web,db,cache")
    assert ids(host, "web?wait=200ms") == 500
    put(host, "service/register", {"Name": "cache", "Port": 6379, "Check": {"TTL": "1h"}})
    wait_until("status says so", lambda: "consul_previous" in host.weft("status").stdout)
    restart(host)
    host.app("consul", CONSUL, "-c", STAND_IN)
    wait_until("the write is repeated", lambda: '"cache"' in host.apps["consul"].text())
    assert '"Status":"warning"' in host.apps["consul"].text()
    assert ids(host) == ["old", "web1", "web2"]
    assert call(host, "kv/key") == (200, "7", "value")
    assert call(host, "health/service/secret")[::2] == (403, "denied")
    assert "consul_previous" not in host.weft("status").stdout

    assert ids(host, "web?filter=x") == ["old"]
    notes = str(host.status()["notes"])
    assert "/v1/kv" in notes and "some instances of web" in notes and "parameter filter" in notes
    put(host, "service/register", {"Name": "node exporter"})
    as_other = ("setpriv", "--reuid=4002", "curl", "-qsf", "-XPUT", "-d", "of-a-user")
    assert host.run(*as_other, f"127.0.0.1:{WEFT}/v1/kv/key").returncode == 0
    assert host.run(*as_other, f"127.0.0.1:{WEFT}/v1/agent/maintenance?enable=true").returncode != 0
    assert "node exporter" in host.apps["consul"].text() and "of-a-user" in host.apps["consul"].text()
    for command, value in ("drain --force --no-wait", "true"), ("undrain --no-wait", "false"):
        assert host.weft(*command.split(), "--all").returncode == 0
        said = f"/maintenance/cache?enable={value}"
        wait_until(f"Consul hears of the {command}", lambda said=said: said in host.apps["consul"].text())

    host.settings(consul_api=f"127.0.0.1:{WEFT}", consul_previous=f"127.0.0.1:{CONSUL}", consul_datacenter="fra1")
    restart(host)
    wait_until("status has the right name", lambda: "consul_datacenter = dc1" in str(host.status()["problems"]))

    host.settings(consul_api=f"127.0.0.1:{WEFT}", consul_previous=f"127.0.0.1:{CONSUL}", consul_merge="no")
    restart(host)
    assert ids(host) == ["web1", "web2"] and call(host, "kv/key")[2] == "value"
    assert call(host, "catalog/register", {"Node": "x"})[0] == 501
    host.apps["consul"].stop()
    assert ids(host) == ["web1", "web2"]


def test_a_container_gets_no_keys_of_a_consul_that_it_could_not_call_itself(fleet):
    host, box = fleet.host("docker"), fleet.host("box")
    bridge = "link add docker0 up type bridge\naddress add 172.17.0.1/16 dev docker0\n"
    bridge += f"link add veth0 up master docker0 type veth peer name eth9 netns {box.ns}\n"
    ip("-n", host.ns, "-batch", "-", text=bridge)
    ip("-n", box.ns, "-batch", "-", text="address add 172.17.0.2/16 dev eth9\nlink set eth9 up\n")
    host.app("consul", CONSUL, "-c", STAND_IN)
    host.settings(consul_api=f"0.0.0.0:{WEFT}", consul_previous=f"127.0.0.1:{CONSUL}").join()
    api = f"http://172.17.0.1:{WEFT}/v1"
    wait_until("the container may ask", lambda: box.http(f"{api}/status/leader").status == 200)
    assert call(host, "kv/key")[::2] == (200, "value")
    refusal = box.http(f"{api}/kv/key")
    assert refusal.status == 403 and "consul_previous" in refusal.body


STAND_IN = """
import http.server, json, urllib.parse
OLD = json.dumps([{"Node": {"Node": "old"}, "Service": {"ID": "old"}}])
class Consul(http.server.BaseHTTPRequestHandler):
    def send(self, status, text):
        self.send_response(status)
        self.send_header("X-Consul-Index", "7")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())
    def do_GET(self):
        if self.path.endswith("/datacenters"):
            return self.send(200, '["dc1"]')
        if self.path.endswith("/agent/checks"):
            return self.send(200, '{"service:cache": {"Status": "warning"}}')
        self.send(*(403, "denied") if "secret" in self.path else (200, "value" if "/kv/" in self.path else OLD))
    def do_PUT(self):
        body = self.rfile.read(int(self.headers["content-length"] or 0))
        print(urllib.parse.unquote(self.path), body.decode(), flush=True)
        self.send(200, "")
http.server.ThreadingHTTPServer(("127.0.0.1", 8500), Consul).serve_forever()
"""


# ---- beside the real Consul ----

PROMETHEUS = """scrape_configs:
- {job_name: all, consul_sd_configs: [{server: "127.0.0.1:PORT", services: [web, db], refresh_interval: 1s}]}
"""
HAPROXY = """global
    stats socket NAME.sock
defaults
    timeout connect 5s
    timeout client 30s
    timeout server 30s
resolvers names
    nameserver one SERVER
    accepted_payload_size 8192
    hold obsolete 1s
frontend front
    bind unix@NAME-front.sock
    default_backend web
backend web
    server-template web 8 _web._tcp.service.consul resolvers names resolve-opts allow-dup-ip init-addr none
"""


class Clients:
    """One of each program on a host, which follows either Consul or weft."""

    def __init__(self, host, port):
        self.host, self.port, self.name = host, port, f"clients-{port}"
        self.dns = ["@127.0.0.1", "-p", "8600"] if port == CONSUL else []
        host.start(
            f"traefik-{port}",
            conda.program("traefik", "traefik"),
            *("--api.insecure", f"--entrypoints.traefik.address=127.0.0.1:{port + 1000}"),
            *(f"--entrypoints.web.address=127.0.0.1:{port + 2000}", "--global.checknewversion=false"),
            f"--providers.consulcatalog.endpoint.address=127.0.0.1:{port}",
            *("--providers.consulcatalog.watch", "--providers.consulcatalog.exposedbydefault=false"),
            "--providers.providersthrottleduration=100ms",
        )
        (host.dir / f"{self.name}.yml").write_text(PROMETHEUS.replace("PORT", str(port)))
        host.start(
            f"prometheus-{port}",
            conda.program("prometheus", "prometheus"),
            *(f"--config.file={self.name}.yml", f"--storage.tsdb.path={self.name}"),
            f"--web.listen-address=127.0.0.1:{port + 3000}",
        )
        server = "127.0.0.1:8600" if port == CONSUL else f"{NAMESERVER}:53"
        (host.dir / f"{self.name}.cfg").write_text(
            HAPROXY.replace("SERVER", server).replace("NAME", str(host.dir / self.name))
        )
        host.start(f"haproxy-{port}", "haproxy", "-db", "-f", f"{self.name}.cfg")
        watch = (
            "consul",
            "watch",
            f"-http-addr=127.0.0.1:{port}",
            "-type=service",
            "-service=web",
            "-passingonly=true",
        )
        host.start(f"watch-{port}", *watch, f"cat > {self.name}.json")

    def traefik(self):
        service = self.host.http(f"http://127.0.0.1:{self.port + 1000}/api/http/services/web@consulcatalog").json()
        return sorted(server["url"] for server in service["loadBalancer"]["servers"])

    def prometheus(self):
        targets = self.host.http(f"http://127.0.0.1:{self.port + 3000}/api/v1/targets").json()["data"]["activeTargets"]
        return sorted((target["discoveredLabels"] for target in targets), key=lambda one: one["__address__"])

    def haproxy(self):
        ask = "import socket, sys; s = socket.socket(socket.AF_UNIX); s.connect(sys.argv[1]); "
        ask += "s.send(b'show servers state web\\n'); print(s.makefile().read())"
        text = subprocess.run(
            [PYTHON, "-c", ask, self.host.dir / f"{self.name}.sock"], capture_output=True, text=True
        ).stdout
        rows = [line.split() for line in text.splitlines() if " web" in line]
        return sorted((row[4], row[18], row[7]) for row in rows if row[5] == "2")  # address, port and weight

    def watch(self):
        rows = json.loads((self.host.dir / f"{self.name}.json").read_text())
        members = ("ID", "Service", "Tags", "Address", "Port", "Meta", "Weights")
        return [(r["Node"]["Node"], r["Node"]["Address"], *(r["Service"][m] for m in members)) for r in rows]

    def names(self):
        names = "web.service v2.web.service.dc1 v3.web.service _web._tcp.service _web._v1.service db.service b.node"
        return [
            dig(self.host, f"{name}.consul", kind, *self.dns)
            for name in names.split()
            for kind in (("SRV",) if name[0] == "_" else ("A",) if "node" in name else ("A", "AAAA", "SRV"))
        ]


def compare(real, ours, counts):
    """Wait until each client has that many results from Consul, and the same ones from weft."""
    for client, count in counts.items():

        def is_same(client=client, count=count):
            want, got = getattr(real, client)(), getattr(ours, client)()
            if want != got or len(want) != count:
                raise ValueError(f"Consul gives {len(want)}:\n{want}\nand weft:\n{got}")
            return True

        wait_until(f"{client} gets the same", is_same, 60, every=0.5)


@pytest.mark.takes_long
def test_real_clients_get_the_same_from_consul_and_from_weft(fleet):
    a, b = fleet["a"], fleet["b"]
    start_consul(a)
    start_consul(b, a)
    for host, definition in definitions(fleet):
        put(host, "service/register", definition, CONSUL)
    real, ours = Clients(a, CONSUL), Clients(a, WEFT)
    compare(real, ours, {"traefik": 3, "prometheus": 5, "haproxy": 3, "watch": 2, "names": 15})
    for port in (CONSUL, WEFT):
        put(b, "check/pass/service:web3", port=port)
        put(b, "check/fail/service:web4", port=port)
        put(a, "service/deregister/web1", port=port)
    compare(real, ours, {"traefik": 2, "prometheus": 4, "haproxy": 2, "watch": 2, "names": 15})


CHECKED = """
import http.server, socket, threading
STATUS = {"/busy": 429, "/broken": 500, "/empty": 204, "/unchanged": 304}
TARGET = {"/to-broken": "/broken", "/dir/to-good": "good", "/to-busy": "//127.0.0.1:7000/busy", "/loop": "/loop",
          "/to-private": "/private", "/elsewhere": "http://[::1]:7006/private"}
class Checked(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers["content-length"] or 0))
        is_good = {"/private": self.headers["authorization"] == "Basic dTpwQA==", "/good": False,
                   "/post": (self.command, body) == ("POST", b"hi")}.get(self.path, True)
        self.send_response(302 if self.path in TARGET else STATUS.get(self.path, 200 if is_good else 401))
        self.send_header("Location", TARGET.get(self.path, ""))
        self.send_header("Content-Length", "0")
        self.end_headers()
    do_HEAD = do_POST = do_GET
class Six(http.server.ThreadingHTTPServer):
    address_family = socket.AF_INET6
threading.Thread(target=Six(("::1", 7006), Checked).serve_forever).start()
http.server.ThreadingHTTPServer(("127.0.0.1", 7000), Checked).serve_forever()
"""
AT, WITH_LOGIN = "http://127.0.0.1:7000", "http://u:p%40@127.0.0.1:7000"
# name: (verdict, members of the check)
VERDICTS = {
    "under_score": ("passing", {"HTTP": f"{AT}/"}),
    "empty": ("passing", {"HTTP": f"{AT}/empty"}),
    "busy": ("warning", {"HTTP": f"{AT}/busy"}),
    "broken": ("critical", {"HTTP": f"{AT}/broken"}),
    "unchanged": ("critical", {"HTTP": f"{AT}/unchanged"}),
    "to-broken": ("critical", {"HTTP": f"{AT}/to-broken"}),
    "to-good": ("passing", {"HTTP": f"{AT}/dir/to-good"}),
    "to-busy": ("warning", {"HTTP": f"{AT}/to-busy"}),
    "loop": ("critical", {"HTTP": f"{AT}/loop"}),
    "no-login": ("critical", {"HTTP": f"{AT}/private"}),
    "login": ("passing", {"HTTP": f"{WITH_LOGIN}/private"}),
    "login-follows": ("passing", {"HTTP": f"{WITH_LOGIN}/to-private"}),
    "login-stays": ("critical", {"HTTP": f"{AT}/elsewhere", "Header": {"Authorization": ["Basic dTpwQA=="]}}),
    "head": ("passing", {"HTTP": f"{AT}/", "Method": "HEAD"}),
    "post": ("passing", {"HTTP": f"{AT}/post", "Method": "POST", "Body": "hi"}),
    "localhost4": ("passing", {"HTTP": "http://localhost:7000/"}),
    "localhost6": ("passing", {"TCP": "localhost:7006"}),
    "closed": ("critical", {"TCP": "localhost:7001"}),
}


def verdict(host, name, port):
    rows = call(host, f"health/service/{name}", port=port)[2]
    return min((c["Status"] for row in rows for c in row["Checks"]), key=["critical", "warning", "passing"].index)


@pytest.mark.parametrize("port", [WEFT, pytest.param(CONSUL, marks=pytest.mark.takes_long)])
def test_checks_and_names_mean_the_same_in_consul_and_in_weft(fleet, port):
    host = fleet.host(f"table{port}").app("checked", 7000, "-c", CHECKED)
    with open(fleet.dir / "names", "a") as names:
        names.write("10.77.0.202 db.cloud.test\n")
    if port == CONSUL:
        start_consul(host, more=("-recursor", NAMESERVER))
    else:
        host.settings(consul_api=f"localhost:{WEFT}", consul_domain="consul").join()
    for name, (want, check) in VERDICTS.items():  # each begins with another verdict, so its check must run
        first = "passing" if want == "critical" else "critical"
        put(host, "service/register", {"Name": name, "Check": {**check, "Interval": "1s", "Status": first}}, port)
    put(host, "service/register", {"Name": "cloud", "Address": "db.cloud.test", "Port": 5432}, port)

    def wait_for(verdicts):
        for name, want in verdicts.items():
            wait_until(f"{name} is {want}", lambda name=name, want=want: verdict(host, name, port) == want)

    def ask(name):
        status, records, _ = dig(host, f"{name}.service.consul", "A", "@127.0.0.1", "-p", "8600")
        return status, sorted({record.split()[1] for record in records})

    wait_for({name: want for name, (want, _) in VERDICTS.items()})
    assert ids(host, "busy?passing", port) == ids(host, "under-score", port) == []
    assert "under_score" in call(host, "catalog/services", port=port)[2]
    assert ask("under_score") == ask("busy") == ("NOERROR", [host.ip4])
    assert ask("nobody") == ask("broken") == ask("under-score") == ("NXDOMAIN", [])
    wait_until("the alias is known", lambda: ask("cloud") == ("NOERROR", ["10.77.0.202", "db.cloud.test."]))
    for path in "service/maintenance/login", "maintenance":
        for value, want in ("true", "critical"), ("false", "passing"):
            put(host, f"{path}?enable={value}", port=port)
            wait_for({"login": want})


def test_port_8600_answers_from_the_address_that_was_asked(fleet):
    host = (
        fleet.host("wide")
        .settings(consul_api=f"127.0.0.1:{WEFT}", consul_domain="consul", consul_dns="0.0.0.0:8600")
        .join()
    )
    wait_until("a host without services is a node", lambda: call(host, "catalog/node/wide")[2]["Services"] == {})
    host.run("ip address add 10.77.0.103/24 dev eth0")
    ask = ("kdig", "+notcp", "+retry=0", "-p", "8600", "@10.77.0.103")
    wait_until("it answers", lambda: "10.77.0.200" in fleet["a"].run(*ask, "db.service.consul").stdout)
    assert "b.node.dc1.consul." in fleet["a"].run(*ask, "v2.web.service.consul", "SRV").stdout
    for number in range(32):
        put(host, "service/register", {"ID": f"big{number}", "Name": "big", "Address": f"10.77.1.{number}"})
    wait_until("all are known", lambda: len(dig(host, "big.service.consul")[1]) == 32)
    assert "Flags: qr aa rd ra;" in fleet["a"].run(*ask, "+ignore", "+noedns", "big.service.consul").stdout
    assert "REFUSED" in fleet["a"].run(*ask, "example.com").stdout


@pytest.mark.takes_long
def test_the_only_instance_of_a_dead_host_is_critical_within_ten_seconds(record_property):
    with Mesh() as mesh:
        mesh.server()
        hosts = [mesh.host(name).settings(consul_api=f"127.0.0.1:{WEFT}").join() for name in "abc"]
        assert mesh.control.weft("gossip", "enable").returncode == 0
        put(hosts[0], "service/register", {"Name": "only", "Port": 8080})
        wait_until("it is listed", lambda: ids(hosts[1], "only?passing") == ["only"])
        wait_until("all gossip", lambda: all(h.status()["gossip"]["alive"] == 3 for h in hosts))
        ip("-n", hosts[0].ns, "link", "set", "eth0", "down")
        began = time.monotonic()
        wait_until("it is critical", lambda: verdict(hosts[1], "only", WEFT) == "critical", 10)
        record_property("figure", f"a dead host's instance was critical after {time.monotonic() - began:.1f} s")


@pytest.mark.takes_long
def test_after_an_outage_of_the_server_only_the_host_that_has_died_becomes_critical():
    with Mesh() as mesh:
        mesh.server()
        asking, late, dead = (
            mesh.host(name).settings(consul_api=f"127.0.0.1:{WEFT}").join(services="web") for name in "abc"
        )
        for host in (late, dead):
            put(host, "service/register", {"ID": host.name, "Name": "web", "Port": 8080})
        wait_until("both are listed", lambda: ids(asking) == ["b", "c"])

        def endpoints():
            return {h["name"]: h["endpoints"] for h in mesh.api("GET", "/v1/hosts")[1]["items"]}

        cut_off(mesh.control)
        cut_off(dead)
        wait_until("the server has lost all", lambda: {*endpoints().values()} == {"last resort"}, 60, every=1)
        with without_server(late):
            reconnect(mesh.control)
            wait_until("the asking host is back", lambda: endpoints()["a"] == "in use")
            time.sleep(1)
            assert ids(asking) == ["b", "c"]
        assert wait_until("the list changes", lambda: (now := ids(asking)) != ["b", "c"] and [now], 22) == [["b"]]


@pytest.mark.takes_long
def test_both_catalogs_are_merged_and_the_check_lists_what_only_consul_has():
    acl = 'acl { enabled = true, default_policy = "allow", tokens { master = "00000000-0000-4000-8000-000000000001" } }'
    with Mesh() as mesh:
        mesh.server()
        moved, other = mesh.host("moved"), mesh.host("other")
        start_consul(
            moved, more=("-node-meta", "rack:7", "-hcl", acl, "-hcl", 'watches = [{type = "nodes", args = ["true"]}]')
        )
        start_consul(other, moved)
        moved.settings(consul_api=f"127.0.0.1:{WEFT}", consul_previous=f"127.0.0.1:{CONSUL}", consul_domain="consul")
        moved.join(services="cache,web")
        check_both_catalogs(moved, other)

        def rows():
            done = mesh.control.weft("consul", "check", "-o", "json")
            assert done.returncode == 1, done
            return {(item["kind"], item["host"], item["name"][:31]) for item in json.loads(done.stdout)["items"]}

        assert ("unknown", "", "Consul's catalog was not read: ") in rows()
        (moved.config / "consul.token").write_text("00000000-0000-4000-8000-000000000001\n")
        put(moved, "service/register", {"Name": "web", "Port": 8080})
        wait_until("Consul has it", lambda: ids(other, "web", CONSUL) == ["web"])
        put(moved, "check/register", {"Name": "beside", "ServiceID": "web", "TTL": "1h"}, CONSUL)
        put(other, "service/register", {"Name": "old", "Port": 80}, CONSUL)
        assert call(moved, "kv/app/setting", 1)[0] == call(other, "session/create", {"Name": "lock"}, CONSUL)[0] == 200
        want = {
            ("unknown", "moved", "Consul still has port 8500, so "),
            ("client", "moved", "a client has asked Consul's API"),
            ("client", "moved", "Consul's configuration has watc"),
            ("keys", "", "app/"),
            ("session", "other", "lock"),
            ("node meta", "moved", "rack"),
            ("check", "moved", "beside"),
            ("node", "other", "other"),
            ("service", "other", "old"),
        }
        wait_until("the check lists just these", lambda: rows() == want, every=1)
        assert "check beside of web" in str(moved.status()["notes"])

        put(moved, "service/register", {"Name": "web", "Port": 8080, "Tags": ["new"]}, CONSUL)
        changed = ("client", "moved", "the previous Consul has another")
        wait_until("it lists what has changed there", lambda: rows() == want | {changed}, every=1)
        assert dig(moved, "new.web.service.consul")[1] == [f"0 {moved.ip4}"]
        script = ROOT / "docs/examples/consul-import.sh"
        assert moved.run("sh", script, f"127.0.0.1:{WEFT}", f"127.0.0.1:{CONSUL}").stdout == "copied web\n"
        wait_until("the copy is the same again", lambda: changed not in rows(), every=1)

        moved.settings(
            consul_api=f"127.0.0.1:{WEFT}",
            consul_previous=f"127.0.0.1:{CONSUL}",
            consul_merge="off",
            consul_domain="consul",
        )
        restart(moved)
        kept = {"unknown", "keys", "session", "node", "node meta"}
        wait_until("services that no client gets are left out", lambda: {row[0] for row in rows()} == kept, every=1)
        assert ids(moved, "consul") == ["consul"] and ids(moved, "old") == []
        assert dig(moved, "consul.service.consul")[1] == [f"0 {moved.ip4}"]


def check_both_catalogs(moved, other):
    """Each host sees what the other one registers, and a waiting query hears of it."""
    put(moved, "service/register", {"ID": "new", "Name": "cache", "Port": 6379})
    wait_until("Consul has it", lambda: ids(other, "cache", CONSUL) == ["new"])
    wait_until("the mesh has it", lambda: "cache" in moved.mesh.control.weft("get", "services").stdout)
    index = call(moved, "health/service/cache")[1]
    with concurrent.futures.ThreadPoolExecutor() as threads:
        waiting = threads.submit(call, moved, f"health/service/cache?index={index}")
        put(other, "service/register", {"ID": "old", "Name": "cache", "Port": 6379}, CONSUL)
        assert waiting.result()[1] != index
    wait_until("the moved host has both", lambda: ids(moved, "cache") == ["new", "old"])
    wait_until("so has its DNS", lambda: dig(moved, "cache.service.consul")[1] == [f"0 {moved.ip4}", f"0 {other.ip4}"])
    for command, passing in ("drain --force --no-wait", ["old"]), ("undrain --no-wait", ["new", "old"]):
        assert moved.weft(*command.split(), "cache").returncode == 0
        wait_until(command, lambda p=passing: ids(moved, "cache?passing") == p == ids(other, "cache?passing", CONSUL))
    put(moved, "service/deregister/new")
    put(other, "service/deregister/old", port=CONSUL)
    wait_until("both are gone", lambda: ids(moved, "cache") == [] == ids(other, "cache", CONSUL))
