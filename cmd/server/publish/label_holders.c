#include "cmd/server/publish/label_holders.h"

#include "cmd/server/publish/publish.h"
#include "mesh/base/array.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/parts.h"
#include "mesh/view/withheld.h"
#include "store/records/label_rows.h"
#include "store/records/registry.h"

struct holders {
    const struct server_state *server;
    const struct local_service *asking;
    struct arena *arena;
    struct label_use use;
    struct str *keys; /* "NAMESPACE/NAME" */
    size_t count, cap;
};

static struct label_use use_of(const struct server_state *s, const struct local_service *svc,
                               const struct label *l, struct arena *a)
{
    return withheld_label_use(publish_catalog(s->publish), publish_views(s->publish), svc, l, a);
}

static void add_holder(struct holders *h, struct str ns, struct str name)
{
    if (str_eq(ns, h->asking->ns) && str_eq(name, h->asking->name))
        return;
    ARRAY_PUSH(h->keys, h->count, h->cap, model_service_key(h->arena, ns, name));
}

/* 0.8.0 stored the role of a gateway for such a program. It must not keep that from a gateway. */
static bool only_calls(const struct registry *r, const struct label_row *row)
{
    size_t count;
    const struct registry_workload *const *list = registry_offers(r, row->ns, row->service, &count);

    for (size_t i = 0; count > 0 && i < list[0]->label_count; i++) {
        if (str_eq(list[0]->labels[i].name, STR(CALLERS_LABEL)))
            return true;
    }
    return false;
}

static bool row_holds(const struct holders *h, const struct label_row *row, struct str text)
{
    if (h->use.is_for_services &&
        (label_list_has(&row->roles[LABEL_OF_SERVICE], text) ||
         (str_eq(row->ns, h->asking->ns) && label_list_has(&row->roles[LABEL_OF_NAMESPACE], text))))
        return true;
    return label_list_has(&row->roles[LABEL_OF_TOKEN], text) ||
           (label_list_has(&row->roles[LABEL_OF_GATEWAY], text) &&
            !(str_starts(text, STR(GATEWAY_LABEL "=")) && only_calls(h->server->registry, row)));
}

/* `app=NAME` comes with the name, so no row has it. */
static void add_namesakes(struct holders *h, struct str name)
{
    const struct registry *r = h->server->registry;
    const struct registry_service *one = registry_service(r, h->asking->ns, name);

    if (one)
        add_holder(h, one->ns, name);
    for (size_t i = 0; h->use.is_mesh_wide && (one = registry_service_each(r, &i));) {
        if (str_eq(one->name, name) && !str_eq(one->ns, h->asking->ns))
            add_holder(h, one->ns, name);
    }
}

static int find_holders(struct holders *h, const struct label *l, struct err *err)
{
    const struct server_state *s = h->server;
    const struct str text = arena_printf(h->arena, "%.*s=%.*s", STR_ARG(l->key), STR_ARG(l->value));
    struct label_row *rows;
    size_t count;

    h->use = use_of(s, h->asking, l, h->arena);
    if (!h->use.document)
        return 0;
    if (label_row_list(s->store, h->use.is_mesh_wide ? STR_NONE : h->asking->ns, h->arena, &rows,
                       &count, err))
        return -1;
    for (size_t i = 0; i < count; i++) {
        if (row_holds(h, &rows[i], text))
            add_holder(h, rows[i].ns, rows[i].service);
    }
    if (h->use.is_for_services && str_eq(l->key, STR("app")))
        add_namesakes(h, l->value);
    return 0;
}

int label_holders_list(const struct server_state *s, const struct local_service *svc,
                       const struct label *l, struct arena *a, struct str **out, size_t *count,
                       struct err *err)
{
    struct holders h = {.server = s, .asking = svc, .arena = a};
    const int rc = find_holders(&h, l, err);

    *out = h.count ? arena_copy(a, h.keys, h.count * sizeof(*h.keys)) : NULL;
    *count = h.count;
    mem_free(h.keys);
    return rc;
}

/* ---- names ---- */

static bool is_of_host(const struct registry *r, struct str key, struct str host)
{
    const struct registry_workload *const *list;
    const struct registry_service *known;
    struct str ns = STR_NONE;
    size_t count;

    (void)str_cut(&key, '/', &ns);
    known = registry_service(r, ns, key);
    list = registry_offers(r, ns, key, &count);
    for (size_t i = 0; i < count; i++) {
        if (str_eq(list[i]->host, host))
            return true;
    }
    return known && str_eq(known->owner, host);
}

/* Set *out if the service of another host holds the label. */
static int find_by_label(struct holders h, const struct label *l, struct str host,
                         const struct object **out, struct err *err)
{
    const int rc = find_holders(&h, l, err);

    for (size_t i = 0; i < h.count && !*out; i++) {
        if (!is_of_host(h.server->registry, h.keys[i], host))
            *out = h.use.document;
    }
    mem_free(h.keys);
    return rc;
}

/* The labels that the former hosts of the service have taken stay with its name. */
static int find_by_row(const struct server_state *s, struct local_service svc, struct arena *a,
                       const struct object **out, struct err *err)
{
    struct label_row row;

    if (label_row_get(s->store, svc.ns, svc.name, a, &row, err))
        return -1;
    for (size_t role = 0; role < LABEL_ROLES; role++) {
        svc.is_gateway = role == LABEL_OF_GATEWAY;
        for (size_t i = 0; role != LABEL_OF_TOKEN && i < row.roles[role].count && !*out; i++) {
            struct label l = {.value = row.roles[role].items[i]};

            (void)str_cut(&l.value, '=', &l.key);
            *out = use_of(s, &svc, &l, a).document;
        }
    }
    return 0;
}

int label_holders_find_document(const struct server_state *s, const struct registry_claim *c,
                                struct arena *a, const struct object **out, struct err *err)
{
    const struct local_service svc = {.ns = c->ns, .name = c->name};
    const struct label app = {STR("app"), c->name};
    /* A Service also leads to the service that has its name. */
    const struct object *named =
        catalog_object(publish_catalog(s->publish), KIND_SERVICE, c->ns, c->name);
    const struct labels *selector = named ? catalog_service_selector(named) : NULL;
    const struct holders h = {.server = s, .asking = &svc, .arena = a};

    *out = c->was_taken ? use_of(s, &svc, &app, a).document : NULL;
    if (!*out && c->was_taken && find_by_row(s, svc, a, out, err))
        return -1;
    if (!*out && find_by_label(h, &app, c->host, out, err))
        return -1;
    for (size_t i = 0; selector && i < selector->count && !*out; i++) {
        if (find_by_label(h, &selector->items[i], c->host, out, err))
            return -1;
    }
    return 0;
}
