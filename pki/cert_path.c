#include "pki/cert_path.h"

#include <string.h>

#include <mbedtls/oid.h>
#include <mbedtls/x509_crt.h>

#include "mesh/base/mem.h"
#include "pki/crl.h"
#include "pki/der.h"
#include "pki/name_constraints.h"

_Static_assert(CERT_PATH_MAX == MBEDTLS_X509_MAX_VERIFY_CHAIN_SIZE, "a path holds mbedTLS's");

#define TIME_FLAGS     ((uint32_t)(MBEDTLS_X509_BADCERT_EXPIRED | MBEDTLS_X509_BADCERT_FUTURE))
#define SEARCH_STEPS   256u /* bounds the work for a chain whose certificates all name each other */
#define OID_TEXT_BYTES 64

/* ---- extensions ---- */

/* As in OpenSSL by default, no policy is required, so the policy extensions restrict nothing. */
bool cert_extension_is_known(struct str oid)
{
    static const struct str known[] = {
        STR_INIT(MBEDTLS_OID_BASIC_CONSTRAINTS),
        STR_INIT(MBEDTLS_OID_KEY_USAGE),
        STR_INIT(MBEDTLS_OID_EXTENDED_KEY_USAGE),
        STR_INIT(MBEDTLS_OID_SUBJECT_ALT_NAME),
        STR_INIT(MBEDTLS_OID_NS_CERT_TYPE),
        STR_INIT(MBEDTLS_OID_NAME_CONSTRAINTS),
        STR_INIT(MBEDTLS_OID_CERTIFICATE_POLICIES),
        STR_INIT(MBEDTLS_OID_POLICY_MAPPINGS),
        STR_INIT(MBEDTLS_OID_POLICY_CONSTRAINTS),
        STR_INIT(MBEDTLS_OID_INIHIBIT_ANYPOLICY),
        STR_INIT(MBEDTLS_OID_CRL_DISTRIBUTION_POINTS),
        STR_INIT(MBEDTLS_OID_SUBJECT_KEY_IDENTIFIER),
        STR_INIT(MBEDTLS_OID_AUTHORITY_KEY_IDENTIFIER),
    };

    for (size_t i = 0; i < COUNT(known); i++) {
        if (str_eq(oid, known[i]))
            return true;
    }
    return false;
}

static int refuse_extension(struct str oid, struct err *err)
{
    const mbedtls_asn1_buf der = {.len = oid.n, .p = (unsigned char *)(uintptr_t)oid.p};
    char text[OID_TEXT_BYTES];
    bool has_text = mbedtls_oid_get_numeric_string(text, sizeof(text), &der) > 0;

    return err_set(err, ERR_DENIED, "a certificate has the unsupported critical extension %s",
                   has_text ? text : "(unreadable)");
}

static bool is_self_issued(const mbedtls_x509_crt *x)
{
    return x->issuer_raw.len == x->subject_raw.len &&
           memcmp(x->issuer_raw.p, x->subject_raw.p, x->issuer_raw.len) == 0;
}

/* The constraints of an authority bind every certificate below it (RFC 5280, 6.1.3 b and c). */
static int check_extensions(const struct cert_path *p, size_t at, enum cert_role role,
                            struct err *err)
{
    struct str rest = der_extensions(p->certs[at]);
    struct der_extension e;

    while (rest.n > 0) {
        if (!der_next_extension(&rest, &e))
            return err_set(err, ERR_DENIED, "the extensions of a certificate are malformed");
        if (e.is_critical && !cert_extension_is_known(e.oid))
            return refuse_extension(e.oid, err);
        for (size_t i = 0; i < at && str_eq(e.oid, STR(MBEDTLS_OID_NAME_CONSTRAINTS)); i++) {
            if ((i == 0 || !is_self_issued(p->certs[i])) &&
                name_constraints_check(e.value, p->certs[i], i == 0, role, err))
                return -1;
        }
    }
    return 0;
}

/* ---- one path ---- */

int cert_path_collect(void *path, struct mbedtls_x509_crt *x, int depth, uint32_t *flags)
{
    struct cert_path *p = path;

    p->certs[depth] = x;
    p->count = MAX(p->count, (size_t)depth + 1);
    p->flags |= *flags & ~TIME_FLAGS; /* mbedTLS reads the system's clock; ours is a parameter */
    *flags = 0;
    return 0;
}

static uint32_t purpose_flags(const mbedtls_x509_crt *x, bool is_leaf, enum cert_role role)
{
    struct str oid =
        role == CERT_CLIENT ? STR(MBEDTLS_OID_CLIENT_AUTH) : STR(MBEDTLS_OID_SERVER_AUTH);

    if (is_leaf && mbedtls_x509_crt_check_key_usage(x, MBEDTLS_X509_KU_DIGITAL_SIGNATURE))
        return MBEDTLS_X509_BADCERT_KEY_USAGE;
    return mbedtls_x509_crt_check_extended_key_usage(x, oid.p, oid.n)
               ? MBEDTLS_X509_BADCERT_EXT_KEY_USAGE
               : 0;
}

static bool has_future_list(const struct cert_trust *trust)
{
    const mbedtls_x509_crl *l = trust->crl;

    while (l && cert_time_ms(&l->this_update) - CRL_EARLY_MS <= trust->wall_ms)
        l = l->next;
    return l != NULL;
}

