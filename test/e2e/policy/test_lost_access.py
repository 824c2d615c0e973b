"""No stream outlives its permission, and no allowed one is ended: a table of ways by causes.

Each cause has services and ports of its own, to which streams of every kind are opened in every way. All causes then
take effect together, so that the test waits only once. Envoy can end only all streams of a listener, and rows share
listeners. So there the causes that must end nothing come first, then the other documents, and the ejections last.
"""

import dataclasses
import functools
import re
import ssl
import time

import pytest
from fixtures.documents import STRICT
from fixtures.envoy_hosts import document, gateway, make_certificate
from fixtures.hand_over import replace
from held import EVENT_PORT, GRPC_PATH, KINDS, Held, probe, serve
from mesh import ON_ENVOY, Mesh, wait_until

pytestmark = [pytest.mark.usefixtures("skips_idle_time"), pytest.mark.with_envoy]

LIMIT_SECONDS = 45
PROMPT_SECONDS = 10  # far less than a lost route gets
ABSENT_SECONDS = 4
PROTOCOLS = ("tcp", "http", "grpc")
EDGE = {"istio": "ingressgateway"}

# By mutual TLS on a shared connection or on one of its own; from the service's host; by plaintext from outside.
MEMBERS = {"shared", "unshared", "local"}
GATEWAY = {"gateway", "gateway-tls"}
INBOUND = MEMBERS | GATEWAY | {"plaintext"}
WAYS = INBOUND | {"outbound"}  # to a ServiceEntry of a host without a proxy


@dataclasses.dataclass
class Row:
    name: str
    ends: set[str]
    is_prompt: bool = False
    ways: set[str] = dataclasses.field(default_factory=WAYS.copy)
    caller: str = "client"
    callee: str = "app"
    needs_agent: bool = False

    def port(self, protocol):
        """Of a service. It moves to the port that is 3 higher."""
        return EVENT_PORT + 1 + 6 * ROWS.index(self) + PROTOCOLS.index(protocol)

    def gateway_port(self, is_tcp, has_tls):
        return 10000 + 4 * ROWS.index(self) + 2 * is_tcp + has_tls


ROWS = [
    Row("policy", INBOUND, True),
    Row("gateway-policy", GATEWAY, True),
    Row("strict", {"plaintext"}, True),
    Row("removed-service", INBOUND, needs_agent=True),  # Envoy is restarted for that
    Row("removed-entry", {"outbound"}),
    Row("removed-route", GATEWAY),
    Row("unmatched-route", MEMBERS | GATEWAY | {"outbound"}),
    Row("removed-site", GATEWAY),  # a wildcard site for other services keeps its ports
    Row("removed-listener", GATEWAY),
    Row("sidecar", {"shared", "outbound", "address"}, ways={"shared", "outbound", "address"}, caller="confined",
        needs_agent=True),
    Row("moved-then-strict", {"plaintext"}, True, needs_agent=True),
    Row("moved-then-policy", INBOUND, True, needs_agent=True),
    Row("ejected-caller", {"shared"}, True, WAYS - {"outbound"}, caller="thief"),
    Row("ejected-callee", {"shared", "unshared"} | GATEWAY, True, WAYS - {"local", "plaintext"}, callee="stolen"),
    Row("untouched", set()),
    Row("weights", set()),
    Row("applied-again", set(), needs_agent=True),  # Envoy cannot take a drain back
    Row("renamed-site", set(), needs_agent=True),  # the names of its filter chains change
    Row("moved", set(), needs_agent=True),
]  # fmt: skip
ROWS = [row for row in ROWS if not (ON_ENVOY and row.needs_agent)]
BY_NAME = {row.name: row for row in ROWS}
LAST_PORT = ROWS[-1].port("grpc") + 3


# ---- documents ----


def to(row, protocol, **more):
    return {"destination": {"host": f"{row.name}-{protocol}", "port": {"number": row.port(protocol)}}, **more}


def servers(row, name=None, host=None):
    def server(is_tcp, has_tls):
        protocol = (("HTTP", "HTTPS"), ("TCP", "TLS"))[is_tcp][has_tls]
        port = {"number": row.gateway_port(is_tcp, has_tls), "name": protocol.lower(), "protocol": protocol}
        tls = {"tls": {"mode": "SIMPLE", "credentialName": "site"}} if has_tls else {}
        return {"port": port, "hosts": [host or f"{row.name}.site.test"], **tls}

    kinds = [(False, False), (False, True), (True, True)] + ([] if host else [(True, False)])
    return document("Gateway", name or row.name, {"selector": EDGE, "servers": [server(*kind) for kind in kinds]})


