#include "cmd/modules/traffic/server/history/volumes.h"

#include "mesh/base/mem.h"
#include "mesh/format/protobuf.h"

#define STEP_MS     10000
#define STEPS       256 /* kept */
#define SPAN_STEPS  180 /* the half hour before a change */
#define SLOT_STEPS  60  /* ten minutes */
#define HOUR_SLOTS  6ll
#define DAY_SLOTS   (24 * HOUR_SLOTS)
#define SLOTS       (8 * DAY_SLOTS)
#define DELAY_MS    3000 /* until the calls of a step are all reported */
#define LEAST_STEPS 3    /* that a change must last */
#define RAMP_STEPS  12   /* within which a surge builds up */
#define BLOCK_CALLS 50   /* enough to tell a change from chance */
#define BLOCK_STEPS 30   /* at most */
#define SURGE_TIMES 8
#define SURGE_LEAST 50.0 /* calls in a step */
#define SHIFT_SLOTS 7    /* a daily change may occur this many slots earlier or later */
#define STEP_MAX    ((uint64_t)1 << 36)

struct volume {
    struct party party;
    int64_t first_step, last_step;      /* that had calls */
    uint32_t steps[2][STEPS];           /* by is_repeat */
    uint32_t sums[SLOTS], peaks[SLOTS]; /* the calls of a slot, and of its busiest step */
    enum volume_state state;
    /* of a change; at limit_step the new level is accepted as normal */
    int64_t since_step, limit_step;
    double usual; /* calls per step before the change */
};

void volumes_init(struct volumes *all)
{
    map_init(&all->by_party);
}

static void volume_free(struct volume *v)
{
    str_free(v->party.ns);
    str_free(v->party.name);
    mem_free(v);
}

void volumes_done(struct volumes *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_party, &i));)
        volume_free(e->value);
    map_done(&all->by_party);
}

/* ---- counting ---- */

static struct str key_of(const struct party *p, struct buf *text)
{
    buf_init(text, SIZE_MAX);
    buf_printf(text, "%d %.*s/%.*s", p->kind, STR_ARG(p->ns), STR_ARG(p->name));
    return buf_str(text);
}

static struct volume *find(const struct volumes *all, const struct party *p)
{
    struct buf text;
    struct volume *v = map_get(&all->by_party, key_of(p, &text));

    buf_done(&text);
    return v;
}

/* Add a party. Returns NULL if there are `most` already. */
static struct volume *add(struct volumes *all, const struct party *p, int64_t step, size_t most)
{
    struct volume *v;
    struct buf text;

    if (all->by_party.count >= most)
        return NULL;
    v = MEM_NEW(struct volume);
    v->party = (struct party){p->kind, str_copy(p->ns), str_copy(p->name)};
    v->first_step = v->last_step = step;
    map_put(&all->by_party, key_of(p, &text), v);
    buf_done(&text);
    return v;
}

/* Clear the places of the steps and slots up to this one. */
static void advance(struct volume *v, int64_t step)
{
    int64_t slot = step / SLOT_STEPS;

    for (int64_t i = MAX(v->last_step, step - STEPS) + 1; i <= step; i++)
        v->steps[0][i % STEPS] = v->steps[1][i % STEPS] = 0;
    for (int64_t i = MAX(v->last_step / SLOT_STEPS, slot - SLOTS) + 1; i <= slot; i++)
        v->sums[i % SLOTS] = v->peaks[i % SLOTS] = 0;
    v->last_step = MAX(v->last_step, step);
}

static bool has_step(const struct volume *v, int64_t step)
{
    return step >= 0 && step <= v->last_step && step > v->last_step - STEPS;
}

static bool has_slot(const struct volume *v, int64_t slot)
{
    return slot >= 0 && slot <= v->last_step / SLOT_STEPS &&
           slot > v->last_step / SLOT_STEPS - SLOTS;
}

static void add_to(uint32_t *count, uint64_t more)
{
    *count = (uint32_t)MIN(*count + MIN(more, UINT32_MAX), UINT32_MAX);
}

