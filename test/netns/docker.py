"""Containers on a host, as Docker makes them: a bridge, namespaces behind it, the rules of its iptables or nftables
back end, and docker-proxy. There is no engine in it: what a container sees of the network is the same.

    box = Docker(m.host("box"))                       # docker0, 172.17.0.0/16
    shop = box.container("shop", publish={8081: 8080})
    shop.app("shop", 8080, APP)
    shop.http("http://web:8080/")

docker.py PORT ADDRESS PORT is docker-proxy: it listens on the host's port and passes connections on to the container's.
"""

import asyncio
import sys

from mesh import HERE, NETNS_ETC, PYTHON, Failed, Host, ip, wait_until

IPTABLES = """*nat
:DOCKER - [0:0]
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER
COMMIT
*filter
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-ISOLATION-STAGE-1 - [0:0]
:DOCKER-ISOLATION-STAGE-2 - [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-ISOLATION-STAGE-1
-A DOCKER-USER -j RETURN
COMMIT
"""
IPTABLES_BRIDGE = """*nat
-A POSTROUTING -s {net}.0/24 ! -o {bridge} -j MASQUERADE
COMMIT
*filter
-A FORWARD -o {bridge} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o {bridge} -j DOCKER
-A FORWARD -i {bridge} ! -o {bridge} -j ACCEPT
-A FORWARD -i {bridge} -o {bridge} -j ACCEPT
-A DOCKER-ISOLATION-STAGE-1 -i {bridge} ! -o {bridge} -j DOCKER-ISOLATION-STAGE-2
-A DOCKER-ISOLATION-STAGE-2 -o {bridge} -j DROP
COMMIT
"""
IPTABLES_PORT = """*nat
-A DOCKER ! -i {bridge} -p tcp --dport {port} -j DNAT --to-destination {to}:{inner}
COMMIT
*filter
-A DOCKER -d {to}/32 ! -i {bridge} -o {bridge} -p tcp --dport {inner} -j ACCEPT
COMMIT
"""
NFTABLES = """table ip docker-bridges {
  chain ports { }
  chain published { }
  chain filter-FORWARD { type filter hook forward priority 0; policy accept; }
  chain nat-OUTPUT { type nat hook output priority -100; policy accept; \
ip daddr != 127.0.0.0/8 fib daddr type local jump ports; }
  chain nat-PREROUTING { type nat hook prerouting priority -100; policy accept; fib daddr type local jump ports; }
  chain nat-POSTROUTING { type nat hook postrouting priority 100; policy accept; }
  chain raw-PREROUTING { type filter hook prerouting priority -300; policy accept; }
}
"""
NFTABLES_BRIDGE = """add rule ip docker-bridges nat-POSTROUTING oifname != "{bridge}" ip saddr {net}.0/24 masquerade
add rule ip docker-bridges filter-FORWARD iifname "{bridge}" accept
add rule ip docker-bridges filter-FORWARD oifname "{bridge}" ct state established,related accept
add rule ip docker-bridges filter-FORWARD oifname "{bridge}" jump published
add rule ip docker-bridges filter-FORWARD oifname "{bridge}" drop
"""
NFTABLES_PORT = """add rule ip docker-bridges ports iifname != "{bridge}" tcp dport {port} dnat to {to}:{inner}
add rule ip docker-bridges published ip daddr {to} tcp dport {inner} accept
add rule ip docker-bridges raw-PREROUTING ip daddr {to} iifname != "{bridge}" drop
"""


def six(net):
    return f"fd{net.split('.')[1]}::"


class Container(Host):
    def __init__(self, docker, name, bridge, address):
        self.docker, self.bridge, self.address = docker, bridge, address
        super().__init__(docker.host.mesh, name, 0)
        self.ip4 = address

    def _namespace(self):
        """With the nameservers of the host, as Docker gives them."""
        host = self.docker.host
        etc = NETNS_ETC / self.ns
        etc.mkdir(parents=True)
        (etc / "resolv.conf").write_text((NETNS_ETC / host.ns / "resolv.conf").read_text())
        (etc / "hosts").write_text("127.0.0.1 localhost\n")
        (etc / "nsswitch.conf").write_text("hosts: files dns\n")
        ip("netns", "add", self.ns)
        self.mesh.namespaces.append(self.ns)
        ip("-batch", "-", text=f"link add eth0 netns {self.ns} type veth peer name veth-{self.name} netns {host.ns}\n")
        ip("-n", host.ns, "link", "set", f"veth-{self.name}", "master", self.bridge, "up")
        net, number = self.address.rsplit(".", 1)
        ip(
            "-n",
            self.ns,
            "-batch",
            "-",
            text=f"link set lo up\nlink set eth0 up\naddress add {self.address}/24 dev eth0\n"
            f"address add {six(net)}{number}/64 dev eth0 nodad\nroute add default via {net}.1\n"
            f"route add default via {six(net)}1\n",
        )


class Docker:
    def __init__(self, host, backend="iptables"):
        self.host, self.is_nft, self.networks = host, backend == "nftables", {}
        self._must("sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
        self._rules(NFTABLES if self.is_nft else IPTABLES)
        self.network("docker0")

    def _must(self, *argv, text=None):
        done = self.host.run(*argv, text=text)
        if done.returncode:
            raise Failed(f"{' '.join(argv)}: {done.stderr}")

    def _rules(self, text):
        self._must(*(["nft", "-f", "-"] if self.is_nft else ["iptables-restore", "-w", "--noflush"]), text=text)

    def network(self, bridge):
        """A separate network, as `docker compose` makes one for each project."""
        net = f"172.{17 + len(self.networks)}.0"
        self.networks[bridge] = [net, 1]
        ip(
            "-n",
            self.host.ns,
            "-batch",
            "-",
            text=f"link add {bridge} type bridge forward_delay 0\naddress add {net}.1/24 dev {bridge}\n"
            f"address add {six(net)}1/64 dev {bridge} nodad\nlink set {bridge} up\n",
        )
        self._rules((NFTABLES_BRIDGE if self.is_nft else IPTABLES_BRIDGE).format(bridge=bridge, net=net))

    def container(self, name, bridge="docker0", publish=None):
        """publish: the host's port -> the container's."""
        network = self.networks[bridge]
        network[1] += 1
        c = Container(self, name, bridge, f"{network[0]}.{network[1]}")
        self.host.mesh.hosts[name] = c
        for port, inner in (publish or {}).items():
            self.host.start(f"docker-proxy-{port}", PYTHON, HERE / "docker.py", port, c.ip4, inner)
            wait_until("docker-proxy listens", lambda port=port: self.host.listens(port))
            self._rules(
                (NFTABLES_PORT if self.is_nft else IPTABLES_PORT).format(
                    bridge=bridge, port=port, to=c.ip4, inner=inner
                )
            )
        return c


async def pass_on(reader, writer):
    try:
        while piece := await reader.read(65536):
            writer.write(piece)
            await writer.drain()
        writer.write_eof()
    except OSError:
        writer.close()


async def proxy(port, address, inner):
    async def take(reader, writer):
        try:
            to_reader, to_writer = await asyncio.open_connection(address, inner)
        except OSError:
            return writer.close()
        await asyncio.gather(pass_on(reader, to_writer), pass_on(to_reader, writer))
        to_writer.close()
        return writer.close()

    server = await asyncio.start_server(take, None, port)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(proxy(int(sys.argv[1]), sys.argv[2], int(sys.argv[3])))
