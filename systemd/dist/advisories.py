#!/usr/bin/python3
"""Compares the libraries of weft's release with the data of Debian's security tracker.

Exits with 1 if a vulnerability may concern a library and has no assessment, and with 2 if an input cannot be read.
"""

import argparse
import dataclasses
import http.client
import json
import os
import pathlib
import platform
import re
import subprocess
import sys
import tomllib
import urllib.parse
import urllib.request
from typing import Any, NoReturn

from components import LIBRARIES, source_of

TRACKER = "https://security-tracker.debian.org/tracker/data/json"
ASSESSMENTS = pathlib.Path(__file__).with_suffix(".toml")
RELEASED = pathlib.Path(__file__).with_name("released")
INSTALLED = "installed"  # in place of a list
TIMEOUT_SECONDS = 60  # without a byte from the server
STATUSES = ("not affected", "worked around", "affected")
MBEDTLS = "mbedtls"
UNSTABLE = "sid"
NEVER_AFFECTED = "0"  # as the version that has the fix

# The tracker's data is {source package: {name: entry}}. An entry has an optional "description", and "releases":
# {code name: {"status": "open", "undetermined" or "resolved", "fixed_version": only if it is resolved}}.
Entry = dict[str, Any]
Tables = dict[str, dict[str, Entry]]


@dataclasses.dataclass(frozen=True, order=True)
class Library:
    source: str  # the name of Debian's source package
    version: str
    release: str = ""  # of Debian; empty for that of --release


def fail(text: str) -> NoReturn:
    print(f"advisories: {text}", file=sys.stderr)
    sys.exit(2)


# ---- the inputs ----


def libraries_of_this_machine() -> set[Library]:
    rows = subprocess.run([LIBRARIES], check=True, capture_output=True, text=True).stdout.splitlines()
    found = set()
    for package in (row.split()[1] for row in rows):
        try:
            found.add(Library(*source_of(package, None)))
        except (OSError, subprocess.CalledProcessError, TypeError):
            fail(f"the package {package} is not installed; run 'make build-deps'")
    if os.environ.get("TLS", MBEDTLS) == MBEDTLS:
        script = (LIBRARIES.parents[2] / "pki/mbedtls.sh").read_text()
        found.add(Library(MBEDTLS, re.findall(r"^VERSION=(\S+)", script, re.MULTILINE)[0]))
    return found


def library_of(purl: str) -> Library:
    found = re.match(r"pkg:(?:deb/debian/([^@]+)@|github/mbed-tls/mbedtls@mbedtls-)([^?]+)", purl)
    if not found:
        raise ValueError(f"{purl} is neither a package of Debian nor mbedTLS")
    release = urllib.parse.parse_qs(purl.partition("?")[2]).get("distro", [""])[0]
    return Library(found[1] or MBEDTLS, urllib.parse.unquote(found[2]), release)


def read_components(path: pathlib.Path) -> set[Library]:
    try:
        found = {library_of(component["purl"]) for component in json.loads(path.read_bytes())["components"]}
    except (OSError, ValueError, KeyError, TypeError) as error:
        fail(f"cannot read the list of components {path}: {error!r}")
    return found or fail(f"{path} lists no components")


def lists_of_the_release() -> list[pathlib.Path]:
    version = re.findall(r"^VERSION *:= (\S+)", (LIBRARIES.parents[2] / "Makefile").read_text(), re.MULTILINE)[0]
    found = sorted(RELEASED.glob(f"weft-{version}[+-]*.cdx.json"))
    return found or fail(f"{RELEASED} has no components of {version}; run 'make components'")


def read_libraries(lists: list[pathlib.Path]) -> set[Library]:
    found: set[Library] = set()
    for path in lists or lists_of_the_release():
        found |= libraries_of_this_machine() if str(path) == INSTALLED else read_components(path)
    return found


