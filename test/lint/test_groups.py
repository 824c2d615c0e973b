"""Every test is in a group of test/run/groups.toml, and the runner reports what its steps did."""
import contextlib
import pathlib
import re
import shlex
import subprocess
import sys

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "test/run"))
import cases  # noqa: E402
import durations  # noqa: E402
import groups  # noqa: E402
import inputs  # noqa: E402
import plan  # noqa: E402
import scheduler  # noqa: E402
import sweeps  # noqa: E402

TABLE = plan.parse(plan.TABLE.read_text())
# Where tests may be, and the steps that together run all of them.
PLACES = {
    r"test/unit/.*_test\.c|test/fuzz/(\w+/)?fuzz_\w+\.c": {"make unit SLOW=no", "make unit SLOW=only"},
    r"test/world/\w+_test\.c": {"make stories SLOW=no", "make stories SLOW=only"},
    r"test/soak/\w+_test\.c": {"make soak"},
    r"test/lint/test_\w+\.py": {"make layers"},
}


def test_every_file_of_tests_is_run_by_a_group():
    steps = {step for group in TABLE.groups.values() for step in (*group.steps, *group.programs)}
    named = {plan.path_of(file) for long in (False, True) for file in TABLE.owned(long)}
    files = {str(path.relative_to(ROOT)) for path in (ROOT / "test").rglob("*")}
    tests = {file for file in files if re.search(r"/(test_\w+\.py|\w+_test\.(c|py)|fuzz_\w+\.c)$", file)}
    taken = {file for file in tests for place, need in PLACES.items() if re.fullmatch(place, file) and need <= steps}
    assert sorted(tests - taken - named) == [], "add these to test/run/groups.toml"
    assert sorted(named - tests) == [], "remove these from test/run/groups.toml"


def test_the_slow_programs_exist():
    names = [line for line in (ROOT / "test/run/slow.txt").read_text().splitlines() if not line.startswith("#")]
    assert names and [name for name in names if not (ROOT / f"test/{name}.c").exists()] == []


def test_no_file_is_named_twice():
    for files in (TABLE.owned(False), TABLE.owned(True), TABLE.not_under_asan):
        assert [file for file in files if files.count(file) > 1] == []


def test_every_file_of_ci_runs_under_a_sanitizer_or_has_a_reason():
    under = {file for group in TABLE.groups.values() if group.asan for file in TABLE.files(group)}
    assert set(TABLE.owned(False)) - under == set(TABLE.not_under_asan)


def test_only_check_long_selects_cases():
    """Any other variable would hide a case from all groups."""
    pattern = re.compile(
        r"takes_long\(|skipif\(.*environ|[\"']CHECK_LONG|^\s*if .*(environ|IS_LONG).*:\n+\s*(@pytest|def test_)", re.M
    )
    assert [path.name for path in (ROOT / "test/e2e").rglob("test_*.py") if pattern.search(path.read_text())] == []


@pytest.mark.parametrize(
    "short, long, words",
    [
        ("a", "b", ""),
        ("a b", "b", "test_b.py has cases for a group for CI"),
        ("a", "a b", "test_a.py has cases for a long group"),
        ("a", "", "test_b.py is in a long group, and has no cases"),
    ],
)
def test_a_case_without_a_group_is_reported(short, long, words):
    table = plan.parse('[x]\nabout = ""\nfiles = "a"\n[y]\nabout = ""\nlong = true\nfiles = "b"\n')
    found = {(file, "short") for file in short.split()}
    flaws = "".join(cases.find_strays(table, found, found | {(file, "long") for file in long.split()}))
    assert words in flaws and bool(flaws) == bool(words)


@pytest.mark.parametrize(
    "first, second, sequential, words",
    [
        ("a", "bc", "", ""),
        ("a", "b", "", "c is in 0 parts"),
        ("ab", "bc", "", "b is in 2 parts"),
        ("abc", "", "", "the part f/2 has no case"),
        ("a", "bc", "c", "c is sequential"),
    ],
)
def test_parts_have_each_case_once(first, second, sequential, words):
    flaws = "".join(cases.find_bad_parts(list("abc"), {"f/1": list(first), "f/2": list(second)}, list(sequential)))
    assert words in flaws and bool(flaws) == bool(words)


