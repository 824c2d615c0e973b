"""Documents in which chosen lists are as long as asked. The lists come from `weft schema`, so new ones are included.

A document begins as its kind's entry in BASES. Each message on the way to a list gets its required members, and
what NEEDS says for its name. Values come from VALUES by the name of their field, and else from their type.
"""

import base64
import copy
import dataclasses
import functools
import hashlib
import itertools
import json
import subprocess

from mesh import binary

WEB = "web.default.svc.cluster.local"
OUTSIDE = "outside.test"
GATEWAY_GROUP = "gateway.networking.k8s.io"
TO_WEB = {"destination": {"host": WEB, "port": {"number": 8080}}}
BACKEND = {"name": "web", "port": 8080}
ROUTE = {"parentRefs": [{"name": "public"}], "rules": [{"backendRefs": [BACKEND]}]}
JWKS = '{"keys":[{"kty":"oct","k":"c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0LXNlY3JldA"}]}'
MODULE = "file:///nowhere/module.wasm"
COLLECTOR = {"service": WEB, "port": 8080}
CLAIM = {"claim": ["sub"], "values": ["a"]}
IN_ROOT = ("MeshConfig", "MeshNetworks", "IdentityProvider")

# The names are those of the documents in SURROUNDINGS, which they replace.
BASES = {
    "Gateway": {"selector": {"app": "public"}, "servers": [{}]},
    "VirtualService": {"hosts": [WEB, OUTSIDE], "gateways": ["mesh", "long"], "http": [{"route": [TO_WEB]}]},
    "DestinationRule": {"host": OUTSIDE},
    "ServiceEntry": {"hosts": [OUTSIDE], "ports": [{}], "resolution": "STATIC"},
    "WorkloadEntry": {"address": "127.1.0.1"},
    "Service": {"ports": [{}]},
    "WorkloadGroup": {"template": {}},
    "Sidecar": {"egress": [{"hosts": ["*/*"]}]},
    "RequestAuthentication": {"jwtRules": [{}]},
    "AuthorizationPolicy": {"rules": [{}]},
    "WasmPlugin": {"url": MODULE, "failStrategy": "FAIL_OPEN"},
    "TrafficExtension": {"wasm": {"url": MODULE, "failStrategy": "FAIL_OPEN"}},
    "RateLimit": {"limits": [{}]},
    "IdentityProvider": {"issuer": "https://127.0.0.1:1", "audience": "weft", "jwks": JWKS, "operators": [{}]},
    "KubernetesGateway": {"gatewayClassName": "istio", "listeners": [{}]},
    "HTTPRoute": ROUTE,
    "GRPCRoute": ROUTE,
    "TLSRoute": {**ROUTE, "hostnames": ["a.test"]},
    "TCPRoute": ROUTE,
    "ReferenceGrant": {"from": [{}], "to": [{}]},
}
NAMES_ENTRIES_OF = {("ServiceEntry", "endpoints", "ports"): ("ServiceEntry", "ports")}
SERIAL = itertools.count()
NAMES = {"KubernetesGateway": "public", "MeshConfig": "default", "MeshNetworks": "default"}


def address(i):
    return f"127.{1 + (i >> 16)}.{i >> 8 & 255}.{i & 255}"


def block(i):
    return f"10.{100 + (i >> 15) % 128}.{i >> 7 & 255}.{(i & 127) * 2}/32"


def host(i):
    return f"h{i}.test"


def digest(i):
    return hashlib.sha256(str(i).encode())


@functools.cache
def authority():
    words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /dev/null -subj /CN=other -days 400"
    return subprocess.run(["openssl", *words.split()], capture_output=True, text=True, check=True).stdout


def one_of(*values):
    return lambda i: values[i % len(values)]


def by_names(table):
    return {name: value for names, value in table.items() for name in names.split()}


