"""docs/examples/demo.yaml with a real nginx as the partner, and real clients: curl, h2load, openssl."""

import re
import shutil
import time

import nginx
import pytest
from conftest import APP
from mesh import ROOT, Mesh, wait_until

EXAMPLE = (ROOT / "docs/examples/demo.yaml").read_text()
URL = "https://demo.example.com"
CREDENTIAL = """apiVersion: weft/v1
kind: Credential
metadata: {name: demo-example-com}
spec:
"""


def indented(path):
    return "\n".join("    " + line for line in path.read_text().strip().split("\n"))


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        control = mesh.server()
        for number, name in enumerate(("web", "web2"), 1):
            mesh.host(name).service("web", 8080, protocol="http").app(name, 8080, APP, NAME=name).join()
        edge = mesh.host("edge").service("edge", 0, kind="gateway", label_istio="ingressgateway")
        out = mesh.host("partner").app("behind", 8080, APP, NAME="partner", BIND="127.0.0.1")
        given = nginx.partner(out, "location /partner/app/ { proxy_pass http://127.0.0.1:8080/; }")
        (edge.config / "partner").mkdir()
        for name in ("ca.crt", "client.crt", "client.key"):
            shutil.copy(given / name, edge.config / "partner")
        edge.join()
        with open(mesh.dir / "names", "a") as f:
            f.write(f"{edge.ip4} demo.example.com\n")
        nginx.openssl(
            control.dir,
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=demo.example.com",
            "-addext",
            "subjectAltName=DNS:demo.example.com",
            "-keyout",
            "demo.key",
            "-out",
            "demo.crt",
        )
        mesh.apply(
            f"{CREDENTIAL}  certificate: |\n{indented(control.dir / 'demo.crt')}\n  privateKey: |\n"
            f"{indented(control.dir / 'demo.key')}\n"
        )
        mesh.apply(documents(mesh))
        mesh.host("outside")
        wait_until("the gateway serves", lambda: ask(mesh, "/shop") and ask(mesh, "/partner"))
        yield mesh


def documents(m):
    return EXAMPLE.replace("/etc/weft", str(m["edge"].config))


def ask(m, path, *more):
    """The body of a 200."""
    done = m["outside"].curl("--fail", "--cacert", m.control.dir / "demo.crt", *more, URL + path)
    return done.stdout if done.returncode == 0 else ""


def test_both_mistakes_of_a_first_draft_are_reported(m):
    draft = EXAMPLE.replace("metadata:\n  name: demo\nspec:\n  selector", "name: demo\nspec:\n  selector")
    draft = draft.replace("    tls:\n      mode: SIMPLE\n      credentialName: demo-example-com\n", "")
    at = {line.strip(): i for i, line in reversed(list(enumerate(draft.splitlines(), 1)))}
    m.control.dir.joinpath("draft.yaml").write_text(draft)
    for command in ("lint", "apply"):
        done = m.control.weft(command, "-f", "draft.yaml")
        found = [line for line in (done.stdout + done.stderr).splitlines() if "WEFT" in line]
        assert done.returncode != 0 and found == [
            f"draft.yaml:{at['name: demo']}:1: WEFT1203 unknown field \"name\" beside metadata and "
            "spec in Gateway default/demo: it belongs under metadata",
            f"draft.yaml:{at['number: 443']}:7: WEFT1204 a server for HTTPS needs tls in Gateway "
            "default/demo, spec.servers[0].port: "
            "give the server tls: {mode: SIMPLE, credentialName: NAME}, with the name of a Credential",
        ], done


@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
def test_curl_reaches_both_prefixes(m, version):
    assert '"path": "/"' in ask(m, "/shop", version)
    assert '"path": "/cart"' in ask(m, "/shop/cart", version)
    assert not ask(m, "/shopping", version)
    assert ask(m, "/partner", version) == "hello CN=demo\n"  # nginx has seen our certificate
    assert not ask(m, "/", version)


