"""docs/guides/tutorial.md as it is written, on machines with systemd and Debian's packages, and then with a browser."""

import re

import pytest
from browser import Browser
from fixtures.guides import matches, steps
from machine import Site
from mesh import ROOT, Mesh, wait_until
from npm import browser_modules  # noqa: F401 (a fixture)

STEPS = steps(ROOT / "docs/guides/tutorial.md")
MACHINES = ("control", "data", "web", "web2", "edge")


class Reader:
    """Types the commands. Only the token, the gateway's address and the source of packages are replaced."""

    def __init__(self, site):
        self.site, self.token = site, ""

    def install(self, host, names):
        if "redis-server" in names:  # its unit forbids the libraries of a compiler outside /usr
            host.must("mkdir", (folder := "/etc/systemd/system/redis-server.service.d"))
            host.path(f"{folder}/libraries.conf").write_text("[Service]\nNoExecPaths=\n")
        host.install(*names)
        # A machine starts no service that it has inherited.
        for name in {"postgresql", "redis-server", "nginx"} & set(names):
            host.must("systemctl", "start", name)

    def do(self, name, command, expected):
        if (name, command) == ("all", "apt install ./weft_*.deb"):
            self.site.control, *_ = self.site.host_list(*MACHINES)
            return
        host = self.site[name]
        if command.startswith("apt install "):
            self.install(host, command.split()[2:])
            return
        if "policy suggest" in command:  # a reader takes longer than the agents need to report their callers
            suggest = command.split("|")[0]
            wait_until("all callers are known", lambda: host.must(suggest).count("kind: AuthorizationPolicy") == 3)
        command = command.replace("weft1.…", self.token).replace("10.0.0.20", self.site["edge"].ip4)
        done = host.run("sh", "-c", f"cd /root\n{command}")
        text = (done.stdout + done.stderr).strip()
        self.token = next(iter(re.findall(r"weft1\.\S+", text)), self.token)
        assert done.returncode == 0 and matches(expected or ["…"], text), f"{name}# {command}\n{text}"


def test_it_has_at_most_thirty_commands():
    assert 20 < len([command for _, command, _ in STEPS if not command.startswith("cat > ")]) <= 30


def test_its_routes_name_their_port():
    """Without one, a gateway answers 503 as soon as a host registers the service at a second port."""
    for path in ROOT.glob("docs/examples/shop-*.yaml"):
        assert path.read_text().count("destination:") == path.read_text().count("port: {number: 8080}") > 0


@pytest.mark.takes_long
def test_the_tutorial_leads_to_a_working_site(browser_modules):  # noqa: F811
    with Site() as site:
        reader = Reader(site)
        for step in STEPS:
            reader.do(*step)
        laptop = Mesh.host(site, "laptop")
        with open(site.dir / "names", "a") as names:
            names.write(f"{site['edge'].ip4} www.example.com\n")
        browser = Browser(laptop, browser_modules)
        tab = browser.tab(ignoreHTTPSErrors=True)
        tab.goto("https://www.example.com/?canary=yes")
        tab.sees("Hello from web2. The database says 42.")
        assert tab.evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol") == "h2"
        browser.close()
        assert laptop.http(f"http://{site['web'].ip4}:8080/").is_refused
        assert site["edge"].run("curl", "-sm10", "telnet://cache.mesh:6379", text="PING\r\nQUIT\r\n").stdout == ""
        assert "PONG" in site["web"].run("curl", "-sm10", "telnet://cache.mesh:6379", text="PING\r\nQUIT\r\n").stdout
