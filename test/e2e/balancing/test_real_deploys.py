"""weft deploy with real programs under systemd, and the commands of its guide. The control is nginx in front of the
same programs, which are restarted one after the other. pytest -s prints the figures."""

import concurrent.futures
import contextlib
import json
import os
import re
import shutil
import subprocess
import time

import machine
import nginx
import pytest
import runtimes
import sweeps
from fixtures.guides import GUIDES, steps
from mesh import APPS, PATIENCE, PYTHON, ROOT, Mesh, binary, wait_until
from npm import ENV, npm_modules  # noqa: F401 (a fixture)

pytestmark = [pytest.mark.takes_long, pytest.mark.usefixtures("npm_modules")]
GUIDE = GUIDES / "deploy.md"
GUNICORN = "gunicorn -b 0.0.0.0:%s --threads 4 wsgi:app"
PROGRAMS = {
    "gunicorn": (GUNICORN % 8000, ["protocol=http", "check=http /health"], "GET POST"),
    "node": ("node server.js", ["protocol=http"], "GET POST WebSocket"),
    "grpc": ("node grpc_peer.js serve 8000", ["protocol=grpc", "check=tcp"], "gRPC"),
    "jvm": ("java -Xmx32m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 App", ["check=http /"], "GET POST"),
}
UNIT = """[Unit]
StartLimitIntervalSec=0
[Service]
WorkingDirectory=/srv/app
EnvironmentFile=-/etc/api.env
ExecStart=%s
"""
BALANCER = """upstream app { %s }
server {
    listen 8000 %s;
    proxy_http_version 1.1;
    proxy_set_header Upgrade $http_upgrade;
    proxy_set_header Connection $http_connection;
    location / { %s://app; }
}"""


def on_all(hosts, work):
    with concurrent.futures.ThreadPoolExecutor(len(hosts)) as pool:
        return list(pool.map(work, hosts))


@contextlib.contextmanager
def site_of(count, modules):
    with machine.Site(installs=False) as site:
        app = shutil.copytree(APPS / "deployed", site.dir / "app")
        shutil.copy(APPS / "grpc_peer.js", app)
        subprocess.run(["javac", app / "App.java"], check=True)
        control, *site.webs = site.host_list("control", *(f"web{n}" for n in range(1, count + 1)))
        for host in (control, *site.webs):
            shutil.copy(binary(), host.path("/root/weft"))
            host.must("/root/weft install && rm /root/weft")
            shutil.copytree(app, host.path("/srv/app"))
            shutil.copytree(modules / "node_modules", host.path("/srv/node_modules"))  # it may not see this tree
        site.server()
        for host in site.webs:
            host.join(services=",".join([*PROGRAMS, "api", "shop"]))
        Mesh.host(site, "caller").join()
        Mesh.host(site, "balancer")
        yield site


@pytest.fixture(scope="module")
def m(npm_modules):  # noqa: F811
    with site_of(10, npm_modules) as site:
        yield site


@contextlib.contextmanager
def calls(host, target, kinds="GET POST", per_second=5):
    """Gives a dictionary that has the number of each result afterwards."""
    argv = ("node", APPS / "deployed/caller.js", target, per_second, *kinds.split())
    caller, results = host.start(f"caller-{os.urandom(4).hex()}", *argv, env=ENV, stdin=subprocess.PIPE), {}
    wait_until("it calls", lambda: "calling" in caller.text())
    yield results
    caller.popen.stdin.close()
    assert caller.popen.wait(3 * PATIENCE) == 0, caller.text()
    results.update(json.loads(caller.text().splitlines()[-1]))


def restart(host, name):
    host.must("systemctl", "restart", name)
    wait_until(f"{name} listens", lambda: host.listens(8000), every=0.2)


@contextlib.contextmanager
def running(hosts, name, command):
    for host in hosts:
        host.path(f"/etc/systemd/system/{name}.service").write_text(UNIT % command)
        restart(host, name)
    yield
    on_all(hosts, lambda host: host.must(f"weft service remove {name}; systemctl stop {name}; rm -f /etc/api.env"))


