"""A thread that stands still."""

import ctypes
import os
import pathlib

from mesh import Failed, wait_until


class Stopped:
    """Holds one thread of another process, as nothing short of a debugger can: the process itself goes on.
    The thread is held where it waits for work. Elsewhere it may own a lock, and other threads would stop too."""

    SEIZE, INTERRUPT, DETACH, WALL = 0x4206, 0x4207, 17, 0x40000000

    def __init__(self, tid: int) -> None:
        self.tid, self.libc = tid, ctypes.CDLL(None, use_errno=True)

    def _ptrace(self, request: int) -> None:
        self.libc.ptrace.argtypes = [ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p]
        if self.libc.ptrace(request, self.tid, None, None) != 0:
            raise Failed(f"ptrace {request:#x} of {self.tid}: {os.strerror(ctypes.get_errno())}")

    def _place(self) -> tuple[str, ...] | None:
        """The number of the thread's system call, its stack pointer and its program counter; None outside of a call."""
        words = pathlib.Path(f"/proc/{self.tid}/syscall").read_text().split()
        return None if words[0] in ("running", "-1") else (words[0], *words[-2:])

    def _stop_while_waiting(self) -> bool:
        waits_at = self._place()
        if not waits_at:
            return False
        self._ptrace(self.SEIZE)
        self._ptrace(self.INTERRUPT)
        os.waitpid(self.tid, self.WALL)
        if self._place() == waits_at:
            return True
        self._ptrace(self.DETACH)
        return False

    def __enter__(self) -> None:
        wait_until("the thread waits for work", self._stop_while_waiting)

    def __exit__(self, *_: object) -> None:
        if pathlib.Path(f"/proc/{self.tid}/stat").read_text().rpartition(") ")[2].startswith("Z"):
            os.waitpid(self.tid, self.WALL)  # it was killed, and stays until its tracer has seen that
        else:
            self._ptrace(self.DETACH)
