"""A pytest plugin that puts a real Envoy wherever a test starts an agent. conftest.py loads it if WEFT_PROXY=envoy.

Envoy captures nothing. So services get `listen`, and their applications move to loopback; names in /etc/hosts and
a NAT rule lead callers to listeners. A test must fail if envoy_differences.toml lists it, and pass otherwise. Every
test also fails if an Envoy refuses a resource or is given a deprecated field.
"""

import configparser
import contextlib
import re
import threading
from collections.abc import Iterator
from typing import Any

import envoy_differences
import fixtures.standalone
import mesh
import pytest
import real_envoy
from envoy import NO_DRAIN, Envoy
from loopback import LoopbackMesh
from mesh import PATIENCE, Failed, Host, Mesh, free_port, wait_until

BY_HOST = "127.0.0.9"  # all its ports lead to the listener for HTTP
BY_PORT = "127.0.0.8"  # has a listener for each TCP service
AGENT_KEYS = re.compile(r"check.*|metrics|run_as|unit")
LISTED_PATIENCE = 6  # seconds, in a test that is expected to fail
RENEWAL_SECONDS = 3
LISTED_TEXT = 1500  # characters of its traceback that are shown
running: list[Envoy] = []


class NeedsAgent(Exception):
    """The test reads a page or a log that only an agent has."""


def settle(envoy: Envoy, seconds: float = PATIENCE) -> None:
    """Until only the server's revision is in force."""
    if refusal := envoy.settle(seconds):
        raise Failed(f"the Envoy of {envoy.host.name} refuses: {refusal}")
    wait_until("it has drained", lambda: not any(envoy.stats("_draining$").values()), seconds)
    assert not any(envoy.stats("deprecated_feature_use").values()), envoy.warnings()


def sections(host: Host) -> Iterator[configparser.SectionProxy]:
    """Those of services.d. Changes to them are saved."""
    for file in sorted((host.config / "services.d").glob("*.ini")):
        ini = configparser.ConfigParser(interpolation=None)
        ini.read(file)
        yield from (ini[title] for title in ini.sections())
        with open(file, "w") as out:
            ini.write(out)


def services(m: Mesh) -> dict[tuple[str, str], configparser.SectionProxy]:
    """By name and namespace."""
    found = [s for host in m.hosts.values() for s in sections(host) if s.name.startswith("service ")]
    return {(s.name.split()[1], s.get("namespace", "default")): s for s in found}


def is_tcp(service: configparser.SectionProxy) -> bool:
    return service.get("protocol", "http") not in ("http", "http2", "grpc", "grpc-web")


def entries(m: Mesh) -> list[dict[str, Any]]:
    """The ServiceEntries that Envoy can call, and in the same form the Services that have only ports named "tcp"."""
    specs = [entry["spec"] for entry in m.api("GET", "/v1/serviceentry")[1]["items"]]
    found = [spec for spec in specs if spec.get("resolution", "NONE") != "NONE"]
    for service in m.api("GET", "/v1/service")[1]["items"]:
        ports = service["spec"].get("ports", [])
        if {port.get("name") for port in ports} == {"tcp"}:
            numbers = [{"number": port["port"], "protocol": "TCP"} for port in ports]
            found.append({"hosts": [service["metadata"]["name"]], "ports": numbers})
    return found


def tcp_entries(m: Mesh) -> list[tuple[str, int]]:
    """Host and port of those with only TCP and TLS, one for each port."""
    plain = [e for e in entries(m) if all(p.get("protocol") in ("TCP", "TLS") for p in e["ports"])]
    return [(host, port) for port, host in {p["number"]: e["hosts"][0] for e in plain for p in e["ports"]}.items()]


