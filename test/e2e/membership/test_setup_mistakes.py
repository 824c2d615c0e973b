"""Ordinary steps of a new administrator either work, or weft says at once why they do not."""

import json
import struct

import pytest
from conftest import APP
from jwt import Issuer
from mesh import NETNS_ETC, PYTHON, Mesh, binary, wait_until

GATEWAY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: public}
spec:
  selector: {istio: ingressgateway}
  servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: ["*"]}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: www}
spec:
  hosts: ["*"]
  gateways: [public]
  http:
  - match: [{uri: {prefix: /h2}}]
    route: [{destination: {host: h2only}}]
  - route: [{destination: {host: web}}]
"""
CLIENT_PROTOCOL = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: h2only}
spec: {host: h2only, trafficPolicy: {connectionPool: {http: {useClientProtocol: true}}}}
"""
RULE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http: [{route: [{destination: {host: web}}], headers: {response: {set: {x-rule: applied}}}}]
"""
# As PostgreSQL with TLS, it closes on the client's last message without reading what follows.
DATABASE = f"""
import os, socket
s = socket.create_server(("", int(os.environ["PORT"])))
while True:
    c, _ = s.accept()
    c.recv(5)
    c.sendall(b"rows")
    c.recv(3)
    c.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, {struct.pack("ii", 1, 0)})
    c.close()
"""
CLIENT = """
import socket, sys
for _ in range(int(sys.argv[2])):
    c = socket.create_connection(("db", 5432), 20)
    c.sendall(b"query")
    assert c.recv(4) == b"rows"
    c.sendall(b"bye and close_notify")
    if sys.argv[1] != "leaves":
        if sys.argv[1] == "half-closes":
            c.shutdown(socket.SHUT_WR)
        try:
            print(c.recv(1))
        except ConnectionResetError:
            print("reset")
    c.close()
"""


@pytest.fixture(scope="module")
def m():
    """The machines web and web2 offer web, without a protocol. shop has a search domain."""
    with Mesh() as mesh:
        control = mesh.server()
        mesh.server_process.stop()
        ini = control.config / "server.ini"
        ini.write_text(ini.read_text().replace("[server]\n", "[server]\ncommon_services = watch/exporter\n"))
        mesh.start_server()
        for name in ("web", "web2"):
            mesh.host(name).app("web", 8080, APP, NAME=name).service("web", 8080).join()
        shop = mesh.host("shop")
        with open(NETNS_ETC / shop.ns / "resolv.conf", "a") as f:
            f.write("search lan.test\n")
        shop.join()
        yield mesh


def reload(host):
    done = host.weft("agent", "reload")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def account(host):
    """As which account the called service sees this host's programs."""
    answer = host.mesh.wait_service(host, "http://web.mesh:8080/", good=lambda a: a.status == 200 and "URI=" in a.body)
    return answer.body.split("URI=")[1].split("/sa/")[1].split('"')[0].split(";")[0]


def test_a_machine_with_the_name_of_its_service_does_not_hide_the_service(m):
    shop = m["shop"]
    assert shop.resolve("web") == [m["web"].ip4]
    m.apply(RULE)
    m.wait_service(shop, "http://web:8080/", good=lambda a: a.headers.get("x-rule") and a.headers["x-app"] == "web2")
    for name in ("web.lan.test", m["web"].ip4):
        answers = [shop.http(f"http://{name}:8080/") for _ in range(8)]
        assert {(a.headers["x-app"], "x-rule" in a.headers) for a in answers} == {("web", False)}
    assert [n for n in shop.status()["notes"] if "web.lan.test" in n and "web.mesh" in n]
    m.delete("virtualservice", "web")


def test_a_gateway_speaks_http2_to_an_undeclared_port_only_for_grpc_or_by_a_rule(m):
    edge = m.host("edge").service("edge", None, kind="gateway", label_istio="ingressgateway").join()
    other = m.host("h2only").service("h2only", 8080).join()
    (other.dir / "h2").write_text("by HTTP/2")
    other.start("nghttpd", "nghttpd", "--no-tls", "-d", other.dir, 8080)
    m.apply(GATEWAY)

    def visit(path, *flags):
        return m.control.curl("--http2-prior-knowledge", *flags, f"http://{edge.ip4}{path}").stdout

    wait_until("the HTTP/1.1 application answers", lambda: '"app": "web' in visit("/"))
    wait_until("gRPC passes", lambda: visit("/h2", "-H", "content-type: application/grpc") == "by HTTP/2")
    assert visit("/h2") != "by HTTP/2"
    m.apply(CLIENT_PROTOCOL)
    assert visit("/h2") == "by HTTP/2"


