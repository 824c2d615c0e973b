"""Mocks of the issuers that the manual has recipes for, in one HTTPS server.

Each answers at its own host name with ".test" appended, and refuses what its manual or source says that it refuses.
Its clients are registered as weft's manual says. The paths of the endpoints are not the real ones, a person is chosen
by login_hint without a password, and a device may poll each second.
"""

import base64
import hashlib
import json
import os
import re
import ssl
import time
import uuid
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa

Json = dict[str, Any]
TEAMS = {"ann": ["sre"], "bob": ["store"], "eve": ["sales"]}
BASIC = ["openid", "profile", "email"]
KEY = rsa.generate_private_key(65537, 2048)


def encode(data: bytes | Json) -> str:
    raw = data if isinstance(data, bytes) else json.dumps(data).encode()
    return base64.urlsafe_b64encode(raw).rstrip(b"=").decode()


def opaque(size: int) -> str:
    return encode(os.urandom(size))[:size]


def rsa_key(kid: str = "one", **more: Any) -> Json:
    """The key that signs if its ID is "one", and otherwise one of the same size."""
    modulus = KEY.public_key().public_numbers().n.to_bytes(256) if kid == "one" else b"\xc1" + os.urandom(254) + b"\x01"
    return {"kty": "RSA", "use": "sig", "kid": kid, "e": "AQAB", "n": encode(modulus), **more}


def p384_key() -> Json:
    point = ec.generate_private_key(ec.SECP384R1()).public_key().public_numbers()
    return {
        "kty": "EC",
        "crv": "P-384",
        "kid": "ec",
        "x": encode(point.x.to_bytes(48)),
        "y": encode(point.y.to_bytes(48)),
    }


def sign(issuer: str, audience: str, claims: Json, seconds: int = 3600) -> str:
    now = int(time.time())
    body = {"iss": issuer, "aud": audience, "iat": now, "exp": now + seconds, **claims}
    text = encode({"alg": "RS256", "typ": "JWT", "kid": "one"}) + "." + encode(body)
    return text + "." + encode(KEY.sign(text.encode(), padding.PKCS1v15(), hashes.SHA256()))


class Refusal(Exception):
    def __init__(self, error: str, description: str = "", status: int = 400) -> None:
        self.body, self.status = {"error": error, "error_description": description}, status


@dataclass
class Issuer:
    path: str = ""
    keys: list[Json] = field(default_factory=lambda: [rsa_key(alg="RS256")])
    scopes: list[str] = field(default_factory=lambda: BASIC)
    scope_error: str = "invalid_scope"
    redirect: str = "(?!)"  # a pattern
    secrets: dict[str, str] = field(default_factory=lambda: {"CLIENT_ID": ""})
    device_client: str = "CLIENT_ID"
    device_needs_pkce: bool = False
    device_page: str = "verification_uri"
    pending_status: int = 400

    def claims(self, user: str, scopes: list[str]) -> Json:
        """Return those of the ID token."""
        raise Refusal("unsupported_grant_type")

    def userinfo(self, user: str, scopes: list[str]) -> Json:
        return self.claims(user, scopes)

    def access_token(self, claims: Json) -> str:
        return opaque(200)

    def platform_token(self, url: str, query: dict[str, str], headers: Any) -> Json | str:
        """Answer the request of a machine or a job for its own token."""
        raise Refusal("not_found", status=404)


def email_of(user: str, scopes: list[str], is_verified: bool = True) -> Json:
    return {"email": f"{user}@example.com", "email_verified": is_verified} if "email" in scopes else {}


class Entra(Issuer):
    def claims(self, user: str, scopes: list[str]) -> Json:
        """Without an app role there is no such claim. Ann has the most groups that a token lists, and Bob has more."""
        claims: Json = {
            "sub": f"pairwise-{user}",
            "tid": "TENANT_ID",
            "uti": opaque(22),
            "aio": opaque(300),
            "ver": "2.0",
        }
        if "profile" in scopes:
            claims.update(preferred_username=f"{user.title()}@example.com", oid=str(uuid.uuid4()))
        if user != "eve":
            claims["roles"] = TEAMS[user]
        if user == "bob":
            return {
                **claims,
                "_claim_names": {"groups": "src1"},
                "_claim_sources": {"src1": {"endpoint": "https://graph.test"}},
            }
        return {**claims, "groups": [str(uuid.uuid4()) for _ in range(200)]}

    def userinfo(self, user: str, scopes: list[str]) -> Json:
        return {"sub": f"pairwise-{user}", "name": user}

    def access_token(self, claims: Json) -> str:
        return opaque(2800)


