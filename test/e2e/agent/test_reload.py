"""Files read again by a running agent: an error changes nothing and is reported to the command."""

import json

import pytest
from mesh import APP, Mesh, wait_until


@pytest.fixture(scope="module")
def web():
    with Mesh() as m:
        m.server()
        h = m.host("web").settings(access_log="off")
        yield h.service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()


def reload(host):
    return host.page("/reload", "POST")


def test_the_access_log_is_turned_on_and_off_while_the_agent_runs(web):
    log = web.dir / "new.log"
    web.mesh.wait_service(web, "http://web:8080/")
    for setting, path in ((log, "/first"), ("off", "/unseen"), (log, "/last")):
        web.settings(access_log=setting)
        assert reload(web) == (200, "reloaded\n")
        assert web.http(f"http://web:8080{path}").status == 200
        if setting != "off":
            wait_until(f"{path} is logged", lambda path=path: path in log.read_text())
    assert "/first" in log.read_text() and "/unseen" not in log.read_text()


@pytest.mark.parametrize(
    "file,text,want",
    [
        ("agent.ini", "[agent]\nacces_log = off\n", "agent.ini:2"),
        ("agent.ini", "[agent]\naccess_log = /nowhere/access.log\n", "/nowhere/access.log"),
        ("services.d/web.ini", "[service web]\nprt = 8080\n", "web.ini:2"),
    ],
)
def test_a_bad_file_is_refused_and_changes_nothing(web, file, text, want):
    path = web.config / file
    good, status = path.read_text(), web.status()
    path.write_text(text)
    try:
        code, answer = reload(web)
        assert code == 422 and want in answer, answer
        assert web.status()["services"] == status["services"]
        assert f"keeping what runs: {answer}" in web.agent.text()
    finally:
        path.write_text(good)
    assert reload(web) == (200, "reloaded\n")


def test_a_reload_needs_access_to_the_socket(web):
    assert web.page("/reload")[0] == 405
    assert web.http("http://127.0.0.1:15000/reload", method="POST").status == 404


def test_a_second_instance_is_registered_by_command_and_removed(web):
    web.app("second", 8081, APP, NAME="second")
    done = web.weft(
        "service",
        "add",
        "web@second",
        "port=8081",
        "service_port=8080",
        "protocol=http",
        "weight=3",
        "label.tier=x",
        "check=http /",
        "check_timeout=30s",
    )
    assert done.returncode == 0, done
    web.mesh.wait_apps(web, "http://web:8080/", "web", "second")
    clusters = {c["name"]: c for c in json.loads(web.page("/clusters")[1])["clusters"]}
    assert {
        e["address"][-4:]: e["weight"] for e in clusters["outbound|8080||web.default.svc.cluster.local"]["endpoints"]
    } == {"8080": 1, "8081": 3}
    listed = web.weft("service", "list").stdout
    assert [line.split()[:4] for line in listed.splitlines()[1:]] == [
        ["default", "web", "-", "8080"],
        ["default", "web", "second", "8081"],
    ], listed
    assert web.weft("service", "remove", "web@second").returncode == 0
    web.mesh.wait_apps(web, "http://web:8080/", "web")
    done = web.weft("service", "remove", "web")
    assert done.returncode == 7 and "services.d" in done.stderr


@pytest.mark.parametrize(
    "words,want",
    [
        (["web@b", "port=8080"], "its port is another service's already"),
        (["b", "prt=8080"], 'did you mean "port"'),
        (["b", "port=1\n[service c]\nport = 2"], "whole number"),
        (["b", "[service c] x=1", "port=1"], "not one of services.d"),
        (["../b", "port=1"], "lower case letters"),
    ],
)
def test_a_wrong_registration_changes_nothing(web, words, want):
    before = web.status()["services"]
    done = web.weft("service", "add", *words)
    assert done.returncode == 4 and want in done.stderr, done
    assert web.status()["services"] == before


GROUP = """
apiVersion: networking.istio.io/v1
kind: WorkloadGroup
metadata: {name: vms}
spec:
  metadata: {labels: {tier: front}}
  template: {ports: {http-web: 8082}, serviceAccount: vm, labels: {tier: other, class: vm}, weight: 2}
  probe: {periodSeconds: 1, timeoutSeconds: 30, httpGet: {port: 8082, path: /%s}}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: portal}
spec:
  hosts: [portal.example.com]
  location: MESH_INTERNAL
  ports: [{number: 80, name: http, protocol: HTTP, targetPort: 8082}]
  resolution: STATIC
  workloadSelector: {labels: {tier: front, class: vm}}
"""


def test_a_host_registers_by_a_workload_group(web):
    web.app("vm", 8082, APP, NAME="vm")
    path = web.config / "services.d" / "vms.ini"
    path.write_text("[group vms]\n")
    try:
        assert reload(web) == (200, "reloaded\n")
        wait_until(
            "it is told", lambda: "WorkloadGroup default/vms, for it does not exist" in web.weft("status").stdout
        )
        web.mesh.apply(GROUP % "well")
        for url in ("http://portal.example.com/", "http://vms:8082/"):
            web.mesh.wait_apps(web, url, "vm")
        assert "/sa/vm" in web.page("/certs")[1]
        web.mesh.apply(GROUP % "status/500")
        web.mesh.wait_service(web, "http://portal.example.com/", good=lambda x: x.status == 503)
        assert "answered 500" in web.weft("status").stdout
    finally:
        path.unlink()
    assert reload(web) == (200, "reloaded\n")
    assert [s["name"] for s in web.status()["services"]] == ["web"]
    web.mesh.clear()


def test_what_listens_is_proposed_and_checked_before_a_reload(web):
    web.app("shop", 8090, APP, NAME="shop", BIND="127.0.0.1")
    found = web.weft("service", "discover")
    assert (
        found.returncode == 0
        and "port = 8090\naddress = 127.0.0.1\n" in found.stdout
        and "port = 8080" not in found.stdout
    ), found
    path = web.config / "services.d" / "all.ini"
    try:
        path.write_text(found.stdout)
        assert web.weft("service", "check").returncode == 0
        path.write_text(found.stdout.replace("port = 8090", "port = 80900"))
        done = web.weft("service", "check")
        assert done.returncode == 4 and "all.ini:" in done.stderr, done
    finally:
        path.unlink()
