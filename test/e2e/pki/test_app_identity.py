"""The identity of applications: JWTs as files and the SPIFFE Workload API, with grpcio, Vault and Traefik."""

import base64
import json
import os
import pwd
import re
import shutil
import signal
import ssl
import struct

import conda
import pytest
from cluster import Cluster, must
from conftest import APP
from fixtures.guides import matches, steps
from mesh import APPS, PATIENCE, PYTHON, ROOT, Mesh, binary, wait_until
from workload_client import fields

if os.environ.get("CI") != "true":
    pytest.importorskip("grpc", reason="python3-grpcio is missing")
ISSUER = "https://id.example.com/prod"
ORDERS = "spiffe://cluster.local/ns/default/sa/orders"
USER, OTHER, AGENT = pwd.getpwnam("www-data").pw_uid, 52012, 52013
KEYS = {"run_as": USER, "jwt.vault": "vault", "workload_api": "true"}


def as_user(user, *argv):
    return ("setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups", *argv)


def set_keys(host, **keys):
    ini = host.config / "server.ini"
    text = re.sub(rf"(?m)^({'|'.join(keys)}) =.*\n", "", ini.read_text())
    ini.write_text(text + "".join(f"{key} = {value}\n" for key, value in keys.items() if value))


def restart_server(m, **keys):
    m.server_process.stop()
    if keys:
        set_keys(m.control, **keys)
    m.start_server()


def add_shop(m, name="shop"):
    """A host whose agent has only the rights that its unit gives it."""
    shop = m.host(name).account(AGENT, "net_admin", "net_bind_service", "net_raw")
    shop.dir.chmod(0o711)
    return shop


def token_file(shop):
    return shop.dir / "jwt/default.orders/vault.jwt"


def token_of(shop):
    return wait_until("there is a token", token_file(shop).read_text)


def part(token, index):
    return json.loads(base64.urlsafe_b64decode(token.split(".")[index] + "=="))


def listed_keys(m):
    return [key["kid"] for key in m.api("GET", "/v1/jwks")[1]["keys"]]


def replace_key(host):
    for flag in ("--new-key", "--use-new-key", "--drop-other-keys"):
        state = json.loads(must(host.weft("ca", "jwks", flag, "-o", "json")))
    return state["items"][0]["id"]


def wait_for_key(shop, key):
    wait_until("the token has the new key", lambda: part(token_of(shop), 0)["kid"] == key)


def client(shop, user, *argv):
    return as_user(user, PYTHON, APPS / "workload_client.py", shop.dir / "workload/api.sock", *argv)


def call(shop, *argv, user=USER, **env):
    """The status, and the fields of the first response."""
    *responses, status = must(shop.run(*client(shop, user, *argv), env={"RESPONSES": "1", **env})).split()
    return status, fields(bytes.fromhex(responses[0])) if responses else None


class Mount:
    """A folder as a container has it: a bind mount in another mount namespace."""

    def __init__(self, host, folder):
        self.host, self.at = host, host.dir / f"mount-{folder.parent.name}"
        self.at.mkdir()
        script = f"mount --bind {folder} {self.at} && echo mounted && exec sleep infinity"
        self.process = host.start(self.at.name, "unshare", "--mount", "sh", "-c", script)
        wait_until("it is mounted", lambda: "mounted" in self.process.text())

    def read(self, name, user=USER):
        argv = as_user(user, "cat", self.at / name)
        return self.host.run("nsenter", "--mount", "--target", self.process.pid, *argv).stdout


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        restart_server(mesh, service_jwt_issuer=ISSUER)
        must(mesh.control.weft("ca", "jwks"))  # it waits for the key
        add_shop(mesh).service("orders", None, direct_grpc="true", **KEYS).join(services="orders")
        token_of(mesh["shop"])
        wait_until("there is a certificate", lambda: call(mesh["shop"], "FetchX509SVID")[0] == "OK")
        yield mesh


