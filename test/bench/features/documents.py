"""The documents of the rows."""

from typing import Any

from growth_shapes import EDGE, HTTP_PORT, TLS_PORT, Spec, document
from mesh import Host
from sites import must

DOMAIN = "example.test"
KEYS = {"ec": "ec -pkeyopt ec_paramgen_curve:P-256", "rsa": "rsa:2048"}


def to(host: str, **more: Any) -> list[Spec]:
    return [{"destination": {"host": host, **more}}]


def credential(host: Host, name: str) -> str:
    """For all sites, with a key of KEYS. NAME.pem and NAME.key stay in the host's folder."""
    names = f"-subj /CN=sites -addext 'subjectAltName=DNS:*.{DOMAIN}'"
    must(host.run(f"openssl req -x509 -newkey {KEYS[name]} -nodes -days 90 {names} -out {name}.pem -keyout {name}.key"))
    certificate, key = ((host.dir / f"{name}.{ending}").read_text() for ending in ("pem", "key"))
    return document("Credential", name, {"certificate": certificate, "privateKey": key})


def gateway(name: str, key: str = "ec", selector: Spec = EDGE, **annotations: str) -> str:
    host = f"{name}.{DOMAIN}"
    servers: list[Spec] = [
        {"port": {**TLS_PORT, "protocol": "HTTPS"}, "hosts": [host], "tls": {"mode": "SIMPLE", "credentialName": key}},
        {"port": HTTP_PORT, "hosts": [host], "tls": {"httpsRedirect": True}},
    ]
    notes = {f"weft/{note}": value for note, value in {"gateway-scope": "namespace", **annotations}.items()}
    spec = {"selector": selector["matchLabels"], "servers": servers}
    return document("Gateway", name, spec, labels={"weft/site": host}, annotations=notes)


def routes(name: str, http: list[Spec]) -> str:
    host = f"{name}.{DOMAIN}"
    spec = {"hosts": [host], "gateways": [name], "http": http}
    return document("VirtualService", name, spec, labels={"weft/site": host})


def site(name: str, backend: str, key: str = "ec") -> str:
    """As `weft publish` writes it."""
    return gateway(name, key) + routes(name, [{"name": name, "route": to(backend)}])


def outside(name: str, addresses: list[str], port: int = 80, protocol: str = "HTTP") -> str:
    """The service NAME.example.net. Its port 80 leads to `port` of the addresses."""
    endpoints = [{"address": address, "ports": {"main": port}, "labels": {"v": "1"}} for address in addresses]
    ports = [{"number": 80, "name": "main", "protocol": protocol}]
    spec = {"hosts": [f"{name}.example.net"], "ports": ports, "resolution": "STATIC", "endpoints": endpoints}
    return document("ServiceEntry", name, spec)


def allow_list(hosts: list[str], port: Spec) -> str:
    parts = [hosts[i : i + 50] for i in range(0, len(hosts), 50)]
    specs = [{"hosts": part, "ports": [port], "resolution": "NONE"} for part in parts]
    return "".join(document("ServiceEntry", f"allowed-{i}", spec) for i, spec in enumerate(specs))


def rule(source: Spec | None = None, **operation: list[str]) -> Spec:
    """Of an AuthorizationPolicy."""
    return ({"from": [{"source": source}]} if source else {}) | (
        {"to": [{"operation": operation}]} if operation else {}
    )


def strict(name: str = "default", **spec: Any) -> str:
    return document("PeerAuthentication", name, {"mtls": {"mode": "STRICT"}, **spec})


def telemetry(**spec: Any) -> str:
    return document("Telemetry", "edge", {"selector": EDGE, **spec}, "telemetry.istio.io/v1")


def provider(**settings: Any) -> str:
    """The extension provider `own`."""
    spec = {"extensionProviders": [{"name": "own", **settings}]}
    return document("MeshConfig", "default", spec, "mesh.istio.io/v1alpha1", namespace="istio-system")
