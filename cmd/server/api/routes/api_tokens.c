/* /v1/tokens: join tokens. */
#include "cmd/server/api/call/api_page.h"
#include "cmd/server/api/routes/api_operators.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/session/hold.h"
#include "mesh/base/secret.h"
#include "pki/key.h"
#include "store/records/ledger.h"
#include "store/records/operator_rows.h"
#include "store/records/registry.h"

#define TTL_MS_DEFAULT 3600000

const struct request_member api_token_body[] = {
    {"uses", REQUEST_COUNT, offsetof(struct enrol_token, uses), .max = 1000000},
    {"ttl", REQUEST_DURATION, .offset = offsetof(struct enrol_token, ttl_ms)},
    {"services", REQUEST_LIST, .offset = offsetof(struct enrol_token, services)},
    {"labels", REQUEST_LIST, offsetof(struct enrol_token, labels),
     .if_empty = "the token grants no label"},
    {"from", REQUEST_LIST, .offset = offsetof(struct enrol_token, from)},
    {"removeAfter", REQUEST_DURATION, .offset = offsetof(struct enrol_token, remove_after_ms)},
    {"approval", REQUEST_BOOL, .offset = offsetof(struct enrol_token, needs_approval)},
    {"server", REQUEST_BOOL, .offset = offsetof(struct enrol_token, is_for_server)},
    {0},
};

static int create_token(struct api_call *c, struct enrol_token *want,
                        const struct ledger_audit *audit, struct buf *join, struct buf *id,
                        struct err *err)
{
    struct operator_row creator;

    api_read_body(c, want);
    if (api_bound_by_login(c, audit->now_ms, want->ttl_ms == TTL_MS_DEFAULT, &want->ttl_ms,
                           &creator, err))
        return -1;
    return enrol_token_create(c->server, want, audit, join, id, err);
}

void api_create_token(struct api_call *c)
{
    struct enrol_token want = {.uses = 1, .ttl_ms = TTL_MS_DEFAULT};
    struct ledger_audit audit;
    struct secret join;
    struct buf id;
    struct err err;

    secret_init(&join, 4096);
    buf_init(&id, 64);
    role_audit(c->server, api_defer(c), "token.create", &c->arena, &audit);
    if (create_token(c, &want, &audit, &join.buf, &id, &err)) {
        reply_err(c->r, &err);
    } else {
        struct json_writer *w = api_begin(c);

        json_str(w, "id", buf_str(&id));
        json_str(w, "token", secret_str(&join));
        json_int(w, "uses", want.uses);
        json_time(w, "expires", audit.now_ms + want.ttl_ms);
        api_end(c, 201);
    }
    key_wipe(c->out.p, c->out.cap);
    secret_done(&join);
    buf_done(&id);
}

static void write_token(struct api_call *c, struct json_writer *w, const struct ledger_token *t,
                        int64_t now_ms)
{
    const char *state = t->revoked                ? "revoked"
                        : t->expires_ms <= now_ms ? "expired"
                        : t->uses_left == 0       ? "used"
                                                  : "valid";

    json_object(w, NULL);
    json_str(w, "id", t->id);
    json_cstr(w, "state", state);
    json_int(w, "uses", t->uses_max);
    json_int(w, "usesLeft", t->uses_left);
    json_time(w, "expires", t->expires_ms);
    json_str(w, "creator", t->creator);
    json_array(w, "services");
    for (size_t i = 0; i < t->grant_count; i++)
        json_str(w, NULL, model_service_key(&c->arena, t->grants[i].ns, t->grants[i].service));
    json_end(w);
    json_bool(w, "unrestricted", t->unrestricted);
    json_bool(w, "approval", t->pending);
    json_cstr(w, "admits", t->is_for_server ? "server" : "hosts");
    json_strs(w, "from", t->sources, t->source_count);
    json_int(w, "removeAfterSeconds", t->remove_after_ms / 1000);
    json_end(w);
}

void api_list_tokens(struct api_call *c)
{
    struct ledger_token *list;
    struct json_writer *w;
    struct api_page page;
    struct str *ids;
    size_t count;
    struct err err;

    if (!api_page_read(c, SIZE_MAX, &page))
        return;
    if (ledger_token_list(c->server->store, &c->arena, &list, &count, &err)) {
        reply_err(c->r, &err);
        return;
    }
    ids = ARENA_ARRAY(&c->arena, count + 1, struct str);
    for (size_t i = 0; i < count; i++)
        ids[i] = list[i].id; /* the store has sorted them */
    list += api_page_cut(c, &page, ids, &count);
    w = api_page_begin(c, &page);
    for (size_t i = 0; i < count; i++)
        write_token(c, w, &list[i], loop_wall_ms(c->server->loop));
    api_end(c, 200);
}

void api_revoke_token(struct api_call *c)
{
    struct ledger_audit audit;
    struct err err;

    role_audit(c->server, c->r, "token.revoke", &c->arena, &audit);
    audit.object = c->params[0];
    if (ledger_token_revoke(c->server->store, c->params[0], &audit, &err) ||
        hold_note_revocation(c->server, &err)) {
        reply_err(c->r, &err);
        return;
    }
    json_bool(api_begin(c), "revoked", true);
    api_end(c, 200);
}
