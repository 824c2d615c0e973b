"""Secrets stay with their role. Every place that can hold a secret gets a marker, and everything that each role can
read is searched for all of them. See "Secrets" in docs/explanations/threat-model.md."""

import base64
import contextlib
import gzip
import json
import os
import pathlib
import re
import subprocess
import uuid

import pytest
from conftest import APP
from jwt import encode
from mesh import NETNS_ETC, Mesh, binary, wait_until
from roles import ROUTES

VIEW_GROUP = 64242
AS = {
    "admin": [],
    "view": ["setpriv", "--reuid=64000", "--regid=64000", f"--groups={VIEW_GROUP}"],
    "no role": ["setpriv", "--reuid=64000", "--regid=64000", "--clear-groups"],
}
MEMBERS = ("web", "edge", "other")
API_VERSIONS = {
    "AuthorizationPolicy": "security.istio.io/v1",
    "Credential": "weft/v1",
    "Gateway": "networking.istio.io/v1",
    "MeshConfig": "mesh.istio.io/v1alpha1",
    "RequestAuthentication": "security.istio.io/v1",
    "Telemetry": "telemetry.istio.io/v1",
    "WasmPlugin": "extensions.istio.io/v1alpha1",
}


def document(kind, name, spec, namespace="default", **annotations):
    """As exported from Kubernetes: with a copy of itself in an annotation."""
    d = {"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": {"name": name, "namespace": namespace}}
    annotations["kubectl.kubernetes.io/last-applied-configuration"] = json.dumps({**d, "spec": spec})
    return {**d, "metadata": {**d["metadata"], "annotations": annotations}, "spec": spec}


def as_yaml(documents):
    return "".join(f"---\n{json.dumps(d)}\n" for d in documents)


