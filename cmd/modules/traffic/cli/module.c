/* weft top, and the incidents in the traffic that weft status shows. */
#include "cmd/cli/module.h"
#include "cmd/cli/screen.h"
#include "cmd/modules/traffic/cli/status_traffic.h"

#define FINDINGS 8u /* active ones on a terminal; half as many that have ended */

extern const struct command top_command;

static void print_status(enum status_place place, const struct status_page *page)
{
    if (place == STATUS_VERDICT) {
        status_print_lead(page->lead);
        status_print_destinations(page, "it calls", page->lead);
    } else if (place == STATUS_PROBLEMS) {
        status_print_findings(page, "\nTraffic:\n", node_get(page->status, STR("traffic")),
                              page->lead, screen_lines() == SIZE_MAX ? SIZE_MAX : FINDINGS);
    } else if (place == STATUS_INVENTORY) {
        status_print_traffic(page->status);
    } else if (place == STATUS_FIRST_NOTES) {
        status_print_findings(NULL, "", node_get(page->status, STR("trafficEnded")), NULL,
                              args_has(page->args, "since") ? SIZE_MAX : FINDINGS / 2);
    }
}

const struct cli_module traffic_cli = {
    .commands = &top_command,
    .command_count = 1,
    .follows = "tap",
    .group = "diagnosis",
    .add_history = status_add_earlier,
    .print_status = print_status,
};
