"""weft backup and weft restore: a server comes back, here or on another machine, and what was there before is never
lost."""

import hashlib
import json
import shutil
import sqlite3
import stat

import pytest
from faults import KILL_BEFORE, RENAME, Lone
from fixtures.site_certificate import write_certificate
from fixtures.storage import apply, check, document, generation_of


@pytest.fixture
def s():
    with Lone() as lone:
        done = lone.init()
        assert done.returncode == 0, done.stderr
        lone.start()
        yield lone


def put(s, generation):
    status, answer = apply(s, document("d", generation))
    assert status == 200, answer


def generation(s):
    return [generation_of(o) for o in s.api("GET", "/v1/serviceentry")[1]["items"]]


def weft(s, *argv, code=0, says=""):
    done = s.weft(*argv)
    assert done.returncode == code and says in done.stdout + done.stderr, (
        argv,
        done.returncode,
        done.stdout,
        done.stderr,
    )
    return done.stdout


def kept(s):
    return sorted(s.state.glob("replaced-*"))


def files_of(folder):
    return {
        str(p.relative_to(folder)): (hashlib.sha256(p.read_bytes()).hexdigest(), p.stat().st_mtime_ns)
        for p in folder.rglob("*")
        if p.is_file()
    }


def test_a_backup_of_a_running_server_brings_it_back_after_a_crash(s):
    backup = s.dir / "weft.backup"
    put(s, 1)
    weft(s, "backup", backup)
    assert stat.S_IMODE(backup.stat().st_mode) == 0o600
    put(s, 2)
    weft(s, "restore", backup, code=5, says="is open in another weft server: stop that one first")
    assert generation(s) == [2]
    s.kill()  # its log (-wal) stays beside the database
    weft(s, "restore", backup, code=5, says="ServiceEntry default/d changes back")
    assert not kept(s)
    weft(s, "restore", backup, "--open-access", says="1 later revision(s): hosts get the rules of the backup")
    check(s)
    s.start()
    assert generation(s) == [1]
    s.kill()
    weft(s, "restore", kept(s)[0])  # the way back
    s.start()
    assert generation(s) == [2]


def test_a_backup_is_all_that_a_new_machine_needs(s):
    put(s, 1)
    weft(s, "backup", s.dir)
    (backup,) = s.dir.glob("weft-*.backup")
    pin = s.api("POST", "/v1/tokens", {})[1]["token"].split(".")[1]
    s.kill()
    shutil.rmtree(s.state)
    shutil.rmtree(s.config)
    weft(s, "restore", backup, says=f"Hosts look for it at 127.0.0.1:{s.port}")
    assert not kept(s)
    check(s)
    s.start()
    assert generation(s) == [1]
    assert s.api("POST", "/v1/tokens", {})[1]["token"].split(".")[1] == pin, "another authority"


def test_a_restore_says_that_the_settings_which_it_keeps_copy_no_backup(s):
    ini, backup = s.config / "server.ini", s.dir / "weft.backup"
    plain = ini.read_text()
    ini.write_text(f"{plain}[server]\nbackup_command = true\n")
    weft(s, "backup", backup)
    s.kill()
    assert "backup_command" not in s.weft("restore", backup).stdout
    ini.write_text(plain)
    weft(s, "restore", backup, says="needs     backup_command")


def test_a_backup_of_another_mesh_is_refused_and_changes_nothing(s):
    s.kill()
    with Lone() as other:
        assert other.init("--trust-domain", "other.example").returncode == 0
        weft(other, "backup", other.dir / "b")
        before = files_of(s.state)
        weft(s, "restore", other.dir / "b", code=5, says="trust_domain = cluster.local, the backup other.example")
        (other.dir / "b").write_bytes((other.dir / "b").read_bytes()[:20000])
        weft(s, "restore", other.dir / "b", code=3, says="damaged")
        weft(s, "restore", other.dir / "none", code=7, says="No such file")
        assert files_of(s.state) == before


def test_a_plain_copy_of_the_database_is_restored_beside_the_authority(s):
    put(s, 1)
    with sqlite3.connect(s.state / "weft.db") as db, sqlite3.connect(s.dir / "plain.db") as copy:
        db.backup(copy)
    put(s, 2)
    s.kill()
    before = files_of(s.state / "ca")
    weft(s, "restore", s.dir / "plain.db", "--open-access", says="the authority stays as it was")
    assert files_of(s.state / "ca") == before
    s.start()
    assert generation(s) == [1]


