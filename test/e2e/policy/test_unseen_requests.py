"""At a port without a declared protocol, no form of request passes a rule that refuses all requests."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixtures.envoy_hosts import document
from jwt import Issuer
from mesh import Mesh
from sockets import dial

PORT, PAGE = 8080, b"the page"
# It takes whatever has the path for a request, and greets the clients of another protocol.
SERVER = f"""
import socketserver
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if line.startswith(b"HELLO"):
                return self.wfile.write(b"welcome")
            if line.startswith(b"CONNECT"):
                self.wfile.write(b"HTTP/1.1 200 OK\\r\\n\\r\\n")
            if b"/page" in line:
                return self.wfile.write(b"HTTP/1.1 200 OK\\r\\ncontent-length: {len(PAGE)}\\r\\n\\r\\n" + {PAGE})
socketserver.ThreadingTCPServer(("", {PORT}), Handler).serve_forever()
"""
FIELDS = b"host: web:8080\r\nauthorization: Bearer a.b.c\r\nconnection: close\r\n"
ORDINARY = b"GET /page HTTP/1.1\r\n" + FIELDS + b"\r\n"
PROXY_2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c" + bytes(12)


def request(line, more=b"", body=b""):
    return line + b"\r\n" + FIELDS + more + b"\r\n" + body


# The parts of a form are sent with a pause between them.
FORMS = {
    "ordinary": [ORDINARY],
    "no version": [b"GET /page\r\n"],
    "no version, in lower case": [b"get /page\r\n"],
    "blank lines": [b"\r\n" * 20 + ORDINARY],
    "blanks": [b" " * 5000 + ORDINARY],
    "lower case": [request(b"get /page http/1.1")],
    "unknown method": [request(b"A_METHOD_OF_MORE_THAN_TWENTY_LETTERS /page HTTP/1.1")],
    "a tab": [b"GET\t", request(b"/page HTTP/1.1")],
    "unknown version": [request(b"GET /page HTTP/4.0")],
    "PROXY 1": [b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n" + ORDINARY],
    "PROXY 2": [PROXY_2 + ORDINARY],
    "late": [b"", ORDINARY],
    "late, without a version": [b"", b"GET /page\r\n"],
    "slow": [b"G", b"ET /page\r\n"],
    "upgrade with a body": [request(b"POST /page HTTP/1.1", b"upgrade: other\r\ncontent-length: 1\r\n", b"a")],
    "upgrade to TCP": [request(b"POST /page HTTP/1.1", b"connection: upgrade\r\nupgrade: tcp\r\n")],
    "upgrade to h2c": [request(b"POST /page HTTP/1.1", b"connection: upgrade\r\nupgrade: h2c\r\n")],
    "CONNECT": [request(b"CONNECT web:8080 HTTP/1.1", body=ORDINARY)],
    "a stream": [request(b"SOURCE /page HTTP/1.0", body=b"sound")],
    "a space in a name": [request(b"GET /page HTTP/1.1", b"a b: c\r\n")],
}
WEB, SHOP = ({"selector": {"matchLabels": {"app": app}}} for app in ("web", "shop"))
SCRIPT = {"inlineCode": 'function envoy_on_request(h) h:respond({[":status"] = "401"}, "no") end'}
RULES = {
    "policy": ("AuthorizationPolicy", {**WEB, "action": "DENY", "rules": [{"to": [{"operation": {"hosts": ["*"]}}]}]}),
    "tokens": ("RequestAuthentication", WEB),
    "limit": ("RateLimit", {**WEB, "limits": [{"name": "all", "requests": 1, "interval": "1h"}]}),
    "script": ("TrafficExtension", {**WEB, "match": [{"mode": "SERVER"}], "lua": SCRIPT}),
    "script of the caller": ("TrafficExtension", {**SHOP, "match": [{"mode": "CLIENT"}], "lua": SCRIPT}),
}


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("web").service("web", PORT).app("web", PORT, "-c", SERVER).join()
        mesh.host("shop").service("shop", 8081).join()
        mesh.host("stranger")
        mesh.wait_service(mesh["shop"], f"http://web:{PORT}/page")
        mesh.places = {"shop": mesh["shop"].resolve("web")[0], "stranger": mesh["web"].ip4}
        yield mesh


def send(m, caller, *parts):
    got = b""
    with dial(m[caller], m.places[caller], PORT) as s, contextlib.suppress(ConnectionError):
        for part in parts[:-1]:
            s.sendall(part)
            time.sleep(1.5)  # longer than the agents wait for a first byte
        s.sendall(parts[-1])
        while PAGE not in got and (more := s.recv(4096)):
            got += more
    return got


def served(m, callers):
    """Return the callers and forms that get the page."""
    cases = [(caller, form) for caller in callers for form in FORMS]
    with ThreadPoolExecutor(len(cases)) as pool:
        responses = pool.map(lambda case: send(m, case[0], *FORMS[case[1]]), cases)
    return {case for case, response in zip(cases, responses, strict=True) if PAGE in response}


def test_without_a_rule_every_form_is_served(m):
    assert served(m, m.places) == {(caller, form) for caller in m.places for form in FORMS}


@pytest.mark.parametrize("name", RULES)
def test_no_form_passes(m, name):
    kind, spec = RULES[name]
    callers = ["shop"] if "caller" in name else m.places
    if name == "tokens":
        issuer = Issuer(m.dir, "https://issuer.test")
        spec = {**spec, "jwtRules": [{"issuer": issuer.name, "jwks": json.dumps(issuer.jwks)}]}
    m.apply(document(kind, "rule", spec))
    try:
        send(m, "shop", ORDINARY)  # uses up the limit
        assert served(m, callers) == set()
        assert name == "policy" or {send(m, caller, b"HELLO web\r\n") for caller in callers} == {b"welcome"}
    finally:
        m.delete(kind, "rule")
