#include "cmd/host/install/upgrade_documents.h"

#include "mesh/analysis/validate_set.h"
#include "mesh/base/bounded.h"
#include "mesh/base/map.h"
#include "mesh/document/decode.h"
#include "mesh/document/derivation.h"
#include "mesh/kinds/kinds.h"

/* The mesh as the API describes it. */
struct survey {
    struct arena *arena;
    struct str domain;
    struct map services; /* FQDN -> one instance of a registered service */
    struct known_workload *workloads;
    size_t workload_count, workload_room;
    struct map unsafe; /* by the labels of documents */
};

static struct labels new_labels(const struct node *from, struct arena *a)
{
    return (struct labels){ARENA_ARRAY(a, from ? from->count + 1 : 1, struct label), 0};
}

/* An instance has the number that callers address only in its service's port of the same name. */
static struct service_port read_port(const struct node *port, const struct node *service)
{
    const struct node *same = node_first(service, "ports");

    while (same && !str_eq(node_text(same, "name"), node_text(port, "name")))
        same = same->next;
    return (struct service_port){.number = (uint16_t)node_uint(same ? same : port, "number"),
                                 .target_port = (uint16_t)node_uint(port, "targetPort"),
                                 .protocol = node_text(port, "protocol")};
}

static struct known_workload *add_instance(struct survey *s, const struct node *n,
                                           const struct node *service)
{
    const struct node *ports = node_get(n, STR("ports"));
    struct known_workload *x = &NEXT_SLOT(s->workloads, s->workload_count, s->workload_room);

    *x = (struct known_workload){
        .role = node_is_true(n, "gateway") ? ROLE_OF_GATEWAY : ROLE_OF_SERVICE,
        .ns = node_text(n, "namespace"),
        .name = node_text(service, "name"),
        .account = node_text(n, "account"),
        .labels = new_labels(node_get(n, STR("labels")), s->arena),
        .ports = ARENA_ARRAY(s->arena, ports ? ports->count + 1 : 1, struct service_port)};
    for (const struct node *l = node_first(n, "labels"); l; l = l->next, x->labels.count++)
        x->labels.items[x->labels.count] = (struct label){l->key, l->text};
    for (const struct node *p = node_first(n, "ports"); p; p = p->next, x->port_count++)
        x->ports[x->port_count] = read_port(p, service);
    return x;
}

/* `described` has the services by NAMESPACE/FQDN. */
static void read_instances(struct survey *s, const struct node *item, const struct map *described)
{
    const struct node *service = map_get(described, node_text(item, "service"));
    const struct str fqdn = service ? node_text(service, "fqdn") : STR_NONE;
    size_t at;

    if (!str_find(fqdn, STR(".svc."), &at))
        return;
    for (const struct node *n = node_first(item, "endpoints.workloads"); n; n = n->next) {
        if (node_text(n, "hostId").n == 0)
            continue;
        s->domain = str_sub(fqdn, at + STR(".svc.").n, fqdn.n);
        map_put(&s->services, fqdn, add_instance(s, n, service));
    }
}

/* What a host offers without an endpoint is a gateway. Its labels are NAMESPACE/NAME:KEY=VALUE. */
static void read_gateway(struct survey *s, const struct node *host, struct str key)
{
    struct known_workload x = {.role = ROLE_OF_GATEWAY, .name = key};

    if (!str_cut(&x.name, '/', &x.ns) ||
        map_get(&s->services, model_fqdn(s->arena, x.name, x.ns, s->domain)))
        return;
    x.labels = new_labels(node_get(host, STR("labelGrants")), s->arena);
    for (const struct node *n = node_first(host, "labelGrants"); n; n = n->next) {
        struct label l = {.value = n->text};
        struct str owner;

        if (!str_cut(&l.value, ':', &owner) || !str_eq(owner, key) ||
            !str_cut(&l.value, '=', &l.key))
            continue;
        x.labels.items[x.labels.count] = l;
        x.labels.count++;
    }
    NEXT_SLOT(s->workloads, s->workload_count, s->workload_room) = x;
}

