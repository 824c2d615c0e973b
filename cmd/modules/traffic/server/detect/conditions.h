/* The conditions of the rows in findings.c. Each looks at one part of the calls to a service in one
 * window, and fills in a match if it holds.
 *
 * Ownership: everything is allocated in the arena of the judgement.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/evidence.h"
#include "cmd/modules/traffic/server/detect/hang_detection.h"

#define BUSY_SERVICE 20u /* with this many attempts, the last minute is enough to evaluate */
#define BUSY_PART    10u
#define VERY_FEW     3u             /* this many calls are enough if all of them fail */
#define MISSED_CALLS 8u             /* this many missing calls cannot be chance */
#define SLOW_MS      WINDOW_SLOW_MS /* the least difference between instances */
#define VERY_SLOW_MS 500u

struct judge {
    const struct findings_input *input;
    const struct history *history;
    int64_t at_ms;
    struct arena *arena;
    struct call_window baseline; /* the half hour before the last minute, once a path needs it */
    bool has_baseline;
    /* the service that is being judged */
    const struct call_window *window;
    struct service_calls calls;
    const struct window_part *whole;
    const struct window_part *parts; /* the list that contains the part being tested */
    struct past past;
    struct hang_detection hang_detection;
    struct standing standing;
    struct map explained; /* the instances whose failures a path explains */
};

/* The numbers that a message template can use, besides the bad calls and all calls. */
enum figure {
    FIGURE_OTHER_BAD, /* these two at other instances, or from other hosts */
    FIGURE_OTHER_TRIES,
    FIGURE_SOME, /* of the bad calls */
    FIGURE_TIME,
    FIGURE_USUAL_TIME,
    FIGURE_BYTES,
    FIGURE_USUAL_BYTES,
    FIGURES
};

struct match {
    struct evidence evidence;
    const struct window_part *part;
    struct str instance; /* if it is not that of the part */
    uint64_t figures[FIGURES];
    bool is_hidden;   /* callers do not notice it */
    bool is_harmless; /* no caller is known to have lost anything */
};

typedef bool condition_fn(struct judge *j, const struct window_part *p, struct match *out);

/* of a service as a whole */
condition_fn calls_fail, calls_hang, connections_wait, calls_are_rejected, calls_are_retried,
    calls_are_slow, connections_are_small, connections_end;
/* of a caller of PARTY_NO_SERVICE */
condition_fn calls_lack_routes;
/* of a pair of a calling host and an instance; path_fails() must run before instance_fails() */
condition_fn path_fails, path_is_late;
/* of an instance */
condition_fn instance_is_slow, instance_rejects, instance_fails;

bool has_failing_instance(const struct judge *j);

static inline uint64_t count_tries(const struct call_counts *c)
{
    return c->n[COUNTER_CALLS] + c->n[COUNTER_RETRIED];
}

static inline uint64_t count_failed(const struct call_counts *c)
{
    return c->n[COUNTER_FAILED];
}

static inline bool is_share(uint64_t some, uint64_t all, unsigned percent)
{
    return some * 100 >= all * percent;
}

static inline bool are_many(uint64_t some, uint64_t all, unsigned percent)
{
    return (some >= CALLS_FEW && is_share(some, all, percent)) || (some >= VERY_FEW && some == all);
}

static inline struct window_part *judge_split(const struct judge *j, enum dimension by)
{
    return window_split(j->window, j->calls.entries, by, j->arena);
}

/* Begin a match with the evidence of a part. Returns true. */
static inline bool judge_match(const struct judge *j, const struct window_part *p, struct measure m,
                               struct match *out)
{
    *out = (struct match){.evidence = evidence_examine(&j->calls, p, m), .part = p};
    return true;
}

#define MEASURE(fn) ((struct measure){.count = (fn)})
#define SLOWER(ms)  ((struct measure){.slower_ms = (ms)})
