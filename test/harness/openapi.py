"""Compares the requests and responses that daemons have recorded (proxy/rpc/response_record.h) with the OpenAPI files.

The published schemas allow further members, so that clients survive a new release. Here an object may have only the
members that its schema lists, unless the schema has additionalProperties.

Only requests that a daemon has accepted are judged, so tests may send what they like. Documents have their own tests.
"""

import functools
import json
import pathlib
import re
import urllib.parse

REFERENCE = pathlib.Path(__file__).resolve().parents[2] / "docs" / "reference"
TYPES = {
    "string": (str,),
    "integer": (int,),
    "number": (int, float),
    "boolean": (bool,),
    "array": (list,),
    "object": (dict,),
}
TIME = re.compile(r"\d{4,}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z")
ADVICE = "Describe these in the tables or in shapes.yaml of cmd/server/api or cmd/agent/local, and run make reference"


def check_input(schema, value, at):
    """The daemons also take a number as a string and the reverse, and a list as a string with commas."""
    kind = schema.get("type")
    if not isinstance(value, str):
        is_right = type(value) in (TYPES[kind] + TYPES["number"] * (kind in ("string", "array"))) if kind else True
    elif kind == "boolean":
        is_right = at.startswith("query") and value in ("", "true", "false", "1", "0")
    elif kind == "integer":
        is_right = bool(re.fullmatch(r"-?\d+", value))
    else:
        is_right = kind != "object" and len(value) >= schema.get("minLength", 0)
    return [] if is_right else [f"{at} is {value!r}, unlike its description"]


def check_object(schema, value, at, tolerates_unknown=False):
    listed = schema.get("properties", {})
    faults = [f"{at}.{name} is missing" for name in schema.get("required", ()) if name not in value]
    for name, member in value.items():
        if name in listed:
            faults += check_input(listed[name], member, f"{at}.{name}")
        elif not tolerates_unknown:
            faults.append(f"{at}.{name} is not described")
    return faults


def check_body(content, text, tolerates_unknown):
    """The members of a JSON object, unless it is a document or has a reader of its own."""
    try:
        value = json.loads(text)
    except ValueError:
        return []
    schema = content.get("application/json", {}).get("schema", {}) if content else {"additionalProperties": False}
    if not isinstance(value, dict) or schema.get("additionalProperties") is not False:
        return []
    return check_object(schema, value, "body", tolerates_unknown)


def kind_of(document):
    """The name of a document's schema."""
    kind = document.get("kind")
    if kind == "Gateway" and str(document.get("apiVersion")).startswith("gateway.networking.k8s.io/"):
        return "KubernetesGateway"
    return kind


