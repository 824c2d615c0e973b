"""What a gateway does to requests on their way: edits, extensions, copies and records."""

import resource

import usage
from features.documents import gateway, outside, provider, routes, telemetry
from features.row import FLAT, GROWS, Control, Job, Rows
from features.rows_access import WITHOUT
from features.scene_edge import BACKEND, PASS, TO_BACKEND, Edge, Load, paths
from growth_shapes import EDGE, Spec, document
from mesh import ROOT, wait_until

EXTENSIONS = "extensions.istio.io/v1alpha1"
LUA = 'function envoy_on_response(handle) handle:headers():add("x-%s", "seen") end'
ROOT_PATH = Load(paths("/"))


def with_route(e: Edge, **members: object) -> None:
    e.apply(gateway("www") + routes("www", [{**TO_BACKEND, **members}]))


def set_headers(e: Edge) -> Job:
    names = e.words(e.size)
    with_route(e, headers={"response": {"set": {f"x-{name}": name for name in names}}})
    e.check("/", f"x-{names[-1]}: {names[-1]}")
    return e.load(ROOT_PATH)


def nginx_set_headers(e: Edge) -> Job:
    added = "".join(f"add_header x-{name} {name};" for name in e.words(e.size))
    return e.nginx(ROOT_PATH, f"location / {{ {added} {PASS} }}")


def many_headers(e: Edge) -> Load:
    return Load(paths("/"), flags=(*Load.flags, *(f"-Hx-{name}: {e.word()}" for name in e.words(e.size))))


def pass_headers(e: Edge) -> Job:
    e.publish()
    return e.load(many_headers(e))


def cors(e: Edge) -> Job:
    origins = [f"https://{name}.test" for name in e.words(e.size)]
    with_route(e, corsPolicy={"allowOrigins": [{"exact": origin} for origin in origins]})
    e.check("/", f"access-control-allow-origin: {origins[-1]}", origin=origins[-1])
    return e.load(Load(paths("/"), flags=(*Load.flags, "-H", f"origin: {origins[-1]}")))


def scripts(e: Edge) -> Job:
    specs = {name: {"selector": EDGE, "lua": {"inlineCode": LUA % name}} for name in e.words(e.size)}
    e.publish("".join(document("TrafficExtension", name, spec, EXTENSIONS) for name, spec in specs.items()))
    e.check("/", *(f"x-{name}: seen" for name in specs))
    return e.load(ROOT_PATH)


def module(e: Edge) -> Job:
    # The engine reserves more addresses than the limit on memory allows, and uses few of them.
    limits = resource.prlimit(e.edge.agent.pid, resource.RLIMIT_DATA)
    for pid in usage.family(e.edge.agent.pid):
        resource.prlimit(pid, resource.RLIMIT_DATA, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    e.undo.callback(resource.prlimit, e.edge.agent.pid, resource.RLIMIT_DATA, limits)
    spec = {"selector": EDGE, "url": f"file://{ROOT}/build/tester.wasm"}
    e.publish(document("WasmPlugin", "tester", spec, EXTENSIONS))
    wait_until("the module runs", lambda: e.check("/", "status 200", "x-seen: yes"))
    return e.load(many_headers(e))


def mirrors(e: Edge) -> Job:
    names = e.words(e.size)
    e.apply("".join(outside(name, [e.backend.ip4]) for name in names))
    with_route(e, mirrors=[{"destination": {"host": f"{name}.example.net"}} for name in names])
    e.check("/", "status 200")
    wait_until("the mirror is called", lambda: names[-1] in e.edge.metrics())
    return e.load(Load(paths("/"), 1000))


def labels(e: Edge) -> Job:
    names = e.words(e.size)
    tags: Spec = {name: {"value": f"request.method == 'GET' ? '{name}' : 'other'"} for name in names}
    e.publish(telemetry(metrics=[{"overrides": [{"match": {"metric": "REQUEST_COUNT"}, "tagOverrides": tags}]}]))
    e.check("/", "status 200")
    wait_until("the label is there", lambda: f'{names[-1]}="{names[-1]}"' in e.edge.metrics())
    return e.load(ROOT_PATH)


def access_log(e: Edge) -> Job:
    path, names = e.edge.state / "requests.log", e.words(e.size)
    text = " ".join(f"{name}=%REQ(:method)%" for name in names) + "\n"
    log = provider(envoyFileAccessLog={"path": str(path), "logFormat": {"text": text}})
    e.publish(log + telemetry(accessLogging=[{"providers": [{"name": "own"}]}]))
    e.check("/", "status 200")
    wait_until("the request is logged", lambda: f"{names[-1]}=GET" in path.read_text())
    return e.load(ROOT_PATH)


def nginx_access_log(e: Edge) -> Job:
    text = " ".join(f"{name}=$request_method" for name in e.words(e.size))
    site = f"access_log {e.peer.dir}/requests own buffer=64k; location / {{ {PASS} }}"
    return e.nginx(ROOT_PATH, site, f"log_format own '{text}';")


def traces(e: Edge) -> Job:
    tags = {name: {"literal": {"value": name}} for name in e.words(e.size)}
    collector = provider(opentelemetry={"service": BACKEND, "port": 80, "http": {"path": "/v1/traces"}})
    tracing = {"providers": [{"name": "own"}], "randomSamplingPercentage": 100, "customTags": tags}
    e.publish(collector + telemetry(tracing=[tracing]))
    e.check("/", "x-trace: 00-")
    return e.load(ROOT_PATH)


rows = Rows(Edge)
add = rows.add
add("gateway/headers", GROWS, (8, "headers"), pass_headers, Control("nginx", lambda e: e.nginx(many_headers(e))))
add("gateway/set-headers", GROWS, (3, "headers"), set_headers, Control("nginx", nginx_set_headers))
add("gateway/cors", FLAT, (10, "origins"), cors, WITHOUT)
add("gateway/lua", GROWS, (1, "scripts"), scripts, WITHOUT)
add("gateway/wasm", GROWS, (4, "headers"), module, WITHOUT)
add("gateway/mirrors", GROWS, (1, "mirrors"), mirrors, WITHOUT)
add("gateway/metric-labels", GROWS, (1, "expressions"), labels, WITHOUT)
add("gateway/access-log", GROWS, (4, "fields"), access_log, Control("nginx", nginx_access_log))
add("gateway/traces", GROWS, (2, "tags"), traces, WITHOUT)
