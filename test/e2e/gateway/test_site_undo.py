"""A change that breaks a site, while its author, the gateway or the server goes away."""

import json
import signal

import pytest
from conftest import APP
from mesh import Mesh, UnixHTTP, binary, wait_until
from sites import must, self_signed

NAME = "www.example.com"
SITE, GOOD, BROKEN = f"/v1/sites/{NAME}", {"to": "web", "credential": "www"}, {"to": "down"}


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        m.host("edge").service("edge", None, kind="gateway", label_istio="ingressgateway").join()
        web = m.host("web").app("web", 8080, APP, NAME="web").service("web", 8080, protocol="http")
        web.service("down", 8081, protocol="http").join()
        self_signed(m.control, "www", NAME)
        must(m.control.weft("credential", "create", "www", "--cert", "www.pem", "--key", "www.key"))
        must(m.control.weft("credential", "password", "staff", "--user", "ann", text="for tests alone\n"))
        yield m


@pytest.fixture
def m(mesh):
    assert mesh.api("PUT", f"{SITE}?wait=2m", GOOD)[0] == 200
    yield mesh
    assert mesh.api("DELETE", SITE)[0] == 200


def visit(m, *flags):
    flags = ["-k", "-o", "/dev/null", "-w", "%{http_code}", "--connect-to", f"::{m['edge'].ip4}:", *flags]
    return int(m.control.curl(*flags, f"https://{NAME}/").stdout)


def break_by_api(m):
    client = UnixHTTP(m.control.socket)
    client.request("PUT", f"{SITE}?wait=2m", json.dumps(BROKEN))
    wait_until("the change is in force", lambda: visit(m) == 503)
    return client.close


def break_by_command(m):
    command = m.control.start("publish", binary(), "publish", NAME, "--to", "down")
    wait_until("the change is in force", lambda: visit(m) == 503)
    return lambda: command.stop(signal.SIGKILL)


def test_the_server_undoes_it_when_the_command_has_gone(m):
    before = m.revision()
    break_by_command(m)()
    wait_until("the site answers again", lambda: visit(m) == 200)
    undo, change = m.api("GET", "/v1/revisions?limit=2")[1]["items"]
    assert (undo["revision"], undo["who"]) == (before + 2, change["who"])


def test_a_client_that_repeats_its_request_hears_of_the_undo(m):
    break_by_api(m)()
    status, problem = m.api("PUT", f"{SITE}?wait=2m", BROKEN)
    assert status == 424, problem
    wait_until("the site answers again", lambda: visit(m) == 200)


def test_a_wait_does_not_take_the_restored_site_for_its_own(m):
    before = m.revision()
    command = m.control.start("publish", binary(), "publish", NAME, "--to", "down")
    wait_until("it is stored", lambda: m.revision() > before)
    must(m.control.weft("rollback", before))
    assert command.popen.wait(60) == 1 and f"revision {before + 2} has undone it" in command.text()
    assert "is served by" not in command.text()


def test_repeated_restrictions_do_not_prevent_the_undo(m):
    assert m.api("PUT", f"{SITE}?wait=2m", {"password": "staff", "allow": ["0.0.0.0/0"]})[0] == 200
    status, problem = m.api("PUT", f"{SITE}?wait=2m", m.api("GET", SITE)[1]["settings"] | BROKEN)
    assert (status, problem.get("undoneBy")) == (424, m.revision())
    assert (visit(m), visit(m, "-u", "ann:for tests alone")) == (401, 200)


def test_a_site_is_judged_only_when_the_gateway_has_its_revision(m):
    m["edge"].agent.popen.send_signal(signal.SIGSTOP)
    try:
        assert m.api("PUT", SITE, {"hsts": True})[0] == 200
        status, problem = m.api("PUT", f"{SITE}?wait=1ms", {"compress": True})
        assert status == 504 and "revert" not in problem["detail"]  # it did not count as working
    finally:
        m["edge"].agent.popen.send_signal(signal.SIGCONT)
    assert m.api("PUT", f"{SITE}?wait=1ms", BROKEN)[1].get("undoneBy") == m.revision()


def test_after_a_restart_status_names_the_way_back(m):
    before = m.revision()
    leave = break_by_api(m)
    m.server_process.stop()
    leave()
    m.start_server()
    wait_until("status names it", lambda: f"weft revert {before + 1}\n" in m.control.weft("status").stdout)
    assert f"the site {NAME} does not answer" in m.control.weft("status").stdout
    must(m.control.weft("revert", before + 1, "--wait"))
    assert visit(m) == 200 and "weft revert" not in m.control.weft("status").stdout


def test_only_the_change_of_a_site_is_watched(m):
    documents = must(m.control.weft("publish", NAME, "--hsts", "--dry-run", "-o", "yaml"))
    before, owned = m.revision(), f"owner=site.{NAME}&prune"
    for query in "watch=2m", "watch=2m&owner=git&prune", f"watch=soon&{owned}", f"watch=2m&{owned}&dryRun":
        assert m.api("POST", f"/v1/apply?{query}", documents)[0] == 400, query
    status, response = m.api("POST", f"/v1/apply?watch=2m&{owned}", documents)
    assert (status, response["revision"]) == (200, before + 1) and "diff" not in response["results"][0]
    assert m.api("POST", f"/v1/revisions/{before + 1}/confirm")[0] == 200
