"""Hosts that are set up in another way than most."""

from conftest import APP
from mesh import Mesh, binary, wait_until


def test_a_state_folder_behind_a_link_and_a_parent_that_ignores_sigchld():
    with Mesh(capture="iptables-nft") as mesh:  # a second process makes the changes, and runs programs
        mesh.server()
        web = mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
        there = web.dir / "elsewhere"
        there.mkdir()
        if web.state.exists():
            web.state.rename(web.dir / "unused")
        web.state.parent.mkdir(parents=True, exist_ok=True)
        web.state.symlink_to(there)
        web.join()
        assert web.state.is_symlink() and any(there.iterdir())
        client = mesh.host("client").join(start=False)
        client.settings(access_log=client.access_log)
        client.agent = client.start("agent", "sh", "-c", f"trap '' CHLD; exec {binary()} agent run")
        client.wait_ready()
        wait_until("it is called", lambda: client.http("http://web:8080/").status == 200)
        assert client.agent.stop() == 0