def site(row, destinations=None, name=None, host=None, gateway_name=None):
    destinations = destinations or (lambda protocol: [to(row, protocol)])
    http = [{"match": [{"uri": {"exact": GRPC_PATH}}], "route": destinations("grpc")}, {"route": destinations("http")}]
    spec = {"hosts": [host or f"{row.name}.site.test"], "gateways": [gateway_name or name or row.name]}
    return document("VirtualService", name or row.name, {**spec, "http": http, "tcp": [{"route": destinations("tcp")}]})


def entries(m, row):
    def entry(protocol):
        ports = [{"number": row.port(protocol) + 3, "name": protocol, "protocol": protocol.upper()}]
        spec = {"location": "MESH_EXTERNAL", "resolution": "STATIC", "endpoints": [{"address": m["legacy"].ip4}]}
        return document(
            "ServiceEntry", f"{row.name}-{protocol}", {"hosts": [outer(row, protocol)], "ports": ports, **spec}
        )

    return "".join(map(entry, PROTOCOLS))


def outer(row, protocol):
    return f"{row.name}-{protocol}.legacy.test"


def routes(host, protocol, rule):
    return document("VirtualService", f"to-{host}", {"hosts": [host], "tcp" if protocol == "tcp" else "http": [rule]})


def split(row, weight):
    """Both the site and members send the rest to the services of another row."""

    def destinations(protocol):
        return [to(row, protocol, weight=weight), to(BY_NAME["untouched"], protocol, weight=100 - weight)]

    return site(row, destinations) + "".join(
        routes(f"{row.name}-{p}", p, {"route": destinations(p)}) for p in PROTOCOLS
    )


def unmatched(row):
    """Routes for other paths, or to services that do not exist."""

    def rule(protocol):
        if protocol == "tcp":
            return {"route": [{"destination": {"host": "missing.legacy.test", "port": {"number": 1}}}]}
        return {"match": [{"uri": {"exact": "/other"}}], "route": [to(row, protocol)]}

    spec = {"hosts": [f"{row.name}.site.test"], "gateways": [row.name], "http": [rule("http")], "tcp": [rule("tcp")]}
    for_members = [routes(host, p, rule(p)) for p in PROTOCOLS for host in (f"{row.name}-{p}", outer(row, p))]
    return document("VirtualService", row.name, spec) + "".join(for_members)


def for_services(kind, row, spec):
    def one(app):
        return document(kind, app, {"selector": {"matchLabels": {"app": app}}, **spec})

    return "".join(one(f"{row.name}-{protocol}") for protocol in PROTOCOLS)


def first_documents(m):
    text = "".join(
        servers(row) + entries(m, row) + (split(row, 100) if row.name == "weights" else site(row)) for row in ROWS
    )
    wildcard = {"name": "wildcard", "host": "*.site.test"}
    return text + servers(BY_NAME["removed-site"], **wildcard) + site(BY_NAME["untouched"], **wildcard)


def changes(m, row):
    """The documents that a row applies, and those that it deletes."""
    refuse_all = {"action": "DENY", "rules": [{}]}
    ports = [str(row.gateway_port(is_tcp, has_tls)) for is_tcp in (0, 1) for has_tls in (0, 1)]
    by_port = {
        "selector": {"matchLabels": EDGE},
        "action": "DENY",
        "rules": [{"to": [{"operation": {"ports": ports}}]}],
    }
    confined = {"egress": [{"hosts": ["istio-system/*"]}], "outboundTrafficPolicy": {"mode": "REGISTRY_ONLY"}}
    return {
        "policy": (for_services("AuthorizationPolicy", row, refuse_all), ""),
        "gateway-policy": (document("AuthorizationPolicy", row.name, by_port), ""),
        "strict": (for_services("PeerAuthentication", row, {"mtls": {"mode": "STRICT"}}), ""),
        "removed-entry": ("", entries(m, row)),
        "removed-route": ("", site(row)),
        "unmatched-route": (unmatched(row), ""),
        "removed-site": ("", site(row) + servers(row)),
        "removed-listener": ("", site(row) + servers(row)),
        "sidecar": (
            document("Sidecar", row.name, {"workloadSelector": {"labels": {"app": row.caller}}, **confined}),
            "",
        ),
        "weights": (split(row, 0), ""),
        "applied-again": ("", site(row) + servers(row) + entries(m, row)),
        "renamed-site": (servers(row, "new-name") + site(row, gateway_name="new-name"), servers(row)),
    }.get(row.name.removeprefix("moved-then-"), ("", ""))


