"""nginx of Debian's package on a host of the mesh, from the fetched package: installed, its service would take ports of
this machine."""

import functools
import pathlib
import subprocess
import tempfile

from machine import FETCHED
from mesh import Failed, wait_until

# Its folders for logs and bodies are there for it alone: a command in a namespace has mounts of its own.
START = """mount -t tmpfs none /var/lib && mkdir /var/lib/nginx && mount -t tmpfs none /var/log && mkdir \
/var/log/nginx &&
exec "$0" -c "$1" -g 'daemon off; error_log stderr; pid /var/lib/nginx/pid;'"""


@functools.cache
def unpacked():
    """The folder is removed at the end of the tests."""
    found = sorted((FETCHED / "nginx").glob("nginx_*.deb")) or sorted((FETCHED / "nginx").glob("nginx-core_*.deb"))
    if not found:
        raise Failed("the package nginx was not fetched: make deps")
    folder = tempfile.TemporaryDirectory(prefix="nginx-")
    subprocess.run(["dpkg-deb", "-x", found[-1], folder.name], check=True)
    return folder


def start(host, port, http):
    """Run it with this content of http {}, until it listens."""
    binary = pathlib.Path(unpacked().name) / "usr/sbin/nginx"
    file = host.dir / "nginx.conf"
    file.write_text(f"user root;\nevents {{}}\nhttp {{\naccess_log off;\n{http}\n}}\n")
    process = host.start("nginx", "sh", "-c", START, binary, file)
    wait_until(f"nginx listens on {port}: {process.text()[-400:]}", lambda: process.alive() and host.listens(port))
    return process


def openssl(folder, *words):
    subprocess.run(["openssl", *words], cwd=folder, check=True, capture_output=True)


def partner(host, more=""):
    """https://partner.example.net of docs/examples/demo.yaml, for clients of its own authority only. The folder with
    what it gives to them: ca.crt, client.crt and client.key."""
    folder = host.dir / "partner"
    folder.mkdir()
    new_key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    openssl(
        folder, "req", "-x509", *new_key, "-days", "2", "-subj", "/CN=partner", "-keyout", "ca.key", "-out", "ca.crt"
    )
    for name, subject, sans in (
        ("server", "partner.example.net", "DNS:partner.example.net"),
        ("client", "demo", "DNS:demo.example.com"),
    ):
        (folder / "names").write_text(f"subjectAltName={sans}\nbasicConstraints=CA:FALSE\n")
        openssl(folder, "req", *new_key, "-subj", f"/CN={subject}", "-keyout", f"{name}.key", "-out", f"{name}.csr")
        openssl(
            folder,
            "x509",
            "-req",
            "-in",
            f"{name}.csr",
            "-CA",
            "ca.crt",
            "-CAkey",
            "ca.key",
            "-CAcreateserial",
            "-days",
            "2",
            "-extfile",
            "names",
            "-out",
            f"{name}.crt",
        )
    with open(host.mesh.dir / "names", "a") as f:
        f.write(f"{host.ip4} partner.example.net\n")
    start(
        host,
        443,
        f"""server {{
    listen 443 ssl;
    server_name partner.example.net;
    ssl_certificate {folder}/server.crt;
    ssl_certificate_key {folder}/server.key;
    ssl_client_certificate {folder}/ca.crt;
    ssl_verify_client on;
    location / {{ default_type text/plain; return 200 "hello $ssl_client_s_dn\\n"; }}
    {more}
}}""",
    )
    return folder
