"""The commands of docs/guides are run as they stand there, and print what the pages say.

fixtures/guides.py has the form of commands and output, and fixtures/guide_reader.py runs them. WEFT_TRANSCRIPT names a
file that gets the commands with their real output, to paste into a page.
"""

import re

import pytest
from conftest import APP
from fixtures import one_machine
from fixtures.gateway_api_results import results
from fixtures.guide_reader import Reader, require, start_outsiders
from fixtures.guides import GUIDES, steps
from mesh import PYTHON, ROOT, Mesh, wait_until

pytestmark = pytest.mark.sequential
# In the order in which an operator reads them: each builds on those before.
PAGES = (
    "first-mesh services health drain balancing moving-in canary changes git gateway external-services "
    "egress sites strict-mtls authorization troubleshooting tracing certificates hosts "
    "removing-hosts grants operators teams console backup upgrade extensions grpc"
).split()
# Guides of alternatives, which are not read from top to bottom. The tests of their subjects take recipes from them.
RECIPES = ("install", "fleet", "providers", "sign-on", "acme", "containers")
# Commands that stand without a prompt, and why the test cannot run them.
NOT_RUN = {
    "systemctl edit": "it opens an editor",
    "weft console": "it runs until it is interrupted; test_console.py runs it",
    "weft tap": "it runs until it is interrupted",
}
# Each method hangs at its first call, and tells the number of a later one.
RATINGS = """
import collections, concurrent.futures, grpc, time
calls = collections.Counter()
def method(name):
    def answer(request, context):
        calls[name] += 1
        number = calls[name]
        time.sleep(3 if number == 1 else 0)
        return b"%d" % number
    return grpc.unary_unary_rpc_method_handler(answer)
ratings = grpc.method_handlers_generic_handler("shop.Ratings", {name: method(name) for name in ("Get", "Put")})
server = grpc.server(concurrent.futures.ThreadPoolExecutor(4), handlers=[ratings])
server.add_insecure_port("[::]:9081")
server.start()
server.wait_for_termination()
"""
ONLY_SHOP = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: only-shop}
spec:
  rules: [{from: [{source: {principals: [%s]}}]}]
