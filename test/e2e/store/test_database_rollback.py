"""After a restore or a snapshot, hosts keep their rules until the documents are back or an administrator agrees."""

import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor, TimeoutError

import pytest
from conftest import APP
from envoy import APIS, Envoy
from fixtures.envoy_hosts import behind_envoy
from mesh import Mesh, wait_until
from sites import must

URL = "http://web:8080/"
BEHIND = "the server is behind"
NO_SERVER = """table inet no_server {
chain input { type filter hook input priority -10; tcp sport 15012 reject with tcp reset; }
}
"""
each_way = pytest.mark.parametrize("way", ["snapshot", "restore"])


def deny(name, path):
    return (
        f"apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {{name: {name}, namespace: default}}\n"
        f"spec: {{action: DENY, rules: [{{to: [{{operation: {{paths: [{path}]}}}}]}}]}}\n"
    )


def serving(m, name, service):
    host = m.host(name).service(service, 8080, protocol="http")
    host.app(service, 8080, APP, NAME=name)
    return host


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        serving(m, "web", "web").join(services="web")
        serving(m, "api", "api").join(services="api,web")
        m.wait_service(m.host("shop").join(), URL)
        yield m


@pytest.fixture
def m(mesh):
    """The copies lack the policy that denies /secret."""
    mesh.clear()
    make_copies(mesh)
    mesh.apply(deny("secret", "/secret"))
    assert is_denied(mesh, "/secret")
    yield mesh
    agree(mesh)


def make_copies(m):
    (m.control.dir / "older.backup").unlink(missing_ok=True)
    must(m.control.weft("backup", "older.backup"))
    m.server_process.stop()
    shutil.rmtree(m.control.dir / "older", ignore_errors=True)
    shutil.copytree(m.control.state, m.control.dir / "older")
    m.start_server()


def go_back(m, way):
    m.server_process.stop()
    shutil.rmtree(m.control.state)
    if way == "snapshot":
        shutil.copytree(m.control.dir / "older", m.control.state)
    else:
        must(m.control.weft("restore", "older.backup"))
    m.start_server()


def agree(m):
    must(m.control.weft("agree"))
    m.wait_synced()


def is_denied(m, path, url=URL):
    return m["shop"].http(url + path[1:]).status == 403


def is_held(done):
    return done.returncode == 4 and "is stored, but reaches no host yet" in done.stderr and "weft agree" in done.stderr


def problems(m):
    return " ".join(m.api("GET", "/v1/status")[1]["problems"])


def wait_says(m, words):
    wait_until(f"the server says: {words}", lambda: words in problems(m), 20)


@each_way
def test_hosts_keep_their_rules_until_an_administrator_agrees(m, way):
    web, revision = m["web"], m.revision()
    go_back(m, way)
    wait_says(m, "would open default/web:8080 (AuthorizationPolicy default/secret no longer applies)")
    assert "would change AuthorizationPolicy default/secret (missing on the server)" in problems(m)
    for host in (web, m.control):
        done = host.weft("status")
        assert done.returncode == 1 and "behind" in done.stdout and "weft agree" in done.stdout, done

    for i in range(2):  # the same number as the agent's, then a higher one
        assert is_held(m.apply_raw(deny(f"other{i}", f"/other{i}")))
    wait_says(m, "AuthorizationPolicy default/other1 (only on the server)")
    assert m.revision() > revision == web.status()["revision"]
    assert m.control.weft("delete", "ap", "other1", "--wait").returncode == 4
    listed = must(m.control.weft("agree", "--dry-run"))
    assert "would open:\n  default/" in listed
    for text in listed, problems(m):
        assert "lacks 1 revision(s)" in text and "more may be missing" in text
    assert is_denied(m, "/secret") and not is_denied(m, "/other0")

    assert "default/secret refuses less" in must(m.control.weft("agree"))
    assert not is_denied(m, "/secret") and is_denied(m, "/other0")
    assert BEHIND not in problems(m)
    (row,) = m.api("GET", "/v1/audit?action=agree&limit=1")[1]["items"]
    assert "opens default/" in row["message"] and "default/secret" in row["message"]


