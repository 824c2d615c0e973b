"""A command returns when its change is in force, saved and known to the callers, or says what it waits for."""

import contextlib
import os
import signal

import pytest
from fixtures.documents import STRICT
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


def test_a_command_waits_for_the_first_health_check(m):
    keys = "port=8080", "protocol=http", "check=http /delay/1", "check_timeout=8s"
    done = m["web"].weft("service", "add", "checked", *keys)
    assert done.returncode == 0, done.stderr
    assert m["shop"].http("http://checked:8080/").status == 200
    must(m["web"], "service remove checked")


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


def test_apply_waits_until_the_change_is_saved_and_names_a_host_that_cannot_save(m):
    saved = m["web"].state / "agent" / "state.json"
    (m.control.dir / "strict.yaml").write_text(STRICT)
    must(m["web"], "service add kept port=8080")
    must(m.control, "apply --wait -f strict.yaml")
    assert "STRICT" in saved.read_text()
    saved.unlink()
    saved.mkdir()
    assert "host web cannot write" in must(m.control, "delete --wait -f strict.yaml")
    assert "cannot be saved" in must(m["web"], "service remove kept")
    saved.rmdir()
    assert "warning" not in must(m["web"], "agent reload")


@pytest.mark.parametrize(
    ("command", "matters"),
    [
        ("ip link add one type veth peer name two && ip link set one up && ip link set two up", False),
        ("ip address change {ip}/24 dev eth0 valid_lft 9000 preferred_lft 9000", False),
        ("ip address add 10.78.0.1/24 dev eth0", True),
        ("ip rule add from 10.79.0.0/24 table 7 priority 900", True),
        ("echo 1 >/proc/sys/net/ipv4/conf/eth0/proxy_arp", True),
        ("nft add table inet other", True),
    ],
)
def test_only_an_event_that_matters_causes_a_self_test(m, command, matters):
    shop = m["shop"]
    shop.page("/capture/test", "POST")  # the periodic one is then a minute away
    runs = shop.settle().status()["captureTest"]["runs"]
    assert shop.run(command.format(ip=shop.ip4)).returncode == 0
    assert (shop.settle().status()["captureTest"]["runs"] > runs) == matters


def test_the_page_refuses_bad_requests(m):
    assert m["web"].page("/settle")[0] == 405
    assert m["web"].page("/settle?generation=x", "POST")[0] == 400
