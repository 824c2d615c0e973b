"""Operators on other machines: credentials, contexts, roles, and the limits of a namespace's editor."""

import json
import re
import shutil

import pytest
from mesh import PORT, Mesh, binary, wait_until

POLICY = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: a, namespace: %s}\nspec: {}\n"


def with_laptop(mesh):
    mesh.server()
    laptop = mesh.host("laptop")
    del laptop.env["WEFT_SOCKET"]
    laptop.env["HOME"] = str(laptop.dir)
    return mesh


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        yield with_laptop(m)


@pytest.fixture
def own():
    """A mesh that the test may change for good."""
    with Mesh() as m:
        yield with_laptop(m)


def create(mesh, name, role, *flags):
    done = mesh.control.weft("operator", "create", name, "--role", role, *flags)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def run_as(mesh, token, *argv, **more):
    return mesh["laptop"].weft(*argv, env={"WEFT_TOKEN": token}, **more)


def audit(mesh):
    return mesh.api("GET", "/v1/audit")[1]["items"]


def watch(mesh, name, token):
    """Processes of one name share their log, so each watch needs its own."""
    url = f"https://{mesh.control.ip4}:{PORT}/v1/watch"
    root = mesh.control.state / "ca" / "root.crt"
    p = mesh["laptop"].start(name, "curl", "-sN", "--cacert", root, "-H", f"Authorization: Bearer {token}", url)
    wait_until("the watch is open", lambda: "watching" in p.text())
    return p


def test_only_an_admin_sees_the_paths_of_a_service(mesh):
    for role, code in (("view", 6), ("admin", 0)):
        done = run_as(mesh, create(mesh, f"paths-{role}", role), "top", "--service", "web", "--paths")
        assert done.returncode == code, done.stderr


def test_a_login_is_kept_as_a_context_and_the_audit_has_the_name(mesh):
    laptop, token = mesh["laptop"], create(mesh, "alice", "admin")
    assert laptop.weft("get", "hosts").returncode == 3
    done = laptop.weft("login", "--name", "prod", text=token)
    assert done.returncode == 0 and "alice, role admin" in done.stdout, done.stderr
    assert "overrides" not in done.stderr
    for name in ("WEFT_SOCKET", "WEFT_CONTEXT", "WEFT_TOKEN"):
        assert f"${name} overrides" in laptop.weft("login", "--name", "prod", text=token, env={name: "x"}).stderr
    assert (laptop.dir / ".config/weft/contexts/prod.json").stat().st_mode & 0o777 == 0o600
    assert laptop.weft("apply", "-f", "-", text=POLICY % "one").returncode == 0
    assert audit(mesh)[0]["actor"].startswith("alice (credential ") and audit(mesh)[0]["source"] == laptop.ip4
    assert mesh.api("GET", "/v1/revisions")[1]["items"][0]["who"].startswith("alice ")
    for command in ("status", "top --count 1", "failures --all", "ca status", "token list", "operator list"):
        done = laptop.weft(*command.split())
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    assert laptop.weft("context", "use", "local").returncode == 0
    assert laptop.weft("whoami").returncode == 3
    assert json.loads(laptop.weft("whoami", "--context", "prod", "-o", "json").stdout)["name"] == "alice"
    assert laptop.weft("whoami", env={"WEFT_CONTEXT": "prod"}).returncode == 0
    assert laptop.weft("whoami", "--context", "prod", "--socket", "x").returncode == 2
    assert laptop.weft("logout", "prod").returncode == 0
    assert laptop.weft("whoami", "--context", "prod").returncode == 7
    secret = token.split(".")[3]
    assert not any(secret.encode() in f.read_bytes() for f in mesh.control.state.glob("weft.db*"))
    assert secret not in mesh.server_process.text()


def test_a_choice_that_does_not_work_never_falls_back_to_the_socket(mesh):
    for env in ({"WEFT_TOKEN": ""}, {"WEFT_TOKEN": "x"}, {"WEFT_CONTEXT": "gone"}, {"WEFT_TOKEN_FILE": "gone"}):
        done = mesh.control.weft("whoami", env=env)
        assert done.returncode != 0 and done.stdout == "", env


def test_tokens_of_hosts_and_operators_are_not_taken_for_each_other(mesh):
    assert "this is a join token" in mesh["laptop"].weft("login", mesh.token()).stderr
    assert "this is an operator's token" in mesh["laptop"].weft("join", create(mesh, "bob", "view")).stderr


def test_another_mesh_never_gets_the_token(mesh):
    other, token = mesh.host("other"), create(mesh, "carol", "view")
    assert other.weft("server", "init", "--advertise", f"{other.ip4}:{PORT}").returncode == 0
    other.start("server", binary(), "server", "run")
    wait_until("the other server listens", lambda: other.listens(PORT))
    done = mesh["laptop"].weft("login", token, "--name", "other", "--server", f"{other.ip4}:{PORT}")
    assert done.returncode == 6 and "not the server of the token" in done.stderr
    assert "other" not in mesh["laptop"].weft("context", "list").stdout


@pytest.mark.parametrize(
    "body",
    [
        {"name": "A", "role": "view"},
        {"name": "12345678", "role": "view"},
        {"name": "a", "role": "agent"},
        {"name": "a", "role": "edit"},
        {"name": "a", "role": "edit", "namespaces": ["istio-system"]},
        {"name": "a", "role": "edit", "namespaces": ["shop", "*"]},
        {"name": "a", "role": "admin", "namespaces": ["shop"]},
        {"name": "a", "role": "view", "ttl": "9000h"},
    ],
)
def test_a_credential_that_would_not_mean_what_it_says_is_refused(mesh, body):
    assert mesh.api("POST", "/v1/operators", body)[0] == 422