@each_way
def test_the_missing_documents_end_the_hold_and_until_then_instances_are_followed(m, way):
    api = m["api"]
    go_back(m, way)
    wait_says(m, "would open")
    m.wait_service(m["shop"], "http://api:8080/")  # it may be the first call
    must(m["web"].weft("drain", "web"))
    wait_until("callers learn of it", lambda: m["shop"].http(URL).status == 503)
    must(m["web"].weft("undrain", "web"))
    m.wait_service(m["shop"], URL)
    assert is_denied(m, "/secret") and is_denied(m, "/secret", "http://api:8080/") and BEHIND in problems(m)

    m.apply(deny("secret", "/secret"))
    assert BEHIND not in problems(m) and api.weft("status").returncode == 0 and is_denied(m, "/secret")


def test_no_command_claims_an_effect_that_no_host_gets(m):
    go_back(m, "restore")
    wait_says(m, BEHIND)
    for words in "allow shop web --force", *["allow shop web --remove"] * 2, "secure web":
        done = m.control.weft(*words.split())
        assert is_held(done) and "closed" not in done.stdout + done.stderr, done


@pytest.mark.parametrize("way", ["snapshot", "restore", "readable", "restart"])
def test_only_a_change_that_was_not_confirmed_is_undone(m, way):
    must(m.control.weft("apply", "-f", "-", "--confirm", "1h", "--wait", text=deny("trial", "/trial")))
    make_copies(m)
    m.wait_synced()
    stamp = m["web"].state / "agent" / "stamp.json"
    if way != "restart":
        before = stamp.read_text()
        must(m.control.weft("confirm"))
        wait_until("the agent has heard of it", lambda: stamp.read_text() != before)
    m.server_process.stop()
    if way in ("snapshot", "restore"):
        shutil.rmtree(m.control.state)
    if way == "snapshot":
        shutil.copytree(m.control.dir / "older", m.control.state)
    elif way != "restart":
        must(m.control.weft("restore", "older.backup"))
    m.start_server()
    m.wait_synced()
    assert ("confirmBy" in m.api("GET", f"/v1/revisions/{m.revision()}")[1]) == (way == "restart")
    assert is_denied(m, "/trial") and BEHIND not in problems(m)
    if way == "restart":
        must(m.control.weft("confirm"))


def stamps(m):
    return [(m[name].state / "agent" / "stamp.json").read_text() for name in ("web", "api", "shop")]


def revoke(m, *words):
    before = stamps(m)
    must(m.control.weft(*words))
    wait_until("the agents have heard of it", lambda: all(a != b for a, b in zip(stamps(m), before)))


@pytest.mark.parametrize(
    ("what", "way"),
    [
        ("operator", "snapshot"),
        ("token", "snapshot"),
        ("grant", "snapshot"),
        ("label", "restore"),
        ("host", "restore"),
        ("label", "readable"),
        ("operator", "nothing-lost"),
    ],
)
def test_a_lost_revocation_holds_the_server_until_an_administrator_agrees(m, what, way):
    name = f"{what}-{way}"
    operator = must(m.control.weft("operator", "create", name, "--role", "admin")).split()[0]
    known = {t["id"] for t in m.api("GET", "/v1/tokens")[1]["items"]}
    token = m.token()
    (token_id,) = {t["id"] for t in m.api("GET", "/v1/tokens")[1]["items"]} - known
    must(m.control.weft("host", "grant", "web", "spare"))
    must(m.control.weft("host", "grant", "web", "web:tier=front"))
    words = {
        "operator": ("operator", "revoke", name),
        "token": ("token", "revoke", token_id),
        "grant": ("host", "revoke", "web", "spare"),
        "label": ("host", "revoke", "web", "web:tier=front"),
        "host": ("host", "remove", "spare"),
    }[what]
    if what == "host":
        m.host("spare").join().agent.stop()

    def operator_works():
        return m["shop"].weft("get", "hosts", env={"WEFT_TOKEN": operator}).returncode == 0

    make_copies(m)
    m.wait_synced()
    assert operator_works()
    revoke(m, *words)
    if way == "nothing-lost":
        make_copies(m)
    if way == "readable":
        m.server_process.stop()
        must(m.control.weft("restore", "older.backup"))
        m.start_server()
    else:
        go_back(m, "snapshot" if way == "snapshot" else "restore")
    if way in ("readable", "nothing-lost"):
        m.wait_synced()
        assert BEHIND not in problems(m)
        return

    wait_says(m, "repeat the revocations")
    assert not operator_works() and m.host(what).weft("join", token).returncode == 6
    assert is_held(m.apply_raw(deny("other", "/other")))
    assert is_held(m.control.weft("delete", "ap", "other")), "equal documents do not end it"
    if what not in ("grant", "host"):  # the agents return its revoked certificates, which repeats it
        must(m.control.weft(*words))
    assert "repeat the revocations" in must(m.control.weft("agree", "--dry-run"))
    agree(m)
    assert BEHIND not in problems(m) and operator_works() == (what != "operator" and way == "snapshot")


