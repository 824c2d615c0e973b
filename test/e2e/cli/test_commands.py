"""What holds for every command. The commands and their flags come from the binary's own help, so a new one is tested
without being named here, or fails until it is."""

import json
import os
import pty
import re
import shlex
import subprocess

import fixtures.commands
import pytest
from conftest import APP
from fixtures.commands import FORMS, NOT_MOCKED, OF_UNITS, POLICY, VALUES, Recorder, listed_commands, observer, weft
from jwt import Issuer
from mesh import ROOT, Mesh, binary, wait_until


table = fixtures.commands.table


# ---- help ----


def test_the_overview_fits_one_screen_and_names_only_commands(table):
    lines = weft("--help").stdout.splitlines()
    assert len(lines) < 24 and max(map(len, lines)) <= 80 and weft("help").stdout.splitlines() == lines
    names = [line[10:25].strip() for line in lines[2:-2]]
    assert len(names) > 10 and set(names) <= set(listed_commands())


def test_commands_of_units_are_not_listed():
    units = "".join(p.read_text() for p in ROOT.glob("systemd/*.service"))
    for name in OF_UNITS:
        assert name in units and name not in weft("help", "--all").stdout + weft("help", name.split()[0]).stdout


def test_help_is_in_groups_and_fits_100_columns(table):
    overview = weft("help", "--all").stdout
    groups = re.findall(r"(?m)^[A-Z].*:\n((?:  .*\n)+)", overview)
    assert len(groups) >= 5 and all(len(re.findall(r"(?m)^  \S", group)) <= 20 for group in groups)
    texts = [overview, weft("help", "codes").stdout] + [weft(*name.split(), "--help").stdout for name in table]
    assert [line for text in texts for line in text.splitlines() if len(line) > 100] == []
    assert "token revoke" in weft("help", "token").stdout


def test_version_is_a_flag_too():
    assert weft("--version").stdout == weft("version").stdout != ""
    assert json.loads(weft("--version", "-o", "json").stdout)["version"] == weft("version").stdout.split()[1]


def test_every_response_flag_is_explained_without_a_server():
    flags = re.findall(r"RF_([A-Z]+) = 1", (ROOT / "proxy/telemetry/outcome.h").read_text())
    items = json.loads(weft("explain", ",".join(flags), "-o", "json", env={"WEFT_SOCKET": "absent"}).stdout)["items"]
    assert [item["flag"] for item in items] == flags and len(flags) > 20
    text = weft("explain", "uf,NoHealthyUpstream").stdout
    assert "UF (UpstreamConnectionFailure)" in text and "503  the service has no instance" in text


# ---- every flag and argument is obeyed or refused ----

# So must these, whose effect shows only with time or with particular data.
NOT_SEEN = {
    ("status", "watch"),
    ("host drain", "no-wait"),
    ("drain", "force"),
    ("drain", "keep-last"),
    ("host drain", "force"),
    ("host drain", "keep-last"),
    ("ca rotate", "wait"),
    ("ca jwks", "dir"),
    ("export istio", "failover"),
    ("lint", "allow-not-yet"),
    ("lint", "fail-on"),
    ("lint", "ignore"),
    ("lint", "namespace"),
    ("lint", "skip-kinds"),
    ("analyze", "fail-on"),
    ("tap", "count"),
    ("export istio", "roots"),
}
# The list has all namespaces without the flag, too.
ALWAYS_TRUE = {
    ("get", form, "all-namespaces") for form in ("hosts", "hosts a", "services", "endpoints", "tokens", "audit")
}


@pytest.fixture(scope="module")
def observe(tmp_path_factory):
    with observer(tmp_path_factory.mktemp("f")) as run:
        yield run


def forms(table):
    return [(name, form) for name in table if name not in NOT_MOCKED for form in FORMS.get(name, [""])]


def test_every_flag_and_argument_changes_what_a_command_does_or_is_refused(table, observe):
    ignored = []
    for name, form in forms(table):
        words = f"{name} {form}".split()
        plain = observe(*words)
        assert plain[0] != 2, f"weft {name} needs a row in FORMS: {plain[2]}"
        additions = [["more.yaml"]]
        for flag, kind in table[name].items():
            value = VALUES.get(flag) or VALUES.get(kind) or ("json" if flag == "output" else kind.split("|")[0].lower())
            is_default = flag == "output" and (kind == "json" or name == "grpc-bootstrap" or not plain[1])
            if not (is_default or (name, flag) in NOT_SEEN or (name, form, flag) in ALWAYS_TRUE):
                additions.append([f"--{flag}", value] if kind else [f"--{flag}"])
        for added in additions:
            other = observe(*words, *added)
            if other == plain or (other[0] == 2 and other[3]):  # a refusal comes before any request
                ignored.append(" ".join(words + added))
    assert not ignored, "these change no request or output; if they do elsewhere, see NOT_SEEN:\n" + "\n".join(ignored)


