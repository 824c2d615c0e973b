"""One alarm for one cause, and none on a healthy day. Each incident has a mesh of its own, so that its cause must be in
the first line of weft status. Debian's Prometheus evaluates the alerts as they are shipped, so the long run takes
their five minutes, after the 25 that a silence or a surge needs, for all meshes at once.
The short run sees an alert become pending."""

import contextlib
import dataclasses
import json
import time
from collections.abc import Callable

import pytest
from conftest import APP, IS_LONG
from fixtures.incidents import document
from fixtures.shop import ALERT_S, CUT, PATIENCE, Shop
from mesh import Failed, Mesh, wait_until


# ---- incidents: each function builds its mesh, yields the healthy calls to wait for, and then breaks it ----


def chain(s):
    s.serve("store")
    s.serve("middle", calls="store")
    s.serve("front", calls="middle")
    s.call("front", 4)


def bad_release(s):
    chain(s)
    yield "store", 24
    s.apps["store"].stop()
    s.behave("store", status=500)
    s.start_app("store")


def nine_callers(s):
    s.serve("store")
    for n in range(9):
        s.serve(f"app{n}", calls="store")
        s.call(f"app{n}", 1)
    yield "store", 100
    s.behave("store", status=500)


def hang(s):
    chain(s)
    yield "store", 160
    s.behave("store", hang=True)


def slow_by_rule(s):
    chain(s)
    yield "store", 160
    fault = {"delay": {"fixedDelay": "2s", "percentage": {"value": 100}}}
    rule = {"route": [{"destination": {"host": "store"}}], "fault": fault}
    s.m.apply(document("VirtualService", "store", hosts=["store"], http=[rule]))
    s.m.apply(document("DestinationRule", "front", host="front"))


def database_turns_away(s):
    s.serve("db", protocol="tcp")
    s.behave("db", size=2000)
    s.serve("front", calls="db")
    s.call("front", 4)
    yield "db", 160
    s.behave("db", status=503)


def site(s, rate):
    s.serve("web")
    s.publish("web")
    s.visit(1, path="/missing")
    return s.visit(rate)


def silence(s):
    customers = site(s, 8)
    yield "web", 540
    customers.stop()


def surge(s):
    site(s, 2)
    yield "web", 150
    s.visit(24)


def zone(s):
    s.serve("store", "b1", locality="eu/b")
    s.serve("mail", "b2", locality="eu/b")
    s.member("b3", locality="eu/b").join()
    s.serve("front", calls="store", locality="eu/a")
    s.call("front", 3)
    s.call("mail", 3, patience=5)
    yield "store", 60
    for name in ("b1", "b2", "b3"):
        assert s.m[name].run("nft", "-f", "-", text=CUT).returncode == 0


def only_host(s):
    chain(s)
    yield "store", 60
    assert s.m["store"].run("nft", "-f", "-", text=CUT).returncode == 0


@dataclasses.dataclass
class Incident:
    story: Callable
    first_line: str
    alert: str
    labels: dict
    victims: int = 0
    blamed: str = ""  # in the text of weft status
    is_short: bool = False
    severity: str = "critical"
    past_s: int = 0  # of healthy calls


STORE = {"destination_service": "store.default.svc.cluster.local"}
FAILS = "store.default fails"
STEADY_S = 27 * 60
LONG = pytest.mark.takes_long
# fmt: off
TABLE = [
    Incident(bad_release, FAILS, "WeftServiceFails", STORE, 2, "instance store was restarted", is_short=True),
    Incident(nine_callers, FAILS + ": the application answered with status 500", "WeftServiceFails", STORE, 9),
    Incident(hang, "store.default does not answer", "WeftServiceFails", STORE, 2),
    Incident(slow_by_rule, "store.default is slow", "WeftFinding", STORE, 2, "(VirtualService default/store)",
             severity="warning"),
    Incident(database_turns_away, "db.default seems to turn its clients away", "WeftFinding", {"service": "db"}, 1),
    Incident(silence, "gateway edge.default has lost its calls", "WeftFinding", {"kind": "silent"}, 1,
             severity="warning", past_s=STEADY_S),
    Incident(surge, "gateway edge.default gets", "WeftFinding", {"kind": "surge"}, 1,
             severity="warning", past_s=STEADY_S),
    Incident(zone, "zone eu/b is cut off or down: 3 of its 3 hosts", "WeftPlaceFails", {"at_zone": "eu/b"}, 3),
    Incident(only_host, "host store is away", "WeftPlaceFails", {"at_host": "store"}, 3),
]
# fmt: on
each_incident = pytest.mark.parametrize(
    "incident",
    [pytest.param(i, id=i.story.__name__, marks=pytest.mark.also_long if i.is_short else LONG) for i in TABLE],
)


