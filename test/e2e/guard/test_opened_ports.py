"""Only a change that means to open a port does so, and its dry run says that it will."""

import json
import re
import subprocess
import time

import pytest
from clocks import Clock
from conftest import APP
from mesh import Mesh, wait_until

NETWORKING, SECURITY = "networking.istio.io/v1", "security.istio.io/v1"
WEB = {"selector": {"matchLabels": {"app": "web"}}}


def document(api, kind, name, spec):
    return f"---\n{json.dumps({'apiVersion': api, 'kind': kind, 'metadata': {'name': name}, 'spec': spec})}\n"


def mode(name):
    return document(SECURITY, "PeerAuthentication", "default", {"mtls": {"mode": name}})


def policy(*rules, **more):
    return document(SECURITY, "AuthorizationPolicy", "web", {**WEB, "rules": list(rules), **more})


def source(field, *names):
    return {"from": [{"source": {field: list(names)}}]}


def tokens(*issuers):
    keys = '{"keys":[{"kty":"oct","k":"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY"}]}'
    rules = [{"issuer": issuer, "jwks": keys} for issuer in issuers]
    return document(SECURITY, "RequestAuthentication", "web", {**WEB, "jwtRules": rules})


def gateway(*ports, tls=None):
    more = {"tls": {"mode": tls, "serverCertificate": "/c", "privateKey": "/k", "caCertificates": "/ca"}} if tls else {}
    protocol = "HTTPS" if tls else "HTTP"
    servers = [
        {"port": {"number": p, "name": f"p{p}", "protocol": protocol}, "hosts": ["a.test"], **more} for p in ports
    ]
    return document(NETWORKING, "Gateway", "edge", {"selector": {"istio": "edge"}, "servers": servers})


def group(port=9001, **labels):
    return document(NETWORKING, "WorkloadGroup", "pay", {"template": {"ports": {"http": port}, "labels": labels}})


SERVICE = document("v1", "Service", "extra", {"selector": {"app": "web"}, "ports": [{"name": "http", "port": 9002}]})
INGRESS = {"port": {"number": 9002, "protocol": "HTTP", "name": "http"}, "defaultEndpoint": "127.0.0.1:9002"}
SIDECAR = document(NETWORKING, "Sidecar", "web", {"workloadSelector": {"labels": {"app": "web"}}, "ingress": [INGRESS]})
GET = {"to": [{"operation": {"methods": ["GET"]}}]}
WHEN = {"when": [{"key": "request.headers[a]", "values": ["b"]}]}


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http").service("pay", 0, kind="group")
        web.service("edge", 0, kind="gateway", label_istio="edge").app("pay", 9001, APP).app("extra", 9002, APP).join()
        m.host("stranger")
        yield m


def become(m, text, *flags):
    """Make these the only documents. The ServiceEntry keeps the file from being empty."""
    entry = {"hosts": ["far.test"], "ports": [{"number": 80, "name": "http", "protocol": "HTTP"}]}
    text += document(NETWORKING, "ServiceEntry", "far", entry)
    done = m.control.weft("apply", "-f", "-", "--prune", "--owner", "test", *(flags or ["--wait"]), text=text)
    assert done.returncode == 0, done
    return done.stdout


def is_open(m, port):
    return m["stranger"].http(f"http://{m['web'].ip4}:{port}/", timeout=2).status == 200


def wait_retained(m):
    wait_until("the port is retained", lambda: "port-retained" in m["web"].status()["problemCodes"])


# before, after, and a part of the reason; None: nothing is opened
CHANGES = {
    "STRICT relaxed": (mode("STRICT"), mode("PERMISSIVE"), "need no certificate"),
    "STRICT set": ("", mode("STRICT"), None),
    "last ALLOW deleted": (policy(GET), "", "no other ALLOW"),
    "ALLOW made AUDIT": (policy(GET), policy(GET, action="AUDIT"), "no other ALLOW"),
    "first ALLOW": ("", policy(GET), None),
    "caller added": (policy(source("namespaces", "a")), policy(source("namespaces", "a", "b")), "allows more"),
    "caller removed": (policy(source("namespaces", "a", "b")), policy(source("namespaces", "a")), None),
    "exception removed": (policy(source("notNamespaces", "a", "b")), policy(source("notNamespaces", "a")), "more"),
    "condition removed": (policy({**GET, **WHEN}), policy(GET), "allows more"),
    "condition added": (policy(GET), policy({**GET, **WHEN}), None),
    "DENY deleted": (policy(GET, action="DENY"), "", "no longer applies"),
    "DENY narrowed": (policy(GET, action="DENY"), policy({**GET, **WHEN}, action="DENY"), "refuses less"),
    "DENY widened": (policy(GET, action="DENY"), policy({}, action="DENY"), None),
    "tokens dropped": (tokens("a"), "", "no longer verified"),
    "issuer added": (tokens("a"), tokens("a", "b"), "tokens of b"),
    "gateway's port": (gateway(81), gateway(81, 82), "new server"),
    "MUTUAL to SIMPLE": (gateway(443, tls="MUTUAL"), gateway(443, tls="SIMPLE"), "need no certificate"),
    "SIMPLE to MUTUAL": (gateway(443, tls="SIMPLE"), gateway(443, tls="MUTUAL"), None),
}


