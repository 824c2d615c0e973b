"""A crash of an agent or a server leaves a line for addr2line and a problem; a stop or a restart leaves neither."""

import ctypes
import json
import pathlib
import re
import shutil
import signal
import subprocess

import pytest
from machine import Site
from mesh import APP, PATIENCE, Mesh, binary, wait_until
from servers import Servers


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        yield mesh


def output(*argv):
    return subprocess.check_output(argv, text=True)


def crashed(status):
    return dict(zip(status["problemCodes"], status["problems"], strict=True)).get("crashed", "")


def is_clean(host):
    status = host.status()
    return not crashed(status) and "killed" not in status["noteCodes"]


def abort(process, thread="weft"):
    """Returns its line. ASan has its own handler for SIGSEGV, but none for SIGABRT."""
    task = next(
        t for t in pathlib.Path(f"/proc/{process.pid}/task").iterdir() if (t / "comm").read_text().strip() == thread
    )
    ctypes.CDLL(None).tgkill(process.pid, int(task.name), signal.SIGABRT)
    assert process.popen.wait(PATIENCE) == -signal.SIGABRT
    return re.findall(r"ERROR weft-\w+ crashed .*", process.text())[-1]


def replace(host):
    old = host.agent
    before = old.text().count("took over from")
    host.agent = host.start("agent", binary(), "agent", "run", "--replace")
    wait_until("it has taken over", lambda: old.text().count("took over from") > before)
    host.wait_ready()
    return old


def test_the_symbols_name_the_frames_and_the_server_names_the_host(m, tmp_path):
    host = m.host("edge").join()
    host.wait_ready()
    output("objcopy", "--only-keep-debug", binary(), tmp_path / "weft.debug")
    build = re.search(r"Build ID: (\w+)", output("readelf", "-n", binary()))[1]
    for thread in ("weft", "weft-worker-0", "weft-dns"):
        line = abort(host.agent, thread)
        assert f"signal=SIGABRT sender=other thread={thread} " in line and f" build={build} " in line
        assert "loop_run" in output("addr2line", "-fipe", tmp_path / "weft.debug", *line.split("stack:")[1].split())
        host.start_agent()
    wait_until("the server knows", lambda: re.search("edge.* crashed 3 times", m.control.weft("status").stdout))
    assert m.control.weft("status").returncode == 1 and host.metric("weft_problems", code="crashed") == 1
    report = tmp_path / "report.tar"
    m.control.weft("report", "--host", "edge", "--file", report)
    assert line in report.read_text()


def test_a_hand_over_is_no_crash_but_that_of_a_retired_agent_is_reported(m):
    host = m.host("web").app("web", 8080, APP).service("web", 8080).join()
    host.wait_ready()
    assert host.agent.stop() == 0
    host.start_agent()
    assert "runs on this host already" in host.weft("agent", "run").stderr
    assert replace(host).popen.wait(PATIENCE) == 0 and is_clean(host)
    m.wait_service(host, "http://web:8080/")
    hold = r"exec 3<>/dev/tcp/web/8080; printf 'GET / HTTP/1.1\r\nHost: web\r\n\r\nGET /' >&3; exec cat <&3"
    client = host.start("client", "bash", "-c", hold)
    wait_until("a request is under way", lambda: "200" in client.text())
    old = replace(host)
    assert is_clean(host)
    abort(old)
    wait_until("its successor reports it", lambda: crashed(host.status()))


def test_a_kill_by_hand_is_a_note_and_one_for_lack_of_memory_a_problem(m):
    host = m.host("small").join()
    host.wait_ready()
    host.agent.kill()
    status = host.start_agent().status()
    assert "killed" in status["noteCodes"] and not crashed(status)
    host.agent.kill()
    (host.dir / "vmstat").write_text("pgfault 1\noom_kill 1000000000\n")
    script = 'mount --bind vmstat /proc/vmstat && exec "$0" agent run'
    host.agent = host.start("agent", "unshare", "--mount", "sh", "-c", script, binary())
    host.wait_ready()
    assert "probably for lack of memory" in crashed(host.status())


def test_one_server_reports_the_crash_of_another():
    with Mesh() as mesh:
        first, second = Servers(mesh, count=2)
        assert "weft-server crashed" in abort(second.process, "weft-handshake")
        second.start()
        wait_until("it is named", lambda: re.search(f"{second.name}.* crashed at", crashed(first.get("/v1/status"))))


def test_under_systemd_a_kill_is_a_problem_and_a_restart_is_none():
    with Site(installs=False) as site:
        (box,) = site.host_list("box")
        shutil.copy(binary(), box.path("/root/weft"))
        box.must("/root/weft", "install")
        box.must("weft", "server", "init", "--advertise", f"{box.ip4}:{site.port}", "--start")
        box.must("weft", "join", box.must("weft", "token", "create").strip(), "--start")
        box.must("systemctl restart weft-server weft-agent")
        assert is_clean(box) and not crashed(json.loads(box.weft("status", "-o", "json").stdout))
        box.must("kill", "-KILL", box.must("pgrep", "-P", box.unit("weft-agent").show("MainPID"), "-x", "weft").strip())
        box.must("systemctl kill --signal=KILL weft-server")
        wait_until("both are reported", lambda: box.weft("status").stdout.count("crashed before") == 2, every=0.3)
        box.must("systemctl kill --signal=ABRT weft-server")
        wait_until(
            "it is an error", lambda: "weft-server crashed" in box.must("journalctl -p err -u weft-server"), every=0.3
        )
