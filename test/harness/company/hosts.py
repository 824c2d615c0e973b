"""Sets the company up, and keeps the state that its operations share."""

import collections
import contextlib
import dataclasses
import json
import random
import re
import subprocess
import time
from collections.abc import Collection, Sequence
from typing import Any

from cluster import Cluster
from mesh import APPS, Failed, Host, Process, ask, wait_until
from runtimes import Site
from servers import Server

from . import documents, envoys, layout
from .layout import BACKENDS, BLOG, CONSUL, PORTS, REPLICATED, SITE, SOLOS, USERS
from .verdict import LISTENER_KINDS, Verdict

PATIENCE = 90
EXIT_TIMEOUT = 8
SERVER_SETTINGS = {"leaf_lifetime": "5m", "keep_revisions": 50, "service_jwt_issuer": "https://id.example.com/a"}
JWT = {"jwt.vault": "vault"}
BILLING_UNIT = f"""[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=sh -c 'sleep 1; exec busybox httpd -f -p {PORTS["billing"]} -h /srv/billing'
"""


class ServerFailed(Failed):
    """A server did not do what it was asked."""


@dataclasses.dataclass(frozen=True)
class Fault:
    """What the operations have to know of a fault. The default is that there is none."""

    host: str = ""
    is_server: bool = False
    stops_agent: bool = False
    fills_disk: bool = False

    @property
    def delays_changes(self) -> bool:
        return self.is_server or self.stops_agent


def run_weft(host: Host, *argv: object, codes: Collection[int] = (0,), text: str = "") -> subprocess.CompletedProcess:
    done = host.weft(*argv, seconds=4 * PATIENCE, text=text)
    transcript = f"{host.name}# weft {' '.join(map(str, argv))}: exit {done.returncode}\n{done.stdout}{done.stderr}"
    with open(host.mesh.dir / "commands.txt", "a") as log:
        print(time.strftime("%T", time.gmtime()), transcript, file=log)
    if done.returncode not in codes:
        raise Failed(transcript[:3000])
    return done


def weft(host: Host, *argv: object, **more: Any) -> str:
    return run_weft(host, *argv, **more).stdout


def mount_disk(host: Host, megabytes: int) -> Host:
    """Give it a file system of its own, which a fault can fill."""
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m,mode=755", "none", host.state], check=True)
    host.mesh.cleanups.append(lambda: subprocess.run(["umount", "-l", host.state]))
    return host


def start_server(server: Server) -> Server:
    server.start(ready=False)
    wait_until(f"{server.name} is ready", lambda: server.api("GET", "/readyz")[0] == 200, PATIENCE, 0.2)
    return server


def container_command(service: str) -> str:
    labels = f"--label weft.service={service}:8080 --label weft.protocol=http --label weft.check_timeout=10s"
    return f"docker run -d --name {service} --hostname {service} {labels} box serve"


def put_consul(host: Host, path: str, body: dict | None = None) -> None:
    answer = host.http(f"{CONSUL}/agent/service/{path}", "PUT", body=body and json.dumps(body))
    if answer.status != 200:
        raise Failed(f"{host.name}: PUT {path}: {answer}")


def register_job(host: Host, job_id: str, name: str, port: int) -> None:
    check = {"HTTP": f"http://{host.ip4}:{port}/", "Interval": "2s", "Timeout": "10s"}
    put_consul(host, "register", {"ID": job_id, "Name": name, "Address": host.ip4, "Port": port, "Check": check})


def wait_checks(host: Host, state: str, names: Collection[str] = PORTS) -> None:
    def have_state() -> bool:
        checked = [s for s in host.status()["services"] if s["name"] in names and "health" in s]
        return all(s["health"]["state"] == state for s in checked)

    wait_until(f"the services of {host.name} are {state}", have_state, PATIENCE, 0.2)


def wait_healthy(host: Host) -> None:
    """Until its services pass their checks, and their callers know."""
    wait_checks(host, "healthy")
    host.settle(PATIENCE)


class CompanyServers(Cluster):
    """One server on SQLite, or several on their own etcd."""

    def __init__(self, mesh: Site, count: int) -> None:
        self.mesh = mesh
        first = self.machine()
        flags = ["--cluster"] if count > 1 else []
        weft(first.host, "server", "init", "--advertise", first.address, "--name", first.name, *flags)
        ini = first.host.config / "server.ini"
        others = re.sub(rf"(?m)^({'|'.join(SERVER_SETTINGS)}) =.*\n", "", ini.read_text())
        ini.write_text(others + "".join(f"{key} = {value}\n" for key, value in SERVER_SETTINGS.items()))
        self.all = [start_server(first).use()]
        for _ in range(count - 1):
            self.add()

    def machine(self) -> Server:
        host = mount_disk(self.mesh.host(f"s{len(self.mesh.hosts) + 1}"), 2000)
        host.env.update(ETCD_ELECTION_TIMEOUT="3000", ETCD_HEARTBEAT_INTERVAL="300")  # all hosts share the processors
        return Server(self.mesh, host)


