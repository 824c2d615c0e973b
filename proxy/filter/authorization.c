/* The filter for AuthorizationPolicies. It runs before routing, so that a caller learns nothing
 * about routes that it may not use.
 */
#include "mesh/snapshot/peer_labels.h"
#include "proxy/auth/authorize.h"
#include "proxy/filter/table.h"
#include "proxy/wire/grpc_status.h"
#include "proxy/worker/worker.h"

static void count(void *arg, const struct policy_set *set, const struct authorization_rule *r)
{
    struct filter_run *run = arg;

    policy_counts_add(&run->chain->worker->proxy->policies, set, r, run->chain->info);
}

/* An application that was taken for a person finds the remedy in its own log. */
static void explain_to_person(const struct stream_info *s, struct filter_answer *answer)
{
    if (s->client->labels && s->client->labels->parsed.host_service.n > 0)
        answer->body = arena_printf(s->arena,
                                    "%.*s: a person's account calls as its host; to call as the "
                                    "host's service, set run_as or default_caller = true in "
                                    "services.d there, and run weft agent reload",
                                    STR_ARG(answer->body));
}

enum filter_verdict authorization_judge(struct filter_run *r, const struct policy_set *sets,
                                        size_t set_count, struct filter_answer *answer)
{
    if (authorize(sets, set_count, r->chain->info, count, r))
        return FILTER_CONTINUE;
    filter_refusal(r, OUTCOME_ACCESS_DENIED, 403, GRPC_PERMISSION_DENIED, answer);
    explain_to_person(r->chain->info, answer);
    return FILTER_REPLY;
}

static enum filter_verdict begin(struct filter_run *r, struct filter_answer *answer)
{
    return authorization_judge(r, r->instance->config, r->instance->count, answer);
}

const struct filter authorization_filter = {
    .name = "authorization", .before_routing = true, .begin = begin, .connection = begin};
