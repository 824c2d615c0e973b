#include "mesh/base/mem.h"
#include "pki/creds.h"
#include "pki/mbedtls/native.h"
#include "proxy/wire/mbedtls/parts.h"

bool tls_has_hybrid_group(void)
{
    return false;
}

bool tls_resumes_mutual_13(void)
{
    return false;
}

int tls_start(unsigned min_version, struct err *err)
{
    (void)min_version, (void)err;
    return 0;
}

unsigned tls_lowest_version(void)
{
    return 12;
}

struct tls_context *tls_library_context_new(void)
{
    struct mbed_context *m = MEM_NEW(struct mbed_context);

    mbedtls_ssl_config_init(&m->conf);
    return &m->common;
}

void tls_library_context_free(struct tls_context *c)
{
    struct mbed_context *m = (struct mbed_context *)c;

    mbedtls_ssl_config_free(&m->conf);
    mem_free(m);
}

/* A context has one identity, so nothing is chosen here. An error means unrecognized_name. */
static int on_sni(void *arg, mbedtls_ssl_context *ssl, const unsigned char *name, size_t n)
{
    struct tls *t = mbedtls_ssl_get_user_data_p(ssl);

    (void)arg;
    return tls_note_sni(t, (struct str){(const char *)name, n}) ? 0 : -1;
}

static int authmode(enum tls_peer peer)
{
    if (peer == TLS_PEER_NONE)
        return MBEDTLS_SSL_VERIFY_NONE;
    /* With the last two, mbedTLS has no roots to require; tls_verify decides. */
    if (tls_may_be_absent(peer) || peer == TLS_PEER_PINNED || peer == TLS_PEER_ANY)
        return MBEDTLS_SSL_VERIFY_OPTIONAL;
    return MBEDTLS_SSL_VERIFY_REQUIRED;
}

static mbedtls_ssl_protocol_version version_of(unsigned version)
{
    return version == 13 ? MBEDTLS_SSL_VERSION_TLS1_3 : MBEDTLS_SSL_VERSION_TLS1_2;
}

static void set_algorithms(struct mbed_context *m)
{
    const struct tls_algorithms *a = &m->common.algorithms;

    for (size_t i = 0; a->suites[i]; i++)
        m->suites[i] = a->suites[i]->id;
    for (size_t i = 0; a->groups[i]; i++)
        m->groups[i] = a->groups[i]->id;
    mbedtls_ssl_conf_ciphersuites(&m->conf, m->suites);
    mbedtls_ssl_conf_groups(&m->conf, m->groups);
    mbedtls_ssl_conf_min_tls_version(&m->conf, version_of(a->min_version));
    mbedtls_ssl_conf_max_tls_version(&m->conf, version_of(a->max_version));
}

static int set_certificates(struct mbed_context *m, struct err *err)
{
    const struct cert_chain *roots = tls_roots(&m->common);
    const struct creds *creds = m->common.creds;
    int rc = 0;

    mbedtls_ssl_conf_authmode(&m->conf, authmode(m->common.peer));
    if (roots)
        mbedtls_ssl_conf_ca_chain(&m->conf, cert_mbedtls(roots), NULL);
    /* Of two, mbedTLS shows the one that fits what the client offers. */
    for (size_t i = 0; i < CREDS_SHOWN_MAX && rc == 0; i++) {
        if (creds_chain(creds, i) && !(m->common.hidden >> i & 1))
            rc = mbedtls_ssl_conf_own_cert(&m->conf, cert_mbedtls(creds_chain(creds, i)),
                                           key_mbedtls(creds_key(creds, i)));
    }
    return rc == 0 ? 0 : mbed_err(err, ERR_INVALID, rc, "cannot use the certificate");
}

int tls_library_configure(struct tls_context *c, struct err *err)
{
    struct mbed_context *m = (struct mbed_context *)c;
    mbedtls_ssl_config *conf = &m->conf;
    int rc = mbedtls_ssl_config_defaults(
        conf, c->is_server ? MBEDTLS_SSL_IS_SERVER : MBEDTLS_SSL_IS_CLIENT,
        MBEDTLS_SSL_TRANSPORT_STREAM, MBEDTLS_SSL_PRESET_DEFAULT);

    if (rc != 0)
        return mbed_err(err, ERR_INVALID, rc, "cannot set TLS up");
    mbedtls_ssl_conf_rng(conf, key_random, NULL);
    set_algorithms(m);
    mbedtls_ssl_conf_legacy_renegotiation(conf, MBEDTLS_SSL_LEGACY_NO_RENEGOTIATION);
    if (c->is_server) {
        mbedtls_ssl_conf_cert_req_ca_list(conf, c->names_authorities
                                                    ? MBEDTLS_SSL_CERT_REQ_CA_LIST_ENABLED
                                                    : MBEDTLS_SSL_CERT_REQ_CA_LIST_DISABLED);
        mbedtls_ssl_conf_new_session_tickets(conf, tls_resumes(c, 13) ? 1 : 0);
        mbedtls_ssl_conf_sni(conf, on_sni, NULL);
        if (c->tickets)
            mbed_use_tickets(conf, c->tickets);
    }
    /* mbedTLS only reads the list. */
    rc = c->alpn ? mbedtls_ssl_conf_alpn_protocols(conf, (const char **)(uintptr_t)c->alpn) : 0;
    if (rc != 0)
        return mbed_err(err, ERR_INVALID, rc, "the list of ALPN protocols");
    return set_certificates(m, err);
}
