"""systemd/debian/before-upgrade.sh: the packages, weft install and weft upgrade check refuse an unprepared upgrade."""

import json
import shutil
import subprocess

import pytest
from fixtures.documents import mesh_config
from fixtures.upgrades import route, set_keys
from machine import Site, package
from mesh import APP, ROOT, Mesh, binary, wait_until
from releases import LAST, LAST_VERSION, VERSION, old_package, program_of

long = pytest.mark.takes_long
SCRIPT = ROOT / "systemd/debian/before-upgrade.sh"
STEP = "set compatibility_level = 0.8"
LOW_AGENT = "The agent's mesh has a lower compatibility level"
GOOD = "[server]\n; harden_gateways = false\ncompatibility_level = 0.8\n"


def status(level="0.8", **versions):
    hosts = [{"name": name, "version": version} for name, version in {"new": "0.8.0", **versions}.items()]
    return {"server": "s", "version": "0.8.0", "hosts": hosts, "hostCount": len(hosts), "compatibilityLevel": level}


@pytest.mark.parametrize(
    "release, files, answer, reason",
    [
        (None, {"server.ini": "[server]\n"}, None, None),
        ("0.8.0", {}, None, None),
        ("0.8.0", {"server.ini": GOOD}, None, None),
        ("0.8.0", {"server.ini": GOOD}, status(e="envoy 1.36", later="0.10.0"), None),
        (
            "0.8.0",
            {"server.ini": '[server]\n  compatibility_level="0.7" ; ours\ndirect_grpc = on\n'},
            status("0.7"),
            None,
        ),
        ("0.8.0", {"server.ini": GOOD.replace("\n", "\r\n").encode("utf-16")}, None, None),
        ("0.8.0", {"agent.ini": "[agent]\nresilient_defaults = false\n"}, None, None),
        ("0.9.0", {"server.ini": "[server]\n"}, None, None),
        ("0.10.0", {"server.ini": "[server]\n"}, None, None),
        ("0.7.0", {}, None, "This machine has release 0.7.0"),
        ("0.1.0", {"server.ini": GOOD}, None, "This machine has release 0.1.0"),
        ("0.8.0", {"server.ini": "[server]\n; compatibility_level = 0.8\n"}, None, "has no compatibility_level"),
        ("0.8.0", {"server.ini": GOOD.replace("0.8", "0.6")}, None, "has compatibility_level = 0.6"),
        ("0.8.0", {"server.ini": GOOD + "harden_gateways = false\n"}, None, "has harden_gateways = false"),
        ("0.8.0", {"server.ini": GOOD + "separate_cluster_local=No\n"}, None, "has separate_cluster_local = No"),
        ("0.8.0", {"server.ini": GOOD}, status("0.5"), "still runs with compatibility level 0.5"),
        ("0.8.0", {"server.ini": GOOD}, status(a="0.7.0", b="0.8.0", c="0.3.0"), "before 0.8.0 runs on: a c\n"),
        (
            "0.8.0",
            {"agent.ini": "[agent]\ncompatibility_level = 0.4\n"},
            None,
            "agent.ini has compatibility_level = 0.4",
        ),
    ],
)
def test_the_script_refuses_only_with_a_reason(tmp_path, release, files, answer, reason):
    for name, text in files.items():
        (tmp_path / name).write_bytes(text if isinstance(text, bytes) else text.encode())
    weft = tmp_path / "weft"
    if release:
        says = f"echo '{json.dumps(answer, separators=(',', ':'))}'" if answer else "exit 3"
        weft.write_text(f"#!/bin/sh\nif [ $1 = version ]; then echo 'weft {release} (commit a)'; else {says}; fi\n")
        weft.chmod(0o755)
    env = {"PATH": "/usr/bin:/bin", "WEFT_CONFIG_DIR": str(tmp_path), "WEFT_STATE_DIR": str(tmp_path)}
    for shell in "sh -e", "bash":  # as in the .deb and the .rpm
        done = subprocess.run([*shell.split(), SCRIPT, weft], env=env, capture_output=True, text=True)
        assert (done.returncode, done.stderr) == (1 if reason else 0, "")
        if reason:
            assert reason in done.stdout and STEP in done.stdout and done.stdout.count("\n- ") == 1
        else:
            assert done.stdout == ""


