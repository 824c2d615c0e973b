"""The agent undoes edits of its guard, and status shows that it did."""

import contextlib
import resource

import pytest
from fixtures.documents import STRICT
from mesh import APP, Mesh, UnixHTTP, wait_until

NOTE = "has removed or changed weft's rules"
# By backend: a change that does not concern weft, an edit of the guard, and the command that shows it.
IPTABLES = (
    "iptables -w -A INPUT -p udp --dport 9 -j DROP",
    "iptables -w -R WEFT_GUARD_INPUT 1 -j ACCEPT",
    "iptables -w -S WEFT_GUARD_INPUT",
)
EDITS = {
    "nftables": (
        "nft 'add table inet other; add chain inet other c { type filter hook forward priority 0; policy drop; }'",
        "nft 'add table inet weft-guard { flags dormant; }'",
        "nft list table inet weft-guard",
    ),
    "iptables-nft": IPTABLES,
    "iptables-legacy": IPTABLES,
}


@pytest.mark.parametrize("backend", EDITS)
def test_an_edit_is_undone_and_noted(backend):
    harmless, edit, show = EDITS[backend]
    with Mesh(capture=backend) as m:
        m.server()
        m.apply(STRICT)
        h = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        assert h.run(harmless).returncode == 0
        assert h.weft("agent", "reload").returncode == 0
        before = h.run(show).stdout
        assert before and NOTE not in h.weft("status").stdout
        assert h.run(edit).returncode == 0
        wait_until("status shows the repair", lambda: NOTE in h.weft("status").stdout, every=0.2)
        assert h.run(show).stdout == before
        wait_until("the server shows it too", lambda: NOTE in m.control.weft("status").stdout, every=0.2)


def test_an_agent_without_a_free_descriptor_still_finds_its_rules():
    def review_host():
        page.request("POST", "/settle")
        with page.getresponse() as response:
            assert response.status == 200 and response.read()

    def holder():
        return next((p["pid"] for p in h.status()["processes"] if p["name"] == "weft-guard"), None)

    with Mesh(capture="nftables") as m:
        m.server()
        m.apply(STRICT)
        h = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join().settle()
        before = wait_until("the backstop has its holder", holder)
        with contextlib.closing(UnixHTTP(h.agent_socket)) as page:
            review_host()
            limits = resource.prlimit(h.agent.pid, resource.RLIMIT_NOFILE)
            resource.prlimit(h.agent.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
            assert h.run(EDITS["nftables"][0]).returncode == 0
            review_host()
            resource.prlimit(h.agent.pid, resource.RLIMIT_NOFILE, limits)
        h.settle()
        assert NOTE not in h.weft("status").stdout + h.agent.text() and holder() == before
