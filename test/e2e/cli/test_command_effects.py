"""After a command has ended with exit code 0, its user's next step works. Each test takes that step at once."""

import json
import pathlib
import re
import shlex

import pytest
from conftest import APP
from fixtures.site_certificate import write_certificate
from mesh import PATIENCE, Mesh, binary, wait_until

pytestmark = pytest.mark.sequential
GATEWAY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: public}
spec:
  selector: {istio: ingressgateway}
  servers:
  - {port: {number: 443, name: https, protocol: HTTPS}, hosts: [www.test], tls: {mode: SIMPLE, credentialName: www}}
"""
ROUTE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: www}
spec:
  hosts: [www.test]
  gateways: [public]
  http: [{route: [{destination: {host: web, port: {number: 8080}}}], headers: {response: {set: {x-route: "%s"}}}}]
"""


def weft(host, line, code=0):
    done = host.weft(*shlex.split(line))
    assert done.returncode == code, done
    return done.stdout + done.stderr


def visit(m, trusted):
    """The status and the name of the route, for a client that trusts only this certificate."""
    flags = ["--cacert", f"{trusted}.crt", "--resolve", f"www.test:443:{m['edge'].ip4}", "-o", "/dev/null"]
    return m.control.curl(*flags, "-w", "%{http_code} %header{x-route}", "https://www.test/").stdout


@pytest.fixture(scope="module")
def m():
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        m.host("shop").service("shop", 8080, protocol="http", label_app="store").app("shop", 8080, APP).join()
        edge = m.host("edge")
        edge.join_flags = ["--gateway"]
        edge.join()
        write_certificate(m.control, "one")
        weft(m.control, "credential create www --cert one.crt --key one.key")
        m.apply(GATEWAY + "---\n" + ROUTE % "first")
        wait_until("the site answers", lambda: visit(m, "one") == "200 first")
        yield m


# ---- join --gateway, credential create ----


def test_a_gateway_is_joined_once_under_its_name(m):
    assert "unchanged" in weft(m["edge"], f"join {m.token()} --gateway")
    assert [path.name for path in (m["edge"].config / "services.d").iterdir()] == ["gateway.ini"]
    assert "lower case" in weft(m["edge"], f"join {m.token()} --gateway --gateway-name A_B", 4)
    weft(m["edge"], f"join {m.token()} --gateway-name front", 2)


def test_a_credential_is_renewed_from_one_file_whose_key_stays_secret(m):
    c = m.control
    write_certificate(c, "two")
    both = (c.dir / "two.key").read_text() + (c.dir / "two.crt").read_text()
    (c.dir / "both.pem").write_text(both, encoding="utf-16", newline="\r\n")
    weft(c, "credential create www --cert both.pem --wait --timeout 1m --message renewed")
    assert visit(m, "two") == "200 first"
    assert "PRIVATE KEY" not in weft(c, "get credential www -o yaml")
    weft(c, f"credential create www --cert one.crt --key one.key --wait --expect-revision {m.revision()}")


def test_a_certificate_for_another_name_gets_a_warning(m):
    for site, warns in (("other.test", True), ("www.test", False)):
        write_certificate(m.control, "next", site=site)
        said = weft(m.control, "credential create www --cert next.crt --key next.key --dry-run")
        assert ("lacks a name" in said) == warns


def test_a_credential_that_cannot_work_is_refused(m):
    c, revision = m.control, m.revision()
    write_certificate(c, "old", days=-1)
    for flags, code, said in (
        ("--cert old.crt --key old.key", 4, "expired"),
        ("--cert one.crt --key old.key", 4, "one.crt with old.key"),
        ("--cert one.key --key one.crt", 4, "one.key has no certificate"),
        ("--cert one.crt", 4, "has no private key"),
        ("--ca one.crt --crl one.crt", 4, "has no revocation list"),
        ("--key one.key", 2, "--cert"),
        ("--ca one.crt --dry-run --confirm 1m", 2, "--dry-run"),
        ("--ca one.crt --socket absent", 3, "absent"),
        ("--ca one.crt --context absent", 7, "absent"),
    ):
        assert said in weft(c, f"credential create www {flags}", code)
    assert "namespace shop" in weft(c, "credential create www --ca one.crt --namespace shop --dry-run")
    assert m.revision() == revision