def test_a_token_verifies_with_the_published_keys(m):
    web, token = m.host("web").service("web", 8080, protocol="http"), token_of(m["shop"])
    web.app("web", 8080, APP).join()
    assert part(token, 1) | {"iat": 0, "exp": 0} == dict(
        iss=ISSUER, sub=ORDERS, aud="vault", iat=0, exp=0, namespace="default", account="orders", host="shop"
    )
    must(m.control.run(f"umask 077; {binary()} ca jwks --dir site"))
    site = m.control.dir / "site"
    discovery = json.loads((site / ".well-known/openid-configuration").read_text())
    assert (discovery["issuer"], discovery["jwks_uri"]) == (ISSUER, f"{ISSUER}/jwks.json")
    assert all(path.stat().st_mode & 0o004 for path in [site, *site.rglob("*")])
    rule = {"issuer": ISSUER, "audiences": ["vault"], "jwks": (site / "jwks.json").read_text()}
    head = {"apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication", "metadata": {"name": "a"}}
    m.apply(json.dumps(head | {"spec": {"jwtRules": [rule]}}))
    m.wait_service(m["shop"], "http://web:8080/")
    for shown, status in ((token, 200), (token[:-8] + "AAAAAAAA", 401)):
        assert m["shop"].http("http://web:8080/", headers={"Authorization": f"Bearer {shown}"}).status == status


def test_the_workload_api_serves_a_grpc_client(m):
    shop = m["shop"]
    svid = fields(call(shop, "FetchX509SVID")[1][1][0])
    (shop.dir / "svid.der").write_bytes(svid[2][0])
    (shop.dir / "key.der").write_bytes(svid[3][0])
    public = must(shop.run("openssl pkcs8 -nocrypt -inform der -in key.der | openssl pkey -pubout"))
    assert svid[1] == [ORDERS.encode()] and public == must(shop.run("openssl x509 -in svid.der -noout -pubkey"))
    root = ssl.PEM_cert_to_DER_cert((m.control.state / "ca/root.crt").read_text())
    assert svid[4] == [root]
    assert fields(call(shop, "FetchX509Bundles")[1][2][0]) == {1: [b"spiffe://cluster.local"], 2: [root]}
    keys = json.loads(fields(call(shop, "FetchJWTBundles")[1][1][0])[2][0])["keys"]
    assert [(key["kid"], "use" in key) for key in keys] == [(listed_keys(m)[0], False)]
    token = fields(call(shop, "FetchJWTSVID", "vault")[1][1][0])[2][0].decode()
    assert token == token_of(shop)
    valid = call(shop, "ValidateJWTSVID", "vault", token)[1]
    claims = {entry[1][0]: fields(entry[2][0]) for entry in map(fields, fields(valid[2][0])[1])}
    assert valid[1] == claims[b"sub"][3] == [ORDERS.encode()]
    assert struct.unpack("<d", claims[b"exp"][2][0]) == (part(token, 1)["exp"],)
    assert call(shop, "FetchX509SVID", UNMARKED="1") == ("INVALID_ARGUMENT", None)
    for authority in ("run%2Fweft%2Fworkload%2Fapi.sock", "/run/weft/workload/api.sock"):  # as gRPC 1.57 and Java send
        assert call(shop, "FetchX509SVID", AUTHORITY=authority)[0] == "OK"
        at_xds = shop.run(PYTHON, APPS / "workload_client.py", shop.dir / "xds.sock", "A", env={"AUTHORITY": authority})
        assert at_xds.stdout == "UNIMPLEMENTED\n"


def test_another_user_gets_nothing(m):
    shop = m["shop"]
    assert must(shop.run(*as_user(USER, "cat", token_file(shop)))) == token_of(shop)
    assert "Permission denied" in shop.run(*as_user(OTHER, "cat", token_file(shop))).stderr
    group = ("setpriv", f"--reuid={OTHER}", f"--regid={AGENT}", "--clear-groups")
    assert "Permission denied" in shop.run(*group, "cat", token_file(shop)).stderr
    for user in (OTHER, 0):
        assert call(shop, "FetchX509SVID", user=user) == ("PERMISSION_DENIED", None)
    assert all(f"has refused the user {name}:" in shop.weft("status").stdout for name in (OTHER, "root"))


