"""Servers on a real etcd: moves in both directions, and what can go wrong with etcd.

test/unit/store/etcd has the tests of several stores on one etcd.
"""

import concurrent.futures
import json
import os
import re
import shutil
import socket
import subprocess
import time

import pytest

from etcd import Authority, Etcd, Relay, program
from mesh import ROOT, Failed, Mesh, binary, wait_until
from relays import far_url
from servers import Servers

long = pytest.mark.takes_long


@pytest.fixture(params=[pytest.param(None, id="installed"), pytest.param("trixie", marks=long)])
def version(request):
    return request.param


@pytest.fixture
def mesh():
    with Mesh() as m:
        m.server()
        yield m


def document(name, padding=0):
    return (
        "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\n"
        f"metadata: {{name: {name}, annotations: {{padding: '{'x' * padding}'}}}}\n"
        f"spec:\n  hosts: [{name}.example.com]\n  ports: [{{number: 80, name: http, protocol: HTTP}}]\n"
    )


def status(mesh):
    return mesh.api("GET", "/v1/status")[1]


def names(mesh):
    return sorted(d["metadata"]["name"] for d in mesh.api("GET", "/v1/serviceentries")[1]["items"])


def wait_problem(mesh, code):
    """Returns its sentence."""

    def find():
        s = status(mesh)
        return dict(zip(s["problemCodes"], s["problems"])).get(code)

    return wait_until(f"the problem {code}", find, 60, every=0.2)


def wait_well(mesh, is_often_killed=False):
    def is_well():
        s = status(mesh)
        if s["problems"] and not (
            is_often_killed and s["problemCodes"] == ["crashed"] and "killed" in s["problems"][0]
        ):
            raise Failed(s["problems"])
        return s["storage"].get("writer", True)

    wait_until("the server is the writer, and has no problem", is_well, 40, every=0.2)


def one_member_missed(mesh):
    s = status(mesh)
    return s["problemCodes"] == ["etcd-member"] and s["problems"][0]


def start_unready(mesh):
    mesh.server_process = mesh.control.start("server", binary(), "server", "run")
    wait_until("the server answers", lambda: mesh.api("GET", "/healthz")[0] == 200)


def move(mesh, *flags):
    return mesh.control.weft("server", "move", *flags)


def test_a_mesh_moves_to_etcd_and_back_while_it_serves(mesh, version):
    control, etcd = mesh.control, Etcd(mesh, etcd=version)
    mesh.host("web").join()
    mesh.apply(document("before"))
    epoch = status(mesh)["epoch"]
    assert status(mesh)["storage"]["engine"] == "sqlite" and "weft_store" not in mesh.api("GET", "/metrics")[1]

    done = move(mesh, "--to", "etcd", "--endpoints", etcd.endpoints, *etcd.files(), "-o", "json")
    assert json.loads(done.stdout)["writer"], done.stderr
    mesh.apply(document("on-etcd"))
    wait_well(mesh)
    assert f"etcd        {etcd.endpoints}, prefix /weft" in control.weft("status").stdout
    assert "weft_store_writer 1\n" in mesh.api("GET", "/metrics")[1]
    assert mesh.server_process.text().count("agent connected") == 1
    assert (control.state / "store.key").stat().st_mode & 0o777 == 0o600
    assert "/weft/@data/ca" in etcd.keys() and "PRIVATE KEY" not in etcd.ctl("get", "--prefix", "/")
    assert "nothing to do" in control.weft("server", "upgrade").stdout
    mesh.host("late").join()

    etcd.authority.issue("weft", days=0.1)
    assert f"replace {etcd.cert}" in wait_problem(mesh, "etcd-certificate")
    etcd.authority.issue("weft")
    wait_well(mesh)

    mesh.server_process.kill()
    assert control.weft("server", "check").returncode == 0
    mesh.start_server()
    mesh.apply(document("restarted"))
    done = move(mesh, "--to", "sqlite")
    assert done.returncode == 0, done.stderr
    etcd.members[0].kill()
    mesh.apply(document("alone"))
    assert names(mesh) == ["alone", "before", "on-etcd", "restarted"]
    assert status(mesh)["epoch"] == epoch and not (control.state / "store.key").exists()
    assert [row["action"] for row in mesh.api("GET", "/v1/audit")[1]["items"]].count("server.move") == 2


