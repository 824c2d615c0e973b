/* The inputs that all parts have, and the facts that they may look up (reuse.h). */
#include "mesh/catalog/service_table.h"
#include "mesh/compile/parts.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"

/* These decide on floors, and on the hosts and issuers that the root namespace trusts. */
static bool is_for_all_parts(const struct compiler *b, const struct object *o)
{
    const enum kind_id kind = o->meta.kind->id;

    return (kind == KIND_MESH_CONFIG || kind == KIND_PEER_AUTHENTICATION ||
            kind == KIND_REQUEST_AUTHENTICATION) &&
           str_eq(o->meta.ns, b->c->root_namespace);
}

static void add_documents(struct compiler *b)
{
    const struct catalog *c = b->c;
    const struct str texts[] = {c->domain,        c->trust_domain,   c->root_namespace, b->ns,
                                b->self->host_id, b->self->locality, b->self->network};
    struct inputs *in = &b->inputs;

    for (size_t i = 0; i < COUNT(texts); i++)
        inputs_text(in, texts[i]);
    if (b->scope.object)
        inputs_digest(in, b->scope.object->digest);
    for (size_t i = 0; i < c->object_count; i++) {
        const struct object *o = c->objects[i];

        if (is_for_all_parts(b, o))
            inputs_digest(in, o->digest);
        reuse_add_fact(b->reuse, FACT_DOCUMENT + o->meta.kind->id, o->meta.name, o->digest);
    }
    in->common = inputs_end(in);
}

static void add_caller(struct compiler *b)
{
    const struct workload_labels *who = &b->who;
    const struct str texts[] = {who->workload,          who->ns,      who->app,
                                who->version,           who->network, who->canonical_service,
                                who->canonical_revision};
    struct inputs *in = &b->inputs;

    inputs_begin(in, "caller", b->identity);
    for (size_t i = 0; i < COUNT(texts); i++)
        inputs_text(in, texts[i]);
    b->who_digest = inputs_end(in);
    inputs_begin(in, "labels", STR_NONE);
    inputs_labels(in, b->labels);
    b->labels_digest = inputs_end(in);
    reuse_add_fact(b->reuse, FACT_LABELS, STR_NONE, b->labels_digest);
}

static void add_services(struct compiler *b)
{
    const struct service_table *packed = b->c->known;
    struct inputs *in = &b->inputs;

    if (packed)
        reuse_add_fact(b->reuse, FACT_PACKED, STR_NONE,
                       packed->sums[SERVICE_TABLE_SERVICES].words[0] | 1);
    for (size_t i = 0; i < b->c->service_count; i++) {
        const struct service *s = b->c->services[i];

        reuse_add_fact(b->reuse, FACT_SERVICE, arena_lower(&b->tmp, s->fqdn), s->digest);
    }
    for (size_t i = 0; i < b->service_count; i++) {
        const struct service *s = b->services[i];

        inputs_begin(in, "chosen", s->ns);
        inputs_digest(in, s->digest);
        inputs_number(in, s->is_named);
        inputs_number(in, compile_is_subscribed(b, s));
        inputs_number(in, map_get(&b->mesh_names, s->name) == s);
        reuse_add_fact(b->reuse, FACT_SERVICE, arena_lower(&b->tmp, s->fqdn), inputs_end(in));
    }
}

static struct str name_of_host(struct str host)
{
    return str_has(host, '*') ? STR("*") : host;
}

static void add_rules(struct compiler *b)
{
    for (const struct rules *r = b->rules; r < b->rules + b->rules_count; r++) {
        for (size_t i = 0; r->is_for_mesh && i < r->spec->hosts_count; i++)
            reuse_add_fact(b->reuse, FACT_RULES, name_of_host(r->hosts[i]), r->digest);
    }
    for (const struct policy_rule *p = b->policies; p < b->policies + b->policy_count; p++)
        reuse_add_fact(b->reuse, FACT_POLICIES, name_of_host(p->host), p->object->digest);
}

static void add_issuer_keys(struct compiler *b)
{
    const struct map_entry *e;

    for (size_t i = 0; b->self->issuer_keys && (e = map_each(b->self->issuer_keys, &i));) {
        const struct issuer_keys *keys = e->value;

        inputs_begin(&b->inputs, "keys", e->key);
        inputs_number(&b->inputs, (uint64_t)keys->state);
        inputs_text(&b->inputs, keys->json);
        reuse_add_fact(b->reuse, FACT_KEYS, STR_NONE, inputs_end(&b->inputs));
    }
}

void compile_begin_reuse(struct compiler *b, const struct snapshot *previous)
{
    b->reuse = reuse_new(previous, b->c->object_count + b->service_count, b->f);
    add_documents(b);
    add_caller(b);
    add_services(b);
    add_rules(b);
    add_issuer_keys(b);
}
