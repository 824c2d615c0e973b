"""What depends on a host's TLS library: which authorities it can use, and its replacement by the distribution."""

import datetime
import json
import os
import re
import shutil
import ssl
import subprocess

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from fixtures.hand_over import replace
from mesh import Mesh, wait_until
from releases import BUILDS

OTHER = {"mbedTLS": "OpenSSL", "OpenSSL": "mbedTLS"}
ODD = b"\x0c\x04odd!"  # a UTF8String in a name, which a case replaces by as many bytes
# The library that cannot use it, the error, and how the issuer differs.
CASES = {
    "Latin-1 as UTF-8": ("OpenSSL", "not valid Unicode", {"name": b"\x0c\x04caf\xe9"}),
    "a surrogate": ("OpenSSL", "not valid Unicode", {"name": b"\x1e\x04\x00a\xd8\x00"}),
    "beyond Unicode": ("OpenSSL", "not valid Unicode", {"name": b"\x1c\x04\x00\x11\x00\x00"}),
    "an issuer without a serial number": ("mbedTLS", "only one of issuer and serial", {"key_id": b"0\5\xa1\3\x82\1a"}),
    "a serial number without an issuer": ("mbedTLS", "only one of issuer and serial", {"key_id": b"0\3\x82\1\1"}),
    "a long RSA key": ("mbedTLS", "more than 8192 bits", {"spare_root_bits": 8200}),
}
FINE = {"name": b"\x1e\x04\x00a\x00\xe9", "key_id": b"0\x08\xa1\3\x82\1a\x82\1\1", "spare_root_bits": 8192}


def element(tag, contents):
    size = len(contents)
    width = (size.bit_length() + 7) // 8
    return bytes([tag, size] if size < 128 else [tag, 0x80 | width, *size.to_bytes(width, "big")]) + contents


def certificate(subject, public_key, root_key, name=ODD, extension=None):
    """An authority below CN=root, in PEM. The cryptography package writes no invalid names, so it is signed again."""
    now = datetime.datetime.utcnow()
    subject, root = (x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, n)]) for n in (subject, "root"))
    end = now + datetime.timedelta(days=900)
    made = x509.CertificateBuilder(root, subject, public_key, x509.random_serial_number(), now.replace(hour=0), end)
    made = made.add_extension(x509.BasicConstraints(True, None), True)
    if extension:
        made = made.add_extension(x509.UnrecognizedExtension(x509.ObjectIdentifier(extension[0]), extension[1]), False)
    text = made.sign(root_key, hashes.SHA256()).tbs_certificate_bytes.replace(ODD, name)
    signature = element(3, b"\0" + root_key.sign(text, ec.ECDSA(hashes.SHA256())))
    return ssl.DER_cert_to_PEM_cert(element(0x30, text + bytes.fromhex("300a06082a8648ce3d040302") + signature))


def cacerts(folder, name=ODD, key_id=None, spare_root_bits=0, rsa_bits=0):
    root_key = ec.generate_private_key(ec.SECP256R1())
    key = rsa.generate_private_key(65537, rsa_bits) if rsa_bits else ec.generate_private_key(ec.SECP256R1())
    extension = ("2.5.29.35", key_id) if key_id else None
    roots = certificate("root", root_key.public_key(), root_key)
    if spare_root_bits:
        roots += certificate("spare", rsa.RSAPublicNumbers(65537, 2**spare_root_bits - 1).public_key(), root_key)
    issuer = certificate("odd!", key.public_key(), root_key, name, extension)
    folder.mkdir(exist_ok=True)
    for file, text in ("root-cert", roots), ("ca-cert", issuer), ("cert-chain", issuer):
        (folder / f"{file}.pem").write_text(text)
    plain = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    (folder / "ca-key.pem").write_bytes(key.private_bytes(*plain))
    return folder


def rotate(m, **how):
    return m.control.weft("ca", "rotate", "--by-hand", "--from", cacerts(m.control.dir / "cacerts", **how))


def stage(m):
    return m.api("GET", "/v1/authority")[1]["stage"]


@pytest.mark.parametrize("library", BUILDS)
def test_a_server_refuses_an_authority_that_a_host_cannot_use(library, monkeypatch):
    def accepts(**how):
        done = rotate(m, **how)
        assert done.returncode == 0 and stage(m) == "trust", done
        assert m.control.weft("ca", "back").returncode == 0 and stage(m) == "steady"

    monkeypatch.setenv("WEFT_BIN", str(BUILDS[library]))
    with Mesh() as m:
        m.server()
        m.host("same").join()
        for unable, _, how in CASES.values():
            if unable == library:  # which confirms the rules
                done = rotate(m, **how)
                assert done.returncode and "cannot be read" in done.stderr, done
            else:
                accepts(**how)

        monkeypatch.setenv("WEFT_BIN", str(BUILDS[OTHER[library]]))
        m.host("other").join()
        monkeypatch.setenv("WEFT_BIN", str(BUILDS[library]))
        theirs = [case[1:] for case in CASES.values() if case[0] != library]
        for says, how in theirs:
            done = rotate(m, **how)
            assert done.returncode and f"host other has {OTHER[library]}" in done.stderr and says in done.stderr, done
            assert stage(m) == "steady"
        assert rotate(m, **FINE).returncode == 0
        wait_until("both hosts trust it", lambda: m.control.weft("ca", "next").returncode == 0)


def test_a_server_refuses_an_authority_below_the_security_level_of_a_host(monkeypatch):
    monkeypatch.setenv("WEFT_BIN", str(BUILDS["OpenSSL"]))
    with Mesh() as m:
        m.server()
        policy = "MinProtocol = TLSv1.3\nCipherString = DEFAULT:@SECLEVEL=3"
        (m.dir / "hard.cnf").write_text(
            f"openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\n{policy}\n"
        )
        hard = m.host("hard")
        hard.env["OPENSSL_CONF"] = str(m.dir / "hard.cnf")
        assert "openssl.cnf requires TLS 1.3" in hard.join().weft("status").stdout
        done = rotate(m, rsa_bits=2048)
        assert done.returncode and "host hard has OpenSSL at security level 3" in done.stderr, done
        assert stage(m) == "steady" and rotate(m, rsa_bits=3072).returncode == 0


def test_doctor_names_the_daemons_that_run_with_a_replaced_library(monkeypatch):
    def install():
        for file in re.findall(r"=> (\S+/lib(?:ssl|crypto)\.so\S*)", linked):
            os.replace(shutil.copy(file, m.dir / "new"), m.dir / os.path.basename(file))

    def warnings():
        found = [x for x in json.loads(h.weft("doctor", "-o", "json").stdout)["findings"] if x["id"] == "libraries"]
        assert len(found) == 2
        return [x["remedy"].split()[-1] for x in found if x["severity"] == "warning" and "libssl.so" in x["text"]]

    monkeypatch.setenv("WEFT_BIN", str(BUILDS["OpenSSL"]))
    linked = subprocess.check_output(["ldd", BUILDS["OpenSSL"]], text=True)
    with Mesh() as m:
        install()
        h = m.host("control")
        h.env["LD_LIBRARY_PATH"] = str(m.dir)
        m.server().join()
        assert warnings() == []
        install()
        assert warnings() == ["weft-agent", "weft-server"]
        former = replace(h)
        wait_until("the former agent has ended", lambda: not former.alive())
        assert warnings() == ["weft-server"]
        m.server_process.stop()
        m.start_server()
        assert warnings() == []
        install()
        assert warnings() == ["weft-agent", "weft-server"]
