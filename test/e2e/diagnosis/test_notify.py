"""The server tells a receiver when a problem or an incident begins and ends. alerts_test.c has the rules in time."""

import json
import shutil
import tarfile

import pytest
from conftest import APP
from fixtures.guide_reader import require
from fixtures.guides import matches, steps
from fixtures.incidents import document
from fixtures.several_servers import weft
from mesh import ROOT, Mesh, wait_until
from servers import Servers

pytestmark = pytest.mark.sequential
SECRET = "s3cret"
# It logs the requests that it takes, unless the file "refuse" exists. Beside it is enough of a server of IRC.
RECEIVER = """
import http.server, json, os, socketserver, threading
class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body, refuses = self.rfile.read(int(self.headers["content-length"])).decode(), os.path.exists("refuse")
        if not refuses:
            with open("posts", "a") as f:
                f.write(json.dumps({"path": self.path, "body": body}) + "\\n")
        self.send_response(307 if refuses else 200)
        self.send_header("location", self.path)
        self.end_headers()
        self.wfile.write(self.path.encode())
class Chat(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if line.startswith(b"USER"):
                self.wfile.write(b":irc 001 relay :Welcome relay!relay@irc\\r\\n")
            elif line.startswith(b"JOIN"):
                self.wfile.write(b":relay!relay@irc JOIN :#ops\\r\\n")
            with open("room", "ab") as f:
                f.write(line)
threading.Thread(target=socketserver.ThreadingTCPServer(("", 6667), Chat).serve_forever).start()
http.server.ThreadingHTTPServer(("", 8000), Hook).serve_forever()
"""
RELAY = {
    "http_host": "0.0.0.0",
    "http_port": 8001,
    "irc_host": "127.0.0.1",
    "irc_port": 6667,
    "irc_use_ssl": False,
    "irc_nickname": "relay",
    "irc_channels": [{"name": "#ops"}],
    "msg_template": "{{.Status}} {{.Labels.code}} at {{.Labels.host}} in {{.StartsAt.Year}}: {{.Annotations.action}}",
}


class Receiver:
    def __init__(self, mesh):
        self.host = mesh.host("outside")
        self.url = f"http://{self.host.ip4}:8000"
        for name in ("posts", "room"):
            (self.host.dir / name).touch()
        self.host.app("receiver", 8000, "-c", RECEIVER)

    def posts(self, path):
        lines = (self.host.dir / "posts").read_text().split("\n")[:-1]
        return [post for post in map(json.loads, lines) if post["path"] == path]

    def alerts(self, path, **labels):
        found = [alert for post in self.posts(path) for alert in json.loads(post["body"])["alerts"]]
        return [alert for alert in found if labels.items() <= alert["labels"].items()]

    def news(self, path, **labels):
        """The states that were told, apart from the alerts that a message about the end of others repeats."""
        bodies = [json.loads(post["body"])["alerts"] for post in self.posts(path)]
        ends = [[alert for alert in alerts if alert["status"] == "resolved"] or alerts for alerts in bodies]
        return [alert["status"] for alerts in ends for alert in alerts if labels.items() <= alert["labels"].items()]

    def wait(self, path, status, **labels):
        def probe():
            return [alert for alert in self.alerts(path, **labels) if alert["status"] == status]

        return wait_until(f"{labels} is {status}", probe, 120)[0]

    def wait_beats(self, count):
        """Until the sender has read its status that many more times."""
        wanted = len(self.posts("/alive")) + count
        wait_until("heartbeats arrive", lambda: len(self.posts("/alive")) >= wanted, 120)


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.receiver = Receiver(mesh)
        mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        mesh.host("shop").join()
        yield mesh


def test_the_commands_of_the_manual_do_what_it_says(m):
    for _, command, expected in steps(ROOT / "docs/monitoring/README.md"):
        command, *expected = (text.replace("10.0.0.40", m["outside"].ip4) for text in (command, *expected))
        assert matches(expected, weft(m.control, *command.split()[1:])), command
    m.receiver.wait("/alerts", "firing", alertname="WeftTest")
    m.receiver.wait("/alive", "firing", alertname="Watchdog")


def test_bad_settings_change_nothing(m):
    weft(m.control, "notify", "set", m.receiver.url)
    before = m.api("GET", "/v1/status")[1]["notifications"]
    urls = (f"a/{SECRET}", f"--heartbeat a/{SECRET}", m.receiver.url.replace("//", f"//ann:{SECRET}@"))
    for bad in (*urls, "--wait 0s", "--wait 2h", "--format xml", "@missing"):
        done = m.control.weft("notify", "set", *bad.split())
        assert done.returncode and SECRET not in done.stdout + done.stderr, bad
    assert m.api("GET", "/v1/status")[1]["notifications"] == before


