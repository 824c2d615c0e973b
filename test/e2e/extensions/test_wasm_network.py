"""WebAssembly modules of type NETWORK, behind mutual TLS: test/wasm/tester.c does what the first word of a client
says."""

import pytest
from conftest import APP
from fixtures.wasm import engine, plugin  # noqa: F401 (a fixture)
from mesh import PYTHON, Mesh, wait_until

ECHO = "echo:9000"
BULK = """
import random, socket, threading, time
data = b"." + random.Random(1).randbytes(20 << 20)
s = socket.create_connection(("echo", 9000), 30)
threading.Thread(target=lambda: (s.sendall(data), s.shutdown(socket.SHUT_WR))).start()
time.sleep(1)  # every queue on the way fills up
print(b"".join(iter(lambda: s.recv(1 << 16), b"")) == data)
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        h = mesh.host("box").service("echo", 9000, protocol="tcp").app("echo", 9000, APP, MODE="echo")
        h.service("mail", 9001, protocol="tcp").app("mail", 9001, APP, MODE="banner")
        h.service("web", 8080, protocol="http").app("web", 8080, APP).join()
        mesh.wait_service(mesh.host("client").join(), "http://web:8080/")
        yield mesh


def module(name="tester", **more):
    return (
        plugin(type="NETWORK", match=[{"mode": "SERVER"}], **more).replace("{name: tester}", f"{{name: {name}}}")
        + "---\n"
    )


def echo(m, text, **more):
    return m["client"].tcp(ECHO, send=text, shut=True, **more)


def test_it_edits_holds_and_resumes(m, clean):
    m.apply(module())
    assert echo(m, "ping 1")["got"] == "pong 1"
    assert echo(m, "whole", size=200000)["bytes"] == 200006
    assert m["client"].tcp(ECHO, send="later", until="later")["got"] == "later"
    assert m["client"].tcp("mail:9001", first=3)["bytes"] >= 3
    wait_until("it hears of the end", lambda: "the client has closed" in m["box"].agent.text())


def test_two_modules_lose_no_byte_under_pressure(m, clean):
    m.apply(module("one") + module("two"))
    assert echo(m, "whole")["got"] == "whole!!"
    done = m["client"].run(PYTHON, "-c", BULK)
    assert done.stdout == "True\n", done.stderr
    wait_until("all is closed", lambda: m["box"].metric("weft_tunnels") == 0)


def test_it_sees_http_as_bytes(m, clean):
    m.apply(module())
    answer = m.control.http(f"http://{m['box'].ip4}:8080/", headers={"connection": "close"})
    assert (answer.status, answer.headers["content-length"]) == (200, "300000") and "x-seen" not in answer.headers
    assert m.control.curl("--http2-prior-knowledge", f"http://{m['box'].ip4}:8080/two").stdout.count("/two") == 1


def test_it_closes_and_refuses(m, clean):
    m.apply(module())
    assert echo(m, "close")["got"] == ""
    wait_until("the log says why", lambda: "extension_closed" in m["box"].access_log.read_text())
    m.apply(module(pluginConfig={"refuse": True}))
    dialled = m["box"].metric("weft_upstream_connects_total")
    assert echo(m, "ping")["got"] == ""
    assert m["box"].metric("weft_upstream_connects_total") == dialled
    wait_until("it knew the client", lambda: f"tester: {m['client'].ip4}:" in m["box"].agent.text())


def test_the_fail_strategy_holds(m, clean):
    m.apply(module("closed"))
    assert echo(m, "trap")["got"] == ""
    wait_until("the log says why", lambda: "extension_failed" in m["box"].access_log.read_text())
    m.clear()
    m.apply(module("open", failStrategy="FAIL_OPEN"))
    assert echo(m, "ping")["got"] == "pong"
    assert echo(m, "trap and go on")["got"] == "trap and go on"
    wait_until("the log says so", lambda: " FO " in m["box"].access_log.read_text())


def test_a_new_module_comes_to_see_a_connection_that_the_callers_agent_keeps(m, clean):
    assert m["client"].http("http://web:8080/").status == 200
    m.apply(module("later", pluginConfig={"refuse": True}))
    wait_until("the module refuses the calls", lambda: m["client"].http("http://web:8080/").status == 503)
