/* Faults of daemons and links, the passing of time, and the checks of a quiet mesh. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "test/sim/callers.h"
#include "test/sim/operations.h"

#define RETURN_MS 12000 /* in which agents connect again */
#define DAY_MS    86400000

enum { BREAK_STOP, BREAK_KILL, BREAK_PAUSE, BREAK_CUT };

const char *const fault_words[] = {"stop", "kill", "pause", "cut", NULL};
const char *const wait_words[] = {"1", "3", "10", "50", NULL};

static bool had_load_test;

static void set_link(enum host_id h, bool is_up)
{
    report_typed("%s# ip link set eth0 %s", host_names[h], is_up ? "up" : "down");
    host_cut_off(hosts[h], !is_up);
}

bool break_host(const struct step *s)
{
    static const struct {
        enum fault fault;
        int signal;
    } ways[] = {
        [BREAK_STOP] = {FAULT_DOWN, SIGTERM},
        [BREAK_KILL] = {FAULT_DOWN, SIGKILL},
        [BREAK_PAUSE] = {FAULT_PAUSED, SIGSTOP},
        [BREAK_CUT] = {FAULT_CUT_OFF, 0},
    };

    if (model.faults[s->host])
        return false;
    model.faults[s->host] = ways[s->choice].fault;
    judge_follow();
    if (s->choice == BREAK_CUT)
        set_link(s->host, false);
    else
        mesh_signal_daemon(s->host, ways[s->choice].signal);
    return true;
}

bool mend_host(const struct step *s)
{
    switch (model.faults[s->host]) {
    case FAULT_NONE:
        return false;
    case FAULT_DOWN:
        mesh_start_daemon(s->host);
        break;
    case FAULT_PAUSED:
        mesh_signal_daemon(s->host, SIGCONT);
        break;
    case FAULT_CUT_OFF:
        set_link(s->host, true);
        break;
    }
    model.faults[s->host] = FAULT_NONE;
    callers_hurry(RETURN_MS);
    return true;
}

bool restart_host(const struct step *s)
{
    return break_host(&(struct step){.host = s->host, .choice = BREAK_STOP}) && mend_host(s);
}

/* ---- time ---- */

static void sleep_s(int64_t seconds)
{
    report_typed("# sleep %lld", (long long)seconds);
    thread_sleep(seconds * 1000);
}

bool pass_time(const struct step *s)
{
    sleep_s(strtol(wait_words[s->choice], NULL, 10));
    return true;
}

/* To run a day would take minutes, so all machines sleep through it. */
bool pass_day(const struct step *s)
{
    if (!judge_is_settled())
        return false;
    report_typed("# all machines are suspended for a day");
    for (enum host_id h = WEB1; h < HOSTS; h++)
        model.faults[h] = FAULT_PAUSED;
    judge_follow();
    system_skip(DAY_MS);
    report->skipped_ms += DAY_MS;
    memset(model.faults, 0, sizeof(model.faults));
    return true;
}

/* ---- a quiet mesh ---- */

/* Calls that have failed change the verdict for some time, but not the exit code. */
static void check_status(void)
{
    const struct command_result r = mesh_run(CONTROL, "weft status");
    const char *verdict = text("%.*s", (int)strcspn(r.output, "\n"), r.output);
    const bool says_ok = !strstr(verdict, "NOT OK");

    if (model_is_unhealthy(&model) && (says_ok || r.exit_code == 0))
        report_finding("status-misses-failure", "%s", verdict);
    else if (model_is_healthy(&model) && r.exit_code != 0)
        report_finding("status-reports-problem", "%s", verdict);
    else if (model_is_healthy(&model) && !says_ok && !judge_has_seen_failure())
        report_finding(had_load_test ? "status-blames-load-test" : "status-blames-traffic", "%s",
                       verdict);
}

bool test_load(const struct step *s)
{
    if (!judge_is_settled() || had_load_test)
        return false;
    had_load_test = true;
    report_typed("# ten calls a second");
    callers_hurry(40000);
    sleep_s(40);
    report_typed("# no calls");
    callers_rest(50000);
    sleep_s(50);
    check_status();
    return true;
}

bool settle_mesh(const struct step *s)
{
    if (judge_is_settled())
        return false;
    for (enum host_id h = WEB1; h < HOSTS; h++)
        mend_host(&(struct step){.host = h});
    judge_end_operation();
    sleep_s(JUDGE_RECOVERY_MS / 1000);
    return true;
}

void faults_finish(void)
{
    settle_mesh(NULL);
    sleep_s(JUDGE_STREAM_MS / 1000 + 5);
    mesh_check_daemons();
    check_status();
    documents_check();
    instances_check();
}
