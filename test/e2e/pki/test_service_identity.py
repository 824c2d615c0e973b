"""Several services on one host, each calling others with an identity of its own: chosen by user, by systemd unit, by
address of a container."""

import contextlib
import json
import os
import pathlib
import subprocess

import pytest
from conftest import APP
from dockerd import Docker
from mesh import Mesh, wait_until

ORDERS, BATCH, NOBODY, AGENT = 52001, 52002, 52003, 52004  # users by number need no account
GROUPS = next(
    (
        p
        for p in (pathlib.Path("/sys/fs/cgroup"), pathlib.Path("/sys/fs/cgroup/unified"))
        if (p / "cgroup.procs").exists()
    ),
    None,
)

POLICY = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: orders-alone}
spec: {rules: [{from: [{source: {principals: [cluster.local/ns/default/sa/orders]}}]}]}
"""
RULES = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: vault}
spec:
  hosts: [vault]
  http:
    - match: [{sourceLabels: {app: batch}, uri: {prefix: /tea}}]
      directResponse: {status: 418}
    - route: [{destination: {host: vault}}]
      mirror: {host: shadow}
      retries: {attempts: 3, retryOn: 5xx}
"""
HTTP2 = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: vault}
spec: {host: vault, trafficPolicy: {connectionPool: {http: {h2UpgradePolicy: UPGRADE}}}}
"""


class Unit:
    """A control group where systemd would make that of a unit."""

    def __init__(self, name):
        self.name, self.slice = name, GROUPS / "system.slice"
        self.made_slice = not self.slice.exists()
        self.group = self.slice / name
        self.group.mkdir(parents=True)

    def remove(self):
        wait_until("the control group is empty", lambda: not (self.group / "cgroup.procs").read_text())
        self.group.rmdir()
        if self.made_slice:
            self.slice.rmdir()


@pytest.fixture(scope="module")
def m():
    """shop has four services and calls vault. Its agent has the rights that its unit gives it, and no others."""
    unit = Unit(f"weft-test-{os.getpid()}.service")
    with Mesh() as mesh:
        mesh.server()
        vault = mesh.host("vault").service("vault", 8080, protocol="http").app("vault", 8080, APP, NAME="vault")
        vault.service("echo", 9002, protocol="tcp").app("echo", 9002, APP, NAME="echo", MODE="echo")
        vault.service("shadow", 8085, protocol="http").app("shadow", 8085, APP, NAME="shadow").join()
        shop = mesh.host("shop")
        docker = Docker(shop)
        shop.service("orders", 8001, run_as=ORDERS).service("batch", None, run_as=BATCH).service(
            "nightly", None, unit=unit.name
        )
        shop.service("basket", 8004, containers=docker.container("basket").ip4).app("basket", 8004, APP, NAME="basket")
        shop.service("near", None, kind="listener", bind="127.0.0.1:7001", service="vault:8080")
        docker.container("other")
        shop.account(AGENT, "net_admin", "net_bind_service", "net_raw")
        shop.as_service = [
            "sh",
            "-c",
            'mount -t cgroup2 none /sys/fs/cgroup && exec "$@"',
            "sh",
            *shop.as_service,
        ]  # `ip netns exec` hides them
        shop.unit = unit
        shop.join()
        wait_until("vault answers", lambda: curl(shop, ORDERS, "http://vault:8080/").startswith("{"))
        for name in ("basket", "other"):
            mesh.wait_service(mesh[name], "http://vault:8080/")
        yield mesh
    unit.remove()


@pytest.fixture
def clean(m):
    yield m
    m.clear()


def run(host, user, *argv, unit=None, **more):
    """A program of this user, in the unit if there is one."""
    within = ["sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', str(unit.group)] if unit else []
    return subprocess.Popen(
        [*within, "ip", "netns", "exec", host.ns, "setpriv", f"--reuid={user}", "--clear-groups", *argv],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        cwd="/",
        **more,
    )


def curl(host, user, url, *flags, unit=None):
    return run(host, user, "curl", "-sS", "--max-time", "30", "-w", "\n", *flags, url, unit=unit).communicate()[0]


def who(answer):
    """The account that vault has seen of the caller."""
    shown = {k.lower(): v for k, v in json.loads(answer)["headers"]}["x-forwarded-client-cert"]
    return shown.split("URI=spiffe://cluster.local/ns/default/sa/")[1].split(";")[0]


def test_a_caller_is_identified_after_a_foreign_rule_has_translated_its_destination(m):
    shop, at = m["shop"], m["vault"].ip4
    rule = f"OUTPUT -t nat -p tcp -d {at} --dport 8085 -m owner --uid-owner {BATCH} -j DNAT --to {at}:8080".split()
    assert shop.run("iptables", "-w", "-A", *rule).returncode == 0
    answer = curl(shop, BATCH, f"http://{at}:8085/")
    shop.run("iptables", "-w", "-D", *rule)
    assert who(answer) == "batch" and "shadow" not in answer


def test_each_caller_has_the_identity_of_its_service(m):
    shop, url = m["shop"], "http://vault:8080/"
    assert who(curl(shop, ORDERS, url)) == "orders"
    assert who(curl(shop, BATCH, url)) == "batch"
    assert who(curl(shop, NOBODY, url, unit=shop.unit)) == "nightly"
    assert who(curl(shop, ORDERS, url, unit=shop.unit)) == "nightly"  # a unit is closer than a user
    assert who(curl(shop, NOBODY, url)).startswith("host-")
    vip = shop.resolve("vault", 6)[0]
    assert who(curl(shop, BATCH, url, "--connect-to", f"::[{vip}]:8080")) == "batch"
    assert who(m["basket"].http(url).body) == "basket"
    assert who(m["other"].http(url).body).startswith("host-")
    reported = shop.weft("status").stdout
    assert (
        "service     default/orders port 8001\n" in reported and "service     default/batch\n" in reported
    ), reported  # batch only calls


@pytest.mark.parametrize(
    "url",
    ["http://basket:8004/", "http://127.0.0.1:7001/", "http://{vault}:8080/"],
    ids=["on the same host", "by an address of the agent", "by the host's own address"],
)
def test_it_does_not_matter_how_a_service_is_called(m, url):
    url = url.format(vault=m["vault"].ip4)
    wait_until("there is an answer", lambda: curl(m["shop"], ORDERS, url).startswith("{"))
    assert [who(curl(m["shop"], user, url)) for user in (ORDERS, BATCH)] == ["orders", "batch"]


def test_a_policy_admits_one_and_refuses_the_other(clean):
    shop, echo = clean["shop"], "exec 3<>/dev/tcp/echo/9002; echo hello >&3; read -t 30 x <&3; echo got $x"
    assert run(shop, BATCH, "bash", "-c", echo).communicate()[0].strip() == "got hello"
    clean.apply(POLICY)
    status = ("-o", "/dev/null", "-w", "%{http_code}")
    assert [curl(shop, user, "http://vault:8080/", *status) for user in (ORDERS, BATCH, NOBODY)] == [
        "200",
        "403",
        "403",
    ]
    reported = [clean.control.weft("explain", caller, "vault") for caller in ("orders", "batch", "shop")]
    assert (
        [t.returncode for t in reported] == [0, 1, 1]
        and "/sa/batch" in reported[1].stdout
        and "/sa/host-" in reported[2].stdout
    ), reported
    assert run(shop, ORDERS, "bash", "-c", echo).communicate()[0].strip() == "got hello"
    assert "hello" not in run(shop, BATCH, "bash", "-c", echo).communicate()[0]


@pytest.mark.parametrize("rule", [None, HTTP2], ids=["HTTP/1", "HTTP/2"])
def test_no_connection_is_shared(clean, rule):
    shop = clean["shop"]
    if rule:
        clean.apply(rule)
    calls = [
        (name, run(shop, user, "curl", "-sS", "--max-time", "30", "-w", "\n", "http://vault:8080/[1-50]"))
        for name, user in 2 * (("orders", ORDERS), ("batch", BATCH))
    ]
    for name, call in calls:
        answers = call.communicate()[0].splitlines()
        assert len(answers) == 50 and {who(a) for a in answers} == {name}


def test_what_is_sent_by_a_program_that_leaves_at_once_is_its_own(m):
    shop, vault = m["shop"], m["vault"]
    file = shop.config / "services.d/nightly.ini"  # who has left is known by user, not by unit
    text = file.read_text()
    file.unlink()
    assert shop.weft("agent", "reload").returncode == 0
    seen = {
        name: lambda name=name: vault.metric(
            "istio_tcp_connections_opened_total", source_principal=f"spiffe://cluster.local/ns/default/sa/{name}"
        )
        for name in ("orders", "batch")
    }
    before = {name: count() for name, count in seen.items()}
    send = (
        'import socket\nfor i in range(30):\n s = socket.create_connection(("echo", 9002))\n'
        ' s.sendall(b"x")\n s.close()'
    )
    assert [run(shop, user, "/usr/bin/python3", "-c", send).communicate()[0] for user in (ORDERS, BATCH)] == ["", ""]
    for name, count in seen.items():
        wait_until(f"all of {name} have come", lambda name=name, count=count: count() == before[name] + 30)
    file.write_text(text)
    assert shop.weft("agent", "reload").returncode == 0


def test_rules_retries_mirrors_and_metrics_follow_the_caller(clean):
    shop, vault = clean["shop"], clean["vault"]
    clean.apply(RULES)
    assert curl(shop, BATCH, "http://vault:8080/tea", "-o", "/dev/null", "-w", "%{http_code}") == "418"
    assert who(curl(shop, ORDERS, "http://vault:8080/tea")) == "orders"
    principal = "spiffe://cluster.local/ns/default/sa/batch"
    seen = {"reporter": "destination", "source_principal": principal}
    before = vault.metric("istio_requests_total", response_code="503", destination_service_name="vault", **seen)
    assert who(curl(shop, BATCH, "http://vault:8080/fail/2")) == "batch"
    assert (
        vault.metric("istio_requests_total", response_code="503", destination_service_name="vault", **seen)
        == before + 2
    )
    wait_until(
        "the mirrored request has come",
        lambda: vault.metric("istio_requests_total", destination_service_name="shadow", **seen) > 0,
    )
    reported = {"reporter": "source", "destination_service_name": "vault"}
    for name in ("orders", "batch"):
        assert shop.metric("istio_requests_total", source_workload=name, source_app=name, **reported) > 0
    assert vault.metric("istio_requests_total", reporter="destination", source_workload="batch") > 0


def test_an_agent_that_takes_over_goes_on_with_it(m):
    shop, former = m["shop"], m["shop"].agent
    shop.start_agent("--replace")
    wait_until("the agent before it has ended", lambda: not former.alive())
    assert [who(curl(shop, user, "http://vault:8080/")) for user in (ORDERS, BATCH)] == ["orders", "batch"]


def test_an_unknown_user_stops_a_reload_but_no_start(m):
    vault = m["vault"]
    vault.service("late", None, run_as="no-such-user")
    done = vault.weft("agent", "reload")
    assert done.returncode and "late.ini:2" in done.stderr and 'no user "no-such-user"' in done.stderr, done.stderr
    vault.start_agent("--replace")
    wait_until("the next agent says so", lambda: "starting without the callers of a service" in vault.agent.text())
    assert who(curl(m["shop"], ORDERS, "http://vault:8080/")) == "orders"


# ---- a host with one service ----

PROGRAM, PERSON, HELPER, SYSTEM = 52011, 52012, 52013, 1
LISTEN = """
import os, socket, sys
s = socket.create_server(("", 8000))
os.setuid(int(sys.argv[1]))
print("listening", flush=True)
kept = []
while True:
    kept.append(s.accept())
    print("accepted", flush=True)