def test_a_move_that_is_refused_says_why_and_changes_nothing(mesh, version):
    etcd = Etcd(mesh, etcd=version)
    other = Authority(mesh.dir / "other")
    cert, key = other.issue("weft")
    etcd.ctl("put", "/taken/by/somebody", "else")
    good = dict(zip(etcd.files()[::2], etcd.files()[1::2]), **{"--to": "etcd", "--endpoints": etcd.endpoints})
    for change, words in (
        ({"--to": "postgres"}, "etcd or sqlite"),
        ({"--to": "sqlite"}, "takes no settings"),
        ({"--endpoints": etcd.endpoints.replace("https", "http")}, "must be https://HOST:PORT"),
        ({"--prefix": "weft/"}, "must start and must not end with a slash"),
        ({"--prefix": "/taken"}, "is in use in etcd"),
        ({"--key": mesh.dir / "absent"}, "must be able to read"),
        ({"--key": key}, "must be able to read"),
        ({"--ca": other.cert}, f"check that {other.cert} signed"),
        ({"--cert": cert, "--key": key}, f"that etcd trusts {cert}"),
    ):
        done = move(mesh, *(word for pair in {**good, **change}.items() for word in pair))
        assert done.returncode and words in done.stderr, (change, done.stderr)
    assert "does not use etcd" in move(mesh, "--to", "sqlite").stderr
    assert etcd.keys("/") == ["/taken/by/somebody"] and not (mesh.control.state / "store.key").exists()
    mesh.apply(document("still-alone"))


def test_a_full_quota_refuses_changes_until_it_is_cleared(mesh, version):
    etcd = Etcd(mesh, options=["--quota-backend-bytes", "1000000"], etcd=version)
    etcd.move(mesh.control)
    stored = []
    for n in range(100):
        done = mesh.apply_raw(document(f"d{n:02}", 100000))
        if done.returncode:
            break
        stored.append(f"d{n:02}")
    assert "alarm disarm" in done.stderr and "nothing was changed" in done.stderr
    assert mesh.api("POST", "/v1/tokens", {})[0] == 507
    assert "alarm disarm" in wait_problem(mesh, "etcd-full")

    etcd.members[0].kill()
    etcd.options.clear()
    etcd.members[0].start()
    etcd.wait_ready()
    etcd.ctl("alarm", "disarm")
    wait_well(mesh)
    mesh.apply(document("later"))
    assert names(mesh) == [*stored, "later"]


def test_after_a_snapshot_of_etcd_is_restored_the_copy_becomes_the_truth(mesh, version):
    control, etcd = mesh.control, Etcd(mesh, etcd=version)
    mesh.host("web").join()
    etcd.move(control)
    etcd.snapshot(mesh.dir / "snapshot")
    mesh.apply(document("acknowledged"))
    etcd.restore(mesh.dir / "snapshot")
    assert "run weft server recover" in wait_problem(mesh, "etcd-set-back")
    assert mesh.api("GET", "/readyz")[0] == 503 and names(mesh) == ["acknowledged"]
    before, key = status(mesh), (control.state / "store.key").read_text()
    assert not before["storage"]["writer"] and "STALE" in control.weft("status").stdout

    assert "store.key" in control.weft("backup", "weft.backup").stdout
    mesh.server_process.stop()
    (control.state / "store.key").unlink()
    assert "copy it from another server" in control.weft("server", "run").stderr
    assert "all other servers must" in control.weft("restore", "weft.backup").stdout
    assert (control.state / "store.key").read_text() == key
    mesh.start_server()
    assert "is in use" in move(mesh, "--to", "etcd", "--endpoints", etcd.endpoints, *etcd.files()).stderr
    etcd.move(control, "--prefix", "/weft-2")
    mesh.apply(document("later"))
    assert names(mesh) == ["acknowledged", "later"]
    assert status(mesh)["epoch"] != before["epoch"] and (control.state / "store.key").read_text() != key