"""
RATE = """
import grpc
channel = grpc.insecure_channel("ratings:9081")
print(*(int(channel.unary_unary("/shop.Ratings/" + name)(b"")) > 1 for name in ("Get", "Put")))
"""
SHOP = """
import http.server, sys
class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status = STATUS if self.headers["x-forwarded-proto"] == "https" else 301
        self.send_response(status if self.headers["host"] == "shop.example.com" else 400)
        self.send_header("content-length", "10")
        self.end_headers()
        self.wfile.write(b"version VERSION\\n" * (self.command == "GET"))
    do_HEAD = do_GET
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Shop).serve_forever()
"""
# A unit is a loop of the test that starts its program again.
RESTART = """#!/bin/sh
pid=$(cat "$2.pid")
kill "$pid"
while kill -0 "$pid" 2>/dev/null; do sleep 0.05; done
"""


@pytest.fixture(scope="module")
def reader():
    with Mesh() as m:
        r = Reader(m)
        start_outsiders(m)
        yield r


@pytest.mark.parametrize("page", PAGES)
def test_the_commands_of_a_guide_do_what_it_says(reader, page):
    reader.open(page)
    for host, command, expected in steps(GUIDES / f"{page}.md"):
        reader.do(host, command, expected)


def test_the_guide_to_three_servers_does_what_it_says():
    """In a mesh of its own, since it stops and restores servers."""
    with Mesh() as m:
        reader = Reader(m)
        for step in steps(GUIDES / "first-mesh.md") + steps(GUIDES / "servers.md"):
            reader.do(*step)


def start_web(reader):
    """The program of the first mesh, which other pages expect their reader to have."""
    for host, command, expected in steps(GUIDES / "first-mesh.md"):
        if host == "web" and not command.startswith("weft "):
            reader.do(host, command, expected)


def test_the_commands_on_the_first_page_make_a_call():
    with Mesh() as m:
        reader = Reader(m)
        start_web(reader)
        for step in steps(ROOT / "docs/README.md"):
            reader.do(*step)
        assert m["shop"].curl("http://web:8080/").stdout == "hello from web\n"


def test_the_guide_to_production_leaves_a_mesh_that_admits_only_the_allowed_callers():
    with Mesh() as m:
        reader = Reader(m)
        start_web(reader)
        for step in steps(GUIDES / "production.md"):
            reader.do(*step)
        m["desk"].join()
        wait_until("another member is refused", lambda: m["desk"].http("http://web:8080/").status == 403)


def test_the_guide_to_taking_a_mesh_down_leaves_the_programs_working():
    """In a mesh of its own, which is STRICT and admits only shop."""
    with Mesh() as m:
        reader = Reader(m)
        for step in steps(GUIDES / "first-mesh.md"):
            reader.do(*step)
        url = f"http://{m['web'].ip4}:8080/"
        m.apply(ROOT / "docs/examples/strict.yaml")
        m.apply(ONLY_SHOP % m["shop"].status()["callsAs"].removeprefix("spiffe://"))
        assert m["outside"].http(url).is_refused
        for step in steps(GUIDES / "taking-down.md"):
            reader.do(*step)
        assert [m[name].http(url).status for name in ("shop", "outside")] == [200, 200]
        for host in (m["shop"], m["web"]):
            assert not host.agent.alive() and not (host.state / "agent/host.key").exists()
            assert "weft" not in host.run("nft list ruleset; iptables-save").stdout.lower()


def test_the_recipe_for_retries_repeats_only_reads():
    """In a mesh of its own, since it adds a service."""
    with Mesh() as m:
        reader, shop, api = Reader(m), m["shop"], m["api"]
        require(api.run(PYTHON, "-c", "import grpc").returncode == 0, "python3-grpcio")
        for step in steps(GUIDES / "first-mesh.md"):
            reader.do(*step)
        api.app("http", 9080, APP).service("ratings", 9080, protocol="http").join()
        m["web3"].app("grpc", 9081, "-c", RATINGS).service("ratings", 9081, protocol="grpc").join()
        for step in steps(GUIDES / "retries.md"):
            reader.do(*step)
        assert m.control.weft("analyze").returncode == 0
        assert shop.http("http://ratings:9080/fail/2/read").status == 200
        assert shop.http("http://ratings:9080/fail/1/write", method="POST", body="x").status == 503
        assert shop.run(PYTHON, "-c", RATE).stdout.split() == ["True", "False"]


def test_the_routing_recipes_do_what_they_say():
    """In a mesh of its own, since they replace the subsets on which later guides build."""
    with Mesh() as m:
        reader = Reader(m)
        for page in ("first-mesh", "services", "canary", "routing"):
            for host, command, expected in steps(GUIDES / f"{page}.md"):
                if "printer" not in command:
                    reader.do(host, command, expected)


def test_the_guide_to_the_gateway_api_does_what_it_says():
    """In a mesh of its own, since the gateway of the other guides has the same ports."""
    with Mesh() as m:
        reader = Reader(m)
        for page in ("first-mesh", "services", "gateway-api"):
            for host, command, expected in steps(GUIDES / f"{page}.md"):
                if "printer" not in command:
                    reader.do(host, command, expected)


def test_the_guide_to_the_gateway_api_counts_the_tests_of_the_suite():
    passes, fails, _ = results()
    assert f"passes {len(passes)} of the {len(passes) + len(fails)} tests" in (GUIDES / "gateway-api.md").read_text()


class OwnerOfOneMachine(Reader):
    """The test stands in for systemd and sudo. test_one_machine.py has the real ones."""

    def __init__(self, mesh):
        box = mesh.host("box")
        super().__init__(mesh)
        self.programs = {}
        box.env["PATH"] = f"{box.dir / 'bin'}:{mesh['web'].env['PATH']}"
        one_machine.write_versions(box.dir / "srv/shop", {"shop.py": SHOP})
        (box.dir / "bin").mkdir()
        (box.dir / "bin/systemctl").write_text(RESTART)
        (box.dir / "bin/systemctl").chmod(0o755)
        flags = one_machine.start_authority(mesh, box, mesh["outside"], mesh["laptop"])
        self.authority = f"{flags} {mesh['outside'].dir / 'tls.pem'}"
        self.systemctl(box, "enable --now shop")

    def systemctl(self, host, what):
        if "weft-" in what:
            super().systemctl(host, what)
            return
        for unit in what.split()[2:]:
            if what.startswith("disable "):
                self.programs.pop(unit).stop()
                continue
            port, folder = one_machine.PORTS[unit], one_machine.FOLDERS[unit]
            run = f"{PYTHON} srv/shop/{folder}/shop.py {port} & echo $! > {unit}.pid; wait"
            self.programs[unit] = host.start(unit, "sh", "-c", f"trap 'kill $!; exit' TERM; while :; do {run}; done")
            wait_until(f"{unit} listens", lambda port=port: host.listens(port))

    def do(self, name, command, expected):
        if command.startswith(("useradd ", "chown ", "echo 'ci ")):
            return
        command = re.sub(r"^su ci -c 'sudo (.*)'$", r"SUDO_USER=ci \1", command)
        command = command.replace(" -- systemctl ", " --watch 1s -- systemctl ").replace(
            "--timeout 10s", "--timeout 3s"
        )
        super().do(name, command.replace("--to shop", f"--to shop {self.authority}"), expected)


def test_the_guide_to_one_machine_deploys_within_six_commands_and_survives_a_bad_build():
    todo = one_machine.STEPS
    first_deploy = next(n for n, (_, command, _) in enumerate(todo, 1) if command.startswith("weft deploy "))
    assert first_deploy <= 6 and all(re.match(r"(apt|weft) [^<>]*$", step[1]) for step in todo[:first_deploy])
    with Mesh() as m:
        reader = OwnerOfOneMachine(m)
        for step in todo:
            reader.do(*step)
        assert one_machine.deploys(m["box"]) == one_machine.DEPLOYS
        assert m["box"].weft("status").returncode == 0
        assert all(m["laptop"].http(f"http://{m['box'].ip4}:{port}/").is_refused for port in (8000, 8001, 8002))


def test_every_guide_with_commands_is_read():
    guides = {p.stem: p for p in GUIDES.glob("*.md") if p.stem not in RECIPES}
    assert set(guides) == {
        *PAGES,
        "servers",
        "production",
        "retries",
        "routing",
        "gateway-api",
        "taking-down",
        "one-machine",
        "kubernetes",
        "login",
        "nomad",
        "deploy",
        "databases",
        "consul",
        "app-identity",
        "envoy",
        "tutorial",
    }, "PAGES must list every guide"
    for name, page in guides.items():
        todo = steps(page)
        assert todo, f"{name}.md has no command with a prompt"
        covered = {line.strip() for _, command, output in todo for line in [*command.splitlines(), *output]}
        for line in re.findall(r"^ {4,}((?:weft|curl|systemctl|systemd-\S+) .*)$", page.read_text(), re.M):
            assert line in covered or line.startswith(tuple(NOT_RUN)), f"{name}.md: no prompt in front of: {line}"


def test_links_of_the_documents_lead_somewhere():
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("test/*.md")]
    for page in pages:
        for target, heading in re.findall(r"\]\(([^)#:\s]*)(#[^)]*)?\)", page.read_text()):
            to = (page.parent / target).resolve() if target else page
            assert to.exists(), f"{page.relative_to(ROOT)}: {target}"
            if heading:
                heads = re.findall(r"^#+ (.*)$", to.read_text(), re.M)
                assert heading[1:] in {
                    re.sub(r"[^\w\- ]", "", h.lower()).replace(" ", "-") for h in heads
                }, f"{page.relative_to(ROOT)}: {target}{heading}"
