"""Containers on a host of the mesh: they find its names and reach it, and their published ports are what they were."""

import json
import re
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import APP
from dockerd import Docker
from fixtures.documents import STRICT
from mesh import NAMESERVER, PATIENCE, PYTHON, Mesh, ip, wait_until

CLOSED = """*filter
:INPUT DROP [0:0]
-A INPUT -i lo -j ACCEPT
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A INPUT -m conntrack --ctstate INVALID -j DROP
-A INPUT -p tcp -m multiport --dports 22,8080,8081 -j ACCEPT
COMMIT
"""
# Debian's Docker has no back end for nftables. This is a copy of the rules that such a back end makes.
DOCKER_NFTABLES = """table ip docker-bridges {{
  chain ports {{ iifname != "docker0" tcp dport {{ 8080, 8081 }} dnat to {shop}:8080; }}
  chain filter-FORWARD {{
    type filter hook forward priority 0; iifname "docker0" accept; ct state established,related accept;
    ip daddr {shop} tcp dport 8080 accept; oifname "docker0" drop;
  }}
  chain nat-OUTPUT {{ type nat hook output priority -100; ip daddr != 127.0.0.0/8 fib daddr type local jump ports; }}
  chain nat-PREROUTING {{ type nat hook prerouting priority -100; fib daddr type local jump ports; }}
  chain nat-POSTROUTING {{
    type nat hook postrouting priority 100; oifname "eth0" ip saddr 172.16.0.0/12 masquerade;
  }}
  chain raw-PREROUTING {{ type filter hook prerouting priority -300; ip daddr {shop} iifname != "docker0" drop; }}
}}
"""

ENTRY = """apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: out}}
spec:
  hosts: [out.test]
  addresses: [{address}]
  location: MESH_EXTERNAL
  resolution: STATIC
  ports: [{{number: 8080, name: http, protocol: HTTP}}]
  endpoints: [{{address: {address}}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: out}}
spec:
  hosts: [out.test]
  http: [{{directResponse: {{status: 418}}}}]
"""


@pytest.fixture(
    scope="module",
    params=[
        "nftables docker-iptables",
        "nftables docker-nftables",
        "iptables-nft docker-iptables",
        "iptables-legacy docker-iptables",
    ],
)
def m(request):
    """web is a member. So is box, whose container is published twice: at 8080, a service of the mesh, and at 8081,
    which weft is not told of. box lets in nothing else. inner has no published port."""
    capture, engine = request.param.split()
    with Mesh(capture=capture) as mesh:
        mesh.server()
        web = mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
        mesh.host("outsider").app("other", 8080, APP, NAME="other")
        box = mesh.host("box").service("shop", 8080, protocol="http")
        mesh.docker = Docker(box, f"--iptables={engine == 'docker-iptables'}")
        shop = mesh.docker.container("shop", publish={8080: 8080, 8081: 8080})
        mesh.inner = mesh.docker.container("inner")
        if engine == "docker-nftables":
            assert box.run("nft", "-f", "-", text=DOCKER_NFTABLES.format(shop=shop.ip4)).returncode == 0
        shop.app("shop", 8080, APP, NAME="shop")
        assert box.run("iptables-restore", "-w", "--noflush", text=CLOSED).returncode == 0
        mesh.before = published(mesh)
        for h in (web, box):
            h.join()
        mesh.wait_service(web, "http://shop:8080/")
        mesh.wait_service(shop, "http://web:8080/")
        yield mesh


def peer_of(answer):
    return answer.json()["peer"].removeprefix("::ffff:")


def published(m):
    """The source address that the container sees at an unregistered port, for each caller."""
    box = m["box"]
    calls = {
        "outsider": (m["outsider"], box.ip4),
        "host": (box, box.ip4),
        "loopback": (box, "127.0.0.1"),
        "neighbour": (m["inner"], box.ip4),
        "itself": (m["shop"], box.ip4),
    }
    seen = {}
    for name, (caller, address) in calls.items():
        answer = caller.http(f"http://{address}:8081/")
        seen[name] = peer_of(answer) if answer.status == 200 else answer.error
    return seen


def test_a_container_reaches_the_other_ports_of_an_entrys_host(m):
    """8080 is also a guarded port that this host publishes."""
    name = m["outsider"].lan_name
    m.apply(
        "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: out}\n"
        f"spec: {{hosts: [{name}], resolution: DNS, ports: [{{number: 443, name: tls, protocol: TLS}}]}}\n---\n{STRICT}"
    )
    try:
        assert m["inner"].resolve(name)[0].startswith("240.240.")
        assert m.wait_service(m["inner"], f"http://{name}:8080/").json()["app"] == "other"
    finally:
        m.clear()


