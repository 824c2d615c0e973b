/* What sessions share: the settings of mbedTLS, made once and not written again, so that handshakes may run on helpers. */
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/schema/identity.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "pki/crl.h"
#include "pki/key.h"
#include "pki/library.h"
#include "pki/mbed.h"
#include "proxy/wire/revoked.h"
#include "proxy/wire/tls_parts.h"

#define TLS13_SUITES 3u

/* P-256 and AES-128-GCM first: what every host of the mesh does, and fastest here. */
static const int mesh_suites[] = {MBEDTLS_TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
                                  MBEDTLS_TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
                                  MBEDTLS_TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
                                  MBEDTLS_TLS1_3_AES_128_GCM_SHA256,
                                  MBEDTLS_TLS1_3_AES_256_GCM_SHA384,
                                  MBEDTLS_TLS1_3_CHACHA20_POLY1305_SHA256,
                                  0};
/* Outside the mesh others chose their keys: RSA too. */
static const int edge_suites[] = {MBEDTLS_TLS1_3_AES_128_GCM_SHA256,
                                  MBEDTLS_TLS1_3_AES_256_GCM_SHA384,
                                  MBEDTLS_TLS1_3_CHACHA20_POLY1305_SHA256,
                                  MBEDTLS_TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
                                  MBEDTLS_TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
                                  MBEDTLS_TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
                                  MBEDTLS_TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
                                  MBEDTLS_TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
                                  MBEDTLS_TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
                                  0};
_Static_assert(sizeof(edge_suites) <= sizeof(((struct tls_context *)0)->suites), "a context holds a copy");
/* In TLS 1.2 they bound the keys of certificates too: every curve of cert_profile() is here, the slow ones last. */
static const uint16_t groups[] = {MBEDTLS_SSL_IANA_TLS_GROUP_SECP256R1, MBEDTLS_SSL_IANA_TLS_GROUP_X25519,
                                  MBEDTLS_SSL_IANA_TLS_GROUP_SECP384R1, MBEDTLS_SSL_IANA_TLS_GROUP_SECP521R1,
                                  MBEDTLS_SSL_IANA_TLS_GROUP_NONE};

/* --- contexts --- */

static int note_sni(void *arg, mbedtls_ssl_context *ssl, const unsigned char *name, size_t n)
{
    struct tls *t = mbedtls_ssl_get_user_data_p(ssl);

    (void)arg; /* one identity per context: nothing is chosen here */
    if (n >= TLS_SNI_MAX || memchr(name, 0, n))
        return -1; /* mbedTLS answers unrecognized_name */
    mem_free(t->sni); /* of the first ClientHello, after a retry */
    t->sni = str_dup((struct str){(const char *)name, n});
    return 0;
}

static int set_versions(mbedtls_ssl_config *conf, const struct tls_options *o, struct err *err)
{
    unsigned low = o->min_version ? o->min_version : 12;
    unsigned high = o->max_version ? o->max_version : MAX(low, 12);

    if (low < 12 || high > 13 || low > high)
        return err_set(err, ERR_INVALID, "TLS versions are 12 or 13, not %u to %u", low, high);
    mbedtls_ssl_conf_min_tls_version(conf, low == 13 ? MBEDTLS_SSL_VERSION_TLS1_3
                                                     : MBEDTLS_SSL_VERSION_TLS1_2);
    mbedtls_ssl_conf_max_tls_version(conf, high == 13 ? MBEDTLS_SSL_VERSION_TLS1_3
                                                      : MBEDTLS_SSL_VERSION_TLS1_2);
    return 0;
}

static int authmode(enum tls_peer peer)
{
    switch (peer) {
    case TLS_PEER_NONE:
        return MBEDTLS_SSL_VERIFY_NONE;
    case TLS_PEER_OPTIONAL:
    case TLS_PEER_CLIENT_OPTIONAL:
    case TLS_PEER_PINNED: /* mbedTLS has no roots to require; tls_verify() decides */
    case TLS_PEER_ANY:
        return MBEDTLS_SSL_VERIFY_OPTIONAL;
    case TLS_PEER_REQUIRED:
    case TLS_PEER_CLIENT:
    case TLS_PEER_WEB:
        return MBEDTLS_SSL_VERIFY_REQUIRED;
    }
    return MBEDTLS_SSL_VERIFY_REQUIRED;
}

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
    int rc = 0;

    if (uri.n > 0 && identity_parse(uri, &id, err) != 0)
        return -1;
    c->trust_domain = str_dup(id.trust_domain);
    if (creds_roots(c->creds) && c->peer != TLS_PEER_PINNED)
        mbedtls_ssl_conf_ca_chain(&c->conf, cert_mbedtls(c->domains.roots ? c->domains.roots : creds_roots(c->creds)),
                                  creds_crl(c->creds) ? crl_mbedtls(creds_crl(c->creds)) : NULL);
    /* Of two, mbedTLS shows the one that fits what the client offers. */
    for (size_t i = 0; i < CREDS_SHOWN_MAX && rc == 0; i++) {
        if (creds_chain(c->creds, i))
            rc = mbedtls_ssl_conf_own_cert(&c->conf, cert_mbedtls(creds_chain(c->creds, i)), key_mbedtls(creds_key(c->creds, i)));
    }
    return rc == 0 ? 0 : mbed_err(err, ERR_INVALID, rc, "cannot use the certificate");
}

