#include "test/sim/history.h"

#include <stdio.h>
#include <string.h>

#include "mesh/base/random.h"
#include "test/sim/callers.h"

#define DRAWN_STEPS 60
#define HURRY_MS    3000 /* around each change */

enum topic { TIME, EDITS, ACCESS, SITES, HEALTH, DEPLOYS, ROLES, FAULTS, LOAD, RARE, PAST, TOPICS };

struct operation {
    const char *name;
    operation_fn *run;
    enum topic topic;
    unsigned weight;
    /* Its arguments: one of the first so many hosts and services, and one of the words. */
    unsigned hosts, services;
    const char *const *words;
};

/* clang-format off */
static const struct operation operations[] = {
    {"add",         add_instance,         EDITS,   4, WEB_HOSTS,  APPLICATIONS, NULL},
    {"remove",      remove_instance,      EDITS,   2, WEB_HOSTS,  APPLICATIONS, NULL},
    {"move",        move_instance,        EDITS,   4, WEB_HOSTS,  APPLICATIONS, NULL},
    {"rename",      rename_instance,      EDITS,   4, WEB_HOSTS,  0,            rename_words},
    {"stop-former", stop_former_programs, EDITS,   1, WEB_HOSTS,  APPLICATIONS, NULL},
    {"alias",       set_alias,            EDITS,   3, 0,          0,            switch_words},
    {"strict-mesh", set_mesh_strict,      ACCESS,  4, 0,          0,            switch_words},
    {"strict",      set_strict,           ACCESS,  3, 0,          SERVICES,     switch_words},
    {"allow",       set_policy,           ACCESS,  3, 0,          SERVICES,     policy_words},
    {"site",        set_site,             SITES,   5, 0,          SERVICES,     switch_words},
    {"load-test",   test_load,            SITES,   1, 0,          0,            NULL},
    {"drain",       drain_instance,       HEALTH,  2, WEB_HOSTS,  APPLICATIONS, NULL},
    {"undrain",     undrain_instance,     HEALTH,  3, WEB_HOSTS,  APPLICATIONS, NULL},
    {"run",         run_build,            HEALTH,  9, WEB_HOSTS,  APPLICATIONS, build_words},
    {"min-health",  set_min_health,       HEALTH,  4, 0,          SERVICES,     switch_words},
    {"deploy",      deploy_build,         DEPLOYS, 4, WEB_HOSTS,  APPLICATIONS, deploy_words},
    {"outage",      fail_all_instances,   DEPLOYS, 1, 0,          APPLICATIONS, NULL},
    {"relapse",     deploy_relapse,       DEPLOYS, 1, WEB_HOSTS,  APPLICATIONS, relapse_words},
    {"promote",     promote_instance,     ROLES,   9, WEB_HOSTS,  0,            promotion_words},
    {"start",       start_database,       ROLES,   7, WEB_HOSTS,  0,            role_words},
    {"break",       break_host,           FAULTS,  6, OUTSIDE,    0,            fault_words},
    {"mend",        mend_host,            FAULTS,  2, OUTSIDE,    0,            NULL},
    {"settle",      settle_mesh,          FAULTS,  1, 0,          0,            NULL},
    {"restart",     restart_host,         FAULTS,  1, OUTSIDE,    0,            NULL},
    {"overload",    overload_host,        LOAD,    5, OUTSIDE,    0,            NULL},
    {"flap",        flap_service,         LOAD,    3, WEB_HOSTS,  0,            NULL},
    {"backup",      make_backup,          PAST,    3, 0,          0,            NULL},
    {"snapshot",    make_snapshot,        PAST,    2, 0,          0,            NULL},
    {"restore",     restore_server,       PAST,    3, 0,          0,            restore_words},
    {"reset",       reset_server,         PAST,    2, 0,          0,            NULL},
    {"diverge",     change_while_behind,  PAST,    3, 0,          SERVICES,     NULL},
    {"join",        join_host,            PAST,    2, 0,          0,            NULL},
    {"lose-rules",  lose_rules,           PAST,    2, WEB_HOSTS,  0,            NULL},
    {"reapply",     apply_missing,        PAST,    3, 0,          0,            NULL},
    {"agree",       agree_to_older,       PAST,    3, 0,          0,            NULL},
    {"rollback",    roll_back,            PAST,    4, 0,          0,            rollback_words},
    {"traffic",     set_traffic,          RARE,    2, 0,          0,            traffic_words},
    {"eject",       eject_host,           RARE,    1, CLIENT + 1, 0,            NULL},
    {"day",         pass_day,             RARE,    2, 0,          0,            NULL},
    {"minutes",     pass_minutes,         RARE,    1, 0,          0,            NULL},
    {"wait",        pass_time,            TIME,    6, 0,          0,            wait_words},
};
/* clang-format on */