class Secrets:
    """A mesh, and the markers in it. `web` has the policies, `edge` is a gateway, and `other` has neither."""

    def __init__(self, m):
        self.m, self.markers, self.readers = m, {}, {}
        control = m.host("control")
        groups = re.sub(r"(?m)^weft-view:.*\n?", "", pathlib.Path("/etc/group").read_text())
        (NETNS_ETC / control.ns / "group").write_text(f"{groups}weft-view:x:{VIEW_GROUP}:\n")
        m.server()
        m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        m.host("edge").service("edge", 0, kind="gateway", label_istio="edge").join()
        m.host("other").service("other", 8080, protocol="http").app("other", 8080, APP).join()
        envoy = m.host("envoy")
        envoy.service("envoy", 0, listen=f"{envoy.ip4}:8080", protocol="http").join(start=False)
        self.before = m.revision()
        self.documents = [*self.credentials(), *self.providers(), *self.policies()]
        self.text = as_yaml(self.documents)
        m.apply(self.text)
        self.plant("join token", marker=m.token()[-20:])
        self.path = "/" + self.plant("path of a request", "admin", "socket of other")
        query, header = self.plant("query of a request"), self.plant("header of a request")
        m.wait_service(m["other"], "http://other:8080/")
        assert m["other"].http(f"http://other:8080{self.path}?{query}", headers={"cookie": header}).status == 200
        m["other"].http("http://web:8080/")  # a caller must not learn the secrets of the service that it calls
        wait_until("the request is recorded", lambda: self.path in m["other"].page("/requests")[1])

    def plant(self, place, *readers, marker=None):
        self.markers[place], self.readers[place] = marker or uuid.uuid4().hex, set(readers)
        return self.markers[place]

    def key_pair(self, place, *readers):
        key, certificate = self.m.dir / "key.pem", self.m.dir / "certificate.pem"
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=www.test".split()
        subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
        self.plant(place, *readers, marker=key.read_text().splitlines()[1][-16:])
        return {"certificate": certificate.read_text(), "privateKey": key.read_text()}

    def credentials(self):
        earlier = self.key_pair("earlier key in an annotation")
        packed = base64.b64encode(gzip.compress(json.dumps(earlier).encode())).decode()
        notes = {
            "kapp.k14s.io/original": json.dumps(earlier),
            "backup": earlier["privateKey"],
            "objectset.rio.cattle.io/applied": self.plant("compressed copy in an annotation", marker=packed),
            "owner": self.plant("ordinary annotation", "admin", "view", "root of edge"),
        }
        yield document("Credential", "www", self.key_pair("privateKey", "root of edge"), **notes)
        both = self.key_pair("key in the same PEM text as the certificate")
        yield document("Credential", "both", {**both, "certificate": both["certificate"] + both["privateKey"]})
        login = {"username": "ann", "password": self.plant("registry password", "root of web")}
        yield document("Credential", "pull", {"registry": login})
        server = {"port": {"number": 8443, "name": "https", "protocol": "HTTPS"}, "hosts": ["www.test"]}
        server["tls"] = {"mode": "SIMPLE", "credentialName": "www"}
        yield document("Gateway", "edge", {"selector": {"istio": "edge"}, "servers": [server]})

    def providers(self):
        def headers(place, *hosts):
            return [{"name": "x-key", "value": self.plant(place, "admin", *(f"root of {h}" for h in hosts))}]

        def authorizer(place, *hosts):
            return {**at, "includeAdditionalHeadersInCheck": {"x-key": headers(place, *hosts)[0]["value"]}}

        at = {"service": "other.default.svc.cluster.local", "port": 8080}
        providers = {
            "used": {"envoyExtAuthzHttp": authorizer("header for an authorizer", "web")},
            "unused": {"envoyExtAuthzHttp": authorizer("header for an unused authorizer")},
            "zipkin": {"zipkin": {**at, "headers": headers("header for Zipkin", "web")}},
            "otlp": {"opentelemetry": {**at, "http": {"path": "/v1/traces", "headers": headers("header for OTLP")}}},
            "default": {"opentelemetry": {**at, "grpc": {"initialMetadata": headers("default provider", *MEMBERS)}}},
            "logs": {"envoyOtelAls": {**at, "grpc": {"initialMetadata": headers("header for logs", "web")}}},
        }
        spec = {
            "extensionProviders": [{"name": name, **p} for name, p in providers.items()],
            "defaultProviders": {"tracing": ["default"]},
        }
        yield document("MeshConfig", "default", spec, "istio-system")

    def policies(self):
        def plant(place):
            return self.plant(place, "admin", "root of web")

        web = {"selector": {"matchLabels": {"app": "web"}}}
        custom = {"action": "CUSTOM", "provider": {"name": "used"}, "rules": [{}]}
        yield document("AuthorizationPolicy", "web", {**web, **custom})
        telemetry = {"tracing": [{"providers": [{"name": "zipkin"}]}]}
        yield document("Telemetry", "web", {**web, **telemetry, "accessLogging": [{"providers": [{"name": "logs"}]}]})
        public = self.plant("public key set", "admin", "view", "root of web", marker=encode(uuid.uuid4().bytes * 2))
        keys = {"a": {"kty": "oct", "k": plant("symmetric key")}, "b": {"kty": "OKP", "crv": "Ed25519", "x": public}}
        rules = [{"issuer": issuer, "jwks": json.dumps({"keys": [key]})} for issuer, key in keys.items()]
        yield document("RequestAuthentication", "web", {**web, "jwtRules": rules})
        module = {
            "url": "oci://127.0.0.1:9/plugin:1",
            "imagePullSecret": "pull",
            "pluginConfig": {"keys": [plant("pluginConfig")]},
            "vmConfig": {"env": [{"name": "KEY", "value": plant("variable of a module")}]},
        }
        yield document("WasmPlugin", "web", {**web, **module})

    def check(self, reader, outputs):
        """The reader finds its own markers, which shows that the search works, and no others."""
        found = {p: [name for name, text in outputs.items() if m in text] for p, m in self.markers.items()}
        assert {p: names for p, names in found.items() if names and reader not in self.readers[p]} == {}
        assert [p for p, names in found.items() if not names and reader in self.readers[p]] == []

    def call(self, role, *targets, flags=()):
        urls = [f"http://localhost{t}" for t in targets]
        return self.m.control.run(*AS[role], "curl", "-s", "--unix-socket", self.m.control.socket, *flags, *urls).stdout

    def weft(self, role, *argv):
        done = self.m.control.run(*AS[role], binary(), *argv)
        return done.stdout + done.stderr

    def watch(self, role):
        """The events of the documents. A caller without a role gets an error instead."""
        control = self.m.control
        url = f"http://localhost/v1/watch?from={self.before}"
        p = control.start(f"watch-{uuid.uuid4()}", *AS[role], "curl", "-sN", "--unix-socket", control.socket, url)
        wait_until("the events arrive", lambda: not p.alive() or p.text().count("}\n\n") >= len(self.documents))
        p.stop()
        return p.text()


