#include "proxy/telemetry/calls/call_table.h"

#include <stddef.h>

#include "mesh/base/mem.h"
#include "mesh/base/uninitialized.h"
#include "proxy/wire/grpc_status.h"

#define HEAD_BYTES offsetof(struct call_key, text)

_Static_assert(HEAD_BYTES == 4 * sizeof(uint64_t), "cache_slot() reads it as four words");

/* ---- keys ---- */

static size_t text_start(const struct call_key *k, enum call_text which)
{
    size_t at = 0;

    for (size_t i = 0; i < which; i++)
        at += k->lengths[i];
    return at;
}

struct str call_key_bytes(const struct call_key *k)
{
    return (struct str){(const char *)k, HEAD_BYTES + text_start(k, CALL_TEXTS)};
}

void call_key_read(struct str bytes, struct call_key *out)
{
    memcpy(out, bytes.p, MIN(bytes.n, sizeof(*out)));
}

struct str call_key_text(const struct call_key *k, enum call_text which)
{
    return (struct str){k->text + text_start(k, which), k->lengths[which]};
}

struct addr call_key_peer(const struct call_key *k)
{
    struct addr a = {.family = k->family, .port = k->port};

    memcpy(a.ip, k->ip, sizeof(a.ip));
    return a;
}

static void drop_peer(struct call_key *k)
{
    memset(k->ip, 0, sizeof(k->ip));
    k->family = 0;
    k->port = 0;
}

/* Anybody can choose an address, so those of strangers go first. */
static void drop_stranger(struct call_key *k)
{
    if ((k->flags & (CALL_INBOUND | CALL_MUTUAL)) == CALL_INBOUND)
        drop_peer(k);
}

static void drop_route(struct call_key *k)
{
    drop_peer(k);
    k->lengths[CALL_ROUTE] = k->lengths[CALL_DETAIL] = 0;
}

static void drop_names(struct call_key *k)
{
    const struct str other = STR("other");

    memset(k->lengths, 0, sizeof(k->lengths));
    k->lengths[CALL_SERVICE] = (uint8_t)other.n;
    memcpy(k->text, other.p, other.n);
    k->status = k->status / 100 * 100;
    k->grpc_status = -1;
}

void *call_key_find(const struct map *m, size_t max, struct call_key *k)
{
    static const struct {
        size_t from_percent;
        void (*drop)(struct call_key *k);
    } steps[] = {{25, drop_stranger}, {75, drop_route}, {100, drop_names}};
    void *found = map_get(m, call_key_bytes(k));

    for (size_t i = 0; i < COUNT(steps) && !found; i++) {
        if (m->count * 100 < max * steps[i].from_percent)
            break;
        steps[i].drop(k);
        found = map_get(m, call_key_bytes(k));
    }
    return found;
}

static void put_head(struct call_key *k, const struct record *r)
{
    const struct addr *peer = r->is_inbound ? &r->caller : &r->endpoint;

    memset(k, 0, offsetof(struct call_key, text));
    memcpy(k->ip, peer->ip, sizeof(k->ip));
    k->family = peer->family;
    k->port = r->endpoint.port;
    k->status = (uint16_t)MIN(r->status, 999);
    k->grpc_status = r->grpc_status;
    k->outcome = r->outcome;
    k->flags =
        (uint8_t)((r->is_inbound ? CALL_INBOUND : 0) | (r->is_request ? 0 : CALL_TCP) |
                  (r->is_mutual ? CALL_MUTUAL : 0) | (r->has_failed ? CALL_IS_FAILURE : 0) |
                  (r->flags & RF_UO ? CALL_NO_RETRY : 0) | (r->flags & RF_DI ? CALL_DELAYED : 0) |
                  (r->is_by_address ? CALL_BY_ADDRESS : 0) | (r->is_scrape ? CALL_SCRAPE : 0));
}

/* What the clients of a gateway ask for in vain is up to them, and would fill the table. */
static bool is_unrouted(const struct stream_info *s)
{
    return s->client->kind == LISTENER_GATEWAY &&
           (s->outcome == OUTCOME_NO_ROUTE || (!s->stream && !s->cluster));
}

