"""Writes the pages of docs/reference whose facts stand in many sources: limits and metrics.

Usage: reference.py DIR     (`weft reference` writes the other pages; `make reference` runs both)

A limit is a constant with a comment of this form before it:

    /* Limit (TOPIC): What is limited. If exceeded: What happens. */

The value is a number of bytes if the text begins with "Size", and a time if the name has the unit
MS, S or NS. The name of another constant in the text stands for its value.

Every other constant that looks like a limit has to be listed in internal_bounds.txt.

A metric is found by its name and its help text in the code that prints it.
"""

import ast
import operator
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
Sources = dict[str, str]


def read_sources() -> Sources:
    paths = [p for top in ("mesh", "pki", "store", "proxy", "cmd") for p in sorted((ROOT / top).rglob("*"))]
    return {str(p.relative_to(ROOT)): p.read_text() for p in paths if p.suffix in (".c", ".h", ".js")}


# ---- limits ----

TOPICS = {
    "Documents": "Documents and settings",
    "Hosts": "Hosts and operators",
    "Servers": "Control plane",
    "Certificates": "Certificates",
    "HTTP": "HTTP",
    "Tokens": "Tokens and authorizers",
    "Proxy": "Proxy",
    "Telemetry": "Telemetry",
    "Lua": "Scripts in Lua",
    "Wasm": "WebAssembly extensions",
    "Capture": "Names and capture",
}
LIMITS_HEAD = """# Limits

A worker is one of the agent's proxy threads. Three-digit numbers are HTTP statuses, and
[codes](codes.md) such as WEFT1002 are findings of validation. The bounds of a single field or
setting are listed with it. See also the limits of [TLS](tls.md), of
[memory and connections](../explanations/edge.md), and the quota of [etcd](../explanations/etcd.md).
"""
LIMIT = re.compile(r"/\* Limit \((\w+)\): (.*?)\*/\n(?:#define|const|enum \{) (\w+)", re.S)
CONSTANT = re.compile(r"\b[A-Z][A-Z0-9]*(?:_[A-Z0-9]+)+\b(?!`)")
OPERATORS: dict[type, Callable[[int, int], int]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.floordiv,
    ast.LShift: operator.lshift,
}
SIZES = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")]
TIMES = [(86400 * 10**9, "d"), (3600 * 10**9, "h"), (60 * 10**9, "min"), (10**9, "s"), (10**6, "ms")]
NANOSECONDS = {"NS": 1, "MS": 10**6, "S": 10**9}


def definition(name: str, path: str, sources: Sources) -> str | None:
    """The file's own definition, or else that of a header."""
    pattern = re.compile(rf"^#define {name} +(.*?) *(?:/\*|$)|\b{name} = ([^,;}}]*)", re.M)
    for text in (sources[path], *(text for other, text in sources.items() if other.endswith(".h"))):
        if name in text and (found := pattern.search(text)):
            return found[1] or found[2]
    return None


def value(name: str, path: str, sources: Sources) -> int:
    def evaluate(node: ast.expr) -> int:
        if isinstance(node, ast.BinOp):
            return OPERATORS[type(node.op)](evaluate(node.left), evaluate(node.right))
        if isinstance(node, ast.Name):
            return value(node.id, path, sources)
        return int(ast.literal_eval(node))

    text = definition(name, path, sources)
    if text is None:
        raise ValueError(f"{path}: {name} is not defined")
    return evaluate(ast.parse(re.sub(r"(?<=\d)(u|ll)\b|INT64_C|\(size_t\)", "", text).strip(), mode="eval").body)


def with_unit(name: str, number: int, is_size: bool) -> str:
    words = [] if name.endswith("_PER_S") else name.split("_")
    scales = [NANOSECONDS[word] for word in words if word in NANOSECONDS]
    if not is_size and not scales:
        return str(number)
    number, units = (number, SIZES) if is_size else (number * scales[0], TIMES)
    return next(f"{number // size} {unit}" for size, unit in units if number % size == 0)


