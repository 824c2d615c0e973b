"""Connections that were open before their host joined: they last, are shown before mutual TLS is required, and then end
on both sides."""

import re
import signal

import pytest
from conftest import APP
from fixtures.echo import CLIENT, SERVER
from mesh import PYTHON, ROOT, Mesh, wait_until

CALLERS = """
import sys, threading, urllib.request

def call():
    while True:
        try:
            urllib.request.urlopen(sys.argv[1]).read()
            print("ok", flush=True)
        except OSError as e:
            print("failed", e, flush=True)

for _ in range(8):
    threading.Thread(target=call).start()
"""


@pytest.fixture
def m():
    with Mesh() as mesh:
        mesh.server()
        yield mesh


def test_old_connections_are_reported_and_closed_on_both_sides(m):
    db, shop = m.host("db"), m.host("shop")
    server = db.start("server", PYTHON, "-c", SERVER)
    wait_until("the server listens", lambda: db.listens(7000))
    client = shop.start("client", PYTHON, "-uc", CLIENT, db.ip4, stdin=-1, stdout=-1).popen

    def ask():
        client.stdin.write(b"x\n")
        client.stdin.flush()
        return client.stdout.readline()

    assert ask() == b"echo\n"
    db.service("db", 7000, protocol="tcp").join()
    shop.join()
    assert ask() == b"echo\n"

    def reported():
        done = m.control.weft("secure", "--check")
        return done if done.returncode == 1 else None

    listed = wait_until("they are listed", reported).stdout
    assert shop.ip4 in listed and "2 open connections closed" in listed, listed

    assert "closes 2 open plaintext connections" in m.apply(ROOT / "docs/examples/strict.yaml").stdout
    wait_until("the server hears of both", lambda: server.text().count("reset") == 2)
    assert ask() in (b"closed\n", b"reset\n")
    wait_until("nobody is listed", lambda: m.control.weft("secure", "--check").returncode == 0)


def test_new_connections_are_never_mistaken_for_old_ones(m):
    """Each change of the ports looks for old ones among thousands that come and go."""
    web, shop = m.host("web").app("web", 8080, APP, NAME="web"), m.host("shop")
    web.service("web", 8080, protocol="tcp").join()
    shop.join()
    m.apply(ROOT / "docs/examples/strict.yaml")
    callers = shop.start("callers", PYTHON, "-c", CALLERS, f"http://{web.ip4}:8080/")
    for n in range(20):
        before = callers.text().count("ok")
        web.service("other", 9000 + n, protocol="tcp").agent.popen.send_signal(signal.SIGHUP)
        wait_until("more calls are answered", lambda before=before: callers.text().count("ok") > before + 50)
    assert "failed" not in callers.text(), re.findall("failed.*", callers.text())[:10]
