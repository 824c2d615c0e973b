#include "cmd/server/change/old_agents.h"

#include "cmd/server/session/session.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/wasm.h"

static const struct session *find_old_agent(const struct server_state *s)
{
    static const struct str releases[] = {STR_INIT("0.1."), STR_INIT("0.2."), STR_INIT("0.3.")};

    for (const struct session *x = NULL; (x = session_each(s, x));) {
        for (size_t i = 0; i < COUNT(releases); i++) {
            if (str_starts(str_from(session_version(x)), releases[i]))
                return x;
        }
    }
    return NULL;
}

static bool has_new_field(const struct rate_limit *r)
{
    for (size_t i = 0; i < r->limits_count; i++) {
        if (r->limits[i].scope == RATE_LIMIT_SERVICE || r->limits[i].path_prefix.n > 0 ||
            (r->limits[i].key && r->limits[i].key->claim.n > 0))
            return true;
    }
    return false;
}

static bool has_new_annotation(const struct object_meta *m)
{
    static const char *const keys[] = {CLUSTERS_ANNOTATION, FIRST_ANNOTATION, BACKGROUND_ANNOTATION,
                                       VM_CONFIG_ANNOTATION, PLUGIN_CONFIG_ANNOTATION};

    for (size_t i = 0; i < COUNT(keys); i++) {
        if (labels_get(&m->annotations, str_from(keys[i])).n > 0)
            return true;
    }
    return false;
}

/* What an old agent does with the document; NULL: the same as a new one. */
static const char *effect_of(const struct object *o)
{
    const enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_RATE_LIMIT && has_new_field(o->spec))
        return "refuses this revision and all later ones";
    if ((kind == KIND_TRAFFIC_EXTENSION || kind == KIND_WASM_PLUGIN) &&
        has_new_annotation(&o->meta))
        return "ignores its annotations, and may let requests pass unchecked";
    return NULL;
}

void old_agents_warn(struct change *x)
{
    const struct session *old = NULL;

    for (size_t i = 0; i + x->deletion_count < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];
        const char *effect = effect_of(o);

        if (!effect)
            continue;
        old = old ? old : find_old_agent(x->to->server);
        if (!old)
            return;
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                     "if %s %.*s/%.*s selects a host with an agent before 0.4.0, such as %s, that "
                     "agent %s",
                     o->meta.kind->name, STR_ARG(o->meta.ns), STR_ARG(o->meta.name),
                     session_host_name(old), effect)
            ->hint = STR("upgrade those hosts first");
    }
}
