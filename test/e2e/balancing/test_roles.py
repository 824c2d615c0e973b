"""Checks that select a role: standbys, two names of one port, and which connections are closed. The database is a
stand-in; test_databases.py has real ones."""

import contextlib
import signal
import subprocess
import time

import pytest
from databases import cut_off, reconnect, without_server
from fixtures.hand_over import replace
from fixtures.role_nodes import PORT, Session, reach, register, restart_as_primary, set_role, start_node, wait_claim
from mesh import PATIENCE, Failed, Mesh, binary, wait_until

PLAIN_PORT, CLOSING_PORT = 7001, 7002
ONLY_NOBODY = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: nobody}
spec: {selector: {matchLabels: {app: %s}}}
"""


def is_connected(m, name):
    return any(host["name"] == name and host["connected"] for host in m.api("GET", "/v1/status")[1]["hosts"])


def wait_problems(m, *codes):
    def agree():
        status = m.api("GET", "/v1/status")[1]
        found = {code for part in (status, *status["hosts"]) for code in part.get("problemCodes", [])}
        if found != set(codes):
            raise Failed(f"they are {found}")
        return True

    wait_until(f"the problems are {codes}", agree, every=0.1)


def wait_checks(host, result="failed", times=8):
    """By default, until enough checks have failed to show a standby."""

    def count():
        return host.metric("weft_health_checks_total", service="db", result=result)

    before = count()
    wait_until("it has been checked", lambda: count() >= before + times, every=0.1)


@contextlib.contextmanager
def deploying(host):
    """The block is the command of a deploy."""
    words = ("deploy", "db", "--watch", "0s", "--", "sh", "-c", "echo command runs; read line")
    deploy = host.start("deploy", binary(), *words, stdin=subprocess.PIPE)
    wait_until("the command runs", lambda: "command runs" in deploy.text())
    try:
        yield
    finally:
        deploy.popen.communicate(b"\n", PATIENCE)
    assert deploy.popen.returncode == 0, deploy.text()


def wait_failing(host):
    wait_until("its check fails", lambda: "keeps its role until it stops" in str(host.status()["problems"]), every=0.1)


@pytest.fixture(scope="module")
def cluster():
    with Mesh() as m:
        m.server()
        m.host("app").join()
        for host, role in ((m.host("a"), "primary"), (m.host("b"), "replica")):
            set_role(host, role)
            for port in (PORT, PLAIN_PORT, CLOSING_PORT):
                start_node(host, port)
            register(host, "db", "primary", check_role="exclusive")
            register(host, "db-replica", "replica")
            register(host, "closing", "primary", CLOSING_PORT, check_closes_connections="true", check_role="shared")
            host.service("plain", PLAIN_PORT, protocol="tcp").join(services=",".join(host.offered))
        yield m


@pytest.fixture
def m(cluster):
    set_role(cluster["a"], "primary")
    set_role(cluster["b"], "replica")
    reach(cluster, "db", "a primary")
    reach(cluster, "db-replica", "b replica")
    wait_problems(cluster)
    wait_checks(cluster["a"], "passed", 2)  # the first check after a restart does not show the role
    return cluster


def test_a_standby_is_healthy(m):
    assert m.control.weft("status").returncode == 0
    assert ", as a standby" in m["b"].weft("status").stdout
    assert f"@{m['b'].ip4} (standby)" in m.control.weft("get", "endpoints").stdout
    assert m["b"].metric("weft_problems") == 0


def test_a_reload_does_not_warn_of_a_new_standby():
    with Mesh() as m:
        m.server()
        host = m.host("a").join(services="default/db,default/db-replica")
        set_role(host, "primary")
        start_node(host)
        for name, role, kind in (("db", "primary", "exclusive"), ("db-replica", "replica", "shared")):
            check = rf'tcp send "check\n" expect "{role}"'
            host.service(name, PORT, protocol="tcp", check=check, check_interval="6s", check_role=kind)
        done = host.weft("agent", "reload")
        assert done.returncode == 0 and "warning" not in done.stderr, done
        assert ", as a standby" in host.weft("status").stdout


def test_a_switchover_closes_only_what_was_made_to_the_names(m):
    named = [Session(m["app"], "db"), Session(m["app"], "db-replica"), Session(m["a"], "db")]
    direct = [Session(m[caller], m[node].ip4) for caller, node in ("ab", "ba", ("app", "a"))]
    assert all(session.ask() for session in named + direct)
    set_role(m["a"], "replica")
    wait_problems(m, "role-vacant")
    set_role(m["b"], "primary")
    for session in named:
        session.wait_closed()
    reach(m, "db", "b primary")
    reach(m, "db-replica", "a replica")
    assert [session.ask() for session in direct] == ["b primary", "a replica", "a replica"]


def test_a_promotion_takes_the_role_and_a_return_does_not(m):
    session = reach(m, "db", "a primary")
    set_role(m["b"], "primary")
    session.wait_closed()
    session = reach(m, "db", "b primary")
    m["a"].apps[f"node-{PORT}"].kill()
    wait_problems(m, "service-unhealthy", "role-vacant")  # no replica is left
    start_node(m["a"])
    wait_problems(m, "role-conflict", "role-vacant")
    assert session.ask() == "b primary"
    assert {Session(m["app"], "db").ask() for _ in range(6)} == {"b primary"}


@pytest.mark.parametrize("how", ["alone", "during a check", "with its agent"])
def test_a_standby_that_restarts_as_a_primary_does_not_take_the_role(m, how):
    b = m["b"]
    set_role(b, "primary")  # its term is the highest now
    reach(m, "db", "b primary")
    set_role(b, "replica")
    reach(m, "db-replica", "b replica")
    wait_problems(m)  # callers can find the standby before the server has heard of it
    session, former = reach(m, "db", "a primary"), b.apps[f"node-{PORT}"]
    with_agent = how == "with its agent"
    if how == "during a check":
        (hung := b.dir / f"hung-{former.pid}").touch()
        wait_until("the checks of both names wait", lambda: hung.read_text() == "++")
    b.agent.popen.send_signal(signal.SIGSTOP)  # no check sees it down
    if with_agent:
        b.agent.kill()
    former.kill()
    set_role(b, "primary")
    start_node(b)
    if with_agent:
        b.start_agent()
    b.agent.popen.send_signal(signal.SIGCONT)
    wait_problems(m, "role-conflict", "role-vacant")
    assert session.ask() == Session(m["app"], "db").ask() == "a primary"


def test_a_standby_that_a_deploy_restarts_as_a_primary_does_not_take_the_role():
    with Mesh() as m:
        m.server()
        m.host("app").join()
        rarely = {"check_interval": "1h", "check_failures": 1}  # no check sees the restart
        for host, role in ((m.host("a"), "primary"), (m.host("b"), "replica")):
            set_role(host, role)
            start_node(host)
            check = r'tcp send "check\n" expect "primary"'
            host.service("db", PORT, protocol="tcp", check=check, check_role="exclusive", **rarely).join(services="db")
        session, b = reach(m, "db", "a primary"), m["b"]
        with deploying(b):
            b.apps[f"node-{PORT}"].kill()
            set_role(b, "primary")
            start_node(b)
        wait_problems(m, "role-conflict")
        assert session.ask() == Session(m["app"], "db").ask() == "a primary"


def test_a_former_primary_that_answers_again_does_not_take_the_role(m):
    set_role(m["b"], "primary")
    session = reach(m, "db", "b primary")
    (m["a"].dir / "full").touch()
    try:
        wait_problems(m, "service-unhealthy", "role-conflict", "role-vacant")
    finally:
        (m["a"].dir / "full").unlink()
    wait_problems(m, "role-conflict", "role-vacant")
    assert session.ask() == Session(m["app"], "db").ask() == "b primary"


@pytest.mark.parametrize(("first", "last"), ["ab", "ba"])
def test_the_later_of_two_promotions_without_a_server_counts(m, first, last):
    set_role(m["a"], "replica")
    wait_until("it is vacant", lambda: "service default/db has" in m.control.weft("status").stdout, every=0.1)
    m.server_process.stop()
    try:
        for name in first, last:
            set_role(m[name], "primary")
            wait_claim(m[name])
        m[first].agent.popen.send_signal(signal.SIGSTOP)  # the server hears of the earlier promotion last
    finally:
        m.start_server()
    try:
        wait_until("it is told", lambda: "service default/db has" not in m.control.weft("status").stdout, every=0.1)
    finally:
        m[first].agent.popen.send_signal(signal.SIGCONT)
    wait_problems(m, "role-conflict", "role-vacant")
    assert f"{last} and {first} both claim" in m.control.weft("status").stdout


def test_a_server_that_has_not_heard_of_a_promotion_moves_no_caller_back(m):
    a, b = m["a"], m["b"]
    m.server_process.stop()
    a.apps[f"node-{PORT}"].kill()
    set_role(b, "primary")
    with without_server(b):
        try:
            session = reach(m, "db", "b primary")
        finally:
            m.start_server()
        wait_until("the server hears of it", lambda: "service default/db has" in m.control.weft("status").stdout)
        wait_until("the caller is connected", lambda: is_connected(m, "app"), every=0.1)
        start_node(a)
        wait_until("the server chooses it", lambda: "service default/db has" not in m.control.weft("status").stdout)
        time.sleep(0.5)  # for the push
        assert session.ask() == Session(m["app"], "db").ask() == "b primary"
    wait_problems(m, "role-conflict", "role-vacant")
    assert session.ask() == "b primary"


def reach_soon(m, answer):
    began = time.monotonic()
    reach(m, "db", answer)
    assert time.monotonic() - began < 5  # long before a session times out


def test_a_later_promotion_counts_before_the_server_has_heard_of_the_earlier(m):
    a, b = m["a"], m["b"]
    m.server_process.stop()
    set_role(a, "replica")
    set_role(b, "primary")
    with without_server(b):
        try:
            session = reach(m, "db", "b primary")
        finally:
            m.start_server()
        wait_until("they are connected", lambda: is_connected(m, "app") and is_connected(m, "a"), every=0.1)
        time.sleep(15.5)  # until the caller trusts the server
        set_role(a, "primary")
        reach_soon(m, "a primary")
        session.wait_closed()


def test_a_server_that_confirms_the_last_promotion_brings_no_earlier_primary_back(m):
    set_role(m["a"], "replica")
    wait_until("it is vacant", lambda: "service default/db has" in m.control.weft("status").stdout, every=0.1)
    time.sleep(0.5)  # for the push
    m.server_process.stop()
    with without_server(m["b"]):
        try:
            for name in "ba":
                set_role(m[name], "primary")
                session = reach(m, "db", f"{name} primary")
        finally:
            m.start_server()
        wait_until("they are connected", lambda: is_connected(m, "app") and is_connected(m, "a"), every=0.1)
        time.sleep(0.5)  # for the push
        assert session.ask() == Session(m["app"], "db").ask() == "a primary"


def test_a_returning_server_closes_no_session_for_a_demotion_that_is_over(m):
    cut_off(m["app"])  # it misses the push
    try:
        set_role(m["a"], "replica")
        wait_until("it is vacant", lambda: "service default/db has" in m.control.weft("status").stdout, every=0.1)
        m.server_process.kill()
        m.control.run("ss", "--kill", "--tcp", "dst", m["app"].ip4)
    finally:
        reconnect(m["app"])
    set_role(m["a"], "primary")
    with without_server(m["a"]):
        try:
            session = reach(m, "db", "a primary")
        finally:
            m.start_server()
        wait_until("the caller is connected", lambda: is_connected(m, "app"), every=0.1)
        time.sleep(0.5)  # for the push
        assert session.ask() == "a primary"


def test_the_other_primary_takes_over_while_the_server_is_silent(m):
    restart_as_primary(m["b"])
    wait_problems(m, "role-conflict", "role-vacant")
    reach(m, "db", "a primary")
    time.sleep(0.5)  # for the push
    m.server_process.popen.send_signal(signal.SIGSTOP)
    try:
        set_role(m["a"], "replica")
        reach_soon(m, "b primary")
    finally:
        m.server_process.popen.send_signal(signal.SIGCONT)


def test_a_rejected_node_that_is_promoted_takes_over_while_the_server_is_silent(m):
    a, b = m["a"], m["b"]
    restart_as_primary(b)
    wait_problems(m, "role-conflict", "role-vacant")
    reach(m, "db", "a primary")
    time.sleep(15)  # until the caller relies on the server alone
    m.server_process.popen.send_signal(signal.SIGSTOP)
    try:
        set_role(b, "replica")
        wait_checks(b)
        a.apps[f"node-{PORT}"].kill()
        set_role(b, "primary")
        reach_soon(m, "b primary")
    finally:
        m.server_process.popen.send_signal(signal.SIGCONT)
        a.apps[f"node-{PORT}"].kill()
        start_node(a)


@pytest.mark.parametrize("fault", ["mute", "full"])
def test_a_primary_that_does_not_answer_keeps_its_sessions_until_it_has_a_successor(m, fault):
    session = reach(m, "db", "a primary")
    (m["a"].dir / fault).touch()
    try:
        wait_problems(m, "service-unhealthy", "role-vacant")
        wait_failing(m["a"])
        assert session.ask() == Session(m["app"], "db").ask() == "a primary"
        set_role(m["b"], "primary")
        session.wait_closed()
    finally:
        set_role(m["a"], "replica")
        (m["a"].dir / fault).unlink()
    reach(m, "db-replica", "a replica")


@pytest.mark.parametrize(("fault", "has_server"), [("mute", True), ("full", False)])
def test_a_restarted_node_gets_the_role_only_when_the_silent_primary_stops(m, fault, has_server):
    a, b, app = m["a"], m["b"], m["app"]
    session = reach(m, "db", "a primary")
    if not has_server:
        m.server_process.stop()
    try:
        restart_as_primary(b)
        (a.dir / fault).touch()
        wait_failing(a)
        replace(a)
        if has_server:
            a.settle()
        assert {session.ask(), *(Session(app, "db").ask() for _ in range(6))} == {"a primary"}
        a.apps[f"node-{PORT}"].kill()
        reach(m, "db", "b primary")
    finally:
        (a.dir / fault).unlink()
        a.apps[f"node-{PORT}"].kill()
        start_node(a)
        if not has_server:
            m.start_server()


def test_callers_keep_a_restarted_standby_if_the_server_stops_before_its_claim():
    """The agent registers it once as not checked. Frequent changes delay the claim that follows."""
    with Mesh() as m:
        m.server()
        app, a, b = m.host("app").join(), m.host("a"), m.host("b")
        b.service("worker", 8090, check="heartbeat 1h")
        for host, role in ((a, "primary"), (b, "replica")):
            set_role(host, role)
            start_node(host)
            register(host, "db", "primary", check_role="exclusive").join(services=",".join(host.offered))
        reach(m, "db", "a primary")
        wait_checks(b)
        for failure in ((), ("--failure", "busy")) * 15:
            assert b.weft("heartbeat", "worker", *failure).returncode == 0
        b.agent.popen.send_signal(signal.SIGSTOP)  # no check sees it down
        b.apps[f"node-{PORT}"].kill()
        set_role(b, "primary")
        start_node(b)
        b.agent.popen.send_signal(signal.SIGCONT)
        wait_until("it is no standby", lambda: "(standby)" not in m.control.weft("get", "endpoints").stdout)
        b.agent.popen.send_signal(signal.SIGSTOP)
        time.sleep(0.5)  # for the push
        m.server_process.stop()
        b.agent.popen.send_signal(signal.SIGCONT)
        assert Session(app, "db").ask() == "a primary"
        a.apps[f"node-{PORT}"].kill()
        reach(m, "db", "b primary")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_promotion_during_the_deploy_of_a_standby_takes_the_role(m, restarts):
    session, b = reach(m, "db", "a primary"), m["b"]
    with deploying(b):
        if restarts:
            b.apps[f"node-{PORT}"].kill()
            start_node(b)
            wait_checks(b)
        set_role(b, "primary")
        session.wait_closed()
    assert Session(m["app"], "db").ask() == "b primary"


def test_a_deploy_trusts_no_promotion_behind_a_socket_that_systemd_may_keep():
    with Mesh() as m:
        m.server()
        m.host("app").join()
        for host, role in ((m.host("a"), "primary"), (m.host("b"), "replica")):
            set_role(host, role)
            start_node(host)
            register(host, "db", "primary", check_role="exclusive").join(services="db", start=False)
            boot = 'mount -t tmpfs run /run && mkdir -p /run/systemd/system && exec "$@"'
            host.agent = host.start("agent", "sh", "-c", boot, "sh", binary(), "agent", "run")
            host.wait_ready()
            host.settle()
        session, b = reach(m, "db", "a primary"), m["b"]
        wait_checks(b)
        with deploying(b):
            set_role(b, "primary")
        wait_problems(m, "role-conflict")
        assert session.ask() == Session(m["app"], "db").ask() == "a primary"


def test_a_check_at_another_port_makes_no_standby_of_a_stopped_program(m):
    app = m["app"]
    set_role(app, "replica")
    start_node(app, 7005)
    app.service("managed", 7006, check='http 7005/ expect "primary"', check_role="exclusive")
    try:
        assert app.weft("agent", "reload").returncode == 0
        wait_problems(m, "service-unhealthy", "role-vacant")
        start_node(app, 7006)
        wait_problems(m, "role-vacant")
        set_role(app, "primary")
        wait_problems(m)
    finally:
        (app.config / "services.d" / "managed.ini").unlink()
        assert app.weft("agent", "reload").returncode == 0


def test_a_node_without_any_role_is_unhealthy(m):
    set_role(m["b"], "broken")
    wait_problems(m, "service-unhealthy", "role-vacant")


def test_idle_sessions_leave_a_lost_host_only_for_another_holder(m):
    moving = [reach(m, "db", "a primary"), reach(m, "closing", "a primary", CLOSING_PORT)]
    plain = reach(m, "plain", "a primary", PLAIN_PORT)
    cut_off(m["a"])
    try:
        set_role(m["b"], "primary")
        for session in moving:
            session.wait_closed(8)  # sooner than the servers would miss the host
    finally:
        reconnect(m["a"])
    assert plain.ask() == "a primary"
    set_role(m["a"], "replica")
    reach(m, "db-replica", "a replica")


def test_a_further_holder_of_a_shared_role_closes_nothing(m):
    session = reach(m, "closing", "a primary", CLOSING_PORT)
    set_role(m["b"], "primary")
    reach(m, "closing", "b primary", CLOSING_PORT)
    assert session.ask() == "a primary"
    set_role(m["a"], "replica")
    reach(m, "db-replica", "a replica")


@pytest.mark.parametrize("name", ["db", "db-replica"])
def test_the_policy_of_either_name_guards_the_port(m, name):
    m.apply(ONLY_NOBODY % name)
    try:
        assert [Session(m["app"], to).ask() for to in ("db", "db-replica", m["a"].ip4, m["b"].ip4)] == [""] * 4
    finally:
        m.delete("authorizationpolicy", "nobody")


@pytest.mark.parametrize("name", ["db", "db-replica"])
def test_previews_know_the_callers_of_both_names(m, name):
    outside = Session(m.lan, m["a"].ip4)
    assert outside.ask() and Session(m["b"], m["a"].ip4).ask() and Session(m["a"], m["b"].ip4).ask()
    wait_until("it is named", lambda: m.lan.ip4 in m.control.weft("secure", name, "--check").stdout, every=0.3)
    callers = [m[host].status()["id"].lower() for host in ("a", "b", "app")]

    def are_named():
        policy = m.control.weft("policy", "suggest", name).stdout
        return all(caller in policy for caller in callers)

    wait_until("each agent has reported its callers", are_named, every=0.3)
    try:
        done = m.control.weft("allow", "host:app", name, "--keep")
        assert done.returncode == 0, done.stdout + done.stderr
        for other in ("db", "db-replica"):
            assert "nothing changed" in m.control.weft("allow", "host:app", other).stdout
        assert outside.ask() and Session(m["b"], m["a"].ip4).ask()
    finally:
        m.delete("authorizationpolicy", name)


def test_a_further_name_that_is_refused_leaves_the_port_open(m):
    session, a = reach(m, "db", "a primary"), m["a"]
    register(a, "db-any", a.name)
    try:
        assert "may not offer default/db-any" in a.weft("agent", "reload").stderr
        assert session.ask() == Session(m["app"], "db").ask() == "a primary"
    finally:
        (a.config / "services.d" / "db-any.ini").unlink()
        assert a.weft("agent", "reload").returncode == 0


def test_draining_one_name_leaves_the_other(m):
    session = reach(m, "db", "a primary")
    assert m["a"].weft("drain", "db-replica", "--deadline", "1s").returncode == 0
    assert session.ask() == "a primary"
    assert m["a"].weft("undrain", "db-replica").returncode == 0


def test_a_standby_can_be_deployed_and_gets_no_call_meanwhile(m):
    session = reach(m, "db", "a primary")
    done = m["b"].weft("deploy", "db", "--watch", "0s", "--", "sleep", "0.5")
    assert done.returncode == 0, done
    assert session.ask() == "a primary"


def test_the_idle_one_of_two_colours_may_be_stopped(m):
    a = m["a"]
    for colour, port in (("blue", 7003), ("green", 7004)):
        register(m["app"], "shop", "primary", port, file=colour, instance=colour, check_role="exclusive")
    set_role(m["app"], "primary")
    start_node(m["app"], 7003)
    assert m["app"].weft("agent", "reload").returncode == 0
    wait_until("green is a standby", lambda: ", as a standby" in m["app"].weft("status").stdout)
    wait_problems(m)
    assert Session(a, "shop", 7003).ask() == "app primary"


def test_a_replaced_agent_closes_its_connections_too(m):
    session, app = reach(m, "db", "a primary"), m["app"]
    replace(app)
    assert session.ask() == "a primary"
    set_role(m["b"], "primary")
    session.wait_closed(8)
    set_role(m["a"], "replica")
    reach(m, "db-replica", "a replica")


def test_a_demoted_primary_closes_and_refuses_connections_without_a_server(m):
    named, direct = reach(m, "db", "a primary"), Session(m["app"], m["a"].ip4)
    assert direct.ask()
    m.server_process.stop()
    try:
        set_role(m["a"], "replica")
        named.wait_closed()
        assert direct.ask() == "a replica"
        assert [Session(m["app"], "db").ask() for _ in range(3)] == [""] * 3
    finally:
        m.start_server()