def register(m, hosts, name, keys):
    def serving():
        return m.control.weft("describe", "service", name).stdout.count(": in use")

    on_all(hosts, lambda host: host.must("weft", "service", "add", name, "port=8000", *keys))
    wait_until("all serve", lambda: serving() == len(hosts), every=0.5)


def behind_nginx(m, addresses, path, kinds, restart_all):
    servers = " ".join(f"server {address} fail_timeout=1s;" for address in addresses)
    how = ("http2", "grpc_pass grpc") if kinds == "gRPC" else ("", "proxy_pass http")
    balancer = nginx.start(m["balancer"], 8000, BALANCER % (servers, *how))
    with calls(m["balancer"], f"127.0.0.1:8000{path}", kinds) as results:
        restart_all()
    balancer.stop()
    return results


def deploy_all(hosts, name, command, watch="1s"):
    line = f"cd /root && weft deploy {name} --watch {watch} -- {command}"
    return on_all(hosts, lambda host: host.run(line, seconds=20 * PATIENCE))


def failures(runs):
    return [done.stdout + done.stderr for done in runs if done.returncode]


@pytest.mark.parametrize("name", PROGRAMS)
@pytest.mark.parametrize("count", [1, 2, 10])
def test_no_call_fails(m, name, count):
    (command, keys, kinds), hosts = PROGRAMS[name], m.webs[:count]
    with running(hosts, name, command):
        control = behind_nginx(
            m, [f"{h.ip4}:8000" for h in hosts], "/", kinds, lambda: [restart(h, name) for h in hosts]
        )
        register(m, hosts, name, keys)
        with calls(m["caller"], f"{name}:8000/", kinds) as results:
            assert not failures(deploy_all(hosts, name, f"systemctl restart {name}"))
    print(f"\n{name} x {count}: weft {results}; nginx {control}")
    assert set(results) == {"ok"}


@contextlib.contextmanager
def api_on(m, hosts):
    command, keys, _ = PROGRAMS["gunicorn"]
    with running(hosts, "api", command):
        register(m, hosts, "api", keys)
        yield


def install(hosts, build):
    for host in hosts:
        host.path("/etc/api.env").write_text(build)


def test_a_bad_build_reaches_one_of_ten_hosts(m):
    with api_on(m, m.webs):
        install(m.webs, "STATUS=500")
        with calls(m["caller"], "api:8000/", per_second=15) as results:
            end = time.monotonic() + 60
            runs = deploy_all(m.webs, "api", "systemctl restart api", watch="30s")
            wait_until("the minute is over", lambda: time.monotonic() > end, 60, every=0.5)
        bad = [h for h in m.webs if h.curl("-f", "http://127.0.0.1:8000/").returncode]
        print(f"\na bad build: {results}", *failures(runs)[:2], *[r.stdout for r in runs if r.returncode == 11])
        assert sorted(done.returncode for done in runs) == [5] * 9 + [11] and len(bad) == 1
        assert results["ok"] > 0.99 * sum(results.values())
        install(m.webs, "")
        assert not failures(deploy_all(bad, "api", "systemctl restart api"))


def test_no_good_deploy_is_stopped(m):
    """Each has a cold start. One scanner calls the service, and another only the first instance."""
    with (
        api_on(m, m.webs),
        calls(m["caller"], "api:8000/", per_second=15) as results,
        calls(m["caller"], "api:8000/wp-login.php", "GET") as scanned,
        calls(m["caller"], f"{m.webs[0].ip4}:8000/admin.php", "GET"),
    ):
        for seconds in sweeps.some((1, 2, 4, 2, 1), 2, "cold starts"):
            install(m.webs, f"COLD={seconds}")
            assert not failures(deploy_all(m.webs, "api", "systemctl restart api", watch="5s"))
    print(f"\ngood deploys: {results}; the scanner: {scanned}")
    assert set(results) == {"ok"} and set(scanned) == {"GET 404"}