@pytest.fixture(scope="module")
def s():
    with Mesh() as m:
        yield Secrets(m)


def readable_routes():
    """Every GET route without parameters, so that a new one is searched too."""
    readable = " ".join(ROUTES["view"] + ROUTES["anyone"]) + " "
    routes = set(re.findall(r"GET (/[\w/]+) ", readable)) - {"/v1/watch"}
    assert {"/v1/audit", "/v1/revisions", "/v1/status", "/metrics"} <= routes
    return sorted(routes)


@pytest.mark.parametrize("role", AS)
def test_the_api_and_the_commands(s, role):
    lists = [f"/v1/{kind}" for kind in API_VERSIONS]
    objects = ["/v1/namespaces/{namespace}/{0}/{name}".format(d["kind"], **d["metadata"]) for d in s.documents]
    outputs = {route: s.call(role, route) for route in readable_routes()}
    documents = {
        "lists": s.call(role, *lists),
        "lists in YAML": s.call(role, *lists, flags=("-H", "accept: application/yaml")),
        "long polls": s.call(role, *(f"{path}?after=0" for path in lists)),
        "objects": s.call(role, *objects),
        "watch": s.watch(role),
    }
    outputs["requests"] = s.call(role, "/v1/requests", flags=("-d", "{}"))
    for name, text in documents.items():
        s.check(role, {name: text, "requests": outputs["requests"]})
    (s.m.control.dir / "all.yaml").write_text(s.text)
    (s.m.control.dir / "wrong.yaml").write_text(s.text.replace('"spec": {', '"spec": {"wrong": 1, '))
    commands = [f"get {kind} -o {form}" for kind in ("credential", "meshconfig") for form in ("yaml", "ini")]
    commands += ["apply --dry-run -f all.yaml", "apply -f wrong.yaml", "status", "failures --all", "policy suggest web"]
    commands += ["explain other web", "explain other web -o json --token a.b.c", "explain edge web"]
    s.check(role, {**outputs, **documents, **{c: s.weft(role, *c.split()) for c in commands}})


@pytest.mark.parametrize("role", ["admin", "view"])
def test_a_long_poll_that_waited_answers_for_the_same_role(s, role):
    control, login = s.m.control, {"username": "ann", "password": uuid.uuid4().hex}
    config = uuid.uuid4().hex
    urls = [f"http://localhost/v1/{kind}?after={s.m.revision()}" for kind in ("wasmplugin", "credential")]
    p = control.start(f"poll-{role}", *AS[role], "curl", "-sv", "--unix-socket", control.socket, *urls)
    wait_until("the request is sent", lambda: "> GET" in p.text())
    module = {"selector": {"matchLabels": {"app": "none"}}, "url": "file:///none", "pluginConfig": {"key": config}}
    changed = document("WasmPlugin", "polled", module), document("Credential", "polled", {"registry": login})
    s.m.apply(as_yaml(changed))
    wait_until("the polls are answered", lambda: not p.alive())
    assert '"polled"' in p.text() and login["password"] not in p.text()
    assert (config in p.text()) == (role == "admin")


