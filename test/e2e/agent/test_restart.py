"""An agent takes over from the one before it, by hand and at a restart of its unit: nothing that clients do fails by
it, and no port that is closed to plaintext opens."""

import json
import os
import pathlib
import signal
import subprocess
import time

import pytest
from conftest import APP
from fixtures.hand_over import ATTEMPTS, STRICT, Everybody, populate, replace
from machine import Site
from mesh import PATIENCE, PYTHON, Mesh, binary, wait_until

RESTARTS = int(os.environ.get("RESTARTS", 4))  # every second one an upgrade
REQUESTS = int(os.environ.get("RESTART_REQUESTS", 1000))  # in all, at least
SUCCESSOR = r"""
import socket, sys
s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)  # takes all over, and dies
s.connect(sys.argv[1])
s.send(b"release weft 0.8.0")
for word in (b"hello replace", b"take"):
    s.send(word)
    while (socket.recv_fds(s, 65536, 64)[0]) != b"yes":
        pass
"""
STOPPED = r"""
import os, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
os.kill(os.getpid(), signal.SIGTERM)  # waits for the program
os.execv(sys.argv[1], sys.argv[1:])
"""
TALK = r"""
import socket, sys
s = socket.create_connection((sys.argv[1], 9000), timeout=30)
for line in sys.stdin.buffer:
    try:
        s.sendall(line)
        sys.stdout.write(f"heard {s.recv(100).decode().strip() or 'the end'}\n")
    except OSError as e:
        sys.stdout.write(f"heard {e!r}\n")
"""


@pytest.fixture(scope="module", params=["nftables", "iptables-nft"])
def m(request):
    with Mesh(capture=request.param) as mesh:
        mesh.server()
        yield populate(mesh, mesh.host("web"))


class Talk:
    """One connection to echo."""

    def __init__(self, client, h):
        self.process, self.count = client.start("talk", PYTHON, "-u", "-c", TALK, h.ip4, stdin=subprocess.PIPE), 0
        self.before = self.process.text().count("heard")

    def say(self, word):
        self.process.popen.stdin.write(f"{word}\n".encode())
        self.process.popen.stdin.flush()
        self.count += 1
        wait_until("an answer", lambda: self.process.text().count("heard") >= self.before + self.count)
        return self.process.text().splitlines()[-1].removeprefix("heard ")


def test_nothing_is_lost(m):
    everybody = Everybody(m)
    for _ in range(3):
        old = replace(m["web"])
        everybody.wait_for(50)
    everybody.verify()
    wait_until("the old agent ends", lambda: not old.alive())
    assert old.popen.returncode == 0


def test_tls_sessions_are_resumed(m):
    def call():  # by each worker of the caller; calls by address use TLS 1.2
        assert {a.status for a in m["shop"].many(f"http://{m['web'].ip4}:8080/", 60, threads=16)} == {200}

    call()
    replace(m["web"])
    call()
    assert m["web"].metric("weft_handshakes_resumed_total") > 0 and m["web"].metric("weft_handshakes_full_total") == 0


def open_plaintext(m, service):
    """Connections that STRICT would close, as the server knows them."""
    return json.loads(m.control.weft("secure", "--check", "-o", "json", service).stdout)["refused"]["connections"]


def test_open_connections_go_on_and_by_new_rules(m):
    h, shop, outsider = m["web"], m["shop"], m["outsider"]
    mesh, plain = Talk(shop, h), Talk(outsider, h)
    assert (mesh.say("one"), plain.say("one")) == ("one", "one")
    first = replace(h)
    assert (mesh.say("two"), plain.say("two")) == ("two", "two")
    second = replace(h)
    assert (mesh.say("three"), plain.say("three")) == ("three", "three")
    wait_until("the server knows that it is open", lambda: open_plaintext(m, "echo") == 1)
    wait_until("an agent without connections ends", lambda: not second.alive())
    assert first.alive()
    m.apply(STRICT % {"name": "echo"})
    try:
        wait_until("plaintext that was open is closed", lambda: plain.say("four") != "four")
    finally:
        m.delete("peerauthentication", "echo")
    assert first.alive()
    mesh.process.stop()
    wait_until("the first agent ends with its last connection", lambda: not first.alive())
    assert first.popen.returncode == 0


