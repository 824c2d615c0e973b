"""A gateway that runs Envoy. The rows have the time of the server, which writes its configuration."""

import itertools
import shutil

from envoy import Envoy
from features import clients
from features.documents import DOMAIN, credential, outside, routes, site, to
from features.row import GROWS, SMALL_CHANGE, Job, Rows, Size
from features.scene import FIRST_PORT, PATIENCE_SECONDS, Scene, expect
from mesh import wait_until

SITES: Size = (20, "sites")


class EnvoyEdge(Scene):
    def build(self) -> None:
        m, names = self.mesh, self.words(self.scaled(SITES))
        self.name, self.backend = self.random.choice(names), m.host("backend")
        self.start_app(self.backend, 1 + Job.rounds)
        sites = (outside(name, [self.backend.ip4], FIRST_PORT) + site(name, f"{name}.example.net") for name in names)
        self.apply(credential(self.control, "ec") + "".join(sites))
        self.edge = m.host("edge").service("edge", None, kind="gateway").join(services="edge", start=False)
        self.envoy = Envoy(self.edge, "delta")
        self.reaches("status 200")

    def reaches(self, part: str) -> None:
        def visit() -> str:
            client = clients.http_client(self.backend, self.edge.ip4, 443, f"{self.name}.{DOMAIN}")
            try:
                return clients.ask(client, "GET /")
            finally:
                client.close()

        wait_until(f"the site answers with {part}", lambda: part in visit(), PATIENCE_SECONDS, every=0.2)
        self.rest()

    def change(self, documents: str, effect: str) -> None:
        expect(str(self.mesh.api("POST", "/v1/apply", documents)), "changed")
        self.reaches(effect)


def endpoint(e: EnvoyEdge) -> Job:
    def move(port: int) -> None:
        e.change(outside(e.name, [e.backend.ip4], port), f"\n\n{port}")

    ports = itertools.count(FIRST_PORT + 1)
    return Job(lambda: move(next(ports)), [e.server])


def route(e: EnvoyEdge) -> Job:
    def mark(word: str) -> None:
        http = {"route": to(f"{e.name}.example.net"), "headers": {"response": {"set": {"x-round": word}}}}
        e.change(routes(e.name, [http]), word)

    return Job(lambda: mark(e.word()), [e.server])


def start(e: EnvoyEdge) -> Job:
    def work() -> None:
        e.envoy.start()
        e.reaches("status 200")

    return Job(work, [e.server], prepare=e.envoy.stop, rounds=2)


def export(e: EnvoyEdge) -> Job:
    """The server exports nothing for an Envoy that is connected."""
    folder = e.edge.dir / "exported"
    e.envoy.stop()

    def work() -> None:
        folder.mkdir()
        e.weft(f"export xds {folder}", on=e.edge)
        expect("".join(file.read_text() for file in folder.glob("*.json")), f"{e.name}.{DOMAIN}")
        shutil.rmtree(folder)

    return Job(work, [e.server])


rows = Rows(EnvoyEdge)
add = rows.add
add("xds/envoy-endpoint", SMALL_CHANGE, SITES, endpoint)
add("xds/envoy-route", SMALL_CHANGE, SITES, route)
add("xds/envoy-start", GROWS, SITES, start)
add("xds/export", GROWS, SITES, export)
