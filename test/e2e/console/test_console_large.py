"""The console for 200 services, in Chromium, with generated responses of the API."""

import contextlib
import re

import pytest
from browser import Browser, Console
from fixtures.console import inspect
from generated_api import NAMESPACES, Model, Shop, generated_api, party
from mesh import Mesh, wait_until
from npm import browser_modules  # noqa: F401

LEDGER = "#/services/payments/ledger"
IN_VIEW = """(selector) => [...document.querySelectorAll(selector)].filter((e) => {
    const box = e.getBoundingClientRect();
    return box.height > 0 && box.top >= 0 && box.left >= 0 && box.bottom <= innerHeight && box.right <= innerWidth;
}).length"""
# The points of edges that lie in a box, which is made a little smaller because edges begin at its border.
CROSSINGS = """(() => {
    const boxes = [...document.querySelectorAll(".node .box")].map((box) => box.getBoundingClientRect());
    return [...document.querySelectorAll("path.edge")].flatMap((edge) => {
        const [length, matrix] = [edge.getTotalLength(), edge.getScreenCTM()];
        return Array.from({length: 24}, (_, i) => edge.getPointAtLength(length * i / 23).matrixTransform(matrix));
    }).filter((p) => boxes.some((b) => p.x > b.left + 2 && p.x < b.right - 2 && p.y > b.top && p.y < b.bottom)).length;
})()"""


@pytest.fixture(scope="module")
def laptop(browser_modules):  # noqa: F811
    with Mesh() as m:
        host = m.host("laptop")
        host.browser = Browser(host, browser_modules)
        yield host
        host.browser.close()


@contextlib.contextmanager
def opened(laptop, port, model):
    path = laptop.dir / f"generated-{port}.sock"
    with generated_api(path, model):
        console = Console(laptop, "--socket", path, "--port", port)
        tab = laptop.browser.tab(timezoneId="UTC").sign_in(console.link)
        tab.model = model
        yield tab
        assert tab.errors() == []
        tab.close()
        console.stop()


@pytest.fixture(scope="module")
def tab(laptop):
    with opened(laptop, 15080, Model()) as tab:
        yield tab


def in_view(tab, selector):
    return tab.evaluate(f"({IN_VIEW})({selector!r})")


def column(tab, table, title):
    cells = f"[aria-label='{table}'] td[data-title='{title}']"
    return tab.evaluate(f"[...document.querySelectorAll({cells!r})].map((c) => c.firstChild.textContent)")


def test_all_ten_failing_edges_are_in_view_on_the_map_and_in_a_list(tab):
    tab.show("#/map")
    assert in_view(tab, ".label.failing") == in_view(tab, "[aria-label='Failing calls'] tbody tr") == 10
    listed = tab.text("[aria-label='Failing calls']")
    for pair in tab.model.failing:
        assert " → ".join("{name}.{namespace}".format(**party(key)) for key in pair) in listed
    inspect(tab, "large map")
    assert in_view(tab, ".finding a[href='#/history/41']") == 1


def test_a_finding_keeps_its_link_when_the_order_changes(tab):
    tab.show("#/map")
    tab.evaluate("document.querySelector('.finding .cause').focus()")
    focused = "document.activeElement.getAttribute('href')"
    first, before = "document.querySelector('.finding .cause').getAttribute('href')", tab.evaluate(focused)
    tab.model.failing.insert(0, tab.model.failing.pop())
    tab.model.answers.clear()
    try:
        wait_until("another finding is first", lambda: tab.evaluate(first) != before)
        assert tab.evaluate(focused) == before
    finally:
        tab.model.failing.append(tab.model.failing.pop(0))
        tab.model.answers.clear()


def test_an_incident_that_is_over_opens_at_its_own_time(tab):
    tab.show("#/map")
    tab.press_button("Show all 9 (1 ended)")
    tab.click(".finding.ended .cause")
    tab.sees("The application refused the connection", "[aria-label='By status and cause']")
    begin, end = map(int, re.search(r"from=(\d+)&to=(\d+)", tab.evaluate("location.hash")).groups())
    assert begin < tab.model.ended_at[0] < tab.model.ended_at[1] < end < tab.model.ended_at[1] + 600
    tab.follow("Map", "nav")  # the range goes along
    tab.sees("1 edge failing")
    assert column(tab, "Failing calls", "Call") == ["web.shop → index.search"]


