"""A command that weft proposes works where it is printed, or the message says where it does.

The first test collects every proposal from the sources, and runs it on a machine that has only a recording server or
only a recording agent. The others cause faults in a real mesh, and follow what is printed.
"""

import fnmatch
import os
import re
import shlex
import subprocess

import pytest
from conftest import APP
from fixtures.commands import FORMS, NOT_MOCKED, observer, table, weft  # noqa: F401 (a fixture)
from mesh import ROOT, Mesh, binary, wait_until

USAGE, UNREACHABLE = 2, 3
STRINGS = re.compile(r"/\*.*?\*/|'(?:\\.|[^'\\])'|((?:\"(?:\\.|[^\"\\\n])*\"(?:\s|\\\n)*)+)", re.S)
# The rest of a file after these is help, which is not printed as a remedy.
HELP = re.compile(r"\n(?:static )?const struct (?:command|flag) [\w\[\]]+ =")
# The messages of these are printed on hosts, and all others on the server.
ON_HOSTS = (
    "cmd/agent/",
    "cmd/host/",
    "proxy/",
    "cmd/modules/*/agent/",
    "cmd/modules/*/proxy/",
    "cmd/modules/deploy/cli/",
    "cmd/modules/docker/cli/",
    "cmd/modules/envoy/cli/envoy_",
    "cmd/modules/grpc/cli/",
    "cmd/common/drain_warning_local.c",
    "cmd/ctl/diagnose/explain_flag.c",
    "cmd/ctl/diagnose/left_running.c",
)
# These have pages of the manual and advice that names its place in other words.
NO_REMEDIES = (
    "cmd/help.c",
    "cmd/manual.c",
    "cmd/suggest.c",
    "cmd/host/install/upgrade_steps.def",
    "mesh/format/finding_codes.c",
)
NAMES_THE_PLACE = {
    "server": re.compile(r"(?i)\bon (the|a|one) server\b|\bthere\b|\bserver (makes|prints)\b|\bfrom here\b"),
    "host": re.compile(r"(?i)\bon (the|a|its|that|each|such a) host\b|\bthere\b"),
}
# A word of the message that stands for a value.
PLACEHOLDER = re.compile(r"[^ ]*%.*|[A-Z][A-Z/-]+|'\*'|[^ ]+/[A-Z]+")
SAMPLES = {
    "KIND/NAME": "ap/a",
    "REVISION": "1",
    "FILE": "docs/a.yaml",
    "DIR": "docs",
    "PORT": "81",
    "SERVICE": "web",
    "HOST": "a.test",
}
# The commands whose arguments a message spells out, and the flags that end a command which would go on.
TAKE_WORDS = {"get": 1, "describe": 1}
ENDINGS = {"tap": "--count 1", "top": "--count 1 --interval 100ms"}


def proposals(text, commands):
    """(command, its words) for each command that a text names. The command is None if there is no such."""
    for found in re.finditer(r"(run |see |try: )?\bweft ([a-z][^,;:()[`|\n]*)", text):
        for piece in [found[2], *found[2].split("weft ")[1:]]:
            words = re.sub(r"(?<=[a-z])%\S*|\.( .*|$)", "", piece.split("weft ")[0]).split()
            name = next((n for n in (" ".join(words[:2]), " ".join(words[:1])) if n in commands), None)
            if name:
                yield name, arguments(name, words[len(name.split()) :], commands[name])
            elif found[1] and piece is found[2] and words[0] != "help":
                yield None, words


def arguments(name, words, flags):
    """The words up to where the sentence goes on."""
    taken = []
    for word in words:
        is_value = taken and (flags.get(taken[-1].removeprefix("--")) or taken[-1] in ("-n", "-f", "-o", "-l"))
        if not (
            word.startswith("-") or is_value or PLACEHOLDER.fullmatch(word) or len(taken) < TAKE_WORDS.get(name, 0)
        ):
            break
        taken.append(word)
    return taken


