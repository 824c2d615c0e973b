"""Notifications about a mesh whose hosts are away. The times are those of the commands and of the server."""

import http.server
import threading

from features import clients
from features.row import FLAT, GROWS, Job, Rows
from features.scene import expect
from features.scene_estate import HOSTS, Estate
from mesh import wait_until


def receiver(e: Estate) -> tuple[str, list[str]]:
    """The URL of a webhook, and the bodies that it has taken."""
    posts: list[str] = []

    class Hook(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            posts.append(self.rfile.read(int(self.headers["content-length"])).decode())
            self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-length: 0\r\n\r\n")

    server = e.undo.enter_context(clients.within(e.visitor, lambda: http.server.HTTPServer((e.visitor.ip4, 0), Hook)))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    e.undo.callback(server.shutdown)
    return f"http://{e.visitor.ip4}:{server.server_port}/", posts


def alerts(e: Estate) -> Job:
    url, posts = receiver(e)

    def work() -> None:
        posts.clear()
        e.weft(f"notify set {url} --wait 1s")
        wait_until("the receiver knows of a host", lambda: any(name in post for post in posts for name in e.absent))
        e.weft("notify off")
        expect(posts[0], '"firing"')

    return Job(work, [e.server], rounds=2)


def test_message(e: Estate) -> Job:
    url, posts = receiver(e)
    e.weft(f"notify set {url}")
    e.undo.callback(e.weft, "notify off")

    def work() -> None:
        posts.clear()
        e.weft("notify test")
        expect("".join(posts), "WeftTest")

    return Job(work, [e.server])


rows = Rows(Estate)
add = rows.add
add("daemon/notify-alerts", GROWS, HOSTS, alerts, since="0.9.0")
add("command/notify-test", FLAT, HOSTS, test_message, since="0.9.0")
