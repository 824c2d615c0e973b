"""A gateway before applications: signed paths, limits on bodies, sessions and passwords."""

import json

import conda
import pytest
from conftest import APP
from mesh import ON_ENVOY, Mesh, wait_until

GROUPS = {"AuthorizationPolicy": "security.istio.io/v1", "Service": "v1"}
SELECTOR = {"istio": "ingressgateway"}
TO_WEB = {"route": [{"destination": {"host": "web"}}]}


def document(kind, name, spec, **metadata):
    head = {"apiVersion": GROUPS.get(kind, "networking.istio.io/v1"), "kind": kind}
    return "---\n" + json.dumps({**head, "metadata": {"name": name, **metadata}, "spec": spec}) + "\n"


def site(name, *rules):
    hosts = [f"{name}.test"]
    server = {"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": hosts}
    gateway = document("Gateway", name, {"selector": SELECTOR, "servers": [server]})
    return gateway + document("VirtualService", name, {"hosts": hosts, "gateways": [name], "http": list(rules)})


def password_policy(name):
    rule = {"to": [{"operation": {"hosts": [f"{name}.test"], "ports": ["80"]}}]}
    spec = {"selector": {"matchLabels": SELECTOR}, "action": "CUSTOM", "provider": {"credentialName": name}}
    return document("AuthorizationPolicy", name, {**spec, "rules": [rule]})


def add_instance(mesh, name):
    host = mesh.host(name).app("web", 8080, APP, NAME=name).service("web", 8080, protocol="http")
    host.join(services="default/web")


def start(mesh):
    mesh.server()
    mesh.host("outside")
    add_instance(mesh, "one")
    return mesh.host("edge").service("edge", None, kind="gateway", label_istio="ingressgateway")


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        start(mesh).join()
        publish(mesh, "www", {"match": [{"uri": {"prefix": "/small"}}], "maxRequestBytes": 100_000, **TO_WEB}, TO_WEB)
        yield mesh


def publish(m, name, *rules):
    m.apply(site(name, *rules))
    wait_until(f"{name} answers", lambda: status(m, f"{name}.test/") not in ("000", "404", "503"))


def curl(m, url, *more):
    return m["outside"].curl("--path-as-is", "-g", "--connect-to", f"::{m['edge'].ip4}:", *more, f"http://{url}").stdout


def status(m, url, *more):
    return curl(m, url, "-o", "/dev/null", "-w", "%{http_code}", *more)


def explain(m, url, *more):
    return m.control.weft("explain", "edge", f"http://{url}", *more).stdout


def set_password(m, credential, *flags, password=None):
    done = m.control.weft("credential", "password", credential, *flags, text=password)
    m.wait_synced()
    return done


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_path_and_headers_pass_both_agents_as_they_were_sent(m, version):
    path = "/a//%7Eb/./{c}|d?e=//f"
    seen = json.loads(curl(m, "www.test" + path, version, "-H", "x-meta-user_id: 7", "-H", "x-real-ip: 192.0.2.66"))
    headers = {name.lower(): value for name, value in seen["headers"]}
    assert seen["path"] == path and headers["x-meta-user_id"] == "7"
    assert headers["x-real-ip"] == headers["x-forwarded-for"] == m["outside"].ip4


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
@pytest.mark.parametrize("framing", [[], ["-H", "transfer-encoding: chunked"]], ids=["length", "no length"])
def test_a_long_body_gets_413(m, version, framing):
    rows = ((100_000, "small", "200"), (100_001, "small", "413"), (3_000_000, "small", "413"), (100_001, "x", "200"))
    for size, path, want in rows:
        (m["outside"].dir / "body").write_bytes(b"x" * size)
        assert status(m, f"www.test/{path}", version, *framing, "--data-binary", "@body") == want, size


def test_explain_predicts_dropped_headers_and_the_limit(m):
    said = explain(m, "www.test/small", "-H", "x-real-ip: 1", "-H", "a_b: 1", "-H", "content-length: 100001")
    assert "x-real-ip is dropped" in said and "a_b" not in said and "longer than 100000 bytes: 413" in said
    teapot = {"match": [{"headers": {"content-length": {"exact": "3"}}}], "directResponse": {"status": 418}}
    publish(m, "length", teapot, TO_WEB)
    assert "418" in explain(m, "length.test/", "-H", "content-length: 3")
    for body, want in ("abc", "418"), ("ab", "200"):
        assert status(m, "length.test/", "--http1.1", "-d", body) == want
        (m["outside"].dir / "body").write_text(body)
        frames = m["outside"].run("nghttp", "-v", "-dbody", "-H:authority: length.test", f"http://{m['edge'].ip4}/")
        assert f":status: {want}" in frames.stdout
        if not ON_ENVOY:  # it follows an early response with RST_STREAM, which curl 7.88 takes for an error
            assert status(m, "length.test/", "--http2-prior-knowledge", "-d", body) == want


