#include "pki/cert.h"

#include <string.h>

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/mem.h"
#include "mesh/format/pem.h"
#include "pki/cert_path.h"
#include "pki/der.h"
#include "pki/holder.h"
#include "pki/library.h"
#include "pki/library_parts.h"
#include "pki/oid.h"
#include "pki/x509_name.h"

#define LABEL "CERTIFICATE"

/* --- parsing --- */

struct cert_chain *cert_free(struct cert_chain *c)
{
    if (!c)
        return NULL;
    for (size_t i = 0; i < c->count && !c->is_borrowed; i++) {
        library_cert_free(c->certs[i].native);
        str_free(c->certs[i].der);
    }
    mem_free(c->certs);
    mem_free(c);
    return NULL;
}

/* Appends a copy. */
static bool add_cert(struct cert_chain *c, struct str der)
{
    struct str whole, copy;
    struct x509 x = {0};

    if (!pki_library_start() || !der_take_whole(&der, DER_SEQUENCE, &whole))
        return false;
    copy = str_copy(whole);
    if (x509_read(copy, &x))
        x.native = library_cert_new(copy, c->count > 0 ? c->certs[c->count - 1].native : NULL);
    if (!x.native) {
        str_free(copy);
        return false;
    }
    c->certs = mem_realloc(c->certs, (c->count + 1) * sizeof(x));
    c->certs[c->count++] = x;
    return true;
}

struct cert_chain *cert_parse_peer(const struct str *ders, size_t count)
{
    struct cert_chain *c = MEM_NEW(struct cert_chain);

    if (count == 0 || !add_cert(c, ders[0]))
        return cert_free(c);
    for (size_t i = 1; i < count; i++)
        c->is_incomplete = !add_cert(c, ders[i]) || c->is_incomplete;
    return c;
}

/* The subject of a Certificate (RFC 5280 section 4.1): behind version, which may be absent, serial number, algorithm, issuer
 * and validity. */
static struct str subject_of(struct str der)
{
    struct str all, fields, held = STR_NONE;
    int tag;

    if (!der_next(&der, &tag, &all) || !der_next(&all, &tag, &fields) || !der_next(&fields, &tag, &held))
        return STR_NONE;
    for (int left = tag == DER_EXPLICIT ? 5 : 4; left > 0; left--) {
        if (!der_next(&fields, &tag, &held))
            return STR_NONE;
    }
    return held;
}

/* Its common name, or what else stands last there. */
static struct str name_of(struct str der)
{
    struct x509_attributes rest = {.sets = subject_of(der)};
    struct str name = STR("one without a name");
    struct x509_attribute a;

    while (x509_next_attribute(&rest, &a)) {
        name = a.value;
        if (str_eq(a.oid, STR(OID_COMMON_NAME)))
            break;
    }
    return name;
}

static void tell_unread(struct buf *unread, struct str name)
{
    buf_adds(unread, unread->n ? ", " : "");
    for (size_t i = 0; i < name.n && i < CERT_NAME_MAX; i++)
        buf_addc(unread, (unsigned char)name.p[i] < ' ' ? '?' : name.p[i]);
}

/* Appends a certificate of our own side, or says why not. A gateway has to load that of an ACME challenge. */
static const char *add_own(struct cert_chain *c, struct str der)
{
    struct der_extension e;
    struct x509 x;

    if (!x509_read(der, &x))
        return "it " CERT_UNREADABLE;
    while (der_next_extension(&x.extensions, &e)) {
        if (e.is_critical && !cert_extension_is_known(e.oid) && !str_eq(e.oid, STR(CERT_OID_ACME)))
            return "it has an unsupported critical extension";
    }
    return add_cert(c, der) ? NULL : "it " CERT_UNREADABLE;
}

