/* Reads the documents, and refuses a rollout or starts it. */
#include "cmd/modules/rollout/common/parts.h"
#include "cmd/operation/service_lookup.h"
#include "cmd/operation/tree.h"
#include "mesh/base/clock.h"

static int list_documents(struct call *c, const char *plural, struct str ns, struct node *list)
{
    const int code = call_ask_json(
        c, "GET",
        arena_printf(&c->arena, "/v1/%s%s%.*s", plural, ns.n ? "?namespace=" : "", STR_ARG(ns)));

    for (const struct node *n = code < 0 ? node_first(c->root, "items") : NULL; n; n = n->next)
        node_append(list, node_copy(&c->arena, n));
    return code;
}

/* Return the service whose rollout has this route, or an empty text. A hold of the new version ends
 * a rollout that cannot be taken back. */
static struct str rolling_service(struct rollout *x, const struct node *route)
{
    struct arena *a = &x->call.arena;
    const struct node *annotation = weights_parse(weights_annotation(route), a);
    const struct str service = node_text(annotation, "service");

    if (str_eq(service, x->label) && str_eq(node_text(annotation, "to"), x->options.hold) &&
        weights_why_kept(annotation, node_path(x->plan.versions.service, "endpoints"), a).n)
        return STR_NONE;
    return service;
}

static int leave_unchanged(struct rollout *x, struct str why)
{
    rollout_report(x, "unchanged");
    tell(x->user, TELL_RESULT, "%.*s", STR_ARG(why));
    return EXIT_DONE;
}

static int abort_rollout(struct rollout *x, struct node *routes)
{
    struct arena *a = &x->call.arena;
    int code;

    for (struct node *n = routes->first; n; n = n->next) {
        if (!str_eq(rolling_service(x, n), x->label))
            tree_remove(n);
    }
    if (routes->count == 0)
        return leave_unchanged(x,
                               arena_printf(a, "no rollout of %.*s is running", STR_ARG(x->label)));
    code = rollout_require_way_back(x, routes);
    for (struct node *n = routes->first; n && code < 0; n = n->next)
        weights_restore(n, a);
    return code < 0 ? rollout_finish(x, routes, "taken back", STR("aborted")) : code;
}

/* A port without a protocol is detected, and may have requests. */
static int require_requests(struct rollout *x)
{
    const struct node *n = node_first(x->plan.versions.service, "service.ports"), *tcp = NULL;
    bool has_requests = false;

    for (; n; n = n->next) {
        const struct str protocol = arena_lower(&x->call.arena, node_text(n, "protocol"));

        if (protocol.n == 0 || str_has_word(STR("auto http http2 grpc grpc-web"), protocol))
            has_requests = true;
        else
            tcp = n;
    }
    if (has_requests && tcp)
        tell(x->user, TELL_WARNING,
             "only requests are moved; connections to port %.*s need a tcp rule of your own",
             STR_ARG(node_text(tcp, "number")));
    if (has_requests)
        return -1;
    return tell_error(x->user, EXIT_REFUSED,
                      "%.*s has no port with HTTP or gRPC, so there are no requests to count",
                      STR_ARG(x->label));
}

static int require_healthy(const struct rollout *x, struct str version)
{
    if (rollout_next_healthy(node_first(x->plan.versions.service, "endpoints.workloads"), version))
        return -1;
    return tell_error(x->user, EXIT_REFUSED,
                      "%.*s has no healthy instance with the version %.*s; see weft describe "
                      "service %.*s",
                      STR_ARG(x->label), STR_ARG(version), STR_ARG(x->label));
}

/* A route has one annotation, so one of the plan may also be taken by another service. */
static int require_no_rollout(struct rollout *x, const struct node *routes)
{
    struct str other = STR_NONE;

    for (const struct node *n = x->plan.routes->first; n && other.n == 0; n = n->next)
        other = rolling_service(x, n);
    for (const struct node *n = routes->first; n && other.n == 0; n = n->next)
        other = str_eq(rolling_service(x, n), x->label) ? x->label : other;
    if (other.n == 0)
        return -1;
    return tell_error(x->user, EXIT_CONFLICT,
                      "a rollout of %.*s is running; wait for it, or take it back with weft "
                      "rollout %.*s --abort",
                      STR_ARG(other), STR_ARG(other));
}