def messages():
    for path in sorted(p for top in ("cmd", "mesh", "pki", "proxy", "store") for p in (ROOT / top).rglob("*.[chd]*")):
        name = str(path.relative_to(ROOT))
        if path.suffix in (".c", ".h", ".def") and name not in NO_REMEDIES:
            for found in STRINGS.finditer(HELP.split(path.read_text())[0]):
                if "weft " in (found[1] or ""):
                    text = "".join(re.findall(r'"((?:\\.|[^"\\\n])*)"', found[1])).replace("\\n", "\n")
                    text = text.replace("{filter}", " --service %s")  # the rows of findings.c
                    for command in ("failures --all", "tap") if "{rejections}" in text else ("",):
                        yield name, text.replace("{rejections}", command)


def lines_for(name, words, flags):
    """The command with values for its placeholders. If it was only named, or if its arguments are known only at run
    time, other lines complete it."""
    filled = [SAMPLES.get(w) or re.sub(r"%[\d.*-]*s", "a", re.sub(r"%\w*[du]", "1", w)).strip("'") for w in words]
    filled += ["a"] if words and flags.get(words[-1].removeprefix("--")) else []
    ending = ENDINGS.get(name, "").split() if "--waiting" not in words else []
    form = FORMS.get(name, [""])[0].split()
    lines = [[*name.split(), *filled, *ending]]
    if not any(PLACEHOLDER.fullmatch(w) for w in words):
        lines.append([*lines[0], *form])
    if any("%" in w for w in words) and all(w[2:] in flags for w in words if re.match(r"--\w", w)):
        lines.append([*name.split(), *form, *ending])
    return lines


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    server, host = tmp_path_factory.mktemp("s"), tmp_path_factory.mktemp("h")
    with observer(server) as on_server, observer(host) as on_host:
        (server / "agent.sock").unlink()
        (host / "api.sock").unlink()
        yield {"server": on_server, "host": on_host}


def test_every_remedy_in_the_sources_works_where_it_is_printed(table, machines):  # noqa: F811
    codes, wrong = {}, []

    def code_of(name, words, place):
        """A command that would change this machine is only parsed."""
        if (key := (name, *words, place)) not in codes:
            lines = lines_for(name, words, table[name])
            if name in NOT_MOCKED:
                codes[key] = weft(*(word for word in lines[0] if word != "--"), "--help").returncode
            else:
                results = (machines[place](*line) for line in lines)
                codes[key] = next((0 if sent else code for code, _, _, sent in results if code != USAGE), USAGE)
        return codes[key]

    for source, text in messages():
        is_on_host = any(fnmatch.fnmatch(source, f"{start}*") for start in ON_HOSTS)
        here, other = ("host", "server") if is_on_host else ("server", "host")
        for name, words in proposals(text, table):
            place = here
            if name and code_of(name, words, here) == UNREACHABLE and NAMES_THE_PLACE[other].search(text):
                place = other
            if not name or code_of(name, words, place) in (USAGE, UNREACHABLE):
                wrong.append(f"{source}: weft {name or ''} {' '.join(words)} fails on the {place}: {text!r}")
    assert len(codes) > 100
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "place, line, code, said",
    [
        ("host", "get hosts", 3, "run this command on the server"),
        ("host", "token create --server", 3, "run this command on the server"),
        ("server", "drain web", 3, "run this command on the host, or from here: weft host drain"),
        ("server", "service list", 3, "weft get services"),
        ("server", "failures", 0, ""),
        ("server", "host list", 2, "try: weft get hosts"),
        ("server", "get host", 0, ""),
        ("server", "get nodes", 2, "try: weft get hosts"),
        ("server", "describe hosts", 2, "try: weft get hosts"),
        ("server", "describe web", 2, "weft describe service web"),
        ("server", "show hosts", 2, "try: weft get hosts"),
        ("server", "show service web", 2, "try: weft describe service web"),
        ("server", "status web", 2, "try: weft describe service web"),
        ("host", "service add web:80", 2, "try: weft service add web port=80"),
        ("server", "top web", 2, "try: weft top --service web"),
        ("server", "delete host a", 2, "try: weft host remove a"),
    ],
)
def test_a_plausible_command_works_or_names_the_right_one(machines, place, line, code, said):
    done = machines[place](*line.split())
    assert done[0] == code and said in done[2] and "weft server run" not in done[2], done


