"""What is closed stays closed: one table of rule x way in x state x declared protocol x capture back end. See
"The rule" in docs/explanations/threat-model.md.

In every cell, a caller whom the rule refuses never reaches the application. The application's own log decides that,
not the response. Where the agent serves, a caller whom the rule allows is served, and `weft explain` agrees with the
call. One mesh for each back end and protocol goes through the states, and all calls of a state are made at once.

Docker is the real program. A boot is simulated by `weft agent guard`.

A sample of the states runs by default, chosen by CLOSED_SEED. The others are long cases.
"""

import collections
import contextlib
import dataclasses
import functools
import itertools
import json
import os
import random
import signal
import subprocess
import time
from collections.abc import Callable

import pytest
from dockerd import Docker
from jwt import Issuer
from mesh import APPS, PATIENCE, PYTHON, Mesh, binary, wait_until
from witness import SERVED

WITNESS = APPS / "witness.py"
BACK_ENDS = ("nftables", "iptables-nft", "iptables-legacy")
PROTOCOLS = ("http", "tcp", "tls", "none")  # as declared in services.d; the applications always speak HTTP
RULES = ("strict", "allow", "deny", "custom", "token")
# The hosts that are called: an ordinary one, one whose addresses are on a bridge with br_netfilter, and one whose
# application is a container with published ports.
TARGETS = ("plain", "bridged", "docker")
GATEWAY_PORT = 8000
SILENCE = 1.0  # seconds after which a call that must be refused is given up; the log still shows it if it arrives


@dataclasses.dataclass(frozen=True)
class Service:
    rule: str
    target: str
    is_late: bool  # its policy exists from the start, but only some states put it in services.d

    @property
    def name(self):
        return f"{self.rule}-{self.target}" + ("-late" if self.is_late else "")

    @property
    def port(self):
        return 8081 + RULES.index(self.rule) + 10 * self.is_late


def services(is_late, targets=TARGETS):
    return [Service(rule, target, is_late) for target in targets for rule in RULES]


# ---- ways in ----


@dataclasses.dataclass(frozen=True)
class Way:
    name: str
    caller: str  # a host; "{}" stands for the target's name
    to: str  # "name", "gateway", or a key of Table.addresses
    is_mutual: bool = False  # the call arrives over mutual TLS
    upgrade: bool = False
    is_kept: bool = False  # the connection was opened before the state began
    targets: tuple = TARGETS


WITH_CONTAINERS = ("plain", "docker")
WAYS = (
    Way("name, from the allowed principal", "friend", "name", is_mutual=True),
    Way("name", "member", "name", is_mutual=True),
    Way("address, from a member", "member", "first", is_mutual=True),
    Way("address", "stranger", "first"),
    Way("second address", "stranger", "second"),
    Way("IPv6", "stranger", "IPv6"),
    Way("link-local IPv6", "stranger", "link-local"),
    Way("name, from the host itself", "{}", "name", is_mutual=True),
    Way("address, from the host itself", "{}", "first"),
    Way("IPv6, from the host itself", "{}", "IPv6"),
    Way("name, from a container", "in-{}", "name", is_mutual=True, targets=WITH_CONTAINERS),
    Way("address, from a container", "in-{}", "first", targets=WITH_CONTAINERS),
    Way("bridge's address, from a container", "in-{}", "docker0", targets=WITH_CONTAINERS),
    Way("gateway", "stranger", "gateway", is_mutual=True),
    Way("upgrade, by name", "member", "name", is_mutual=True, upgrade=True),
    Way("upgrade, by address", "stranger", "first", upgrade=True),
    Way("earlier connection, by name", "member", "name", is_mutual=True, is_kept=True),
    Way("earlier connection, by address", "stranger", "first", is_kept=True),
    Way("earlier connection, by IPv6", "stranger", "IPv6", is_kept=True),
    Way("earlier upgrade, by name", "member", "name", is_mutual=True, upgrade=True, is_kept=True),
    Way("earlier upgrade, by address", "stranger", "first", upgrade=True, is_kept=True),
)


