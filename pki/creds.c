#include "pki/creds.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/ascii.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/schema/cert_parts.h"
#include "pki/cert.h"
#include "pki/crl.h"
#include "pki/key.h"
#include "pki/x509.h"

#define DNS_NAME_BYTES 255u

struct creds {
    atomic_uint refs;
    uint64_t generation;
    struct {
        struct cert_chain *chain; /* NULL for a client that only verifies */
        struct key *key;
    } shown[CREDS_SHOWN_MAX];
    struct map by_name;       /* of several: a DNS name in lower case -> the bits of those that have it */
    struct arena arena;       /* of these bits */
    struct cert_chain *roots; /* NULL when nobody is verified */
    struct crl *crl; /* NULL: nobody is asked for */
    uint8_t trust[HASH_BYTES];
    struct cert_info leaf;
    char fingerprint[2 * HASH_BYTES + 1];
    char *chain_pem;
    char *roots_pem;
    char *unread_roots; /* NULL: none */
};

static atomic_uint_fast64_t generations;

static void hex(char *out, const uint8_t *bytes, size_t n)
{
    static const char digits[] = "0123456789abcdef";

    for (size_t i = 0; i < n; i++) {
        out[2 * i] = digits[bytes[i] >> 4];
        out[2 * i + 1] = digits[bytes[i] & 15];
    }
    out[2 * n] = 0;
}

static int parse_shown(struct creds *c, size_t i, struct str chain_pem, struct str key_pem, struct cert_info *leaf,
                       struct err *err)
{
    struct cert_chain *chain = c->shown[i].chain = cert_parse_chain(chain_pem, err);

    if (!chain || cert_describe(chain, 0, leaf, err) != 0)
        return err_wrap(err, "the certificate chain");
    if (cert_count(chain) > CERT_CHAIN_MAX)
        return err_set(err, ERR_LIMIT, "the chain has more than %u certificates", CERT_CHAIN_MAX);
    c->shown[i].key = key_parse_any(key_pem, err);
    if (!c->shown[i].key)
        return -1;
    if (!cert_has_key(chain, c->shown[i].key))
        return err_set(err, ERR_INVALID, "the key is not the one of the certificate of %s",
                       leaf->uri[0] ? leaf->uri : leaf->subject);
    return 0;
}

static int parse_trust(struct creds *c, const struct creds_texts *t, struct err *err)
{
    uint8_t roots[HASH_BYTES], crl[HASH_BYTES];

    if (t->roots.n > 0) {
        struct buf unread;

        buf_init(&unread, CERT_TEXT_MAX);
        c->roots = cert_parse_roots(t->roots, &unread, err);
        if (unread.n > 0)
            c->unread_roots = str_dup(buf_str(&unread));
        buf_done(&unread);
        if (!c->roots)
            return err_wrap(err, "the trusted roots");
        c->roots_pem = str_dup(t->roots);
    }
    if (t->crl.n > 0) {
        c->crl = crl_parse(t->crl, err);
        if (!c->crl)
            return -1;
    }
    hash_sha256(t->roots, roots);
    hash_sha256(t->crl, crl);
    hash_sha256_2((struct str){(const char *)roots, sizeof(roots)}, (struct str){(const char *)crl, sizeof(crl)}, c->trust);
    return 0;
}

static void index_names(struct creds *c, size_t i)
{
    const struct x509 *leaf = cert_at(c->shown[i].chain, 0);

    for (struct str rest = leaf ? leaf->names : STR_NONE, name; x509_next_name(&rest, X509_NAME_IS_DNS, &name);) {
        const struct str lower = arena_lower(&c->arena, name);
        uint64_t *bits = map_get(&c->by_name, lower);

        if (!bits) {
            bits = ARENA_NEW(&c->arena, uint64_t);
            map_put(&c->by_name, lower, bits);
        }
        *bits |= UINT64_C(1) << i;
    }
}

static int parse(struct creds *c, const struct creds_texts *t, struct err *err)
{
    struct cert_info leaf;

    if (parse_trust(c, t, err) != 0)
        return -1;
    for (size_t i = 0; i < CREDS_SHOWN_MAX; i++) {
        struct str chain = t->shown[i].chain, key = t->shown[i].key;

        if ((chain.n == 0) != (key.n == 0))
            return err_set(err, ERR_INVALID, "a certificate chain and its key come together");
        if (chain.n > 0 && parse_shown(c, i, chain, key, i == 0 ? &c->leaf : &leaf, err) != 0)
            return -1;
    }
    if (!c->shown[0].chain)
        return 0;
    for (size_t i = 0; c->shown[1].chain && i < CREDS_SHOWN_MAX && c->shown[i].chain; i++)
        index_names(c, i);
    hex(c->fingerprint, c->leaf.fingerprint, sizeof(c->leaf.fingerprint));
    c->chain_pem = str_dup(t->shown[0].chain);
    /* An operator's own certificate at a gateway (no SPIFFE name) has roots of other people's clients.
     * Time is left out: a host that slept for weeks renews with the certificate it has. */
    if (c->roots && creds_uri(c).n > 0)
        return cert_verify(c->shown[0].chain, c->roots, CERT_ANY_TIME, CERT_EITHER, NULL, err);
    return 0;
}

static void free_parts(struct creds *c)
{
    for (size_t i = 0; i < CREDS_SHOWN_MAX; i++) {
        cert_free(c->shown[i].chain);
        key_free(c->shown[i].key);
    }
    map_done(&c->by_name);
    arena_done(&c->arena);
    cert_free(c->roots);
    crl_free(c->crl);
    free(c->chain_pem);
    free(c->roots_pem);
    free(c->unread_roots);
    free(c);
}