def test_explain_sends_the_host_and_the_scheme_of_a_browser(m):
    match = "match: [{authority: {exact: www.test}, headers: {x-forwarded-proto: {exact: https}}}], "
    m.apply((ROUTE % "exact").replace("http: [{", "http: [{" + match))
    assert visit(m, "one") == "200 exact"
    weft(m.control, "explain edge www.test")
    weft(m.control, "explain edge www.test -H 'x-forwarded-proto: http'")
    m.apply(ROUTE % "first")


@pytest.mark.parametrize("labels, field", [("istio: ingressgateway", "ipBlocks"), ("app: web", "remoteIpBlocks")])
def test_explain_says_that_it_does_not_know_the_address_of_a_client(m, labels, field):
    rules = f"[{{from: [{{source: {{{field}: [192.0.2.0/24]}}}}]}}]"
    assert "client's address" not in weft(m.control, "explain edge www.test")
    m.apply(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: blocks}\n"
        f"spec: {{selector: {{matchLabels: {{{labels}}}}}, action: DENY, rules: {rules}}}\n"
    )
    assert "client's address" in weft(m.control, "explain edge www.test")
    assert "client's address" not in weft(m.control, "explain shop web")
    m.delete("authorizationpolicies", "blocks")


def test_explain_says_that_the_gateway_does_not_serve_a_name(m):
    assert "its gateway (ports: 443) has no route" in weft(m.control, "explain edge other.test", 7)
    assert "gateway" not in weft(m.control, "explain shop other.test", 7)


def test_explain_takes_a_url(m):
    assert weft(m.control, "explain edge https://www.test/a?b") == weft(m.control, "explain edge www.test --path /a?b")
    assert "web.default.svc.cluster.local:8080" in weft(m.control, "explain shop http://web:8080")
    for wrong in ("http://web:8080/a --path /b", "http://", "http://web:8080?a"):
        assert "SCHEME://HOST" in weft(m.control, f"explain shop {wrong}", 2)


def refusals(m, line, text=None):
    done = m.control.weft(*line.split(), "--dry-run", "-o", "json", text=text)
    return [call["after"] for call in json.loads(done.stdout)["calls"]["affected"] if call["effect"] == "refused"]


@pytest.mark.parametrize(
    "protocol, tls, predicted",
    [
        ("HTTP", "{}", "no longer speaks TLS"),
        ("HTTPS", "{mode: ISTIO_MUTUAL}", "certificate of the mesh"),
        ("HTTPS", "{mode: MUTUAL, credentialName: both}", "with a client certificate"),
        ("HTTPS", "{mode: SIMPLE, credentialName: other}", "not valid for this name"),
        ("HTTPS", "{mode: OPTIONAL_MUTUAL, credentialName: both}", None),
    ],
)
def test_a_dry_run_knows_whether_the_clients_of_a_gateway_can_still_connect(m, protocol, tls, predicted):
    write_certificate(m.control, "other", site="other.test")
    weft(m.control, "credential create other --cert other.crt --key other.key")
    weft(m.control, "credential create both --cert one.crt --key one.key --ca one.crt")
    wait_until("the call is known", lambda: refusals(m, "apply -f -", GATEWAY.replace("443", "444")))
    text = GATEWAY.replace("HTTPS", protocol).replace("{mode: SIMPLE, credentialName: www}", tls)
    said = refusals(m, "apply -f -", text)
    m.apply(text)
    real, explained = visit(m, "one"), weft(m.control, "explain edge www.test:443")
    m.apply(GATEWAY)
    assert (real == "200 first") == (predicted is None)
    assert [predicted in line for line in said] == [True] * bool(predicted)
    assert ("\nclient " in explained) == (protocol == "HTTPS" and predicted is not None)


def test_a_dry_run_names_the_calls_that_would_go_over_to_http2(m):
    rule = "{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {name: h2}, "
    rule += "spec: {host: web, trafficPolicy: {connectionPool: {http: {h2UpgradePolicy: UPGRADE}}}}}"
    said = m.control.weft("apply", "-f", "-", "--dry-run", text=rule).stdout
    assert "then: to web.default.svc.cluster.local:8080; HTTP/2, which the application must speak" in said


