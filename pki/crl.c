#include "pki/crl.h"

#include <string.h>

#include <mbedtls/x509_crl.h>
#include <mbedtls/x509_crt.h>

#include "mesh/base/mem.h"
#include "mesh/format/pem.h"
#include "pki/cert.h"
#include "pki/mbed.h"

struct crl {
    mbedtls_x509_crl x; /* a list of lists */
};

static int parse_into(mbedtls_x509_crl *x, struct str s)
{
    char *text;
    size_t at;
    int rc;

    if (!str_find(s, STR("-----BEGIN X509 CRL-----"), &at))
        return mbedtls_x509_crl_parse_der(x, (const unsigned char *)s.p, s.n);
    text = pem_tidy(s);
    rc = mbedtls_x509_crl_parse(x, (const unsigned char *)text, strlen(text) + 1); /* with its NUL */
    mem_free(text);
    return rc;
}

struct crl *crl_parse(struct str s, struct err *err)
{
    struct crl *c;
    int rc;

    if (s.n == 0 || s.n > CRL_TEXT_MAX) {
        err_set(err, ERR_LIMIT, "lists of revoked certificates are 1 to %u bytes, this is %zu", CRL_TEXT_MAX, s.n);
        return NULL;
    }
    c = MEM_NEW(struct crl);
    mbedtls_x509_crl_init(&c->x);
    rc = parse_into(&c->x, s);
    if (rc != 0) {
        mbed_err(err, ERR_INVALID, rc, "not a list of revoked certificates in PEM or DER");
        return crl_free(c);
    }
    return c;
}

struct crl *crl_free(struct crl *c)
{
    if (!c)
        return NULL;
    mbedtls_x509_crl_free(&c->x);
    mem_free(c);
    return NULL;
}

struct mbedtls_x509_crl *crl_mbedtls(const struct crl *c)
{
    return (struct mbedtls_x509_crl *)(uintptr_t)&c->x; /* mbedTLS reads, but says non-const */
}

static bool is_same_name(const mbedtls_x509_buf *a, const mbedtls_x509_buf *b)
{
    return a->len == b->len && memcmp(a->p, b->p, a->len) == 0;
}

static bool has_list_of(const struct crl *c, const mbedtls_x509_crt *authority)
{
    const mbedtls_x509_crl *l = &c->x;

    while (l && !is_same_name(&l->issuer_raw, &authority->subject_raw))
        l = l->next;
    return l != NULL;
}

static bool has_issued_another(const mbedtls_x509_crt *authority, const mbedtls_x509_crt *all)
{
    while (all && (all == authority || !is_same_name(&all->issuer_raw, &authority->subject_raw)))
        all = all->next;
    return all != NULL;
}

static int refuse(const mbedtls_x509_name *authority, const char *flaw, struct err *err)
{
    char name[CERT_NAME_MAX] = "";

    (void)mbedtls_x509_dn_gets(name, sizeof(name) - 1, authority); /* a long name is cut */
    return err_set(err, ERR_INVALID,
                   "the revocation list of the authority %s %s, so every peer that it has "
                   "certified is refused",
                   name, flaw);
}

int crl_review(const struct crl *c, const struct cert_chain *roots, int64_t wall_ms, bool wants_all,
               struct err *err)
{
    const mbedtls_x509_crt *first = roots ? cert_mbedtls(roots) : NULL;
    bool has_any = false;

    for (const mbedtls_x509_crl *l = &c->x; l; l = l->next) {
        if (cert_time_ms(&l->this_update) > wall_ms + CRL_EARLY_MS)
            return refuse(&l->issuer, "is not valid yet", err);
        if (l->next_update.year && cert_time_ms(&l->next_update) < wall_ms)
            return refuse(&l->issuer, "has expired", err);
    }
    for (const mbedtls_x509_crt *x = first; x; x = x->next) {
        if (has_list_of(c, x))
            has_any = true;
        else if (wants_all && !has_issued_another(x, first))
            return refuse(&x->subject, "is missing", err);
    }
    return !first || has_any ? 0 : refuse(&first->subject, "is missing", err);
}

int64_t crl_ending_ms(const struct crl *c, int64_t wall_ms)
{
    for (const mbedtls_x509_crl *l = &c->x; l; l = l->next) {
        int64_t end_ms = l->next_update.year ? cert_time_ms(&l->next_update) : 0;

        if (end_ms && end_ms - wall_ms < (end_ms - cert_time_ms(&l->this_update)) / 10)
            return end_ms;
    }
    return 0;
}

int crl_check(const struct crl *c, const struct mbedtls_x509_crt *x, struct err *err)
{
    bool found = false;

    for (const mbedtls_x509_crl *l = &c->x; l; l = l->next) {
        if (!is_same_name(&l->issuer_raw, &x->issuer_raw))
            continue;
        found = true;
        if (mbedtls_x509_crt_is_revoked(x, l))
            return err_set(err, ERR_DENIED, "the certificate has been revoked by its authority");
    }
    if (!found)
        return err_set(err, ERR_DENIED, "among the lists of revoked certificates (caCrl) is none of a certificate's authority");
    return 0;
}
