"""The API of a mesh of 200 services with incidents, computed from a model, for `weft console --socket`.

A real mesh of that size would need more processors than a test has.
"""

import collections
import contextlib
import datetime
import http.server
import json
import math
import random
import socketserver
import threading
import time
import urllib.parse

NAMESPACES = "edge shop payments search accounts shipping media billing data platform".split()
WORDS = """api web auth cart catalog orders ledger quotes index cache mailer reports pricing stock events profile
    sessions images export scheduler""".split()
DAY = 86400
Row = collections.namedtuple("Row", "caller service version host instance route status cause rate ms since until")


def stamp(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")


def party(key):
    namespace, name = key.split("/")
    return {"kind": "service", "namespace": namespace, "name": name}


def hosts_of(key):
    return [f"{key.replace('/', '-')}-{i}" for i in (1, 2, 3)]


class Model:
    """Ten edges have failed for 12 minutes, and one failed for 9 minutes, three hours ago.

    A namespace has 20 services.
    """

    def __init__(self, more_namespaces=0):
        chance, self.now = random.Random(1), int(time.time()) // 60 * 60
        namespaces = NAMESPACES + [f"team-{i}" for i in range(more_namespaces)]
        self.services = [f"{ns}/{word}" for ns in namespaces for word in WORDS]
        count = len(self.services)
        pairs = {(i, i + chance.randrange(1, 9 if k else 50)) for i in range(count) for k in range(2)}
        pairs = {(self.services[a], self.services[b]) for a, b in pairs if b < count}
        self.failing = [(f"{ns}/orders", "payments/ledger") for ns in ("edge", "shop", "payments")]
        self.failing += chance.sample(sorted(p for p in pairs if p[1] != "payments/ledger"), 7)
        self.ended = ("shop/web", "search/index")
        self.answers = {}  # by path; whoever changes the model clears them
        self.began, self.ended_at = self.now - 720, (self.now - 11340, self.now - 10800)
        self.revision = {"revision": 41, "time": stamp(self.began - 20), "summary": "DestinationRule payments/ledger"}
        self.rows = []
        for pair in sorted({*pairs, *self.failing, self.ended}):
            rate, ms = chance.uniform(0.5, 12), chance.choice([2, 4, 10, 25, 60])
            for i, instance in enumerate(hosts_of(pair[1])):
                place = (*pair, "v2" if i == 2 else "v1", hosts_of(pair[0])[i], instance, ("read", "write")[i % 2])
                since, until = (self.began, math.inf) if pair in self.failing and i else (0, 0)
                since, until = self.ended_at if pair == self.ended else (since, until)
                cause = "the application refused the connection"
                self.rows += [
                    Row(*place, "200", "", rate, ms, 0, since),
                    Row(*place, "503", cause, rate, 4 * ms, since, until),
                    Row(*place, "200", "", rate, ms, until, math.inf),
                ]

    def period(self, query):
        last = query.get("last", "1h")
        begin = int(query.get("from") or self.now - int(last[:-1]) * {"m": 60, "h": 3600}[last[-1]])
        begin, end = max(begin, self.now - DAY), min(int(query.get("to") or self.now), self.now)
        return begin, end, {"from": stamp(begin), "to": stamp(end), "gaps": [], "silent": []}

    def total(self, rows, begin, end):
        wave = 1 + 0.12 * math.sin(begin / 410) + 0.05 * math.sin(begin / 53) if end - begin <= 60 else 1
        counted = [(r, round(wave * r.rate * max(0, min(end, r.until) - max(begin, r.since)))) for r in rows]
        calls, slowest = sum(n for _, n in counted), max((r.ms for r, n in counted if n), default=0)
        failed = sum(n for r, n in counted if r.status != "200")
        return [calls, failed, 0, 0, calls, 0, slowest / 2, 2 * slowest]

    def counts(self, query):
        begin, end, answer = self.period(query)
        by, groups = [name for name in query.get("by", "").split(",") if name], collections.defaultdict(list)
        filters = [(name, value) for name, value in query.items() if name in Row._fields]
        for r in self.rows:
            if max(begin, r.since) < min(end, r.until) and all(getattr(r, n) == v for n, v in filters):
                groups[tuple(getattr(r, name) for name in by)].append(r)
        totals = sorted(((self.total(g, begin, end), key) for key, g in groups.items()), key=lambda x: -x[0][1])
        step, limit, rows = int(query.get("step", "0s")[:-1]), int(query.get("limit", 1000)), []
        for total, key in totals[:limit]:
            row = dict(zip("calls failed refused clientErrors tries waiting p50Ms p99Ms".split(), total))
            row |= {n: party(v) if n in ("caller", "service") else v for n, v in zip(by, key)} | {"meanMs": total[6]}
            if step:
                row["series"] = [self.total(groups[key], t, min(t + step, end)) for t in range(begin, end, step)]
            rows.append(row)
        revisions = [self.revision] if begin < self.began - 20 < end else []
        return {**answer, "step": step, "omitted": len(totals) - len(rows), "revisions": revisions, "rows": rows}

    def traffic(self, query):
        edges = []
        for row in self.counts({"by": "caller,service", "last": "1m"})["rows"]:
            ends = {"from": row["caller"], "to": row["service"]}
            rate = {"requests": row["calls"] / 60, "failed": row["failed"] / 60, "refused": 0, "plaintext": 0}
            wanted = {"namespace": query.get("namespace"), "name": query.get("service")}
            if any(all(v in (None, p[k]) for k, v in wanted.items()) for p in ends.values()):
                edges.append({**ends, "open": 0, "rate": rate, "hour": rate, "latency": [[row["p99Ms"], 1]]})
        services = [{**party(key), "instances": 3, "serving": 3} for key in self.services]
        return {
            "since": stamp(self.now - 3600),
            "services": services,
            "edges": edges,
            "silent": [],
            "incomplete": False,
        }

    def findings(self, query):
        begin, end, answer = self.period(query)

        def finding(key, since, until):
            (row,) = self.counts({"service": key, "from": since, "to": until})["rows"]
            name = "{name}.{namespace}".format(**party(key))
            text = f"{name}: {row['failed']} of {row['calls']} calls failed"
            return {
                "kind": "failing",
                "severity": "error",
                "active": until == self.now,
                "since": stamp(since),
                "until": stamp(until),
                "service": party(key),
                "text": f"{text}: the application refused the connection",
                "remedy": "weft failures --all",
                **({"change": self.revision} if key == "payments/ledger" else {}),
            }

        found = [(key, self.began, self.now) for key in dict.fromkeys(pair[1] for pair in self.failing)]
        found.append((self.ended[1], *self.ended_at))
        return {**answer, "items": [finding(*f) for f in found if f[1] < end and f[2] > begin]}

    def answer(self, path, query):
        def fqdn(key):
            return "{name}.{namespace}.svc.cluster.local".format(**party(key))

        def endpoints(key):
            workloads = [
                {"name": h, "host": h, "address": f"10.0.0.{i + 1}", "locality": f"eu/{'abc'[i]}"}
                for i, h in enumerate(hosts_of(key))
            ]
            return {"service": f"{party(key)['namespace']}/{fqdn(key)}", "endpoints": {"workloads": workloads}}

        computed = {
            "/v1/traffic": self.traffic,
            "/v1/traffic/counts": self.counts,
            "/v1/traffic/findings": self.findings,
        }
        if path in computed:
            return computed[path](query)
        return {
            "/v1/whoami": {"name": "ann", "role": "admin"},
            "/v1/status": {"trustDomain": "cluster.local", "rootNamespace": "istio-system", "hosts": []},
            "/v1/services": {"items": [{**party(key), "fqdn": fqdn(key)} for key in self.services]},
            "/v1/endpoints": {"items": [endpoints(key) for key in self.services]},
        }.get(path, {"items": []})


class Shop(Model):
    """100 services in four tiers, with about 200 edges. If it is broken, a store fails with all that need it."""

    def __init__(self, namespaces, is_broken=False):
        chance, self.now, self.answers, self.rows = random.Random(2), int(time.time()) // 60 * 60, {}, []
        self.began, self.revision = self.now - 720, {"revision": 1, "time": stamp(self.now - 740), "summary": ""}
        sizes = {"front": 4, "api": 18, "worker": 48, "store": 30}
        tiers = [[f"{namespaces[i % len(namespaces)]}/{t}-{i}" for i in range(n)] for t, n in sizes.items()]
        self.services = [key for tier in tiers for key in tier]
        pairs = {(chance.choice(up), key) for up, down in zip(tiers, tiers[1:]) for key in down for _ in range(2)}
        self.broken = [tiers[-1][0]] if is_broken else []
        for key in self.broken:
            self.broken += sorted(a for a, b in pairs if b == key and a not in self.broken)
        for pair in sorted(pairs):
            for host, instance in zip(hosts_of(pair[0]), chance.sample(hosts_of(pair[1]), 3)):
                place, since = (*pair, "v1", host, instance, ""), self.began if pair[1] in self.broken else math.inf
                self.rows += [Row(*place, "200", "", 2, 10, 0, since), Row(*place, "500", "", 2, 10, since, math.inf)]

    def counts(self, query):
        """store-1 is a database, whose connections have become short and small since the incident began."""
        answer, is_late = super().counts(query), self.period(query)[1] > self.began
        for row in answer["rows"]:
            if row.get("service", {}).get("name") == "store-1":
                each = {"connections": 1, "connectionMs": 3 if is_late else 200, "bytesReceived": 41}
                row |= {k: n * row["calls"] for k, n in (each | {"bytesSent": 98 if is_late else 4000}).items()}
        return answer

    def traffic(self, query):
        answer = super().traffic(query)
        return answer | {"edges": [edge | {"tcp": edge["to"]["name"] == "store-1"} for edge in answer["edges"]]}

    def findings(self, query):
        callers = [key for key in self.broken[1:] if not key.split("/")[1].startswith("front")]
        common = {"kind": "failing", "severity": "error", "active": True, "since": stamp(self.began)}
        items = [
            common
            | {"id": i, "until": stamp(self.now), "service": party(key), "remedy": "weft failures --all"}
            | {"text": "{name}.{namespace}: all calls failed".format(**party(key))}
            | ({"causedBy": 0} if i else {"victims": [party(victim) for victim in callers]})
            for i, key in enumerate(self.broken[:1] + callers)
        ]
        return {**self.period(query)[2], "items": items}


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.path not in self.server.answers:
            url = urllib.parse.urlsplit(self.path)
            self.server.answers[self.path] = self.server.model.answer(url.path, dict(urllib.parse.parse_qsl(url.query)))
        text = json.dumps(self.server.answers[self.path]).encode()
        head = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n" % len(text)
        with contextlib.suppress(BrokenPipeError):
            self.wfile.write(head + text)

    do_GET = do_POST = answer


@contextlib.contextmanager
def generated_api(path, served):
    """Serves a model at a Unix socket."""

    class Server(socketserver.ThreadingUnixStreamServer):
        request_queue_size, daemon_threads, model = 64, True, served
        answers = model.answers

    with Server(str(path), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server.model
        finally:
            server.shutdown()
