"""Find new writes of the form x[n++] = ..., which do not know the capacity of their array.

A line is new if the last release has it in no file, or less often. So code may move. The files of unformatted.txt
are not checked, nor is a tree without its history.
"""

import collections
import pathlib
import re
import subprocess
import sys

FOLDERS = ("cmd", "mesh", "pki", "proxy", "store")
DEFINITIONS = ("mesh/base/array.h", "mesh/base/bounded.h")
SLOT = r"\[[^][]*\+\+[^][]*\]"
# An assignment to the item or to a member of it, its use as a destination, or the same by a pointer.
WRITE = re.compile(
    rf"{SLOT}(?:\.\w+|\[[^]]*\])* =(?!=)"
    rf"|(?:(?<!&)&|(?:memcpy|snprintf|str_fit)\()[\w.>-]+{SLOT}"
    r"|\*[\w.>()*-]+\+\+ =(?!=)"
)
REMEDY = "use NEXT_IN or NEXT_SLOT of mesh/base/bounded.h, or ARRAY_PUSH"

Line = tuple[str, str, str]  # file, number and text


def find_writes(where: str) -> list[Line]:
    paths = [f"{folder}/*.[ch]" for folder in FOLDERS]
    done = subprocess.run(["git", "grep", "-nz", "-F", "-e", "++", where, "--", *paths], capture_output=True, text=True)
    if done.returncode > 1:
        sys.exit(done.stderr)
    rows = [line.removeprefix(f"{where}:").split("\0") for line in done.stdout.splitlines()]
    return [(file, number, text.strip()) for file, number, text in rows if WRITE.search(text)]


def find_new(old: list[Line], present: list[Line]) -> list[Line]:
    known = collections.Counter(text for _, _, text in old)
    places = {(file, text) for file, _, text in old}
    new = []
    for line in sorted(present, key=lambda line: (line[0], line[2]) not in places):
        known[line[2]] -= 1
        if known[line[2]] < 0:
            new.append(line)
    return new


def main() -> int:
    release = re.findall(r"\| ([0-9a-f]{7,}) \|", pathlib.Path("docs/changelog.md").read_text())[0]
    if subprocess.run(["git", "cat-file", "-e", release], capture_output=True).returncode:
        print(f"note: without the commit {release}, new writes to arrays are not checked")
        return 0
    exempt = {*DEFINITIONS, *pathlib.Path(__file__).with_name("unformatted.txt").read_text().split()}
    found = [line for line in find_new(find_writes(release), find_writes("--untracked")) if line[0] not in exempt]
    for file, number, text in found:
        print(f"{file}:{number}: error: {text}: {REMEDY}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