/* Returns why it fails, or NULL. Certificates that cannot be read are told in `unread`; where that is NULL, one is too many. */
static const char *add_blocks(struct cert_chain *c, struct str s, struct buf *unread)
{
    const char *first = NULL;
    enum pem_block block;
    struct buf der;

    buf_init(&der, CERT_TEXT_MAX);
    while ((!first || unread) && c->count <= CERT_ROOTS_MAX && (block = pem_read(&s, LABEL, &der)) != PEM_NO_BLOCK) {
        const char *flaw = block == PEM_BLOCK ? add_own(c, buf_str(&der)) : "its PEM is damaged";

        if (flaw && unread)
            tell_unread(unread, block == PEM_BLOCK ? name_of(buf_str(&der)) : STR("a damaged one"));
        first = first ? first : flaw;
    }
    buf_done(&der);
    return unread && c->count > 0 ? NULL : first;
}

static struct cert_chain *parse(struct str s, struct buf *unread, struct err *err)
{
    const struct str trusted_head = STR("-----BEGIN TRUSTED CERTIFICATE-----");
    struct cert_chain *c;
    size_t at;
    const bool has_trusted = str_find(s, trusted_head, &at), is_pem = str_contains(s, "-----BEGIN " LABEL "-----");
    const char *flaw;

    if (s.n == 0 || s.n > CERT_TEXT_MAX) {
        err_set(err, ERR_INVALID, "certificates are 1 to %u bytes, this is %zu", CERT_TEXT_MAX,
                s.n);
        return NULL;
    }
    /* Without its first certificate a chain is useless. Earlier releases left out a later block, and
     * what they stored must still load. */
    if (!unread && has_trusted &&
        !str_find(str_sub(s, 0, at), STR("-----BEGIN CERTIFICATE-----"), &at)) {
        err_set(err, ERR_INVALID, "a certificate cannot be read: %s",
                pem_advice(trusted_head, PEM_CERTIFICATE));
        return NULL;
    }
    c = MEM_NEW(struct cert_chain);
    flaw = is_pem ? add_blocks(c, s, unread) : add_own(c, s);
    if (!flaw && unread && has_trusted)
        buf_printf(unread, "%sany TRUSTED CERTIFICATE (%s)", unread->n ? ", " : "",
                   pem_advice(trusted_head, PEM_CERTIFICATE));
    if (flaw) {
        const char *advice = pem_advice(s, PEM_CERTIFICATE);

        if (is_pem)
            err_set(err, ERR_INVALID, "a certificate cannot be read: %s", flaw);
        else
            err_set(err, ERR_INVALID, "not a certificate in PEM or DER: %s", advice ? advice : flaw);
        if (unread && unread->n > 0)
            err_wrap(err, "%.*s", STR_ARG(buf_str(unread)));
        return cert_free(c);
    }
    for (size_t i = 0; i < c->count; i++) {
        if (c->certs[i].der.n > CERT_BYTES_MAX || i >= CERT_ROOTS_MAX) {
            err_set(err, ERR_LIMIT, "more than %u certificates, or one larger than %u bytes",
                    CERT_ROOTS_MAX, CERT_BYTES_MAX);
            return cert_free(c);
        }
    }
    return c;
}

struct cert_chain *cert_parse(struct str s, struct err *err)
{
    return parse(s, NULL, err);
}

struct cert_chain *cert_parse_roots(struct str s, struct buf *unread, struct err *err)
{
    return parse(s, unread, err);
}

static bool has_issued(const struct x509 *issuer, const struct x509 *x)
{
    return str_eq(issuer->subject, x->issuer) && !str_eq(issuer->subject, x->subject);
}

/* The index of the first certificate that issued no other of the list; 0 if there is none. */
static size_t find_leaf(const struct x509 *const *list, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        size_t k = 0;

        while (k < count && !has_issued(list[i], list[k]))
            k++;
        if (k == count)
            return i;
    }
    return 0;
}

static void move_to(const struct x509 **list, size_t from, size_t to)
{
    const struct x509 *x = list[from];

    list[from] = list[to];
    list[to] = x;
}

