"""make mutants: take each guard of guards.txt out in turn, and require that the test of its row fails.

A mutant is a changed copy of one source below the build folder. Its object is linked in front of the archive that
the unit tests use, so that the archive's own object is left out. The working tree is never changed.
"""
import concurrent.futures
import dataclasses
import functools
import os
import pathlib
import re
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
TABLE = ROOT / "test/mutants/guards.txt"
TEST_SECONDS = 300
QUICKLY = ["-w", "-O0", "-g0", "-U_FORTIFY_SOURCE"]
ROW = re.compile(
    r"(?P<source>\S+\.c): (?P<title>.+)\n- (?P<before>.+)\n\+ ?(?P<after>.*)\n(?P<program>\S+) (?P<test>\w+)"
)


@dataclasses.dataclass(frozen=True)
class Guard:
    source: str
    title: str
    before: str
    after: str
    program: str  # below test/unit, without "_test.c"
    test: str

    def __str__(self) -> str:
        return f"{self.source}: {self.title}"

    def matches(self, text: str) -> list[re.Match[str]]:
        """White space does not count, so that a row outlasts formatting."""
        return list(re.finditer(r"\s*".join(map(re.escape, re.findall(r"\w+|\S", self.before))), text))

    def mutate(self, text: str) -> str:
        (match,) = self.matches(text)
        return text[: match.start()] + self.after + text[match.end() :]


@dataclasses.dataclass(frozen=True)
class Toolchain:
    build: pathlib.Path
    compile: list[str]
    link: list[str]
    libraries: list[str]

    def program(self, guard: Guard) -> pathlib.Path:
        return program_path(self.build, guard)


def program_path(build: pathlib.Path, guard: Guard) -> pathlib.Path:
    return build / "test/unit" / f"{guard.program}_test"


def parse(text: str) -> list[Guard]:
    guards = []
    for block in re.split(r"\n\n+", re.sub(r"(?m)^#.*\n", "", text).strip()):
        match = ROW.fullmatch(block)
        if not match:
            raise ValueError(f"guards.txt: this is not a row of four lines:\n{block}")
        guards.append(Guard(**match.groupdict()))
    return guards


def find_flaw(guard: Guard, root: pathlib.Path = ROOT) -> str:
    """Why the row no longer fits the tree, or the empty string."""
    source, tests = root / guard.source, root / "test/unit" / f"{guard.program}_test.c"
    for path in (source, tests):
        if not path.is_file():
            return f"there is no file {path.relative_to(root)}"
    count = len(guard.matches(source.read_text()))
    if count != 1:
        return f"the source has this text {count} times, not once: {guard.before}"
    if not re.search(rf"\bTEST\w*\(\s*{guard.test}\s*\)", tests.read_text()):
        return f"{tests.relative_to(root)} has no test {guard.test}"
    return ""


def run(argv: list[str]) -> tuple[int, str]:
    try:
        done = subprocess.run(argv, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=TEST_SECONDS)
    except subprocess.TimeoutExpired:
        return -1, f"{argv[0]} did not end in {TEST_SECONDS} s"
    return done.returncode, done.stdout.decode(errors="replace")


@functools.cache
def run_unchanged(program: pathlib.Path, test: str) -> tuple[int, str]:
    """Many rows share a test."""
    return run([str(program), test])


def build_mutant(tools: Toolchain, guard: Guard, folder: pathlib.Path) -> str:
    """Makes folder/program. Returns the compiler's complaint, or the empty string."""
    source, unit, program = (str(folder / name) for name in ("mutant.c", "mutant.o", "program"))
    pathlib.Path(source).write_text(guard.mutate((ROOT / guard.source).read_text()))
    for argv in (
        [*tools.compile, *QUICKLY, "-c", "-o", unit, source],
        [*tools.compile, *tools.link, "-s", "-o", program, f"{tools.program(guard)}.o", unit, *tools.libraries],
    ):
        code, output = run(argv)
        if code:
            return output or f"{argv[0]} ended with {code}"
    return ""


def judge(tools: Toolchain, guard: Guard) -> str:
    """Why the guard counts as not tested, or the empty string."""
    code, output = run_unchanged(tools.program(guard), guard.test)
    if code or f"OK ] {guard.test}\n" not in output:
        return f"{guard.test} does not pass with the guard in place:\n{output}"
    with tempfile.TemporaryDirectory(prefix="mutant-", dir=tools.build) as name:
        folder = pathlib.Path(name)
        complaint = build_mutant(tools, guard, folder)
        if complaint:
            return f"the mutant cannot be built:\n{complaint}"
        code, output = run([str(folder / "program"), guard.test])
    if code == 0:
        return f"{guard.test} passes without the guard"
    if f"FAILED  ] {guard.test}\n" not in output or "Test failed with exception" in output:
        return f"{guard.test} crashes or hangs without the guard, where an assertion should fail:\n{output}"
    return ""


def split_at(words: list[str], *marks: str) -> list[list[str]]:
    starts = [words.index(mark) for mark in marks]
    return [words[start + 1 : end] for start, end in zip(starts, [*starts[1:], len(words)])]


def main(argv: list[str]) -> int:
    """programs BUILD WORD | run BUILD WORD --compile CC FLAG... --link FLAG... --libraries FLAG..."""
    command, build, word = argv[0], pathlib.Path(argv[1]), argv[2]
    guards = [guard for guard in parse(TABLE.read_text()) if word in str(guard)]
    flaws = [f"{guard}: {flaw}" for guard in guards if (flaw := find_flaw(guard))]
    if flaws or not guards:
        print("\n".join(flaws) or f"no row of guards.txt has {word!r}", file=sys.stderr)
        return 1
    if command == "programs":
        print(*sorted({program_path(build, guard) for guard in guards}))
        return 0
    tools = Toolchain(build, *split_at(argv, "--compile", "--link", "--libraries"))
    missed = 0
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for guard, verdict in zip(guards, pool.map(lambda one: judge(tools, one), guards)):
            print(f"FAILED  {guard}: {verdict}" if verdict else f"ok      {guard}", flush=True)
            missed += bool(verdict)
    print(f"mutants: {len(guards) - missed} of {len(guards)} noticed")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