# ---- the mesh ----


def declare(m, row, shift=0):
    for protocol in PROTOCOLS:
        port = row.port(protocol)
        m[row.callee].service(f"{row.name}-{protocol}", port + shift, protocol=protocol, service_port=port)


def must(done):
    assert done.returncode == 0, done.stdout + done.stderr


def join(m, name, **settings):
    host = m.host(name).service(name, 8080, protocol="http")
    return (host.settings(**settings) if settings else host).join(services=name)


def populate(m):
    control = m.server()
    m.host("outside")
    serve(m.host("legacy"), LAST_PORT, is_member=False)
    callees = [serve(m.host(name), LAST_PORT) for name in sorted({row.callee for row in ROWS})]
    for row in ROWS:
        declare(m, row)
    for host in callees:
        host.join()
    for name in sorted({row.caller for row in ROWS}):
        join(m, name, **({"capture_outbound": "all"} if name == "confined" else {}))
    join(m, "unshared", multiplex="false")
    gateway(m.host("edge"), start=True)
    make_certificate(control, "site", "*.site.test")
    must(control.weft("credential", "create", "site", "--cert", "site.crt", "--key", "site.key"))
    m.apply(first_documents(m))
    return [m["legacy"], *callees]


def by_name(host, kind, name, port):
    return Held(host, kind, (host.resolve(name) or [name])[0], port, f"{name}:{port}")


def key_files(host):
    return [next(host.state.rglob(f"svid-default.{host.name}.{suffix}")) for suffix in ("crt", "key")]


def open_stream(m, row, way, kind):
    protocol = KINDS[kind]
    name, port = f"{row.name}-{protocol}", row.port(protocol)
    if way in GATEWAY:
        tls = ssl._create_unverified_context() if way == "gateway-tls" else None
        port = row.gateway_port(kind == "TCP", bool(tls))
        return Held(m["outside"], kind, m["edge"].ip4, port, f"{row.name}.site.test", tls)
    if way == "stolen-key":
        tls = ssl._create_unverified_context()
        tls.load_cert_chain(*key_files(m[row.caller]))
        return Held(m.control, kind, m[row.callee].ip4, port, name, tls)
    if way == "plaintext":
        return Held(m["outside"], kind, m[row.callee].ip4, port, name)
    if way == "address":
        return Held(m[row.caller], kind, m["legacy"].ip4, port, m["legacy"].ip4)
    if way == "outbound":
        return by_name(m[row.caller], kind, outer(row, protocol), port + 3)
    return by_name(m[{"shared": row.caller, "unshared": "unshared", "local": row.callee}[way]], kind, name, port)


def cut_off(host):
    """The host does not learn of its ejection, as one that ignores it."""
    chain = "add table inet cut; add chain inet cut in { type filter hook input priority -300; }"
    must(host.run("nft", f"{chain}; add rule inet cut in tcp sport 15012 drop"))


def wait_for_time(moment):
    wait_until("the time has passed", lambda: time.monotonic() >= moment, 3 * LIMIT_SECONDS)


def edit_services(m):
    for row in ROWS:
        if row.name.startswith("moved"):
            declare(m, row, shift=3)
    for protocol in PROTOCOLS:
        (m["app"].config / f"services.d/removed-service-{protocol}.ini").unlink()
    must(m["app"].weft("agent", "reload"))


def eject(m):
    for name in "thief", "stolen":
        cut_off(m[name])
        must(m.control.weft("host", "eject", name))


def change_documents(m, rows):
    applied, deleted = ("".join(texts) for texts in zip(*(changes(m, row) for row in rows)))
    m.apply(applied, sync=False)
    if deleted:
        must(m.control.weft("delete", "-f", "-", text=deleted))


def cause_all(m):
    """Returns when the last cause took effect."""
    again = BY_NAME["applied-again"]
    edit_services(m)
    eject(m)
    change_documents(m, ROWS)
    began = time.monotonic()
    wait_for_time(began + ABSENT_SECONDS)
    m.apply(changes(m, again)[1], sync=False)
    return began


