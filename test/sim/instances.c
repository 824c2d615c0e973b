/* Operations on the instances of a host. */
#include <stdlib.h>
#include <string.h>

#include "test/sim/callers.h"
#include "test/sim/operations.h"
#include "test/sim/programs.h"

#define CHECK_MS  6000 /* for a check to notice a change */
#define SETTLE_MS 30000
#define SPREAD_MS 2000 /* for all callers to follow after that */

enum { RENAME_MOVES = 1, RENAME_FILE = 2 };

const char *const build_words[] = {"good", "bad", "sick", "unready", "none", NULL};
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

static bool has_file(const struct step *s)
{
    return s->service == SHOP || s->service == DB;
}

/* A file can be edited while the agent is stopped. */
static bool can_edit(const struct step *s)
{
    return mesh_takes_commands(s->host) ||
           (has_file(s) && model.faults[s->host] == FAULT_DOWN && !model.is_ejected[s->host]);
}

void instance_follow_change(const struct step *s)
{
    judge_follow();
    judge_await_server();
    if (!judge_is_settled())
        judge_suspend(s->service);
}

static void run_command(const struct step *s, const char *command)
{
    if (judge_is_settled())
        mesh_require(s->host, command);
    else if (mesh_takes_commands(s->host))
        mesh_run(s->host, command);
}

void instance_replace_program(const struct step *s, unsigned port, enum build build)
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

static long read_member(const char *json, const char *name)
{
    const char *at = strstr(json, text("\"%s\":", name));

    return at ? strtol(strchr(at, ':') + 1, NULL, 10) : -1;
}

/* Consul's API does not wait for the other hosts, so the program asks the agent as commands do. */
static void tell_consul(const struct step *s, const char *route, const char *body)
{
    const char *request = text("PUT /v1/agent/service/%s", route), *response;
    const int64_t end_ms = system_now_ms() + SETTLE_MS;
    long generation = 0;

    report_typed("%s# %s %s, and POST /settle", host_names[s->host], request, body);
    response = mesh_request(s->host, MESH_CONSUL_API, request, body);
    if (!strstr(response, " 200 "))
        report_finding("registration-fails", "%s", response);
    while (judge_is_settled()) {
        response = mesh_request(s->host, MESH_AGENT_API,
                                text("POST /settle?generation=%ld", generation), "");
        generation = read_member(response, "generation");
        if (generation > 0 && read_member(response, "settled") >= generation)
            return;
        if (system_now_ms() >= end_ms) {
            report_finding("host-stays-unsettled", "%s", response);
            return;
        }
        thread_sleep(20);
    }
}

static void write_file(const struct step *s)
{
    mesh_write(
        s->host, file_of(s),
        text("[service %s]\nport = %u\nservice_port = %u\ncheck = http /up\n%s", instance_name(s),
             model_port(s->service, instance_of(s)->port), model_port(s->service, 0),
             s->service == DB ? "check_interval = 250ms\ncheck_role = exclusive\nprotocol = tcp\n"
                              : "check_interval = 1s\nprotocol = http\n"));
}

static void declare(const struct step *s)
{
    const unsigned port = model_port(s->service, instance_of(s)->port),
                   first = model_port(s->service, 0);

    instance_follow_change(s);
    if (s->service == CART) {
        tell_consul(
            s, "register",
            text("{\"Name\": \"cart\", \"Port\": %u, \"Checks\": [{\"Status\": \"passing\", "
                 "\"HTTP\": \"http://127.0.0.1:%u/up\", \"Interval\": \"1s\"}, "
                 "{\"Status\": \"passing\", \"TCP\": \"127.0.0.1:%u\", "
                 "\"Interval\": \"1s\"}]}",
                 port, port, port));
        return;
    }
    if (s->service == WIKI) {
        run_command(s, text("weft service add wiki port=%u service_port=%u protocol=http "
                            "'check=http /up' check_interval=1s",
                            port, first));
        return;
    }
    write_file(s);
    run_command(s, "weft agent reload");
}

static void start_at_port(const struct step *s, unsigned port)
{
    instance_of(s)->port = port;
    instance_replace_program(s, port, BUILD_GOOD);
    instance_of(s)->programs[port].is_unread = model.faults[s->host] == FAULT_DOWN;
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
    start_at_port(s, 0);
    x->is_registered = true;
    declare(s);
    return true;
}

