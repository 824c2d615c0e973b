/* The rules of a deploy, its watch and the server's turns, in a simulated service of one to three
 * instances, of which two may be colours on one host. Every event meets every phase.
 * What must hold:
 *
 *     1. Exit code 0 means that the instance serves, and has been healthy for a whole watch.
 *     2. No call gets 503 while an instance is healthy, nor because a command restarts one in time.
 *     3. Every hold ends, at the timeout once the command has begun.
 */
#include "cmd/modules/deploy/agent/deploy_rules.h"

#include "cmd/cli/command.h"
#include "cmd/modules/deploy/agent/deploy_watch.h"
#include "cmd/modules/deploy/server/deploy_turns.h"
#include "mesh/base/random.h"
#include "test/test.h"

#define SEEDS        1500u
#define INSTANCES    3u
#define TICK_MS      1000
#define DEADLINE_MS  3000
#define TIMEOUT_MS   8000
#define WATCH_MS     7000
#define UNSEEN_MS    30000
#define FINISHING_MS (2 * DEADLINE_MS + 3 * TICK_MS)

enum build { GOOD, NEVER_STARTS, CRASHES, ANSWERS_500, ANSWERS_400, BUILDS };

enum event {
    DEPLOY,
    DEPLOY_BY_FORCE,
    COMMAND_SUCCEEDS,
    COMMAND_FAILS,
    COMMAND_RETURNS_EARLY, /* the restart follows */
    KILL,                  /* of the command line */
    SUSPEND_OR_RESUME,
    CRASH,
    ELECTION,
    RELOAD, /* the instance's health is not known for a while */
    LONG_REQUEST,
    SLOW_CALLER, /* it does not confirm registrations */
    UNDRAIN,
    RESTART_AGENT,
    RESTART_SERVER,
    SERVER_LEAVES_OR_RETURNS,
    EVENTS
};

struct instance {
    enum build build, next_build;
    int64_t up_ms, restart_ms; /* when the program listens, and when it is restarted; 0: never */
    int64_t unknown_until_ms, busy_until_ms;
    bool has_former_program;

    bool has_deploy, is_killed, is_suspended, repairs, was_standby;
    enum { NOT_RUN, RUNS, HAS_ENDED, IS_REPORTED } command;
    bool has_command_failed;
    struct deploy_state state;
    struct deploy_watch watch;
    unsigned turn;
    char id[16];

    /* For the checks only. */
    int64_t finishing_ms, hold_ms; /* for which it has held calls, before the command and since */
    int64_t grace_ms;              /* until when the restart by its command must not fail calls */
};

struct service {
    uint64_t rng;
    int64_t now_ms, untold_until_ms;
    struct instance all[INSTANCES];
    struct turn_instance offers[INSTANCES];
    size_t count, leader;
    struct deploy_turns *turns;
    bool has_roles, has_server, has_bad_builds;
    unsigned deploys, successes;
};

static bool was_met[DEPLOY_PHASES][EVENTS], was_applied[64];

static unsigned draw(struct service *s, size_t below)
{
    return (unsigned)(random_next(&s->rng) % below);
}

static const struct deploy_phase_row *phase_of(const struct instance *x)
{
    return &deploy_phases[x->has_deploy ? x->state.phase : DEPLOY_ENDED];
}

static bool holds(const struct service *s, const struct instance *x)
{
    return x->has_deploy && deploy_holds(&x->state, s->now_ms);
}

static bool is_up(const struct service *s, const struct instance *x)
{
    return x->up_ms > 0 && s->now_ms >= x->up_ms;
}

static bool is_standby(const struct service *s, const struct instance *x)
{
    return s->has_roles && x != &s->all[s->leader];
}

static bool serves(const struct service *s, const struct instance *x)
{
    return is_up(s, x) && !is_standby(s, x);
}

