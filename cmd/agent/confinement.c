#include "cmd/agent/confinement.h"

#include <unistd.h>

#include "cmd/agent/capture/deputy_process.h"
#include "mesh/os/confine.h"
#include "mesh/os/launcher.h"
#include "mesh/os/log.h"
#include "mesh/os/port_bind.h"

/* The unit grants only the first. An operator may have added the others, for files of TLS. */
#define KEPT_WITHOUT_CAPTURE                                                                       \
    (BIT(CAP_NET_BIND_SERVICE) | BIT(CAP_DAC_OVERRIDE) | BIT(CAP_DAC_READ_SEARCH))

/* Start the deputy, and try it while this process can still do without. A failure leaves no deputy,
 * and `why` completes "the agent keeps CAP_NET_ADMIN, because". */
static int start_deputy(const struct agent_settings *s, struct err *why)
{
    const struct deputy_settings d = {s->capture, s->state_dir, s->marks.mask, s->outbound.port,
                                      s->inbound.port};

    return deputy_start(&d, why);
}

/* Returns the capabilities that the agent can do without. If none, `why` has the reason. */
static uint64_t spare_capabilities(const struct agent_settings *s, struct err *why)
{
    if (s->capture == CAPTURE_OFF) /* root needs others for files and children, and remains root */
        return geteuid() == 0 ? CONFINE_NETWORK : ~(uint64_t)KEPT_WITHOUT_CAPTURE;
    if (s->capture == CAPTURE_IPTABLES)
        (void)err_set(why, ERR_UNSUPPORTED, "it captures with iptables");
    else if (confine_check_marks(why) == 0 && start_deputy(s, why) == 0)
        return BIT(CAP_NET_ADMIN);
    return 0;
}

/* The agent does not start while an ended connection of another program has one of these ports. */
static void clear_ports(const struct agent_settings *s)
{
    const struct addr *const all[] = {&s->admin, &s->metrics, &s->health};

    for (size_t i = 0; i < COUNT(all); i++)
        port_clear(all[i]);
    for (size_t i = 0; i < s->listener_count; i++)
        port_clear(&s->listeners[i]);
}

int confinement_apply(const struct agent_settings *s, struct agent_confinement *out,
                      struct err *err)
{
    const bool has_admin = confine_capabilities() & BIT(CAP_NET_ADMIN);
    struct agent_confinement c = {0};
    uint64_t spare;

    if (!s->confine) {
        (void)err_set(&c.no_filter, ERR_DENIED, "agent.ini has confine = off");
        if (has_admin)
            c.keeps_admin = c.no_filter;
        *out = c;
        return 0;
    }
    if (s->exec_checks) /* first, because checks of root keep its capabilities */
        launcher_start();
    if (s->capture == CAPTURE_OFF && has_admin)
        clear_ports(s);
    spare = spare_capabilities(s, &c.keeps_admin);
    c.has_deputy = spare == BIT(CAP_NET_ADMIN);
    if (confine_drop(spare, &c.keeps_admin) && c.has_deputy) {
        *err = c.keeps_admin;
        return -1;
    }
    if (!has_admin)
        c.keeps_admin = (struct err){0};
    if (confine_filter(spare ? CONFINE_OWN_CALLS : CONFINE_IPTABLES_CALLS, &c.no_filter))
        log_warn("system calls are not filtered: %s", c.no_filter.text);
    *out = c;
    return 0;
}
