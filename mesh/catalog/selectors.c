#include "mesh/catalog/selectors.h"

#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/catalog/catalog.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/protection.h"

bool selectors_is_access_policy(const struct object *o)
{
    const struct authorization_policy *p = o->spec;
    const enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_AUTHORIZATION_POLICY)
        return p->action != AUTHZ_AUDIT && !authorization_is_dry_run(o);
    return kind == KIND_PEER_AUTHENTICATION || kind == KIND_REQUEST_AUTHENTICATION;
}

bool selectors_may_guard(const struct catalog *c, const struct object *o,
                         const struct local_service *s)
{
    const struct policy_target *target = catalog_policy_target(o);
    const struct target_ref *t;

    if (!target || !selectors_is_access_policy(o))
        return false;
    if (catalog_is_for(c, o->meta.ns, target, s))
        return true;
    if (s->port || !str_eq(o->meta.ns, s->ns))
        return false;
    for (size_t i = 0; (t = policy_target_at(target, i)); i++) {
        const struct object *to = catalog_target(c, o->meta.ns, t);
        const struct labels *wanted = to ? catalog_service_selector(to) : NULL;

        if ((str_eq(t->kind, STR("Service")) && str_eq(t->name, s->name)) ||
            (wanted && labels_match(&s->labels, wanted)))
            return true;
    }
    return false;
}

bool selectors_may_restrict(const struct object *o)
{
    if (o->meta.kind->id == KIND_RATE_LIMIT || o->meta.kind->filter)
        return protection_is_in(o);
    return selectors_is_access_policy(o);
}

struct str selectors_document_name(const struct object *o, struct arena *a)
{
    return arena_printf(a, "%s/%.*s/%.*s", o->meta.kind->name, STR_ARG(o->meta.ns),
                        STR_ARG(o->meta.name));
}

bool selectors_is_listed(const struct labels *labels)
{
    return labels && labels->count > (size_t)labels_have_key(labels, STR("app"));
}

/* ---- on the server ---- */

static int compare_selectors(const void *x, const void *y)
{
    const struct selector *a = x, *b = y;
    int order = str_cmp(a->ns, b->ns);

    for (size_t i = 0; order == 0 && i < MIN(a->labels->count, b->labels->count); i++) {
        order = str_cmp(a->labels->items[i].key, b->labels->items[i].key);
        if (order == 0)
            order = str_cmp(a->labels->items[i].value, b->labels->items[i].value);
    }
    return order ? order : (int)a->labels->count - (int)b->labels->count;
}

void selectors_add(struct selectors *list, struct str ns, const struct labels *labels)
{
    const struct selector added = {ns, labels};

    for (size_t i = 0; i < list->count; i++) {
        if (compare_selectors(&list->items[i], &added) == 0)
            return;
    }
    if (list->count < SELECTORS_MAX)
        list->items[list->count++] = added;
    else
        list->is_incomplete = true;
}

void selectors_add_document(struct selectors *list, const struct object *o)
{
    for (size_t i = 0; i < list->document_count; i++) {
        if (list->documents[i] == o)
            return;
    }
    if (list->document_count < SELECTORS_MAX)
        NEXT_SLOT(list->documents, list->document_count, SELECTORS_MAX) = o;
    else
        list->lacks_documents = true;
}

static int compare_names(const void *x, const void *y)
{
    return str_cmp(*(const struct str *)x, *(const struct str *)y);
}

static void write_documents(const struct selectors *list, struct json_writer *w)
{
    struct str names[SELECTORS_MAX];
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < list->document_count; i++)
        names[i] = selectors_document_name(list->documents[i], &a);
    qsort(names, list->document_count, sizeof(*names), compare_names);
    json_array(w, "documents");
    for (size_t i = 0; i < list->document_count; i++)
        json_str(w, NULL, names[i]);
    json_end(w);
    arena_done(&a);
}

void selectors_write(struct selectors *list, struct buf *json)
{
    struct json_writer w = json_writer(json);

    qsort(list->items, list->count, sizeof(*list->items), compare_selectors);
    json_object(&w, NULL);
    json_flag(&w, "incomplete", list->is_incomplete);
    json_array(&w, "items");
    for (size_t i = 0; !list->is_incomplete && i < list->count; i++) {
        const struct labels *labels = list->items[i].labels;

        json_object(&w, NULL);
        json_str_if(&w, "namespace", list->items[i].ns);
        json_object(&w, "labels");
        for (size_t k = 0; k < labels->count; k++) {
            json_key(&w, labels->items[k].key);
            json_str(&w, NULL, labels->items[k].value);
        }
        json_end(&w);
        json_end(&w);
    }
    json_end(&w);
    if (!list->is_incomplete && !list->lacks_documents)
        write_documents(list, &w);
    json_end(&w);
}

/* ---- on an agent ---- */

bool selectors_read_documents(const struct resource *resource, struct arena *a, struct str *out)
{
    struct node *root = NULL;
    struct err ignored; /* catalog_read() reports it */
    struct buf names;

    if (resource && (json_read((struct str){resource->json, resource->n}, a, &root, &ignored) ||
                     !node_get(root, STR("documents"))))
        return false;
    buf_init(&names, SIZE_MAX); /* it is shorter than the resource */
    for (const struct node *n = root ? node_first(root, "documents") : NULL; n; n = n->next)
        buf_printf(&names, "%.*s ", STR_ARG(n->text));
    *out = arena_str(a, buf_str(&names));
    buf_done(&names);
    return true;
}

static bool selects(const struct node *selector, const struct local_service *s)
{
    const struct node *labels = node_get(selector, STR("labels"));
    const struct str ns = node_text(selector, "namespace");
    bool matches = ns.n == 0 || str_eq(ns, s->ns);

    for (const struct node *n = labels ? labels->first : NULL; n && matches; n = n->next)
        matches = labels_match(&s->labels, &(struct labels){&(struct label){n->key, n->text}, 1});
    return matches;
}

static enum relabelling compare_by(const struct node *root, const struct local_service *from,
                                   const struct local_service *to)
{
    const struct node *items = node_get(root, STR("items"));
    enum relabelling result = RELABELLING_KEEPS_POLICIES;

    if (!items || node_is_true(root, "incomplete"))
        return RELABELLING_ADDS_POLICIES;
    for (const struct node *n = items->first; n; n = n->next) {
        if (selects(n, to) && !selects(n, from))
            return RELABELLING_ADDS_POLICIES;
        if (selects(n, from) && !selects(n, to))
            result = RELABELLING_DROPS_POLICIES;
    }
    return result;
}

enum relabelling selectors_compare(const struct resource *resource,
                                   const struct local_service *from, const struct local_service *to)
{
    enum relabelling result = RELABELLING_ADDS_POLICIES;
    struct node *root;
    struct arena a;
    struct err ignored; /* catalog_read() reports it */

    if (str_eq(from->name, to->name) &&
        !str_eq(labels_get(&from->labels, STR("app")), labels_get(&to->labels, STR("app"))))
        return RELABELLING_ADDS_POLICIES;
    if (!resource ||
        (labels_match(&from->labels, &to->labels) && labels_match(&to->labels, &from->labels)))
        return RELABELLING_KEEPS_POLICIES;
    arena_init(&a);
    if (json_read((struct str){resource->json, resource->n}, &a, &root, &ignored) == 0)
        result = compare_by(root, from, to);
    arena_done(&a);
    return result;
}