def test_other_services_do_not_change_the_identity_of_a_host(m):
    host = m.host("front").service("front", 8080).join()
    assert account(host) == "front"
    for name, keys in (("second", {}), ("third", {"run_as": 4711})):
        assert "former identity" not in reload(host.service(name, 9000 + len(name), **keys))
        assert account(host) == "front"
    host.agent.stop()
    host.start_agent()
    assert account(host) == "front"
    wait_until("the server agrees", lambda: "/sa/front\n" in m.control.weft("explain", "front", "web").stdout)
    for name in ("front", "third"):
        (host.config / f"services.d/{name}.ini").unlink()
    assert "call as the host\nrules and policies for their former identity, default/front," in reload(host)
    assert account(host).startswith("host-")
    reload(host.service("second", 9006, default_caller="true"))
    assert account(host) == "second"
    host.service("front", 8080, default_caller="true")
    assert "is the default caller already" in host.weft("service", "check").stderr


def test_a_host_that_has_called_as_itself_keeps_that_identity(m):
    shop = m["shop"]
    before = account(shop)
    reload(shop.service("late", 8090))
    assert account(shop) == before and shop.status()["callsAs"].endswith(before)
    assert [n for n in shop.status()["notes"] if "default_caller = true" in n]
    assert "keep the host's identity" in shop.weft("agent", "reload").stderr
    (shop.config / "services.d/late.ini").unlink()
    assert "keep the host's identity" not in shop.weft("agent", "reload").stderr
    assert "keep the host's identity" in shop.service("late", 8090).weft("agent", "reload").stderr
    assert (
        "keep the host's identity"
        not in shop.service("late", 8090, default_caller="true").weft("agent", "reload").stderr
    )


def test_a_join_says_when_the_host_calls_as_none_of_its_services(m):
    for name, second, keys, warns in (
        ("p", "other", {}, True),
        ("q", "chosen", {"default_caller": "true"}, False),
        ("r", "exporter", {"namespace": "watch"}, False),
    ):
        host = m.host(name).service(name, 8080).service(second, 9100, **keys)
        assert ("identity of none" in host.weft("join", m.token(), "--name", name).stdout) == warns
        assert m.control.weft("host", "remove", name).returncode == 0


def test_every_host_may_offer_a_common_service(m):
    for name in ("web", "web2"):  # web2 is granted only web
        m[name].app("exporter", 9100, APP, NAME=name)
        reload(m[name].service("exporter", 9100, namespace="watch", default_caller="false"))
    m.wait_apps(m["shop"], "http://exporter.watch:9100/", "web", "web2")
    assert account(m["web2"]) == "web"


def test_a_join_fails_before_a_refused_service_loses_its_port(m):
    host = m.host("web3")
    join = ("join", m.token(), "--name", "web3", "--service", "web:8080")
    done = host.weft(*join)
    assert done.returncode != 0 and "weft host grant web3 default/web" in done.stdout, done
    assert not list((host.config / "services.d").iterdir())
    assert m.control.weft("host", "grant", "web3", "default/web").returncode == 0
    assert host.weft(*join).returncode == 0 and (host.config / "services.d/web.ini").exists()


def test_hosts_that_join_together_are_told_that_one_gets_the_name(m):
    token = m.token(uses=2)
    first, second = (m.host(name).weft("join", token, "--name", name, "--service", "new:80") for name in ("a", "b"))
    assert "grant" not in first.stdout and "weft host grant b default/new" in second.stdout


def test_a_program_that_listens_only_on_loopback_is_found_and_stays_private(m):
    host, stranger = m.host("cache").app("cache", 6379, APP, BIND="127.0.0.1"), m.host("nobody")
    assert "127.0.0.1" not in host.weft("join", m.token(), "--name", "cache", "--service", "cache:6379").stdout
    host.start_agent()
    host.settle()
    assert m["shop"].http("http://cache.mesh:6379/").status == 200
    assert stranger.http(f"http://{host.ip4}:6379/").is_refused
    assert "127.0.0.1" not in host.weft("agent", "reload").stderr
    assert "nothing listens" not in host.weft("doctor").stdout
    for bind, is_open in ("0.0.0.0", True), ("::1", False):
        host.apps["cache"].stop()
        host.app("cache", 6379, APP, BIND=bind).settle()
        assert m["shop"].http("http://cache.mesh:6379/").status == 200
        assert (stranger.http(f"http://{host.ip4}:6379/").status == 200) == is_open
    host.service("cache", 6379, address=host.ip4)
    assert "set address = ::1" in host.weft("agent", "reload").stderr
    assert "loopback-only" in host.status()["problemCodes"]
    reload(host.service("cache", 6379))
    assert "loopback-only" not in host.status()["problemCodes"]


