"""Hosts over years: installed anew, renamed, given more to do, gone."""

import json
import pathlib
import re
import shutil

import pytest
from conftest import APP
from mesh import NETNS_ETC, Mesh, binary, wait_until

pytestmark = pytest.mark.usefixtures("skips_idle_time")


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        yield m


@pytest.fixture
def host(mesh):
    h = mesh.host(f"h{mesh.number + 1}")
    yield h
    if h.agent and h.agent.alive():
        h.agent.stop()


def weft(mesh, *argv, code=0, says=""):
    done = mesh.control.weft(*argv)
    assert done.returncode == code and says in done.stdout + done.stderr, (
        argv,
        done.returncode,
        done.stdout,
        done.stderr,
    )
    return done.stdout


def row(mesh, name):
    return next((h for h in mesh.api("GET", "/v1/hosts")[1]["items"] if h["name"] == name), None)


def refusals(mesh, name):
    return {f"{s['namespace']}/{s['name']}": s["detail"] for s in row(mesh, name).get("refusedServices", [])}


def offered(mesh, name):
    return set(row(mesh, name)["services"])


def test_a_machine_installed_anew_has_its_name_and_service_back(mesh, host):
    host.service("back", 8080, protocol="http").app("back", 8080, APP).join()
    wait_until("it is offered", lambda: offered(mesh, host.name))
    host.agent.kill()
    shutil.rmtree(host.state / "agent")
    done = host.weft("join", "--name", host.name, mesh.token())
    assert done.returncode == 5 and f"weft host eject {host.name}" in done.stderr, done.stderr
    weft(mesh, "host", "eject", host.name)
    host.join(mesh.token())
    wait_until("it is offered again", lambda: offered(mesh, host.name) == {"default/back"})


def test_grants_add_up_and_a_running_agent_applies_them(mesh, host):
    for n, name in enumerate(("one", "two", "three")):
        host.service(name, 8080 + n, protocol="http").app(name, 8080 + n, APP)
    host.join(services="one")
    wait_until("the others are refused", lambda: set(refusals(mesh, host.name)) == {"default/two", "default/three"})
    assert f"weft host grant {host.name} default/two" in refusals(mesh, host.name)["default/two"]
    weft(mesh, "status", code=1, says="service default/two is refused: ")
    done = host.weft("join", "--again", "--name", host.name, mesh.token(services="two"))  # the agent runs on
    assert done.returncode == 0, done.stderr
    wait_until("the second is offered", lambda: offered(mesh, host.name) == {"default/one", "default/two"})
    weft(mesh, "host", "grant", host.name, "three", says="default/one, default/two, default/three")
    wait_until("all are offered", lambda: len(offered(mesh, host.name)) == 3 and not refusals(mesh, host.name))
    wait_until(
        "the agent has their certificates",
        lambda: not any(s["refused"] for s in host.status()["services"])
        and sum("serial" in c for c in json.loads(host.page("/certs")[1])["certificates"]) >= 3,
    )
    weft(mesh, "host", "revoke", host.name, "one", "two")
    wait_until("two are withdrawn", lambda: offered(mesh, host.name) == {"default/three"})
    wait_until("the agent knows", lambda: sum(s["refused"] for s in host.status()["services"]) == 2)
    weft(mesh, "host", "revoke", host.name, "one", code=7, says="no grant for default/one")
    weft(mesh, "host", "grant", host.name, "no/such/name", code=4, says="is not a service")


def test_a_service_moves_when_its_file_does(mesh, host):
    second = mesh.host(f"h{mesh.number + 1}")
    for h in (host, second):
        h.service("nomad", 8080, protocol="http").app("nomad", 8080, APP)
    host.join(mesh.token())
    wait_until("it is offered", lambda: offered(mesh, host.name))
    second.join(mesh.token())
    wait_until("the second host waits", lambda: "default/nomad" in refusals(mesh, second.name))
    (host.config / "services.d" / "nomad.ini").unlink()
    host.agent.popen.send_signal(1)  # SIGHUP: reload
    wait_until(
        "the second host has it",
        lambda: offered(mesh, second.name) == {"default/nomad"} and not offered(mesh, host.name),
    )
    second.agent.stop()


def test_hosts_are_renamed_and_removed(mesh, host):
    host.join(mesh.token())
    wait_until("it is connected", lambda: row(mesh, host.name)["connected"])
    weft(mesh, "host", "rename", host.name, "no name", code=4, says="not a host name")
    weft(mesh, "host", "rename", host.name, "renamed")
    assert row(mesh, "renamed")["connected"] and not row(mesh, host.name)
    wait_until("its agent knows", lambda: host.status()["host"] == "renamed")
    assert json.loads((host.state / "agent" / "agent.json").read_text())["name"] == "renamed"
    weft(mesh, "host", "remove", "renamed")
    wait_until("its session is over", lambda: not host.status()["link"]["connected"])
    assert not row(mesh, "renamed")
    weft(mesh, "host", "remove", "renamed", code=7)
    done = [f"{a['action']} {a.get('object', '')}" for a in mesh.api("GET", "/v1/audit")[1]["items"]]
    assert any(a.startswith("host.remove host renamed (") for a in done), done
    assert any(a.startswith(f"host.rename host {host.name} (") for a in done), done
    host.agent.stop()
    host.name = "renamed"
    shutil.rmtree(host.state / "agent")
    host.join(mesh.token())


