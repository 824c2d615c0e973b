"""Reads groups.toml, and turns its groups into jobs."""

import ast
import dataclasses
import functools
import math
import os
import pathlib
import re
import shlex
import sys
from collections.abc import Collection, Iterator
from typing import Any

from scheduler import Job, Kind

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "test"))
import sweeps  # noqa: E402

TABLE = ROOT / "test/run/groups.toml"
PYTEST = "/usr/bin/python3 -m pytest -q -p no:cacheprovider --strict-markers"
RUN_FILE = f"test/probe.py run {PYTEST} --tb=short -rsfE --durations=0 --durations-min=1"
INSTALL = "systemd/packages.sh install build demo"
BUILD = "make all build/tester.wasm"
BUILD_DIST = "flock build/deb.lock make docs && make dist"
OLDEST_ENVOY = "1.36"
OTHER_TLS = "mbedtls" if "\nDEFAULT_TLS := openssl\n" in (ROOT / "Makefile").read_text() else "openssl"
ONLY_LONG = ["-m", "takes_long or also_long"]


@dataclasses.dataclass(frozen=True)
class Group:
    """A section of the table, whose first comment describes the members."""

    name: str
    about: str
    long: bool = False
    emulated: bool = False
    packages: str = ""
    builds: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    steps: tuple[str, ...] = ()
    background: tuple[str, ...] = ()
    c_only: bool = False
    files: str = ""
    cores: int = 0
    alone: str = ""
    asan: bool = False
    tls: str = ""
    guided: bool = False
    core: bool = False
    dist: bool = False
    files_of: tuple[str, ...] = ()
    on_envoy: str = ""
    on_oldest_envoy: str = ""
    on_trixie: str = ""
    on_docker_28: str = ""
    repeats: int = 0


@dataclasses.dataclass(frozen=True)
class Table:
    groups: dict[str, Group]
    not_under_asan: list[str]
    parts: dict[str, list[str]]
    sweeps: dict[str, str] = dataclasses.field(default_factory=dict)

    def files(self, group: Group) -> list[str]:
        """The end-to-end files that the group runs."""
        return group.files.split() + self.taken_by(group)

    def taken_by(self, group: Group) -> list[str]:
        taken = [file for name in group.files_of for file in self.groups[name].files.split()]
        return [file for file in taken if not (group.asan and file in self.not_under_asan)]

    def owned(self, long: bool) -> list[str]:
        """The files that the long groups name, or those that the other groups name."""
        return [file for group in self.groups.values() if group.long == long for file in group.files.split()]

    def parts_of(self, file: str) -> dict[str, list[str]]:
        """The name of each part, with its arguments for pytest. A case is in the first part that matches it."""
        if file not in self.parts:
            return {file: []}
        choices = [f"({choice})" for choice in self.parts[file]]
        terms = [choices[n : n + 1] + [f"not {c}" for c in choices[:n]] for n in range(len(choices) + 1)]
        return {f"{file}/{number}": ["-k", " and ".join(term)] for number, term in enumerate(terms, 1)}

    def sweep_of(self, file: str) -> list[str]:
        """The arguments for pytest."""
        return [f"--sweep={file}:{word}" for word in self.sweeps.get(file, "").split()]


def read_sections(text: str) -> dict[str, Any]:
    """Read the table, whose values are also literals of Python. tomllib would need Python 3.11."""
    text = re.sub(r" = true$", " = True", text, flags=re.M)
    text = re.sub(r'^("?)([^"#=\n]+)\1 = ', r', "\2": ', text, flags=re.M)
    parts = re.split(r"^\[([\w-]+)\]$", text, flags=re.M)[1:]
    bodies = [re.sub("^,", "", body, count=1, flags=re.M) for body in parts[1::2]]
    return {name: ast.literal_eval("{" + body + "}") for name, body in zip(parts[::2], bodies)}


def parse(text: str) -> Table:
    sections = read_sections(text.replace("OTHER_TLS", OTHER_TLS))
    left_out, parts = " ".join(sections.pop("not-under-asan", {}).values()).split(), sections.pop("parts", {})
    swept = sections.pop("sweeps", {})
    return Table({name: Group(name, **members) for name, members in sections.items()}, left_out, parts, swept)


@functools.cache
def path_of(file: str) -> str:
    """The path of an end-to-end file. Names are unique among the folders."""
    pattern = f"test/e2e/*/test_{file}.py"
    return next((str(path.relative_to(ROOT)) for path in ROOT.glob(pattern)), pattern)


def environment() -> dict[str, str]:
    """What all jobs get. Nothing of the caller's changes which tests run, or on which binary."""
    own = ("CHECK_LONG", "WEFT_BIN", "WEFT_PROXY", "WEFT_RUNTIMES", "MAKELEVEL")
    env = {name: value for name, value in os.environ.items() if name not in own}
    variables = re.search(r"(^| )-- .*", env.get("MAKEFLAGS", ""))  # those of make's command line
    env["MAKEFLAGS"] = f"s -j{len(os.sched_getaffinity(0))} {variables[0] if variables else ''}"
    env["PYTHONDONTWRITEBYTECODE"] = "1"
    env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    return env