struct cert_chain *cert_parse_chain(struct str s, struct err *err)
{
    struct cert_chain *given = parse(s, NULL, err), *sorted;
    const struct x509 *list[CERT_CHAIN_MAX];
    struct str ders[CERT_CHAIN_MAX];
    size_t count = 0, leaf;

    if (!given || given->count > COUNT(list))
        return given;
    for (; count < given->count; count++)
        list[count] = &given->certs[count];
    leaf = find_leaf(list, count);
    if (leaf == 0)
        return given;
    move_to(list, leaf, 0);
    for (size_t i = 0; i < count; i++) {
        size_t k = i + 1;

        while (k < count && !has_issued(list[k], list[i]))
            k++;
        if (k < count)
            move_to(list, k, i + 1);
        ders[i] = list[i]->der;
    }
    sorted = cert_parse_peer(ders, count);
    cert_free(given);
    if (!sorted)
        err_set(err, ERR_INVALID, "a certificate cannot be read");
    return sorted;
}

size_t cert_count(const struct cert_chain *c)
{
    return c ? c->count : 0;
}

const struct x509 *cert_at(const struct cert_chain *c, size_t i)
{
    return i < cert_count(c) ? &c->certs[i] : NULL;
}

struct str cert_der(const struct cert_chain *c, size_t i)
{
    return i < cert_count(c) ? c->certs[i].der : STR_NONE;
}

void cert_pem(const struct cert_chain *c, struct buf *out)
{
    for (size_t i = 0; i < cert_count(c); i++)
        pem_write(out, LABEL, c->certs[i].der);
}

/* --- what a certificate says --- */

static void hex_into(char *out, size_t size, const uint8_t *bytes, size_t n)
{
    static const char digits[] = "0123456789abcdef";

    for (size_t i = 0; i < n && 2 * i + 2 < size; i++) {
        out[2 * i] = digits[bytes[i] >> 4];
        out[2 * i + 1] = digits[bytes[i] & 15];
        out[2 * i + 2] = 0;
    }
}

static int read_uris(const struct x509 *x, struct cert_info *info, struct err *err)
{
    struct str uri;

    for (struct str rest = x->names; x509_next_name(&rest, X509_NAME_IS_URI, &uri);) {
        if (uri.n >= sizeof(info->uri) || memchr(uri.p, 0, uri.n))
            return err_set(
                err, ERR_INVALID,
                "the certificate's URI name is longer than %d bytes or holds a zero byte",
                CERT_URI_MAX - 1);
        if (info->uri_count++ == 0)
            str_fit(info->uri, sizeof(info->uri), uri);
    }
    return 0;
}

static bool dns_name_fits(struct str pattern, struct str name)
{
    const char *dot;

    if (pattern.n < 3 || pattern.p[0] != '*' || pattern.p[1] != '.')
        return str_eq_nocase(pattern, name);
    dot = memchr(name.p, '.', name.n);
    return dot && dot > name.p &&
           str_eq_nocase(str_sub(pattern, 1, pattern.n),
                         str_sub(name, (size_t)(dot - name.p), name.n));
}

static bool has_name_of_any_form(const struct x509 *x, struct str name)
{
    struct str rest = x->names, own;
    int tag;

    while (der_next(&rest, &tag, &own)) {
        if (str_eq(own, name))
            return true;
    }
    return false;
}

bool cert_has_names_of(const struct cert_chain *c, const struct cert_chain *other)
{
    struct str rest = other->certs[0].names, name;
    int tag;

    while (der_next(&rest, &tag, &name)) {
        if (name.n > 0 && !has_name_of_any_form(&c->certs[0], name))
            return false;
    }
    return true;
}

void cert_format_dns_names(const struct cert_chain *c, struct buf *out)
{
    const char *separator = "";
    struct str name;

    for (struct str rest = c->certs[0].names; x509_next_name(&rest, X509_NAME_IS_DNS, &name);) {
        buf_printf(out, "%s%.*s", separator, STR_ARG(name));
        separator = ",";
    }
}

