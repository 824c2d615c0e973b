/* Detects anomalies ("findings") in the calls to each service at one moment. Each kind of finding
 * is a table row with a condition, a window and message templates. docs/explanations/counts.md
 * lists the kinds.
 *
 * A service, or an instance, is judged by the last minute, or by the last five if that minute had
 * few calls.
 *
 * Ownership: the texts of a finding are valid during the callback. Its harms and steps lie in the
 *            arena of the input.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/baseline.h"

#define FINDINGS_RECENT_MS 60000
#define FINDINGS_LONGER_MS 300000

/* The bad calls of a finding that belong to one key of the history. */
struct harm {
    const struct history_key *key;
    uint64_t count;
    const struct harm *next;
};

/* The calls that a finding is judged by, in one step of the history. */
struct step_calls {
    double all, bad;
    double repeated; /* of the bad ones, as the destination reports them */
    int64_t start_ms, end_ms;
    int64_t first_ms; /* no bad call is earlier */
};

struct traffic_finding {
    struct str kind;
    bool is_error;     /* calls fail */
    bool is_noticed;   /* by callers */
    bool is_critical;  /* this finding or a victim is certain, not inferred, and needs action now */
    bool is_over;      /* good calls have followed */
    bool goes_on;      /* it continues an incident */
    bool is_slight;    /* reported only if it explains another finding */
    bool counts_tries; /* it is about failed tries, which retries may hide */
    struct party service, caller; /* no name: none, or several */
    struct str instance, host, zone;
    struct str hosts;    /* of a zone, separated by spaces */
    struct str protocol; /* "http", "grpc", "tcp", or empty */
    int64_t since_ms, until_ms;
    int64_t began_by_ms; /* it has begun by this time at the latest; 0: unknown */
    int64_t called_ms;   /* the service has had calls since then; 0: unknown */
    /* when an agent began to end the calls with the current outcome; 0: no agent ends them */
    int64_t outcome_ms;
    uint64_t callee;   /* a hash of the called service that explains it, or recently did; or 0 */
    int64_t callee_ms; /* when that service last explained it */
    uint64_t weight;   /* how many calls it is about */
    uint32_t mean_ms;  /* the mean duration of the service's calls */
    uint32_t bad_ms;   /* the mean duration of the bad calls */
    const struct harm *harms;
    const struct step_calls *steps; /* of the longer window, up to its last bad call */
    size_t step_count;
    struct baseline usual;
    struct str summary; /* names the service and the cause, without figures */
    struct str text, remedy;
};

/* The change of a document that a finding is blamed on. */
struct blame {
    int64_t revision;  /* 0: none */
    uint64_t document; /* a hash of its name */
};

typedef void traffic_finding_fn(void *arg, const struct traffic_finding *f);

/* The state that a service's incidents carry from one evaluation to the next. */
struct standing {
    struct baseline usual; /* the baseline from before the first incident */
    /* an incident continues; if false, `usual` is used only if no newer baseline exists */
    bool goes_on;
    bool is_slow, is_rejecting;
};

struct findings_input {
    const struct history *history;
    struct call_window *recent, *longer; /* excused calls are taken out of their failures */
    /* Both are keyed by party_key() of a service. `expected` has an unsigned with the bits of enum
     * expected, and `standing` a struct standing. */
    const struct map *expected, *standing;
    struct arena *arena;
};

void findings_judge(const struct findings_input *in, traffic_finding_fn *fn, void *arg);
/* Does the finding report a sudden change in the number of calls? */
bool finding_is_about_volume(const struct traffic_finding *f);
/* Report a change of the calls that enter the mesh. */
void findings_report_volume(const struct volume_change *c, int64_t now_ms, struct arena *a,
                            traffic_finding_fn *fn, void *arg);
/* `clocks` is that member of an answer of the agents (session/requests.h), or NULL. */
void findings_judge_clocks(const struct node *clocks, size_t host_count, int64_t now_ms,
                           traffic_finding_fn *fn, void *arg);
