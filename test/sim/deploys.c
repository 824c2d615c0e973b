/* Deploys of good and bad builds, and their verdicts. */
#include <string.h>

#include "test/sim/callers.h"
#include "test/sim/operations.h"
#include "test/sim/programs.h"

#define DEPLOY_TIMEOUT_MS 8000
#define OVERLOAD_MS       1500
#define LINGER_MS         30000
#define CLEAR_ERRORS      15 /* so many failed calls without a success must fail a deploy */

/* Good builds whose command does not return for long, or whose start overloads the machine. */
enum { DEPLOY_LINGERING = BUILD_SICK + 1, DEPLOY_HEAVY };

const char *const deploy_words[] = {"good", "bad", "sick", "lingering", "heavy", NULL};

static const struct step *deploy; /* until its command runs */

static enum build deployed_build(const struct step *s)
{
    return s->choice <= BUILD_SICK ? s->choice : BUILD_GOOD;
}

static int run_deployed_build(int argc, char **argv)
{
    const struct step *s = deploy;

    deploy = NULL;
    instance_of(s)->has_failed_deploy = false;
    programs_replace(s->host, s->service, instance_of(s)->port, deployed_build(s));
    if (s->choice == DEPLOY_HEAVY)
        host_overload(hosts[s->host], OVERLOAD_MS);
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

static void judge_deploy(const struct step *s, struct command_result r, bool was_settled)
{
    const unsigned errors = programs_errors(s->host, s->service, instance_of(s)->port);

    if (r.exit_code == 0 && s->choice == BUILD_SICK)
        report_finding("sick-build-passes", "%s", r.output);
    else if (r.exit_code == 0 && s->choice == BUILD_BAD && errors >= CLEAR_ERRORS)
        report_finding(model.had_errors[s->service] ? "bad-build-passes-after-errors"
                                                    : "bad-build-passes",
                       "%s", r.output);
    else if (r.exit_code != 0 && deployed_build(s) == BUILD_GOOD)
        report_finding(was_settled ? "good-build-fails" : "good-build-fails-without-server", "%s",
                       r.output);
}

/* The agent cannot see the errors of a TCP service, so a database gets only good builds. A deploy
 * does not run the checks of Consul's API. */
bool deploy_build(const struct step *s)
{
    struct instance *x = instance_of(s);
    const bool was_settled = judge_is_settled();
    struct command_result r;

    if (!x->is_registered || x->is_drained || !mesh_takes_commands(s->host) ||
        (s->service == DB && deployed_build(s) != BUILD_GOOD) || s->service == CART)
        return false;
    deploy = s;
    instance_follow_change(s);
    r = mesh_run(s->host,
                 text("weft deploy %s --deadline 3s --timeout %dms --watch 5s -- run-build %s",
                      instance_name(s), DEPLOY_TIMEOUT_MS, deploy_words[s->choice]));
    if (deploy) /* it did not get its turn */
        return true;
    judge_deploy(s, r, was_settled);
    x->has_failed_deploy = r.exit_code != 0;
    model.had_errors[s->service] |= s->choice != BUILD_GOOD && s->choice != DEPLOY_HEAVY;
    return true;
}
