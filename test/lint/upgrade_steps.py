"""Writes docs/reference/upgrade-steps.md from cmd/host/install/upgrade_steps.def; `make reference` runs it."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/reference/upgrade-steps.md"
TABLE = ROOT / "cmd/host/install/upgrade_steps.def"
WEIGHTS = {
    "OUTAGE": "**Calls can fail.** ",
    "ACTION": "**Before or during the upgrade.** ",
    "AFTER": "**After the upgrade.** ",
    "CHANGE": "",
}
STRING = r'"(?:\\.|[^"\\])*"'
HEAD = """\
# Steps of upgrades

These are the changes that can concern a mesh of the previous release. `weft upgrade check` of the new
program prints those that apply to yours. The manual of each earlier release has the steps to that release.
"""
FOOT = "\nWritten by `make reference` from the table of steps.\n"


def rows(macro: str, table: str) -> list[list[str]]:
    """The arguments of each call of the macro. Adjacent strings are joined."""
    calls = re.findall(rf'(?m)^{macro}\(((?:{STRING}|[^")])*)\)', table)
    arguments = [re.findall(rf"((?:{STRING}\s*)+)|(\w+)", call) for call in calls]
    return [[name or ast.literal_eval(f"({text})") for text, name in one] for one in arguments]


def relinked(text: str) -> str:
    """The links of a step begin in docs/."""
    return text.replace("](", "](../").replace("](../reference/", "](")


def tables(release: str, table: str) -> str:
    sentences = {row[0]: row[2] for row in rows("CONDITION", table)}
    steps = sorted(rows("STEP", table), key=lambda step: list(WEIGHTS).index(step[2]))
    page = ""
    for name, title in rows("FEATURE", table):
        own = [step for step in steps if step[:2] == [release, name]]
        page += f"\n### {title}\n\n| If | Then |\n|---|---|\n" if own else ""
        page += "".join(
            f"| {sentences[condition]} | {WEIGHTS[weight]}{relinked(text)} |\n" for *_, weight, condition, text in own
        )
    return page


def current_page() -> str:
    table = TABLE.read_text()
    releases = sorted({step[0] for step in rows("STEP", table)}, key=lambda name: list(map(int, name.split("."))))
    return HEAD + "".join(f"\n## {release}\n{tables(release, table)}" for release in reversed(releases)) + FOOT


if __name__ == "__main__":
    PAGE.write_text(current_page())