def test_a_password_is_set_changed_and_removed(m):
    publish(m, "staff", TO_WEB)
    refused = m.control.weft("apply", "-f", "-", text=password_policy("staff"))
    assert refused.returncode == 4 and "weft secure web -n default" in refused.stderr
    assert m.control.weft("secure", "web").returncode == 0
    done = m.apply(password_policy("staff"))
    assert 'no Credential "staff" with users' in done.stdout + done.stderr
    assert status(m, "staff.test/", "-u", "alice:one") == "403"
    assert set_password(m, "staff", "--user", "alice", password="one\n").returncode == 0
    assert set_password(m, "staff", "--user", "bob", password="two").returncode == 0
    assert [status(m, "staff.test/", "-u", who) for who in ("alice:one", "bob:two", "bob:one")] == ["200", "200", "401"]
    assert (status(m, "staff.test/"), status(m, "www.test/")) == ("401", "200")
    assert "password of Credential default/staff" in explain(m, "staff.test/")
    stored = json.loads(m.control.weft("get", "credential/staff", "-o", "json").stdout)["spec"]["users"]
    assert [user["passwordHash"][:7] for user in stored] == ["$2b$10$"] * 2

    set_password(m, "staff", "--user", "alice", password="three")
    set_password(m, "staff", "--user", "bob", "--remove")
    logins = ("alice:three", "alice:one", "bob:two")
    assert [status(m, "staff.test/", "-u", who) for who in logins] == ["200", "401", "401"]

    (m.control.dir / "htpasswd").write_text(f"# staff\ncarol:{stored[1]['passwordHash']}\n")
    (m.control.dir / "md5").write_text("carol:$1$abcdefgh$0123456789012345678901\n")
    before = m.revision()
    for flags, password, error in (
        (["--user", "alice", "--remove"], None, "last user"),
        (["--user", "bob", "--remove"], None, "no user"),
        (["--user", "a:b"], "x", "no ':'"),
        (["--user", "bob"], "", "empty"),
        (["--htpasswd", "md5"], None, "md5:1: this is no bcrypt hash"),
        (["--user", "bob", "--expect-revision", "1"], "x", "revision"),
        (["--user", "bob", "--context", "elsewhere"], "x", "elsewhere"),
    ):
        done = set_password(m, "staff", *flags, password=password)
        assert done.returncode != 0 and error in done.stderr, done
    assert m.revision() == before
    set_password(m, "staff", "--htpasswd", "htpasswd", "--message", "taken from nginx")
    assert "taken from nginx" in m.control.weft("history").stdout
    assert [status(m, "staff.test/", "-u", who) for who in ("carol:two", "alice:three")] == ["200", "401"]


def test_sessions_stay_when_another_instance_joins_or_drains(m):
    def call(**headers):
        return m["outside"].http(f"http://{m['edge'].ip4}/", headers={"host": "www.test", **headers}).headers

    def wait_for(*names):
        wait_until(f"new sessions reach {names}", lambda: {call().get("x-app") for _ in range(30)} == set(names))

    ports = {"ports": [{"name": "http", "port": 8080}]}
    m.apply(document("Service", "web", ports, labels={"istio.io/persistent-session": "s"}))
    add_instance(m, "two")
    wait_for("one", "two")
    sessions = [(h["set-cookie"].split(";")[0], h["x-app"]) for h in (call() for _ in range(30))]
    add_instance(m, "three")
    wait_for("one", "two", "three")
    assert [call(cookie=cookie)["x-app"] for cookie, _ in sessions] == [app for _, app in sessions]
    assert m["two"].weft("drain", "web").returncode == 0
    wait_for("one", "three")
    for cookie, app in sessions:
        answer = call(cookie=cookie)
        assert ("set-cookie" in answer) == (answer["x-app"] != app) == (app == "two")


@pytest.mark.takes_long
def test_rclone_stores_signed_objects_in_seaweedfs(m):
    weed, rclone, outside = conda.program("weed", "seaweedfs"), conda.program("rclone", "rclone"), m["outside"]
    store = m.host("store")
    key = {"accessKey": "key", "secretKey": "secret"}
    identity = {"name": "test", "credentials": [key], "actions": ["Admin", "Read", "Write", "List"]}
    (store.dir / "s3.json").write_text(json.dumps({"identities": [identity]}))
    store.start("weed", weed, "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=0.0.0.0", "-s3", "-s3.config=s3.json")
    wait_until("SeaweedFS listens", lambda: store.listens(8333), 120, 0.5)
    store.service("s3", 8333, protocol="http").join()
    m.apply(site("s3", {"route": [{"destination": {"host": "s3"}}]}))
    with open(m.dir / "names", "a") as names:
        names.write(f"{m['edge'].ip4} s3.test\n")
    wait_until("the store answers", lambda: status(m, "s3.test/") == "403")
    settings = {"TYPE": "s3", "PROVIDER": "SeaweedFS", "ENDPOINT": "http://s3.test"}
    settings |= {"ACCESS_KEY_ID": "key", "SECRET_ACCESS_KEY": "secret", "ENCODING": "InvalidUtf8"}
    env = {f"RCLONE_CONFIG_S3_{name}": value for name, value in settings.items()}

    def run(*words):
        done = outside.run(rclone, "--config=", "--retries=1", "--low-level-retries=1", *words, env=env)
        assert done.returncode == 0, done.stderr
        return done.stdout

    (outside.dir / "object").write_text("content")
    run("mkdir", "s3:bucket")
    for name in ("plain", "a b+c~{d}|é%41"):
        run("copyto", "-M", "--metadata-set", "user_id=7", "object", f"s3:bucket/{name}")
        assert run("cat", f"s3:bucket/{name}") == "content"
    assert json.loads(run("lsjson", "-M", "--stat", "s3:bucket/plain"))["Metadata"]["user_id"] == "7"
    # rclone removes double slashes itself, and curl does not.
    sign = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "key:secret", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    assert status(m, "s3.test/bucket/a//b", *sign, "-T", "object") == "200"
    assert curl(m, "s3.test/bucket/a//b", *sign) == "content"