struct creds *creds_new(struct str chain_pem, struct str key_pem, struct str roots_pem, struct err *err)
{
    return creds_make(&(struct creds_texts){.shown = {{chain_pem, key_pem}}, .roots = roots_pem}, err);
}

struct creds *creds_make(const struct creds_texts *t, struct err *err)
{
    struct creds *c = mem_zalloc(sizeof(*c));

    atomic_init(&c->refs, 1);
    arena_init(&c->arena);
    if (parse(c, t, err) != 0) {
        free_parts(c);
        return NULL;
    }
    c->generation = atomic_fetch_add(&generations, 1) + 1;
    return c;
}

struct creds *creds_ref(struct creds *c)
{
    atomic_fetch_add_explicit(&c->refs, 1, memory_order_relaxed);
    return c;
}

struct creds *creds_unref(struct creds *c)
{
    if (c && atomic_fetch_sub_explicit(&c->refs, 1, memory_order_acq_rel) == 1)
        free_parts(c);
    return NULL;
}

struct str creds_uri(const struct creds *c)
{
    return str_starts(str_from(c->leaf.uri), STR("spiffe://")) ? str_from(c->leaf.uri) : STR_NONE;
}

struct str creds_fingerprint(const struct creds *c)
{
    return str_from(c->fingerprint);
}

struct str creds_serial(const struct creds *c)
{
    return str_from(c->leaf.serial);
}

void creds_format_xfcc(const struct creds *c, unsigned parts, struct buf *out)
{
    if (c->shown[0].chain)
        cert_forward(c->shown[0].chain, c->leaf.fingerprint, parts, out);
}

struct str creds_tell(const struct creds *c)
{
    struct str told;
    struct buf text;

    buf_init(&text, CERT_FORWARD_MAX);
    creds_format_xfcc(c, CERT_PARTS | CERT_PART_PEM, &text);
    told = str_copy(buf_str(&text));
    buf_done(&text);
    return told;
}

int64_t creds_not_before_ms(const struct creds *c)
{
    return c->leaf.not_before_ms;
}

int64_t creds_not_after_ms(const struct creds *c)
{
    return c->leaf.not_after_ms;
}

const uint8_t *creds_trust(const struct creds *c)
{
    return c->trust;
}

uint64_t creds_generation(const struct creds *c)
{
    return c->generation;
}

struct str creds_chain_pem(const struct creds *c)
{
    return str_from(c->chain_pem);
}

struct str creds_roots_pem(const struct creds *c)
{
    return str_from(c->roots_pem);
}

struct str creds_unread_roots(const struct creds *c)
{
    return str_from(c->unread_roots);
}

enum fit { FIT_NONE, FIT_WILDCARD, FIT_EXACT, FITS };

/* Return the bits of the certificates that have the name, or a wildcard for it. */
static uint64_t find_name(const struct creds *c, struct str name, bool by_wildcard)
{
    char lower[DNS_NAME_BYTES];
    const uint64_t *bits;
    struct str label;
    size_t n = 0;

    if (name.n > sizeof(lower) || (by_wildcard && (!str_cut(&name, '.', &label) || label.n == 0)))
        return 0;
    if (by_wildcard) {
        lower[n++] = '*';
        lower[n++] = '.';
    }
    for (size_t i = 0; i < name.n; i++)
        lower[n++] = ascii_lower(name.p[i]);
    bits = map_get(&c->by_name, (struct str){lower, n});
    return bits ? *bits : 0;
}

uint64_t creds_hidden(const struct creds *c, struct str server_name, int64_t wall_ms)
{
    uint64_t offered = 0, exact, wildcards;
    unsigned best = 0, kinds = 0;
    struct addr ip;
    bool is_ip;

    if (!c->shown[1].chain)
        return 0;
    is_ip = addr_parse_ip(server_name, &ip);
    exact = find_name(c, server_name, false);
    wildcards = is_ip ? 0 : find_name(c, server_name, true);
    for (size_t i = 0; i < CREDS_SHOWN_MAX && c->shown[i].chain; i++) {
        const struct x509 *leaf = cert_at(c->shown[i].chain, 0);
        const unsigned kind = leaf ? 1u << leaf->public.kind : 0;
        /* Addresses and common names are not in the index. */
        const bool fits = (wildcards >> i & 1) || (leaf && (is_ip || !leaf->names.p) && server_name.n > 0 &&
                                                   cert_is_for_host(c->shown[i].chain, server_name));
        unsigned fit = fits ? FIT_WILDCARD : FIT_NONE;

        if (exact >> i & 1)
            fit = FIT_EXACT;
        if (leaf && leaf->not_after_ms >= wall_ms)
            fit += FITS;
        if (fit > best) {
            best = fit;
            offered = kinds = 0;
        }
        if (fit == best && !(kinds & kind)) {
            kinds |= kind;
            offered |= 1ull << i;
        }
    }
    return ~offered;
}

struct cert_chain *creds_chain(const struct creds *c, size_t i)
{
    return c->shown[i].chain;
}

struct cert_chain *creds_roots(const struct creds *c)
{
    return c->roots;
}

struct key *creds_key(const struct creds *c, size_t i)
{
    return c->shown[i].key;
}

struct crl *creds_crl(const struct creds *c)
{
    return c->crl;
}
