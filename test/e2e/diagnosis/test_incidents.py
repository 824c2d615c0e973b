"""Staged incidents, each at a service of its own, and a witness that logs what the callers saw. For each one, weft
status is not green and names the cause, a shipped alert fires in the real Prometheus, and the counts equal the
witness's, also after it is over and the server has crashed. The first screen of the console leads to each cause.
A healthy service beside them raises nothing."""

import collections
import dataclasses
import json
import os
import re

import pytest
from browser import Browser, Console
from clocks import Clock
from conftest import IS_LONG
from fixtures.incidents import WITNESS, document
from fixtures.prometheus import Prometheus
from mesh import PYTHON, Mesh, wait_until
from npm import browser_modules  # noqa: F401

pytestmark = pytest.mark.also_long
WEBS = ("web1", "web2", "web3")
PATIENCE = 120


def route(name, subset=None, **rule):
    to = {"host": name, **({"subset": subset} if subset else {})}
    return document("VirtualService", name, hosts=[name], http=[{"route": [{"destination": to}], **rule}])


def policy(name, **traffic):
    return document("DestinationRule", name, host=name, trafficPolicy=traffic)


def select(kind, name, **spec):
    return document(kind, name, selector={"matchLabels": {"app": name}}, **spec)


@dataclasses.dataclass
class Incident:
    service: str
    kind: str  # of its finding
    words: str  # in the text of the finding
    alert: str = "WeftServiceFails"
    modes: dict = dataclasses.field(default_factory=dict)  # host -> what its application does
    documents: str = ""
    hosts: tuple = WEBS[:1]
    caller: str = "shop"
    call: dict = dataclasses.field(default_factory=dict)
    protocol: str = "http"
    is_short: bool = False  # runs without CHECK_LONG


def at_web1(**mode):
    return {"web1": mode}


IN_TURN = {"loadBalancer": {"simple": "ROUND_ROBIN"}}
NO_SUBSET = document("DestinationRule", "subset", host="subset", subsets=[{"name": "v2", "labels": {"version": "v2"}}])
ONE_AT_A_TIME = {"tcp": {"maxConnections": 1}, "http": {"http1MaxPendingRequests": 1}}
RETRIES = {"attempts": 5, "retryOn": "5xx"}

# fmt: off
TABLE = [
    Incident("errors", "failing", "status 500", modes=at_web1(status=500), is_short=True),
    Incident("hangs", "failing", "the client left", modes=at_web1(hang=True), call={"gives_up": 1}, is_short=True),
    Incident("cut", "failing", "in the middle of its answer", modes=at_web1(cut=True), is_short=True),
    Incident("stalls", "failing", "stalled in the middle", modes=at_web1(stall=True), call={"gives_up": 2}),
    Incident("stuck", "waiting", "wait for an answer of web1", "WeftFinding", at_web1(stall=True),
             call={"leaves": True}),
    Incident("mute", "failing", "sent nothing", "WeftTcpServiceFails", at_web1(hang=True, after=1),
             call={"gives_up": 2}, protocol="tcp"),
    Incident("mute-stuck", "waiting", "wait for an answer of web1", "WeftFinding", at_web1(hang=True, after=1),
             call={"leaves": True}, protocol="tcp"),
    Incident("subset", "failing", "no instance", documents=NO_SUBSET + route("subset", "v2"), is_short=True),
    Incident("missing", "rejected", "status 404", "WeftServiceRejects", at_web1(status=404), is_short=True),
    Incident("storm", "retries", "status 503", "WeftRetryStorm", at_web1(status=503, but_every=3),
             route("storm", retries=RETRIES) + policy("storm", retryBudget={"minRetryConcurrency": 99}), is_short=True),
    Incident("one-fails", "instance", "instance web2", modes={"web2": {"status": 500}},
             documents=policy("one-fails", **IN_TURN), hosts=WEBS, call={"rate": 6}, is_short=True),
    Incident("one-slow", "slow-instance", "instance web3", "WeftFinding", {"web3": {"delay": 1.5}},
             policy("one-slow", **IN_TURN), WEBS, call={"rate": 6}),
    Incident("one-hidden", "instance", "instance web2", "WeftFinding", {"web2": {"status": 503}},
             policy("one-hidden", **IN_TURN) + route("one-hidden", retries=RETRIES), WEBS, call={"rate": 6}),
    Incident("deadlock", "waiting", "wait for an answer of web1", "WeftFinding", at_web1(hang=True),
             call={"leaves": True}),
    Incident("down", "failing", "could not be reached", modes=at_web1(down=True, cut=True)),
    Incident("timeout", "failing", "timeout passed", modes=at_web1(delay=2),
             documents=route("timeout", timeout="0.3s")),
    Incident("pool", "limit", "http1MaxPendingRequests", modes=at_web1(delay=1.5),
             documents=policy("pool", connectionPool=ONE_AT_A_TIME)),
    Incident("limited", "limit", "RateLimit", "WeftFinding",
             documents=select("RateLimit", "limited", limits=[{"name": "all", "requests": 1, "interval": "2s"}])),
    Incident("denied", "rejected", "AuthorizationPolicy", "WeftServiceRejects",
             documents=select("AuthorizationPolicy", "denied", action="DENY", rules=[{}])),
    Incident("grpc", "failing", "gRPC status 14", "WeftGrpcServiceFails", at_web1(grpc=14), call={"grpc": True}),
    Incident("tcp", "failing", "could not be reached", "WeftTcpServiceFails", at_web1(down=True), protocol="tcp"),
    Incident("lossy", "path", "from far to web1", "WeftFinding", caller="far", call={"rate": 8}),
]
# fmt: on
INCIDENTS = [i for i in TABLE if i.is_short or IS_LONG]
HEALTHY = Incident("healthy", "", "", hosts=WEBS, call={"rate": 20})
EXPECTING = """---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: lookup, annotations: {weft/expected: "slow, rejected"}}
spec: {host: lookup}
"""
LOOKUP = Incident("lookup", "", "", modes=at_web1(status=404), documents=EXPECTING)
STAGED = [*INCIDENTS, LOOKUP]
SERVICES = {i.service: (i, 9000 + n) for n, i in enumerate([HEALTHY, *STAGED])}
each_incident = pytest.mark.parametrize("incident", INCIDENTS, ids=lambda i: i.service)


