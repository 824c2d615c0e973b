"""End to end: the real binary in network namespaces. One mesh per module, for speed; tests of a module share it and leave it as
they found it (the fixture `clean` deletes every document afterwards).
"""

import collections
import contextlib
import os
import pathlib
import re
import shutil
import sys
import tempfile

import pytest

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[1] / folder) for folder in ("harness", "apps", "mocks")]
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
pytest.register_assert_rewrite("fixtures")
# Each file has a process of its own, which would otherwise compile the harness and rewrite its assertions again.
sys.pycache_prefix, sys.dont_write_bytecode = str(pathlib.Path(__file__).resolve().parents[2] / "build/pycache"), False

import evidence  # noqa: E402
import idle_time  # noqa: E402
import openapi  # noqa: E402
import plain_app  # noqa: E402
import refusals  # noqa: E402
import sweeps  # noqa: E402
from failures import Failures  # noqa: E402
from mesh import APP, BACKENDS, ON_ENVOY, Load, Mesh, adapters, binary, lacks_modules  # noqa: E402

IS_LONG = "CHECK_LONG" in os.environ
# Without a pause, a load takes a whole core for the minutes of a long case.
Load.pause = sweeps.size(0.01, 0) if IS_LONG else 0

# The user's proxy is for downloads alone. Hosts have an environment of their own, but some tests call from this process.
DIRECT = ["localhost,127.0.0.1,::1,.test", os.environ.get("no_proxy"), os.environ.get("NO_PROXY")]
os.environ["no_proxy"] = os.environ["NO_PROXY"] = ",".join(filter(None, DIRECT))


def pytest_addoption(parser):
    parser.addoption("--sweep", action="append", default=[], help="FILE:PARAMETER=COUNT, as in test/run/groups.toml")


def pytest_configure(config):
    config.addinivalue_line("markers", "takes_long: runs only with CHECK_LONG in the environment")
    config.addinivalue_line("markers", "also_long: a case of CI that CHECK_LONG enlarges, or on which long cases build")
    config.addinivalue_line("markers", "with_envoy: of its file, only such tests run with WEFT_PROXY=envoy")
    config.addinivalue_line("markers", "needs_module(name): does not run with the build of make MODULES=none")
    config.pluginmanager.register(Failures(config))
    adapters.extend([plain_app.substitute, unrecorded_release])
    if ON_ENVOY:
        config.pluginmanager.import_plugin("as_envoy")


def outside_sweeps(config, items):
    """The long cases that the seed has not chosen."""
    counts, cases = collections.defaultdict(dict), collections.defaultdict(dict)
    for file, name, count in (re.split("[:=]", word) for word in config.getoption("sweep")):
        counts[f"test_{file}"][name] = int(count)
    for item in items:
        if hasattr(item, "callspec") and (item.get_closest_marker("takes_long") or item.get_closest_marker("also_long")):
            cases[item.module.__name__][item] = item.originalname, item.callspec.params
    try:
        return {item for file in counts for item in sweeps.left_out(cases[file], counts[file], file)}
    except ValueError as e:
        raise pytest.UsageError(f"--sweep: {e}") from e


def pytest_collection_modifyitems(config, items):
    """Leave out what does not apply. It is not skipped, because a group fails if it skips a test."""
    out = list(outside_sweeps(config, items)) if IS_LONG else [i for i in items if i.get_closest_marker("takes_long")]
    if lacks_modules():
        out += [i for i in items if i.get_closest_marker("needs_module") and i not in out]
    config.hook.pytest_deselected(items=out)
    items[:] = [i for i in items if i not in out]


def pytest_sessionstart(session):
    if not os.access(binary(), os.X_OK):
        pytest.exit(f"{binary()} is not there: run make first", returncode=1)


def pytest_terminal_summary(terminalreporter):
    """What tests have measured."""
    for report in terminalreporter.stats.get("passed", []):
        for text in (value for name, value in report.user_properties if name == "figure"):
            terminalreporter.write_line(f"figure: {report.head_line}: {text}")