@pytest.mark.parametrize("name", ["shop", "inner"])
def test_a_container_calls_services_by_name_and_by_mutual_tls(m, name):
    reported = m[name].http("http://web:8080/").json()
    peer = {k.lower(): v for k, v in reported["headers"]}["x-forwarded-client-cert"]
    assert reported["app"] == "web" and "URI=spiffe://cluster.local/ns/default/sa/shop" in peer, reported


def test_names_of_the_network_are_found_as_before(m):
    assert m["inner"].resolve("outside.test") == ["10.77.0.254"]
    assert peer_of(m["inner"].http(f"http://{m['outsider'].ip4}:8080/")) == m["box"].ip4  # by Docker's NAT


def test_published_ports_are_what_they_were(m):
    assert m.before["outsider"] == m["outsider"].ip4, m.before
    assert published(m) == m.before


def test_a_published_port_can_be_a_service(m):
    for caller, url in ((m["web"], "http://shop:8080/"), (m["outsider"], f"http://{m['box'].ip4}:8080/")):
        reported = caller.http(url).json()
        assert reported["app"] == "shop" and any(k.lower() == "x-request-id" for k, _ in reported["headers"]), reported


ROUTED = """---
apiVersion: v1
kind: Service
metadata: {name: NAME, annotations: {weft/calls-by-address: routed}}
spec: {ports: [{port: 8080}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: NAME}
spec: {hosts: [NAME], http: [{route: [{destination: {host: NAME}}], headers: {response: {set: {x-route: NAME}}}}]}
"""


@pytest.mark.sequential
def test_calls_by_address_of_containers_and_to_them_can_be_routed(m):
    places = {"web": m["web"].ip4, "shop": m["box"].ip4}
    m.apply("".join(ROUTED.replace("NAME", name) for name in places))
    try:
        calls = [(caller, name) for caller in ("web", "box", "inner") for name in places]
        if m.capture != "nftables":  # this call does not reach the agent then
            calls.remove(("inner", "shop"))
        routes = {call: m[call[0]].http(f"http://{places[call[1]]}:8080/").headers.get("x-route") for call in calls}
        assert routes == {call: call[1] for call in calls}
    finally:
        m.clear()


def test_a_long_transfer(m):
    done = m["inner"].curl("-o", "/dev/null", "-w", "%{http_code} %{size_download}", "http://web:8080/bytes/50000000")
    assert done.stdout == "200 50000000", done


def test_by_ipv6(m):
    answer = m["inner"].http("http://web:8080/", to=f"[{m['inner'].resolve('web', 6)[0]}]:8080")
    assert answer.status == 200 and answer.json()["app"] == "web", answer


def test_addresses_of_service_entries_are_captured_and_open_connections_stay(m):
    inner, url = m["inner"], f"http://{m['outsider'].ip4}:8080/"
    load = inner.load(url, threads=1)  # on one connection
    load.wait_for(10)
    m.apply(ENTRY.format(address=m["outsider"].ip4))
    try:
        m.wait_service(inner, url, good=lambda a: a.status == 418)
        load.wait_for(100)
        assert load.stop()["statuses"].keys() == {"200"}
    finally:
        m.clear()
    m.wait_service(inner, url)


def test_an_entry_without_an_address_takes_a_containers_calls_by_their_host(m):
    inner, at = m["inner"], f"{m['outsider'].ip4}:8080"
    before = published(m)
    m.apply(re.sub(r"  (addresses|resolution|endpoints):.*\n", "", ENTRY.format(address="")))
    try:
        wait_until("the rule applies", lambda: inner.http("http://out.test:8080/", to=at).status == 418)
        assert inner.http(f"http://{at}/").json()["app"] == "other"
        assert inner.http("http://out.test:8080/", to=f"{m['shop'].ip4}:8080").json()["app"] == "shop"
        assert published(m) == before
    finally:
        m.clear()


LATE = """import socket, sys
s = socket.create_connection((sys.argv[1], 8080), 20)
for _ in sys.stdin:
    s.sendall(b"HEAD / HTTP/1.1\\r\\nHost: out.test\\r\\n\\r\\n")
    print(s.recv(9999)[:5].decode(), flush=True)
"""


