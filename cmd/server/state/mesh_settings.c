#include "cmd/server/state/mesh_settings.h"

#include <string.h>

#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/schema/level.h"
#include "store/records/ledger.h"
#include "store/records/revision.h"
#include "store/records/row.h"

#define TOKEN_BYTES 32u
#define TOKEN_TEXT  256u /* of the file, with blanks around it */
#define TOKEN       "metrics_token"
#define SERIAL      "settings_serial"
#define ROW_BYTES   (256u << 10)
#define SECOND_NS   1000000000ll

enum shared_type { SHARED_TEXT, SHARED_COUNT, SHARED_DURATION };

struct shared {
    const char *key; /* in server.ini and in the row */
    size_t offset;
    enum shared_type type;
    bool is_fixed; /* for the life of the mesh */
};

#define AT(member) .offset = offsetof(struct server_settings, member)
static const struct shared shared[] = {
    {"trust_domain", AT(trust_domain), .type = SHARED_TEXT, .is_fixed = true},
    {"domain", AT(domain), .type = SHARED_TEXT, .is_fixed = true},
    {"root_namespace", AT(root_namespace), .type = SHARED_TEXT},
    {"common_services", AT(common_services), .type = SHARED_TEXT},
    {"keep_revisions", AT(keep_revisions), .type = SHARED_COUNT},
    {"keep_audit_rows", AT(keep_audit_rows), .type = SHARED_COUNT},
    {"leaf_lifetime", AT(leaf_ns), .type = SHARED_DURATION},
    {"service_jwt_issuer", AT(service_jwt_issuer), .type = SHARED_TEXT},
    {"withdraw_after", AT(withdraw_ns), .type = SHARED_DURATION},
    {"remove_after", AT(remove_ns), .type = SHARED_DURATION},
    {"forget_after", AT(forget_ns), .type = SHARED_DURATION},
};
#undef AT

/* ---- values ---- */

/* As the row has it: a duration in nanoseconds. */
static struct str value_of(const struct shared *k, const struct server_settings *s, struct arena *a)
{
    const void *at = (const char *)s + k->offset;

    switch (k->type) {
    case SHARED_TEXT:
        return str_from(*(const char *const *)at);
    case SHARED_COUNT:
        return arena_printf(a, "%u", *(const uint32_t *)at);
    case SHARED_DURATION:
        break;
    }
    return arena_printf(a, "%lld", (long long)*(const int64_t *)at);
}

static void take_value(const struct shared *k, const struct node *row, struct server_settings *s,
                       struct arena *a)
{
    void *at = (char *)s + k->offset;

    switch (k->type) {
    case SHARED_TEXT:
        *(const char **)at =
            node_text(row, k->key).n ? arena_str(a, node_text(row, k->key)).p : NULL;
        break;
    case SHARED_COUNT:
        *(uint32_t *)at = (uint32_t)row_number(row, k->key);
        break;
    case SHARED_DURATION:
        *(int64_t *)at = row_number(row, k->key);
        break;
    }
}

/* Replace the shared settings by those of the row. What a row of an earlier release lacks has its
 * default. */
static void take_values(const struct node *row, struct server_settings *s, struct arena *a)
{
    for (size_t i = 0; i < COUNT(shared); i++)
        take_value(&shared[i], row, s, a);
    s->serial = (uint32_t)row_number(row, SERIAL);
}

/* As server.ini would have it. */
static struct str shown(const struct shared *k, struct str value, struct arena *a)
{
    static const struct {
        int64_t ns;
        const char *name;
    } units[] = {{SERVER_HOUR_NS, "h"}, {60 * SECOND_NS, "m"}, {SECOND_NS, "s"}, {1000000, "ms"}};
    int64_t ns;

    if (k->type != SHARED_DURATION || !str_int(value, 0, INT64_MAX, &ns))
        return value;
    for (size_t i = 0; i < COUNT(units); i++) {
        if (ns % units[i].ns == 0)
            return arena_printf(a, "%lld%s", (long long)(ns / units[i].ns), units[i].name);
    }
    return arena_printf(a, "%lldns", (long long)ns);
}

/* ---- the row ---- */

/* `former` is as for level_write_row. */
static struct str encode(const struct server_settings *s, const struct node *former,
                         struct str token, struct arena *a)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_uint(w, SERIAL, s->serial);
    for (size_t i = 0; i < COUNT(shared); i++)
        json_str(w, shared[i].key, value_of(&shared[i], s, a));
    level_write_row(w, former);
    json_str(w, TOKEN, token);
    return row_end(&row, a);
}

/* *row is NULL if there is none. */
static int read_row(struct store *s, struct arena *a, struct store_kv *kv, struct node **row,
                    struct err *err)
{
    *row = NULL;
    if (store_get(s, STR(MESH_SETTINGS_ROW), a, kv, err))
        return -1;
    return kv->mod_seq ? row_parse(kv->value, "the row of the settings", a, row, err) : 0;
}

