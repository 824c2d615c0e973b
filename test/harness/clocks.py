"""Other clocks for programs of a test: test/fault/clock.c.

    site = Clock(mesh.dir)
    host.start_agent(env=site.env)
    site.pass_time(hours=6)   # for all who have it, as if the machines had run on
    site.set_wall(hours=-24)  # set the wall clock
"""

import mmap
import struct

from builds import compiled
from mesh import ROOT

SOURCE = ROOT / "test" / "fault" / "clock.c"
HOUR = 3600


def library():
    return compiled(SOURCE, "clock.so", "-shared", "-fPIC")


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

    def advance(self, ms: int) -> None:
        self.wall_ms += ms
        self.run_ms += ms
        self._write()

    def run_ahead(self, ms: int) -> None:
        """Timers expire, but nothing that has a date."""
        self.run_ms += ms
        self._write()

    def pass_time(self, hours):
        self.advance(int(hours * HOUR * 1000))

    def set_wall(self, hours=0):
        """Off by so much from the true time; what only runs forwards does not notice."""
        self.wall_ms = int(hours * HOUR * 1000)
        self._write()
