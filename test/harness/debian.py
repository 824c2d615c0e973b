"""The files of a newly installed Debian, from this machine's mirrors, for machines to boot from."""

import re
import shutil
import subprocess

from mesh import ROOT, Failed, making

SYSTEM = ("systemd-sysv", "dbus", "procps", "iproute2", "nftables", "python3")


def mirrors():
    """[[address, suite]]: of Debian itself first, then its updates."""
    done = subprocess.run(
        ["apt-get", "indextargets", "--format", "$(LABEL)|$(COMPONENT)|$(REPO_URI) $(RELEASE)", "Created-By: Packages"],
        capture_output=True,
        text=True,
        check=True,
    )
    found = re.findall(r"^Debian(?:-Security)?\|main\|(\S+) (\S+)$", done.stdout, re.M)
    return sorted(found, key=lambda m: len(m[1]))


def depends(deb):
    """The packages that this one needs."""
    done = subprocess.run(["dpkg-deb", "--field", deb, "Depends"], capture_output=True, text=True, check=True)
    return [alternatives.split()[0] for alternatives in done.stdout.split(",")]


def libraries(program):
    """The packages of this machine from which the program loads libraries."""
    paths = re.findall(r"=> \S*(/\S+)", subprocess.run(["ldd", program], capture_output=True, text=True).stdout)
    found = subprocess.run(["dpkg-query", "--search", *(f"*{p}" for p in paths)], capture_output=True, text=True)
    return set(re.findall(r"^([a-z0-9.+-]+):[a-z0-9]+: ", found.stdout, re.M))


def has_packages(root, packages):
    status = (root / "var/lib/dpkg/status").read_text()
    return set(packages) <= set(re.findall(r"^Package: (\S+)$", status, re.M))


def install(name, packages, release=None):
    """A folder below build/ with these packages; made when one is missing, in a minute or two. The release, such as
    "trixie", is this machine's by default."""
    root = ROOT / "build/machines" / name
    mark, wanted = root.with_suffix(".packages"), " ".join(sorted({*SYSTEM, *packages}))
    with making(root):
        if not mark.exists() or (mark.read_text() != wanted and not has_packages(root, wanted.split())):
            mark.unlink(missing_ok=True)
            bootstrap(root, wanted, release)
            mark.write_text(wanted)
    return root


def remove(root):
    """An interrupted mmdebstrap leaves its mounts, among them this machine's /dev/shm."""
    listed = subprocess.check_output(["findmnt", "--list", "--noheadings", "--output=TARGET"], text=True)
    for mount in reversed(listed.splitlines()):
        if mount.startswith(f"{root.resolve()}/"):
            subprocess.run(["umount", mount], check=True)
    shutil.rmtree(root, ignore_errors=True)


def bootstrap(root, wanted, release):
    remove(root)
    sources = [(mirrors()[0][0], release)] if release else mirrors()
    done = subprocess.run(
        [
            "mmdebstrap",
            "--mode=root",
            "--variant=minbase",
            "--aptopt=Apt::Install-Recommends false",
            "--dpkgopt=force-unsafe-io",
            f"--include={wanted}",
            sources[0][1],
            root,
            *(f"deb {address} {suite} main" for address, suite in sources),
        ],
        capture_output=True,
        text=True,
    )
    if done.returncode:
        raise Failed(f"mmdebstrap: {done.stderr[-2000:]}")
