/* The Kubernetes Gateway API in the server: what the editors of namespaces may do with its
 * documents, the checks of a change, their `status`, and the problems of routes that are not in
 * effect. */
#include "cmd/modules/gateway_api/server/gateway_api.h"

#include "cmd/modules/gateway_api/derive/sharing.h"
#include "cmd/modules/gateway_api/kinds/gateway_api.h"
#include "cmd/server/publish/publish.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/catalog/catalog.h"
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
                                 x->deletion_count, NULL, NULL);
    }
    return NULL;
}

/* ---- labels that an editor may have written ---- */

struct selector_check {
    struct change *change;
    const struct object *gateway;
    bool is_by_absence;  /* only the keys count whose absence admits a namespace */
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

static void note_keys(struct selector_check *c, const struct gwapi_gateway *g, bool is_added)
{
    for (size_t i = 0; i < g->listeners_count; i++) {
        const struct gwapi_namespaces *allowed = &g->listeners[i].allowed.namespaces;
        const struct gwapi_selector *s =
            allowed->from == GWAPI_FROM_SELECTOR ? allowed->selector : NULL;

        for (size_t k = 0; s && !c->is_by_absence && k < s->labels.count; k++)
            note_key(&c->new_keys, s->labels.items[k].key, is_added);
        for (size_t k = 0; s && k < s->expressions_count; k++) {
            const struct gwapi_expression *e = &s->expressions[k];

            if (!c->is_by_absence || e->op == GWAPI_NOT_IN || e->op == GWAPI_DOES_NOT_EXIST)
                note_key(&c->new_keys, e->key, is_added);
        }
    }
}

static void find_new_keys(struct selector_check *c)
{
    size_t count;
    struct object *const *stored = publish_objects(c->change->to->server->publish, &count);

    note_keys(c, c->gateway->spec, true);
    note_key(&c->new_keys, STR(GWAPI_NAMESPACE_LABEL), false);
    for (size_t i = 0; i < count && c->new_keys.count > 0; i++) {
        const struct object_meta *m = &stored[i]->meta;

        if (m->kind->id == KIND_KUBERNETES_GATEWAY && str_eq(m->ns, c->gateway->meta.ns))
            note_keys(c, stored[i]->spec, false);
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

static void refuse_label(const struct selector_check *c, struct str key, struct str ns,
                         const char *how)
{
    struct change *x = c->change;

    object_report(&x->findings, &c->gateway->meta, NULL, FIND_CONFLICT, SEVERITY_ERROR,
                  "it selects namespaces by the label %.*s, which an editor of %.*s may have %s",
                  STR_ARG(key), STR_ARG(ns), how)
        ->hint = arena_printf(
        x->arena,
        "apply the Namespace %.*s together with this, with the labels that it should have",
        STR_ARG(ns));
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
        refuse_label(c, key, m->name, "written");
        return;
    }
}

/* An editor may have removed the label, or deleted the whole Namespace. */
static void check_absence(const struct selector_check *c)
{
    struct change *x = c->change;
    const struct map_entry *key = map_each(&c->new_keys, &(size_t){0}), *ns;

    for (size_t i = 0; key && (ns = map_each(&c->edited, &i));) {
        const struct object *stored = validate_index_find(
            publish_index(x->to->server->publish),
            &(struct object_meta){.kind = kind_get(KIND_NAMESPACE), .name = ns->key});

        if ((stored ? (int64_t)stored->meta.revision : 0) > x->restore)
            refuse_label(c, key->key, ns->key, "removed");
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
    if (c->is_by_absence)
        check_absence(c);
    for (size_t i = 0; !c->is_by_absence && i < count; i++) {
        if (stored[i]->meta.kind->id == KIND_NAMESPACE)
            check_namespace(c, &stored[i]->meta);
    }
}

static void check_keys(struct change *x, const struct object *gateway, bool is_by_absence)
{
    struct selector_check c = {.change = x, .gateway = gateway, .is_by_absence = is_by_absence};

    check_gateway(&c);
    map_done(&c.new_keys);
    map_done(&c.edited);
}

/* An editor cannot change a label by which a Gateway selects namespaces, but may have written it
 * earlier. Refuse a change that begins to select by such a label, unless it has the Namespace. */
static void check_selectors(struct change *x)
{
    for (size_t i = 0; i < x->objects.count; i++) {
        if (!writes_gateway(x, i))
            continue;
        check_keys(x, x->objects.items[i], false);
        check_keys(x, x->objects.items[i], true);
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

static void list_admitted(struct change *x)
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

static int on_change(struct change *x, enum server_change_step step)
{
    if (step == SERVER_CHANGE_CHECK)
        check_selectors(x);
    else if (step == SERVER_CHANGE_PREVIEW)
        list_admitted(x);
    return 0;
}

const struct server_module gateway_api_server = {
    .problems = document_status_problems,
    .on_change = on_change,
    .may_edit = confine_routes_may_edit,
    .review_whole_host = confine_routes_review_whole_host,
    .document_status = document_status,
};
