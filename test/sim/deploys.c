/* Deploys of good and bad builds, and their verdicts. */
#include <signal.h>
#include <string.h>

#include "test/sim/callers.h"
#include "test/sim/operations.h"
#include "test/sim/programs.h"

#define DEPLOY_TIMEOUT_MS 8000
#define OVERLOAD_MS       1500
#define LINGER_MS         30000
#define STALL_MS          2000  /* at most */
#define FINISH_MS         8000  /* in which the agent finishes the deploy of a killed command */
#define CRASH_MS          3000  /* after the command, within the watch */
#define STAGE_MS          20000 /* of each state that precedes a relapse */
#define CLEAR_ERRORS      15    /* so many failed calls must fail a deploy */

enum {
    DEPLOY_LINGERING = BUILD_SICK + 1, /* a good build whose command does not return for long */
    DEPLOY_HEAVY,                      /* one whose start overloads the machine */
    DEPLOY_CRASHING,                   /* one that is restarted within a millisecond */
    DEPLOY_KILLED, /* one for which memory runs out: the host stalls, and weft deploy is killed */
    DEPLOY_FAULTY, /* it fails two calls in five; only a relapse deploys it */
};
enum { AFTER_OUTAGE, AFTER_ROLLBACK };

const char *const deploy_words[] = {"good",  "bad",      "sick",   "lingering",
                                    "heavy", "crashing", "killed", NULL};
const char *const relapse_words[] = {"after-outage", "after-rollback", NULL};

static struct step *deploy; /* until its command runs */
static bool has_crashed;

static enum build deployed_build(const struct step *s)
{
    if (s->choice == DEPLOY_FAULTY)
        return BUILD_BAD;
    return s->choice <= BUILD_SICK ? s->choice : BUILD_GOOD;
}

static void crash_soon(void *step)
{
    const struct step *s = step;

    thread_sleep(CRASH_MS);
    judge_excuse(s->service, CRASH_MS);
    programs_replace(s->host, s->service, instance_of(s)->port, BUILD_GOOD);
    has_crashed = true;
}

static int run_deployed_build(int argc, char **argv)
{
    struct step *s = deploy;

    deploy = NULL;
    has_crashed = false;
    instance_of(s)->has_failed_deploy = false;
    programs_replace(s->host, s->service, instance_of(s)->port, deployed_build(s));
    if (s->choice == DEPLOY_FAULTY)
        programs_spare_calls(s->host, s->service, instance_of(s)->port);
    if (s->choice == DEPLOY_CRASHING)
        process_run(hosts[s->host], crash_soon, s);
    if (s->choice == DEPLOY_HEAVY)
        host_overload(hosts[s->host], OVERLOAD_MS);
    if (s->choice == DEPLOY_KILLED) {
        mesh_signal_daemon(s->host, SIGSTOP);
        mesh_kill_command();
        thread_sleep((int64_t)system_random(STALL_MS));
        mesh_signal_daemon(s->host, SIGCONT);
        return 0;
    }
    if (s->choice == DEPLOY_LINGERING) {
        judge_excuse(s->service, DEPLOY_TIMEOUT_MS);
        judge_blame(s->service, "hold-outlasts-timeout");
        thread_sleep(LINGER_MS);
    }
    callers_hurry(15000);
    return 0;
}

program_fn *deploys_find_program(const char *name)
{
    return strcmp(name, "run-build") == 0 ? run_deployed_build : NULL;
}

/* A bad build serves no call, so it may pass only if the watch has seen none. */
static void judge_deploy(const struct step *s, struct command_result r)
{
    const unsigned errors = programs_errors(s->host, s->service, instance_of(s)->port);
    const bool is_good = deployed_build(s) == BUILD_GOOD && s->choice != DEPLOY_CRASHING;

    if (r.exit_code != 0 && is_good)
        report_finding("good-build-fails", "%s", r.output);
    else if (r.exit_code != 0 || is_good)
        return;
    else if (s->choice == BUILD_SICK || s->choice == DEPLOY_CRASHING)
        report_finding("sick-build-passes", "%s", r.output);
    else if (errors >= CLEAR_ERRORS || (s->choice == BUILD_BAD && !strstr(r.output, ": 0 calls")))
        report_finding("bad-build-passes", "%s", r.output);
}

/* Returns false if it has not got its turn. */
static bool run_deploy(struct step s, unsigned choice)
{
    struct command_result r;

    s.choice = choice;
    deploy = &s;
    instance_follow_change(&s);
    r = mesh_run(s.host,
                 text("weft deploy %s --deadline 3s --timeout %dms --watch 5s -- run-build %s",
                      instance_name(&s), DEPLOY_TIMEOUT_MS,
                      choice == DEPLOY_FAULTY ? "faulty" : deploy_words[choice]));
    if (deploy) {
        deploy = NULL;
        return false;
    }
    while (choice == DEPLOY_CRASHING && !has_crashed)
        thread_sleep(100);
    if (choice == DEPLOY_KILLED) {
        thread_sleep(STALL_MS + FINISH_MS);
        return true;
    }
    judge_deploy(&s, r);
    instance_of(&s)->has_failed_deploy = r.exit_code != 0;
    return true;
}

/* The agent cannot see the errors of a TCP service, so a database gets only good builds. */
static bool can_deploy(const struct step *s, bool is_good)
{
    const struct instance *x = instance_of(s);

    return x->is_registered && !x->is_drained && mesh_takes_commands(s->host) &&
           (s->service != DB || is_good);
}

/* During a fault, the watch may begin only after the crash. */
bool deploy_build(const struct step *s)
{
    const bool crashes = s->choice == DEPLOY_CRASHING;

    if (!can_deploy(s, deployed_build(s) == BUILD_GOOD && !crashes) ||
        (crashes && !judge_is_settled()))
        return false;
    run_deploy(*s, s->choice);
    return true;
}

/* ---- bad pasts ---- */

static void pass_stage(void)
{
    report_typed("sleep %d", STAGE_MS / 1000);
    judge_end_operation();
    callers_hurry(STAGE_MS);
    thread_sleep(STAGE_MS);
}

static bool run_everywhere(const struct step *s, enum build build)
{
    bool has_any = false;

    for (enum host_id h = WEB1; h < WEB_HOSTS; h++)
        has_any |= run_build(&(struct step){.host = h, .service = s->service, .choice = build});
    return has_any;
}

/* All instances pass their checks and fail their calls, as if their database were down. */
bool fail_all_instances(const struct step *s)
{
    if (s->service == DB || !run_everywhere(s, BUILD_BAD))
        return false;
    pass_stage();
    return run_everywhere(s, BUILD_GOOD);
}

/* A service that has worked gets a faulty build just after a bad time, and is rolled back.
 * The calls during a failed deploy are no baseline, so they do not show that it has worked. */
bool deploy_relapse(const struct step *s)
{
    if (!can_deploy(s, false) || !judge_is_settled() || callers_are_rare() ||
        instance_of(s)->has_failed_deploy)
        return false;
    run_everywhere(s, BUILD_GOOD);
    pass_stage();
    if (s->choice == AFTER_OUTAGE) {
        fail_all_instances(s);
    } else if (run_deploy(*s, DEPLOY_FAULTY)) {
        pass_stage();
        run_deploy(*s, BUILD_GOOD);
    }
    judge_end_operation();
    if (!run_deploy(*s, DEPLOY_FAULTY))
        return true;
    judge_end_operation();
    if (!run_deploy(*s, BUILD_GOOD) && instance_of(s)->has_failed_deploy)
        report_finding("rollback-is-refused", "on %s", host_names[s->host]);
    return true;
}
