#include "cmd/modules/traffic/server/history/history.h"

#include "mesh/base/mem.h"
#include "mesh/format/protobuf.h"

#define MINUTE_MS 60000ll
#define HOUR_MS   (60 * MINUTE_MS)
#define TEXT_MAX  320u
/* from this many keys on, addresses are counted as "other" */
#define STRANGERS_KEYS (HISTORY_KEYS_MAX / 5)
/* from this many on, new keys omit the host, instance and route */
#define DETAILED_KEYS (HISTORY_KEYS_MAX / 5 * 4)
#define RUN_PAUSE_MS  MINUTE_MS
#define TIME_MAX_MS   ((uint64_t)1 << 48)

enum { FLAG_DESTINATION = 1, FLAG_TCP = 2, FLAG_LIMIT = 4 };

/* Each length is a multiple of the one before. */
static const struct {
    int64_t length_ms, from_age_ms, crowded_age_ms;
} tiers[] = {
    {MINUTE_MS, 10 * MINUTE_MS, 5 * MINUTE_MS},
    {10 * MINUTE_MS, 2 * HOUR_MS, 30 * MINUTE_MS},
    {HOUR_MS, HISTORY_DAY_MS, 3 * HOUR_MS},
};

struct history *history_new(int64_t now_ms)
{
    struct history *h = MEM_NEW(struct history);

    count_keys_init(&h->keys);
    map_init(&h->reported);
    volumes_init(&h->volumes);
    h->bytes_max = HISTORY_BYTES;
    h->since_ms = h->now_ms = now_ms;
    return h;
}

static void step_done(struct history_step *s)
{
    str_free(s->list);
    buf_done(&s->added);
}

void history_free(struct history *h)
{
    if (!h)
        return;
    for (size_t i = 0; i < h->step_count; i++)
        step_done(&h->steps[i]);
    for (size_t i = 0; i < h->gap_count; i++)
        str_free(h->gaps[i].host);
    mem_free(h->steps);
    count_keys_done(&h->keys);
    map_done(&h->reported);
    volumes_done(&h->volumes);
    mem_free(h);
}

/* ---- keys: a digit of flags, a line for each dimension, and one for the outcome if any ---- */

static void put_text(struct buf *b, struct str text)
{
    size_t from = b->n;

    buf_add(b, str_sub(text, 0, TEXT_MAX));
    for (size_t i = from; i < b->n; i++)
        b->p[i] = b->p[i] == '\n' ? ' ' : b->p[i];
    buf_addc(b, '\n');
}

static void put_party(struct buf *b, const struct party *p)
{
    buf_printf(b, "%d%.*s/", p->kind, STR_ARG(p->ns));
    put_text(b, p->name);
}

void history_party_text(const struct party *p, struct buf *out)
{
    put_party(out, p);
    buf_truncate(out, out->n - 1); /* the end of the line */
}

static void put_key(struct buf *b, const struct call_name *n)
{
    const struct str texts[] = {n->edge.version, n->host,   n->instance,
                                n->route,        n->status, n->cause};

    buf_clear(b);
    buf_printf(b, "%d",
               (n->is_destination ? FLAG_DESTINATION : 0) | (n->is_tcp ? FLAG_TCP : 0) |
                   (n->is_limit ? FLAG_LIMIT : 0));
    put_party(b, &n->edge.from);
    put_party(b, &n->edge.to);
    for (size_t i = 0; i < COUNT(texts); i++)
        put_text(b, texts[i]);
    if (n->outcome.n > 0)
        put_text(b, n->outcome);
}

static bool read_party(struct str text, struct party *out)
{
    uint64_t kind;

    if (!str_uint(str_sub(text, 0, 1), 0, PARTY_UNKNOWN, &kind))
        return false;
    out->kind = (enum party_kind)kind;
    out->name = str_sub(text, 1, text.n);
    return str_cut(&out->name, '/', &out->ns);
}

/* Releases up to 0.4.0 stored a cause without its outcome. These are their sentences. */
static struct str outcome_of_cause(struct str cause)
{
    if (str_starts(cause, STR("the endpoint answered")))
        return STR("ANSWERED");
    if (str_starts(cause, STR("the client left before the answer was complete")))
        return STR("CLIENT_GONE");
    return STR("");
}

