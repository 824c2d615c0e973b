#include <string.h>

#include "mesh/base/mem.h"
#include "pki/creds.h"
#include "pki/library.h"
#include "pki/openssl/native.h"
#include "proxy/wire/openssl/parts.h"

#define LIST_BYTES 4096u
/* SSL_OP_NO_TX_CERTIFICATE_COMPRESSION and _RX_, which the headers before 3.2 lack. */
#define NO_CERTIFICATE_COMPRESSION (SSL_OP_BIT(33) | SSL_OP_BIT(34))

static pthread_once_t once = PTHREAD_ONCE_INIT;
static bool has_hybrid_group;

static void probe(void)
{
    EVP_KEM *kem = pki_library_start() ? EVP_KEM_fetch(NULL, "X25519MLKEM768", NULL) : NULL;

    has_hybrid_group = kem != NULL;
    EVP_KEM_free(kem);
    ERR_clear_error();
}

bool tls_has_hybrid_group(void)
{
    (void)pthread_once(&once, probe); /* cannot fail */
    return has_hybrid_group;
}

bool tls_resumes_mutual_13(void)
{
    return true;
}

/* ---- callbacks ---- */

/* In place of OpenSSL's own verification. */
static int on_chain(X509_STORE_CTX *store, void *arg)
{
    const SSL *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct cert_chain *chain =
        cert_borrow_openssl(X509_STORE_CTX_get0_cert(store), X509_STORE_CTX_get0_untrusted(store));
    uint32_t faults = tls_verify(openssl_owner(ssl), chain);

    (void)arg;
    cert_free(chain);
    if (!faults && openssl_owner(ssl)->context->peer != TLS_PEER_ANY &&
        !openssl_is_strong_enough(ssl, X509_STORE_CTX_get0_cert(store))) {
        tls_fail_text(openssl_owner(ssl),
                      "the peer's key is too short for the security level of openssl.cnf");
        faults = CERT_WEAK_KEY;
    }
    /* No error of OpenSSL gives access_denied. This one gives unsupported_certificate, which
     * suggests neither a wrong clock nor wrong settings. */
    if (faults)
        X509_STORE_CTX_set_error(store, faults == CERT_OTHER ? X509_V_ERR_INVALID_PURPOSE
                                                             : cert_flags_openssl(faults));
    return faults == 0;
}

/* SSL_get_servername would give the name of the resumed session. OpenSSL checks the lengths in the
 * extension later: those of the list, and of its only name (RFC 6066, 3). */
static int on_client_hello(SSL *ssl, int *alert, void *arg)
{
    const size_t header_bytes = 5;
    const unsigned char *p;
    size_t n;

    (void)arg;
    if (!SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_server_name, &p, &n) ||
        tls_note_sni(openssl_owner(ssl),
                     str_sub((struct str){(const char *)p, n}, MIN(header_bytes, n), n)))
        return SSL_CLIENT_HELLO_SUCCESS;
    *alert = SSL_AD_UNRECOGNIZED_NAME;
    return SSL_CLIENT_HELLO_ERROR;
}

/* Our order decides. OpenSSL has checked the lengths in the list. */
static int on_alpn(SSL *ssl, const unsigned char **out, unsigned char *n,
                   const unsigned char *offered, unsigned size, void *arg)
{
    (void)arg;
    for (const char *const *own = openssl_owner(ssl)->context->alpn; *own; own++) {
        for (const unsigned char *p = offered; p < offered + size; p += 1 + *p) {
            if (str_eq(str_from(*own), (struct str){(const char *)p + 1, *p})) {
                *out = p + 1;
                *n = *p;
                return SSL_TLSEXT_ERR_OK;
            }
        }
    }
    return SSL_TLSEXT_ERR_ALERT_FATAL;
}

/* ---- settings ---- */

static bool set_suites(SSL_CTX *ctx, const struct tls_algorithms *a, bool of_13)
{
    struct buf list;
    bool is_set;

    buf_init(&list, LIST_BYTES);
    for (size_t i = 0; a->suites[i]; i++) {
        if (tls_suite_is_of_13(a->suites[i]) == of_13)
            buf_printf(&list, "%s%s", list.n ? ":" : "", a->suites[i]->name);
    }
    is_set = of_13 ? SSL_CTX_set_ciphersuites(ctx, buf_cstr(&list))
                   : list.n == 0 || SSL_CTX_set_cipher_list(ctx, buf_cstr(&list));
    buf_done(&list);
    return is_set;
}

/* If the hybrid group is first, '/' makes a server ask for it whenever the client supports it. With
 * '*', a client also sends a key share for the second group, so that other servers need no retry.
 */
static bool set_groups(SSL_CTX *ctx, const struct tls_algorithms *a)
{
    bool prefers_hybrid = a->groups[0]->id == TLS_GROUP_HYBRID;
    struct buf list;
    bool is_set;

    buf_init(&list, LIST_BYTES);
    buf_printf(&list, "%s%s", prefers_hybrid ? "*" : "", a->groups[0]->name);
    for (size_t i = 1; a->groups[i]; i++)
        buf_printf(&list, "%s%s", prefers_hybrid && i == 1 ? "/*" : ":", a->groups[i]->name);
    is_set = SSL_CTX_ctrl(ctx, SSL_CTRL_SET_GROUPS_LIST, 0, (void *)(uintptr_t)buf_cstr(&list));
    buf_done(&list);
    return is_set;
}

