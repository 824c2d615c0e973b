"""The server's CPU time for a request about one site, with 400 and with 4,000 sites.

Each site has allowed addresses, a rate limit and a backend outside the mesh. The gateway is stopped, so
nothing is pushed. A change still makes the server bring its catalog up to date, which the row
"plain apply" shows for a document that belongs to no site.

Run as root: python3 test/bench/site_requests.py
"""

import json
import pathlib
import sys
import time
from collections.abc import Callable

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "harness"))

from mesh import Mesh  # noqa: E402
from sites import must, self_signed  # noqa: E402

REPEATS = 20
SETTLE_SECONDS = 0.1  # a publication follows a change after 50 ms
SITE = "/v1/sites/s0.own.test"
BODY = {"to": "localhost:8000", "credential": "own", "allow": ["192.0.2.0/24"], "rateLimit": "100/s"}


def cpu_ms(pid: int) -> float:
    """Of the whole process, with the threads that have ended."""
    return time.clock_gettime(~pid << 3 | 2) * 1000


def good(m: Mesh, method: str, path: str, body: object = None) -> None:
    status, response = m.api(method, path, body)
    assert status == 200, response


def copy_site(m: Mesh, numbers: range) -> None:
    items = m.api("GET", "/v1/all?labelSelector=weft/site%3Ds0.own.test")[1]["items"]
    for item in items:
        del item["metadata"]["resourceVersion"], item["metadata"]["creationTimestamp"]
    text = "".join(f"---\n{json.dumps(item)}\n" for item in items)
    for first in range(0, len(numbers), 400):
        copies = (text.replace("s0.own", f"s{n}.own").replace("s0-own", f"s{n}-own") for n in numbers[first:][:400])
        good(m, "POST", "/v1/apply", "".join(copies))


def measure(m: Mesh) -> dict[str, float]:
    def plain(i: int) -> str:
        spec = {"hosts": ["plain.test"], "http": [{"timeout": f"{i + 1}s", "route": [{"destination": {"host": "a"}}]}]}
        kind = {"apiVersion": "networking.istio.io/v1", "kind": "VirtualService"}
        return json.dumps({**kind, "metadata": {"name": "plain"}, "spec": spec})

    requests: dict[str, Callable[[int], None]] = {
        "read": lambda i: good(m, "GET", SITE),
        "dry run of a change": lambda i: good(m, "PUT", f"{SITE}?dryRun", {"hosts": ["more.own.test"]}),
        "dry run of a new site": lambda i: good(m, "PUT", "/v1/sites/new.own.test?dryRun", BODY),
        "dry run of a removal": lambda i: good(m, "DELETE", f"{SITE}?dryRun"),
        "change": lambda i: good(m, "PUT", SITE, {"header": [f"x-n: {i}"]}),
        "plain apply": lambda i: good(m, "POST", "/v1/apply", plain(i)),
    }
    costs, pid = {}, m.server_process.popen.pid
    for name, request in requests.items():
        time.sleep(10 * SETTLE_SECONDS)
        before = cpu_ms(pid)
        for i in range(REPEATS):
            request(i)
            time.sleep(SETTLE_SECONDS)
        costs[name] = (cpu_ms(pid) - before) / REPEATS
    return costs


def main() -> None:
    with Mesh() as m:
        m.server()
        edge = m.host("edge").service("edge", None, kind="gateway", label_istio="edge").join()
        self_signed(m.control, "own", "*.own.test")
        must(m.control.weft("credential", "create", "own", "--cert", "own.pem", "--key", "own.key"))
        good(m, "PUT", SITE, BODY)
        edge.agent.stop()
        copy_site(m, range(1, 400))
        few = measure(m)
        copy_site(m, range(400, 4000))
        for name, cost in measure(m).items():
            print(f"{name:24}{few[name]:7.2f} ms{cost:7.2f} ms{cost / few[name]:6.1f}x")


if __name__ == "__main__":
    main()
