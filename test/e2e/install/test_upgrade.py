"""docs/guides/upgrade.md, from each earlier release, on hosts with systemd."""

import json
import os
import re
import shutil

import pytest
from conftest import APP
from fixtures.hand_over import Everybody, populate, replace
from machine import Site, package
from fixtures.gateway_routes import gateway, listener
from mesh import ROOT, Mesh, binary, wait_until
from releases import make_old, old_package, program_of
from servers import Servers

pytestmark = pytest.mark.takes_long
RELEASES = {
    "0.2.0": "329fc86",
    "0.3.0": "6c98fc6",
    "0.4.0": "afa95ee",
    "0.5.0": "ddb3a3a",
    "0.6.0": "3844de2",
    "0.7.0": "0313798",
}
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


def upgrades_from(*releases):
    """Each release to the default build, and the last also to the build with OpenSSL."""
    rows = [pytest.param(RELEASES[r], "mbedtls", id=r) for r in releases]
    last = pytest.param(RELEASES[releases[-1]], "openssl", id=f"{releases[-1]} to OpenSSL")
    return pytest.mark.parametrize("release, tls", [*rows, last])


@pytest.mark.parametrize("order", ["control web shop", "shop web control"], ids=["server first", "agents first"])
@upgrades_from("0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0")
def test_a_mesh_with_one_server_is_upgraded_under_load_without_a_failed_request(release, tls, order):
    old, new = old_package(release), package(f"TLS={tls}")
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
            m[name].install(new)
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


@pytest.mark.parametrize("order", ["s1 s2 s3 web shop", "shop s3 web s2 s1"], ids=["writer first", "mixed"])
@upgrades_from("0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0")
def test_three_servers_are_upgraded_under_load_without_a_failed_request(release, tls, order, monkeypatch):
    new = str(ROOT / "build/release-openssl/weft") if tls == "openssl" else binary()
    old = program_of(release)
    monkeypatch.setenv("WEFT_BIN", old)
    with Mesh() as m:
        servers = Servers(m, members=3)
        web, shop = (
            m.host(name).service(name, 8080, protocol="http").app(name, 8080, APP, NAME=name).join()
            for name in ("web", "shop")
        )
        m.apply(STRICT)
        route(m, shop, "before")
        m.wait_service(web, "http://shop:8080/")
        loads = [shop.load("http://web:8080/"), web.load("http://shop:8080/")]
        for name in order.split():
            monkeypatch.setenv("WEFT_BIN", new)
            if m[name].agent:
                former = m[name].agent
                m[name].start_agent("--replace", ready=False)
                wait_until(f"the former agent of {name} has ended", lambda p=former: not p.alive(), 90)
            else:
                servers[name].stop()
                servers[name].start()
                servers.wait_linked()
            for server in servers:  # each takes a change, whatever its release and the writer's
                monkeypatch.setenv("WEFT_BIN", os.readlink(f"/proc/{server.process.pid}/exe"))
                server.use()
                route(m, shop, f"{name} {server.name}")
            for load in loads:
                load.wait_for(200)
            assert servers[0].host.http(f"http://{web.ip4}:8080/").status == 0  # STRICT holds
        for seen in [load.stop() for load in loads]:
            assert list(seen["statuses"]) == ["200"] and not seen["errors"], seen
        done = servers[0].weft("server", "upgrade")
        assert done.returncode == 0, done.stderr
        for server in servers:
            wait_until(f"{server.name} reports nothing", lambda s=server: s.weft("status").returncode == 0, every=0.5)
        version = json.loads(web.weft("version", "-o", "json").stdout)["version"]
        assert [h["version"].split()[0] for h in m.api("GET", "/v1/status")[1]["hosts"]] == [version] * 2


def test_the_package_of_the_last_release_and_this_one_replace_each_other_under_load():
    """Each agent takes over from one that is confined in another way, and under another unit."""
    old, new = old_package(RELEASES["0.7.0"]), package("TLS=mbedtls")
    with Site(installs=False) as m:
        control, web, shop = (h.install(old) for h in m.host_list("control", "web", "shop"))
        m.server()
        for h in (web, shop):
            h.service(h.name, 8080, protocol="http").app(h.name, 8080, APP, NAME=h.name).join()
        m.apply(STRICT)
        route(m, shop, "before")
        m.wait_service(web, "http://shop:8080/")
        loads = [shop.load("http://web:8080/"), web.load("http://shop:8080/")]
        for step, file in (("up", new), ("back", old), ("again", new)):
            for host in (web, shop, control) if file == old else (control, web, shop):
                host.install(file)
                route(m, shop, f"{host.name} {step}")
                for load in loads:
                    load.wait_for(100)
                assert control.http(f"http://{web.ip4}:8080/").status == 0  # STRICT holds
            assert ("its deputy changes the rules" in web.weft("doctor").stdout) == (file == new)
            wait_until("nothing needs attention", lambda: control.weft("status").returncode == 0)
        for seen in [load.stop() for load in loads]:
            assert list(seen["statuses"]) == ["200"] and not seen["errors"], seen


