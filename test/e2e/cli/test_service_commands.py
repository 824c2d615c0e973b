"""The commands about one service: describe, allow, the note on open services, and leave."""

import json
import os
import pty
import re
import shlex
import subprocess

import pytest

from conftest import APP
from mesh import PATIENCE, PYTHON, Mesh, binary, wait_until

ORDERS = "http://orders:8080/"
POLICY = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: %s}\nspec: {%s}\n"
OF_ORDERS = "selector: {matchLabels: {app: orders}}"
SHOP = "cluster.local/ns/default/sa/shop"
POOL = """import socket
s = socket.create_connection(("db", 5432))
s.sendall(b"ready")
print(s.recv(5))
s.recv(1)
"""


def weft(host, line, code=0):
    done = host.weft(*shlex.split(line))
    assert done.returncode == code, done
    return done.stdout + done.stderr


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        m.host("orders").service("orders", 8080, protocol="http", version="v1").app("orders", 8080, APP).join()
        m.host("shop").service("shop", 8080).join()
        m.host("books").service("billing", 8080, namespace="money", account="clerk").app("books", 8080, APP).join()
        m.host("desk").join()
        for caller in ("shop", "desk"):
            m.wait_service(m[caller], ORDERS)
        m.wait_service(m["books"], "http://orders.default:8080/")
        yield m


@pytest.fixture
def m(mesh):
    yield mesh
    mesh.clear()


def admitted(m):
    answers = {name: m[name].http("http://orders.default:8080/").status for name in ("shop", "books", "desk")}
    assert set(answers.values()) <= {200, 403}, answers
    return [name for name, status in answers.items() if status == 200]


def policies(m):
    return {p["metadata"]["name"]: p["spec"].get("rules", []) for p in m.api("GET", "/v1/ap")[1]["items"]}


def test_the_page_of_a_service_has_its_instances_callers_rules_and_policies(m):
    c = m.control
    m.apply(
        POLICY % ("mine", OF_ORDERS + ", rules: [{}]")
        + "---\n"
        + POLICY % ("shops", OF_ORDERS.replace("orders", "shop"))
    )
    rule = "{apiVersion: networking.istio.io/v1, kind: %s, metadata: {name: %s}, spec: {%s}}"
    m.apply(rule % ("DestinationRule", "pool", "host: orders"))
    m.apply(rule % ("VirtualService", "alias", "hosts: [shop], http: [{route: [{destination: {host: orders}}]}]"))
    weft(c, "secure orders")
    wait_until(
        "the calls are counted", lambda: re.search(r"default/shop: \d+ call", weft(c, "describe svc orders")), every=0.5
    )
    page = weft(c, "describe service orders")
    assert f"orders at {m['orders'].ip4} port 8080, version v1: in use" in page and "mutual TLS  STRICT" in page
    assert set(re.findall(r"([A-Z]\w+) default/(\w+)", page)) == {
        ("AuthorizationPolicy", "mine"),
        ("DestinationRule", "pool"),
        ("VirtualService", "alias"),
        ("PeerAuthentication", "orders"),
    }
    assert re.search(r"it calls +default/orders: \d+ call", weft(c, "describe service shop"))
    assert json.loads(weft(c, "describe svc/orders -o json"))["calls"]["total"][0]["calls"] > 0


def test_a_listed_service_is_found_by_each_of_its_names(m):
    c = m.control
    for name in ("billing", "money/billing", "billing.money", "billing.money.svc.cluster.local", "billing -n money"):
        assert weft(c, f"describe service {name}").startswith("service     money/billing\n")
    assert "write money/billing" in weft(c, "describe service billing -n default", 7)
    for line in ("get services orders", "get svc orders", "get service/orders", "get endpoints orders"):
        assert len(rows := weft(c, line).splitlines()) == 2 and "orders" in rows[1]
    for command, meant in (("describe service", "default/orders"), ("get services", "orders")):
        assert f"did you mean {meant}?" in weft(c, f"{command} order", 7)
        assert "weft get services" in weft(c, f"{command} warehouse", 7)
    assert "try: weft get services orders" in weft(c, "get svc orders -o yaml", 7)
    m.apply(
        "{apiVersion: v1, kind: Service, metadata: {name: all}, spec: {selector: {app: orders}, ports: [{port: 8080}]}}"
    )
    assert re.search(r"instances +orders at .*\n\nKind: +Service", weft(c, "describe service all"), re.S)
    assert json.loads(weft(c, "describe svc all -o json"))["items"][0]["document"]["kind"] == "Service"
    m.delete("svc", "all")


