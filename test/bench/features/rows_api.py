"""Requests to the server's API, and those of each page of the console."""

import json

from features.documents import DOMAIN
from features.row import FLAT, GROWS, Job, Rows
from features.scene_estate import DOCUMENTS, HOSTS, REVISIONS, SERVICES, SITES, Estate

TRAFFIC = ["/v1/traffic", "/v1/traffic/findings?last=24h", "/v1/status", "/v1/traffic/counts?last=1h&by=caller,service"]


def one(e: Estate, path: str, expected: str) -> Job:
    return e.requests([f"GET {path}"], expected, times=30)


def page(e: Estate, paths: list[str], *expected: str) -> Job:
    return e.requests([f"GET {path}" for path in paths], *expected)


def preview_site(e: Estate) -> Job:
    body = json.dumps({"to": e.service, "credential": "ec"})
    return e.requests([f"PUT /v1/sites/new.{DOMAIN}?dryRun"], "VirtualService", body=body)


def explain(e: Estate) -> Job:
    return e.requests(["POST /v1/explain"], '"allowed"', body=json.dumps({"caller": "client", "service": e.service}))


rows = Rows(Estate)
add = rows.add
add("api/document", FLAT, DOCUMENTS, lambda e: one(e, f"/v1/namespaces/default/vs/{e.site}", e.site_host))
add("api/page-of-list", FLAT, DOCUMENTS, lambda e: one(e, "/v1/vs?limit=20", "VirtualService"))
add("api/by-label", GROWS, DOCUMENTS, lambda e: one(e, f"/v1/all?labelSelector=weft/site%3D{e.site_host}", e.site))
add("api/host", FLAT, HOSTS, lambda e: one(e, "/v1/hosts/client", e.client.ip4))
add("api/service", FLAT, DOCUMENTS, lambda e: one(e, f"/v1/services/default/{e.service}", e.apps.ip4))
add("api/site", FLAT, SITES, lambda e: one(e, f"/v1/sites/{e.site_host}", e.backend_of(e.site)))
add("api/site-preview", GROWS, SITES, preview_site)
add("api/explain", GROWS, DOCUMENTS, explain)
add("api/callers", GROWS, SERVICES, lambda e: page(e, ["/v1/callers"], e.service, "client"))
add("api/audit-chain", GROWS, REVISIONS, lambda e: page(e, ["/v1/audit/chain"], "true"))
add("api/metrics", GROWS, HOSTS, lambda e: page(e, ["/metrics"], "weft_"))
add("console/overview", GROWS, DOCUMENTS, lambda e: page(e, ["/v1/status", "/v1/analysis"], "apps", "warnings"))
add("console/traffic", GROWS, SERVICES, lambda e: page(e, TRAFFIC, e.service))
add("console/service", GROWS, DOCUMENTS, lambda e: page(e, ["/v1/services", "/v1/endpoints", "/v1/all"], e.apps.ip4))
add("console/documents", GROWS, DOCUMENTS, lambda e: page(e, ["/v1/all"], e.site_host, e.partner))
add("console/hosts", GROWS, HOSTS, lambda e: page(e, ["/v1/hosts", "/v1/tokens", "/v1/servers"], e.absent[-1]))
add("console/certificates", GROWS, SERVICES, lambda e: page(e, ["/v1/authority", "/v1/certificates"], e.service))
add("console/history", FLAT, REVISIONS, lambda e: one(e, "/v1/revisions?limit=10", '"revision"'))
add("console/sites", GROWS, SITES, lambda e: page(e, ["/v1/sites"], e.site_host))
add("console/requests", GROWS, SERVICES, lambda e: e.requests(["POST /v1/requests"], "client", body="{}"))
