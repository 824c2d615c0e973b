"""Three servers on etcd: joining, forwarding, gathering, and how agents and commands fail over."""

import json
import re
import signal

import pytest
from conftest import APP
from etcd import CLIENT_PORT, Authority
from fixtures.documents import STRICT_NAMESPACE
from mesh import PORT, Mesh, binary, wait_until
from servers import LINK_PORT, Server, Servers

long = pytest.mark.takes_long

POLICY = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: %s, namespace: x}\nspec: {}\n"
ROUTE = (
    "apiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {name: web}\n"
    "spec: {hosts: [web], http: [{timeout: 7s, route: [{destination: {host: web}}]}]}\n"
)


def add_laptop(mesh):
    laptop = mesh.host("laptop")
    del laptop.env["WEFT_SOCKET"]
    laptop.env["HOME"] = str(laptop.dir)
    return laptop


def succeed(done):
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def hosts_at(server):
    return {h["name"]: h for h in server.get("/v1/hosts")["items"]}


def policies(server):
    return {o["metadata"]["name"] for o in server.get("/v1/authorizationpolicy")["items"]}


@pytest.fixture(scope="module")
def mesh():
    """The host client and the login of laptop are older than the second and the third server."""
    with Mesh() as m:
        m.servers = Servers(m, count=1)
        client = m.host("client").settings(metrics="0.0.0.0:15020").service("client", 8080, protocol="http").join()
        m.operator = succeed(m.control.weft("operator", "create", "alice", "--role", "admin")).strip()
        m.servers.add(wait=False)
        m.servers.add()
        succeed(add_laptop(m).weft("login", m.operator))
        web = m.host("web").settings(metrics="0.0.0.0:15020").service("web", 8080, protocol="http")
        web.app("web", 8080, APP, NAME="web").join(start=False)
        m.servers.pin(web, m.servers["s3"])
        m.wait_service(client, "http://web:8080/")
        yield m


@pytest.fixture
def servers(mesh):
    """They all work again after the test."""
    yield mesh.servers
    for s in mesh.servers:
        if s.is_unplugged:
            s.plug()
        if s.is_paused:
            s.resume()
        if not s.process.alive():
            s.start()
    mesh.servers.wait_linked()
    mesh.servers["s1"].use()


# ---- joining ----


def test_agents_tokens_and_logins_know_all_servers(mesh, servers):
    addresses = {s.address for s in servers}
    assert json.loads((mesh["client"].state / "agent" / "agent.json").read_text())["servers"] == [servers[0].address]
    wait_until("the agent has learned them", lambda: set(mesh["client"].status()["link"]["servers"]) == addresses)
    for s in servers:
        rule = f"{s.host.ip4} tcp dport {PORT} return"
        wait_until(f"{s.name} is exempt", lambda: rule in mesh["client"].run("nft", "list", "ruleset").stdout)
    assert set(mesh.token().split(".", 4)[4].split(",")) == addresses
    (context,) = (mesh["laptop"].dir / ".config" / "weft" / "contexts").iterdir()
    assert set(json.loads(context.read_text())["servers"].split(",")) == addresses


def test_a_servers_token_admits_one_server_and_a_mistake_does_not_spend_it(mesh, servers):
    new, token = mesh.host("new"), succeed(servers["s2"].weft("token", "create", "--server")).strip()

    def refusal(*argv):
        done = new.weft(*argv)
        assert done.returncode != 0 and not (new.config / "server.ini").exists()
        return done.stderr

    assert "is for a server" in refusal("join", token)
    assert "is for hosts" in refusal("server", "join", mesh.token())
    assert "has this name already" in refusal("server", "join", token, "--name", "s2")
    assert "there is no file" in refusal("server", "join", token, "--name", "new", "--cert", "missing.pem")
    assert "has one use" in servers["s2"].weft("token", "create", "--server", "--uses", "2").stderr

    (new.dir / "token").write_text(token)
    flags = ["--name", "new", "--link-listen", "0.0.0.0:15113", "--link-advertise", f"{new.ip4}:15113"]
    flags += ["--token-file", "token", "--listen", f"{new.ip4}:15112", *servers.etcd.files(), "-o", "json"]
    assert json.loads(succeed(new.weft("server", "join", *flags)))["name"] == "new"
    again = mesh["laptop"].weft("server", "join", token, "--name", "other")
    assert again.returncode == 6 and "used already" in again.stderr
    assert any(r["action"] == "server.join" and r["object"] == "new" for r in servers["s3"].get("/v1/audit")["items"])

    process = new.start("server", binary(), "server", "run")
    wait_until("it is up", lambda: servers["s2"].states().get("new") == "up")
    wait_until("agents know it", lambda: f"{new.ip4}:15112" in mesh["web"].status()["link"]["servers"])
    assert re.search(r"^new +up +false", succeed(servers["s3"].weft("server", "list")), re.M)

    assert json.loads(succeed(servers["s2"].weft("server", "remove", "new", "-o", "json")))["removed"]
    wait_until("it stops", lambda: not process.alive())
    assert "was removed from the mesh" in process.text()
    assert "was removed from the mesh" in new.weft("server", "run").stderr
    assert set(servers["s3"].states()) == {"s1", "s2", "s3"}
    wait_until("agents forget it", lambda: len(mesh["web"].status()["link"]["servers"]) == 3)
    assert servers["s2"].weft("server", "remove", "new").returncode == 7


