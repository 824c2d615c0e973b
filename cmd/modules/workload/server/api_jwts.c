/* Signs JWTs for services, and publishes the keys that verify them as a JSON Web Key Set. */
#include "cmd/modules/workload/common/service_jwt.h"
#include "cmd/modules/workload/server/jwt_signer.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/state/module.h"
#include "mesh/base/mem.h"
#include "mesh/document/settings.h"
#include "mesh/schema/identity.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/store.h"

/* ---- issuing ---- */

/* An item with a wrong value gets a `problem`, and the others still get their tokens. */
static const struct request_member item_members[] = {
    {"namespace", REQUEST_TEXT, .may_be_empty = true},
    {"service", REQUEST_TEXT, .may_be_empty = true},
    {"account", REQUEST_TEXT, .may_be_empty = true},
    {"audience", REQUEST_TEXT, .may_be_empty = true},
    {0},
};

static const struct request_member api_jwts_body[] = {
    {"requests", REQUEST_ARRAY, .is_required = true, .items = item_members},
    {0},
};

/* Fill in the claims that one item asks for, if the host may have them. */
static int read_claims(struct api_call *c, const struct registry_host *h, const struct node *item,
                       struct service_jwt *out, struct err *err)
{
    const struct server_state *s = c->server;
    const struct str service = node_text(item, "service");
    struct buf uri;

    *out = (struct service_jwt){.issuer = str_from(s->settings.service_jwt_issuer),
                                .audience = node_text(item, "audience"),
                                .ns = node_text(item, "namespace"),
                                .account = node_text(item, "account"),
                                .host = h->name,
                                .issued_ms = loop_wall_ms(s->loop)};
    if (!identity_label_ok(out->ns) || !identity_label_ok(service) ||
        !identity_label_ok(out->account))
        return err_set(err, ERR_INVALID, "namespace, service and account must be DNS labels");
    if (service_jwt_check_audience(out->audience, err) ||
        registry_may(s->registry, h->id, out->ns, service, out->account, err))
        return -1;
    out->expires_ms = out->issued_ms + MIN(SERVICE_JWT_LIFETIME_MS, s->settings.leaf_ns / 1000000);
    buf_init(&uri, SERVICE_JWT_TEXT_MAX);
    identity_service(&uri, str_from(s->settings.trust_domain), out->ns, out->account);
    out->subject = arena_str(&c->arena, buf_str(&uri));
    buf_done(&uri);
    return 0;
}

/* Write a token, or why there is none. */
static void answer_item(struct api_call *c, const struct registry_host *h, const struct node *item,
                        struct json_writer *w)
{
    struct service_jwt claims;
    struct buf token;
    struct err err;

    buf_init(&token, JWT_BYTES_MAX);
    json_object(w, NULL);
    if (read_claims(c, h, item, &claims, &err) ||
        jwt_signer_sign(jwt_signer_of(c->server), &claims, &token, &err)) {
        json_cstr(w, "problem", err.text);
        json_flag(w, "refused", err.code == ERR_DENIED);
    } else {
        json_str(w, "token", buf_str(&token));
    }
    json_end(w);
    buf_done(&token);
}

/* A server without etcd signs nothing, because it may not know of an ejection. */
static int read_requests(struct api_call *c, const struct registry_host *h,
                         const struct node **list, struct err *err)
{
    if (store_is_stale(c->server->store))
        return err_set(err, ERR_IO, "the server %s has lost contact with etcd: see weft status",
                       c->server->name);
    if (enrol_check_member(c->server, h, err))
        return -1;
    api_read_body(c, list);
    if ((*list)->count == 0 || (*list)->count > SERVICE_JWT_REQUESTS_MAX)
        return err_set(err, ERR_INVALID, "requests must be a list of 1 to %u",
                       SERVICE_JWT_REQUESTS_MAX);
    return jwt_signer_check(jwt_signer_of(c->server), err);
}

static void api_issue_jwts(struct api_call *c)
{
    const struct registry_host *h = registry_host(c->server->registry, c->caller.host_id);
    const struct node *list = NULL;
    struct json_writer *w;
    struct err err;

    if (read_requests(c, h, &list, &err) || !h || !list) {
        reply_err(c->r, &err);
        return;
    }
    if (enrol_signs_too_often(c->server, c->r, h->id, (unsigned)list->count))
        return;
    w = api_begin(c);
    json_array(w, "jwts");
    for (const struct node *item = list->first; item; item = item->next)
        answer_item(c, h, item, w);
    api_end(c, 200);
}

/* ---- the keys ---- */

static void api_get_jwks(struct api_call *c)
{
    jwt_keys_write_public(jwt_signer_keys(jwt_signer_of(c->server)), loop_wall_ms(c->server->loop),
                          api_begin(c));
    api_end(c, 200);
}

static int check_issuer(const struct api_call *c, struct err *err)
{
    return c->server->settings.service_jwt_issuer ? 0
                                                  : jwt_signer_check(jwt_signer_of(c->server), err);
}

