#include "cmd/modules/deploy/agent/deploy_rules.h"

#include "cmd/cli/command.h"
#include "proxy/upstream/hold.h"

/* The time in its phase after which a rule holds. Negative values stand for the deploy's flags. */
enum {
    RESERVE_MS = 1500, /* without a server, until the reserve has shown other instances */
    LATE_MS = 5000,    /* for a restart that its command has not waited for */
    RELEASE_MS = 1000, /* between two holds, for the calls of the first to go on */
    TELLING_MS = 10000,
    ELECTION_MS = 30000, /* for a server that restarts, or for a new writer */
    TIMEOUT = -1,
    DEADLINES = -2, /* a request that began just before the deadline gets as much again */
    RECOVERY = -3,  /* for a program that is too busy to answer its check */
};

#define IN(phase)      BIT(DEPLOY_##phase)
#define FROM(from, to) (2 * IN(to) - IN(from))
#define IS(fact)       DEPLOY_##fact

/* clang-format off */
const struct deploy_phase_row deploy_phases[DEPLOY_PHASES] = {
    [DEPLOY_WAITING]    = {"waiting",    "waiting",   "waiting", false, false},
    [DEPLOY_TELLING]    = {"telling",    "telling",   "active",  false, true},
    [DEPLOY_FINISHING]  = {"finishing",  "finishing", "active",  true,  true},
    [DEPLOY_RUNNING]    = {"running",    "running",   "active",  true,  true},
    [DEPLOY_STARTING]   = {"starting",   "starting",  "active",  true,  true},
    [DEPLOY_WATCHING]   = {"watching",   "watching",  "active",  false, false},
    [DEPLOY_CONFIRMING] = {"confirming", "watching",  "active",  false, false},
    [DEPLOY_RECOVERING] = {"recovering", "failed",    "failed",  true,  true},
    [DEPLOY_FAILED]     = {"failed",     "failed",    "failed",  false, true},
    [DEPLOY_ENDED]      = {"ended",      "ended",     "ended",   false, false},
};

static const struct rule {
    unsigned phases, facts; /* it needs all of these facts */
    int after_ms;
    enum deploy_phase next;
    int exit_code;
} rules[] = {
    {FROM(WAITING, ENDED),       IS(REPLACED),                0,           DEPLOY_ENDED,      EXIT_CONFLICT},
    {FROM(RUNNING, ENDED),       IS(COMMAND_FAILED),          0,           DEPLOY_RECOVERING, EXIT_COMMAND_FAILED},
    {FROM(RUNNING, ENDED),       IS(COMMAND_ENDED),           0,           DEPLOY_STARTING,   EXIT_DONE},
    {FROM(TELLING, FINISHING),   IS(ABANDONED) | IS(REPAIRS), 0,           DEPLOY_RECOVERING, EXIT_CONFLICT},
    {FROM(WAITING, FINISHING),   IS(ABANDONED),               0,           DEPLOY_ENDED,      EXIT_CONFLICT},
    {IN(RUNNING),                IS(ABANDONED),               0,           DEPLOY_STARTING,   EXIT_DONE},
    {IN(WAITING),                IS(GRANTED),                 0,           DEPLOY_TELLING,    EXIT_DONE},
    {IN(WAITING),                IS(STOPPED),                 0,           DEPLOY_ENDED,      EXIT_CONFLICT},
    {IN(WAITING),                IS(BLOCKED),                 TIMEOUT,     DEPLOY_ENDED,      EXIT_TIMEOUT},
    {IN(WAITING),                IS(NO_SERVER) | IS(ALONE),   RESERVE_MS,  DEPLOY_TELLING,    EXIT_DONE},
    {IN(WAITING),                IS(NO_SERVER),               ELECTION_MS, DEPLOY_ENDED,      EXIT_UNREACHABLE},
    {IN(TELLING),                IS(TOLD),                    0,           DEPLOY_FINISHING,  EXIT_DONE},
    {IN(TELLING),                0,                           TELLING_MS,  DEPLOY_FINISHING,  EXIT_DONE},
    {IN(FINISHING),              IS(QUIET),                   0,           DEPLOY_RUNNING,    EXIT_DONE},
    {IN(FINISHING),              0,                           DEADLINES,   DEPLOY_RUNNING,    EXIT_DONE},
    {IN(STARTING),               IS(HEALTHY),                 0,           DEPLOY_WATCHING,   EXIT_DONE},
    {IN(STARTING),               0,                           TIMEOUT,     DEPLOY_FAILED,     EXIT_UNHEALTHY},
    {IN(WATCHING),               IS(DOWN),                    LATE_MS,     DEPLOY_FAILED,     EXIT_UNHEALTHY},
    {IN(WATCHING),               IS(FORMER_ENDED),            0,           DEPLOY_STARTING,   EXIT_DONE},
    {FROM(WATCHING, CONFIRMING), IS(DOWN),                    0,           DEPLOY_FAILED,     EXIT_UNHEALTHY},
    {IN(WATCHING),               IS(CALLS_BAD),               0,           DEPLOY_RECOVERING, EXIT_CALLS_FAIL},
    {IN(WATCHING),               IS(CALLS_GOOD),              0,           DEPLOY_CONFIRMING, EXIT_DONE},
    {IN(WATCHING),               IS(UNSEEN),                  0,           DEPLOY_FAILED,     EXIT_UNREACHABLE},
    {IN(CONFIRMING),             IS(HEALTHY) | IS(TOLD),      0,           DEPLOY_ENDED,      EXIT_DONE},
    {IN(CONFIRMING),             IS(HEALTHY),                 TELLING_MS,  DEPLOY_ENDED,      EXIT_DONE},
    {IN(CONFIRMING),             0,                           RECOVERY,    DEPLOY_FAILED,     EXIT_UNHEALTHY},
    {FROM(RECOVERING, FAILED),   IS(DISMISSED),               0,           DEPLOY_ENDED,      EXIT_DONE},
    {IN(RECOVERING),             IS(HEALTHY),                 0,           DEPLOY_FAILED,     EXIT_DONE},
    {IN(RECOVERING),             0,                           TIMEOUT,     DEPLOY_FAILED,     EXIT_DONE},
};
/* clang-format on */
const unsigned deploy_rule_count = COUNT(rules);

