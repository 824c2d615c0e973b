"""Sites and callers as resources of the server's API, and the examples of docs/reference/http-api.md."""

import concurrent.futures
import json
import os
import pathlib
import re
import signal

import pytest
from conftest import APP
from mesh import UnixHTTP, wait_until
from sites import DIRECTORY, Sites, must, self_signed

MANUAL = pathlib.Path(__file__).parents[3] / "docs/reference/http-api.md"
SITE, OWN = "/v1/sites/www.example.com", {"to": "web", "credential": "www"}
CALLERS = "/v1/services/default/api/callers"


@pytest.fixture(scope="module")
def mesh():
    with Sites() as m:
        m.host("web").app("web", 8080, APP, NAME="web").service("web", 8080, protocol="http").join()
        api = m.host("api").app("api", 8080, APP, NAME="api").service("api", 8080, protocol="http")
        api.service("down", 8081, protocol="http").service("cart", 8082, protocol="http", namespace="shop").join()
        self_signed(m.control, "www", "www.example.com", "example.com", "other.example.com")
        must(m.control.weft("credential", "create", "www", "--cert", "www.pem", "--key", "www.key"))
        must(m.control.weft("credential", "password", "staff", "--user", "ann", text="for tests alone\n"))
        m.wait_service(m["web"], "http://api:8080/")
        yield m


@pytest.fixture
def m(mesh):
    yield mesh
    for site in mesh.api("GET", "/v1/sites")[1]["items"]:
        good(mesh, "DELETE", f"/v1/sites/{site['hosts'][0]}")
    for policy in mesh.api("GET", "/v1/authorizationpolicies")[1]["items"]:
        mesh.delete("authorizationpolicies", policy["metadata"]["name"], policy["metadata"]["namespace"])


def good(m, *request):
    status, response = m.api(*request)
    assert status == 200, response
    return response


def visit(m, name="www.example.com", path="/", *flags):
    return m.status(f"https://{name}{path}", "-k", "--connect-to", f"::{m.edge.ip4}:", *flags)


def changes(response):
    return {r["result"] for r in response["results"]} - {"unchanged"}


def bearer(m, name, *flags):
    made = json.loads(must(m.control.weft("operator", "create", name, *flags, "-o", "json")))
    return {"authorization": f"Bearer {made['token']}"}


def examples(heading):
    section = MANUAL.read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    return "\n".join(line[4:] for line in section.splitlines() if line.startswith("    "))


def test_the_examples_of_the_manual_work(m):
    script = examples("Sites and callers").replace("/run/weft-server/api.sock", str(m.control.socket))
    said = [json.loads(line) for line in must(m.control.run("sh", "-ec", script)).splitlines()]
    assert [sorted(changes(r)) for r in said if "results" in r] == [
        [result] for result in "created created changed deleted created changed changed".split()
    ]
    assert said[3]["settings"] == {
        **OWN,
        "hosts": ["www.example.com", "example.com"],
        "path": ["/api=api"],
        "hsts": True,
    }
    script = examples("Deploys").replace("/run/weft/agent.sock", str(m["web"].agent_socket))
    said = must(m["web"].run("sh", "-ec", script.replace("systemctl restart web", "true"))).splitlines()
    assert [json.loads(line)["phase"] for line in said] == ["running", "ended"]


def test_the_life_of_a_site_with_acme(m):
    m.point("acme.test", m.edge.ip4)
    site, before = "/v1/sites/acme.test", m.revision()
    body = {"to": "web", "acmeDirectory": DIRECTORY, "acmeCa": (m.authority.dir / "tls.pem").read_text()}
    dry = good(m, "PUT", f"{site}?dryRun", body)
    assert dry["dryRun"] and all(r["diff"] for r in dry["results"]) and m.revision() == before
    assert m.api("GET", site)[0] == 404
    made = good(m, "PUT", f"{site}?wait=2m&message=launch", body)
    assert m.status("https://acme.test/") == 200  # at once, and with a trusted certificate
    assert made["site"]["certificate"]["state"] == "valid" and "is served by edge" in made["notes"][-1]
    assert good(m, "GET", "/v1/revisions?limit=1")["items"][0]["message"] == "launch"
    for again in body, good(m, "GET", site)["settings"], None:
        assert changes(good(m, "PUT", site, again)) == set() and m.revision() == before + 1
    assert changes(good(m, "DELETE", f"{site}?dryRun")) == {"deleted"} and m.revision() == before + 1
    good(m, "DELETE", f"{site}?wait=1m")
    assert m.status("https://acme.test/") == 0 and m.api("DELETE", site)[0] == 404


