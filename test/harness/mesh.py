"""A mesh on one machine: network namespaces as hosts on one bridge, the real binary in each.

    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, version="v1").join()
        m.host("shop").service("shop", 8080).join()
        m.wait_ready()
        m.apply("kind: VirtualService ...")
        m["shop"].http("http://web:8080/")

Every host has an address 10.77.0.N and fd77::N, its own WEFT_* folders, resolv.conf and nsswitch.conf. A namespace of its own holds
the bridge ("lan", 10.77.0.254), where the wire is captured and a small nameserver lives. Names of namespaces begin with the
process that owns them, so that runs do not collide and a run that was killed is cleaned up by the next one.
"""

import atexit
import contextlib
import ctypes
import fcntl
import functools
import http.client
import json
import os
import pathlib
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import evidence
import refusals
from sock_diag import listening_ports

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
import probe as machine_probe  # noqa: E402

HARNESS = pathlib.Path(__file__).resolve().parent
ROOT = HARNESS.parent.parent
APPS = ROOT / "test" / "apps"
APP = APPS / "app.py"
MOCKS = ROOT / "test" / "mocks"
HERE = ROOT / "test" / "netns"  # only for scripts outside the repository
CORPUS = pathlib.Path(os.environ.get("WEFT_CORPUS", ROOT.parent / "shared" / "corpus"))  # of cases that others wrote
PYTHON = "/usr/bin/python3"
NAMESERVER = "10.77.0.254"
PORT = 15012
ON_ENVOY = os.environ.get("WEFT_PROXY") == "envoy"  # see as_envoy.py
BACKENDS = ("nftables", "iptables-nft", "iptables-legacy")
NETNS_ETC = pathlib.Path("/etc/netns")
PR_SET_PDEATHSIG = 1
CLONE_NEWNET = 0x40000000
PATIENCE = 30  # seconds for what has to happen: a busy machine stands still for some of them, and who waits in vain fails anyway
POLL_SECONDS = (0.02, 0.1)
RESERVED = re.compile(r": (?:that was granted to|.* so it needs a grant).*: weft host grant \S+ (.+)")  # a refusal of weft join
STATUS_SECONDS = 10  # after a failure, when a daemon may be stopped
# What is saved of each host after a failure.
NETWORK_STATE = {
    "nftables.txt": "nft list ruleset",
    "iptables.txt": "for t in iptables-nft ip6tables-nft iptables-legacy ip6tables-legacy; do $t-save -c; done",
    "network.txt": "ip address; ip rule; ip -6 rule; ip route show table all; ip neighbour; ss -tuanoe",
}


class Failed(Exception):
    """Something that had to happen did not."""


class Lacking(Failed, unittest.SkipTest):
    """This machine lacks a right or a feature. pytest reports a skip, and test/groups.py decides whether that is allowed."""


def binary():
    return os.environ.get("WEFT_BIN") or str(ROOT / "build" / "release" / "weft")


def lacks_modules():
    """Is it the program of make MODULES=none?"""
    return binary().endswith("-core/weft")


