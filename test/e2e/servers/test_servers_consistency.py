"""Several servers: what one of them commits has the same effects on all, and sessions write through the writer."""

import base64
import json
import re
import shutil
import signal
import subprocess
import time

import pytest
from conftest import APP
from etcd import Etcd, Relay
from fixtures.several_servers import apply, confine, entry, join, row, weft, workloads
from history_rules import Copy
from mesh import ROOT, Mesh, UnixHTTP, ask, wait_until
from servers import LINK_PORT, Servers

URL = "http://web:8080/"


def connections(server, host):
    """Whether the agent had the server's view, for each of its sessions there."""
    return re.findall(rf"agent connected host={host.name} .* in_sync=(\d)", server.process.text())


def move(servers, host, server):
    """Its old server is not told that the connection has ended."""
    before = len(connections(server, host))
    confine(servers, host, server)
    wait_until("it has moved", lambda: len(connections(server, host)) > before)


def wait_quiet(host):
    """Until the agent has the certificates of its host and its services."""
    wait_until("it has its certificates", lambda: host.agent.text().count("certificate renewed") > len(host.offered))


def forget(servers, host):
    """Remove a host, so that its absence causes no write in a later test."""
    if host.agent:
        host.agent.kill()
    servers.writer().api("DELETE", f"/v1/hosts/{host.name}")


def written_since(etcd, revision):
    """The keys of each later transaction. A sweep of unused names runs on a timer, and is left out."""
    transactions = []
    for at in range(revision + 1, etcd.revision() + 1):
        rows = json.loads(etcd.ctl("get", "--prefix", "--keys-only", f"--rev={at}", "-w", "json", "/weft/"))["kvs"]
        keys = [base64.b64decode(r["key"]) for r in rows if r["mod_revision"] == at]
        if not any(key.endswith(b"@data/running") for key in keys):
            transactions.append(keys)
    return transactions


def is_published_member(server, host):
    rows = Copy(server).below("/reg/workloads/")
    return '"member": true' in json.dumps(rows.get(row(server, host)["id"])) and row(server, host).get("inSync")


def copy_of(mesh, host):
    clone = mesh.host(f"{host.name}-copy")
    shutil.copytree(
        host.state / "agent", clone.state / "agent", dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.tmp-*")
    )
    return clone.service("planted", 8080)


@pytest.fixture(scope="module")
def servers():
    with Mesh() as mesh:
        yield Servers(mesh, 3)


@pytest.fixture
def host(servers):
    h = servers.mesh.host(f"h{servers.mesh.number + 1}")
    yield h
    forget(servers, h)


def test_a_request_that_revokes_its_own_credential_is_answered_at_every_server(servers):
    for server in servers:
        token = weft(server, "operator", "create", "leaver", "--role", "admin").strip()
        env = {"WEFT_TOKEN": token, "WEFT_SERVER": server.address}
        weft(server, "operator", "revoke", "leaver", env=env, says="revoked 1 credential")


def test_a_host_that_moves_causes_no_write_and_is_sent_nothing(servers, host):
    one, other = servers.followers()
    apply(one, entry("constant"))
    join(servers, host.service(host.name, 8080, label_tier="gold"), one)
    wait_quiet(host)
    # With its certificates the agent registers once more, up to a second later, and that changes its view.
    wait_until("all have published it as a member", lambda: all(is_published_member(s, host) for s in servers.all))
    wait_until("it is in sync", lambda: row(one, host).get("inSync"))

    before = servers.etcd.revision()
    for server in (other, servers.writer(), one):
        move(servers, host, server)
        assert connections(server, host)[-1] == "1", f"{server.name} sent its view"
    assert written_since(servers.etcd, before) == []