static void format_common_names(const struct cert_chain *c, struct buf *out)
{
    struct x509_attributes rest = x509_attributes(c->certs[0].subject);
    struct x509_attribute a;

    while (x509_next_attribute(&rest, &a)) {
        if (str_eq(a.oid, STR(OID_COMMON_NAME)))
            buf_printf(out, "%s%.*s", out->n ? "," : "", STR_ARG(a.value));
    }
}

struct str cert_hosts(struct str pem, struct arena *a)
{
    struct err ignored; /* it has no names */
    struct cert_chain *c = cert_parse_chain(pem, &ignored);
    struct str hosts;
    struct buf text;

    buf_init(&text, pem.n + 1);
    if (c)
        cert_format_dns_names(c, &text);
    if (c && text.n == 0)
        format_common_names(c, &text);
    hosts = arena_lower(a, arena_str(a, buf_str(&text)));
    buf_done(&text);
    cert_free(c);
    return hosts;
}

void cert_format_subject(const struct cert_chain *c, struct buf *out)
{
    x509_format_name(c->certs[0].subject, out);
}

void cert_format_issuer(const struct cert_chain *c, struct buf *out)
{
    x509_format_name(c->certs[0].issuer, out);
}

bool cert_has_name(const struct cert_chain *c, struct str name)
{
    struct str rest = c->certs[0].names, san;
    struct addr a;
    bool is_ip = addr_parse_ip(name, &a);
    int tag;

    while (der_next(&rest, &tag, &san)) {
        if (tag == X509_NAME_IS_DNS && !is_ip && dns_name_fits(san, name))
            return true;
        if (tag == X509_NAME_IS_URI && str_eq(san, name))
            return true;
        if (tag == X509_NAME_IS_IP && is_ip && san.n == (a.family == 4 ? 4u : 16u) &&
            memcmp(san.p, a.ip, san.n) == 0)
            return true;
    }
    return false;
}

bool cert_is_for_host(const struct cert_chain *c, struct str host)
{
    struct x509_attributes rest = x509_attributes(c->certs[0].subject);
    struct str names = c->certs[0].names, name;
    struct x509_attribute a;

    while (!names.p && x509_next_attribute(&rest, &a)) {
        if (str_eq(a.oid, STR(OID_COMMON_NAME)) && dns_name_fits(a.value, host))
            return true;
    }
    while (x509_next_name(&names, X509_NAME_IS_DNS, &name)) {
        if (str_eq_nocase(name, host)) /* private authorities also write IP addresses there */
            return true;
    }
    return cert_has_name(c, host);
}

int cert_describe_x509(const struct x509 *x, struct cert_info *out, struct err *err)
{
    struct cert_info info = {0};

    if (x->serial.n > 20)
        return err_set(err, ERR_INVALID, "the certificate's serial number is longer than 20 bytes");
    hex_into(info.serial, sizeof(info.serial), (const uint8_t *)x->serial.p, x->serial.n);
    if (read_uris(x, &info, err) != 0)
        return -1;
    if (!x509_show_name(x->subject, info.subject, sizeof(info.subject)))
        info.subject[0] = 0; /* too long for us; it is only shown */
    hash_sha256(x->der, info.fingerprint);
    hash_sha256(x->key, info.pin);
    info.holder = holder_read(x);
    info.not_before_ms = x->not_before_ms;
    info.not_after_ms = x->not_after_ms;
    info.is_ca = x->is_ca;
    *out = info;
    return 0;
}

void cert_digest(const struct cert_chain *c, uint8_t out[HASH_BYTES])
{
    struct str *parts = mem_array(c->count, sizeof(*parts));

    for (size_t i = 0; i < c->count; i++)
        parts[i] = c->certs[i].der;
    hash_sha256_list(parts, c->count, out);
    mem_free(parts);
}

