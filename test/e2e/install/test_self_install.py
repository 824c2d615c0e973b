"""weft install and weft uninstall, in a folder and on a host with systemd."""

import json
import shutil
import subprocess

import pytest
from conftest import APP
from machine import Site
from mesh import ROOT, binary, wait_until
from releases import LAST, LAST_VERSION, program_of


def weft(*argv):
    return subprocess.run([binary(), *map(str, argv)], capture_output=True, text=True, umask=0o077)


def files(root):
    return {str(p.relative_to(root)): p.stat().st_mode & 0o777 for p in root.rglob("*") if p.is_file()}


def test_files_are_written_once_and_only_ours_are_removed(tmp_path):
    root = tmp_path / "a [b]"

    def changes(command):
        return json.loads(weft(command, "--root", root, "--prefix", "/opt/x", "-o", "json").stdout)["changed"]

    assert [changes("install"), changes("install")] == [True, False]
    top = root / "opt/x"
    assert {name: mode for name, mode in files(top).items() if mode != 0o644} == {"bin/weft": 0o755}
    assert {p.stat().st_mode & 0o777 for p in root.rglob("*") if p.is_dir()} == {0o755}
    units = {p.name: p.read_text().replace("@BIN@", "/opt/x/bin") for p in (ROOT / "systemd").glob("weft-*")}
    units["weft-drain.service.d/weft-drain.conf"] = units.pop("weft-drain-itself.conf")
    units["nftables.service.d/weft.conf"] = (ROOT / "systemd/nftables.conf").read_text().replace("@BIN@", "/opt/x/bin")
    folder = top / "lib/systemd/system"
    assert {str(p.relative_to(folder)): p.read_text() for p in folder.rglob("*") if p.is_file()} == units
    (top / "share/man/man1/weft.1").write_text("damaged")
    assert changes("install") and (top / "share/man/man1/weft.1").read_text() == weft("man", "weft").stdout
    (top / "share/man/man1/weftx.1").write_text("somebody else's")
    assert weft("uninstall", "--root", root, "--purge").returncode == 2
    assert weft("install", "--root", root, "--prefix", "/a b").returncode == 2
    assert [changes("uninstall"), changes("uninstall")] == [True, False]
    assert list(files(top)) == ["share/man/man1/weftx.1"]


@pytest.mark.takes_long
def test_a_host_is_installed_upgraded_and_left_clean():
    with Site(installs=False) as m:
        h = m.control = m.host("single").app("web", 8080, APP, NAME="web")
        shutil.copy(binary(), h.path("/root/weft"))
        assert h.run("install /root/weft /tmp/weft && setpriv --reuid=1 /tmp/weft install").returncode == 6
        assert h.run("/root/weft", "install", "--prefix", "/opt").returncode == 2
        assert "is installed in /usr/local" in h.must("umask 077; /root/weft install")
        h.must("weft", "server", "init", "--start")
        h.must("weft", "join", h.must("weft", "token", "create").strip(), "--service", "web:8080:http", "--start")
        h.agent = h.unit("weft-agent")
        m.wait_service(h, "http://web:8080/")
        m.apply((ROOT / "docs/examples/strict.yaml").read_text())
        pid, load = h.agent.show("MainPID"), h.load("http://web:8080/")
        assert "already installed" in h.must("/root/weft", "install") and h.agent.show("MainPID") == pid
        assert "Restarted weft-agent" in h.must("echo >>/root/weft; /root/weft install")
        load.wait_for(50)
        seen = load.stop()
        assert list(seen["statuses"]) == ["200"] and not seen["errors"] and h.agent.show("MainPID") != pid, seen

        h.must("printf '[agent]\\nbogus = 1\\n' >/etc/weft/agent.ini; echo >>/root/weft")
        assert [h.run("/root/weft", "install").returncode for _ in range(2)] == [3, 3]
        drop_in = "/run/systemd/system/weft-agent.service.d"
        h.must(f"mkdir {drop_in}; printf '[Service]\\nExecStopPost=/bin/sleep 3\\n' >{drop_in}/slow.conf")
        h.must("systemctl daemon-reload")
        wait_until("it is between two starts", lambda: "sleep 3" in h.run("systemctl status weft-agent").stdout)
        assert h.run("/root/weft", "install").returncode == 3
        h.must(f"rm -r {drop_in}")
        h.must("rm /etc/weft/agent.ini; /root/weft install && systemctl is-active weft-agent")
        read_only = "unshare -m sh -c 'mount --bind -o ro /usr/local /usr/local && weft uninstall'"
        assert "nothing was removed" in h.run(read_only).stderr and h.agent.alive()

        assert "remain" in h.must("weft", "uninstall")
        assert not h.agent.alive() and "weft" not in h.must("nft list ruleset; systemctl list-unit-files")
        assert (h.state / "weft.db").exists() and h.run("id", "weft").returncode == 0
        h.must("/root/weft", "uninstall", "--purge")
        assert [p for p in h.written() if "weft" in p] == ["/root/weft"]
        assert "weft" not in h.must("cat /etc/passwd /etc/group")

        h.must("/root/weft install && weft uninstall")
        assert "weft" not in h.must("cat /etc/passwd /etc/group")
        h.install(m.package)
        for command in ("install", "install --prefix /usr", "uninstall", "uninstall --prefix /usr"):
            done = h.run(f"/root/weft {command}")
            assert done.returncode == 5 and "by a package" in done.stderr, done


