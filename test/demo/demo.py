"""The bookshop on a mesh of nine hosts in network namespaces. Every output is real; long command lines are shown shortened."""

import contextlib
import os
import re
import shlex
import time

from mesh import PORT, PYTHON, Capture, Failed, Mesh, binary, wait_until
from stage import EXAMPLES, SHOP, quote

SERVERS = os.environ.get("SERVERS") or "1"
MARKER = "my-secret-marker-4711"
# The host whose agent is stopped and killed. If the server is killed too, the counts of that host's last calls are lost.
# So these steps come before version 3 gets its traffic, and the console's totals agree.
RESTARTED = "reviews3"


class ShopMesh(Mesh):
    needed = ()


class Bookshop:
    def __init__(self, stage, mesh):
        self.s, self.m = stage, mesh
        self.servers = {}  # with several: their processes, by host

    # ---- the hosts ----

    def hosts(self):
        m = self.m
        m.host("control")
        for name in ("edge", "front", "details", "reviews1", "reviews2", "reviews3", "ratings1", "ratings2", "outsider"):
            m.host(name)
        m["front"].service("front", 9080, protocol="http").app("front", 9080, SHOP / "front.py")
        m["details"].service("details", 9080, protocol="http", version="v1").app("details", 9080, SHOP / "details.py")
        m["details"].service("till", 9000, protocol="tcp").app("till", 9000, SHOP / "till.py")
        for n in (1, 2, 3):
            m[f"reviews{n}"].service("reviews", 9080, protocol="http", version=f"v{n}")
            m[f"reviews{n}"].app("reviews", 9080, SHOP / "reviews.py", VERSION=f"v{n}")
        for n in (1, 2):
            m[f"ratings{n}"].service("ratings", 9080, protocol="http", version="v1").app("ratings", 9080, SHOP / "ratings.py")
        m["edge"].service("edge", 0, kind="gateway", label_istio="ingressgateway")

    def build(self):
        s, m = self.s, self.m
        s.step("Start a mesh")
        s.say("Ten network namespaces on one bridge stand for ten machines: a server, eight members and \"outsider\".")
        s.say("The bookshop's programs already run: front page, details and till (one host, two services), reviews in")
        s.say("three versions, ratings twice. They speak plain HTTP and plain TCP, and know nothing of a mesh.\n")
        self.hosts()
        token = s.start_server(m, 8)
        members = [h for h in m.hosts.values() if h.name not in ("control", "outsider")]
        first = m["front"]
        print()
        s.command("front", "cat /etc/weft/services.d/front.ini")
        s.output((first.config / "services.d" / "front.ini").read_text())
        joined = s.run(first, f"weft join --name front {token}", shown="weft join weft1....")
        s.command("front", "weft agent run")
        first.start_agent()
        s.say("\n   ... and the same two commands on the other seven.")
        for h in members:
            if h is not first:
                h.join(token)
        for name in ("details", "reviews", "ratings"):
            m.wait_service(first, f"http://{name}:9080/health", seconds=15)
        m.wait_service(m[RESTARTED], "http://ratings:9080/health", seconds=15)
        wait_until("the last registrations are pushed", lambda: m.control.weft("status").returncode == 0)
        print()
        status = s.run(m.control, "weft status", lines=20)
        s.check("hosts join with a token, and are in sync", joined.returncode == 0 and status.returncode == 0,
                f"{len(members)} hosts")

    # ---- steps ----

    def names(self):
        s, front = self.s, self.m["front"]
        s.step("Names resolve, on every host, without /etc/hosts")
        seen = []
        for name in ("details", "reviews.default.svc.cluster.local", "till"):
            seen.append(s.run(front, f"getent ahostsv4 {name}", only="STREAM").stdout)
        print()
        s.say("Other names still go to the usual nameserver:")
        other = s.run(front, "getent ahostsv4 outside.test", only="STREAM").stdout
        s.check("mesh names resolve, other names pass through", all(x.startswith("240.240.") for x in seen)
                and other.startswith("10.77.0.254"), "3 names of services, 1 of the old nameserver")

    def gateway(self):
        s, m = self.s, self.m
        s.step("A gateway on the edge host")
        s.run(m.control, "weft host grant edge edge:istio=ingressgateway")
        self.apply("gateway.yaml")
        url = f"http://{m['edge'].ip4}/productpage"
        with contextlib.suppress(Failed):
            m.wait_service(m["outsider"], url)
        page = s.run(m["outsider"], f"curl -s {url}", shown=f"curl {url}")
        s.check("a visitor from outside sees the front page", "The Comedy of Errors" in page.stdout and "Reviews (v" in page.stdout,
                "edge > front > details, reviews, ratings")

    def encryption(self):
        s, m = self.s, self.m
        s.step("Mutual TLS between hosts")
        s.say("The same header crosses the network twice, while we capture its packets. First from outside the mesh:\n")
        plain, _, _ = self.listen(m["outsider"], f"http://{m['details'].ip4}:9080/details/0")
        print()
        s.say("Then from a member, with the same program and a plain URL:\n")
        inside, size, text = self.listen(m["front"], "http://details:9080/headers")
        s.check("between members everything is encrypted", plain > 0 and MARKER in text and inside == 0 and size > 500,
                f"readable copies of a header: {plain} from outside, {inside} in the mesh")

    def listen(self, host, url):
        """How often the marker is in the packets of a call, their size, and the response."""
        capture = Capture(self.m)
        text = self.s.run(host, f"curl -s -H 'x-note: {MARKER}' {url}", shown=f"curl -H 'x-note: {MARKER}' {url}").stdout
        wire = capture.stop()
        self.s.say(f"Captured: {len(wire):,} bytes. Readable copies of {MARKER}: {wire.count(MARKER.encode())}.")
        return wire.count(MARKER.encode()), len(wire), text

    def identity(self):
        caller = "spiffe://cluster.local/ns/default/sa/front"
        self.s.check("the application learns who calls, from the certificate", f"URI={caller}" in self.m["front"].http("http://details:9080/headers").body, caller)

    def split(self):
        self.s.split(self.m, "http://reviews:9080/reviews/0")

    def header(self):
        s, m = self.s, self.m
        s.step("Routing by a header: only Jason gets version 2")
        s.say("A rule can be written as INI instead of YAML:\n")
        s.run(m.control, f"cat {quote(EXAMPLES / 'reviews-jason-v2.ini')}", shown="cat docs/examples/reviews-jason-v2.ini", lines=12)
        self.apply("reviews-jason-v2.ini")
        url = f"http://{m['edge'].ip4}/productpage"
        jason = s.run(m["outsider"], f"curl -s -H 'end-user: jason' {url}", shown=f"curl -H 'end-user: jason' {url}").stdout
        other = s.run(m["outsider"], f"curl -s -H 'end-user: maria' {url}", shown=f"curl -H 'end-user: maria' {url}").stdout
        many = m["front"].many("http://reviews:9080/reviews/0", 100, headers={"end-user": "jason"})
        s.check("a header picks the version", "Reviews (v2)" in jason and "Reviews (v1)" in other
                and all(a.json()["version"] == "v2" for a in many), "jason v2, everyone else v1; 100 of 100 times")

    def retries(self):
        s, m = self.s, self.m
        s.step("Callers avoid an instance that fails, and retries hide the rest")
        s.say("One of the two instances of ratings fails: it answers every call with 503.\n")
        self.knob("ratings2", "FAIL_PERCENT=100")
        self.apply("ratings-no-retries.yaml")
        bare = m["front"].many("http://ratings:9080/ratings/0", 200)
        lost = sum(a.status != 200 for a in bare)
        s.command("front", "200 times: curl http://ratings:9080/ratings/0")
        s.output(f"{200 - lost} answered, {lost} failed")
        s.run(m.control, "weft explain front ratings", only="avoided")
        print()
        self.apply("ratings-retries.yaml")
        helped = m["front"].many("http://ratings:9080/ratings/0", 200)
        still = sum(a.status != 200 for a in helped)
        s.command("front", "200 times: curl http://ratings:9080/ratings/0")
        s.output(f"{200 - still} answered, {still} failed")
        self.knob("ratings2", "FAIL_PERCENT=0", quiet=True)
        s.check("a failing instance is avoided", 1 <= lost <= 30 and still == 0, f"failures without: {lost}, with: {still}, of 200")

    def timeout(self):
        s, m = self.s, self.m
        s.step("A timeout limits the wait")
        s.say("Ratings becomes slow: three seconds for an answer.\n")
        self.knob("ratings1", "DELAY=3")
        self.knob("ratings2", "DELAY=3", quiet=True)
        self.apply("ratings-timeout.yaml")
        done = s.run(m["front"], "curl -s -w '\\nHTTP %{http_code} after %{time_total} s\\n' http://ratings:9080/ratings/0",
                     shown="curl -w '...' http://ratings:9080/ratings/0")
        for h in ("ratings1", "ratings2"):
            self.knob(h, "DELAY=0", quiet=True)
        m.delete("virtualservice", "ratings")
        found = re.search(r"HTTP (\d+) after ([\d.]+) s", done.stdout)
        code, took = (found[1], float(found[2])) if found else ("none", 0.0)
        s.check("a timeout answers 504, on time", code == "504" and 0.4 <= took <= 0.9, f"{code} after {took:.2f} s, rule says 0.5 s")

    def follow(self):
        s, m = self.s, self.m
        s.step("What happened to one request, on all hosts")
        m["outsider"].curl(f"http://{m['edge'].ip4}/productpage")
        last = s.run(m.control, "weft tap --service details --last 1 --count 1")
        found = re.search(r"id=(\S+)", last.stdout)
        if not found:
            raise Failed("weft tap shows no request")
        print()
        told = s.run(m.control, f"weft explain {found[1]}", lines=30).stdout
        calls = re.findall(r"^(\w+) -> (\w+)\.default ", told, re.M)
        s.check("a request is followed across all hosts", {("edge", "front"), ("front", "details"), ("front", "reviews")} <= set(calls),
                ", ".join(f"{caller} > {service}" for caller, service in calls))

    def till(self):
        s, m = self.s, self.m
        s.step("Plain TCP, with a server that speaks first")
        self.apply("till-tcp.yaml")
        done = s.run(m["front"], f"{PYTHON} {quote(SHOP / 'customer.py')} till 9000 12.50 7.40", shown="customer till 9000 12.50 7.40")
        wait_until("the connection is counted", lambda: m["details"].metric(
            "istio_tcp_connections_closed_total", reporter="destination", connection_security_policy="mutual_tls"))
        opened = m["details"].metric("istio_tcp_connections_opened_total", reporter="destination",
                                     connection_security_policy="mutual_tls")
        print()
        s.say(f"Metrics of the host details: istio_tcp_connections_opened_total with mutual_tls is {opened:g}.")
        s.check("a server-first TCP service works over mutual TLS", done.stdout.startswith("220 till ready")
                and "221 19.90, thank you" in done.stdout and opened >= 1, "greeting first, then the sum")

    def strict(self):
        s, m = self.s, self.m
        s.step("STRICT: plaintext from outside is refused")
        url = f"http://{m['details'].ip4}:9080/details/0"
        shown = f"curl {url}"
        before = s.run(m["outsider"], f"curl -s -m 5 -w '\\nHTTP %{{http_code}}\\n' {url}", shown=shown, lines=3)
        print()
        self.apply("strict.yaml")
        after = s.run(m["outsider"], f"curl -sS -m 5 -w '\\nHTTP %{{http_code}}\\n' {url}", shown=shown, lines=3)
        inside = s.run(m["front"], "curl -s -w '\\nHTTP %{http_code}\\n' http://details:9080/details/0",
                       shown="curl http://details:9080/details/0", lines=3)
        s.check("STRICT refuses a caller from outside, not a member", "HTTP 200" in before.stdout and after.returncode != 0
                and "HTTP 000" in after.stdout and "HTTP 200" in inside.stdout,
                "outside 200 then refused, inside 200")

    def live(self):
        s, m = self.s, self.m
        s.step("A rule changes under traffic, and no request fails")
        self.apply("reviews-v1.yaml")
        s.command("front", "curl http://reviews:9080/reviews/0, continuously, on four connections")
        load = m["front"].load("http://reviews:9080/reviews/0", threads=4)
        load.wait_for(300)
        print()
        for name in ("reviews-v3.yaml", "reviews-90-10.yaml", "reviews-v3.yaml", "reviews-v1.yaml"):
            self.apply(name)
            load.wait_for(300)
        seen = load.stop()
        failed = seen["total"] - seen["statuses"].get("200", 0)
        versions = sorted(set(seen["apps"]) - {"-"})
        print()
        s.say(f"{seen['total']:,} requests meanwhile, {failed} failed; versions seen: {', '.join(versions)}.")
        if seen["errors"]:
            s.output("\n".join(map(str, seen["errors"])))
        s.check("rules change live without a failed request", failed == 0 and "v1" in versions and "v3" in versions,
                f"4 changes, {seen['total']:,} requests, {failed} failed")

    def canary(self):
        s, m = self.s, self.m
        s.step("The canary runs again, and the mesh has counted the calls")
        self.apply("reviews-90-10.yaml")
        url = f"http://{m['edge'].ip4}/productpage"
        s.command("outsider", f"150 times: curl {url}")
        pages = m["outsider"].many(url, 150)
        by = {v: sum(f"Reviews ({v})" in page.body for page in pages) for v in ("v1", "v2")}
        s.output(f"{by['v1']} pages with reviews of version 1, {by['v2']} of version 2")
        s.check("visitors see the canary", by["v1"] > by["v2"] > 0 and sum(by.values()) == len(pages), f"{by['v1']} to {by['v2']}")

        def agree():
            totals = map(self.counts, ("front", "details", "reviews", "ratings"))
            return all(by_path > 0 and abs(kept - by_path) <= 5 + by_path // 100 for kept, by_path in totals)
        with contextlib.suppress(Failed):
            wait_until("the server has the last counts", agree, 20, every=1)
        print()
        s.run(m.control, "weft top --service reviews --paths")
        kept, by_path = self.counts("reviews")
        s.check("the server's history agrees with the counts by path", agree(), f"reviews: {kept:,} and {by_path:,} calls")

    def counts(self, service):
        """The calls to a service in the server's history, and in the agents' counts by path."""
        rows = self.m.api("GET", "/v1/traffic/counts?last=1h&by=service")[1]["rows"]
        paths = self.m.control.weft("top", "--service", service, "--paths").stdout
        return (sum(row["calls"] for row in rows if row["service"]["name"] == service),
                sum(map(int, re.findall(r"^GET \S+ +(\d+)", paths, re.M))))

    def alone(self):
        s, m, host = self.s, self.m, self.m[RESTARTED]
        s.step("The server is killed, and traffic continues")
        load = m["front"].load("http://reviews:9080/reviews/0", threads=2)
        load.wait_for(100)
        s.run(m.control, f"kill -9 {m.server_process.pid}")
        m.server_process.kill()
        load.wait_for(300)
        s.run(m.control, "weft status", lines=2)
        seen = load.stop()
        failed = seen["total"] - seen["statuses"].get("200", 0)
        page = m["outsider"].http(f"http://{m['edge'].ip4}/productpage")
        s.say(f"\n   {seen['total']:,} requests before and after, {failed} failed. The gateway answers {page.status}.")
        s.check("traffic goes on without the server", failed == 0 and page.status == 200, f"{seen['total']:,} requests, {failed} failed")
        s.say(f"\n   Now the agent of {host.name} is restarted too, while there is no server: it serves from its disk.\n")
        s.run(host, f"kill -9 {host.agent.pid}")
        host.agent.kill()
        s.command(host.name, "weft agent run")
        begin = time.monotonic()
        host.start_agent()
        answer = m.wait_service(host, "http://ratings:9080/ratings/0")
        took = time.monotonic() - begin
        s.run(host, "curl -s http://ratings:9080/ratings/0", shown="curl http://ratings:9080/ratings/0", lines=2)
        s.check("an agent restarted meanwhile serves from disk", answer.status == 200 and took < 3,
                f"first answer {took:.2f} s after its start")
        print()
        s.command("control", "weft server run")
        m.start_server()

        def back():
            hosts = m.api("GET", "/v1/status")[1]["hosts"]
            return all(h.get("connected") for h in hosts)
        s.say("The server is back, and its agents reconnect:")
        wait_until("all agents are connected again", back, 30)
        self.apply("reviews-v3.yaml")
        s.check("when it is back, changes apply again", m["front"].http("http://reviews:9080/reviews/0").json()["version"] == "v3",
                "all hosts connected, a new rule in force")

    def grow(self):
        from etcd import Etcd  # needs python3-cryptography, unlike the demo with one server

        s, m = self.s, self.m
        s.step("From one server to three, under traffic")
        first, others = m.control, [m.host(f"control{n}") for n in (2, 3)]
        ini = first.config / "server.ini"  # namespaces share the machine's name, which is the default
        ini.write_text(ini.read_text().replace("[server]\n", "[server]\nname = control\n"))
        m.server_process.stop()
        m.start_server()
        self.servers[first] = m.server_process
        s.say("Two more machines, and on each of the three a member of etcd, with mutual TLS (docs/guides/servers.md).\n")
        self.etcd = Etcd(m, [first, *others])
        load = m["front"].load("http://reviews:9080/reviews/0", threads=1)
        s.run(first, f"weft server move --to etcd --endpoints {self.etcd.endpoints} {shlex.join(self.etcd.files())}",
              shown="weft server move --to etcd --endpoints ... --ca ... --cert ... --key ...", lines=3)
        for host in others:
            s.command("control", "weft token create --server")
            token = first.weft("token", "create", "--server").stdout.strip()
            flags = f"--name {host.name} --advertise {host.ip4}:{PORT}"
            s.run(host, f"weft server join {token} {flags}", shown=f"weft server join weft1.... {flags}", only="created")
            s.command(host.name, "weft server run")
            self.servers[host] = host.start("server", binary(), "server", "run")
        wait_until("all agents know three servers", lambda: all(len(h.status()["link"]["servers"]) == 3 for h in m.agents()))
        wait_until("all are up", lambda: first.weft("status").returncode == 0, every=0.2)
        print()
        s.run(first, "weft server list")
        seen = load.stop()
        failed = seen["total"] - seen["statuses"].get("200", 0)
        s.check("a mesh grows to three servers under traffic", failed == 0, f"{seen['total']:,} requests, {failed} failed")

    def failover(self):
        s, m = self.s, self.m
        s.step("The writing server is killed, and changes continue")
        writer = m[next(x["name"] for x in m.api("GET", "/v1/servers")[1]["items"] if x["writer"])]
        member = next(x for x in self.etcd.members if x.host is writer)
        load = m["front"].load("http://reviews:9080/reviews/0", threads=1)
        load.wait_for(100)
        s.say("The server that makes the changes is killed, and so is the member of etcd on its machine.\n")
        s.command(writer.name, f"kill -9 {self.servers[writer].pid} {member.process.pid}")
        self.servers[writer].kill()
        member.kill()
        begin = time.monotonic()
        m.control = next(host for host in self.servers if host is not writer)
        wait_until("another server writes", lambda: any(
            x["writer"] and x["name"] != writer.name for x in m.api("GET", "/v1/servers")[1]["items"]), every=0.1)
        self.apply("reviews-v3.yaml")
        took = time.monotonic() - begin
        s.run(m.control, "weft server list")
        version = m["front"].http("http://reviews:9080/reviews/0").json()["version"]
        seen = load.stop()
        failed = seen["total"] - seen["statuses"].get("200", 0)
        s.check("another server takes over from the writer", version == "v3" and failed == 0,
                f"a new rule on all hosts after {took:.1f} s; {seen['total']:,} requests, {failed} failed")
        print()
        s.command(writer.name, "etcd & weft server run")
        member.start()
        self.servers[writer] = writer.start("server", binary(), "server", "run")
        wait_until("it has caught up", lambda: writer.weft("status").returncode == 0, every=0.2)
        s.run(writer, "weft server list")
        revision, m.control = m.revision(), m["control"]
        s.check("when it is back, it has the change", m.revision() == revision, f"revision {revision}")

    def stopped_agent(self):
        s, host = self.s, self.m[RESTARTED]
        s.step("A stopped agent redirects nothing, and opens nothing")
        by_nft = "nftables" in host.status()["captureBackend"]
        s.run(host, f"kill {host.agent.pid}")
        host.agent.stop()
        rules = s.run(host, "nft list ruleset" if by_nft else "iptables-save")
        try:
            is_closed = self.m["outsider"].http(f"http://{host.ip4}:9080/reviews/0").is_refused
        finally:
            host.start_agent()
        redirects = re.search(r"type nat|redirect|tproxy|-j (REDIRECT|TPROXY|DNAT)", rules.stdout)
        s.check("a stopped agent redirects nothing, and keeps STRICT ports closed",
                rules.returncode == 0 and "strict" in rules.stdout.lower() and not redirects and is_closed, "no redirects, only refusals")

    # ---- small helpers ----

    def apply(self, name):
        self.s.apply(self.m, name)

    def knob(self, host, setting, quiet=False):
        url = f"http://127.0.0.1:9080/knobs?{setting}"
        if quiet:
            self.m[host].curl(url)
        else:
            self.s.run(self.m[host], f"curl -s '{url}'", shown=f"curl '{url}'", lines=1)

    def play(self):
        self.build()
        outage = (self.alone,) if SERVERS == "1" else (self.grow, self.failover)
        self.s.play(self.names, self.gateway, self.encryption, self.identity, self.split, self.header, self.retries, self.timeout, self.follow, self.till,
                    self.strict, self.stopped_agent, *outage, self.live, self.canary)

    def hints(self, on, weft):
        """Starts steady traffic, and returns commands to try. `on` runs a command on a host."""
        page = f"http://{self.m['edge'].ip4}/productpage"
        self.m["outsider"].start("visitors", PYTHON, SHOP / "visitors.py", 0.5, page)
        self.m["front"].start("visitors", PYTHON, SHOP / "visitors.py", 1, "http://ratings:9080/ratings/0")
        self.m["front"].start("customers", "sh", "-c", 'while sleep 3; do "$@"; done', "sh", PYTHON, SHOP / "customer.py", "till", 9000, "12.50")
        return [f"{on} front curl http://details:9080/details/0", f"{on} outsider curl {page}",
                f"{weft} top --service reviews", f"{weft} apply -f {quote(EXAMPLES / 'reviews-v1.yaml')}    # ends the canary"]
