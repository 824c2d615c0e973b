/* Gives the hosts of a service their turns in a rolling deploy. */
#include "cmd/server/state/module.h"
#include "cmd/modules/deploy/server/api_deploy.h"
#include "cmd/modules/deploy/server/deploy_turns.h"

extern const struct server_module deploy_server;

struct deploy_turns *deploy_turns_of(const struct server_state *s)
{
    return server_module_state(s, &deploy_server);
}

static void *open_module(struct api *api, struct err *err)
{
    (void)err;
    return deploy_turns_new(loop_now_ms(api->server->loop));
}

static void close_module(void *state)
{
    deploy_turns_free(state);
}

static void on_event(struct server_state *s, const struct server_event *e)
{
    if (e->type == SERVER_BECAME_WRITER && deploy_turns_of(s))
        deploy_turns_restart(deploy_turns_of(s), loop_now_ms(s->loop));
}

/* clang-format off */
static const struct api_route routes[] = {
    {"POST", "/v1/agent/deploy", ACCESS_AGENT, api_deploy,
     .summary = "Take, renew or end the turn of a deploy", .body = api_deploy_body,
     .details = "`state` is waiting, active, failed or ended. With `after`, the `next` of the last "
                "response, it also counts the calls of the other instances since then."},
    {0},
};
/* clang-format on */

const struct server_module deploy_server = {
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .routes = routes,
};
