"""A host whose proxy is an Envoy: who may use its admin interface, and what weft status and weft doctor say there."""

import json
import os
import re
import time

import pytest
from clocks import Clock
from envoy import ADMIN, APIS, Envoy
from fixtures.envoy_hosts import behind_envoy, listener
from mesh import APP, Mesh, wait_until

NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")


@pytest.fixture(scope="module")
def api():
    with Mesh() as m:
        m.server()
        yield behind_envoy(m.host("api"), "api").join(start=False)


def report(host, env=None):
    """The problems that status and doctor name. Both must agree, and neither may mention the agent."""
    status, doctor = (host.weft(command, "-o", "json", env=env) for command in ("status", "doctor"))
    problems, findings = json.loads(status.stdout)["problems"], json.loads(doctor.stdout)["findings"]
    assert status.returncode == bool(problems)
    assert not [f for f in findings if "agent" in f["id"] + f["remedy"] or f["id"] == "other-mesh"]
    of_doctor = [f"{f['text']}: {f['remedy']}" for f in findings if f["id"] == "envoy-problem"]
    if problems != of_doctor:
        raise ValueError(f"{problems} and {of_doctor}")  # Envoy's state has changed in between
    return problems


def wait_report(host, *texts, env=None):
    def probe():
        problems = report(host, env)
        if len(problems) != len(texts) or not all(text in problem for text, problem in zip(texts, problems)):
            raise ValueError(problems)
        return True

    wait_until(f"{host.name} reports {texts}", probe, every=0.1)


def test_other_accounts_can_read_only_the_pages_for_monitoring(api):
    with Envoy(api) as envoy:
        envoy.wait()
        socket = envoy.folder / "admin/admin.sock"
        for folder in (api.mesh.dir, api.dir, envoy.folder):
            folder.chmod(0o755)

        def status(*argv):
            return api.run(*NOBODY, "curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", *argv).stdout

        for page in ("ready", "stats", "stats/prometheus", "stats?format=prometheus&usedonly"):
            assert status(f"http://{ADMIN}/{page}") == status("--http1.0", f"http://{ADMIN}/{page}") == "200"
            assert status("-XPOST", f"http://{ADMIN}/{page}") == "403"
        for page in ("", "config_dump", "config_dump?/stats", "stats/../config_dump", "clusters", "server_info"):
            assert status("--path-as-is", f"http://{ADMIN}/{page}") == "403"
            assert status("--unix-socket", socket, f"http://envoy/{page}") == "000"
        for page in ("quitquitquit", "drain_listeners", "healthcheck/fail", "runtime_modify?a=1", "logging?level=off"):
            assert status("-XPOST", f"http://{ADMIN}/{page}") == status(f"http://{ADMIN}/{page}") == "403"
            assert status("-XPOST", "--unix-socket", socket, f"http://envoy/{page}") == "000"
        assert envoy.admin("/ready") == "LIVE\n"
        assert api.curl("-XPOST", "--unix-socket", socket, "http://envoy/reset_counters").stdout == "OK\n"
    assert "envoy --disable-hot-restart " in api.weft("envoy-bootstrap", envoy.folder).stdout


@pytest.mark.parametrize("way", APIS)
def test_a_healthy_envoy_has_no_problem_and_no_deprecated_field_in_its_bootstrap(api, way):
    with Envoy(api, way) as envoy:
        envoy.wait()
        wait_report(api)
        assert "serving     yes" in api.weft("status").stdout
        assert "eprecated" not in envoy.process.text().partition("starting main dispatch loop")[0]


def test_a_stopped_envoy_is_to_be_started(api):
    envoy = Envoy(api, start=False)
    wait_report(api, f"envoy --disable-hot-restart -c {envoy.bootstrap}")
    top = api.weft("top", "--count", "1")
    assert top.returncode == 3 and "is an Envoy" in top.stderr and "weft-agent" not in top.stderr


