"""The configurations of growth.py. A shape writes its documents for a size and a variant; variant 1 is a change."""

import dataclasses
import json
from collections.abc import Callable, Iterator
from typing import Any

Spec = dict[str, Any]
Writer = Callable[[int, int], Iterator[str]]

VERSIONS = {
    "security.istio.io/v1": "AuthorizationPolicy PeerAuthentication RequestAuthentication",
    "weft/v1": "Credential RateLimit",
    "gateway.networking.k8s.io/v1": "HTTPRoute",
    "v1": "Service",
}
EDGE, WEB = {"matchLabels": {"app": "edge"}}, {"matchLabels": {"app": "web"}}
TO_WEB = [{"destination": {"host": "web.default.svc.cluster.local"}}]
HTTP_PORT = {"number": 80, "name": "http", "protocol": "HTTP"}
TLS_PORT = {"number": 443, "name": "tls", "protocol": "TLS"}
PASSWORD_HASH = "$2y$05$" + "a" * 21 + "." + "b" * 30 + "."


@dataclasses.dataclass
class Shape:
    title: str
    size: int  # the smaller one
    write: Writer

    def documents(self, size: int, variant: int) -> str:
        return "".join(self.write(size, variant))


SHAPES: dict[str, Shape] = {}


def shape(title: str, size: int) -> Callable[[Writer], Writer]:
    def register(write: Writer) -> Writer:
        SHAPES[write.__name__] = Shape(title, size, write)
        return write

    return register


def document(kind: str, name: str, spec: Spec, version: str = "", **metadata: Any) -> str:
    version = version or next((v for v, kinds in VERSIONS.items() if kind in kinds.split()), "networking.istio.io/v1")
    whole = {"apiVersion": version, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}
    return f"---\n{json.dumps(whole)}\n"


def block(i: int) -> str:
    return f"198.{18 + (i >> 16)}.{i >> 8 & 255}.{i & 255}/32"


def host(i: int) -> str:
    return f"s{i}.example.test"


def site(i: int, has_tls: bool = True) -> str:
    """As `weft publish` writes it."""
    labels = {"weft/site": host(i)}
    servers: list[Spec] = [{"port": HTTP_PORT, "hosts": [host(i)]}]
    if has_tls:
        servers[0]["tls"] = {"httpsRedirect": True}
        tls = {"mode": "SIMPLE", "credentialName": "own"}
        servers.append({"port": {**TLS_PORT, "protocol": "HTTPS"}, "hosts": [host(i)], "tls": tls})
    gateway = {"selector": EDGE["matchLabels"], "servers": servers}
    route = {"hosts": [host(i)], "gateways": [f"s{i}"], "http": [{"name": f"s{i}", "route": TO_WEB}]}
    text = document("Gateway", f"s{i}", gateway, labels=labels, annotations={"weft/gateway-scope": "namespace"})
    return text + document("VirtualService", f"s{i}", route, labels=labels)


def policy(name: str, selector: Spec, action: str, rules: list[Spec], **more: Any) -> str:
    return document("AuthorizationPolicy", name, {"selector": selector, "action": action, "rules": rules, **more})


def restriction(i: int, variant: int) -> str:
    rule = {
        "from": [{"source": {"notRemoteIpBlocks": [block(k) for k in range(1 + variant)]}}],
        "to": [{"operation": {"hosts": [host(i), f"{host(i)}:*"], "ports": ["443"]}}],
        "when": [{"key": "connection.sni", "values": [host(i)]}],
    }
    return policy(f"s{i}-allow", EDGE, "DENY", [rule])


def entry(i: int, hosts: list[str], port: Spec, **more: Any) -> str:
    return document("ServiceEntry", f"e{i}", {"hosts": hosts, "ports": [port], "resolution": "NONE", **more})


# ---- gateways ----


@shape("Restricted sites", 100)
def restricted(size: int, variant: int) -> Iterator[str]:
    for i in range(size):
        yield site(i) + restriction(i, variant)


@shape("Sites with an ALLOW policy each", 100)
def allowed(size: int, variant: int) -> Iterator[str]:
    for i in range(size):
        rule = {"from": [{"source": {"ipBlocks": [block(variant)]}}], "to": [{"operation": {"hosts": [host(i)]}}]}
        yield site(i) + policy(f"a{i}", EDGE, "ALLOW", [rule])


@shape("Restricted sites, and as many blocks that all refuse", 100)
def blocklist(size: int, variant: int) -> Iterator[str]:
    yield from restricted(size, 0)
    source = {"ipBlocks": [block(i + variant) for i in range(size)]}
    yield policy("refused", EDGE, "DENY", [{"from": [{"source": source}]}])


@shape("Sites with a JWT issuer each", 100)
def issuers(size: int, variant: int) -> Iterator[str]:
    keys = json.dumps({"keys": [{"kty": "oct", "k": "YWJj" * 11}]})
    for i in range(size):
        rule = {"issuer": f"https://login{variant}.{host(i)}", "jwks": keys}
        yield site(i) + document("RequestAuthentication", f"s{i}", {"selector": EDGE, "jwtRules": [rule]})


@shape("HTTP sites with a password each", 100)
def passwords(size: int, variant: int) -> Iterator[str]:
    for i in range(size):
        rule = {"to": [{"operation": {"hosts": [host(i)], "paths": [f"/{variant}/*"]}}]}
        yield site(i, has_tls=False) + policy(f"p{i}", EDGE, "CUSTOM", [rule], provider={"credentialName": f"u{i}"})
        yield document("Credential", f"u{i}", {"users": [{"name": "ann", "passwordHash": PASSWORD_HASH}]})