static struct node *need_row(struct store *s, struct arena *a, struct err *err)
{
    struct store_kv kv;
    struct node *row;

    if (read_row(s, a, &kv, &row, err))
        return NULL;
    if (!row)
        (void)err_set(err, ERR_MISSING, "the database lacks the settings of the mesh");
    return row;
}

static int write_row(struct store *s, struct str text, const struct ledger_audit *audit,
                     struct err *err)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    store_txn_put(&t, STR(MESH_SETTINGS_ROW), text);
    rc = audit && ledger_audit_add(s, &t, audit, err)
             ? -1
             : row_commit(s, &t, "the audit log was changed in the meantime", err);
    store_txn_done(&t);
    return rc;
}

static int compare(const struct node *row, const struct server_settings *s, bool only_fixed,
                   struct arena *a, struct err *err)
{
    struct server_settings mesh = {0};

    take_values(row, &mesh, a);
    for (size_t i = 0; i < COUNT(shared); i++) {
        const struct shared *k = &shared[i];
        struct str here = shown(k, value_of(k, s, a), a);
        struct str there = shown(k, value_of(k, &mesh, a), a);

        if (str_eq(here, there) || (only_fixed && !k->is_fixed))
            continue;
        return err_set(
            err, ERR_CONFLICT,
            "server.ini has %s = %.*s, but the mesh has %.*s: write that value%s", k->key,
            STR_ARG(here), STR_ARG(there),
            k->is_fixed ? "; it cannot be changed"
                        : arena_printf(a, ", or change it for all servers with " SERIAL " = %lld",
                                       (long long)row_number(row, SERIAL) + 1)
                              .p);
    }
    return 0;
}

int mesh_settings_compare(struct store *s, const struct server_settings *settings, struct arena *a,
                          struct err *err)
{
    const struct node *row = need_row(s, a, err);

    return row ? compare(row, settings, false, a, err) : -1;
}

int mesh_settings_take(struct store *s, struct server_settings *settings, struct arena *a,
                       struct err *err)
{
    const struct node *row = need_row(s, a, err);

    if (!row)
        return -1;
    take_values(row, settings, a);
    return 0;
}

int mesh_settings_store(struct store *s, struct str proposal, const struct ledger_audit *audit,
                        struct err *err)
{
    struct node *row, *proposed;
    struct arena a;
    int rc = -1;

    arena_init(&a);
    row = need_row(s, &a, err);
    if (row && row_parse(proposal, "the proposed settings", &a, &proposed, err) == 0)
        rc = row_number(proposed, SERIAL) > row_number(row, SERIAL)
                 ? write_row(s, proposal, audit, err)
                 : 0;
    arena_done(&a);
    return rc;
}

/* ---- the level of an earlier release ---- */

bool mesh_settings_has_other_level(struct store *s, struct arena *a)
{
    struct err unreadable; /* mesh_settings_open reports that */
    const struct node *row = need_row(s, a, &unreadable);

    return row && level_row_differs(row);
}

int mesh_settings_raise_level(struct store *s, int64_t now_ms, struct arena *a, struct err *err)
{
    const struct ledger_audit audit = {.now_ms = now_ms,
                                       .actor = STR("server"),
                                       .action = STR("settings.change"),
                                       .object = STR("compatibility_level"),
                                       .message =
                                           STR("the mesh now behaves as level " LEVEL_NAME " did")};
    const struct node *row = need_row(s, a, err);
    struct server_settings mesh = {0};

    if (!row)
        return -1;
    take_values(row, &mesh, a);
    return write_row(s, encode(&mesh, NULL, node_text(row, TOKEN), a), &audit, err);
}

/* ---- the metrics token ---- */

static struct str new_token(struct arena *a)
{
    uint8_t secret[TOKEN_BYTES];

    random_bytes(secret, sizeof(secret));
    return arena_hex(a, secret, sizeof(secret));
}

/* *token is empty if there is no such file. */
static int read_token(const char *path, struct arena *a, struct str *token, struct err *err)
{
    struct buf text;
    int rc;

    *token = STR_NONE;
    if (!file_exists(path))
        return 0;
    buf_init(&text, TOKEN_TEXT);
    rc = file_read(path, &text, err);
    if (rc == 0 && (str_trim(buf_str(&text)).n < TOKEN_BYTES / 2 ||
                    !str_is_printable_ascii(str_trim(buf_str(&text)))))
        rc = err_set(err, ERR_INVALID,
                     "%s holds no token of at least %u characters; remove it for a new one", path,
                     TOKEN_BYTES / 2);
    if (rc == 0)
        *token = arena_str(a, str_trim(buf_str(&text)));
    buf_done(&text);
    return rc;
}

