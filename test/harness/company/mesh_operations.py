"""What operators do at a server. Each operation returns what it has done, or None if it is not possible now."""

import contextlib
import json
import time
from collections.abc import Iterator

from . import documents
from .hosts import PATIENCE, SERVER_SETTINGS, Company, start_server, stop
from .layout import BLOG, REPLICATED, SITE

QUERIES = f"""status; describe service web; describe service stock; describe host a1; explain shop web:8080; analyze;
explain edge https://{SITE}/; failures --all; top --count 1; tap --count 3; get endpoints; get certificates;
get audit --verify; history; policy suggest; secure --check; publish; upgrade check; allow intern web --dry-run;
delete vs/web --dry-run; server list; token list"""


@contextlib.contextmanager
def switching(c: Company, *names: str) -> Iterator[None]:
    """The new states must be in force at the end of the block, or else when the fault has ended."""
    for name in names:
        c.verdict.set_switch(name, None, time.time())
    yield
    if not c.fault.delays_changes:
        c.read_switches()


def name_of(document: dict) -> str:
    return f"{document['kind'].lower()}/{document['metadata']['name']}"


def apply(c: Company) -> str:
    changed = [make(c.random) for make in c.random.sample(c.varied, c.random.choice([1, 1, 3]))]
    c.apply(*changed)
    return " ".join(map(name_of, changed))


def add_or_delete(c: Company) -> str:
    document = documents.optional(c.random)
    name = name_of(document)
    if c.mesh.api("GET", f"/v1/namespaces/default/{name}")[0] == 200:
        c.change("delete", name, "--wait")
        return f"delete {name}"
    c.apply(document)
    return f"add {name}"


def rollback(c: Company) -> str | None:
    revision = c.random.choice(c.revisions[-5:])
    if c.get("/v1/status")["revision"] - revision >= SERVER_SETTINGS["keep_revisions"] - 1:
        return None
    with switching(c, *c.switches()), c.verdict.replacing_listeners(c.fault.delays_changes):
        c.change("rollback", revision, "--open-access", "--wait")
    return f"to {revision}"


def allow(c: Company) -> str:
    app = c.random.choice(REPLICATED)
    flags = ["--remove"] if c.switches()[f"guest-{app}"] else []
    with switching(c, f"guest-{app}"):
        c.change("allow", "guest", app, "--wait", *flags)
    return " ".join([app, *flags])


def publish(c: Company) -> str | None:
    if c.fault.delays_changes:
        return None
    limit = [] if c.has_envoys else ["--max-body", "1M"]  # an Envoy would close the site
    flags = c.random.choice([[], ["--hsts"], limit])
    is_published = c.switches()["blog"]
    with switching(c, "blog"):
        if is_published:
            c.ctl("publish", BLOG, "--remove")
            c.mesh.wait_synced(PATIENCE)
        else:
            c.change("publish", BLOG, "--to", "web", "--credential", "www", *flags)
    return "--remove" if is_published else " ".join(flags)


def renew_site_certificate(c: Company) -> str:
    c.renew_site_certificate()
    return SITE


def restart_server(c: Company) -> str | None:
    if c.fault.host:
        return None
    server = c.random.choice(c.servers.all)
    stop(server.process)
    start_server(server)
    c.mesh.wait_synced(PATIENCE)
    return server.name


def rotate_ca(c: Company) -> str | None:
    """The other operations go on during the rotation."""
    flags = c.random.choice([[], ["--root"], ["--root", "--keep-key"]])
    if "no rotation is under way" not in c.ctl("ca", "status", codes=(0, 1)):
        return None
    c.ctl("ca", "rotate", *flags)
    return " ".join(flags)


def rotate_jwt_key(c: Company) -> str | None:
    if c.fault.is_server:
        return None
    for flag in ("--new-key", "--use-new-key", "--drop-other-keys"):
        c.ctl("ca", "jwks", flag)
    return ""


def toggle_gossip(c: Company) -> str:
    verb = "disable" if c.get("/v1/gossip")["items"] else "enable"
    c.ctl("gossip", verb)
    return verb


def create_and_revoke_token(c: Company) -> str:
    token_id = json.loads(c.ctl("token", "create", "-o", "json"))["id"]
    c.ctl("token", "revoke", token_id)
    return token_id


def backup(c: Company) -> str:
    (c.mesh.control.dir / "backups").mkdir(exist_ok=True)
    c.ctl("backup", "backups", "--keep", "2")
    return c.mesh.control.name


def query(c: Company) -> str:
    line = c.random.choice(QUERIES.split(";")).strip()
    c.get("/metrics")
    c.ctl(*line.split(), codes=(0, 1))
    return line


WEIGHTS = {
    apply: 16,
    add_or_delete: 8,
    rollback: 4,
    allow: 8,
    publish: 4,
    renew_site_certificate: 2,
    restart_server: 2,
    rotate_ca: 2,
    rotate_jwt_key: 1,
    toggle_gossip: 1,
    create_and_revoke_token: 1,
    backup: 1,
    query: 12,
}
