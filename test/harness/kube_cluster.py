"""A Kubernetes cluster with Istio beside a Mesh, in network namespaces without a route out.

    k = Cluster(mesh)                  # etcd, kube-apiserver and kube-controller-manager
    k.start_istio()                    # istiod, with its injection and validation, and the east-west gateway
    k.deploy("till", "till")           # a Deployment of Istio's echo server, and its Service
    k.run_pods()

This file plays the kubelet: it gives each Pod a namespace, and runs the containers that Istio has injected. There is no
kube-proxy. Envoy's own build lacks Istio's filters, so they are switched off, and WIRE adds what they would send.
"""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
from typing import Any

import conda
import mesh
import yaml
from mesh import NAMESERVER, NETNS_ETC, ROOT, Failed, Host, Mesh, binary, wait_until

Json = dict[str, Any]

KUBERNETES = "1.34.3"
ISTIO_FILES = ("pilot-discovery", "pilot-agent", "istioctl", "server", "client", "envoy_bootstrap.json")
SLOW_S = 300  # for the start of a large program on a busy machine
ISTIOD, EAST_WEST = "istiod.istio-system.svc", "istio-eastwestgateway"
NO_CLOUD = {"CLOUD_PLATFORM": "none"}  # or Istio's programs ask the metadata services of clouds
PROXY_USER = 1337
CONTROLLERS = "deployment,replicaset,endpointslice,serviceaccount,garbagecollector,namespace"
PASSTHROUGH = (ROOT / "docs/examples/cross-network-gateway.yaml").read_text()
# The name, the port of the service, and the port of the echo server.
PORTS = [("http", 80, 8080), ("grpc", 7070, 7070), ("tcp", 9090, 9090), ("tcp-first", 9091, 9091), ("plain", 81, 8081)]
ECHO_FLAGS = "--port 8080,8081 --grpc 7070 --tcp 9090,9091 --server-first 9091".split()
API_VERSIONS = {
    "v1": "Service ServiceAccount Namespace Node Binding",
    "apps/v1": "Deployment",
    "security.istio.io/v1": "PeerAuthentication AuthorizationPolicy",
    "networking.istio.io/v1": "DestinationRule VirtualService",
    "mesh.istio.io/v1alpha1": "MeshConfig MeshNetworks",
}
WIRE = """
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: wire, namespace: istio-system}
spec:
  configPatches:
  - applyTo: HTTP_FILTER
    match: {context: SIDECAR_OUTBOUND}
    patch:
      operation: INSERT_FIRST
      value:
        name: alpn-and-metadata
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
          default_source_code:
            inline_string: |
              function envoy_on_request(r)
                local key, two = "envoy.network.application_protocols", r:streamInfo():protocol() == "HTTP/2"
                local names = two and "istio-h2,istio,h2" or "istio-http/1.1,istio,http/1.1"
                r:streamInfo():filterState():set(key, key, names)
                r:headers():replace("x-envoy-peer-metadata", "CgA=")
                r:headers():replace("x-envoy-peer-metadata-id", "sidecar~pod")
              end
  - applyTo: NETWORK_FILTER
    match:
      context: SIDECAR_OUTBOUND
      listener: {filterChain: {filter: {name: envoy.filters.network.tcp_proxy}}}
    patch:
      operation: INSERT_BEFORE
      value:
        name: alpn
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
          on_new_connection:
          - object_key: envoy.network.application_protocols
            format_string: {text_format_source: {inline_string: "istio-peer-exchange,istio"}}
"""


def istio(name: str) -> pathlib.Path:
    return pathlib.Path(os.environ.get("ISTIO_BIN_DIR", ""), name).absolute()


def envoy() -> pathlib.Path:
    return pathlib.Path(os.environ.get("ENVOY_BIN", "")).absolute()


def has_istio() -> bool:
    """False without ISTIO_BIN_DIR. With it, all files must be there."""
    if not os.environ.get("ISTIO_BIN_DIR"):
        return False
    if absent := [str(path) for path in (*map(istio, ISTIO_FILES), envoy()) if not path.is_file()]:
        raise Failed(f"ISTIO_BIN_DIR or ENVOY_BIN is wrong; these are no files: {', '.join(absent)}")
    return True


def must(done: "subprocess.CompletedProcess[str]") -> str:
    if done.returncode:
        raise Failed(f"{done.args}: exit {done.returncode}: {done.stdout[-600:]}{done.stderr[-900:]}")
    return done.stdout


def head(kind: str, name: str, ns: str = "", **metadata: Any) -> Json:
    version = next(v for v, kinds in API_VERSIONS.items() if kind in kinds.split())
    return {
        "apiVersion": version,
        "kind": kind,
        "metadata": {"name": name, **({"namespace": ns} if ns else {}), **metadata},
    }


