#include "cmd/agent/health/last_instance.h"

#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/common/drain_warning.h"
#include "mesh/expr/match.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/object.h"
#include "mesh/schema/service_name.h"
#include "mesh/snapshot/snapshot.h"

void last_instance_ask(struct agent_state *a, const struct drains *d)
{
    for (size_t i = 0; a->uplink && i < a->self.service_count; i++) {
        const struct local_service *s = &a->self.services[i];

        if (!s->is_gateway && drains_has(d, s))
            agent_subscribe(a, s->key);
    }
}

static bool is_served_elsewhere(const struct agent_state *a, struct str key,
                                const struct labels *wanted)
{
    for (size_t i = 0; i < a->catalog.workload_count; i++) {
        const struct workload *x = a->catalog.workloads[i];

        if (str_eq(x->service, key) && !str_eq(x->host_id, a->self.host_id) && !x->withdrawn.n &&
            !x->is_last_resort && labels_match(&x->labels, wanted))
            return true;
    }
    return false;
}

static bool has_other_host(const struct agent_state *a, struct str key)
{
    return is_served_elsewhere(a, key, &(const struct labels){0});
}

/* Is it the last of its version, or of a subset that this agent knows? */
static bool is_last_of_kind(const struct agent_state *a, const struct local_service *s,
                            struct str key)
{
    struct label version = {STR("version"), labels_get(&s->labels, STR("version"))};
    bool is = !is_served_elsewhere(a, key, &(const struct labels){&version, version.value.n > 0});
    struct str fqdn = key, ns;
    struct arena arena;

    (void)str_cut(&fqdn, '/', &ns); /* a key has both */
    arena_init(&arena);
    for (size_t i = 0; !is && i < a->catalog.object_count; i++) {
        const struct object *o = a->catalog.objects[i];
        const struct destination_rule *r = o->spec;

        if (o->meta.kind->id != KIND_DESTINATION_RULE ||
            !match_host(model_fqdn(&arena, r->host, o->meta.ns, a->catalog.domain), fqdn))
            continue;
        for (size_t k = 0; !is && k < r->subsets_count; k++)
            is = labels_match(&s->labels, &r->subsets[k].labels) &&
                 !is_served_elsewhere(a, key, &r->subsets[k].labels);
    }
    arena_done(&arena);
    return is;
}

static bool is_served(const struct agent_state *a, const struct drains *d, struct str key)
{
    for (size_t i = 0; i < a->self.service_count; i++) {
        if (str_eq(a->self.services[i].key, key) && !drains_has(d, &a->self.services[i]))
            return true;
    }
    return has_other_host(a, key);
}

/* The services of services.d have no key yet. Empty for one that is refused. */
static struct str find_key(const struct agent_state *a, const struct local_service *s)
{
    for (size_t i = 0; i < a->self.service_count; i++) {
        if (str_eq(a->self.services[i].ns, s->ns) && str_eq(a->self.services[i].name, s->name))
            return a->self.services[i].key;
    }
    return STR_NONE;
}

void last_instance_write(struct agent_state *a, const struct drains *d,
                         const struct local_service *s, struct json_writer *w)
{
    struct str key = find_key(a, s);

    if (s->is_gateway || key.n == 0 || !map_get(&a->catalog.subscribed, key))
        return;
    agent_refresh_catalog(a);
    json_bool(w, "servedElsewhere", is_served(a, d, key));
}

/* Subscribe to the service, and return its key once its instances are in the catalog. */
static struct str look_up(struct agent_state *a, const struct local_service *s)
{
    if (!a->uplink || s->is_gateway || find_key(a, s).n == 0)
        return STR_NONE;
    agent_subscribe(a, find_key(a, s));
    agent_refresh_catalog(a);
    return map_get(&a->catalog.subscribed, find_key(a, s)) ? find_key(a, s) : STR_NONE;
}

bool last_instance_has_other_hosts(struct agent_state *a, const struct local_service *s)
{
    const struct str key = look_up(a, s);

    for (size_t i = 0; key.n && i < a->catalog.workload_count; i++) {
        const struct workload *x = a->catalog.workloads[i];

        if (str_eq(x->service, key) && !str_eq(x->host_id, a->self.host_id) &&
            (x->withdrawn.n == 0 || workload_is_unhealthy(x)))
            return true;
    }
    return false;
}

/* Is `s` the first of its service that serves here, and does the drain take all that do? */
static bool takes_all(const struct agent_state *a, const struct health *h, struct str service,
                      const struct local_service *s)
{
    const struct service_name drained = service_name_read(service);
    const struct local_service *first = NULL;

    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct local_service *x = &a->local.services[i];

        if (!str_eq(x->ns, s->ns) || !str_eq(x->name, s->name) || health_withdrawn(h, x).n)
            continue;
        if (service.n && !service_name_is(&drained, x))
            return false;
        first = first ? first : x;
    }
    return first == s;
}

/* List the services that would have no instance left, or `by_version` only none of their version.
 * Returns true if the instances of one are not known yet. */
static bool write_last(struct agent_state *a, const struct health *h, struct str service,
                       bool by_version, struct json_writer *w)
{
    bool is_pending = false;

    json_array(w, by_version ? "lastOfVersion" : "last");
    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];
        struct str key;

        if (s->is_gateway || agent_is_refused(a, s) || !takes_all(a, h, service, s))
            continue;
        key = look_up(a, s);
        is_pending |= key.n == 0;
        if (key.n && is_last_of_kind(a, s, key) && has_other_host(a, key) == by_version)
            json_strf(w, NULL, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name));
    }
    json_end(w);
    return is_pending;
}

void last_instance_preview(struct agent_state *a, const struct health *h, struct str service,
                           struct json_writer *w)
{
    bool is_pending;

    is_pending = write_last(a, h, service, false, w);
    is_pending |= write_last(a, h, service, true, w);
    json_bool(w, "pending", is_pending && a->uplink);
    json_bool(w, "needsForce", false);
}

/* Is `s` the first of its service here, and are all of them drained? */
static bool is_first_of_drained(const struct agent_state *a, const struct drains *d,
                                const struct local_service *s)
{
    for (const struct local_service *x = a->local.services;
         x < a->local.services + a->local.service_count; x++) {
        if (str_eq(x->ns, s->ns) && str_eq(x->name, s->name) && (x < s || !drains_has(d, x)))
            return false;
    }
    return true;
}

bool last_instance_warn(struct agent_state *a, const struct drains *d, struct str service,
                        struct buf *out)
{
    const struct service_name drained = service_name_read(service);
    bool is_known = true;
    struct arena arena;

    arena_init(&arena);
    for (size_t i = 0; a->uplink && i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];
        struct str key;

        if (s->is_gateway || agent_is_refused(a, s) || !is_first_of_drained(a, d, s) ||
            (service.n && !(str_eq(drained.ns, s->ns) && str_eq(drained.service, s->name))))
            continue;
        key = look_up(a, s);
        is_known &= key.n > 0;
        if (key.n && is_last_of_kind(a, s, key))
            buf_printf(out, "warning: %s\n",
                       str_cstr(drain_local_warning(
                           arena_printf(&arena, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name)),
                           has_other_host(a, key), service, &arena)));
    }
    arena_done(&arena);
    return is_known;
}