class Application:
    """test/apps/company_server.js on one host."""

    def __init__(self, host: Host) -> None:
        self.host, self.socket = host, host.dir / "app.sock"
        self.protocols: dict[int, str] = {}  # of the open ports
        self.start()

    def start(self) -> None:
        self.socket.unlink(missing_ok=True)
        address = ["127.0.0.1"] if self.host.name in layout.ENVOYS else []
        self.process = self.host.start("app", "node", APPS / "company_server.js", self.host.name, self.socket, *address)
        wait_until(f"the application of {self.host.name} runs", lambda: self.order("requests/0"), PATIENCE, 0.1)
        for port, protocol in self.protocols.items():
            self.open(port, protocol)

    def order(self, path: str) -> str:
        return ask(self.socket, "GET", f"/{path}")[1]

    def open(self, port: int, protocol: str = "http") -> None:
        self.protocols[port] = protocol
        self.order(f"open/{port}/{protocol}")

    def close(self, port: int) -> None:
        del self.protocols[port]
        self.order(f"close/{port}")

    def restart_command(self, ports: Collection[int]) -> list[str]:
        return ["curl", "-fsS", "--unix-socket", str(self.socket), *(f"http://app/restart/{port}" for port in ports)]


class Company:
    def __init__(self, mesh: envoys.SiteWithEnvoys, seed: int, server_count: int, has_envoys: bool) -> None:
        self.has_envoys = has_envoys
        self.varied = documents.VARIED_WITH_ENVOYS if has_envoys else documents.VARIED
        self.mesh, self.random, self.verdict = mesh, random.Random(seed), Verdict()
        self.fault = Fault()
        self.out_of_use = ""  # a host that is drained or fails its checks
        self.way_back = contextlib.ExitStack()  # closing it brings that host back
        self.declared: dict[str, dict[str, dict]] = collections.defaultdict(dict)  # services.d by host and file
        self.extras: set[str] = set()
        self.job_ids: dict[tuple[str, str], str] = {}  # by host and service
        self.revisions: list[int] = []
        self.replaced: list[Process] = []  # agents that finish their connections
        self.box_kills = 0
        self.servers = CompanyServers(mesh, server_count)
        self._set_up_hosts()
        if has_envoys:
            self._set_up_envoys()
        self._set_up_box()
        self._set_up_documents()

    # ---- setting up ----

    def _set_up_hosts(self) -> None:
        m = self.mesh
        for name in (*layout.PLAIN_AGENTS, "temp"):
            host = mount_disk(m.host(name), 32)
            host.settings(
                access_log=host.access_log, consul_api=f"127.0.0.1:{layout.CONSUL_PORT}", consul_domain="consul"
            )
        m.host("outside")
        self.apps = {name: Application(m[name]) for name in (*BACKENDS, "temp", "outside")}
        for port in (8080, layout.COLLECTOR_PORT):
            self.apps["outside"].open(port)
        self._set_up_backends()
        for user, keys in (("intern", {}), ("guest", {}), ("shop", {"workload_api": "true", **JWT})):
            m["shop"].service(user, None, run_as=USERS[user], **keys)
        m["shop"].join(services="default/*")
        m["edge"].service("edge", None, kind="gateway", label_istio="ingressgateway")
        m["edge"].join(services="edge", labels="istio=ingressgateway")

    def _set_up_backends(self) -> None:
        """Each version of web is on two hosts, so one host can be out of use."""
        m, web = self.mesh, {"check": "http /healthz", "run_as": USERS["web"], **JWT}
        for name, version in (("a1", "v1"), ("a2", "v2"), ("a3", "v1"), ("temp", "v1")):
            self.declare(m[name], "web", version=version, **web)
        self.declare(m["a3"], "web.second", port=layout.SECOND_WEB_PORT, instance="second", version="v2", **web)
        self.declare(m["a3"], "solo-file")
        for name in BACKENDS:
            self.declare(m[name], "api", protocol="http2")
            self.declare(m[name], "orders", protocol="grpc", check="grpc")
            self.declare(m[name], "db", protocol="tcp")
            self.apps[name].open(PORTS[SOLOS[name]])
            m[name].join(services="default/*")
        keys = (f"port={PORTS['solo-added']}", "check=http /", "check_timeout=10s")
        weft(m["a1"], "service", "add", "solo-added", *keys)
        register_job(m["a2"], "solo", "solo-job", PORTS["solo-job"])

    def _set_up_envoys(self) -> None:
        m = self.mesh
        for name in ("e1", "till"):
            self.apps[name] = Application(m.host(name))
            envoys.describe_services(m[name])
            for service in envoys.services_of(name):
                self.apps[name].open(PORTS[service], envoys.PROTOCOLS[service])
            m[name].join(services="default/*", start=False)
        envoys.describe_calls(m["till"])
        m.host("edge2").service("edge", None, kind="gateway", label_istio="ingressgateway")
        m["edge2"].join(services="edge", labels="istio=ingressgateway", start=False)
        for name in layout.ENVOYS:
            envoys.start(m[name])

    def _set_up_box(self) -> None:
        box = self.box = self.mesh.guest("box")
        box.start_docker()
        box.path("/etc/systemd/system/billing.service").write_text(BILLING_UNIT)
        box.must("mkdir /srv/billing && echo billing >/srv/billing/index.html && systemctl start billing")
        box.must(container_command("stock"))
        box.container("docker", "clerk", "--label weft.service=clerk")
        self.declare(box, "billing", unit="billing.service")
        box.settings(access_log=box.access_log, container_services="stock, clerk, batch").join(services="default/*")

    def _set_up_documents(self) -> None:
        permanent = documents.permanent(self.mesh["outside"].ip4, self.has_envoys)
        self.apply(*permanent, *(make(self.random) for make in self.varied))
        self.renew_site_certificate()
        self.ctl("publish", SITE, "--to", "web", "--credential", "www")
        self.revisions = [self.mesh.revision()]
        for host in self.mesh.agents():
            wait_healthy(host)
        self.mesh.wait_synced(PATIENCE)
        self.read_switches()

    # ---- at a server ----

    def usable_servers(self) -> list[Server]:
        return [server for server in self.servers if server.name != self.fault.host]

    def ctl(self, *argv: object, **more: Any) -> str:
        began = time.time()
        try:
            done = run_weft(self.mesh.control, *argv, **more)
        except Failed as e:
            raise ServerFailed(e) from None
        if "drains the listeners" in done.stderr and "--dry-run" not in argv:
            self.verdict.add_new_listeners(began, self.fault.delays_changes)
        return done.stdout

    def get(self, target: str) -> dict:
        status, answer = self.mesh.api("GET", target)
        if status != 200:
            raise ServerFailed(f"GET {target}: {status} {answer}")
        return answer

    def change(self, *argv: object, text: str = "") -> None:
        """Run a command that waits for the hosts. It may give up on one that is cut off."""
        if self.fault.delays_changes:
            self.ctl(*argv, "--timeout", "5s", text=text, codes=(0, EXIT_TIMEOUT))
        else:
            self.ctl(*argv, "--timeout", f"{PATIENCE}s", text=text)

    def apply(self, *changed: dict) -> None:
        with contextlib.ExitStack() as stack:
            if any(document["kind"] in LISTENER_KINDS for document in changed):
                stack.enter_context(self.verdict.replacing_listeners(self.fault.delays_changes))
            self.change("apply", "-f", "-", "--wait", text="\n---\n".join(map(json.dumps, changed)))
        self.revisions.append(self.get("/v1/status")["revision"])

    def renew_site_certificate(self) -> None:
        self.mesh.control.run(
            f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={SITE} "
            f"-addext subjectAltName=DNS:{SITE},DNS:{BLOG} -keyout www.key -out www.crt"
        ).check_returncode()
        self.ctl("credential", "create", "www", "--cert", "www.crt", "--key", "www.key")

    def switches(self) -> dict[str, bool]:
        """Their states according to the documents."""
        policies = {p["metadata"]["name"]: p["spec"] for p in self.get("/v1/authorizationpolicy")["items"]}
        states = {f"guest-{app}": "guest" in json.dumps(policies[app]) for app in REPLICATED}
        return states | {"blog": BLOG in json.dumps(self.get("/v1/gateway"))}

    def read_switches(self) -> None:
        """From now on, calls must agree with the documents."""
        now = time.time()
        for name, state in self.switches().items():
            self.verdict.set_switch(name, state, now)

    # ---- on a host ----

    def pick(self, names: Sequence[str], needs_disk: bool = False) -> Host:
        """One that the fault leaves usable."""
        unusable = self.fault.host if needs_disk or not self.fault.fills_disk else ""
        return self.mesh[self.random.choice([name for name in names if name != unusable])]

    def declare(self, host: Host, file: str, **changes: object) -> None:
        """Write or edit a file of services.d, and let the application listen. None removes a key."""
        name = file.split(".")[0]
        usual = {"name": name, "port": PORTS[name], "service_port": PORTS[name], "protocol": "http"}
        keys = self.declared[host.name].setdefault(file, usual)
        keys.update(changes)
        keys["check_timeout"] = keys.get("check") and "10s"
        if host.name in self.apps:
            self.apps[host.name].open(keys["port"], keys["protocol"])
        host.service(file=file, **{key: value for key, value in keys.items() if value is not None})

    def take_agents(self, host: Host) -> list[Process]:
        """Return all its agents, for the caller to end."""
        processes = [host.agent, *(p for p in self.replaced if p.host is host)]
        self.replaced, host.agent = [p for p in self.replaced if p.host is not host], None
        return processes


def stop(*processes: Process) -> None:
    for process in processes:
        if code := process.stop(seconds=PATIENCE):
            raise Failed(f"the {process.name} of {process.host.name} ended with {code}")
