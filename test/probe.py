#!/usr/bin/python3 -B
"""Finds which rights and kernel features this machine gives to the demo and the tests. It changes nothing.

    test/probe.py                   say what is lacking
    test/probe.py run COMMAND...    run the command with the findings, in a user namespace if that gives it more

The command gets the umask 022, and /tmp in place of a long TMPDIR.
Tests read the findings with `test_needs` of test/needs.h, or `skip_without` of test/harness/mesh.py.
systemd/packages.sh checks the packages, because it must work before Python is installed.
"""

from __future__ import annotations

import dataclasses
import functools
import os
import pathlib
import re
import shlex
import socket
import subprocess
import sys

USER_NAMESPACE = str(pathlib.Path(__file__).resolve().parent / "user_namespace.sh")
SYSTEM_PATH = ("/usr/local/sbin", "/usr/sbin", "/sbin")  # missing for ordinary users, and after a plain su
PROBED, LACKS = "WEFT_PROBED", "WEFT_LACKS_"
CAP_CHOWN, CAP_SETGID, CAP_SETUID, CAP_NET_BIND_SERVICE, CAP_NET_ADMIN, CAP_SYS_ADMIN = 0, 6, 7, 10, 12, 21
CAP_SYS_NICE = 23
NOBODY, ALL_USER_IDS = 65534, 2**32 - 1
TMPDIR_MAX = 20  # characters; tests make sockets below it, whose paths may have 107
RIGHTS = "CAP_SYS_ADMIN and CAP_NET_ADMIN"

# What a test can need, by the name that it uses.
NEEDS = {
    "namespaces": f"network namespaces ({RIGHTS}, or a user namespace)",
    "root": "root, to act as other users (CAP_SETUID, CAP_SETGID and CAP_CHOWN)",
    "user_ids": "the IDs of other users, which a user namespace lacks",
    "priorities": "root, to raise a priority (CAP_SYS_NICE)",
    "low_ports": "ports below 1024 (CAP_NET_BIND_SERVICE)",
    "ipv6": "IPv6 in the kernel",
    "ipv6_loopback": "the address ::1 (sysctl net.ipv6.conf.lo.disable_ipv6=0)",
    "nftables": "the newer features of nftables (Linux 5.12, CONFIG_NFT_SOCKET, CONFIG_NFT_TPROXY; may need root)",
    "iptables_nft": "iptables-nft with socket and TPROXY (CONFIG_NFT_COMPAT, CONFIG_NETFILTER_XT_TARGET_TPROXY)",
    "iptables_legacy": "iptables-legacy with socket and TPROXY (CONFIG_IP_NF_MANGLE, CONFIG_IP_NF_NAT)",
    "capture": "nftables or iptables with socket and TPROXY",
    "packets": "packet sockets (CAP_NET_RAW, CONFIG_PACKET)",
}
ONLY_FOR_ROOT = {"root", "user_ids", "priorities"}
FIREWALLS = {"nftables", "iptables_nft", "iptables_legacy", "capture"}

# What the harness does for each host.
HOST = """
ip netns add probe
ip -n probe link add br0 type bridge
ip -n probe link add v0 type veth peer name v1
ip netns exec probe true
"""
IPTABLES = """
{0} -w -t mangle -A PREROUTING -p tcp -m socket -j TPROXY --on-port 1
{0} -w -t nat -A OUTPUT -p tcp -m owner --uid-owner 0 -j REDIRECT --to-ports 1
"""
# Commands that succeed, in a network namespace of their own and after HOST, if the feature is there.
FEATURES = {
    "ipv6": "ip -n probe -6 address add fd77::1/64 dev v0",
    "nftables": """nft 'table inet probe { flags owner;
        chain a { type filter hook prerouting priority 0; socket transparent 1 meta l4proto tcp tproxy to :1; }
        chain b { type filter hook input priority 0; tcp dport 1 tcp dport set 2; }
        chain c { type nat hook output priority 0; ct mark 1 meta l4proto tcp redirect to :1; }; }'""",
    "iptables_nft": IPTABLES.format("iptables-nft"),
    "iptables_legacy": IPTABLES.format("iptables-legacy"),
    "capture": IPTABLES.format("iptables"),
    "packets": f"{shlex.quote(sys.executable)} -IS -c 'import _socket as s; s.socket(s.AF_PACKET, s.SOCK_RAW)'",
}


@dataclasses.dataclass(frozen=True)
class Machine:
    way: str  # how network namespaces are made: "root", "user" for a user namespace, or "none"
    lacks: frozenset[str]  # keys of NEEDS
    why: str = ""  # the reason for another way than "root"

    @property
    def prefix(self) -> list[str]:
        """The words in front of a command that makes namespaces."""
        return [USER_NAMESPACE] if self.way == "user" else []

    @property
    def environment(self) -> dict[str, str]:
        """The findings, for a command that runs behind the prefix."""
        return {PROBED: self.way, **{LACKS + name: NEEDS[name] for name in self.lacks}}

    def describe(self) -> list[str]:
        """Lines for the user; none if nothing is lacking."""
        if self.way == "none":
            return [f"Network namespaces cannot be made: {self.why}."]
        lines = [f"The hosts run in a user namespace, because {self.why}."] if self.way == "user" else []
        return lines + [f"Not available: {NEEDS[name]}." for name in sorted(self.lacks - ONLY_FOR_ROOT)]