def test_the_first_policy_does_not_cut_off_other_callers_unasked(m):
    c, revision = m.control, m.revision()
    assert "+++ AuthorizationPolicy/default/orders" in weft(c, "allow shop orders --dry-run")
    said = weft(c, "allow shop orders", 5)
    assert "this would refuse" in said and "refuse host:desk, which has called" in said and "--keep" in said
    assert "every member may call it" in weft(c, "allow shop orders --remove", 1)
    assert m.revision() == revision
    said = weft(c, "allow shop orders --force --wait --timeout 1m --message first")
    assert said.index("refused: desk") < said.index("AuthorizationPolicy/orders created")
    assert admitted(m) == ["shop"]
    again = c.weft("policy", "suggest")
    assert "name: orders" not in again.stdout and "default/orders is left out" in again.stderr
    assert "name: orders" in weft(c, "policy suggest orders")


def test_a_dry_run_finds_a_connection_that_has_never_ended():
    with Mesh() as m:
        m.server()
        m.host("db").service("db", 5432, protocol="tcp").app("db", 5432, APP, MODE="echo").join()
        shop = m.host("shop").service("shop", 8080).join()
        wait_until("db has a name", lambda: shop.resolve("db"))
        pool = shop.start("pool", PYTHON, "-uc", POOL)
        wait_until("the pool is connected", lambda: "ready" in pool.text())
        closed = POLICY % ("closed", "")

        def is_found():
            return "1 affected" in m.control.weft("apply", "-f", "-", "--dry-run", text=closed).stdout

        wait_until("the dry run has the connection", is_found)
        assert pool.alive()


def test_a_dry_run_of_a_rate_limit_finds_the_connections_with_their_own_tls():
    limit = "apiVersion: weft/v1\nkind: RateLimit\nmetadata: {name: all}\n"
    limit += "spec: {limits: [{name: a, requests: 9, interval: 1s}]}\n"
    send = "import socket, sys; s = socket.create_connection((sys.argv[1], int(sys.argv[2]))); "
    send += "s.sendall(bytes.fromhex(sys.argv[3])); assert s.recv(1)"
    hello, other = "16030100050100000100", "0000000804d2162f"
    with Mesh() as m:
        m.server()
        db = m.host("db").service("own", 8443).service("declared", 8444, protocol="tcp").service("plain", 8445)
        calls = {"own": (8443, hello), "declared": (8444, hello), "plain": (8445, other)}
        for name, (port, _) in calls.items():
            db.app(name, port, APP, MODE="echo")
        db.join()
        shop = m.host("shop").join()

        def served():
            return [
                name
                for name, call in calls.items()
                if shop.run(PYTHON, "-c", send, name, *map(str, call)).returncode == 0
            ]

        wait_until("all are served", lambda: served() == list(calls))
        said = m.control.weft("apply", "-f", "-", "--dry-run", text=limit).stdout
        assert "1 affected" in said and "8443" in said and "set protocol = tls" in " ".join(said.split()), said
        m.apply(limit)
        assert served() == ["declared", "plain"]


def test_the_line_in_a_refusal_lets_the_caller_in_and_remove_takes_it_away(m):
    c = m.control
    m.apply(POLICY % ("closed", OF_ORDERS))
    for host, caller in (("shop", "shop"), ("books", "money/billing"), ("desk", "host:desk")):
        assert m[host].http("http://orders.default:8080/", headers={"x-request-id": f"of-{host}"}).status == 403
        line = f"allow {caller} orders"
        assert weft(c, f"explain {host} orders.default", 1).endswith(f": weft {line}\n")
        wait_until("both ends have it", lambda: f": weft {line}\n" in c.weft("explain", f"of-{host}").stdout)
        weft(c, f"{line} --wait --expect-revision {m.revision()}")
        assert admitted(m)[-1] == host
    assert "nothing changed" in weft(c, "allow shop orders") and list(policies(m)) == ["closed"]
    said = weft(c, "allow shop orders --remove --wait")
    assert "refused: shop" in said and "shop has called default/orders" in said
    assert admitted(m) == ["books", "desk"]
    weft(c, "allow billing default/orders --remove --namespace money --confirm 1h")
    assert "awaits confirmation" in weft(c, "allow billing default/orders --remove --namespace money", 5)
    weft(c, "confirm")
    weft(c, "allow desk orders --remove --wait")
    assert admitted(m) == [] and policies(m) == {"closed": []}


