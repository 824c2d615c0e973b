#include "cmd/agent/state/concurrency.h"

#include <limits.h>
#include <sched.h>
#include <stdio.h>

#include "mesh/base/limits.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"

static const char *path_of(const struct agent_settings *s, char path[PATH_MAX])
{
    (void)snprintf(path, PATH_MAX, "%s/concurrency", s->state_dir);
    return path;
}

static unsigned workers_for(const struct agent_settings *s, uint32_t wanted)
{
    cpu_set_t cores;

    if (s->has_workers || wanted == 0)
        return s->workers;
    if (wanted == UINT32_MAX && sched_getaffinity(0, sizeof(cores), &cores) == 0)
        wanted = (uint32_t)CPU_COUNT(&cores);
    return MIN(wanted, LIMIT_WORKERS);
}

unsigned concurrency_open(struct concurrency *c, const struct agent_settings *s)
{
    char path[PATH_MAX];
    struct err ignored;
    struct buf text;
    uint64_t stored;

    buf_init(&text, STR_UINT_MAX);
    if (file_read(path_of(s, path), &text, &ignored) == 0 &&
        str_uint(str_trim(buf_str(&text)), 0, UINT32_MAX, &stored))
        c->stored = (uint32_t)stored;
    buf_done(&text);
    c->running = workers_for(s, c->stored);
    return c->running;
}

void concurrency_follow(struct concurrency *c, const struct agent_settings *s, uint32_t wanted)
{
    char path[PATH_MAX], digits[STR_UINT_MAX];
    unsigned next = workers_for(s, wanted);
    struct err err;

    if (wanted != c->stored &&
        file_write(path_of(s, path), str_of_uint(wanted, digits), 0600, &err)) {
        problem_raise(&c->report, PROBLEM_CONCURRENCY_NOT_SAVED,
                      "the concurrency of a ProxyConfig was not saved: %s; check the free space "
                      "and the owner of the state directory",
                      err.text);
        return;
    }
    c->stored = wanted;
    if (next != c->running)
        problem_raise_note(&c->report,
                           "the agent has %u workers, and will have %u after a change of "
                           "ProxyConfig: systemctl restart weft-agent",
                           c->running, next);
    else
        problem_clear(&c->report);
}

void concurrency_done(struct concurrency *c)
{
    problem_clear(&c->report);
}
