/* Keeps a deploy from leaving a route without an instance. A restart does not, because calls are
 * held, but new labels do. The server lists the groups of instances that routes need
 * (mesh/catalog/route_needs.h). */
#include <stdio.h>

#include "cmd/modules/deploy/agent/deploy_parts.h"
#include "mesh/format/node.h"

/* Does `next` lose a label of the group that `s` has? */
static bool leaves(const struct node *group, const struct local_service *s,
                   const struct local_service *next)
{
    for (const struct node *n = node_first(group, "labels"); n; n = n->next) {
        if (str_eq(labels_get(&s->labels, n->key), n->text) &&
            !str_eq(labels_get(&next->labels, n->key), n->text))
            return true;
    }
    return false;
}

/* An instance that no file declares is taken to stay as it is. */
static const struct local_service *find_next(const struct local_set *files,
                                             const struct local_service *s)
{
    for (const struct local_service *x = files->services;
         x < files->services + files->service_count; x++) {
        if (str_eq(x->ns, s->ns) && str_eq(x->name, s->name) && str_eq(x->instance, s->instance))
            return x;
    }
    return s;
}

/* Would a reload of the files take all of its members out of the group? */
static bool will_leave(const struct deploy *d, const struct local_set *files,
                       const struct node *group)
{
    const struct local_service *s;
    uint64_t leaving = 0;

    for (size_t i = 0; (s = deploy_each_service(d, &i));)
        leaving += leaves(group, s, find_next(files, s));
    return leaving >= node_uint(group, "members");
}

static bool is_last(const struct node *group)
{
    return node_uint(group, "members") > 0 && node_uint(group, "serving") == 0;
}

bool deploy_routes_forbid(struct deploy *d, const struct node *first)
{
    const struct agent_state *agent = d->all->agent;
    struct local_set files;
    struct findings f;
    struct arena a;

    while (first && !is_last(first))
        first = first->next;
    if (!first)
        return false;
    arena_init(&a);
    findings_init(&f, &a);
    if (services_read(agent->settings.config_dir, &agent->settings,
                      model_local_address(&agent->self), &a, &files, &f))
        first = NULL; /* a reload will fail too */
    while (first && !(is_last(first) && will_leave(d, &files, first)))
        first = first->next;
    if (first)
        (void)snprintf(d->lost_route, sizeof(d->lost_route),
                       "its new labels would leave %.*s without an instance; first change %.*s, "
                       "which sends calls there",
                       STR_ARG(node_text(first, "name")), STR_ARG(node_text(first, "route")));
    arena_done(&a);
    return first != NULL;
}

void deploy_routes_note(struct deploy *d, const struct node *first)
{
    for (const struct node *n = first; n; n = n->next) {
        if (node_uint(n, "members") > 0)
            (void)map_put(&d->groups, node_text(n, "name"), d);
    }
}

void deploy_routes_check(struct deploy *d, const struct node *first)
{
    for (const struct node *n = first; n; n = n->next) {
        if (map_get(&d->groups, node_text(n, "name")) &&
            node_uint(n, "members") + node_uint(n, "serving") + node_uint(n, "deploying") == 0)
            (void)snprintf(d->lost_route, sizeof(d->lost_route),
                           "it has left %.*s without an instance, so the calls that %.*s sends "
                           "there fail",
                           STR_ARG(node_text(n, "name")), STR_ARG(node_text(n, "route")));
    }
}
