"""grpc-go, grpc-java and grpcio call each other, and each call is made in three ways:

    direct    from a host outside the mesh to a port that no agent sees; this is the control
    inbound   from that host through the server's agent
    mesh      through both agents

What the client and the handler saw must be the same in all, and the agents must have counted it. WEFT_SEED chooses the
calls. docs/explanations/transparency.md lists the differences that are allowed here.
"""

import collections
import itertools
import os
import random
import re
import string
import time

import grpc_peers
import pytest
from grpc_peers import LIBRARIES, Client, Server
from mesh import Mesh, wait_until

SEED = int(os.environ.get("WEFT_SEED", "1"))
WAYS = ("direct", "inbound", "mesh")
PAIRS = pytest.mark.parametrize("caller, callee", list(itertools.product(LIBRARIES, LIBRARIES)))
OK, CANCELLED, DEADLINE_EXCEEDED, PERMISSION_DENIED, INTERNAL, UNAVAILABLE = 0, 1, 4, 7, 13, 14

ADDED = re.compile(r"server|date|x-request-id|x-forwarded-(proto|client-cert)|x-envoy-.*")
# These vary without agents too: grpcio sends empty headers with the status if both are ready at once.
VARYING = ("grpc-timeout", "content-type", "grpc-accept-encoding")
NAMES = """a x-a x_a x.a 0 a-bin grpc-status-details-bin authorization retry-after www-authenticate set-cookie location
content-language content-disposition cache-control expect if-match age warning via range trailer""".split()
VALUES = ["", " ", "Bearer ", " a", "a  b", "a,b", "a, b", '"%41"', "~" * 3000, string.punctuation]
MESSAGES = ["", " ", "no such user: ", "  indented", "100%", "%20", "a\r\nb\t", "ü € 😀 ", "\0", "e" * 12000]
AUTHORITIES = ["Stock.Example:443", "[::1]:9000", "under_score", "a:1,b:2", "zone%2Fstock", "a;b=c", "stock:grpc"]
# Java's client refuses to send these.
RAW_AUTHORITIES = ["zone/stock", "user@stock", "#initially=[a;b]"]

# Istio's default policy repeats a call that ends with CANCELLED or UNAVAILABLE.
NO_RETRIES = """---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: NAME}
spec:
  hosts: [NAME]
  http:
  - {match: [{headers: {x-once: {exact: "1"}}}], retries: {attempts: 0}, route: [{destination: {host: NAME}}]}
  - {retries: {attempts: 2, retryOn: "5xx,internal,unavailable"}, route: [{destination: {host: NAME}}],
     match: [{headers: {x-once: {exact: "0"}}}]}
  - {route: [{destination: {host: NAME}}]}
"""


class Site(Mesh):
    """db has a server of each library. shop has clients in the mesh, and desk has clients outside it."""

    def port_of(self, way, callee, aged=False):
        return 9001 + LIBRARIES.index(callee) + 10 * aged + 100 * (way == "direct")

    def serve(self, callee):
        ports = [f"{self.port_of(way, callee, aged)}{':aged' * aged}" for way in WAYS[:2] for aged in (False, True)]
        self.servers[callee] = Server(self["db"], callee, *ports)
        return self.servers[callee]

    def client(self, way, caller):
        return self.clients["shop" if way == "mesh" else "desk", caller]

    def address(self, way, callee, aged=False):
        return f"{self['db'].ip4}:{self.port_of(way, callee, aged)}"

    def open(self, way, caller, callee, aged=False, **options):
        target = self.address(way, callee, aged)
        if way == "mesh":
            target = f"{callee}{'-aged' * aged}:{self.port_of(way, callee, aged)}"
        return self.client(way, caller).open(target, **options)

    def runs(self, callee, calls):
        """For each call, what its handlers saw."""
        return self.servers[callee].wait_runs(calls)

    def counts(self, host):
        """{(gRPC status, response flags): calls}"""
        found = collections.Counter()
        for labels, value in re.findall(r"^istio_requests_total\{(.*)\} (\d+)", self[host].metrics(), re.M):
            named = dict(re.findall(r'(\w+)="(.*?)"', labels))
            found[named.get("grpc_response_status", ""), named["response_flags"]] += int(value)
        return found


