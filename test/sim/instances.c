/* Operations on the instances of a host. */
#include <string.h>

#include "test/sim/callers.h"
#include "test/sim/operations.h"
#include "test/sim/programs.h"

#define CHECK_MS          6000 /* for a check to notice a change, and for callers to follow */
#define FAILOVER_MS       2500

enum { PROMOTION_SUDDEN, PROMOTION_PLANNED };
enum { RENAME_MOVES = 1, RENAME_FILE = 2 };

const char *const build_words[] = {"good", "bad", "sick", "none", NULL};
const char *const promotion_words[] = {"sudden", "planned", NULL};
const char *const rename_words[] = {"alone", "with-port", "with-file", "with-both", NULL};

static unsigned file_numbers[WEB_HOSTS][APPLICATIONS];

struct instance *instance_of(const struct step *s)
{
    return &model.instances[s->host][s->service];
}

static struct instance *peer_of(const struct step *s)
{
    return &model.instances[s->host == WEB1 ? WEB2 : WEB1][s->service];
}

const char *instance_name(const struct step *s)
{
    return service_names[instance_of(s)->service];
}

/* A file can be edited while the agent is stopped. */
static bool can_edit(const struct step *s)
{
    return mesh_takes_commands(s->host) || (s->service != WIKI && model.faults[s->host] == FAULT_DOWN &&
                                       !model.is_ejected[s->host]);
}

void instance_follow_change(const struct step *s)
{
    instances_follow_guards();
    judge_follow();
    if (!judge_is_settled())
        judge_suspend(s->service);
}

/* Health, drains and roles reach callers without a server, but not Consul's lists. */
static void follow_health(enum service_id application)
{
    judge_follow();
    if (!judge_is_settled())
        judge_suspend_lists(application);
}

static void run_command(const struct step *s, const char *command)
{
    if (judge_is_settled())
        mesh_require(s->host, command);
    else if (mesh_takes_commands(s->host))
        mesh_run(s->host, command);
}

static void replace_program(const struct step *s, unsigned port, enum build build)
{
    report_typed("%s# run-build %s --port %u", host_names[s->host], build_words[build],
                 model_port(s->service, port));
    programs_replace(s->host, s->service, port, build);
}

/* ---- registration ---- */

static const char *file_of(const struct step *s)
{
    return text("/etc/weft/services.d/%s-%u.ini", service_names[s->service],
                file_numbers[s->host][s->service]);
}

static void declare(const struct step *s)
{
    const unsigned port = model_port(s->service, instance_of(s)->port),
                   first = model_port(s->service, 0);

    instance_follow_change(s);
    if (s->service == WIKI) {
        run_command(s, text("weft service add wiki port=%u service_port=%u protocol=http "
                            "'check=http /up' check_interval=1s",
                            port, first));
        return;
    }
    mesh_write(s->host, file_of(s),
               text("[service %s]\nport = %u\nservice_port = %u\ncheck = http /up\n%s", instance_name(s),
                    port, first,
                    s->service == DB
                        ? "check_interval = 500ms\ncheck_role = exclusive\nprotocol = tcp\n"
                        : "check_interval = 1s\nprotocol = http\n"));
    run_command(s, "weft agent reload");
}

bool add_instance(const struct step *s)
{
    struct instance *x = instance_of(s);

    if (x->is_registered || !can_edit(s))
        return false;
    *x = (struct instance){.service = s->service,
                           .is_standby = s->service == DB && peer_of(s)->is_registered};
    for (unsigned i = 0; i < PORTS; i++)
        x->programs[i].build = BUILD_NONE;
    replace_program(s, 0, BUILD_GOOD);
    x->is_registered = true;
    declare(s);
    return true;
}

static bool stop_programs_except(const struct step *s, unsigned kept)
{
    bool has_any = false;

    for (unsigned i = 0; i < PORTS; i++) {
        if (i != kept && instance_of(s)->programs[i].build != BUILD_NONE) {
            replace_program(s, i, BUILD_NONE);
            has_any = true;
        }
    }
    return has_any;
}

/* Drains and failed deploys belong to a name. Histories end them before they give it up. */
static bool can_leave_name(const struct step *s)
{
    const struct instance *x = instance_of(s);

    return x->is_registered && !x->is_drained && !x->has_failed_deploy && can_edit(s);
}

bool remove_instance(const struct step *s)
{
    if (!can_leave_name(s))
        return false;
    instance_of(s)->is_registered = false;
    instance_follow_change(s);
    if (s->service != WIKI)
        mesh_remove(s->host, file_of(s));
    run_command(s, s->service == WIKI ? "weft service remove wiki" : "weft agent reload");
    thread_sleep(200); /* for the calls in progress */
    stop_programs_except(s, PORTS);
    return true;
}

/* Starts the application at its next port. The old program goes on running. */
static bool take_next_port(const struct step *s)
{
    struct instance *x = instance_of(s);
    const unsigned next = (x->port + 1) % PORTS;
    struct program *old = &x->programs[x->port];

    if (old->build != BUILD_GOOD || x->programs[next].build != BUILD_NONE)
        return false;
    old->left_by = x->service;
    old->was_unguarded = !judge_is_guarded(s->host, s->service, x->port);
    x->port = next;
    replace_program(s, next, BUILD_GOOD);
    return true;
}

