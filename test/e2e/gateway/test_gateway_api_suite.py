"""The conformance suite of the Kubernetes Gateway API. test/harness/gateway_api.py says what is not real.

gateway_api_suite.toml has the result that each test must have. `-k HTTPRouteWeight` runs one.
"""

import re

import pytest
from fixtures.gateway_api_results import results
from gateway_api import Suite
from mesh import Mesh

pytestmark = [pytest.mark.takes_long, pytest.mark.sequential]
PASSES, FAILS, NOT_RUN = results()
SHORT_S = 5  # for a wait that is expected to be in vain


@pytest.fixture(scope="module")
def suite():
    with Mesh() as m:
        m.server()
        yield Suite(m)


def test_each_test_is_listed_once(suite):
    assert sorted([*PASSES, *FAILS, *NOT_RUN]) == sorted(suite.names)


@pytest.mark.parametrize("name", PASSES)
def test_passes(suite, name):
    passed, log = suite.run(name)
    print(log)
    assert passed


@pytest.mark.parametrize("name", FAILS)
def test_fails_for_its_reason(suite, name):
    passed, log = suite.run(name, SHORT_S)
    print(log)
    assert not passed, "it passes now: change the list, and the number in the guide"
    assert re.search(FAILS[name], log), "it fails for another reason"