def test_the_traffic_of_an_old_process_is_counted_once_and_stays(m):
    def counted(name):
        return h.metric(f"istio_tcp_{name}_total", destination_service_name="echo", reporter="destination")

    h = m["web"]
    talk = Talk(m["shop"], h)
    assert talk.say("one") == "one"
    first = replace(h)
    assert talk.say("two") == "two"
    talk.process.stop()
    wait_until("the first agent ends with its last connection", lambda: not first.alive())
    wait_until("the next agent has the counts", lambda: counted("connections_closed") == 1)
    assert [counted("connections_closed") for _ in range(3)] == [1, 1, 1]
    again = Talk(m["shop"], h)
    assert again.say("three") == "three"
    again.process.stop()
    wait_until("both connections are closed", lambda: counted("connections_closed") == 2)
    assert counted("connections_opened") == 1 and counted("received_bytes") >= len("two\nthree\n")


def test_a_pause_of_the_machine_during_a_change_ends_no_old_process(m):
    h = m["web"]
    talk = Talk(m["outsider"], h)
    assert talk.say("one") == "one"
    old = replace(h)
    m.wait_synced()
    old.popen.send_signal(signal.SIGSTOP)
    try:
        m.apply(STRICT.replace("STRICT", "PERMISSIVE") % {"name": "echo"}, sync=False)
        wait_until("the new agent has the rules", lambda: '"revision":%d' % m.revision() in h.page("/config_dump")[1])
        h.agent.popen.send_signal(signal.SIGSTOP)
        time.sleep(6.5)  # longer than HANDOVER_SYNC_MS
        h.agent.popen.send_signal(signal.SIGCONT)
        h.status()
    finally:
        for process in (h.agent, old):
            process.popen.send_signal(signal.SIGCONT)
    m.wait_synced()
    m.delete("peerauthentication", "echo")
    assert "has not applied the new rules" not in h.agent.text() and talk.say("two") == "two"
    talk.process.stop()


def test_a_host_is_in_sync_only_when_its_old_process_has_the_rules(m):
    h = m["web"]
    talk = Talk(m["outsider"], h)
    assert talk.say("one") == "one"
    old = replace(h)
    m.wait_synced()
    old.popen.send_signal(signal.SIGSTOP)
    try:
        m.apply(STRICT % {"name": "echo"})
        assert "has not applied the new rules in time" in h.agent.text()
    finally:
        old.popen.send_signal(signal.SIGCONT)
    wait_until("the old agent ends", lambda: not old.alive())
    m.delete("peerauthentication", "echo")

    talk = Talk(m["outsider"], h)
    assert talk.say("one") == "one"
    replace(h)
    m.apply(STRICT % {"name": "echo"})
    try:
        assert talk.say("two") != "two"
    finally:
        m.delete("peerauthentication", "echo")


def test_a_stop_also_ends_predecessors(m):
    h = m["web"]
    talk = Talk(m["outsider"], h)
    assert talk.say("one") == "one"
    old = replace(h)
    assert h.agent.stop() == 0
    assert not old.alive() and talk.say("two") != "two"
    h.start_agent()


@pytest.mark.parametrize("flags", [[], ["--replace"]], ids=["plain", "replace"])
def test_an_agent_waits_for_one_that_is_stopping(m, flags):
    h, old = m["web"], m["web"].agent
    talk = Talk(m["outsider"], h)  # keeps the old one draining
    assert talk.say("one") == "one"
    logged = len(old.text())
    old.popen.terminate()
    wait_until("it is stopping", lambda: "stopping: connections" in old.text()[logged:])
    h.start_agent(*flags, ready=False)
    assert old.popen.wait(PATIENCE) == 0
    h.wait_ready()
    m.wait_service(m["shop"], "http://web:8080/")