@pytest.mark.parametrize("name", CHANGES)
def test_a_dry_run_lists_what_a_change_opens(mesh, name):
    before, after, reason = CHANGES[name]
    become(mesh, before)
    ports = json.loads(become(mesh, after, "--dry-run", "-o", "json"))["ports"]
    assert ports["skipped"] == 0 and len(ports["affected"]) == bool(reason), ports
    for item in ports["affected"]:
        assert item["effect"] == "opened" and reason in item["reason"] and item["hosts"] == ["web"]


@pytest.mark.parametrize("text", [SERVICE, SIDECAR], ids=["Service", "Sidecar"])
def test_a_port_keeps_its_guard_until_the_rules_are_relaxed(mesh, text):
    become(mesh, mode("STRICT") + text)
    assert not is_open(mesh, 9002)
    assert "closed: default/web port 9002 on web" in become(mesh, mode("STRICT"), "--dry-run")
    assert "opened: default/web port 9002 on web" in become(mesh, "", "--dry-run")
    become(mesh, mode("STRICT"))
    wait_retained(mesh)
    assert not is_open(mesh, 9002)
    become(mesh, "")
    wait_until("the port is open", lambda: is_open(mesh, 9002))


def test_a_former_port_is_closed_until_its_program_stops(mesh):
    host = mesh.host("mover")
    url = f"http://{host.ip4}:7000/"
    host.app("blue", 7000, APP).app("green", 7001, APP).service("mover", 7000, protocol="http").join()
    become(mesh, mode("STRICT"))
    said = host.service("mover", 7001, protocol="http").weft("agent", "reload")
    assert said.returncode == 0 and "former port 7000" in said.stderr
    for restart in False, True:
        if restart:
            host.agent.stop()
            host.start_agent()
        assert host.settle().status()["problemCodes"] == [] and mesh["stranger"].http(url).is_refused
    clock = Clock(host.dir)
    for reboot in True, False:
        host.apps["blue"].stop()
        if reboot:
            host.agent.stop()
            host.start_agent(env=clock.env)
        assert "former port" not in str(host.settle().status()["notes"])
        host.app("blue", 7000, APP)
        assert mesh["stranger"].http(url).is_refused
    host.apps["blue"].stop()
    clock.pass_time(hours=0.25)
    host.settle().app("other", 7000, APP)
    assert mesh["stranger"].http(url).status == 200


@pytest.mark.parametrize("port", ["left", "forwarded", "changed with the name"])
@pytest.mark.parametrize("how", ["reload", "restart"])
def test_a_former_port_stays_closed_when_its_service_is_renamed(how, port):
    with Mesh() as m:
        m.server()
        m.apply(mode("STRICT"))
        host = m.host("mover").app("blue", 7000, APP).app("green", 7001, APP).service("first", 7000, "app").join()
        url = f"http://{host.ip4}:7000/"
        if port == "forwarded":
            m.host("crashed").join().agent.kill()
        if port != "changed with the name":
            host.service("first", 7001, "app")
        assert host.weft("agent", "reload").returncode == 0
        host.service("second", 7001, "app")
        if how == "reload":
            assert host.weft("agent", "reload").returncode == 0
        else:
            host.agent.stop()
            host.start_agent()
        m.wait_service(host, "http://second:7001/")
        wait_until("the port is named", lambda: re.search("port 7000 .*to everybody", str(host.status()["notes"])))
        assert m.control.http(url).is_refused
        assert host.weft("agent", "release", "--port", "7000", "--socket", host.agent_socket).returncode == 0
        wait_until("the port is open", lambda: m.control.http(url).status == 200)


