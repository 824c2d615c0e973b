"""A life cycle through the API, with the packages that openapi-generator makes from the OpenAPI files.

    client.py URL ROOT TOKEN

test_generated_clients.py runs it on the host "web", which offers the service web. go/main.go does the same.
"""

import inspect
import re
import sys

import weft_agent
import weft_server
from weft_server import models

# Streams, and pages that only the agent's socket has.
NOT_READ = {"get_v1_watch", "get_v1_agent_stream", "get_log", "get_drain_shutdown", "get_drain_preview"}
RULE = {
    "apiVersion": "networking.istio.io/v1",
    "kind": "VirtualService",
    "metadata": {"name": "client", "labels": {"by": "client"}},
    "spec": {"hosts": ["web"], "http": [{"route": [{"destination": {"host": "web"}}], "timeout": "5s"}]},
}


def manage_access(api: weft_server.DefaultApi) -> None:
    assert api.get_v1_whoami().role == "admin"
    token = api.post_v1_tokens(models.PostV1TokensRequest(uses=2, ttl="1h", services=["db"]))
    assert [t.uses_left for t in api.get_v1_tokens().items if t.id == token.id] == [2]
    assert api.delete_v1_tokens_id(token.id).revoked
    api.post_v1_operators(models.PostV1OperatorsRequest(name="viewer", role="view"))
    assert api.delete_v1_operators_operator("viewer").revoked == 1


def manage_hosts(api: weft_server.DefaultApi, agent: weft_agent.DefaultApi) -> None:
    member = api.post_v1_hosts(models.PostV1HostsRequest(name="db-1", address="10.77.0.99"))
    granted = api.post_v1_hosts_host_grant(member.host_id, models.PostV1HostsHostGrantRequest(services=["db"]))
    assert "default/db" in granted.grants and not api.get_v1_hosts_host("db-1").connected
    assert api.delete_v1_hosts_host(member.host_id).removed
    api.post_v1_hosts_host_drain("web", post_v1_hosts_host_drain_request={"service": "web"})
    assert [drain.name for drain in agent.get_drain()] == ["default/web"]
    api.post_v1_hosts_host_undrain("web", {"service": "web"})
    assert agent.get_status().link.connected


def manage_documents(api: weft_server.DefaultApi) -> None:
    rule = models.PostV1ApplyRequest(models.Document(models.VirtualService.from_dict(RULE)))
    assert api.post_v1_apply(rule, dry_run=True).dry_run
    applied = api.post_v1_apply(rule, dry_run=False)
    assert [r.result for r in applied.results] == ["created"]

    place = ("default", "virtualservice", "client")
    document = api.get_v1_namespaces_ns_kind_name(*place)
    document.actual_instance.spec.http[0].timeout = "7s"
    assert "7s" in api.put_v1_namespaces_ns_kind_name(*place, document, diff=True).results[0].diff
    document.actual_instance.spec.http[0].timeout = "9s"
    try:
        api.put_v1_namespaces_ns_kind_name(*place, document)
        raise AssertionError("an outdated copy was accepted")
    except weft_server.ApiException as e:
        assert e.data.status == 409 and e.data.errors[0].code.startswith("WEFT")

    restored = api.post_v1_revisions_revision_rollback(applied.revision)
    assert api.get_v1_revisions(limit=1).items[0].revision == restored.revision
    assert api.get_v1_audit(action="rollback").items[0].at_ms > 2**40
    assert [r.result for r in api.delete_v1_kind("all", label_selector="by=client").results] == ["deleted"]


def manage_sites(api: weft_server.DefaultApi) -> None:
    api.put_v1_sites_site("www.example.test", put_v1_sites_site_request={"to": "web", "credential": "www"})
    assert api.get_v1_sites_site("www.example.test").settings.credential == "www"
    assert api.put_v1_services_ns_name_callers_caller("default", "web", "edge", dry_run=True).results
    assert {r.result for r in api.delete_v1_sites_site("www.example.test").results} == {"deleted"}


def write_all_back(api: weft_server.DefaultApi) -> int:
    documents = api.get_v1_kind("all")
    gateways = [one.actual_instance for one in documents.items if isinstance(one.actual_instance, models.AnyGateway)]
    assert {type(one.actual_instance) for one in gateways} == {models.Gateway, models.KubernetesGateway}
    # The key of a Credential is hidden.
    documents.items = [one for one in documents.items if not isinstance(one.actual_instance, models.Credential)]
    results = api.post_v1_apply(models.PostV1ApplyRequest(documents), diff=True).results
    assert [r.diff for r in results if r.result != "unchanged"] == []
    return len(results)


def read_all(api: object) -> None:
    """Call each GET that needs no argument."""
    for name, method in inspect.getmembers(api, inspect.ismethod):
        if re.fullmatch("get(_.*)?(?<!_with_http_info)(?<!_preload_content)", name) and name not in NOT_READ:
            if all(p.default is not p.empty for p in inspect.signature(method).parameters.values()):
                method()


def main(url: str, root: str, token: str) -> None:
    settings = weft_server.Configuration(host=url, ssl_ca_cert=root, access_token=token)
    api, agent = weft_server.DefaultApi(weft_server.ApiClient(settings)), weft_agent.DefaultApi()
    manage_access(api)
    manage_hosts(api, agent)
    manage_documents(api)
    manage_sites(api)
    assert b"SQLite format 3\0" in api.post_v1_backup()
    read_all(api)
    read_all(agent)
    print(write_all_back(api), "documents")


main(*sys.argv[1:])
