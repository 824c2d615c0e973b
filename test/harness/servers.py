"""Several servers on a real etcd, in the hosts of a Mesh.

    with Mesh() as m:
        servers = Servers(m)                # s1, s2 and s3, and an etcd of one member; members=3 for three
        m.host("web").service("web", 8080).join()
        servers.writer().kill()             # also stop, start, pause, resume, unplug, plug, block, unblock
        servers.writer().use()              # Mesh.api, apply and token now call this server

Mesh.close() ends everything.
"""

import json
import shutil
import signal
import tempfile

from etcd import Etcd
from mesh import PORT, Failed, ask, binary, ip, wait_until

LINK_PORT = 15013


class Server:
    def __init__(self, mesh, host):
        self.mesh, self.host, self.name = mesh, host, host.name
        self.address = f"{host.ip4}:{PORT}"
        self.process = None
        self.program, self.env = None, {}  # in place of the binary under test; further variables
        self.is_paused = self.is_unplugged = False

    def start(self, ready=True):
        self.process = self.host.start(
            "server", *self.host.as_service, self.program or binary(), "server", "run", env=self.env
        )
        if ready:
            wait_until(f"{self.name} is ready", lambda: self.api("GET", "/readyz")[0] == 200)
        return self

    def clone(self, name):
        """A server on another machine with a copy of this one's disk. It is not started."""
        twin = Server(self.mesh, self.mesh.host(name))
        self.pause()
        try:
            shutil.copytree(
                self.host.state, twin.host.state, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*-shm")
            )
        finally:
            self.resume()
        ini = (self.host.config / "server.ini").read_text()
        (twin.host.config / "server.ini").write_text(ini.replace(str(self.host.dir), str(twin.host.dir)))
        return twin

    def snapshot(self):
        """Restart it, and return a function that restarts it with the disk of this moment."""
        saved = tempfile.mkdtemp(dir=self.mesh.dir)
        self.stop()
        shutil.copytree(self.host.state, saved, dirs_exist_ok=True)
        self.start()

        def put_back():
            self.kill()
            shutil.rmtree(self.host.state)
            shutil.copytree(saved, self.host.state)
            self.start(ready=False)

        return put_back

    def take_root_key(self):
        """Make the root's key a file of this server alone, as in a mesh of release 0.4.0."""
        old = self.host.dir / "old-root.key"
        for argv in ("offline", old), ("rotate", "--root", "--root-key", old, "--wait"):
            done = self.weft("ca", *argv)
            if done.returncode:
                raise Failed(f"weft ca {argv[0]}: {done.stdout}{done.stderr}")

    def problems(self):
        return json.loads(self.weft("status", "-o", "json").stdout).get("problems", [])

    def use(self):
        self.mesh.control, self.mesh.server_process = self.host, self.process
        return self

    def api(self, method, target, body=None):
        """(status, decoded answer)."""
        status, text = ask(self.host.socket, method, target, json.dumps(body) if isinstance(body, dict) else body)
        return status, json.loads(text) if text[:1] in ("{", "[") else text

    def get(self, target):
        status, answer = self.api("GET", target)
        if status != 200:
            raise Failed(f"GET {target} at {self.name}: {status} {answer}")
        return answer

    def weft(self, *argv, **more):
        return self.host.weft(*argv, **more)

    def states(self):
        """The state of each server by its name, as this one sees it."""
        return {x["name"]: x["state"] for x in self.get("/v1/servers")["items"]}

    def works(self):
        return self.process.alive() and not self.is_paused and not self.is_unplugged

    def kill(self):
        self.process.kill()

    def stop(self):
        self.process.stop()

    def pause(self):
        self.is_paused = True
        self.process.popen.send_signal(signal.SIGSTOP)

    def resume(self):
        self.is_paused = False
        self.process.popen.send_signal(signal.SIGCONT)

    def unplug(self):
        """As a machine without power: no packet leaves or arrives, and no connection is reset."""
        self.is_unplugged = True
        ip("-n", self.mesh.lan.ns, "link", "set", "dev", self.name, "nomaster")

    def plug(self):
        self.is_unplugged = False
        ip("-n", self.mesh.lan.ns, "link", "set", "dev", self.name, "master", "br0")

    def nft(self, text):
        done = self.host.run("nft", "-f", "-", text=text)
        if done.returncode:
            raise Failed(f"nft: {done.stderr}")

    def block(self, *ports):
        """Drop what arrives from or for these TCP ports, such as LINK_PORT or etcd.CLIENT_PORT."""
        listed = ", ".join(map(str, ports))
        self.nft(
            "table inet blocked {\nchain in {\ntype filter hook input priority -10\n"
            f"tcp dport {{ {listed} }} drop\ntcp sport {{ {listed} }} drop\n}}\n}}\n"
        )

    def unblock(self):
        self.nft("table inet blocked\ndelete table inet blocked\n")


