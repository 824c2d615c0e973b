"""The console in Chromium, against the bookshop of the demo."""

import json
import re
import shlex
import sys

import pytest
from browser import Browser, Console
from conftest import APP
from fixtures import gateway_routes as gw
from fixtures.api import credential
from fixtures.console import inspect, signed_in
from mesh import PYTHON, ROOT, Mesh, binary, wait_until
from npm import browser_modules  # noqa: F401
from servers import Servers

sys.path.insert(0, str(ROOT / "test" / "demo"))

from demo import EXAMPLES, SHOP, Bookshop  # noqa: E402

LONG = pytest.mark.takes_long
BAD_RULE = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: tighten}
spec:
  selector: {matchLabels: {app: details}}
  action: DENY
  rules:
  - to: [{operation: {methods: [DELETE], ports: ["9080"]}}]
  - from: [{source: {principals: [cluster.local/ns/default/sa/front]}}]
"""
MARKUP = """<img/src="planted"/onerror=alert(1)><b/id='planted'>"""
EDGE = "[role=button][aria-label^='front calls details']"


@pytest.fixture(scope="module")
def shop(browser_modules):  # noqa: F811
    with Mesh() as m:
        Bookshop(None, m).hosts()
        m.server("control")
        members = [h for h in m.hosts.values() if h.offered]
        token = m.token(uses=len(members), services=",".join({name for h in members for name in h.offered}))
        m.browser = Browser(m.host("laptop"), browser_modules)
        for h in members:
            h.join(token)
        m.control.weft("host", "grant", "edge", "edge:istio=ingressgateway")
        m.apply("\n---\n".join((EXAMPLES / f"{n}.yaml").read_text() for n in ("gateway", "reviews-subsets")))
        m.apply(EXAMPLES / "reviews-90-10.yaml")
        m.page = f"http://{m['edge'].ip4}/productpage"
        m.wait_service(m["outsider"], m.page)
        m["outsider"].start(
            "visitors", PYTHON, SHOP / "visitors.py", 0.5, m.page, f"http://{m['details'].ip4}:9080/details/0"
        )
        yield m
        m.browser.close()


@pytest.fixture(scope="module")
def admin(shop):
    with signed_in(shop, "alice") as tab:
        yield tab


def a_request(m, **query):
    items = wait_until(
        "a request", lambda: [x for x in m.api("POST", "/v1/requests", query)[1]["items"] if x["requestId"]]
    )
    return items[0]["requestId"]


def views(m):
    """Address -> texts that the view must show."""
    return {
        "#/map": ["edge", "front", "details", "plaintext", m["outsider"].ip4],
        "#/services": ["reviews", "3 instances"],
        "#/services/default/reviews": [
            "v1",
            "v3",
            "reviews2",
            "front",
            "VirtualService default/reviews",
            "DestinationRule",
        ],
        "#/services/default/details": [f"{m['outsider'].ip4} · ", "weft secure details", "GET /details/*"],
        "#/services/default/edge": ["Gateway default/bookshop-gateway", "VirtualService default/bookshop"],
        "#/requests?service=details": ["GET /details/0", "weft tap --service details"],
        f"#/requests/{a_request(m, service='reviews')}": ["edge → front", "front → details", "front → reviews"],
        "#/check?caller=front&service=reviews": ["Yes, front may call reviews", "subset v2 (10%)"],
        "#/hosts": ["ratings2", "Valid join tokens"],
        "#/hosts/details": ["default/till", m["details"].ip4],
        "#/sites": ["No site is published"],
        "#/servers": ["writer", f"{m.control.ip4}:15012"],
        "#/certificates": ["weft ROOT", "spiffe://cluster.local/ns/default/sa/front"],
        "#/problems": ["No problems"],
        "#/history": ["Revision 2", "VirtualService default/reviews"],
        "#/history/2": ["weight: 90"],
        "#/documents": ["bookshop-gateway"],
        "#/documents/VirtualService/default/reviews": ["subset: v2", "Revision 2"],
        "#/editor/VirtualService/default/reviews": ["Edit reviews"],
        "#/nowhere": ["no such view"],
    }


@pytest.mark.parametrize(
    "theme, width", [("light", 1440), pytest.param("dark", 1440, marks=LONG), pytest.param("light", 820, marks=LONG)]
)
def test_each_view(shop, admin, theme, width):
    admin.theme(theme)
    admin.resize(width, 900)
    for address, texts in views(shop).items():
        admin.show(address)
        for text in texts:
            admin.sees(text, "main")
        inspect(admin, f"{theme} {width} {address}")
        for line in admin.evaluate("[...document.querySelectorAll('main .command-line')].map((c) => c.textContent)"):
            words = shlex.split(line)[1:]
            if words[0] not in ("tap", "apply"):  # one does not end, and the other needs a file
                assert shop.control.weft(*words).returncode in (0, 1), line
    admin.resize(1440, 900)


def test_a_bad_rule_turns_an_edge_red_the_request_names_the_line_and_a_rollback_turns_it_green(shop, admin):
    def places():
        return admin.evaluate("[...document.querySelectorAll('.node')].map((n) => n.getAttribute('transform'))")

    before = shop.revision()
    admin.show("#/editor")
    admin.fill("textarea", BAD_RULE.replace("action:", "actoin:"))
    admin.sees('Did you mean "action"', ".findings")
    assert admin.text(".gutter .bad") == "✕ 6"
    inspect(admin, "story 1 finding")
    admin.fill("textarea", BAD_RULE[:-4])
    admin.type(BAD_RULE[-4:])
    admin.press("Control+Enter")
    admin.sees("front → details", "[aria-label='Affected calls']")
    inspect(admin, "story 2 preview")
    admin.press_button("Apply…")
    admin.fill("dialog [name=message]", "keep out strangers")
    admin.sees("weft apply --file console.yaml --message 'keep out strangers'", "dialog")
    assert shop.revision() == before
    admin.press_button("Apply", "dialog")
    admin.sees(f"Revision {before + 1}", "h1")

    admin.follow("Map", "nav")
    admin.wait(f"{EDGE}.refused:has-text('% refused')")
    admin.click(EDGE)
    inspect(admin, "story 3 red")
    admin.follow("Failed requests")
    admin.click("tbody a")
    admin.sees("AuthorizationPolicy default/tighten, rule 2 · console.yaml:9", ".decision")
    assert "principals" in "".join(admin.evaluate("[...document.querySelectorAll('mark')].map((m) => m.textContent)"))
    assert "DELETE" not in "".join(admin.evaluate("[...document.querySelectorAll('mark')].map((m) => m.textContent)"))
    inspect(admin, "story 4 request")

    admin.follow(f"revision {before + 1}")
    admin.press_button("Take this change back")
    admin.sees("AuthorizationPolicy default/tighten", "dialog")
    admin.sees(f"weft revert {before + 1}", "dialog")
    inspect(admin, "story 5 rollback")
    admin.press_button("Take back", "dialog")
    admin.sees(f"Revision {before + 2}", "h1")
    admin.follow("Map", "nav")
    admin.wait(EDGE)
    shape, still = admin.count(".edge"), places()
    admin.wait(f"{EDGE}.ok")
    assert admin.count(".edge") != shape or places() == still
    assert shop.api("GET", "/v1/revisions")[1]["items"][0]["who"].startswith("alice")


def test_taking_a_change_back_undoes_only_what_the_dialog_names(shop, admin):
    def apply(name, app="nobody"):
        shop.apply(BAD_RULE.replace("app: details", f"app: {app}").replace("tighten", name))
        return shop.revision()

    def has(name):
        return shop.api("GET", f"/v1/namespaces/default/ap/{name}")[0] == 200

    own = apply("own", "another")
    admin.show(f"#/history/{own}")
    admin.sees("in force", "h1")
    apply("later")
    admin.press_button("Take this change back")
    admin.sees("AuthorizationPolicy default/own", "dialog")
    assert "default/later" not in admin.text("dialog")
    admin.press_button("Take back", "dialog")
    admin.sees(f"Revision {own + 2}", "h1")
    assert (has("own"), has("later")) == (False, True)

    admin.show(f"#/history/{own}")
    admin.sees("Take back this change and 2 later revisions")
    apply("last")
    admin.press_button("Take back this change and 2 later revisions")
    admin.sees(f"revisions {own} to {own + 3}", "dialog")
    admin.sees(f"Undoing revision {own + 1}", "dialog")
    admin.press_button("Roll back", "dialog")
    assert has("later")
    admin.click("dialog [name=openAccess]")
    admin.sees(f"weft rollback {own - 1} --open-access", "dialog")
    admin.press_button("Roll back", "dialog")
    admin.sees(f"Revision {own + 4}", "h1")
    assert not has("later") and not has("last")

    first = apply("first")
    apply("second")
    admin.show(f"#/history/{first}")
    admin.press_button("Take this change back")
    admin.sees(f"access that revision {first + 1}", "dialog")
    admin.click("dialog [name=openAccess]")
    admin.sees(f"weft revert {first} --open-access", "dialog")
    admin.press_button("Take back", "dialog")
    admin.sees(f"Revision {first + 2}", "h1")
    assert (has("first"), has("second")) == (False, True)
    assert shop.control.weft("delete", "ap/second").returncode == 0


@LONG
def test_failures_that_name_no_rule_lead_to_the_documents(shop, admin):
    before = shop.revision()
    shop.apply(
        """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: narrow}