def test_a_token_can_have_two_audiences(m):
    keys = {"run_as": USER, "jwt.both": "vault, db", "workload_api": "yes"}
    host = add_shop(m, "two").service("two", None, **keys).join()
    response = wait_until("there is a token", lambda: call(host, "FetchJWTSVID", "db,vault")[1])
    token = fields(response[1][0])[2][0].decode()
    assert part(token, 1)["aud"] == ["vault", "db"]
    assert [call(host, "ValidateJWTSVID", one, token)[0] for one in ("db", "d")] == ["OK", "INVALID_ARGUMENT"]
    assert call(host, "FetchJWTSVID", "db")[0] == "PERMISSION_DENIED"


def test_a_programs_own_tls_at_a_grpc_port_is_named(m):
    host = m.host("own-tls").service("declared", 9444, protocol="grpc").join()

    def is_named():
        host.curl("-k", "https://declared:9444/")
        said = host.weft("failures").stdout
        if "spoke its own TLS" not in said:
            raise ValueError(said)
        return True

    wait_until("the failure says so", is_named, every=0.5)


def test_two_services_of_one_user_are_not_sent_to_unit(m):
    host = m.host("one-user").service("a", None, **KEYS).service("b", None, **KEYS)
    said = host.weft("service", "check").stderr
    assert "a user of its own" in said and "apart by unit" not in said


def test_mounts_outlast_a_restart_without_a_server_and_get_the_next_token(m):
    shop, token = m["shop"], token_of(m["shop"])
    wait_until("direct_grpc has its files", (shop.dir / "grpc/default.orders/cert.pem").exists)
    tokens, certificates = (Mount(shop, shop.dir / kind / "default.orders") for kind in ("jwt", "grpc"))
    m.server_process.stop()
    shop.agent.stop()
    shop.start_agent()
    assert tokens.read("vault.jwt") == token and "PRIVATE KEY" in certificates.read("key.pem")
    assert call(shop, "ValidateJWTSVID", "vault", token)[0] == call(shop, "FetchX509SVID")[0] == "OK"
    m.start_server()
    wait_for_key(shop, replace_key(m.control))
    assert tokens.read("vault.jwt") == token_of(shop) and tokens.read("vault.jwt", OTHER) == ""
    assert call(shop, "ValidateJWTSVID", "vault", token)[0] == "INVALID_ARGUMENT"


def test_a_backup_has_the_key_and_a_restore_does_not_bring_back_a_replaced_one(m):
    control, first = m.control, listed_keys(m)
    must(control.weft("backup", "first.backup"))
    second = replace_key(control)
    m.server_process.stop()
    must(control.weft("restore", "first.backup"))
    m.start_server()
    assert listed_keys(m) == [second]
    m.server_process.stop()
    shutil.rmtree(control.state)
    must(control.weft("restore", "first.backup"))
    m.start_server()
    assert listed_keys(m) == first


def test_a_new_issuer_reaches_the_token_at_once(m):
    restart_server(m, service_jwt_issuer=ISSUER + "2")
    wait_until("the token has it", lambda: part(token_of(m["shop"]), 1)["iss"] == ISSUER + "2")


def test_an_issuer_with_a_final_slash_stops_the_server(m):
    host = m.host("wrong")
    must(host.weft("server", "init", "--advertise", f"{host.ip4}:15012"))
    set_keys(host, service_jwt_issuer=ISSUER + "/")
    done = host.weft("server", "run")
    assert done.returncode and re.search(r"server.ini:\d+.*must be an https URL", done.stderr)


def test_a_revocation_fails_while_a_program_verifies_peers_itself(m):
    m.host("thief").service("loot", 8080).join(services="loot")
    wait_until("it has a certificate", lambda: list(m["thief"].state.rglob("svid-default.loot.crt")))
    for words in ("revoke", "thief", "loot"), ("remove", "thief"), ("eject", "thief"):
        done = m.control.weft("host", *words)
        assert done.returncode == 5 and "default/orders" in done.stderr and "weft ca rotate --root" in done.stderr, done
    assert m.api("GET", "/v1/hosts/thief")[1].get("state") != "active"


def take_away(m, *words):
    """It fails if an earlier test has left another host with a program that verifies peers itself."""
    done = m.control.weft("host", *words)
    assert done.returncode == 0 or (done.returncode == 5 and "default/two" in done.stderr), done


