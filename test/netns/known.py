"""An agent that knows many services and calls a few: its memory, and its CPU for each change of a rule.

    known.py [SERVICES [CALLED]]        1000 and 20

Of the figures, PSS is that of the agent's main process after a few seconds of rest. A change is a VirtualService of a service
that the host calls, or of one that it does not.
"""

import os
import pathlib
import re
import sys
import time

from mesh import Mesh

CHANGES = 10
REST = 3  # seconds until a change is in force, and memory given back


def service(i):
    return f"""apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: s{i}, namespace: default}}
spec:
  hosts: [{name(i)}]
  location: MESH_INTERNAL
  resolution: STATIC
  ports: [{{number: 8080, name: http, protocol: HTTP}}]
  endpoints: [{{address: 10.77.1.{i % 250 + 1}, serviceAccount: s{i}}}]
"""


def name(i):
    return f"s{i}.default.svc.cluster.local"


def rule(i, seconds):
    return f"""apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: changing, namespace: default}}
spec:
  hosts: [{name(i)}]
  http: [{{timeout: {seconds}s, route: [{{destination: {{host: {name(i)}}}}}]}}]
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


def change(m, pid, i):
    """ms of CPU for each change, without what the agent does anyway."""
    before = cpu_ms(pid)
    time.sleep(REST)
    idle = (cpu_ms(pid) - before) / REST
    before, began = cpu_ms(pid), time.monotonic()
    for k in range(CHANGES):
        m.apply(rule(i, k + 1))
        time.sleep(0.4)
    time.sleep(0.5)
    return (cpu_ms(pid) - before - idle * (time.monotonic() - began)) / CHANGES


def main(known, called):
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080).join()
        m["web"].wait_ready()
        pid = max(processes(m["web"].agent.pid), key=pss)
        print(f"1 service: {pss(pid)} KB", flush=True)
        m.apply("---\n".join(service(i) for i in range(known)))
        time.sleep(REST)
        for i in range(called):
            m["web"].resolve(name(i))
        time.sleep(REST)
        print(f"{known} services, {called} called: {pss(pid)} KB", flush=True)
        print(f"a change of one that is called: {change(m, pid, 0):.1f} ms of CPU", flush=True)
        print(f"a change of another one: {change(m, pid, known - 1):.1f} ms of CPU", flush=True)


if __name__ == "__main__":
    if os.geteuid() != 0:
        sys.exit("known.py makes network namespaces: run it as root")
    main(*(int(x) for x in (sys.argv[1:] + ["1000", "20"][len(sys.argv) - 1:])))
