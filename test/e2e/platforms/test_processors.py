"""weft on processors that lack the instructions for which it has faster code."""

import os
import ssl

import pytest
from fixtures.api import connect_from
from mesh import PORT, Mesh, binary

pytestmark = pytest.mark.takes_long
# Processors of qemu for x86-64: without AES, with AES but without AVX, and with AVX2.
CIPHERS = {"Nehalem": "CHACHA20-POLY1305", "Westmere": "AES128-GCM", "Haswell": "AES128-GCM"}


@pytest.mark.skipif(os.uname().machine != "x86_64", reason="the processors are those of x86-64")
@pytest.mark.parametrize("processor", CIPHERS)
def test_the_cipher_suits_the_processor(processor, tmp_path, monkeypatch):
    program = tmp_path / "weft"
    program.write_text(f'#!/bin/sh\nexec qemu-x86_64-static -cpu {processor} {binary()} "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("WEFT_BIN", str(program))
    with Mesh() as m:
        control = m.server()
        tls = ssl.create_default_context(cafile=control.state / "ca" / "root.crt")
        tls.maximum_version = ssl.TLSVersion.TLSv1_2  # in which the server chooses
        with tls.wrap_socket(connect_from(control, (control.ip4, PORT)), server_hostname=control.ip4) as s:
            s.sendall(b"GET /readyz HTTP/1.1\r\nhost: control\r\n\r\n")
            assert s.recv(4096).startswith(b"HTTP/1.1 ") and CIPHERS[processor] in s.cipher()[0]
