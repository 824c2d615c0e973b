"""Sites whose certificates the server orders from Pebble."""

from features.documents import DOMAIN, gateway, routes
from features.row import GROWS, SMALL_CHANGE, Job, Rows, Size
from features.scene import PATIENCE_SECONDS, Scene, expect
from growth_shapes import document
from mesh import wait_until
from sites import DIRECTORY, Sites, must

SITES: Size = (10, "sites")


class Certified(Scene):
    """Each site has a certificate of its own, as with `weft publish`."""

    mesh_class = Sites

    def build(self) -> None:
        self.names = self.words(self.scaled(SITES))
        self.order(self.names)

    def issued(self) -> int:
        return int(self.mesh.pebble.text().count("Issued certificate"))

    def wait_issued(self, count: int) -> None:
        wait_until(f"{count} certificates are issued", lambda: self.issued() >= count, PATIENCE_SECONDS)

    def serial(self, name: str) -> str:
        """Raises unless the site answers, with a certificate of the authority."""
        said = must(self.mesh.fetch(f"https://{name}.{DOMAIN}/", "-w", "%{certs}"))
        expect(said, f"this is {name}")
        return said.partition("Serial Number:")[2].split()[0]

    def order(self, names: list[str]) -> None:
        m, documents, before = self.mesh, "", self.issued()
        acme = {"directory": DIRECTORY, "caCertificates": (m.authority.dir / "tls.pem").read_text()}
        for name in names:
            m.point(f"{name}.{DOMAIN}", m.edge.ip4)
            answer = {"directResponse": {"status": 200, "body": {"string": f"this is {name}"}}}
            documents += document("Credential", name, {"acme": acme}) + gateway(name, name) + routes(name, [answer])
        self.apply(documents)
        self.wait_issued(before + len(names))
        for name in names:
            wait_until(f"{name} has its certificate", lambda: self.serial(name), every=0.5)
        self.rest()


def renewal(c: Certified) -> Job:
    name = c.random.choice(c.names)
    serials = [c.serial(name)]

    def work() -> None:
        before = c.issued()
        c.weft(f"publish {name}.{DOMAIN} --renew")
        c.wait_issued(before + 1)
        wait_until("the gateway has the certificate", lambda: c.serial(name) not in serials, every=0.5)
        serials.append(c.serial(name))
        c.rest()

    return Job(work, c.daemons(), rounds=2)


def orders(c: Certified) -> Job:
    return Job(lambda: c.order(c.words(c.size)), c.daemons(), rounds=1)


rows = Rows(Certified)
add = rows.add
add("change/acme-renewal", SMALL_CHANGE, SITES, renewal)
add("daemon/acme-orders", GROWS, SITES, orders)
