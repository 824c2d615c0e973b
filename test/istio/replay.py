"""Plays scenarios on weft. test/e2e/routing/test_istio_answers.py compares the answers with Istio's.

Each scenario is played once, and starts without the documents and the pooled connections of the previous one. What an
agent learns from failures, such as ejections and spent retry budgets, outlives both. The agents of the callers and the
server are therefore restarted after a scenario in which a call has failed, and before one that provokes failures.
"""

import json
import queue
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

import caller
import mesh
from rig import CREDENTIALS, SERVICES, WORKLOADS, Rig, document
from scenario import Json, Scenario

AGE_SECONDS = 1.1  # the ages of documents count in whole seconds
# These change nothing on a host but its proxy, so they are in force as soon as the agent has them.
PROXY_KINDS = {"AuthorizationPolicy", "DestinationRule", "RequestAuthentication", "VirtualService"}
CREDENTIAL_KEYS = ("certificate", "privateKey", "caCertificates", "crl")
FAILURES = {"closed", "reset", "silent", "200 cut", *range(500, 600)}
IDLE_PRINCIPALS = (
    "cluster.local/ns/*/sa/shop",
    "spiffe://cluster.local/ns/default/sa/shop",
    "*/ns/bank/*",
    "other.test/ns/default/sa/shop",
)
IDLE_SOURCES = [{"namespaces": ["Bank"]}, *({"principals": [principal]} for principal in IDLE_PRINCIPALS)]


def calling_agents(scenario: Scenario) -> set[str]:
    callers = {host for request in scenario.requests for host in request["from"].split()}
    if any(d["kind"] == "Gateway" for d in scenario.documents):
        callers.add("edge")
    return callers & set(WORKLOADS)


def denies_by_route(scenario: Scenario) -> bool:
    """weft refuses such a route while it remembers callers by address, also those of earlier scenarios."""
    return any('"directResponse": {"status": 403' in json.dumps(d["spec"]) for d in scenario.documents)


def provokes_failures(scenario: Scenario) -> bool:
    """True if applications are told to fail, or if ports stop taking the mutual TLS of connections that are open."""
    if any(d["kind"] == "PeerAuthentication" and "DISABLE" in str(d["spec"]) for d in scenario.documents):
        return True
    return any("x-do" in request.get("headers", {}) for request in scenario.requests)


def with_trusted_proxies(short: Json) -> Json:
    """Istio believes every peer about the client. weft needs a list of them."""
    topology = short["spec"].get("defaultConfig", {}).get("gatewayTopology", {})
    if not topology.keys() & {"numTrustedProxies", "proxyProtocol"}:
        return short
    peers = ["0.0.0.0/0", "::/0"] if "numTrustedProxies" in topology else ["10.77.0.0/24", "fd77::/64"]
    config = {**short["spec"]["defaultConfig"], "gatewayTopology": {**topology, "trustedProxies": peers}}
    return {**short, "spec": {**short["spec"], "defaultConfig": config}}


def without_idle_values(short: Json) -> Json:
    """weft refuses a DENY policy with a value that never matches. Without it, the other rules can be compared."""
    if short["spec"].get("action") != "DENY":
        return short
    rules = json.loads(json.dumps(short["spec"].get("rules", [])).replace('"/m/*/n"', '"/m/{*}/n"'))
    kept = [rule for rule in rules if not any(entry["source"] in IDLE_SOURCES for entry in rule.get("from", []))]
    kept = [rule for rule in kept if not any(entry.get("values") == ["*n*"] for entry in rule.get("when", []))]
    return {**short, "spec": {**short["spec"], "rules": kept}} if kept else short


def with_named_hosts(short: Json, documents: list[Json]) -> list[Json]:
    """weft refuses TLS for a wildcard that no ServiceEntry has. A rule for each host has the same effect."""
    hosts = [host for d in documents if d["kind"] == "ServiceEntry" for host in d["spec"]["hosts"]]
    if (
        short["spec"].get("host") != "*.test"
        or "*.test" in hosts
        or "tls" not in short["spec"].get("trafficPolicy", {})
    ):
        return [short]
    return [
        {**short, "name": f"{short['name']}-{i}", "spec": {**short["spec"], "host": h}} for i, h in enumerate(hosts)
    ]


