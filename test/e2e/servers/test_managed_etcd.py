"""An etcd that weft runs.

test_guides.py runs the guide, and test_systemd.py the units.
"""

import itertools
import json
import pathlib
import re
import shlex
import shutil
import subprocess

import pytest
from cluster import CLIENT_PORT, PEER_PORT, Cluster, etcdctl, member_file, must
from cryptography import x509
from fixtures.managed_etcd import apply, problem
from fixtures.several_servers import small_disk
from mesh import PORT, Mesh, binary, wait_until
from relays import relay
from servers import LINK_PORT, Server, Servers

long = pytest.mark.takes_long


def members(server):
    return json.loads(must(etcdctl(server, "member", "list", "-w", "json")))["members"]


def names(server):
    return {d["metadata"]["name"] for d in server.get("/v1/serviceentries")["items"]}


def remedy(text, start):
    """The words of the command in `text` that begins so."""
    return shlex.split(re.search(rf"weft ({start}[a-z0-9 -]*?)(?:$|\n)", text)[1])


@pytest.fixture
def mesh():
    with Mesh() as m:
        yield m


@pytest.fixture(params=[pytest.param(None, id="installed"), pytest.param("trixie", marks=long)])
def version(request):
    return request.param


def test_a_join_checks_both_directions_and_a_lost_disk_is_locked_out(mesh, version):
    cluster = Cluster(mesh, 1, version)
    first, second = cluster[0], cluster.machine()
    token = cluster.token()
    first.nft("table inet closed { chain in { type filter hook input priority 0; iif eth0 tcp dport 15016 reject; }; }")
    said = cluster.try_join(second, token).stderr
    assert f"this machine does not reach {first.host.ip4}:{PEER_PORT}" in said and "still valid" in said
    assert "weft server remove" in said
    first.nft("delete table inet closed")
    second.nft("table inet closed { chain in { type filter hook input priority 0; tcp dport 15015 reject; }; }")
    said = cluster.try_join(second, token).stderr
    assert f"server {first.name} does not reach {second.host.ip4}:{CLIENT_PORT}" in said and "still valid" in said
    second.nft("delete table inet closed")
    assert len(members(first)) == 1
    cluster.token = lambda: token
    assert "Unless another server is joining too, two servers survive no failure" in cluster.join(second)
    del cluster.token
    wait_until("status says so", lambda: "two servers survive no failure" in first.weft("status").stdout)
    assert apply(second, "before")

    lost = shutil.copytree(second.host.state, mesh.dir / "lost", ignore=shutil.ignore_patterns("data-*", "weft.db*"))
    must(etcdctl(first, "get", "/", files=lost / "etcd"))
    said = must(first.weft("server", "remove", second.name))
    assert second.process.popen.wait(60) == 7
    assert not list((second.host.state / "etcd").glob("data-*"))
    assert "delete its server.ini" in said and not pathlib.Path(second.host.env["WEFT_SOCKET"]).exists()
    wait_until("its member is gone", lambda: len(members(first)) == 1)
    cluster.wait_well()
    must(first.weft(*remedy(said, "server rotate-key")))
    assert (lost / "store.key").read_text().strip() not in (first.host.state / "store.key").read_text()
    assert etcdctl(first, "--command-timeout=1s", "get", "/", files=lost / "etcd").returncode != 0
    assert "server.rotate-key" in [row["action"] for row in first.get("/v1/audit")["items"]]

    cluster.join(second, "--replace")  # its new copy comes from the rows that were sealed anew
    assert names(second) == {"before"}


def test_a_server_that_first_starts_after_a_rotation_gets_no_link(mesh):
    cluster = Cluster(mesh, 1)
    first, late = cluster[0], cluster.machine()
    must(cluster.try_join(late, cluster.token()))
    must(first.weft("server", "rotate-key"))
    late.start(ready=False)
    assert f"the machine at {late.host.ip4}" in problem(first, "server-unlisted")
    assert f"does not list server {late.name}" in problem(late, "server-unlisted")
    assert "linked to a server" not in late.process.text()