def test_a_change_is_read_and_watched_at_every_server(servers):
    one, other = servers.followers()
    start = one.get("/v1/status")["revision"]
    for port in range(80, 90):
        assert one.api("POST", "/v1/apply", entry("seen", port))[0] == 200
        assert other.get("/v1/namespaces/default/serviceentries/seen")["spec"]["ports"][0]["number"] == port
    assert other.api("DELETE", "/v1/namespaces/default/serviceentries/seen")[0] == 200

    def events(server):
        connection = UnixHTTP(server.host.socket)
        connection.request("GET", f"/v1/watch?from={start}")
        response, lines = connection.getresponse(), []
        while len(lines) < 3 * 11:
            line = response.readline().decode().strip()
            lines += [line] if line and not line.startswith(":") else []
        connection.close()
        return lines

    first = events(servers.writer())
    assert first[-3:-1] == [f"id: {start + 11}", "event: deleted"]
    assert events(one) == first and events(other) == first


def test_hosts_and_endpoints_are_watched_at_every_server(servers, host):
    url = "http://localhost/v1/watch?kinds=hosts,endpoints"
    watches = [s.host.start("watch", "curl", "-sN", "--unix-socket", s.host.socket, url) for s in servers.all]
    wait_until("all have the present state", lambda: all("event: synced" in w.text() for w in watches))
    join(servers, host.service(host.name, 8080), servers.followers()[0])
    for text in (f'"services":["default/{host.name}"]', f'"host":"{host.name}"'):
        wait_until(f"all send {text}", lambda text=text: all(text in w.text() for w in watches))
    for w in watches:
        w.stop()


def test_a_command_waits_for_the_callers_at_other_servers(servers, host):
    one, other = servers.followers()
    join(servers, host.app("far", 8080, APP), one)
    caller = join(servers, servers.mesh.host("far-caller"), other)
    assert "warning" not in host.weft("service", "add", "far", "port=8080").stderr
    assert caller.http("http://far:8080/").status == 200
    caller.agent.popen.send_signal(signal.SIGSTOP)
    said = host.weft("service", "remove", "far").stderr
    caller.agent.popen.send_signal(signal.SIGCONT)
    assert "host far-caller has not confirmed" in said
    forget(servers, caller)


def test_a_host_registers_is_drained_and_is_ejected_through_other_servers(servers, host):
    mesh, (one, other) = servers.mesh, servers.followers()
    join(servers, host.service("web", 8080, protocol="http").app("web", 8080, APP), one, services="web")
    caller = join(servers, mesh.host("caller"), other)
    mesh.wait_service(caller, URL)
    weft(one, "explain", "caller", "web:8080", says="web.default")

    weft(other, "host", "drain", host.name, "--force", "--deadline", "10ms")
    wait_until("the drain is stored", lambda: row(servers.writer(), host)["withdrawn"])
    weft(other, "host", "undrain", host.name)
    wait_until("its end is stored", lambda: not row(servers.writer(), host)["withdrawn"])

    host.service("db", 5432).weft("agent", "reload")
    assert "db" in json.dumps(row(one, host)["refusedServices"])
    weft(other, "host", "grant", host.name, "db")
    wait_until("db is registered", lambda: all(workloads(s, "db") for s in servers.all))
    weft(other, "host", "revoke", host.name, "db")
    wait_until("db is withdrawn", lambda: not any(workloads(s, "db") for s in servers.all))

    mesh.wait_service(caller, URL)
    weft(other, "host", "rename", host.name, "renamed")
    wait_until("the agent knows its name", lambda: host.status()["host"] == "renamed")
    weft(servers.writer(), "host", "eject", "renamed")
    wait_until("the agent is told", lambda: "ejected" in json.dumps(host.status()))
    mesh.wait_service(caller, URL, good=lambda a: a.status != 200)
    forget(servers, caller)


def test_a_host_that_stops_is_the_last_resort_on_every_server(servers, host):
    one, other = servers.followers()
    join(servers, host.service(host.name, 8080), one)
    wait_until("it is in use", lambda: workloads(other, host.name))
    host.agent.stop()
    wait_until("it is the last resort", lambda: all(workloads(s, host.name)[0].get("lastResort") for s in servers.all))
    confine(servers, host, other)
    host.start_agent()
    wait_until("it is in use", lambda: not any(workloads(s, host.name)[0].get("lastResort") for s in servers.all))