bool call_is_foreign(struct str caller, struct str own)
{
    size_t end = strlen("spiffe://");

    while (end < own.n && own.p[end] != '/')
        end++;
    return caller.n > 0 && end < own.n && !str_starts(caller, str_sub(own, 0, end + 1));
}

/* The texts of a key. A record has the caller, the service and the version in a row, and none of
 * them is longer than CALL_KEY_TEXT_MAX. */
struct key_texts {
    struct str names, route, detail, foreign;
};

_Static_assert(RECORD_SERVICE == RECORD_CALLER + 1 && RECORD_VERSION == RECORD_CALLER + 2,
               "the names are taken as one text");

/* Also put their lengths into the head. `s` may be NULL. */
static struct key_texts find_texts(struct call_key *k, const struct record *r,
                                   const struct stream_info *s)
{
    struct key_texts t = {.names = record_text(r, RECORD_CALLER),
                          .route = s ? s->route : record_text(r, RECORD_ROUTE)};
    bool has_service = !r->has_failed || !s || !is_unrouted(s);

    if (r->has_failed)
        t.detail = record_text(r, record_was_refused(r) ? RECORD_DETAILS : RECORD_FAILURE);
    if (s && r->is_inbound && r->is_mutual && s->client->listener &&
        call_is_foreign(s->client->peer_uri, s->client->listener->identity))
        t.foreign = s->client->peer_uri;
    t.foreign.n = MIN(t.foreign.n, CALL_KEY_TEXT_MAX);
    t.route.n = MIN(t.route.n, CALL_KEY_TEXT_MAX);
    t.detail.n = MIN(t.detail.n, CALL_KEY_TEXT_MAX);
    k->lengths[CALL_CALLER] = (uint8_t)t.names.n;
    k->lengths[CALL_SERVICE] = (uint8_t)(has_service ? record_text(r, RECORD_SERVICE).n : 0);
    k->lengths[CALL_VERSION] = (uint8_t)(has_service ? record_text(r, RECORD_VERSION).n : 0);
    k->lengths[CALL_ROUTE] = (uint8_t)t.route.n;
    k->lengths[CALL_DETAIL] = (uint8_t)t.detail.n;
    k->lengths[CALL_FOREIGN] = (uint8_t)t.foreign.n;
    t.names.n += (size_t)k->lengths[CALL_SERVICE] + k->lengths[CALL_VERSION];
    return t;
}

/* ---- the table ---- */

struct call_table *call_table_new(void)
{
    struct call_table *t = MEM_NEW(struct call_table);

    map_init(&t->rows);
    return t;
}

void call_table_free(struct call_table *t)
{
    const struct map_entry *e;

    if (!t)
        return;
    for (size_t i = 0; (e = map_each(&t->rows, &i));)
        mem_free(e->value);
    map_done(&t->rows);
    mem_free(t);
}

static struct call_row *find_row(struct call_table *t, struct call_key *k)
{
    struct call_row *row = call_key_find(&t->rows, CALL_KEYS_MAX, k);
    struct str bytes = call_key_bytes(k);

    if (row)
        return row;
    row = mem_zalloc(sizeof(*row) + bytes.n);
    memcpy(row->key, bytes.p, bytes.n);
    map_put(&t->rows, bytes, row);
    return row;
}

/* The head has the peer and the lengths of the texts, which tell most keys apart. */
static size_t cache_slot(const struct call_key *k)
{
    uint64_t words[4], hash = 0;

    memcpy(words, k, sizeof(words));
    for (size_t i = 0; i < COUNT(words); i++)
        hash = (hash ^ words[i]) * 0x9e3779b97f4a7c15u;
    return (size_t)(hash >> 56) % CALL_TABLE_CACHE;
}

/* This runs for every call, so the texts are compared where they are. */
static bool is_row_of(const struct call_row *row, const struct call_key *head,
                      const struct key_texts *t)
{
    const char *at = row->key + HEAD_BYTES;

    return memcmp(row->key, head, HEAD_BYTES) == 0 &&
           str_eq((struct str){at, t->names.n}, t->names) &&
           str_eq((struct str){at + t->names.n, t->route.n}, t->route) &&
           str_eq((struct str){at + t->names.n + t->route.n, t->detail.n}, t->detail) &&
           str_eq((struct str){at + t->names.n + t->route.n + t->detail.n, t->foreign.n},
                  t->foreign);
}

