#include "cmd/ctl/hosts/host_drain.h"

#include <stdio.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/drain_checks.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/common/drain_warning.h"
#include "mesh/base/duration.h"

#define DEADLINE    "30s"
#define POLL_US     200000
#define RETURN_MS   1000  /* for the end of a drain to reach callers */
#define NOTICE_MS   3000  /* for the server to list an announced drain */
#define PATIENCE_MS 60000 /* beyond the deadline, for an agent that is away */

static void forget_response(struct call *c)
{
    buf_clear(&c->body);
    arena_done(&c->arena);
    arena_init(&c->arena);
}

/* Get the host, or post an action. `deadline` may be NULL. An announcement makes the instances a
 * last resort for a moment; its failure is not printed, because the drain reports its own. */
static int ask(struct call *c, const char *action, const char *deadline, bool announces)
{
    struct json_writer *w = *action ? call_object(c) : NULL;
    struct str path;

    if (w && c->args->rest_count > 1)
        json_cstr(w, "service", c->args->rest[1]);
    if (w && deadline)
        json_cstr(w, "deadline", deadline);
    if (announces)
        json_bool(w, "announce", true);
    else if (str_eq(str_from(action), STR("/drain")))
        json_str_if(w, "reason", str_from(args_text(c->args, "reason", "")));
    forget_response(c);
    path = arena_printf(&c->arena, "/v1/hosts/%s%s",
                        call_escaped(&c->arena, str_from(c->args->rest[0])), action);
    if (announces)
        return call_try_json(c, "POST", path) ? -1 : EXIT_CONFLICT;
    return call_ask_json(c, w ? "POST" : "GET", path);
}

static const char *describe_target(const struct args *a)
{
    return a->rest_count > 1 ? a->rest[1] : "all its services";
}

static const struct node *find_drain(struct call *c)
{
    return drain_find(node_get(c->root, STR("drains")),
                      c->args->rest_count > 1 ? c->args->rest[1] : NULL);
}

/* Returns -1 once the host is drained, or an exit code. */
static int wait_for_drain(struct call *c, int64_t deadline_ms)
{
    const int64_t start_ms = screen_now_ms();
    int code;

    while ((code = ask(c, "", NULL, false)) < 0) {
        const struct node *drain = find_drain(c);
        bool is_reported = node_get(c->root, STR("drains")) != NULL;
        int64_t ms = screen_now_ms() - start_ms;

        output_progress_clear();
        if (is_reported && (!drain || drain_is_returning(drain))) {
            fprintf(stderr, "weft: it was brought back into use meanwhile\n");
            return EXIT_CONFLICT;
        }
        if (str_eq(node_text(drain, "state"), STR("drained")))
            return -1;
        if (ms >= deadline_ms + PATIENCE_MS) {
            fprintf(stderr, "weft: the agent has not reported the end of the drain: weft status\n");
            return EXIT_TIMEOUT;
        }
        output_progress("draining: waiting for callers and connections (%lld s)",
                        (long long)ms / 1000);
        (void)usleep(POLL_US); /* a signal only shortens it */
    }
    return code;
}

static struct drain_target target_of(const struct args *a)
{
    return (struct drain_target){str_from(a->rest[0]),
                                 str_from(a->rest_count > 1 ? a->rest[1] : "")};
}

/* Returns true if the service would have no instance left. */
static bool warn_if_last(struct call *c, const struct node *item)
{
    const struct drain_target t = target_of(c->args);
    const struct str warning = drain_warning(&t, item, &c->arena);

    if (warning.n)
        fprintf(stderr, "warning: %.*s\n", STR_ARG(warning));
    return warning.n > 0;
}

static int list_instances(struct call *c)
{
    forget_response(c);
    return call_ask_json(c, "GET", STR("/v1/endpoints"));
}

/* Does the drain take instances that other drains count on, and would all be replaced? */
static bool needs_notice(struct call *c)
{
    const struct drain_target t = target_of(c->args);
    bool is_counted_on = false;

    for (const struct node *n = node_first(c->root, "items"); n; n = n->next) {
        const struct node *own = drain_taken_instance(&t, n, &c->arena);

        if (own && !drain_leaves_instance(&t, n))
            return false;
        is_counted_on |= own && !node_is_true(own, "lastResort");
    }
    return is_counted_on;
}

/* Returns -1 if the drain may begin, or an exit code. The list that decides has this drain's
 * notice, so of two drains that begin at once, at least one sees the other. */
