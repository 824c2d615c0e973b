#include "cmd/server/change/old_agents.h"

#include <assert.h>

#include "cmd/server/peers/peers.h"
#include "cmd/server/session/session.h"
#include "mesh/base/version.h"
#include "mesh/catalog/parts.h"
#include "mesh/document/encode.h"
#include "mesh/expr/script_calls.h"
#include "mesh/kinds/curves.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/wasm.h"
#include "mesh/view/without_guards.h"

#define EXTENSIONS_RELEASE "0.4.0" /* added the annotations and functions below */
#define SITES_RELEASE      "0.5.0" /* added passwords, limits on bodies and persistent sessions */
#define TARGETS_RELEASE    "0.8.0" /* added Gateways to targetRefs */
#define HYBRID_RELEASE     "0.6.0" /* earlier ones allow all curves in place of that group */

/* Say whether an agent lacks what a release has added. Between releases, the server's own version
 * already has the fields of the next one. */
static bool is_before(const char *agent, const char *release)
{
    return agent[0] && version_compare(str_from(agent), str_from(release)) < 0 &&
           version_compare(str_from(agent), STR(WEFT_VERSION)) < 0;
}

/* Return the status of the server that has the oldest agent. */
static struct peer_status find_oldest_agent(const struct server_state *s)
{
    struct peer_status oldest = {0};

    sessions_note_oldest(s, &oldest);
    for (size_t i = 1; i < peers_count(s->peers); i++) {
        const struct peer_server *x = peers_at(s->peers, i);

        if (x->is_reachable &&
            (!oldest.oldest_agent[0] || is_before(x->status.oldest_agent, oldest.oldest_agent)))
            oldest = x->status;
    }
    return oldest;
}

/* Return the newest of `newest` and the fields of an encoded message that have a release. */
static const struct field *newest_field(const struct schema *s, const struct node *message,
                                        const struct field *newest)
{
    for (const struct node *n = message->first; n; n = n->next) {
        const struct field *f = schema_find(s, n->key);

        assert(f);
        if (f->since &&
            (!newest || version_compare(str_from(f->since), str_from(newest->since)) > 0))
            newest = f;
        if (!f->message)
            continue;
        if (f->type == FIELD_MESSAGE || f->type == FIELD_EMBED) {
            newest = newest_field(f->message, n, newest);
            continue;
        }
        for (const struct node *item = n->first; item; item = item->next)
            newest = newest_field(f->message, item, newest);
    }
    return newest;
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

/* What an agent before a release does with a document. */
struct effect {
    const char *release;
    const char *text; /* NULL: the same as a new one */
};

static bool has_sessions(const struct object_meta *m)
{
    return (m->kind->id == KIND_SERVICE || m->kind->id == KIND_SERVICE_ENTRY) &&
           (labels_get(&m->labels, STR(SESSION_COOKIE_LABEL)).n > 0 ||
            labels_get(&m->labels, STR(SESSION_HEADER_LABEL)).n > 0);
}

static struct effect effect_of(const struct object *o, const char *agent, struct arena *a)
{
    const struct kind *k = o->meta.kind;
    const struct field *f;

    if (!k->spec || k->id == KIND_IDENTITY_PROVIDER || kind_is_gateway_api(k->id))
        return (struct effect){0}; /* no agent receives it */
    if (is_before(agent, TARGETS_RELEASE) && policy_target_has_gateway(catalog_policy_target(o)))
        return (struct effect){TARGETS_RELEASE, "does not serve the Gateways in targetRefs"};
    if (is_before(agent, SITES_RELEASE)) {
        const struct object *sent = without_guards(o, a);

        if (!sent)
            return (struct effect){0};
        if (sent != o)
            return (struct effect){SITES_RELEASE,
                                   "refuses all requests that need a password or have a limit"};
        if (has_sessions(&o->meta))
            return (struct effect){SITES_RELEASE, "does not keep sessions on their instance"};
    }
    f = newest_field(k->spec, encode_spec(o, a), NULL);
    if (f && is_before(agent, f->since))
        return (struct effect){
            f->since,
            arena_printf(a, "lacks the field %s, and refuses this revision and all later ones",
                         f->name)
                .p};
    if (!is_before(agent, EXTENSIONS_RELEASE))
        return (struct effect){0};
    if ((k->id == KIND_TRAFFIC_EXTENSION || k->id == KIND_WASM_PLUGIN) &&
        has_new_annotation(&o->meta))
        return (struct effect){EXTENSIONS_RELEASE,
                               "ignores its annotations, and may let requests pass unchecked"};
    if (k->id == KIND_TRAFFIC_EXTENSION && has_new_function(o->spec))
        return (struct effect){
            EXTENSIONS_RELEASE,
            "lacks a function of the script, and may let requests pass unchecked"};
    return (struct effect){0};
}

void old_agents_warn(struct change *x)
{
    const struct peer_status old = find_oldest_agent(x->to->server);

    if (!is_before(old.oldest_agent, WEFT_VERSION))
        return;
    for (size_t i = 0; i + x->deletion_count < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];
        struct effect effect;
        struct arena a;

        arena_init(&a);
        effect = effect_of(o, old.oldest_agent, &a);
        if (effect.text)
            findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                         "if %s %.*s/%.*s selects a host with an agent before %s, such as %s, that "
                         "agent %s",
                         o->meta.kind->name, STR_ARG(o->meta.ns), STR_ARG(o->meta.name),
                         effect.release, old.oldest_agent_host, effect.text)
                ->hint = STR("upgrade those hosts first");
        arena_done(&a);
    }
}

/* ---- key exchange ---- */

static bool selects(const struct object *o, const struct local_service *s)
{
    const struct label_selector *selector;

    if (o->meta.kind->id == KIND_GATEWAY)
        return s->is_gateway && gateway_reaches(o, s->ns) &&
               labels_match(&s->labels, &((const struct gateway *)o->spec)->selector);
    selector = ((const struct sidecar *)o->spec)->workload_selector;
    return str_eq(o->meta.ns, s->ns) && (!selector || labels_match(&s->labels, &selector->labels));
}

/* tlsDefaults applies to every host, because any may originate TLS. */
static bool applies_to(const struct object *o, const struct session *session)
{
    const struct viewer v = session_viewer(session);
    bool applies = o->meta.kind->id == KIND_MESH_CONFIG;

    for (size_t i = 0; i < v.service_count && !applies; i++)
        applies = selects(o, &v.services[i]);
    return applies;
}

static const char *lacks_hybrid_group(void *arg, const struct object *o)
{
    const struct change *x = arg;
    const struct server_state *s = x->to->server;
    const struct peer_status old = find_oldest_agent(s);

    for (const struct session *at = NULL; (at = session_each(s, at));) {
        if (!session_has_hybrid_group(at) && applies_to(o, at))
            return arena_printf(x->arena, "host %s", session_host_name(at)).p;
    }
    if (o->meta.kind->id == KIND_MESH_CONFIG && is_before(old.oldest_agent, HYBRID_RELEASE))
        return arena_printf(x->arena, "host %s", old.oldest_agent_host).p;
    return NULL;
}

void old_agents_check_curves(struct change *x)
{
    curves_check(&x->objects, x->objects.count - x->deletion_count, lacks_hybrid_group, x,
                 &x->findings);
}