static size_t count_within(const struct node *facts, const char *list, const char *path)
{
    size_t count = 0;

    for (const struct node *item = node_first(facts, list); item; item = item->next)
        count += node_path(item, path) ? node_path(item, path)->count : 0;
    return count;
}

static void read_workloads(struct survey *s, const struct node *facts)
{
    struct map described = {0};

    s->workload_room = count_within(facts, "endpoints", "endpoints.workloads") +
                       count_within(facts, "hosts", "services");
    s->workloads = ARENA_ARRAY(s->arena, s->workload_room + 1, struct known_workload);
    for (struct node *n = node_first(facts, "services"); n; n = n->next)
        map_put(&described,
                model_service_key(s->arena, node_text(n, "namespace"), node_text(n, "fqdn")), n);
    for (const struct node *n = node_first(facts, "endpoints"); n; n = n->next)
        read_instances(s, n, &described);
    for (const struct node *host = node_first(facts, "hosts"); host; host = host->next) {
        for (const struct node *n = node_first(host, "services"); n; n = n->next)
            read_gateway(s, host, n->text);
    }
    map_done(&described);
}

static bool knows_host(void *arg, struct str fqdn, struct str ns)
{
    (void)ns; /* any namespace's service may be a destination */
    return map_get(&((const struct survey *)arg)->services, fqdn) != NULL;
}

static size_t service_ports(void *arg, struct str fqdn, struct arena *a, struct service_port **out)
{
    const struct known_workload *x = map_get(&((const struct survey *)arg)->services, fqdn);

    (void)a;
    *out = x->ports;
    return x->port_count;
}

static size_t workloads(void *arg, struct arena *a, struct known_workload **out)
{
    const struct survey *s = arg;

    (void)a;
    *out = s->workloads;
    return s->workload_count;
}

static void note_unsafe(void *arg, const struct object *o, const struct finding *x)
{
    struct survey *s = arg;

    (void)x;
    map_put(&s->unsafe, object_label(s->arena, &o->meta), s);
}

/* One that cannot be read, such as a Credential without its secrets, is left out. */
static void read_document(struct survey *s, const struct node *item, struct object_list *all)
{
    const size_t before = all->count;
    struct findings f;

    findings_init(&f, s->arena);
    documents_decode(&(struct node_document){.root = node_copy(s->arena, item)},
                     &(struct documents_how){0}, s->arena, all, &f);
    if (all->count > before && f.unsafe > 0)
        note_unsafe(s, all->items[before], NULL);
}

static void check_together(struct survey *s, const struct node *status,
                           const struct object_list *all)
{
    const struct str root_namespace = node_text(status, "rootNamespace");
    const struct validate_scope scope = {
        .trust_domain = arena_str(s->arena, node_text(status, "trustDomain")).p,
        .root_namespace = root_namespace.n ? arena_str(s->arena, root_namespace).p : NULL,
        .knows_host = knows_host,
        .service_ports = service_ports,
        .workloads = workloads,
        .arg = s};
    struct validate_index *index = validate_index_new(s->domain);
    struct derivation *derived = derive(all->items, all->count, s->domain, NULL);

    for (size_t i = 0; i < all->count; i++)
        validate_index_set(index, all->items[i], true);
    validate_index_set_derivation(index, derived);
    validate_find_unsafe(index, &scope, note_unsafe, s);
    validate_index_free(index);
    derivation_free(derived);
}

struct node *upgrade_documents_unsafe(const struct node *facts, struct arena *a)
{
    struct survey s = {.arena = a, .domain = STR("cluster.local")};
    struct node *found = node_new(a, NODE_LIST);
    struct object_list all = {0};

    if (!node_get(facts, STR("documents")))
        return NULL;
    read_workloads(&s, facts);
    for (const struct node *item = node_first(facts, "documents"); item; item = item->next)
        read_document(&s, item, &all);
    check_together(&s, node_first(facts, "status"), &all);
    for (size_t i = 0; i < all.count; i++) {
        if (map_get(&s.unsafe, object_label(a, &all.items[i]->meta)))
            node_append(found, node_copy(a, all.items[i]->node));
    }
    map_done(&s.unsafe);
    map_done(&s.services);
    return found;
}
