#include "cmd/server/state/agentless.h"

#include "cmd/server/state/state.h"

bool agentless_is_connected(const struct server_state *s, struct str host_id)
{
    return s->host_hooks.is_connected && s->host_hooks.is_connected(s->host_hooks.arg, host_id);
}

size_t agentless_count(const struct server_state *s)
{
    return s->host_hooks.count ? s->host_hooks.count(s->host_hooks.arg) : 0;
}

void agentless_disconnect(const struct server_state *s, const char *why)
{
    if (s->host_hooks.disconnect)
        s->host_hooks.disconnect(s->host_hooks.arg, why);
}
