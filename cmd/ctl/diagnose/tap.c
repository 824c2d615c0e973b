/* weft tap: requests as they end, a line each. */
#include <stdio.h>
#include <stdlib.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/diagnose/requests.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"

#define POLL_MS 500

struct tap {
    struct requests requests;
    bool is_json;
    uint64_t left; /* requests still to show */
};

static void print_json(const struct node *n)
{
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    json_write(n, 0, &b);
    screen_print_json(buf_str(&b));
    putchar('\n');
    buf_done(&b);
}

/* The response lists the latest request first; the screen shows it last. */
static void print_all(struct tap *t, struct call *c)
{
    const struct node *items = node_get(c->root, STR("items"));
    size_t count = items ? items->count : 0, i = count;
    const struct node **all = ARENA_ARRAY(&c->arena, count + 1, const struct node *);
    struct str missed = node_text(c->root, "missed");

    for (const struct node *n = items ? items->first : NULL; n; n = n->next)
        all[--i] = n;
    for (i = 0; i < count && t->left > 0; i++, t->left--) {
        if (t->is_json)
            print_json(all[i]);
        else
            requests_print(all[i]);
    }
    if (missed.n > 0 && !str_eq(missed, STR("0")))
        fprintf(stderr, "weft: %.*s more ended and are not shown; filters leave room for others\n",
                STR_ARG(missed));
}

static bool read_flags(struct tap *t, const struct args *a, uint64_t *last)
{
    t->is_json = output_is_json(a);
    t->left = UINT64_MAX;
    if (args_has(a, "count") &&
        !str_uint(str_from(args_text(a, "count", "")), 1, UINT32_MAX, &t->left)) {
        fprintf(stderr, "weft: --count: write a number from 1 on\n");
        return false;
    }
    if (!str_uint(str_from(args_text(a, "last", "10")), 0, 1000, last)) {
        fprintf(stderr, "weft: --last: write a number from 0 to 1000\n");
        return false;
    }
    return requests_init(&t->requests, a);
}

static int show_waiting(struct tap *t)
{
    struct call c;
    int code = requests_send(&t->requests, &c, (struct requests_query){.waiting = true});

    if (code < 0)
        print_all(t, &c);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int tap_run(const struct args *a)
{
    struct call calls[2], *now = &calls[0], *before = NULL;
    uint64_t last;
    struct tap t = {0};
    int code;

    if (!read_flags(&t, a, &last))
        return EXIT_USAGE;
    if (args_has(a, "waiting")) {
        args_warn(a, "last", "with --waiting");
        return show_waiting(&t);
    }
    for (;;) {
        code = requests_send(
            &t.requests, now,
            (struct requests_query){.limit = before ? 0 : MAX(last, 1), .after = before});
        if (before)
            (void)call_done(before, 0);
        if (code >= 0)
            return call_done(now, code);
        if (before || last > 0)
            print_all(&t, now);
        if (t.left == 0 || !screen_wait(POLL_MS))
            return call_done(now, EXIT_DONE);
        before = now;
        now = &calls[now == &calls[0]];
    }
}

static const struct flag flags[] = {
    {"waiting", 'w', FLAG_SWITCH, NULL,
     "Show only requests that have waited for an answer for more than 2 s, and end."},
    {"last", 0, FLAG_TEXT, "N", "Begin with the last N requests that ended before (default 10)."},
    {"count", 'c', FLAG_TEXT, "N", "End after N requests."},
    {"output", 'o', FLAG_TEXT, "text|json",
     "Output format (default text); json has a line for each request."},
    REQUESTS_FLAGS,
};

const struct command tap_command = {
    "tap",
    "[flags]",
    "Show requests as they end.",
    "On the server, those of all hosts; elsewhere, those of this host. A call between two hosts is "
    "shown by both agents: \"out\" by the\n"
    "caller's, \"in\" by the service's. Nothing is sent to services; agents answer a query twice a "
    "second.\n\n"
    "  weft tap --service reviews --status 5xx\n  weft tap --source web --path /cart --count 20 -o "
    "json\n  weft tap --waiting",
    flags,
    COUNT(flags),
    0,
    0,
    tap_run};
