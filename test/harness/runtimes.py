"""Hosts with Debian's Docker, Podman and firewalls. None of these programs starts by itself.

    with Site() as m:
        m.server()
        box = m.guest("box")                          # a Machine; m.host() is a plain namespace
        box.start_docker()
        shop = box.container("docker", "shop", "-p 8081:8080")
        shop.http("http://web:8080/")                 # a Host in the network of the container

A container runs busybox's httpd at port 8080, which answers with its name. `runtimes.py` builds the guests' files.

The programs are those of this machine's Debian. With WEFT_RUNTIMES=trixie they are those of Debian 13, and Docker uses
containerd's image store. WEFT_RUNTIMES=docker-28 is the same with the daemon of DOCKER_28.
"""

import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess

import debian
import machine
from mesh import NAMESERVER, NETNS_ETC, PATIENCE, ROOT, Failed, Host, Mesh, binary, ip, making, wait_until

PACKAGES = """docker.io podman netavark aardvark-dns crun busybox-static iptables ufw firewalld systemd-resolved
curl""".split()
VARIANT = os.environ.get("WEFT_RUNTIMES", "")
assert VARIANT in ("", "trixie", "docker-28"), f"WEFT_RUNTIMES={VARIANT} is unknown"
# Of Debian 14, which is not released yet. Take the next version when the mirrors no longer have this one.
DOCKER_28 = "docker.io_28.5.2+dfsg4-5_amd64.deb"
DOCKER_28_HASH = "SHA256:69a59cc77a1fb8ee9ad6859abc2e6de5d76b70887405595c2b1307818fecf682"
DOCKER_28_FOLDER = ROOT / "build/machines" / DOCKER_28.replace(".", "-")
# The guests' files are an overlay, on which no other can be mounted.
DOCKER_STORE = (
    {"storage-driver": "native", "features": {"containerd-snapshotter": True}} if VARIANT else {"storage-driver": "vfs"}
)

IMAGE = r"""set -e; mkdir -p /srv/image/bin /srv/image/www /srv/image/etc; cd /srv/image
cp /bin/busybox bin/; for p in sh httpd wget sleep timeout hostname test; do ln -sf busybox bin/$p; done
printf '#!/bin/sh\nhostname >/www/index.html; exec httpd -f -p 8080 -h /www\n' >bin/serve; chmod +x bin/serve
echo 'hosts: files dns' >etc/nsswitch.conf
tar -cf /srv/image.tar ."""


def fetch_docker_28() -> None:
    with making(DOCKER_28_FOLDER):
        if (DOCKER_28_FOLDER / "complete").exists():
            return
        url, deb = f"{debian.mirrors()[0][0]}pool/main/d/docker.io/{DOCKER_28}", DOCKER_28_FOLDER / "docker.deb"
        DOCKER_28_FOLDER.mkdir(exist_ok=True)
        subprocess.run(["/usr/lib/apt/apt-helper", "download-file", url, str(deb), DOCKER_28_HASH], check=True)
        subprocess.run(["dpkg-deb", "--extract", deb, DOCKER_28_FOLDER], check=True)
        (DOCKER_28_FOLDER / "complete").touch()


def files(name="runtimes", *more):
    if VARIANT == "docker-28":
        fetch_docker_28()
    if VARIANT:
        clients = ("docker-cli", "docker-buildx", "docker-compose")
        return debian.install("runtimes-trixie", {*PACKAGES, *clients, *more, *debian.libraries(binary())}, "trixie")
    client = [] if debian.mirrors()[0][1] == "bookworm" else ["docker-cli"]
    return debian.install(name, {*PACKAGES, *client, *more, *debian.libraries(binary())})


def way_to(caller: Host, url: str) -> str:
    """How a call reaches a container: "direct", through the "agent", or it is "refused"."""
    answer = caller.http(url, timeout=2)
    if answer.status != 200:
        return "refused"
    return "agent" if "x-envoy-upstream-service-time" in answer.headers else "direct"


