"""Calls of gRPC-Web, which a gateway translates for a server of gRPC that echoes them."""

import base64
import re

from features import clients
from features.documents import outside, to
from features.row import GROWS, Control, Job, Rows
from features.scene import HERE
from features.scene_edge import Edge
from growth_shapes import EDGE, document
from mesh import PYTHON, Failed, wait_until
from sites import must

PORT, CALLS = 8080, 200


def publish(e: Edge) -> None:
    server = e.backend.start("grpc", PYTHON, HERE.parent / "grpc_calls.py", "serve", PORT)
    e.undo.callback(server.stop)
    wait_until("the server listens", lambda: e.backend.listens(PORT))
    door = {"port": {"number": PORT, "name": "web", "protocol": "GRPC-WEB"}, "hosts": ["*"]}
    http = [{"route": to("echo.example.net")}]
    e.apply(
        outside("echo", [e.backend.ip4], PORT, "GRPC")
        + document("Gateway", "echo", {"selector": EDGE["matchLabels"], "servers": [door]})
        + document("VirtualService", "echo", {"hosts": ["*"], "gateways": ["echo"], "http": http})
    )


def calls(e: Edge, kind: str) -> Job:
    is_text, message = kind.endswith("-text"), e.random.randbytes(e.size * 1000)
    frame = b"\0" + len(message).to_bytes(4) + message
    body = base64.b64encode(frame) if is_text else frame
    (file := e.visitor.dir / kind.partition("/")[2]).write_bytes(body)
    url = f"http://{e.edge.ip4}:{PORT}/bench.Bench/Echo"
    headers = ("-H", f"content-type: {kind}", "-H", f"accept: {kind}", "-H", "te: trailers")
    must(e.visitor.curl("--http2-prior-knowledge", "--data-binary", f"@{file}", "-o", "answer", *headers, url))
    answer = (e.visitor.dir / "answer").read_bytes()
    if is_text:  # each run of base64 may have a padding
        answer = b"".join(base64.b64decode(answer[i : i + 4]) for i in range(0, len(answer), 4))
    if not answer.startswith(frame) or "-web" in kind and b"grpc-status:0" not in answer[len(frame) :]:
        raise Failed(f"the answer ends with {answer[-100:]!r}")

    def work() -> None:
        """A call that fails also has the status 200, but no message."""
        said = clients.load(e.visitor, [url], CALLS, "-c", 2, "-d", file, *headers)
        received = int(re.findall(r"\((\d+)\) data", said)[0])
        if received < CALLS * len(body):
            raise Failed(f"{CALLS} messages of {len(body)} bytes came back as {received} bytes")

    return Job(work, [e.edge.agent], CALLS)


def translated(e: Edge, kind: str) -> Job:
    publish(e)
    return calls(e, kind)


GRPC: Control[Edge] = Control("gRPC", lambda e: calls(e, "application/grpc"), is_peer=False)

rows = Rows(Edge)
add = rows.add
add("gateway/grpc-web", GROWS, (10, "KB"), lambda e: translated(e, "application/grpc-web+proto"), GRPC)
add("gateway/grpc-web-text", GROWS, (10, "KB"), lambda e: translated(e, "application/grpc-web-text"), GRPC)
