#include "cmd/ctl/diagnose/status_problems.h"

#include <stdio.h>

#include "cmd/cli/module.h"
#include "cmd/cli/screen.h"

static const char *proxy_name(const struct node *host)
{
    const struct other_proxy *proxy = other_proxy_of(host);

    return proxy ? proxy->name : NULL;
}

struct troubles status_troubles(struct arena *a, const struct node *status, size_t room)
{
    return troubles_find(a, status, room, proxy_name);
}

void status_print_troubles(const struct troubles *t, const struct trouble *shown)
{
    const char *heading = "\nProblems:\n";

    for (const struct trouble *one = t->first; one; one = one->next) {
        if (one == shown)
            continue;
        printf("%s", heading);
        heading = "";
        if (!one->is_sentence) {
            screen_print(one->cause);
            printf("\n  ");
        }
        screen_print(one->remedy);
        putchar('\n');
    }
    if (t->hosts_left_out > 0)
        printf("and %zu more hosts: weft status | less\n", t->hosts_left_out);
}