def test_a_stream_follows_the_root_and_everything_ends_with_the_grant(m):
    shop = m["shop"]
    stream = shop.start("stream", *client(shop, USER, "FetchX509SVID"))
    wait_until("the first response arrives", stream.text)
    must(m.control.weft("ca", "rotate", "--root", "--wait"))
    root = ssl.PEM_cert_to_DER_cert((m.control.state / "ca/root.crt").read_text())

    def last_roots():
        return fields(fields(bytes.fromhex(stream.text().rpartition("\n")[0].split()[-1]))[1][0])[4]

    wait_until("the stream has only the new root", lambda: last_roots() == [root])
    take_away(m, "revoke", "shop", "orders")
    wait_until("the stream ends", lambda: stream.text().endswith("PERMISSION_DENIED\n"))
    wait_until("the token is deleted", lambda: not token_file(shop).exists())
    m.server_process.stop()
    shop.agent.stop()
    shop.start_agent(ready=False)
    wait_until("the agent serves", lambda: call(shop, "FetchJWTBundles")[0] in ("OK", "PERMISSION_DENIED"))
    assert call(shop, "FetchX509SVID")[1] is None
    m.start_server()
    must(m.control.weft("host", "grant", "shop", "orders"))
    token_of(shop)
    take_away(m, "eject", "shop")
    wait_until("the token is deleted", lambda: not token_file(shop).exists())
    wait_until("the key is refused", lambda: call(shop, "FetchX509SVID")[0] == "PERMISSION_DENIED")


# ---- other releases, and several servers ----


@pytest.mark.takes_long
def test_all_servers_sign_with_one_key_through_a_new_passphrase_and_the_loss_of_the_writer():
    with Mesh() as m:
        servers = Cluster(m, 3)
        for server in servers.followers() + [servers.writer()]:
            server.stop()
            set_keys(server.host, service_jwt_issuer=ISSUER, settings_serial=1)
            server.start()
            servers.wait_linked()
        servers[0].use()
        shop = add_shop(m).service("orders", None, **KEYS).join()
        for passphrase in "correct horse", "battery staple":
            for server in servers:
                server.stop()
                secret, new = server.host.dir / "secret", server.host.dir / "secret.new"
                new.write_text(passphrase)
                if secret.exists():
                    must(server.weft("ca", "passphrase", "--new-file", new))
                new.rename(secret)
                set_keys(server.host, ca_passphrase_file=secret)
                server.start()
                servers.wait_linked()
        servers.wait_well()
        must(servers[1].weft("backup", "all.backup"))
        assert b"BEGIN RSA PRIVATE KEY" not in (servers[1].host.dir / "all.backup").read_bytes()
        (key,) = {key["kid"] for server in servers for key in server.get("/v1/jwks")["keys"]}
        for server in servers:
            shop.agent.stop()
            token_file(shop).unlink(missing_ok=True)
            wait_for_key(servers.pin(shop, server), key)
        servers.writer().kill()
        wait_for_key(shop, replace_key(servers.followers()[0].host))


@pytest.mark.takes_long
def test_a_token_admits_a_job_to_another_mesh_and_leaving_deletes_it():
    with Mesh() as m, Mesh() as other:
        m.server()
        restart_server(m, service_jwt_issuer=ISSUER)
        shop = add_shop(m).service("orders", None, direct_grpc="true", **KEYS).join()
        token = token_of(shop)
        other.server()
        rule = {"when": [{"claim": ["sub"], "values": [ORDERS]}], "role": "view"}
        jwks = json.dumps(m.api("GET", "/v1/jwks")[1])
        spec = {"issuer": ISSUER, "audience": "vault", "jwks": jwks, "operators": [rule]}
        metadata = {"name": "prod", "namespace": "istio-system"}
        other.apply(
            json.dumps({"apiVersion": "weft/v1", "kind": "IdentityProvider", "metadata": metadata, "spec": spec})
        )
        assert other.api("POST", "/v1/login", {"provider": "prod", "idToken": token})[0] == 201
        wait_until("direct_grpc has its files", (shop.dir / "grpc/default.orders/cert.pem").exists)
        shop.agent.stop()
        must(shop.weft("leave"))
        assert not (shop.dir / "jwt").exists() and not (shop.dir / "grpc").exists()


