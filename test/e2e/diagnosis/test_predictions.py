"""Every prediction of `weft explain` and of a dry run is compared with the real call, in generated meshes.

A seed chooses the services of the hosts and their identities, and then a series of changes of policies and routes.
"""

import dataclasses
import json
import random

import pytest
from conftest import APP
from mesh import Mesh, wait_until

USER = 4711
REQUESTS = (("GET", "/"), ("GET", "/admin"), ("POST", "/old/item"), ("GET", "//admin"))
SITE = "www.example.com"


@dataclasses.dataclass(frozen=True)
class Call:
    host: str  # where the program runs
    caller: str  # what `weft explain` takes for it
    to: str  # the Host header
    method: str
    path: str
    user: int = 0


def document(kind, name, spec, namespace="default"):
    group = "security" if kind in ("AuthorizationPolicy", "PeerAuthentication") else "networking"
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": f"{group}.istio.io/v1", "kind": kind, "metadata": metadata, "spec": spec}


class World:
    def __init__(self, mesh, seed):
        self.m, self.random = mesh, random.Random(seed)
        choose = self.random.choice
        mesh.server()
        for version in ("v1", "v2"):
            host = mesh.host(f"web-{version}").service("web", 8080, protocol="http", version=version)
            host.app("web", 8080, APP).join()
        self.gateway = choose(["edge", "public"])
        edge = mesh.host("edge").service(self.gateway, None, kind="gateway", label_istio="ingressgateway")
        if choose([True, False]):
            edge.service("edge-metrics", 9100)
        edge.join()
        many = mesh.host("many").service("orders", 8001, namespace=choose(["default", "sales"]), run_as=USER)
        many.service("reports", 8002, **choose([{}, {"default_caller": "true"}])).join()
        grown = mesh.host("grown").service("shop", 8003, account=choose(["shop", "till"])).join()
        grown.service("exporter", 9100)
        assert grown.weft("agent", "reload").returncode == 0
        mesh.host("outside")
        wait_until(
            "the second service is registered", lambda: "exporter" in mesh.control.weft("get", "services").stdout
        )
        for name in ("edge", "many", "grown"):
            mesh.wait_service(mesh[name], "http://web:8080/")
        self.address = f"{mesh['web-v1'].ip4}:8080"
        callers = [("many", "many", 0), ("many", "orders", USER), ("grown", "grown", 0)]
        self.calls = [Call(h, c, "web.default:8080", *r, user) for h, c, user in callers for r in REQUESTS]
        self.calls += [Call("outside", self.gateway, SITE, *r) for r in REQUESTS]
        self.calls += [Call("grown", None, self.address, "GET", "/")]

    # ---- changes ----

    def some(self, items):
        return self.random.sample(items, self.random.randint(1, max(1, len(items) - 1)))

    def rule(self):
        accounts = [f"default/sa/{a}" for a in (self.gateway, "orders", "reports", "shop", "till", "exporter")]
        accounts += ["sales/sa/orders", "default/sa/host-*"]
        sources = [
            {"principals": [f"cluster.local/ns/{a}" for a in self.some(accounts)]},
            {"notPrincipals": [f"cluster.local/ns/{a}" for a in self.some(accounts)]},
            {"namespaces": self.some(["default", "sales"])},
            {"remoteIpBlocks": [self.m[name].ip4 for name in self.some(["outside", "many", "grown"])]},
        ]
        operations = [
            {"paths": self.some(["/", "/admin", "/old/*", "/new/*"])},
            {"methods": self.some(["GET", "POST"])},
        ]
        parts = [
            ("from", [{"source": self.random.choice(sources)}]),
            ("from", [{"source": self.random.choice(sources)}]),
            ("to", [{"operation": self.random.choice(operations)}]),
            ("when", [{"key": "request.headers[x-via]", "values": ["route"]}]),
        ]
        return dict(self.random.sample(parts, self.random.choice([1, 1, 2])))

    def policy(self, name, labels, chance):
        if self.random.random() > chance:
            return document("AuthorizationPolicy", name, {"selector": {"matchLabels": {"app": "nothing"}}})
        action = self.random.choice(["ALLOW", "ALLOW", "DENY"])
        rules = [self.rule() for _ in range(3 if action == "ALLOW" else 1)]
        spec = {"selector": {"matchLabels": labels}, "action": action, "rules": rules}
        return document("AuthorizationPolicy", name, spec)

    def routes(self):
        def to_web():
            subset = self.random.choice(["v1", "v2"])
            route = {"route": [{"destination": {"host": "web", "subset": subset, "port": {"number": 8080}}}]}
            return route | self.random.choice([{}, {"headers": {"request": {"set": {"x-via": "route"}}}}])

        rewrite = {"match": [{"uri": {"prefix": "/old/"}}], "rewrite": {"uri": self.random.choice(["/new/", "/old/"])}}
        rest = self.random.choice([{}, {}, {}, {"match": [{"uri": {"exact": "/admin"}}]}])
        return [rewrite | to_web(), rest | to_web()]

    def change(self, is_open=False):
        chance = 0 if is_open else 1
        subsets = [{"name": v, "labels": {"version": v}} for v in ("v1", "v2")]
        server = {"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": [SITE]}
        # Without a server that asks for certificates, the gateway's policy could not refuse by identity.
        mutual = {"port": {"number": 8443, "name": "mesh", "protocol": "HTTPS"}, "hosts": ["members.test"]}
        servers = [server, mutual | {"tls": {"mode": "ISTIO_MUTUAL"}}]
        mode = "PERMISSIVE" if is_open else self.random.choice(["STRICT", "STRICT", "PERMISSIVE", "DISABLE"])
        documents = [
            document("DestinationRule", "web", {"host": "web", "subsets": subsets}),
            document("Gateway", "public", {"selector": {"istio": "ingressgateway"}, "servers": servers}),
            document("VirtualService", "www", {"hosts": [SITE], "gateways": ["public"], "http": self.routes()}),
            document("VirtualService", "web", {"hosts": ["web"], "http": self.routes()}),
            document(
                "PeerAuthentication", "web", {"selector": {"matchLabels": {"app": "web"}}, "mtls": {"mode": mode}}
            ),
            self.policy("web", {"app": "web"}, 0.7 * chance),
            self.policy("web-v2", {"app": "web", "version": "v2"}, 0.3 * chance),
            self.policy("gateway", {"istio": "ingressgateway"}, 0.2 * chance),
        ]
        # `weft explain` does not know the address of a client outside the mesh.
        self.depends_on_client = self.m["outside"].ip4 in json.dumps(documents)
        return "".join(f"---\n{json.dumps(d)}\n" for d in documents)

    # ---- what happens, and what is predicted ----

    def served(self):
        found = set()
        for host, user in {(c.host, c.user) for c in self.calls}:
            calls = [c for c in self.calls if (c.host, c.user) == (host, user)]
            argv = ["setpriv", f"--reuid={user}", "curl"]
            for c in calls:
                argv += ["-sm30", "--path-as-is", "-o/dev/null", "-w%{http_code} ", "-X", c.method]
                argv += ["--resolve", f"{SITE}:80:{self.m['edge'].ip4}", f"http://{c.to}{c.path}", "--next"]
            statuses = self.m[host].run(*argv[:-1]).stdout.split()
            assert len(statuses) == len(calls) and set(statuses) <= {"200", "403", "404"}, (calls, statuses)
            found |= {c for c, status in zip(calls, statuses) if status == "200"}
        return found

    def explain(self, c):
        service, _, port = c.to.partition(":")
        query = {"caller": c.caller, "service": service, "port": port or "80", "method": c.method, "path": c.path}
        status, answer = self.m.api("POST", "/v1/explain", query)
        assert status == 200, answer
        return answer

    def dry_run(self, text, count):
        """The calls that it would refuse, once the agents have recorded `count` of them."""
        (self.m.control.dir / "next.yaml").write_text(text)

        def ask():
            done = self.m.control.weft("apply", "-f", "next.yaml", "--dry-run", "-o", "json")
            calls = json.loads(done.stdout)["calls"]
            return calls if calls["examined"] >= count else None

        affected = wait_until("the dry run has seen the calls", ask)["affected"]
        return [a for a in affected if a["effect"] == "refused"]

    def is_announced(self, c, refused):
        for a in refused:
            if c.caller is None:
                if (a["host"], a["service"]) == (c.host, c.to):
                    return True
            elif (a["service"], a.get("method"), a.get("path")) == (c.to, c.method, c.path):
                if c.to == SITE or (a["host"] == c.host and a["caller"].startswith("orders") == bool(c.user)):
                    return True
        return False


