#!/usr/bin/python3
"""Times the features of weft through each interface, at a usual size and at ten times that. It needs root.

Each row runs on two meshes, one for each size, which take turns with the row's control. The cheapest round counts.
A row checks its answers, and fails if they are wrong. Times are CPU times of weft's daemons and commands.
The table begins with the row that is furthest from its goal. The exit status is 1 if a row fails or misses a goal.
"""

import argparse
import fnmatch
import os
import pathlib
import random
import resource
import subprocess
import sys
import time

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))

from features.catalog import ROWS  # noqa: E402
from features.runner import run  # noqa: E402
from features.verdict import table  # noqa: E402
from mesh import binary  # noqa: E402

MEMORY_BYTES = 3 << 30  # of each process


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", help="names or patterns, such as dns/* (default: all)")
    parser.add_argument(
        "--seed", type=int, default=random.randrange(10**6), help="of the inputs (default: a new one)"
    )
    parser.add_argument("--binary", default=binary(), help="the program (default: this tree's)")
    parser.add_argument("--list", action="store_true", help="only lists the rows")
    args = parser.parse_args()
    names = [row.name for row in ROWS]
    if unknown := [pattern for pattern in args.rows if not fnmatch.filter(names, pattern)]:
        parser.error(f"no row matches {', '.join(unknown)}")
    rows = [row for row in ROWS if any(fnmatch.fnmatch(row.name, pattern) for pattern in args.rows or ["*"])]
    if args.list:
        print(*(row.name for row in rows), sep="\n")
        return 0
    os.environ["WEFT_BIN"] = os.path.abspath(args.binary)
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, resource.RLIM_INFINITY))
    version = subprocess.check_output([binary(), "version"], text=True).strip()
    print(f"{version}, seed {args.seed}\n", flush=True)
    results, began = [], time.monotonic()
    for result in run([row for row in rows if row.is_in(version.split()[1])], args.seed):
        print(f"{time.monotonic() - began:4.0f} s {result.line()}", file=sys.stderr, flush=True)
        results.append(result)
    print(table(results))
    return int(any(result.excess > 1 for result in results))


if __name__ == "__main__":
    sys.exit(main())
