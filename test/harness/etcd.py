"""A real etcd for tests: members in hosts of a Mesh, with mutual TLS, and faults to inflict on them.

    etcd = Etcd(mesh, 3)                   # three new hosts; or Etcd(mesh, [host, ...])
    etcd.move(mesh.control)                # weft server move --to etcd
    etcd.leader().kill()                   # also stop, start, pause, resume, cut_off, reconnect
    relay = Relay(etcd.members[0])         # give relay.url to a server as its endpoint

WEFT_TEST_ETCD is the path of another etcd, or "trixie" for that of Debian 13.
Mesh.close() ends everything.
"""
import datetime
import ipaddress
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile
import threading

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from debian import mirrors
from mesh import ROOT, Failed, wait_until

CLIENT_PORT, PEER_PORT, RELAY_PORT = 2379, 2380, 2389


def unpack(suite):
    """The etcd of a release of Debian, below build/. apt checks the package, and nothing is installed."""
    folder = ROOT / "build/etcd" / suite
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as name:
            work = pathlib.Path(name)
            (work / "lists/partial").mkdir(parents=True)
            (work / "sources.list").write_text(
                f"deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] {mirrors()[0][0]} {suite} main\n"
            )
            apt = [
                "apt-get",
                f"-oDir::Etc::SourceList={work}/sources.list",
                "-oDir::Etc::SourceParts=/dev/null",
                f"-oDir::State::Lists={work}/lists",
                f"-oDir::Cache={work}",
                "-oDir::State::Status=/dev/null",
            ]
            for argv in ([*apt, "update"], [*apt, "download", "etcd-server"], ["sh", "-c", "dpkg -x *.deb files"]):
                done = subprocess.run(argv, cwd=work, capture_output=True, text=True)
                if done.returncode:
                    raise Failed(f"etcd of {suite}: {done.stderr[-2000:]}")
            if not folder.exists():  # another test may have been faster
                (work / "files").rename(folder)
    return str(folder / "usr/bin/etcd")


def program(wanted=None):
    wanted = wanted or os.environ.get("WEFT_TEST_ETCD", "etcd")
    found = unpack(wanted) if wanted == "trixie" else shutil.which(wanted)
    if not found:
        raise Failed(f"there is no {wanted}: make deps installs etcd-server")
    return found


class Authority:
    """An operator's own PKI, in a folder that every account can read."""

    def __init__(self, folder):
        self.dir = pathlib.Path(folder)
        self.dir.mkdir(mode=0o755)
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.name = f"{self.dir.name} authority"
        self.cert = self._sign("ca", self.name, self.key, x509.BasicConstraints(ca=True, path_length=None))

    def _sign(self, file, name, key, extension, days=30):
        def distinguished(common):
            return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common)])

        now, day = datetime.datetime.now(datetime.timezone.utc), datetime.timedelta(days=1)
        cert = (
            x509.CertificateBuilder()
            .subject_name(distinguished(name))
            .issuer_name(distinguished(self.name))
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - day)
            .not_valid_after(now + days * day)
            .add_extension(extension, critical=False)
            .sign(self.key, hashes.SHA256())
        )
        path = self.dir / f"{file}.pem"
        path.write_bytes(cert.public_bytes(serialization.Encoding.PEM))
        return path

    def issue(self, name, *addresses, days=30):
        """The paths of a new certificate and its key."""
        key = ec.generate_private_key(ec.SECP256R1())
        names = [x509.DNSName(name), *(x509.IPAddress(ipaddress.ip_address(a)) for a in addresses)]
        path = self.dir / f"{name}.key"
        path.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            )
        )
        return self._sign(name, name, key, x509.SubjectAlternativeName(names), days), path


