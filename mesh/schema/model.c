#include "mesh/schema/model.h"

#include "mesh/base/concat.h"
#include "mesh/schema/container_port.h"
#include "mesh/schema/instance_state.h"


bool service_is_exported(const struct service *s, struct str ns)
{
    struct str rest = s->export_to, item;

    if (rest.n == 0)
        return true;
    while (str_next(&rest, ' ', &item)) {
        if (str_eq(item, STR("*")) || str_eq(str_eq(item, STR(".")) ? s->ns : item, ns))
            return true;
    }
    return false;
}

struct str labels_get(const struct labels *l, struct str key)
{
    for (size_t i = 0; i < l->count; i++) {
        if (str_eq(l->items[i].key, key))
            return l->items[i].value;
    }
    return STR_NONE;
}

static bool has_label(const struct labels *have, const struct label *want)
{
    for (size_t i = 0; i < have->count; i++) {
        if (str_eq(have->items[i].key, want->key))
            return str_eq(have->items[i].value, want->value);
    }
    return false;
}

bool labels_match(const struct labels *have, const struct labels *want)
{
    for (size_t i = 0; i < want->count; i++) {
        if (!has_label(have, &want->items[i]))
            return false;
    }
    return true;
}

struct str model_fqdn(struct arena *a, struct str host, struct str ns, struct str domain)
{
    struct addr ip;
    struct str name = arena_lower(a, host);

    /* One trailing dot means nothing to a matcher, but a name that has it is complete. */
    if (name.n > 1 && name.p[name.n - 1] == '.')
        name.n--;
    if (name.n == 0 || str_has(host, '.') || str_has(name, '*') || addr_parse_ip(name, &ip))
        return name;
    return CONCAT(a, name, STR("."), ns, STR(".svc."), domain);
}

struct str model_gateway_ref(struct arena *a, struct str ref, struct str ns)
{
    struct str name = ref, first;

    if (str_eq(ref, STR("mesh")))
        return ref;
    if (str_cut(&name, '/', &first)) {
        if (!str_eq(first, STR(".")))
            return ref;
    } else if (str_cut(&name, '.', &first)) {
        struct str rest = name;

        name = first;
        if (!str_cut(&rest, '.', &ns))
            ns = rest;
    }
    return CONCAT(a, ns, STR("/"), name);
}

struct str model_service_key(struct arena *a, struct str ns, struct str fqdn)
{
    return CONCAT(a, ns, STR("/"), fqdn);
}

uint16_t model_target(const struct local_service *s, uint16_t number, uint16_t target)
{
    bool is_registered =
        number == s->service_port || (target && target == container_port_named(&s->labels, s->port));

    return is_registered ? s->port : target;
}

struct addr model_service_address(const struct local_service *s, const struct addr *host)
{
    struct addr at = s->listen.family && !addr_is_any(&s->listen) ? s->listen : *host;

    at.port = 0;
    return at;
}

const struct addr *model_local_address(const struct self *self)
{
    return self->private_address.family ? &self->private_address : &self->address;
}

static uint64_t add_to_digest(uint64_t digest, uint64_t more)
{
    return str_hash((struct str){(const char *)(const uint64_t[]){digest, more}, 2 * sizeof(more)});
}

static uint64_t add_labels_to_digest(uint64_t digest, const struct labels *l)
{
    for (size_t i = 0; i < l->count; i++)
        digest = add_to_digest(digest + str_hash(l->items[i].key), str_hash(l->items[i].value));
    return add_to_digest(digest, l->count);
}

static uint64_t add_address_to_digest(uint64_t digest, const struct addr *at)
{
    return add_to_digest(digest + str_hash((struct str){(const char *)at->ip, sizeof(at->ip)}),
                         (uint64_t)at->family << 16 | at->port);
}

