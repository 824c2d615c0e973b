"""Several servers when one fails by half, when etcd is slow, and behind a load balancer."""

import concurrent.futures
import json
import pathlib
import re

import pytest
from conftest import APP
from fixtures.several_servers import apply, confine, entry, join, row, weft, workloads
from half_failures import dropping, wrong_mtu
from mesh import PORT, Failed, Mesh, binary, wait_until
from relays import far_url, relay
from servers import LINK_PORT, Server, Servers

long = pytest.mark.takes_long
DENY_ALL = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: deny-all}\nspec: {}\n"


@pytest.fixture
def mesh():
    with Mesh() as m:
        yield m


def wait_problem(server, text):
    wait_until(f"{server.name} says {text!r}", lambda: any(text in p for p in server.problems()), every=0.3)


def wait_change(server, text):
    wait_until(f"a change at {server.name}", lambda: server.api("POST", "/v1/apply", text)[0] == 200, 60, every=0.2)


def test_a_writer_that_takes_no_connections_resigns_and_is_named_everywhere(mesh):
    servers = Servers(mesh)
    writer, one = servers.writer(), servers.followers()[0]
    with dropping(writer, "input", f"tcp dport {{ {PORT}, {LINK_PORT} }}"):
        wait_change(one, entry("after"))
        assert servers.writer() is not writer
        wait_problem(one, f"server {writer.name} runs, but")
        wait_problem(writer, f"does not reach server {writer.name} ")


@long
def test_the_writer_stays_while_no_server_reaches_another(mesh):
    servers = Servers(mesh)
    writer = servers.writer()
    for server in servers:
        server.block(LINK_PORT)
    for server in servers.followers():  # that takes them longer than a writer takes to resign
        wait_until("it is cut off", lambda s=server: "this server is cut off" in s.process.text(), 60)
    assert not any("resigns" in server.process.text() for server in servers)
    assert writer.api("POST", "/v1/apply", entry("after"))[0] == 200
    wait_problem(writer, f":{LINK_PORT}")


@long
def test_a_clone_with_the_same_name_stays_out(mesh):
    servers = Servers(mesh)
    original, one = servers.writer(), servers.followers()[0]
    clone = original.clone("clone").start(ready=False)
    wait_problem(clone, "this state folder was copied")
    wait_problem(one, f"stop the copy, which calls from {clone.host.ip4}")
    assert "no longer the writer" not in original.process.text()

    original.stop()
    wait_until("the clone has the lease", lambda: not any("copied" in p for p in clone.problems()), every=0.3)
    original.start()
    wait_problem(clone, "this state folder was copied")
    wait_change(original, entry("after"))


@long
def test_an_agent_leaves_a_server_from_before_the_move_to_etcd(mesh):
    """No document changes after the snapshot, so the revisions do not show its age."""
    first = Servers.start_first(mesh)
    host = mesh.host("web").join()
    go_back = first.snapshot()
    servers = Servers(mesh, 2, first=first)
    wait_until("it knows both", lambda: len(host.status()["link"]["servers"]) == 2)
    wait_until("it knows its place", lambda: "storeSeq" in (host.state / "agent/stamp.json").read_text())
    confine(servers, host, first)
    go_back()
    wait_until("it meets the old server again and again", lambda: host.agent.text().count("has older state") >= 5)
    assert host.run("nft", "delete", "table", "inet", "confined").returncode == 0
    wait_change(servers[1], DENY_ALL)
    wait_until("it has the policy", lambda: row(servers[1], host).get("inSync") and host.status()["revision"] > 0)
    wait_problem(servers[1], "server s1 runs without etcd")


