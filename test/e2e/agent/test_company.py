"""A small company (test/harness/company) goes through random operations, and then also faults, under steady calls.

No forbidden call arrives, and no allowed call fails without an excuse. A change is in force when its command returns.
No command fails, and no daemon ends by itself. At the end, status is OK, and no proxy's state depends on its history.

WEFT_SEED repeats the order of operations and of faults, but not their timing. COMPANY_MINUTES (12, or 3 with a
SWEEP_SEED) is the time for operations, and COMPANY_CALL_RATE multiplies the about 80 calls a second. With agents alone,
COMPANY_SERVERS is 3 on etcd or 1 on SQLite. With a third of the hosts on Envoy, the test runs once with each.
The evidence of a failure has the output of weft's commands in commands.txt.
"""

import os
import random

import pytest
import sweeps
from company.envoys import SiteWithEnvoys
from company.hosts import Company
from company.probes import call
from company.trial import Trial
from company.verdict import Excuse, Result, Scope, Verdict

pytestmark = pytest.mark.takes_long
SEED = int(os.environ.get("WEFT_SEED", random.SystemRandom().randrange(1 << 32)))
MINUTES = float(os.environ.get("COMPANY_MINUTES", sweeps.size(3, 12)))
SERVERS = int(os.environ.get("COMPANY_SERVERS", 3))
CALL_RATE = float(os.environ.get("COMPANY_CALL_RATE", 1))


@pytest.fixture
def site(monkeypatch):
    monkeypatch.setenv("ASAN_OPTIONS", os.environ["ASAN_OPTIONS"] + ":detect_leaks=1:quarantine_size_mb=32")
    with SiteWithEnvoys() as m:
        yield m


@pytest.mark.parametrize(
    "servers, has_envoys", [(SERVERS, False), (1, True), (3, True)], ids=["agents", "envoy-1-server", "envoy-3-servers"]
)
def test_operations_and_faults_cost_only_what_they_must(site, servers, has_envoys, record_property):
    print(f"WEFT_SEED={SEED}")
    trial = Trial(Company(site, SEED, servers, has_envoys))
    violations = trial.run(60 * MINUTES, CALL_RATE)
    record_property("figure", f"seed {SEED}: " + ", ".join(f"{count} {what}" for what, count in trial.counts.items()))
    assert not violations, "\n".join([f"WEFT_SEED={SEED}: {len(violations)} violations", *violations[:20]])


@pytest.mark.parametrize(
    "result, scopes",
    [
        (Result(call("db", "tcp"), 11, 12, "reset"), {Scope.INSTANCES}),
        (Result(call("db", "tcp"), 8, 9, "reset"), set()),
        (Result(call("db", "tcp"), 21, 22, "reset"), set()),
        (Result(call("db", "tcp", "long"), 11, 12, "reset", app="a1"), {Scope.INSTANCES, Scope.CONNECTIONS}),
        (Result(call("db", "tcp", "long"), 11, 12, "reset", app="a2"), set()),
        (Result(call("orders", "grpc", "long"), 11, 12, "reset", app="a1"), set()),
        (Result(call("solo-added", "http1"), 11, 12, "503"), {Scope.INSTANCES, Scope.ONLY_INSTANCES}),
        (Result(call("solo-added", "http1"), 11, 12, "another identity", is_wrong=True), set()),
        (Result(call("stock", "http1", through=("a1",)), 11, 12, "503"), {Scope.OUTBOUND}),
        (Result(call("web", "http1", through=("a1",)), 11, 12, "503"), set()),
        (Result(call("db", "tcp", expect="forbidden"), 11, 12), set()),
        (Result(call("db", "tcp", expect="guest-db"), 11, 12), set()),
    ],
)
def test_an_excuse_covers_only_its_scope(result, scopes):
    verdict = Verdict()
    verdict.set_switch("guest-db", False, 5)
    for scope in Scope:
        verdict.excuses = [Excuse(scope, "a1", ["db", "solo-added", "stock"], since=10, until=20)]
        assert (verdict.violation(result) is None) == (scope in scopes), scope


@pytest.mark.parametrize(
    "kind, app, opened, ended, is_excused",
    [
        ("tcp", "e1", 5, 41, True),
        ("tcp", "a1", 5, 41, False),
        ("tcp", "e1", 5, 39, False),
        ("tcp", "e1", 13, 70, False),
        ("websocket", "e1", 5, 31, True),
        ("websocket", "e1", 5, 29, False),
    ],
)
def test_envoy_may_close_only_the_connections_of_a_replaced_listener(kind, app, opened, ended, is_excused):
    verdict = Verdict()
    verdict.new_listeners = [(10, 12)]
    probe = call("db" if kind == "tcp" else "web", kind, "long")
    result = Result(probe, ended - 1, ended, "reset", opened=opened, app=app)
    assert (verdict.violation(result) is None) == is_excused
