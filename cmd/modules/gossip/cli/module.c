/* weft gossip, and the line of weft status about a host's neighbours. */
#include <stdio.h>

#include "cmd/cli/module.h"
#include "cmd/cli/screen.h"
#include "cmd/modules/gossip/cli/gossip.h"
#include "mesh/format/node.h"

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
