"""Store format 3: the bound on the audit log, and the way from format 2 and back with release 0.2.0."""

import shutil

import pytest
from faults import Lone
from mesh import binary, wait_until
from releases import program_of


def weft(s, *argv, says=""):
    done = s.weft(*argv)
    assert done.returncode == 0 and says in done.stdout, (argv, done)


def test_the_audit_log_is_kept_within_its_bound():
    with Lone() as s:
        weft(s, "server", "init", "--listen", f"127.0.0.1:{s.port}")
        s.start()
        for _ in range(9):
            assert s.api("POST", "/v1/tokens", {})[0] == 201
        s.kill(15)
        ini = s.config / "server.ini"
        ini.write_text(ini.read_text().replace("keep_audit_rows = 60000", "keep_audit_rows = 3"))
        s.start()
        wait_until("old rows are gone", lambda: len(s.api("GET", "/v1/audit")[1]["items"]) == 3)
        s.kill(15)
        weft(s, "server", "check", says="3 rows, the chain is whole")


@pytest.mark.takes_long
def test_an_upgrade_continues_a_rotation_and_has_two_ways_back(monkeypatch):
    old, new = program_of("329fc86"), binary()

    def issuer():
        return s.start().api("GET", "/v1/authority")[1]["issuer"]["fingerprint"]

    with Lone() as s:
        monkeypatch.setenv("WEFT_BIN", old)
        assert s.init().returncode == 0
        first = issuer()
        s.kill(15)
        monkeypatch.setenv("WEFT_BIN", new)
        weft(s, "server", "check")
        assert issuer() == first and not (s.state / "ca/issuer.key").exists()
        s.kill(15)

        # Without a backup, as the guide has it.
        monkeypatch.setenv("WEFT_BIN", old)
        assert "newer weft" in s.weft("server", "run").stderr
        back = s.dir / "back"
        back.mkdir()
        (s.state / "ca.before-3").rename(back / "ca")
        (s.state / "weft.db.before-3").rename(back / "weft.db")
        shutil.copy(s.state / "ca/root.key", back / "ca")
        weft(s, "restore", back)
        assert issuer() == first
        weft(s, "ca", "rotate", "--root", "--by-hand")
        weft(s, "backup", s.dir / "backup")
        s.kill(15)

        monkeypatch.setenv("WEFT_BIN", new)
        weft(s, "restore", s.dir / "backup")
        assert issuer() == first
        weft(s, "ca", "next")
        weft(s, "ca", "next", says="no rotation is under way")
        weft(s, "ca", "rotate", "--wait")  # with the key of the new root
        s.kill(15)

        monkeypatch.setenv("WEFT_BIN", old)
        weft(s, "restore", s.dir / "backup")
        assert issuer() == first
