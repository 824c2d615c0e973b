/* GET /v1/status: the server and its hosts, as `weft status` shows them. */
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/api/problems/server_problems.h"
#include "cmd/server/api/routes/api_servers.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/module.h"
#include "cmd/server/storage/storage.h"
#include "cmd/server/upkeep/daily_backup.h"
#include "mesh/base/version.h"
#include "mesh/catalog/catalog.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "mesh/schema/level.h"
#include "pki/creds.h"
#include "store/records/revision.h"
#include "store/store.h"

static void write_problems(const struct api_call *c, struct json_writer *w)
{
    struct problems p = {0};

    server_problems(c->api, peer_query_hosts(c->peer_query), &p);
    api_note_open_services(c->server, &p);
    api_note_unrouted(c->server, &p);
    api_servers_problems(c->api, c->peer_query, &p);
    peer_query_add_problems(c->peer_query, &p);
    json_strs(w, "problems", p.problems.items, p.problems.count);
    json_strs(w, "problemCodes", p.problems.codes, p.problems.count);
    json_strs(w, "notes", p.notes.items, p.notes.count);
    problems_done(&p);
}

static struct json_writer *begin_status(struct api_call *c)
{
    const struct server_state *s = c->server;
    struct json_writer *w = api_begin(c);

    json_cstr(w, "server", s->name);
    json_cstr(w, "version", WEFT_VERSION);
    json_cstr(w, "commit", version_commit);
    json_int(w, "revision", revision_current(s->revisions));
    json_cstr(w, "epoch", store_epoch(s->store));
    json_object(w, "storage");
    storage_write_status(c->api->storage, w);
    json_end(w);
    json_cstr(w, "trustDomain", s->settings.trust_domain);
    json_cstr(w, "rootNamespace", s->settings.root_namespace);
    json_uint(w, "services", publish_catalog(s->publish)->service_count);
    json_uint(w, "objects", revision_head(s->revisions)->objects.count);
    json_uint(w, "connected",
              sessions_count(s) + s->agentless.count + peer_query_host_count(c->peer_query));
    json_time(w, "certificateNotAfter", creds_not_after_ms(s->creds));
    daily_backup_write_status(c->api->daily_backup, w);
    if (store_is_shared(s->store)) {
        json_array(w, "servers");
        api_write_servers(c, w);
        json_end(w);
    }
    json_array(w, "hosts");
    return w;
}

static void end_status(const struct api_call *c, const struct host_totals *totals,
                       struct json_writer *w)
{
    json_uint(w, "hostCount", totals->hosts);
    json_uint(w, "hostsAway", totals->away);
    write_problems(c, w);
    json_cstr(w, "compatibilityLevel", LEVEL_NAME);
    SERVER_MODULES_CALL(status, c->server, w);
}

void api_status(struct api_call *c)
{
    api_answer_hosts(c, begin_status, end_status);
}
