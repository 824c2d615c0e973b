"""An instance's own agent refuses calls while it is unhealthy, a standby or drained, and callers try withdrawn
instances. So all of that takes effect while the server is away."""

import contextlib
import itertools
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import APP
from databases import cut_off, reconnect
from fixtures.hand_over import replace
from fixtures.role_nodes import (
    PORT,
    Session,
    reach,
    read_health,
    register,
    restart_as_primary,
    set_role,
    start_node,
    wait_claim,
)
from mesh import Mesh, wait_until

WEB, OPEN, ALIAS, ECHO = "http://web:8080/", "http://open:8081/", "http://alias:8080/", "echo:9000"
SERVICES = (("web", 8080, "http"), ("open", 8081, "http"), ("echo", 9000, "tcp"))
RULES = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec: {hosts: [web], http: [{route: [{destination: {host: web}}], retries: {attempts: 0}}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: open}
spec: {host: open, trafficPolicy: {outlierDetection: {maxEjectionPercent: 50, minHealthPercent: 30}}}
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec: {selector: {app: web}, ports: [{name: http, port: 8080}]}
"""
UPGRADE = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec: {host: web, trafficPolicy: {connectionPool: {http: {h2UpgradePolicy: UPGRADE}}}}
"""
OPEN_WEB = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec: {host: web, trafficPolicy: {outlierDetection: {maxEjectionPercent: 50, minHealthPercent: 30}}}
"""
AUTHORIZER = """
apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec:
  extensionProviders:
  - name: web
    envoyExtAuthzHttp:
      {service: web.default.svc.cluster.local, port: 8080, includeRequestBodyInCheck: {maxRequestBytes: 100}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: open}
spec: {selector: {matchLabels: {app: open}}, action: CUSTOM, provider: {name: web}, rules: [{}]}
"""
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def cluster():
    with Mesh() as m:
        m.server()
        m.host("app").join()
        for name in "ab":
            host = m.host(name)
            for service, port, protocol in SERVICES:
                host.app(service, port, APP, NAME=name, MODE="echo" if protocol == "tcp" else "http")
                host.service(service, port, protocol=protocol, check="heartbeat 1h")
            set_role(host, "replica")
            start_node(host)
            register(host, "db", "primary", check_role="exclusive").join(services=",".join(host.offered))
        m.apply(RULES)
        yield m


@pytest.fixture
def m(cluster):
    if not cluster.server_process.alive():
        cluster.start_server()
    for host, role in ((cluster["a"], "primary"), (cluster["b"], "replica")):
        set_role(host, role)
        host.weft("undrain", "--all", "--no-wait")
        for service, _, _ in SERVICES:
            set_health(host, service, True)
    wait_withdrawn(cluster, "b/db")
    for url in (WEB, OPEN, ALIAS):
        cluster.wait_apps(cluster["app"], url, "a", "b")
    cluster.wait_apps(cluster["a"], WEB, "a", "b")
    wait_until("echo is reached", lambda: echoes(cluster["app"]))
    reach(cluster, "db", "a primary")
    return cluster


def set_health(host, service, is_healthy):
    assert host.weft("heartbeat", service, *([] if is_healthy else ["--failure", "sick"])).returncode == 0


def wait_withdrawn(m, *names):
    def find():
        hosts = m.api("GET", "/v1/hosts")[1]["items"]
        return {f"{h['name']}/{w['name'].split('/')[1]}" for h in hosts for w in h.get("withdrawn", [])}

    wait_until(f"the server has withdrawn {names}", lambda: find() == set(names), every=0.1)
    m.wait_synced()


def echoes(host):
    return host.tcp(ECHO, send="x", first=0, until="x")["got"] == "x"


def posts(host, url=WEB, count=12, body="order"):
    """Return the applications that answer. Each request must arrive whole, and only once."""
    apps = set()
    for _ in range(count):
        answer = host.http(f"{url}order-{next(NUMBERS)}", "POST", body=body)
        assert answer.status == 200, answer
        assert (answer.json()["seen"], answer.json()["body_bytes"]) == (1, len(body))
        apps.add(answer.json()["app"])
    return apps


@contextlib.contextmanager
def hung_server(m):
    """The agents do not notice that it is away."""
    m.server_process.popen.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        m.server_process.popen.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("caller", ["app", "a"])
def test_health_reaches_a_caller_with_kept_connections_and_no_retries(m, caller):
    a, b, caller = m["a"], m["b"], m[caller]
    errors = [h.metric("istio_requests_total", response_code="503") for h in (a, caller)]
    m.server_process.stop()
    set_health(a, "web", False)
    assert posts(caller) == {"b"}
    assert [h.metric("istio_requests_total", response_code="503") for h in (a, caller)] == errors
    assert b.http(f"http://{a.ip4}:8080/").json()["app"] == "a"  # by address
    set_health(b, "web", False)
    answer = caller.http(WEB)
    assert (answer.status, answer.body) == (503, "no healthy upstream")
    set_health(a, "web", True)
    m.wait_apps(caller, WEB, "a")
    set_health(b, "web", True)
    m.wait_apps(caller, WEB, "a", "b")


def test_requests_by_http2_move_without_a_failure(m):
    m.apply(UPGRADE)
    try:
        m.wait_apps(m["app"], WEB, "a", "b")
        load = m["app"].load(WEB, threads=4)
        with hung_server(m):
            set_health(m["a"], "web", False)
            load.wait_for(50)
            assert posts(m["app"]) == {"b"}
        seen = load.stop()
        assert set(seen["statuses"]) == {"200"}, seen
    finally:
        m.delete("destinationrule", "web")


def test_a_tcp_session_outlasts_a_failed_check_and_new_ones_are_refused(m):
    app = m["app"]
    sessions = [Session(app, "echo", 9000) for _ in range(8)]
    assert all(session.ask() for session in sessions)
    with hung_server(m):
        set_health(m["a"], "echo", False)
        assert all(echoes(app) for _ in range(8))
        set_health(m["b"], "echo", False)
        assert not echoes(app)
        assert all(session.ask() for session in sessions)


def test_a_check_goes_on_to_another_authorizer(m):
    m.apply(AUTHORIZER)
    try:
        m.wait_apps(m["app"], OPEN, "a", "b")
        assert posts(m["app"], OPEN, 30) == {"a", "b"}
        with hung_server(m):
            set_health(m["a"], "web", False)
            assert posts(m["app"], OPEN, 30) == {"a", "b"}
    finally:
        m.delete("authorizationpolicy", "open")


def test_the_only_instance_serves_when_undrain_returns(m):
    a, app = m["a"], m["app"]
    m.server_process.stop()
    assert a.weft("drain", "db", "--force", "--deadline", "1s").returncode == 0
    assert not Session(app, "db").ask()
    assert a.weft("undrain", "db").returncode == 0
    assert Session(app, "db").ask() == "a primary"


def test_a_request_that_is_too_large_to_repeat_is_served_on_its_kept_connection(m):
    with hung_server(m):
        set_health(m["a"], "web", False)
        assert "b" in posts(m["app"], count=4, body="x" * (5 << 20))
        assert posts(m["app"]) == {"b"}


def test_instances_that_the_server_has_withdrawn_return_without_it(m):
    app = m["app"]
    for host, service in itertools.product("ab", ("web", "echo")):
        set_health(m[host], service, False)
    wait_withdrawn(m, "a/web", "b/web", "a/echo", "b/echo", "b/db")
    assert app.http(WEB).body == "no healthy upstream" and not echoes(app)
    with hung_server(m):
        set_health(m["b"], "web", True)
        set_health(m["b"], "echo", True)
        time.sleep(0.5)  # no call tries an instance that has refused within that time
        assert posts(app) == {"b"} and echoes(app)
    m.server_process.stop()
    replace(app)
    assert posts(app) == {"b"}
    set_health(m["a"], "web", True)
    m.wait_apps(app, WEB, "a", "b")


def test_an_instance_that_was_down_returns_without_its_failures(m):
    a, app = m["a"], m["app"]
    a.apps["web"].kill()
    assert posts(app) == {"b"}
    set_health(a, "web", False)
    wait_withdrawn(m, "a/web", "b/db")
    assert posts(app) == {"b"}
    assert "cannot be reached" not in app.weft("status").stdout
    a.app("web", 8080, APP, NAME="a")
    set_health(a, "web", True)
    wait_withdrawn(m, "b/db")
    assert posts(app, count=30) == {"a", "b"}


def test_an_agent_that_restarts_without_a_server_goes_on_refusing(m):
    m.server_process.stop()
    set_health(m["a"], "web", False)
    load = m["app"].load(WEB)
    assert posts(m["app"]) == {"b"}
    replace(m["a"])
    load.wait_for(200)
    assert posts(m["app"]) == {"b"}
    assert set(load.stop()["statuses"]) == {"200"}


def test_min_health_percent_still_uses_unhealthy_instances(m):
    set_health(m["a"], "open", False)
    m.wait_apps(m["app"], OPEN, "b")
    with hung_server(m):
        set_health(m["b"], "open", False)
        assert posts(m["app"], OPEN) == {"b"}
    m.wait_apps(m["app"], OPEN, "a", "b")


def test_min_health_percent_applies_to_a_connection_from_before_the_rule(m):
    set_health(m["b"], "web", False)
    wait_withdrawn(m, "b/web", "b/db")
    load = m["app"].load(WEB)
    load.wait_for(50)
    m.apply(OPEN_WEB)
    try:
        set_health(m["a"], "web", False)
        m.wait_apps(m["app"], WEB, "a", "b")
        seen = load.stop()
        assert set(seen["statuses"]) == {"200"}, seen
    finally:
        m.delete("destinationrule", "web")


@pytest.mark.parametrize("how", ["stopped", "hung"])
def test_a_drain_and_its_end_need_no_server(m, how):
    a, app = m["a"], m["app"]
    loads = [app.load(url) for url in (WEB, OPEN, ALIAS)]
    with contextlib.ExitStack() as stack:
        if how == "hung":
            stack.enter_context(hung_server(m))
        else:
            m.server_process.stop()
        done = a.weft("drain", "--all", "--force")
        assert done.returncode == 0 and "still open" not in done.stdout, done
        assert "no server has confirmed" in done.stderr and "whether another instance serves" in done.stderr
        for url in (WEB, OPEN, ALIAS):
            assert posts(app, url) == {"b"}
        with ThreadPoolExecutor(1) as thread:
            undrain = thread.submit(a.weft, "undrain", "--all")
            while not undrain.done():
                for service, _, _ in SERVICES:
                    set_health(a, service, True)
        assert undrain.result().returncode == 0, undrain.result()
        assert "only health and drains reach callers" in undrain.result().stderr
        for url in (WEB, OPEN, ALIAS):
            m.wait_apps(app, url, "a", "b")
    for load in loads:
        seen = load.stop()
        assert set(seen["statuses"]) == {"200"}, seen


def test_an_instance_that_was_drained_with_a_server_returns_without_one(m):
    a = m["a"]
    done = a.weft("drain", "web")
    said = [line for line in done.stderr.splitlines() if "b calls web by address" not in line]  # in another test
    assert done.returncode == 0 and not said, done
    m.wait_synced()
    m.server_process.stop()
    assert posts(m["app"]) == {"b"}
    assert a.weft("undrain", "web", "--no-wait").returncode == 0
    set_health(a, "web", True)
    m.wait_apps(m["app"], WEB, "a", "b")


def test_a_caller_stays_with_the_primary_that_it_has_found(m):
    a, b, app = m["a"], m["b"], m["app"]
    idle = reach(m, "db", "a primary")
    m.server_process.stop()
    cut_off(a)
    try:
        set_role(b, "primary")
        idle.wait_closed(10)  # although no new connection was made
        session = Session(app, "db")
        assert session.ask() == "b primary"
    finally:
        reconnect(a)
    end = time.monotonic() + 4  # for the caller's probes to reach the host
    while time.monotonic() < end:
        assert Session(app, "db").ask() == session.ask() == "b primary"
    replace(app)
    assert Session(app, "db").ask() == session.ask() == "b primary"
    set_role(b, "replica")
    session.wait_closed()
    reach(m, "db", "a primary")


def test_the_first_call_finds_a_primary_whose_host_was_once_lost(m):
    a, b, app = m["a"], m["b"], m["app"]
    idle = reach(m, "db", "a primary")
    m.server_process.stop()
    cut_off(a)
    try:
        set_role(b, "primary")
        idle.wait_closed(10)
        session = Session(app, "db")
        assert session.ask() == "b primary"
        time.sleep(3)  # for the probes that have begun to fail
        returns = app.agent.text().count("endpoint responds again")
    finally:
        reconnect(a)
    wait_until("the caller reaches a", lambda: app.agent.text().count("endpoint responds again") > returns)
    set_role(b, "replica")
    session.wait_closed()
    assert Session(app, "db").ask() == "a primary"


def test_a_restarted_second_primary_gets_no_call_while_the_first_accepts(m):
    session = reach(m, "db", "a primary")
    m.server_process.stop()
    restart_as_primary(m["b"])
    end = time.monotonic() + 3
    while time.monotonic() < end:
        assert Session(m["app"], "db").ask() == session.ask() == "a primary"


@pytest.mark.parametrize("caller", ["app", "b"])
def test_a_promotion_takes_the_sessions_of_a_primary_that_still_accepts(m, caller):
    a, b, caller = m["a"], m["b"], m[caller]
    session = wait_until("it calls a", lambda: (s := Session(caller, "db")).ask() == "a primary" and s)
    m.server_process.stop()
    for new, former in (b, a), (a, b):
        set_role(new, "replica")
        wait_until("it is a standby", lambda new=new: read_health(new).get("standby"), every=0.1)
        assert session.ask() == f"{former.name} primary"
        set_role(new, "primary")
        session.wait_closed()
        session = Session(caller, "db")
        assert session.ask() == f"{new.name} primary"


def test_a_promotion_takes_the_sessions_of_a_replaced_agent_too(m):
    session = reach(m, "db", "a primary")
    replace(m["app"])
    m.server_process.stop()
    assert session.ask() == "a primary"
    set_role(m["b"], "primary")
    session.wait_closed()


@pytest.mark.parametrize("former", ["restarts", "goes on"])
def test_the_first_call_of_an_idle_caller_goes_to_the_promoted_primary(m, former):
    m.server_process.stop()
    set_role(m["b"], "primary")
    wait_claim(m["b"])
    if former == "restarts":
        restart_as_primary(m["a"])
    time.sleep(2)  # the caller is idle
    assert Session(m["app"], "db").ask() == "b primary"


def test_a_primary_that_the_server_has_rejected_serves_when_the_chosen_one_dies(m):
    b, app = m["b"], m["app"]
    set_role(b, "primary")
    reach(m, "db", "b primary")
    wait_until("a has lost", lambda: "b and a both claim" in m.control.weft("status").stdout, every=0.1)
    b.settle()
    m.server_process.stop()
    assert {Session(app, "db").ask() for _ in range(6)} == {"b primary"}
    b.apps[f"node-{PORT}"].kill()
    try:
        session = reach(m, "db", "a primary")
    finally:
        restart_as_primary(b)
    assert session.ask() == Session(app, "db").ask() == "a primary"
    m.start_server()
    session.wait_closed(60)  # the choice of the server counts again
    reach(m, "db", "b primary")


def test_a_demotion_closes_the_sessions_of_a_former_agent_and_of_local_callers(m):
    a = m["a"]
    former = reach(m, "db", "a primary")
    replace(a)
    local = wait_until("it calls itself", lambda: (s := Session(a, "db", PORT)).ask() and s)
    assert former.ask() == "a primary"
    m.server_process.stop()
    set_role(a, "replica")
    former.wait_closed()
    local.wait_closed()
    set_role(m["b"], "primary")
    reach(m, "db", "b primary")
    wait_until("its own callers follow", lambda: Session(a, "db").ask() == "b primary")
