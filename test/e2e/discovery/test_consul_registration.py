"""Registration by Consul's API: with the requests of a scheduler, and with Consul's command line and Vault."""

import json
import uuid

import conda
import pytest
from conftest import APP
from mesh import PYTHON, Mesh, wait_until

ADDRESS = "127.0.0.1:8500"
STRICT = """apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: apps}
spec: {mtls: {mode: STRICT}}
"""
DENY_AT_80 = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: secret, namespace: apps}
spec: {action: DENY, rules: [{to: [{operation: {ports: ["80"], paths: [/secret]}}]}]}
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("node").settings(consul_api="0.0.0.0:8500", consul_users="4001")
        mesh["node"].service("files", 7000, namespace="apps").join(services="apps/*")
        mesh.host("shop").join(services="apps/*")
        mesh.host("stranger")
        mesh.apply(STRICT)
        yield mesh


def get(host, path):
    return host.http(f"http://{ADDRESS}/v1/{path}")


def put(host, path, body=None):
    return host.http(f"http://{ADDRESS}/v1/{path}", method="PUT", body=json.dumps(body) if body else None)


def register_task(host, name, port, **more):
    """Returns the ID, which is of Nomad's form."""
    id_ = f"_nomad-task-{uuid.uuid4()}-group-{name}-{name}-http"
    answer = put(host, "agent/service/register", {"ID": id_, "Name": name, "Address": host.ip4, "Port": port, **more})
    assert answer.status == 200, answer
    return id_


def states(host, service):
    return [c["Status"] for c in get(host, "agent/checks").json().values() if c["ServiceID"] == service]


def listed(host, name):
    return [s for s in host.status()["services"] if s["name"] == name]


def test_a_task_is_guarded_until_it_has_stopped_and_its_port_is_reused(m):
    node, shop, stranger = m["node"], m["shop"], m["stranger"]
    direct = f"http://{node.ip4}:25001/"
    web = register_task(node, "web", 25001, Check={"HTTP": direct, "Interval": "10s"})
    wait_until("a server has accepted the task", lambda: states(node, web) == ["critical"])
    node.app("web", 25001, APP, NAME="web")
    m.wait_apps(shop, "http://web/", "web")
    assert states(node, web) == ["passing"]
    m.apply(DENY_AT_80)
    assert [shop.http(url).status for url in (direct, direct + "secret", "http://web/secret")] == [200, 403, 403]

    assert put(node, f"agent/service/deregister/{web}").status == 200
    assert web not in get(node, "agent/services").json()
    m.wait_service(shop, "http://web/", good=lambda a: a.status == 503)
    assert shop.http(direct).status == 200
    assert [s["health"]["state"] for s in listed(node, "web")] == ["deregistered"]
    assert stranger.http(direct, timeout=2).status == 0

    node.apps["web"].stop()
    register_task(node, "cart", 25001)
    node.app("cart", 25001, APP, NAME="cart")
    m.wait_apps(shop, "http://cart/", "cart")
    assert listed(node, "web") == []
    assert stranger.http(direct, timeout=2).status == 0


def test_a_registration_opens_no_program_at_another_address(m):
    """In a namespace that is not STRICT."""
    host, stranger = m.host("several").settings(consul_api=ADDRESS).join(), m["stranger"]
    places = {"alpha": ("10.77.0.101", 8080), "beta": ("10.77.0.102", 8080), "admin": ("127.0.0.1", 8081)}
    host.run("ip address add 10.77.0.101/24 dev eth0; ip address add 10.77.0.102/24 dev eth0")
    for name, (address, port) in places.items():
        host.app(name, port, APP, NAME=name, BIND=address)
        assert put(host, "agent/service/register", {"Name": name, "Address": address, "Port": port}).status == 200
    for caller in (m["shop"], host):
        m.wait_apps(caller, "http://alpha.default:8080/", "alpha")
    for caller in (stranger, m["shop"], host):
        for name in ("alpha", "beta"):
            m.wait_apps(caller, f"http://{places[name][0]}:8080/", name)
        assert 200 not in [caller.http(f"http://{host.ip4}:{port}/").status for port in (8080, 8081)]

    register_task(m["node"], "alpha", 25030)
    wait_until("a note", lambda: any("alpha has instances in several" in note for note in host.status()["notes"]))


def test_only_this_host_reads_and_only_its_listed_users_write(m):
    node = m["node"]

    def as_user(uid, *argv):
        user = ("setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups")
        return node.run(*user, "curl", "-qso", "/dev/null", "-w", "%{http_code}", *argv).stdout

    write = ("-XPUT", f"{ADDRESS}/v1/agent/service/deregister/absent")
    assert [as_user(uid, *write) for uid in (0, 4001, 4002)] == ["200", "200", "403"]
    assert as_user(4002, f"{ADDRESS}/v1/agent/self") == "200"
    assert as_user(0, "-H", "Host: evil.example.com", f"{ADDRESS}/v1/agent/self") == "403"
    assert m["stranger"].http(f"http://{node.ip4}:8500/v1/agent/self").status == 403
    assert any("user 4002" in note for note in node.status()["notes"])