static void api_get_jwt_keys(struct api_call *c)
{
    const struct jwt_keys *keys = jwt_signer_keys(jwt_signer_of(c->server));
    const int64_t now_ms = loop_wall_ms(c->server->loop);
    struct json_writer *w = api_begin(c);

    json_str_if(w, "issuer", str_from(c->server->settings.service_jwt_issuer));
    json_array(w, "items");
    for (const struct jwt_key *k = keys->items; k < keys->items + keys->count; k++) {
        if (now_ms >= jwt_key_until_ms(k))
            continue;
        json_object(w, NULL);
        json_str(w, "id", k->id);
        json_cstr(w, "state", jwt_key_state_name(k->state));
        json_time(w, "since", k->since_ms);
        if (k->state == JWT_KEY_FORMER)
            json_time(w, "until", jwt_key_until_ms(k));
        json_end(w);
    }
    json_end(w);
    json_object(w, "jwks");
    jwt_keys_write_public(keys, now_ms, w);
    api_end(c, 200);
}

/* A change that is under way. */
struct pending {
    struct api_call c;
    struct jwt_change *change;
};

static void pending_free(struct pending *p)
{
    jwt_change_cancel(p->change);
    buf_done(&p->c.out);
    mem_free(p);
}

static void on_gone(struct serve_request *r)
{
    pending_free(r->user);
}

static void on_stored(void *arg, const struct err *err)
{
    struct pending *p = arg;

    p->change = NULL;
    p->c.r->on_gone = NULL;
    if (err)
        reply_err(p->c.r, err);
    else
        api_get_jwt_keys(&p->c);
    pending_free(p);
}

static void change_keys(struct api_call *c, const char *action, jwt_keys_change_fn *change)
{
    struct pending *p = MEM_NEW(struct pending);
    struct ledger_audit audit;
    struct err err;

    p->c = (struct api_call){.api = c->api, .server = c->server, .r = c->r};
    role_audit(c->server, c->r, action, &c->arena, &audit);
    if (check_issuer(c, &err) == 0)
        p->change = jwt_signer_change(jwt_signer_of(c->server), change, &audit, on_stored, p, &err);
    if (!p->change) {
        reply_err(c->r, &err);
        pending_free(p);
        return;
    }
    c->r->user = p;
    c->r->on_gone = on_gone;
}

static void api_add_jwt_key(struct api_call *c)
{
    change_keys(c, "jwks.new-key", jwt_keys_add);
}

static void api_use_jwt_key(struct api_call *c)
{
    change_keys(c, "jwks.use-new-key", jwt_keys_use_next);
}

static void api_drop_jwt_keys(struct api_call *c)
{
    change_keys(c, "jwks.drop-other-keys", jwt_keys_drop_others);
}

/* ---- the module ---- */

extern const struct server_module workload_server;

struct jwt_signer *jwt_signer_of(const struct server_state *s)
{
    return server_module_state(s, &workload_server);
}

static void check_settings(struct settings_section *all, struct str file, struct findings *f)
{
    for (const struct settings_section *x = all; x; x = x->next) {
        const struct server_settings *s = x->values;
        struct err err;

        if (x->type == server_ini()->types && s->service_jwt_issuer &&
            service_jwt_check_issuer(str_from(s->service_jwt_issuer), &err))
            (void)settings_report(f, file, x, "service_jwt_issuer", FIND_VALUE, "%s", err.text);
    }
}

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/jwks", ACCESS_ANYONE, api_get_jwks,
     .summary = "Read the public keys for the JWTs of services"},
    {"GET", "/v1/authority/jwks", ACCESS_VIEW, api_get_jwt_keys,
     .summary = "Read the state of the keys for JWTs",
     .details = "It has the `issuer`, the public keys as `jwks`, and `items` with each key's `id` "
                "and `state` (`signing`, `next` or `former`)."},
    {"POST", "/v1/authority/jwks/new-key", ACCESS_ADMIN, api_add_jwt_key,
     .summary = "Make the next key for JWTs", .place = API_ANY_SERVER},
    {"POST", "/v1/authority/jwks/use-new-key", ACCESS_ADMIN, api_use_jwt_key,
     .summary = "Sign JWTs with the next key", .place = API_ANY_SERVER},
    {"POST", "/v1/authority/jwks/drop-other-keys", ACCESS_ADMIN, api_drop_jwt_keys,
     .summary = "List only the key that signs JWTs", .place = API_ANY_SERVER},
    {"POST", "/v1/agent/jwts", ACCESS_AGENT, api_issue_jwts,
     .summary = "Issue JWTs to the services of a host", .body = api_jwts_body,
     .place = API_ANY_SERVER, .issues_credentials = true,
     .details = "Each request has `namespace`, `service`, `account` and `audience`. Its item in "
                "`jwts` has a `token` or a `problem`, with `refused` if the host lacks the grant."},
    {0},
};
/* clang-format on */

const struct server_module workload_server = {
    .open = jwt_signer_new,
    .close = jwt_signer_free,
    .check_settings = check_settings,
    .key_row = &jwt_keys_row,
    .carry_over = jwt_keys_carry_over,
    .routes = routes,
};
