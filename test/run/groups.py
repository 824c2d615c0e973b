#!/usr/bin/python3 -B
"""Run the groups of tests that test/run/groups.toml defines, with their builds, from one queue.

A NAME is a group or a job, as in check-host, tcp:asan or 'make demo', or a pattern such as 'restart/*'. The output of
each job is kept in build/groups/GROUP/.

The group check runs with any rights, and counts the tests that it leaves out for what probe.py finds lacking. The
others need root with all its rights. With those rights and CI=true, a test that is left out fails its job.

The long groups take some points of each sweep, by a seed that is printed. SWEEP_SEED gives the seed, and
SWEEP_SEED=all takes all points. --proof and --emulated keep their seed until all their jobs have passed.
"""

import argparse
import dataclasses
import fcntl
import fnmatch
import os
import random
import shutil
import subprocess
import sys
import time

import cases
import durations
import plan
import report
from inputs import Inputs
from plan import ROOT, Group, Plan, Table
from records import Records
from scheduler import SHARE_MIN_LONG, Job, Queue, State, with_needs

sys.path.append(str(ROOT / "test"))
import probe  # noqa: E402
import sweeps  # noqa: E402

DURATIONS = ROOT / "test/run/durations.txt"
RESULTS = ROOT / "build/groups"
RECORDS = ROOT / "build/proof"
CI_JOB_SECONDS = 180
ACTIONS = {
    "--ci": "run the groups that CI runs after check: all that are not long",
    "--proof": "run the long jobs that have not passed with their present inputs, except those of emulated machines",
    "--emulated": "the same for the groups with emulated machines",
    "--list": "describe the groups",
    "--jobs": "list the jobs of each group",
    "--cases": "list every test case that CI runs; run make first",
    "--verify": "check that every end-to-end case is in a group, and in one part of its file",
    "--record": "write the durations of this tree's runs to test/run/durations.txt",
}


def draw_seed() -> str:
    return os.environ.get(sweeps.VARIABLE) or str(random.randrange(1 << 32))


def plan_of(table: Table, names: list[str], seed: str = sweeps.ALL) -> Plan:
    """The seed chooses among the jobs of a group, but leaves out no job that is named."""

    def matches(job: Job, name: str) -> bool:
        return (name == job.group and job.name in drawn) or name == job.name or fnmatch.fnmatchcase(job.name, name)

    every = Plan(table, table.groups.values()).tests
    drawn = {job.name for job in Plan(table, table.groups.values(), seed).tests}
    for name in names:
        if not any(matches(job, name) for job in every):
            sys.exit(f"There is no group or job {name}; test/run/groups.py --jobs lists them.")
    wanted = {job.name: job.group for job in every if any(matches(job, name) for name in names)}
    chosen = Plan(table, [group for group in table.groups.values() if group.name in wanted.values()])
    chosen.tests, chosen.seed = [job for job in chosen.tests if job.name in wanted], seed
    return chosen


def run(chosen: Plan, uses_records: bool = False) -> int:
    def on_end(job: Job) -> None:
        if records:
            records.add(job)
        if job.state == State.PASSED and not job.is_background:
            with (RESULTS / DURATIONS.name).open("a") as out:
                out.write(durations.as_text({job.name: (job.seconds, job.cpu_seconds)}))
        report.print_end(job, RESULTS)

    records: Records | None = None
    began, queue = time.monotonic(), Queue(durations.read(DURATIONS), plan.environment(), RESULTS, report.judge)
    print(f"{len(chosen.tests)} jobs and their builds; the output of each is in {RESULTS}", flush=True)
    queue.run([chosen.packages], on_end)  # they are among the inputs
    if uses_records:
        records = Records(RECORDS, Inputs(queue.env), chosen.tests)
    if any(chosen.table.groups[job.group].long for job in chosen.tests):
        queue.share_min = SHARE_MIN_LONG
        queue.env[sweeps.VARIABLE] = chosen.seed  # only now, because a pass with any drawn seed counts
        print(f"{sweeps.VARIABLE}={chosen.seed}", flush=True)
    jobs = with_needs([chosen.packages, *(job for job in chosen.tests if job.state == State.NOT_RUN)])
    queue.run(jobs, on_end)
    builds = [job for job in jobs if job not in chosen.tests]
    has_passed = report.print_results(builds + chosen.tests, RESULTS, time.monotonic() - began)
    return 130 if queue.is_interrupted else 0 if has_passed else 1