class Weft(Rig):
    def __init__(self) -> None:
        super().__init__()
        self.disturbed: set[str] = set()  # hosts whose agents have seen failures, or are stopped
        self.log_starts: dict[str, int] = {}
        self.server()
        specs = {name: self.credential(name, CREDENTIAL_KEYS) for name in CREDENTIALS}
        self.apply(self.text_of(document({"kind": "Credential", "name": n, "spec": s}) for n, s in specs.items()))
        for name, (namespace, service, _, _) in WORKLOADS.items():
            self.register(name)
            grant = ["--label", "istio=ingressgateway,weft/gateway=true"] if name == "edge" else []
            said = self.control.weft("token", "create", "--service", f"{namespace}/{service}", *grant).stdout
            self[name].join(next(word for word in said.split() if word.startswith("weft1.")), start=False)
            self.start_proxy(name)

    def register(self, name: str) -> None:
        namespace, service, version, _ = WORKLOADS[name]
        host = self.configure(name, follows_documents=False)
        keys = {"namespace": namespace, "version": version}
        if name == "edge":
            host.service(service, 0, kind="gateway", label_istio="ingressgateway", **keys)
        else:
            host.service(service, 8080, protocol="http", service_port=80 if name == "api" else 8080, **keys)

    def start_proxy(self, name: str) -> None:
        self[name].start_agent()

    def configure(self, name: str, follows_documents: bool) -> mesh.Host:
        """Unless the documents decide what is logged, everything is, as evidence of a failure."""
        log = {} if follows_documents else {"access_log": self[name].access_log}
        return self[name].settings(locality=WORKLOADS[name].locality, workers=1, **log)

    def take_logs(self, hosts: set[str]) -> dict[str, str]:
        """Stops the agents, since only then is it certain that no line is pending."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(mesh.Process.stop, [self[name].agent for name in hosts]))
        return {name: self[name].agent.text()[self.log_starts[name] :] for name in hosts}

    def replace_documents(self, documents: list[Json]) -> str | None:
        """Returns why weft refuses them, if it does."""
        named = [one for d in documents for one in with_named_hosts(d, documents)]
        text = self.text_of(document(without_idle_values(with_trusted_proxies(d))) for d in SERVICES + named)
        status, answer = self.api("POST", "/v1/apply?owner=replay&prune=true", text.encode())
        return None if status == 200 else str(answer)

    def reset(self, restarted: set[str], logging: set[str]) -> None:
        if refusal := self.replace_documents([]):
            raise mesh.Failed(refusal)
        self.applications.close_connections()
        self.wait_synced()
        if restarted:
            for process in [self[name].agent for name in restarted] + [self.server_process]:
                process.kill()
            if restarted >= set(WORKLOADS):  # nobody is left to report earlier calls
                (self.control.state / "traffic").unlink(missing_ok=True)
            self.start_server()
            for name in restarted:
                self.log_starts[name] = len(self[name].agent.text())
                self.configure(name, follows_documents=name in logging).start_agent()

    def use(self, documents: list[Json]) -> str | None:
        for age in sorted({d.get("later", 0) for d in documents}):
            time.sleep(AGE_SECONDS if age else 0)
            if refusal := self.replace_documents([d for d in documents if d.get("later", 0) <= age]):
                return refusal
        self.wait_synced()
        if any(d["kind"] not in PROXY_KINDS for d in documents):
            for name in WORKLOADS:
                self[name].settle()
        return None

    def play(self, scenario: Scenario) -> list[Json]:
        agents, logging = calling_agents(scenario), scenario.logging_hosts
        if denies_by_route(scenario):
            self.disturbed = set(WORKLOADS)
        self.reset(self.disturbed | logging | (agents if provokes_failures(scenario) else set()), logging)
        self.disturbed = logging
        refusal = self.use(scenario.documents)
        if refusal or scenario.refused:
            return [{"status": "refused" if refusal else "applied", "text": refusal or ""} for _ in scenario.requests]
        self.statuses.clear()
        answers = caller.send_all(self, scenario)
        if provokes_failures(scenario) or self.statuses & FAILURES:
            self.disturbed = agents | logging
        return answers


class Players:
    """Several meshes that play a list of scenarios in the background, since most of a scenario's time is waiting."""

    def __init__(self, scenarios: list[Scenario], count: int, rig: type[Weft] = Weft) -> None:
        self.rig = rig
        mesh.require()  # its probe cannot run on several threads
        self.answers: dict[str, Future[list[Json]]] = {scenario.name: Future() for scenario in scenarios}
        self.waiting: queue.SimpleQueue[Scenario | None] = queue.SimpleQueue()
        self.threads = [threading.Thread(target=self.run) for _ in scenarios[:count]]
        for scenario in scenarios:
            self.waiting.put(scenario)
        for thread in self.threads:
            thread.start()

    def run(self) -> None:
        """The processes of a mesh end with the thread that has started them, so this lasts until close()."""
        weft = None
        while scenario := self.waiting.get():
            answers = self.answers[scenario.name]
            if answers.set_running_or_notify_cancel():
                try:
                    weft = weft or self.rig()
                    answers.set_result(weft.play(scenario))
                except Exception as e:
                    answers.set_exception(e)
        if weft:
            weft.close()

    def close(self) -> None:
        for answers in self.answers.values():
            answers.cancel()
        for _ in self.threads:
            self.waiting.put(None)
        for thread in self.threads:
            thread.join()
