"""What the load tests share: their size, the light agents of agents.c, and the cost of a process."""

import os
import pathlib
import re
import resource
import subprocess
import sys
import time

TOP = pathlib.Path(__file__).resolve().parents[2]
BUILD = TOP / "build/release"
SERVERS = int(os.environ.get("SERVERS", 1))
AGENTS = int(os.environ.get("AGENTS", 1000))  # of each server
CHANGES = int(os.environ.get("CHANGES", 20))
SUBSCRIPTIONS = int(os.environ.get("SUBSCRIPTIONS", 20))

RULE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: NAME, namespace: default}
spec:
  hosts: [HOST]
  http:
  - timeout: TIMEOUTs
    route: [{destination: {host: load-0}}]
"""


def change(template, name, host, number):
    return template.replace("NAME", name).replace("HOST", host).replace("TIMEOUT", str(number + 1))


def now_ms():
    return time.time() * 1000


def cpu_ms(pid):
    return sum(int(t.read_text().split()[0]) for t in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e6


def memory_mb(pid):
    return int(re.search(r"^Pss: *(\d+)", pathlib.Path(f"/proc/{pid}/smaps_rollup").read_text(), re.M)[1]) / 1024


def wait_in_sync(status, count):
    """Until so many hosts have all that is published. `status` returns the answer to GET /v1/status."""
    while sum(bool(h.get("inSync")) for h in status()["hosts"]) < count:
        time.sleep(0.2 + count / 10000)


class Agents:
    def __init__(self, token, count=AGENTS, within=()):
        """`within` are the words that put a command into a network namespace."""
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        argv = [*within, BUILD / "test/load/agents", token, str(count), str(SUBSCRIPTIONS)]
        self.process = subprocess.Popen(argv, text=True, bufsize=1, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def read_until(self, word, revision=0, since=0):
        """The numbers of the next such line, of this revision at least and of what came after that."""
        for line in self.process.stdout:
            if line.startswith(word):
                numbers = [int(x) for x in line.split()[1:]]
                if word != "revision" or (numbers[0] >= revision and numbers[2] >= since):
                    return numbers
        sys.exit("the agents have ended")

    def say(self, letter):
        self.process.stdin.write(letter)
        self.process.stdin.flush()
