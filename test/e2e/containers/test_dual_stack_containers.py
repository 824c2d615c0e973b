"""A network of Podman with both families: IPv6 is as open, and as guarded, as IPv4."""

import pytest
from conftest import APP
from fixtures.documents import STRICT_NAMESPACE
from mesh import wait_until
from runtimes import Site

pytestmark = pytest.mark.takes_long


@pytest.mark.parametrize("has_firewalld", [False, True])
def test_registered_ports_stay_open_by_ipv6_until_they_are_guarded(has_firewalld):
    with Site() as m:
        m.server()
        member, stranger, box = m.host("member").join(), m.host("stranger"), m.guest("box")
        if has_firewalld:
            box.must("systemctl start firewalld && firewall-cmd --add-port=8090/tcp", seconds=120)
        box.must("sysctl -w net.ipv6.conf.all.forwarding=1")
        box.start_podman()
        box.must("podman network create --ipv6 --subnet 10.95.0.0/24 --subnet fd00:5::/64 six")
        box.container("podman", "shop", "--network six -p 8081:9090 -p 8084:9090").app("shop", 9090, APP)
        near = box.container("podman", "near", "--network six")
        box.app("own", 8090, APP)
        calls = [(stranger, 8081), (stranger, 8084), (stranger, 8090), (member, 8081), (near, 8090)]

        def served():
            return {
                (caller.name, port, address)
                for caller, port in calls
                for address in (box.ip4, f"[{box.ip6}]")
                if caller.http(f"http://{address}:{port}/", timeout=2).status == 200
            }

        wait_until("all are served", lambda: len(served()) == 2 * len(calls))
        before = served()
        box.service("shop", 8081, protocol="http").service("own", 8090, protocol="http").join()
        m.wait_service(member, "http://shop:8081/")
        m.wait_service(near, "http://own.mesh:8090/")
        assert served() == before
        assert near.http("http://[fd00:5::1]:8081/").status == 200
        assert stranger.http(f"http://[{box.ip6}]:8081/").json()["peer"] == stranger.ip6
        m.apply(STRICT_NAMESPACE)
        wait_until("only the member is served", lambda: {name for name, _, _ in served()} == {"member"})
        assert served() == {call for call in before if call[0] == "member"}
