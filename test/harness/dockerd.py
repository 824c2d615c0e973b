"""Debian's Docker on a plain host, which starts much faster than a guest of runtimes.py.

    docker = Docker(m.host("box"))                    # docker0, 172.17.0.0/16 and fd17::/64
    shop = docker.container("shop", publish={8081: 8080})
    shop.app("shop", 8080, APP)                       # a Host in the network of the container
    shop.http("http://web:8080/")

The daemon shares only the host's network. The agent does not see its socket, so labels need a guest.
"""

import json
import pathlib
import signal
import subprocess

import machine
import runtimes
from mesh import NETNS_ETC, PATIENCE, Failed, Process, wait_until

XTABLES_LOCK = pathlib.Path("/run/xtables.lock")

# Its mounts and processes are in namespaces of their own: they go with it, however it ends.
START = """
set -e
mount --make-rprivate /
mkdir -p /run/systemd/nspawn
mount -t tmpfs tmpfs /run/systemd/nspawn
for top in $CGROUPS; do
    mkdir -p "$top/$SPACE"
    echo 0 >"$top/$SPACE/cgroup.procs"
done
exec systemd-nspawn --quiet --as-pid2 --volatile=overlay --machine="$SPACE" --register=no --keep-unit \\
    --capability=CAP_NET_ADMIN --network-namespace-path="/run/netns/$SPACE" --resolv-conf=off --timezone=off \\
    --link-journal=no --console=pipe "$@"
"""


class Docker:
    def __init__(self, host, *flags):
        """flags: of dockerd. It uses the same flavour of iptables as the host."""
        self.host, self.mesh = host, host.mesh
        self.env = {"PATH": f"{self.mesh.xtables or '/usr/sbin'}:/usr/sbin:/usr/bin"}
        XTABLES_LOCK.touch(0o600)
        nspawn = [
            *runtimes.Guest.nspawn_flags.split(),
            f"--directory={runtimes.files()}",
            f"--bind={XTABLES_LOCK}",
            f"--bind-ro={self.mesh.dir}",
            f"--bind-ro={NETNS_ETC / host.ns}/resolv.conf:/etc/resolv.conf",
            f"--setenv=PATH={self.env['PATH']}",
        ]
        settings = host.dir / "daemon.json"
        settings.write_text(json.dumps(runtimes.DOCKER_STORE))
        dockerd = ["dockerd", f"--config-file={settings}", "--ipv6", "--fixed-cidr-v6=fd17::/64", *flags]
        unshare = "unshare --mount --pid --fork --kill-child --mount-proc".split()
        env = {
            **runtimes.Guest.nspawn_env,
            "SYSTEMD_NSPAWN_LOCK": "0",
            "SPACE": host.ns,
            "CGROUPS": " ".join(map(str, machine.CGROUPS)),
        }
        argv = [*unshare, "sh", "-c", START, "sh", *nspawn, *dockerd]
        self.daemon = Process(host, "dockerd", argv, env=env, within=(), end=signal.SIGKILL)
        self.mesh.cleanups.append(lambda: machine.remove_groups(self.mesh.tag))
        wait_until("Docker has started", self._has_started, 4 * PATIENCE)
        self.pid = self.daemon.pid
        for _ in ("systemd-nspawn", "the first process", "dockerd"):
            self.pid = machine.children(self.pid)[0]
        self.must("sh", "-c", f"{runtimes.IMAGE}; docker import /srv/image.tar box")

    def _has_started(self):
        assert self.daemon.alive(), self.daemon.text()[-2000:]
        return "API listen on" in self.daemon.text()

    def path(self, inside):
        return pathlib.Path(f"/proc/{self.pid}/root{inside}")

    def must(self, *argv):
        """The output of a command beside the daemon."""
        enter = ["nsenter", f"--target={self.pid}", "--all", "--root", "--wd"]
        done = subprocess.run([*enter, *argv], capture_output=True, text=True, timeout=4 * PATIENCE, env=self.env)
        if done.returncode:
            raise Failed(f"{self.host.name}: {' '.join(argv)}: {done.stdout}{done.stderr}")
        return done.stdout

    def container(self, name, network="bridge", publish=None):
        """It runs no server of its own. publish: the host's port -> the container's."""
        ports = [f"--publish={port}:{inner}" for port, inner in (publish or {}).items()]
        self.must("docker", "run", "-d", f"--name={name}", f"--network={network}", *ports, "box", "sleep", "1d")
        c = self.mesh.hosts[name] = runtimes.Container(self, "docker", name)
        return c