class Azure(Issuer):
    cached = ""

    def platform_token(self, url: str, query: dict[str, str], headers: Any) -> Json:
        if headers["Metadata"] != "true" or "api-version" not in query:
            raise Refusal("invalid_request")
        if not re.fullmatch(r"api://(TENANT_ID/\S+|CLIENT_ID)", query["resource"]):
            raise Refusal("invalid_resource", "AADSTS500011")
        claims = {"sub": "OBJECT_ID", "oid": "OBJECT_ID", "appid": "a", "xms_mirid": "/subscriptions/s/scaleSets/web"}
        self.cached = self.cached or sign(url, query["resource"], claims, 86400)
        return {"access_token": self.cached, "expires_in": "86399", "token_type": "Bearer"}


class Google(Issuer):
    def claims(self, user: str, scopes: list[str]) -> Json:
        """Eve has a private account."""
        domain = {} if user == "eve" else {"hd": "example.com"}
        return {
            "sub": f"1{int.from_bytes(user.encode()):020}",
            "at_hash": opaque(22),
            **domain,
            **email_of(user, scopes),
        }

    def platform_token(self, url: str, query: dict[str, str], headers: Any) -> str:
        if headers["Metadata-Flavor"] != "Google":
            raise Refusal("forbidden", status=403)
        claims: Json = {"sub": "1070", "azp": "1070"}
        if query.get("format") == "full":
            machine = {"project_id": "shop-prod", "project_number": 7394, "instance_id": "152986662232938449"}
            claims.update(
                google={"compute_engine": machine}, email="web@shop-prod.iam.gserviceaccount.com", email_verified=True
            )
        return sign(url, query["audience"], claims)


class Keycloak(Issuer):
    def claims(self, user: str, scopes: list[str]) -> Json:
        """Groups are unlimited, as from a directory. Nobody has verified an address."""
        groups = [f"/directory/department-{i}/members" for i in range(400)] + [f"/{team}" for team in TEAMS[user]]
        claims = {"sub": f"uuid-{user}", "jti": opaque(36), "typ": "ID", "preferred_username": user, "groups": groups}
        return {**claims, **email_of(user, BASIC, is_verified=False)}

    def access_token(self, claims: Json) -> str:
        return sign("keycloak", "account", claims)


class Okta(Issuer):
    def claims(self, user: str, scopes: list[str]) -> Json:
        """The token of a code is thin: UserInfo has the groups."""
        return {"sub": f"00u{user}", "ver": 1, "jti": "ID." + opaque(43), "amr": ["pwd"]}

    def userinfo(self, user: str, scopes: list[str]) -> Json:
        groups = {"groups": [f"team-{i}" for i in range(99)] + TEAMS[user]} if "groups" in scopes else {}
        return {"sub": f"00u{user}", **groups, **email_of(user, scopes)}


class Dex(Issuer):
    def claims(self, user: str, scopes: list[str]) -> Json:
        groups = {"groups": TEAMS[user]} if "groups" in scopes else {}
        return {"sub": encode(user.encode()), "at_hash": opaque(22), **groups, **email_of(user, scopes)}


class Aws(Issuer):
    def platform_token(self, url: str, query: dict[str, str], headers: Any) -> Json:
        if query.get("algorithm") != "RS256":
            raise Refusal("ValidationError")
        machine = {
            "aws_account": "111122223333",
            "ec2_source_instance_arn": "arn:aws:ec2:eu-west-1:111122223333:instance/i-1",
        }
        claims = {"sub": "arn:aws:iam::111122223333:role/web", "jti": opaque(36), "https://sts.amazonaws.com/": machine}
        return {
            "WebIdentityToken": sign(url, query["audience"], claims, 300),
            "Expiration": "2030-01-01T00:00:00+00:00",
        }