static bool does_another_serve(const struct service *s, const struct instance *x)
{
    for (const struct instance *o = s->all; o < s->all + s->count; o++) {
        if (o != x && serves(s, o))
            return true;
    }
    return false;
}

/* ---- the agent ---- */

static void report(struct service *s, struct instance *x)
{
    static const unsigned facts[] = {[TURN_GRANTED] = DEPLOY_GRANTED,
                                     [TURN_BLOCKED] = DEPLOY_BLOCKED,
                                     [TURN_STOPPED] = DEPLOY_STOPPED};
    static const char *const states[] = {"waiting", "active", "failed", "ended"};
    const struct turn_instance *own = &s->offers[x - s->all];
    struct turn_report r = {STR("default/api"), own->host_id,    own->host,
                            own->instance,      str_from(x->id), .max_unavailable = 1};
    unsigned turn = DEPLOY_NO_SERVER;

    while (strcmp(states[r.state], phase_of(x)->turn) != 0)
        r.state++;
    for (size_t i = 0; i < s->count; i++) {
        s->offers[i].down =
            serves(s, &s->all[i]) && !phase_of(&s->all[i])->is_aside ? STR_NONE : STR("down");
        s->offers[i].is_spare = is_standby(s, &s->all[i]);
    }
    if (s->has_server)
        turn = facts[deploy_turns_report(s->turns, &r, s->offers, s->count, s->now_ms).verdict];
    if (turn != x->turn && x->state.phase == DEPLOY_WAITING)
        x->state.since_ms = s->now_ms;
    x->turn = turn;
}

static unsigned find_facts(const struct service *s, const struct instance *x)
{
    const enum deploy_verdict verdict = deploy_watch_judge(&x->watch, WATCH_MS);
    unsigned facts = x->turn;

    facts |= s->count == 1 ? DEPLOY_ALONE : 0;
    facts |= s->now_ms >= s->untold_until_ms ? DEPLOY_TOLD : 0;
    facts |= s->now_ms >= x->busy_until_ms ? DEPLOY_QUIET : 0;
    facts |= x->is_killed || x->is_suspended ? DEPLOY_ABANDONED : 0;
    facts |= x->repairs ? DEPLOY_REPAIRS : 0;
    facts |= x->was_standby || does_another_serve(s, x) ? DEPLOY_RELIEVED : 0;
    if (s->now_ms - x->state.since_ms - x->watch.watched_ms >= UNSEEN_MS)
        facts |= DEPLOY_UNSEEN;
    if (!is_up(s, x))
        facts |= DEPLOY_DOWN | (x->has_former_program ? DEPLOY_FORMER_ENDED : 0);
    else if (s->now_ms >= x->unknown_until_ms)
        facts |= DEPLOY_HEALTHY | (is_standby(s, x) ? DEPLOY_STANDBY : 0);
    if (verdict != DEPLOY_UNDECIDED)
        facts |= verdict == DEPLOY_GOOD ? DEPLOY_CALLS_GOOD : DEPLOY_CALLS_BAD;
    return facts;
}

static void begin_watch(const struct service *s, struct instance *x)
{
    x->watch = (struct deploy_watch){.before.own.calls = 1000};
    x->has_former_program = x->restart_ms > s->now_ms;
}

static void check_success(struct service *s, const struct instance *x)
{
    CHECK(is_up(s, x) && s->now_ms - x->up_ms >= WATCH_MS);
    CHECK(serves(s, x) || x->was_standby || does_another_serve(s, x));
    CHECK(x->build == GOOD || x->watch.own.calls < 40); /* as a standby, it gets no calls */
    s->successes++;
}

static void apply(struct service *s, struct instance *x, unsigned facts)
{
    const unsigned rule = deploy_rules_apply(&x->state, facts, s->now_ms);

    was_applied[rule] = true;
    if (rule && x->state.phase == DEPLOY_RUNNING)
        x->grace_ms = s->now_ms + TIMEOUT_MS;
    if (rule && x->state.phase == DEPLOY_WATCHING)
        begin_watch(s, x);
    if (rule && x->state.phase == DEPLOY_ENDED && x->state.exit_code == EXIT_DONE &&
        x->command == IS_REPORTED)
        check_success(s, x);
}

