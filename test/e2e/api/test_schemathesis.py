"""schemathesis sends generated requests to the sockets of a server and an agent. No daemon may crash, and each response
must be as the OpenAPI files describe it. $API_EXAMPLES is the number of random requests for each operation."""

import os
import re

import api_tools
import openapi
import pytest
import sweeps
from mesh import APP, Mesh
from relays import relay

pytestmark = pytest.mark.takes_long
EXAMPLES = os.environ.get("API_EXAMPLES", sweeps.size(10, 100))
SEED = os.environ.get("WEFT_SEED", sweeps.size(sweeps.seed(), 1))
CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
# These make a daemon connect to an address from the request, or stop it, or they never end.
LEFT_OUT = ("/v1/storage/move", "/v1/servers/join", "/tunnel", "/stop", "/v1/watch")
SETTINGS = """
[checks.not_a_server_error]
expected-statuses = ["2xx", "3xx", "4xx", "503", "504"]

# The boundary values of all kinds of documents take too long to enumerate.
[[operations]]
include-name = ["POST /v1/apply", "PUT /v1/namespaces/{ns}/{kind}/{name}"]
phases.coverage.enabled = false
"""


@pytest.mark.parametrize("api", ["server", "agent"])
def test_generated_requests_get_described_responses(api, record_property):
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join()
        tester = m.host("tester")
        address = relay(tester, 8000, [m.control.socket if api == "server" else web.agent_socket])
        (tester.dir / "schemathesis.toml").write_text(SETTINGS)
        argv = ["run", openapi.REFERENCE / f"openapi-{api}.json", f"--url=http://{address}", f"--checks={CHECKS}"]
        argv += ["--phases=examples,coverage,fuzzing", f"--max-examples={EXAMPLES}"]
        argv += [f"--seed={SEED}", "--suppress-health-check=all", "--request-timeout=60"]
        argv += [f"--exclude-path={path}" for path in LEFT_OUT]
        done = tester.run(
            *api_tools.schemathesis(), *argv, env={"SCHEMATHESIS_HOOKS": "schemathesis_hooks"}, seconds=3600
        )
        assert done.returncode == 0, (done.stdout + done.stderr)[-20000:]
        assert m.server_process.alive() and web.agent.alive()
        assert m.api("GET", "/v1/audit/chain")[1]["whole"] and m.api("GET", "/v1/all")[1]["items"] == []
        record_property("figure", re.search(r"\d+ generated", done.stdout)[0] + " requests")
