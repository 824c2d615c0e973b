"""Check the includes and calls of the product against layers.txt, and that the core names no module.

--graph also counts the includes between folders. --maps only writes the maps of the tree.
"""

import collections
import dataclasses
import fnmatch
import pathlib
import posixpath
import re
import sys
from collections.abc import Iterator

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
TOP_FOLDERS = ("mesh", "store", "pki", "proxy", "cmd")
# The pages with a map: the title of its first column, and the pattern of its folders, whose group is shown.
MAPS = {
    "docs/development/architecture.md": ("Module", r"cmd/modules/(\w+)"),
    "docs/development/folders.md": ("Folder", r"(.*)"),
    "cmd/README.md": ("Folder", r"(cmd.*)"),
}
INCLUDE = re.compile(r'\s*#\s*include\s*["<]([^">]*)[">]')
CALL = re.compile(r"(?<![\w.>])([a-z_]\w*)\(")
MODULE = re.compile(r"cmd/modules/(\w+)/(?:(agent|server|cli)/)?")
# The name of a global function or variable in its definition, and a declaration up to its parameters.
DEFINED = re.compile(r"^(?!extern |static |typedef )(?:\w+[ *]+)+(\w+)(?:\([^;{]*\{|(?:\[\w*\])* =)", re.M)
DECLARED = re.compile(r"^(?!static |typedef |struct \w+;)(\w[^;(){}=]*)(?:\([^;{]*)?;", re.M)
NOT_CODE = re.compile(r'/\*.*?\*/|"(?:\\.|[^"\\\n])*"|\'(?:\\.|[^\'\\\n])\'', re.S)


@dataclasses.dataclass
class Layers:
    allowed: dict[str, set[str]]  # by folder or group: the folders that it may include, or stands for
    libraries: dict[str, list[str]]  # by pattern of a header: patterns of the files that may include it
    calls: dict[str, list[str]]  # by pattern of a function: patterns of the files that may call it
    purposes: dict[str, str]  # by folder: a sentence
    parents: dict[str, str]  # by folder: its parent, if it counts as that
    modules: dict[str, set[str]]  # by module: the other modules that it may include

    def layer_of(self, file: str) -> str:
        if found := MODULE.match(file):
            return f"cmd/modules/*/{found[2]}" if found[2] else "cmd/modules/*"
        folder = posixpath.dirname(file)
        return self.parents.get(folder, folder)


def module_of(file: str) -> str | None:
    found = MODULE.match(file)
    return found[1] if found else None


def parse(text: str) -> Layers:
    layers = Layers({}, {}, {}, {}, {}, {})
    for row in re.sub(r"\n[ \t]+", " ", re.sub(r"#.*", "", text)).split("\n"):
        if not row.strip():
            continue
        name, _, words = row.partition(":")
        if name.startswith("<"):
            layers.libraries[name.strip("<>")] = words.split()
            continue
        if name.endswith("()"):
            layers.calls[name.removesuffix("()")] = words.split()
            continue
        if name in layers.allowed or name in layers.parents:
            raise ValueError(f"{name} has two rows")
        words, _, purpose = words.partition('"')
        if name.startswith("module "):
            name = name.removeprefix("module ")
            if unknown := set(words.split()) - set(layers.modules):
                raise ValueError(f"{name} names {min(unknown)}, which has no earlier row")
            layers.modules[name] = set(words.split())
            layers.purposes[f"cmd/modules/{name}"] = purpose.rstrip('" ')
            continue
        if purpose:
            layers.purposes[name] = purpose.rstrip('" ')
        if words.split() == [".."]:
            layers.parents[name] = posixpath.dirname(name)
            continue
        folders: set[str] = set()
        for word in words.split():
            if word not in layers.allowed:
                raise ValueError(f"{name} names {word}, which has no earlier row")
            folders |= layers.allowed[word] if word.startswith("@") else {word}
        layers.allowed[name] = folders
    return layers


