/* The commands that write the files for an Envoy, and what weft status, doctor and install do on
 * a host where it takes the place of the agent. */
#include <stdio.h>

#include "cmd/cli/module.h"
#include "cmd/host/doctor/doctor.h"
#include "cmd/host/install/setup.h"
#include "cmd/modules/envoy/cli/envoy_commands.h"
#include "cmd/modules/envoy/cli/envoy_unit.h"
#include "cmd/modules/envoy/cli/local_envoy.h"
#include "cmd/modules/envoy/cli/status_envoy.h"
#include "mesh/format/node.h"
#include "mesh/os/spawn.h"

#define HOSTS_NAMED 5u

static void print_hosts_with_one_server(enum status_place place, const struct status_page *page)
{
    size_t count = 0;

    if (place != STATUS_LAST_NOTES)
        return;
    for (const struct node *n = node_first(page->status, "hosts"); n; n = n->next) {
        if (node_is_true(n, "knowsOneServer") && count++ < HOSTS_NAMED)
            printf("%s%.*s", count == 1 ? "note: " : ", ", STR_ARG(node_text(n, "name")));
    }
    if (count > HOSTS_NAMED)
        printf(" and %zu more hosts", count - HOSTS_NAMED);
    if (count > 0)
        printf(": no second server is known there: give the Envoy a name that leads to all "
               "servers\n");
}

static void check_envoy(struct doctor *d)
{
    const struct local_envoy e = local_envoy_read(d->args, &d->arena);

    if (e.version.n > 0)
        doctor_report(d, DOCTOR_FINE, "envoy", "Envoy %.*s runs", STR_ARG(e.version));
    if (e.is_certificate_valid)
        doctor_report(d, DOCTOR_FINE, "envoy-certificate",
                      "the host's certificate is valid until %s", str_cstr(e.certificate_end));
    for (const struct local_envoy_problem *p = e.problems; p; p = p->next) {
        doctor_report(d, DOCTOR_ERROR, "envoy-problem", "%.*s", STR_ARG(p->text));
        doctor_remedy(d, "%.*s", STR_ARG(p->remedy));
    }
}

/* A restart of Envoy cuts its calls, so the administrator chooses the moment. Until then, weft
 * status names the host. */
static int upgrade_envoy(struct err *err)
{
    bool is_changed = false;

    if (envoy_unit_add_flags(&is_changed, err))
        return -1;
    if (!is_changed)
        return 0;
    fprintf(stderr, "weft: that takes effect with systemctl restart " ENVOY_UNIT
                    ", which closes Envoy's connections\n");
    return setup_reload_units(err);
}

static int set_up(const struct args *a)
{
    if (!args_has(a, "envoy"))
        return -1;
    return args_refuse(a, "remove", "with --envoy") ? EXIT_USAGE : setup_as_root(upgrade_envoy);
}

static const struct flag setup_flag = {
    "envoy", 0, FLAG_SWITCH, NULL,
    "Only add the drain time to a weft-envoy.service that lacks it. An upgrade does this."};
static const struct command_addition additions[] = {
    {"agent setup", &setup_flag, 1, "remove", set_up}, {0}};
static const char *const install_command[] = {SPAWN_SELF, "agent", "setup", "--envoy", NULL};
static const struct other_proxy proxy = {.name = "Envoy",
                                         .version = "envoy",
                                         .exists = local_envoy_exists,
                                         .status = status_envoy,
                                         .doctor = check_envoy};

const struct cli_module envoy_cli = {
    .commands = envoy_commands,
    .command_count = COUNT(envoy_commands),
    .follows = "grpc-bootstrap",
    .group = "services",
    .additions = additions,
    .print_status = print_hosts_with_one_server,
    .proxy = &proxy,
    .install_command = install_command,
};
