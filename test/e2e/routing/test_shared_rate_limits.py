"""Rate limits for a whole service, and for each value of a claim. Buckets take an hour to fill."""

import json

import pytest
from conftest import APP
from fixtures.documents import rate_limit
from jwt import Issuer
from mesh import Mesh, wait_until

WEB = "http://web:8080/"


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("small").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        mesh.host("large").service("web", 8080, protocol="http", weight=3).app("web", 8080, APP).join()
        mesh.wait_service(mesh.host("shop").join(), WEB)
        yield mesh


def share(m, host):
    """The burst that the host's own agent allows."""
    return int(m["shop"].http(f"http://{m[host].ip4}:8080/").headers["ratelimit-limit"])


def test_instances_divide_a_limit_by_their_weights(m, clean):
    m.apply(rate_limit(["{name: all, requests: 20, interval: 1h, scope: service}"], "web", "web"))
    assert [a.status for a in m["shop"].many(WEB, 200)].count(200) == 20
    assert (share(m, "small"), share(m, "large")) == (5, 15)
    assert m.control.weft("host", "drain", "large").returncode == 0
    wait_until("the other instance has the whole limit", lambda: share(m, "small") == 20)
    assert m.control.weft("host", "undrain", "large").returncode == 0
    wait_until("they divide it again", lambda: share(m, "small") == 5)


@pytest.mark.parametrize("requests", [6, 10])
def test_the_shares_add_up_to_the_limit(m, clean, requests):
    m.apply(rate_limit([f"{{name: all, requests: {requests}, interval: 1h, scope: service}}"], "web", "web"))
    assert share(m, "small") + share(m, "large") == requests


def test_a_limit_for_a_path_takes_all_its_spellings_and_no_other_path(m, clean):
    def status(path):
        return m["shop"].http(f"http://{m['small'].ip4}:8080{path}").status

    m.apply(rate_limit(["{name: pay, requests: 1, interval: 1h, pathPrefix: /api/pay}"], "web", "web"))
    assert status("/api/pay") == 200
    for path in ("/api/pay/1?a", "/api//pay", "/api/%70ay", "/api%2Fpay", "/api;a/pay", "/API/Pay", "/a/../api/pay"):
        assert status(path) == 429, path
    assert [status(path) for path in ("/", "/api/list", "/?/api/pay")] == [200] * 3
    for wrong in ("api", "/api/*"):
        done = m.apply_raw(rate_limit([f"{{name: pay, requests: 1, pathPrefix: {wrong}}}"], "web", "web"))
        assert done.returncode == 4 and "must begin with '/'" in done.stderr


def test_a_shared_limit_takes_no_key(m):
    done = m.apply_raw(rate_limit(["{name: all, requests: 2, scope: service, key: {principal: true}}"], "web", "web"))
    assert done.returncode == 4 and "do not spread evenly" in done.stderr


def test_a_limit_that_cannot_work_as_written_gets_a_warning(m, clean):
    m.host("edge").service("edge", None, kind="gateway", label_app="edge").join()
    limit = rate_limit(["{name: all, requests: 2, scope: service}"], "edge", "edge")
    wait_until("the gateway is known", lambda: "gateways do not share a limit" in m.apply_raw(limit).stderr)
    limit = rate_limit(["{name: each, requests: 2, key: {claim: sub}}"], "web", "web")
    assert "share one bucket" in m.apply_raw(limit).stderr


def test_each_value_of_a_claim_has_a_bucket(m, clean):
    issuer = Issuer(m["shop"].dir, "https://issuer.test")
    spec = {
        "selector": {"matchLabels": {"app": "web"}},
        "jwtRules": [{"issuer": issuer.name, "jwks": json.dumps(issuer.jwks)}],
    }
    tokens = {
        "apiVersion": "security.istio.io/v1",
        "kind": "RequestAuthentication",
        "metadata": {"name": "web"},
        "spec": spec,
    }
    limit = rate_limit(["{name: each, requests: 2, interval: 1h, key: {claim: org.id}}"], "web", "web")
    m.apply(f"{limit}---\n{json.dumps(tokens)}\n")

    def ask(**claims):
        headers = {"authorization": f"Bearer {issuer.token(**claims)}"}
        return m["shop"].http(f"http://{m['small'].ip4}:8080/", headers=headers).status

    assert [ask(sub=user, org={"id": 1}) for user in "abc"] == [200, 200, 429]
    assert ask(sub="a", org={"id": 2}) == 200


def test_the_same_subject_of_two_issuers_has_two_buckets(m, clean):
    issuers = [Issuer(m[host].dir, f"https://{host}.test") for host in ("shop", "small")]
    rules = [{"issuer": x.name, "jwks": json.dumps(x.jwks)} for x in issuers]
    head = {"apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication", "metadata": {"name": "web"}}
    tokens = {**head, "spec": {"selector": {"matchLabels": {"app": "web"}}, "jwtRules": rules}}
    limit = rate_limit(["{name: subject, requests: 1, interval: 1h, key: {claim: sub}}"], "web", "web")
    m.apply(f"{limit}---\n{json.dumps(tokens)}\n")
    headers = [{"authorization": f"Bearer {x.token(sub='ann')}"} for x in issuers * 2]
    assert [m["shop"].http(f"http://{m['small'].ip4}:8080/", headers=h).status for h in headers] == [200, 200, 429, 429]
