"""What make dist writes: the executables, the packages and the repositories."""

import json
import os
import re
import shutil
import subprocess

import pytest
from conftest import APP
from machine import Site
from mesh import PYTHON, ROOT, Capture, Mesh
from releases import DEFAULT_TLS, dist, make
from releases import dist_file as one

pytestmark = pytest.mark.takes_long
NATIVE = os.uname().machine
PIN = "/etc/apt/preferences.d/00weft.pref"
WORK = ROOT / "build/dist-work"
HYBRID_SHARE = bytes.fromhex("0033 0464 11ec 0460")  # X25519MLKEM768 in a ServerHello
NSS_MODULE = """
#include <nss.h>
#include <pwd.h>
#include <string.h>
enum nss_status _nss_far_getpwnam_r(const char *name, struct passwd *user, char *room, size_t size, int *error)
{
    *user = (struct passwd){"far-away", "x", 54321, 54321, "", "/", "/bin/false"};
    return strcmp(name, "far-away") ? NSS_STATUS_NOTFOUND : NSS_STATUS_SUCCESS;
}
"""
# What the package needs of RHEL. The machine's own files stand in for it.
BASE = """Name: base
Version: 1
Release: 1
Summary: base
License: none
Provides: systemd = 239, %s
%%description
%%files
"""


def must(*argv, **more):
    done = subprocess.run(argv, capture_output=True, text=True, **more)
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-3000:]
    return done.stdout


@pytest.fixture(scope="module", params=["mbedtls", "openssl"])
def library(request):
    return request.param


def pytest_with(program, *files):
    argv = [PYTHON, "-m", "pytest", "-q", "-p", "no:cacheprovider", *(ROOT / "test/e2e" / f for f in files)]
    env = {name: value for name, value in os.environ.items() if not re.match("PYTEST_|CHECK_LONG", name)}
    must(*argv, env={**env, "WEFT_BIN": str(program)})


@pytest.mark.parametrize("arch,debian", [("x86_64", "amd64"), ("aarch64", "arm64")])
def test_one_executable_needs_only_glibc_and_every_package_has_it_with_its_notices(arch, debian, library, tmp_path):
    program = one(f"*-{arch}", library)
    dynamic = must("readelf", "--dynamic", "--version-info", program)
    assert all(re.match(r"lib(c|m|dl|pthread)\.so|ld-linux", n) for n in re.findall(r"NEEDED.*\[(.*)\]", dynamic))
    assert max(map(int, re.findall(r"GLIBC_2\.(\d+)", dynamic))) <= 28 and "BIND_NOW" in dynamic
    rows = must(ROOT / "systemd/build/libraries.sh", arch, env={**os.environ, "TLS": library}).splitlines()
    libraries = ["Mbed TLS"] * (library == "mbedtls") + [row.split()[0] for row in rows]
    components = json.loads(one(f"*-{arch}.cdx.json", library).read_text())["components"]
    assert [c["name"] for c in components] == libraries and all(c["version"] for c in components)
    openssl = [c["purl"] for c in components if re.search(r"/openssl@3\.5\..*&distro=trixie$", c["purl"])]
    assert len(openssl) == (library == "openssl") == bool(re.search(rb"OpenSSL 3\.5\.\d", program.read_bytes()))
    notices = one(f"*-{arch}.NOTICES", library).read_text()
    assert all(f"\n{name}\n====" in notices for name in libraries) and "GNU LESSER GENERAL PUBLIC LICENSE" in notices
    for c in components:
        if "GPL" in c["licenses"][0]["expression"]:
            assert one(f"sources/{c['name'].lower()}_{c['version'].split(':')[-1]}.dsc")
    for pattern, unpack in (
        (f"*-{arch}.tar.gz", 'tar -xf "$0"'),
        (f"*_{debian}.deb", 'dpkg-deb -x "$0" .'),
        (f"*.{arch}.rpm", 'rpm2cpio "$0" | cpio -id'),
    ):
        folder = tmp_path / pattern[-3:]
        folder.mkdir()
        must("sh", "-c", unpack, one(pattern, library), cwd=folder)
        assert next(folder.rglob("bin/weft")).read_bytes() == program.read_bytes()
        assert next(folder.rglob("NOTICES")).read_text() == notices and list(folder.rglob("components.cdx.json"))


