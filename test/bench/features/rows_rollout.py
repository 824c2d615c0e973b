"""`weft rollout` of one service, at which sites end too. The times are those of the command and of the server."""

from features.row import SMALL_CHANGE, Job, Rows
from features.scene_estate import DOCUMENTS, Estate
from mesh import Failed

STEPS = "--steps 50,100 --each 1s --min-calls 3 --max-p95 1m"


def rollout(e: Estate) -> Job:
    m, port = e.mesh, e.ports[e.service]
    url = f"http://{e.service}:{port}/"
    host = m.host("canary").settings(workers=1).service(e.service, port, protocol="http", version="v2")
    app = e.start_app(host, len(e.ports))
    e.undo.callback(app.stop)
    host.join()
    e.undo.callback(e.weft, "host remove canary")
    e.undo.callback(setattr, host, "agent", None)
    e.undo.callback(host.agent.stop)
    e.undo.callback(e.weft, f"rollback {m.revision()}")

    def work() -> None:
        load = e.client.load(url, threads=1)
        try:
            e.weft(f"rollout {e.service} --from v1 --to v2 {STEPS}", f"{e.service}/v2=100")
        finally:
            seen = load.stop()
        if seen["errors"] or set(seen["statuses"]) != {"200"}:
            raise Failed(f"calls have failed: {seen}")

    return Job(work, [e.server], prepare=lambda: e.weft(f"rollout {e.service} --hold v1"), rounds=2)


rows = Rows(Estate)
rows.add("command/rollout", SMALL_CHANGE, DOCUMENTS, rollout, since="0.9.0")