@pytest.mark.parametrize("way", ["grpc", "rest"])
def test_a_server_that_is_away_is_reported(api, way):
    with Envoy(api, way) as envoy:
        envoy.wait()
        api.mesh.server_process.stop()
        wait_report(api, "not connected to a server; traffic goes on")
        api.mesh.start_server()
        wait_report(api)


def test_a_late_renewal_and_a_late_export_are_reported(api):
    with Envoy(api, "files") as envoy:
        clock, remedy = Clock(api.dir), f"run weft export xds {envoy.folder}"
        os.utime(api.state / "agent/envoy.json", (0, time.time() - 600))
        wait_report(api, remedy)
        envoy.write()
        wait_report(api)
        for hours, text in ((100, "not being renewed, and expires at"), (200, "not being renewed, and expired at")):
            clock.set_wall(hours=hours)
            wait_report(api, text, "last exported at", env=clock.env)


def test_an_edit_that_needs_a_restart_and_a_port_that_is_taken_are_reported(api):
    api.app("other", 9100, APP, BIND="127.0.0.1")
    with Envoy(api) as envoy:
        envoy.wait()
        listener(api, "taken", "127.0.0.1:9100")
        envoy.write()
        wait_report(api, "services.d has changed since Envoy started: restart Envoy")
    with Envoy(api):
        wait_report(api, "Address already in use")
        api.apps["other"].kill()
        wait_report(api)
    (api.config / "services.d/listener-taken.ini").unlink()


def test_a_renewal_that_fails_by_a_broken_file_is_reported(api):
    broken = api.config / "services.d/broken.ini"
    with Envoy(api) as envoy:
        envoy.wait()
        broken.write_text("[listener broken]\nbind = 127.0.0.1:9100\nbogus = 1\n")
        assert api.weft("envoy-bootstrap", envoy.folder).returncode == 4
        broken.unlink()
        wait_report(api, "broken.ini:3")
        envoy.write()
        wait_report(api)


def test_an_ejection_is_reported_after_the_next_renewal(api):
    with Envoy(api.mesh.host("gone").join(start=False)) as envoy:
        envoy.wait()
        assert api.mesh.control.weft("host", "eject", "gone").returncode == 0
        assert envoy.host.weft("envoy-bootstrap", envoy.folder).returncode == 6
        wait_report(envoy.host, "files cannot be renewed", "not connected")


def test_a_folder_too_long_for_a_socket_costs_only_the_admin_pages(api):
    folder = api.dir / ("long" * 25)
    folder.mkdir()
    done = api.weft("envoy-bootstrap", folder)
    assert done.returncode == 0 and "no admin pages" in done.stderr
    assert "admin" not in json.loads((folder / "envoy.json").read_text())
    wait_report(api, "no admin socket")


def test_a_renewal_learns_the_addresses_of_the_servers():
    with Mesh() as m:
        control = m.server()
        host = behind_envoy(m.host("api"), "api").join(start=False)
        ini, folder = control.config / "server.ini", host.dir / "envoy"
        folder.mkdir()

        def renew_after_advertising(ports):
            m.server_process.stop()
            addresses = ",".join(f"{control.ip4}:{port}" for port in ports)
            ini.write_text(re.sub(r"(?m)^advertise.*", f"advertise = {addresses}", ini.read_text()))
            m.start_server()
            host.weft("envoy-bootstrap", folder).check_returncode()
            (cluster,) = (c for c in bootstrap()["static_resources"]["clusters"] if control.ip4 in str(c))
            endpoints = cluster["load_assignment"]["endpoints"][0]["lb_endpoints"]
            return [e["endpoint"]["address"]["socket_address"]["port_value"] for e in endpoints]

        def bootstrap():
            return json.loads((folder / "envoy.json").read_text())

        assert renew_after_advertising([7001]) == [m.port, 7001]
        assert renew_after_advertising([m.port, 7002]) == [m.port, 7001, 7002]
        assert renew_after_advertising(range(7001, 7009)) == list(range(7001, 7009))