def test_after_a_start_no_token_works_before_the_hosts_can_have_reported(m):
    operator = must(m.control.weft("operator", "create", "early", "--role", "admin")).split()[0]
    agents = [m[name] for name in ("web", "api", "shop")]
    token = m.token()
    make_copies(m)
    m.wait_synced()
    revoke(m, "operator", "revoke", "early")
    m.server_process.stop()
    for host in agents:
        host.agent.stop()
    go_back(m, "snapshot")
    with ThreadPoolExecutor(2) as threads:
        calls = [
            threads.submit(m["shop"].weft, "get", "hosts", env={"WEFT_TOKEN": operator}),
            threads.submit(m.host("early").weft, "join", token),
        ]
        with pytest.raises(TimeoutError):
            calls[0].result(1)
        for host in agents:
            host.start_agent()
        assert [call.result().returncode for call in calls] == [6, 6]


def test_a_server_whose_hosts_do_not_return_takes_no_older_token_until_they_do(m):
    operator = must(m.control.weft("operator", "create", "patient", "--role", "admin")).split()[0]
    agents = [m[name] for name in ("web", "api", "shop")]
    m.wait_synced()
    m.server_process.stop()
    for host in agents:
        host.agent.stop()
    m.start_server()
    wait_until("it waits", lambda: "waits for a report of" in problems(m), 60)
    done = m["shop"].weft("get", "hosts", env={"WEFT_TOKEN": operator})
    assert done.returncode and "may have lost revocations" in done.stderr, done
    for host in agents:
        host.start_agent()
    wait_until("it goes on by itself", lambda: "behind" not in problems(m))
    must(m["shop"].weft("get", "hosts", env={"WEFT_TOKEN": operator}))


@pytest.mark.parametrize("was_cut_off", [False, True], ids=["connected", "cut off"])
def test_a_running_host_that_lacks_the_last_revision_speaks_for_the_mesh_unless_it_was_cut_off(was_cut_off):
    with Mesh() as m:
        m.server()
        shop = serving(m, "shop", "shop").join()
        dead = [m.host(name).join() for name in ("one", "two")]
        must(shop.run("nft", "-f", "-", text=NO_SERVER))
        must(m.apply_raw(deny("late", "/late")))
        if was_cut_off:
            wait_until("the server knows", lambda: "last resort host=shop" in m.server_process.text(), 60)
        m.server_process.stop()
        for host in dead:
            host.agent.kill()
        must(shop.run("nft", "delete table inet no_server"))
        must(shop.run("ss", "-K", "dport = :15012"))
        m.start_server()
        if was_cut_off:
            wait_until("it waits", lambda: "waits for a report of" in problems(m), 60)
        else:
            wait_until("the host has the policy", lambda: "/late" in shop.page("/config_dump")[1], 60)
            assert "behind" not in problems(m)


def test_a_dead_host_does_not_hold_up_a_restore():
    with Mesh() as m:
        m.server()
        serving(m, "web", "web").join(services="web")
        m.wait_service(m.host("shop").join(), URL)
        dead = m.host("dead").join()
        must(m.control.weft("backup", "older.backup"))
        dead.agent.kill()
        go_back(m, "restore")
        must(m.apply_raw(deny("later", "/later")))
        wait_until("it is in force", lambda: is_denied(m, "/later"))
        assert "behind" not in problems(m)


def test_a_start_does_not_await_a_host_that_has_never_connected():
    with Mesh() as m:
        m.server()
        must(m.host("image").weft("join", "--name", "image", m.token()))
        m.server_process.stop()
        m.start_server()
        m.host("shop").join()
        assert "waits for a report of" not in problems(m)