def test_allow_leaves_shared_and_owned_policies_alone_and_says_what_still_decides(m):
    c = m.control
    m.apply(POLICY % ("team", "rules: [{from: [{source: {principals: [%s]}}]}]" % SHOP))
    assert c.weft("apply", "--owner", "git", "-f", "-", text=POLICY % ("orders", OF_ORDERS)).returncode == 0
    before = policies(m)
    assert "still allowed by AuthorizationPolicy default/team" in weft(c, "allow shop orders --remove", 1)
    m.apply(POLICY % ("never", "action: DENY, rules: [{from: [{source: {namespaces: [money]}}]}]"))
    assert "still refused by AuthorizationPolicy default/never" in weft(c, "allow money/billing orders", 1)
    after = policies(m)
    assert set(after) - set(before) == {"never", "orders-callers"} and {k: after[k] for k in before} == before
    weft(c, "allow money/billing orders --remove")
    assert "orders-callers" not in policies(m)


def test_keep_allows_the_known_callers_also_in_plaintext(m):
    c, url = m.control, f"http://{m['orders'].ip4}:8080/"
    assert c.http(url).status == 200
    wait_until("it is known", lambda: f"refuse {c.ip4}, which" in weft(c, "allow shop orders --dry-run"))
    weft(c, "allow shop orders --keep --wait")
    assert len(admitted(m)) == 3 and c.http(url).status == 200
    assert re.search(rf"default/orders: ALLOW, from default/shop, .*{c.ip4}", weft(c, "describe service orders"))
    weft(c, f"allow {c.ip4} orders --remove --wait")
    assert c.http(url).status == 403


def test_keep_does_not_guess_which_program_of_a_host_has_called():
    with Mesh() as m:
        c = m.server()
        store = m.host("store").service("store", 8080, protocol="http").app("store", 8080, APP).join().settle()
        shared = m.host("shared").service("job", 8080, run_as=52031)

        def preview(flag):
            return weft(c, f"allow store store --dry-run {flag}")

        assert shared.http(f"http://{store.ip4}:8080/").status == 200
        wait_until("it is known", lambda: shared.ip4 in preview(""))
        shared.join().settle()
        wait_until("it is a member", lambda: "default/job" in preview("--keep"))
        assert "several identities" in weft(c, "allow store store --keep", 5)
        weft(c, "allow store store --keep --force")
        assert [name.split("/")[-1] for name in policies(m)["store"][0]["from"][0]["source"]["principals"]] == ["store"]


def test_an_identity_that_the_calls_lack_is_not_written(m):
    c, both = m.control, m.host("cart").service("cart", 81).service("wiki", 82).join()
    edge = m.host("edge")
    edge.join_flags = ["--gateway"]
    edge.join()
    m.apply(POLICY % ("closed", OF_ORDERS))
    for caller, line in (("cart", "host:cart"), ("books", "money/billing"), ("edge", "default/gateway")):
        wait_until(
            "it is refused",
            lambda: f"weft allow {line} default/orders" in c.weft("allow", caller, "orders", "--dry-run").stderr,
        )  # noqa: B023
    weft(c, "allow cart orders", 4)
    assert policies(m) == {"closed": []}
    weft(c, "allow host:cart orders")
    m.wait_service(both, ORDERS)
    weft(c, "allow money/billing orders")
    assert "weft allow money/billing default/orders --remove" in weft(c, "allow books orders --remove", 1)
    weft(c, "allow cart orders --remove --wait")
    assert both.http(ORDERS).status == 403 and admitted(m) == ["books"]
    for host in (both, edge):
        host.agent.kill()
        weft(c, f"host remove {host.name}")


def test_commands_that_run_at_once_all_add_their_caller(m):
    m.apply(POLICY % ("closed", OF_ORDERS))
    started = [m.control.start(f"allow{i}", binary(), "allow", f"192.0.2.{i}", "orders") for i in range(4)]
    assert [p.popen.wait(PATIENCE) for p in started] == [0] * 4
    assert len(policies(m)["closed"][0]["from"][0]["source"]["ipBlocks"]) == 4


def test_allow_refuses_what_it_cannot_name(m):
    revision = m.revision()
    for line, code, said in (
        ("shpo orders", 7, "no service shpo"),
        ("shop orders:8080", 2, "leave out the port"),
        ("shop oders", 7, "no service oders"),
        ("billing orders", 7, "write money/billing"),
        ("shop orders --remove --force", 2, "--force"),
        ("shop orders --socket absent", 3, "absent"),
        ("shop orders --context absent", 7, "absent"),
    ):
        assert said in weft(m.control, f"allow {line}", code)
    assert m.revision() == revision


