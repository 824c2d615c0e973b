"""A mesh in use: sites, outside services with rules, a host with services and policies, traffic and a history."""

import json

from features import clients
from features.documents import DOMAIN, credential, outside, rule, site, strict, to
from features.row import Job, Size
from features.scene import FIRST_PORT, Scene, expect
from growth_shapes import document, policy
from mesh import Failed, ask

SITES: Size = (50, "sites")
DOCUMENTS: Size = (300, "documents")  # about
SERVICES: Size = (20, "services")
OUTSIDE: Size = (60, "outside services")
HOSTS: Size = (20, "hosts")
TOKENS: Size = (20, "tokens")
REVISIONS: Size = (20, "revisions")
CONSUL_PORT = 8500


class Estate(Scene):
    def build(self) -> None:
        m = self.mesh
        self.sites, self.services, self.partners, self.absent = (
            self.words(self.scaled(size)) for size in (SITES, SERVICES, OUTSIDE, HOSTS)
        )
        self.ports = {name: FIRST_PORT + i for i, name in enumerate(self.services)}
        self.site, self.service, self.partner = (
            self.random.choice(x) for x in (self.sites, self.services, self.partners)
        )
        self.site_host = f"{self.site}.{DOMAIN}"
        self.apps = m.host("apps").settings(workers=1)
        for name, port in self.ports.items():
            self.apps.service(name, port, protocol="http", version="v1")
        self.start_app(self.apps, len(self.ports))
        self.apps.join()
        self.edge = m.host("edge").settings(workers=1).service("edge", None, kind="gateway").join(services="edge")
        self.client = m.host("client").service("client", FIRST_PORT)
        self.start_app(self.client, 1)
        self.client.settings(workers=1, consul_api=f"127.0.0.1:{CONSUL_PORT}", consul_domain="consul").join()
        self.visitor = m.host("visitor")
        self.apply(credential(self.control, "ec") + strict())
        self.documents = self.file(self.write_documents())
        self.weft(f"apply -f {self.documents}")
        self.write_history()
        m.wait_synced()
        for name, port in self.ports.items():
            m.wait_service(self.client, f"http://{name}:{port}/")

    def backend_of(self, name: str) -> str:
        return self.services[self.sites.index(name) % len(self.services)]

    def write_documents(self) -> str:
        text = "".join(site(name, self.backend_of(name)) for name in self.sites)
        for name, address in zip(self.partners, self.addresses(len(self.partners))):
            host = f"{name}.example.net"
            text += outside(name, [address])
            text += document("DestinationRule", name, {"host": host, "subsets": [{"name": "a", "labels": {"v": "1"}}]})
            text += document("VirtualService", name, {"hosts": [host], "http": [{"route": to(host, subset="a")}]})
        callers = [rule({"principals": [f"cluster.local/ns/default/sa/{name}"]}) for name in ("client", "edge")]
        return text + "".join(policy(name, {"matchLabels": {"app": name}}, "ALLOW", callers) for name in self.services)

    def write_history(self) -> None:
        for name, address in zip(self.absent, self.addresses(len(self.absent))):
            self.api("POST /v1/hosts", json.dumps({"name": name, "address": address}))
        for _ in range(self.scaled(TOKENS)):
            self.mesh.token()
        for address in self.addresses(self.scaled(REVISIONS)):
            self.api("POST /v1/apply", outside("moving", [address]))

    def api(self, request: str, body: str | None = None) -> str:
        """All pages of the response to "METHOD PATH"."""
        method, path = request.split()
        status, text = ask(self.control.socket, method, path, body)
        if status >= 300:
            raise Failed(f"{request}: {status} {text[:300]}")
        if '"continue"' in text and "limit=" not in path and (token := json.loads(text).get("continue")):
            text += self.api(f"{method} {path.partition('?continue=')[0]}?continue={token}")
        return str(text)

    def requests(self, requests: list[str], *expected: str, body: str | None = None, times: int = 3) -> Job:
        def work() -> None:
            for _ in range(times):
                expect("".join(self.api(request, body) for request in requests), *expected)

        return Job(work, [self.server], times)

    def visit(self, name: str) -> str:
        client = clients.http_client(self.visitor, self.edge.ip4, 443, f"{name}.{DOMAIN}")
        try:
            return clients.ask(client, "GET /")
        finally:
            client.close()
