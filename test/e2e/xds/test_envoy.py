"""xDS for Envoy: a real one loads every kind of rule by each API, and works with agents."""

import base64
import hmac
import itertools
import json
import random
import re
import subprocess

import envoy_protos
import pytest
from conftest import APP
from envoy import APIS, NO_DRAIN, Envoy
from fixtures.envoy_hosts import SHOP, WEB, add_envoy_hosts, all_rules, document, sidecar
from mesh import ROOT, Mesh, wait_until

KINDS = ("listeners", "routes", "clusters", "endpoints", "secrets", "extension_configs")
AGENT_ALPN = ("weft-http/1.1", "istio-http/1.1", "istio", "http/1.1")
SECRET = b"0123456789abcdef" * 2
# Fields of messages.def that only gRPC clients receive; xds_grpc_test.c and test_grpc_xds.py use them.
GRPC_ONLY = (
    "ApiListener api_listener",
    "CertificateProviderPluginInstance instance_name",
    "CertificateValidationContext ca_certificate_provider_instance",
    "CertificateValidationContext match_subject_alt_names",
    "CommonTlsContext tls_certificate_provider_instance",
    "CommonTlsContext validation_context",
    "HeaderMatcher exact_match",
    "HeaderMatcher prefix_match",
    "HeaderMatcher safe_regex_match",
    "Listener api_listener",
    "Locality region",
    "MaxStreamDuration max_stream_duration",
    "RegexMatcher google_re2",
    "RouteAction max_stream_duration",
    "WeightedCluster total_weight",
)


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        mesh.wait_service(mesh.host("client").service("client", 8080, protocol="http").join(), "http://web:8080/")
        add_envoy_hosts(mesh)
        mesh["shop"].app("shop", 8081, APP, NAME="shop")
        yield mesh


def listener_at(state, port):
    ports = {x["address"].get("socket_address", {}).get("port_value"): x for x in state["listeners"].values()}
    return ports[port]


def chain_for(listener, name="", transport="raw_buffer", alpn=()):
    """Each step keeps the most specific chains, and there is no way back."""
    chains = listener["filter_chains"]
    names = [name] + ["*" + name[dot.start() :] for dot in re.finditer(r"\.", name)]
    chains = [c for c in chains if "source_prefix_ranges" not in c.get("filter_chain_match", {})]
    for field, values in (
        ("server_names", names),
        ("transport_protocol", [transport]),
        ("application_protocols", alpn),
    ):
        has = [c.get("filter_chain_match", {}).get(field, [None]) for c in chains]
        found = ([c for c, h in zip(chains, has) if v in (h if isinstance(h, list) else [h])] for v in [*values, None])
        chains = next(filter(None, found), [])
    assert len(chains) <= 1, "Envoy rejects chains with the same match"
    return chains[0] if chains else None


def without_sources(x):
    """Resources refer to each other by the API that carries them, and Envoy reads files by either of two names.
    One that starts slowly stops waiting for DNS."""
    sources = ("ads", "api_config_source", "path_config_source", "wait_for_warm_on_init")
    if isinstance(x, dict):
        return {k: without_sources(v) for k, v in x.items() if k not in sources}
    if isinstance(x, str):
        x = re.sub(r"/envoy-\w+/admin/", "/envoy/admin/", x)  # each API has a folder of its own for sockets
        return re.sub(r"#[0-9a-f]{16}$", "", x).replace("/./", "/")
    return [without_sources(v) for v in x] if isinstance(x, list) else x


@pytest.fixture(scope="module")
def everything(m):
    """(host, api) -> state, under all rules of envoy_rules.yaml; (host, "exported") has the files."""
    m.apply(all_rules(m))
    files = "--cert a.crt --key a.key --ca ca.crt --crl ca.crl"
    assert m.control.weft("credential", "create", "listed", *files.split()).returncode == 0
    server = {"port": {"number": 9443, "name": "https", "protocol": "HTTPS"}, "hosts": ["listed.test"]}
    server["tls"] = {"mode": "MUTUAL", "credentialName": "listed"}
    m.apply(document("Gateway", "listed", {"selector": {"app": "door"}, "servers": [server]}))
    Envoy(m["shop"], "files", start=False)
    m.host("thief").join(start=False)
    assert m.control.weft("host", "eject", "thief").returncode == 0  # for a revocation list and a drain
    found = {}
    for api in "files", "rest", "delta", "grpc":
        with Envoy(m["shop"], api) as shop, Envoy(m["door"], api) as door:
            for e in shop, door:
                state = found[e.host.name, api] = e.wait()
                for name in "host", "server":  # of the bootstrap
                    state["secrets"].pop(name, None)
                assert e.status()["problems"] == []
                assert [
                    line for line in e.warnings() if re.search("rejected|[Uu]nknown field|[Dd]eprecated", line)
                ] == []
                if api == "files":
                    found[e.host.name, "exported"] = e.exported()
    m.clear()
    return found


