"""A change can be seen before, waited for, confirmed, listed and taken back."""

import json
import os
import pty
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from mesh import Mesh, binary, wait_until

WEB = "http://web:8080"
SUBSETS = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec: {host: web, subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]}
---
"""
GATEWAY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  selector: {istio: edge}
  servers: [{port: {number: 8000, name: http, protocol: HTTP}, hosts: ["*"]}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: edge}
spec:
  hosts: [www.example.com]
  gateways: [edge]
  http: [{match: [{uri: {prefix: %s}}], route: [{destination: {host: web}}]}]
"""


def route(subset):
    return f"""apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: web}}
spec: {{hosts: [web], http: [{{route: [{{destination: {{host: web, subset: {subset}}}}}]}}]}}
---
"""


def deny(path, name="deny", labels="{}", app="web"):
    return f"""apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {{name: {name}, labels: {labels}}}
spec:
  selector: {{matchLabels: {{app: {app}}}}}
  action: DENY
  rules: [{{to: [{{operation: {{paths: ["{path}"], ports: ["8080"]}}}}]}}]
---
"""


def weft(mesh, *argv, code=0, **more):
    done = mesh.control.weft(*argv, **more)
    assert done.returncode == code, done.stdout + done.stderr
    return done


def apply(mesh, text, *flags, **more):
    return weft(mesh, "apply", "-f", "-", *flags, text=text, **more)


def names(mesh, *argv):
    return weft(mesh, "get", *argv, "-o", "name").stdout.split()


def dry_run(mesh, text):
    return json.loads(apply(mesh, text, "--dry-run", "-o", "json").stdout)


def affected(answer):
    return {(c["effect"], c["host"], c["service"], c.get("path")) for c in answer["calls"]["affected"]}


@pytest.fixture
def s(empty):
    yield empty
    weft(empty, "rollback", "0", "--open-access")


# ---- with hosts ----


def test_a_dry_run_names_hosts_and_calls(clean):
    m, client, outsider = clean, clean["client"], clean["outsider"]
    m.apply(SUBSETS + route("v1"))
    m.wait_service(client, f"{WEB}/rare")
    assert outsider.http(f"http://{m['web-v2'].ip4}:8080/plain").status == 200
    # More requests follow than the recorder keeps.
    assert client.run("curl", "-sf", f"{WEB}/item/[1-1100]").returncode == 0
    before = m.revision()

    answer = dry_run(m, deny("/rare"))
    assert sorted(answer["hosts"]) == ["web-v1", "web-v2"]
    assert affected(answer) == {("refused", "client", "web:8080", "/rare")}
    assert answer["calls"]["affected"][0]["document"] == "AuthorizationPolicy default/deny"
    assert not answer["calls"]["incomplete"] and not answer["calls"]["silent"]
    assert [c["host"] for c in dry_run(m, deny("/plain"))["calls"]["affected"]] == ["web-v2"]
    assert not affected(dry_run(m, deny("/never")))

    answer = dry_run(m, route("v2"))
    assert "client" in answer["hosts"]
    assert {("rerouted", "client", "web:8080", p) for p in ("/rare", "/item/1")} <= affected(answer)
    assert not any(c.get("path") == "/item/2" for c in answer["calls"]["affected"])
    swapped = dry_run(m, SUBSETS.replace("version: v1", "version: v2"))["calls"]["affected"][0]
    assert "web-v1" in swapped["before"] and "web-v2" in swapped["after"]

    text = apply(m, deny("/rare"), "--dry-run").stdout
    assert (
        "+  action: DENY" in text and "hosts concerned (2)" in text and "refused: client -> web:8080 GET /rare" in text
    )
    assert m.revision() == before and client.http(f"{WEB}/rare").status == 200


