#include "cmd/operation/service_lookup.h"

#include "cmd/common/tell.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/missing_service.h"

struct str service_label(struct arena *a, const struct node *service)
{
    return arena_printf(a, "%.*s/%.*s", STR_ARG(node_text(service, "namespace")),
                        STR_ARG(node_text(service, "name")));
}

static int fetch(struct call *c, struct str ns, struct str name, const struct node **out)
{
    struct err err;

    *out = NULL;
    if (ns.n == 0 || name.n == 0)
        return -1;
    if (call_send_json(c, "GET",
                       arena_printf(&c->arena, "/v1/services/%s/%s", call_escaped(&c->arena, ns),
                                    call_escaped(&c->arena, name)),
                       &err))
        return tell_failure(c->user, &err);
    if (c->status == 200)
        *out = c->root;
    return c->status == 200 || c->status == 404 ? -1 : call_refused(c);
}

int service_lookup(struct call *c, struct str name, const char *usual_ns, const struct node **out)
{
    struct str ns = str_from(usual_ns ? usual_ns : "default"), first, second;
    const struct str whole = name;
    const bool has_namespace = str_cut(&name, '/', &ns);
    int code = fetch(c, ns, name, out);

    if (code >= 0 || *out || has_namespace || !str_cut(&name, '.', &first) ||
        !str_next(&name, '.', &second))
        return code;
    if (name.n > 0) /* an imported service has its host name for a name */
        code = fetch(c, second, whole, out);
    if (code >= 0 || *out)
        return code;
    return fetch(c, str_eq(second, STR("mesh")) ? ns : second, first, out);
}

/* Is it the short name of a service that was imported as NAME.NAMESPACE.svc.DOMAIN? */
static bool abbreviates(struct arena *a, struct str name, const struct node *service)
{
    struct str ns = node_text(service, "namespace");

    (void)str_cut(&name, '/', &ns); /* the namespace is optional */
    return str_starts(node_text(service, "name"),
                      arena_printf(a, "%.*s.%.*s.svc.", STR_ARG(name), STR_ARG(ns)));
}

/* Return the items of /v1/services that have the missing name, as a list, and compare the others
 * with it. */
static const struct node *find_namesakes(struct call *c, struct missing_service *m)
{
    struct node *found = node_new(&c->arena, NODE_LIST);
    const struct node *all = call_try_json(c, "GET", STR("/v1/services"));

    for (const struct node *n = node_first(all, "items"); n; n = n->next) {
        if (str_eq(node_text(n, "name"), m->name) || abbreviates(&c->arena, m->name, n))
            node_append(found, node_copy(&c->arena, n));
        else
            missing_service_compare(m, node_text(n, "name"), service_label(&c->arena, n));
    }
    return found;
}

int service_require(struct call *c, struct str name, const char *ns, bool may_guess,
                    const struct node **out)
{
    struct missing_service missing = {.arena = &c->arena, .name = name};
    const struct node *others;
    struct str advice = STR_NONE;
    int code = service_lookup(c, name, ns, out);

    if (code >= 0 || *out)
        return code;
    others = find_namesakes(c, &missing);
    if (others->count == 1 && may_guess)
        code =
            fetch(c, node_text(others->first, "namespace"), node_text(others->first, "name"), out);
    if (code >= 0 || *out)
        return code;
    for (const struct node *n = others->first; n; n = n->next)
        advice = arena_printf(&c->arena, "%.*s%s%.*s", STR_ARG(advice), advice.n ? " or " : "",
                              STR_ARG(service_label(&c->arena, n)));
    if (advice.n > 0)
        return tell_error(c->user, EXIT_NOT_FOUND,
                          "there is no service %.*s in this namespace; write %.*s", STR_ARG(name),
                          STR_ARG(advice));
    advice = missing_service_text(&missing, STR_NONE);
    return tell_error(c->user, EXIT_NOT_FOUND, "%.*s", STR_ARG(advice));
}

struct str service_name_identity(struct call *c, struct str identity, struct str trust_domain)
{
    const struct str prefix = arena_printf(&c->arena, "%.*s/ns/", STR_ARG(trust_domain));
    struct str account = identity, ns, word, id;
    struct err ignored;

    if (str_starts(account, STR("spiffe://")))
        account = str_sub(account, strlen("spiffe://"), account.n);
    if (!str_starts(account, prefix))
        return identity;
    account = str_sub(account, prefix.n, account.n);
    if (!str_cut(&account, '/', &ns) || !str_cut(&account, '/', &word))
        return identity;
    id = identity_host_of_account(account, &c->arena);
    if (id.n > 0) {
        if (call_send_json(c, "GET", arena_printf(&c->arena, "/v1/hosts/%.*s", STR_ARG(id)),
                           &ignored))
            c->status = 0;
        if (c->status == 200)
            return arena_printf(&c->arena, "host:%.*s", STR_ARG(node_text(c->root, "name")));
        if (c->status == 404)
            return arena_printf(&c->arena, "%.*s/%.*s" SERVICE_HOST_GONE, STR_ARG(ns),
                                STR_ARG(account));
    }
    return arena_printf(&c->arena, "%.*s/%.*s", STR_ARG(ns), STR_ARG(account));
}

const struct node *service_ask_hosts(struct call *c, const char *subject, struct str ns,
                                     struct str name)
{
    struct json_writer *w = call_object(c);

    json_bool(w, subject, true);
    if (name.n)
        json_str(w, "service", arena_printf(&c->arena, "%.*s.%.*s", STR_ARG(name), STR_ARG(ns)));
    return node_first(call_try_json(c, "POST", STR("/v1/requests")), "items");
}