def test_all_apis_carry_the_same_resources(everything):
    for host, api, kind in itertools.product(("shop", "door"), APIS, KINDS):
        resources = everything[host, api][kind]
        assert set(resources) >= set(everything[host, "exported"][kind]) != set(), (host, api, kind)
        assert without_sources(resources) == without_sources(everything[host, "grpc"][kind]), (host, api, kind)


def table():
    """id -> (message or enum, [(macro, name, number, form or id)]) of messages.def."""
    table = (ROOT / "cmd/modules/xds/messages.def").read_text()
    types = re.findall(r'^TYPE\((\w+), "(.*?)",(.*?)\)$', table, re.M | re.S)
    return {key: (name, re.findall(r"(\w+)\((\w+), (\d+)(?:, (\w+))?", rows)) for key, name, rows in types}


def used_fields(types, key, value):
    """ "message field" of all that the value has."""
    if "@type" in value:
        key = next(key for key, (name, _) in types.items() if value["@type"].endswith(f"/{name}"))
    message, rows = types[key]
    for macro, name, _, form in rows:
        if name not in value:
            continue
        yield f"{message} {name}"
        members = value[name].values() if macro.startswith("MAP") else value[name]
        if macro in ("MESSAGE", "MAP_OF") or form == "ANY":
            for member in [members] if isinstance(members, dict) else members:
                yield from used_fields(types, form, member) if member else ()


def test_each_field_of_the_table_was_checked(everything):
    types = table()
    fields = {f"{message} {row[1]}" for message, rows in types.values() for row in rows if row[0] != "VALUE"}
    for host, api, kind in itertools.product(("shop", "door"), ("grpc", "exported"), KINDS):
        for resource in everything[host, api][kind].values():
            fields -= set(used_fields(types, None, resource))
    assert sorted(name.rsplit(".", 1)[1] for name in fields) == sorted(GRPC_ONLY)


def test_the_table_has_the_numbers_of_the_protos():
    numbers = envoy_protos.numbers()
    rows = [(message, row[1], int(row[2])) for message, rows in table().values() for row in rows]
    assert len(rows) > 400 and [row for row in rows if numbers.get(row[:2]) != row[2]] == []


def test_a_gateway_has_its_servers_and_rules(everything):
    state = everything["door", "grpc"]
    tls = listener_at(state, 443)
    https = chain_for(tls, "example.com", "tls")
    assert https["transport_socket"]["typed_config"]["require_client_certificate"]
    filters = https["filters"][-1]["typed_config"]["http_filters"]
    filters = [f["name"] for f in filters if not (f["name"].startswith("weft.lua.") and f.get("disabled"))]
    filters = ["lua" if name.startswith("weft.lua.") else name for name in filters]
    assert [re.sub(r"^(weft|envoy.filters.http|https.443.*default)\.", "", name) for name in filters] == [
        "screen",
        "trailers",
        "addresses.deny",
        "addresses.allow",
        "unasked",
        "beyond.4",
        *(name for place in range(4) for name in (f"custom.{place}", f"http.provider.{place}")),
        "lua",
        "gateway.tokens",
        "audit",
        "deny",
        "allow",
        "wasm",
        "fault",
        "cors",
        "limits",
        "router",
    ]
    passed = chain_for(tls, "db.passed.example.com", "tls")
    assert (
        "transport_socket" not in passed
        and state["extension_configs"][passed["filters"][-1]["name"]]["typed_config"]["cluster"]
        == "outbound|82||many.test"
    )
    assert "filters" not in chain_for(tls, "other.passed.example.com", "tls") and "filters" not in chain_for(tls)
    assert chain_for(tls, "other.example.com", "tls") is None
    name = "outbound_.8080_._.web.default.svc.cluster.local"
    assert (
        chain_for(listener_at(state, 15443), name, "tls", AGENT_ALPN)["filters"][-1]["typed_config"]["cluster"]
        in state["clusters"]
    )
    assert chain_for(listener_at(state, 15443), name, "tls", ["h2"]) is None
    route = next(v for v in state["routes"]["http.80.guarded"]["virtual_hosts"] if v["domains"] == ["www.example.com"])[
        "routes"
    ][0]["route"]
    assert [(c["name"], c["weight"]) for c in route["weighted_clusters"]["clusters"]] == [
        (WEB, 90),
        ("outbound|80||socket.test", 10),
    ]
    assert (route["timeout"], route["retry_policy"]["num_retries"], route["retry_policy"]["per_try_timeout"]) == (
        "10s",
        3,
        "2s",
    )


