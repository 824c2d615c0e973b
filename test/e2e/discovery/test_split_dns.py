"""A host whose local resolver sends one domain to the nameserver of a VPN, as systemd-resolved does."""

import pytest
from conftest import APP, Mesh
from mesh import MOCKS, NAMESERVER, NETNS_ETC, PYTHON, wait_until

VPN = "10.77.0.253"
# The agent intercepts what this stand-in for systemd-resolved sends to the usual nameserver.
STUB = rf"""
import socket, socketserver
class Forward(socketserver.BaseRequestHandler):
    def handle(self):
        query, listener = self.request
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
            s.settimeout(30)
            s.sendto(query, ("{VPN}" if b"\4corp\4test\0" in query.lower() else "{NAMESERVER}", 53))
            listener.sendto(s.recv(4096), self.client_address)
socketserver.ThreadingUDPServer(("127.0.0.53", 53), Forward).serve_forever()
"""
ENTRIES = """apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: db}
spec:
  hosts: [db.corp.test, both.corp.test, db.lan.test]
  resolution: DNS
  ports: [{number: 8080, name: http, protocol: HTTP}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: fixed}
spec:
  hosts: [fixed.lan.test]
  addresses: [10.77.0.200]
  resolution: DNS
  ports: [{number: 8080, name: http, protocol: HTTP}]
"""


def start_stub(shop):
    (shop.dir / "run/resolve/resolv.conf").write_text(f"nameserver {NAMESERVER}\nsearch .\n")
    shop.start("stub", PYTHON, "-c", STUB)


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        inner, outer = (
            mesh.host(name).app(name, 8080, APP, NAME=name).app(f"{name}-other", 9090, APP, NAME=name)
            for name in ("inner", "outer")
        )
        with open(mesh.dir / "names", "a") as f:
            f.writelines(f"{outer.ip4} {name}\n" for name in ("both.corp.test", "db.lan.test", "fixed.lan.test"))
        (mesh.dir / "vpn").write_text(f"{inner.ip4} db.corp.test\n{inner.ip4} both.corp.test\n")
        mesh.lan.run("ip", "address", "add", f"{VPN}/24", "dev", "br0")
        mesh.lan.start("vpn", PYTHON, MOCKS / "nameserver.py", VPN, mesh.dir / "vpn")
        shop = mesh.host("shop")
        (shop.dir / "run/resolve").mkdir(parents=True)
        start_stub(shop)
        (NETNS_ETC / shop.ns / "resolv.conf").write_text("nameserver 127.0.0.53\n")
        wait_until("the stub answers", lambda: shop.resolve("db.corp.test"))
        mount = f'mkdir -p /run/systemd && mount --bind {shop.dir}/run /run/systemd && exec "$@"'
        shop.as_service = ["unshare", "-m", "sh", "-c", mount, "sh"]
        mesh.apply(ENTRIES)
        shop.join()
        yield mesh


@pytest.mark.parametrize(
    "name, app", [("db.corp.test", "inner"), ("both.corp.test", "inner"), ("db.lan.test", "outer")]
)
def test_an_entry_leads_where_the_name_did(m, name, app):
    wait_until("the name is the mesh's", lambda: m["shop"].resolve(name)[0].startswith("240.240."))
    for port in (8080, 9090):
        m.wait_apps(m["shop"], f"http://{name}:{port}/", app)


def test_the_address_of_an_entry_is_not_taken_for_its_endpoint(m):
    wait_until("the name is the mesh's", lambda: m["shop"].resolve("fixed.lan.test") == ["10.77.0.200"])
    m.wait_apps(m["shop"], "http://fixed.lan.test:8080/", "outer")
