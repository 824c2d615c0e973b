"""An agent does not follow a server whose database was replaced by an older copy, until weft restore."""

import shutil

import pytest
from conftest import APP
from mesh import Mesh, wait_until

URL = "http://web:8080/"
PROBLEM = "the server's database is older than this host's state"


def deny(name, path):
    return (
        f"apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {{name: {name}, namespace: default}}\n"
        f"spec: {{action: DENY, rules: [{{to: [{{operation: {{paths: [{path}]}}}}]}}]}}\n"
    )


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http")
        web.app("web", 8080, APP, NAME="web")
        web.join()
        m.wait_service(m.host("shop").join(), URL)
        yield m


@pytest.fixture
def m(mesh):
    """The database of `older` lacks the policy that denies /secret."""
    mesh.clear()
    copy_database(mesh, "older")
    mesh.apply(deny("secret", "/secret"))
    assert is_denied(mesh, "/secret")
    yield mesh
    restore(mesh)


def copy_database(m, name):
    m.server_process.stop()
    folder = m.control.dir / name
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for file in m.control.state.glob("weft.db*"):
        shutil.copy(file, folder)
    m.start_server()


def put_back(m, name):
    m.server_process.stop()
    for file in m.control.state.glob("weft.db-*"):
        file.unlink()
    for file in (m.control.dir / name).iterdir():
        shutil.copyfile(file, m.control.state / file.name)
    m.start_server()


def restore(m):
    backup = m.control.dir / "now.backup"
    backup.unlink(missing_ok=True)
    assert m.control.weft("backup", backup).returncode == 0
    m.server_process.stop()
    done = m.control.weft("restore", backup)
    assert done.returncode == 0, done.stderr
    m.start_server()
    m.wait_synced()


def is_denied(m, path):
    return m["shop"].http(URL + path[1:]).status == 403


def wait_refused(m):
    """Wait until web has refused the server's newest revision."""

    def has_refused():
        (web,) = [h for h in m.api("GET", "/v1/status")[1]["hosts"] if h["name"] == "web"]
        return "lacks revision" in web.get("refused", "") and web["wanted"] == m.revision()

    wait_until("web refuses the revision", has_refused)


def test_an_older_database_is_refused_until_it_is_restored(m):
    web, revision = m["web"], m.revision()
    put_back(m, "older")
    wait_refused(m)
    assert is_denied(m, "/secret") and web.status()["revision"] == revision
    for host in (web, m.control):
        done = host.weft("status")
        assert done.returncode == 1 and PROBLEM in done.stdout and "weft restore" in done.stdout, done

    for i in range(2):  # the same number as the agent's, then a higher one
        m.apply(deny(f"other{i}", f"/other{i}"), sync=False)
        wait_refused(m)
    assert m.revision() > revision == web.status()["revision"]
    assert is_denied(m, "/secret") and not is_denied(m, "/other0")

    restore(m)
    assert not is_denied(m, "/secret") and is_denied(m, "/other0")
    assert PROBLEM not in web.weft("status").stdout + m.control.weft("status").stdout


def test_an_agent_that_was_stopped_while_the_numbers_passed_its_own_refuses_too(m):
    web, revision = m["web"], m.revision()
    web.agent.stop()
    copy_database(m, "newer")
    put_back(m, "older")
    for i in range(2):
        m.apply(deny(f"other{i}", f"/other{i}"), sync=False)
    web.start_agent()
    wait_refused(m)
    assert m.revision() > revision == web.status()["revision"]
    wait_until("the policy is in force", lambda: is_denied(m, "/secret"))

    put_back(m, "newer")
    m.apply(deny("later", "/later"))
    assert is_denied(m, "/secret") and is_denied(m, "/later")
    assert PROBLEM not in web.weft("status").stdout


def test_a_restore_takes_agents_back_to_a_lower_revision(m):
    revision = m.revision()
    put_back(m, "older")
    restore(m)
    assert m["web"].status()["revision"] < revision and not is_denied(m, "/secret")


def test_an_agent_does_not_return_to_the_epoch_before_a_restore(m):
    web = m["web"]
    restore(m)
    put_back(m, "older")
    for _ in range(2):  # the second time, it knows from its files
        wait_until("web refuses", lambda: "from before a restore or recovery" in web.weft("status").stdout)
        assert "weft join NEW-TOKEN --again" in web.weft("doctor").stdout
        wait_until("the policy is in force", lambda: is_denied(m, "/secret"))
        web.agent.stop()
        web.start_agent()
    restore(m)
    assert not is_denied(m, "/secret")


def test_a_host_is_told_that_a_restored_server_has_a_former_root():
    with Mesh() as m:
        control, host = m.server(), m.host("web").join()
        assert control.weft("backup", "old.backup").returncode == 0
        assert control.weft("ca", "rotate", "--root", "--wait").returncode == 0
        roots = host.state / "agent" / "roots.pem"
        wait_until("the old root is dropped", lambda: roots.read_text().count("BEGIN") == 1)
        m.server_process.stop()
        assert "the backup has another root" in control.weft("restore", "old.backup").stdout
        m.start_server()
        done = host.weft("join", m.token())
        assert done.returncode == 5 and "no longer trusts the root" in done.stderr, done
        assert host.weft("join", m.token(), "--name", "web", "--again").returncode == 0
        host.agent.stop()
        host.start_agent()
        wait_until("it is connected", lambda: host.status()["link"]["connected"])