@pytest.mark.parametrize(
    "key,code,status", [("unit", "unit-unidentified", 1), ("unit", "other", 0), ("run_as", "unit-unidentified", 0)]
)
def test_the_script_refuses_a_host_that_cannot_identify_its_units(tmp_path, key, code, status):
    (tmp_path / "services.d").mkdir()
    (tmp_path / "services.d/web.ini").write_text(f"[service web]\n{key} = web\n")
    weft = tmp_path / "weft"
    weft.write_text(f"#!/bin/sh\necho '{json.dumps({'problemCodes': [code]})}'\n")
    weft.chmod(0o755)
    env = {"PATH": "/usr/bin:/bin", "WEFT_CONFIG_DIR": str(tmp_path), "WEFT_STATE_DIR": str(tmp_path)}
    done = subprocess.run(["sh", "-e", SCRIPT, weft, "0.8.0"], env=env, capture_output=True, text=True)
    assert (done.returncode, 'Replace "unit"' in done.stdout) == (status, bool(status))


def test_a_gateway_with_the_proxy_protocol_is_refused_until_its_balancer_is_listed(monkeypatch):
    new = binary()
    monkeypatch.setenv("WEFT_BIN", program_of(LAST))
    with Mesh() as m:
        m.server()
        edge = m.host("edge").service("edge", None, kind="gateway", proxy_protocol="true").join().settle()
        assert "trustedProxies of the MeshConfig first" in edge.run(new, "upgrade", "check").stdout
        m.apply(mesh_config({"defaultConfig": {"gatewayTopology": {"trustedProxies": ["192.0.2.1"]}}}))
        assert edge.settle().run(new, "upgrade", "check").returncode == 0


def test_upgrade_check_refuses_until_the_level_is_raised(monkeypatch):
    new = binary()
    people = "Programs with a person's account call from a host that has a service"
    accepted = ("", []), ("", [people])

    def check(host):
        done, text = host.run(new, "upgrade", "check", "-o", "json"), host.run(new, "upgrade", "check")
        found = json.loads(done.stdout)
        assert done.returncode == text.returncode == int("refusal" in found)
        assert found["from"] == LAST_VERSION and found.get("refusal", "") in text.stdout
        return found.get("refusal", ""), [item["condition"] for item in found["items"] if item["effect"] == "outage"]

    def restart(**keys):
        m.server_process.stop()
        set_keys(control, "server.ini", **keys)
        m.start_server()
        m.wait_synced()
        web.settle()

    monkeypatch.setenv("WEFT_BIN", program_of(LAST))
    with Mesh() as m:
        control = m.server()
        web = m.host("web").service("web", 8080, protocol="http").join().settle()
        assert (check(control), check(web)) == accepted
        for keys in {"compatibility_level": None}, {"compatibility_level": "0.6"}:
            restart(**keys)
            refusal, outages = check(control)
            assert STEP in refusal and outages == ["The compatibility level is below 0.7"]
            wait_until("the host refuses", lambda: LOW_AGENT in check(web)[0])
        set_keys(control, "server.ini", compatibility_level="0.7")
        assert "still runs with compatibility level 0.6" in check(control)[0]
        restart(direct_grpc=None)
        wait_until("all accept", lambda: (check(control), check(web)) == accepted)
        restart(direct_grpc="false")
        assert "has direct_grpc = false" in check(control)[0]
        wait_until("the host refuses", lambda: LOW_AGENT in check(web)[0])