def test_a_certificate_without_its_issuer_gets_a_warning(m):
    c = m.control
    c.run("openssl req -new -key one.key -subj /CN=leaf | openssl x509 -req -CA one.crt -CAkey one.key -out leaf.crt")
    c.run("cat leaf.crt one.crt > chain.crt")
    for name, warns in (("leaf", True), ("chain", False), ("one", False)):
        said = weft(c, f"credential create new --cert {name}.crt --key one.key --dry-run")
        assert ("no intermediate certificate" in said) == warns


def test_a_dry_run_forgets_plaintext_that_a_removed_rule_has_caused(m):
    strict = "{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: all}, "
    strict += "spec: {mtls: {mode: STRICT}}}"
    rule = "{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {name: plain}, "
    m.apply(rule + "spec: {host: shop, trafficPolicy: {tls: {mode: DISABLE}}}}")
    m.wait_service(m["web"], "http://shop:8080/")
    wait_until("the call is known", lambda: refusals(m, "apply -f -", strict))
    m.delete("destinationrule", "plain")
    m.wait_service(m["web"], "http://shop:8080/")
    wait_until("no refusal is announced", lambda: not refusals(m, "apply -f -", strict))


def test_secure_names_the_policies_that_override_it(m):
    spec = "{selector: {matchLabels: {app: web}}, mtls: {mode: PERMISSIVE}, portLevelMtls: {8080: {mode: DISABLE}}}"
    m.apply(f"apiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {{name: old}}\nspec: {spec}\n")
    for flags in ([], ["--wait"], ["-o", "json"]):
        done = m.control.weft("secure", "-n", "default", *flags)
        said = done.stdout + done.stderr
        assert done.returncode == 1 and "services still accept plaintext" in done.stderr, said
        assert "default/old takes precedence and allows plaintext;" in said and "plaintext on port 8080" in said
        assert "mutual TLS is required" not in said
    assert "default/old" in m.control.weft("secure", "--check").stderr
    assert "default/old" not in m.control.weft("secure", "--check", "-n", "other").stderr
    weft(m.control, "secure web")
    said = weft(m.control, "secure -n default")
    assert "plaintext on port 8080" in said and "allows plaintext;" not in said
    m.delete("peerauthentication", "old")
    m.delete("peerauthentication", "default")


def test_wide_tables_say_what_a_document_applies_to(m):
    shown = weft(m.control, "get gw,vs -o wide")
    assert "istio=ingressgateway" in shown and re.search(r"www.test +public", shown)
    assert "VERSION" in weft(m.control, "get hosts -o wide") and "VERSION" not in weft(m.control, "get hosts")
    assert re.search(r", (.*)\)", weft(m.control, "version"))[1] in weft(m.control, "get hosts -o wide")
    assert "/sa/web" in weft(m.control, "get endpoints -o wide")


@pytest.mark.parametrize("line", ["failures", "failures -A", "history", "status", "service list"])
def test_every_command_with_text_takes_wide(m, line):
    host = m["web"] if line in ("failures", "service list") else m.control
    done = host.weft(*line.split(), "-o", "wide")
    assert done.returncode in (0, 1) and done.stdout and not done.stdout.startswith("{"), done


def test_a_token_may_be_saved_as_powershell_does(m):
    (m["edge"].dir / "token").write_text(m.token() + "\n", encoding="utf-16", newline="\r\n")
    assert "unchanged" in weft(m["edge"], "join --token-file token")


def test_a_token_file_may_have_comments(m):
    edge, c = m["edge"], m.control
    (edge.dir / "token").write_text(f"# for the edge\n\n{m.token()}  # one use\n; the end")
    assert "unchanged" in weft(edge, "join --token-file token")
    (edge.dir / "token").write_text(f"# {m.token()}\n")
    weft(edge, "join --token-file token", 4)
    (c.dir / "token").write_text("# ours\n" + c.weft("operator", "create", "notes", "--role", "view").stdout)
    assert c.weft("get", "hosts", env={"WEFT_TOKEN_FILE": "token"}).returncode == 0


# ---- policy suggest ----


