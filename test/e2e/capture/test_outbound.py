"""Connections to destinations without an entry: outboundTrafficPolicy, what is excluded, and how capturing them is
tried (behaviours E01, I13)."""

import json

import pytest
from conftest import APP
from fixtures.certificates import authority, leaf
from fixtures.documents import STRICT
from mesh import PYTHON, Mesh, wait_until

POLICY = """apiVersion: mesh.istio.io/v1alpha1
kind: MeshConfig
metadata: {name: default, namespace: istio-system}
spec:
  outboundTrafficPolicy: {mode: %s}
"""
SIDECAR = """---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {name: own, namespace: default}
spec:
  outboundTrafficPolicy: {mode: %s}
"""
ENTRY = """---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: out, namespace: default}
spec:
  hosts: [known.test]
  resolution: STATIC
  endpoints: [{address: %s}]
  ports:
  - {number: 8080, name: http, protocol: HTTP}
  - {number: 8443, name: tls, protocol: TLS}
"""


@pytest.fixture(scope="module", params=["nftables", "iptables-nft"])
def m(request, tmp_path_factory):
    """front is a member with one service; outsider has HTTP on 8080 and 9090, TLS on 8443 and bytes on 9001."""
    with Mesh(capture=request.param) as mesh:
        mesh.server()
        ca, certs = authority(tmp_path_factory.mktemp("ca")), tmp_path_factory.mktemp("certs")
        leaf(ca, "both", "DNS:known.test,DNS:unknown.test", certs)
        o = mesh.host("outsider")
        o.app("http", 8080, APP, NAME="http").app("more", 9090, APP, NAME="more")
        o.app("tls", 8443, APP, NAME="tls", CERT=certs / "both.crt", KEY=certs / "both.key")
        o.app("bytes", 9001, APP, MODE="banner")
        mesh.ca = ca / "ca.pem"
        f = mesh.host("front").service("front", 8080, protocol="http").app("front", 8080, APP, NAME="front")
        f.settings(access_log=f.access_log, confirm_within="5s")
        f.join()
        yield mesh


@pytest.fixture
def clean(m):
    yield m
    m.clear()


def is_taken(answer):
    return any(k.lower() == "x-request-id" for k, _ in answer.json()["headers"])


def state(host):
    return host.status()["captureOutbound"]["state"]


def wait_state(host, want):
    wait_until(f"capture of all outbound connections is {want}", lambda: state(host) == want)


def call_tls(m, name="unknown.test"):
    at = f"{name}:8443:{m['outsider'].ip4}"
    return m["front"].curl("--http1.1", "--cacert", m.ca, "--resolve", at, f"https://{name}:8443/x")


def greeting(m):
    return m["front"].tcp(f"{m['outsider'].ip4}:9001", first=4)["got"]


def test_allow_any_leaves_the_traffic_of_a_host_as_it_is(m, clean):
    f, o = m["front"], m["outsider"]
    m.apply(POLICY % "ALLOW_ANY" + SIDECAR % "ALLOW_ANY")
    answer = f.http(f"http://{o.ip4}:8080/x")
    assert answer.status == 200 and not is_taken(answer) and state(f) == "mesh"


def test_registry_only_refuses_what_has_no_entry(m, clean):
    f, o = m["front"], m["outsider"]
    m.apply(POLICY % "REGISTRY_ONLY" + ENTRY % o.ip4)
    wait_state(f, "kept")  # the server was reached
    assert call_tls(m, "known.test").returncode == 0  # its rules are asked for by this call
    for at in (f"{o.ip4}:8080", f"[{o.ip6}]:8080"):
        answer = f.http("http://unknown.test:8080/x", to=at)
        assert (answer.status, answer.body) == (502, ""), answer
    assert f.http(f"http://{o.ip4}:9090/x").status == 502
    assert (
        "response 502" in f.curl("-x", f"http://{o.ip4}:9090", "-p", "http://known.test/x").stderr
    )  # no way around by a forward proxy
    assert call_tls(m).returncode != 0
    assert "220" not in greeting(m)
    wait_until(
        "they are counted",
        lambda: f.metric("istio_requests_total", destination_service_name="BlackHoleCluster", response_code="502") >= 3,
    )
    wait_until(
        "connections, too",
        lambda: f.metric("istio_tcp_connections_closed_total", destination_service_name="BlackHoleCluster") >= 2,
    )
    # What has an entry is reached by its name, wherever its address is from; and what a host needs is left alone.
    assert m.wait_service(f, "http://known.test:8080/x").headers["x-app"] == "http"
    assert f.http("http://known.test:8080/x", to=f"{o.ip4}:8080").headers["x-app"] == "http"
    assert f.http(f"http://{f.ip4}:8080/x").headers["x-app"] == "front"
    assert f.run("curl", "-sk", f"https://{m.control.ip4}:15012/healthz").returncode == 0
    assert "REGISTRY_ONLY: HTTP gets 502" in m.control.weft("explain", "front", "unknown.test").stderr
    m.delete("meshconfig", "default", "istio-system")
    wait_state(f, "mesh")
    assert not is_taken(f.http(f"http://{o.ip4}:8080/x"))


