"""What became of a request, and what is wrong in the mesh: explain REQUEST-ID, tap, top, status."""

import json
import uuid

from conftest import APP
from mesh import Mesh, binary, wait_until

POLICY = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: bank}
spec:
  selector: {matchLabels: {app: bank}}
  rules:
  - to: [{operation: {paths: ["/open*"]}}]
"""


def call(m, url, **more):
    """A request with an id of its own, which is returned."""
    mark = str(uuid.uuid4())
    m["client"].http(url, headers={"x-request-id": mark, **more})
    return mark


def explain(m, mark, code):
    done = m.control.weft("explain", mark, "-o", "json")
    assert done.returncode == code, done.stderr + done.stdout
    return sorted(json.loads(done.stdout)["items"], key=lambda x: x["reporter"], reverse=True)


def test_a_request_is_followed_across_the_mesh(m):
    mark = call(m, "http://bank:8081/status/201?secret=1")
    source, destination = explain(m, mark, 0)
    assert (source["host"], destination["host"]) == ("client", "vault")
    assert source["endpoint"] == f"{m['vault'].ip4}:8081" and source["mutualTls"] and destination["mutualTls"]
    assert {x["path"] for x in (source, destination)} == {"/status/201"} and destination["caller"] == "client"
    assert {x["status"] for x in (source, destination)} == {201}
    reported = m.control.weft("explain", mark).stdout
    assert reported.startswith("result      bank.default: 201 in ") and "secret" not in reported
    assert reported.count("client -> bank.default GET /status/201\n") == 1, reported
    assert f"from client to vault at {source['endpoint']}, mutual TLS\n" in reported


def test_a_request_says_which_policy_decided(m, clean):
    m.apply(POLICY)
    allowed, refused = call(m, "http://bank:8081/open/x"), call(m, "http://bank:8081/closed")
    assert explain(m, allowed, 0)[1]["policy"] == "ns[default]-policy[bank]-rule[0]"
    reported = explain(m, refused, 1)[1]
    assert (
        not reported["allowed"]
        and reported["policy"] == "rbac_access_denied_matched_policy[none]"
        and reported["status"] == 403
    )
    cause, remedy, *rest = m.control.weft("explain", refused).stdout.splitlines()
    assert cause == "cause       bank.default: an AuthorizationPolicy refuses it, says the agent on vault"
    assert remedy.startswith("next        weft explain client bank.default ")
    assert "  policy    refused by rbac_access_denied_matched_policy[none]" in rest
    mark = str(uuid.uuid4())
    assert m.control.http(f"http://{m['vault'].ip4}:8081/closed", headers={"x-request-id": mark}).status == 403
    assert "next        the caller has only an address" in m.control.weft("explain", mark).stdout


def test_a_request_names_the_tries_that_failed(m, clean):
    m.apply(
        """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: bank}
spec: {hosts: [bank], http: [{route: [{destination: {host: bank}}], retries: {attempts: 2, retryOn: 5xx, \
backoff: 5ms}}]}
"""
    )
    source = explain(m, call(m, "http://bank:8081/status/503"), 1)[0]
    at = f"{m['vault'].ip4}:8081: 503"
    assert source["tries"] == 3 and source["failedTries"] == f"{at}, {at}" and source["flags"] == "URX", source


def test_a_request_over_a_limit_names_it_and_says_nothing_of_tls(m, clean):
    m.apply(
        """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: bank}