@pytest.mark.parametrize("how", ["reload", "restart", "without a server"])
@pytest.mark.parametrize("edit", ["name", "labels", "port"])
def test_an_edit_does_not_take_a_service_from_under_its_policy(edit, how):
    name, port, keys = {"name": ("shop", 7000, {}), "labels": ("web", 7000, {"label_app": "shop"})}.get(
        edit, ("web", 7001, {})
    )

    def deny(app, *ports):
        rule = {"to": [{"operation": {"ports": ports, "paths": ["/admin"]}}]}
        m.apply(policy(rule, action="DENY", selector={"matchLabels": {"app": app}}))

    def statuses():
        return [m.control.http(f"http://{host.ip4}:{port}{path}", timeout=2).status for path in ("/", "/admin")]

    with Mesh() as m:
        m.server()
        host = m.host("mover").app("blue", 7000, APP).app("green", 7001, APP)
        host.service("web", 7000, "app", protocol="http").join(services="web,shop")
        deny("web", "7000")
        if how == "without a server":
            m.server_process.stop()
        host.service(name, port, "app", protocol="http", **keys)
        if how == "reload":
            done = host.weft("agent", "reload")
            assert done.returncode == (4 if edit == "port" else 1) and "AuthorizationPolicy/default/web" in done.stderr
        host.agent.stop()
        host.start_agent()
        assert statuses()[1] != 200
        if how == "without a server":
            m.start_server()
        wait_until("it is closed", lambda: "AuthorizationPolicy/default/web" in str(host.status()["problems"]))
        assert statuses() == [403, 403] and "port-closed" in host.status()["problemCodes"]
        if how == "restart":
            done = host.weft("agent", "release", "--port", port, "--socket", host.agent_socket)
            assert done.returncode == 0 and "serves again, under the policies" in done.stdout
            assert statuses() == [200, 200]
        else:
            deny("web" if edit == "port" else "shop", "7000", "7001")
            assert statuses() == [200, 403]
        assert "port-closed" not in host.status()["problemCodes"]


def login(labels, strategy="FAIL_CLOSE"):
    code = f'weft_fail_strategy = "{strategy}"\n'
    code += 'function envoy_on_request(h) h:respond({[":status"] = "401"}, "") end'
    spec = {"selector": {"matchLabels": labels}, "lua": {"inlineCode": code}}
    return document("extensions.istio.io/v1alpha1", "TrafficExtension", "login", spec)


@pytest.mark.parametrize("edit", [{"version": "v2"}, {"protocol": "tcp"}], ids=["label", "protocol"])
def test_an_edit_from_under_a_script_closes_the_port_until_the_script_is_deleted(edit):
    keys = {"protocol": "http", "version": "v1"}
    with Mesh() as m:
        m.server()
        host = m.host("mover").app("web", 7000, APP).service("web", 7000, **keys).join()
        m.apply(login({"app": "web", "version": "v1"}))
        url = f"http://{host.ip4}:7000/"
        assert m.control.http(url).status == 401
        done = host.service("web", 7000, **{**keys, **edit}).weft("agent", "reload")
        assert done.returncode == 1 and "from under TrafficExtension/default/login" in done.stderr
        assert "delete that document" in done.stderr and m.control.http(url, timeout=2).status != 200
        m.delete("trafficextension", "login")
        wait_until("the port serves", lambda: m.control.http(url, timeout=2).status == 200)
        assert "port-closed" not in host.status()["problemCodes"]


@pytest.mark.parametrize("strategy, status", [("FAIL_CLOSE", 0), ("FAIL_OPEN", 200)])
def test_a_script_that_refuses_guards_its_port_while_the_agent_is_stopped(strategy, status):
    with Mesh() as m:
        m.server()
        host = m.host("mover").app("web", 7000, APP).service("web", 7000, protocol="http").join()
        m.apply(login({"app": "web"}, strategy))
        url = f"http://{host.ip4}:7000/"
        assert m.control.http(url).status == 401 and host.settle().agent.stop() == 0
        assert (m.control.http(url, timeout=2).status or 0) == status


def test_a_reload_names_a_former_port_that_it_opens():
    with Mesh() as m:
        m.server()
        m.apply(mode("STRICT"))
        host = m.host("mover").app("blue", 7000, APP).service("first", 7000, protocol="http").join().settle()
        url = f"http://{host.ip4}:7000/"
        assert m.control.http(url).is_refused
        (host.config / "services.d/first.ini").unlink()
        assert host.weft("agent", "reload").returncode == 0
        wait_until("the port is open", lambda: m.control.http(url).status == 200)
        assert "port 7000 was guarded, and is now open to everybody" in str(host.status()["notes"])


def test_a_removal_opens_its_port_although_its_file_has_another_service():
    with Mesh() as m:
        m.server()
        m.apply(mode("STRICT"))
        host = m.host("mover").app("blue", 7000, APP).service("second", 7001, "app")
        file = host.config / "services.d/app.ini"
        file.write_text(file.read_text() + "[service first]\nport = 7000\n")
        host.join(services="first,second").settle()
        url = f"http://{host.ip4}:7000/"
        assert m.control.http(url).is_refused
        assert host.service("second", 7001, "app").weft("agent", "reload").returncode == 0
        wait_until("the port is open", lambda: m.control.http(url).status == 200)


def offer_pay(m):
    become(m, mode("STRICT") + group())
    wait_until("the group is served", lambda: m["web"].http("http://pay:9001/").status == 200)


