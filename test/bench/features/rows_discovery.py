"""Look-ups at an agent, by DNS and by Consul's API."""

import json
import socket
import struct

from features import clients
from features.row import FLAT, GROWS, SMALL_CHANGE, Job, Rows
from features.scene import Scene, expect
from features.scene_estate import CONSUL_PORT, OUTSIDE, SERVICES, Estate
from mesh import NAMESERVER, Host

LOOK_UPS = 500
CAPTURED, CONSUL_DNS = (NAMESERVER, 53), ("127.0.0.1", 8600)


def look_ups(e: Estate, server: tuple[str, int], kind: int, answers: dict[str, bytes]) -> Job:
    asked = e.random.choices(list(answers.items()), k=LOOK_UPS)
    return Job(lambda: clients.look_up(e.client, server, kind, asked), [e.client.agent], LOOK_UPS)


def virtual_addresses(e: Estate, ending: str) -> Job:
    items = json.loads(e.api("GET /v1/services?limit=5000"))["items"]
    known = {s["fqdn"]: socket.inet_aton(s["vip4"]) for s in items if s["fqdn"].endswith(ending) and s.get("vip4")}
    return look_ups(e, CAPTURED, clients.DNS_A, known)


def forwarded(e: Estate) -> Job:
    return look_ups(e, CAPTURED, clients.DNS_A, {e.visitor.lan_name: socket.inet_aton(e.visitor.ip4)})


def consul_ports(e: Estate) -> Job:
    ports = {f"{name}.service.consul": struct.pack(">H", port) for name, port in e.ports.items()}
    return look_ups(e, CONSUL_DNS, clients.DNS_SRV, ports)


def consul(e: Estate, path: str, expected: str, times: int) -> Job:
    client = clients.http_client(e.client, "127.0.0.1", CONSUL_PORT)
    e.undo.callback(client.close)

    def work() -> None:
        for _ in range(times):
            expect(clients.ask(client, f"GET /v1/{path}"), "status 200", expected)

    return Job(work, [e.client.agent], times)


def register(scene: Scene, host: Host, count: int) -> Job:
    names = scene.words(count)

    def work() -> None:
        client = clients.http_client(host, "127.0.0.1", CONSUL_PORT)
        for i, name in enumerate(names):
            body = json.dumps({"Name": name, "Port": 10000 + i})
            expect(clients.ask(client, "PUT /v1/agent/service/register", body), "status 200")
        expect(clients.ask(client, "GET /v1/agent/services"), *names)
        for name in names:
            expect(clients.ask(client, f"PUT /v1/agent/service/deregister/{name}"), "status 200")
        client.close()
        scene.rest()

    return Job(work, [scene.mesh[host.name].agent], rounds=1)


rows = Rows(Estate)
add = rows.add
add("dns/service", FLAT, SERVICES, lambda e: virtual_addresses(e, ".svc.cluster.local"))
add("dns/outside-service", FLAT, OUTSIDE, lambda e: virtual_addresses(e, ".example.net"))
add("dns/forwarded", FLAT, SERVICES, forwarded)
add("dns/consul-srv", FLAT, SERVICES, consul_ports)
add("consul/health", FLAT, SERVICES, lambda e: consul(e, f"health/service/{e.service}?passing", e.apps.ip4, 200))
add("consul/catalog-service", FLAT, SERVICES, lambda e: consul(e, f"catalog/service/{e.service}", e.apps.ip4, 200))
add("consul/catalog", GROWS, SERVICES, lambda e: consul(e, "catalog/services", e.service, 50))
add("consul/all-checks", GROWS, SERVICES, lambda e: consul(e, "health/state/any", "passing", 20))
add("consul/node", GROWS, SERVICES, lambda e: consul(e, "catalog/node/apps", e.service, 20))
add("consul/register", SMALL_CHANGE, SERVICES, lambda e: register(e, e.client, 3))
