"""The demo and the harness with fewer rights, in a path with a space. make fresh runs the whole of both commands so."""

import os
import pathlib
import re
import shutil
import subprocess
import tempfile

import pytest
from mesh import PATIENCE, PYTHON, ROOT, binary

AS_USER = ["setpriv", "--reuid=65532", "--regid=65532", "--clear-groups"]
AS_CONTAINER = [ROOT / "test/as_container.py"]
PROXIES = {name: "http://127.0.0.1:9" for name in ("http_proxy", "https_proxy", "ALL_PROXY")}  # nothing listens there
A_CALL = """
import subprocess, sys
sys.path[:0] = ["test/harness", "test/demo"]
import kept
from mesh import APP, Capture, Mesh
with Mesh(tag=kept.TAG) as m:
    m.server()
    m.host("web").app("web", 8080, APP).service("web", 8080, protocol="http").join()
    shop, capture = m.host("shop").join(), Capture(m)
    print(m.wait_service(shop, "http://web:8080/secret").status, b"/secret" in capture.stop())
    on, _ = kept.write_commands(m, "root")
    subprocess.run([on, "shop", "curl", "-fsSo", "/dev/null", "http://web:8080/"], check=True)
"""
# As after a boot with ipv6.disable_ipv6=1.
IP_WITHOUT_IPV6 = """#!/bin/sh
[ "$1 $2" = "netns add" ] || exec {ip} "$@"
{ip} "$@" && {ip} netns exec "$3" sh -c 'echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6'
"""


@pytest.fixture(scope="module")
def run():
    """Runs a command in a copy of the tree that every user can read, with an ordinary user's PATH, behind a proxy."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        tree = pathlib.Path(folder, "weft-main (1)")
        unused = shutil.ignore_patterns("corpus", "unit", "e2e", "netns")
        for part in ("test", "docs/examples"):
            shutil.copytree(ROOT / part, tree / part, ignore=unused)
        env = {"PATH": "/usr/bin:/bin", "WEFT_BIN": shutil.copy(binary(), tree), **PROXIES}
        subprocess.run(["chmod", "-R", "a+rX", folder], check=True)

        def run(*argv):
            argv = [shutil.which(argv[0]), *argv[1:]]
            done = subprocess.run(argv, cwd=tree, env=env, capture_output=True, text=True, timeout=5 * PATIENCE)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        yield run


def test_root_lacks_nothing_after_a_plain_su(run):
    assert run(PYTHON, "test/probe.py") == "Nothing is lacking.\n"


def test_an_ordinary_user_gets_hosts_in_a_user_namespace(run):
    assert run(*AS_USER, "test/probe.py", "run", PYTHON, "-c", A_CALL) == "200 False\n"


def test_a_container_gets_the_smaller_demo(run):
    said = run(*AS_CONTAINER, "test/demo/demo.sh")
    assert "CAP_SYS_ADMIN" in said.splitlines()[0] and "6 of 6 shown" in said
    assert said.endswith("make demo KEEP=1\n")


def test_the_whole_demo_runs_with_ipv6_turned_off(run, tmp_path):
    (tmp_path / "ip").write_text(IP_WITHOUT_IPV6.format(ip=shutil.which("ip")))
    (tmp_path / "ip").chmod(0o755)
    without_ipv6 = ["env", f"PATH={tmp_path}:/usr/bin:/bin"]
    assert run(*without_ipv6, "test/probe.py") == "Not available: IPv6 in the kernel.\n"
    said = run(*without_ipv6, "test/demo/demo.sh")
    assert "smaller demo" not in said and re.search(r" (\d+) of \1 shown, in", said)


def test_a_kept_demo_runs_until_it_is_stopped(run):
    try:
        said = run(*AS_CONTAINER, *AS_USER, "env", "KEEP=1", "test/demo/demo.sh")
        assert re.search(r"^  http://127.0.0.1:\d+/console/#login=", said, re.M)
        assert re.search(r"127.0.0.1(:\d+)/console/.*ssh -L \d+:127.0.0.1\1 .*--network host", said, re.S)
        weft = re.search(r"(\S+/weft) status", said)[1]
        assert "5 connected" in run(*AS_USER, "sh", "-c", f"{weft} status; true")
        assert run(*AS_USER, "sh", "-c", re.search(r".*/weft tap .*", said)[0]).count("\n") == 5
        assert "policy     allowed" in run(*AS_USER, "sh", "-c", re.search(r".*/weft explain .*", said)[0])
    finally:
        run(*AS_USER, "test/demo/demo.sh", "stop")
    assert not os.path.exists(weft)
    assert re.findall(r"(?m)^[^Z].*", run("sh", "-c", "ps -u 65532 -o stat=,args=; true")) == []


def pytest_passes(*arguments, **variables):
    argv = [ROOT / "test/probe.py", "run", PYTHON, "-B", "-m", "pytest", "-qxrs", "-p", "no:cacheprovider", *arguments]
    env = {"PATH": os.environ["PATH"], "WEFT_BIN": binary(), **variables}
    done = subprocess.run(argv, cwd=ROOT, env=env, capture_output=True, text=True, timeout=5 * PATIENCE)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_tests_pass_behind_a_proxy_and_with_a_long_tmpdir(tmp_path):
    (folder := tmp_path / ("x" * 100)).mkdir()
    file, names = "test/e2e/gateway/test_gateway_tls.py", "both_versions_of_tls or plain_text_is_sent"
    pytest_passes(file, "-k", names, TMPDIR=str(folder), **PROXIES)


def test_tests_get_the_usual_umask(run):
    assert run("sh", "-c", "umask 077; test/probe.py run sh -c umask") == "0022\n"


def test_the_tests_of_advisories_are_left_out_without_dpkg(tmp_path):
    for program in pathlib.Path("/usr/bin").iterdir():
        if not program.name.startswith(("dpkg", "apt")):
            (tmp_path / program.name).symlink_to(program)
    assert "needs dpkg" in pytest_passes("test/lint/test_advisories.py", PATH=str(tmp_path))


def test_a_clone_by_git_for_windows_has_scripts_that_run(tmp_path):
    for file in (".gitattributes", "systemd/build/libraries.sh", "systemd/build/libraries.txt"):
        shutil.copy(ROOT / file, tmp_path)
    script = "git init -q && git add . && git -c core.autocrlf=true checkout-index -a --prefix=clone/"
    subprocess.run(f"{script} && clone/libraries.sh", shell=True, cwd=tmp_path, check=True)