def test_the_port_for_servers_refuses_a_host(mesh, servers):
    agent = mesh["web"].state / "agent"
    url = f"https://{servers[0].host.ip4}:{LINK_PORT}/v1/peers/link"
    done = mesh["web"].curl(
        "--cacert", agent / "roots.pem", "--cert", agent / "host.crt", "--key", agent / "host.key", url
    )
    assert json.loads(done.stdout)["status"] == 403, done.stderr
    assert mesh["web"].curl("--cacert", agent / "roots.pem", url).returncode != 0


# ---- forwarding ----


def test_each_server_checks_a_request_and_its_warning_comes_once(servers):
    for server in servers:
        assert server.api("POST", "/v1/hosts/web/eject", {"dryRun": True})[0] == 422
        status, token = server.api("POST", "/v1/tokens", {"labels": ""})
        assert (status, token["warnings"]) == (201, ["labels is empty, so the token grants no label"])


def test_any_server_takes_a_change_and_the_audit_has_its_caller(mesh, servers):
    one, other = servers.followers()
    succeed(servers.writer().weft("apply", "-f", "-", text=POLICY % "at-the-writer"))
    assert f"local on {servers.writer().name}" in succeed(one.weft("history"))
    succeed(one.weft("apply", "-f", "-", text=POLICY % "local", env={"SUDO_USER": "bob"}))
    row = other.get("/v1/audit")["items"][0]
    assert row["source"] == f"local on {one.name}" and re.fullmatch(
        r"uid 0 \(root\) pid \d+, sudo by bob", row["actor"]
    )

    def remote(token, text):
        return mesh["laptop"].weft(
            "apply", "-f", "-", text=text, env={"WEFT_TOKEN": token, "WEFT_SERVER": other.address}
        )

    succeed(remote(mesh.operator, POLICY % "remote" + "# padding\n" * 200000))
    row = one.get("/v1/audit")["items"][0]
    assert row["source"] == mesh["laptop"].ip4 and row["actor"].startswith("alice")
    editor = succeed(one.weft("operator", "create", "eve", "--role", "edit", "--namespace", "y")).strip()
    assert remote(editor, POLICY % "beyond").returncode != 0
    assert remote(mesh.operator, "kind: Nothing\n").returncode == 4
    assert policies(one) >= {"local", "remote"} and "beyond" not in policies(one)


def test_every_route_that_writes_is_answered_by_the_writer(servers):
    """An empty request for a name that does not exist gets the same response from both."""
    writer, follower = servers.writer(), servers.followers()[0]
    skipped = re.compile("/v1/(authority|gossip|tokens$|console|storage|servers/(move|upgrade))")  # they would succeed
    routes = [
        (method.upper(), re.sub(r"\{\w+\}", "99999", path.replace("{kind}", "sidecar")))
        for path, methods in writer.get("/v1/openapi.json")["paths"].items()
        for method in methods
        if method in ("post", "put", "delete") and not skipped.match(path)
    ]
    assert len(routes) > 20
    assert [(r, follower.api(*r)[0]) for r in routes] == [(r, writer.api(*r)[0]) for r in routes]


def test_any_server_allows_a_caller(mesh, servers):
    follower = servers.followers()[0]
    status, response = follower.api("PUT", "/v1/services/default/web/callers/*?wait=1m")
    assert status == 200, response
    revision = servers.writer().get("/v1/revisions?limit=1")["items"][0]
    assert (revision["revision"], revision["source"]) == (response["revision"], f"local on {follower.name}")
    mesh.delete("authorizationpolicies", "web")


