/* Certificates and paths by OpenSSL. A library_cert is an X509. */
#include <pthread.h>

#include <openssl/err.h>
#include <openssl/x509v3.h>

#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/base/openssl/start.h"
#include "pki/library_parts.h"
#include "pki/openssl/constraints.h"
#include "pki/openssl/native.h"

static X509 *x509_of(const struct x509 *x)
{
    return (X509 *)x->native;
}

X509 *cert_openssl(const struct cert_chain *c, size_t i)
{
    return i < cert_count(c) ? x509_of(&c->certs[i]) : NULL;
}

/* ---- parsing ---- */

/* OpenSSL reads a certificate whose key it cannot read. */
static bool has_usable_key(const X509 *x)
{
    return X509_get0_pubkey(x) != NULL;
}

struct library_cert *library_cert_new(struct str der, struct library_cert *previous)
{
    const uint8_t *p = (const uint8_t *)der.p;
    X509 *x;

    (void)previous;
    ERR_set_mark();
    x = d2i_X509(NULL, &p, (long)der.n);
    if (x && !has_usable_key(x)) {
        X509_free(x);
        x = NULL;
    }
    ERR_pop_to_mark();
    return (struct library_cert *)x;
}

void library_cert_free(struct library_cert *c)
{
    X509_free((X509 *)c);
}

static bool add_reference(struct cert_chain *c, size_t cap, X509 *x)
{
    uint8_t *der = NULL;
    const int n = i2d_X509(x, &der);
    const struct str copy = str_copy((struct str){(const char *)der, (size_t)MAX(n, 0)});

    OPENSSL_free(der);
    if (!x509_read(copy, &c->certs[bounded_index(c->count, cap)]) || !has_usable_key(x) ||
        !X509_up_ref(x)) {
        str_free(copy);
        return false;
    }
    NEXT_SLOT(c->certs, c->count, cap).native = (struct library_cert *)x;
    return true;
}

struct cert_chain *cert_borrow_openssl(X509 *leaf, STACK_OF(X509) * sent)
{
    struct cert_chain *c = MEM_NEW(struct cert_chain);
    const int count = MAX(sk_X509_num(sent), 0);
    const size_t cap = 1 + (size_t)count;

    c->certs = mem_array(cap, sizeof(*c->certs));
    ERR_set_mark();
    if (!add_reference(c, cap, leaf))
        c = cert_free(c);
    for (int i = 0; c && i < count; i++) {
        if (sk_X509_value(sent, i) != leaf && !add_reference(c, cap, sk_X509_value(sent, i)))
            c->is_incomplete = true;
    }
    ERR_pop_to_mark();
    return c;
}

/* ---- paths ---- */

#if OPENSSL_VERSION_MAJOR >= 4
#define SINCE_4_CONST const
#else
#define SINCE_4_CONST
#endif

static X509_STORE *by_names; /* has no certificates, only the callback below */

/* Key identifiers are only hints (RFC 5280, 4.2.1.1). Those of cross-certificates that earlier
 * releases made for an imported root can differ from the root's own. */
static int has_issuers_name(X509_STORE_CTX *c, SINCE_4_CONST X509 *x, SINCE_4_CONST X509 *issuer)
{
    (void)c;
    return X509_NAME_cmp(X509_get_issuer_name(x), X509_get_subject_name(issuer)) == 0;
}

static void make_store(void)
{
    by_names = X509_STORE_new();
    openssl_must(by_names);
    X509_STORE_set_check_issued(by_names, has_issuers_name);
}

static X509_STORE *store_by_names(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    (void)pthread_once(&once, make_store); /* cannot fail */
    return by_names;
}

/* OpenSSL has the time only to prefer an issuer that is valid; cert_path.c judges it. */
static int excuse_time(int is_good, X509_STORE_CTX *c)
{
    const int error = X509_STORE_CTX_get_error(c);

    return is_good || error == X509_V_ERR_CERT_HAS_EXPIRED ||
           error == X509_V_ERR_CERT_NOT_YET_VALID;
}

static bool is_of_constraints(int error)
{
    return error == X509_V_ERR_PERMITTED_VIOLATION || error == X509_V_ERR_EXCLUDED_VIOLATION ||
           error == X509_V_ERR_SUBTREE_MINMAX || error == X509_V_ERR_UNSUPPORTED_CONSTRAINT_TYPE ||
           error == X509_V_ERR_UNSUPPORTED_CONSTRAINT_SYNTAX ||
           error == X509_V_ERR_UNSUPPORTED_NAME_SYNTAX;
}