# A key is the end of a path, without indexes; the longest that fits counts. A map's key is at "NAME.key".
VALUES = by_names(
    {
        "hosts hostnames sniHosts notHosts subjectAltNames trustDomains trustDomainAliases": host,
        "notTrustDomains": lambda i: "*." + host(i),
        "egress.hosts": lambda i: "*/" + (host(i) if i > 1 else (WEB, OUTSIDE)[i]),
        "servers.hosts": lambda i: host(i) if i else "*",
        "VirtualService.gateways match.gateways": lambda i: "long" if i else "mesh",
        "ipBlocks notIpBlocks remoteIpBlocks notRemoteIpBlocks destinationSubnets trustedProxies hosts.from": block,
        "ServiceEntry.addresses": block,
        "operation.ports notPorts": lambda i: str(i + 1),
        "paths notPaths": lambda i: f"/p{i}",
        "principals notPrincipals": lambda i: f"cluster.local/ns/n/sa/s{i}",
        "requestPrincipals notRequestPrincipals": lambda i: f"issuer/s{i}",
        "methods notMethods": lambda i: f"M{i}",
        "allowMethods": one_of("GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"),
        "cors.allowOrigins allowOrigin": lambda i: "https://" + host(i),
        "verifyCertificateSpki": lambda i: base64.b64encode(digest(i).digest()).decode(),
        "verifyCertificateHash": lambda i: digest(i).hexdigest(),
        "cipherSuites": one_of("ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"),
        "ecdhCurves": one_of("X25519", "P-256"),
        "outlierDetectionHttpErrorCodes codes": one_of(500, 502, 503, 504),
        "portLevelMtls.key": lambda i: str(i + 1),
        "to.key": lambda i: f"r{i}/*",
        "distribute.to": lambda i: 0 if i else 100,
        "defaultProviders.tracing defaultProviders.metrics defaultProviders.accessLogging": lambda i: f"n{i}",
        "hosts.services": lambda i: f"default/s{i}",
    }
)