def test_a_restored_server_waits_for_a_host_that_is_away(m):
    web, api, shop = m["web"], m["api"], m["shop"]
    m.server_process.stop()
    for host in (web, api, shop):
        host.agent.stop()
    for name in ("state.json", "stamp.json"):
        (api.state / "agent" / name).unlink()
    go_back(m, "restore")
    api.start_agent(ready=False)
    wait_says(m, "waits for a report of")
    wait_until("it knows why", lambda: "gets no rules" in api.weft("status").stdout, 20)
    for host in (web, shop):
        host.start_agent()
    wait_says(m, BEHIND)
    assert "gets no rules" in api.weft("status").stdout and is_denied(m, "/secret")


@each_way
def test_hosts_that_join_again_keep_their_rules(m, way):
    hosts = m["web"], m["api"], m["shop"]
    m.server_process.stop()
    for host in hosts:
        host.agent.stop()
    go_back(m, way)
    for i in range(2):  # the server's revision number passes that of the hosts
        m.apply_raw(deny(f"other{i}", f"/other{i}"))
    for host in hosts:
        must(host.weft("join", m.token(), "--name", host.name, "--again"))
    for host in hosts:
        host.start_agent()
    wait_says(m, "would open default/web:8080")
    assert is_denied(m, "/secret")


@pytest.mark.parametrize("runs", [False, True], ids=["stopped", "running"])
def test_a_host_from_another_mesh_holds_nothing_back(runs):
    with Mesh() as m:
        m.server()
        host = m.host("web").join()
        m.apply(deny("secret", "/secret"))
        if not runs:
            host.agent.stop()
        m.server("other")
        must(host.weft("join", m.token(), "--name", "web", "--again"))
        host.agent.stop()  # a running agent saves its stamp again
        host.start_agent()
        m.apply(deny("other", "/other"))
        assert "behind" not in problems(m)


def test_a_host_that_knows_no_root_of_a_restored_server_still_shows_what_it_has_lost():
    with Mesh() as m:
        m.server()
        must(m.control.weft("backup", backup := m.dir / "before"))
        must(m.control.weft("ca", "rotate", "--root", "--wait"))
        host = m.host("web").join()
        m.apply(deny("secret", "/secret"))
        host.agent.stop()
        m.server_process.stop()
        shutil.rmtree(m.control.state)
        m.control.state.mkdir()
        must(m.control.weft("restore", backup))
        m.start_server()
        must(host.weft("join", m.token(), "--name", "web", "--again"))
        host.start_agent(ready=False)
        wait_until("status names the host", lambda: re.search(r"behind.*\bweb\b", problems(m)))


@each_way
def test_without_a_loss_no_step_is_needed(m, way):
    make_copies(m)
    go_back(m, way)
    m.apply(deny("later", "/later"))
    assert is_denied(m, "/secret") and is_denied(m, "/later") and "behind" not in problems(m)


def test_a_restore_over_the_database_stops_before_it_opens_access(m):
    m.server_process.stop()
    done = m.control.weft("restore", "older.backup")
    assert done.returncode == 5 and "AuthorizationPolicy default/secret is deleted" in done.stderr, done
    must(m.control.weft("restore", "older.backup", "--open-access"))
    m.start_server()
    m.wait_synced()
    assert not is_denied(m, "/secret")

    m.apply(deny("secret", "/secret"))
    go_back(m, "snapshot")  # from before the restore
    wait_says(m, "would open default/web:8080")
    assert is_denied(m, "/secret")
    agree(m)
    assert not is_denied(m, "/secret")


def test_a_host_with_an_invented_stamp_holds_up_the_mesh_for_one_command():
    with Mesh() as m:
        m.server()
        host = m.host("liar").join()
        m.apply(deny("secret", "/secret"))
        file = host.state / "agent" / "stamp.json"
        for revision in (1000, 2000):
            host.agent.stop()
            epoch, _, at, *rest = json.loads(file.read_text())["stamp"].split("/")
            file.write_text(json.dumps({"stamp": "/".join([epoch, str(revision), str(int(at) + 10**9), *rest])}))
            host.start_agent()
            if revision == 1000:
                wait_says(m, BEHIND)
                agree(m)
        m.apply(deny("later", "/later"))
        assert BEHIND not in problems(m)


