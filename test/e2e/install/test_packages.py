"""systemd/packages.sh, with a package database of the test's own and an apt-get that only records its calls."""

import os
import subprocess

import pytest
from mesh import ROOT


@pytest.fixture
def machine(tmp_path):
    """The environment of a machine that lacks libyaml-dev."""
    with open("/var/lib/dpkg/status") as f:
        rows = [row for row in f.read().split("\n\n") if not row.startswith("Package: libyaml-dev\n")]
    (tmp_path / "status").write_text("\n\n".join(rows))
    (tmp_path / "apt-get").write_text(
        f"""#!/bin/sh
echo "$*" >>{tmp_path}/calls
[ "$(wc -l <{tmp_path}/calls)" -gt 1 ] || {{ echo "E: Could not get lock /var/lib/apt/lists/lock"; exit 100; }}
"""
    )
    (tmp_path / "apt-get").chmod(0o755)
    return {**os.environ, "MAKEFLAGS": "", "DPKG_ADMINDIR": str(tmp_path), "PATH": f"{tmp_path}:{os.environ['PATH']}"}


def make(env, *targets):
    return subprocess.run(["make", "-s", "-C", ROOT, *targets], env=env, capture_output=True, text=True)


def test_make_names_what_is_missing_and_installs_nothing(machine, tmp_path):
    done = make(machine)
    assert done.returncode != 0
    assert "make build-deps" in done.stderr and "install --no-install-recommends libyaml-dev\n" in done.stderr
    assert not (tmp_path / "calls").exists()


def test_build_deps_waits_for_the_lock_and_installs_only_what_is_missing(machine, tmp_path):
    done = make(machine, "build-deps")
    assert done.returncode == 0 and "waiting for another apt" in done.stderr, done.stderr
    first, second, third = (tmp_path / "calls").read_text().splitlines()
    assert first.endswith(" update") and second == first
    assert third.endswith(" install libyaml-dev")
