"""What scripts for maintenance rely on: draining a last instance, undraining beside a program that is down, and the
report of a broken instance."""

import os
import pty

import pytest
from fixtures.hand_over import replace
from mesh import APP, PATIENCE, Mesh, binary, wait_until

REFUSED, TIMED_OUT = 5, 8
DRAINS = (("web", "drain web"), ("control", "host drain web web"))


@pytest.fixture(scope="module")
def m():
    with Mesh() as m:
        m.server()
        web = m.host("web").app("web", 8080, APP).app("sick", 8082, APP, ALWAYS="/status/500")
        web.service("web", 8080, protocol="http").service("stopped", 8081)
        web.service("sick", 8082, check="http /", check_interval="100ms", check_closes_connections="true").join()
        m.wait_service(web, "http://web:8080/")
        wait_until("its check fails", lambda: web.metric("weft_health_checks_total", result="failed") > 3)
        yield m


def drain(m, where, line, typed=None):
    """Return the exit code and the messages, and undo the drain. With `typed`, the command has a terminal."""
    wait_until("it serves", lambda: "(not used)" not in m.control.weft("get", "endpoints", "web").stdout)
    ours, theirs = pty.openpty()
    os.write(ours, typed or b"")
    with open(os.devnull) as nothing:
        stdin = nothing if typed is None else theirs
        command = m[where].start("drain", binary(), *line.split(), "--no-wait", stdin=stdin)
        code = command.popen.wait(PATIENCE)
    os.close(ours)
    os.close(theirs)
    if code == 0:
        wait_until("it is out of use", lambda: "(not used)" in m.control.weft("get", "endpoints", "web").stdout)
    assert (m["web"].weft("undrain", "web").returncode == 0) == (code == 0)
    return code, command.text()


def test_an_instance_that_fails_a_check_without_a_role_is_unhealthy(m):
    web = m["web"]
    assert web.metric("weft_service_healthy", service="sick") == 0 and web.metric("weft_problems") > 0
    assert "default/sick is unhealthy" in web.weft("status").stdout
    wait_until("the server knows", lambda: "default/sick is unhealthy" in m.control.weft("status").stdout)
    assert "standby" not in m.control.weft("get", "endpoints").stdout + web.weft("status").stdout


@pytest.mark.parametrize("where, line", [("web", "undrain --all"), ("control", "host undrain web")])
def test_undrain_waits_only_for_programs_that_were_up(m, where, line):
    web = m["web"]
    assert web.weft("drain", "--all", "--no-wait").returncode == 0
    web.apps["web"].stop()
    if where == "web":  # as after a reboot, and a script that drains twice
        web.agent.stop()
        web.start_agent(ready=False)
        wait_until("it drains again", lambda: web.weft("drain", "--all", "--no-wait").returncode == 0)
        done = web.weft(*line.split(), "--timeout", "1s")
        assert done.returncode == TIMED_OUT and "default/stopped was down before the drain" in done.stderr, done
        web.app("web", 8080, APP)
        assert web.weft("drain", "--all", "--no-wait").returncode == 0
        web.apps["web"].stop()
    wait_until("the server knows", lambda: m.api("GET", "/v1/hosts/web")[1].get("drains"))
    web.app("web", 8080, APP)
    done = m[where].weft(*line.split())
    assert done.returncode == 0 and "default/web was down" not in done.stderr, done
    assert web.http("http://web:8080/").status == 200


@pytest.mark.parametrize("where, line", DRAINS)
def test_a_last_instance_is_drained_with_a_warning_unless_it_is_to_be_kept(m, where, line):
    code, said = drain(m, where, line, typed=b"")
    assert code == 0 and "warning: no other host serves default/web" in said
    code, said = drain(m, where, line + " --keep-last", typed=b"y\n")
    assert code == REFUSED and "--keep-last keeps the last instance" in said
    assert drain(m, where, line + " --keep-last --force")[0] == 2
    assert drain(m, where, line + " --force")[0] == 0


@pytest.mark.parametrize("how", ["reload", "restart"])
def test_a_drain_ends_with_its_service(m, how):
    web = m["web"].service("moved", 8083, protocol="http").app(f"moved-{how}", 8083, APP)

    def drain_and_remove():
        web.weft("agent", "reload").check_returncode()
        web.weft("drain", "moved", "--force").check_returncode()
        (web.config / "services.d/moved.ini").unlink()
        if how == "reload":
            web.weft("agent", "reload").check_returncode()
        else:
            replace(web)
            web.settle()

    drain_and_remove()
    assert "moved is drained" not in web.weft("status").stdout
    web.service("moved", 8083, protocol="http").weft("agent", "reload").check_returncode()
    m.wait_service(web, "http://moved:8083/")
    drain_and_remove()
    assert [web.weft("undrain", "moved").returncode == 0 for _ in range(2)] == [True, False]  # as scripts for 0.8.0 do
    web.apps[f"moved-{how}"].stop()
