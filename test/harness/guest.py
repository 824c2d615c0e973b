"""Virtual machines with Debian's own kernel, under qemu and without a network card. Each runs one script and stops."""

import subprocess
import tarfile

import debian
from mesh import ROOT, Failed

SECONDS = 7200  # most runs take minutes; on arm64, the unit tests that call iptables can take an hour
UNIT = """[Service]
ExecStart=sh -c 'mkdir /test && cd /test && tar -xf /dev/vdb && ./guest.sh; echo "ended with $$?"; sleep 1; reboot -f'
StandardOutput=tty
StandardError=tty
TTYPath=/dev/ttyS0
"""
# The arm64 system is only unpacked, because its programs cannot run here. It boots from memory, without systemd.
INIT = """#!/bin/sh
export PATH=/test:/usr/sbin:/usr/bin:/sbin:/bin
mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t devtmpfs dev /dev; mount -t tmpfs run /run
ln -s /run /var/run; : >/etc/resolv.conf; echo 'hosts: files dns' >/etc/nsswitch.conf
modprobe br_netfilter; ip link set lo up; ip route add default dev lo; cd /test; uname -m
%s
echo "ended with $?"; sleep 1
"""


def must(*argv, **more):
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", **more)
    if done.returncode:
        raise Failed(f"{argv[0]}: {done.stdout[-3000:]}{done.stderr[-2000:]}")
    return done.stdout


def qemu(arch, root, folder, *argv):
    """What the machine wrote to its console, which is a file in the folder."""
    common = f"-accel tcg -m 2048 -nodefaults -display none -nic none -no-reboot -serial file:{folder}/console".split()
    kernel = max(root.glob("boot/vmlinuz-*"))
    must(f"qemu-system-{arch}", *common, "-kernel", kernel, *argv, stdin=subprocess.DEVNULL, timeout=SECONDS)
    return (folder / "console").read_text(errors="replace")


def root_of(release):
    return debian.install(f"guest-{release}", ("curl", "iptables", "linux-image-cloud-amd64"), release)


def run(release, folder, package, kernel_options=""):
    """test/guest.sh on this release of Debian for x86-64."""
    root = root_of(release)
    (root / "etc/systemd/system/test.service").write_text(UNIT)
    (root / "etc/hostname").write_text("guest\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost guest\n")
    disk, files = folder / "disk", folder / "files.tar"
    must("mke2fs", "-q", "-t", "ext4", "-d", root, disk, "2G")
    with tarfile.open(files, "w") as tar:
        tar.add(ROOT / "test/guest.sh", "guest.sh")
        tar.add(package, "weft.deb")
    options = "root=/dev/vda rw console=ttyS0 quiet mitigations=off panic=-1 systemd.wants=test.service"
    options += f" systemd.getty_auto=no systemd.mask=serial-getty@ttyS0.service {kernel_options}"
    drives = [word for f in (disk, files) for word in ("-drive", f"file={f},format=raw,if=virtio,cache=unsafe")]
    try:
        return qemu("x86_64", root, folder, "-initrd", max(root.glob("boot/initrd.img-*")), "-append", options, *drives)
    finally:
        disk.unlink()


def run_arm64(folder, script, files, *flags):
    """A script on Debian 12 for arm64. It runs in /test, where `files` are: {name: path}."""
    root = ROOT / "build/machines/guest-arm64"
    if not (root / "init").exists():
        packages = "dash,coreutils,grep,sed,mount,kmod,iproute2,nftables,iptables,curl,python3,base-files"
        packages += ",ipset,procps,linux-image-cloud-arm64"
        must("rm", "-rf", root)
        root.parent.mkdir(parents=True, exist_ok=True)
        options = ["--variant=extract", "--skip=check/qemu", "--architectures=arm64", f"--include={packages}"]
        must("mmdebstrap", *options, "bookworm", root, debian.mirrors()[0][0])
        must("depmod", "-b", root, max(root.glob("boot/vmlinuz-*")).name.removeprefix("vmlinuz-"))
    (root / "init").write_text(INIT % script)
    (root / "init").chmod(0o755)
    must("cp", "/etc/passwd", "/etc/group", root / "etc")  # unit tests name users such as nobody
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n::1 localhost\n")
    must("rm", "-rf", root / "test")
    for name, path in files.items():
        (root / "test" / name).parent.mkdir(parents=True, exist_ok=True)
        must("cp", "-rL", path, root / "test" / name)
    initrd = folder / "initrd"
    must("sh", "-c", 'find . ! -path "./usr/share/*" ! -path "./boot/*" | cpio -o -H newc >"$0"', initrd, cwd=root)
    try:
        machine = ["-M", "virt", "-cpu", "cortex-a72", "-initrd", initrd, *flags]
        return qemu("aarch64", root, folder, *machine, "-append", "console=ttyAMA0 quiet mitigations=off panic=-1")
    finally:
        initrd.unlink()