def test_a_dry_run_knows_listeners_faults_and_tls(clean):
    m = clean
    host = m.host("bound")
    (host.config / "services.d/listeners.ini").write_text(
        "[listener one]\nbind = 127.0.0.1:9080\nservice = web:8080\n[listener any]\nbind = 127.0.0.1:9081\n"
    )
    host.join()

    def effects(text):
        return {c["path"]: c for c in dry_run(m, text)["calls"]["affected"] if c["host"] == "bound"}

    try:
        m.wait_service(host, "http://127.0.0.1:9080/b/one")
        wait_until(
            "web answers", lambda: host.http("http://127.0.0.1:9081/b/any", headers={"host": "web"}).status == 200
        )
        wait_until("both calls are known", lambda: set(effects(deny("/b/*"))) == {"/b/one", "/b/any"})
        assert effects(deny("/b/*"))["/b/one"]["service"] == "web.default.svc.cluster.local:8080"
        assert not effects(deny("/never"))
        fault = SUBSETS + route("v1").replace("[{route", "[{fault: {abort: {httpStatus: 503, percentage: %s}}, route")
        tls = SUBSETS.replace("host: web,", "host: web, trafficPolicy: {tls: {mode: SIMPLE}},")
        for text, effect, words in (
            (fault % "{value: 100}", "refused", "100% of the requests are aborted with 503"),
            (fault % "{value: 5}", "rerouted", "5% of the requests"),
            (tls, "rerouted", "TLS that is not the mesh's"),
        ):
            call = effects(text)["/b/one"]
            assert call["effect"] == effect and words in call["after"], call
    finally:
        host.agent.stop()
        weft(m, "host", "remove", "bound")


def test_a_dry_run_knows_the_calls_through_a_gateway(clean):
    m = clean
    edge = m.host("edge").service("edge", 0, kind="gateway", label_istio="edge")
    edge.join()
    try:
        m.apply(GATEWAY % "/shop")
        url, host = f"http://{edge.ip4}:8000/shop/cart", {"host": "www.example.com"}
        wait_until("the gateway serves", lambda: m["outsider"].http(url, headers=host).status == 200)
        call = ("refused", "edge", "www.example.com", "/shop/cart")
        wait_until("the call is known", lambda: affected(dry_run(m, GATEWAY % "/store")) == {call})
        assert affected(dry_run(m, deny("/shop/cart"))) == {call}
        assert not affected(dry_run(m, GATEWAY % "/sh"))
    finally:
        edge.agent.stop()
        weft(m, "host", "remove", "edge")


def test_wait_returns_when_the_hosts_concerned_have_the_change(clean):
    m, client, web = clean, clean["client"], clean["web-v2"]
    m.wait_service(client, WEB)
    assert "all hosts concerned have" in apply(m, deny("/a"), "--wait").stdout
    assert {client.http(f"{WEB}/a").status for _ in range(4)} == {403}

    web.agent.popen.send_signal(signal.SIGSTOP)
    try:
        apply(m, deny("/a", "other", app="client"), "--wait")
        late = apply(m, deny("/b"), "--wait", "--timeout", "200ms", code=8).stderr
        assert "web-v2: has not answered" in late and "is stored" in late
        master, slave = pty.openpty()
        command = f"{binary()} apply -f - --wait --timeout 300ms 2>{os.ttyname(slave)}"
        assert m.control.run("sh", "-c", command, text=deny("/b")).returncode == 8
        assert b"hosts have revision" in os.read(master, 65536)
        os.close(master)
        os.close(slave)
    finally:
        web.agent.popen.send_signal(signal.SIGCONT)

    web.agent.stop()
    try:
        wait_until("the host is away", lambda: not m.api("GET", "/v1/hosts/web-v2")[1]["connected"])
        apply(m, deny("/c", "other", app="client"), "--wait")
        assert "web-v2: not connected" in apply(m, deny("/c"), "--wait", "--timeout", "100ms", code=8).stderr
    finally:
        web.start_agent()
    apply(m, deny("/c"), "--wait")