def hasten(rules):
    """test_alerts.py has the rules as they are shipped."""
    return re.sub(r"for: \d+[mh]", "for: 2s", rules).replace("[1m]", "[10s]")


class Stage:
    def __init__(self, m):
        self.m, self.witnesses = m, []
        self.callers = sorted({i.caller for i, _ in SERVICES.values()})
        m.server()
        ini = m.control.config / "server.ini"
        ini.write_text(ini.read_text().replace("[server]\n", "[server]\nmetrics = 0.0.0.0:15014\n", 1))
        m.server_process.stop()
        m.start_server()
        self.clock = Clock(m.dir)
        for name in WEBS:
            self.add_web(m.host(name))
        for name in self.callers:
            m.host(name).settings(metrics="0.0.0.0:15020").join()
        m.wait_synced()
        self.prometheus = Prometheus(m, m.host("monitor"), hasten)

    def add_web(self, host):
        own = [(i, port) for i, port in SERVICES.values() if host.name in i.hosts]
        for i, port in own:
            host.service(i.service, port, protocol=i.protocol, version="v1")
        host.start("app", PYTHON, WITNESS, "serve", *(port for _, port in own))
        wait_until("the application listens", lambda: host.listens(own[-1][1]))
        host.settings(metrics="0.0.0.0:15020").join(start=False)
        host.start_agent(env=self.clock.env if host.name == "web3" else None)

    def call(self, services):
        for name in self.callers:
            host = self.m[name]
            calls = [{"name": s, "port": SERVICES[s][1], "rate": 3, **SERVICES[s][0].call} for s in services]
            calls = [c for c in calls if SERVICES[c["name"]][0].caller == name]
            for c in calls:
                wait_until(f"{c['name']} has an address", lambda c=c, host=host: host.resolve(c["name"]))
            self.witnesses.append(host.start("witness", PYTHON, WITNESS, "call", json.dumps(calls)))

    def break_things(self):
        m = self.m
        m.apply("".join(i.documents for i in STAGED))
        for i in STAGED:
            for host, mode in i.modes.items():
                (m[host].dir / f"mode-{SERVICES[i.service][1]}").write_text(json.dumps(mode))
            if i.modes.get("web1", {}).get("down"):
                wait_until("its port is closed", lambda i=i: not m["web1"].listens(SERVICES[i.service][1]))
        (m["shop"].dir / "staged").touch()
        if "far" in self.callers:
            rule = f"ip saddr {m['web1'].ip4} numgen inc mod 8 == 0 drop"
            rules = "table inet loss { chain in { type filter hook input priority 0; %s; }; }\n" % rule
            assert m["far"].run("nft", "-f", "-", text=rules).returncode == 0
        self.clock.set_wall(hours=0.2)

    def end(self):
        for name in self.callers:
            (self.m[name].dir / "stop").touch()
        wait_until("the witnesses have ended", lambda: not any(w.alive() for w in self.witnesses), PATIENCE)

    def witnessed(self, service):
        log = self.m[SERVICES[service][0].caller].dir / "calls"
        lines = log.read_text().splitlines() if log.exists() else []
        return collections.Counter(line.split()[1] for line in lines if line.startswith(service + " "))

    def get(self, target):
        status, answer = self.m.api("GET", target)
        assert status == 200, answer
        return answer

    def findings(self, service):
        return [f for f in self.get("/v1/traffic/findings")["items"] if f.get("service", {}).get("name") == service]

    def finding(self, i):
        found = self.findings(i.service)
        for f in found:
            if f["kind"] == i.kind and i.words in f["text"]:
                return f
        raise ValueError(found)

    def firing(self):
        """Pairs of an alert and its service."""
        labels = [x["metric"] for x in self.prometheus.ask('ALERTS{alertstate="firing"}')]
        return [(x["alertname"], x.get("destination_service", x.get("service", "")).split(".")[0]) for x in labels]