def workloads(mesh, name):
    return next(
        (
            e["endpoints"]["workloads"]
            for e in mesh.api("GET", "/v1/endpoints")[1]["items"]
            if f"/{name}." in e["service"]
        ),
        [],
    )


def test_a_dead_hosts_endpoints_are_used_last_then_withdrawn():
    with Mesh() as m:
        m.server()
        ini = m.control.config / "server.ini"
        ini.write_text(re.sub(r"(?m)^;? *withdraw_after.*$", "withdraw_after = 12s", ini.read_text()))
        m.server_process.stop()
        m.start_server()
        dead = m.host("dead").service("web", 8080, protocol="http").join()
        wait_until("it is in use", lambda: row(m, "dead")["endpoints"] == "in use" and workloads(m, "web"))
        dead.agent.kill()
        wait_until("it is a last resort", lambda: workloads(m, "web")[0].get("lastResort"))
        assert (
            row(m, "dead")["endpoints"] == "last resort"
            and 'weft_hosts{endpoints="last resort"} 1' in m.api("GET", "/metrics")[1]
        )
        weft(m, "status", code=1, says="get calls only if no others can")
        wait_until("it is withdrawn", lambda: not workloads(m, "web"))
        assert row(m, "dead")["endpoints"] == "withdrawn"
        m.server_process.stop()  # who is away stays away
        m.start_server()
        assert not workloads(m, "web")
        dead.start_agent()
        wait_until("it is back", lambda: row(m, "dead")["endpoints"] == "in use" and workloads(m, "web"))
        assert not workloads(m, "web")[0].get("lastResort")


def test_a_cloned_disk_does_not_take_the_session(mesh, host):
    host.join(mesh.token())
    wait_until("it is connected", lambda: row(mesh, host.name)["connected"])
    since = row(mesh, host.name)["since"]
    clone = mesh.host(f"h{mesh.number + 1}")
    shutil.copytree(
        host.state / "agent", clone.state / "agent", dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.tmp-*")
    )
    clone.start_agent(ready=False)
    wait_until("the clone is told", lambda: "two machines have the identity" in clone.status()["link"]["problem"])
    weft(mesh, "status", code=1, says=f"{host.ip4} is connected, {clone.ip4} is not let in")
    assert row(mesh, host.name)["since"] == since
    host.agent.kill()
    wait_until("alone, it is let in", lambda: row(mesh, host.name).get("source") == clone.ip4)
    clone.agent.stop()


def test_every_column_of_every_list_has_something_to_say(mesh, host):
    host.service("shown", 8080, protocol="http").join()
    wait_until("it is in step", lambda: row(mesh, host.name).get("inSync"))
    document = "apiVersion: v1\nkind: Service\nmetadata: {name: paper}\nspec: {ports: [{port: 80}]}\n"
    (mesh.control.dir / "paper.yaml").write_text(document)
    weft(mesh, "apply", "-f", "paper.yaml", "-m", "a reason")
    host.weft("drain", "shown", "--force", "--deadline", "10ms")
    wait_until("it is not used", lambda: row(mesh, host.name).get("withdrawn"))
    for what in ("hosts", "services", "endpoints", "certificates", "tokens", "revisions", "audit", "svc"):
        head, *rows = weft(mesh, "get", what).splitlines()
        starts = [m.start() for m in re.finditer(r"(?:(?<=  )|^)[A-Z]", head)]
        for begin in starts:
            assert any(r[begin : begin + 2].strip() not in ("", "-") for r in rows), (what, head[begin:].split("  ")[0])
    assert re.match(r"\d+ +20\d\d-\d\d-\d\dT", weft(mesh, "get", "audit").splitlines()[1])


def test_a_callers_own_groups_count():
    """As SupplementaryGroups= of a unit gives them, without an entry in the accounts."""
    with Mesh() as m:
        control = m.host("control")
        groups = pathlib.Path("/etc/group").read_text().rstrip("\n")
        (NETNS_ETC / control.ns / "group").write_text(
            re.sub(r"(?m)^weft-view:.*\n?", "", groups) + "\nweft-view:x:64242:\n"
        )
        m.server()
        for more, code in ((["--groups=64242"], 0), (["--clear-groups"], 6)):
            done = control.run("setpriv", "--reuid=64000", "--regid=64000", *more, binary(), "get", "hosts")
            assert done.returncode == code, (more, done.stderr)
            assert (
                control.run("setpriv", "--reuid=64000", "--regid=64000", *more, binary(), "token", "create").returncode
                == 6
            )
