"""The OpenAPI files with other projects' tools: Redocly's lint, and a client that openapi-typescript generates."""

import json
import os
import re
import shutil
import subprocess

import npm
import openapi
import pytest
from mesh import APP, PORT, ROOT, Mesh, ask

APIS = ("server", "agent")
OFFLINE = {"REDOCLY_TELEMETRY": "off", "REDOCLY_SUPPRESS_UPDATE_NOTICE": "true"}
# Redocly's warnings about facts: /v1/{kind} overlaps other paths, and upgrades answer 101.
WARNINGS = {"no-ambiguous-paths", "operation-2xx-response"}


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web").join().settle()
        yield m


@pytest.fixture(scope="module")
def modules():
    return npm.install(npm.OPENAPI_MODULES, npm.OPENAPI_WHERE) / "node_modules"


def tool(modules, folder, name, *argv):
    done = subprocess.run(
        [modules / ".bin" / name, *argv],
        cwd=folder,
        env={**os.environ, **OFFLINE},
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert done.returncode == 0, (done.stdout + done.stderr)[-4000:]
    return done.stdout


def test_the_daemons_serve_the_files_of_the_manual(mesh):
    assert mesh.api("GET", "/v1/openapi.json")[1] == openapi.description("server").spec
    assert json.loads(ask(mesh["web"].agent_socket, "GET", "/openapi.json")[1]) == openapi.description("agent").spec


def test_the_harness_sees_what_other_clients_receive(mesh, recorded_responses):
    def paths():
        return [(api, path) for api, _, path, *_ in openapi.recorded(recorded_responses)]

    assert not {("server", "/v1/gossip"), ("agent", "/clusters")} & set(paths())
    for _ in range(2):
        assert mesh.control.weft("gossip", "list").returncode == 0
        assert mesh["web"].curl("http://127.0.0.1:15000/clusters").returncode == 0
    assert paths().count(("server", "/v1/gossip")) == 1 and ("agent", "/clusters") in paths()


@pytest.mark.parametrize("api", APIS)
def test_redocly_accepts_the_file(modules, tmp_path, api):
    file = openapi.REFERENCE / f"openapi-{api}.json"
    report = json.loads(tool(modules, tmp_path, "redocly", "lint", "--format=json", "--max-problems=1000", file))
    assert [(p["ruleId"], p["location"][0]["pointer"]) for p in report["problems"] if p["ruleId"] not in WARNINGS] == []


def test_a_generated_client_runs_a_life_cycle_without_a_cast(mesh, modules, tmp_path):
    source = shutil.copy(ROOT / "test/apps/api_client.mts", tmp_path)
    code = re.sub(r"(?m)^(//|import ).*", "", (tmp_path / source).read_text())
    assert re.findall(r"\bas\b|\bany\b|@ts-|[\w)\]]!(?!=)", code) == []
    (tmp_path / "node_modules").symlink_to(modules)
    for api in APIS:
        tool(modules, tmp_path, "openapi-typescript", openapi.REFERENCE / f"openapi-{api}.json", "-o", f"{api}.d.ts")
    tool(modules, tmp_path, "tsc", "--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022", source)

    token = mesh.api("POST", "/v1/operators", {"name": "client", "role": "admin"})[1]["token"]
    script = f"import('{tmp_path}/api_client.mjs').then(m => m.run(...process.argv.slice(1))).then(console.log)"
    trust = {"NODE_EXTRA_CA_CERTS": str(mesh.control.state / "ca/root.crt")}
    done = mesh["web"].run("node", "-e", script, f"https://{mesh.control.ip4}:{PORT}", token, env=trust, seconds=120)
    assert done.stdout == "web\n", done.stderr
