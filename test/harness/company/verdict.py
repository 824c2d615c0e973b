"""Decides whether the result of a call is a violation. Times are seconds since the epoch.

A switch is an access that operations turn on and off. An excuse names the calls that an operation or a fault may cost.
Changes of documents, edits of services.d, restarts of servers, faults of servers and full disks have no excuse.
"""

import collections
import contextlib
import dataclasses
import enum
import math
import time
from collections.abc import Collection, Iterator

from .layout import ENVOYS, HOSTS_OF
from .probes import Probe

RESTARTS_KEPT = 8  # docs/guides/upgrade.md: a replaced agent closes its connections after so many more restarts
# Envoy closes the connections of a replaced listener after its drain time. 1.40 closes those of HTTP in the last third
# of it. Source: Envoy's release notes, on envoy.reloadable_features.use_connection_event_drain.
ENVOY_DRAIN_SECONDS = 30
ENVOY_HTTP_DRAIN_SECONDS = 20
ENVOY_ACCESS_SECONDS = 45  # docs/guides/envoy.md: for which a stream may outlast its permission
LISTENER_KINDS = ("TrafficExtension", "Telemetry", "MeshConfig")  # the same: a change of these replaces a listener
ALL_SERVICES = (*HOSTS_OF, "")  # the last is for calls that need no instance
RESET_SECONDS = 1  # for a reset to reach the caller


@dataclasses.dataclass
class Result:
    probe: Probe
    began: float  # on a long connection: of the last echo
    ended: float
    error: str = ""
    is_wrong: bool = False  # the answer was that of another call, or a filter or the identity was missing
    opened: float = math.inf  # of a long connection
    app: str = ""  # the host at the other end of a long connection, once it has answered


class Scope(enum.Enum):
    CONNECTIONS = "long connections to the host"
    ONLY_INSTANCES = "calls to services that no other host has"
    INSTANCES = "calls that may have gone to the host"
    OUTBOUND = "calls that the host's agent passes on"


@dataclasses.dataclass
class Excuse:
    scope: Scope
    host: str
    services: Collection[str]
    since: float
    until: float = math.inf

    def covers(self, r: Result) -> bool:
        if r.ended < self.since or r.began > self.until:
            return False
        if r.probe.service not in self.services:
            return False
        if self.scope is Scope.OUTBOUND:
            return self.host in r.probe.through
        hosts = HOSTS_OF.get(r.probe.service, ())
        if self.scope is Scope.ONLY_INSTANCES:
            return hosts == (self.host,)
        if self.scope is Scope.INSTANCES and not r.app:
            return self.host in hosts
        return r.app == self.host


class Verdict:
    def __init__(self) -> None:
        self.excuses: list[Excuse] = []
        self.switches: dict[str, list[tuple[float, bool | None]]] = collections.defaultdict(list)
        self.restarts: dict[str, list[tuple[float, float]]] = collections.defaultdict(list)  # (began, ended)
        self.new_listeners: list[tuple[float, float]] = []  # (began, ended) of changes that replace those of Envoys
        self.excused: list[Result] = []

    @contextlib.contextmanager
    def excusing(
        self, scope: Scope, host: str, services: Collection[str] = ALL_SERVICES, grace: float = 0
    ) -> Iterator[None]:
        """Calls that overlap the block, or the `grace` seconds after it, may fail."""
        excuse = Excuse(scope, host, services, time.time())
        self.excuses.append(excuse)
        try:
            yield
        finally:
            excuse.until = time.time() + grace

    def closing(self, host: str, services: Collection[str]) -> contextlib.AbstractContextManager[None]:
        """The block may close long connections. Every other call must succeed."""
        return self.excusing(Scope.CONNECTIONS, host, services, RESET_SECONDS)

    @contextlib.contextmanager
    def replacing_listeners(self, is_delayed: bool) -> Iterator[None]:
        began = time.time()
        try:
            yield
        finally:
            self.add_new_listeners(began, is_delayed)

    def add_new_listeners(self, began: float, is_delayed: bool) -> None:
        self.new_listeners.append((began, math.inf if is_delayed else time.time() + RESET_SECONDS))

    def set_switch(self, name: str, state: bool | None, at: float) -> None:
        """None: it is being changed."""
        moves = self.switches[name]
        if not moves or moves[-1][1] != state:
            moves.append((at, state))

    def must_succeed(self, r: Result) -> bool | None:
        """None if either result is right."""
        if r.probe.expect in ("allowed", "forbidden"):
            return r.probe.expect == "allowed"
        moves = self.switches[r.probe.expect]
        if any(r.began <= at <= r.ended + 0.001 for at, _ in moves):  # the witness rounds down
            return None
        return next((state for at, state in reversed(moves) if at < r.began), None)

    def has_outlived_its_agent(self, r: Result) -> bool:
        for host in (r.app, *r.probe.through):
            ends = [ended for began, ended in self.restarts[host] if r.opened < ended and began < r.ended]
            if len(ends) >= RESTARTS_KEPT and r.began < ends[-1] + RESET_SECONDS:
                return True
        return False

    def has_outlived_its_listener(self, r: Result) -> bool:
        if not any(host in ENVOYS for host in (r.app, *r.probe.through)):
            return False
        seconds = ENVOY_DRAIN_SECONDS if r.probe.kind == "tcp" else ENVOY_HTTP_DRAIN_SECONDS
        return any(r.opened < ended and began + seconds <= r.ended for began, ended in self.new_listeners)

    def is_open_at_envoy_since_allowed(self, r: Result) -> bool:
        """Envoy checks a stream only when it opens, and drains its listener later."""
        if r.app not in ENVOYS or r.probe.expect == "forbidden":
            return False
        since = max(r.opened, r.began - ENVOY_ACCESS_SECONDS)
        return r.opened <= r.began and self.must_succeed(dataclasses.replace(r, began=since)) is not False

    def violation(self, r: Result) -> str | None:
        if r.is_wrong:
            return "a call got a wrong answer"
        must_succeed = self.must_succeed(r)
        if must_succeed is False and not r.error and not self.is_open_at_envoy_since_allowed(r):
            return "a forbidden call was served"
        if must_succeed and r.error:
            has_outlived = self.has_outlived_its_agent(r) or self.has_outlived_its_listener(r)
            if not any(excuse.covers(r) for excuse in self.excuses) and not has_outlived:
                return "an allowed call failed"
            self.excused.append(r)
        return None
