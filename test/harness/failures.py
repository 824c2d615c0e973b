"""A pytest plugin that reports a failure at once, saves its evidence, and rebuilds the fixtures of its file."""

from __future__ import annotations  # pytest 6 lacks the names of its types

import builtins
import collections
import os
import pathlib
import re
from collections.abc import Generator
from typing import Any

import pytest
from evidence import Evidence
from mesh import ROOT

FAILURES_MAX = 8  # in one file; later ones cost neither disk space nor a new mesh
TAIL_LINES = 25
EXCEPTION_GROUP = getattr(builtins, "BaseExceptionGroup", Exception)  # new in Python 3.11


def file_of(item: pytest.Item) -> pathlib.Path:
    return pathlib.Path(item.location[0])  # pytest 6 has no item.path


def tails(folder: pathlib.Path) -> str:
    """The end of each log, and the start of each sanitizer report, for readers who have only the output."""
    parts = []
    for path in sorted(folder.rglob("*")):
        is_report = re.fullmatch(r"report\.\d+", path.name)
        if path.is_file() and (is_report or path.name.split(".")[-1] == "log"):
            if lines := path.read_text(errors="replace").splitlines():
                parts += [f"---- {path.relative_to(folder)}", *(lines[:60] if is_report else lines[-TAIL_LINES:])]
    return "\n".join(parts)


class Failures:
    def __init__(self, config: pytest.Config) -> None:
        config.addinivalue_line("markers", "sequential: builds on earlier tests, so it gets their mesh after a failure")
        self.config = config
        self.folder = pathlib.Path(os.environ.get("WEFT_EVIDENCE") or ROOT / "build/evidence").absolute()
        self.evidence = Evidence.current = Evidence()
        self.counts: collections.Counter[pathlib.Path] = collections.Counter()
        self.needs_rebuild = False

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Function) -> Generator[None, Any, None]:
        report = (yield).get_result()
        if report.failed and self.counts[file_of(item)] < FAILURES_MAX:
            self.counts[file_of(item)] += 1
            self.needs_rebuild = True
            try:
                self.save(item, report)
            except OSError as e:
                report.sections.append(("evidence", f"cannot be saved: {e}"))
        self.evidence.clear()

    def save(self, item: pytest.Function, report: pytest.TestReport) -> None:
        if isinstance(own := (item.funcargs or {}).get("tmp_path"), pathlib.Path):
            self.evidence.states.setdefault(own, {})
        folder = self.evidence.save(self.folder / file_of(item).stem, re.sub(r"\W+", "_", item.name)[:80])
        (folder / "failure.txt").write_text(f"{item.nodeid}\n{report.longreprtext}\n", errors="replace")
        report.sections += [("logs", tails(folder)), ("evidence", str(folder))]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """test/run/scheduler.py passes these lines on while the file still runs."""
        terminal = self.config.pluginmanager.get_plugin("terminalreporter")
        if report.failed and terminal:
            lines = [f"{report.nodeid} ({report.when})", *re.findall(r"^E( .{,300})", report.longreprtext, re.M)[:3]]
            lines += [f"   evidence: {text}" for title, text in report.sections if title == "evidence"]
            terminal.write("\n" + "".join(f"failure: {line}\n" for line in lines), flush=True)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        if not self.needs_rebuild or item.get_closest_marker("sequential"):
            return
        self.needs_rebuild = False
        print("An earlier test failed, so this one has new fixtures. If it needs the old ones, mark it sequential.")
        try:
            # pytest has no public way to end a scope early. This ends all scopes below the session.
            item.session._setupstate.teardown_exact(item.session)  # type: ignore[arg-type]
        except (Exception, pytest.fail.Exception, EXCEPTION_GROUP) as e:
            print(f"The teardown of the old fixtures failed too: {e}")
        self.evidence.clear()

    def pytest_unconfigure(self) -> None:
        self.evidence.clear()
        Evidence.current = None