def test_a_cause_is_told_once_although_the_receiver_fails_and_the_server_restarts(m):
    r, path, refuse = m.receiver, f"/{SECRET}", m["outside"].dir / "refuse"
    url = r.url + path
    said = weft(m.control, "notify", "set", "@-", "--wait", "1s", "--heartbeat", r.url + "/alive", text=url + "\n")
    refuse.touch()
    m["shop"].agent.kill()
    wait_until("the failure is a problem", lambda: "notify-failed" in m.api("GET", "/v1/status")[1]["problemCodes"])
    failed = m.control.weft("notify", "test")
    assert failed.returncode and "status 307" in failed.stderr
    said += failed.stderr + weft(m.control, "status", code=1, says="weft notify test")
    said += weft(m.control, "get", "audit", "-o", "json", says="notify.set")
    report, backup = (m.control.dir / name for name in ("report.tar", "backup"))
    said += weft(m.control, "report", "-f", str(report)) + weft(m.control, "backup", str(backup))
    with tarfile.open(report) as tar:
        reported = "".join(tar.extractfile(part).read().decode(errors="replace") for part in tar if part.isfile())
    assert "notify-failed" in reported
    assert SECRET not in said + reported + m.server_process.text()
    refuse.unlink()
    weft(m.control, "notify", "test")
    alert = r.wait(path, "firing", code="host-away", host="shop")
    assert "weft host remove shop" in alert["annotations"]["action"]
    r.wait_beats(2)
    assert m.api("GET", "/v1/status")[1]["problemCodes"] == []
    m.server_process.stop()
    m.start_server()
    r.wait_beats(4)
    m["shop"].start_agent()
    assert r.wait(path, "resolved", host="shop", code="host-away")["startsAt"] == alert["startsAt"]
    assert r.news(path, code="host-away", host="shop") == ["firing", "resolved"]


def test_an_incident_is_told_with_its_revision_in_a_chat(m):
    weft(m.control, "notify", "set", m.receiver.url + "/chat", "--format", "text", "--wait", "1s")
    route = {"route": [{"destination": {"host": "web", "subset": "none"}}]}
    subsets = [{"name": "none", "labels": {"version": "none"}}]
    m.wait_service(m["shop"], "http://web:8080/")
    m.apply(
        document("DestinationRule", "web", host="web", subsets=subsets)
        + document("VirtualService", "web", hosts=["web"], http=[route])
    )

    def probe():
        m["shop"].many("http://web:8080/", 5)
        texts = [json.loads(post["body"])["text"] for post in m.receiver.posts("/chat")]
        return [text for text in texts if "critical in " in text]

    text = wait_until("the incident is told", probe, 120, every=0.3)[0]
    assert f"just after revision {m.revision()} (" in text and "\nnext: " in text and "web.default" in text


def test_a_real_receiver_reads_the_webhook(m):
    require(shutil.which("alertmanager-irc-relay"), "alertmanager-irc-relay")
    host = m["outside"]
    (host.dir / "relay.yml").write_text(json.dumps(RELAY))
    host.start("relay", "alertmanager-irc-relay", "--config", "relay.yml")
    wait_until("the relay is in the room", lambda: host.listens(8001) and "JOIN" in (host.dir / "room").read_text())
    m.host("spare").join().agent.kill()
    weft(m.control, "notify", "set", f"http://{host.ip4}:8001/ops", "--format", "alertmanager", "--wait", "1s")
    wait_until("it fires", lambda: "#ops :firing host-away at spare in 20" in (host.dir / "room").read_text(), 120)
    weft(m.control, "host", "remove", "spare")
    wait_until("it ends", lambda: "#ops :resolved host-away at spare" in (host.dir / "room").read_text(), 120)


def test_off_removes_the_settings(m):
    weft(m.control, "notify", "set", m.receiver.url)
    weft(m.control, "notify", "off", says="are off")
    assert "notifications" not in m.api("GET", "/v1/status")[1]
    assert "weft notify set" in m.control.weft("notify", "test").stderr


def test_three_servers_send_one_message_also_without_a_writer():
    with Mesh() as m:
        servers, r = Servers(m), Receiver(m)
        m.host("web").join()
        weft(servers.followers()[0], "notify", "set", r.url + "/hook", "--wait", "1s", "--heartbeat", r.url + "/alive")
        m["web"].agent.kill()
        r.wait("/hook", "firing", host="web", code="host-away")
        r.wait_beats(2)
        first = servers.writer()
        first.stop()
        assert f"server {first.name} is down" in r.wait("/hook", "firing", code="server-down")["annotations"]["summary"]
        r.wait_beats(3)
        assert len(r.news("/hook", code="host-away")) == 1
        assert r.news("/hook", code="server-down") == ["firing"]
        servers.etcd.members[0].stop()
        r.wait("/hook", "firing", code="etcd-unreachable")
