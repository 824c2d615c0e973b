#include "cmd/server/auth/role.h"

#include <stdio.h>
#include <unistd.h>

#include "cmd/server/auth/local_user.h"
#include "mesh/base/text.h"
#include "mesh/schema/identity.h"
#include "pki/key.h"
#include "pki/token.h"
#include "store/records/ledger.h"
#include "store/records/operator_rows.h"
#include "store/store.h"

#define SUDO_USER_MAX 64

const char *role_name(enum role role)
{
    static const char *const names[] = {[ROLE_NONE] = "none",
                                        [ROLE_VIEW] = "view",
                                        [ROLE_EDIT] = "edit",
                                        [ROLE_ADMIN] = "admin",
                                        [ROLE_AGENT] = "agent"};

    return names[role];
}

const char *access_name(enum access access)
{
    static const char *const names[] = {[ACCESS_ADMIN] = "admin",
                                        [ACCESS_EDIT] = "edit",
                                        [ACCESS_VIEW] = "view",
                                        [ACCESS_AGENT] = "agent",
                                        [ACCESS_ANYONE] = "anyone"};

    return names[access];
}

enum role role_of_operator(struct str name)
{
    for (enum role role = ROLE_VIEW; role <= ROLE_ADMIN; role++) {
        if (str_eq(name, str_from(role_name(role))))
            return role;
    }
    return ROLE_NONE;
}

bool role_has_access(enum role role, enum access access)
{
    switch (access) {
    case ACCESS_ADMIN:
        return role == ROLE_ADMIN;
    case ACCESS_EDIT:
        return role == ROLE_ADMIN || role == ROLE_EDIT;
    case ACCESS_VIEW:
        return role == ROLE_ADMIN || role == ROLE_EDIT || role == ROLE_VIEW;
    case ACCESS_AGENT:
        return role == ROLE_AGENT;
    case ACCESS_ANYONE:
        return true;
    }
    return false;
}

static enum role local_role(const struct serve_request *r)
{
    return r->origin ? r->origin->local.role : local_user_role(r);
}

/* Empty if there is none. The socket ignores other tokens, which a proxy may pass on. */
static struct str token_of(const struct serve_request *r)
{
    struct str value, scheme;

    if (!r->head || !http_get(r->head, STR("authorization"), &value) ||
        !str_cut(&value, ' ', &scheme) || !str_eq_nocase(scheme, STR("bearer")))
        return STR_NONE;
    value = str_trim(value);
    return r->uid < 0 || str_starts(value, STR("weft")) ? value : STR_NONE;
}

bool role_has_token(const struct serve_request *r)
{
    return token_of(r).n > 0;
}

struct str role_secret_hash(const struct token *t, struct arena *a)
{
    uint8_t hash[HASH_BYTES];

    token_hash(t->secret, hash);
    return arena_hex(a, hash, sizeof(hash));
}

int role_find_credential(const struct server_state *s, const struct serve_request *r,
                         struct arena *a, struct operator_row *out, struct err *err)
{
    uint8_t shown[HASH_BYTES], stored[HASH_BYTES];
    struct operator_row row;
    struct token token;
    int rc;

    if (token_parse_of_operator(token_of(r), &token, err)) {
        err->code = ERR_DENIED;
        return -1;
    }
    token_hash(token.secret, shown);
    rc = operator_row_find(s->store, str_from(token.id), a, &row, err);
    key_wipe(&token, sizeof(token));
    if (rc && err->code != ERR_MISSING)
        return -1;
    if (rc || !hex_decode(row.secret, stored, HASH_BYTES) || !hash_eq(shown, stored))
        return err_set(err, ERR_DENIED,
                       "the server does not know this token; run weft login, or an administrator "
                       "can make a new one with weft operator create");
    *out = row;
    return 0;
}

struct str role_describe_token(const struct server_state *s, const struct serve_request *r,
                               struct arena *a)
{
    struct operator_row row;
    struct token token;
    struct err err;
    struct str id;

    if (token_parse_of_operator(token_of(r), &token, &err))
        return STR("not an operator's token");
    id = arena_str(a, str_from(token.id));
    key_wipe(&token, sizeof(token));
    if (operator_row_find(s->store, id, a, &row, &err))
        return arena_printf(a, "there is no credential %.*s", STR_ARG(id));
    return arena_printf(a, "wrong secret for %.*s", STR_ARG(operator_row_actor(&row, a)));
}

int role_check_lost_revocation(const struct server_state *s, int64_t created_ms, struct err *err)
{
    if (s->lost_revocation_ms && created_ms <= s->lost_revocation_ms)
        return err_set(err, ERR_DENIED,
                       "the server has lost revocations, so older tokens do not work until an "
                       "administrator has repeated those on the server and run weft agree");
    if (s->unverified_ms && created_ms <= s->unverified_ms)
        return err_set(err, ERR_IO,
                       "the server may have lost revocations, so older tokens do not work until "
                       "its hosts connect, or an administrator runs weft agree on the server");
    return 0;
}

