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
import groups  # noqa: E402

TABLE = groups.parse(groups.TABLE.read_text())
# Where tests may be, and the steps that together run all of them.
PLACES = {
    r"test/unit/.*_test\.c|test/fuzz/(\w+/)?fuzz_\w+\.c": {"make unit SLOW=no", "make unit SLOW=only"},
    r"test/world/\w+_test\.c": {"make stories SLOW=no", "make stories SLOW=only"},
    r"test/soak/\w+_test\.c": {"make soak"},
    r"test/lint/test_\w+\.py": {"make layers"},
}


def test_every_file_of_tests_is_run_by_a_group():
    steps = {step for group in TABLE.groups.values() for step in group.steps}
    named = {groups.path_of(file) for long in (False, True) for file in TABLE.owned(long)}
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
    pattern = re.compile(r"takes_long\(|skipif\(.*environ|^\s*if .*environ.*:\n+\s*(@pytest|def test_)", re.M)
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
    table = groups.parse('[x]\nabout = ""\nfiles = "a"\n[y]\nabout = ""\nlong = true\nfiles = "b"\n')
    cases = {(file, "short") for file in short.split()}
    flaws = "".join(groups.find_strays(table, cases, cases | {(file, "long") for file in long.split()}))
    assert words in flaws and bool(flaws) == bool(words)