class Member:
    def __init__(self, etcd, host):
        self.etcd, self.host, self.name = etcd, host, host.name
        self.url, self.peer_url = f"https://{host.ip4}:{CLIENT_PORT}", f"https://{host.ip4}:{PEER_PORT}"
        self.data = host.dir / "etcd"
        self.cert, self.key = etcd.authority.issue(f"etcd-{host.name}", host.ip4)
        self.process = None

    def identity(self):
        return [
            "--name",
            self.name,
            "--data-dir",
            self.data,
            "--initial-advertise-peer-urls",
            self.peer_url,
            "--initial-cluster",
            ",".join(f"{m.name}={m.peer_url}" for m in self.etcd.members),
        ]

    def start(self):
        """Does not wait: see Etcd.wait_ready()."""
        tls = [
            word
            for side in ("--", "--peer-")
            for word in (
                f"{side}cert-file",
                self.cert,
                f"{side}key-file",
                self.key,
                f"{side}trusted-ca-file",
                self.etcd.authority.cert,
                f"{side}client-cert-auth",
            )
        ]
        self.process = self.host.start(
            "etcd",
            self.etcd.program,
            *self.identity(),
            "--listen-peer-urls",
            self.peer_url,
            "--listen-client-urls",
            self.url,
            "--advertise-client-urls",
            self.url,
            "--pre-vote",
            *tls,
            *self.etcd.options,
            end=signal.SIGKILL,
        )

    def kill(self):
        self.process.kill()

    def stop(self):
        self.process.stop(signal.SIGTERM)

    def pause(self):
        self.process.popen.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.popen.send_signal(signal.SIGCONT)

    def nft(self, text):
        done = self.host.run("nft", "-f", "-", text=text)
        if done.returncode:
            raise Failed(f"nft: {done.stderr}")

    def cut_off(self, clients=True):
        """Drop the packets between it and the other members, and those of its clients unless that is False."""
        ports = f"{{ {PEER_PORT}, {CLIENT_PORT} }}" if clients else PEER_PORT
        self.nft(
            "table inet etcd_cut {\nchain in {\ntype filter hook input priority -10\n"
            f"tcp dport {ports} drop\ntcp sport {PEER_PORT} drop\n}}\n}}\n"
        )

    def reconnect(self):
        self.nft("table inet etcd_cut\ndelete table inet etcd_cut\n")


class Etcd:
    def __init__(self, mesh, hosts=1, options=(), etcd=None):
        """`options` are further flags of every member, and `etcd` takes the place of WEFT_TEST_ETCD."""
        self.program, self.options = program(etcd), list(options)
        self.authority = Authority(mesh.dir / "etcd-pki")
        self.cert, self.key = self.authority.issue("weft")
        if isinstance(hosts, int):
            hosts = [mesh.host(f"etcd{n + 1}") for n in range(hosts)]
        self.members = [Member(self, h) for h in hosts]
        self.endpoints = ",".join(m.url for m in self.members)
        for m in self.members:
            m.start()
        self.wait_ready()

    def files(self):
        """The flags --ca, --cert and --key of weft's commands."""
        return ["--ca", str(self.authority.cert), "--cert", str(self.cert), "--key", str(self.key)]

    def move(self, host, *flags, endpoints=None):
        """Move the server of `host` here."""
        done = host.weft(
            "server", "move", "--to", "etcd", "--endpoints", endpoints or self.endpoints, *self.files(), *flags
        )
        if done.returncode:
            raise Failed(f"weft server move: {done.stdout}{done.stderr}")

    def ctl(self, *argv, member=None, text=None):
        """The output of etcdctl."""
        running = [m for m in self.members if m.process.alive()]
        endpoints = member.url if member else ",".join(m.url for m in running)
        done = (member or running[0] if running else self.members[0]).host.run(
            "etcdctl",
            *(["--endpoints", endpoints] if running else []),
            "--cacert",
            self.authority.cert,
            "--cert",
            self.cert,
            "--key",
            self.key,
            *argv,
            env={"ETCDCTL_API": "3"},
            text=text,
        )
        if done.returncode:
            raise Failed(f"etcdctl {argv[0]}: {done.stdout}{done.stderr}")
        return done.stdout

    def keys(self, prefix="/weft/", revision=0):
        return self.ctl("get", "--prefix", "--keys-only", "--rev", revision, prefix).split()

    def revision(self):
        return json.loads(self.ctl("get", "-w", "json", "/"))["header"]["revision"]

    def wait_ready(self):
        wait_until("etcd has a leader", self.revision, every=0.1)

    def leader(self):
        def find():
            for m in self.members:
                if m.process.alive():
                    status = json.loads(self.ctl("endpoint", "status", "-w", "json", member=m))[0]["Status"]
                    if status.get("leader") == status["header"]["member_id"]:
                        return m

        return wait_until("etcd has a leader", find, every=0.1)

    def snapshot(self, path):
        self.ctl("snapshot", "save", path, member=self.leader())

    def restore(self, path):
        """Set the whole cluster back to a snapshot."""
        for m in self.members:
            m.kill()
        for m in self.members:
            shutil.rmtree(m.data)
            self.ctl("snapshot", "restore", path, *m.identity())
        for m in self.members:
            m.start()
        self.wait_ready()