@contextlib.contextmanager
def making(folder):
    """Test files run side by side, and several may be the first to need this folder."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{folder}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def ip(*args, check=True, text=None):
    done = subprocess.run(["ip", *args], input=text, capture_output=True, text=True)
    if check and done.returncode:
        raise Failed(f"ip {' '.join(args)}: {done.stderr.strip()}")
    return done


def skip_without(*names):
    """Leave the test out unless this machine has these. The names are those of probe.NEEDS."""
    for name in names:
        reason = machine_probe.NEEDS[name]
        if name in machine_probe.here().lacks:
            raise Lacking(f"needs {reason}")


def require():
    """Raise unless a mesh can run here."""
    skip_without("namespaces", "capture")
    if not os.access(binary(), os.X_OK):
        raise Failed(f"{binary()} is not there: run make first")


def pause(seconds: float, waited: float, limit: float) -> None:
    """Between two probes of a wait. idle_time.py replaces this."""
    time.sleep(seconds)


def wait_until(what, probe, seconds=PATIENCE, every=None):
    """Ask `probe` until it answers something true, and return that. An exception in it counts as not yet.
    Unless `every` sets the pause between probes, that is a tenth of the time waited, within POLL_SECONDS."""
    start, (shortest, longest) = time.monotonic(), POLL_SECONDS
    last = None
    while True:
        try:
            found = probe()
            if found:
                return found
        except (OSError, ValueError, KeyError, Failed) as e:
            last = e
        waited = time.monotonic() - start
        if waited > seconds:
            raise Failed(f"waited {seconds:g} s: {what}" + (f" ({last})" if last else ""))
        pause(max(shortest, min(waited / 10, longest, seconds - waited)) if every is None else every, waited, seconds)


adapters: list = []  # functions like adapted(), which conftest.py adds


def adapted(argv: list[str], env: dict[str, str]) -> tuple[list[str], dict[str, str]]:
    """The command and the environment with which a process really starts."""
    for adapter in adapters:
        argv, env = adapter(argv, env)
    return argv, env


PORTS = range(20000, 65000)
held = []


def free_port():
    """A port of this machine for a program that opens it later. None of those that the kernel gives to connections, and none
    that this run or another one has been given."""
    low, high = map(int, pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    ports = [p for p in PORTS if not low <= p <= high] or PORTS
    while True:
        port = random.choice(ports)
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0weft-test-port-{port}")  # as long as this process lives
            with socket.create_server(("127.0.0.1", port), reuse_port=False):
                held.append(claim)
                return port
        except OSError:
            claim.close()


def owner_alive(tag):
    return os.path.exists(f"/proc/{tag}")


def sweep(pattern):
    """End what runs in namespaces whose name matches, and remove them."""
    for line in ip("netns", "list", check=False).stdout.splitlines():
        name = line.split()[0] if line.split() else ""
        if not re.fullmatch(pattern, name):
            continue
        for pid in ip("netns", "pids", name, check=False).stdout.split():
            try:
                os.kill(int(pid), signal.SIGKILL)
            except ProcessLookupError:
                pass
        ip("netns", "del", name, check=False)
        shutil.rmtree(NETNS_ETC / name, ignore_errors=True)


def sweep_stale():
    tags = set(re.findall(r"^wt-(\d+)[a-z]-", ip("netns", "list", check=False).stdout, re.M))
    for tag in tags:
        if not owner_alive(tag):
            sweep(rf"wt-{tag}[a-z]-.*")


class UnixHTTP(http.client.HTTPConnection):
    def __init__(self, path, timeout=PATIENCE):
        super().__init__("localhost", timeout=timeout)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self.path))


def ask(path, method, target, body=None, headers=None, timeout=PATIENCE):
    """One HTTP call to a Unix socket: (status, body as text)."""
    c = UnixHTTP(path, timeout)
    try:
        c.request(method, target, body=body, headers=headers or {})
        r = c.getresponse()
        return r.status, r.read().decode()
    except (OSError, http.client.HTTPException) as e:
        raise Failed(f"{method} {target} at {path}: {type(e).__name__}: {e}") from None
    finally:
        c.close()


def status_text(path: pathlib.Path, target: str) -> str:
    """A daemon's status as evidence; empty if there is no daemon."""
    return ask(path, "GET", target, timeout=STATUS_SECONDS)[1] if path.exists() else ""


