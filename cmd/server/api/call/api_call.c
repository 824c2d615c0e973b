#include "cmd/server/api/call/api_call.h"

#include <assert.h>
#include <string.h>

#include "cmd/server/auth/audit.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/state/deferred_reply.h"
#include "mesh/base/limits.h"
#include "mesh/document/derivation.h"
#include "store/records/revision.h"
#include "store/store.h"

#define SECRETS_NAMED 20u /* documents in one audit row */

bool api_only_reads(const struct api_route *route)
{
    return route->only_reads || strcmp(route->method, "GET") == 0;
}

void api_refuse_reading(struct api_call *c)
{
    audit_refusal(c->server, c->r, STR("beyond its namespaces"), STR_NONE);
    reply_problem(
        c->r, 403, http_reason(403),
        arena_printf(&c->arena,
                     "this concerns other namespaces, and the credential is limited to %.*s",
                     STR_ARG(c->caller.namespaces))
            .p);
}

struct serve_request *api_defer(struct api_call *c)
{
    store_defer_begin(c->server->store);
    c->r = deferred_reply(c->server, c->r);
    return c->r;
}

void api_note_secret(struct api_call *c, const struct node *document)
{
    struct str name = read_access_name(document, &c->arena);

    if (c->secret_count++ < SECRETS_NAMED)
        c->secrets = arena_printf(&c->arena, "%.*s%s%.*s", STR_ARG(c->secrets),
                                  c->secrets.n ? ", " : "", STR_ARG(name));
}

void api_audit_secrets(struct api_call *c)
{
    if (c->secret_count > SECRETS_NAMED)
        c->secrets = arena_printf(&c->arena, "%zu documents, among them %.*s", c->secret_count,
                                  STR_ARG(c->secrets));
    if (c->secret_count)
        audit_secret_read(c->server, c->r, c->secrets);
}

struct json_writer *api_begin(struct api_call *c)
{
    buf_init(&c->out, LIMIT_APPLY_BYTES);
    c->writer = json_writer(&c->out);
    json_object(&c->writer, NULL);
    return &c->writer;
}

struct json_writer *api_begin_list(struct api_call *c)
{
    struct json_writer *w = api_begin(c);

    json_cstr(w, "kind", "List");
    json_int(w, "revision", revision_current(c->server->revisions));
    json_array(w, "items");
    return w;
}

void api_end(struct api_call *c, unsigned status)
{
    for (unsigned open = c->writer.depth; open > 0; open--)
        json_end(&c->writer);
    reply_json(c->r, status, &c->out);
}

void api_name_origins(struct api_call *c)
{
    const struct derivation *d = publish_derivation(c->server->publish);
    struct str text;

    if (c->out.failed || derivation_documents(d).count == 0)
        return;
    text = arena_str(&c->arena, derivation_reword(d, buf_str(&c->out), &c->arena));
    buf_clear(&c->out);
    buf_add(&c->out, text);
}

void api_read_body(struct api_call *c, void *out)
{
    struct request_reader reader = {.arena = &c->arena, .only_reads = c->route->only_reads};
    struct err err;
    const int rc = request_check_object(&reader, c->body, c->route->body, out, &err);

    assert(rc == 0); /* the dispatcher has made the same check */
}

bool api_switch(struct api_call *c, const char *name)
{
    struct str value;

    return reply_query(c->r, str_from(name), &c->arena, &value) &&
           !str_has_word(STR("false 0"), value);
}