static bool stop_programs_except(const struct step *s, unsigned kept)
{
    bool has_any = false;

    for (unsigned i = 0; i < PORTS; i++) {
        if (i != kept && instance_of(s)->programs[i].build != BUILD_NONE) {
            instance_replace_program(s, i, BUILD_NONE);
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
    roles_disturb(s);
    instance_follow_change(s);
    if (has_file(s))
        mesh_remove(s->host, file_of(s));
    if (s->service == CART)
        tell_consul(s, "deregister/cart", "");
    else
        run_command(s, has_file(s) ? "weft agent reload" : "weft service remove wiki");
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
    start_at_port(s, next);
    return true;
}

/* With Consul's API, callers would have to use the new port too. */
bool move_instance(const struct step *s)
{
    if (!instance_of(s)->is_registered || s->service == CART || !can_edit(s) || !take_next_port(s))
        return false;
    declare(s);
    return true;
}

/* The reload fails, and the administrator opens the port without the former policy. */
static void declare_and_release(const struct step *s)
{
    instance_follow_change(s);
    judge_excuse(s->service, NEVER);
    write_file(s);
    if (mesh_run(s->host, "weft agent reload").exit_code == 0)
        report_finding("rename-drops-policy", "%s", instance_name(s));
    mesh_require(s->host, text("weft agent release --port %u",
                               model_port(s->service, instance_of(s)->port)));
    judge_excuse(s->service, SPREAD_MS);
}

/* During a fault, the model cannot tell which policies the agent knows. */
bool rename_instance(const struct step *s)
{
    struct instance *x = instance_of(s);
    const enum service_id from = x->service, to = from == SHOP ? STORE : SHOP;

    if (!judge_is_settled() && (model.services[from].had_policy || model.services[to].had_policy))
        return false;
    if (!can_leave_name(s) || ((s->choice & RENAME_MOVES) && !take_next_port(s)))
        return false;
    model.has_renamed_in_fault |= !judge_is_settled();
    x->service = to;
    judge_rename(x->service);
    if (s->choice & RENAME_FILE) {
        mesh_remove(s->host, file_of(s));
        file_numbers[s->host][s->service]++;
    }
    /* With another port and file, it is another service. */
    if (model_loses_policy(&model, from, to) && s->choice != (RENAME_MOVES | RENAME_FILE))
        declare_and_release(s);
    else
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

/* ---- drains and health ---- */

bool drain_instance(const struct step *s)
{
    struct instance *x = instance_of(s);

    if (!x->is_registered || x->is_drained || !mesh_takes_commands(s->host))
        return false;
    x->is_drained = true;
    roles_disturb(s);
    judge_follow_health(s->service);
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

/* The service's line in the output of `weft service list`, or an empty text. */
static const char *find_row(const char *list, enum service_id service)
{
    const char *row = list ? strstr(list, text(" %s ", service_names[service])) : NULL;

    return row ? text("%.*s", (int)strcspn(row, "\n"), row) : "";
}

/* The table shows a standby as healthy. */
static bool shows_health(enum host_id h, const struct instance *x)
{
    const bool passes = x->programs[x->port].build < BUILD_SICK;
    const char *json;

    if (!strstr(find_row(mesh_ask(h, "weft service list"), x->service),
                passes ? " healthy" : " unhealthy"))
        return false;
    if (!passes || x->service != DB)
        return true;
    json = mesh_ask(h, "weft service list -o json");
    return json && (strstr(json, "\"standby\":") != NULL) == x->is_standby;
}

bool instances_await_health(enum service_id application)
{
    const int64_t end_ms = system_now_ms() + CHECK_MS;
    bool is_shown = true;

    report_typed("# wait until weft service list shows that");
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        const struct instance *x = &model.instances[h][application];

        if (!x->is_registered || model.is_ejected[h])
            continue;
        while (system_now_ms() < end_ms && !(mesh_takes_commands(h) && shows_health(h, x)))
            thread_sleep(20);
        is_shown &= system_now_ms() < end_ms;
        if (!is_shown && mesh_takes_commands(h) && judge_is_settled() && !shows_health(h, x))
            report_finding("check-misses-change", "on %s", host_names[h]);
    }
    return is_shown;
}

/* A database that fails its check is a standby, so it has no such build. Only the calls in progress
 * may fail when a good build becomes unready. */
/* If one of two primaries closes its port, the other may have old data. Callers then wait for the
 * server's word for as long as they have a session, also one that is silent. */
static bool needs_server(const struct step *s)
{
    return s->service == DB && s->choice == BUILD_NONE && model_has_rivals(&model) &&
           !faults_spare_roles();
}

bool run_build(const struct step *s)
{
    const struct instance *x = instance_of(s);
    const bool goes_on = x->programs[x->port].build == BUILD_GOOD && s->choice == BUILD_UNREADY;

    if (!x->is_registered ||
        (s->service == DB && (s->choice == BUILD_SICK || s->choice == BUILD_UNREADY)))
        return false;
    judge_excuse(s->service, NEVER);
    if (needs_server(s))
        instance_follow_change(s);
    instance_replace_program(s, x->port, s->choice);
    judge_follow_health(s->service);
    instances_await_health(s->service);
    judge_excuse(s->service, goes_on ? 0 : SPREAD_MS);
    return true;
}

/* ---- what was acknowledged ---- */

static void check_listed(enum host_id h, enum service_id service, const char *list)
{
    const struct instance *x = &model.instances[h][model_application(service)];
    const char *row = find_row(list, service);
    bool is_right = !*row;

    if (x->is_registered && x->service == service)
        is_right = strstr(row, text(" %u ", model_port(service, x->port))) &&
                   str_ends(str_from(row), STR(" -")) != x->is_drained;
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
