"""Clients of several servers that note what they asked and what they were told. history_rules.py judges the notes.

    clients = Clients(servers, seed, agents)
    ...                                      # outages.py
    history = clients.stop()

Operators call the servers' sockets, which no partition cuts off. Hosts call the TLS ports from another namespace.
"""

import collections
import concurrent.futures
import contextlib
import dataclasses
import http.client
import itertools
import json
import random
import ssl
import struct
import threading
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from faults import join_request
from mesh import PATIENCE, PORT, Failed, UnixHTTP, wait_until

OK, REFUSED, UNKNOWN = "ok", "refused", "unknown"
POLICIES = [f"p{n}" for n in range(4)]
BATCH, BATCH_SIZE = "batch", 150  # documents that change together, in several transactions
BROKEN = (OSError, http.client.HTTPException, ValueError)


@dataclasses.dataclass
class Call:
    """`facts` has what the rules need of the request and the response."""

    kind: str
    server: str
    facts: dict
    start: float = dataclasses.field(default_factory=time.monotonic)
    end: float = 0
    outcome: str = REFUSED
    status: int = 0
    detail: str = ""

    def __getitem__(self, name):
        return self.facts[name]


@dataclasses.dataclass
class History:
    calls: list = dataclasses.field(default_factory=list)
    watches: list = dataclasses.field(default_factory=list)  # (first revision, [(revision, name, value)])
    agents: dict = dataclasses.field(default_factory=lambda: collections.defaultdict(list))  # [(revision, seq)]
    requests: int = 0
    failed_requests: list = dataclasses.field(default_factory=list)

    def of(self, kind, outcome=None):
        return [c for c in self.calls if c.kind == kind and outcome in (None, c.outcome)]


def policy(name, value):
    """It reaches every agent, and denies nothing that anybody asks for."""
    return {
        "apiVersion": "security.istio.io/v1",
        "kind": "AuthorizationPolicy",
        "metadata": {"name": name, "annotations": {"value": value}},
        "spec": {"action": "DENY", "rules": [{"to": [{"operation": {"ports": ["8080"], "paths": [f"/{value}/"]}}]}]},
    }


def batch(value):
    items = [
        {
            "apiVersion": "networking.istio.io/v1",
            "kind": "ServiceEntry",
            "metadata": {"name": f"b{n}", "namespace": BATCH, "annotations": {"value": value}},
            "spec": {"hosts": [f"b{n}.test"], "exportTo": ["."], "ports": [{"number": 80, "name": "tcp"}]},
        }
        for n in range(BATCH_SIZE)
    ]
    return {"apiVersion": "v1", "kind": "List", "items": items}


def value_of(document):
    return document["metadata"]["annotations"]["value"]


def serial_of(pem):
    return x509.load_pem_x509_certificate(pem.encode()).serial_number


class Applicant:
    """A host without an agent."""

    def __init__(self, folder, name):
        self.name, self.id, self.file = name, None, folder / f"{name}-{id(self)}.pem"
        self.key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(self.key, hashes.SHA256())
        self.csr = request.public_bytes(serialization.Encoding.PEM).decode()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE

    def admit(self, answer):
        self.id = answer["hostId"]
        key = self.key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        self.file.write_text(answer["certificate"] + key.decode())
        self.tls.load_cert_chain(self.file)
        self.file.unlink()

    def connection(self, server):
        return http.client.HTTPSConnection(server.host.ip4, PORT, context=self.tls, timeout=3)