def test_an_agent_that_cannot_start_leaves_the_other_one_serving(m):
    h, settings = m["web"], m["web"].config / "agent.ini"
    everybody, good = Everybody(m), settings.read_text()
    typo = h.config / "services.d" / "typo.ini"
    typo.write_text("[service x]\nprt = 1\n")
    assert h.weft("agent", "run", "--replace").returncode == 4
    typo.unlink()
    h.app("other", 9999, APP, NAME="other")
    settings.write_text(good + "admin = 127.0.0.1:9999\n")  # is found out at the very last
    done = h.weft("agent", "run", "--replace")
    settings.write_text(good)
    assert done.returncode == 5 and "port 9999 is in use" in done.stderr, done
    wait_until("the one before has noticed", lambda: "going on" in h.agent.text())
    everybody.wait_for(20)
    # Its rules are its own again.
    m.apply(STRICT % {"name": "web"})
    try:
        wait_until("a rule reaches them", lambda: m["outsider"].http(f"http://{h.ip4}:8080/").status == 0)
    finally:
        m.delete("peerauthentication", "web")
        for name in ("plaintext", "plaintext, new connections"):
            everybody.loads.pop(name).stop()
    everybody.verify()


def test_a_restart_moves_a_page_between_loopback_and_all_addresses(m):
    """The listener of the old agent is in the way of the new one, and the old agent stays for its connection."""
    h, settings = m["web"], m["web"].config / "agent.ini"
    talk, good = Talk(m["outsider"], h), settings.read_text()
    assert talk.say("one") == "one"

    def answers():
        return [host.http(f"http://{ip}:15020/metrics").status for host, ip in ((h, "127.0.0.1"), (m["shop"], h.ip4))]

    try:
        settings.write_text(good + "admin = 0.0.0.0:15020\n")  # would not start after a reboot
        done = h.weft("agent", "run", "--replace")
        assert done.returncode == 5 and "port 15020 is in use" in done.stderr, done
        settings.write_text(good + "metrics = 0.0.0.0:15020\n")
        replace(h)
        assert answers() == [200, 200]
    finally:
        settings.write_text(good)
    replace(h)
    assert answers() == [200, 0] and talk.say("two") == "two"


def test_a_successor_that_ends_halfway_leaves_the_other_one_serving(m):
    h = m["web"]
    everybody = Everybody(m)
    before = h.agent.text().count("going on")
    for n, argv in enumerate(
        [(SUCCESSOR, f"{h.agent_socket}.next"), (STOPPED, binary(), "agent", "run", "--replace")], 1
    ):
        assert h.run(PYTHON, "-c", *argv).returncode == 0
        wait_until("the one before has noticed", lambda n=n: h.agent.text().count("going on") == before + n)
    everybody.wait_for(20)
    replace(h)
    everybody.wait_for(20)
    everybody.verify()


def test_a_successor_before_release_0_8_0_is_refused(m):
    h = m["web"]
    for release in ("", "release weft 0.7.0"):
        script = "import socket, sys\ns = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)\n"
        script += "s.connect(sys.argv[1])\n"
        script += "for word in filter(None, sys.argv[2:]): s.send(word.encode())\nprint(s.recv(999))"
        said = h.run(PYTHON, "-c", script, f"{h.agent_socket}.next", release, "hello replace").stdout
        assert "this older release would cut its connections" in said


def test_a_crash_after_a_handover_leaves_nothing_in_the_way(m):
    h = m["web"]
    talk = Talk(m["outsider"], h)
    assert talk.say("one") == "one"
    replace(h)
    h.agent.kill()
    h.start_agent()
    m.wait_service(m["shop"], "http://web:8080/")
    assert h.resolve("shop")[0].startswith("240.240.")


def test_without_the_flag_two_agents_are_a_conflict(m):
    done = m["web"].weft("agent", "run")
    assert (
        done.returncode == 5 and "an agent runs on this host already" in done.stderr and "--replace" in done.stderr
    ), done


# ---- by systemd ----


class OneMachine(Site):
    """web has systemd, the others need none."""

    apply_raw, start_server = Mesh.apply_raw, Mesh.start_server

    def host(self, name):
        return super().host(name) if name == "web" else Mesh.host(self, name)


@pytest.fixture(scope="module")
def unit():
    with OneMachine() as mesh:
        mesh.server()
        yield populate(mesh, mesh.host("web"))


