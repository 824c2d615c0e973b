"""The servers tell callers that make few calls which instance is failing (docs/guides/balancing.md)."""

from conftest import APP
from mesh import Mesh, wait_until

WEB = "http://web:8080"
BROKEN = f"{WEB}/at/one/status/500"
NAMES = ("one", "two", "three")


def findings(mesh):
    return [f for f in mesh.api("GET", "/v1/status")[1]["traffic"] if f["kind"] == "avoided"]


def is_marked(mesh):
    return "(failing)" in mesh.control.weft("get", "endpoints").stdout


def test_a_caller_avoids_an_instance_that_only_others_have_seen_fail():
    with Mesh() as mesh:
        mesh.server()
        for name in NAMES:
            mesh.host(name).service("web", 8080, protocol="http").app("web", 8080, APP, NAME=name)
            mesh[name].join(services="web")
        shop, blog, quiet = (mesh.host(name) for name in ("shop", "blog", "quiet"))
        for host in (shop, blog, quiet):
            host.service(host.name, 8080).join()
            mesh.wait_apps(host, WEB, *NAMES)

        def call(url, *hosts):
            return [host.many(url, 20, threads=1) for host in hosts]

        # What one caller avoids is a finding, but no mark.
        [found] = wait_until("it is a finding", lambda: call(BROKEN, shop) and findings(mesh), 60)
        assert found["instance"] == "one" and "by callers such as shop" in found["text"]
        assert mesh.control.weft("status", "--check-traffic").returncode == 1
        assert not is_marked(mesh)

        wait_until("it is marked", lambda: call(BROKEN, shop, blog) and is_marked(mesh), 60)
        mesh.wait_synced()
        assert "the servers marked it" in mesh.control.weft("status").stdout
        explained = mesh.control.weft("explain", "quiet", "web").stdout
        [line] = [x for x in explained.splitlines() if x.startswith("avoided")]
        assert "(one)" in line and "the servers" in line
        assert "(marked as failing" in explained

        # Trials end the mark, and the finding.
        wait_until("it is well", lambda: call(WEB, shop, blog, quiet) and not is_marked(mesh), 60)
        wait_until("the finding ends", lambda: call(WEB, shop, blog, quiet) and not findings(mesh), 60)