static void add_to_step(struct volume *v, bool is_repeat, uint64_t calls, int64_t step)
{
    int64_t slot = step / SLOT_STEPS;

    if (calls == 0)
        return;
    advance(v, step);
    v->first_step = MIN(v->first_step, step);
    if (has_step(v, step))
        add_to(&v->steps[is_repeat][step % STEPS], calls);
    if (is_repeat || !has_slot(v, slot))
        return;
    add_to(&v->sums[slot % SLOTS], calls);
    if (has_step(v, step))
        v->peaks[slot % SLOTS] = MAX(v->peaks[slot % SLOTS], v->steps[0][step % STEPS]);
}

/* The calls are spread over their steps. Otherwise a step would hold anything from one to three
 * reports. */
void volumes_add(struct volumes *all, const struct party *p, bool is_repeat, uint64_t calls,
                 int64_t first_ms, int64_t last_ms)
{
    struct volume *v = find(all, p);

    if (calls == 0 || last_ms <= 0)
        return;
    first_ms = MAX(MAX(first_ms, last_ms - (int64_t)STEPS * STEP_MS), 0);
    if (!v) /* services leave some room to gateways */
        v = add(all, p, last_ms / STEP_MS,
                p->kind == PARTY_GATEWAY ? VOLUMES_MAX : VOLUMES_MAX / 10 * 9);
    for (int64_t step = first_ms / STEP_MS; v && calls > 0; step++) {
        int64_t end_ms = (step + 1) * STEP_MS;
        uint64_t some = calls;

        if (end_ms < last_ms)
            some = MIN(calls, UINT32_MAX) * (uint64_t)(end_ms - first_ms) /
                   (uint64_t)(last_ms - first_ms);
        add_to_step(v, is_repeat, some, step);
        calls -= some;
        first_ms = end_ms;
    }
}

/* Return the calls of the `count` steps before `end`. Either end of a call may lack its report. */
static double sum(const struct volume *v, int64_t end, int64_t count)
{
    double ends[2] = {0, 0};

    for (int64_t i = end - MIN(count, STEPS); i < end; i++) {
        if (!has_step(v, i))
            continue;
        ends[0] += v->steps[0][i % STEPS];
        ends[1] += v->steps[1][i % STEPS];
    }
    return MAX(ends[0], ends[1]);
}

static double mean(const struct volume *v, int64_t end, int64_t count)
{
    return sum(v, end, count) / (double)count;
}

static double slot_sum(const struct volume *v, int64_t from, int64_t to)
{
    double calls = 0;

    for (int64_t i = from; i < to; i++)
        calls += has_slot(v, i) ? v->sums[i % SLOTS] : 0;
    return calls;
}

static double slot_mean(const struct volume *v, int64_t from, int64_t to)
{
    return slot_sum(v, from, to) / (double)((to - from) * SLOT_STEPS);
}

uint64_t volumes_count(const struct volumes *all, const struct party *p, int64_t from_ms,
                       int64_t to_ms)
{
    const struct volume *v = find(all, p);
    int64_t end = (to_ms + STEP_MS - 1) / STEP_MS;

    return v ? (uint64_t)sum(v, end, end - from_ms / STEP_MS) : 0;
}

int64_t volumes_first_ms(const struct volumes *all, const struct party *p)
{
    const struct volume *v = find(all, p);

    return v ? v->first_step * STEP_MS : 0;
}

/* ---- steady traffic ---- */

/* The steps before a change. */
struct span {
    int64_t count; /* 0: the traffic was not steady */
    double mean;
};

/* Return the steps before `end` in which no block has less than a third of the later calls. */
static struct span find_steady(const struct volume *v, int64_t end, int64_t block)
{
    struct span s = {block, mean(v, end, block)};

    while (s.count + block <= SPAN_STEPS && 3 * mean(v, end - s.count, block) >= s.mean) {
        s.count += block;
        s.mean = mean(v, end, s.count);
    }
    return s;
}

static bool is_full(struct span s)
{
    return s.count > SPAN_STEPS - BLOCK_STEPS;
}

static void begin(struct volume *v, enum volume_state state, int64_t since, struct span s)
{
    v->state = state;
    v->since_step = since;
    v->usual = s.mean;
    v->limit_step = since + DAY_SLOTS * SLOT_STEPS;
}

/* ---- silence ---- */

/* True if there was an hour with hardly any calls around this slot, following hours with traffic
 * like the present. */
