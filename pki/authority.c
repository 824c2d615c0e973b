#include "pki/authority.h"

#include <string.h>

#include <mbedtls/oid.h>
#include <mbedtls/x509_crt.h>

#include "mesh/base/mem.h"
#include "pki/key.h"
#include "pki/key_lock.h"
#include "pki/mbed.h"

#define PEM_MAX (256u << 10)

static bool same_bytes(const mbedtls_x509_buf *a, const mbedtls_x509_buf *b)
{
    return a->len == b->len && memcmp(a->p, b->p, a->len) == 0;
}

static bool is_self_issued(const mbedtls_x509_crt *x)
{
    return same_bytes(&x->subject_raw, &x->issuer_raw);
}

bool authority_is_root(const struct cert_chain *c)
{
    return is_self_issued(cert_mbedtls(c));
}

/* Formats a name for error messages. */
static const char *name_of(const mbedtls_x509_name *name, char out[CERT_NAME_MAX])
{
    if (mbedtls_x509_dn_gets(out, CERT_NAME_MAX, name) < 0)
        (void)snprintf(out, CERT_NAME_MAX, "a long name");
    return out;
}

/* The certificate of the list that issued x, by its name. */
static const mbedtls_x509_crt *find_issuer(const mbedtls_x509_crt *list, const mbedtls_x509_crt *x)
{
    for (; list; list = list->next) {
        if (same_bytes(&list->subject_raw, &x->issuer_raw) && !same_bytes(&list->raw, &x->raw))
            return list;
    }
    return NULL;
}

static bool contains_cert(const mbedtls_x509_crt *list, const mbedtls_x509_crt *x)
{
    while (list && !same_bytes(&list->raw, &x->raw))
        list = list->next;
    return list != NULL;
}

/* Checks that the certificate may sign with `depth` authorities below it. */
static int check_signer(const mbedtls_x509_crt *x, int below, const char *file, struct err *err)
{
    char name[CERT_NAME_MAX];
    int path_max = x->MBEDTLS_PRIVATE(max_pathlen) - 1; /* -1: any */

    if (!x->MBEDTLS_PRIVATE(ca_istrue))
        return err_set(
            err, ERR_INVALID,
            "%s: \"%s\" is not the certificate of an authority (CA:TRUE): it cannot sign others",
            file, name_of(&x->subject, name));
    if (mbedtls_x509_crt_has_ext_type(x, MBEDTLS_X509_EXT_KEY_USAGE) &&
        mbedtls_x509_crt_check_key_usage(x, MBEDTLS_X509_KU_KEY_CERT_SIGN) != 0)
        return err_set(
            err, ERR_INVALID,
            "%s: the key usage of \"%s\" does not let it sign certificates (keyCertSign)", file,
            name_of(&x->subject, name));
    if (path_max >= 0 && path_max < below)
        return err_set(err, ERR_INVALID,
                       "%s: \"%s\" has path length %d, but the number of authorities below it is "
                       "%d: it has to be issued anew with "
                       "pathlen:%d or more",
                       file, name_of(&x->subject, name), path_max, below, below);
    return 0;
}

static void append_pem(const mbedtls_x509_crt *x, struct buf *pem)
{
    struct err ignored; /* it was parsed before */
    struct cert_chain *one = cert_parse((struct str){(const char *)x->raw.p, x->raw.len}, &ignored);

    if (one)
        cert_pem(one, pem);
    cert_free(one);
}

/* Follows the issuers up to a root, and appends the certificates below it to `pem` in order. */
static int build_path(struct authority *a, const struct authority_texts *t,
                      const mbedtls_x509_crt *own, const mbedtls_x509_crt *more, struct buf *pem,
                      struct err *err)
{
    const mbedtls_x509_crt *roots = cert_mbedtls(a->roots), *x = own, *next;
    char name[CERT_NAME_MAX], above[CERT_NAME_MAX];
    int depth = 0;

    while (x && !contains_cert(roots, x)) {
        if (check_signer(x, depth, depth ? t->chain.name : t->certificate.name, err) != 0)
            return -1;
        if (++depth > (int)AUTHORITY_CHAIN_MAX)
            return err_set(err, ERR_LIMIT, "more than %u certificates lead from \"%s\" to a root",
                           AUTHORITY_CHAIN_MAX, name_of(&own->subject, name));
        append_pem(x, pem);
        next = find_issuer(roots, x);
        if (!next)
            next = find_issuer(own->next, x);
        if (!next && more)
            next = find_issuer(more, x);
        if (!next)
            return err_set(err, ERR_INVALID,
                           "the chain has a hole: the certificate of \"%s\", which issued \"%s\", "
                           "is neither in %s nor in %s",
                           name_of(&x->issuer, above), name_of(&x->subject, name), t->chain.name,
                           t->roots.name);
        x = next;
    }
    if (depth == 0)
        return err_set(err, ERR_INVALID,
                       "%s: \"%s\" is a root itself; an issuer below it is needed",
                       t->certificate.name, name_of(&own->subject, name));
    return check_signer(x, depth, t->roots.name, err) || cert_describe_x509(x, &a->root, err) ? -1
                                                                                              : 0;
}

