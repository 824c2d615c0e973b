"""A dry run judges the calls that no agent has made and those that have not ended, or says that it is incomplete."""

import json

import pytest
from fixtures.certificates import authority, leaf
from fixtures.documents import STRICT
from mesh import APP, PYTHON, Mesh, wait_until

# Answers with a head, and never ends the response.
ENDLESS = r"""
import socket
server, kept = socket.create_server(("", 8081)), []
while True:
    kept.append(server.accept()[0])
    if b"websocket" in kept[-1].recv(9000):
        kept[-1].sendall(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
    else:
        kept[-1].sendall(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n")
"""
CALLER = r"""
import signal, socket
kept = [socket.create_connection(("feed", 8081)) for _ in range(2)]
kept[0].sendall(b"GET /events HTTP/1.1\r\nhost: feed\r\n\r\n")
kept[1].sendall(b"GET /socket HTTP/1.1\r\nhost: feed\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
signal.pause()
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        web = mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP)
        web.service("feed", 8081, protocol="http").app("feed", 8081, "-c", ENDLESS).join()
        mesh.wait_service(mesh.host("shop").service("shop", 8000).join(), "http://web:8080/")
        yield mesh


def dry_run(m, app, principal, *flags):
    """Try a policy that admits one principal."""
    spec = {"selector": {"matchLabels": {"app": app}}, "rules": [{"from": [{"source": {"principals": [principal]}}]}]}
    head = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": "one"}}
    return m.control.weft("apply", "-f", "-", "--dry-run", *flags, text=json.dumps(head | {"spec": spec})).stdout


def refused(m, app, principal, member):
    return sorted(call[member] for call in json.loads(dry_run(m, app, principal, "-o", "json"))["calls"]["affected"])


def test_open_streams_and_websockets_are_judged(m):
    m["shop"].start("caller", PYTHON, "-c", CALLER)
    wait_until("both are listed", lambda: refused(m, "feed", "nobody", "path") == ["/events", "/socket"], every=0.5)
    assert refused(m, "feed", "cluster.local/ns/default/sa/shop", "path") == []


def test_callers_of_another_authority_are_judged_by_their_identities(m, tmp_path):
    authority(tmp_path)
    trusted = {"caCertificates": [{"pem": (tmp_path / "ca.pem").read_text(), "trustDomains": ["example.org"]}]}
    metadata = {"name": "default", "namespace": "istio-system"}
    m.apply(
        json.dumps(
            {"apiVersion": "mesh.istio.io/v1alpha1", "kind": "MeshConfig", "metadata": metadata, "spec": trusted}
        )
    )
    m.apply(STRICT)
    for name in ("billing", "stock"):
        leaf(tmp_path, name, f"URI:spiffe://example.org/{name}", m.dir)
        keys = "--cert", m.dir / f"{name}.crt", "--key", m.dir / f"{name}.key"
        done = m.lan.curl("-kf", "--http1.1", *keys, f"https://{m['web'].ip4}:8080/")
        assert done.returncode == 0, done.stderr
    wanted = ["shop", "spiffe://example.org/stock at web"]
    wait_until("the others are listed", lambda: refused(m, "web", "example.org/billing", "caller") == wanted, every=0.2)
    assert m.control.weft("allow", "spiffe://example.org/stock", "web", "--dry-run").returncode == 0


def test_a_host_that_is_away_or_has_restarted_makes_it_incomplete(m):
    assert "incomplete" not in dry_run(m, "other", "nobody")
    m.host("away").join().agent.stop()
    said = dry_run(m, "other", "nobody")
    assert "0 affected (incomplete" in said and "away" in said.split("may be missing")[1]
    m["away"].start_agent()
    m.wait_synced()
    assert "away" in dry_run(m, "other", "nobody").split("may be missing")[1]
