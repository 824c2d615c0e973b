"""The certificates of a removed host, and those of a revoked grant, are refused until the right is given back."""


import pytest
from clocks import Clock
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
    """A host with one service, as which its programs call."""
    h = m.host(name).service(name, 8080, protocol="http").join(services=name)
    m.wait_service(h, "http://web:8080/")
    return h


def host(m, *words, code=0):
    done = m.control.weft("host", *words)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def cut_off(h):
    """The host does not learn of changes, as one that ignores them."""
    done = h.run(
        "nft add table inet cut; nft add chain inet cut out '{ type filter hook output priority -300; }'; "
        "nft add rule inet cut out tcp dport 15012 reject with tcp reset; ss -K dport = :15012"
    )
    assert done.returncode == 0, done


def is_refused(h):
    return h.http("http://web:8080/").status == 503


def hosts(m):
    return {h["name"]: h for h in m.api("GET", "/v1/hosts")[1]["items"]}


def is_in_crl(m, h, file):
    crl = m.control.dir / "mesh.crl"
    crl.write_text(host(m, "crl"))
    serial = m.control.run("openssl", "x509", "-noout", "-serial", "-in", h.state / "agent" / file).stdout
    return serial.strip().split("=")[1] in m.control.run("openssl", "crl", "-noout", "-text", "-in", crl).stdout


def test_a_revoked_grant_ends_connections_and_a_new_grant_works_at_once(m):
    shop = member(m, "shop")
    talk = shop.start("talk", PYTHON, "-c", TALK)
    wait_until("it talks", lambda: "echo" in talk.text())
    cut_off(shop)
    host(m, "revoke", "shop", "shop")
    wait_until("the connection is closed", lambda: "closed" in talk.text())
    assert is_refused(shop)
    assert is_in_crl(m, shop, "svid-default.shop.crt") and not is_in_crl(m, shop, "callers.crt")
    host(m, "grant", "shop", "shop")
    m.wait_service(shop, "http://web:8080/")
    assert not is_in_crl(m, shop, "svid-default.shop.crt")


def test_other_services_of_the_host_go_on(m):
    both = m.host("both").service("one", 8080, protocol="http").service("two", 8081, protocol="http")
    both.app("two", 8081, APP, NAME="two").join(services="one,two")
    m.wait_service(m["web"], "http://two:8081/")
    host(m, "revoke", "both", "one")
    wait_until("the agent knows", lambda: "default/one" in (m["web"].state / "agent" / "ejected.json").read_text())
    assert m["web"].http("http://two:8081/").status == 200
    m.wait_service(both, "http://web:8080/")


def test_a_removed_host_is_refused_by_an_agent_that_was_away_and_can_join_again(m):
    old, web = member(m, "old"), m["web"]
    web.agent.stop()
    host(m, "remove", "old")
    m.server_process.stop()
    m.start_server()
    web.start_agent()
    wait_until("it is refused", lambda: is_refused(old))
    old.agent.stop()
    (old.state / "agent" / "agent.json").unlink()
    old.join(services="old")
    m.wait_service(old, "http://web:8080/")
    host(m, "remove", "old")  # it still uses the certificate of its first membership
    wait_until("it is refused again", lambda: is_refused(old))
    host(m, "eject", "old")
    assert "ejected already" in host(m, "eject", "old", code=5)
    old.agent.stop()
    (old.state / "agent" / "agent.json").unlink()
    assert "was ejected" in old.weft("join", "--name", "old", m.token()).stderr
    (old.state / "agent" / "host.key").unlink()
    old.join(services="old")
    m.wait_service(old, "http://web:8080/")


@pytest.mark.parametrize("database", ["kept", "lost"])
def test_a_restore_gives_no_right_back(m, database):
    removed, revoked = member(m, f"removed-{database}"), member(m, f"revoked-{database}")
    backup = m.control.dir / f"{database}.backup"
    assert m.control.weft("backup", backup).returncode == 0
    cut_off(revoked)
    host(m, "remove", removed.name)
    host(m, "revoke", revoked.name, revoked.name)
    wait_until("both are refused", lambda: is_refused(removed) and is_refused(revoked))
    m.server_process.stop()
    if database == "lost":
        (m.control.state / "weft.db").unlink()
    assert m.control.weft("restore", backup).returncode == 0
    m.start_server()
    wait_until("the removal is repeated", lambda: removed.name not in hosts(m))
    wait_until("the revocation is repeated", lambda: not hosts(m)[revoked.name]["services"])
    assert hosts(m)[revoked.name]["grants"] == []
    wait_until("the agent is back", lambda: hosts(m)["web"]["connected"])
    assert is_refused(removed) and is_refused(revoked)
    if database == "lost":
        assert m.control.weft("agree").returncode == 0
    host(m, "grant", revoked.name, revoked.name)
    m.wait_service(revoked, "http://web:8080/")


def test_a_revoked_grant_covers_certificates_that_the_server_has_forgotten():
    with Mesh() as m:
        control = m.server()
        web = m.host("web").service("web", 8080, protocol="http")
        web.app("web", 8080, APP, NAME="web")
        web.join()
        m.apply(STRICT)
        named = m.host("named").service("named", 8080, protocol="http").join(services="named", start=False)
        free, hiding = (m.host(name).service(name, 8080, protocol="http") for name in ("free", "hiding"))
        for h in free, hiding:
            h.join(start=False)
        backup = control.dir / "backup"
        assert control.weft("backup", backup).returncode == 0
        for h in named, free, hiding:
            h.start_agent()
            m.wait_service(h, "http://web:8080/")
        cut_off(named)
        cut_off(hiding)
        m.server_process.stop()
        (control.state / "weft.db").unlink()
        done = control.weft("restore", backup)
        assert done.returncode == 0
        m.start_server()
        wait_until("both are back", lambda: hosts(m)["free"]["services"] and hosts(m)["web"]["connected"])
        cut_off(free)
        assert not any(map(is_refused, (named, free, hiding)))

        for name, grant in ("named", "named"), ("free", "*"), ("hiding", "*"):
            assert "restore" not in host(m, "revoke", name, grant)
        wait_until("all are refused", lambda: all(map(is_refused, (named, free, hiding))))
        for h in named, hiding:
            host(m, "grant", h.name, h.name)
            m.wait_service(h, "http://web:8080/")


def test_a_jump_of_the_clock_counts_as_a_snapshot_where_no_allow_list_fits():
    with Mesh() as m:
        clock = Clock(m.dir)
        m.host("control").env.update(clock.env)
        ini = m.server().config / "server.ini"
        m.server_process.stop()
        ini.write_text(f"{ini.read_text()}[server]\ncommon_services = {','.join(f'{n:x}' for n in range(1024))}\n")
        m.start_server()
        for name in "before", "after":
            m.host(name).join(start=False)
        host(m, "revoke", "before", "*")
        clock.set_wall(hours=1)
        assert "weft host eject after" in host(m, "revoke", "after", "*", code=5)