@pytest.mark.takes_long
@pytest.mark.parametrize("api", ["grpc", "rest"])
def test_an_envoy_keeps_its_rules(api):
    with Mesh() as m:
        m.server()
        Envoy(behind_envoy(m.host("web"), "web", 8080, "http").join(start=False), api).wait()
        m.wait_service(m.host("shop").join(), URL)
        make_copies(m)
        m.apply(deny("secret", "/secret"))
        wait_until("the policy is in force", lambda: is_denied(m, "/secret"))
        wait_until("the agent knows the revision", lambda: m["shop"].status()["revision"] == m.revision())
        go_back(m, "restore")
        wait_until("Envoy is held", lambda: BEHIND in m.api("GET", "/v1/hosts/web")[1].get("refused", ""), 40)
        only_envoy = "not compared, so more may open on:\n  web"
        wait_until("the agent is compared", lambda: only_envoy in must(m.control.weft("agree", "--dry-run")))
        assert m.control.weft("apply", "-f", "-", "--wait", text=deny("other", "/other")).returncode == 4
        assert is_denied(m, "/secret") and not is_denied(m, "/other") and m["shop"].http(URL).status == 200
        agree(m)
        wait_until("it has the server's rules", lambda: is_denied(m, "/other") and not is_denied(m, "/secret"))


@pytest.mark.parametrize("api", [a if a == "delta" else pytest.param(a, marks=pytest.mark.takes_long) for a in APIS])
def test_in_a_mesh_without_agents_an_envoy_shows_what_is_lost(api):
    with Mesh() as m:
        m.server()
        envoy = Envoy(behind_envoy(m.host("web"), "web", 8080, "http").join(start=False), api)
        url = f"http://{envoy.host.ip4}:8080/"
        m.host("shop")

        def stamp():
            if api == "files":
                envoy.write()
                return "/" + (envoy.folder / "stamp").read_text()
            return envoy.admin("/stats?filter=cds.version_text")

        def told():
            if api == "files":
                envoy.host.weft("export", "xds", envoy.folder)
            return problems(m)

        def says(words):
            wait_until(f"the server says: {words}", lambda: words in told())

        envoy.wait()
        make_copies(m)
        m.apply_raw(deny("secret", "/secret"))
        envoy.wait()
        wait_until("Envoy has the stamp", lambda: stamp().split("/")[2] == str(m.revision()))
        go_back(m, "snapshot")
        says("Newer ones")
        assert is_denied(m, "/secret", url)
        must(m.apply_raw(deny("secret", "/secret")))
        envoy.wait()

        must(m.control.weft("operator", "create", "ann", "--role", "admin"))
        make_copies(m)
        envoy.wait()
        must(m.control.weft("operator", "revoke", "ann"))
        wait_until("Envoy has the revocation", lambda: stamp().split("/")[5] != "0")
        go_back(m, "snapshot")
        says("repeat the revocations")
        must(m.control.weft("agree"))

        envoy.wait()
        make_copies(m)
        envoy.wait()
        before = stamp().split("/")[5]
        must(m.control.weft("host", "eject", m.host("stolen").join(start=False).name))
        wait_until("Envoy has the ejection", lambda: stamp().split("/")[5] != before)
        go_back(m, "snapshot")
        says("repeat the revocations")
        must(m.control.weft("agree"))

        envoy.wait()
        make_copies(m)
        go_back(m, "restore")
        wait_until("nothing is missing", lambda: "behind" not in told())
        envoy.wait()
        assert is_denied(m, "/secret", url)


def test_a_host_is_told_that_a_restored_server_has_a_former_root():
    with Mesh() as m:
        control, host = m.server(), m.host("web").join()
        assert control.weft("backup", "old.backup").returncode == 0
        assert control.weft("ca", "rotate", "--root", "--wait").returncode == 0
        roots = host.state / "agent" / "roots.pem"
        wait_until("the old root is dropped", lambda: roots.read_text().count("BEGIN") == 1)
        m.server_process.stop()
        assert "the backup has another root" in control.weft("restore", "old.backup").stdout
        m.start_server()
        done = host.weft("join", m.token())
        assert done.returncode == 5 and "no longer trusts the root" in done.stderr, done
        assert host.weft("join", m.token(), "--name", "web", "--again").returncode == 0
        host.agent.stop()
        host.start_agent()
        wait_until("it is connected", lambda: host.status()["link"]["connected"])
