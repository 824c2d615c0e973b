#include "cmd/operation/change_wait.h"

#include "cmd/common/tell.h"
#include "mesh/base/clock.h"
#include "mesh/base/map.h"

#define POLL_FIRST_MS 50
#define POLL_MAX_MS   1000
#define REFUSAL_MS    2000 /* so long may a refusal be that of an earlier revision */
#define SILENCE_MS    3000 /* before the hosts that are missing are named */
#define BRIEF_MS      3000 /* see change_check_guards() */
#define HOSTS_SHOWN   20u

struct waiting {
    const struct api_user *user;
    int64_t revision, checked; /* the revisions up to `checked` have left the change in place */
    struct map documents;      /* the keys of those of the change */
    struct map policies;       /* the same, and those that it would have changed */
    struct arena arena;
    /* Names of the hosts to wait for even while they are away, and of those that have it. */
    struct map concerned, done;
    bool concerns_all, has_named, is_of_part;
    size_t missing, refusing;
};

static bool changes(const struct node *result)
{
    struct str text = node_text(result, "result");

    return !str_eq(text, STR("unchanged")) && !str_eq(text, STR("absent"));
}

size_t change_count(const struct node *answer)
{
    size_t count = 0;

    for (const struct node *n = node_first(answer, "results"); n; n = n->next)
        count += changes(n);
    return count;
}

int change_check_hold(const struct api_user *user, const struct node *answer)
{
    const struct str cause = node_text(answer, "held");

    if (cause.n == 0)
        return -1;
    return tell_error(user, EXIT_REFUSED, "revision %.*s is stored, but reaches no host yet: %.*s",
                      STR_ARG(node_text(answer, "revision")), STR_ARG(cause));
}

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

