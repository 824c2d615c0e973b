/* What an Envoy gets while the server holds back its rules (cmd/server/session/hold.h): the
 * certificates and revocations of the mesh, and the instances that hosts have registered.
 *
 * It shows the stamps of its resources before it gets any of their type. One that has just started
 * has none, so no Envoy gets anything until a server that starts knows about the hold. */
#include "cmd/modules/envoy/server/envoy_parts.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/hold.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/log.h"

#define RETRY_MS 1000

unsigned envoy_held_types(const struct envoy *e)
{
    if (!e->has_config || e->report.is_open || hold_is_starting(e->server))
        return XDS_ALL_TYPES;
    return hold_is_on(e->server) ? XDS_ALL_TYPES & ~(BIT(XDS_SECRET) | BIT(XDS_ENDPOINTS)) : 0;
}

/* The name of a cluster ends with "|FQDN". Documents decide on the endpoints of other services. */
static bool has_only_instances(const struct catalog *c, struct str cluster)
{
    const struct service *s;
    struct str part;

    while (str_cut(&cluster, '|', &part))
        continue;
    s = map_get(&c->services_by_fqdn, cluster);
    if (!s || s->same_name || s->since_s || catalog_object(c, KIND_SERVICE, s->ns, s->name))
        return false;
    for (size_t i = 0; i < s->workload_count; i++) {
        if (s->workloads[i]->host_id.n == 0)
            return false;
    }
    return s->workload_count > 0;
}

bool envoy_is_held(const struct envoy *e, enum xds_type type, struct str name)
{
    if (!hold_is_on(e->server))
        return false;
    if (!map_get(&e->rollout.offers[type], name))
        return true;
    if (type == XDS_SECRET)
        return !str_starts(name, STR("spiffe://")) && !str_eq(name, STR(ENVOY_MESH_ROOTS));
    return type != XDS_ENDPOINTS || !has_only_instances(publish_catalog(e->server->publish), name);
}

/* ---- stamps ---- */

/* During a hold, the stamp of the clusters can also show that nothing is missing. */
bool envoy_take_stamp(void *envoy, enum xds_type type, struct str stamp)
{
    struct envoy *e = envoy;
    struct envoy_report *r = &e->report;
    const struct stamp_verdict v = hold_judge_stamp(e->server, stamp);

    if (v.is_witness)
        hold_note_witness(e->server);
    if (v.order > r->order && (v.holds || (type == XDS_STAMPED && hold_is_on(e->server)))) {
        envoy_report_done(r);
        r->stamp = str_copy(stamp);
        r->order = v.order;
        r->is_open |= v.holds;
        xds_server_hold(e->streams, envoy_held_types(e));
        timer_in(&r->timer, 0);
    }
    return !v.is_lost;
}

/* A server whose copy was only late needs no writer to go on. */
static void on_reported(void *arg, const struct peer_answer *answer)
{
    struct envoy *e = arg;
    struct envoy_report *r = &e->report;
    struct err err;
    const bool has_failed = answer->err || hold_follow_report(e->server, &err);

    r->call = NULL;
    r->is_open = r->is_open && has_failed && hold_judge_stamp(e->server, r->stamp).holds;
    if (has_failed && (r->is_open || hold_is_on(e->server))) {
        log_debug("the stamp of %s is not stored yet: %s", e->label,
                  answer->err ? answer->err->text : err.text);
        timer_in(&r->timer, RETRY_MS);
    }
    envoy_follow_hold(e);
}

void envoy_report_send(struct envoy *e)
{
    peers_cancel(e->report.call);
    e->report.call = hold_report_stamp(e->server, e->host_id, e->report.stamp, on_reported, e);
}

void envoy_report_done(struct envoy_report *r)
{
    peers_cancel(r->call);
    r->call = NULL;
    timer_stop(&r->timer);
    str_free(r->stamp);
    r->stamp = STR_NONE;
}