/* The first is usually followed by the second. */
static operation_fn *const sequels[][2] = {
    {add_instance, pass_time},
    {remove_instance, add_instance},
    {rename_instance, rename_instance},
    {set_alias, set_alias},
    {drain_instance, undrain_instance},
    {run_build, set_min_health},
    {fail_all_instances, deploy_build},
    {break_host, promote_instance},
    {promote_instance, start_database},
    {start_database, break_host},
    {mend_host, pass_time},
    {make_backup, set_policy},
    {make_snapshot, set_mesh_strict},
    {restore_server, join_host},
    {reset_server, join_host},
};

/* A history has the topics of one theme, so that their operations meet often, and sometimes one
 * more. Most of its steps concern one application; SERVICES: any. */
static const struct theme {
    enum service_id favourite;
    unsigned topics;
} themes[] = {
    {SHOP, BIT(EDITS) | BIT(ACCESS)},
    {SHOP, BIT(EDITS)},
    {SERVICES, BIT(EDITS) | BIT(ACCESS) | BIT(SITES) | BIT(FAULTS)},
    {SERVICES, BIT(HEALTH)},
    {SERVICES, BIT(HEALTH) | BIT(FAULTS)},
    {SERVICES, BIT(DEPLOYS) | BIT(HEALTH)},
    {DB, BIT(ROLES) | BIT(FAULTS)},
    {DB, BIT(ROLES) | BIT(FAULTS) | BIT(LOAD)},
    {SERVICES, BIT(ACCESS) | BIT(PAST)},
    {SERVICES, BIT(ACCESS) | BIT(PAST) | BIT(SITES) | BIT(FAULTS)},
};

static unsigned count_words(const struct operation *o)
{
    unsigned n = 0;

    while (o->words && o->words[n])
        n++;
    return n;
}

static void append(struct history *h, struct step s)
{
    assert(h->count < HISTORY_STEPS_MAX);
    h->steps[h->count] = s;
    h->count++;
}

/* ---- drawing ---- */

static unsigned draw(uint64_t *state, unsigned bound)
{
    return bound ? (unsigned)(random_next(state) % bound) : 0;
}

static const struct operation *draw_operation(uint64_t *state, unsigned topics)
{
    for (;;) {
        const struct operation *o = &operations[draw(state, COUNT(operations))];

        if ((topics & BIT(o->topic)) && draw(state, 10) < o->weight)
            return o;
    }
}

static const struct operation *find_operation(operation_fn *run)
{
    const struct operation *o = operations;

    while (o->run != run)
        o++;
    return o;
}

static const struct operation *find_sequel(const struct operation *last, unsigned topics)
{
    for (size_t i = 0; i < COUNT(sequels); i++) {
        if (sequels[i][0] == last->run && (topics & BIT(find_operation(sequels[i][1])->topic)))
            return find_operation(sequels[i][1]);
    }
    return NULL;
}

/* The last step of this operation with the same service, and the same host unless that is HOSTS. */
static const struct step *find_last(const struct history *h, operation_fn *run, enum host_id host,
                                    enum service_id service)
{
    const struct step *last = NULL;

    for (const struct step *s = h->steps; s < h->steps + h->count; s++) {
        if (s->operation->run == run && (host == HOSTS || s->host == host) && s->service == service)
            last = s;
    }
    return last;
}

/* Prefer a step that changes what the earlier ones have left. The first word of a setting is its
 * normal state. */
static void prefer_change(const struct history *h, struct step *s, uint64_t *state)
{
    const struct operation *o = s->operation;
    const struct step *last = find_last(h, o->run, s->host, s->service);
    const struct step *promotion = find_last(h, promote_instance, HOSTS, 0);
    const struct step *fault = find_last(h, break_host, s->host, 0);
    const struct step *repair = find_last(h, mend_host, s->host, 0);
    const enum host_id primary = promotion ? promotion->host : WEB1;

    if (o->words == switch_words || o->words == build_words || o->words == traffic_words)
        s->choice = last && last->choice ? 0 : 1 + draw(state, count_words(o) - 1);
    else if (o->run == promote_instance)
        s->host = primary == WEB1 ? WEB2 : WEB1;
    else if (o->run == start_database)
        s->choice = s->host == primary; /* a standby */
    else if (o->run == break_host && fault && (!repair || repair < fault))
        *s = (struct step){.operation = find_operation(mend_host), .host = s->host};
}

