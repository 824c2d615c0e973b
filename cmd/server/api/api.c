/* The table of routes (see struct api_route), and the routes that need no file of their own. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cmd/server/api/api.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/api/routes/control_metrics.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/hosts/enrol_bodies.h"
#include "cmd/server/hosts/membership.h"
#include "cmd/server/hosts/renewal_queue.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/session/hold.h"
#include "cmd/server/session/session.h"
#include "mesh/base/limits.h"
#include "pki/ca.h"
#include "pki/creds.h"
#include "store/store.h"

/* ---- state of the server ---- */

static void get_health(struct api_call *c)
{
    if (store_is_shared(c->server->store))
        serve_header(c->r, PEERS_ID_FIELD, str_from(store_server_id(c->server->store)));
    peers_tell_superseded(c->server, c->r);
    hold_tell_move(c->server, c->r);
    serve_answer(c->r, 200, "text/plain", STR("ok\n"));
}

/* Without a valid certificate no agent talks to it. */
static void get_readiness(struct api_call *c)
{
    if (store_is_stale(c->server->store))
        serve_answer(c->r, 503, "text/plain", STR("the server has lost contact with etcd: weft status\n"));
    else if (MIN(creds_not_after_ms(c->server->creds), ca_issuer_not_after_ms(c->server->ca)) > loop_wall_ms(c->server->loop))
        get_health(c);
    else
        serve_answer(c->r, 503, "text/plain", STR("a certificate of the server has ended: weft ca status\n"));
}

static void get_metrics(struct api_call *c)
{
    control_metrics_reply(c->api, c->r);
}

/* ---- agents ---- */

static void post_join(struct api_call *c)
{
    enrol_join(c->server, api_defer(c));
}

static void post_host(struct api_call *c)
{
    struct enrol_host host = {0};

    api_read_body(c, &host);
    enrol_add_host(c->server, c->r, &host);
}

static void post_server(struct api_call *c)
{
    enrol_server(c->server, c->api->storage, c->r);
}

static void post_recover(struct api_call *c)
{
    enrol_recover(c->server, api_defer(c));
}

static void post_certificates(struct api_call *c)
{
    renewal_queue_add(c->api->renewals, c->r, c->caller.host_id);
}

static void post_membership(struct api_call *c)
{
    membership_readmit(c->server, c->r, c->caller.host_id);
}

static void get_stream(struct api_call *c)
{
    session_start(c->server, c->r, c->caller.host_id);
}

/* ---- the table ---- */

