"""ServiceEntries: endpoints that are host names, which agents look up, and blocks of addresses."""

import json

import pytest
from clocks import HOUR, Clock
from conftest import APP, Mesh
from fixtures.external_servers import UNIX, authority
from mesh import NETNS_ETC, PATIENCE, PYTHON, wait_until

HOST = "api.example.test"
TTL_MIN_S = 5  # the agent keeps every answer for at least this long


@pytest.fixture(scope="module")
def module():
    with Mesh() as mesh:
        mesh.server()
        for name in ("one", "two"):
            mesh.host(name).app(name, 9000, APP, NAME=name)
        mesh.clock = Clock(mesh.dir)
        mesh.host("client").service("client", 8081).join(start=False).start_agent(env=mesh.clock.env)
        mesh.known = (mesh.dir / "names").read_text()
        yield mesh


@pytest.fixture
def m(module):
    yield module
    (module.dir / "names").write_text(module.known)
    module.clear()


def names(m, **hosts):
    """Give names addresses, for one second each: one_example_test="one two"."""
    lines = [f"{m[h].ip4} {name.replace('_', '.')} 1\n" for name, list_of in hosts.items() for h in list_of.split()]
    path = m.dir / "names.new"
    path.write_text(m.known + "".join(lines))
    path.rename(m.dir / "names")


def document(kind, name, spec):
    return json.dumps(
        {
            "apiVersion": "networking.istio.io/v1",
            "kind": kind,
            "metadata": {"name": name, "namespace": "default"},
            "spec": spec,
        }
    )


def entry(m, protocol="HTTP", **more):
    spec = {
        "hosts": [HOST],
        "resolution": "DNS",
        "ports": [{"number": 80, "name": "p", "protocol": protocol, "targetPort": 9000}],
        **more,
    }
    m.apply(document("ServiceEntry", "api", spec))


def apps(m):
    return {
        a.json()["app"] if a.status == 200 else a.status for a in m["client"].many(f"http://{HOST}/", 20, threads=1)
    }


def test_the_host_itself_is_looked_up_and_its_first_call_waits_for_that(m):
    names(m, api_example_test="one two")
    entry(m)
    answer = m["client"].http(f"http://{HOST}/")
    assert answer.status == 200
    assert answer.json()["host"] == HOST
    assert apps(m) == {"one", "two"}


def test_people_see_the_name(m):
    names(m, api_example_test="one")
    entry(m)
    assert "api@api.example.test" in m.control.weft("get", "endpoints").stdout
    reported = m.control.weft("explain", "client", f"{HOST}:80").stdout
    assert f"{HOST}, which the caller's agent looks up" in reported and "503" not in reported, reported


def test_callers_follow_the_nameserver_without_a_failed_call(m):
    names(m, a_example_test="one")
    entry(m, endpoints=[{"address": "a.example.test"}])
    assert apps(m) == {"one"}
    load = m["client"].load(f"http://{HOST}/")
    names(m, a_example_test="two")
    wait_until("calls go to the new address", lambda: apps(m) == {"two"}, 2 * PATIENCE)
    seen = load.stop()
    assert set(seen["statuses"]) == {"200"} and not seen["errors"], seen


def test_a_name_that_is_not_known_fails_at_once_until_it_is(m):
    names(m)
    entry(m, endpoints=[{"address": "b.example.test"}])
    wait_until("calls fail", lambda: m["client"].http(f"http://{HOST}/").status == 503)
    names(m, b_example_test="one")
    m.clock.pass_time(TTL_MIN_S / HOUR)
    m.wait_service(m["client"], f"http://{HOST}/", 2 * PATIENCE)


def test_a_restarted_agent_goes_on_without_a_nameserver(m):
    names(m, api_example_test="one")
    entry(m)
    assert apps(m) == {"one"}
    names(m)
    m["client"].agent.stop()
    m["client"].start_agent(env=m.clock.env)
    assert apps(m) == {"one"}


def test_tcp_goes_to_a_name_too(m):
    names(m, api_example_test="one")
    entry(m, "TCP")
    assert apps(m) == {"one"}


def test_workload_entries_may_have_names(m):
    names(m, c_example_test="one", d_example_test="two")
    for label, name in (("a", "c.example.test"), ("b", "d.example.test")):
        m.apply(document("WorkloadEntry", label, {"address": name, "labels": {"app": "api"}}))
    entry(m, location="MESH_INTERNAL", workloadSelector={"labels": {"app": "api"}})
    assert apps(m) == {"one", "two"}
    m.delete("workloadentry", "a")
    wait_until("the other one is left", lambda: apps(m) == {"two"})


def test_round_robin_uses_the_first_address_alone(m):
    names(m, api_example_test="two one")
    entry(m, resolution="DNS_ROUND_ROBIN")
    first = apps(m)
    assert first in ({"one"}, {"two"})
    names(m, api_example_test="one" if first == {"two"} else "two")
    m.clock.pass_time(TTL_MIN_S / HOUR)
    wait_until("calls go to the new address", lambda: apps(m) == {"one", "two"} - first, 2 * PATIENCE)


def test_a_block_of_addresses_stands_for_the_service(m):
    m.apply(
        document(
            "ServiceEntry",
            "db",
            {
                "hosts": ["db.example.test"],
                "resolution": "STATIC",
                "addresses": ["10.77.0.192/27"],
                "ports": [{"number": 5432, "name": "p", "protocol": "TCP", "targetPort": 9000}],
                "endpoints": [{"address": m["one"].ip4}],
            },
        )
    )
    wait_until("calls to the block arrive", lambda: m["client"].http("http://10.77.0.200:5432/").status == 200)
    assert m["client"].http("http://10.77.0.222:5432/").json()["app"] == "one"