def test_callers_are_remembered_across_restarts_and_suggested_for_a_namespace(m):
    c = m.control
    m.wait_service(m["web"], "http://shop:8080/")
    m.wait_service(m["shop"], "http://web:8080/")

    def days():
        return re.findall(r"(?m)^#   first \S+, last \S+: .*/sa/(.*)", c.weft("policy", "suggest").stdout)

    wait_until("the callers are stored", lambda: sorted(days()) == ["gateway", "shop", "web"])
    for name in ("web", "shop"):
        m[name].agent.stop()
    m.server_process.stop()
    m.start_server()
    for name in ("web", "shop"):
        m[name].start_agent()
    text = c.weft("policy", "suggest", "-n", "default").stdout
    assert re.search(r"since 2\S+Z \(0 days", text) and "less than a day" in text

    m.apply(c.weft("policy", "suggest", "--trial").stdout)
    m.wait_service(m["edge"], "http://shop:8080/")
    m.apply(text)
    trial = c.weft("policy", "suggest", "--trial").stdout
    m.apply(trial)
    assert m["edge"].http("http://shop:8080/").status == 403
    assert c.weft("delete", "-f", "-", text=trial).returncode == 0
    assert "replaces the AuthorizationPolicy default/shop" in c.weft("policy", "suggest", "shop").stderr
    assert m["web"].http("http://shop:8080/").status == m["shop"].http("http://web:8080/").status == 200
    wait_until("the site answers", lambda: visit(m, "one") == "200 first")
    (c.dir / "all.json").write_text(c.weft("policy", "suggest", "-o", "json").stdout)
    weft(c, "delete -f all.json --wait")
    assert "no host has registered" in weft(c, "policy suggest -n other", 7)


def test_a_suggested_policy_names_the_calls_that_it_would_refuse(m):
    assert "refuses a recent call" not in weft(m.control, "policy suggest web")
    assert m.control.http(f"http://{m['web'].ip4}:8080/").status == 200
    warning = f"refuses a recent call: {m.control.ip4} at web"
    wait_until("the plaintext call is named", lambda: warning in weft(m.control, "policy suggest web"))


# ---- rollback ----


def test_a_rollback_keeps_a_renewed_certificate_unless_it_is_named(m):
    c, good = m.control, m.revision()
    write_certificate(c, "renewed", days=90)
    m.apply(ROUTE % "second")
    weft(c, "credential create www --cert renewed.crt --key renewed.key")
    assert f"weft rollback {good} cred/www" in weft(c, f"rollback {good} --wait")
    assert visit(m, "renewed") == "200 first"
    assert f"weft rollback {good} cred/www" in weft(c, f"rollback {good} --wait")
    assert visit(m, "renewed") == "200 first"
    m.apply(ROUTE % "third")
    weft(c, f"rollback {good} cred/www --wait")
    assert visit(m, "one") == "200 third"
    weft(c, f"rollback {good} vs www --wait")
    assert visit(m, "one") == "200 first"
    assert "VirtualService/www back to" in weft(c, "history")
    assert "nothing changed" in weft(c, f"rollback {good} vs/www")
    assert "was none at" in weft(c, f"rollback {good} vs/typo", 7)
    weft(c, f"rollback {good} vs/www -n other", 7)


def test_a_rollback_never_brings_back_an_expired_certificate(m):
    c = m.control
    write_certificate(c, "old", days=-1)
    spec = {"certificate": (c.dir / "old.crt").read_text(), "privateKey": (c.dir / "old.key").read_text()}
    m.apply(f"apiVersion: weft/v1\nkind: Credential\nmetadata: {{name: www}}\nspec: {json.dumps(spec)}\n")
    expired = m.revision()
    weft(c, "credential create www --cert one.crt --key one.key")
    m.apply(ROUTE % "second")
    assert "has expired" in weft(c, f"rollback {expired} cred/www", 4)
    assert "has expired" in weft(c, f"rollback {expired} --wait")
    assert visit(m, "one") == "200 first"


# ---- reload, service add, host drain ----