def test_checking_a_stopped_server_changes_nothing(s):
    put(s, 1)
    s.kill()
    before = files_of(s.state)
    assert "weft.db-wal" in before
    check(s)
    assert files_of(s.state) == before


def test_a_restore_that_is_cut_short_anywhere_is_repeated_and_loses_nothing(s):
    backup = s.dir / "weft.backup"
    put(s, 1)
    weft(s, "backup", backup)
    put(s, 2)
    s.kill()
    before = s.dir / "before"
    shutil.copytree(s.state, before)
    for number in range(1, 500):
        s.disk.kill_at(number, KILL_BEFORE, RENAME)
        done = s.weft("restore", backup, "--open-access")
        s.disk.heal()
        if done.returncode == 0:
            break
        assert done.returncode == -9, done.stderr
        weft(s, "restore", backup, "--open-access")
        weft(s, "restore", kept(s)[0])
        s.start()
        assert generation(s) == [2], f"cut short at {number}"
        s.kill()
        shutil.rmtree(s.state)
        shutil.copytree(before, s.state)
    assert number > 5, "it moved nothing"


def put_provider(s, name, group):
    spec = {
        "issuer": "https://127.0.0.1:1",
        "audience": "weft",
        "operators": [{"when": [{"claim": ["groups"], "values": [group]}], "role": "admin"}],
    }
    head = {"apiVersion": "weft/v1", "kind": "IdentityProvider"}
    path = s.dir / "provider.json"
    path.write_text(json.dumps({**head, "metadata": {"name": name, "namespace": "istio-system"}, "spec": spec}))
    weft(s, "apply", "-f", path)


def providers(s):
    items = json.loads(weft(s, "get", "idp", "-n", "istio-system", "-o", "json"))["items"]
    return {x["metadata"]["name"]: x["spec"]["operators"][0]["when"][0]["values"][0] for x in items}


def test_a_restore_does_not_bring_back_whom_a_provider_admitted(s):
    backup = s.dir / "weft.backup"
    for name in ("deleted", "changed", "same"):
        put_provider(s, name, "all")
    put(s, 1)
    weft(s, "backup", backup)
    weft(s, "delete", "idp", "deleted", "-n", "istio-system")
    put_provider(s, "changed", "sre")
    put_provider(s, "added", "sre")
    put(s, 2)
    s.kill()
    said = weft(s, "restore", backup, "--open-access", says="changed   IdentityProvider istio-system/deleted")
    assert "/same" not in said and "another root" not in said
    weft(s, "server", "check")
    s.start()
    assert (providers(s), generation(s)) == ({"changed": "sre", "same": "all"}, [1])
    s.kill()
    weft(s, "restore", kept(s)[0], "--open-access")
    s.start()
    assert (providers(s), generation(s)) == ({"added": "sre", "changed": "sre", "same": "all"}, [2])
    s.kill()
    shutil.rmtree(s.state)
    assert weft(s, "restore", backup).count("check     IdentityProvider") == 3


def test_a_restore_does_not_bring_back_an_expired_certificate(s):
    def store(days):
        write_certificate(s, "www", days)
        spec = {"certificate": (s.dir / "www.crt").read_text(), "privateKey": (s.dir / "www.key").read_text()}
        head = {"apiVersion": "weft/v1", "kind": "Credential", "metadata": {"name": "www"}}
        (s.dir / "www.json").write_text(json.dumps({**head, "spec": spec}))
        weft(s, "apply", "-f", s.dir / "www.json")
        return spec["certificate"]

    backup = s.dir / "weft.backup"
    store(-1)
    weft(s, "backup", backup)
    valid = store(30)
    s.kill()
    weft(s, "restore", backup, says="changed   Credential default/www")
    s.start()
    assert valid.split("\n")[2] in weft(s, "get", "credential", "www", "-o", "json")
    s.kill()
    shutil.rmtree(s.state)
    weft(s, "restore", backup, says="expired   Credential default/www")