def test_a_flag_that_the_recorder_cannot_show_has_a_test_elsewhere(table):
    texts = [p.read_text() for p in [*ROOT.glob("test/e2e/**/*.py"), *ROOT.glob("test/harness/**/*.py")]]
    texts += [p.read_text() for p in ROOT.glob("systemd/*.service*")]
    wanted = NOT_SEEN | {
        (name, flag) for name in NOT_MOCKED for flag in table[name] if flag not in ("output", "config-dir", "state-dir")
    }  # see below
    untested = [
        f"{name} --{flag}"
        for name, flag in sorted(wanted)
        if not any(f"--{flag}" in text and name.split()[-1] in text for text in texts)
    ]
    assert not untested, "\n".join(untested)


def test_lint_obeys_the_flags_that_depend_on_the_documents(tmp_path):
    (tmp_path / "a.yaml").write_text("apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a}\n")
    (tmp_path / "b.yaml").write_text(
        "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: default, namespace: istio-system}\n"
        "spec: {outboundTrafficPolicy: {mode: ALLOW_ANY_DYNAMIC_DNS}}\n"
    )
    for file, *flags in (("a.yaml", "--skip-kinds", "all"), ("b.yaml", "--allow-not-yet")):
        assert [weft("lint", "-f", tmp_path / file, *more).returncode for more in ([], flags)] == [4, 0]


def test_an_empty_or_unknown_value_is_refused_before_anything_is_done(table, observe):
    for name, form in {name: form for name, form in forms(table)}.items():
        wrong = [[""]]
        for flag, kind in table[name].items():
            if re.fullmatch(r"[a-z|]+", kind):
                wrong.append([f"--{flag}", "nonsense"])
            elif kind and kind != "TEXT" and "[,...]" not in kind and flag != "context":
                wrong.append([f"--{flag}="])
        for added in wrong:
            code, out, _, requests = observe(*name.split(), *form.split(), *added)
            assert (code, out, requests) == (2, "", []), (name, added)


def test_no_command_passes_control_characters_on(table, observe, monkeypatch):
    """They come as a file's name, as the value of each flag and argument, and in the server's response."""
    odd = "x\x1b[2J\x07\x9b2J\u202e.yaml"
    named = {"name": odd, "namespace": odd, "detail": odd}
    monkeypatch.setattr(Recorder, "ANSWER", {**Recorder.ANSWER, **named, "items": [named], "problems": [odd]})
    raw, escaped = [], set()
    for name, form in {name: form for name, form in forms(table)}.items():
        for added in [[], [odd], *([f"--{flag}", odd] for flag, kind in table[name].items() if kind)]:
            text = "".join(observe(*name.split(), *form.split(), *added)[1:3])
            if re.search("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202e]", text):
                raw.append((name, added))
            if "x\\x1b[2J" in text:
                escaped.add(name)
    assert raw == [] and {"lint", "apply", "convert", "get"} <= escaped


def test_escapes_keep_the_values_of_documents(tmp_path):
    note = "a\u202eb\x9bc\x7fd\x1be"
    document = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a", "annotations": {"note": note}}}
    (tmp_path / "a.json").write_text(json.dumps(document))
    for form in ("yaml", "ini", "json"):
        (tmp_path / f"b.{form}").write_text(weft("convert", "-f", tmp_path / "a.json", "-o", form).stdout)
        assert json.loads(weft("convert", "-f", tmp_path / f"b.{form}", "-o", "json").stdout) == document


def test_flags_that_contradict_each_other_are_refused(observe):
    for line in ("delete ap -l app=a -n a -A", "ca rotate --wait --by-hand", "ca status --json -o text"):
        code, _, _, requests = observe(*line.split())
        assert (code, requests) == (2, []), line


# ---- with a real mesh ----


@pytest.fixture(scope="module")
def s():
    with Mesh() as m:
        m.server()
        for name in ("web", "client"):
            m.host(name).service(name, 8080, protocol="http").app(name, 8080, APP, NAME=name).join()
        m.wait_service(m["client"], "http://web:8080/")
        m.control.env["XDG_CONFIG_HOME"] = str(m.control.dir / "home")
        (m.control.dir / "a.yaml").write_text(POLICY.replace("{}", "{rules: [{}]}") % "a")
        yield m


