"""The command line of the last release manages a server and agents of this one."""

import re
import shutil

import pytest
from mesh import APP, PATIENCE, ROOT, Mesh
from releases import LAST, program_of
from sites import self_signed

pytestmark = pytest.mark.takes_long
SCRIPT = ROOT / "test/tables/released_commands.txt"
LINE = re.compile(r"(\w+)# (.*?)(?: -> (\d+))?")
SOON = 'soon() { for i in $(seq 100); do "$@" && return; sleep 0.1; done; false; }'


def lines():
    for line in SCRIPT.read_text().splitlines():
        if line and not line.startswith("#"):
            host, command, code = LINE.fullmatch(line).groups()
            yield host, command, int(code or 0)


def test_the_commands_of_the_last_release_manage_a_new_mesh(monkeypatch):
    old = program_of(LAST)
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
        for name, command, code in lines():
            host = m[name]
            env = {"PATH": f"{m.dir}/bin:{host.env['PATH']}", "HOME": str(host.dir)}
            done = host.run("sh", "-c", f"{SOON}\n{command}", text="", env=env, seconds=6 * PATIENCE)
            if done.returncode != code:
                broken.append(f"{name}# {command}\nexit code {done.returncode}: {done.stdout[-300:]}{done.stderr}")
        assert not broken, "\n".join(broken)
