"""Joining and logging in by an IdentityProvider: oidc-provider with Chromium, Vault, and tokens like a cloud's."""

import html
import json
import re
import subprocess

import conda
import pytest
from browser import Browser, Console
from conftest import APP
from fixtures.certificates import authority, leaf
from fixtures.identity_providers import PROVIDER, document, mesh_config
from jwt import Issuer
from mesh import MOCKS, PATIENCE, ROOT, Mesh, binary, wait_until
from npm import browser_modules, npm_modules  # noqa: F401 (fixtures)

PAGES = (ROOT / "docs/guides/providers.md").read_text() + (ROOT / "docs/guides/sign-on.md").read_text()
PEOPLE = [
    {"when": [{"claim": ["groups"], "values": ["sre"]}], "nameClaim": ["email"], "role": "admin"},
    {"when": [{"claim": ["groups"], "values": ["store"]}], "role": "edit", "namespaces": ["store"], "readOwn": True},
]


def provider(name, **spec):
    metadata = {"name": name, "namespace": "istio-system"}
    return json.dumps({"apiVersion": "weft/v1", "kind": "IdentityProvider", "metadata": metadata, "spec": spec})


def example(name):
    """The document of the manual that has this name."""
    blocks = re.findall(r"```yaml\n(.*?)```", PAGES, re.S)
    return next(x for x in blocks if f"name: {name}," in x)


def must(done):
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.address = must(mesh.control.weft("address")).strip()
        yield mesh


def with_keys(text, issuer):
    """The example with the keys in the document, so that its real issuer is not asked."""
    return text.replace("\nspec:\n", f"\nspec:\n  jwks: '{json.dumps(issuer.jwks)}'\n")


def join(m, host, name, *flags):
    """As a machine of a group does it: all have one host name, and give no --name."""
    line = 'hostname node && exec "$@"'
    return host.run("unshare", "--uts", "sh", "-c", line, "sh", binary(), "join", m.address, "--provider", name, *flags)


# ---- machines ----

CLOUDS = {
    "aws": {
        "sub": "arn:aws:iam::111122223333:role/web",
        "https://sts.amazonaws.com/": {"ec2_source_instance_arn": "arn:aws:ec2:eu-west-1:111122223333:instance/i-1"},
    },
    "google": {"sub": "1", "google": {"compute_engine": {"project_id": "shop-prod", "instance_id": "1529866622"}},
               "email": "web@shop-prod.iam.gserviceaccount.com", "email_verified": True},
    "azure": {"sub": "2", "oid": "OBJECT_ID"},
}  # fmt: skip


def test_machines_of_the_examples_join_under_one_host_name(m):
    names = []
    for cloud, claims in CLOUDS.items():
        text, host = example(cloud), m.host(cloud)
        issuer = Issuer(host.dir, re.search(r"issuer: (\S+)", text)[1])
        m.apply(with_keys(text, issuer).replace("10.0.0.0/16", f"{host.ip4}/32"))
        token = issuer.token(aud=re.search(r"audience: (\S+)", text)[1], **claims)
        (host.dir / "token").write_text(json.dumps({"access_token": token}) if cloud == "azure" else token + "\r\n")
        names.append(json.loads(must(join(m, host, cloud, "--id-token-file", "token", "-o", "json")))["name"])
        assert "unchanged" in must(join(m, host, cloud, "--id-token-command", "false"))
        assert token not in must(m.control.weft("get", "audit", "-o", "json")) + m.server_process.text()
    assert names == ["node", "node-2", "node-3"]
    hosts = json.loads(must(m.control.weft("get", "hosts", "-o", "json")))["items"]
    assert "provider aws, rule 1, subject arn:aws:iam" in next(h for h in hosts if h["name"] == "node")["admittedBy"]

    m["aws"].service("web", 8080, namespace="shop", protocol="http").app("web", 8080, APP, NAME="web").start_agent()
    m["google"].start_agent()
    m.wait_service(m["google"], "http://web.shop:8080/")

    m["google"].agent.stop()
    wait_until("it has retired", lambda: m.api("GET", "/v1/hosts/node-2")[1].get("retired"))
    assert "NOT OK: 1 of 2 hosts" in m.control.weft("status").stdout  # node-3 has never started

    thief = m.host("thief")
    done = join(m, thief, "aws", "--id-token-file", m["aws"].dir / "token")
    assert done.returncode == 5 and "weft host eject node" in done.stderr
    assert "has joined already with another key" in m.control.weft("status").stdout