def test_checksums_are_signed_and_complete(tmp_path):
    must("sha256sum", "--check", "SHA256SUMS", cwd=dist())
    listed = {line.split()[1] for line in one("SHA256SUMS").read_text().splitlines()}
    assert {p.name for p in dist().iterdir() if p.is_file()} - listed == {"SHA256SUMS", "SHA256SUMS.asc", "weft.asc"}
    must("gpg", "--homedir", tmp_path, "--dearmor", "--output", tmp_path / "key.gpg", one("weft.asc"))
    must("gpgv", "--keyring", tmp_path / "key.gpg", one("SHA256SUMS.asc"), one("SHA256SUMS"))
    must("rpm", "--dbpath", tmp_path / "db", "--import", one("weft.asc"))
    for package in dist().rglob("*.rpm"):
        assert "signatures OK" in must("rpm", "--dbpath", tmp_path / "db", "--checksig", package)


@pytest.fixture(scope="module")
def under_old_glibc(library, tmp_path_factory):
    """A copy of the executable that differs in the paths of its loader and its libraries."""
    libraries, program = WORK / NATIVE / "toolchain/glibc/lib64", tmp_path_factory.mktemp("bin") / "weft"
    shutil.copy(one(f"*-{NATIVE}", library), program)
    must("patchelf", "--set-interpreter", libraries / "ld-2.28.so", program)
    must("patchelf", "--force-rpath", "--set-rpath", libraries, program)
    assert f"{libraries}/libc.so.6" in must(program, env={"LD_TRACE_LOADED_OBJECTS": "1"})
    return program


def test_it_runs_a_mesh_and_scripts_under_glibc_2_28(under_old_glibc):
    path = f"{under_old_glibc.parent}:{os.environ['PATH']}"
    assert "smoke: ok" in must(ROOT / "test/smoke.sh", env={**os.environ, "PATH": path})
    pytest_with(under_old_glibc, "extensions/test_lua.py")


def test_the_openssl_build_has_the_post_quantum_exchange(monkeypatch):
    monkeypatch.setenv("WEFT_BIN", str(one(f"*-{NATIVE}", "openssl")))
    with Mesh() as m:
        m.server()
        m.host("web").app("web", 8080, APP).service("web", 8080, protocol="http").join()
        shop = m.host("shop").join()
        wire = Capture(m)
        m.wait_service(shop, "http://web:8080/")
        assert HYBRID_SHARE in wire.stop()


def test_users_come_from_nss(under_old_glibc, library, tmp_path):
    compiler = WORK / NATIVE / "toolchain/cc"
    must(compiler, "-shared", "-fPIC", "-o", tmp_path / "libnss_far.so.2", "-xc", "-", input=NSS_MODULE)
    (tmp_path / "services.d").mkdir()
    (tmp_path / "services.d/a.ini").write_text("[service a]\nrun_as = far-away\n")
    script = 'mount --bind nsswitch.conf /etc/nsswitch.conf && "$0" service check --config-dir . --state-dir .'
    for program in (under_old_glibc, one(f"*-{NATIVE}", library)):
        for sources, code in (("files", 4), ("files far", 0)):
            (tmp_path / "nsswitch.conf").write_text(f"passwd: {sources}\n")
            env = {**os.environ, "LD_LIBRARY_PATH": str(tmp_path)}
            argv = ["unshare", "--mount", "sh", "-c", script, program]
            assert subprocess.run(argv, cwd=tmp_path, env=env).returncode == code


