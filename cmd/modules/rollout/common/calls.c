/* The requests of a rollout to the API. */
#include "cmd/common/tell.h"
#include "cmd/modules/rollout/common/parts.h"
#include "cmd/operation/change_wait.h"
#include "cmd/operation/tree.h"
#include "mesh/base/clock.h"
#include "mesh/format/json.h"
#include "proxy/telemetry/calls/call_json.h"

#define JSON     "application/json"
#define CALL_MS  15000
#define RETRY_MS 1000
#define WAIT_MS  30000 /* for the connected hosts */

int rollout_send(struct rollout *x, struct call *c, const char *method, struct str path,
                 const struct node *body)
{
    struct buf text;
    int rc;

    buf_init(&text, SIZE_MAX);
    if (body)
        json_write(body, 0, &text);
    c->timeout_ms = CALL_MS;
    rc = call_send(c, method, path, JSON, body ? JSON : NULL, buf_str(&text), &x->failure);
    buf_done(&text);
    if (rc == 0 && c->status >= 500)
        rc = err_set(&x->failure, ERR_IO, "the server answered %u: %.*s", c->status,
                     STR_ARG(node_text(c->root, "detail")));
    return rc ? ROLLOUT_NO_ANSWER : -1;
}

/* ---- documents ---- */

static int read_route(struct rollout *x, struct call *c, const struct node *route)
{
    const int code = rollout_send(x, c, "GET",
                                  arena_printf(&c->arena, "/v1/namespaces/%.*s/%.*s/%.*s",
                                               STR_ARG(node_text(route, "metadata.namespace")),
                                               STR_ARG(node_text(route, "kind")),
                                               STR_ARG(node_text(route, "metadata.name"))),
                                  NULL);

    if (code != -1 || c->status == 200)
        return code;
    if (c->status != 404)
        return call_refused(c);
    return tell_error(x->user, EXIT_CONFLICT,
                      "%.*s %.*s was deleted meanwhile, so the rollout stops; see weft history",
                      STR_ARG(node_text(route, "kind")),
                      STR_ARG(node_text(route, "metadata.name")));
}

static int check_route(struct rollout *x, const struct node *route)
{
    struct call c;
    int code;

    call_init_for(&c, x->user);
    code = read_route(x, &c, route);
    if (code != -1 || (node_uint(c.root, "metadata.resourceVersion") <= (uint64_t)x->revision &&
                       str_eq(weights_annotation(c.root), weights_annotation(route))))
        return call_done(&c, code);
    tell(x->user, TELL_ERROR,
         "%.*s %.*s was changed meanwhile, so the rollout stops and changes nothing more; see weft "
         "show %.*s",
         STR_ARG(node_text(route, "kind")), STR_ARG(node_text(route, "metadata.name")),
         STR_ARG(node_text(c.root, "metadata.resourceVersion")));
    return call_done(&c, EXIT_CONFLICT);
}

int rollout_check_routes(struct rollout *x)
{
    const struct node *route = NULL;
    int code = -1;

    for (const struct plan_rule *r = x->plan.rules; r && code == -1; r = r->next) {
        if (r->first && r->route != route)
            code = check_route(x, route = r->route);
    }
    return code;
}

/* The server refuses a document that has changed since its resourceVersion, unless it is the same,
 * so a write whose outcome is unknown can be repeated. But it would create one that was deleted. */
static int try_write(struct rollout *x, struct call *c, const struct node *list, struct str path)
{
    int code = -1;

    for (const struct node *n = node_first(list, "items"); n && code == -1; n = n->next) {
        if (node_path(n, "metadata.resourceVersion"))
            code = read_route(x, c, n);
    }
    if (code == -1)
        code = rollout_send(x, c, "POST", path, list);
    return code == -1 && c->status >= 300 ? call_refused(c) : code;
}

int rollout_write(struct rollout *x, const struct node *documents, struct str message, bool waits)
{
    struct node *list;
    struct buf path;
    struct call c;
    int code;

    call_init_for(&c, x->user);
    list = node_new(&c.arena, NODE_MAP);
    tree_set(&c.arena, list, "apiVersion", STR("v1"));
    tree_set(&c.arena, list, "kind", STR("List"));
    node_set(list, STR("items"), node_copy(&c.arena, documents));
    for (struct node *n = node_first(list, "items"); n; n = n->next) {
        tree_put(n, STR("status"), NULL);
        if (x->revision)
            tree_set(&c.arena, n, "metadata.resourceVersion",
                     arena_printf(&c.arena, "%lld", (long long)x->revision));
    }
    buf_init(&path, GET_PATH_BYTES);
    buf_adds(&path, "/v1/apply?file=rollout%20command");
    get_add_query(&path, "message", message);
    do
        code = try_write(x, &c, list, buf_str(&path));
    while (code == ROLLOUT_NO_ANSWER && clock_running_ms() < x->deadline_ms &&
           call_pause(x->user, RETRY_MS));
    buf_done(&path);
    if (code == ROLLOUT_NO_ANSWER)
        code = tell_error(x->user, EXIT_UNREACHABLE, "%s", x->failure.text);
    if (code != -1)
        return call_done(&c, code);
    x->writes++;
    x->revision = (int64_t)node_uint(c.root, "revision");
    code = change_check_hold(x->user, c.root);
    if (code == -1 && waits)
        code = change_wait_for_part(x->user, c.root, WAIT_MS, true);
    return call_done(&c, code == EXIT_DONE ? -1 : code);
}

