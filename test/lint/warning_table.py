"""Finds weft's warnings, notes, codes and caveats, and compares them with warnings.toml.

A message or caveat is named by its file and its first words, with `_` for each value that is printed into it.
A message whose words are not written in the call is named by its function, as in `report()`.
"""

import json
import pathlib
import re
from collections.abc import Iterator
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[2]
TABLE = "test/lint/warnings.toml"
FINDINGS = "mesh/format/findings.h"
PROBLEMS = "mesh/os/problem_codes.def"
VERDICTS = ("harmless", "stays", "outside", "refused", "closed", "open")
NEED_TESTS = ("refused", "closed")
WORDS_MIN = 4

Texts = dict[str, set[str]]  # by file
Table = dict[str, dict[str, dict[str, Any]]]  # by verdict and group

# ---- messages ----

STRING = r'"(?:[^"\\\n]|\\.)*"'
TOKEN = re.compile(rf"/\*.*?\*/|//[^\n]*|'(?:[^'\\\n]|\\.)+'|{STRING}(?:\s*{STRING})*", re.S)
CALLS = (
    "WARN WARN_AS UNSAFE_IF CAUTION effects_warn args_warn site_warn request_warn log_warn problems_note "
    "problem_raise_note envoy_note envoy_problem"
).split()
# The call, or the argument, that makes a statement a warning. UNSAFE_IF is one where its condition is false.
MARK = re.compile(
    rf"(?<=\W)(?<!\nvoid )(?<!static void )(?<!inline void )(?<!#define )(?:{'|'.join(CALLS)})\("
    r"|\b(?:SEVERITY_WARNING|TELL_WARNING|TELL_NOTE|DOCTOR_WARNING|PROBLEM_NOTE\w*|GAP_[A-Z]+)(?=,| :)|\.if_empty ="
)
PREFIX = re.compile(r"^(?:weft: )?(?:warning|note): ")
WARNING_MEMBER = re.compile(r"warning|\w+Warning")
EFFECT_ROW = re.compile(rf"^    \{{(?:\w+, )?({STRING}), (\w+),", re.M)
VALUE = re.compile(r"%[-#0-9.*]*(?:hh|ll|[hlz])?[a-zA-Z]")


def value_of(literal: str) -> str:
    return "".join(part[1:-1] for part in re.findall(STRING, literal))


def words_of(text: str) -> str:
    text = VALUE.sub("_", PREFIX.sub("", text)).replace("\\n", " ")
    return " ".join(re.findall(r"[\w./-]*\w(?:'s\b)?", re.sub("_+", "_", text)))


def is_sentence(text: str) -> bool:
    return " " in text and re.search("[a-z]{2}", words_of(text)) is not None


def function_at(code: str, offset: int) -> str:
    names = re.findall(r"^\w[^\n(;=]*?(\w+)\(", code[:offset], re.M)
    return f"{names[-1]}()" if names else ""


def messages_in(source: str) -> set[str]:
    literals = {m.start(): value_of(m[0]) for m in TOKEN.finditer(source) if m[0][0] == '"'}
    code = TOKEN.sub(lambda m: " " * len(m[0]), source)
    starts = [m.start() for m in MARK.finditer(code)]
    for at, text in literals.items():
        statement = code[code.rfind(";", 0, at) + 1 : at]
        is_member = WARNING_MEMBER.fullmatch(text) and re.search(r"(json_str\w*|serve_header)\([^,()]*, *$", statement)
        if is_member or PREFIX.match(text):
            starts.append(at)
    found = set()
    for start in starts:
        end = re.compile(r"[;{}]|->hint|$").search(code, start)
        assert end
        sentences = [text for at, text in literals.items() if start <= at < end.start() and is_sentence(text)]
        found.add(words_of(sentences[0]) if sentences else function_at(code, start))
    return found - {""}


def find_messages(root: pathlib.Path) -> Texts:
    found: Texts = {}
    for folder in ("mesh", "pki", "store", "proxy", "cmd"):
        for path in (root / folder).rglob("*.c"):
            source = path.read_text()
            texts = messages_in(source)
            if "effects_warn(" in source:
                texts |= {words_of(f"{check} {value_of(fields)}") for fields, check in EFFECT_ROW.findall(source)}
            found[str(path.relative_to(root))] = texts
    return found


def find_codes(root: pathlib.Path) -> Texts:
    return {
        FINDINGS: {f"WEFT{number}" for number in re.findall(r"FIND_\w+ = (2\d{3})", (root / FINDINGS).read_text())},
        PROBLEMS: set(re.findall(r'^PROBLEM\(\w+, "([^"]*)"', (root / PROBLEMS).read_text(), re.M)),
    }


