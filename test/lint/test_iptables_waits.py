"""Tests run iptables with -w: all namespaces share the lock of the legacy flavour, and without -w a call fails."""

import pathlib
import re

import pytest

TESTS = pathlib.Path(__file__).resolve().parent.parent
# The program, in a shell command or as the first of a list of arguments, and then an option other than -w.
HASTY = re.compile(
    r"""(?<!r")\bip6?tables(-legacy|-\{\w+\})?(",\ "|\ )-[tAIDRFNXPLSZCnv]
      | (tables|tables-legacy|\})-restore",\ (?!"-w"|"ip6)""",
    re.X,
)


@pytest.mark.parametrize(
    "line, is_hasty",
    [
        ('h.run("iptables -t nat -F")', True),
        ('h.run("ip6tables", "-A", *rule)', True),
        ('h.run(f"iptables-{kind} -F")', True),
        ('h.run(f"{tool}-restore", text=rules)', True),
        ('h.run("iptables-restore", text=rules)', True),
        ('h.run("iptables-restore", "-w", text=rules)', False),
        ('h.run("iptables -w -F; iptables-nft -F; iptables-save -t nat")', False),
        ('re.search(r"iptables -I", said)', False),
    ],
)
def test_the_pattern(line, is_hasty):
    assert bool(HASTY.search(line)) == is_hasty


def test_no_test_gives_up_on_the_lock():
    files = [path for folder in ("e2e", "harness", "apps", "mocks") for path in (TESTS / folder).rglob("*.py")]
    lines = [(file.name, line) for file in files for line in file.read_text().splitlines()]
    assert [(name, line.strip()) for name, line in lines if HASTY.search(line)] == []
