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

void server_modules_tell(struct server_state *s, const struct server_event *e)
{
    for (size_t i = 0; server_modules[i]; i++) {
        if (server_modules[i]->on_event && (s->modules[i] || !server_modules[i]->open))
            server_modules[i]->on_event(s, e);
    }
}

int server_modules_change(struct change *x, enum server_change_step step)
{
    int rc = 0;

    SERVER_MODULES_ASK(rc, on_change, x, step);
    return rc;
}
