#include "cmd/server/hosts/reserved_names.h"

#include "cmd/server/hosts/name_mentions.h"
#include "cmd/server/publish/label_holders.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/state/module.h"
#include "mesh/base/mem.h"
#include "mesh/base/multimap.h"
#include "mesh/document/derivation.h"
#include "mesh/kinds/kinds.h"
#include "store/records/ledger.h"
#include "store/records/revision.h"
#include "store/store.h"

/* A host, a join token or a rule of a document by which machines join. */
struct grantee {
    struct arena arena;
    struct str id, description;
    struct str *names; /* "NAMESPACE/NAME", where either may be "*" */
    size_t name_count;
    int64_t until_ms;
};

struct grantees {
    struct map by_id;
    struct multimap by_name;
};

struct reserved_names {
    struct server_state *server;
    struct store_watch *host_watch, *token_watch;
    bool has_rows; /* `hosts` and `tokens` are filled, and follow the store */
    struct grantees hosts, tokens;
    int64_t revision; /* of the next two */
    struct grantees rules;
    struct name_mentions *mentions; /* NULL before the first question */
};

/* ---- grants ---- */

static void grantee_free(struct grantee *g)
{
    arena_done(&g->arena);
    mem_free(g);
}

static void remove_grantee(struct grantees *all, struct str id)
{
    struct grantee *g = map_del(&all->by_id, id);

    if (!g)
        return;
    for (size_t i = 0; i < g->name_count; i++)
        multimap_remove(&all->by_name, g->names[i], g);
    grantee_free(g);
}

static void clear_grantees(struct grantees *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_id, &i));)
        grantee_free(e->value);
    map_done(&all->by_id);
    multimap_done(&all->by_name);
}

static void add_grantee(struct grantees *all, struct grantee from,
                        const struct registry_grant *grants, size_t count)
{
    struct grantee *g;

    if (count == 0)
        return;
    g = MEM_NEW(struct grantee);
    arena_init(&g->arena);
    g->id = arena_str(&g->arena, from.id);
    g->description = arena_str(&g->arena, from.description);
    g->until_ms = from.until_ms;
    g->name_count = 2 * count;
    g->names = ARENA_ARRAY(&g->arena, g->name_count, struct str);
    for (size_t i = 0; i < g->name_count; i++) {
        const struct registry_grant *one = &grants[i / 2];
        const struct str name = i % 2 && one->account.n ? one->account : one->service;

        g->names[i] = model_service_key(&g->arena, one->ns, name);
        multimap_add(&all->by_name, g->names[i], g);
    }
    map_put(&all->by_id, g->id, g);
}

static void add_host(struct reserved_names *all, const struct registry_host *h)
{
    if (h && h->state != REGISTRY_EJECTED)
        add_grantee(&all->hosts,
                    (struct grantee){.id = h->id, .description = h->name, .until_ms = INT64_MAX},
                    h->grants, h->grant_count);
}

static void add_token(struct reserved_names *all, const struct ledger_token *t, struct arena *a)
{
    const struct grantee g = {.id = t->id,
                              .description = arena_printf(a, "the join token %.*s", STR_ARG(t->id)),
                              .until_ms = t->expires_ms};

    /* The expiry is checked at each question. */
    if (ledger_token_is_usable(t, 0))
        add_grantee(&all->tokens, g, t->grants, t->grant_count);
}

static void add_rules(struct reserved_names *all, const struct server_module *m,
                      const struct object *o, struct arena *a)
{
    struct ledger_token *tokens = NULL;
    const size_t count = m->join_rules(o, a, &tokens);

    for (size_t i = 0; i < count; i++) {
        const struct grantee g = {.id = arena_printf(a, "%zu", all->rules.by_id.count),
                                  .description =
                                      arena_printf(a, "the machines of %s %.*s", o->meta.kind->name,
                                                   STR_ARG(o->meta.name)),
                                  .until_ms = INT64_MAX};

        add_grantee(&all->rules, g, tokens[i].grants, tokens[i].grant_count);
    }
}

/* ---- following the store ---- */

static int read_rows(struct reserved_names *all, struct arena *a, struct err *err)
{
    const struct registry_host *h;
    struct ledger_token *tokens;
    size_t count;

    if (ledger_token_list(all->server->store, a, &tokens, &count, err))
        return -1;
    clear_grantees(&all->tokens);
    clear_grantees(&all->hosts);
    for (size_t i = 0; i < count; i++)
        add_token(all, &tokens[i], a);
    for (size_t i = 0; (h = registry_host_each(all->server->registry, &i));)
        add_host(all, h);
    all->has_rows = true;
    return 0;
}

static void read_documents(struct reserved_names *all, struct arena *a)
{
    size_t count;
    struct object *const *objects = publish_objects(all->server->publish, &count);

    clear_grantees(&all->rules);
    for (const struct server_module *const *m = server_modules; *m; m++) {
        for (size_t i = 0; (*m)->join_rules && i < count; i++)
            add_rules(all, *m, objects[i], a);
    }
    name_mentions_free(all->mentions);
    all->mentions = name_mentions_new(all->server);
    all->revision = revision_current(all->server->revisions);
}