def test_a_team_describes_and_opens_only_its_own_services(m):
    c = m.control
    token = weft(c, "operator create money --role edit --namespace money --read-own -o json")
    c.env["WEFT_TOKEN"] = json.loads(token)["token"]
    try:
        assert weft(c, "describe service billing -n money").startswith("service     money/billing")
        for line in ("describe service default/orders", "allow money/billing orders"):
            weft(c, line, 6)
        assert "may not see who has called" in weft(c, f"allow {SHOP} money/billing", 5)
        assert "created" in weft(c, f"allow {SHOP} money/billing --force")
    finally:
        del c.env["WEFT_TOKEN"]
    assert list(policies(m)) == ["billing"]


def test_status_notes_an_open_service_only_beside_one_with_a_policy(m):
    def note():
        return re.findall(r"every member may call (.*), while", weft(m.control, "status"))

    assert note() == []
    weft(m.control, "allow '*' orders --keep --wait")
    assert sorted(note()[0].split(", ")) == ["default/shop", "money/billing"] and len(admitted(m)) == 3
    weft(m.control, "allow '*' shop")
    weft(m.control, "allow shop money/billing")
    assert note() == []


def leave_at_terminal(host, answer, *flags):
    ours, theirs = pty.openpty()
    os.write(ours, answer)
    argv = ["ip", "netns", "exec", host.ns, binary(), "leave", *flags]
    code = subprocess.run(
        argv, stdin=theirs, stdout=theirs, stderr=theirs, env=host.env, timeout=2 * PATIENCE
    ).returncode
    text = os.read(ours, 65536).decode()
    os.close(ours)
    os.close(theirs)
    return code, text


@pytest.mark.parametrize(
    "name, command, refuses",
    [
        ("named", "allow host:named orders --force", True),
        ("direct", "allow host:direct orders --force", True),
        ("strict", "secure orders", True),
        ("listed", "allow {address} orders --force", False),
    ],
)
def test_leave_names_the_services_that_will_refuse_the_host(m, name, command, refuses):
    host = m.host(name).join()
    url = f"http://{m['orders'].ip4}:8080/"
    weft(m.control, "secure billing -n money")  # the host does not call it
    weft(m.control, command.format(address=host.ip4))
    m.wait_synced()
    assert host.http(url if name == "direct" else ORDERS).status == 200
    said = weft(host, "leave")
    assert (f"default/orders will refuse this host's calls, which then come from {host.ip4} " in said) == refuses, said
    assert (host.http(url).status != 200) == refuses and "billing" not in said


@pytest.mark.parametrize("command", ["remove {0}", "eject {0}", "revoke {0} {1}"])
def test_taking_the_last_instance_away_from_a_host_is_told(m, command):
    name = command.split()[0]
    hosts = [m.host(f"{name}{n}").service(name, 8080).join(services=name) for n in (1, 2)]
    for host in hosts:
        host.settle()
    said = [weft(m.control, "host " + command.format(host.name, name)) for host in hosts]
    assert "no other host" not in said[0] and f"no other host serves default/{name}, so calls to it fail" in said[1]
    for host in hosts:
        host.agent.stop()
        m.control.weft("host", "remove", host.name)


def test_leave_asks_only_before_the_last_instance_in_use_goes(m):
    def offer(name):
        host = m.host(name).service("stock", 8080, protocol="http").app(name, 8080, APP, NAME=name).join()
        wait_until("it is in use", lambda: f"{name} at" in m.control.weft("describe", "service", "stock").stdout)
        return host

    first, second = offer("one"), offer("two")
    m.wait_apps(m["shop"], "http://stock:8080/", "one", "two")
    code, text = leave_at_terminal(second, b"n\n")
    assert code == 0 and "no other host" not in text
    code, text = leave_at_terminal(first, b"\n")
    assert code == 5 and "no other host serves default/stock, which is used by shop" in text and first.agent.alive()
    m.wait_apps(m["shop"], "http://stock:8080/", "one")
    assert leave_at_terminal(first, b"y\n")[0] == 0

    assert m.control.http(f"http://{m['books'].ip4}:8080/").status == 200  # only its agent knows of plaintext
    code, text = leave_at_terminal(m["books"], b"n\n", "--yes")
    assert code == 0 and f"serves money/billing, which is used by {m.control.ip4}" in text
    assert "no other host serves default/orders" in weft(m["orders"], "leave")  # a script is not asked
    assert "no other host" not in weft(m["shop"], "leave")  # nobody has called it