static uint64_t *counters_of(struct call_table *t, const struct record *r,
                             const struct stream_info *s, unsigned stuck_age)
{
    struct call_row **slot;
    struct key_texts texts;
    UNINITIALIZED struct call_key k;

    put_head(&k, r);
    k.stuck_age = (uint8_t)stuck_age;
    texts = find_texts(&k, r, s);
    slot = &t->cache[cache_slot(&k)];
    if (!*slot || !is_row_of(*slot, &k, &texts)) {
        char *at = str_put(str_put(k.text, texts.names), texts.route);

        (void)str_put(str_put(at, texts.detail), texts.foreign);
        *slot = find_row(t, &k);
    }
    if (s)
        (*slot)->counts.n[COUNTER_LAST_MS] = (uint64_t)MAX(s->ended_ms, 0);
    return (*slot)->counts.n;
}

/* A call that reached no endpoint has had no chance to use mutual TLS. */
static bool was_plaintext(const struct record *r)
{
    return !r->is_mutual && (r->outcome == OUTCOME_ANSWERED || r->outcome == OUTCOME_TUNNEL_DONE ||
                             (r->is_inbound && r->is_request));
}

/* A refused connection is just closed, and some refusals have the status of a failure. */
static bool looks_broken(const struct record *r)
{
    return !r->is_request || r->status >= 500 || r->grpc_status == GRPC_UNAVAILABLE;
}

void call_table_count(uint64_t n[COUNTERS], const struct record *r)
{
    enum call_result result = record_result(r);

    if (r->is_abandoned)
        return;
    n[COUNTER_CALLS]++;
    if (result != CALL_SERVED) {
        n[COUNTER_FAILED] += result == CALL_FAILED;
        n[COUNTER_REFUSED] += result == CALL_REFUSED;
        n[COUNTER_CLIENT_ERRORS] += result == CALL_CLIENT_ERROR;
        n[COUNTER_BROKEN] += result == CALL_REFUSED && r->is_inbound && looks_broken(r);
    }
    n[COUNTER_PLAINTEXT] += was_plaintext(r);
    if (r->tries > 1)
        n[COUNTER_RETRIES] += r->tries - 1;
    if (!r->is_request) {
        n[COUNTER_CONNECTIONS]++;
        n[COUNTER_CONNECTION_MS] += r->duration_ms;
        n[COUNTER_BYTES_RECEIVED] += r->bytes_received;
        n[COUNTER_BYTES_SENT] += r->bytes_sent;
    }
    if (!r->is_timed)
        return;
    n[COUNTER_SUM_MS] += record_latency_ms(r);
    n[COUNTER_LATENCY + latency_bucket(record_latency_ms(r))]++;
}

void call_table_add_ended(struct call_table *t, const struct record *r, const struct stream_info *s)
{
    if (r->outcome != OUTCOME_SNIFF_EOF && !r->is_abandoned)
        call_table_count(counters_of(t, r, s, 0), r);
}

void call_table_add_record(struct call_table *t, const struct record *r)
{
    call_table_add_ended(t, r, NULL);
}

void call_table_add_retried(struct call_table *t, const struct record *r,
                            const struct stream_info *s)
{
    counters_of(t, r, s, 0)[COUNTER_RETRIED]++;
}

bool call_table_add_waiting(struct call_table *t, const struct record *r,
                            const struct stream_info *s)
{
    int64_t waited_ms = s->stalled_ms > 0 ? s->ended_ms - s->stalled_ms : record_latency_ms(r);
    uint64_t *n = counters_of(t, r, s, call_stuck_age(waited_ms));

    n[COUNTER_WAITING]++;
    n[COUNTER_STUCK] +=
        waited_ms >= CALL_STUCK_MS && (s->stream ? s->stream->in_ended : s->bytes_sent == 0);
    return n[COUNTER_WAITING] == 1;
}

void call_table_add_table(struct call_table *t, const struct call_table *more)
{
    const struct map_entry *e;

    for (size_t i = 0; more && (e = map_each(&more->rows, &i));) {
        const struct call_row *row = e->value;
        struct call_key k;

        call_key_read(e->key, &k);
        call_counts_add(&find_row(t, &k)->counts, &row->counts);
    }
}