def test_the_gateway_api_is_refused_while_a_server_cannot_read_it(monkeypatch):
    new, text = binary(), json.dumps(gateway("default/edge", listener()))
    monkeypatch.setenv("WEFT_BIN", program_of(RELEASES["0.7.0"]))
    with Mesh() as m:
        servers = Servers(m, 2)
        first, second = servers
        monkeypatch.setenv("WEFT_BIN", new)
        first.stop()
        second.stop()
        first.start()
        servers.wait_linked()
        second.program = program_of(RELEASES["0.7.0"])
        second.start()
        servers.wait_linked()
        wait_until("the oldest server is the writer", lambda: servers.writer() is second)
        done = first.weft("apply", "-f", "-", text=text)
        assert done.returncode == 4 and "the Kubernetes Gateway API is not read" in done.stderr
        second.stop()
        assert servers.writer() is first
        done = first.weft("apply", "-f", "-", text=text)
        assert done.returncode == 4 and f"the server {second.name} has version 0.7.0" in done.stderr
        second.program = None
        second.start()
        wait_until("it is accepted", lambda: first.weft("apply", "-f", "-", text=text).returncode == 0, every=0.5)


def test_the_packages_with_the_two_tls_libraries_replace_each_other_under_load():
    def libraries():
        return [h.get("tlsLibrary", "").split(" ")[0] for h in m.api("GET", "/v1/status")[1]["hosts"]]

    def replace_all(new, library):
        for host in (web, control, shop):
            host.install(new)
            assert library in host.must("weft version")
            route(m, shop, f"{host.name} {library}")
            for load in loads:
                load.wait_for(100)
        wait_until(f"the hosts report {library}", lambda: libraries() == [library] * 2)

    def apt_would_upgrade():
        return "Inst weft" in web.must("apt-get --simulate upgrade")

    with_openssl = package("TLS=openssl")
    with Site() as m:
        control, web, shop = m.host_list("control", "web", "shop")
        m.server()
        for h in (web, shop):
            h.service(h.name, 8080, protocol="http").app(h.name, 8080, APP, NAME=h.name).join()
        m.apply(STRICT)
        route(m, shop, "before")
        m.wait_service(web, "http://shop:8080/")
        loads = [shop.load("http://web:8080/"), web.load("http://shop:8080/")]
        replace_all(with_openssl, "OpenSSL")
        assert "libssl3" in web.must("dpkg-query --show --showformat '${Depends}' weft")

        # A repository offers a later release with the default library.
        web.must("rm -rf /etc/apt/sources.list* /var/lib/apt/lists/*; mkdir /srv/apt")
        architecture = web.must("dpkg --print-architecture").strip()
        index = f"Package: weft\nVersion: 99\nArchitecture: {architecture}\nFilename: weft.deb\nSize: 1\n"
        web.path("/srv/apt/Packages").write_text(index)
        web.must("echo 'deb [trusted=yes] file:/srv/apt ./' >/etc/apt/sources.list; apt-get update")
        assert not apt_would_upgrade()
        replace_all(m.package, "mbedTLS")
        assert apt_would_upgrade()
        for seen in [load.stop() for load in loads]:
            assert list(seen["statuses"]) == ["200"] and not seen["errors"], seen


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
        shutil.copytree(tmp_path / "usr/local", h.path("/usr/local"), dirs_exist_ok=True)
        h.must("systemctl daemon-reload && systemctl start weft-server")
        assert "before" in h.must("weft get vs web -o yaml")


def test_agents_of_0_4_0_and_of_this_release_leave_each_other_no_chain_and_no_open_port(monkeypatch):
    def chains():
        listed = web.run("nft", "list", "table", "inet", "weft").stdout
        found = re.findall(r"\tchain (\S+) \{(.*?)\n\t\}", listed, re.S)
        return {name: rules.count("\n") for name, rules in found}

    def hand_over(program):
        monkeypatch.setenv("WEFT_BIN", program)
        before = replace(web)
        everybody.wait_for(20)
        wait_until("the former agent ends", lambda: not before.alive())
        return chains()

    old, new = program_of("afa95ee"), binary()
    monkeypatch.setenv("WEFT_BIN", old)
    with Mesh(capture="nftables") as m:
        m.server()
        web = populate(m, m.host("web"))["web"]
        everybody, theirs = Everybody(m), chains()
        assert set(theirs) - set(hand_over(new)) == {"names", "restore-in", "callers"}
        assert hand_over(old) == theirs
        everybody.verify()
