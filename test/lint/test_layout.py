"""The end-to-end tests and their harness keep the layout that test/README.md describes."""

import pathlib
import re

TESTS = pathlib.Path(__file__).resolve().parents[1]
SOURCES = {path: path.read_text() for folder in ("e2e", "harness") for path in (TESTS / folder).rglob("*.py")}


def test_no_test_is_imported():
    pattern = re.compile(r"^\s*(from|import) (\w+\.)*test_\w+", re.M)
    importers = [path.name for path, text in SOURCES.items() if pattern.search(text)]
    assert importers == [], "move what they share to test/harness/fixtures"


def test_each_file_is_in_the_folder_of_a_subject():
    assert [path for path in SOURCES if path.match("test_*.py") and path.parents[1] != TESTS / "e2e"] == []


def test_no_two_modules_have_one_name():
    """All these folders are on one module search path."""
    names = [path.name for folder in ("e2e/*", "harness", "apps", "mocks") for path in TESTS.glob(f"{folder}/*.py")]
    assert [name for name in names if names.count(name) > 1] == []


def test_the_programs_that_tests_name_exist():
    named = {found for text in SOURCES.values() for found in re.findall(r'\b(APPS|MOCKS|HARNESS) / "(.+?)"', text)}
    assert named and [file for folder, file in named if not (TESTS / folder.lower() / file).exists()] == []


def test_netns_has_only_links_that_work():
    assert [path.name for path in TESTS.glob("netns/*.*") if not (path.is_symlink() and path.exists())] == []
