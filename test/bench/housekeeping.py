#!/usr/bin/python3
"""How long look-ups and calls take while the agent does other work. Run it as root.

The control is a host without an agent, which asks the same nameserver and calls the same application at the same time.
"""

import argparse
import json
import os
import pathlib
import select
import socket
import subprocess
import sys
import time
from collections.abc import Callable

HARNESS = pathlib.Path(__file__).resolve().parent.parent / "harness"
sys.path.append(str(HARNESS))  # behind this folder, because both have a sites.py

import sites  # noqa: E402
import usage  # noqa: E402
from mesh import NAMESERVER, PYTHON, Host, Mesh, ip  # noqa: E402

FLOWS = 100000
RULES = 2000
PAUSE_SECONDS = 0.004
SLOW_MS = 5
PORT = 8080
CONTROL_PORT = 8081
AHEAD = ["nice", "-n", "-10"]  # so that the callers do not wait for a CPU themselves
APP = """import selectors, socket, sys
ready = selectors.DefaultSelector()
listener = socket.create_server(("", int(sys.argv[1])))
ready.register(listener, selectors.EVENT_READ)
while True:
    for key, _ in ready.select():
        if key.fileobj is listener:
            ready.register(listener.accept()[0], selectors.EVENT_READ)
        elif key.fileobj.recv(4096):
            key.fileobj.send(b"HTTP/1.1 200 OK\\r\\ncontent-length: 0\\r\\n\\r\\n")
        else:
            ready.unregister(key.fileobj).fileobj.close()
"""


def look_up(name: str) -> None:
    question = b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0\0\1\0\1"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        s.settimeout(5)
        s.sendto(b"\1\1\1\0\0\1\0\0\0\0\0\0" + question, (NAMESERVER, 53))
        s.recv(512)


def probe(name: str, target: str) -> None:
    """Look a name up, or call ADDRESS:PORT, until standard input ends; then print the milliseconds of each."""
    times = []
    kept = socket.create_connection((target.split(":")[0], int(target.split(":")[1]))) if target else None
    while not select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
        began = time.monotonic()
        if kept:
            kept.send(f"GET / HTTP/1.1\r\nhost: {name}\r\n\r\n".encode())
            assert kept.recv(4096).startswith(b"HTTP/1.1 200")
        else:
            look_up(name)
        times.append((time.monotonic() - began) * 1e3)
    print(json.dumps(times[10:]))  # the first calls open connections


def measure(m: Mesh, host: Host, situation: str, work: Callable[[], None]) -> None:
    probes = [
        h.start(
            f"probe{i}", *AHEAD, PYTHON, __file__, "--probe", name, to, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        for i, (h, name, to) in enumerate(
            [
                (host, "web.mesh", ""),
                (m["plain"], "outside.test", ""),
                (host, f"web:{PORT}", f"web:{PORT}"),
                (m["plain"], "web", f"{m['web'].ip4}:{CONTROL_PORT}"),
            ]
        )
    ]
    time.sleep(0.5)
    work()
    cells = []
    for p in probes:
        times = json.loads(p.popen.communicate()[0])
        cells.append(f"{max(times):.1f}, {sum(t >= SLOW_MS for t in times)} of {len(times)}")
    print(f"| {situation} |", " | ".join(cells), "|", flush=True)


def join(m: Mesh, host: Host) -> Host:
    host.settings().join()
    m.wait_service(host, f"http://web:{PORT}/")
    return host


def many_flows(m: Mesh, seconds: int) -> None:
    """The agent reads the table in its first minute, and again when the table fills."""
    host = join(m, m.host("flows"))
    host.run("sysctl", "-w", "net.netfilter.nf_conntrack_udp_timeout=120")
    host.run(PYTHON, "-c", usage.FLOWS, FLOWS).check_returncode()
    host.agent.stop()
    keeps_tracking = "table inet own { chain c { type filter hook input priority 0; ct state invalid counter; }; }"
    host.run("nft", keeps_tracking).check_returncode()
    host.start_agent()
    measure(m, host, f"{FLOWS:,} tracked flows", lambda: time.sleep(seconds))
    host.agent.stop()


def containers(m: Mesh, seconds: int) -> None:
    """Each second a network comes or goes, with its rule, on a host whose firewall judges the calls."""
    host = m.host("docker")
    usage.add_bridges(host, 50)
    for h in (host, m["plain"]):
        usage.add_rules(h, RULES, "nft", "OUTPUT")
        h.run("nft", "insert rule inet bans c ct state established accept").check_returncode()
    join(m, host)

    def work() -> None:
        for i in range(100, 100 + seconds // 2):
            ip("-n", host.ns, "-batch", "-", text=usage.BRIDGE.format(i=i))
            host.run("nft", f"add rule inet bans c ip daddr 172.18.{i}.0/24 accept").check_returncode()
            time.sleep(1)
            ip("-n", host.ns, "-batch", "-", text=f"link delete veth{i}\nlink delete br-{i:012x}\n")
            time.sleep(1)

    measure(m, host, "containers come and go", work)
    m["plain"].run("nft", "flush ruleset").check_returncode()
    host.agent.stop()


def changed_sites(m: Mesh, seconds: int) -> None:
    host = join(m, m.host("edge").service("edge", 0, kind="gateway", label_istio="edge"))
    pair = sites.key_pair(m.dir)
    m.apply("".join(sites.credential(i, pair) + sites.gateway(i) + sites.route(i) for i in range(sites.SITES)))
    time.sleep(5)

    def work() -> None:
        for i in range(seconds // 2):
            m.apply(sites.gateway(i, f"alias{i}.test") if i % 2 else sites.route(i, 2))
            time.sleep(1.5)

    measure(m, host, f"changes among {sites.SITES:,} sites", work)
    host.agent.stop()


SITUATIONS = {"containers": containers, "sites": changed_sites, "flows": many_flows}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=20, help="of each situation")
    parser.add_argument("--probe", nargs=2, help=argparse.SUPPRESS)
    parser.add_argument("situations", nargs="*", default=list(SITUATIONS), help=", ".join(SITUATIONS))
    args = parser.parse_args()
    if args.probe:
        probe(*args.probe)
        return
    with Mesh() as m:
        m.server()
        os.setpriority(os.PRIO_PROCESS, m.server_process.pid, 10)  # it would have a machine of its own
        m.host("plain")
        web = m.host("web")
        for port in (PORT, CONTROL_PORT):
            web.start(f"app{port}", *AHEAD, PYTHON, "-c", APP, port)
        join(m, web.service("web", PORT, protocol="http"))
        print(f"The longest in ms, and how many took {SLOW_MS} ms or more.\n")
        print("| situation | look-ups | control | calls | control |\n|---|---|---|---|---|")
        for name in args.situations:
            SITUATIONS[name](m, args.seconds)


if __name__ == "__main__":
    main()