/* Faults hit the server and at most one other host. In some histories the server only stops. */
struct history history_draw(uint64_t seed)
{
    static const enum service_id applications[] = {SHOP, WIKI, CART};
    struct history h = {.seed = seed};
    uint64_t state = seed;
    const struct theme *t = &themes[draw(&state, COUNT(themes))];
    const enum service_id favourite =
        t->favourite < SERVICES ? t->favourite : applications[draw(&state, COUNT(applications))];
    const enum host_id frail = draw(&state, 2) ? CONTROL : draw(&state, CONTROL + 1);
    const enum host_id web_hosts = favourite == DB || draw(&state, 2) ? WEB_HOSTS : 1;
    const bool only_stops = frail == CONTROL && draw(&state, 4) > 0;
    const unsigned topics =
        t->topics | BIT(TIME) | BIT(draw(&state, 2) ? draw(&state, TOPICS) : TIME);

    if (!(topics & (BIT(FAULTS) | BIT(HEALTH))) && draw(&state, 3) > 0)
        append(&h, (struct step){.operation = find_operation(set_traffic), .choice = 1});
    for (enum host_id host = WEB1; host < web_hosts; host++)
        append(&h, (struct step){find_operation(add_instance), host, favourite, 0});
    while (h.count < DRAWN_STEPS) {
        const struct step last = h.steps[h.count - 1];
        const struct operation *sequel =
            draw(&state, 3) ? find_sequel(last.operation, topics) : NULL;
        const struct operation *o = sequel ? sequel : draw_operation(&state, topics);
        struct step s = {.operation = o, .host = draw(&state, o->hosts)};

        if (o->topic == FAULTS)
            s.host = draw(&state, 2) ? CONTROL : frail;
        else if (o->hosts == WEB_HOSTS)
            s.host = sequel && o->services ? last.host : s.host % web_hosts;
        if (o->services)
            s.service = draw(&state, 8) > 0 ? favourite : draw(&state, o->services);
        s.choice = draw(&state, o->run == break_host && only_stops ? 2 : count_words(o));
        if (draw(&state, 4) > 0)
            prefer_change(&h, &s, &state);
        if (s.operation->run == mend_host && draw(&state, 4) > 0) /* a repair takes time */
            append(&h, (struct step){.operation = find_operation(pass_time), .choice = WAIT_10});
        append(&h, s);
    }
    return h;
}

/* ---- text ---- */

void history_print(const struct history *h)
{
    for (const struct step *s = h->steps; s < h->steps + h->count; s++) {
        printf("    %s", s->operation->name);
        if (s->operation->hosts)
            printf(" %s", host_names[s->host]);
        if (s->operation->services)
            printf(" %s", service_names[s->service]);
        if (s->operation->words)
            printf(" %s", s->operation->words[s->choice]);
        printf("\n");
    }
}

/* Takes the next word of the line, unless `count` is 0. */
static bool read_argument(const char *const *words, unsigned count, unsigned *out)
{
    const char *word = count ? strtok(NULL, " ") : NULL;

    for (*out = 0; word && *out < count; ++*out) {
        if (strcmp(word, words[*out]) == 0)
            return true;
    }
    return count == 0;
}

static bool read_line(char *line, struct history *h)
{
    const char *name;

    line[strcspn(line, "#\n")] = '\0';
    name = strtok(line, " ");
    for (const struct operation *o = operations; name && o < operations + COUNT(operations); o++) {
        unsigned host, service, choice;

        if (strcmp(name, o->name) == 0 && read_argument(host_names, o->hosts, &host) &&
            read_argument(service_names, o->services, &service) &&
            read_argument(o->words, count_words(o), &choice) && !strtok(NULL, " ") &&
            h->count < HISTORY_STEPS_MAX) {
            append(h, (struct step){o, host, service, choice});
            return true;
        }
    }
    return !name;
}

bool history_read(const char *path, struct history *out)
{
    FILE *f = fopen(path, "r");
    bool is_valid = true;
    unsigned number = 0;
    char line[1024];

    if (!f) {
        perror(path);
        return false;
    }
    *out = (struct history){.seed = 1};
    for (; is_valid && fgets(line, sizeof(line), f); number++)
        is_valid = read_line(line, out);
    if (!is_valid)
        fprintf(stderr, "%s:%u: expected one of at most %d steps; test/sim/history.c lists them\n",
                path, number, HISTORY_STEPS_MAX);
    (void)fclose(f);
    return is_valid;
}

/* ---- playing ---- */

void history_play(void *history)
{
    const struct history *h = history;

    mesh_start();
    callers_start();
    for (size_t i = 0; i < h->count; i++) {
        const struct step *s = &h->steps[i];

        report->steps_taken |= UINT64_C(1) << i; /* it may crash */
        callers_hurry(HURRY_MS);
        if (!s->operation->run(s))
            report->steps_taken ^= UINT64_C(1) << i;
        judge_end_operation();
        callers_try_new();
        mesh_check_daemons();
    }
    callers_hurry(HURRY_MS);
    faults_finish();
    report->simulated_ms = system_now_ms() - report->skipped_ms;
}