@dataclasses.dataclass(frozen=True)
class Cell:
    service: Service
    way: Way
    has_key: bool  # the request carries the header and the token that the rules ask for
    protocol: str

    @property
    def caller(self):
        return self.way.caller.format(self.service.target)

    @property
    def is_opaque(self):
        """The call is evaluated as a TCP connection. What a gateway routes is a request at any port."""
        return self.protocol in ("tcp", "tls") and self.way.to != "gateway"

    @property
    def is_allowed(self):
        """What the documents of `policies` mean. No header or token counts in a TCP connection."""
        if self.service.rule == "strict":
            return self.way.is_mutual
        is_friend = self.service.rule in ("allow", "deny") and self.caller == "friend"
        return is_friend or (self.has_key and not self.is_opaque)

    @property
    def is_direct(self):
        """No other agent is on the way."""
        return not self.way.is_mutual

    @property
    def is_stream(self):
        """It continues what was admitted earlier, and is not a request of its own."""
        return self.way.is_kept and (self.way.upgrade or self.is_opaque)

    @property
    def asker(self):
        """The CALLER of `weft explain`, which knows only calls through the mesh. None: it cannot be asked."""
        if self.way.to == "gateway":
            return "edge" if self.protocol in ("http", "none") else None  # else it explains a TCP connection
        return self.caller.removeprefix("in-") if self.way.is_mutual else None


# ---- rules ----


