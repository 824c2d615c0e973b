"""Whatever weft accepts, Envoy must load: each value of envoy_rules.yaml is driven to extremes, and a real Envoy
refuses none of it."""

import copy
import json
import random
import re

import pytest
from envoy import Envoy
from fixtures.documents import mesh_config, telemetry
from fixtures.envoy_hosts import add_envoy_hosts, all_rules, document, sidecar
from mesh import Mesh, wait_until

# These tie the documents together; other values would leave nothing to translate.
LINKS = {
    "host",
    "hosts",
    "service",
    "port",
    "number",
    "protocol",
    "subset",
    "gateways",
    "selector",
    "labels",
    "address",
}
LINKS |= {"provider", "providers", "expression", "endpoints"}
# weft apply refuses a line break in this and in a collector's path; weft convert, which `accepted` asks, does not.
ONE_LINE = {"includeAdditionalHeadersInCheck"}
NAMED_LISTS = {"extensionProviders", "subsets"}

# For a number, a duration and any other text.
EXTREMES = {
    "nothing": (0, "0s", ""),
    "least": (1, "1ms", " "),
    "tiny": (199, "1ns", "host"),
    "odd": (420, "49ms", "a\nb"),
    "large": (599, "24h", "x" * 300),
    "larger": (10000019, "87600h", "/" + "x" * 2000),
    "int32": (2**31 - 1, "2000000h", "x" * 17000),
    "uint32": (2**32 - 1, "1500us", ":path"),
}


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        sidecar(mesh, "web").join(start=False)
        add_envoy_hosts(mesh)
        export(mesh["web"], "registers")
        yield mesh


@pytest.fixture
def clean(m):
    yield
    m.clear()


def leaves(value, path=()):
    if isinstance(value, (dict, list)):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            if key not in LINKS and not (key == "name" and NAMED_LISTS & set(path[-2:])):
                yield from leaves(item, (*path, key))
    elif not isinstance(value, bool):
        yield path, value


def changed(doc, changes):
    doc = copy.deepcopy(doc)
    for path, value in changes:
        at = doc["spec"]
        for key in path[:-1]:
            at = at[key]
        at[path[-1]] = value
    return doc


def accepted(host, docs):
    """For each document, whether it is valid by itself."""
    done = host.weft("convert", "-f", "-", text="".join(f"---\n{json.dumps(d)}\n" for d in docs))
    lines = {int(x[1]) for x in re.finditer(r"^\(stdin\):(\d+):\d+: WEFT\d+ (?!warning)", done.stderr, re.M)}
    assert bool(lines) == (done.returncode != 0), done.stderr[:500]
    return [2 * i + 2 not in lines for i in range(len(docs))]


