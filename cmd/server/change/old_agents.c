#include "cmd/server/change/old_agents.h"

#include <assert.h>

#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/base/version.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/borrowed_rules.h"
#include "mesh/kinds/curves.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/sidecar.h"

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

/* Return the newest field of a document that is sent to agents, or NULL. */
static const struct field *newest_field_of(const struct object *o, struct arena *a)
{
    const struct kind *k = o->meta.kind;

    if (!k->spec || k->is_for_server || k->is_translated)
        return NULL;
    return newest_field(k->spec, encode_spec(o, a), NULL);
}

void old_agents_warn(struct change *x)
{
    const struct peer_status old = find_oldest_agent(x->to->server);

    if (!is_before(old.oldest_agent, WEFT_VERSION))
        return;
    for (size_t i = 0; i + x->deletion_count < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];
        const struct field *f;
        struct arena a;

        arena_init(&a);
        f = newest_field_of(o, &a);
        if (f && is_before(old.oldest_agent, f->since))
            findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                         "if %s %.*s/%.*s selects a host with an agent before %s, such as %s, that "
                         "agent lacks the field %s, and refuses this revision and all later ones",
                         o->meta.kind->name, STR_ARG(o->meta.ns), STR_ARG(o->meta.name), f->since,
                         old.oldest_agent_host, f->name)
                ->hint = STR("upgrade those hosts first");
        arena_done(&a);
    }
}

void old_agents_check_borrowers(struct change *x)
{
    const struct server_state *s = x->to->server;
    const struct peer_status old = find_oldest_agent(s);

    if (!is_before(old.oldest_agent, BORROWED_RULES_SINCE))
        return;
    for (size_t i = 0; i + x->deletion_count < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];

        if (borrowed_rules_lender(o).n > 0 &&
            borrowed_rules_lender(validate_index_find(publish_index(s->publish), &o->meta)).n == 0)
            object_report(&x->findings, &o->meta, NULL, FIND_NO_EFFECT, SEVERITY_ERROR,
                          "agents before %s would call %.*s without the DestinationRules of %.*s",
                          BORROWED_RULES_SINCE, STR_ARG(o->meta.name),
                          STR_ARG(borrowed_rules_lender(o)))
                ->hint = STR("upgrade those hosts first; weft status names them");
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

    for (const struct session *at = NULL; (at = session_each(s, at));) {
        if (!session_has_hybrid_group(at) && applies_to(o, at))
            return arena_printf(x->arena, "host %s", session_host_name(at)).p;
    }
    return NULL;
}

void old_agents_check_curves(struct change *x)
{
    curves_check(&x->objects, x->objects.count - x->deletion_count, lacks_hybrid_group, x,
                 &x->findings);
}
