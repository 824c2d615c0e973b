"""Policies, tokens, passwords and limits at a gateway. Each row also sees a request refused."""

import base64
import json

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils
from features.documents import DOMAIN, provider, rule, site
from features.row import FLAT, Control, Job, Rows
from features.rows_routes import nginx_sites
from features.scene_edge import BACKEND, PASS, SITE, Edge, Load, paths
from growth_shapes import EDGE, Spec, document, policy
from jwt import encode

PASSWORD, PASSWORD_HASH = "U*U", "$2y$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"
SESSION = Load(paths("/"), flags=(*Load.flags, "-H", "cookie: session=ann"))
WITHOUT: Control[Edge] = Control("without", Edge.without_feature, is_peer=False)


def guarded(e: Edge, documents: str, load: Load, refusal: int = 403) -> Job:
    e.publish(documents)
    e.check("/refused", f"status {refusal}")
    return e.load(load)


def operations(e: Edge, form: str) -> Job:
    names = e.words(e.size)
    rules = [rule(methods=["GET"], paths=[form.replace("NAME", name)]) for name in names]
    load = Load(paths(*(f"/api/acme/{name}/7" for name in e.random.choices(names, k=50))))
    return guarded(e, policy("api", EDGE, "ALLOW", rules), load)


def policy_for_each_site(e: Edge) -> Job:
    names = e.words(e.size)
    rules = {name: rule({"ipBlocks": e.addresses(1)}, hosts=[f"{name}.{DOMAIN}"]) for name in names}
    rules["www"] = rule({"ipBlocks": [e.visitor.ip4]}, hosts=[SITE], paths=["/"])
    policies = "".join(policy(name, EDGE, "ALLOW", [one]) for name, one in rules.items())
    return guarded(e, policies + "".join(site(name, BACKEND) for name in names), Load(paths("/")))


def blocks(e: Edge) -> Job:
    rules = [rule({"ipBlocks": e.addresses(e.size)}), rule(paths=["/refused"], ports=["443"])]
    return guarded(e, policy("blocks", EDGE, "DENY", rules), Load(paths("/")))


def nginx_blocks(e: Edge) -> Job:
    listed = "geo $listed { default 0;\n" + "".join(f"{address} 1;\n" for address in e.addresses(e.size)) + "}"
    return e.nginx(Load(paths("/")), f"if ($listed) {{ return 403; }} location / {{ {PASS} }}", listed)


def api_keys(e: Edge) -> Job:
    keys = e.words(e.size)
    rules = [{"when": [{"key": "request.headers[x-key]", "values": [key]}]} for key in keys]
    load = Load(paths("/"), flags=(*Load.flags, "-H", f"x-key: {keys[e.size * 3 // 4]}"))
    return guarded(e, policy("keys", EDGE, "ALLOW", rules), load)


