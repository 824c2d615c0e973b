"""Reads what `make bench BENCH_ONLY=manual` has left in its folder, for figures.py."""

import json
import pathlib
import re
import statistics
from typing import Any

Json = dict[str, Any]
LOOPBACK_ROWS = "edge", "edge-rsa", "openssl-edge", "scale", "lua", "wasm"
METRICS = "cpu_hops_ms/1k", "rss_MB", "reload_s"


def read_joined(text: str) -> Json:
    last = text.strip().rpartition("\n")[2]
    if not last.startswith("{"):
        raise ValueError("the row joined has not ended")
    run: Json = json.loads(last)
    return run


def read_loopback(text: str) -> Json:
    """The medians of the rounds, by case, contender and metric."""
    results = [json.loads(line) for line in text.splitlines()]
    found: Json = {}
    for case, contender in dict.fromkeys((result["case"], result["contender"]) for result in results):
        rounds = [result["row"] for result in results if (result["case"], result["contender"]) == (case, contender)]
        medians = {name: round(statistics.median(r[name] for r in rounds), 2) for name in METRICS if name in rounds[0]}
        found.setdefault(case, {})[contender] = {**medians, "rounds": len(rounds)}
    return found


def read_quiet(text: str) -> Json:
    """The wakeups, CPU time and memory of each host."""
    lines = re.findall(r"^\| nftables \| (.+?) \| (\S+) \| (\S+) \| \S+ \| (\S+) \|", text, re.M)
    if not lines:
        raise ValueError("the row quiet has not ended")
    return {host: figures for host, *figures in lines}


def read_load(text: str) -> Json:
    """Each change has the agents notified, the CPU time, and the time until the last agent has it."""
    whole = re.search(r"in sync after (\S+) s,.*^all agents are back (\S+) s .*^memory (\d+) MB", text, re.M | re.S)
    if not whole:
        raise ValueError("the row load has not ended")
    lines = re.findall(r"^(\S.*?) +([\d.]+) +(\d+) +\S+ +(\S+)$", text, re.M)
    changes = {title: [float(told), float(cpu), float(last)] for title, cpu, told, last in lines}
    return {"join_s": whole[1], "back_s": whole[2], "memory_MB": whole[3], "changes": changes}


def read(folder: pathlib.Path) -> Json:
    """Raises OSError or ValueError unless each row has ended."""
    return {
        "joined": read_joined((folder / "joined.txt").read_text()),
        "quiet": read_quiet((folder / "quiet.md").read_text()),
        "load": read_load((folder / "load.txt").read_text()),
        **{row: read_loopback((folder / f"{row}.jsonl").read_text()) for row in LOOPBACK_ROWS},
    }
