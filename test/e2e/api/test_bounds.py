"""No list of any document ends a server or an agent, at its bound or past it, alone or together with another.

The lists come from `weft schema` (test/harness/long_lists.py). Each daemon has 1 GiB. A document goes through a dry
run, an apply and an agent that is a gateway, a service and a caller; then both daemons are restarted. Meanwhile the
server must answer other requests. WEFT_SEED chooses some pairs, and the lists that get a restart and a dry run by a
team; with CHECK_LONG, ten times as many. The other lists and the known products are long cases.
"""

import itertools
import json
import math
import os
import random
import threading

import pytest
import usage
from conftest import APP, IS_LONG
from long_lists import OUTSIDE, WEB, Schemas
from mesh import Failed, Mesh, ask, binary, wait_until
from sites import must, self_signed

SCHEMAS = Schemas()
SEED = int(os.environ.get("WEFT_SEED", 1))
REFUSED = 4
DENIED = 6
PATIENCE = 120
# The server's unit ends it after 30 s without a turn of its loop. CPU time does not depend on what else runs.
MOST_BUSY_MS = 10_000
MOST_VALUES = 300_000  # of a document

# Lists that a check of their kind keeps shorter than their bound, by the end of their path; 0: it has no use there.
SHORTER = {
    "verifyCertificateSpki": 512,
    "verifyCertificateHash": 512,
    "distribute.to": 1,
    "ingress.tls.credentialNames": 0,
    "ingress.tls.tlsCertificates": 0,
    "ingress.tls.subjectAltNames": 0,
    "meshMTLS.ecdhCurves": 0,
    "tls.options": 0,
    "KubernetesGateway.addresses": 1,
    "caCertificateRefs": 1,
    "backendRefs.filters": 1,
    "endpoints.ports": 128,
}
PRODUCTS = [
    "Gateway.servers VirtualService.hosts VirtualService.http",
    "Gateway.servers.hosts VirtualService.hosts",
    "KubernetesGateway.listeners HTTPRoute.hostnames HTTPRoute.rules HTTPRoute.rules.backendRefs",
    "ServiceEntry.hosts ServiceEntry.ports ServiceEntry.endpoints",
    "ServiceEntry.ports ServiceEntry.endpoints DestinationRule.subsets",
    "ServiceEntry.ports VirtualService.http",
    "VirtualService.http.match VirtualService.http.route",
    "MeshConfig.trustDomainAliases AuthorizationPolicy.rules.from.source.principals",
    "MeshNetworks.networks MeshNetworks.networks.endpoints",
    "Sidecar.ingress AuthorizationPolicy.rules.from.source.ipBlocks",
    "Gateway.servers AuthorizationPolicy.rules.to.operation.paths",
]


def capped(mib):
    """The words before a command. AddressSanitizer reserves terabytes."""
    return [] if "asan" in binary() else ["prlimit", f"--data={mib << 20}"]


def longest(found):
    return next((n for end, n in SHORTER.items() if str(found).endswith(end)), found.bound)


def all_pairs():
    """Two lists of one kind, and two lists at the top of any kinds."""
    usable = [found for found in SCHEMAS.lists if longest(found) > 1]
    return [
        (a, b)
        for a, b in itertools.combinations(usable, 2)
        if a.path[0] == b.path[0] or len(a.path) == len(b.path) == 2
    ]


def chosen(items, count):
    return random.Random(SEED).sample(items, 10 * count if IS_LONG else count)


THOROUGH = chosen(SCHEMAS.lists, 10)
LISTS = [found if found in THOROUGH else pytest.param(found, marks=pytest.mark.takes_long) for found in SCHEMAS.lists]


def as_text(documents):
    return "".join(f"---\n{json.dumps(d)}\n" for d in documents)


class Capped(Mesh):
    def start(self):
        self.host("control").as_service = capped(1024)
        self.server()
        self.edge = self.host("edge").service("public", None, kind="gateway").service("web", 8080, protocol="http")
        self.edge.as_service = capped(1024)
        self.edge.app("web", 8080, APP).join(services="public,web")
        self_signed(self.control, "site", "site.test")
        must(self.control.weft(*"credential create site --cert site.pem --key site.key --ca site.pem".split()))
        around = ("Gateway.servers", "VirtualService.http", "ServiceEntry.endpoints", "KubernetesGateway.listeners")
        around += ("RequestAuthentication.jwtRules",)
        self.apply(as_text(SCHEMAS.documents({SCHEMAS.named(name): 1 for name in around})))
        self.editor = must(
            self.control.weft("operator", "create", "team", "--role", "edit", "--namespace", "default")
        ).strip()
        self.at_first = self.revision()
        self.call()

    def call(self):
        """The agent compiles the rules of what it calls."""
        for url in (f"http://{WEB}:8080/", f"http://{OUTSIDE}/"):
            self.edge.http(url, timeout=5)

    def attempt(self, *flags, **more):
        done = self.control.weft("apply", "-f", "long.yaml", *flags, seconds=PATIENCE, **more)
        self.check_alive()
        return done.returncode, done.stdout + done.stderr

    def write(self, documents):
        (self.control.dir / "long.yaml").write_text(as_text(documents))

    def check_alive(self):
        for name, process in (("server", self.server_process), ("agent", self.edge.agent)):
            assert process.alive(), f"the {name} has ended with {process.popen.returncode}"

    def wait_taken(self):
        def is_taken():
            self.check_alive()
            hosts = json.loads(ask(self.control.socket, "GET", "/v1/status", timeout=PATIENCE)[1])["hosts"]
            return hosts[0].get("inSync") and hosts[0]["revision"] >= wanted

        wanted = wait_until("the server answers", self.revision, PATIENCE)
        wait_until("the agent has the change", is_taken, PATIENCE)

    def restart(self):
        for process in (self.edge.agent, self.server_process):
            process.kill()
        self.start_server()
        self.edge.start_agent(ready=False).wait_ready(PATIENCE)
        self.call()
        self.wait_taken()

    def go_back(self):
        must(self.control.weft("rollback", self.at_first, "--open-access", seconds=PATIENCE))
        self.wait_taken()


