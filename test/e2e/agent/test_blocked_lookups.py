"""A look-up that hangs or fails stops nothing else, and is not taken for the answer "no"."""

import contextlib
import json
import os
import shutil
import subprocess

import pytest
from conftest import APP
from mesh import NETNS_ETC, PATIENCE, ROOT, Mesh, binary, wait_until

ORDERS, STRANGER, NOBODY = 61234, 61235, 65534
ADMIN_GID, VIEW_GID = 61001, 61002

DENY_ORDERS = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: not-orders}
spec:
  selector: {matchLabels: {app: vault}}
  action: DENY
  rules: [{from: [{source: {principals: [cluster.local/ns/default/sa/orders]}}]}]
"""
PARTNER = """
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: partner}
spec:
  hosts: [partner.test]
  ports: [{number: 80, name: http, protocol: HTTP}]
  resolution: STATIC
  endpoints: [{address: 10.77.0.254}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: partner}
spec:
  host: partner.test
  trafficPolicy: {tls: {mode: SIMPLE, caCertificates: %s}}
"""


class Directory:
    """The user directory of one host: test/fault/directory.c."""

    def __init__(self, host):
        self.state, self.waits = host.dir / "directory-state", host.dir / "directory-waits"
        module = host.dir / "libnss_directory.so.2"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", module, ROOT / "test/fault/directory.c"], check=True)
        etc = NETNS_ETC / host.ns
        (etc / "nsswitch.conf").write_text("passwd: files directory\ngroup: files directory\nhosts: files dns\n")
        (etc / "group").write_text(f"root:x:0:\nweft-admin:x:{ADMIN_GID}:\nweft-view:x:{VIEW_GID}:\n")
        host.env.update(LD_LIBRARY_PATH=str(host.dir), DIRECTORY_STATE=str(self.state), DIRECTORY_WAITS=str(self.waits))
        host.directory = self
        self.set("up")

    def set(self, state):
        self.waits.write_text("")
        self.state.with_suffix(".new").write_text(state)
        self.state.with_suffix(".new").replace(self.state)


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        Directory(mesh.host("control"))
        mesh.server()
        shutil.copy(binary(), mesh.dir / "weft")  # where other users can run it
        mesh.host("vault").service("vault", 8080, protocol="http").app("vault", 8080, APP).join()
        Directory(mesh.host("app"))
        mesh["app"].service("orders", None, run_as="orders").join()
        mesh.apply(DENY_ORDERS)
        mesh.wait_service(mesh["app"], "http://vault:8080/")
        yield mesh


def as_user(uid, *groups):
    more = f"--groups={','.join(map(str, groups))}" if groups else "--clear-groups"
    return ["env", "-u", "DIRECTORY_STATE", "setpriv", f"--reuid={uid}", f"--regid={uid}", more]  # setpriv asks, too


def call(host, uid):
    argv = ["curl", "-s", "-m", "30", "-o", "/dev/null", "-w", "%{http_code}", "http://vault:8080/"]
    return host.run(*as_user(uid), *argv).stdout


def restart(host, state):
    host.agent.stop()
    host.directory.set(state)
    host.start_agent()
    host.mesh.wait_service(host, "http://vault:8080/")


def test_only_the_user_who_needs_the_directory_waits_for_it(m):
    control, weft = m.control, m.dir / "weft"
    control.directory.set("hung")
    waiting = control.start("waiting", *as_user(ORDERS), weft, "token", "create")
    wait_until("the look-up hangs", control.directory.waits.read_text)
    assert control.weft("get", "vs").returncode == 0
    assert control.run(*as_user(NOBODY, ADMIN_GID), weft, "token", "create").returncode == 0
    control.directory.set("up")
    assert waiting.popen.wait(60) == 0, waiting.text()
    assert f"uid {ORDERS} (orders)" in str(m.api("GET", "/v1/audit"))


def test_a_failed_directory_is_not_taken_for_a_missing_group(m):
    control, weft = m.control, m.dir / "weft"
    control.directory.set("down")
    done = control.run(*as_user(ORDERS), weft, "get", "vs")
    assert done.returncode and "cannot tell whether user 61234" in done.stderr, done.stderr
    assert control.run(*as_user(ORDERS, VIEW_GID), weft, "get", "vs").returncode == 0
    control.directory.set("up")
    done = control.run(*as_user(STRANGER), weft, "get", "vs")
    assert done.returncode and "only root and members" in done.stderr, done.stderr


def test_an_administrator_may_have_many_groups(m):
    done = m.control.run(*as_user(STRANGER, *range(50000, 50300), ADMIN_GID), m.dir / "weft", "token", "create")
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("state", ["down", "hung"])
def test_a_user_keeps_its_identity_through_a_start_and_a_reload_without_the_directory(m, state):
    app = m["app"]
    restart(app, state)
    assert app.weft("agent", "reload").returncode == 0
    assert [call(app, uid) for uid in (ORDERS, STRANGER)] == ["403", "200"]
    app.directory.set("up")


@pytest.mark.parametrize("sources", ["directory files", "files directory"])
def test_callers_who_may_be_an_unknown_user_are_refused_until_the_directory_answers(m, sources):
    app = m["app"]
    (NETNS_ETC / app.ns / "nsswitch.conf").write_text(f"passwd: {sources}\ngroup: files\nhosts: files dns\n")
    (app.state / "agent/accounts.json").unlink()
    restart(app, "down")
    assert [call(app, uid) for uid in (ORDERS, STRANGER, NOBODY)] == ["000", "000", "200"]
    status = json.loads(app.weft("status", "-o", "json").stdout)
    assert "the user directory does not say who orders is" in " ".join(status["problems"])
    app.directory.set("up")
    wait_until("the user is found", lambda: call(app, ORDERS) == "403", every=0.3)
    assert call(app, STRANGER) == "200"
    status = json.loads(app.weft("status", "-o", "json").stdout)  # the text also lists the refused calls
    assert "user directory" not in " ".join(status["problems"] + status["notes"])


def test_a_pipe_in_place_of_a_certificate_fails_only_its_destination(m):
    app, pipe = m["app"], m["app"].dir / "ca.pem"
    os.mkfifo(pipe)
    m.apply(PARTNER % pipe)
    assert app.http("http://partner.test/").status == 503
    assert f"{pipe} is a pipe" in app.weft("status").stdout
    pipe.unlink()
    shutil.copy(app.state / "agent/roots.pem", pipe)
    wait_until("the file is read", lambda: "is a pipe" not in app.weft("status").stdout, every=0.3)


@contextlib.contextmanager
def hung_mount(host, folder):
    """A FUSE mount that never answers, over this folder as the running agent sees it."""
    if not os.path.exists("/dev/fuse"):
        pytest.skip("a hung mount needs /dev/fuse")
    inside = ["nsenter", "-t", str(host.agent.pid), "-m"]
    with open("/dev/fuse", "r+b", buffering=0) as device:
        options = f"fd={device.fileno()},rootmode=40000,user_id=0,group_id=0"
        mount = ["mount", "-i", "-n", "-c", "-t", "fuse", "-o", options, "hung", folder]
        subprocess.run([*inside, *mount], pass_fds=[device.fileno()], check=True, timeout=PATIENCE)
        yield inside
    subprocess.run([*inside, "umount", "-n", "-c", "-l", folder], check=True, timeout=PATIENCE)


def document(kind, spec, namespace="default", name="on-a-mount"):
    version = "mesh.istio.io/v1alpha1" if kind == "MeshConfig" else "networking.istio.io/v1"
    metadata = {"name": name, "namespace": namespace}
    return json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})


def test_no_path_on_a_hung_mount_stops_the_agent_and_all_recover(m):
    edge = m.host("edge").service("edge", None, kind="gateway", label_istio="ingressgateway")
    folder = edge.dir / "mount"
    folder.mkdir()
    shutil.copy("/bin/true", folder / "check")
    edge.service("checked", 8081, check=f"exec {folder}/check").settings(workers=1, exec_checks="on").join()
    shutil.copy(edge.state / "agent/roots.pem", folder / "ca.pem")
    logs = [{"name": f"log{i}", "envoyFileAccessLog": {"path": f"{folder}/log{i}"}} for i in range(3)]
    mesh_config = {"extensionProviders": logs, "defaultProviders": {"accessLogging": [x["name"] for x in logs]}}
    port = {"number": 80, "name": "http", "protocol": "HTTP"}
    entry = {"hosts": ["u.test"], "ports": [port], "resolution": "STATIC"}
    server = {"port": {**port, "number": 0}, "bind": f"unix://{folder}/in.sock", "hosts": ["*"]}

    with hung_mount(edge, folder) as inside:
        m.apply(PARTNER % (folder / "ca.pem"))
        m.apply(document("MeshConfig", mesh_config, "istio-system", "default"))
        m.apply(document("ServiceEntry", {**entry, "endpoints": [{"address": f"unix://{folder}/out.sock"}]}))
        m.apply(document("Gateway", {"selector": {"istio": "ingressgateway"}, "servers": [server]}))
        assert [edge.http(f"http://{name}.test/").status for name in ("partner", "u")] == [503, 503]
        assert edge.http("http://vault:8080/").status == 200
        wait_until("the check fails", lambda: f"{folder}/check: Connection timed out" in edge.agent.text())
        assert "there is no access log" in edge.weft("status").stdout

        link = edge.config / "services.d/linked.ini"
        link.symlink_to(folder / "linked.ini")
        assert "does not answer" in edge.weft("agent", "reload").stderr
        link.unlink()

        # It cannot be reaped while a thread of it waits for the mount.
        successor = edge.start("successor", binary(), "agent", "run", "--replace", within=[*inside, "-n"])
        wait_until("it gives up", lambda: "a certificate that this one cannot read" in successor.text())
        assert edge.http("http://vault:8080/").status == 200
    assert edge.weft("agent", "reload").returncode == 0
    wait_until("nothing is wrong with the folder", lambda: str(folder) not in edge.weft("status").stdout, every=0.3)


def test_a_folder_in_place_of_a_certificate_does_not_prevent_a_restart(m):
    host = m.host("replaced").settings(workers=1).join()
    m.apply(PARTNER % host.dir)
    assert host.http("http://partner.test/").status == 503
    wait_until("the mistake is shown", lambda: "Is a directory" in host.weft("status").stdout, every=0.3)
    host.agent = host.start("successor", binary(), "agent", "run", "--replace")
    wait_until("it serves or ends", lambda: "took over" in host.agent.text() or not host.agent.alive())
    assert "Is a directory" in host.agent.text() and "took over from the agent" in host.agent.text()