def test_writes_outlast_a_member_and_resume_after_a_lost_quorum(mesh, version):
    etcd = Etcd(mesh, 3, etcd=version)
    first = etcd.leader()
    rest = [m for m in etcd.members if m is not first]
    etcd.move(mesh.control, endpoints=",".join(m.url for m in [first, *rest]))
    first.kill()
    wait_until("a write succeeds", lambda: mesh.apply_raw(document("two-members")).returncode == 0, 60)

    rest[0].kill()
    mesh.server_process.kill()
    start_unready(mesh)
    assert "a majority of its members" in wait_problem(mesh, "etcd-unreachable")
    done = mesh.control.weft("get", "serviceentries")
    assert "two-members" in done.stdout and "out of date" in done.stderr
    assert mesh.api("GET", "/readyz")[0] == 503

    first.start()
    assert rest[0].url in wait_until("one member is missed", lambda: one_member_missed(mesh), 60, every=0.2)
    rest[0].start()
    wait_well(mesh)
    mesh.apply(document("again"))
    assert names(mesh) == ["again", "two-members"]


def test_after_a_move_back_the_other_servers_stop_and_stay_stopped():
    with Mesh() as mesh:
        servers = Servers(mesh)
        writer, (away, other) = servers.writer().use(), servers.followers()
        assert f"run this on {writer.name}" in other.weft("server", "move", "--to", "sqlite").stderr
        away.stop()
        wait_until("upgrade refuses", lambda: f"{away.name} is not running" in other.weft("server", "upgrade").stderr)
        assert move(mesh, "--to", "sqlite").returncode == 0
        wait_until("the other server stops", lambda: not other.process.alive())
        assert "has left etcd" in other.process.text()
        for server in (away, other):
            done = server.weft("server", "run")
            assert done.returncode == other.process.popen.returncode != 0 and "has left etcd" in done.stderr
        mesh.apply(document("alone"))
        servers.etcd.move(writer.host, "--prefix", "/again")
        wait_well(mesh)


@long
@pytest.mark.parametrize("fault", ["pause", "cut_off", "cut_from_its_peers"])
def test_a_server_leaves_a_member_that_is_silent_or_alone(mesh, version, fault):
    etcd = Etcd(mesh, 3, etcd=version)
    first = etcd.leader()
    etcd.move(mesh.control, endpoints=",".join(m.url for m in sorted(etcd.members, key=lambda m: m is not first)))
    wait_well(mesh)
    if fault == "pause":
        first.pause()
    else:
        first.cut_off(clients=fault == "cut_off")
    start = time.monotonic()
    wait_until("a write succeeds", lambda: mesh.apply_raw(document("meanwhile")).returncode == 0, 60)
    print(f"writes resumed after {time.monotonic() - start:.1f} s")
    first.resume()
    first.reconnect()
    wait_well(mesh)
    assert names(mesh) == ["meanwhile"] and mesh.revision() == 1


@long
@pytest.mark.parametrize("fault", ["hold_request", "drop_answer"])
def test_a_write_without_an_answer_is_unknown_and_takes_effect_once_at_most(mesh, version, fault):
    etcd = Etcd(mesh, etcd=version)
    relay = Relay(etcd.members[0])
    etcd.move(mesh.control, endpoints=relay.url)
    wait_well(mesh)
    tokens = len(mesh.api("GET", "/v1/tokens")[1]["items"])
    getattr(relay, fault)()
    done = mesh.control.weft("token", "create")
    assert relay.struck.is_set()
    assert done.returncode == 8 and "may or may not" in done.stderr, done.stderr
    relay.release()
    wait_until("a write succeeds", lambda: mesh.apply_raw(document("later")).returncode == 0, 60)
    assert len(mesh.api("GET", "/v1/tokens")[1]["items"]) - tokens in ((0, 1) if fault == "hold_request" else (1,))
    mesh.server_process.stop()
    assert mesh.control.weft("server", "check").returncode == 0
    relay.close()


def count_of(mesh, name):
    return int(re.search(rf"^weft_etcd_{name}_total (\d+)", mesh.api("GET", "/metrics")[1], re.M)[1])


@pytest.mark.parametrize("write", ["change", "verdict"])
def test_the_writer_answers_while_etcd_has_not_confirmed_a_write(mesh, write):
    """A writer that waited would answer only after it has given the write up."""
    host = mesh.host("web").service("web", 8080).join() if write == "verdict" else None
    etcd = Etcd(mesh)
    relay = Relay(etcd.members[0])
    etcd.move(mesh.control, endpoints=relay.url)
    wait_well(mesh)
    mesh.apply(document("before"))
    keys = len(etcd.keys())
    relay.hold_request()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        done = pool.submit(host.agent.stop) if host else pool.submit(mesh.apply_raw, document("held"))
        assert relay.struck.wait(30)
        assert count_of(mesh, "unknown_commits") == 0
        relay.release()
        done.result()
    wait_until("etcd has the write", lambda: len(etcd.keys()) > keys, 60)
    relay.close()