def test_a_period_with_an_incident_has_one_verdict_however_few_of_its_calls_failed(tab):
    period = f"from={tab.model.ended_at[0] - 86400}&to={tab.model.ended_at[1]}"
    real = tab.model.counts

    def counts(query):
        answer = real(query)
        return {**answer, "rows": [{**row, "failed": min(row["failed"], 1)} for row in answer["rows"]]}

    tab.model.counts = counts
    try:
        tab.show(f"#/services/search/index?{period}")
        tab.sees("index.search", ".finding")
        assert tab.count("h1 .badge") == tab.count("h1 .badge.bad") == 1
        tab.show(f"#/services?{period}&q=index.search")
        assert tab.count("td[data-title=State] .bad") == 1
        tab.show(f"#/map?{period}&namespace=search")
        assert tab.count(".finding") > 0 and tab.count(".card-head .good") == 0
    finally:
        del tab.model.counts
        tab.model.answers.clear()


def test_a_range_before_the_history_is_no_all_clear(tab):
    tab.show("#/map?from=1000&to=2000")
    tab.sees("Nothing was recorded in this range", "main")
    assert tab.count("main .good") == 0


def test_a_service_has_its_numbers_by_instance_route_and_status_each_with_its_time(tab):
    tab.show(LEDGER)
    rows = [r for r in tab.model.rows if r.service == "payments/ledger" and r.status == "503" and r.until]
    failed = sum(round(r.rate * 720) for r in rows)
    for table in ("Instances", "Callers", "By version", "By route"):
        assert abs(sum(int(n.replace(",", "")) for n in column(tab, table, "Failed")) - failed) <= 3, table
    assert tab.count(".card:has(.numeric, .chart):not(:has(.period))") == 0
    assert tab.count(".chart .revision:has-text('r41')") == 3
    assert re.search(r"\d\d:(00|15|30|45)", tab.evaluate("document.querySelector('.chart > svg > text').textContent"))
    inspect(tab, "large service")
    tab.follow("payments-ledger-1", "[aria-label=Instances]")
    tab.sees("only the calls of instance payments-ledger-1")
    assert column(tab, "By status and cause", "Status") == ["200"]

    tab.show(LEDGER)
    tab.drag(".chart", [0.26, 0.5], [0.49, 0.5])
    tab.wait(".view[data-state=ready] [aria-label='Fixed range']")
    assert f"from={tab.model.now - 2700}&to={tab.model.now - 1800}" in tab.evaluate("location.hash")
    assert column(tab, "By status and cause", "Status") == ["200"]
    tab.choose("[aria-label='Time range']", "15m")
    tab.sees("503", "[aria-label='By status and cause']")


def test_the_map_zooms_pans_and_focuses(tab):
    def box():
        return tab.evaluate("document.querySelector('.map').getAttribute('viewBox').split(' ').map(Number)")

    tab.show("#/map?show=all")
    assert tab.count(".node") > 190
    whole = box()
    tab.press_button("Zoom in")
    near = box()
    assert near[2] < 0.8 * whole[2]
    tab.drag(".canvas", [0.6, 0.5], [0.4, 0.5])
    assert box()[0] > near[0] and box()[2] == pytest.approx(near[2], 0.01)
    assert tab.count(".panel") == 0
    tab.press("0")
    assert box() == whole
    tab.click(".node[aria-label^='ledger.payments']")
    tab.wait(".panel .chart")
    tab.follow("Focus")
    tab.sees("ledger with its callers")
    assert tab.count(".label.failing") == 3 and tab.count(".node") < 15


def test_a_hundred_healthy_services_are_readable_on_the_first_screen(laptop):
    with opened(laptop, 15082, Shop(["default"])) as tab:
        tab.show("#/map")
        assert in_view(tab, ".node") == 100 and tab.count("path.edge") > 150 and tab.evaluate(CROSSINGS) == 0
        assert tab.evaluate("document.querySelector('.map').getScreenCTM().a") > 0.8  # names of 10 pixels
        tab.click(".node[aria-label^='api-3']")
        tab.wait(".node.remote")
        inspect(tab, "hundred services selected")
        tab.press_button("Zones")
        tab.wait(".node.zone[aria-label='eu/a, 100 instances']")
        assert tab.count(".node") == 3 and tab.count(".label") == 6