def test_wait_fails_if_the_change_is_taken_back(clean):
    m, web = clean, clean["web-v2"]
    web.agent.popen.send_signal(signal.SIGSTOP)
    try:
        undone = apply(m, deny("/a"), "--confirm", "1s", "--wait", code=5)
        assert "was undone, because it was not confirmed" in undone.stderr and "all hosts" not in undone.stdout
        for words, then in (
            ("undone by a rollback", lambda before: weft(m, "revert", str(before + 1))),
            ("AuthorizationPolicy default/deny has changed again", lambda _: weft(m, "delete", "ap/deny")),
        ):
            before = m.revision()
            with ThreadPoolExecutor() as pool:
                waiting = pool.submit(apply, m, deny("/b"), "--wait", code=5)
                wait_until("the change is stored", lambda before=before: m.revision() > before)
                apply(m, deny(f"/{before}", "unrelated", app="client"))
                then(before)
                stderr = waiting.result().stderr
                assert words in stderr and f"weft show {before + 3}" in stderr
    finally:
        web.agent.popen.send_signal(signal.SIGCONT)


# ---- the server alone ----


def test_diff_history_show_and_rollback(s):
    apply(s, SUBSETS + route("v1"), "-m", "first", env={"SUDO_USER": "alice"})
    first = s.revision()
    assert weft(s, "diff", "-f", "-", text=SUBSETS + route("v1")).stdout == ""
    lines = weft(s, "diff", "-f", "-", text=SUBSETS + route("v2"), code=1).stdout.splitlines()
    assert [x.replace(" ", "") for x in lines if x[0] in "+-"][2:] == ["-subset:v1", "+subset:v2"]
    created = s.api("GET", "/v1/namespaces/default/vs/web")[1]["metadata"]["creationTimestamp"]
    assert "dry run" in weft(s, "delete", "vs/web", "--dry-run").stdout and s.revision() == first
    weft(s, "delete", "vs/web", "-m", "oops")
    apply(s, deny("/x"))

    history = weft(s, "history", "--limit", "3").stdout
    assert "sudo by alice" in history and "> oops" in history and "deleted VirtualService default/web" in history
    of_web = json.loads(weft(s, "history", "vs/web", "-o", "json").stdout)["items"]
    assert [(e["revision"], e["result"]) for e in of_web[:2]] == [(first + 1, "deleted"), (first, "created")]
    assert s.api("GET", "/v1/audit")[1]["items"][1]["object"] == "VirtualService default/web"
    assert "+++ /dev/null" in weft(s, "show", str(first + 1)).stdout
    assert weft(s, "diff", str(first), code=1).stdout.count("--- ") == 2

    stopped = weft(s, "rollback", str(first), code=5).stderr
    assert f"undoing revision {first + 2} " in stopped and "AuthorizationPolicy default/deny" in stopped
    revision, document, everything = (line.split(": weft ")[1].split() for line in stopped.splitlines()[-3:])
    assert revision == ["revert", str(first + 1)]
    for way in revision, document:
        said = weft(s, *way, "--dry-run")
        assert "VirtualService/web created" in said.stdout and "AuthorizationPolicy" not in said.stdout + said.stderr
    weft(s, *everything)
    assert names(s, "all") == ["DestinationRule/web", "VirtualService/web"]
    assert s.api("GET", "/v1/namespaces/default/vs/web")[1]["metadata"]["creationTimestamp"] == created
    assert weft(s, "diff", str(first)).stdout == ""
    assert f"back to revision {first}" in weft(s, "describe", "vs/web").stdout
    for command in ("rollback", "revert", "show", "diff"):
        weft(s, command, "9999", code=7)
        weft(s, command, "last", code=2)


