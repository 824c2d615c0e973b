#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/snapshot/closed_cluster.h"
#include "pki/creds.h"
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/alpn.h"

/* An application that speaks HTTPS gets requests over TLS, and connections as they come. */
static bool originates_tls(const struct upstream_target *t)
{
    return t->cluster->origination &&
           (t->cluster->kind != CLUSTER_LOCAL || t->protocol != UPSTREAM_TCP);
}

enum upstream_protocol transport_offer(const struct upstream_target *t)
{
    return t->may_be_tcp ? UPSTREAM_EITHER : t->protocol;
}

bool transport_wants_tls(const struct upstream_target *t)
{
    return originates_tls(t) || cluster_uses_mesh_tls(t->cluster, t->endpoint);
}

/* The PROXY protocol is for servers outside of the mesh: an agent takes its header for broken TLS
 * or a broken request. */
bool transport_has_header(const struct upstream_target *t)
{
    const struct cluster *c = t->cluster;

    if (c->proxy_header == CLUSTER_HEADER_NONE)
        return false;
    return !t->endpoint || !t->endpoint->is_mesh ||
           (c->tls == CLUSTER_TLS_OFF && c->protocol == APP_TCP);
}

/* Only mesh TLS can be replaced by an in-memory pair. Originated TLS ends at the application, even
 * on this host. */
bool transport_is_local(const struct upstream_target *t)
{
    return t->endpoint && t->endpoint->is_local && t->cluster->tls != CLUSTER_TLS_ORIGINATE &&
           t->cluster->tls != CLUSTER_TLS_PASSED && !transport_has_header(t);
}

/* An entry may name the port of a service by an address of this host. Loopback is open to the
 * host's programs anyway, and at a bound port the agent itself accepts the connection. No
 * application accepts the mesh's TLS, so the usual call costs no question to the kernel. */
bool transport_names_own_port(const struct worker *w, const struct upstream_target *t)
{
    const bool may_bypass = t->endpoint && !cluster_uses_mesh_tls(t->cluster, t->endpoint);
    const struct listener *l = may_bypass ? snapshot_inbound(w->snap->root, t->addr.port) : NULL;

    return l && !l->is_bound && !addr_is_loopback(&t->addr) && local_address_exists(&t->addr);
}

/* Append without printf, since this runs for many requests. `at` is NULL after an overflow. */
static char *put(char *at, const char *end, struct str s)
{
    size_t n = s.n ? strnlen(s.p, s.n) : 0; /* the key is a C string, too */

    if (!at || n + 2 > (size_t)(end - at))
        return NULL;
    if (n)
        memcpy(at, s.p, n);
    at[n] = '|';
    return at + n + 1;
}

static char *put_addr(char *at, const char *end, const struct addr *a)
{
    static const char digits[] = "0123456789abcdef";
    size_t ip_bytes = a->family == 4 ? 4 : 16;
    const uint8_t *ip = a->ip;
    char hex[2 * sizeof(a->ip)], port[STR_UINT_MAX];

    for (size_t i = 0; i < ip_bytes; i++) {
        hex[2 * i] = digits[ip[i] >> 4];
        hex[2 * i + 1] = digits[ip[i] & 15];
    }
    at = put(at, end, (struct str){hex, a->family ? 2 * ip_bytes : 0});
    return put(at, end, str_of_uint(a->port, port));
}

static struct str protocol_name(enum upstream_protocol p)
{
    static const struct str names[UPSTREAM_PROTOCOLS] = {[UPSTREAM_TCP] = STR_INIT("tcp"),
                                                         [UPSTREAM_HTTP1] = STR_INIT("http"),
                                                         [UPSTREAM_HTTP2] = STR_INIT("h2"),
                                                         [UPSTREAM_EITHER] = STR_INIT("either")};

    return names[p];
}

static struct str kind_of(const struct upstream_target *t, const struct transport *transport)
{
    if (transport_is_local(t))
        return t->cluster->tls == CLUSTER_TLS_OFF ? STR("pair-plain") : STR("pair");
    return transport->is_tls ? STR("tls") : STR("plain");
}

/* The key: everything that determines the peer and the local identity. Empty if it is too
 * long. */
static struct str key_of(const struct worker *w, const struct upstream_target *t,
                         struct transport *transport)
{
    const char *end = transport->text + sizeof(transport->text);
    /* both only rise */
    uint64_t generation =
        w->labels_changes + (transport->id ? creds_generation(transport->id->creds) : 0);
    char number[STR_UINT_MAX], *at = put(transport->text, end, t->cluster->name);

    at = put(at, end, t->identity);
    at = put(at, end, transport->creds);
    at = put(at, end, str_of_uint(generation, number));
    at = put(at, end, transport->expect);
    at = put_addr(at, end, &t->addr);
    at = put(at, end, transport->sni);
    /* the connection is tied to one client */
    if (transport_has_header(t) || t->cluster->keeps_clients_apart)
        at = put_addr(put_addr(at, end, &t->source), end, &t->destination);
    if (t->shown.family)
        at = put_addr(at, end, &t->shown);
    at = put(at, end, protocol_name(transport_offer(t)));
    at = put(at, end, kind_of(t, transport));
    if (!at) /* truncated keys could collide */
        return STR_NONE;
    *at = '\0';
    return (struct str){transport->text, (size_t)(at - transport->text)};
}

