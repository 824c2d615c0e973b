"""Hosts with systemd: Debian as it is installed on this machine, booted in namespaces, with the .deb of weft.

    with Site() as m:
        m.server()                                    # weft-server.service
        db = m.host("db").install("postgresql")       # any package of Debian
        db.service("db", 5432, protocol="tcp").join()
        db.run("systemctl", "restart", "postgresql")

A machine sees this one's files below a layer in memory, so nothing is downloaded and nothing that it writes stays. Its
services are its own: of those enabled here none starts there. It is a Host otherwise: in a network namespace on the
bridge of the mesh, with a `hand` for requests; what `start` and `app` run is outside of systemd and in the same
network.
"""

import functools
import os
import pathlib
import shutil
import signal
import subprocess

import evidence
from mesh import NAMESERVER, PATIENCE, ROOT, Failed, Host, Mesh, Process, ask, wait_until

ASAN_OPTIONS = "detect_leaks=0"  # the search for leaks needs ptrace, which units and commands without root lack
# Packages that `make deps` has fetched for machines and not installed here: a folder for each, with what it needs.
FETCHED = pathlib.Path(os.environ.get("DEPS") or ROOT / "build/deps") / "packages"
WAIT_FOR_LOCK = ("-o", "DPkg::Lock::Timeout=600")  # tests that run side by side share apt's lock
APT_INSTALL = ("apt-get", "-q=2", "-y", "--no-install-recommends", "--reinstall", "-o", "Dpkg::Use-Pty=0", "install")

# Where control groups are made: the hierarchies that systemd uses.
CGROUPS = [
    p.parent
    for p in map(
        pathlib.Path,
        ("/sys/fs/cgroup/cgroup.procs", "/sys/fs/cgroup/systemd/cgroup.procs", "/sys/fs/cgroup/unified/cgroup.procs"),
    )
    if p.exists()
]

# Its mounts and processes are in namespaces of their own: they go with it, however it ends.
BOOT = """
set -e
mount --make-rprivate /
mkdir -p "$DIR/disk" "$DIR/root" /run/systemd/nspawn
mount -t tmpfs tmpfs /run/systemd/nspawn
mount -t tmpfs -o mode=755 tmpfs "$DIR/disk"
mkdir "$DIR/disk/new" "$DIR/disk/work"
mount -t overlay overlay -o "lowerdir=$BELOW,upperdir=$DIR/disk/new,workdir=$DIR/disk/work" "$DIR/root"
cd "$DIR/root"
rm -rf etc/systemd/system/*.wants etc/systemd/system/*.requires etc/systemd/system/weft* etc/rc?.d/* etc/weft \
var/lib/weft var/log/journal usr/local/bin/weft usr/local/lib/systemd/system/weft*
rm -f etc/resolv.conf etc/hostname etc/fstab usr/sbin/policy-rc.d var/lib/man-db/auto-update
: >etc/machine-id
: >etc/fstab
echo "$NAME" >etc/hostname
printf '127.0.0.1 localhost %s\\n::1 localhost\\n' "$NAME" >etc/hosts
printf 'nameserver %s\\n' "$NAMESERVER" >etc/resolv.conf
# The network comes up when ifupdown or systemd-networkd would bring it up.
cat >etc/systemd/system/lan.service <<'END'
[Unit]
DefaultDependencies=no
After=local-fs.target network-pre.target
Before=network.target shutdown.target
Wants=network.target
Conflicts=shutdown.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=ip link set eth0 up
ExecStop=ip link set eth0 down
END
mkdir etc/systemd/system/multi-user.target.wants
ln -s ../lan.service etc/systemd/system/multi-user.target.wants
ip netns exec "$SPACE" sysctl -qw net.ipv6.conf.eth0.keep_addr_on_down=1
cd /
# It ends with 133 where the machine is to start again. Its kernel would then have forgotten rules and routes;
# weft's are of table 30566 or protocol 119.
# Control groups are its own: systemd kills what is in those of its units.
while code=0; do
    ip -n "$SPACE" link set eth0 down
    (
        for top in $CGROUPS; do
            mkdir -p "$top/$SPACE"
            echo 0 >"$top/$SPACE/cgroup.procs"
        done
        exec systemd-nspawn --quiet --boot --directory="$DIR/root" --machine="$SPACE" --hostname="$NAME" \\
            --register=no --keep-unit $NSPAWN_FLAGS \\
            --capability=CAP_NET_ADMIN "$NETWORK_FLAG" --resolv-conf=off \\
            --timezone=off --link-journal=no \\
            --console=pipe "systemd.setenv=ASAN_OPTIONS=$ASAN_OPTIONS"
    ) || code=$?
    [ "$code" = 133 ] || exit "$code"
    ip netns exec "$SPACE" nft flush ruleset
    for family in -4 -6; do
        ip -n "$SPACE" $family rule flush table 30566
        ip -n "$SPACE" $family route flush table all protocol 119
    done
done
"""


