"""A connection from before the agent leaves an entry in connection tracking, with the server as its client if the
server spoke first. A new connection from the same port is captured all the same."""

import signal

import pytest
from mesh import PYTHON, Mesh, wait_until

SERVER = r"""
import contextlib, signal, socket
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
listener = socket.create_server(("", 9000))
old = []
while len(old) < 2:
    s, peer = listener.accept()
    old += [s] if peer[1] in (40000, 40001) else []
print("open", flush=True)
signal.sigwait([signal.SIGUSR1])
for s in old:
    s.sendall(b"old")
while True:
    with contextlib.suppress(OSError):
        listener.accept()[0].sendall(b"new")
"""
# One connection ends with a reset, whose entry lasts 10 s. The other ends unseen (TCP_REPAIR), and its entry stays.
CLIENT = r"""
import socket, struct, sys
def connect(port):
    s = socket.socket()
    s.settimeout(60)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.bind(("", port))
    s.connect((sys.argv[1], 9000))
    return s
reset, lost = connect(40000), connect(40001)
assert reset.recv(3) == lost.recv(3) == b"old"
reset.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
lost.setsockopt(socket.IPPROTO_TCP, 19, 1)
for s, port in (reset, 40000), (lost, 40001):
    s.close()
    print(connect(port).recv(3).decode(), flush=True)
"""


@pytest.mark.parametrize("capture", ["nftables", "iptables-nft", "iptables-legacy"])
def test_a_port_that_was_in_use_before_the_join_is_captured(capture):
    with Mesh(capture=capture) as m:
        m.server()
        db, caller = m.host("db").service("db", 9000, protocol="tcp"), m.host("caller")
        server = db.start("db", PYTHON, "-c", SERVER)
        wait_until("it listens", lambda: db.run("ss", "-Hltn", "sport = :9000").stdout)
        client = caller.start("client", PYTHON, "-c", CLIENT, db.ip4)
        wait_until("both are open", server.text)
        db.join()
        caller.join(services="db")

        def is_captured():
            caller.run(PYTHON, "-c", f"import socket; socket.create_connection(('{db.ip4}', 9000))")
            return caller.metric("weft_upstream_connects_total") > 0

        wait_until("new connections are captured", is_captured)
        server.popen.send_signal(signal.SIGUSR1)
        wait_until("the client has ended", lambda: not client.alive(), 150)
        assert client.text() == "new\nnew\n", client.text()
        for port in 40000, 40001:
            wait_until(
                f"port {port} passed the agent", lambda: f"{caller.ip4}:{port} " in caller.access_log.read_text()
            )
