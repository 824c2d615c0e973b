#include "cmd/ctl/change_wait.h"

#include <stdio.h>
#include <unistd.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/change_print.h"
#include "mesh/base/map.h"

#define POLL_FIRST_MS 50
#define POLL_MAX_MS   1000
#define REFUSAL_MS    2000 /* so long may a refusal be that of an earlier revision */
#define SILENCE_MS    3000 /* before the hosts that are missing are named */
#define HOSTS_SHOWN   20u

struct waiting {
    int64_t revision, checked; /* the revisions up to `checked` have left the change in place */
    struct map documents;      /* the keys of those of the change */
    struct arena arena;
    /* Names of the hosts to wait for even while they are away, and of those that have it. */
    struct map concerned, done;
    bool concerns_all, has_named;
    size_t missing, refusing;
};

static bool has_reached(const struct node *host, const char *member, int64_t revision)
{
    int64_t ignored;

    return str_int(node_text(host, member), revision, INT64_MAX, &ignored);
}

/* The server reports the new revision at once for a connected host that the change does not
 * concern. One that disconnects before it has the revision is still waited for. */
static bool is_missing(struct waiting *w, const struct node *host)
{
    struct str name = node_text(host, "name");

    if (!str_eq(node_text(host, "state"), STR("active")) || map_get(&w->done, name))
        return false;
    if (node_is_true(host, "connected"))
        map_put(has_reached(host, "revision", w->revision) ? &w->done : &w->concerned, name, w);
    return !map_get(&w->done, name) && (w->concerns_all || map_get(&w->concerned, name));
}

static bool is_refusing(const struct waiting *w, const struct node *host)
{
    return node_get(host, STR("refused")) && has_reached(host, "wanted", w->revision);
}

static const struct node *first_host(const struct call *c)
{
    const struct node *items = node_get(c->root, STR("items"));

    return items ? items->first : NULL;
}

static void count_hosts(struct waiting *w, const struct call *c)
{
    w->missing = w->refusing = 0;
    for (const struct node *n = first_host(c); n; n = n->next) {
        if (!is_missing(w, n))
            continue;
        w->missing++;
        w->refusing += is_refusing(w, n);
    }
}

static bool has_absent_host(struct waiting *w, const struct call *c)
{
    const struct node *n = first_host(c);

    while (n && (!is_missing(w, n) || node_is_true(n, "connected")))
        n = n->next;
    return n != NULL;
}

static void print_missing(struct waiting *w, const struct call *c)
{
    size_t shown = 0;

    for (const struct node *n = first_host(c); n && shown < HOSTS_SHOWN; n = n->next) {
        if (!is_missing(w, n))
            continue;
        shown++;
        fprintf(stderr, "  %.*s: ", STR_ARG(node_text(n, "name")));
        if (is_refusing(w, n))
            fprintf(stderr, "refuses it: %.*s\n", STR_ARG(node_text(n, "refused")));
        else if (node_is_true(n, "connected"))
            fprintf(stderr, "has not answered; it has revision %.*s\n",
                    STR_ARG(node_text(n, "revision")));
        else
            fprintf(stderr, "not connected since %.*s\n", STR_ARG(node_text(n, "lastSeen")));
    }
}

/* ---- later revisions ---- */

static const struct node *first_result(const struct node *answer)
{
    const struct node *results = node_get(answer, STR("results"));

    return results ? results->first : NULL;
}

static struct str key_of(struct arena *a, const struct node *result)
{
    struct str ns = node_text(result, "namespace");

    return arena_printf(a, "%.*s %.*s%s%.*s", STR_ARG(node_text(result, "kind")), STR_ARG(ns),
                        ns.n ? "/" : "", STR_ARG(node_text(result, "name")));
}

static void print_undone(const struct waiting *w, const struct node *later, struct str document)
{
    struct str action = node_text(later, "action"), number = node_text(later, "revision");

    fprintf(stderr, "weft: revision %lld ", (long long)w->revision);
    if (str_eq(action, STR("undo")))
        fprintf(stderr, "was undone, because it was not confirmed in time");
    else if (str_eq(action, STR("rollback")))
        fprintf(stderr, "was undone by a rollback");
    else
        fprintf(stderr, "was overwritten: %.*s has changed again", STR_ARG(document));
    fprintf(stderr, "; see weft show %.*s\n", STR_ARG(number));
}

/* A host with a later revision has the change only if no later revision has taken it back.
 * Returns -1 if none has, or an exit code; EXIT_UNREACHABLE comes with `err` and is not printed. */
static int check_later(struct waiting *w, const struct args *a, struct err *err)
{
    for (;; w->checked++) {
        struct call c;

        call_init(&c, a);
        if (call_send(&c, "GET",
                      arena_printf(&c.arena, "/v1/revisions/%lld", (long long)w->checked + 1),
                      "application/json", "application/json", STR_NONE, err))
            return call_done(&c, EXIT_UNREACHABLE);
        if (c.status == 503) {
            (void)err_set(err, ERR_IO, "the server cannot read its history");
            return call_done(&c, EXIT_UNREACHABLE);
        }
        if (c.status != 200)
            return call_done(&c, c.status == 404 ? -1 : call_refused(&c));
        for (const struct node *n = first_result(c.root); n; n = n->next) {
            struct str key = key_of(&c.arena, n);

            if (!map_get(&w->documents, key))
                continue;
            print_undone(w, c.root, key);
            return call_done(&c, EXIT_CONFLICT);
        }
        (void)call_done(&c, 0);
    }
}

