"""Three servers and three members of etcd suffer seeded outages while clients write, read, join and eject, and agents
carry requests. Afterwards the clients' history must obey the rules of history_rules.py, and all must agree.
That includes a fourth server that joins at the end, and no request between agents may have failed.

WEFT_SEED repeats the outages and the clients' choices, but not their timing. HISTORY_SECONDS sets the length of the
short run.
"""

import collections
import contextlib
import itertools
import math
import os
import random
import subprocess
import time
from unittest import mock

import half_failures
import pytest
import releases
import sweeps
from cluster import Cluster
from conftest import APP
from etcd import Etcd, Relay
from history import BATCH, OK, UNKNOWN, Clients
from history_rules import Copy, Truth, violations
from mesh import ROOT, Failed, Mesh, wait_until
from outages import RECOVERY, SINGLE, Outages, one_pass, plan
from servers import Servers

long = pytest.mark.takes_long
LIVENESS = 15  # seconds
# It lasts longer than the 100 s after which the hosts of a silent server become the last resort. The server loses the
# role of writer, and is silent to the next one, to the third server and to its agents.
LASTING = "writer: wrong MTU"
SEED = int(os.environ.get("WEFT_SEED", random.SystemRandom().randrange(1 << 32)))


class Trial:
    def __init__(self, mesh, version=None, has_own_etcd=False, old=None):
        """With `old`, the program of an earlier release, one server and a further agent run that."""
        self.mesh, self.relays, self.old = mesh, [], old
        if has_own_etcd:
            self.servers = Cluster(mesh, 3, version)
        else:
            self._start_on_operators_etcd(version)
        self._start_agents()
        self.found, self.recoveries = [], {}

    def _start_on_operators_etcd(self, version):
        mesh, old = self.mesh, self.old
        etcd = Etcd(mesh, 3, etcd=version)
        self.relays = [Relay(m) for m in etcd.members]
        etcd.endpoints = ",".join(r.url for r in self.relays)
        with mock.patch.dict(os.environ, {"WEFT_BIN": old} if old else {}):
            self.servers = Servers(mesh, etcd=etcd)
        self.servers[2].program = old
        for server in self.servers.all[:2] if old else []:
            server.stop()
            server.start().use()

    def _start_agents(self):
        self.agents = [self._agent(f"a{n}", server) for n, server in enumerate(self.servers)]
        if self.old:
            self.agents.append(self._agent("old", None))
        for caller, called in itertools.permutations(self.agents, 2):
            self.mesh.wait_service(caller, f"http://{called.name}:8080/")

    def _agent(self, name, server):
        host = self.mesh.host(name).service(name, 8080, protocol="http").app(name, 8080, APP, NAME=name).settings()
        if server:
            return self.servers.pin(host.join(start=False), server)
        done = host.run(self.old, "join", "--name", name, self.mesh.token())
        assert done.returncode == 0, done.stderr
        host.agent = host.start("agent", self.old, "agent", "run")
        host.wait_ready()
        return host

    @contextlib.contextmanager
    def rule(self, number):
        try:
            yield
        except Failed as e:
            self.found.append((number, str(e)))

    def run(self, rounds, seconds=math.inf, patience=RECOVERY):
        """Returns the violations as (rule, sentence)."""
        clients = Clients(self.servers, SEED, self.agents)
        outages, end = Outages(self.servers, self.relays, clients), time.monotonic() + seconds
        try:
            with self.rule(6):
                clients.wait_for_write(RECOVERY)
                for names, length in itertools.takewhile(lambda _: time.monotonic() < end, rounds):
                    if names[0] in half_failures.ALL:
                        with self.rule(7):
                            self.recoveries[names[0]] = half_failures.play(names[0], self.servers, clients, length)
                            took = self.recoveries[names[0]]
                            print(f"{time.strftime('%T')} {names[0]}: changes succeed after {took:.1f} s")
                        continue
                    outages.play(names, length, patience)
                    print(f"{', '.join(names)} for {length} s: no write for {pause(clients, outages.rounds[-1]):.1f} s")
        finally:
            self.history = clients.stop()
        healed = time.monotonic()
        with self.rule(6):
            self.wait_equal(patience)
        truth = Truth(max(map(Copy, self.servers), key=lambda c: max(seq for _, seq in c.rows.values())), self.history)
        with self.rule(6):
            self.wait_agents(truth, patience)
        self.report(clients, outages, time.monotonic() - healed)
        with self.rule(6):
            if self.recoveries:  # a member that was put back may still be being replaced
                half_failures.wait_repaired(self.servers)
            self.servers.add()  # its copy comes from etcd alone
            self.wait_equal(patience)
        self.check_processes()
        for relay in self.relays:
            relay.close()
        return violations(self.history, truth) + self.found + [(6, text) for text in self.history.failed_requests]

    def wait_equal(self, patience):
        """After one more change, none whose fate was unknown can take effect."""

        def are_equal():
            for server in self.servers:
                server.get("/readyz")
            first, *others = map(Copy, self.servers)
            for server, copy in zip(self.servers.all[1:], others):
                if keys := first.differences(copy):
                    raise Failed(f"s1 and {server.name} differ in {keys[:5]}")
            return True

        wait_until(
            "a change after all others", lambda: self.servers[0].api("POST", "/v1/tokens")[0] == 201, patience, 0.2
        )
        wait_until("all copies have the same rows", are_equal, patience, 0.2)

    def wait_agents(self, truth, patience):
        paths = [f"/{value}/" for name, value in truth.final.items() if name != BATCH]
        for host in self.agents:

            def is_current():
                shown = host.page("/config_dump")[1]
                return all(p in shown for p in paths) and self.servers[0].get(f"/v1/hosts/{host.name}").get("inSync")

            wait_until(f"{host.name} is in sync, and has the last policies", is_current, patience, 0.2)

    def check_processes(self):
        for host in self.agents:
            if not host.agent.alive() or "may be behind its hosts" in host.agent.text():
                self.found.append((6, f"the agent of {host.name} has ended, or has met a server with another history"))
        for server in self.servers:
            if code := server.process.stop():
                self.found.append((6, f"{server.name} ended with {code}"))
            done = server.weft("server", "check")
            if done.returncode:
                self.found.append((6, f"weft server check on {server.name}: {done.stdout}{done.stderr}"))

    def report(self, clients, outages, seconds_to_agree):
        counts = collections.Counter((c.kind, c.outcome) for c in self.history.calls)
        print(*(f"{kind} {outcome}: {n}" for (kind, outcome), n in sorted(counts.items())), sep=", ")
        pauses = [(pause(clients, r), r[0][0]) for r in outages.rounds if len(r[0]) == 1 and r[0][0] in SINGLE]
        self.figure = (
            f"seed {SEED}: {len(outages.rounds)} outages, {counts['apply', OK]} changes acknowledged and "
            f"{counts['apply', UNKNOWN]} unknown, {self.history.requests} requests between agents; "
            "longest pause of writes after one failure %.1f s (%s); " % max(pauses, default=(0, "none"))
            + f"all agreed {seconds_to_agree:.1f} s after the end"
        )


