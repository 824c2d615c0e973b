#!/usr/bin/python3
"""Ten times the documents may cost at most twenty times as much. Run as root: growth.py [--scale N] [SHAPE...].

Each shape is a kind of configuration that can be large. It runs at two sizes, each on a new mesh with a server, a
gateway and a host with a service. Four steps are measured in CPU time:

    dry run   of all documents, and then of a change to all of them; the server
    apply     of all documents; the server
    restart   of the server, until it is ready and the agents are in sync; the server
    agents    the apply, and then one unrelated change; both agents

The memory is the peak of the server, and of the larger agent. A ratio compares the whole cost at the two sizes, with
what an empty mesh costs, so it can be below ten. The exit status is 1 if a ratio is over twenty.
"""

import argparse
import pathlib
import re
import resource
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "harness"))

from growth_shapes import SHAPES, WEB, Shape, document  # noqa: E402
from mesh import Failed, Mesh, Process  # noqa: E402

FACTOR, RATIO_MAX = 10, 20
MEMORY_BYTES = 2 << 30  # of each process
PATIENCE_SECONDS = 300
COLUMNS = ("Dry run", "Apply", "Restart", "Agents", "Server's memory", "Agent's memory")


def cpu_ms(*processes: Process) -> float:
    """Of all their threads. The number is that of clock_getcpuclockid(3)."""
    return sum(time.clock_gettime(~p.pid << 3 | 2) for p in processes) * 1000


def peak_mb(process: Process) -> float:
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


def rest(m: Mesh) -> None:
    """Until the daemons have finished their work."""
    daemons = [m.server_process, *(host.agent for host in m.agents())]
    m.wait_synced(PATIENCE_SECONDS)
    for host in m.agents():
        host.settle(PATIENCE_SECONDS)
    before = 0.0
    while cpu_ms(*daemons) - before > 10:
        before = cpu_ms(*daemons)
        time.sleep(0.3)


def server_cost(m: Mesh, documents: str, *flags: str) -> float:
    (m.control.dir / "shape.yaml").write_text(documents)
    before = cpu_ms(m.server_process)
    done = m.control.weft("apply", "-f", "shape.yaml", *flags, seconds=PATIENCE_SECONDS)
    if done.returncode:
        raise Failed(f"weft apply {' '.join(flags)}: {done.stdout[-500:]}{done.stderr[-500:]}")
    rest(m)
    return cpu_ms(m.server_process) - before


def credential(folder: pathlib.Path) -> str:
    certificate, key = folder / "site.crt", folder / "site.key"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=sites"
    names = ["-addext", "subjectAltName=DNS:*.example.test"]
    subprocess.run([*command.split(), *names, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return document("Credential", "own", {"certificate": certificate.read_text(), "privateKey": key.read_text()})


def measure(shape: Shape, size: int) -> list[float]:
    """The values of COLUMNS, in ms and MB."""
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http").join()
        edge = m.host("edge").service("edge", 0, kind="gateway").join(services="edge")
        agents = (web.agent, edge.agent)
        secured = document("PeerAuthentication", "web", {"selector": WEB, "mtls": {"mode": "STRICT"}})
        m.apply(credential(m.dir) + secured)  # a restricted site needs a closed backend
        rest(m)
        dry_run = server_cost(m, shape.documents(size, 0), "--dry-run")
        before = cpu_ms(*agents)
        apply = server_cost(m, shape.documents(size, 0))
        server_cost(m, document("PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}}))
        agent = cpu_ms(*agents) - before
        dry_run += server_cost(m, shape.documents(size, 1), "--dry-run")
        memory = peak_mb(m.server_process)
        m.server_process.stop()
        m.start_server()
        rest(m)
        if len(m.agents()) < len(agents):
            raise Failed("an agent has ended")
        memory = max(memory, peak_mb(m.server_process))
        return [dry_run, apply, cpu_ms(m.server_process), agent, memory, max(map(peak_mb, agents))]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shapes", nargs="*", metavar="SHAPE", help=", ".join(SHAPES))
    parser.add_argument("--scale", type=float, default=1, help="multiplies all sizes")
    parser.add_argument("--values", action="store_true", help="prints the measured ms and MB to stderr")
    args = parser.parse_args()
    if unknown := set(args.shapes) - set(SHAPES):
        parser.error(f"there is no shape {', '.join(sorted(unknown))}")
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
    print(f"| Documents | Sizes | {' | '.join(COLUMNS)} |\n|---|--:|{'--:|' * len(COLUMNS)}", flush=True)
    worst = 0.0
    for name in args.shapes or SHAPES:
        shape = SHAPES[name]
        size = max(1, round(shape.size * args.scale))
        small, large = measure(shape, size), measure(shape, FACTOR * size)
        ratios = [b / a for a, b in zip(small, large)]
        cells = [f"**{r:.0f}×**" if r > RATIO_MAX else f"{r:.1f}×" for r in ratios]
        print(f"| {shape.title} | {size:,} and {FACTOR * size:,} | {' | '.join(cells)} |", flush=True)
        if args.values:
            print(name, *([round(v) for v in values] for values in (small, large)), file=sys.stderr, flush=True)
        worst = max(worst, *ratios)
    return int(worst > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
