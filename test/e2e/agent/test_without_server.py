"""The first table of docs/explanations/failures.md: each row works for as long as it says, and not for ever.

The server is cut off at the worst moment, just before certificates and tokens are renewed.
"""

import base64
import json
import math
import pwd
import re
import signal
import time

from clocks import Clock
from cluster import must
from conftest import APP
from databases import cut_off, reconnect
from fixtures.documents import STRICT
from mesh import PYTHON, ROOT, Mesh, wait_until

PAGE = ROOT / "docs/explanations/failures.md"
HOURS = {"minutes": 1 / 60, "days": 24}
LIFETIME_HOURS = 7 * 24
RULES = """
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: site}
spec: {selector: {istio: edge}, servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: ["*"]}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: site}
spec: {hosts: ["*"], gateways: [site], http: [{route: [{destination: {host: web, port: {number: 8080}}}]}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec: {hosts: [web], http: [{route: [{destination: {host: web}}], headers: {response: {set: {x-rule: planted}}}}]}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  action: DENY
  rules: [{to: [{operation: {ports: ["8080"], paths: [/admin]}}]}]
"""
STOCK, DB = "http://stock:8083/", "http://db:8084/"
UNCALLED = 3  # services, one for each first call


def read_table():
    """For each row, the hours for which it works."""
    table = {}
    for what, works in re.findall(r"(?m)^\| (.+?) \| (always|no|for \d+ \w+) \|", PAGE.read_text()):
        words = works.split()
        hours = {"always": math.inf, "no": 0}[works] if len(words) == 1 else int(words[1]) * HOURS[words[2]]
        table[re.sub(r"\[(.*)\]\(.*\)", r"\1", what)] = hours
    return table


def add_checked(host, name, port, **keys):
    """A service that answers with the name of its host, and whose check asks for a file."""
    folder = host.dir / name
    folder.mkdir()
    (folder / "index.html").write_text(host.name)
    set_check(host, name, True)
    host.start(name, PYTHON, "-m", "http.server", "-d", folder, port)
    host.service(name, port, protocol="http", check="http /ok", check_interval="250ms", check_timeout="5s", **keys)


def set_check(host, name, passes):
    if passes:
        (host.dir / name / "ok").touch()
    else:
        (host.dir / name / "ok").unlink()


