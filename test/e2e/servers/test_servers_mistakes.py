"""What the commands say of an operator's mistakes with several servers, and of failures that need no action yet."""

import shutil

import pytest
from mesh import PORT, Mesh, wait_until
from servers import Server, Servers

pytestmark = pytest.mark.takes_long

POLICY = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: %s, namespace: x}\nspec: {}\n"


@pytest.fixture
def mesh():
    with Mesh() as m:
        yield m


def problems(server, code):
    status = server.get("/v1/status")
    return "\n".join(text for c, text in zip(status["problemCodes"], status["problems"]) if c == code)


def wait_problem(server, code, words=""):
    wait_until(
        f"{server.name} has the problem {code}", lambda: (t := problems(server, code)) and words in t, 90, every=0.5
    )
    return problems(server, code)


def wait_well(server):
    wait_until(f"{server.name} has no problem", lambda: not server.get("/v1/status")["problems"], 90, every=0.5)


def test_an_advertised_address_that_does_not_lead_to_its_server_is_named(mesh):
    servers = Servers(mesh, count=1)
    first, second = servers[0], Server(mesh, mesh.host("s2"))
    wrong = f"{second.host.ip4}:15099"
    flags = ["--name", "s2", "--advertise", wrong, "--listen", f"0.0.0.0:{PORT}"]
    flags += ["--link-advertise", f"{second.host.ip4}:15013"]
    assert second.weft("server", "join", servers.token(), *flags).returncode == 0
    second.start()
    for server in first, second:
        wait_problem(server, "server-address", f"server s2 advertises {wrong}, which does not lead to it")
    assert first.weft("status").returncode == 1

    def advertise(before, after):
        ini = second.host.config / "server.ini"
        second.stop()
        ini.write_text(ini.read_text().replace(before, after))
        second.start()

    advertise(wrong, first.address)
    wait_problem(first, "server-address", f"{first.address}, which leads to server s1")
    advertise(first.address, f"{second.address},{wrong}")
    wait_until("a note remains", lambda: any(wrong in n for n in first.get("/v1/status")["notes"]), 90, every=0.5)
    wait_well(first)


def test_a_mistyped_endpoint_of_etcd_is_named_by_the_move_and_by_status(mesh):
    servers = Servers(mesh, count=1)
    server, right = servers[0], servers.etcd.endpoints
    wrong = right.rsplit(":", 1)[0] + ":2479"
    done = server.weft("server", "move", "--to", "etcd", "--endpoints", f"{right},{wrong}")
    assert done.returncode == 0 and f"warning: {wrong} does not answer" in done.stderr, done.stderr
    assert f"{right} does not" not in done.stderr + wait_problem(server, "etcd-member", wrong)
    server.stop()
    wait_problem(server.start(), "etcd-member", wrong)
    done = server.weft("server", "move", "--to", "etcd", "--endpoints", right)
    assert done.returncode == 0 and "warning" not in done.stderr
    wait_well(server)


def test_stale_servers_blame_neither_their_hosts_nor_a_healthy_etcd(mesh):
    servers = Servers(mesh, count=2)
    servers.pin(mesh.host("web").join(start=False), servers["s2"])
    servers.etcd.snapshot(mesh.dir / "snapshot")
    mesh.apply(POLICY % "acknowledged")
    servers["s2"].get("/v1/status")
    servers.etcd.restore(mesh.dir / "snapshot")
    first = servers[0]
    wait_until("web is at a stale server", lambda: first.get("/v1/hosts/web").get("syncUnknown"), 90, every=0.5)
    wait_problem(first, "etcd-set-back")
    shown = first.weft("status").stdout
    assert "NOT OK: the server needs attention" in shown and "journalctl" not in shown, shown
    refused = first.weft("apply", "-f", "-", text=POLICY % "never")
    assert refused.returncode != 0 and "majority" not in refused.stderr, refused.stderr


def test_the_hosts_of_a_server_that_went_down_are_not_blamed_on_a_start(mesh):
    servers = Servers(mesh, count=2)
    writer, (other,) = servers.writer(), servers.followers()
    web = servers.pin(mesh.host("web").join(start=False), writer)
    writer.kill()
    web.agent.kill()
    wait_until("it is awaited", lambda: "not been seen since one of the servers" in other.weft("status").stdout, 60)


def test_a_copied_state_folder_is_named_and_leaves_its_original_alone(mesh):
    servers = Servers(mesh, count=2)
    first, original, copy = servers[0], servers[1], Server(mesh, mesh.host("s4"))
    original.stop()
    shutil.copytree(original.host.state, copy.host.state, dirs_exist_ok=True)
    ini = (original.host.config / "server.ini").read_text().replace(original.host.ip4, copy.host.ip4)
    ini = ini.replace(str(original.host.dir), str(copy.host.dir)).replace("= s2", "= s4")
    (copy.host.config / "server.ini").write_text(ini.replace(str(original.host.socket), str(copy.host.socket)))
    original.start()
    servers.wait_linked()
    links = original.process.text().count("linked to a server")
    copy.start()
    for server in copy, first, original:
        wait_problem(server, "etcd-mismatch", f"s4 at {copy.host.ip4}:15013 has the id of server s2 at")
    assert copy.get("/v1/status")["problemCodes"] == ["etcd-mismatch"]
    assert first.states() == {"s1": "up", "s2": "up"}
    assert original.process.text().count("linked to a server") == links
    copy.stop()
    wait_well(first)


def test_an_unconfirmed_change_waits_for_a_writer(mesh):
    servers = Servers(mesh, count=1)
    server = servers[0]
    assert server.weft("apply", "-f", "-", "--confirm", "1h", text=POLICY % "trial").returncode == 0
    assert "weft confirm" in server.weft("status").stdout
    servers.etcd.members[0].kill()
    wait_until("it says so", lambda: "waits for a writer" in server.weft("status").stdout, 60, every=0.5)
    assert "weft confirm" not in server.weft("status").stdout