@pytest.fixture(scope="module")
def calm():
    with Mesh() as m:
        s = Stage(m)
        s.call(["healthy"])
        yield s


@pytest.fixture(scope="module")
def staged(calm):
    calm.break_things()
    calm.call([i.service for i in STAGED])
    return calm


@pytest.fixture(scope="module")
def over(staged):
    """The calls have ended. Then the server was killed, so it has only its file and what the agents still know."""
    for i in INCIDENTS:
        wait_until(f"{i.service} stands out", lambda i=i: staged.finding(i), PATIENCE, every=0.5)
    staged.m.server_process.stop()
    staged.m.start_server()
    staged.end()
    staged.get("/v1/traffic")
    staged.m.server_process.kill()
    staged.m.start_server()
    staged.m.wait_synced()
    return staged


@pytest.fixture(scope="module")
def browser(calm, browser_modules):  # noqa: F811
    b = Browser(calm.m.control, browser_modules)
    yield b
    b.close()


def open_console(stage, browser):
    console = Console(stage.m.control)
    tab = browser.tab(patience=PATIENCE).sign_in(console.link)
    yield tab
    assert tab.errors() == []
    tab.close()
    console.stop()


@pytest.fixture(scope="module")
def console_afterwards(over, browser):
    yield from open_console(over, browser)


@pytest.fixture
def console_meanwhile(staged, browser):
    yield from open_console(staged, browser)


def cause_on_first_screen(incident):
    return f".cause:text-matches('^{incident.service}[.]'):has-text('{incident.words}')"


def test_a_healthy_mesh_raises_nothing(calm):
    def is_counted():
        rows = calm.get("/v1/traffic/counts?by=instance")["rows"]
        return len(rows) == 3 and sum(r["calls"] for r in rows) >= 60

    wait_until("calls are counted", is_counted, every=0.5)
    wait_until("Prometheus has them", lambda: calm.prometheus.ask("weft_calls_total"), every=0.5)
    done = calm.m.control.weft("status", "--check-traffic")
    assert done.returncode == 0 and "incidents   none now; none has ended since" in done.stdout, done.stdout
    assert done.stdout.startswith("status      OK")


@each_incident
def test_status_names_the_cause(staged, incident):
    def listed():
        found = json.loads(staged.m.control.weft("status", "-o", "json").stdout)["traffic"]
        return [f for f in found if f["text"].startswith(incident.service + ".") and incident.words in f["text"]]

    wait_until("it stands out", lambda: staged.finding(incident), PATIENCE, every=0.5)
    assert wait_until("status has it", listed, PATIENCE, every=0.5)[0]["remedy"]