def test_a_token_that_is_limited_to_an_address_is_judged_by_the_hosts_own(mesh, servers):
    follower = servers.followers()[0]
    host = mesh.host("limited")
    rules = "add table inet only; add chain inet only out { type filter hook output priority 0; };"
    rules += f"add rule inet only out ip daddr != {follower.host.ip4} tcp dport {PORT} reject with tcp reset"
    succeed(host.run("nft", rules))
    refused = host.weft("join", mesh.token(**{"from": follower.host.ip4 + "/32"}))
    assert f"may not be used from {host.ip4}" in refused.stderr
    host.join(mesh.token(**{"from": host.ip4 + "/32"}), start=False)
    assert mesh.api("DELETE", "/v1/hosts/limited")[0] == 200


# ---- gathering ----


def test_every_server_shows_the_agents_of_all(mesh, servers):
    assert servers.server_of(mesh["client"]).name == "s1" and servers.server_of(mesh["web"]).name == "s3"
    mesh.wait_synced()
    for s in servers:
        status = s.get("/v1/status")
        assert {h["name"]: h["server"] for h in status["hosts"]} == {"client": "s1", "web": "s3"}
        assert status["connected"] == 2 and status["hostsAway"] == 0 and status["problems"] == []
        assert s.get("/v1/hosts/web")["inSync"] and not any(h.get("awaited") for h in status["hosts"])
        assert [x["name"] for x in status["servers"]] == ["s1", "s2", "s3"]
    s2 = servers["s2"]
    shown = succeed(s2.weft("status"))
    assert "s3: up, hosts: 1" in shown and ": up, writer" in shown
    assert 'weft_servers{state="up"} 3' in s2.get("/metrics")

    mesh["client"].http("http://web:8080/seen")
    found = s2.api("POST", "/v1/requests", {"path": "/seen"})[1]
    assert {r["host"] for r in found["items"]} == {"client", "web"} and found["silent"] == []
    assert s2.api("POST", "/v1/requests", {"path": "/seen", "after": found["next"]})[1]["items"] == []
    assert s2.api("POST", "/v1/requests", {"hosts": ["web"]})[1]["silent"] == []
    wait_until("the caller is known", lambda: "sa/client" in s2.weft("policy", "suggest", "web").stdout)


def test_a_dry_run_knows_the_callers_and_subscriptions_at_other_servers(mesh, servers):
    assert servers.writer() is not servers.server_of(mesh["web"])
    assert mesh["laptop"].http(f"http://{mesh['web'].ip4}:8080/").status == 200
    wait_until("the caller is listed", lambda: mesh["laptop"].ip4 in servers["s2"].weft("secure", "--check").stdout)
    route = ROUTE.replace("web", "client")  # nobody calls it
    assert "web" not in servers["s2"].api("POST", "/v1/apply?dryRun&hosts=all", route)[1]["hosts"]
    assert "client" in servers["s2"].api("POST", "/v1/apply?dryRun&hosts=all", ROUTE)[1]["hosts"]


def test_the_targets_for_prometheus_are_those_of_all_servers(mesh, servers):
    s2 = servers["s2"]
    ini = s2.host.config / "server.ini"
    ini.write_text(
        re.sub(r"(?m)^;? *metrics =.*\n", "", ini.read_text()).replace(
            "[server]\n", "[server]\nmetrics = 0.0.0.0:15014\n"
        )
    )
    s2.stop()
    s2.start()
    servers.wait_linked()
    token = (s2.host.state / "metrics.token").read_text().strip()
    done = s2.host.curl(
        "--cacert",
        s2.host.state / "ca" / "root.crt",
        "-H",
        f"Authorization: Bearer {token}",
        f"https://{s2.host.ip4}:15014/targets",
    )
    assert {t["labels"]["host"] for t in json.loads(done.stdout)} == {"client", "web"}


def test_the_hosts_of_a_silent_server_are_unknown(mesh, servers):
    asked, silent = servers["s2"], servers.server_of(mesh["web"])
    mesh["web"].agent.popen.send_signal(signal.SIGSTOP)  # so that it stays there
    try:
        silent.pause()
        status = asked.get("/v1/status")
        web = next(h for h in status["hosts"] if h["name"] == "web")
        assert status["silentServers"] == [silent.name] and web["unknown"] and not web["connected"]
        assert {"server-down", "server-unreachable"} & set(status["problemCodes"])
        wait_until("it is down", lambda: asked.states()[silent.name] == "down")
        found = asked.api("POST", "/v1/requests", {})[1]
        assert found["silentServers"] == [silent.name] and found["silent"] == ["web"]
        assert next(x for x in asked.get("/v1/callers")["items"] if x["name"] == "web")["unknown"] == ["web"]
        assert asked.api("POST", "/v1/apply?dryRun", STRICT_NAMESPACE)[1]["refused"]["unknown"] == ["web"]
        assert f"server {silent.name} does not answer" in asked.weft("get", "hosts").stderr
        shown = asked.host.run("script", "-qec", f"{binary()} status", "/dev/null")  # the table of a terminal
        assert shown.returncode == 1 and re.search(r"^web +unknown", shown.stdout, re.M)
    finally:
        mesh["web"].agent.popen.send_signal(signal.SIGCONT)


