"""Plays scenarios on weft with a real Envoy on every host. test/e2e/xds/test_envoy_answers.py compares the answers.

Envoy captures nothing. So each port of a service is registered and has a listener at every caller, and only the
requests that these can carry are sent.
"""

import dataclasses
import re
import socket
import time

import caller
import mesh
from as_envoy import settle
from envoy import NO_DRAIN, Envoy
from replay import AGE_SECONDS, FAILURES, Weft, calling_agents, provokes_failures
from rig import WORKLOADS
from scenario import Json, Scenario

# The protocols by port. Envoy needs one, so the undeclared port of web is left out.
PORTS = {
    "web": {8080: "http", 8081: "http", 7070: "grpc", 9000: "tcp", 8443: "https"},
    "api": {80: "http"},
    "teller": {8080: "http", 9000: "tcp"},
    "shop": {8080: "http"},
}
NAMESPACES = {workload.service: workload.namespace for workload in WORKLOADS.values()}
ADDRESSES = {name: f"127.0.1.{number}" for number, name in enumerate(PORTS, 1)}  # of their listeners
BY_HOST, BY_HOST_PORTS = "127.0.2.1", (80, 8080, 8081)  # the listeners for ServiceEntries
CALLERS = ("shop", "teller", "api", "web1")


def target_port(port: int) -> int:
    return 8080 if port == 80 else port


def listener_of(scenario: Scenario, host: str, scheme: str, name: str, port: int) -> str | None:
    """The address at which a caller reaches this name and port."""
    service, _, rest = name.lower().partition(".")
    if host not in CALLERS:
        return None
    if port in PORTS.get(service, ()):
        namespace = re.sub(r"\.svc(\.cluster\.local\.?)?$", "", rest) or WORKLOADS[host].namespace
        return ADDRESSES[service] if namespace == NAMESPACES[service] else None
    for spec in (d["spec"] for d in scenario.documents if d["kind"] == "ServiceEntry"):
        is_http = any(p["number"] == port and p.get("protocol") == "HTTP" for p in spec.get("ports", []))
        if is_http and name in spec["hosts"] and spec.get("resolution", "NONE") != "NONE":
            return BY_HOST if scheme == "http" and port in BY_HOST_PORTS else None
    return None


def needs_no_capture(scenario: Scenario, request: Json) -> bool:
    scheme, name, digits = re.findall(r"^(\w+)://([^/]+?)(?::(\d+))?(?:/|$)", request["url"])[0]
    port, callers = int(digits or (443 if scheme == "https" else 80)), request["from"].split()
    if request.get("to") == "edge":
        return True
    if request.get("ipv6"):
        return False
    if "to" not in request:
        return all(listener_of(scenario, host, scheme, name, port) for host in callers)
    served = PORTS[WORKLOADS[request["to"]].service] if request["to"] in WORKLOADS else {}
    return port in map(target_port, served) and not WORKLOADS.keys() & callers


def playable(scenario: Scenario) -> list[int]:
    """The positions of the requests that are sent. Envoy's logs are its own, and are not compared."""
    if scenario.refused or scenario.logging_hosts:
        return []
    return [number for number, request in enumerate(scenario.requests) if needs_no_capture(scenario, request)]


class Envoys(Weft):
    def listen(self, name: str, port: int) -> None:
        if name in WORKLOADS:
            self.applications.listen(self.open_socket(name, family=socket.AF_INET), name, port, "127.0.0.1")
        else:
            super().listen(name, port)

    def register(self, name: str) -> None:
        namespace, service, version, locality = WORKLOADS[name]
        host = self[name].settings(locality=locality)
        if name == "edge":
            host.service(service, 0, kind="gateway", label_istio="ingressgateway", namespace=namespace, version=version)
            return
        for port, protocol in PORTS[service].items():
            keys = {"namespace": namespace, "version": version, "protocol": protocol, "service_port": port}
            keys |= {"instance": f"port-{port}"} if target_port(port) != 8080 else {}
            host.service(service, 0, f"{service}-{port}", listen=f"{host.ip4}:{target_port(port)}", **keys)
        text = "".join(f"[listener entries-{port}]\nbind = {BY_HOST}:{port}\n" for port in BY_HOST_PORTS)
        for called, port in ((called, port) for called in PORTS for port in PORTS[called]):
            text += f"[listener {called}-{port}]\nbind = {ADDRESSES[called]}:{port}\n"
            text += f"service = {called}.{NAMESPACES[called]}:{port}\n"
        if name in CALLERS:
            (host.config / "services.d/calls.ini").write_text(text)

    def start_proxy(self, name: str) -> None:
        Envoy(self[name], flags=NO_DRAIN)

    def wait_synced(self, seconds: float = mesh.PATIENCE) -> None:
        for host in self.hosts.values():
            if hasattr(host, "envoy"):
                settle(host.envoy, seconds)

    def listener_address(self, host: str, scheme: str, name: str, port: int) -> str | None:
        return listener_of(self.playing, host, scheme, name, port)

    def play(self, scenario: Scenario) -> list[Json]:
        """The answers to the requests of playable()."""
        self.playing = dataclasses.replace(scenario, requests=[scenario.requests[n] for n in playable(scenario)])
        callers = calling_agents(self.playing)
        restarted = self.disturbed | (callers if provokes_failures(self.playing) else set())
        for name in restarted:
            self[name].envoy.process.kill()
        self.applications.close_connections()
        for age in [-1, *sorted({d.get("later", 0) for d in scenario.documents})]:
            time.sleep(AGE_SECONDS if age > 0 else 0)
            if refusal := self.replace_documents([d for d in scenario.documents if d.get("later", 0) <= age]):
                break
        for name in restarted:
            self[name].envoy.start()
        self.disturbed = set()
        self.wait_synced()
        if refusal:
            return [{"status": "refused", "text": refusal} for _ in self.playing.requests]
        self.statuses.clear()
        answers = caller.send_all(self, self.playing)
        if provokes_failures(self.playing) or self.statuses & FAILURES:
            self.disturbed = callers
        return answers
