#!/usr/bin/python3 -B
"""Run the groups of tests that test/run/groups.toml defines.

    test/run/groups.py GROUP...    run these groups
    test/run/groups.py --ci        run the groups that CI runs after check: all that are not long
    test/run/groups.py --long      run the long groups that have not passed yet in this round
    test/run/groups.py --list      describe the groups
    test/run/groups.py --verify    check with pytest that every end-to-end case is in a group
    test/run/groups.py --record    write the durations of this tree's runs to test/run/durations.txt

A group installs its packages, builds weft, and stops at its first step that fails. Then the
end-to-end files of all groups run from one queue; only a long group has a queue of its own. The
output of each step and file is kept in build/groups/GROUP/.

The group check runs with any rights, and counts the tests that it leaves out for what probe.py finds lacking. The
others need root with all its rights. With those rights and CI=true, a test that is left out fails its group.
"""

import argparse
import ast
import collections
import dataclasses
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time
import uuid
from collections.abc import Collection
from typing import Any

import e2e_queue

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "test"))
import probe  # noqa: E402

TABLE = ROOT / "test/run/groups.toml"
DURATIONS = ROOT / "test/run/durations.txt"
RESULTS = ROOT / "build/groups"
PYTEST = "/usr/bin/python3 -m pytest -q -p no:cacheprovider --strict-markers"
FAILURE = re.compile(
    r"^(failure: +evidence|FAILED|ERROR|E  +|\[  (FAILED|ERROR) |replay: )|: (fatal )?error: |ERROR: .*Sanitizer"
)
PASSED = re.compile(r"^(?:(\d+) tests passed in \d+ programs|(\d+) passed\b.* in \d+\.\d+s)", re.M)
SKIPPED = re.compile(r"^(?:skipped: |SKIPPED \[(\d+)\] .*?: )(.*)", re.M)
ALWAYS_ALLOWED = ("no corpus", "no engine under ThreadSanitizer", "no Istio")  # reasons to skip a test


@dataclasses.dataclass(frozen=True)
class Group:
    """A section of the table, whose first comment describes the members."""

    name: str
    about: str
    long: bool = False
    packages: str = ""
    steps: tuple[str, ...] = ()
    files: str = ""
    workers: int = 4
    alone: str = ""
    asan: bool = False
    tls: str = ""
    guided: bool = False
    files_of: tuple[str, ...] = ()
    on_envoy: str = ""


@dataclasses.dataclass(frozen=True)
class Table:
    groups: dict[str, Group]
    not_under_asan: list[str]

    def files(self, group: Group) -> list[str]:
        """The end-to-end files that the group runs."""
        taken = [file for name in group.files_of for file in self.groups[name].files.split()]
        return group.files.split() + [file for file in taken if not (group.asan and file in self.not_under_asan)]

    def owned(self, long: bool) -> list[str]:
        """The files that the long groups name, or those that the other groups name."""
        return [file for group in self.groups.values() if group.long == long for file in group.files.split()]


def read_sections(text: str) -> dict[str, Any]:
    """Read the table, whose values are also literals of Python. tomllib would need Python 3.11."""
    text = re.sub(r" = true$", " = True", text, flags=re.M)
    text = re.sub(r'^("?)([^"#=\n]+)\1 = ', r', "\2": ', text, flags=re.M)
    parts = re.split(r"^\[([\w-]+)\]$", text, flags=re.M)[1:]
    return {name: ast.literal_eval("{" + body.replace(",", "", 1) + "}") for name, body in zip(parts[::2], parts[1::2])}


def parse(text: str) -> Table:
    sections = read_sections(text)
    left_out = " ".join(sections.pop("not-under-asan", {}).values()).split()
    return Table({name: Group(name, **members) for name, members in sections.items()}, left_out)


def path_of(file: str) -> str:
    """The path of an end-to-end file. Names are unique among the folders."""
    pattern = f"test/e2e/*/test_{file}.py"
    return next((str(path.relative_to(ROOT)) for path in ROOT.glob(pattern)), pattern)


