"""A host behind an emulated link, with delay, loss, outages and a stateful firewall: test/fault/link.c.

    link = Link(mesh.host("shop"))   # before the host opens connections: the firewall must see them begin
    link.set(rtt_ms=40, loss_percent=1)
    with link.outage():
        ...
    link.forget_flows()
    link.restore()

All traffic of the host passes the link, also that to the server and the nameserver.
"""

import contextlib
import os
import subprocess

from builds import compiled
from mesh import ROOT, Failed, ip, skip_without

SOURCE = ROOT / "test" / "fault" / "link.c"
PRIORITY = -15
PERFECT = {
    "rtt_ms": 0,
    "jitter_ms": 0,
    "loss_percent": 0,  # in each direction
    "mbit": 0,  # 0: no limit
    "queue_ms": 50,  # in front of that limit
    "mtu": 0,  # longer packets are dropped without an ICMP message; 0: no limit
    "down_from_host": 0,
    "down_to_host": 0,
    "flow_idle_s": 0,  # after which the firewall forgets a flow; 0: never
    "rejects": 0,  # 1: the firewall answers packets of unknown flows with a reset
}


def program():
    return compiled(SOURCE, "link")


def set_congestion(host, algorithm):
    """The congestion control of the host's new IPv4 connections, such as "cubic" or "bbr"."""
    route = f"10.77.0.0/24 dev eth0 proto kernel scope link src {host.ip4} congctl {algorithm}"
    ip("-n", host.ns, "route", "change", *route.split())


def prioritize(pid):
    """Let the process run ahead of other work, which would add to the link's delay.

    At any ordinary priority it can wait for over 5 ms on a busy machine, and agents then take the path for a long one.
    """
    try:
        os.sched_setscheduler(pid, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:  # a container without a real-time budget
        os.setpriority(os.PRIO_PROCESS, pid, PRIORITY)
        # Where the kernel groups by session, the group's priority counts.
        with contextlib.suppress(FileNotFoundError), open(f"/proc/{pid}/autogroup", "r+") as group:
            group.write(str(PRIORITY))


class Link:
    def __init__(self, host, seed=1):
        skip_without("priorities")
        lan, number = host.mesh.lan, host.ip4.rsplit(".", 1)[1]
        near, far, bridge = f"near{number}", f"far{number}", f"side{number}"
        self.process = lan.start(
            f"link-{host.name}", program(), near, far, seed, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        prioritize(self.process.pid)
        self.restore()  # once it answers, its devices exist
        commands = [
            f"link add {bridge} type bridge forward_delay 0 stp_state 0",
            f"link set dev {host.name} master {bridge}",
            f"link set dev {near} master {bridge} up txqueuelen 10000",
            f"link set dev {far} master br0 up txqueuelen 10000",
            f"link set dev {bridge} up",
        ]
        ip("-n", lan.ns, "-batch", "-", text="\n".join(commands) + "\n")

    def set(self, **settings):
        """Change some of the settings of PERFECT. They are in force on return."""
        line = " ".join(f"{name} {float(value)}" for name, value in settings.items())
        pipes = self.process.popen
        os.write(pipes.stdin.fileno(), line.encode() + b"\n")
        answer = os.read(pipes.stdout.fileno(), 100).decode().strip()
        if answer != "ok":
            raise Failed(f"the link, told {line!r}: {answer or self.process.text()}")

    def restore(self):
        self.set(**PERFECT)

    def forget_flows(self):
        """The firewall loses its table, and drops the packets of all open connections but the one to the server."""
        self.set(forget=1)

    @contextlib.contextmanager
    def outage(self, from_host=True, to_host=True):
        self.set(down_from_host=from_host, down_to_host=to_host)
        try:
            yield
        finally:
            self.set(down_from_host=0, down_to_host=0)
