"""Debian's kernels: capture, the guard, restarts and IPVS (test/kernel.sh), and a small host (test/small_host.sh)."""

import re

import kernels
import pytest

pytestmark = pytest.mark.takes_long
REFUSED, TIMED_OUT, RESET = "7", "28", "56"  # exit codes of curl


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
        "repairs without a cause": "0",
        "a stranger without an agent": REFUSED,
        "a stranger after that": TIMED_OUT,
        "released": "guest 0",
        "refusals": "0",
        "SELinux": "Enforcing" if selinux else "Disabled",
    }


def test_a_host_with_1_gb_drops_no_connection_and_serves_in_a_vrf(tmp_path):
    said = kernels.run_small("bookworm", tmp_path)
    facts = dict(re.findall(r"fact: (.*?): (.*)", said))
    print(said[-8000:])
    assert int(facts.pop("the kernel's limit")) <= 8192 < int(facts.pop("entries"))
    assert facts == {
        "connections with the raised limit": "9000",
        "problems with the raised limit": "[]",
        "problems of a full table": "conntrack-full",
        "connections beside a full table": "500",
        "the saved rules load": "yes",
        "in the VRF with nftables, a member and a stranger": f"guest {RESET}",
        "in the VRF with iptables, a member and a stranger": f"guest {RESET}",
        "a program inside the VRF": "['vrf-unreachable']",
    }