def test_the_admin_role_can_apply_what_it_read_but_not_what_the_view_role_read(s):
    for kind in ("meshconfig", "wasmplugin", "requestauthentication"):
        for role, status in (("admin", 200), ("view", 422)):
            got, answer = s.m.api("POST", "/v1/apply?dryRun", s.call(role, f"/v1/{kind}"))
            assert got == status, (kind, role, answer)
            assert role == "view" or {r["result"] for r in answer["results"]} == {"unchanged"}


@pytest.mark.parametrize("summary", [False, True])
def test_a_search_by_path_does_not_reveal_paths(s, summary):
    def by_api(role):
        return lambda body: s.call(role, "/v1/requests", flags=("-d", body))

    def by_page(*flags):
        return lambda body: s.m["other"].curl(*flags, "-d", body, "http://127.0.0.1:15000/requests").stdout

    def tells_apart(search):
        answers = [search(json.dumps({"path": p, "summary": summary})) for p in (s.path[:9], "/absent")]
        return ["other.default" in a for a in answers] == [True, False]

    assert tells_apart(by_api("admin")) and tells_apart(by_page("--unix-socket", s.m["other"].agent_socket))
    assert not tells_apart(by_api("view")) and not tells_apart(by_page())


def files(folder):
    return {str(f): f.read_bytes().decode("latin-1") for f in folder.rglob("*") if f.is_file()}


@pytest.mark.parametrize("name", MEMBERS)
def test_a_member_receives_only_what_it_uses(s, name):
    def stored():
        return files(s.m[name].state)

    wait_until("the agent stores the documents", lambda: any("extensionProviders" in t for t in stored().values()))
    s.check(f"root of {name}", stored())


@pytest.mark.parametrize("name", MEMBERS)
def test_the_pages_and_logs_of_an_agent(s, name):
    h = s.m[name]
    pages = [line.split()[0] for line in h.page("/")[1].splitlines()]
    assert "/config_dump" in pages
    s.check(f"socket of {name}", {page: h.page(page)[1] for page in pages})
    outputs = {"port 15000": h.curl(*(f"http://127.0.0.1:15000{page}" for page in pages)).stdout}
    assert "routeTables" in outputs["port 15000"]
    assert ("addedHeaders" in outputs["port 15000"]) == (name == "web")
    outputs |= {"agent's log": h.agent.text(), "server's log": s.m.server_process.text()}
    s.check("local user", outputs)


def test_an_envoy_receives_only_what_it_uses(s):
    h = s.m["envoy"]
    (h.dir / "xds").mkdir()
    done = h.weft("export", "xds", h.dir / "xds")
    assert done.returncode == 0, done.stderr
    outputs = files(h.dir / "xds")
    assert any("envoy.config.listener" in text for text in outputs.values())
    default = s.markers["default provider"]  # for every host
    s.check("root of envoy", {name: text.replace(default, "") for name, text in outputs.items()})


def test_the_header_of_an_authorizer_follows_the_policy_that_uses_it(s):
    def is_stored():
        return any(s.markers["header for an unused authorizer"] in t for t in files(s.m["edge"].state).values())

    spec = {"selector": {"matchLabels": {"istio": "edge"}}, "action": "CUSTOM", "provider": {"name": "unused"}}
    s.m.apply(json.dumps(document("AuthorizationPolicy", "edge", {**spec, "rules": [{}]})))
    wait_until("the host receives it", is_stored)
    s.m.delete("authorizationpolicy", "edge")
    wait_until("the host loses it", lambda: not is_stored())