@pytest.fixture(scope="module")
def shops(request):
    """The broken meshes of the incidents that were selected, by their stories."""
    chosen = [x.callspec.params for x in request.session.items if x.module is request.module and hasattr(x, "callspec")]
    stories = dict.fromkeys(p["incident"].story for p in chosen)
    with contextlib.ExitStack() as stack:
        running = []
        for story in stories:
            stories[story] = s = Shop(stack.enter_context(Mesh()))
            steps = story(s)
            running.append((s, steps, next(steps)))
        time.sleep(max(p["incident"].past_s for p in chosen))
        for s, steps, (service, count) in running:
            wait_until("it has a past", lambda s=s, x=service, n=count: s.count(x) >= n, 2 * PATIENCE, every=1)
            assert s.status().startswith("status      OK"), s.status()
            assert next(steps, None) is None
        yield stories


@each_incident
def test_the_first_line_names_the_cause(shops, incident):
    s = shops[incident.story]

    def is_named():
        text, found = s.status(), s.m.api("GET", "/v1/status")[1]["traffic"]
        causes = [f for f in found if "causedBy" not in f]
        if incident.first_line not in text.splitlines()[0] or incident.blamed not in text or len(causes) != 1:
            raise ValueError(text)
        return len(causes[0].get("victims", [])) == incident.victims

    wait_until("the cause comes first", is_named, PATIENCE, every=1)


@each_incident
def test_one_alert_names_the_cause(shops, incident):
    s = shops[incident.story]

    def is_alone():
        # That alert is pending until the first daily backup of a new mesh. The next assertion sees if it fires.
        found = s.alerts(f'severity=~"critical|{incident.severity}", alertname!="WeftBackupOld"')
        wanted = {"alertname": incident.alert, "severity": incident.severity, **incident.labels}
        wanted |= {"alertstate": "firing"} if IS_LONG else {}
        if len(found) != 1 or not wanted.items() <= found[0].items():
            raise ValueError(found)
        return True

    wait_until("it is the only one", is_alone, ALERT_S, every=1)
    assert len(s.prometheus.ask('max_over_time(ALERTS{alertstate="firing"}[1h])')) <= 1
    assert any(incident.first_line in summary for summary in s.summaries(incident.severity))


@pytest.mark.takes_long
def test_a_restart_with_a_health_check_is_a_note_until_no_instance_is_left():
    with Mesh() as m:
        s = Shop(m)
        for host in ("web1", "web2"):
            s.serve("web", host, keys={"check": "tcp", "check_interval": "1s"})
        s.call("web", 4)
        s.wait_for_calls("web", 20)
        s.apps["web1"].stop()
        text = wait_until("it is told", lambda: "unhealthy" in (text := s.status()) and text, PATIENCE, every=0.5)
        assert "note: web1: service default/web is unhealthy" in text, text
        s.apps["web2"].stop()
        wait_until("it is a problem", lambda: m.control.weft("status").returncode == 1, PATIENCE, every=0.5)


def shut_down(host):
    """As systemd does it."""
    host.weft("drain", "--all", "--shutdown").check_returncode()
    host.agent.stop()


def test_a_machine_that_was_shut_down_is_a_note_while_others_run_its_services():
    with Mesh() as m:
        m.server()
        web1, web2 = (m.host(name).app("web", 8080, APP).service("web", 8080).join() for name in ("web1", "web2"))
        job, _, stopped = (m.host(name).join() for name in ("job", "stays", "stopped"))
        m.wait_synced()

        def wait_for(code, **conditions):
            def is_so():
                done = m.control.weft("status", "-o", "json")
                seen = {h["name"]: h["verdict"]["condition"] for h in json.loads(done.stdout)["hosts"]}
                if done.returncode != code or not conditions.items() <= seen.items():
                    raise Failed(f"{done.returncode} with {seen}")
                return True

            wait_until(f"status {code} with {conditions}", is_so)

        shut_down(web1)
        shut_down(job)
        wait_for(0, web1="off", job="off")
        assert "(and 1 more) was shut down" in m.control.weft("status").stdout
        stopped.agent.stop()
        wait_for(1, stopped="away")
        shut_down(web2)
        wait_for(1, web1="away", web2="away", job="off")
        m.server_process.stop()
        m.start_server()
        wait_for(1, job="off", stays="ok")


