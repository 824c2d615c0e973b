"""Print by folder how many lines and branches of these objects have run, as gcov has counted them."""

import argparse
import collections
import json
import pathlib
import subprocess

BATCH = 50  # objects for each call of gcov
LINE = -1  # in place of the number of a branch

Points = dict[tuple[str, int, int], bool]  # whether a branch of a line of a file has run


def measure(objects: list[str]) -> Points:
    """An object that no test links has no counts, and so nothing of it has run. A header's line counts once."""
    points: Points = collections.defaultdict(bool)
    for at in range(0, len(objects), BATCH):
        argv = ["gcov", "--json-format", "--stdout", "--branch-probabilities", *objects[at : at + BATCH]]
        done = subprocess.run(argv, capture_output=True, text=True)
        if done.returncode:
            raise SystemExit(done.stderr)
        for file in (file for text in done.stdout.splitlines() for file in json.loads(text)["files"]):
            for line in file["lines"]:
                for number, counter in enumerate([line, *line["branches"]], LINE):
                    points[file["file"], line["line_number"], number] |= counter["count"] != 0
    return {point: has_run for point, has_run in points.items() if not point[0].startswith(("/", "build/"))}


def format_table(points: Points, depth: int) -> str:
    def cell(runs: list[bool]) -> str:
        return f"{len(runs):10} {f'{sum(runs) / len(runs):.0%}' if runs else '-':>5}"

    rows: dict[str, tuple[list[bool], list[bool]]] = collections.defaultdict(lambda: ([], []))
    for (file, _, number), has_run in points.items():
        folders = pathlib.PurePath(file).parent.parts[:depth]
        for length in range(len(folders) + 1):
            rows["/".join(folders[:length])][number != LINE].append(has_run)
    lines = [f"{name or 'all':32}{cell(row[0])}{cell(row[1])}" for name, row in sorted(rows.items())]
    return "\n".join([f"{'folder':32}{'lines':>10}   run{'branches':>10} taken", *lines[1:], *lines[:1]])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--depth", type=int, default=2)
    parser.add_argument("objects", nargs="+")
    args = parser.parse_args()
    print(format_table(measure(args.objects), args.depth))
