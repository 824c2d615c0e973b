"""The commands for the services of a host, and its agent's work for them."""

from features.row import GROWS, Control, Job, Rows
from features.scene import expect
from features.scene_services import SERVICES, Services
from mesh import PYTHON, Host, wait_until

HOLD = """import resource, socket, time
resource.setrlimit(resource.RLIMIT_NOFILE, (6000, 6000))
held = [socket.socket() for _ in range(5000)]
print("ready", flush=True)
time.sleep(600)"""


def busy_host(s: Services) -> Host:
    """No member. An older program holds 5,000 descriptors."""
    if "busy" not in s.mesh.hosts:
        holder = s.mesh.host("busy").start("holder", PYTHON, "-c", HOLD)
        s.undo.callback(holder.stop)
        wait_until("it holds its sockets", lambda: "ready" in holder.text())
        s.start_app(s.mesh["busy"], s.size)
    host: Host = s.mesh["busy"]
    return host


def discover(s: Services) -> Job:
    return s.command("service discover", f"{9000 + s.size - 1}", on=busy_host(s))


def list_sockets(s: Services) -> Job:
    return Job(lambda: expect(s.run(busy_host(s), "ss", "-ltnp"), f":{9000 + s.size - 1}"))


def local(s: Services, words: str, *expected: str) -> Job:
    return s.command(words, *expected, on=s.host)


def there_and_back(s: Services, words: str, undo: str, usable: int) -> Job:
    def work() -> None:
        s.weft(words, on=s.host)
        s.wait_usable(usable)
        s.weft(undo, on=s.host)
        s.wait_usable(len(s.names))

    return Job(work, [s.host.agent], rounds=1)


def fail_and_return(s: Services) -> Job:
    def work() -> None:
        s.app.stop()
        s.wait_usable(0)
        s.app = s.start_app(s.host, len(s.names))
        s.wait_usable(len(s.names))

    return Job(work, [s.host.agent], rounds=1)


def deploy(s: Services) -> Job:
    words = f"deploy {s.name} --watch 0s -- echo replaced"
    return Job(lambda: s.weft(words, "replaced", on=s.host), [s.host.agent], rounds=1)


rows = Rows(Services)
add = rows.add
add("command/service-discover", GROWS, (10, "ports"), discover, Control("ss", list_sockets))
add("command/service-list", GROWS, SERVICES, lambda s: local(s, "service list", s.name))
add("command/service-check", GROWS, SERVICES, lambda s: local(s, "service check", str(len(s.names))))
add("command/agent-status", GROWS, SERVICES, lambda s: local(s, "status", s.name))
add("command/agent-reload", GROWS, SERVICES, lambda s: local(s, "agent reload"))
add("command/agent-rules", GROWS, SERVICES, lambda s: local(s, "agent rules", str(9000 + len(s.names) - 1)))
add("command/doctor", GROWS, SERVICES, lambda s: local(s, "doctor -o json", "capture"))
add(
    "command/service-add",
    GROWS,
    SERVICES,
    lambda s: there_and_back(s, "service add added port=8000", "service remove added", len(s.names) + 1),
)
add("command/drain", GROWS, SERVICES, lambda s: there_and_back(s, f"drain {s.name}", f"undrain {s.name}", s.size - 1))
add("command/drain-all", GROWS, SERVICES, lambda s: there_and_back(s, "drain --all", "undrain --all", 0))
add("command/deploy", GROWS, SERVICES, deploy)
add("daemon/fail-and-return", GROWS, SERVICES, fail_and_return)
