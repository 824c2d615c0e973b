"""Every recipe of docs/guides/sign-on.md and docs/guides/providers.md, against the mocks of test/mocks/issuers.py."""

import json
import re
import subprocess

import pytest
from fixtures.certificates import authority, leaf
from mesh import MOCKS, PATIENCE, ROOT, Mesh, binary, wait_until

PAGES = (ROOT / "docs/guides/providers.md").read_text() + (ROOT / "docs/guides/sign-on.md").read_text()
# {name: (document, the commands below it)}
RECIPES = {
    re.search(r"name: ([\w-]+)", text)[1]: (text, commands)
    for text, commands in re.findall(r"```yaml\n((?s:.*?))```\n(?:\n((?:    .*\n)+))?", PAGES)
}
PEOPLE = ["entra", "workspace", "keycloak", "okta", "dex"]
MACHINES = ["aws", "google", "azure", "vault", "approle"]
JOBS = ["github", "gitlab"]
STORE = "apiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {name: %s, namespace: store}\nspec: {}\n"
# These stand for the vendors' programs, and pass on the arguments that matter.
PROGRAMS = {
    "aws": 'test "$1 $2 $3 $5 $7 $8" = "sts get-web-identity-token --audience --signing-algorithm --output json" && '
    'curl -fsS "$MOCK/?audience=$4&algorithm=$6"',
    "vault": 'test "$*" = "read -field=token identity/oidc/token/web" && curl -fsS "$MOCK/"',
}


def must(done):
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def host_of(name):
    """The name of the mock for this recipe."""
    return re.search(r"issuer: https://([^/:\n]+)", RECIPES[name][0])[1].lower().replace("_", "-") + ".test"