def variant_of(group: Group) -> tuple[str, dict[str, str], list[str]]:
    """The suffix of the names of the group's files, their variables, and the builds of the binary."""
    for applies, name, binary, build in (
        (group.asan, "asan", "asan/weft", "make MODE=asan all"),
        (group.tls, group.tls, f"release-{group.tls}/weft", f"make TLS={group.tls} all"),
        (group.guided, "guided", "release/weft-guided", "make GUIDED=1 build/release/weft-guided"),
        (group.core, "core", "release-core/weft", "make MODULES=none all"),
    ):
        if applies:
            return f":{name}", {"WEFT_BIN": str(ROOT / "build" / binary)}, [build]
    variables = {"CHECK_LONG": "1"} if group.long else {}
    if variant := os.environ.get("WEFT_VARIANT"):  # as after make check TLS=openssl
        variables["WEFT_BIN"] = str(ROOT / f"build/release-{variant}/weft")
    if group.dist:
        variables["WEFT_DIST"] = "keep"
    return ":long" * group.long, variables, [BUILD_DIST] * group.dist


def lock_of(command: str, otherwise: str = "") -> str:
    """Two makes could write the same file, so only one may have work to do."""
    return "make" if re.search(r"\bmake\b", command) else otherwise


class Plan:
    """The jobs of some groups. apt changes the files that guests boot from, so all jobs wait for the packages."""

    def __init__(self, table: Table, groups: Collection[Group], seed: str = sweeps.ALL) -> None:
        packages = " ".join(group.packages or "package check test" + " dist long" * group.long for group in groups)
        self.table, self.seed = table, seed
        install = " ".join([INSTALL, *sorted(set(packages.split()))])
        self.packages = Job("install packages", "builds", Kind.BUILD, install)
        self.builds = {BUILD: Job(BUILD, "builds", Kind.BUILD, BUILD, needs=[self.packages], lock="make")}
        self.tests = [job for group in groups for job in (*self.commands_of(group), *self.files_of(group))]

    def needs(self, *commands: str) -> list[Job]:
        first = [self.packages, self.builds[BUILD]]
        for command in set(commands) - set(self.builds):
            lock = lock_of(command, "downloads")
            self.builds[command] = Job(command, "builds", Kind.BUILD, command, needs=first, lock=lock)
        return first + [self.builds[command] for command in commands]

    def commands_of(self, group: Group) -> Iterator[Job]:
        job = functools.partial(Job, group=group.name, kind=Kind.STEP, cores=group.cores, is_c_only=group.c_only)
        for command in group.programs:  # some listen at fixed ports, so their variants take turns
            needs = self.needs(f"{command} RUN_PROGRAMS=true")
            yield job(command, command=command, needs=needs, lock="programs", is_c_only=True)
        for command in group.steps:
            yield job(command, command=command, needs=self.needs(*group.builds), lock=lock_of(command))
        for command in group.background:
            needs = self.needs(*group.builds)
            yield job(command, command=command, needs=needs, lock=lock_of(command), kind=Kind.BACKGROUND)

    def runs_of(self, group: Group) -> Iterator[tuple[str, str, dict[str, str]]]:
        """Each file, with the name and the variables of the peer that takes the usual one's place."""
        lists: list[tuple[list[str], str, dict[str, str]]] = [
            (self.table.taken_by(group), "", {}),
            (group.on_envoy.split(), ":envoy", {"WEFT_PROXY": "envoy"}),
            (group.on_oldest_envoy.split(), f":{OLDEST_ENVOY}", {"ENVOY_VERSION": OLDEST_ENVOY}),
            (group.on_trixie.split(), ":trixie", {"WEFT_RUNTIMES": "trixie"}),
            (group.on_docker_28.split(), ":docker-28", {"WEFT_RUNTIMES": "docker-28"}),
        ]
        for file in group.files.split():
            yield file, "", {}
        for files, peer, variables in lists:
            for file in sweeps.some(files, group.repeats or len(files), group.name + peer, self.seed):
                yield file, peer, variables

    def files_of(self, group: Group) -> Iterator[Job]:
        suffix, variables, builds = variant_of(group)
        builds += [build for name in (group.name, *group.files_of) for build in self.table.groups[name].builds]
        for file, peer, own in self.runs_of(group):
            parts = self.table.parts_of(file)
            if suffix == ":long" and not peer and file in self.table.owned(False):
                parts = {file: ONLY_LONG}  # CI runs the other cases in the same way
            path, sweep = path_of(file), self.table.sweep_of(file) if suffix == ":long" else []
            for part, choice in parts.items():
                name, command = part + peer + suffix, f"{RUN_FILE} {shlex.join([path, *choice, *sweep])}"
                cores = math.inf if {file, part} & set(group.alone.split()) else group.cores
                # The variants of a file take turns, because some files keep their work below build.
                yield Job(name, group.name, Kind.FILE, command, variables | own, self.needs(*builds), part, cores, path)
