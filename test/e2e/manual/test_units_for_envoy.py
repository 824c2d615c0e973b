"""docs/guides/envoy.md as it is written, with systemd and a real Envoy, and what its units promise: a gateway at port
443, access logs, renewal, and restarts while the server is away."""

import re
import shutil

import pytest
import real_envoy
from fixtures.envoy_hosts import document
from fixtures.guides import GUIDES, matches, steps
from mesh import ROOT, wait_until
from runtimes import Site

pytestmark = pytest.mark.sequential
STEPS = steps(GUIDES / "envoy.md")
HELLO = """
import http.server, sys
class Hello(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        text = f"hello from {sys.argv[1]}\\n".encode()
        self.send_response(200)
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text * (self.command == "GET"))
    do_HEAD = do_GET
http.server.ThreadingHTTPServer((sys.argv[2], 8080), Hello).serve_forever()
"""
API = "http://api:8080/"
ASK_ENVOY = "curl -s --unix-socket /var/lib/weft-envoy/admin/admin.sock http://envoy"
CERTIFICATE = "/var/lib/weft/agent/host.crt"
SITE = "www.example.com"


def between(first, after=None):
    """The steps from the command that begins with `first`, up to the one that begins with `after`."""
    first, after = (
        next(n for n, step in enumerate(STEPS) if step[1].startswith(text)) if text else len(STEPS)
        for text in (first, after)
    )
    return STEPS[first:after]


def follow(m, todo, at=None):
    """at: the host that runs them in place of the one that the guide names."""
    token = ""
    for name, command, expected in todo:
        host = m[at or name]
        command = command.replace("10.0.0.60", m["api"].ip4).replace("weft1.…", token)
        command = re.sub("^curl ", "curl -sS ", command)  # no progress meter, as at a terminal

        def run(host=host, command=command, expected=expected):
            done = host.weft(*command.split()[1:]) if host is m.control else host.run("sh", "-c", command)
            text = (done.stdout + done.stderr).strip()
            if done.returncode or not ("weft1.…" in expected or matches(expected or ["…"], text)):
                raise ValueError(f"{host.name}# {command}\n{text}")
            return [text]

        (text,) = wait_until(command, run, every=0.2) if command.startswith("curl ") else run()
        token = next(iter(re.findall(r"weft1\.\S+", text)), token)


def machine(m, name):
    host = m.guest(name)
    shutil.copy(real_envoy.program(), host.path("/usr/local/bin/envoy"))
    shutil.copytree(ROOT / "docs/examples", host.path("/usr/share/doc/weft/docs/examples"))  # as the package does
    return host


def reboot(host):
    host.reboot()
    host.wait_booted()


def status_says(host, text, code):
    def probe():
        done = host.weft("status")
        if text not in done.stdout or done.returncode != code:
            raise ValueError(done.stdout + done.stderr)
        return done.stdout

    return wait_until(f"weft status on {host.name} says {text}", probe, 90, 0.3)


def visit(m):
    return m["shop"].curl("-k", "--connect-to", f"::{m['edge'].ip4}:", f"https://{SITE}/").stdout


@pytest.fixture(scope="module")
def m():
    with Site() as site:
        site.server()
        site.host("shop").join()
        site.host("web").app("web", 8080, "-c", HELLO, "web", "").service("web", 8080, protocol="http").join()
        machine(site, "api").app("api", 8080, "-c", HELLO, "api", "127.0.0.1")
        yield site


def test_the_guide_starts_an_envoy_that_serves_and_calls(m):
    follow(m, between("weft token create", "weft token create --service"))
    assert m["api"].unit("weft-envoy").show("NRestarts") == "0"
    assert "eprecated" not in m["api"].unit("weft-envoy").journal()
    doctor = m["api"].must("weft doctor")
    assert "Envoy 1." in doctor and " agent" not in doctor and "weft-agent" not in doctor, doctor


def test_the_renewal_runs_in_its_sandbox(m):
    api = m["api"]
    assert api.must("systemctl list-timers --no-legend weft-envoy-renew.timer").strip()
    before = api.path(CERTIFICATE).read_text()
    loaded = api.must(f"{ASK_ENVOY}/certs")
    api.must("systemctl start weft-envoy-renew")
    assert api.path(CERTIFICATE).read_text() != before

    def serials(page):
        return set(re.findall(r'"serial_number": "(\w+)"', page))

    wait_until("Envoy has read it", lambda: serials(api.must(f"{ASK_ENVOY}/certs")) - serials(loaded))


