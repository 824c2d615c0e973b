"""Several servers, and the ways out of etcd: a restored snapshot, a move back, and a restored backup."""

import json
import shutil
import signal
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, TimeoutError

import pytest

from etcd import CLIENT_PORT
from fixtures.several_servers import confine, small_disk
from mesh import APP, PORT, Mesh, wait_until
from servers import LINK_PORT, Servers

pytestmark = pytest.mark.takes_long


@pytest.fixture
def mesh():
    with Mesh() as m:
        yield m


def apply(server, name):
    path = server.host.dir / "entry.yaml"
    path.write_text(
        f"apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {{name: {name}}}\n"
        f"spec:\n  hosts: [{name}.example.com]\n  ports: [{{number: 80, name: http, protocol: HTTP}}]\n"
    )
    return server.weft("apply", "-f", path)


def wait_says(server, words):
    wait_until(f"{server.name} says: {words}", lambda: words in server.process.text(), 60, every=0.2)


def lose_a_change(mesh):
    """The second server is stopped at the snapshot. Returns all servers, and what restores the snapshot."""
    servers = Servers(mesh, 2)
    servers[1].stop()
    servers.etcd.snapshot(mesh.dir / "snapshot")
    assert apply(servers[0], "acknowledged").returncode == 0
    return servers, lambda: servers.etcd.restore(mesh.dir / "snapshot")


def check_halted(server):
    wait_says(server, "server s1 has changes that etcd and this server lack")
    wait_says(server, "sends its agents to the others")
    assert apply(server, "refused").returncode != 0
    status = server.get("/v1/status")
    assert status["storage"]["stale"] and not status["storage"]["writer"]
    assert "etcd-set-back" in status["problemCodes"]
    assert "This server keeps its copy" not in server.process.text()


@pytest.mark.parametrize("told_by", ["etcd", "link"])
def test_a_server_that_was_down_does_not_write_on_a_restored_snapshot(mesh, told_by):
    servers, restore = lose_a_change(mesh)
    ahead, behind = servers
    if told_by == "link":
        ahead.block(CLIENT_PORT)
    restore()
    if told_by == "etcd":
        wait_says(ahead, "This server keeps its copy")
        wait_until("etcd has the mark", lambda: "@set-back" in keys(servers))
        ahead.stop()
    else:
        wait_until("no server is the writer", lambda: "@writer" not in keys(servers), 60)
    behind.start(ready=False)
    check_halted(behind)
    assert "@writer" not in keys(servers) and "@set-back" in keys(servers)
    assert "weft_etcd_elections_total 0\n" in behind.get("/metrics")


def keys(servers):
    return servers.etcd.ctl("get", "--prefix", "--keys-only", "/weft/@")


def test_a_server_that_wrote_on_stops_when_a_newer_copy_returns(mesh):
    servers, restore = lose_a_change(mesh)
    ahead, behind = servers
    ahead.stop()
    restore()
    behind.start()
    for n in range(5):
        wait_until("it writes", lambda n=n: apply(behind, f"after-{n}").returncode == 0, 60)
    ahead.start(ready=False)
    wait_says(ahead, "This server keeps its copy")
    check_halted(behind)
    assert behind.get("/v1/status")["storage"]["seq"] > ahead.get("/v1/status")["storage"]["seq"]

    ahead.stop()
    servers.etcd.ctl("del", "/weft/@set-back")
    wait_until("the loss is accepted", lambda: apply(behind, "accepted").returncode == 0, 60)


def test_a_move_back_strands_no_host_unasked_and_speaks_of_the_root_key(mesh):
    servers = Servers(mesh, 1)
    servers[0].take_root_key()
    mesh.host("early").join(start=False)
    learns = mesh.host("learns").join()
    first, second = servers[0], servers.add()
    first.stop()
    assert servers.writer() is second
    first.start()
    servers.wait_linked()
    wait_until("the agent is connected", lambda: servers.server_of(learns), 60)
    done = second.weft("server", "move", "--to", "sqlite")
    assert done.returncode and "1 host may not know server s2 (early)" in done.stderr
    assert second.get("/v1/status")["storage"]["engine"] == "etcd"
    assert "only for a move to sqlite" in second.weft("server", "move", "--to", "etcd", "--force").stderr

    done = second.weft("server", "move", "--to", "sqlite", "--force")
    assert "server s1 stops" in done.stdout and "root.key is not on this server" in done.stdout
    wait_until("the other server stops", lambda: not first.process.alive())
    for text in first.process.text(), first.weft("server", "run").stderr:
        assert "at server s2 alone" in text and f"{first.host.state}/ca/root.key may be the only copy" in text


