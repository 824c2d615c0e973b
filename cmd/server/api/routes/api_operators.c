/* /v1/operators and /v1/whoami: the credentials of people and CI jobs. */
#include "cmd/server/api/routes/api_operators.h"

#include <stdlib.h>

#include "cmd/server/auth/activity.h"
#include "cmd/server/auth/created.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/session/hold.h"
#include "mesh/base/limits.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/schema/identity.h"
#include "pki/ca.h"
#include "pki/key.h"
#include "pki/token.h"
#include "store/records/ledger.h"
#include "store/records/operator_rows.h"
#include "store/records/registry.h"

#define DAY_MS         (24ll * 3600 * 1000)
#define TTL_MS_DEFAULT (30 * DAY_MS)
#define TTL_MS_UNSET   INT64_MIN
/* Limit (Hosts): Lifetime of a credential. If exceeded: It is not created. */
#define TTL_MS_MAX (366 * DAY_MS)
/* Limit (Hosts): Size of an operator's name. If exceeded: It is refused. */
#define NAME_BYTES_MAX 64u
/* Limit (Hosts): Namespaces of a credential. If exceeded: It is not created. */
#define NAMESPACES_MAX 64u

struct new_operator {
    struct operator_row row;
    int64_t ttl_ms;
};

#define AT(member) offsetof(struct new_operator, member)
const struct request_member api_operator_body[] = {
    {"name", REQUEST_TEXT, AT(row.name), .is_required = true},
    {"role", REQUEST_TEXT, AT(row.role), .is_required = true},
    {"namespaces", REQUEST_LIST, .offset = AT(row.namespaces)},
    {"readOwn", REQUEST_BOOL, .offset = AT(row.reads_own)},
    {"ttl", REQUEST_DURATION, .offset = AT(ttl_ms)},
    {0},
};