static bool had_break(const struct volume *v, int64_t slot, double usual)
{
    bool was_busy = false, was_quiet = false;

    for (int64_t i = slot - 6 * HOUR_SLOTS; i <= slot + SHIFT_SLOTS; i++) {
        was_quiet = was_quiet || (was_busy && i >= slot - SHIFT_SLOTS &&
                                  5 * slot_mean(v, i, i + HOUR_SLOTS) <= usual);
        was_busy = was_busy || 3 * slot_mean(v, i, i + 1) >= usual;
    }
    return was_quiet;
}

/* True if traffic is so far below the week's peak that the last user may simply have left. A loss
 * of traffic at that level is reported only if calls have come around the clock for a day or
 * more. */
static bool is_off_hours(const struct volume *v, int64_t slot, double usual)
{
    int64_t first = MAX(v->first_step / SLOT_STEPS + 1, slot - 7 * DAY_SLOTS);
    double most = 0, least = usual;

    for (int64_t i = first; i < slot; i++) {
        most = MAX(most, slot_mean(v, i, i + 1));
        least = MIN(least, slot_mean(v, i, i + 1));
    }
    return 10 * usual < most && (slot - first < DAY_SLOTS || 10 * least < usual);
}

static bool is_usual_break(const struct volume *v, int64_t step, double usual)
{
    int64_t slot = step / SLOT_STEPS;

    for (int64_t day = 1; day <= 7; day++) {
        if (had_break(v, slot - day * DAY_SLOTS, usual))
            return true;
    }
    return is_off_hours(v, slot, usual);
}

/* Look for a loss of traffic in the steps before `end`. The step in which the calls stopped lies
 * between the quiet steps and the steady ones. */
static bool find_silence(struct volume *v, int64_t end, int64_t block)
{
    int64_t quiet = MAX(block, LEAST_STEPS);

    for (int64_t since = end - quiet - 1; since >= end - 2 * quiet - RAMP_STEPS; since--) {
        struct span s;

        if (sum(v, since, block) < BLOCK_CALLS ||
            20 * mean(v, end, end - since - 1) > mean(v, since, block))
            continue;
        s = find_steady(v, since, block);
        if (3 * mean(v, since, block) < 2 * s.mean || !is_full(s))
            continue;
        if (is_usual_break(v, since, s.mean))
            return false;
        begin(v, VOLUME_SILENT, since, s);
        return true;
    }
    return false;
}

static void look_for_silence(struct volume *v, int64_t end)
{
    static const int64_t blocks[] = {1, 2, 3, 6, 12, BLOCK_STEPS};
    double busiest = 0;

    for (int64_t i = end - SPAN_STEPS; i < end; i++)
        busiest = MAX(busiest, sum(v, i + 1, 1));
    if (20 * mean(v, end, LEAST_STEPS) >= busiest)
        return;
    for (size_t i = 0; i < COUNT(blocks); i++) {
        if (find_silence(v, end, blocks[i]))
            return;
    }
}

/* ---- surges ---- */

/* Return the calls of the busiest step in the week before `end`. */
static double peak_before(const struct volume *v, int64_t end)
{
    int64_t slot = end / SLOT_STEPS;
    double peak = 0;

    for (int64_t i = slot - SLOTS; i < slot; i++)
        peak = MAX(peak, has_slot(v, i) ? v->peaks[i % SLOTS] : 0);
    for (int64_t i = slot * SLOT_STEPS; i < end; i++)
        peak = MAX(peak, sum(v, i + 1, 1));
    return peak;
}

static void look_for_surge(struct volume *v, int64_t end)
{
    double least = sum(v, end, 1);

    for (int64_t i = 1; i < LEAST_STEPS; i++)
        least = MIN(least, sum(v, end - i, 1));
    for (int64_t ramp = 1; least >= SURGE_LEAST && ramp <= RAMP_STEPS; ramp++) {
        int64_t since = end - LEAST_STEPS - ramp;
        struct span s = {.count = MIN(since - v->first_step - 1, SPAN_STEPS)};

        if (!is_full(s))
            return;
        s.mean = mean(v, since, s.count);
        if (least < SURGE_TIMES * s.mean || sum(v, since, s.count) < BLOCK_CALLS / 5.0 ||
            3 * mean(v, since, (s.count + 1) / 2) < s.mean || least <= 2 * peak_before(v, since))
            continue;
        begin(v, VOLUME_SURGING, since, s);
        return;
    }
}

