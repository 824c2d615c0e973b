/* Certificates and paths by mbedTLS. A library_cert is an mbedtls_x509_crt, linked to the next one
 * of its chain. */
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "pki/der.h"
#include "pki/library_parts.h"
#include "pki/mbedtls/name_constraints.h"
#include "pki/mbedtls/native.h"
#include "pki/oid.h"

_Static_assert(CERT_PATH_MAX == MBEDTLS_X509_MAX_VERIFY_CHAIN_SIZE, "a path holds mbedTLS's");

static mbedtls_x509_crt *crt_of(const struct x509 *x)
{
    return (mbedtls_x509_crt *)x->native;
}

mbedtls_x509_crt *cert_mbedtls(const struct cert_chain *c)
{
    return c ? crt_of(&c->certs[0]) : NULL;
}

/* ---- parsing ---- */

/* cert.c and cert_path.c examine the critical extensions. */
static int defer_extension(void *arg, const mbedtls_x509_crt *x, const mbedtls_x509_buf *oid,
                           int is_critical, const unsigned char *p, const unsigned char *end)
{
    (void)arg, (void)x, (void)oid, (void)is_critical, (void)p, (void)end;
    return 0;
}

struct library_cert *library_cert_new(struct str der, struct library_cert *previous)
{
    mbedtls_x509_crt *x = MEM_NEW(mbedtls_x509_crt);

    mbedtls_x509_crt_init(x);
    if (mbedtls_x509_crt_parse_der_with_ext_cb(x, (const unsigned char *)der.p, der.n, false,
                                               defer_extension, NULL)) {
        library_cert_free((struct library_cert *)x);
        return NULL;
    }
    if (previous)
        ((mbedtls_x509_crt *)previous)->next = x;
    return (struct library_cert *)x;
}

void library_cert_free(struct library_cert *c)
{
    mbedtls_x509_crt *x = (mbedtls_x509_crt *)c;

    if (!x)
        return;
    x->next = NULL;
    mbedtls_x509_crt_free(x);
    mem_free(x);
}

/* Of the chain that this thread last received. */
static _Thread_local bool was_incomplete;

/* mbedTLS has no option for how its handshake parses certificates, so the linker redirects the
 * call (Makefile). */
int __wrap_mbedtls_x509_crt_parse_der(mbedtls_x509_crt *chain, const unsigned char *der, size_t n);

int __wrap_mbedtls_x509_crt_parse_der(mbedtls_x509_crt *chain, const unsigned char *der, size_t n)
{
    bool is_leaf = chain->version == 0;
    int rc = mbedtls_x509_crt_parse_der_with_ext_cb(chain, der, n, true, defer_extension, NULL);

    was_incomplete = rc != 0 || (was_incomplete && !is_leaf);
    return rc != 0 && is_leaf ? MBEDTLS_ERR_X509_FEATURE_UNAVAILABLE : 0;
}

struct cert_chain *cert_borrow_mbedtls(const mbedtls_x509_crt *list)
{
    struct cert_chain *c = MEM_NEW(struct cert_chain);
    size_t count = 0;

    for (const mbedtls_x509_crt *x = list; x; x = x->next)
        count++;
    c->certs = mem_array(count, sizeof(*c->certs));
    c->is_borrowed = true;
    c->is_incomplete = was_incomplete;
    for (const mbedtls_x509_crt *x = list; x; x = x->next) {
        if (x509_read((struct str){(const char *)x->raw.p, x->raw.len},
                      &c->certs[bounded_index(c->count, count)]))
            NEXT_SLOT(c->certs, c->count, count).native =
                (struct library_cert *)(uintptr_t)x; /* only read */
        else if (c->count == 0)
            break;
        else
            c->is_incomplete = true;
    }
    return c->count > 0 ? c : cert_free(c);
}

/* ---- paths ---- */

struct found {
    const mbedtls_x509_crt *certs[CERT_PATH_MAX];
    size_t count;
    bool is_broken;
};

/* Of mbedTLS's flags only one counts; cert_path.c has the other rules. */
static int collect(void *arg, mbedtls_x509_crt *x, int depth, uint32_t *flags)
{
    struct found *f = arg;

    f->certs[depth] = x;
    f->count = MAX(f->count, (size_t)depth + 1);
    f->is_broken = f->is_broken || *flags & MBEDTLS_X509_BADCERT_NOT_TRUSTED;
    *flags = 0;
    return 0;
}

