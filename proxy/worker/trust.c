#include "proxy/worker/trust.h"

#include "mesh/snapshot/closed_cluster.h"
#include "pki/creds.h"
#include "proxy/wire/tls_trust.h"

static int64_t own_expiry_ms(struct worker *w, const struct tls *tls)
{
    struct str uri = tls_mesh_identity(tls);
    const struct worker_identity *id = uri.n > 0 ? worker_identity(w, uri) : NULL;

    return id ? creds_not_after_ms(id->creds) : INT64_MAX;
}

static bool settle(struct worker *w, struct trust *t, bool is_trusted)
{
    t->changes = w->trust_changes;
    t->ends_ms = is_trusted ? INT64_MAX : 0;
    return is_trusted;
}

/* `is_unverifiable`: what verified the peer is gone. It may be back soon, as while new files are
 * read, so the peer is lost only after TRUST_NOTICE_MS. */
static bool review(struct worker *w, struct trust *t, struct tls *tls, struct tls_demand *d,
                   bool is_unverifiable)
{
    int64_t own_ms = own_expiry_ms(w, tls);
    enum tls_trust verdict;

    d->wall_ms = loop_wall_ms(w->loop);
    d->keeps_former_roots = atomic_load(&w->proxy->keeps_former_roots);
    verdict = tls_verify_again(tls, d);
    if (!is_unverifiable && verdict == TLS_TRUSTED)
        t->doubted_ms = 0;
    else if (t->doubted_ms == 0)
        t->doubted_ms = d->wall_ms;
    if (verdict == TLS_UNTRUSTED || d->wall_ms > own_ms ||
        (is_unverifiable && d->wall_ms > t->doubted_ms + TRUST_NOTICE_MS))
        return settle(w, t, false);
    t->changes = w->trust_changes;
    t->ends_ms = MIN(tls_trusted_until_ms(tls), own_ms);
    if (t->doubted_ms)
        t->ends_ms = MIN(t->ends_ms, t->doubted_ms + TRUST_NOTICE_MS);
    return true;
}

static bool is_verified(const struct tls *tls)
{
    return tls_trusted_until_ms(tls) != INT64_MAX;
}

static bool requires_certificate(const struct listener *l)
{
    return l && l->tls &&
           (l->tls->client == TLS_CLIENT_REQUIRED || l->tls->client == TLS_CLIENT_MESH);
}

bool trust_review_client(struct worker *w, struct trust *t, struct tls *tls,
                         const struct listener *now)
{
    const struct tls_termination *end = now ? now->tls : NULL;
    bool is_foreign = end && end->client != TLS_CLIENT_MESH;
    struct tls_demand d = {0};
    struct worker_identity *id;

    if (!tls)
        return settle(w, t, !requires_certificate(now));
    id = worker_identity(w, is_foreign ? end->material.creds
                            : end      ? now->identity
                                       : tls_mesh_identity(tls));
    d.context = id ? worker_server_context(w, id, is_foreign ? now : NULL, STR_NONE) : NULL;
    if (end && d.context) {
        d.expect = &end->client_names;
        d.pins = &end->client_pins;
    }
    return review(w, t, tls, &d, !d.context && (is_verified(tls) || requires_certificate(now)));
}

/* Names that a rule does not give are those of the handshake: the endpoint's, or the request's. */
bool trust_review_server(struct worker *w, struct trust *t, struct tls *tls,
                         const struct cluster *now)
{
    const struct origination *o =
        now && now->tls == CLUSTER_TLS_ORIGINATE ? now->origination : NULL;
    struct tls_demand d = {0};
    struct worker_identity *id;

    if (!tls)
        return settle(w, t, !now || !cluster_is_closed(now));
    if (tls_mesh_identity(tls).n > 0) {
        id = worker_identity(w, tls_mesh_identity(tls));
        d.context = id ? worker_client_context(w, id, UPSTREAM_TCP, OFFER_NOTHING, true) : NULL;
        d.expect = now && !o && now->sans.n > 0 ? &now->sans : NULL;
        return review(w, t, tls, &d, false);
    }
    id = o ? worker_identity(w, o->material.creds) : NULL;
    d.context = id ? worker_web_context(w, id, UPSTREAM_TCP, o->skip_verify) : NULL;
    d.expect = o && o->names.n > 0 ? &o->names : NULL;
    return review(w, t, tls, &d, o && !o->skip_verify && !d.context);
}
