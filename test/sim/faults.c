/* Faults of daemons and links, the passing of time, and the checks of a quiet mesh. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "test/sim/callers.h"
#include "test/sim/operations.h"

#define RETURN_MS   12000 /* in which agents connect again */
#define DAY_MS      86400000
#define DETECT_MS   5000   /* in which callers notice the loss or the return of a host */
#define QUIET_MS    45000  /* after which weft status has to show a change */
#define FORGET_MS   400000 /* after which it has to forget failed calls */
#define DOUBT_MS    60000  /* for which it may miss an outage */
#define OVERLOAD_MS 4000
#define FLAP_MS     30000

const char *const fault_words[] = {"stop", "kill", "pause", "cut", NULL};
const char *const wait_words[] = {"1", "1", "1", "3", "3", "3", "10", "10", "50", NULL};
const char *const traffic_words[] = {"frequent", "rare", NULL};

static bool had_load_test, has_lost_roles, is_flapping[WEB_HOSTS], has_worker[WEB_HOSTS];

static void set_link(enum host_id h, bool is_up)
{
    report_typed("%s# ip link set eth0 %s", host_names[h], is_up ? "up" : "down");
    host_cut_off(hosts[h], !is_up);
}

bool faults_spare_roles(void)
{
    return judge_is_settled() || !has_lost_roles;
}

/* The start or the end of a fault. Only a cut leaves the agents with all that they have learned. */
static void follow_fault(enum host_id h)
{
    judge_follow();
    if (h != CONTROL && (h >= WEB_HOSTS || model.faults[h] != FAULT_CUT_OFF))
        judge_await_server();
    for (enum service_id a = SHOP; a < APPLICATIONS && h < WEB_HOSTS; a++) {
        if (model.instances[h][a].is_registered)
            judge_excuse(a, DETECT_MS);
    }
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

    if (model.faults[s->host] || callers_are_rare()) /* a first call may need a server */
        return false;
    has_lost_roles &= !judge_is_settled();
    has_lost_roles |= s->host != CONTROL || ways[s->choice].fault != FAULT_DOWN;
    if (has_lost_roles)
        model.promoted = NULL;
    model.faults[s->host] = ways[s->choice].fault;
    follow_fault(s->host);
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
        for (size_t i = 0; s->host < WEB_HOSTS && i < APPLICATIONS; i++) {
            struct instance *x = &model.instances[s->host][i];

            x->programs[x->port].is_unread = false;
        }
        break;
    case FAULT_PAUSED:
        mesh_signal_daemon(s->host, SIGCONT);
        break;
    case FAULT_CUT_OFF:
        set_link(s->host, true);
        break;
    }
    follow_fault(s->host);
    model.faults[s->host] = FAULT_NONE;
    callers_hurry(RETURN_MS);
    return true;
}

bool restart_host(const struct step *s)
{
    return break_host(&(struct step){.host = s->host, .choice = BREAK_STOP}) && mend_host(s);
}

/* ---- what excuses no failure ---- */

bool overload_host(const struct step *s)
{
    report_typed("# %s is overloaded for %d s", host_names[s->host], OVERLOAD_MS / 1000);
    host_overload(hosts[s->host], OVERLOAD_MS);
    return true;
}

static void flap(void *arg)
{
    const enum host_id h = (enum host_id)(uintptr_t)arg;
    const int64_t end_ms = system_now_ms() + FLAP_MS;

    for (int i = 0; system_now_ms() < end_ms; i++) {
        mesh_ask(h, i % 2 ? "weft heartbeat worker" : "weft heartbeat worker --failure busy");
        thread_sleep(i < 20 ? 10 : 700);
    }
    while (!mesh_ask(h, "weft heartbeat worker"))
        thread_sleep(1000);
    is_flapping[h] = false;
}

/* Frequent changes use up the host's allowance of registrations, which delays all others. */
bool flap_service(const struct step *s)
{
    if (is_flapping[s->host] || !mesh_takes_commands(s->host))
        return false;
    is_flapping[s->host] = has_worker[s->host] = true;
    mesh_write(s->host, "/etc/weft/services.d/worker.ini",
               "[service worker]\nport = 9100\ncheck = heartbeat 24h\n");
    mesh_run(s->host, "weft agent reload");
    report_typed("# its health changes 20 times at once, and then every 0.7 s for %d s",
                 FLAP_MS / 1000);
    judge_note_pacing(system_now_ms() + FLAP_MS);
    thread_start(flap, (void *)(uintptr_t)s->host);
    thread_sleep(500);
    return true;
}

/* ---- time ---- */

static void sleep_s(int64_t seconds)
{
    report_typed("# sleep %lld", (long long)seconds);
    thread_sleep(seconds * 1000);
}

bool set_traffic(const struct step *s)
{
    if (callers_are_rare() == s->choice || !judge_is_settled())
        return false;
    report_typed("# calls are %s from now on", traffic_words[s->choice]);
    callers_set_rare(s->choice);
    if (!s->choice)
        sleep_s(1);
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
    judge_await_server();
    model.promoted = NULL;
    memset(model.faults, 0, sizeof(model.faults));
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        if (has_worker[h] && !is_flapping[h]) /* its heartbeat has expired */
            mesh_run(h, "weft heartbeat worker");
    }
    return true;
}

/* ---- a quiet mesh ---- */

static const char *verdict_of(struct command_result r)
{
    return text("%.*s", (int)strcspn(r.output, "\n"), r.output);
}

/* For a while after a restart or a drain, a few failed calls are put down to that. */
static void check_outage(void)
{
    const char *verdict;

    sleep_s(DOUBT_MS / 1000);
    verdict = verdict_of(mesh_run(CONTROL, "weft status"));
    if (judge_sees_outage() && strstr(verdict, "  OK"))
        report_finding("status-misses-failing-calls", "%s", verdict);
}

/* Calls that have failed change the verdict for some time, but not the exit code. */
static void check_status(void)
{
    const struct command_result r = mesh_run(CONTROL, "weft status");
    const char *verdict = verdict_of(r), *problem = model_find_problem(&model);
    const bool says_ok = strstr(verdict, "  OK");
    const bool is_well = !problem && !model_has_failed_check(&model);
    const bool had_failure = judge_failure_ms() && system_now_ms() - judge_failure_ms() < FORGET_MS;

    if (problem && says_ok)
        report_finding(problem, "%s", verdict);
    else if (judge_sees_outage() && says_ok)
        check_outage();
    else if (is_well && r.exit_code != 0)
        report_finding("status-reports-problem", "%s", verdict);
    else if (is_well && !says_ok && !had_failure)
        report_finding(had_load_test ? "status-blames-load-test" : "status-blames-traffic", "%s",
                       verdict);
}

bool pass_time(const struct step *s)
{
    const int64_t seconds = strtol(wait_words[s->choice], NULL, 10);

    sleep_s(seconds);
    if (seconds * 1000 >= QUIET_MS && !model.faults[CONTROL])
        check_status();
    return true;
}

bool pass_minutes(const struct step *s)
{
    if (!judge_is_settled() || !judge_failure_ms() || model_find_problem(&model))
        return false;
    sleep_s(FORGET_MS / 1000);
    check_status();
    return true;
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
    apply_missing(NULL);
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