def test_the_command_is_repeated_and_runs_only_for_the_right_mesh(m):
    host = m.host("late")
    issuer = Issuer(host.dir, "racks")
    rule = {"when": [{"claim": ["sub"], "values": ["ann"]}], "machineClaim": ["sub"], "services": ["late"]}
    m.apply(provider("racks", issuer="racks", audience="weft", jwks=json.dumps(issuer.jwks), hosts=[rule]))
    (host.dir / "token").write_text(issuer.token(aud="weft"))
    (host.dir / "other").write_text(issuer.token(aud="weft", sub="bob"))

    other_mesh = re.sub(r"\.[^.]+", "." + "A" * 43, m.address, count=1)
    done = host.weft("join", other_mesh, "--provider", "racks", "--id-token-command", "touch ran; cat token")
    assert done.returncode == 3 and not (host.dir / "ran").exists()
    done = join(m, host, "racks", "--id-token-command", "echo no role yet >&2; exit 9", "--wait", "1ms")
    assert done.returncode == 3 and "exited with 9: no role yet" in done.stderr
    assert join(m, host, "racks", "--id-token-file", "other").returncode == 6
    done = m.control.weft("provider", "check", "racks", "--id-token-file", host.dir / "other")
    assert done.returncode == 1 and 'rule 1: the claim ["sub"] is "bob", and must be among ["ann"]' in done.stdout
    assert "join   allowed" in must(
        m.control.weft("provider", "check", "racks", "--id-token-command", f"cat {host.dir}/token")
    )
    must(join(m, host, "racks", "--id-token-command", "test -e ran && cat token; touch ran"))
    must(m.control.weft("host", "remove", "node-4"))
    command = "test -e again && cat token || cat other; touch again"
    must(join(m, host, "racks", "--id-token-command", command, "--wait", "1m"))


ENTRY = {
    "hosts": ["login.test"],
    "resolution": "STATIC",
    "ports": [{"number": 8443, "name": "tls", "protocol": "TLS"}],
    "endpoints": [{"address": "127.0.0.9"}],
}
CUTS = {
    "registry-only": mesh_config(outboundTrafficPolicy={"mode": "REGISTRY_ONLY"}),
    "entry": document("ServiceEntry", ENTRY, api="networking.istio.io/v1"),
}


def test_no_rule_cuts_the_server_from_its_issuer():
    with Mesh() as mesh:
        control, idp = mesh.server().join(), mesh.host("idp")
        (mesh.dir / "names").write_text(f"{idp.ip4} login.test\n")
        ca = authority(idp.dir)
        leaf(ca, "idp", "DNS:login.test", idp.dir)
        (idp.dir / "tls.key").write_text((idp.dir / "idp.key").read_text())
        (idp.dir / "www").mkdir()
        idp.app("idp", 8443, "-c", PROVIDER, CERT="idp.crt")
        rule = {"when": [{"claim": ["sub"], "values": ["ann"]}], "role": "admin"}
        curl = "curl", "-sk", "-m", "5", "https://login.test:8443/"
        for name, cut in CUTS.items():
            issuer = Issuer(idp.dir, name)
            (idp.dir / "www" / name).write_text(json.dumps(issuer.jwks))
            (control.dir / "token").write_text(issuer.token(aud="weft"))
            wait_until("programs reach the issuer", lambda: control.run(*curl).returncode == 0)
            mesh.apply(cut)
            wait_until("programs are cut off", lambda: control.run(*curl).returncode != 0)
            keys = {"jwksUri": f"https://login.test:8443/{name}", "caCertificates": (ca / "ca.pem").read_text()}
            mesh.apply(provider(name, issuer=name, audience="weft", operators=[rule], **keys))
            must(control.weft("provider", "check", name, "--id-token-file", "token"))
            mesh.clear()

        def tunnel(to, *user):
            flags = "-s", "-H", "Connection: upgrade", "-H", "Upgrade: weft-tunnel", "-m", "5", "--unix-socket"
            return control.run(*user, "curl", *flags, control.agent_socket, f"http://localhost/tunnel?to={to}").stdout

        assert "no address that may be called" in tunnel("127.0.0.1:15012")
        other = "setpriv", "--reuid=4321", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"
        assert "only root and the accounts of weft" in tunnel("login.test:8443", *other)


