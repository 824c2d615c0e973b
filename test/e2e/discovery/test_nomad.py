"""Real Nomad on two guests, with weft in place of Consul: the guide, and deployments under load and STRICT."""

import json
import re

import pytest
from fixtures.guides import steps
from mesh import PATIENCE, ROOT, binary, wait_until
from nomad import Nomad
from runtimes import Site

pytestmark = pytest.mark.takes_long

SERVE = "echo $NOMAD_META_release >index.html; exec %s httpd -f -p $NOMAD_PORT_http"
# Nomad makes this group itself where version 2 has the controllers, which a guest's may lack.
ENTER_GROUP = (
    "grep -q $NOMAD_ALLOC_ID /proc/self/cgroup || { "
    "g=/sys/fs/cgroup/nomad.slice/share.slice/$NOMAD_ALLOC_ID.$NOMAD_TASK_NAME.scope; "
    "mkdir -p $g; echo 0 >$g/cgroup.procs; }; "
)
CONFIGS = {
    "raw_exec": f'command = "/bin/sh"\nargs = ["-c", "{SERVE % "busybox"}"]',
    "docker": f'image = "busybox:1"\nports = ["http"]\nargs = ["sh", "-c", "{SERVE % ""}"]',
}
JOB = """job "%(name)s" {
  meta { release = "%(release)s" }
  group "main" {
    count = 2
    spread { attribute = "${node.unique.id}" }
    shutdown_delay = "3s"
    update {
      canary = %(canary)d
      min_healthy_time = "2s"
    }
    network {
      port "http" {}
    }
    service {
      name = "%(name)s"
      port = "http"
      tags = ["stable"]
      canary_tags = ["canary"]
      check {
        type = "http"
        path = "/"
        interval = "2s"
        timeout = "5s"
        check_restart {
          limit = 3
          grace = "30s"
        }
      }
    }
    task "server" {
      driver = "%(driver)s"
      kill_timeout = "1s"
      resources { memory = 64 }
      config {
        %(config)s
      }
    }
  }
}
"""
CALLER = """job "%(name)s" {
  group "main" {
    %(service)s
    task "main" {
      driver = "%(driver)s"
      kill_timeout = "1s"
      config {
        %(config)s
      }
    }
  }
}
"""
CALL = "while sleep 1; do %s wget -qO- http://web/ 2>&1; done"
IN_CONTAINER = f'image = "busybox:1"\nargs = ["sh", "-c", "{CALL % ""}"]'
NO_PORT = 'service { name = "%s" }'
BRIDGE = 'network {\nmode = "bridge"\nport "http" { to = 8080 }\n}\nservice {\nname = "%s"\nport = "http"\n}'
CALLERS = {
    "process": ("raw_exec", NO_PORT, f'command = "/bin/sh"\nargs = ["-c", "{ENTER_GROUP}{CALL % "busybox"}"]'),
    "container": ("docker", NO_PORT, IN_CONTAINER),
    "shared-network": ("docker", NO_PORT, IN_CONTAINER + '\nnetwork_mode = "host"'),
    "bridge": ("docker", BRIDGE, IN_CONTAINER.replace("while", "httpd -p 8080; while")),
}
# It is restarted whenever the list changes.
TEMPLATE = """args = ["sh", "-c", "cat local/list; echo; exec sleep 86400"]
        image = "busybox:1"
      }
      template {
        destination = "local/list"
        data = "{{ len (service \\"steady\\") }} instances"
"""
ADMIT = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: web, namespace: apps}
spec:
  selector: {matchLabels: {app: web}}
  rules: [{from: [{source: {serviceAccounts: [apps/%s]}}], to: [{operation: {ports: ["80"]}}]}]
