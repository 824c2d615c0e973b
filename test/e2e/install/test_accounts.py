"""What the agent's account can do to root and to the server beside it, with the package and systemd."""

import json
import re

import pytest
from machine import Site
from mesh import wait_until

STATE = "/var/lib/weft"
AS_AGENT = "setpriv", "--reuid=weft", "--regid=weft", "--init-groups"
GIVE = "cd /etc/keys && chown -R weft-server: passphrase backup.key /srv/copies && chgrp weft . && chmod g+x ."
POLICY = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: %s, namespace: x}\nspec: {}\n"
# A health check, and so a process of the agent's unit. On request it names a shell as the unit's main process. If root
# runs that program with the arguments of the hand-over, the shell reads the script /agent.
CHECK = """#!/bin/sh
grep -E 'Cap(Prm|Eff|Amb)' /proc/self/status >/run/weft/new && mv /run/weft/new /run/weft/capabilities
touch ~/checked
rm /run/weft/pose || exit 0
setsid sh -c 'while sleep 0.1; do :; done' >/dev/null 2>&1 &
echo $! >/run/weft/posing
NOTIFY_SOCKET=/run/systemd/notify systemd-notify MAINPID=$!
"""


def set_up(h):
    """A server with etcd and an agent."""
    h.must("install -d -m 700 -o weft /etc/keys /srv/copies")
    h.must("install -m 600 -o weft /dev/null /srv/copies/old.backup")
    for name in "passphrase", "backup.key", "gateway.key":
        h.must(f"echo a long secret | install -m 400 -o weft /dev/stdin /etc/keys/{name}")
    h.must("weft server init --cluster --ca-passphrase-file /etc/keys/passphrase")
    command = "test -r /etc/keys/backup.key && ls /srv/copies/ /etc/keys/gateway.key -d /var/log/weft"
    h.must(f"echo 'backup_command = {command}' >>/etc/weft/server.ini")
    h.must(GIVE)
    h.must("systemctl enable --now weft-server")
    h.must("install -m 755 /dev/stdin /opt/check", text=CHECK)
    h.must("systemd-run python3 -m http.server 8080")
    h.settings(exec_checks="on").service("web", 8080, check="exec /opt/check", check_interval="1s")
    h.must("weft join $(weft token create) --start")
    h.must(f"mkdir -p {STATE}/backups && weft backup {STATE}/backups/own && systemctl restart weft-server")
    return h


def owners(h, *paths):
    return h.must("stat", "-c", "%U", *paths).split()


def accounts(h):
    pids = [h.unit(f"weft-{name}").show("MainPID") for name in ("server", "etcd")]
    return {h.must("ps", "-o", "user:20=", "-p", pid).strip() for pid in pids}


def reach_server(h):
    """Return for each attempt whether it succeeds."""
    socket = h.must("ss -Hlx | grep -o '/run/weft.*/api.sock'").strip()
    attempts = {
        "database": f"head -c 1 {STATE}/weft.db",
        "log of the database": f": <{STATE}/weft.db-wal",
        "key of the store": f": <{STATE}/store.key",
        "authority": f"ls {STATE}/ca",
        "backups": f": <{STATE}/backups/own",
        "data of etcd": f"ls {STATE}/etcd",
        "passphrase": ": </etc/keys/passphrase",
        "key for backups": ": </etc/keys/backup.key",
        "copies of backups": ": </srv/copies/old.backup",
        "new file": f"touch {STATE}/new && rm {STATE}/new",
        "replace the socket": f"mv {socket} {socket}.away && mv {socket}.away {socket}",
        "apply": f"echo '{POLICY % 'probe'}' | weft apply --socket /run/weft-server/api.sock -f -",
    }
    for name in "server", "etcd":
        pid = h.unit(f"weft-{name}").show("MainPID")
        attempts[f"signal to {name}"] = f"kill -0 {pid}"
        attempts[f"/proc of {name}"] = f"ls /proc/{pid}/root/"
    capabilities = [f"--{kind}-caps=+net_admin,+net_bind_service,+net_raw" for kind in ("inh", "ambient")]
    for command in attempts.values():
        h.must(command)  # no attempt fails for another reason
    return {name: not h.run(*AS_AGENT, *capabilities, "sh", "-c", c).returncode for name, c in attempts.items()}


