/* /v1/audit: reading, searching and checking the audit log. */
#include <ctype.h>

#include "cmd/server/api/call/api_page.h"
#include "cmd/server/api/dispatch/api_slices.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/activity.h"
#include "mesh/base/text.h"
#include "store/records/ledger.h"

/* Limit (Servers): Rows of the audit log that one request searches.
 * If exceeded: The page is shorter or empty, and has `continue`. */
#define SEARCHED_ROWS 2000u

const char *const api_audit_query[] = {"limit",  "continue", "actor", "action",
                                       "object", "since",    "until", NULL};

/* Empty texts fit every row. */
struct filter {
    struct str actor, action, object;
    int64_t since_ms, until_ms;
    bool is_given;
};

static bool read_text(struct api_call *c, const char *name, struct filter *f, struct str *out)
{
    const bool is_given = reply_query(c->r, str_from(name), &c->arena, out);

    f->is_given |= is_given;
    return is_given;
}

/* Returns false after responding. */
static bool read_filter(struct api_call *c, struct filter *f)
{
    struct str since, until;

    *f = (struct filter){.since_ms = INT64_MIN, .until_ms = INT64_MAX};
    (void)read_text(c, "actor", f, &f->actor);
    (void)read_text(c, "action", f, &f->action);
    (void)read_text(c, "object", f, &f->object);
    if ((!read_text(c, "since", f, &since) || time_parse(since, &f->since_ms)) &&
        (!read_text(c, "until", f, &until) || time_parse(until, &f->until_ms)))
        return true;
    reply_problem(c->r, 400, "Bad Request",
                  "since and until are times such as 2026-01-31T12:00:00Z");
    return false;
}

/* Does the text begin with this part, in any case of ASCII letters? The name of a login has '_' for
 * unusual characters, so that stands for any punctuation. */
static bool begins(struct str text, struct str part)
{
    size_t i = 0;

    while (i < part.n && i < text.n &&
           (str_eq_nocase(str_sub(text, i, 1), str_sub(part, i, 1)) ||
            (text.p[i] == '_' && !isalnum((unsigned char)part.p[i]))))
        i++;
    return i == part.n;
}

static bool contains(struct str text, struct str part)
{
    for (size_t at = 0; at + part.n <= text.n; at++) {
        if (part.n == 0 || begins(str_sub(text, at, part.n), part))
            return true;
    }
    return false;
}

/* "host" stands for host.join, host.eject and so on, and "login" for operator.login. */
static bool is_action(struct str action, struct str wanted)
{
    struct str rest = action, group;

    return wanted.n == 0 || str_eq(action, wanted) ||
           (str_cut(&rest, '.', &group) && (str_eq(group, wanted) || str_eq(rest, wanted)));
}

/* A login is found by the name of its credential, which is the object of its row. */
static bool has_actor(const struct ledger_audit *row, struct str part)
{
    return contains(row->actor, part) || contains(row->job, part) ||
           (str_eq(row->action, STR("operator.login")) && contains(row->object, part));
}

/* Does the object, or KIND/NAMESPACE/NAME of a changed document, have this part? */
static bool has_object(const struct ledger_row *row, struct str part, struct arena *a)
{
    if (contains(row->audit.object, part))
        return true;
    for (const struct node *n = row->documents ? row->documents->first : NULL; n; n = n->next) {
        if (contains(arena_printf(a, "%.*s/%.*s/%.*s", STR_ARG(node_text(n, "kind")),
                                  STR_ARG(node_text(n, "namespace")),
                                  STR_ARG(node_text(n, "name"))),
                     part))
            return true;
    }
    return false;
}

static bool fits(const struct filter *f, const struct ledger_row *row, struct arena *a)
{
    const struct ledger_audit *x = &row->audit;
    const int64_t first_ms = x->count > 1 ? x->first_ms : x->now_ms;

    return x->now_ms >= f->since_ms && first_ms <= f->until_ms && is_action(x->action, f->action) &&
           has_actor(x, f->actor) && has_object(row, f->object, a);
}

void api_list_audit(struct api_call *c)
{
    size_t count, searched, next = 0, found = 0;
    struct ledger_row *rows;
    struct json_writer *w;
    struct api_page page;
    struct filter filter;
    int64_t before, last = 0;
    struct err err;

    if (!api_page_read_numbered(c, &page, &before) || !read_filter(c, &filter))
        return;
    searched = filter.is_given ? SEARCHED_ROWS : page.limit;
    if (ledger_audit_list(c->server->store, before, searched + 1, &c->arena, &rows, &count, &err)) {
        reply_err(c->r, &err);
        return;
    }
    for (; next < MIN(count, searched) && found < page.limit; next++) {
        last = rows[next].number;
        if (fits(&filter, &rows[next], &c->arena))
            rows[found++] = rows[next];
    }
    if (next < count)
        api_page_continue_before(c, &page, last);
    w = api_page_begin(c, &page);
    for (size_t i = 0; i < found; i++)
        json_raw(w, NULL, rows[i].json);
    api_end(c, 200);
}

void api_collect_audit(struct api_call *c)
{
    struct err err;

    if (activity_collect(c->server->activity, &err)) {
        reply_err(c->r, &err);
        return;
    }
    (void)api_begin(c);
    api_end(c, 200);
}

/* ---- the chain ---- */

/* Check a page of rows. A broken chain is a result, and no error of the request. */
static enum api_progress walk(struct api_slices *l)
{
    struct ledger_chain *chain = l->items;
    struct json_writer *w;
    bool is_done = false;
    struct err err;
    const int rc = ledger_audit_verify_step(l->call.server->store, chain, &is_done, &err);

    if (rc && err.code != ERR_CONFLICT) {
        api_slices_free(l);
        reply_err(l->call.r, &err);
        return API_ANSWERED;
    }
    if (rc == 0 && !is_done)
        return API_GOING;
    w = api_begin(&l->call);
    json_bool(w, "whole", rc == 0);
    if (rc) {
        json_cstr(w, "detail", err.text);
    } else {
        json_int(w, "rows", chain->rows);
        json_int(w, "last", chain->n);
        json_cstr(w, "hash", chain->hash);
    }
    return API_READY;
}

static void end_walk(struct api_slices *l)
{
    api_end(&l->call, 200);
}

void api_verify_audit(struct api_call *c)
{
    struct api_slices *l = api_slices_new(c);

    l->items = ARENA_NEW(&l->call.arena, struct ledger_chain);
    l->gather = walk;
    api_slices_run(l, NULL, end_walk);
}
