"""weft-guard.service and weft-guard-boot.service: what they run, with their account's rights, where an agent and its keeper died,
rules came back at boot, or no agent runs yet."""

import json
import os
import pathlib
import re
import signal
import subprocess

import pytest
from mesh import APP, PATIENCE, PYTHON, ROOT, Mesh, binary, wait_until

ACCOUNT = 64321
UNITS = ROOT / "systemd"
ATTEMPTS = r"""
import socket, sys, time
while True:  # plaintext to the strict port: did the application answer?
    try:
        s = socket.create_connection((sys.argv[1], 8081), timeout=5)
        s.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        print("open" if s.recv(9) else "refused")
        s.close()
    except OSError as e:
        print("refused", e)
    time.sleep(0.01)
"""


def values(unit, key):
    return re.findall(rf"(?m)^{key}=(.*)$", (UNITS / unit).read_text())


def guard(host, *more, unit="weft-guard.service"):
    """ExecStart of the unit, with no capability that the unit does not have."""
    assert values(unit, "User") == ["weft"]
    capabilities, = values(unit, "CapabilityBoundingSet")
    assert values(unit, "AmbientCapabilities") == [capabilities]
    keep = ",".join(["-all", *("+" + c.removeprefix("CAP_").lower() for c in capabilities.split())])
    command, = values(unit, "ExecStart")
    program, *argv = command.split()
    assert program == "@BIN@/weft"
    return host.run("setpriv", f"--reuid={ACCOUNT}", f"--regid={ACCOUNT}", "--clear-groups", f"--inh-caps={keep}",
                    f"--ambient-caps={keep}", f"--bounding-set={keep}", "--no-new-privs", binary(), *argv, *more)


def rules(host):
    text = ""
    for program in ("iptables-save", "ip6tables-save"):
        done = host.run(program)
        assert done.returncode == 0, done.stderr
        text += "".join(line + "\n" for line in done.stdout.splitlines() if line[:1] in "*:-" and "WEFT" in line)
    return re.sub(r"\[\d+:\d+\]", "", text)


def kill_with_keeper(agent):
    """With the holder of the backstop too, all at once, as the end of a control group is."""
    children = pathlib.Path(f"/proc/{agent.pid}/task/{agent.pid}/children")
    os.kill(agent.pid, signal.SIGSTOP)  # so that it makes no other keeper
    keepers = [int(pid) for pid in children.read_text().split()]
    names = [pathlib.Path(f"/proc/{pid}/comm").read_text().strip() for pid in keepers]
    assert sorted(names) in (["weft-keeper"], ["weft-guard", "weft-keeper"])
    for pid in keepers:
        os.kill(pid, signal.SIGKILL)
    agent.kill()


def answers(m, port):
    return m["outsider"].http(f"http://{m['web'].ip4}:{port}/").status


STRICT = """apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: safe}
spec:
  selector: {matchLabels: {app: safe}}
  mtls: {mode: STRICT}
"""


def populate(m):
    """web with a permissive service on 8080 and a strict one on 8081; outsider is no member."""
    m.server()
    h = m.host("web").account(ACCOUNT, "net_admin", "net_bind_service", "net_raw")
    for name, port in (("web", 8080), ("safe", 8081)):
        h.service(name, port, protocol="http").app(name, port, APP, NAME=name)
    m.host("outsider")
    h.join()
    m.apply(STRICT)
    wait_until("the strict port is in force", lambda: stored(h) == [8081])
    assert answers(m, 8080) == 200 and answers(m, 8081) == 0
    return m


def stored(host):
    file = host.state / "agent" / "guard.json"
    return json.loads(file.read_text())["strict"] if file.exists() else None


@pytest.fixture(scope="module")
def g():
    with Mesh(capture="iptables-nft") as m:
        yield populate(m)


@pytest.fixture
def web(g):
    h = g["web"]
    if not h.agent.alive():
        h.start_agent()
    wait_until("the redirects are there", lambda: "-A WEFT_PREROUTING" in rules(h))
    return h


