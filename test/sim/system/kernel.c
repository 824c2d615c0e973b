/* The kernel's rules. A backend of capture records the agent's plan, and packets follow that plan
 * as cmd/agent/capture/capture.h describes. The host has no other rules, routes or bridges. */
#include <linux/rtnetlink.h>

#include "cmd/agent/capture/nft_message.h"
#include "test/sim/system/network.h"

static const struct addr loopback = {.family = 4, .ip = {127, 0, 0, 1}};

/* ---- packets ---- */

static bool redirects(const struct host *h)
{
    return h->has_redirects && !h->rules.only_guard;
}

bool kernel_keeps(const struct socket *s)
{
    const struct capture_plan *p = &s->host->rules;

    for (size_t i = 0; i < p->service_count; i++) {
        if (addr_eq(&p->services[i], &s->remote))
            return redirects(s->host) && !s->options.mark;
    }
    return cidr_has(&p->range4, &s->remote);
}

static const struct capture_inbound *find_inbound(const struct socket *s)
{
    const struct capture_plan *p = &s->peer_host->rules;

    if (!addr_same_ip(&s->remote, &s->peer_host->address) ||
        (s->host == s->peer_host && s->options.mark))
        return NULL;
    for (size_t i = 0; i < p->inbound_count; i++) {
        if (p->inbound[i].port == s->remote.port)
            return &p->inbound[i];
    }
    return NULL;
}

static bool needs_application(const struct capture_plan *p, uint16_t port)
{
    for (size_t i = 0; i < p->listener_count; i++) {
        if (p->listeners[i].port == port)
            return true;
    }
    return false;
}

static struct socket *find_agent(struct host *h, uint16_t port)
{
    return redirects(h) ? socket_find(h, SOCK_STREAM, &(struct addr){.family = 4, .port = port})
                        : NULL;
}

struct socket *kernel_find_listener(const struct socket *s)
{
    struct host *h = s->peer_host;
    struct socket *application, *agent;

    if (kernel_keeps(s))
        return find_agent(h, h->rules.outbound_port);
    application = socket_find(h, SOCK_STREAM, &s->remote);
    if (!find_inbound(s) || (!application && needs_application(&h->rules, s->remote.port)))
        return application;
    agent = find_agent(h, h->rules.inbound_port);
    return agent ? agent : application;
}

enum packet_verdict kernel_guard(const struct socket *s, const struct socket *receiver)
{
    const struct capture_inbound *port = find_inbound(s);

    if (!port || port->access == CAPTURE_OPEN)
        return PACKET_PASS;
    if (port->access == CAPTURE_HELD)
        return PACKET_DROP;
    return port->access == CAPTURE_GUARDED && receiver && receiver->options.is_transparent
               ? PACKET_PASS
               : PACKET_RESET;
}

struct addr kernel_redirect_datagram(const struct socket *s, struct addr to)
{
    const struct capture_plan *p = &s->host->rules;

    if (!redirects(s->host) || s->options.mark || to.port != CAPTURE_DNS_PORT)
        return to;
    for (size_t i = 0; i < p->dns_count; i++) {
        if (addr_same_ip(&p->dns[i].server, &to))
            return addr_with_port(loopback, p->dns[i].port);
    }
    return to;
}

/* ---- the backend ---- */

/* As with nftables, the redirects end with a descriptor of the agent, and the guard stays. */
struct table {
    struct description description;
    struct host *host;
    int fd;
};

static void drop_table(struct description *d)
{
    ((struct table *)d)->host->has_redirects = false;
    sim_free(d);
}

static void *open_table(int owner, struct buf *why, struct err *err)
{
    static const struct description_ops ops = {.close = drop_table};
    struct table *t = sim_calloc(1, sizeof(*t));

    t->host = current->process->host;
    t->fd = descriptor_add(&t->description, &ops, 0);
    buf_adds(why, "simulated");
    return t;
}

