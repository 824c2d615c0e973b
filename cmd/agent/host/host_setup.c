#include "cmd/agent/host/host_setup.h"

#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/agent/host/conntrack.h"
#include "cmd/agent/host/saved_rules.h"
#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"

#define PATIENCE_MS 60000 /* for a request to be carried out */
#define AWAITED_MS  20000 /* likewise, by a command */

struct host_setup {
    const struct agent_state *agent;
    struct saved_rules *saved;
    bool has_unit;
    bool has_tried_limit;
    bool wants_drop_in;  /* in the last request */
    uint64_t unreadable; /* see saved_rules_unreadable; at the last request */
    int64_t asked_ms;    /* 0: never */
};

bool host_request_parse(struct str text, struct host_request *out)
{
    uint64_t wants_drop_in;
    struct str first;

    if (!str_cut(&text, ' ', &first) || !str_uint(first, 0, 1, &wants_drop_in) ||
        !str_uint(str_trim(text), 0, CONNTRACK_LIMIT_MAX, &out->conntrack_limit))
        return false;
    out->wants_drop_in = wants_drop_in;
    return true;
}

/* Containers come and go, and each change of the drop-in makes systemd reload its units. So it is
 * enough that they may be services. */
static bool wants_drop_in(const struct agent_state *a)
{
    bool has_callers = a->settings.container_services.n > 0;

    for (size_t i = 0; i < a->local.service_count; i++)
        has_callers |= a->local.services[i].port > 0 || a->local.services[i].is_gateway;
    return has_callers && a->settings.drain_at_shutdown;
}

/* A link to /dev/null, by which an administrator masks it, counts too. */
static bool has_drop_in(void)
{
    struct stat s;

    return lstat(HOST_SETUP_DROP_IN, &s) == 0;
}

/* Return the limit to ask for, or 0. It is tried once, so that it can be lowered by hand. */
static uint64_t due_limit(const struct host_setup *h)
{
    if (h->has_tried_limit || !h->agent->capture)
        return 0;
    return conntrack_wanted_limit(CONNTRACK_PROC, h->agent->settings.conntrack_max);
}

static void raise_limit(struct host_setup *h)
{
    uint64_t limit = geteuid() == 0 ? due_limit(h) : 0;
    struct err err;

    h->has_tried_limit = true;
    if (limit > 0 && conntrack_raise(CONNTRACK_PROC, limit, &err))
        log_info("the limit for connection tracking stays as it is: %s", err.text);
}

static void send_request(struct host_setup *h)
{
    const struct host_request r = {wants_drop_in(h->agent), due_limit(h)};
    const uint64_t unreadable = saved_rules_unreadable(h->saved);
    bool is_drop_in_due =
        r.wants_drop_in != has_drop_in() && (!h->asked_ms || r.wants_drop_in != h->wants_drop_in);
    char text[32];
    struct err err;

    h->has_tried_limit = true;
    if (!is_drop_in_due && r.conntrack_limit == 0 && unreadable == h->unreadable)
        return;
    h->wants_drop_in = r.wants_drop_in;
    h->unreadable = unreadable;
    h->asked_ms = loop_now_ms(h->agent->loop);
    (void)snprintf(text, sizeof(text), "%d %llu\n", r.wants_drop_in,
                   (unsigned long long)r.conntrack_limit);
    if (file_write(HOST_SETUP_REQUEST, str_from(text), 0644, &err))
        log_warn("weft-host.service cannot be started: %s", err.text);
}

void host_setup_check(struct host_setup *h)
{
    if (!h || h->agent->is_stopping || h->agent->is_host_stopping)
        return;
    if (!h->has_unit)
        raise_limit(h);
    else if (!h->asked_ms || !file_exists(HOST_SETUP_REQUEST))
        send_request(h);
}

enum host_setup_state host_setup_state(const struct host_setup *h)
{
    bool is_wanted;

    if (!h || !h->asked_ms || h->agent->is_host_stopping)
        return HOST_SETUP_DONE;
    if (file_exists(HOST_SETUP_REQUEST))
        return loop_now_ms(h->agent->loop) - h->asked_ms < AWAITED_MS ? HOST_SETUP_PENDING
                                                                      : HOST_SETUP_FAILED;
    is_wanted = wants_drop_in(h->agent);
    if (is_wanted != has_drop_in() && is_wanted != h->wants_drop_in)
        return HOST_SETUP_PENDING;
    return is_wanted && !has_drop_in() ? HOST_SETUP_FAILED : HOST_SETUP_DONE;
}

void host_setup_problems(const struct host_setup *h, struct problems *p)
{
    if (!h || !h->asked_ms || loop_now_ms(h->agent->loop) - h->asked_ms < PATIENCE_MS)
        return;
    if (file_exists(HOST_SETUP_REQUEST))
        problems_note(p, "weft-host.service does not run, so the limit for connection tracking is "
                         "not raised, and a shutdown may stop services before their callers have "
                         "left: systemctl restart weft-host.path");
    else if (wants_drop_in(h->agent) && !has_drop_in())
        problems_note(p, HOST_SETUP_DROP_IN " is missing, so a shutdown may stop services before "
                                            "their callers have left: see journalctl -u weft-host, "
                                            "and restart the agent");
}

struct host_setup *host_setup_new(const struct agent_state *a, struct saved_rules *saved,
                                  bool has_unit)
{
    struct host_setup *h = MEM_NEW(struct host_setup);

    *h = (struct host_setup){.agent = a, .saved = saved, .has_unit = has_unit};
    return h;
}

void host_setup_free(struct host_setup *h)
{
    mem_free(h);
}