spec:
  hosts: [ratings]
  http: [{match: [{uri: {prefix: /ratings}}], route: [{destination: {host: ratings}}]}]
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: strict}
spec: {selector: {matchLabels: {app: details}}, mtls: {mode: STRICT}}
"""
    )
    try:
        shop.wait_synced()
        assert shop["front"].http("http://ratings:9080/other", headers={"x-request-id": "unrouted"}).status == 404
        admin.show("#/requests/unrouted")
        admin.sees("VirtualService default/narrow", ".decision")
        admin.show("#/requests?host=details&failed=true")
        admin.wait("tr:has-text('STRICT') .leads")
        inspect(admin, "leads")
        admin.click("tr:has-text('STRICT') .leads a")
        admin.sees("PeerAuthentication default/strict", "main")
        admin.sees("Mutual TLS is required", "main")
        inspect(admin, "strict")
    finally:
        assert shop.control.weft("rollback", before).returncode == 0
        shop.wait_synced()


def test_documents_of_the_gateway_api_are_shown_with_their_services(shop, admin):
    before = shop.revision()
    documents = gw.gateway("default/edge", gw.listener(8000)), gw.route(
        "default/api", "edge", "", gw.rule("ratings", port=9080)
    )
    shop.apply("\n---\n".join(map(json.dumps, documents)))
    try:
        admin.show("#/services/default/ratings")
        admin.sees("HTTPRoute default/api", "main")
        admin.show("#/services/default/edge")
        admin.sees("KubernetesGateway default/edge", "main")
        admin.show("#/documents")
        admin.click("tr:has-text('KubernetesGateway') a")
        admin.sees("attachedRoutes: 1", "main")
    finally:
        assert shop.control.weft("rollback", before).returncode == 0
        shop.wait_synced()


def test_a_service_and_a_check_show_the_instance_that_is_avoided(shop, admin):
    def knob(percent):
        assert shop["ratings2"].http(f"http://127.0.0.1:9080/knobs?FAIL_PERCENT={percent}").status == 200

    knob(100)
    try:
        shop["front"].many("http://ratings:9080/ratings/0", 60)
        for view in ("#/services/default/ratings", "#/check?caller=front&service=ratings"):
            admin.show(view)
            admin.sees("recent calls failed", "tr:has-text('ratings2'):has-text('front'):has-text('failing')")
            inspect(admin, "avoided")
    finally:
        knob(0)


def test_the_keyboard_reaches_a_service_and_its_panel(admin):
    admin.show("#/map")
    admin.press("/")
    admin.type("revi")
    for _ in range(2):  # past the choice of a namespace
        admin.press("Tab")
    admin.press("Enter")
    admin.sees("reviews with its callers")
    assert admin.count(".node[aria-label^=edge]") == 0
    for _ in range(60):  # past the findings and the controls
        admin.press("Tab")
        if admin.count(".node:focus"):
            break
    admin.press("Enter")
    admin.sees("Open service", ".panel")
    admin.reload()  # the address has the selection
    admin.sees("Open service", ".panel")


def test_markup_stays_text(shop, admin):
    quoted = json.dumps(MARKUP)
    document = f"""
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: marked, annotations: {{note: {quoted}}}}}
spec:
  hosts: [ratings]
  http:
  - name: {quoted}
    fault: {{abort: {{httpStatus: 500, percentage: {{value: 100}}}}}}
    match: [{{headers: {{x-note: {{exact: {quoted}}}}}}}]
    route: [{{destination: {{host: ratings}}}}]
  - match: [{{uri: {{prefix: /broken}}}}]
    fault: {{abort: {{httpStatus: 503, percentage: {{value: 100}}}}}}
    route: [{{destination: {{host: ratings}}}}]
  - route: [{{destination: {{host: ratings}}}}]