class Servers:
    def __init__(self, mesh, count=3, members=1, etcd=None, init_flags=(), first=None):
        """`members` is what Etcd takes as its hosts. With a count of 1, add() brings further servers later. `first` is
        from start_first()."""
        self.mesh = mesh
        first = first or self.start_first(mesh, init_flags)
        self.all = [first]
        self.etcd = etcd or Etcd(mesh, members)
        self.etcd.move(first.host)
        for _ in range(count - 1):
            self.add(wait=False)
        self.wait_linked()

    @staticmethod
    def start_first(mesh, init_flags=(), advertise=None):
        """The server s1, on SQLite."""
        first = Server(mesh, mesh.host("s1"))
        done = first.weft("server", "init", "--advertise", advertise or first.address, *init_flags)
        if done.returncode:
            raise Failed(f"weft server init: {done.stdout}{done.stderr}")
        link = f"link_advertise = {first.host.ip4}:{LINK_PORT}\n" if advertise else ""
        ini = first.host.config / "server.ini"
        ini.write_text(ini.read_text().replace("[server]\n", f"[server]\nname = s1\n{link}"))
        return first.start().use()

    def __getitem__(self, key):
        return self.all[key] if isinstance(key, int) else next(s for s in self.all if s.name == key)

    def __iter__(self):
        return iter(self.all)

    def token(self):
        status, answer = self.working()[0].api("POST", "/v1/tokens", {"server": True})
        if status != 201:
            raise Failed(f"token: {status} {answer}")
        return answer["token"]

    def add(self, wait=True):
        server = Server(self.mesh, self.mesh.host(f"s{len(self.all) + 1}"))
        done = server.weft("server", "join", self.token(), "--advertise", server.address, "--name", server.name)
        if done.returncode:
            raise Failed(f"weft server join: {done.stdout}{done.stderr}")
        self.all.append(server.start(ready=False))
        if wait:
            self.wait_linked()
        return server

    def working(self):
        return [s for s in self.all if s.works()]

    def wait_linked(self):
        """Until each server that works sees all the others that do, with their addresses, and there is a writer."""

        def linked(server):
            items = server.get("/v1/servers")["items"]
            up = {x["name"] for x in items if x["state"] == "up" and x["advertise"]}
            return up >= {s.name for s in self.working()} and any(x["writer"] and x["name"] in up for x in items)

        wait_until("the servers are linked", lambda: all(linked(s) for s in self.working()), every=0.1)

    def writer(self):
        def find():
            for s in self.working():
                if any(x["self"] and x["writer"] and x["state"] == "up" for x in s.get("/v1/servers")["items"]):
                    return s

        return wait_until("a server is the writer", find, every=0.1)

    def followers(self):
        writer = self.writer()
        return [s for s in self.working() if s is not writer]

    def server_of(self, host):
        """The server that has the session of a host's agent, or None."""
        link = host.status()["link"]
        return self[link["server"]] if link["connected"] else None

    def pin(self, host, server):
        """Restart the agent of `host` so that it connects to `server`. It stays free to leave."""
        if host.agent:
            host.agent.stop()
        folder = host.state / "agent"
        host_id = json.loads((folder / "agent.json").read_text())["hostId"]
        (folder / "servers.json").write_text(json.dumps({"hostId": host_id, "addresses": [server.address]}))
        host.start_agent()
        wait_until(f"{host.name} is connected to {server.name}", lambda: self.server_of(host) is server)
        return host
