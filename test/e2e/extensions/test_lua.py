"""TrafficExtensions in Lua through real agents: scripts as documentation shows them, at the application, at its callers
and at both."""

import json

import pytest
from fixtures.documents import extension, virtual_service
from mesh import PATIENCE, wait_until

BANK = "http://bank:8081/"


def ask(m, url, host="client", **headers):
    return m[host].many(url, 1, headers=headers)[0]


def test_a_script_tags_and_guards_an_application(m, clean):
    m.apply(
        extension(
            """
function envoy_on_request(handle)
  if handle:headers():get("x-user") == "mallory" then
    handle:respond({[":status"] = "403"}, "not you")
  end
end
function envoy_on_response(handle)
  local ssl = handle:streamInfo():downstreamSslConnection()
  handle:headers():add("x-script", "seen")
  handle:headers():add("x-caller", ssl:uriSanPeerCertificate()[1])
  handle:headers():add("x-days", math.floor((ssl:expirationPeerCertificate() - os.time()) / 86400))
end
"""
        )
    )
    good, bad = (m["client"].many(BANK, 20, headers={"x-user": user}) for user in ("ann", "mallory"))
    assert {a.status for a in good} == {200} and {a.headers["x-script"] for a in good} == {"seen"}
    assert {a.headers["x-caller"] for a in good} == {"spiffe://cluster.local/ns/default/sa/client"}
    assert {(a.status, a.body) for a in bad} == {(403, "not you")}
    wait_until("the log tells", lambda: m["vault"].access_log.read_text().count(" 403 - extension_response ") >= 20)
    assert all("x-script" not in a.headers for a in m["client"].many("http://web:8080/", 5))
    m.delete("trafficextension", "script")
    assert all("x-script" not in a.headers for a in m["client"].many(BANK, 5))


def test_a_caller_asks_a_service_that_it_has_not_called_before(m, clean):
    """The script's first call brings the rules of the service that it asks."""
    m.apply(
        extension(
            """
function envoy_on_request(handle)
  local headers, body = handle:httpCall("outbound|8082||safe.default.svc.cluster.local",
    {[":method"] = "GET", [":path"] = "/", [":authority"] = "safe"}, nil, %d)
  handle:headers():replace("x-asked", headers[":status"])
end
function envoy_on_response(handle)
  handle:headers():add("x-size", handle:body():length())
end
"""
            % (PATIENCE * 1000),
            spec="match: [{mode: CLIENT, ports: [{number: 8081}]}]",
        )
    )
    answer = ask(m, BANK, host="web-v1")  # which has called neither of the two
    assert answer.status == 200 and '["x-asked", "200"]' in answer.body
    assert int(answer.headers["x-size"]) == len(answer.body)
    assert "x-size" not in ask(m, "http://web:8080/").headers


def test_what_a_script_edits_chooses_the_route(m, clean):
    m.apply(
        virtual_service(
            "- match: [{headers: {x-plan: {exact: gold}}}]\n  directResponse: {status: 299}\n"
            "- route:\n  - destination: {host: bank, port: {number: 8081}}\n",
            name="bank",
            host="bank",
        )
    )
    m.apply(
        extension(
            """
function envoy_on_request(handle)
  if handle:headers():get("x-user") == "ann" then handle:headers():add("x-plan", "gold") end
end
""",
            spec="match: [{mode: CLIENT}]",
        )
    )
    assert ask(m, BANK, **{"x-user": "ann"}).status == 299
    assert ask(m, BANK, **{"x-user": "bob"}).status == 200


def test_phases_say_who_is_first_and_responses_pass_the_other_way(m, clean):
    """As Istio's own test has it: each phase adds its number."""
    code = """
local function add(handle)
  local headers = handle:headers()
  headers:replace("x-order", (headers:get("x-order") or "") .. "%d")
end
envoy_on_request, envoy_on_response = add, add
"""
    m.apply(
        "".join(
            extension(code % number, name=f"phase-{name}", spec=f"phase: {phase}\n  match: [{{mode: SERVER}}]")
            for number, phase, name in (
                (3, "STATS", "a"),
                (1, "AUTHN", "b"),
                (2, "AUTHZ", "c"),
                (4, "UNSPECIFIED", "d"),
            )
        )
    )
    answer = ask(m, BANK)
    assert answer.headers["x-order"] == "4321" and '["x-order", "1234"]' in answer.body


def test_a_fail_strategy_without_effect_gets_a_warning(m, clean):
    for prefix in ("local ", ""):
        done = m.apply_raw(extension(prefix + "weft_fail_strategy = 'FAIL_CLOSE' function envoy_on_request() end"))
        assert done.returncode == 0 and ("is not set after loading" in done.stderr) == bool(prefix), done


@pytest.mark.parametrize(
    "body, warning",
    [
        ("h:headers():setHttp1ReasonPhrase('Fine')", "setHttp1ReasonPhrase() has no effect"),
        ("h:streamInfo():dynamicMetadata():get('envoy.filters.http.rbac')", "weft does not set"),
        ("h:httpCall(h, {}, '', {send_xff = true})", "send_xff has no effect"),
        ("h.headers()", "is called with a dot"),
        ("end function envoy_on_respons(h)", "envoy_on_respons is never called"),
    ],
)
def test_a_call_that_cannot_work_gets_a_warning(m, clean, body, warning):
    done = m.apply_raw(extension(f"function envoy_on_request(h) {body} end"))
    assert done.returncode == 0 and warning in done.stderr, done


