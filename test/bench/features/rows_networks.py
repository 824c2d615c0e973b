"""Calls to another network, through its east-west gateway. The times are those of all agents on the way."""

import nginx
from features import clients
from features.documents import strict
from features.row import FLAT, Control, Job, Rows, Size
from features.rows_sidecar import CONNECTIONS, REQUESTS, WEB_SERVER
from features.scene import Scene
from growth_shapes import document
from mesh import Host, ip

SERVICES: Size = (20, "services")
PASSAGE = {
    "port": {"number": 15443, "name": "tls", "protocol": "TLS"},
    "tls": {"mode": "AUTO_PASSTHROUGH"},
    "hosts": ["*.local"],
}


class Networks(Scene):
    """`far` is in the north, and has no route to `web`. The other hosts are in the south."""

    def build(self) -> None:
        m = self.mesh
        self.far = m.host("far").settings(workers=1, network="north")
        self.near, self.gate, self.web = (
            m.host(name).settings(workers=1, network="south") for name in ("near", "gate", "web")
        )
        for address in (self.web.ip4, self.web.ip6):
            ip("-n", self.far.ns, "route", "add", "unreachable", address)
        nginx.start(self.web, 8080, WEB_SERVER)
        self.web.service("web", 8080, protocol="http").service("db", 8081, protocol="tcp")
        for i, name in enumerate(self.words(self.scaled(SERVICES))):
            self.web.service(name, 10000 + i, protocol="http")
        self.gate.service("eastwest", None, kind="gateway", namespace="istio-system")
        for host in (self.web, self.gate, self.near, self.far):
            host.join()
        spec = {"selector": {"app": "eastwest"}, "servers": [PASSAGE]}
        self.apply(strict() + document("Gateway", "passage", spec, namespace="istio-system"))

    def calls(self, caller: Host, url: str, count: int, connections: int) -> Job:
        self.mesh.wait_service(caller, url)
        daemons = [caller.agent, self.gate.agent, self.web.agent]
        return Job(lambda: clients.load(caller, [url], count, "--h1", "-c", connections), daemons, count)


def add_calls(name: str, url: str, count: int, connections: int) -> None:
    direct = Control[Networks]("same network", lambda n: n.calls(n.near, url, count, connections), is_peer=False)
    rows.add(name, FLAT, SERVICES, lambda n: n.calls(n.far, url, count, connections), direct)


rows = Rows(Networks)
add_calls("sidecar/east-west-request", "http://web:8080/", REQUESTS, 8)
add_calls("sidecar/east-west-connection", "http://db:8081/", CONNECTIONS, CONNECTIONS)