@long
def test_a_server_from_before_the_move_stays_behind_after_many_writes_and_a_restart(mesh):
    first = Servers.start_first(mesh)
    host = mesh.host("web").join()
    go_back = first.snapshot()
    servers = Servers(mesh, 2, first=first)
    stamp = host.state / "agent/stamp.json"
    wait_until("it knows both", lambda: len(host.status()["link"]["servers"]) == 2)
    wait_until("it knows its place", lambda: "storeSeq" in stamp.read_text())
    confine(servers, host, first)
    host.agent.kill()
    go_back()
    wait_until("the old server answers", lambda: first.api("GET", "/v1/status")[0] == 200)
    for _ in range(json.loads(stamp.read_text())["storeSeq"]):
        assert first.weft("token", "create", "--service", "other").returncode == 0
    first.stop()
    first.start(ready=False)
    host.start_agent()
    wait_until("it leaves the old server", lambda: "has older state" in host.agent.own_text())
    wait_problem(first, "If that still runs, stop this server. Otherwise apply any missing documents, then run")
    assert host.run("nft", "delete", "table", "inet", "confined").returncode == 0
    wait_change(servers[1], DENY_ALL)
    wait_until("it has the policy", lambda: row(servers[1], host).get("inSync") and host.status()["revision"] > 0)


@long
def test_the_writer_judges_no_host_of_a_server_that_it_does_not_hear(mesh):
    servers = Servers(mesh)
    writer, one = servers.writer(), servers.followers()[0]
    web = join(servers, mesh.host("web").service("web", 8080), one)
    wait_until("it is in use", lambda: workloads(writer, "web"))
    with dropping(one, "output", f"tcp dport {LINK_PORT}"):
        wait_until("its server is silent", lambda: "a server is silent" in writer.process.text())
        with pytest.raises(Failed, match="waited 110 s"):
            wait_until("it is judged", lambda: row(writer, web)["endpoints"] != "in use", 110, every=1)
        one.kill()
    wait_until("it is judged", lambda: row(servers.writer(), web)["endpoints"] == "last resort", 120, every=1)


def test_hosts_and_servers_join_through_a_load_balancer(mesh):
    lb, second = mesh.host("lb"), Server(mesh, mesh.host("s2"))
    front = f"{lb.ip4}:{PORT}"
    first = Servers.start_first(mesh, advertise=front)
    relay(lb, PORT, [(s.host.ip4, PORT) for s in (first, second)])
    servers = Servers(mesh, 1, first=first)
    link = f"{second.host.ip4}:{LINK_PORT}"
    weft(
        second,
        "server",
        "join",
        servers.token(),
        "--advertise",
        second.address,
        "--name",
        "s2",
        "--link-advertise",
        link,
    )
    servers.all.append(second.start())
    servers.wait_linked()
    web = mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
    shop = mesh.host("shop").join()
    assert [row(first, h)["address"] for h in (web, shop)] == [web.ip4, shop.ip4]
    mesh.wait_service(shop, "http://web:8080/")
    wait_until("there is no problem", lambda: not first.problems(), every=0.3)


def test_a_join_tries_again_when_the_balancer_chooses_a_stopped_server(mesh):
    lb, second = mesh.host("lb"), Server(mesh, mesh.host("s2"))
    first = Servers.start_first(mesh, advertise=f"{lb.ip4}:{PORT}")
    relay(lb, PORT, [(s.host.ip4, PORT) for s in (second, first)], tries=1)
    servers = Servers(mesh, 1, first=first)
    weft(second, "server", "join", servers.token(), "--advertise", second.address, "--name", "s2")
    weft(mesh.host("web"), "join", mesh.token())


@long
def test_a_balancer_without_servers_is_no_refusal(mesh):
    lb, second = mesh.host("lb"), Server(mesh, mesh.host("s2"))
    servers = Servers(mesh, 1, first=Servers.start_first(mesh, advertise=relay(lb, PORT, [(second.host.ip4, PORT)])))
    weft(second, "server", "join", servers.token(), "--name", "s2", code=3, says="no secure connection")