def test_a_case_is_in_the_first_part_that_matches_or_in_the_last():
    parts = plan.Table({}, [], {"f": ["a or b", "c"]}).parts_of("f")
    assert [term for _, term in parts.values()] == ["(a or b)", "(c) and not (a or b)", "not (a or b) and not (c)"]
    assert set(TABLE.parts) <= {*TABLE.owned(False), *TABLE.owned(True)}


def test_jobs_have_names_and_logs_of_their_own_and_only_one_make_builds():
    jobs = scheduler.with_needs(plan.Plan(TABLE, TABLE.groups.values()).tests)
    assert len({job.name for job in jobs}) == len({job.log_in(ROOT) for job in jobs}) == len(jobs)
    for job in jobs:
        if "make " in job.command and job.lock != "make":
            assert job.needs[-1].command == f"{job.command} RUN_PROGRAMS=true"


def test_jobs_are_chosen_by_name_or_pattern_and_bring_their_builds():
    chosen = groups.plan_of(TABLE, ["tcp:asan", "firewalls/?", "make demo"]).tests
    assert {job.name for job in chosen} == {"tcp:asan", "firewalls/1", "firewalls/2", "make demo"}
    assert "make MODE=asan all" in [job.name for job in scheduler.with_needs(chosen)]
    with pytest.raises(SystemExit, match="no group or job tpc"):
        groups.plan_of(TABLE, ["tcp", "tpc"])