def test_a_service_without_a_port_gets_only_the_key_of_a_rule_that_selects_it(s):
    pair = s.key_pair("key for gateways")
    marker = s.markers.pop("key for gateways")
    job = s.m.host("job").service("job", 0, run_as="nobody").join()
    s.m.wait_service(job, "http://other:8080/")  # a host gets the keys for the services that it calls

    def has_key(host):
        return any(marker in text for text in files(host.settle().state).values())

    def rule(**more):
        spec = {"host": "other", "trafficPolicy": {"tls": {"mode": "MUTUAL", "credentialName": "shared"}}, **more}
        head = {"apiVersion": "networking.istio.io/v1", "kind": "DestinationRule", "metadata": {"name": "shared"}}
        return {**head, "spec": spec}

    server = {"port": {"number": 9444, "name": "https", "protocol": "HTTPS"}, "hosts": ["www.test"]}
    server["tls"] = {"mode": "SIMPLE", "credentialName": "shared"}
    s.m.apply(as_yaml([document("Credential", "shared", pair), document("Gateway", "shared", {"servers": [server]})]))
    s.m.apply(as_yaml([rule()]))
    wait_until("the gateway has the key", lambda: has_key(s.m["edge"]))
    wait_until("the rule is stored", lambda: any("MUTUAL" in text for text in files(job.state).values()))
    assert not has_key(job)
    s.m.apply(as_yaml([rule(workloadSelector={"matchLabels": {"app": "job"}})]))
    wait_until("the selected service has the key", lambda: has_key(job))
    for kind in "destinationrule", "gateway", "credential":
        s.m.delete(kind, "shared")


def is_in_memory(process, marker):
    """Large regions are skipped: only a sanitizer has them, for its own records."""
    folder = pathlib.Path(f"/proc/{process.pid}")
    regions = re.findall(r"(?m)^(\w+)-(\w+) rw", (folder / "maps").read_text())
    with open(folder / "mem", "rb", buffering=0) as memory:
        for start, end in ((int(a, 16), int(b, 16)) for a, b in regions):
            with contextlib.suppress(OSError):  # it was unmapped meanwhile
                if end - start <= 64 << 20 and marker.encode() in os.pread(memory.fileno(), end - start, start):
                    return True
    return False


def test_an_agent_forgets_a_key_that_was_taken_from_it(s):
    pair, agent = s.key_pair("key for a moment"), s.m["edge"].agent
    marker = s.markers.pop("key for a moment")
    server = {"port": {"number": 9443, "name": "https", "protocol": "HTTPS"}, "hosts": ["www.test"]}
    server["tls"] = {"mode": "SIMPLE", "credentialName": "brief"}
    gateway = document("Gateway", "brief", {"selector": {"istio": "edge"}, "servers": [server]})
    s.m.apply(as_yaml([document("Credential", "brief", pair), gateway]))
    wait_until("the agent has the key", lambda: is_in_memory(agent, marker))
    s.m.delete("gateway", "brief")
    wait_until("no copy of it is left", lambda: not is_in_memory(agent, marker))
    s.m.delete("credential", "brief")


def test_a_local_user_reads_no_value_of_a_route_or_a_policy():
    with Mesh() as m:
        m.server()
        h = m.host("web").app("web", 8080, APP).service("web", 8080, protocol="http").join()
        route = {
            "match": [{"uri": {"prefix": "/hidden-1"}, "queryParams": {"key": {"exact": "hidden-2"}}}],
            "headers": {"request": {"set": {"authorization": "hidden-3"}}},
            "route": [{"destination": {"host": "web"}}],
        }
        rule = {"when": [{"key": "request.headers[x-key]", "values": ["hidden-4"]}]}
        routes = {"hosts": ["web"], "http": [route]}
        for group, kind, spec in ("networking", "VirtualService", routes), (
            "security",
            "AuthorizationPolicy",
            {"rules": [rule]},
        ):
            m.apply(
                json.dumps(
                    {"apiVersion": f"{group}.istio.io/v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec}
                )
            )
        assert h.http("http://web:8080/hidden-1?key=hidden-2", headers={"x-key": "hidden-4"}).status == 200
        assert len(set(re.findall(r"hidden-\d", h.page("/config_dump")[1]))) == 4
        public = h.curl("http://127.0.0.1:15000/config_dump").stdout
        assert "web.default.svc.cluster.local" in public and "hidden-" not in public
