"""The harness itself: what a failed test leaves behind, and how the next test starts."""

import json
import os
import pathlib
import re
import subprocess

import pytest
from mesh import APP, PYTHON, ROOT, Mesh

FAILING = """
import signal, machine, pytest
from faults import Lone
from fixtures.standalone import Edge
from mesh import Mesh

@pytest.fixture(scope="module")
def shared():
    with Mesh(capture="nftables") as m:
        m.server()
        yield m
        assert "web" not in m.hosts

def test_shared(shared):
    shared.host("web").service("web", 8080).join()
    assert False

@pytest.mark.sequential
def test_same_mesh(shared):
    assert "web" in shared.hosts

def test_new_mesh(shared):
    assert "web" not in shared.hosts
    shared.is_used = True

def test_no_further_mesh(shared):
    assert shared.is_used

def test_closed():
    with Mesh() as m:
        m.server()
    assert False

@pytest.fixture
def stopped():
    with Lone() as s:
        s.init()
        s.start().process.send_signal(signal.SIGSTOP)
        pytest.fail("no fixture")

def test_setup(stopped):
    pass

def test_standalone(tmp_path):
    edge = Edge(tmp_path).start()
    try:
        assert False
    finally:
        edge.stop()

def test_guest():
    with machine.Site(installs=False) as m:
        for name in ("off", "on"):
            m.host(name).must(f"logger marker-{name} && journalctl --sync")
        m["off"].power_off()
        assert False
"""


@pytest.fixture(scope="module")
def output(tmp_path_factory):
    folder = tmp_path_factory.mktemp("inner")
    (folder / "test_inner.py").write_text(FAILING)
    env = {**os.environ, "PYTHONPATH": str(ROOT / "test/e2e"), "WEFT_EVIDENCE": str(folder / "evidence")}
    argv = [PYTHON, "-B", "-m", "pytest", "-q", "--tb=short", "-p", "conftest", "test_inner.py"]
    return subprocess.run(argv, cwd=folder, env=env, capture_output=True, text=True).stdout


def folder_of(output, test):
    (path,) = re.findall(rf"^failure: +evidence: (.*/test_{test}-\w+)$", output, re.M)
    return pathlib.Path(path)


def kept(output, test, pattern):
    (path,) = folder_of(output, test).glob(pattern)
    return path.read_text()


def test_one_fault_fails_one_test(output):
    failed = re.findall(r"^failure: test_inner.py::test_(\w+)", output, re.M)
    assert failed == ["shared", "closed", "setup", "standalone", "guest"] and " 3 passed" in output, output
    assert len(list(folder_of(output, "shared").parent.iterdir())) == len(failed)


def test_files_rules_and_status_are_kept(output):
    assert "assert False" in kept(output, "shared", "failure.txt")
    assert "8080" in kept(output, "shared", "*/web/etc/services.d/web.ini")
    assert kept(output, "shared", "*/web/agent.log")
    assert "table inet weft" in kept(output, "shared", "*/web/nftables.txt")
    agent = json.loads(kept(output, "shared", "*/web/agent-status.json"))
    server = json.loads(kept(output, "shared", "*/control/server-status.json"))
    assert [host["id"] for host in server["hosts"]] == [agent["id"]]
    assert "revision" in json.loads(kept(output, "standalone", "*/agent-status.json"))


def test_a_mesh_that_was_closed_before_the_failure_is_kept_only_as_evidence(output):
    logs = list(folder_of(output, "closed").glob("*/control/server.log"))
    assert len(logs) == 2  # with the shared mesh
    assert not any(pathlib.Path("/tmp", log.parts[-3]).exists() for log in logs)


def test_a_daemon_that_does_not_respond_is_noted(output):
    assert "timed out" in kept(output, "setup", "*/server-status.json")
    assert kept(output, "setup", "*/server.log")


def test_the_journals_of_guests_are_kept(output):
    assert "marker-on" in kept(output, "guest", "*/on/journal.log")
    assert "marker-off" in kept(output, "guest", "*/off/earlier-journal.log")
    assert "/on/journal.log\n" in output


def test_a_listener_is_seen_only_on_its_host_and_while_it_is_open():
    with Mesh() as m:
        host = m.host("a").app("four", 81, APP, BIND="127.0.0.1").app("six", 82, APP, BIND="::1", MODE="echo")
        assert host.listens(81) and host.listens(82) and not host.listens(83) and not m.lan.listens(81)
        assert host.http("http://127.0.0.1:81/").status == 200
        host.apps["four"].stop()
        assert not host.listens(81)