def test_a_reload_names_the_settings_that_it_cannot_apply(m):
    web = m["web"]
    before = (web.config / "agent.ini").read_text()
    (web.config / "agent.ini").write_text(before + "metrics = 0.0.0.0:15020\nworkers = 3\nshed_load = on\n")
    assert "workers, metrics in agent.ini needs a restart" in weft(web, "agent reload", 1)
    assert "restart-needed" in web.status()["problemCodes"]
    (web.config / "agent.ini").write_text(before)
    assert weft(web, "agent reload") == ""
    assert "restart-needed" not in web.status()["problemCodes"]


def test_files_that_are_not_in_force_are_named(m):
    misnamed, ini = m["web"].config / "services.d/api.conf", m.control.config / "server.ini"
    misnamed.write_text("[service api]\nport = 81\n")
    said = weft(m["web"], "agent reload")
    misnamed.unlink()
    assert "api.conf is not read" in said
    before = ini.read_text()
    for line, is_noted in (("remote_backup = on\n", True), ("; a comment\n", False), ("", False)):
        ini.write_text(before + line)
        assert ("server.ini has changed" in m.control.weft("status").stdout) == is_noted


def test_a_service_that_the_server_refuses_is_not_reported_as_registered(m):
    shop = m["shop"]
    assert "the server refuses default/web" in weft(shop, "service add web port=8081 service_port=8080", 6)
    assert "the server refuses default/web" in weft(shop, "agent reload", 6)
    assert weft(shop, "service add extra port=8082").startswith("service extra is registered\n")
    assert "default/extra" in m.api("GET", "/v1/hosts/shop")[1]["services"]
    weft(m.control, "host grant shop web")
    wait_until("the grant applies", lambda: shop.weft("agent", "reload").returncode == 0)
    weft(m.control, "host revoke shop web")
    weft(shop, "service remove web")
    weft(shop, "service remove extra")
    assert m.api("GET", "/v1/hosts/shop")[1]["services"] == ["default/shop"]


def test_no_request_is_under_way_when_host_drain_returns(m):
    web, c = m["web"], m.control
    m.wait_service(m["shop"], "http://web:8080/")
    words = "curl -sv -m 60 -o /dev/null -w status=%{http_code} http://web:8080/delay/3".split()
    slow = m["shop"].start("slow", *words)
    wait_until("the request is sent", lambda: "> GET" in slow.text())
    said = weft(c, "host drain web web --force").splitlines()
    assert [line for line in said if "calls web by address" not in line] == [  # in another test
        "host web has drained web",
        "warning: no other host serves default/web, so calls to it fail until weft host undrain web",
    ]
    assert slow.popen.wait(PATIENCE) == 0 and "status=200" in slow.text()
    assert [drain["state"] for drain in json.loads(web.page("/drain")[1])] == ["drained"]
    weft(c, "host undrain web")
    assert "drains" in weft(c, "host drain web --no-wait --force")
    weft(c, "host undrain web")
    m.wait_service(m["shop"], "http://web:8080/")


@pytest.mark.parametrize("where, line", [("control", "host undrain web web"), ("web", "undrain web")])
def test_callers_use_a_service_when_undrain_returns(m, where, line):
    weft(m["web"], "drain web --deadline 1s --force")
    wait_until("callers avoid it", lambda: m["shop"].http("http://web:8080/").status == 503)
    weft(m[where], line)
    assert m["shop"].http("http://web:8080/").status == 200


def test_one_service_is_not_reported_as_back_while_its_host_is_drained(m):
    weft(m.control, "host drain web --deadline 1s --force")
    assert "stays drained with the whole host" in weft(m.control, "host undrain web web", 5)
    weft(m.control, "host undrain web")
    assert m["shop"].http("http://web:8080/").status == 200


def test_a_local_drain_warns_of_the_last_instance_and_outlasts_service_add(m):
    one, two = m.host("one").join(), m.host("two").join(services="pair")
    weft(m.control, "host grant one pair")
    for host in (one, two):
        wait_until("it is granted", lambda h=host: h.weft("service", "add", "pair", "port=81").returncode == 0)
    assert "stays drained" not in weft(one, "service add pair port=81")
    assert "no other host" not in weft(one, "drain pair --deadline 1s")
    assert "until weft undrain default/pair" in weft(one, "service add pair port=81")
    assert "stays drained" not in weft(one, "service add pair2 port=82")
    weft(two, "service add pair@b port=82 service_port=81")
    assert "no other host" not in weft(two, "drain pair@b --deadline 1s")
    assert "serves default/pair, so calls to it fail until weft undrain --all" in weft(
        two, "drain --all --no-wait --force"
    )
    assert "until weft undrain --all" in weft(two, "service add pair port=81")
    assert "serves default/pair2," in weft(one, "drain pair2 --deadline 1s --force")
    for host in (one, two):
        weft(host, "leave")