def test_a_move_back_on_a_full_disk_changes_nothing(mesh):
    servers = Servers(mesh)
    first = servers[0]
    for server in servers:
        server.stop()
    with small_disk(first.host.state, 16):
        first.start()
        assert servers.writer() is first
        servers[1].start()
        servers[2].start()
        servers.wait_linked()
        first.host.run(f"cat /dev/zero >{first.host.state}/filler")
        done = first.weft("server", "move", "--to", "sqlite")
        assert done.returncode and "nothing was changed" in done.stderr and "free some" in done.stderr, done
        wait_until("a change", lambda: apply(servers[1], "after").returncode == 0, every=0.3)
        assert len(servers.working()) == 3


def test_a_move_back_waits_for_the_election_after_a_crash_of_the_writer(mesh):
    servers = Servers(mesh, 2)
    writer, (other,) = servers.writer(), servers.followers()
    writer.kill()
    done = other.weft("server", "move", "--to", "sqlite")
    assert done.returncode == 0 and f"server {writer.name} stops" in done.stdout, done


def test_a_restore_is_refused_while_another_server_runs(mesh):
    servers = Servers(mesh, 2)
    first, second, spare = *servers, mesh.host("spare")
    backup = spare.dir / "backup"
    assert second.weft("backup", backup).returncode == 0
    second.stop()
    before = sorted(second.host.state.iterdir())
    for host in second.host, spare:
        done = host.weft("restore", backup)
        assert done.returncode and f"server s1 is running at {first.host.ip4}:{LINK_PORT}" in done.stderr
    first.block(LINK_PORT)
    assert "server s1 is running, as /weft in etcd shows" in second.weft("restore", backup).stderr
    first.unblock()
    assert sorted(second.host.state.iterdir()) == before and not (spare.state / "weft.db").exists()
    assert spare.weft("restore", "--force", backup).returncode == 0

    first.kill()
    done = second.weft("restore", backup)
    assert (
        done.returncode == 0 and "weft server join" in done.stdout and "the way back: weft restore" not in done.stdout
    )


def test_the_steps_for_a_lost_etcd_work_as_written(mesh):
    servers = Servers(mesh, 2)
    first, second = servers
    assert apply(second, "acknowledged").returncode == 0
    servers.etcd.ctl("del", "--prefix", "/weft/")
    wait_says(second, "This server keeps its copy")
    second.stop()
    assert "so the mesh would split" in second.weft("server", "recover").stderr
    done = second.weft("server", "recover", "--force", "-o", "json")
    assert not json.loads(done.stdout)["started"], done.stderr
    first.stop()
    second.start().use()
    servers.etcd.move(second.host)

    join = ["server", "join", servers.token(), "--advertise", first.address, "--name", "s1"]
    assert "there is a server here already" in first.weft(*join).stderr
    assert first.weft(*join, "--replace").returncode == 0
    first.start()
    servers.wait_linked()
    assert "acknowledged" in first.weft("get", "serviceentries").stdout
    done = first.weft("ca", "rotate")
    assert done.returncode == 0, done.stderr


def test_a_recovery_is_refused_while_etcd_has_the_mesh_and_on_a_copy_that_lacks_changes(mesh):
    servers, restore = lose_a_change(mesh)
    ahead, behind = servers
    ahead.stop()
    assert "nothing needs to be recovered" in ahead.weft("server", "recover").stderr
    restore()
    ahead.start(ready=False)
    wait_until("etcd has the mark", lambda: "@set-back" in keys(servers))
    ahead.stop()
    refused = behind.weft("server", "recover")
    assert refused.returncode == 5 and "server s1 has changes" in refused.stderr, refused.stdout
    assert ahead.weft("server", "recover").returncode == 0
    assert "acknowledged" in ahead.start().weft("get", "serviceentries").stdout
    assert behind.start(ready=False).process.popen.wait(30) == 7


@pytest.mark.parametrize("is_drill", [False, True])
def test_a_former_server_stops_after_a_restore_unless_that_was_forced(mesh, is_drill):
    first, second = servers = Servers(mesh, 2)
    backup = mesh.dir / "backup"
    assert first.weft("backup", backup).returncode == 0
    for server in servers:
        server.stop()
    assert first.weft("restore", backup, *["--force"] * is_drill).returncode == 0
    first.start()
    second.start(ready=False)
    if is_drill:
        wait_until("it has met the other", lambda: any("runs without etcd" in p for p in second.problems()), every=0.3)
    else:
        assert second.process.popen.wait(30) == 7
        first.stop()
        (second.host.state / "superseded").unlink()
        second.start()
    wait_until("it goes on", lambda: apply(second, "later").returncode == 0, every=0.3)


