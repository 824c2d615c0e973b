#include "mesh/format/dns.h"

#include <net/if.h>
#include <stdio.h>
#include <string.h>

#include "mesh/base/ascii.h"
#include "mesh/base/bounded.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"

#define FLAG_RESPONSE  0x8000u
#define FLAG_OPCODE    0x7800u
#define FLAG_AUTHORITY 0x0400u
#define FLAG_CUT       0x0200u
#define FLAG_RECURSE   0x0100u /* asked for */
#define FLAG_RECURSES  0x0080u /* offered */
#define FLAG_UNCHECKED 0x0010u

#define LABEL_MAX   63u
#define POINTER     0xc0u
#define POINTER_MAX 0x3fffu /* the last offset that a name can point to */
#define SRV_BYTES   18u     /* of a record, without its target */
#define SOA_BYTES   50u
#define OPT_BYTES   11u
#define OPT_UDP_MAX 1232u /* what we take by UDP, said in our OPT record */

struct dns_table {
    struct map names; /* -> struct dns_entry */
    bool has_wildcards;
};

/* ---- reading ---- */

/* A cursor over a message; `ok` goes false at the first byte that is not there. */
struct cursor {
    struct str s;
    size_t at;
    bool ok;
};

static uint8_t get8(struct cursor *c)
{
    if (!c->ok || c->at >= c->s.n) {
        c->ok = false;
        return 0;
    }
    return (uint8_t)c->s.p[c->at++];
}

static uint16_t get16(struct cursor *c)
{
    unsigned high = get8(c);

    return (uint16_t)(high << 8 | get8(c));
}

static uint32_t get32(struct cursor *c)
{
    uint32_t high = get16(c);

    return high << 16 | get16(c);
}

static void skip(struct cursor *c, size_t n)
{
    if (!c->ok || n > c->s.n - c->at)
        c->ok = false;
    else
        c->at += n;
}

static void skip_name(struct cursor *c)
{
    for (;;) {
        uint8_t n = get8(c);

        if (!c->ok || n == 0)
            return;
        if ((n & POINTER) == POINTER) {
            skip(c, 1);
            return;
        }
        if (n > LABEL_MAX)
            c->ok = false;
        skip(c, n);
    }
}

static bool is_name_char(char ch)
{
    return ch > ' ' && ch < 0x7f && ch != '.' && ch != '\\';
}

/* The question's name. It is the first of the message, so nothing it could point to exists. */
static void get_name(struct cursor *c, struct dns_query *q)
{
    size_t wire = 1;

    q->is_plain = true;
    q->name_bytes = 0;
    for (;;) {
        size_t n = get8(c);

        if (!c->ok || n == 0)
            break;
        wire += n + 1;
        if (n > LABEL_MAX || wire > DNS_NAME_MAX) {
            c->ok = false;
            break;
        }
        if (q->name_bytes > 0)
            NEXT_SLOT(q->name, q->name_bytes, DNS_NAME_MAX) = '.';
        for (size_t i = 0; i < n; i++) {
            char ch = (char)get8(c);

            q->is_plain &= is_name_char(ch);
            NEXT_SLOT(q->name, q->name_bytes, DNS_NAME_MAX) = ascii_lower(ch);
        }
    }
    q->name[q->name_bytes] = '\0';
}

/* Look through the records behind the question for EDNS. */
static void get_edns(struct cursor *c, unsigned count, struct dns_query *q)
{
    for (unsigned i = 0; i < count && c->ok; i++) {
        uint16_t type, class;
        uint32_t ttl;

        skip_name(c);
        type = get16(c);
        class = get16(c);
        ttl = get32(c);
        skip(c, get16(c));
        if (!c->ok || type != DNS_OPT)
            continue;
        if (q->has_edns)
            c->ok = false; /* two of them: RFC 6891 6.1.1 */
        q->has_edns = true;
        q->edns_version = (uint8_t)(ttl >> 16);
        q->udp_bytes = MAX(class, DNS_UDP_MAX);
    }
}

