"""A port stays its service's while the old program listens, and the present rules decide whether it is open."""

import itertools
import json

import pytest
from conftest import APP
from mesh import Mesh, wait_until

ORDERS = {f"n{i}": order for i, order in enumerate(itertools.permutations(["move", "rename", "revoke", "strict"]))}
PORTS = {ns: 7000 + 2 * i for i, ns in enumerate([*ORDERS, "control"])}


def document(group, kind, name, ns="default", **spec):
    head = {"apiVersion": f"{group}.istio.io/v1", "kind": kind, "metadata": {"name": name, "namespace": ns}}
    return f"---\n{json.dumps({**head, 'spec': spec})}\n"


def strict(ns="default", app=None):
    selector = {"selector": {"matchLabels": {"app": app}}} if app else {}
    return document("security", "PeerAuthentication", app or "all", ns, mtls={"mode": "STRICT"}, **selector)


@pytest.fixture
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("box")
        yield mesh


def reload(host, codes=(0,)):
    done = host.weft("agent", "reload")
    assert done.returncode in codes, done


def is_open(m, port):
    answer = m.control.http(f"http://{m['box'].ip4}:{port}/", timeout=2)
    assert answer.status == 200 or answer.is_refused, answer
    return answer.status == 200


def test_the_order_of_a_move_a_rename_a_revoked_grant_and_strict_does_not_matter(m):
    """Each order has a namespace. The service in `control` moves and is renamed, but is never guarded."""
    box, names, ports = m["box"], dict.fromkeys(PORTS, "old"), dict(PORTS)
    orders = {**ORDERS, "control": ("move", "rename", "", "")}

    def write(ns):
        box.service(names[ns], ports[ns], f"{ns}-{names[ns]}", namespace=ns)

    def open_ports():
        return {ns for ns, port in PORTS.items() if is_open(m, port)}

    for ns, port in PORTS.items():
        box.app(ns, port, APP)
        write(ns)
    box.join(services=",".join(f"{ns}/{name}" for ns in PORTS for name in ("old", "new"))).settle()
    for turn in range(4):
        due = {step: [ns for ns in orders if orders[ns][turn] == step] for step in ORDERS["n0"]}
        m.apply("".join(map(strict, due["strict"])))
        for ns in due["revoke"]:
            m.control.weft("host", "revoke", "box", f"{ns}/old").check_returncode()
        for ns in due["move"]:
            ports[ns] += 1
            write(ns)
        reload(box, (0, 6))
        for ns in due["rename"]:
            (box.config / f"services.d/{ns}-old.ini").unlink()
            names[ns] = "new"
            write(ns)
            reload(box, (0, 6))
    box.settle()
    assert open_ports() == {"control"}
    m.server_process.stop()
    box.agent.stop()
    box.start_agent()
    assert open_ports() == {"control"}
    m.start_server()
    for ns in ORDERS:
        m.delete("peerauthentications", "all", ns, sync=False)
    m.wait_synced()
    box.settle()
    # The rules of a name that was revoked before its rename never become known.
    unknown = {ns for ns, o in ORDERS.items() if max(o.index("move"), o.index("revoke")) < o.index("rename")}
    assert open_ports() == set(PORTS) - unknown


@pytest.mark.parametrize("how", ["captured", "listen", "group"])
def test_a_former_port_follows_the_rules_until_root_releases_it(m, how):
    box = m["box"].app("old", 7000, APP).app("new", 7001, APP)

    def declare(port):
        if how == "group":
            template = {"ports": {"http": port}, "labels": {"app": "shop"}}
            m.apply(document("networking", "WorkloadGroup", "shop", template=template), sync=False)
            return box.service("shop", 0, kind="group")
        return box.service("shop", port, **({"listen": f"{box.ip4}:17000"} if how == "listen" else {}))

    declare(7000).join().settle()
    reload(declare(7001))
    for _ in range(2):
        m.wait_synced()
        assert is_open(m, 7000)
        m.apply(strict(app="shop"))
        assert not is_open(m, 7000)
        assert "former port 7000" in str(box.status()["notes"])
        m.delete("peerauthentications", "shop")
    box.weft("agent", "release", "--port", "7000", "--socket", box.agent_socket).check_returncode()
    m.apply(strict(app="shop"))
    assert is_open(m, 7000) and not is_open(m, 7001)


def test_the_policy_of_a_former_name_keeps_its_port_closed(m):
    box = m["box"].app("old", 7000, APP).service("old", 7000, "app").join(services="old,new")
    m.apply(strict() + strict(app="old"))
    reload(box.service("new", 7001, "app"))
    m.delete("peerauthentications", "all")
    box.settle()
    assert not is_open(m, 7000)


@pytest.mark.parametrize("is_guarded", [False, True], ids=["open", "guarded"])
def test_a_rename_and_then_a_move_without_a_server_lose_no_call_and_open_nothing(m, is_guarded):
    box = m["box"].app("old", 7000, APP).service("old", 7000, "app", protocol="http").join(services="old,new")
    client = m.host("client").join()
    if is_guarded:
        m.apply(strict())
    m.wait_service(client, "http://old:7000/")
    m.server_process.stop()
    wait_until("the agent knows", lambda: box.status()["link"]["problem"])
    for port in 7000, 7001:
        box.service("new", port, "app", protocol="http").weft("agent", "reload")
        assert client.http("http://old:7000/", headers={"connection": "close"}).status == 200
        assert (m.control.http(f"http://{box.ip4}:7000/").status == 200) != is_guarded
    m.start_server()
    m.wait_synced()
    box.settle()
    assert is_open(m, 7000) != is_guarded
