"""A command line that a release accepted is not a usage error now.

released_flags.txt records what the releases accepted. To add a release:

    cd test/e2e/cli
    WEFT_BIN=PROGRAM PYTHONPATH=../../harness python3 test_released_flags.py >>released_flags.txt
"""

import itertools
import json
import pathlib
import re
import shlex
import tempfile

import pytest
from fixtures.commands import FORMS, NOT_MOCKED, OF_UNITS, POLICY, VALUES, listed_commands, observer, weft
from mesh import Mesh, wait_until

USAGE = 2
RECORD = pathlib.Path(__file__).with_name("released_flags.txt")
MORE_FORMS = {"get": ["certificates", "revisions", "ap,vs"]}
MORE_VALUES = {"CODE": "500", "IP": "192.0.2.1", "CIDR[,...]": "192.0.2.0/24", "METHOD": "GET", "SELECTOR": "app=a"}
ENDLESS = {("status", "watch"), ("ca rotate", "wait")}
# These are refused, because going on would do harm (docs/reference/command-line.md).
HARMFUL = re.compile(r"delete (ap/a|ap a) (.* )?(--file|-f) ")


def rows():
    """(command line, the flags that it accepted, the pairs of these that it refused)"""
    for line in RECORD.read_text().splitlines():
        if not line.startswith("#"):
            base, flags, refused = line.split(";")
            yield base, flags.split(" + ") if flags else [], refused.split(" + ")


def pairs(flags):
    """Of the long flags, each with its first value."""
    first = {flag.split()[0]: flag for flag in reversed(flags) if flag.startswith("--")}
    return [f"{a} {b}" for a, b in itertools.combinations(sorted(first.values()), 2)]


@pytest.fixture(scope="module")
def observe(tmp_path_factory):
    with observer(tmp_path_factory.mktemp("f")) as run:
        yield lambda line: run(*shlex.split(line))


def check(lines, observe):
    wrong = []
    for line in sorted(lines):
        code, _, errors, requests = observe(line)
        if (code == USAGE and not requests) != bool(HARMFUL.match(line)):
            wrong.append(f"weft {line}: {code}, {errors}")
    assert not wrong, "\n".join(wrong)


def test_each_flag_of_a_release_is_accepted(observe):
    lines = {f"{base} {flag}" for base, flags, _ in rows() for flag in ["", *flags]}
    assert len(lines) > 500
    check(lines, observe)


@pytest.mark.takes_long
def test_each_pair_of_flags_of_a_release_is_accepted(observe):
    lines = {
        f"{base} {pair}"
        for base, flags, refused in rows()
        for pair in pairs(flags)
        if pair not in refused and not base.endswith("--help")
    }
    check(lines, observe)


@pytest.mark.parametrize(
    "line,flag",
    [
        ("get hosts", "--namespace shop"),
        ("get ns", "--namespace shop"),
        ("get ap -A", "--namespace shop"),
        ("get services -A", "--namespace shop"),
        ("get ap a", "--all-namespaces"),
        ("delete ap/a", "--skip-kinds all"),
        ("explain-field", "--recursive"),
        ("failures", "--server other/api.sock"),
        ("failures --all", "--socket other/api.sock"),
        ("policy suggest shop/web", "--namespace other"),
        ("tap --waiting", "--last 2"),
        ("status --agent agent.sock", "--socket other/api.sock"),
        ("join --bundle absent --state-dir state", "--name a"),
    ],
)
def test_a_flag_without_effect_adds_a_warning_and_nothing_else(observe, line, flag):
    code, output, errors, requests = observe(f"{line} {flag}")
    warning, _, rest = errors.partition("\n")
    assert warning.startswith(f"weft: warning: {flag.split()[0]} has no effect ")
    assert (code, output, rest, requests) == observe(line)


@pytest.mark.parametrize(
    "line,reason",
    [
        ("token create --from ''", "--from is empty"),
        ("token create --from ,", "--from is empty"),
        ("host bundle web web.bundle --service ''", "--service is empty"),
        ("token create --service ''", "--service is empty"),
        ("token create -n ''", "--namespace is empty"),
    ],
)
def test_a_value_that_would_do_harm_is_refused(observe, line, reason):
    code, output, errors, requests = observe(line)
    assert code == USAGE and reason in errors and not output and not requests


# ---- the namespace, with a real mesh ----


@pytest.fixture(scope="module")
def m():
    with Mesh() as m:
        m.server()
        m.host("a").service("till", 8080, namespace="shop").service("wiki", 8081).join()
        yield m