static int version_of(unsigned version)
{
    return version == 13 ? TLS1_3_VERSION : TLS1_2_VERSION;
}

static bool set_algorithms(SSL_CTX *ctx, const struct tls_algorithms *a)
{
    SSL_CTX_set_options(ctx, SSL_OP_CIPHER_SERVER_PREFERENCE |
                                 (a->has_own_order ? 0 : SSL_OP_PRIORITIZE_CHACHA));
    return SSL_CTX_set_min_proto_version(ctx, version_of(a->min_version)) &&
           SSL_CTX_set_max_proto_version(ctx, version_of(a->max_version)) &&
           set_suites(ctx, a, true) && set_suites(ctx, a, false) && set_groups(ctx, a);
}

static bool set_alpn(SSL_CTX *ctx, const struct tls_context *c)
{
    struct buf list;
    bool is_set;

    if (!c->alpn)
        return true;
    if (c->is_server) {
        SSL_CTX_set_alpn_select_cb(ctx, on_alpn, NULL);
        return true;
    }
    buf_init(&list, LIST_BYTES);
    for (const char *const *name = c->alpn; *name; name++) {
        buf_addc(&list, (char)strlen(*name));
        buf_add(&list, str_from(*name));
    }
    is_set = SSL_CTX_set_alpn_protos(ctx, (const unsigned char *)list.p, (unsigned)list.n) == 0;
    buf_done(&list);
    return is_set;
}

static bool set_verification(SSL_CTX *ctx, const struct tls_context *c)
{
    const struct cert_chain *roots = creds_roots(c->creds);
    int mode = SSL_VERIFY_PEER | (tls_may_be_absent(c->peer) ? 0 : SSL_VERIFY_FAIL_IF_NO_PEER_CERT);

    SSL_CTX_set_verify(ctx, c->peer == TLS_PEER_NONE ? SSL_VERIFY_NONE : mode, NULL);
    SSL_CTX_set_cert_verify_callback(ctx, on_chain, NULL);
    SSL_CTX_set_max_cert_list(ctx, TLS_MESSAGE_MAX);
    for (size_t i = 0; c->names_authorities && i < cert_count(roots); i++) {
        if (!SSL_CTX_add_client_CA(ctx, cert_openssl(roots, i)))
            return false;
    }
    return true;
}

/* Of two, OpenSSL shows the one that fits what the client offers. */
static bool add_certificate(SSL_CTX *ctx, const struct cert_chain *chain, const struct key *key)
{
    bool is_added = SSL_CTX_use_certificate(ctx, cert_openssl(chain, 0)) &&
                    SSL_CTX_use_PrivateKey(ctx, key_openssl(key));

    for (size_t i = 1; is_added && i < cert_count(chain); i++)
        is_added = SSL_CTX_add1_chain_cert(ctx, cert_openssl(chain, i));
    return is_added;
}

/* ---- contexts ---- */

struct tls_context *tls_library_context_new(void)
{
    return &MEM_NEW(struct openssl_context)->common;
}

int tls_library_configure(struct tls_context *c, struct err *err)
{
    SSL_CTX *ctx;

    if (openssl_restrict(&c->algorithms, err))
        return -1;
    ctx = SSL_CTX_new(c->is_server ? TLS_server_method() : TLS_client_method());
    ((struct openssl_context *)c)->ctx = ctx;
    if (!ctx || !openssl_apply_policy(ctx) || !set_algorithms(ctx, &c->algorithms) ||
        !set_alpn(ctx, c) || !set_verification(ctx, c) || !openssl_use_tickets(ctx, c))
        return openssl_err(err, ERR_INVALID, "cannot set TLS up");
    SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION |
                                 NO_CERTIFICATE_COMPRESSION);
    SSL_CTX_clear_options(ctx, SSL_OP_ALLOW_NO_DHE_KEX); /* which openssl.cnf may have set */
    SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN | SSL_MODE_AUTO_RETRY);
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_client_hello_cb(ctx, on_client_hello, NULL);
    for (size_t i = 0; i < CREDS_SHOWN_MAX; i++) {
        const struct cert_chain *chain = creds_chain(c->creds, i);

        if (chain && !(c->hidden >> i & 1) && !add_certificate(ctx, chain, creds_key(c->creds, i)))
            return openssl_err(
                err, ERR_INVALID,
                SSL_CTX_get_security_level(ctx) > 0
                    ? "cannot use the certificate at the security level of openssl.cnf"
                    : "cannot use the certificate");
    }
    ERR_clear_error();
    return 0;
}

void tls_library_context_free(struct tls_context *c)
{
    SSL_CTX_free(((struct openssl_context *)c)->ctx);
    mem_free(c);
}