@functools.cache
def package(*variables):
    """The .deb of this tree; `make deb` with the compiled objects that there are. Tests take turns to build it."""
    done = subprocess.run(
        ["flock", str(ROOT / "build/deb.lock"), "make", "-s", "-C", str(ROOT), "deb-package", *variables],
        capture_output=True,
        text=True,
        env={**os.environ, "MAKEFLAGS": ""},
    )
    if done.returncode:
        raise Failed(f"make deb-package: {done.stdout[-2000:]}{done.stderr[-2000:]}")
    return pathlib.Path(ROOT / done.stdout.split()[-1])


def fetch(name):
    """The .deb files of a package, and of what it needs and this machine lacks."""
    (FETCHED / name / "partial").mkdir(parents=True, exist_ok=True)
    done = subprocess.run(
        [*APT_INSTALL, "-o", f"Dir::Cache::archives={FETCHED / name}", *WAIT_FOR_LOCK, "--download-only", name],
        capture_output=True,
        text=True,
    )
    if done.returncode:
        raise Failed(f"apt-get cannot fetch {name}: {done.stderr}")
    return list((FETCHED / name).glob("*.deb"))


def children(pid):
    return [int(c) for c in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def remove_group(path):
    """False while a process is in it."""
    try:
        for folder, _, _ in os.walk(path, topdown=False):
            os.rmdir(folder)
    except OSError:
        return False
    return True


def report_cpu(group: pathlib.Path) -> None:
    """A machine's processes end with its namespace, so their time is in no parent's. See test/run/scheduler.py."""
    if (file := os.environ.get("JOB_CPU_FILE")) and (group / "cpu.stat").exists():
        words = (group / "cpu.stat").read_text().split()
        with open(file, "a") as out:
            print(int(words[words.index("usage_usec") + 1]) / 1e6, file=out)


def remove_groups(tag):
    for top in CGROUPS:
        for group in top.glob(f"wt-{tag}-*"):
            report_cpu(group)
            wait_until(f"{group} is empty", lambda group=group: remove_group(group))


class Unit:
    """A unit where a Host has the process of its agent."""

    def __init__(self, machine, name):
        self.machine, self.name = machine, name

    def alive(self):
        return self.show("ActiveState") in ("active", "activating", "reloading")

    def show(self, what):
        return self.machine.run("systemctl", "show", "-P", what, self.name).stdout.strip()

    def journal(self, *flags):
        return self.machine.run("journalctl", "--no-pager", "-o", "cat", "-u", self.name, *flags).stdout


class Machine(Host):
    nspawn_flags, nspawn_env = "", {}
    has_own_network = False  # then it boots without eth0

    def __init__(self, mesh, name, number):
        super().__init__(mesh, name, number)
        self.leader = None
        self.switch_on()

    def boot(self):
        """Also again, after `power_off`: as a machine whose disk is lost."""
        self.switch_on()
        self.wait_booted()

    def switch_on(self):
        env = {
            **os.environ,
            **self.nspawn_env,
            "ASAN_OPTIONS": ASAN_OPTIONS,
            "NSPAWN_FLAGS": self.nspawn_flags,
            "NETWORK_FLAG": (
                "--private-network" if self.has_own_network else f"--network-namespace-path=/run/netns/{self.ns}"
            ),
            "DIR": str(self.dir),
            "NAME": self.name,
            "SPACE": self.ns,
            "NAMESERVER": NAMESERVER,
            "BELOW": str(self.mesh.root),
            "CGROUPS": " ".join(map(str, CGROUPS)),
        }
        self.system = Process(
            self,
            "systemd",
            ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", BOOT],
            env=env,
            within=(),
            end=signal.SIGKILL,
        )

    def wait_booted(self):
        self.leader = wait_until(f"{self.name} boots", self._leader)
        root = pathlib.Path(f"/proc/{self.leader}/root")
        self.config, self.state = root / "etc/weft", root / "var/lib/weft"
        self.socket, self.agent_socket = root / "run/weft-server/api.sock", root / "run/weft/agent.sock"
        wait_until(
            f"{self.name} has booted",
            lambda: self.run("systemctl", "is-system-running").stdout.strip() in ("running", "degraded"),
            5 * PATIENCE,
            every=0.2,
        )

    def _leader(self):
        if not self.system.alive():
            raise Failed(f"{self.name} does not boot: {self.system.text()[-800:]}")
        below = [self.system.pid]
        for _ in ("unshare", "sh", "systemd-nspawn"):
            below = [c for parent in below for c in children(parent)]
        return next(
            (c for c in below if c != self.leader and pathlib.Path(f"/proc/{c}/comm").read_text().strip() == "systemd"),
            None,
        )

    def _journal(self) -> str:
        return self.must("journalctl", "--no-pager", "-o", "short-precise", seconds=PATIENCE)

    def _save_journal(self) -> None:
        """The journal is in memory, so a shutdown would lose it."""
        for file, text in evidence.read_state({"earlier-journal.log": self._journal}).items():
            with open(self.dir / file, "a") as out:
                out.write(text)

    def probes(self) -> evidence.Probes:
        return {
            **super().probes(),
            "journal.log": self._journal,
            "units.txt": lambda: self.run("systemctl --failed; systemctl status --all 'weft*'").stdout,
            "files.txt": lambda: self.run("grep -rI '' /etc/weft /var/lib/weft /var/log/weft").stdout,
        }

    def power_off(self):
        """Without a word to anybody."""
        self._save_journal()
        os.kill(self.leader, signal.SIGKILL)
        self.system.stop()

    def reboot(self):
        """In good order and with its disk; `wait_booted` is for you."""
        self._save_journal()
        self.must("systemctl", "--no-block", "reboot")

    def run(self, *argv, text=None, seconds=2 * PATIENCE, env=None):
        """A command in this machine, as root; a str runs by sh."""
        if len(argv) == 1 and " " in argv[0]:
            argv = ("sh", "-c", argv[0])
        known = {
            "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "LANG": "C.UTF-8",
            "HOME": "/root",
            "DEBIAN_FRONTEND": "noninteractive",
            "ASAN_OPTIONS": ASAN_OPTIONS,
        }
        return subprocess.run(
            ["nsenter", f"--target={self.leader}", "--all", "--root", "--wd", *map(str, argv)],
            input=text,
            capture_output=True,
            text=True,
            timeout=seconds,
            env={**known, **(env or {})},
        )

    def path(self, inside):
        """How this process reaches a file of the machine."""
        return pathlib.Path(f"/proc/{self.leader}/root{inside}")

    def written(self):
        """Every path of its disk that is not this machine's, with its own files in /run and /tmp left out."""
        new = pathlib.Path(f"/proc/{self.system.pid}/root{self.dir}/disk/new")
        return [f"/{p.relative_to(new)}" for p in new.rglob("*")]

    def must(self, *argv, **more):
        """Return the command's output. If it fails, the test fails."""
        done = self.run(*argv, **more)
        if done.returncode:
            raise Failed(
                f"{self.name}: {' '.join(map(str, argv))}: {done.returncode}: "
                f"{done.stdout[-2000:]}{done.stderr[-2000:]}"
            )
        return done.stdout

    def weft(self, *argv, **more):
        return self.run("weft", *argv, **more)

    def install(self, *packages):
        """Packages by name, from FETCHED or the mirrors, and .deb files by their Path."""
        names, files = [p for p in packages if isinstance(p, str)], [p for p in packages if not isinstance(p, str)]
        for name in names:
            for f in fetch(name):
                shutil.copy(f, f"/proc/{self.leader}/root/var/cache/apt/archives")
            self.must(*APT_INSTALL, "--no-download", name, seconds=10 * PATIENCE)
        there = pathlib.Path(f"/proc/{self.leader}/root/root")
        for f in files:
            shutil.copy(f, there)
        if files:
            self.must("dpkg", "--install", *(f"/root/{f.name}" for f in files), seconds=10 * PATIENCE)
        for f in files:
            (there / f.name).unlink()
        return self

    def unit(self, name):
        return Unit(self, name)

    @property
    def access_log(self):
        return "/var/log/weft/access.log"

    def start_agent(self, ready=True):
        self.agent = self.unit("weft-agent")
        self.must("systemctl", "enable", "--now", "weft-agent")
        if ready:
            self.wait_ready()
        return self


class Site(Mesh):
    """A mesh of machines. Each gets the package of this tree. root: the files that they see, instead of this
    machine's. installs=False: they get no package."""

    def __init__(self, root="/", installs=True, **more):
        super().__init__(**more)
        self.root, self.installs = root, installs
        if installs and root != "/":  # once for all
            shutil.copy(self.package, f"{root}/root/weft.deb")
            done = subprocess.run(
                ["chroot", root, "dpkg", "--install", "/root/weft.deb"], capture_output=True, text=True
            )
            if done.returncode:
                raise Failed(f"dpkg in {root}: {done.stdout}{done.stderr}")

    @property
    def package(self):
        return package()

    def host(self, name):
        return self.host_list(name)[0]

    def host_list(self, *names):
        """They boot side by side."""
        if not self.hosts:
            wait_until("the nameserver listens", lambda: self.lan.listens(53))
        for name in names:
            self.number += 1
            self.hosts[name] = Machine(self, name, 9 + self.number)
        for name in names:
            self.hosts[name].wait_booted()
            if self.installs and self.root == "/":
                self.hosts[name].install(self.package)
        return [self.hosts[name] for name in names]

    def close(self, force=False):
        for h in self.hosts.values():
            if isinstance(h, Machine) and h.leader and h.system.alive():
                h._save_journal()  # for refusals.py
        super().close(force)
        remove_groups(self.tag)

    def apply_raw(self, text, name="test.yaml"):
        pathlib.Path(f"/proc/{self.control.leader}/root/root/{name}").write_text(text)
        return self.control.weft("apply", "-f", f"/root/{name}")

    def start_server(self):
        self.server_process = self.control.unit("weft-server")
        self.control.must("systemctl", "enable", "--now", "weft-server")
        wait_until("the server is ready", lambda: ask(self.control.socket, "GET", "/readyz")[0] == 200)
