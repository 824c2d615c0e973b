"""What `weft service discover` proposes for the sockets of a host. test_proposals.py tries that on real programs."""

import json
import re

from mesh import PYTHON, Mesh, binary, wait_until

# A program's name, its sockets, and the proposals as (name, port, address, protocol).
CASES = [
    ("web", "[::]:80", [("web", 80, None, None)]),
    ("private", "[::1]:8001 127.0.0.1:8001", [("private", 8001, "127.0.0.1", None)]),
    ("both", "127.0.0.1:8002 10.77.0.254:8002 [::1]:8002", [("both", 8002, "10.77.0.254", None)]),
    ("reversed", "10.77.0.254:8003 127.0.0.1:8003", [("reversed", 8003, "10.77.0.254", None)]),
    ("families", "10.77.0.254:8004 [fd77::fe]:8004", [("families", 8004, None, None)]),
    ("dovecot", "0.0.0.0:993 0.0.0.0:143", [("dovecot", 143, None, "tcp"), ("dovecot-993", 993, None, None)]),
    ("mariadbd", "0.0.0.0:3306", [("mariadbd", 3306, None, "mysql")]),
    ("vsftpd", "0.0.0.0:21 10.77.0.254:20123", [("vsftpd", 21, None, "tcp")]),
    ("systemd", "0.0.0.0:70 0.0.0.0:15006", [("port-70", 70, None, None)]),
    ("", "0.0.0.0:8005", [("port-8005", 8005, None, None)]),
    ("containerd", "127.0.0.1:20124", []),
    ("sshd-session", "127.0.0.1:6010", []),
]
PROGRAM = """
import ctypes, signal, socket, sys
ctypes.CDLL(None).prctl(15, sys.argv[1].encode())  # PR_SET_NAME
held = [
    socket.create_server((ip.strip("[]"), int(port)), family=socket.AF_INET6 if ":" in ip else socket.AF_INET)
    for ip, port in (word.rsplit(":", 1) for word in sys.argv[2:])
]
print("listening", flush=True)
signal.pause()
"""


def test_each_lasting_port_is_proposed_once():
    with Mesh() as m:
        programs = [m.lan.start(f"app-{name}", PYTHON, "-Sc", PROGRAM, name, *at.split()) for name, at, _ in CASES]
        wait_until("all listen", lambda: all("listening" in program.text() for program in programs))
        items = json.loads(m.lan.weft("service", "discover", "-o", "json").stdout)["items"]
        found = {(item["name"], item["port"], item.get("address"), item.get("protocol")) for item in items}
        assert found == {proposal for _, _, proposals in CASES for proposal in proposals}

        traced = m.lan.run("strace", "-e", "trace=openat", binary(), "service", "discover")
        searched = re.findall(r'"/proc/\d+/fd"', traced.stderr)
        assert len(searched) == len(set(searched)) >= len(programs), "each process is searched once"

        text = traced.stdout
        assert text.count("lets other hosts call it") == 1 and "call it too.\n[service private]" in text
        (m.lan.config / "services.d" / "all.ini").write_text(text)
        assert m.lan.weft("service", "check").stdout.startswith(f"{len(items)} services")