def test_a_clone_at_another_server_is_named_and_stays_out(servers, host):
    one, other = servers.followers()
    join(servers, host, one)
    wait_until("it is connected", lambda: connections(one, host))
    clone = copy_of(servers.mesh, host)
    confine(servers, clone, other)
    clone.start_agent(ready=False)
    wait_until("the clone is told", lambda: "two machines have the identity" in clone.status()["link"]["problem"])
    assert row(one, host)["rival"] == clone.ip4 and row(one, host)["services"] == []
    assert len(connections(one, host)) == 1 and not connections(other, host)
    host.agent.kill()
    wait_until("alone, it is let in", lambda: row(one, host)["services"] and row(one, host)["address"] == clone.ip4)
    clone.agent.kill()


def test_a_refused_operator_is_audited_by_any_server(servers):
    one = servers.followers()[0]
    status, made = one.api("POST", "/v1/operators", {"name": "reader", "role": "view"})
    assert status == 201, made
    assert ask(one.host.socket, "POST", "/v1/tokens", "{}", {"authorization": f"Bearer {made['token']}"})[0] == 403
    wait_until("it is audited", lambda: "role too low" in json.dumps(one.get("/v1/audit")))


def test_a_follower_records_reads_and_strangers_in_few_writes(servers):
    one, other = servers.followers()
    apply(
        one,
        "apiVersion: extensions.istio.io/v1alpha1\nkind: WasmPlugin\nmetadata: {name: keyed, namespace: audited}\n"
        "spec: {url: 'https://example.test/a.wasm', pluginConfig: {key: the-key}}\n",
    )
    token = one.api("POST", "/v1/operators", {"name": "poller", "role": "admin"})[1]["token"]
    head = one.get("/v1/audit")["items"][0]["n"]

    def rows():
        return [r for r in other.get("/v1/audit")["items"] if r["n"] > head]

    for n in range(50):
        for shown, status in ((token, 200), (f"weftop1.{n}", 401)):
            headers = {"authorization": f"Bearer {shown}"}
            assert ask(one.host.socket, "GET", "/v1/wasmplugins", None, headers)[0] == status
    weft(one, "backup", one.host.dir / "audited.backup")
    wait_until("all three are there", lambda: {r["action"] for r in rows()} == {"secret.read", "refused", "backup"})
    wait_until(
        "the use is known elsewhere",
        lambda: any(o["name"] == "poller" and "lastUsed" in o for o in other.get("/v1/operators")["items"]),
    )
    one.stop()
    one.start().use()
    wait_until("the counts outlast a restart", lambda: sum(r.get("count", 1) for r in rows()) == 101)
    assert len(rows()) <= 9
    weft(one, "delete", "wasmplugin", "keyed", "-n", "audited")


def test_the_next_writer_undoes_what_was_not_confirmed(servers):
    writer = servers.writer()
    revoked = "/v1/namespaces/default/serviceentries/revoked"
    apply(writer, entry("revoked"))
    apply(writer, entry("doubtful"), "--confirm", "3s")
    assert servers.followers()[0].api("DELETE", revoked)[0] == 200
    writer.stop()
    path = "/v1/namespaces/default/serviceentries/doubtful"
    wait_until("it is undone", lambda: all(s.api("GET", path)[0] == 404 for s in servers.working()))
    writer.start().use()
    assert writer.api("GET", path)[0] == writer.api("GET", revoked)[0] == 404


