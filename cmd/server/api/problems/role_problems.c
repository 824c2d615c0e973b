#include "cmd/server/api/problems/role_problems.h"

#include "mesh/os/problems.h"
#include "mesh/schema/instance_state.h"
#include "mesh/schema/role.h"

/* The arguments of "%.*s%s%.*s", which names an instance. */
#define INSTANCE_ARGS(w) STR_ARG((w)->host), (w)->instance.n ? "@" : "", STR_ARG((w)->instance)

static void check_service(const struct service *s, struct problems *p)
{
    const struct workload *holder = NULL, *rival = NULL, *failing = NULL;

    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];

        if (!role_is_set(&w->labels) || !str_eq(w->name, s->name))
            continue;
        if (w->withdrawn.n == 0)
            holder = w;
        else if (instance_state_of(w->withdrawn) != INSTANCE_SUPERSEDED)
            failing = workload_is_unhealthy(w) ? w : failing;
        else if (!w->is_last_resort || w->is_deploying) /* else its claim is out of date */
            rival = w;
    }
    if (holder && rival)
        problems_add(
            p, PROBLEM_ROLE_CONFLICT,
            "%.*s%s%.*s and %.*s%s%.*s both claim the exclusive role of service "
            "%.*s/%.*s, and callers use only the first: demote the one whose data is out of date",
            INSTANCE_ARGS(holder), INSTANCE_ARGS(rival), STR_ARG(s->ns), STR_ARG(s->name));
    else if (!holder && failing)
        problems_add(p, PROBLEM_ROLE_VACANT,
                     "no instance of service %.*s/%.*s has its role, so calls to it fail: give one "
                     "the role, or see what its check gets by weft status on %.*s",
                     STR_ARG(s->ns), STR_ARG(s->name), STR_ARG(failing->host));
}

void role_problems(const struct catalog *c, struct problems *p)
{
    for (size_t i = 0; i < c->service_count; i++)
        check_service(c->services[i], p);
}
