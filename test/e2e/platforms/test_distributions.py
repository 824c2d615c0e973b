"""The files of make dist under the kernels and the systemd of other systems."""

import json
import re
import shutil

import guest
import pytest
from machine import Site
from mesh import ROOT
from releases import dist_file

pytestmark = pytest.mark.takes_long
CGROUP_V1 = "systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller=1"


def check_facts(said, capture, problems):
    facts = json.loads(re.search("facts: (.*)", said)[1])
    wanted = {"capture": capture, "problems": problems, "handed over": 3, "statuses": ["200"], "rules left": 0}
    wanted |= {"confinement": ["deputy" if capture == "nftables" else "kept", "on"], "refusals": 0}
    assert facts == wanted, said[-8000:]


@pytest.mark.parametrize(
    "release,options,capture,problems",
    [
        pytest.param("bullseye", "", "iptables", [], id="Debian 11"),
        pytest.param("bullseye", CGROUP_V1, "iptables", [], id="Debian 11 with cgroup v1"),
        pytest.param("bookworm", "", "nftables", [], id="Debian 12"),
        pytest.param("trixie", "", "nftables", [], id="Debian 13"),
    ],
)
def test_the_package_serves_and_restarts_without_a_failed_call(release, options, capture, problems, tmp_path):
    said = guest.run(release, tmp_path, dist_file("*_amd64.deb"), options)
    assert "ended with 0" in said, said[-8000:]
    check_facts(said, capture, problems)


@pytest.mark.parametrize("release", ["bullseye", "trixie"])
def test_the_same_under_their_systemd_and_this_kernel(release):
    """It is much faster, and tells a fault of the units from one of the kernel."""
    with Site(root=guest.root_of(release), installs=False) as m:
        h = m.host("guest")
        h.must("mkdir", "/test")
        shutil.copy(ROOT / "test/guest.sh", h.path("/test"))
        shutil.copy(dist_file("*_amd64.deb"), h.path("/test/weft.deb"))
        done = h.run("cd /test; ./guest.sh >log 2>&1", seconds=guest.SECONDS)
        said = h.must("cat /test/log")
        assert done.returncode == 0, said[-8000:]
        check_facts(said, "nftables", [])
