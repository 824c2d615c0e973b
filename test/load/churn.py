"""An autoscaling group under calls: real agents in network namespaces, which join by an IdentityProvider under one
host name and are replaced, the oldest first. It prints the calls that failed, and the server's size each minute.

    MACHINES=200 REPLACED=20 MINUTES=10 make churn
"""

import collections
import concurrent.futures
import http.server
import json
import os
import pathlib
import select
import sqlite3
import statistics
import sys
import threading
import time
from typing import Any

TOP = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TOP / "test/harness")]

from jwt import Issuer  # noqa: E402
from light import memory_mb  # noqa: E402
from mesh import Failed, Host, Mesh, binary, ip, require  # noqa: E402

MACHINES = int(os.environ.get("MACHINES", 200))
REPLACED = int(os.environ.get("REPLACED", 20))  # in a minute
MINUTES = int(os.environ.get("MINUTES", 10))
CALLS_A_SECOND = 50
URL = "http://web:8080/"


class Page(http.server.BaseHTTPRequestHandler):
    timeout = 1

    def do_GET(self) -> None:
        self.send_response_only(200)
        self.send_header("content-length", "0")
        self.send_header("connection", "close")
        self.end_headers()


class Program(http.server.HTTPServer):
    """It stops without serving the connections that wait."""

    is_stopping = False

    def run(self) -> None:
        while not self.is_stopping:
            if select.select([self], [], [], 0.5)[0]:
                self.handle_request()
        self.server_close()


class Group:
    def __init__(self, mesh: Mesh) -> None:
        self.mesh, self.issuer = mesh, Issuer(mesh.dir, "platform")
        self.numbers = collections.deque(range(20, 250))  # of free addresses
        self.machines: collections.deque[tuple[Host, int, Program, threading.Thread]] = collections.deque()
        self.started = 0
        rule = {"when": [{"claim": ["sub"], "values": ["ann"]}], "machineClaim": ["machine"], "services": ["web"]}
        spec: dict[str, Any] = {"issuer": "platform", "audience": "weft", "jwks": json.dumps(self.issuer.jwks)}
        spec["hosts"] = [{**rule, "removeAfter": "1m"}]
        metadata = {"name": "platform", "namespace": "istio-system"}
        mesh.apply(
            json.dumps({"apiVersion": "weft/v1", "kind": "IdentityProvider", "metadata": metadata, "spec": spec})
        )
        self.address = mesh.control.weft("address").stdout.strip()

    def start(self) -> None:
        self.started += 1
        name, number = f"m{self.started}", self.numbers.popleft()
        host = self.mesh.hosts[name] = Host(self.mesh, name, number)
        host.service("web", 8080, protocol="http").settings(workers=1)
        servers: list[Program] = []
        listens = threading.Event()

        def serve() -> None:
            host.enter()
            servers.append(Program(("", 8080), Page))
            listens.set()
            servers[0].run()

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        listens.wait()
        join = ["join", self.address, "--provider", "platform", "--id-token-file", "-"]
        line = 'hostname web && exec "$@"'
        token = self.issuer.token(aud="weft", machine=name)
        done = host.run("unshare", "--uts", "sh", "-c", line, "sh", binary(), *join, text=token)
        if done.returncode:
            raise Failed(f"{name}: {done.stdout}{done.stderr}")
        host.start_agent()
        self.machines.append((host, number, servers[0], thread))

    def stop(self, host: Host, number: int, server: Program, thread: threading.Thread) -> None:
        """In the order of a shutdown: weft-drain.service, the program, the agent, the network."""
        done = host.weft("drain", "--all", "--shutdown", "--deadline", "10s")
        if done.returncode:
            raise Failed(f"{host.name}: {done.stdout}{done.stderr}")
        server.is_stopping = True
        thread.join()
        host.agent.stop()
        ip("-n", self.mesh.lan.ns, "link", "del", host.name)
        self.numbers.append(number)


def call(client: Host, results: collections.Counter[str], end: threading.Event) -> None:
    while not end.wait(1 / CALLS_A_SECOND):
        answer = client.http(URL)
        results["good" if answer.status == 200 else f"{answer.status} {answer.body[:120]}"] += 1


def print_size(mesh: Mesh, minute: int, results: collections.Counter[str]) -> None:
    path = next(mesh.control.state.rglob("*.db"))
    with sqlite3.connect(f"file:{path}?mode=ro", uri=True) as db:
        rows = collections.Counter(bytes(key).split(b"/")[1].decode() for (key,) in db.execute("select key from kv"))
        size = db.execute("select page_count * page_size from pragma_page_count, pragma_page_size").fetchone()[0]
    hosts = len(mesh.api("GET", "/v1/hosts")[1]["items"])
    print(
        f"minute {minute}: {hosts} hosts, memory {memory_mb(mesh.server_process.pid):.1f} MB, "
        f"store {size / 1e6:.2f} MB, calls {results['good']} good and "
        f"{results.total() - results['good']} failed, rows {dict(rows.most_common(5))}",
        flush=True,
    )


def main() -> int:
    require()
    results: collections.Counter[str] = collections.Counter()
    end = threading.Event()
    with Mesh() as mesh:
        mesh.server()
        client, group = mesh.host("client").join(), Group(mesh)
        for _ in range(MACHINES):
            group.start()
        mesh.wait_service(client, URL)
        caller = threading.Thread(target=call, args=(client, results, end), daemon=True)
        caller.start()
        began = time.monotonic()
        print_size(mesh, 0, results)
        pool, stops, starts = concurrent.futures.ThreadPoolExecutor(REPLACED), [], []
        for n in range(1, MINUTES * REPLACED + 1):
            stops.append(pool.submit(group.stop, *group.machines.popleft()))  # a group does not wait for it
            starting = time.monotonic()
            group.start()
            starts.append(time.monotonic() - starting)
            time.sleep(max(0.0, began + n * 60 / REPLACED - time.monotonic()))
            if n % REPLACED == 0:
                print_size(mesh, n // REPLACED, results)
        for stop in stops:
            stop.result()
        print(f"a machine starts in {statistics.median(starts):.2f} s, and in {max(starts):.2f} s at most")
        end.set()
        caller.join()
        print(f"{time.monotonic() - began:.0f} s", dict(results), mesh.control.weft("status").stdout[:1500], sep="\n")
    return int(results.total() > results["good"])


if __name__ == "__main__":
    sys.exit(main())