def test_upgrade_check_names_what_a_step_may_concern(monkeypatch):
    new = binary()
    monkeypatch.setenv("WEFT_BIN", program_of(LAST))
    of_web = {"selector": {"matchLabels": {"app": "web"}}}
    script = {**of_web, "lua": {"inlineCode": "function envoy_on_request(h) end"}}
    deny = {**of_web, "action": "DENY", "rules": [{"from": [{"source": {"principals": ["*/sa/web"]}}]}]}
    originated = {"host": "example.test", "trafficPolicy": {"tls": {"mode": "MUTUAL", "credentialName": "client"}}}

    def check(host):
        return " ".join(host.run(new, "upgrade", "check").stdout.split())

    with Mesh() as m:
        control = m.server()
        web, bare = m.host("web").service("web", 8080, protocol="http").join(), m.host("bare").join()
        for group, kind, spec in (
            ("extensions.istio.io/v1alpha1", "TrafficExtension", script),
            ("security.istio.io/v1", "AuthorizationPolicy", deny),
            ("networking.istio.io/v1", "DestinationRule", originated),
        ):
            m.apply(json.dumps({"apiVersion": group, "kind": kind, "metadata": {"name": "a"}, "spec": spec}))
        for said in check(control), check(web.settle()):
            assert "A Lua script can fail? Check TrafficExtension default/a." in said
            assert "from a host that has a service? Check web." in said
        listen = (
            "import socket, sys; s = socket.create_server(('127.0.0.1', 3000)); print(flush=True); sys.stdin.read()"
        )
        argv = ["ip", "netns", "exec", web.ns, "setpriv", "--reuid=52011", "/usr/bin/python3", "-c", listen]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd="/") as application:
            application.stdout.readline()
            assert "Check web, user 52011." in check(web)
        assert "of a DestinationRule without a selector? Check DestinationRule default/a." in check(control)
        assert "by their identity (AuthorizationPolicy default/a)." in check(control)
        assert "Calls can fail" not in check(bare.settle())


def test_the_rpm_begins_with_the_script(tmp_path):
    names = "weft_version", "weft_release", "weft_license", "weft_tls", "weft_default_tls"
    macros = [f"-Dbefore_upgrade {SCRIPT}", *(f"-D{name} 1" for name in names)]
    argv = ["rpmspec", *macros, "--query", "--queryformat", "%{PREIN}", ROOT / "systemd/dist/weft.spec"]
    scriptlet = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    assert scriptlet.split() == ["set", "--", "exec", ">&2", *SCRIPT.read_text().split()]


@long
def test_the_package_leaves_a_mesh_at_level_0_6_running():
    old = old_package(LAST)

    def set_level(level):
        set_keys(control, "server.ini", compatibility_level=level)
        control.must("systemctl restart weft-server")
        route(m, shop, level)
        for h in web, shop:
            h.settle()

    with Site(installs=False) as m:
        control, web, shop = (h.install(old) for h in m.host_list("control", "web", "shop"))
        m.server()
        web.service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        shop.join()
        set_level("0.6")
        load = shop.load("http://web:8080/")
        for h, reason in (control, "has compatibility_level = 0.6"), (web, LOW_AGENT):
            shutil.copy(package(), h.path("/root/new.deb"))
            done = h.run("dpkg --install /root/new.deb", seconds=300)
            assert done.returncode == 1 and reason in done.stderr and STEP in done.stderr, done
            assert h.must("dpkg-query --show --showformat '${Version} ${db:Status-Status}' weft") == "0.8.0 installed"
            assert f"weft {LAST_VERSION} " in h.must("weft version") and not h.must("dpkg --audit")
            route(m, shop, h.name)
            load.wait_for(50)
        assert web.unit("weft-guard.timer").alive()
        set_level("0.8")
        for h in web, control:
            assert f"weft {VERSION} " in h.install(package()).must("weft version")
            load.wait_for(50)
        seen = load.stop()
        assert list(seen["statuses"]) == ["200"] and not seen["errors"], seen


@long
def test_weft_install_leaves_a_server_at_level_0_6_running():
    with Site(installs=False) as m:
        h = m.host("single")
        shutil.copy(program_of(LAST), h.path("/root/old"))
        shutil.copy(binary(), h.path("/root/weft"))
        h.must("/root/old install && weft server init")
        set_keys(h, "server.ini", compatibility_level="0.6")
        h.must("systemctl start weft-server")
        pid, done = h.unit("weft-server").show("MainPID"), h.run("/root/weft install")
        assert done.returncode == 5 and STEP in done.stderr and "nothing was installed" in done.stderr, done
        assert f"weft {LAST_VERSION} " in h.must("weft version") and h.unit("weft-server").show("MainPID") == pid
        set_keys(h, "server.ini", compatibility_level="0.8")
        h.must("systemctl restart weft-server && /root/weft install")
        assert f"weft {VERSION} " in h.must("weft version")