/* On a processor without AES instructions, move ChaCha20 to the front. */
static void prefer_chacha(int *suites, size_t count)
{
    if (pki_has_aes_instructions())
        return;
    for (size_t i = 0, moved = 0; i < count; i++) {
        int suite = suites[i];

        if (!strstr(mbedtls_ssl_get_ciphersuite_name(suite), "CHACHA20"))
            continue;
        memmove(suites + moved + 1, suites + moved, (i - moved) * sizeof(*suites));
        suites[moved++] = suite;
    }
}

/* Those of TLS 1.2, by the names of OpenSSL and Envoy. */
static const struct {
    struct str name;
    int suite;
} named_suites[] = {
    {STR_INIT("ECDHE-ECDSA-AES128-GCM-SHA256"), MBEDTLS_TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256},
    {STR_INIT("ECDHE-RSA-AES128-GCM-SHA256"), MBEDTLS_TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256},
    {STR_INIT("ECDHE-ECDSA-AES256-GCM-SHA384"), MBEDTLS_TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384},
    {STR_INIT("ECDHE-RSA-AES256-GCM-SHA384"), MBEDTLS_TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384},
    {STR_INIT("ECDHE-ECDSA-CHACHA20-POLY1305"), MBEDTLS_TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256},
    {STR_INIT("ECDHE-RSA-CHACHA20-POLY1305"), MBEDTLS_TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256},
};

struct tls_suite tls_suite_find(const char *cipher)
{
    static const char *const of_tls13[] = {"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"};
    int id = cipher ? mbedtls_ssl_get_ciphersuite_id(cipher) : 0;
    struct tls_suite s = {.name = str_from(cipher), .id = id ? (uint16_t)id : UINT16_MAX};

    if (id >= MBEDTLS_TLS1_3_AES_128_GCM_SHA256 && id <= MBEDTLS_TLS1_3_CHACHA20_POLY1305_SHA256)
        s.name = str_from(of_tls13[id - MBEDTLS_TLS1_3_AES_128_GCM_SHA256]);
    for (size_t i = 0; i < COUNT(named_suites); i++) {
        if (named_suites[i].suite == id)
            s.name = named_suites[i].name;
    }
    return s;
}

/* Those of TLS 1.2 that are asked for and spoken here, in the order asked for; 1.3 has its own. Keys of the mesh are of ECDSA: there
 * a cipher with RSA means its twin. Those of other meshes may be of RSA: then it means both. */
static const int *choose_suites(struct tls_context *c, const struct tls_options *o, bool is_mesh)
{
    const int *ours = is_mesh && o->authority_count == 0 ? mesh_suites : edge_suites;
    struct str rest = o->ciphers, name;
    size_t n = 0;

    for (; edge_suites[n] >= MBEDTLS_TLS1_3_AES_128_GCM_SHA256 && edge_suites[n] <= MBEDTLS_TLS1_3_CHACHA20_POLY1305_SHA256; n++)
        c->suites[n] = edge_suites[n];
    while (str_next(&rest, ' ', &name)) {
        for (size_t i = 0; i < COUNT(named_suites) && n < COUNT(c->suites) - 1; i++) {
            if (!str_eq(named_suites[i].name, name))
                continue;
            c->suites[n++] = named_suites[is_mesh ? i & ~(size_t)1 : i].suite;
            if (is_mesh && o->authority_count > 0 && n < COUNT(c->suites) - 1)
                c->suites[n++] = named_suites[i | 1].suite;
        }
    }
    if (n > TLS13_SUITES) {
        prefer_chacha(c->suites, TLS13_SUITES);
    } else {
        for (n = 0; ours[n]; n++)
            c->suites[n] = ours[n];
        prefer_chacha(c->suites, n);
    }
    c->suites[n] = 0;
    return c->suites;
}

static void add_group(struct tls_context *c, size_t *n, uint16_t group)
{
    for (size_t i = 0; i < *n; i++) {
        if (c->groups[i] == group)
            return;
    }
    c->groups[(*n)++] = group;
}

