#include "cmd/server/explain/openings.h"

#include "cmd/server/auth/read_access.h"
#include "cmd/server/explain/policy_changes.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/catalog.h"
#include "mesh/compile/guarded.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/workload_group.h"
#include "mesh/snapshot/refusals.h"
#include "store/records/registry.h"

enum { BEFORE, AFTER, SIDES };

/* The hosts of one item. */
struct host_list {
    struct host_list *next;
    struct node *hosts;
};

struct service_changes {
    bool is_known;
    const struct policy_change *first;
};

/* The comparison of one host. */
struct comparison {
    struct openings *openings;
    struct arena *arena, scratch;
    const struct catalog *all[SIDES];
    struct host_view views[SIDES];
    const struct local_service *service; /* whose port is being compared */
    uint16_t port;
    struct service_changes *changes; /* for each service of the host */
    struct map made;                 /* the set of the comparisons that need no repetition */
    struct map reported;             /* the set of the texts of `found` */
    struct host_list *found;
};

bool openings_depend_on(enum kind_id kind)
{
    return kind != KIND_VIRTUAL_SERVICE && kind != KIND_DESTINATION_RULE &&
           kind != KIND_TELEMETRY && kind != KIND_RATE_LIMIT && !kind_is_route(kind);
}

static void report(struct comparison *c, const char *effect, struct str reason)
{
    struct openings *o = c->openings;
    struct arena *a = c->arena;
    struct str service =
        arena_printf(&c->scratch, "%.*s/%.*s", STR_ARG(c->service->ns), STR_ARG(c->service->name));
    struct str text =
        arena_printf(&c->scratch, "%.*s %u %.*s", STR_ARG(service), c->port, STR_ARG(reason));
    struct node *hosts = map_get(&o->by_text, text), *item;
    struct host_list *entry;

    if (map_put(&c->reported, text, c))
        return;
    if (!hosts) {
        item = node_new(a, NODE_MAP);
        hosts = node_new(a, NODE_LIST);
        node_set(item, STR("effect"), node_string(a, str_from(effect)));
        node_set(item, STR("service"), node_string(a, arena_str(a, service)));
        node_set(item, STR("port"), node_number(a, c->port));
        node_set(item, STR("reason"), node_string(a, arena_str(a, reason)));
        node_set(item, STR("hosts"), hosts);
        o->items = o->items ? o->items : node_new(a, NODE_LIST);
        node_append(o->items, item);
        map_put(&o->by_text, text, hosts);
    }
    entry = ARENA_NEW(a, struct host_list);
    *entry = (struct host_list){c->found, hosts};
    c->found = entry;
}

/* Is this the first time that the comparison of that name is made for the service and port? */
static bool is_first(struct comparison *c, const char *name)
{
    const size_t instance = (size_t)(c->service - c->views[BEFORE].self.services);

    return !map_put(&c->made, arena_printf(&c->scratch, "%s %zu %u", name, instance, c->port), c);
}

/* The policies of a service are compared once, and reported once for all servers of a port. */
static void compare_policies(struct comparison *c)
{
    struct service_changes *own = &c->changes[c->service - c->views[BEFORE].self.services];

    if (!is_first(c, "policies"))
        return;
    if (!own->is_known)
        *own = (struct service_changes){true, policy_changes_find(&c->views[BEFORE].catalog,
                                                                  &c->views[AFTER].catalog,
                                                                  c->service, &c->scratch)};
    for (const struct policy_change *x = own->first; x; x = x->next) {
        const struct object_meta *m = &x->policy->meta;

        report(c, "opened",
               arena_printf(&c->scratch, "%s %.*s/%.*s %s", m->kind->name, STR_ARG(m->ns),
                            STR_ARG(m->name), x->what));
    }
}

/* ---- listeners ---- */

static void compare_tokens(struct comparison *c, const struct listener *was,
                           const struct listener *now)
{
    struct map issuers = {0};

    if (was->token_count == 0 || was->protocol == APP_TCP)
        return;
    if (now->token_count == 0 || now->protocol == APP_TCP)
        report(c, "opened", STR("tokens are no longer verified"));
    /* The servers of a gateway's port share their rules. */
    if (!is_first(c,
                  arena_printf(&c->scratch, "%p %p", (void *)was->tokens, (void *)now->tokens).p))
        return;
    for (size_t i = 0; i < was->token_count; i++)
        map_put(&issuers, was->tokens[i].issuer, c);
    for (size_t i = 0; i < now->token_count; i++) {
        if (!map_get(&issuers, now->tokens[i].issuer))
            report(c, "opened",
                   arena_printf(&c->scratch, "tokens of %.*s are accepted",
                                STR_ARG(now->tokens[i].issuer)));
    }
    map_done(&issuers);
}

static bool needs_certificate(const struct listener *l)
{
    if (l->tls)
        return l->tls->client == TLS_CLIENT_REQUIRED || l->tls->client == TLS_CLIENT_MESH;
    return l->kind == LISTENER_INBOUND && l->mtls == MTLS_STRICT;
}