class Relay:
    """Passes TCP on to a member, in threads of the test. It cannot read TLS, so it knows a transaction by its size:
    a fault begins on the first connection whose client sends `size` bytes at once behind the handshake, and after
    `spared` such requests. While a fault lasts, new connections are closed, unless `others` is true."""

    HANDSHAKE_READS = 3
    PROBE_BYTES = range(9000, 12000)  # the read with which a server checks the MTU is no change

    def __init__(self, member, port=RELAY_PORT):
        self.member, self.port = member, port
        self.url = f"https://{member.host.ip4}:{port}"
        self.fault, self.size, self.others, self.spared = None, 0, True, 0
        self.struck, self.released, listening = threading.Event(), threading.Event(), threading.Event()
        threading.Thread(target=self._accept, args=(listening,), daemon=True).start()
        if not listening.wait(30):
            raise Failed("the relay does not listen")

    def hold_request(self, size=600, others=False, spared=0):
        """Keep a request until release(), and deliver it then, even if its client has left."""
        self._arm("hold", size, others, spared)

    def drop_answer(self, size=600, others=False, spared=0):
        """Deliver a request, and nothing that etcd sends on that connection from then on."""
        self._arm("drop", size, others, spared)

    def refuse(self):
        """Close new connections until release(), and leave the others alone."""
        self.struck.set()
        self.others, self.fault = False, self.fault or "refuse"

    def release(self):
        self.fault = None
        self.released.set()

    def close(self):
        self.release()
        self.listener.shutdown(socket.SHUT_RDWR)

    def _arm(self, fault, size, others, spared):
        self.struck, self.released = threading.Event(), threading.Event()
        self.size, self.others, self.spared, self.fault = size, others, spared, fault

    def _accept(self, listening):
        self.member.host.enter()
        self.listener = socket.create_server((self.member.host.ip4, self.port))
        listening.set()
        with self.listener:
            while True:
                try:
                    client, _ = self.listener.accept()
                except OSError:
                    return
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        with client:
            if self.fault and self.struck.is_set() and not self.others:
                return
            try:
                with socket.create_connection((self.member.host.ip4, CLIENT_PORT)) as server:
                    for s in (client, server):
                        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    muted = threading.Event()
                    answers = threading.Thread(target=self._answers, args=(server, client, muted), daemon=True)
                    answers.start()
                    self._requests(client, server, muted)
                    server.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def _requests(self, client, server, muted):
        reads = 0
        while data := client.recv(1 << 20):
            reads += 1
            fault = self.fault
            fits = fault and reads > self.HANDSHAKE_READS and len(data) >= self.size and not self.struck.is_set()
            fits = fits and len(data) not in self.PROBE_BYTES
            if fits and self.spared:
                self.spared -= 1
            elif fits:
                released = self.released
                muted.set()
                self.struck.set()
                if fault == "hold":
                    released.wait()
                server.sendall(data)
                released.wait()
                threading.Event().wait(2)  # etcd cancels the calls of a connection that ends
                return
            server.sendall(data)

    def _answers(self, server, client, muted):
        try:
            while data := server.recv(1 << 20):
                if not muted.is_set():
                    client.sendall(data)
            client.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass
