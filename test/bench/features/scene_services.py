"""A host with many services that have health checks."""

from features.row import Size
from features.scene import FIRST_PORT, Scene
from mesh import wait_until

SERVICES: Size = (20, "services")


class Services(Scene):
    quiet_ms = 15  # the checks go on

    def build(self) -> None:
        self.names = self.words(self.scaled(SERVICES))
        self.name = self.random.choice(self.names)
        self.host = self.mesh.host("apps").settings(workers=1)
        for i, name in enumerate(self.names):
            self.host.service(name, FIRST_PORT + i, protocol="http", check="tcp")
        self.app = self.start_app(self.host, len(self.names))
        self.host.join()
        self.wait_usable(len(self.names))

    def wait_usable(self, count: int) -> None:
        def usable() -> int:
            items = self.mesh.api("GET", "/v1/endpoints?limit=5000")[1]["items"]
            instances = [instance for item in items for instance in item["endpoints"].get("workloads", [])]
            return sum(not instance.get("withdrawn") and not instance.get("lastResort") for instance in instances)

        wait_until(f"{count} instances are usable", lambda: usable() == count, 90, every=0.3)
