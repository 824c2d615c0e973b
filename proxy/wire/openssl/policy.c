/* The host's policy, openssl.cnf.
 *
 * OpenSSL applies it to each new SSL_CTX, but cannot list the groups and signature algorithms that
 * result. So they are read once from the ClientHello of a context that has nothing else. That also
 * reflects the versions, the security level and the providers.
 */
#include <string.h>

#include "mesh/base/openssl/start.h"
#include "mesh/os/log.h"
#include "pki/openssl/native.h"
#include "proxy/wire/openssl/parts.h"

#define LIST_BYTES 4096u
#define GROUP_P256 0x0017

/* Each list has IANA's numbers, of two bytes. Only tls_start writes this. */
static struct {
    bool is_followed;
    struct str suites, groups, signatures;
    unsigned min_version;
} policy = {.min_version = 12};

/* The keys of the mesh need the first. */
static const struct {
    uint16_t id;
    const char *name;
} signatures[] = {
    {0x0403, "ecdsa_secp256r1_sha256"}, {0x0503, "ecdsa_secp384r1_sha384"},
    {0x0603, "ecdsa_secp521r1_sha512"}, {0x0804, "rsa_pss_rsae_sha256"},
    {0x0805, "rsa_pss_rsae_sha384"},    {0x0806, "rsa_pss_rsae_sha512"},
    {0x0401, "rsa_pkcs1_sha256"},       {0x0501, "rsa_pkcs1_sha384"},
    {0x0601, "rsa_pkcs1_sha512"},
};

static bool allows(struct str list, uint16_t id)
{
    for (size_t i = 0; i + 1 < list.n; i += 2) {
        if (((uint8_t)list.p[i] << 8 | (uint8_t)list.p[i + 1]) == id)
            return true;
    }
    return !policy.is_followed;
}

/* ---- contexts ---- */

static void restrict_suites(struct tls_algorithms *a)
{
    bool has_12 = false, has_13 = false;
    size_t n = 0;

    for (size_t i = 0; a->suites[i]; i++) {
        if (!allows(policy.suites, a->suites[i]->id))
            continue;
        *(tls_suite_is_of_13(a->suites[i]) ? &has_13 : &has_12) = true;
        a->suites[n++] = a->suites[i];
    }
    a->suites[n] = NULL;
    a->min_version = has_12 ? a->min_version : 13;
    a->max_version = has_13 ? a->max_version : 12;
}

static void restrict_groups(struct tls_algorithms *a)
{
    size_t n = 0;

    for (size_t i = 0; a->groups[i]; i++) {
        if (allows(policy.groups, a->groups[i]->id) &&
            (a->groups[i]->id != TLS_GROUP_HYBRID || a->max_version == 13))
            a->groups[n++] = a->groups[i];
    }
    a->groups[n] = NULL;
    if (n == 1 && a->groups[0]->id == TLS_GROUP_HYBRID)
        a->min_version = 13;
}

int openssl_restrict(struct tls_algorithms *a, struct err *err)
{
    const char *versions = a->max_version == 12   ? "1.2"
                           : a->min_version == 13 ? "1.3"
                                                  : "1.2 or 1.3";

    restrict_suites(a);
    if (a->min_version > a->max_version)
        return err_set(err, ERR_INVALID,
                       "openssl.cnf does not allow TLS %s with any of the cipher suites in use",
                       versions);
    restrict_groups(a);
    if (!a->groups[0])
        return err_set(err, ERR_INVALID,
                       "openssl.cnf allows none of the key exchange groups in use");
    return 0;
}

bool openssl_apply_policy(SSL_CTX *ctx)
{
    struct buf list;
    bool is_set;

    /* Without a policy, weft's lists and pki say what is strong enough. */
    if (!policy.is_followed)
        SSL_CTX_set_security_level(ctx, 0);
    buf_init(&list, LIST_BYTES);
    for (size_t i = 0; i < COUNT(signatures); i++) {
        if (allows(policy.signatures, signatures[i].id))
            buf_printf(&list, "%s%s", list.n ? ":" : "", signatures[i].name);
    }
    is_set = SSL_CTX_ctrl(ctx, SSL_CTRL_SET_SIGALGS_LIST, 0, (void *)(uintptr_t)buf_cstr(&list));
    buf_done(&list);
    return is_set;
}