"""


class Cluster:
    def __init__(self, site):
        self.site, self.token = site, None
        site.server()
        self.caller, self.stranger = site.host("caller").join(services="apps/*"), site.host("stranger")
        self.nodes = [site.guest("node"), site.guest("node2")]
        for node in self.nodes:
            node.start_docker()
            node.path("/root/.curlrc").write_text("silent\nshow-error\n")  # as at a terminal
        self.nomad, self.client = Nomad(self.nodes[0], is_server=True), Nomad(self.nodes[1], is_server=False)

    def do(self, host, command, expected):
        """Run a command of the guide."""
        if command == "systemctl restart nomad":
            (self.nomad if host is self.nodes[0] else self.client).start()
            return
        command = command.replace("weft1.…", self.token or "")

        def is_as_written():
            if host is self.site.control:
                done = host.run("sh", "-c", command.replace("weft", binary(), 1))
            else:
                done = host.run("sh", "-c", command)
            text = (done.stdout + done.stderr).strip()
            if done.returncode or (expected and expected != ["weft1.…"] and text.splitlines() != expected):
                raise ValueError(f"{host.name}# {command}:\n{text}")
            self.token = self.token or re.search(r"weft1\.\S+", text)[0]
            return True

        wait_until(command, is_as_written, 3 * PATIENCE if expected else 0, every=0.5)

    def deploy(self, name, driver, release, canary=0):
        values = {"name": name, "driver": driver, "release": release, "canary": canary, "config": CONFIGS[driver]}
        self.nomad.run(JOB % values)

    def releases(self, name):
        return {a.body.strip() if a.status == 200 else a.status for a in self.caller.many(f"http://{name}/", 30)}

    def tasks(self):
        """What would differ after the restart of a task."""
        running = [a for a in self.nomad.get("allocations") if a["ClientStatus"] == "running"]
        return {(a["ID"], t["Restarts"], t["StartedAt"]) for a in running for t in a["TaskStates"].values()}

    def last_line(self, job):
        allocation = self.nomad.running(job)[0]["ID"]
        return self.nodes[0].must("nomad", "alloc", "logs", allocation).strip().rpartition("\n")[2]


@pytest.fixture(scope="module")
def c():
    """The state after the guide, with a second host."""
    with Site() as site:
        cluster = Cluster(site)
        setup = True
        for name, command, expected in steps(ROOT / "docs/guides/nomad.md"):
            for host in cluster.nodes if setup and name == "node" else [site[name]]:
                cluster.do(host, command, expected)
            setup = setup and command != "systemctl restart nomad"
        yield cluster


def test_the_guide_leaves_healthy_hosts_whose_nomad_is_only_listed(c):
    c.nomad.wait_deployed("web")
    assert "it is an agent of Nomad" in c.nodes[0].must("weft", "service", "list")
    assert c.stranger.http(f"http://{c.nodes[0].ip4}:4646/v1/status/leader").status == 200
    for node in c.nodes:
        wait_until(f"{node.name} has no problem", lambda node=node: node.status()["problems"] == [])


@pytest.mark.parametrize("name", CALLERS)
def test_a_policy_tells_jobs_apart(c, name):
    driver, service, config = CALLERS[name]
    c.nomad.run(CALLER % {"name": name, "driver": driver, "service": service % name, "config": config})
    wait_until("it is denied", lambda: c.nomad.running(name) and "403" in c.last_line(name), 3 * PATIENCE, every=1)
    c.site.apply(ADMIT % name, sync=False)
    wait_until("it is admitted", lambda: c.last_line(name) == "hello", every=1)
    assert [node.http("http://web/").status for node in c.nodes] == [403, 403]
    assert "403" in c.nodes[0].run("nomad alloc exec -job shop wget -qO- http://web/").stderr
    c.nodes[0].must("nomad", "job", "stop", "-detach", name)


def test_a_container_calls_real_addresses_also_on_its_own_host(c):
    shop = c.nomad.running("shop")[0]
    node, container = c.site[shop["NodeName"]], f"main-{shop['ID']}"
    urls = [
        "http://{ServiceAddress}:{ServicePort}/".format(**row)
        for row in node.http("http://127.0.0.1:8500/v1/catalog/service/web").json()
    ]
    assert any(node.ip4 in url for url in urls)

    def answers():
        calls = [node.run("docker", "exec", container, "wget", "-qO-", url) for url in urls]
        return {"403" if "403" in call.stderr else call.stdout for call in calls}

    for admitted, answer in ("nobody", "403"), ("shop", "hello\n"):
        c.site.apply(ADMIT % admitted, sync=False)
        wait_until(f"only {admitted} is admitted", lambda answer=answer: answers() == {answer})


def test_programs_of_the_host_do_not_reach_a_task_past_its_policy(c):
    for allocation in c.nomad.running("web"):
        node, container = c.site[allocation["NodeName"]], f"server-{allocation['ID']}"
        address = node.must("docker", "inspect", "-f", "{{.NetworkSettings.IPAddress}}", container).strip()
        assert node.http(f"http://{address}:8080/", timeout=3).status in (0, 403)
        assert node.http("http://" + node.must("docker", "port", container, "8080/tcp").strip()).status == 403


@pytest.mark.parametrize("driver", CONFIGS)
def test_deployments_fail_no_call_and_admit_no_outsider(c, driver):
    name = driver.replace("_", "-")
    c.deploy(name, driver, "one")
    c.nomad.wait_deployed(name)
    wait_until("it answers", lambda: c.releases(name) == {"one"})
    rows = c.nodes[0].http(f"http://127.0.0.1:8500/v1/catalog/service/{name}").json()
    assert len({row["ServiceAddress"] for row in rows}) == 2
    outsiders = [c.stranger.load("http://{ServiceAddress}:{ServicePort}/".format(**row), threads=1) for row in rows]
    calls = c.caller.load(f"http://{name}/")

    c.deploy(name, driver, "two")
    c.nomad.wait_deployed(name)
    assert c.releases(name) == {"two"}
    c.deploy(name, driver, "three", canary=1)
    wait_until(
        "the canary is promoted",
        lambda: c.nodes[0].run("nomad", "job", "promote", "-detach", name).returncode == 0 and c.nomad.deployment(name),
        4 * PATIENCE,
        every=2,
    )
    c.nomad.wait_deployed(name)
    assert c.releases(name) == {"three"}

    seen = calls.stop()
    print(json.dumps(seen))
    assert (set(seen["statuses"]), seen["errors"]) == ({"200"}, [])
    assert not any("200" in outsider.stop()["statuses"] for outsider in outsiders)


def test_restarts_of_agents_and_the_loss_of_the_server_restart_no_task(c):
    c.deploy("steady", "docker", "one")
    c.nomad.wait_deployed("steady")
    wait_until("it answers", lambda: c.releases("steady") == {"one"})
    c.site.apply(ADMIT % "shop", sync=False)
    c.nomad.run(CALLER % {"name": "lister", "driver": "docker", "service": "", "config": TEMPLATE})
    wait_until("the template is rendered", lambda: c.nomad.running("lister"), 2 * PATIENCE)
    wait_until("it has both instances", lambda: c.last_line("lister") == "2 instances", every=1)
    before, calls = c.tasks(), c.caller.load("http://steady/")
    for node in c.nodes:
        node.must("systemctl", "restart", "weft-agent")
        calls.wait_for(100)
    assert c.nodes[0].must("nomad alloc exec -job shop wget -qO- http://web/") == "hello\n"
    c.client.start()

    c.site.server_process.kill()
    c.deploy("new", "raw_exec", "one")

    def has_passed_unseen(node):
        return [s for s in node.status()["services"] if s["name"] == "new" and s["health"]["state"] == "healthy"]

    wait_until("the new tasks run", lambda: sum(len(has_passed_unseen(n)) for n in c.nodes) == 2, 3 * PATIENCE)
    calls.wait_for(2000)
    assert c.nomad.deployment("new")["TaskGroups"]["main"]["HealthyAllocs"] == 0
    assert before <= c.tasks()

    c.site.start_server()
    c.nomad.wait_deployed("new")
    seen = calls.stop()
    print(json.dumps(seen))
    assert (set(seen["statuses"]), seen["errors"]) == ({"200"}, [])
    assert {restarts for _, restarts, _ in c.tasks()} == {0}


def test_nomad_restarts_a_task_whose_check_fails(c):
    config = 'command = "/bin/sleep"\nargs = ["86400"]'
    job = JOB % {"name": "sick", "driver": "raw_exec", "release": "one", "canary": 0, "config": config}
    c.nomad.run(job.replace('grace = "30s"', 'grace = "1s"'))

    def events():
        states = [a["TaskStates"] or {} for a in c.nomad.get("job/sick/allocations")]
        return [e["DisplayMessage"] for state in states for task in state.values() for e in task["Events"]]

    wait_until("it is restarted", lambda: any("unhealthy" in e for e in events()), 2 * PATIENCE, every=1)
