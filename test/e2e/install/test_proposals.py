"""Registering a program as `weft service discover` proposes does it no harm.

Two networks have the same hosts, names and addresses, and weft runs in only one of them. In each, `server` runs all
programs of proposals.toml. Their clients call now and then for WATCH_SECONDS: from that host, from a member of
the mesh, and from a host outside it. The results and the programs' logs must be the same in both networks.
"""

import collections
import contextlib
import json
import os
import pathlib
import re
import shutil
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor

import debian
import pytest
import sweeps
from machine import Site, package
from mesh import PATIENCE, Failed, binary, wait_until

pytestmark = pytest.mark.takes_long

PROGRAMS = tomllib.loads(pathlib.Path(__file__).with_name("proposals.toml").read_text())
SECONDS, ROUNDS = int(os.environ.get("WATCH_SECONDS", sweeps.size(120, 600))), 3
CALLERS = {
    "localhost": ("server", "127.0.0.1"),
    "server": ("server", "server.lan.test"),
    "member": ("member", "server.lan.test"),
    "outsider": ("outsider", "server.lan.test"),
}
PUT = 'put() { file=$1; shift; mkdir -p "$(dirname "$file")"; printf "%s\\n" "$@" >>"$file"; }\n'
FILES = "put /srv/files/note 'a note'; touch -d 2020-01-01 /srv/files/note"
ORIGIN = "cd /var/www/html; put note 'a note'; put pool/note_1_all.deb 'a note'; systemctl start nginx"
VARIES = [
    r"(\w{3} )?\w{3} +\d+ \d\d:\d\d:\d\d(\.\d+)?",  # times
    r"(\d+[-/]\w+[-/]\d+[-T: ]+)?\d?\d:\d\d:\d\d([.,]\d+)?",
    r"\[\d+\]|pid \d+",  # process ids
    r"(?<=:|=| )[3-6]\d{4}\b",  # source ports
]


def steady(name, text):
    """The text without what differs between any two runs."""
    for pattern in PROGRAMS[name].get("varies", []) + VARIES:
        text = re.sub(pattern, "_", text)
    return text


class Network(Site):
    def set_up(self):
        self.host_list("server", "member", "outsider")
        for host in self.hosts.values():
            self.script(host, FILES)
        self.script(self["outsider"], ORIGIN)
        for program in PROGRAMS.values():
            self.script(self["server"], program.get("setup", ""))
        self["server"].must("systemctl", "daemon-reload")
        units = [unit for program in PROGRAMS.values() for unit in program["units"].split()]
        self["server"].must("systemctl", "start", *units, seconds=10 * PATIENCE)
        for name, program in PROGRAMS.items():
            wait_until(f"{name} listens", lambda ports=program["ports"]: all(map(self["server"].listens, ports)))
        self.results = collections.defaultdict(list)

    def script(self, host, text):
        host.must("sh", "-ec", PUT + text, env={"ADDRESS": host.ip4, "ORIGIN": f"{self['outsider'].ip4}:80"})

    def move_in(self):
        for name in ("member", "server"):
            shutil.copy(binary(), self[name].path("/usr/bin/weft"))
        self.server("member").join()
        host = self["server"].join()
        self.proposed = json.loads(host.must("weft", "service", "discover", "-o", "json"))["items"]
        host.must("weft service discover >/etc/weft/services.d/all.ini && weft agent reload")
        host.settle()

    def call(self, name):
        script = f'exec 2>&1; cd "$(mktemp -d)"; timeout {PATIENCE} sh -c "$0"; echo "exit $?"'
        for caller, (host, target) in CALLERS.items():
            env = {"HOST": target, "ORIGIN": self["outsider"].ip4}
            text = self[host].must("sh", "-c", script, PROGRAMS[name]["client"], env=env)
            self.results[name, caller].append(steady(name, text))

    def read_logs(self):
        """The lines of each program. They are counted, because the processes of a program log in no fixed order."""
        host = self["server"]
        fields = "--output-fields=SYSLOG_IDENTIFIER,MESSAGE"
        journal = [json.loads(line) for line in host.must("journalctl", "--all", "-o", "json", fields).splitlines()]
        logs = {}
        for name, program in PROGRAMS.items():
            sources = program["logs"].split()
            texts = [str(entry["MESSAGE"]) for entry in journal if entry.get("SYSLOG_IDENTIFIER") in sources]
            files = [file for source in sources if source[0] == "/" for file in host.path("/").glob(source[1:])]
            texts += [file.read_text(errors="replace") for file in files]
            lines, by_chance = steady(name, "\n".join(texts)).splitlines(), program.get("by_chance")
            logs[name] = collections.Counter(
                line for line in lines if not (by_chance and re.fullmatch(by_chance, line))
            )
        return logs