# ---- caveats ----

# Each paragraph, list item and table row below these headings needs a row. Others may have one.
CAVEAT_HEADINGS = re.compile(
    r"Known gaps|The rule|Where .* (admits more|are not kept apart)|Limits( of a dry run)?|What restrictions cover"
)
NO_CAVEATS = ("docs/development/", "docs/changelog.md", "docs/reference/limits.md", "docs/reference/tls.md")


def passages_in(page: str) -> Iterator[tuple[str, bool]]:
    """Yield the words of each passage, and whether it is below a heading of caveats."""
    page = re.sub(r"^```.*?^```|^\|[^\n]*\n\|[-:| ]+$|\]\([^)]*\)", "", page, flags=re.M | re.S)
    level = 0  # of the open heading of caveats
    for passage in re.split(r"\n\n+|\n(?=- |\|)", page):
        heading = re.match(r"(#+) (.*)", passage)
        if heading and (not level or len(heading[1]) <= level):
            level = len(heading[1]) if CAVEAT_HEADINGS.fullmatch(heading[2]) else 0
        elif not heading and not passage.startswith("    ") and words_of(passage):
            yield words_of(passage), level > 0


def find_passages(root: pathlib.Path) -> tuple[Texts, Texts]:
    """Return all passages of the manual, and those that need a row."""
    every: Texts = {}
    caveats: Texts = {}
    for path in (root / "docs").rglob("*.md"):
        name = str(path.relative_to(root))
        if not name.startswith(NO_CAVEATS):
            passages = list(passages_in(path.read_text()))
            every[name] = {words for words, _ in passages}
            caveats[name] = {words for words, is_caveat in passages if is_caveat}
    return every, caveats


def find_all(root: pathlib.Path) -> tuple[Texts, Texts]:
    """Return what a row may name, and what needs a row."""
    in_code = find_messages(root) | find_codes(root)
    passages, caveats = find_passages(root)
    return in_code | passages, in_code | caveats


# ---- the table ----


def named_by(row: str, texts: set[str]) -> list[str]:
    return [row] if row in texts else [text for text in texts if text.startswith(row + " ")]


def row_for(text: str, texts: set[str]) -> str:
    words = text.split()
    openings = (" ".join(words[:count]) for count in range(WORDS_MIN, len(words)))
    return next((row for row in openings if named_by(row, texts) == [text]), text)


def has_test(root: pathlib.Path, name: str) -> bool:
    file, _, test = name.partition(":")
    definition = rf"^(def {re.escape(test)}\(|TEST\w*\({re.escape(test)}\))"
    return (root / file).is_file() and re.search(definition, (root / file).read_text(), re.M) is not None


def check_groups(table: Table, root: pathlib.Path) -> Iterator[str]:
    for verdict, groups in table.items():
        for name, group in groups.items():
            where = f"[{verdict}.{name}]"
            if verdict not in VERDICTS:
                yield f"{where}: refuse or close this; the verdicts are {', '.join(VERDICTS)}"
            if not group.get("why"):
                yield f"{where}: add why"
            if verdict in NEED_TESTS and not group.get("tests"):
                yield f'{where}: add tests = ["FILE:TEST"]'
            yield from (f"{where}: there is no test {t}" for t in group.get("tests", []) if not has_test(root, t))


def rows_of(table: Table) -> Iterator[tuple[str, str, str]]:
    for verdict, groups in table.items():
        for name, group in groups.items():
            for file, rows in group.items():
                if file not in ("why", "tests"):
                    yield from ((f"[{verdict}.{name}]", file, row) for row in rows)


def check_rows(table: Table, known: Texts, needed: Texts) -> Iterator[str]:
    judged = set()
    for where, file, row in rows_of(table):
        texts = named_by(row, known.get(file, set()))
        if not texts:
            yield f'{where}: remove "{row}" from "{file}", which no longer has it'
        elif len(texts) > 1:
            longer = sorted(row_for(text, known[file]) for text in texts)
            yield f'{where}: "{row}" of "{file}" is ambiguous; judge each of {json.dumps(longer)}'
        elif (file, texts[0]) in judged:
            yield f'{where}: remove "{row}" from "{file}", because another group has it'
        judged |= {(file, text) for text in texts}
    for file, wanted in sorted(needed.items()):
        rows = sorted(row_for(text, known[file]) for text in wanted if (file, text) not in judged)
        if rows:
            yield f'add to the group whose reason holds: "{file}" = {json.dumps(rows)}'