/* An empty list admits all. */
static bool admits_more(struct str was, struct str now)
{
    struct map words = {0};
    struct str word, rest = was;
    bool more = now.n == 0;

    while (str_next(&rest, ' ', &word))
        map_put(&words, word, &words);
    while (!more && str_next(&now, ' ', &word))
        more = !map_get(&words, word);
    map_done(&words);
    return was.n > 0 && more;
}

static bool has_same_text(const struct tls_text *a, const struct tls_text *b)
{
    return str_eq(a->file, b->file) && str_eq(a->pem, b->pem);
}

static bool admits_other_certificates(const struct tls_termination *was,
                                      const struct tls_termination *now)
{
    static const struct tls_text none;
    const struct tls_text *had, *has;

    if (!was || !now)
        return was != now;
    had = was->material.texts;
    has = now->material.texts;
    return was->client != now->client || admits_more(was->client_names, now->client_names) ||
           admits_more(was->client_pins, now->client_pins) ||
           !has_same_text(&had[TLS_TEXT_CA], &has[TLS_TEXT_CA]) ||
           (!has_same_text(&had[TLS_TEXT_CRL], &none) && has_same_text(&has[TLS_TEXT_CRL], &none));
}

static void compare_listeners(struct comparison *c, const struct listener *was,
                              const struct listener *now)
{
    if (needs_certificate(was) && !needs_certificate(now))
        report(c, "opened", STR("callers need no certificate any more"));
    else if (needs_certificate(was) && admits_other_certificates(was->tls, now->tls))
        report(c, "opened", STR("other client certificates are accepted"));
    compare_tokens(c, was, now);
    compare_policies(c);
}

/* The servers of a gateway's port are told apart by the names of their hosts. */
static const struct listener *counterpart(const struct snapshot *s, const struct listener *l)
{
    if (l->is_chain)
        return snapshot_chain(s, &l->at, l->server_name_count ? l->server_names[0] : STR_NONE);
    return l->is_bound ? snapshot_bound(s, &l->at) : snapshot_inbound(s, l->at.port);
}

/* As the agent decides: cmd/agent/ports/retained_ports.h. */
static void report_dropped(struct comparison *c)
{
    const struct catalog *all = c->all[AFTER];

    if (snapshot_refuses_callers(c->views[AFTER].rules, c->service->key) ||
        catalog_service_mtls(all->objects, all->object_count, all->root_namespace, c->service,
                             c->port)
                .mode == MTLS_STRICT)
        report(c, "closed", STR("no document names the port any more; it stays guarded"));
    else
        report(c, "opened", STR("the port leaves the mesh, and no rule guards it"));
}

static bool has_same(const struct node *a, const struct node *b, const char *path)
{
    a = node_path(a, path);
    b = node_path(b, path);
    return a && b ? node_eq(a, b) : a == b;
}

static bool group_has_port(const struct catalog *c, struct str ns, struct str name, uint16_t port)
{
    const struct object *o = catalog_object(c, KIND_WORKLOAD_GROUP, ns, name);
    const struct workload_group *g = o ? o->spec : NULL;
    bool has = false;

    for (size_t i = 0; g && i < g->template.ports_count && !has; i++)
        has = g->template.ports[i].value == port;
    return has;
}

bool openings_group_drops(const struct catalog *before, const struct catalog *after, struct str ns,
                          struct str name, uint16_t port)
{
    return group_has_port(before, ns, name, port) && !group_has_port(after, ns, name, port);
}

/* Hosts follow a WorkloadGroup by registering again, which no catalog foresees. */
static void compare_group(struct comparison *c)
{
    const struct node *specs[SIDES];

    for (size_t side = 0; side < SIDES; side++) {
        const struct object *o =
            catalog_object(c->all[side], KIND_WORKLOAD_GROUP, c->service->ns, c->service->name);

        specs[side] = o ? encode_spec(o, &c->scratch) : NULL;
    }
    if (specs[BEFORE] && !specs[AFTER])
        report(c, "closed", STR("its WorkloadGroup is deleted; the port stays guarded"));
    else if (openings_group_drops(c->all[BEFORE], c->all[AFTER], c->service->ns, c->service->name,
                                  c->port))
        report(c, "closed", STR("its WorkloadGroup no longer names it; the port stays guarded"));
    else if (specs[BEFORE] && (!has_same(specs[BEFORE], specs[AFTER], "metadata.labels") ||
                               !has_same(specs[BEFORE], specs[AFTER], "template.labels")))
        report(c, "opened",
               STR("its WorkloadGroup has other labels, which policies may not select"));
}

