"""Collects what the filter of system calls and the deputy have refused, from the logs of the tests' daemons.

The owner of a log calls `read_logs` before it removes the file. conftest.py fails a test file that leaves a refusal.
"""

import pathlib
import re
from collections.abc import Iterable

MESSAGE = re.compile(rb"the filter has refused system call|refused an order")

found: list[str] = []


def read_logs(paths: Iterable[pathlib.Path]) -> None:
    for path in paths:
        if path.is_file() and MESSAGE.search(text := path.read_bytes()):
            lines = filter(MESSAGE.search, text.splitlines())
            found.extend(f"{path}: {line.decode(errors='replace')}" for line in lines)


def take() -> list[str]:
    taken, found[:] = found[:], []
    return taken