# ---- the guide, with Vault and Traefik ----

SITE = """
import functools, http.server, ssl, sys
handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=sys.argv[1])
server = http.server.ThreadingHTTPServer(("", 8443), handler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("site.crt", "site.key")
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
# It prints the outcome of each login, and a part of the token's signature.
LOGINS = """
import json, sys, time, urllib.request
while True:
    try:
        token = open(sys.argv[2]).read()
        urllib.request.urlopen(sys.argv[1], json.dumps({"role": "orders", "jwt": token}).encode()).read()
        print("ok", token[-12:], flush=True)
    except OSError as e:
        print("failed", type(e).__name__, flush=True)
    time.sleep(0.05)
"""
VAULT_AGENT = """
exit_after_auth = true
auto_auth {
  method "jwt" { config = { role = "orders", path = "%s", remove_jwt_after_reading = false } }
  sink "file" { config = { path = "%s" } }
}
"""
ONLY_ORDERS = """
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default}
spec: {mtls: {mode: STRICT}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: web}
spec: {rules: [{from: [{source: {principals: [cluster.local/ns/default/sa/orders]}}]}]}
"""


def start_vault(m):
    """Vault, and the web server of the issuer. Returns the issuer's URL."""
    vault, control, program = m["vault"], m.control, conda.program("vault", "vault")
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=site"
    must(control.run(f"{request} -addext subjectAltName=IP:{control.ip4} -keyout site.key -out site.crt"))
    control.app("site", 8443, "-c", SITE, control.dir / "srv")
    for host in (vault, m["shop"]):
        host.env |= {"VAULT_ADDR": f"http://{vault.ip4}:8200", "PATH": f"{host.env['PATH']}:{program.parent}"}
    vault.env |= {"VAULT_TOKEN": "root", "HOME": str(vault.dir), "SSL_CERT_FILE": str(control.dir / "site.crt")}
    vault.start("vault", program, "server", "-dev", "-dev-root-token-id=root", f"-dev-listen-address={vault.ip4}:8200")
    wait_until("Vault answers", lambda: vault.run(program, "status").returncode == 0, 6 * PATIENCE, every=0.5)
    return f"https://{control.ip4}:8443/site"


def follow_guide(m, issuer):
    """Run its commands as they are written, as test_guides.py does for the other guides."""
    for name, command, expected in steps(ROOT / "docs/guides/app-identity.md"):
        host = m[name]
        places = {ISSUER: issuer, "/etc/weft": host.config, "/run/weft": host.dir, "/srv": host.dir / "srv"}
        for written, actual in places.items():
            command = command.replace(written, str(actual))
            expected = [line.replace(written, str(actual)) for line in expected]
        command = re.sub("^weft", binary(), command)
        if command == "systemctl restart weft-server":
            restart_server(m)
        elif command == "systemctl reload weft-agent":
            host.agent.popen.send_signal(signal.SIGHUP)
        elif command.startswith("ls "):
            wait_until(command, lambda: matches(expected, host.run(command).stdout))  # noqa: B023
        else:
            said = must(host.run(command))
            assert matches(expected or ["…"], said), f"{command}\n{said}"


def start_traefik(shop, web):
    """It calls web with the service's certificate, and makes a new connection for each request."""
    transport = {"maxIdleConnsPerHost": -1, "spiffe": {"ids": ["spiffe://cluster.local/ns/default/sa/web"]}}
    balancer = {"servers": [{"url": f"https://{web.ip4}:8080"}], "serversTransport": "mesh"}
    routes = {
        "routers": {"all": {"rule": "PathPrefix(`/`)", "service": "web"}},
        "services": {"web": {"loadBalancer": balancer}},
        "serversTransports": {"mesh": transport},
    }
    (shop.dir / "routes.yaml").write_text(json.dumps({"http": routes}))
    flags = [
        "--entrypoints.web.address=127.0.0.1:8000",
        f"--providers.file.filename={shop.dir}/routes.yaml",
        "--providers.file.watch=false",
        f"--spiffe.workloadAPIAddr=unix://{shop.dir}/workload/api.sock",
        "--global.checknewversion=false",
    ]
    shop.start("traefik", *as_user(USER, conda.program("traefik", "traefik"), *flags))