static const uint16_t *choose_groups(struct tls_context *c, const struct tls_options *o)
{
    static const struct {
        struct str name;
        uint16_t group;
    } known[] = {{STR_INIT("P-256"), MBEDTLS_SSL_IANA_TLS_GROUP_SECP256R1},
                 {STR_INIT("X25519"), MBEDTLS_SSL_IANA_TLS_GROUP_X25519},
                 {STR_INIT("P-384"), MBEDTLS_SSL_IANA_TLS_GROUP_SECP384R1},
                 {STR_INIT("P-521"), MBEDTLS_SSL_IANA_TLS_GROUP_SECP521R1}};
    struct str rest = o->curves, name;
    size_t n = 0;

    while (str_next(&rest, ' ', &name)) {
        for (size_t i = 0; i < COUNT(known); i++) {
            if (str_eq(known[i].name, name))
                add_group(c, &n, known[i].group);
        }
    }
    if (n == 0)
        return groups;
    for (size_t i = 0; i < COUNT(known) && o->peer != TLS_PEER_NONE; i++)
        add_group(c, &n, known[i].group);
    c->groups[n] = MBEDTLS_SSL_IANA_TLS_GROUP_NONE;
    return c->groups;
}

static int fill(struct tls_context *c, const struct tls_options *o, struct err *err)
{
    mbedtls_ssl_config *conf = &c->conf;
    bool is_mesh = tls_must_have_uri(c->peer) || o->peer == TLS_PEER_OPTIONAL;
    int rc;

    if (check_options(c, o, err) != 0)
        return -1;
    rc = mbedtls_ssl_config_defaults(conf,
                                     c->is_server ? MBEDTLS_SSL_IS_SERVER : MBEDTLS_SSL_IS_CLIENT,
                                     MBEDTLS_SSL_TRANSPORT_STREAM, MBEDTLS_SSL_PRESET_DEFAULT);
    if (rc != 0)
        return mbed_err(err, ERR_INVALID, rc, "cannot set TLS up");
    MBED_CONFIGURE_RANDOM(conf);
    mbedtls_ssl_conf_authmode(conf, authmode(o->peer));
    mbedtls_ssl_conf_cert_profile(conf, cert_profile());
    mbedtls_ssl_conf_ciphersuites(conf, choose_suites(c, o, is_mesh && creds_uri(c->creds).n > 0));
    mbedtls_ssl_conf_groups(conf, choose_groups(c, o));
    mbedtls_ssl_conf_renegotiation(conf, MBEDTLS_SSL_RENEGOTIATION_DISABLED);
    mbedtls_ssl_conf_legacy_renegotiation(conf, MBEDTLS_SSL_LEGACY_NO_RENEGOTIATION);
    if (c->is_server) {
        mbedtls_ssl_conf_cert_req_ca_list(conf, MBEDTLS_SSL_CERT_REQ_CA_LIST_DISABLED);
        mbedtls_ssl_conf_new_session_tickets(conf, c->tickets && tls_resumes_13(c)); /* how many: of TLS 1.3 */
        mbedtls_ssl_conf_sni(conf, note_sni, NULL);
        if (c->tickets)
            tls_tickets_use(conf, c->tickets);
    }
    if (o->alpn) {
        /* mbedTLS reads the list but says non-const. */
        rc = mbedtls_ssl_conf_alpn_protocols(conf, (const char **)(uintptr_t)o->alpn);
        if (rc != 0)
            return mbed_err(err, ERR_INVALID, rc, "the list of ALPN protocols");
    }
    if (set_versions(conf, o, err) != 0 || tls_domains_set(c, o, err) != 0)
        return -1;
    if (set_identity(c, err) != 0)
        return -1;
    tls_digest_trust(c, o);
    /* Clients choose their certificate by this list, so it is complete or absent. */
    if (tls_is_foreign_client(c->peer) &&
        tls_authority_names_bytes(cert_mbedtls(creds_roots(c->creds))) <= TLS_AUTHORITY_NAMES_MAX)
        mbedtls_ssl_conf_cert_req_ca_list(conf, MBEDTLS_SSL_CERT_REQ_CA_LIST_ENABLED);
    return 0;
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
    c = MEM_NEW(struct tls_context);
    atomic_init(&c->refs, 1);
    mbedtls_ssl_config_init(&c->conf);
    pthread_mutex_init(&c->lock, NULL);
    map_init(&c->sessions);
    c->is_server = is_server;
    c->peer = options->peer;
    c->clock_stop_ms = options->clock_stop_ms;
    c->creds = creds_ref(creds);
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
    mbedtls_ssl_config_free(&c->conf);
    tls_tickets_unref(c->tickets);
    creds_unref(c->creds);
    revoked_unref(c->revoked);
    mem_free(c->trust_domain);
    tls_domains_done(c);
    mem_free(c);
    return NULL;
}
