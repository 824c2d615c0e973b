"""Names and hosts come and go for years, and nothing is left of them."""

import pathlib
import re
import sqlite3
import subprocess

import pytest
from clocks import Clock
from conftest import APP
from mesh import PYTHON, ROOT, Mesh, wait_until

AGENTS = "build/release/test/load/agents"
LOOK_UP = "import socket, sys\nfor name in sys.argv[1:]: socket.gethostbyname(name + '.')"
WEB = "default/web.default.svc.cluster.local"


@pytest.fixture(scope="module")
def m():
    """A server that forgets after a second, a service and a caller, all by one clock."""
    program = ROOT / AGENTS
    if not program.exists() or program.stat().st_mtime < (ROOT / "test/load/agents.c").stat().st_mtime:
        subprocess.run(["make", "-s", "-C", ROOT, AGENTS], check=True)
    with Mesh() as mesh:
        control = mesh.server()
        mesh.clock = Clock(mesh.dir)
        mesh.server_process.stop()
        (ini,) = control.dir.rglob("server.ini")
        ini.write_text(
            re.sub(r"(?m)^(forget_after|keep_revisions) *=.*\n", "", ini.read_text())
            + "forget_after = 1s\nkeep_revisions = 10\n"
        )
        mesh.start_server(env=mesh.clock.env)
        (mesh.database,) = control.dir.rglob("weft.db")
        mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP)
        mesh.host("caller")
        for name in ("web", "caller"):
            mesh[name].join(start=False).start_agent(env=mesh.clock.env)
        mesh.wait_service(mesh["caller"], "http://web:8080/")
        yield mesh


def listed(m):
    return {s["name"] for s in m.api("GET", "/v1/services")[1]["items"]}


def rows(m):
    """The number of rows in the database under each prefix."""
    db = sqlite3.connect(f"file:{m.database}?mode=ro", uri=True)
    keys = [key for (key,) in db.execute("SELECT CAST(key AS TEXT) FROM keys")]
    db.close()
    counts = {}
    for key in keys:
        prefix = re.match(r"/(reg/)?[^/]*", key)[0]
        counts[prefix] = counts.get(prefix, 0) + 1
    return counts


def subscriptions(m):
    """As the agent and the server count them."""
    (host,) = [h for h in m.api("GET", "/v1/hosts")[1]["items"] if h["name"] == "caller"]
    return len(m["caller"].status()["subscriptions"]), host.get("subscriptions")


def pass_names(m, first, count):
    """The server's tables keep the size of their peak, so at most 1,000 names exist at once on any machine."""
    for start in range(first, first + count, 250):
        wait_until("earlier names are forgotten", lambda: rows(m)["/reg/vip"] <= 751, 120, every=0.1)
        names = [f"p{n}.preview.test" for n in range(start, min(start + 250, first + count))]
        m.apply(
            "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: previews}\n"
            f"spec: {{hosts: [{', '.join(names)}], resolution: STATIC, endpoints: [{{address: {m['web'].ip4}}}],"
            " ports: [{number: 80, name: http, protocol: HTTP, targetPort: 8080}]}\n"
        )
        assert m["caller"].run(PYTHON, "-c", LOOK_UP, *names[::8]).returncode == 0
        assert m["caller"].http(f"http://{names[-1]}/").status == 200
    m.delete("serviceentry", "previews")


def pass_hosts(m, first, count):
    for start in range(first, first + count, 100):
        some = min(100, first + count - start)
        last = {f"load-{n}" for n in range(start, start + some)}
        agents = m.control.start(
            f"agents{start}",
            ROOT / AGENTS,
            m.token(uses=some),
            str(some),
            "1",
            str(start),
            env=m.clock.env,
            stdin=subprocess.PIPE,
        )
        wait_until("they offer their services", lambda last=last: last <= listed(m), 120, every=0.2)
        agents.stop()
        for name in last:
            assert m.api("DELETE", f"/v1/hosts/{name}")[0] == 200


def pass_weeks(m):
    """Until the certificates and tokens of removed hosts have ended and their records are swept."""
    m.clock.pass_time(hours=40 * 24)
    wait_until("the hosts have new certificates", lambda: m["caller"].http("http://web:8080/").status == 200, 90)
    m.wait_synced(90)