int cert_describe(const struct cert_chain *c, size_t i, struct cert_info *out, struct err *err)
{
    if (i >= cert_count(c))
        return err_set(err, ERR_MISSING, "there is no certificate %zu", i + 1);
    return cert_describe_x509(&c->certs[i], out, err);
}

int cert_public(const struct cert_chain *c, struct key_pub *out, struct err *err)
{
    if (!key_public_of(&c->certs[0].public, out))
        return err_set(err, ERR_INVALID, "the certificate's key is not P-256");
    return 0;
}

bool cert_has_key(const struct cert_chain *c, const struct key *k)
{
    return library_key_fits(k->native, &c->certs[0]);
}

/* --- verifying --- */

int cert_check_time(const struct cert_info *info, int64_t wall_ms, struct err *err)
{
    if (wall_ms < info->not_before_ms)
        (void)err_set(
            err, ERR_DENIED,
            "the certificate of %s is not valid yet (for %lld s more); compare the clocks",
            info->uri[0] ? info->uri : info->subject,
            (long long)((info->not_before_ms - wall_ms + 999) / 1000));
    else if (wall_ms > info->not_after_ms)
        (void)err_set(err, ERR_DENIED, "the certificate of %s expired %lld s ago",
                       info->uri[0] ? info->uri : info->subject,
                       (long long)((wall_ms - info->not_after_ms) / 1000));
    else
        return 0;
    return err_because(err, CAUSE_CERTIFICATE_TIME);
}

int cert_check_leaf(const struct cert_chain *c, const struct cert_info *info, enum cert_role role, struct err *err)
{
    const struct x509 *x = &c->certs[0];

    if (info->is_ca)
        return err_set(err, ERR_DENIED, "an authority's certificate (CA:TRUE) names no workload");
    if (x->has_usage && (!(x->usage & X509_SIGNS) || x->usage & X509_SIGNS_CERTS || x->usage & X509_SIGNS_LISTS))
        return err_set(err, ERR_DENIED, "the certificate's key usage is not that of a workload");
    if (role == CERT_CLIENT && !x509_has_purpose(x, STR(OID_CLIENT_AUTH)))
        return err_set(err, ERR_DENIED, "the certificate is not for clients (extended key usage)");
    if (role == CERT_SERVER && !x509_has_purpose(x, STR(OID_SERVER_AUTH)))
        return err_set(err, ERR_DENIED, "the certificate is not for servers (extended key usage)");
    if (info->uri_count != 1)
        return err_set(err, ERR_DENIED,
                       "the certificate has %zu URI names; a workload's has exactly one",
                       info->uri_count);
    return 0;
}

int cert_verify(const struct cert_chain *chain, const struct cert_chain *roots, int64_t wall_ms,
                enum cert_role role, struct cert_info *out, struct err *err)
{
    const struct cert_trust trust = {.roots = roots, .wall_ms = wall_ms, .role = role};
    struct cert_path path;
    struct cert_info info;

    if (chain->count > CERT_CHAIN_MAX)
        return err_set(err, ERR_LIMIT, "the chain has more than %u certificates", CERT_CHAIN_MAX);
    if (cert_describe(chain, 0, &info, err) != 0 || cert_check_leaf(chain, &info, role, err) != 0)
        return -1;
    if (wall_ms != CERT_ANY_TIME && cert_check_time(&info, wall_ms, err) != 0)
        return -1;
    if (cert_path_find(&path, chain, &trust, err))
        return err_wrap(err, "%s", info.uri);
    if (out)
        *out = info;
    return 0;
}

struct cert_chain *cert_find_pin(const struct cert_chain *chain, const uint8_t pin[HASH_BYTES],
                                 struct err *err)
{
    for (size_t i = 0; i < chain->count; i++) {
        uint8_t got[HASH_BYTES];

        hash_sha256(chain->certs[i].key, got);
        if (hash_eq(got, pin))
            return cert_parse(chain->certs[i].der, err);
    }
    err_set(err, ERR_DENIED, "no certificate of the chain has the pinned public key");
    return NULL;
}