static void into_mesh(const struct upstream_target *t, struct transport *transport)
{
    transport->creds = t->identity;
    transport->asks_refusal = t->endpoint && !t->endpoint->ignores_health && t->cluster->sni.n > 0;
    transport->sni = t->endpoint && t->endpoint->sni.n ? t->endpoint->sni : t->cluster->sni;
    if (t->cluster->sans.n)
        transport->expect = t->cluster->sans;
    else if (t->endpoint && !t->endpoint->is_floating) /* upstream.c checks those */
        transport->expect =
            t->endpoint->identities.n ? t->endpoint->identities : t->endpoint->identity;
}

struct str upstream_service_host(const struct cluster *c, struct str host)
{
    const bool is_named = c->service_fqdn.n > 0 && c->service_fqdn.p[0] != '*';

    return is_named || host.n == 0 ? c->service_fqdn : host;
}

#define NO_NAME "invalid." /* RFC 6761 section 6.4: no certificate has it */

/* An address is no server name (RFC 6066 section 3), but a certificate may be for one. */
static void out_of_mesh(const struct upstream_target *t, struct transport *transport)
{
    const struct origination *o = t->cluster->origination;
    struct str host = t->authority.n ? http_host_name(t->authority) : t->cluster->service_fqdn;
    struct addr literal;

    transport->creds = o->material.creds;
    transport->sni = o->sni;
    if (o->sni.n == 0 && !addr_parse_ip(host, &literal) && !str_has(host, '*'))
        transport->sni = host;
    transport->expect = o->names.n                          ? o->names
                        : host.n && !str_eq(host, STR("*")) ? host
                                                            : STR(NO_NAME);
}

static struct str why_without_identity(const struct upstream_target *t)
{
    if (!originates_tls(t))
        return STR("there is no certificate for the caller's identity yet");
    if (cluster_is_closed(t->cluster))
        return STR("calls to this port are refused as unsafe, or for lack of a Credential; see "
                   "weft status");
    return STR("the rule's Credential or TLS files cannot be used; see weft status");
}

bool transport_find(struct upstream_wait *wait, struct transport *transport)
{
    const struct upstream_target *t = &wait->target;
    bool is_web = originates_tls(t);

    memset(transport, 0, offsetof(struct transport, text));
    transport->is_tls = transport_wants_tls(t) && !transport_is_local(t);
    if (transport->is_tls) {
        (is_web ? out_of_mesh : into_mesh)(t, transport);
        transport->id = worker_identity(wait->worker, transport->creds);
    }
    /* as before this host joined */
    if (transport->is_tls && !transport->id && t->endpoint && t->endpoint->takes_plaintext)
        transport->is_tls = false;
    if (transport->is_tls && !transport->id) {
        upstream_answer(wait, NULL, OUTCOME_UPSTREAM_TLS, why_without_identity(t));
        return false;
    }
    transport->key = key_of(wait->worker, t, transport);
    if (transport->key.n == 0) {
        upstream_answer(wait, NULL, OUTCOME_INTERNAL, STR("names of this cluster are too long"));
        return false;
    }
    transport->pool = t->protocol != UPSTREAM_TCP ? pool_get(wait->worker, t, transport) : NULL;
    return true;
}

/* Servers outside of the mesh are offered only the standard protocols. */
static unsigned web_offer(const struct worker *w, const struct upstream_target *t)
{
    if (t->protocol == UPSTREAM_HTTP2 && t->endpoint &&
        (t->endpoint->is_mesh || transport_names_own_port(w, t)))
        return ALPN_HTTP2_BEHIND_AGENT;
    return t->protocol;
}

struct tls *transport_new_tls(struct worker *w, const struct upstream_target *t,
                              const struct transport *transport, enum client_offer offer)
{
    const struct origination *o = t->cluster->origination;
    struct tls_context *context =
        originates_tls(t) ? worker_web_context(w, transport->id, web_offer(w, t), o->skip_verify)
                          : worker_client_context(w, transport->id, transport_offer(t), offer,
                                                  transport->asks_refusal);
    struct err err;
    struct tls *tls = context ? tls_new(context, transport->sni, transport->key, &err) : NULL;

    if (!tls)
        return NULL;
    tls_expect(tls, transport->expect);
    if (t->tunnel_request.n == 0 && upstream_shows_cert(w))
        tls_tell(tls, UPSTREAM_CERT_PARTS);
    return tls;
}

bool transport_start_tls(struct upstream *u, const struct upstream_target *t,
                         const struct transport *transport)
{
    const enum client_offer first = u->offers_mux ? OFFER_MUX : OFFER_NOTHING;
    struct tls *tls =
        transport_new_tls(u->worker, t, transport, u->needs_tls13 ? OFFER_TLS13 : first);

    if (!tls)
        return false;
    if (t->tunnel_request.n > 0)
        u->tunnel_tls = tls;
    else
        io_start_tls(&u->io, tls, NULL);
    return true;
}
