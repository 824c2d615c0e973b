"""Members of gossip/swim and Debian's serf in one pool, on addresses of loopback in a namespace of its own. CHECK_LONG
runs what takes minutes: twelve members with lost packets and in two halves (docs/development/testing.md)."""
import base64
import json
import os
import shutil
import subprocess
import time

import pytest

import sweeps
from mesh import PATIENCE, ROOT, ip

MEMBER = ROOT / "build/release/test/gossip/member"
KEY = base64.b64encode(bytes(range(32))).decode()


@pytest.fixture(scope="module", autouse=True)
def programs():
    if not shutil.which("serf") and os.environ.get("CI") != "true":
        pytest.skip("serf is not installed: apt-get install serf")
    subprocess.run(["make", "-s", "-C", ROOT, f"{MEMBER.relative_to(ROOT)}"], check=True)


class Pool:
    """Members by name; each has 127.0.0.N, N by the order in which they came, and is of a group of users: what they
    send is told apart by it."""

    GROUPS = (60001, 60002)

    def __init__(self, name, key=None):
        self.space, self.key, self.members, self.order = f"weft-gossip-{os.getpid()}-{name}", key, {}, []
        self.logs = ROOT / "build/e2e-gossip" / name
        shutil.rmtree(self.logs, ignore_errors=True)
        self.logs.mkdir(parents=True)

    def __enter__(self):
        ip("netns", "add", self.space)
        self.run("ip", "link", "set", "lo", "up")
        return self

    def __exit__(self, *_):
        for p in self.members.values():
            p.kill()
            p.wait()
        ip("netns", "del", self.space)

    def run(self, *command, text=None):
        done = subprocess.run(["ip", "netns", "exec", self.space, *command], input=text, capture_output=True, text=True)
        assert done.returncode == 0, f"{command}: {done.stderr}{done.stdout}"
        return done.stdout

    def drop(self, *rules):
        """Make iptables drop these packets. Earlier rules are removed."""
        self.run("iptables", "-w", "-F", "OUTPUT")
        self.run("iptables", "-w", "-A", "OUTPUT", "-p", "tcp", "--sport", "7373", "-j", "ACCEPT")  # serf's answers
        for rule in rules:
            self.run("iptables", "-w", "-A", "OUTPUT", *rule, "-j", "DROP")

    def address(self, name):
        return f"127.0.0.{self.order.index(name) + 1}"

    def start(self, name, group=0):
        if name not in self.order:
            self.order.append(name)
        at, first = self.address(name), "127.0.0.1"
        if name.startswith("serf"):
            command = (
                ["serf", "agent", "-node", name, "-bind", at, "-rpc-addr", f"{at}:7373"]
                + (["-retry-join", first, "-retry-interval", "1s"] if at != first else [])
                + (["-encrypt", self.key] if self.key else [])
            )
        else:
            command = [str(MEMBER), name, at, self.key or "-"] + ([first] if at != first else [])
        command = ["setpriv", f"--regid={self.GROUPS[group]}", "--clear-groups", *command]
        with open(self.logs / f"{name}.log", "a") as log:
            self.members[name] = subprocess.Popen(
                ["ip", "netns", "exec", self.space, *command], stdin=subprocess.PIPE, stdout=log, stderr=log
            )

    def kill(self, name):
        self.members[name].kill()
        self.members[name].wait()
        return time.time()

    def events(self, name):
        """(seconds since 1970, whom, state), as a member of ours has said them."""
        lines = [x.split() for x in (self.logs / f"{name}.log").read_text().splitlines()]
        return [(int(at) / 1000, whom, state) for at, whom, state in lines]

    def states(self, name):
        """What that member holds of the others."""
        if not name.startswith("serf"):
            return {whom: state for _, whom, state in self.events(name) if whom != name}
        done = subprocess.run(
            [
                "ip",
                "netns",
                "exec",
                self.space,
                "serf",
                "members",
                "-rpc-addr",
                f"{self.address(name)}:7373",
                "-format",
                "json",
            ],
            capture_output=True,
            text=True,
        )
        words = {"failed": "dead"}
        found = (
            {m["name"]: words.get(m["status"], m["status"]) for m in json.loads(done.stdout)["members"]}
            if done.returncode == 0
            else {}
        )
        found.pop(name, None)
        return found

    def wait(self, want, observers, seconds=PATIENCE):
        """Until each observer says so of all that `want` names."""
        end = time.time() + seconds
        while True:
            seen = {o: self.states(o) for o in observers}
            if all(seen[o].get(n) == s for o in observers for n, s in want.items() if n != o):
                return
            assert time.time() < end, f"wanted {want}, got {seen}"
            time.sleep(0.1)

    def meet(self):
        self.wait({n: "alive" for n in self.members}, list(self.members))


