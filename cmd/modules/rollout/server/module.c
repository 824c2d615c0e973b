/* Rollouts in the server: the API of weft rollout, and the deadlines of its steps. */
#include "cmd/server/state/module.h"
#include "cmd/modules/rollout/common/rollout.h"
#include "cmd/modules/rollout/server/deadlines.h"
#include "cmd/server/api/dispatch/operation.h"

static void show(const struct api_user *user, const struct node *result)
{
    for (const struct node *n = result->first; n; n = n->next)
        operation_show(user, n->key, n);
}

static int roll_out(const struct api_user *user, const struct operation_input *in)
{
    const struct rollout_request q = {str_from(in->params[1]), in->params[0], in->body,
                                      .show = show};

    return rollout_run(user, &q);
}

static int take_back(const struct api_user *user, const struct operation_input *in)
{
    const struct rollout_request q = {str_from(in->params[1]), in->params[0], .show = show};

    return rollout_run(user, &q);
}

static void post_rollout(struct api_call *c)
{
    operation_start(c, roll_out);
}

static void delete_rollout(struct api_call *c)
{
    operation_start(c, take_back);
}

static const struct request_member body[] = {
    {.name = "from", .type = REQUEST_TEXT},
    {.name = "to", .type = REQUEST_TEXT},
    {.name = "steps", .type = REQUEST_TEXT, .about = "Percentages with commas."},
    {.name = "each", .type = REQUEST_TEXT, .about = "A duration."},
    {.name = "maxFailures", .type = REQUEST_TEXT, .about = "A percentage, such as `1%`."},
    {.name = "maxP95", .type = REQUEST_TEXT, .about = "A duration."},
    {.name = "minCalls", .type = REQUEST_COUNT, .max = INT32_MAX},
    {.name = "route", .type = REQUEST_TEXT},
    {.name = "hold", .type = REQUEST_TEXT},
    {0},
};

/* clang-format off */
static const struct api_route routes[] = {
    {"POST", "/v1/services/{ns}/{name}/rollout", ACCESS_EDIT, post_rollout, .filters = true,
     .summary = "Move calls to a new version in steps", .place = API_ANY_SERVER, .body = body,
     .details = "It [does what `weft rollout` does](http-api.md#rollouts), and responds at the end."},
    {"DELETE", "/v1/services/{ns}/{name}/rollout", ACCESS_EDIT, delete_rollout, .filters = true,
     .summary = "Take back the rollout that is running", .place = API_ANY_SERVER},
    {0},
};
/* clang-format on */

const struct server_module rollout_server = {
    .open = deadlines_open,
    .close = deadlines_close,
    .problems = deadlines_note,
    .routes = routes,
};