def test_victims_fold_under_their_cause_and_namespaces_expand(laptop):
    with opened(laptop, 15083, Shop(NAMESPACES[:6], is_broken=True)) as tab:
        tab.show("#/map")
        assert tab.count(".finding") == 1 and tab.text(".finding .cause").startswith("store-0.edge: ")
        assert tab.count(".node.failed") == 1 and tab.count(".node.victim") > 2
        assert column(tab, "Failing calls", "Call")[0].endswith("store-0.edge")
        inspect(tab, "cascade")
        tab.click(".finding summary")
        tab.click(".finding .related a")
        tab.sees("Caused by store-0.edge", ".finding")
        tab.show("#/map?show=namespaces")
        assert tab.count(".node") == tab.count(".node.namespace") == 6
        tab.click(".node[aria-label^='search']")
        tab.press_button("Expand")
        tab.click(".node[aria-label^='api-3.search']")
        assert tab.count(".node.namespace") == 5 and tab.evaluate(CROSSINGS) == 0
        tab.press_button("Collapse search")
        tab.wait(".node.namespace[aria-label^='search']")


def test_a_database_is_never_green_and_is_compared_with_the_hour_before(laptop):
    model = Shop(["default"])
    (caller, *_) = sorted({r.caller for r in model.rows if r.service == "default/store-1"})
    model.broken = [caller]
    with opened(laptop, 15084, model) as tab:
        tab.show("#/services/default/store-1")
        tab.sees("connects", "[aria-label=Callers]")
        assert tab.count("[aria-label=Callers] .good") == 0
        assert column(tab, "TCP connections", "Mean duration")[0] == "3 ms"
        for text in ("before: 200 ms", "98 B", "before: 4.0 kB"):
            tab.sees(text, "[aria-label='TCP connections']")


def test_services_sort_and_filter(tab):
    tab.show("#/services")
    assert column(tab, "Services", "Name")[0] == "ledger.payments"
    for is_descending in (True, False):
        tab.press_button("Calls")
        calls = [int(n.replace(",", "")) for n in column(tab, "Services", "Calls")]
        assert len(calls) == 100 and calls == sorted(calls, reverse=is_descending)
    tab.press_button("Show more")
    assert len(column(tab, "Services", "Name")) == 200
    tab.choose("[aria-label=Namespace]", "payments")
    tab.press_button("Need attention (2)")
    assert sorted(column(tab, "Services", "Name")) == ["ledger.payments", "quotes.payments"]


@pytest.mark.parametrize("theme", ["dark", pytest.param("light", marks=pytest.mark.takes_long)])
def test_a_phone_shows_the_cause_and_every_number_without_scrolling_sideways(tab, theme):
    tab.theme(theme)
    tab.resize(390, 844)
    for address in (LEDGER, "#/map"):
        tab.show(address)
        assert in_view(tab, ".cause") > 0
        assert tab.evaluate("[...document.querySelectorAll('.scrolls')].every((e) => e.scrollWidth <= e.clientWidth)")
        inspect(tab, f"phone {theme} {address}")
        assert tab.count("td a[href^='#/requests?'] >> visible=true") > 0
    tab.theme("light")
    tab.resize(1440, 900)


@pytest.mark.takes_long
def test_a_thousand_services_open_by_namespace_with_search_and_focus(laptop):
    with opened(laptop, 15081, Model(more_namespaces=40)) as tab:
        assert tab.count(".label.failing") == 10
        tab.press_button("Namespaces")
        tab.sees("1,000 services, by namespace")
        assert tab.count(".node.namespace") == 50
        tab.wait(".node.bad[aria-label^='payments']")
        inspect(tab, "thousand namespaces")
        tab.press_button("All services")
        tab.sees("too many for one picture")
        tab.choose("[aria-label=Namespace]", "team-7")
        tab.wait(".node[aria-label^='cart.team-7']")
        tab.fill("input[type=search]", "ledger.pay")
        tab.click(".chip:has-text('ledger.payments')")
        tab.sees("ledger with its callers")
        assert tab.count(".label.failing") == 3 and tab.count(".node") < 15