int role_credential(const struct server_state *s, const struct serve_request *r, struct arena *a,
                    struct operator_row *out, struct err *err)
{
    if (role_find_credential(s, r, a, out, err))
        return -1;
    if (operator_row_is_valid(out, loop_wall_ms(s->loop)))
        return role_check_lost_revocation(s, out->created_ms, err);
    return err_set(err, ERR_DENIED,
                   "the credential %.*s of %.*s %s; %s",
                   STR_ARG(out->id), STR_ARG(out->name),
                   out->is_revoked ? "was revoked" : "has expired",
                   out->spent.n ? "run weft login"
                                : "an administrator can make a new one with weft operator create");
}

int role_limits(const struct server_state *s, const struct serve_request *r, enum access access,
                struct arena *a, struct api_caller *caller, struct err *err)
{
    struct operator_row row;

    if (!role_has_token(r) || (caller->role != ROLE_VIEW && caller->role != ROLE_EDIT))
        return 0;
    if (role_credential(s, r, a, &row, err))
        return -1;
    if (caller->role == ROLE_EDIT && row.namespaces.n == 0)
        return err_set(err, ERR_DENIED, "the credential has no namespaces");
    if (access == ACCESS_VIEW && row.viewed.n > 0)
        row.namespaces = row.viewed;
    if (!str_eq(row.namespaces, STR("*")))
        caller->namespaces = row.namespaces;
    caller->reads_own = row.reads_own;
    return 0;
}

static enum role token_role(const struct server_state *s, const struct serve_request *r)
{
    struct operator_row row;
    struct arena a;
    struct err err;
    enum role role;

    arena_init(&a);
    role = role_credential(s, r, &a, &row, &err) ? ROLE_NONE : role_of_operator(row.role);
    arena_done(&a);
    return role;
}

struct api_caller caller_of(const struct server_state *s, const struct serve_request *r)
{
    struct identity id;
    struct err err;

    if (role_has_token(r))
        return (struct api_caller){.role = token_role(s, r)};
    if (r->uid >= 0)
        return (struct api_caller){.role = local_role(r)};
    if (r->peer_uri.n == 0 || identity_parse(r->peer_uri, &id, &err) || id.kind != IDENTITY_HOST ||
        !str_eq(id.trust_domain, str_from(s->settings.trust_domain)))
        return (struct api_caller){.role = ROLE_NONE};
    return (struct api_caller){.role = ROLE_AGENT, .host_id = id.host};
}

/* The person behind sudo, as the command reports it. Only root and the server's own user are
 * believed; they could rewrite the log anyway. */
static struct str sudo_user(const struct serve_request *r)
{
    struct str name;

    if ((r->uid != 0 && r->uid != (int64_t)geteuid()) ||
        !http_get(r->head, STR("weft-sudo-user"), &name))
        return STR_NONE;
    for (size_t i = 0; i < name.n; i++) {
        if (name.p[i] < ' ' || name.p[i] > '~')
            return STR("?");
    }
    return str_sub(name, 0, SUDO_USER_MAX);
}

void role_of_local(const struct serve_request *r, struct local_caller *out)
{
    char name[ACCOUNT_NAME_MAX];
    struct str sudo;

    if (r->origin) {
        *out = r->origin->local;
        return;
    }
    out->role = local_role(r);
    local_user_name(r, name);
    sudo = sudo_user(r);
    (void)snprintf(out->actor, sizeof(out->actor), "uid %lld (%.100s) pid %lld%s%.*s",
                   (long long)r->uid, name, (long long)r->pid,
                   sudo.n ? ", sudo by " : "", STR_ARG(sudo));
}

void role_audit(const struct server_state *s, const struct serve_request *r, const char *action,
                struct arena *a, struct ledger_audit *out)
{
    char text[ADDR_TEXT_MAX];
    struct operator_row row;
    struct err err;

    *out = (struct ledger_audit){.now_ms = loop_wall_ms(s->loop), .action = str_from(action)};
    if (r->uid >= 0) {
        struct local_caller local;

        role_of_local(r, &local);
        out->actor = arena_str(a, str_from(local.actor));
        if (r->origin && r->origin->call)
            out->source = arena_printf(a, "local on %.*s", STR_ARG(r->origin->server));
        else if (store_is_shared(s->store))
            out->source = arena_printf(a, "local on %s", s->name);
        else
            out->source = STR("local");
    } else {
        out->actor = r->peer_uri.n ? arena_str(a, r->peer_uri) : STR("anonymous");
        out->source = arena_str(a, str_from(addr_format_ip(&r->peer, text)));
    }
    if (role_has_token(r) && role_find_credential(s, r, a, &row, &err) == 0) {
        out->actor = operator_row_actor(&row, a);
        out->job = row.job;
    }
}