class Description:
    def __init__(self, spec):
        self.spec = spec
        self.paths = [
            (re.compile(re.sub(r"{\w+}", "[^/]+", path) + "/?"), path, operations)
            for path, operations in spec["paths"].items()
        ]

    def resolve(self, schema):
        if "$ref" not in schema:
            return schema
        _, _, section, name = schema["$ref"].split("/")
        return self.spec["components"][section][name]

    def kinds(self, name="Document"):
        """The names of the schemas of all kinds of documents."""
        choices = self.spec["components"]["schemas"][name].get("oneOf")
        if not choices:
            return {name}
        return {kind for choice in choices for kind in self.kinds(choice["$ref"].rpartition("/")[2])}

    def check(self, schema, value, at):
        """The faults of a value, as a list of sentences."""
        schema = self.resolve(schema)
        if value is None and schema.get("nullable"):
            return []
        if "type" in schema and type(value) not in TYPES[schema["type"]]:
            return [f"{at} is {type(value).__name__}, not {schema['type']}"]
        if "enum" in schema and value not in schema["enum"]:
            return [f"{at} is {value!r}, not one of {schema['enum']}"]
        if schema.get("format") == "date-time" and not TIME.fullmatch(value):
            return [f"{at} is {value!r}, not a time"]
        if "pattern" in schema and not re.search(schema["pattern"], value):
            return [f"{at} is {value!r}, unlike {schema['pattern']}"]
        if "discriminator" in schema:
            return self.check_discriminated(schema, value, at)
        if choices := schema.get("anyOf") or schema.get("oneOf") or schema.get("allOf"):
            return self.check_choices(choices, value, at)
        if "items" in schema:
            return [fault for item in value for fault in self.check(schema["items"], item, f"{at}[]")]
        return self.check_members(schema, value, at) if schema.get("type") == "object" else []

    def check_discriminated(self, schema, value, at):
        """Choose the schema by one member, as generated clients do."""
        name, mapping = schema["discriminator"]["propertyName"], schema["discriminator"]["mapping"]
        word = value.get(name) if isinstance(value, dict) else None
        if not isinstance(word, str) or word not in mapping:
            return [
                f"{at}.{name} is {word!r}, which selects no schema",
                *self.check_choices(schema["oneOf"], value, at),
            ]
        return self.check({"$ref": mapping[word]}, value, at)

    def check_choices(self, choices, value, at):
        """If no choice fits, the faults are those of the nearest."""
        results = []
        for choice in choices:
            results.append(self.check(choice, value, at))
            if not results[-1]:
                break
        return min(results, key=lambda faults: len(set(faults)))

    def check_members(self, schema, value, at):
        listed, others = schema.get("properties", {}), schema.get("additionalProperties", False)
        faults = [f"{at}.{name} is missing" for name in schema.get("required", ()) if name not in value]
        for name, member in value.items():
            if name in listed:
                faults += self.check(listed[name], member, f"{at}.{name}")
            elif others is False:
                faults.append(f"{at}.{name} is not described ({type(member).__name__})")
            elif others is not True:
                faults += self.check(others, member, f"{at}.*")
        return faults

    def find(self, method, path):
        """The name and the description of an operation. The agent's pages for GET also answer POST."""
        for wanted in ("get" if method == "HEAD" else method.lower(), *(["get"] if method == "POST" else [])):
            for pattern, name, operations in self.paths:
                if wanted in operations and pattern.fullmatch(path):
                    return f"{wanted.upper()} {name}", operations[wanted]
        errors = dict.fromkeys(("4XX", "5XX"), {"$ref": "#/components/responses/Error"})
        return f"{method} {path}", {"responses": errors}

    def check_request(self, method, target, body, tolerates_unknown=False):
        """The faults of a request that a daemon has accepted."""
        path, _, query = target.partition("?")
        name, operation = self.find(method, path)
        described = {p["name"]: p for p in operation.get("parameters", ()) if p["in"] == "query"}
        given = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
        faults = [f"query.{n} is not described" for n in given if n not in described and not tolerates_unknown]
        if not name.startswith("GET"):
            faults += [f"query.{n} is missing" for n, p in described.items() if p.get("required") and n not in given]
            for n in given.keys() & described.keys():
                faults += check_input(described[n]["schema"], given[n], f"query.{n}")
            faults += check_body(operation.get("requestBody", {}).get("content"), body, tolerates_unknown)
        return [f"{name} request: {fault}" for fault in faults]

    def check_response(self, method, path, status, media_type, body):
        name, operation = self.find(method, path)
        responses = operation["responses"]
        response = responses.get(str(status)) or responses.get(f"{status // 100}XX")
        content = self.resolve(response or {}).get("content", {"": {}})
        media_type = media_type.split(";")[0]
        if not response or media_type not in content:
            return [f"{name} {status} {media_type}: this response is not described"]
        if media_type == "text/event-stream":
            texts = re.findall(rb"(?m)^data: (.*)", body)
        else:
            texts = [body] if media_type.endswith("json") else []
        try:
            values = [json.loads(text) for text in texts]
        except ValueError as e:
            return [f"{name} {status}: the body is not JSON: {e}"]
        return [f"{name} {status}: {f}" for v in values for f in self.check(content[media_type]["schema"], v, "body")]


@functools.lru_cache(maxsize=None)
def description(api):
    """That of "server" or "agent"."""
    return Description(json.loads((REFERENCE / f"openapi-{api}.json").read_text()))


def recorded(folder):
    """API, method, path, status, media type and body of each response. A killed daemon may leave half a file."""
    for file in pathlib.Path(folder).glob("[0-9]*"):
        line, is_whole, body = file.read_bytes().partition(b"\n")
        if is_whole:
            api, method, path, status, size, media_type = line.decode("latin-1").split(" ", 5)
            if len(body) == int(size):
                yield api, method, path, int(status), media_type, body


def recorded_requests(folder):
    """API, method, target, client and body of each request that has succeeded."""
    for file in pathlib.Path(folder).glob("request-*"):
        line, is_whole, body = file.read_bytes().partition(b"\n")
        fields = line.decode("latin-1").split(" ")
        if is_whole and len(fields) == 5 and len(body) == int(fields[4]):
            yield *fields[:4], body


def mismatches(folder):
    """The agent ignores some unknown names, but weft's own commands must send none."""
    found = {f"{api}: {fault}" for api, *rest in recorded(folder) for fault in description(api).check_response(*rest)}
    for api, method, target, client, body in recorded_requests(folder):
        faults = description(api).check_request(method, target, body, api == "agent" and client != "weft")
        found.update(f"{api}: {fault}" for fault in faults)
    return sorted(found)