def document(kind: str, name: str, ns: str, /, **spec: Any) -> Json:
    return {**head(kind, name, ns), "spec": spec}


def text_of(*documents: Json | str) -> str:
    return "\n---\n".join(d if isinstance(d, str) else yaml.safe_dump(json.loads(json.dumps(d))) for d in documents)


def start_echo(host: Host, version: str) -> None:
    host.start("echo", istio("server"), *ECHO_FLAGS, "--version", version, "--cluster", host.name, env=NO_CLOUD)
    wait_until("the echo server listens", lambda: all(host.listens(port) for _, _, port in PORTS), SLOW_S)


def end_group(group: int) -> None:
    """Envoy outlives a pilot-agent that was killed."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGKILL)


class Cluster:
    def __init__(self, m: Mesh) -> None:
        self.m, self.node = m, m.host("kube")
        self.pods: dict[str, tuple[Host, Json]] = {}  # by uid
        self.mesh_config: Json = {
            "accessLogFile": "/dev/stdout",
            "defaultConfig": {"concurrency": 1, "proxyMetadata": {"ISTIO_META_DNS_CAPTURE": "true", **NO_CLOUD}},
        }
        self.istiod_env = {"PILOT_ENABLE_METADATA_EXCHANGE": "false", "PILOT_ENABLE_ALPN_FILTER": "false"}
        folder, programs = self.node.dir, conda.program("kube-apiserver", f"kubernetes-server={KUBERNETES}").parent
        kubectl = conda.program("kubectl", f"kubernetes-client={KUBERNETES}")
        (folder / "bin").mkdir()
        for name, path in (("weft", binary()), ("kubectl", kubectl), ("istioctl", istio("istioctl"))):
            (folder / "bin" / name).symlink_to(path)
        self.config = folder / "kubeconfig"
        self.env = {"KUBECONFIG": str(self.config), "HOME": str(folder), **NO_CLOUD}
        self.env["PATH"] = f"{folder}/bin:{self.node.env['PATH']}"
        self.write_credentials()
        self.start("etcd", "etcd", "--data-dir=etcd", "--unsafe-no-fsync", "--log-level=error")
        flags = f"""--etcd-servers=http://127.0.0.1:2379 --cert-dir=certs --advertise-address={self.node.ip4}
            --token-auth-file=tokens --authorization-mode=RBAC --service-cluster-ip-range=10.96.0.0/16
            --service-account-key-file=sa.key --service-account-signing-key-file=sa.key
            --service-account-issuer=https://kubernetes.default.svc.cluster.local"""
        self.start("apiserver", programs / "kube-apiserver", *flags.split())
        wait_until("the API server is ready", lambda: self.sh("kubectl get --raw /readyz").returncode == 0, SLOW_S, 2)
        flags = f"--kubeconfig={self.config} --leader-elect=false --secure-port=0 --controllers={CONTROLLERS}"
        self.start("controllers", programs / "kube-controller-manager", *flags.split())
        self.apply({**head("Node", "node"), "status": {"nodeInfo": {"kubeletVersion": "v1.34.0"}}})

    def start(self, name: str, *argv: object, **env: str) -> None:
        self.node.start(name, *argv, env={**self.env, **env}, end=signal.SIGKILL)

    def write_credentials(self) -> None:
        folder, token = self.node.dir, os.urandom(16).hex()
        (folder / "tokens").write_text(f"{token},admin,admin,system:masters\n")
        must(self.node.run("openssl genrsa -out sa.key 2048"))
        server = {"server": f"https://{self.node.ip4}:6443", "certificate-authority": f"{folder}/certs/apiserver.crt"}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "k",
            "users": [{"name": "k", "user": {"token": token}}],
            "contexts": [{"name": "k", "context": {"cluster": "k", "user": "k"}}],
            "clusters": [{"name": "k", "cluster": server}],
        }
        self.config.write_text(json.dumps(config))

    def sh(self, command: str, text: str | None = None, **env: str) -> "subprocess.CompletedProcess[str]":
        """Run a command line on the control host, with weft, kubectl and istioctl."""
        argv = "bash", "-o", "pipefail", "-c", command
        done: subprocess.CompletedProcess[str] = self.m.control.run(
            *argv, text=text, env=self.env | env, seconds=SLOW_S
        )
        return done

    def apply(self, *documents: Json | str) -> None:
        must(self.sh("kubectl apply -f -", text_of(*documents)))

    def get(self, what: str) -> Json:
        found: Json = json.loads(must(self.sh(f"kubectl get {what} -o json")))
        return found

    def add_namespace(self, name: str) -> None:
        self.apply(head("Namespace", name, labels={"istio-injection": "enabled"}))

    # ---- Istio ----

    def manifests(self) -> list[Json]:
        network = {"topology.istio.io/network": "k8s"}
        gateway = {
            "name": EAST_WEST,
            "enabled": True,
            "label": {"istio": "eastwestgateway", "app": EAST_WEST, **network},
            "k8s": {
                "env": [{"name": "ISTIO_META_REQUESTED_NETWORK_VIEW", "value": "k8s"}],
                "service": {"ports": [{"name": "tls", "port": 15443, "targetPort": 15443}]},
            },
        }
        values = {
            "global": {"network": "k8s"},
            "telemetry": {"enabled": False},
            "gateways": {"istio-ingressgateway": {"injectionTemplate": "gateway"}},
        }
        spec = {"profile": "minimal", "meshConfig": self.mesh_config, "values": values}
        spec["components"] = {"ingressGateways": [gateway]}
        operator = {"apiVersion": "install.istio.io/v1alpha1", "kind": "IstioOperator", "spec": spec}
        generated = must(self.sh("istioctl manifest generate -f -", text_of(operator)))
        found = [d for d in yaml.load_all(generated, getattr(yaml, "CSafeLoader", yaml.SafeLoader)) if d]
        for hook in (hook for d in found for hook in d.get("webhooks", [])):
            hook["clientConfig"] = {"url": f"https://{ISTIOD}:15017{hook['clientConfig']['service']['path']}"}
        return [head("Namespace", "istio-system", labels=network), *found]

    def start_istio(self) -> None:
        """Install Istio with `mesh_config` and `istiod_env`. Mutual TLS is STRICT."""
        found = self.manifests()

        def create(kinds: str, name: str = "") -> None:
            items = [d for d in found if d["kind"] in kinds.split() and name in ("", d["metadata"]["name"])]
            listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
            # For a List, kubectl would fetch all schemas, which a busy server does not deliver within its 32 s.
            must(self.sh("kubectl create --validate=false -f -", listed))

        self.name_istiod(self.node)
        create("Namespace CustomResourceDefinition ConfigMap ServiceAccount")
        create("MutatingWebhookConfiguration ValidatingWebhookConfiguration")
        env = {**self.istiod_env, "POD_NAME": "istiod", "POD_NAMESPACE": "istio-system", "REVISION": "default"}
        self.start("istiod", istio("pilot-discovery"), "discovery", "--kubeconfig", self.config, **env)
        wait_until("istiod is ready", lambda: self.node.http("http://127.0.0.1:8080/ready").status == 200, SLOW_S, 1)
        self.apply(
            WIRE, PASSTHROUGH, document("PeerAuthentication", "default", "istio-system", mtls={"mode": "STRICT"})
        )
        create("Deployment Service", EAST_WEST)

    def name_istiod(self, host: Host) -> None:
        with open(NETNS_ETC / host.ns / "hosts", "a") as hosts:
            hosts.write(f"{self.node.ip4} {ISTIOD}\n")

    def root(self) -> str:
        found = wait_until("Istio has a root", lambda: self.get("cm istio-ca-root-cert -n istio-system"), SLOW_S, 1)
        return str(found["data"]["root-cert.pem"])

    def deploy(self, app: str, ns: str, version: str = "v1", account: str = "") -> None:
        labels = {"app": app, "version": version}
        container = {"name": "echo", "image": "echo", "ports": [{"name": n, "containerPort": t} for n, _, t in PORTS]}
        pod = {
            "metadata": {"labels": labels},
            "spec": {"serviceAccountName": account or app, "containers": [container]},
        }
        ports = [{"name": name, "port": port, "targetPort": name} for name, port, _ in PORTS]
        self.apply(
            head("ServiceAccount", account or app, ns),
            document("Service", app, ns, selector={"app": app}, ports=ports),
            document("Deployment", f"{app}-{version}", ns, replicas=1, template=pod, selector={"matchLabels": labels}),
        )

    # ---- the kubelet ----

    def pod(self, app: str) -> Host:
        return next(host for host, pod in self.pods.values() if pod["metadata"]["labels"]["app"] == app)

    def run_pods(self) -> None:
        """Start and end pods until every Deployment is as it should be."""
        wait_until("the Deployments are ready", self.follow_pods, 3 * SLOW_S, 1)

    def follow_pods(self) -> bool:
        items = self.get("pods,deployments -A")["items"]
        pods = {p["metadata"]["uid"]: p for p in items if p["kind"] == "Pod"}
        for meta in [p["metadata"] for p in pods.values() if "deletionTimestamp" in p["metadata"]]:
            self.sh(f"kubectl delete pod {meta['name']} -n {meta['namespace']} --force")
            del pods[meta["uid"]]
        for uid in set(self.pods) - set(pods):
            for process in list(self.pods.pop(uid)[0].processes):
                process.stop()
        new = [(self.start_pod(pod), pod) for uid, pod in pods.items() if uid not in self.pods]
        for host, pod in new:
            self.report_ready(host, pod["metadata"])
        return not new and all(
            d["status"].get("observedGeneration") == d["metadata"]["generation"]
            and d["status"].get(count, 0) == d["spec"]["replicas"]
            for d in items
            if d["kind"] == "Deployment"
            for count in ("replicas", "updatedReplicas", "readyReplicas")
        )

    def set_status(self, kind: str, meta: Json, **status: Any) -> None:
        command = f"kubectl patch {kind} {meta['name']} -n {meta['namespace']} --subresource status --type merge"
        must(self.sh(f"{command} -p '{json.dumps({'status': status})}'"))

    def start_pod(self, pod: Json) -> Host:
        meta, spec, ns = pod["metadata"], pod["spec"], pod["metadata"]["namespace"]
        host: Host = self.m.host(f"{meta['name'][:8].rstrip('-')}-{self.m.number}")
        self.pods[meta["uid"]] = host, pod
        self.name_istiod(host)
        search = f"search {ns}.svc.cluster.local svc.cluster.local cluster.local"
        (NETNS_ETC / host.ns / "resolv.conf").write_text(f"nameserver {NAMESERVER}\n{search}\noptions ndots:5\n")
        for block in ("10.96.0.0/16", "240.240.0.0/16"):  # of Services and of ServiceEntries
            mesh.ip("-n", host.ns, "route", "add", block, "dev", "eth0")
        mesh.ip("-n", host.ns, "-6", "address", "flush", "dev", "eth0")
        binding = {**head("Binding", meta["name"], ns), "target": {"kind": "Node", "name": "node"}}
        must(self.sh("kubectl create -f -", text_of(binding)))
        self.set_status("pod", meta, phase="Running", podIP=host.ip4, podIPs=[{"ip": host.ip4}])
        fields = {
            "metadata.name": meta["name"],
            "metadata.namespace": ns,
            "spec.serviceAccountName": spec["serviceAccountName"],
            "status.podIP": host.ip4,
            "status.hostIP": self.node.ip4,
        }
        for container in spec.get("initContainers", []) + spec["containers"]:
            env = dict(NO_CLOUD)
            for e in container.get("env", []):
                if value := e.get("value") or fields.get(e.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")):
                    env[e["name"]] = value
            argv = [str(istio("pilot-agent")), *(a.replace("$(POD_NAMESPACE)", ns) for a in container.get("args", []))]
            if container["name"] == "istio-init":
                must(host.run(*argv, env=env, seconds=SLOW_S))
            elif container["name"] == "istio-proxy":
                self.start_proxy(host, pod, argv, env)
            else:
                start_echo(host, meta["labels"]["version"])
        return host

    def start_proxy(self, host: Host, pod: Json, argv: list[str], env: dict[str, str]) -> None:
        meta, account = pod["metadata"], pod["spec"]["serviceAccountName"]
        token = self.sh(f"kubectl create token {account} -n {meta['namespace']} --audience istio-ca --duration 12h")
        files = {
            "var/run/secrets/istio/root-cert.pem": self.root(),
            "var/run/secrets/tokens/istio-token": must(token),
            "etc/istio/pod/labels": "".join(f'{key}="{value}"\n' for key, value in meta["labels"].items()),
            "etc/istio/proxy/.keep": "",
            "proxy.log": "",
        }
        for path, content in files.items():
            (host.dir / path).parent.mkdir(parents=True, exist_ok=True)
            (host.dir / path).write_text(content)
        must(host.run("chown", "-R", f"{PROXY_USER}:{PROXY_USER}", host.dir))
        paths = {"binaryPath": str(envoy()), "proxyBootstrapTemplatePath": str(istio("envoy_bootstrap.json"))}
        env["PROXY_CONFIG"] = json.dumps(
            {**json.loads(env["PROXY_CONFIG"]), **paths, "terminationDrainDuration": "0.1s"}
        )
        as_user = "setpriv", f"--reuid={PROXY_USER}", f"--regid={PROXY_USER}", "--clear-groups"
        group = host.start("proxy", *as_user, *argv, env=env).pid
        self.m.cleanups.append(lambda: end_group(group))

    def report_ready(self, host: Host, meta: Json) -> None:
        url = f"http://{host.ip4}:15021/healthz/ready"
        wait_until(f"the proxy of {host.name} is ready", lambda: self.node.http(url).status == 200, SLOW_S, 0.5)
        self.set_status("pod", meta, conditions=[{"type": "Ready", "status": "True"}])
        if meta["labels"]["app"] == EAST_WEST:
            self.set_status("service", {**meta, "name": EAST_WEST}, loadBalancer={"ingress": [{"ip": host.ip4}]})
