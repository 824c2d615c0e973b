"""The agent follows its host: new and floating addresses, other marks, and the checks of a balancer."""

import json
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import APP
from fixtures.documents import mesh_config
from host_setups import must
from mesh import PATIENCE, Mesh, binary, wait_until

STRICT = """apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: strict}
spec: {selector: {matchLabels: {tier: safe}}, mtls: {mode: STRICT}}
"""
GATEWAY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: %(name)s}
spec:
  selector: {app: %(name)s}
  servers: %(servers)s
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: %(name)s}
spec: {hosts: ["*"], gateways: [%(name)s], http: [{route: [{destination: {host: shop}}]}]}
"""
HAPROXY = """defaults
  mode tcp
  timeout connect 10s
  timeout client 10s
  timeout server 10s
  timeout check 10s
  option log-health-checks
  log stdout format raw daemon
listen site
  bind :80
  option httpchk GET /healthz/ready
  default-server check port 15021 inter 1s
  server v1 {0}:80 send-proxy check-send-proxy
  server v2 {0}:80 send-proxy-v2 check-send-proxy
  server plain {0}:80 send-proxy-v2
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("stranger")
        mesh.host("shop").service("shop", 8080, protocol="http").app("shop", 8080, APP).join()
        mesh.apply(STRICT)
        yield mesh


def guarded(m, name, **keys):
    return m.host(name).service(name, 8080, protocol="http", label_tier="safe", **keys).app(name, 8080, APP)


def advertised(m, host):
    return m.api("GET", f"/v1/hosts/{host.name}")[1]["address"]


def lease(host, address):
    must(host, f"ip -4 address flush dev eth0; ip address add {address}/24 dev eth0")
    host.page("/settle", "POST")  # in place of the next periodic look


def gateway(m, name, binds, **keys):
    host = m.host(name).service(name, None, kind="gateway", **keys).join()
    servers = [
        {"port": {"number": 80, "name": f"http{i}", "protocol": "HTTP"}, "hosts": ["*"], "bind": bind}
        for i, bind in enumerate(binds)
    ]
    m.apply(GATEWAY % {"name": name, "servers": json.dumps(servers)})
    return host


def test_a_new_lease_is_advertised_and_guarded_also_if_the_server_was_away(m):
    h = guarded(m, "leased", check="http /").join()
    m.wait_service(m["shop"], "http://leased:8080/")
    assert {answer.status for answer in h.many("http://shop:8080/", 40)} == {200}  # fills its pool
    for address, is_away in (("10.77.0.201", False), ("10.77.0.202", True), (h.ip4, False)):
        if is_away:
            m.server_process.stop()
        lease(h, address)
        assert m["stranger"].http(f"http://{address}:8080/").is_refused
        assert {answer.status for answer in h.many("http://shop:8080/", 40, timeout=5)} == {200}
        m.wait_service(h, "http://leased:8080/")
        if is_away:
            m.start_server()
        wait_until("the server knows", lambda address=address: advertised(m, h) == address)
        m.wait_service(m["shop"], "http://leased:8080/")
        m.wait_service(m["shop"], f"http://{address}:8080/")
        assert f"{address}:8080" in json.dumps(h.settle().status()["services"])
        assert not h.status()["problems"]


def test_a_second_address_and_a_short_loss_change_nothing(m):
    h = m.host("untidy").join().settle()
    must(h, f"ip address add 10.77.0.203/32 dev eth0; ip route add {m.control.ip4} dev eth0 src 10.77.0.203")
    h.settle()
    for command in ("del", "add"):
        must(h, f"ip address {command} {h.ip4}/24 dev eth0")
        h.page("/settle", "POST")
    assert "another address" not in h.agent.text() and advertised(m, h) == h.ip4


def test_an_address_that_was_set_or_chosen_stays(m):
    fixed, chosen = m.host("fixed"), m.host("chosen")
    lease(fixed.settings(address=fixed.ip4).join().settle(), "10.77.0.204")
    assert f"does not have the address {fixed.ip4}" in str(fixed.status()["notes"])
    must(chosen, "ip address add 10.78.0.1/24 dev eth0")
    chosen.join_flags = ["--address", "10.78.0.1"]
    lease(chosen.join().settle(), "10.77.0.205")
    assert "no longer has the address 10.78.0.1" in str(chosen.status()["problems"])
    for h in (fixed, chosen):
        assert "another address" not in h.agent.text()
        h.agent.stop()