def test_a_join_with_the_address_of_a_former_root_gets_a_warning():
    with Mesh() as m:
        control, host = m.server(), m.host("late")
        issuer = Issuer(host.dir, "https://issuer.test")
        rule = {"when": [{"claim": ["sub"], "values": ["late"]}], "machineClaim": ["sub"], "services": ["web"]}
        m.apply(provider("own", issuer=issuer.name, audience="weft", jwks=json.dumps(issuer.jwks), hosts=[rule]))
        (host.dir / "token").write_text(issuer.token(aud="weft", sub="late"))
        former = must(control.weft("address")).strip()
        must(control.weft("ca", "rotate", "--root", "--wait"))
        for address in (former, must(control.weft("address")).strip()):
            said = must(host.weft("join", address, "--provider", "own", "--id-token-file", "token", "--again"))
            assert ("a former root" in said) == (address == former)
        ends = "the address with which machines join by the provider own stops working"
        assert ends in control.weft("ca", "rotate", "--root", "--without-root-key", "--by-hand").stderr
        for _ in range(2):
            must(control.weft("ca", "next", "--force"))
        assert "by the provider own names a root that was replaced" in control.weft("status").stdout


def test_a_job_logs_in_with_the_token_of_its_platform(m):
    job, text = m.host("job"), example("github")
    issuer = Issuer(job.dir, re.search(r"issuer: (\S+)", text)[1])
    m.apply(with_keys(text, issuer))
    claims = {"aud": "weft-prod", "repository_id": "123456", "repository": "acme/store", "ref": "refs/heads/main"}
    (job.dir / "token").write_text(json.dumps({"value": issuer.token(**claims)}))
    (job.dir / "branch").write_text(issuer.token(**{**claims, "ref": "refs/heads/try"}))
    env = {"HOME": str(job.dir), "XDG_CONFIG_HOME": "", "WEFT_SOCKET": ""}

    def log_in(file):
        return job.weft("login", m.address, "--provider", "github", "--id-token-command", f"cat {file}", env=env)

    assert log_in("branch").returncode == 6
    assert "github/acme_store, role edit in store" in must(log_in("token"))
    assert job.weft("login", "--id-token-file", "token", env=env).returncode == 6
    (job.dir / "next").write_text(issuer.token(**claims, iat=1))
    must(log_in("token; cp next token"))
    must(job.weft("get", "vs", "-n", "store", env=env))
    must(m.control.weft("operator", "revoke", "github/Acme/store"))
    done = job.weft("whoami", env=env)
    assert done.returncode == 6 and "run weft login" in done.stderr


# ---- people ----


class Company:
    def __init__(self, m, modules):
        self.m, self.idp, self.laptop = m, m.host("idp"), m.host("laptop")
        subprocess.run(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.pem "
            f"-subj /CN=login -addext subjectAltName=IP:{self.idp.ip4}".split(),
            cwd=self.idp.dir,
            check=True,
            capture_output=True,
        )
        self.modules, self.logins = modules / "node_modules", 0
        self.env = {"HOME": str(self.laptop.dir), "XDG_CONFIG_HOME": "", "WEFT_SOCKET": "", "BROWSER": "true"}

    def provider(self, name, port, claims):
        issuer = f"https://{self.idp.ip4}:{port}"
        process = self.idp.start(name, "node", MOCKS / "oidc.mjs", issuer, self.modules, claims)
        wait_until("the provider listens", lambda: process.alive() and self.idp.listens(port), 3 * PATIENCE)
        authority, login = (self.idp.dir / "tls.pem").read_text(), {"scopes": ["email", "groups"]}
        self.m.apply(
            provider(name, issuer=issuer, audience="weft", caCertificates=authority, login=login, operators=PEOPLE)
        )
        return process

    def begin(self, pattern, *arguments):
        self.logins += 1
        p = self.laptop.start(
            f"login-{self.logins}", binary(), "login", *arguments, env=self.env, stdin=subprocess.DEVNULL
        )
        return p, wait_until("weft login says where to go", lambda: re.search(pattern, p.text()))

    def answer(self, url, user):
        """Fill in the provider's forms, as a browser without scripts would."""
        curl = ["-L", "--cacert", self.idp.dir / "tls.pem", "-b", f"jar{self.logins}", "-c", f"jar{self.logins}"]
        page = must(self.laptop.curl(*curl, url))
        while form := re.search(r'<form[^>]* action="([^"]+)"', page):
            fields = [*re.findall(r'name="(\w+)" value="([^"]*)"', page), ("login", user), ("password", "any")]
            data = [x for name, value in fields for x in ("--data-urlencode", f"{name}={value}")]
            page = must(self.laptop.curl(*curl, *data, html.unescape(form[1])))
        return page

    def weft(self, *argv):
        return self.laptop.weft(*argv, env=self.env)