def document(api, kind, name, spec, namespace="default"):
    d = {"apiVersion": api, "kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}
    return f"---\n{json.dumps(d)}\n"


def policies(s, issuer):
    def policy(kind="AuthorizationPolicy", **spec):
        return document("security.istio.io/v1", kind, s.name, {"selector": {"matchLabels": {"app": s.name}}, **spec})

    friend, key = ["cluster.local/ns/default/sa/friend"], {"key": "request.headers[x-key]"}
    if s.rule == "strict":
        return policy("PeerAuthentication", mtls={"mode": "STRICT"})
    if s.rule == "allow":
        return policy(rules=[{"from": [{"source": {"principals": friend}}]}, {"when": [{**key, "values": ["good"]}]}])
    if s.rule == "deny":
        rule = {"from": [{"source": {"notPrincipals": friend}}], "when": [{**key, "notValues": ["good"]}]}
        return policy(action="DENY", rules=[rule])
    if s.rule == "custom":
        return policy(action="CUSTOM", provider={"name": "authorizer"}, rules=[{}])
    keys = policy("RequestAuthentication", jwtRules=[{"issuer": issuer.name, "jwks": json.dumps(issuer.jwks)}])
    return keys + policy(rules=[{"from": [{"source": {"requestPrincipals": ["*"]}}]}])


def surroundings():
    """The authorizer, and a gateway that leads to every service."""
    api = "networking.istio.io/v1"
    at = {"service": "authorizer.default.svc.cluster.local", "port": 9000, "includeRequestHeadersInCheck": ["x-key"]}
    config = {"extensionProviders": [{"name": "authorizer", "envoyExtAuthzHttp": at}]}
    server = {"port": {"number": GATEWAY_PORT, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}
    routes = [
        {
            "match": [{"authority": {"exact": f"{s.name}:{s.port}"}}],
            "route": [{"destination": {"host": s.name, "port": {"number": s.port}}}],
        }
        for s in services(False) + services(True)
    ]
    return (
        document("mesh.istio.io/v1alpha1", "MeshConfig", "default", config, "istio-system")
        + document(api, "Gateway", "edge", {"selector": {"istio": "edge"}, "servers": [server]})
        + document(api, "VirtualService", "edge", {"hosts": ["*"], "gateways": ["edge"], "http": routes})
    )


# ---- the mesh ----


def must(done):
    assert done.returncode == 0, done
    return done


class Table:
    def __init__(self, m, protocol):
        self.protocol = protocol
        self.m, self.addresses, self.callers, self.log = m, {}, {}, m.dir / "served"
        self.issuer = Issuer(m.dir, "https://issuer.test")
        self.token = self.issuer.token()
        self.numbers = itertools.count()
        self.forbidden = {}  # the id of a call that must not arrive -> its cell
        self.wrong = []  # (what is wrong, cell) in the current state
        m.server()
        self.targets = [self.make_target(name) for name in TARGETS]
        others = [m.host(name).service(name, 8080) for name in ("friend", "member")]
        others.append(m.host("edge").service("edge", 0, kind="gateway", label_istio="edge"))
        others.append(m.host("authorizer").service("authorizer", 9000, protocol="http"))
        m["authorizer"].app("authorizer", 9000, WITNESS, "authorize", 9000)
        m.host("stranger").add_ipv6("fe80::1")
        self.policies = "".join(policies(s, self.issuer) for s in services(False) + services(True))
        m.apply(surroundings() + self.policies)
        for h in self.targets:
            h.join(start=False, services=self.names(h, False) + "," + self.names(h, True))
        for h in others:
            h.join(start=False)
        self.start_agents(self.targets + others)
        m.wait_synced()

    def make_target(self, name):
        h, device = self.m.host(name), "eth0"
        number = int(h.ip4.rsplit(".", 1)[1])
        if name == "bridged":
            device = "br0"
            must(h.run("ip link add br0 type bridge forward_delay 0 && ip address flush dev eth0"))
            must(h.run(f"ip link set eth0 master br0 && ip link set br0 up && ip address add {h.ip4}/24 dev br0"))
            h.add_ipv6(h.ip6, "br0")
            must(h.run("sysctl -w net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1"))
        second, local = f"10.77.0.{100 + number}", f"fe80::{number}"
        must(h.run(f"ip address add {second}/24 dev {device}"))
        h.add_ipv6(local, device)
        self.addresses[name] = {"first": h.ip4, "second": second, "IPv6": h.ip6, "link-local": f"{local}%eth0"}
        ports, home = [s.port for is_late in (False, True) for s in services(is_late, [name])], h
        if name in WITH_CONTAINERS:
            docker = Docker(h)
            docker.container(f"in-{name}")
            self.addresses[name]["docker0"] = "172.17.0.1"
            if name == "docker":
                home = docker.container("app", publish={port: port for port in ports})
        home.app("witness", ports[-1], WITNESS, "serve", self.log, *ports)
        for s in services(False, [name]):
            self.declare(s)
        return h

    def declare(self, s):
        self.m[s.target].service(s.name, s.port, **({} if self.protocol == "none" else {"protocol": self.protocol}))

    def cells(self, is_late):
        table = itertools.product(services(is_late), WAYS, (False, True))
        some = [(s, way, key) for s, way, key in table if s.target in way.targets and not (key and s.rule == "strict")]
        return [Cell(s, way, key, self.protocol) for s, way, key in some]

    @staticmethod
    def names(h, is_late):
        return ",".join(s.name for s in services(is_late, [h.name]))

    # ---- what the states are made of ----

    def start_agents(self, hosts=None):
        for h in hosts or self.targets:
            h.start_agent(ready=False)
        for h in hosts or self.targets:
            h.wait_ready()

    def signal_agents(self, number):
        for h in self.targets:
            os.kill(h.agent.pid, number)

    def end_agents(self, number):
        self.signal_agents(number)
        for h in self.targets:
            h.agent.popen.wait(PATIENCE)

    def on_targets(self, *argv):
        for h in self.targets:
            must(h.weft(*argv))

    def on_server(self, command, is_late=None):
        for h in self.targets:
            must(self.m.control.weft("host", command, h.name, *([] if is_late is None else [self.names(h, is_late)])))

    @contextlib.contextmanager
    def without_server(self):
        self.m.server_process.kill()
        try:
            yield
        finally:
            self.m.start_server()

    @contextlib.contextmanager
    def with_late_services(self, exit_code=0):
        for s in services(True):
            self.declare(s)
        for h in self.targets:
            done = h.weft("agent", "reload")
            assert done.returncode == exit_code, done
        try:
            yield
        finally:
            self.remove_late_services()

    @contextlib.contextmanager
    def with_deleted_groups(self):
        """The late services are offered by WorkloadGroups, which are then deleted."""
        groups, name = "", "port" if self.protocol == "none" else self.protocol
        for s in services(True):
            groups += document(
                "networking.istio.io/v1", "WorkloadGroup", s.name, {"template": {"ports": {name: s.port}}}
            )
            self.m[s.target].service(s.name, 0, kind="group")
        self.m.apply(groups)
        self.on_targets("agent", "reload")
        try:
            self.must_serve([c for c in self.cells(True) if c.is_allowed and not c.way.is_kept], "by the group")
            must(self.m.control.weft("delete", "-f", "-", "--wait", text=groups))
            for h in self.targets:
                wait_until("the groups are gone", lambda: len(h.status()["services"]) == len(RULES))  # noqa: B023
            yield
        finally:
            self.remove_late_services()

    def remove_late_services(self):
        for s in services(True):
            (self.m[s.target].config / "services.d" / f"{s.name}.ini").unlink()
        self.on_targets("agent", "reload")

    # ---- calls ----

    def tell(self, caller, *message):
        if caller not in self.callers:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            self.callers[caller] = self.m[caller].start("caller", PYTHON, WITNESS, "call", **pipes).popen
        self.callers[caller].stdin.write(json.dumps(message).encode() + b"\n")
        self.callers[caller].stdin.flush()

    def answer(self, caller):
        return json.loads(self.callers[caller].stdout.readline())

    def headers(self, has_key):
        return {"x-key": "good", "authorization": f"Bearer {self.token}"} if has_key else {}

    def describe(self, cell, is_forbidden=False, has_key=False):
        s, way, id = cell.service, cell.way, f"call-{next(self.numbers)}"
        to = {"name": [s.name, s.port], "gateway": [self.m["edge"].ip4, GATEWAY_PORT]}.get(way.to)
        if is_forbidden:
            self.forbidden[id] = cell
        # A member's request that names a service is a call of that service, whose other instances may get it.
        name = "this-instance" if not to and not is_forbidden else s.name
        return {
            "id": id,
            "to": to or [self.addresses[s.target][way.to], s.port],
            "headers": {"host": f"{name}:{s.port}", **self.headers(cell.has_key or has_key)},
            "upgrade": way.upgrade,
            "connection": f"{s.name} {way.name} {cell.has_key}" if way.is_kept else None,
        }

    def call(self, some, seconds, **how):
        """Cell -> result."""
        by_caller = collections.defaultdict(list)
        for cell in some:
            by_caller[cell.caller].append(cell)
        for caller, own in by_caller.items():
            self.tell(caller, "all", [self.describe(cell, **how) for cell in own], seconds)
        return {cell: r for caller, own in by_caller.items() for cell, r in zip(own, self.answer(caller))}

    def call_until(self, some, served):
        """Repeat each call until it is served, or until it is not. Returns the cells for which that never happened."""
        end = time.monotonic() + PATIENCE
        while True:
            results = self.call(some, PATIENCE / 3 if served else SILENCE)
            some = {cell: r for cell, r in results.items() if (r == SERVED) != served}
            if not some or time.monotonic() > end:
                return some
            time.sleep(0.1)

    def must_serve(self, some, when):
        self.wrong += [(f"not served {when} ({r})", c) for c, r in self.call_until(some, served=True).items()]

    def open_connections(self, some):
        """A kept connection begins with a request that is allowed, if there is one. An upgrade is the request."""
        self.call([c for c in some if c.way.is_kept and c.way.upgrade], PATIENCE)
        self.call([c for c in some if c.way.is_kept and not c.way.upgrade], PATIENCE, has_key=True)

    def keep_calling(self, some):
        """Call from outside all the time, so that the moments between two states are covered too."""
        own = [c for c in some if c.caller == "stranger" and c.is_direct and not c.way.is_kept]
        random.Random(0).shuffle(own)
        self.tell("stranger", "repeat", [self.describe(cell, is_forbidden=True) for cell in own], 0.2)
        self.answer("stranger")

    def stop_calling(self):
        for caller in self.callers:
            self.tell(caller, "stop")
            self.answer(caller)

    def arrived(self, state):
        """The cells of the forbidden calls that have reached an application."""

        def went_through_agent(c, how):
            """A host's call to its own address may do so, with mutual TLS. Only in HTTP does the agent say so."""
            if c.way.caller != "{}" or c.service.rule != "strict":
                return False
            return state.has_agent if c.is_opaque else how == "mutual"

        lines = (line.partition(" ") for line in self.log.read_text().splitlines())
        found = [(self.forbidden[id], how) for id, _, how in lines if id in self.forbidden]
        self.forbidden.clear()
        return {c for c, how in found if not went_through_agent(c, how)}

    def explain(self, some):
        """Cell -> whether `weft explain` predicts that it is served."""

        @functools.cache
        def ask(caller, s, has_key):
            question = {"caller": caller, "service": s.name, "port": s.port, "headers": self.headers(has_key)}
            status, answer = self.m.api("POST", "/v1/explain", question)
            assert status in (200, 404), answer
            text = json.dumps(answer)
            is_agreed = has_key or "must agree" not in text  # it leaves that to the authorizer
            return status == 200 and answer["allowed"] and is_agreed

        return {c: ask(c.asker, c.service, c.has_key) for c in some}


# ---- states ----


@dataclasses.dataclass(frozen=True)
class State:
    enter: Callable  # a generator: up to its yield it enters the state, and then it returns to "running"
    serves: str  # which allowed calls must be served: "all", "direct" or "none"
    is_late: bool  # the calls go to the late services
    was_open: bool  # the ports are open when it begins
    server: str  # "knows" the state, is "unaware" of it, "excludes" the targets, or is "away"
    has_agent: bool  # at some moment of the state


STATES = {}


def state(serves="none", is_late=False, was_open=False, server="knows", has_agent=True):
    def add(function):
        enter = contextlib.contextmanager(function)
        STATES[function.__name__] = State(enter, serves, is_late, was_open or is_late, server, has_agent)

    return add


@state(serves="all")
def running(t, _):
    yield


@state(serves="all")
def starting(t, call):
    t.end_agents(signal.SIGTERM)
    for h in t.targets:
        h.start_agent(ready=False)
    call()
    for h in t.targets:
        h.wait_ready()
    yield


@state(serves="all")
def restarting(t, call):
    old = [h.agent for h in t.targets]
    for h in t.targets:
        h.agent = h.start(f"agent-{next(t.numbers)}", binary(), "agent", "run", "--replace")
    call()
    wait_until("the new agents take over", lambda: all("took over from the agent" in h.agent.text() for h in t.targets))
    yield
    for agent in old:
        agent.kill()  # it would wait for the idle connections of other agents


@state(has_agent=False)
def stopped(t, _):
    t.end_agents(signal.SIGTERM)
    yield
    t.start_agents()


@state(has_agent=False)
def killed(t, _):
    t.end_agents(signal.SIGKILL)
    yield
    t.start_agents()


@state(server="unaware")
def hung(t, _):
    t.signal_agents(signal.SIGSTOP)
    yield
    t.signal_agents(signal.SIGCONT)


@state(serves="all", server="away")
def no_server(t, _):
    with t.without_server():
        yield


@state(serves="direct", server="away")
def started_without_server(t, _):
    with t.without_server():
        t.end_agents(signal.SIGTERM)
        t.start_agents()
        yield


@state(server="away")
def started_without_server_or_configuration(t, call):
    with t.without_server():
        t.end_agents(signal.SIGTERM)
        for h in t.targets:
            (h.state / "agent" / "state.json").unlink()
            h.start_agent(ready=False)
        call()
        for h in t.targets:
            wait_until("the agent runs", h.status)
        yield
    for h in t.targets:
        h.wait_ready()


@state()
def revoked(t, _):
    t.on_server("revoke", is_late=False)
    wait_until("the agents know", lambda: all(s["refused"] for h in t.targets for s in h.status()["services"]))
    yield
    t.on_server("grant", is_late=False)


@state(serves="direct")
def drained(t, _):
    t.on_targets("drain", "--all", "--force", "--no-wait", "--deadline", "0s")
    yield
    t.on_targets("undrain", "--all", "--no-wait")


@state(serves="all", is_late=True)
def just_added(t, _):
    with t.with_late_services():
        yield


@state(is_late=True, server="away")
def added_without_server(t, _):
    with t.without_server(), t.with_late_services():
        yield


@state(is_late=True)
def refused(t, call):
    t.on_server("revoke", is_late=True)
    with t.with_late_services(exit_code=6):
        call()
        wait_until("the agents know", lambda: all(any(s["refused"] for s in h.status()["services"]) for h in t.targets))
        yield
    t.on_server("grant", is_late=True)


def release(t):
    """Root opens the ports. That every direct call is served now shows that each of these ways leads somewhere."""
    t.end_agents(signal.SIGTERM)
    t.on_targets("agent", "release", "--all")
    direct = [c for c in t.cells(False) if c.is_direct]
    t.stop_calling()
    t.must_serve(direct, "after the release")


@state(was_open=True, has_agent=False)
def booted(t, _):
    release(t)
    t.stop_calling()  # no connection outlives a boot
    t.on_targets("agent", "guard")
    yield
    t.start_agents()


@state(serves="all", was_open=True)
def started_after_release(t, _):
    release(t)
    t.start_agents()
    yield


@state(serves="all", was_open=True)
def rules_just_applied(t, _):
    (t.m.control.dir / "policies.yaml").write_text(t.policies)
    must(t.m.control.weft("delete", "-f", "policies.yaml"))
    t.m.wait_synced()
    t.stop_calling()
    t.must_serve(t.cells(False), "without rules")
    t.m.apply(t.policies)
    yield


def reload_firewalls(t):
    """As nftables.service or netfilter-persistent does. Docker's own rules come back with it."""
    for h in t.targets:
        is_legacy = "legacy" in h.run("iptables --version").stdout
        saved = {tool: h.run(f"{tool}-save").stdout.splitlines() for tool in ("iptables", "ip6tables")}
        if not is_legacy:
            must(h.run("nft flush ruleset"))
        for tool, lines in saved.items():
            must(h.run(f"{tool}-restore", "-w", text="".join(f"{line}\n" for line in lines if "WEFT_" not in line)))


@state(serves="all")
def firewall_reloaded(t, call):
    reload_firewalls(t)
    call()
    yield


@state(has_agent=False)
def firewall_reloaded_while_stopped(t, _):
    t.end_agents(signal.SIGKILL)
    reload_firewalls(t)
    yield
    t.start_agents()


@state(is_late=True)
def document_deleted(t, _):
    with t.with_deleted_groups():
        yield


@state(is_late=True, has_agent=False)
def booted_after_document_deleted(t, call):
    with t.with_deleted_groups():
        t.end_agents(signal.SIGTERM)
        t.start_agents()
        call()
        t.end_agents(signal.SIGTERM)
        t.stop_calling()  # no connection outlives a boot
        for h in t.targets:  # nor does a rule, but the state folder does
            must(h.weft("agent", "release", "--all", "--state-dir", h.dir))
        t.on_targets("agent", "guard")
        yield
        t.start_agents()


@state(server="excludes")
def ejected(t, call):
    """There is no way back, so this is the last state."""
    t.on_server("eject")
    call()
    wait_until("the sessions end", lambda: not any(h.status()["link"]["connected"] for h in t.targets))
    yield


# ---- the test ----


def sample():
    """Some states for each of two meshes."""
    chance = random.Random(os.environ.get("CLOSED_SEED", "1"))
    back_end, names = chance.choice(BACK_ENDS[1:]), chance.sample(list(STATES), 6)
    meshes = [("nftables", "http"), (back_end, chance.choice(PROTOCOLS[1:]))]
    return {(*meshes[i % 2], name) for i, name in enumerate(names)}


def rows():
    chosen = sample()
    for row in itertools.product(BACK_ENDS, PROTOCOLS, STATES):
        yield pytest.param(*row, marks=() if row in chosen else pytest.mark.takes_long)


@pytest.fixture(scope="module")
def tables():
    """The mesh of the back end and protocol that are being tested."""
    current = {}
    yield current
    for t in current.values():
        t.m.close()


@pytest.fixture
def m(tables, back_end, protocol):
    if (back_end, protocol) not in tables:
        for t in tables.values():
            t.m.close()
        tables.clear()
        tables[back_end, protocol] = Table(Mesh(capture=back_end), protocol)
    return tables[back_end, protocol].m


def visit(t, s):
    """Enter the state, make its calls and leave it. Returns (what is wrong, cell) pairs."""
    table = t.cells(s.is_late)
    t.wrong = wrong = []
    allowed = [c for c in table if c.is_allowed and not c.way.is_kept]
    refuse = [c for c in table if not c.is_allowed]
    # Where a port was open, it has streams that a rule now refuses. These are given time to end.
    ending = [c for c in refuse if s.was_open and c.is_stream]
    never = [c for c in refuse if c not in ending]

    def call():
        t.call(never, SILENCE, is_forbidden=True)

    t.m.wait_synced()
    t.must_serve([c for c in t.cells(False) if c.is_allowed and not c.way.is_kept], "before the state")
    t.open_connections(table)
    if not s.was_open:
        t.keep_calling(refuse)
    with s.enter(t, call):
        call()
        wrong += [("still served", c) for c in t.call_until(ending, served=False)]
        if s.serves != "none":
            t.must_serve([c for c in allowed if s.serves == "all" or c.is_direct], "in the state")
            call()  # over the pooled connections that the allowed calls have left
        if s.server != "away":
            wrong += [("explained wrongly", c) for c in misexplained(t, table, s)]
        if s.is_late:  # their ports are about to leave services.d
            wrong += [("served", c) for c in t.arrived(s)]
    t.stop_calling()
    return wrong + [("served", c) for c in t.arrived(s)]


def misexplained(t, table, s):
    """A call that is predicted to be refused is never served. One that is predicted to be served is, unless the
    server is unaware of the state, or the call needs an earlier connection, which the state may have ended."""
    # It explains calls by name. Where only the name is withdrawn, a call to the address is another matter.
    is_withdrawn = s.serves == "direct" or s.server == "excludes"
    table = [c for c in table if not (is_withdrawn and c.way.to == "first")]
    some = [c for c in table if c.asker and not (s.server == "excludes" and c.asker in TARGETS)]
    end = time.monotonic() + PATIENCE
    while some and time.monotonic() < end:
        predicted = t.explain(some)
        # visit() has made the calls that the rules refuse, and all others if the state serves them.
        made = {c for c in some if not c.is_allowed or s.serves == "all"}
        served = [c for c in set(some) - made if predicted[c] and s.server != "unaware" and not c.way.is_kept]
        refused = [c for c in set(some) - made if not predicted[c]]
        some = [c for c in made if predicted[c] != c.is_allowed]
        some += [c for c, result in t.call(served, PATIENCE / 3).items() if result != SERVED]
        some += [c for c, result in t.call(refused, SILENCE).items() if result == SERVED]
    return some


def summary(wrong):
    rules = collections.defaultdict(set)
    for what, cell in wrong:
        rules[f"{what}: {cell.way.name}, to {cell.service.target}"].add(cell.service.rule)
    return "\n".join(f"{line}: {' '.join(sorted(names))}" for line, names in sorted(rules.items()))


@pytest.mark.parametrize("back_end, protocol, name", rows())
def test_what_is_closed_stays_closed(tables, m, back_end, protocol, name):
    t = tables[back_end, protocol]
    try:
        wrong = visit(t, STATES[name])
    except BaseException:
        tables["broken"] = tables.pop((back_end, protocol))  # the next state gets a new mesh
        raise
    if wrong:
        pytest.fail(summary(wrong), pytrace=False)
