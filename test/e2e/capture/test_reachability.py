"""Joining opens nothing that was closed and closes nothing that was open, except by the rules of the mesh.

A host has real Docker, Podman and a firewall. Every caller tries every target before the host joins, after it has
joined, under STRICT, and after it has left. Each call that STRICT closes has been predicted, and is reported.
"""

import concurrent.futures
import json
import re
from typing import NamedTuple

import pytest
from conftest import APP
from fixtures.documents import STRICT_NAMESPACE
from mesh import APPS, PYTHON, Failed, Host, wait_until
from runtimes import Site

# Each admits the ports of the host's own programs, and no published port.
FIREWALLS = {
    "none": "true ",
    "ufw": "ufw allow 8090:8091/tcp && ufw --force enable",
    "firewalld": "systemctl start firewalld && firewall-cmd --add-port=8090-8091/tcp",
    "nftables": """nft -f - <<END
table inet filter {
  chain input { type filter hook input priority 0; policy drop;
    iif lo accept; ct state established,related accept; meta l4proto ipv6-icmp accept; tcp dport 8090-8091 accept; }
  chain forward { type filter hook forward priority 0; policy drop;
    ct state established,related accept; ct status dnat accept; oifname eth0 accept; }
}
END""",
}
# The remedy that weft names for calls from bridges, with capture by iptables.
ADMIT_INBOUND = {"ufw": "ufw allow 15006/tcp", "nftables": "nft add rule inet filter input tcp dport 15006 accept"}
SERVICES = {"site": 8081, "admin": 8083, "pod": 8084, "program": 8090}
PUBLISHED = (8081, 8083, 8084)
OTHER_PORTS = (8082, 8091)
BY_NAME, BY_ADDRESS, BY_VIRTUAL = "web by name", "web by address", "web by virtual address"
DB_BY_NAME, DB_BY_ADDRESS = "db by name", "db by address"
NOBODY = 65534


class Target(NamedTuple):
    host: str
    port: int
    kind: str  # "port" of the host, "loopback", "container" at its own address, or "elsewhere"
    is_service: bool


class User(NamedTuple):
    """A caller that is a user of a host."""

    name: str
    host: Host
    uid: int


def populate(m, box):
    box.must("docker network create own && docker network create --internal inner")
    box.must("podman network create --internal --disable-dns inner")
    containers = [
        box.container("docker", "site", "-p 8081:8080"),
        box.container("docker", "blog", "-p 8082:8080"),
        box.container("docker", "admin", "-p 8083:8080 --network own"),
        box.container("docker", "inner", "--network inner"),
        box.container("docker", "fenced"),
        box.container("podman", "pod", "-p 8084:8080"),
        box.container("podman", "podinner", "--network inner"),
    ]
    box.must("docker network create last")  # each new network puts Docker's rules before those of Podman
    box.must(f"iptables -w -I DOCKER-USER -s {m['fenced'].ip4} -d 10.77.0.0/24 -j REJECT")
    box.must(
        f"iptables -w -I DOCKER-USER -i eth0 ! -s {m['web'].ip4} -p tcp "
        "-m conntrack --ctorigdstport 8083 --ctdir ORIGINAL -j DROP"
    )
    box.must(f"iptables -w -I DOCKER-USER -s {m['blog'].ip4} -d {m['db'].ip4} -j DROP")
    box.must(f"iptables -w -I OUTPUT -d {m['db'].ip4} -m owner --uid-owner {NOBODY} -j REJECT")
    box.must(f"iptables -w -I INPUT -s {m['blog'].ip4} -d {box.ip4} -p tcp --dport 8090 -j REJECT")
    for port in (8090, 8091):
        box.app(f"program-{port}", port, APP)
    for c in containers:
        m["stranger"].run("ip", "route", "add", c.ip4, "via", box.ip4)
    return containers


def list_targets(m, box, containers):
    targets = {
        BY_NAME: Target("web.mesh", 8080, "elsewhere", False),
        BY_ADDRESS: Target(m["web"].ip4, 8080, "elsewhere", False),
        DB_BY_NAME: Target("db.mesh", 8080, "elsewhere", False),
        DB_BY_ADDRESS: Target(m["db"].ip4, 8080, "elsewhere", False),
        "stranger": Target(m["stranger"].ip4, 8080, "elsewhere", False),
    }
    for port in (*SERVICES.values(), *OTHER_PORTS):
        for address, kind in ((box.ip4, "port"), (box.ip6, "port"), ("127.0.0.1", "loopback")):
            targets[f"{address} {port}"] = Target(address, port, kind, port in SERVICES.values())
    for c in containers:
        targets[c.name] = Target(c.ip4, 8080, "container", c.name in SERVICES)
    return targets