@pytest.mark.takes_long
def test_hosts_of_a_lost_writer_keep_their_verdict_for_90_s():
    with Mesh() as mesh:
        servers = Servers(mesh, 3)
        writer, one = servers.writer(), servers.followers()[0]
        stuck = join(servers, mesh.host("stuck").service("stuck", 8080), writer)
        stays = join(servers, mesh.host("stays").service("stays", 8080), one)
        dies = join(servers, mesh.host("dies").service("dies", 8080), one)
        wait_until("all are in use", lambda: all(workloads(one, h.name) for h in (stuck, stays, dies)))
        writer.kill()
        lost = time.monotonic()
        servers.writer()
        stays.service("more", 9090).weft("agent", "reload")
        wait_until("the new writer takes registrations", lambda: workloads(one, "more"))
        dies.agent.kill()
        wait_until("a host that dies is noticed", lambda: workloads(one, "dies")[0].get("lastResort"))
        wait_until("the grace ends", lambda: workloads(one, "stuck")[0].get("lastResort"), seconds=180, every=0.5)
        assert time.monotonic() - lost >= 90
        assert not workloads(one, "stays")[0].get("lastResort")


@pytest.mark.takes_long
def test_without_etcd_reads_warn_and_nobody_is_withdrawn():
    with Mesh() as mesh:
        servers = Servers(mesh, 2)
        writer, (one,) = servers.writer(), servers.followers()
        web = join(servers, mesh.host("web").service("web", 8080), one)
        gone = join(servers, mesh.host("gone").service("gone", 8080), one)
        growing = join(servers, mesh.host("growing"), one)
        wait_until("all are in sync", lambda: workloads(one, "gone") and row(one, web).get("inSync"))
        watch = UnixHTTP(one.host.socket)
        watch.request("GET", "/v1/watch")
        stream = watch.getresponse()
        servers.etcd.members[0].pause()
        gone.agent.kill()
        assert any(stream.readline() == b"" for _ in range(6)), "the watch stays open"
        watch.close()
        wait_until("no server is ready", lambda: all(s.api("GET", "/readyz")[0] == 503 for s in servers.all), every=0.2)
        weft(one, "get", "serviceentries", says="warning: this server has lost contact with etcd")
        move(servers, web, writer)
        assert connections(writer, web) == ["1"]

        web.service("web", 9090).weft("agent", "reload")  # a new port is registered within the session
        growing.service("later", 8080).weft("agent", "reload")  # for a new service, the agent begins another
        wait_until(
            "it is a problem",
            lambda: "registration-not-stored" in writer.api("GET", "/metrics")[1],
            seconds=90,
            every=0.5,
        )
        assert not any(workloads(s, "gone")[0].get("lastResort") for s in servers.all)

        servers.etcd.members[0].resume()
        wait_until("the service is stored", lambda: workloads(one, "later"), seconds=60)
        wait_until("the port is stored", lambda: re.search(r"\b9090\b", json.dumps(workloads(one, "web"))))
        assert connections(writer, web) == ["1"]
        assert "warning" not in one.weft("get", "serviceentries").stderr


@pytest.mark.takes_long
def test_what_a_clone_did_during_a_partition_is_undone():
    with Mesh() as mesh:
        servers = Servers(mesh, 2)
        writer, (one,) = servers.writer(), servers.followers()
        host = join(servers, mesh.host("original"), one)
        wait_until("it is in sync", lambda: row(writer, host).get("inSync"))
        clone = copy_of(mesh, host)
        confine(servers, clone, writer)
        one.block(LINK_PORT)
        clone.start_agent(ready=False)
        wait_until("the clone has registered", lambda: workloads(writer, "planted"))
        one.unblock()
        wait_until("the clone is told", lambda: "two machines" in clone.status()["link"]["problem"], seconds=60)
        wait_until(
            "it is undone", lambda: not workloads(writer, "planted") and row(writer, host)["address"] == host.ip4
        )
        assert len(connections(one, host)) == 1


@pytest.mark.takes_long
def test_a_change_of_unknown_outcome_is_reported_so_and_has_its_effects_later():
    with Mesh() as mesh:
        mesh.server()
        etcd = Etcd(mesh)
        relay = Relay(etcd.members[0])
        etcd.move(mesh.control, endpoints=relay.url)
        host = mesh.host("web").join()
        wait_quiet(host)
        relay.drop_answer()
        weft(mesh.control, "host", "rename", "web", "late", code=8, says="it is unknown whether the change was made")
        assert mesh.api("POST", "/v1/apply", entry("refused"))[0] == 503
        relay.release()
        wait_until("the agent knows its name", lambda: host.status()["host"] == "late")
        assert mesh.api("GET", "/v1/serviceentries")[1]["items"] == []
        relay.close()