def main_process(h):
    return int(h.run("systemctl", "show", "-P", "MainPID", "weft-agent").stdout)


def test_restarts_and_upgrades_lose_no_request(unit):
    h = unit["web"]
    everybody = Everybody(unit)
    talk = Talk(unit["outsider"], h)
    for n in range(RESTARTS):
        before = main_process(h)
        if n % 2:
            h.install(unit.package)  # the same version once more: dpkg puts a new file in the place of the old one
        else:
            h.must("systemctl", "restart", "weft-agent")
        assert main_process(h) != before
        everybody.wait_for(REQUESTS // RESTARTS // len(everybody.loads))
        assert talk.say(n) == str(n)
    assert everybody.verify() >= REQUESTS


def test_a_restart_that_fails_leaves_the_agent_serving_until_the_unit_is_stopped(unit):
    h, everybody = unit["web"], Everybody(unit)
    typo = pathlib.Path(h.config / "services.d" / "typo.ini")
    typo.write_text("[service x]\nprt = 1\n")
    assert h.run("systemctl", "restart", "weft-agent").returncode != 0
    everybody.wait_for(20)
    typo.unlink()
    wait_until("it is started again", lambda: h.agent.show("ActiveState") == "active")
    everybody.wait_for(20)
    h.must("mv /usr/bin/weft /root/weft && printf '#!/bin/sh\nexit 1\n' >/usr/bin/weft && chmod 755 /usr/bin/weft")
    assert h.run("systemctl", "restart", "weft-agent").returncode != 0
    everybody.wait_for(20)
    h.must("mv /root/weft /usr/bin/weft")
    wait_until("it is started again", lambda: h.agent.show("ActiveState") == "active")
    everybody.wait_for(20)
    everybody.verify()
    typo.write_text("[service x]\nprt = 1\n")
    assert h.run("systemctl", "restart", "weft-agent").returncode != 0
    assert unit["outsider"].http(f"http://{h.ip4}:8080/").json()["headers"]
    h.must("systemctl", "stop", "weft-agent")
    typo.unlink()
    wait_until("no agent is left", lambda: not h.run("pgrep", "-x", "weft").stdout)
    assert (
        unit["outsider"].http(f"http://{h.ip4}:8081/").status == 0
        and unit["outsider"].http(f"http://{h.ip4}:8080/").status == 200
    )
    h.start_agent()


def test_the_unit_starts_while_the_agent_of_a_failed_restart_is_stopping(unit):
    h, typo = unit["web"], pathlib.Path(unit["web"].config / "services.d" / "typo.ini")
    talk = Talk(unit["outsider"], h)  # keeps the old one draining
    assert talk.say("one") == "one"
    typo.write_text("[service x]\nprt = 1\n")
    assert h.run("systemctl", "restart", "weft-agent").returncode != 0
    h.must("systemctl", "stop", "weft-agent")
    typo.unlink()
    h.must("systemctl", "start", "weft-agent")
    unit.wait_service(unit["shop"], "http://web:8080/")


def test_a_restart_that_fails_is_a_problem_until_one_succeeds(unit):
    h = unit["web"]
    settings = h.config / "agent.ini"
    settings.write_text("[agent]\nwrokers = 1\n")
    try:
        assert h.run("systemctl", "restart", "weft-agent").returncode != 0
        wait_until("the server knows", lambda: "the new one does not start" in unit.control.weft("status").stdout)
        said = h.weft("doctor").stdout
        assert "wrokers" in said and "the new one does not start" in said and "no agent runs" not in said, said
    finally:
        settings.unlink()
    wait_until("it is started again", lambda: h.agent.show("ActiveState") == "active")
    wait_until("the problem ends", lambda: "does not start" not in unit.control.weft("status").stdout)


def test_by_hand_the_agent_of_a_unit_is_not_replaced(unit):
    done = unit["web"].weft("agent", "run", "--replace")
    assert done.returncode == 5 and "restart its unit instead" in done.stderr, done


def test_an_agent_that_hangs_when_its_successor_comes_is_killed(unit):
    def kills():  # the journal may not know the unit of a process that ends at once
        return h.must("journalctl", "--no-pager", "-o", "cat").count("hangs: killing it")

    h = unit["web"]
    typo = pathlib.Path(h.config / "services.d" / "typo.ini")
    typo.write_text("[service x]\nprt = 1\n")
    assert h.run("systemctl", "restart", "weft-agent").returncode != 0
    h.must("kill", "-STOP", h.must("pgrep", "-o", "-x", "weft").strip())  # the others come and go
    typo.unlink()
    wait_until(
        "systemd starts the next one", lambda: h.agent.show("ActiveState") == "active" and h.page("/readyz")[0] == 200
    )
    wait_until("the successor has killed it", lambda: kills() == 1)
    h.must("kill", "-STOP", h.must("pgrep", "-P", str(main_process(h)), "-x", "weft").strip())
    h.must("systemctl", "restart", "weft-agent")
    wait_until("the unit's stop has killed it", lambda: kills() == 2)
    unit.wait_service(unit["shop"], "http://web:8080/")


def test_a_stop_is_complete_and_a_killed_master_takes_the_agent_along(unit):
    h = unit["web"]
    talk = Talk(unit["outsider"], h)
    assert talk.say("one") == "one"
    h.must("systemctl", "restart", "weft-agent")
    assert talk.say("two") == "two"
    h.must("systemctl", "stop", "weft-agent")
    assert not h.run("pgrep", "-x", "weft").stdout and talk.say("three") != "three"
    h.start_agent()
    h.must("systemctl", "kill", "--kill-whom=main", "--signal=KILL", "weft-agent")
    wait_until(
        "systemd starts it again", lambda: h.agent.show("ActiveState") == "active" and h.page("/readyz")[0] == 200
    )
    assert len(h.run("pgrep", "-x", "weft").stdout.split()) == 2  # the agent and its parent
    os.kill(main_process_outside(h), signal.SIGHUP)
    wait_until("a reload reaches the agent", lambda: "services.d reloaded" in h.agent.journal())


def test_strict_ports_stay_closed_through_stop_and_reboot(unit):
    """The applications run all the time."""
    h = unit["web"]
    attempts = unit["outsider"].start("attempts", PYTHON, "-u", "-c", ATTEMPTS, h.ip4)

    def wait_for_some():
        seen = attempts.text().count("\n")
        wait_until("20 attempts", lambda: attempts.text().count("\n") >= seen + 20)

    before = len(attempts.text())  # the log is that of all attempts
    for change in ("stop", "start"):
        h.must("systemctl", change, "weft-agent")
        wait_for_some()
    h.reboot()
    h.wait_booted()
    h.wait_ready()
    wait_for_some()
    attempts.stop()
    assert "refused" in attempts.text()[before:] and "open" not in attempts.text()[before:]
    unit.wait_service(unit["shop"], "http://safe:8081/")


def test_removal_after_a_failed_restart_leaves_nothing(unit):
    h, talk = unit["web"], Talk(unit["outsider"], unit["web"])
    assert talk.say("one") == "one"
    (h.config / "services.d" / "typo.ini").write_text("[service x]\nprt = 1\n")
    assert h.run("systemctl", "restart", "weft-agent").returncode != 0
    h.must("dpkg", "--remove", "weft", seconds=300)
    assert h.must("nft", "list", "ruleset") == "" and not h.run("pgrep", "-x", "weft").stdout
    assert unit["outsider"].http(f"http://{h.ip4}:8081/").status == 200


def main_process_outside(h):
    """Its number here."""
    for status in pathlib.Path("/proc").glob("[0-9]*/status"):
        try:
            text = status.read_text()
        except OSError:
            continue
        numbers = next((line.split()[1:] for line in text.splitlines() if line.startswith("NSpid:")), [])
        if (
            len(numbers) > 1
            and int(numbers[-1]) == main_process(h)
            and os.readlink(status.parent / "ns/net") == os.readlink(f"/proc/{h.leader}/ns/net")
        ):
            return int(numbers[0])
    raise AssertionError("the agent's unit has no main process")
