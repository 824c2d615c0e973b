"""Programs that work together move into the mesh, host by host and unchanged, and their callers notice nothing.

A few of them here; with CHECK_LONG, everything of programs.py, on thirteen hosts.
"""

import json
import subprocess
import time

import pytest
import sweeps
from conftest import IS_LONG
from machine import Site
from mesh import APPS, PATIENCE, ROOT, Process, wait_until
from programs import ALL, FEW, HOSTS, files, write

PROGRAMS = ALL if IS_LONG else FEW
PLACES = {} if IS_LONG else {"app": "pg2", "rd1": "pg1", "rd2": "pg2", "mail": "web"}  # several on one machine
MACHINES = [h for h in HOSTS if h not in PLACES and (IS_LONG or h not in ("my1", "my2", "cache", "mq"))]
REQUESTS = sweeps.size(3, 20) if IS_LONG else 3  # of each case, after each change
PAUSE = sweeps.size(0.3, 0.1) if IS_LONG else 0.1  # seconds between them, unless the case has its own
WAITED = 5000  # milliseconds: what a proxy waits for first bytes that do not come
STRICT = (ROOT / "docs/examples/strict.yaml").read_text()


class Load:
    """Requests of all programs' clients, from one machine."""

    def __init__(self, machine, cases):
        write(machine, "/root/load.py", (APPS / "load.py").read_text())
        write(machine, "/root/cases.json", json.dumps([{"every": PAUSE, **case} for case in cases]))
        self.process = Process(
            machine,
            "load",
            ["/usr/bin/python3", "-u", "/root/load.py", "/root/cases.json"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            within=["nsenter", f"--target={machine.leader}", "--all", "--root", "--wd"],
        )

    def order(self, word):
        p = self.process.popen
        p.stdin.write(f"{word}\n".encode())
        p.stdin.flush()
        return json.loads(p.stdout.readline())

    def faults(self, count=REQUESTS, but=""):
        """What went wrong since the last look, and does in so many more requests of each case. Those whose names begin
        with `but` may fail."""
        seen = self.order("look")
        more = dict.fromkeys(seen, 0)
        end = time.monotonic() + PATIENCE + count
        while min(more.values()) < count and time.monotonic() < end:
            time.sleep(0.1)  # the load goes on
            for name, c in self.order("look").items():
                more[name] += c["good"] + len(c["bad"])
                seen[name] = {
                    "good": seen[name]["good"] + c["good"],
                    "bad": seen[name]["bad"] + c["bad"],
                    "slowest_ms": max(seen[name]["slowest_ms"], c["slowest_ms"]),
                }
        found = []
        for name, c in seen.items():
            if c["bad"]:
                found.append(f"{name}: {len(c['bad'])} of {c['good'] + len(c['bad'])} failed, {c['bad'][0][1]}")
            elif c["slowest_ms"] >= WAITED:
                found.append(f"{name}: a request took {c['slowest_ms']} ms")
            elif more[name] < count:
                found.append(f"{name}: {more[name]} requests in {PATIENCE + count} s")
        return [f for f in found if not but or not f.startswith(but)]

    def stop(self):
        self.order("stop")
        self.process.stop()


class Town(Site):
    def __init__(self, which):
        super().__init__(files(which, PROGRAMS))
        self.places = PLACES
        self.host_list(*MACHINES)
        self.programs = [c(self) for c in PROGRAMS]
        for p in self.programs:
            p.set_up()

    def start_load(self):
        """Once everything answers."""
        load = Load(self["shop"], [c for p in self.programs for c in p.load()])
        wait_until("all programs answer", lambda: not load.faults(1), 4 * PATIENCE)
        return load

    def check(self):
        for p in self.programs:
            p.check()

    def failed_units(self):
        return {h.name: h.must("systemctl", "--failed", "--plain", "--no-legend").split() for h in self.hosts.values()}

    def join_host(self, name):
        for p in self.programs:
            for role, services in p.services.items():
                for service, (port, protocol) in services.items() if PLACES.get(role, role) == name else ():
                    self[name].service(service, port, **({"protocol": protocol} if protocol else {}))
        self[name].join()


@pytest.mark.also_long
@pytest.mark.parametrize("which", ["all" if IS_LONG else "few"])
def test_programs_join_without_a_failed_call(which):
    with Town(which) as town:
        load = town.start_load()
        town.check()
        assert load.faults() == [], "without the mesh"
        before = town.failed_units()

        town.server("control")
        for name in MACHINES:
            town.join_host(name)
            assert load.faults() == [], f"{name} joined"
        town.check()

        # Connections from before are still plaintext, and are reported. Their programs restart, a pool at a time.
        assert town.control.weft("secure", "--check").returncode == 1
        for p in town.programs:
            p.renew()
        load.order("renew")
        wait_until("all programs answer", lambda: not load.faults(1), 4 * PATIENCE)
        wait_until("no plaintext connection is left", lambda: town.control.must("weft", "secure", "--check"))
        town.apply(STRICT)
        assert load.faults() == [], "STRICT"
        town.check()

        for p in town.programs:
            p.fail_over()
        assert load.faults(but="redis") == [], "another master of Redis"

        for name in sweeps.some(MACHINES, 4, "restarts") if IS_LONG else MACHINES:
            town[name].must("systemctl", "restart", "weft-agent")
            assert load.faults() == [], f"the agent of {name} was restarted"
        town.check()

        load.stop()
        town.control.must("systemctl", "disable", "--now", "weft-server")
        for h in town.hosts.values():
            h.reboot()
        for h in town.hosts.values():
            h.wait_booted()
        load = town.start_load()
        town.check()
        assert load.faults() == [], "all hosts started again, without the server"
        assert town.failed_units() == before, "units that did not start again"