class Process:
    """A process in a host's namespace, or as `within` has it; its output goes to a file."""

    def __init__(self, host, name, argv, env=None, stdin=None, stdout=None, within=None, end=signal.SIGTERM):
        self.name, self.host, self.end = name, host, end
        self.log = host.dir / f"{name}.log"
        self.argv = argv
        out = open(self.log, "ab")
        self.log_start = out.tell()
        keep = host.mesh.keep
        libc = ctypes.CDLL(None)

        def before():
            if not keep:  # a run that is killed takes its processes along
                libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)

        within = host.within if within is None else within
        argv, env = adapted(argv, {**host.env, **(env or {})})
        self.popen = subprocess.Popen([*within, *argv], env=env,
                                      stdin=stdin or subprocess.DEVNULL, stdout=stdout or out, stderr=out,
                                      cwd=str(host.dir), start_new_session=True, preexec_fn=before)
        out.close()
        host.processes.append(self)

    @property
    def pid(self):
        return self.popen.pid

    def alive(self):
        return self.popen.poll() is None

    def stop(self, sig=None, seconds=PATIENCE):
        """End it; by force when it does not listen. Returns its exit code."""
        if self.alive():
            self.popen.send_signal(sig or self.end)
            try:
                self.popen.wait(seconds)
            except subprocess.TimeoutExpired:
                self.popen.kill()
                self.popen.wait(PATIENCE)
        for f in (self.popen.stdin, self.popen.stdout):
            if f:
                f.close()
        if self in self.host.processes:
            self.host.processes.remove(self)
        return self.popen.returncode

    def kill(self):
        return self.stop(signal.SIGKILL)

    def text(self):
        """The log, also with the output of earlier processes of the same name."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def own_text(self) -> str:
        """The log since this process started."""
        with self.log.open("rb") as log:
            log.seek(self.log_start)
            return log.read().decode(errors="replace")


class Host:
    def __init__(self, mesh, name, number):
        self.mesh, self.name = mesh, name
        self.ns = f"wt-{mesh.tag}-{name}"
        self.ip4, self.ip6 = f"10.77.0.{number}", f"fd77::{number:x}"
        self.dir = mesh.dir / name
        self.config, self.state = self.dir / "etc", self.dir / "var"
        self.socket, self.agent_socket = self.dir / "api.sock", self.dir / "agent.sock"
        self.processes, self.apps, self.offered = [], {}, []
        self.agent = self.hand_process = None
        self.as_service = []  # words in front of the daemons' command: another account, see account()
        self.join_flags = []
        path = os.environ.get("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        self.env = {"PATH": f"{mesh.xtables}:{path}" if mesh.xtables else path, "LANG": "C.UTF-8",
                    "WEFT_CONFIG_DIR": str(self.config), "WEFT_STATE_DIR": str(self.state),
                    "WEFT_SOCKET": str(self.socket), "WEFT_AGENT_SOCKET": str(self.agent_socket)}
        for variable in ("ASAN_OPTIONS", "UBSAN_OPTIONS", "TSAN_OPTIONS", "WEFT_RECORD_RESPONSES"):
            if variable in os.environ:
                self.env[variable] = os.environ[variable]
        (self.config / "services.d").mkdir(parents=True)
        self.state.mkdir()
        self.lan_name = f"{name}.lan.test"
        with open(mesh.dir / "names", "a") as f:  # for the nameserver
            f.write(f"{self.ip4} {self.lan_name}\n")
        self._namespace()

    @property
    def within(self):
        """The words in front of a command that runs on this host."""
        return ["ip", "netns", "exec", self.ns]

    def _namespace(self):
        etc = NETNS_ETC / self.ns
        etc.mkdir(parents=True)
        (etc / "resolv.conf").write_text(f"nameserver {NAMESERVER}\noptions timeout:5 attempts:5\n")
        for name, text in (("nsswitch.conf", "hosts: files dns\n"), ("hosts", "127.0.0.1 localhost\n::1 localhost\n")):
            if os.path.exists(f"/etc/{name}"):
                (etc / name).write_text(text)
        ip("netns", "add", self.ns)
        self.mesh.namespaces.append(self.ns)
        if self.name == "lan":
            # An address of its own: without, the bridge takes that of a port, another one whenever a host is added.
            ip("-n", self.ns, "-batch", "-", text="link set lo up\n"
               "link add br0 address 02:77:65:66:74:fe type bridge forward_delay 0 stp_state 0\nlink set br0 up\n"
               f"address add {NAMESERVER}/24 dev br0\n")
            self.add_ipv6("fd77::fe", "br0")
            return
        lan = self.mesh.lan.ns
        ip("-n", lan, "-batch", "-", text=f"link add eth0 netns {self.ns} type veth peer name {self.name} netns {lan}\n"
           f"link set dev {self.name} master br0\nlink set dev {self.name} up\n")
        ip("-n", self.ns, "-batch", "-", text="link set lo up\nlink set eth0 up\n"
           f"address add {self.ip4}/24 dev eth0\n")
        self.add_ipv6(self.ip6)

    def add_ipv6(self, address, device="eth0"):
        """Add an IPv6 address and wait for its local route. Even with nodad, the kernel adds that route later, from a work
        queue that all namespaces share; until then calls get EHOSTUNREACH."""
        if "ipv6" in machine_probe.here().lacks:
            return
        batch, show = ("-n", self.ns, "-6", "-batch", "-"), f"route show table local {address} dev {device}\n"
        if not ip(*batch, text=f"address add {address}/64 dev {device} nodad\n{show}").stdout:
            wait_until(f"{address} is an address of {self.name}", lambda: ip(*batch, text=show).stdout)

    # ---- commands and processes ----

    def account(self, uid, *capabilities):
        """The daemons of this host run as this user, with these capabilities and no others, as their units have it; root's
        commands prepare the files for it."""
        skip_without("root")
        keep = ",".join(["-all", *(f"+{c}" for c in capabilities)])
        self.as_service = ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups", f"--inh-caps={keep}",
                           f"--ambient-caps={keep}", f"--bounding-set={keep}", "--no-new-privs"]
        self.join_flags = ["--user", str(uid)]
        os.chmod(self.mesh.dir, 0o711)
        for d in (self.dir, self.state):
            os.chown(d, uid, uid)
        return self

    def run(self, *argv, text=None, seconds=2 * PATIENCE, env=None):
        """A command in this host; a str runs by sh. Returns CompletedProcess with texts."""
        if len(argv) == 1 and " " in argv[0]:
            argv = ("sh", "-c", argv[0])
        argv, env = adapted(list(map(str, argv)), {**self.env, **(env or {})})
        return subprocess.run([*self.within, *argv], input=text, capture_output=True, text=True,
                              errors="replace", timeout=seconds, env=env, cwd=str(self.dir))

    def enter(self):
        """Move the calling thread into this host's network."""
        with open(f"/run/netns/{self.ns}") as ns:
            if ctypes.CDLL(None).setns(ns.fileno(), CLONE_NEWNET):
                raise Failed(f"cannot enter {self.ns}")

    def weft(self, *argv, **more):
        return self.run(binary(), *argv, **more)

    def start(self, name, *argv, **more):
        return Process(self, name, list(map(str, argv)), **more)

    def curl(self, *argv, **more):
        return self.run("curl", "-sS", "--max-time", str(PATIENCE), *argv, **more)

    def app(self, name, port, *argv, ready=None, **env):
        """Start a program of ours and wait until it listens on 127.0.0.1 or this host's address."""
        known = {k: str(v) for k, v in env.items()}
        p = self.start(f"app-{name}", PYTHON, *argv, env={"PORT": str(port), **known})
        self.apps[name] = p
        wait_until(f"{name} on {self.name} listens on {port}", lambda: p.alive() and self.listens(ready or port))
        return self

    def wait_addresses(self):
        """Until duplicate address detection has ended, which Docker 26 leaves on for its bridges."""
        tentative = "ip address show up tentative scope global"
        wait_until(f"{self.name} can use its addresses", lambda: not self.run(tentative).stdout)

    def listens(self, port):
        with ThreadPoolExecutor(1) as thread:
            thread.submit(self.enter).result()
            return int(port) in thread.submit(listening_ports).result()

    def probes(self) -> evidence.Probes:
        def output(command: str) -> str:
            return Host.run(self, command, seconds=PATIENCE).stdout

        return {"agent-status.json": lambda: status_text(self.agent_socket, "/status"),
                "server-status.json": lambda: status_text(self.socket, "/v1/status"),
                **{file: functools.partial(output, command) for file, command in NETWORK_STATE.items()}}

    # ---- membership ----

    def service(self, name, port, file=None, kind="service", **keys):
        """Register by services.d; label_tier=x becomes label.tier = x."""
        lines = [f"[{kind} {name}]"] + ([f"port = {port}"] if port else [])
        lines += [f"{k.replace('label_', 'label.', 1)} = {v}" for k, v in keys.items()]
        (self.config / "services.d" / f"{file or name}.ini").write_text("\n".join(lines) + "\n")
        self.offered.append(f"{keys.get('namespace', 'default')}/{name}")
        return self

    def settings(self, **keys):
        if self.mesh.capture:
            keys.setdefault("capture", self.mesh.capture.split("-")[0])
        lines = ["[agent]"] + [f"{k} = {v}" for k, v in keys.items()]
        (self.config / "agent.ini").write_text("\n".join(lines) + "\n")
        return self

    def join(self, token=None, start=True, **limits):
        if not token and not limits and any(name in h.offered for h in self.mesh.hosts.values() if h is not self for name in self.offered):
            limits = {"services": ",".join(self.offered)}  # a name that another host has needs a grant
        is_default = not token and not limits
        token = token or self.mesh.token(**limits)
        done = self.weft("join", "--name", self.name, *self.join_flags, token)
        if done.returncode:
            raise Failed(f"{self.name}: weft join: {done.stdout}{done.stderr}")
        self.said_by_join = done.stdout
        for names in RESERVED.findall(done.stdout) if is_default else ():  # as the refusal tells an administrator to
            self.mesh.api("POST", f"/v1/hosts/{self.name}/grant", {"services": names.split()})
        if start:
            self.start_agent()
        return self

    @property
    def access_log(self):
        return self.dir / "access.log"

    def start_agent(self, *flags, ready=True, env=None):
        if not (self.config / "agent.ini").exists():
            self.settings(access_log=self.access_log)
        self.agent = self.start("agent", *self.as_service, binary(), "agent", "run", *flags, env=env)
        if ready:
            self.wait_ready()
        return self

    def wait_ready(self, seconds=PATIENCE):
        def probe():
            if not self.agent.alive():
                raise Failed(f"the agent of {self.name} ended with {self.agent.popen.returncode}")
            return self.page("/readyz")[0] == 200
        wait_until(f"the agent of {self.name} is ready", probe, seconds)

    def settle(self, seconds: float = PATIENCE) -> "Host":
        """Until the agent has caught up with its host, and all is in force, saved and known to the callers. An agent of an
        earlier release cannot tell, and gets a second."""
        generation = 0

        def probe() -> bool:
            nonlocal generation
            status, text = self.page(f"/settle?generation={generation}", "POST")
            if status == 404:
                time.sleep(1)
                return True
            page = json.loads(text)
            generation = page["generation"]
            if page["settled"] < generation:
                raise Failed("; ".join(wait["text"] for wait in page["waitingFor"]))
            return True
        wait_until(f"{self.name} is settled", probe, seconds)
        return self

    def page(self, target, method="GET"):
        return ask(self.agent_socket, method, target)

    def status(self):
        return json.loads(self.page("/status")[1])

    def metrics(self):
        return self.page("/metrics")[1]

    def metric(self, name, **labels):
        """Sum of the series of this name that have these labels."""
        total = 0.0
        for line in self.metrics().splitlines():
            if not re.match(rf"{re.escape(name)}[{{ ]", line):
                continue
            if all(f'{k}="{v}"' in line for k, v in labels.items()):
                total += float(line.rsplit(" ", 1)[1])
        return total

    # ---- a hand inside the namespace: requests without starting a process each ----

    def hand(self, op, **args):
        if self.hand_process is None or not self.hand_process.alive():
            self.hand_process = self.start("hand", PYTHON, "-u", APPS / "hand.py", stdin=subprocess.PIPE,
                                           stdout=subprocess.PIPE)
        p = self.hand_process.popen
        p.stdin.write(json.dumps({"op": op, **args}).encode() + b"\n")
        p.stdin.flush()
        line = p.stdout.readline()
        if not line:
            raise Failed(f"the hand in {self.name} is gone: {self.hand_process.text()[-800:]}")
        answer = json.loads(line)
        if "failed" in answer:
            raise Failed(answer["failed"])
        return answer["answer"]

    def http(self, url, method="GET", headers=None, body=None, timeout=PATIENCE, to=None):
        """One request on a fresh connection: Answer; status 0 and the reason in `error` if there was no answer."""
        return Answer(self.hand("http", url=url, method=method, headers=headers or {}, body=body, timeout=timeout, to=to))

    def many(self, url, count, threads=4, headers=None, timeout=PATIENCE):
        """`count` requests on `threads` kept connections: [Answer]."""
        return [Answer(a) for a in self.hand("many", url=url, count=count, threads=threads, headers=headers or {},
                                             timeout=timeout)]

    def tcp(self, to, **args):
        """Raw bytes: see hand.py tcp()."""
        return self.hand("tcp", to=to, **args)

    def resolve(self, name, family=4):
        return self.hand("resolve", name=name, family=family)

    def load(self, url, threads=2, headers=None):
        return Load(self, self.hand("load_start", url=url, threads=threads, headers=headers or {}, pause=Load.pause))