# ---- healthy days, all in one mesh: each function builds its part, and goes on after each minute that it yields ----


def clients_leave(s):
    s.serve("suggest")
    s.behave("suggest", delay=0.3)
    s.call("suggest", 4)
    s.call("suggest", 2, patience=0.1)
    yield


def long_polls_alone(s):
    s.serve("events")
    s.call("events", 0.5, path="/wait/25")
    s.call("events", 0.5, path="/wait/25", patience=12)
    yield


def long_polls_begin_later(s):
    s.serve("chat")
    s.call("chat", 2)
    yield
    s.call("chat", 0.5, path="/wait/45")
    s.call("chat", 0.5, path="/wait/45", patience=15)


def long_polls_without_news(s):
    s.serve("inbox")
    s.call("inbox", 2)
    s.call("inbox", 0.5, path="/wait/3600", patience=20)
    yield


def scanners(s):
    s.serve("web")
    s.publish("web")
    s.visit(0.5)
    yield
    other_hosts = s.visit(12, "admin.example.org")
    yield
    yield
    other_hosts.stop()
    s.visit(12, path="/missing")


def busy_job(s):
    s.serve("orders")
    s.call("orders", 1)
    yield
    job = s.call("orders", 20)
    yield
    job.stop()


def slow_job(s):
    s.serve("search")
    s.call("search", 1)
    yield
    yield
    job = s.call("search", 4, path="/wait/1.5")
    yield
    yield
    job.stop()


def one_long_call(s):
    s.serve("reports")
    s.call("reports", 0.005, path="/wait/150")
    yield


def restart(s):
    for host in ("cart1", "cart2"):
        s.serve("cart", host)
    retries = {"attempts": 3, "retryOn": "5xx,connect-failure,reset"}
    rule = {"route": [{"destination": {"host": "cart"}}], "retries": retries}
    s.m.apply(document("VirtualService", "cart", hosts=["cart"], http=[rule]))
    s.call("cart", 5)
    yield
    s.apps["cart2"].stop()
    s.wait_for_calls("cart", 100)
    s.start_app("cart2")


def scale_down(s):
    hosts = ("worker1", "worker2", "worker3")
    for host in hosts:
        limits = {"services": "default/worker"} | ({"removeAfter": "1h"} if host == "worker2" else {})
        s.serve("worker", host, limits=limits, locality="eu/a" if host == hosts[0] else "eu/b")
    s.call("worker", 3)
    yield
    for host in hosts[1:]:
        shut_down(s.m[host])
        s.apps[host].stop()


def server_restart(s):
    yield
    yield
    s.m.server_process.stop()
    s.m.start_server()
    s.m.wait_synced()


# fmt: off
DAYS = [clients_leave, long_polls_alone, long_polls_begin_later, long_polls_without_news, scanners, busy_job, slow_job,
        one_long_call, restart, scale_down, server_restart]
# fmt: on


@pytest.mark.takes_long
def test_healthy_days_are_ok_at_every_poll_and_raise_no_alert():
    with Mesh() as m:
        s = Shop(m)
        days = [day(s) for day in DAYS]
        for _ in range(7):
            for day in days:
                next(day, None)
            m.wait_synced()
            end = time.monotonic() + 60

            def stays_ok(end=end):
                text = s.status()
                assert text.startswith("status      OK"), text
                return time.monotonic() > end

            wait_until("a minute has passed", stays_ok, PATIENCE, every=2)
        assert m.api("GET", "/v1/traffic/findings")[1]["items"] == []
        assert s.prometheus.ask('max_over_time(ALERTS{alertstate="firing"}[1h])') == []
        assert s.prometheus.ask("weft_traffic_judged") and s.prometheus.ask("weft_calls_total")
