/* weft gossip enables and disables gossip by zone, and rotates its keys. weft status shows a host's
 * neighbours. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/cli/table.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

static const char *zone_name(const struct args *a)
{
    return a->rest_count ? a->rest[0] : "";
}

static int list_run(const struct args *a)
{
    static const struct table_column columns[] = {
        {"ZONE", "zone"}, {"HOSTS", "hosts"}, {"KEY", "key"}, {"ROTATED", "rotated"}, {NULL, NULL}};
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask_json(&c, "GET", STR("/v1/gossip"));
    if (code < 0 && !output_response(a, &c.body))
        table_print(c.root, node_get(c.root, STR("items")), columns);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int change(const struct args *a, struct str path, const char *done)
{
    struct call c;
    int code;

    call_init(&c, a);
    json_cstr(call_object(&c), "zone", zone_name(a));
    code = call_ask_json(&c, "POST", path);
    if (code < 0 && !output_response(a, &c.body))
        output_text("%s %s%s\n", a->rest_count ? "zone" : "hosts",
                    a->rest_count ? zone_name(a) : "without a locality", done);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int enable_run(const struct args *a)
{
    return change(a, STR("/v1/gossip/enable"),
                  ": gossip is on, at port 7946 (UDP and TCP) where agent.ini says no other");
}

static int disable_run(const struct args *a)
{
    return change(a, STR("/v1/gossip/disable"), ": gossip is off");
}

static int rotate_run(const struct args *a)
{
    return change(a, STR("/v1/gossip/rotate"),
                  ": a new key is given out; in a minute the old one is refused");
}

static const struct flag flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

static const struct command gossip_commands[] = {
    {"gossip list", "", "List the zones whose hosts monitor each other by gossip.", NULL, flags,
     COUNT(flags), 0, 0, list_run},
    {"gossip enable", "[ZONE]", "Let the hosts of a zone monitor each other by gossip.",
     "ZONE is REGION/ZONE as in the locality of agent.ini; without it, hosts that have no locality "
     "are meant.\n"
     "A host that does not answer its neighbours is used last within seconds, also while no server "
     "is up.\n\n"
     "  weft gossip enable eu-west/a",
     flags, COUNT(flags), 0, 1, enable_run},
    {"gossip disable", "[ZONE]", "Stop gossip in a zone.", NULL, flags, COUNT(flags), 0, 1,
     disable_run},
    {"gossip rotate", "[ZONE]", "Replace the gossip key of a zone.",
     "Takes a minute and interrupts nothing. Ejecting a host of the zone does the same.", flags,
     COUNT(flags), 0, 1, rotate_run},
};

/* If gossip is on, print how many neighbours respond and which do not. */
static void print_neighbours(enum status_place place, const struct status_page *page)
{
    const struct node *gossip = node_get(page->status, STR("gossip"));
    const struct node *away = node_get(gossip, STR("away"));
    struct str zone = node_text(gossip, "zone");
    int64_t alive = 0;

    if (place != STATUS_AGENT || !away ||
        !str_int(node_text(gossip, "alive"), 0, INT32_MAX, &alive))
        return;
    printf("neighbours  %lld answer%s%.*s", (long long)MAX(alive - 1, 0), zone.n ? " in zone " : "",
           STR_ARG(zone));
    for (const struct node *n = away->first; n; n = n->next) {
        printf(n == away->first ? ", not " : ", ");
        screen_print(node_text(n, "host"));
    }
    putchar('\n');
}

const struct cli_module gossip_cli = {
    .commands = gossip_commands,
    .command_count = COUNT(gossip_commands),
    .follows = "provider check",
    .group = "hosts",
    .print_status = print_neighbours,
};
