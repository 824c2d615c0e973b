/* A team that has a part of a host keeps to it when the routes of the other namespaces go.
 *
 * The documents then no longer show that the host is shared, so a row of the store does. It is
 * written before the change that takes such a route away, and lasts until an administrator deletes
 * the team's routes for the host, or the team gives up a host that it has whole. */
#include "cmd/server/auth/confine_parts.h"
#include "cmd/server/state/module.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/os/log.h"
#include "store/records/share_rows.h"

bool editor_has_only_part(struct editor *e, struct str host)
{
    struct str rest = e->limits->namespaces, ns, holder;
    struct err err;

    while (str_next(&rest, ',', &ns)) {
        if (share_row_get(e->limits->server->store, str_trim(ns), host, &e->arena, &holder, &err)) {
            log_error("a host counts as shared host=%.*s: %s", STR_ARG(host), err.text);
            return true;
        }
        if (holder.n > 0 && !editor_owns(e, holder))
            return true;
    }
    return false;
}

struct hosts {
    const struct str *items;
    size_t count;
};

/* Return the hosts for which a document may have HTTP rules at a gateway. */
static struct hosts hosts_of(const struct object *o)
{
    static const struct str any = STR_INIT("*");
    const struct virtual_service *vs = o->spec;
    const struct route_hooks *route = o->meta.kind->route;
    struct hosts named = {0};

    if (o->meta.kind->id == KIND_VIRTUAL_SERVICE && vs->gateways_count > 0 && vs->http_count > 0)
        return (struct hosts){vs->hosts, vs->hosts_count};
    if (!route || !route->add_requests)
        return (struct hosts){0};
    named.count = route->hosts(o, &named.items);
    return named.count ? named : (struct hosts){&any, 1};
}

static bool keeps_hosts(const struct object *old, const struct object *o, struct arena *a)
{
    const struct node *before = encode_spec(old, a), *after = encode_spec(o, a);
    struct str fields = STR("hosts gateways exportTo hostnames parentRefs"), name;
    bool does = hosts_of(o).count > 0;

    while (does && str_next(&fields, ' ', &name)) {
        const struct node *x = node_get(before, name), *y = node_get(after, name);

        does = x && y ? node_eq(x, y) : x == y;
    }
    return does;
}

struct departure {
    struct confinement limits; /* for each namespace in turn */
    struct editor editor;
    struct arena arena;
    struct str author;        /* the namespaces of the editor who makes the change, or empty */
    struct object_list moved; /* stored routes that are deleted, or get other hosts or gateways */
    struct map deleted;       /* a set of their labels */
    struct multimap left;     /* host in lower case -> those routes */
    struct map kept;          /* a set of NAMESPACE/HOST, of the routes that are not deleted */
    struct arena *ended_arena;
    struct confine_share *ended;
};

/* Would the editor of its namespace be refused the document with one rule for all of the host? */
static bool is_part(struct departure *d, const struct object *o, struct str host)
{
    struct editor *e = &d->editor;
    struct object whole = *o;
    struct virtual_service vs;
    struct http_rule any = {0};
    struct findings ignored;
    struct confine_review r = {.editor = e, .object = &whole, .findings = &ignored};

    findings_init(&ignored, &e->arena);
    d->limits.namespaces = e->sharing.namespaces = o->meta.ns;
    e->comparisons = e->sharing.comparisons = 0;
    e->exceeds_given = false;
    if (o->meta.kind->id == KIND_VIRTUAL_SERVICE) {
        vs = *(const struct virtual_service *)o->spec;
        vs.hosts = &host;
        vs.http = &any;
        vs.hosts_count = vs.http_count = 1;
        whole.spec = &vs;
        review_check_gateways(&r);
    } else {
        SERVER_MODULES_CALL(review_whole_host, &r, host);
    }
    return e->exceeds_given;
}

static struct str key_of(struct departure *d, const struct object *o, struct str host)
{
    return arena_lower(&d->arena, model_service_key(&d->arena, o->meta.ns, host));
}

/* Return another namespace whose route for the host, or for a wildcard of it, moves. */
static struct str find_leaver(struct departure *d, struct str ns, struct str host)
{
    struct arena *a = &d->arena;
    struct str rest = arena_lower(a, host), name = rest, label;