class EnvoyHost(Host):
    envoy: Envoy

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.moved: set[str] = set()  # the ports of applications that are on loopback
        self.started: dict[mesh.Process, dict[str, Any]] = {}

    def start(self, name: str, *argv: Any, **more: Any) -> mesh.Process:
        env = more.get("env") or {}
        if self.moved & {env.get("PORT"), *map(str, argv)}:
            more["env"] = {**env, "BIND": "127.0.0.1"}
        process = super().start(name, *argv, **more)
        self.started[process] = more
        return process

    def move_application(self, port: str) -> None:
        self.moved.add(port)
        for old in list(self.processes):
            more = self.started[old]
            if port in ((more.get("env") or {}).get("PORT"), *old.argv):
                old.kill()
                new = self.start(old.name, *old.argv, **more)
                self.apps.update({name: new for name, process in self.apps.items() if process is old})
                wait_until(f"{old.name} listens again", lambda: self.listens(port))

    def adapt_services(self) -> None:
        for s in sections(self):
            if s.name.startswith("service ") and "listen" not in s:
                s["listen"] = f"{self.ip4}:{s['port']}"
                s.setdefault("protocol", "http")
                for key in filter(AGENT_KEYS.fullmatch, list(s)):
                    del s[key]
                self.move_application(s["port"])

    def write_listeners(self) -> bool:
        """Returns whether they have changed."""
        if any(s.name.startswith("gateway ") for s in list(sections(self))):
            return False
        text = "[listener by-host]\nbind = 127.0.0.1:19001\n\n"
        for (name, namespace), s in services(self.mesh).items():
            if is_tcp(s):
                text += f"[listener {name}]\nbind = {BY_PORT}:{s['port']}\nservice = {name}.{namespace}\n\n"
        for number, (name, port) in enumerate(tcp_entries(self.mesh)):
            text += f"[listener entry{number}]\nbind = {BY_PORT}:{port}\nservice = {name}:{port}\n\n"
        file = self.config / "services.d/calls.ini"
        if not file.exists():
            chain = "add table ip calls; add chain ip calls out { type nat hook output priority 0; }"
            self.run("nft", f"{chain}; add rule ip calls out ip daddr {BY_HOST} ip protocol tcp redirect to 19001")
        elif file.read_text() == text:
            return False
        file.write_text(text)
        return True

    def start_agent(self, *flags: str, ready: bool = True, env: dict[str, str] | None = None) -> "EnvoyHost":
        self.adapt_services()
        self.write_listeners()
        self.settings()
        # Envoy itself must not see the names that lead to its listeners.
        (self.dir / "hosts").write_text("127.0.0.1 localhost\n")
        within = [*self.within, "sh", "-c", 'mount --bind hosts /etc/hosts && exec "$@"', "sh"]
        self.agent = Envoy(self, flags=NO_DRAIN, start=False).start(env=env, within=within).process
        running.append(self.envoy)
        if ready:
            self.mesh.wait_synced()
        return self

    def settle(self, seconds: float = PATIENCE) -> "EnvoyHost":
        self.mesh.wait_synced(seconds)
        return self

    wait_ready = settle

    def page(self, target: str, method: str = "GET") -> tuple[int, str]:
        raise NeedsAgent(target)

    @property
    def access_log(self) -> Any:
        raise NeedsAgent("the access log")


def write_names(m: Mesh) -> None:
    text = "127.0.0.1 localhost\n"
    for (name, namespace), s in services(m).items():
        forms = [name, f"{name}.{namespace}", f"{name}.{namespace}.svc", f"{name}.{namespace}.svc.cluster.local"]
        text += f"{BY_PORT if is_tcp(s) else BY_HOST} {' '.join(forms)}\n"
    by_port = dict(tcp_entries(m))
    for entry in entries(m):
        text += f"{BY_PORT if entry['hosts'][0] in by_port else BY_HOST} {' '.join(entry['hosts'])}\n"
    for host in m.agents():
        (mesh.NETNS_ETC / host.ns / "hosts").write_text(text)


def wait_synced(m: Mesh, seconds: float = PATIENCE) -> None:
    write_names(m)
    for host in m.agents():
        if host.write_listeners():
            host.envoy.stop()
            host.start_agent(ready=False)
    for host in m.agents():
        settle(host.envoy, seconds)


