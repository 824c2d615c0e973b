/* What weft status and the API say about the certificates of ACME. */
#include "cmd/modules/acme/server/acme_parts.h"

#include "cmd/modules/acme/server/acme_rows.h"
#include "cmd/server/api/call/api_call.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/kinds/credential.h"
#include "mesh/os/problems.h"

#define SLOW_ORDER_MS 3600000 /* after which an order is reported */

/* `next_ms` is the time of the next attempt, or 0. */
static void add_problem(const struct acme_item *i, struct str reason, int64_t next_ms,
                        struct problems *p)
{
    bool is_issued = i->chain.n > 0 && !str_eq(i->directory, STR(ACME_FORMER));
    struct buf text;

    if (reason.n == 0)
        return;
    buf_init(&text, LIMIT_OBJECT_BYTES);
    buf_printf(&text, "%s Credential %.*s: %.*s",
               is_issued ? "the certificate cannot be renewed or extended for"
                         : "no certificate was issued for",
               STR_ARG(i->name), STR_ARG(reason));
    if (i->chain.n > 0) {
        buf_printf(&text, "; the one in use %s at ",
                   i->end_ms > loop_wall_ms(i->all->server->loop) ? "expires" : "expired");
        time_format(&text, i->end_ms, false);
        if (!acme_covers_all(i->hosts, i->wanted))
            buf_printf(&text, " and is only for %.*s", STR_ARG(i->hosts));
    }
    if (next_ms) {
        buf_adds(&text, "; the next attempt is at ");
        time_format(&text, next_ms, false);
        if (next_ms > i->allowed_ms)
            buf_adds(&text, ", or at once if you repeat weft publish or change the Credential");
    }
    problems_add(p, PROBLEM_ACME_ORDER, "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
}

void acme_problems(const struct api *api, const struct map *elsewhere, struct problems *p)
{
    const struct acme *a = acme_of_server(api->server);
    const struct map_entry *e;

    (void)elsewhere;
    for (size_t k = 0; a->job.is_running && (e = map_each(&a->items, &k));) {
        const struct acme_item *i = e->value;

        if (!i->is_present)
            continue;
        if (i->is_unsaved)
            add_problem(i, STR("it cannot be stored; check the server's disk"), 0, p);
        add_problem(i, i->problem, i->order ? 0 : i->next_ms, p);
        add_problem(i, i->unfit, 0, p);
        if (i->order && loop_wall_ms(a->server->loop) - i->ordered_ms > SLOW_ORDER_MS)
            add_problem(i, STR("its order has been open for more than an hour"), 0, p);
    }
}

struct acme_status acme_status(const struct acme *a, const struct object *credential)
{
    const struct acme_item *i = acme_item_of((struct acme *)(uintptr_t)a, credential, false);
    const struct credential_acme *acme = acme_of(credential);
    struct acme_status status = {0};

    if (!i || !acme)
        return status;
    status.chain = i->chain;
    status.is_former = i->chain.n > 0 && !str_eq(i->directory, acme_directory_of(acme));
    if (!a->job.is_running)
        return status;
    status.is_ordering = i->order || i->is_unchecked || i->is_spreading;
    status.problem = i->problem.n ? i->problem : i->unfit;
    if (!i->order && i->problem.n)
        status.next_ms = i->next_ms;
    else if (!i->order && i->chain.n && !status.is_former)
        status.next_ms = MAX(i->renew_ms, i->next_ms);
    return status;
}
