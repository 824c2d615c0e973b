"""Reads and writes the format of durations.txt."""

import pathlib
import re

HEAD = """# The jobs, with their elapsed seconds and CPU seconds. The longest start first, and the quotient is
# the share of a core that the queue keeps for a job. Written by test/run/groups.py --record.
"""

Durations = dict[str, tuple[float, float]]


def read(path: pathlib.Path) -> Durations:
    """Of several lines with one name, the last counts."""
    rows = re.findall(r"^([^#\n].*?) +([\d.]+) +([\d.]+)$", path.read_text() if path.exists() else "", re.M)
    return {name: (float(seconds), float(cpu_seconds)) for name, seconds, cpu_seconds in rows}


def as_text(durations: Durations) -> str:
    rows = sorted(durations.items(), key=lambda row: -row[1][0])
    return "".join(f"{name:40} {seconds:6.1f} {cpu_seconds:6.1f}\n" for name, (seconds, cpu_seconds) in rows)
