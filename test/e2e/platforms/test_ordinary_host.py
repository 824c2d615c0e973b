"""An ordinary host with systemd, Docker Compose, PostgreSQL and a saved firewall, beside one that does not join.

Callers see the same at both, apart from the refusals that weft has announced.
"""

import json
import shutil
import subprocess
import time

import debian
import pytest
import runtimes
from conftest import APP
from mesh import binary, wait_until

pytestmark = pytest.mark.takes_long
PACKAGES = "docker.io docker-compose busybox-static curl iptables iptables-persistent needrestart postgresql".split()
PROJECT = """services:
  api:
    image: box
    command: serve
    hostname: api
    restart: always
    stop_signal: SIGKILL
    ports: ["8088:8080"]
    labels: {weft.service: "api:8080", weft.protocol: http}
  worker:
    image: box
    command: serve
    restart: always
    stop_signal: SIGKILL
"""
SET_UP = r"""set -e
echo "listen_addresses = '*'" >/etc/postgresql/$(ls /etc/postgresql)/main/conf.d/listen.conf
echo 'host all all 10.77.0.0/24 trust' >>/etc/postgresql/$(ls /etc/postgresql)/main/pg_hba.conf
for port in 9090 9999; do
    printf '[Service]\nEnvironment=PORT=%s\nExecStart=python3 /opt/app.py\n[Install]\nWantedBy=multi-user.target\n' \
        $port >/etc/systemd/system/app$port.service
done
nft 'add table inet own; add chain inet own input { type filter hook input priority 0; }
add rule inet own input tcp dport 9999 reject with tcp reset'
systemctl enable --now postgresql app9090 app9999
systemctl enable nftables
"""
# Without the tables of Docker, which makes them again itself.
SAVE = "{ echo flush ruleset; nft list ruleset | sed -E '/^table ip6? (nat|filter|raw) /,/^}/d'; } >/etc/nftables.conf"
NEIGHBOUR = "cd /root && docker-compose exec -T worker timeout 8 wget -qO- http://api:8080/"
WORKING = {
    "a neighbour calls api": "api",
    "a member calls api": 200,
    "a member queries": "1",
    "a visitor calls api": 200,
    "a visitor queries": "1",
    "the busy port": {200},
    "the firewall refuses": True,
}
# A member's call to a published port is in plaintext; by name it has mutual TLS.
ANNOUNCED = dict.fromkeys(("a member calls api", "a visitor calls api", "a visitor queries"), "refused")


@pytest.fixture
def m():
    client = [] if debian.mirrors()[0][1] == "bookworm" else ["docker-cli"]
    root = debian.install("ordinary", {*PACKAGES, *client, *debian.libraries(binary())})
    with runtimes.Site() as site:
        site.root = root
        site.server()
        site.host("shop").join()
        site.host("visitor")
        yield site


def make_ordinary(m, name):
    h = m.guest(name)
    h.path("/opt/app.py").write_text(APP.read_text())
    h.path("/root/docker-compose.yml").write_text(PROJECT)
    h.must(SET_UP, seconds=120)
    h.start_docker()
    h.must("systemctl enable docker && cd /root && docker-compose up -d", seconds=120)
    h.must(SAVE)
    return h


def database(h):
    return f"postgresql://postgres@{h.ip4}/postgres?connect_timeout=10"


def observe(m, h):
    seen = {"a neighbour calls api": h.run(NEIGHBOUR).stdout.strip()}
    for role, caller in ("member", m["shop"]), ("visitor", m["visitor"]):
        answer, query = caller.http(f"http://{h.ip4}:8088/"), caller.run("psql", database(h), "-Atc", "select 1")
        seen[f"a {role} calls api"] = "refused" if answer.is_refused else answer.status
        seen[f"a {role} queries"] = "timed out" if "timeout" in query.stderr else query.stdout.strip() or "refused"
    seen["the busy port"] = {m["visitor"].http(f"http://{h.ip4}:9090/").status for _ in range(100)}
    seen["the firewall refuses"] = m["visitor"].http(f"http://{h.ip4}:9999/").is_refused
    return seen


class Pool:
    """One connection that stays open."""

    def __init__(self, m, h):
        self.process = m["shop"].start(f"pool-{h.name}", "psql", database(h), "-At", stdin=subprocess.PIPE)
        self.queries = 0
        self.query()

    def query(self):
        self.queries += 1
        self.process.popen.stdin.write(f"select 'answer', {self.queries};\n".encode())
        self.process.popen.stdin.flush()
        wait_until("the pool's connection answers", lambda: f"answer|{self.queries}" in self.process.text())


def seconds_to_shut_down(h):
    begun, process = time.monotonic(), h.path("/etc")
    h.reboot()
    wait_until("it is down", lambda: not process.exists(), 120)
    seconds = time.monotonic() - begun
    h.wait_booted()
    return seconds


def wants_restart(h):
    return "weft-agent" in h.must("needrestart -b -r l -l", seconds=120)