def test_secrets_appear_in_no_difference(s):
    def credential():
        s.control.run(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=x -keyout x.key -out x.crt"
        )
        key, certificate = ((s.control.dir / f"x.{end}").read_text() for end in ("key", "crt"))
        spec = {"certificate": certificate, "privateKey": key}
        document = {"apiVersion": "weft/v1", "kind": "Credential", "metadata": {"name": "x"}, "spec": spec}
        return json.dumps(document), key.splitlines()[2]

    (old, old_key), (new, new_key) = credential(), credential()
    apply(s, old)
    first = str(s.revision())
    said = [weft(s, "diff", "-f", "-", text=new, code=1), apply(s, new, "--dry-run", "-o", "json"), apply(s, new)]
    said += [weft(s, "show", first), weft(s, "diff", first, code=1), weft(s, "rollback", first, "--dry-run")]
    said += [weft(s, *words, "-o", "json") for words in (["history"], ["describe", "cred/x"], ["get", "audit"])]
    text = "".join(done.stdout + done.stderr for done in said)
    assert "(redacted)" in text and old_key not in text and new_key not in text


def test_folders_owners_and_pruning(s):
    folder = s.control.dir / "mesh"
    (folder / "team").mkdir(parents=True)
    (folder / "a.yaml").write_text(SUBSETS + route("v1"))
    (folder / "team/b.yaml").write_text(deny("/x"))
    apply(s, deny("/x", "by-hand"))
    assert "mesh/team is left out" in weft(s, "apply", "-f", "mesh", "--dry-run").stderr
    weft(s, "apply", "-f", "mesh/a.yaml", "mesh/team/b.yaml", "--owner", "git")
    git = ("apply", "-f", "mesh", "--owner", "git", "--prune")
    assert "add -R" in weft(s, *git, code=4).stderr
    assert "nothing changed" in weft(s, *git, "-R").stdout
    weft(s, "apply", "-f", "mesh", "--prune", code=2)

    assert 'owner "git"' in apply(s, deny("/y"), "--owner", "other", code=5).stderr
    apply(s, deny("/y"))  # a change by hand keeps the owner
    (folder / "team/b.yaml").unlink()
    (folder / "a.yaml").write_text(route("v1"))
    assert "declares the subset" in weft(s, *git, code=4).stderr
    (folder / "a.yaml").write_text(SUBSETS)
    before = s.revision()
    weft(s, *git)
    assert s.revision() == before + 1 and names(s, "all") == ["AuthorizationPolicy/by-hand", "DestinationRule/web"]
    apply(s, SUBSETS, "--owner", "other", "--take-over")
    apply(s, deny("/x"), "--owner", "git", "--prune")
    assert names(s, "dr") == ["DestinationRule/web"]


def test_pruning_does_not_pass_over_a_file(s):
    folder = s.control.dir / "pruned"
    folder.mkdir()
    (folder / "base.yaml").write_text(SUBSETS)
    (folder / "base.yaml.j2").write_text(SUBSETS)
    (folder / ".gitignore").write_text("*.bak")
    (folder / "README.md").write_text("apiVersion")
    file = folder / "a.YAML"
    file.write_text(deny("/x"))
    git = ("apply", "-f", "pruned", "--owner", "git", "--prune")
    said = weft(s, *git).stderr
    assert "README.md is left out" in said and "base.yaml.j2 is left out" in said and "gitignore" not in said
    for name in (".a.yaml", "a.yaml.j2"):
        file = file.rename(folder / name)
        assert f"documents of pruned/{name}" in weft(s, *git, code=4).stderr
        assert f"pruned/{name} is left out" in weft(s, "apply", "-f", "pruned").stderr
    file = file.rename(folder / "a.yaml")
    for text in ("", "# nothing\n"):
        file.write_text(text)
        assert "empty file" in weft(s, *git, code=4).stderr
    assert names(s, "ap") == ["AuthorizationPolicy/deny"]


def test_an_annotation_does_not_change_the_owner(s):
    def marked(owner):
        return deny("/x", labels=f"{{}}, annotations: {{weft/owner: {owner}}}")

    apply(s, deny("/x"), "--owner", "git")
    assert "--owner other --take-over" in apply(s, marked("other"), code=5).stderr
    assert "nothing changed" in apply(s, marked("git")).stdout


