"""Checks the comments that clang-format leaves alone: the columns of a file's header, and line length.

Usage: comments.py FILE...
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

WIDTH = 100
LABELS = "Flow|Ownership|Errors|Threads|Limits|Units|Source|Safety|Secrets|Storage"
LABEL_AT_START = re.compile(rf" \* ({LABELS}): ")
LABEL_IN_LINE = re.compile(rf"[^\s*] +({LABELS}):( |$)")
LOST_INDENT = re.compile(r" \* (?![A-Z][\w ]*: )\S")
COMMENT_WITH_WORDS = re.compile(r"\s*(/\*| \*) +\S+ ")


def faults(text: str) -> Iterator[tuple[int, str]]:
    in_header, after_label = text.startswith("/*"), False
    for number, line in enumerate(text.splitlines(), 1):
        if len(line) > WIDTH and COMMENT_WITH_WORDS.match(line):
            yield number, f"this comment is longer than {WIDTH} columns"
        if not in_header:
            continue
        if label := LABEL_IN_LINE.search(line):
            yield number, f"the label {label[1]}: must begin a line"
        elif after_label and LOST_INDENT.match(line):
            yield number, "indent this line to the text of its label"
        after_label = bool(LABEL_AT_START.match(line)) or (after_label and line.startswith(" *  "))
        in_header = "*/" not in line


def main() -> int:
    found = [f"{path}:{n}: {what}" for path in sys.argv[1:] for n, what in faults(Path(path).read_text())]
    for line in found:
        print(line, file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
