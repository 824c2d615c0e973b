/* Requests to the agent's local API. The steps are those of agent.h, and:
 *
 *     CALLER METHOD TARGET BODY   a request of "root" or of a "user" on the socket, or at the admin
 *                                 "port"; if its response waits, it stays open until the next one
 *     restart                     the agent ends, and starts from what it has saved
 *
 * Only a POST on the socket that is not refused changes the services, the drains or the log level.
 * Only root stops the agent. The agent always starts again, and then has the same services.
 */
#include "test/fuzz/isolation.h"

#include "cmd/agent/health/drains.h"
#include "test/fuzz/agent.h"

#define STARTS_MAX 3

enum requester { BY_ROOT, BY_USER, BY_PORT };

static enum requester caller;
static bool is_restarting;
static struct str saved_services;

__typeof__(unix_peer) __real_unix_peer, __wrap_unix_peer;

int __wrap_unix_peer(int fd, struct ucred *out, struct err *err)
{
    if (__real_unix_peer(fd, out, err))
        return -1;
    out->uid = caller == BY_ROOT ? 0 : geteuid() + 1;
    return 0;
}

static struct str describe_services(bool with_drains)
{
    const struct local_set *local = &host.state->local;
    struct str copy;
    struct buf text;

    buf_init(&text, SIZE_MAX);
    for (size_t i = 0; i < local->written_count; i++) {
        const struct local_service *s = &local->services[i];

        buf_printf(&text, "%.*s/%.*s@%.*s:%u%s\n", STR_ARG(s->ns), STR_ARG(s->name),
                   STR_ARG(s->instance), s->port,
                   with_drains && drains_has(host.parts->drains, s) ? " drained" : "");
    }
    copy = arena_str(&host.steps.arena, buf_str(&text));
    buf_done(&text);
    return copy;
}

static void call(enum requester by, struct str step)
{
    const struct str services = describe_services(true);
    const unsigned stop_requests = process.stop_requests;
    const enum log_level level = log_level;
    uint64_t status;

    caller = by;
    status = host_request(
        by == BY_PORT ? isolation_dial(&joined.admin) : host_dial("agent.sock", SOCK_STREAM), step);
    CHECK(by == BY_ROOT || process.stop_requests == stop_requests);
    /* 409 is also the result of a deploy that has failed. */
    if (by == BY_PORT || !str_starts(step, STR("POST ")) || (status / 100 == 4 && status != 409)) {
        CHECK_STR(describe_services(true), str_cstr(services));
        CHECK(log_level == level && process.stop_requests == stop_requests);
    }
    host_pass(10);
}

static void play(void)
{
    struct str step;

    if (is_restarting)
        CHECK_STR(describe_services(false), str_cstr(saved_services));
    is_restarting = false;
    while (!is_restarting && host_next_step(&step)) {
        if (step_is(&step, "root"))
            call(BY_ROOT, step);
        else if (step_is(&step, "user"))
            call(BY_USER, step);
        else if (step_is(&step, "port"))
            call(BY_PORT, step);
        else if (step_is(&step, "restart"))
            is_restarting = process.stop_requests == 0; /* else it would wait for the exit */
        else
            host_step(step);
    }
    saved_services = describe_services(false);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    host_open(data, size);
    is_restarting = false;
    for (int i = 0; i == 0 || (is_restarting && i < STARTS_MAX); i++)
        CHECK_INT(host_run(play), EXIT_DONE);
    host_close();
    return 0;
}
