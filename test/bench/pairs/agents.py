"""weft as users run it: two joined hosts with default settings, STRICT and one policy.

Without capture, the client calls a listener on loopback, and the far agent has a port of its own for each service."""

import contextlib
import os
import shutil
from collections.abc import Iterator, Sequence

from mesh import Host, Mesh, binary, wait_until

from .pair import OWN_PORT, PORTS, Address, Pair, is_served, start_origin

LONGEST_PAUSE_S = 0.75  # an agent closes connections to an application after one idle second
RULES = """apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: istio-system}
spec: {mtls: {mode: STRICT}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: members}
spec: {rules: [{from: [{source: {namespaces: [default]}}]}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: h2}
spec: {host: h2, trafficPolicy: {connectionPool: {http: {h2UpgradePolicy: UPGRADE}}}}
"""


@contextlib.contextmanager
def build_of(mesh: Mesh) -> Iterator[None]:
    """Have the harness run the mesh's own copy of weft."""
    own, os.environ["WEFT_BIN"] = binary(), str(mesh.dir / "weft")
    try:
        yield
    finally:
        os.environ["WEFT_BIN"] = own


def addresses(host: Host, protocols: Sequence[str]) -> dict[str, Address]:
    def find(name: str) -> str:
        return str(
            wait_until(f"{host.name} finds {name}", lambda: host.resolve(f"{name}.default.svc.cluster.local"))[0]
        )

    return {protocol: (find(protocol), PORTS[protocol]) for protocol in protocols}


def start(program: str, mesh: Mesh, protocols: Sequence[str], captures: bool = True) -> Pair:
    settings, offset = ({}, 0) if captures else ({"capture": "off", "dns": "off"}, OWN_PORT)

    def join_caller(name: str, namespace: str) -> Host:
        host: Host = mesh.host(name)
        host.service(name, 9000, protocol="http", namespace=namespace).settings(**settings)
        for protocol in () if captures else protocols:
            port = PORTS[protocol]
            service = f"{protocol}.default.svc.cluster.local:{port + offset}"
            host.service(f"to-{protocol}", None, kind="listener", bind=f"127.0.0.1:{port}", service=service)
        host.join(services=f"{namespace}/{name}")
        return host

    def targets(host: Host) -> dict[str, Address]:
        return addresses(host, protocols) if captures else {name: ("127.0.0.1", PORTS[name]) for name in protocols}

    def stranger() -> Pair:
        with build_of(mesh):
            host = join_caller("stranger", "other")
        return Pair(host, targets(host), [], origins)

    shutil.copy(program, mesh.dir / "weft")
    with build_of(mesh):
        mesh.server()
        web = mesh.host("web")
        origins = [start_origin(web, protocol) for protocol in protocols]
        for protocol in protocols:
            listen = {} if captures else {"listen": f"{web.ip4}:{PORTS[protocol] + offset}"}
            web.service(protocol, PORTS[protocol], protocol="http" if protocol == "h2" else protocol, **listen)
        web.settings(**settings).join()
        shop = join_caller("shop", "default")
        mesh.apply(RULES)
    assert shop.agent
    at = targets(shop)
    for protocol in protocols:
        wait_until(f"a call of {protocol} passes", lambda: is_served(shop, at[protocol], protocol))
    return Pair(shop, at, [web.agent, shop.agent], origins, stranger, offset, LONGEST_PAUSE_S)
