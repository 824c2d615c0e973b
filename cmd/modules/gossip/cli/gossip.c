/* weft gossip: enable and disable gossip by zone, and rotate its keys. */
#include "cmd/modules/gossip/cli/gossip.h"

#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/cli/table.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"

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
    code = call_ask(&c, "GET", STR("/v1/gossip"), "application/json", "application/json", STR_NONE);
    if (code < 0 && !output_response(a, &c.body))
        table_print(c.root, node_get(c.root, STR("items")), columns);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int change(const struct args *a, struct str path, const char *done)
{
    struct call c;
    struct buf body;
    struct json_writer w = json_writer(&body);
    int code;

    call_init(&c, a);
    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_cstr(&w, "zone", zone_name(a));
    json_end(&w);
    code = call_ask(&c, "POST", path, "application/json", "application/json", buf_str(&body));
    buf_done(&body);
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

const struct command gossip_commands[] = {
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
