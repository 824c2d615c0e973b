"""The memory of a pair: idle, and with connections that have each made one call."""

import array
import contextlib
import mmap
import os
import pathlib
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from mesh import Failed

from .contenders import Contenders
from .pair import Pair, new_mesh
from .results import Result, compare

CONNECTIONS = 5000
AT_ONCE = 16  # a larger burst would leave buffers behind
MEASURES = "pss_MB", "anon_MB"
PAGE_BYTES, IS_PRESENT, FRAME = mmap.PAGESIZE, 1 << 63, (1 << 55) - 1  # see pagemap in proc(5)
LEFT_OUT = "copy", "ztunnel-tuned", "haproxy-tuned", "haproxy-headers", "haproxy-firewall", "relay", "floor", "direct"
TCP_ESTABLISHED = b"\1"


def family(pid: int) -> list[int]:
    files = pathlib.Path(f"/proc/{pid}/task").glob("*/children")
    return [pid, *(member for file in files for child in file.read_text().split() for member in family(int(child)))]


def frames(pid: int) -> set[int]:
    """The pages of physical memory that a process has mapped."""
    smaps = pathlib.Path(f"/proc/{pid}/smaps").read_text()
    found: set[int] = set()
    with open(f"/proc/{pid}/pagemap", "rb") as pagemap:
        for start, end, resident in re.findall(r"^(\w+)-(\w+) .*?^Rss: +(\d+)", smaps, re.M | re.S):
            first, last = int(start, 16) // PAGE_BYTES, int(end, 16) // PAGE_BYTES
            if int(resident):
                entries = array.array("Q", os.pread(pagemap.fileno(), 8 * (last - first), 8 * first))
                found |= {entry & FRAME for entry in entries if entry & IS_PRESENT}
    return found


def megabytes(pair: Pair) -> dict[str, float]:
    """Of both proxies and their helper processes, without the kernel's sockets.

    Each proxy counts each of its pages once, which is its PSS on a machine of its own. The kernel's
    figure here would divide a program's pages among both proxies and weft's server."""
    families = [family(process.pid) for process in pair.proxies]
    pages = sum(len({frame for pid in pids for frame in frames(pid)}) for pids in families)
    text = "".join(pathlib.Path(f"/proc/{pid}/smaps_rollup").read_text() for pids in families for pid in pids)
    anonymous = sum(map(int, re.findall(r"^Pss_Anon: +(\d+)", text, re.M)))
    return {"pss_MB": pages * PAGE_BYTES / 2**20, "anon_MB": anonymous / 1024}


def with_connections(pair: Pair, protocol: str) -> dict[str, float]:
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(1) as thread:
        thread.submit(pair.caller.enter).result()
        held = thread.submit(lambda: [stack.enter_context(socket.socket()) for _ in range(CONNECTIONS)]).result()
        for first in range(0, CONNECTIONS, AT_ONCE):
            batch = held[first : first + AT_ONCE]
            for one in batch:
                one.settimeout(10)
                one.connect(pair.at[protocol])
                one.send(b"GET /bytes/0 HTTP/1.1\r\nHost: http\r\n\r\n")
            if not all(one.recv(4096).startswith(b"HTTP/1.1 200") for one in batch):
                raise Failed(f"a call failed after {first} connections")
        time.sleep(0.5)
        found = megabytes(pair)
        if any(one.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) != TCP_ESTABLISHED for one in held):
            raise Failed("idle connections were closed")
    return found


def measure(contenders: Contenders, errors: list[str]) -> dict[str, Result]:
    """Each figure is of a new pair, since allocators keep what they had. A contender has its first setting."""
    found: dict[str, dict[str, dict[str, float]]] = {"idle": {}, "http": {}, "tcp": {}}
    for name in (name for name in contenders if name not in LEFT_OUT):
        for protocol in "http", "tcp":
            with new_mesh() as mesh:
                try:
                    pair = contenders[name][0].start(mesh, ["http", "tcp"])
                    found["idle"][name] = megabytes(pair)
                    found[protocol][name] = with_connections(pair, protocol)
                except (Failed, OSError) as error:
                    errors.append(f"memory-{protocol}, {name}: {error}")
    results: dict[str, Result] = {}
    for row, sizes in found.items():
        measures = {kind: compare({name: [size[kind]] for name, size in sizes.items()}) for kind in MEASURES}
        results[f"memory-{row}"] = {"unit": "pair", "rounds": 1, "measures": measures, "chosen": {}}
    return results
