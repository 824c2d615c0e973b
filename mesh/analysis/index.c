/* Documents by their names, hosts, selectors and ports. */
#include "mesh/analysis/parts.h"

#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/derivation.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/snapshot/app_protocol.h"

struct validate_index *validate_index_new(struct str domain)
{
    struct validate_index *x = MEM_NEW(struct validate_index); /* its maps are empty */

    x->domain = str_copy(domain);
    return x;
}

void validate_index_free(struct validate_index *x)
{
    multimap_done(&x->by_name);
    multimap_done(&x->by_kind);
    multimap_done(&x->documented);
    multimap_done(&x->entries);
    multimap_done(&x->mesh_hosts);
    multimap_done(&x->gateway_hosts);
    multimap_done(&x->policies);
    multimap_done(&x->selectors);
    multimap_done(&x->servers);
    multimap_done(&x->related);
    str_free(x->domain);
    mem_free(x);
}

void index_file(struct multimap *m, struct str key, struct object *o, bool is_added)
{
    const struct multimap_list list = multimap_get(m, key);

    if (!is_added || list.count == 0 || list.items[list.count - 1] != o)
        multimap_set(m, key, o, is_added);
}

static struct str host_key(const struct validate_index *x, const struct object *o, struct str host,
                           struct arena *a)
{
    struct str fqdn = model_fqdn(a, host, o->meta.ns, x->domain);

    return str_has(fqdn, '*') ? STR("*") : fqdn;
}

/* ---- selectors ---- */

const struct label_selector *index_selector_of(const struct object *o)
{
    const struct policy_target *target = catalog_policy_target(o);
    enum kind_id kind = o->meta.kind->id;

    if (target)
        return &target->selector;
    if (kind == KIND_PEER_AUTHENTICATION)
        return &((const struct peer_authentication *)o->spec)->selector;
    if (kind == KIND_SIDECAR)
        return ((const struct sidecar *)o->spec)->workload_selector;
    if (kind == KIND_DESTINATION_RULE)
        return ((const struct destination_rule *)o->spec)->workload_selector;
    if (kind == KIND_SERVICE_ENTRY)
        return ((const struct service_entry *)o->spec)->workload_selector;
    return NULL;
}

static struct str namespace_key(enum kind_id kind, struct str ns, struct arena *a)
{
    return arena_printf(a, "%d %.*s", (int)kind, STR_ARG(ns));
}

static struct str selector_key(enum kind_id kind, struct str ns, const struct label *label,
                               struct arena *a)
{
    const struct label l = label ? *label : (struct label){STR(""), STR("")};

    return arena_printf(a, "%d %.*s %.*s=%.*s", (int)kind, STR_ARG(ns), STR_ARG(l.key),
                        STR_ARG(l.value));
}

/* "app" tells workloads apart best, which keeps the lists short. */
static const struct label *filing_label(const struct label_selector *s)
{
    for (size_t i = 0; s && i < s->labels.count; i++) {
        if (str_eq(s->labels.items[i].key, STR("app")))
            return &s->labels.items[i];
    }
    return s && s->labels.count ? &s->labels.items[0] : NULL;
}

static void set_selector(struct validate_index *x, struct object *o, bool is_added, struct arena *a)
{
    const struct label_selector *s = index_selector_of(o);
    enum kind_id kind = o->meta.kind->id;

    if (kind != KIND_SIDECAR && kind != KIND_PEER_AUTHENTICATION && kind != KIND_TELEMETRY &&
        kind != KIND_PROXY_CONFIG && kind != KIND_REQUEST_AUTHENTICATION && kind != KIND_SERVICE &&
        (kind != KIND_SERVICE_ENTRY || !s))
        return;
    multimap_set(&x->selectors, namespace_key(kind, o->meta.ns, a), o, is_added);
    if (kind != KIND_SERVICE)
        multimap_set(&x->selectors, selector_key(kind, o->meta.ns, filing_label(s), a), o,
                     is_added);
}

struct multimap_list index_selecting(const struct validate_index *x, enum kind_id kind,
                                     struct str ns, const struct label *label, struct arena *a)
{
    return multimap_get(&x->selectors, selector_key(kind, ns, label, a));
}

struct multimap_list index_in_namespace(const struct validate_index *x, enum kind_id kind,
                                        struct str ns, struct arena *a)
{
    return multimap_get(&x->selectors, namespace_key(kind, ns, a));
}

/* ---- servers of Gateways ---- */

enum server_family index_family_of(const struct gateway_server *s)
{
    if (str_eq(s->port.protocol, STR("HTTPS")) || str_eq(s->port.protocol, STR("TLS")))
        return SERVER_TLS;
    return app_protocol_of(s->port.protocol) == APP_HTTP ? SERVER_HTTP : SERVER_TCP;
}

