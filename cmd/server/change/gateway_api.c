#include "cmd/server/change/gateway_api.h"

#include "cmd/server/publish/publish.h"
#include "mesh/catalog/catalog.h"
#include "mesh/derive/sharing.h"
#include "mesh/kinds/gateway_api.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/operator_rows.h"

static bool writes_gateway(const struct change *x, size_t i)
{
    return x->objects.items[i]->meta.kind->id == KIND_KUBERNETES_GATEWAY && !change_deletes(x, i);
}

struct derivation *gateway_api_derive(const struct change *x)
{
    for (size_t i = 0; i < x->objects.count; i++) {
        if (writes_gateway(x, i))
            return derive_change(publish_derivation(x->to->server->publish), &x->objects,
                                 x->deletion_count);
    }
    return NULL;
}

/* ---- labels that an editor may have written ---- */

struct selector_check {
    struct change *change;
    const struct object *gateway;
    struct map new_keys; /* by which no stored Gateway of its namespace selects */
    struct map edited;   /* the namespaces of editors who cannot write the Gateway */
};

static void note_key(struct map *keys, struct str key, bool is_added)
{
    if (is_added)
        map_put(keys, key, keys);
    else
        map_del(keys, key);
}

static void note_keys(struct map *keys, const struct gwapi_gateway *g, bool is_added)
{
    for (size_t i = 0; i < g->listeners_count; i++) {
        const struct gwapi_namespaces *allowed = &g->listeners[i].allowed.namespaces;
        const struct gwapi_selector *s =
            allowed->from == GWAPI_FROM_SELECTOR ? allowed->selector : NULL;

        for (size_t k = 0; s && k < s->labels.count; k++)
            note_key(keys, s->labels.items[k].key, is_added);
        for (size_t k = 0; s && k < s->expressions_count; k++)
            note_key(keys, s->expressions[k].key, is_added);
    }
}

static void find_new_keys(struct selector_check *c)
{
    size_t count;
    struct object *const *stored = publish_objects(c->change->to->server->publish, &count);

    note_keys(&c->new_keys, c->gateway->spec, true);
    note_key(&c->new_keys, STR(GWAPI_NAMESPACE_LABEL), false);
    for (size_t i = 0; i < count && c->new_keys.count > 0; i++) {
        const struct object_meta *m = &stored[i]->meta;

        if (m->kind->id == KIND_KUBERNETES_GATEWAY && str_eq(m->ns, c->gateway->meta.ns))
            note_keys(&c->new_keys, stored[i]->spec, false);
    }
}

/* A credential counts as long as it is stored, because its documents outlast it. A Namespace that
 * the change writes or deletes does not count. */
static int find_edited(struct selector_check *c, struct err *err)
{
    const struct change *x = c->change;
    struct operator_row *rows;
    size_t count;

    if (operator_row_list(x->to->server->store, x->arena, &rows, &count, err))
        return -1;
    for (size_t i = 0; i < count; i++) {
        struct str rest = rows[i].namespaces, ns;

        if (!str_eq(rows[i].role, STR("edit")) || namespace_list_has(rest, c->gateway->meta.ns))
            continue;
        while (str_next(&rest, ',', &ns))
            map_put(&c->edited, str_trim(ns), c);
    }
    for (size_t i = 0; i < x->objects.count; i++) {
        if (x->objects.items[i]->meta.kind->id == KIND_NAMESPACE)
            map_del(&c->edited, x->objects.items[i]->meta.name);
    }
    return 0;
}

/* Any value counts, since a later change may select it without this check. */
static void check_namespace(const struct selector_check *c, const struct object_meta *m)
{
    struct change *x = c->change;

    if (!map_get(&c->edited, m->name) || (int64_t)m->revision <= x->restore)
        return;
    for (size_t i = 0; i < m->labels.count; i++) {
        const struct str key = m->labels.items[i].key;

        if (!map_get(&c->new_keys, key))
            continue;
        object_report(&x->findings, &c->gateway->meta, NULL, FIND_CONFLICT, SEVERITY_ERROR,
                      "it selects namespaces by the label %.*s, which an editor of %.*s may have "
                      "written",
                      STR_ARG(key), STR_ARG(m->name))
            ->hint = arena_printf(x->arena,
                                  "apply the Namespace %.*s together with this, with the labels "
                                  "that it should have",
                                  STR_ARG(m->name));
        return;
    }
}

static void check_gateway(struct selector_check *c)
{
    size_t count;
    struct object *const *stored = publish_objects(c->change->to->server->publish, &count);
    struct err err;

    find_new_keys(c);
    if (c->new_keys.count == 0)
        return;
    if (find_edited(c, &err))
        (void)object_report(&c->change->findings, &c->gateway->meta, NULL, FIND_CONFLICT,
                            SEVERITY_ERROR, "its selectors cannot be checked: %s", err.text);
    for (size_t i = 0; i < count; i++) {
        if (stored[i]->meta.kind->id == KIND_NAMESPACE)
            check_namespace(c, &stored[i]->meta);
    }
}

void gateway_api_check_selectors(struct change *x)
{
    for (size_t i = 0; i < x->objects.count; i++) {
        struct selector_check c = {.change = x, .gateway = x->objects.items[i]};

        if (!writes_gateway(x, i))
            continue;
        check_gateway(&c);
        map_done(&c.new_keys);
        map_done(&c.edited);
    }
}

/* ---- admitted namespaces ---- */

/* The namespace of each registered service. */
static struct str *list_namespaces(const struct change *x, size_t *count)
{
    struct registered *rows;
    struct str *names;

    *count = publish_registered(x->to->server->publish, x->arena, &rows);
    names = ARENA_ARRAY(x->arena, *count + 1, struct str);
    for (size_t i = 0; i < *count; i++)
        names[i] = rows[i].service.ns;
    return names;
}

void gateway_api_list_admitted(struct change *x)
{
    struct derivation *after = gateway_api_derive(x);
    size_t known_count = 0;
    const struct str *known = after ? list_namespaces(x, &known_count) : NULL;

    x->result->admitted = ARENA_ARRAY(x->arena, x->objects.count + 1, struct node *);
    for (size_t i = 0; after && i < x->objects.count; i++) {
        struct str *names;
        size_t count;

        if (!writes_gateway(x, i) || !sharing_admitted(after, x->objects.items[i], known,
                                                       known_count, x->arena, &names, &count))
            continue;
        x->result->admitted[i] = node_new(x->arena, NODE_LIST);
        for (size_t k = 0; k < count; k++)
            node_append(x->result->admitted[i],
                        node_string(x->arena, arena_str(x->arena, names[k])));
    }
    derivation_free(after);
}