bool openssl_is_strong_enough(const SSL *ssl, const X509 *leaf)
{
    static const int bits[] = {0, 80, 112, 128, 192, 256}; /* SSL_CTX_set_security_level(3) */
    const size_t level = (size_t)MAX(SSL_get_security_level(ssl), 0);
    const EVP_PKEY *key = X509_get0_pubkey(leaf);

    return level == 0 ||
           (key && EVP_PKEY_get_security_bits(key) >= bits[MIN(level, COUNT(bits) - 1)]);
}

unsigned tls_lowest_version(void)
{
    return policy.min_version;
}

/* ---- reading it ---- */

/* The list in an extension, without its length. */
static struct str copy_list(SSL *ssl, unsigned type)
{
    const unsigned char *p;
    size_t n;

    if (!SSL_client_hello_get0_ext(ssl, type, &p, &n) || n < 2)
        return STR_NONE;
    return str_copy((struct str){(const char *)p + 2, n - 2});
}

static int on_client_hello(SSL *ssl, int *alert, void *arg)
{
    const unsigned char *p;
    const size_t n = SSL_client_hello_get0_ciphers(ssl, &p);

    (void)alert, (void)arg;
    policy.suites = str_copy((struct str){(const char *)p, n});
    policy.groups = copy_list(ssl, TLSEXT_TYPE_supported_groups);
    policy.signatures = copy_list(ssl, TLSEXT_TYPE_signature_algorithms);
    return SSL_CLIENT_HELLO_RETRY; /* which suspends the handshake */
}

static void exchange_hello(SSL_CTX *ctx)
{
    SSL *client, *server;
    BIO *near = NULL, *far = NULL;

    SSL_CTX_set_client_hello_cb(ctx, on_client_hello, NULL);
    client = SSL_new(ctx);
    server = SSL_new(ctx);
    openssl_must(client && server && BIO_new_bio_pair(&near, 0, &far, 0));
    SSL_set_bio(client, near, near);
    SSL_set_bio(server, far, far);
    if (SSL_get_error(client, SSL_connect(client)) == SSL_ERROR_WANT_READ)
        (void)SSL_accept(server); /* the lists stay empty if it fails */
    SSL_free(client);
    SSL_free(server);
}

/* Every program skips a setting that its OpenSSL does not know, and a file that serves several
 * releases has such. So this is no error. */
static void warn_of_skipped_settings(SSL_CTX *ctx)
{
    ERR_clear_error();
    if (!SSL_CTX_config(ctx, "system_default") &&
        ERR_GET_REASON(ERR_peek_error()) != SSL_R_INVALID_CONFIGURATION_NAME) /* there is none */
        log_warn("OpenSSL skips a TLS setting of openssl.cnf that is unknown or has a wrong value; "
                 "the others apply");
    ERR_clear_error();
}

static int read_lists(struct err *err)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());

    if (ctx) {
        exchange_hello(ctx);
        openssl_note_security_level(SSL_CTX_get_security_level(ctx));
    }
    if (policy.suites.n > 0)
        warn_of_skipped_settings(ctx);
    SSL_CTX_free(ctx);
    return policy.suites.n > 0 ? 0 : openssl_explain(err, "its TLS settings allow no handshake");
}

static int check_mutual_tls(unsigned min_version, struct err *err)
{
    const struct tls_options o = {
        .peer = TLS_PEER_REQUIRED, .min_version = min_version, .max_version = 13};
    struct tls_algorithms a;

    if (tls_algorithms_choose(&a, &o, true, err) || openssl_restrict(&a, err))
        return -1;
    if (!allows(policy.signatures, signatures[0].id))
        return err_set(err, ERR_INVALID,
                       "the certificates of the mesh need the signature algorithm %s, and a "
                       "security level of at most 3",
                       signatures[0].name);
    if (allows(policy.groups, GROUP_P256))
        policy.min_version = a.min_version;
    else if (a.max_version == 13)
        policy.min_version = 13;
    else
        return err_set(err, ERR_INVALID,
                       "in TLS 1.2, the certificates of the mesh need the group P-256");
    return 0;
}

int tls_start(unsigned min_version, struct err *err)
{
    char *path;

    policy.is_followed = openssl_is_of_system();
    if (!policy.is_followed || (openssl_load_settings(err) == 0 && read_lists(err) == 0 &&
                                check_mutual_tls(min_version, err) == 0))
        return 0;
    path = CONF_get1_default_config_file();
    (void)err_wrap(err,
                   "weft cannot work under %s (change it, or name another file in OPENSSL_CONF)",
                   path ? path : "openssl.cnf");
    OPENSSL_free(path);
    return -1;
}
