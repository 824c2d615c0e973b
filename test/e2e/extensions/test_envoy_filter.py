"""weft convert of EnvoyFilters that insert Lua filters."""

import json

import pytest

LUA = "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua"


def patch(word="a", operation="INSERT_BEFORE", next_to="router", context="SIDECAR_INBOUND", config=None, **listener):
    """Its script appends the word to the header x-order."""
    code = (
        "function envoy_on_request(h) "
        f"h:headers():replace('x-order', (h:headers():get('x-order') or '') .. '{word}') end"
    )
    manager = {"name": "envoy.filters.network.http_connection_manager"}
    if next_to:
        manager["subFilter"] = {"name": f"envoy.filters.http.{next_to}"}
    typed = {"@type": LUA, **({"default_source_code": {"inline_string": code}} if config is None else config)}
    return {
        "applyTo": "HTTP_FILTER",
        "match": {"context": context, "listener": {"filterChain": {"filter": manager}, **listener}},
        "patch": {"operation": operation, "value": {"name": "envoy.filters.http.lua", "typed_config": typed}},
    }


def inserting(value):
    return {"applyTo": "HTTP_FILTER", "patch": {"operation": "INSERT_FIRST", "value": value}}


def convert(m, patches, **spec):
    document = {
        "apiVersion": "networking.istio.io/v1alpha3",
        "kind": "EnvoyFilter",
        "metadata": {"name": "order"},
        "spec": {"configPatches": patches, **spec},
    }
    return m.control.weft("convert", "-f", "-", text=json.dumps(document))


def test_scripts_run_where_envoy_would_have_them(m, clean):
    done = convert(
        m,
        [
            patch("f"),
            patch("g", portNumber=8081),
            patch("x", portNumber=1),
            patch("c", "INSERT_FIRST", None),
            patch("b", "INSERT_FIRST", None),
            patch("e", "INSERT_AFTER", "rbac"),
            patch("d", "INSERT_BEFORE", "rbac"),
            patch("y", context="SIDECAR_OUTBOUND"),
        ],
        workloadSelector={"labels": {"app": "bank"}},
    )
    assert done.returncode == 0 and done.stderr == "", done.stderr
    m.apply(done.stdout)
    assert 'abcdefg"' in m["client"].http("http://bank:8081/", headers={"x-order": "a"}).body


def test_several_filters_keep_their_order_and_get_distinct_names(m, clean):
    filters = {
        "e-1": [patch("g")],
        "f": [patch("h"), patch("i"), patch("c", "INSERT_FIRST", None), patch("b", "INSERT_FIRST", None)],
        "e": [patch("e"), patch("f"), patch("d", "INSERT_FIRST", None)],
    }
    head = {"apiVersion": "networking.istio.io/v1alpha3", "kind": "EnvoyFilter"}
    spec = {"workloadSelector": {"labels": {"app": "bank"}}}
    text = "\n---\n".join(
        json.dumps({**head, "metadata": {"name": name}, "spec": {**spec, "configPatches": patches}})
        for name, patches in filters.items()
    )
    done = m.control.weft("convert", "-f", "-", text="---\n" + text)
    assert done.returncode == 0 and "name: e-1-2\n" in done.stdout, done
    m.apply(done.stdout)
    assert 'abcdefghi"' in m["client"].http("http://bank:8081/", headers={"x-order": "a"}).body


@pytest.mark.parametrize(
    "item, named",
    [
        ({"applyTo": "CLUSTER", "patch": {"operation": "ADD", "value": {"name": "c"}}}, "ServiceEntry"),
        (patch(operation="REPLACE"), "REPLACE"),
        (patch(operation="INSERT_AFTER"), "INSERT_AFTER at envoy.filters.http.router"),
        (patch(context="GATEWAY"), "GATEWAY"),
        (patch(name="virtualInbound"), "name cannot be converted"),
        (patch(config={"source_codes": {}}), "source_codes"),
        (patch(config={"inlineCode": "function ("}), "inlineCode"),
        (patch(config={"inlineCode": "function envoy_on_request(h) h:setUpstreamOverrideHost('a') end"}), "lacks that"),
        (inserting({"typed_config": {"@type": "x/envoy.extensions.filters.http.wasm.v3.Wasm"}}), "WasmPlugin"),
        (inserting({"typed_config": {"@type": "x/udpa.type.v1.TypedStruct", "type_url": "x/v3.Lua"}}), "directly"),
        (inserting({"config": {"inlineCode": "x = 1"}}), "directly"),
        ("text", "cannot be converted"),
    ],
)
def test_anything_else_is_refused_by_name(m, item, named):
    done = convert(m, [patch(), item])
    assert done.returncode == 4 and done.stdout == "" and named in done.stderr, done.stderr


def test_a_cluster_at_localhost_gets_an_entry_for_the_loopback_address(m):
    endpoint = {"endpoint": {"address": {"socket_address": {"address": "localhost", "port_value": 8181}}}}
    cluster = {"name": "opa", "load_assignment": {"endpoints": [{"lb_endpoints": [endpoint]}]}}
    done = convert(m, [patch(), {"applyTo": "CLUSTER", "patch": {"operation": "ADD", "value": cluster}}])
    assert done.returncode == 0 and "address: 127.0.0.1" in done.stdout.replace('"', ""), done