def test_a_program_on_loopback_may_start_later_and_outlasts_a_restart_of_the_agent(m):
    host, url = m.host("slow"), "http://slow.mesh:8000/"
    host.service("slow", 8000, protocol="http", check="http /", check_interval="200ms").join().settle()
    host.app("slow", 8000, APP, BIND="127.0.0.1")
    m.wait_service(m["shop"], url)
    host.start_agent("--replace", ready=False)
    while "took over from the agent that ran here" not in host.agent.text():
        assert host.agent.alive() and m["shop"].http(url).status == 200
    assert {answer.status for answer in m["shop"].many(url, 50)} == {200}
    assert host.settle().status()["problemCodes"] == []


def test_a_program_on_loopback_never_takes_the_place_of_the_proxy_in_front_of_it(m):
    host, url = m.host("fronted"), "http://fronted.mesh:8000/"
    host.app("backend", 8000, APP, BIND="127.0.0.1").app("proxy", 8000, APP, BIND=host.ip4)
    wait_until("both listen", lambda: host.http(f"http://{host.ip4}:8000/").status == 200)
    host.service("fronted", 8000, protocol="http").join().settle()
    assert m["shop"].http(url).status == 200
    for process in host.apps["proxy"], host.apps["backend"], host.agent:  # a reboot, after which the proxy fails
        process.stop()
    host.app("backend", 8000, APP, BIND="127.0.0.1").start_agent().settle()
    assert m["shop"].http(url).status == 503
    assert "set address = 127.0.0.1" in host.weft("agent", "reload").stderr
    reload(host.service("fronted", 8000, protocol="http", address="127.0.0.1"))
    m.wait_service(m["shop"], url)
    assert not list(host.state.rglob("shared-port-*"))


@pytest.mark.parametrize("kind", ["AuthorizationPolicy", "PeerAuthentication"])
def test_a_policy_that_misses_a_new_port_or_a_second_instance_stops_the_change(m, kind):
    name = kind[:4].lower()

    def restrict(*ports):
        spec = {"portLevelMtls": {port: {"mode": "STRICT"} for port in ports}}
        if kind == "AuthorizationPolicy":
            spec = {"action": "DENY", "rules": [{"to": [{"operation": {"ports": ports, "paths": ["/admin"]}}]}]}
        spec["selector"] = {"matchLabels": {"app": name}}
        head = {"apiVersion": "security.istio.io/v1", "kind": kind, "metadata": {"name": name}}
        m.apply(json.dumps({**head, "spec": spec}))

    host = m.host(name).service(name, 8000, protocol="http").join().settle()
    restrict("8000")
    assert "restricts port" not in host.weft("agent", "reload").stderr
    done = host.service(name, 8001, service_port=8000, protocol="http").weft("agent", "reload")
    assert done.returncode == 4 and f"{kind}/default/{name} restricts port 8000" in done.stderr
    assert [s["port"] for s in host.status()["services"]] == [8000]
    restrict("8000", "8001")
    reload(host)
    add = ("service", "add", f"{name}@green", "port=8002", "service_port=8000", "protocol=http")
    done = host.weft(*add)
    assert done.returncode == 4 and "program at port 8002" in done.stderr and len(host.status()["services"]) == 1
    restrict("8001", "8002")
    assert host.weft(*add).returncode == 0
    restrict("8001")
    assert "unsafe-document" in host.status()["problemCodes"]
    m.delete(kind.lower(), name)


@pytest.mark.parametrize("family", [4, 6])
def test_a_program_that_listens_only_at_another_address_is_a_problem(m, family):
    name, address = f"beside{family}", {4: "192.0.2.9", 6: "fd00:9::9"}[family]
    host = m.host(name)
    host.run("ip", "address", "add", address, "dev", "lo")
    host.app(name, 6380, APP, BIND=address)
    said = host.weft("join", m.token(), "--name", name, "--service", f"{name}:6380").stdout
    assert f"set address = {address}" in said
    host.start_agent()
    wait_until("it is reported", lambda: "wrong-address" in host.status()["problemCodes"])
    reload(host.service(name, 6380, address=address))
    assert m["shop"].http(f"http://{name}.mesh:6380/").status == 200
    assert "wrong-address" not in host.status()["problemCodes"]


