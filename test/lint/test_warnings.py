"""Every warning, note, problem code and caveat has a verdict in warnings.toml."""

import pathlib
import sys

import pytest

tomllib = pytest.importorskip("tomllib", reason="needs Python 3.11")

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import warning_table  # noqa: E402

ROOT = warning_table.ROOT
TABLE = tomllib.loads((ROOT / warning_table.TABLE).read_text())


def fail_on(flaws):
    if lines := list(flaws):
        pytest.fail("\n".join([f"in {warning_table.TABLE}:", *lines]), pytrace=False)


def test_each_warning_and_caveat_has_one_row():
    fail_on(warning_table.check_rows(TABLE, *warning_table.find_all(ROOT)))


def test_each_group_has_a_verdict_and_its_tests():
    fail_on(warning_table.check_groups(TABLE, ROOT))


@pytest.mark.parametrize(
    "statement, found",
    [
        ('WARN(c, check_member(n, "port"), "port %u is "\n "open; close it", n)->hint = STR("a b");',
         {"port _ is open close it"}),
        ('UNSAFE_IF(is(n, "a"), c, FIND_VALUE, n, "it never matches");', {"it never matches"}),
        ('UNSAFE(c, FIND_VALUE, n, "it never matches");', set()),
        ('findings_add(f, FIND_WARNING, SEVERITY_WARNING, "it is skipped");', {"it is skipped"}),
        ('fprintf(stderr, "weft: warning: %.*s is open\\n", STR_ARG(s));', {"_ is open"}),
        ('tell(a, TELL_NOTE, "the host\'s key");', {"the host's key"}),
        ('problems_add(p, is_used ? PROBLEM_X : PROBLEM_NOTE, "it ends");', {"it ends"}),
        ('json_str_if(w, "warning", doubt);', {"report()"}),
        ('log_warn("%s", err.text);', {"report()"}),
        ('FAIL(c, n, FIND_VALUE, "it is wrong"); /* WARN(c, n, "not this"); */', set()),
        ('if (x->severity == SEVERITY_WARNING) f(node_get(n, "warning"));', set()),
    ],
)
def test_a_message_is_found(statement, found):
    assert warning_table.messages_in(f"static void report(void)\n{{\n    {statement}\n}}\n") == found


def test_a_caveat_is_found():
    page = "## Limits\n\n- One [a](b).\n- Two\n  lines.\n\n### More\n\n| A |\n|---|\n| Row |\n\n## Other\n\nText.\n"
    assert list(warning_table.passages_in(page)) == [
        ("One a", True), ("Two lines", True), ("Row", True), ("Text", False)]


@pytest.mark.parametrize(
    "rows, words",
    [
        (["the port is open", "the port is closed"], ""),
        (["the port is open"], 'add to the group whose reason holds: "a.c" = ["the port is closed"]'),
        (["the port is open", "the port is closed", "it is gone"], 'remove "it is gone"'),
        (["the port is open", "the port is closed", "the port is open to"], "another group has it"),
        (["the port"], "is ambiguous"),
    ],
)
def test_a_missing_or_outdated_row_is_reported(rows, words):
    texts = {"a.c": {"the port is open to all", "the port is closed for now"}}
    flaws = "\n".join(warning_table.check_rows({"harmless": {"g": {"a.c": rows}}}, texts, texts))
    assert words in flaws and bool(flaws) == bool(words)


@pytest.mark.parametrize(
    "verdict, group, words",
    [
        ("refused", {"why": "x", "tests": ["a_test.c:it_is_refused", "test_a.py:test_it"]}, ""),
        ("refused", {"why": "x"}, "add tests"),
        ("closed", {"why": "x", "tests": ["a_test.c:it_is"]}, "there is no test a_test.c:it_is"),
        ("closed", {"why": "x", "tests": ["test_b.py:test_it"]}, "there is no test"),
        ("open", {"why": "x"}, ""),
        ("wider", {"why": "x"}, "refuse or close this"),
        ("harmless", {}, "add why"),
    ],
)
def test_a_group_without_proof_is_reported(tmp_path, verdict, group, words):
    (tmp_path / "a_test.c").write_text("TEST(it_is_refused)\n")
    (tmp_path / "test_a.py").write_text("def test_it(mesh):\n")
    flaws = "\n".join(warning_table.check_groups({verdict: {"g": group}}, tmp_path))
    assert words in flaws and bool(flaws) == bool(words)
