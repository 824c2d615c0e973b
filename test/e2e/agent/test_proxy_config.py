"""ProxyConfig documents: variables by level, and the number of workers."""

import json
import pathlib

from fixtures.documents import mesh_config, telemetry
from mesh import wait_until


def proxy_config(name, ns, **spec):
    meta = {"name": name, "namespace": ns}
    return json.dumps(
        {"apiVersion": "networking.istio.io/v1beta1", "kind": "ProxyConfig", "metadata": meta, "spec": spec}
    )


def test_the_most_specific_level_sets_each_variable(m, clean):
    path = m["vault"].dir / "variables.log"
    text = "%REQ(:PATH)% %ENVIRONMENT(A)% %ENVIRONMENT(B)% %ENVIRONMENT(C)% %ENVIRONMENT(D)%"
    log = {"name": "variables", "envoyFileAccessLog": {"path": str(path), "logFormat": {"text": text}}}
    m.apply(mesh_config({"extensionProviders": [log]}))
    m.apply(telemetry("log", {"accessLogging": [{"providers": [{"name": "variables"}]}]}))
    m.apply(proxy_config("mesh", "istio-system", environmentVariables=dict.fromkeys("ABC", "mesh")))
    m.apply(proxy_config("namespace", "default", environmentVariables=dict.fromkeys("BC", "namespace")))
    m.apply(
        proxy_config("bank", "default", selector={"matchLabels": {"app": "bank"}}, environmentVariables={"C": "bank"})
    )
    m["client"].http("http://bank:8081/variables")
    wait_until("both sides have logged", lambda: path.read_text().count("/variables") == 2)
    assert sorted(x for x in path.read_text().splitlines() if "/variables" in x) == [
        "/variables mesh namespace bank -",
        "/variables mesh namespace namespace -",
    ]


def workers(host):
    names = [f.read_text() for f in pathlib.Path(f"/proc/{host.agent.pid}/task").glob("*/comm")]
    return sum(name.startswith("weft-worker-") for name in names)


def test_concurrency_applies_from_the_next_start(m, clean):
    host = m.host("threads").service("threads", 8080, protocol="http").join()
    m.apply(proxy_config("mesh", "istio-system", concurrency=5))
    m.apply(proxy_config("threads", "default", selector={"matchLabels": {"app": "threads"}}, concurrency=3))
    wait_until("a restart is due", lambda: "will have 3" in host.weft("status").stdout)
    assert workers(host) == 2
    for settings, want in (({}, 3), ({"workers": 1}, 1)):
        host.agent.stop()
        host.settings(**settings).start_agent()
        assert workers(host) == want and "will have" not in host.weft("status").stdout