bool dns_parse_query(struct str message, struct dns_query *out)
{
    struct cursor c = {.s = message, .ok = true};
    struct dns_query q = {.udp_bytes = DNS_UDP_MAX};
    unsigned questions, answers, authorities, additional;

    q.id = get16(&c);
    q.flags = get16(&c);
    questions = get16(&c);
    answers = get16(&c);
    authorities = get16(&c);
    additional = get16(&c);
    if (!c.ok || (q.flags & (FLAG_RESPONSE | FLAG_OPCODE)) || questions != 1 || answers != 0 ||
        authorities != 0)
        return false;
    get_name(&c, &q);
    q.type = get16(&c);
    q.class = get16(&c);
    q.question_end = c.at;
    get_edns(&c, additional, &q);
    if (!c.ok)
        return false;
    *out = q;
    return true;
}

/* Addresses of the question's type in the answer section, whose names may be those of aliases. */
static void get_addresses(struct cursor *c, unsigned count, struct dns_answer *a)
{
    size_t bytes = a->question.type == DNS_A ? 4 : 16;

    for (unsigned i = 0; i < count && c->ok; i++) {
        uint16_t type, class, size;
        struct addr *to = &a->addrs[a->count];

        skip_name(c);
        type = get16(c);
        class = get16(c);
        (void)get32(c); /* its TTL */
        size = get16(c);
        if (c->ok && type == a->question.type && class == DNS_IN && size == bytes &&
            (type == DNS_A || type == DNS_AAAA) && a->count < DNS_ADDRS_MAX &&
            bytes <= c->s.n - c->at) {
            *to = (struct addr){.family = type == DNS_A ? 4 : 6};
            memcpy(to->ip, c->s.p + c->at, bytes);
            a->count++;
        }
        skip(c, size);
    }
}

bool dns_parse_answer(struct str message, struct dns_answer *out)
{
    struct cursor c = {.s = message, .ok = true};
    struct dns_query *q = &out->question;
    unsigned questions, answers;

    *out = (struct dns_answer){.question.udp_bytes = DNS_UDP_MAX};
    q->id = get16(&c);
    q->flags = get16(&c);
    questions = get16(&c);
    answers = get16(&c);
    skip(&c, 4);
    if (!c.ok || !(q->flags & FLAG_RESPONSE) || (q->flags & FLAG_OPCODE) || questions != 1)
        return false;
    get_name(&c, q);
    q->type = get16(&c);
    q->class = get16(&c);
    q->question_end = c.at;
    out->rcode = q->flags & 0xfu;
    get_addresses(&c, answers, out);
    return c.ok;
}

bool dns_is_answer(struct str query, struct str answer)
{
    struct dns_query q;
    struct cursor c = {.s = answer, .ok = true};
    unsigned flags, questions;

    if (query.n < 2 || answer.n < DNS_HEADER || memcmp(query.p, answer.p, 2) != 0)
        return false;
    skip(&c, 2);
    flags = get16(&c);
    questions = get16(&c);
    if (!(flags & FLAG_RESPONSE))
        return false;
    if (!dns_parse_query(query, &q))
        return true; /* whatever it was: id and socket fit */
    if (questions == 0)
        return (flags & 0xfu) != DNS_NOERROR; /* some refuse without repeating the question */
    return questions == 1 && answer.n >= q.question_end &&
           str_eq_nocase(str_sub(query, DNS_HEADER, q.question_end - DNS_HEADER),
                         str_sub(answer, DNS_HEADER, q.question_end - DNS_HEADER));
}

/* ---- writing; the caller has made sure that it fits ---- */

static void put16(uint8_t **p, unsigned v)
{
    *(*p)++ = (uint8_t)(v >> 8);
    *(*p)++ = (uint8_t)v;
}

static void put32(uint8_t **p, uint32_t v)
{
    put16(p, v >> 16);
    put16(p, v & 0xffff);
}

static size_t put_addresses(uint8_t **p, size_t room, size_t name_at, uint16_t type, const struct addr *addrs,
                            size_t count, uint32_t ttl_s, bool *cut)
{
    uint8_t family = type == DNS_A ? 4 : type == DNS_AAAA ? 6 : 0;
    size_t bytes = family == 4 ? 4 : 16, written = 0;

    for (size_t i = 0; i < count; i++) {
        if (family == 0 || addrs[i].family != family)
            continue;
        if (12 + bytes > room) {
            *cut = true;
            break;
        }
        put16(p, POINTER << 8 | (unsigned)name_at);
        put16(p, type);
        put16(p, DNS_IN);
        put32(p, ttl_s);
        put16(p, (unsigned)bytes);
        memcpy(*p, addrs[i].ip, bytes);
        *p += bytes;
        room -= 12 + bytes;
        written++;
    }
    return written;
}

