"""`make advisories`, with data in the format of Debian's security tracker, and the assessments that it reads."""

import functools
import http.server
import json
import os
import pathlib
import re
import shutil
import subprocess
import threading

import pytest

tomllib = pytest.importorskip("tomllib", reason="needs Python 3.11")
pytestmark = pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg, to compare Debian's versions")

ROOT = pathlib.Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "systemd/dist/advisories.py"
ASSESSMENTS = tomllib.loads(SCRIPT.with_suffix(".toml").read_text())
ASSESSED = {name: assessment for table in ASSESSMENTS.values() for name, assessment in table.items()}
PURLS = ["pkg:github/mbed-tls/mbedtls@mbedtls-3.6.7", "pkg:deb/debian/zlib@1%3A1.2.13.dfsg-1%2Bdeb12u1?arch=source"]
NEW = "CVE-2099-0001"


def entry(**releases):
    """A release has a status, or the version with the fix."""
    states = {
        name: {"status": state} if state.isalpha() else {"status": "resolved", "fixed_version": state}
        for name, state in releases.items()
    }
    return {"description": "a flaw", "scope": "local", "releases": states}


def tracker(source=None, **releases):
    data = {"mbedtls": {"CVE-2000-0001": entry(bookworm="2.0-1", trixie="2.0-1", sid="2.0-1")}}
    if source:
        data.setdefault(source, {})[NEW] = entry(**releases)
    return json.dumps(data)


def components(purls):
    return json.dumps({"components": [{"purl": purl} for purl in purls]})


@pytest.fixture
def run(tmp_path):
    def run(data, assessments="", listed=None, place="data"):
        for name, text in (("data", data), ("assessments", assessments), ("list", listed or components(PURLS))):
            (tmp_path / name).write_text(text)
        options = ["--tracker", place, "--assessments", "assessments", "--release", "bookworm", "list"]
        command = ["/usr/bin/python3", "-B", SCRIPT, *options]
        env = os.environ | {"no_proxy": "127.0.0.1"}
        return subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)

    return run


@pytest.mark.parametrize(
    "source, releases, fails",
    [
        ("zlib", {"bookworm": "open", "sid": "1:1.3-1"}, True),
        ("zlib", {"bookworm": "undetermined"}, True),
        ("zlib", {"bookworm": "resolved"}, True),  # without a version
        ("zlib", {"bookworm": "1:1.2.13.dfsg-1+deb12u2"}, True),  # an update that is not installed
        ("zlib", {"sid": "1:1.0-1"}, True),  # nothing is known of our release
        ("zlib", {"bookworm": "1:1.2.13.dfsg-1+deb12u1", "sid": "open"}, False),
        ("zlib", {"bookworm": "1.3-1"}, False),  # an earlier epoch
        ("zlib", {"bookworm": "0"}, False),
        ("openssl", {"bookworm": "open"}, False),  # no component
        ("mbedtls", {"bookworm": "0", "sid": "open"}, True),
        ("mbedtls", {"bookworm": "2.28.3-1+deb12u1", "sid": "3.6.8-1"}, True),
        ("mbedtls", {"sid": "3.6.7-2"}, True),  # by a patch of Debian's
        ("mbedtls", {"sid": "3.6.10-1"}, True),
        ("mbedtls", {"trixie": "open", "sid": "0"}, True),
        ("mbedtls", {"trixie": "open"}, True),
        ("mbedtls", {"bookworm": "open", "sid": "3.6.7-1"}, False),
        ("mbedtls", {"bookworm": "0", "sid": "0"}, False),
    ],
)
def test_an_entry_fails_unless_our_version_has_the_fix(run, source, releases, fails):
    result = run(tracker(source, **releases))
    assert (result.returncode, f"NOT ASSESSED  {NEW}  a flaw" in result.stdout) == (int(fails), fails), result.stderr


@pytest.mark.parametrize("fix, fails", [("3.5.4-1~deb13u2", True), ("3.5.4-1~deb13u1", False)])
def test_a_library_is_judged_by_the_release_that_it_came_from(run, fix, fails):
    listed = components(["pkg:deb/debian/openssl@3.5.4-1~deb13u1?arch=source&distro=trixie"])
    data = tracker("openssl", bookworm="3.0.18-1~deb12u2", trixie=fix)
    assert run(data, listed=listed).returncode == int(fails)
    assert "no entries for trixie" in run(data.replace("trixie", "forky"), listed=listed).stderr


def test_an_assessment_counts_for_its_library(run):
    data, assessment = tracker("zlib", bookworm="open"), f'[%s.{NEW}]\nstatus = "%s"\nreason = "why"\n'
    assert run(data, assessment % ("mbedtls", "not affected")).returncode == 1
    for status in ("not affected", "worked around", "affected"):
        result = run(data, assessment % ("zlib", status))
        assert (result.returncode, f"{NEW}  why" in result.stdout) == (0, status == "affected")


