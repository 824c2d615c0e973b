"""What each release has stored opens whole. Its programs stop before the new ones start."""

import json

import pytest
from fixtures.documents import STRICT
from fixtures.upgrades import route, set_keys, succeed
from mesh import APP, Mesh, binary, wait_until
from releases import RELEASES, program_of
from servers import Servers

pytestmark = pytest.mark.takes_long


def contents(m):
    def items(name):
        return m.api("GET", f"/v1/{name}")[1]["items"]

    documents = items("virtualservice") + items("peerauthentication")
    return {
        "revision": m.revision(),
        "documents": [(d["metadata"]["name"], d["spec"]) for d in documents],
        "hosts": sorted((h["id"], h["name"], h["state"]) for h in items("hosts")),
        "tokens": sorted(t["id"] for t in items("tokens")),
    }


@pytest.mark.parametrize("release", RELEASES)
def test_the_state_of_a_server_and_its_hosts_opens_and_so_does_a_backup(release, monkeypatch):
    new = binary()
    monkeypatch.setenv("WEFT_BIN", program_of(RELEASES[release]))
    has_backup = release != "0.1.0"
    with Mesh() as m:
        control = m.server()
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        shop = m.host("shop").join()
        m.host("ejected").join(start=False)
        succeed(control.weft("host", "eject", "ejected"))
        succeed(m.apply_raw(STRICT))
        for step in "first", "second":
            route(m, shop, step)
        token, stored = m.token(), contents(m)
        assert [len(stored[name]) for name in ("documents", "hosts")] == [2, 3]
        if has_backup:
            succeed(control.weft("backup", control.dir / "old.backup"))
        for process in web.agent, shop.agent, m.server_process:
            process.stop()

        monkeypatch.setenv("WEFT_BIN", new)
        m.start_server()
        assert contents(m) == stored
        for host in web, shop:
            host.start_agent()
        route(m, shop, "upgraded")
        assert control.http(f"http://{web.ip4}:8080/").status == 0
        m.wait_service(m.host("late").join(token), "http://web:8080/")
        succeed(control.weft("rollback", str(stored["revision"] - 1)))
        m.wait_service(shop, "http://web:8080/", good=lambda a: a.headers.get("x-step") == "first")
        m.server_process.stop()
        succeed(control.weft("server", "check"))

        if has_backup:
            succeed(control.weft("restore", control.dir / "old.backup"))
            m.start_server()
            restored = contents(m)
            assert restored["documents"] == stored["documents"] and set(restored["hosts"]) >= set(stored["hosts"])
            route(m, shop, "restored")


@pytest.mark.parametrize("release", [version for version in RELEASES if version not in ("0.1.0", "0.2.0")])
def test_the_rows_in_etcd_open(release, monkeypatch):
    new = binary()
    monkeypatch.setenv("WEFT_BIN", program_of(RELEASES[release]))
    with Mesh() as m:
        servers = Servers(m, 2)
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        route(m, web, "before")
        stored = contents(m)
        web.agent.stop()
        for server in servers:
            server.stop()

        monkeypatch.setenv("WEFT_BIN", new)
        for server in servers:
            server.start(ready=False)
        servers.wait_linked()
        succeed(servers[0].weft("server", "upgrade"))
        for server in servers:
            server.use()
            assert contents(m) == stored
        route(m, web.start_agent(), "after")
        if release in ("0.3.0", "0.4.0"):  # the root's key is on one server until a command shares it
            wait_until("all know", lambda: "only on s1" in "".join(servers[1].get("/v1/authority")["notes"]))
            assert "the only copy of the root's key" in servers[1].weft("server", "remove", "s1").stderr
            succeed(servers[0].weft("ca", "online"))
        succeed(servers[1].weft("ca", "rotate", "--wait"))


def test_a_key_for_tokens_returns_after_release_0_4_0_has_changed_the_passphrase():
    def keys():
        return [key["kid"] for key in m.api("GET", "/v1/jwks")[1]["keys"]]

    def is_unusable():
        return "jwt-key-unusable" in json.dumps(m.api("GET", "/v1/status")[1])

    with Mesh() as m:
        control = m.server()
        for name, passphrase in ("old", "correct horse"), ("new", "battery staple"):
            (control.dir / name).write_text(passphrase)
        m.server_process.stop()
        issuer = {"service_jwt_issuer": "https://id.example.com"}
        set_keys(control, "server.ini", **issuer, ca_passphrase_file=control.dir / "old")
        m.start_server()
        before = wait_until("there is a key", keys)
        m.server_process.stop()
        set_keys(control, "server.ini", service_jwt_issuer=None, compatibility_level=None, keep_backups=None)
        succeed(control.run(program_of(RELEASES["0.4.0"]), "ca", "passphrase", "--new-file", "new"))
        set_keys(control, "server.ini", **issuer, ca_passphrase_file=control.dir / "new")
        m.start_server()
        assert keys() == before and is_unusable()
        m.server_process.stop()
        succeed(control.weft("ca", "passphrase", "--ca-passphrase-file", "old", "--new-file", "new"))
        m.start_server()
        assert keys() == before and not is_unusable()


def test_a_document_of_0_8_0_with_a_list_over_its_limit_is_served_and_can_be_deleted(monkeypatch):
    new = binary()
    spec = {
        "hosts": ["web"],
        "exportTo": ["default", *(f"n{n}" for n in range(1100))],
        "http": [{"directResponse": {"status": 204}}],
    }
    head = {"apiVersion": "networking.istio.io/v1", "kind": "VirtualService", "metadata": {"name": "web"}}
    text = json.dumps({**head, "spec": spec})
    monkeypatch.setenv("WEFT_BIN", program_of(RELEASES["0.8.0"]))
    with Mesh() as m:
        m.server()
        m.apply(text)
        stored = contents(m)
        m.server_process.stop()

        monkeypatch.setenv("WEFT_BIN", new)
        m.start_server()
        assert contents(m) == stored
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        m.wait_service(web, "http://web:8080/", good=lambda a: a.status == 204)
        assert "exportTo" in m.apply_raw(text).stderr
        m.delete("virtualservice", "web")
        m.wait_service(web, "http://web:8080/")
