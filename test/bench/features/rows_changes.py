"""Small changes in a mesh of two sizes, and the starts of daemons."""

import itertools
import time
from collections.abc import Callable

from features.documents import allow_list, outside, routes, rule, site, to
from features.row import GROWS, SMALL_CHANGE, Job, Rows
from features.scene import FIRST_PORT, expect
from features.scene_estate import DOCUMENTS, SERVICES, SITES, Estate
from growth_shapes import TLS_PORT, policy
from mesh import Process, wait_until

SAVE_SECONDS = 1.2  # an agent saves its state after it has applied a change
Change = Callable[[Estate], Callable[[int], object]]  # makes the change of a round, and waits for its effect


def reaches(e: Estate, name: str, part: str) -> None:
    wait_until(f"{name} answers with {part}", lambda: part in e.visit(name), every=0.2)


def route(e: Estate) -> Callable[[int], object]:
    mark = e.word()

    def change(n: int) -> None:
        headers = {"response": {"set": {"x-round": f"{mark}{n}"}}}
        e.api("POST /v1/apply", routes(e.site, [{"route": to(e.backend_of(e.site)), "headers": headers}]))
        time.sleep(SAVE_SECONDS)
        reaches(e, e.site, f"{mark}{n}")

    e.undo.callback(e.api, "POST /v1/apply", site(e.site, e.backend_of(e.site)))
    return change


def new_site(e: Estate) -> Callable[[int], object]:
    names = e.words(Job.rounds)

    def change(n: int) -> None:
        e.api("POST /v1/apply", documents := site(names[n], e.service))
        e.undo.callback(e.api, "POST /v1/apply?delete", documents)
        time.sleep(SAVE_SECONDS)
        reaches(e, names[n], str(e.ports[e.service]))

    return change


def endpoint(e: Estate) -> Callable[[int], object]:
    e.undo.callback(e.start_app(e.visitor, Job.rounds).stop)
    e.apply(outside("moved", e.addresses(1), FIRST_PORT) + site("moved", "moved.example.net"))

    def change(n: int) -> None:
        e.api("POST /v1/apply", outside("moved", [e.visitor.ip4], FIRST_PORT + n))
        time.sleep(SAVE_SECONDS)
        reaches(e, "moved", f"\n\n{FIRST_PORT + n}")

    return change


def denial(e: Estate) -> Callable[[int], object]:
    def denying(n: int) -> str:
        return policy("closed", {"matchLabels": {"app": e.service}}, "DENY", [rule(paths=[f"/{n}"], ports=[port])])

    def change(n: int) -> None:
        e.api("POST /v1/apply", denying(n))
        time.sleep(SAVE_SECONDS)
        e.mesh.wait_service(e.client, f"http://{e.service}:{port}/{n}", good=lambda answer: answer.status == 403)

    port = str(e.ports[e.service])
    e.apply(denying(-1))
    return change


def small(e: Estate, change: Change, *daemons: Process) -> Job:
    make, numbers = change(e), itertools.count()
    return Job(lambda: make(next(numbers)), daemons, rounds=2)


def beside_outside_hosts(e: Estate) -> Job:
    e.apply(allow_list([f"api.{name}.test" for name in e.words(e.size)], TLS_PORT))
    return small(e, endpoint, e.client.agent, e.edge.agent)


def first_calls(e: Estate) -> Job:
    """Of a new host, which then knows every service."""
    host = e.mesh.host("monitor").settings(workers=1).join()
    e.undo.callback(setattr, host, "agent", None)
    e.undo.callback(host.agent.stop)

    def work() -> None:
        for name, port in e.ports.items():
            e.mesh.wait_service(host, f"http://{name}:{port}/", good=lambda answer: answer.status == 403)

    return Job(work, [host.agent], len(e.ports), rounds=1)


def start_server(e: Estate) -> Job:
    started: list[Process] = []

    def work() -> None:
        e.server.stop()
        e.mesh.start_server()
        started.append(e.server)
        e.mesh.wait_synced()
        e.rest()

    return Job(work, started, prepare=started.clear, rounds=1)


def start_gateway(e: Estate) -> Job:
    started: list[Process] = []

    def work() -> None:
        e.edge.agent.stop()
        started.append(e.edge.start_agent().agent)
        reaches(e, e.site, "status 200")
        e.rest()

    return Job(work, started, prepare=started.clear, rounds=1)


def scrape(e: Estate) -> Job:
    return Job(lambda: expect(e.client.metrics(), e.service), [e.client.agent])


rows = Rows(Estate)
add = rows.add
add("daemon/scrape", GROWS, SERVICES, scrape)
add("change/route-server", SMALL_CHANGE, SITES, lambda e: small(e, route, e.server))
add("change/route-gateway", SMALL_CHANGE, SITES, lambda e: small(e, route, e.edge.agent))
add("change/site-server", SMALL_CHANGE, SITES, lambda e: small(e, new_site, e.server))
add("change/site-gateway", SMALL_CHANGE, SITES, lambda e: small(e, new_site, e.edge.agent))
add("change/endpoint-server", SMALL_CHANGE, DOCUMENTS, lambda e: small(e, endpoint, e.server))
add("change/endpoint-gateway", SMALL_CHANGE, SITES, lambda e: small(e, endpoint, e.edge.agent))
add("change/policy-server", SMALL_CHANGE, SERVICES, lambda e: small(e, denial, e.server))
add("change/policy-agent", SMALL_CHANGE, SERVICES, lambda e: small(e, denial, e.apps.agent))
add("change/beside-outside-hosts", SMALL_CHANGE, (150, "TLS hosts"), beside_outside_hosts)
add("change/first-call", SMALL_CHANGE, SERVICES, first_calls)
add("daemon/start-gateway", GROWS, SITES, start_gateway)
add("daemon/start-server", GROWS, DOCUMENTS, start_server)