@pytest.fixture
def table_of(tmp_path, monkeypatch):
    """Makes long groups of one command each, which install and build nothing."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(groups, "RESULTS", tmp_path)
    monkeypatch.setattr(plan, "INSTALL", ":")
    monkeypatch.setattr(plan, "BUILD", "true")
    monkeypatch.setattr(scheduler, "POLL_SECONDS", 0.002)
    return lambda **steps: plan.Table({n: plan.Group(n, "", True, steps=(s,)) for n, s in steps.items()}, [], {})


def run_all(table, uses_records=False):
    return groups.run(plan.Plan(table, table.groups.values()), uses_records)


def verdict(out):
    """The line with the groups that have failed, or else the last one, which always has the counts."""
    *_, before, last = out.splitlines()
    assert re.fullmatch(r"\d+ passed, \d+ failed(, \d+ left out)?", last)
    assert before.startswith("FAILED: ") != (", 0 failed" in last)
    return before if before.startswith("FAILED: ") else last


@pytest.fixture
def tree(table_of, tmp_path, monkeypatch):
    """A tree whose jobs write their names to `ran`. Calling it runs them as make release-proof does."""
    files = {
        "mesh/a.c": "",
        "docs/guide.md": "",
        "test/apps/app.py": "",
        "test/unit/a_test.c": "",
        "test/e2e/conftest.py": "import mesh",
        "test/e2e/x/test_a.py": "from fixtures.shop import (\n    one,\n)",
        "test/e2e/x/test_b.py": "'Not shop.py'\nPAGE = 'docs/guide.md'",
        "test/harness/mesh.py": "",
        "test/harness/fixtures/shop.py": "def one():\n    import etcd",
        "test/harness/etcd.py": "",
        "test/run/durations.txt": "",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(inputs, "LIST_FILES", "find mesh docs test -type f -print0")
    monkeypatch.setattr(inputs, "INSTALLED", "cat installed")
    monkeypatch.setattr(groups, "RECORDS", tmp_path / "records")
    monkeypatch.setattr(plan, "path_of", lambda file: f"test/e2e/x/test_{file}.py")
    monkeypatch.setattr(plan, "RUN_FILE", "f() { printf ${1: -4:1} >>ran; }; f")

    def prove(table, uses_records=True):
        (tmp_path / "ran").write_text("")
        return run_all(table, uses_records), "".join(sorted((tmp_path / "ran").read_text()))

    return prove


@pytest.mark.parametrize(
    "changed, again",
    [
        ("no-input", ""),
        ("mesh/a.c", "ablu"),
        ("mesh/new.c", "ablu"),
        ("installed", "ablu"),
        ("test/e2e/x/test_a.py", "al"),
        ("test/unit/a_test.c", "lu"),
        ("test/harness/mesh.py", "abl"),
        ("test/harness/etcd.py", "al"),
        ("test/apps/app.py", "abl"),
        ("docs/guide.md", "bl"),
        ("test/run/durations.txt", "l"),
    ],
)
def test_a_change_repeats_the_jobs_that_it_concerns(tree, changed, again):
    """a and b are end-to-end files, l is lint, and u the unit tests."""
    unit = 'f() { [ -n "$1" ] || printf u >>ran; }; f'
    group = plan.Group("x", "", files="a b", programs=(unit,), background=("printf l >>ran",))
    table = plan.Table({"x": group}, [], {})
    assert tree(table) == (0, "ablu")
    with open(changed, "a") as file:
        file.write("\n")
    assert tree(table) == (0, again)


def test_records_do_not_count_with_another_seed_or_in_ci(tree, table_of, monkeypatch):
    table = table_of(a="printf a >>ran")
    assert [tree(table), tree(table), tree(table, uses_records=False)] == [(0, "a"), (0, ""), (0, "a")]
    monkeypatch.setenv("WEFT_SEED", "another")
    assert tree(table) == (0, "a")


def test_the_long_groups_continue_where_they_stopped(tree, table_of, tmp_path, capsys):
    table = table_of(a="printf a >>ran; echo 3 passed in 0.1s", b="printf b >>ran; test -e mended", c="printf c >>ran")
    assert [tree(table), tree(table)] == [(1, "abc"), (1, "b")]
    (tmp_path / "mended").touch()
    assert [tree(table), tree(table)] == [(0, "b"), (0, "")]
    out = capsys.readouterr().out
    assert verdict(out) == "3 passed, 0 failed" and out.count("it has also failed with the same inputs") == 2


def test_an_interrupted_run_cleans_up_and_continues(tree, table_of, capsys):
    stop = "trap 'touch clean; exit' INT; [ -e clean ] || { kill $PPID; while :; do sleep 0.01; done; }"
    table = table_of(a=": make; printf a >>ran", b=f": make; printf b >>ran; {stop}", c=": make; printf c >>ran")
    assert tree(table) == (130, "ab")
    assert re.search("^not run: .*printf c >>ran: interrupted$", capsys.readouterr().out, re.M)
    assert tree(table) == (0, "bc")


def test_a_pass_does_not_count_if_an_input_has_changed_meanwhile(tree, table_of, tmp_path, capsys):
    table = table_of(a="printf a >>ran; [ -e once ] || echo edit | tee once mesh/a.c")
    assert tree(table) == (1, "a")
    assert "mesh/a.c has changed during the run" in capsys.readouterr().out
    (tmp_path / "mesh/a.c").write_text("")
    assert tree(table) == (0, "a")


@pytest.mark.parametrize(
    "output, code, last_line",
    [
        ("7 tests passed in 2 programs", 0, "7 passed, 0 failed"),
        ("SKIPPED [1] a.py:3: no corpus: x\n5 passed, 1 skipped in 1.50s", 0, "5 passed, 0 failed, 1 left out"),
        ("SKIPPED [1] a.py:3: serf is missing\n5 passed, 1 skipped in 1.50s", 1, "FAILED: a"),
    ],
)
def test_a_group_counts_its_tests_and_allows_no_skips(table_of, capsys, output, code, last_line):
    table = table_of(a=f"echo '{output}'")
    assert run_all(table) == code
    assert verdict(capsys.readouterr().out) == last_line


@pytest.mark.parametrize("ci, has_rights", [("true", True), ("true", False), ("", True), ("", False)])
def test_a_lacking_right_is_counted_and_fails_only_ci_with_all_rights(table_of, capsys, monkeypatch, ci, has_rights):
    monkeypatch.setenv("CI", ci)
    monkeypatch.setattr(groups.probe, "has_all_rights", lambda: has_rights)
    table = table_of(a="echo 'skipped: needs CAP_X\nSKIPPED [3] ../a b/c.py:3: needs CAP_X\n5 passed in 1.50s'")
    code, out = run_all(table), capsys.readouterr().out
    assert "a: left out    4: needs CAP_X\n" in out
    is_complete = ci and has_rights
    assert (code, verdict(out)) == ((1, "FAILED: a") if is_complete else (0, "5 passed, 0 failed, 4 left out"))


def test_a_unit_test_that_is_skipped_without_a_reason_fails_its_group(table_of, tmp_path):
    lines = ["[  SKIPPED ] a", "[==========] 1 test(s) run.", "[  SKIPPED ] 1 test(s), listed below:", "[  SKIPPED ] a"]
    (tmp_path / "program").write_text("#!/bin/sh\n" + "".join(f"echo '{line}'\n" for line in lines))
    (tmp_path / "program").chmod(0o755)
    table = table_of(a=shlex.join([sys.executable, str(ROOT / "test/run/run_programs.py"), "./program"]))
    assert run_all(table) == 1
    assert next(tmp_path.glob("a/*.log")).read_text().count("gives no reason") == 1


def test_tests_need_only_what_the_probe_examines():
    """A misspelt name would never leave its test out."""
    sources = [path for pattern in ("unit/**/*.[ch]", "e2e/**/*.py") for path in (ROOT / "test").glob(pattern)]
    named = {
        name for path in sources for name in re.findall(r'\b(?:test_needs|skip_without)\("(\w+)"', path.read_text())
    }
    assert "namespaces" in named and named <= set(groups.probe.NEEDS)


def test_the_demo_and_make_check_use_nothing_of_python_3_11():
    """Ubuntu 22.04 has 3.10. A test that needs more says so with importorskip."""
    folders = ("lint", "unit", "harness", "apps", "demo", "run")
    paths = [*ROOT.glob("test/*.py"), *(path for folder in folders for path in ROOT.glob(f"test/{folder}/**/*.py"))]
    paths += [ROOT / plan.path_of(file) for file in TABLE.files(TABLE.groups["check"])]
    newer = re.compile(r"^import tomllib|datetime[.]UTC|hashlib[.]file_digest|contextlib[.]chdir|import.* Self$", re.M)
    assert [path.name for path in paths if newer.search(path.read_text())] == []


if sys.version_info >= (3, 11):
    import tomllib

    def test_the_table_is_read_as_tomllib_reads_it():
        def words(sections):
            return {(name, key): str(value).split() for name in sections for key, value in sections[name].items()}

        text = plan.TABLE.read_text()
        assert words(plan.read_sections(text)) == words(tomllib.loads(text))


@pytest.fixture
def run_files(table_of, tmp_path, monkeypatch):
    """Runs two groups one job at a time. Each file appends its name to the file `ran`, and then runs its script."""
    monkeypatch.setattr(groups, "DURATIONS", tmp_path / "recorded/durations.txt")
    monkeypatch.setattr(plan, "path_of", str)
    monkeypatch.setattr(plan, "RUN_FILE", "sh")
    groups.DURATIONS.parent.mkdir()
    groups.DURATIONS.write_text("a 1 0\nb 30 0\nc 20 0\ngone 5 0\n")

    def run(step="true", **scripts):
        for file in "abcd":
            (tmp_path / file).write_text(f"printf {file} >>ran; " + scripts.get(file, "echo 2 passed in 0.1s"))
        x = plan.Group("x", "", files="a b", alone="a b", builds=("printf X >>ran", f"{step};"))
        y = plan.Group("y", "", files="c d", alone="c d", builds=("printf X >>ran", "printf Y >>ran"))
        run.table = plan.Table({"x": x, "y": y}, [], {})
        return run_all(run.table), (tmp_path / "ran").read_text()

    return run


def test_the_files_of_all_groups_follow_the_steps_with_unknown_and_long_ones_first(run_files, capsys):
    assert run_files() == (0, "XYdbca")
    assert capsys.readouterr().out.endswith("\n8 passed, 0 failed\n")


def test_a_failed_step_stops_only_its_group(run_files, capsys):
    assert run_files(step="false") == (1, "XYdc")
    assert "\nnot run: a, b: it needs false;\n" in capsys.readouterr().out


@pytest.mark.parametrize("end", ["exit 1", "exit 5", "kill -9 $$", "echo 'SKIPPED [1] c.py:1: no serf'; exit 5"])
def test_a_failed_file_fails_only_its_group(run_files, capsys, end):
    assert run_files(c=end) == (1, "XYdbca")
    assert capsys.readouterr().out.endswith(
        "\nFAILED: y\n6 passed, 1 failed" + ", 1 left out" * ("SKIPPED" in end) + "\n"
    )


def test_a_whole_file_may_be_skipped_for_lack_of_the_corpus(run_files):
    assert run_files(c="echo 'SKIPPED [1] c.py:1: no corpus'; exit 5")[0] == 0


def test_a_failure_is_printed_while_its_file_runs(run_files):
    script = "echo failure: early; timeout 30 sh -c 'until grep -q early out; do sleep 0.02; done'"
    with open("out", "w") as out, contextlib.redirect_stdout(out):
        assert run_files(c=script)[0] == 0


def test_the_durations_of_passed_files_are_recorded(run_files):
    run_files(c="exit 1")
    groups.record_durations(run_files.table)
    rows = durations.read(groups.DURATIONS)
    assert set(rows) == set("abcd") and rows["c"] == (20, 0) and rows["b"][0] < 30


def test_the_files_run_against_the_library_that_make_was_given(monkeypatch):
    monkeypatch.setenv("WEFT_VARIANT", "openssl")
    jobs = [job for job in groups.plan_of(TABLE, ["check"]).tests if job.source]
    assert {job.variables["WEFT_BIN"] for job in jobs} == {str(ROOT / "build/release-openssl/weft")}


def test_make_test_is_make_check_and_make_help_names_the_targets():
    done = subprocess.run(["make", "-n", "test"], cwd=ROOT, capture_output=True, text=True)
    assert "\ntest/run/groups.py check\n" in done.stdout
    assert "\nmake demo " in subprocess.run(["make", "help"], cwd=ROOT, capture_output=True, text=True).stdout


def test_each_group_is_a_target_of_make():
    done = subprocess.run(["make", "-n", *TABLE.groups], cwd=ROOT, capture_output=True, text=True)
    assert re.findall(r"^test/run/groups.py (\S+)$", done.stdout, re.M) == list(TABLE.groups), done.stderr


def arguments_of(job):
    words = shlex.split(job.command)
    return words[words.index(job.source) + 1 :]


def test_a_long_job_repeats_the_cases_of_ci_only_with_another_build_or_peer():
    table = plan.parse(
        '[ci]\nabout = ""\nfiles = "a"\n[asan]\nabout = ""\nlong = true\nasan = true\nfiles_of = ["ci"]\n'
        '[long]\nabout = ""\nlong = true\nfiles = "a b"\non_trixie = "a"\n[sweeps]\na = "x=1"\n'
    )
    assert {job.name: arguments_of(job) for job in plan.Plan(table, table.groups.values()).tests} == {
        "a": [],
        "a:asan": [],
        "a:long": [*plan.ONLY_LONG, "--sweep=a:x=1"],
        "b:long": [],
        "a:trixie:long": ["--sweep=a:x=1"],
    }


def test_a_file_that_check_long_changes_marks_the_cases_that_its_long_job_runs():
    texts = {path.name: path.read_text() for path in (ROOT / "test/e2e").rglob("test_*.py")}
    assert [name for name, text in texts.items() if "IS_LONG" in text and "mark.also_long" not in text] == []


def test_the_seed_chooses_only_among_the_repeats_of_long_groups():
    def names(seed, groups=TABLE.groups.values()):
        return {job.name for job in plan.Plan(TABLE, groups, seed).tests}

    short = [group for group in TABLE.groups.values() if not group.long]
    own = {f"{part}:long" for file in TABLE.owned(True) for part in (file, *TABLE.parts_of(file))}
    assert names("1") == names("1") != names("2") and names("1") < names("all")
    assert names("1") >= names("all", short) | (own & names("all"))
    taken = {job.source for job in groups.plan_of(TABLE, ["check-long-asan-host"], "1").tests}
    assert len(taken) == TABLE.groups["check-long-asan-host"].repeats
    assert len(groups.plan_of(TABLE, ["*:asan"], "1").tests) == len(groups.plan_of(TABLE, ["*:asan"]).tests)


def test_each_test_of_a_sweep_keeps_its_count_of_values_and_each_case_has_its_turn(monkeypatch):
    rows = [("wide", {"x": x, "y": y}) for x in "abc" for y in range(4)] + [("alike", {"x": x}) for x in "cba"]
    rows += [("narrow", {"x": "c"}), ("other", {"z": 1}), ("other", {"z": 2})]

    def kept(seed):
        monkeypatch.setenv("SWEEP_SEED", seed)
        out = sweeps.left_out(dict(enumerate(rows)), {"x": 1, "y": 2}, "file")
        return [row for number, row in enumerate(rows) if number not in out]

    runs = [kept(str(seed)) for seed in range(40)]
    for run in runs:
        assert [test for test, _ in run] == ["wide", "wide", "alike", "narrow", "other", "other"]
        assert run[0][1]["x"] == run[1][1]["x"] == run[2][1]["x"]
    assert all(any(row in run for run in runs) for row in rows)
    assert kept("0") == runs[0] and kept("all") == kept("") == rows
    with pytest.raises(ValueError, match="file has no long case with the parameter w"):
        sweeps.left_out(dict(enumerate(rows)), {"w": 1}, "file")


def test_a_proof_keeps_its_seed_until_it_has_passed(tree, table_of, tmp_path, monkeypatch, capsys):
    monkeypatch.delenv("SWEEP_SEED", raising=False)
    monkeypatch.setattr(groups, "run_exclusively", groups.run)
    table = table_of(a="echo $SWEEP_SEED >>seeds; test -e mended")

    def prove():
        return groups.prove(table, list(table.groups.values()), "proof")

    assert [prove(), prove()] == [1, 1]
    (tmp_path / "mended").touch()
    assert [prove(), prove()] == [0, 0]  # the second has a new seed, but nothing to run
    (tmp_path / "mesh/a.c").write_text("new")
    assert prove() == 0
    monkeypatch.setenv("SWEEP_SEED", "all")
    assert prove() == 0
    *first, second, given = (tmp_path / "seeds").read_text().split()
    assert first == first[:1] * 3 and second != first[0] and given == "all"
    assert f"\nSWEEP_SEED={second}\n" in capsys.readouterr().out


@pytest.mark.parametrize("long, share", [(False, scheduler.SHARE_MIN), (True, scheduler.SHARE_MIN_LONG)])
def test_only_a_run_with_long_groups_admits_more_idle_jobs(table_of, monkeypatch, long, share):
    shares = []
    monkeypatch.setattr(scheduler.Queue, "run", lambda queue, jobs, _: shares.append(queue.share_of(jobs[0])))
    run_all(plan.Table({"a": plan.Group("a", "", long, steps=("true",))}, [], {}))
    assert shares[-1] == share


def test_the_two_proofs_have_each_group_once_that_ci_lacks(monkeypatch):
    proved = []
    monkeypatch.chdir(ROOT)
    monkeypatch.setattr(groups, "prove", lambda _, chosen, __: proved.append([group.name for group in chosen]))
    for action in ("--proof", "--emulated"):
        monkeypatch.setattr(sys, "argv", ["groups.py", action])
        groups.main()
    assert sorted(proved[0] + proved[1]) == sorted(name for name, group in TABLE.groups.items() if group.long)
    assert "check-long-arm64" in proved[1]
