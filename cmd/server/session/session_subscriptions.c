/* The services whose rules and endpoints an agent has asked for. */
#include "cmd/server/session/session_parts.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/catalog.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"

#define KEY_BYTES_MAX 512 /* of a subscription: NAMESPACE/FQDN */

static void report_limit(struct session *x)
{
    if (!x->subscription_problem)
        log_warn("further subscriptions are ignored host=%s limit=%u", x->host_name,
                 LIMIT_SUBSCRIPTIONS);
    problem_raise(&x->subscription_problem, PROBLEM_SUBSCRIPTION_LIMIT,
                  "host %s has subscribed to %u services and cannot call further ones: upgrade its "
                  "agent, which then drops the subscriptions that it does not use",
                  x->host_name, LIMIT_SUBSCRIPTIONS);
}

void session_subscribe(struct session *x, const struct node *list)
{
    x->subscription_changes++;
    for (const struct node *one = list ? list->first : NULL; one; one = one->next) {
        if (one->text.n == 0 || one->text.n > KEY_BYTES_MAX ||
            map_get(&x->subscriptions, one->text))
            continue;
        if (x->subscriptions.count >= LIMIT_SUBSCRIPTIONS) {
            report_limit(x);
            return;
        }
        map_put(&x->subscriptions, one->text, x);
    }
}

void session_unsubscribe(struct session *x, const struct node *list)
{
    x->subscription_changes++;
    for (const struct node *one = list ? list->first : NULL; one; one = one->next)
        (void)map_del(&x->subscriptions, one->text);
}
