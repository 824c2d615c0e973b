"""The commands for a mesh. A row has the time of the command and of the server."""

import shutil

from features.documents import DOMAIN, outside, site
from features.row import FLAT, GROWS, SMALL_CHANGE, Control, Job, Rows
from features.scene import Scene, expect
from features.scene_estate import DOCUMENTS, HOSTS, REVISIONS, SERVICES, SITES, TOKENS, Estate
from growth_shapes import EDGE, document, policy
from mesh import binary, wait_until


def preview(e: Estate, documents: str) -> Job:
    return e.command(f"apply -f {e.file(documents)} --dry-run", "dry run")


def preview_rule(e: Estate) -> Job:
    limit = {"connectionPool": {"tcp": {"maxConnections": e.random.randrange(10, 99)}}}
    return preview(e, document("DestinationRule", "new", {"host": e.service, "trafficPolicy": limit}))


def restricted(name: str, address: str) -> str:
    host = f"{name}.{DOMAIN}"
    rule = {
        "from": [{"source": {"notRemoteIpBlocks": [address]}}],
        "to": [{"operation": {"hosts": [host, f"{host}:*"], "ports": ["443"]}}],
        "when": [{"key": "connection.sni", "values": [host]}],
    }
    return policy(f"{name}-allow", EDGE, "DENY", [rule])


def preview_restricted(e: Estate) -> Job:
    """Few enough for 0.8.0, whose memory grows with the cube of them."""
    names = e.words(e.size + 1)
    e.apply(outside("guarded", e.addresses(1)))
    sites = [site(name, "guarded.example.net") + restricted(name, *e.addresses(1)) for name in names]
    e.apply("".join(sites[1:]))
    return preview(e, sites[0])


def undone(e: Estate, words: str, undo: str, *expected: str) -> Job:
    """A command and its opposite, until the hosts have each."""

    def work() -> None:
        e.weft(words, *expected)
        e.rest()
        e.weft(undo)
        e.rest()

    return Job(work, [e.server], rounds=2)


def apply_all(e: Estate) -> Job:
    names = e.words(e.size)
    path = e.file("".join(site(name, e.service) for name in names))
    return undone(e, f"apply -f {path}", f"delete -f {path}", names[-1])


def going_back(e: Estate, verb: str) -> Job:
    revision = e.mesh.revision()
    return e.command(f"{verb} {revision if verb == 'revert' else revision - 3} --dry-run", "moving")


def backup(e: Estate) -> Job:
    path = e.control.dir / "whole.backup"
    return Job(lambda: e.weft(f"backup {path}", str(path)), [e.server], prepare=lambda: path.unlink(missing_ok=True))


def restore(e: Estate) -> Job:
    path, host = e.control.dir / "restored.backup", e.mesh.host("spare")
    e.weft(f"backup {path}")

    def clear() -> None:
        for folder in (host.state, host.config):
            shutil.rmtree(folder)
            folder.mkdir()

    return Job(lambda: (e.weft(f"restore {path}", on=host), e.weft("server check", on=host)), prepare=clear)


def report(e: Estate) -> Job:
    path = e.control.dir / "report.tar"

    def work() -> None:
        e.weft(f"report --file {path}")
        expect(e.control.run("tar", "-xOf", path).stdout, e.site)

    return Job(work, [e.server], prepare=lambda: path.unlink(missing_ok=True), rounds=2)


def watching(e: Estate, words: str) -> Job:
    """With the agents, which answer for their requests."""
    e.mesh.wait_service(e.client, f"http://{e.service}:{e.ports[e.service]}/watched")
    return Job(lambda: e.weft(words, "/watched"), e.daemons(), rounds=2)


def rotation(e: Estate) -> Job:
    """Of the issuer. Its last stage would wait for the hosts that are away."""

    def renewed() -> int:
        return int(e.apps.agent.text().count("certificate renewed"))

    def work() -> None:
        before = renewed()
        e.weft("ca rotate")
        wait_until("each service has a new certificate", lambda: renewed() - before >= len(e.services), 120)
        e.rest()

    return Job(work, e.daemons(), rounds=1)


def join(e: Scene) -> Job:
    host, names = e.mesh.host("joining"), iter(e.words(Job.rounds))

    def work() -> None:
        name = next(names)
        expect(e.run(host, binary(), "join", "--name", name, e.mesh.token()), name)
        shutil.rmtree(host.state)
        host.state.mkdir()

    return Job(work, [e.server])


PYYAML = "import sys, yaml; print(list(yaml.load_all(open(sys.argv[1]), yaml.CSafeLoader))[-1])"

