"""The commands of the guides of earlier releases, as scripts that were written against those releases.

    release_scripts.py RELEASE STORY...    builds the release, runs its guides with it, and writes test/scripts

A story is a series of pages in one mesh. Its recording has a line of JSON for each step:

    page, host, command   as in the guide; the example files that a command names are written by a step before it
    output                the lines of the guide, for a command that is not weft's
    json                  the release takes `-o json` there, which a script without a terminal adds
    code, members         without a terminal: the exit code, and the path and type of each member of the JSON
    terminalCode, asks    at a terminal: the exit code, and whether the command has read an answer

Some members depend on timing. Recording a story again keeps only those that both runs have seen.
"""

from __future__ import annotations

import fcntl
import json
import os
import pty
import re
import struct
import subprocess
import sys
import termios
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from fixtures.guide_reader import REPEATED, Reader, start_outsiders
from fixtures.guides import steps
from mesh import PATIENCE, ROOT, Failed, Host, Mesh, binary, wait_until
from releases import RELEASES, program_of, tree_of

# A release has only some of these pages.
STORIES = {
    "guides": """first-mesh services health drain balancing moving-in canary changes git gateway
        external-services egress sites strict-mtls authorization troubleshooting tracing certificates own-ca
        ca-passphrase hosts removing-hosts grants operators teams console backup upgrade lua wasm extensions grpc""",
    "last-instance": "first-mesh drain",
}
RECORDINGS = ROOT / "test/scripts"
EXAMPLES = re.compile(r"/usr/share/doc/weft/docs/examples/([\w.-]+)")
RUNS_WEFT = re.compile(r"(?:^|[|&] )(?:\w+=(?:\$\(.*?\)|\S+) )?weft ")
ALONE = re.compile(r"(?:\w+=(?:\$\(.*?\)|\S+) )?weft [^|&<>;\n]*")
READS = re.compile(r"weft (get|status|ca status|server list)\b")
SHOWS_COUNTS = re.compile(r"weft describe service\b")  # which agents report only every few seconds
HOST_ID = re.compile(r"\b01[0-9A-Z]{24}\b")  # as the key of a map
ANSWER = b"y\n"

Step = dict[str, Any]


def recording(release: str, story: str) -> Path:
    return RECORDINGS / f"{release}-{story}.jsonl"


def load(release: str, story: str) -> list[Step]:
    return [json.loads(line) for line in recording(release, story).read_text().splitlines()]


def members_of(value: object, path: str = "") -> set[str]:
    if isinstance(value, dict):
        inner = (members_of(item, f"{path}.{HOST_ID.sub('HOST', key)}") for key, item in value.items())
        return {f"{path}:object"}.union(*inner)
    if isinstance(value, list):
        return {f"{path}:array"}.union(*(members_of(item, f"{path}[]") for item in value))
    kinds = {bool: "boolean", int: "number", float: "number", str: "string", type(None): "null"}
    return {f"{path}:{kinds[type(value)]}"}


def run_in_pipes(host: Host, command: str) -> tuple[Step, str]:
    done = host.run("sh", "-c", command, text="", seconds=6 * PATIENCE)
    try:
        members = members_of(json.loads(done.stdout))
    except ValueError:
        members = set()
    return {"code": done.returncode, "members": sorted(members)}, done.stdout + done.stderr


def run_at_terminal(host: Host, command: str) -> tuple[Step, str]:
    """An answer is typed ahead, so a question neither blocks the command nor goes unnoticed."""
    ours, theirs = pty.openpty()
    fcntl.ioctl(ours, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))
    os.write(ours, ANSWER)
    output: list[bytes] = []

    def unread() -> int:
        return int.from_bytes(fcntl.ioctl(theirs, termios.FIONREAD, bytes(4)), sys.byteorder)

    def collect() -> None:
        try:
            while chunk := os.read(ours, 65536):
                output.append(chunk)
        except OSError:
            pass  # the other side has been closed

    wait_until("the terminal has the answer", unread)
    collector = threading.Thread(target=collect, daemon=True)
    collector.start()
    try:
        argv, env = [*host.within, "sh", "-c", command], {**host.env, "TERM": "xterm"}
        done = subprocess.run(
            argv, stdin=theirs, stdout=theirs, stderr=theirs, env=env, cwd=host.dir, timeout=6 * PATIENCE
        )
        asks = unread() < len(ANSWER)
    finally:
        os.close(theirs)
        collector.join(PATIENCE)
        os.close(ours)
    return {"terminalCode": done.returncode, "asks": asks}, b"".join(output).decode(errors="replace")


def differences(recorded: Step, seen: Step) -> list[str]:
    """How a result would break a script that was written for the recorded one."""
    found = [
        f"exit code {seen[key]} instead of {recorded[key]}"
        for key in ("code", "terminalCode")
        if key in seen and seen[key] != recorded[key]
    ]
    if seen.get("asks") and not recorded["asks"]:
        found.append("a new question")
    if "members" in seen and (missing := sorted(set(recorded["members"]) - set(seen["members"]))):
        found.append(f"no {', '.join(missing)}")
    return found