def test_the_former_port_of_a_group_is_not_opened_by_another_service(mesh):
    offer_pay(mesh)
    assert "other labels" in become(mesh, mode("STRICT") + group(tier="b"), "--dry-run")
    relaxed = document(SECURITY, "PeerAuthentication", "web", {**WEB, "mtls": {"mode": "PERMISSIVE"}})
    for more in ("", relaxed + SERVICE.replace("9002", "9001")):
        become(mesh, mode("STRICT") + group(9003) + more)
        wait_retained(mesh)
        assert not is_open(mesh, 9001)


@pytest.mark.parametrize("how", ["port", "all"])
def test_root_releases_the_port_of_a_deleted_group(mesh, how):
    web = mesh["web"]
    offer_pay(mesh)
    assert "closed: default/pay port 9001 on web" in become(mesh, mode("STRICT"), "--dry-run")
    assert "closed:" not in become(mesh, "", "--dry-run")
    become(mesh, mode("STRICT"))
    wait_retained(mesh)
    assert not is_open(mesh, 9001) and "not retained" in web.weft("agent", "release", "--port", "8080").stderr
    if how == "port":
        assert web.weft("agent", "release", "--port", "9001", "--socket", web.agent_socket).returncode == 0
        wait_until("the port is open", lambda: is_open(mesh, 9001))
    web.agent.stop()
    if how == "all":
        assert not is_open(mesh, 9001) and web.weft("agent", "release", "--all").returncode == 0
        assert "weft" not in web.run("nft list tables").stdout
    web.start_agent()
    assert is_open(mesh, 9001)


def test_a_dry_run_foresees_the_calls_that_lose_the_port_of_a_group(mesh):
    def affected(text):
        return json.loads(become(mesh, text, "--dry-run", "-o", "json"))["calls"]["affected"]

    become(mesh, group())
    mesh.wait_service(mesh["web"], "http://pay:9001/")
    for text in (group(9003), ""):
        wait_until("the call is listed", lambda: "WorkloadGroup default/pay" in str(affected(text)))  # noqa: B023
    assert affected(group(tier="a")) == []
    become(mesh, mode("STRICT") + group())
    assert "no longer names it" in become(mesh, mode("STRICT") + group(9003), "--dry-run")
    become(mesh, group())


def test_a_missing_backstop_is_a_problem_until_it_can_be_made():
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http")
        with subprocess.Popen(["ip", "netns", "exec", web.ns, "nft", "-i"], stdin=subprocess.PIPE, text=True) as owner:
            owner.stdin.write("".join(f"add table inet weft-backstop-{i} {{ flags owner; }}\n" for i in range(4)))
            owner.stdin.flush()
            wait_until("all names are taken", lambda: "weft-backstop-3" in web.run("nft", "list", "tables").stdout)
            web.join()
            m.apply(mode("STRICT"))
            wait_until("it is a problem", lambda: "no-backstop" in web.status()["problemCodes"])
        wait_until("the problem ends", lambda: "no-backstop" not in web.status()["problemCodes"])
        assert "chain strict" in web.run("nft", "list", "table", "inet", "weft-backstop-0").stdout


def test_the_backstop_outlasts_a_keeper_that_is_slow_to_clean_up(tmp_path):
    save, hold = tmp_path / "iptables-save", tmp_path / "hold"
    save.write_text(f"#!/bin/sh\nwhile [ -e {hold} ]; do sleep 0.1; done\nexec iptables-nft-save\n")
    save.chmod(0o755)
    with Mesh(capture="iptables-nft") as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http")
        web.env["PATH"] = f"{tmp_path}:{web.env['PATH']}"
        web.join()
        m.apply(mode("STRICT"))
        wait_until("there is a backstop", lambda: "weft-backstop" in web.run("nft", "list", "tables").stdout)
        hold.touch()
        try:
            web.agent.kill()
            for seconds in (6, 3):  # each event wakes the holder
                assert web.run("nft", "add table inet other; flush ruleset").returncode == 0
                time.sleep(seconds)
            assert "weft-backstop" in web.run("nft", "list", "tables").stdout
        finally:
            hold.unlink()


def test_a_service_without_a_port_gets_the_policies_that_target_it():
    """That is how the agent learns whether to close a mislabelled container."""
    with Mesh() as m:
        m.server()
        h = m.host("box").service("orders", None, run_as="nobody").join()
        m.apply(
            "{apiVersion: v1, kind: Service, metadata: {name: front}, "
            "spec: {selector: {app: orders}, ports: [{port: 80}]}}\n---\n"
            "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: of-front}, "
            "spec: {targetRefs: [{kind: Service, name: front}]}}\n---\n"
            "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: of-orders}, "
            "spec: {targetRefs: [{kind: Service, name: orders}]}}\n"
        )
        saved = h.state / "agent" / "state.json"
        wait_until("it has both", lambda: all(name in saved.read_text() for name in ("of-front", "of-orders")))