def test_a_temporary_address_of_ipv6_is_not_advertised():
    with Mesh() as mesh:
        control, h = mesh.host("control"), mesh.host("private")
        must(control, f"{binary()} server init --advertise [{control.ip6}]:15012 --listen [::]:15012")
        mesh.control = control
        mesh.start_server()
        must(h, "sysctl -qw net.ipv6.conf.eth0.use_tempaddr=2 net.ipv6.conf.eth0.accept_dad=0")
        route = f"ip route get {control.ip6}"
        for address in ("fd77::a1", "fd77::a2"):
            must(h, f"ip -6 address flush dev eth0 scope global; ip address add {address}/64 dev eth0 mngtmpaddr nodad")
            wait_until("a temporary address", lambda a=address: f" src {a} " not in must(h, route))
            if not h.agent:
                h.join().settle()
            h.page("/settle", "POST")
            wait_until("the server knows", lambda address=address: advertised(mesh, h) == address)


def test_a_gateway_serves_a_floating_address_when_it_arrives(m):
    h = gateway(m, "standby", ["10.77.0.206", "fd77::206"])
    assert not h.status()["problems"]
    wait_until("status names it", lambda: "have the address 10.77.0.206" in m.control.weft("status").stdout)
    h.agent.popen.send_signal(signal.SIGSTOP)  # the sockets must be there already
    must(h, "ip address add 10.77.0.206/24 dev eth0")
    h.add_ipv6("fd77::206")
    are_open = [m["stranger"].tcp(to)["connected"] for to in ("10.77.0.206:80", "[fd77::206]:80")]
    h.agent.popen.send_signal(signal.SIGCONT)
    assert all(are_open)
    m.wait_service(m["stranger"], "http://10.77.0.206/")
    assert "does not have the address" not in str(h.status()["notes"])


def test_the_health_port_of_a_gateway_takes_the_proxy_header_of_haproxy(m):
    h, balancer = gateway(m, "edge", ["0.0.0.0"], proxy_protocol="true"), m["stranger"]
    assert "until its load balancer is in" in str(h.status()["problems"])
    m.apply(mesh_config({"defaultConfig": {"gatewayTopology": {"trustedProxies": [balancer.ip4]}}}))
    assert "load balancer" not in str(h.status()["problems"])
    (balancer.dir / "haproxy.cfg").write_text(HAPROXY.format(h.ip4))
    haproxy = balancer.start("haproxy", "haproxy", "-db", "-f", "haproxy.cfg")
    for name in ("v1", "v2", "plain"):
        wait_until(f"{name} passes", lambda name=name: f"site/{name} succeeded" in haproxy.text())
    m.wait_service(m["shop"], f"http://{balancer.ip4}/")
    haproxy.stop()

    def status(to, header):
        request = "GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
        return balancer.tcp(to, send=header + request, until="\r\n")["got"].split()[1]

    assert status(f"{h.ip4}:15021", "PROXY UNKNOWN\r\n") == "200"
    assert status(f"{h.ip4}:15021", "PROXY nonsense\r\n") == "400"
    assert status(f"{m['shop'].ip4}:15021", "PROXY UNKNOWN\r\n") == "400"


def open_stream(host, address):
    """A connection that has carried a byte there and back."""
    with ThreadPoolExecutor(1) as thread:
        thread.submit(host.enter).result()
        stream = thread.submit(socket.create_connection, (address, 9000), PATIENCE).result()
    stream.sendall(b"x")
    assert stream.recv(1) == b"x"
    return stream


@pytest.mark.parametrize("capture", ["nftables", "iptables"])
def test_a_restart_with_other_marks_closes_the_old_connections(m, capture):
    h = guarded(m, capture).service(f"echo-{capture}", 9000, protocol="tcp").app("echo", 9000, APP, MODE="echo")
    old = h.settings(capture=capture).join().settle().agent
    name = wait_until("the name resolves", lambda: h.resolve(f"echo-{capture}"))[0]
    streams = [open_stream(m["shop"], name), open_stream(h, name), open_stream(m["stranger"], h.ip4)]
    h.settings(capture=capture, mark_mask="0x00100020")
    h.agent = h.start("successor", binary(), "agent", "run", "--replace")
    wait_until("the old agent ends", lambda: m["stranger"].http(f"http://{h.ip4}:8080/").status or not old.alive())
    assert not old.alive()
    for stream in streams:
        with stream:
            try:
                assert stream.recv(1) == b""
            except ConnectionResetError:
                pass
    h.wait_ready()
    assert "mark_mask has changed" in h.agent.text()
    m.wait_service(m["shop"], f"http://{capture}:8080/")
    m.wait_service(h, "http://shop:8080/")
