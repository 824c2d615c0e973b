#include "cmd/server/auth/created.h"

/* `makers` gets the actors of the named credentials and of all that descend from them. */
static int find_credentials(const struct server_state *s, struct str id_or_name, struct map *makers,
                            struct arena *a, struct created *out, struct err *err)
{
    struct operator_row *rows;
    size_t count, known;
    bool *is_maker;

    if (operator_row_list(s->store, a, &rows, &count, err))
        return -1;
    is_maker = ARENA_ARRAY(a, count + 1, bool);
    out->credentials = ARENA_ARRAY(a, count + 1, struct operator_row);
    do {
        known = makers->count;
        for (size_t i = 0; i < count; i++) {
            bool is_named = str_eq(rows[i].id, id_or_name) || str_eq(rows[i].name, id_or_name);

            if (is_maker[i] || !(is_named || map_get(makers, rows[i].creator)))
                continue;
            is_maker[i] = true;
            map_put(makers, operator_row_actor(&rows[i], a), &rows[i]);
            if (!is_named && operator_row_is_valid(&rows[i], loop_wall_ms(s->loop)))
                out->credentials[out->credential_count++] = rows[i];
        }
    } while (makers->count > known);
    return 0;
}

/* `ids` gets all tokens of the makers, also those that are used up. */
static int find_tokens(const struct server_state *s, const struct map *makers, struct map *ids,
                       struct arena *a, struct created *out, struct err *err)
{
    size_t count;

    if (ledger_token_list(s->store, a, &out->tokens, &count, err))
        return -1;
    for (size_t i = 0; i < count; i++) {
        const struct ledger_token t = out->tokens[i];

        if (!map_get(makers, t.creator))
            continue;
        map_put(ids, t.id, out);
        if (ledger_token_is_usable(&t, loop_wall_ms(s->loop)))
            out->tokens[out->token_count++] = t;
    }
    return 0;
}

static void find_hosts(const struct registry *r, const struct map *token_ids, struct arena *a,
                       struct created *out)
{
    const struct registry_host *h;

    out->hosts = ARENA_ARRAY(a, registry_host_count(r) + 1, const struct registry_host *);
    for (size_t i = 0; (h = registry_host_each(r, &i));) {
        if (h->state != REGISTRY_EJECTED && map_get(token_ids, h->token))
            out->hosts[out->host_count++] = h;
    }
}

int created_find(const struct server_state *s, struct str id_or_name, struct arena *a,
                 struct created *out, struct err *err)
{
    struct map makers, token_ids;
    struct created found = {0};
    int rc = -1;

    map_init(&makers);
    map_init(&token_ids);
    if (find_credentials(s, id_or_name, &makers, a, &found, err) == 0 &&
        find_tokens(s, &makers, &token_ids, a, &found, err) == 0) {
        find_hosts(s->registry, &token_ids, a, &found);
        *out = found;
        rc = 0;
    }
    map_done(&token_ids);
    map_done(&makers);
    return rc;
}

int created_revoke(const struct server_state *s, const struct created *list,
                   const struct ledger_audit *cause, struct arena *a, struct err *err)
{
    struct ledger_audit audit = *cause;
    size_t revoked;

    audit.message = arena_printf(a, "together with %.*s", STR_ARG(cause->object));
    for (size_t i = 0; i < list->credential_count; i++) {
        const struct operator_row *row = &list->credentials[i];

        audit.object = arena_printf(a, "%.*s (%.*s)", STR_ARG(row->name), STR_ARG(row->id));
        if (operator_row_revoke(s->store, row->id, &audit, &revoked, err))
            return -1;
    }
    audit.action = STR("token.revoke");
    for (size_t i = 0; i < list->token_count; i++) {
        audit.object = list->tokens[i].id;
        if (ledger_token_revoke(s->store, list->tokens[i].id, &audit, err))
            return -1;
    }
    return 0;
}