def test_the_guide_switches_between_two_colours(m):
    """test_one_machine.py has the links to versions, and the deploy that fails."""
    succeeding = [command for _, command, output in steps(GUIDE) if not output]
    host, commands = m["web1"], [command for command in succeeding if re.search(r"weft [a-z ]+ shop@", command)]
    assert len(commands) == 6
    for colour, port in (("blue", 8001), ("green", 8002)):
        host.path(f"/etc/systemd/system/shop@{colour}.service").write_text(UNIT % (GUNICORN % port))
    host.must(" && ".join(["systemctl start shop@blue shop@green", *commands[:2]]))
    m.wait_service(m["caller"], "http://shop:8000/")
    with calls(m["caller"], "shop:8000/") as results:
        said = [host.must(command.replace(" -- ", " --watch 3s -- ")) for command in commands[2:]]
    assert set(results) == {"ok"} and "none failed (the other instances: 0%)" in said[0]


# In place of ssh. Ansible passes the host and the command last, and a host is the ID of a machine's first process.
ENTER = """#!/bin/bash
exec nsenter --target="${@: -2:1}" --all --root --wd env -i HOME=/root PATH=/usr/local/bin:/usr/bin sh -c "${@: -1}"
"""


@pytest.fixture
def three(npm_modules):  # noqa: F811
    with site_of(3, npm_modules) as site:
        yield site


def test_the_play_of_the_guide_deploys(three, tmp_path):
    """Debian's Ansible, with more hosts than it works on at a time."""
    m, hosts, folder = three, three.webs, shutil.copytree(ROOT / "systemd/ansible", tmp_path / "ansible")
    for package in machine.fetch("ansible-core"):
        subprocess.run(["dpkg-deb", "-x", package, tmp_path], check=True)
    (folder / "enter").write_text(ENTER)
    (folder / "enter").chmod(0o755)
    (folder / "play.yml").write_text(re.search(r"```yaml\n(.*?)```", GUIDE.read_text(), re.S)[1])
    inventory = {"api": {"hosts": {host.name: {"ansible_host": str(host.leader)} for host in hosts}}}
    (folder / "hosts.json").write_text(json.dumps(inventory))
    env = {"PATH": "/usr/bin", "LANG": "C.UTF-8", "HOME": tmp_path}
    env["PYTHONPATH"] = tmp_path / "usr/lib/python3/dist-packages"
    settings = {
        "weft_binary": "weft",
        "weft_deploy_arguments": ["--watch", "5s"],
        "ansible_python_interpreter": PYTHON,
        "ansible_ssh_executable": str(folder / "enter"),
        "ansible_ssh_transfer_method": "piped",
        "ansible_pipelining": True,
        "ansible_become": False,
    }

    def play(build, *flags):
        """Return the exit code of each deploy that has failed, and the output."""
        (folder / "api.env").write_text(build)
        argv = [PYTHON, tmp_path / "usr/bin/ansible-playbook", "-i", "hosts.json", "--forks", "2", *flags]
        argv += ["-e", json.dumps(settings), "play.yml"]
        done = subprocess.run(
            argv, cwd=folder, env=env, input="", capture_output=True, text=True, timeout=20 * PATIENCE
        )
        codes = dict(re.findall(r'(?m)^fatal: \[(\S+)\].*"rc": (\d+)', done.stdout))
        assert bool(done.returncode) == bool(codes), done.stdout + done.stderr
        return codes, done.stdout

    with api_on(m, hosts):
        with calls(m["caller"], "api:8000/"):
            codes, said = play("STATUS=500")
        assert sorted(codes.values()) == ["11", "5", "5"], said
        with calls(m["caller"], "api:8000/") as results:
            assert not play("STATUS=200", "--limit", next(host for host in codes if codes[host] == "11"))[0]
            codes, said = play("STATUS=200")
        assert not codes and said.count("changed=2") == 2 and set(results) == {"ok"}, said


