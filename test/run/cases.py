"""Lists the test cases of jobs without running them, and checks that the table leaves none out."""

import collections
import functools
import pathlib
import re
import shlex
import subprocess
import sys

import plan
from plan import ROOT, Table, path_of
from run_programs import corpus_of
from scheduler import Job

COLLECT = "--collect-only --assert=plain"


def output_of(command: str, variables: dict[str, str]) -> str:
    done = subprocess.run(command, shell=True, env=plan.environment() | variables, capture_output=True, text=True)
    if done.returncode not in (0, 5):  # 5: pytest has found no case
        sys.exit(f"{command}:\n{done.stdout[-4000:]}{done.stderr}")
    return done.stdout


def node_ids(command: str, variables: dict[str, str]) -> list[str]:
    return re.findall(r"^\S+\.py::.*", output_of(f"{command} {COLLECT}", variables), re.M)


def collect(arguments: list[str], long: bool) -> list[tuple[str, str]]:
    """The file and the name of each end-to-end case that these arguments of pytest select."""
    found = node_ids(f"{plan.PYTEST} {shlex.join(arguments)}", {"CHECK_LONG": "1", "SWEEP_SEED": ""} if long else {})
    return re.findall(r"^\S+/test_(\w+)\.py::(.*)", "\n".join(found), re.M)


def find_strays(table: Table, short: set[tuple[str, str]], every: set[tuple[str, str]]) -> list[str]:
    """What is wrong with the groups, given the cases that pytest collects without and with CHECK_LONG."""
    flaws = []
    for long, cases, kind in ((False, short, "group for CI"), (True, every - short, "long group")):
        files, owned = {file for file, _ in cases}, set(table.owned(long))
        flaws += [f"{path_of(file)} has cases for a {kind}, and is in none" for file in sorted(files - owned)]
        flaws += [f"{path_of(file)} is in a {kind}, and has no cases for it" for file in sorted(owned - files)]
    return flaws


def find_bad_parts(whole: list[str], parts: dict[str, list[str]], sequential: list[str]) -> list[str]:
    """What is wrong with the parts of a file, given the names of cases."""
    counts = collections.Counter(case for cases in parts.values() for case in cases)
    flaws = [f"{case} is in {counts[case]} parts" for case in whole if counts[case] != 1]
    flaws += [f"the part {name} has no case" for name, cases in parts.items() if not cases]
    return flaws + [f"{case} is sequential, so its file cannot be split" for case in sequential[:1]]


def verify(table: Table) -> int:
    def names(file: str, arguments: list[str], long: bool) -> list[str]:
        return [name for _, name in collect([path_of(file), *arguments], long)]

    swept = [argument for file in table.sweeps for argument in table.sweep_of(file)]  # pytest checks their names
    short, every = set(collect(["test/e2e"], False)), set(collect(["test/e2e", *swept], True))
    flaws = find_strays(table, short, every)
    for long, cases in ((False, short), (True, every)):
        for file in sorted(set(table.parts) & set(table.owned(long))):
            whole = [name for owner, name in cases if owner == file]
            parts = {part: names(file, choice, long) for part, choice in table.parts_of(file).items()}
            flaws += [f"{file}: {f}" for f in find_bad_parts(whole, parts, names(file, ["-m", "sequential"], long))]
    for flaw in flaws:
        print(f"{plan.TABLE.relative_to(ROOT)}: error: {flaw}")
    print(f"{len(short)} end-to-end cases for CI, {len(every - short)} long ones")
    return 1 if flaws else 0


@functools.cache
def tests_in(source: pathlib.Path) -> list[str]:
    text = source.read_text(errors="replace")
    included = [name for path in re.findall(r'^#include "(test/.*)"', text, re.M) for name in tests_in(ROOT / path)]
    return included + re.findall(r"^TEST(?:_WITH_MODULES)?\(\s*(\w+)", text, re.M)


def cases_of_program(program: str) -> list[str]:
    source = ROOT / f"test/{program.rpartition('/test/')[2]}.c"
    return [program, *(f"{program}::{name}" for name in [path.name for path in corpus_of(program)] or tests_in(source))]


def cases_of_command(job: Job) -> list[str]:
    """The command itself counts as a case too."""
    is_make = job.command.startswith("make ")
    found = [job.command]
    for line in output_of(f"{job.command} -n MAKE=:", {}).splitlines() if is_make else [job.command]:
        if " -m pytest " in line:
            found += node_ids(line, {})
        elif "/run_programs.py " in line:
            found += [case for word in line.split() if word.startswith("build/") for case in cases_of_program(word)]
    return found


def cases_of(jobs: list[Job]) -> list[str]:
    """A line for each case and variant, whichever part has it."""
    found = [case for job in jobs if not job.source for case in cases_of_command(job)]
    variants = collections.defaultdict(list)
    for job in jobs:
        if job.source:
            variants[job.name.partition(":")[2]].append(job)
    for variant, members in variants.items():
        command = " ".join([plan.PYTEST, *sorted({job.source for job in members})])
        variables = members[0].variables | {"WEFT_BIN": ""}  # the default binary will do
        found += [f"{case} {variant}".rstrip() for case in node_ids(command, variables)]
    return sorted(found)