def test_a_change_on_its_way_outlasts_its_client_and_is_answered_by_a_writer_that_stops(mesh):
    etcd = Etcd(mesh)
    etcd.move(mesh.control, endpoints=far_url(etcd.members[0], 300))
    wait_well(mesh)
    mesh.apply(document("before"))

    def send(name):
        commits, text = count_of(mesh, "commits"), document(name)
        client = socket.socket(socket.AF_UNIX)
        client.connect(str(mesh.control.socket))
        client.sendall(
            "POST /v1/apply HTTP/1.1\r\nhost: weft\r\ncontent-type: application/yaml\r\n"
            f"content-length: {len(text)}\r\n\r\n{text}".encode()
        )
        wait_until("the change is sent", lambda: count_of(mesh, "commits") > commits, every=0.02)
        return client

    send("abandoned").close()
    assert names(mesh) == ["abandoned", "before"]
    with send("last") as client:
        mesh.server_process.stop()
        assert client.recv(1000).startswith(b"HTTP/1.1 200")
    assert mesh.server_process.text().count("weft-server stopping") == 1


def test_an_agent_logs_no_warning_for_a_restart_of_its_server(mesh):
    web = mesh.host("web")
    web.join()
    mesh.server_process.stop()
    wait_until("the agent has noticed", lambda: "connecting again, serving" in web.agent.text())
    mesh.start_server()
    mesh.apply(document("after"))
    assert "no server" not in web.agent.text()


@long
def test_a_server_that_is_killed_during_a_move_has_one_truth(mesh, version):
    """The relay strikes at the Nth request of each move, until a move has fewer."""
    control, etcd = mesh.control, Etcd(mesh, etcd=version)
    relay = Relay(etcd.members[0])
    stored, seen = [], set()

    def cut_short(n, *flags):
        relay.drop_answer(size=100, spared=n)
        command = control.start("move", binary(), "server", "move", *flags)
        wait_until("the move is struck or over", lambda: relay.struck.is_set() or not command.alive())
        was_struck = command.alive()
        mesh.server_process.kill()
        command.stop()
        relay.release()
        mesh.start_server()
        wait_well(mesh, is_often_killed=True)
        stored.append(f"d{len(stored):02}")
        mesh.apply(document(stored[-1]))
        assert names(mesh) == stored
        seen.add((flags[1], was_struck, status(mesh)["storage"]["engine"]))
        return was_struck

    for n in range(30):
        flags = ["--to", "etcd", "--endpoints", relay.url, "--prefix", f"/try-{n}", *etcd.files()]
        was_struck = cut_short(n, *flags)
        if status(mesh)["storage"]["engine"] == "sqlite":
            assert not [k for k in etcd.keys(f"/try-{n}/") if k.endswith("@last")]
            assert move(mesh, *flags).returncode == 0
        cut_short(n % 2, "--to", "sqlite")
        if status(mesh)["storage"]["engine"] == "etcd":
            assert move(mesh, "--to", "sqlite").returncode == 0
        if not was_struck:
            break
    assert {("etcd", True, "sqlite"), ("etcd", True, "etcd"), ("sqlite", True, "sqlite")} <= seen
    relay.close()