/* The path was built by names; this verifies its signatures. */
static int check_signatures(const struct authority *a, const struct authority_texts *t,
                            struct err *err)
{
    uint32_t flags = 0;
    int rc = mbedtls_x509_crt_verify_with_profile(cert_mbedtls(a->chain), cert_mbedtls(a->roots),
                                                  NULL, cert_profile(), NULL, &flags, NULL, NULL);

    /* Validity is checked when the authority signs. */
    flags &= ~(uint32_t)(MBEDTLS_X509_BADCERT_EXPIRED | MBEDTLS_X509_BADCERT_FUTURE);
    if (rc != 0 && (rc != MBEDTLS_ERR_X509_CERT_VERIFY_FAILED || flags != 0))
        return err_set(err, ERR_INVALID, "%s does not fit %s: %s", t->certificate.name,
                       t->roots.name, cert_flags_text(flags));
    return 0;
}

static int read_key(struct authority *a, const struct authority_texts *t, bool may_be_locked,
                    struct err *err)
{
    if (may_be_locked && t->passphrase.n == 0 && key_is_locked(t->key.text))
        return 0;
    a->key = key_unlock(t->key.text, t->passphrase, err);
    if (!a->key)
        return err_wrap(err, "%s", t->key.name);
    if (!mbed_is_pair(&cert_mbedtls(a->chain)->pk, key_mbedtls(a->key)))
        return err_set(err, ERR_INVALID, "%s is not the key of %s", t->key.name,
                       t->certificate.name);
    return 0;
}

static struct cert_chain *read_certs(const struct authority_text *t, struct err *err)
{
    struct cert_chain *c = cert_parse(t->text, err);

    if (!c)
        (void)err_wrap(err, "%s", t->name);
    return c;
}

static int find_expiry(struct authority *a, struct err *err)
{
    struct cert_info info;

    a->not_after_ms = a->root.not_after_ms;
    for (size_t i = 0; i < cert_count(a->chain); i++) {
        if (cert_describe(a->chain, i, &info, err) != 0)
            return -1;
        a->not_after_ms = MIN(a->not_after_ms, info.not_after_ms);
    }
    return 0;
}

static int load_authority(struct authority *a, const struct authority_texts *t, bool may_be_locked,
                          struct err *err)
{
    struct cert_chain *own = read_certs(&t->certificate, err), *more = NULL;
    struct buf pem;
    int rc = -1;

    buf_init(&pem, PEM_MAX);
    a->roots = own ? read_certs(&t->roots, err) : NULL;
    if (a->roots && t->chain.text.n > 0) {
        more = read_certs(&t->chain, err);
        if (!more)
            goto out;
    }
    if (!a->roots ||
        build_path(a, t, cert_mbedtls(own), more ? cert_mbedtls(more) : NULL, &pem, err) != 0)
        goto out;
    a->chain = cert_parse(buf_str(&pem), err);
    if (!a->chain || cert_describe(a->chain, 0, &a->issuer, err) != 0 || find_expiry(a, err) != 0 ||
        check_signatures(a, t, err) != 0 || read_key(a, t, may_be_locked, err) != 0)
        goto out;
    a->chain_pem = buf_steal(&pem);
    cert_pem(a->roots, &pem);
    a->roots_pem = buf_steal(&pem);
    rc = 0;
out:
    cert_free(own);
    cert_free(more);
    buf_done(&pem);
    return rc;
}

struct authority *authority_new(const struct authority_texts *t, bool may_be_locked,
                                struct err *err)
{
    struct authority *a = MEM_NEW(struct authority);

    return load_authority(a, t, may_be_locked, err) == 0 ? a : authority_free(a);
}

struct authority *authority_free(struct authority *a)
{
    if (!a)
        return NULL;
    cert_free(a->chain);
    cert_free(a->roots);
    key_free(a->key);
    mem_free(a->chain_pem);
    mem_free(a->roots_pem);
    mem_free(a);
    return NULL;
}

int authority_check_time(const struct authority *a, int64_t now_ms, struct err *err)
{
    struct cert_info info;

    for (size_t i = 0; i < cert_count(a->chain); i++) {
        if (cert_describe(a->chain, i, &info, err) != 0 || cert_check_time(&info, now_ms, err) != 0)
            return -1;
    }
    return cert_check_time(&a->root, now_ms, err);
}