spec: {host: bank, trafficPolicy: {connectionPool: {http: {http2MaxRequests: 1}}}}
"""
    )
    hanging = m["client"].start("holder", "curl", "-sS", "http://bank:8081/delay/61")
    wait_until("it waits", lambda: "/delay/61" in m.control.weft("tap", "--waiting").stdout)
    reported = m.control.weft("explain", call(m, "http://bank:8081/")).stdout
    hanging.stop()
    cause, remedy = reported.splitlines()[:2]
    assert "http2MaxRequests" in cause and "connectionPool" in remedy and "no mutual TLS" not in reported, reported


def test_a_request_that_hangs_is_known(m):
    mark = str(uuid.uuid4())
    hanging = m["client"].start("hanging", "curl", "-sS", "-H", f"x-request-id: {mark}", "http://bank:8081/delay/60")

    def known():
        done = m.control.weft("explain", mark)
        return "from client to vault" in done.stdout and done

    done = wait_until("both agents know it", known)
    assert done.returncode == 0 and "null" not in done.stdout, done.stdout
    assert done.stdout.startswith("cause       bank.default: the endpoint has not answered yet")
    assert "/delay/60" in m.control.weft("tap", "--waiting").stdout
    hanging.stop()
    wait_until("it has ended", lambda: "/delay/60" not in m.control.weft("tap", "--waiting").stdout)
    assert "the client left" in m.control.weft("explain", mark).stdout


def test_an_unknown_request_is_not_found(m):
    done = m.control.weft("explain", "no-such-id")
    assert done.returncode == 7 and "no agent remembers" in done.stderr
    assert m.control.weft("explain", "no-such-id", "--method", "GET").returncode == 2


def test_tap_shows_requests_as_they_end_and_those_before(m):
    mark = call(m, "http://bank:8081/status/418")
    done = m.control.weft(
        "tap", "--service", "bank", "--status", "4xx", "--path", "/status/418", "--count", "2", "-o", "json"
    )
    rows = [json.loads(line) for line in done.stdout.splitlines()]
    assert done.returncode == 0 and len(rows) == 2 and {r["status"] for r in rows} == {418}, done
    assert {r["host"] for r in rows if r["requestId"] == mark} == {"client", "vault"}

    tap = m.control.start("tap", binary(), "tap", "--last", "0", "--source", "client", "--host", "vault")
    wait_until("it shows what comes", lambda: call(m, "http://bank:8081/live") and "/live" in tap.text())
    line = next(x for x in tap.text().splitlines() if "/live" in x)
    assert " vault in  client -> bank.default GET /live 200 in " in line, line
    assert "web" not in tap.text()
    tap.stop()


def test_tap_ends_with_its_reader(m):
    call(m, "http://bank:8081/x")
    done = m.control.run("sh", "-c", f"{binary()} tap | head -n 1")
    assert done.returncode == 0 and len(done.stdout.splitlines()) == 1


def test_an_agent_knows_its_own_requests(m):
    mark = call(m, "http://bank:8081/here")
    done = m["client"].weft("explain", mark)
    assert done.returncode == 0 and f" to {m['vault'].ip4}:8081, mutual TLS" in done.stdout, done.stdout
    assert m["client"].weft("tap", "--count", "1").stdout.count("\n") == 1
    assert m["client"].weft("tap", "--host", "vault").returncode == 2
    refused = m["client"].weft("tap", "--status", "teapot")
    assert refused.returncode == 4 and "status" in refused.stderr


def test_top_counts_by_service(m):
    load = m["client"].load("http://bank:8081/", threads=1)
    load.wait_for(50)
    done = m.control.weft("top", "--interval", "1s", "--count", "1", "--service", "bank", "-o", "json")
    load.stop()
    rows = {r["reporter"]: r for r in json.loads(done.stdout)["services"]}
    assert set(rows) == {"source", "destination"} and rows["source"]["service"] == "bank.default"
    assert all(r["perSecond"] > 1 and r["failed"] == 0 for r in rows.values()), rows
    table = m.control.weft("top", "--interval", "100ms", "--count", "2")
    assert table.returncode == 0 and table.stdout.count("SERVICE") == 2


def test_top_counts_a_service_by_path(m):
    for path in ("counted/17", "counted/18?secret=1", "status/500"):
        call(m, f"http://bank:8081/{path}")

    def counted(host):
        rows = json.loads(host.weft("top", "--service", "bank", "--paths", "-o", "json").stdout)["services"]
        return {r["path"]: (r["requests"], r["failed"]) for r in rows}

    for host in (m.control, m["client"], m["vault"]):
        wait_until("each request counts once", lambda h=host: counted(h).get("/counted/*") == (2, 0))
    table = m.control.weft("top", "--service", "bank", "--paths").stdout
    assert table.splitlines()[2].startswith("GET /status/* ") and "secret" not in table, table
    assert m.control.weft("top", "--paths").returncode == 2
    query = json.dumps({"summary": True, "paths": True, "service": "bank"})
    anybody = m["vault"].run("curl", "-s", "-d", query, "http://127.0.0.1:15000/requests").stdout
    assert "needs the agent's socket" in anybody, anybody
    assert m.api("POST", "/v1/requests", {"summary": True, "paths": True, "service": "bank", "failed": True})[0] == 422


def test_status_is_repeated_until_its_reader_has_gone(m):
    done = m.control.run("sh", "-c", f"{binary()} status --watch | grep -m 2 trust")
    assert done.returncode == 0 and done.stdout.count("trust domain cluster.local") == 2


def test_status_has_notes_that_do_not_turn_it_red(m):
    m["vault"].apps["bank"].kill()
    try:
        m["client"].http("http://bank:8081/")
        wait_until("it is told", lambda: "start the application" in m.control.weft("status").stdout)
        done = m.control.weft("status")
        assert done.returncode == 0 and "note: vault: nothing listens at" in done.stdout, done.stdout
        assert "Last failed requests" in done.stdout
        reported = m.control.weft("status", "-o", "json")
        assert reported.returncode == 0 and json.loads(reported.stdout)["hostCount"] == 4
        assert "capture     nftables on 4\n" in done.stdout and "the first host certificate expires 20" in done.stdout
        assert "start the application" in m["vault"].weft("status").stdout
        mark = call(m, "http://bank:8081/once")
        assert {x["host"] for x in explain(m, mark, 1)} == {"client", "vault"}
        listed = [line for line in m.control.weft("failures", "--all").stdout.splitlines() if "/once" in line]
        assert [line.split()[1] for line in listed] == ["vault"], listed
    finally:
        m["vault"].app("bank", 8081, APP, NAME="bank")
    m.wait_service(m["client"], "http://bank:8081/")


def test_counts_that_were_lost_with_a_killed_server_and_a_restarted_agent_leave_a_gap():
    with Mesh() as m:

        def counts():
            return m.api("GET", "/v1/traffic/counts")[1]

        m.server()
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        m.wait_service(web, "http://web:8080/")
        wait_until("a call is counted", lambda: counts()["rows"])
        m.server_process.stop()  # it saves its counts
        m.start_server()
        m.wait_synced()
        assert counts()["gaps"] == []
        m.server_process.kill()
        web.agent.stop()
        web.start_agent()
        m.start_server()
        assert [gap["host"] for gap in wait_until("there is a gap", lambda: counts()["gaps"])] == ["web"]