    for (;;) {
        const struct multimap_list list = multimap_get(&d->left, name);

        for (size_t i = 0; i < list.count; i++) {
            const struct object *o = list.items[i];

            if (!str_eq(o->meta.ns, ns))
                return o->meta.ns;
        }
        if (str_eq(name, STR("*")))
            return STR_NONE;
        name = str_cut(&rest, '.', &label) ? arena_printf(a, "*.%.*s", STR_ARG(rest)) : STR("*");
    }
}

static int keep_part(struct departure *d, const struct object *o, struct str host, struct err *err)
{
    struct store *store = d->limits.server->store;
    const struct str leaver = find_leaver(d, o->meta.ns, host);
    struct str holder;

    map_put(&d->kept, key_of(d, o, host), d);
    if (leaver.n == 0 || str_eq(o->meta.ns, d->editor.root.root_namespace))
        return 0;
    if (share_row_get(store, o->meta.ns, host, &d->arena, &holder, err))
        return -1;
    return holder.n == 0 && is_part(d, o, host)
               ? share_row_put(store, o->meta.ns, host, leaver, err)
               : 0;
}

static int end_part(struct departure *d, const struct object *o, struct str host, struct err *err)
{
    struct arena *a = d->ended_arena;
    struct confine_share *share;
    struct str holder;

    if (share_row_get(d->limits.server->store, o->meta.ns, host, &d->arena, &holder, err))
        return -1;
    if (holder.n == 0 || map_get(&d->kept, key_of(d, o, host)) ||
        (d->author.n > 0 && is_part(d, o, host)))
        return 0;
    share = ARENA_NEW(a, struct confine_share);
    *share = (struct confine_share){d->ended, arena_str(a, o->meta.ns), arena_str(a, host)};
    d->ended = share;
    return 0;
}

typedef int host_fn(struct departure *d, const struct object *o, struct str host, struct err *err);

static int each_host(struct departure *d, const struct object *o, host_fn *fn, struct err *err)
{
    const struct hosts hosts = hosts_of(o);

    for (size_t i = 0; i < hosts.count; i++) {
        if (fn(d, o, hosts.items[i], err))
            return -1;
    }
    return 0;
}

static void find_moved(struct departure *d, const struct object_list *objects,
                       size_t deletion_count)
{
    struct arena *a = &d->arena;

    for (size_t i = 0; i < objects->count; i++) {
        struct object *old = validate_index_find(d->limits.stored, &objects->items[i]->meta);
        const struct hosts hosts = old ? hosts_of(old) : (struct hosts){0};
        const bool is_deleted = i + deletion_count >= objects->count;

        if (hosts.count == 0 || (!is_deleted && keeps_hosts(old, objects->items[i], a)))
            continue;
        object_list_add(&d->moved, a, old);
        if (is_deleted)
            map_put(&d->deleted, object_label(a, &old->meta), d);
        for (size_t k = 0; k < hosts.count; k++)
            multimap_add(&d->left, arena_lower(a, hosts.items[k]), old);
    }
}

int confine_keep_shares(const struct confinement *limits, const struct object_list *objects,
                        size_t deletion_count, struct arena *a, struct confine_share **ended,
                        struct err *err)
{
    struct departure d = {.limits = *limits, .author = limits->namespaces, .ended_arena = a};
    int rc = 0;

    find_moved(&d, objects, deletion_count);
    if (d.moved.count > 0)
        editor_init(&d.editor, &d.limits);
    for (size_t i = 0; rc == 0 && d.moved.count > 0 && i < limits->object_count; i++) {
        const struct object *o = limits->objects[i];

        if (hosts_of(o).count > 0 && !map_get(&d.deleted, object_label(&d.arena, &o->meta)))
            rc = each_host(&d, o, keep_part, err);
    }
    for (size_t i = 0; rc == 0 && i < d.moved.count; i++)
        rc = each_host(&d, d.moved.items[i], end_part, err);
    *ended = d.ended;
    map_done(&d.kept);
    multimap_done(&d.left);
    map_done(&d.deleted);
    editor_done(&d.editor);
    arena_done(&d.arena);
    return rc ? err_wrap(err, "the shares of a host cannot be recorded; nothing was changed") : 0;
}

void confine_end_shares(const struct server_state *s, const struct confine_share *ended)
{
    struct err err;

    for (; ended; ended = ended->next) {
        if (share_row_put(s->store, ended->ns, ended->host, STR_NONE, &err))
            log_error("a host counts as shared host=%.*s: %s", STR_ARG(ended->host), err.text);
    }
}
