"""Skips the time in which a test waits only for weft's timers. A file asks for that with

    pytestmark = pytest.mark.usefixtures("skips_idle_time")

The weft processes of its hosts then share a Clock. When wait_until() has waited for a while and all processes of the
test sleep, that clock is advanced and the timerfd of each event loop is fired. time.monotonic() and time.time() of the
test advance too, so skipped time counts against every limit and in every measurement.

Other programs and the kernel keep real time. So do weft's waits outside its event loops, and the pauses of the server's
long operations even grow by the skipped time. Nothing is skipped during a Load, beside a weft with another clock, or if
the kernel refuses pidfd_getfd(2).
"""

import contextlib
import ctypes
import os
import pathlib
import shutil
import threading
import time
from collections.abc import Iterator

import mesh
import pytest
from clocks import Clock
from usage import family, read, tasks

AFTER_SECONDS = 0.3
STEP_MS = 250
PAUSE_SECONDS = 0.02  # of real time before each step
SKIPPED_SHARE = 2 / 3  # of a wait's limit; the rest passes in real time, in case the kernel is awaited
SYS_PIDFD_GETFD = 438
AT_ONCE = (ctypes.c_long * 4)(0, 0, 0, 1)  # struct itimerspec
LIBC = ctypes.CDLL(None, use_errno=True)


def is_busy(pid: int) -> bool:
    others = [task for task in tasks(pid) if int(task.name) != threading.get_native_id()]
    return any(read(task / "stat").rpartition(") ")[2].startswith(("R", "D")) for task in others)


def copy_descriptor(pid: int, number: int) -> int:
    process = os.pidfd_open(pid)
    copy = int(LIBC.syscall(SYS_PIDFD_GETFD, process, number, 0))
    os.close(process)
    if copy < 0:
        raise OSError(ctypes.get_errno(), "pidfd_getfd")
    return copy


def timers_of(pid: int) -> list[int]:
    folder = f"/proc/{pid}/fd"
    return [int(name) for name in os.listdir(folder) if os.readlink(f"{folder}/{name}") == "anon_inode:[timerfd]"]


class Skipper:
    def __init__(self, folder: pathlib.Path) -> None:
        self.clock = Clock(folder)
        # The path of the tree may have a space, or be closed to a daemon's account.
        self.library = shutil.copy(self.clock.env["LD_PRELOAD"], folder)

    @property
    def skipped_seconds(self) -> float:
        return float(self.clock.run_ms / 1000)

    def preload(self, argv: list[str], env: dict[str, str]) -> tuple[list[str], dict[str, str]]:
        if mesh.binary() not in argv or "CLOCK_BOARD" in env:
            return argv, env
        libraries = f"{self.library} {env.get('LD_PRELOAD', '')}".strip()
        return argv, {**env, **self.clock.env, "LD_PRELOAD": libraries}

    def step(self) -> bool:
        """Advance the clock if all is idle. A loop that is woken too early sets its timer again."""
        processes = family(os.getpid())
        if mesh.Load.running or any(map(is_busy, processes)):
            return False
        timers: list[int] = []
        try:
            for pid in processes:
                if read(f"/proc/{pid}/comm").startswith("weft") and (numbers := timers_of(pid)):
                    if self.clock.env["CLOCK_BOARD"] not in read(f"/proc/{pid}/maps"):
                        return False
                    timers.extend(copy_descriptor(pid, number) for number in numbers)
            if timers:
                self.clock.advance(STEP_MS)
            for timer in timers:
                LIBC.timerfd_settime(timer, 0, AT_ONCE, None)
            return bool(timers)
        except OSError:  # refused, or a process has just closed something
            return False
        finally:
            for timer in timers:
                os.close(timer)

    def pause(self, seconds: float, waited: float, limit: float) -> None:
        """In place of mesh.pause()."""
        start = time.monotonic()
        is_main = threading.current_thread() is threading.main_thread()
        while (passed := time.monotonic() - start) < seconds:
            if not (is_main and AFTER_SECONDS <= waited + passed <= limit * SKIPPED_SHARE - STEP_MS / 1000):
                time.sleep(seconds - passed)
                return
            time.sleep(PAUSE_SECONDS)  # for the daemons to finish with the probe or the last step
            if not self.step():
                time.sleep(max(0, start + seconds - time.monotonic()))


@contextlib.contextmanager
def skipping(folder: pathlib.Path) -> Iterator[Skipper]:
    """All accounts must be able to read the folder."""
    skipper = Skipper(folder)
    with pytest.MonkeyPatch.context() as patch:
        if not mesh.ON_ENVOY and os.access(skipper.library, os.X_OK):  # /tmp may be mounted with noexec
            patch.setattr(mesh, "adapters", [*mesh.adapters, skipper.preload])
            patch.setattr(mesh, "pause", skipper.pause)
            for name in ("monotonic", "time"):
                patch.setattr(time, name, lambda real=getattr(time, name): real() + skipper.skipped_seconds)
        yield skipper