"""
    file = shop.control.dir / "<b id=planted>.yaml"
    file.write_text(document)
    done = shop.control.weft("apply", "-f", file.name, "-m", MARKUP, env={"SUDO_USER": MARKUP})
    assert done.returncode == 0, done.stderr
    shop.wait_synced()
    headers = {"x-note": MARKUP, "x-request-id": MARKUP}
    shop.wait_service(shop["front"], "http://ratings:9080/health")
    assert shop["front"].http(f"http://ratings:9080/{MARKUP}", headers=headers).status == 500
    quote = admin.evaluate(f"encodeURIComponent({quoted})")
    for address in (
        "#/history",
        f"#/history/{shop.revision()}",
        "#/documents/VirtualService/default/marked",
        "#/requests?service=ratings&failed=true",
        f"#/requests/{quote}",
        f"#/requests?status={quote}",
        f"#/check?caller={quote}&service={quote}",
        f"#/map?focus={quote}&q={quote}",
    ):
        admin.show(address)
        admin.sees("planted", "main")
        assert admin.count("main img, main b") == 0, address
    admin.show(f"#/requests/{quote}")
    assert "rule" not in admin.text(".place")  # a header has chosen it, and none is recorded
    assert shop["front"].http("http://ratings:9080/broken", headers={"x-request-id": "broken"}).status == 503
    admin.show("#/requests/broken")
    admin.sees("VirtualService default/marked, rule 2 · <b id=planted>.yaml:12", ".place")
    admin.show(f"#/hosts/{quote}", "failed")
    admin.sees(MARKUP, "main")
    admin.show("#/editor")
    admin.fill("textarea", document.replace("hosts:", f"{quoted}:"))
    admin.sees("planted", ".findings")
    admin.press_button("Discard")
    assert admin.count("main img, main b") == 0
    shop.delete("virtualservice", "marked")


def marked(value, key=""):
    """A response with markup after every text that is not a time or a fixed word."""
    if isinstance(value, dict):
        return {k: marked(v, k) for k, v in value.items()}
    if isinstance(value, list):
        return [marked(v, key) for v in value]
    if not isinstance(value, str) or key in ("kind", "state", "reporter", "namespace") or re.match(r"20\d\d-", value):
        return value
    return value + MARKUP


@LONG
def test_markup_stays_text_in_fields_that_the_server_would_refuse(shop):
    """Agents report names, versions and problems, so the page must not rely on their form."""
    with signed_in(shop, "mocked") as tab:
        status = shop.api("GET", "/v1/status")[1]
        status["hosts"][0].update(problems=["broken"], problemCodes=["code"], refused="why", rival="there")
        tab.mock("/v1/status", marked(status))
        tab.mock("/v1/requests", marked(shop.api("POST", "/v1/requests", {"limit": 5})[1]))
        for route in (
            "traffic",
            "traffic/findings",
            "services",
            "endpoints",
            "all",
            "tokens",
            "certificates",
            "authority",
            "servers",
        ):
            tab.mock(f"/v1/{route}", marked(shop.api("GET", f"/v1/{route}")[1]))
        counts = "/v1/traffic/counts?by=caller,service,version,host,instance,route,status,cause&step=10s"
        tab.mock("/v1/traffic/counts", marked(shop.api("GET", counts)[1]))
        tab.reload()
        tab.wait(".view[data-state=ready]")
        quote = tab.evaluate(f"encodeURIComponent({json.dumps(MARKUP)})")
        sections = "map services hosts servers certificates problems documents requests requests/any"
        for address in [*sections.split(), f"services/default/reviews{quote}", f"hosts/edge{quote}"]:
            tab.show(f"#/{address}")
            tab.sees("<img", "main")
            assert tab.count("main img, main b") == 0, address


def test_a_viewer_sees_no_secret_no_path_and_no_action(shop):
    config = "apiVersion: weft/v1\nkind: Credential\nmetadata: {name: site}\nspec:\n"
    made = shop.control.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=site -keyout key -out cert"
    )
    assert made.returncode == 0, made.stderr
    key, cert = ((shop.control.dir / name).read_text() for name in ("key", "cert"))
    shop.apply(f"{config}  certificate: {json.dumps(cert)}\n  privateKey: {json.dumps(key)}\n")
    secret = key.splitlines()[1]
    with signed_in(shop, "victor", "view") as tab:
        for address, text in {
            "#/documents/Credential/default/site": "(redacted)",
            f"#/history/{shop.revision()}": "Credential default/site",
            "#/requests?service=details": "GET",
            f"#/requests/{a_request(shop, service='reviews')}": "front → details",
            "#/hosts": "ratings2",
            "#/hosts/front": "default/front",
            "#/editor": "cannot change documents",
        }.items():
            tab.show(address)
            tab.sees(text, "main")
            everything = tab.evaluate("document.body.outerHTML")
            assert not re.search(rf"{re.escape(secret)}|/details/0|/productpage", everything), address
            assert not re.search(r">(Edit|Delete|Roll back.*?|Drain|Eject|Create a token|Revoke)<", everything), address
        shop.api("DELETE", "/v1/operators/victor")
        tab.evaluate("location.hash = '#/map'")
        tab.sees("was revoked", "#entry")
        inspect(tab, "ended")
    shop.delete("credential", "site")


def test_an_editor_changes_only_its_namespace(shop):
    with signed_in(shop, "eve", "edit", namespaces=["store"]) as tab:
        tab.sees("edit in store")
        tab.show("#/documents/VirtualService/default/reviews")
        assert tab.count("main >> text=Delete") == 0
        tab.show("#/editor")
        tab.fill("textarea", BAD_RULE)
        tab.sees("WEFT1701", ".findings")
        tab.fill("textarea", BAD_RULE.replace("{name: tighten}", "{name: tighten, namespace: store}"))
        tab.press_button("Preview")
        tab.press_button("Apply…")
        harmless = BAD_RULE.replace("app: details", "app: nobody")
        shop.apply(harmless.replace("{name: tighten}", "{name: first, namespace: store}"))  # somebody else comes first
        tab.press_button("Apply", "dialog")
        tab.sees("Somebody else has made a change", "dialog")
        tab.press_button("Cancel", "dialog")
        shop.delete("authorizationpolicy", "first", "store")
        tab.press_button("Preview")
        tab.press_button("Apply…")
        shop.apply(EXAMPLES / "till-tcp.yaml")  # a change in another namespace is not in her way
        tab.press_button("Apply", "dialog")
        tab.sees("apply by eve")
        tab.show("#/documents/AuthorizationPolicy/store/tighten")
        tab.press_button("Delete")
        tab.press_button("Delete", "dialog")
        tab.sees("delete by eve")
        assert "Not found" not in tab.text("main")
        deleted = shop.revision()
        shop.apply(BAD_RULE.replace("app: details", "app: nobody"))  # in a namespace that is not hers
        tab.show(f"#/history/{deleted}")
        tab.press_button("Take back this change and 1 later revision")
        tab.sees("All documents in store become", "dialog")
        assert "default/tighten" not in tab.text("dialog")
        tab.press_button("Cancel", "dialog")
        tab.follow("open its earlier text in the editor")
        tab.sees(f"the text of revision {deleted - 1}")
        tab.press_button("Preview")
        tab.press_button("Apply…")
        tab.sees("AuthorizationPolicy store/tighten will be created", "dialog")
        tab.press_button("Apply", "dialog")
        tab.sees("apply by eve")
        tab.sees("sa/front", "main")
        assert shop.control.weft("rollback", deleted, "--open-access").returncode == 0
        tab.press_button("Sign out", "body")
        tab.press_button("Sign out", "dialog")
        tab.sees("Signed out")
        tab.goto(tab.console.link)
        tab.sees("This link was used before")


def test_the_editor_loses_no_draft_and_shows_no_stale_text(shop):
    def apply(timeout):
        http = [{"route": [{"destination": {"host": "nobody"}}], "timeout": timeout}]
        head = {"apiVersion": "networking.istio.io/v1", "kind": "VirtualService", "metadata": {"name": "draft"}}
        shop.apply(json.dumps({**head, "spec": {"hosts": ["nobody"], "http": http}}))

    def text():
        return tab.evaluate("document.querySelector('textarea')?.value ?? ''")

    def shows(timeout):
        wait_until(f"the editor has {timeout}", lambda: f"timeout: {timeout}" in text())

    apply("1s")
    with signed_in(shop, "dora") as tab:
        tab.show("#/editor/VirtualService/default/draft")
        apply("2s")
        shows("2s")
        tab.fill("textarea", text().replace("2s", "3s"))
        apply("4s")
        tab.reload()
        tab.sees("Somebody has changed this document")
        shows("3s")
        inspect(tab, "conflict")
        tab.press_button("Discard")
        shows("4s")
        tab.press_button("Restore my text")
        tab.press_button("Keep my text")
        tab.press_button("Preview")
        tab.press_button("Apply…")
        tab.press_button("Apply", "dialog")
        tab.sees("Take this change back")  # the page of the revision; the preview has the same lines
        tab.sees("timeout: 3s", ".added")
        tab.show("#/editor")
        for draft, is_stored in (("privateKey: hush", False), ("name: hush", True)):
            tab.fill("textarea", draft)
            assert ("hush" in tab.evaluate("JSON.stringify(localStorage)")) == is_stored
        tab.press_button("Sign out", "body")
        tab.press_button("Sign out", "dialog")
        tab.sees("Signed out")
        assert "hush" not in tab.evaluate("JSON.stringify(localStorage)")
    shop.delete("virtualservice", "draft")


def test_a_link_survives_signing_in(shop):
    console = Console(shop["laptop"], env={"WEFT_TOKEN": credential(shop, "linda", "view")})
    tab = shop.browser.tab()
    tab.goto(f"{console.origin}/console/#/services/default/reviews?last=15m")
    tab.sees("Sign in to weft")
    tab.sign_in(console.link)
    assert tab.evaluate("location.hash") == "#/services/default/reviews?last=15m"
    tab.sees("reviews", "h1")
    tab.close()
    console.stop()


def test_an_administrator_lets_a_host_in_drains_it_and_ejects_it(shop, admin):
    def host():
        return shop.api("GET", "/v1/hosts/spare")[1]

    admin.show("#/hosts")
    admin.press_button("Create a token")
    admin.click("dialog [name=approval]")
    admin.sees("weft token create --uses 1 --ttl 1h --approval", "dialog")
    inspect(admin, "token")
    admin.press_button("Create", "dialog")
    admin.sees("shown only now", "dialog")
    assert admin.text("dialog h2") == "The new join token"
    token = admin.text("dialog code").split()[-1]
    stranger = shop.host("stranger")
    asking = stranger.start(
        "join", binary(), "join", "--name", "stranger", shop.api("POST", "/v1/tokens", {"approval": True})[1]["token"]
    )
    wait_until("the stranger waits", lambda: shop.api("GET", "/v1/hosts/stranger")[0] == 200)
    admin.show("#/hosts/stranger")
    admin.press_button("Refuse")
    admin.press_button("Refuse", "dialog")
    admin.sees("stranger was refused", "dialog")
    admin.press_button("Close", "dialog")
    admin.sees("no longer listed", ".view[data-state=ready]")
    assert not re.search("Not found|awaits approval|Approve", admin.text("main"))
    asking.stop()

    admin.show("#/hosts/reviews2")
    admin.press_button("Drain")
    admin.sees("No other instance serves the subset v2 of default/reviews", "dialog")
    admin.press_button("Cancel", "dialog")

    spare = shop.host("spare").service("extra", 9080).app("extra", 9080, APP)
    joining = spare.start("join", binary(), "join", "--name", "spare", token)
    wait_until("the host waits", lambda: host()["state"] == "pending")
    admin.show("#/hosts/spare")
    admin.press_button("Approve")
    admin.press_button("Approve", "dialog")
    admin.wait("dialog", "detached")
    wait_until("it has joined", lambda: not joining.alive())
    admin.show("#/hosts/spare")
    admin.sees("new, not connected", "h1")
    assert "in use" not in admin.text("main")
    spare.start_agent()
    wait_until("it offers its service", lambda: host()["services"])
    admin.show("#/hosts/spare")
    admin.press_button("Drain")
    admin.sees("No other host serves default/extra", "dialog")
    admin.press_button("Drain", "dialog")
    admin.sees("drained", "h1")
    admin.sees("not in use", ".facts")
    admin.sees("weft host undrain spare", "main")
    assert "weft undrain" not in admin.text("main")
    admin.press_button("End the drain")
    admin.press_button("End the drain", "dialog")
    admin.wait("main .list .good:text-is('serving')")
    assert host()["withdrawn"] == []
    spare.agent.kill()
    admin.show("#/map")
    admin.sees("Numbers of 1 host are missing", ".card-head")
    assert "No edge is failing" not in admin.text("main")
    admin.show("#/problems")
    admin.sees("systemctl status weft-agent", "main")
    inspect(admin, "problems")
    admin.follow("spare")
    admin.press_button("Eject")
    admin.sees("weft host eject spare", "dialog")
    admin.press("Escape")
    assert host()["state"] == "active"
    admin.press_button("Eject")
    admin.press_button("Eject", "dialog")
    wait_until(
        "it is ejected",
        lambda: all(h["state"] == "ejected" for h in shop.api("GET", "/v1/hosts")[1]["items"] if h["name"] == "spare"),
    )
    admin.sees("ejected", ".view[data-state=ready] h1")
    assert admin.count("main >> role=button[name='Eject']") == 0


def test_a_lost_server_leaves_the_view_and_says_what_to_do(shop, admin):
    admin.show("#/map")
    shop.server_process.kill()
    admin.wait(".view[data-state=stale]")
    admin.sees("systemctl status weft-server", "[role=alert]")
    assert admin.count(EDGE) == 1
    inspect(admin, "stale")
    admin.show("#/history", "failed")
    admin.sees("The server does not answer")
    inspect(admin, "failed")
    shop.start_server()
    admin.wait(".view[data-state=ready]")


@LONG
def test_with_several_servers_the_console_sees_all_hosts_and_outlives_its_server(browser_modules):  # noqa: F811
    with Mesh() as m:
        servers = Servers(m)
        m.browser = Browser(m.host("laptop"), browser_modules)
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join(start=False)
        shop = m.host("shop").service("shop", 8080).join(start=False)
        used, other = servers.followers()
        servers.pin(web, other)
        servers.pin(shop, servers.writer())
        m.wait_service(shop, "http://web:8080/")
        env = {"WEFT_TOKEN": credential(m, "direct"), "WEFT_SERVER": used.address}
        link = m["laptop"].weft("console", "--direct", env=env).stdout.strip()
        direct = m.browser.tab(ignoreHTTPSErrors=True).sign_in(link)  # test_console_api.py verifies the certificate
        direct.wait("[aria-label^='shop calls web']")  # neither agent is connected to this server
        direct.show("#/editor")
        direct.fill("textarea", BAD_RULE)
        direct.press_button("Preview")
        direct.press_button("Apply…")
        direct.press_button("Apply", "dialog")  # which is not the writer
        direct.sees("apply by direct")

        with signed_in(m, "roaming") as tab:
            tab.show("#/servers")
            tab.sees("3 servers")
            answering = servers[tab.text("tr:has-text('answers this page') strong")]
            for server in {answering, used}:
                server.kill()
            tab.sees(f"{answering.name} is down")
            tab.sees("systemctl status weft-server", "main")
            inspect(tab, "servers")
            tab.show("#/map")
            tab.wait("[aria-label^='shop calls web']")
        direct.sees("weft console --direct prints a link", "[role=alert]")
        assert direct.errors() == []
        m.browser.close()
