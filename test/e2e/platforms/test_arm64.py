"""The files of make dist and the unit tests that can depend on the processor, on an emulated arm64."""

import os
import re
import subprocess

import guest
import pytest
import sweeps
from mesh import ROOT
from releases import dist, dist_file, make

pytestmark = pytest.mark.takes_long


@pytest.mark.parametrize("library", ["mbedtls", "openssl"])
def test_arm64_captures_under_its_own_kernel(library, tmp_path):
    files = {"weft": dist_file("*-aarch64", library), "smoke.sh": ROOT / "test/smoke.sh"}
    said = guest.run_arm64(tmp_path, "./smoke.sh", files)
    assert "aarch64" in said and "smoke: ok" in said, said[-8000:]
    assert "its deputy changes the rules" in said and "the agent filters its system calls" in said, said[-8000:]


# Cryptography, Lua, WebAssembly, threads, and the parsers, for which a char has no sign here.
CAN_DEPEND_ON_THE_PROCESSOR = (
    "unit/(pki|mesh/(base|format|expr)|proxy/worker|cmd/modules/(extensions|workload/common))/"
    "|/(tls|crypto|offload|proxy)[a-z_]*_test"
)
# qemu-user has no NETLINK_SOCK_DIAG, by which weft learns that a local client has gone. These would wait for that.
NEEDS_A_KERNEL = "/(limits|proxy|fetch)_test"
# Only a kernel gives addresses of 48 bits, which LuaJIT cannot use. Scripts have a limit on CPU time, so their guest
# counts an instruction as 1 ns. That makes it several times slower.
RUNS_SCRIPTS, AS_HARDWARE = "/(script|lua)_test", ["-icount", "shift=0"]
PROGRAMS_IN_A_GUEST = 6  # all of them together would take longer than guest.SECONDS


def test_the_unit_tests_pass_on_arm64(tmp_path):
    """Each runs under qemu-user. What fails there must pass under a real kernel, which is slower to emulate.
    $ARM64_UNITS is a pattern that selects other programs."""
    dist()
    work = "build/dist-work/aarch64"
    sources = [str(p.relative_to(ROOT)) for p in sorted(ROOT.glob("test/unit/**/*_test.c"))]
    sources = [s for s in sources if "/openssl/" not in s]  # they run with the default library
    sources.remove("test/unit/pki/mbedtls/constant_time_test.c")  # it needs valgrind
    selected = os.environ.get("ARM64_UNITS", CAN_DEPEND_ON_THE_PROCESSOR)
    programs = [f"{work}/objects/{s[:-2]}" for s in sources if re.search(selected, s)]
    if "ARM64_UNITS" not in os.environ:
        programs = sweeps.some(programs, 25, "arm64")
    make(ROOT, "FOR=aarch64", *programs)
    cmocka = ROOT / work / "toolchain/debian/usr/lib/aarch64-linux-gnu/libcmocka.so.0"
    (tmp_path / cmocka.name).symlink_to(cmocka)
    qemu = ["timeout", "600", "qemu-aarch64-static", "-L", f"{work}/toolchain/glibc"]
    qemu += ["-E", f"LD_LIBRARY_PATH={tmp_path}"]
    qemu += ["-cpu", "neoverse-n1"]  # the default emulates pointer authentication, which takes ten times as long

    def passes(program):
        env = {**os.environ, "CI": ""}
        return subprocess.run([*qemu, program], cwd=ROOT, env=env, capture_output=True).returncode == 0

    scripts = [p for p in programs if re.search(RUNS_SCRIPTS, p)]
    left = [p for p in programs if p not in scripts and (re.search(NEEDS_A_KERNEL, p) or not passes(p))]
    print(len(programs), "programs; under a kernel:", *left, *scripts)
    common = {name: ROOT / name for name in ("test/corpus", "test/tables", "docs")} | {cmocka.name: cmocka}

    def run_in_guest(some, *flags):
        script = "".join(f"LD_LIBRARY_PATH=/test {p} >log 2>&1 && echo passed {p} || tail -n 30 log\n" for p in some)
        return guest.run_arm64(tmp_path, script, common | {name: ROOT / name for name in some}, *flags)

    said = "".join(run_in_guest(left[i : i + PROGRAMS_IN_A_GUEST]) for i in range(0, len(left), PROGRAMS_IN_A_GUEST))
    said += run_in_guest(scripts, *AS_HARDWARE) if scripts else ""
    assert re.findall(r"passed (build\S+)", said) == left + scripts, said[-8000:]