bool move_instance(const struct step *s)
{
    if (!instance_of(s)->is_registered || !can_edit(s) || !take_next_port(s))
        return false;
    declare(s);
    return true;
}

bool rename_instance(const struct step *s)
{
    struct instance *x = instance_of(s);
    const unsigned port = x->port;

    if (!can_leave_name(s) || ((s->choice & RENAME_MOVES) && !take_next_port(s)))
        return false;
    for (unsigned i = 0; i < PORTS; i++)
        x->programs[i].was_renamed |= !judge_is_settled() || (i == port && i != x->port);
    x->service = x->service == SHOP ? STORE : SHOP;
    if (s->choice & RENAME_FILE) {
        mesh_remove(s->host, file_of(s));
        file_numbers[s->host][s->service]++;
    }
    declare(s);
    return true;
}

bool stop_former_programs(const struct step *s)
{
    if (!instance_of(s)->is_registered || !judge_is_settled() ||
        !stop_programs_except(s, instance_of(s)->port))
        return false;
    judge_excuse(s->service, 0); /* the calls in progress */
    return true;
}

void instances_follow_guards(void)
{
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        for (struct instance *x = model.instances[h]; x < model.instances[h] + APPLICATIONS; x++) {
            for (struct program *p = x->programs; p < x->programs + PORTS; p++)
                p->was_unguarded |=
                    !model_is_guarded(&model, x->service) || !model_is_guarded(&model, p->left_by);
        }
    }
}

/* ---- drains, health and roles ---- */

bool drain_instance(const struct step *s)
{
    struct instance *x = instance_of(s);

    if (!x->is_registered || x->is_drained || !mesh_takes_commands(s->host))
        return false;
    x->is_drained = true;
    follow_health(s->service);
    run_command(s, text("weft drain %s --deadline 3s", instance_name(s)));
    return true;
}

bool undrain_instance(const struct step *s)
{
    struct instance *x = instance_of(s);

    if (!(x->is_drained || x->has_failed_deploy) || !mesh_takes_commands(s->host) ||
        x->programs[x->port].build >= BUILD_SICK)
        return false;
    x->is_drained = x->has_failed_deploy = false;
    instance_follow_change(s);
    run_command(s, text("weft undrain %s", instance_name(s)));
    return true;
}

/* A database that fails its check is a standby, so it has no sick build. */
bool run_build(const struct step *s)
{
    const struct instance *x = instance_of(s);

    if (!x->is_registered || (s->service == DB && s->choice == BUILD_SICK))
        return false;
    judge_excuse(s->service, CHECK_MS);
    model.had_errors[s->service] |= s->choice != BUILD_GOOD;
    replace_program(s, x->port, s->choice);
    follow_health(s->service);
    return true;
}

static bool agents_know_roles(void)
{
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        const struct instance *x = &model.instances[h][DB];

        if (!mesh_takes_commands(h) ||
            (x->is_registered &&
             mesh_prints(h, "weft service list -o json", "\"standby\":") != x->is_standby))
            return false;
    }
    return true;
}

/* Without a server, nothing has to spread: callers ask the agents of the instances. */
static void pause_callers_for_failover(void)
{
    const int64_t end_ms = system_now_ms() + FAILOVER_MS;

    report_typed("# no calls until the roles have changed");
    callers_rest(FAILOVER_MS);
    judge_excuse(DB, 0);
    while (system_now_ms() < end_ms &&
           !(model.faults[CONTROL] == FAULT_DOWN && agents_know_roles()))
        thread_sleep(20);
    callers_rest(0);
    thread_sleep(500); /* for the first calls */
}

bool promote_instance(const struct step *s)
{
    const struct instance *x = &model.instances[s->host][DB];

    if (!x->is_registered || !x->is_standby)
        return false;
    report_typed("%s# promote-database", host_names[s->host]);
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++)
        model.instances[h][DB].is_standby = h != s->host;
    follow_health(DB);
    if (s->choice == PROMOTION_PLANNED)
        pause_callers_for_failover();
    else
        judge_excuse(DB, FAILOVER_MS);
    return true;
}

/* ---- what was acknowledged ---- */

static void check_listed(enum host_id h, enum service_id service, const char *list)
{
    const struct instance *x = &model.instances[h][model_application(service)];
    const char *row = strstr(list, text(" %s ", service_names[service]));
    bool is_right = !row;

    if (x->is_registered && x->service == service) {
        row = row ? text("%.*s", (int)strcspn(row, "\n"), row) : "";
        is_right = strstr(row, text(" %u ", model_port(service, x->port))) &&
                   str_ends(str_from(row), STR(" -")) != x->is_drained;
    }
    if (!is_right)
        report_finding("agent-forgets", "%s on %s:\n%s", service_names[service], host_names[h],
                       list);
}

void instances_check(void)
{
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        const char *list = mesh_require(h, "weft service list");

        for (enum service_id s = SHOP; s < SERVICES; s++)
            check_listed(h, s, list);
    }
}
