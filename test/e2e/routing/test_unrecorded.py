"""What Istio's recorded answers cannot show: partners that pose as members."""

import dataclasses
import sys

import pytest
from mesh import ROOT

sys.path.append(str(ROOT / "test/istio"))

import replay  # noqa: E402
import scenario  # noqa: E402

SCENARIOS = {one.name: one for one in scenario.read()}
CLIENTS = {
    "poser": "URI:spiffe://cluster.local/ns/default/sa/shop",
    "namesake": "URI:spiffe://partner.test/ns/default/sa/shop",
    "schemeless": "URI:cluster.local/ns/default/sa/shop",
}
# A source, the clients that ALLOW admits by it, and those that DENY refuses by it.
SOURCES = [
    ({"principals": ["cluster.local/ns/default/sa/shop"]}, "", "poser"),
    ({"principals": ["*/sa/shop"]}, "namesake", "poser namesake"),
    ({"principals": ["*"]}, "namesake schemeless", "poser namesake schemeless"),
    ({"namespaces": ["default"]}, "", "poser namesake"),
    ({"serviceAccounts": ["default/shop"]}, "", "poser namesake"),
    ({"trustDomains": ["cluster.local"]}, "", "poser"),
    ({"notPrincipals": ["cluster.local/ns/default/sa/shop"]}, "namesake schemeless", "poser namesake schemeless"),
]


@pytest.fixture(scope="module")
def weft():
    with replay.Weft() as m:
        for name, alternatives in CLIENTS.items():
            m.certificate(name, alternatives, "ca")
        yield m


@pytest.mark.parametrize("action", ["ALLOW", "DENY"])
def test_a_partner_never_passes_for_a_member(weft, action):
    model = SCENARIOS["ap-gateway-client-certificate"]
    *site, policy = model.documents
    rules = [{"from": [{"source": s[0]}], "to": [{"operation": {"paths": [f"/{i}"]}}]} for i, s in enumerate(SOURCES)]
    policy = {**policy, "spec": {**policy["spec"], "action": action, "rules": rules}}
    calls = [(i, client) for i in range(len(SOURCES)) for client in CLIENTS]
    requests = [{"from": "out1", "to": "edge", "url": f"https://a.site.test/{i}", "cert": c} for i, c in calls]
    answers = weft.play(dataclasses.replace(model, documents=[*site, policy], requests=requests))
    matched, other, column = (200, 403, 1) if action == "ALLOW" else (403, 200, 2)
    expected = {(i, client): matched if client in SOURCES[i][column].split() else other for i, client in calls}
    assert {call: answer["status"] for call, answer in zip(calls, answers)} == expected