static int check_name(struct str name, struct err *err)
{
    bool is_valid = name.n <= NAME_BYTES_MAX;
    uint8_t id[(TOKEN_ID_MAX - 1) / 2];

    for (size_t i = 0; is_valid && i < name.n; i++) {
        char c = name.p[i];

        is_valid =
            (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || (i > 0 && str_has(STR("._@-"), c));
    }
    if (!is_valid)
        return err_set(err, ERR_INVALID,
                       "a name has up to %u lower-case letters, digits and the characters ._@-, "
                       "and begins with a letter or a digit",
                       NAME_BYTES_MAX);
    if (hex_decode(name, id, sizeof(id)))
        return err_set(err, ERR_INVALID, "the name %.*s looks like an ID; choose another",
                       STR_ARG(name));
    return 0;
}

static int check_namespaces(const struct server_state *s, struct str list, struct err *err)
{
    struct str ns;

    if (list.n == 0)
        return err_set(err, ERR_INVALID,
                       "the role edit needs namespaces: name them, or write '*' for all documents");
    if (str_eq(list, STR("*")))
        return 0;
    for (size_t count = 1; str_next(&list, ',', &ns); count++) {
        if (!identity_label_ok(ns))
            return err_set(err, ERR_INVALID, "\"%.*s\" is not the name of a namespace",
                           STR_ARG(str_sub(ns, 0, 100)));
        if (namespace_list_check_team(ns, str_from(s->settings.root_namespace), err))
            return -1;
        if (count > NAMESPACES_MAX)
            return err_set(err, ERR_LIMIT, "more than %u namespaces", NAMESPACES_MAX);
    }
    return 0;
}

static int check_request(const struct server_state *s, const struct new_operator *o,
                         struct err *err)
{
    enum role role = role_of_operator(o->row.role);

    if (check_name(o->row.name, err))
        return -1;
    if (role == ROLE_NONE)
        return err_set(err, ERR_INVALID, "role must be view, edit or admin");
    if (o->ttl_ms < 1000 || o->ttl_ms > TTL_MS_MAX)
        return err_set(err, ERR_INVALID, "ttl must be between 1s and 366 days");
    if (role == ROLE_ADMIN && (o->row.namespaces.n || o->row.reads_own))
        return err_set(err, ERR_INVALID, "only the roles view and edit are limited by namespaces");
    if (o->row.reads_own && (o->row.namespaces.n == 0 || str_eq(o->row.namespaces, STR("*"))))
        return err_set(err, ERR_INVALID, "to limit reading, name the namespaces");
    return role == ROLE_EDIT || o->row.namespaces.n ? check_namespaces(s, o->row.namespaces, err)
                                                    : 0;
}

static int mint(const struct server_state *s, struct operator_row *row, struct arena *a,
                struct buf *text, struct err *err)
{
    struct str endpoints[TOKEN_ENDPOINTS_MAX];
    struct token token;
    size_t count = enrol_endpoints(s, endpoints);
    int rc;

    if (token_mint(ca_pin(s->ca), endpoints, count, &token, err))
        return -1;
    token.is_of_operator = true;
    row->id = arena_str(a, str_from(token.id));
    row->secret = role_secret_hash(&token, a);
    if (row->provider.n == 0)
        row->address = token_address(&token, a);
    rc = token_format(&token, text, err);
    key_wipe(&token, sizeof(token));
    return rc;
}

static void write_list(struct json_writer *w, const char *name, struct str list)
{
    struct str ns;

    json_array(w, name);
    while (list.n && str_next(&list, ',', &ns))
        json_str(w, NULL, ns);
    json_end(w);
}

static void write_members(struct json_writer *w, const struct operator_row *row)
{
    json_str(w, "name", row->name);
    json_str(w, "id", row->id);
    json_str(w, "role", row->role);
    write_list(w, "namespaces", row->namespaces);
    if (row->viewed.n > 0)
        write_list(w, "viewNamespaces", row->viewed);
    json_flag(w, "readOwn", row->reads_own);
    json_time(w, "expires", row->expires_ms);
    json_str_if(w, "provider", row->provider);
    json_str_if(w, "job", row->job);
}

static int store(struct server_state *s, const struct operator_row *row, struct ledger_audit *audit,
                 struct arena *a, struct err *err)
{
    audit->object = arena_printf(a, "%.*s (%.*s)", STR_ARG(row->name), STR_ARG(row->id));
    audit->message = arena_printf(a, "role %.*s%s%.*s%s%.*s%s; for %llds", STR_ARG(row->role),
                                  row->namespaces.n ? " in " : "", STR_ARG(row->namespaces),
                                  row->viewed.n ? ", view in " : "", STR_ARG(row->viewed),
                                  row->reads_own ? ", reads only these" : "",
                                  (long long)((row->expires_ms - row->created_ms) / 1000));
    return operator_row_add(s->store, row, audit, err);
}

int api_issue_operator(struct server_state *s, struct serve_request *r, struct operator_row *row,
                       struct ledger_audit *audit, struct arena *a, struct err *err)
{
    struct secret token, body;
    int rc;

    secret_init(&token, TOKEN_MAX);
    secret_init(&body, LIMIT_API_BODY_BYTES);
    rc = mint(s, row, a, &token.buf, err) || store(s, row, audit, a, err) ? -1 : 0;
    if (rc == 0) {
        struct json_writer w = json_writer(&body.buf);

        json_object(&w, NULL);
        write_members(&w, row);
        json_str(&w, "token", secret_str(&token));
        json_end(&w);
        reply_json(r, 201, &body.buf);
    }
    secret_done(&token);
    secret_done(&body);
    return rc;
}

/* Whoever has logged in must not keep access after leaving the company. */
int api_bound_by_login(struct api_call *c, int64_t now_ms, bool may_shorten, int64_t *ttl_ms,
                       struct operator_row *creator, struct err *err)
{
    *creator = (struct operator_row){0};
    if (role_has_token(c->r) && role_credential(c->server, c->r, &c->arena, creator, err))
        return -1;
    if (!creator->is_bounded || *ttl_ms <= creator->expires_ms - now_ms)
        return 0;
    if (!may_shorten)
        return err_set(err, ERR_DENIED,
                       "that would outlive your login, which ends in %llds; shorten ttl, or have "
                       "mayCreateCredentials set in the rule of the provider %.*s",
                       (long long)((creator->expires_ms - now_ms) / 1000),
                       STR_ARG(creator->provider));
    *ttl_ms = creator->expires_ms - now_ms;
    return 0;
}

static int create(struct api_call *c, struct err *err)
{
    struct new_operator o = {.ttl_ms = TTL_MS_UNSET};
    struct operator_row *row = &o.row, creator;
    struct ledger_audit audit;
    bool has_ttl;

    api_read_body(c, &o);
    has_ttl = o.ttl_ms != TTL_MS_UNSET;
    if (!has_ttl)
        o.ttl_ms = TTL_MS_DEFAULT;
    if (role_of_operator(row->role) == ROLE_VIEW && row->namespaces.n > 0) {
        if (!row->reads_own && node_get(c->body, STR("readOwn")))
            return err_set(err, ERR_INVALID,
                           "readOwn cannot be false, because the role view with "
                           "namespaces reads only these");
        row->reads_own = true;
    }
    if (check_request(c->server, &o, err))
        return -1;
    role_audit(c->server, c->r, "operator.create", &c->arena, &audit);
    row->creator = audit.actor;
    row->created_ms = audit.now_ms;
    if (api_bound_by_login(c, audit.now_ms, !has_ttl, &o.ttl_ms, &creator, err))
        return -1;
    row->expires_ms = audit.now_ms + o.ttl_ms;
    if (creator.is_bounded) {
        row->provider = creator.provider;
        row->rules = creator.rules;
        row->login = creator.login.n > 0 ? creator.login : creator.id;
        row->job = creator.job;
        row->is_bounded = true;
    }
    return api_issue_operator(c->server, c->r, row, &audit, &c->arena, err);
}

void api_create_operator(struct api_call *c)
{
    struct err err;

    if (create(c, &err))
        reply_err(c->r, &err);
}

static int by_name_and_age(const void *x, const void *y)
{
    const struct operator_row *a = x, *b = y;
    int order = str_cmp(a->name, b->name);

    return order ? order : (a->created_ms > b->created_ms) - (a->created_ms < b->created_ms);
}

static int find_uses(struct api_call *c, const struct operator_row *rows, size_t count,
                     struct operator_use **out, struct err *err)
{
    *out = ARENA_ARRAY(&c->arena, count + 1, struct operator_use);
    for (size_t i = 0; i < count; i++) {
        if (activity_last_use(c->server->activity, rows[i].id, &c->arena, &(*out)[i], err))
            return -1;
    }
    return 0;
}

void api_list_operators(struct api_call *c)
{
    int64_t now_ms = loop_wall_ms(c->server->loop);
    struct operator_row *rows;
    struct operator_use *uses;
    struct json_writer *w;
    struct err err;
    size_t count;
    int rc = operator_row_list(c->server->store, &c->arena, &rows, &count, &err);

    if (rc == 0)
        qsort(rows, count, sizeof(*rows), by_name_and_age);
    if (rc || find_uses(c, rows, count, &uses, &err)) {
        reply_err(c->r, &err);
        return;
    }
    w = api_begin_list(c);
    for (size_t i = 0; i < count; i++) {
        const char *state = operator_row_is_valid(&rows[i], now_ms) ? "valid" : "expired";

        json_object(w, NULL);
        write_members(w, &rows[i]);
        json_cstr(w, "state", rows[i].is_revoked ? "revoked" : state);
        json_time(w, "created", rows[i].created_ms);
        json_str(w, "creator", rows[i].creator);
        if (uses[i].at_ms) {
            json_time(w, "lastUsed", uses[i].at_ms);
            json_str(w, "lastUsedFrom", uses[i].source);
        }
        json_end(w);
    }
    api_end(c, 200);
}

/* ---- revoking ---- */

const char *const api_revoke_operator_query[] = {"withCreated", NULL};

static void write_created(struct json_writer *w, const struct created *list, bool is_revoked)
{
    json_object(w, "created");
    json_bool(w, "revoked", is_revoked);
    json_array(w, "credentials");
    for (size_t i = 0; i < list->credential_count; i++) {
        json_object(w, NULL);
        write_members(w, &list->credentials[i]);
        json_str(w, "creator", list->credentials[i].creator);
        json_end(w);
    }
    json_end(w);
    json_array(w, "tokens");
    for (size_t i = 0; i < list->token_count; i++) {
        json_object(w, NULL);
        json_str(w, "id", list->tokens[i].id);
        json_int(w, "usesLeft", list->tokens[i].uses_left);
        json_time(w, "expires", list->tokens[i].expires_ms);
        json_str(w, "creator", list->tokens[i].creator);
        json_end(w);
    }
    json_end(w);
    json_array(w, "hosts");
    for (size_t i = 0; i < list->host_count; i++) {
        json_object(w, NULL);
        json_str(w, "name", list->hosts[i]->name);
        json_str(w, "id", list->hosts[i]->id);
        json_str(w, "token", list->hosts[i]->token);
        json_end(w);
    }
    json_end(w);
    json_end(w);
}

/* The named credentials come first, so that they create nothing more if the rest fails. */
static int revoke_named(struct api_call *c, bool with_created, struct err *err)
{
    struct ledger_audit audit;
    struct created created;
    size_t count;

    role_audit(c->server, c->r, "operator.revoke", &c->arena, &audit);
    audit.object = c->params[0];
    if (operator_row_revoke(c->server->store, c->params[0], &audit, &count, err) ||
        ((count > 0 || with_created) && hold_note_revocation(c->server, err)))
        return -1;
    if (created_find(c->server, c->params[0], &c->arena, &created, err))
        return err_wrap(err, "it is revoked, but what it has created cannot be read");
    json_uint(api_begin(c), "revoked", count);
    write_created(&c->writer, &created, with_created);
    if (with_created && created_revoke(c->server, &created, &audit, &c->arena, err))
        return err_wrap(err, "it is revoked, but not all that it has created; repeat the request");
    return 0;
}

void api_revoke_operator(struct api_call *c)
{
    struct err err;

    if (revoke_named(c, api_switch(c, "withCreated"), &err))
        reply_err(c->r, &err);
    else
        api_end(c, 200);
}

void api_whoami(struct api_call *c)
{
    struct json_writer *w = api_begin(c);
    struct ledger_audit audit;
    struct operator_row row;
    struct err local;

    if (role_credential(c->server, c->r, &c->arena, &row, &local) == 0) {
        write_members(w, &row);
    } else {
        role_audit(c->server, c->r, "", &c->arena, &audit);
        json_str(w, "name", audit.actor);
        json_cstr(w, "role", role_name(c->caller.role));
    }
    api_end(c, 200);
}