static void deploy(struct service *s, struct instance *x, bool is_forced)
{
    const bool has_former = x->has_deploy && x->state.phase != DEPLOY_ENDED;
    const bool has_failed = has_former && x->state.exit_code != EXIT_DONE;
    const bool has_turn = has_former && x->state.phase != DEPLOY_WAITING;

    if (x->command == RUNS || x->restart_ms ||
        (has_former && !has_failed && !x->is_killed &&
         !(is_forced && x->state.phase > DEPLOY_RUNNING)))
        return;
    x->repairs = has_turn && (x->repairs || x->state.phase >= DEPLOY_RUNNING);
    if (has_former) {
        apply(s, x, DEPLOY_REPLACED);
        CHECK(x->state.phase == DEPLOY_ENDED && x->state.exit_code != EXIT_DONE);
    }
    x->was_standby = is_standby(s, x);
    x->next_build = s->has_bad_builds && draw(s, 2) ? draw(s, BUILDS) : GOOD;
    x->state =
        (struct deploy_state){DEPLOY_WAITING, EXIT_DONE, s->now_ms, DEADLINE_MS, TIMEOUT_MS, 0};
    x->has_deploy = true;
    x->is_killed = x->is_suspended = x->has_command_failed = false;
    x->command = NOT_RUN;
    x->turn = 0;
    x->finishing_ms = x->hold_ms = x->grace_ms = 0;
    (void)snprintf(x->id, sizeof(x->id), "%u", ++s->deploys);
    if (is_forced || has_turn)
        apply(s, x, DEPLOY_GRANTED);
}

/* ---- the program and the command line ---- */

static void restart(struct service *s, struct instance *x)
{
    x->build = x->next_build;
    x->restart_ms = 0;
    x->up_ms = x->build == NEVER_STARTS ? 0 : s->now_ms + (1 + draw(s, 4)) * TICK_MS;
}

static void step_program(struct service *s, struct instance *x)
{
    if (x->restart_ms && s->now_ms >= x->restart_ms)
        restart(s, x);
    else if (x->build == CRASHES && is_up(s, x) && s->now_ms - x->up_ms >= WATCH_MS - 2 * TICK_MS)
        x->up_ms = s->now_ms + TICK_MS;
}

static void end_command(struct service *s, struct instance *x, enum event how)
{
    if (x->command != RUNS)
        return;
    x->command = HAS_ENDED;
    x->has_command_failed = how == COMMAND_FAILS;
    if (how == COMMAND_RETURNS_EARLY)
        x->restart_ms = s->now_ms + (2 + draw(s, 2)) * TICK_MS;
    else if (how == COMMAND_SUCCEEDS || draw(s, 2))
        restart(s, x);
}

static void step_command_line(struct service *s, struct instance *x)
{
    if (x->is_killed || x->is_suspended)
        return;
    if (x->command == NOT_RUN && x->state.phase == DEPLOY_RUNNING) {
        x->command = RUNS;
        x->up_ms = draw(s, 2) ? 0 : x->up_ms; /* it stops the program first */
    } else if (x->command == HAS_ENDED) {
        x->command = IS_REPORTED;
        if (x->state.exit_code == EXIT_DONE && !is_up(s, x) && x->hold_ms == 0)
            x->grace_ms = s->now_ms + TIMEOUT_MS;
        apply(s, x, x->has_command_failed ? DEPLOY_COMMAND_FAILED : DEPLOY_COMMAND_ENDED);
        CHECK(!x->has_command_failed || x->state.exit_code != EXIT_DONE);
    }
}

/* ---- callers ---- */

