"""The console in Chromium over time: sessions that end, servers that go, and days that pass."""

import contextlib
import re
import time

import pytest
from browser import Browser, Console
from clocks import Clock
from conftest import APP
from fixtures.api import credential
from fixtures.console import inspect, signed_in
from mesh import Mesh, wait_until
from npm import browser_modules  # noqa: F401
from servers import Servers

URL = "http://web:8080/"
EDGE = "[aria-label^='shop calls web']"
DRAFT = "apiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {name: draft}\nspec: {}\n"


def add_hosts(m, env=None):
    """A jump of the clock would look like a worker that is late, so the hosts shed no load."""
    for name in ("web", "shop"):
        host = m.host(name).settings(shed_load="off").service(name, 8080, protocol="http").app(name, 8080, APP)
        host.env.update(env or {})
        host.join()
    m.wait_service(m["shop"], URL)


def open_dialog(tab):
    tab.show("#/editor")
    tab.fill("textarea", DRAFT)
    tab.press_button("Preview")
    tab.press_button("Apply…")


@pytest.fixture(scope="module")
def m(browser_modules):  # noqa: F811
    with Mesh() as mesh:
        mesh.clock = Clock(mesh.dir)
        mesh.host("control").env.update(mesh.clock.env)
        mesh.server()
        add_hosts(mesh, mesh.clock.env)
        mesh.browser = Browser(mesh.host("laptop"), browser_modules)
        with contextlib.closing(mesh.browser):
            yield mesh


def direct_link(m, token):
    done = m["laptop"].weft("console", "--direct", env={"WEFT_TOKEN": token})
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def test_a_direct_session_of_a_team_ends_with_its_server_and_resumes_at_its_view(m):
    token = credential(m, "tablet", "view", namespaces=["default"])
    tab = m.browser.tab(ignoreHTTPSErrors=True).sign_in(direct_link(m, token))  # test_console_api.py verifies it
    tab.wait(EDGE)
    tab.show("#/hosts/web")
    m.server_process.stop()
    tab.sees("The server does not answer", ".view[data-state=stale]")
    m.start_server()
    tab.sees("The session has ended", "#entry")
    assert tab.text("#entry pre") == "weft console --direct"
    tab.sign_in(direct_link(m, token)).sees("default/web", "main")
    assert tab.evaluate("location.hash") == "#/hosts/web" and tab.errors() == []
    tab.close()


def test_a_session_that_ends_in_a_dialog_changes_nothing_and_keeps_the_draft(m):
    before = m.revision()
    with signed_in(m, "erin") as tab:
        open_dialog(tab)
        m.api("DELETE", "/v1/operators/erin")
        tab.press_button("Apply", "dialog")
        tab.sees("was revoked", "#entry")
        assert m.revision() == before and tab.count("dialog") == 0
        assert tab.count("#entry:focus") == 1
        tab.console.stop()
        port = tab.console.origin.rpartition(":")[2]
        tab.console = Console(m["laptop"], "--port", port, env={"WEFT_TOKEN": credential(m, "erin", ttl="5m")})
        tab.sign_in(tab.console.link)
        assert tab.evaluate("document.querySelector('textarea').value") == DRAFT
        tab.show("#/map")
        m.clock.advance(5 * 60000)
        tab.sees("expired", "#entry")  # while nobody touches the page
        assert tab.count("nav") == 0


@pytest.mark.takes_long
def test_the_console_goes_on_when_the_writer_of_three_servers_is_lost(browser_modules):  # noqa: F811
    with Mesh() as m:
        servers = Servers(m)
        add_hosts(m)
        m.browser = Browser(m.host("laptop"), browser_modules)
        lost, (kept, _) = servers.writer(), servers.followers()
        servers.pin(m["web"], lost)
        lost.use()  # a token begins with the server that made it
        console = Console(m["laptop"], env={"WEFT_TOKEN": credential(m, "oncall")})
        tab = m.browser.tab().sign_in(console.link)
        tab.show("#/servers")
        assert tab.text("tr:has-text('answers this page') strong") == lost.name
        open_dialog(tab)
        lost.kill()
        kept.use()
        servers.writer()
        m.apply(DRAFT.replace("draft}", "first, namespace: other}"), sync=False)
        tab.press_button("Apply", "dialog")
        tab.sees("This is the new preview", "dialog")
        tab.press_button("Apply", "dialog")
        tab.sees("apply by oncall")
        tab.show("#/servers")
        tab.sees(f"{lost.name} is down")
        assert tab.count("td:text-is('writer')") == 1 and tab.count("tbody .good") == 2
        tab.show("#/hosts/web")
        tab.wait("h1 .good")
        assert lost.name not in tab.text(".facts")
        m.wait_service(m["shop"], URL)
        tab.show("#/map")
        tab.wait(EDGE)
        lost.start()
        tab.show("#/servers")
        wait_until("all are up", lambda: tab.count("tbody .good") == 3)
        assert tab.errors() == []
        m.browser.close()


@pytest.mark.takes_long
def test_six_days_of_history_have_their_dates_and_their_incident(browser_modules):  # noqa: F811
    with Mesh() as m:
        clock = Clock(m.dir)
        clock.set_wall(hours=-6 * 24)
        m.host("control").env.update(clock.env)
        m.server()
        add_hosts(m, clock.env)

        def counted(status):
            return sum(row["calls"] for row in m.api("GET", f"/v1/traffic/counts?last=1m&status={status}")[1]["rows"])

        for day in range(6):
            m["shop"].many(URL, 50)
            wait_until("the calls are counted", lambda: counted(200) >= 50)
            if day == 2:
                failed_at = time.time() + clock.wall_ms / 1000
                m["shop"].many(f"{URL}status/500", 40)
                wait_until("an incident", lambda: counted(500) == 40 and m.api("GET", "/v1/status")[1]["traffic"])
            clock.pass_time(24)
            m.wait_service(m["shop"], URL, 90)

        m.browser = Browser(m.host("laptop"), browser_modules)
        console = Console(m["laptop"], "--socket", m.control.socket)
        tab = m.browser.tab(timezoneId="America/Los_Angeles").sign_in(console.link)
        tab.show("#/services/default/web?last=8d")
        assert int(tab.text(".figure-value")) >= 340 and "nothing earlier was recorded" in tab.text("main")
        ticks = tab.evaluate(
            "[...document.querySelector('.chart').querySelectorAll('svg > text')].map((t) => t.textContent)"
        )
        assert len(set(ticks)) == len(ticks) >= 3 and all(re.fullmatch(r"\d+ \w+", tick) for tick in ticks), ticks
        inspect(tab, "six days")
        assert tab.text(".finding.ended .when").startswith(time.strftime("%-d %b", time.gmtime(failed_at)))
        tab.click(".finding.ended .cause")
        tab.wait(".view[data-state=ready] [aria-label='Fixed range']")
        assert tab.count("h1 .badge") == tab.count("h1 .bad") == 1
        assert tab.text("[aria-label='By status and cause'] tbody tr").split()[0] == "500"
        tab.show("#/services/default/web?last=24h")
        assert tab.count("main .bad.badge") == 0 and tab.errors() == []
        m.browser.close()