def test_redirects_to_nobody_go_and_strict_ports_stay_closed(g, web):
    kill_with_keeper(web.agent)
    assert not is_served(g, 8080)  # the trouble: redirected to a port where nobody listens
    done = guard(web)
    assert (done.returncode, done.stdout, done.stderr) == (0, "removed what a dead agent left: redirects; the guard stays\n", "")
    assert "WEFT_PREROUTING" not in rules(web) and "WEFT_OUTPUT" not in rules(web)
    assert answers(g, 8080) == 200 and answers(g, 8081) == 0
    done = guard(web)  # and nothing is said where nothing is
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_the_operator_may_choose_open(g, web):
    kill_with_keeper(web.agent)
    done = guard(web, "--all")
    assert done.returncode == 0 and done.stdout.startswith("removed") and rules(web) == "", done
    assert answers(g, 8080) == 200 and answers(g, 8081) == 200


def test_a_living_agent_is_left_alone(g, web):
    wait_until("it has added the rule for its server", lambda: re.search(rf"-d {re.escape(g.control.ip4)}/32 .*--dport (?!53 )", rules(web)))
    before = rules(web)
    for flags in ((), ("--all",)):
        done = guard(web, *flags)
        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert rules(web) == before and answers(g, 8080) == 200
    done = web.weft("agent", "release")
    assert done.returncode == 5 and "alive" in done.stderr  # who asks by hand is told


def test_rules_that_were_saved_and_come_back_at_boot(g, web):
    saved = {program: web.run(f"{program}-save").stdout for program in ("iptables", "ip6tables")}
    assert web.agent.stop() == 0
    assert web.weft("agent", "release", "--all").returncode == 0
    assert rules(web) == "" and answers(g, 8080) == 200
    for program, text in saved.items():
        done = web.run(f"{program}-restore", "-w", text=text)
        assert done.returncode == 0, done.stderr
    assert not is_served(g, 8080)
    assert guard(web).returncode == 0
    assert answers(g, 8080) == 200 and answers(g, 8081) == 0


def test_an_agent_that_starts_meanwhile_keeps_its_rules(g, web):
    """The guard of each minute and a restart fall together: the lock puts one behind the other."""
    for _ in range(3):
        kill_with_keeper(web.agent)
        web.start_agent(ready=False)
        while "capture by iptables" not in web.agent.text() or not rules(web).count("-A PREROUTING"):
            assert guard(web).returncode == 0
            assert web.agent.alive()
        web.wait_ready()
        assert guard(web).returncode == 0
        text = rules(web)
        assert text.count("-A PREROUTING -j WEFT_PREROUTING") == 2 and text.count("-A OUTPUT -j WEFT_OUTPUT") == 2, text
        assert answers(g, 8080) == 200 and answers(g, 8081) == 0


def test_the_rules_stay_while_an_agent_runs_without_a_keeper():
    """That is the state during a restart, between the keeper of one agent and that of the next."""
    with Mesh(capture="iptables-nft") as m:
        h = populate(m)["web"]
        keeper, = (p["pid"] for p in h.status()["processes"] if "keeper" in str(p))
        os.kill(h.agent.pid, signal.SIGSTOP)
        try:
            os.kill(keeper, signal.SIGKILL)
            done = h.weft("agent", "release", "--unless-alive")
            assert (done.returncode, done.stdout) == (0, "") and "-j WEFT_TPROXY" in rules(h), done
        finally:
            os.kill(h.agent.pid, signal.SIGCONT)


def test_without_the_right_it_says_what_is_missing(web):
    done = web.run("setpriv", f"--reuid={ACCOUNT}", f"--regid={ACCOUNT}", "--clear-groups", binary(), "agent", "release",
                   "--unless-alive")
    assert done.returncode == 6 and "CAP_NET_ADMIN" in done.stderr, done


# ---- a stop in good order ----