# What a message needs besides its required members, or in their place. `i` is its index in its list.
NEEDS = by_names(
    {
        "servers": lambda i: {
            "port": {"number": 10000 + i % 256, "name": f"p{i}", "protocol": "HTTP"},
            "hosts": [host(i) if i > 255 else "*"],
        },
        "servers.tls": lambda i: {"mode": "MUTUAL", "credentialName": "site"},
        "ingress.tls": lambda i: {
            "mode": "MUTUAL",
            **dict.fromkeys(("serverCertificate", "privateKey", "caCertificates"), "/nowhere"),
        },
        "tlsCertificates": lambda i: {"serverCertificate": f"/nowhere/{i}.crt", "privateKey": f"/nowhere/{i}.key"},
        "VirtualService.http": lambda i: {"match": [{"uri": {"exact": f"/r{i}"}}], "route": [TO_WEB]},
        "http.match": lambda i: {"uri": {"exact": f"/m{i}"}},
        "VirtualService.tls": lambda i: {"match": [{"sniHosts": [OUTSIDE], "port": 1 + i}], "route": [TO_WEB]},
        "tls.match": lambda i: {"sniHosts": [OUTSIDE], "destinationSubnets": [block(i)]},
        "tcp": lambda i: {"match": [{"destinationSubnets": [block(i)]}], "route": [TO_WEB]},
        "tcp.match": lambda i: {"destinationSubnets": [block(i)]},
        "route": lambda i: {**TO_WEB, "weight": 1},
        "mirrors": lambda i: TO_WEB,
        "match.headers queryParams withoutHeaders corsPolicy.allowOrigins": lambda i: {"exact": f"v{i}"},
        "matches.headers matches.queryParams": lambda i: {},
        "httpCookie": lambda i: {"name": "session"},
        "distribute": lambda i: {"from": f"r{i}/*", "to": {"r0/*": 100}},
        "failover": lambda i: {"from": f"r{i}", "to": "spare"},
        "trafficPolicy.tls portLevelSettings.tls": lambda i: {"mode": "SIMPLE"},
        "portLevelSettings": lambda i: {"port": {"number": 80 + i}, "outlierDetection": {"consecutive5xxErrors": 3}},
        "ServiceEntry.ports": lambda i: {"number": 80 + i, "name": f"n{i}", "protocol": "HTTP"},
        "ServiceEntry.endpoints": lambda i: {"address": address(i)},
        "portLevelMtls": lambda i: {"mode": "PERMISSIVE"},
        "Service.ports": lambda i: {"port": 80 + i, "name": f"http-{i}"},
        "httpGet": lambda i: {"port": 80},
        "httpHeaders": lambda i: {"name": f"n{i}", "value": "v"},
        "ingress": lambda i: {
            "port": {"number": 10000 + i, "name": f"p{i}", "protocol": "HTTP"},
            "defaultEndpoint": "127.0.0.1:8080",
        },
        "egress": lambda i: {"port": {"number": 80 + i, "name": f"p{i}", "protocol": "HTTP"}, "hosts": ["*/*"]},
        "targetRefs": lambda i: {"kind": "Service", "name": f"s{i}" if i else "web"},
        "jwtRules": lambda i: {"issuer": f"i{i}", "jwks": JWKS},
        "outputClaimToHeaders": lambda i: {"header": f"n{i}", "claim": f"c{i}"},
        "rules.from": lambda i: {"source": {"notIpBlocks": [block(i)]}},
        "rules.to": lambda i: {"operation": {"paths": [f"/t{i}"]}},
        "rules.when": lambda i: {"key": f"request.headers[n{i}]", "values": ["v"]},
        "customTags": lambda i: {"literal": {"value": "v"}},
        "tagOverrides": lambda i: {"value": "'v'"},
        "match.ports": lambda i: {"number": 8080 + i},
        "env": lambda i: {"name": f"N{i}"},
        "extensionProviders": lambda i: {"name": f"n{i}", "prometheus": {}},
        "envoyExtAuthzHttp zipkin opentelemetry envoyOtelAls": lambda i: COLLECTOR,
        "opentelemetry.http envoyOtelAls.http": lambda i: {"path": "/v1"},
        "zipkin.headers opentelemetry.http.headers envoyOtelAls.http.headers initialMetadata": lambda i: {
            "name": f"n{i}",
            "value": "v",
        },
        "caCertificates": lambda i: {"pem": authority(), "trustDomains": [f"d{i}.test"]},
        "networks.endpoints": lambda i: {"fromCidr": block(next(SERIAL))},
        "networks.gateways": lambda i: {"address": address(i), "port": 15443},
        "users": lambda i: {"name": f"u{i}", "passwordHash": "$2b$04$" + "a" * 21 + "e" + "a" * 30 + "e"},
        "limits": lambda i: {"name": f"n{i}", "requests": 100},
        "IdentityProvider.hosts": lambda i: {"when": [CLAIM], "machineClaim": ["sub"], "services": ["default/web"]},
        "operators": lambda i: {"when": [CLAIM], "role": "edit", "namespaces": ["shop"]},
        "when": lambda i: {"claim": [f"c{i}"], "values": ["a"]},
        "listeners": lambda i: {"name": f"l{i}", "port": 9000 + i, "protocol": "HTTP"},
        "listeners.tls": lambda i: {"certificateRefs": [{"name": "site"}]},
        "allowedRoutes.namespaces": lambda i: {"from": "Selector"},
        "matchExpressions": lambda i: {"key": f"k{i}", "operator": "NotIn", "values": ["v"]},
        "kinds": lambda i: {"kind": "HTTPRoute"},
        "KubernetesGateway.addresses": lambda i: {"value": address(i)},
        "validation": lambda i: {"caCertificateRefs": [{}]},
        "BackendTLSPolicy.targetRefs": lambda i: {"name": f"n{i}"},
        "validation.subjectAltNames": lambda i: {"type": "Hostname", "hostname": host(i)},
        "caCertificateRefs": lambda i: {"group": "", "kind": "ConfigMap", "name": f"n{i}"},
        "perPort": lambda i: {"port": 9000 + i},
        "parentRefs": lambda i: {"name": f"g{i}" if i else "public"},
        "HTTPRoute.rules GRPCRoute.rules TLSRoute.rules TCPRoute.rules": lambda i: {"backendRefs": [BACKEND]},
        "HTTPRoute.rules.matches": lambda i: {"path": {"value": f"/m{i}"}},
        "GRPCRoute.rules.matches": lambda i: {"method": {"service": f"s{i}"}},
        "backendRefs": lambda i: BACKEND,
        "rules.filters": lambda i: {"type": "RequestMirror", "requestMirror": {"backendRef": BACKEND}},
        "backendRefs.filters": lambda i: {"type": "RequestHeaderModifier", "requestHeaderModifier": {"remove": ["a"]}},
        "ReferenceGrant.from": lambda i: {"group": GATEWAY_GROUP, "kind": "HTTPRoute", "namespace": f"n{i}"},
        "ReferenceGrant.to": lambda i: {"group": "", "kind": "Service", "name": f"n{i}"},
    }
)


def drop(*names):
    return lambda message: [message.pop(name, None) for name in names]


def become_filter(name):
    def change(message):
        message.pop("requestMirror", None)
        message.pop("requestHeaderModifier", None) if name != "requestHeaderModifier" else None
        message["type"] = "CORS" if name == "cors" else name[0].upper() + name[1:]

    return change