def test_long_work_shows_progress_on_a_terminal_only(s):
    for host, line, says in (
        (s.control, "backup one.backup", "backup, step 2 of 2"),
        (s.host("spare"), f"restore {s.control.dir}/one.backup", "restore, step 3 of 3"),
        (s["client"], "drain client --force", "draining: "),
        (s.control, "ca rotate --wait --timeout 40s", "rotating: stage "),
    ):
        code, text = on_terminal(host, line)
        assert code == 0 and says in text, text
        assert says not in text.rpartition("\r\033[K")[2]
    assert s.api("GET", "/v1/authority")[1]["stage"] == "steady"
    assert s.control.weft("backup", "two.backup").stderr == ""
    assert s["client"].weft("undrain", "client").returncode == 0


def test_commands_look_in_the_folders_that_flags_name(table, s):
    """The folders hold damaged files, so a command that uses them names them. Those that create a folder are
    tested with what they create."""
    host = s.host("folders").join(start=False)
    assert s.control.weft("host", "remove", "folders").returncode == 0  # a rotation would wait for it
    wrong = host.dir / "wrong"
    (wrong / "agent" / "services").mkdir(parents=True)
    (wrong / "agent" / "port-owners.json").mkdir()
    for name in ("agent.ini", "server.ini", "agent/agent.json", "agent/guard.json", "agent/services/a.ini"):
        (wrong / name).write_text("{[")
    (wrong / "foreign").touch()  # agent chown names a hard link to the file of another user
    os.chown(wrong / "foreign", 1, 1)
    os.link(wrong / "foreign", wrong / "agent/link")
    assert s.control.weft("backup", host.dir / "a.backup").returncode == 0
    arguments = {
        "agent chown": "--user root",
        "server chown": "--user root",
        "agent release": "--all",
        "backup": "b.backup",
        "restore": "a.backup",
        "envoy-bootstrap": ".",
        "export xds": ".",
        "join": f"--again --name second {s.token()}",
        "server join": s.token(),
    }
    # `agent resolved` reads nothing where systemd-resolved does not run.
    left_out = {("agent resolved", "config-dir"), ("agent resolved", "state-dir"), ("join", "config-dir")}
    left_out |= {("server join", "state-dir"), ("leave", "state-dir")}  # test_command_effects.py has the second
    ignored = []
    for name, flag in ((name, flag) for name in table for flag in ("config-dir", "state-dir") if flag in table[name]):
        if (name, flag) not in left_out:
            done = host.weft(*name.split(), *arguments.get(name, "").split(), f"--{flag}", wrong)
            ignored += [] if str(wrong) in done.stdout + done.stderr else [f"{name} --{flag}: {done}"]
    assert s.control.weft("host", "remove", "second").returncode == 0
    assert not ignored, "\n".join(ignored)


# They make a mesh or change the machine, or first need a token, a file or an earlier release.
NEED_NO_MESH = {"install", "uninstall", "server init", "server join", "join", "login", "logout", "restore"}
NEED_NO_MESH |= {"leave", "agent release", "upgrade check", "credential create", "provider check"}


def test_on_a_machine_without_a_mesh_each_command_works_or_says_how_to_get_one(tmp_path):
    (tmp_path / "docs").write_text(POLICY % "a")
    (tmp_path / "root.key").touch()
    more = {"allow": "a web", "deploy": "web -- true", "backup": "b", "export xds": ".", "envoy-bootstrap": "."}
    more |= {"credential password": "a --user b --remove", "rollout": "web --abort"}
    env = {k: v for k, v in os.environ.items() if k == "PATH" or k.endswith("SAN_OPTIONS")}
    env |= {name: str(tmp_path / name) for name in ("HOME", "WEFT_CONFIG_DIR", "WEFT_STATE_DIR")}
    alone = ["unshare", "--mount", "--net", "sh", "-c", 'mount -t tmpfs none /run && exec "$0" "$@"', binary()]
    unhelpful, failed = [], 0
    for name in sorted(set(listed_commands()) - NEED_NO_MESH):
        words = [*name.split(), *more.get(name, FORMS.get(name, [""])[0]).split()]
        done = subprocess.run(
            [*alone, *words],
            cwd=tmp_path,
            env=env,
            capture_output=True,
            text=True,
            stdin=subprocess.DEVNULL,
            timeout=60,
        )
        failed += done.returncode != 0
        if done.returncode and (
            not re.fullmatch(r"weft: .*weft (server init|join).*\n", done.stderr) or ".sock" in done.stderr
        ):
            unhelpful.append(f"{name}: {done.stderr}")
    assert not unhelpful and failed > 70, "".join(unhelpful)