def test_instances_are_chosen_at_random(m):
    seen = re.findall(r'"app": "(\w+)"', ask(m, "/shop", *[URL + "/shop"] * 39))
    assert len(seen) == 40 and set(seen) == {"web", "web2"}
    assert seen != seen[:2] * 20  # nor in turn


def test_h2load(m):
    for path in ("/shop", "/partner"):
        said = m["outside"].run("h2load", "-n", "200", "-c", "4", "-m", "10", URL + path).stdout
        assert "200 succeeded, 0 failed" in said and "Application protocol: h2" in said, said


def test_openssl_verifies_the_gateway(m):
    said = (
        m["outside"]
        .run(
            "openssl",
            "s_client",
            "-connect",
            "demo.example.com:443",
            "-servername",
            "demo.example.com",
            "-verify_return_error",
            "-verify_hostname",
            "demo.example.com",
            "-CAfile",
            m.control.dir / "demo.crt",
            "-alpn",
            "h2,http/1.1",
            text="",
        )
        .stdout
    )
    assert "Verify return code: 0 (ok)" in said and "ALPN protocol: h2" in said, said
    done = m["outside"].run(
        "openssl", "s_client", "-connect", "demo.example.com:443", "-servername", "other.example.com", text=""
    )
    assert "no peer certificate available" in done.stdout and "unrecognized name" in done.stderr, done


def test_a_scanner_finds_no_old_version_or_cipher(m):
    said = m["outside"].run("sslscan", "--no-colour", "--sni-name=demo.example.com", "demo.example.com").stdout
    assert re.findall(r"^((?:SSL|TLS)v\S+) +(enabled|disabled)$", said, re.M) == [
        ("SSLv2", "disabled"),
        ("SSLv3", "disabled"),
        ("TLSv1.0", "disabled"),
        ("TLSv1.1", "disabled"),
        ("TLSv1.2", "enabled"),
        ("TLSv1.3", "enabled"),
    ]
    assert "renegotiation not supported" in said and said.count("not vulnerable to heartbleed") == 2
    ciphers = re.findall(r"^(?:Preferred|Accepted) +\S+ +\d+ bits +(\S+)", said, re.M)
    assert len(ciphers) == 6 and all(re.match(r"TLS_|ECDHE-ECDSA-.*(GCM|CHACHA20)", c) for c in ciphers), ciphers


@pytest.mark.parametrize("version", ["-tls1_2", "-tls1_3"])
def test_a_client_resumes_its_session(m, version):
    def connect(*more):
        return (
            m["outside"]
            .run(
                "openssl",
                "s_client",
                "-connect",
                "demo.example.com:443",
                "-servername",
                "demo.example.com",
                version,
                "-ign_eof",
                *more,
                text="GET /shop HTTP/1.1\nHost: demo.example.com\nConnection: close\n\n".replace("\n", "\r\n"),
            )
            .stdout
        )

    assert "New, TLSv1" in connect("-sess_out", "session")
    assert "Reused, TLSv1" in (said := connect("-sess_in", "session")) and "HTTP/1.1 200 OK" in said, said


def test_a_failing_partner_is_tried_three_times_more(m):
    assert "failure" not in ask(m, "/partner/app/fail/3") != ""
    assert not ask(m, "/partner/app/fail/4/once")


def test_an_attempt_times_out_after_two_seconds(m):
    start = time.monotonic()
    reported = (
        m["outside"]
        .curl(
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "--cacert",
            m.control.dir / "demo.crt",
            URL + "/partner/app/delay/3",
        )
        .stdout
    )
    assert reported == "504" and time.monotonic() - start > 7.5  # four tries


def test_without_a_certificate_the_partner_refuses(m):
    text = documents(m)
    simple = re.sub(r"mode: MUTUAL\n\s+clientCertificate: .*\n\s+privateKey: .*\n", "mode: SIMPLE\n", text)
    try:
        m.apply(simple)
        wait_until(
            "nginx refuses",
            lambda: "No required SSL certificate was sent" in m["outside"].curl("-k", URL + "/partner").stdout,
        )
    finally:
        m.apply(text)
