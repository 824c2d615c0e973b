"""What the console says about failures and changes, in Chromium, in a mesh with two teams."""

import json
import re
import time

import pytest
from browser import Browser
from conftest import APP
from fixtures import gateway_routes as gw
from fixtures.api import credential
from fixtures.console import inspect, signed_in
from mesh import Mesh, wait_until
from npm import browser_modules  # noqa: F401

WEB, LEDGER = "http://web.shop:8080", "http://ledger.bank:8080"
# The next request for a verdict waits until release() is called.
HOLD = """(() => {
    const real = fetch, held = new Promise((go) => (window.release = go));
    window.fetch = (url, options) =>
        url === "/v1/explain" ? ((window.fetch = real), held.then(() => real(url, options))) : real(url, options);
})()"""
FOCUSED = "document.activeElement.nodeName + ' ' + document.activeElement.textContent"


def policy(name, *operations, ns="shop", app="web"):
    rules = [{"to": [{"operation": {**operation, "ports": ["8080"]}}]} for operation in operations]
    spec = {"selector": {"matchLabels": {"app": app}}, "action": "DENY", "rules": rules}
    head = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy"}
    return json.dumps({**head, "metadata": {"name": name, "namespace": ns}, "spec": spec})


@pytest.fixture(scope="module")
def m(browser_modules):  # noqa: F811
    with Mesh() as mesh:
        mesh.server()
        mesh.browser = Browser(mesh.host("laptop"), browser_modules)
        for host, name, ns in (("web1", "web", "shop"), ("cart1", "cart", "shop"), ("vault1", "ledger", "bank")):
            mesh.host(host).service(name, 8080, protocol="http", namespace=ns).app(name, 8080, APP)
            mesh[host].join(services=f"{ns}/{name}")
        mesh.wait_service(mesh["cart1"], WEB)
        mesh.wait_service(mesh["vault1"], WEB)
        mesh.wait_service(mesh["cart1"], LEDGER)
        yield mesh
        mesh.browser.close()


@pytest.fixture(scope="module")
def session(m):
    with signed_in(m, "alice") as tab:
        yield tab


@pytest.fixture
def tab(m, session):
    before = m.revision()
    yield session
    if m.revision() != before:
        assert m.control.weft("rollback", before, "--open-access").returncode == 0
        m.wait_synced()


def test_a_dialog_shows_a_conflict_with_a_new_preview(m, tab):
    m.apply(policy("long", *({"paths": [f"/{i}"]} for i in range(40))))
    tab.show(f"#/history/{m.revision()}")
    tab.press_button("Take this change back")
    tab.fill("dialog [name=message]", "too long")
    m.apply(policy("other", {"paths": ["/x"]}, ns="bank", app="ledger"))
    tab.evaluate("document.querySelector('.dialog-body').scrollTop = 300")
    tab.press_button("Take back", "dialog")
    tab.sees("Somebody else has made a change", "dialog [role=alert]")
    assert tab.evaluate(
        """(() => {
            const box = document.querySelector("dialog .notice.bad").getBoundingClientRect();
            return document.elementFromPoint(box.x + 20, box.y + 10)?.closest("[role=alert]") != null;
        })()"""
    )
    inspect(tab, "new preview")
    tab.press_button("Take back", "dialog")
    tab.sees("too long", "main")

    tab.show("#/editor")
    tab.fill("textarea", policy("mine", {"paths": ["/y"]}))
    tab.press_button("Preview")
    tab.press_button("Apply…")
    m.apply(policy("mine", {"paths": ["/theirs"]}))
    tab.press_button("Apply", "dialog")
    tab.sees("/theirs", "dialog .removed")
    tab.press_button("Apply", "dialog")
    tab.sees("apply by alice")


def late_route(m):
    """A route whose status changes when its Gateway is applied."""
    m.apply(json.dumps(gw.route("shop/www", "door", "")))
    return lambda: m.apply(json.dumps(gw.gateway("shop/door", gw.listener(8000))))


def test_a_change_of_the_status_is_no_conflict(m, tab):
    add_gateway = late_route(m)
    tab.show("#/editor/HTTPRoute/shop/www")
    tab.fill("textarea", "# mine\n" + tab.evaluate("document.querySelector('textarea').value"))
    add_gateway()
    tab.reload()
    tab.sees("# mine", "textarea")
    assert "Somebody has" not in tab.text("main")
    tab.press_button("Discard")


def test_the_list_of_documents_has_their_status(m, tab):
    add_gateway = late_route(m)
    tab.show("#/documents")
    assert tab.text("tr:has-text('HTTPRoute') .bad") == "NoMatchingParent"
    add_gateway()
    tab.show("#/documents")
    assert tab.text("tr:has-text('HTTPRoute') .good") == "Accepted"
    assert tab.text("tr:has-text('KubernetesGateway') .bad") == "AddressNotAssigned"
    inspect(tab, "status of documents")


