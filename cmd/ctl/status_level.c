#include "cmd/ctl/status_level.h"

#include <stdio.h>

#include "cmd/cli/screen.h"
#include "mesh/base/text.h"
#include "mesh/format/node.h"

#define NAMES_SHOWN 3

/* Print a line such as "0.2: Gateways merge repeated slashes in paths (default/edge)". */
static void print_change(const struct node *change)
{
    const struct node *names = node_get(change, STR("names"));
    struct str text = node_text(change, "text");
    uint64_t count = 0, shown = 0;

    printf("  ");
    screen_print(node_text(change, "level"));
    printf(": ");
    screen_print(str_ends(text, STR(".")) ? str_sub(text, 0, text.n - 1) : text);
    for (const struct node *n = names ? names->first : NULL; n && shown < NAMES_SHOWN;
         n = n->next) {
        printf(shown++ ? ", " : " (");
        screen_print(n->text);
    }
    if (str_uint(node_text(change, "count"), 0, UINT32_MAX, &count) && count > shown)
        printf(" and %llu more", (unsigned long long)(count - shown));
    printf("%s\n", shown ? ")" : "");
}

void status_print_level(const struct node *status)
{
    const struct node *changes = node_path(status, "higherLevel.changes");

    if (!changes)
        return;
    printf("note: the compatibility level is ");
    screen_print(node_text(status, "compatibilityLevel"));
    printf("; level ");
    screen_print(node_text(status, "higherLevel.level"));
    printf(" would change %s\n", changes->first ? "this:" : "nothing for this mesh today");
    for (const struct node *n = changes->first; n; n = n->next)
        print_change(n);
    printf("  to raise it, ");
    screen_print(node_text(status, "higherLevel.remedy"));
    putchar('\n');
}