@pytest.mark.takes_long
def test_removing_the_package_leaves_another_installation_alone():
    with Site(installs=False) as m:
        h = m.host("both")
        shutil.copy(binary(), h.path("/root/weft"))
        h.must("/root/weft install && weft server init --start && weft join --start $(weft token create)")
        h.install(m.package)
        state = "systemctl show -p MainPID,UnitFileState weft-server weft-agent; id weft; cat /var/lib/weft/ca/root.crt"
        before = h.must(state)
        assert "/usr/local/bin/weft is installed" in h.must("dpkg --purge weft 2>&1")
        assert h.must(state) == before and not h.path("/usr/bin/weft").exists()


@pytest.mark.takes_long
def test_purging_removes_only_what_is_ours_and_never_under_a_running_daemon():
    with Site(installs=False) as m:
        h = m.host("odd")
        shutil.copy(binary(), h.path("/root/weft"))
        ways = {
            "/root/weft uninstall --purge 2>&1": lambda: h.must("/root/weft install"),
            "dpkg --purge weft 2>&1": lambda: h.install(m.package),
        }
        for purge, install in ways.items():
            h.must("useradd --create-home weft")
            install()
            assert "has not created it" in h.must(purge)
            h.must("userdel --remove weft")

            install()
            h.must("mv /var/lib/weft /srv/state && ln -s /srv/state /var/lib/weft && touch /srv/state/kept")
            assert "mount --bind" in h.run("weft server init --start").stderr
            assert "symbolic link" in h.must(purge)
            h.must("id weft && rm /srv/state/kept /var/lib/weft")

            h.must("mkdir /var/lib/weft && mount --bind /srv/state /var/lib/weft")
            install()
            h.must("weft server init --start")
            if "dpkg" in purge:
                h.must("printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d")
                assert "still run" in h.run(purge).stdout
                h.must("weft status && rm /usr/sbin/policy-rc.d")
            h.must(purge)
            h.must("! id weft && umount /var/lib/weft && rmdir /srv/state /var/lib/weft")


@pytest.mark.takes_long
def test_an_upgrade_lists_its_steps_before_it_restarts_the_server():
    with Site(installs=False) as m:
        h = m.host("single")
        shutil.copy(program_of(LAST), h.path("/root/old"))
        shutil.copy(binary(), h.path("/root/weft"))
        h.must("/root/old install && weft server init --start")
        said = h.must("/root/weft install")
        assert said.index(f"this mesh runs release {LAST_VERSION}") < said.index("Restarted weft-server")
        assert "this mesh runs" not in h.must("/root/weft install")