@pytest.mark.parametrize("method, path", [("POST", "/"), ("GET", "/admin")])
def test_the_check_of_an_edge_is_about_the_calls_that_failed(m, tab, method, path):
    def check(t):
        t.show("#/map")
        t.click(".label:is(.refused, .suspect)[aria-label^='cart.shop calls web.shop']")
        t.follow("Check this call")
        t.wait("[data-key=result] .notice")
        assert t.count("[data-key=result] .good") == 0

    m.apply(policy("closed", {"methods": ["POST"]}, {"paths": ["/admin"]}))
    assert [m["cart1"].http(WEB + path, method).status for _ in range(5)] == [403] * 5
    check(tab)
    tab.sees(f"No, shop/cart may not call web.shop. For {method} {path}", "main")
    inspect(tab, "check of an edge")
    with signed_in(m, "victor", "view") as viewer:  # who does not see paths
        check(viewer)
        viewer.sees("Refused by AuthorizationPolicy shop/closed", "main")


def test_a_check_shows_no_verdict_until_the_answer(m, tab):
    m.apply(policy("closed", {"methods": ["POST"]}))
    tab.show("#/check?caller=cart1&service=web.shop")
    tab.sees("Yes", "main")
    tab.evaluate(HOLD)
    tab.fill("[name=method]", "POST")
    tab.press_button("Check")
    assert tab.count("[data-key=result] .notice") == 0
    tab.evaluate("release()")
    tab.sees("No, cart1 may not", "main")


def test_a_check_says_that_its_header_is_gone(tab):
    tab.show("#/check?caller=cart1&service=web.shop")
    tab.fill("[name=header]", "x-key: hush")
    tab.press_button("Check")
    tab.sees("--header", "main")
    assert "hush" not in tab.evaluate("location.href")
    tab.reload()
    tab.wait(".view[data-state=ready]")
    assert "The header of this check is gone" in tab.text("main") and "Yes" not in tab.text("main")
    tab.press_button("Check")
    tab.sees("Yes", "main")


def test_a_service_may_be_written_with_its_port(tab):
    tab.show("#/check?caller=cart1&service=web.shop:8080")
    assert "Yes, cart1 may call web.shop" in tab.text("main") and "weft explain cart1 web.shop:8080" in tab.text("main")
    tab.show("#/requests?service=web.shop:8080")
    assert tab.count("tbody tr") > 0


def test_a_refusal_links_to_its_policy_and_counts_rules_from_one(m, tab):
    m.apply(policy("closed", {"methods": ["PUT"]}, {"methods": ["POST"]}))
    assert m["cart1"].http(WEB, "POST", {"x-request-id": "refused"}).status == 403
    for address in ("#/requests/refused", "#/services/shop/web"):
        tab.show(address)
        tab.wait(".place:has-text('AuthorizationPolicy shop/closed, rule 2') a[href$='closed?rule=2']")
        assert "rule[" not in tab.evaluate("document.body.textContent"), address


def test_a_failure_by_an_http_route_names_its_rule_and_the_revision_that_the_call_met(m, tab):
    def apply(timeout):
        slow = gw.rule(timeouts={"request": timeout}, matches=[{"headers": [{"name": "x-slow", "value": "1"}]}])
        m.apply(json.dumps(gw.route("shop/www", gw.service("web"), "", gw.rule(), slow)))
        return m.revision()

    met = apply("100ms")
    assert m["cart1"].http(f"{WEB}/delay/1", headers={"x-slow": "1", "x-request-id": "late"}).status == 504
    called = time.time()
    wait_until("revisions have another second", lambda: time.time() >= int(called) + 1)
    apply("5s")
    tab.show("#/requests/late")
    assert re.search(rf"HTTPRoute shop/www, rule 2\b.*revision {met} by", tab.text(".decision .diff-head"), re.S)
    tab.sees(f"changed since, last in revision {met + 1}", ".decision")
    assert "shop.www.1" not in tab.evaluate("document.body.textContent")
    tab.show("#/services/shop/web")
    tab.sees("HTTPRoute shop/www, rule 2", "[aria-label='By route']")


def test_the_focus_stays_or_returns(m, tab):
    def focus(selector):
        tab.evaluate(f"document.querySelector({selector!r}).focus()")

    for _ in range(2):
        m.token()
    tab.show("#/hosts")
    focus("[aria-label='Join tokens'] button")
    tokens = tab.count("[aria-label='Join tokens'] button")
    for key in ("Enter", "Tab", "Tab", "Tab", "Enter"):  # past the command and Cancel
        tab.press(key)
    wait_until("the token is gone", lambda: tab.count("[aria-label='Join tokens'] button") == tokens - 1)
    assert tab.evaluate(FOCUSED) == "BUTTON Revoke"

    tab.press_button("Create a token")
    tab.fill("dialog [name=ttl]", "never")
    focus("dialog .primary")
    tab.press("Enter")
    tab.wait("dialog .notice.bad")
    assert tab.count("dialog :focus") == 1
    tab.press("Escape")
    tab.wait("dialog", "detached")
    assert tab.evaluate(FOCUSED) == "BUTTON Create a token"

    tab.show("#/services")
    focus("[aria-label='Time range']")
    tab.press("ArrowDown")
    tab.wait("[aria-label='Time range']:focus:has(option[value='6h'][selected])")

    tab.press_button("Name")
    focus("tbody tr:last-child a")
    link = tab.evaluate(FOCUSED)
    tab.evaluate("document.querySelector('th button').click()")  # the rows move, as in a refresh
    assert tab.text("tbody tr:first-child a") == link.split()[1] and tab.evaluate(FOCUSED) == link


