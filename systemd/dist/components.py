#!/usr/bin/python3
"""Writes NOTICES and components.cdx.json (CycloneDX) for the libraries that are part of a weft executable."""

import argparse
import dataclasses
import hashlib
import json
import os
import pathlib
import platform
import re
import subprocess
import urllib.parse

LIBRARIES = pathlib.Path(__file__).resolve().parent.parent / "build/libraries.sh"
LICENSES = pathlib.Path("/usr/share/common-licenses")

# Vendor and product in the CPE dictionary, as Buildroot's packages name them. None: it has no name for the library.
CPE = {
    "Mbed TLS": "trustedfirmware:mbed_tls",
    "libevent": "libevent_project:libevent",
    "c-ares": "c-ares:c-ares",
    "SQLite": "sqlite:sqlite",
    "libyaml": "pyyaml:libyaml",
    "nghttp2": "nghttp2:nghttp2",
    "inih": None,
    "PCRE2": "pcre:pcre2",
    "ipsec-mb": None,
    "Nettle": "nettle_project:nettle",
    "libsodium": None,
    "GMP": "gmplib:gmp",
    "OpenSSL": "openssl:openssl",
    "libxcrypt": None,
    "zlib": "zlib:zlib",
    "Zstandard": "facebook:zstandard",
    "Brotli": "google:brotli",
    "libunistring": None,
    "LuaJIT": "luajit:luajit",
}

PREFACE = """\
weft is licensed under the Apache License, Version 2.0. Its executable contains the libraries
below. Their notices follow, and then the full texts of the licenses that these refer to.

{table}

You may modify the libraries that are under the GNU LGPL, and link weft with your version of them.
Their source is in Debian's source packages of the versions above. A release of weft has copies of
these in the folder "sources", and weft's own source in weft-{version}-source.tar.gz.
docs/development/releasing.md in weft's source describes how to link it again.
"""

MBEDTLS = """\
Copyright The Mbed TLS Contributors

Mbed TLS is available under the Apache License, Version 2.0, or the GNU General Public License,
version 2 or later. weft uses it under the former: /usr/share/common-licenses/Apache-2.0.
"""


@dataclasses.dataclass
class Component:
    name: str
    version: str
    license: str
    purl: str
    notice: str
    files: dict[str, str]  # the SHA-256 of each file that it was taken from; the last is the main one


def archives(root: pathlib.Path, arch: str, libraries: str) -> dict[str, str]:
    def digest(name: str) -> str:
        places = (root / f"usr/lib/{arch}-linux-gnu" / name, root / "usr/lib" / name)
        return hashlib.sha256(next(path for path in places if path.exists()).read_bytes()).hexdigest()

    return {f"lib{name}.a": digest(f"lib{name}.a") for name in libraries.split(",")}


def source_of(package: str, toolchain: pathlib.Path | None) -> list[str]:
    """The name and the version of a package's source, and for a toolchain also Debian's release."""
    if toolchain:
        rows = [line.split() for line in (toolchain / "versions").read_text().splitlines()]
        return next(row[1:] for row in rows if row[0] == package)
    query = ["dpkg-query", "--show", "--showformat", "${source:Package} ${source:Version}\n", package]
    return subprocess.run(query, check=True, capture_output=True, text=True).stdout.split()[:2]


def mbedtls_in(folder: pathlib.Path) -> Component:
    header = (folder / "include/mbedtls/build_info.h").read_text()
    version = re.findall(r'#define MBEDTLS_VERSION_STRING +"(.*)"', header)[0]
    pinned = re.findall(r"^SHA256=(\w+)", (LIBRARIES.parents[2] / "pki/mbedtls.sh").read_text(), re.MULTILINE)[0]
    purl = f"pkg:github/mbed-tls/mbedtls@mbedtls-{version}"
    return Component("Mbed TLS", version, "Apache-2.0", purl, MBEDTLS, {f"mbedtls-{version}.tar.bz2": pinned})


def find_components(args: argparse.Namespace) -> list[Component]:
    found = [mbedtls_in(args.mbedtls)] if os.environ.get("TLS", "mbedtls") == "mbedtls" else []
    root = args.toolchain / "debian" if args.toolchain else pathlib.Path("/")
    arch = (args.toolchain / "arch").read_text().split() if args.toolchain else []
    for line in subprocess.run([LIBRARIES, *arch], check=True, capture_output=True, text=True).stdout.splitlines():
        name, package, libraries, linkage, license = line.split()[:5]
        if args.all or linkage == "static":
            source, version, *release = source_of(package, args.toolchain)
            purl = f"pkg:deb/debian/{source}@{urllib.parse.quote(version)}?arch=source"
            purl += f"&distro={release[0]}" if release else ""
            notice = (root / "usr/share/doc" / package / "copyright").read_text(encoding="utf-8")
            files = archives(root, arch[0] if arch else platform.machine(), libraries)
            found.append(Component(name, version, license, purl, notice, files))
    return found


def notices(components: list[Component], version: str) -> str:
    table = "\n".join(f"    {c.name:12} {c.version:40} {c.license}" for c in components)
    parts = [(c.name, c.notice) for c in components]
    named = set(re.findall(r"common-licenses/([\w.-]*\w)", "".join(c.notice for c in components)))
    for name in sorted({(LICENSES / n).resolve().name for n in named | {"GPL-3", "LGPL-3"} if (LICENSES / n).exists()}):
        parts.append((str(LICENSES / name), (LICENSES / name).read_text(encoding="utf-8")))
    sections = (f"\n{'=' * 80}\n{title}\n{'=' * 80}\n\n{text}" for title, text in parts)
    return PREFACE.format(table=table, version=version) + "".join(sections)


def bill(components: list[Component], version: str) -> str:
    def entry(kind: str, name: str, version: str, license: str, purl: str) -> dict[str, object]:
        licenses = [{"expression": license}]
        return {"type": kind, "bom-ref": purl, "name": name, "version": version, "licenses": licenses, "purl": purl}

    def hashes(digest: str) -> list[dict[str, str]]:
        return [{"alg": "SHA-256", "content": digest}]

    def library(c: Component) -> dict[str, object]:
        found = entry("library", c.name, c.version, c.license, c.purl)
        found["hashes"] = hashes(list(c.files.values())[-1])
        found["components"] = [{"type": "file", "name": name, "hashes": hashes(x)} for name, x in c.files.items()]
        if CPE[c.name]:
            upstream = re.findall(r"^(?:\d+:)?(\d+(?:\.\d+)*)", c.version)[0]
            found["cpe"] = f"cpe:2.3:a:{CPE[c.name]}:{upstream}:*:*:*:*:*:*:*"
        return found

    own = f"pkg:generic/weft@{version}"
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": entry("application", "weft", version, "Apache-2.0", own)},
        "components": [library(c) for c in components],
        "dependencies": [{"ref": own, "dependsOn": [c.purl for c in components]}],
    }
    return json.dumps(document, indent=2) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--all", action="store_true", help="all libraries are linked statically")
    parser.add_argument("--toolchain", type=pathlib.Path, help="a folder of toolchain.sh, instead of this machine")
    parser.add_argument("version")
    parser.add_argument("mbedtls", type=pathlib.Path, help="the folder in which mbedTLS is installed")
    parser.add_argument("folder", type=pathlib.Path)
    args = parser.parse_args()
    components = find_components(args)
    (args.folder / "NOTICES").write_text(notices(components, args.version), encoding="utf-8")
    (args.folder / "components.cdx.json").write_text(bill(components, args.version), encoding="utf-8")


if __name__ == "__main__":
    main()
