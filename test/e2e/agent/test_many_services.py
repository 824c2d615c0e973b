"""An agent in a mesh of many services, of which it calls one: they are packed, and kept in a file of their own."""

import json
import re
import signal
import time

import pytest
from conftest import APP
from mesh import Mesh, wait_until

COUNT = 300
RULE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: s7}
spec:
  hosts: [s7]
  http: [{timeout: 9s, route: [{destination: {host: s7}}]}]
"""


def service(name):
    return (
        f"apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\n"
        f"spec: {{selector: {{app: web}}, ports: [{{name: http, port: 80, targetPort: 8080}}]}}\n"
    )


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        mesh.host("client").join()
        mesh.apply("---\n".join(service(f"s{i}") for i in range(COUNT)))
        mesh.wait_service(mesh["client"], "http://s7/")
        yield mesh


def files(m):
    return sorted((m["client"].state / "agent").glob("services-*.json"))


def state(m):
    return json.loads((m["client"].state / "agent" / "state.json").read_text())


def wait_saved(m, key, is_there=True):
    """Until the pair of files has, or lacks, this resource."""

    def probe():
        items = state(m)["items"]
        names = [f.name for f in files(m)]
        return (
            names == [f"services-{items['services']}.json"]
            and (key in {**items, **json.loads(files(m)[0].read_text())["items"]}) == is_there
        )

    wait_until(f"{key} is saved", probe)


def test_services_come_and_go(m):
    assert len({m["client"].resolve(name)[0] for name in ("s0", "s150.default", "s299.mesh")}) == 3
    m.apply(service("late"))
    assert m["client"].http("http://late/").json()["app"] == "web"
    m.delete("service", "s299")
    assert not m["client"].resolve("s299.mesh")
    wait_saved(m, "service/default/s299.default.svc.cluster.local", is_there=False)


def test_a_rule_leaves_the_file_of_services_alone(m):
    wait_saved(m, "endpoints/default/s7.default.svc.cluster.local")
    before = [(f.name, f.stat().st_ino) for f in files(m)]
    m.apply(RULE)
    wait_saved(m, "object/VirtualService/default/s7")
    assert [(f.name, f.stat().st_ino) for f in files(m)] == before
    assert not any(key.startswith("service/") for key in state(m)["items"])


def test_a_restart_needs_no_server(m):
    client = m["client"]
    m.apply(service("last"))
    client.agent.stop()  # before the new service was due to be saved
    m.server_process.kill()
    try:
        client.start_agent()
        assert client.http("http://s7/").status == 200 and client.resolve("last")
    finally:
        m.start_server()
    m.wait_service(client, "http://last/")


@pytest.mark.parametrize(
    "damage", [lambda f: f.write_text("{ not json"), lambda f: f.unlink()], ids=["damaged", "missing"]
)
def test_a_bad_file_is_replaced(m, damage):
    wait_saved(m, "service/default/s1.default.svc.cluster.local")
    m["client"].agent.stop()
    damage(files(m)[0])
    m["client"].start_agent()
    m.wait_service(m["client"], "http://s7/")
    wait_saved(m, "service/default/s1.default.svc.cluster.local")


def test_members_are_listed_with_their_calls(m):
    at = f"{m['web'].ip4}:8080"
    wait_until("it is called as a member", lambda: "x-forwarded-client-cert" in m["client"].http(f"http://{at}/").body)
    (members,) = (c for c in json.loads(m["client"].page("/clusters")[1])["clusters"] if c["name"] == "MembersCluster")
    (called,) = (e for e in members["endpoints"] if e["address"] == at)
    assert members["balance"] == "DIALLED" and called["identity"].endswith("/sa/web") and called["total"] > 0


def test_the_server_lists_them_all(m):
    for path, key in (("/v1/services", "fqdn"), ("/v1/endpoints", "service")):
        status, answer = m.api("GET", path)
        names = [item[key] for item in answer["items"]]
        assert status == 200 and len(names) == len(set(names)) >= COUNT


@pytest.mark.parametrize("form", ["json", "yaml"])
def test_a_long_list_of_documents_can_be_applied_again(m, form):
    m.apply("---\n".join(RULE.replace("s7", f"s{i}") for i in range(COUNT - 1)))
    revision = m.revision()
    listed = m.control.weft("get", "virtualservice", "-o", form).stdout
    done = m.apply_raw(listed, f"listed.{form}")
    assert done.returncode == 0 and done.stdout.count("unchanged") >= COUNT - 1 and m.revision() == revision, done


OWN = 60
LISTEN = f"""
import signal, socket
held = [socket.create_server(("0.0.0.0", 9000 + i), backlog=4096) for i in range({OWN})]
signal.pause()
"""


def test_own_services_that_fail_together_share_the_work(m):
    host = m.host("apps").app("all", 9000 + OWN - 1, "-c", LISTEN)
    for i in range(OWN):
        host.service(f"own-{i}", 9000 + i, check="tcp", check_interval="1s", check_timeout="30s")
    host.join().settle()
    calls = "trace=socket,/^rename,/^epoll_p?wait"
    trace = host.start("strace", "strace", "-e", calls, "-p", host.agent.pid, end=signal.SIGKILL)
    wait_until("the trace has begun", lambda: "epoll_" in trace.text())

    began = time.monotonic()
    host.apps["all"].stop()
    saved = host.state / "agent" / "health.json"
    wait_until("all are unhealthy", lambda: saved.read_text().count('"unhealthy"') == OWN)
    text = trace.text()
    allowed = 10 + (time.monotonic() - began) / 0.1
    trace.stop()

    assert 0 < text.count('health.json"') <= allowed
    longest_turn = max(turn.count("NETLINK_SOCK_DIAG") for turn in re.split(r"epoll_p?wait", text))
    assert 0 < longest_turn < OWN
