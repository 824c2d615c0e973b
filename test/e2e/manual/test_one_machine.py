"""docs/guides/one-machine.md as it is written, with systemd, sudo, gunicorn and Django, while a visitor calls."""

import re
import shutil
import threading

import pytest
from fixtures import one_machine
from fixtures.guides import matches
from machine import Site
from mesh import Mesh, binary, wait_until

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