"""


@pytest.fixture(scope="module", params=["nftables", "iptables"])
def lone(m, request):
    host = m.host(f"lone-{request.param}").service("lone", 8000, protocol="tcp")
    host.settings(capture=request.param).account(AGENT, "net_admin", "net_bind_service", "net_raw")
    host.as_service = ["sh", "-c", 'mount -t cgroup2 none /sys/fs/cgroup && exec "$@"', "sh", *host.as_service]
    m.wait_service(host.join(services="lone,second"), "http://vault:8080/")
    return host


def calls_as(host, user, **more):
    return who(curl(host, user, "http://vault:8080/", **more)).split("-")[0]


@contextlib.contextmanager
def program(host, user, later_user, **more):
    process = run(host, user, "/usr/bin/python3", "-c", LISTEN, str(later_user), **more)
    try:
        assert process.stdout.readline() == "listening\n"
        yield process
    finally:
        process.kill()
        process.communicate()


def test_a_person_calls_as_the_host_and_the_program_as_its_service(m, lone):
    unit = m["shop"].unit
    assert [calls_as(lone, user) for user in (0, SYSTEM, PERSON, PROGRAM)] == ["lone", "lone", "host", "host"]
    with program(lone, PROGRAM, PROGRAM, unit=unit):
        assert [calls_as(lone, user) for user in (PROGRAM, PERSON, HELPER)] == ["lone", "host", "host"]
        assert calls_as(lone, HELPER, unit=unit) == "lone"
        lone.settle()
    lone.agent.stop()
    lone.start_agent().settle()
    assert [calls_as(lone, user) for user in (PROGRAM, PERSON)] == ["lone", "host"]  # before it listens again
    with program(lone, PERSON, PERSON):
        assert [calls_as(lone, user) for user in (PERSON, PROGRAM)] == ["host", "lone"]


def test_the_workers_of_a_program_of_root_call_as_its_service(lone):
    with program(lone, 0, HELPER) as process:
        assert lone.run("bash", "-c", f"echo >/dev/tcp/{lone.ip4}/8000").returncode == 0
        assert process.stdout.readline() == "accepted\n"
        assert [calls_as(lone, user) for user in (HELPER, PERSON, PROGRAM)] == ["lone", "host", "host"]


def test_a_policy_that_refuses_the_service_refuses_its_people_too(clean, lone):
    service = {"principals": ["cluster.local/ns/default/sa/lone"]}
    send = ["sh", "-c", "echo hello | timeout 10 curl -s -m 1 telnet://echo:9002"]
    for action, source, status in [
        ("DENY", service, "403"),
        ("DENY", {"serviceAccounts": ["default/lone"]}, "403"),
        ("ALLOW", {"notPrincipals": ["*/sa/lone"]}, "403"),
        ("ALLOW", service, "403"),
        ("DENY", {"notPrincipals": ["*/sa/lone"]}, "403"),
        ("DENY", {"principals": ["*/sa/orders"]}, "200"),
        ("ALLOW", {"principals": ["cluster.local/ns/default/sa/h*"]}, "403"),
        ("ALLOW", {"principals": ["cluster.local/ns/default/sa/host-*"]}, "200"),
        ("ALLOW", {"namespaces": ["default"]}, "200"),
    ]:
        head = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": "a"}}
        clean.apply(json.dumps({**head, "spec": {"action": action, "rules": [{"from": [{"source": source}]}]}}))
        got = curl(lone, PERSON, "http://vault:8080/", "-o", "/dev/null", "-w", "%{http_code}")
        assert got == status, (action, source)
        assert ("hello" in run(lone, PERSON, *send).communicate()[0]) == (status == "200"), (action, source)
        assert ("set run_as or default_caller" in curl(lone, PERSON, "http://vault:8080/")) == (status == "403")


@pytest.mark.parametrize("user,address", [(52021, "('127.0.0.1', 3000)"), (52022, "'\\0application'")])
def test_an_application_behind_the_program_calls_as_its_service(m, lone, user, address):
    """It must have a unit, and a connection of the program."""

    @contextlib.contextmanager
    def connection(client):
        family = "socket.AF_INET" if address.startswith("(") else "socket.AF_UNIX"
        begin = f"import socket, sys; s = socket.socket({family}); s.setsockopt(1, socket.SO_REUSEADDR, 1)"
        serve = f"s.bind({address}); s.listen(); print(flush=True); c = s.accept()"
        with contextlib.ExitStack() as stack:
            for account, steps in (user, serve), (client, f"s.connect({address})"):
                script = f"{begin}; {steps}; print(flush=True); sys.stdin.read()"
                process = stack.enter_context(
                    run(lone, account, "/usr/bin/python3", "-c", script, stdin=subprocess.PIPE)
                )
                assert process.stdout.readline() == "\n"
            yield

    def is_named(**more):
        assert calls_as(lone, user, **more) == "host"
        place = f" in {unit.name}" if more else ""
        return f"user {user}{place} calls as the host" in str(lone.status()["notes"])

    unit = m["shop"].unit
    with program(lone, 0, SYSTEM) as process:
        assert lone.run("bash", "-c", f"echo >/dev/tcp/{lone.ip4}/8000").returncode == 0
        assert process.stdout.readline() == "accepted\n"
        with connection(0):
            wait_until("status names its unit", lambda: is_named(unit=unit))
        with connection(SYSTEM):
            wait_until("status names it", is_named)
            wait_until("it is the service", lambda: calls_as(lone, user, unit=unit) == "lone")
    assert f"user {user}" not in str(lone.status()["notes"])
    lone.settle()
    lone.agent.stop()
    lone.start_agent().settle()
    assert [calls_as(lone, account, unit=unit) for account in (user, PERSON)] == ["lone", "host"]
    assert calls_as(lone, user) == "host"


def test_a_person_who_leaves_at_once_is_not_the_service(m, lone):
    def count(account):
        principal = f"spiffe://cluster.local/ns/default/sa/{account}"
        return m["vault"].metric("istio_tcp_connections_opened_total", source_principal=principal)

    # Each sender claims to be a program by its type of service.
    send = """import socket
for i in range(30):
    with socket.socket() as s:
        s.setsockopt(socket.SOL_IP, socket.IP_TOS, 0xec)
        s.connect(("echo", 9002))
        s.sendall(b"x")"""
    host = who(curl(lone, PERSON, "http://vault:8080/"))
    senders = dict.fromkeys((PERSON, 61183, 65520), host) | dict.fromkeys((0, SYSTEM, 61184, 65519, 65534), "lone")
    for user, account in senders.items():
        wanted = count(account) + 30
        assert run(lone, user, "/usr/bin/python3", "-c", send).communicate()[0] == ""
        wait_until(f"all of {user} have come", lambda account=account, wanted=wanted: count(account) == wanted)


def test_only_default_caller_gives_people_the_identity(lone):
    assert lone.service("second", 8001).weft("agent", "reload").returncode == 0
    assert (lone.config / "identity.ini").exists()
    assert [calls_as(lone, user) for user in (0, PERSON)] == ["lone", "host"]
    assert lone.service("lone", 8000, protocol="tcp", default_caller="true").weft("agent", "reload").returncode == 0
    assert [calls_as(lone, user) for user in (0, PERSON)] == ["lone", "lone"]
