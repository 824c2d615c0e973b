"""The members of an operator's etcd: slow, foreign, replaced, near a limit, and under the mesh's own policy."""

import json
import os
import shutil
import signal

import pytest
from clocks import Clock
from etcd import Etcd, Member
from fixtures.managed_etcd import apply, problem
from mesh import Mesh, binary, wait_until
from servers import Servers

long = pytest.mark.takes_long
REGISTRY_ONLY = (
    "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: default, namespace: istio-system}\n"
    "spec: {outboundTrafficPolicy: {mode: REGISTRY_ONLY}}\n"
)


@pytest.fixture
def mesh():
    with Mesh() as m:
        yield m


def restart(server):
    """Its first round of checks begins at once."""
    server.stop()
    server.start(ready=False)


def endpoints(server):
    return set(server.get("/v1/status")["storage"]["endpoints"].split(","))


def test_status_warns_of_certificates_and_quota_and_no_policy_cuts_etcd(mesh):
    etcd = Etcd(mesh, 1, options=[f"--quota-backend-bytes={16 << 20}"])
    server, member = Servers(mesh, 1, etcd=etcd)[0], etcd.members[0]
    host = mesh.host("web").join()
    mesh.apply(REGISTRY_ONLY)

    def reaches(url):
        """As another account than the agent's. etcd wants a certificate, but has shown its own by then."""
        done = host.run("setpriv", "--reuid=4711", "curl", "-kv", "--max-time", "5", url)
        return "Server certificate" in done.stderr or "Certificate (11)" in done.stderr

    other = mesh.host("other")
    other.start("tls", "openssl", "s_server", "-www", "-port", "2380", "-cert", etcd.cert, "-key", etcd.key)
    wait_until("another program listens", lambda: other.listens(2380))
    wait_until("the policy holds", lambda: not reaches(f"https://{other.ip4}:2380"))
    wait_until("etcd is exempt", lambda: reaches(member.peer_url) and reaches(member.url))

    etcd.authority.issue(f"etcd-{member.name}", member.host.ip4, days=0.02)
    while json.loads(etcd.ctl("endpoint", "status", "-w", "json"))[0]["Status"]["dbSize"] < 13 << 20:
        etcd.ctl("put", "/filler", text=os.urandom(200_000).hex())
    restart(server)
    assert member.url in problem(server, "etcd-certificate")
    remedy = problem(server, "etcd-quota").partition("run ")[2].partition(", and give")[0]
    for command in remedy.replace(" and ", ", ").split(", "):
        etcd.ctl(*command.split()[1:])
    restart(server)
    problem(server, "etcd-certificate")
    assert "etcd-quota" not in server.get("/v1/status")["problemCodes"]


@long
def test_a_member_of_another_cluster_is_named_and_not_used(mesh):
    servers = Servers(mesh, 1, members=3)
    server, odd = servers[0], servers.etcd.members[0]
    odd.kill()
    shutil.rmtree(odd.data)
    identity = odd.identity()[:-1] + [f"{odd.name}={odd.peer_url}", "--initial-cluster-token", "other"]
    odd.identity = lambda: identity
    odd.start()
    wait_until("it serves", lambda: servers.etcd.ctl("endpoint", "health", member=odd) is not None, every=0.2)
    restart(server)
    wait_until("a change", lambda: apply(server, "after"))
    assert f"{odd.url} does not answer (it belongs to another cluster)" in problem(server, "etcd-member")


@long
def test_a_server_follows_when_all_members_are_replaced(mesh):
    servers = Servers(mesh, 1)
    server, etcd = servers[0], servers.etcd
    old, new = etcd.members[0], Member(etcd, mesh.host("etcd2"))
    etcd.ctl("member", "add", new.name, "--learner", "--peer-urls", new.peer_url)
    etcd.members.append(new)
    etcd.options = ["--initial-cluster-state=existing"]
    new.start()
    wait_until("the learner listens", lambda: new.host.listens(2379))
    etcd.move(server.host, endpoints=f"{new.url},{old.url}")
    assert apply(server, "past-the-learner")

    def change(verb, member):
        listed = json.loads(etcd.ctl("member", "list", "-w", "json", member=old))["members"]
        number = next(x["ID"] for x in listed if x["peerURLs"] == [member.peer_url])
        return etcd.ctl("member", verb, f"{number:x}", member=old)

    etcd.move(server.host, endpoints=old.url)
    wait_until("it is promoted", lambda: change("promote", new), every=0.5)
    wait_until("the server knows both", lambda: endpoints(server) == {old.url, new.url}, every=0.5)
    wait_until("the old one is removed", lambda: change("remove", old), every=0.5)
    wait_until("the server knows the new one only", lambda: endpoints(server) == {new.url}, 60, every=0.5)
    restart(server)
    wait_until("a change", lambda: apply(server, "after"))


@long
def test_changes_succeed_on_slow_disks(mesh):
    etcd = Etcd(mesh, 3, options=["--heartbeat-interval=500", "--election-timeout=5000"])
    server = Servers(mesh, 1, etcd=etcd)[0]
    for x in etcd.members:
        log = next((x.data / "member/wal").glob("*.wal"))
        delay = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=900000", "-P", log]
        brake = x.host.start(
            "strace", "strace", "-f", "-o", "/dev/null", *delay, "-p", x.process.pid, end=signal.SIGKILL
        )
        wait_until("its disk is slow", lambda brake=brake: "attached" in brake.text())
    assert all(apply(server, f"n{n}") for n in range(4))


@long
def test_a_writer_with_a_wrong_clock_is_named_and_resigns(mesh):
    servers = Servers(mesh)
    odd = servers.writer()
    others = [s for s in servers if s is not odd]
    clock = Clock(mesh.dir)
    for s in servers:
        s.stop()
    odd.process = odd.host.start("server", binary(), "server", "run", env=clock.env)
    assert servers.writer() is odd
    for s in others:
        s.start()
    clock.set_wall(hours=2 / 60)
    assert f"the clock of server {odd.name} is" in problem(others[0], "server-clock")
    wait_until("another server writes", lambda: servers.writer() is not odd)


@pytest.mark.parametrize("hours", [2, pytest.param(-2, marks=long)])
def test_a_clock_that_is_too_wrong_for_a_link_is_named(mesh, hours):
    first, odd = Servers(mesh, 2)
    clock = Clock(mesh.dir)
    clock.set_wall(hours=hours)
    odd.stop()
    odd.env = clock.env
    odd.start(ready=False)
    assert f"no link to server {odd.name}" in problem(first, "server-clock")
    assert "server-unreachable" not in first.get("/v1/status")["problemCodes"]


@long
def test_each_address_of_one_name_is_tried(mesh):
    servers = Servers(mesh, 1, members=3)
    etcd, server = servers.etcd, servers[0]
    for member in etcd.members:
        with open(mesh.dir / "names", "a") as names:
            names.write(f"{member.host.ip4} all.lan.test\n")
        for made, used in zip(etcd.authority.issue("all.lan.test", member.host.ip4), (member.cert, member.key)):
            shutil.copy(made, used)
    assert server.weft("server", "move", "--to", "etcd", "--endpoints", "https://all.lan.test:2379").returncode == 0
    for number, member in enumerate(etcd.members):
        member.cut_off(clients=False)
        wait_until(f"a change without {member.name}", lambda n=number: apply(server, f"after{n}"), 60, every=0.3)
        if member is etcd.members[-1]:
            assert "all.lan.test" in problem(server, "etcd-member")
        member.reconnect()