static bool verify(mbedtls_x509_crt *chain, mbedtls_x509_crt *roots, struct found *f)
{
    uint32_t flags;

    return mbedtls_x509_crt_verify_with_profile(chain, roots, NULL,
                                                &mbedtls_x509_crt_profile_default, NULL, &flags,
                                                collect, f) == 0 &&
           !f->is_broken;
}

/* mbedTLS follows the order of its lists, so shallow copies are linked anew. */
static bool verify_order(const struct cert_path *order, struct found *f)
{
    mbedtls_x509_crt *copies = mem_array(order->count, sizeof(*copies));
    bool is_good;

    for (size_t i = 0; i < order->count; i++) {
        copies[i] = *crt_of(order->certs[i]);
        copies[i].next = i + 2 < order->count ? &copies[i + 1] : NULL;
    }
    is_good = verify(copies, &copies[order->count - 1], f);
    for (size_t i = 0; is_good && i < f->count; i++)
        f->certs[i] = crt_of(order->certs[f->certs[i] - copies]);
    mem_free(copies);
    return is_good;
}

/* The constraints of an authority bind every certificate below it (RFC 5280, 6.1.3 b and c). */
static int check_constraints(const struct cert_path *p, size_t at, enum cert_role role,
                             struct err *err)
{
    struct der_extension e;

    for (struct str rest = p->certs[at]->extensions; der_next_extension(&rest, &e);) {
        for (size_t i = 0; i < at && str_eq(e.oid, STR(OID_NAME_CONSTRAINTS)); i++) {
            if ((i == 0 || !x509_is_self_issued(p->certs[i])) &&
                name_constraints_check(e.value, p->certs[i], i == 0, role, err))
                return -1;
        }
    }
    return 0;
}

void library_find_path(const struct cert_chain *chain, const struct cert_trust *trust,
                       const struct cert_path *order, struct cert_path *out, struct err *err)
{
    struct found f = {0};
    bool is_good = order ? verify_order(order, &f)
                         : verify(cert_mbedtls(chain), cert_mbedtls(trust->roots), &f);

    for (size_t i = 0; is_good && i < f.count; i++)
        is_good = cert_path_append(out, chain, trust, (const struct library_cert *)f.certs[i]);
    out->flags = is_good ? 0 : CERT_NOT_TRUSTED;
    for (size_t i = 1; !out->flags && i < out->count; i++) {
        if (check_constraints(out, i, trust->role, err))
            out->flags = CERT_OTHER;
    }
}

uint32_t cert_flags_mbedtls(uint32_t flags)
{
    static const uint32_t rows[][2] = {
        {CERT_MISSING, MBEDTLS_X509_BADCERT_MISSING},
        {CERT_REVOKED, MBEDTLS_X509_BADCERT_REVOKED},
        {CERT_NOT_TRUSTED, MBEDTLS_X509_BADCERT_NOT_TRUSTED},
        {CERT_EXPIRED, MBEDTLS_X509_BADCERT_EXPIRED},
        {CERT_FUTURE, MBEDTLS_X509_BADCERT_FUTURE},
        {CERT_OTHER_NAME, MBEDTLS_X509_BADCERT_CN_MISMATCH},
        {CERT_BAD_USAGE, MBEDTLS_X509_BADCERT_KEY_USAGE},
        {CERT_BAD_PURPOSE, MBEDTLS_X509_BADCERT_EXT_KEY_USAGE},
        {CERT_WEAK_HASH, MBEDTLS_X509_BADCERT_BAD_MD},
        {CERT_WEAK_KEY, MBEDTLS_X509_BADCERT_BAD_KEY},
        {CERT_LIST_NOT_TRUSTED, MBEDTLS_X509_BADCRL_NOT_TRUSTED},
        {CERT_LIST_EXPIRED, MBEDTLS_X509_BADCRL_EXPIRED},
        {CERT_LIST_FUTURE, MBEDTLS_X509_BADCRL_FUTURE},
        {CERT_LIST_WEAK_HASH, MBEDTLS_X509_BADCRL_BAD_MD},
        {CERT_OTHER, MBEDTLS_X509_BADCERT_OTHER},
    };
    uint32_t own = 0;

    for (size_t i = 0; i < COUNT(rows); i++)
        own |= flags & rows[i][0] ? rows[i][1] : 0;
    return own;
}
