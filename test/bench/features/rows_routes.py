"""How a gateway finds the site, the route and the endpoint of a request."""

from features.documents import DOMAIN, gateway, routes, site
from features.row import FLAT, Control, Job, Rows
from features.scene_edge import BACKEND, PASS, TO_BACKEND, Edge, Load, paths
from growth_shapes import Spec, document
from sites import must

MOVED = {"redirect": {"uri": "/moved"}}
SAMPLE = 50  # of the paths that a load asks for


def among_sites(e: Edge) -> Job:
    """The site is that of the connection, and so the same for all requests."""
    e.publish("".join(site(name, BACKEND) for name in e.words(e.size)))
    return e.load(Load(paths("/")))


def nginx_sites(e: Edge) -> str:
    return "".join(f"server {{ listen 443; server_name {name}.{DOMAIN}; return 404; }}\n" for name in e.words(e.size))


def tree(e: Edge) -> list[str]:
    sections = e.words(20)
    return [f"/{e.random.choice(sections)}/{name}" for name in e.words(e.size)]


def routed(e: Edge, matches: list[Spec], load: Load) -> Job:
    """Only what matches is passed on."""
    e.apply(gateway("www") + routes("www", [*({**TO_BACKEND, "match": [match]} for match in matches), MOVED]))
    e.check("/other", "status 301")
    return e.load(load)


def some(e: Edge, known: list[str], ending: str) -> Load:
    return Load(paths(*(path + ending for path in e.random.choices(known, k=SAMPLE))))


def by_path(e: Edge, kind: str, pattern: str, ending: str) -> Job:
    known = tree(e)
    return routed(e, [{"uri": {kind: path + pattern}} for path in known], some(e, known, ending))


def nginx_by_path(kind: str, pattern: str, ending: str) -> Control[Edge]:
    def job(e: Edge) -> Job:
        known = tree(e)
        locations = "".join(f"location {kind}{path}{pattern} {{ {PASS} }}\n" for path in known)
        return e.nginx(some(e, known, ending), locations + "location / { return 301 /moved; }")

    return Control("nginx", job)


def by_header(e: Edge) -> Job:
    tenants = e.words(e.size)
    load = Load(paths("/"), flags=(*Load.flags, "-H", f"x-tenant: {tenants[e.size * 3 // 4]}"))
    return routed(e, [{"headers": {"x-tenant": {"exact": tenant}}} for tenant in tenants], load)


def http_routes(e: Edge) -> Job:
    version, known = "gateway.networking.k8s.io/v1", tree(e)
    listener = {"name": "https", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "ec"}]}}
    text = document("Gateway", "edge", {"gatewayClassName": "istio", "listeners": [listener]}, version)
    backend = {"group": "networking.istio.io", "kind": "Hostname", "name": BACKEND, "port": 80}
    for i, path in enumerate(known):
        rules = [{"matches": [{"path": {"value": path}}], "backendRefs": [backend]}]
        text += document("HTTPRoute", f"r{i}", {"parentRefs": [{"name": "edge"}], "rules": rules})
    e.apply(text)
    e.check("/other", "status 404")
    return e.load(some(e, known, "/7"))


def balanced(e: Edge, balancer: Spec) -> Job:
    """The endpoints differ in their ports, and the kernel leads them all to one."""
    rule = (
        "table ip pool { chain ports { type nat hook prerouting priority 0; tcp dport 10000-19999 redirect to 80; }; }"
    )
    must(e.backend.run("nft", rule))
    e.undo.callback(e.backend.run, "nft delete table ip pool")
    ports = e.random.sample(range(10000, 20000), e.size)
    spec = {"hosts": ["pool.example.net"], "ports": [{"number": 80, "name": "http", "protocol": "HTTP"}]}
    endpoints = [{"address": e.backend.ip4, "ports": {"http": port}} for port in ports]
    text = document("ServiceEntry", "pool", {**spec, "resolution": "STATIC", "endpoints": endpoints})
    text += document(
        "DestinationRule", "pool", {"host": "pool.example.net", "trafficPolicy": {"loadBalancer": balancer}}
    )
    e.apply(text + site("www", "pool.example.net"))
    return e.load(Load(paths(*(f"/?user={user}" for user in e.words(SAMPLE)))))


rows = Rows(Edge)
add = rows.add
add(
    "gateway/sites",
    FLAT,
    (100, "sites"),
    among_sites,
    Control("nginx", lambda e: e.nginx(Load(paths("/")), more=nginx_sites(e))),
)
add("gateway/exact-paths", FLAT, (300, "routes"), lambda e: by_path(e, "exact", "", ""), nginx_by_path("= ", "", ""))
add("gateway/prefixes", FLAT, (300, "routes"), lambda e: by_path(e, "prefix", "/", "/7"), nginx_by_path("", "/", "/7"))
add(
    "gateway/regular-expressions",
    FLAT,
    (20, "routes"),
    lambda e: by_path(e, "regex", "/[0-9]+", "/7"),
    nginx_by_path("~ ^", "/[0-9]+$", "/7"),
)
add("gateway/header-routes", FLAT, (100, "routes"), by_header)
add("gateway/http-routes", FLAT, (100, "HTTPRoutes"), http_routes)
add("gateway/least-request", FLAT, (10, "endpoints"), lambda e: balanced(e, {"simple": "LEAST_REQUEST"}))
add(
    "gateway/consistent-hash",
    FLAT,
    (10, "endpoints"),
    lambda e: balanced(e, {"consistentHash": {"httpQueryParameterName": "user"}}),
)