@pytest.mark.takes_long
def test_vault_and_traefik_work_through_renewals_new_keys_and_a_restart_until_the_grant_ends():
    with Mesh() as m:
        control, shop, vault = m.server(), add_shop(m), m.host("vault")
        restart_server(m, leaf_lifetime="3m")
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        shop.settings(exclude_outbound_users=USER).join(services="orders")
        m.apply(ONLY_ORDERS)
        issuer = start_vault(m)
        follow_guide(m, issuer)
        wait_for_key(shop, listed_keys(m)[0])

        def log_in(name, user=USER):
            file = token_file(shop).with_name(name)
            return shop.run(*as_user(user, "vault", "write", "auth/jwt/login", "role=orders", f"jwt=@{file}"))

        assert "audience" in log_in("aws.jwt").stderr and "permission denied" in log_in("vault.jwt", OTHER).stderr
        home = shop.dir / "home"
        home.mkdir()
        os.chown(home, USER, USER)
        (home / "agent.hcl").write_text(VAULT_AGENT % (token_file(shop), home / "token"))
        done = shop.run(*as_user(USER, "vault", "agent", f"-config={home}/agent.hcl"), env={"HOME": str(home)})
        assert (home / "token").read_text().startswith("hvs.") and "ERROR" not in done.stdout + done.stderr

        (vault.dir / "leaked.jwt").write_text(token_of(shop))
        with_leaked = "vault write auth/jwt/login role=orders jwt=@leaked.jwt"
        must(vault.run(with_leaked))
        wait_for_key(shop, replace_key(control))
        must(control.weft("ca", "jwks", "--dir", "srv/site"))
        must(vault.run(f"vault write auth/jwt/config oidc_discovery_url={issuer}"))
        assert "signature" in vault.run(with_leaked).stderr

        start_traefik(shop, web)
        assert ORDERS in m.wait_service(shop, "http://127.0.0.1:8000/", 3 * PATIENCE).body
        load = shop.load("http://127.0.0.1:8000/")
        url = f"http://{vault.ip4}:8200/v1/auth/jwt/login"
        logins = shop.start("logins", *as_user(USER, PYTHON, "-c", LOGINS, url, token_file(shop)))

        def work():
            count = len(logins.text().splitlines())
            load.wait_for(50)
            wait_until("more logins pass", lambda: len(logins.text().splitlines()) > count + 20)

        def wait_for_renewal():
            before = token_of(shop), call(shop, "FetchX509SVID")
            wait_until("the token is renewed", lambda: token_of(shop) != before[0], 3 * PATIENCE, every=0.5)
            wait_until("so is the certificate", lambda: call(shop, "FetchX509SVID") != before[1], 3 * PATIENCE, every=2)
            work()

        wait_for_renewal()
        must(control.weft("ca", "jwks", "--new-key", "--dir", "srv/site"))
        must(control.weft("ca", "jwks", "--use-new-key"))
        wait_for_renewal()
        wait_for_key(shop, listed_keys(m)[0])
        must(control.weft("ca", "rotate", "--root", "--wait"))
        work()
        m.server_process.stop()
        shop.agent.stop()
        work()
        shop.start_agent()
        work()
        m.start_server()
        former = shop.agent
        shop.start_agent("--replace")
        wait_until("the former agent ends", lambda: not former.alive(), 3 * PATIENCE)
        wait_for_renewal()
        must(control.weft("ca", "rotate", "--root", "--wait"))  # it fails unless Traefik has a new stream
        work()
        seen, outcomes = load.stop(), logins.text().splitlines()
        print(f"{seen['total']} calls, {len(outcomes)} logins, {len(set(outcomes))} tokens")
        assert seen["statuses"] == {"200": seen["total"]}, seen
        assert [line for line in outcomes if line.startswith("failed")] == []

        must(control.weft("host", "revoke", "shop", "orders"))
        wait_until("the token is gone", lambda: logins.text().endswith("failed FileNotFoundError\n"))
        wait_until("web refuses Traefik", lambda: shop.http("http://127.0.0.1:8000/").status != 200)