def memory_kb(pid):
    return int(re.search(r"RssAnon:\s*(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1])


def state_kb(host):
    (folder,) = {p.parent for p in host.dir.rglob("state.json")}
    return sum(p.stat().st_size for p in folder.glob("*.*")) // 1024


def is_forgotten(m):
    now = rows(m)
    return [now.get(p, 0) for p in ("/reg/service", "/reg/vip", "/reg/vip4", "/reg/vip6", "/reg/host")] == [1] * 4 + [2]


def churn(m, first, names, hosts):
    pass_names(m, first * names, names)
    pass_hosts(m, first * hosts, hosts)
    wait_until("the names are forgotten", lambda: is_forgotten(m), 120, every=0.2)
    wait_until("one subscription is left", lambda: subscriptions(m) == (1, 1))
    assert listed(m) == {"web"}


def test_names_and_hosts_leave_nothing_behind(m):
    before = rows(m)
    churn(m, 0, names=300, hosts=10)
    assert rows(m).get("/labels") == before.get("/labels")
    assert m["caller"].status()["subscriptions"] == [WEB]


def test_a_service_that_its_host_has_removed_ends_up_unlisted(m):
    web = m["web"].service("old", 8081)
    assert web.weft("agent", "reload").returncode == 0
    wait_until("it is listed", lambda: "old" in listed(m))
    next(web.dir.rglob("old.ini")).unlink()
    assert web.weft("agent", "reload").returncode == 0
    wait_until("it is forgotten", lambda: "old" not in listed(m) and is_forgotten(m))
    wait_until("its name does not resolve", lambda: m["caller"].resolve("old") == [])


@pytest.mark.takes_long
def test_a_subscription_is_dropped_after_a_week_without_a_call(m):
    caller = m["caller"]
    m.apply(
        "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: rare}\n"
        f"spec: {{hosts: [rare.test], resolution: STATIC, endpoints: [{{address: {m['web'].ip4}}}],"
        " ports: [{number: 80, name: http, protocol: HTTP, targetPort: 8080}]}\n"
    )
    assert caller.resolve("rare.test")
    by_address = f"http://{caller.resolve('web')[0]}:8080/"
    # A step of over 45 s ends the session, and the hourly check drops nothing without one. So the last step is short.
    for hours in (8 * 24 - 1, 119 / 120):
        count = caller.agent.text().count("server connected")
        m.clock.pass_time(hours=hours)
        wait_until("it connects again", lambda count=count: caller.agent.text().count("server connected") > count)
    m.clock.pass_time(hours=1 / 120)
    wait_until("one is dropped", lambda: caller.http(by_address).status == 200 and subscriptions(m) == (1, 1), 90)
    assert caller.status()["subscriptions"] == [WEB]
    assert caller.http("http://rare.test/").status == 200
    m.delete("serviceentry", "rare")


@pytest.mark.takes_long
@pytest.mark.parametrize("names, hosts", [(100000, 0), (0, 10000)], ids=["names", "hosts"])
def test_memory_and_records_stay_level(m, names, hosts):
    """The audit log and the last 10,000 documents of the change log are kept on purpose, so they are left out."""
    seen = []
    for n in range(1, 21):
        churn(m, n, names // 20, hosts // 20)
        pass_weeks(m)
        counts = rows(m)
        logged_kb = n * (names // 20) * len(f'"p{names}.preview.test",') // 1024
        seen.append(
            {
                "server KB": memory_kb(m.server_process.pid) - logged_kb,
                "agent KB": m["caller"].metric("process_resident_memory_bytes") // 1024,
                "state KB": state_kb(m["caller"]),
                "rows": sum(counts.values()) - counts["/audit"],
            }
        )
        print(n, seen[-1], "database KB", m.database.stat().st_size // 1024, counts, flush=True)
    for what in seen[0]:
        early, late = max(s[what] for s in seen[2:8]), min(s[what] for s in seen[-4:])
        assert late <= early * 1.1 + 20, (what, [s[what] for s in seen])