def test_a_captured_connection_outlives_the_capture_of_its_address(m):
    inner, at = m["inner"], m["outsider"].ip4

    def ask():
        client.popen.stdin.write(b"\n")
        client.popen.stdin.flush()
        return client.popen.stdout.readline()

    m.apply(ENTRY.format(address=at))
    try:
        m.wait_service(inner, f"http://{at}:8080/", good=lambda a: a.status == 418)
        client = inner.start("late", PYTHON, "-c", LATE, at, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert ask() == b"HTTP/\n", client.text()
    finally:
        m.clear()
    try:
        wait_until("the rule is gone", lambda: at not in m["box"].run("nft list ruleset; iptables-save").stdout)
        assert ask() == b"HTTP/\n", client.text()
    finally:
        client.stop()


def test_a_network_that_is_made_later(m):
    m.docker.must("docker", "network", "create", "later")
    late = m.docker.container("late", "later")
    m.wait_service(late, "http://web:8080/")


def test_calls_by_name_outlast_a_ban_of_the_addresses_beside_the_host(m):
    box = m["box"]
    network, own = box.ip4.rsplit(".", 1)
    used = {h.ip4 for h in (box, m["web"], m.control)}
    banned = {f"{network}.{n}" for n in range(int(own) & ~7, (int(own) & ~7) + 8)} - used
    try:
        for address in banned:
            assert box.run("ip", "route", "add", "blackhole", address).returncode == 0
        m.wait_service(m.inner, f"http://{m.inner.resolve('web')[0]}:8080/")
    finally:
        box.run("ip", "route", "flush", "type", "blackhole")


def test_strict_keeps_containers_in(m):
    m.apply(STRICT)
    try:
        assert m["outsider"].http(f"http://{m['web'].ip4}:8080/").status == 0
        assert m["inner"].http("http://web:8080/").status == 200
    finally:
        m.clear()


def test_registry_only_holds_for_containers_but_not_among_them(m):
    box, at = m["box"], f"http://{m['outsider'].ip4}:8080/"
    neighbour = f"http://{m['shop'].ip4}:8080/"
    assert m["inner"].http(at).status == 200
    m.apply(
        "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: default, namespace: istio-system}\n"
        "spec: {outboundTrafficPolicy: {mode: REGISTRY_ONLY}}\n"
    )
    wait_until("the host refuses it", lambda: box.http(at).status == 502)
    assert m["inner"].http(at).status == 502
    assert m["inner"].http(neighbour).headers["x-app"] == box.http(neighbour).headers["x-app"] == "shop"
    assert published(m) == m.before
    assert m["shop"].http("http://web:8080/").status == 200
    m.clear()
    wait_until("it passes by", lambda: m["inner"].http(at).status == 200)


def test_a_bridge_with_another_machine_behind_it_is_left_alone(m):
    """The container's neighbour there could call in the name of this host."""
    ns = m["box"].ns
    assert m["inner"].http("http://web:8080/").status == 200
    ip("-n", ns, "-batch", "-", text="tuntap add tap7 mode tap\nlink set tap7 master docker0\n")
    try:
        wait_until("it is left alone", lambda: m["inner"].http("http://web:8080/").status == 0)
    finally:
        ip("-n", ns, "link", "del", "tap7")
    m.wait_service(m["inner"], "http://web:8080/")


def query_web(container, port):
    """The response code and the number of answers. The nameserver of the network does not know the name."""
    question = b"\0\1\1\0\0\1" + bytes(6) + b"\3web\0\0\1\0\1"

    def ask():
        with socket.socket(type=socket.SOCK_DGRAM) as s:
            s.settimeout(PATIENCE)
            s.bind(("", port))
            s.sendto(question, (NAMESERVER, 53))
            answer = s.recv(512)
        return answer[3] & 15, answer[7]

    with ThreadPoolExecutor(1, initializer=container.enter) as thread:
        return thread.submit(ask).result()


def test_a_query_is_captured_although_its_port_was_used_while_the_agent_was_away(m):
    box, inner, unknown = m["box"], m["inner"], (3, 0)
    assert box.agent.stop() == 0
    assert query_web(inner, 5555) == unknown
    box.start_agent()
    wait_until("the container finds web", lambda: inner.resolve("web"))
    assert [query_web(inner, 5555) for _ in range(3)] == [(0, 1)] * 3
    assert box.agent.stop() == 0
    assert query_web(inner, 5555) == unknown
    box.start_agent()


def test_without_an_agent_all_is_as_before(m):
    """The last one."""
    box = m["box"]
    box.agent.kill()
    assert m["inner"].resolve("outside.test") == ["10.77.0.254"]
    assert published(m) == m.before
    box.settings(containers="off")
    box.start_agent()
    # The killed agent may not have saved the last change of an earlier test.
    wait_until("the agent is connected", lambda: box.status()["link"]["connected"])
    m.wait_synced()
    assert m["inner"].resolve("web") == [] and m["inner"].resolve("outside.test") == ["10.77.0.254"]
    assert published(m) == m.before and json.loads(box.page("/status")[1])["ready"]
