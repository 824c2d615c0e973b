/* The labels that this host sends to its peers, for each identity that it calls with. */
#include "mesh/compile/parts.h"

static void add_labels(struct snapshot *s, struct str identity, const struct workload_labels *who)
{
    struct arena *a = &s->arena;
    const struct peer_labels l = {.workload = who->workload,
                                  .app = who->app,
                                  .version = who->version,
                                  .canonical_service = who->canonical_service,
                                  .canonical_revision = who->canonical_revision,
                                  .network = who->network};

    s->own_labels[s->own_label_count++] =
        (struct own_labels){arena_str(a, identity), peer_labels_format(&l, a)};
}

/* Local programs share one identity. A gateway, or the agent calling on behalf of a service, uses
 * that service's. */
void compile_own_labels(struct compiler *b)
{
    b->out->own_labels = ARENA_ARRAY(&b->out->arena, b->self->service_count + 2, struct own_labels);
    add_labels(b->out, b->identity, &b->who);
    for (size_t i = 0; i < b->self->service_count; i++) {
        const struct local_service *s = &b->self->services[i];
        struct workload_labels who;

        if (str_eq(s->identity, b->identity))
            continue;
        compile_who_is(&b->tmp, &s->labels, s->name, s->ns, &who);
        add_labels(b->out, s->identity, &who);
    }
}

void compile_add_own_labels(struct snapshot *s, const struct local_service *caller,
                            struct str network)
{
    struct workload_labels who;

    compile_who_is(&s->arena, &caller->labels, caller->name, caller->ns, &who);
    who.network = network;
    add_labels(s, caller->identity, &who);
}