def test_serf_and_weft_watch_each_other():
    with Pool("plain") as plain, Pool("encrypted", KEY) as encrypted:
        pools = (plain, encrypted)
        for p in pools:
            for name in ("serf-a", "ours", "serf-b"):
                p.start(name)
        for p in pools:
            p.meet()
            p.kill("serf-b")
        for p in pools:
            p.wait({"serf-b": "dead"}, ["ours", "serf-a"])
            p.start("serf-b")
        for p in pools:
            p.meet()
            p.members["ours"].stdin.close()  # it says goodbye
        for p in pools:
            p.members["ours"].wait(PATIENCE)
            assert p.events("ours")[-1][1:] == ("ours", "left")
            p.wait(
                {"ours": "dead"}, ["serf-a", "serf-b"]
            )  # serf wants a message of its own to take that for a farewell
            logs = "".join(f.read_text() for f in p.logs.glob("serf-*.log"))
            assert "[ERR]" not in logs.replace("[ERR] memberlist: Failed fallback", ""), logs


OURS, SERFS = [f"ours-{i}" for i in range(6)], [f"serf-{i}" for i in range(6)]


@pytest.fixture
def twelve():
    with Pool("twelve", KEY) as p:
        for i in range(6):
            p.start(SERFS[i], group=i // 3)
            p.start(OURS[i], group=i // 3)
        p.meet()
        yield p


@pytest.mark.takes_long
def test_a_death_is_found_in_seconds(twelve):
    took = []
    for name in ("serf-3", "ours-4", "serf-5"):
        at = twelve.kill(name)
        twelve.wait({name: "dead"}, [n for n in twelve.members if n != name])
        took.append(
            min(
                t
                for o in OURS
                if o != name
                for t, whom, state in twelve.events(o)
                if whom == name and state == "dead" and t > at
            )
            - at
        )
        twelve.start(name)
        twelve.meet()
    print("dead after", [f"{t:.1f} s" for t in took])
    assert max(took) < 6, took


@pytest.mark.takes_long
def test_nobody_dies_of_lost_packets(twelve):
    twelve.drop(["-m", "statistic", "--mode", "random", "--probability", "0.1"])
    since = time.time()
    time.sleep(sweeps.size(60, 300))  # nothing is to happen
    events = [(o, *e) for o in OURS for e in twelve.events(o) if e[0] > since]
    print("suspicions:", sum(e[3] == "suspect" for e in events))
    assert not [e for e in events if e[3] == "dead"]


@pytest.mark.takes_long
def test_two_halves_find_each_other_again(twelve):
    halves = [[*SERFS[:3], *OURS[:3]], [*SERFS[3:], *OURS[3:]]]
    twelve.drop(
        *(
            ["-m", "owner", "--gid-owner", str(g), "-d", ",".join(map(twelve.address, other))]
            for g, other in zip(Pool.GROUPS, halves[::-1])
        )
    )
    for half, other in (halves, halves[::-1]):
        twelve.wait({n: "dead" for n in other}, half)
    time.sleep(60)  # by now they have forgotten each other
    twelve.drop()
    twelve.wait({n: "alive" for n in twelve.members}, list(twelve.members), 120)
