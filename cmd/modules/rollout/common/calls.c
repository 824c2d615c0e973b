/* The requests of a rollout to the API. */
#include "cmd/modules/rollout/common/parts.h"
#include "cmd/operation/change_wait.h"
#include "cmd/operation/tree.h"
#include "mesh/base/clock.h"
#include "mesh/format/json.h"

#define CALL_MS  15000
#define RETRY_MS 1000
#define WAIT_MS  30000 /* for the connected hosts */
#define AGAIN    (-2)

/* Returns AGAIN, after a pause, if no server has served the request and there is still time. */
static int try_asking(struct rollout *x, struct call *c, const char *method, struct str path,
                      const struct node *body)
{
    const int64_t start_ms = clock_running_ms();
    struct err err;
    int rc;

    if (body)
        json_write(body, 0, &c->request);
    c->timeout_ms = CALL_MS;
    rc = call_send_json(c, method, path, &err);
    if ((rc || c->status >= 500) && start_ms < x->deadline_ms && call_pause(x->user, RETRY_MS)) {
        x->away_ms += clock_running_ms() - start_ms;
        return AGAIN;
    }
    if (rc)
        return tell_error(x->user, EXIT_UNREACHABLE, "%s", err.text);
    return c->status < 300 || (c->status == 404 && !body) ? -1 : call_refused(c);
}

int rollout_ask(struct rollout *x, struct call *c, const char *method, struct str path,
                const struct node *body)
{
    int code;

    do
        code = try_asking(x, c, method, path, body);
    while (code == AGAIN);
    return code;
}

int rollout_ask_service(struct rollout *x, struct call *c)
{
    return rollout_ask(x, c, "GET", arena_printf(&c->arena, "/v1/services/%.*s", STR_ARG(x->label)),
                       NULL);
}

struct str rollout_path(struct arena *a, const struct node *document)
{
    return arena_printf(
        a, "/v1/namespaces/%.*s/%.*s/%.*s", STR_ARG(node_text(document, "metadata.namespace")),
        STR_ARG(node_text(document, "kind")), STR_ARG(node_text(document, "metadata.name")));
}

/* Each write has another annotation, which tells it from that of a restored backup. */
static int check_route(struct rollout *x, struct call *c, const struct node *route, bool may_differ)
{
    const struct str kind = node_text(route, "kind"), name = node_text(route, "metadata.name");
    const int code = rollout_ask(x, c, "GET", rollout_path(&c->arena, route), NULL);
    const bool is_same = node_uint(c->root, "metadata.resourceVersion") <= (uint64_t)x->revision &&
                         str_eq(weights_annotation(c->root), weights_annotation(route));

    if (code >= 0 || (c->status != 404 && (is_same || may_differ)))
        return code;
    return tell_error(x->user, EXIT_CONFLICT,
                      "%.*s %.*s was %s meanwhile, so the rollout stops and changes nothing more; "
                      "see weft history",
                      STR_ARG(kind), STR_ARG(name), c->status == 404 ? "deleted" : "changed");
}

int rollout_check_routes(struct rollout *x, struct call *c)
{
    int code = -1;

    for (const struct node *n = x->routes->first; n && code < 0; n = n->next)
        code = check_route(x, c, n, false);
    return code;
}

/* The server refuses a document that has changed since its resourceVersion, unless it is the same,
 * so a write whose outcome is unknown can be repeated. But it would create one that was deleted. */
static int try_writing(struct rollout *x, const struct node *list, struct str path)
{
    int code = -1;

    for (const struct node *n = node_first(list, "items"); n && code < 0; n = n->next) {
        if (node_path(n, "metadata.resourceVersion"))
            code = check_route(x, &x->call, n, true);
    }
    return code < 0 ? try_asking(x, &x->call, "POST", path, list) : code;
}

int rollout_write(struct rollout *x, const struct node *routes, struct str message)
{
    struct arena *a = &x->call.arena;
    struct node *list = node_new(a, NODE_MAP), *items = node_copy(a, routes);
    const struct str path =
        arena_printf(a, "/v1/apply?file=rollout%%20command&message=%s",
                     call_escaped(a, arena_printf(a, "rollout of %.*s: %.*s", STR_ARG(x->label),
                                                  STR_ARG(message))));
    int code;

    versions_take_changes(&x->plan.versions, items);
    for (struct node *n = items->first; n; n = n->next) {
        tree_put(n, STR("status"), NULL);
        if (x->revision)
            tree_set(a, n, "metadata.resourceVersion", node_number(a, x->revision)->text);
    }
    tree_set(a, list, "apiVersion", STR("v1"));
    tree_set(a, list, "kind", STR("List"));
    node_set(list, STR("items"), items);
    do
        code = try_writing(x, list, path);
    while (code == AGAIN);
    if (code >= 0)
        return code;
    x->routes = routes;
    x->revision = (int64_t)node_uint(x->call.root, "revision");
    tree_set_number(a, x->result, "revision", (uint64_t)x->revision);
    tree_set(a, x->result, "state", STR("stopped"));
    return -1;
}

int rollout_require_way_back(struct rollout *x, const struct node *routes)
{
    struct arena *a = &x->call.arena;
    struct node *due = node_copy(a, routes);
    int code = rollout_ask_service(x, &x->call);
    const struct str why = weights_why_kept(weights_parse(weights_annotation(due->first), a),
                                            node_path(x->call.root, "endpoints"), a);

    if (code >= 0 || why.n == 0)
        return code;
    for (struct node *n = due->first; n; n = n->next) {
        struct node *annotation = node_copy(a, weights_parse(weights_annotation(n), a));

        tree_set_number(a, annotation, "seconds", 0);
        weights_annotate(n, annotation, NULL, a);
    }
    code = rollout_write(x, due, STR("to be taken back when the old version returns"));
    return code >= 0 ? code : tell_error(x->user, EXIT_REFUSED, "%.*s", STR_ARG(why));
}

int rollout_wait(struct rollout *x)
{
    int code = change_check_hold(x->user, x->call.root);

    if (code < 0)
        code = change_wait_for_part(x->user, x->call.root, WAIT_MS, true);
    return code == EXIT_DONE ? -1 : code;
}

/* The weights are for the repository from which the routes come. */
void rollout_report(struct rollout *x, const char *state)
{
    tree_set(&x->call.arena, x->result, "state", str_from(state));
    tree_put(x->result, STR("rules"), x->plan.rules);
    for (const struct node *n = node_first(x->result, "rules"); n; n = n->next)
        tell(x->user, TELL_RESULT, "%.*s/%.*s, rule %.*s: %.*s", STR_ARG(node_text(n, "kind")),
             STR_ARG(node_text(n, "name")), STR_ARG(node_text(n, "rule")),
             STR_ARG(node_text(n, "weights")));
}

int rollout_finish(struct rollout *x, const struct node *routes, const char *state, struct str why)
{
    int code = rollout_write(x, routes, why);

    if (code >= 0)
        return code;
    code = rollout_wait(x);
    rollout_report(x, state);
    tell(x->user, TELL_RESULT, "%s in revision %lld: %.*s", state, (long long)x->revision,
         STR_ARG(why));
    return code < 0 ? EXIT_DONE : code;
}