def test_the_sidecars_policy_overrides_that_of_the_mesh(m, clean):
    f, o = m["front"], m["outsider"]
    m.apply(POLICY % "REGISTRY_ONLY" + SIDECAR % "ALLOW_ANY")
    assert f.http(f"http://{o.ip4}:8080/x").status == 200 and state(f) == "mesh"
    m.apply(POLICY % "ALLOW_ANY" + SIDECAR % "REGISTRY_ONLY")
    wait_state(f, "kept")
    assert f.http(f"http://{o.ip4}:8080/x").status == 502


@pytest.fixture
def restarted(m, clean):
    """front with other settings; afterwards as it was."""
    f = m["front"]

    def restart(ready=True, **settings):
        if f.agent.alive():
            f.agent.stop()
        f.settings(access_log=f.access_log, **{"confirm_within": "5s", **settings})
        f.start_agent(ready=ready)
        return f

    yield restart
    m.clear()
    restart()
    wait_state(f, "mesh")


def test_all_captured_connections_pass_and_are_counted(m, restarted):
    f, o = restarted(capture_outbound="all"), m["outsider"]
    wait_state(f, "kept")
    answer = f.http(f"http://{o.ip4}:8080/x")
    assert answer.headers["x-app"] == "http" and is_taken(answer)
    assert call_tls(m).returncode == 0
    assert greeting(m) == "220 "
    before = f.metric("weft_upstream_connects_total")
    f.many(f"http://{o.ip4}:9090/x", 5, threads=1)
    f.http(f"http://{o.ip4}:9090/x")
    assert (
        f.metric("weft_upstream_connects_total") == before + 2
    )  # one for each of the client's: a server may know a user by it
    proxy = ("-x", f"http://{o.ip4}:8080")
    assert (
        json.loads(f.curl(*proxy, "http://far.test/x").stdout)["path"] == "http://far.test/x"
    )  # a forward proxy gets what was sent
    assert "response 501" in f.curl(*proxy, "-p", "http://far.test/x").stderr  # by the program, which knows no CONNECT
    wait_until(
        "requests are counted",
        lambda: f.metric("istio_requests_total", destination_service_name="PassthroughCluster", response_code="200")
        >= 1,
    )
    wait_until(
        "connections, too",
        lambda: f.metric("istio_tcp_connections_opened_total", destination_service_name="PassthroughCluster") >= 2,
    )


def test_ports_ranges_and_users_are_excluded(m, restarted):
    o = m["outsider"]
    f = restarted(
        capture_outbound="all",
        exclude_outbound_ports="9000-9100",
        exclude_outbound_users="nobody, 4321",
        exclude_outbound_ranges=o.ip6,
    )
    wait_state(f, "kept")

    def reported(*words):
        done = f.run(*words, "curl", "-sS", f"http://{o.ip4}:8080/x")
        return "x-request-id" in done.stdout.lower(), json.loads(done.stdout)["app"]

    assert reported() == (True, "http")
    assert reported("setpriv", "--reuid=4321", "--clear-groups") == (False, "http")
    assert reported("setpriv", "--reuid=65534", "--clear-groups") == (False, "http")
    assert not is_taken(f.http(f"http://{o.ip4}:9090/x"))
    assert not is_taken(f.http(f"http://[{o.ip6}]:8080/x"))


def test_bad_exclusions_are_reported_with_their_key(m):
    h = m.host("badexclude")
    h.weft("join", "--name", "badexclude", m.token())
    for text, words in (
        ("exclude_outbound_ports = smtp", "smtp"),
        ("exclude_outbound_users = who-is-that", "who-is-that"),
        ("capture_outbound = some", "auto, all or mesh"),
        ("confirm_within = 1ms", "confirm_within"),
    ):
        (h.config / "agent.ini").write_text(f"[agent]\n{text}\n")
        done = h.weft("agent", "run")
        assert done.returncode == 4 and "agent.ini" in done.stderr and words in done.stderr, done.stderr
    (h.config / "agent.ini").write_text("[agent]\nexclude_inbound_ports = 8000-8100\n")
    h.service("late", 8080)
    done = h.weft("agent", "run")
    assert done.returncode == 4 and "exclude_inbound_ports" in done.stderr and "late.ini:2" in done.stderr, done.stderr