class Answer:
    def __init__(self, d):
        self.status, self.body, self.error, self.ms = d["status"], d["body"], d["error"], d["ms"]
        self.headers = {k.lower(): v for k, v in d["headers"]}

    def json(self):
        return json.loads(self.body)

    @property
    def is_refused(self):
        """There was none, and not because the caller had waited long enough."""
        return self.status == 0 and "timed out" not in self.error

    def __repr__(self):
        return f"<{self.status} {self.body[:200]!r} {self.error or ''} {self.ms} ms>"


class Load:
    """Requests in the background, one after another on each thread."""

    running: set["Load"] = set()
    pause = 0.0  # seconds between the requests of a thread

    def __init__(self, host, number):
        self.host, self.number = host, number
        Load.running.add(self)

    def seen(self):
        return self.host.hand("load_look", number=self.number)

    def wait_for(self, count, seconds=2 * PATIENCE):
        start = self.seen()["total"]
        wait_until(f"{count} more requests pass", lambda: self.seen()["total"] >= start + count, seconds)

    def stop(self):
        """{"total", "statuses": {"200": n}, "errors": [text], "apps": {"web-v1": n}}; apps by their header x-app"""
        Load.running.discard(self)
        return self.host.hand("load_stop", number=self.number)


class Capture:
    """What crosses the wire, as the bridge sees it."""

    DISCARD = 9  # a datagram to there marks the end: what the wiretap has not read when it is told to stop is lost

    def __init__(self, mesh):
        skip_without("packets")
        self.mesh, self.file = mesh, mesh.dir / f"wire-{time.monotonic_ns()}.pcap"  # begins with 24 bytes once it listens
        self.process = mesh.lan.start("wiretap", PYTHON, APPS / "wiretap.py", "br0", self.file, self.DISCARD)
        wait_until("the wiretap listens", lambda: self.file.stat().st_size >= 24)

    def stop(self):
        """The bytes of all packets up to now."""
        end = f"end of the capture {time.monotonic_ns()}"

        def is_written():
            self.mesh.lan.hand("udp", to=f"{self.mesh.control.ip4}:{self.DISCARD}", text=end)
            return end.encode() in self.file.read_bytes()
        wait_until("the wiretap has seen the end", is_written)
        self.process.stop()
        return self.file.read_bytes()


