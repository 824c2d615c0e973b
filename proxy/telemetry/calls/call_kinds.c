#include "proxy/telemetry/calls/call_kinds.h"

#include "mesh/base/xxh64.h"

#define SEGMENTS_MAX 4u
#define SHARE_MAX    (CALL_KINDS_PERIOD / 4)

bool call_kinds_is_identifier(struct str segment)
{
    size_t digits = 0;

    for (size_t i = 0; i < segment.n; i++)
        digits += segment.p[i] >= '0' && segment.p[i] <= '9';
    return digits == segment.n || digits > 2;
}

static uint64_t hash_ip(const struct addr *a, uint64_t seed)
{
    const void *bytes = a->ip;

    return xxh64((struct str){bytes, sizeof(a->ip)}, seed);
}

/* Who calls which address. All callers of an inbound port have one share. */
static uint64_t hash_edge(const struct record *r, const struct addr *to)
{
    uint64_t hash = hash_ip(to, to->port);

    return r->is_inbound ? hash : xxh64(record_text(r, RECORD_CALLER), hash);
}

uint64_t call_kinds_hash(const struct record *r, struct str authority, const struct addr *to)
{
    uint64_t hash = xxh64(record_text(r, RECORD_METHOD), xxh64(authority, hash_edge(r, to)));
    struct str rest = record_text(r, RECORD_PATH), segment;

    hash += r->has_own_tls;
    if (r->is_inbound) /* a caller that stays with plaintext after DISABLE makes a new kind */
        hash = hash_ip(&r->caller, hash + r->was_mtls_disabled + 2ull * r->is_direct);
    if (r->is_inbound && r->is_mutual)
        hash = xxh64(record_text(r, RECORD_CALLER), hash);
    for (unsigned i = 0; i <= SEGMENTS_MAX && str_next(&rest, '/', &segment); i++)
        hash = call_kinds_is_identifier(segment) ? hash + 1 : xxh64(segment, hash);
    return hash;
}

enum call_novelty call_kinds_note(struct call_kinds *k, const struct record *r,
                                  const struct stream_info *s)
{
    const struct addr *to = &s->client->original;
    uint64_t hash =
        call_kinds_hash(r, s->stream ? s->stream->in_head.authority : s->client->sni, to) +
        (r->is_inbound && r->is_mutual ? xxh64(s->client->peer_uri, 0) : 0);
    int64_t period = record_end_ms(r) / CALL_KINDS_PERIOD_MS;
    uint32_t mark = (uint32_t)(hash ^ hash >> 32) | 1u << 31;
    size_t at = mark % COUNT(k->slots);
    uint8_t *share;

    if (period != k->period)
        *k = (struct call_kinds){.period = period};
    while (k->slots[at] && k->slots[at] != mark)
        at = (at + 1) % COUNT(k->slots);
    if (k->slots[at])
        return CALL_KNOWN;
    share = &k->shares[hash_edge(r, to) % COUNT(k->shares)];
    if (k->count == CALL_KINDS_PERIOD || *share == SHARE_MAX)
        return CALL_NO_ROOM;
    k->slots[at] = mark;
    k->count++;
    ++*share;
    return CALL_NEW;
}
