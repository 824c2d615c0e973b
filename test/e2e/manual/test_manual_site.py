"""The site of make docs, opened from its files in a host without a network."""

import os
import re
import subprocess

import pytest
from browser import Browser
from mesh import ROOT, Mesh
from npm import browser_modules  # noqa: F401 (a fixture)

SITE = ROOT / "build/site"
# What people type, and the page that the search must put first.
SEARCHES = {
    "getting started": "guides/first-mesh",
    "production": "guides/production",
    "circuit breaking": "guides/routing",
    "rate limiting": "guides/routing",
    "fault injection": "guides/routing",
    "mirror traffic": "guides/routing",
    "CORS": "guides/routing",
    "rewrite a path": "guides/routing",
    "traffic split": "guides/canary",
    "high availability": "guides/servers",
    "HA": "guides/servers",
    "distributed tracing": "guides/tracing",
    "zero downtime": "guides/deploy",
    "downgrade": "guides/upgrade",
    "blue green": "guides/deploy",
    "disaster recovery": "guides/backup",
    "SSO": "guides/sign-on",
    "GitOps": "guides/git",
    "mTLS": "guides/strict-mtls",
    "outlier detection": "guides/balancing",
    "sticky sessions": "guides/balancing",
    "health checks": "guides/health",
    "how do I set a timeout": "guides/retries",
    "ingress": "guides/gateway",
    "Let's Encrypt": "guides/acme",
    "rotate certificates": "guides/certificates",
    "multi-tenancy": "guides/teams",
    "multiple datacenters": "guides/sites",
    "troubleshoot": "guides/troubleshooting",
    "service discovery": "explanations/names",
    "docker": "guides/containers",
    "grafana dashboards": "monitoring/index",
    "unsupported fields": "reference/index",
    "session affinity": "guides/balancing",
    "basic auth": "reference/publish",
    "PROXY protocol": "guides/gateway",
    "JWT validation": "reference/requestauthentication",
    "graceful shutdown": "guides/drain",
    "performance overhead": "explanations/performance",
    "istio comparison": "istio/differences",
    "external CA": "guides/certificates",
    "load balancing algorithms": "guides/balancing",
    "access log format": "guides/troubleshooting",
    "canary zzz": "guides/canary",  # no section has both words
    "kubern": "guides/kubernetes",
}


@pytest.fixture(scope="module")
def pages():
    make = ["flock", ROOT / "build/deb.lock", "make", "-s", "-C", ROOT, "docs"]
    subprocess.run(make, env={**os.environ, "MAKEFLAGS": ""}, check=True)
    return {page: page.read_text() for page in SITE.rglob("*.html")}


def test_every_link_leads_to_a_file_and_a_heading(pages):
    broken = []
    for page, html in pages.items():
        for target, heading in set(re.findall(r'(?:href|src)="(?!https?:)([^"#]*)#?([^"]*)"', html)):
            to = page.parent / target if target else page
            if not to.is_file() or (heading and f'id="{heading}"' not in pages[to.resolve()]):
                broken.append(f"{page.name}: {target}#{heading}")
    assert broken == []


def test_the_navigation_has_every_page_once(pages):
    navigation = pages[SITE / "index.html"].split('<nav id="pages"')[1].split("</nav>")[0]
    assert sorted(SITE / target for target in re.findall(r'href="(.*?)"', navigation)) == sorted(pages)


def test_the_navigation_keeps_kinds_commands_and_limits_apart(pages):
    groups = pages[SITE / "index.html"].split("<summary>")

    def groups_of(*names):
        return {next(n for n, text in enumerate(groups) if n and f'"reference/{name}.html"' in text) for name in names}

    found = [groups_of("gateway", "sidecar"), groups_of("commands", "commands-ca"), groups_of("limits", "team-limits")]
    assert [len(one) for one in found] == [1, 1, 1] and len(set().union(*found)) == 3


def test_the_search_leads_to_a_guide(pages, browser_modules):  # noqa: F811
    with Mesh() as m:
        browser = Browser(m.host("laptop"), browser_modules)
        tab = browser.tab()
        tab.goto((SITE / "explanations/concepts.html").as_uri())
        tab.fill("input[type=search]", "retry budget")
        tab.follow("Retries and timeouts: The retry budget", "#results")
        tab.wait("h2#the-retry-budget", "visible")
        assert tab.text("[aria-current=page]") == "Retries and timeouts"
        assert tab.errors() == [] and all(url.startswith("file:") for url in tab.requests())
        browser.close()


def test_the_search_finds_features_by_their_usual_names(pages, browser_modules):  # noqa: F811
    with Mesh() as m:
        browser = Browser(m.host("laptop"), browser_modules)
        tab = browser.tab()
        tab.goto((SITE / "index.html").as_uri())
        tab.fill("input[type=search]", "weft")
        tab.wait("#results:has(a)", "visible")
        first = {}
        for words in SEARCHES:
            tab.fill("input[type=search]", words)
            link = tab.evaluate("document.querySelector('#results a')?.getAttribute('href') ?? ''")
            first[words] = link.removeprefix("./").split(".html")[0]
        assert first == SEARCHES
        browser.close()


def test_the_list_of_commands_has_the_anchor_of_each(pages):
    """Releases up to 0.6.0 described all commands on that page, and links to it must keep working."""
    anchors = re.compile(r'id="(weft-[^"]*)"')
    described = [one for page, html in pages.items() if page.match("commands-*") for one in anchors.findall(html)]
    assert "weft-publish" in described
    assert sorted(anchors.findall(pages[SITE / "reference/commands.html"])) == sorted(described)


def test_yaml_is_highlighted(pages):
    assert '<span class="key">kind</span>: VirtualService' in pages[SITE / "guides/canary.html"]