@pytest.mark.parametrize("capture", ["nftables", "iptables-nft"])
def test_a_strict_port_is_closed_to_plaintext_while_the_agent_restarts(capture):
    with Mesh(capture=capture) as m:
        h = populate(m)["web"]
        attempts = m["outsider"].start("attempts", PYTHON, "-u", "-c", ATTEMPTS, h.ip4)
        wait_until("attempts are made", lambda: "refused" in attempts.text())
        for _ in range(2):
            slow = h.start("slow", "curl", "-s", "-o", "/dev/null", f"http://{h.ip4}:8080/delay/2")  # the drain waits for it
            assert h.agent.stop() == 0
            slow.popen.wait(PATIENCE)
            assert slow.popen.returncode == 0
            broken = h.config / "services.d" / "typo.ini"
            broken.write_text("[service x]\nprt = 1\n")
            assert h.weft("agent", "run").returncode == 4  # a restart that fails
            broken.unlink()
            assert answers(m, 8080) == 200 and answers(m, 8081) == 0
            h.start_agent()
        before = attempts.text().count("refused")
        wait_until("more are made", lambda: attempts.text().count("refused") > before)
        assert "open" not in attempts.text()
        assert h.agent.stop() == 0 and h.weft("agent", "release", "--all").returncode == 0
        wait_until("who releases it opens it", lambda: "open" in attempts.text())


# ---- at boot, before an agent serves ----

@pytest.fixture(scope="module", params=["nftables", "iptables-nft"])
def boot(request):
    with Mesh(capture=request.param) as m:
        yield populate(m)


def restore(host):
    return guard(host, unit="weft-guard-boot.service")


def test_strict_ports_are_closed_between_boot_and_agent(boot):
    h = boot["web"]
    assert h.agent.stop() == 0
    assert answers(boot, 8081) == 0  # an orderly stop does not open it
    assert h.weft("agent", "release", "--all").returncode == 0
    assert answers(boot, 8081) == 200  # that does, as a boot would
    done = restore(h)
    assert (done.returncode, done.stdout, done.stderr) == (0, "guarded ports closed until an agent serves: 1\n", "")
    assert answers(boot, 8081) == 0 and answers(boot, 8080) == 200  # nothing is redirected
    assert h.http("http://127.0.0.1:8081/").status == 200  # this host itself is no stranger
    h.start_agent()
    assert answers(boot, 8081) == 0
    assert any(k.lower() == "x-request-id" for k, _ in boot["outsider"].http(f"http://{h.ip4}:8080/").json()["headers"])
    done = restore(h)  # late: the agent is left alone
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert answers(boot, 8080) == 200 and h.agent.alive()


def test_what_is_no_longer_strict_is_not_closed(boot):
    h = boot["web"]
    boot.clear()
    try:
        wait_until("the disk says so", lambda: stored(h) == [])
        assert h.agent.stop() == 0
        done = restore(h)
        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
        assert answers(boot, 8081) == 200
    finally:
        h.start_agent()
        boot.apply(STRICT)
        wait_until("the strict port is in force again", lambda: stored(h) == [8081])