@long
def test_a_user_needs_one_prefix_and_certificates_and_endpoints_can_change(mesh, version):
    etcd = Etcd(mesh, etcd=version)
    cert, key = etcd.authority.issue("server")
    for line in (
        "user add weft --no-password",
        "user add root --no-password",
        "user add server --no-password",
        "role add root",
        "role add mesh",
        "user grant-role root root",
        "user grant-role weft root",
        "user grant-role server mesh",
        "auth enable",
    ):
        etcd.ctl(*line.split())
    flags = ["--to", "etcd", "--endpoints", etcd.endpoints, "--ca", etcd.authority.cert, "--cert", cert, "--key", key]
    assert "may read and write the prefix /weft/" in move(mesh, *flags).stderr
    etcd.ctl("role", "grant-permission", "mesh", "readwrite", "/weft/", "--prefix")
    assert move(mesh, *flags).returncode == 0
    mesh.apply(document("as-a-user"))

    for stranger, own in zip(Authority(mesh.dir / "other").issue("server"), (cert, key)):
        shutil.copy(stranger, own)
    etcd.members[0].kill()
    etcd.members[0].start()
    assert "etcd trusts" in wait_problem(mesh, "etcd-denied")
    etcd.authority.issue("server")
    wait_well(mesh)

    relay = Relay(etcd.members[0])
    assert "its mesh is not at /weft/other" in move(mesh, "--to", "etcd", "--prefix", "/weft/other").stderr
    assert "to have weft run etcd instead" in move(mesh, "--to", "etcd").stdout
    assert move(mesh, "--to", "etcd", "--endpoints", relay.url).returncode == 0
    mesh.server_process.stop()
    mesh.start_server()
    mesh.apply(document("elsewhere"))
    assert status(mesh)["storage"]["endpoints"] == relay.url
    relay.close()


@long
def test_a_copy_on_a_full_disk_loses_nothing(version):
    with Mesh() as mesh:
        control = mesh.host("control")
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", control.state], check=True)
        try:
            mesh.server()
            control.run(f"cat /dev/zero >{control.state}/filler")
            assert "only 0 MiB free" in wait_problem(mesh, "server-disk")  # also without etcd
            (control.state / "filler").unlink()
            Etcd(mesh, etcd=version).move(control)
            wait_well(mesh)
            tokens = len(mesh.api("GET", "/v1/tokens")[1]["items"])
            control.run(f"cat /dev/zero >{control.state}/filler")
            code, answer = mesh.api("POST", "/v1/tokens", {})
            assert code == 504 and "stored in etcd" in answer["detail"] and answer["code"] == "not-copied"
            assert "free some space" in wait_problem(mesh, "etcd-copy")
            (control.state / "filler").unlink()
            wait_well(mesh)
            assert len(mesh.api("GET", "/v1/tokens")[1]["items"]) == tokens + 1

            control.run(f"cat /dev/zero >{control.state}/filler")
            said = control.weft("token", "create").stderr
            assert "stored in etcd" in said and "unknown" not in said
            (control.state / "filler").unlink()
            wait_well(mesh)

            # The last transaction makes a revision, and a large change has others before it.
            for count, is_made in ((1, True), (300, False)):
                before = status(mesh)["revision"]
                control.run(f"cat /dev/zero >{control.state}/filler")
                assert "only 0 MiB free" in wait_problem(mesh, "server-disk")
                text = "---\n".join(document(f"n{count}-{i}", padding=100_000 // count) for i in range(count))
                done = control.weft("apply", "-f", "-", text=text)
                assert done.returncode == (0 if is_made else 3), done.stderr
                assert ("the change is stored" if is_made else "nothing was changed") in done.stderr
                (control.state / "filler").unlink()
                wait_well(mesh)
                assert status(mesh)["revision"] == before + is_made
        finally:
            subprocess.run(["umount", "--lazy", control.state], check=True)


@long
@pytest.mark.parametrize("name", ["etcd_store_test", "store_on_etcd_test"])
def test_the_unit_tests_pass_on_the_etcd_of_debian_13(name):
    target = f"build/release/test/unit/store/etcd/{name}"
    if not (ROOT / target).exists():
        subprocess.run(["make", "-s", target], cwd=ROOT, check=True)
    done = subprocess.run([ROOT / target], env={**os.environ, "WEFT_TEST_ETCD": program("trixie")}, capture_output=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.skipif(not shutil.which("promtool"), reason="no promtool")
def test_a_stale_server_and_a_full_quota_fire_alerts(tmp_path):
    series = [{"series": s, "values": "1x3"} for s in ("weft_store_stale", 'weft_problems{code="etcd-full"}')]
    firing = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in ("WeftServerStale", "WeftEtcdFull")]
    check = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "2m", "exp_samples": firing}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    file = tmp_path / "test.json"
    file.write_text(json.dumps({"rule_files": [str(ROOT / "docs/monitoring/alerts.yml")], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