def read_assessments(path: pathlib.Path) -> Tables:
    try:
        tables = tomllib.loads(path.read_text(encoding="utf-8"))
        for source, table in tables.items():
            for name, assessment in table.items():
                if assessment.get("status") not in STATUSES or not assessment.get("reason", "").strip():
                    fail(f"{path}: {source}.{name} needs a reason, and as its status one of: {', '.join(STATUSES)}")
    except (OSError, ValueError, AttributeError) as error:
        fail(f"cannot read the assessments {path}: {error}")
    return tables


def read_tracker(place: str, needed: set[str]) -> Tables:
    """Data that lacks a needed release or mbedTLS would let libraries pass unseen, so it is refused."""
    try:
        if re.match(r"https?://", place):
            with urllib.request.urlopen(place, timeout=TIMEOUT_SECONDS) as response:
                data: Tables = json.load(response)
        else:
            data = json.loads(pathlib.Path(place).read_bytes())
    except (OSError, ValueError, http.client.HTTPException) as error:
        fail(f"cannot get {place}: {error}. Download {TRACKER} elsewhere, and run 'make advisories TRACKER=FILE'")
    try:
        releases = {name for entries in data.values() for entry in entries.values() for name in entry["releases"]}
    except (AttributeError, KeyError, TypeError):
        fail(f"{place} does not have the format of Debian's security tracker")
    if needed - releases or not data.get(MBEDTLS):
        fail(f"{place} has no entries for {min(needed - releases, default=MBEDTLS)}")
    return data


# ---- the comparison ----


def is_fixed(version: str, state: Entry) -> bool:
    """Anything but a known version with the fix counts as not fixed."""
    fix = state.get("fixed_version")
    if state.get("status") != "resolved" or not fix:
        return False
    compare = ["dpkg", "--compare-versions", version, "ge", fix]
    return fix == NEVER_AFFECTED or subprocess.run(compare, check=False).returncode == 0


def may_concern(library: Library, states: dict[str, Entry], release: str) -> bool:
    if library.source != MBEDTLS:
        return not is_fixed(library.version, states.get(library.release or release, {}))
    # weft has upstream's release without Debian's patches, which is closest to revision 1 in unstable. If unstable
    # was never affected, it may have another major version, so the other releases decide.
    unstable = states.get(UNSTABLE, {})
    deciding = states.values() if unstable.get("fixed_version") == NEVER_AFFECTED else [unstable]
    return not all(is_fixed(f"{library.version}-1", state) for state in deciding)


def report(library: Library, entries: dict[str, Entry], assessed: dict[str, Entry], release: str) -> int:
    """Print what may concern the library. Returns how many entries have no assessment."""
    names = sorted(name for name, entry in entries.items() if may_concern(library, entry["releases"], release))
    new = [name for name in names if name not in assessed]
    print(f"{library.source} {library.version}: {len(entries)} known, {len(names)} not fixed, {len(new)} not assessed")
    for name in names:
        if name in new:
            print(f"    NOT ASSESSED  {name}  {entries[name].get('description', '')}".rstrip())
        elif assessed[name]["status"] == "affected":
            print(f"    affected      {name}  {' '.join(assessed[name]['reason'].split())}")
    return len(new)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tracker", default=TRACKER, help="the URL or the file of the tracker's data")
    parser.add_argument("--assessments", type=pathlib.Path, default=ASSESSMENTS)
    parser.add_argument("--release", help="Debian's code name for libraries that name none; by default this machine's")
    parser.add_argument(
        "lists", nargs="*", type=pathlib.Path, help=f"*.cdx.json or '{INSTALLED}'; default: the release"
    )
    args = parser.parse_args()
    release = args.release or platform.freedesktop_os_release().get("VERSION_CODENAME", UNSTABLE)
    libraries = read_libraries(args.lists)
    assessments = read_assessments(args.assessments)
    data = read_tracker(args.tracker, {x.release or release for x in libraries})
    count = sum(report(x, data.get(x.source, {}), assessments.get(x.source, {}), release) for x in sorted(libraries))
    if count:
        sys.exit(f"advisories: {count} not assessed; update the library, or add an assessment to {args.assessments}")


if __name__ == "__main__":
    main()
