"""A command on a host returns when its change is in force, saved and known to the callers, or says what it waits for."""

import contextlib
import os
import signal

import pytest
from mesh import APP, Mesh, binary, wait_until


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("web").app("web", 8080, APP).join()
        mesh.host("shop").join()
        yield mesh


@contextlib.contextmanager
def paused(process):
    os.kill(process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(process.pid, signal.SIGCONT)


def must(host, command):
    done = host.weft(*command.split())
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_the_first_call_after_a_command_meets_its_change(m):
    web, shop = m["web"], m["shop"]
    for name in "one", "two", "one":
        assert "warning" not in must(web, f"service add {name} port=8080 protocol=http")
        assert f"service/default/{name}." in (web.state / "agent" / "state.json").read_text()
        assert shop.http(f"http://{name}:8080/").status == 200
        assert "warning" not in must(web, f"service remove {name}")
        assert web.ip4 not in shop.page("/clusters")[1]


def test_a_command_waits_for_a_caller_and_names_one_that_hangs(m):
    with paused(m["shop"].agent):
        said = must(m["web"], "service add late port=8080")
    assert "weft: waiting for " in said and "host shop has not confirmed" in said
    m.wait_synced()
    assert "warning" not in must(m["web"], "service remove late")


def test_a_restarted_server_waits_for_the_callers_to_come_back(m):
    web = m["web"]
    with paused(m["shop"].agent):
        m.server_process.stop()
        assert "no server has confirmed" in must(web, "agent reload")
        m.start_server()
        wait_until("web is connected", lambda: web.status()["link"]["connected"])
        command = web.start("reload", binary(), "agent", "reload")
        wait_until("the command says so", lambda: "waiting for the other hosts" in command.text())
        status = web.status()
        assert status["settled"] < status["generation"]
    assert command.popen.wait() == 0
    assert m["shop"].status()["link"]["connected"]


def test_the_page_refuses_bad_requests(m):
    assert m["web"].page("/settle")[0] == 405
    assert m["web"].page("/settle?generation=x", "POST")[0] == 400