# ---- failing over ----


def test_an_agent_refuses_a_server_that_is_behind_it(mesh, servers):
    client = mesh["client"]
    file = client.state / "agent" / "stamp.json"
    client.agent.stop()
    saved = json.loads(file.read_text())
    assert saved["storeSeq"] > 0
    file.write_text(json.dumps({**saved, "storeSeq": saved["storeSeq"] + 10**6}))
    client.start_agent()
    wait_until("it is let in, since its view is the same", lambda: servers.server_of(client))
    revision = servers[0].api("POST", "/v1/apply", ROUTE)[1]["revision"]
    wait_until("it refuses the change", lambda: "has older state than this host" in client.agent.text())
    wait_until("it is turned away", lambda: any("may have older state" in s.process.text() for s in servers))
    assert client.status()["revision"] < revision
    client.agent.stop()
    file.write_text(json.dumps(saved))
    client.start_agent()
    wait_until("it follows again", lambda: client.status()["revision"] >= revision)


def test_agents_and_commands_go_on_when_the_writer_loses_its_power(mesh, servers):
    client, writer = mesh["client"], servers.writer()
    servers.pin(client, writer)
    token = mesh.token()  # it names the writer first
    load = client.load("http://web:8080/")
    writer.unplug()
    wait_until("the agent is at another server", lambda: servers.server_of(client) not in (None, writer))
    assert "nothing heard" not in client.agent.text()
    servers.writer().use()
    succeed(mesh["laptop"].weft("apply", "-f", "-", text=POLICY % "after"))
    assert mesh["laptop"].weft("status").returncode == 1
    mesh.host("newcomer").join(token, start=False)
    assert mesh.api("DELETE", "/v1/hosts/newcomer")[0] == 200
    mesh.wait_synced()
    assert set(load.stop()["statuses"]) == {"200"}
    writer.plug()
    wait_until("it has caught up", lambda: "after" in policies(writer))


def test_a_write_whose_answer_is_lost_is_reported_as_unknown_and_not_repeated(mesh, servers):
    follower, writer = servers.followers()[0], servers.writer()
    laptop = mesh["laptop"]
    # This write waits for the follower's link, which may still be recovering from an earlier outage.
    env = {"WEFT_TOKEN": succeed(follower.weft("operator", "create", "carol", "--role", "admin")).strip()}
    # Once the command connects, only acknowledgements arrive from the writer.
    follower.nft(
        "table inet blocked {\nset called { type inet_proto; flags dynamic; }\n"
        "chain in {\ntype filter hook input priority -10\n"
        f"ip saddr {laptop.ip4} tcp flags syn add @called {{ ip protocol }}\n"
        f"ip saddr {writer.host.ip4} tcp sport {LINK_PORT} ip length > 100 ip protocol @called drop\n}}\n}}\n"
    )
    before = len(writer.get("/v1/tokens")["items"])
    try:
        process = laptop.start("token", binary(), "token", "create", env=env | {"WEFT_SERVER": follower.address})
        wait_until("the writer has made it", lambda: len(writer.get("/v1/tokens")["items"]) > before)
        writer.kill()
        wait_until("the command ends", lambda: not process.alive())
    finally:
        follower.unblock()
    assert process.popen.returncode == 8 and "unknown whether" in process.text()
    assert len(servers.writer().get("/v1/tokens")["items"]) == before + 1


@long
def test_an_agent_leaves_a_server_that_hangs(mesh, servers):
    server = servers.followers()[0]
    client = servers.pin(mesh["client"], server)
    server.pause()
    wait_until("the agent is at another server", lambda: servers.server_of(client) not in (None, server))
    assert "does not answer a ping" in client.agent.text()


@long
@pytest.mark.parametrize(
    "ports", [[CLIENT_PORT], [LINK_PORT], [CLIENT_PORT, LINK_PORT]], ids=["etcd", "servers", "both"]
)
def test_a_server_that_is_cut_off_sends_its_agents_away(mesh, servers, ports):
    server = servers.followers()[0]
    client = servers.pin(mesh["client"], server)
    moves = client.agent.text().count("moving to another server")
    server.block(*ports)
    try:
        wait_until("the agent has left", lambda: servers.server_of(client) not in (None, server), 60)
        assert client.agent.text().count("moving to another server") > moves
        assert not server.host.listens(PORT)
        assert "server-cut-off" in server.get("/v1/status")["problemCodes"]
    finally:
        server.unblock()
    wait_until("it accepts agents again", lambda: server.host.listens(PORT))


