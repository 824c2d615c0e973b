"""conda-forge's Nomad as a unit of a guest (runtimes.py), where nothing that it starts can outlive the test.

    with Site() as m:
        m.server()
        node = m.guest("node")
        node.start_docker()
        nomad = Nomad(node, is_server=True)
        nomad.start()
"""

import json
import os
import pathlib
import subprocess
from typing import Any

import conda
from machine import FETCHED
from mesh import PATIENCE, making, wait_until
from runtimes import Guest

# The fingerprinters of clouds would ask their metadata services.
CONFIG = """name = "{name}"
data_dir = "/var/lib/nomad"
disable_update_check = true
advertise {{
  http = "{address}"
  rpc = "{address}"
  serf = "{address}"
}}
server {{
  enabled = {is_server}
  bootstrap_expect = 1
  heartbeat_grace = "5m"
}}
client {{
  enabled = true
  network_interface = "eth0"
  preferred_address_family = "ipv4"
  cni_path = "/usr/lib/cni"
  cpu_total_compute = 8000
  gc_disk_usage_threshold = 100
  gc_inode_usage_threshold = 100
  options = {{ "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean" }}
}}
plugin "raw_exec" {{
  config {{ enabled = true }}
}}
plugin "docker" {{
  config {{
    infra_image = "pause:1"
    gc {{ image = false }}
  }}
}}
"""
UNIT = """[Service]
ExecStart=/usr/local/bin/nomad agent -config /etc/nomad.hcl
KillMode=process
"""


def cni_plugins() -> pathlib.Path:
    """Debian's package, which is fetched when it is first needed."""
    folder = FETCHED / "cni"
    with making(folder):
        folder.mkdir(exist_ok=True)
        if not any(folder.glob("*.deb")):
            subprocess.run(["apt-get", "-qq", "download", "containernetworking-plugins"], cwd=folder, check=True)
    return next(folder.glob("*.deb"))


class Nomad:
    """A client, and with `is_server` also the server. A client finds the server by Consul's catalog."""

    def __init__(self, guest: Guest, is_server: bool) -> None:
        self.guest = guest
        guest.path("/usr/local/bin/nomad").write_bytes(conda.program("nomad", "nomad").read_bytes())
        guest.path("/usr/local/bin/nomad").chmod(0o755)
        config = CONFIG.format(name=guest.name, address=guest.ip4, is_server=json.dumps(is_server))
        guest.path("/etc/nomad.hcl").write_text(config)
        guest.path("/etc/systemd/system/nomad.service").write_text(UNIT)
        guest.must("systemctl daemon-reload && docker tag box busybox:1")
        # For bridge mode, Nomad wants plugins, an image that holds the network, and word of the kernel's bridge.
        guest.install(cni_plugins())
        guest.must("docker", "import", "-c", 'CMD ["sleep", "1000000"]', "/srv/image.tar", "pause:1")
        modules = guest.path(f"/usr/lib/modules/{os.uname().release}")
        modules.mkdir(parents=True, exist_ok=True)
        (modules / "modules.builtin").write_text("kernel/net/bridge/bridge.ko\n")

    def start(self) -> None:
        """Start or restart it, and wait until it can run containers."""
        self.guest.must("systemctl", "restart", "nomad")

        def is_ready() -> bool:
            own = [n for n in self.get("nodes") if n["Name"] == self.guest.name]
            return bool(own) and own[0]["Status"] == "ready" and own[0]["Drivers"]["docker"]["Healthy"]

        wait_until(f"Nomad on {self.guest.name} is ready", is_ready, 4 * PATIENCE, every=0.5)

    def get(self, path: str) -> Any:
        return json.loads(self.guest.must("curl", "-sSf", f"http://127.0.0.1:4646/v1/{path}"))

    def run(self, job: str) -> None:
        self.guest.must("nomad", "job", "run", "-detach", "-", text=job)

    def deployment(self, job: str) -> dict[str, Any]:
        """That of the job's current version, or an empty one."""
        found = self.get(f"job/{job}/deployment")
        return found if found and found["JobVersion"] == self.get(f"job/{job}")["Version"] else {}

    def running(self, job: str) -> list[dict[str, Any]]:
        return [a for a in self.get(f"job/{job}/allocations") if a["ClientStatus"] == "running"]

    def wait_deployed(self, job: str) -> None:
        """Until the current version is healthy, and no other runs."""

        def is_done() -> bool:
            d = self.deployment(job)
            return d["Status"] == "successful" and all(a["JobVersion"] == d["JobVersion"] for a in self.running(job))

        wait_until(f"{job} is deployed", is_done, 8 * PATIENCE, every=0.5)