def complete_path() -> None:
    folders = os.environ.get("PATH", os.defpath).split(":")
    os.environ["PATH"] = ":".join([*folders, *(folder for folder in SYSTEM_PATH if folder not in folders)])


def has_capabilities(*numbers: int) -> bool:
    effective = re.findall(r"^CapEff:\s*(\w+)", pathlib.Path("/proc/self/status").read_text(), re.M)[0]
    return all(int(effective, 16) >> number & 1 for number in numbers)


def count_user_ids() -> int:
    ranges = pathlib.Path("/proc/self/uid_map")
    return sum(map(int, ranges.read_text().split()[2::3])) if ranges.exists() else ALL_USER_IDS


def is_root() -> bool:
    """True if this process can act as other users."""
    return os.geteuid() == 0 and count_user_ids() > NOBODY and has_capabilities(CAP_CHOWN, CAP_SETGID, CAP_SETUID)


def has_all_rights() -> bool:
    return is_root() and count_user_ids() == ALL_USER_IDS and has_capabilities(CAP_SYS_ADMIN, CAP_NET_ADMIN)


def has_low_ports() -> bool:
    first = pathlib.Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")
    return has_capabilities(CAP_NET_BIND_SERVICE) or (first.exists() and int(first.read_text()) <= 53)


def has_ipv6_loopback() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def try_namespaces(prefix: list[str]) -> tuple[set[str], str]:
    """The features that are lacking behind this prefix, and the error if no host can be made there."""
    tests = [f"(set -e; {command}\n) >/dev/null 2>&1; [ $? = 0 ] || echo {name}" for name, command in FEATURES.items()]
    script = "\n".join(["set -e", "mount -n -t tmpfs tmpfs /run", "ip link set lo up", HOST, "set +e", *tests])
    try:
        argv = [*prefix, "unshare", "--mount", "--net", "sh", "-c", script]
        done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    except OSError as e:
        return set(), str(e)
    if done.returncode:
        return set(), (done.stderr.strip() or f"exit code {done.returncode}").splitlines()[0].rstrip(".")
    lacks = set(done.stdout.split())
    return lacks if "nftables" in lacks else lacks - {"capture"}, ""


def examine() -> Machine:
    complete_path()
    own = {
        "root": is_root(),
        "user_ids": count_user_ids() > NOBODY,
        "priorities": count_user_ids() == ALL_USER_IDS and has_capabilities(CAP_SYS_NICE),
        "low_ports": has_low_ports(),
        "ipv6": os.path.exists("/proc/net/if_inet6"),
        "ipv6_loopback": has_ipv6_loopback(),
    }
    own_lacks = {name for name, is_there in own.items() if not is_there}
    why = f"this process lacks {RIGHTS}"
    if os.geteuid() == 0 and has_capabilities(CAP_SYS_ADMIN, CAP_NET_ADMIN):
        lacks, error = try_namespaces([])
        if not error:
            return Machine("root", frozenset(lacks | own_lacks))
        why = f"root's attempt has failed ({error})"
        if not os.path.ismount("/"):
            why += "; in a chroot, run `mount --bind DIR DIR` first"
    lacks, error = try_namespaces([USER_NAMESPACE])
    if not error:
        return Machine(
            "user", frozenset(lacks | ONLY_FOR_ROOT | ({"ipv6_loopback"} if "ipv6" in lacks else set())), why
        )
    return Machine("none", frozenset(own_lacks | {"namespaces"}), f"{why}, and a user namespace is refused ({error})")


@functools.lru_cache(maxsize=None)
def here() -> Machine:
    """The findings for this process, which has either been started behind the prefix or cannot use it."""
    complete_path()
    if PROBED in os.environ:
        return Machine(os.environ[PROBED], frozenset(name for name in NEEDS if LACKS + name in os.environ))
    machine = examine()
    if machine.way == "user":
        return Machine("none", frozenset(NEEDS), f"{machine.why}; `test/probe.py run COMMAND` uses a user namespace")
    return machine


def without_findings(environment: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in environment.items() if not name.startswith((PROBED, LACKS))}


def main(arguments: list[str]) -> None:
    if arguments and (arguments[0] != "run" or len(arguments) < 2):
        sys.exit(__doc__)
    machine = examine()
    if not arguments:
        print("\n".join(machine.describe()) or "Nothing is lacking.")
        return
    os.umask(0o022)
    if len(os.environ.get("TMPDIR", "")) > TMPDIR_MAX:
        del os.environ["TMPDIR"]
    argv = [*machine.prefix, *arguments[1:]]
    os.execvpe(argv[0], argv, {**without_findings(dict(os.environ)), **machine.environment})


if __name__ == "__main__":
    main(sys.argv[1:])
