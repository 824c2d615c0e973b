"""Every row of test/mutants/guards.txt still fits its source and its test."""
import dataclasses
import pathlib
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "mutants"))
import mutants  # noqa: E402


def test_every_row_fits_the_tree():
    guards = mutants.parse(mutants.TABLE.read_text())
    assert [f"{guard}: {flaw}" for guard in guards if (flaw := mutants.find_flaw(guard))] == []


@pytest.mark.parametrize(
    "change, words",
    [
        ({}, ""),
        ({"source": "b.c"}, "there is no file b.c"),
        ({"before": "x > 1"}, "0 times"),
        ({"before": "return"}, "2 times"),
        ({"program": "b"}, "there is no file test/unit/b_test.c"),
        ({"test": "it_is"}, "has no test it_is"),
    ],
)
def test_an_outdated_row_is_reported(tmp_path, change, words):
    (tmp_path / "test/unit").mkdir(parents=True)
    (tmp_path / "a.c").write_text("if (x <\n    1)\n    return -1;\nreturn 0;\n")
    (tmp_path / "test/unit/a_test.c").write_text("TEST(it_is_refused)\n")
    (guard,) = mutants.parse("# a comment\n\na.c: the bound\n- x < 1\n+ false\na it_is_refused\n")
    flaw = mutants.find_flaw(dataclasses.replace(guard, **change), tmp_path)
    assert words in flaw and bool(flaw) == bool(words)


def test_a_malformed_row_is_refused():
    with pytest.raises(ValueError):
        mutants.parse("a.c: the bound\n- x < 1\na it_is_refused\n")