URL = r"  (https://\S+)\n"


def result(process):
    return process.popen.wait(3 * PATIENCE), process.text()


@pytest.fixture(scope="module")
def company(m, npm_modules):  # noqa: F811
    c = Company(m, npm_modules)
    c.provider("corp", 9001, "conform")
    return c


def test_a_person_logs_in_by_browser_and_opens_the_console(m, company, browser_modules):  # noqa: F811
    login, found = company.begin(URL, m.address, "--provider", "corp", "--name", "prod", "--port", "8400")
    assert company.laptop.http("http://127.0.0.1:8400/callback?code=a&state=wrong").status == 400
    browser = Browser(company.laptop, browser_modules)
    tab = browser.tab(ignoreHTTPSErrors=True)
    tab.goto(found[1])
    tab.fill("input[name=login]", "ann")
    tab.fill("input[name=password]", "any")
    tab.click("button:has-text('Sign-in')")
    tab.click("button:has-text('Continue')")
    tab.sees("return to the terminal")
    code, said = result(login)
    assert code == 0 and "logged in as corp/ann@example.com, role admin" in said

    console = Console(company.laptop, env=company.env)
    tab.sign_in(console.link).sees("corp/ann@example.com")
    browser.close()
    console.stop()

    login, found = company.begin(URL)
    company.answer(found[1], "bob")
    assert "corp/bob, role edit in store" in result(login)[1] and "context is prod" in login.text()
    assert "revoked its credential" in must(company.weft("logout"))
    assert re.search(r"corp/bob +\w+ +edit +revoked", must(m.control.weft("operator", "list")))


def test_the_console_ends_with_a_login_and_resumes_after_the_next(m, company, browser_modules):  # noqa: F811
    def log_in():
        login, found = company.begin(URL, m.address, "--provider", "corp", "--name", "team")
        company.answer(found[1], "bob")
        assert result(login)[0] == 0
        return Console(company.laptop, "--port", 15090, env=company.env)

    head = "apiVersion: security.istio.io/v1\nkind: PeerAuthentication\n"
    draft = head + "metadata: {name: sso, namespace: store}\nspec: {}\n"
    console, browser = log_in(), Browser(company.laptop, browser_modules)
    tab = browser.tab().sign_in(console.link)
    tab.sees("edit in store", ".account")
    tab.show("#/editor")
    tab.fill("textarea", draft)
    tab.sees("valid", ".card-head")
    must(company.weft("logout"))
    tab.press_button("Preview")
    tab.sees("The session has ended", "#entry")
    console.stop()

    console = log_in()
    tab.sign_in(console.link)
    assert tab.evaluate("document.querySelector('textarea').value") == draft
    tab.press_button("Preview")
    tab.press_button("Apply…")
    tab.press_button("Apply", "dialog")
    tab.sees("apply by corp/bob")
    assert tab.errors() == []
    browser.close()
    console.stop()
    must(company.weft("logout"))


def test_a_person_without_a_role_learns_why(m, company):
    login, found = company.begin(URL, m.address, "--provider", "corp")
    company.answer(found[1], "eve")
    code, said = result(login)
    assert code == 6 and 'email "eve@example.com", groups ["sales"]' in said and "sre" not in said