/* ---- polling ---- */

/* A host acknowledges a Gateway even if it cannot listen on one of its ports. */
static int check_gateways(const struct waiting *w, const struct call *c)
{
    size_t count = 0;

    for (const struct node *host = first_host(c); host; host = host->next) {
        const struct node *blocked = node_get(host, STR("blockedGateways"));

        for (const struct node *n = blocked ? blocked->first : NULL; n; n = n->next) {
            if (map_get(&w->documents, node_text(n, "document")) && count++ < HOSTS_SHOWN)
                fprintf(stderr, "  %.*s: %.*s: %.*s\n", STR_ARG(node_text(host, "name")),
                        STR_ARG(node_text(n, "document")), STR_ARG(node_text(n, "problem")));
        }
    }
    if (count == 0)
        return EXIT_DONE;
    fprintf(stderr,
            "weft: revision %lld is stored, but a gateway cannot listen on its port; stop the "
            "program that holds it, or choose another port\n",
            (long long)w->revision);
    return EXIT_REFUSED;
}

static void warn_of_unsaved(const struct call *c)
{
    size_t count = 0;

    for (const struct node *n = first_host(c); n; n = n->next) {
        if (node_is_true(n, "unsaved") && count++ < HOSTS_SHOWN)
            fprintf(stderr,
                    "weft: warning: host %.*s cannot write its configuration, so after a reboot "
                    "without a server it would serve an older one; see weft status\n",
                    STR_ARG(node_text(n, "name")));
    }
}

/* Returns -1 to go on, or an exit code. A server that restarts meanwhile is waited for. The history
 * is read after the hosts, so that it has every revision that they report. */
static int poll_once(struct waiting *w, struct call *c, int64_t waited_ms, bool is_last)
{
    struct err err;
    int rc = call_send(c, "GET", STR("/v1/hosts"), "application/json", "application/json", STR_NONE,
                       &err);

    output_progress_clear();
    if (rc)
        return is_last ? command_failed(&err) : -1;
    if (c->status != 200)
        return call_refused(c);
    rc = check_later(w, c->args, &err);
    if (rc == EXIT_UNREACHABLE)
        return is_last ? command_failed(&err) : -1;
    if (rc >= 0)
        return rc;
    count_hosts(w, c);
    if (w->missing == 0) {
        warn_of_unsaved(c);
        return check_gateways(w, c);
    }
    if (is_last || (w->refusing == w->missing && waited_ms >= REFUSAL_MS)) {
        print_missing(w, c);
        fprintf(stderr,
                "weft: revision %lld is stored, but %zu host%s not have it; see weft status\n",
                (long long)w->revision, w->missing, w->missing == 1 ? " does" : "s do");
        return w->refusing == w->missing ? EXIT_REFUSED : EXIT_TIMEOUT;
    }
    if (!w->has_named && waited_ms >= SILENCE_MS && has_absent_host(w, c)) {
        fprintf(stderr, "weft: still waiting for:\n");
        print_missing(w, c);
        w->has_named = true;
    }
    output_progress("waiting: %zu of %zu hosts have revision %lld (%lld s)", w->done.count,
                    w->done.count + w->missing, (long long)w->revision,
                    (long long)waited_ms / 1000);
    return -1;
}

int change_wait(const struct args *a, const struct node *answer, int64_t timeout_ms, bool is_quiet)
{
    const struct node *hosts = node_get(answer, STR("hosts"));
    /* When a command is repeated, it is not known whom its first run concerned. */
    struct waiting w = {.concerns_all = change_count(answer) == 0};
    int64_t start_ms = screen_now_ms(), pause_ms = POLL_FIRST_MS;
    int code = -1;

    if (!str_int(node_text(answer, "revision"), 0, INT64_MAX, &w.revision))
        return EXIT_UNREACHABLE;
    w.checked = w.revision;
    arena_init(&w.arena);
    map_init(&w.documents);
    for (const struct node *n = first_result(answer); n; n = n->next)
        map_put(&w.documents, key_of(&w.arena, n), &w);
    map_init(&w.concerned);
    map_init(&w.done);
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next)
        map_put(&w.concerned, n->text, &w);
    (void)fflush(stdout);
    while (code < 0) {
        int64_t waited_ms = screen_now_ms() - start_ms;
        struct call c;

        call_init(&c, a);
        code = call_done(&c, poll_once(&w, &c, waited_ms, waited_ms >= timeout_ms));
        if (code < 0)
            (void)usleep((useconds_t)MIN(pause_ms, timeout_ms - waited_ms) * 1000);
        pause_ms = MIN(pause_ms * 3 / 2, POLL_MAX_MS);
    }
    if (code == EXIT_DONE && !is_quiet)
        printf("all hosts concerned have revision %lld\n", (long long)w.revision);
    map_done(&w.concerned);
    map_done(&w.done);
    map_done(&w.documents);
    arena_done(&w.arena);
    return code;
}