def test_links_do_not_follow_advertise_to_a_balancer(mesh):
    cluster = Cluster(mesh, 2)
    second, balancer = cluster[1], mesh.host("lb")
    front = relay(balancer, PORT, [(s.host.ip4, PORT) for s in cluster])
    second.stop()
    ini = second.host.config / "server.ini"
    assert not re.search(r"(?m)^link_advertise", ini.read_text())
    ini.write_text(re.sub(r"(?m)^advertise.*", f"advertise = {front}", ini.read_text()))
    second.start()
    assert [x["link"] for x in second.get("/v1/servers")["items"] if x["self"]] == [f"{second.host.ip4}:15013"]
    wait_until("it is listed anew", lambda: front in [x["advertise"] for x in cluster[0].get("/v1/servers")["items"]])
    cluster.wait_well()


def test_etcd_3_6_gets_its_own_setting_and_is_not_started_after_an_early_3_5(mesh):
    """Debian has no 3.6, so a script stands for it, and runs the installed etcd."""
    cluster = Cluster(mesh, 1)
    server, folder = cluster[0], mesh.dir / "later"
    folder.mkdir()
    (folder / "etcd").write_text(
        '#!/bin/sh\n[ "$1" = --version ] && exec echo "etcd Version: 3.6.4"\n'
        f"env | grep SAN_VERIFICATION > {server.host.state}/etcd/given\nexec {cluster.programs}/etcd\n"
    )
    (folder / "etcd").chmod(0o755)
    server.kill()
    (server.host.state / "etcd/version").write_text("3.5.16")
    server.host.env["PATH"] = f"{folder}:{server.host.env['PATH']}"
    server.start(ready=False)
    refusal = "etcd 3.6.4 cannot follow 3.5.16"
    wait_until("status has the reason", lambda: refusal in server.weft("status").stdout, every=0.3)
    (server.host.state / "etcd/version").write_text("3.5.20")
    wait_until("it makes changes", lambda: apply(server, "after"), 60, every=0.3)
    assert refusal not in server.weft("status").stdout
    assert (server.host.state / "etcd/given").read_text() == "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION=true\n"


def test_a_cluster_needs_etcd_and_its_ports_before_anything_is_made(mesh):
    server = Server(mesh, mesh.host("s1"))
    done = server.host.run("env", "PATH=/nowhere", binary(), "server", "init", "--cluster")
    assert "apt install etcd-server" in done.stderr
    server.host.app("other", CLIENT_PORT, "-m", "http.server", CLIENT_PORT)
    assert f"need port {CLIENT_PORT}" in server.weft("server", "init", "--cluster").stderr
    assert not list(server.host.state.iterdir())
    assert server.weft("server", "etcd", "--child", "--state-dir", server.host.state).returncode == 7