def test_an_address_that_the_host_does_not_have_is_named(m):
    far, said = m.host("far"), "does not have the address 192.0.2.9"
    far.join_flags = ["--address", "192.0.2.9"]
    assert said in far.join().said_by_join
    wait_until("it uses its own", lambda: m.api("GET", "/v1/hosts/far")[1]["address"] == far.ip4)
    assert said in weft(far, "service add far port=81 address=192.0.2.9") and said in far.weft("status").stdout
    for own in (far.ip4, "127.0.0.1"):
        assert "does not have" not in weft(far, f"service add far port=81 address={own}")
    far.agent.stop()
    far.settings(address="192.0.2.9").start_agent()
    assert f"{said} of agent.ini" in far.weft("status").stdout
    weft(far, "leave")


def test_a_gateway_that_a_member_adds_listens_when_the_reload_returns(m):
    """join --gateway --start reloads the agent of a member."""
    late = m.host("late").join()
    weft(m.control, "host grant late default/late:istio=ingressgateway")
    weft(late, f"join {m.token()} --gateway --gateway-name late")
    done = shell(late, "weft agent reload && : < /dev/tcp/127.0.0.1/443")
    weft(late, "leave")
    assert done.returncode == 0, done


def test_a_stopped_agent_is_named_by_the_commands_that_need_it(m):
    idle = m.host("idle").join()
    weft(idle, "service add idle@b port=81")
    idle.agent.stop()
    path = pathlib.Path(weft(idle, "service remove idle@b", 3).split()[-1])
    assert path.is_file()
    (m.control.dir / "gateway.yaml").write_text(GATEWAY)
    assert "still waiting for:\n  idle: not connected" in weft(
        m.control, "apply -f gateway.yaml --wait --timeout 5s", 8
    )
    said = weft(m.control, "ca rotate --wait --timeout 5s", 8)
    assert re.search(r"is in stage \w+, waiting for \d+ hosts\n(  .*\n)*  idle", said), said
    weft(m.control, "host remove idle")
    wait_until("the rotation ends", lambda: m.api("GET", "/v1/authority")[1]["stage"] == "steady")


# ---- backup ----


def shell(host, line, **more):
    return host.run("bash", "-o", "pipefail", "-c", f'weft() {{ {binary()} "$@"; }}; {line}', **more)


def test_a_backup_passes_through_pipes_and_leaves_nothing_behind(m):
    c, spare = m.control, m.host("spare")
    (c.dir / "tmp").mkdir()
    env = {"TMPDIR": str(c.dir / "tmp")}
    assert shell(c, "weft backup - | gzip > piped.gz", env=env).returncode == 0
    assert shell(c, "weft backup - | true", env=env).returncode != 0
    assert shell(c, "weft backup - > /dev/full", env=env).returncode != 0
    assert shell(spare, f"zcat {c.dir}/piped.gz | head -c 9000 | weft restore -", env=env).returncode != 0
    assert "zcat FILE | weft restore -" in weft(spare, f"restore {c.dir}/piped.gz", 4)
    assert shell(c, "weft backup /dev/stdout | gzip > piped.gz", env=env).returncode == 0
    assert "no such folder" in weft(c, "backup absent/", 2)
    done = shell(spare, f"zcat {c.dir}/piped.gz | weft restore -", env=env)
    assert done.returncode == 0, done
    assert not list((c.dir / "tmp").iterdir()) and not (c.dir / "-").exists()
    weft(spare, "server check")
    weft(c, "backup - -o json", 2)