# How a message changes when a path goes through this member of it.
BESIDE = by_names(
    {
        "servers.tls ingress.tls": lambda m: m["port"].update(protocol="HTTPS"),
        "listeners.tls": lambda m: m.update(protocol="HTTPS"),
        "credentialNames": drop("credentialName"),
        "tlsCertificates": lambda m: (drop("credentialName")(m), m.update(mode="SIMPLE")),
        "VirtualService.tls": lambda m: m.update(hosts=["*.test"]),
        "PeerAuthentication.portLevelMtls": lambda m: m.setdefault("selector", {"matchLabels": {"app": "web"}}),
        "Sidecar.ingress": lambda m: m.setdefault("workloadSelector", {"labels": {"app": "web"}}),
        "DestinationRule.subsets": lambda m: m.setdefault("trafficPolicy", {"tls": {"mode": "SIMPLE"}}),
        "envoyExtAuthzHttp zipkin opentelemetry envoyOtelAls": drop("prometheus"),
        "login": drop("jwks"),
        "requestHeaderModifier": become_filter("requestHeaderModifier"),
        "responseHeaderModifier": become_filter("responseHeaderModifier"),
        "cors": become_filter("cors"),
    }
)


def find(table, path):
    return next((table[key] for at in range(len(path)) if (key := ".".join(path[at:])) in table), None)


def type_of(schema):
    return schema["type"][0] if isinstance(schema["type"], list) else schema["type"]


def entries_of(schema):
    """The schema of the entries of a list or map, or None."""
    entries = schema.get("items", schema.get("additionalProperties"))
    return entries if isinstance(entries, dict) else None


@dataclasses.dataclass(frozen=True)
class List:
    path: tuple  # the kind, and the names of the fields
    bound: int | None

    def __str__(self):
        return ".".join(self.path)

    def holds(self, other):
        return other.path[: len(self.path)] == self.path


class Schemas:
    def __init__(self):
        cases = json.loads(subprocess.check_output([binary(), "schema"]))["allOf"]
        self.kinds = {case["then"]["title"]: case["then"]["properties"] for case in cases if "title" in case["then"]}
        self.lists = [found for kind, top in self.kinds.items() for found in self._lists(top["spec"], (kind,))]

    def _lists(self, schema, path):
        entries = entries_of(schema)
        if entries is not None:
            yield List(path, schema.get("maxItems", schema.get("maxProperties")))
        for name, member in (entries or schema).get("properties", {}).items():
            yield from self._lists(member, (*path, name))

    def named(self, text):
        return next(found for found in self.lists if str(found) == text)

    def documents(self, lengths):
        """One document for each kind of `lengths`, which maps lists to their numbers of entries."""
        wanted = {found.path: length for found, length in lengths.items()}
        for path, other in NAMES_ENTRIES_OF.items():
            if path in wanted:
                wanted[other] = max(wanted[path], wanted.get(other, 0))
        return [self.document(kind, wanted) for kind in dict.fromkeys(path[0] for path in wanted)]

    def document(self, kind, wanted):
        top = self.kinds[kind]
        return {
            "apiVersion": top["apiVersion"]["enum"][0],
            "kind": top["kind"]["enum"][0],
            "metadata": {
                "name": NAMES.get(kind, "long"),
                "namespace": "istio-system" if kind in IN_ROOT else "default",
            },
            "spec": self._message(top["spec"], (kind,), BASES.get(kind, {}), wanted, 0),
        }

    def _message(self, schema, path, given, wanted, i):
        needs = find(NEEDS, path)
        message = copy.deepcopy({**(needs(i) if needs else {}), **given})
        on_the_way = list(dict.fromkeys(p[len(path)] for p in wanted if p[: len(path)] == path and len(p) > len(path)))
        for name in on_the_way:
            (find(BESIDE, (*path, name)) or id)(message)
        for name in dict.fromkeys([*message, *schema.get("required", []), *on_the_way]):
            is_open = name not in message or message[name] == [{}]
            if is_open or name in on_the_way:
                message[name] = self._value(schema["properties"][name], (*path, name), message.get(name), wanted, i)
        return message

    def _value(self, schema, path, given, wanted, i):
        entries = entries_of(schema)
        if entries is None:
            return self._entry(schema, path, given, wanted, i)
        if path not in wanted and isinstance(given, list):
            return [self._entry(entries, path, given[0], wanted, i)]
        values = [self._entry(entries, path, None, wanted, k) for k in range(wanted.get(path, 1))]
        key = find(VALUES, (*path, "key")) or "n{}".format
        return values if type_of(schema) == "array" else {key(k): value for k, value in enumerate(values)}

    def _entry(self, schema, path, given, wanted, i):
        if type_of(schema) == "object":
            return self._message(schema, path, given or {}, wanted, i)
        if value := find(VALUES, path):
            return value(i)
        return schema["enum"][0] if "enum" in schema else f"n{i}" if type_of(schema) == "string" else i + 1