static int check_path(struct cert_path *p, const struct cert_trust *trust, struct err *err)
{
    if (p->flags & MBEDTLS_X509_BADCRL_FUTURE && !has_future_list(trust))
        p->flags &= ~(uint32_t)MBEDTLS_X509_BADCRL_FUTURE;
    for (size_t i = 0; i < p->count; i++) {
        p->flags |= cert_time_flags(p->certs[i], trust->wall_ms);
        if (trust->checks_purpose)
            p->flags |= purpose_flags(p->certs[i], i == 0, trust->role);
    }
    if (p->flags)
        return err_set(err, ERR_DENIED, "%s", cert_flags_text(p->flags));
    for (size_t i = 0; i < p->count; i++) {
        if (check_extensions(p, i, trust->role, err)) {
            p->flags = MBEDTLS_X509_BADCERT_OTHER;
            return -1;
        }
    }
    return 0;
}

static void collect_path(struct cert_path *p, mbedtls_x509_crt *chain,
                         const struct cert_trust *trust)
{
    uint32_t flags;

    *p = (struct cert_path){0};
    if (mbedtls_x509_crt_verify_with_profile(chain, trust->roots, trust->crl, cert_profile(), NULL,
                                             &flags, cert_path_collect, p))
        *p = (struct cert_path){.flags = MBEDTLS_X509_BADCERT_NOT_TRUSTED};
}

/* ---- other orders ---- */

struct cert_path_search {
    const struct cert_trust *trust;
    const mbedtls_x509_crt *order[CERT_PATH_MAX - 1];
    mbedtls_x509_crt copies[CERT_PATH_MAX - 1]; /* shallow, so that they can be linked anew */
    unsigned tries, steps;
    struct cert_path *best;
    struct err *err;
};

/* mbedTLS compares the names exactly; this only selects what is worth trying. */
static bool may_have_issued(const mbedtls_x509_crt *parent, const mbedtls_x509_crt *child)
{
    const mbedtls_x509_name *a = &parent->subject, *b = &child->issuer;

    for (; a && b; a = a->next, b = b->next) {
        if (!str_eq_nocase((struct str){(const char *)a->val.p, a->val.len},
                           (struct str){(const char *)b->val.p, b->val.len}))
            return false;
    }
    return !a && !b;
}

static bool try_order(struct cert_path_search *s, size_t n)
{
    const mbedtls_x509_crt *root = s->trust->roots;
    struct cert_path p;
    struct err err;
    bool is_valid;

    while (root && !may_have_issued(root, s->order[n - 1]))
        root = root->next;
    if (!root || s->tries++ >= CERT_PATH_TRIES)
        return false;
    for (size_t i = 0; i < n; i++) {
        s->copies[i] = *s->order[i];
        s->copies[i].next = i + 1 < n ? &s->copies[i + 1] : NULL;
    }
    collect_path(&p, s->copies, s->trust);
    for (size_t i = 0; i < p.count; i++) {
        for (size_t k = 0; k < n; k++)
            p.certs[i] = p.certs[i] == &s->copies[k] ? s->order[k] : p.certs[i];
    }
    is_valid = check_path(&p, s->trust, &err) == 0;
    /* The fault of a path that reaches a root says more than "not trusted". */
    if (is_valid || s->best->flags & MBEDTLS_X509_BADCERT_NOT_TRUSTED) {
        *s->best = p;
        if (!is_valid)
            *s->err = err;
    }
    return is_valid;
}

/* Extends an order of n certificates, depth first. */
static bool extend_order(struct cert_path_search *s,
                         size_t n) /* NOLINT(misc-no-recursion): n is bounded */
{
    for (const mbedtls_x509_crt *x = s->order[0]->next; x && n < COUNT(s->order); x = x->next) {
        bool is_used = false;

        for (size_t i = 0; i < n; i++)
            is_used = is_used || s->order[i] == x;
        if (is_used || !may_have_issued(x, s->order[n - 1]))
            continue;
        if (s->tries >= CERT_PATH_TRIES || s->steps++ >= SEARCH_STEPS)
            return false;
        s->order[n] = x;
        if (try_order(s, n + 1) || extend_order(s, n + 1))
            return true;
    }
    return false;
}

int cert_path_find(struct cert_path *path, struct mbedtls_x509_crt *chain,
                   const struct cert_trust *trust, struct err *err)
{
    struct cert_path_search *s;
    struct err why;
    bool is_found;

    if (path->count == 0)
        collect_path(path, chain, trust);
    if (check_path(path, trust, &why) == 0)
        return 0;
    s = MEM_NEW(struct cert_path_search);
    s->trust = trust;
    s->order[0] = chain;
    s->best = path;
    s->err = &why;
    is_found = extend_order(s, 1);
    mem_free(s);
    return is_found ? 0 : err_set(err, ERR_DENIED, "%s", why.text);
}

int64_t cert_path_until_ms(const struct cert_path *path, const struct cert_trust *trust)
{
    int64_t until_ms = INT64_MAX;

    for (size_t i = 0; i < path->count; i++) {
        const mbedtls_x509_crt *x = path->certs[i];

        until_ms = MIN(until_ms, cert_time_ms(&x->valid_to));
        for (const mbedtls_x509_crl *l = trust->crl; l && i > 0; l = l->next) {
            if (l->next_update.year && l->issuer_raw.len == x->subject_raw.len &&
                memcmp(l->issuer_raw.p, x->subject_raw.p, l->issuer_raw.len) == 0)
                until_ms = MIN(until_ms, cert_time_ms(&l->next_update));
        }
    }
    return until_ms;
}

/* ---- the certificates of a peer ---- */

static _Thread_local bool was_incomplete;

bool cert_peer_chain_was_incomplete(void)
{
    return was_incomplete;
}

/* A spare certificate may have any extension; check_extensions examines those of the path. */
static int defer_extension(void *arg, const mbedtls_x509_crt *x, const mbedtls_x509_buf *oid,
                           int is_critical, const unsigned char *p, const unsigned char *end)
{
    (void)arg, (void)x, (void)oid, (void)is_critical, (void)p, (void)end;
    return 0;
}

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
