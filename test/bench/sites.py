"""The CPU time of a change of one site at a gateway with 1,000 TLS sites.

Run as root: python3 test/bench/sites.py
"""

import json
import pathlib
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "harness"))

from mesh import Mesh  # noqa: E402

SITES = 1000
CHANGES = 5
SETTLE_SECONDS = 1.2  # the agent saves its state after it has acknowledged a change


def document(group: str, kind: str, i: int, spec: object) -> str:
    return "---\n" + json.dumps({"apiVersion": group, "kind": kind, "metadata": {"name": f"s{i}"}, "spec": spec}) + "\n"


def key_pair(folder: pathlib.Path) -> dict[str, str]:
    certificate, key = folder / "site.crt", folder / "site.key"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=*.test"
    subprocess.run([*command.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return {"certificate": certificate.read_text(), "privateKey": key.read_text()}


def credential(i: int, pair: dict[str, str]) -> str:
    return document("weft/v1", "Credential", i, pair)


def gateway(i: int, *aliases: str) -> str:
    hosts = [f"s{i}.test", *aliases]
    servers = [
        {"port": {"number": port, "name": protocol.lower(), "protocol": protocol}, "hosts": hosts, "tls": tls}
        for port, protocol, tls in (
            (443, "HTTPS", {"mode": "SIMPLE", "credentialName": f"s{i}"}),
            (80, "HTTP", {"httpsRedirect": True}),
        )
    ]
    return document("networking.istio.io/v1", "Gateway", i, {"selector": {"istio": "edge"}, "servers": servers})


def route(i: int, seconds: int = 1) -> str:
    http = [{"timeout": f"{seconds}s", "route": [{"destination": {"host": "web"}}]}]
    spec = {"hosts": [f"s{i}.test"], "gateways": [f"s{i}"], "http": http}
    return document("networking.istio.io/v1", "VirtualService", i, spec)


def cpu_ms(pid: int) -> float:
    return sum(int(t.read_text().split()[0]) for t in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e6


def main() -> None:
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, protocol="http").join()
        edge = m.host("edge").service("edge", 0, kind="gateway", label_istio="edge").join()
        pair = key_pair(m.dir)
        m.apply("".join(credential(i, pair) + gateway(i) + route(i) for i in range(SITES)))
        time.sleep(4 * SETTLE_SECONDS)
        pids = {"server": m.server_process.popen.pid, "agent": edge.agent.popen.pid}
        for kind, changes in (
            ("VirtualService", [route(i, 2) for i in range(CHANGES)]),
            ("Credential", [credential(i, key_pair(m.dir)) for i in range(CHANGES)]),
            ("Gateway", [gateway(i, f"alias{i}.test") for i in range(CHANGES)]),
        ):
            before = {name: cpu_ms(pid) for name, pid in pids.items()}
            for change in changes:
                m.apply(change)
                time.sleep(SETTLE_SECONDS)
            costs = (f"{name} {(cpu_ms(pid) - before[name]) / CHANGES:5.1f} ms" for name, pid in pids.items())
            print(f"{kind:16}", ", ".join(costs))


if __name__ == "__main__":
    main()