def record_durations(table: Table) -> int:
    """Update the rows of the jobs that have passed in this tree, and drop those of jobs that are gone."""
    measured = durations.read(RESULTS / DURATIONS.name)
    if not measured:
        sys.exit("No job has passed in this tree yet. Run a group first.")
    jobs = {job.name: job for job in Plan(table, table.groups.values()).tests if not job.is_background}
    rows = {name: row for name, row in (durations.read(DURATIONS) | measured).items() if name in jobs}
    DURATIONS.write_text(durations.HEAD + durations.as_text(rows))
    print(f"{DURATIONS} has {len(rows)} of {len(jobs)} jobs")
    for name, (seconds, _) in rows.items():
        if seconds > CI_JOB_SECONDS and not table.groups[jobs[name].group].long:
            print(f"{name} takes {seconds:.0f} s; split it in groups.toml, so that no part exceeds {CI_JOB_SECONDS} s")
    return 0


def prepare_machine(is_only_check: bool) -> None:
    """Say what is lacking before anything is built, and end if the groups cannot do without it."""
    machine = probe.examine()
    # Their absence says nothing about the kernel. The first job installs them, and each test looks again.
    if not (shutil.which("nft") and shutil.which("iptables")):
        machine = dataclasses.replace(machine, lacks=machine.lacks - probe.FIREWALLS)
    for line in machine.describe():
        print(line)
    if not is_only_check and (machine.way != "root" or machine.lacks & {"root", "ipv6_loopback"}):
        sys.exit(f"These tests need root with {probe.RIGHTS}, and the address ::1. make check and make quick do not.")
    if machine.lacks:
        print("Tests that need more than this machine gives are left out, and counted at the end.", flush=True)
    # Tests of bridges set the options of this module in their namespaces, which does not load it.
    if not os.path.isdir("/proc/sys/net/bridge"):
        subprocess.run("modprobe br_netfilter", shell=True, stderr=subprocess.DEVNULL)


def run_exclusively(chosen: Plan, uses_records: bool) -> int:
    if uses_records and not (ROOT / ".git").exists():
        sys.exit("The long groups need a clone of the repository.")
    RESULTS.mkdir(parents=True, exist_ok=True)
    with (RESULTS / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("Other groups are running in this tree. To run several, name them in one command.")
        prepare_machine(all(job.group == "check" for job in chosen.tests))
        return run(chosen, uses_records)


def prove(table: Table, groups: list[Group], action: str) -> int:
    """A new seed could leave out the case that has failed, so the old one stays until all jobs have passed."""
    if given := os.environ.get(sweeps.VARIABLE):
        return run_exclusively(Plan(table, groups, given), True)
    kept = RECORDS / f"{action}.seed"
    if not kept.exists():
        RECORDS.mkdir(parents=True, exist_ok=True)
        kept.write_text(draw_seed())
    code = run_exclusively(Plan(table, groups, kept.read_text()), True)
    if code == 0:
        kept.unlink()
    return code


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument("names", nargs="*", default=[], metavar="NAME", help="run these groups or jobs")
    for flag, text in ACTIONS.items():
        what.add_argument(flag, action="store_true", help=text)
    args = parser.parse_args()
    os.chdir(ROOT)
    table = plan.parse(plan.TABLE.read_text())
    groups = list(table.groups.values())
    short = [group for group in groups if not group.long]
    if args.names:
        return run_exclusively(plan_of(table, args.names, draw_seed()), False)
    if args.ci:
        return run_exclusively(Plan(table, [group for group in short if group.name != "check"]), False)
    if args.proof:
        return prove(table, [group for group in groups if group.long and not group.emulated], "proof")
    if args.emulated:
        return prove(table, [group for group in groups if group.emulated], "emulated")
    if args.verify:
        return cases.verify(table)
    if args.record:
        return record_durations(table)
    if args.list:
        print(*(f"make {group.name:26}{group.about}" for group in groups), sep="\n")
    elif args.jobs:
        print(*(f"{job.group:26}{job.name}" for job in Plan(table, groups).tests), sep="\n")
    else:
        print(*cases.cases_of(Plan(table, short).tests), sep="\n")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