/* The first row that fits is taken, so "/v1/{kind}" is the last. */
const struct api_route api_routes[] = {
    {"POST", "/v1/apply", ACCESS_EDIT, api_apply, .filters = true,
     .summary = "Apply or delete documents atomically", .query = api_apply_query, .has_findings = true,
     .takes_documents = true, .body_max = LIMIT_APPLY_BYTES},
    {"POST", "/v1/tokens", ACCESS_ADMIN, api_create_token,
     .summary = "Create a join token", .body = api_token_body, .defers = true,
     .details = "The token appears only in this response."},
    {"GET", "/v1/tokens", ACCESS_VIEW, api_list_tokens,
     .summary = "List join tokens", .query = api_page_query},
    {"DELETE", "/v1/tokens/{id}", ACCESS_ADMIN, api_revoke_token,
     .summary = "Revoke a join token"},
    {"POST", "/v1/operators", ACCESS_ADMIN, api_create_operator,
     .summary = "Create an operator's credential", .body = api_operator_body,
     .details = "Its `token` appears only in this response."},
    {"GET", "/v1/operators", ACCESS_ADMIN, api_list_operators,
     .summary = "List the credentials of operators",
     .details = "Each has `creator`, `lastUsed` and `lastUsedFrom`."},
    {"DELETE", "/v1/operators/{operator}", ACCESS_ADMIN, api_revoke_operator,
     .summary = "Revoke a credential, or all with a name", .query = api_revoke_operator_query,
     .details = "The response lists what they have `created`."},
    {"GET", "/v1/whoami", ACCESS_VIEW, api_whoami, .filters = true,
     .summary = "Read the caller's name and role",
     .details = "With a token, also `id`, `namespaces` and `expires`."},
    {"GET", "/v1/openapi.json", ACCESS_VIEW, api_openapi, .filters = true,
     .summary = "Read the description of the API in OpenAPI"},
    {"GET", "/v1/hosts", ACCESS_VIEW, api_list_hosts, .filters = true,
     .summary = "List hosts", .peer_query = PEER_QUERY_STATES, .query = api_page_query},
    {"POST", "/v1/hosts", ACCESS_ADMIN, post_host,
     .summary = "Create a host that has not connected yet", .body = enrol_host_body,
     .details = "The response contains its key and certificate."},
    {"GET", "/v1/hosts/{host}", ACCESS_VIEW, api_get_host, .filters = true,
     .summary = "Read a host", .peer_query = PEER_QUERY_STATES},
    {"GET", "/v1/hosts/{host}/pages/{page}", ACCESS_ADMIN, api_get_host_page,
     .summary = "Read a page of a host's agent",
     .details = "503 if the agent does not answer in time."},
    {"DELETE", "/v1/hosts/{host}", ACCESS_ADMIN, api_remove_host,
     .summary = "Forget a host and revoke its certificates",
     .details = "It may join again."},
    {"POST", "/v1/hosts/{host}/eject", ACCESS_ADMIN, api_eject_host,
     .summary = "Shut a host out permanently",
     .details = "Every agent refuses it. This also works for a host that was removed. "
                "`warning` says how the machine could join with a new key."},
    {"POST", "/v1/hosts/{host}/approve", ACCESS_ADMIN, api_approve_host,
     .summary = "Approve a pending host", .body = api_approve_body,
     .details = "Without `services`, it is granted the services of its token."},
    {"POST", "/v1/hosts/{host}/refuse", ACCESS_ADMIN, api_refuse_host,
     .summary = "Refuse a pending host"},
    {"POST", "/v1/hosts/{host}/rename", ACCESS_ADMIN, api_rename_host,
     .summary = "Rename a host", .body = api_rename_body},
    {"POST", "/v1/hosts/{host}/drain", ACCESS_ADMIN, api_drain_host,
     .summary = "Drain a host or one of its services", .body = api_drain_body,
     .query = api_drain_query,
     .details = "`warnings` names the services and routes that have no other instance. 503 if the agent does not confirm the command in time. With `announce`, the "
                "instances only become a last resort for 2 s, so that a drain on another host does "
                "not count on them."},
    {"POST", "/v1/hosts/{host}/undrain", ACCESS_ADMIN, api_undrain_host,
     .summary = "End a drain", .body = api_undrain_body},
    {"POST", "/v1/hosts/{host}/grant", ACCESS_ADMIN, api_grant_host,
     .summary = "Grant services or labels to a host", .body = api_grant_body,
     .details = "An item is `web`, `shop/api`, `shop/*`, `*` for every name that no other host "
                "offers, or a label such as `edge:istio=ingressgateway`. A host shows its labels "
                "in `labelGrants`, and the missing ones in `refusedLabels`."},
    {"POST", "/v1/hosts/{host}/revoke", ACCESS_ADMIN, api_revoke_host,
     .summary = "Revoke services or labels of a host", .body = api_grant_body},
    {"GET", "/v1/servers", ACCESS_VIEW, api_list_servers, .summary = "List the servers",
     .details = "The `state` is `up`, `stale` (no contact with etcd), `cut-off` (no contact with "
                "the writer), `unreachable` (it has a lease in etcd, but does not answer) or "
                "`down`."},
    {"POST", "/v1/servers/join", ACCESS_ANYONE, post_server, .issues_credentials = true,
     .summary = "Exchange a server's token for the key of the store", .body = enrol_server_body,
     .details = "With `check`, only the address of etcd is returned, and the token is not spent. "
                "With `link` too, all servers try the ports at that address."},
    {"DELETE", "/v1/servers/{server}", ACCESS_ADMIN, api_remove_server,
     .summary = "Remove a server from the mesh", .query = api_remove_server_query,
     .check_first = api_check_removal,
     .peer_query = PEER_QUERY_CONNECTED,
     .details = "409 if it has the only copy of the root's key, or if hosts or a join token in use "
                "may know no other. `warnings` says what stops working."},
    {"GET", "/v1/services", ACCESS_VIEW, api_list_services, .filters = true,
     .summary = "List services", .query = api_services_query},
    {"GET", "/v1/services/{ns}/{name}", ACCESS_VIEW, api_get_service, .filters = true,
     .summary = "Describe a service or a gateway",
     .details = "It has its `endpoints`, the `instances` that hosts register, and the `documents` "
                "that concern it. A policy's `reach` is `own` if it applies to this service alone, "
                "`shared`, or `part` if it applies to some instances."},
    {"PUT", "/v1/services/{ns}/{name}/callers/{caller}", ACCESS_EDIT, api_allow_caller, .filters = true,
     .summary = "Let a caller call a service", .place = API_ANY_SERVER, .query = api_caller_query,
     .body = api_allow_body, .details = "It [does what `weft allow` does](http-api.md#sites-and-callers)."},
    {"DELETE", "/v1/services/{ns}/{name}/callers/{caller}", ACCESS_EDIT, api_disallow_caller, .filters = true,
     .summary = "Remove a caller from the policies of a service", .place = API_ANY_SERVER,
     .query = api_caller_query},
    {"GET", "/v1/endpoints", ACCESS_VIEW, api_list_endpoints, .filters = true,
     .summary = "List endpoints", .query = api_page_query},
    {"GET", "/v1/certificates", ACCESS_VIEW, api_list_certificates,
     .summary = "List issued certificates", .query = api_page_query},
    {"GET", "/v1/authority", ACCESS_VIEW, api_get_authority,
     .summary = "Read the state of the certificate authority",
     .details = "It has `issuer`, `root`, `problems`, the `stage` of a rotation (`steady`, "
                "`trust`, `issue` or `return`), and the hosts for which it is `waiting`."},
    {"POST", "/v1/authority/rotate", ACCESS_ADMIN, api_rotate_authority,
     .summary = "Begin a rotation of the certificate authority", .body = api_rotate_body,
     .place = API_ANY_SERVER,
     .details = "`certificate`, `key`, `chain` and `roots` import a CA in PEM. `rootKey` is the key "
                "of the present root, for this request only."},
    {"POST", "/v1/authority/next", ACCESS_ADMIN, api_advance_authority,
     .summary = "Begin the next stage of a rotation", .body = api_advance_body,
     .place = API_ANY_SERVER,
     .details = "`force` does not wait for the remaining hosts."},
    {"POST", "/v1/authority/back", ACCESS_ADMIN, api_retreat_authority,
     .summary = "Return to the previous stage of a rotation",
     .place = API_ANY_SERVER},
    {"POST", "/v1/authority/request", ACCESS_ADMIN, api_request_authority,
     .summary = "Create a CSR for a new issuer",
     .place = API_ANY_SERVER,
     .details = "It is returned as `request`."},
    {"POST", "/v1/authority/online", ACCESS_ADMIN, api_share_root_key,
     .summary = "Give the root's key to all servers", .body = api_online_body,
     .place = API_ANY_SERVER,
     .details = "Without `key`, it is this server's file root.key."},
    {"POST", "/v1/authority/export", ACCESS_ADMIN, api_export_root_key,
     .summary = "Read the root's key", .place = API_ANY_SERVER,
     .details = "Only on the Unix socket. It is returned as `key`."},
    {"POST", "/v1/authority/offline", ACCESS_ADMIN, api_unshare_root_key,
     .summary = "Remove the root's key from the servers", .body = api_offline_body,
     .place = API_ANY_SERVER,
     .details = "`key` must be that key, which shows that the caller has a copy."},
    {"GET", "/v1/revocations", ACCESS_VIEW, api_get_revocations,
     .summary = "Read the certificate revocation list",
     .details = "It has the certificates of ejected and removed hosts and of revoked grants."},
    {"GET", "/v1/audit", ACCESS_VIEW, api_list_audit,
     .summary = "Read the audit log", .query = api_audit_query,
     .details = "The newest row comes first. The [filters](audit.md#search) take times in "
                "RFC 3339; with them, even an empty page can have `continue`."},
    {"GET", "/v1/audit/chain", ACCESS_VIEW, api_verify_audit,
     .summary = "Check the chain of the audit log",
     .details = "Returns `whole`, and either `rows`, `last` and its `hash`, or a `detail`."},
    {"POST", "/v1/audit/collect", ACCESS_ADMIN, api_collect_audit,
     .summary = "Add the rows that commands have left in this server's state folder",
     .place = API_ANY_SERVER},
    {"GET", "/v1/revisions", ACCESS_VIEW, api_list_revisions, .filters = true,
     .summary = "List the configuration history", .query = api_revisions_query,
     .details = "The newest comes first. Each has `revision`, `at`, `who`, `source`, `action`, "
                "`message`, the changed `documents`, and `confirmBy` if it awaits confirmation."},
    {"GET", "/v1/revisions/{revision}", ACCESS_VIEW, api_get_revision, .filters = true,
     .summary = "Read what a revision changed", .query = api_revision_query,
     .details = "`results` has the `diff` of each document."},
    {"POST", "/v1/revisions/{revision}/rollback", ACCESS_EDIT, api_rollback, .filters = true,
     .summary = "Restore the documents of a revision", .query = api_rollback_query, .has_findings = true,
     .details = "This makes a new revision. `namespace`, or `kind` and `name`, restore only a "
                "part. 409 if it would undo several revisions, and one of them took access away."},
    {"POST", "/v1/revisions/{revision}/revert", ACCESS_EDIT, api_revert, .filters = true,
     .summary = "Take back one revision, and keep the later ones", .query = api_revert_query,
     .has_findings = true,
     .details = "This makes a new revision. `namespace`, or `kind` and `name`, take back only a "
                "part. 409 if a later revision has changed one of the documents, or took away "
                "access that this could give."},
    {"POST", "/v1/revisions/{revision}/confirm", ACCESS_EDIT, api_confirm,
     .summary = "Keep a revision that awaits confirmation",
     .details = "An editor needs the namespace `*`."},
    {"POST", "/v1/agree", ACCESS_ADMIN, api_agree,
     .summary = "Give the hosts the older rules of a restored server", .query = api_agree_query,
     .details = "`held` says whether the server has held back its rules. `changes` and `openings` "
                "say what these do to the `newerHosts`."},
    {"GET", "/v1/analysis", ACCESS_VIEW, api_analysis, .filters = true,
     .summary = "List the findings of all documents", .query = api_analysis_query,
     .details = "They are in `errors` and `warnings`. 404 for a namespace without "
                "documents or workloads."},
    {"POST", "/v1/explain", ACCESS_VIEW, api_explain,
     .summary = "Predict how a call would be handled", .place = API_PREFERS_WRITER, .body = api_explain_body,
     .only_reads = true, .peer_query = PEER_QUERY_STATES,
     .details = "Returns `allowed`, the caller's `host` and `identity`, the `destinations` of the "
                "routes, and the `steps`. If a policy lacks the caller, `remedy` is the command "
                "that adds it."},
    {"GET", "/v1/status", ACCESS_VIEW, api_status,
     .summary = "Read the state of the server and its hosts", .peer_query = PEER_QUERY_STATES | PEER_QUERY_PROBLEMS,
     .details = "A host is `retired` if it has `removeAfter` and its agent was stopped, `shutDown` "
                "if its machine was shut down and other hosts run all its services, `awaited` "
                "if it has not connected since a recent start of the server, `unknown` if its "
                "server may be among the `silentServers`, and `syncUnknown` if its server is "
                "stale. `knowsOneServer` means that it cannot fail over. It is `restarting` "
                "for the first 90 s in which a health check fails while other instances serve. "
                "A host's `verdict` has "
                "`well`, the `condition` that `weft status` shows, and `reasons`: `away` (perhaps "
                "with `unknown`, `awaited` or `new`), `behind`, `refuses-revision`, "
                "`refused-services`, `refused-labels`, `problems` and `rival`."},
    {"POST", "/v1/storage/move", ACCESS_ADMIN, api_move_storage,
     .summary = "Move the state to etcd or back", .body = api_move_body, .place = API_ANY_SERVER,
     .peer_query = PEER_QUERY_CONNECTED,
     .details = "`to` is `etcd` or `sqlite`. `endpoints`, `prefix`, `ca`, `cert` and `key` name "
                "an etcd of your own."},
    {"POST", "/v1/backup", ACCESS_ADMIN, api_backup,
     .summary = "Make a backup of this server", .place = API_ANY_SERVER,
     .details = "It needs `remote_backup` in server.ini."},
    {"POST", "/v1/storage/rotate-key", ACCESS_ADMIN, api_rotate_storage_key,
     .summary = "Replace the key of the store", .place = API_ANY_SERVER},
    {"POST", "/v1/storage/upgrade", ACCESS_ADMIN, api_upgrade_storage,
     .summary = "Allow the newest format of rows",
     .details = "All live servers must be able to read it."},
    {"GET", "/v1/watch", ACCESS_VIEW, api_watch, .filters = true,
     .summary = "Stream changes of documents, hosts and endpoints", .query = api_watch_query},
    {"POST", "/v1/join", ACCESS_ANYONE, post_join, .issues_credentials = true,
     .summary = "Exchange a join token or a provider's token for a host certificate", .defers = true,
     .body = enrol_join_body, .details = "202 while the host awaits approval."},
    {"POST", "/v1/agent/recover", ACCESS_ANYONE, post_recover, .issues_credentials = true,
     .summary = "Replace an expired host certificate", .defers = true, .body = enrol_recover_body,
     .details = "With `offers`, it says instead which of these services the host may offer."},
    {"POST", "/v1/agent/certificates", ACCESS_AGENT, post_certificates, .issues_credentials = true,
     .summary = "Issue certificates to a host", .defers = true, .body = enrol_certificates_body},
    {"POST", "/v1/agent/membership", ACCESS_AGENT, post_membership,
     .summary = "Register a host again after a restore", .body = membership_body},
    {"POST", "/v1/agent/drain/preview", ACCESS_AGENT, api_drain_preview,
     .summary = "List the routes and callers that a drain concerns", .body = api_drain_preview_body,
     .only_reads = true},
    {"POST", "/v1/agent/drain/record", ACCESS_AGENT, api_drain_record,
     .summary = "Record a drain in the audit log", .body = api_drain_record_body,
     .details = "`action` is drain, undrain or shutdown."},
    {"POST", "/v1/agent/leave", ACCESS_AGENT, api_leave,
     .summary = "Remove the calling host", .query = api_leave_query, .body = api_leave_body,
     .details = "A dry run lists the `lastInstances`, the services that no other host serves, and "
                "the `refusingServices`, which the host calls and which will refuse it."},
    {"GET", "/v1/agent/stream", ACCESS_AGENT, get_stream,
     .summary = "Open an agent's session",
     .details = "It needs `Upgrade: weft-sync/1`."},
    {"GET", "/healthz", ACCESS_ANYONE, get_health,
     .summary = "Check that the server runs"},
    {"GET", "/readyz", ACCESS_ANYONE, get_readiness,
     .summary = "Check that the server can serve agents",
     .details = "503 if one of its certificates has expired, or it has lost contact with etcd."},
    {"GET", "/metrics", ACCESS_VIEW, get_metrics,
     .summary = "Read the metrics of the server"},
    {"GET", "/v1/namespaces/{ns}/{kind}/{name}", ACCESS_VIEW, api_get, .filters = true,
     .summary = "Read a document",
     .peer_query = PEER_QUERY_STATES | PEER_QUERY_GATEWAYS, .needs_peers = api_shows_gateways},
    {"PUT", "/v1/namespaces/{ns}/{kind}/{name}", ACCESS_EDIT, api_put, .filters = true,
     .summary = "Create or replace a document", .query = api_put_query, .has_findings = true, .takes_documents = true,
     .details = "It accepts `If-Match` and `If-None-Match: *`."},
    {"DELETE", "/v1/namespaces/{ns}/{kind}/{name}", ACCESS_EDIT, api_delete, .filters = true,
     .summary = "Delete a document", .query = api_put_query, .has_findings = true,
     .details = "For the kind `service`, an admin may also delete a registered service that no "
                "host offers."},
    {"GET", "/v1/{kind}", ACCESS_VIEW, api_list, .filters = true,
     .summary = "List the documents of a kind", .query = api_list_query,
     .peer_query = PEER_QUERY_STATES | PEER_QUERY_GATEWAYS, .needs_peers = api_shows_gateways,
     .details = "The kind may be `all`. Documents of the kind Service are at `/v1/svc`."},
    {"DELETE", "/v1/{kind}", ACCESS_EDIT, api_delete_selected, .filters = true,
     .summary = "Delete the documents that have certain labels", .query = api_delete_query,
     .has_findings = true},
    {0},
};
