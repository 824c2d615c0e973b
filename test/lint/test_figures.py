"""The chart and the tables of performance are those of the benchmark's recorded run."""

import json
import pathlib
import sys

import pytest

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "bench"))
import figures  # noqa: E402
import outputs  # noqa: E402


@pytest.fixture
def run():
    return json.loads(figures.RUN.read_text())


def test_the_pages_and_the_chart_are_current(run):
    found = figures.figures_of(run)
    assert [
        path.name for path, text in found.files().items() if path.read_text() != text
    ] == [], "test/bench/figures.py"
    shown = [block[2] for page in figures.PAGES for block in figures.BLOCK.finditer(page.read_text())]
    assert sorted(shown) == sorted(found.blocks())


@pytest.mark.parametrize("measure, cell", [("cpu_us", "**0.80×**"), ("per_s", "**2.0×**")])
def test_a_peer_stands_with_its_best_figure_in_bold_if_it_beats_weft(run, measure, cell):
    ratios = run["joined"]["rows"]["http"]["measures"][measure]["ratios"]
    ratios |= {"haproxy": [0.5, 0, 9], "haproxy-tuned": [1.25, 0, 9]}
    assert figures.figures_of(run).cell(figures.Line("", "http", measure), "HAProxy, tuned") == cell


@pytest.mark.parametrize(
    "build, label",
    [
        ("weft 0.7.0 (commit aaa, mbedTLS 3.6.7)", "weft 0.7.0"),
        ("weft 0.7.0 (commit bbb, mbedTLS 3.6.7)", "the development version after 0.7.0 (commit bbb)"),
        ("weft 0.8.0 (commit bbb, mbedTLS 3.6.7)", "weft 0.8.0"),
    ],
)
def test_a_build_between_releases_is_named_as_such(run, build, label):
    run["joined"]["builds"] = {"weft": build, "before": "weft 0.7.0 (commit aaa, mbedTLS 3.6.7)"}
    assert figures.figures_of(run).version() == label


@pytest.mark.parametrize("read", [outputs.read_joined, outputs.read_quiet, outputs.read_load])
def test_a_row_that_was_interrupted_is_refused(read):
    with pytest.raises(ValueError, match="has not ended"):
        read("1000 agents joined and in sync after 16.2 s, server CPU 3.3 s, memory 51 MB\n")


def test_an_incomplete_run_is_refused(run):
    with pytest.raises(ValueError, match="had errors: a stranger"):
        figures.figures_of(run | {"joined": run["joined"] | {"errors": ["a stranger is served"]}})
    del run["joined"]["rows"]["http"]["measures"]["cpu_us"]["ratios"]["haproxy-tuned"]
    with pytest.raises(ValueError, match="contenders: haproxy-tuned"):
        figures.figures_of(run)
    del run["joined"]["rows"]["h2"]
    with pytest.raises(ValueError, match="rows: h2"):
        figures.figures_of(run)
