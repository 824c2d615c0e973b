"""Networks and foreign rules that hosts come with. Each function sets one up on a `Site`.

Docker and wg-quick, with wireguard-go, are the real programs. Tailscale and Calico are stand-ins: the marks, routing
rules and firewall rules that these install, without their daemons.
"""

import contextlib
import dataclasses
import os

from dockerd import Docker
from mesh import Failed, Host, ip


@dataclasses.dataclass
class Site:
    """A host under test, a host outside the mesh that belongs to it, and what the setup has added."""

    host: Host
    outsider: Host
    cleanup: contextlib.ExitStack
    number: int  # below 100, and unique in the mesh
    # Further (address of the host, the outsider's address towards it); None: the application does not see that.
    ways: list[tuple[str, str | None]] = dataclasses.field(default_factory=list)
    containers: list[Host] = dataclasses.field(default_factory=list)
    hides_callers: bool = False
    blocked_source: str | None = None  # an address of the host from which captured calls fail


def must(host: Host, command: str, text: str | None = None) -> str:
    done = host.run("sh", "-ec", command, text=text)
    if done.returncode:
        raise Failed(f"{host.name}: {command}: {done.stderr}")
    return done.stdout


def nft(host: Host, chains: str) -> None:
    must(host, "nft -f -", text=f"table inet own {{\n{chains}\n}}\n")


def cable(s: Site, name: str, here: str, there: str) -> None:
    """A second card, which leads to the outsider."""
    ip("link", "add", name, "netns", s.host.ns, "type", "veth", "peer", "name", name, "netns", s.outsider.ns)
    for h, address in ((s.host, here), (s.outsider, there)):
        must(h, f"ip address add {address} dev {name}; ip link set {name} up")


def plain(_: Site) -> None:
    pass


def bridge(s: Site) -> None:
    h = s.host
    must(
        h,
        "sysctl -qw net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1;"
        "ip link add br0 address $(cat /sys/class/net/eth0/address) type bridge forward_delay 0; ip link set br0 up;"
        f"ip address add {h.ip4}/24 dev br0; ip link set eth0 master br0; ip address flush dev eth0",
    )
    h.add_ipv6(h.ip6, "br0")


def two_cards(s: Site) -> None:
    """Each address has a table of its own, by rules without a priority."""
    cable(s, "eth1", "10.78.0.2/24", "10.78.0.1/24")
    must(
        s.host,
        "ip route add 10.77.0.0/24 dev eth0 table 100; ip route add default via 10.77.0.254 table 100;"
        "ip route add default via 10.78.0.1 table 101; sysctl -qw net.ipv4.conf.all.rp_filter=1;"
        f"ip rule add from {s.host.ip4} table 100; ip rule add from 10.78.0.2 table 101",
    )
    s.ways.append(("10.78.0.2", "10.78.0.1"))


def second_address(s: Site) -> None:
    address = f"10.77.0.{100 + s.number}"
    must(s.host, f"ip address add {address}/24 dev eth0")
    s.ways.append((address, s.outsider.ip4))


def floating_address(s: Site) -> None:
    """As keepalived adds one. Its programs bind it before it is there."""
    address = f"10.77.0.{100 + s.number}"
    must(s.host, f"sysctl -qw net.ipv4.ip_nonlocal_bind=1; ip address add {address}/32 dev eth0")
    s.ways.append((address, s.outsider.ip4))


def nat(s: Site) -> None:
    """A router translates a public address to the host's, and the host is itself a router with masquerade."""
    public = f"10.77.0.{100 + s.number}"
    router = s.host.mesh.host(f"r{s.number}")
    must(router, f"ip address add {public}/24 dev eth0; sysctl -qw net.ipv4.ip_forward=1")
    nft(
        router,
        f"chain a {{ type nat hook prerouting priority -100; ip daddr {public} dnat ip to {s.host.ip4}; }}\n"
        "chain b { type nat hook postrouting priority 100; ct status dnat masquerade; }",
    )
    must(s.host, "iptables -w -t nat -A POSTROUTING -s 10.77.0.0/24 -j MASQUERADE")
    s.ways.append((public, router.ip4))


def wg_quick(s: Site) -> None:
    """A tunnel for everything but the LAN. Its rules drop what comes to the tunnel's address from elsewhere."""
    keys = {h: must(h, "wg genkey").strip() for h in (s.host, s.outsider)}
    sides = ((s.outsider, s.host, "10.99.0.1", "10.99.0.2/32"), (s.host, s.outsider, "10.99.0.2", "0.0.0.0/0, ::/0"))
    for h, peer, address, allowed in sides:
        file = h.dir / f"wg{os.getpid()}-{address[-1]}.conf"  # the name of its socket is the machine's
        file.touch(0o600)
        file.write_text(
            f"[Interface]\nPrivateKey = {keys[h]}\nAddress = {address}/24\nListenPort = 51820\n[Peer]\n"
            f"PublicKey = {must(h, 'wg pubkey', text=keys[peer]).strip()}\n"
            f"Endpoint = {peer.ip4}:51820\nAllowedIPs = {allowed}\n"
        )
        must(h, f"wg-quick up {file} </dev/null >wg.log 2>&1 || {{ cat wg.log >&2; false; }}")
        s.cleanup.callback(h.run, "wg-quick", "down", file)
    s.ways.append(("10.99.0.2", None))
    s.blocked_source = "10.99.0.2"