def test_backup_stops_a_person_who_means_a_subcommand_but_not_a_script(tmp_path):
    master, terminal = os.openpty()
    env = {"WEFT_STATE_DIR": str(tmp_path), "WEFT_CONFIG_DIR": str(tmp_path)}
    with open(master), open(terminal):
        for stdin, is_stopped in (terminal, True), (subprocess.DEVNULL, False):
            argv = [binary(), "backup", "list"]
            done = subprocess.run(argv, stdin=stdin, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=60)
            assert "the name of a file" in done.stderr and (done.returncode == USAGE) == is_stopped, done


# ---- with a real mesh ----

PRINTED = re.compile(
    r"(?m)weft ((?:explain|failures|allow|tap|get|doctor)(?: [\w./-]+)*?)"
    r"( on the server| follows| shows| names|$|[,;)])"
)


@pytest.fixture(scope="module")
def m():
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, protocol="http").service("db", 8081, protocol="tcp")
        m["web"].app("web", 8080, APP).app("db", 8081, APP).join()
        m.host("shop").service("shop", 8080).join()
        m.wait_service(m["shop"], "http://web:8080/")
        yield m


def test_what_is_printed_after_a_refusal_leads_on_at_each_machine(table, m):  # noqa: F811
    m.apply("{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: none}, spec: {}}")
    assert m["shop"].http("http://web:8080/", headers={"x-request-id": "one"}).status == 403
    assert m["shop"].http("http://db:8081/").status != 200
    wait_until("it is recorded", lambda: "weft explain" in m["shop"].weft("failures").stdout)
    waiting = [(host, line) for host in (m.control, m["shop"], m["web"]) for line in ("status", "failures")]
    tried = set()
    while waiting:
        host, line = step = waiting.pop(0)
        if step in tried:
            continue
        tried.add(step)
        done = host.weft(*shlex.split(line))
        assert done.returncode in (0, 1), (host.name, line, done)
        text = re.sub(r"\n +", " ", done.stdout + done.stderr)
        for words, elsewhere in PRINTED.findall(text):
            line = words.replace("CALLER SERVICE", "shop db").replace("ID", "one")
            waiting.append((m.control if elsewhere == " on the server" else host, line))
    assert {(m.control, "allow shop web"), (m.control, "allow shop db"), (m["web"], "explain one")} <= tried
    for url in ("http://web:8080/", "http://db:8081/"):
        m.wait_service(m["shop"], url)


def test_the_advice_on_a_service_names_the_way_in_which_it_was_registered(m):
    late = m.host("late")
    late.run("ip", "address", "add", "192.0.2.9", "dev", "lo")
    for port in (81, 82):
        late.start(f"app{port}", "/usr/bin/python3", "-m", "http.server", "--bind", "192.0.2.9", port)
        wait_until("it listens", lambda: late.listens(port))  # noqa: B023
    late.join_flags = ["--service", "one:81"]
    assert "address = 192.0.2.9 for the service in services.d" in late.join().said_by_join
    assert "service add" not in late.said_by_join
    with (late.config / "services.d/one.ini").open("a") as file:
        file.write("version = v1\n")  # the command would replace the file as join wrote it
    assert "To change the first, edit its file" in late.weft("service", "add", "one", "port=81").stderr
    assert "by repeating weft service add" in late.weft("service", "add", "two", "port=82").stderr
    done = late.weft("service", "add", "two", "port=82", "address=192.0.2.9")
    assert done.returncode == 0 and "default/two" not in done.stderr


def test_a_host_names_the_application_that_is_down_and_the_grant_that_is_missing(m):
    host = m.host("narrow").service("idle", 8080).join(services="idle")
    assert f"nothing listens at {host.ip4}:8080" in host.weft("doctor").stdout
    assert "nothing listens" not in m["web"].weft("doctor").stdout
    assert host.weft("service", "add", "extra", "port=81").returncode == 6
    grant = re.search(r"on the server: weft (host grant \S+ \S+)", host.weft("status").stdout)[1]
    assert m.control.weft(*grant.split()).returncode == 0
    wait_until("it is accepted", lambda: "refused" not in host.weft("status").stdout.lower())
