"""A host that was ejected is refused by all others: at once, after their restarts, and by a server that was
restored."""

import json
import time

import pytest
from conftest import APP
from fixtures.documents import STRICT
from fixtures.echo import ECHO, TALK
from mesh import PYTHON, Mesh, wait_until


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        web = mesh.host("web").service("web", 8080, protocol="http").service("echo", 7000, protocol="tcp")
        web.app("web", 8080, APP, NAME="web")
        web.start("echo", PYTHON, "-c", ECHO)
        web.join()
        mesh.apply(STRICT)
        yield mesh


def member(m, name):
    h = m.host(name).service(name, 8080, protocol="http").app(name, 8080, APP, NAME=name)
    h.join()
    m.wait_service(h, "http://web:8080/")
    m.wait_service(m["web"], f"http://{name}:8080/")
    return h


def refused(h):
    return h.http("http://web:8080/").status == 503


def test_open_connections_end_and_certificates_are_refused_also_after_a_restart(m):
    thief, web = member(m, "thief"), m["web"]
    talk = thief.start("talk", PYTHON, "-c", TALK)
    wait_until("it talks", lambda: "echo" in talk.text())
    before = web.agent
    web.start_agent("--replace")  # the connection stays with the agent before
    wait_until("it has taken over", lambda: "took over from the agent" in web.agent.text())
    assert before.alive() and "closed" not in talk.text()
    began = time.time()
    done = m.control.weft("host", "eject", "thief")
    assert done.returncode == 0, done.stderr
    wait_until("the connection is closed", lambda: "closed" in talk.text())
    print(f"closed after {float(talk.text().split()[-1]) - began:.2f} s")
    assert refused(thief)
    m.server_process.stop()
    web.agent.stop()
    web.start_agent()
    assert refused(thief)
    thief.agent.stop()
    m.start_server()


def test_an_agent_with_a_damaged_list_serves_nobody_until_a_server_answers(m):
    thief, friend, web = member(m, "thief5"), member(m, "friend5"), m["web"]
    saved = web.state / "agent" / "ejected.json"
    assert m.control.weft("host", "eject", "thief5").returncode == 0
    wait_until("the agent knows", lambda: saved.exists() and "thief5" in saved.read_text())
    m.server_process.stop()
    for _ in range(2):  # the first start mends the file
        web.agent.stop()
        if "thief5" in saved.read_text():
            saved.write_text("damaged")
        web.start_agent()
        assert thief.http("http://web:8080/", timeout=1).status != 200
    m.start_server()
    m.wait_service(friend, "http://web:8080/")
    assert refused(thief)
    thief.agent.stop()


def test_a_restored_server_hears_of_it_from_agents(m):
    thief, web = member(m, "thief2"), m["web"]
    backup = m.control.dir / "before.backup"
    assert m.control.weft("backup", backup).returncode == 0
    assert m.control.weft("host", "eject", "thief2").returncode == 0
    ident = json.loads((thief.state / "agent" / "agent.json").read_text())["hostId"]
    wait_until("the agent knows", lambda: ident in (web.state / "agent" / "ejected.json").read_text())
    later = m.host("later").join()
    wait_until("it has its membership", lambda: (later.state / "agent" / "membership.json").exists())
    m.server_process.stop()
    (m.control.state / "weft.db").unlink()  # as on a new machine: what was there is lost
    done = m.control.weft("restore", backup)
    assert done.returncode == 0, done.stderr
    m.start_server()
    wait_until(
        "it is ejected again",
        lambda: any(h["name"] == "thief2" and h["state"] == "ejected" for h in m.api("GET", "/v1/hosts")[1]["items"]),
    )
    assert refused(thief)
    wait_until("the one that joined after the backup is a member", lambda: later.status()["link"]["connected"])


def test_other_programs_accept_the_crl(m):
    bundle, own = m.control.dir / "thief3.bundle", m.control.dir / "thief3.crt"
    assert m.control.weft("host", "bundle", "thief3", bundle, "--address", "10.77.0.99").returncode == 0
    own.write_text(json.loads(bundle.read_text())["certificate"])
    issuer, crl = m.control.state / "ca" / "issuer.crt", m.control.dir / "mesh.crl"

    def verify():
        done = m.control.weft("host", "crl")
        assert done.returncode == 0, done.stderr
        crl.write_text(done.stdout)
        return m.control.run(
            "openssl", "verify", "-crl_check", "-partial_chain", "-CAfile", issuer, "-CRLfile", crl, own
        )

    done = verify()
    assert done.returncode == 0, done
    assert m.control.weft("host", "eject", "thief3").returncode == 0
    assert "certificate revoked" in verify().stderr


def test_a_restore_undoes_neither_joins_nor_ejections_nor_the_use_of_tokens(m):
    """No agent can report the ejection, so the server reads it from the replaced database."""
    token, backup = m.token(uses=1), m.control.dir / "tokens.backup"
    assert (
        m.control.weft("host", "bundle", "gone", m.control.dir / "gone.bundle", "--address", "10.77.0.98").returncode
        == 0
    )
    assert m.control.weft("backup", backup).returncode == 0
    m.host("first").join(token, start=False)
    assert m.control.weft("host", "eject", "gone").returncode == 0
    m.server_process.stop()
    done = m.control.weft("restore", backup)
    assert done.returncode == 0 and "1 host(s) after the backup was made: they stay out" in done.stdout, done
    assert "1 host(s) after the backup was made: they stay members" in done.stdout
    m.start_server()
    states = {h["name"]: h["state"] for h in m.api("GET", "/v1/hosts")[1]["items"]}
    assert (states["gone"], states["first"]) == ("ejected", "active")
    m["first"].start_agent()
    done = m.host("second").weft("join", "--name", "second", token)
    assert done.returncode == 6 and "used already" in done.stderr, done
