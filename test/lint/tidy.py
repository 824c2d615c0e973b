"""Run clang-tidy and c_strings.py on the sources whose present content they have not accepted yet.

    tidy.py FOLDER FILE.d... -- COMPILER-FLAG...

Each FILE.d is the compiler's list of a source and its headers. A source that passes leaves an empty file in FOLDER,
which is named by the hash of all these, the flags, the rules and the versions of tools and libraries.
"""

import concurrent.futures
import functools
import hashlib
import os
import pathlib
import subprocess
import sys

import c_strings

ROOT = pathlib.Path(__file__).resolve().parents[2]
RULES = (".clang-tidy", "pki/mbedtls.sh", "test/lint/tidy.py", "test/lint/c_strings.py", "test/lint/c_strings.query")
VERSIONS = "clang-tidy --version | grep version; dpkg-query -W 'lib*-dev'"
# A bound on the paths that the analyzer follows in a function keeps a first run short.
ANALYZER = "-Xclang -analyzer-config -Xclang max-nodes=20000".split()


def tidy(source: str, flags: list[str]) -> list[str]:
    print(f"  TIDY  {source}\n", end="", flush=True)
    done = subprocess.run(["clang-tidy", "--quiet", source, "--", *flags, *ANALYZER], capture_output=True, text=True)
    return [f"{done.stdout}{done.stderr}clang-tidy refuses {source}"] if done.returncode else []


def check(folder: pathlib.Path, lists: list[str], flags: list[str]) -> list[str]:
    @functools.cache
    def digest(path: str) -> str:
        return hashlib.sha256(pathlib.Path(path).read_bytes()).hexdigest()

    def check_batch(sources: list[str]) -> list[str]:
        in_batch = c_strings.findings(sources, flags)
        found = {source: tidy(source, flags) for source in sources}
        for source in sources:
            if not in_batch and not found[source]:
                marks[source].touch()
        return in_batch + [line for lines in found.values() for line in lines]

    versions = subprocess.run(VERSIONS, shell=True, capture_output=True).stdout
    common, marks = (versions, flags, [digest(str(ROOT / path)) for path in RULES]), {}
    for name in lists:
        files = pathlib.Path(name).read_text().replace("\\\n", " ").splitlines()[0].split()[1:]
        marks[files[0]] = folder / hashlib.sha256(repr((common, files, *map(digest, files))).encode()).hexdigest()
    folder.mkdir(parents=True, exist_ok=True)
    new, cores = [source for source, mark in marks.items() if not mark.exists()], len(os.sched_getaffinity(0))
    count = min(len(new), cores + len(new) // c_strings.BATCH)
    with concurrent.futures.ThreadPoolExecutor(cores) as pool:
        batches = pool.map(check_batch, [new[n::count] for n in range(count)])
        return list(dict.fromkeys(line for lines in batches for line in lines))


if __name__ == "__main__":
    split = sys.argv.index("--")
    sys.exit("\n".join(check(pathlib.Path(sys.argv[1]), sys.argv[2:split], sys.argv[split + 1 :])) or 0)