def test_a_revocation_ends_watches_and_taps_of_that_operator_only(mesh):
    token, others = create(mesh, "dave", "view"), create(mesh, "erin", "view")
    ended, kept = watch(mesh, "watch-dave", token), watch(mesh, "watch-erin", others)
    tap = mesh["laptop"].start("tap", binary(), "tap", env={"WEFT_TOKEN": token})
    assert mesh.control.weft("operator", "revoke", "dave").stdout == "revoked 1 credential\n"
    wait_until("the watch and the tap end", lambda: not ended.alive() and not tap.alive())
    assert "was revoked" in tap.text()
    mesh.apply(POLICY % "two")
    wait_until("the other watch goes on", lambda: "modified" in kept.text())
    done = run_as(mesh, token, "apply", "-f", "-", text=POLICY % "two" + "#" * 100000)
    assert done.returncode == 6 and "was revoked" in done.stderr
    assert audit(mesh)[0]["action"] == "refused" and audit(mesh)[0]["actor"].startswith("dave ")


def test_a_credential_expires_with_its_watch(mesh):
    token = create(mesh, "frank", "view", "--ttl", "3s")
    url = f"https://{mesh.control.ip4}:{PORT}/v1/watch"
    root = mesh.control.state / "ca" / "root.crt"
    p = mesh["laptop"].start("watch", "curl", "-sN", "--cacert", root, "-H", f"Authorization: Bearer {token}", url)
    wait_until("the watch ends", lambda: not p.alive())
    assert "has expired" in run_as(mesh, token, "whoami").stderr


def test_a_revocation_lists_what_the_credential_has_created(mesh):
    guest = create(mesh, "guest", "admin")
    nightly = run_as(mesh, guest, "operator", "create", "nightly", "--role", "admin").stdout.strip()
    join = json.loads(run_as(mesh, guest, "token", "create", "-o", "json").stdout)["id"]
    listed = {line.split()[0]: line for line in mesh.control.weft("operator", "list").stdout.splitlines()}
    assert "guest (credential " in listed["nightly"]
    assert [len(re.findall(r"T\d\d:\d\d:\d\dZ", listed[name])) for name in ("guest", "nightly")] == [2, 1]
    for flags, says, code in (([], "still valid", 0), (["--with-created"], "also revoked", 6)):
        said = mesh.control.weft("operator", "revoke", "guest", *flags).stdout
        assert says in said and "of nightly, role admin" in said and f"join token {join}" in said
        assert run_as(mesh, nightly, "whoami").returncode == code


def test_commands_without_the_api_are_audited_and_every_row_reaches_the_log(own):
    control = own.control
    assert control.weft("backup", "running.backup", env={"SUDO_USER": "ann"}).stderr == ""
    row = audit(own)[0]
    assert (row["action"], row["object"]) == ("backup", str(control.dir / "running.backup"))
    assert row["actor"].endswith("sudo by ann")
    control.start("console", binary(), "console")
    wait_until("the console is audited", lambda: audit(own)[0]["action"] == "console.login")
    own.server_process.stop()
    ini = control.config / "server.ini"
    ini.write_text(ini.read_text().replace("[server]\n", "[server]\nlog_audit = true\n"))
    assert control.weft("backup", "stopped.backup").stderr == ""
    assert control.weft("restore", "stopped.backup").returncode == 0
    own.start_server()
    create(own, "late", "view")
    rows = audit(own)[2::-1]
    assert [row["action"] for row in rows] == ["backup", "restore", "operator.create"]

    def logged():
        return [json.loads(text) for text in re.findall(r"log=audit [^:]*: (.*)", own.server_process.text())]

    wait_until("they are logged", lambda: logged() == rows)
    assert not list(control.state.glob("*.audit"))


def test_a_restore_keeps_revocations(own):
    control = own.control
    gone, kept = create(own, "gone", "admin"), create(own, "kept", "admin")
    assert control.weft("backup", "b").returncode == 0
    later = create(own, "later", "view")
    control.weft("operator", "revoke", "gone")
    own.server_process.stop()
    assert control.weft("restore", "b").returncode == 0
    own.start_server()
    assert [run_as(own, t, "whoami").returncode for t in (gone, kept, later)] == [6, 0, 0]

    own.server_process.stop()
    shutil.rmtree(control.state)  # now nothing says who was revoked
    assert "revoked   2 operator credential(s)" in control.weft("restore", "b").stdout
    own.start_server()
    assert [run_as(own, t, "whoami").returncode for t in (gone, kept, later)] == [6, 6, 6]


def test_a_context_follows_rotations_of_the_root(own):
    laptop, token = own["laptop"], create(own, "alice", "admin")

    def do(command):
        done = laptop.weft(*command.split())
        assert done.returncode == 0, f"{command}: {done.stderr}"

    def rotate(flags=""):
        for command in (f"ca rotate --root --by-hand {flags}", "ca next --force", "ca next --force", "whoami"):
            do(command)

    do(f"login {token}")
    for command in ("ca rotate --root --by-hand", "ca next --force", "ca back", "ca next --force", "whoami"):
        do(command)
    assert run_as(own, token, "whoami").stderr == ""
    rotate()
    done = run_as(own, token, "whoami")
    assert done.returncode == 0 and "a root that was replaced" in done.stderr
    rotate()
    done = run_as(own, token, "whoami")
    assert done.returncode == 6 and "log in with a new token" in done.stderr
    rotate("--without-root-key")
