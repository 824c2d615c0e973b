#include "cmd/host/member_call.h"

#include "cmd/host/join.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/schema/identity.h"
#include "pki/creds.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/tls.h"

#define CALL_MS 30000

static bool is_learned(const struct learned_servers *l, const char *address)
{
    for (size_t i = 0; i < l->count; i++) {
        if (strcmp(l->addresses[i], address) == 0)
            return true;
    }
    return false;
}

int member_call(struct member_caller *c, const char *path, struct str body, struct arena *a,
                struct node **out, struct err *err)
{
    const struct tls_options options = {.peer = TLS_PEER_REQUIRED, .max_version = 13};
    struct creds *creds = creds_new(c->chain, c->key, c->roots, err);
    struct fetch_request r = {.tls = creds ? tls_client_context(creds, &options, err) : NULL,
                              .method = STR("POST"),
                              .path = str_from(path),
                              .host = STR("weft-server"),
                              .body = body,
                              .content_type = STR("application/json"),
                              .answer_max = LIMIT_APPLY_BYTES,
                              .timeout_ms = CALL_MS};
    struct buf answer, server;
    int rc = -1;

    buf_init(&answer, LIMIT_APPLY_BYTES);
    buf_init(&server, ERR_TEXT_MAX);
    identity_server(&server, str_from(c->member->trust_domain));
    r.expect_uris = buf_str(&server);
    for (size_t i = 0; r.tls && rc && i < c->learned.count + c->member->server_count; i++) {
        r.server.name = i < c->learned.count ? c->learned.addresses[i]
                                             : c->member->servers[i - c->learned.count];
        if (i >= c->learned.count && is_learned(&c->learned, r.server.name))
            continue;
        buf_clear(&answer);
        if (fetch_wait(&r, &c->status, &answer, err) == 0)
            rc = 0;
        else
            (void)err_wrap(err, "server %s", r.server.name);
    }
    if (rc)
        c->status = 0;
    else if (c->status == 200)
        rc = json_read(arena_str(a, buf_str(&answer)), a, out, err);
    else
        rc = join_refused(c->status, buf_str(&answer), a, err);
    buf_done(&server);
    buf_done(&answer);
    tls_context_unref(r.tls);
    creds_unref(creds);
    return rc;
}
