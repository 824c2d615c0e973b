"""compatibility_level: what init writes, what an upgraded mesh keeps, and what raising it does."""

import json
import re

import pytest
from mesh import Mesh, binary, wait_until
from releases import program_of
from servers import Servers

OLD_KEYS = {"harden_gateways": "true", "direct_grpc": "true", "resilient_defaults": "true"}


def set_keys(host, **keys):
    """Rewrite server.ini. None removes a key."""
    ini = host.config / "server.ini"
    text = re.sub(rf"(?m)^({'|'.join(keys)}) =.*\n", "", ini.read_text())
    ini.write_text(text + "[server]\n" + "".join(f"{k} = {v}\n" for k, v in keys.items() if v is not None))


def restart(m, **keys):
    m.server_process.stop()
    set_keys(m.control, **keys)
    m.start_server()
    m.wait_synced()


def config(host):
    return json.loads(host.page("/config_dump")[1])


def wait_behaviours(host, has, lacks=()):
    def probe():
        names = set(config(host).get("behaviours", []))
        return names >= set(has) and not names & set(lacks) and (has or not names)

    wait_until(f"{host.name} has {has} and lacks {lacks}", probe)


def status(m):
    return json.loads(m.control.weft("status", "-o", "json").stdout)


def changes(m):
    return {c["behaviour"]: c["names"] for c in status(m)["higherLevel"]["changes"]}


def test_a_mesh_keeps_its_behaviour_until_the_level_is_raised():
    with Mesh() as m:
        ini = m.server().config / "server.ini"
        highest = re.search(r"(?m)^compatibility_level = (.*)", ini.read_text())[1]
        assert not re.search(rf"(?m)^({'|'.join(OLD_KEYS)})", ini.read_text())
        web = m.host("web").service("web", 8080, protocol="http").join()
        old = m.host("old").service("web", 8080, protocol="http").join(start=False)
        wait_behaviours(web, ["adaptive_balancing", "direct_grpc"])
        assert status(m)["compatibilityLevel"] == highest and "higherLevel" not in status(m)
        assert "compatibility" not in m.control.weft("status").stdout
        restart(m, compatibility_level="0.7")  # 0.8 changes no default
        assert "compatibility" not in m.control.weft("status").stdout

        # The files of an earlier release: no level, one key, and a host whose marks are those of 0.3.0.
        old.settings(mark_mask="0x3000").start_agent()
        restart(m, compatibility_level=None, direct_grpc="false")
        old.agent.stop()
        old.start_agent()
        wait_behaviours(web, [])
        wait_until("the host is listed", lambda: changes(m).get("firewall_checks") == ["old"])
        assert changes(m)["adaptive_balancing"] == ["default/web"]
        assert not {"direct_grpc", "gateway_merges_slashes", "separate_cluster_local"} & set(changes(m))
        done = m.control.weft("status")
        said = " ".join(done.stdout.split())
        assert done.returncode == 0 and f"note: the compatibility level is 0.1; level {highest} would change" in said
        assert "unless a rule names a balancer (default/web)" in said
        assert f"set compatibility_level = {highest} in server.ini" in said
        backup = m.control.dir / "before"
        assert m.control.weft("backup", backup).returncode == 0

        restart(m, compatibility_level=highest)
        wait_behaviours(web, ["adaptive_balancing", "gateway_merges_slashes"], ["direct_grpc"])
        assert "higherLevel" not in status(m)
        wait_until("the host asks for a restart", lambda: "turns firewall_checks on" in m.control.weft("status").stdout)
        assert "firewall_checks" not in str(web.status()["notes"])
        old.agent.stop()
        assert "firewall_checks" not in str(old.start_agent().status()["notes"])

        restart(m, compatibility_level="0.2", direct_grpc=None)
        wait_behaviours(web, ["direct_grpc"], ["adaptive_balancing"])
        wait_until("the host asks for a restart", lambda: "turns firewall_checks off" in str(old.status()["notes"]))

        m.server_process.stop()
        done = m.control.weft("restore", backup)
        assert done.returncode == 0 and "direct_grpc is on; the backup has compatibility_level = 0.1" in done.stderr
        set_keys(m.control, compatibility_level="9.0")
        stored = (m.control.state / "weft.db").read_bytes()
        done = m.control.weft("server", "run")
        assert done.returncode != 0 and "level 9.0 needs a later release" in done.stderr
        assert (m.control.state / "weft.db").read_bytes() == stored


def test_status_names_the_keys_that_contradict_the_level():
    def said(**keys):
        restart(m, **keys)
        return " ".join(m.control.weft("status").stdout.split())

    with Mesh() as m:
        m.server()
        highest = status(m)["compatibilityLevel"]
        assert "level" not in said(**OLD_KEYS) and "levelOverrides" not in status(m)

        text = said(compatibility_level=None)  # as 0.4.0 wrote the file
        assert "override compatibility level 0.1: " + ", ".join(f"{k} = true" for k in OLD_KEYS) in text
        assert "level is 0.1" not in text and f"with these keys, level {highest} would change" in text

        assert "level 0.2: resilient_defaults = true while" in said(compatibility_level="0.2")
        assert f"level {highest}: direct_grpc = false while" in said(compatibility_level=highest, direct_grpc="false")
        assert status(m)["levelOverrides"] == [{"key": "direct_grpc", "value": False}]


