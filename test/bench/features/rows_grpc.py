"""What an agent gives to programs by gRPC: xDS, and identities by the Workload API."""

import itertools
import json
import subprocess

from features.documents import strict, to
from features.row import FLAT, GROWS, SMALL_CHANGE, Job, Rows, Size
from features.scene import FIRST_PORT, Scene, expect
from growth_shapes import document
from mesh import APPS, PYTHON, Process, wait_until

SERVICES: Size = (20, "services")
USER = 52011  # needs no account
AS_USER = ("setpriv", f"--reuid={USER}", "--clear-groups", PYTHON, "-u")
PEER = APPS / "grpc_xds.py"


class Proxyless(Scene):
    """`shop` has a program that calls `web` directly, and further services."""

    def build(self) -> None:
        m = self.mesh
        self.server.stop()
        with open(self.control.config / "server.ini", "a") as settings:
            settings.write("service_jwt_issuer = https://id.example.test\n")
        m.start_server()
        self.weft("ca jwks")  # waits for the key
        m.host("web").service("web", 9000, protocol="grpc").app("web", 9000, PEER, "serve", 9000, "web").join()
        self.shop = m.host("shop").settings(workers=1)
        self.shop.service(
            "orders", None, run_as=USER, direct_grpc="true", workload_api="true", **{"jwt.vault": "vault"}
        )
        for i, name in enumerate(self.words(self.scaled(SERVICES))):
            self.shop.service(name, FIRST_PORT + i, protocol="grpc")
        self.start_app(self.shop, self.scaled(SERVICES))
        self.shop.join()
        self.apply(strict())
        wait_until("there is a certificate", (self.shop.dir / "grpc/default.orders/cert.pem").exists)
        self.weft("grpc-bootstrap orders -o xds.json", on=self.shop)

    def start_caller(self) -> Process:
        argv, env = (*AS_USER, PEER, "call", "xds:///web:9000"), {"GRPC_XDS_BOOTSTRAP": "xds.json"}
        caller: Process = self.shop.start("caller", *argv, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.undo.callback(caller.stop)
        return caller


def call(caller: Process, **metadata: str) -> str:
    pipes = caller.popen
    assert pipes.stdin and pipes.stdout
    pipes.stdin.write(f"1 {json.dumps(metadata)}\n".encode())
    pipes.stdin.flush()
    return str(pipes.stdout.readline().decode())


def subscribe(p: Proxyless) -> Job:
    def work() -> None:
        expect(call(p.start_caller()), '"web": 1')
        expect(p.shop.page("/xds")[1], '"connects"', "true")

    return Job(work, [p.shop.agent])


def route(p: Proxyless) -> Job:
    """Only calls with the round's number have a route."""

    def routes(number: int) -> str:
        http = [{"match": [{"headers": {"round": {"exact": str(number)}}}], "route": to("web")}]
        return document("VirtualService", "web", {"hosts": ["web"], "http": http})

    def change(number: int) -> None:
        p.mesh.api("POST", "/v1/apply", routes(number))
        wait_until("the program has the route", lambda: '"web": 1' in call(caller, round=str(number)), every=0.2)
        p.rest()

    p.apply(routes(0))
    caller, numbers = p.start_caller(), itertools.count(1)
    expect(call(caller, round="0"), '"web": 1')
    return Job(lambda: change(next(numbers)), [p.shop.agent])


def identity(p: Proxyless, method: str, *fields: str) -> Job:
    argv = (*AS_USER, APPS / "workload_client.py", p.shop.dir / "workload/api.sock", method, *fields)
    return Job(lambda: expect(p.shop.run(*argv, env={"RESPONSES": "1"}).stdout, b"sa/orders".hex()), [p.shop.agent])


rows = Rows(Proxyless)
add = rows.add
add("xds/grpc-subscribe", GROWS, SERVICES, subscribe)
add("xds/grpc-route", SMALL_CHANGE, SERVICES, route)
add("api/workload-certificate", FLAT, SERVICES, lambda p: identity(p, "FetchX509SVID"))
add("api/workload-jwt", FLAT, SERVICES, lambda p: identity(p, "FetchJWTSVID", "vault"))
