#!/usr/bin/python3
"""What an idle agent uses on a bare host, with 2,000 firewall rules, and with 50 bridges. Run it as root."""

import argparse
import contextlib
import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "harness"))

import usage  # noqa: E402
from mesh import Host, Mesh  # noqa: E402

RULES = 2000
BRIDGES = 50
SETTLE_SECONDS = 70  # the first minute has work of its own
FIREWALLS = {
    "nftables": ["nft", "iptables-legacy"],
    "iptables-nft": ["iptables-nft"],
    "iptables-legacy": ["iptables-legacy"],
}


def start(m: Mesh, capture: str) -> dict[str, Host]:
    """The hosts of one backend by their descriptions, the bare one first."""
    m.server()
    hosts = {"bare": m.host("bare"), f"{BRIDGES} bridges": m.host("bridges")}
    usage.add_bridges(m["bridges"], BRIDGES)
    for i, program in enumerate(FIREWALLS[capture]):
        hosts[f"{RULES:,} rules of {program}"] = m.host(f"rules{i}")
        usage.add_rules(m[f"rules{i}"], RULES, program)
    for h in hosts.values():
        usage.use_own_lock(h).service(h.name, 8080).settings().join()
    return hosts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=300, help="of the measurement")
    parser.add_argument("--threads", action="store_true", help="also print the wakeups of each thread")
    parser.add_argument("captures", nargs="*", default=list(FIREWALLS), help=", ".join(FIREWALLS))
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        pids = {
            (capture, name): h.agent.pid
            for capture in args.captures
            for name, h in start(stack.enter_context(Mesh(capture=capture)), capture).items()
        }
        time.sleep(SETTLE_SECONDS)
        before = {row: (usage.wakeups(pid), usage.cpu_ms(pid)) for row, pid in pids.items()}
        time.sleep(args.seconds)
        woken = {row: usage.woken_since(pid, before[row][0]) for row, pid in pids.items()}
        cpu = {row: (usage.cpu_ms(pid) - before[row][1]) * 60 / args.seconds for row, pid in pids.items()}
        memory = {row: usage.memory_mb(pid) for row, pid in pids.items()}
    print(
        "| capture | host | wakeups a second | CPU, ms a minute | of the bare host's | MB | more than the bare host |"
    )
    print("|---|---|---|---|---|---|---|")
    for row in pids:
        bare = (row[0], "bare")
        print(
            f"| {row[0]} | {row[1]} | {sum(woken[row].values()) / args.seconds:.1f} | {cpu[row]:.0f} "
            f"| {cpu[row] / cpu[bare]:.1f} | {memory[row]:.1f} | {memory[row] - memory[bare]:.1f} |",
            *([woken[row]] if args.threads else []),
        )


if __name__ == "__main__":
    main()
