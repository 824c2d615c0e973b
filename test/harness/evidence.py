"""What is kept of a failed test: the folders of its meshes and daemons, and their state at the failure.

The owner of a folder calls `watch` when it starts, `unwatch` before it stops its processes, and then `remove`.
failures.py saves the evidence when pytest reports a failure. Outside pytest, nothing is kept.
"""

import os
import pathlib
import shutil
import sys
import tempfile
from collections.abc import Callable

FILE_BYTES_MAX = 32 << 20  # of a larger file, only the end is kept

Probes = dict[str, Callable[[], str]]  # by the name of the file for the result
watched: dict[pathlib.Path, Callable[[], Probes]] = {}


def read_state(probes: Probes) -> dict[str, str]:
    state = {}
    for name, probe in probes.items():
        try:
            state[name] = probe()
        except Exception as e:  # anything may be broken, and must not hide the test's own failure
            state[name] = f"not available: {type(e).__name__}: {e}\n"
    return state


def copy_files(source: pathlib.Path, target: pathlib.Path) -> None:
    """Copy the regular files. FUSE mounts are left out, because tests use them to block readers."""
    mounts = [line.split() for line in pathlib.Path("/proc/mounts").read_text().splitlines()]
    blocking = {mount[1] for mount in mounts if mount[2].startswith("fuse")}

    def copy(path: pathlib.Path, to: pathlib.Path) -> None:
        try:
            if str(path) in blocking or path.is_symlink():
                return
            if path.is_dir():
                for name in os.listdir(path):
                    copy(path / name, to / name)
            elif path.is_file():
                to.parent.mkdir(parents=True, exist_ok=True)
                with path.open("rb") as file:
                    file.seek(max(0, path.stat().st_size - FILE_BYTES_MAX))
                    to.write_bytes(file.read(FILE_BYTES_MAX))
        except OSError as e:  # its owner still runs
            print(f"not kept as evidence: {e}", file=sys.stderr)

    copy(source, target)


class Evidence:
    """The folders that were in use during the setup, the call or the teardown of a test."""

    current: "Evidence | None" = None

    def __init__(self) -> None:
        self.states: dict[pathlib.Path, dict[str, str]] = {}
        self.to_remove: list[pathlib.Path] = []

    def save(self, parent: pathlib.Path, name: str) -> pathlib.Path:
        """Write all to a new folder, which only its owner can read, because it has private keys."""
        parent.mkdir(parents=True, exist_ok=True)
        target = pathlib.Path(tempfile.mkdtemp(prefix=f"{name}-", dir=parent))
        self.states.update({folder: read_state(probes()) for folder, probes in list(watched.items())})
        for folder, state in self.states.items():
            to = target / folder.name
            while to.exists():
                to = to.with_name(f"{to.name}+")
            copy_files(folder, to)
            for file, text in state.items():
                if text:
                    (to / file).parent.mkdir(parents=True, exist_ok=True)
                    (to / file).write_text(text)
        return target

    def clear(self) -> None:
        self.states.clear()
        while self.to_remove:
            shutil.rmtree(self.to_remove.pop(), ignore_errors=True)


def watch(folder: pathlib.Path, probes: Callable[[], Probes] = dict) -> None:
    watched[folder] = probes


def unwatch(folder: pathlib.Path) -> None:
    """If an exception is being handled, read the state now, because the processes end before pytest sees it."""
    probes, error = watched.pop(folder, None), sys.exc_info()[1]
    if probes and Evidence.current:
        is_failing = error is not None and not isinstance(error, (KeyboardInterrupt, SystemExit, GeneratorExit))
        Evidence.current.states[folder] = read_state(probes()) if is_failing else {}


def remove(folder: pathlib.Path) -> None:
    """Remove the folder as soon as the result of the test is known."""
    if Evidence.current:
        Evidence.current.to_remove.append(folder)
    else:
        shutil.rmtree(folder, ignore_errors=True)