@pytest.mark.takes_long
def test_a_stale_server_tells_no_host_that_it_is_not_a_member():
    with Mesh() as mesh:
        servers = Servers(mesh, 2)
        writer, (one,) = servers.writer(), servers.followers()
        one.stop()
        late = mesh.host("late").join(start=False)
        servers.etcd.members[0].pause()
        wait_until("the writer is stale", lambda: writer.api("GET", "/readyz")[0] == 503, every=0.2)
        one.start(ready=False)
        confine(servers, late, one)
        late.start_agent(ready=False)
        wait_until("it is put off", lambda: "cannot tell whether this host is a member" in late.agent.text())
        servers.etcd.members[0].resume()
        wait_until("it is let in", lambda: connections(one, late), seconds=60)
        assert "no member" not in late.agent.text()


@pytest.mark.takes_long
def test_an_ejection_that_a_restore_lost_is_handed_back_at_any_server():
    with Mesh() as mesh:
        servers = Servers(mesh, 1)
        first = servers[0]
        witness, stolen = mesh.host("witness").join(), mesh.host("stolen").join(start=False)
        weft(first, "backup", "before")
        weft(first, "host", "eject", "stolen")
        mesh.apply(entry("behind-the-ejection"))
        witness.agent.stop()
        first.stop()
        for file in first.host.state.glob("weft.db*"):
            file.unlink()
        weft(first, "restore", "before")
        first.start().use()
        servers.etcd.move(first.host, "--prefix", "/again")
        second = servers.add()
        assert row(second, stolen)["state"] == "active"
        confine(servers, witness, second)
        servers.pin(witness, second)
        wait_until("it is ejected again", lambda: row(first, stolen)["state"] == "ejected")


@pytest.mark.takes_long
def test_a_host_that_a_neighbor_at_another_server_reports_is_probed():
    with Mesh() as mesh:
        servers = Servers(mesh, 3)
        one, other = servers.followers()
        hosts = [mesh.host(name).service(name, 8080).settings(locality="eu/a") for name in ("hangs", "sees")]
        hangs, sees = join(servers, hosts[0], one), join(servers, hosts[1], other)
        weft(one, "gossip", "enable", "eu/a")
        wait_until("they gossip", lambda: (sees.status()["gossip"] or {}).get("alive") == 2, 60, every=0.2)
        hangs.agent.popen.send_signal(signal.SIGSTOP)
        wait_until("it is probed", lambda: "nor the server host=hangs" in one.process.text(), 60, every=0.2)
        wait_until("it is the last resort", lambda: all(workloads(s, "hangs")[0].get("lastResort") for s in servers))
        hangs.agent.kill()


@pytest.mark.takes_long
def test_a_crowd_that_vanishes_takes_few_commits():
    count, program = 300, "build/release/test/load/agents"
    if not (ROOT / program).exists():
        subprocess.run(["make", "-s", "-C", ROOT, program], check=True)
    with Mesh() as mesh:
        servers = Servers(mesh, 3)
        crowd = mesh.host("crowd").start(
            "agents", ROOT / program, mesh.token(uses=count), count, 2, stdin=subprocess.PIPE
        )

        def everywhere(state):
            line = f'weft_hosts{{endpoints="{state}"}} {count}\n'
            return all(line in s.api("GET", "/metrics")[1] for s in servers)

        def in_sync():
            return sum(bool(h.get("inSync")) for h in servers[0].get("/v1/status")["hosts"]) == count

        wait_until("all are in sync", in_sync, 120, every=1)
        before = servers.etcd.revision()
        crowd.kill()
        wait_until("all are the last resort", lambda: everywhere("last resort"), 60, every=0.5)
        print(f"{servers.etcd.revision() - before} commits")
        assert servers.etcd.revision() - before < count / 4
