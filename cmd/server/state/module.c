#include "cmd/server/state/module.h"

int server_modules_open(struct server_state *s, struct api *api, struct err *err)
{
    for (size_t i = 0; server_modules[i]; i++) {
        if (server_modules[i]->open && !(s->modules[i] = server_modules[i]->open(api, err)))
            return -1;
    }
    return 0;
}

void server_modules_close(struct server_state *s)
{
    for (size_t i = COUNT(s->modules); i-- > 0;) {
        if (s->modules[i])
            server_modules[i]->close(s->modules[i]);
        s->modules[i] = NULL;
    }
}

void *server_module_state(const struct server_state *s, const struct server_module *m)
{
    for (size_t i = 0; server_modules[i]; i++) {
        if (server_modules[i] == m)
            return s->modules[i];
    }
    return NULL;
}

int server_modules_change(struct change *x, enum server_change_step step)
{
    for (size_t i = 0; server_modules[i]; i++) {
        if (server_modules[i]->on_change && server_modules[i]->on_change(x, step))
            return -1;
    }
    return 0;
}

int server_modules_apply(const struct server_apply *q, void **own)
{
    for (size_t i = 0; server_modules[i]; i++) {
        if (server_modules[i]->on_apply && server_modules[i]->on_apply(q, &own[i]))
            return -1;
    }
    return 0;
}