/* The registry has heard of these rows already. */
static void on_hosts(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct reserved_names *all = arg;

    (void)seq;
    for (size_t i = 0; all->has_rows && i < count; i++) {
        const struct str id = str_sub(events[i].key, STR(REGISTRY_HOSTS).n, events[i].key.n);

        remove_grantee(&all->hosts, id);
        add_host(all, registry_host(all->server->registry, id));
    }
}

static void on_tokens(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct reserved_names *all = arg;
    struct ledger_token t;
    struct arena a;
    struct err err;

    (void)seq;
    arena_init(&a);
    for (size_t i = 0; all->has_rows && i < count; i++) {
        const struct str id = str_sub(events[i].key, STR(LEDGER_TOKENS).n, events[i].key.n);

        remove_grantee(&all->tokens, id);
        if (events[i].deleted)
            continue;
        if (ledger_token_find(all->server->store, id, &a, &t, &err))
            all->has_rows = false; /* the next question reads all, or fails */
        else
            add_token(all, &t, &a);
    }
    arena_done(&a);
}

/* ---- questions ---- */

static struct str find_grantee(const struct reserved_names *all, const struct registry_claim *c,
                               struct str key)
{
    const struct grantees *const lists[] = {&all->hosts, &all->rules, &all->tokens};
    const int64_t now_ms = loop_wall_ms(all->server->loop);

    for (size_t i = 0; i < COUNT(lists); i++) {
        const struct multimap_list found = multimap_get(&lists[i]->by_name, key);

        for (size_t k = 0; k < found.count; k++) {
            const struct grantee *g = found.items[k];

            if (now_ms < g->until_ms && !str_eq(g->id, c->host))
                return g->description;
        }
    }
    return STR_NONE;
}

/* "default" is no team's, so a grant of all its names reserves them only where a name can have a
 * role at the verifier of a JWT. */
static struct str find_grant(const struct reserved_names *all, const struct registry_claim *c,
                             struct arena *a)
{
    struct str holder = find_grantee(all, c, model_service_key(a, c->ns, c->name));

    if (holder.n == 0)
        holder = find_grantee(all, c, model_service_key(a, STR("*"), c->name));
    if (holder.n == 0 &&
        (!str_eq(c->ns, STR("default")) || all->server->settings.service_jwt_issuer))
        holder = find_grantee(all, c, model_service_key(a, c->ns, STR("*")));
    return holder;
}

static bool is_in_namespace(const struct registry *r, const struct registry_claim *c)
{
    size_t count = 0;
    const struct registry_workload *list = registry_workloads_of(r, c->host, &count);

    for (size_t i = 0; list && i < count; i++) {
        if (str_eq(list[i].ns, c->ns))
            return true;
    }
    return false;
}

static struct str find_document(const struct reserved_names *all, const struct registry_claim *c)
{
    const struct str trusting = name_mentions_trusting(all->mentions, c->ns, c->name,
                                                       is_in_namespace(all->server->registry, c));

    return trusting.n > 0 || !c->was_taken
               ? trusting
               : name_mentions_addressing(all->mentions, c->ns, c->name);
}

static struct str describe_selecting(const struct reserved_names *all, const struct object *o,
                                     struct arena *a)
{
    const struct str label = object_label(a, &o->meta);

    return derivation_reword(
        publish_derivation(all->server->publish),
        arena_printf(a, "%.*s selects a label that comes with that name, so it needs a grant",
                     STR_ARG(label)),
        a);
}

static int find_reason(void *arg, const struct registry_claim *c, struct arena *a,
                       struct str *reason, struct err *err)
{
    struct reserved_names *all = arg;
    const struct object *selecting = NULL;
    struct str holder, document;

    if (!all->has_rows && read_rows(all, a, err))
        return -1;
    if (!all->mentions || all->revision != revision_current(all->server->revisions))
        read_documents(all, a);
    holder = find_grant(all, c, a);
    document = holder.n > 0 ? STR_NONE : find_document(all, c);
    if (holder.n == 0 && document.n == 0 &&
        label_holders_find_document(all->server, c, a, &selecting, err))
        return -1;
    *reason = STR_NONE;
    if (holder.n > 0)
        *reason = arena_printf(a, "that was granted to %.*s", STR_ARG(holder));
    else if (document.n > 0)
        *reason =
            arena_printf(a, "%.*s mentions that name, so it needs a grant", STR_ARG(document));
    else if (selecting)
        *reason = describe_selecting(all, selecting, a);
    return 0;
}

struct reserved_names *reserved_names_new(struct server_state *s, struct err *err)
{
    struct reserved_names *all = MEM_NEW(struct reserved_names);

    all->server = s;
    all->host_watch = store_watch_open(s->store, STR(REGISTRY_HOSTS), 0, on_hosts, all, err);
    if (all->host_watch)
        all->token_watch = store_watch_open(s->store, STR(LEDGER_TOKENS), 0, on_tokens, all, err);
    if (!all->token_watch) {
        reserved_names_free(all);
        return NULL;
    }
    registry_set_reservations(s->registry, find_reason, all);
    return all;
}

void reserved_names_free(struct reserved_names *all)
{
    if (!all)
        return;
    registry_set_reservations(all->server->registry, NULL, NULL);
    store_watch_close(all->host_watch);
    store_watch_close(all->token_watch);
    clear_grantees(&all->hosts);
    clear_grantees(&all->tokens);
    clear_grantees(&all->rules);
    name_mentions_free(all->mentions);
    mem_free(all);
}