/* What cannot be deleted is left to the next rollout. */
static void delete_left_overs(struct rollout *x)
{
    for (const struct node *n = x->plan.versions.all_services->first; n; n = n->next) {
        if (versions_is_left_over(&x->plan.versions, n))
            (void)call_try_json(&x->call, "DELETE", rollout_path(&x->call.arena, n));
    }
}

static int hold(struct rollout *x, struct str version)
{
    const struct node *routes = plan_hold(&x->plan, version);

    if (x->plan.refusal.n)
        return tell_error(x->user, EXIT_REFUSED, "%.*s", STR_ARG(x->plan.refusal));
    delete_left_overs(x);
    return rollout_finish(x, routes, "held",
                          arena_printf(&x->call.arena, "calls go to %.*s", STR_ARG(version)));
}

static int start(struct rollout *x, struct node *routes)
{
    const struct rollout_options *o = &x->options;
    int code = require_requests(x);
    struct err err;

    if (code < 0 && plan_find(&x->plan, routes, o->route, &err))
        return tell_failure(x->user, &err);
    if (code < 0)
        code = require_no_rollout(x, routes);
    if (code < 0)
        code = require_healthy(x, o->hold.n ? o->hold : o->to);
    if (code >= 0)
        return code;
    if (o->hold.n)
        return hold(x, o->hold);
    if (plan_start(&x->plan, o->from, o->to, &err))
        return tell_failure(x->user, &err);
    if (!x->plan.has_other)
        return leave_unchanged(
            x, arena_printf(&x->call.arena, "%.*s has all calls already", STR_ARG(o->to)));
    code = require_healthy(x, o->from);
    if (code >= 0)
        return code;
    delete_left_overs(x);
    return rollout_run_steps(x);
}

static int read_and_start(struct rollout *x, const struct rollout_request *q)
{
    struct arena *a = &x->call.arena;
    struct node *routes = node_new(a, NODE_LIST), *rules = node_new(a, NODE_LIST),
                *services = node_new(a, NODE_LIST), *grants = node_new(a, NODE_LIST),
                *tls_policies = node_new(a, NODE_LIST);
    const struct node *service;
    int code = service_require(&x->call, q->service, q->ns, false, &service);

    for (size_t i = 0; i < ROUTE_FORMS && code < 0; i++)
        code = list_documents(&x->call, route_forms[i].plural, STR(""), routes);
    if (code < 0)
        code = list_documents(&x->call, "destinationrules", STR(""), rules);
    if (code < 0)
        code = list_documents(&x->call, "svc", node_text(service, "namespace"), services);
    if (code < 0)
        code = list_documents(&x->call, "referencegrants", node_text(service, "namespace"), grants);
    if (code < 0)
        code = list_documents(&x->call, "backendtlspolicies", node_text(service, "namespace"),
                              tls_policies);
    if (code >= 0)
        return code;
    x->label = service_label(a, service);
    tree_set(a, x->result, "service", x->label);
    versions_init(&x->plan.versions, service, routes, rules, services, a);
    x->plan.versions.grants = grants;
    x->plan.versions.tls_policies = tls_policies;
    code = q->options ? start(x, routes) : abort_rollout(x, routes);
    versions_done(&x->plan.versions);
    return code;
}

int rollout_run(const struct api_user *user, const struct rollout_request *q)
{
    struct rollout x = {
        .user = user, .request = q, .deadline_ms = clock_running_ms() + ROLLOUT_GRACE_MS};
    struct err err;
    int code;

    if (q->options && rollout_read_options(q->options, &x.options, &err))
        return tell_error(user, EXIT_USAGE, "%s", err.text);
    call_init_for(&x.call, user);
    x.result = node_new(&x.call.arena, NODE_MAP);
    code = read_and_start(&x, q);
    if (node_path(x.result, "state"))
        q->show(user, x.result);
    return call_done(&x.call, code);
}
