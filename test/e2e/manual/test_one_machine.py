"""docs/guides/one-machine.md as it is written, with systemd, sudo, gunicorn and Django, while a visitor calls."""

import re
import shutil
import threading

import pytest
from fixtures import one_machine
from fixtures.guides import GUIDES, matches
from machine import Site
from mesh import APP, Mesh, binary, wait_until

pytestmark = pytest.mark.takes_long

# With the settings that Django documents for production behind a proxy.
DJANGO = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import re_path
settings.configure(
    SECRET_KEY="test", ROOT_URLCONF=__name__, ALLOWED_HOSTS=["shop.example.com"], SECURE_SSL_REDIRECT=True,
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"],
)
urlpatterns = [re_path("", lambda request: HttpResponse("version VERSION\\n", status=STATUS))]
application = get_wsgi_application()
"""
UNIT = "[Service]\nUser=www-data\nWorkingDirectory=/srv/shop/%s\nExecStart=gunicorn -b 127.0.0.1:%d shop\n"
UNIT += "[Install]\nWantedBy=multi-user.target\n"


class Visitor(threading.Thread):
    def __init__(self, host):
        super().__init__(daemon=True)
        self.host, self.seen, self.is_over = host, [], threading.Event()
        self.start()

    def run(self):
        while not self.is_over.wait(0.2):
            done = self.host.curl("--max-time", "90", f"https://{one_machine.SITE}/", seconds=100)
            self.seen.append(done.stdout + done.stderr)


def prepare(site):
    box = site.control = site.host("box")
    one_machine.write_versions(box.path("/srv/shop"), {"shop.py": DJANGO})
    for unit, port in one_machine.PORTS.items():
        box.path(f"/etc/systemd/system/{unit}.service").write_text(UNIT % (one_machine.FOLDERS[unit], port))
    box.must("systemctl enable --now shop")
    wait_until("Django refuses its address", lambda: box.http("http://127.0.0.1:8000/up").status == 400)
    shutil.copy(binary(), box.path("/root/weft"))
    return box


def test_a_visitor_of_django_sees_no_error_and_no_bad_version():
    with Site(installs=False) as site:
        box, laptop, authority = prepare(site), Mesh.host(site, "laptop"), Mesh.host(site, "authority")
        flags = one_machine.start_authority(site, box, authority, laptop)
        shutil.copy(authority.dir / "tls.pem", box.path("/root/authority.pem"))
        token, visitor = "", None
        for name, command, expected in one_machine.STEPS:
            command = command.replace("apt install ./weft_*.deb", "/root/weft install --prefix /usr")
            command = re.sub("^curl ", "curl -sS ", command)  # no progress meter, as at a terminal
            command = command.replace("weft1.…", token).replace("--to shop", f"--to shop {flags} /root/authority.pem")
            if "enable --now shop@" in command:  # a reader takes longer than Django needs to start
                command += (
                    "; for p in 8001 8002; do curl -so /dev/null --retry 60 --retry-connrefused localhost:$p; done"
                )
            done = site[name].run("sh", "-c", command, seconds=300)
            text = (done.stdout + done.stderr).strip()
            print(f"{name}# {command}\n{text}")
            token = next(iter(re.findall(r"weft1\.\S+", text)), token)
            assert matches(expected or ["…"], text), f"{name}# {command}\n{text}"
            assert (done.returncode != 0) == any("has failed" in line for line in expected), f"{command}\n{text}"
            visitor = visitor or (Visitor(laptop) if "weft publish" in command else None)
        visitor.is_over.set()
        visitor.join()
        print(len(visitor.seen), "visits")
        assert set(visitor.seen) == {"version 1\n", "version 3\n"}
        assert one_machine.deploys(box) == one_machine.DEPLOYS
        assert box.run("su ci -c 'sudo -n weft deploy shop -- id'").returncode == 1
        box.must("weft", "status")


def test_the_site_returns_on_a_new_machine():
    recipe = (GUIDES / "one-machine.md").read_text().split("## If the machine is lost")[1].split("\n#")[0]
    with Mesh() as m:
        box, backup = m.server().app("shop", 8000, APP, NAME="shop"), m.dir / "weft.backup"
        cert, key = box.dir / "shop.crt", box.dir / "shop.key"

        def weft(*argv):
            done = box.weft(*argv)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        def join(printed):
            token = re.search(r"weft1\.\S+", printed)[0]
            weft("join", token, "--name", "box", "--gateway", "--service", "shop:8000:http")
            box.start_agent()

        def is_served():
            at = f"{one_machine.SITE}:443:{box.ip4}"
            return box.curl("-f", "--cacert", cert, "--resolve", at, f"https://{one_machine.SITE}/").returncode == 0

        names = ("-subj", "/CN=shop", "-addext", f"subjectAltName=DNS:{one_machine.SITE}")
        box.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, "-out", cert, "-keyout", key)
        join(weft("token", "create"))
        weft("credential", "create", "shop", "--cert", cert, "--key", key)
        weft("publish", one_machine.SITE, "--to", "shop", "--credential", "shop")
        weft("backup", backup)
        box.agent.stop()
        m.server_process.stop()
        weft("agent", "release", "--all")
        for folder in box.state, box.config:
            shutil.rmtree(folder)
            folder.mkdir()
        assert not is_served()

        weft("restore", backup)
        m.start_server()
        printed = [weft(*words.split()) for words in re.findall("`weft (.*?)`", recipe) if words != "service add"]
        join(printed[-1])
        wait_until("the site is served", is_served)
        wait_until("all is well", lambda: box.weft("status").returncode == 0)
