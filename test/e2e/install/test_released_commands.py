"""The command line of earlier releases manages a server and agents of this one."""

import json
import re
import shutil

import pytest
from mesh import APP, PATIENCE, ROOT, Mesh, binary
from release_scripts import RELEASES
from releases import program_of
from sites import self_signed

pytestmark = pytest.mark.takes_long
SCRIPT = ROOT / "test/tables/released_commands.txt"
LINE = re.compile(r"(?:([\d.]+)\+ )?(\w+)# (.*?)(?: -> (\d+))?")
SOON = 'soon() { for i in $(seq 100); do "$@" && return; sleep 0.1; done; false; }'


def number(release):
    return [int(part) for part in release.split(".")]


def lines_for(release):
    for line in SCRIPT.read_text().splitlines():
        if line and not line.startswith("#"):
            since, host, command, code = LINE.fullmatch(line).groups()
            if not since or number(since) <= number(release):
                yield host, command, int(code or 0)


@pytest.mark.parametrize("release", RELEASES)
def test_the_commands_of_a_release_manage_a_new_mesh(release, monkeypatch):
    old = program_of(RELEASES[release])
    with Mesh() as m:
        control = m.server()
        m.host("web").service("web", 8080, protocol="http", version="v1").app("web", 8080, APP, NAME="web").join()
        m.host("edge").service("edge", None, kind="gateway", label_istio="ingressgateway").join()
        with monkeypatch.context() as patch:
            patch.setenv("WEFT_BIN", old)
            m.host("shop").service("shop", 8080, protocol="http").app("shop", 8080, APP, NAME="shop").join()
        m.host("first"), m.host("second")
        self_signed(control, "www", "www.example.test")
        for name in ("web-subsets.yaml", "web-canary.yaml"):
            shutil.copy(ROOT / "docs/examples" / name, control.dir)
        (m.dir / "bin").mkdir()
        (m.dir / "bin/weft").symlink_to(old)

        broken = []
        for name, command, code in lines_for(release):
            host = m[name]
            env = {"PATH": f"{m.dir}/bin:{host.env['PATH']}", "HOME": str(host.dir)}
            env["FORCE"] = "" if release == "0.5.0" else "--force"  # for the last instance
            done = host.run("sh", "-c", f"{SOON}\n{command}", text="", env=env, seconds=6 * PATIENCE)
            if done.returncode != code:
                broken.append(f"{name}# {command}\nexit code {done.returncode}: {done.stdout[-300:]}{done.stderr}")
        assert not broken, "\n".join(broken)


def test_upgrade_check_names_the_changes_of_0_7_0_that_break_scripts(monkeypatch):
    new = binary()
    monkeypatch.setenv("WEFT_BIN", program_of(RELEASES["0.6.0"]))
    with Mesh() as m:
        text = m.server().run(new, "upgrade", "check").stdout
        assert "no longer shows as drained" in text and "weft lint --fail-on warning" in text
        assert "serfHealth" not in text and "serfHealth" in m.control.run(new, "upgrade", "check", "--all").stdout
        web = m.host("web").settings(consul_api="127.0.0.1:8500").join()
        (step,) = json.loads(web.run(new, "upgrade", "check", "-o", "json").stdout)["items"]
        assert step["certain"] and "serfHealth" in step["text"]