/* ---- counts ---- */

const struct node *rollout_next_healthy(const struct node *n, struct str version)
{
    while (n && (!str_eq(node_text(n, "labels.version"), version) || node_path(n, "withdrawn")))
        n = n->next;
    return n;
}

/* Calls by address and from outside the mesh, as those of monitors, do not follow the weights. A
 * host that has no cursor yet reports its past too. */
static void add_row(const struct rollout *x, const struct node *row, uint64_t age_max_ms,
                    struct step_calls *out)
{
    const struct str version = node_text(row, "version");
    const enum step_end end =
        str_eq(node_text(row, "reporter"), STR("source")) ? STEP_SOURCE : STEP_DESTINATION;

    if (node_is_true(row, "tcp") || node_is_true(row, "byAddress") ||
        node_is_true(row, "isPlain") || node_uint(row, "ageMs") > age_max_ms)
        return;
    if (str_eq(version, x->options.from))
        call_json_add(&out->old[end], row);
    else if (str_eq(version, x->options.to))
        call_json_add(&out->new[end], row);
}

/* A host that is silent keeps its cursor, and reports the missing calls later. */
static struct node *merge_cursors(const struct node *next, const struct node *former,
                                  struct arena *a)
{
    struct node *all = next ? node_copy(a, next) : node_new(a, NODE_MAP);

    for (const struct node *n = former ? former->first : NULL; n; n = n->next)
        node_append(all, node_copy(a, n));
    node_drop_twins(all);
    return all;
}

static int count_name(struct rollout *x, struct call *c, const struct rollout_counts *before,
                      struct str name, struct rollout_counts *after, struct step_calls *out)
{
    const struct node *cursors = node_get(before->cursors, name);
    struct node *query = node_new(&c->arena, NODE_MAP);
    int code;

    node_set(query, STR("summary"), node_bool(&c->arena, true));
    tree_set(&c->arena, query, "service", name);
    if (cursors) {
        node_set(query, STR("edges"), node_bool(&c->arena, true));
        node_set(query, STR("after"), node_copy(&c->arena, cursors));
    }
    code = rollout_send(x, c, "POST", STR("/v1/requests"), query);
    if (code != -1 || c->status != 200)
        return code != -1 ? code : call_refused(c);
    for (const struct node *row = node_first(c->root, "services"); row; row = row->next) {
        add_row(x, row, (uint64_t)(clock_running_ms() - before->start_ms), out);
        after->is_estimated |= node_is_true(row, "estimated");
    }
    node_set(after->cursors, name,
             merge_cursors(node_path(c->root, "next"), cursors, &after->arena));
    return -1;
}

/* Calls through the Service of a version are counted under the name of that. */
int rollout_count(struct rollout *x, struct rollout_counts *counts, const struct node *service,
                  struct step_calls *out, bool *is_silent)
{
    const struct node *n = node_first(service, "endpoints.workloads");
    struct rollout_counts after = {.start_ms = counts->start_ms,
                                   .is_estimated = counts->is_estimated};
    const struct map_entry *e;
    struct call c;
    int code;

    *out = (struct step_calls){0};
    call_init_for(&c, x->user);
    arena_init(&after.arena);
    after.cursors = node_new(&after.arena, NODE_MAP);
    code = count_name(x, &c, counts, x->plan.versions.fqdn, &after, out);
    *is_silent = false;
    for (; code == -1 && (n = rollout_next_healthy(n, x->options.to)); n = n->next)
        *is_silent |= tree_has(c.root, "silent", node_text(n, "host")) && node_path(n, "host");
    for (size_t i = 0; code == -1 && (e = map_each(&x->plan.versions.services, &i));) {
        const struct str version = node_text(e->value, "spec.selector.version");

        if (str_eq(version, x->options.from) || str_eq(version, x->options.to))
            code = count_name(x, &c, counts, e->key, &after, out);
    }
    arena_done(code == -1 ? &counts->arena : &after.arena);
    if (code == -1)
        *counts = after;
    return call_done(&c, code);
}
