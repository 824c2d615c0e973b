#include "pki/cert_path.h"

#include <ctype.h>

#include "mesh/base/bounded.h"
#include "pki/crl.h"
#include "pki/der.h"
#include "pki/library_parts.h"
#include "pki/oid.h"
#include "pki/x509_name.h"

#define SEARCH_STEPS   256u /* bounds the work for a chain whose certificates all name each other */
#define OID_TEXT_BYTES 64

const char *cert_flags_text(uint32_t flags)
{
    static const struct {
        enum cert_flag flag;
        const char *text;
    } rows[] = {
        {CERT_MISSING, "no certificate was sent"},
        {CERT_REVOKED, "a certificate of the chain has been revoked"},
        {CERT_NOT_TRUSTED, "the certificate is not signed by a trusted root"},
        {CERT_EXPIRED, "a certificate of the chain has expired"},
        {CERT_FUTURE, "a certificate of the chain is not valid yet"},
        {CERT_OTHER_NAME, "the certificate is for another name"},
        {CERT_BAD_USAGE, "the certificate's key usage does not allow this"},
        {CERT_BAD_PURPOSE, "the certificate's extended usage forbids this"},
        {CERT_WEAK_HASH, "a certificate is signed with a weak hash"},
        {CERT_WEAK_KEY, "a certificate has a weak key"},
        {CERT_LIST_NOT_TRUSTED, "a list of revoked certificates is not signed by its authority"},
        {CERT_LIST_EXPIRED, "a list of revoked certificates has expired: fetch a newer one"},
        {CERT_LIST_FUTURE, "a list of revoked certificates is not valid yet"},
        {CERT_LIST_WEAK_HASH, "a list of revoked certificates is signed with a weak hash"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (flags & rows[i].flag)
            return rows[i].text;
    }
    return flags ? "the certificate chain is not acceptable" : "the certificate chain is fine";
}

/* ---- for the library ---- */

static const struct x509 *find_native(const struct cert_chain *c, const struct library_cert *native)
{
    for (size_t i = 0; i < c->count; i++) {
        if (c->certs[i].native == native)
            return &c->certs[i];
    }
    return NULL;
}

bool cert_path_append(struct cert_path *p, const struct cert_chain *chain,
                      const struct cert_trust *trust, const struct library_cert *native)
{
    const struct x509 *x = find_native(chain, native);

    if (!x)
        x = find_native(trust->roots, native);
    if (!x || p->count == CERT_PATH_MAX)
        return false;
    NEXT_IN(p->certs, p->count) = x;
    return true;
}

int cert_path_refuse_name(int form, struct str name, struct err *err)
{
    bool is_text = form == FORM_DNS || form == FORM_MAIL || form == FORM_URI;

    for (size_t i = 0; i < name.n; i++)
        is_text = is_text && isgraph((unsigned char)name.p[i]);
    if (!is_text)
        name = form == FORM_IP    ? STR("an IP address")
               : form == FORM_DIR ? STR("a distinguished name")
                                  : STR("a name");
    return err_set(err, ERR_DENIED, "%.*s is not permitted by the name constraints of an authority",
                   STR_ARG(str_sub(name, 0, 100)));
}

bool cert_path_is_host_character(char c)
{
    return isalnum((unsigned char)c) || c == '-' || c == '_' || c == '.';
}

/* The common name of a leaf without DNS names counts as one, because a client may match it with the
 * server's name. */
bool cert_path_is_host_name(const struct x509 *leaf, const struct x509_attribute *a,
                            enum cert_role role)
{
    const bool needs_dot = role != CERT_SERVER || leaf->names.n > 0;
    struct str rest = leaf->names, dns;

    if (!str_eq(a->oid, STR(OID_COMMON_NAME)) || x509_next_name(&rest, X509_NAME_IS_DNS, &dns))
        return false;
    for (size_t i = str_starts(a->value, STR("*.")); i < a->value.n; i++) {
        if (!cert_path_is_host_character(a->value.p[i]))
            return false;
    }
    return a->value.n > 0 && (!needs_dot || str_has(a->value, '.'));
}

/* ---- extensions ---- */

/* As in OpenSSL by default, no policy is required, so the policy extensions restrict nothing. */
bool cert_extension_is_known(struct str oid)
{
    static const struct str known[] = {
        STR_INIT(OID_BASIC_CONSTRAINTS),  STR_INIT(OID_KEY_USAGE),
        STR_INIT(OID_PURPOSES),           STR_INIT(OID_ALT_NAMES),
        STR_INIT(OID_NETSCAPE_TYPE),      STR_INIT(OID_NAME_CONSTRAINTS),
        STR_INIT(OID_POLICIES),           STR_INIT(OID_POLICY_MAPPINGS),
        STR_INIT(OID_POLICY_CONSTRAINTS), STR_INIT(OID_INHIBIT_ANY_POLICY),
        STR_INIT(OID_CRL_POINTS),         STR_INIT(OID_SUBJECT_KEY_ID),
        STR_INIT(OID_AUTHORITY_KEY_ID),
    };

    return str_is_listed(known, COUNT(known), oid);
}

static int refuse_extension(struct str oid, struct err *err)
{
    struct buf text;

    buf_init(&text, OID_TEXT_BYTES);
    (void)err_set(err, ERR_DENIED, "a certificate has the unsupported critical extension %s",
                  der_format_oid(oid, &text) && !text.failed ? buf_cstr(&text) : "(unreadable)");
    buf_done(&text);
    return -1;
}

static int check_extensions(const struct x509 *x, struct err *err)
{
    struct der_extension e;

    for (struct str rest = x->extensions; der_next_extension(&rest, &e);) {
        if (e.is_critical && !cert_extension_is_known(e.oid))
            return refuse_extension(e.oid, err);
    }
    return 0;
}

/* ---- one path ---- */

static uint32_t time_flags(const struct x509 *x, int64_t wall_ms)
{
    if (wall_ms == CERT_ANY_TIME)
        return 0;
    if (wall_ms > x->not_after_ms)
        return CERT_EXPIRED;
    return wall_ms < x->not_before_ms ? CERT_FUTURE : 0;
}

static uint32_t purpose_flags(const struct x509 *x, bool is_leaf, enum cert_role role)
{
    const struct str oid = role == CERT_CLIENT ? STR(OID_CLIENT_AUTH) : STR(OID_SERVER_AUTH);

    if (is_leaf && !(x->usage & X509_SIGNS))
        return CERT_BAD_USAGE;
    return x509_has_purpose(x, oid) ? 0 : CERT_BAD_PURPOSE;
}

static bool is_root(const struct x509 *x, const struct cert_chain *roots)
{
    for (size_t i = 0; i < roots->count; i++) {
        if (str_eq(roots->certs[i].der, x->der))
            return true;
    }
    return false;
}

/* A leaf is its own root only if it has issued itself. Roots of version 1 have no extensions. */
static bool has_its_place(const struct cert_path *p, size_t i)
{
    const struct x509 *x = p->certs[i];

    if (i == 0)
        return p->count > 1 || x509_is_self_issued(x);
    return x->is_ca || (i + 1 == p->count && x->version < 3);
}

static uint32_t member_flags(const struct cert_path *p, size_t i, const struct cert_trust *trust)
{
    const struct x509 *x = p->certs[i], *issuer = i + 1 < p->count ? p->certs[i + 1] : NULL;
    uint32_t flags = time_flags(x, trust->wall_ms);

    if (!has_its_place(p, i) || (!issuer && !is_root(x, trust->roots)))
        flags |= CERT_NOT_TRUSTED;
    if (!public_key_is_strong(&x->public))
        flags |= CERT_WEAK_KEY;
    if ((issuer || i == 0) && !signature_scheme_is_strong(&x->scheme))
        flags |= CERT_WEAK_HASH;
    if (trust->checks_purpose)
        flags |= purpose_flags(x, i == 0, trust->role);
    if (trust->crl && issuer)
        flags |= crl_flags(trust->crl, x, issuer, trust->wall_ms);
    else if (trust->crl && crl_revokes_root(trust->crl, x, trust->roots))
        flags |= CERT_REVOKED;
    return flags;
}

static int try_path(struct cert_path *p, const struct cert_chain *chain,
                    const struct cert_trust *trust, const struct cert_path *order, struct err *err)
{
    *p = (struct cert_path){0};
    library_find_path(chain, trust, order, p, err);
    for (size_t i = 0; i < p->count && !(p->flags & CERT_NOT_TRUSTED); i++)
        p->flags |= member_flags(p, i, trust);
    if (p->flags & ~(uint32_t)CERT_OTHER)
        return err_set(err, ERR_DENIED, "%s", cert_flags_text(p->flags));
    for (size_t i = 0; i < p->count && !p->flags; i++) {
        if (check_extensions(p->certs[i], err) ||
            (trust->crl && i + 1 < p->count && crl_check(trust->crl, p->certs[i], err)))
            p->flags = CERT_OTHER;
    }
    return p->flags ? -1 : 0;
}

/* ---- other orders ---- */

struct search {
    const struct cert_chain *chain;
    const struct cert_trust *trust;
    struct cert_path order;
    unsigned tries, steps;
    struct cert_path *best;
    struct err *err;
};

/* Tries the first n certificates of the order with each root that may have issued the last. */
static bool try_roots(struct search *s, size_t n)
{
    for (size_t i = 0; i < s->trust->roots->count && s->tries < CERT_PATH_TRIES; i++) {
        const struct x509 *root = &s->trust->roots->certs[i];
        struct cert_path p;
        struct err err;

        if (!x509_names_are_alike(root->subject, s->order.certs[n - 1]->issuer))
            continue;
        s->tries++;
        s->order.certs[n] = root;
        s->order.count = n + 1;
        if (try_path(&p, s->chain, s->trust, &s->order, &err) == 0) {
            *s->best = p;
            return true;
        }
        /* The fault of a path that reaches a root says more than "not trusted". */
        if (s->best->flags & CERT_NOT_TRUSTED) {
            *s->best = p;
            *s->err = err;
        }
    }
    return false;
}

/* Tries an order of n certificates, and then extends it, depth first. */
static bool search(struct search *s, size_t n) /* NOLINT(misc-no-recursion): n is bounded */
{
    if (try_roots(s, n))
        return true;
    for (size_t k = 1; k < s->chain->count && n + 1 < CERT_PATH_MAX; k++) {
        const struct x509 *x = &s->chain->certs[k];
        bool is_used = false;

        for (size_t i = 0; i < n; i++)
            is_used = is_used || s->order.certs[i] == x;
        if (is_used || !x509_names_are_alike(x->subject, s->order.certs[n - 1]->issuer))
            continue;
        if (s->tries >= CERT_PATH_TRIES || s->steps++ >= SEARCH_STEPS)
            return false;
        s->order.certs[n] = x;
        if (search(s, n + 1))
            return true;
    }
    return false;
}

int cert_path_find(struct cert_path *path, const struct cert_chain *chain,
                   const struct cert_trust *trust, struct err *err)
{
    struct err why;
    struct search s = {chain, trust, {.certs = {&chain->certs[0]}}, .best = path, .err = &why};

    if (try_path(path, chain, trust, NULL, &why) == 0 || search(&s, 1))
        return 0;
    (void)err_set(err, ERR_DENIED, "%s", why.text);
    if (path->flags & CERT_NOT_TRUSTED && chain->is_incomplete)
        (void)err_wrap(err, "a certificate of the chain " CERT_UNREADABLE);
    return -1;
}

int64_t cert_path_until_ms(const struct cert_path *path, const struct cert_trust *trust)
{
    int64_t until_ms = INT64_MAX;

    for (size_t i = 0; i < path->count; i++) {
        until_ms = MIN(until_ms, path->certs[i]->not_after_ms);
        if (trust->crl && i > 0)
            until_ms = MIN(until_ms, crl_until_ms(trust->crl, path->certs[i]));
    }
    return until_ms;
}
