/* POST /v1/agree: end the hold of a server that is behind its hosts. */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/session/hold.h"
#include "store/records/ledger.h"
#include "store/records/revision.h"

const char *const api_agree_query[] = {"dryRun", NULL};

/* The response is written first, because the agreement deletes what it lists. */
void api_agree(struct api_call *c)
{
    const int64_t revision = revision_current(c->server->revisions);
    const bool is_dry_run = api_switch(c, "dryRun");
    struct json_writer *w = api_begin(c);
    struct ledger_audit audit;
    struct err err;

    json_int(w, "revision", revision);
    json_bool(w, "dryRun", is_dry_run);
    hold_write(c->server, w);
    role_audit(c->server, c->r, "agree", &c->arena, &audit);
    audit.object = arena_printf(&c->arena, "revision %lld", (long long)revision);
    if (!is_dry_run && hold_is_on(c->server) && hold_agree(c->server, &audit, &err)) {
        reply_err(c->r, &err);
        return;
    }
    api_end(c, 200);
}
