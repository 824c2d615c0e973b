"""A real Envoy in place of a host's agent, started as docs/guides/envoy.md has it."""

import contextlib
import http.client
import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import real_envoy
from mesh import PATIENCE, Failed, UnixHTTP, wait_until

ADMIN = "127.0.0.1:15000"
CALLS = "127.0.0.1:9000"  # see fixtures.envoy_hosts.listener
# Connections with former rules end at once, so that a test can go on when the configuration is in force.
NO_DRAIN = ("--drain-time-s", 0, "--service-zone", "drain-30s", "--drain-strategy", "immediate")
APIS = ("grpc", "delta", "rest", "files")
# Where /config_dump has each kind: the section, its list, and the way from an item to the resource.
DUMPED = {
    "listeners": ("ListenersConfigDump", "dynamic_listeners", ("active_state", "listener")),
    "routes": ("RoutesConfigDump", "dynamic_route_configs", ("route_config",)),
    "clusters": ("ClustersConfigDump", "dynamic_active_clusters", ("cluster",)),
    "endpoints": ("EndpointsConfigDump", "dynamic_endpoint_configs", ("endpoint_config",)),
    "secrets": ("SecretsConfigDump", "dynamic_active_secrets", ("secret",)),
    "extension_configs": ("EcdsConfigDump", "ecds_filters", ("ecds_filter",)),
}


def name_of(resource):
    """Endpoints go by the name of their cluster, without its version."""
    return resource.get("name") or resource["cluster_name"].split("#")[0]


class Envoy:
    """Writes the files and starts the process. flags: in place of those that weft advises. host.envoy is the newest."""

    def __init__(self, host, api="grpc", flags=(), start=True):
        self.host, self.api, self.flags = host, api, flags
        self.folder = host.dir / f"envoy-{api}"
        self.bootstrap = self.folder / "envoy.json"
        self.folder.mkdir(exist_ok=True)
        settings = host.config / "agent.ini"
        text = settings.read_text() if settings.exists() else "[agent]\n"
        if not re.search(r"^admin\b", text, re.M):
            settings.write_text(f"{text}admin = {ADMIN}\n")
        host.envoy = self
        self.write()
        if start:
            self.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()

    def write(self):
        words = ("export", "xds") if self.api == "files" else ("envoy-bootstrap", "--api", self.api)
        done = self.host.weft(*words, self.folder)
        if done.returncode:
            raise Failed(done.stderr)
        self.advised = done.stdout.partition("envoy.json")[2].split("\n")[0].split()

    def start(self, **more):
        """more: as for Process."""
        flags = ["--concurrency", 1, "--disable-hot-restart", "--file-flush-interval-msec", 100]
        flags += self.flags or [flag for flag in self.advised if flag != "--disable-hot-restart"]
        name = f"envoy-{time.monotonic_ns()}"
        self.process = self.host.start(name, real_envoy.program(), "-c", self.bootstrap, *flags, **more)
        return self

    def stop(self):
        self.process.stop()
        if self.api in ("grpc", "delta"):
            wait_until("the server has seen it go", lambda: self.status().get("version") != "envoy")

    def admin(self, path):
        assert self.process.alive(), self.process.text()[-1500:]

        def get():
            self.host.enter()
            with contextlib.closing(http.client.HTTPConnection(ADMIN, timeout=PATIENCE)) as connection:
                connection.request("GET", path)
                return connection.getresponse().read().decode()

        with ThreadPoolExecutor(1) as thread:  # host.http() cuts long answers off
            return thread.submit(get).result()

    def private_page(self, path):
        """A page that only the admin socket has."""
        self.admin("/ready")  # the socket already answers while Envoy starts
        with contextlib.closing(UnixHTTP(self.folder / "admin/admin.sock", PATIENCE)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode()

    def stats(self, pattern):
        return {k: int(v) for k, v in re.findall(r"^(\S+): (\d+)$", self.admin(f"/stats?filter={pattern}"), re.M)}

    def status(self):
        """What the server says about the host."""
        return self.host.mesh.api("GET", f"/v1/hosts/{self.host.name}")[1]

    def state(self):
        """kind -> name -> resource in force. Envoy leaves out private keys, and fields that have their default."""
        sections = json.loads(self.private_page("/config_dump?include_eds"))["configs"]
        state = {kind: {} for kind in DUMPED}
        for kind, (section, items, way) in DUMPED.items():
            for item in [x for s in sections if s["@type"].endswith(f".{section}") for x in s.get(items, [])]:
                with contextlib.suppress(KeyError):  # a listener that is not active
                    for step in way:
                        item = item[step]
                    state[kind][name_of(item)] = item
        return state

    def exported(self):
        """kind -> name -> resource in the files of the last export."""
        state = {kind: {} for kind in DUMPED}
        for file in self.folder.glob("*.json"):
            for item in json.loads(file.read_text()).get("resources", []):
                state[file.stem.split("-")[0]][name_of(item)] = item
        return state

    def is_warm(self):
        warming = self.stats("(warming_clusters|listeners_warming)$")
        return self.admin("/ready").startswith("LIVE") and not any(warming.values())

    def settle(self, seconds=PATIENCE):
        """Until it has taken or refused the server's revision. Returns the refusal, or None."""

        def probe():
            if self.api == "files":
                self.write()
            status = self.status()
            is_current = status.get("inSync") and status["revision"] >= self.host.mesh.revision()
            return (status.get("refused") or is_current and self.is_warm()) and status

        return wait_until(f"the Envoy of {self.host.name} is configured", probe, seconds, every=0.05).get("refused")

    def wait(self, what="it has its configuration", good=lambda state: True, seconds=PATIENCE):
        """Its state, once it has the server's revision, refuses nothing, and is good."""

        def probe():
            if refused := self.settle(seconds):
                raise Failed(f"it refuses: {refused}")
            state = self.state()
            return good(state) and state

        return wait_until(what, probe, seconds, every=0.1)

    def warnings(self):
        lines = self.process.text().splitlines()
        return [line.split("] ", 2)[-1] for line in lines if re.search(r"\]\[(warning|error|critical)\]", line)]

    def call(self, url, **more):
        """Through the listener at CALLS."""
        return self.host.http(url, to=CALLS, **more)
