/* Opens and closes the modules of cmd/modules/table.h, one stage at a time. */
#include "cmd/agent/agent_private.h"

#include "mesh/base/mem.h"

void agent_modules_init(struct agent *a)
{
    size_t count = 0;

    while (agent_modules[count])
        count++;
    a->state.modules = mem_array(count + 1, sizeof(*a->state.modules));
    a->state.module_count = count;
    for (size_t i = 0; i < count; i++)
        a->state.modules[i] = (struct module_slot){.hooks = agent_modules[i]};
}

int agent_modules_open(struct agent *a, enum module_stage stage, struct err *err)
{
    for (size_t i = 0; i < a->state.module_count; i++) {
        struct module_slot *m = &a->state.modules[i];

        if (m->hooks->stage != stage || (m->hooks->needs_server && a->standalone))
            continue;
        m->self = m->hooks->open(&a->parts, err);
        if (!m->self)
            return -1;
    }
    return 0;
}

void agent_modules_close(struct agent *a, enum module_stage stage)
{
    for (size_t i = a->state.module_count; i-- > 0;) {
        struct module_slot *m = &a->state.modules[i];
        void *self = m->self;

        if (!self || m->hooks->stage != stage)
            continue;
        m->self = NULL;
        m->hooks->close(self);
    }
}