def test_doctor_and_hand_over_ask_the_agent_that_a_flag_names(s, tmp_path):
    absent = tmp_path / "absent.sock"
    assert "no agent runs" not in s["web"].weft("doctor").stdout
    assert "no agent runs" in s["web"].weft("doctor", "--agent", absent).stdout
    (tmp_path / "systemctl").write_text("#!/bin/sh\necho 1 a.service restart waiting\n")
    (tmp_path / "systemctl").chmod(0o755)
    done = weft("agent", "hand-over", "--socket", absent, "a.service", env={"PATH": tmp_path})
    assert done.returncode != 0 and f"no agent at {absent}" in done.stderr


def test_debug_makes_the_server_and_the_agent_log_more(s):
    host = s.host("verbose")
    assert host.weft("server", "init", "--advertise", f"{host.ip4}:15012").returncode == 0
    server = host.start("server", binary(), "server", "run", "--debug")
    host.join(start=False).start_agent("--debug")
    wait_until("the server answers", lambda: host.weft("whoami").returncode == 0)
    wait_until("both log their steps", lambda: all("http1 " in p.text() for p in (server, host.agent)))
    assert not any("http1 " in p.text() for p in (s.server_process, s["web"].agent))
    server.stop()
    host.agent.stop()
    assert s.control.weft("host", "remove", "verbose").returncode == 0


def test_documents_take_on_and_off_in_ini_but_no_days():
    def convert(text):
        return subprocess.run(
            [binary(), "convert", "-f", "-", "-o", "json"], input=text, capture_output=True, text=True
        )

    ini = "[VirtualService a]\nhosts = a\nhttp.route.destination.host = a\nhttp.%s\n"
    assert '"allowCredentials": true' in convert(ini % "corsPolicy.allowCredentials = on").stdout
    assert "write 168h" in convert(ini % "timeout = 7d").stderr


def on_terminal(host, line):
    """(exit code, what a terminal without a size shows)"""
    ours, theirs = pty.openpty()
    process = subprocess.Popen(
        ["ip", "netns", "exec", host.ns, binary(), *shlex.split(line)],
        stdin=subprocess.DEVNULL,
        stdout=theirs,
        stderr=theirs,
        env=host.env,
        cwd=host.dir,
    )
    os.close(theirs)
    text = b""
    try:
        while part := os.read(ours, 65536):
            text += part
    except OSError:  # the other end is closed
        pass
    os.close(ours)
    return process.wait(), text.decode().replace("\r\n", "\n").replace("\033[H\033[J", "")


def test_screens_fit_100_columns(s):
    s.apply(s.control.dir / "a.yaml")
    lines = [
        "status",
        "history",
        "describe ap/a",
        "describe service web",
        "upgrade check",
        "analyze",
        "ca status",
        "token list",
        "explain-field",
        "explain client web",
        "explain-field vs.http",
        "top --count 1 --interval 100ms",
        "failures --all",
        "gossip list",
        "doctor",
    ]
    lines += [f"get {kind}" for kind in "all hosts services endpoints certificates revisions audit".split()]
    screens = {line: on_terminal(s.control, line)[1] for line in lines}
    screens |= {f"{line} on a host": on_terminal(s["web"], line)[1] for line in ("status", "service list", "doctor")}
    assert [(line, row) for line, text in screens.items() for row in text.splitlines() if len(row) > 100] == []
    hosts = s.api("GET", "/v1/hosts")[1]["items"]
    assert all(host["id"] in screens["get hosts"] for host in hosts)
    assert len(s.control.weft("get", "hosts").stdout.splitlines()) == 1 + len(hosts)  # in a pipe, a row is a line


# They print nothing but a log, or a text in a format of its own.
WITHOUT_JSON = {"server run", "server etcd", "agent run", "agent hand-over", "agent resolved", "completion", "man"}
WITHOUT_JSON |= {"agent containers"}  # it prints nothing else
WITHOUT_JSON |= {"agent setup", "agent chown", "server chown"}  # only units and package scripts run them