@pytest.mark.parametrize("what", ["services", "endpoints", "certificates"])
def test_a_list_shows_the_namespace_that_is_named(m, what):
    def names(*flags):
        items = json.dumps(json.loads(m.control.weft("get", what, "-o", "json", *flags).stdout)["items"])
        return [name for name in ("till", "wiki") if name in items]

    wait_until("both are listed", lambda: names() == ["till", "wiki"])
    assert [names("-n", ns) for ns in ("shop", "default", "other")] == [["till"], ["wiki"], []]


def test_documents_get_the_namespace_that_is_named(m):
    def run(line, *documents):
        return m.control.weft(*line.split(), "-f", "-", text="---\n".join(documents))

    def stored():
        return sorted("{namespace}/{name}".format(**d["metadata"]) for d in m.api("GET", "/v1/ap")[1]["items"])

    a, b, of_bank = POLICY % "a", POLICY % "b, namespace: shop", POLICY % "c, namespace: bank"
    namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: bank}\n"
    assert run("apply --owner git", a, of_bank).returncode == 0
    assert run("diff -n shop", a).returncode == 1
    assert run("apply -n shop --owner git", a, b, namespace).returncode == 0
    assert run("diff -n shop --owner git", a).returncode == 0
    for command in ("apply", "delete", "diff", "lint"):
        done = run(f"{command} -n shop", a, of_bank)
        assert done.returncode == 4 and "names the namespace bank, but --namespace is shop" in done.stderr + done.stdout
        assert run(f"{command} -n Shop!", a).returncode in (2, 4)
    assert stored() == ["bank/c", "default/a", "shop/a", "shop/b"]
    assert run("apply -n shop --owner git --prune", a).returncode == 0
    assert stored() == ["bank/c", "default/a", "shop/a"] and "bank" in m.control.weft("get", "ns").stdout
    assert run("delete -n shop", a).returncode == 0
    assert stored() == ["bank/c", "default/a"]


def test_a_document_without_a_namespace_is_found_by_its_name(m):
    m.apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: lab, labels: {team: a}}\n")
    assert m.control.weft("edit", "ns/lab", env={"EDITOR": "sed -i 's/team: a/team: b/'"}).returncode == 0
    assert "team: b" in m.control.weft("get", "ns/lab", "-o", "yaml").stdout
    assert m.control.weft("delete", "ns/lab").returncode == 0
    done = m.control.weft("get", "ns/lab")
    assert done.returncode == 7 and "Namespace lab is not there" in done.stderr


# ---- recording a release ----


def flags_of(name):
    """(name, every way to write it with a value), by the command's help."""
    text = weft(*name.split(), "--help").stdout.rpartition("Flags:")[2]
    for letter, flag, kind in re.findall(r"(?m)^  (?:(-\w),|   ) --([a-z-]+)(?: ([^\s]+(?: VALUE)?))? ", text):
        value = VALUES.get(flag) or VALUES.get(kind) or MORE_VALUES.get(kind)
        values = [value] if value else kind.split("|") if re.fullmatch(r"[a-z|]+", kind) else [kind.lower()[:4]]
        words = [(f"--{flag}", v) for v in values] + ([(letter, values[0])] if letter else [])
        if flag != "help":
            yield flag, [f"{f} {shlex.quote(v)}" if v else f for f, v in words]


def record(run):
    def accepts(line):
        return run(*shlex.split(line))[0] != USAGE

    known = set(RECORD.read_text().splitlines())
    for name in listed_commands() + OF_UNITS:
        flags, found, tried = list(flags_of(name)), [], set()
        runnable = [word for flag, words in flags if (name, flag) not in ENDLESS for word in words]
        for form in [] if name in NOT_MOCKED else FORMS.get(name, [""]) + MORE_FORMS.get(name, []):
            if accepts(base := f"{name} {form}".strip()):
                accepted = [word for word in runnable if accepts(f"{base} {word}")]
                refused = [pair for pair in pairs(accepted) if not accepts(f"{base} {pair}")]
                found.append(f"{base};{' + '.join(accepted)};{' + '.join(refused)}")
                tried.update(accepted)
        # What needs a real host, another flag or a long time is only parsed.
        parsed = [word for _, words in flags for word in words if word not in tried]
        if parsed or not found:
            found.append(f"{name} --help;{' + '.join(parsed)};")
        for line in found:
            if line not in known:
                print(line)


if __name__ == "__main__":
    print("#", weft("version").stdout.strip())
    with tempfile.TemporaryDirectory() as folder, observer(pathlib.Path(folder)) as run:
        record(run)