class Bystander(threading.Thread):
    """Asks the server again and again, and keeps the most CPU time that its loop has used before it answered."""

    def __init__(self, m):
        super().__init__(daemon=True)
        self.m, self.most_ms, self.is_over = m, 0, threading.Event()

    def run(self):
        while not self.is_over.wait(0.1):
            pid = self.m.server_process.pid
            before = loop_ms(pid)
            try:
                ask(self.m.control.socket, "GET", "/readyz", timeout=PATIENCE)
            except Failed:
                continue  # it is being restarted; check_alive() sees any other end
            self.most_ms = max(self.most_ms, loop_ms(pid) - before)


def loop_ms(pid):
    return int((usage.read(f"/proc/{pid}/task/{pid}/schedstat") or "0").split()[0]) / 1e6


@pytest.fixture(scope="module")
def mesh():
    with Capped() as m:
        m.start()
        yield m


@pytest.fixture
def m(mesh):
    bystander = Bystander(mesh)
    bystander.start()
    yield mesh
    bystander.is_over.set()
    assert bystander.most_ms < MOST_BUSY_MS, "the server has not answered meanwhile"


def halve(lengths):
    found = max(lengths, key=lengths.get)
    assert lengths[found] > 1
    lengths[found] //= 2


def deepest_product(lengths):
    return max(math.prod(n for outer, n in lengths.items() if outer.holds(inner)) for inner in lengths)


def apply_the_largest(m, lists, is_thorough):
    """Shorten the lists until no limit refuses them, and apply that. Return their lengths, or None if the kind does
    not allow the lists together."""
    lengths = {found: longest(found) for found in lists}
    while deepest_product(lengths) > MOST_VALUES:
        halve(lengths)
    while True:
        m.write(SCHEMAS.documents(lengths))
        code, said = m.attempt("--dry-run")
        if code != REFUSED or "WEFT1002" not in said:
            break
        halve(lengths)
    if code == REFUSED and len(lists) > 1:
        return None
    assert code == 0, said[:2000]
    if is_thorough:
        assert m.attempt("--dry-run", env={"WEFT_TOKEN": m.editor})[0] in (0, REFUSED, DENIED)
    code, said = m.attempt()
    assert code == 0, said[:2000]
    m.wait_taken()
    if is_thorough:
        m.restart()
    m.go_back()
    return lengths


@pytest.mark.also_long
@pytest.mark.parametrize("found", LISTS, ids=str)
def test_a_list(m, found):
    before = m.revision()
    m.write(SCHEMAS.documents({found: found.bound + 1}))
    code, said = m.attempt()
    assert code == REFUSED and m.revision() == before
    assert f"has at most {found.bound} elements" in said or "WEFT1002 the document" in said, said[:2000]
    if longest(found) > 0:
        lengths = apply_the_largest(m, [found], found in THOROUGH)
        assert lengths[found] >= longest(found) // 4, "the bound is far above what other limits allow"


@pytest.mark.also_long
@pytest.mark.parametrize("lists", chosen(all_pairs(), 10), ids=lambda lists: "+".join(map(str, lists)))
def test_lists_together(m, lists):
    apply_the_largest(m, lists, is_thorough=True)


@pytest.mark.takes_long
@pytest.mark.parametrize("names", PRODUCTS, ids=lambda names: names.replace(" ", "+"))
def test_lists_that_multiply(m, names):
    assert apply_the_largest(m, [SCHEMAS.named(name) for name in names.split()], is_thorough=True)


def test_many_small_routes_at_many_listeners(m):
    gateway, route = SCHEMAS.documents(
        {SCHEMAS.named("KubernetesGateway.listeners"): 64, SCHEMAS.named("HTTPRoute.hostnames"): 16}
    )
    before = m.revision()
    m.write([gateway, *({**route, "metadata": {"name": f"r{n}"}} for n in range(200))])
    code, said = m.attempt()
    assert code == REFUSED and "the limit is 256 MiB" in said and m.revision() == before, said[:2000]


@pytest.mark.parametrize(
    "name, head, each, tail", [("data.json", "[", "0,", "0]"), ("data.yaml", "", "- 0\n", "")], ids=["json", "yaml"]
)
def test_a_stray_data_file(m, name, head, each, tail):
    folder = m.control.dir / name.replace(".", "-")
    folder.mkdir()
    (folder / name).write_text(head + each * 4_000_000 + tail)
    for command in ("lint", "convert", "apply"):
        done = m.control.run(*capped(256), binary(), command, "-f", folder.name, seconds=PATIENCE)
        assert done.returncode == REFUSED and f"more than {MOST_VALUES} values" in done.stderr, (command, done.stderr)
    m.check_alive()
    (folder / name).unlink()