/* ---- reviewing ---- */

/* Return the current calls per step, averaged over enough steps of the change. */
static double latest(const struct volume *v, int64_t end)
{
    double steps = MIN(BLOCK_CALLS / MAX(v->usual, 1), BLOCK_STEPS);

    if (v->state == VOLUME_SURGING)
        return mean(v, end, LEAST_STEPS);
    return mean(v, end, MAX(MIN(MAX((int64_t)steps, LEAST_STEPS), end - v->since_step - 1), 1));
}

static bool lasts(const struct volume *v, int64_t end)
{
    if (end >= v->limit_step || end <= v->since_step)
        return false;
    if (v->state == VOLUME_SILENT)
        return 10 * latest(v, end) <= v->usual;
    return 2 * latest(v, end) >= SURGE_TIMES * v->usual;
}

/* True if the change from `before` to `after` in other calls offsets at least half of `own`. */
static bool makes_up_for(double own, double before, double after)
{
    return (before - after) / own >= 0.5 && 5 * MIN(before, after) <= 4 * MAX(before, after);
}

static double mean_inside(const struct volume *v, int64_t end, int64_t count,
                          const struct volume_reviewer *r)
{
    return r->rate_inside(r->arg, &v->party, (end - count) * STEP_MS, end * STEP_MS) * STEP_MS /
           1000;
}

/* True if another gateway or service gained the calls that this one lost, or the reverse: the
 * traffic was then moved on purpose. Also true if the calls now come from inside the mesh, because
 * their caller has joined it. */
static bool has_moved(const struct volumes *all, const struct volume *v, int64_t end,
                      const struct volume_reviewer *r)
{
    int64_t count = end - v->since_step - 1, latest_count = MIN(count, LEAST_STEPS),
            before = v->since_step - count / 2 - 1; /* the beginning is vague */
    double own = latest(v, end) - v->usual, earlier, later, missing;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_party, &i));) {
        const struct volume *other = e->value;

        if (other != v && other->party.kind == v->party.kind &&
            makes_up_for(own, mean(other, before, count), mean(other, end, latest_count)))
            return true;
    }
    if (!r->rate_inside || v->state != VOLUME_SILENT)
        return false;
    earlier = mean_inside(v, before, count, r);
    later = mean_inside(v, end, count, r);
    missing = -own / 2 - (later - earlier);
    /* Members may make far more calls than the one that has joined, and their number varies by
     * chance. While the shortfall is within three standard deviations, wait for more steps. */
    return missing <= 0 ||
           (count < BLOCK_STEPS && missing * missing < 9 * (earlier + later) / (double)count);
}

static void look_for_change(const struct volumes *all, struct volume *v, int64_t end,
                            const struct volume_reviewer *r)
{
    look_for_silence(v, end);
    if (v->state == VOLUME_USUAL)
        look_for_surge(v, end);
    if (v->state != VOLUME_USUAL && has_moved(all, v, end, r))
        v->state = VOLUME_USUAL;
}

static void review(const struct volumes *all, struct volume *v, int64_t end,
                   const struct volume_reviewer *r)
{
    enum volume_knowledge knowledge = r->knows(r->arg, &v->party);
    const double seconds = STEP_MS / 1000.0;

    if (knowledge == VOLUME_UNWANTED || (v->state != VOLUME_USUAL && !lasts(v, end)))
        v->state = VOLUME_USUAL;
    if (v->state == VOLUME_USUAL && knowledge == VOLUME_COUNTED)
        look_for_change(all, v, end, r);
    if (v->state != VOLUME_USUAL)
        r->on_change(r->arg, &(struct volume_change){v->state, v->party, v->since_step * STEP_MS,
                                                     v->usual / seconds, latest(v, end) / seconds});
}

void volumes_review(struct volumes *all, int64_t now_ms, const struct volume_reviewer *r)
{
    int64_t end = (now_ms - DELAY_MS) / STEP_MS;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_party, &i));) {
        struct volume *v = e->value;

        /* If the clock was set back, the counts lie in the future. */
        if (v->last_step < end - SLOTS * SLOT_STEPS || v->last_step > end + SLOT_STEPS)
            volume_free(map_del(&all->by_party, e->key));
        else
            review(all, v, end, r);
    }
}

/* ---- the stored form: a protobuf message with one for each party ---- */