static int check_last_instances(struct call *c)
{
    int code = list_instances(c);
    bool has_last = false;

    if (code < 0 && !args_has(c->args, "force") && needs_notice(c)) {
        const int64_t end_ms = ask(c, "/drain", NULL, true) < 0 ? screen_now_ms() + NOTICE_MS : 0;

        while ((code = list_instances(c)) < 0 && needs_notice(c) && screen_now_ms() < end_ms)
            (void)usleep(POLL_US / 4); /* a signal only shortens it */
    }
    for (const struct node *n = code < 0 ? node_first(c->root, "items") : NULL; n; n = n->next)
        has_last |= warn_if_last(c, n);
    if (code < 0)
        code = ask(c, "/drain?dryRun", NULL, false);
    has_last |= code < 0 && drain_print_warnings(node_first(c->root, "lastOfRoute"));
    if (!has_last || code >= 0)
        return code;
    code = drain_check_last(c->args);
    return code == EXIT_DONE ? -1 : code;
}

/* Asked last, so that the server has the latest calls. */
static void name_bypassing_callers(const struct args *a)
{
    struct call c;

    call_init(&c, a);
    if (ask(&c, "/drain?dryRun", NULL, false) < 0)
        (void)drain_print_warnings(node_first(c.root, "bypassed"));
    (void)call_done(&c, EXIT_DONE); /* the drain is made in any case */
}

int host_drain_run(const struct args *a)
{
    struct call c;
    int64_t ns = 0;
    bool waits;
    int code;

    if (!drain_check_flags(a))
        return EXIT_USAGE;
    call_init(&c, a);
    code = check_last_instances(&c);
    if (code < 0)
        code = ask(&c, "/drain", args_text(a, "deadline", NULL), false);
    waits = code < 0 && !args_has(a, "no-wait") && node_is_true(c.root, "connected") &&
            duration_parse(str_from(args_text(a, "deadline", DEADLINE)), &ns);
    if (waits)
        code = wait_for_drain(&c, ns / 1000000);
    if (code < 0)
        name_bypassing_callers(a);
    if (code >= 0 || output_response(a, &c.body))
        return call_done(&c, MAX(code, EXIT_DONE));
    if (waits)
        printf("host %s has drained %s\n", a->rest[0], describe_target(a));
    else
        printf("host %s drains %s: weft status shows when that is done\n", a->rest[0],
               describe_target(a));
    drain_print_closed(waits ? find_drain(&c) : NULL);
    return call_done(&c, EXIT_DONE);
}

/* Returns -1 once callers use the host again, or an exit code. */
static int wait_for_return(const struct args *a, int64_t timeout_ms)
{
    const int64_t end_ms = screen_now_ms() + timeout_ms;
    const struct node *drain;
    bool has_reported = false;
    struct call c;
    int code;

    call_init(&c, a);
    while ((code = ask(&c, "", NULL, false)) < 0 &&
           (drain = a->rest_count > 1 ? find_drain(&c) : node_first(c.root, "drains"))) {
        has_reported = has_reported || drain_report_down(drain);
        if (drain_is_returning(drain) && drain_report_return(drain, end_ms) >= 0)
            return call_done(&c, EXIT_TIMEOUT);
        if (screen_now_ms() >= end_ms + PATIENCE_MS) {
            fprintf(stderr, "weft: the agent has not reported the end of the drain: weft status\n");
            return call_done(&c, EXIT_TIMEOUT);
        }
        (void)usleep(POLL_US); /* a signal only shortens it */
    }
    output_progress_clear();
    drain = drain_find(node_get(c.root, STR("drains")), NULL);
    if (code < 0 && drain && !drain_is_returning(drain)) {
        fprintf(stderr, "weft: %s stays drained with the whole host: weft host undrain %s\n",
                describe_target(a), a->rest[0]);
        code = EXIT_CONFLICT;
    }
    if (code < 0)
        (void)usleep(RETURN_MS * 1000);
    return call_done(&c, code);
}

int host_undrain_run(const struct args *a)
{
    struct call c;
    int64_t timeout_ms;
    int code;

    if (!drain_read_timeout(a, &timeout_ms))
        return EXIT_USAGE;
    call_init(&c, a);
    code = ask(&c, "/undrain", arena_printf(&c.arena, "%lldms", (long long)MAX(timeout_ms, 1)).p,
               false);
    if (code < 0 && node_is_true(c.root, "connected") && !args_has(a, "no-wait"))
        code = wait_for_return(a, timeout_ms);
    if (code < 0 && !output_response(a, &c.body))
        printf("host %s brings %s back into use\n", a->rest[0], describe_target(a));
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}