rows = Rows(Estate)
add = rows.add
add("command/status", GROWS, SITES, lambda e: e.command("status", "is away", code=1))
add("command/get-all", GROWS, DOCUMENTS, lambda e: e.command("get all -A", e.site, e.partner))
add("command/get-yaml", GROWS, DOCUMENTS, lambda e: e.command("get all -A -o yaml", e.site_host))
add("command/get-one", FLAT, DOCUMENTS, lambda e: e.command(f"get vs {e.site} -o yaml", e.site_host))
add("command/get-hosts", GROWS, HOSTS, lambda e: e.command("get hosts", e.absent[-1]))
add("command/get-endpoints", GROWS, SERVICES, lambda e: e.command("get endpoints", e.service, e.apps.ip4))
add("command/get-certificates", GROWS, SERVICES, lambda e: e.command("get certificates", e.service))
add("command/token-list", GROWS, TOKENS, lambda e: e.command("token list", "ID"))
add("command/describe-service", GROWS, DOCUMENTS, lambda e: e.command(f"describe service {e.service}", e.apps.ip4))
add("command/describe-host", GROWS, SERVICES, lambda e: e.command("describe host apps", e.service))
add("command/analyze", GROWS, DOCUMENTS, lambda e: e.command("analyze -o json", '"errors"'))
add("command/explain", GROWS, DOCUMENTS, lambda e: e.command(f"explain client {e.service}", "allowed"))
add("command/explain-site", GROWS, SITES, lambda e: e.command(f"explain edge https://{e.site_host}/", e.site))
add("command/history", GROWS, REVISIONS, lambda e: e.command("history se/moving", "changed"))
add("command/show", GROWS, REVISIONS, lambda e: e.command(f"show {e.mesh.revision()}", "moving"))
add("command/rollback-preview", GROWS, DOCUMENTS, lambda e: going_back(e, "rollback"))
add("command/revert-preview", GROWS, DOCUMENTS, lambda e: going_back(e, "revert"), since="0.9.0")
add("command/audit", GROWS, REVISIONS, lambda e: e.command("get audit", "moving"))
add("command/lint", GROWS, DOCUMENTS, lambda e: e.command(f"lint -f {e.documents} -o json", '"errors"'))
add(
    "command/convert",
    GROWS,
    DOCUMENTS,
    lambda e: e.command(f"convert -f {e.documents} -o yaml", e.site_host),
    Control("libyaml", lambda e: Job(lambda: e.run(e.control, "/usr/bin/python3", "-c", PYYAML, str(e.documents)))),
)
add("command/diff", GROWS, DOCUMENTS, lambda e: e.command(f"diff -f {e.documents}"))
add("command/apply-unchanged", GROWS, DOCUMENTS, lambda e: e.command(f"apply -f {e.documents}", "unchanged"))
add("command/preview-rule", GROWS, SERVICES, preview_rule)
add("command/preview-site", GROWS, SITES, lambda e: preview(e, site(e.word(), e.service)))
add("command/policy-suggest", GROWS, SERVICES, lambda e: e.command("policy suggest -n default", e.service))
add("command/secure-check", GROWS, SERVICES, lambda e: e.command("secure --check"))
add("command/allow-preview", GROWS, SERVICES, lambda e: e.command(f"allow host:apps {e.service} --dry-run", e.service))
add("command/sites", GROWS, SITES, lambda e: e.command("publish", e.site_host))
add(
    "command/export-istio",
    GROWS,
    SERVICES,
    lambda e: e.command("export istio", f"{e.service}.default.svc.cluster.local is left out", code=1),
)
add("command/ca-status", GROWS, HOSTS, lambda e: e.command("ca status", "ssuer"))
add("command/backup", GROWS, DOCUMENTS, backup)
add("command/restore", GROWS, DOCUMENTS, restore)
add("command/report", GROWS, DOCUMENTS, report)
add("command/tap", GROWS, SERVICES, lambda e: watching(e, f"tap --service {e.service} --path /watched --count 1"))
add("command/top", GROWS, SERVICES, lambda e: watching(e, f"top --service {e.service} --paths"))
add("command/failures", GROWS, SERVICES, lambda e: e.command("failures --all -o json"))
add("command/join", SMALL_CHANGE, HOSTS, join)
add("command/apply-and-delete", GROWS, SITES, apply_all)
add("command/preview-restricted", GROWS, (4, "restricted sites"), preview_restricted)
add(
    "command/publish",
    GROWS,
    SITES,
    lambda e: undone(e, f"publish new.{DOMAIN} --to {e.service} --credential ec", f"publish new.{DOMAIN} --remove"),
)
add("command/ca-rotate", GROWS, SERVICES, rotation)