def limits(path: str, sources: Sources) -> Iterator[tuple[str, str]]:
    """The topic and the row of each limit in a file."""

    def fill(found: re.Match[str]) -> str:
        name = found[0]
        if definition(name, path, sources) is None:  # such as ENHANCE_YOUR_CALM
            return name
        return with_unit(name, value(name, path, sources), "BYTES" in name)

    found = LIMIT.findall(sources[path])
    if len(found) != sources[path].count("/* Limit ("):
        raise ValueError(f"{path}: the comment of a limit does not stand before a constant")
    for topic, comment, name in found:
        what, _, effect = " ".join(comment.replace("\n *", " ").split()).partition(". If exceeded: ")
        if topic not in TOPICS or not effect:
            raise ValueError(f"{path}: the comment of {name} needs a known topic and 'If exceeded:'")
        amount = with_unit(name, value(name, path, sources), what.startswith("Size"))
        yield topic, f"| {CONSTANT.sub(fill, what)}. | {amount} | {CONSTANT.sub(fill, effect)} |\n"


BOUND_NAME = re.compile(r"(?:^|_)(?:MAX|MOST|LIMIT)(?:_|$)")
REFUSAL = re.compile(r"\b(?:ERR|FIND)_LIMIT,[^;]*;")


def unmarked_bounds(sources: Sources) -> set[tuple[str, str]]:
    """The file and name of each constant that is named like a bound, or that the error for an exceeded limit prints,
    and that no comment of a limit describes."""
    printed = {path: set(CONSTANT.findall(" ".join(REFUSAL.findall(text)))) for path, text in sources.items()}
    marked = {
        path: {word for _, comment, name in LIMIT.findall(text) for word in (name, *CONSTANT.findall(comment))}
        for path, text in sources.items()
    }
    printed_anywhere, marked_anywhere = set().union(*printed.values()), set().union(*marked.values())
    found = set()
    for path, text in sources.items():
        is_header = path.endswith(".h")
        for name in re.findall(r"^#define (\w+) ", text, re.M):
            is_bound = BOUND_NAME.search(name) or name in (printed_anywhere if is_header else printed[path])
            is_marked = name in marked[path] or (name.startswith("LIMIT_") and name in marked_anywhere)
            if is_bound and not is_marked:
                found.add((path, name))
    return found


def limits_page(sources: Sources) -> str:
    rows = [row for path in sources for row in limits(path, sources)]
    page = LIMITS_HEAD
    for topic, title in TOPICS.items():
        page += f"\n## {title}\n\n| Limit | Value | If exceeded |\n|---|---|---|\n"
        page += "".join(row for its_topic, row in rows if its_topic == topic)
    return page + "\nWritten by `make reference` from the constants that enforce the limits.\n"


# ---- metrics ----

METRICS_HEAD = """# Metrics

[Health and metrics](../monitoring/health-and-metrics.md) says where to read them. A metric of a feature that is not in
use may be absent. Metrics that modules and scripts define have the prefix `wasm_` or `lua_`.
"""
NAME = r"(?:weft|istio|istiod|envoy|pilot|galley|citadel|process)_[a-z0-9_]+"
# Arguments or a row: the name, perhaps labels and the type, the help text, and what follows it.
AS_ARGUMENTS = re.compile(rf'"({NAME})",([^;]{{0,100}}?)\s"([A-Z0-9][^"]*\.)"[,)](?=([^;]{{0,40}}))')
OF_BOTH = ("mesh/os/problems.c", "proxy/telemetry/metrics/process.c")


def metrics(text: str) -> Iterator[tuple[str, str, str]]:
    """The name, type and help text of each metric that a file prints."""
    text = re.sub(r'(?<!\\)"\s+"', "", text)
    for name, before, help_text, after in AS_ARGUMENTS.findall(text):
        named = re.search(r'"(counter|gauge)"', before)
        yield name, named[1] if named else "counter" if "false" in after else "histogram", help_text


def metrics_page(sources: Sources) -> str:
    sections: dict[str, list[str]] = {"Agent": [], "Server": [], "Agent and server": []}
    for path, text in sources.items():
        title = "Agent and server" if path in OF_BOTH else "Server" if "/server/" in path else "Agent"
        if path.endswith(".c"):
            sections[title] += [f"| `{name}` | {kind} | {help_text} |\n" for name, kind, help_text in metrics(text)]
    page = METRICS_HEAD
    for title, rows in sections.items():
        page += f"\n## {title}\n\n| Name | Type | Meaning |\n|---|---|---|\n"
        page += "".join(sorted(rows, key=lambda row: row.split("`")[1]))
    return page + "\nWritten by `make reference` from the help texts that the metrics have.\n"


PAGES = {"limits.md": limits_page, "metrics.md": metrics_page}


def main() -> None:
    sources = read_sources()
    for name, page in PAGES.items():
        (Path(sys.argv[1]) / name).write_text(page(sources))


if __name__ == "__main__":
    main()
