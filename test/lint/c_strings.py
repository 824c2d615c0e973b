"""Find text that may lack its NUL where a C string is expected, by the rules of c_strings.query.

    c_strings.py FILE... -- COMPILER-FLAG...

Only the arguments of calls are examined: a pointer that is first stored in a variable is not followed. An argument
that is no C string is allowed by the comment "not a C string" on its line.
"""

import concurrent.futures
import os
import pathlib
import re
import subprocess
import sys

QUERY = pathlib.Path(__file__).resolve().with_suffix(".query")
BATCH = 25  # clang-query keeps the syntax trees of all its files in memory
MATCH = re.compile(r'^(.+?):(\d+):\d+: note: "([a-z-]+)" binds here$', re.M)
MESSAGES = {
    "buf-write": "only the functions of buf.h change a buf",
    "buf-text": "the p of an empty buf is NULL: use buf_cstr",
    "str-text": "a str need not end in a NUL: use STR_ARG, arena_str or str_cstr",
}


def is_allowed(rule: str, path: str, line: int) -> bool:
    if rule == "buf-write":
        return False
    # Tests pass their own literals around, and run under AddressSanitizer.
    return path.startswith("test/") or "not a C string" in pathlib.Path(path).read_text().split("\n")[line - 1]


def findings(files: list[str], flags: list[str]) -> list[str]:
    command = ["clang-query", "-f", str(QUERY), *files, "--", *flags, "-w"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode or " error: " in done.stderr:
        return [f"clang-query failed:\n{done.stderr}{done.stdout}"]
    found = set()
    for file, line, rule in MATCH.findall(done.stdout):
        path = os.path.relpath(file)
        if rule in MESSAGES and not is_allowed(rule, path, int(line)):
            found.add((path, int(line), MESSAGES[rule]))
    return [f"{path}:{line}: {message}" for path, line, message in sorted(found)]


def main() -> int:
    split = sys.argv.index("--")
    files, flags = sys.argv[1:split], sys.argv[split + 1 :]
    with concurrent.futures.ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        batches = pool.map(lambda at: findings(files[at : at + BATCH], flags), range(0, len(files), BATCH))
        found = dict.fromkeys(line for batch in batches for line in batch)
    for line in found:
        print(line)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