class Vault(Issuer):
    def platform_token(self, url: str, query: dict[str, str], headers: Any) -> str:
        return sign(url, "weft-prod", {"sub": "entity", "machine": "entity", "role": "web", "namespace": "root"}, 86400)


class GitHub(Issuer):
    def platform_token(self, url: str, query: dict[str, str], headers: Any) -> Json:
        """The job's bearer token is the ID of its repository here."""
        repository = headers["Authorization"].removeprefix("Bearer ")
        claims = {"sub": "repo:acme/store:ref:refs/heads/main", "repository": "acme/store", "repository_id": repository}
        claims.update(ref="refs/heads/main", run_id="574", run_attempt="1", actor="octocat", jti=opaque(36))
        return {"count": 1, "value": sign(url, query.get("audience", "https://github.com/acme"), claims, 300)}


class GitLab(Issuer):
    def platform_token(self, url: str, query: dict[str, str], headers: Any) -> str:
        claims: Json = {
            "sub": "project_path:acme/store:ref_type:branch:ref:main",
            "project_path": "acme/store",
            "runner_id": 1,
        }
        claims.update(project_id=query["project"], ref="main", ref_path="refs/heads/main", ref_protected="true")
        claims.update(pipeline_id="574", job_id="302", user_login="octocat", jti=opaque(36))
        return sign(url, query["aud"], claims)