def compare(seed, rounds):
    with Mesh() as m:
        w = World(m, seed)
        m.apply(w.change(is_open=True))
        before, verdicts = w.served(), set()
        for number in range(rounds):
            text = w.change()
            where = f"seed {seed}, change {number}:\n{text}"
            # A gateway records its paths after it has merged their slashes.
            recorded = {c for c in before if (c.to, c.path) != (SITE, "//admin")}
            refused = w.dry_run(text, len(recorded))
            m.apply(text)
            after = w.served()
            # Only agents call web, and they follow a change of the mode.
            assert not [a for a in refused if a["host"].startswith("web-")], f"{refused}\n{where}"
            for c in recorded:
                assert w.is_announced(c, refused) == (c not in after), f"{c}\n{refused}\n{where}"
                verdicts.add(("dry run", c in after))
            for c in w.calls:
                if c.caller and not (c.to == SITE and w.depends_on_client):
                    answer = w.explain(c)
                    assert answer["allowed"] == (c in after), f"{c}\n{answer}\n{where}"
                    verdicts.add(("explain", c in after))
            before = after
        assert len(verdicts) == 4, "each tool has had to predict a success and a refusal"


@pytest.mark.parametrize("seed", [1, 2])
def test_predictions_come_true(seed):
    compare(seed, rounds=8)


@pytest.mark.takes_long
@pytest.mark.parametrize("seed", range(3, 23))
def test_predictions_come_true_in_many_meshes(seed):
    compare(seed, rounds=25)
