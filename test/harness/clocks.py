"""Other clocks for programs of a test: test/fault/clock.c.

    site = Clock(mesh.dir)
    host.start_agent(env=site.env)
    site.pass_time(hours=6)   # for all who have it, as if the machines had run on
    site.set_wall(days=-365)  # set the wall clock
"""

import mmap
import os
import struct
import subprocess

from mesh import ROOT

SOURCE = ROOT / "test" / "fault" / "clock.c"
HOUR = 3600


def library():
    """Built once per run, beside the binary."""
    out = ROOT / "build" / "clock.so"
    if not out.exists() or out.stat().st_mtime < SOURCE.stat().st_mtime:
        out.parent.mkdir(exist_ok=True)
        fresh = out.with_name(f"clock-{os.getpid()}.so")
        subprocess.run(["cc", "-O1", "-Wall", "-shared", "-fPIC", "-o", fresh, SOURCE], check=True)
        fresh.replace(out)
    return out


class Clock:
    def __init__(self, folder, name="clock"):
        path = folder / name
        path.write_bytes(bytes(4096))
        path.chmod(0o644)
        with open(path, "r+b") as f:
            self.map = mmap.mmap(f.fileno(), 4096)
        self.wall_ms = self.run_ms = 0
        self.env = {"LD_PRELOAD": str(library()), "CLOCK_BOARD": str(path)}

    def _write(self):
        self.map[0:16] = struct.pack("<2q", self.wall_ms, self.run_ms)

    def pass_time(self, hours):
        self.wall_ms += int(hours * HOUR * 1000)
        self.run_ms += int(hours * HOUR * 1000)
        self._write()

    def set_wall(self, hours=0):
        """Off by so much from the true time; what only runs forwards does not notice."""
        self.wall_ms = int(hours * HOUR * 1000)
        self._write()