static void list_missing(struct waiting *w, const struct call *c)
{
    size_t shown = 0;

    for (const struct node *n = first_host(c); n && shown < HOSTS_SHOWN; n = n->next) {
        const struct str name = node_text(n, "name");

        if (!is_missing(w, n))
            continue;
        shown++;
        if (is_refusing(w, n))
            tell(w->user, TELL_DETAIL, "%.*s: refuses it: %.*s", STR_ARG(name),
                 STR_ARG(node_text(n, "refused")));
        else if (node_is_true(n, "connected"))
            tell(w->user, TELL_DETAIL, "%.*s: has not answered; it has revision %.*s",
                 STR_ARG(name), STR_ARG(node_text(n, "revision")));
        else
            tell(w->user, TELL_DETAIL, "%.*s: not connected since %.*s", STR_ARG(name),
                 STR_ARG(node_text(n, "lastSeen")));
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

static int report_undone(struct waiting *w, const struct node *later, struct str document)
{
    const struct str action = node_text(later, "action");
    struct str how =
        arena_printf(&w->arena, "overwritten: %.*s has changed again", STR_ARG(document));

    if (str_eq(action, STR("undo")))
        how = STR("undone, because it was not confirmed in time");
    else if (str_eq(action, STR("rollback")))
        how = STR("undone by a rollback");
    return tell_error(w->user, EXIT_CONFLICT, "revision %lld was %.*s; see weft show %.*s",
                      (long long)w->revision, STR_ARG(how), STR_ARG(node_text(later, "revision")));
}

/* A host with a later revision has the change only if no later revision has taken it back.
 * Returns -1 if none has, or an exit code; EXIT_UNREACHABLE comes with `err` and is not printed. */
static int check_later(struct waiting *w, const struct api_user *user, struct err *err)
{
    for (;; w->checked++) {
        bool is_harmless;
        struct call c;

        call_init_for(&c, user);
        if (call_send_json(&c, "GET",
                           arena_printf(&c.arena, "/v1/revisions/%lld", (long long)w->checked + 1),
                           err))
            return call_done(&c, EXIT_UNREACHABLE);
        if (c.status == 503) {
            (void)err_set(err, ERR_IO, "the server cannot read its history");
            return call_done(&c, EXIT_UNREACHABLE);
        }
        if (c.status != 200)
            return call_done(&c, c.status == 404 ? -1 : call_refused(&c));
        is_harmless =
            w->is_of_part && !str_has_word(STR("undo rollback"), node_text(c.root, "action"));
        for (const struct node *n = first_result(c.root); n && !is_harmless; n = n->next) {
            struct str key = key_of(&c.arena, n);

            if (map_get(&w->documents, key))
                return call_done(&c, report_undone(w, c.root, key));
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
                tell(w->user, TELL_DETAIL, "%.*s: %.*s: %.*s", STR_ARG(node_text(host, "name")),
                     STR_ARG(node_text(n, "document")), STR_ARG(node_text(n, "problem")));
        }
    }
    if (count == 0)
        return EXIT_DONE;
    tell(c->user, TELL_ERROR,
         "revision %lld is stored, but a gateway cannot listen on its port; stop the "
         "program that holds it, or choose another port",
         (long long)w->revision);
    return EXIT_REFUSED;
}

/* A host acknowledges a policy even if it cannot close a port that leads past it. */
static int check_exposures(const struct waiting *w, const struct call *c)
{
    size_t count = 0;

    for (const struct node *host = first_host(c); host; host = host->next) {
        const struct node *n = node_first(host, "exposure.policies");

        while (n && !map_get(&w->policies, n->text))
            n = n->next;
        if (n && has_reached(host, "revision", w->revision) && count++ < HOSTS_SHOWN)
            tell(w->user, TELL_DETAIL, "%.*s: %.*s", STR_ARG(node_text(host, "name")),
                 STR_ARG(node_text(host, "exposure.problem")));
    }
    if (count == 0)
        return EXIT_DONE;
    return tell_error(c->user, EXIT_FINDINGS,
                      "revision %lld is stored, but a port stays open on %zu host%s",
                      (long long)w->revision, count, count == 1 ? "" : "s");
}

static void warn_of_unsaved(const struct call *c)
{
    size_t count = 0;

    for (const struct node *n = first_host(c); n; n = n->next) {
        if (node_is_true(n, "unsaved") && count++ < HOSTS_SHOWN)
            tell(c->user, TELL_WARNING,
                 "host %.*s cannot write its configuration, so after a reboot "
                 "without a server it would serve an older one; see weft status",
                 STR_ARG(node_text(n, "name")));
    }
}

/* Returns -1 to go on, or an exit code. A server that restarts meanwhile is waited for. The history
 * is read after the hosts, so that it has every revision that they report. */
static int poll_once(struct waiting *w, struct call *c, int64_t waited_ms, bool is_last)
{
    struct err err;
    int rc = call_send_json(c, "GET", STR("/v1/hosts"), &err);

    tell_progress(c->user, STR_NONE);
    if (rc)
        return is_last ? tell_failure(c->user, &err) : -1;
    if (c->status != 200)
        return call_refused(c);
    rc = w->documents.count > 0 ? check_later(w, c->user, &err) : -1;
    if (rc == EXIT_UNREACHABLE)
        return is_last ? tell_failure(c->user, &err) : -1;
    if (rc >= 0)
        return rc;
    count_hosts(w, c);
    if (w->missing == 0) {
        warn_of_unsaved(c);
        rc = check_gateways(w, c);
        return rc == EXIT_DONE ? check_exposures(w, c) : rc;
    }
    if (is_last || (w->refusing == w->missing && waited_ms >= REFUSAL_MS)) {
        list_missing(w, c);
        tell(c->user, TELL_ERROR,
             "revision %lld is stored, but %zu host%s not have it; see weft status",
             (long long)w->revision, w->missing, w->missing == 1 ? " does" : "s do");
        return w->refusing == w->missing ? EXIT_REFUSED : EXIT_TIMEOUT;
    }
    if (!w->has_named && c->user->progress && waited_ms >= SILENCE_MS && has_absent_host(w, c)) {
        tell(c->user, TELL_FACT, "still waiting for:");
        list_missing(w, c);
        w->has_named = true;
    }
    tell_progress(c->user,
                  arena_printf(&c->arena, "waiting: %zu of %zu hosts have revision %lld (%lld s)",
                               w->done.count, w->done.count + w->missing, (long long)w->revision,
                               (long long)waited_ms / 1000));
    return -1;
}

/* Only a port that is known to stay open is a failure. */
static int poll_briefly(struct waiting *w, struct call *c, int64_t waited_ms, bool is_last)
{
    (void)waited_ms;
    if (!call_try_json(c, "GET", STR("/v1/hosts")))
        return EXIT_DONE;
    count_hosts(w, c);
    return w->missing > w->refusing && !is_last ? -1 : check_exposures(w, c);
}

typedef int poll_fn(struct waiting *w, struct call *c, int64_t waited_ms, bool is_last);

static int wait_for(const struct api_user *user, const struct node *answer, int64_t timeout_ms,
                    poll_fn *poll, bool is_quiet, bool is_of_part)
{
    const struct node *hosts = node_get(answer, STR("hosts"));
    /* When a command is repeated, it is not known whom its first run concerned. */
    struct waiting w = {.user = user,
                        .concerns_all = change_count(answer) == 0 && !is_of_part,
                        .is_of_part = is_of_part};
    int64_t start_ms = clock_running_ms(), pause_ms = POLL_FIRST_MS;
    int code = -1;

    if (!str_int(node_text(answer, "revision"), 0, INT64_MAX, &w.revision))
        return EXIT_UNREACHABLE;
    w.checked = w.revision;
    arena_init(&w.arena);
    map_init(&w.documents);
    for (const struct node *n = first_result(answer); n; n = n->next) {
        map_put(&w.documents, key_of(&w.arena, n), &w);
        map_put(&w.policies, key_of(&w.arena, n), &w);
    }
    for (const struct node *n = node_first(answer, "policies"); n; n = n->next)
        map_put(&w.policies, key_of(&w.arena, n), &w);
    map_init(&w.concerned);
    map_init(&w.done);
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next)
        map_put(&w.concerned, n->text, &w);
    while (code < 0) {
        int64_t waited_ms = clock_running_ms() - start_ms;
        struct call c;

        call_init_for(&c, user);
        code = call_done(&c, poll(&w, &c, waited_ms, waited_ms >= timeout_ms));
        if (code < 0 && !call_pause(user, MIN(pause_ms, timeout_ms - waited_ms)))
            code = EXIT_TIMEOUT;
        pause_ms = MIN(pause_ms * 3 / 2, POLL_MAX_MS);
    }
    if (code == EXIT_DONE && !is_quiet)
        tell(user, TELL_RESULT, "all hosts concerned have revision %lld", (long long)w.revision);
    map_done(&w.concerned);
    map_done(&w.done);
    map_done(&w.documents);
    map_done(&w.policies);
    arena_done(&w.arena);
    return code;
}

int change_wait(const struct api_user *user, const struct node *answer, int64_t timeout_ms,
                bool is_quiet)
{
    return wait_for(user, answer, timeout_ms, poll_once, is_quiet, false);
}

int change_wait_for_part(const struct api_user *user, const struct node *answer, int64_t timeout_ms,
                         bool is_quiet)
{
    return wait_for(user, answer, timeout_ms, poll_once, is_quiet, true);
}

int change_check_guards(const struct api_user *user, const struct node *answer)
{
    return wait_for(user, answer, BRIEF_MS, poll_briefly, true, true);
}
