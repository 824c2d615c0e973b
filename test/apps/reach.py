"""Tries many HTTP servers at once. Reads {NAME: [HOST, PORT, PATIENT]}, and prints the names of those that answer.
The argument is the user who calls.

The kernel completes a handshake without waiting for a program, so a short time tells a dropped packet from a busy
machine. A PATIENT target, and one that has accepted the connection, get a long time.
"""

import concurrent.futures.thread
import json
import os
import socket
import sys

SHORT_S, LONG_S = 1.5, 20


def answers(host, port, is_patient):
    try:
        with socket.create_connection((host, port), LONG_S if is_patient else SHORT_S) as s:
            s.settimeout(LONG_S)
            s.sendall(f"GET / HTTP/1.1\r\nHost: {f'[{host}]' if ':' in host else host}:{port}\r\n\r\n".encode())
            return s.recv(12).endswith(b" 200")
    except OSError:
        return False


if __name__ == "__main__":
    socket.getaddrinfo("127.0.0.1", 0)  # loads a codec, which another user may not be able to read
    os.setuid(int(sys.argv[1]))
    targets = json.load(sys.stdin)
    with concurrent.futures.ThreadPoolExecutor(len(targets)) as pool:
        results = pool.map(lambda target: answers(*target), targets.values())
        print(json.dumps([name for name, has_answered in zip(targets, results) if has_answered]))