def test_an_upgrade_adds_the_drain_time_to_an_older_unit(m):
    api, flags = m["api"], " --drain-time-s 30 --service-zone drain-30s"
    envoy, file = api.unit("weft-envoy"), api.path("/etc/systemd/system/weft-envoy.service")
    older = file.read_text().replace(flags, "")

    def upgrade():
        done = api.weft("install")
        assert done.returncode == 0, done.stderr
        return done.stderr

    def is_named():
        return "ten minutes" in m.control.weft("status").stdout

    file.write_text(older)
    api.must("systemctl daemon-reload && systemctl restart weft-envoy")
    wait_until("the server names it", is_named)
    status_says(api, "OK: nothing", 0)
    pid = envoy.show("MainPID")
    assert "takes effect with systemctl restart weft-envoy" in upgrade() and envoy.show("MainPID") == pid
    assert is_named()
    api.must("systemctl restart weft-envoy")
    assert file.read_text() == older.replace("ExecStart=envoy", f"ExecStart=envoy{flags}")
    status_says(api, "OK: nothing", 0)
    assert '"drain_time": "30s"' in api.must(f"{ASK_ENVOY}/server_info")
    wait_until("the server no longer names it", lambda: not is_named())
    assert upgrade() == ""


@pytest.mark.parametrize(
    "command, added",
    [
        ("/opt/envoy{} \\\n  -c a.json", " --drain-time-s 30 --service-zone drain-30s"),
        ("envoy{} -c a.json --service-zone eu", " --drain-time-s 30"),
        ("envoy{} -c a.json --drain-time-s 5", ""),
        ("envoy{} -c a.json $FLAGS", ""),
        ("docker{} run envoy -c a.json", ""),
    ],
)
def test_a_drop_in_gets_only_the_flags_that_envoy_can_take(m, command, added):
    file = m["api"].path("/etc/systemd/system/weft-envoy.service.d/own.conf")
    file.parent.mkdir(exist_ok=True)
    text = f"[Service]\nExecStart=\nExecStart={command}\n"
    file.write_text(text.format(""))
    m["api"].must("weft agent setup --envoy")
    assert file.read_text() == text.format(added)
    file.unlink()
    m["api"].must("systemctl daemon-reload")


def test_a_gateway_opens_port_443(m):
    machine(m, "edge")
    follow(m, between("weft token create --service", "cp /usr/share"))
    follow(m, between("useradd", "weft status"), at="edge")
    status_says(m["edge"], "OK: nothing", 0)
    m.control.run(
        f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN={SITE} "
        f"-addext subjectAltName=DNS:{SITE} -keyout www.key -out www.crt"
    )
    for line in ("credential create www --cert www.crt --key www.key", f"publish {SITE} --to api --credential www"):
        done = m.control.weft(*line.split())
        assert done.returncode == 0, done.stdout + done.stderr
    wait_until("the site answers", lambda: visit(m) == "hello from api\n", every=0.2)


def test_access_logs_reach_the_journal_and_a_file(m):
    api, file = m["api"], {"name": "file", "envoyFileAccessLog": {"path": "/var/log/weft/calls.log"}}
    logs = {"accessLogging": [{"providers": [{"name": "envoy"}, {"name": "file"}]}]}
    m.apply(document("MeshConfig", "default", {"extensionProviders": [file]}))
    m.apply(document("Telemetry", "logs", logs, "istio-system"))

    def is_logged():
        assert m["shop"].http(f"{API}logged").status == 200
        in_file = api.run("cat /var/log/weft-envoy/calls.log").stdout
        return "/logged" in api.unit("weft-envoy").journal() and "/logged" in in_file

    wait_until("both have the request", is_logged, every=0.3)
    status_says(api, "OK: nothing", 0)


def test_while_the_server_is_away_an_envoy_with_files_serves_after_a_reboot_and_the_other_waits(m):
    api, edge = m["api"], m["edge"]
    follow(m, between("cp /usr/share", "systemctl disable --now --quiet weft-envoy "))
    m.server_process.stop()
    status_says(edge, "not connected to a server; traffic goes on", 1)
    reboot(api)
    wait_until("the site answers", lambda: visit(m) == "hello from api\n", every=0.2)
    reboot(edge)
    wait_until("the renewal will be repeated", lambda: edge.unit("weft-envoy-renew").show("SubState") == "auto-restart")
    assert "weft-agent" not in status_says(edge, "not connected to a server, and has no configuration", 1)
    m.start_server()
    wait_until("the site answers", lambda: visit(m) == "hello from api\n", 60, 0.2)
    assert edge.unit("weft-envoy").show("NRestarts") == "0"
    api.must("systemctl start weft-envoy-export")
    for host in (api, edge):
        status_says(host, "OK: nothing", 0)


def test_the_guide_switches_to_an_agent(m):
    follow(m, between("systemctl disable --now --quiet weft-envoy "))
    m["api"].must("systemctl stop weft-agent")
    assert "systemctl start weft-agent" in m["api"].weft("status").stderr