@pytest.fixture
def table_of(tmp_path, monkeypatch):
    """Makes long groups of one command each, which install and build nothing."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(groups, "RESULTS", tmp_path)
    monkeypatch.setattr(groups, "load_bridge_module", lambda: None)
    monkeypatch.setattr(groups, "steps_of", lambda group: [(step, step) for step in group.steps])
    return lambda **steps: groups.Table({n: groups.Group(n, "", True, steps=(s,)) for n, s in steps.items()}, [])


def test_the_long_groups_continue_where_they_stopped(table_of, tmp_path):
    table = table_of(a="printf a >>ran", b="printf b >>ran; test -e mended", c="printf c >>ran")
    assert groups.run_long(table) == 1
    assert groups.run_long(table) == 1
    (tmp_path / "mended").touch()
    assert groups.run_long(table) == 0
    assert (tmp_path / "ran").read_text() == "abc" + "b" + "b"
    assert groups.run_long(table) == 0  # a new round
    assert (tmp_path / "ran").read_text().endswith("babc")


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
    assert groups.run_groups(table, table.groups.values()) == code
    assert capsys.readouterr().out.splitlines()[-1] == last_line


@pytest.mark.parametrize("ci, has_rights", [("true", True), ("true", False), ("", True), ("", False)])
def test_a_lacking_right_is_counted_and_fails_only_ci_with_all_rights(table_of, capsys, monkeypatch, ci, has_rights):
    monkeypatch.setenv("CI", ci)
    monkeypatch.setattr(groups.probe, "has_all_rights", lambda: has_rights)
    table = table_of(a="echo 'skipped: needs CAP_X\nSKIPPED [3] ../a b/c.py:3: needs CAP_X\n5 passed in 1.50s'")
    code, out = groups.run_groups(table, table.groups.values()), capsys.readouterr().out
    assert "a: left out    4: needs CAP_X\n" in out
    is_complete = ci and has_rights
    assert (code, out.splitlines()[-1]) == ((1, "FAILED: a") if is_complete else (0, "5 passed, 0 failed, 4 left out"))


def test_a_unit_test_that_is_skipped_without_a_reason_fails_its_group(table_of, tmp_path):
    lines = ["[  SKIPPED ] a", "[==========] 1 test(s) run.", "[  SKIPPED ] 1 test(s), listed below:", "[  SKIPPED ] a"]
    (tmp_path / "program").write_text("#!/bin/sh\n" + "".join(f"echo '{line}'\n" for line in lines))
    (tmp_path / "program").chmod(0o755)
    table = table_of(a=shlex.join([sys.executable, str(ROOT / "test/run/run_programs.py"), "./program"]))
    assert groups.run_groups(table, table.groups.values()) == 1
    assert (tmp_path / "a/1.log").read_text().count("gives no reason") == 1


def test_tests_need_only_what_the_probe_examines():
    """A misspelt name would never leave its test out."""
    sources = [path for pattern in ("unit/**/*.[ch]", "e2e/**/*.py") for path in (ROOT / "test").glob(pattern)]
    named = {
        name for path in sources for name in re.findall(r'\b(?:test_needs|skip_without)\("(\w+)"', path.read_text())
    }
    assert "namespaces" in named and named <= set(groups.probe.NEEDS)


def test_the_demo_and_make_check_use_nothing_of_python_3_11():
    """Ubuntu 22.04 has 3.10. A test that needs more says so with importorskip."""
    folders = ("lint", "unit", "harness", "apps", "demo")
    paths = [*ROOT.glob("test/*.py"), *(path for folder in folders for path in ROOT.glob(f"test/{folder}/**/*.py"))]
    paths += [ROOT / groups.path_of(file) for file in TABLE.files(TABLE.groups["check"])]
    newer = re.compile(r"^import tomllib|datetime[.]UTC|hashlib[.]file_digest|contextlib[.]chdir|import.* Self$", re.M)
    assert [path.name for path in paths if newer.search(path.read_text())] == []


if sys.version_info >= (3, 11):
    import tomllib

    def test_the_table_is_read_as_tomllib_reads_it():
        def words(sections):
            return {(name, key): str(value).split() for name in sections for key, value in sections[name].items()}

        text = groups.TABLE.read_text()
        assert words(groups.read_sections(text)) == words(tomllib.loads(text))


@pytest.fixture
def run_files(table_of, tmp_path, monkeypatch):
    """Runs two groups with one worker. Each file appends its name to the file `ran`, and then runs its script."""
    monkeypatch.setattr(groups, "DURATIONS", tmp_path / "recorded/durations.txt")
    groups.DURATIONS.parent.mkdir()
    groups.DURATIONS.write_text("a 1 0\nb 30 0\nc 20 0\ngone 5 0\n")

    def run(step="true", **scripts):
        def command_of(file):
            return ["sh", "-c", f"printf {file} >>ran; " + scripts.get(file, "echo 2 passed in 0.1s")]

        monkeypatch.setattr(groups, "command_of", command_of)
        x = groups.Group("x", "", files="a b", workers=1, steps=("printf X >>ran", step))
        y = groups.Group("y", "", files="c d", steps=("printf X >>ran", "printf Y >>ran"))
        run.table = groups.Table({"x": x, "y": y}, [])
        return groups.run_groups(run.table, [x, y]), (tmp_path / "ran").read_text()

    return run


def test_the_files_of_all_groups_follow_the_steps_with_unknown_and_long_ones_first(run_files, capsys):
    assert run_files() == (0, "XYdbca")
    assert capsys.readouterr().out.endswith("\n8 passed, 0 failed\n")


def test_a_failed_step_stops_only_its_group(run_files):
    assert run_files(step="false") == (1, "XYdc")


@pytest.mark.parametrize("end", ["exit 1", "exit 5", "kill -9 $$", "echo 'SKIPPED [1] c.py:1: no serf'; exit 5"])
def test_a_failed_file_fails_only_its_group(run_files, capsys, end):
    assert run_files(c=end) == (1, "XYdbca")
    assert capsys.readouterr().out.endswith("\nFAILED: y\n")


def test_a_whole_file_may_be_skipped_for_lack_of_the_corpus(run_files):
    assert run_files(c="echo 'SKIPPED [1] c.py:1: no corpus'; exit 5")[0] == 0


def test_a_failure_is_printed_while_its_file_runs(run_files):
    script = "echo failure: early; timeout 30 sh -c 'until grep -q early out; do sleep 0.02; done'"
    with open("out", "w") as out, contextlib.redirect_stdout(out):
        assert run_files(c=script)[0] == 0


def test_the_durations_of_passed_files_are_recorded(run_files):
    run_files(c="exit 1")
    groups.record_durations(run_files.table)
    rows = groups.e2e_queue.read_durations(groups.DURATIONS)
    assert set(rows) == set("abcd") and rows["c"] == (20, 0) and rows["b"][0] < 30


def test_the_files_run_against_the_library_that_make_was_given(monkeypatch):
    monkeypatch.setenv("TLS_VARIANT", "openssl")
    jobs = groups.jobs_of(TABLE, TABLE.groups["check"])
    assert {job.env["WEFT_BIN"] for job in jobs} == {str(ROOT / "build/release-openssl/weft")}


def test_make_test_is_make_check_and_make_help_names_the_targets():
    done = subprocess.run(["make", "-n", "test"], cwd=ROOT, capture_output=True, text=True)
    assert "\ntest/run/groups.py check\n" in done.stdout
    assert "\nmake demo " in subprocess.run(["make", "help"], cwd=ROOT, capture_output=True, text=True).stdout


def test_each_group_is_a_target_of_make():
    done = subprocess.run(["make", "-n", *TABLE.groups], cwd=ROOT, capture_output=True, text=True)
    assert re.findall(r"^test/run/groups.py (\S+)$", done.stdout, re.M) == list(TABLE.groups), done.stderr
