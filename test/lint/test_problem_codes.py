"""The table of problems is in order, and the sources raise each of its rows."""
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
ROWS = re.findall(r'^PROBLEM\((\w+), "([^"]*)"', (ROOT / "mesh/os/problem_codes.def").read_text(), re.M)


def test_the_codes_are_sorted_and_match_their_names():
    codes = [code for _, code in ROWS]
    assert codes == sorted(set(codes))
    assert [name for name, code in ROWS if name != code.upper().replace("-", "_")] == []


def test_every_code_is_used():
    sources = [p for folder in ("mesh", "pki", "store", "proxy", "cmd") for p in (ROOT / folder).rglob("*.c")]
    used = {name for p in sources for name in re.findall(r"\bPROBLEM_(\w+)", p.read_text())}
    assert ROWS
    assert [name for name, _ in ROWS if name not in used] == []