def test_every_command_that_status_recommends_shows_the_service(staged):
    ends = {"failures": [], "tap": ["-c", "1"], "top": ["-c", "1", "-i", "1s"]}
    for incident in INCIDENTS:
        program, *words = wait_until("it stands out", lambda i=incident: staged.finding(i), PATIENCE)["remedy"].split()
        if program == "weft":
            done = staged.m.control.weft(*words, *ends[words[0]])
            assert done.returncode == 0 and incident.service in done.stdout, (words, done.stderr)
    for host, flags in ((staged.m.control, ["--all"]), (staged.m["shop"], [])):
        listed = host.weft("failures", *flags, "--service", "cut").stdout
        assert "cut.default" in listed and "errors.default" not in listed, listed


def test_the_first_screen_of_the_console_names_every_cause(console_meanwhile):
    console_meanwhile.click("button:has-text('Show all')")
    for incident in INCIDENTS:
        console_meanwhile.wait(f".finding.active {cause_on_first_screen(incident)}")


def test_the_verdict_changes_and_the_exit_code_does_not(staged):
    done = staged.m.control.weft("status")
    assert re.match(r"status      NOT OK: \w+\.default.*\nnext        \w", done.stdout) and done.returncode == 0
    assert "\nTraffic:\n" in done.stdout and f"just after revision {staged.m.revision()} " in done.stdout
    assert re.search(r"\n  it began at \S+Z", done.stdout)
    assert staged.m.control.weft("status", "--check-traffic").returncode == 1
    own = staged.m["shop"].weft("status")
    assert re.match(r"status      NOT OK: .*\nnext        weft ", own.stdout) and own.returncode == 0, own.stdout
    assert re.search(r" errors\S+, called from this host: (\d+) of \1 calls failed", own.stdout)
    assert staged.m["shop"].weft("status", "--check-traffic").returncode == 1


def test_a_wrong_clock_is_named_and_does_not_disorder_the_requests(staged):
    def named():
        return [f for f in staged.get("/v1/status")["traffic"] if f["kind"] == "clock"]

    (found,) = wait_until("it is named", named, every=0.5)
    assert found["host"] == "web3" and " s ahead of the server's" in found["text"]
    latest = staged.m.api("POST", "/v1/requests", {"limit": 20})[1]
    assert list(latest["clocks"]) == ["web3"] and "shop" in {x["host"] for x in latest["items"]}
    query = 'ALERTS{alertname="WeftFinding", alertstate="firing", kind="clock", at_host="web3"}'
    wait_until("an alert fires", lambda: staged.prometheus.ask(query), PATIENCE, every=0.5)


@each_incident
def test_one_alert_fires(staged, incident):
    def is_alone():
        names = [name for name, service in staged.firing() if service == incident.service]
        if names != [incident.alert]:
            raise ValueError(names)
        return True

    wait_until("it fires, and no other", is_alone, PATIENCE, every=0.5)


def test_what_is_expected_raises_nothing(staged):
    wait_until("its like fires", lambda: ("WeftServiceRejects", "missing") in staged.firing(), PATIENCE, every=0.5)
    wait_until("Prometheus knows it", lambda: staged.prometheus.ask("weft_expected"), every=0.5)
    wait_until("no alert names it", lambda: "lookup" not in {service for _, service in staged.firing()}, every=0.5)
    assert staged.witnessed("lookup")["rejected"] >= 5 and staged.findings("lookup") == []
    for host in ("shop", "web1"):
        texts = str(json.loads(staged.m[host].weft("status", "-o", "json").stdout)["traffic"])
        assert "missing." in texts and "lookup." not in texts, texts


def test_a_call_to_a_wrong_port_names_the_service_and_the_caller(staged):
    def named():
        staged.m["shop"].http("http://healthy:9999/")
        return [f for f in staged.findings("healthy.default:9999") if "calls from shop failed" in f["text"]]

    wait_until("it stands out", named, PATIENCE, every=0.3)


def test_top_shows_instances_and_retries(staged):
    def top(service):
        return staged.m.control.weft("top", "-c", "1", "-i", "1s", "--service", service).stdout

    line = rf"(?m)^{staged.m['web2'].ip4}:\d+ +v1 +[\d.]+ +100.0% "
    wait_until("the instance has a line", lambda: re.search(line, top("one-fails")))
    wait_until("retries are counted", lambda: re.search(r"storm.default: \d+ retried", top("storm")))