@pytest.fixture(scope="module")
def m():
    programs = {library: grpc_peers.program(library) for library in LIBRARIES}
    with Site() as site:
        site.server()
        db, shop, desk = site.host("db"), site.host("shop"), site.host("desk")
        site.servers = {}
        site.clients = {(h.name, name): Client(h, name, programs[name]) for h in (shop, desk) for name in LIBRARIES}
        for name in LIBRARIES:
            site.serve(name)
            db.service(name, site.port_of("mesh", name), protocol="grpc")
            db.service(f"{name}-aged", site.port_of("mesh", name, aged=True), protocol="grpc")
        for server in site.servers.values():
            server.wait()
        db.join()
        shop.join().settle()
        site.apply("".join(NO_RETRIES.replace("NAME", name) for name in LIBRARIES))
        yield site


class Counted:
    """What the agents count from now on."""

    def __init__(self, m):
        self.m, self.before = m, {host: m.counts(host) for host in ("shop", "db")}

    def since(self, host, total):
        wait_until(f"{host} has counted", lambda: (self.m.counts(host) - self.before[host]).total() >= total)
        return self.m.counts(host) - self.before[host]

    def check(self, codes):
        """The statuses of calls that were made in each way. db sees two of the ways."""
        for host, ways in (("shop", 1), ("db", 2)):
            wanted = collections.Counter((str(code), "-") for code in codes * ways)
            assert self.since(host, wanted.total()) == wanted, host

    def check_abandoned(self, count):
        for host, ways in (("shop", 1), ("db", 2)):
            counted = self.since(host, count * ways)
            assert counted.total() == count * ways and {flags for _, flags in counted} <= {"DC"}, (host, counted)


def fields(pairs):
    """Only the order within a name has a meaning."""
    found = collections.defaultdict(list)
    for name, value in pairs:
        if not ADDED.fullmatch(name) and name not in VARYING:
            found[name].append(value.strip(" "))
    return dict(found)


def view(result, runs):
    """All that both ends saw, except the time that was left."""
    return {
        "status": (result["code"], result["message"]),
        "replies": result["replies"],
        "headers": fields(result["headers"]),
        "trailers": fields(result["trailers"]),
        "handlers": [(r["authority"], fields(r["metadata"]), r["messages"], r["deadline_ms"] > 0) for r in runs],
    }


def random_metadata(rng, names=NAMES):
    pairs = []
    for name in rng.choices(names, k=rng.choice((0, 1, 2, 5, 12))):
        is_binary = name.endswith("-bin")
        pairs.append((name, rng.randbytes(rng.choice((0, 1, 2, 3, 500))).hex() if is_binary else rng.choice(VALUES)))
    return pairs


def random_call(rng):
    def sizes():
        return rng.choices((0, 1, 100, 16379, 65531, 300000), k=rng.choice((0, 0, 1, 1, 4)))

    code = rng.choice((OK, rng.randrange(1, 17)))
    # Libraries read grpc-status-details-bin of a response, and grpcio's client cannot repeat a name in trailers.
    names = [name for name in NAMES if not name.startswith("grpc-")]
    return {
        "metadata": random_metadata(rng) + [("x-once", "1")] * (code in (CANCELLED, UNAVAILABLE)),
        "deadline_ms": rng.choice((0, 0, 99_999, 100_000_001, 86_400_000 * 365)),
        "messages": sizes(),
        "reads": rng.random() < 0.8,
        "headers": rng.choice((None, random_metadata(rng, names))),
        "replies": sizes(),
        "code": code,
        "message": rng.choice(MESSAGES) if code else "",
        "trailers": random_metadata(rng, names),
    }


