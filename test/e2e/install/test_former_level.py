"""The settings and the stored level of release 0.8.0: they stop no daemon, change nothing, and are named once."""

import json
import re
import sqlite3

import pytest
from mesh import APP, Mesh, binary, wait_until

FORGED = "192.0.2.7"
SERVER = {"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}


def document(kind, name, spec):
    text = json.dumps({"apiVersion": "networking.istio.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
    return f"---\n{text}\n"


def site(destination):
    routes = {"hosts": ["*"], "gateways": ["edge"], "http": [{"route": [{"destination": {"host": destination}}]}]}
    gateway = {"selector": {"app": "edge"}, "servers": [SERVER]}
    return document("Gateway", "edge", gateway) + document("VirtualService", "site", routes)


def takes_forged_address(m, edge):
    m.wait_service(m["visitor"], f"http://{edge.ip4}/")
    return FORGED in m["visitor"].http(f"http://{edge.ip4}/", headers={"x-real-ip": FORGED}).body


def lines(process, words):
    return [line for line in process.text().splitlines() if words in line]


@pytest.fixture(scope="module")
def m():
    with Mesh() as m:
        m.server()
        m.host("edge").service("edge", None, kind="gateway").join(services="edge")
        m.host("web").app("web", 8080, APP).service("web", 8080, protocol="http").join()
        m.host("visitor")
        m.apply(site("web"))
        yield m


@pytest.mark.parametrize(
    "keys, differs",
    [
        ("compatibility_level = 0.8", False),
        ("compatibility_level = 0.4", True),
        ("compatibility_level = 0.8\nharden_gateways = false", True),
    ],
)
def test_a_server_starts_with_the_keys_and_says_that_it_ignores_them(m, keys, differs):
    ini = m.control.config / "server.ini"
    plain = ini.read_text()
    assert "compatibility" not in plain
    m.server_process.stop()
    ini.write_text(f"{plain}[server]\n{keys}\n")
    m.start_server()
    ini.write_text(plain)
    m.wait_synced()
    said = lines(m.server_process, "ignoring")[-1]
    assert keys.replace("\n", ", ") in said and ("traffic may change" in said) == differs
    assert m.api("GET", "/v1/status")[1]["compatibilityLevel"] == "0.8"
    assert not takes_forged_address(m, m["edge"])


def test_a_lower_stored_level_gets_one_audit_row(m):
    def rows():
        return m.control.weft("get", "audit").stdout.count("compatibility_level")

    assert rows() == 0
    m.server_process.stop()
    with sqlite3.connect(m.control.state / "weft.db") as db:
        lowered = db.execute(
            "UPDATE kv SET value = replace(value, ?, ?) WHERE CAST(key AS TEXT) = '/settings'",
            ('"compatibility_level":"0.8"', '"compatibility_level":"0.6"'),
        )
        assert lowered.rowcount == 1
    db.close()
    m.start_server()
    wait_until("the server warns", lambda: lines(m.server_process, "had a lower compatibility level"))
    m.server_process.stop()
    m.start_server()
    m.wait_synced()
    assert rows() == 1


def test_agents_are_sent_the_behaviours_that_release_0_8_0_reads(m):
    saved = (m["web"].state / "agent/state.json").read_text()
    names = json.loads(re.search(r'"behaviours":(\[.*?])', saved)[1])
    assert len(set(names)) == 46 and {"private_loopback", "gateway_writes_forwarded"} < set(names)


@pytest.mark.parametrize("settings", [{}, {"compatibility_level": "0.1"}], ids=["new", "level 0.1"])
def test_a_standalone_gateway_replaces_a_forged_address(m, settings):
    edge = m.host(f"alone{len(settings)}").service("edge", None, kind="gateway").settings(**settings)
    entry = {
        "hosts": ["web.test"],
        "resolution": "STATIC",
        "endpoints": [{"address": m["web"].ip4}],
        "ports": [{"number": 8080, "name": "http", "protocol": "HTTP"}],
    }
    (edge.config / "site.yaml").write_text(site("web.test") + document("ServiceEntry", "web", entry))
    agent = edge.start("agent", binary(), "agent", "run", "--standalone", edge.config)
    assert not takes_forged_address(m, edge)
    assert len(lines(agent, "ignoring compatibility_level = 0.1")) == len(settings)
