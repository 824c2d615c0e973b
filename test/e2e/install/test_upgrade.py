"""docs/guides/upgrade.md: a mesh goes from the last release to this one and back, host by host and under load."""

import os
import shutil

import pytest
from fixtures.documents import STRICT
from fixtures.hand_over import Everybody, populate, replace
from fixtures.upgrades import Loaded, route, set_keys, succeed
from machine import Site, package
from mesh import APP, Mesh, binary, wait_until
from releases import BUILDS, LAST, LAST_VERSION, VERSION, old_package, program_of
from servers import Servers

long = pytest.mark.takes_long


@pytest.mark.parametrize(
    "order, program",
    [
        pytest.param("control web edge shop", None, id="server first"),
        pytest.param("shop edge web control", None, id="agents first"),
        pytest.param("web control shop edge", str(BUILDS["OpenSSL"]), id="to OpenSSL", marks=long),
    ],
)
def test_a_mesh_with_one_server_is_upgraded(order, program, monkeypatch):
    old, new = program_of(LAST), program or binary()
    monkeypatch.setenv("WEFT_BIN", old)
    with Mesh() as m:
        m.server()
        mesh = Loaded(m, old)
        monkeypatch.setenv("WEFT_BIN", new)
        for name in order.split():
            if m[name].agent:
                replace(m[name])
            else:
                m.server_process.stop()
                m.start_server()
                m.wait_synced()
            mesh.check()
        mesh.verify(VERSION)


def test_a_new_mesh_takes_hosts_of_the_last_release_and_goes_back_to_it(monkeypatch):
    old = program_of(LAST)
    with Mesh() as m:
        control = m.server()
        monkeypatch.setenv("WEFT_BIN", old)
        mesh = Loaded(m, old)
        assert not [note for h in m.agents() for note in h.status()["notes"] if "compatibility level" in note]
        m.server_process.stop()
        set_keys(control, "server.ini", compatibility_level="0.8")
        m.start_server()
        m.wait_synced()
        mesh.check()
        mesh.verify(LAST_VERSION)


@pytest.mark.parametrize(
    "order",
    [
        pytest.param("shop s3 web s2 edge s1", id="mixed"),
        pytest.param("s1 s2 s3 web edge shop", id="servers first", marks=long),
    ],
)
def test_three_servers_on_etcd_are_upgraded(order, monkeypatch):
    old, new = program_of(LAST), binary()
    monkeypatch.setenv("WEFT_BIN", old)

    def restart(server, program):
        server.stop()
        server.program = program
        server.start()
        servers.wait_linked()

    with Mesh() as m:
        servers = Servers(m, members=3)
        mesh = Loaded(m, old)
        for name in order.split():
            monkeypatch.setenv("WEFT_BIN", new)
            if m[name].agent:
                replace(m[name])
            else:
                restart(servers[name], new)
                for waiting in [s for s in servers if s.program != new][-1:]:
                    restart(waiting, old)  # it still accepts the stored settings
            for server in servers:  # each takes a change, whatever its release and the writer's
                monkeypatch.setenv("WEFT_BIN", os.readlink(f"/proc/{server.process.pid}/exe"))
                server.use()
                route(m, m["shop"], f"{name} {server.name}")
            servers[0 if m[name].agent else name].use()
            mesh.check()
        succeed(servers[0].weft("server", "upgrade"))
        mesh.verify(VERSION)
        for server in servers:
            wait_until(f"{server.name} reports nothing", lambda s=server: s.weft("status").returncode == 0, every=0.5)


def test_a_rollback_stops_while_a_server_of_the_last_release_makes_the_changes(monkeypatch):
    new = binary()
    monkeypatch.setenv("WEFT_BIN", program_of(LAST))
    with Mesh() as m:
        servers = Servers(m, 2)
        for n in range(3):
            m.apply(f"apiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: a{n}}}\n")
        (follower,) = servers.followers()
        monkeypatch.setenv("WEFT_BIN", new)
        follower.stop()
        follower.program = new
        follower.start()
        servers.wait_linked()
        last = m.revision()
        for server in servers:
            done = server.weft("rollback", str(last - 2))
            assert done.returncode and "openAccess" in done.stderr, done
        assert m.revision() == last


@long
def test_new_servers_on_etcd_go_back_to_the_last_release():
    old = program_of(LAST)
    with Mesh() as m:
        servers = Servers(m, 2)
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        for server in servers:
            server.stop()
            set_keys(server.host, "server.ini", compatibility_level="0.8")
            server.program = old
            server.start().use()
            servers.wait_linked()
            route(m, web, server.name)
            status = server.get("/v1/status")
            assert status["compatibilityLevel"] == "0.8" and "settings-differ" not in status["problemCodes"]


@long
@pytest.mark.parametrize(
    "order", ["control web edge shop", "shop edge web control"], ids=["server first", "agents first"]
)
def test_the_packages_of_the_last_release_and_this_one_replace_each_other(order):
    old, new = old_package(LAST), package()
    with Site(installs=False) as m:
        *members, _ = m.host_list("control", "web", "shop", "edge", "outside")
        control, *_ = [h.install(old) for h in members]
        shutil.copy(program_of(LAST), control.path("/root/old-weft"))
        m.server()
        mesh = Loaded(m, "/root/old-weft")
        for file, names in (new, order), (old, "web shop edge control"), (new, order):
            for name in names.split():
                unit = m[name].unit("weft-server" if name == "control" else "weft-agent")
                before = unit.show("MainPID")
                m[name].install(file)
                assert unit.show("MainPID") not in (before, "0")
                m.wait_synced()
                mesh.check()
        mesh.verify(VERSION)


@long
@pytest.mark.parametrize("capture", ["nftables", "iptables-nft"])
def test_agents_of_the_two_releases_replace_each_other_under_every_kind_of_traffic(capture, monkeypatch):
    old, new = program_of(LAST), binary()
    monkeypatch.setenv("WEFT_BIN", old)
    with Mesh(capture=capture) as m:
        m.server()
        web = populate(m, m.host("web"))["web"]
        everybody = Everybody(m)
        for program in new, old, new:
            monkeypatch.setenv("WEFT_BIN", program)
            former = replace(web)
            everybody.wait_for(20)
            wait_until("the former agent ends", lambda p=former: not p.alive())
        everybody.verify()


@long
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