def test_apt_installs_from_the_repository_only_with_its_key():
    with Site(installs=False) as m:
        h = m.host("debian")
        shutil.copytree(one("apt"), h.path("/srv/apt"))
        h.must("rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*")
        h.path("/etc/apt/sources.list").write_text("deb [signed-by=/etc/apt/keyrings/weft.asc] file:/srv/apt ./\n")
        assert h.run("apt-get", "update").returncode != 0
        shutil.copy(one("weft.asc"), h.path("/etc/apt/keyrings"))
        h.must("apt-get update && apt-get -y --no-install-recommends install weft", seconds=300)
        assert h.path("/usr/bin/weft").read_bytes() == one(f"*-{NATIVE}", DEFAULT_TLS).read_bytes()
        version = h.must("dpkg-query --show --showformat '${Version}' weft")
        (other,) = {"mbedtls", "openssl"} - {DEFAULT_TLS}
        for wanted, library in (f"*+{other}", other), (version, DEFAULT_TLS), (f"*+{other}", other):
            h.must(f"apt-get -y --no-install-recommends --allow-downgrades install 'weft={wanted}'", seconds=300)
            assert h.path("/usr/bin/weft").read_bytes() == one(f"*-{NATIVE}", library).read_bytes()
            assert "Inst weft" not in h.must("apt-get --simulate upgrade")
            assert h.path(PIN).exists() == ("openssl" in (library, DEFAULT_TLS))
        h.must("apt-get -y purge weft")
        assert not h.path(PIN).exists()


@pytest.mark.parametrize("default", ["mbedtls", "openssl"])
def test_apt_upgrades_a_host_to_its_own_library_or_else_to_the_default(default, tmp_path):
    def version(library):
        return make(ROOT, "-s", "deb-version", "VERSION=9.0.0", f"DEFAULT_TLS={default}", f"TLS={library}").split()[-1]

    def write(file, text):
        (tmp_path / file).parent.mkdir(exist_ok=True)
        (tmp_path / file).write_text(text)

    def upgrade(installed, pinned, own=""):
        write("status", f"{common}Version: {installed}\nStatus: install ok installed\n")
        write(f"pins/{os.path.basename(PIN)}", (ROOT / f"systemd/debian/{pinned}.pref").read_text() if pinned else "")
        write("pins/own", own and "Package: weft\nPin: version %s\nPin-Priority: %s\n" % own)
        must(*apt, "update")
        return re.findall(r"Inst weft \S+ \((\S+)", must(*apt, "--simulate", "upgrade"))

    common = "Package: weft\nArchitecture: all\nMaintainer: none\nDescription: mesh\n"
    offered = {library: version(library) for library in ("mbedtls", "openssl")}
    write("repo/Packages", "".join(f"{common}Version: {v}\nFilename: {v}.deb\nSize: 1\n\n" for v in offered.values()))
    write("sources.list", f"deb [trusted=yes] file:{tmp_path}/repo ./\n")
    (tmp_path / "lists/partial").mkdir(parents=True)
    places = {"Etc::SourceList": "sources.list", "Etc::SourceParts": "none", "Etc::Preferences": "none"}
    places |= {"Etc::PreferencesParts": "pins", "Cache": "", "State::Lists": "lists", "State::status": "status"}
    apt = ["apt-get", *(f"-oDir::{name}={tmp_path}/{place}" for name, place in places.items())]
    assert upgrade("0.6.0", None) == [offered[default]]
    for installed in "0.6.0+openssl", "0.7.0~+openssl":
        assert upgrade(installed, "openssl") == [offered["openssl"]]
        assert upgrade(installed, "openssl", ("9.*", 1001)) == [offered["openssl"]]
        assert upgrade(installed, "openssl", ("9.*", -1)) == []
    if default == "openssl":
        assert upgrade("0.7.0", "mbedtls") == [offered["mbedtls"]]