/* An instance is offered while it serves or holds calls. Returns whether it gets calls. */
static bool is_called(const struct service *s, const struct instance *x)
{
    if (!phase_of(x)->is_aside)
        return serves(s, x);
    for (const struct instance *o = s->all; o < s->all + s->count; o++) {
        if (serves(s, o) && !phase_of(o)->is_aside)
            return false;
    }
    return serves(s, x) || holds(s, x);
}

static void call(struct service *s, struct instance *x)
{
    struct deploy_tally own = {.calls = is_called(s, x) ? 10 : 0};

    own.errors[DEPLOY_5XX] = x->build == ANSWERS_500 ? own.calls : 0;
    own.errors[DEPLOY_4XX] = x->build == ANSWERS_400 ? own.calls : 0;
    if (x->state.phase != DEPLOY_WATCHING || (!s->has_server && s->count > 1))
        return;
    x->watch.known.calls += own.calls; /* all are for pages that it has served before */
    x->watch.known.errors[DEPLOY_4XX] += own.errors[DEPLOY_4XX];
    deploy_watch_add(&x->watch, own, (struct deploy_tally){0},
                     MIN(x->watch.watched_ms + TICK_MS, s->now_ms - x->state.since_ms));
}

static void check_calls(struct service *s)
{
    bool has_healthy = false, has_called = false;

    for (struct instance *x = s->all; x < s->all + s->count; x++) {
        const bool is_finishing = x->state.phase == DEPLOY_FINISHING;

        has_healthy |= serves(s, x);
        has_called |= is_called(s, x);
        x->grace_ms = is_up(s, x) && x->state.phase != DEPLOY_RUNNING ? 0 : x->grace_ms;
        CHECK(holds(s, x) || s->now_ms >= x->grace_ms);
        CHECK(phase_of(x)->is_aside || !holds(s, x));
        x->finishing_ms = is_finishing ? x->finishing_ms + TICK_MS : 0;
        x->hold_ms = holds(s, x) && !is_finishing ? x->hold_ms + TICK_MS : 0;
        CHECK(x->finishing_ms <= FINISHING_MS && x->hold_ms <= TIMEOUT_MS);
    }
    CHECK(has_called || !has_healthy);
}

/* ---- events ---- */

static void happen(struct service *s, struct instance *x, enum event e)
{
    was_met[x->has_deploy ? x->state.phase : DEPLOY_ENDED][e] = true;
    switch (e) {
    case DEPLOY:
    case DEPLOY_BY_FORCE:
        deploy(s, x, e == DEPLOY_BY_FORCE);
        break;
    case COMMAND_SUCCEEDS:
    case COMMAND_FAILS:
    case COMMAND_RETURNS_EARLY:
        end_command(s, x, e);
        break;
    case KILL:
        x->is_killed = true;
        break;
    case SUSPEND_OR_RESUME:
        x->is_suspended = !x->is_suspended;
        break;
    case CRASH:
        x->up_ms = is_up(s, x) ? s->now_ms + (2 + draw(s, 20)) * TICK_MS : x->up_ms;
        break;
    case ELECTION:
        s->leader = draw(s, INSTANCES); /* perhaps nobody */
        break;
    case RELOAD:
        x->unknown_until_ms = s->now_ms + (1 + draw(s, 15)) * TICK_MS;
        break;
    case LONG_REQUEST:
        x->busy_until_ms = s->now_ms + 30 * TICK_MS;
        break;
    case SLOW_CALLER:
        s->untold_until_ms = s->now_ms + 40 * TICK_MS;
        break;
    case UNDRAIN:
        if (x->has_deploy && strcmp(phase_of(x)->turn, "failed") == 0) {
            x->grace_ms = 0;
            apply(s, x, DEPLOY_DISMISSED);
            CHECK(!phase_of(x)->is_aside);
        }
        break;
    case RESTART_AGENT:
        x->state.since_ms = s->now_ms;
        x->finishing_ms = 0;
        begin_watch(s, x);
        break;
    case RESTART_SERVER:
        deploy_turns_restart(s->turns, s->now_ms);
        break;
    case SERVER_LEAVES_OR_RETURNS:
        s->has_server = !s->has_server;
        break;
    case EVENTS:
        break;
    }
}