def test_what_is_kept_is_named_with_the_flag_that_removes_it(m):
    first = {
        "hosts": ["example.com"],
        "password": "staff",
        "path": ["/api/=api"],
        "header": ["X-Key: 4711"],
        "hsts": True,
    }
    good(m, "PUT", SITE, OWN | first)
    removals = ["--no-host example.com", "--no-path /api", "--no-password", "--no-header x-key", "--no-hsts"]
    notes = good(m, "PUT", SITE, OWN)["notes"]
    assert sorted(re.search("; (--.*) removes it", note)[1] for note in notes) == sorted(removals)
    done = m.control.weft("publish", "www.example.com", "--to", "web", "--credential", "www")
    assert re.findall("weft: note: (.*)", done.stderr) == notes and "4711" not in done.stderr
    assert visit(m) == 401 and good(m, "PUT", SITE, OWN | first)["notes"] == []
    assert good(m, "PUT", SITE, {"hsts": False})["notes"] == [] and "hsts" not in good(m, "GET", SITE)["settings"]
    must(m.control.weft("publish", "www.example.com", *" ".join(removals).split()))
    assert visit(m) == 200 and good(m, "GET", SITE)["settings"] == {**OWN, "hosts": ["www.example.com"]}


def test_every_flag_that_describes_a_site_is_a_member(m):
    flags = set(re.findall(r"^ +(?:-., )?--([a-z-]+)", must(m.control.weft("publish", "--help")), re.M))
    members = m.api("PUT", SITE, {"mistyped": 1})[1]["detail"].split("this request has ")[1].split(", ")
    others = {"remove", "dry-run", "message", "timeout", "output", "socket", "context", "help"}
    assert {re.sub("[A-Z]", r"-\g<0>", name).lower() for name in members} == flags - others | {"hosts"}


@pytest.mark.parametrize(
    "body,flags,status",
    [
        ({}, "--hsts", 422),
        ({"to": "wbe"}, "--to wbe", 404),
        ({"to": "web", "credential": "none"}, "--to web --credential none", 404),
        (OWN | {"rateLimit": "fast"}, "--to web --credential www --rate-limit fast", 422),
        (OWN | {"allow": ["10.0.0.0/8"], "noAllow": True}, "--to web --allow 10.0.0.0/8 --no-allow", 422),
        (OWN | {"hosts": ["a.test"]}, "a.test --to web --credential www", 422),
    ],
)
def test_a_refusal_is_that_of_the_command(m, body, flags, status):
    before = m.revision()
    got, problem = m.api("PUT", SITE, body)
    assert (got, m.revision()) == (status, before) and "results" not in problem
    assert m.control.weft("publish", "www.example.com", *flags.split()).stderr == f"weft: {problem['detail']}\n"


def test_bad_input_changes_nothing(m):
    before = m.revision()
    for query in "?wait=soon", "?wait=11m", "?wait=1s&dryRun", "?dryRun=perhaps", "?dry":
        assert m.api("PUT", SITE + query, OWN)[0] == 400, query
    for condition in {"If-Match": '"1"'}, {"If-None-Match": "*"}:
        assert m.api("PUT", SITE, OWN, headers=condition)[0] == 400
    many = [f"x-{i}: 1" for i in range(2000)]
    for more in {"allow": []}, {"allow": [1]}, {"allow": "10.0.0.0/8"}, {"password": ""}, {"password": None}:
        assert m.api("PUT", SITE, OWN | more)[0] == 422, more
    for more in {"to": "web\0x"}, {"header": many}, {"hosts": many}, {"renew": True}:
        assert m.api("PUT", SITE, OWN | more)[0] == 422, more
    status, problem = m.api("PUT", SITE, {"to": "web", "acmeCa": str(m.control.dir / "www.pem")})
    assert status == 422 and "must be certificates in PEM" in problem["detail"]  # no file is read
    assert m.api("PUT", SITE, "[")[0] == m.api("PUT", "/v1/sites/10.0.0.1", OWN)[0] == 422
    assert m.api("PUT", "/v1/sites/a%2Fb.test", OWN)[0] == 404 and m.revision() == before


def test_a_site_takes_a_thousand_addresses(m):
    blocks = [f"198.18.{n // 4}.{n % 4 * 64}/26" for n in range(999)] + [m.outside.ip4]
    good(m, "PUT", f"{SITE}?wait=2m", OWN | {"allow": blocks})
    site, before = good(m, "GET", SITE), m.revision()
    assert site["settings"]["allow"] == blocks and visit(m) == 200
    good(m, "PUT", SITE, site["settings"])
    must(m.control.weft(*site["command"].split()[1:]))
    assert m.revision() == before
    assert len(good(m, "PUT", f"{SITE}?wait=2m", {"allow": blocks[:1]})["warnings"]) < 5 and visit(m) == 403


