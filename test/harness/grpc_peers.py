"""The programs of test/apps/grpc. Each is built once, below build/grpc; `make programs` does it ahead."""

import hashlib
import json
import pathlib
import select
import shutil
import subprocess
from collections.abc import Callable

from mesh import APPS, PATIENCE, PYTHON, ROOT, Failed, Host, making, wait_until

SOURCES = APPS / "grpc"
BUILT = ROOT / "build/grpc"
GRPCIO = "grpcio==1.86.1"
COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
LIBRARIES = ("go", "java", "python")


def run(folder: pathlib.Path, *argv) -> str:
    if not shutil.which(argv[0]):
        raise Failed(f"{argv[0]} is missing; see docs/development/testing.md")
    done = subprocess.run(argv, cwd=folder, capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"{argv[0]} in {folder}: {(done.stdout + done.stderr)[-2000:]}")
    return done.stdout


def built(name: str, sources: list[pathlib.Path], build: Callable[[pathlib.Path], object], options="") -> pathlib.Path:
    """A folder with copies of the sources, in which `build` has run since they last changed."""
    folder = BUILT / name
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sorted(sources)) + options.encode()).hexdigest()
    with making(folder):
        if not (folder / digest).exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            for source in sources:
                shutil.copy(source, folder)
            build(folder)
            (folder / digest).touch()
    return folder


def go(*tags: str) -> list:
    flags = [f"-tags={','.join(tags)}", "-buildvcs=false"]
    flags += ["-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]  # compiles faster

    def build(folder):
        run(folder, "go", "build", *flags, "-o", "peer")

    return [built("-".join(["go", *tags]), list((SOURCES / "go").iterdir()), build, " ".join(flags)) / "peer"]


def java() -> list:
    def build(folder):
        run(folder, "mvn", "-q", "-B", COPY_JARS, "-DoutputDirectory=jars")
        run(folder, "javac", "--release", "25", "-proc:none", "-cp", "jars/*", "Peer.java")

    folder = built("java", list((SOURCES / "java").iterdir()), build)
    flags = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx300m"]
    return ["java", *flags, "-cp", f"{folder}:{folder}/jars/*", "Peer"]


def python() -> list:
    def build(folder):
        run(folder, PYTHON, "-m", "pip", "install", "-q", "--only-binary=:all:", "--target=.", GRPCIO)

    options = GRPCIO + run(ROOT, PYTHON, "--version")
    return [PYTHON, built("python", [SOURCES / "peer.py"], build, options) / "peer.py"]


def program(library: str) -> list:
    return {"go": go, "java": java, "python": python}[library]()


class Server:
    def __init__(self, host: Host, library: str, *ports):
        self.host, self.ports = host, [str(port).split(":")[0] for port in ports]
        self.process = host.start(f"{library}-{self.ports[0]}", *program(library), *ports)

    def wait(self) -> "Server":
        wait_until(f"{self.process.name} listens", lambda: all(map(self.host.listens, self.ports)), 6 * PATIENCE, 0.1)
        return self

    def runs(self) -> dict[str, list[dict]]:
        """What the handlers that have ended saw, by the id of their plan."""
        found: dict[str, list[dict]] = {}
        for line in self.process.text().splitlines(keepends=True):
            if line.startswith("{") and line.endswith("}\n"):
                seen = json.loads(line)
                found.setdefault(seen["id"], []).append(seen)
        return found

    def wait_runs(self, calls: list[str]) -> list[list[dict]]:
        wait_until("each handler has ended", lambda: self.runs().keys() >= set(calls))
        runs = self.runs()
        return [runs[call] for call in calls]


class Client:
    """test/apps/grpc/peer.py describes the commands."""

    def __init__(self, host: Host, name: str, argv: list, **env: str):
        self.process = host.start(name, *argv, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.count = 0

    def ask(self, op: str, **members) -> dict:
        pipes = self.process.popen
        pipes.stdin.write(json.dumps({"op": op, **members}).encode() + b"\n")
        pipes.stdin.flush()
        line = pipes.stdout.readline() if select.select([pipes.stdout], [], [], 6 * PATIENCE)[0] else b""
        if not line:
            raise Failed(f"{self.process.name} does not answer {op}: {self.process.text()[-1500:]}")
        return json.loads(line)

    def new_name(self) -> str:
        self.count += 1
        return f"{self.process.host.name}-{self.process.name}-{self.count}"

    def open(self, target: str, authority=None, addresses=None, balances=False) -> str:
        channel = self.new_name()
        self.ask("open", channel=channel, target=target, authority=authority, addresses=addresses, balances=balances)
        return channel

    def start(self, channel: str, metadata=(), deadline_ms=0, messages=(), awaits=0, **plan) -> str:
        """Returns the call's name, which is also the id of its plan."""
        call = self.new_name()
        usual = dict(headers=None, replies=[], reads=True, hangs=False, code=0, message="", trailers=[])
        members = dict(metadata=metadata, deadline_ms=deadline_ms, messages=messages, awaits=awaits)
        self.ask("start", call=call, channel=channel, plan=json.dumps({"id": call, **usual, **plan}), **members)
        return call

    def end(self, call: str, how="finish") -> dict:
        return {"id": call, **self.ask("end", call=call, how=how)}

    def call(self, channel: str, how="finish", **members) -> dict:
        return self.end(self.start(channel, **members), how)

    def close(self, channel: str) -> None:
        self.ask("close", channel=channel)


if __name__ == "__main__":
    for library in LIBRARIES:
        program(library)