def test_only_writers_and_the_agents_socket_get_the_output_of_a_check(m):
    node = m["node"]

    def read_as(uid, *urls):
        return node.run("setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups", "curl", "-qs", *urls).stdout

    task = register_task(node, "orders", 25040, Check={"CheckID": "database", "TTL": "10m"})
    assert put(node, "agent/check/update/database", {"Status": "critical", "Output": "wrong hush"}).status == 200
    wait_until("the check is listed", lambda: "database" in read_as(4002, f"{ADDRESS}/v1/health/checks/orders"))
    checks = [json.loads(read_as(uid, f"{ADDRESS}/v1/agent/checks"))["database"] for uid in (0, 4001, 4002)]
    assert [check["Output"] for check in checks] == ["wrong hush", "wrong hush", ""]
    assert "its check got: wrong hush" in node.weft("status").stdout
    routes = ("health/service/orders", "health/state/any", "health/node/node", f"agent/service/{task}")
    public = read_as(4002, *(f"{ADDRESS}/v1/{route}" for route in routes), "127.0.0.1:15000/status")
    assert "database" in public and "hush" not in public
    assert put(node, f"agent/service/deregister/{task}").status == 200


@pytest.mark.parametrize(
    ("path", "body", "status", "said"),
    [
        ("agent/service/register", {"Name": "x", "Port": 7000}, 400, "services.d"),
        ("agent/service/register", {"Name": "x", "Tags": ["t" * 17000]}, 400, "16 KiB"),
        ("agent/service/register", {"Name": "x", "Connect": {"SidecarService": {}}}, 400, "Connect"),
        ("agent/check/register", {"Name": "x", "TTL": "1s"}, 400, "ServiceID"),
        ("agent/check/register", {"Name": "x", "TTL": "1s", "ServiceID": "x"}, 404, "Unknown service"),
        ("agent/service/maintenance/x?enable=true", None, 404, "Unknown service"),
        ("agent/check/pass/x", None, 404, "Unknown check"),
        ("agent/check/deregister/x", None, 200, ""),
        ("agent/services", None, 405, "GET"),
        ("session/create", None, 501, "/v1/session"),
    ],
)
def test_bad_input_gets_its_reason_and_changes_nothing(m, path, body, status, said):
    answer = put(m["node"], path, body)
    assert (answer.status, said in answer.body) == (status, True), answer
    assert "x" not in get(m["node"], "agent/services").json()


def test_clients_that_look_for_a_leader_find_one(m):
    own = f"{m['node'].ip4}:8500"
    assert [get(m["node"], f"status/{what}").json() for what in ("leader", "peers")] == [own, [own]]


def test_a_check_warns_before_it_is_critical(m):
    check = {"TCP": "localhost:25099", "Interval": "1s", "Status": "passing"}
    task = register_task(
        m["node"], "w", 25099, Check={**check, "FailuresBeforeWarning": 1, "FailuresBeforeCritical": 999}
    )
    wait_until("it warns", lambda: states(m["node"], task) == ["warning"])


def test_a_deploy_runs_the_checks_of_a_registration(m):
    node = m["node"]
    node.app("till", 25040, APP, NAME="till")
    for path, code, said in (("", 0, "after the command\n"), ("status/500", 10, "is critical")):
        check = {"HTTP": f"http://{node.ip4}:25040/{path}", "Interval": "1h", "Status": "passing"}
        till = {"Name": "till", "Port": 25040, "Check": check}
        assert put(node, "agent/service/register", till).status == 200
        node.settle()
        done = node.weft("deploy", "apps/till", "--watch", "0s", "--timeout", "2s", "--", "true")
        assert done.returncode == code and said in done.stdout + done.stderr, done
    assert put(node, "agent/service/deregister/till").status == 200
    node.apps["till"].stop()
    assert node.weft("undrain", "apps/till").returncode == 0


def test_status_names_what_clients_miss(m):
    assert get(m["node"], "kv/secret-name").status == 501
    assert get(m["node"], "agent/services?filter=x").status == 400
    notes = [note for note in m["node"].status()["notes"] if "/v1/kv" in note]
    assert len(notes) == 1 and "secret-name" not in notes[0]


def test_checks_are_left_out_without_a_grant(m):
    node = m["node"]
    check = {"TTL": "1h", "Status": "passing"}
    foreign = register_task(node, "db", 25010, Meta={"weft_namespace": "other"}, Check=check)
    own = register_task(node, "own", 25011, Check=check)
    wait_until("the server has answered", lambda: states(node, own) and listed(node, "db")[0]["refused"])
    assert states(node, foreign) == []
    wait_until("status has the remedy", lambda: "weft host grant" in m.control.weft("status").stdout)