def environment(has_long_cases: bool) -> dict[str, str]:
    """The environment of a step. Nothing of the caller's changes which tests run, or on which binary."""
    own = ("CHECK_LONG", "WEFT_BIN", "WEFT_PROXY", "MAKELEVEL")
    env = {name: value for name, value in os.environ.items() if name not in own}
    variables = re.search(r"(^| )-- .*", env.get("MAKEFLAGS", ""))  # those of make's command line
    env["MAKEFLAGS"] = f"s -j{len(os.sched_getaffinity(0))} {variables[0] if variables else ''}"
    env["PYTHONDONTWRITEBYTECODE"] = "1"
    env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    if has_long_cases:
        env["CHECK_LONG"] = "1"
    return env


def steps_of(group: Group) -> list[tuple[str, str]]:
    """The title and the shell command of each step. Nothing is compiled while tests with real clocks run."""
    packages = group.packages or "package check test" + " dist long" * group.long
    steps = [("packages", f"systemd/packages.sh install build demo {packages}")]
    steps.append(("build", "make all build/tester.wasm"))
    if group.asan:
        steps.append(("build with ASan and UBSan", "make MODE=asan all"))
    if group.tls:
        steps.append((f"build with {group.tls}", f"make TLS={group.tls} all"))
    if group.guided:
        steps.append(("build as for the packages", "make GUIDED=1 build/release/weft-guided"))
    return steps + [(command, command) for command in group.steps]


def command_of(file: str) -> list[str]:
    flags = ["--tb=short", "-rsfE", "--durations=0", "--durations-min=1"]
    return [str(ROOT / "test/probe.py"), "run", *PYTEST.split(), *flags, path_of(file)]


def jobs_of(table: Table, group: Group) -> list[e2e_queue.Job]:
    env = {**environment(group.long and not group.asan), "WEFT_TEST_RUN": uuid.uuid4().hex}
    if variant := env.get("TLS_VARIANT"):  # as after make check TLS=openssl
        env["WEFT_BIN"] = str(ROOT / f"build/release-{variant}/weft")
    if group.asan:
        env["WEFT_BIN"] = str(ROOT / "build/asan/weft")
    if group.tls:
        env["WEFT_BIN"] = str(ROOT / f"build/release-{group.tls}/weft")
    if group.guided:
        env["WEFT_BIN"] = str(ROOT / "build/release/weft-guided")
    kinds = {":asan": group.asan, f":{group.tls}": group.tls, ":guided": group.guided, ":long": group.long}
    kind = next((name for name, applies in kinds.items() if applies), "")
    runs = [(file, kind, file, env) for file in table.files(group)]
    runs += [(file, ":envoy", f"{file}-envoy", env | {"WEFT_PROXY": "envoy"}) for file in group.on_envoy.split()]
    return [
        e2e_queue.Job(file + kind, group.name, position, command_of(file), env, RESULTS / group.name / f"{log}.log")
        for position, (file, kind, log, env) in enumerate(runs)
    ]


def show_failure(output: str, log: pathlib.Path) -> None:
    lines = [line for line in output.splitlines() if not re.match(r"  (CC|TIDY) ", line)]
    print("", *(line[:400] for line in lines[-200:]), sep="\n")
    print("\nWhat failed, in short:", *[line[:300] for line in lines if FAILURE.search(line)][-40:], sep="\n")
    print(f"\nThe whole output is in {log}")


@dataclasses.dataclass
class Result:
    passed: int = 0
    has_failed: bool = False
    left_out: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)  # by reason

    def add(self, log: pathlib.Path, has_passed: bool) -> None:
        """Count the tests of a step or file, and print its figures or its failure."""
        output = log.read_text(errors="replace")
        if not has_passed:
            self.has_failed = True
            show_failure(output, log)
            return
        self.passed += sum(int(unit or e2e) for unit, e2e in PASSED.findall(output))
        for count, reason in SKIPPED.findall(output):
            self.left_out[reason] += int(count or 1)
        for line in re.findall(r"^figure: .*", output, re.M):
            print(f"    {line}")