@PAIRS
@pytest.mark.parametrize("count", [15, pytest.param(300, marks=pytest.mark.takes_long)])
def test_both_ends_see_the_same_and_the_agents_count_it(m, caller, callee, count):
    rng = random.Random(f"{SEED} {caller} {callee} {count}")
    calls, counted, views = [random_call(rng) for _ in range(count)], Counted(m), {}
    for way in WAYS:
        client, channel = m.client(way, caller), m.open(way, caller, callee, authority=callee)
        results = [client.call(channel, **call) for call in calls]
        client.close(channel)
        runs = m.runs(callee, [result["id"] for result in results])
        views[way] = list(map(view, results, runs))
        for call, (run, *_) in zip(calls, runs):
            # Libraries round a long deadline up, and grpcio to three digits.
            assert call["deadline_ms"] - 60_000 <= run["deadline_ms"] <= call["deadline_ms"] * 1.02, (way, call)
        has_agent = ["x-request-id" in dict(run["metadata"]) for run, *_ in runs]
        assert has_agent == [way != "direct"] * count
    for i, call in enumerate(calls):
        assert views["direct"][i]["status"][0] == call["code"], call
        for way in WAYS[1:]:
            assert views[way][i] == views["direct"][i], (SEED, way, i)
    counted.check([call["code"] for call in calls])


def authority_seen(m, way, caller, callee, channel):
    client = m.client(way, caller)
    result = client.call(channel, replies=[1])
    client.close(channel)
    assert (result["code"], len(result["replies"])) == (OK, 1), (way, result)
    ((run,),) = m.runs(callee, [result["id"]])
    return run["authority"]


@PAIRS
def test_any_authority_passes(m, caller, callee):
    counted, authorities = Counted(m), AUTHORITIES + (RAW_AUTHORITIES if caller != "java" != callee else [])
    for authority in authorities:
        seen = [authority_seen(m, w, caller, callee, m.open(w, caller, callee, authority=authority)) for w in WAYS]
        assert len({text and text.lower() for text in seen}) == 1, (authority, seen)
    counted.check([OK] * len(authorities))


@pytest.mark.parametrize("caller, name", [("go", "zone/stock"), ("go", "a:1,b:2"), ("go", ""), ("python", "")])
def test_a_client_with_its_own_list_of_addresses(m, caller, name):
    for way in WAYS:
        address = m.address(way, "go")
        channel = m.client(way, caller).open(name, addresses=[address, address])
        seen = authority_seen(m, way, caller, "go", channel)
        if way == "direct":
            direct, direct_address = seen, address
        else:
            port = direct_address.split(":")[1], address.split(":")[1]
            assert seen == (direct.replace(*port) or address)


def test_an_authority_passes_no_rule_on_hosts(m):
    m.apply(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: hosts}\n"
        "spec: {selector: {matchLabels: {app: go}}, action: DENY, rules: [{to: [{operation: {hosts: [admin]}}]}]}"
    )
    for way in WAYS[1:]:
        client = m.client(way, "go")
        for authority in ("admin", "a:1,admin:2", "%41dmin", "zone/admin", "user@admin", "admin#a"):
            assert client.call(m.open(way, "go", "go", authority=authority))["code"] == PERMISSION_DENIED, authority
        # The application sees what the rule has seen.
        seen = authority_seen(m, way, "go", "go", m.open(way, "go", "go", authority="admin!"))
        assert re.fullmatch(r"[\d.]+:9001", seen)
    m.delete("AuthorizationPolicy", "hosts")


ADMIN_ROUTE = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: admin}
spec:
  hosts: [go-aged]
  http:
  - {match: [MATCH], directResponse: {status: 403}}
  - {route: [{destination: {host: go-aged}}]}
