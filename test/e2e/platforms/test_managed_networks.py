"""The names of the mesh on a host whose network NetworkManager manages, with and without systemd-resolved."""

import shutil

import machine
import pytest
from conftest import APP
from mesh import NAMESERVER, Mesh, binary, wait_until

pytestmark = pytest.mark.takes_long


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.root = "/"
        mesh.cleanups.append(lambda: machine.remove_groups(mesh.tag))
        mesh.server()
        mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        yield mesh


def wait_names(h):
    for name in ("web", "web.default.svc.cluster.local"):
        wait_until(f"{name} is called", lambda name=name: h.run("curl", "-f", f"http://{name}:8080/").returncode == 0)


def switch_off_and_on(h):
    wait_names(h)
    h.must("nmcli networking off")
    wait_until("the address is gone", lambda: h.ip4 not in h.must("ip address"))
    h.must("nmcli networking on")
    wait_until("the address is back", lambda: h.ip4 in h.must("ip address"))
    wait_names(h)


@pytest.mark.parametrize("resolver", ["resolved", "file"])
def test_short_names_survive_networking_off_and_on(m, resolver):
    m.number += 1
    h = m.hosts[resolver] = machine.Machine(m, resolver, 9 + m.number)
    h.wait_booted()
    h.install("network-manager", *["libnss-resolve"] * (resolver == "resolved"))
    h.must("ip address flush dev eth0; systemctl restart dbus NetworkManager; systemctl try-restart '*-resolved*'")
    h.must(
        f"nmcli connection add type ethernet ifname eth0 con-name lan ip4 {h.ip4}/24 gw4 {NAMESERVER} "
        f"ipv4.dns {NAMESERVER} ipv6.method disabled && nmcli connection up lan"
    )
    assert ("127.0.0.53" in h.must("cat /etc/resolv.conf")) == (resolver == "resolved")
    shutil.copy(binary(), h.path("/root/weft"))
    h.must("/root/weft install")
    h.must("weft", "join", m.token(), "--name", resolver, "--start")
    switch_off_and_on(h)

    h.must("systemctl stop NetworkManager && rm -rf /run/NetworkManager && weft agent resolved --remove")
    h.must("systemctl restart weft-agent && systemctl start NetworkManager && nm-online")  # the order of a boot
    switch_off_and_on(h)

    if resolver == "resolved":  # an upgrade from a release that left the link to NetworkManager
        h.must("systemctl stop NetworkManager && rm -rf /run/NetworkManager && systemctl start NetworkManager")
        wait_until("it has the link", lambda: "weft0:connect" in h.must("nmcli -t -f DEVICE,STATE device"))
        h.must("systemctl restart weft-agent")
        switch_off_and_on(h)

    h.must("weft agent resolved --remove")
    assert not h.run("grep -rl weft0 /run/NetworkManager/conf.d /etc/NetworkManager").stdout