class Script(Reader):
    """Runs recorded steps, and collects in `broken` where the results differ."""

    def __init__(self, mesh: Mesh, at_terminal: bool) -> None:
        super().__init__(mesh)
        self.at_terminal = at_terminal
        self.step: Step = {}
        self.broken: list[str] = []

    def play(self, story: list[Step], after_first_page: Callable[[Script], None] | None = None) -> list[str]:
        if any(step["page"] == "external-services" for step in story):
            start_outsiders(self.mesh)
        for step in story:
            if step["page"] != self.step.get("page"):
                if after_first_page and self.step.get("page") == story[0]["page"]:
                    after_first_page(self)
                if self.units:
                    wait_until("the agents are connected", self.are_connected, 6 * PATIENCE, every=0.2)
                print(step["page"], flush=True)
                self.open(step["page"])
            self.step = step
            self.do(step["host"], step["command"], step.get("output", []))
        return self.broken

    def are_connected(self) -> bool:
        """After a page has stopped the server, agents take a while to come back."""
        running = {host.name for host in self.mesh.agents()}
        return all(x["connected"] for x in self.mesh.api("GET", "/v1/status")[1]["hosts"] if x["name"] in running)

    def upgrade(self) -> None:
        """Replace the program by that of WEFT_BIN, first on the servers."""
        for host in self.mesh.hosts.values():
            (host.dir / "bin/weft").unlink()
            (host.dir / "bin/weft").symlink_to(binary())
        for host in list(self.units):
            self.systemctl(host, "restart weft-server")
        for host in self.mesh.agents():
            host.agent.stop()
            host.start_agent()
        self.mesh.wait_synced()

    def run(self, host: Host, command: str, expected: list[str]) -> None:
        if RUNS_WEFT.search(self.step["command"]):
            self.run_weft(host, command, expected)
        else:
            super().run(host, command, expected)

    def observe(self, host: Host, command: str) -> tuple[Step, str]:
        if self.at_terminal:
            seen, text = run_at_terminal(host, command)
        else:
            seen, text = run_in_pipes(host, f"{command} -o json" if self.step.get("json") else command)
        self.note_token(text)
        return seen, text

    def run_weft(self, host: Host, command: str, expected: list[str]) -> None:
        """The wording is not compared, because it may change."""

        def compare() -> bool:
            seen, text = self.observe(host, command)
            if found := differences(self.step, seen):
                raise ValueError(f"{'; '.join(found)}\n{text[-1500:]}")
            return True

        try:
            if REPEATED.match(command) or SHOWS_COUNTS.match(command):
                wait_until("it is as recorded", compare, every=0.2)
            else:
                compare()
        except (Failed, ValueError) as e:
            self.broken.append(f"{self.step['page']}: {host.name}# {self.step['command']}: {e}")
            print(self.broken[-1])  # a later step may fail because of it


class Recorder(Script):
    """Adds the results to the steps."""

    def run_weft(self, host: Host, command: str, expected: list[str]) -> None:
        def record() -> bool:
            seen, text = self.observe(host, command)
            if seen.get("code", seen.get("terminalCode")) and not READS.match(command):
                if REPEATED.match(command):
                    raise ValueError(text)
                print(f"Check that the guide expects this failure: {host.name}# {command}\n{text[:300]}", flush=True)
            if "members" in seen and "members" in self.step:
                seen["members"] = sorted(set(seen["members"]) & set(self.step["members"]))
            self.step.update(seen)
            return True

        if READS.match(command):
            Reader.run(self, host, command, expected)  # wait for the state that the guide shows
        if ALONE.fullmatch(command) and not re.search(r" (-o|--output) ", command):
            self.step["json"] = bool(re.search(r"--output \S*json", host.run("sh", "-c", f"{command} --help").stdout))
        if REPEATED.match(command):
            wait_until(f"{host.name}# {command}", record, every=0.2)
        else:
            record()


def read_guides(release: str, story: str) -> list[Step]:
    docs, found = tree_of(RELEASES[release]) / "docs", []
    for page in (page for page in STORIES[story].split() if (docs / f"guides/{page}.md").exists()):
        for host, command, output in steps(docs / f"guides/{page}.md"):
            for name in EXAMPLES.findall(command):
                text = (docs / "examples" / name).read_text()
                found.append({"page": page, "host": host, "command": f"cat > {name} <<'EOF'\n{text}EOF"})
            found.append({"page": page, "host": host, "command": EXAMPLES.sub(r"./\1", command), "output": output})
    return found


def record(release: str, story: str) -> None:
    os.environ["WEFT_BIN"] = program_of(RELEASES[release])
    todo = read_guides(release, story)
    if recording(release, story).exists():
        for step, earlier in zip(todo, load(release, story)):
            if step["command"] == earlier["command"] and "members" in earlier:
                step["members"] = earlier["members"]
    for at_terminal in (False, True):
        with Mesh() as m:
            Recorder(m, at_terminal).play(todo)
    for step in todo:
        if "code" in step or not step.get("output"):
            step.pop("output", None)
    RECORDINGS.mkdir(exist_ok=True)
    recording(release, story).write_text("".join(json.dumps(step, ensure_ascii=False) + "\n" for step in todo))


if __name__ == "__main__":
    for name in sys.argv[2:]:
        record(sys.argv[1], name)
