/* The modules add their filters to the listeners. */
#include "mesh/compile/parts.h"

#include "mesh/kinds/module.h"

struct module_run {
    const struct document_module *module;
    void *state;
    struct module_run *next;
};

void compile_modules_begin(struct compiler *b)
{
    struct module_run **end = &b->modules;

    for (const struct document_module *const *m = document_modules; *m; m++) {
        const struct module_run run = {*m, (*m)->compile_begin ? (*m)->compile_begin(b) : NULL,
                                       NULL};

        if (!run.state)
            continue;
        *end = arena_copy(&b->tmp, &run, sizeof(run));
        end = &(*end)->next;
    }
}

void compile_modules_listener(struct compiler *b, const struct local_service *s, struct listener *l)
{
    for (const struct module_run *run = b->modules; run; run = run->next)
        run->module->compile_listener(run->state, b, s, l);
}

void compile_modules_outbound(struct compiler *b)
{
    const struct self *self = b->self;
    const struct local_service *s =
        b->as ? b->as : model_caller(self->services, self->service_count, self->ns).service;

    for (size_t i = 0; b->modules && i < b->out->listener_count; i++) {
        if (b->out->listeners[i]->kind == LISTENER_OUTBOUND)
            compile_modules_listener(b, s && !s->is_gateway ? s : NULL, b->out->listeners[i]);
    }
}

void compile_modules_end(struct compiler *b)
{
    for (const struct module_run *run = b->modules; run; run = run->next)
        run->module->compile_end(run->state);
}