static bool read_key(struct history_key *k)
{
    struct str rest = str_sub(k->key.text, 1, k->key.text.n), *texts = k->texts;
    uint64_t flags;

    if (!str_uint(str_sub(k->key.text, 0, 1), 0, 7, &flags))
        return false;
    for (size_t i = 0; i < DIMENSIONS; i++) {
        if (!str_cut(&rest, '\n', &texts[i]))
            return false;
    }
    texts[BY_HOST_PAIR] = str_span(texts[BY_HOST], texts[BY_INSTANCE]);
    k->name = (struct call_name){.edge.version = texts[BY_VERSION],
                                 .host = texts[BY_HOST],
                                 .instance = texts[BY_INSTANCE],
                                 .route = texts[BY_ROUTE],
                                 .status = texts[BY_STATUS],
                                 .cause = texts[BY_CAUSE],
                                 .is_destination = flags & FLAG_DESTINATION,
                                 .is_tcp = flags & FLAG_TCP,
                                 .is_limit = flags & FLAG_LIMIT};
    if (!str_cut(&rest, '\n', &k->name.outcome))
        k->name.outcome = outcome_of_cause(k->name.cause);
    return read_party(texts[BY_CALLER], &k->name.edge.from) &&
           read_party(texts[BY_SERVICE], &k->name.edge.to);
}

static struct str pair_of(const struct history_key *k)
{
    return str_span(k->texts[BY_CALLER], k->texts[BY_SERVICE]);
}

static bool is_address_route(struct str route)
{
    return str_eq(route, STR(HISTORY_BY_ADDRESS)) || str_eq(route, STR(HISTORY_SCRAPE));
}

bool history_is_by_address(const struct history_key *k)
{
    return is_address_route(k->name.route);
}

static unsigned seen_of(const struct history *h, struct str pair)
{
    return (unsigned)(uintptr_t)map_get(&h->reported, pair);
}

static void note_source(struct history *h, const struct history_key *k)
{
    unsigned bits = 0;

    if (!k->name.is_destination)
        bits = SEEN_SOURCE | (k->name.is_tcp ? 0 : SEEN_SOURCE_REQUESTS);
    else if (!k->name.is_tcp && history_is_by_address(k))
        bits = str_eq(k->name.route, STR(HISTORY_SCRAPE)) ? SEEN_SCRAPES : SEEN_ADDRESS_REQUESTS;
    if (bits)
        map_put(&h->reported, pair_of(k), (void *)(uintptr_t)(bits | seen_of(h, pair_of(k))));
}

/* A key that cannot be parsed is never used, and the next sweep removes it. */
static struct history_key *add_key(struct history *h, struct str text)
{
    struct history_key *k =
        CONTAINER(count_keys_add(&h->keys, text, sizeof(*k)), struct history_key, key);

    if (!read_key(k))
        return NULL;
    k->key.used = h->now_ms;
    note_source(h, k);
    return k;
}

static void drop_details(struct call_name *n, size_t key_count)
{
    if (n->edge.from.kind == PARTY_ADDRESS)
        n->edge.from.name = STR("other");
    if (n->edge.to.kind == PARTY_UNKNOWN) {
        n->edge.to.name = STR("other");
        n->instance = STR_NONE;
    }
    if (key_count < DETAILED_KEYS)
        return;
    n->host = n->instance = STR_NONE;
    if (!is_address_route(n->route))
        n->route = STR_NONE;
}

struct history_key *history_key(struct history *h, const struct call_name *name)
{
    size_t count = h->keys.by_text.count;
    struct call_name shorter = *name;
    struct history_key *k;
    struct buf text;

    buf_init(&text, SIZE_MAX);
    put_key(&text, name);
    k = map_get(&h->keys.by_text, buf_str(&text));
    if (!k && count >= STRANGERS_KEYS) {
        drop_details(&shorter, count);
        put_key(&text, &shorter);
        k = map_get(&h->keys.by_text, buf_str(&text));
    }
    if (!k && count < HISTORY_KEYS_MAX)
        k = add_key(h, buf_str(&text));
    buf_done(&text);
    return k;
}

const struct history_key *history_key_at(const struct history *h, uint32_t number)
{
    return (const struct history_key *)(void *)count_keys_at(&h->keys, number);
}

bool history_has_outcome(const struct history_key *k, enum outcome o)
{
    return str_eq(k->name.outcome, str_from(outcome_code(o)));
}