def test_a_site_is_found_without_the_others(m):
    def named(query):
        return [site["hosts"][0] for site in good(m, "GET", f"/v1/sites?named={query}")["items"]]

    def names(path):
        return [item.get("metadata", item)["name"] for item in good(m, "GET", path)["items"]]

    self_signed(m.control, "any", "*.example.com")
    must(m.control.weft("credential", "create", "any", "--cert", "any.pem", "--key", "any.key"))
    good(m, "PUT", SITE, OWN | {"hosts": ["example.com"], "password": "staff"})
    good(m, "PUT", "/v1/sites/*.example.com", {"to": "api", "credential": "any"})
    assert named("example.com") == named("www-example-com,a.test") == ["www.example.com"] and named("a.test") == []
    assert named("a.example.com&overlapping") == ["*.example.com"] and len(named("example.com&overlapping")) == 2
    assert m.api("PUT", "/v1/sites/*.example.com", {"password": "staff"})[0] == 409
    assert names("/v1/all?site=www.example.com") == ["www-example-com-password", *["www-example-com"] * 2]
    assert names("/v1/credentials?name=www") == names("/v1/credentials/status?namespace=default&name=www") == ["www"]
    assert names("/v1/services?name=cart") == ["cart"]


def test_a_change_that_breaks_a_site_is_undone(m):
    good(m, "PUT", f"{SITE}?wait=2m", OWN)
    status, problem = m.api("PUT", f"{SITE}?wait=2m", {"to": "down"})
    assert status == 424 and problem["undoneBy"] == problem["revision"] + 1 == m.revision()
    assert "are stored, but" in problem["detail"] and "site" not in problem and visit(m) == 200


def test_concurrent_changes_are_all_kept(m):
    def put(i):
        good(m, "PUT", SITE, OWN | {"header": [f"x-{i}: {i}"]})
        good(m, "PUT", f"{CALLERS}/10.1.0.{i}?wait=2m", {"force": True})

    with concurrent.futures.ThreadPoolExecutor(12) as pool:
        list(pool.map(put, range(12)))
    assert sorted(good(m, "GET", SITE)["settings"]["header"]) == sorted(f"x-{i}: {i}" for i in range(12))
    policy = good(m, "GET", "/v1/namespaces/default/authorizationpolicies/api")
    assert len(policy["spec"]["rules"][0]["from"][0]["source"]["ipBlocks"]) == 12


def test_waits_are_limited_and_end_with_their_clients(m):
    m.edge.agent.stop()
    status, problem = m.api("PUT", f"{SITE}?wait=300ms", OWN)
    assert status == 504 and changes(problem) == {"created"} and "no host of its gateway" in problem["detail"]
    clients = [UnixHTTP(m.control.socket) for _ in range(33)]
    for client in clients:
        client.request("PUT", f"{SITE}?wait=10m")
    wait_until("the limit is reached", lambda: m.api("PUT", f"{SITE}?wait=1ms")[0] == 503)
    assert len(good(m, "GET", "/v1/sites")["items"]) == 1  # the loop serves meanwhile
    for client in clients:
        client.close()
    wait_until("their places are free", lambda: m.api("GET", SITE)[0] == 200)
    m.edge.start_agent()
    good(m, "PUT", f"{SITE}?wait=2m")


def test_a_caller_is_allowed_and_removed(m):
    web, url, stranger = m["web"], "http://api:8080/", "spiffe:%2F%2Fpartner.test%2Fns%2Fa%2Fsa%2Fb"
    assert web.http(url).status == 200
    wait_until("its call is known", lambda: "sa/web" in json.dumps(good(m, "GET", "/v1/callers")))
    status, problem = m.api("PUT", f"{CALLERS}/{stranger}")
    assert status == 409 and "this would refuse default/web, which has called it" in problem["notes"]
    said = m.control.weft("allow", stranger.replace("%2F", "/"), "api").stderr
    assert said == "".join(f"weft: {line}\n" for line in [*problem["notes"], problem["detail"]])
    assert changes(good(m, "PUT", f"{CALLERS}/{stranger}?wait=1m", {"force": True})) == {"created"}
    assert web.http(url).status == 403
    assert good(m, "PUT", f"{CALLERS}/web?dryRun")["dryRun"] and web.http(url).status == 403
    revision = good(m, "PUT", f"{CALLERS}/default%2Fweb?wait=1m")["revision"]
    assert web.http(url).status == 200
    assert good(m, "PUT", f"{CALLERS}/web")["results"] == [] and m.revision() == revision
    assert m.api("DELETE", f"{CALLERS}/web?expectRevision={revision - 1}")[0] == 412
    assert "its open connections are closed" in good(m, "DELETE", f"{CALLERS}/web?wait=1m")["warnings"][0]
    assert web.http(url).status == 403 and good(m, "DELETE", f"{CALLERS}/web")["results"] == []
    assert m.api("PUT", f"{CALLERS}/nobody")[0] == m.api("PUT", "/v1/services/default/none/callers/web")[0] == 404
    assert m.api("DELETE", "/v1/services/default/web/callers/api")[0] == 424  # it has no policy


