/* The labels that this host sends to its peers, for each identity that it calls with. */
#include "mesh/base/bounded.h"
#include "mesh/compile/parts.h"

static struct own_labels labels_of(struct arena *a, struct str identity,
                                   const struct workload_labels *who, struct str host_service)
{
    const struct peer_labels l = {.workload = who->workload,
                                  .app = who->app,
                                  .version = who->version,
                                  .canonical_service = who->canonical_service,
                                  .canonical_revision = who->canonical_revision,
                                  .network = who->network,
                                  .host_service = host_service};

    return (struct own_labels){arena_str(a, identity), peer_labels_format(&l, a)};
}

/* Local programs share one identity. A gateway, or the agent calling on behalf of a service, uses
 * that service's. */
void compile_own_labels(struct compiler *b)
{
    const size_t room = b->self->service_count + 1;
    struct snapshot *out = b->out;

    out->own_labels = ARENA_ARRAY(&out->arena, room, struct own_labels);
    NEXT_SLOT(out->own_labels, out->own_label_count, room) =
        labels_of(&out->arena, b->identity, &b->who, STR_NONE);
    for (size_t i = 0; i < b->self->service_count; i++) {
        const struct local_service *s = &b->self->services[i];
        struct workload_labels who;

        if (str_eq(s->identity, b->identity))
            continue;
        compile_who_is(&b->tmp, &s->labels, s->name, s->ns, &who);
        NEXT_SLOT(out->own_labels, out->own_label_count, room) =
            labels_of(&out->arena, s->identity, &who, STR_NONE);
    }
}

/* The first labels are those of the default service. */
void compile_add_own_labels(struct snapshot *s, const struct local_service *caller,
                            struct str network)
{
    const size_t room = s->own_label_count + 1;
    struct own_labels *all = ARENA_ARRAY(&s->arena, room, struct own_labels);
    struct workload_labels who;

    for (size_t i = 0; i < s->own_label_count; i++)
        all[i] = s->own_labels[i];
    s->own_labels = all;
    compile_who_is(&s->arena, &caller->labels, caller->name, caller->ns, &who);
    who.network = network;
    NEXT_SLOT(all, s->own_label_count, room) =
        labels_of(&s->arena, caller->identity, &who, s->own_labels[0].identity);
}