/* Did the calls end because their client broke the protocol, or asked for what has no route? */
static bool is_clients_fault(const struct history_key *k)
{
    static const enum outcome faults[] = {
        OUTCOME_CLIENT_PROTOCOL,  OUTCOME_CLIENT_PROTOCOL2,  OUTCOME_BAD_PATH,
        OUTCOME_NO_HOST,          OUTCOME_SLOW_BODY,         OUTCOME_MISDIRECTED,
        OUTCOME_HANDSHAKE_FAILED, OUTCOME_HANDSHAKE_TIMEOUT, OUTCOME_NO_HEADER,
        OUTCOME_CLIENT_TLS,       OUTCOME_NO_ROUTE};

    for (size_t i = 0; k->name.outcome.n > 0 && i < COUNT(faults); i++) {
        if (history_has_outcome(k, faults[i]))
            return true;
    }
    return false;
}

bool history_is_repeat(const struct history *h, const struct history_key *k)
{
    if (!k->name.is_destination || (!k->name.is_tcp && history_is_by_address(k)))
        return false;
    return seen_of(h, pair_of(k)) & (k->name.is_tcp ? SEEN_SOURCE : SEEN_SOURCE_REQUESTS);
}

unsigned history_seen(const struct history *h, const struct party *from, const struct party *to)
{
    struct buf pair;
    unsigned bits;

    buf_init(&pair, SIZE_MAX);
    put_party(&pair, from);
    history_party_text(to, &pair);
    bits = seen_of(h, buf_str(&pair));
    buf_done(&pair);
    return bits;
}

/* ---- reading ---- */

uint64_t calls_served(const struct call_counts *c)
{
    uint64_t calls = c->n[COUNTER_CALLS];

    return calls - MIN(c->n[COUNTER_FAILED] + call_counts_rejected(c), calls);
}

bool history_has_gap(const struct history *h, int64_t from_ms, int64_t to_ms)
{
    for (size_t i = 0; i < h->gap_count; i++) {
        if (h->gaps[i].from_ms <= to_ms && h->gaps[i].to_ms >= from_ms)
            return true;
    }
    return false;
}

const struct history_step *history_step_at(const struct history *h, int64_t at_ms)
{
    for (size_t i = h->step_count; i-- > 0;) {
        if (history_step_overlaps(&h->steps[i], at_ms, at_ms + 1))
            return &h->steps[i];
    }
    return NULL;
}

struct call_counts history_sum(const struct history *h, int64_t from_ms, int64_t to_ms,
                               history_key_fn *is_wanted, const void *arg)
{
    struct call_counts sum = {0};

    for (const struct history_step *s = h->steps; s && s < h->steps + h->step_count; s++) {
        if (!history_step_overlaps(s, from_ms, to_ms))
            continue;
        for (struct protobuf p = protobuf_read(s->list); protobuf_next(&p);) {
            const struct history_key *k = history_key_at(h, p.field);

            if (k && is_wanted(k, arg) && !history_is_repeat(h, k))
                call_counts_add_packed(&sum, p.text);
        }
    }
    return sum;
}

/* ---- adding ---- */

void history_begin(struct history *h, int64_t now_ms)
{
    const struct map_entry *e;

    h->now_ms = now_ms;
    h->since_ms = MIN(h->since_ms, now_ms);
    for (size_t i = 0; (e = map_each(&h->keys.by_text, &i));) {
        struct history_key *k = e->value;

        k->open = k->waiting = 0;
        memset(k->stuck, 0, sizeof(k->stuck));
    }
}

static struct history_step *insert_step(struct history *h, size_t at, int64_t start_ms,
                                        int64_t length_ms)
{
    h->steps = mem_realloc(h->steps, (h->step_count + 1) * sizeof(*h->steps));
    memmove(&h->steps[at + 1], &h->steps[at], (h->step_count++ - at) * sizeof(*h->steps));
    h->steps[at] = (struct history_step){.start_ms = start_ms, .length_ms = length_ms};
    buf_init(&h->steps[at].added, SIZE_MAX);
    return &h->steps[at];
}

static struct history_step *find_step(struct history *h, int64_t at_ms)
{
    size_t i = h->step_count;

    while (i > 0 && h->steps[i - 1].start_ms > at_ms)
        i--;
    if (i > 0 && history_step_overlaps(&h->steps[i - 1], at_ms, at_ms + 1))
        return &h->steps[i - 1];
    return insert_step(h, i, at_ms - at_ms % HISTORY_STEP_MS, HISTORY_STEP_MS);
}