def save_disk(server):
    """Of a server that is stopped. Returns what stops it and puts that disk back."""
    saved = shutil.copytree(server.host.state, tempfile.mkdtemp(dir=server.mesh.dir), dirs_exist_ok=True)

    def put_back():
        server.kill()
        shutil.rmtree(server.host.state)
        shutil.copytree(saved, server.host.state)

    return put_back


def move_back_after_snapshots(servers, far_ahead=None):
    """The first server goes on alone, and etcd forgets that. Returns what puts back that server's former disk."""
    for server in reversed(servers.all):
        server.stop()
    put_back = save_disk(servers[0])
    servers.etcd.snapshot(servers.mesh.dir / "snapshot")
    servers[0].start().use()
    assert servers.writer() is servers[0]
    if far_ahead:  # that host learns of a place in the store which the snapshots will not reach soon
        for _ in range(100):
            assert servers[0].api("POST", "/v1/tokens", {})[0] == 201
        servers.pin(far_ahead, servers[0])
    done = servers[0].weft("server", "move", "--to", "sqlite")
    assert done.returncode == 0, done.stderr
    servers.etcd.restore(servers.mesh.dir / "snapshot")
    return put_back


def wait_problem(server, words):
    wait_until(f"{server.name} says: {words}", lambda: words in str(server.problems()), 60, every=0.3)


def check_followed(server, name, *hosts):
    """A change at this server reaches the hosts."""
    wait_until(f"{server.name} takes a change", lambda: apply(server, name).returncode == 0, 60, every=0.3)
    for saved in (host.state / "agent/state.json" for host in hosts):
        wait_until(f"{saved} has {name}", lambda s=saved: f"{name}.example" in s.read_text(), 60, every=0.2)
    assert "server-diverged" not in server.get("/v1/status")["problemCodes"]


def test_servers_from_before_a_move_back_send_their_hosts_on_and_can_join_again(mesh):
    first, second, third = servers = Servers(mesh)
    web = mesh.host("web").join()
    missed = mesh.host("missed").join()
    missed.agent.stop()
    move_back_after_snapshots(servers)
    wait_until("the host is back", lambda: servers.server_of(web))
    first.nft(
        "table inet blocked { chain in { type filter hook input priority 0; "
        f"ip saddr != {web.ip4} tcp dport {PORT} reject with tcp reset; }}; }}"
    )
    second.start()
    third.start()
    while second.get("/v1/status")["storage"]["seq"] < first.get("/v1/status")["storage"]["seq"]:
        second.weft("token", "create")
    servers.pin(missed, second)
    first.unblock()
    for server in second, third:
        wait_problem(server, f"server {server.name} accepts no hosts, because the mesh was moved")
    assert "goes on at server s1" in (done := apply(second, "astray")).stdout + done.stderr
    check_followed(first, "later", missed)

    servers.etcd.move(first.host, "--prefix", "/again")
    second.stop()
    second.start()
    wait_problem(second, "server s2 accepts no hosts")
    for server in second, third:
        server.stop()
        flags = ("--replace", "--advertise", server.address, "--name", server.name)
        done = server.weft("server", "join", servers.token(), *flags)
        assert done.returncode == 0, done.stderr
        server.start()
    servers.wait_linked()
    first.stop()
    check_followed(second, "rejoined", missed, web)


def test_a_host_that_has_seen_a_move_back_refuses_the_former_servers(mesh):
    """No document changes after the snapshots, and the former servers do not reach the one that has gone on."""
    first, second, third = servers = Servers(mesh)
    web = mesh.host("web").join()
    move_back_after_snapshots(servers)
    wait_until("the host is back", lambda: servers.server_of(web))
    first.stop()
    second.start()
    third.start()
    wait_problem(second, "hosts have used a later database")
    first.start()
    check_followed(first, "later", web)