static void put_opt(uint8_t **p, enum dns_rcode rcode)
{
    *(*p)++ = 0; /* the root */
    put16(p, DNS_OPT);
    put16(p, OPT_UDP_MAX);
    put32(p, (uint32_t)rcode >> 4 << 24); /* high bits of the rcode, version 0, no flags */
    put16(p, 0);
}

/* Lower case, without the final dot, into `text` of DNS_NAME_MAX bytes; false if it is no name. */
static bool fold_name(struct str name, char *text, size_t *n)
{
    size_t label = 0;

    if (name.n > 0 && name.p[name.n - 1] == '.')
        name.n--;
    if (name.n == 0 ||
        name.n > DNS_NAME_MAX - 2) /* on the wire it has a length and the root more */
        return false;
    for (size_t i = 0; i < name.n; i++) {
        if (name.p[i] == '.' ? label == 0 : !is_name_char(name.p[i]) || label == LABEL_MAX)
            return false;
        label = name.p[i] == '.' ? 0 : label + 1;
        text[i] = ascii_lower(name.p[i]);
    }
    *n = name.n;
    return label > 0;
}

/* A name of the table, so its labels have a length that fits. */
static void put_name(uint8_t **p, struct str name)
{
    struct str label;

    while (str_next(&name, '.', &label)) {
        *(*p)++ = (uint8_t)label.n;
        memcpy(*p, label.p, label.n);
        *p += label.n;
    }
    *(*p)++ = 0;
}

size_t dns_format_query(uint16_t id, struct str name, enum dns_type type, uint8_t *out, size_t max)
{
    char text[DNS_NAME_MAX];
    struct str folded = {text, 0};
    uint8_t *p = out;

    if (!fold_name(name, text, &folded.n) || DNS_HEADER + folded.n + 2 + 4 > max)
        return 0;
    put16(&p, id);
    put16(&p, FLAG_RECURSE);
    put16(&p, 1);
    memset(p, 0, 6);
    p += 6;
    put_name(&p, folded);
    put16(&p, type);
    put16(&p, DNS_IN);
    return (size_t)(p - out);
}

/* The question, behind which `answers` records stand up to `p`, becomes a whole message. */
static size_t finish(const struct dns_query *q, enum dns_rcode rcode, size_t answers, bool cut,
                     uint8_t *out, uint8_t *p)
{
    unsigned flags = FLAG_RESPONSE | FLAG_RECURSES | (q->flags & (FLAG_RECURSE | FLAG_UNCHECKED)) |
                     ((unsigned)rcode & 0xf);
    size_t n;

    if (q->has_edns)
        put_opt(&p, rcode);
    if (rcode == DNS_NOERROR || rcode == DNS_NXDOMAIN)
        flags |= FLAG_AUTHORITY;
    if (cut)
        flags |= FLAG_CUT;
    n = (size_t)(p - out);
    p = out + 2;
    put16(&p, flags);
    put16(&p, 1);
    put16(&p, (unsigned)answers);
    put16(&p, 0);
    put16(&p, q->has_edns);
    return n;
}

size_t dns_format_answer(struct str message, const struct dns_query *q, enum dns_rcode rcode,
                         const struct addr *addrs, size_t count, uint32_t ttl_s, uint8_t *out,
                         size_t max)
{
    size_t opt = q->has_edns ? OPT_BYTES : 0, written;
    bool cut = false;
    uint8_t *p;

    if (q->question_end > message.n || q->question_end + opt > max)
        return 0;
    memcpy(out, message.p, q->question_end);
    p = out + q->question_end;
    written = put_addresses(&p, max - q->question_end - opt, DNS_HEADER, q->type, addrs, count, ttl_s, &cut);
    return finish(q, rcode, written, cut, out, p);
}