@pytest.mark.parametrize(
    "strategy, status, said",
    [
        (None, 503, "those messages are refused"),
        ("FAIL_OPEN", 200, "messages pass without it"),
        ("FAIL_CLOSE", 503, "those messages are refused"),
    ],
)
def test_a_guard_never_fails_in_silence(m, clean, strategy, status, said):
    code = "function envoy_on_request(h) if #h:headers():get('key') < 9 then h:respond({[':status'] = '403'}) end end"
    done = m.apply(extension((f"weft_fail_strategy = '{strategy}' " if strategy else "") + code))
    assert done.stderr == "", done
    assert (ask(m, BANK, key="short").status, ask(m, BANK).status) == (403, status)
    wait_until("the status tells", lambda: said in " ".join(m.control.weft("status").stdout.split()))

    def remembers():
        return "have passed unchecked" in m["vault"].page("/status")[1]

    wait_until("a note lasts beyond the problem", lambda: remembers() == (status == 200))
    m.delete("trafficextension", "script")
    wait_until("it ends with the script", lambda: not remembers())


def test_a_guard_that_counts_and_traces_still_guards(m, clean):
    code = """
weft_fail_strategy = "FAIL_CLOSE"
function envoy_on_request(h)
  local _, trace = xpcall(error, debug.traceback, "bad")
  local open = h:stats():gauge("open")
  open:set(5) open:add(3) open:sub(2) open:dec()
  h:stats():counter("guard.denied"):inc()
  h:stats():histogram("size", "bytes"):recordValue(40)
  h:headers():setHttp1ReasonPhrase("Fine")
  local fine = h:timestampString(EnvoyTimestampResolution.MICROSECOND)
  h:respond({[":status"] = "403", ["x-open"] = open:value(), ["x-fraction"] = fine:sub(-3)}, trace)
end
"""
    m.apply(extension(code))
    answers = m["client"].many(BANK, 5, threads=1)
    assert {(a.status, a.headers["x-open"], a.body[:20]) for a in answers} == {(403, "5", "bad\nstack traceback:")}
    assert {a.headers["x-fraction"] for a in answers} != {"000"}
    counted = [m["vault"].metric(f"lua_{name}") for name in ("guard_denied", "open", "size_sum", "size_count")]
    assert counted == [5, 5, 200, 5]


def test_explain_names_the_scripts_on_both_sides(m, clean):
    for name, mode in (("client", "CLIENT"), ("bank", "SERVER")):
        spec = f"selector: {{matchLabels: {{app: {name}}}}}\n  match: [{{mode: {mode}}}]"
        m.apply(extension("function envoy_on_request() end", name, spec))
    steps = json.loads(m.control.weft("explain", "client", "bank:8081", "-o", "json").stdout)["steps"]
    named = [s["document"] for s in steps if s["name"] == "extension"]
    assert named == ["TrafficExtension default/client", "TrafficExtension default/bank"], steps


def test_code_that_does_not_compile_is_refused_with_its_line(m, clean):
    done = m.apply_raw(extension("function envoy_on_request(handle)\n  local x = = 1\nend"), name="script.yaml")
    assert (
        done.returncode == 4
        and "spec.lua.inlineCode" in done.stderr
        and "line 2: unexpected symbol near '='" in done.stderr
    )
    assert "script.yaml:9:" in done.stderr and "TrafficExtension default/script" in done.stderr
    assert all(a.status == 200 for a in m["client"].many(BANK, 5))


def test_scripts_and_header_templates_share_metadata(m, clean):
    writer = """
function envoy_on_request(handle)
  local metadata, do_ = handle:streamInfo():dynamicMetadata(), handle:headers():get("x-do")
  local cycle = {}
  cycle.self = cycle
  metadata:set("my.filter", "User", "nobody")
  metadata:set("my.filter", "User", {name = "ann", roles = {"a", 2.5, true}})
  assert(not pcall(metadata.set, metadata, "my.filter", "f", print))
  if do_ == "deep" then pcall(metadata.set, metadata, "my.filter", "cycle", cycle) end
  for i = 1, do_ == "many" and 256 or 0 do metadata:set("my.filter", i, i) end
  for i = 1, do_ == "large" and 9 or 0 do metadata:set("my.filter", i, ("x"):rep(2^20)) end
  for i = 1, do_ == "again" and 9 or 0 do metadata:set("other", "k", ("x"):rep(2^20)) end
end
"""
    reader = """
function envoy_on_response(handle)
  handle:headers():add("x-read", handle:streamInfo():dynamicMetadata():get("my.filter").User.roles[2])
end
"""
    templates = {"x-name": "%DYNAMIC_METADATA(my.filter:User:name)%", "x-all": "%DYNAMIC_METADATA(my.filter)%"}
    at = "match: [{mode: CLIENT, ports: [{number: 8081}]}]"
    rule = {"route": [{"destination": {"host": "bank"}}], "headers": {"response": {"set": templates}}}
    routes = {"apiVersion": "networking.istio.io/v1", "kind": "VirtualService", "metadata": {"name": "bank"}}
    routes["spec"] = {"hosts": ["bank"], "http": [rule]}
    m.apply(extension(writer, "writer", at) + extension(reader, "reader", at) + "---\n" + json.dumps(routes))
    headers = ask(m, BANK).headers
    assert (headers["x-read"], headers["x-name"]) == ("2.5", "ann")
    assert json.loads(headers["x-all"]) == {"User": {"name": "ann", "roles": ["a", 2.5, True]}}
    statuses = [ask(m, BANK, **{"x-do": do}).status for do in ("deep", "many", "large", "again")]
    assert statuses == [503, 503, 503, 200]
