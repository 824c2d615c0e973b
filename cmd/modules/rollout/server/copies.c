#include "cmd/modules/rollout/server/copies.h"

#include "cmd/modules/rollout/common/versions.h"
#include "cmd/server/change/change.h"
#include "cmd/server/publish/publish.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/protection.h"

static bool encrypts(const struct object *rule)
{
    return rule && protection_policy_encrypts(
                       ((const struct destination_rule *)rule->spec)->traffic_policy);
}

static void check_rule(struct change *x, const struct object *o, const struct object *before,
                       const struct object *after)
{
    struct publish *p = x->to->server->publish;
    struct arena *a = x->arena;
    const struct destination_rule *r = o->spec;
    const bool adds_tls = encrypts(after) && !encrypts(before);
    const struct str creator =
        arena_printf(a, CREATOR_FOR "%.*s",
                     STR_ARG(model_fqdn(a, r->host, o->meta.ns, publish_catalog(p)->domain)));
    size_t count;
    struct object *const *all = publish_objects(p, &count);

    if (versions_agree(before ? encode_spec(before, a) : NULL, after ? encode_spec(after, a) : NULL,
                       "trafficPolicy"))
        return;
    for (size_t i = 0; i < count; i++) {
        if (str_eq(labels_get(&all[i]->meta.annotations, STR(CREATOR_ANNOTATION)), creator))
            object_report(&x->findings, &o->meta, NULL, FIND_NO_EFFECT,
                          adds_tls ? SEVERITY_ERROR : SEVERITY_WARNING,
                          "calls through Service %.*s keep the former trafficPolicy",
                          STR_ARG(all[i]->meta.name))
                ->hint = adds_tls ? STR("first give that Service a rule with TLS, and remove its "
                                        "annotation " CREATOR_ANNOTATION)
                                  : STR("weft rollout copies the new one, also with --hold");
    }
}

int copies_check(struct change *x, enum server_change_step step)
{
    for (size_t i = 0; step == SERVER_CHANGE_CHECK && i < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];

        if (o->meta.kind->id == KIND_DESTINATION_RULE && o->spec)
            check_rule(x, o, validate_index_find(publish_index(x->to->server->publish), &o->meta),
                       change_deletes(x, i) ? NULL : o);
    }
    return 0;
}
