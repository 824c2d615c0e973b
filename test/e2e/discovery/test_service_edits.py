"""An edit of services.d costs callers only what it takes from them.

Every key is added, changed and removed, and every service is added, renamed, moved and removed, under HTTP, gRPC and
TCP calls. Each edit is made by a reload, by a restart, and while the server is away. A caller whom a policy refuses
is never served meanwhile. A sample runs by default, and all of it with CHECK_LONG.
"""

import concurrent.futures
import contextlib
import dataclasses
import errno
import json
import os
import re
import signal
import socket
import subprocess

import pytest
from faults import Disk, shim
from mesh import APP, PYTHON, ROOT, Mesh, wait_until

PROGRAM = APP.with_name("steady_calls.py")
SERVICES = {"web": ("http", 8000), "rpc": ("grpc", 8100), "db": ("tcp", 8200)}  # programs also listen at the next port
BY_NAME = [("http", "web", 8000), ("grpc", "rpc", 8100), ("pooled", "db", 8200), ("tcp", "db", 8200)]
GROUP_PORT, GATEWAY_PORT, LISTENER_PORT = 8300, 8400, 8500
# The sections before an edit. Values are formatted by write().
SERVICE = {"name": "{name}", "port": "{port}", "service_port": "{port}", "protocol": "{protocol}"}
OTHERS = {
    "gateway": {"name": "edge", "label.istio": "edge"},
    "group": {"name": "team"},
    "listener": {"name": "local", "bind": f"127.0.0.1:{LISTENER_PORT}", "service": "web:8000"},
}


@dataclasses.dataclass
class Edit:
    states: list  # each has the keys that differ from the usual section; None: there is no section
    section: str = "service"
    needs_spare: bool = False  # the host stops offering what is called, so another one offers it too
    takes: bool = False  # the section's own callers lose it, so only the others are judged


def key(name, *values, given=None, **more):
    """Add a key, change it and remove it."""
    given = given or {}
    return Edit([given, *({**given, name: value} for value in values), given], **more)


USER, CHECK = {"run_as": "{port}"}, {"check": "tcp"}
KEYS = [
    key("port", "{next}"),
    key("service_port", "{next}", needs_spare=True),
    key("protocol", "", "{protocol}", "tcp"),
    key("version", "v1", "v2"),
    key("label.tier", "a", "b"),
    key("namespace", "other", needs_spare=True),
    key("account", "{name}-a", "{name}-b"),
    key("address", "127.0.0.1", "{ip}"),
    key("listen", "{ip}:1{port}", "0.0.0.0:1{next}"),
    key("metrics", "9100", "9101/stats"),
    key("run_as", "{port}", "{next}"),
    key("unit", "systemd-journald.service", "getty@.service", given=USER),
    key("containers", "fd00:{port}::/64", "fd00:{next}::/64"),
    key("default_caller", "false", "{is_web}"),
    key("direct_grpc", "true", "false", given=USER),
    key("jwt.vault", "a", "b", given=USER),
    key("workload_api", "true", "false", given=USER),
    key("instance", "a", "b", given=CHECK),
    key("weight", 5, 7),
    key("locality", "eu/a", "us/b"),
    key("check", "tcp", "heartbeat 1h"),
    key("check_interval", "2s", "200ms", given=CHECK),
    key("check_timeout", "5s", "9s", given=CHECK),
    key("check_delay", "1s", "1m", given=CHECK),
    key("check_failures", 3, 4, given=CHECK),
    key("check_successes", 3, 4, given=CHECK),
    key("check_role", "shared", "exclusive", given=CHECK),
    key("check_closes_connections", "true", "false", given=CHECK),
    key("check_host", "a.test", "b.test", given={"check": "http 8000/"}),
    key("check_header.x-check", "a", "b", given={"check": "http 8000/"}),
    key("name", "{name}-new", needs_spare=True),
    key("version", "v1", "v2", section="gateway"),
    key("label.tier", "a", "b", section="gateway"),
    key("namespace", "other", section="gateway", takes=True),
    key("account", "edge-a", "edge-b", section="gateway"),
    key("address", "{ip}", "192.0.2.1", section="gateway"),
    key("relay", "true", "false", section="gateway"),
    key("proxy_protocol", "true", "false", section="gateway", takes=True),
    key("underscores_in_headers", "true", "false", section="gateway"),
    key("name", "edge-new", section="gateway"),
    key("namespace", "other", section="group", takes=True),
    key("version", "v1", "v2", section="group"),
    key("label.tier", "a", "b", section="group"),
    key("address", "127.0.0.1", "{ip}", section="group"),
    key("locality", "eu/a", "us/b", section="group"),
    key("bind", f"127.0.0.1:{LISTENER_PORT + 1}", section="listener", takes=True),
    key("service", "web", "web.default.svc.cluster.local:8000", section="listener"),
    key("protocol", "http", given={"service": ""}, section="listener", takes=True),
    key("name", "other", section="listener"),
]
BLUE = {"instance": "blue", "version": "v1"}
GREEN = {"instance": "green", "version": "v2", "port": "{next}", "check": "tcp", "check_delay": "1m"}
EDITS = {
    **{f"{edit.section}.{list(edit.states[1])[-1]}": edit for edit in KEYS},
    "blue-green": Edit([BLUE, GREEN]),
    "all-at-once": Edit([BLUE, {**GREEN, "account": "{name}-c"}, BLUE]),
    "service": Edit([{}, None], needs_spare=True),  # it is added on the spare host
    **{section: Edit([{}, None, {}], section, takes=True) for section in OTHERS},
}
SAMPLE = {("all-at-once", "reload"), ("blue-green", "restart"), ("blue-green", "away")}
SAMPLE |= {("service.name", "reload"), ("service.name", "restart")}


