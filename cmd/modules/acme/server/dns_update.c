#include "cmd/modules/acme/server/dns_update.h"

#include "mesh/format/dns.h"

#define ALGORITHM    "hmac-sha256"
#define FLAGS_UPDATE 0x2800u
#define FLAG_REPLY   0x8000u
#define LABEL_MAX    63u
#define POINTER      0xc0u
#define TTL_S        5u /* a wildcard and its domain use one name in turn */
#define FUDGE_S      300u
#define TIMES_BYTES  8u /* of TSIG: the time of signing and the fudge */

enum { TYPE_SOA = 6, TYPE_TXT = 16, TYPE_TSIG = 250 };
enum { CLASS_NONE = 254, CLASS_ANY = 255 };

/* ---- writing ---- */

static void put(struct buf *b, uint64_t value, unsigned bytes)
{
    while (bytes-- > 0)
        buf_addc(b, (char)(value >> (8 * bytes)));
}

/* In canonical form, which signatures need: lower case and not compressed. */
static void put_name(struct buf *b, struct str name)
{
    struct str label;

    b->failed |= name.n > DNS_NAME_MAX - 2;
    while (str_next(&name, '.', &label)) {
        b->failed |= label.n == 0 || label.n > LABEL_MAX;
        put(b, label.n, 1);
        for (size_t i = 0; i < label.n; i++)
            put(b, (uint8_t)label.p[i] | (label.p[i] >= 'A' && label.p[i] <= 'Z' ? 0x20u : 0), 1);
    }
    put(b, 0, 1);
}

/* Append the TSIG variables to `text` and sign it. `rest` is the error and the other data. */
static void sign(const struct dns_update *u, struct buf *text, struct str times, struct str rest,
                 uint8_t mac[HASH_BYTES])
{
    put_name(text, u->key_name);
    put(text, CLASS_ANY, 2);
    put(text, 0, 4);
    put_name(text, STR(ALGORITHM));
    buf_add(text, times);
    buf_add(text, rest);
    hash_hmac(u->secret, buf_str(text), mac);
}

static void put_update(const struct dns_update *u, unsigned additional, struct buf *b)
{
    put(b, u->id, 2);
    put(b, FLAGS_UPDATE, 2);
    put(b, 1, 2); /* zones */
    put(b, 0, 2); /* prerequisites */
    put(b, 1, 2); /* updates */
    put(b, additional, 2);
    put_name(b, u->zone);
    put(b, TYPE_SOA, 2);
    put(b, DNS_IN, 2);
    put_name(b, u->name);
    put(b, TYPE_TXT, 2);
    put(b, u->is_removal ? CLASS_NONE : DNS_IN, 2);
    put(b, u->is_removal ? 0 : TTL_S, 4);
    put(b, u->text.n + 1, 2);
    put(b, u->text.n, 1);
    buf_add(b, u->text);
}

int dns_update_write(struct dns_update *u, int64_t wall_ms, struct buf *out, struct err *err)
{
    const struct str no_error = STR("\0\0\0\0");
    struct buf text, times;

    buf_init(&text, DNS_MESSAGE_MAX);
    buf_init(&times, 2 * TIMES_BYTES);
    put(&times, (uint64_t)wall_ms / 1000, 6);
    put(&times, FUDGE_S, 2);
    put_update(u, 0, &text);
    sign(u, &text, buf_str(&times), no_error, u->mac);
    put_update(u, 1, out);
    put_name(out, u->key_name);
    put(out, TYPE_TSIG, 2);
    put(out, CLASS_ANY, 2);
    put(out, 0, 4);
    put(out, sizeof(ALGORITHM) + 1 + TIMES_BYTES + 2 + HASH_BYTES + 2 + no_error.n, 2);
    put_name(out, STR(ALGORITHM));
    buf_add(out, buf_str(&times));
    put(out, HASH_BYTES, 2);
    buf_add(out, (struct str){(const char *)u->mac, HASH_BYTES});
    put(out, u->id, 2);
    buf_add(out, no_error);
    buf_done(&text);
    buf_done(&times);
    if (out->failed || u->text.n > UINT8_MAX)
        return err_set(err, ERR_INVALID, "%.*s or the name of the key does not fit in DNS",
                       STR_ARG(u->name));
    return 0;
}

/* ---- reading ---- */

struct reader {
    struct str rest;
    bool is_short;
};