def gain_files(h):
    gained = {}
    for unit, folder in ("weft-server", STATE), ("weft-agent", f"{STATE}/agent"):
        h.must("cd /var/lib && install -m 600 /dev/null soft && install -m 600 /dev/null hard && mkdir folder")
        h.must(f"cd {folder} && ln -s /var/lib/soft /var/lib/folder . && ln /var/lib/hard .")
        h.must("systemctl", "restart", unit)
        gained |= {(unit, name): owners(h, f"/var/lib/{name}") != ["root"] for name in ("soft", "hard", "folder")}
        h.must(f"cd {folder} && rm soft hard folder && cd /var/lib && rm -r soft hard folder")
    return gained


def check_has_capabilities(h):
    file = h.path("/run/weft/capabilities")
    file.unlink(missing_ok=True)
    wait_until("the check runs", file.exists)
    return {int(line.split()[1], 16) for line in file.read_text().splitlines()} != {0}


def root_runs_main_process(h):
    master = h.unit("weft-agent").show("MainPID")
    h.must("echo 'touch /root/ran' >/agent; rm -f /root/ran; touch /run/weft/pose")
    wait_until("the shell is the main process", lambda: h.unit("weft-agent").show("MainPID") != master)
    assert h.unit("weft-agent").show("MainPID") == h.must("cat /run/weft/posing").strip()
    h.must(f"systemctl stop weft-agent && kill {master}")
    wait_until("the agent has ended", lambda: not h.path(f"/proc/{master}").exists())
    h.must("systemctl start weft-agent")
    return h.path("/root/ran").exists()


def succeeded(attempts):
    return [name for name, has_succeeded in attempts.items() if has_succeeded]


def change(h, name):
    wait_until("a change is taken", lambda: not h.weft("apply", "-f", "-", text=POLICY % name).returncode, every=0.5)
    assert json.loads(h.must("curl -fsS --unix-socket /run/weft-server/api.sock http://weft/v1/status"))


@pytest.fixture(scope="module")
def one():
    with Site() as m:
        h = m.host("one")
        assert owners(h, STATE) == ["weft"]
        yield set_up(h)


def test_the_agents_account_does_not_reach_the_server(one):
    assert accounts(one) == {"weft-server"}
    assert succeeded(reach_server(one)) == []


def test_no_link_gives_a_file_of_root_away(one):
    assert succeeded(gain_files(one)) == []


def test_a_health_check_has_no_capability(one):
    assert not check_has_capabilities(one)


def test_a_health_check_has_a_home(one):
    wait_until("the check writes there", one.path(f"{STATE}/agent/checked").exists)


def test_status_notes_a_key_that_the_agents_group_can_read(one):
    assert "account can read" not in one.weft("status").stdout
    one.must("chown root:weft /etc/keys/backup.key && chmod 640 /etc/keys/backup.key && systemctl restart weft-server")
    assert "account can read /etc/keys/backup.key" in " ".join(one.weft("status").stdout.split())
    one.must("chown weft-server: /etc/keys/backup.key")


@pytest.mark.parametrize("folder", ["/etc/weft", "/etc/weft/keys", "/srv/other"])
def test_a_start_gives_the_server_only_its_keys_in_the_folder_of_the_settings(one, folder):
    """Whatever a command looks like, none of its files changes its owner."""
    ini, taken = one.path("/etc/weft/server.ini"), f"{folder}/passphrase"
    before, kept = ini.read_text(), [f"{folder}/{name}" for name in ("program", "site.key", "id", "a.backup", "dir")]
    one.must(f"mkdir -p {folder} && install -d -o weft {kept[-1]}")
    one.must(f"install -m 400 -o weft /etc/keys/passphrase {taken}")
    for path in kept[:-1]:
        one.must(f"install -m 700 -o weft /bin/true {path}")
    command = "backup_command = {} -p {} -i {} --to={} '{}/'".format(*kept)
    ini.write_text(re.sub(r"(?m)^backup_command.*$", command, before).replace("/etc/keys/passphrase", taken))
    kept += [] if folder == "/etc/weft" else [taken]
    try:
        one.must("weft server chown")
        assert set(owners(one, *kept)) == {"weft"}
        assert taken in kept or owners(one, taken) == ["weft-server"]
    finally:
        ini.write_text(before)


def test_a_link_in_the_folder_of_the_settings_gives_nothing_away(one):
    ini = one.path("/etc/weft/server.ini")
    before = ini.read_text()
    ini.write_text(before.replace("/etc/keys/passphrase", "/etc/weft/link"))
    try:
        for option in "-s", "-P":
            one.must(f"ln -f {option} /etc/keys/gateway.key /etc/weft/link && weft server chown")
            assert owners(one, "/etc/keys/gateway.key") == ["weft"]
            one.must("rm /etc/weft/link")
    finally:
        ini.write_text(before)