def test_dnf_installs_upgrades_and_removes_the_package(tmp_path):
    package = one(f"*.{NATIVE}.rpm")
    version = package.name.split("-")[1]
    must(ROOT / "systemd/dist/rpm.sh", WORK / NATIVE / "usr", NATIVE, version, "0", tmp_path)
    needs = must("rpm", "-qp", "--requires", package, one(f"*.{NATIVE}.rpm", "openssl")).splitlines()
    needs = [n for n in needs if not re.match("rpmlib|systemd|con", n)]
    (tmp_path / "base.spec").write_text(BASE % ", ".join(sorted(set(needs))))
    must("rpmbuild", "-bb", "-D", f"_topdir {tmp_path}", "-D", f"_dbpath {tmp_path}/db", tmp_path / "base.spec")
    with Site(installs=False) as m:
        h = m.host("web")
        shutil.copytree(one("dnf"), h.path("/srv/dnf"))
        for file in (one("weft.asc"), *tmp_path.rglob("*.rpm")):
            shutil.copy(file, h.path("/srv"))
        h.must("mkdir -p /etc/yum.repos.d")
        h.path("/etc/yum.repos.d/weft.repo").write_text(
            "[weft]\nname=weft\nbaseurl=file:///srv/dnf\ngpgkey=file:///srv/weft.asc\ngpgcheck=1\nrepo_gpgcheck=1\n"
        )

        def dnf(words):
            return h.must(f"dnf -y --releasever=8 {words} 2>&1", seconds=300)

        dnf("install /srv/base-*.rpm /srv/weft-*.rpm")
        m.server("web")
        h.service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        m.apply((ROOT / "docs/examples/strict.yaml").read_text())
        m.wait_service(h, "http://web:8080/")
        pid, load = h.agent.show("MainPID"), h.load("http://web:8080/")
        assert "Key imported successfully" in dnf("upgrade weft")
        load.wait_for(50)
        seen = load.stop()
        assert list(seen["statuses"]) == ["200"] and not seen["errors"] and h.agent.show("MainPID") != pid, seen
        assert h.must("rpm -q weft; rpm --verify weft") == f"weft-{version}-1.{NATIVE}\n"
        shutil.copytree(one("dnf-openssl", "openssl"), h.path("/srv/dnf-openssl"))
        advice = "change its baseurl to URL/dnf-openssl"
        assert advice in dnf(f"install $(find /srv/dnf-openssl -name '*.{NATIVE}.rpm')")
        assert advice not in dnf("distro-sync weft")
        for change, command, library in (
            ("s|/dnf$|/dnf-openssl|", "upgrade", "OpenSSL"),
            ("s|/dnf-openssl$|/dnf|", "upgrade", "OpenSSL"),
            ("", "distro-sync", "mbedTLS"),
        ):
            h.must("sed", "-i", change, "/etc/yum.repos.d/weft.repo")
            assert advice not in dnf(f"{command} weft")
            assert library in h.must("weft version")
        pid = h.agent.show("MainPID")
        h.must("weft install --root / && systemctl daemon-reload")  # these files hide the package
        dnf("--noautoremove remove weft")
        assert h.agent.show("MainPID") == pid and h.agent.show("UnitFileState") == "enabled"
        dnf("install weft")
        h.must("/usr/bin/weft", "uninstall")
        dnf("--noautoremove remove weft")
        assert not h.agent.alive() and "weft" not in h.must("nft list ruleset; ls -R /etc/systemd/system")
        assert not [p for p in h.written() if p.startswith("/usr/") and "weft" in p] and (h.state / "weft.db").exists()


def digests(folder):
    """An .rpm has the time of its signature. Its header has the digest of its files."""
    lines = {line for line in (folder / "SHA256SUMS").read_text().splitlines() if not line.endswith(".rpm")}
    return lines | {must("rpm", "-qp", "--nosignature", "--qf", "%{SHA256HEADER}", p) for p in folder.glob("*.rpm")}


def test_a_clone_in_another_folder_gives_the_same_bytes(tmp_path):
    """It builds the last commit, so it fails in a tree with other changes."""
    ours = digests(dist())
    clone, toolchain = tmp_path / "another-folder", f"build/dist-work/{NATIVE}/toolchain"
    must("git", "clone", "--quiet", f"file://{ROOT}", clone)
    must("systemd/dist/toolchain.sh", NATIVE, toolchain, cwd=clone)
    for name in ("debian", "sources", "versions"):  # Debian may have updated a library since the first build
        must("rm", "-r", clone / toolchain / name)
        must("cp", "-a", ROOT / toolchain / name, clone / toolchain)
    make(clone, "dist-files", f"ARCHES={NATIVE}")
    theirs = digests(clone / "build/dist")
    assert len(theirs) > 8 and sorted(theirs - ours) == []
    shutil.rmtree(clone)


def test_arm64_serves_under_glibc_2_28(library, tmp_path):
    program = tmp_path / "weft"
    emulated = one("*-aarch64", library)
    qemu = "qemu-aarch64-static -cpu max,pauth-impdef=on"  # the standard cipher of pointer authentication is very slow
    program.write_text(f'#!/bin/sh\nexec {qemu} -L {WORK}/aarch64/toolchain/glibc {emulated} "$@"\n')
    program.chmod(0o755)
    pytest_with(program, "agent/test_standalone.py")
