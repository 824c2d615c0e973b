"""Find structs that are filled member by member in uninitialized memory, where a new member is easily left out.

    uninitialized.py [FILE...]

Uninitialized memory is a local variable without an initializer, or a block of mem_alloc, arena_alloc or malloc. Its
first write must not be to a member, in the function itself or in one to which it is passed. An initializer, the
assignment of a whole struct, MEM_NEW, ARENA_NEW and memset all pass.

"First" is by the order of the text: branches, aliases and calls by pointer are not followed.
"""

import dataclasses
import pathlib
import re
import sys
from collections.abc import Iterator

FOLDERS = ("cmd", "mesh", "pki", "proxy", "store")
NOT_CODE = re.compile(r"""/\*.*?\*/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|sizeof\([^()]*\)""", re.S)
FUNCTION = re.compile(r"\n(?:\w.*?[ *])??(\w+)\(([^;{}]*)\)\n\{\n((?:[^}\n].*\n|\n)*)")
DECLARATION = re.compile(r"^ +(?:UNINITIALIZED )?(?:struct \w+|[a-z]\w*_\w+) (?=[\w*])([^;]*);", re.M)
UNSET = re.compile(r"\s*(\w+)(?:\[[^]]*\])*\s*")
BLOCK = re.compile(r" =\s+(?:[^;=?]*\? )?(?:\([^()]*\))?(?:mem_alloc|arena_alloc|malloc|aligned_alloc)\([^;]*;")
MEMBER = re.compile(r"(?:\[[^]]*\])*(?:\.|->)(?:[\w.]|\[[^]]*\])+( =\s)?")
# What precedes a member that a call writes to.
WRITER = re.compile(r"(?:^[^=]*&|(?:memcpy|memset|snprintf|str_fit)\()$")
OWN_NAME = re.compile(r"(?<![\w.>])(?<!struct )(?<!goto )")
NAME_END = re.compile(r"[^\w(]")
NULL_TEST = re.compile(r"(?:!|if \(|assert\()$")


@dataclasses.dataclass
class Function:
    path: str
    name: str
    parameters: list[str]
    body: str
    line: int  # of the body


def split_list(text: str) -> list[str]:
    """Split at the commas that are outside all brackets."""
    items, depth, start = [], 0, 0
    for mark in re.finditer(r"[][(){},]", text):
        depth += (mark[0] in "([{") - (mark[0] in ")]}")
        if mark[0] == "," and depth == 0:
            items.append(text[start : mark.start()])
            start = mark.end()
    return [*items, text[start:]]


def read_functions(path: str, source: str) -> Iterator[Function]:
    code = NOT_CODE.sub(lambda m: "\n" * m[0].count("\n"), source)
    for m in FUNCTION.finditer(code):
        names = [re.split(r"\W", item.partition("[")[0].strip())[-1] for item in split_list(m[2])]
        yield Function(path, m[1], names, m[3], code.count("\n", 0, m.start(3)) + 1)


def find_memory(body: str) -> Iterator[tuple[str, int]]:
    """Yield the name of each piece of uninitialized memory, and where its uses begin."""
    for m in DECLARATION.finditer(body):
        yield from ((unset[1], m.end()) for item in split_list(m[1]) if (unset := UNSET.fullmatch(item)))
    yield from ((body[: m.start()].split()[-1].lstrip("*("), m.end()) for m in BLOCK.finditer(body))


def find_uses(body: str, name: str, start: int) -> Iterator[tuple[str, int]]:
    """Yield what precedes each use of the name in its statement, and where the name ends."""
    while (at := body.find(name, start)) >= 0:
        start = at + len(name)
        if OWN_NAME.match(body, at) and NAME_END.match(body, start):
            yield body[body.rfind(";", 0, at) + 1 : at], start


def enclosing_call(before: str) -> tuple[str, int]:
    """Return the function whose arguments are open at the end of the text, and the number of the last one."""
    depth = 0
    for at in range(len(before) - 1, -1, -1):
        depth += (before[at] in ")}") - (before[at] in "({")
        if depth < 0:
            return re.split(r"\W", before[max(at - 80, 0) : at])[-1], len(split_list(before[at + 1 :])) - 1
    return "", 0


class Program:
    def __init__(self, sources: dict[str, str]) -> None:
        self.functions = [f for path, source in sources.items() for f in read_functions(path, source)]
        self.by_name: dict[str, list[Function]] = {}
        for f in self.functions:
            self.by_name.setdefault(f.name, []).append(f)

    def find_callee(self, caller: Function, name: str) -> Function | None:
        named = self.by_name.get(name, [])
        named = [f for f in named if f.path == caller.path] or named
        return named[0] if len(named) == 1 else None

    def find_filler(self, f: Function, name: str, start: int, depth: int = 4) -> Function | None:
        """Return the function that begins with a member of this memory, if one does."""
        for before, end in find_uses(f.body, name, start):
            member = MEMBER.match(f.body, end)
            if member and (member[1] or WRITER.search(before)):
                return f
            if member or NULL_TEST.search(before):
                continue
            called, number = enclosing_call(before)
            callee = self.find_callee(f, called)
            if callee and depth > 0 and number < len(callee.parameters) and callee.parameters[number]:
                return self.find_filler(callee, callee.parameters[number], 0, depth - 1)
            break
        return None

    def findings(self) -> Iterator[str]:
        for f in self.functions:
            for name, start in find_memory(f.body):
                if filler := self.find_filler(f, name, start):
                    line = f.line + f.body.count("\n", 0, start)
                    yield f"{f.path}:{line}: {filler.name} fills {name} member by member: initialize it as a whole"


def main() -> int:
    paths = sorted(path for folder in FOLDERS for path in pathlib.Path(folder).rglob("*.[ch]"))
    program = Program({str(path): path.read_text() for path in paths})
    found = [line for line in program.findings() if len(sys.argv) == 1 or line.partition(":")[0] in sys.argv]
    for line in found:
        print(line)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
