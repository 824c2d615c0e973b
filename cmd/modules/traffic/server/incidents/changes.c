#include "cmd/modules/traffic/server/incidents/changes.h"

#include "cmd/modules/traffic/server/detect/instance_changes.h"
#include "cmd/modules/traffic/server/incidents/change_relevance.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/text.h"
#include "mesh/catalog/catalog.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

#define DOCUMENTS_MAX 1000u /* a revision with more is assumed to affect every service */

/* `first` is "KIND NAMESPACE/NAME" of a document, or empty. */
static struct str summary_of(const struct revision_entry *e, struct str first, struct arena *a)
{
    size_t count = e->created + e->changed + e->deleted;

    if (first.n == 0)
        return arena_printf(a, "%zu documents", count);
    return count > 1 ? arena_printf(a, "%.*s and %zu more", STR_ARG(first), count - 1) : first;
}

static struct str name_document(struct str kind, struct str ns, struct str name, struct arena *a)
{
    return arena_printf(a, "%.*s %.*s/%.*s", STR_ARG(kind), STR_ARG(ns), STR_ARG(name));
}

static struct node *describe(const struct revision_entry *e, struct str first, struct arena *a)
{
    struct node *n = node_new(a, NODE_MAP);
    struct buf time;

    buf_init(&time, 64);
    time_format(&time, e->at_ms, false);
    node_set(n, STR("revision"), node_number(a, e->revision));
    node_set(n, STR("time"), node_string(a, arena_str(a, buf_str(&time))));
    node_set(n, STR("summary"), node_string(a, summary_of(e, first, a)));
    buf_done(&time);
    return n;
}

/* List the revisions, newest first. They are only informational, so if the store cannot be read,
 * the list is empty. */
static size_t list_revisions(const struct server_state *s, struct arena *a,
                             struct revision_entry **out)
{
    size_t count;
    struct err err;

    return revision_history(s->revisions, 0, CHANGES_MAX, a, out, &count, &err) ? 0 : count;
}

void changes_write(const struct server_state *s, int64_t from_ms, int64_t to_ms,
                   struct json_writer *w)
{
    struct revision_entry *all;
    struct arena a;
    size_t count;

    arena_init(&a);
    count = list_revisions(s, &a, &all);
    json_array(w, "revisions");
    for (size_t i = 0; i < count; i++) {
        const struct node *n = all[i].documents ? all[i].documents->first : NULL;
        struct str first = STR_NONE;

        if (all[i].at_ms < from_ms || all[i].at_ms > to_ms)
            continue;
        if (n)
            first = name_document(node_text(n, "kind"), node_text(n, "namespace"),
                                  node_text(n, "name"), &a);
        json_node(w, NULL, describe(&all[i], first, &a));
    }
    json_end(w);
    arena_done(&a);
}

/* ---- blame ---- */

/* A host that calls with its own identity uses the rules of its own namespace, and the caller may
 * be any of its services. */
static void add_caller(struct relevance *c, const struct server_state *s,
                       const struct party *caller, const struct registered *all, size_t count)
{
    const struct registry_host *h =
        caller->kind == PARTY_HOST ? registry_host_named(s->registry, caller->name) : NULL;

    if (h)
        relevance_add_caller(c, &(struct local_service){.ns = registry_host_namespace(h)});
    for (size_t i = 0; i < count; i++) {
        const struct local_service *one = &all[i].service;

        if (h ? str_eq(all[i].host_id, h->id)
              : str_eq(one->name, caller->name) && str_eq(one->ns, caller->ns))
            relevance_add_caller(c, one);
    }
}

static void add_callees(struct relevance *c, const struct party *service,
                        const struct call_window *w)
{
    const struct map_entry *m;

    for (size_t i = 0; (m = map_each(&w->services, &i));) {
        const struct window_entry *e = m->value;

        while (e && !is_same_party(&e->key->name.edge.from, service))
            e = e->next;
        if (e)
            relevance_add_host(c, &e->key->name.edge.to);
    }
}

static void find_concerned(struct relevance *c, const struct server_state *s,
                           const struct traffic_finding *f, const struct call_window *w,
                           struct arena *a)
{
    struct registered *all;
    size_t count = publish_registered(s->publish, a, &all);
    struct map callers;

    relevance_init(c, publish_catalog(s->publish), &f->service, a);
    for (size_t i = 0; i < count; i++)
        relevance_offer(c, &all[i].service);
    map_init(&callers);
    for (const struct harm *x = f->harms; x; x = x->next) {
        if (!map_put(&callers, x->key->texts[BY_CALLER], &callers))
            add_caller(c, s, &x->key->name.edge.from, all, count);
    }
    map_done(&callers);
    add_callees(c, &f->service, w);
}

/* Does a document that concerns the finding use this Credential? The certificate of a gateway
 * decides only whether calls reach the gateway. */
static bool is_credential_used(const struct server_state *s, const struct relevance *c,
                               struct str name)
{
    const struct map_entry *e;
    size_t at;

    for (size_t i = 0; (e = map_each(&revision_head(s->revisions)->objects, &i));) {
        const struct revision_object *o = e->value;

        if (str_find(o->object, name, &at) && relevance_uses_credential(c, o->object, name))
            return true;
    }
    return false;
}

/* Return a document that the revision has changed and that concerns the finding, or nothing. */
static struct str find_document(const struct server_state *s, const struct relevance *c,
                                int64_t revision, struct arena *a)
{
    struct revision_comparison changed;
    bool is_done = false;
    struct err err;

    if (revision_compare_begin(s->revisions, revision - 1, revision, a, &changed, &err))
        return STR_NONE;
    while (!is_done) {
        if (revision_compare_step(s->revisions, &changed, &is_done, &err))
            return STR_NONE;
    }
    for (size_t i = 0; i < changed.count; i++) {
        const struct revision_object *before = &changed.pairs[i].before,
                                     *after = &changed.pairs[i].after;

        if (str_eq(after->kind, STR("Credential"))
                ? is_credential_used(s, c, after->name)
                : relevance_of_change(c, before->object, after->object))
            return name_document(after->kind, after->ns, after->name, a);
    }
    return STR_NONE;
}

const struct node *changes_blame(const struct server_state *s, const struct traffic_finding *f,
                                 const struct call_window *w, struct arena *a)
{
    struct revision_entry *all;
    size_t count = list_revisions(s, a, &all);
    struct relevance c = {0};

    for (size_t i = 0; i < count; i++) {
        const struct revision_entry *e = &all[i];
        struct str document;

        if (e->at_ms < f->since_ms - CHANGE_BEFORE_MS || e->at_ms > f->began_by_ms)
            continue;
        if (e->created + e->changed + e->deleted > DOCUMENTS_MAX)
            return describe(e, STR_NONE, a);
        if (!c.catalog)
            find_concerned(&c, s, f, w, a);
        document = find_document(s, &c, e->revision, a);
        if (document.n > 0)
            return describe(e, document, a);
    }
    return NULL;
}