enum {
    STORED_KIND = 1,
    STORED_NAMESPACE,
    STORED_NAME,
    STORED_FIRST,
    STORED_LAST,
    STORED_STATE,
    STORED_SINCE,
    STORED_LIMIT,
    STORED_USUAL, /* in thousandths */
    STORED_STEPS, /* this and the rest: a message whose field N is the element N - 1 */
    STORED_REPEATS,
    STORED_SUMS,
    STORED_PEAKS,
    STORED_END
};

static void put_array(struct buf *out, uint32_t field, const uint32_t *counts, uint32_t count)
{
    size_t at = protobuf_begin(out, field);

    for (uint32_t i = 0; i < count; i++)
        protobuf_uint(out, i + 1, counts[i]);
    protobuf_end(out, at);
}

void volumes_encode(const struct volumes *all, struct buf *out)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_party, &i));) {
        const struct volume *v = e->value;
        size_t at = protobuf_begin(out, 1);

        protobuf_uint(out, STORED_KIND, v->party.kind);
        protobuf_bytes(out, STORED_NAMESPACE, v->party.ns);
        protobuf_bytes(out, STORED_NAME, v->party.name);
        protobuf_uint(out, STORED_FIRST, (uint64_t)v->first_step);
        protobuf_uint(out, STORED_LAST, (uint64_t)v->last_step);
        protobuf_uint(out, STORED_STATE, v->state);
        protobuf_uint(out, STORED_SINCE, (uint64_t)MAX(v->since_step, 0));
        protobuf_uint(out, STORED_LIMIT, (uint64_t)MAX(v->limit_step, 0));
        protobuf_uint(out, STORED_USUAL, (uint64_t)MIN(v->usual * 1000, (double)STEP_MAX));
        put_array(out, STORED_STEPS, v->steps[0], STEPS);
        put_array(out, STORED_REPEATS, v->steps[1], STEPS);
        put_array(out, STORED_SUMS, v->sums, SLOTS);
        put_array(out, STORED_PEAKS, v->peaks, SLOTS);
        protobuf_end(out, at);
    }
}

static bool read_array(struct str text, uint32_t *counts, uint32_t count)
{
    struct protobuf p = protobuf_read(text);

    while (protobuf_next(&p)) {
        if (p.field == 0 || p.field > count || p.number > UINT32_MAX)
            return false;
        counts[p.field - 1] = (uint32_t)p.number;
    }
    return !p.failed;
}

static bool decode_one(struct volumes *all, struct str text)
{
    struct protobuf p = protobuf_read(text);
    uint64_t numbers[STORED_END] = {0};
    struct str texts[STORED_END] = {0};
    struct party party;
    struct volume *v;

    while (protobuf_next(&p)) {
        if (p.field >= STORED_END)
            continue;
        numbers[p.field] = MIN(p.number, STEP_MAX);
        texts[p.field] = p.text;
    }
    if (p.failed || numbers[STORED_KIND] > PARTY_UNKNOWN || numbers[STORED_STATE] > VOLUME_SURGING)
        return false;
    party = (struct party){(enum party_kind)numbers[STORED_KIND], texts[STORED_NAMESPACE],
                           texts[STORED_NAME]};
    v = find(all, &party) ? NULL : add(all, &party, (int64_t)numbers[STORED_LAST], VOLUMES_MAX);
    if (!v)
        return false;
    v->first_step = (int64_t)numbers[STORED_FIRST];
    v->state = (enum volume_state)numbers[STORED_STATE];
    v->since_step = (int64_t)numbers[STORED_SINCE];
    v->limit_step = (int64_t)numbers[STORED_LIMIT];
    v->usual = (double)numbers[STORED_USUAL] / 1000;
    return read_array(texts[STORED_STEPS], v->steps[0], STEPS) &&
           read_array(texts[STORED_REPEATS], v->steps[1], STEPS) &&
           read_array(texts[STORED_SUMS], v->sums, SLOTS) &&
           read_array(texts[STORED_PEAKS], v->peaks, SLOTS);
}

bool volumes_decode(struct volumes *all, struct str text)
{
    struct protobuf p = protobuf_read(text);

    while (protobuf_next(&p)) {
        if (!decode_one(all, p.text))
            return false;
    }
    return !p.failed;
}