def tailscale(s: Site) -> None:
    """With an exit node. Its firewall admits addresses of the tailnet only from its interface."""
    cable(s, "tailscale0", "100.64.0.2/32", "100.64.0.1/24")
    for family in ("-4", "-6"):
        must(
            s.host,
            f"ip {family} rule add priority 5210 fwmark 0x80000/0xff0000 lookup main;"
            f"ip {family} rule add priority 5230 fwmark 0x80000/0xff0000 lookup default;"
            f"ip {family} rule add priority 5250 fwmark 0x80000/0xff0000 unreachable;"
            f"ip {family} rule add priority 5270 lookup 52; ip {family} route add default dev tailscale0 table 52",
        )
    must(
        s.host,
        "ip route add throw 10.77.0.0/24 table 52; ip -6 route add throw fd77::/64 table 52;"
        "sysctl -qw net.ipv4.conf.all.src_valid_mark=1",
    )
    nft(
        s.host,
        "chain a { type filter hook prerouting priority mangle;"
        " ct state established,related ct mark & 0xff0000 != 0 meta mark set ct mark & 0xff0000; }\n"
        "chain b { type route hook output priority mangle;"
        " ct state new meta mark & 0xff0000 != 0 ct mark set meta mark & 0xff0000; }\n"
        "chain c { type filter hook input priority 0; iif lo ip saddr 100.64.0.2 accept;"
        ' iifname != "tailscale0" ip saddr 100.64.0.0/10 drop; }',
    )
    s.ways.append(("100.64.0.2", None))


def docker(s: Site) -> None:
    s.containers.append(Docker(s.host).container(f"c{s.number}"))


def calico(s: Site) -> None:
    """It puts its rules first, clears its bits of every packet, and ends mangle early for known connections."""
    rules = """*raw
-I PREROUTING -m mark --mark 0x40000/0x40000 -m rpfilter --validmark --invert -j DROP
-I PREROUTING -i cali+ -j MARK --set-xmark 0x40000/0x40000
-I PREROUTING -j MARK --set-xmark 0x0/0xf0000
-I OUTPUT -j MARK --set-xmark 0x0/0xf0000
COMMIT
*mangle
-I PREROUTING -m mark --mark 0x10000/0x10000 -j ACCEPT
-I PREROUTING -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-I POSTROUTING -j MARK --set-xmark 0x0/0xf0000
COMMIT
*filter
-I INPUT -j MARK --set-xmark 0x0/0xf0000
-I INPUT -m mark --mark 0x10000/0x10000 -j ACCEPT
-I OUTPUT -j MARK --set-xmark 0x0/0xf0000
COMMIT
"""
    for program in ("iptables-restore", "ip6tables-restore"):
        must(s.host, f"{program} -w --noflush", text=rules)
    must(
        s.host,
        "ip rule add priority 99 not fwmark 0x100000/0x100000 lookup 1; ip route add 10.77.0.0/24 dev eth0 table 1",
    )


def notrack(s: Site, inbound: str, outbound: str) -> None:
    nft(
        s.host,
        f"chain a {{ type filter hook prerouting priority -301; {inbound} notrack; }}\n"
        f"chain b {{ type filter hook output priority {-301 if s.host.mesh.capture == 'nftables' else -299};"
        f" {outbound} notrack; }}",
    )


def notrack_port(s: Site) -> None:
    notrack(s, "tcp dport 8080", "tcp sport 8080")
    s.hides_callers = s.host.mesh.capture != "nftables"


def notrack_loopback(s: Site) -> None:
    notrack(s, "iif lo", "oif lo")


def notrack_dns(s: Site) -> None:
    notrack(s, "th sport 53", "th dport 53")


def connection_marks(s: Site) -> None:
    """Whole marks are copied both ways, and one is set for policy routing."""
    for program in ("iptables", "ip6tables"):
        must(
            s.host,
            f"for chain in PREROUTING OUTPUT; do {program} -w -t mangle -A $chain -j CONNMARK --restore-mark; done;"
            f"{program} -w -t mangle -A OUTPUT -p tcp --dport 8081 -j MARK --set-mark 5;"
            f"{program} -w -t mangle -A POSTROUTING -j CONNMARK --save-mark",
        )


SETUPS = {
    f.__name__: f
    for f in (
        plain,
        bridge,
        two_cards,
        second_address,
        floating_address,
        nat,
        wg_quick,
        tailscale,
        docker,
        calico,
        notrack_port,
        notrack_loopback,
        notrack_dns,
        connection_marks,
    )
}