@pytest.mark.parametrize("has_seen_move", [True, False])
def test_a_server_from_a_move_back_that_was_undone_does_not_stop_the_others(mesh, has_seen_move):
    first, second, third = servers = Servers(mesh)
    web = mesh.host("web").join()
    if not has_seen_move:
        web.agent.stop()
    undo = move_back_after_snapshots(servers, web if has_seen_move else None)
    first.stop()
    return_to_sqlite = save_disk(first)
    undo()
    for server in servers:
        server.start()
    if has_seen_move:
        wait_problem(second, "then run weft agree")
        assert apply(second, "held").returncode == 4
        assert second.weft("agree").returncode == 0
    else:
        web.start_agent()
    check_followed(second, "undone", web)

    confine(servers, web, first if has_seen_move else second)
    return_to_sqlite()
    first.start(ready=False)
    if not has_seen_move:
        wait_problem(second, "server s2 accepts no hosts")
        confine(servers, web, first)
    wait_problem(first, "If that still runs, stop this server")
    assert web.run("nft", "delete", "table", "inet", "confined").returncode == 0
    wait_until("it goes on", lambda: "accepts no hosts" not in str(second.problems()), 60, every=0.3)
    check_followed(second, "later", web)
    assert not has_seen_move or "cut off" not in second.process.own_text()


def test_an_agreement_overrules_a_move_back_that_no_host_has_seen(mesh):
    first, second = servers = Servers(mesh, 2)
    move_back_after_snapshots(servers)
    second.start()
    wait_problem(second, "To undo the move instead, stop s1, wait until the hosts have connected")
    wait_problem(second, "and then run weft agree here")
    wait_says(second, "sends its agents to the others")
    wait_until("it agrees", lambda: second.weft("agree").returncode == 0, every=0.3)
    wait_says(second, "this server accepts agents again")
    check_followed(second, "later")


def test_with_etcd_a_token_waits_for_the_hosts_after_a_start_unless_another_server_has_run_on(mesh):
    servers = Servers(mesh, 2)
    web, token = mesh.host("web").join(), mesh.token(uses=2)
    for server in servers:
        server.stop()
    web.agent.stop()
    for server in servers:
        server.start()
    servers.wait_linked()
    with ThreadPoolExecutor(1) as thread:
        joining = thread.submit(mesh.host("early").weft, "join", token, "--name", "early")
        with pytest.raises(TimeoutError):
            joining.result(2)
        web.start_agent()
        assert joining.result().returncode == 0

    servers[0].stop()
    servers[0].start()
    began = time.monotonic()
    mesh.host("late").join(token, start=False)
    assert time.monotonic() - began < 10


def test_while_the_hosts_do_not_return_no_server_of_three_takes_an_older_token(mesh):
    servers = Servers(mesh, 3)
    web, token = mesh.host("web").join(), mesh.token()
    web.agent.popen.send_signal(signal.SIGSTOP)  # its session stays open
    for server in servers:
        server.kill()
    web.agent.kill()
    for server in servers:
        server.start(ready=False)
    servers.wait_linked()
    for server in servers:
        wait_until("it waits", lambda server=server: "waits for a report of web" in str(server.problems()), 60)
    done = mesh.host("early").weft("join", token, "--name", "early")
    assert done.returncode and "may have lost revocations" in done.stderr, done
    assert servers.followers()[0].weft("agree").returncode == 0
    mesh.host("late").join(token)


def test_three_servers_hold_back_the_rules_of_a_backup_until_one_is_told_to_agree(mesh):
    servers = Servers(mesh, 1)
    first = servers[0]
    web = mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
    shop, url = mesh.host("shop").join(), "http://web:8080/"
    mesh.wait_service(shop, url)
    assert first.weft("backup", mesh.dir / "backup").returncode == 0
    mesh.apply("apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: nobody}\nspec: {}\n")
    first.stop()
    shutil.rmtree(first.host.state)
    assert first.weft("restore", "--force", mesh.dir / "backup").returncode == 0
    first.start().use()
    servers.etcd.move(first.host, "--prefix", "/again")
    second, third = servers.add(), servers.add()

    late = mesh.host("late").service("late", 8080, protocol="http").app("late", 8080, APP, NAME="late")
    late.join(start=False).start_agent(ready=False)
    servers.pin(web, second)
    for server in servers:
        wait_until("it says what opens", lambda server=server: "would open default/web:8080" in str(server.problems()))
    wait_until("the new host waits", lambda: "gets no rules" in late.weft("status").stdout)
    assert shop.http(url).status == 403 and shop.http(f"http://{late.ip4}:8080/", timeout=2).status != 200

    done = third.weft("agree")
    assert done.returncode == 0 and "default/nobody" in done.stdout, done
    assert shop.http(url).status == 200
    mesh.wait_service(shop, "http://late:8080/")
