"""Plays a sidecar of Istio behind its gateway, as far as the wire shows it. DIR has pod.crt, pod.key and mesh.crt.

    sidecar.py DIR serve                              port 15443; the server name says what it is: see SERVICES
    sidecar.py DIR call tcp|http ADDRESS PORT NAME TEXT   prints {"peer": identity, "got": text}

Source: Istio, pilot/pkg/networking/util/util.go for the ALPN lists, and its filter metadata_exchange: if both sides
agree on istio-peer-exchange, a sidecar sends its metadata before the application's first byte.
"""

import json
import socket
import ssl
import sys
import threading

EXCHANGE = "istio-peer-exchange"
METADATA = bytes.fromhex("3d230467 00000002 0a00")
SERVICES = {"80": "http", "7000": "echo", "7001": "banner"}


def context_of(folder: str, side: int, names: list[str]) -> ssl.SSLContext:
    context = ssl.SSLContext(side)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(f"{folder}/mesh.crt")
    context.load_cert_chain(f"{folder}/pod.crt", f"{folder}/pod.key")
    context.set_alpn_protocols(names)
    return context


def send_metadata(s: ssl.SSLSocket) -> None:
    if s.selected_alpn_protocol() == EXCHANGE:
        s.sendall(METADATA)


def identity(s: ssl.SSLSocket) -> str:
    return str((s.getpeercert() or {})["subjectAltName"][0][1])


def answer(folder: str, raw: socket.socket) -> None:
    names: list[str] = []
    context = context_of(folder, ssl.PROTOCOL_TLS_SERVER, [EXCHANGE, "h2", "http/1.1"])
    context.sni_callback = lambda _socket, name, _context: names.append(name or "")
    with context.wrap_socket(raw, server_side=True) as s:
        service = SERVICES[names[0].removeprefix("outbound_.").split("_")[0]]
        send_metadata(s)
        if service == "banner":
            s.sendall(b"hello\n")
        while data := s.recv(65536):
            body = identity(s).encode()
            s.sendall(
                b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body) if service == "http" else data
            )


def serve(folder: str) -> None:
    listener = socket.create_server(("", 15443))
    while True:
        threading.Thread(target=answer, args=(folder, listener.accept()[0]), daemon=True).start()


def call(folder: str, protocol: str, address: str, port: str, name: str, text: str) -> None:
    names = [EXCHANGE, "istio"] if protocol == "tcp" else ["istio-http/1.1", "istio", "http/1.1"]
    context = context_of(folder, ssl.PROTOCOL_TLS_CLIENT, names)
    with context.wrap_socket(socket.create_connection((address, int(port)), 30), server_hostname=name) as s:
        send_metadata(s)
        s.sendall(text.encode())
        print(json.dumps({"peer": identity(s), "got": s.recv(65536).decode("latin1")}))


if __name__ == "__main__":
    if sys.argv[2] == "serve":
        serve(sys.argv[1])
    else:
        call(sys.argv[1], *sys.argv[3:])
