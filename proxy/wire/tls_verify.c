/* Who the other side of a session must be.
 *
 * tls_verify runs inside a full handshake, so that a wrong peer gets an alert before we are established and before a ticket
 * is made. A resumed handshake skips it; then tls_resume.c asks for the certificate of the ticket or the session. The end of
 * the handshake (tls.c) asks once more in all cases.
 */
#include <string.h>

#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/schema/identity.h"
#include "pki/cert.h"
#include "pki/cert_path.h"
#include "pki/creds.h"
#include "pki/crl.h"
#include "proxy/wire/revoked.h"
#include "proxy/wire/tls_parts.h"

/* One pattern of the expected names: the whole URI, or its beginning before a '*'. */
static bool pattern_fits(struct str pattern, struct str uri)
{
    if (pattern.n > 0 && pattern.p[pattern.n - 1] == '*')
        return str_starts(uri, str_sub(pattern, 0, pattern.n - 1));
    return str_eq(pattern, uri);
}

static bool fits_any(const struct tls *t, struct str uri)
{
    struct str rest = str_from(t->expect);
    struct str pattern;
    bool any = false;

    while (str_next(&rest, ' ', &pattern)) {
        if (pattern.n == 0)
            continue;
        any = true;
        if (pattern_fits(pattern, uri))
            return true;
    }
    return !any;
}

/* An alias of our trust domain stands for it. */
static bool is_expected(const struct tls *t, const struct identity *id)
{
    struct buf own;
    bool fits = fits_any(t, id->uri);

    if (fits || !tls_domain_is_alias(t->context, id->trust_domain))
        return fits;
    buf_init(&own, CERT_URI_MAX);
    buf_printf(&own, "spiffe://%s%.*s", t->context->trust_domain, STR_ARG(id->path));
    fits = fits_any(t, buf_str(&own));
    buf_done(&own);
    return fits;
}

int tls_judge_uri(const struct tls *t, struct str uri, struct err *err)
{
    const struct tls_context *c = t->context;
    struct identity id;

    if (identity_parse(uri, &id, err) != 0)
        return err_wrap(err, "the peer's name");
    if (c->peer == TLS_PEER_PINNED && id.kind != IDENTITY_SERVER)
        return err_set(err, ERR_DENIED, "the peer is %.*s, not a server of the mesh",
                       STR_ARG(str_sub(uri, 0, 200)));
    if (t->expect && t->expect[0]) {
        if (!is_expected(t, &id))
            return err_set(err, ERR_DENIED, "the peer is %.*s, which is not expected here",
                           STR_ARG(str_sub(uri, 0, 200)));
        return 0;
    }
    if (c->trust_domain[0] && !tls_domain_may_be(c, id.trust_domain))
        return err_set(err, ERR_DENIED, "the peer %.*s is not of trust domain %s",
                       STR_ARG(str_sub(uri, 0, 200)), c->trust_domain);
    return 0;
}

bool tls_is_foreign_client(enum tls_peer peer)
{
    return peer == TLS_PEER_CLIENT || peer == TLS_PEER_CLIENT_OPTIONAL;
}

bool tls_may_be_absent(enum tls_peer peer)
{
    return peer == TLS_PEER_OPTIONAL || peer == TLS_PEER_CLIENT_OPTIONAL;
}

bool tls_must_have_uri(enum tls_peer peer)
{
    return peer == TLS_PEER_REQUIRED || peer == TLS_PEER_PINNED;
}

/* Without expected names tls_verify has compared the one that we asked for. */
static int judge_names(const struct tls *t, const struct cert_chain *x, struct err *err)
{
    struct str rest = str_from(t->expect), name;

    if (!t->expect || rest.n == 0)
        return 0;
    while (str_next(&rest, ' ', &name)) {
        if (name.n > 0 && (str_eq(name, STR("*")) || cert_has_name(x, name)))
            return 0;
    }
    return err_set(err, ERR_DENIED, "the certificate is for another name than %.*s",
                   STR_ARG(str_sub(str_from(t->expect), 0, 200)));
}

static int judge_revocation(const struct tls_context *c, const struct x509 *x, struct err *err)
{
    const struct crl *lists = creds_crl(c->creds);

    if (!lists || c->peer == TLS_PEER_ANY)
        return 0;
    return crl_check(lists, x, err);
}

static bool is_pinned(struct str pins, const char *kind, const uint8_t digest[HASH_BYTES])
{
    struct str pin;
    uint8_t wanted[HASH_BYTES];

    while (str_next(&pins, ' ', &pin)) {
        if (str_starts(pin, str_from(kind)) && hex_decode(str_sub(pin, strlen(kind), pin.n), wanted, HASH_BYTES) &&
            hash_eq(wanted, digest))
            return true;
    }
    return false;
}

static int judge_pins(const struct tls *t, const struct cert_info *info, struct err *err)
{
    struct str pins = str_from(t->pins);

    if (!t->pins || is_pinned(pins, "hash:", info->fingerprint) || is_pinned(pins, "spki:", info->pin))
        return 0;
    return err_set(err, ERR_DENIED, "neither the certificate nor its key is one of those that are accepted here");
}

bool tls_has_expected_names(const struct tls *t)
{
    return t->expect && t->expect[0];
}