ENTRA_KEYS = [rsa_key(kid, x5t=kid, x5c=[opaque(1100)]) for kid in [*"abcdefgh", "one"]]  # without alg
ANY_PORT, ONE_PORT = r"http://localhost(:\d+)?/callback", r"http://localhost:8400/callback"
ISSUERS = {
    "login.microsoftonline.com": Entra("/TENANT_ID/v2.0", ENTRA_KEYS, scope_error="invalid_client", redirect=ANY_PORT),
    "sts.windows.net": Azure("/TENANT_ID/", ENTRA_KEYS),
    "accounts.google.com": Google(
        redirect=r"http://(127\.0\.0\.1|localhost):\d+(/.*)?",
        secrets={"CLIENT_ID": "CLIENT_SECRET", "DEVICE_CLIENT_ID": "DEVICE_CLIENT_SECRET"},
        device_client="DEVICE_CLIENT_ID",
        device_page="verification_url",
        pending_status=428,
    ),
    "keycloak.example.com": Keycloak(
        "/realms/REALM",
        [rsa_key("enc", use="enc", alg="RSA-OAEP"), rsa_key(alg="RS256", x5c=[opaque(900)])],
        redirect=ANY_PORT,
        device_needs_pkce=True,
    ),
    "example.okta.com": Okta(scopes=[*BASIC, "groups"], redirect=ONE_PORT),
    "dex.example.com": Dex("/dex", scopes=[*BASIC, "groups"], redirect=ONE_PORT, pending_status=401),
    "account-part.tokens.sts.global.api.aws": Aws(keys=[p384_key(), rsa_key(alg="RS256")]),
    "vault.example.com": Vault("/v1/identity/oidc"),
    "token.actions.githubusercontent.com": GitHub(),
    "gitlab.com": GitLab(),
}
GRANTS: dict[str, dict[str, str]] = {}  # by code, device code, user code or access token


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self, status: int, body: Json | str, location: str = "") -> None:
        data = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json; charset=utf-8")
        self.send_header("Content-Length", str(len(data)))
        if location:
            self.send_header("Location", location)
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        host, target = self.headers["Host"].lower(), urlsplit(self.path)
        self.issuer = ISSUERS[host.split(".test")[0]]
        self.url, self.base = f"https://{host}{self.issuer.path}", f"https://{host}"
        form = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.query = dict(parse_qsl(target.query) + parse_qsl(form))
        try:
            if target.path == self.issuer.path.rstrip("/") + "/.well-known/openid-configuration":
                self.answer(200, self.discovery())
            elif target.path == "/authorize":
                self.answer(302, "", self.authorize())
            elif target.path in ("/keys", "/device", "/activate", "/token", "/userinfo"):
                self.answer(200, getattr(self, target.path[1:])())
            else:
                self.answer(200, self.issuer.platform_token(self.url, self.query, self.headers))
        except Refusal as refusal:
            self.answer(refusal.status, refusal.body)

    do_POST = do_GET

    def discovery(self) -> Json:
        names = {
            "authorization": "authorize",
            "device_authorization": "device",
            "token": "token",
            "userinfo": "userinfo",
        }
        endpoints = {f"{name}_endpoint": f"{self.base}/{path}" for name, path in names.items()}
        return {
            "issuer": self.url,
            "jwks_uri": self.base + "/keys",
            "scopes_supported": self.issuer.scopes,
            **endpoints,
        }

    def keys(self) -> Json:
        return {"keys": self.issuer.keys}

    def check_scopes(self) -> None:
        if not set(self.query["scope"].split()) <= set(self.issuer.scopes):
            raise Refusal(self.issuer.scope_error, "a scope is unknown")

    def authorize(self) -> str:
        """Return the redirect. One that is not registered gets an error page instead."""
        query = self.query
        if query["client_id"] != "CLIENT_ID" or not re.fullmatch(self.issuer.redirect, query["redirect_uri"]):
            raise Refusal("redirect_uri_mismatch")
        try:
            self.check_scopes()
            back = {"code": opaque(900)}
            GRANTS[back["code"]] = query
        except Refusal as refusal:
            back = refusal.body
        return query["redirect_uri"] + "?" + urlencode({**back, "state": query["state"]})

    def device(self) -> Json:
        if self.query["client_id"] != self.issuer.device_client:
            raise Refusal("invalid_client", "wrong type of client", 401)
        if self.issuer.device_needs_pkce and "code_challenge_method" not in self.query:
            raise Refusal("invalid_request", "PKCE is required")
        self.check_scopes()
        codes = {"device_code": opaque(200), "user_code": uuid.uuid4().hex[:8]}
        GRANTS.update(dict.fromkeys(codes.values(), self.query))
        return {**codes, self.issuer.device_page: self.base + "/activate", "expires_in": 600, "interval": 1}

    def activate(self) -> str:
        GRANTS[self.query["user_code"]]["login_hint"] = self.query["login_hint"]
        return "done"

    def check_grant(self, grant: dict[str, str]) -> None:
        query = self.query
        if (
            query["client_id"] != grant["client_id"]
            or query.get("client_secret", "") != self.issuer.secrets[grant["client_id"]]
        ):
            raise Refusal("invalid_client", status=401)
        challenge = (
            encode(hashlib.sha256(query["code_verifier"].encode()).digest()) if "code_verifier" in query else None
        )
        if challenge != grant.get("code_challenge") or query.get("redirect_uri") != grant.get("redirect_uri"):
            raise Refusal("invalid_grant")
        was_polled, grant["polled"] = "polled" in grant, "yes"
        if "device_code" in query and not (was_polled and "login_hint" in grant):
            raise Refusal("authorization_pending", status=self.issuer.pending_status)

    def token(self) -> Json:
        grant = GRANTS[self.query.get("code") or self.query["device_code"]]
        self.check_grant(grant)
        claims = self.issuer.claims(grant["login_hint"], grant["scope"].split())
        if isinstance(self.issuer, (Google, Keycloak)):
            claims["azp"] = grant["client_id"]
        if "nonce" in grant:
            claims["nonce"] = grant["nonce"]
        access = self.issuer.access_token(claims)
        GRANTS[access] = grant
        return {"token_type": "Bearer", "access_token": access, "id_token": sign(self.url, grant["client_id"], claims)}

    def userinfo(self) -> Json:
        grant = GRANTS[self.headers["Authorization"].removeprefix("Bearer ")]
        return self.issuer.userinfo(grant["login_hint"], grant["scope"].split())


if __name__ == "__main__":
    server = ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("issuers.crt", "issuers.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()