def test_settings_decide_and_a_broken_file_closes(boot):
    h = boot["web"]
    ini, file = h.config / "agent.ini", h.state / "agent" / "guard.json"
    good, known = ini.read_text(), file.read_text()
    typo = h.config / "services.d" / "typo.ini"

    def closes_every_port(case):
        done = restore(h)
        assert answers(boot, 8081) == 0 and answers(boot, 8080) == 0, (case, done)
        assert done.returncode not in (0, 5) and done.stdout == "", (case, done)
        assert "all ports of services.d are closed (2); start the agent" in done.stderr, (case, done)
        assert h.weft("agent", "release", "--all").returncode == 0 and answers(boot, 8081) == 200

    assert h.agent.stop() == 0 and h.weft("agent", "release", "--all").returncode == 0
    try:
        ini.write_text("[agent]\ncapture = off\n")
        assert restore(h).stdout == "" and answers(boot, 8081) == 200
        ini.write_text("[agent]\ncaptrue = off\n")
        done = restore(h)
        assert done.returncode == 0 and "the guard goes by defaults" in done.stderr and answers(boot, 8081) == 0, done
        assert h.weft("agent", "release", "--all").returncode == 0
        ini.write_text(good)
        for text in ("", "{", "{}", '{"strict": 1}', '{"strict": ["x"]}', '{"strict": [0]}', '{"strict": [65536]}', '{"strict": [22]}',
                     '{"strict": [8081, 8081]}'):
            file.write_text(text)
            closes_every_port(text)
        ini.write_text("[agent]\ncaptrue = off\n")
        closes_every_port("broken settings, too")
        ini.write_text(good)
        typo.write_text("[service x]\nprt = 1\n")
        closes_every_port("a broken service, too")
        file.write_text(known)
        for path in (file, file.parent):
            mode = path.stat().st_mode
            path.chmod(0)
            try:
                closes_every_port(f"unreadable {path}")
            finally:
                path.chmod(mode)
        file.unlink()
        closes_every_port("missing")
        typo.unlink()
        file.write_text("{")
        h.start_agent()
        wait_until("the agent writes it anew", lambda: file.read_text() == known)
        assert h.agent.stop() == 0
    finally:
        typo.unlink(missing_ok=True)
        ini.write_text(good)
        file.write_text(known)
        os.chown(file, ACCOUNT, ACCOUNT)
        h.start_agent()


# ---- policies, and services whose rules are not known ----

DENY = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: deny-%(name)s, annotations: {istio.io/dry-run: "%(dry)s"}}
spec:
  selector: {matchLabels: {%(label)s}}
  action: DENY
  rules: [{}]
"""
TALK = r"""
import socket, sys
s = socket.create_connection((sys.argv[1], int(sys.argv[2])))
for line in sys.stdin:
    try:
        s.sendall(b"x")
        print("echo" if s.recv(1) else "closed", flush=True)
    except OSError:
        print("closed", flush=True)
