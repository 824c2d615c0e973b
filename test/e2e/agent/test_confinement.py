"""The filter of system calls, an agent without capture, the user's programs, and what weft doctor says of them."""

import json
import os
import pathlib
import re
import signal
import socket

import pytest
import refusals
import streams
import usage
from host_setups import must
from mesh import APP, PYTHON, Mesh, wait_until

ACCOUNT = 64322
UNIT = ("net_admin", "net_bind_service", "net_raw")
DAC_READ_SEARCH, LOW_PORTS, NET_ADMIN = 1 << 2, 1 << 10, 1 << 12
SITE = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: door}
spec:
  selector: {app: door}
  servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: ["*"]}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: door}
spec: {hosts: ["*"], gateways: [door], http: [{route: [{destination: {host: web}}]}]}
"""
# The filter refuses ioprio_get, which ionice calls.
UNUSUAL = "/usr/bin/ionice"
RESOLVED = """import socket, time
s = socket.socket(socket.AF_UNIX)
s.bind("resolve/io.systemd.Resolve")
s.listen()
open("resolve/resolv.conf", "w").write("nameserver 10.77.0.254\\n")
time.sleep(600)
"""


def fields(text):
    return dict(re.findall(r"^(\w+):\s*(.*)$", text, re.M))


def of_threads(pid, name):
    """The values that the threads have in their status. A thread may end meanwhile."""
    texts = (usage.read(task / "status") for task in usage.tasks(pid))
    return {fields(text)[name] for text in texts if text}


def filters(pid):
    """How many more it has than the test, which may run in a container."""
    (own,) = of_threads(os.getpid(), "Seccomp_filters")
    return {int(count) - int(own) for count in of_threads(pid, "Seccomp_filters")}


def capabilities(pid):
    return {int(bits, 16) for bits in of_threads(pid, "CapPrm")}


def doctor(host):
    found = {f["id"]: f for f in json.loads(host.weft("doctor", "-o", "json").stdout)["findings"]}
    return [f"{found[name]['severity']}: {found[name]['text']}" for name in ("confinement", "system-calls")]


def launchers(host):
    return [p["pid"] for p in host.status()["processes"] if p["name"] == "weft-launcher"]


def restart_server(m, line):
    m.server_process.stop()
    with open(m.control.config / "server.ini", "a") as ini:
        ini.write(f"[server]\n{line}\n")
    m.start_server()


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        mesh.host("visitor")
        yield mesh


def test_every_thread_of_both_daemons_has_the_filter(m):
    for process in (m.server_process, m["web"].agent):
        assert filters(process.pid) == {1} and of_threads(process.pid, "NoNewPrivs") == {"1"}
    assert doctor(m["web"]) == [
        "ok: the agent has no CAP_NET_ADMIN, but runs as root; its deputy changes the rules",
        "ok: the agent filters its system calls",
    ]
    assert not launchers(m["web"]) and usage.family(m.server_process.pid) == [m.server_process.pid]


def test_a_gateway_that_turns_capture_off_keeps_only_low_ports(m):
    h = m.host("edge").account(ACCOUNT, *UNIT).service("door", 0, kind="gateway").join()
    m.apply(SITE)
    m.wait_service(m["visitor"], f"http://{h.ip4}/")
    former = h.agent
    h.settings(capture="off").start_agent("--replace", ready=False)
    wait_until("the former agent has ended", lambda: not former.alive())
    assert capabilities(h.agent.pid) == {LOW_PORTS} and "weft" not in must(h, "nft list tables")
    assert m["visitor"].http(f"http://{h.ip4}/").status == 200
    assert doctor(h)[0] == "ok: the agent has no CAP_NET_ADMIN; it needs none with capture = off"

    h.agent.stop()
    h.account(ACCOUNT, *UNIT, "dac_read_search", "sys_admin", "bpf").start_agent()
    assert capabilities(h.agent.pid) == {LOW_PORTS | DAC_READ_SEARCH}
    m.wait_service(m["visitor"], f"http://{h.ip4}/")

    h.settle()  # its pool has a connection from the address that it now loses
    must(h, f"ip address del {h.ip4}/24 dev eth0; ip address add 10.77.0.201/24 dev eth0")
    wait_until("it has noticed", lambda: "another address" in h.agent.text())
    wait_until("it has reset them", lambda: not must(h, f"ss -Htn state established src {h.ip4}"))
    assert m["visitor"].http("http://10.77.0.201/").status == 200


def without_capture(m, name):
    """A host that offers a TCP service at port 9001, and the way to it."""
    h = m.host(name).account(ACCOUNT, *UNIT).settings(capture="off", dns="off")
    route = streams.Route(m["visitor"], h, 9000)
    route.to = h.ip4, 9001
    return h.service(name, 9000, protocol="tcp", listen=f"{h.ip4}:9001"), route


def end_connection(h, first, second, port):
    """Leaves that port of the host in TIME_WAIT."""
    first.close()
    assert second.recv(1) == b""
    second.close()
    wait_until("the port waits", lambda: must(h, f"ss -Htn state time-wait sport = :{port}"))


def test_without_capture_the_agent_starts_where_other_programs_had_its_ports(m):
    h, _ = without_capture(m, "tuned")
    local = streams.Route(h, h, 9100)
    for port in 15000, 15021:
        end_connection(h, *local.open(from_port=port), port)
    h.join()
    assert capabilities(h.agent.pid) == {LOW_PORTS}


def test_without_capture_a_listener_takes_a_port_that_the_agent_has_called_from(m):
    h, route = without_capture(m, "reusing")
    h.join().settle()
    near, far = route.open()
    port = far.getpeername()[1]
    end_connection(h, near, far, port)
    h.service("late", 9000, protocol="tcp", listen=f"{h.ip4}:{port}")
    assert h.weft("agent", "reload").returncode == 0
    wait_until("it listens", lambda: must(h, f"ss -Hltn sport = :{port}"))
    assert must(h, f"ss -Htn state time-wait sport = :{port}")


def test_without_capture_a_caller_from_a_reserved_port_is_shown_with_one(m):
    h, route = without_capture(m, "exporting")
    h.join().settle()
    near, far = route.open(from_port=700)
    with near, far:
        assert far.getpeername()[1] < socket.IPPORT_RESERVED


@pytest.mark.parametrize(
    "name, settings, granted, reason",
    [
        ("iptables", {"capture": "iptables"}, UNIT, "it captures with iptables"),
        ("older-unit", {}, UNIT[:2], "it lacks CAP_NET_RAW"),
    ],
)
def test_an_agent_that_keeps_its_capability_has_the_filter_and_says_why(m, name, settings, granted, reason):
    h = m.host(name).account(ACCOUNT, *granted).settings(**settings).join()
    m.wait_service(h, "http://web:8080/")
    assert all(bits & NET_ADMIN for bits in capabilities(h.agent.pid)) and filters(h.agent.pid) == {1}
    assert doctor(h)[0].startswith(f"warning: the agent keeps CAP_NET_ADMIN, because {reason}")


def test_confine_off_turns_it_all_off(m):
    h = m.host("free").settings(confine="off", exec_checks="on").join()
    m.wait_service(h, "http://web:8080/")
    assert filters(h.agent.pid) == {0} and all(bits & NET_ADMIN for bits in capabilities(h.agent.pid))
    assert [p["name"] for p in h.status()["processes"]] == ["agent"]
    assert doctor(h) == [
        "warning: the agent keeps CAP_NET_ADMIN, because agent.ini has confine = off",
        "warning: the agent does not filter its system calls: agent.ini has confine = off",
    ]


def test_checks_run_without_the_filter_and_without_capabilities(m):
    h = m.host("checked").account(ACCOUNT, *UNIT).settings(exec_checks="on").app("app", 8080, APP, NAME="app")
    h.as_service.remove("--no-new-privs")
    script, seen = h.dir / "check", h.dir / "seen"
    script.write_text(f"#!/bin/sh\n{UNUSUAL} && cat /proc/self/status >{seen}.new && mv {seen}.new {seen}\n")
    script.chmod(0o755)
    h.service("checked", 8080, protocol="http", check=f"exec {script}")
    h.service("absent", 8081, check="exec /no/such/program").join()
    m.wait_service(m["web"], "http://checked:8080/")
    its, own = fields(seen.read_text()), fields(pathlib.Path("/proc/self/status").read_text())
    assert [its[name] for name in ("Seccomp", "NoNewPrivs")] == [own[name] for name in ("Seccomp", "NoNewPrivs")]
    assert [int(its[name], 16) for name in ("CapPrm", "SigBlk")] == [0, 0]
    wait_until("the other fails", lambda: "/no/such/program: No such file" in str(h.status()["problems"]))
    assert filters(h.agent.pid) == {1} and doctor(h)[1].endswith("but not those of its exec checks")
    (launcher,) = launchers(h)
    h.agent.kill()
    wait_until("the launcher has ended too", lambda: not usage.read(f"/proc/{launcher}/cmdline"))


def test_root_sets_up_the_link_for_systemd_resolved(m):
    h = m.host("resolved")
    (h.dir / "resolve").mkdir()
    h.start("resolved", PYTHON, "-c", RESOLVED)
    wait_until("its substitute listens", (h.dir / "resolve/resolv.conf").exists)
    (h.dir / "stub.conf").write_text("nameserver 127.0.0.53\n")
    (h.dir / "resolvectl").write_text(f'#!/bin/sh\necho "$@" >>{h.dir}/asked\n')
    (h.dir / "resolvectl").chmod(0o755)
    mounts = "mount -t tmpfs none /run && mkdir -p /run/systemd/resolve && mount --bind resolve /run/systemd/resolve"
    h.as_service = ["sh", "-c", f'{mounts} && PATH={h.dir}:$PATH exec "$@"', "sh"]
    h.settings(resolv_conf=h.dir / "stub.conf").join()
    wait_until("it is told the domains", lambda: "~mesh ~cluster.local" in (h.dir / "asked").read_text())
    assert "UP" in must(h, "ip link show weft0")


def test_the_servers_hook_runs_without_the_filter_and_the_filter_can_be_turned_off(m):
    seen = m.control.dir / "seen"
    restart_server(m, f"backup_command = {UNUSUAL} && echo done >{seen}")
    wait_until("the hook has run", seen.exists)
    assert filters(m.server_process.pid) == {1}
    restart_server(m, "confine = off")
    assert filters(m.server_process.pid) == {0}


def test_a_refusal_is_reported_and_fails_a_test():
    with Mesh() as mesh:
        mesh.server()
        h = mesh.host("web").settings(exec_checks="on").app("app", 8080, APP, NAME="app")
        h.service("web", 8080, check=f"exec {UNUSUAL}").join()
        os.kill(*launchers(h), signal.SIGKILL)
        for note in ("weft-launcher has ended", "the filter has refused system call"):
            wait_until(note, lambda note=note: note in str(h.status()["notes"]))
        wait_until("the check fails", lambda: f"{UNUSUAL} ended with exit code 1" in str(h.status()["problems"]))
        assert not launchers(h)
    (found,) = refusals.take()
    assert "web/agent.log" in found and "confine = off" in found