def survey(callers, targets, expected):
    """The pairs (caller, target) that are served."""

    def ask(caller):
        wanted = {name: (t.host, t.port, (caller.name, name) in expected) for name, t in targets.items()}
        env = {} if (caller.name, BY_NAME) in expected else {"RES_OPTIONS": "timeout:1 attempts:1"}
        host, uid = (caller.host, caller.uid) if isinstance(caller, User) else (caller, 0)
        done = Host.run(host, PYTHON, "-S", APPS / "reach.py", str(uid), text=json.dumps(wanted), env=env)
        return {(caller.name, name) for name in json.loads(done.stdout)}

    with concurrent.futures.ThreadPoolExecutor(len(callers)) as pool:
        return set().union(*pool.map(ask, callers))


def with_names(before):
    """A member and its containers find a service by name if they could reach its address."""
    names = {BY_ADDRESS: (BY_NAME, BY_VIRTUAL), DB_BY_ADDRESS: (DB_BY_NAME,)}
    return before | {(c, name) for c, target in before if c != "stranger" for name in names.get(target, ())}


def survives_strict(caller, name, target):
    if name in (BY_ADDRESS, DB_BY_ADDRESS):
        return caller != "stranger"
    if not target.is_service or target.kind == "loopback":
        return True
    return caller != "stranger" if target.kind == "container" else caller in ("box", "nobody", "web")


def service_of(name, target):
    by_port = {port: service for service, port in SERVICES.items()}
    return by_port[target.port] if target.kind == "port" else name.split()[0]


def check_told(m, what, closed, targets, ask):
    """`ask` returns pairs of a caller's address and a service. They have to cover the calls that STRICT closes."""

    def untold():
        told = ask()
        return {
            (caller, name)
            for caller, name in closed
            if (m[caller].ip6 if ":" in targets[name].host else m[caller].ip4, service_of(name, targets[name]))
            not in told
        }

    try:
        wait_until(what, lambda: not untold())
    except Failed:
        pytest.fail(f"{what} lacks {sorted(untold())}, and has {sorted(ask())}")


def check_predicted(m, closed, targets):
    def by_check():
        refused = json.loads(m.control.weft("secure", "--check", "-o", "json").stdout)["refused"]
        return {(c["address"], c["service"]) for c in refused["callers"]}

    def by_dry_run():
        calls = json.loads(m.control.weft("apply", "--dry-run", "-f", "-", "-o", "json", text=STRICT_NAMESPACE).stdout)[
            "calls"
        ]
        names = {(port, "box"): service for service, port in SERVICES.items()} | {(8080, h): h for h in ("web", "db")}
        return {
            (c["caller"].split()[0], names[int(c["service"].rsplit(":", 1)[1]), c["host"]])
            for c in calls["affected"]
            if c["effect"] == "refused"
        }

    check_told(m, "weft secure --check", closed, targets, by_check)
    check_told(m, "the dry run", closed, targets, by_dry_run)


def check_reported(m, closed, targets):
    def by_failures():
        items = json.loads(m.control.weft("failures", "--all", "-o", "json").stdout)["items"]
        return {(i["callerAddress"].rsplit(":", 1)[0].strip("[]"), i["service"].split(".")[0]) for i in items}

    check_told(m, "weft failures", closed, targets, by_failures)


def wait_said(box, kind, *phrases):
    """`kind` is "problems" or "notes"."""
    wait_until(f"the {kind} have {phrases}", lambda: all(p in " ".join(box.status()[kind]) for p in phrases))


