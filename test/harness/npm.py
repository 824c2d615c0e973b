"""Peers that are written for Node.js: their modules are installed by npm into build/npm, once. `make programs` does it ahead."""

import shutil
import subprocess

import pytest
from mesh import ROOT, making, wait_until

# Later versions of otlp-transformer cannot decode messages.
MODULES = ("@grpc/grpc-js@1.14", "@grpc/grpc-js-xds@1.14", "ws@8", "oidc-provider@9.17", "@opentelemetry/otlp-transformer@0.203")
BROWSER_MODULES = ("playwright-core@1.66", "axe-core@4.14")
# openapi-typescript needs TypeScript 5.
OPENAPI_MODULES = ("@redocly/cli@2.101.1", "openapi-typescript@7.13.0", "openapi-fetch@0.17.0", "typescript@5.9.3")
WHERE = ROOT / "build" / "npm"
BROWSER_WHERE = ROOT / "build" / "npm-browser"
OPENAPI_WHERE = ROOT / "build" / "npm-openapi"
ENV = {"NODE_PATH": str(WHERE / "node_modules")}


def install(modules, where):
    with making(where):
        stamp = where / "installed.txt"
        if stamp.exists() and stamp.read_text() == " ".join(modules):
            return where
        where.mkdir(parents=True, exist_ok=True)
        done = subprocess.run(["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", str(where), *modules],
                              capture_output=True, text=True, timeout=180)
        if done.returncode:
            pytest.fail(f"npm install {' '.join(modules)}: {done.stderr[-1500:]}; is its registry in reach?")
        stamp.write_text(" ".join(modules))
    return where


@pytest.fixture(scope="session")
def npm_modules():
    return install(MODULES, WHERE)


@pytest.fixture(scope="session")
def browser_modules():
    if shutil.which("chromium") is None:
        pytest.fail("chromium is missing; make deps installs it")
    return install(BROWSER_MODULES, BROWSER_WHERE)


def node(host, script, *argv, port):
    """Start a script in a host, and wait until it listens."""
    p = host.start(f"node-{port}", "node", script, *argv, env=ENV)
    wait_until(f"{script} listens on {port}", lambda: p.alive() and host.listens(port))
    return p


if __name__ == "__main__":
    install(MODULES, WHERE)
    install(BROWSER_MODULES, BROWSER_WHERE)
    install(OPENAPI_MODULES, OPENAPI_WHERE)