def test_a_join_warns_of_a_service_that_stops_the_agent(m):
    host = m.host("excluded").service("excluded", 8080).settings(exclude_inbound_ports=8080)
    said = host.weft("join", m.token(), "--name", "excluded").stdout
    assert "the agent will not start" in said and "exclude_inbound_ports" in said


def test_a_run_as_root_leaves_nothing_that_belongs_to_root(m):
    host = m.host("byhand").account(4321, "net_admin", "net_bind_service", "net_raw").service("byhand", 8080)
    host.join(start=False).settings(access_log=host.access_log)
    host.agent = host.start("agent", binary(), "agent", "run")
    host.wait_ready()
    host.agent.stop()
    left = [*host.state.rglob("*"), host.access_log, *(p for p in host.dir.iterdir() if p.is_socket())]
    assert [p for p in left if p.stat().st_uid == 0] == []
    host.start_agent()


def test_a_reset_is_a_failure_only_for_a_client_that_still_reads(m):
    m.host("data").app("db", 5432, "-c", DATABASE).service("db", 5432, protocol="tcp").join()
    shop = m["shop"]
    wait_until("db has a name", lambda: shop.run("getent", "hosts", "db").stdout)

    def failures():
        return [line for line in m.control.weft("failures", "--all").stdout.splitlines() if "db.default" in line]

    assert shop.run(PYTHON, "-c", CLIENT, "leaves", 10).returncode == 0
    for host in (shop, m["data"]):
        wait_until("all have ended", lambda: host.access_log.read_text().count("5432|") == 10)
    assert failures() == []
    for manner in ("half-closes", "waits"):
        count = len(failures())
        assert shop.run(PYTHON, "-c", CLIENT, manner, 1).stdout == "reset\n"
        wait_until("it is listed", lambda: len(failures()) > count)


def test_the_dump_has_the_endpoints_in_force(m):
    def endpoints():
        clusters = json.loads(m["shop"].page("/config_dump")[1])["clusters"]
        return {e["address"] for c in clusters if "||web." in c["name"] for e in c["endpoints"]}

    m.wait_apps(m["shop"], "http://web.mesh:8080/", "web", "web2")
    assert m["web2"].weft("drain", "web").returncode == 0
    wait_until("the drained endpoint is gone", lambda: endpoints() == {f"{m['web'].ip4}:8080"})


def test_a_key_set_over_its_limit_is_reported(m):
    issuer = Issuer(m["web"].dir, "https://login.test")
    keys = [issuer.jwks["keys"][0] | {"kid": str(i)} for i in range(257)]
    spec = {"jwtRules": [{"issuer": issuer.name, "jwks": json.dumps({"keys": keys})}]}
    head = {"apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication", "metadata": {"name": "jwt"}}
    done = m.apply(json.dumps(head | {"spec": spec}))
    assert "at most 256 keys" in done.stdout + done.stderr
    answer = m["shop"].http(f"http://{m['web'].ip4}:8080/", headers={"authorization": "Bearer " + issuer.token()})
    assert answer.status == 401 and "keys-unusable" in m["web"].status()["problemCodes"]


@pytest.mark.parametrize("order", ["before", "beside"])
def test_a_common_service_does_not_give_the_host_its_identity(m, order):
    host = m.host(order).service("exporter", 9100, namespace="watch")
    if order == "before":
        host.join()
        assert "/sa/host-" in host.status()["callsAs"]
        assert m.control.weft("host", "grant", order, f"default/{order}").returncode == 0
        reload(host.service(order, 8080))
    else:
        host.service(order, 8080).join()
    assert account(host) == order
    wait_until("the server agrees", lambda: f"/sa/{order}\n" in m.control.weft("explain", order, "web").stdout)


def test_a_member_learns_of_a_new_common_service(m):
    host, ini = m.host("idle").join(), m.control.config / "server.ini"
    m.server_process.stop()
    ini.write_text(ini.read_text().replace("watch/exporter", "watch/exporter,watch/logs"))
    m.start_server()
    wait_until("it is told", lambda: "watch/logs" in (host.state / "agent/agent.json").read_text())
    reload(host.service("logs", 9200, namespace="watch"))
    assert "/sa/host-" in host.status()["callsAs"]