def call_all(networks):
    with ThreadPoolExecutor(6) as pool:
        for call in [pool.submit(network.call, name) for name in PROGRAMS for network in networks]:
            call.result()


def surplus(one, other):
    """The lines that one network has logged more often, both in all and since the move. So what a program logs at its
    start does not count, nor when it flushes its log."""
    now, then = one.read_logs(), other.read_logs()
    return {
        name: (now[name] - then[name]) & ((now[name] - one.earlier[name]) - (then[name] - other.earlier[name]))
        for name in PROGRAMS
    }


def differences(meshed, plain):
    """The results and lines that differ, by program and by caller or "log"."""
    found = {
        key: [result for result, wanted in zip(meshed.results[key], results) if result != wanted]
        for key, results in plain.results.items()
    }
    more, fewer = surplus(meshed, plain), surplus(plain, meshed)
    for name in PROGRAMS:
        found[name, "log"] = [
            f"{sign}{count} {line}"
            for sign, lines in (("+", more), ("-", fewer))
            for line, count in lines[name].items()
        ]
    return found


def surprises(meshed, plain):
    """The differences that are not expected, and the expected ones that are absent."""
    found = []
    for (name, where), texts in differences(meshed, plain).items():
        pattern = PROGRAMS[name].get("differs", {}).get(where)
        if pattern and not texts:
            found.append(f"{name}, {where}: no longer differs")
        others = [text for text in texts if not (pattern and re.search(pattern, text))]
        found += [f"{name}, {where}: {text[:300]!r}" for text in others[:4]]
    return found


def check_control(plain):
    """Each client has worked, and each log is read."""
    for (name, caller), results in plain.results.items():
        if caller not in PROGRAMS[name].get("differs", {}):
            assert all(re.search(PROGRAMS[name]["says"], result) for result in results), (name, caller, results)
    silent = [name for name, lines in plain.read_logs().items() if not lines - plain.earlier[name]]
    assert silent == [name for name in PROGRAMS if PROGRAMS[name].get("is_quiet")]


def test_programs_and_their_clients_notice_nothing(record_property):
    packages = [word for program in PROGRAMS.values() for word in program["packages"].split()]
    root = debian.install("proposed", {*debian.depends(package()), *packages})
    with Network(root) as meshed, Network(root, installs=False) as plain:
        both = (meshed, plain)
        for network in both:
            network.set_up()
        call_all(both)  # a program has finished its start once it has served a client
        for network in both:
            network.earlier = network.read_logs()
        meshed.move_in()
        ports = sorted(port for program in PROGRAMS.values() for port in program["ports"])
        assert sorted(item["port"] for item in meshed.proposed) == ports

        start = time.monotonic()
        for n in range(ROUNDS):
            time.sleep(max(0, start + SECONDS * n / (ROUNDS - 1) - time.monotonic()))
            call_all(both)
        with contextlib.suppress(Failed):  # some programs buffer their logs
            wait_until("the logs are written", lambda: not surprises(*both), every=3)
        if found := surprises(*both):
            pytest.fail("\n".join(found), pytrace=False)
        check_control(plain)
        status = meshed.control.must("weft", "status")
        notes = re.findall(r"^note: .*", status, re.M)
        assert re.match(r"status +OK", status) and len(notes) == 1 and "data connections of FTP" in notes[0], status
        lines = sum((now - plain.earlier[name]).total() for name, now in plain.read_logs().items())
        record_property(
            "figure", f"{len(PROGRAMS)} programs at {len(ports)} ports, {lines} lines logged in {SECONDS} s"
        )
