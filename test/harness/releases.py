"""Earlier releases, built from this repository's history without optimization, and the files of make dist.

    releases.py [COMMIT...]    builds these releases, or the last one, ahead of the tests

A variable such as $WEFT_E71A6972 may name a program of that release, which is then not built.
"""

import fcntl
import functools
import os
import platform
import re
import shutil
import subprocess
import sys

from mesh import ROOT, Failed, making

DEPS = (ROOT / os.environ.get("DEPS", "build/deps")).resolve()
# The commit of each version, from the table of the changelog. The newest is the first.
RELEASES = dict(re.findall(r"(?m)^\| (\d+\.\d+\.\d+)[^|]*\| ([0-9a-f]+) \|", (ROOT / "docs/changelog.md").read_text()))
LAST_VERSION, LAST = next(iter(RELEASES.items()))
VERSION = re.findall(r"(?m)^VERSION := (.*)", (ROOT / "Makefile").read_text())[0]  # of this tree
DEFAULT_TLS = re.findall(r"(?m)^DEFAULT_TLS := (.*)", (ROOT / "Makefile").read_text())[0]
BUILDS = {
    name: ROOT / "build" / ("release" if name.lower() == DEFAULT_TLS else f"release-{name.lower()}") / "weft"
    for name in ("mbedTLS", "OpenSSL")
}


def make(tree, *words):
    env = {name: value for name, value in os.environ.items() if name not in ("MAKEFLAGS", "CI")}
    argv = ["make", "-s", f"-j{os.cpu_count()}", "-C", tree, *words]
    done = subprocess.run(argv, capture_output=True, text=True, env=env)
    if done.returncode:
        raise Failed(f"make {' '.join(words)} in {tree}: {done.stdout[-2000:]}{done.stderr[-3000:]}")
    return done.stdout


def tree_of(commit):
    """The source of a release, with build/release/weft."""
    tree = ROOT / "build/releases" / commit
    with making(tree):
        if not (tree / "build/release/weft").exists():
            build(commit, tree)
    return tree


def program_of(commit):
    return str(tree_of(commit) / "build/release/weft")


def guided_program_of(commit):
    """For the benchmark: optimized with its profile and built with its own mbedTLS, as its packages were."""
    tree = ROOT / "build/releases" / f"{commit}-guided"
    program = tree / "build/release/weft"
    with making(tree):
        if not program.exists():
            unpack(commit, tree)
            make(tree, "GUIDED=1", "TLS=mbedtls", "DEPS=build/deps")
    return str(program)


def unpack(commit, tree):
    (tree / "build/release").mkdir(parents=True, exist_ok=True)
    source = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True)
    if source.returncode:
        raise Failed(f"release {commit} needs a clone with the whole history: {source.stderr.decode()}")
    subprocess.run(["tar", "-x", "-C", tree], input=source.stdout, check=True)


def build(commit, tree):
    unpack(commit, tree)
    if given := os.environ.get(f"WEFT_{commit.upper()}"):
        shutil.copy(given, tree / "build/release/weft")
    else:
        # With the pinned mbedTLS: the release's own script would look for one in Debian, and replace ours.
        with making(tree.parent):
            make(ROOT, "ACCEL=0", f"DEPS={DEPS}", stamp := f"{DEPS}/mbedtls/stamp")
        make(tree, "ACCEL=0", f"DEPS={DEPS}", "-o", stamp, "B=build/release", "FLAGS_release=-O0 -fPIE -w")


def make_old(commit, *words):
    tree = tree_of(commit)
    with making(tree):
        return make(tree, "-o", "build/release/weft", "MAKE=make -o build/release/weft", *words)


def old_package(commit):
    """Its dependencies are looked up among Debian's libraries first, as in systemd/debian/rules."""
    libraries = f"LD_LIBRARY_PATH=/lib/{platform.machine()}-linux-gnu"
    return tree_of(commit) / make_old(commit, f"DEPS={DEPS}", libraries, "deb-package").split()[-1]


@functools.cache
def dist():
    """build/dist, as made for this run of the tests. With $WEFT_DIST=keep it is taken as it is."""
    with open(ROOT / "build/dist.lock", "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if os.environ.get("WEFT_DIST") != "keep":
            make(ROOT, "dist-files")
    return ROOT / "build/dist"


def dist_file(pattern, library="mbedtls"):
    """The one file of build/dist that matches, among those with this TLS library."""
    (path,) = (p for p in dist().glob(pattern) if ("openssl" in p.name) == (library == "openssl"))
    return path


if __name__ == "__main__":
    for release in sys.argv[1:] or [LAST]:
        print(program_of(release))