static void push(STACK_OF(X509) * list, const struct x509 *x)
{
    openssl_must(sk_X509_push(list, x509_of(x)) > 0);
}

static void list_candidates(const struct cert_chain *chain, const struct cert_trust *trust,
                            const struct cert_path *order, STACK_OF(X509) * sent,
                            STACK_OF(X509) * roots)
{
    if (order) {
        for (size_t i = 1; i < order->count; i++)
            push(i + 1 < order->count ? sent : roots, order->certs[i]);
        return;
    }
    for (size_t i = 1; i < chain->count; i++)
        push(sent, &chain->certs[i]);
    for (size_t i = 0; i < trust->roots->count; i++)
        push(roots, &trust->roots->certs[i]);
}

/* Every certificate among the roots is trusted, whoever has issued it. OpenSSL examines name
 * constraints last, when the signatures are known to be good. */
static int verify(X509_STORE_CTX *c, int64_t wall_ms)
{
    X509_STORE_CTX_set_flags(c, X509_V_FLAG_PARTIAL_CHAIN | X509_V_FLAG_TRUSTED_FIRST |
                                    X509_V_FLAG_IGNORE_CRITICAL);
    if (wall_ms == CERT_ANY_TIME)
        X509_STORE_CTX_set_flags(c, X509_V_FLAG_NO_CHECK_TIME);
    else
        X509_STORE_CTX_set_time(c, 0, (time_t)(wall_ms / 1000));
    X509_STORE_CTX_set_depth(c, CERT_PATH_MAX - 2);
    X509_STORE_CTX_set_verify_cb(c, excuse_time);
    if (X509_verify_cert(c) == 1)
        return X509_V_OK;
    return is_of_constraints(X509_STORE_CTX_get_error(c)) ? X509_V_ERR_PERMITTED_VIOLATION
                                                          : X509_V_ERR_CERT_UNTRUSTED;
}

void library_find_path(const struct cert_chain *chain, const struct cert_trust *trust,
                       const struct cert_path *order, struct cert_path *out, struct err *err)
{
    STACK_OF(X509) *sent = sk_X509_new_null(), *roots = sk_X509_new_null(), *found;
    X509_STORE_CTX *c = X509_STORE_CTX_new();
    bool has_path;
    int result;

    ERR_set_mark();
    openssl_must(sent && roots && c);
    list_candidates(chain, trust, order, sent, roots);
    openssl_must(
        X509_STORE_CTX_init(c, order ? store_by_names() : NULL, cert_openssl(chain, 0), sent));
    X509_STORE_CTX_set0_trusted_stack(c, roots);
    result = verify(c, trust->wall_ms);
    found = X509_STORE_CTX_get0_chain(c);
    has_path = result != X509_V_ERR_CERT_UNTRUSTED;
    for (int i = 0; has_path && i < sk_X509_num(found); i++)
        has_path =
            cert_path_append(out, chain, trust, (struct library_cert *)sk_X509_value(found, i));
    if (!has_path)
        out->flags = CERT_NOT_TRUSTED;
    else if (constraints_review(out, trust->role, result != X509_V_OK, err))
        out->flags = CERT_OTHER;
    X509_STORE_CTX_free(c);
    sk_X509_free(sent);
    sk_X509_free(roots);
    ERR_pop_to_mark();
}

int cert_flags_openssl(uint32_t flags)
{
    static const struct {
        uint32_t flags;
        int error;
    } rows[] = {
        {CERT_REVOKED, X509_V_ERR_CERT_REVOKED},
        {CERT_NOT_TRUSTED, X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY},
        {CERT_EXPIRED, X509_V_ERR_CERT_HAS_EXPIRED},
        {CERT_FUTURE, X509_V_ERR_CERT_NOT_YET_VALID},
        {CERT_OTHER_NAME, X509_V_ERR_HOSTNAME_MISMATCH},
        {CERT_BAD_USAGE | CERT_BAD_PURPOSE, X509_V_ERR_INVALID_PURPOSE},
        {CERT_WEAK_HASH, X509_V_ERR_CA_MD_TOO_WEAK},
        {CERT_WEAK_KEY, X509_V_ERR_CA_KEY_TOO_SMALL},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (flags & rows[i].flags)
            return rows[i].error;
    }
    return flags ? X509_V_ERR_CERT_REJECTED : X509_V_OK;
}
