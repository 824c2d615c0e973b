"""An agent that knows many services and calls a few: its memory, and its CPU for each change.

    known.py [SERVICES [CALLED]]        1000 and 20; after `make load`, which builds the light agents

Each service has a host of its own, which is a light agent (test/load/agents.c). PSS is that of the agent's main process
after a few seconds of rest.
"""

import os
import pathlib
import re
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from mesh import ROOT, Mesh, wait_until  # noqa: E402

CHANGES = 10
REST = 7  # seconds until a change is in force and saved, and memory given back


def rule(i, seconds):
    return f"""apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: changing, namespace: default}}
spec:
  hosts: [load-{i}]
  http: [{{timeout: {seconds}s, route: [{{destination: {{host: load-{i}}}}}]}}]
"""


def pss(pid):
    rollup = pathlib.Path(f"/proc/{pid}/smaps_rollup").read_text()
    return int(re.search(r"^Pss:\s+(\d+)", rollup, re.M)[1])


def processes(pid):
    yield pid
    for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
        for child in (task / "children").read_text().split():
            yield from processes(int(child))


def cpu_ms(pid):
    tasks = pathlib.Path(f"/proc/{pid}/task").iterdir()
    return sum(int((t / "schedstat").read_text().split()[0]) for t in tasks) / 1e6


def measure(pid, title, change):
    """ms of CPU for each change(k), without what the agent does anyway."""
    change(CHANGES)
    time.sleep(REST)
    before = cpu_ms(pid)
    time.sleep(5)
    idle = (cpu_ms(pid) - before) / 5
    before, began = cpu_ms(pid), time.monotonic()
    for k in range(CHANGES):
        change(k)
        time.sleep(0.5)
    print(f"{title}: {(cpu_ms(pid) - before - idle * (time.monotonic() - began)) / CHANGES:.1f} ms of CPU", flush=True)


def main(known, called):
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080).join()
        pid = max(processes(web.agent.pid), key=pss)
        time.sleep(REST)
        print(f"1 service: {pss(pid)} KB", flush=True)
        others = m.control.start(
            "agents", ROOT / "build/release/test/load/agents", m.token(uses=known), known, 0, stdin=subprocess.PIPE
        )
        wait_until("all have joined", lambda: "joined" in others.text(), 600)
        time.sleep(REST)
        for i in range(called):
            web.resolve(f"load-{i}")
        time.sleep(REST)
        print(f"{known} services, {called} called: {pss(pid)} KB", flush=True)

        def order(letter):
            return lambda _: os.write(others.popen.stdin.fileno(), letter)

        measure(pid, "a rule of a service that it calls", lambda k: m.apply(rule(0, k + 1), sync=False))
        measure(pid, "an endpoint of that service", order(b"e"))
        measure(pid, "a new service that it does not call", order(b"n"))
        time.sleep(REST)
        print(f"in the end: {pss(pid)} KB", flush=True)


if __name__ == "__main__":
    if os.geteuid() != 0:
        sys.exit("known.py makes network namespaces: run it as root")
    main(*(int(x) for x in (sys.argv[1:] + ["1000", "20"][len(sys.argv) - 1 :])))
