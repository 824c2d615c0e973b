"""weft doctor: what it says of a host before and after the installation, and that it changes nothing."""

import json
import os
import re

import pytest
from conftest import APP
from mesh import Mesh, wait_until


# A program whose name commands a terminal.
HOLDER = r"""import socket, time
open("/proc/self/comm", "w").write("\x1b[2Jevil")
held = socket.create_server(("0.0.0.0", 15001))
time.sleep(3600)"""

GATEWAY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: public}
spec:
  selector: {istio: ingressgateway}
  servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}]
"""


def doctor(host, code, **env):
    done = host.weft("doctor", "-o", "json", env=env)
    assert done.returncode == code, done.stdout + done.stderr
    found = json.loads(done.stdout)["findings"]
    assert all(f["remedy"] for f in found if f["severity"] == "error" and f["id"] != "agent-problem"), found
    return {f["id"]: f for f in found}


@pytest.fixture
def bare(m, tmp_path):
    """A host without weft."""
    h = m["outsider"]
    yield h, {
        "WEFT_CONFIG_DIR": str(tmp_path / "etc"),
        "WEFT_STATE_DIR": str(tmp_path / "var"),
        "WEFT_AGENT_SOCKET": str(tmp_path / "sock"),
    }


def test_doctor_checks_a_bare_host_and_changes_nothing(bare, tmp_path):
    h, env = bare
    wait_until("the link-local address has its route", lambda: not h.run("ip -6 address show tentative").stdout)
    before = h.run("nft list ruleset; ip rule; ip route show table all; ss -Hltn").stdout
    found = doctor(h, 0, **env)
    assert (
        found["capture"]["severity"] == "ok"
        and found["port"]["severity"] == "ok"
        and found["server"]["severity"] == "skipped"
    )
    assert {"kernel", "clock", "nsswitch", "nameserver", "firewall", "conntrack", "disk", "mtu", "other-mesh"} <= set(
        found
    )
    assert h.run("nft list ruleset; ip rule; ip route show table all; ss -Hltn").stdout == before and not os.listdir(
        tmp_path
    )


def close(host, *but):
    """A firewall that lets in a few ports alone."""
    rules = [
        "type filter hook input priority 0; policy drop;",
        "iif lo accept",
        "ct state established accept",
        *(f"tcp dport {p} accept" for p in but),
    ]
    done = host.run("nft", "-f", "-", text="table inet filter {\nchain input {\n" + "\n".join(rules) + "\n}\n}\n")
    assert done.returncode == 0, done.stderr


def test_doctor_names_what_is_in_the_way(bare):
    h, env = bare
    h.app("holder", 15001, "-c", HOLDER)
    close(h, 22)
    h.run("iptables -w -t nat -N ISTIO_REDIRECT")
    try:
        found = doctor(h, 1, **env)
        assert "15001" in found["port"]["text"] and "outbound" in found["port"]["remedy"]
        assert "inet filter input lets in only what it names" in found["firewall"]["text"]
        assert "Istio" in found["other-redirects"]["text"]
        text = h.weft("doctor", env=env)
        assert (
            text.returncode == 1 and "-> stop that program" in text.stdout and r"\x1b[2Jevil" in text.stdout
        ), text.stdout
    finally:
        h.run("nft delete table inet filter; iptables -w -t nat -X ISTIO_REDIRECT")
        h.apps["holder"].stop()


def test_doctor_checks_that_connections_by_a_filtered_bridge_reach_the_agent(bare, tmp_path):
    def bridges(capture):
        (tmp_path / "etc" / "agent.ini").write_text(f"[agent]\ncapture = {capture}\n")
        return doctor(h, 0, **env).get("bridges", {})

    def filter_bridges(is_on):
        names = (f"net.bridge.bridge-nf-call-{tables}={int(is_on)}" for tables in ("iptables", "ip6tables"))
        assert h.run("sysctl", "-w", *names).returncode == 0

    h, env = bare
    (tmp_path / "etc").mkdir()
    assert not bridges("iptables")
    assert h.run("ip link add br0 up type bridge && ip address add 192.0.2.1/24 dev br0").returncode == 0
    try:
        filter_bridges(False)
        assert not bridges("iptables")
        filter_bridges(True)
        assert bridges("iptables")["severity"] == "ok" and not bridges("off")
        close(h, 22)
        found = bridges("iptables")
        assert found["severity"] == "warning" and "br0" in found["text"] and "port 15006" in found["remedy"]
        assert bridges("nftables")["severity"] == "ok"
        h.run("nft delete table inet filter")
        close(h, 15006)
        assert bridges("iptables")["severity"] == "ok"
    finally:
        h.run("nft delete table inet filter; ip link delete br0")


def test_doctor_checks_a_member_and_its_server(m):
    found = doctor(m["vault"], 0)
    assert found["server"]["severity"] == "ok" and found["agent"]["severity"] == "ok"
    close(m["vault"], 8081)
    try:
        reported = doctor(m["vault"], 0)["firewall"]
        assert reported["severity"] == "warning" and "port 8082 of service safe is not let in" in reported["text"]
    finally:
        m["vault"].run("nft delete table inet filter")


def test_doctor_asks_the_firewall_about_a_member(m):
    def judge(policy, rule):
        chain = f"type filter hook input priority 0; policy {policy}; iif lo accept; ct state established accept"
        assert vault.run("nft", f"table inet filter {{ chain input {{ {chain}; {rule}; }}; }}").returncode == 0
        return doctor(vault, 0)["firewall"]

    vault = m["vault"]
    members = wait_until("it knows members", lambda: vault.status()["memberSample"])
    assert vault.ip4 not in members
    try:
        assert judge("drop", f"ip saddr {{ {', '.join(members)} }} accept")["severity"] == "ok"
        vault.run("nft delete table inet filter")
        found = judge("accept", "tcp dport 8082 drop")
        assert found["severity"] == "warning" and f"is not let in from {members[0]} by rule 3" in found["text"]
        assert vault.run(found["remedy"].split(",")[0]).returncode == 0
        assert doctor(vault, 0)["firewall"]["severity"] == "ok"
        vault.run("nft delete table inet filter")
        found = judge("drop", "ip saddr 192.0.2.7 tcp dport 1-65535 accept")
        assert found["severity"] == "skipped" and "open to some addresses only" in found["text"]
        assert found["remedy"] == f"if {members[0]} is to call it, admit that address alone"
        vault.run("nft delete table inet filter")
        found = judge("accept", "ip ttl 3 drop")
        assert found["severity"] == "skipped" and "it is not known whether port" in found["text"]
    finally:
        vault.run("nft delete table inet filter")


def test_doctor_checks_the_ports_of_services_d_before_an_agent_runs(bare, tmp_path):
    h, env = bare
    (tmp_path / "etc" / "services.d").mkdir(parents=True)
    (tmp_path / "etc" / "services.d" / "web.ini").write_text("[service web]\nport = 8080\n")
    assert "the firewall lets in port 8080 from" in doctor(h, 0, **env)["firewall"]["text"]
    close(h, 22)
    try:
        assert "port 8080 of service web is not let in" in doctor(h, 0, **env)["firewall"]["text"]
    finally:
        h.run("nft delete table inet filter")


@pytest.mark.parametrize("family", ["netdev", "inet"])
def test_doctor_says_that_it_has_not_checked_an_ingress_chain(bare, family):
    h, env = bare
    chain = "chain early { type filter hook ingress device eth0 priority 0; }"
    assert h.run("nft", f"table {family} edge {{ {chain}; }}").returncode == 0
    try:
        assert doctor(h, 0, **env)["firewall"]["severity"] == "ok"
        h.run(f"nft add rule {family} edge early tcp dport 8080 drop")
        found = doctor(h, 0, **env)["firewall"]
        assert found["severity"] == "skipped" and f"chain early in table {family} edge may drop" in found["text"]
    finally:
        h.run(f"nft delete table {family} edge")


def test_join_warns_of_a_closed_port():
    with Mesh() as m:
        m.server()
        for name, port in (("closed", 22), ("open", 8080)):
            h = m.host(name)
            close(h, port)
            done = h.weft("join", "--name", name, "--service", f"{name}:8080", m.token())
            assert done.returncode == 0, done.stderr
            assert (f"warning    port 8080 of service {name} is not let in" in done.stdout) == (name == "closed")


def test_the_only_machine_of_a_mesh_is_not_told_to_open_the_port_of_a_service():
    def warns(done):
        return "port 8080 of service shop is not let in" in done.stdout

    with Mesh() as m:
        box = m.server()
        close(box, 15012)
        done = box.weft("join", "--name", "box", "--service", "shop:8080", m.token())
        assert done.returncode == 0 and not warns(done)
        box.start_agent()
        assert "port 8080 of service shop is closed to other hosts" in box.weft("doctor").stdout
        m.host("second").service("web", 8080).join()
        wait_until("the port matters", lambda: warns(box.weft("doctor")))


def test_doctor_checks_the_ports_of_a_gateway_and_a_server():
    def finding(host):
        return next(
            f for f in json.loads(host.weft("doctor", "-o", "json").stdout)["findings"] if f["id"] == "firewall"
        )

    with Mesh() as m:
        m.server()
        edge = m.host("edge")
        edge.join_flags = ["--gateway", "--gateway-name", "edge"]
        edge.join()
        m.apply(GATEWAY)
        wait_until("it listens", lambda: m.lan.http(f"http://{edge.ip4}/", timeout=1).status == 404)
        for host, port, owner in ((edge, 80, "a gateway"), (m.control, 15012, "the server")):
            close(host, 22)
            found = finding(host)
            assert found["severity"] == "warning" and f"port {port} of {owner} is not let in" in found["text"]
            assert host.run(found["remedy"].split(",")[0]).returncode == 0
            assert f"the firewall lets in port {port} from" in finding(host)["text"]


def test_a_member_that_has_lost_its_server():
    with Mesh() as m:
        m.server()
        ini = m.control.config / "server.ini"
        ini.write_text(re.sub(r"(?m)^;? *leaf_lifetime.*$", "leaf_lifetime = 1m", ini.read_text()))
        m.server_process.stop()
        m.start_server()
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        wait_until(
            "it has its certificates", lambda: web.status()["link"]["connected"] and web.weft("status").returncode == 0
        )

        m.control.run(
            "nft",
            "-f",
            "-",
            text="table inet lossy {\nchain input {\ntype filter hook input priority 0\nip length > 1000 drop\n}\n}\n",
        )
        assert "small requests and not to large ones" in doctor(web, 1)["path-mtu"]["text"]
        m.control.run("nft delete table inet lossy")

        m.server_process.stop()
        found = doctor(web, 1)
        assert (
            "does not answer" in found["server"]["text"] and "systemctl status weft-server" in found["server"]["remedy"]
        )
        assert "does not answer" in doctor(m.control, 1)["control-plane"]["text"]
        done = web.weft("status")
        assert done.returncode == 1 and "traffic goes on" in done.stdout
        wait_until(
            "half of a certificate's life is over",
            lambda: "could not be renewed" in web.weft("status").stdout,
            40,
            every=1,
        )
        assert "could not be renewed" in doctor(web, 1)["agent-problem"]["text"]


def test_doctor_names_the_file_that_keeps_the_agent_from_starting(m):
    host = m.host("misread").service("misread", 8080).join(start=False)
    assert "settings" not in doctor(host, 1)
    (host.config / "services.d/bad.ini").write_text("[service bad]\nport = x\n")
    assert "bad.ini:2" in doctor(host, 1)["settings"]["text"]