def test_writes_share_commits_while_the_writer_answers_others(mesh):
    servers = Servers(mesh, 1)
    server = servers[0]
    weft(server, "server", "move", "--to", "etcd", "--endpoints", far_url(servers.etcd.members[0], 300))
    wait_change(server, entry("before"))

    def commits():
        return int(re.search(r"^weft_etcd_commits_total (\d+)", server.api("GET", "/metrics")[1], re.M)[1])

    def stored():
        return int(re.search(r"^weft_store_seq (\d+)", server.api("GET", "/metrics")[1], re.M)[1])

    def is_waiting_for_etcd():
        """A writer that blocks is never seen between a commit and its outcome."""
        metrics = dict(
            re.findall(r"^(weft_etcd_commits_total|weft_store_seq) (\d+)", server.api("GET", "/metrics")[1], re.M)
        )
        return int(metrics["weft_etcd_commits_total"]) - int(metrics["weft_store_seq"]) > offset

    before = commits()
    offset = before - stored()
    with concurrent.futures.ThreadPoolExecutor(40) as pool:
        made = [pool.submit(server.api, "POST", "/v1/tokens") for _ in range(120)]
        wait_until("it answers during a commit", is_waiting_for_etcd)
    assert [f.result()[0] for f in made] == [201] * 120
    assert {f.result()[1]["id"] for f in made} <= {t["id"] for t in server.get("/v1/tokens")["items"]}
    assert commits() - before < 60


def test_an_agent_that_moves_is_sent_only_what_has_changed(mesh):
    servers = Servers(mesh, 2)
    one, other = servers
    apply(one, "---\n".join(entry(f"n{n}") for n in range(400)))
    host = join(servers, mesh.host("shop"), one)
    reserve = host.state / "agent/reserve.txt"

    def received():
        return int(host.run("cat", "/sys/class/net/eth0/statistics/rx_bytes").stdout)

    wait_until("it has its reserve", lambda: reserve.read_text().count("\n") == 401)
    whole, lines = received(), set(reserve.read_text().splitlines())
    one.stop()
    host.agent.stop()
    wait_change(other, entry("n1", 81) + "---\n" + entry("added"))
    weft(other, "delete", "serviceentry", "n2")
    confine(servers, host, other)
    before = received()
    host.start_agent()
    wait_until("it is in sync", lambda: row(other, host).get("inSync"))
    wait_until("it has the new reserve", lambda: "added.example" in reserve.read_text())
    assert received() - before < whole / 2
    changed = sorted(line.split()[0].split("/")[1] for line in lines ^ set(reserve.read_text().splitlines()))
    assert changed == ["added.example.com", "n1.example.com", "n1.example.com", "n2.example.com"]
    assert "in_sync=0 difference=1" in other.process.text() and "do not agree" not in host.agent.text()


@long
def test_a_member_of_the_operators_etcd_that_loses_large_packets_is_named(mesh):
    servers = Servers(mesh, 1, members=3)
    leader = servers.etcd.leader()
    with wrong_mtu("output")(leader, None):
        wait_until("it is named", lambda: any(leader.url in p and "MTU" in p for p in servers[0].problems()), 60, 0.5)
        leader.kill()
        wait_change(servers[0], entry("after"))


@long
def test_an_old_agent_at_another_server_is_warned_of(mesh):
    servers = Servers(mesh, 2)
    writer, other = servers.writer(), servers.followers()[0]
    host = mesh.host("old").join(start=False)
    limit = "apiVersion: weft/v1\nkind: RateLimit\nmetadata: {name: l}\n"
    limit += "spec: {limits: [{name: a, requests: 2, scope: service}]}\n"
    version, program = writer.get("/v1/status")["version"].encode(), mesh.dir / "weft-old"
    program.write_bytes(pathlib.Path(binary()).read_bytes().replace(version, b"0.3.9".ljust(len(version), b"9")))
    program.chmod(0o755)
    confine(servers, host, other)
    host.agent = host.start("agent", program, "agent", "run")
    wait_until("a warning", lambda: "such as old" in str(writer.api("POST", "/v1/apply?dryRun=true", limit)), every=0.3)
