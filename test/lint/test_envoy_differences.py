"""The list of Envoy's differences names tests and requests that are run, and its page is current."""

import pathlib
import sys

import pytest

pytest.importorskip("tomllib", reason="needs Python 3.11")

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "test" / folder) for folder in ("run", "harness", "istio")]
import envoy_differences  # noqa: E402
import plan  # noqa: E402
import scenario  # noqa: E402

TABLE = envoy_differences.read()


def test_the_page_is_current():
    assert envoy_differences.PAGE.read_text() == TABLE.page(), "make reference"
    assert {entry.section for entry in TABLE.entries} <= set(envoy_differences.SECTIONS)


def test_each_listed_test_runs_with_envoy():
    files = {file for group in plan.parse(plan.TABLE.read_text()).groups.values() for file in group.on_envoy.split()}
    for name in TABLE.by_test:
        file, test = name.partition("[")[0].split(":")
        assert file in files and f"def test_{test}(" in (ROOT / plan.path_of(file)).read_text(), name


def test_each_listed_request_exists():
    counts = {one.name: len(one.requests) for one in scenario.read()}
    assert [(name, number) for name, number in TABLE.by_request if number >= counts.get(name, 0)] == []
