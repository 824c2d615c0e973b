"""system_calls.py OBJECT...: check that the daemons' filter allows the system calls that weft makes.

A call that the filter lacks fails with ENOSYS, which many callers ignore. So each function that the objects import from
the C library needs a row in system_calls.txt. The calls of all rows, and those that the sources make by number, must be
allowed on both architectures.
"""

import fnmatch
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterator

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
FOLDERS = ("cmd", "mesh", "pki", "proxy", "store")
FILTER = ROOT / "mesh/os/confine.c"
ARCHITECTURES = ("x86-64", "arm64")
ONLY_IN = "only in "
# The names that the library's headers substitute, as for _FORTIFY_SOURCE.
VARIANT = re.compile(r"__isoc\d+_(\w+)|__(\w+?)(?:64)?_(?:chk|2)|(\w+)64")

Rows = list[tuple[str, list[str]]]  # the text before the colon, and patterns of functions


def read_rows(text: str) -> Rows:
    lines = re.sub(r"\n +", " ", re.sub(r"#.*", "", text)).splitlines()
    return [(calls, functions.split()) for calls, _, functions in (line.partition(":") for line in lines if line)]


def read_allowed(listed: str, source: str) -> dict[str, set[str]]:
    """By architecture, from the texts of confine_calls.def and confine.c."""
    checked = set(re.findall(r"^ +CHECKED\((\w+),", source, re.M))
    on_arm64 = re.sub(r"#ifdef __x86_64__.*?#endif", "", listed, flags=re.S)
    found = [checked | set(re.findall(r"CALL\((\w+)\)", text)) for text in (listed, on_arm64)]
    return dict(zip(ARCHITECTURES, found, strict=True))


def refused(call: str, user: str, allowed: dict[str, set[str]]) -> Iterator[str]:
    names = call.split("/")
    for architecture, name in zip(ARCHITECTURES, (names[0], names[-1]), strict=True):
        if name not in allowed[architecture]:
            yield f"{user} needs {name} on {architecture}: add it to mesh/os/confine_calls.def"


def check_rows(rows: Rows, allowed: dict[str, set[str]]) -> Iterator[str]:
    for calls, functions in rows:
        if calls != "none" and not calls.startswith(ONLY_IN):
            for function in functions:
                for call in [function] if calls == "same" else calls.split():
                    yield from refused(call, f"{function}()", allowed)


def check_numbers(file: str, text: str, allowed: dict[str, set[str]]) -> Iterator[str]:
    for call in sorted(set(re.findall(r"\b(?:SYS|__NR)_([a-z]\w+)", text))):
        yield from refused(call, file, allowed)


def check_import(file: str, symbol: str, rows: Rows) -> Iterator[str]:
    variant = VARIANT.fullmatch(symbol)
    names = [symbol, *filter(None, variant.groups() if variant else ())]
    found = [calls for calls, patterns in rows if any(fnmatch.filter(names, pattern) for pattern in patterns)]
    if not found:
        yield f"{file}: {names[-1]}() has no row in test/lint/system_calls.txt: add it with the calls that it makes"
    for files in (calls.removeprefix(ONLY_IN) for calls in found if calls.startswith(ONLY_IN)):
        if not any(fnmatch.fnmatch(file, f"*/{pattern}") for pattern in files.split()):
            yield f"{file}: the filter refuses {names[-1]}(), which is only for {files}"


def output(*argv: str) -> str:
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def imports(objects: list[str]) -> list[tuple[str, str]]:
    """Pairs of an object, and a function of the C library that it uses."""
    library = output("cc", "-print-file-name=libc.so.6").strip()
    exported = set(re.findall(r" [TWi] (\w+)", output("nm", "--dynamic", "--defined-only", library)))
    used = re.findall(r"^(\S+): +U (\w+)$", output("nm", "-A", "--undefined-only", *objects) if objects else "", re.M)
    return [(file, symbol) for file, symbol in used if symbol in exported]


def main() -> int:
    rows = read_rows((HERE / "system_calls.txt").read_text())
    allowed = read_allowed(FILTER.with_name("confine_calls.def").read_text(), FILTER.read_text())
    wrong = list(check_rows(rows, allowed))
    for path in sorted(path for folder in FOLDERS for path in (ROOT / folder).rglob("*.[ch]") if path != FILTER):
        wrong += check_numbers(str(path.relative_to(ROOT)), path.read_text(), allowed)
    for file, symbol in imports(sys.argv[1:]):
        wrong += check_import(file, symbol, rows)
    for line in wrong:
        print(line)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
