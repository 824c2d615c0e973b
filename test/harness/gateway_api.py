"""Stands in for Kubernetes under the conformance suite of the Gateway API, which test/apps/gateway_api runs.

    suite = Suite(mesh)                         # applies the suite's base documents
    passed, log = suite.run("HTTPRouteWeight")

Namespaces and the kinds of the Gateway API go to weft's API unchanged, and weft's refusal is the suite's error. Their
`status` is weft's, with observedGeneration added. Of the other kinds:

    Deployment          one host, with the suite's echo server
    Gateway             also gets a host, whose gateway has its name, or the label for it if the name is too long
    Secret, ConfigMap   a Credential, if it holds a certificate
    Service             applied without its UDP ports
    EndpointSlice       its Service selects the hosts that have these addresses
"""

import base64
import json
import pathlib
import re
import select
import subprocess
from typing import Any

import builds
from mesh import PATIENCE, Failed, Host, Mesh

Json = dict[str, Any]
Key = tuple[str, str, str]  # kind, namespace, name

CLASS = {"metadata": {"name": "weft"}, "spec": {"controllerName": "weft/gateway"}}
WITH_STATUS = ("GatewayClass", "Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "BackendTLSPolicy")
VOLUMES = re.compile(r"/etc/(secret|configmap)-volume")
SECTION_NAME_BYTES = 49  # in services.d
GATEWAY_LABEL = "gateway.networking.k8s.io/gateway-name"
POD = "-x-0"  # the suite finds a pod's Deployment by removing two parts of its name
WITH_TIMES = """exec "$0" > >(while IFS= read -r line; do printf '%(%s)T %s\\n' -1 "$line"; done)"""
SILENCE_S = 600  # after which the suite counts as hung


class Refused(Exception):
    """The text is the error that the suite gets."""


def programs() -> pathlib.Path:
    flags = ["-buildvcs=false", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]  # compiles faster
    return builds.built(
        "gateway_api",
        ["go", "test", "-c", "-vet=off", *flags, "-o", "suite"],
        ["go", "build", *flags, "sigs.k8s.io/gateway-api/conformance/echo-basic"],
    )


def merged(old: Any, patch: Any) -> Any:
    """RFC 7386."""
    if not isinstance(patch, dict):
        return patch
    old = old if isinstance(old, dict) else {}
    return {
        **{k: v for k, v in old.items() if k not in patch},
        **{k: merged(old.get(k), v) for k, v in patch.items() if v is not None},
    }


def decoded(secret: Json, key: str) -> str:
    return base64.b64decode(secret.get("data", {}).get(key, "")).decode(errors="replace")


def credential(kind: str, o: Json) -> Json | None:
    if kind == "Secret":
        spec = {"certificate": decoded(o, "tls.crt"), "privateKey": decoded(o, "tls.key")}
    else:
        spec = {"caCertificates": o.get("data", {}).get("ca.crt", "")}
    metadata = {key: o["metadata"][key] for key in ("name", "namespace")}
    document = {"apiVersion": "weft/v1", "kind": "Credential", "metadata": metadata, "spec": spec}
    return document if all("-----BEGIN" in text for text in spec.values()) else None


def observed(status: Any, generation: int) -> Any:
    """The status, with this generation in each of its conditions."""
    if isinstance(status, list):
        return [observed(item, generation) for item in status]
    if not isinstance(status, dict):
        return status
    return {
        key: [{**c, "observedGeneration": generation} for c in v] if key == "conditions" else observed(v, generation)
        for key, v in status.items()
    }


def path_of(document: Json) -> str:
    kind, metadata = document["kind"], document["metadata"]
    kind = "KubernetesGateway" if kind == "Gateway" else kind
    return f"/v1/namespaces/{metadata.get('namespace', 'default')}/{kind.lower()}/{metadata['name']}"


def add_gateway(key: Key, host: Host) -> dict[str, str]:
    """Let the host serve this Gateway. Returns the labels that its token must grant."""
    _, namespace, name = key
    if len(f"gateway {name}") <= SECTION_NAME_BYTES:
        host.service(name, None, kind="gateway", namespace=namespace)
        return {}
    host.service(f"gateway-{host.name}", None, kind="gateway", namespace=namespace, **{f"label_{GATEWAY_LABEL}": name})
    return {GATEWAY_LABEL: name}


class Cluster:
    """Each public method answers one kind of question."""

    def __init__(self, mesh: Mesh) -> None:
        self.mesh, self.programs = mesh, programs()
        self.objects: dict[Key, Json] = {}
        self.generations: dict[Key, int] = {}
        self.hosts: dict[Key, Host] = {}
        self.is_settled = True
        self._store(("GatewayClass", "", "weft"), CLASS)

    def get(self, key: Key, _: Json) -> Json:
        self._stored(key)
        self._settle()
        return self._view(key)

    def list(self, key: Key, question: Json) -> Json:
        self._settle()
        if key[0] == "Pod":
            items = [self._pod(k) for k in self.hosts if k[0] == "Deployment" and key[1] in ("", k[1])]
        else:
            items = [self._view(k) for k in self.objects if k[0] == key[0] and key[1] in ("", k[1])]
        return {"items": [o for o in items if question["labels"].items() <= o["metadata"].get("labels", {}).items()]}

    def create(self, key: Key, question: Json) -> Json:
        if key in self.objects:
            raise Refused("AlreadyExists")
        return self._store(key, question["body"])

    def update(self, key: Key, question: Json) -> Json:
        self._stored(key)
        return self._store(key, question["body"])

    def patch(self, key: Key, question: Json) -> Json:
        return self._store(key, merged(self._stored(key), question["body"]))

    def delete(self, key: Key, _: Json) -> None:
        if key[0] != "EndpointSlice":
            self._send(self._translated(key, self._stored(key)), "?delete=true")
        del self.objects[key], self.generations[key]
        if host := self.hosts.pop(key, None):
            for process in host.processes[:]:
                process.kill()
            self._call("DELETE", f"/v1/hosts/{self.mesh.hosts.pop(host.name).name}")

    def log(self, key: Key, question: Json) -> str:
        lines = [line.partition(" ") for line in self._host_of(key).apps["echo"].text().splitlines(keepends=True)]
        return "".join(text for time, _, text in lines if time.isdigit() and int(time) >= question["since"])

    def exec(self, key: Key, question: Json) -> str:
        done = self._host_of(key).run(str(self.programs / "suite"), *question["command"], seconds=4 * PATIENCE)
        if done.returncode:
            raise Refused(done.stderr)
        return str(done.stdout)

    def _stored(self, key: Key) -> Json:
        if key not in self.objects:
            raise Refused("NotFound")
        return self.objects[key]

    def _call(self, method: str, target: str, body: Json | None = None) -> Any:
        status, answer = self.mesh.api(method, target, body)
        if status >= 300:
            raise Refused(f"weft answers {status}: {json.dumps(answer)}")
        return answer

    def _send(self, document: Json | None, query: str = "") -> None:
        self.is_settled = False
        if document:
            self._call("POST", f"/v1/apply{query}", document)

    def _store(self, key: Key, o: Json) -> Json:
        # An object that a test has built in Go has no apiVersion or kind. Drop what _view() has added.
        o = {"apiVersion": "gateway.networking.k8s.io/v1" if key[0] in WITH_STATUS else "v1", "kind": key[0], **o}
        o = merged(o, {"status": None, "metadata": {"generation": None}})
        if key[0] == "ConfigMap" and key in self.objects and not credential(key[0], o):
            self._send(credential(key[0], self.objects[key]), "?delete=true")
        self._send(self._translated(key, o))
        self.generations[key] = self.generations.get(key, 0) + (o.get("spec") != self.objects.get(key, {}).get("spec"))
        self.objects[key] = o
        return self._view(key)

    def _translated(self, key: Key, o: Json) -> Json | None:
        """What weft gets for this object."""
        if key[0] in ("Secret", "ConfigMap"):
            return credential(key[0], o)
        if key[0] == "Service":
            ports = [port for port in o["spec"]["ports"] if port.get("protocol") != "UDP"]
            return merged(o, {"spec": {"ports": ports}}) if ports else None
        if key[0] == "EndpointSlice":
            addresses = [address for endpoint in o.get("endpoints") or [] for address in endpoint["addresses"]]
            pod = next((self._pod(k) for k, host in self.hosts.items() if host.ip4 in addresses), None)
            service = self.objects["Service", key[1], o["metadata"]["labels"]["kubernetes.io/service-name"]]
            return pod and merged(service, {"spec": {"selector": pod["metadata"]["labels"]}})
        return None if key[0] == "Deployment" else o

    def _view(self, key: Key) -> Json:
        o, generation = self.objects[key], self.generations.get(key, 0)
        status = observed(self._call("GET", path_of(o))["status"], generation) if key[0] in WITH_STATUS else None
        return {"status": status, **merged(o, {"metadata": {"generation": generation}})}

    def _pod(self, key: Key) -> Json:
        labels, address = self.objects[key]["spec"]["template"]["metadata"]["labels"], self.hosts[key].ip4
        ready = {"type": "Ready", "status": "True"}
        return {
            "metadata": {"name": key[2] + POD, "namespace": key[1], "labels": labels},
            "status": {"podIP": address, "podIPs": [{"ip": address}], "conditions": [ready]},
        }

    def _host_of(self, pod: Key) -> Host:
        return self.hosts["Deployment", pod[1], pod[2].removesuffix(POD)]

    def _settle(self) -> None:
        """Start the hosts that are due, and wait until all have the latest change."""
        if self.is_settled:
            return
        due = [key for key in self.objects if key not in self.hosts and self._can_start(key)]
        for key in due:
            self.hosts[key] = host = self.mesh.host(f"h{self.mesh.number}")
            labels = self._start_pod(key, host) if key[0] == "Deployment" else add_gateway(key, host)
            grant = {"labels": ",".join(f"{k}={v}" for k, v in labels.items())} if labels else {}
            host.settings().join(start=False, services=host.offered[0], **grant).start_agent(ready=False)
        for key in due:
            self.hosts[key].wait_ready(4 * PATIENCE)
        for key in due:
            self.hosts[key].settle(4 * PATIENCE)
        self.mesh.wait_synced(4 * PATIENCE)
        self.is_settled = True

    def _can_start(self, key: Key) -> bool:
        if key[0] != "Deployment":
            return key[0] == "Gateway"
        pod = self.objects[key]["spec"]["template"]["spec"]
        secrets = [("Secret", key[1], v["secret"]["secretName"]) for v in pod.get("volumes", []) if "secret" in v]
        return "/echo-" in pod["containers"][0]["image"] and all(secret in self.objects for secret in secrets)

    def _start_pod(self, key: Key, host: Host) -> dict[str, str]:
        """Start and register its program. Returns the labels that the host's token must grant."""
        pod, port, echo = self.objects[key]["spec"]["template"], 3000, self.programs / "echo-basic"
        container, labels = pod["spec"]["containers"][0], pod["metadata"]["labels"]
        env = {e["name"]: VOLUMES.sub(".", e.get("value", "")) for e in container.get("env", [])}
        env.update(POD_NAME=key[2] + POD, NAMESPACE=key[1])
        for volume in (v["secret"] for v in pod["spec"].get("volumes", []) if "secret" in v):
            for item in volume["items"]:
                secret = self.objects["Secret", key[1], volume["secretName"]]
                (host.dir / item["path"]).write_text(decoded(secret, item["key"]))
        for volume in (v["configMap"] for v in pod["spec"].get("volumes", []) if "configMap" in v):
            for item in volume["items"]:
                texts = self.objects["ConfigMap", key[1], volume["name"]]["data"]
                (host.dir / item["path"]).write_text(texts[item["key"]])
        if "echo-advanced" in container["image"]:  # Istio's echo server, which is not in the module
            host.start("grpc", echo, env={**env, "GRPC_ECHO_SERVER": "1", "HTTP_PORT": "7070"})
            env["HTTP_PORT"] = str(port := 8080)
        host.apps["echo"] = host.start("echo", "bash", "-c", WITH_TIMES, echo, env=env)
        name = f"pod-{key[2]}"[: SECTION_NAME_BYTES - len("service ")]
        host.service(name, port, namespace=key[1], **{f"label_{k}": v for k, v in labels.items()})
        return dict(labels)


class Suite:
    """The suite's process, on a host outside the mesh. `names` are those of all its tests."""

    def __init__(self, mesh: Mesh) -> None:
        self.cluster, pipe = Cluster(mesh), subprocess.PIPE
        program = self.cluster.programs / "suite"
        self.process = mesh.host("suite").start(
            "suite", program, "-test.v", "-test.parallel=8", stdin=pipe, stdout=pipe
        )
        self.names: list[str] = self._serve()

    def run(self, name: str, seconds: int = PATIENCE) -> tuple[bool, str]:
        """Whether the test has passed, and its log. No wait of the test takes longer than `seconds`."""
        start = len(self.process.text())
        self._answer(result={"name": name, "seconds": seconds})
        return self._serve(), self.process.text()[start:]

    def _answer(self, **answer: Any) -> None:
        self.process.popen.stdin.write(json.dumps(answer).encode() + b"\n")
        self.process.popen.stdin.flush()

    def _serve(self) -> Any:
        """Answer questions until the suite reports a result."""
        pipe = self.process.popen.stdout
        while line := pipe.readline() if select.select([pipe], [], [], SILENCE_S)[0] else b"":
            question = json.loads(line)
            if question["op"] == "done":
                return question["result"]
            key = question["kind"], question["namespace"], question.get("name", "")
            try:
                self._answer(result=getattr(self.cluster, question["op"])(key, question))
            except (Refused, Failed) as error:  # without an answer, the next test would get this one's turn
                self._answer(error=str(error))
        raise Failed(f"the suite has ended or hangs: {self.process.text()[-4000:]}")


if __name__ == "__main__":
    programs()
