#include "cmd/server/change/old_agents.h"

#include "cmd/server/peers/peers.h"
#include "cmd/server/session/session.h"
#include "mesh/base/version.h"
#include "mesh/expr/script_calls.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/wasm.h"

static bool has_old_agent(const struct peer_status *s)
{
    return s->oldest_agent[0] && version_compare(str_from(s->oldest_agent), STR("0.4.0")) < 0;
}

/* *out is the status of a server that has one. */
static bool find_old_agent(const struct server_state *s, struct peer_status *out)
{
    sessions_note_oldest(s, out);
    for (size_t i = 1; !has_old_agent(out) && i < peers_count(s->peers); i++) {
        if (peers_at(s->peers, i)->is_reachable)
            *out = peers_at(s->peers, i)->status;
    }
    return has_old_agent(out);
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

static bool has_new_function(const struct traffic_extension *t)
{
    static const struct str names = STR_INIT(
        "ciphersuiteId clearRouteCache dnsSansLocalCertificate downstreamRequestHeaders "
        "drainConnectionUponCompletion dynamicTypedMetadata filterContext importPublicKey "
        "oidsLocalCertificate oidsPeerCertificate parsedSubjectPeerCertificate route sessionId "
        "setHttp1ReasonPhrase setUpstreamOverrideHost stats subjectLocalCertificate traceback "
        "urlEncodedPemEncodedPeerCertificateChain verifySignature virtualClusterName virtualHost");

    return t->lua && script_mentions(t->lua->code, names);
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
    if (kind == KIND_TRAFFIC_EXTENSION && has_new_function(o->spec))
        return "lacks a function of the script, and may let requests pass unchecked";
    return NULL;
}

void old_agents_warn(struct change *x)
{
    struct peer_status old = {0};

    for (size_t i = 0; i + x->deletion_count < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];
        const char *effect = effect_of(o);

        if (!effect)
            continue;
        if (!has_old_agent(&old) && !find_old_agent(x->to->server, &old))
            return;
        findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                     "if %s %.*s/%.*s selects a host with an agent before 0.4.0, such as %s, that "
                     "agent %s",
                     o->meta.kind->name, STR_ARG(o->meta.ns), STR_ARG(o->meta.name),
                     old.oldest_agent_host, effect)
            ->hint = STR("upgrade those hosts first");
    }
}
