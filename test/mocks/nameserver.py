"""The nameserver that the hosts had before there was a mesh: knows outside.test and the hosts, and answers NXDOMAIN to all else.

    nameserver.py ADDRESS [FILE]      FILE: lines "ADDRESS NAME [TTL]", read again for each question
"""

import socket
import struct
import sys
import threading

KNOWN = {b"outside.test": "10.77.0.254", b"shadowed.default.svc.cluster.local": "192.0.2.1"}
A, PTR, AAAA = 1, 12, 28


def name_end(message, at):
    labels = []
    while message[at]:
        labels.append(message[at + 1:at + 1 + message[at]].lower())
        at += 1 + message[at]
    return b".".join(labels), at + 1


def hosts():
    if len(sys.argv) < 3:
        return []
    with open(sys.argv[2], "rb") as f:
        return [line.split() for line in f]


def answer(message):
    name, end = name_end(message, 12)
    kind = struct.unpack(">H", message[end:end + 2])[0]
    records = {}  # by name and type
    for address, host, *ttl in [(a.encode(), n) for n, a in KNOWN.items()] + hosts():
        seconds = int(ttl[0]) if ttl else 60
        if b":" in address:
            records.setdefault(host, {}).setdefault(AAAA, []).append((seconds, socket.inet_pton(socket.AF_INET6, address.decode())))
            continue
        records.setdefault(host, {}).setdefault(A, []).append((seconds, socket.inet_aton(address.decode())))
        records.setdefault(b".".join(reversed(address.split(b"."))) + b".in-addr.arpa", {})[PTR] = \
            [(seconds, b"".join(bytes([len(label)]) + label for label in host.split(b".")) + b"\0")]
    found = records.get(name, {}).get(kind, [])
    out = message[:2] + struct.pack(">HHHHH", 0x8180 | (0 if name in records else 3), 1, len(found), 0, 0) + message[12:end + 4]
    return out + b"".join(b"\xc0\x0c" + struct.pack(">HHIH", kind, 1, seconds, len(data)) + data for seconds, data in found)


def serve_tcp(address):
    s = socket.create_server((address, 53), reuse_port=False)
    while True:
        c, _ = s.accept()
        with c:
            try:
                n = struct.unpack(">H", c.recv(2, socket.MSG_WAITALL))[0]
                a = answer(c.recv(n, socket.MSG_WAITALL))
                c.sendall(struct.pack(">H", len(a)) + a)
            except (OSError, struct.error, IndexError):
                pass


def main():
    u = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    u.bind((sys.argv[1], 53))
    threading.Thread(target=serve_tcp, args=(sys.argv[1],), daemon=True).start()
    while True:
        message, peer = u.recvfrom(4096)
        try:
            u.sendto(answer(message), peer)
        except (OSError, IndexError, struct.error):  # the client may be gone, too
            pass


main()
