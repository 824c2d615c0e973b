"""tidy.py checks each content once, with stand-ins for clang's tools."""

import pathlib

import pytest
import tidy


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Writes files, and returns the sources that are then checked, and the findings."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tidy, "VERSIONS", "cat version")
    seen = []

    def having(word, sources):
        return [source for source in sources if word in pathlib.Path(source).read_text()]

    monkeypatch.setattr(tidy, "tidy", lambda source, _: seen.append(source) or having("untidy", [source]))
    monkeypatch.setattr(tidy.c_strings, "findings", lambda sources, _: having("unterminated", sources))

    def run(files, *flags):
        seen.clear()
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        found = tidy.check(tmp_path / "passed", ["a.d", "b.d"], list(flags))
        return " ".join(sorted(seen)), found

    lists = {"a.d": "a.o: \\\n a.c \\\n a.h\na.h:\n", "b.d": "b.o: b.c\n"}
    assert run({"a.c": "", "a.h": "", "b.c": "", **lists}) == ("a.c b.c", [])
    return run


def test_only_new_contents_flags_and_tools_are_checked(check):
    assert check({"a.c": ""}) == ("", [])
    assert check({"a.h": "new"}) == ("a.c", [])
    assert check({"a.h": "", "b.c": "new"}) == ("b.c", [])
    assert check({}, "-DX") == check({"version": "2"}) == ("a.c b.c", [])


@pytest.mark.parametrize("flaw", ["untidy", "unterminated"])
def test_a_finding_is_reported_each_time(check, flaw):
    assert check({"b.c": flaw}) == check({}) == ("b.c", ["b.c"])