@long
def test_a_writer_that_reaches_no_other_server_resigns(servers):
    writer = servers.writer()
    writer.block(LINK_PORT)
    try:
        wait_until("another one writes", lambda: servers.writer() is not writer, 60)
    finally:
        writer.unblock()


@long
def test_all_keep_their_agents_while_etcd_is_down(mesh, servers):
    since = mesh["web"].status()["link"]["since"]
    servers.etcd.members[0].kill()
    try:
        wait_until("all are stale", lambda: set(servers[0].states().values()) == {"stale"})
        refused = servers[1].weft("apply", "-f", "-", text=POLICY % "never")
        assert refused.returncode != 0
        assert "web" in succeed(mesh["laptop"].weft("get", "hosts"))
        assert mesh["web"].status()["link"]["since"] == since and all(s.host.listens(PORT) for s in servers)
    finally:
        servers.etcd.members[0].start()


@long
def test_a_host_follows_when_all_servers_are_replaced():
    with Mesh() as m:
        servers = Servers(m, count=1)
        first, stays, away = servers[0], m.host("stays").join(), m.host("away").join()
        away.agent.stop()
        assert "only server" in first.weft("server", "remove", "s1").stderr
        second = servers.add().use()
        refused = second.weft("server", "remove", "s1")
        assert refused.returncode == 5 and "1 host may know no other server than s1 (away)" in refused.stderr
        assert "weft ca rotate" in succeed(second.weft("server", "remove", "s1", "--force"))
        wait_until("it stops", lambda: not first.process.alive())
        wait_until("the agent has followed", lambda: servers.server_of(stays) is second)
        stays.agent.stop()
        stays.start_agent()
        wait_until("it finds the server after a restart", lambda: servers.server_of(stays) is second)
        assert "does not answer" not in stays.weft("doctor").stdout
        assert "has left" in succeed(stays.weft("leave"))


@long
def test_a_join_that_fails_at_etcd_can_be_repeated_with_a_passphrase_and_an_account():
    with Mesh() as m:
        passphrase = m.dir / "passphrase"
        passphrase.write_text("a long passphrase\n")
        servers = Servers(m, count=1, init_flags=["--ca-passphrase-file", passphrase])
        new = Server(m, m.host("s2").account(4711))
        flags = ["--name", "s2", "--advertise", new.address, "--user", "4711", "--config-dir", new.host.config]
        flags += ["--state-dir", new.host.state / "server", "--socket", new.host.socket]
        token = servers.token()
        assert "have a passphrase" in new.weft("server", "join", token, *flags).stderr
        flags += ["--ca-passphrase-file", passphrase]
        cert, key = Authority(m.dir / "other-pki").issue("weft")
        failed = new.weft("server", "join", token, *flags, "--cert", cert, "--key", key)
        assert "the token is still valid" in failed.stderr and "certificate" in failed.stderr, failed.stderr
        succeed(new.weft("server", "join", token, *flags))
        assert {f.stat().st_uid for f in (new.host.state / "server").rglob("*")} == {4711}
        servers.all.append(new.start())
        servers.wait_linked()


@long
def test_a_server_with_more_than_its_share_passes_sessions_on():
    with Mesh() as m:
        servers = Servers(m, count=1)
        for n in range(22):
            m.host(f"h{n}").settings(capture="off", dns="off").join()
        servers.add()

        def sessions():
            return [x["sessions"] for x in servers[0].get("/v1/servers")["items"]]

        wait_until("both have half", lambda: sessions() == [11, 11], 60)


@long
def test_every_server_has_the_traffic_and_counts_a_call_once_when_another_fails(mesh, servers):
    def failed_at(server):
        rows = server.get("/v1/traffic/counts?service=web&status=507")["rows"]
        return sum(row["failed"] for row in rows)

    def fail_calls(total, at):
        assert [a.status for a in mesh["client"].many("http://web:8080/status/507", 20)] == [507] * 20
        for server in at:
            wait_until(f"a server has {total}", lambda s=server: failed_at(s) == total, every=0.3)

    fail_calls(20, servers)
    lost = servers.server_of(mesh["client"])
    lost.kill()
    fail_calls(40, [s for s in servers if s is not lost])
    lost.start()
    wait_until("it has caught up", lambda: failed_at(lost) == 40, every=0.3)
