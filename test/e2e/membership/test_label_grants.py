"""A label that a host declares gives it keys and calls only if it was granted. See docs/guides/grants.md."""

import hmac
import json
import re

import pytest
from conftest import APP
from jwt import encode
from mesh import Mesh, wait_until

CERTIFICATE = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3 -subj /CN=www.test "
    "-addext subjectAltName=DNS:www.test -keyout www.key -out www.crt"
)


def document(api, kind, name, spec):
    return f"---\n{json.dumps({'apiVersion': api, 'kind': kind, 'metadata': {'name': name}, 'spec': spec})}\n"


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        control = mesh.server()
        assert control.run(CERTIFICATE).returncode == 0
        key, certificate = ((control.dir / name).read_text() for name in ("www.key", "www.crt"))
        mesh.key = key.splitlines()[1].encode()
        server = {"port": {"number": 443, "name": "https", "protocol": "HTTPS"}, "hosts": ["www.test"]}
        server["tls"] = {"mode": "SIMPLE", "credentialName": "www"}
        gateway = {"selector": {"istio": "ingressgateway"}, "servers": [server]}
        service = {"selector": {"app": "vault"}, "ports": [{"name": "http", "port": 80, "targetPort": 8080}]}
        mesh.apply(
            document("weft/v1", "Credential", "www", {"certificate": certificate, "privateKey": key})
            + document("networking.istio.io/v1", "Gateway", "public", gateway)
            + document("v1", "Service", "safe", service)
        )
        yield mesh


def has_key(host, key=None):
    def contains(path):
        try:
            return (key or host.mesh.key) in path.read_bytes()
        except OSError:  # a socket, a directory, or a file that was just replaced
            return False

    return any(contains(p) for p in host.state.rglob("*"))


def remedy(m, host):
    """The arguments of the command that `weft status` suggests for the host."""
    found = re.search(rf"(?m)^(?:next +)?{host.name}: .* weft (host grant .*)$", m.control.weft("status").stdout)
    return found and found[1].split()


def gateway(m, host, service, **token):
    return m.host(host).service(service, 0, kind="gateway", label_istio="ingressgateway").join(**token)


def test_a_gateway_gets_the_key_only_with_a_grant(m):
    blog = gateway(m, "blog", "blog", services="blog")  # being first does not help
    edge = gateway(m, "edge", "edge")
    replica = gateway(m, "replica", "edge", services="edge")
    late = gateway(m, "late", "late")
    wait_until("both hosts of edge listen", lambda: edge.listens(443) and replica.listens(443))
    m.wait_synced()
    assert not any(has_key(h) or h.listens(443) for h in (blog, late))
    assert remedy(m, late) and not remedy(m, edge) and not remedy(m, replica)
    command = remedy(m, blog)
    assert command == ["host", "grant", "blog", "default/blog:istio=ingressgateway"]
    wait_until("the agent knows it too", lambda: " ".join(command) in blog.weft("status").stdout)
    assert m.control.weft("status").stdout.count(" ".join(command)) == 1
    assert "granted label default/blog:istio=ingressgateway" in m.control.weft(*command).stdout
    wait_until("the grant takes effect", lambda: has_key(blog) and blog.listens(443))
    assert "label-not-granted" not in blog.status()["problemCodes"]
    wait_until("the server has heard that", lambda: not remedy(m, blog))
    assert m.control.weft("host", "revoke", *command[2:]).returncode == 0
    wait_until("the revocation takes effect", lambda: not blog.listens(443))


def test_a_service_sends_calls_only_with_a_grant(m):
    m.host("vault").service("vault", 8080, protocol="http").app("vault", 8080, APP, NAME="vault").join(services="vault")
    wiki = m.host("wiki").service("wiki", 8080, protocol="http", label_app="vault")
    wiki.app("wiki", 8080, APP, NAME="wiki").join(services="wiki")
    shop = m.host("shop").join()
    m.wait_apps(shop, "http://wiki:8080/", "wiki")  # it still serves its own name
    m.wait_service(shop, "http://safe/")
    assert {a.headers.get("x-app") for a in shop.many("http://safe/", 30)} == {"vault"}
    command = remedy(m, wiki)
    assert m.control.weft(*command).returncode == 0
    m.wait_apps(shop, "http://safe/", "vault", "wiki")
    assert m.control.weft("host", "revoke", *command[2:]).returncode == 0
    m.wait_apps(shop, "http://safe/", "vault")


def is_sent_key(envoy):
    folder = envoy.dir / "xds"
    folder.mkdir(exist_ok=True)
    done = envoy.weft("export", "xds", folder)
    assert done.returncode == 0, done.stderr
    return any(envoy.mesh.key in p.read_bytes() for p in folder.rglob("*") if p.is_file())


def test_an_envoy_gets_the_key_only_with_a_grant(m):
    door = m.host("door").service("door", None, kind="gateway", label_istio="ingressgateway")
    door.join(start=False, services="door")
    assert not is_sent_key(door)
    assert m.control.weft(*remedy(m, door)).returncode == 0
    wait_until("the grant takes effect", lambda: is_sent_key(door))


def test_a_token_reserves_its_labels_and_a_restore_keeps_their_revocation(m):
    """The host without the grant gets the policies, and refuses what it would need their secrets for."""
    secret, selector = b"0123456789abcdef0123456789abcdef", {"selector": {"matchLabels": {"tier": "pay"}}}
    signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256"}, {"iss": "a", "sub": "b"}))
    bearer = {"authorization": f"Bearer {signed}.{encode(hmac.digest(secret, signed.encode(), 'sha256'))}"}
    rule = {"issuer": "a", "jwks": json.dumps({"keys": [{"kty": "oct", "k": encode(secret)}]})}
    module = {"url": "file:///none", "failStrategy": "FAIL_OPEN", "pluginConfig": {"key": encode(secret)}}
    m.apply(document("security.istio.io/v1", "RequestAuthentication", "pay", {**selector, "jwtRules": [rule]}))
    refused = m.control.weft("token", "create", "--label", "tier=pay")
    assert refused.returncode != 0 and "name these as well" in refused.stderr
    token = m.control.weft("token", "create", "--service", "pay", "--label", "tier=pay").stdout.strip()
    first, pay = (m.host(name).service(name, 8080, protocol="http", label_tier="pay") for name in ("first", "pay"))
    first.app("first", 8080, APP).join()
    assert pay.app("pay", 8080, APP).weft("join", token, "--name", "pay").returncode == 0
    pay.start_agent()

    def statuses(headers):
        return [m.control.http(f"http://{h.ip4}:8080/", headers=headers).status for h in (first, pay)]

    wait_until("only one host verifies the token", lambda: statuses(bearer) == [401, 200])
    m.apply(document("extensions.istio.io/v1alpha1", "WasmPlugin", "pay", {**selector, **module}))
    wait_until("only one host may fail open", lambda: statuses({}) == [503, 200])
    wait_until("the host with the grant stores the secret", lambda: has_key(pay, encode(secret).encode()))
    assert not has_key(first, encode(secret).encode())
    assert remedy(m, first) == ["host", "grant", "first", "default/first:tier=pay"]

    assert m.control.weft("backup", "pay.backup").returncode == 0
    assert m.control.weft("host", "revoke", "pay", "pay:tier=pay").returncode == 0
    m.server_process.stop()
    assert "1 label(s) after the backup was made" in m.control.weft("restore", "pay.backup").stdout
    m.start_server()
    assert remedy(m, pay) == ["host", "grant", "pay", "default/pay:tier=pay"]
