#include "cmd/cli/drain_checks.h"

#include <stdio.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "mesh/base/duration.h"

#define DAY_MS 86400000

bool drain_print_warnings(const struct node *first)
{
    for (const struct node *n = first; n; n = n->next)
        fprintf(stderr, "warning: %.*s\n", STR_ARG(n->text));
    return first != NULL;
}

bool drain_check_flags(const struct args *a)
{
    struct err err;

    if (drain_check_reason(str_from(args_text(a, "reason", "")), &err)) {
        fprintf(stderr, "weft: %s\n", err.text);
        return false;
    }
    return !(args_has(a, "keep-last") && args_refuse(a, "force", "with --keep-last"));
}

int drain_check_last(const struct args *a)
{
    if (!args_has(a, "keep-last"))
        return EXIT_DONE;
    fprintf(stderr, "weft: nothing was drained; --keep-last keeps the last instance, and weft "
                    "deploy restarts it without failing a call\n");
    return EXIT_CONFLICT;
}

bool drain_read_duration(const struct args *a, const char *flag, const char *otherwise, int64_t *ms)
{
    int64_t ns;

    if (!duration_parse(str_from(args_text(a, flag, otherwise)), &ns) || ns < 0 ||
        ns / 1000000 > DAY_MS) {
        fprintf(stderr, "weft: --%s takes a time of up to a day, such as %s\n", flag, otherwise);
        return false;
    }
    *ms = ns / 1000000;
    return true;
}

bool drain_read_timeout(const struct args *a, int64_t *ms)
{
    if (!args_has(a, "no-wait"))
        return drain_read_duration(a, "timeout", "2m", ms);
    *ms = 0;
    return !args_refuse(a, "timeout", "with --no-wait");
}

const struct node *drain_find(const struct node *drains, const char *service)
{
    for (const struct node *n = drains ? drains->first : NULL; n; n = n->next) {
        struct str name = node_text(n, "name");

        if (service && !strchr(service, '/') && str_starts(name, STR("default/")))
            name = str_sub(name, strlen("default/"), name.n);
        if (str_eq(name, str_from(service ? service : "*")))
            return n;
    }
    return NULL;
}

void drain_print_closed(const struct node *drain)
{
    if (node_uint(drain, "connections") > 0)
        printf("%.*s connections were still open at the deadline, and were closed\n",
               STR_ARG(node_text(drain, "connections")));
}

bool drain_is_returning(const struct node *drain)
{
    return str_eq(node_text(drain, "state"), STR("returning"));
}

bool drain_report_down(const struct node *drain)
{
    const struct node *first = drain_is_returning(drain) ? node_first(drain, "wasDown") : NULL;

    if (first)
        output_progress_clear();
    for (const struct node *n = first; n; n = n->next)
        fprintf(stderr, "note: %.*s was down before the drain, and is not waited for\n",
                STR_ARG(n->text));
    return first != NULL;
}

int drain_report_return(const struct node *drain, int64_t end_ms)
{
    const struct str said = node_text(drain, "reason"),
                     reason = said.n ? said : STR("its health is not known yet");

    if (screen_now_ms() < end_ms) {
        output_progress("waiting: %.*s", STR_ARG(reason));
        return -1;
    }
    output_progress_clear();
    fprintf(stderr, "weft: the drain has ended, but %.*s\n", STR_ARG(reason));
    return EXIT_TIMEOUT;
}
