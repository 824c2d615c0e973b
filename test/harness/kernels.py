"""This machine's release of Debian under qemu, with the kernel of any release and the weft under test."""

import re
import shutil
from pathlib import Path

import debian
from guest import must, qemu
from mesh import ROOT, binary

BASE = "curl iptables kmod udev".split()
PACKAGES = "ipvsadm selinux-policy-default policycoreutils selinux-utils".split()
# The reboot cannot wait for the end of the pipe, which the script's programs in the background keep open.
UNIT = """[Service]
WorkingDirectory=/test
ExecStart=sh -c '{ ./run.sh; sleep 1; systemctl --force --force reboot; } 2>&1 | cat'
StandardOutput=tty
TTYPath=/dev/ttyS0
"""


def unpack_kernel(release):
    """A folder with the files of this release's kernel for clouds."""
    folder = ROOT / "build/machines" / f"kernel-{release}"
    if list(folder.glob("files/lib/modules/*/modules.dep")):
        return folder / "files"
    must("rm", "-rf", folder)
    (folder / "lists/partial").mkdir(parents=True)
    keyring = "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]"
    (folder / "sources.list").write_text(f"deb {keyring} {debian.mirrors()[0][0]} {release} main\n")
    options = {
        "Dir::Etc::SourceList": folder / "sources.list",
        "Dir::Etc::SourceParts": "/dev/null",
        "Dir::State::Lists": folder / "lists",
        "Dir::State::status": "/dev/null",
        "Dir::Cache": folder,
        "Acquire::Languages": "none",
        "APT::Sandbox::User": "root",
    }
    flags = [f"-o{name}={value}" for name, value in options.items()]
    must("apt-get", *flags, "update")
    name = re.search(r"Depends: (\S+)", must("apt-cache", *flags, "depends", "linux-image-cloud-amd64"))[1]
    must("apt-get", *flags, "download", name, cwd=folder)
    must("dpkg-deb", "--extract", next(folder.glob("*.deb")), folder / "files")
    if not (folder / "files/lib").exists():
        (folder / "files/lib").symlink_to("usr/lib")
    must("depmod", "-b", folder / "files", name.removeprefix("linux-image-"))
    return folder / "files"


def add_test(root: Path, script: str) -> None:
    (root / "test").mkdir()
    shutil.copy(binary(), root / "test/weft")
    shutil.copy(ROOT / "test" / script, root / "test/run.sh")
    shutil.copy(ROOT / "test/facts.sh", root / "test")
    shutil.copy(ROOT / "docs/examples/strict.yaml", root / "test")


def run(release, folder, selinux):
    """What test/kernel.sh prints under the kernel of this release."""
    files = debian.install("kernels", {*BASE, *PACKAGES, *debian.libraries(binary())})
    return boot(release, folder, files, "kernel.sh", 2048, selinux)


def run_small(release: str, folder: Path) -> str:
    """What test/small_host.sh prints in a machine with 1 GB."""
    files = debian.install("small", {*BASE, *debian.libraries(binary())})
    return boot(release, folder, files, "small_host.sh", 1024, False)


def boot(release: str, folder: Path, files: Path, script: str, megabytes: int, selinux: bool) -> str:
    """Run a script of the folder test. The kernel has the driver for NVMe built in."""
    kernel, root, disk = unpack_kernel(release), folder / "root", folder / "disk"
    must("cp", "-a", files, root)
    must("cp", "-a", kernel / "lib/modules", root / "usr/lib")
    add_test(root, script)
    if script != "kernel.sh":  # that one tests the installation, which is slow in the machine
        must(binary(), "install", "--root", root)
        must("systemd-sysusers", f"--root={root}")
    (root / "etc/systemd/system/test.service").write_text(UNIT)
    (root / "etc/hostname").write_text("guest\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost guest\n")
    (root / ".autorelabel").unlink(missing_ok=True)
    options = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet loglevel=3 mitigations=off panic=-1"
    options += " systemd.wants=test.service systemd.getty_auto=no systemd.mask=serial-getty@ttyS0.service"
    if selinux:  # it boots permissive, and the script enforces
        label = ["setfiles", "-F", "-m", "-e", "/proc", "/etc/selinux/default/contexts/files/file_contexts", "/"]
        must("unshare", "--pid", "--fork", f"--mount-proc={root}/proc", "chroot", root, *label)
        options += " security=selinux"
    must("mke2fs", "-q", "-t", "ext4", "-d", root, disk, "2G")
    shutil.rmtree(root)
    drive = ["-drive", f"file={disk},format=raw,if=none,id=a,cache=unsafe", "-device", "nvme,drive=a,serial=a"]
    try:
        return qemu("x86_64", kernel, folder, "-m", str(megabytes), "-append", options, *drive)
    finally:
        disk.unlink()
