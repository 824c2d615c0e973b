"""Writes the tables of docs/changelog.md from cmd/host/upgrade_steps.def; `make reference` runs it.

The tables of a release stand between the lines `<!-- steps RELEASE -->` and `<!-- end -->`.
"""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/changelog.md"
TABLE = ROOT / "cmd/host/upgrade_steps.def"
WEIGHTS = {
    "OUTAGE": "**Calls can fail.** ",
    "ACTION": "**Before or during the upgrade.** ",
    "AFTER": "**After the upgrade.** ",
    "CHANGE": "",
    "LEVEL": "**With the level.** ",
}
STRING = r'"(?:\\.|[^"\\])*"'
MARKED = re.compile(r"(?ms)^(<!-- steps (\S+) -->\n).*?^(?=<!-- end -->)")


def rows(macro: str, table: str) -> list[list[str]]:
    """The arguments of each call of the macro. Adjacent strings are joined."""
    calls = re.findall(rf'(?m)^{macro}\(((?:{STRING}|[^")])*)\)', table)
    arguments = [re.findall(rf"((?:{STRING}\s*)+)|(\w+)", call) for call in calls]
    return [[name or ast.literal_eval(f"({text})") for text, name in one] for one in arguments]


def tables(release: str, table: str) -> str:
    sentences = {row[0]: row[2] for row in rows("CONDITION", table)}
    steps = sorted(rows("STEP", table), key=lambda step: list(WEIGHTS).index(step[2]))
    page = ""
    for name, title in rows("FEATURE", table):
        own = [step for step in steps if step[:2] == [release, name]]
        page += f"\n### {title}\n\n| If | Then |\n|---|---|\n" if own else ""
        page += "".join(
            f"| {sentences[condition]} | {WEIGHTS[weight]}{text} |\n" for *_, weight, condition, text in own
        )
    return page + "\n"


def current_page() -> str:
    table = TABLE.read_text()
    return MARKED.sub(lambda found: found[1] + tables(found[2], table), PAGE.read_text())


if __name__ == "__main__":
    PAGE.write_text(current_page())
