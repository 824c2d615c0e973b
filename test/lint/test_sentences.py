"""No code compares a text with words of a message. It uses a code."""
import pathlib
import re

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
# These files read the output or the language of other programs, or what a release has stored.
READERS = {
    "cmd/agent/capture/nft.c",
    "cmd/modules/envoy/server/envoy_status.c",
    "cmd/server/storage/member_output.c",
    "cmd/modules/traffic/server/history/history.c",
    "mesh/format/yaml.c",
    "store/etcd/client.c",
}
# Values of the API that consist of several words.
VALUES = {"in maintenance", "in use", "not run"}
WORDS = r'"(?P<words>[^"\n]*\b[a-z]{2,} [a-z]+[^"\n]*)"'
ARGUMENT = r"(?:[^(),;]|\((?:[^()]|\([^()]*\))*\))+"
COMPARISONS = {
    "*.c": re.compile(
        rf"\b(?:str_(?:eq|starts|ends|find)(?:_nocase)?|strstr|strn?cmp)\({ARGUMENT},\s*(?:STR\()?{WORDS}"
    ),
    "*.js": re.compile(rf"(?:[!=]== |\.(?:includes|startsWith|endsWith|indexOf)\(){WORDS}"),
}


def compared(pattern, text):
    return [m["words"] for m in COMPARISONS[pattern].finditer(text) if m["words"] not in VALUES]


@pytest.mark.parametrize("pattern", COMPARISONS)
def test_no_source_compares_a_sentence(pattern):
    sources = [p for folder in ("mesh", "pki", "store", "proxy", "cmd") for p in (ROOT / folder).rglob(pattern)]
    found = {str(p.relative_to(ROOT)): compared(pattern, p.read_text()) for p in sources}
    assert found
    assert {name: words for name, words in found.items() if words and name not in READERS} == {}


def test_the_rule_tells_a_comparison_from_a_message():
    assert compared("*.c", 'str_find(str_from(err->text),\n STR("is not a name"), &at)') == ["is not a name"]
    assert compared("*.c", 'strcmp(s->name, "no match")') == ["no match"]
    assert compared("*.c", 'str_eq(value, STR("None")) ? NULL : "would take it"') == []
    assert compared("*.js", 'why === "routes its calls"') == ["routes its calls"]