def test_without_a_way_to_the_server_it_is_undone_and_a_person_can_keep_it(m, restarted):
    f, o = m["front"], m["outsider"]
    url = f"http://{o.ip4}:8080/x"
    assert f.weft("agent", "confirm").returncode == 5  # there is nothing
    m.server_process.stop()
    try:
        restarted(capture_outbound="all", confirm_within="8s")
        wait_until("it is taken", lambda: is_taken(f.http(url)))
        assert state(f) == "trial" and f.http(url).status == 200
        wait_state(f, "undone")
        wait_until("traffic is as before", lambda: not is_taken(f.http(url)))
        assert (
            "weft agent confirm" in f.agent.text() and "weft agent confirm" in f.status()["captureOutbound"]["detail"]
        )
        restarted(capture_outbound="all", confirm_within="8s")  # no loop
        assert state(f) == "undone" and not is_taken(f.http(url))
        # In the middle of a trial the agent dies: the next one knows how long it may last.
        restarted(capture_outbound="all", confirm_within="8s")
        assert "again" not in f.weft("agent", "confirm").stderr and state(f) == "trial"
        f.agent.kill()
        wait_until("no agent, no capture", lambda: not is_taken(f.http(url)))
        f.start_agent()
        wait_state(f, "undone")
        # A person looks, and keeps it: for good.
        assert f.weft("agent", "confirm").returncode == 0 and state(f) == "trial"
        assert f.weft("agent", "confirm").returncode == 0 and state(f) == "kept"
        wait_until("it is taken", lambda: is_taken(f.http(url)))
        f.agent.kill()
        f.start_agent()
        assert state(f) == "kept" and is_taken(f.http(url))
    finally:
        m.start_server()


def test_a_new_connection_to_the_server_counts_and_not_the_old_one(m, clean):
    f, closed = m["front"], "INPUT -p tcp --dport 15012 --syn -j REJECT --reject-with tcp-reset"
    assert m.control.run(f"iptables -w -I {closed}").returncode == 0
    try:
        m.apply(POLICY % "REGISTRY_ONLY")
        wait_state(f, "undone")
        wait_until("the server knows", lambda: "weft agent confirm" in m.control.weft("status").stdout)
        wait_until("the rules are changed", lambda: f.http(f"http://{m['outsider'].ip4}:8080/x").status == 200)
        m.apply(POLICY % "REGISTRY_ONLY" + "  connectTimeout: 3s\n")  # an unrelated change of the document
        wait_state(f, "trial")
    finally:
        assert m.control.run(f"iptables -w -D {closed}").returncode == 0
    wait_state(f, "kept")


def test_a_host_may_refuse_to_capture_all(m, restarted):
    f, o = restarted(capture_outbound="mesh"), m["outsider"]
    m.apply(POLICY % "REGISTRY_ONLY")
    wait_until("it says so", lambda: "is not enforced" in f.status()["captureOutbound"]["detail"])
    wait_until("the rules are changed", lambda: f.http(f"http://{o.ip4}:8080/x").status == 200)
    wait_until("the server knows", lambda: "is not enforced" in m.control.weft("status").stdout)


def test_a_port_of_sshd_is_never_captured(m, clean):
    h, f, o = m.host("bastion"), m["front"], m["outsider"]
    (h.dir / "sshd").symlink_to(PYTHON)  # the name is what counts
    sshd = h.start("sshd", h.dir / "sshd", APP, env={"PORT": "2222", "MODE": "banner"})
    wait_until("sshd listens", lambda: h.listens(2222))
    h.service("login", 2222).service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
    h.join()
    m.apply(STRICT)
    wait_until("the rule holds", lambda: o.http(f"http://{h.ip4}:8080/").status == 0)
    assert o.tcp(f"{h.ip4}:2222", first=4)["got"] == "220 "
    assert "sshd listens at port 2222, which is never captured" in h.agent.text()
    assert f.resolve("web") and not f.resolve("login")
    sshd.stop()
    h.app("other", 2222, APP, MODE="banner")  # not a real SSH server
    wait_until("it is offered", lambda: f.resolve("login"))
    assert f.tcp("login:2222", first=4)["got"] == "220 "