class Site:
    def __init__(self, m):
        self.m, self.clock, self.uncalled = m, Clock(m.dir), 0
        m.host("control").env.update(self.clock.env)
        m.server()
        m.server_process.stop()
        with (m.control.config / "server.ini").open("a") as ini:
            ini.write("service_jwt_issuer = https://id.example.com\n")
        m.start_server()
        must(m.control.weft("ca", "jwks"))
        self.web, self.spare, self.shop, self.edge = (self.host(name) for name in ("web", "spare", "shop", "edge"))
        self.web.service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
        for n in range(UNCALLED):
            self.web.service(f"rare{n}", 9000 + n, protocol="http").app(f"rare{n}", 9000 + n, APP)
        for host in (self.web, self.spare):
            host.service("pair", 8081, protocol="http").app("pair", 8081, APP, NAME=host.name)
            add_checked(host, "stock", 8083)
            add_checked(host, "db", 8084, check_role="exclusive")
        set_check(self.spare, "db", False)
        self.spare.service("orders", None, run_as=pwd.getpwnam("www-data").pw_uid, **{"jwt.vault": "vault"})
        self.edge.service("edge", 0, kind="gateway", label_istio="edge")
        self.spare.join(services="pair,stock,db,orders,late")
        for host in (self.web, self.shop, self.edge):
            host.join()
        m.apply(STRICT + "\n---" + RULES)
        for name in ("web:8080", "pair:8081", "stock:8083", "db:8084"):
            m.wait_service(self.shop, f"http://{name}/")
        wait_until("the reserve is whole", lambda: f"rare{UNCALLED - 1}" in self.reserve())
        self.outside = self.host("outside")

    def host(self, name):
        """A jump of the clock would look like a worker that is late, so the host sheds no load."""
        host = self.m.host(name).settings(shed_load="off")
        host.env.update(self.clock.env)
        return host

    def reserve(self):
        return next(self.shop.dir.rglob("reserve.txt")).read_text()

    def now(self):
        return time.time() + self.clock.wall_ms / 1000

    def token_hours(self):
        """Until the application's token expires."""
        path = self.spare.dir / "jwt/default.orders/vault.jwt"
        if not path.exists():
            return 0
        return (json.loads(base64.urlsafe_b64decode(path.read_text().split(".")[1] + "=="))["exp"] - self.now()) / 3600

    def certificates(self):
        hosts = (self.web, self.spare, self.shop, self.edge)
        return [c.get("serial") for host in hosts for c in json.loads(host.page("/certs")[1])["certificates"]]

    def pass_with_server(self, hours):
        """A jump ends every session, and a host that lacked one at the next jump would be a last resort."""
        counts = {h: h.agent.text().count("server connected") for h in (self.web, self.spare, self.shop, self.edge)}
        self.clock.pass_time(hours)
        wait_until("all are back", lambda: all(h.agent.text().count("server connected") > n for h, n in counts.items()))
        self.m.wait_synced()

    def age_to_the_worst_moment(self):
        before = self.certificates()
        self.pass_with_server(LIFETIME_HOURS / 6 - 0.5)
        wait_until("the token is new", lambda: self.token_hours() > 0.99)
        self.pass_with_server(9 / 60)
        assert self.certificates() == before
        self.join_token = self.m.token()

    # ---- the rows ----

    def calls(self):
        answer, denied = (self.shop.http(f"http://web:8080/{path}") for path in ("", "admin"))
        return (answer.status, answer.headers.get("x-rule"), denied.status) == (200, "planted", 403)

    def gateways(self):
        return self.outside.http(f"http://{self.edge.ip4}/").status == 200

    def first_call(self):
        self.uncalled += 1
        answer = self.shop.http(f"http://rare{self.uncalled - 1}:{9000 + self.uncalled - 1}/")
        return answer.status == 200 and answer.ms < 1000  # a wait for the server would take 2 s

    def dead_instance(self):
        self.spare.agent.kill()
        answers = self.shop.many("http://pair:8081/", 10, threads=1)
        self.spare.start_agent()
        return {a.status for a in answers} == {200}

    def wait_served_by(self, url, *hosts):
        names = {host.name for host in hosts}
        wait_until(f"{names} serve {url}", lambda: {self.shop.http(url).body for _ in range(12)} == names)

    def move_calls(self, name, url, first, second):
        """From the first host to the second, which has been out of use."""
        set_check(first, name, False)
        set_check(second, name, True)
        self.wait_served_by(url, second)

    def health(self):
        if self.shop.http(STOCK).status != 200:
            return False
        self.move_calls("stock", STOCK, self.web, self.spare)
        self.move_calls("stock", STOCK, self.spare, self.web)
        set_check(self.spare, "stock", True)
        self.wait_served_by(STOCK, self.web, self.spare)
        return True

    def failover(self):
        if self.shop.http(DB).status != 200:
            return False
        self.move_calls("db", DB, self.web, self.spare)
        self.move_calls("db", DB, self.spare, self.web)
        return True

    def drain(self):
        if self.shop.http(STOCK).status != 200:
            return False
        must(self.web.weft("drain", "stock"))
        assert {self.shop.http(STOCK).body for _ in range(12)} == {"spare"}
        must(self.web.weft("undrain", "stock"))
        self.wait_served_by(STOCK, self.web, self.spare)
        return True

    def restart(self):
        self.shop.agent.stop()
        self.shop.start_agent()
        return self.names()

    def names(self):
        return bool(self.shop.resolve("web"))

    def status(self):
        return "shop" in self.shop.weft("status").stdout

    def tokens(self):
        return self.token_hours() > 0

    def new_service(self):
        self.spare.service("late", 8082, protocol="http").app("late", 8082, APP)
        self.spare.agent.popen.send_signal(signal.SIGHUP)
        wait_until("the agent has read it", lambda: "late" in json.dumps(self.spare.status()))
        return self.shop.http("http://late:8082/").status == 200

    def join(self):
        return self.outside.weft("join", "--wait", "1ms", self.join_token).returncode == 0

    def apply(self):
        return self.m.apply_raw(RULES).returncode == 0


ROWS = {
    "Calls, with their routes and policies": Site.calls,
    "Gateways": Site.gateways,
    "The first call to a service": Site.first_call,
    "Avoiding a dead instance": Site.dead_instance,
    "Health checks": Site.health,
    "The failover of a database": Site.failover,
    "`weft drain` and `weft undrain`": Site.drain,
    "Names of services": Site.names,
    "`weft status` on a host": Site.status,
    "Restarting an agent": Site.restart,
    "Tokens of applications": Site.tokens,
    "Adding a service": Site.new_service,
    "Joining a host": Site.join,
    "Applying documents": Site.apply,
}


def test_each_row_works_for_as_long_as_it_says():
    table = read_table()
    assert list(table) == list(ROWS)
    with Mesh() as m:
        site = Site(m)
        site.age_to_the_worst_moment()
        m.server_process.kill()
        for what in (what for what, hours in table.items() if hours == 0):
            assert not ROWS[what](site), what
        cut_off(m.control)
        passed = 0
        for hours in [*sorted({h for h in table.values() if 0 < h < math.inf}), LIFETIME_HOURS]:
            site.clock.pass_time(hours - passed)
            passed = hours
            for what, limit in table.items():
                if limit > 0:
                    assert ROWS[what](site) == (hours <= limit), f"{what}, after {hours} hours"
        reconnect(m.control)
        m.start_server()
        wait_until("all is as before", lambda: site.calls() and site.gateways() and site.tokens())
        m.wait_service(site.shop, "http://late:8082/")
