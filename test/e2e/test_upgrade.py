"""docs/guides/upgrade.md, from each earlier release, on hosts with systemd."""

import json
import shutil

import pytest
from conftest import APP
from machine import Site
from mesh import ROOT, wait_until
from releases import make_old, old_package

pytestmark = pytest.mark.takes_long("CHECK_LONG")
STRICT = (ROOT / "docs/examples/strict.yaml").read_text()
ROUTE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http:
  - headers: {response: {set: {x-step: "%s"}}}
    retries: {attempts: 0}
    route: [{destination: {host: web}}]
"""


def route(m, client, step):
    """A change still reaches the hosts. Retries are off, so that they hide no failure."""
    done = m.apply_raw(ROUTE % step)
    assert done.returncode == 0, done.stderr
    m.wait_service(client, "http://web:8080/", good=lambda a: a.headers.get("x-step") == step)


@pytest.mark.parametrize("order", ["control web shop", "shop web control"], ids=["server first", "agents first"])
def test_a_mesh_of_release_0_2_0_is_upgraded_under_load_without_a_failed_request(order):
    old = old_package("329fc86")
    with Site(installs=False) as m:
        control, web, shop = (h.install(old) for h in m.host_list("control", "web", "shop"))
        m.server()
        for h in (web, shop):
            h.service(h.name, 8080, protocol="http").app(h.name, 8080, APP, NAME=h.name).join()
        m.apply(STRICT)
        route(m, shop, "before")
        m.wait_service(web, "http://shop:8080/")
        control.must("weft", "backup", "/root/weft.backup")
        loads = [shop.load("http://web:8080/"), web.load("http://shop:8080/")]
        for name in order.split():
            unit = m[name].unit("weft-server" if name == "control" else "weft-agent")
            before = unit.show("MainPID")
            m[name].install(m.package)
            assert unit.show("MainPID") not in (before, "0")
            route(m, shop, name)
            for load in loads:
                load.wait_for(200)
            assert control.http(f"http://{web.ip4}:8080/").status == 0  # STRICT holds
        for seen in [load.stop() for load in loads]:
            assert list(seen["statuses"]) == ["200"] and not seen["errors"], seen
        wait_until("nothing needs attention", lambda: control.weft("status").returncode == 0)
        version = json.loads(control.must("weft", "version", "-o", "json"))["version"]
        assert [h["version"].split()[0] for h in m.api("GET", "/v1/status")[1]["hosts"]] == [version] * 2


def test_the_files_of_release_0_1_0_are_noticed_and_give_way_to_the_package(tmp_path):
    make_old("8ef624f", "install", f"DESTDIR={tmp_path}")
    with Site(installs=False) as m:
        h = m.host("web")
        shutil.copytree(tmp_path / "usr/local", h.path("/usr/local"), dirs_exist_ok=True)
        h.must("systemd-sysusers && systemd-tmpfiles --create /usr/local/lib/tmpfiles.d/weft.conf")
        m.server("web")
        h.service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        route(m, h, "before")
        h.must("systemctl stop weft-server")
        h.must("umask 077; tar -C / -cf /root/weft.tar --exclude var/lib/weft/agent etc/weft var/lib/weft")
        m.start_server()

        shutil.copy(m.package, h.path("/root/weft.deb"))
        assert "/usr/local/bin/weft hides this package" in h.run("dpkg", "--install", "/root/weft.deb").stderr

        def finding():
            found = json.loads(h.run("/usr/bin/weft", "doctor", "-o", "json").stdout)["findings"]
            return next(f for f in found if f["id"] == "installation")

        assert finding()["severity"] == "error" and finding()["remedy"].endswith("/usr/bin/weft uninstall")
        assert h.run("/usr/bin/weft", "uninstall", "--purge").returncode == 5
        h.must("/usr/bin/weft", "uninstall")
        assert finding()["severity"] == "ok" and not h.must("find /usr/local -name '*weft*'")
        for name in ("weft-server", "weft-agent"):
            assert h.must(f"readlink /proc/{h.unit(name).show('MainPID')}/exe") == "/usr/bin/weft\n"
            assert h.run("test", "-e", f"/etc/systemd/system/multi-user.target.wants/{name}.service").returncode == 0
        route(m, h, "after")

        # The way back, by the archive.
        h.must("systemctl stop weft-server; cd /var/lib/weft; rm -r weft.db* ca*; tar -C / -xf /root/weft.tar")
        shutil.copy(tmp_path / "usr/local/bin/weft", h.path("/usr/bin/weft.old"))
        h.must("mv /usr/bin/weft.old /usr/bin/weft")
        m.start_server()
        assert "before" in h.must("weft get vs web -o yaml")