def test_jobs_get_the_identities_of_their_recipe(m):
    echo = Mesh.host(m, "echo").service("echo", 8000, protocol="http").app("echo", 8000, APPS / "app.py").join()
    host, curl = m.control.join(), "curl -s http://echo:8000/"
    host.must("useradd export")
    unit = f"[Service]\nType=oneshot\nExecStart={curl} -o /root/report\n"
    host.path("/etc/systemd/system/report.service").write_text(unit)
    for name, command, _ in steps(ROOT / "docs/explanations/identities.md"):
        host.must(command if name == "data" else command.replace(" api", " echo --force"))
    m.wait_synced()
    assert "/sa/export" in host.must(f"runuser -u export -- {curl}")
    assert "/sa/report" in host.must("systemctl start report.service && cat /root/report")
    assert "denied" in host.must(curl)
    echo.agent.stop()


# ---- containers ----

PROJECT = """version: "2.4"
services:
  api:
    image: box
    command: sh -c "sleep 1; exec serve"
    stop_signal: SIGKILL
    volumes: ["/srv/cgi:/www/cgi-bin"]
    environment: {BUILD: "%s"}
    %s
"""
CGI = "#!/bin/sh\nbusybox head -c ${CONTENT_LENGTH:-0} >/dev/null; printf 'Content-Length: 2\\r\\n\\r\\nok'\n"
COMPOSE = "docker-compose up -d api"  # Debian 12 has no `docker compose`


@pytest.fixture(scope="module")
def boxes():
    root = runtimes.files("compose", "docker-compose")
    with runtimes.Site() as site:
        site.root = root
        site.server()
        site.host("caller").join()
        site.host("balancer")
        for box in (site.guest("box1"), site.guest("box2")):
            box.start_docker()
            box.settings(container_services="orders").join(services="orders,published")
            box.must("mkdir /srv/cgi && cat >/srv/cgi/ok && chmod +x /srv/cgi/ok", text=CGI)
        yield site


def new_build(hosts, keys):
    for host in hosts:
        host.path("/root/docker-compose.yml").write_text(PROJECT % (os.urandom(4).hex(), keys))


def recreate(m, hosts, keys, port=None):
    new_build(hosts, keys)
    for host in hosts:
        host.must(f"cd /root && {COMPOSE}", seconds=10 * PATIENCE)
        if port:
            m.wait_service(m["balancer"], f"http://{host.ip4}:{port}/")


@pytest.mark.parametrize(
    "name, count", [("published", 1), ("published", 2), ("orders", 1), ("orders", 2), ("orders", 10)]
)
def test_no_call_to_a_container_fails(boxes, name, count):
    m, hosts, control = boxes, [boxes["box1"], boxes["box2"]][:count], None
    if name == "published":
        keys = 'ports: ["8000:8080"]'
        recreate(m, hosts, keys, 8000)
        addresses = [f"{host.ip4}:8000" for host in hosts]
        control = behind_nginx(m, addresses, "/cgi-bin/ok", "GET POST", lambda: recreate(m, hosts, keys, 8000))
        register(m, hosts, name, ["service_port=8080"])
    else:
        keys = f"labels: {{weft.service: 'orders:8080', weft.version: v1}}\n    scale: {count // len(hosts)}"
        recreate(m, hosts, keys)
    m.wait_service(m["caller"], f"http://{name}:8080/")
    new_build(hosts, keys.replace("v1", "v2"))
    with calls(m["caller"], f"{name}:8080/cgi-bin/ok") as results:
        runs = deploy_all(hosts, name, COMPOSE)
    print(f"\n{name} x {count}: weft {results}; nginx {control}")
    assert not failures(runs) and all("Recreat" in done.stderr for done in runs) and set(results) == {"ok"}
    on_all(hosts, lambda host: host.must("weft service remove published; cd /root && docker-compose down"))