"""
ADMIN_HOST = """
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: admin}
spec: {hosts: [admin.test], ports: [{number: 9011, name: grpc, protocol: GRPC}], resolution: NONE}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: admin}
spec: {hosts: [admin.test], http: [{directResponse: {status: 403}}]}
"""
ADMIN_RULES = {
    "authority": ADMIN_ROUTE.replace("MATCH", "{authority: {prefix: admin.test}}"),
    "header": ADMIN_ROUTE.replace("MATCH", "{headers: {host: {exact: admin.test}}}"),
    "hosts": ADMIN_HOST,
}


@pytest.mark.parametrize("rule", ADMIN_RULES)
def test_an_authority_passes_no_route_for_a_host(m, rule):
    """An application could read admin.test into each of these, so it must not get them."""
    m.apply(ADMIN_RULES[rule])
    client = m.client("mesh", "go")

    def channel(authority):
        return m.open("mesh", "go", "go", aged=True, authority=authority)

    assert client.call(channel("admin.test"))["code"] == PERMISSION_DENIED
    for authority in ("admin.test:x", "user@Admin.Test", "admin.test/a", "%61dmin.test", "a:1,admin.test.:2"):
        assert re.fullmatch(r"[\d.]+:9011", authority_seen(m, "mesh", "go", "go", channel(authority))), authority
    m.delete("VirtualService", "admin")
    if rule == "hosts":
        assert authority_seen(m, "mesh", "go", "go", channel("zone/go-aged")) == "zone/go-aged"
        m.delete("ServiceEntry", "admin")


@PAIRS
def test_a_deadline_ends_the_call_at_both_ends(m, caller, callee):
    counted, plans = Counted(m), [{}, {"headers": []}, {"replies": [1]}]
    for way in WAYS:
        client, channel = m.client(way, caller), m.open(way, caller, callee)
        assert client.call(channel)["code"] == OK
        calls = [
            (client.start(channel, deadline_ms=500, hangs=True, reads=False, **plan), how)
            for plan in plans
            for how in ("wait", "finish")
        ]
        assert [client.end(*call)["code"] for call in calls] == [DEADLINE_EXCEEDED] * len(calls), way
        client.close(channel)
    for host, ways in (("shop", 1), ("db", 2)):
        assert counted.since(host, 7 * ways).total() == 7 * ways


@PAIRS
def test_many_streams_stay_open_and_are_cancelled(m, caller, callee):
    """More than the 100 streams that HTTP/2 servers usually allow, and than the resets that count as a flood."""
    count = 450 if caller == callee == "go" else 105 if caller == callee else 3
    counted = Counted(m)
    for way in WAYS:
        client, channel = m.client(way, caller), m.open(way, caller, callee)
        calls = [client.start(channel, replies=[1], awaits=1, hangs=True) for _ in range(count)]
        results = [client.end(call, "cancel") for call in calls]
        assert [(r["code"], len(r["replies"])) for r in results] == [(CANCELLED, 1)] * count, way
        assert list(map(len, m.runs(callee, calls))) == [1] * count
        client.close(channel)
    counted.check_abandoned(count)


@PAIRS
def test_a_stream_outlasts_the_goaway_of_its_server(m, caller, callee):
    counted, held = Counted(m), {}
    for way in WAYS:
        channel = m.open(way, caller, callee, aged=True)
        held[way] = channel, m.client(way, caller).start(channel, replies=[1], awaits=1, messages=[5])
    # A call that hangs for longer than a connection may last
    client = m.client("direct", caller)
    assert client.call(held["direct"][0], deadline_ms=1200 if callee == "java" else 400, hangs=True)["code"] != OK
    for way, (channel, call) in held.items():
        client = m.client(way, caller)
        assert [client.call(channel)["code"], client.end(call)["code"]] == [OK, OK], way
        client.close(channel)
    counted.check([OK, OK])


def test_a_response_that_an_agent_rejects_is_not_asked_for_again(m):
    too_many = [(f"x-{i}", "1") for i in range(200)]
    for way, retries in itertools.product(WAYS[1:], ([], [("x-once", "0")])):
        client, channel = m.client(way, "go"), m.open(way, "go", "go")
        result = client.call(channel, metadata=retries, code=5, trailers=too_many)
        assert result["code"] == INTERNAL and "x-weft-retried" not in dict(result["trailers"])
        assert len(m.runs("go", [result["id"]])[0]) == 1
        client.close(channel)


def test_no_client_has_broken_the_protocol(m):
    """Each of them has closed its connections in good order."""
    for host in ("shop", "db"):
        assert [line for line in m[host].access_log.read_text().splitlines() if " DPE " in line] == []
    assert "DPE" not in m.control.weft("failures", "-A").stdout


def connections_opened(host):
    names, values = (x.split() for x in host.run("cat", "/proc/net/snmp").stdout.splitlines() if x.startswith("Tcp:"))
    return int(values[names.index("ActiveOpens")])


@pytest.mark.parametrize("caller", ["go", "python"])
def test_a_balancing_client_leaves_a_drained_instance_alone(m, caller):
    """It connects about once a second, and no call fails although the program has stopped."""
    desk, client = m["desk"], m.client("inbound", caller)
    addresses = [m.address("inbound", "go"), m.address("direct", "java")]
    channel = client.open("stock", addresses=addresses, balances=True)
    wait_until("it calls the instance", lambda: client.call(channel)["id"] in m.servers["go"].runs())
    done = m["db"].weft("drain", "go", "--force")
    assert done.returncode == 0, done.stderr
    m.servers["go"].process.stop()
    before, began = connections_opened(desk), time.monotonic()
    codes = collections.Counter()
    while connections_opened(desk) < before + 3:
        codes.update(client.call(channel)["code"] for _ in range(10))
        assert time.monotonic() < began + 60
    assert time.monotonic() - began > 1.5 and set(codes) == {OK}, codes
    m.serve("go").wait()
    assert m["db"].weft("undrain", "go").returncode == 0
    wait_until("it returns", lambda: client.call(channel)["id"] in m.servers["go"].runs())
    client.close(channel)


@pytest.mark.parametrize("caller, way", list(itertools.product(["go", "python"], WAYS)))
def test_a_balancing_client_leaves_an_instance_whose_program_has_stopped(m, caller, way):
    """Nothing was drained, and the client has dialled the addresses itself."""
    client = m.client(way, caller)
    channel = client.open("stock", addresses=[m.address(way, "go"), m.address("direct", "java")], balances=True)
    for server in (m.servers["go"], m.servers["java"]):
        wait_until("it calls the instance", lambda: client.call(channel)["id"] in server.runs())
    m.servers["go"].process.stop()
    codes = collections.Counter(client.call(channel)["code"] for _ in range(20))
    m.serve("go").wait()
    wait_until("it returns", lambda: client.call(channel)["id"] in m.servers["go"].runs())
    client.close(channel)
    assert codes == {OK: 20}


@pytest.mark.parametrize("caller", LIBRARIES)
def test_a_client_that_knows_only_a_drained_instance_is_served(m, caller):
    assert m["db"].weft("drain", "go", "--force").returncode == 0
    client, channel = m.client("inbound", caller), m.open("inbound", caller, "go")
    result = client.call(channel, deadline_ms=30000)
    client.close(channel)
    assert m["db"].weft("undrain", "go").returncode == 0
    assert result["code"] == OK


@pytest.mark.parametrize("callee", LIBRARIES)
def test_a_server_that_dies_is_unavailable(m, callee):
    calls = []
    for way, caller in itertools.product(WAYS, LIBRARIES):
        client = m.client(way, caller)
        calls.append((client, client.start(m.open(way, caller, callee), replies=[1], awaits=1, hangs=True)))
    m.servers[callee].process.kill()
    assert [client.end(call, "wait")["code"] for client, call in calls] == [UNAVAILABLE] * len(calls)