/* Count the calls that enter the mesh for a service, and are not rejected. */
static void add_volume(struct history *h, const struct history_key *k, const struct call_counts *c,
                       int64_t first_ms, int64_t last_ms)
{
    const struct party *from = &k->name.edge.from, *to = &k->name.edge.to;
    uint64_t calls = c->n[COUNTER_CALLS] - MIN(call_counts_rejected(c), c->n[COUNTER_CALLS]);
    bool is_repeat;

    if (!is_entrance(from) || to->kind == PARTY_UNKNOWN)
        return;
    is_repeat = history_is_repeat(h, k);
    if (from->kind == PARTY_GATEWAY)
        volumes_add(&h->volumes, from, is_repeat, calls, first_ms, last_ms);
    if (to->kind == PARTY_SERVICE)
        volumes_add(&h->volumes, to, is_repeat, calls, first_ms, last_ms);
}

/* Return a time at or after which the instance was known to be alive, or 0. A connection or a
 * stream may be closed long after its peer has died, so its start is used: at least one of the
 * connections lasted no longer than their mean. */
static int64_t reached_ms(const struct call_counts *c, int64_t first_ms, int64_t last_ms)
{
    uint64_t connections = c->n[COUNTER_CONNECTIONS];

    if (connections > 0)
        return first_ms - (int64_t)MIN(c->n[COUNTER_CONNECTION_MS] / connections, HISTORY_MS);
    return call_counts_timed(c) > 0 ? last_ms : 0;
}

void history_add(struct history *h, struct history_key *k, const struct call_counts *c,
                 int64_t first_ms, int64_t last_ms)
{
    struct history_step *step = find_step(h, MAX(last_ms, 0));
    struct call_counts own = *c;

    if (is_entrance(&k->name.edge.from) && is_clients_fault(k)) {
        own.n[COUNTER_CLIENT_ERRORS] += own.n[COUNTER_FAILED];
        own.n[COUNTER_FAILED] = 0;
    }
    call_counts_pack(&own, k->key.number, &step->added);
    step->early_ms = MAX(step->early_ms, MIN(step->start_ms - first_ms, HISTORY_STEP_MS));
    add_volume(h, k, &own, first_ms, last_ms);
    if (calls_served(&own) > 0) {
        k->served_ms = MAX(k->served_ms, last_ms);
        k->reached_ms = MAX(k->reached_ms, reached_ms(&own, first_ms, last_ms));
    }
    if (first_ms > k->last_ms + RUN_PAUSE_MS)
        k->first_ms = first_ms;
    k->first_ms = MIN(k->first_ms, first_ms);
    k->last_ms = MAX(k->last_ms, last_ms);
    k->key.used = MAX(k->key.used, last_ms);
    h->since_ms = MIN(h->since_ms, first_ms);
}

/* If the list is full, the two oldest gaps are merged into one that applies to all hosts. */
void history_add_gap(struct history *h, struct history_gap gap)
{
    struct history_gap *all = h->gaps;

    for (size_t i = 0; i < h->gap_count; i++) {
        if (str_eq(all[i].host, gap.host) && gap.from_ms <= all[i].to_ms + HISTORY_STEP_MS &&
            all[i].from_ms <= gap.to_ms + HISTORY_STEP_MS) {
            all[i].from_ms = MIN(all[i].from_ms, gap.from_ms);
            all[i].to_ms = MAX(all[i].to_ms, gap.to_ms);
            return;
        }
    }
    if (h->gap_count == HISTORY_GAPS_MAX) {
        str_free(all[0].host);
        str_free(all[1].host);
        all[1] = (struct history_gap){MIN(all[0].from_ms, all[1].from_ms),
                                      MAX(all[0].to_ms, all[1].to_ms), STR_NONE};
        memmove(all, all + 1, --h->gap_count * sizeof(*all));
    }
    gap.host = gap.host.n ? str_copy(gap.host) : STR_NONE;
    all[h->gap_count++] = gap;
}

/* ---- ageing ---- */

