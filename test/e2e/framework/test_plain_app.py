"""test/apps/plain_app.c answers as app.py does."""

import contextlib
import random
import re
import socket
import subprocess
import time

import pytest
from mesh import APP, PATIENCE, PYTHON, adapted, free_port, wait_until

IN_PYTHON = [PYTHON, str(APP)]
PATHS = """/ /a?b=/status/500 //a//b /"\\\xe9 /status/503 /status/204/ /status/599 /status /status/x /status/200/x
/bytes/0 /bytes/300000 /bytes/x /chunked/0 /chunked/12 /close /close/x /fail/1 /fail/2/x /fail /delay/0.01 /delay/x
/at/web/status/500 /at/webs/status/500 /x/at/web/y /echo http://a/status/500 *""".split()
FIELDS = ["Host: a", "hOST:b ", "Empty:", "A: \t1\t2", "A: \xff\x7f\x01", "no colon", "B : 1", ": nameless"]
FIELDS += ["Connection: Close", "Connection: keep-alive", "Connection: close, te", "Expect: 100-Continue"]


def request(line, *fields, body=b""):
    return "\r\n".join([line, *fields, "", ""]).encode("latin-1") + body


@contextlib.contextmanager
def both(**variables):
    """The ports of the program in Python and of that in C."""
    with contextlib.ExitStack() as stack:
        ports, env = (free_port(), free_port()), {"NAME": "web", "BIND": "127.0.0.1", **variables}
        for port, (argv, env) in zip(ports, [(IN_PYTHON, env), adapted(IN_PYTHON, env)]):
            process = subprocess.Popen(argv, env={**env, "PORT": str(port)}, stderr=subprocess.DEVNULL)
            stack.callback(stack.enter_context(process).kill)
            wait_until("it listens", lambda: socket.create_connection(("127.0.0.1", port))).close()
        yield ports


@pytest.fixture(scope="module")
def ports():
    with both() as ports:
        yield ports


def answer(port, sent):
    received = b""
    with socket.create_connection(("127.0.0.1", port), PATIENCE) as s:
        with contextlib.suppress(OSError):  # a refusal may come first
            s.sendall(sent)
            s.shutdown(socket.SHUT_WR)
        with contextlib.suppress(ConnectionResetError):
            while piece := s.recv(65536):
                received += piece
    return re.sub(rb"Date: \w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT", b"Date", received)


def common_answer(ports, sent):
    in_python, in_c = (answer(port, sent) for port in ports)
    assert in_c == in_python, sent[:1000]
    return in_c


def test_python_is_needed_only_for_tls():
    assert adapted(IN_PYTHON, {})[0][0].endswith("/plain_app")
    assert adapted(IN_PYTHON, {"CERT": "a.pem"})[0] == IN_PYTHON


@pytest.mark.parametrize("method", ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS"])
def test_paths(ports, method):
    for path in PATHS:
        common_answer(ports, request(f"{method} {path} HTTP/1.1", "Host: a") * 2)


def test_random_headers_and_bodies(ports):
    r = random.Random(1)
    pieces = [*(c.encode() for c in 'a"\\\n\0é€😀'), *(bytes([b]) for b in b"\x80\x90\xa0\xc0\xe0\xed\xf0\xf4\xff")]
    for _ in range(200):
        body = b"".join(r.choices(pieces, k=r.choice([1, 20, 200])))
        framing = f"Content-Length: {len(body)}"
        if r.random() < 0.5:
            framing, body = "Transfer-Encoding: Chunked", b"%x;a\r\n%s\r\n" % (len(body), body) * 2 + b"0\r\n\r\n"
        fields = r.choices(FIELDS, k=r.randrange(5))
        sent = request(f"POST / HTTP/1.{r.randrange(2)}", framing, *fields, body=body)
        assert b" 200 OK" in common_answer(ports, sent * 2)


def test_unusual_requests(ports):
    for sent in (
        b"\r\n",
        b"GET / HTTP/1.1\nHost: a\n\n",
        b"GET / HTTP/1.1\r\nHost: a",
        request("GET\t/  HTTP/1.1", "A: 1", " folded"),
        request("GET / HTTP/1.1", "A: " + "a" * 60000, *["B: 1"] * 98),
        request("PUT / HTTP/1.1", "Content-Length: 300000", body=b"a" * 300000),
        request("PUT / HTTP/1.1", "Content-Length: 9", body=b"short"),
        request("PUT / HTTP/1.1", "Content-Length: x"),
        request("PUT / HTTP/1.1", "Transfer-Encoding: chunked", body=b"5\r\nab"),
        request("GET /echo HTTP/1.1", "Upgrade: a", body=b"early" * 4000),
    ):
        common_answer(ports, sent)


def test_refusals_have_the_same_status(ports):
    for status, sent in (
        (400, request("nonsense")),
        (400, request("GET / / HTTP/1.1")),
        (400, request("GET / HTTP/x")),
        (414, request(f"GET /{'a' * 65536} HTTP/1.1")),
        (431, request("GET / HTTP/1.1", *["A: 1"] * 100)),
        (431, request("GET / HTTP/1.1", "A: " + "a" * 65536)),
        (501, request("CONNECT a:1 HTTP/1.1")),
        (505, request("PRI * HTTP/2.0")),
    ):
        assert all(b"Error code: %d" % status in answer(port, sent) for port in ports), sent[:100]


def test_a_delay_lasts_and_an_upgrade_echoes_at_once(ports):
    for port in ports:
        start = time.monotonic()
        assert answer(port, request("GET /delay/0.2 HTTP/1.1")) and time.monotonic() - start >= 0.2
        with socket.create_connection(("127.0.0.1", port), PATIENCE) as s, s.makefile("rb") as lines:
            s.sendall(request("GET /echo HTTP/1.1", "Upgrade: a"))
            assert b"\r\n" in lines
            for line in (b"one\n", b"two\n"):
                s.sendall(line)
                assert lines.readline() == line


@pytest.mark.parametrize(
    "variable, value, part",
    [
        ("MODE", "echo", b"GET /"),
        ("MODE", "banner", b"220 web ready\r\n250 GET /"),
        ("MODE", "count", b"web saw 18 bytes"),
        ("MODE", "close", b""),
        ("ALWAYS", "/status/500", b"status 500 by web"),
        ("BIND", "::ffff:127.0.0.1", b'"peer": "::ffff:127.0.0.1"'),
    ],
)
def test_variables(variable, value, part):
    with both(**{variable: value}) as ports:
        assert part in common_answer(ports, request("GET / HTTP/1.1"))