@shape("Sites with a rate limit each", 100)
def limited(size: int, variant: int) -> Iterator[str]:
    for i in range(size):
        limits = [{"name": "a", "route": f"s{i}", "requests": 10 + variant}]
        yield site(i) + document("RateLimit", f"s{i}", {"selector": EDGE, "limits": limits})


@shape("HTTPRoutes of as many namespaces at one Gateway", 100)
def routes(size: int, variant: int) -> Iterator[str]:
    listener = {"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "All"}}}
    gateway = {"gatewayClassName": "istio", "listeners": [listener]}
    yield document("Gateway", "edge", gateway, "gateway.networking.k8s.io/v1")
    for i in range(size):
        rules = [{"backendRefs": [{"name": "web", "port": 8080 + variant}]}]
        spec = {"parentRefs": [{"name": "edge", "namespace": "default"}], "hostnames": [host(i)], "rules": rules}
        yield document("HTTPRoute", "site", spec, namespace=f"team{i}")


def one_gateway(size: int, variant: int, server: Spec, rules: Callable[[int], Spec]) -> Iterator[str]:
    servers = [{**server, "port": {**server["port"], "name": f"p{i}"}, "hosts": [host(i)]} for i in range(size)]
    yield document("Gateway", "all", {"selector": EDGE["matchLabels"], "servers": servers[variant:]})
    for i in range(variant, size):
        yield document("VirtualService", f"s{i}", {"hosts": [host(i)], "gateways": ["all"], **rules(i)})


@shape("HTTPS servers of one Gateway", 100)
def servers(size: int, variant: int) -> Iterator[str]:
    server = {"port": {**TLS_PORT, "protocol": "HTTPS"}, "tls": {"mode": "SIMPLE", "credentialName": "own"}}
    return one_gateway(size, variant, server, lambda _: {"http": [{"route": TO_WEB}]})


@shape("Servers of one Gateway that pass TLS on", 100)
def passthrough(size: int, variant: int) -> Iterator[str]:
    server = {"port": TLS_PORT, "tls": {"mode": "PASSTHROUGH"}}
    return one_gateway(
        size, variant, server, lambda i: {"tls": [{"match": [{"sniHosts": [host(i)]}], "route": TO_WEB}]}
    )


@shape("Hosts of one server and one VirtualService", 300)
def aliases(size: int, variant: int) -> Iterator[str]:
    hosts = [host(i + variant) for i in range(size)]
    server = {"port": HTTP_PORT, "hosts": hosts}
    yield document("Gateway", "all", {"selector": EDGE["matchLabels"], "servers": [server]})
    yield document("VirtualService", "all", {"hosts": hosts, "gateways": ["all"], "http": [{"route": TO_WEB}]})


# ---- outside hosts ----


@shape("Outside TLS hosts", 300)
def outside(size: int, variant: int) -> Iterator[str]:
    for i in range(0, size, 30):
        yield entry(i, [f"api{variant}.partner{k}.test" for k in range(i, i + 30)], TLS_PORT)


@shape("Outside wildcards with a TLS route each", 100)
def wildcards(size: int, variant: int) -> Iterator[str]:
    for i in range(size):
        name = f"*.partner{i}.test"
        rule = {"match": [{"sniHosts": [f"api{variant}.partner{i}.test"]}], "route": TO_WEB}
        yield entry(i, [name], TLS_PORT) + document("VirtualService", f"e{i}", {"hosts": [name], "tls": [rule]})


@shape("Outside services with subsets and routes", 200)
def services(size: int, variant: int) -> Iterator[str]:
    for i in range(size):
        endpoints = [{"address": block(i).removesuffix("/32"), "labels": {"v": "1"}}]
        route = [{"destination": {"host": host(i), "subset": "v1"}}]
        yield entry(i, [host(i)], HTTP_PORT, resolution="STATIC", endpoints=endpoints)
        subsets = [{"name": "v1", "labels": {"v": "1"}}]
        yield document("DestinationRule", f"e{i}", {"host": host(i), "subsets": subsets})
        http = [{"route": route, "timeout": f"{variant + 1}s"}]
        yield document("VirtualService", f"e{i}", {"hosts": [host(i)], "http": http})


# ---- one service ----


@shape("Address blocks of one policy", 1000)
def blocks(size: int, variant: int) -> Iterator[str]:
    source = {"ipBlocks": [block(i) for i in range(size - variant)]}
    yield policy("blocks", WEB, "ALLOW", [{"from": [{"source": source}]}])


@shape("Ports of one service, and fifty times as many blocks", 10)
def ports(size: int, variant: int) -> Iterator[str]:
    ingress = [{"port": {"number": 9000 + i, "name": f"p{i}", "protocol": "HTTP"}} for i in range(size)]
    yield document("Sidecar", "web", {"workloadSelector": {"labels": WEB["matchLabels"]}, "ingress": ingress})
    yield from blocks(50 * size, variant)


@shape("Policies of one service", 200)
def policies(size: int, variant: int) -> Iterator[str]:
    for i in range(size):
        to = [{"operation": {"methods": ["GET", "PUT"][variant:], "paths": [f"/api/{i}/*"]}}]
        yield policy(f"p{i}", WEB, "ALLOW", [{"from": [{"source": {"namespaces": ["default"]}}], "to": to}])


@shape("Routes of one host", 100)
def paths(size: int, variant: int) -> Iterator[str]:
    http = [{"match": [{"uri": {"prefix": f"/{variant}/{i}/"}}], "route": TO_WEB} for i in range(size)]
    yield site(0) + document("VirtualService", "paths", {"hosts": [host(0)], "gateways": ["s0"], "http": http})