def test_a_registration_without_a_grant_leaves_a_working_port_as_it_was(m):
    node = m["node"].app("exporter", 9100, APP)
    load = m["stranger"].load(f"http://{node.ip4}:9100/")
    body = {"Name": "exporter", "Port": 9100, "Meta": {"weft_namespace": "other"}}
    assert put(node, "agent/service/register", body).status == 200
    wait_until("status says so", lambda: "port 9100 stays as it was" in str(node.status()["problems"]))
    load.wait_for(10)
    seen = load.stop()
    assert set(seen["statuses"]) == {"200"} and not seen["errors"], seen
    assert put(node, "agent/service/deregister/exporter").status == 200


def test_consuls_command_line_registers_a_file(m):
    node = m["node"].app("legacy", 8081, APP, NAME="legacy")
    (node.dir / "legacy.hcl").write_text(
        'service {\n name = "legacy"\n port = 8081\n tags = ["a"]\n'
        ' check {\n tcp = "localhost:8081"\n interval = "10s"\n }\n}\n'
    )

    def consul(*argv):
        done = node.run(conda.program("consul", "consul"), *argv)
        assert done.returncode == 0, done.stderr

    consul("services", "register", "legacy.hcl")
    m.wait_apps(m["shop"], "http://legacy:8081/", "legacy")
    consul("maint", "-enable", "-service", "legacy")
    m.wait_service(m["shop"], "http://legacy:8081/", good=lambda a: a.status == 503)
    consul("maint", "-disable", "-service", "legacy")
    m.wait_apps(m["shop"], "http://legacy:8081/", "legacy")
    consul("services", "deregister", "legacy.hcl")
    assert "legacy" not in get(node, "agent/services").json()


def test_a_restart_keeps_registrations_and_a_held_port_is_a_problem(m):
    node = m["node"].app("kept", 25020, APP, NAME="kept")
    kept = register_task(node, "kept", 25020, Check={"CheckID": "kept:ttl", "TTL": "1h"})
    assert put(node, "agent/check/update/kept:ttl", {"Status": "warning"}).status == 200
    m.wait_apps(m["shop"], "http://kept/", "kept")
    wait_until("it is accepted", lambda: states(node, kept))
    before, calls = get(node, "agent/services").json(), m["shop"].load("http://kept/")
    old = node.agent
    node.start_agent("--replace", ready=False)
    wait_until("the old agent has retired", lambda: "another agent serves" in old.text())
    calls.wait_for(20)
    assert set(calls.stop()["statuses"]) == {"200"}
    assert (get(node, "agent/services").json(), states(node, kept)) == (before, ["warning"])

    node.agent.stop()
    old.stop()
    holder = node.start("holder", PYTHON, "-m", "http.server", "8500")
    wait_until("the port is held", lambda: node.listens(8500))
    node.start_agent()
    assert "consul-api" in node.status()["problemCodes"]
    holder.stop()
    wait_until("the API answers", lambda: states(node, kept) == ["warning"])
    assert "consul-api" not in node.status()["problemCodes"]


@pytest.mark.takes_long
def test_many_registrations_do_not_end_the_session(m):
    node = m["node"]
    check = {"TTL": "1h", "Status": "passing"}
    ids = {register_task(node, f"many-{i % 20}", 26000 + i, Check=check) for i in range(100)}
    wait_until("all are accepted", lambda: ids <= {c["ServiceID"] for c in get(node, "agent/checks").json().values()})
    for _ in range(70):  # each reload registers
        assert node.page("/reload", "POST")[0] == 200
    node.settle()
    assert "too often" not in m.server_process.text()
    assert "session" not in node.status()["link"]["problem"]


@pytest.mark.takes_long
def test_vault_is_used_while_it_is_unsealed():
    with Mesh() as m:
        m.server()
        host = m.host("safe").settings(consul_api=ADDRESS).join()
        shop = m.host("shop").join()
        (host.dir / "vault.hcl").write_text(
            f'disable_mlock = true\napi_addr = "http://{host.ip4}:8200"\nstorage "inmem_ha" {{}}\n'
            'listener "tcp" {\n address = "0.0.0.0:8200"\n tls_disable = true\n}\n'
            f'service_registration "consul" {{\n address = "{ADDRESS}"\n}}\n'
        )
        host.start("vault", conda.program("vault", "vault"), "server", "-config", "vault.hcl")
        own, url = f"vault:{host.ip4}:8200", "http://vault:8200/v1/sys/health"
        wait_until("the sealed Vault is registered", lambda: states(host, own) == ["critical"])

        def vault(path, body, **more):
            return host.http(f"http://127.0.0.1:8200/v1/sys/{path}", method="PUT", body=json.dumps(body), **more)

        keys = vault("init", {"secret_shares": 1, "secret_threshold": 1}).json()
        vault("unseal", {"key": keys["keys"][0]})
        m.wait_service(shop, url)
        assert "/sa/host-" in host.status()["callsAs"]
        vault("seal", {}, headers={"X-Vault-Token": keys["root_token"]})
        wait_until("the sealed Vault is critical", lambda: states(host, own) == ["critical"])
        m.wait_service(shop, url, good=lambda a: "no healthy upstream" in a.body)
