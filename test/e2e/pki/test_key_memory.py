"""Private keys leave the memory of the daemons when they are no longer needed, and reach no core dump."""

import base64
import contextlib
import pathlib
import resource

import pytest
from cluster import Cluster, must
from mesh import Mesh, wait_until

REGION_MAX = 1 << 27  # larger ones are a sanitizer's records


def has_key(pid: int, pem: str) -> bool:
    """Look for the private number as PEM, as DER and in the order of mbedTLS."""
    line = pem.splitlines()[1]
    number = base64.b64decode(line)[7:39]
    forms = line[16:48].encode(), number, number[::-1]
    with open(f"/proc/{pid}/mem", "rb", 0) as memory:
        for region in pathlib.Path(f"/proc/{pid}/maps").read_text().splitlines():
            span, rights = region.split()[:2]
            low, high = (int(x, 16) for x in span.split("-"))
            if rights.startswith("rw") and high - low < REGION_MAX:
                with contextlib.suppress(OSError):
                    memory.seek(low)
                    data = memory.read(high - low)
                    if any(form in data for form in forms):
                        return True
    return False


def check_offline_twice(weft, pids: list[int], key: pathlib.Path) -> None:
    def wait_for(copies: int) -> None:
        wait_until(
            f"{copies} have the key", lambda: sum(has_key(p, key.read_text()) for p in pids) == copies, every=0.5
        )

    must(weft("ca", "offline", key))
    wait_for(0)
    must(weft("ca", "online", key))
    wait_for(len(pids))
    must(weft("ca", "rotate", "--wait"))
    must(weft("ca", "offline", key.with_suffix(".again")))
    wait_for(0)
    must(weft("ca", "rotate", "--root-key", key, "--wait"))
    wait_for(0)


def test_the_offline_key_leaves_the_server():
    with Mesh() as m:
        m.server()
        check_offline_twice(m.control.weft, [m.server_process.pid], m.dir / "root.key")


@pytest.mark.takes_long
def test_the_offline_key_leaves_three_servers():
    with Mesh() as m:
        c = Cluster(m, 3)
        pids = [server.process.pid for server in (c.writer(), *c.followers())]
        check_offline_twice(c.followers()[0].weft, pids, m.dir / "root.key")


def dump_settings(pid: int) -> tuple[bool, bool]:
    """Return whether the limit allows a dump, and whether one would contain memory."""
    limits = pathlib.Path(f"/proc/{pid}/limits").read_text()
    soft = limits.partition("Max core file size")[2].split()[0]
    return soft not in ("0", "1"), int(pathlib.Path(f"/proc/{pid}/coredump_filter").read_text(), 16) != 0


def test_the_daemons_dump_core_only_on_request(request):
    before = resource.getrlimit(resource.RLIMIT_CORE)
    request.addfinalizer(lambda: resource.setrlimit(resource.RLIMIT_CORE, before))
    resource.setrlimit(resource.RLIMIT_CORE, (before[1], before[1]))
    with Mesh() as m:
        m.server()
        web = m.host("web").join()
        assert dump_settings(m.server_process.pid) == dump_settings(web.agent.pid) == (False, False)
        resource.setrlimit(resource.RLIMIT_CORE, (0, before[1]))
        web.agent.stop()
        web.start_agent(env={"WEFT_CORE_DUMPS": "1"})
        assert dump_settings(web.agent.pid) == (before[1] != 0, True)
