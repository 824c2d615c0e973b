"""Waits: how often they probe, and when they skip idle time."""

import datetime
import re
import subprocess
import time

import idle_time
import mesh
import pytest
from fixtures.standalone import Edge
from mesh import Failed, wait_until


@pytest.fixture
def skipper(skips_idle_time, tmp_path):
    skips_idle_time.edge = Edge(tmp_path).start()
    yield skips_idle_time
    skips_idle_time.edge.stop()


def skipped_in_vain(skipper, seconds=1.5):
    before = skipper.skipped_seconds
    with pytest.raises(Failed, match="waited"):
        wait_until("nothing", lambda: False, seconds)
    return skipper.skipped_seconds - before


def test_pauses_grow_with_the_wait_and_end_at_its_limit(monkeypatch):
    pauses = []
    monkeypatch.setattr(time, "monotonic", lambda: sum(pauses))
    monkeypatch.setattr(mesh, "pause", lambda seconds, *_: pauses.append(seconds))
    with pytest.raises(Failed):
        wait_until("nothing", lambda: False, 5)
    assert (pauses[0], max(pauses)) == mesh.POLL_SECONDS and len(pauses) < 80 and 5 < sum(pauses) < 5.03


def test_weft_and_the_test_see_the_skipped_time(skipper):
    goal = skipper.skipped_seconds + 10
    wait_until("time is skipped", lambda: skipper.skipped_seconds >= goal, 120)
    assert time.clock_gettime(time.CLOCK_MONOTONIC) + goal <= time.monotonic()
    before = time.time()
    skipper.edge.stop()
    logged = re.findall(r"(?m)^(\S+)Z ", skipper.edge.log.read_text())[-1]
    assert before - 1 <= datetime.datetime.fromisoformat(f"{logged}+00:00").timestamp() <= time.time()


def test_skipped_time_counts_against_the_limit(skipper):
    probes = []
    with pytest.raises(Failed, match="waited 30 s"):
        wait_until("nothing", lambda: probes.append(skipper.clock.advance(31000)), 30)
    assert len(probes) == 1


def test_the_end_of_a_wait_passes_in_real_time(skipper):
    assert skipped_in_vain(skipper, 3) <= 2


def test_nothing_is_skipped_while_a_process_computes(skipper):
    with subprocess.Popen(["sh", "-c", "while :; do :; done"]) as busy:
        try:
            assert skipped_in_vain(skipper, 1) == 0
        finally:
            busy.kill()


def test_nothing_is_skipped_during_a_load(skipper, monkeypatch):
    monkeypatch.setattr(mesh.Load, "running", set())
    mesh.Load(None, 0)
    assert skipped_in_vain(skipper) == 0


def test_nothing_is_skipped_beside_a_weft_with_another_clock(skipper, tmp_path):
    other = Edge(tmp_path / "other").start(CLOCK_BOARD="")
    try:
        assert skipped_in_vain(skipper) == 0
    finally:
        other.stop()


def test_an_older_kernel_waits_in_real_time(skipper, monkeypatch):
    monkeypatch.setattr(idle_time, "SYS_PIDFD_GETFD", -1)
    assert skipped_in_vain(skipper) == 0
