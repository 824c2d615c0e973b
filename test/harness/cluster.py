"""Several servers on an etcd that weft runs. Without systemd, each member is a child of its server."""

import json
import pathlib

from etcd import program
from mesh import Failed, wait_until
from servers import Server, Servers

CLIENT_PORT, PEER_PORT = 15015, 15016


class Cluster(Servers):
    etcd = None

    def __init__(self, mesh, count, version=None, **env):
        self.mesh, self.all, self.env = mesh, [], env
        self.programs = pathlib.Path(program(version)).parent
        first = self.machine()
        link = ["--link-listen", f"{first.host.ip4}:15013", "--link-advertise", f"{first.host.ip4}:15013"]
        must(first.weft("server", "init", "--cluster", "--advertise", first.address, "--name", first.name, *link))
        self.all.append(first.start().use())
        for _ in range(count - 1):
            self.join(self.machine())
        self.wait_well()

    def machine(self):
        server = Server(self.mesh, self.mesh.host(f"s{len(self.mesh.hosts) + 1}"))
        server.host.env.update(self.env, PATH=f"{self.programs}:{server.host.env['PATH']}")
        return server

    def try_join(self, server, token, *flags):
        return server.weft("server", "join", token, "--advertise", server.address, "--name", server.name, *flags)

    def join(self, server, *flags):
        said = must(self.try_join(server, self.token(), *flags))
        self.all = [s for s in self.all if s is not server] + [server.start()]
        wait_until(f"{server.name} votes", lambda: member_file(server)["votes"], every=0.1)
        return said

    def add(self):
        self.join(self.machine())
        self.wait_linked()

    def etcd_leader(self):
        """The server beside it."""

        def leads(server):
            status = json.loads(etcdctl(server, "endpoint", "status", "-w", "json").stdout)[0]["Status"]
            return status.get("leader") == status["header"]["member_id"]

        return wait_until("etcd has a leader", lambda: next(filter(leads, self.working()), None), every=0.1)

    def move_etcd_leader(self, server):
        """Makes the member beside this server the leader."""
        status = json.loads(etcdctl(server, "endpoint", "status", "-w", "json").stdout)[0]["Status"]
        must(etcdctl(self.etcd_leader(), "move-leader", f"{status['header']['member_id']:x}"))
        wait_until("it leads", lambda: self.etcd_leader() is server)

    def wait_well(self):
        def is_well():
            for s in self.working():
                status = s.get("/v1/status")
                if status["problems"] or status["storage"]["endpoints"].count(",") + 1 != len(self.working()):
                    raise Failed(f"{s.name}: {status['problems']} {status['storage']}")
            return True

        self.wait_linked()
        wait_until("all is well", is_well, 60, every=0.2)


def must(done):
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def member_file(server):
    return json.loads((server.host.state / "etcd/member.json").read_text())


def etcdctl(server, *argv, files=None, text=None):
    folder = files or server.host.state / "etcd"
    tls = ["--cacert", server.host.state / "etcd/ca.pem", "--cert", folder / "cert.pem", "--key", folder / "key.pem"]
    endpoint = f"https://{server.host.ip4}:{CLIENT_PORT}"
    return server.host.run("etcdctl", "--endpoints", endpoint, *tls, *argv, text=text)
