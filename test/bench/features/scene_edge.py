"""A gateway before a backend outside the mesh, a second gateway without features, and a host for peers."""

import contextlib
import dataclasses

import nginx
from features import clients
from features.documents import DOMAIN, credential, gateway, outside, routes, site, to
from features.row import Job
from features.scene import Scene, expect
from growth_shapes import Spec
from mesh import Host, Process, wait_until

BACKEND, SITE = "backend.example.net", f"www.{DOMAIN}"
TO_BACKEND: Spec = {"name": "main", "route": to(BACKEND)}
PASS = "proxy_pass http://backend;"
HAPROXY = """global
 nbthread 1
 maxconn 1000
defaults
 timeout client 1m
 timeout server 1m
 timeout connect 1m
"""


@dataclasses.dataclass
class Load:
    urls: list[str]
    count: int = 2000
    flags: tuple[object, ...] = ("-c", 4, "-m", 8)
    said: str = ""  # by h2load


def paths(*some: str) -> list[str]:
    return [f"https://{SITE}{path}" for path in some]


class Edge(Scene):
    def build(self) -> None:
        m = self.mesh
        self.edge, self.bare = (
            m.host(name).settings(workers=1).service(name, None, kind="gateway").join(services=name)
            for name in ("edge", "bare")
        )
        self.backend, self.peer, self.visitor = (m.host(name) for name in ("backend", "peer", "visitor"))
        self.apply(credential(self.control, "ec") + credential(self.control, "rsa"))
        nginx.start(
            self.backend,
            80,
            f"""keepalive_requests 1000000; client_max_body_size 0; {self.certificate("ec")}
            server {{ listen 80; listen 443 ssl; add_header x-trace $http_traceparent;
                add_header x-user $http_x_auth_request_user;
                location / {{ return 200 ok; }} location /refuse/ {{ return 403; }}
                location /check/ {{ if ($cookie_session = "") {{ return 401; }}
                    add_header x-auth-request-user $cookie_session; return 200; }}
                location /sink {{ proxy_pass http://127.0.0.1/; client_body_buffer_size 2m; }}
                location /files/ {{ alias {self.backend.dir}/; default_type text/html; }} }}""",
        )
        plain = gateway("plain", selector={"matchLabels": {"app": "bare"}}) + routes("plain", [TO_BACKEND])
        self.apply(outside("backend", [self.backend.ip4]) + plain)

    def certificate(self, key: str) -> str:
        stem = self.control.dir / key
        return f"ssl_protocols TLSv1.2 TLSv1.3; ssl_certificate {stem}.pem; ssl_certificate_key {stem}.key;"

    def publish(self, more: str = "", key: str = "ec") -> None:
        self.apply(site("www", BACKEND, key) + more)

    def check(self, path: str, *expected: str, **headers: str) -> str:
        """One request to the site."""
        with contextlib.closing(clients.http_client(self.visitor, self.edge.ip4, 443, SITE)) as client:
            expect(said := clients.ask(client, f"GET {path}", **headers), *expected)
        return said

    def load(self, load: Load, host: Host | None = None, proxy: Process | None = None) -> Job:
        host = host or self.edge
        flags = (*load.flags, "--connect-to", f"{host.ip4}:443")

        def work() -> None:
            expect(clients.load(self.visitor, load.urls, load.count, *flags), load.said)

        return Job(work, [proxy or self.mesh[host.name].agent], load.count)

    def without_feature(self) -> Job:
        return self.load(Load([f"https://plain.{DOMAIN}/"]), self.bare)

    def start_nginx(self, site: str, more: str = "", key: str = "ec") -> Process:
        """`site` is the content of the site's server, and `more` of http {}."""
        http = f"""{self.certificate(key)} keepalive_requests 1000000; client_max_body_size 0;
            server_names_hash_max_size 8192; server_names_hash_bucket_size 128;
            proxy_http_version 1.1; proxy_set_header Connection ''; proxy_request_buffering off; proxy_buffering off;
            proxy_buffer_size 64k; proxy_buffers 4 64k; proxy_busy_buffers_size 64k; client_body_buffer_size 64k;
            upstream backend {{ server {self.backend.ip4}; keepalive 128; keepalive_requests 1000000; }}
            {more} server {{ listen 443 ssl http2; server_name {SITE}; {site} }}"""
        process: Process = nginx.start(self.peer, 443, http)
        self.undo.callback(process.stop)
        return process

    def nginx(self, load: Load, site: str = f"location / {{ {PASS} }}", more: str = "", key: str = "ec") -> Job:
        return self.load(load, self.peer, self.start_nginx(site, more, key))

    def haproxy(self, load: Load, sections: str) -> Job:
        (self.peer.dir / "haproxy.cfg").write_text(HAPROXY + sections + "\n")
        process = self.peer.start("haproxy", "haproxy", "-db", "-f", "haproxy.cfg")
        self.undo.callback(process.stop)
        wait_until("HAProxy listens", lambda: self.peer.listens(443))
        return self.load(load, self.peer, process)