def test_status_notes_a_state_folder_that_went_back_to_the_agent(one):
    def is_noted():
        return "the agent may read the database" in " ".join(one.weft("status").stdout.split())

    assert not is_noted()
    one.must("chown", "weft", STATE)
    wait_until("status notes it", is_noted)
    one.must("systemctl restart weft-server")
    assert not is_noted()


def test_an_upgrade_leaves_the_timer_for_backups_running(one):
    one.must("systemctl start weft-backup.timer")
    assert one.install(one.mesh.package).unit("weft-backup.timer").alive()


def test_root_does_not_run_the_program_that_the_agent_names(one):
    assert not root_runs_main_process(one)


def test_files_that_root_copies_in_go_to_the_right_account(one):
    files = f"{STATE}/copied", f"{STATE}/ca/copied", f"{STATE}/agent/copied"
    one.must("touch", *files)
    one.must("systemd-tmpfiles --create weft.conf && systemctl restart weft-server weft-agent")
    assert owners(one, STATE, *files) == ["weft-server"] * 3 + ["weft"]
    assert one.run(*AS_AGENT, "cat", files[0]).returncode != 0
    one.must("rm", *files)


def test_neither_the_unit_nor_commands_use_a_socket_in_the_agents_folder(one):
    one.must("test ! -e /run/weft/api.sock")
    change(one, "before")
    one.must(*AS_AGENT, "ln", "-sfT", "/root", "/run/weft/api.sock")
    one.must("weft get hosts && systemctl restart weft-server && test ! -e /root/api.sock")
    change(one, "after")
    one.must("rm /run/weft/api.sock")


def test_the_state_of_a_release_with_one_account_goes_to_the_server(one):
    one.must(f"systemctl stop weft-server weft-etcd && chown -R weft: {STATE} && systemctl start weft-server")
    change(one, "shared")
    files = one.must(f"find {STATE} -name agent -prune -o ! -type l -printf '%u '")
    assert set(files.split()) == accounts(one) == {"weft-server"} and owners(one, f"{STATE}/agent") == ["weft"]


def test_the_server_may_ask_the_agent_for_a_tunnel(one):
    ask = "curl -so /dev/null -w %{http_code} --unix-socket /run/weft/agent.sock http://weft/tunnel"
    assert one.must(f"setpriv --reuid=weft-server --regid=weft-server --init-groups {ask}") == "400"
    assert one.must(f"setpriv --reuid=nobody --regid=weft --clear-groups {ask}") == "403"


def test_the_account_of_a_running_server_is_not_changed(one):
    assert "stop that one first" in one.weft("server", "chown", "--user", "nobody").stderr
    assert "needs root" in one.run(*AS_AGENT, "weft", "server", "chown").stderr
    one.must("sed 's,^state_dir.*,state_dir = /opt,' /etc/weft/server.ini >/root/server.ini")
    assert "/opt belongs to user 0" in one.weft("server", "chown", "--config-dir", "/root").stderr
    assert owners(one, STATE, "/opt") == ["weft-server", "root"]


def test_the_servers_machine_leaves_and_joins_again(one):
    one.must(f"weft leave && test ! -e {STATE}/agent && weft join $(weft token create)")
    assert owners(one, STATE, f"{STATE}/agent/host.key") == ["weft-server", "weft"]
    one.must("systemctl start weft-agent")


def test_a_folder_that_tmpfiles_has_made_serves_a_host_and_then_a_restored_server(one):
    one.must("weft backup /root/backup && weft leave && weft token create >/root/token")
    one.must("mkdir /root/new")
    in_new_folder = f"mount --bind /root/new {STATE} && weft join $(cat /root/token)"
    one.must("unshare", "--mount", "sh", "-c", in_new_folder)
    assert owners(one, "/root/new", "/root/new/agent/host.key") == ["weft", "weft"]
    one.must(f"systemctl stop weft-server weft-etcd && rm -r {STATE} && mv /root/new {STATE}")
    one.must("weft restore /root/backup")
    assert owners(one, f"{STATE}/weft.db", f"{STATE}/agent/host.key") == ["weft-server", "weft"]
    one.must("systemctl start weft-server && weft get hosts")