class Site:
    def __init__(self, m):
        self.m, self.control, self.laptop, self.count = m, m.server(), m.host("laptop"), 0
        self.address = must(self.control.weft("address")).strip()
        mocks, names = m.host("mocks"), sorted({host_of(name) for name in RECIPES})
        with open(m.dir / "names", "a") as file:
            file.writelines(f"{mocks.ip4} {name}\n" for name in names)
        self.ca = authority(mocks.dir) / "ca.pem"
        leaf(self.ca.parent, "issuers", ",".join(f"DNS:{name}" for name in names), mocks.dir)
        mocks.app("issuers", 443, MOCKS / "issuers.py")
        (m.dir / "bin").mkdir()
        (m.dir / "bin/weft").symlink_to(binary())
        for name, text in PROGRAMS.items():
            (m.dir / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
            (m.dir / "bin" / name).chmod(0o755)
        m.apply("---\n".join(self.document(name) for name in RECIPES))

    def document(self, name):
        text = re.sub(r"(?<=issuer: https://)[^/\n]+", host_of(name), RECIPES[name][0])
        return text.replace("10.0.0.0/16", "10.77.0.0/24") + f"  caCertificates: {json.dumps(self.ca.read_text())}\n"

    def env(self, name):
        """That of a user with a new home folder."""
        self.count += 1
        return {
            "HOME": str(self.laptop.dir / f"home{self.count}"),
            "XDG_CONFIG_HOME": "",
            "WEFT_SOCKET": "",
            "BROWSER": "true",
            "PATH": f"{self.m.dir}/bin:/usr/sbin:/usr/bin:/bin",
            "CURL_CA_BUNDLE": str(self.ca),
            "MOCK": f"https://{host_of(name)}",
        }

    def begin(self, env, *arguments):
        self.count += 1
        return self.laptop.start(f"login{self.count}", binary(), "login", *arguments, env=env, stdin=subprocess.DEVNULL)

    def answer(self, login, user):
        """Do what the login asks for, as this person."""
        pattern = r"  (https://\S+)\n|open (\S+) and enter the code (\S+)\n"
        found = wait_until("weft login says where to go", lambda: re.search(pattern, login.text()))
        url = found[1] or f"{found[2]}?user_code={found[3]}"
        must(self.laptop.curl("-fL", "--cacert", self.ca, f"{url}&login_hint={user}"))
        return login

    def log_in(self, name, user):
        return result(self.answer(self.begin(self.env(name), self.address, "--provider", name), user))

    def audit(self, *flags):
        return json.loads(must(self.control.weft("get", "audit", "-o", "json", *flags)))["items"]


def result(login):
    return login.popen.wait(3 * PATIENCE), login.text()


@pytest.fixture(scope="module")
def s():
    with Mesh() as m:
        yield Site(m)


def test_every_recipe_is_run_here_and_passes_lint_as_written(tmp_path):
    assert sorted(RECIPES) == sorted(PEOPLE + MACHINES + JOBS)
    (tmp_path / "a.yaml").write_text("---\n".join(text for text, _ in RECIPES.values()))
    must(subprocess.run([binary(), "lint", "-f", tmp_path, "--fail-on", "warning"], capture_output=True, text=True))


@pytest.mark.parametrize("name", PEOPLE)
def test_people_log_in_by_browser(s, name):
    code, said = s.log_in(name, "ann")
    assert code == 0 and re.search(rf"logged in as {name}/ann(@example.com)?, role admin", said), said
    code, said = s.log_in(name, "bob")
    assert code == 0 and ("role view" if name == "workspace" else "role edit in store") in said, said
    code, said = s.log_in(name, "eve")
    assert code == 6 and "no rule" in said, said


def test_people_log_in_with_a_device_code(s):
    logins = [s.begin(s.env(name), s.address, "--provider", name, "--device") for name in PEOPLE]
    for login in [s.answer(login, "ann") for login in logins]:
        code, said = result(login)
        assert code == 0 and "role admin" in said, said


def test_a_renewal_uses_the_same_port(s):
    env = s.env("entra")
    for arguments in ([s.address, "--provider", "entra", "--port", "8401"], []):
        code, said = result(s.answer(s.begin(env, *arguments), "ann"))
        assert code == 0 and "localhost%3A8401" in said, said


def test_a_person_in_two_teams_sees_both_rights(s):
    rules = "  - {when: [{claim: [email], values: [bob@example.com]}], role: view, namespaces: [bank]}\n  caCert"
    s.m.apply(s.document("dex").replace("name: dex", "name: two").replace("  caCert", rules))
    code, said = result(s.answer(s.begin(s.env("dex"), s.address, "--provider", "two"), "bob"))
    assert code == 0 and "role edit in store and view in store, bank" in said, said
    assert "store,bank" in must(s.control.weft("operator", "list"))


def test_a_scope_that_the_issuer_does_not_know_is_named(s):
    s.m.apply(s.document("entra").replace("name: entra", "name: old").replace("[profile]", "[profile, groups]"))
    code, said = result(s.answer(s.begin(s.env("entra"), s.address, "--provider", "old"), "ann"))
    assert code == 6 and "does not list the scope groups" in said, said


@pytest.mark.parametrize("name", MACHINES)
def test_machines_join_and_an_ejection_says_whether_it_lasts(s, name):
    env, is_group = s.env(name), "machineClaim" not in RECIPES[name][0]
    command = re.sub(r"http://[^/]+", env["MOCK"], RECIPES[name][1])  # the mock stands for the metadata service

    def join(host):
        flags = "--provider", name, "--id-token-command", command, "--name", host, "--state-dir", s.laptop.dir / host
        return s.laptop.weft("join", s.address, *flags, env=env)

    assert "://" not in command.replace(env["MOCK"], "").replace("api://", "")
    must(join(f"{name}-1"))
    done = s.control.weft("host", "eject", f"{name}-1")
    assert done.returncode == 0 and ("can join again" in done.stderr) == is_group
    assert join(f"{name}-2").returncode == (0 if is_group else 6)


@pytest.mark.parametrize("name", JOBS)
def test_a_job_leaves_no_credential_and_is_in_the_audit_log(s, name):
    (s.laptop.dir / "store.yaml").write_text(STORE % name)
    env = s.env(name)

    def run(repository):
        variables = {"ACTIONS_ID_TOKEN_REQUEST_URL": f"{env['MOCK']}/?api-version=2.0", "CI": "true"}
        variables["ACTIONS_ID_TOKEN_REQUEST_TOKEN"] = repository
        if name == "gitlab":
            variables["ID_TOKEN"] = must(s.laptop.curl(f"{env['MOCK']}/?aud=weft-prod&project={repository}", env=env))
        return s.laptop.run("sh", "-ec", RECIPES[name][1].replace("weftmesh1.…", s.address), env={**env, **variables})

    assert run("7").returncode == 6
    assert "revoked the credential" in must(run("123456"))
    assert not (s.laptop.dir / env["HOME"]).exists()
    rows = s.audit("--actor", f"{name}/acme_store", "--since", "1h", "--until", "2999-01-01")
    assert [row["action"] for row in rows] == ["operator.logout", "apply", "operator.login"]
    assert all("=574" in row["job"] and "=octocat" in row["job"] for row in rows)
    assert s.audit("--action", "apply", "--object", f"store/{name}") == rows[1:2]
    assert "=octocat" in must(s.control.weft("get", "audit"))
    assert "no row fits" in s.control.weft("get", "audit", "--action", "aply").stderr
    assert "the chain is whole" in must(s.control.weft("get", "audit", "--verify"))


def test_a_job_that_saves_its_login_is_warned_and_no_other_job_ends_it(s):
    env = {**s.env("gitlab"), "CI": "true"}
    flags = "--provider", "gitlab", "--id-token-command", 'curl -fsS "$MOCK/?aud=weft-prod&project=123456"'
    done = s.laptop.weft("login", s.address, *flags, env=env)
    assert done.returncode == 0 and "use --token-only" in done.stderr
    assert s.laptop.weft("logout", env={**env, "WEFT_TOKEN": ""}).returncode == 6  # a job whose login has failed
    assert "removed the context" in must(s.laptop.weft("logout", env=env))


def test_a_logout_that_cannot_revoke_fails_and_names_the_command_that_can(s):
    env = s.env("gitlab")
    flags = "--provider", "gitlab", "--id-token-command", 'curl -fsS "$MOCK/?aud=weft-prod&project=123456"'
    must(s.laptop.weft("login", s.address, *flags, env=env))
    s.m.server_process.stop()
    done = s.laptop.weft("logout", env=env)
    s.m.start_server()
    assert done.returncode == 3 and "removed the context" in done.stderr
    must(s.control.weft(*re.search(r"weft (operator revoke \w+)", done.stderr)[1].split()))


def test_the_replacement_of_a_stopped_machine_joins_a_full_group(s):
    text = s.document("azure").replace("name: azure", "name: small").replace("maxHosts: 50", "maxHosts: 1")
    s.m.apply(text)
    env = {**s.env("azure"), "WEFT_SOCKET": "absent"}
    command = re.sub(r"http://[^/]+", env["MOCK"], RECIPES["azure"][1])
    first, second = s.m.host("first"), s.m.host("second")

    def join(host, *flags):
        return host.weft("join", s.address, "--provider", "small", "--id-token-command", command, *flags, env=env)

    must(join(first, "--name", "first"))
    first.start_agent()
    assert "maxHosts" in join(second, "--name", "second").stderr
    first.agent.stop()
    must(join(second, "--name", "second", "--wait", "30s"))
    assert s.m.api("GET", "/v1/hosts/first")[0] == 404
