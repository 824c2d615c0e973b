"""A ServiceEntry takes its declared TCP ports, and all other traffic of its host goes where it went."""

import pytest
from conftest import APP
from mesh import PYTHON, Mesh, wait_until

ENTRY = """
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: NAME}
spec:
  hosts: [NAME.example.test]
  resolution: STATIC
  ports: [{number: 443, name: main, protocol: TCP}, {number: 22, name: ssh, protocol: TCP}]
  endpoints: [{address: MIRROR}]
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default}
spec: {mtls: {mode: STRICT}}
"""
REGISTRY_ONLY = """
apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec: {outboundTrafficPolicy: {mode: REGISTRY_ONLY}}
"""
SERVE = r"""
import socket, sys, threading
def greet(s):
    while True:
        c = s.accept()[0]; c.sendall(sys.argv[1].encode()); c.close()
udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM); udp.bind(("::", 514))
for port in (22, 9418, 443):
    s = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
    threading.Thread(target=greet, args=(s,)).start()
while True: udp.sendto(sys.argv[1].encode(), udp.recvfrom(9999)[1])
"""
CALL = r"""
import socket, sys
family = socket.AF_INET6 if sys.argv[2] == "6" else socket.AF_INET
at = socket.getaddrinfo(sys.argv[1], 0, family)[0][4][0]
for kind, port in ((1, 22), (1, 9418), (2, 514), (1, 443)):
    s = socket.socket(family, kind); s.settimeout(20)
    try:
        s.connect((at, port))
        if kind == socket.SOCK_DGRAM: s.send(bytes(3000))
        print(s.recv(99).decode() or "refused")
    except OSError:
        print("refused")
"""


@pytest.fixture(scope="module", params=["nftables", "iptables-nft"])
def m(request):
    """The caller guards a port of its own with the number of one that it calls."""
    with Mesh(capture=request.param) as mesh:
        mesh.server()
        git, mirror = (mesh.host(n).app("ports", 443, "-c", SERVE, n) for n in ("git", "mirror"))
        with open(mesh.dir / "names", "a") as f:
            f.write(f"{git.ip4} git.example.test\n{git.ip6} git.example.test\n{git.ip4} git4.example.test\n")
        mesh.host("shop").service("shop", 9418).app("shop", 9418, APP).join()
        for name in ("git", "git4"):
            mesh.apply(ENTRY.replace("NAME", name).replace("MIRROR", mirror.ip4))
        yield mesh


def reached(m, name="git.example.test", family=4):
    """Who answers SSH, another TCP port, UDP and the declared port."""
    return m["shop"].run(PYTHON, "-c", CALL, name, str(family)).stdout.split()


def is_reached(m, want, **how):
    """A loaded machine may need more time than a query waits."""
    wait_until(f"the answers are {want}", lambda: reached(m, **how) == want)


@pytest.mark.parametrize("family", [4, 6])
def test_only_the_declared_port_follows_the_entry(m, family):
    is_reached(m, ["git", "git", "git", "mirror"], family=family)


def test_a_name_without_ipv6_gets_no_virtual_one(m):
    is_reached(m, ["git", "git", "git", "mirror"], name="git4.example.test")
    assert m["shop"].resolve("git4.example.test", 6) == []


def test_a_kept_address_works_after_a_restart(m):
    (virtual,) = m["shop"].resolve("git.example.test")
    m["shop"].agent.stop()
    assert virtual not in m["shop"].run("ip", "route").stdout.split()
    m["shop"].start_agent()
    is_reached(m, ["git", "git", "git", "mirror"], name=virtual)


def test_registry_only_refuses_other_tcp_ports(m):
    m.apply(REGISTRY_ONLY)
    is_reached(m, ["git", "refused", "git", "mirror"])


def test_nothing_is_left_of_a_deleted_entry(m):
    (virtual,) = m["shop"].resolve("git.example.test")
    m.clear()
    wait_until("its route is gone", lambda: virtual not in m["shop"].run("ip", "route").stdout.split())
    is_reached(m, ["git"] * 4)
