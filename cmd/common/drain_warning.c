#include "cmd/common/drain_warning.h"

#include "mesh/base/printable.h"

static bool is_on_host(const struct node *instance, struct str host)
{
    return str_eq(node_text(instance, "host"), host) || str_eq(node_text(instance, "hostId"), host);
}

/* Return NAMESPACE/NAME, or empty. */
static struct str name_of(const struct node *item, struct arena *a)
{
    struct str fqdn = node_text(item, "service"), ns, name;

    if (!str_cut(&fqdn, '/', &ns) || !str_cut(&fqdn, '.', &name))
        return STR_NONE;
    return arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(name));
}

const struct node *drain_taken_instance(const struct drain_target *t, const struct node *item,
                                        struct arena *a)
{
    const struct node *own = node_first(item, "endpoints.workloads");
    const struct str name = name_of(item, a);

    while (own && (!is_on_host(own, t->host) || node_text(own, "withdrawn").n))
        own = own->next;
    if (!own || node_is_true(own, "gateway") || name.n == 0)
        return NULL;
    if (t->service.n &&
        !str_eq(name, arena_printf(a, "%s%.*s", str_has(t->service, '/') ? "" : "default/",
                                   STR_ARG(t->service))))
        return NULL;
    return own;
}

bool drain_leaves_instance(const struct drain_target *t, const struct node *item)
{
    for (const struct node *n = node_first(item, "endpoints.workloads"); n; n = n->next) {
        if (!is_on_host(n, t->host) && !node_text(n, "withdrawn").n &&
            !node_is_true(n, "lastResort"))
            return true;
    }
    return false;
}

struct str drain_warning(const struct drain_target *t, const struct node *item, struct arena *a)
{
    if (!drain_taken_instance(t, item, a) || drain_leaves_instance(t, item))
        return STR_NONE;
    return arena_printf(
        a, "no other host serves %.*s, so calls to it fail until weft host undrain %.*s",
        STR_ARG(name_of(item, a)), STR_ARG(t->host));
}

int drain_check_reason(struct str reason, struct err *err)
{
    struct str rest = reason;

    while (rest.n > 0 && printable_size(rest) > 0)
        rest = str_sub(rest, printable_size(rest), rest.n);
    if (rest.n > 0 || reason.n > DRAIN_REASON_BYTES)
        return err_set(err, ERR_INVALID, "the reason must be one line of up to %u bytes",
                       DRAIN_REASON_BYTES);
    return 0;
}
