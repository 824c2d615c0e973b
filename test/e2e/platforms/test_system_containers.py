"""The agent's unit in an unprivileged container of systemd-nspawn, which has no iptables."""

import shutil

import debian
import machine
import pytest
from conftest import APP
from fixtures.documents import STRICT_TIER
from mesh import NAMESERVER, Mesh, binary, ip, wait_until

pytestmark = pytest.mark.takes_long


class Container(machine.Machine):
    nspawn_flags = "--private-users=pick --private-users-ownership=chown"
    has_own_network = True

    def connect(self):
        """Move the card in, and let the harness use the container's network."""
        ip("-n", self.ns, "link", "set", "eth0", "netns", str(self.leader))
        ip("netns", "delete", self.ns)
        ip("netns", "attach", self.ns, str(self.leader))
        self.must(f"ip link set eth0 up; ip address add {self.ip4}/24 dev eth0; ip route add default via {NAMESERVER}")


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.root = debian.install("bare", debian.libraries(binary()))
        mesh.cleanups.append(lambda: machine.remove_groups(mesh.tag))
        mesh.server()
        mesh.host("stranger")
        mesh.host("shop").service("shop", 8080, protocol="http").app("shop", 8080, APP).join()
        mesh.apply(STRICT_TIER)
        box = mesh.hosts["box"] = Container(mesh, "box", 100)
        box.wait_booted()
        box.connect()
        shutil.copy(binary(), box.path("/root/weft"))
        box.must("! command -v iptables && /root/weft install")
        box.must("weft", "join", mesh.token(), "--name", "box")
        box.service("box", 8080, protocol="http", label_tier="safe", run_as="root").app("box", 8080, APP).start_agent()
        yield mesh


def test_calls_pass_in_both_directions_and_a_guarded_port_stays_closed(m):
    box, url = m["box"], f"http://{m['box'].ip4}:8080/"
    assert box.must("cat /proc/self/uid_map").split()[1] != "0"
    m.wait_service(m["shop"], "http://box:8080/")
    m.wait_service(m["shop"], url)
    call = "import urllib.request; print(urllib.request.urlopen('http://shop:8080/').read().decode())"
    assert "/sa/box" in wait_until("it calls as its service", lambda: box.run("python3", "-c", call).stdout)
    assert not box.settle().status()["problems"]
    assert box.weft("doctor").returncode == 0, box.weft("doctor").stdout
    for command in ("nft flush ruleset", "systemctl restart weft-agent", "systemctl stop weft-agent"):
        box.must(command)
        assert m["stranger"].http(url, timeout=1).status == 0
    box.start_agent()
    m.wait_service(m["shop"], "http://box:8080/")


def test_the_unit_restarts_with_other_marks(m):
    box = m["box"]
    load = m["shop"].load("http://box:8080/")
    load.wait_for(10)
    box.path("/etc/weft/agent.ini").write_text("[agent]\nmark_mask = 0x00100020\n")
    box.must("systemctl restart weft-agent")
    assert "fwmark 0x20/0x100020" in box.must("ip rule")
    assert "mark_mask has changed" in box.agent.journal() and box.agent.show("NRestarts") == "0"
    load.wait_for(10)
    load.stop()
    m.wait_service(m["shop"], "http://box:8080/")
    assert not box.settle().status()["problems"]


def test_containers_inside_it_are_reported(m):
    box = m["box"]
    box.must("ip link add docker0 type bridge; ip address add 172.17.0.1/16 dev docker0; ip link set docker0 up")
    wait_until("status has the remedy", lambda: "install iptables" in str(box.settle().status()["problems"]))
    assert "capture-refused" not in box.status()["problemCodes"]
    m.wait_service(m["shop"], "http://box:8080/")
