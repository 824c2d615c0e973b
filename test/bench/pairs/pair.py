"""A client's host and an origin's host, with a proxy on each. They are network namespaces without a route out."""

import contextlib
import dataclasses
import itertools
import math
import os
import signal
import socket
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from mesh import PYTHON, ROOT, Failed, Host, Mesh, Process, wait_until

TOOLS = ROOT / "build/bench"
GRPC = ROOT / "test/bench/grpc_calls.py"
PORTS = {"http": 8080, "tcp": 8081, "h2": 8082, "grpc": 8083}
AS_BYTES = "http", "tcp", "grpc"  # what a proxy can pass on unread; the origin of h2 speaks HTTP/1.1
OWN_PORT = 10000  # added to a service's port, where a proxy has a listener for each
SERVICE = "10.77.0.250"  # in the hosts' own subnet; only the capture makes it answer
PROXY_GROUP = 1337
MARK = "b" * 40  # the origin's bodies consist of this, and gRPC's origin echoes it
# The least that a stateful firewall has.
FIREWALL = "table inet f { chain input { type filter hook input priority 0; ct state established accept; }; }"

Address = tuple[str, int]
# Starts the proxy of a host named "web", "shop" or "stranger". Returns its processes, and the port that it opens last.
Proxy = Callable[[Host], tuple[list[Process], int]]
mesh_numbers = itertools.count()


@dataclasses.dataclass
class Pair:
    caller: Host
    at: dict[str, Address]  # what the client calls, by protocol
    proxies: list[Process]
    origins: list[Process]
    stranger: Callable[[], "Pair"] | None = None  # starts a caller whose identity the policy does not allow
    offset: int = 0  # from a service's port to the one that other hosts call
    longest_pause_s: float = math.inf  # between turns of HTTP

    @property
    def web(self) -> Host:
        host: Host = self.caller.mesh["web"]
        return host


@contextlib.contextmanager
def new_mesh() -> Iterator[Mesh]:
    """Mesh itself has names for only 25 at a time. The processes are killed, since proxies take long to drain."""
    with Mesh(tag=f"{os.getpid()}z-{next(mesh_numbers)}") as mesh:
        yield mesh
        for host in mesh.hosts.values():
            for process in host.processes:
                process.end = signal.SIGKILL


def socket_in(host: Host, family: int = socket.AF_INET, kind: int = socket.SOCK_STREAM) -> socket.socket:
    with ThreadPoolExecutor(1) as thread:
        thread.submit(host.enter).result()
        return thread.submit(socket.socket, family, kind).result()


def call(host: Host, to: Address, protocol: str) -> str:
    """The head and the body of one response, or nothing."""
    words = ["-i", "-m", "10", "-o", "-", "-H", f"Host: {protocol}.default.svc.cluster.local"]
    words += ["--http2-prior-knowledge"] * (protocol in ("h2", "grpc"))
    path = "/bytes/100"
    if protocol == "grpc":
        words += ["-H", "content-type: application/grpc", "-H", "te: trailers", "--data-binary", "@-"]
        path = "/bench.Bench/Echo"
    return str(host.curl(*words, f"http://{to[0]}:{to[1]}{path}", text=f"\0\0\0\0{chr(len(MARK))}{MARK}").stdout)


def is_served(host: Host, to: Address, protocol: str) -> bool:
    return MARK in call(host, to, protocol)


def start_origin(web: Host, protocol: str) -> Process:
    port = PORTS[protocol]
    command = [PYTHON, GRPC, "serve", port] if protocol == "grpc" else [TOOLS / "origin", "-p", port, "-a", "0.0.0.0"]
    process: Process = web.start(f"origin-{protocol}", *command)
    wait_until(f"the origin of {protocol} listens", lambda: web.listens(port))
    return process


def capture(host: Host, target: int | str) -> list[str]:
    """What Istio's rules do, in one rule. Returns the words that exempt a command from it."""
    is_far = host.name == "web"
    hook, match = ("prerouting", "tcp dport != 15008") if is_far else ("output", f"oif != lo skgid != {PROXY_GROUP}")
    chain = f"type nat hook {hook} priority -100; meta l4proto tcp {match} redirect to : {target};"
    host.run("nft", f"table ip capture {{ chain redirects {{ {chain} }}; }}").check_returncode()
    return ["setpriv", f"--regid={PROXY_GROUP}", "--clear-groups"]


def add_rules(rules: str, *hosts: Host) -> None:
    for host in hosts if rules else ():
        host.run("nft", rules).check_returncode()


def start_proxies(proxy: Proxy | None, *hosts: Host) -> list[Process]:
    started = [proxy(host) for host in hosts if proxy]
    for host, (processes, port) in zip(hosts, started):
        wait_until(f"{processes[-1].name} listens", lambda: not processes[-1].alive() or host.listens(port))
        if not processes[-1].alive():
            raise Failed(f"{processes[-1].name} has ended: {processes[-1].text()[-2000:]}")
    return [process for processes, _ in started for process in processes]


def start(proxy: Proxy | None, mesh: Mesh, protocols: Sequence[str], captures: bool = True, rules: str = "") -> Pair:
    """Without capture, the client calls its proxy on loopback. Without a proxy, it calls the origin."""
    web, shop, stranger = (mesh.host(name) for name in ("web", "shop", "stranger"))
    add_rules(rules, web, shop, stranger)
    origins = [start_origin(web, protocol) for protocol in protocols]
    to = web.ip4 if not proxy else SERVICE if captures else "127.0.0.1"
    at = {protocol: (to, PORTS[protocol]) for protocol in protocols}
    pair = Pair(shop, at, start_proxies(proxy, web, shop), origins, offset=0 if captures else OWN_PORT)
    pair.stranger = lambda: Pair(stranger, at, start_proxies(proxy, stranger), origins)
    for protocol in protocols:
        wait_until(f"a call of {protocol} passes", lambda: is_served(shop, at[protocol], protocol))
    return pair


def floor(host: Host) -> tuple[list[Process], int]:
    """src/floor.c, the simplest relay, for the protocols whose messages are small."""
    processes = []
    for port in PORTS["http"], PORTS["grpc"]:
        is_far = host.name == "web"
        own, to = (OWN_PORT + port, ("127.0.0.1", port)) if is_far else (port, (host.mesh["web"].ip4, OWN_PORT + port))
        processes.append(host.start(f"floor-{port}", TOOLS / "floor", own, *to))
    return processes, own