static struct str take(struct reader *r, size_t n)
{
    struct str part = str_sub(r->rest, 0, n);

    r->is_short |= part.n < n;
    r->rest = str_sub(r->rest, n, r->rest.n);
    return part;
}

static unsigned get(struct reader *r, size_t bytes)
{
    struct str part = take(r, bytes);
    unsigned value = 0;

    for (size_t i = 0; i < part.n; i++)
        value = value << 8 | (uint8_t)part.p[i];
    return value;
}

static void skip_name(struct reader *r)
{
    unsigned n;

    while ((n = get(r, 1)) > 0 && n < POINTER)
        (void)take(r, n);
    if (n > 0)
        (void)take(r, 1);
}

struct response {
    unsigned id, flags, additional;
    struct str body; /* from the header's end to the TSIG record */
    struct str times, mac, rest;
    unsigned tsig_error;
};

static bool read_tsig(struct str data, struct response *out)
{
    struct reader r = {.rest = data};

    skip_name(&r);
    out->times = take(&r, TIMES_BYTES);
    out->mac = take(&r, get(&r, 2));
    (void)take(&r, 2); /* the original identifier */
    out->rest = r.rest;
    out->tsig_error = get(&r, 2);
    return !r.is_short;
}

static bool read_response(struct str message, struct response *out)
{
    struct reader r = {.rest = message};
    unsigned zones, records, type = 0;
    struct str data = STR_NONE;

    out->id = get(&r, 2);
    out->flags = get(&r, 2);
    zones = get(&r, 2);
    records = get(&r, 2);
    records += get(&r, 2);
    out->additional = get(&r, 2);
    for (; zones > 0 && !r.is_short; zones--) {
        skip_name(&r);
        (void)take(&r, 4);
    }
    for (records += out->additional; records > 0 && !r.is_short; records--) {
        out->body = str_sub(message, DNS_HEADER, message.n - r.rest.n - DNS_HEADER);
        skip_name(&r);
        type = get(&r, 2);
        (void)take(&r, 6); /* the class and the TTL */
        data = take(&r, get(&r, 2));
    }
    return !r.is_short && (type != TYPE_TSIG || out->additional == 0 || read_tsig(data, out));
}

/* The signature covers that of the request, so an old response cannot be replayed. */
static bool is_signed(const struct dns_update *u, struct str message, const struct response *r)
{
    uint8_t mac[HASH_BYTES];
    struct buf text;

    if (r->mac.n != HASH_BYTES)
        return false;
    buf_init(&text, 2 * DNS_MESSAGE_MAX);
    put(&text, HASH_BYTES, 2);
    buf_add(&text, (struct str){(const char *)u->mac, HASH_BYTES});
    buf_add(&text, str_sub(message, 0, DNS_HEADER - 2));
    put(&text, r->additional - 1, 2);
    buf_add(&text, r->body);
    sign(u, &text, r->times, r->rest, mac);
    buf_done(&text);
    return hash_eq(mac, (const uint8_t *)r->mac.p);
}

static const char *const reasons[] = {
    [2] = "SERVFAIL: see its log",
    [4] = "NOTIMP: it takes no updates",
    [5] = "REFUSED: allow the key to update TXT records in the zone",
    [9] = "NOTAUTH: it is not the primary server of the zone, or does not allow the key there",
    [10] = "NOTZONE: the name is not in the zone",
    [16] = "BADSIG: key_file does not have the secret of the key",
    [17] = "BADKEY: it has no hmac-sha256 key of this name for the zone",
    [18] = "BADTIME: its clock and this host's differ by more than 5 minutes",
};

int dns_update_check(const struct dns_update *u, struct str response, struct err *err)
{
    struct response r = {0};
    unsigned code;

    if (!read_response(response, &r) || r.id != u->id || !(r.flags & FLAG_REPLY))
        return err_set(err, ERR_INVALID, "the response is malformed");
    code = r.tsig_error ? r.tsig_error : r.flags & 0xfu;
    if (code < COUNT(reasons) && reasons[code])
        return err_set(err, ERR_DENIED, "the name server answers %s", reasons[code]);
    if (code != 0)
        return err_set(err, ERR_DENIED, "the name server answers with the error code %u", code);
    if (!is_signed(u, response, &r))
        return err_set(err, ERR_DENIED, "the response is not signed with the key");
    return 0;
}