def may_leave_out(reason: str) -> bool:
    """A group installs the programs that it needs, so only a right or a feature of the kernel may be lacking."""
    is_complete = os.environ.get("CI") == "true" and probe.has_all_rights()
    return reason.startswith(ALWAYS_ALLOWED) or (reason.startswith("needs ") and not is_complete)


def run_step(command: str, env: dict[str, str], log: pathlib.Path) -> int:
    """Run a command. After Ctrl-C, which reaches it too, wait until it has removed its namespaces."""
    with log.open("w") as out:
        step = subprocess.Popen(["bash", "-c", command], env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
    try:
        return step.wait()
    except KeyboardInterrupt:
        print("interrupted; waiting for the tests to clean up", flush=True)
        step.wait()
        raise


def run_steps(group: Group, done: set[str]) -> Result:
    """Run the steps that are not in `done`, and add those that pass."""
    folder = RESULTS / group.name
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    env, result = environment(group.long and not group.asan), Result()
    print(f"{group.name}: {group.about}")
    for number, (title, command) in enumerate(steps_of(group), 1):
        if command in done:
            continue
        print(f"  {title:35} ", end="", flush=True)
        log, began = folder / f"{number}.log", time.monotonic()
        code = run_step(command, env, log)
        print("FAILED" if code else f"ok {time.monotonic() - began:4.0f} s")
        result.add(log, code == 0)
        if code:
            break
        done.add(command)
    return result


def run_together(table: Table, groups: list[Group]) -> dict[str, Result]:
    """Run the steps of each group, and then the files of all whose steps have passed."""
    done: set[str] = set()
    began = time.monotonic()
    results = {group.name: run_steps(group, done) for group in groups}
    if jobs := [job for group in groups if not results[group.name].has_failed for job in jobs_of(table, group)]:
        print(f"end to end: {len(jobs)} files", flush=True)
        queue = e2e_queue.in_order(jobs, e2e_queue.read_durations(DURATIONS))
        alone = [job for job in queue if job.log.stem in table.groups[job.group].alone.split()]
        measured = RESULTS / DURATIONS.name
        e2e_queue.run([job for job in queue if job not in alone], min(group.workers for group in groups), measured)
        e2e_queue.run(alone, 1, measured)
    for job in jobs:
        results[job.group].add(job.log, job.has_passed)
    for name, result in results.items():
        for reason, count in result.left_out.most_common():
            print(f"{name}: left out {count:4}: {reason}")
        if not all(map(may_leave_out, result.left_out)):
            print(f"{name}: FAILED, because tests were skipped")
            result.has_failed = True
        elif not result.has_failed:
            print(f"{name}: passed" + (f", {result.passed} tests" if result.passed else ""))
    print(f"elapsed: {time.monotonic() - began:.0f} s")
    return results


def record_durations(table: Table) -> int:
    """Update the rows of the files that have passed in this tree, and drop those of files that are gone."""
    measured = e2e_queue.read_durations(RESULTS / DURATIONS.name)
    if not measured:
        sys.exit("No end-to-end file has passed in this tree yet. Run a group first.")
    names = {job.name for group in table.groups.values() for job in jobs_of(table, group)}
    rows = {name: row for name, row in (e2e_queue.read_durations(DURATIONS) | measured).items() if name in names}
    DURATIONS.write_text(e2e_queue.HEAD + e2e_queue.format_durations(rows))
    print(f"{DURATIONS} has {len(rows)} of {len(names)} files")
    return 0


def version() -> str:
    """The commit of the tree, with "-dirty" if it has changes."""
    done = subprocess.run("git describe --always --dirty", shell=True, capture_output=True, text=True)
    return done.stdout.strip() or "an unknown commit"


def load_bridge_module() -> None:
    """Load br_netfilter. Tests of bridges set its options in their namespaces, which does not load it."""
    if not os.path.isdir("/proc/sys/net/bridge"):
        subprocess.run("modprobe br_netfilter", shell=True, stderr=subprocess.DEVNULL)


def run_groups(table: Table, groups: Collection[Group], record: pathlib.Path | None = None) -> int:
    """Run all groups, even after one has failed. Each that passes gets a line in `record`."""
    load_bridge_module()
    passed, left_out, failed = 0, 0, []
    short = [group for group in groups if not group.long]
    for batch in filter(None, [short, *([group] for group in groups if group.long)]):
        tree = version()
        for name, result in run_together(table, batch).items():
            passed += result.passed
            left_out += sum(result.left_out.values())
            if result.has_failed:
                failed.append(name)
            elif record:
                with record.open("a") as out:
                    print(name, tree, file=out)
    if failed:
        print(f"FAILED: {' '.join(failed)}")
        return 1
    print(f"{passed} passed, 0 failed" + f", {left_out} left out" * bool(left_out))
    return 0


def run_long(table: Table) -> int:
    """Continue the round of long groups. When all have passed, the next call begins a new round."""
    record = RESULTS / "long-round"
    earlier = dict(line.split(" ", 1) for line in record.read_text().splitlines()) if record.exists() else {}
    for name, tree in earlier.items():
        print(f"{name}: passed earlier, on {tree}")
    if earlier:
        print(f"To run these again, remove {record}")
    code = run_groups(table, [g for g in table.groups.values() if g.long and g.name not in earlier], record)
    if code == 0:
        record.replace(RESULTS / "long-passed")
    return code


def collect(has_long_cases: bool) -> set[tuple[str, str]]:
    """The file and the name of each end-to-end case."""
    command = f"{PYTEST} --collect-only --assert=plain test/e2e"
    done = subprocess.run(command, shell=True, env=environment(has_long_cases), capture_output=True, text=True)
    if done.returncode:
        sys.exit(done.stdout[-4000:] + done.stderr)
    return set(re.findall(r"^test/e2e/\w+/test_(\w+)\.py::(.*)", done.stdout, re.M))


def find_strays(table: Table, short: set[tuple[str, str]], every: set[tuple[str, str]]) -> list[str]:
    """What is wrong with the table, given the cases that pytest collects without and with CHECK_LONG."""
    flaws = []
    for long, cases, kind in ((False, short, "group for CI"), (True, every - short, "long group")):
        files, owned = {file for file, _ in cases}, set(table.owned(long))
        flaws += [f"{path_of(file)} has cases for a {kind}, and is in none" for file in sorted(files - owned)]
        flaws += [f"{path_of(file)} is in a {kind}, and has no cases for it" for file in sorted(owned - files)]
    return flaws


def verify(table: Table) -> int:
    short, every = collect(False), collect(True)
    flaws = find_strays(table, short, every)
    for flaw in flaws:
        print(f"{TABLE.relative_to(ROOT)}: error: {flaw}")
    print(f"{len(short)} end-to-end cases for CI, {len(every - short)} long ones")
    return 1 if flaws else 0


def check_machine(is_only_check: bool) -> None:
    """Say what is lacking before anything is built, and end if the groups cannot do without it."""
    machine = probe.examine()
    for line in machine.describe():
        print(line)
    if not is_only_check and (machine.way != "root" or machine.lacks & {"root", "ipv6_loopback"}):
        sys.exit(f"These tests need root with {probe.RIGHTS}, and the address ::1. make check and make quick do not.")
    if machine.lacks:
        print("Tests that need more than this machine gives are left out, and counted at the end.", flush=True)


def main() -> int:
    table = parse(TABLE.read_text())
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument("groups", nargs="*", default=[], metavar="GROUP")
    for flag in ("--ci", "--long", "--list", "--verify", "--record"):
        what.add_argument(flag, action="store_true")
    args = parser.parse_args()
    os.chdir(ROOT)
    if args.list:
        for group in table.groups.values():
            print(f"make {group.name:26}{group.about}")
        return 0
    if args.verify:
        return verify(table)
    if args.record:
        return record_durations(table)
    for name in args.groups:
        if name not in table.groups:
            parser.error(f"there is no group {name}; make groups lists them")
    check_machine(args.groups == ["check"])
    if args.long:
        return run_long(table)
    if args.ci:
        return run_groups(table, [group for group in table.groups.values() if not group.long and group.name != "check"])
    return run_groups(table, [table.groups[name] for name in dict.fromkeys(args.groups)])


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