def test_every_command_that_prints_has_json(table, s):
    assert {name for name in table if "output" not in table[name]} == WITHOUT_JSON
    left = set(table) - WITHOUT_JSON - {"server join", "server remove"}  # they need etcd: test_servers.py

    def run(host, line, codes=(0,), **more):
        done = host.weft(*shlex.split(line), "-o", "json", **more)
        assert done.returncode in codes, (line, done.stderr)
        left.discard(max((name for name in table if f"{line} ".startswith(f"{name} ")), key=len))
        assert done.stdout.endswith("\n"), line
        return json.loads(done.stdout)

    def each(host, lines, codes=(0,)):
        for line in lines.split(","):
            run(host, line.strip(), codes)

    c, web, other = s.control, s["web"], s.host("other")
    each(
        c,
        """version, exit-codes, schema vs, explain-field, lint -f a.yaml, convert -f a.yaml, apply -f a.yaml,
            get ap, describe ap/a, history, show 1, delete ap/a --confirm 1h, confirm, revert 1 --dry-run,
            rollback 1 --open-access, token list, operator list, whoami, context list,
            gossip enable a/b, gossip list, gossip rotate a/b,
            gossip disable a/b, host crl, server list, publish, agree,
            host grant web api, host revoke web api, host drain web --force, host undrain web, backup three.backup,
            host bundle b b.bundle --address 192.0.2.1, host rename b c, host eject c,
            host bundle d d.bundle --address 192.0.2.2,
            host remove d, ca status, ca csr, ca offline root.key, ca online root.key,
            ca rotate --root --by-hand, ca back, failures --all, tap --count 1,
            top --count 1 --interval 100ms""",
    )
    each(c, "install --root files, uninstall --root files, report")
    each(c, "diff -f a.yaml, status, analyze, secure --check, doctor, explain client web", codes=(0, 1))
    run(c, "apply -f a.yaml")
    run(c, f"credential create a --ca {c.state}/ca/root.crt")
    run(c, "allow client web --dry-run")
    each(c, "upgrade check, consul check", codes=(0, 1))
    other.app("hook", 8000, APP)
    each(c, f"notify set http://{other.ip4}:8000/, notify test, notify off")
    run(c, "credential password staff --user ann", text="secret")
    run(c, "rollout web --abort")
    run(c, "edit ap/a", env={"EDITOR": "echo >>"})
    wait_until("the caller is known", lambda: c.weft("policy", "suggest", "web").returncode == 0)
    (c.dir / "suggested.yaml").write_text(c.weft("policy", "suggest", "web").stdout)
    (c.dir / "suggested.json").write_text(json.dumps(run(c, "policy suggest web")))
    assert run(c, "convert -f suggested.json") == run(c, "convert -f suggested.yaml")
    run(c, "token revoke " + run(c, "token create --ttl 7d --remove-after 1.5d")["id"])
    (c.dir / "token").write_text(run(c, "operator create ann --role view --ttl 7d")["token"])
    assert run(c, "login --name here --token-file token")["name"] == "ann"
    each(c, "context use local, logout here, operator revoke ann, address")
    issuer = Issuer(c.dir, "racks")
    spec = {"issuer": "racks", "audience": "a", "jwks": json.dumps(issuer.jwks)}
    metadata = {"name": "racks", "namespace": "istio-system"}
    run(
        c,
        "apply -f -",
        text=json.dumps({"apiVersion": "weft/v1", "kind": "IdentityProvider", "metadata": metadata, "spec": spec}),
    )
    assert run(c, "provider check racks --id-token-file -", codes=(1,), text=issuer.token(aud="a"))["valid"]
    run(c, "export istio --roots")
    each(
        web,
        """service list, service check, service discover, service add job port=9 'check=heartbeat 1d',
              heartbeat job, drain job --force, undrain job --no-wait, drain job --force --no-wait,
              service remove job, agent reload,
              grpc-bootstrap""",
    )
    each(other, f"agent rules, agent guard, agent release, join --name other {s.token()}")
    (other.dir / "envoy").mkdir()
    each(other, "envoy-bootstrap envoy, export xds envoy")
    each(other, "leave")
    each(s.control, "server upgrade")
    fresh = s.host("fresh")
    assert run(fresh, f"server init --advertise {fresh.ip4}:15012")["token"].startswith("weft1.")
    assert all(part["ok"] for part in run(fresh, "server check")["items"])
    each(fresh, "ca passphrase, backup own.backup, restore own.backup")
    # These need a state that takes long to set up. The recorder shows that they obey -o json.
    left.remove("console")  # it does not end; test_console_api.py reads its JSON
    assert left == {
        "deploy",
        "host approve",
        "host refuse",
        "ca next",
        "ca jwks",
        "agent confirm",
        "server move",
        "server rotate-key",
        "server recover",
    }