static void merge_step(const struct history *h, struct history_step *s)
{
    struct call_counts **sums;
    struct arena a;

    arena_init(&a);
    sums = ARENA_ARRAY(&a, h->keys.end + 1, struct call_counts *);
    buf_add(&s->added, s->list);
    for (struct protobuf p = protobuf_read(buf_str(&s->added)); protobuf_next(&p);) {
        if (!history_key_at(h, p.field))
            continue;
        if (!sums[p.field])
            sums[p.field] = ARENA_NEW(&a, struct call_counts);
        call_counts_add_packed(sums[p.field], p.text);
    }
    buf_clear(&s->added);
    for (uint32_t i = 1; i < h->keys.end; i++) {
        if (sums[i])
            call_counts_pack(sums[i], i, &s->added);
    }
    str_free(s->list);
    s->list = s->added.n ? str_copy(buf_str(&s->added)) : STR_NONE;
    buf_done(&s->added);
    arena_done(&a);
}

/* All steps within a longer one reach the same decision, so steps never overlap. */
static void lengthen(const struct history *h, struct history_step *s)
{
    for (size_t i = 0; i < COUNT(tiers); i++) {
        int64_t length_ms = tiers[i].length_ms, start_ms = s->start_ms - s->start_ms % length_ms;
        int64_t age_ms = h->is_crowded ? tiers[i].crowded_age_ms : tiers[i].from_age_ms;

        if (length_ms > s->length_ms && start_ms + length_ms <= h->now_ms - age_ms) {
            s->start_ms = start_ms;
            s->length_ms = length_ms;
        }
    }
}

/* Returns the bytes of all steps. */
static size_t join_steps(struct history *h)
{
    size_t kept = 0, bytes = 0;

    for (size_t i = 0; i < h->step_count; i++) {
        struct history_step *s = &h->steps[i], *before = kept ? &h->steps[kept - 1] : NULL;

        lengthen(h, s);
        if (!before || before->start_ms != s->start_ms) {
            h->steps[kept++] = *s;
            continue;
        }
        buf_add(&before->added, s->list);
        buf_add(&before->added, buf_str(&s->added));
        step_done(s);
    }
    h->step_count = kept;
    for (size_t i = 0; i < kept; i++) {
        if (h->steps[i].added.n > 0)
            merge_step(h, &h->steps[i]);
        bytes += h->steps[i].list.n;
    }
    return bytes;
}

static void sweep_keys(struct history *h, int64_t used_before_ms)
{
    const struct map_entry *e;

    count_keys_sweep(&h->keys, used_before_ms);
    map_done(&h->reported);
    map_init(&h->reported);
    for (size_t i = 0; (e = map_each(&h->keys.by_text, &i));)
        note_source(h, e->value);
}

static void drop_oldest(struct history *h, size_t bytes)
{
    size_t gone = 0;

    for (; gone < h->step_count; gone++) {
        struct history_step *s = &h->steps[gone];
        int64_t end_ms = s->start_ms + s->length_ms;

        if (end_ms > h->now_ms - HISTORY_MS && (bytes <= h->bytes_max || gone + 1 == h->step_count))
            break;
        bytes -= s->list.n;
        h->since_ms = MAX(h->since_ms, end_ms);
        step_done(s);
    }
    if (gone == 0)
        return;
    h->step_count -= gone;
    memmove(h->steps, h->steps + gone, h->step_count * sizeof(*h->steps));
    sweep_keys(h, h->step_count ? h->steps[0].start_ms : h->now_ms);
}

/* Return the key that equals `k` without its details, and make it survive a sweep at `end_ms`. If
 * there is no room for that key, `k` itself is kept and returned. */
static struct history_key *find_summary(struct history *h, struct history_key *k, int64_t end_ms)
{
    size_t count = h->keys.by_text.count;
    struct call_name name = k->name;
    struct history_key *summary;

    drop_details(&name, DETAILED_KEYS);
    summary = history_key(h, &name);
    summary = summary ? summary : k;
    summary->key.used = h->keys.by_text.count > count ? end_ms : MAX(summary->key.used, end_ms);
    summary->served_ms = MAX(summary->served_ms, k->served_ms);
    return summary;
}

/* Drop the hosts, instances, routes and addresses from the steps before the last day, so that they
 * take no room from the present. */
