"""The files of make dist under the kernels and the systemd of other systems."""

import json
import os
import re
import shutil
import subprocess

import guest
import pytest
from machine import Site
from mesh import ROOT
from releases import dist, make

pytestmark = pytest.mark.takes_long("CHECK_LONG")
CGROUP_V1 = "systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller=1"


def check_facts(said, capture, problems):
    facts = json.loads(re.search("facts: (.*)", said)[1])
    wanted = {"capture": capture, "problems": problems, "handed over": 3, "statuses": ["200"], "rules left": 0}
    assert facts == wanted, said[-8000:]


@pytest.mark.parametrize(
    "release,options,capture,problems",
    [
        pytest.param("bullseye", "", "iptables", [], id="Debian 11"),
        pytest.param("bullseye", CGROUP_V1, "iptables", ["unit-unidentified"], id="Debian 11 with cgroup v1"),
        pytest.param("bookworm", "", "nftables", [], id="Debian 12"),
        pytest.param("trixie", "", "nftables", [], id="Debian 13"),
    ],
)
def test_the_package_serves_and_restarts_without_a_failed_call(release, options, capture, problems, tmp_path):
    said = guest.run(release, tmp_path, next(dist().glob("*_amd64.deb")), options)
    assert "ended with 0" in said, said[-8000:]
    check_facts(said, capture, problems)


@pytest.mark.parametrize("release", ["bullseye", "trixie"])
def test_the_same_under_their_systemd_and_this_kernel(release):
    """It is much faster, and tells a fault of the units from one of the kernel."""
    with Site(root=guest.root_of(release), installs=False) as m:
        h = m.host("guest")
        h.must("mkdir", "/test")
        shutil.copy(ROOT / "test/guest.sh", h.path("/test"))
        shutil.copy(next(dist().glob("*_amd64.deb")), h.path("/test/weft.deb"))
        done = h.run("cd /test; ./guest.sh >log 2>&1", seconds=guest.SECONDS)
        said = h.must("cat /test/log")
        assert done.returncode == 0, said[-8000:]
        check_facts(said, "nftables", [])


def test_arm64_captures_under_its_own_kernel(tmp_path):
    files = {"weft": next(dist().glob("*-aarch64")), "smoke.sh": ROOT / "test/smoke.sh"}
    said = guest.run_arm64(tmp_path, "./smoke.sh", files)
    assert "aarch64" in said and "smoke: ok" in said, said[-8000:]


# qemu-user has no NETLINK_SOCK_DIAG, by which weft learns that a local client has gone. These would wait for that.
NEEDS_A_KERNEL = "/(limits|proxy|fetch)_test"


def test_the_unit_tests_pass_on_arm64(tmp_path):
    """Each runs under qemu-user. What fails there must pass under a real kernel, which is slower to emulate.
    $ARM64_UNITS is a pattern that selects programs."""
    dist()
    work = "build/dist-work/aarch64"
    sources = [str(p.relative_to(ROOT)) for p in sorted(ROOT.glob("test/unit/**/*_test.c"))]
    sources.remove("test/unit/pki/constant_time_test.c")  # it needs valgrind
    programs = [f"{work}/objects/{s[:-2]}" for s in sources if re.search(os.environ.get("ARM64_UNITS", ""), s)]
    make(ROOT, "FOR=aarch64", *programs)
    cmocka = ROOT / work / "toolchain/debian/usr/lib/aarch64-linux-gnu/libcmocka.so.0"
    (tmp_path / cmocka.name).symlink_to(cmocka)
    qemu = ["timeout", "600", "qemu-aarch64-static", "-L", f"{work}/toolchain/glibc"]
    qemu += ["-E", f"LD_LIBRARY_PATH={tmp_path}"]

    def passes(program):
        env = {**os.environ, "CI": ""}
        return subprocess.run([*qemu, program], cwd=ROOT, env=env, capture_output=True).returncode == 0

    left = [p for p in programs if re.search(NEEDS_A_KERNEL, p) or not passes(p)]
    print(len(programs), "programs; under a kernel:", *left)
    files = {name: ROOT / name for name in (*left, "test/corpus", "docs")} | {cmocka.name: cmocka}
    script = "".join(f"LD_LIBRARY_PATH=/test {p} >log 2>&1 && echo passed {p} || tail -n 30 log\n" for p in left)
    said = guest.run_arm64(tmp_path, script, files)
    assert re.findall(r"passed (build\S+)", said) == left, said[-8000:]