def test_the_device_flow_and_a_provider_that_goes_down(m, company):
    process = company.provider("second", 9002, "complete")
    done = company.weft("login", m.address)
    assert done.returncode == 4 and "corp, second" in done.stderr
    login, found = company.begin(
        r"open (\S+) and enter the code (\S+)\n", m.address, "--provider", "second", "--device"
    )
    assert "Signed in" in company.answer(f"{found[1]}?user_code={found[2]}", "ann")
    assert result(login)[0] == 0, login.text()
    process.stop()
    assert "second/ann@example.com" in must(company.weft("whoami"))
    done = company.weft("login", "--device")
    assert done.returncode == 3 and ":9002/.well-known/openid-configuration" in done.stderr


# ---- Vault ----


@pytest.mark.takes_long
def test_vault_admits_machines_and_jobs_and_rotates_its_key(m):
    program, host = conda.program("vault", "vault"), m.host("vault")
    url = f"https://{host.ip4}:8200"
    env = {
        "VAULT_ADDR": url,
        "VAULT_CACERT": str(host.dir / "vault-ca.pem"),
        "VAULT_TOKEN": "root",
        "HOME": str(host.dir),
    }
    flags = f"-dev-tls -dev-root-token-id=root -dev-listen-address={host.ip4}:8200 -dev-tls-san={host.ip4}".split()
    host.start("vault", program, "server", *flags, f"-dev-tls-cert-dir={host.dir}", env=env)

    def vault(*argv, **more):
        return must(host.run(program, *argv, env=env, **more)).strip()

    wait_until("Vault answers", lambda: host.run(program, "status", env=env).returncode == 0, 6 * PATIENCE, every=0.5)
    vault("write", "identity/oidc/config", f"issuer={url}")
    vault("write", "identity/oidc/key/weft", "algorithm=ES384", "allowed_client_ids=*")
    template = '{"machine": {{identity.entity.id}}, "role": "web"}'
    vault("write", "identity/oidc/role/web", "key=weft", "client_id=weft-prod", f"template={template}")
    vault("policy", "write", "web", "-", text='path "identity/oidc/token/web" { capabilities = ["read"] }')
    vault("auth", "enable", "userpass")
    text = example("vault").replace("https://vault.example.com:8200", url)
    text += f"  caCertificates: {json.dumps((host.dir / 'vault-ca.pem').read_text())}\n"
    m.apply(text + "  operators: [{when: [{claim: [role], values: [web]}], role: view}]\n")

    for name in ("rack1", "rack2"):
        vault("write", f"auth/userpass/users/{name}", "password=any", "policies=web")
        own = vault("login", "-method=userpass", "-token-only", f"username={name}", "password=any")
        settings = f"VAULT_ADDR={url} VAULT_CACERT={env['VAULT_CACERT']} VAULT_TOKEN={own}"
        command = f"{settings} {program} read -field=token identity/oidc/token/web"
        must(m.host(name).weft("join", m.address, "--provider", "vault", "--name", name, "--id-token-command", command,
                               seconds=6 * PATIENCE))  # fmt: skip
        vault("write", "-f", "identity/oidc/key/weft/rotate")
        vault("write", "-f", "identity/oidc/key/weft/rotate")  # the first takes a key that was published already
    vault("auth", "enable", "approle")
    vault("write", "auth/approle/role/web", "token_policies=web")
    role = vault("read", "-field=role_id", "auth/approle/role/web/role-id")
    text = example("approle").replace("https://vault.example.com:8200", url).replace("10.0.0.0/16", "10.77.0.0/24")
    m.apply(text + f"  caCertificates: {json.dumps((host.dir / 'vault-ca.pem').read_text())}\n")
    for name in ("rack3", "rack4"):
        secret = vault("write", "-f", "-field=secret_id", "auth/approle/role/web/secret-id")
        shared = vault("write", "-field=token", "auth/approle/login", f"role_id={role}", f"secret_id={secret}")
        flags = "--provider", "approle", "--name", name, "--id-token-command", command.replace(own, shared)
        must(m.host(name).weft("join", m.address, *flags, seconds=6 * PATIENCE))
    done = m["rack2"].weft("login", m.address, "--provider", "vault", "--id-token-command", command,
                           env={"HOME": str(m["rack2"].dir)}, seconds=6 * PATIENCE)  # fmt: skip
    assert "role view" in must(done)
