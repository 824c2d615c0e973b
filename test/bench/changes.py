"""How long the server takes for a change of 10,000 documents, and how long other requests wait meanwhile.

Run as root: python3 test/bench/changes.py [KIND]. Without a kind, the documents are of four kinds.
"""

import pathlib
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "harness"))

from mesh import Mesh, UnixHTTP  # noqa: E402

COUNT = 10000
DOCUMENTS = """apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{name: s{i}}}
spec:
  hosts: [s{i}.example.com]
  ports: [{{number: 80, name: http, protocol: HTTP}}]
  resolution: STATIC
  endpoints: [{{address: 192.0.2.{variant}, labels: {{version: v1}}}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{name: s{i}}}
spec:
  host: s{i}.example.com
  subsets: [{{name: v1, labels: {{version: v1}}}}, {{name: v2, labels: {{version: "{variant}"}}}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: s{i}}}
spec:
  hosts: [s{i}.example.com]
  http:
  - route: [{{destination: {{host: s{i}.example.com, subset: v1}}}}]
    timeout: {variant}s
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {{name: s{i}}}
spec:
  selector: {{matchLabels: {{app: s{i}}}}}
  rules: [{{to: [{{operation: {{paths: [/v{variant}]}}}}]}}]
---
"""


def schedule(pid: int) -> tuple[float, float]:
    """Seconds that the server's loop has run, and that it has waited for a CPU."""
    ran, waited, _ = pathlib.Path(f"/proc/{pid}/schedstat").read_text().split()
    return int(ran) / 1e9, int(waited) / 1e9


def cpu_seconds(pid: int) -> float:
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / 100


def measure(mesh: Mesh, *argv: str) -> None:
    pid, stalls, is_over = mesh.server_process.pid, [(0.0, 0.0)], threading.Event()

    def probe() -> None:
        connection = UnixHTTP(str(mesh.control.socket))
        while not is_over.wait(0.002):
            start, ran = time.monotonic(), schedule(pid)[0]
            connection.request("GET", "/healthz")
            connection.getresponse().read()
            stalls.append((time.monotonic() - start, schedule(pid)[0] - ran))

    thread = threading.Thread(target=probe)
    thread.start()
    start, cpu = time.monotonic(), cpu_seconds(pid)
    done = mesh.control.weft(*argv)
    took = time.monotonic() - start
    time.sleep(1)  # the publication follows the commit
    mesh.api("GET", "/healthz")
    is_over.set()
    thread.join()
    if done.returncode > 1:
        sys.exit(done.stderr)
    print(
        f"{' '.join(argv):28} {took:5.2f} s, server CPU {cpu_seconds(pid) - cpu:5.2f} s, longest wait "
        f"{max(s[0] for s in stalls) * 1000:4.0f} ms, in CPU time {max(s[1] for s in stalls) * 1000:4.0f} ms"
    )


def main() -> None:
    kinds = [text + "---\n" for text in DOCUMENTS.split("---\n")[:-1] if f"kind: {''.join(sys.argv[1:])}" in text]
    with Mesh() as mesh:
        mesh.server()
        for variant in (1, 2):
            text = "".join("".join(kinds).format(i=i, variant=variant) for i in range(COUNT // len(kinds)))
            (mesh.control.dir / f"{variant}.yaml").write_text(text)
        for command in (
            "apply -f 1.yaml",
            "apply -f 1.yaml",
            "diff -f 2.yaml",
            "apply -f 2.yaml",
            "show 2",
            "rollback 1",
            "get all -o name",
            "rollback 0 --open-access",
        ):
            measure(mesh, *command.split())


if __name__ == "__main__":
    main()