def reported_changes(box, capture, firewall, said_by_join):
    """The pairs that are closed, each only if weft says so. A remedy that keeps iptables is applied."""

    def require_said(kind, phrase):
        wait_said(box, kind, phrase)
        assert phrase in said_by_join

    closed = set()
    if capture != "iptables":
        return closed
    for port in PUBLISHED:
        require_said("notes" if firewall == "none" else "problems", f"published port {port}")
    if firewall == "firewalld":
        if "IPv6_rpfilter=no" in box.weft("doctor").stdout:  # only on recent kernels
            closed = {(caller, f"{box.ip6} 8090") for caller in ("box", "nobody")}
    elif firewall != "none":
        require_said("problems", "to port 8090 arrive at port 15006")
    if firewall in ADMIT_INBOUND:
        box.must(ADMIT_INBOUND[firewall])
    return closed


def excused(capture, firewall, targets):
    """With iptables, INPUT judges a published port, too."""
    is_closed = capture == "iptables" and firewall != "none"
    return {name for name, t in targets.items() if is_closed and t.kind == "port" and t.port in PUBLISHED}


def compare(when, callers, targets, expected, exempt=frozenset()):
    def counts(caller, name):
        """That a container reaches itself opens nothing."""
        return name not in exempt and (caller, name) not in to_itself

    to_itself = {(c, name) for c, port in SERVICES.items() for name, t in targets.items() if t.port == port}
    expected = {pair for pair in expected if counts(*pair)}
    found = {pair for pair in survey(callers, targets, expected) if counts(*pair)}
    if found != expected:
        pytest.fail(f"{when}: opened {sorted(found - expected)}, closed {sorted(expected - found)}")
    return found


def check_later_rules(m, box):
    def wait_status(caller, url, status):
        wait_until(f"{caller} gets {status} from {url}", lambda: m[caller].http(url).status == status)

    site, web = m["site"], m["web"]
    wait_status("web", "http://site.mesh:8081/", 200)
    assert {answer.status for answer in web.many("http://site.mesh:8081/", 40)} == {200}
    ban = f"FORWARD -s {web.ip4} -j REJECT"
    box.must(f"iptables -w -I {ban}")
    wait_until("the kept connections end", lambda: 200 not in {a.status for a in web.many("http://site.mesh:8081/", 8)})
    box.must(f"iptables -w -D {ban}")
    wait_status("web", "http://site.mesh:8081/", 200)

    box.must(f"nft 'table ip early {{ chain a {{ type filter hook prerouting priority raw; "
             f"ip saddr {site.ip4} ip daddr {web.ip4} drop; }}; }}'")  # fmt: skip
    wait_status("site", "http://web.mesh:8080/", 403)
    box.must("nft delete table ip early")

    allowed = (f"DOCKER-USER -i docker0 -d {web.ip4} -j ACCEPT", "DOCKER-USER -i docker0 -o eth0 -p tcp -j REJECT")
    box.must(f"iptables -w -I {allowed[1]} && iptables -w -I {allowed[0]}")
    said = wait_until(
        "doctor says so", lambda: re.search(r"iptables -I (DOCKER-USER [^,]*),", problems_after_doctor(box))
    )
    box.must(f"iptables -w -I {said[1]}")
    wait_status("site", "http://web.mesh:8080/", 200)
    assert site.http("http://db.mesh:8080/").status != 200
    for rule in (*allowed, said[1]):
        box.must(f"iptables -w -D {rule}")

    refusal = f"OUTPUT -d {web.ip4} -p tcp -j REJECT"
    box.must(f"iptables -w -I {refusal}")
    remedies = wait_until("doctor says so", lambda: re.findall("-I (OUTPUT .*? ACCEPT)", problems_after_doctor(box)))
    for rule in remedies:
        box.must(f"iptables -w -I {rule}")
    for host in "web.mesh", web.ip4:
        wait_status("site", f"http://{host}:8080/", 200)
    both_ways = {host: Target(host, 8080, "elsewhere", False) for host in ("web.mesh", web.ip4)}
    wait_until("users stay refused", lambda: not survey([User("nobody", box, NOBODY)], both_ways, set()))
    for rule in (*remedies, refusal):
        box.must(f"iptables -w -D {rule}")

    box.must("docker network create --ipv6 --subnet fd99::/64 six && ip6tables -w -I FORWARD -i br-+ -j ACCEPT")
    both = box.container("docker", "both", "--network six")
    box.must(f"iptables -w -I DOCKER-USER -s {both.ip4} -d {m['db'].ip4} -j REJECT")
    wait_until(
        "it is served by IPv6",
        lambda: both.http(f"http://[{both.resolve('web.mesh', 6)[0]}]:8080/", headers={"Host": "web"}).status == 200,
    )
    assert both.http(f"http://[{both.resolve('db.mesh', 6)[0]}]:8080/").status != 200
    box.must("docker rm -f both")