size_t dns_format_alias(struct str message, const struct dns_query *q, struct str target,
                        const struct addr *addrs, size_t count, uint8_t *out, size_t max)
{
    size_t end = q->question_end + 12 + target.n + 2 + (q->has_edns ? OPT_BYTES : 0), written;
    uint8_t *p = out + q->question_end;
    bool cut = false;

    if (q->question_end > message.n || end > max || !dns_is_name(target))
        return dns_format_answer(message, q, DNS_NOERROR, addrs, count, 0, out, max);
    memcpy(out, message.p, q->question_end);
    put16(&p, POINTER << 8 | DNS_HEADER); /* the question's name */
    put16(&p, DNS_CNAME);
    put16(&p, DNS_IN);
    put32(&p, 0);
    put16(&p, (unsigned)(target.n + 2));
    put_name(&p, target);
    written = put_addresses(&p, max - end, q->question_end + 12, q->type, addrs, count, 0, &cut);
    return finish(q, DNS_NOERROR, 1 + written, cut, out, p);
}

size_t dns_format_pointer(struct str message, const struct dns_query *q, struct str host,
                          uint32_t ttl_s, uint8_t *out, size_t max)
{
    size_t opt = q->has_edns ? OPT_BYTES : 0;
    uint8_t *p;

    if (q->question_end > message.n || q->question_end + 12 + host.n + 2 + opt > max)
        return 0;
    memcpy(out, message.p, q->question_end);
    p = out + q->question_end;
    put16(&p, POINTER << 8 | DNS_HEADER); /* the question's name */
    put16(&p, DNS_PTR);
    put16(&p, DNS_IN);
    put32(&p, ttl_s);
    put16(&p, (unsigned)(host.n + 2));
    put_name(&p, host);
    return finish(q, DNS_NOERROR, 1, false, out, p);
}

bool dns_is_name(struct str name)
{
    char text[DNS_NAME_MAX];
    size_t n;

    return fold_name(name, text, &n) && n == name.n && n + 2 <= DNS_NAME_MAX;
}

bool dns_split_srv_name(struct str name, struct str *port, struct str *service)
{
    struct str first, second;

    if (!str_cut(&name, '.', &first) || !str_cut(&name, '.', &second) || first.n < 2 ||
        first.p[0] != '_' || !str_eq(second, STR("_tcp")))
        return false;
    *port = str_sub(first, 1, first.n);
    *service = name;
    return true;
}

/* RFC 2782 forbids compression of the target. */
static void put_srv(uint8_t **p, const struct dns_target *t, uint32_t ttl_s)
{
    put16(p, POINTER << 8 | DNS_HEADER); /* the question's name */
    put16(p, DNS_SRV);
    put16(p, DNS_IN);
    put32(p, ttl_s);
    put16(p, (unsigned)(6 + t->name.n + 2));
    put16(p, t->priority);
    put16(p, t->weight);
    put16(p, t->addr.port);
    put_name(p, t->name);
}

/* The target's name is at the offset `name_at`. Returns false if the record does not fit. */
static bool put_target_address(uint8_t **p, const uint8_t *end, const struct dns_target *t,
                               size_t name_at, uint32_t ttl_s)
{
    size_t bytes = t->addr.family == 4 ? 4 : 16;

    if ((name_at > POINTER_MAX ? t->name.n + 2 : 2) + 10 + bytes > (size_t)(end - *p))
        return false;
    if (name_at > POINTER_MAX)
        put_name(p, t->name);
    else
        put16(p, POINTER << 8 | (unsigned)name_at);
    put16(p, t->addr.family == 4 ? DNS_A : DNS_AAAA);
    put16(p, DNS_IN);
    put32(p, ttl_s);
    put16(p, (unsigned)bytes);
    memcpy(*p, t->addr.ip, bytes);
    *p += bytes;
    return true;
}

/* Write one address for each name, as far as they fit. Returns their number. */
static unsigned put_target_addresses(uint8_t **p, const uint8_t *end, size_t first_at,
                                     const struct dns_target *targets, size_t count, uint32_t ttl_s)
{
    size_t at = first_at;
    unsigned written = 0;
    struct map seen;

    map_init(&seen);
    for (const struct dns_target *t = targets; t < targets + count; t++) {
        if (!dns_is_name(t->name))
            continue;
        if (t->addr.family && !map_get(&seen, t->name)) {
            map_put(&seen, t->name, &seen);
            written += put_target_address(p, end, t, at + SRV_BYTES, ttl_s);
        }
        at += SRV_BYTES + t->name.n + 2;
    }
    map_done(&seen);
    return written;
}

