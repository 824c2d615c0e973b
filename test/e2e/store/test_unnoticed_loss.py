"""A server that has gone back lets no revoked party in while its hosts have yet to tell it so."""

import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor, TimeoutError

import pytest
from clocks import Clock
from conftest import APP
from mesh import Mesh, wait_until
from sites import must

DEAD_PORT = """table inet dead {
    chain input { type filter hook input priority -300; tcp dport %(port)s %(answer)s; }
    chain output { type filter hook output priority -300; tcp sport %(port)s tcp flags & rst == 0 drop; }
}
"""


@pytest.fixture
def m():
    with Mesh() as mesh:
        mesh.server()
        yield mesh


def make_copies(m):
    must(m.control.weft("backup", "older.backup"))
    m.server_process.stop()
    shutil.copytree(m.control.state, m.control.dir / "older")
    m.start_server()
    m.wait_synced()


def go_back(m, way, env=None):
    """The server has stopped."""
    shutil.rmtree(m.control.state)
    if way == "snapshot":
        shutil.copytree(m.control.dir / "older", m.control.state)
    else:
        must(m.control.weft("restore", "older.backup"))
    m.start_server(env)


def stamp(host):
    return host.state / "agent" / "stamp.json"


def revoke(m, witness, *words):
    before = stamp(witness).read_text()
    must(m.control.weft(*words))
    wait_until("the agent has heard of it", lambda: stamp(witness).read_text() != before)


def service_certificates(host):
    return {path.read_text() for path in (host.state / "agent").rglob("*.crt") if path.name != "host.crt"}


def serving(m, name):
    host = m.host(name).service(name, 8080, protocol="http")
    host.app(name, 8080, APP, NAME=name)
    return host.join()


def problems(m):
    return " ".join(m.api("GET", "/v1/status")[1]["problems"])


def expect_refusal_after_report(laptop, token, host):
    with ThreadPoolExecutor(1) as threads:
        call = threads.submit(laptop.weft, "get", "hosts", env={"WEFT_TOKEN": token})
        with pytest.raises(TimeoutError):
            call.result(1)
        host.start_agent()
        assert "has lost revocations" in call.result().stderr


@pytest.mark.parametrize("was_removed", [True, False], ids=["removed", "member"])
def test_after_a_restore_expired_certificates_of_services_are_replaced_only_if_no_removal_is_lost(m, was_removed):
    shop, web = m.host("shop").join(), serving(m, "web")
    m.wait_service(shop, "http://web:8080/")
    make_copies(m)
    if was_removed:
        revoke(m, shop, "host", "remove", "web")
    m.server_process.stop()
    shop.agent.stop()
    web.agent.stop()
    expired, clock = service_certificates(web), Clock(m.dir)
    clock.set_wall(hours=240)
    go_back(m, "restore", clock.env)

    web.start_agent(ready=False, env=clock.env)
    wait_until("it is refused", lambda: "may have lost its removal" in web.agent.text(), 60)
    wait_until("the server says why", lambda: "waits for a report of shop" in problems(m))
    shop.start_agent(ready=False, env=clock.env)
    if was_removed:
        wait_until("the server knows", lambda: "repeat the revocations" in problems(m))
        before = len(web.agent.text())
        wait_until("it is still refused", lambda: "may have lost its removal" in web.agent.text()[before:])
        assert expired and service_certificates(web) == expired
    else:
        m.wait_service(shop, "http://web:8080/", 60)
        assert "behind" not in problems(m)


def test_after_a_snapshot_a_removed_host_gets_no_certificate_before_the_others_have_reported(m):
    shop, web = m.host("shop").join(), serving(m, "web")
    make_copies(m)
    revoke(m, shop, "host", "remove", "web")
    m.server_process.stop()
    shop.agent.stop()
    web.agent.stop()
    clock = Clock(m.dir)
    clock.set_wall(hours=240)
    m.start_server(clock.env)
    shop.start_agent(ready=False, env=clock.env)
    wait_until("only this host has new certificates", lambda: shop.status()["link"]["connected"], 60)
    m.server_process.stop()
    shop.agent.stop()
    go_back(m, "snapshot", clock.env)
    web.start_agent(ready=False, env=clock.env)
    wait_until("it asks", lambda: "15012" in must(web.run("ss", "-Htn")))
    shop.start_agent(ready=False, env=clock.env)
    wait_until("it is refused", lambda: "replaces no expired certificate" in web.agent.text())
    assert "host came back host=web" not in m.server_process.text()


def test_a_mesh_that_was_off_for_weeks_serves_although_a_host_stays_away(m):
    shop, web, spare = m.host("shop").join(), serving(m, "web"), m.host("spare").join()
    m.wait_service(shop, "http://web:8080/")
    shop.agent.stop()
    web.agent.stop()
    wait_until("the server knows", lambda: m.server_process.text().count("(it stopped)") == 2)
    m.server_process.stop()
    spare.agent.stop()
    clock = Clock(m.dir)
    clock.set_wall(hours=240)
    m.start_server(clock.env)
    for host in shop, web:
        host.start_agent(ready=False, env=clock.env)
    m.wait_service(shop, "http://web:8080/", 60)
    wait_until("it goes on by itself", lambda: "behind" not in problems(m), 60)


def test_a_snapshot_of_a_stopped_mesh_takes_no_token_before_a_host_has_reported(m):
    web, laptop = m.host("web").join(), m.host("laptop")
    ann = must(m.control.weft("operator", "create", "ann", "--role", "admin")).split()[0]
    web.agent.stop()
    wait_until("the server knows", lambda: "(it stopped)" in m.server_process.text())
    m.server_process.stop()
    shutil.copytree(m.control.state, m.control.dir / "older")
    m.start_server()
    web.start_agent()
    m.wait_synced()
    revoke(m, web, "operator", "revoke", "ann")
    m.server_process.stop()
    web.agent.stop()
    go_back(m, "snapshot")
    expect_refusal_after_report(laptop, ann, web)


@pytest.mark.parametrize("answer", ["drop", "reject with tcp reset"], ids=["silent", "reset"])
def test_a_server_that_resumes_with_its_memory_takes_no_token_before_a_host_has_reported(m, answer):
    web, laptop = m.host("web").join(), m.host("laptop")
    ann, bob = (must(m.control.weft("operator", "create", n, "--role", "admin")).split()[0] for n in ("ann", "bob"))
    must(laptop.weft("get", "hosts", env={"WEFT_TOKEN": bob}))
    make_copies(m)
    older = stamp(web).read_text()
    revoke(m, web, "operator", "revoke", "ann")
    newer = stamp(web).read_text()
    m.server_process.stop()
    web.agent.kill()

    # The server as it was at the snapshot, with a session that the host has since given up.
    stamp(web).write_text(older)
    go_back(m, "snapshot")
    web.start_agent()
    m.wait_synced()
    must(laptop.weft("get", "hosts", env={"WEFT_TOKEN": ann}))
    port = re.search(r":(\d+) ", must(web.run("ss", "-Htn", "state", "established", "dport", "15012")))[1]
    must(web.run("nft", "-f", "-", text=DEAD_PORT % {"port": port, "answer": answer}))
    web.agent.kill()
    stamp(web).write_text(newer)
    time.sleep(1)  # the server trusts its last probe for half of that
    expect_refusal_after_report(laptop, ann, web)