@contextlib.contextmanager
def folder_for_daemons(prefix):
    """A folder that all accounts may write to. A daemon that is ending may still do so while it is removed."""
    folder = tempfile.mkdtemp(prefix=prefix, dir="/tmp")
    os.chmod(folder, 0o1777)
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="module", autouse=True)
def sanitizer_reports():
    """Fail the file if a sanitizer has reported anything, even in a process whose end no test looks at."""
    with folder_for_daemons("weft-reports-") as folder, pytest.MonkeyPatch.context() as patch:
        # The search for leaks needs ptrace, which a daemon without root lacks. Unit tests and stories find leaks.
        patch.setenv("ASAN_OPTIONS", f"log_path={folder}/report:detect_leaks=0")
        patch.setenv("UBSAN_OPTIONS", f"log_path={folder}/report:print_stacktrace=1")
        evidence.watch(pathlib.Path(folder))
        yield
        evidence.unwatch(pathlib.Path(folder))
        reports = [path.read_text(errors="replace") for path in sorted(pathlib.Path(folder).iterdir())]
    if reports:
        pytest.fail(f"{len(reports)} reports of sanitizers; the first:\n{reports[0][:8000]}", pytrace=False)


@pytest.fixture(scope="module", autouse=True)
def nothing_refused():
    """Fail the file if the filter has refused a system call, or the deputy an order."""
    yield
    if found := refusals.take():
        pytest.fail("\n".join(found[:40]), pytrace=False)


def unrecorded_release(argv, env):
    """The OpenAPI files do not describe the daemons of earlier releases."""
    if any("/releases/" in str(word) for word in argv):
        env = {name: value for name, value in env.items() if name != "WEFT_RECORD_RESPONSES"}
    return argv, env


@pytest.fixture(scope="module", autouse=True)
def recorded_responses(request):
    """Fail the file if a server or an agent has accepted a request or given a response that OpenAPI does not describe."""
    with folder_for_daemons("weft-responses-") as folder, pytest.MonkeyPatch.context() as patch:
        patch.setenv("WEFT_RECORD_RESPONSES", folder)
        yield folder
        found = [] if lacks_modules() else openapi.mismatches(folder)  # it describes their members too
    if found and "WEFT_OPENAPI_MISMATCHES" in os.environ:
        with open(os.environ["WEFT_OPENAPI_MISMATCHES"], "a") as f:
            f.write("".join(f"{line}\t{request.module.__name__}\n" for line in found))
    elif found:
        pytest.fail("\n".join([f"{openapi.ADVICE}:", *found[:40]]), pytrace=False)


@pytest.fixture(scope="module")
def skips_idle_time():
    with folder_for_daemons("weft-clock-") as folder, idle_time.skipping(pathlib.Path(folder)) as skipper:
        yield skipper


@pytest.fixture(scope="module")
def empty():
    """A mesh with a server and no host."""
    with Mesh() as m:
        m.server()
        yield m


def populate(mesh):
    """client (a service too, so that it has an identity), web in v1 and v2 (two hosts), bank and safe on one host, outsider."""
    mesh.server()
    c = mesh.host("client").service("client", 8080, protocol="http").app("client", 8080, APP, NAME="client")
    for v in ("v1", "v2"):
        h = mesh.host(f"web-{v}").service("web", 8080, protocol="http", version=v)
        h.app("web", 8080, APP, NAME=f"web-{v}")
        h.join()
    b = mesh.host("vault")
    b.service("bank", 8081, protocol="http").app("bank", 8081, APP, NAME="bank")
    b.service("safe", 8082).app("safe", 8082, APP, NAME="safe")  # no protocol: found out from the first bytes
    b.app("secret", 8099, APP, NAME="secret")  # registered nowhere
    b.join()
    mesh.host("outsider").app("other", 8080, APP, NAME="other")
    c.join()
    for host in mesh.agents():
        host.settle()
    for name, port in (("web", 8080), ("bank", 8081), ("safe", 8082)):
        assert c.http(f"http://{name}:{port}/").status == 200
    mesh.wait_apps(c, "http://web:8080/", "web-v1", "web-v2")  # tests count on earlier calls to both
    return mesh


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        yield populate(mesh)


@pytest.fixture(scope="module", params=BACKENDS)
def on_each_backend(request):
    """The same mesh, once for each way to capture: `from conftest import on_each_backend as m`."""
    with Mesh(capture=request.param) as mesh:
        yield populate(mesh)


@pytest.fixture
def clean(m):
    yield m
    m.clear()