size_t dns_format_targets(struct str message, const struct dns_query *q,
                          const struct dns_target *targets, size_t count, uint32_t ttl_s,
                          uint8_t *out, size_t max)
{
    size_t opt = q->has_edns ? OPT_BYTES : 0, taken = 0, answers = 0, n;
    unsigned additional = 0;
    uint8_t *p, *end;

    if (q->question_end > message.n || q->question_end + opt > max)
        return 0;
    memcpy(out, message.p, q->question_end);
    p = out + q->question_end;
    end = out + max - opt;
    for (; taken < count; taken++) {
        if (!dns_is_name(targets[taken].name))
            continue;
        if (SRV_BYTES + targets[taken].name.n + 2 > (size_t)(end - p))
            break;
        put_srv(&p, &targets[taken], ttl_s);
        answers++;
    }
    if (answers > 0)
        additional = put_target_addresses(&p, end, q->question_end, targets, taken, ttl_s);
    n = finish(q, DNS_NOERROR, answers, taken < count, out, p);
    p = out + DNS_HEADER - 2;
    put16(&p, additional + q->has_edns);
    return n;
}

static bool is_negative(const uint8_t *answer, size_t n)
{
    struct cursor c = {.s = {(const char *)answer, n}, .at = 2, .ok = true};
    unsigned flags = get16(&c), rcode = flags & 0xfu;

    skip(&c, 2);
    return get32(&c) == 0 && c.ok && !(flags & FLAG_CUT) &&
           (rcode == DNS_NOERROR || rcode == DNS_NXDOMAIN);
}

/* Write LABEL.ZONE, with a pointer to the zone. */
static void put_name_in(uint8_t **p, struct str label, unsigned zone)
{
    put_name(p, label);
    (*p)--;
    put16(p, zone);
}

size_t dns_add_authority(const struct dns_query *q, size_t zone_bytes, uint32_t ttl_s,
                         uint8_t *answer, size_t n, size_t max)
{
    static const uint32_t times_s[] = {3600, 600, 86400}; /* refresh, retry, expire */
    const size_t zone_at = q->question_end - 6 - zone_bytes; /* root, type, class and a length */
    const unsigned zone = POINTER << 8 | (unsigned)zone_at;
    uint8_t *p = answer + q->question_end;

    if (!is_negative(answer, n) || q->edns_version != 0 || n + SOA_BYTES > max ||
        zone_bytes == 0 ||         zone_bytes + sizeof("hostmaster.") + 1 > DNS_NAME_MAX)
        return n;
    memmove(p + SOA_BYTES, p, n - q->question_end);
    put16(&p, zone);
    put16(&p, DNS_SOA);
    put16(&p, DNS_IN);
    put32(&p, ttl_s);
    put16(&p, SOA_BYTES - 12);
    put_name_in(&p, STR("ns"), zone);
    put_name_in(&p, STR("hostmaster"), zone);
    put32(&p, 1); /* the serial number */
    for (size_t i = 0; i < COUNT(times_s); i++)
        put32(&p, times_s[i]);
    put32(&p, ttl_s);
    p = answer + DNS_HEADER - 4;
    put16(&p, 1);
    return n + SOA_BYTES;
}

void dns_clear_cut(uint8_t *message)
{
    message[2] &= (uint8_t)~(FLAG_CUT >> 8);
}

void dns_admit_name(uint8_t *message, size_t n)
{
    if (n >= DNS_HEADER && (message[3] & 0xf) == DNS_NXDOMAIN)
        message[3] &= 0xf0;
}

size_t dns_format_failure(struct str message, uint8_t *out, size_t max)
{
    struct dns_query q;
    struct cursor c = {.s = message, .ok = true};
    unsigned flags;
    uint8_t *p = out + 2;

    if (dns_parse_query(message, &q))
        return dns_format_answer(message, &q, DNS_SERVFAIL, NULL, 0, 0, out, max);
    skip(&c, 2);
    flags = get16(&c);
    if (message.n < DNS_HEADER || max < DNS_HEADER || (flags & FLAG_RESPONSE))
        return 0;
    memset(out, 0, DNS_HEADER);
    memcpy(out, message.p, 2);
    put16(&p, FLAG_RESPONSE | (flags & (FLAG_OPCODE | FLAG_RECURSE)) | DNS_SERVFAIL);
    return DNS_HEADER;
}

/* ---- the table ---- */

struct dns_table *dns_table_new(void)
{
    struct dns_table *t = MEM_NEW(struct dns_table);

    map_init(&t->names);
    return t;
}