class Clients:
    def __init__(self, servers, seed, agents):
        """`agents` are hosts that each offer a service of their own name on port 8080."""
        self.servers, self.agents, self.history = list(servers), agents, History()
        self.outside = servers.mesh.host("applicants")
        self.numbers, self.over = itertools.count(), threading.Event()
        self.revision = 0  # the newest that any client has seen
        self.is_timed = False  # the time until a change succeeds is being measured
        self.is_holding, self.writing, self.gate = False, 0, threading.Condition()
        roles = [(self.write, s) for s in servers] + [(self.read, s) for s in servers]
        roles += [(self.enrol, None), (self.enrol, None), (self.watch, None)]
        roles += [(self.observe, h) for h in agents] + [(self.request, h) for h in agents]
        self.pool = concurrent.futures.ThreadPoolExecutor(len(roles) + 7, initializer=self.outside.enter)
        self.running = [
            self.pool.submit(self._repeat, role, random.Random(f"{seed} {n}"), subject)
            for n, (role, subject) in enumerate(roles)
        ]

    def _repeat(self, role, rng, subject):
        """A role returns the longest rest before its next turn."""
        while not self.over.is_set():
            self.over.wait(rng.uniform(0, role(rng, subject)))

    def stop(self):
        self.over.set()
        try:
            for role in self.running:
                role.result()
        finally:
            self.pool.shutdown()
        return self.history

    @contextlib.contextmanager
    def held(self):
        """No client writes meanwhile."""
        with self.gate:
            self.is_holding = True
            self.gate.wait_for(lambda: self.writing == 0)
        try:
            yield
        finally:
            with self.gate:
                self.is_holding = False
                self.gate.notify_all()

    @contextlib.contextmanager
    def _writing(self):
        with self.gate:
            self.gate.wait_for(lambda: not self.is_holding)
            self.writing += 1
        try:
            yield
        finally:
            with self.gate:
                self.writing -= 1
                self.gate.notify_all()

    def wait_for_write(self, seconds):
        """Until a change that begins from now on is acknowledged."""
        now, known = time.monotonic(), len(self.history.calls)
        wait_until(
            "a change is acknowledged",
            lambda: any(c.kind == "apply" and c.outcome == OK and c.start > now for c in self.history.calls[known:]),
            seconds,
            every=0.1,
        )

    # ---- calls ----

    @contextlib.contextmanager
    def _noted(self, kind, server, connection, facts):
        """A call is refused until it connects, and then unknown until it has an answer."""
        call = Call(kind, server.name, facts)
        try:
            yield call
        except BROKEN as e:
            call.detail = repr(e)
        finally:
            connection.close()
        call.end = time.monotonic()
        self.history.calls.append(call)

    @staticmethod
    def _send(call, connection, method, target, body=None, headers=()):
        connection.connect()
        connection.sock.settimeout(PATIENCE)
        call.outcome = UNKNOWN
        connection.request(method, target, None if body is None else json.dumps(body), dict(headers))

    def call(self, kind, server, method, target, body=None, host=None, learn=None, gated=True, **facts):
        """By an operator, or by `host`. `learn` takes further facts from a successful response and its body."""
        connection = host.connection(server) if host else UnixHTTP(server.host.socket)
        writes = contextlib.nullcontext() if method == "GET" or not gated else self._writing()
        with writes, self._noted(kind, server, connection, facts) as call:
            self._send(call, connection, method, target, body)
            response = connection.getresponse()
            answer = json.loads(response.read())
            call.status = response.status
            if response.status < 300:
                facts.update(learn(response, answer) if learn else {})
                call.outcome = OK
            else:
                call.detail = answer.get("detail") or json.dumps(answer)
                call.outcome = UNKNOWN if response.status == 504 else REFUSED
        return call

    def together(self, first, second):
        other = self.pool.submit(second)
        return [first(), other.result()]

    # ---- operators ----

    def write(self, rng, server):
        """The value is unique, and is also the message of the revision."""
        value, dice = f"v{next(self.numbers)}", rng.random()
        name = BATCH if dice < 0.02 else rng.choice(POLICIES)
        expected = self.revision if dice > 0.7 else None
        # A conditional change may rightly lose to another client's, and then says nothing of liveness.
        beside = self.pool.submit(self.write_large, server, 2) if self.is_timed and expected is not None else None
        call = self.call(
            "apply",
            server,
            "POST",
            f"/v1/apply?message={value}" + ("" if expected is None else f"&expectRevision={expected}"),
            batch(value) if name == BATCH else policy(name, value),
            learn=lambda _, answer: {"revision": answer["revision"]},
            name=name,
            value=value,
            expected=expected,
        )
        self.revision = max(self.revision, call.facts.get("revision", 0))
        if beside:
            beside.result()
        return 0.5

    def write_large(self, server, size):
        """One transaction of this size at least, also while the clients are held."""
        name, value = POLICIES[0], f"v{next(self.numbers)}"
        document = policy(name, value)
        document["metadata"]["annotations"]["padding"] = random.randbytes(size // 2).hex()
        facts = {"name": name, "value": value, "expected": None}

        def learn(_, answer):
            return {"revision": answer["revision"]}

        self.call("apply", server, "POST", f"/v1/apply?message={value}", document, learn=learn, gated=False, **facts)

    def read(self, rng, server):
        names = [BATCH] if rng.random() < 0.05 else POLICIES

        def learn(response, answer):
            contents = {d["metadata"]["name"]: value_of(d) for d in answer["items"]}
            if contents and names == [BATCH]:
                values = collections.Counter(contents.values())
                contents = {BATCH: min(values) if list(values.values()) == [BATCH_SIZE] else f"parts of {values}"}
            revision = int(response.headers["etag"].strip('"'))
            return {"revision": revision, "contents": contents, "warned": "warning" in response.headers}

        kind = "serviceentry" if names == [BATCH] else "authorizationpolicy"
        self.call("read", server, "GET", f"/v1/{kind}", learn=learn, names=names)
        return 0.3

    def watch(self, rng, _):
        """Follows for a moment at one server, from where it was at another. If none has the events, it begins anew."""
        watches = self.history.watches
        if not watches:
            watches.append((self.revision, []))
        first, events = watches[-1]
        statuses = set()
        for server in rng.sample(self.servers, len(self.servers)):
            target = f"/v1/watch?kinds=authorizationpolicy&from={events[-1][0] if events else first}"
            with contextlib.closing(UnixHTTP(server.host.socket, 2)) as connection, contextlib.suppress(*BROKEN):
                connection.request("GET", target)
                response, until = connection.getresponse(), time.monotonic() + 1
                statuses.add(response.status)
                while response.status == 200 and time.monotonic() < until and (line := response.readline()):
                    if line.startswith(b"id: "):
                        revision = int(line[4:])
                    elif line.startswith(b"data: "):
                        document = json.loads(line[6:])
                        events.append((revision, document["metadata"]["name"], value_of(document)))
            if 200 in statuses:
                return 0.5
        if 410 in statuses:
            watches.append((self.revision, []))
        return 0.5

    # ---- hosts ----

    def token(self, rng):
        """Its lifetime is unique, so that its row is recognized without an answer."""
        ttl = 7200 + next(self.numbers)
        body = {"uses": 1, "ttl": f"{ttl}s"}
        call = self.call("token", rng.choice(self.servers), "POST", "/v1/tokens", body, learn=lambda _, a: a, ttl=ttl)
        return call if call.outcome == OK else None

    def join(self, rng, token, host):
        """Like `weft join`, it repeats the request at any server until it is admitted or turned away."""

        def learn(_, answer):
            host.admit(answer)
            return {"host": host.id, "serial": serial_of(answer["certificate"])}

        while True:
            body = join_request(token["token"], host.name, host.csr) | {"address": self.outside.ip4}
            facts = {"token": token["id"], "name": host.name}
            call = self.call("join", rng.choice(self.servers), "POST", "/v1/join", body, host, learn, **facts)
            if call.status in (200, 403, 409) or self.over.wait(0.3):
                return host.id

    def renew(self, server, host):
        def learn(_, answer):
            return {"serial": serial_of(answer["certificates"][0]["certificate"])}

        body = {"requests": [{"kind": "host", "csr": host.csr}]}
        self.call("renew", server, "POST", "/v1/agent/certificates", body, host, learn, owner=host.id)

    def eject(self, server, host, delay):
        self.over.wait(delay)
        self.call("eject", server, "POST", f"/v1/hosts/{host.id}/eject", owner=host.id)

    def claim(self, server, host, service, account):
        """Opens a session that registers a service, and waits for the verdict."""
        connection = host.connection(server)
        facts = {"host": host.id, "service": service, "account": account}
        offer = {"namespace": "claims", "name": service, "account": account, "port": 80, "servicePort": 80}
        hello = json.dumps({"type": "hello", "version": "1", "services": [offer]}).encode()
        upgrade = {"connection": "upgrade", "upgrade": "weft-sync/1"}
        with self._writing(), self._noted("claim", server, connection, facts) as call:
            self._send(call, connection, "GET", "/v1/agent/stream", headers=upgrade)
            with connection.sock.makefile("rb") as stream:
                call.status = int(stream.readline()[9:12])
                http.client.parse_headers(stream)
                if call.status != 101:
                    raise ValueError("no session")
                connection.sock.sendall(struct.pack(">I", len(hello)) + hello)
                while call.outcome == UNKNOWN:
                    message = json.loads(stream.read(int.from_bytes(stream.read(4), "big")))
                    call.outcome = {"registered": OK, "refused": REFUSED}.get(message["type"], UNKNOWN)
                    call.detail = message.get("detail", "")

    def enrol(self, rng, _):
        """Two hosts compete for a token, a name, a service or an account."""
        prize, n = rng.choice(["token", "token", "name", "service", "account"]), next(self.numbers)
        tokens = [self.token(rng)] * 2 if prize == "token" else [self.token(rng), self.token(rng)]
        if not all(tokens):
            return 1
        a, b = (Applicant(self.outside.dir, f"h{n}" if prize == "name" else f"h{n}{x}") for x in "ab")
        rngs = [random.Random(rng.random()) for _ in range(2)]
        ids = self.together(lambda: self.join(rngs[0], tokens[0], a), lambda: self.join(rngs[1], tokens[1], b))
        one, other, third = rng.sample(self.servers, 3)
        if prize in ("service", "account") and all(ids):
            second = f"s{n}" if prize == "service" else f"t{n}"
            self.together(lambda: self.claim(one, a, f"s{n}", f"a{n}"), lambda: self.claim(other, b, second, f"a{n}"))
        elif prize == "token" and any(ids):  # an ejection would free a name for a request that is late
            host = a if a.id else b
            self.together(lambda: self.renew(one, host), lambda: self.eject(other, host, rng.uniform(0, 0.4)))
            self.renew(third, host)
        return 3

    # ---- agents ----

    def observe(self, _, host):
        """Agents of earlier releases have no seq."""
        stamp, seen = host.state / "agent" / "stamp.json", self.history.agents[host.name]
        with contextlib.suppress(Failed):
            state = host.status()["revision"], json.loads(stamp.read_text()).get("storeSeq", 0) if stamp.exists() else 0
            if state not in seen[-1:]:
                seen.append(state)
        return 0.2

    def request(self, rng, host):
        other = rng.choice([h for h in self.agents if h is not host])
        answer = host.http(f"http://{other.name}:8080/")
        self.history.requests += 1
        if answer.status != 200:
            self.history.failed_requests.append(f"{host.name} to {other.name}: {answer}")
        return 0.3