int mesh_settings_token(struct store *s, struct arena *a, struct str *token, struct err *err)
{
    const struct node *row = need_row(s, a, err);

    if (!row)
        return -1;
    *token = node_text(row, TOKEN);
    return token->n ? 0 : err_set(err, ERR_MISSING, "the database lacks the metrics token");
}

int mesh_settings_write_token(struct store *s, const struct server_settings *settings,
                              struct arena *a, struct err *err)
{
    const char *path = server_path(a, settings->state_dir, SERVER_METRICS_TOKEN);
    struct str token, in_file;
    struct err unusable;

    if (!settings->metrics.family && !file_exists(path))
        return 0;
    if (mesh_settings_token(s, a, &token, err))
        return -1;
    if (read_token(path, a, &in_file, &unusable) == 0 && str_eq(token, in_file))
        return 0;
    if (file_write(path, arena_printf(a, "%.*s\n", STR_ARG(token)), 0600, err))
        return -1;
    log_info("metrics can be read with the token in %s", path);
    return 0;
}

/* ---- the start ---- */

/* Return a document that applies to the whole mesh from `former`, and has no copy in `next`. */
static const struct revision_object *find_left_behind(const struct revisions *r, struct str former,
                                                      struct str next, struct arena *a)
{
    static const enum kind_id kinds[] = {KIND_PEER_AUTHENTICATION,
                                         KIND_AUTHORIZATION_POLICY,
                                         KIND_REQUEST_AUTHENTICATION,
                                         KIND_RATE_LIMIT,
                                         KIND_WASM_PLUGIN,
                                         KIND_TRAFFIC_EXTENSION,
                                         KIND_SIDECAR,
                                         KIND_DESTINATION_RULE,
                                         KIND_TELEMETRY,
                                         KIND_PROXY_CONFIG,
                                         KIND_MESH_CONFIG,
                                         KIND_MESH_NETWORKS,
                                         KIND_IDENTITY_PROVIDER};

    for (size_t i = 0; i < COUNT(kinds); i++) {
        const struct revision_object **all;
        const struct kind *kind = kind_get(kinds[i]);
        const size_t count = kind ? revision_list(r, str_from(kind->name), former, a, &all) : 0;

        for (size_t k = 0; k < count; k++) {
            if (!revision_get(r, all[k]->kind, next, all[k]->name))
                return all[k];
        }
    }
    return NULL;
}

int mesh_settings_check_root(struct store *s, const struct revisions *r,
                             const struct server_settings *settings, struct arena *a,
                             struct err *err)
{
    const struct str next = str_from(settings->root_namespace);
    const struct revision_object *o;
    struct store_kv kv;
    struct node *row;
    struct str former;

    if (read_row(s, a, &kv, &row, err))
        return -1;
    former = node_text(row, "root_namespace");
    o = former.n && !str_eq(former, next) ? find_left_behind(r, former, next, a) : NULL;
    if (!o)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "server.ini has root_namespace = %.*s, but the mesh has %.*s: write that value. "
                   "To change it, first copy or delete %.*s %.*s, which would no longer apply to "
                   "the whole mesh",
                   STR_ARG(next), STR_ARG(former), STR_ARG(o->kind), STR_ARG(o->name));
}

static int open_alone(struct store *s, const struct server_settings *settings, struct str token,
                      struct arena *a, struct err *err)
{
    struct store_kv kv;
    struct node *row;
    struct str text;

    if (read_row(s, a, &kv, &row, err))
        return -1;
    if (!token.n && row && !settings->metrics.family)
        token = node_text(row, TOKEN);
    text = encode(settings, row, token.n ? token : new_token(a), a);
    if (row && str_eq(text, kv.value))
        return 0;
    return write_row(s, text, NULL, err) ? -1 : mesh_settings_write_token(s, settings, a, err);
}

int mesh_settings_open(struct store *s, const struct server_settings *settings, struct arena *a,
                       struct str *proposal, struct err *err)
{
    const char *path = server_path(a, settings->state_dir, SERVER_METRICS_TOKEN);
    const struct node *row;
    struct str token;

    *proposal = STR_NONE;
    if (read_token(path, a, &token, err) && settings->metrics.family)
        return -1;
    if (!store_is_shared(s))
        return open_alone(s, settings, token, a, err);
    row = need_row(s, a, err);
    if (!row)
        return -1;
    if (settings->serial > row_number(row, SERIAL)) {
        *proposal = encode(settings, row, token.n ? token : node_text(row, TOKEN), a);
        return compare(row, settings, true, a, err);
    }
    if (token.n && !str_eq(token, node_text(row, TOKEN)))
        return err_set(err, ERR_CONFLICT,
                       "%s does not hold the token of the mesh: remove the file, or change the "
                       "token for all servers with " SERIAL " = %lld in server.ini",
                       path, (long long)row_number(row, SERIAL) + 1);
    return compare(row, settings, false, a, err) ? -1
                                                 : mesh_settings_write_token(s, settings, a, err);
}