class Mesh:
    letters = iter("abcdefghijklmnopqrstuvwxy" * 40)
    host_class, port = Host, PORT
    needed = ("ipv6",)  # besides namespaces and capture

    def __init__(self, keep=False, tag=None, capture=None):
        """capture: nftables, or iptables-nft and iptables-legacy for iptables in its two flavours; None: as the agent likes."""
        self.keep, self.capture, self.xtables = keep, capture, None
        self._prepare(tag)
        self.tag = tag or f"{os.getpid()}{next(Mesh.letters)}"
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix=f"wt-{self.tag}-", dir="/tmp"))
        self.dir.chmod(0o755)  # other users must reach the sockets, to be refused there
        self.hosts, self.namespaces, self.number = {}, [], 0
        self.cleanups = []  # called when all processes have ended
        if capture and capture.startswith("iptables-"):
            self.xtables = self.dir / "xtables"
            self.xtables.mkdir()
            for name in ("iptables", "ip6tables"):
                for part in ("", "-save", "-restore"):
                    (self.xtables / (name + part)).symlink_to(shutil.which(f"xtables-{capture.removeprefix('iptables-')}-multi"))
        self.control = self.lan = None
        self.server_process = None
        atexit.register(self.close)
        self.lan = self.host_class(self, "lan", 254)
        self.lan_nameserver = self._nameserver()
        evidence.watch(self.dir, self.probes)

    def _prepare(self, tag):
        require()
        skip_without(*self.needed, *([self.capture.replace("-", "_")] if self.capture in BACKENDS else []))
        sweep_stale()
        if tag:
            sweep(rf"wt-{re.escape(tag)}-.*")

    def _nameserver(self):
        return self.lan.start("nameserver", PYTHON, "-u", MOCKS / "nameserver.py", NAMESERVER, self.dir / "names")

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if kind and not evidence.Evidence.current:
            self.dump()
        self.close()

    def __getitem__(self, name):
        return self.hosts[name]

    def host(self, name):
        if self.lan_nameserver and not self.hosts:  # the first one that may ask
            wait_until("the nameserver listens", lambda: self.lan.listens(53))
        self.number += 1
        self.hosts[name] = self.host_class(self, name, 9 + self.number)
        return self.hosts[name]

    # ---- the control plane ----

    def server(self, name="control", *flags):
        self.control = self.hosts.get(name) or self.host(name)
        done = self.control.weft("server", "init", *self.control.join_flags, "--advertise", f"{self.control.ip4}:{self.port}", *flags)
        if done.returncode:
            raise Failed(f"weft server init: {done.stdout}{done.stderr}")
        self.first_output = done.stdout
        self.start_server()
        return self.control

    def start_server(self, env=None):
        c = self.control
        self.server_process = c.start("server", *c.as_service, binary(), "server", "run", env=env)

        def probe():
            if not self.server_process.alive():
                raise Failed(f"the server ended with {self.server_process.popen.returncode}")
            return ask(c.socket, "GET", "/readyz")[0] == 200
        wait_until("the server is ready", probe)

    def api(self, method, target, body=None, headers=None):
        """(status, decoded answer)."""
        if isinstance(body, (dict, list)):
            body = json.dumps(body)
        status, text = ask(self.control.socket, method, target, body, headers)
        return status, json.loads(text) if text[:1] in ("{", "[") else text

    def token(self, **limits):
        status, answer = self.api("POST", "/v1/tokens", {k: str(v) for k, v in limits.items()})
        if status != 201:
            raise Failed(f"token: {status} {answer}")
        return answer["token"]

    def apply_raw(self, text, name="test.yaml"):
        """weft apply -f FILE as a person runs it: CompletedProcess."""
        path = self.control.dir / name
        path.write_text(text)
        return self.control.weft("apply", "-f", name)

    def apply(self, text, sync=True):
        """Apply documents (a text, or the path of a file) and wait until every agent has them."""
        if isinstance(text, pathlib.Path):
            done = self.control.weft("apply", "-f", str(text))
        else:
            done = self.apply_raw(text)
        if done.returncode:
            raise Failed(f"weft apply: exit {done.returncode}: {done.stdout}{done.stderr}")
        if sync:
            self.wait_synced()
        return done

    def delete(self, kind, name, ns="default", sync=True):
        status, answer = self.api("DELETE", f"/v1/namespaces/{ns}/{kind}/{name}")
        if status not in (200, 404):
            raise Failed(f"delete {kind} {name}: {status} {answer}")
        if sync:
            self.wait_synced()

    def clear(self):
        """Delete every document, for the next test."""
        for kind in ("virtualservice", "gateway", "destinationrule", "serviceentry", "workloadentry", "peerauthentication", "sidecar",
                     "authorizationpolicy", "requestauthentication", "ratelimit", "telemetry", "trafficextension", "wasmplugin",
                     "proxyconfig", "credential", "meshconfig"):
            if lacks_modules() and kind in ("trafficextension", "wasmplugin"):
                continue
            for o in self.api("GET", f"/v1/{kind}")[1]["items"]:
                self.delete(kind, o["metadata"]["name"], o["metadata"]["namespace"], sync=False)
        self.wait_synced()

    def revision(self):
        return self.api("GET", "/v1/status")[1]["revision"]

    def agents(self):
        return [h for h in self.hosts.values() if h.agent and h.agent.alive()]

    def wait_synced(self, seconds=PATIENCE):
        """Until every agent that runs serves the server's revision. One that sees nothing new is not told of it: the server knows."""
        want = self.revision()
        waiting = {h.status()["id"]: h.name for h in self.agents()}

        def settled():
            hosts = self.api("GET", "/v1/status")[1]["hosts"]
            for x in hosts:
                if x.get("inSync") and x["revision"] >= want:
                    waiting.pop(x["id"], None)
            return not waiting
        try:
            wait_until(f"all agents serve revision {want}", settled, seconds)
        except Failed as e:
            raise Failed(f"{e}; not so {', '.join(sorted(waiting.values()))}") from None

    def wait_service(self, client, url, seconds=PATIENCE, good=lambda a: a.status == 200):
        """Until `client` gets an answer there."""
        last = [None]

        def probe():
            last[0] = client.http(url)
            return last[0] if good(last[0]) else None
        try:
            return wait_until(f"{client.name} reaches {url}", probe, seconds)
        except Failed as e:
            raise Failed(f"{e}; the last answer was {last[0]}") from None

    def wait_apps(self, client, url, *names):
        """Until `client` gets answers from all of these there, by their names, and no other answers."""
        def seen():
            return {a.json()["app"] if a.status == 200 else a.status for a in client.many(url, 20, threads=1)}
        wait_until(f"{client.name} reaches {', '.join(names)} at {url}", lambda: seen() == set(names))

    # ---- the end ----

    def probes(self) -> evidence.Probes:
        return {f"{h.name}/{file}": probe for h in [*self.hosts.values(), self.lan] for file, probe in h.probes().items()}

    def dump(self, out=sys.stderr, lines=40):
        """What the processes said last; for a failure."""
        for h in [self.lan, *self.hosts.values()]:
            for log in sorted(h.dir.glob("*.log")):
                text = log.read_text(errors="replace").splitlines()[-lines:]
                if text:
                    print(f"---- {h.name}/{log.name}", *text, sep="\n", file=out)

    def close(self, force=False):
        if self.keep and not force:
            return
        atexit.unregister(self.close)
        evidence.unwatch(self.dir)
        everyone = [p for h in [*self.hosts.values(), self.lan] if h for p in h.processes]
        for p in everyone:
            if p.alive():
                p.popen.send_signal(p.end)
        end = time.monotonic() + 3
        for p in everyone:
            try:
                p.popen.wait(max(0.05, end - time.monotonic()))
            except subprocess.TimeoutExpired:
                p.popen.kill()
                p.popen.wait(PATIENCE)
            p.stop()
        ip("-force", "-batch", "-", text="".join(f"netns del {name}\n" for name in self.namespaces), check=False)
        for name in self.namespaces:
            shutil.rmtree(NETNS_ETC / name, ignore_errors=True)
        self.namespaces = []
        while self.cleanups:
            self.cleanups.pop()()
        refusals.read_logs(self.dir.glob("*/*.log"))
        evidence.remove(self.dir)
        try:
            NETNS_ETC.rmdir()  # only when nobody else uses it
        except OSError:
            pass


def _ended(number, _frame):
    sys.exit(128 + number)


signal.signal(signal.SIGTERM, _ended)  # so that atexit runs