def pause(clients, outage):
    """The longest time in a round without an acknowledged change."""
    _, start, end = outage
    times = [start, *sorted(c.end for c in clients.history.of("apply", OK) if start < c.end < end)]
    return max(b - a for a, b in itertools.pairwise(times))


@pytest.fixture
def mesh():
    with Mesh() as m:
        yield m


def describe(found):
    counts = collections.Counter(rule for rule, _ in found)
    some = [f"rule {n}: {text}" for n in sorted(counts) for text in [t for rule, t in found if rule == n][:5]]
    return "\n".join([f"WEFT_SEED={SEED}: violations by rule: {dict(counts)}", *some])


def check(trial, found, record_property):
    record_property("figure", trial.figure)
    assert not found, describe(found)
    history = trial.history
    assert all(history.of(kind, OK) for kind in ("apply", "read", "join")) and history.requests
    assert any(events for _, events in history.watches) and all(len(s) > 1 for s in history.agents.values())


def test_a_history_obeys_the_rules(mesh, record_property):
    trial = Trial(mesh)
    check(trial, trial.run(plan(SEED), int(os.environ.get("HISTORY_SECONDS", 60))), record_property)


@long
def test_a_history_with_a_server_and_an_agent_of_the_last_release_obeys_the_rules(mesh, record_property):
    trial = Trial(mesh, old=releases.program_of(releases.LAST))
    check(trial, trial.run(plan(SEED), 60), record_property)


@long
@pytest.mark.parametrize("part, version", [(0, "etcd"), (1, "trixie")], ids=["installed", "trixie"])
def test_a_history_of_every_outage_obeys_the_rules(mesh, part, version, record_property):
    """The seed decides which outage meets which version of etcd."""
    trial = Trial(mesh, version)
    rounds = sweeps.some(one_pass(random.Random(SEED))[part::2], 6, "outages")
    check(trial, trial.run(rounds), record_property)


@long
@pytest.mark.parametrize("has_own_etcd", [False, True], ids=["operators", "own"])
def test_with_one_machine_half_failed_changes_succeed(mesh, has_own_etcd, record_property):
    trial = Trial(mesh, has_own_etcd=has_own_etcd)
    failures = half_failures.WITH_OWN_ETCD if has_own_etcd else half_failures.WITH_OPERATORS_ETCD
    found = trial.run([([name], 110 if name == LASTING else 0) for name in sweeps.some(failures, 3, "half failures")])
    record_property("figure", ", ".join(f"{name}: {took:.1f} s" for name, took in trial.recoveries.items()))
    found += [(7, f"{name}: a change took {took:.1f} s") for name, took in trial.recoveries.items() if took > LIVENESS]
    check(trial, found, record_property)


@long
@pytest.mark.parametrize(
    "safeguard, outage, rule",
    [
        ("GUARD", "request held", 6),
        ("BARRIER", "follower: cut from etcd", 2),
        ("UNKNOWN", "answer dropped", 1),
        ("COUNT", "compaction at a delete", 6),
    ],
)
def test_the_rules_are_broken_without_a_safeguard(safeguard, outage, rule, monkeypatch):
    program = ROOT / "build" / "release" / f"weft-OMIT_{safeguard}"
    subprocess.run([os.environ.get("MAKE", "make"), program.relative_to(ROOT)], cwd=ROOT, check=True)
    monkeypatch.setenv("WEFT_BIN", str(program))
    with Mesh() as m:
        found = Trial(m).run([([outage], 3)], patience=15)
    assert rule in dict(found), describe(found)
