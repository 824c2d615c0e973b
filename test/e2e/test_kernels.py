"""Capture, the guard, restarts and IPVS on Debian's kernels. test/kernel.sh runs in the machine."""

import re

import kernels
import pytest

pytestmark = pytest.mark.takes_long
REFUSED, TIMED_OUT = "7", "28"  # exit codes of curl


@pytest.mark.parametrize(
    "release,version,selinux", [("bullseye", "5.10", False), ("bookworm", "6.1", True), ("trixie", "6.12", False)]
)
def test_a_kernel_captures_guards_and_restarts(release, version, selinux, tmp_path):
    said = kernels.run(release, tmp_path, selinux)
    facts = dict(re.findall(r"fact: (.*?): (.*)", said))
    print(said[-8000:])
    assert facts.pop("kernel").startswith(f"{version}.")
    domain = facts.pop("domain of the agent")
    assert not selinux or domain.startswith("system_u:")
    flushes = [facts.pop(f"served after a flush{when}") for when in ("", " without an agent")]
    has_owned_tables = version != "5.10"
    assert not has_owned_tables or flushes == ["0 0"] * 2
    assert facts == {
        "capture": "nftables" if has_owned_tables else "iptables",
        "by name, by address, a stranger": "guest guest guest",
        "the host calls itself": "guest",
        "a stopped program": REFUSED,
        "IPVS, a stranger and a member": "guest real, guest real",
        "IPVS under STRICT": "guest real",
        "IPVS with connection tracking": "guest real",
        "STRICT, a member": "guest",
        "problems": "[]",
        "calls during restarts": "200",
        "handed over": "2",
        "a stranger without an agent": REFUSED,
        "a stranger after that": TIMED_OUT,
        "released": "guest 0",
        "SELinux": "Enforcing" if selinux else "Disabled",
    }