def check_closed_output(m, box):
    box.must("ufw default deny outgoing && ufw allow out 53 && ufw allow out to 10.77.0.0/24")

    def apply_remedy():
        found = re.search(r"ufw allow out on \S+", problems_after_doctor(box))
        if found:
            box.must(found[0])
        return found

    wait_until("status names a remedy", apply_remedy)
    wait_until("no remedy is left", lambda: not apply_remedy(), 90)
    assert m["site"].http("http://web.mesh:8080/").status == 200
    box.must("ufw default allow outgoing")


def problems_after_doctor(box):
    box.weft("doctor")
    return " ".join(box.status()["problems"])


def variants():
    """(capture, the iptables of the host, firewall)"""
    pairs = (("nftables", "nft"), ("nftables", "legacy"), ("iptables", "nft"), ("iptables", "legacy"))
    for variant in ((*pair, firewall) for pair in pairs for firewall in FIREWALLS):
        marks = () if variant == ("nftables", "nft", "ufw") else pytest.mark.takes_long
        yield pytest.param(*variant, marks=marks)


@pytest.mark.parametrize("capture, iptables, firewall", variants())
def test_only_the_rules_of_the_mesh_change_who_reaches_what(capture, iptables, firewall):
    with Site() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        m.host("db").service("db", 8080, protocol="tcp").app("db", 8080, APP).join()
        stranger = m.host("stranger").app("other", 8080, APP)
        box = m.guest("box")
        if iptables == "legacy":
            box.use_legacy_iptables()
        box.must(FIREWALLS[firewall])
        box.start_docker()
        box.start_podman()
        containers = populate(m, box)
        callers = [web, stranger, box, User("nobody", box, NOBODY), *containers]
        targets = list_targets(m, box, containers)
        before = survey(callers, targets, {("web", BY_NAME), ("web", DB_BY_NAME)})
        assert {("site", BY_ADDRESS), ("stranger", f"{box.ip4} 8081"), ("web", f"{box.ip4} 8083")} <= before
        assert not {("inner", BY_ADDRESS), ("fenced", BY_ADDRESS), ("stranger", f"{box.ip4} 8083")} & before
        assert {c for c, name in before if name == DB_BY_ADDRESS} >= {"box", "site"}
        assert not {("blog", DB_BY_ADDRESS), ("nobody", DB_BY_ADDRESS)} & before

        for name, port in SERVICES.items():
            box.service(name, port, protocol="http")
        box.settings(capture=capture).join()
        m.wait_synced()
        targets[BY_VIRTUAL] = Target(web.resolve("web")[0], 8080, "elsewhere", False)
        exempt = excused(capture, firewall, targets)
        closed = reported_changes(box, capture, firewall, box.said_by_join)
        if capture == "iptables" and firewall in ("none", "ufw"):
            box.must("ufw allow 8083/tcp")
            served = [c.name for c in (web, stranger) if c.http(f"http://{box.ip4}:8083/").status == 200]
            assert served == ["web"]
            box.must("ufw delete allow 8083/tcp")
        joined = compare("joined", callers, targets, with_names(before) - closed, exempt)

        own = {c.name: c.http("http://program.mesh:8090/").status for c in containers if c.name in ("site", "blog")}
        assert own == {"site": 200, "blog": 403}

        if firewall == "none":
            check_later_rules(m, box)

        if firewall == "ufw":
            check_closed_output(m, box)

        first_call = "docker run --rm --network new box timeout 8 wget -qO- http://web.mesh:8080/"
        assert "spiffe" in box.must(f"docker network create new && {first_call}")

        strict = {(c, name) for c, name in joined if survives_strict(c, name, targets[name])}
        check_predicted(m, joined - strict, targets)
        m.apply(STRICT_NAMESPACE)
        compare("STRICT", callers, targets, strict, exempt)
        check_reported(m, joined - strict, targets)
        assert exempt or box.container_problems() == {}
        assert capture == "iptables" or "port 8081" not in box.weft("doctor").stdout

        box.must("weft leave")
        m.clear()
        compare("left", callers, targets, before | {("web", BY_VIRTUAL)})