def test_endpoints_have_priorities_shares_and_names(everything):
    state = everything["shop", "exported"]

    def groups(assignment, field):
        return [
            (g["lb_endpoints"][0]["endpoint"]["address"]["socket_address"]["address"], g[field])
            for g in assignment["endpoints"]
        ]

    assert groups(state["endpoints"]["outbound|80||many.test"], "priority") == [("10.77.0.201", 0), ("10.77.0.202", 1)]
    assert groups(state["endpoints"]["outbound|80|shares|many.test"], "load_balancing_weight") == [
        ("10.77.0.201", 80),
        ("10.77.0.202", 20),
    ]
    assert groups(state["clusters"]["outbound|80||named.test"]["load_assignment"], "priority") == [("named.test", 0)]


def calls_web(e):
    answer = e.call("http://web:8080/")
    return answer.status == 200 and f"URI={SHOP}" in answer.body


def test_mutual_tls_with_agents_in_both_directions(m, clean):
    plain = f"http://{m['shop'].ip4}:8080/"
    with Envoy(m["shop"]) as e:
        e.wait()
        assert calls_web(e) and m.control.http(plain).status == 200
        m.apply(document("PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}}))
        wait_until("plaintext is refused", lambda: m.control.http(plain).is_refused)
        m.wait_apps(m["client"], "http://shop:8080/", "shop")


def test_a_credential_reaches_envoy_in_strict_pem_with_its_leaf_first(m, clean, tmp_path):
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for more in (
        "/CN=ca -keyout ca.key -out ca.crt",
        "/CN=www.example.com -keyout www.key -out www.crt -CA ca.crt -CAkey ca.key",
    ):
        subprocess.run(f"{new} -subj {more}".split(), cwd=tmp_path, check=True, capture_output=True)
    ca, leaf, key = ((tmp_path / name).read_text() for name in ("ca.crt", "www.crt", "www.key"))
    spec = {"certificate": (ca + leaf).replace("\n", "\r\n  "), "privateKey": key.replace("\n", " ")}
    m.apply(json.dumps({"apiVersion": "weft/v1", "kind": "Credential", "metadata": {"name": "www"}, "spec": spec}))
    server = {
        "port": {"number": 443, "name": "https", "protocol": "HTTPS"},
        "hosts": ["www.example.com"],
        "tls": {"mode": "SIMPLE", "credentialName": "www"},
    }
    gateway = {"apiVersion": "networking.istio.io/v1", "kind": "Gateway", "metadata": {"name": "door"}}
    m.apply(json.dumps({**gateway, "spec": {"selector": {"app": "door"}, "servers": [server]}}))
    topology = {"gatewayTopology": {"trustedProxies": [m.control.ip4]}}
    m.apply(document("MeshConfig", "default", {"defaultConfig": topology}))
    want = {"certificate_chain": {"inline_string": leaf + ca}, "private_key": {"inline_string": key}}
    with Envoy(m["door"], "files") as e:
        e.wait()
        assert want in [x.get("tls_certificate") for x in e.exported()["secrets"].values()]
        words = "--haproxy-protocol", "--cacert", tmp_path / "ca.crt", "--connect-to", f"::{e.host.ip4}:"
        assert m.control.curl(*words, "https://www.example.com/").returncode == 0


def b64(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def random_rule(r, client):
    sources = {
        "principals": ["*", "*/sa/client", "cluster.local/ns/default/sa/client", "cluster.local/ns/other/*"],
        "namespaces": ["default", "def*", "*lt", "sa"],
        "serviceAccounts": ["client", "default/web"],
        "trustDomains": ["cluster.local", "clusterxlocal*"],
        "ipBlocks": [client, "192.0.2.0/24"],
        "requestPrincipals": ["*", "a.test/*", "*/ann", "a.test/bob", "a.*", "*nn", "ann"],
    }
    operations = {
        "methods": ["GET", "POST"],
        "paths": ["/a*", "*/c", "/a/{*}", "/{**}/c", "/a"],
        "ports": ["8080", "1"],
        "hosts": ["WEB*", "other"],
    }
    conditions = {
        "request.headers[x-user]": ["*", "ann", "b*"],
        "request.auth.claims[org][teams]": ["red", "blue"],
        "request.auth.audiences": ["shop", "x"],
    }

    def clause(fields):
        name = r.choice(sorted(fields))
        return {r.choice([name, "not" + name[0].upper() + name[1:]]): r.sample(fields[name], r.randint(1, 2))}

    key = r.choice(sorted(conditions))
    parts = {
        "from": [{"source": clause(sources)} for _ in range(r.randint(1, 2))],
        "to": [{"operation": clause(operations) | clause(operations)} for _ in range(r.randint(1, 2))],
        "when": [{"key": key, r.choice(["values", "notValues"]): [r.choice(conditions[key])]}],
    }
    return {name: parts[name] for name in r.sample(sorted(parts), r.randint(1, 3))}


def test_policies_decide_as_an_agent_does(m, clean):
    r, verdicts = random.Random(1), []
    claims = {"iss": "a.test", "sub": "ann", "aud": "shop", "org": {"teams": ["red"]}}
    token = b64(b'{"alg":"HS256"}') + "." + b64(json.dumps(claims).encode())
    token += "." + b64(hmac.digest(SECRET, token.encode(), "sha256"))
    m.apply(
        document(
            "RequestAuthentication",
            "tokens",
            {"jwtRules": [{"issuer": "a.test", "jwks": json.dumps({"keys": [{"kty": "oct", "k": b64(SECRET)}]})}]},
        )
    )
    webshop = sidecar(m, "webshop").app("webshop", 8081, APP).join(start=False)
    with Envoy(webshop, flags=NO_DRAIN) as e:
        e.wait()
        m.wait_service(m["client"], "http://webshop:8080/")
        for _ in range(50):
            spec = {"action": r.choice(["ALLOW", "DENY"]), "rules": [random_rule(r, m["client"].ip4)]}
            m.apply(document("AuthorizationPolicy", "random", spec))
            assert e.settle() is None
            wait_until("the old listener is gone", lambda: not any(e.stats("_draining$").values()))
            for is_member, has_token, path in itertools.product((True, False), (True, False), ("/a", "/a/b/c", "/a/c")):
                caller, method = m["client"] if is_member else m.control, r.choice(["GET", "POST"])
                headers = r.choice([{}, {"x-user": "ann"}]) | (
                    {"authorization": "Bearer " + token} if has_token else {}
                )
                of_agent, of_envoy = (
                    caller.http(
                        f"http://{h.name if is_member else h.ip4}:8080{path}",
                        method,
                        headers | {"Host": f"{h.name}:8080"},
                    ).status
                    for h in (m["web"], webshop)
                )
                assert of_agent == of_envoy in (200, 403), (spec, caller.name, method, path, headers)
                verdicts.append(of_envoy == 200)
    assert m.control.weft("host", "remove", "webshop").returncode == 0
    assert 100 < sum(verdicts) < 500


@pytest.mark.parametrize("api", ["rest", "grpc", "delta"])
def test_changes_arrive_and_rejections_are_shown(m, clean, api):
    """Envoy refuses a listener whose port is in use."""
    door, subset = m["door"], WEB.replace("||", "|v1|")

    def serve(*ports):
        servers = [{"port": {"number": n, "name": f"http{n}", "protocol": "HTTP"}, "hosts": ["*"]} for n in ports]
        m.apply(document("Gateway", "door", {"selector": {"app": "door"}, "servers": servers}))

    if "occupant" not in door.apps:
        door.app("occupant", 8090, APP)
    serve(80)
    route = {"route": [{"destination": {"host": "web"}}]}
    m.apply(document("VirtualService", "web", {"hosts": ["*"], "gateways": ["door"], "http": [route]}))
    with Envoy(door, api) as e:
        e.wait()
        before = e.stats("lds.update_success")
        balance, subsets = {"loadBalancer": {"simple": "RANDOM"}}, [{"name": "v1", "labels": {"app": "web"}}]
        m.apply(document("DestinationRule", "web", {"host": "web", "trafficPolicy": balance, "subsets": subsets}))
        state = e.wait("the rule is there", lambda s: s["clusters"][WEB]["lb_policy"] == "RANDOM")
        assert state["endpoints"][subset] and e.stats("lds.update_success") == before != {}
        serve(80, 8090)
        said = "door refuses the newest revision" if api == "rest" else "door: Envoy cannot bind"
        wait_until("status says so", lambda: said in m.control.weft("status").stdout, every=0.2)
        serve(80, 81, 8090)
        wait_until("other listeners are not affected", lambda: door.listens(81))
        wait_until("it is still refused", lambda: ("Envoy's log" if api == "rest" else "8090") in e.status()["refused"])
        serve(80)
        e.wait()


def test_an_export_replaces_its_own_files_alone(m, clean):
    m.apply(
        document("DestinationRule", "web", {"host": "web", "subsets": [{"name": "gone", "labels": {"app": "web"}}]})
    )
    with Envoy(m["shop"], "files") as e:
        (e.folder / "routes-of-my-own-that-i-wrote-by-hand.json").write_text("{}")
        before = {f.name: f.stat().st_ino for f in e.folder.iterdir()}
        m.clear()
        e.write()
        assert {f.name for f in e.folder.glob("*.json") if f.stat().st_ino != before[f.name]} == set()
        wait_until("the subset is gone", lambda: e.write() or "gone" not in str(e.exported()), every=1)
        assert {f.name for f in e.folder.glob("*.json") if f.stat().st_ino != before[f.name]} == {"clusters.json"}
        assert ["gone" in name for name in before if not (e.folder / name).exists()] == [True]
        assert {f.stat().st_mode & 0o777 for f in e.folder.glob("secrets-*")} == {0o640}


@pytest.mark.parametrize(
    "kind, spec, problem",
    [
        ("WasmPlugin", {"url": "oci://images.test/a:1"}, "Envoy cannot load the module"),
        (
            "TrafficExtension",
            {"lua": {"inlineCode": "function envoy_on_request(h) h:trailers() end"}},
            "Envoy cannot refuse a message",
        ),
        (
            "AuthorizationPolicy",
            {
                "action": "DENY",
                "rules": [{"when": [{"key": "request.experimental.inline.headers[a]", "values": ["b"]}]}],
            },
            "matches everything",
        ),
        (
            "AuthorizationPolicy",
            {"action": "CUSTOM", "provider": {"credentialName": "staff"}, "rules": [{}]},
            "Envoy cannot check the passwords",
        ),
    ],
)
def test_what_cannot_be_translated_fails_closed_and_is_shown(m, clean, kind, spec, problem):
    m.apply(document(kind, "odd", {"selector": {"matchLabels": {"app": "shop"}}, **spec}))
    with Envoy(m["shop"]) as e:
        e.wait()
        assert m.control.http(f"http://{e.host.ip4}:8080/").status == 403
        assert problem in m.control.weft("status").stdout


def test_a_route_to_an_entry_with_resolution_none_is_reported(m, clean):
    m.apply(
        "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: out}\n"
        "spec: {hosts: [out.test], ports: [{name: http, number: 80, protocol: HTTP}]}\n---\n"
        + document(
            "VirtualService", "web", {"hosts": ["web"], "http": [{"route": [{"destination": {"host": "out.test"}}]}]}
        )
    )
    with Envoy(m["shop"]) as e:
        assert "outbound|80||out.test" not in e.wait()["clusters"]
        assert "out.test cannot be called through Envoy" in m.control.weft("status").stdout


def test_a_limit_on_bodies_closes_its_route_and_sessions_are_reported(m, clean):
    to = {"route": [{"destination": {"host": "web"}}]}
    rules = [{"match": [{"uri": {"prefix": "/upload"}}], "maxRequestBytes": 5, **to}, to]
    m.apply(document("VirtualService", "web", {"hosts": ["web"], "http": rules}))
    m.apply(
        "apiVersion: v1\nkind: Service\nmetadata: {name: web, labels: {istio.io/persistent-session: s}}\n"
        "spec: {ports: [{name: http, port: 8080}]}\n"
    )
    with Envoy(m["shop"]) as e:
        routes = [r for t in e.wait()["routes"].values() for v in t["virtual_hosts"] for r in v["routes"]]
        assert {r["direct_response"]["status"] for r in routes if r["match"].get("prefix") == "/upload"} == {503}
        said = m.control.weft("status").stdout
        assert "Envoy cannot enforce maxRequestBytes" in said and "does not keep the persistent sessions" in said


def test_settings_that_need_an_agent_are_refused(m):
    h = m.host("odd").service("odd", 8080, check="tcp").join(start=False)
    done = h.weft("envoy-bootstrap", h.dir)
    assert (
        done.returncode == 4
        and re.search(r"odd.ini:1:.*listen is required", done.stderr)
        and re.search(r"odd.ini:3:.*check needs an agent", done.stderr)
    )
    assert not (h.dir / "envoy.json").exists()
    with Envoy(m["door"], start=False) as e:
        bootstrap = json.loads(e.bootstrap.read_text())
        bootstrap["node"]["metadata"]["weft"] = ""
        e.bootstrap.write_text(json.dumps(bootstrap))
        e.start()
        wait_until("it is told why", lambda: "weft envoy-bootstrap" in e.process.text())


def test_a_host_gets_no_identity_without_a_grant(m):
    h = m.host("second").service("web", 8081, listen="0.0.0.0:8080", protocol="http").join(m.token(), start=False)
    with Envoy(h) as e:
        state = e.wait()
        assert set(state["secrets"]) == {"host", "server"} and state["listeners"] == {}
        assert e.status()["refusedServices"][0]["name"] == "web"
        assert m.control.weft("host", "grant", "second", "web").returncode == 0
        e.wait("it serves", lambda s: s["secrets"]["spiffe://cluster.local/ns/default/sa/web"])
        assert m.control.weft("host", "remove", "second").returncode == 0
    m.wait_apps(m["client"], "http://web:8080/", "web")


def test_an_agent_takes_over(m):
    h = sidecar(m, "mover").app("mover", 8081, APP, NAME="mover").join(start=False)
    with Envoy(h) as e:
        e.wait()
        h.settings(admin="127.0.0.1:15010")  # Envoy keeps its ports
        h.service("mover", 8081, listen="0.0.0.0:8082", protocol="http")
        h.start_agent()
        m.wait_apps(m["client"], "http://mover:8082/", "mover")
        wait_until("the Envoy stays out", lambda: "host mover has an agent" in m.server_process.text())


def test_certificates_follow_a_restart_a_rotation_and_an_ejection(m):
    shop = m["shop"]
    with Envoy(shop, "files") as former:
        assert former.wait() and calls_web(former)
    with Envoy(shop, "delta") as e:
        first = e.wait()
        assert m.server_process.stop() == 0
        m.start_server()
        second = e.wait("it is back", lambda s: s["secrets"][SHOP] != first["secrets"][SHOP])
        assert m.control.weft("ca", "rotate").returncode == 0
        third = e.wait("it is renewed", lambda s: s["secrets"][SHOP] != second["secrets"][SHOP])
        assert third["listeners"] == first["listeners"] and calls_web(e)
        assert m.control.weft("host", "eject", "shop").returncode == 0
        wait_until("agents refuse its key", lambda: e.call("http://web:8080/").status == 503)
        assert not e.status()["connected"] and shop.weft("envoy-bootstrap", e.folder).returncode == 6
    with former.start():
        wait_until("it runs with the key of before the restart", former.is_warm)
        assert former.call("http://web:8080/").status == 503


def test_a_host_whose_envoy_is_connected_is_not_silent_in_the_traffic(m):
    with Envoy(m["door"], "grpc") as e:
        e.wait()
        wait_until("door is not named", lambda: "door" not in m.api("GET", "/v1/traffic")[1]["silent"], every=0.3)
    wait_until("door is named", lambda: "door" in m.api("GET", "/v1/traffic")[1]["silent"], every=0.3)