def test_callers_see_the_same_through_join_secure_upgrade_reboot_and_leave(m):
    plain, member = make_ordinary(m, "plain"), make_ordinary(m, "member")

    def compare(stage, differences=None):
        for h, wanted in (plain, WORKING), (member, WORKING | (differences or {})):
            seen = {}
            try:
                wait_until(stage, lambda: seen.update(observe(m, h)) or seen == wanted, 90, every=1)
            finally:
                assert seen == wanted, f"{h.name}, {stage}"

    def is_ordered():
        return "weft-drain" in member.unit("app9090").show("Before")

    compare("before the join")
    assert not is_ordered()

    member.settings(container_services="api").service("db", 5432, protocol="tcp").join(services="api,db")
    m.wait_service(m["shop"], "http://api:8080/")
    m.wait_synced()
    compare("after the join")
    wait_until("services stop after the drain", is_ordered)
    pools = [Pool(m, h) for h in (plain, member)]

    def announced():
        observe(m, member)
        refused = json.loads(m.control.weft("secure", "--check", "-o", "json").stdout)["refused"]["callers"]
        return {(c["address"], c["service"]) for c in refused}

    expected = {(m["shop"].ip4, "api"), (m["visitor"].ip4, "api"), (m["visitor"].ip4, "db")}
    wait_until("the refusals are announced", lambda: announced() == expected, 90, every=1)
    m.control.weft("secure", "--wait").check_returncode()
    compare("after weft secure", ANNOUNCED)
    assert m["shop"].http("http://api:8080/").status == 200

    for h in plain, member:
        h.must(SAVE)
    assert "firewall-saved" in member.status()["problemCodes"]

    shutil.copy(binary(), member.path("/root/weft"))
    member.must("cp /root/weft /usr/local/bin/new && mv /usr/local/bin/new /usr/local/bin/weft")
    assert wants_restart(member)
    assert "Restarted weft-agent" in member.must("/root/weft install")
    compare("after an upgrade", ANNOUNCED)
    for pool in pools:
        pool.query()
    status = member.weft("status").stdout
    assert "earlier agent" in status and "weft-containers (release" in status and not wants_restart(member), status

    usual, drained = (seconds_to_shut_down(h) for h in (plain, member))
    print(f"a shutdown takes {drained:.1f} s, and {usual:.1f} s without weft")
    assert drained < usual + 9  # a wait for the pool would add 10 s
    compare("after a reboot", ANNOUNCED)
    assert member.unit("nftables").show("Result") == "success"

    member.must(SAVE)
    assert "/etc/nftables.conf" in member.weft("leave").stderr
    compare("after leaving")
    assert not is_ordered()
    seconds_to_shut_down(member)
    compare("after another reboot")
    assert "weft" not in member.must("nft list ruleset")


def test_an_application_that_is_slow_to_stop_still_reaches_the_mesh(m):
    m.host("web").app("web", 8080, APP).service("web", 8080, protocol="http").join()
    h = m.guest("caller").join()
    h.must("curl -fs --retry 9 --retry-all-errors http://web.mesh:8080/")
    last = "sh -c 'sleep 4; curl -fsm 9 http://web.mesh:8080/ && touch /var/called'"
    h.must("systemd-run", "-p", "After=network.target", "-p", f"ExecStop={last}", "sleep", "999")
    seconds_to_shut_down(h)
    assert h.path("/var/called").exists()


def test_a_restart_of_the_saved_firewall_keeps_it(m):
    h = m.guest("member")
    h.app("web", 8080, APP).app("other", 9999, APP).service("web", 8080, protocol="http").join()
    m.control.weft("secure", "--wait").check_returncode()
    h.must("systemctl start nftables && nft add rule inet filter input tcp dport 9999 reject with tcp reset")
    wait_until("the agent has its rules", lambda: "weft-guard" in h.must("nft list tables"))
    h.must(f"{SAVE} && systemctl restart nftables")
    assert m["visitor"].http(f"http://{h.ip4}:9999/").is_refused
    h.must("systemctl reload nftables")
    m.wait_service(m["shop"], "http://web:8080/")
    assert "firewall-saved" not in h.status()["problemCodes"]


def test_rules_of_netfilter_persistent_are_reported_and_do_no_harm_at_a_boot(m):
    h = m.guest("member")
    h.app("web", 8080, APP).settings(capture="iptables").service("web", 8080, protocol="http").join()
    m.control.weft("secure", "--wait").check_returncode()
    wait_until("the port is guarded", lambda: m["visitor"].http(f"http://{h.ip4}:8080/").is_refused)
    h.must("iptables -w -A INPUT -p tcp --dport 9999 -j DROP && systemctl enable netfilter-persistent")
    h.must("netfilter-persistent save")
    wait_until("it is reported", lambda: "/etc/iptables/rules.v4" in h.weft("status").stdout)

    # The service goes, and the agent fails to start at the boot.
    h.must("rm /etc/weft/services.d/web.ini && systemctl reload weft-agent")
    wait_until("the port is open", lambda: m["visitor"].http(f"http://{h.ip4}:8080/").status == 200)
    wait_until("the drop-in is gone", lambda: not h.path("/etc/systemd/system/service.d").exists())
    h.settings(capture="iptables", workers=0)
    h.must("systemctl mask weft-guard.service && mkdir /etc/systemd/system/weft-agent.service.d")
    h.path("/etc/systemd/system/weft-agent.service.d/once.conf").write_text("[Service]\nRestart=no\nExecStopPost=\n")
    seconds_to_shut_down(h)
    rules = h.must("iptables-save")
    assert "9999" in rules and "WEFT" not in rules
    assert m["visitor"].http(f"http://{h.ip4}:8080/").status == 200

    h.settings(capture="iptables").start_agent()
    wait_until("it is reported again", lambda: "firewall-saved" in h.status()["problemCodes"])
    h.must("weft agent release --saved")
    assert "firewall-saved" not in h.status()["problemCodes"]
    h.must("netfilter-persistent reload")
    assert "9999" in h.must("iptables-save") and "WEFT" not in h.must("cat /etc/iptables/rules.v?")