def test_times_are_in_the_zone_of_the_servers_texts(tab):
    now = int(time.time())
    tab.show(f"#/services/shop/web?from={now - 600}&to={now}")
    assert tab.evaluate("document.querySelector('[name=to]').value").startswith(
        time.strftime("%FT%R", time.gmtime(now))
    )
    near = {time.strftime("%R", time.gmtime(now + 60 * i)) for i in range(-25, 3)}
    shown = set(re.findall(r"\b(\d\d:\d\d):\d\d\b", tab.text("main")))
    assert shown and shown <= near and "UTC" in tab.text(".period")
    tab.press_button("Show")
    assert f"from={now - 600}&to={now}" in tab.evaluate("location.hash")


def test_an_empty_address_opens_the_map(tab):
    tab.show("#/hosts")
    tab.evaluate("location.hash = '#/'")
    wait_until("another view is shown", lambda: tab.text("h1") != "Hosts")
    assert tab.text("h1") == "Map"


def test_a_viewer_of_one_namespace_gets_its_part_and_nothing_else(m, tab):
    m.apply(policy("own", {"paths": ["/x"]}))
    m.apply(policy("secret", {"paths": ["/x"]}, ns="bank", app="ledger"))
    foreign = m.revision()
    assert m["cart1"].http(f"{LEDGER}/x").status == 403
    with signed_in(m, "sam", "view", namespaces=["shop"]) as viewer:
        pages = re.findall("[A-Za-z]+", viewer.text("nav"))  # beside the number of problems that earlier tests left
        assert pages == "Traffic Map Services Mesh Hosts Problems Changes History Documents".split()
        for address, text in {
            "#/map": "other namespaces",
            "#/services": "cart.shop",
            "#/services/shop/web": "AuthorizationPolicy shop/own",
            "#/services/shop/cart": "Documents of other namespaces may apply",
            "#/hosts": "web1",
            "#/hosts/cart1": "shop/cart",
            "#/problems": "Hosts",
            "#/history": "shop/own",
            f"#/history/{foreign}": "nothing in your namespaces",
            "#/documents": "own",
            "#/requests": "limited to shop",
        }.items():
            viewer.show(address)
            viewer.sees(text, "main")
            html = viewer.evaluate("document.body.outerHTML")
            assert not re.search(
                r"bank|ledger|vault1|#/(requests|check|servers)|No document|no document", html
            ), address
        assert viewer.evaluate("performance.getEntriesByType('resource').filter((r) => r.responseStatus == 403)") == []
        inspect(viewer, "viewer of a namespace")


def test_the_traffic_of_a_namespace_names_nothing_of_others(m):
    def get(target, headers):
        status, answer = m.api("GET", f"/v1/traffic{target}", None, headers)
        assert status == 200, answer
        return answer

    m.apply(policy("ledger", {"paths": ["/x"]}, ns="bank", app="ledger"))
    own = {"Authorization": f"Bearer {credential(m, 'reader', 'view', namespaces=['shop'])}"}

    def incidents():
        m["vault1"].many(f"{WEB}/status/500", 10)
        m["cart1"].many(f"{LEDGER}/x", 10)
        return {f["service"]["name"] for f in get("/findings", None)["items"]} >= {"web", "ledger"}

    wait_until("both teams have an incident", incidents, every=0.5)
    for target in ("", "/findings", "/counts?by=caller,service,version,host,instance,route,status,cause&step=10s"):
        assert re.search("bank|ledger", json.dumps(get(target, None)))
        assert not re.search("bank|ledger|vault1", json.dumps(get(target, own))), target
    assert "web.shop: calls fail" in [f["text"] for f in get("/findings", own)["items"]]
    for query in ("service=bank/ledger", "caller=bank/ledger", "host=vault1", "instance=vault1"):
        assert get(f"/counts?{query}", None)["rows"] and not get(f"/counts?{query}", own)["rows"], query
    assert get("/counts?service=shop/web&status=500", own)["rows"][0]["failed"] >= 10
    m.delete("authorizationpolicy", "ledger", "bank")


def test_a_stopped_program_is_not_serving_although_nobody_calls_it(m, tab):
    tab.show("#/hosts/cart1")
    tab.wait("h1 .good")
    m["cart1"].apps["cart"].stop()
    tab.sees("not serving", "main .list .bad")
    assert tab.count("main .good") == 0
    tab.show("#/hosts")
    tab.sees("not serving", "tr:has-text('cart1')")
    tab.show("#/services/shop/cart")
    tab.sees("0 of 1 serving", "h1")
    tab.sees("not serving", "[aria-label=Instances]")
    m["cart1"].app("cart", 8080, APP)
    tab.show("#/hosts/cart1")
    tab.wait("h1 .good")