def tokens(e: Edge, users: int, issuers: int) -> Job:
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in e.words(issuers)}

    def token(user: str, issuer: str) -> str:
        claims = {"iss": issuer, "sub": user, "exp": 4102444800}
        text = f"{encode({'alg': 'ES256', 'kid': issuer})}.{encode(claims)}"
        signature = utils.decode_dss_signature(keys[issuer].sign(text.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{text}.{encode(b''.join(number.to_bytes(32) for number in signature))}"

    documents = policy("users", EDGE, "ALLOW", [rule({"requestPrincipals": ["*"]})])
    for name, key in keys.items():
        point = key.public_key().public_numbers()
        x, y = (encode(number.to_bytes(32)) for number in (point.x, point.y))
        public = json.dumps({"keys": [{"kty": "EC", "kid": name, "crv": "P-256", "x": x, "y": y}]})
        spec: Spec = {"selector": EDGE, "jwtRules": [{"issuer": name, "jwks": public}]}
        documents += document("RequestAuthentication", name, spec)
    urls = paths(*(f"/?access_token={token(user, e.random.choice(list(keys)))}" for user in e.words(users)))
    return guarded(e, documents, Load(e.random.choices(urls, k=4000), 4000, ("-c", 1, "-m", 32)))


def passwords(e: Edge) -> Job:
    names = e.words(e.size)
    text = document("Credential", "staff", {"users": [{"name": n, "passwordHash": PASSWORD_HASH} for n in names]})
    text += policy("staff", EDGE, "CUSTOM", [rule(hosts=[SITE])], provider={"credentialName": "staff"})
    secret = base64.b64encode(f"{names[-1]}:{PASSWORD}".encode()).decode()
    job = guarded(e, text, Load(paths("/"), flags=(*Load.flags, "-H", f"authorization: Basic {secret}")), 401)
    e.check("/", "status 200", authorization=f"Basic {secret}")
    return job


def authorizer(e: Edge) -> Job:
    rules = [rule(paths=[f"/{name}/*"]) for name in [*e.words(e.size), "refuse", "asked"]]
    e.publish(
        provider(envoyExtAuthzHttp={"service": BACKEND, "port": 80})
        + policy("asked", EDGE, "CUSTOM", rules, provider={"name": "own"})
    )
    e.check("/refuse/", "status 403")
    return e.load(Load(paths("/asked/")))


def nginx_authorizer(e: Edge) -> Job:
    return e.nginx(Load(paths("/asked/")), f"location / {{ auth_request /ask; {PASS} }} location = /ask {{ {PASS} }}")


def logins(e: Edge) -> Job:
    """As `weft publish --login` writes it for each site. The backend stands for oauth2-proxy."""

    def with_login(name: str) -> str:
        host = f"{name}.{DOMAIN}"
        one = rule(hosts=[host, f"{host}:*"], ports=["443"]) | {"when": [{"key": "connection.sni", "values": [host]}]}
        return policy(f"{name}-login", EDGE, "CUSTOM", [one], provider={"name": "own"})

    check = {"service": BACKEND, "port": 80, "pathPrefix": "/check", "includeRequestHeadersInCheck": ["cookie"]}
    text = provider(envoyExtAuthzHttp={**check, "headersToUpstreamOnAllow": ["x-auth-request-user"]})
    text += with_login("www") + "".join(site(name, BACKEND) + with_login(name) for name in e.words(e.size))
    job = guarded(e, text, SESSION, 401)
    e.check("/", "status 200", "x-user: ann", cookie="session=ann")
    return job


def nginx_logins(e: Edge) -> Job:
    locations = f"""location / {{ auth_request /check/; auth_request_set $user $upstream_http_x_auth_request_user;
            proxy_set_header Connection ''; proxy_set_header x-auth-request-user $user; {PASS} }}
        location = /check/ {{ {PASS} }}"""
    return e.nginx(SESSION, locations, nginx_sites(e))


def limits(e: Edge) -> Job:
    def limit(name: str, requests: int) -> str:
        rules = [{"name": name, "route": name, "requests": requests, "interval": "1h", "key": {"sourceIp": True}}]
        return document("RateLimit", name, {"selector": EDGE, "limits": rules})

    e.publish("".join(site(name, BACKEND) + limit(name, 10) for name in e.words(e.size)) + limit("www", 1))
    e.check("/", "status 200")
    e.check("/", "status 429")
    e.mesh.apply(limit("www", 10**9))
    return e.load(Load(paths("/")))


rows = Rows(Edge)
add = rows.add
add("gateway/policy-prefixes", FLAT, (50, "rules"), lambda e: operations(e, "/api/acme/NAME/*"), WITHOUT)
add("gateway/policy-templates", FLAT, (50, "rules"), lambda e: operations(e, "/api/{*}/NAME/{*}"), WITHOUT)
add("gateway/policy-headers", FLAT, (50, "rules"), api_keys, WITHOUT)
add("gateway/policies", FLAT, (50, "policies"), policy_for_each_site, WITHOUT)
add("gateway/address-blocks", FLAT, (1000, "blocks"), blocks, Control("nginx", nginx_blocks))
add("gateway/jwt-users", FLAT, (300, "users"), lambda e: tokens(e, e.size, 1), WITHOUT)
add("gateway/jwt-issuers", FLAT, (20, "issuers"), lambda e: tokens(e, 100, e.size), WITHOUT)
add("gateway/passwords", FLAT, (100, "users"), passwords, WITHOUT)
add("gateway/authorizer", FLAT, (20, "rules"), authorizer, Control("nginx", nginx_authorizer))
add("gateway/login", FLAT, (50, "sites"), logins, Control("nginx", nginx_logins))
add("gateway/rate-limits", FLAT, (50, "limits"), limits, WITHOUT)
