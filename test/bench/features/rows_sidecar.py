"""Calls through the agents of hosts."""

import time

import nginx
import usage
from features import clients
from features.documents import allow_list, rule, strict
from features.row import FLAT, GROWS, Job, Rows
from features.rows_discovery import register
from features.scene import Scene, expect
from features.scene_estate import CONSUL_PORT
from growth_shapes import HTTP_PORT, document, policy
from mesh import Process
from sites import must

CLIENT = "cluster.local/ns/default/sa/client"
REQUESTS, CONNECTIONS = 2000, 200
VERDICT_SECONDS = 2.2  # for which an agent keeps what the firewall says of a call
WEB_SERVER = """keepalive_requests 1000000; client_body_buffer_size 1m;
    server { listen 8080; listen 8081; location / { return 200 ok; }
        location /sink { proxy_pass http://127.0.0.1:8080/; } }"""


class Pair(Scene):
    """`web` speaks HTTP, and `db` is the same program as a TCP service. `partner` is no member."""

    def build(self) -> None:
        m = self.mesh
        self.web, self.client, self.partner = (
            m.host(name).settings(workers=1) for name in ("web", "client", "partner")
        )
        nginx.start(self.web, 8080, WEB_SERVER)
        nginx.start(self.partner, 80, "keepalive_requests 1000000; server { listen 80; return 200 ok; }")
        self.web.service("web", 8080, protocol="http").service("db", 8081, protocol="tcp").join()
        self.client.service("client", 8080).settings(workers=1, consul_api=f"127.0.0.1:{CONSUL_PORT}").join()
        self.apply(strict())
        for url in ("http://web:8080/", "http://db:8081/"):
            m.wait_service(self.client, url)

    def load(self, url: str, count: int, connections: int, *daemons: Process) -> Job:
        return Job(lambda: clients.load(self.client, [url], count, "--h1", "-c", connections), daemons, count)


def callers(p: Pair, service: str, port: int, count: int, connections: int) -> Job:
    selector, url = {"matchLabels": {"app": service}}, f"http://{service}:{port}/"
    rules = {name: rule({"principals": [f"cluster.local/ns/default/sa/{name}"]}) for name in p.words(p.size)}
    p.apply("".join(policy(name, selector, "ALLOW", [one]) for name, one in rules.items()))
    p.mesh.wait_service(p.client, url, good=lambda answer: answer.status != 200)
    p.apply(policy("zz-client", selector, "ALLOW", [rule({"principals": [CLIENT]})]))
    return p.load(url, count, connections, p.web.agent)


def outside_hosts(p: Pair, count: int, connections: int) -> Job:
    p.apply(allow_list([*(f"api.{name}.test" for name in p.words(p.size)), p.partner.lan_name], HTTP_PORT))
    url = f"http://{p.partner.lan_name}/"
    p.mesh.wait_service(p.client, url)
    expect(p.client.metrics(), p.partner.lan_name)
    return p.load(url, count, connections, p.client.agent)


def routes(p: Pair) -> Job:
    names, to_web = p.words(p.size), [{"destination": {"host": "web"}}]
    http = [
        {"match": [{"uri": {"prefix": f"/{name}/"}}], "route": to_web, "retries": {"attempts": 2}} for name in names
    ]
    p.apply(document("VirtualService", "web", {"hosts": ["web"], "http": http}))
    p.mesh.wait_service(p.client, "http://web:8080/", good=lambda answer: answer.status == 404)
    return p.load(f"http://web:8080/{names[-1]}/", REQUESTS, 8, p.client.agent)


def idle_connections(p: Pair) -> Job:
    address = p.client.resolve("db")[0]
    for _ in range(p.size):
        client = clients.http_client(p.client, address, 8081)
        p.undo.callback(client.close)
        expect(clients.ask(client, "GET /"), "status 200")
    return p.load("http://db:8081/", REQUESTS, 8, p.client.agent, p.web.agent)


def transfer(p: Pair) -> Job:
    (p.client.dir / "file").write_bytes(p.random.randbytes(p.size * 1000))
    flags = ("--h1", "-c", 2, "-d", "file")
    return Job(lambda: clients.load(p.client, ["http://web:8080/sink"], 40, *flags), [p.client.agent, p.web.agent], 40)


def firewall(p: Pair) -> Job:
    """A rule among those of another program blocks `web`. The next round deletes it."""
    block = f"OUTPUT -d {p.web.ip4} -m conntrack --ctstate NEW -j REJECT"
    changes = iter([("-A", 403), ("-D", 200)])

    def work() -> None:
        flag, status = next(changes)
        must(p.client.run(f"iptables-nft {flag} {block}"))
        time.sleep(VERDICT_SECONDS)
        p.mesh.wait_service(p.client, "http://web:8080/", good=lambda answer: answer.status == status)

    usage.add_rules(p.client, p.size, "iptables-nft", "OUTPUT")
    p.undo.callback(p.client.run, "iptables-nft -F OUTPUT")
    return Job(work, [p.client.agent], rounds=2)


rows = Rows(Pair)
add = rows.add
add("sidecar/callers-http", FLAT, (100, "policies"), lambda p: callers(p, "web", 8080, REQUESTS, 8))
add("sidecar/callers-tcp", FLAT, (100, "policies"), lambda p: callers(p, "db", 8081, CONNECTIONS, CONNECTIONS))
add("sidecar/routes", FLAT, (100, "routes"), routes)
add("sidecar/outside-request", FLAT, (200, "hosts"), lambda p: outside_hosts(p, REQUESTS, 8))
add("sidecar/outside-connection", FLAT, (200, "hosts"), lambda p: outside_hosts(p, CONNECTIONS, CONNECTIONS))
add("sidecar/idle-connections", FLAT, (30, "connections"), idle_connections)
add("sidecar/upload", GROWS, (90, "KB"), transfer)
add("change/firewall-rule", GROWS, (200, "rules"), firewall)
add("consul/register-many", GROWS, (10, "services"), lambda p: register(p, p.client, p.size))