def cause_in_turns(m, open_now):
    """Returns the streams that are open after the documents, and after the ejections. The Envoys have no drain time."""

    def settled():
        for host in m.agents():
            if host.name not in ejected:
                wait_until(
                    "it has drained", lambda e=host.envoy: not e.settle() and not any(e.stats("_draining$").values())
                )
        return open_now()

    ejected = ()
    everything = open_now()
    change_documents(m, [row for row in ROWS if not row.ends])
    m.host("gone").join(start=False)
    must(m.control.weft("host", "remove", "gone"))
    assert settled() == everything
    change_documents(m, [row for row in ROWS if row.ends])
    after_documents = settled()
    eject(m)
    ejected = "thief", "stolen"
    return after_documents, settled()


@pytest.fixture(scope="module", params=["running"] if ON_ENVOY else ["running", "replaced"])
def table(request):
    """The streams that are open soon after the causes and at the limit, each as a set of (row, way, kind). An agent
    that has been replaced keeps its streams, and takes its rules from the new one."""
    with Mesh() as m:
        apps = populate(m)
        cells = [(row, way, kind) for row in ROWS for way in sorted(row.ways) for kind in KINDS]
        streams = {
            (row.name, way, kind): wait_until(
                f"{row.name} {way} {kind}", functools.partial(open_stream, m, row, way, kind)
            )
            for row, way, kind in cells
        }

        def open_at(moment):
            wait_for_time(moment)
            probe(streams.values(), apps)
            return {cell for cell, stream in streams.items() if stream.is_open}

        for host in m.agents() if request.param == "replaced" else []:
            replace(host)
            host.settle()
        assert open_at(0) == set(streams)
        if ON_ENVOY:
            yield cause_in_turns(m, lambda: open_at(0))
            return
        began = cause_all(m)
        yield open_at(began + PROMPT_SECONDS), open_at(began + LIMIT_SECONDS)


def of_row(cells, row, ways):
    return sorted((way, kind) for name, way, kind in cells if name == row.name and way in ways)


@pytest.mark.sequential
@pytest.mark.parametrize("row", [row for row in ROWS if row.ends], ids=lambda row: row.name)
def test_what_has_lost_its_permission_ends(table, row):
    soon, at_limit = table
    is_soon = not row.name.startswith("ejected") if ON_ENVOY else row.is_prompt
    assert of_row(soon if is_soon else at_limit, row, row.ends) == []


@pytest.mark.sequential
@pytest.mark.parametrize(
    "row", [row for row in ROWS if row.ways - row.ends and not (ON_ENVOY and row.ends)], ids=lambda row: row.name
)
def test_what_is_allowed_stays_open(table, row):
    """With Envoy, members share listeners with other rows, and an ejection drains all that have mutual TLS."""
    for cells, allowed in zip(
        table, [GATEWAY | {"plaintext"}, {"plaintext"}] if ON_ENVOY else [row.ways - row.ends] * 2
    ):
        assert of_row(cells, row, allowed) == sorted((way, kind) for way in allowed for kind in KINDS)


# ---- keys ----


def renew_keys(m, host):
    """An Envoy gets new keys with each session."""
    if ON_ENVOY:
        m.server_process.stop()
        m.start_server()
        return
    host.agent.stop()
    for file in key_files(host):
        file.unlink()
    host.start_agent()


def test_an_ejection_covers_a_key_whose_certificates_have_expired():
    """An agent that has lost its key would end its own streams, so the test uses a copy of that key."""
    row = BY_NAME["ejected-caller"]
    with Mesh() as m:
        ini = m.server().config / "server.ini"
        ini.write_text(re.sub(r"(?m)^leaf_lifetime.*$", "leaf_lifetime = 1m", ini.read_text()))
        m.server_process.stop()
        m.start_server()
        app = serve(m.host(row.callee), LAST_PORT)
        declare(m, row)
        app.join()
        thief = join(m, row.caller)
        join(m, "unshared")
        m.apply(STRICT)
        stolen, allowed = (
            [wait_until(kind, functools.partial(open_stream, m, row, way, kind)) for kind in KINDS]
            for way in ("shared" if ON_ENVOY else "stolen-key", "unshared")
        )
        renew_keys(m, thief)
        wait_for_time(time.monotonic() + 65)

        def count_open():
            probe(stolen + allowed, [app])
            return [sum(stream.is_open for stream in streams) for streams in (stolen, allowed)]

        assert count_open() == [len(KINDS)] * 2
        cut_off(thief)
        must(m.control.weft("host", "eject", thief.name))
        wait_until("they have ended", lambda: count_open()[0] == 0, LIMIT_SECONDS if ON_ENVOY else PROMPT_SECONDS)
        assert ON_ENVOY or count_open()[1] == len(KINDS)
