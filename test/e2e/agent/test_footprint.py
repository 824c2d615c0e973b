"""What an agent does to its host beside capture: connection tracking, and the processes that it leaves running."""

import pytest
from conftest import APP
from mesh import PYTHON, Mesh, binary, wait_until
from usage import FLOWS

SYSCTL = "/proc/sys/net/netfilter/nf_conntrack_"
FIREWALL = "table inet own { chain input { type filter hook input priority 0; ct state invalid counter; }; }"
ECHO = """import socketserver
class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(line)
socketserver.ThreadingTCPServer(("", 5432), Echo).serve_forever()
"""
POOL = """import socket, time
s = socket.create_connection(("db", 5432))
s.sendall(b"ping\\n")
print(s.recv(9).decode(), flush=True)
time.sleep(999)
"""
PATIENT = """apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec: {defaultConfig: {terminationDrainDuration: 600s}}
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("shop").join()
        yield mesh


def test_a_full_table_is_reported_and_ports_outside_the_mesh_leave_it(m):
    shop, web = m["shop"], m.host("web")
    web.app("web", 8080, APP).app("other", 9090, APP).service("web", 8080, protocol="http").join()
    m.wait_service(shop, "http://web:8080/")

    def is_exempting():
        return "weft-untracked" in web.run("nft", "list", "tables").stdout

    limit = int(web.run("cat", SYSCTL + "max").stdout)
    web.run("nft", FIREWALL).check_returncode()
    web.run("sysctl", "-w", "net.netfilter.nf_conntrack_udp_timeout=600").check_returncode()
    assert "conntrack-full" not in web.status()["problemCodes"]
    web.run(PYTHON, "-c", FLOWS, limit * 81 // 100, seconds=120).check_returncode()
    assert "conntrack-full" in web.status()["problemCodes"]
    assert 0.8 < web.metric("weft_conntrack_entries") / web.metric("weft_conntrack_entries_limit") < 0.9
    wait_until("the server knows", lambda: "connection tracking" in m.control.weft("status").stdout)
    assert not is_exempting()

    def has_entry():
        """A stale one would stall its connection under a later firewall."""
        return web.run("grep", "-q", "^.* tcp .* dport=9090 ", "/proc/net/nf_conntrack", seconds=120).returncode == 0

    assert shop.http(f"http://{web.ip4}:9090/").status == 200 and has_entry()
    web.run("nft", "delete table inet own").check_returncode()
    wait_until("ports are exempt", is_exempting)
    wait_until("the entry is removed", lambda: not has_entry(), 60, every=0.5)  # it would last for 120 s
    before = web.metric("weft_conntrack_entries")
    web.run(PYTHON, "-c", FLOWS.replace("7777", "7778"), 5000).check_returncode()
    assert all(shop.http(f"http://{web.ip4}:9090/").status == 200 for _ in range(100))
    assert web.metric("weft_conntrack_entries") < before + 100
    assert shop.http("http://web:8080/").status == 200 and web.http("http://web:8080/").status == 200

    assert web.weft("service", "add", "other", "port=9090", "protocol=http").returncode == 0
    assert "9090" not in web.run("nft", "list", "table", "inet", "weft-untracked").stdout
    m.wait_service(shop, "http://other:9090/")
    web.run("nft", FIREWALL).check_returncode()
    wait_until("all is tracked again", lambda: not is_exempting())


def test_the_process_that_guards_ports_is_listed_with_and_without_an_agent(m):
    bank = m.host("bank").service("bank", 8080).join()
    m.control.weft("secure", "bank", "--wait").check_returncode()
    (pid,) = wait_until("it runs", lambda: [p["pid"] for p in bank.status()["processes"] if p["name"] == "weft-guard"])
    bank.agent.stop()
    assert f"process {pid} (weft-guard, release " in bank.weft("status").stderr
    bank.weft("agent", "release", "--all").check_returncode()
    wait_until("it has ended", lambda: "weft-guard" not in bank.weft("status").stderr)


def test_an_earlier_agent_is_listed_and_its_idle_connection_delays_no_shutdown(m):
    """Both waits are far longer than the test's patience."""
    shop, data = m["shop"], m.host("data")
    data.app("db", 5432, "-c", ECHO).service("db", 5432, protocol="tcp").join()
    m.apply(PATIENT)
    wait_until("db resolves", lambda: shop.run("getent", "hosts", "db").stdout)
    pool = shop.start("pool", PYTHON, "-c", POOL)
    wait_until("the pool has its connection", lambda: "ping" in pool.text())
    first = data.agent
    data.agent = data.start("successor", binary(), "agent", "run", "--replace")

    def earlier():
        status = data.status()
        found = {p["pid"]: p["release"] for p in status["processes"] if p["name"] == "earlier agent"}
        return found == {first.pid: status["version"]}

    wait_until("the earlier agent is listed", earlier)
    wait_until("the server knows", lambda: f"process {first.pid}, release" in m.control.weft("status").stdout)
    assert data.weft("drain", "--all", "--shutdown", "--deadline", "10m").returncode == 0
    assert first.alive()
    assert data.agent.stop() == 0
    wait_until("the earlier agent has ended", lambda: not first.alive())


def test_a_shutdown_does_not_wait_for_a_caller_on_the_same_host(m):
    h = m.host("cache").app("cache", 8080, APP).service("cache", 8080, protocol="http").join()
    m.wait_service(h, "http://cache:8080/")
    load = h.load("http://cache:8080/delay/0.2", threads=4)
    load.wait_for(4)
    assert h.weft("drain", "--all", "--shutdown", "--deadline", "10m").returncode == 0
    load.stop()