uint64_t model_service_digest(const struct local_service *s)
{
    const struct str texts[] = {s->key,      s->ns,       s->name,     s->fqdn,  s->account,
                                s->identity, s->instance, s->protocol, s->consul};
    const uint16_t numbers[] = {s->port,         s->service_port, s->former_port,        s->is_gateway,
                                s->calls.is_set, s->lacks_rules,  s->takes_proxy_header, (uint16_t)s->underscores};
    uint64_t digest = str_hash((struct str){(const char *)numbers, sizeof(numbers)});

    for (size_t i = 0; i < COUNT(texts); i++)
        digest = add_to_digest(digest, str_hash(texts[i]));
    digest = add_labels_to_digest(digest, &s->labels);
    digest = add_labels_to_digest(digest, &s->ungranted);
    digest = add_labels_to_digest(digest, &s->namespace_only);
    digest = add_address_to_digest(digest, &s->listen);
    digest = add_address_to_digest(digest, &s->app);
    return s->successor ? add_to_digest(digest, model_service_digest(s->successor)) : digest;
}

bool model_has_callers(const struct local_service *s)
{
    return s->calls.is_set || labels_get(&s->labels, STR(CALLERS_LABEL)).n > 0;
}

bool model_is_only_listed(const struct local_service *s)
{
    return s->is_gateway && s->consul.n > 0;
}

bool service_is_only_listed(const struct service *s)
{
    return s->listed && s->port_count == 0;
}

/* That of all services of the kind, if it is one; else `ns`. */
static struct str common_namespace(const struct local_service *services, size_t count, bool of_gateways, struct str ns)
{
    const struct local_service *first = NULL;

    for (size_t i = 0; i < count; i++) {
        if (model_is_gateway(&services[i]) != of_gateways)
            continue;
        if (first && !str_eq(services[i].ns, first->ns))
            return ns;
        first = &services[i];
    }
    return first ? first->ns : ns;
}

static bool has_default_caller(const struct local_service *s, struct str value)
{
    return !s->is_gateway && str_eq(labels_get(&s->labels, STR(DEFAULT_CALLER_LABEL)), value);
}

struct caller model_caller(const struct local_service *services, size_t count, struct str ns)
{
    static const struct labels none;
    const struct local_service *one = NULL, *gateway = NULL, *chosen = NULL;
    struct caller c = {.ns = ns, .labels = &none};
    size_t gateways = 0;
    bool has_several = false; /* services, of whatever many instances */

    for (size_t i = 0; i < count; i++) {
        c.has_others = c.has_others || model_has_callers(&services[i]);
        if (has_default_caller(&services[i], STR("true")))
            chosen = &services[i];
        if (model_is_gateway(&services[i])) {
            gateway = &services[i];
            gateways++;
        } else if (!has_default_caller(&services[i], STR("false")) && !model_is_only_listed(&services[i])) {
            has_several = has_several || (one && !(str_eq(one->name, services[i].name) && str_eq(one->ns, services[i].ns)));
            one = &services[i];
        }
    }
    c.is_gateway = gateways > 0 && !one && !c.has_others;
    if (chosen)
        c.service = chosen;
    else if (!c.has_others)
        c.service = c.is_gateway && gateways == 1 ? gateway : has_several ? NULL : one;
    if (c.service) {
        c.ns = c.service->ns;
        c.labels = &c.service->labels;
    } else if (c.has_others || c.is_gateway) {
        c.ns = common_namespace(services, count, c.is_gateway, ns);
    }
    return c;
}

bool workload_may_be_tried(const struct workload *w)
{
    return w->withdrawn.n > 0 && w->refusing_port > 0 &&
           instance_state_of(w->withdrawn) != INSTANCE_DEREGISTERED;
}

bool workload_is_unhealthy(const struct workload *w)
{
    const enum instance_state s = instance_state_of(w->withdrawn);

    return s != INSTANCE_SERVING && s != INSTANCE_DRAINED && s != INSTANCE_DEREGISTERED &&
           s != INSTANCE_UNCHECKED;
}

bool model_is_gateway(const struct local_service *s)
{
    return s->is_gateway && !model_has_callers(s) && !model_is_only_listed(s);
}

bool labels_have_key(const struct labels *l, struct str key)
{
    for (size_t i = 0; i < l->count; i++) {
        if (str_eq(l->items[i].key, key))
            return true;
    }
    return false;
}
