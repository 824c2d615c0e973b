"""The pages that reference.py writes are current and complete."""

import re

import pytest
import reference

SOURCES = reference.read_sources()
# These look like metrics, but are names in Lua scripts and in Envoy's filters.
XDS = re.compile("cmd/modules/(xds/|envoy/translate/|grpc/agent/xds_)")
NO_METRICS = {"envoy_on", "envoy_on_request", "envoy_on_response", "istio_authn"}
XDS = re.compile("cmd/modules/(xds/|envoy/translate/|grpc/agent/xds_)")
NO_METRICS |= {"weft_namespace", "weft_service_port", "weft_protocol", "weft_version", "weft_label_"}  # Consul's meta


@pytest.mark.parametrize("name", reference.PAGES)
def test_the_page_is_what_the_sources_say(name):
    assert (reference.ROOT / "docs/reference" / name).read_text() == reference.PAGES[name](SOURCES), "make reference"


def test_no_metric_is_overlooked():
    printers = [text for path, text in SOURCES.items() if path.endswith(".c") and not XDS.match(path)]
    named = {name for text in printers for name in re.findall(rf'"(?:# HELP )?({reference.NAME})["{{ ]', text)}
    assert named - NO_METRICS == set(re.findall(r"(?m)^\| `(\w+)`", reference.metrics_page(SOURCES)))


def test_no_limit_is_overlooked():
    text = re.sub(r"(?m)^#.*", "", (reference.ROOT / "test/lint/internal_bounds.txt").read_text())
    rows = re.findall(r"(?m)^(\S+):(.*(?:\n .*)*)", text)
    listed = {(path, name) for path, names in rows for name in names.split()}
    unmarked = reference.unmarked_bounds(SOURCES)
    assert sorted(unmarked - listed) == [], "mark it as reference.py shows, or list it in internal_bounds.txt"
    assert sorted(listed - unmarked) == [], "remove it from internal_bounds.txt"


def test_a_bound_is_recognized_by_its_name_or_by_its_error():
    sources = {
        "a.h": "#define ROW_BYTES 1\n#define MAXIMAL 1\n",
        "a.c": "/* Limit (HTTP): Fields. If exceeded: 431. */\n#define FIELDS_MAX 1\n#define NAMES_MAX 1\n"
        'err_set(err, ERR_LIMIT, "more than %u", ROW_BYTES);\n',
        "b.c": "#define FIELDS_MAX 1\n",
    }
    assert reference.unmarked_bounds(sources) == {("a.h", "ROW_BYTES"), ("a.c", "NAMES_MAX"), ("b.c", "FIELDS_MAX")}


def test_a_limit_has_the_value_and_the_unit_of_its_constant():
    sources = {
        "a.h": "#define BASE_BYTES (2u << 20) /* a remark */\n",
        "a.c": "/* Limit (HTTP): Size of a body, out of BASE_BYTES.\n * If exceeded: NO_ERROR. */\n"
        "#define BODY_MAX (BASE_BYTES / 4)\n"
        "/* Limit (Lua): Run time. If exceeded: 503. */\n#define RUN_MS (2ll * 60000)\n",
    }
    assert list(reference.limits("a.c", sources)) == [
        ("HTTP", "| Size of a body, out of 2 MiB. | 512 KiB | NO_ERROR. |\n"),
        ("Lua", "| Run time. | 2 min | 503. |\n"),
    ]


@pytest.mark.parametrize(
    "text",
    [
        "/* Limit (HTTP): Fields. If exceeded: 431. */\nint fields;\n",
        "/* Limit (HTTP): Fields. */\n#define FIELDS 1\n",
        "/* Limit (Other): Fields. If exceeded: 431. */\n#define FIELDS 1\n",
        "/* Limit (HTTP): Fields. If exceeded: 431. */\n#define FIELDS UNKNOWN\n",
    ],
)
def test_a_malformed_limit_is_an_error(text):
    with pytest.raises(ValueError):
        list(reference.limits("a.c", {"a.c": text}))