static void tick(struct service *s)
{
    s->now_ms += TICK_MS;
    for (struct instance *x = s->all; x < s->all + s->count; x++) {
        step_program(s, x);
        if (!x->has_deploy)
            continue;
        step_command_line(s, x);
        call(s, x);
        report(s, x);
        apply(s, x, find_facts(s, x));
    }
    check_calls(s);
}

/* Nothing happens but that commands end. All deploys must then come to an end too. */
static void settle(struct service *s)
{
    for (unsigned n = 0; n < 150; n++) {
        for (struct instance *x = s->all; x < s->all + s->count; x++)
            end_command(s, x, COMMAND_SUCCEEDS);
        tick(s);
    }
    for (struct instance *x = s->all; x < s->all + s->count; x++)
        CHECK(!x->has_deploy || x->state.phase >= DEPLOY_FAILED);
}

static struct service service_of(uint64_t seed)
{
    struct service s = {
        .rng = seed, .now_ms = 60000, .turns = deploy_turns_new(0), .has_server = true};
    const bool has_colours = draw(&s, 2);

    s.count = 1 + draw(&s, INSTANCES);
    s.has_roles = draw(&s, 3) == 0;
    for (size_t i = 0; i < s.count; i++) {
        s.all[i].up_ms = 1;
        s.offers[i].host = s.offers[i].host_id =
            (struct str){&"abc"[has_colours && i == 1 ? 0 : i], 1};
        s.offers[i].instance = !has_colours ? STR_NONE : i == 1 ? STR("green") : STR("blue");
    }
    return s;
}

TEST(every_event_in_every_phase_keeps_the_three_promises)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct service s = service_of(seed);
        const unsigned calm = 1 + draw(&s, 8);

        s.has_bad_builds = true;
        for (unsigned n = 0; n < 300; n++) {
            struct instance *x = &s.all[draw(&s, s.count)];

            if (draw(&s, calm) == 0)
                happen(&s, x, draw(&s, EVENTS));
            else if (draw(&s, 4) == 0)
                happen(&s, x, x->command == RUNS ? COMMAND_SUCCEEDS : DEPLOY);
            tick(&s);
        }
        settle(&s);
        deploy_turns_free(s.turns);
    }
    for (unsigned i = 0; i < DEPLOY_PHASES * EVENTS; i++) {
        if (!was_met[i / EVENTS][i % EVENTS])
            fail_msg("event %u has not met the phase %s", i % EVENTS,
                     deploy_phases[i / EVENTS].name);
    }
    for (unsigned rule = 1; rule <= deploy_rule_count; rule++) {
        if (!was_applied[rule])
            fail_msg("rule %u was never applied", rule);
    }
}

TEST(good_builds_pass_whatever_else_is_restarted)
{
    static const enum event harmless[] = {LONG_REQUEST, SLOW_CALLER, RESTART_AGENT, RESTART_SERVER,
                                          UNDRAIN};

    for (uint64_t seed = 1; seed <= 50; seed++) {
        struct service s = service_of(seed);

        for (struct instance *x = s.all; x < s.all + s.count; x++)
            deploy(&s, x, false);
        for (unsigned n = 0; n < 40; n++) {
            struct instance *x = &s.all[draw(&s, s.count)];

            happen(&s, x, harmless[draw(&s, COUNT(harmless))]);
            end_command(&s, x, draw(&s, 2) ? COMMAND_SUCCEEDS : COMMAND_RETURNS_EARLY);
            tick(&s);
        }
        settle(&s);
        CHECK_INT(s.successes, s.count);
        deploy_turns_free(s.turns);
    }
}