class LoopbackEnvoy(Envoy):
    """Several share an address, so each has an admin port of its own."""

    def __init__(self, host: Host) -> None:
        self.port = free_port()
        (host.config / "agent.ini").write_text(f"[agent]\nadmin = 127.0.0.1:{self.port}\n")
        super().__init__(host, flags=NO_DRAIN)
        running.append(self)

    def admin(self, path: str) -> str:
        return fixtures.standalone.get(self.port, path=path)[2]


class EnvoyEdge(fixtures.standalone.Edge):
    """In place of a standalone agent, a server and an Envoy for each section of services.d."""

    mesh: LoopbackMesh | None = None

    def write(self, name: str, text: str) -> None:
        super().write(name, text)
        if self.mesh:
            self.apply()

    def apply(self) -> None:
        text = "\n---\n".join(file.read_text() for file in sorted(self.dir.glob("*.yaml")))
        status, answer = self.mesh.api("POST", "/v1/apply?owner=edge&prune=true", text.encode())
        assert status == 200, answer
        for host in list(self.mesh.hosts.values())[1:]:
            settle(host.envoy)

    def start(self, **env: str) -> "EnvoyEdge":
        self.mesh = LoopbackMesh()
        self.mesh.server()
        text = "".join(file.read_text() for file in sorted(self.dir.glob("services.d/*.ini")))
        for number, section in enumerate(re.findall(r"^\[[^[]*", text, re.M)):
            host = self.mesh.host(f"edge{number}")
            (host.config / "services.d/edge.ini").write_text(section)
            LoopbackEnvoy(host.join(start=False))
        self.apply()
        return self

    def page(self, target: str) -> tuple[int, str]:
        raise NeedsAgent(target)

    def stop(self) -> None:
        if self.mesh:
            self.mesh.close()


def pytest_configure() -> None:
    Mesh.host_class, Mesh.wait_synced = EnvoyHost, wait_synced
    fixtures.standalone.Edge = EnvoyEdge


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    differences = envoy_differences.read(real_envoy.version())
    marked = [item for item in items if item.get_closest_marker("with_envoy")]
    others = [item for item in items if item not in marked and item.path in {one.path for one in marked}]
    config.hook.pytest_deselected(items=others)
    items[:] = [item for item in items if item not in others]
    for item in items:
        if entry := differences.of_test(item.nodeid):
            item.add_marker(pytest.mark.xfail(reason=entry.topic, strict=True))


@pytest.fixture(autouse=True)
def envoys_as_before(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A listed test ends early, perhaps while a proxy is stopped."""
    if request.node.get_closest_marker("xfail"):
        monkeypatch.setattr(wait_until, "__defaults__", (LISTED_PATIENCE, *wait_until.__defaults__[1:]))
    running[:] = [envoy for envoy in running if envoy.process.alive()]
    hosts = [envoy.host for envoy in running if isinstance(envoy.host, EnvoyHost)]
    yield
    for host in hosts:
        if host.mesh.namespaces and not host.agent.alive():
            host.start_agent()


@pytest.fixture(autouse=True)
def renewals(request: pytest.FixtureRequest) -> Iterator[None]:
    """In the tests of certificates, the hourly job of each host runs every few seconds."""
    done = threading.Event()

    def renew() -> None:
        while request.node.get_closest_marker("with_envoy") and not done.wait(RENEWAL_SECONDS):
            for envoy in list(running):
                if envoy.process.alive() and envoy.host.mesh.namespaces:
                    with contextlib.suppress(Failed, OSError):  # as while no server runs
                        envoy.write()

    thread = threading.Thread(target=renew)
    thread.start()
    yield
    done.set()
    thread.join()


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Where each listed test has failed, to be compared with the reason in the list."""
    for report in terminalreporter.stats.get("xfailed", []):
        terminalreporter.write_sep("_", f"{report.head_line}, listed under: {report.wasxfail}")
        terminalreporter.write_line(report.longreprtext[-LISTED_TEXT:])