def test_a_removal_says_whether_the_caller_is_still_served(m):
    def remove(caller, who=None):
        status, response = m.api("DELETE", f"{CALLERS}/{caller.replace('/', '%2F')}", None, who)
        return status, [line for line in [response.get("detail", ""), *response["warnings"]] if "still" in line]

    def widen(rule):
        spec = {"rules": [{"from": [{"source": {"namespaces": ["default"]}}], **rule}]}
        kind = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy"}
        m.apply(json.dumps({**kind, "metadata": {"name": "team"}, "spec": spec}))

    identity = good(m, "GET", "/v1/services/default/web")["instances"][0]["identity"]
    editor = bearer(m, "reads-own", "--role", "edit", "--namespace", "default", "--read-own")
    good(m, "PUT", f"{CALLERS}/web", {"force": True})
    assert remove("web") == remove(identity) == (200, [])
    widen({})
    for caller in "web", identity:
        status, lines = remove(caller)
        assert status == 424 and "is still allowed by AuthorizationPolicy default/team" in lines[0]
    assert remove("192.0.2.1") == remove("*") == (200, [])
    assert remove("web", editor)[0] == 424
    widen({"to": [{"operation": {"paths": ["/admin"]}}]})
    status, lines = remove("web")
    assert status == 424 and "default/team, at least for some calls" in lines[0]


def test_a_repeated_removal_waits_for_the_host_that_lacks_it(m):
    good(m, "PUT", f"{CALLERS}/web?wait=1m", {"force": True})
    os.kill(m["api"].agent.pid, signal.SIGSTOP)
    try:
        assert [m.api("DELETE", f"{CALLERS}/web?wait=300ms")[0] for _ in range(2)] == [504, 504]
    finally:
        os.kill(m["api"].agent.pid, signal.SIGCONT)
    assert good(m, "DELETE", f"{CALLERS}/web?wait=1m")["results"] == []
    assert m["web"].http("http://api:8080/").status == 403


def test_a_client_may_do_what_it_may_do_with_the_documents(m):
    viewer = bearer(m, "vera", "--role", "view")
    own, other = (bearer(m, f"of-{ns}", "--role", "edit", "--namespace", ns) for ns in ("default", "shop"))
    good(m, "PUT", SITE, OWN | {"password": "staff"})
    before, said = m.revision(), [good(m, "GET", SITE, None, viewer), good(m, "GET", SITE)]
    for who in viewer, other:
        assert m.api("PUT", SITE, {"noPassword": True}, who)[0] == 403
        assert m.api("PUT", f"{CALLERS}/web", {"force": True}, who)[0] == 403
        assert m.api("DELETE", SITE, None, who)[0] == 403
    assert m.api("GET", SITE, None, {"authorization": "Bearer weft-none"})[0] == 401 and m.revision() == before
    said.append(good(m, "PUT", "/v1/services/shop/cart/callers/default%2Fweb", {"force": True}, other))
    assert "of-shop" in good(m, "GET", "/v1/revisions?limit=1")["items"][0]["who"]
    documents = must(m.control.weft("publish", "www.example.com", "--hsts", "--dry-run", "-o", "yaml"))
    status, problem = m.api("PUT", SITE, {"hsts": True}, own)
    assert status == m.api("POST", "/v1/apply", documents, own)[0] == 403 and "WEFT1701" in problem["detail"]
    said += [good(m, "PUT", f"{SITE}?dryRun", {"noPassword": True}), good(m, "DELETE", SITE, None, own)]
    text = json.dumps([said, good(m, "GET", "/v1/audit")])
    assert not re.search(r"PRIVATE KEY|\$2[aby]\$|for tests alone", text) and own["authorization"][7:] not in text