def test_a_member_keeps_to_its_address(mesh):
    server = Cluster(mesh, 1)[0]
    clone = server.clone("clone")
    must(clone.host.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind"))
    assert f"belongs to {server.host.ip4}, which is not an address" in clone.weft("server", "etcd").stderr

    server.stop()
    ini = server.host.config / "server.ini"
    ini.write_text(re.sub(r"(?m)^(link_advertise.*):15013", r"\1:15113", ini.read_text()))
    server.start()
    assert f"keeps the former one, {server.host.ip4}:15013" in problem(server, "etcd-member")


@long
@pytest.mark.parametrize("kind, has_own_address", [(Cluster, False), (Cluster, True), (Servers, True)])
def test_a_server_takes_its_id_back_from_a_clone_with_another_name(mesh, kind, has_own_address):
    cluster = kind(mesh, 3)
    first, second, _ = cluster
    clone = second.clone("clone")
    ini = clone.host.config / "server.ini"
    text = re.sub(r"(?m)^name *=.*", "name = clone", ini.read_text())
    ini.write_text(text.replace(second.host.ip4, clone.host.ip4) if has_own_address else text)
    clone.start(ready=False)

    def listed():
        return {row["name"] for row in first.get("/v1/servers")["items"]}

    wait_until("the clone stays out", lambda: "a state folder was copied" in clone.process.text(), 60)
    second.stop()
    wait_until("the clone has the id", lambda: "clone" in listed(), 60, every=0.3)
    second.start(ready=False)
    wait_until("the original has it again", lambda: second.name in listed(), 60, every=0.3)
    wait_until("a change", lambda: apply(second, "afterwards"), 60, every=0.3)
    wait_until(
        "the clone is named", lambda: any(f"calls from {clone.host.ip4}" in p for p in first.problems()), 60, every=0.3
    )


@long
def test_a_server_that_has_lost_its_address_names_a_remedy_that_works(mesh):
    cluster = Cluster(mesh, 1)
    server = cluster[0]
    must(server.host.run("ip", "-4", "address", "flush", "dev", "eth0"))
    must(server.host.run("ip", "address", "add", "10.77.0.249/24", "dev", "eth0"))
    text = problem(server, "etcd-member")
    assert f"no longer has the address {server.host.ip4}" in text
    server.kill()
    ini = server.host.config / "server.ini"
    ini.write_text(ini.read_text().replace(server.host.ip4, "10.77.0.249"))
    must(server.weft(*remedy(text, "server recover")))
    server.start()
    wait_until("a change", lambda: apply(server, "afterwards"))
    assert member_file(server)["link"] == "10.77.0.249:15013"


@long
def test_a_member_that_refuses_a_setting_keeps_its_data(mesh, version):
    cluster = Cluster(mesh, 3, version)
    third = cluster[2]
    before, lock = member_file(third), third.host.state / "etcd/lock"
    third.kill()
    third.host.env["ETCD_ELECTION_TIMEOUT"] = "5s"
    third.start()
    starts = set()
    wait_until("many starts", lambda: starts.add(lock.stat().st_mtime_ns) or len(starts) > 20, 120, every=0.2)
    assert member_file(third) == before
    assert re.search("refuses a setting.*ETCD_ELECTION_TIMEOUT", problem(third, "etcd-crash"))
    third.kill()
    del third.host.env["ETCD_ELECTION_TIMEOUT"]
    third.start()
    cluster.wait_well()
    assert member_file(third) == before


def test_status_quotes_why_the_member_ends(mesh, version):
    server = Cluster(mesh, 1, version)[0]
    server.kill()
    wait_until("its member has ended", lambda: not server.host.listens(PEER_PORT))
    server.host.app("other", PEER_PORT, "-m", "http.server", PEER_PORT)
    server.start(ready=False)
    assert "address already in use" in problem(server, "etcd-crash")


@long
def test_a_join_without_space_for_etcd_keeps_its_token(mesh):
    cluster = Cluster(mesh, 1)
    second = cluster.machine()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m", "tmpfs", second.host.state], check=True)
    try:
        said = cluster.try_join(second, cluster.token()).stderr
        assert "has no space" in said and "still valid" in said
    finally:
        subprocess.run(["umount", "--lazy", second.host.state], check=True)


def test_a_move_without_space_for_etcd_names_the_disk(mesh):
    with small_disk((host := mesh.host("control")).state, 24):
        mesh.server()
        said = host.weft("server", "move", "--to", "etcd").stderr
        assert "needs 128 MiB" in said and "has no space" in said, said
        assert mesh.api("GET", "/v1/status")[1]["storage"]["engine"] == "sqlite"


def test_a_certificate_that_has_ended_is_renewed_without_etcd(mesh):
    cluster = Cluster(mesh, 1)
    server = cluster[0]
    server.stop()
    folder = server.host.state / "etcd"
    subprocess.run(
        ["openssl", "req", "-x509", "-key", "key.pem", "-days", "1", "-subj", "/CN=old", "-out", "cert.pem"],
        cwd=folder,
        check=True,
    )
    server.start()
    cluster.wait_well()
    assert "O=weft" in x509.load_pem_x509_certificate((folder / "cert.pem").read_bytes()).issuer.rfc4514_string()
    must(server.weft("server", "move", "--to", "sqlite"))
    wait_until("its member has ended", lambda: not server.host.listens(CLIENT_PORT))
    assert not (folder / "member.json").exists()


@long
def test_a_member_without_its_data_is_replaced_and_all_servers_get_new_keys(mesh, version):
    cluster = Cluster(mesh, 3, version)
    first, second, third = cluster
    before = member_file(first)["id"]
    first.kill()
    shutil.rmtree(next((first.host.state / "etcd").glob("data-*")))
    assert f"weft server remove {first.name}" in problem(second, "etcd-member")
    assert "no majority" in second.weft("server", "remove", third.name).stderr
    assert "would not get the new key" in second.weft("server", "rotate-key").stderr
    wait_until("a change", lambda: apply(second, "meanwhile"))
    first.start()
    wait_until("a new member votes", lambda: member_file(first)["id"] != before and member_file(first)["votes"], 60)
    cluster.wait_well()

    old = (first.host.state / "store.key").read_text()
    must(cluster.followers()[0].weft("server", "rotate-key"))
    keys = {(s.host.state / "store.key").read_text() for s in cluster}
    assert len(keys) == 1 and old not in keys
    cluster.wait_well()
    second.kill()
    wait_until("a change", lambda: apply(first, "after"))
    wait_until("it is removed", lambda: first.weft("server", "remove", second.name).returncode == 0, every=0.5)
    wait_until("its member is gone", lambda: len(members(first)) == 2, every=0.5)


@long
def test_a_member_that_crashes_at_every_start_is_replaced(mesh):
    cluster = Cluster(mesh, 3)
    third = cluster[2]
    before = member_file(third)["id"]
    third.kill()
    for log in (third.host.state / "etcd").glob("data-*/member/wal/*.wal"):
        log.write_bytes(b"")
    third.start()
    wait_until("a new member votes", lambda: member_file(third)["id"] != before and member_file(third)["votes"], 60)
    cluster.wait_well()


@long
def test_without_a_majority_status_does_not_say_that_the_others_run(mesh):
    first, second = Cluster(mesh, 2)
    second.unplug()
    wait_until("status is unsure", lambda: "cannot tell without etcd" in first.weft("status").stdout, 60, every=0.5)
    assert "runs, but" not in first.weft("status").stdout


@long
def test_no_recovery_is_advised_while_another_server_follows_etcd(mesh):
    third = Cluster(mesh, 3)[2]
    third.block(CLIENT_PORT, PEER_PORT)
    text = problem(third, "etcd-unreachable")
    assert f"weft server remove {third.name}" in text and "recover" not in text


def test_a_recovery_keeps_what_only_the_member_had(mesh, version):
    cluster = Cluster(mesh, 3, version)
    first, second, third = cluster
    first.take_root_key()
    assert "has a majority" in third.weft("server", "recover").stderr
    third.pause()  # its member goes on
    wait_until("a change", lambda: apply(first, "unseen"))
    # A member notes on its disk that a change was committed only when it stores the next one.
    must(etcdctl(third, "put", "/next", "1"))
    for s in (first, second, third):
        s.kill()
    third.is_paused = False
    said = must(third.weft("server", "recover"))
    assert "skipped" not in said, said
    third.start().use()
    assert "unseen" in names(third)
    cluster.join(first, "--replace")
    assert (first.host.state / "ca/root.key").exists()
    cluster.wait_well()


def test_a_recovery_is_accepted_when_etcd_was_set_back(mesh):
    cluster = Cluster(mesh, 1)
    server = cluster[0]
    server.stop()
    data = next((server.host.state / "etcd").glob("data-*"))
    earlier = shutil.copytree(data, mesh.dir / "earlier")
    server.start()
    wait_until("a change", lambda: apply(server, "later"))
    assert "has a majority" in server.weft("server", "recover").stderr
    server.stop()
    shutil.rmtree(data)
    shutil.copytree(earlier, data)
    server.host.start("member", binary(), "server", "etcd")  # it outlives the server, as the unit does
    wait_until("the member listens", lambda: server.host.listens(CLIENT_PORT))
    server.start(ready=False)
    wait_until("the server answers", lambda: server.api("GET", "/v1/status")[0] == 200)
    assert "weft server recover" in problem(server, "etcd-set-back")
    wait_until(
        "etcd has the mark", lambda: "@set-back" in etcdctl(server, "get", "--prefix", "--keys-only", "/").stdout
    )
    server.stop()
    must(server.weft("server", "recover"))
    server.start()
    cluster.wait_well()
    assert "later" in names(server)


@long
def test_a_recovery_is_refused_on_a_copy_that_lacks_changes(mesh):
    cluster = Cluster(mesh, 2)
    ahead, behind = cluster
    folders = [ahead.host.state / "etcd", behind.host.state]
    for s in cluster:
        s.kill()
    saved = [shutil.copytree(folder, mesh.dir / f"saved{i}") for i, folder in enumerate(folders)]
    for s in cluster:
        s.start(ready=False)
    cluster.wait_well()
    wait_until("a change", lambda: apply(ahead, "later"))
    for s in cluster:
        s.kill()
    for folder, earlier in zip(folders, saved):
        shutil.rmtree(folder)
        shutil.copytree(earlier, folder)
    for s in cluster:
        s.start(ready=False)
    wait_until("the mark", lambda: "@set-back" in etcdctl(behind, "get", "--prefix", "--keys-only", "/").stdout, 60)
    must(etcdctl(behind, "put", "/next", "1"))  # so that its disk shows the mark as committed
    for s in cluster:
        s.kill()
    refused = behind.weft("server", "recover")
    assert refused.returncode == 5 and f"server {ahead.name} has changes" in refused.stderr, refused.stdout
    assert "Do not use" not in must(ahead.weft("server", "recover"))
    assert "later" in names(ahead.start())
    assert "Do not use" in must(behind.weft("server", "recover", "--force"))


@long
def test_a_full_database_is_compacted_and_defragmented(mesh, version):
    cluster = Cluster(mesh, 1, version, ETCD_QUOTA_BACKEND_BYTES=str(16 << 20))
    server = cluster[0]
    for _ in range(40):
        if etcdctl(server, "put", "/filler", text="x" * 1_000_000).returncode:
            break
    assert "NOSPACE" in must(etcdctl(server, "alarm", "list"))
    wait_until("a change", lambda: apply(server, "after"), 60, every=0.5)
    cluster.wait_well()

    def share():
        lines = [line.split() for line in server.get("/metrics").splitlines() if line.startswith("weft_etcd")]
        return float(dict(lines)["weft_etcd_database_bytes"]) / float(dict(lines)["weft_etcd_quota_bytes"])

    numbers = itertools.count()  # etcd counts its used bytes only when it commits
    wait_until("the space is free", lambda: apply(server, f"n{next(numbers)}") and 0 < share() <= 0.6, 60, every=0.5)


@long
@pytest.mark.parametrize("closed_port", [PORT, LINK_PORT])
def test_former_servers_stop_when_they_reach_the_recovered_one(mesh, closed_port):
    cluster = Cluster(mesh, 3)
    first, *former = cluster
    for s in cluster:
        s.kill()
    must(first.weft("server", "recover"))
    first.block(closed_port)
    first.start()
    for s in former:
        s.start(ready=False)
    assert [s.process.popen.wait(30) for s in former] == [7, 7]
    first.stop()
    for s in former:
        done = s.weft("server", "run")
        assert done.returncode == 7 and "recovered or restored on another server" in done.stderr
    first.unblock()
    first.start()
    cluster.join(former[0], "--replace")
    cluster.wait_well()