class Container(Host):
    """What it runs is a process of this machine, in the network of the real container."""

    def __init__(self, guest, runtime, name):
        self.guest, self.runtime = guest, runtime
        super().__init__(guest.mesh, name, 0)
        self.ip4 = self.run("ip", "-4", "-br", "address", "show", "eth0").stdout.split()[2].split("/")[0]

    def _outer_pid(self):
        inner = self.guest.must(self.runtime, "inspect", "--format", "{{.State.Pid}}", self.name).strip()
        wanted = os.readlink(self.guest.path(f"/proc/{inner}/ns/net"))
        for process in pathlib.Path("/proc").glob("[0-9]*"):
            try:
                if os.readlink(process / "ns/net") == wanted:
                    return process.name
            except OSError:  # it has ended
                pass
        raise Failed(f"the container {self.name} does not run")

    def _namespace(self):
        pid, etc = self._outer_pid(), NETNS_ETC / self.ns
        etc.mkdir(parents=True)
        for name in ("resolv.conf", "hosts", "nsswitch.conf"):
            shutil.copyfile(f"/proc/{pid}/root/etc/{name}", etc / name)
        ip("netns", "attach", self.ns, pid)
        self.mesh.namespaces.append(self.ns)


class Guest(machine.Machine):
    # A runtime makes keyrings and device filters, and sets the sysctls of its network.
    nspawn_flags = "--system-call-filter=add_key --system-call-filter=keyctl --system-call-filter=bpf"
    if VARIANT == "docker-28":
        nspawn_flags += "".join(
            f" --bind-ro={DOCKER_28_FOLDER}{p}:{p}" for p in ("/usr/sbin/dockerd", "/usr/sbin/docker-proxy")
        )
    nspawn_env = {"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1", "SYSTEMD_NSPAWN_API_VFS_WRITABLE": "network"}

    def use_legacy_iptables(self):
        for name in ("iptables", "ip6tables"):
            self.must("update-alternatives", "--set", name, f"/usr/sbin/{name}-legacy")
        manual = (ROOT / "docs/explanations/capture.md").read_text()
        lock, drop_in = re.search(r"Legacy iptables needs the line `(.*?)`.*?\n\n(.*?)\n\n", manual, re.S).groups()
        self.path("/etc/tmpfiles.d/xtables.conf").write_text(lock)
        for unit in ("weft-agent", "weft-guard", "weft-guard-boot"):
            self.path(f"/etc/systemd/system/{unit}.service.d").mkdir()
            self.path(f"/etc/systemd/system/{unit}.service.d/legacy.conf").write_text(drop_in)
        self.must("systemd-tmpfiles --create xtables.conf && systemctl daemon-reload")

    def start_docker(self, settings=None):
        self.must(IMAGE)
        self.path("/etc/docker").mkdir(exist_ok=True)
        self.path("/etc/docker/daemon.json").write_text(json.dumps(DOCKER_STORE | (settings or {})))
        self.must("systemctl start docker && docker import /srv/image.tar box", seconds=6 * PATIENCE)

    def start_podman(self):
        self.must(IMAGE)
        self.path("/etc/containers/storage.conf").write_text(
            '[storage]\ndriver = "vfs"\nrunroot = "/run/containers/storage"\n'
            'graphroot = "/var/lib/containers/storage"\n'
        )
        self.path("/etc/containers/containers.conf").write_text(
            '[containers]\ncgroups = "disabled"\ndefault_ulimits = []\n'
        )
        self.must("podman import /srv/image.tar box", seconds=6 * PATIENCE)

    def launch(self, runtime, name, flags=""):
        self.must(runtime, "run", "-d", "--name", name, "--hostname", name, *shlex.split(flags), "box", "serve")

    def container(self, runtime, name, flags=""):
        self.launch(runtime, name, flags)
        c = self.mesh.hosts[name] = Container(self, runtime, name)
        wait_until(f"{name} listens", lambda: c.listens(8080))
        return c

    def container_problems(self):
        """{code: sentence}, without those that a busy machine can cause."""
        status = self.status()
        problems = zip(status["problemCodes"], status["problems"])
        return {code: text for code, text in problems if code.startswith(("container", "application", "firewall"))}


class Site(Mesh):
    def __init__(self, **more):
        self.root = files()
        super().__init__(**more)

    def guest(self, name):
        """A plain host has to be made first."""
        self.number += 1
        g = self.hosts[name] = Guest(self, name, 9 + self.number)
        g.wait_booted()
        shutil.copy(binary(), g.path("/root/weft"))
        g.must(f"/root/weft install && rm /root/weft && ip route add default via {NAMESERVER}")
        return g

    def close(self, force=False):
        super().close(force)
        machine.remove_groups(self.tag)


if __name__ == "__main__":
    files()