static int64_t delay_ms(const struct rule *r, const struct deploy_state *s)
{
    if (r->after_ms == DEADLINES)
        return s->deadline_ms + MAX(s->deadline_ms, HOLD_FIRM_MS) + 2 * HOLD_CLOSING_MS;
    if (r->after_ms == RECOVERY)
        return MAX(s->timeout_ms, TELLING_MS);
    if (r->after_ms == ELECTION_MS)
        return MAX(MIN(s->timeout_ms, ELECTION_MS), RESERVE_MS);
    return r->after_ms == TIMEOUT ? s->timeout_ms : r->after_ms;
}

bool deploy_holds(const struct deploy_state *s, int64_t now_ms)
{
    return s->phase == DEPLOY_FINISHING || now_ms < s->hold_end_ms;
}

unsigned deploy_rules_apply(struct deploy_state *s, unsigned facts, int64_t now_ms)
{
    if ((facts & DEPLOY_STANDBY) && !(facts & DEPLOY_RELIEVED)) /* nobody has taken its role */
        facts &= ~(unsigned)DEPLOY_HEALTHY;
    if (s->exit_code != EXIT_DONE)
        facts &= ~(unsigned)(DEPLOY_COMMAND_ENDED | DEPLOY_COMMAND_FAILED);
    for (const struct rule *r = rules; r < rules + COUNT(rules); r++) {
        if (!(r->phases & BIT(s->phase)) || (r->facts & ~facts) ||
            now_ms - s->since_ms < delay_ms(r, s))
            continue;
        if (!deploy_phases[r->next].holds || r->next == DEPLOY_FINISHING)
            s->hold_end_ms = 0;
        else if (now_ms >= s->hold_end_ms + RELEASE_MS)
            s->hold_end_ms = now_ms + s->timeout_ms;
        s->phase = r->next;
        s->since_ms = now_ms;
        if (s->exit_code == EXIT_DONE)
            s->exit_code = r->exit_code;
        assert(deploy_phases[s->phase].holds || !deploy_holds(s, now_ms));
        return (unsigned)(r - rules) + 1;
    }
    return 0;
}
