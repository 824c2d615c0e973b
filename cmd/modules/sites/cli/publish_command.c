/* weft publish: serves a service as an HTTPS site, and lists the sites. */
#include <stdio.h>

#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/table.h"
#include "cmd/ctl/change_print.h"
#include "cmd/modules/sites/common/publish.h"
#include "cmd/modules/sites/common/publish_calls.h"
#include "mesh/base/limits.h"
#include "mesh/format/yaml.h"
#include "mesh/kinds/site.h"
#include "mesh/os/file.h"

static const struct table_column site_columns[] = {{"HOSTS", "hosts"},
                                                   {"DESTINATION", "destination"},
                                                   {"SERVED BY", "gateways[].host"},
                                                   {"RESTRICTED", "restrictions"},
                                                   {"CERTIFICATE", "certificate.state"},
                                                   {"ENDS", "certificate.notAfter"},
                                                   {"NEXT ORDER", "certificate.nextOrder"},
                                                   {"PROBLEM", "problem"},
                                                   {NULL, NULL}};

/* The documents, instead of a change. */
static bool wants_yaml(const struct args *a)
{
    return strcmp(args_text(a, "output", ""), "yaml") == 0;
}

static void print_documents(const struct node *documents)
{
    struct buf text;

    buf_init(&text, LIMIT_APPLY_BYTES);
    for (const struct node *n = documents->first; n; n = n->next) {
        buf_adds(&text, text.n ? "---\n" : "");
        yaml_write(n, &text);
    }
    fputs(buf_cstr(&text), stdout);
    buf_done(&text);
}

static void print_change(const struct call *change, const struct node *documents)
{
    if (documents && !args_has(change->args, "dry-run"))
        change_print_warnings(change->root);
    else if (documents && wants_yaml(change->args))
        print_documents(documents);
    else if (!output_response(change->args, &change->body))
        change_print(change->root);
}

static void print_site(const struct call *c, const struct node *site,
                       const struct site_spec *settings)
{
    if (output_is_json(c->args))
        output_node(site);
    else if (settings)
        printf("%.*s\n", STR_ARG(node_text(site, "command")));
}

static void print_refused(const struct call *dry_run)
{
    if (!output_response(dry_run->args, &dry_run->body))
        (void)change_print_diffs(dry_run->root);
}

/* A site that answers may have a problem with its next certificate. */
static void print_sites(const struct node *sites, struct arena *a)
{
    const struct node *rows = node_copy(a, node_get(sites, STR("items")));

    for (struct node *n = rows->first; n; n = n->next) {
        if (node_text(n, "problem").n == 0 && node_text(n, "certificate.problem").n > 0)
            node_set(n, STR("problem"), node_string(a, node_text(n, "certificate.problem")));
    }
    table_print(sites, rows, site_columns);
}

static int list_sites(struct call *c, const struct site_spec *settings)
{
    const struct node *sites;
    int code;

    if (publish_refuse_settings(c->user, settings, "without a host name") ||
        args_refuse(c->args, "remove dry-run message timeout", "without a host name"))
        return EXIT_USAGE;
    if (wants_yaml(c->args))
        return command_usage_error(
            "the sites are listed as text or json; for their documents: weft get all -A "
            "-l " SITE_LABEL " -o yaml");
    code = publish_fetch(c, "/v1/sites", "");
    sites = c->root;
    if (code >= 0)
        return code;
    if (output_response(c->args, &c->body))
        return EXIT_DONE;
    if (node_first(sites, "items"))
        print_sites(sites, &c->arena);
    else
        puts("no site is published; add one with: weft publish HOST --to SERVICE");
    for (const struct node *n = node_first(sites, "items"); n; n = n->next)
        publish_warn_of_gaps(c->user, n);
    return EXIT_DONE;
}

static struct site_spec read_settings(const struct args *a, struct arena *arena)
{
    struct site_spec site = {0};

    for (size_t i = 0; i < a->rest_count; i++)
        site_add(&site, SET_HOSTS, str_from(a->rest[i]), arena);
    for (size_t i = 0; i < a->given_count; i++) {
        for (enum site_setting id = SET_HOSTS + 1; id < SITE_SETTINGS; id++) {
            if (strcmp(a->given[i].flag->name, site_settings[id].flag) == 0)
                site_add(&site, id, str_from(a->given[i].value), arena);
        }
    }
    return site;
}

