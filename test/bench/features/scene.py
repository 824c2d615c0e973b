"""What all scenes have: a mesh of one size, inputs from the seed, and commands whose cost is known."""

import contextlib
import pathlib
import random
import shlex
import string
import time

import usage
from builds import compiled
from features.row import Job, Row, Size
from features.verdict import Cost
from mesh import PYTHON, Failed, Host, Mesh, Process, binary, wait_until

HERE = pathlib.Path(__file__).resolve().parent
FIRST_PORT = 9000  # of app.py
PATIENCE_SECONDS = 120
QUIET_SECONDS = 0.15


def expect(text: str, *parts: str) -> None:
    for part in parts:
        if part not in text:
            raise Failed(f"{part!r} is not in {text[:300]!r}")


class Scene:
    mesh_class: type[Mesh] = Mesh
    quiet_ms = 3  # a daemon has finished its work if it spends less than this in QUIET_SECONDS

    def __init__(self, stack: contextlib.ExitStack, seed: int, scale: int) -> None:
        self.mesh = stack.enter_context(self.mesh_class())
        self.seed, self.scale, self.size = seed, scale, 0
        self.random = random.Random(seed)
        self.commands: list[Cost] = []
        self.undo = contextlib.ExitStack()  # what the current row has added
        self.control: Host = self.mesh.control or self.mesh.server()
        self.build()
        self.undo.pop_all()

    def build(self) -> None:
        raise NotImplementedError

    def begin(self, row: Row) -> None:
        """A row gets the same inputs with its control, and whichever rows run before it."""
        self.size = self.scaled(row.size)
        self.random = random.Random(f"{self.seed} {row.name}")

    def scaled(self, size: Size) -> int:
        return size[0] * self.scale

    # ---- inputs ----

    def word(self) -> str:
        return "".join(self.random.choices(string.ascii_lowercase, k=self.random.randint(5, 10)))

    def words(self, count: int) -> list[str]:
        """All differ, and none is a part of another."""
        return [f"{self.word()}{i}x" for i in self.random.sample(range(count), count)]

    def addresses(self, count: int) -> list[str]:
        """Of the range for benchmarks, to which no host has a route."""
        numbers = self.random.sample(range(1 << 17), count)
        return [f"198.{18 + (n >> 16)}.{n >> 8 & 255}.{n & 255}" for n in numbers]

    def file(self, text: str) -> pathlib.Path:
        path: pathlib.Path = self.control.dir / f"{time.monotonic_ns()}.yaml"
        path.write_text(text)
        return path

    def apply(self, documents: str) -> None:
        """Until the end of the row."""
        path = self.file(documents)
        self.weft(f"apply -f {path}")
        self.undo.callback(self.weft, f"delete -f {path}")
        self.mesh.wait_synced(PATIENCE_SECONDS)

    # ---- processes ----

    @property
    def server(self) -> Process:
        process: Process = self.mesh.server_process
        return process

    def daemons(self) -> list[Process]:
        return [self.server, *(host.agent for host in self.mesh.hosts.values() if host.agent)]

    def check_daemons(self) -> None:
        for daemon in self.daemons():
            if not daemon.alive():
                raise Failed(f"the {daemon.name} of {daemon.host.name} has ended: {daemon.text()[-200:]}")

    def rest(self, *others: "Scene") -> None:
        """Until the daemons have finished their work."""
        pids = [daemon.pid for scene in (self, *others) for daemon in scene.daemons()]

        def is_quiet() -> bool:
            before = list(map(usage.cpu_ms, pids))
            time.sleep(QUIET_SECONDS)
            return all(usage.cpu_ms(pid) - was < self.quiet_ms for pid, was in zip(pids, before))

        wait_until("the daemons are idle", is_quiet, PATIENCE_SECONDS, every=0)

    def start_app(self, host: Host, ports: int) -> Process:
        process: Process = host.start("app", PYTHON, HERE / "app.py", FIRST_PORT, ports)
        wait_until("the application listens", lambda: host.listens(FIRST_PORT + ports - 1))
        return process

    def run(self, host: Host, *argv: str, code: int = 0) -> str:
        """The output of a command that must end with this exit code. Its cost counts for the current round."""
        report = host.dir / "spent"
        done = host.run(compiled(HERE.parent / "src/spent.c", "spent"), report, *argv, seconds=PATIENCE_SECONDS)
        said = str(done.stdout + done.stderr)
        if done.returncode != code:
            raise Failed(f"{shlex.join(argv[1:])} ended with {done.returncode}: {said}")
        cpu_us, peak_kb = map(int, report.read_text().split())
        self.commands.append(Cost(cpu_us / 1000, peak_kb / 1024))
        return said

    def weft(self, words: str, *expected: str, on: Host | None = None, code: int = 0) -> str:
        said = self.run(on or self.control, binary(), *shlex.split(words), code=code)
        expect(said, *expected)
        return said

    def command(self, words: str, *expected: str, on: Host | None = None, code: int = 0) -> Job:
        """A command, with the daemon that it asks."""
        daemon = on.agent if on else self.server
        return Job(lambda: self.weft(words, *expected, on=on, code=code), [daemon] if daemon else [])
