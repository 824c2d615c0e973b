"""What the processes of an agent use, from /proc, and the hosts on which that is compared."""

import ctypes
import pathlib
import re
import time

from mesh import Host, ip

LOCK = "/run/xtables.lock"
BRIDGE = """link add br-{i:012x} type bridge
address add 172.18.{i}.1/24 dev br-{i:012x}
link set br-{i:012x} up
link add veth{i} type veth peer name p{i}
link set veth{i} master br-{i:012x} up
link set p{i} up
"""
FLOWS = """import socket, sys
sink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
sink.bind(("0.0.0.0", 7777))
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for i in range(int(sys.argv[1])):
    s.sendto(b"x", (f"127.{1 + (i >> 16)}.{i >> 8 & 255}.{i & 255}", 7777))
"""


def add_bridges(host: Host, count: int) -> None:
    """Networks as Docker makes them, each with one container's link."""
    ip("-n", host.ns, "-batch", "-", text="".join(BRIDGE.format(i=i) for i in range(count)))


def add_rules(host: Host, count: int, program: str, chain: str = "INPUT") -> None:
    """Bans with comments, by nft, iptables-nft or iptables-legacy."""
    bans = [(f"172.{16 + i // 250}.{i % 250}.0/24", 1000 + i) for i in range(count)]
    if program == "nft":
        rules = "".join(f'ip saddr {net} tcp dport {port} drop comment "r{port}"\n' for net, port in bans)
        text = f"table inet bans {{ chain c {{ type filter hook {chain.lower()} priority 0;\n{rules} }}; }}\n"
        host.run("nft", "-f", "-", text=text).check_returncode()
    else:
        rule = "-A {} -s {} -p tcp --dport {} -m comment --comment ban -j DROP\n"
        rules = "".join(rule.format(chain, net, port) for net, port in bans)
        host.run(f"{program}-restore", "-w", text=f"*filter\n{rules}COMMIT\n").check_returncode()


def use_own_lock(host: Host) -> Host:
    """Give the agent its own lock of legacy iptables, because other hosts' use of that would wake it."""
    for path in (pathlib.Path(LOCK), host.dir / "xtables.lock"):
        path.touch(0o600)
    host.as_service = ["sh", "-c", f'mount --bind {host.dir}/xtables.lock {LOCK} && exec "$@"', "sh"]
    return host


def read(path: pathlib.Path | str) -> str:
    try:
        return pathlib.Path(path).read_text()
    except OSError:  # the thread has ended
        return ""


def tasks(pid: int) -> list[pathlib.Path]:
    try:
        return list(pathlib.Path(f"/proc/{pid}/task").iterdir())
    except (FileNotFoundError, ProcessLookupError):  # the process has ended
        return []


def family(pid: int) -> list[int]:
    """A process and its descendants."""
    children = [int(child) for task in tasks(pid) for child in read(task / "children").split()]
    return [pid, *(p for child in children for p in family(child))]


def number(text: str, field: str) -> int:
    found = re.search(rf"^{field}:\s+(\d+)", text, re.M)
    return int(found[1]) if found else 0


def wakeups(pid: int) -> dict[str, int]:
    """How often each living thread of the family has slept."""
    return {
        f"{read(task / 'comm').strip()} {task.name}": number(read(task / "status"), "voluntary_ctxt_switches")
        for p in family(pid)
        for task in tasks(p)
    }


def woken_since(pid: int, before: dict[str, int]) -> dict[str, int]:
    return {name: max(count - before.get(name, 0), 0) for name, count in wakeups(pid).items()}


def cpu_ms(pid: int) -> float:
    """Of the family, with its threads and children that have ended."""
    total = 0.0
    for p in family(pid):
        try:
            total += time.clock_gettime(ctypes.c_int(~p << 3 | 2).value) * 1e3  # the process's CPU clock
            total += 10 * sum(map(int, read(f"/proc/{p}/stat").rsplit(")", 1)[1].split()[13:15]))
        except (OSError, IndexError):
            continue
    return total


def memory_mb(pid: int) -> float:
    """The family's memory that no file backs."""
    rollups = [read(f"/proc/{p}/smaps_rollup") for p in family(pid)]
    return sum(number(text, "Anonymous") + number(text, "Swap") for text in rollups) / 1024