@pytest.mark.parametrize("service", SERVICES)
def test_the_counts_equal_those_of_the_witness(over, service):
    seen = over.witnessed(service)
    calls = sum(seen.values())

    def by_weft():
        (row,) = over.get(f"/v1/traffic/counts?service=default/{service}&step=10s")["rows"]
        assert sum(point[0] for point in row["series"]) == row["calls"]
        edges = [e["hour"] for e in over.get(f"/v1/traffic?service={service}")["edges"]]
        got = (row["calls"], row["failed"], row["refused"] + row["clientErrors"], sum(e["requests"] for e in edges))
        if got != (calls, seen["failed"], seen["rejected"], calls):
            raise ValueError(f"{got}, and the witness has {seen}")
        return True

    def by_prometheus():
        labels = f'reporter="source", destination_service=~"{service}[.].*"'
        rows = over.prometheus.ask(f"sum by (result) (weft_calls_total{{{labels}}})")
        got = {x["metric"]["result"]: int(x["value"][1]) for x in rows}
        if (sum(got.values()), got.get("failed")) != (calls, seen["failed"]):
            raise ValueError(f"{got}, and the witness has {seen}")
        return True

    assert calls > 0
    wait_until("the server agrees", by_weft, every=0.5)
    wait_until("Prometheus agrees", by_prometheus, every=0.5)


def test_the_incidents_are_remembered_and_the_healthy_service_had_none(over):
    assert all(over.finding(i) for i in INCIDENTS)
    assert over.get("/v1/traffic/counts")["gaps"] == []
    assert [f for f in over.findings("healthy") if f["severity"] == "error"] == []


@each_incident
def test_afterwards_two_clicks_lead_to_the_cause_and_the_witnessed_counts(over, console_afterwards, incident):
    tab, seen = console_afterwards, over.witnessed(incident.service)
    tab.show("#/map")
    tab.click("button:has-text('Show all')")
    tab.click(cause_on_first_screen(incident))
    tab.sees(incident.service, ".view[data-state=ready] h1")
    tab.wait(cause_on_first_screen(incident))
    assert tab.count(".card:has(.numeric, .chart):not(:has(.period))") == 0
    if "CONSOLE_SHOTS" in os.environ:
        tab.screenshot(f"{os.environ['CONSOLE_SHOTS']}/{incident.service}.png", True)
    if "from=" in tab.evaluate("location.hash"):  # the witness has logged the whole time
        tab.show(f"#/services/default/{incident.service}")
    cells = [f"[aria-label=Callers] td[data-title={x}" for x in ("Calls]", "Failed] > :first-child")]
    assert [int(tab.text(cell).replace(",", "")) for cell in cells] == [sum(seen.values()), seen["failed"]]


def test_status_and_failures_look_back(over):
    def weft(*words):
        done = over.m.control.weft(*words)
        assert done.returncode in (0, 1) and done.stdout, done.stderr
        return done.stdout

    failed = over.witnessed("errors")["failed"]
    row = rf"Z +\S+Z +shop +errors.default +500 +{failed} +0 +the application answered so\ncounted from "
    wait_until("it is listed", lambda: re.search(row, weft("failures", "--since", "3d", "--service", "errors")))
    rows = json.loads(weft("failures", "--since", "1h", "--service", "subset.default", "-o", "json"))["rows"]
    assert [(r["service"]["name"], "no instance" in r["reason"]) for r in rows] == [("subset", True)]
    assert weft("failures", "--since", "2999-01-01").startswith("no failures were counted")
    status = json.loads(weft("status", "--since", "3d", "-o", "json"))
    assert "errors" in {f.get("service", {}).get("name") for f in status["traffic"] + status["trafficEnded"]}
    assert json.loads(weft("status", "--since", "2999-01-01", "-o", "json"))["trafficEnded"] == []
    for command in ("status", "failures"):
        assert over.m.control.weft(command, "--since", "saturday").returncode == 2
    assert over.m["shop"].weft("status", "--since", "1h").returncode == 2


@pytest.mark.parametrize(
    "query", ["by=colour", "last=1h&from=1", "to=5", "from=9&to=5", "from=x", "step=0s", "limit=0", "reporter=me"]
)
def test_a_bad_query_is_refused(calm, query):
    assert calm.m.api("GET", f"/v1/traffic/counts?{query}")[0] == 400