struct str index_server_host(struct str host)
{
    struct str ns;

    (void)str_cut(&host, '/', &ns); /* the namespace is optional */
    return gateway_host_name(host);
}

static struct str server_key(uint32_t port, enum server_family family, struct str host,
                             struct arena *a)
{
    return arena_lower(a, arena_printf(a, "%u %d %.*s", port, (int)family, STR_ARG(host)));
}

static void set_servers(struct validate_index *x, struct object *o, bool is_added, struct arena *a)
{
    const struct gateway *g = o->spec;

    for (size_t i = 0; i < g->servers_count; i++) {
        const struct gateway_server *s = &g->servers[i];
        enum server_family family = index_family_of(s);

        index_file(&x->servers, server_key(s->port.number, family, STR(""), a), o, is_added);
        for (size_t k = 0; k < s->hosts_count; k++)
            index_file(&x->servers,
                       server_key(s->port.number, family, index_server_host(s->hosts[k]), a), o,
                       is_added);
    }
}

struct multimap_list index_servers(const struct validate_index *x, uint32_t port,
                                   enum server_family family, struct str host, struct arena *a)
{
    return multimap_get(&x->servers, server_key(port, family, host, a));
}

/* ---- all ---- */

void validate_index_set(struct validate_index *x, struct object *o, bool is_added)
{
    const struct service_entry *se = o->spec;
    const struct virtual_service *vs = o->spec;
    enum kind_id kind = o->meta.kind->id;
    _Alignas(max_align_t) char room[1024];
    struct arena a;

    arena_init_with(&a, room, sizeof(room));
    multimap_set(&x->by_name, object_label(&a, &o->meta), o, is_added);
    multimap_set(&x->by_kind, str_from(o->meta.kind->name), o, is_added);
    if (kind == KIND_SERVICE)
        multimap_set(&x->documented, host_key(x, o, o->meta.name, &a), o, is_added);
    if (kind == KIND_DESTINATION_RULE)
        multimap_set(&x->policies,
                     host_key(x, o, ((const struct destination_rule *)o->spec)->host, &a), o,
                     is_added);
    for (size_t i = 0; kind == KIND_SERVICE_ENTRY && i < se->hosts_count; i++) {
        multimap_set(&x->entries, model_service_key(&a, o->meta.ns, se->hosts[i]), o, is_added);
        index_file(&x->documented, host_key(x, o, se->hosts[i], &a), o, is_added);
    }
    for (size_t i = 0;
         kind == KIND_VIRTUAL_SERVICE && virtual_service_is_for_mesh(vs) && i < vs->hosts_count;
         i++)
        multimap_set(&x->mesh_hosts, model_fqdn(&a, vs->hosts[i], o->meta.ns, x->domain), o,
                     is_added);
    for (size_t i = 0; kind == KIND_VIRTUAL_SERVICE && vs->gateways_count && i < vs->hosts_count;
         i++)
        multimap_set(&x->gateway_hosts, model_fqdn(&a, vs->hosts[i], o->meta.ns, x->domain), o,
                     is_added);
    if (kind == KIND_GATEWAY)
        set_servers(x, o, is_added, &a);
    set_selector(x, o, is_added, &a);
    relations_set(x, o, is_added, &a);
    arena_done(&a);
}

/* The rule of a BackendTLSPolicy competes with no other, and its policy has the findings. */
static void set_derived(struct validate_index *x, struct object *o, bool is_added)
{
    if (o->meta.kind->id != KIND_DESTINATION_RULE)
        validate_index_set(x, o, is_added);
}

void validate_index_set_derivation(struct validate_index *x, const struct derivation *d)
{
    const struct object_list none = {0};
    const struct object_list old = x->derivation ? derivation_documents(x->derivation) : none;
    const struct object_list new = d ? derivation_documents(d) : none;

    for (size_t i = 0, k = 0; i < old.count || k < new.count;) {
        if (i < old.count && k < new.count &&old.items[i] == new.items[k])
            i++, k++;
        else if (i < old.count && (!d || derivation_find(d, &old.items[i]->meta) != old.items[i]))
            set_derived(x, old.items[i++], false);
        else
            set_derived(x, new.items[k++], true);
    }
    x->derivation = d;
}

/* If several objects have the label, which is a separate error, the last is returned. */
struct object *index_labelled(const struct validate_index *x, struct str label)
{
    struct multimap_list list = multimap_get(&x->by_name, label);

    return list.count ? list.items[list.count - 1] : NULL;
}

struct object *validate_index_find(const struct validate_index *x, const struct object_meta *m)
{
    struct object *o;
    struct arena a;

    arena_init(&a);
    o = index_labelled(x, object_label(&a, m));
    arena_done(&a);
    return o;
}