def test_a_block_with_resolution_none_leads_where_the_caller_dials(m):
    m.apply(
        document(
            "ServiceEntry",
            "lan",
            {
                "hosts": ["lan.example.test"],
                "addresses": [f"{m['one'].ip4}/24"],
                "ports": [{"number": 9000, "name": "p", "protocol": "TCP"}],
            },
        )
    )
    for name in ("one", "two"):
        url = f"http://{m[name].ip4}:9000/"
        assert m["client"].http(url).json()["app"] == name
    wait_until(
        "the agent tells of them", lambda: "outbound|9000||lan.example.test" in m["client"].access_log.read_text()
    )


def test_a_wildcard_host_takes_its_names_at_a_block_and_leaves_others(m):
    m.apply(
        document(
            "ServiceEntry",
            "wild",
            {
                "hosts": ["*.wild.test"],
                "resolution": "STATIC",
                "addresses": ["10.77.0.0/24"],
                "ports": [{"number": 9000, "name": "p", "protocol": "HTTP"}],
                "endpoints": [{"address": m["one"].ip4}],
            },
        )
    )
    url = f"http://{m['two'].ip4}:9000/"
    wait_until(
        "its names are taken", lambda: m["client"].http(url, headers={"host": "a.wild.test"}).json()["app"] == "one"
    )
    assert m["client"].http(url, headers={"host": "b.test"}).json()["app"] == "two"


def dynamic(m, number=80, protocol="HTTP", target=9000):
    m.apply(
        document(
            "ServiceEntry",
            "wild",
            {
                "hosts": ["*.dynamic.test"],
                "resolution": "DYNAMIC_DNS",
                "ports": [{"number": number, "name": "p", "protocol": protocol, "targetPort": target}],
            },
        )
    )


def app_at(m, host):
    answer = m["client"].http(f"http://{host}/")
    return answer.json()["app"] if answer.status == 200 else answer.status


def test_a_wildcard_host_is_looked_up_as_its_callers_name_it(m):
    names(m, a_dynamic_test="one", b_dynamic_test="two")
    dynamic(m)
    assert [app_at(m, f"{name}.dynamic.test") for name in ("a", "B", "a", "c")] == ["one", "two", "one", 503]
    names(m, a_dynamic_test="two")
    wait_until("calls go to the new address", lambda: app_at(m, "a.dynamic.test") == "two")


def test_the_same_by_the_servers_name_in_tls(m, tmp_path):
    authority(tmp_path, "server")
    (tmp_path / "server.key").chmod(0o644)
    m["two"].app("tls", 9443, APP, NAME="tls", CERT=str(tmp_path / "server.pem"), KEY=str(tmp_path / "server.key"))
    names(m, a_dynamic_test="two")
    dynamic(m, 443, "TLS", 9443)
    done = m["client"].curl("--http1.1", "-k", "https://a.dynamic.test/")
    assert done.returncode == 0 and json.loads(done.stdout)["app"] == "tls", done
    for url in ("https://d.dynamic.test/", "https://other.test/"):  # unknown there, and none of its names
        assert (
            m["client"].curl("--http1.1", "-k", "--connect-to", "other.test:443:a.dynamic.test:443", url).returncode
            != 0
        )


def test_an_endpoint_may_be_a_unix_socket_of_the_callers_host(m):
    client = m["client"]
    user = int(client.run("stat", "-c", "%u", f"/proc/{client.agent.pid}").stdout)
    program = client.dir / "unix.py"
    program.write_text(UNIX)
    program.chmod(0o644)
    servers = [
        client.start("unix", PYTHON, program, env={"AT": "weft-app", "WHO": "65534"}),
        client.start("own", PYTHON, program, env={"AT": "weft-own", "WHO": str(user)}),
    ]
    for host, path in (("app.test", "@weft-app"), ("own.test", "@weft-own")):
        m.apply(
            document(
                "ServiceEntry",
                host,
                {
                    "hosts": [host],
                    "resolution": "STATIC",
                    "ports": [{"number": 80, "name": "p", "protocol": "HTTP"}],
                    "endpoints": [{"address": f"unix://{path}"}],
                },
            )
        )
        wait_until("the socket is there", lambda path=path: path in client.run("ss", "-Hlx").stdout)
    m.wait_service(client, "http://app.test/")
    assert (
        client.http("http://own.test/").status == 503
    )  # programs of the agent's own user trust any client that can connect
    for server in servers:
        server.stop()


def test_a_wildcard_hides_no_short_name_where_its_domain_is_searched(m):
    client = m["client"]
    conf = NETNS_ETC / client.ns / "resolv.conf"
    before, own = conf.read_text(), client.resolve("client")
    names(m, a_dynamic_test="one")
    dynamic(m)
    virtual = client.resolve("a.dynamic.test")
    try:
        conf.write_text(f"search dynamic.test\n{before}")
        wait_until("the domain is searched", lambda: client.resolve("a") == virtual)
        wait_until("the agent has read the file", lambda: client.resolve("client") == own != virtual)
    finally:
        conf.write_text(before)
        wait_until("it is not", lambda: client.resolve("a") != virtual)