def violation(layers: Layers, file: str, header: str) -> str | None:
    """Return why the file may not include the header, or None if it may."""
    source, target = layers.layer_of(file), layers.layer_of(header)
    if source not in layers.allowed:
        return f"{source} has no row in layers.txt"
    if header.startswith(".") or posixpath.normpath(header) != header:
        return "the path of an include starts at the top of the tree"
    user, used = module_of(file), module_of(header)
    if user and user not in layers.modules:
        return f"the module {user} has no row in layers.txt"
    if used and used != user and used not in layers.modules.get(user or "", ()):
        return f"{f'the module {user}' if user else 'the core'} may not include the module {used}"
    if header.split("/")[0] in (*TOP_FOLDERS, "test"):
        return None if target == source or target in layers.allowed[source] else f"{source} may not include {target}"
    for pattern, files in layers.libraries.items():
        if fnmatch.fnmatch(header, pattern) and not any(fnmatch.fnmatch(file, f) for f in files):
            return f"only {', '.join(files)} may include this header"
    return None


def includes(root: pathlib.Path) -> Iterator[tuple[str, int, str]]:
    for path in sorted(p for top in TOP_FOLDERS for p in (root / top).rglob("*") if p.suffix in (".c", ".h", ".def")):
        for number, line in enumerate(path.read_text().split("\n"), 1):
            if found := INCLUDE.match(line):
                yield str(path.relative_to(root)), number, found[1]


def code_of(root: pathlib.Path) -> dict[str, str]:
    """Return each source without its comments and strings."""
    paths = sorted(p for top in TOP_FOLDERS for p in (root / top).rglob("*") if p.suffix in (".c", ".h", ".def"))
    return {str(p.relative_to(root)): NOT_CODE.sub(lambda m: "\n" * m[0].count("\n"), p.read_text()) for p in paths}


def forbidden_declarations(codes: dict[str, str]) -> Iterator[str]:
    """Without a module's header, a file can take a symbol only if the core declares it."""
    owners = {name: module for f, code in codes.items() if (module := module_of(f)) for name in DEFINED.findall(code)}
    for file, code in codes.items():
        if not module_of(file):
            declared = {name for text in DECLARED.findall(code) for name in re.findall(r"\w+(?=[(\[,]|$)", text)}
            yield from (f"{file}: declares {n} of the module {owners[n]}" for n in sorted(declared & owners.keys()))


def forbidden_calls(layers: Layers, codes: dict[str, str]) -> Iterator[str]:
    confined = re.compile("|".join(fnmatch.translate(pattern) for pattern in layers.calls) or "$^")
    for file, code in ((file, code) for file, code in codes.items() if file.endswith(".c")):
        for name in sorted(filter(confined.match, set(CALL.findall(code)))):
            files = [f for pattern, some in layers.calls.items() if fnmatch.fnmatch(name, pattern) for f in some]
            if not any(fnmatch.fnmatch(file, f) for f in files):
                number = next(n for n, line in enumerate(code.split("\n"), 1) if name in CALL.findall(line))
                yield f"{file}:{number}: {name}() may be called by {', '.join(files) or 'no file'}; see layers.txt"


def check(layers: Layers, root: pathlib.Path) -> list[str]:
    wrong = [f"{f}:{n}: {header}: {why}" for f, n, header in includes(root) if (why := violation(layers, f, header))]
    codes = code_of(root)
    return wrong + list(forbidden_calls(layers, codes)) + list(forbidden_declarations(codes))


def with_current_map(layers: Layers, page: str) -> str:
    title, pattern = MAPS[page]
    head = f"| {title} | Purpose |\n|---|---|\n"
    folders = sorted(layers.purposes, key=lambda folder: (TOP_FOLDERS.index(folder.split("/")[0]), folder))
    rows = [f"| `{found[1]}` | {layers.purposes[f]} |\n" for f in folders if (found := re.fullmatch(pattern, f))]
    before, after = re.split(re.escape(head) + r"(?:\|.*\n)*", (ROOT / page).read_text())
    return before + head + "".join(rows) + after


def main() -> int:
    layers = parse((HERE / "layers.txt").read_text())
    if "--maps" in sys.argv:
        for page in MAPS:
            (ROOT / page).write_text(with_current_map(layers, page))
        return 0
    if "--graph" in sys.argv:
        edges = collections.Counter((posixpath.dirname(f), posixpath.dirname(h)) for f, _, h in includes(ROOT))
        for (source, target), count in sorted(edges.items()):
            if source != target and target.split("/")[0] in TOP_FOLDERS:
                print(f"{source} -> {target} {count}")
    errors = check(layers, ROOT)
    for error in errors:
        print(error, file=sys.stderr)
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