def extreme(host, doc, values, r):
    """The document with as many of these values as weft takes together, and their number."""
    number, duration, text = values
    changes = [
        (path, number if not isinstance(old, str) else duration if re.fullmatch(r"\d+(ms|s|m|h)", old) else text)
        for path, old in leaves(doc["spec"])
        if "\n" not in text or not (ONE_LINE & set(path) or path[-2:] == ("http", "path"))
        # apply wants the name of a header
        if not ("outputPayloadToHeader" in path or path[-3:-1] == ("request", "remove")) or re.fullmatch(r"\w*", text)
        if "ecdhCurves" not in path  # apply wants a group that it supports
    ]
    valid = []
    for i in range(0, len(changes), 10):  # findings are limited in number
        some = changes[i : i + 10]
        valid += [c for c, ok in zip(some, accepted(host, [changed(doc, [c]) for c in some])) if ok]
    while not accepted(host, [changed(doc, valid)])[0]:
        valid = r.sample(valid, len(valid) * 3 // 4)
    return changed(doc, valid), len(valid)


def export(host, name):
    folder = host.dir / f"{host.name}-{name}"
    folder.mkdir(exist_ok=True)
    done = host.weft("export", "xds", folder)
    assert done.returncode == 0, done.stderr
    return sorted(folder.glob("*.json"))


def load(*hosts):
    """Fails if an Envoy goes on refusing anything."""
    for host in hosts:
        with Envoy(host) as e:
            e.wait()


@pytest.mark.parametrize("name", [n if n == "odd" else pytest.param(n, marks=pytest.mark.takes_long) for n in EXTREMES])
def test_extreme_values_are_accepted_by_envoy(m, clean, name):
    docs = json.loads(m.control.weft("convert", "-f", "-", "-o", "json", text=all_rules(m)).stdout)["items"]
    results = [extreme(m.control, d, EXTREMES[name], random.Random(name)) for d in docs]
    assert sum(count for _, count in results) >= 20
    m.apply("".join(f"---\n{json.dumps(d)}\n" for d, _ in results), sync=False)
    load(m["shop"], m["door"])
    if name in ("odd", "int32"):
        assert export(m["shop"], name) and export(m["door"], name)
        assert 'Envoy gets "-" for' in m.control.weft("status").stdout


def members(files, key):
    found = []
    for f in files:
        json.loads(f.read_text(), object_hook=lambda d: found.append(d[key]) or d if key in d else d)
    return found


def test_what_envoy_rejects_beyond_its_protos_is_left_out_and_reported(m, clean):
    text = "%PATH(NQ)% %REQUEST_HEADER(A):5% %UPSTREAM_CLUSTER_RAW% %QUERY_PARAM(a)% %ENVIRONMENT(RACK)% 1%%"
    json_type = [{"name": "Content-Type", "value": "application/json"}]
    spans = {"service": "web.default.svc.cluster.local", "port": 8080, "http": {"path": "/", "headers": json_type}}
    keys = json.dumps({"keys": [{"kty": "oct", "k": "a" * 43}]})
    edits = {"request": {"set": {"x-path": "%REQ_WITHOUT_QUERY(:PATH)%"}}}
    documents = [
        mesh_config(
            {
                "accessLogFile": "/dev/stdout",
                "accessLogFormat": text,
                "meshMTLS": {"cipherSuites": ["TLS_AES_128_GCM_SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"]},
                "defaultProviders": {"tracing": ["spans"]},
                "extensionProviders": [{"name": "spans", "opentelemetry": spans}],
            }
        ),
        telemetry("peers", {"accessLogging": [{"filter": {"expression": "downstream_peer.app == 'a'"}}]}),
        "{apiVersion: weft/v1, kind: RateLimit, metadata: {name: a}, "
        "spec: {limits: [{name: a, requests: 5, status: 420}]}}",
        "{apiVersion: networking.istio.io/v1beta1, kind: ProxyConfig, metadata: {name: a}, "
        "spec: {environmentVariables: {RACK: '7%'}}}",
        document(
            "VirtualService",
            "web",
            {"hosts": ["web"], "http": [{"headers": edits, "route": [{"destination": {"host": "web"}}]}]},
        )
        + document(
            "RequestAuthentication", "a", {"jwtRules": [{"issuer": "i", "jwks": keys, "audiences": [a]} for a in "ab"]}
        ),
    ]
    m.apply("".join(f"---\n{d}\n" for d in documents), sync=False)
    wait_until("the rules are published", lambda: members(export(m["shop"], "odd-rules"), "text_format_source"))
    load(m["shop"])
    files = export(m["shop"], "odd-rules")
    log = members(files, "log_format")[0]
    want = "%REQ_WITHOUT_QUERY(x-envoy-original-path?:path)% %REQ(a):5% %UPSTREAM_CLUSTER% - 7%% 1%%\n"
    assert log["text_format_source"]["inline_string"] == want
    assert [x["name"] for x in log["formatters"]] == ["envoy.formatter.req_without_query"]
    assert {tuple(x) for x in members(files, "cipher_suites")} == {("ECDHE-ECDSA-AES128-GCM-SHA256",)}
    assert members(files, "requirements")[0] == [
        {"provider_name": "rule-0"},
        {"provider_name": "rule-1"},
        {"allow_missing": {}},
    ]
    assert [h for h in members(files, "header") if h["key"] == "x-path"] == [{"key": "x-path", "value": "-"}]
    assert members(files, "extension_filter") == []
    status = m.control.weft("status").stdout
    for part in ("%QUERY_PARAM%", "%REQ_WITHOUT_QUERY% in headers", "not as JSON", "labels of peers"):
        assert part in status


def test_no_header_of_a_provider_is_refused(m, clean):
    web = {"service": "web.default.svc.cluster.local", "port": 8080}
    headers = [{"name": "Host", "value": "a.test"}, {"name": "key", "value": "a%20b"}]
    providers = [
        {"name": "grpc", "opentelemetry": {**web, "grpc": {"initialMetadata": headers}}},
        {"name": "http", "opentelemetry": {**web, "http": {"path": "/", "headers": headers}}},
        {"name": "login", "envoyExtAuthzHttp": {**web, "includeAdditionalHeadersInCheck": {"Host": "a.test"}}},
    ]
    modes = {"CLIENT": "grpc", "SERVER": "http"}
    tracing = [{"match": {"mode": mode}, "providers": [{"name": name}]} for mode, name in modes.items()]
    m.apply(
        document("MeshConfig", "default", {"extensionProviders": providers})
        + document("Telemetry", "spans", {"tracing": tracing})
        + document("AuthorizationPolicy", "a", {"action": "CUSTOM", "provider": {"name": "login"}, "rules": [{}]}),
        sync=False,
    )
    with Envoy(m["shop"]) as e:
        state = json.dumps(e.wait())
        assert "INVALID_ARGUMENT" not in e.process.text()  # 1.40 takes the listener, and sends no spans
        status = m.control.weft("status").stdout
    assert '"a%%20b"' in state and '"a%20b"' not in state
    for field in "initial_metadata", "headers_to_add":
        assert f'Envoy gets "-" for {field}.key; remove the header Host' in status
