"""Computes the hash of all that the result of a job depends on.

That is its command, the commands of its builds, the machine and the files of the tree. Every file counts, unless a
rule below says that the job cannot read it. The name of the commit does not count.
"""

import ast
import functools
import hashlib
import os
import pathlib
import re
import subprocess

from scheduler import Job

VARIABLES = re.compile(
    r"(WEFT|ENVOY|ISTIO|COMPANY|RESTART|PYTEST|FUZZ|SIM|MBEDTLS|.SAN|UBSAN)_\w+|\w+_(SEED|SECONDS|HOURS|ROUNDS|UNITS)"
    r"|\w*FLAGS|CI|CC|LDLIBS|OPTIMIZE|MODE|ACCEL|GUIDED|\w*TLS|ARCHES|SEEDS|RESTARTS|SERVERS|SLOW|SOME|NEW|[FMT]"
    r"|THREADS"
)
LIST_FILES = "git ls-files -z --cached --others --exclude-standard"
INSTALLED = "uname -srm; dpkg-query -W; go version; node --version; java -version"

# Their effect on a job is in its command.
QUEUE_LISTS = re.compile(r"test/run/(durations\.txt|groups\.toml)")
# Of the manual, tests in C read only the reference and the protocol.
NOT_FOR_C = re.compile(r"test/(e2e|harness|netns|apps|mocks|demo)/.*|(?!docs/reference/|.*/protocol\.md).*\.md")
# An end-to-end job reads the files of a key only if it imports them, or if one of its strings matches the value.
ONLY_IF_NAMED = {
    r"test/(e2e|harness|netns)/.*\.py": r"test/(e2e|harness)\b(?!\S*\.(yaml|toml))",
    r"test/.*(?<!/ordinary)_test\.c": r"test/(unit|world)",  # the guided build runs ordinary_test.c
    r"test/(fuzz|corpus|mutants)/.*": r"test/(fuzz|corpus|mutants)",
    r".*\.md": r"\.md\b|^make$",  # the packages that make builds contain the manual
}
MODULES = re.compile(r"test/(?!bench/|run/|fuzz/).*\.py")


def digest(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()


def version_of(path: str) -> tuple[int, ...]:
    """Changes whenever the file does."""
    try:
        status = os.stat(path)
    except FileNotFoundError:
        return ()
    return status.st_mode, status.st_size, status.st_ctime_ns


def digest_of(path: str) -> str:
    if not os.path.isfile(path):
        return ""
    return hashlib.sha256(pathlib.Path(path).read_bytes()).hexdigest() + "x" * os.access(path, os.X_OK)


def describe_machine(env: dict[str, str]) -> str:
    """The kernel, the installed packages, the variables that tests read, and the peers and cases that these name."""
    variables = sorted(row for row in env.items() if VARIABLES.fullmatch(row[0]))
    named = [pathlib.Path(value) for name, value in variables if value and not name.endswith(("EVIDENCE", "CACHE"))]
    files = [digest_of(str(file)) for path in named if path.is_absolute() for file in sorted([path, *path.rglob("*")])]
    installed = subprocess.run(INSTALLED, shell=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout
    return digest(installed, variables, files)


def imports_and_strings(path: str) -> str:
    """The import statements and the strings of a Python file, without its comments and docstrings."""
    try:
        nodes = list(ast.walk(ast.parse(pathlib.Path(path).read_bytes())))
    except (SyntaxError, FileNotFoundError):  # the job will fail, and say why
        return ""
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    lines = [ast.unparse(node) for node in nodes if isinstance(node, (ast.Import, ast.ImportFrom))]
    lines += [str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
    return "\n".join(lines)


@functools.cache
def modules_named(text: str) -> set[str]:
    """Also those that a script in a string imports, and those that are run as programs."""
    lines = [line for line in text.splitlines() if "import " in line or ".py" in line]
    return set(re.findall(r"\w+", " ".join(lines)))


class Inputs:
    """The tree in the current folder, as it is now."""

    def __init__(self, env: dict[str, str]) -> None:
        listed = subprocess.check_output(LIST_FILES.split())
        self.versions = {path: version_of(path) for path in sorted(os.fsdecode(listed).split("\0")) if path}
        self.digests = {path: found for path in self.versions if (found := digest_of(path))}
        self.modules = {path: pathlib.Path(path).stem for path in self.digests if MODULES.fullmatch(path)}
        self.machine = describe_machine(env)
        self.text_of = functools.cache(imports_and_strings)

    def python_of(self, job: Job) -> set[str]:
        """The Python files that an end-to-end job can load."""
        found: set[str] = set()
        names = {pathlib.Path(job.source).stem, "conftest", "__init__"}
        if "WEFT_PROXY" in job.variables:
            names.add("as_envoy")
        while more := {path for path, name in self.modules.items() if name in names} - found:
            found |= more
            names = names.union(*(modules_named(self.text_of(path)) for path in more))
        return found

    def files_of(self, job: Job) -> list[str]:
        if not job.is_c_only and (not job.source or "WEFT_DIST" in job.variables):
            return list(self.digests)
        files = [path for path in self.digests if not QUEUE_LISTS.fullmatch(path)]
        if job.is_c_only:
            return [path for path in files if not NOT_FOR_C.fullmatch(path)]
        loaded = self.python_of(job)
        text = "\n".join(map(self.text_of, loaded))
        unread = re.compile("|".join(paths for paths, name in ONLY_IF_NAMED.items() if not re.search(name, text, re.M)))
        return [path for path in files if path in loaded or not unread.fullmatch(path)]

    def hash_of(self, job: Job) -> str:
        files = [(path, self.digests[path]) for path in self.files_of(job)]
        return digest(job.command, job.variables, [need.name for need in job.needs], self.machine, files)

    def changed_file(self, job: Job) -> str:
        """An input of the job that has been written since, or the empty string."""
        return next((path for path in self.files_of(job) if version_of(path) != self.versions[path]), "")