def document(group, kind, name, **spec):
    d = {"apiVersion": f"{group}.istio.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    return f"---\n{json.dumps(d)}\n"


def deny(caller, **labels):
    rule = {"from": [{"source": {"principals": [f"cluster.local/ns/default/sa/{caller}"]}}]}
    spec = {"selector": {"matchLabels": labels}, "action": "DENY", "rules": [rule]}
    return document("security", "AuthorizationPolicy", caller, **spec)


def documents():
    server = {"port": {"number": GATEWAY_PORT, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}
    route = {"route": [{"destination": {"host": "web", "port": {"number": 8000}}}]}
    return (
        deny("intruder", app="web")
        + deny("intruder", app="web-new").replace('"intruder"}', '"intruder-new"}')
        + deny("intruder", app="web").replace('"intruder"}', '"intruder", "namespace": "other"}')
        + document("networking", "WorkloadGroup", "team", template={"ports": {"http": GROUP_PORT}})
        + document("networking", "Gateway", "edge", selector={"istio": "edge"}, servers=[server])
        + document("networking", "VirtualService", "edge", hosts=["*"], gateways=["edge"], http=[route])
    )


def write(host, keys, section="service"):
    text = ""
    for name, (protocol, port) in list(SERVICES.items())[: None if section == "service" else 1]:
        facts = {"name": name, "protocol": protocol, "port": port, "next": port + 1, "ip": host.ip4}
        own = {**OTHERS.get(section, SERVICE), **(keys or {})}
        lines = [f"[{section} {own.pop('name')}]", *(f"{k} = {v}" for k, v in own.items() if v != ""), ""]
        text += "\n".join(lines).format(**facts, is_web=str(name == "web").lower())
    (host.config / "services.d" / f"{section}.ini").write_text("" if keys is None else text)
    return host


def reload(host, code=0):
    done = host.weft("agent", "reload")
    assert done.returncode == code, done
    return done.stderr


def settle(host):
    wait_until("the change is settled", lambda: not host.status()["waitingFor"], 60, 0.1)


def restart(host):
    host.start_agent("--replace", ready=False)
    wait_until("the new agent serves", lambda: host.status()["processes"][0]["pid"] == host.agent.pid)


class Calls:
    def __init__(self, host):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = host.start("calls", PYTHON, PROGRAM, "call", **pipes).popen

    def tell(self, targets=None):
        self.process.stdin.write(json.dumps(targets).encode() + b"\n")
        self.process.stdin.flush()
        return json.loads(self.process.stdout.readline())

    def go_on(self):
        """Wait until each caller has made some more calls, and return what they have seen."""

        def counts():
            return [seen["served"] + len(seen["errors"]) for seen in self.tell().values()]

        before = counts()
        wait_until("more calls", lambda: all(now >= then + 5 for now, then in zip(counts(), before)), 60, 0.05)
        return self.tell()


@contextlib.contextmanager
def calling(m, **more):
    """Yields a function that asserts that no call has been lost so far, and that the intruder has not been served."""
    targets = {"shop": BY_NAME, "intruder": BY_NAME[:1], **more}

    def check(when):
        for name in targets:
            for target, seen in m.calls[name].go_on().items():
                assert not seen["served" if name == "intruder" else "errors"], (when, name, target, seen)

    try:
        for name, own in targets.items():
            m.calls[name].tell(own)
        check("before")
        yield check
        check("after")
    finally:
        for name in targets:
            m.calls[name].tell([])


def application_host(m, name):
    places = [f"{kind}:{port + i}" for kind, port in SERVICES.values() for i in (0, 1)]
    return m.host(name).app("programs", GROUP_PORT, PROGRAM, "serve", *places, f"http:{GROUP_PORT}")


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        m.apply(documents())
        application_host(m, "app").join()
        application_host(m, "spare").join(services=",".join(SERVICES))
        assert m.control.weft("host", "grant", "app", "default/*").returncode == 0
        for name in ("shop", "intruder"):
            m.host(name).service(name, 8080).join()
        m.calls = {name: Calls(m[name]) for name in ("shop", "intruder", "app")}
        yield m


@pytest.fixture
def m(mesh):
    """Only the host app offers the services."""
    reload(write(mesh["spare"], None))
    for section in OTHERS:
        write(mesh["app"], None, section)
    reload(write(mesh["app"], {}))
    return mesh


@contextlib.contextmanager
def without_server(m):
    m.server_process.stop()
    try:
        yield
    finally:
        m.start_server()


def test_every_key_has_an_edit():
    text = (ROOT / "docs/reference/settings.md").read_text().split("\n## services.d")[1].split("\n## ")[0]
    sections = re.findall(r"### \[(\w+) NAME\](.*?)(?=###|\Z)", text, re.S)
    keys = {(section, name) for section, rows in sections for name in re.findall(r"^\| `(\w+)", rows, re.M)}
    assert keys == {tuple(name.split(".")[:2]) for name in EDITS if "." in name and not name.endswith(".name")}


def rows():
    for way in ("reload", "restart", "away"):
        for name in EDITS:
            yield pytest.param(name, way, marks=() if (name, way) in SAMPLE else pytest.mark.takes_long)


@pytest.mark.parametrize("name, way", rows())
def test_an_edit_loses_no_call(m, name, way):
    edit, app = EDITS[name], m["app"]
    callers = {
        "service": {"app": BY_NAME[:1]},
        "gateway": {"shop": [*BY_NAME, ("http", app.ip4, GATEWAY_PORT)]},
        "group": {"shop": [*BY_NAME, ("http", "team", GROUP_PORT)]},
        "listener": {"app": [("http", "127.0.0.1", LISTENER_PORT)]},
    }
    if name == "service.namespace":
        # If the host calls as web, a short name follows the edit to the service that it removes.
        callers["service"]["app"] = [("http", "web.default.mesh", 8000)]
    reload(write(app, edit.states[0], edit.section))
    with calling(m, **({} if edit.takes else callers[edit.section])) as check:
        if edit.needs_spare:
            reload(write(m["spare"], {}))
        for state in edit.states[1:]:
            write(app, state, edit.section)
            if way == "reload":
                reload(app)
            elif way == "restart":
                restart(app)
                settle(app)
            else:
                with without_server(m):
                    reload(app)
                    check((state, "without a server"))
                    restart(app)
                    check((state, "restarted without a server"))
                settle(app)
            check(state)


def test_a_policy_for_the_new_name_reaches_the_pool_of_a_previous_agent(m):
    app, calls = m["app"], m.calls["shop"]
    calls.tell([target for target in BY_NAME if target[0] == "pooled"])
    try:
        calls.go_on()
        restart(write(app, {"name": "{name}-new"}))
        settle(app)
        assert not calls.go_on()["pooled db:8200"]["errors"]
        m.apply(deny("shop", app="db-new"))
        wait_until("the connection ends", lambda: calls.tell()["pooled db:8200"]["errors"])
        m.delete("authorizationpolicy", "shop")
    finally:
        calls.tell([])


def test_a_service_moves_to_another_host(m):
    with calling(m):
        reload(write(m["spare"], {}))
        reload(write(m["app"], None))
        assert m.control.weft("get", "endpoints").stdout.count(m["app"].ip4) == 0


@pytest.mark.takes_long
def test_a_service_moves_to_a_host_that_joins(m):
    new = write(application_host(m, "new"), {})
    with calling(m):
        settle(new.join(services=",".join(SERVICES)))
        reload(write(m["app"], None))
    reload(write(new, None))


@pytest.mark.parametrize("keys", [{"name": "{name}-x"}, {"account": "{name}-x"}], ids=["name", "account"])
def test_an_edit_that_lacks_its_grant_fails_and_changes_nothing(m, keys):
    reload(write(m["spare"], {}))
    reload(write(m["app"], None))
    with calling(m):
        said = reload(write(m["spare"], keys), code=6)
        assert "weft host grant" in said and "still serves" in said
        assert all(s["refused"] and f"refuses default/{s['name']}:" in said for s in m["spare"].status()["services"])


def test_another_service_at_a_port_does_not_stay_under_the_former_policies(m):
    spare = m["spare"]
    reload(write(spare, {}))
    url = f"http://{spare.ip4}:8000/"
    assert m.control.http(url, "POST").status == 200
    reload(write(spare, None).service("admin", 8000), code=6)
    status = m.control.http(url, "POST", timeout=1).status
    (spare.config / "services.d" / "admin.ini").unlink()
    assert status != 200


def test_a_former_name_can_be_drained(m):
    spare = m["spare"]
    reload(write(spare, {}))
    reload(write(spare, {"name": "{name}-x"}), code=6)
    assert spare.weft("drain", "web", "--deadline", "0s").returncode == 0
    settle(spare)
    assert "in maintenance" in str(m.api("GET", "/v1/endpoints")[1])
    assert spare.weft("undrain", "web").returncode == 0


def test_a_reload_tells_of_a_closed_port_and_of_a_failing_check(m):
    assert "from under AuthorizationPolicy/default/intruder" in reload(write(m["app"], {"name": "{name}-y"}), code=1)
    reload(write(m["app"], CHECK))
    said = reload(write(m["app"], {**CHECK, "port": "1{port}"}))
    assert "service web fails its health check" in said
    assert "the former port 8000 of service default/web stays closed until its program stops" in said
    assert "former port 8000" not in reload(write(m["app"], {}))  # earlier tests leave other ports behind


def test_a_removal_closes_a_port_of_the_agent_without_a_server(m):
    app = m["app"]
    reload(write(app, {"listen": "{ip}:1{port}"}))
    assert m.control.http(f"http://{app.ip4}:18000/", "POST").status == 200
    with without_server(m):
        wait_until("the agent knows", lambda: app.status()["link"]["problem"])
        reload(write(app, None))
        wait_until("the port closes", lambda: not app.listens(18000))
    settle(app)


def test_a_call_that_is_connecting_follows_the_only_instance_to_its_new_port(m):
    app, calls = m["app"], m.calls["shop"]
    reload(write(app, {"port": "{next}"}))
    rule = "chain input { type filter hook prerouting priority -400; tcp dport 8201 counter drop; }"
    assert app.run("nft", "-f", "-", text=f"table inet slow {{\n{rule}\n}}\n").returncode == 0
    restart(m["shop"])  # it has no connection to the port then
    calls.tell([("tcp", "db", 8200)])
    wait_until("the caller connects", lambda: m["shop"].run("ss -Htn state syn-sent dport = :8201").stdout)
    reload(write(app, {}))
    calls.go_on()
    assert app.run("nft delete table inet slow").returncode == 0
    assert not calls.tell([])["tcp db:8200"]["errors"]


@pytest.mark.parametrize("end", ["policy", "drain", "removal"])
@pytest.mark.parametrize("is_guarded", [False, True], ids=["open", "guarded"])
def test_a_connection_at_a_former_port_can_be_ended(m, end, is_guarded):
    calls = m.calls["shop"]
    if is_guarded:
        m.apply(deny("nobody", app="db"))
    calls.tell([("pooled", "db", 8200)])
    calls.go_on()
    reload(write(m["app"], {"port": "{next}"}))
    m["app"].settle()
    assert not calls.go_on()["pooled db:8200"]["errors"]
    if end == "policy":
        m.apply(deny("shop", app="db"))
    elif end == "drain":
        assert m["app"].weft("drain", "db", "--deadline", "0s", "--force").returncode == 0
    else:
        reload(write(m["app"], None))
    wait_until("the connection is closed", lambda: calls.tell()["pooled db:8200"]["errors"])
    calls.tell([])
    if is_guarded:
        m.delete("authorizationpolicies", "nobody")
    if end == "policy":
        m.delete("authorizationpolicies", "shop")
    elif end == "drain":
        reload(write(m["app"], None))
        assert m["app"].weft("undrain", "db").returncode == 0


def test_a_return_to_a_former_port_during_a_restart_keeps_its_connections(m):
    """From "take" on, the agent leaves the kernel's rules to its successor. This one then fails."""
    app = m["app"]
    m.apply(deny("nobody", app="db"))
    with calling(m, shop=[("pooled", "db", 8200)]) as check:
        reload(write(app, {"port": "{next}"}))
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as successor:
            successor.connect(f"{app.agent_socket}.next")
            successor.send(b"release weft 0.8.0")
            for word in (b"hello replace", b"take"):
                successor.send(word)
                wait_until("it agrees", lambda: successor.recv(65536) == b"yes", every=0)
            reload(write(app, {}))
        check("during the restart")
    m.delete("authorizationpolicies", "nobody")


IDLE = """
import socket, sys
s = socket.create_connection(("db", 8200))
s.sendall(b"x")
print(s.recv(1), flush=True)
sys.exit(len(s.recv(1)))
"""


def test_a_removal_ends_an_idle_connection_and_lets_a_request_finish(m):
    app, shop = m["app"], m["shop"]
    reload(app.app("slow", 8700, APP).service("slow", 8700, protocol="http"))
    idle = shop.start("idle", PYTHON, "-c", IDLE)
    wait_until("the connection works", lambda: "b'x'" in idle.text())
    with concurrent.futures.ThreadPoolExecutor() as pool:
        answer = pool.submit(shop.http, "http://slow:8700/delay/7", timeout=30)
        wait_until("the request has arrived", lambda: app.run("ss -Htn state established dport = :8700").stdout)
        (app.config / "services.d" / "slow.ini").unlink()
        reload(write(app, None))
        wait_until("the idle connection ends", lambda: not idle.alive(), 2)
        assert answer.result().status == 200


@contextlib.contextmanager
def paused(host):
    os.kill(host.agent.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(host.agent.pid, signal.SIGCONT)


def test_a_former_port_waits_for_a_slow_caller(m):
    """The server asks for the host's sockets meanwhile, which has two for each instance."""
    with calling(m, intruder=[]), paused(m["intruder"]):
        said = reload(write(m["app"], {"port": "{next}"}))
    assert "host intruder has not confirmed" in said and "not a JSON object" not in m.server_process.text()
    wait_until("the former ports are given up", lambda: "leads to" not in str(m["app"].status()["notes"]))


def test_a_caller_that_is_cut_off_follows_a_changed_port(m):
    app, shop, url = m["app"], m["shop"], "http://api:8600/"
    app.app("blue", 8600, APP, NAME="blue").app("green", 8601, APP, NAME="green")
    reload(app.service("api", 8600, protocol="http"))
    m.wait_apps(shop, url, "blue")
    rules = f"""table inet cut {{
    chain in {{ type filter hook input priority 0; ip saddr {m.control.ip4} tcp flags != rst reject with tcp reset; }}
    chain out {{ type filter hook output priority 0; ip daddr {m.control.ip4} tcp flags syn reject with tcp reset; }}
    }}"""
    shop.run("nft", "-f", "-", text=rules + "\n").check_returncode()
    said = reload(app.service("api", 8601, service_port=8600, protocol="http"))
    assert "port 8600 leads to service default/api at port 8601 until host shop" in said
    app.apps["blue"].stop()
    assert shop.http(url).json()["app"] == "green"
    with without_server(m):
        restart(app)
        assert shop.http(url).json()["app"] == "green"
    shop.run("nft delete table inet cut").check_returncode()
    wait_until("the former port is given up", lambda: m.control.http(f"http://{app.ip4}:8600/").status == 0, 60, 0.3)
    assert shop.http(url).json()["app"] == "green"
    (app.config / "services.d" / "api.ini").unlink()


@pytest.mark.parametrize(
    "keys", [{"name": "{name}-new"}, {"port": "{next}", "label.app": "web-new"}], ids=["name", "port"]
)
def test_a_new_policy_does_not_wait_for_a_slow_caller(m, keys):
    """The former policy holds too, while the port is still served for that caller."""
    app, url = m["app"], f"http://{m['app'].ip4}:8000/"
    refused = {"web": m["intruder"], "web-new": m.control}
    for label, host in refused.items():
        rules = [{"from": [{"source": {"ipBlocks": [host.ip4]}}]}]
        spec = {"selector": {"matchLabels": {"app": label}}, "action": "DENY", "rules": rules}
        m.apply(document("security", "AuthorizationPolicy", label, **spec))
    assert m.control.http(url, "POST").status == 200
    with concurrent.futures.ThreadPoolExecutor() as pool, paused(m["shop"]):
        done = pool.submit(reload, write(app, keys))
        wait_until("the new policy applies", lambda: m.control.http(url, "POST").status == 403, 4)
        assert m["intruder"].http(url, "POST").status == 403 and not done.done()
    done.result()
    for name in *refused, "intruder-new":  # the way back would lose them
        m.delete("authorizationpolicies", name)
    m.wait_synced()
    reload(write(app, {}))
    m.apply(documents())


def allow(name, caller, **labels):
    return deny(caller, **labels).replace("DENY", "ALLOW").replace(f'"name": "{caller}"', f'"name": "{name}"')


@pytest.mark.parametrize(
    "policies, keys",
    [
        (deny("shop", tier="secret"), {"label.tier": "secret"}),
        (deny("shop", app="other"), {"label.app": "other"}),
        (deny("shop", tier="secret"), {"label.tier": "secret", "port": "{next}"}),
        (allow("shop", "shop", tier="open") + allow("rest", "nobody"), {}),
    ],
    ids=["added", "app", "with-port", "dropped"],
)
def test_a_label_that_restricts_does_not_wait_for_a_server(m, policies, keys):
    app, calls, before = m["app"], m.calls["shop"], {"label.tier": "open"}
    reload(write(app, before))
    m.apply(policies)
    calls.tell([("pooled", "db", 8200)])
    assert not calls.go_on()["pooled db:8200"]["errors"]

    def is_served():
        return m["shop"].http("http://web:8000/", "POST", timeout=1).status == 200

    assert is_served()
    with without_server(m):
        said = reload(write(app, keys))
        assert not is_served() and ("serves nobody" in said) == bool(keys)
        wait_until("the connection is closed", lambda: calls.tell()["pooled db:8200"]["errors"])
        calls.tell([])
        restart(app)
        assert not is_served()
        reload(write(app, before))
        wait_until("the undone change opens the port", is_served)
    for name in re.findall(r'"name": "(\w+)"', policies):
        m.delete("authorizationpolicies", name)


def test_a_refused_addition_leaves_its_port_as_it_was(m):
    spare = m["spare"]

    def is_served():
        return m.control.http(f"http://{spare.ip4}:{GROUP_PORT}/", "POST", timeout=1).status == 200

    calls = Calls(m.control)
    calls.tell([("http", spare.ip4, GROUP_PORT), ("pooled", spare.ip4, 8200)])
    calls.go_on()
    for name, port in ("extra", GROUP_PORT), ("other", 8200):
        done = spare.weft("service", "add", name, f"port={port}")
        assert done.returncode == 6 and f"its port {port} stays as it was" in done.stderr
    with without_server(m):
        restart(spare)
        wait_until("the agent knows", lambda: spare.status()["link"]["problem"])
        calls.go_on()
    assert not any(seen["errors"] for seen in calls.tell([]).values())
    assert m.control.weft("host", "grant", "spare", "extra").returncode == 0
    m.wait_service(m["shop"], f"http://extra:{GROUP_PORT}/")
    assert m.control.weft("host", "revoke", "spare", "extra").returncode == 0
    wait_until("a service that was accepted once closes", lambda: not is_served())
    for name in ("extra", "other"):
        assert spare.weft("service", "remove", name).returncode == 0
    with without_server(m):
        spare.weft("service", "add", "web", f"port={GROUP_PORT}")
        assert not is_served()
        spare.weft("service", "remove", "web")
    assert not list(spare.state.glob("**/*.ini.*"))


def test_restarts_on_a_full_disk_keep_connections_and_policies(m):
    app = m["app"]
    disk = Disk(app.dir / "board")
    app.env.update(LD_PRELOAD=str(shim()), SHIM_DIR=str(app.state), SHIM_CONTROL=str(disk.path))
    restart(app)
    m.delete("authorizationpolicies", "intruder")
    settle(app)
    disk.fail(errno.ENOSPC)
    try:
        m.apply(documents())
        reload(write(app, {"version": "unsaved", "account": "{name}-unsaved"}))
        with calling(m) as check:
            restart(app)
            m.apply(deny("nobody", app="db"))  # the previous agent, which has the pool, must confirm this
            check("with a server")
            assert len(app.status()["processes"]) > 1 and "has not applied the new rules" not in app.agent.text()
            with without_server(m):
                restart(app)
                check("without a server")
    finally:
        disk.heal()


@pytest.mark.takes_long
def test_restarts_lose_no_grpc_call_on_a_new_connection(m):
    """The route does not ask for a retry of refused streams."""
    pool = {"connectionPool": {"http": {"maxRequestsPerConnection": 2}}}
    route = {"route": [{"destination": {"host": "rpc"}}], "retries": {"attempts": 3, "retryOn": "unavailable"}}
    m.apply(
        document("networking", "DestinationRule", "rpc", host="rpc", trafficPolicy=pool)
        + document("networking", "VirtualService", "rpc", hosts=["rpc"], http=[route])
    )
    with calling(m, shop=[("grpc", name, 8100) for name in ("rpc", "rpc.mesh", "rpc.default.mesh")]) as check:
        for number in range(25):
            restart(m["app"])
            check(number)
    for kind in ("destinationrules", "virtualservices"):
        m.delete(kind, "rpc")


@pytest.mark.takes_long
def test_a_reload_that_a_hung_server_does_not_confirm_fails_and_loses_no_call(m):
    with calling(m):
        os.kill(m.server_process.pid, signal.SIGSTOP)
        try:
            assert "still waiting" in reload(write(m["app"], {"port": "{next}"}), code=8)
        finally:
            os.kill(m.server_process.pid, signal.SIGCONT)
        settle(m["app"])
