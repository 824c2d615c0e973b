/* Failovers of the database. */
#include "test/sim/callers.h"
#include "test/sim/operations.h"
#include "test/sim/programs.h"

#define FAILOVER_MS 2000 /* after the checks have noticed it */
#define SEEN_MS     1500 /* after which the check has seen a new process as a standby */
#define VACANCY_MS  300  /* at most, in a planned one */

/* The former primary is demoted at the same moment or before it, crashes, or stays a primary. */
enum { PROMOTION_SUDDEN, PROMOTION_PLANNED, PROMOTION_CRASH, PROMOTION_SPLIT };
enum { START_PRIMARY, START_STANDBY };

const char *const promotion_words[] = {"sudden", "planned", "crash", "split", NULL};
const char *const role_words[] = {"primary", "standby", NULL};

static struct step database_on(enum host_id h)
{
    return (struct step){.host = h, .service = DB};
}

static void set_role(enum host_id h, bool is_standby)
{
    report_typed("%s# %s-database", host_names[h], is_standby ? "demote" : "promote");
    model.instances[h][DB].is_standby = is_standby;
    judge_follow_health(DB);
}

void roles_disturb(const struct step *s)
{
    if (model.promoted == instance_of(s))
        model.promoted = NULL;
}

/* Calls rest during a planned failover, and the first one after it must succeed. */
bool promote_instance(const struct step *s)
{
    const struct step other = database_on(s->host == WEB1 ? WEB2 : WEB1);
    const struct instance *x = &model.instances[s->host][DB], *former = instance_of(&other);
    const bool is_planned = s->choice == PROMOTION_PLANNED && judge_expects_service(DB);
    bool is_seen;

    if (!x->is_registered || !x->is_standby || x->programs[x->port].build != BUILD_GOOD)
        return false;
    is_seen = instances_await_health(DB) && programs_age_ms(s->host, DB, x->port) > SEEN_MS;
    judge_excuse(DB, NEVER);
    model.promoted = NULL;
    if (is_planned) {
        report_typed("# no calls until the roles have changed");
        callers_rest(JUDGE_RECOVERY_MS);
    }
    if (s->choice == PROMOTION_CRASH && former->is_registered)
        instance_replace_program(&other, former->port, BUILD_NONE);
    if (s->choice != PROMOTION_SPLIT)
        set_role(other.host, true);
    if (s->choice == PROMOTION_PLANNED)
        thread_sleep((int64_t)system_random(VACANCY_MS));
    set_role(s->host, false);
    is_seen &= instances_await_health(DB);
    if (is_seen && faults_spare_roles() && !x->is_drained && !x->has_failed_deploy &&
        !model.is_ejected[s->host])
        model.promoted = x;
    judge_follow();
    callers_rest(0);
    judge_suspend(DB);
    judge_excuse(DB, is_planned ? 0 : FAILOVER_MS);
    return true;
}

bool start_database(const struct step *s)
{
    const struct step own = database_on(s->host);
    struct instance *x = instance_of(&own);
    const bool had_calls = !model.promoted || model.promoted == x;

    if (!x->is_registered)
        return false;
    if (had_calls)
        judge_excuse(DB, NEVER);
    report_typed("# it starts as a %s", role_words[s->choice]);
    x->is_standby = s->choice == START_STANDBY;
    instance_replace_program(&own, x->port, BUILD_GOOD);
    judge_follow_health(DB);
    instances_await_health(DB);
    if (had_calls)
        judge_excuse(DB, FAILOVER_MS);
    return true;
}
