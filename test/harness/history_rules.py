"""The rules that a history of several servers must obey. The audit log gives the order of the changes, so nothing has
to be searched for. Each rule yields a sentence for each violation, and none depends on how long anything took.
"""

import bisect
import collections
import contextlib
import hashlib
import itertools
import json
import sqlite3

from history import BATCH, OK, POLICIES, REFUSED


class Copy:
    """The rows of one server at one moment, read without weft."""

    def __init__(self, server):
        with contextlib.closing(sqlite3.connect(f"file:{server.host.state}/weft.db?mode=ro", uri=True)) as db:
            self.rows = {key: (value, seq) for key, value, seq in db.execute("SELECT key, value, mod_seq FROM keys")}

    def below(self, prefix):
        """Decoded, by the rest of the key and in its order."""
        return {k.removeprefix(prefix): json.loads(self.rows[k][0]) for k in sorted(self.rows) if k.startswith(prefix)}

    def differences(self, other):
        return sorted({key for key, _ in self.rows.items() ^ other.rows.items()})


class Truth:
    """What happened, according to a copy."""

    def __init__(self, copy, history):
        self.copy, self.audit = copy, list(copy.below("/audit/").values())
        self.changes = [(r["revision"], r["message"]) for r in self.audit if r["action"] == "apply"]
        self.revisions_of = collections.defaultdict(list)
        names = {c["value"]: c["name"] for c in history.of("apply")}
        self.contents, self.events = {0: {}}, []
        now = {}
        for revision, value in self.changes:
            name = names.get(value, "a document that nobody sent")
            self.revisions_of[value].append(revision)
            now = self.contents[revision] = {**now, name: value}
            if name != BATCH:
                self.events.append((revision, name, value))
        self.final = now


def fates(history, truth):
    """1. What was acknowledged happened once, what was refused never, and what is unknown at most once."""
    for c in history.of("apply"):
        found = truth.revisions_of.get(c["value"], [])
        if found != [c["revision"]] if c.outcome == OK else len(found) > (c.outcome != REFUSED):
            yield f"the history has revisions {found} for {c}"
    for name in truth.final.keys() - {BATCH, *POLICIES}:
        yield f"the history has {name}"
    tokens = collections.Counter(t["expires_ms"] - t["created_ms"] for t in truth.copy.below("/token/").values())
    for c in history.of("token"):
        if not (c.outcome == OK) <= tokens[c["ttl"] * 1000] <= (c.outcome != REFUSED):
            yield f"there are {tokens[c['ttl'] * 1000]} tokens for {c}"
    hosts = truth.copy.below("/reg/host/")
    yield from (f"no row is left of {c}" for c in history.of("join", OK) if c["host"] not in hosts)
    ejections = truth.copy.below("/eject/")
    for c in history.of("eject"):
        if c.outcome == (REFUSED if c["owner"] in ejections else OK):
            yield f"the ejections contradict {c}"


def order(history, truth):
    """2. A call sees every call that ended before it began, unless it warns. A read shows exactly its revision."""
    calls = sorted(history.of("apply", OK) + history.of("read", OK), key=lambda c: c.end)
    ends = [c.end for c in calls]
    newest = list(itertools.accumulate(calls, lambda a, b: b if b["revision"] > a["revision"] else a))
    for c in calls:
        before = bisect.bisect_left(ends, c.start)
        least = newest[before - 1]["revision"] + (c.kind == "apply") if before else 0
        if c["revision"] < least and not c.facts.get("warned"):
            yield f"{c} is behind {newest[before - 1]}"
    for c in history.of("read", OK):
        contents = truth.contents.get(c["revision"])
        if contents is None or c["contents"] != {n: v for n, v in contents.items() if n in c["names"]}:
            yield f"the revision has {contents}, unlike {c}"


def numbers(history, truth):
    """3. A change that expects revision N is N + 1. Revisions and audit rows have no gap, and the chain verifies."""
    for c in history.of("apply"):
        if c["expected"] is not None and set(truth.revisions_of.get(c["value"], [])) - {c["expected"] + 1}:
            yield f"the history has revisions {truth.revisions_of[c['value']]} for {c}"
    head = json.loads(truth.copy.rows["/head"][0])["revision"]
    if [revision for revision, _ in truth.changes] != list(range(1, head + 1)):
        yield f"the audit log does not have the revisions 1 to {head}, each once"
    kept = [(r["revision"], r["message"]) for r in truth.copy.below("/rev/").values()]
    if kept != truth.changes[-len(kept) :]:
        yield "the revisions that are kept are not the last ones of the audit log"
    previous = "0" * 64
    for n, (key, row) in enumerate(truth.copy.below("/audit/").items(), 1):
        if (row["n"], row["previous"]) != (n, previous):
            yield f"audit row {n} does not continue the chain"
            break
        previous = hashlib.sha256(truth.copy.rows[f"/audit/{key}"][0].encode()).hexdigest()


def owners(history, truth):
    """4. A token, a name, an account and an address have one owner. Each certificate is in the ledger, and none follows
    an ejection."""
    copy, held = truth.copy, collections.defaultdict(set)
    for c in history.of("join", OK):
        held["token", c["token"]].add(c["host"])
        held["name", c["name"]].add(c["host"])
    for host in copy.below("/reg/host/").values():
        held["token", host["token"]].add(host["id"])
        held["name", host["name"]].add(host["id"])
    for c in history.of("claim", OK):
        held["service", c["service"]].add(c["host"])
        held["account", c["account"]].add(c["host"])
    services = {s["name"]: s for s in copy.below("/reg/service/claims/").values()}
    for service in services.values():
        held["service", service["name"]].add(service["owner"])
        held["account", service["account"]].add(service["owner"])
    for name, row in copy.below("/reg/vip/").items():
        for family in ("v4", "v6"):
            held["address", row[family]].add(name)
    yield from (f"the {what} {name} has the owners {sorted(o)}" for (what, name), o in held.items() if len(o) > 1)
    yield from (f"no row is left of {c}" for c in history.of("claim", OK) if c["service"] not in services)

    ledger = copy.below("/certs/")
    serials = {int(c["serial"], 16) for row in ledger.values() for c in row["certificates"]}
    for c in history.of("join", OK) + history.of("renew", OK):
        if c["serial"] not in serials:
            yield f"the ledger lacks the certificate of {c}"
    for key, row in ledger.items():
        ejection = copy.rows.get(f"/eject/{row['host']}")
        if ejection and ejection[1] < copy.rows[f"/certs/{key}"][1]:
            yield f"host {row['host']} got a certificate after its ejection"
    ejected = {c["owner"]: c.end for c in history.of("eject", OK)}
    for c in history.of("renew", OK):
        if c.start > ejected.get(c["owner"], c.start):
            yield f"an ejection came before {c}"


def progress(history, truth):
    """5. No agent goes back. A watch that moves between servers has each event once."""
    for name, states in history.agents.items():
        for earlier, later in itertools.pairwise(states):
            if later[0] < earlier[0] or later[1] < earlier[1]:
                yield f"the revision and seq of {name} went from {earlier} to {later}"
    for first, events in history.watches:
        due = [e for e in truth.events if e[0] > first]
        for got, wanted in zip(events, [*due, None]):
            if got != wanted:
                yield f"a watch from revision {first} had {got} instead of {wanted}"
                break


def violations(history, truth):
    """Of rules 1 to 5, as (rule, sentence). Rule 6 is about the running mesh: see test_histories.py."""
    rules = (fates, order, numbers, owners, progress)
    return [(n, text) for n, rule in enumerate(rules, 1) for text in rule(history, truth)]