def test_a_change_undoes_itself_unless_it_is_confirmed(s):
    weft(s, "confirm", code=7)
    apply(s, deny("/x", "kept"), "--confirm", "1h")
    assert "awaits confirmation" in apply(s, SUBSETS, code=5).stderr
    assert "awaits confirmation" in apply(s, SUBSETS, "--dry-run").stderr
    assert "awaits confirmation" in apply(s, deny("/x", "kept"), code=5).stderr
    assert "it is undone at" in apply(s, deny("/x", "kept"), "--confirm", "1h").stdout
    waiting = s.revision()
    assert "it is undone" not in apply(s, deny("/y", "revocation")).stdout
    status = weft(s, "status").stdout
    assert f"weft confirm {waiting}, or weft revert {waiting}" in status and status.startswith(
        "status      OK, but see the notes"
    )
    s.server_process.kill()
    s.start_server()
    assert "awaits confirmation" in weft(s, "history").stdout
    assert f"revision {waiting} is confirmed" in weft(s, "confirm").stdout
    weft(s, "delete", "ap/revocation")

    apply(s, deny("/x", "lost", app="client"), "--confirm", "1s")
    lost = s.revision()
    apply(s, deny("/y", "kept"))
    s.server_process.kill()
    s.start_server()
    wait_until("the change is undone", lambda: names(s, "ap") == ["AuthorizationPolicy/kept"])
    assert "/y" in weft(s, "get", "ap/kept", "-o", "yaml").stdout
    assert "too late" in weft(s, "confirm", code=5).stderr
    weft(s, "confirm", str(lost), code=5)
    assert "was not confirmed" in weft(s, "history", "--limit", "1").stdout


def test_edit(s):
    apply(s, deny("/x"))
    weft(s, "edit", "ap/deny", env={"EDITOR": "sed -i s,/x,/y,"})
    assert "/y" in weft(s, "get", "ap/deny", "-o", "yaml").stdout
    before = s.revision()
    weft(s, "edit", "ap/deny", env={"EDITOR": "true"})
    weft(s, "edit", "ap/deny", env={"EDITOR": "false"}, code=4)
    kept = {"TMPDIR": str(s.control.dir)}
    assert "is kept in" in weft(s, "edit", "ap/deny", env={"EDITOR": "sed -i s/DENY/DNY/", **kept}, code=4).stderr
    assert s.revision() == before and "DNY" in next(s.control.dir.glob("weft-edit-*")).read_text()
    (s.control.dir / "other.yaml").write_text(deny("/z"))
    racing = f"{binary()} apply -f other.yaml; sed -i s,/y,/w,"
    assert "changed it meanwhile" in weft(s, "edit", "ap/deny", env={"EDITOR": racing, **kept}, code=5).stderr
    (s.control.dir / "other.yaml").write_text(deny("/v"))
    for editor, words, code in (
        ("sed -i s/name:.deny/name:\\ new/", "cannot change the kind, namespace or name", 4),
        (f"{binary()} apply -f other.yaml; sed -i /resourceVersion/d", "changed it meanwhile", 5),
        (f"{binary()} delete ap/deny; sed -i s,/v,/w,", "deleted it meanwhile", 5),
    ):
        copy = weft(s, "get", "ap/deny", "-o", "yaml").stdout
        said = weft(s, "edit", "ap/deny", env={"EDITOR": editor, **kept}, code=code).stderr
        assert words in said and os.path.exists(said.split("is kept in ")[1].strip())
    assert names(s, "ap") == []
    apply(s, copy)  # an exported copy restores a deleted document
    assert "has no document" in weft(s, "edit", "ap/deny", env={"EDITOR": "truncate -s 0"}, code=4).stderr