@pytest.mark.parametrize(
    "given, message",
    [
        ({"place": "missing"}, "cannot get missing"),
        ({"data": ""}, "cannot get data"),
        ({"data": "<html>Sign in</html>"}, "cannot get data"),
        ({"data": tracker()[:-9]}, "cannot get data"),
        ({"data": "[]"}, "does not have the format"),
        ({"data": '{"error": "busy"}'}, "does not have the format"),
        ({"data": "{}"}, "no entries for bookworm"),
        ({"data": tracker().replace("bookworm", "forky")}, "no entries for bookworm"),
        ({"data": tracker().replace("mbedtls", "zlib")}, "no entries for mbedtls"),
        ({"assessments": "[zlib"}, "cannot read the assessments"),
        ({"assessments": f'[{NEW}]\nstatus = "affected"'}, "cannot read the assessments"),
        ({"assessments": f'[zlib.{NEW}]\nstatus = "affected"'}, "needs a reason"),
        ({"assessments": f'[zlib.{NEW}]\nstatus = "later"\nreason = "why"'}, "needs a reason"),
        ({"listed": "{}"}, "cannot read the list of components"),
        ({"listed": components([])}, "lists no components"),
        ({"listed": components(["pkg:generic/other@1"])}, "neither a package of Debian nor mbedTLS"),
    ],
)
def test_input_that_cannot_be_used_is_a_failure(run, given, message):
    result = run(**{"data": tracker(), **given})
    assert (result.returncode, result.stdout) == (2, "") and message in result.stderr


def test_the_data_is_downloaded(run, tmp_path):
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/"
        assert run(tracker(), place=url + "data").returncode == 0
        assert run(tracker("zlib", bookworm="open"), place=url + "data").returncode == 1
        result = run(tracker(), place=url + "missing")
        server.shutdown()
    assert result.returncode == 2 and "404" in result.stderr


def test_make_checks_the_pinned_mbedtls_and_the_installed_libraries(tmp_path):
    def make(data, lists="LISTS=installed"):
        (tmp_path / "data").write_text(json.dumps(data))
        command = ["make", "-sC", ROOT, "advisories", "TLS=mbedtls", f"TRACKER={tmp_path}/data", lists]
        result = subprocess.run(command, capture_output=True, text=True)
        return result.returncode == 0, re.findall(r"NOT ASSESSED +(\S+)", result.stdout)

    unfixed = entry(bookworm="open", trixie="open", sid="open")
    known = {"mbedtls": dict.fromkeys(ASSESSMENTS["mbedtls"], unfixed)}
    assert make(known) == (True, [])
    assert make({"mbedtls": {NEW: unfixed}}) == (False, [NEW])
    assert make(known | {"sqlite3": {NEW: unfixed}}) == (False, [NEW])
    (tmp_path / "list").write_text(components(PURLS))
    assert make(known | {"sqlite3": {NEW: unfixed}}, f"LISTS={tmp_path}/list") == (True, [])


@pytest.mark.parametrize("library", ["mbedtls", "openssl"])
def test_this_version_has_its_components(library):
    command = ["make", "--no-print-directory", "-sC", ROOT, "full-version", f"TLS={library}"]
    version = subprocess.check_output(command, text=True).strip()
    for arch in ("x86_64", "aarch64"):
        path = SCRIPT.with_name("released") / f"weft-{version}-{arch}.cdx.json"
        assert path.exists(), "run make components"
        listed = json.loads(path.read_text())
        assert listed["metadata"]["component"]["version"] == version.partition("+")[0]
        assert all("&distro=" in c["purl"] or c["name"] == "Mbed TLS" for c in listed["components"])


@pytest.mark.parametrize("source, ours, other", [("zlib", "bookworm", "trixie"), ("openssl", "trixie", "bookworm")])
def test_make_checks_the_release_by_default(tmp_path, source, ours, other):
    for lacking, fixed in ((ours, other), (other, ours)):
        (tmp_path / "data").write_text(tracker(source, **{lacking: "9:1-1", fixed: "0.1-1"}))
        done = subprocess.run(
            ["make", "-sC", ROOT, "advisories", f"TRACKER={tmp_path}/data"], capture_output=True, text=True
        )
        assert (done.returncode != 0) == (NEW in done.stdout) == (lacking == ours), done.stderr


def test_a_release_cannot_go_without_its_components_or_change_them(tmp_path):
    def refusal(script, *words):
        done = subprocess.run([tmp_path / "systemd/dist" / script, *words], capture_output=True, text=True)
        return done.stderr if done.returncode else ""

    shutil.copytree(SCRIPT.parent, tmp_path / "systemd/dist")
    (tmp_path / "Makefile").write_text("VERSION := 99.0.0\n")
    assert "no components of 99.0.0" in refusal("advisories.py", "--tracker", "missing")
    built = tmp_path / "weft-99.0.0+openssl-x86_64.cdx.json"
    built.write_text(components(PURLS))
    assert "make components" in refusal("released.sh", "check", built)
    shutil.copy(built, tmp_path / "systemd/dist/released")
    assert refusal("released.sh", "check", built) == ""
    built.write_text(components(PURLS[1:]))
    assert "make components" in refusal("released.sh", "check", built)
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/changelog.md").write_text("| 99.0.0 | 1234abc | 3 | 1 |\n")
    assert "is released" in refusal("released.sh", "write", "99.0.0")


def test_each_workaround_names_a_test():
    for assessment in ASSESSED.values():
        if assessment["status"] == "worked around":
            program, test = assessment["test"].split()
            assert f"TEST({test})" in (ROOT / f"test/unit/{program}_test.c").read_text()


def test_the_threat_model_lists_what_applies():
    page = (ROOT / "docs/explanations/threat-model.md").read_text()
    rows = re.findall(r"^\| (CVE-[\d-]+) \|.*\| (Open)?[^|]*\|$", page, re.M)
    listed = {name: "affected" if is_open else "worked around" for name, is_open in rows}
    assert listed == {name: a["status"] for name, a in ASSESSED.items() if a["status"] != "not affected"}