void dns_table_free(struct dns_table *t)
{
    struct map_entry *e;

    if (!t)
        return;
    for (size_t i = 0; (e = map_each(&t->names, &i));)
        mem_free(e->value);
    map_done(&t->names);
    mem_free(t);
}

static struct dns_entry *new_entry(const struct dns_entry *from)
{
    size_t count = MIN(from->count, DNS_ADDRS_MAX);
    struct dns_entry *e =
        mem_zalloc(sizeof(*e) + count * sizeof(*from->addrs) + from->name.n + from->key.n + from->host.n);
    struct addr *list = (struct addr *)(void *)(e + 1);
    char *text = (char *)(list + count);
    struct str *const texts[] = {&e->name, &e->key, &e->host};

    *e = *from;
    e->addrs = list;
    e->count = count;
    if (count > 0)
        memcpy(list, from->addrs, count * sizeof(*list));
    for (size_t i = 0; i < COUNT(texts); i++) {
        if (texts[i]->n > 0)
            memcpy(text, texts[i]->p, texts[i]->n);
        texts[i]->p = text;
        text += texts[i]->n;
    }
    return e;
}

static bool add_entry(struct dns_table *t, struct dns_entry e)
{
    char text[DNS_NAME_MAX];
    struct str folded = {text, 0};

    if (!fold_name(e.name, text, &folded.n) || t->names.count >= DNS_TABLE_MAX ||
        map_get(&t->names, folded))
        return false;
    if (str_starts(folded, STR("*.")))
        t->has_wildcards = true;
    else if (str_has(folded, '*'))
        return false;
    e.name = folded;
    (void)map_put(&t->names, folded, new_entry(&e)); /* was not there */
    return true;
}

bool dns_table_add(struct dns_table *t, struct str name, struct str key, const struct addr *addrs,
                   size_t count)
{
    return add_entry(t, (struct dns_entry){DNS_OWN, name, key, addrs, count, STR_NONE});
}

bool dns_table_add_shared(struct dns_table *t, struct str name, struct str key,
                          const struct addr *addrs, size_t count)
{
    return add_entry(t, (struct dns_entry){DNS_SHARED, name, key, addrs, count, STR_NONE});
}

/* "7.0.240.240.in-addr.arpa" of the first `bytes` of an address. */
static void reverse_name(const struct addr *a, size_t bytes, struct buf *out)
{
    for (size_t i = bytes; i-- > 0;) {
        if (a->family == 4)
            buf_printf(out, "%u.", a->ip[i]);
        else
            buf_printf(out, "%x.%x.", a->ip[i] & 0xfu, a->ip[i] >> 4);
    }
    buf_adds(out, a->family == 4 ? "in-addr.arpa" : "ip6.arpa");
}

bool dns_reverse_address(struct str name, struct addr *out)
{
    struct str v4 = STR(".in-addr.arpa"), v6 = STR(".ip6.arpa"), rest = name, item;
    size_t parts = 0, most;
    uint64_t value;

    name.n -= name.n && name.p[name.n - 1] == '.';
    *out = (struct addr){.family = name.n > v4.n && str_eq_nocase(str_sub(name, name.n - v4.n, v4.n), v4)   ? 4
                                   : name.n > v6.n && str_eq_nocase(str_sub(name, name.n - v6.n, v6.n), v6) ? 6
                                                                                                            : 0};
    if (!out->family)
        return false;
    rest = str_sub(name, 0, name.n - (out->family == 4 ? v4.n : v6.n));
    most = out->family == 4 ? 4 : 32;
    for (; str_next(&rest, '.', &item); parts++) {
        if (parts == most)
            return false;
        if (out->family == 4 ? !str_uint(item, 0, 255, &value) : item.n != 1 || !str_hex(item, 15, &value))
            return false;
        if (out->family == 4)
            out->ip[3 - parts] = (uint8_t)value;
        else
            out->ip[15 - parts / 2] |= (uint8_t)(parts % 2 ? value << 4 : value);
    }
    return parts == most;
}

bool dns_table_add_reverse(struct dns_table *t, const struct addr *a, struct str host)
{
    char text[DNS_NAME_MAX];
    struct str folded = {text, 0};
    struct buf name;
    bool added;

    if (!fold_name(host, text, &folded.n))
        return false;
    buf_init(&name, DNS_NAME_MAX);
    reverse_name(a, a->family == 4 ? 4 : 16, &name);
    added = add_entry(t, (struct dns_entry){.kind = DNS_REVERSE, .name = buf_str(&name), .host = folded});
    buf_done(&name);
    return added;
}