def test_selectors(s):
    apply(s, deny("/x", "a", "{team: x}") + deny("/x", "b", "{team: y}") + SUBSETS)
    assert names(s, "all", "-l", "team in (x, z)") == ["AuthorizationPolicy/a"]
    assert names(s, "all", "-A", "-l", "team!=x") == ["AuthorizationPolicy/b", "DestinationRule/web"]
    weft(s, "get", "all", "-l", "team in x", code=4)
    weft(s, "get", "hosts", "-l", "team", code=2)
    weft(s, "delete", "all", code=2)
    weft(s, "delete", "all", "-l", "", code=2)
    assert s.api("DELETE", "/v1/all?labelSelector=")[0] in (400, 422)
    weft(s, "delete", "all", "-l", "team")
    assert names(s, "all") == ["DestinationRule/web"]


@pytest.mark.parametrize(
    "path", ["all", "ap", "revisions", "audit", "tokens", "hosts", "services", "endpoints", "certificates"]
)
def test_every_list_pages(m, path):
    for name in "abc":
        apply(m, deny("/" + path, name))
    pages, after = [], ""
    whole = m.api("GET", f"/v1/{path}")[1]
    while after is not None:
        page = m.api("GET", f"/v1/{path}?limit=2&continue={after}")[1]
        pages += page["items"]
        assert len(page["items"]) <= 2
        after = page.get("continue")

    def keys(items):
        return sorted(
            str([x.get(k) for k in ("metadata", "n", "at", "id", "fqdn", "service", "serial")]) for x in items
        )

    assert len(pages) > 2 and "continue" not in whole and keys(pages) == keys(whole["items"])
    assert m.api("GET", f"/v1/{path}?limit=0")[0] == m.api("GET", f"/v1/{path}?continue=%25")[0] == 400


def test_a_dry_run_tells_apart_the_hosts_that_are_away():
    def concerned(labels):
        spec = {"selector": {"matchLabels": labels}, "action": "DENY", "rules": [{}]}
        kind = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy"}
        answer = m.api("POST", "/v1/apply?dryRun&hosts=away", {**kind, "metadata": {"name": "closed"}, "spec": spec})
        return sorted(answer[1]["hosts"])

    with Mesh() as m:
        m.server()
        for name, service, version in (("a", "web", "v1"), ("b", "web", "v1"), ("c", "web", "v2"), ("d", "db", "v1")):
            m.host(name).service(service, 8080, version=version).join().settle().agent.stop()
        wait_until("all are away", lambda: not any(h["connected"] for h in m.api("GET", "/v1/hosts")[1]["items"]))
        assert concerned({"app": "web"}) == ["a", "b", "c"]
        assert concerned({"version": "v1"}) == ["a", "b", "d"]


def test_a_large_change_and_a_long_history():
    with Mesh() as m:
        m.server()
        many = "".join(deny("/x", f"p{i}") for i in range(1000))
        assert apply(m, many).stdout.count(" created ") == 1000
        assert weft(m, "diff", "-f", "-", text=many.replace("/x", "/y"), code=1).stdout.count("--- ") == 1000
        assert "990 more documents" in weft(m, "history").stdout
        for i in range(505):
            assert m.api("POST", "/v1/apply", deny(f"/{i}", "p0"))[0] == 200
        cut = weft(m, "get", "audit", "-o", "name")
        assert len(cut.stdout.split()) == 500 and "--continue" in cut.stderr
        assert names(m, "revisions", "--limit", "0") == [str(i) for i in range(506, 0, -1)]
        assert len(json.loads(weft(m, "history", "ap/p1", "-o", "json").stdout)["items"]) == 1
        newest = m.api("GET", "/v1/revisions?document=ap/default/p1&limit=1")[1]
        assert [e["revision"] for e in newest["items"]] == [1] and "continue" not in newest
        of_p0 = json.loads(weft(m, "history", "ap/p0", "--limit", "0", "-o", "json").stdout)["items"]
        assert [e["revision"] for e in of_p0] == list(range(506, 0, -1))
        assert weft(m, "rollback", "0", "--open-access").stdout.count(" deleted ") == 1000
        weft(m, "rollback", "1")
        assert weft(m, "diff", "-f", "-", text=many).stdout == ""