@pytest.mark.takes_long
def test_servers_and_agents_of_0_4_0_work_beside_a_level(monkeypatch):
    new, old = binary(), program_of("afa95ee")
    with Mesh() as m:
        monkeypatch.setenv("WEFT_BIN", old)
        servers = Servers(m, 2)
        first, second = servers
        second.program = old
        early = servers.pin(m.host("early").join(start=False), first)
        monkeypatch.setenv("WEFT_BIN", new)

        first.stop()
        first.start()
        servers.wait_linked()
        late = servers.pin(m.host("late").join(start=False), second)
        wait_behaviours(late, ["adaptive_balancing", "separate_cluster_local", "direct_grpc"])
        higher = first.get("/v1/status")["higherLevel"]
        assert "settings_serial = 1" in higher["remedy"]
        assert higher["remedy"].startswith("first upgrade weft on s2, then set compatibility_level")
        assert not {"0.2", "0.4"} & {c["level"] for c in higher["changes"]}

        # The level replaces the keys. The older server and agent see no difference.
        first.stop()
        set_keys(first.host, compatibility_level=higher["level"], settings_serial=1, **dict.fromkeys(OLD_KEYS))
        first.start()
        wait_until("the level is stored", lambda: "settings of the mesh are those of" in first.process.text())
        second.stop()
        second.start()
        servers.wait_linked()
        wait_until("the old agent is back", lambda: early.status()["link"]["connected"])
        assert "settings-differ" not in second.get("/v1/status")["problemCodes"]
        assert config(early)["directGrpc"] and '"resilientDefaults"' in early.page("/config_dump")[1]

        # A server that joins takes the level, and one that is upgraded is told to write it.
        third = servers.add()
        assert f"\ncompatibility_level = {higher['level']}\n" in (third.host.config / "server.ini").read_text()
        second.stop()
        assert f"compatibility_level = 0.1, but the mesh has {higher['level']}" in second.weft("server", "run").stderr

        # The way back, as the guide has it.
        third.stop()
        assert "compatibility_level" in third.host.run(old, "server", "run").stderr
        set_keys(third.host, compatibility_level=None, keep_backups=None, settings_serial=2, **OLD_KEYS)
        third.program = old
        third.start()
        wait_until("the keys are stored", lambda: "settings of the mesh are those of" in third.process.text())

        # Upgraded again, it starts. Of the others, only the one that is stopped may be older.
        third.stop()
        third.program = new
        third.start()
        advice = "first upgrade weft on s2 (if it is older; it does not answer), then set"
        wait_until("s1 has answered", lambda: third.get("/v1/status")["higherLevel"]["remedy"].startswith(advice))
        second.program = new
        second.start()
        wait_until("all have answered", lambda: third.get("/v1/status")["higherLevel"]["remedy"].startswith("set "))


@pytest.mark.takes_long
def test_a_mesh_of_0_5_0_gets_only_later_steps_and_keeps_its_level(monkeypatch):
    new = binary()
    monkeypatch.setenv("WEFT_BIN", program_of("ddb3a3a"))
    with Mesh() as m:
        done = m.server().run(new, "upgrade", "check", "--all", "-o", "json")
        assert done.returncode == 0 and "0.5.0" not in {item["release"] for item in json.loads(done.stdout)["items"]}
        web = m.host("web").service("web", 8080, protocol="http").join()
        before = config(web)["behaviours"]
        monkeypatch.setenv("WEFT_BIN", new)
        m.server_process.stop()
        m.start_server()
        web.agent.stop()
        web.start_agent()
        m.wait_synced()
        assert status(m)["compatibilityLevel"] == "0.5" and config(web)["behaviours"] == before


def test_the_new_program_lists_the_steps_that_concern_a_mesh_of_0_4_0(monkeypatch):
    new = binary()

    def check(host, code, *flags):
        done = host.run(new, "upgrade", "check", *flags)
        assert done.returncode == code, done
        return done.stdout

    def certain(host, code):
        items = json.loads(check(host, code, "-o", "json"))["items"]
        assert {item["release"] for item in items}.isdisjoint({"0.1.0", "0.2.0", "0.3.0", "0.4.0"})
        return {item["condition"]: item["names"] for item in items if item["certain"] and item["release"] == "0.5.0"}

    monkeypatch.setenv("WEFT_BIN", program_of("afa95ee"))
    with Mesh() as m:
        c = m.server()
        web = m.host("web").service("web", 8080, protocol="http").join()
        plain = certain(c, 0)
        assert "Always" in plain and not any(plain.values())
        assert "Calls can fail:" not in check(c, 0) and len(check(c, 0, "--all")) > len(check(c, 0))
        assert "run_as" not in str(certain(web, 0)) and "on the server" in check(web, 0)

        api = m.host("api").service("api", 9000, protocol="grpc-web", run_as="nobody").join()
        m.host("web2").service("web", 8080, protocol="http").join()
        m.apply("{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: a}, spec: {}}")
        wait_until("all are registered", lambda: c.weft("get", "endpoints").stdout.count("10.77.0.") == 3)
        revision, found = m.revision(), certain(c, 1)
        assert found["A port has the protocol GRPC-WEB"] == ["default/api"]
        assert found["A service has several instances"] == ["default/web"]
        assert found["The mesh has an ALLOW policy"] == ["AuthorizationPolicy default/a"]
        assert "Gateway" not in str(found) and m.revision() == revision
        assert "Calls can fail:\n- A port has the protocol GRPC-WEB (default/api)." in check(c, 1)
        assert certain(api, 1) == {"A port has the protocol GRPC-WEB": ["default/api"]}
        assert "keep_backups" in check(c, 1).partition("After the upgrade")[2]
