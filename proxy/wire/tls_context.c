/* What sessions share: the settings, made once and not written again, so that handshakes may run on helpers. */
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/schema/identity.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "pki/library.h"
#include "pki/x509.h"
#include "proxy/wire/revoked.h"
#include "proxy/wire/tls_parts.h"

static int check_options(const struct tls_context *c, const struct tls_options *o, struct err *err)
{
    bool for_server = o->peer == TLS_PEER_NONE || o->peer == TLS_PEER_OPTIONAL || tls_is_foreign_client(o->peer);
    bool for_client =
        o->peer == TLS_PEER_PINNED || o->peer == TLS_PEER_WEB || o->peer == TLS_PEER_ANY;

    if ((c->is_server && for_client) || (!c->is_server && for_server))
        return err_set(err, ERR_INVALID, "this way to check the peer is not one of a TLS %s",
                       c->is_server ? "server" : "client");
    if (c->is_server && !creds_chain(c->creds, 0))
        return err_set(err, ERR_INVALID, "a TLS server needs a certificate");
    if (o->peer != TLS_PEER_NONE && o->peer != TLS_PEER_PINNED && o->peer != TLS_PEER_ANY &&
        !creds_roots(c->creds))
        return err_set(err, ERR_INVALID, "trusted roots are needed to verify the peer");
    return 0;
}

static int set_identity(struct tls_context *c, struct err *err)
{
    struct str uri = creds_uri(c->creds);
    struct identity id = {0};

    if (uri.n > 0 && identity_parse(uri, &id, err) != 0)
        return -1;
    c->trust_domain = str_dup(id.trust_domain);
    return 0;
}

static size_t authority_names_bytes(const struct cert_chain *roots)
{
    size_t n = 0;

    for (size_t i = 0; i < cert_count(roots); i++)
        n += 2 + cert_at(roots, i)->subject.n;
    return n;
}

static int fill(struct tls_context *c, const struct tls_options *o, struct err *err)
{
    bool is_mesh = (tls_must_have_uri(c->peer) || o->peer == TLS_PEER_OPTIONAL) && creds_uri(c->creds).n > 0;

    if (check_options(c, o, err) != 0 || tls_algorithms_choose(&c->algorithms, o, is_mesh, err) != 0 ||
        tls_domains_set(c, o, err) != 0 || set_identity(c, err) != 0)
        return -1;
    tls_digest_trust(c, o);
    /* Clients choose their certificate by this list, so it is complete or absent. */
    c->names_authorities =
        tls_is_foreign_client(c->peer) && authority_names_bytes(creds_roots(c->creds)) <= TLS_AUTHORITY_NAMES_MAX;
    return tls_library_configure(c, err);
}

static struct tls_context *context_new(bool is_server, struct creds *creds,
                                       struct tls_tickets *tickets,
                                       const struct tls_options *options, struct err *err)
{
    struct tls_context *c;

    if (!pki_library_start()) {
        err_set(err, ERR_IO, "the TLS library could not start");
        return NULL;
    }
    c = tls_library_context_new();
    atomic_init(&c->refs, 1);
    pthread_mutex_init(&c->lock, NULL);
    map_init(&c->sessions);
    c->is_server = is_server;
    c->peer = options->peer;
    c->is_short_lived = options->is_short_lived;
    c->alpn = options->alpn;
    c->clock_stop_ms = options->clock_stop_ms;
    c->creds = creds_ref(creds);
    c->hidden = options->hidden;
    c->tickets = tickets ? tls_tickets_ref(tickets) : NULL;
    memcpy(c->pin, options->pin, sizeof(c->pin));
    c->revoked = revoked_ref(options->revoked);
    if (fill(c, options, err) != 0)
        return tls_context_unref(c);
    return c;
}

struct tls_context *tls_server_context(struct creds *creds, struct tls_tickets *tickets,
                                       const struct tls_options *options, struct err *err)
{
    return context_new(true, creds, tickets, options, err);
}

struct tls_context *tls_client_context(struct creds *creds, const struct tls_options *options,
                                       struct err *err)
{
    return context_new(false, creds, NULL, options, err);
}

struct tls_context *tls_context_ref(struct tls_context *c)
{
    atomic_fetch_add_explicit(&c->refs, 1, memory_order_relaxed);
    return c;
}

struct tls_context *tls_context_unref(struct tls_context *c)
{
    if (!c || atomic_fetch_sub_explicit(&c->refs, 1, memory_order_acq_rel) != 1)
        return NULL;
    tls_drop_sessions(c);
    pthread_mutex_destroy(&c->lock);
    tls_tickets_unref(c->tickets);
    creds_unref(c->creds);
    revoked_unref(c->revoked);
    mem_free(c->trust_domain);
    tls_domains_done(c);
    tls_library_context_free(c);
    return NULL;
}