static void summarise(struct history *h)
{
    int64_t end_ms = (h->now_ms - HISTORY_DAY_MS) / HOUR_MS * HOUR_MS;
    uint32_t *numbers = mem_array(h->keys.end + 1, sizeof(*numbers)), end = h->keys.end;

    for (size_t i = 0; i < h->step_count && h->steps[i].start_ms < end_ms; i++) {
        struct history_step *s = &h->steps[i];

        for (struct protobuf p = protobuf_read(s->list); protobuf_next(&p);) {
            struct count_key *k = p.field < end ? count_keys_at(&h->keys, p.field) : NULL;

            if (k && !numbers[p.field])
                numbers[p.field] =
                    find_summary(h, CONTAINER(k, struct history_key, key), end_ms)->key.number;
            if (k)
                protobuf_bytes(&s->added, numbers[p.field], p.text);
        }
        str_free(s->list);
        s->list = STR_NONE;
        merge_step(h, s);
    }
    mem_free(numbers);
    sweep_keys(h, end_ms);
    h->summarised_ms = h->now_ms;
}

static void drop_gaps(struct history *h)
{
    size_t kept = 0;

    for (size_t i = 0; i < h->gap_count; i++) {
        if (h->gaps[i].to_ms > h->now_ms - HISTORY_MS)
            h->gaps[kept++] = h->gaps[i];
        else
            str_free(h->gaps[i].host);
    }
    h->gap_count = kept;
}

void history_age(struct history *h)
{
    size_t bytes = join_steps(h);

    if ((bytes > h->bytes_max / 2 || h->keys.by_text.count >= STRANGERS_KEYS) &&
        h->now_ms / HOUR_MS != h->summarised_ms / HOUR_MS) {
        summarise(h);
        bytes = join_steps(h);
    }
    if (bytes > h->bytes_max && !h->is_crowded) {
        h->is_crowded = true;
        bytes = join_steps(h);
    } else if (bytes < h->bytes_max / 8) {
        h->is_crowded = false;
    }
    drop_oldest(h, bytes);
    drop_gaps(h);
}

/* ---- both ends ---- */

void both_ends_add(struct both_ends *b, const struct history_key *k, bool is_repeat,
                   const struct call_counts *c)
{
    uint64_t failed_connections = k->name.is_tcp ? c->n[COUNTER_FAILED] : 0;

    if (is_repeat) {
        b->repeated.refused += c->n[COUNTER_REFUSED];
        b->repeated.broken += MIN(c->n[COUNTER_BROKEN], c->n[COUNTER_REFUSED]);
        b->repeated.failed_connections += failed_connections;
    } else {
        call_counts_add(&b->seen, c);
        b->connections += k->name.is_tcp ? c->n[COUNTER_CALLS] : 0;
        b->failed_connections += failed_connections;
    }
}