"""


def deny(name, label, dry="false"):
    return DENY % {"name": name, "label": label, "dry": dry}


class Connection:
    """One connection of the outsider to an echo service."""

    def __init__(self, m, port):
        self.process = m["outsider"].start("talk", PYTHON, "-c", TALK, m["web"].ip4, str(port), stdin=subprocess.PIPE,
                                           stdout=subprocess.PIPE)

    def works(self):
        self.process.popen.stdin.write(b"\n")
        self.process.popen.stdin.flush()
        return self.process.popen.stdout.readline() == b"echo\n"


def is_served(m, port):
    """For ports that may drop packets. The wait is short, so use it only to assert a refusal."""
    return m["outsider"].http(f"http://{m['web'].ip4}:{port}/", timeout=0.5).status == 200


def reload(host):
    done = host.weft("agent", "reload")
    assert done.returncode == 0, done.stderr


def problems(host):
    return " ".join(host.status()["problems"])


@pytest.fixture(params=["nftables", "iptables-nft", "iptables-legacy"])
def plain(request):
    """web serves HTTP on 8080 and echoes on 9000; there is no policy, and web has not joined."""
    with Mesh(capture=request.param) as m:
        m.server()
        h = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP)
        h.service("echo", 9000, protocol="tcp").app("echo", 9000, APP, MODE="echo")
        m.host("outsider")
        yield m


def test_a_policy_holds_without_the_agent_and_ends_connections_from_before(plain):
    m, h = plain, plain["web"]
    old = Connection(m, 9000)
    assert old.works()
    h.join()
    assert old.works() and answers(m, 8080) == 200
    m.apply(deny("web", "app: web") + "---\n" + deny("echo", "app: echo", dry="true"))
    wait_until("the port with a policy is guarded", lambda: stored(h) == [8080])
    h.agent.kill()
    wait_until("the redirects are gone", lambda: h.weft("agent", "release").returncode == 0)
    assert answers(m, 8080) == 0 and h.http(f"http://{h.ip4}:8080/").status == 0
    assert h.weft("agent", "release", "--all").returncode == 0 and answers(m, 8080) == 200  # as after a boot
    assert h.weft("agent", "guard").returncode == 0 and answers(m, 8080) == 0
    assert old.works()
    m.apply(deny("echo", "app: echo"), sync=False)
    h.start_agent()
    wait_until("the connection past the agent is closed", lambda: not old.works())


def test_the_port_of_a_refused_service_is_closed_until_it_is_granted_or_removed(plain):
    m, h = plain, plain["web"]
    h.join(services="web,echo")
    m.apply(deny("web", "app: web"))
    assert m.control.weft("host", "revoke", "web", "web").returncode == 0
    wait_until("the agent says so", lambda: "port 8080 is closed" in problems(h))
    wait_until("the port is closed", lambda: answers(m, 8080) == 0)
    assert m.control.weft("host", "grant", "web", "web").returncode == 0
    seen = set()
    wait_until("the policy applies again", lambda: seen.add(answers(m, 8080)) or 403 in seen)
    assert 200 not in seen
    assert m.control.weft("host", "revoke", "web", "web").returncode == 0
    wait_until("it is refused again", lambda: answers(m, 8080) == 0)
    (h.config / "services.d" / "web.ini").unlink()
    reload(h)
    assert answers(m, 8080) == 200


@pytest.mark.parametrize("when", ["join", "reload", "restart"])
def test_a_missing_grant_closes_only_a_port_that_the_mesh_has_served(when):
    with Mesh() as m:
        m.server()
        h = m.host("web").service("web", 8080).app("web", 8080, APP).app("echo", 9000, APP, MODE="echo")
        m.host("outsider")
        kept = Connection(m, 9000)

        def restart():
            assert h.agent.stop() == 0
            h.start_agent()

        if when != "join":
            h.join(services="web")
        h.service("echo", 9000, protocol="tcp")
        {"join": lambda: h.join(services="web"), "reload": lambda: h.weft("agent", "reload"), "restart": restart}[when]()
        wait_until("the agent says so", lambda: "port 9000 stays as it was" in problems(h))
        h.settle()
        assert kept.works() and Connection(m, 9000).works() and "closed" not in problems(h)
        m.server_process.stop()
        restart()
        assert kept.works() and Connection(m, 9000).works()
        m.start_server()
        m.wait_synced()
        assert h.service("gone", 8085).weft("agent", "reload").returncode == 6
        (h.config / "services.d/gone.ini").unlink()
        h.weft("agent", "reload")

        m.control.weft("host", "grant", "web", "echo").check_returncode()
        wait_until("the agent has its rules", lambda: not list(h.state.glob("**/*.refused")))
        m.control.weft("host", "revoke", "web", "echo").check_returncode()
        # Release 0.6.0 has not stored the ports of services.d.
        for step in (lambda: h.weft("agent", "reload"), restart, (h.state / "agent/port-owners.json").unlink, restart):
            step()
            wait_until("it stays closed", lambda: "port 9000 is closed" in problems(h))
            assert not is_served(m, 9000) and "as it was" not in problems(h)
        for command in ("grant", "revoke"):
            m.control.weft("host", command, "web", "gone").check_returncode()
        assert "port 8085 is closed" in h.service("gone", 8085).weft("agent", "reload").stderr


def test_a_missing_grant_closes_a_port_that_the_mesh_would_guard(plain):
    m, h = plain, plain["web"]
    m.apply(deny("web", "app: web"))
    h.join(services="other")
    wait_until("the agent says so", lambda: "port 8080 is closed" in problems(h))
    assert answers(m, 8080) == 0
    m.delete("authorizationpolicy", "deny-web")
    wait_until("it is open", lambda: "port 8080 stays as it was" in problems(h) and answers(m, 8080) == 200)
    m.apply(STRICT.replace("safe", "web"))
    wait_until("it is closed again", lambda: "port 8080 is closed" in problems(h) and answers(m, 8080) == 0)


def test_a_new_service_waits_for_its_rules_and_so_does_one_whose_labels_add_a_policy(plain):
    m, h = plain, plain["web"]
    h.app("till", 8085, APP).join()
    m.apply(deny("secret", "tier: secret"))
    kept = Connection(m, 9000)
    assert kept.works()
    reload(h.service("echo", 9000, protocol="tcp", label_tier="public"))
    assert kept.works()  # the old rules and the new ones allow it
    m.wait_synced()
    m.server_process.kill()
    h.service("echo", 9000, protocol="tcp", label_tier="other")
    reload(h.service("web", 8080, protocol="http", label_tier="secret").service("till", 8085, protocol="http"))
    assert not is_served(m, 8080) and not is_served(m, 8085) and kept.works()
    wait_until("the agent says so", lambda: "service default/till serves nobody" in problems(h))
    assert h.agent.stop() == 0
    h.start_agent()  # from the disk
    assert not is_served(m, 8080) and not is_served(m, 8085) and Connection(m, 9000).works()
    m.start_server()
    wait_until("the rules have come", lambda: answers(m, 8085) == 200)
    assert answers(m, 8080) == 403 and "serves nobody" not in problems(h)


def test_without_any_rules_nobody_is_served_even_where_the_agent_listens_itself():
    with Mesh() as m:
        m.server()
        h = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).app("own", 8090, APP)
        m.host("outsider")
        h.join(start=False)
        m.server_process.kill()
        h.start_agent(ready=False)
        wait_until("the port is closed", lambda: stored(h) == [8080] and answers(m, 8080) == 0)
        m.start_server()
        wait_until("the rules have come", lambda: answers(m, 8080) == 200)
        m.server_process.kill()
        reload(h.service("own", 8090, protocol="http", listen=f"{h.ip4}:8091"))
        assert answers(m, 8091) == 403
        m.start_server()
        wait_until("these rules have come, too", lambda: answers(m, 8091) == 200)


# ---- who starts them ----

def test_the_boot_guard_comes_before_the_network_and_only_where_an_agent_is_meant_to_run():
    text = (UNITS / "weft-guard-boot.service").read_text()
    assert {"network-pre.target", "weft-agent.service"} <= set(values("weft-guard-boot.service", "Before")[0].split())
    assert "nftables.service" in values("weft-guard-boot.service", "After")[0].split()  # which flushes at its start
    assert values("weft-guard-boot.service", "DefaultDependencies") == ["no"] and "[Install]" not in text
    assert values("weft-guard-boot.service", "RemainAfterExit") == ["yes"]  # an orderly stop opens the ports, and they stay open
    assert "weft-guard-boot.service" in values("weft-agent.service", "Wants")[0].split()
    assert not {"network.target", "network-online.target"} & set(values("weft-guard-boot.service", "After")[0].split())


def test_it_is_started_at_boot_each_minute_and_by_an_agent_that_failed_for_good():
    assert "weft-guard.timer" in values("weft-agent.service", "Wants")[0].split()
    assert values("weft-agent.service", "OnFailure") == ["weft-guard.service"]
    assert values("weft-guard.timer", "OnActiveSec") == ["0"] and values("weft-guard.timer", "OnUnitInactiveSec") == ["1min"]
    assert values("weft-guard.timer", "WantedBy") == ["timers.target"]
    # What loads saved rules comes first, and no condition of the agent's can keep the guard away.
    assert {"netfilter-persistent.service", "iptables.service"} <= set(values("weft-guard.service", "After")[0].split())
    assert not re.search(r"(?m)^(Condition|Assert|Requires|BindsTo)", (UNITS / "weft-guard.service").read_text())


def test_systemd_reads_the_times_as_meant():
    done = subprocess.run(["systemd-analyze", "timespan", *values("weft-guard.timer", "OnUnitInactiveSec")], capture_output=True,
                          text=True)
    assert done.returncode == 0 and "60000000" in done.stdout, done.stdout + done.stderr