def test_a_backup_to_a_full_disk_names_it_and_leaves_nothing(m):
    line = f"mount -t tmpfs -o size=16k none /mnt; {binary()} backup /mnt/b; ls -A /mnt"
    done = m.control.run("unshare", "--mount", "sh", "-c", line)
    assert "no room on the disk of /mnt/b" in done.stderr and done.stdout == ""


def test_keep_deletes_only_older_backups_of_this_command(m):
    c = m.control
    folder = c.dir / "backups"
    folder.mkdir()
    prefix = json.loads(weft(c, "backup backups -o json"))["file"].removeprefix("backups/").rpartition("-")[0]
    next(folder.iterdir()).rename(folder / f"{prefix}-20010101T000000Z.backup")
    kept = {f"{prefix}-20020101T000000Z.backup", f"{prefix}-b-20000101T000000Z.backup", "mine.backup"}
    for name in kept:
        (folder / name).touch()
    made = json.loads(weft(c, "backup backups --keep 2 -o json"))["file"].removeprefix("backups/")
    assert {path.name for path in folder.iterdir()} == kept | {made}
    weft(c, "backup backups --keep 0", 2)
    weft(c, "backup file --keep 2", 2)


# ---- leave ----


def test_a_host_that_leaves_is_gone_and_as_it_was_before(m):
    c, db = m.control, m.host("db").service("db", 8080, protocol="http").app("db", 8080, APP).join()
    assert weft(c, "secure db --wait").endswith("\nmutual TLS is required\n")
    assert c.http(f"http://{db.ip4}:8080/").status != 200
    assert "no member" in weft(db, "leave --state-dir elsewhere") and db.agent.alive()
    assert "has left" in weft(db, f"leave --socket {db.agent_socket}")
    assert db.agent.popen.wait(PATIENCE) == 0 and not (db.state / "agent").exists()
    assert m.api("GET", "/v1/hosts/db")[0] == 404 and "host.leave" in weft(c, "get audit")
    assert c.http(f"http://{db.ip4}:8080/").status == 200
    assert "weft" not in db.run("nft", "list", "ruleset").stdout
    assert "no member" in weft(db, "leave")
    db.join()
    m.wait_service(m["shop"], "http://db:8080/")
    weft(c, "host grant db cache")
    weft(db, "service add cache port=6379")
    weft(c, "host remove db")
    assert "has left" in weft(db, "leave")
    assert {p.name for p in (db.state / "agent").rglob("*.*")} == {"default.cache.ini", "default-caller.json"}
    db.join(services="db,cache")
    wait_until("it calls as before", lambda: db.status()["callsAs"].endswith("/sa/db"))


# ---- another machine takes over; these end the mesh ----


def test_a_backup_from_another_machine_restores_a_server_that_hosts_then_follow(m):
    old, new, web = m.control, m.host("new"), m["web"]
    new.env["XDG_CONFIG_HOME"] = str(new.dir / "home")
    for role in ("view", "admin"):
        (new.dir / "token").write_text(old.weft("operator", "create", role, "--role", role).stdout)
        weft(new, f"login --name {role} --token-file token")
    assert "remote_backup = on" in weft(new, "backup far.backup --context admin", 5)
    ini = old.config / "server.ini"
    ini.write_text(re.sub("; remote_backup = .*", "remote_backup = on", ini.read_text()))
    m.server_process.stop()
    m.start_server()
    weft(new, "backup far.backup --context view", 6)
    assert json.loads(weft(new, "backup far.backup --context admin -o json"))["rootKey"]
    assert re.search(r"backup.fetch .* admin", weft(old, "get audit"))
    m.server_process.stop()

    assert "nothing was changed" in weft(m["shop"], "leave", 3) and m["shop"].agent.alive()
    assert "weft host remove shop" in weft(m["shop"], "leave --force")
    assert "no server has confirmed" in weft(web, "agent reload")

    weft(new, "restore far.backup")
    weft(new, "context use local")
    ini = new.config / "server.ini"
    ini.write_text(ini.read_text().replace(old.ip4, new.ip4).replace(str(old.socket), str(new.socket)))
    m.control = new
    m.start_server()
    assert "restart it" in weft(web, f"join {m.token()}")
    web.agent.stop()
    web.start_agent()
    wait_until("the host follows", lambda: m.api("GET", "/v1/hosts/web")[1]["connected"])
