"""Traffic that does not use the mesh, between hosts that have joined it and between hosts that have not."""

from mesh import PYTHON, Host, Mesh, wait_until

from .loads import BULK, BUSY, NEW, Row
from .pair import FIREWALL, TOOLS, Pair, add_rules

PORT = 8092
TRACKED = {
    "outside": Row("http", BUSY),
    "outside-new": Row("http", NEW),
    "outside-bulk": Row("http", BULK, "MB"),
    "outside-udp": Row("udp", "", "round trip"),
}
# The same, after the agents have stopped tracking such traffic.
UNTRACKED = {"untracked": TRACKED["outside"], "untracked-udp": TRACKED["outside-udp"]}
# The rules of the hosts that have not joined.
CONTROLS = {"no rules": "", "firewall": FIREWALL}
# Fills a third of the table of tracked connections.
FLOWS = """import socket
s = socket.socket(type=socket.SOCK_DGRAM)
for i in range(int(open("/proc/sys/net/netfilter/nf_conntrack_max").read()) // 3):
    s.sendto(b"", (socket.inet_ntoa((0x7F010000 + i).to_bytes(4, "big")), 7777))
"""


def start(shop: Host, web: Host) -> Pair:
    """Servers that are not in the mesh."""
    origin = web.start("origin-outside", TOOLS / "origin", "-p", PORT, "-a", "0.0.0.0")
    servers = [origin, web.start("datagrams", TOOLS / "datagrams", PORT)]
    wait_until("the servers listen", lambda: web.run("ss", "-Hltun", f"sport = {PORT}").stdout.count("\n") == 2)
    return Pair(shop, dict.fromkeys(("http", "udp"), (web.ip4, PORT)), [], servers)


def start_control(mesh: Mesh, rules: str) -> Pair:
    shop, web = mesh.host("shop"), mesh.host("web")
    add_rules(rules, shop, web)
    return start(shop, web)


def stop_tracking(pair: Pair) -> None:
    """Have the agents exempt the traffic outside the mesh, as they do where the table fills."""
    for host in pair.caller, pair.web:
        host.run(PYTHON, "-c", FLOWS, seconds=300).check_returncode()
        wait_until("the agent stops tracking", lambda: "weft-untracked" in host.run("nft", "list", "tables").stdout)
        host.run("conntrack", "--delete", "--proto", "udp", "--dport", 7777, seconds=300).check_returncode()