static void *copy(const void *list, size_t bytes)
{
    return bytes ? memcpy(sim_malloc(bytes), list, bytes) : NULL;
}

static int apply(void *backend, const struct capture_plan *p, enum capture_state *state,
                 struct err *err)
{
    static const char *const access_names[] = {"open", "guarded", "closed", "held"};
    struct host *h = ((struct table *)backend)->host;

    if (p->takes_all || p->block_count || p->port_count || p->bridge_count)
        system_lacks("a part of this plan of capture");
    h->rules = *p;
    h->rules.callers = NULL; /* no SYN names its user, so the agent looks each one up */
    h->rules.caller_count = 0;
    h->rules.services = copy(p->services, p->service_count * sizeof(*p->services));
    h->rules.inbound = copy(p->inbound, p->inbound_count * sizeof(*p->inbound));
    h->rules.listeners = copy(p->listeners, p->listener_count * sizeof(*p->listeners));
    h->rules.dns = copy(p->dns, p->dns_count * sizeof(*p->dns));
    h->has_redirects = true;
    for (size_t i = 0; i < p->inbound_count; i++)
        system_trace("%s: port %u is %s", h->name, p->inbound[i].port,
                     access_names[p->inbound[i].access]);
    *state = CAPTURE_IN_FORCE;
    return 0;
}

static void close_table(void *backend, bool had_applied, bool remove_guard)
{
    const struct table *t = backend;

    if (had_applied && remove_guard)
        t->host->rules = (struct capture_plan){0};
    sim_close(t->fd);
}

static bool is_whole(void *backend)
{
    return true;
}

static const char *lacks_nothing(const void *backend)
{
    return NULL;
}

const struct capture_ops sim_capture_nft = {.name = "nftables",
                                            .open = open_table,
                                            .apply = apply,
                                            .is_whole = is_whole,
                                            .missing_for_containers = lacks_nothing,
                                            .missing_for_log = lacks_nothing,
                                            .close = close_table};

/* ---- no other program changes the rules, so nothing has to be restored or tested ---- */

bool sim_routes_put_back_ranges(struct routes *r, const struct cidr *range4,
                                const struct cidr *range6)
{
    return false;
}

int sim_backstop_apply(struct backstop *b, const struct capture_plan *p, struct err *err)
{
    return 0;
}

bool sim_backstop_is_whole(struct backstop *b)
{
    return true;
}

bool sim_path_probe_open(struct path_probe *p, const struct path *path)
{
    *p = (struct path_probe){.path = *path, .fd = -1};
    return false;
}

int64_t sim_firewall_generation(uint64_t *large)
{
    if (large)
        *large = 0;
    return 1;
}

int64_t sim_firewall_count_transactions(void)
{
    return 1;
}

bool sim_generation_follow(struct generation_watch *w, int64_t now_ms)
{
    return false;
}

/* Every list is empty, an addition is acknowledged, and a look-up or a deletion finds nothing. */
void kernel_answer_netlink(struct socket *s, struct str requests)
{
    const struct nlmsghdr *request;

    while ((request = nft_next_message(&requests))) {
        const bool is_dump = (request->nlmsg_flags & NLM_F_DUMP) == NLM_F_DUMP;
        const bool deletes =
            request->nlmsg_type == RTM_DELROUTE || request->nlmsg_type == RTM_DELRULE;
        const struct {
            struct nlmsghdr header;
            struct nlmsgerr body;
        } answer = {
            {.nlmsg_len = sizeof(answer),
             .nlmsg_type = is_dump ? NLMSG_DONE : NLMSG_ERROR,
             .nlmsg_seq = request->nlmsg_seq},
            {.error = is_dump || ((request->nlmsg_flags & NLM_F_ACK) && !deletes) ? 0 : -ENOENT},
        };

        socket_add_datagram(s, &loopback, (struct str){(const char *)&answer, sizeof(answer)});
    }
}