/* The moment at which a peer's certificates must be valid. */
static int64_t verify_ms(const struct tls_context *c)
{
    int64_t now_ms = clock_wall_ms();

    return c->clock_stop_ms ? MIN(now_ms, c->clock_stop_ms) : now_ms;
}

static int judge_leaf(const struct tls *t, const struct cert_chain *x, bool checks_time, struct cert_info *info, struct err *err)
{
    const struct tls_context *c = t->context;
    enum cert_role role = c->is_server ? CERT_CLIENT : CERT_SERVER;

    if (cert_describe(x, 0, info, err) != 0 || (checks_time && cert_check_time(info, verify_ms(c), err) != 0) ||
        judge_revocation(c, cert_at(x, 0), err) != 0 || judge_pins(t, info, err) != 0)
        return -1;
    if (revoked_covers(c->revoked, info->pin, &info->holder, str_from(info->uri)))
        return err_set(err, ERR_DENIED, "%s", TLS_REVOKED);
    if (c->peer == TLS_PEER_WEB || tls_is_foreign_client(c->peer))
        return judge_names(t, x, err);
    if (c->peer == TLS_PEER_ANY)
        return 0;
    if ((tls_must_have_uri(c->peer) || info->uri_count == 1) && cert_check_leaf(x, info, role, err) != 0)
        return -1;
    if (info->uri_count == 1)
        return tls_judge_uri(t, str_from(info->uri), err);
    if (t->expect && t->expect[0])
        return err_set(err, ERR_DENIED, "the peer's certificate names no workload");
    return 0;
}

int tls_judge_leaf(const struct tls *t, const struct cert_chain *x, struct cert_info *info, struct err *err)
{
    return judge_leaf(t, x, t->context->peer != TLS_PEER_ANY, info, err);
}

int tls_judge_leaf_again(const struct tls *t, struct tls_context *c, const struct cert_chain *x,
                         struct cert_info *info, struct err *err)
{
    struct tls *probe = MEM_NEW(struct tls);
    int rc;

    probe->context = c;
    probe->expect = t->expect;
    probe->pins = t->pins;
    rc = judge_leaf(probe, x, false, info, err);
    mem_free(probe);
    return rc;
}

/* The chain leads to the pinned root: nothing else is trusted yet. */
static int judge_pinned(const struct tls *t, const struct cert_chain *x, struct err *err)
{
    struct cert_chain *root = cert_find_pin(x, t->context->pin, err);
    int rc;

    if (!root)
        return err_wrap(err, "this is not the server of the token");
    rc = cert_verify(x, root, clock_wall_ms(), CERT_SERVER, NULL, err);
    cert_free(root);
    return rc;
}

int tls_check_chain(struct tls *t, const struct cert_chain *chain, struct cert_path *path, int64_t wall_ms,
                    struct err *err)
{
    const struct tls_context *c = t->context;
    const struct cert_trust trust = {
        .roots = tls_roots(c),
        .crl = creds_crl(c->creds),
        .wall_ms = wall_ms,
        .role = c->is_server ? CERT_CLIENT : CERT_SERVER,
        .checks_purpose = c->peer == TLS_PEER_WEB || tls_is_foreign_client(c->peer)};

    if (cert_path_find(path, chain, &trust, err) != 0) {
        if (path->flags & CERT_NOT_TRUSTED && cert_count(chain) >= CERT_PATH_MAX)
            err_wrap(err, "the peer's chain has more than %u intermediate certificates", CERT_PATH_MAX - 2);
        return -1;
    }
    /* The SNI is a name of the peer only on the web, and only if no other names are expected. */
    if (c->peer == TLS_PEER_WEB && t->sni && !tls_has_expected_names(t) && !cert_is_for_host(chain, str_from(t->sni))) {
        path->flags = CERT_OTHER_NAME;
        return err_set(err, ERR_DENIED, "%s", cert_flags_text(path->flags));
    }
    t->anchor = path->certs[path->count - 1];
    t->path_until_ms = cert_path_until_ms(path, &trust);
    return 0;
}

uint32_t tls_verify(struct tls *t, const struct cert_chain *chain)
{
    const struct tls_context *c = t->context;
    struct cert_path path = {0};
    struct cert_info info;
    struct err err;
    int rc = 0;

    if (!chain) {
        tls_fail_fault(t, TLS_FAULT_UNREADABLE);
        return CERT_WEAK_KEY;
    }
    if (c->peer != TLS_PEER_PINNED && c->peer != TLS_PEER_ANY)
        rc = tls_check_chain(t, chain, &path, verify_ms(c), &err);
    if (rc != 0 && path.flags != 0 && !tls_may_be_absent(c->peer)) {
        t->may_be_time = !(path.flags & CERT_NOT_TRUSTED) && (path.flags & (CERT_EXPIRED | CERT_FUTURE));
        tls_fail_text(t, err.text);
        return path.flags;
    }
    if (rc == 0)
        rc = tls_judge_leaf(t, chain, &info, &err);
    if (rc == 0 && c->peer == TLS_PEER_PINNED)
        rc = judge_pinned(t, chain, &err);
    if (rc == 0)
        rc = tls_domain_judge(t, str_from(info.uri), &err);
    if (rc != 0) {
        t->may_be_time = err.cause == CAUSE_CERTIFICATE_TIME;
        tls_fail_text(t, err.text);
        return CERT_OTHER;
    }
    t->verified = true;
    return 0;
}