bool dns_table_add_range(struct dns_table *t, const struct cidr *range)
{
    struct buf name;
    bool added;

    buf_init(&name, DNS_NAME_MAX);
    buf_adds(&name, "*.");
    reverse_name(&range->base, range->bits / 8, &name);
    added = add_entry(t, (struct dns_entry){.kind = DNS_REVERSE, .name = buf_str(&name)});
    buf_done(&name);
    return added;
}

const struct dns_entry *dns_table_find(const struct dns_table *t, struct str name)
{
    char text[DNS_NAME_MAX];
    const struct dns_entry *e;
    size_t n;

    /* A name with a star in it is asked for literally by nobody. */
    if (!fold_name(name, text, &n) || str_has((struct str){text, n}, '*'))
        return NULL;
    e = map_get(&t->names, (struct str){text, n});
    if (e || !t->has_wildcards)
        return e;
    for (size_t i = 0; i < n && !e; i++) {
        if (text[i] != '.')
            continue;
        text[i - 1] = '*'; /* what is left of it has been tried */
        e = map_get(&t->names, (struct str){text + i - 1, n - i + 1});
    }
    return e;
}

size_t dns_table_count(const struct dns_table *t)
{
    return t->names.count;
}

/* ---- resolv.conf ---- */

static bool has_server(const struct addr *servers, size_t count, const struct addr *a)
{
    for (size_t i = 0; i < count; i++) {
        if (addr_same_ip(&servers[i], a))
            return true;
    }
    return false;
}

/* Is it a line "WORD rest"? `rest` begins behind blanks. */
static bool has_word(struct str line, struct str word, struct str *rest)
{
    if (!str_starts(line, word) || line.n == word.n || (line.p[word.n] != ' ' && line.p[word.n] != '\t'))
        return false;
    *rest = str_trim(str_sub(line, word.n, line.n));
    return true;
}

/* Up to the next blank; `rest` is then what follows. */
static struct str next_word(struct str *rest)
{
    struct str word;
    size_t n = 0;

    while (n < rest->n && rest->p[n] != ' ' && rest->p[n] != '\t')
        n++;
    word = str_sub(*rest, 0, n);
    *rest = str_trim(str_sub(*rest, n, rest->n));
    return word;
}

/* 10.0.0.1, fd00::1 or fe80::1%eth0. */
static bool parse_server(struct str text, struct addr *out)
{
    char name[IF_NAMESIZE];
    struct str ip = text;
    struct addr a;

    if (!str_cut(&text, '%', &ip))
        text = STR_NONE;
    if (!addr_parse_ip(ip, &a) || addr_is_any(&a))
        return false;
    if (addr_is_link_local(&a)) {
        (void)snprintf(name, sizeof(name), "%.*s", STR_ARG(text));
        a.zone = if_nametoindex(name);
        if (a.zone == 0)
            return false;
    }
    a.port = 53;
    *out = a;
    return true;
}

static void read_search(struct str rest, struct dns_resolv_conf *out)
{
    out->search_count = 0;
    while (rest.n > 0 && out->search_count < DNS_SEARCH_MAX) {
        char *text = out->search[out->search_count];
        size_t n;

        if (fold_name(next_word(&rest), text, &n)) {
            text[n] = '\0';
            out->search_count++;
        }
    }
}

void dns_read_resolv_conf(struct str text, struct dns_resolv_conf *out)
{
    struct str line, rest;
    bool any = false;

    *out = (struct dns_resolv_conf){0};
    while (str_next(&text, '\n', &line)) {
        struct addr a;

        if (has_word(line, STR("search"), &rest))
            read_search(rest, out);
        else if (has_word(line, STR("domain"), &rest))
            read_search(next_word(&rest), out);
        if (!has_word(line, STR("nameserver"), &rest))
            continue;
        any = true;
        if (out->server_count < DNS_SERVERS_MAX && parse_server(next_word(&rest), &a) &&
            !has_server(out->servers, out->server_count, &a))
            out->servers[out->server_count++] = a;
    }
    if (!any)
        out->servers[out->server_count++] = (struct addr){
            .family = 4, .port = 53, .ip = {127, 0, 0, 1}
        };
}