static int run_on_site(const struct args *a, struct site_spec *site, publish_fn *action)
{
    const struct publish_front front = {.show_change = print_change,
                                        .show_site = print_site,
                                        .show_refused = print_refused,
                                        .read_file = file_read_input,
                                        .waits = true,
                                        .exports = wants_yaml(a)};
    struct order_options options = {.is_dry_run = args_has(a, "dry-run"),
                                    .message = args_text(a, "message", NULL)};
    const bool removes = args_has(a, "remove");
    const int code = change_read_timeout(a, &options.wait_ms);

    if (code >= 0)
        return code;
    if (front.exports && (removes || !options.is_dry_run))
        return command_usage_error("-o yaml prints the documents of a site instead of storing "
                                   "them, and needs --dry-run");
    if ((options.is_dry_run && args_refuse(a, "timeout", "with --dry-run")) ||
        (removes && args_refuse(a, "timeout", "with --remove")))
        return EXIT_USAGE;
    return action(&a->user, &options, site, &front);
}

static int publish_run(const struct args *a)
{
    struct site_spec site;
    struct call c;

    call_init(&c, a);
    site = read_settings(a, &c.arena);
    if (a->rest_count == 0)
        return call_done(&c, list_sites(&c, &site));
    if (args_has(a, "remove"))
        return call_done(&c, run_on_site(a, &site, publish_remove));
    if (site.first != site.last || args_has(a, "dry-run"))
        return call_done(&c, run_on_site(a, &site, publish_change));
    if (args_refuse(a, "message timeout", "without a change"))
        return call_done(&c, EXIT_USAGE);
    return call_done(&c, run_on_site(a, &site, publish_show));
}

/* clang-format off */
static const struct flag publish_flags[] = {
#define SETTING(id, member, flag, letter, kind, value, removal, separator, help) \
    {flag, letter, FLAG_##kind, value, help},
#include "cmd/modules/sites/plan/settings.def"
#undef SETTING
    {"remove", 0, FLAG_SWITCH, NULL, "Delete the documents of the site."},
    {"dry-run", 0, FLAG_SWITCH, NULL, "Print the difference, and change nothing."},
    {"message", 'm', FLAG_TEXT, "TEXT", "Message for the history."},
    {"timeout", 0, FLAG_TEXT, "DURATION", "Give up waiting after this time (default 2m)."},
    {"output", 'o', FLAG_TEXT, "text|json|yaml", "Output format; yaml prints a dry run's documents."},
    CALL_SOCKET_FLAG,
};

static const struct command publish_command = {
    "publish", "[HOST...] [flags]", "Serve a service as an HTTPS site, or list the sites.",
    "Writes a Gateway, a VirtualService and a Credential whose certificate is ordered by ACME, "
    "which accepts the authority's terms of service. Port 80 redirects to HTTPS. The command "
    "returns when the site answers, or says why it does not. The documents stay, unless the "
    "change has broken a site that worked: that is undone.\n\n"
    "The first host names the site. A further command adds its hosts, changes what its flags name, "
    "and keeps the rest, also edits by hand. With --to, it says what it has kept. It repeats a failed order at once. "
    "With only a host, it prints the "
    "command that would make that site.\n\n"
    "A BACKEND is [NAMESPACE/]SERVICE[:PORT], ADDRESS:PORT, localhost:PORT on the gateway's host, "
    "unix:PATH, or a URL with http, https, https+insecure (any certificate) or h2c.\n\n"
    "  weft publish www.example.com example.com --to web\n"
    "  weft publish admin.example.com --to admin:8080 -n shop --allow 198.51.100.0/24\n"
    "  weft publish pve.example.com --to https+insecure://10.0.0.5:8006\n"
    "  weft publish www.example.com --strip-path /api=api --compress\n"
    "  weft publish example.org --redirect https://www.example.com\n"
    "  weft publish www.example.com\n"
    "  weft publish www.example.com --to web --dry-run -o yaml\n"
    "  weft publish www.example.com --remove\n"
    "  weft publish",
    publish_flags, COUNT(publish_flags), 0, ARGS_MAX, publish_run};
/* clang-format on */

const struct cli_module sites_cli = {
    .commands = &publish_command,
    .command_count = 1,
    .follows = "revert",
    .group = "changes",
};