static uint64_t less(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

void both_ends_combine(const struct both_ends *b, struct call_counts *out)
{
    /* A failure at the destination counts only for a connection that the caller counted as good. An
     * HTTP caller has already counted its requests, whatever happened to their connections. */
    uint64_t known = less(b->failed_connections, b->repeated.broken),
             unseen = less(MIN(b->repeated.failed_connections, b->connections), known);
    uint64_t *n = out->n;

    *out = b->seen;
    n[COUNTER_CLIENT_ERRORS] =
        less(n[COUNTER_CLIENT_ERRORS], b->repeated.refused - b->repeated.broken);
    n[COUNTER_FAILED] = less(n[COUNTER_FAILED], b->repeated.broken) + unseen;
    n[COUNTER_FAILED] = MIN(n[COUNTER_FAILED], n[COUNTER_CALLS]);
    n[COUNTER_REFUSED] = MIN(n[COUNTER_REFUSED] + b->repeated.refused,
                             less(n[COUNTER_CALLS], n[COUNTER_FAILED] + n[COUNTER_CLIENT_ERRORS]));
}

/* ---- the stored form: a protobuf message ---- */

enum { STORED_SINCE = 1, STORED_KEY, STORED_STEP, STORED_GAP, STORED_VOLUMES };

/* A key has its number and the time of its last use, a step its start and length, and a gap its
 * two ends. */
struct stored {
    int64_t first, second;
    struct str text;
};

static void put_stored(struct buf *out, uint32_t field, struct stored s)
{
    size_t at = protobuf_begin(out, field);

    protobuf_uint(out, 1, (uint64_t)MAX(s.first, 0));
    protobuf_uint(out, 2, (uint64_t)MAX(s.second, 0));
    protobuf_bytes(out, 3, s.text);
    protobuf_end(out, at);
}

void history_encode(const struct history *h, struct buf *out)
{
    const struct map_entry *e;
    struct buf volumes;

    put_stored(out, STORED_SINCE, (struct stored){.first = h->since_ms});
    for (size_t i = 0; (e = map_each(&h->keys.by_text, &i));) {
        const struct count_key *k = e->value;

        put_stored(out, STORED_KEY, (struct stored){k->number, k->used, k->text});
    }
    for (const struct history_step *s = h->steps; s && s < h->steps + h->step_count; s++)
        put_stored(out, STORED_STEP, (struct stored){s->start_ms, s->length_ms, s->list});
    for (const struct history_gap *g = h->gaps; g < h->gaps + h->gap_count; g++)
        put_stored(out, STORED_GAP, (struct stored){g->from_ms, g->to_ms, g->host});
    buf_init(&volumes, SIZE_MAX);
    volumes_encode(&h->volumes, &volumes);
    put_stored(out, STORED_VOLUMES, (struct stored){.text = buf_str(&volumes)});
    buf_done(&volumes);
}

static bool read_stored(struct str text, struct stored *out)
{
    struct protobuf p = protobuf_read(text);

    *out = (struct stored){0};
    while (protobuf_next(&p)) {
        if (p.number > TIME_MAX_MS)
            return false;
        if (p.field == 3)
            out->text = p.text;
        else if (p.field < 3)
            *(p.field == 1 ? &out->first : &out->second) = (int64_t)p.number;
    }
    return !p.failed;
}

/* Keys get new numbers: `numbers` has them by the stored ones. */
static bool decode_key(struct history *h, const struct stored *s, uint32_t *numbers)
{
    struct history_key *k;

    if (s->first > HISTORY_KEYS_MAX || numbers[s->first] || map_get(&h->keys.by_text, s->text))
        return false;
    k = add_key(h, s->text);
    if (!k)
        return false;
    k->key.used = s->second;
    numbers[s->first] = k->key.number;
    return true;
}

static bool is_step_length(int64_t length_ms)
{
    for (size_t i = 0; i < COUNT(tiers); i++) {
        if (tiers[i].length_ms == length_ms)
            return true;
    }
    return length_ms == HISTORY_STEP_MS;
}

static bool decode_step(struct history *h, const struct stored *s, const uint32_t *numbers)
{
    const struct history_step *last = h->step_count ? &h->steps[h->step_count - 1] : NULL;
    struct protobuf p = protobuf_read(s->text);
    struct history_step *step;

    if (s->second == 0 || !is_step_length(s->second) || s->first % s->second != 0 ||
        (last && last->start_ms + last->length_ms > s->first))
        return false;
    step = insert_step(h, h->step_count, s->first, s->second);
    while (protobuf_next(&p)) {
        struct call_counts c = {0};

        if (p.field > HISTORY_KEYS_MAX || !numbers[p.field])
            return false;
        call_counts_add_packed(&c, p.text);
        if (calls_served(&c) > 0)
            CONTAINER(count_keys_at(&h->keys, numbers[p.field]), struct history_key, key)
                ->served_ms = s->first;
        protobuf_bytes(&step->added, numbers[p.field], p.text);
    }
    step->list = step->added.n ? str_copy(buf_str(&step->added)) : STR_NONE;
    buf_done(&step->added);
    return !p.failed;
}

static bool decode_one(struct history *h, const struct protobuf *p, uint32_t *numbers)
{
    struct stored s;

    if (!read_stored(p->text, &s))
        return false;
    if (p->field == STORED_KEY)
        return decode_key(h, &s, numbers);
    if (p->field == STORED_STEP)
        return decode_step(h, &s, numbers);
    if (p->field == STORED_VOLUMES)
        return volumes_decode(&h->volumes, s.text);
    if (p->field == STORED_SINCE)
        h->since_ms = s.first;
    else if (p->field == STORED_GAP)
        history_add_gap(h, (struct history_gap){s.first, s.second, s.text});
    return true;
}

struct history *history_decode(struct str text, int64_t now_ms)
{
    uint32_t *numbers = mem_array(HISTORY_KEYS_MAX + 1, sizeof(*numbers));
    struct history *h = history_new(now_ms);
    struct protobuf p = protobuf_read(text);
    bool is_good = true;

    while (is_good && protobuf_next(&p))
        is_good = decode_one(h, &p, numbers);
    mem_free(numbers);
    if (is_good && !p.failed)
        return h;
    history_free(h);
    return NULL;
}
