"""What the build with one TLS library has stored, the build with the other opens: stores, backups and locked keys."""

import shutil
import subprocess

import pytest
from cluster import must
from faults import Key, Lone, join_request
from releases import BUILDS


def issuer_and_keys(s):
    return s.api("GET", "/v1/authority")[1]["issuer"]["subject"], s.api("GET", "/v1/jwks")[1]["keys"]


def join(s, name, token):
    """Enrol a host, and let openssl verify its certificate by the strict rules."""
    key = Key(s.dir, name)
    status, answer = s.tls("POST", "/v1/join", join_request(token, name, key.csr))
    assert status == 200, answer
    key.chain.write_text(answer["certificate"])
    verify = [
        "openssl",
        "verify",
        "-x509_strict",
        "-CAfile",
        s.state / "ca/root.crt",
        "-untrusted",
        key.chain,
        key.chain,
    ]
    must(subprocess.run(verify, capture_output=True, text=True))


def new_token(s):
    return s.api("POST", "/v1/tokens", {})[1]["token"]


@pytest.mark.parametrize(("writer", "reader"), [("mbedTLS", "OpenSSL"), ("OpenSSL", "mbedTLS")])
def test_each_build_opens_what_the_other_has_stored(monkeypatch, writer, reader):
    def use(library):
        monkeypatch.setenv("WEFT_BIN", str(BUILDS[library]))
        assert library in must(s.weft("version"))

    with Lone() as s:
        secret, backup = s.dir / "secret", s.dir / "weft.backup"
        secret.write_text("correct h\u00f6rse\n")
        use(writer)
        must(s.init("--ca-passphrase-file", secret))
        ini = s.config / "server.ini"
        ini.write_text(ini.read_text().replace("[server]\n", "[server]\nservice_jwt_issuer = https://weft.test\n"))
        s.start()
        must(s.weft("ca", "jwks"))
        stored, token = issuer_and_keys(s), new_token(s)
        assert stored[1]
        must(s.weft("backup", backup))
        s.kill()

        use(reader)
        assert "root, issuer and key fit" in must(s.weft("server", "check"))
        s.start()
        assert issuer_and_keys(s) == stored
        join(s, "from-the-store", token)
        s.kill()

        shutil.rmtree(s.state)
        must(s.weft("restore", backup))
        s.start()
        assert issuer_and_keys(s) == stored
        must(s.weft("ca", "offline", s.dir / "root.key"))
        assert "ENCRYPTED" in (s.dir / "root.key").read_text()
        s.kill()

        use(writer)
        s.start()
        must(s.weft("ca", "rotate", "--root-key", s.dir / "root.key", "--wait"))
        assert issuer_and_keys(s)[0] != stored[0]
        join(s, "after-the-rotation", new_token(s))
        s.kill()
        secret.write_text("battery staple")
        use(reader)
        assert "the passphrase is wrong" in s.weft("server", "run").stderr
