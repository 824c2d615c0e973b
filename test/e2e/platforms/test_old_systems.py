"""What a kernel or systemd of RHEL 8's age lacks has a fallback, or is reported.

test_distributions.py boots real ones."""

import json
import os
import subprocess

import pytest
from conftest import APP
from fixtures.echo import CLIENT, SERVER
from manager import Manager
from mesh import PYTHON, ROOT, Mesh, binary, wait_until

STRICT = "apiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {name: a}\nspec: {mtls: {mode: STRICT}}"


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        library = mesh.dir / "old_kernel.so"
        source = ROOT / "test/fault/old_kernel.c"
        subprocess.run(["cc", "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", library, source], check=True)
        mesh.old_kernel = {"LD_PRELOAD": str(library)}
        mesh.host("shop").join()
        yield mesh


def shell(script):
    """Words that run a command after this script. The mounts of `ip netns exec` are its own."""
    return ["sh", "-c", f'{script} && exec "$@"', "sh"]


def doctor(host, before=(), env=None):
    done = host.run(*before, binary(), "doctor", "-o", "json", env=env)
    assert not done.stderr
    return {f["id"]: f for f in json.loads(done.stdout)["findings"]}


def test_a_restart_is_handed_over_before_systemd_248(m):
    h = m.host("unit")
    env = {**Manager(h.dir / "notify").env(60000), "WEFT_AGENT_MASTER": "yes", "INVOCATION_ID": "0" * 32}
    h.as_service = shell("export WATCHDOG_PID=$$")
    assert h.run(*h.as_service, binary(), "agent", "run", env=env).returncode == 66
    h.join(start=False).start_agent(env=env)
    assert not h.status()["notes"]
    (h.dir / "systemctl").write_text("#!/bin/sh\necho 7 weft-agent.service restart running\n")
    (h.dir / "systemctl").chmod(0o755)
    done = h.weft("agent", "hand-over", "weft-agent.service", env={"PATH": f"{h.dir}:{os.environ['PATH']}"})
    assert "serves until the next one does" in done.stdout, done
    h.as_service = []
    h.start_agent("--replace", env=env)  # not the unit's main process
    wait_until("it takes over", lambda: "took over from the agent that ran here" in h.agent.text())
    wait_until("it says so", lambda: "a restart of the agent will close connections" in str(h.status()["notes"]))


def test_checks_by_programs_need_no_pidfd(m):
    h = m.host("checked").settings(exec_checks="on").app("app", 8080, APP, NAME="good")
    h.service("good", 8080, protocol="http", check="exec /bin/true").service("bad", 8081, check="exec /bin/false")
    h.join(start=False).start_agent(env=m.old_kernel)
    m.wait_service(m["shop"], "http://good:8080/")
    wait_until("the other one fails", lambda: "/bin/false ended with exit code 1" in str(h.status()["problems"]))


@pytest.mark.parametrize(
    "name,mount,why",
    [("v1", "true", "no control groups of version 2"), ("v2", "mount -t cgroup2 none /sys/fs/cgroup", "Linux 5.8")],
)
def test_a_unit_that_cannot_be_identified_is_served_and_its_calls_are_refused(m, name, mount, why):
    h = m.host(name).service(name, 8080, protocol="http", unit="dbus").app("app", 8080, APP, NAME=name)
    h.as_service = shell(mount)
    h.join(start=False).start_agent(env=m.old_kernel)
    m.wait_service(m["shop"], f"http://{name}:8080/")
    assert h.status()["problemCodes"] == ["unit-unidentified"] and why in h.status()["problems"][0]
    assert h.http(f"http://{name}:8080/").status != 200
    refused = h.weft("agent", "reload")
    assert refused.returncode != 0 and why in refused.stderr
    assert why in doctor(h, h.as_service, m.old_kernel)["units"]["text"]
    assert (doctor(h, h.as_service)["units"]["severity"] == "ok") == (name == "v2")


def test_a_systemd_resolved_before_247_is_reported(m):
    h = m.host("resolved")
    (h.dir / "nsswitch.conf").write_text("hosts: files resolve [!UNAVAIL=return] dns\n")
    h.as_service = shell(
        "mount -t tmpfs none /run && mkdir -p /run/systemd/resolve && cp /etc/resolv.conf /run/systemd/resolve"
        f" && mount --bind {h.dir}/nsswitch.conf /etc/nsswitch.conf"
    )
    assert "replace resolve with dns" in doctor(h, h.as_service)["nsswitch"]["remedy"]
    assert h.join().status()["problemCodes"] == ["resolved-too-old"]


@pytest.mark.parametrize("manager", ["apt", "dnf"])
def test_doctor_names_the_package_manager_of_the_host(m, manager):
    h = m.host(manager).settings(capture="iptables")
    (h.dir / manager).touch(0o755)
    only_ours = shell(f"mount -t tmpfs none /usr/sbin && export PATH={h.dir}")
    assert doctor(h, only_ours)["capture"]["remedy"].startswith(f"{manager} install iptables")


def test_strict_resets_older_connections_but_not_the_agents_without_socket_options(m):
    db, shop = m.host("db").account(4242, "net_admin", "net_bind_service"), m["shop"]
    server = db.start("server", PYTHON, "-c", SERVER)
    wait_until("the server listens", lambda: db.listens(7000))

    def connect(name, to):
        return shop.start(name, PYTHON, "-uc", CLIENT, to, stdin=-1, stdout=-1).popen

    def ask(client):
        client.stdin.write(b"x\n")
        client.stdin.flush()
        return client.stdout.readline()

    older = connect("older", db.ip4)
    assert ask(older) == b"echo\n"
    db.service("db", 7000, protocol="tcp").join(start=False).start_agent(env=m.old_kernel)
    wait_until("db has a name", lambda: shop.resolve("db"))
    m.wait_synced()
    newer = connect("newer", "db")
    assert ask(newer) == b"echo\n"
    m.apply(STRICT)
    wait_until("the server hears of both older ones", lambda: server.text().count("reset") == 2)
    assert ask(newer) == b"echo\n"
    db.agent.stop()
    db.as_service = []
    db.start_agent(env=m.old_kernel)
    wait_until("the agent reports it", lambda: "run the agent by its unit" in str(db.status()["problems"]))