static bool select_port(struct comparison *c, const struct listener *l)
{
    const struct self *self = &c->views[BEFORE].self;

    c->port = l->at.port;
    c->service = NULL;
    if (l->kind == LISTENER_OUTBOUND || l->is_for_acme ||
        (l->reads_sni && !l->is_chain && l->kind == LISTENER_GATEWAY))
        return false;
    /* Instances of a service differ in port and labels. */
    for (size_t i = 0; i < self->service_count; i++) {
        if (str_eq(self->services[i].key, l->service) &&
            (!c->service || self->services[i].port == c->port))
            c->service = &self->services[i];
    }
    return c->service && read_access_allows(c->openings->reader, c->service->ns);
}

/* Only the listener of a container refuses callers while its application is not guarded. */
static bool is_guarded(const struct host_view *v, const struct listener *l)
{
    return guarded_by_listener(&v->catalog, &v->self, l);
}

static void compare_views(struct comparison *c)
{
    const struct snapshot *before = c->views[BEFORE].rules, *after = c->views[AFTER].rules;

    for (size_t i = 0; i < before->listener_count; i++) {
        const struct listener *was = before->listeners[i], *now;

        if (!select_port(c, was) || !listener_refuses_callers(was))
            continue;
        now = counterpart(after, was);
        if (now && is_guarded(&c->views[AFTER], now) && !is_guarded(&c->views[BEFORE], was))
            report(c, "guarded",
                   STR("open connections to the container from its own host are reset once"));
        if (now && !(now->reads_sni && !now->is_chain))
            compare_listeners(c, was, now);
        else if (!was->is_bound)
            report_dropped(c);
        if (now && listener_refuses_callers(now) && is_first(c, "group"))
            compare_group(c);
    }
    for (size_t i = 0; i < after->listener_count; i++) {
        const struct listener *now = after->listeners[i];

        if (now->kind == LISTENER_GATEWAY && select_port(c, now) && !counterpart(before, now))
            report(c, "opened", STR("the gateway has a new server"));
    }
}

/* ---- hosts ---- */

static struct str describe_offer(struct server_state *s, const struct registry_host *h,
                                 struct arena *a)
{
    struct registered *rows;
    size_t count = publish_offered(s->publish, h->id, a, &rows);
    struct buf text;
    struct str out;

    buf_init(&text, LIMIT_SYNC_FRAME_BYTES);
    for (size_t i = 0; i < count; i++) {
        const struct local_service *x = &rows[i].service;

        buf_printf(&text, "\n%.*s/%.*s %u %u %u %.*s", STR_ARG(x->ns), STR_ARG(x->name), x->port,
                   x->service_port, x->listen.port, STR_ARG(x->protocol));
        for (size_t k = 0; k < x->labels.count; k++)
            buf_printf(&text, " %.*s=%.*s", STR_ARG(x->labels.items[k].key),
                       STR_ARG(x->labels.items[k].value));
        for (size_t k = 0; k < x->ungranted.count; k++)
            buf_printf(&text, " !%.*s", STR_ARG(x->ungranted.items[k].key));
    }
    out = arena_str(a, buf_str(&text));
    buf_done(&text);
    return out;
}

/* Returns the head of a list that is never empty itself, or NULL if rules cannot be compiled. */
static struct host_list *compare_host(struct comparison *c, struct server_state *s,
                                      const struct registry_host *h)
{
    struct host_list *head = NULL;
    struct err ignored; /* the host counts as skipped */
    size_t made = 0;

    while (made < SIDES &&
           host_view_make(s, c->all[made], h, STR_NONE, STR_NONE, &c->views[made], &ignored) == 0)
        made++;
    if (made == SIDES) {
        c->changes = ARENA_ARRAY(&c->scratch, c->views[BEFORE].self.service_count + 1,
                                 struct service_changes);
        compare_views(c);
        head = ARENA_NEW(c->arena, struct host_list);
        *head = (struct host_list){.next = c->found};
    }
    while (made > 0)
        host_view_done(&c->views[--made]);
    return head;
}

void openings_examine(struct openings *o, struct server_state *s, const struct catalog *before,
                      const struct catalog *after, const struct registry_host *h, struct arena *a)
{
    struct comparison c = {.openings = o, .arena = a, .all = {before, after}};
    struct host_list *head;
    struct str offer;

    arena_init(&c.scratch);
    offer = describe_offer(s, h, &c.scratch);
    head = map_get(&o->by_offer, offer);
    if (!head && (head = compare_host(&c, s, h)))
        map_put(&o->by_offer, offer, head);
    o->skipped += !head;
    for (struct host_list *l = head ? head->next : NULL; l; l = l->next)
        node_append(l->hosts, node_string(a, arena_str(a, h->name)));
    map_done(&c.made);
    map_done(&c.reported);
    arena_done(&c.scratch);
}

void openings_done(struct openings *o)
{
    map_done(&o->by_text);
    map_done(&o->by_offer);
}

void openings_write(const struct openings *o, struct json_writer *w)
{
    json_object(w, "ports");
    json_uint(w, "skipped", o->skipped);
    json_array(w, "affected");
    for (const struct node *n = o->items ? o->items->first : NULL; n; n = n->next)
        json_node(w, NULL, n);
    json_end(w);
    json_end(w);
}
