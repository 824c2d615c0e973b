/* See capture.h: checks plans, chooses the backend, keeps routes and rules in step. */
#include "cmd/agent/capture/capture.h"

#include <linux/capability.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/capture/routes.h"
#include "mesh/base/mem.h"
#include "mesh/os/deputy.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"

#define REPAIR_NOTE_MS 3600000
#define WHY_MAX 512u

static const struct capture_ops *const backends[] = {&capture_nft, &capture_iptables};

struct capture {
    const struct capture_ops *ops;
    void *backend;
    struct routes *routes;
    struct buf why;
    struct cidr range4, range6; /* of the newest plan */
    struct bridges filtered;    /* likewise */
    enum bridges_filter filter; /* when that list was last confirmed */
    bool is_filter_known;
    enum capture_state state;
    bool has_ipv6;
    bool has_guarded;
    bool has_applied;
    bool is_lent;
    bool has_leftovers; /* an agent died here before us, perhaps with another backend */
};

/* ---- plans ---- */

void capture_plan_init(struct capture_plan *p)
{
    bool well_formed;

    *p = (struct capture_plan){.marks = capture_marks(CAPTURE_MARK_MASK),
                               .outbound_port = CAPTURE_OUTBOUND,
                               .inbound_port = CAPTURE_INBOUND};
    well_formed = cidr_parse(str_from(CAPTURE_RANGE4), &p->range4) &&
                  cidr_parse(str_from(CAPTURE_RANGE6), &p->range6);

    assert(well_formed);
}

static bool is_agent_port(const struct capture_plan *p, uint16_t port)
{
    if (port == p->outbound_port || port == p->inbound_port)
        return true;
    for (size_t i = 0; i < p->dns_count; i++) {
        if (port == p->dns[i].port)
            return true;
    }
    return false;
}

static int check_inbound(const struct capture_plan *p, struct err *err)
{
    uint8_t seen[65536 / 8] = {0};

    if (p->inbound_count > CAPTURE_INBOUND_MAX)
        return err_set(err, ERR_LIMIT, "%zu inbound ports; at most %u can be captured",
                       p->inbound_count, CAPTURE_INBOUND_MAX);
    for (size_t i = 0; i < p->inbound_count; i++) {
        uint16_t port = p->inbound[i].port;

        if (port == 0)
            return err_set(err, ERR_INVALID, "inbound port 0 cannot be captured");
        if (port == CAPTURE_SSH_PORT)
            return err_set(err, ERR_INVALID,
                           "port 22 is never captured, so that nobody is locked out of the host: "
                           "register the service on another port");
        if (is_agent_port(p, port))
            return err_set(err, ERR_CONFLICT,
                           "port %u is the agent's own: register the service on another port",
                           port);
        if (seen[port / 8] & BIT(port % 8))
            return err_set(err, ERR_CONFLICT, "inbound port %u is registered twice", port);
        seen[port / 8] = (uint8_t)(seen[port / 8] | BIT(port % 8));
    }
    return 0;
}

static int check_dns(const struct capture_plan *p, struct err *err)
{
    char text[ADDR_TEXT_MAX];

    if (p->dns_count > CAPTURE_DNS_MAX)
        return err_set(err, ERR_LIMIT, "%zu nameservers; at most %u can be captured", p->dns_count,
                       CAPTURE_DNS_MAX);
    for (size_t i = 0; i < p->dns_count; i++) {
        const struct capture_dns *d = &p->dns[i];

        if (d->server.family == 0 || d->port == 0)
            return err_set(err, ERR_INVALID, "nameserver %zu needs an address and a port", i + 1);
        if (d->port == p->outbound_port || d->port == p->inbound_port)
            return err_set(err, ERR_CONFLICT, "port %u for DNS is another port of the agent",
                           d->port);
        for (size_t j = 0; j < i; j++) {
            if (addr_same_ip(&d->server, &p->dns[j].server))
                return err_set(err, ERR_CONFLICT, "nameserver %s is there twice",
                               addr_format_ip(&d->server, text));
            if (d->port == p->dns[j].port)
                return err_set(err, ERR_CONFLICT, "two nameservers share port %u", d->port);
        }
    }
    return 0;
}

int capture_plan_check(const struct capture_plan *p, struct err *err)
{
    if (p->marks.own == 0)
        return err_set(err, ERR_INVALID,
                       "capture needs a mark other than 0 for the agent's own sockets");
    if (p->outbound_port == 0 || p->inbound_port == 0 || p->outbound_port == p->inbound_port)
        return err_set(err, ERR_INVALID,
                       "outbound and inbound need two different ports, not %u and %u",
                       p->outbound_port, p->inbound_port);
    if ((p->range4.base.family != 0 && p->range4.base.family != 4) ||
        (p->range6.base.family != 0 && p->range6.base.family != 6))
        return err_set(err, ERR_INVALID, "a virtual range is of the wrong family");
    if (p->service_count > CAPTURE_SERVICE_MAX)
        return err_set(err, ERR_LIMIT,
                       "%zu addresses of ServiceEntries; at most %u can be captured",
                       p->service_count, CAPTURE_SERVICE_MAX);
    for (size_t i = 0; i < p->service_count; i++) {
        if (p->services[i].family == 0 || p->services[i].port == 0)
            return err_set(err, ERR_INVALID, "a ServiceEntry's address needs an IP and a port");
    }
    if (p->block_count > CAPTURE_BLOCK_MAX)
        return err_set(err, ERR_LIMIT, "%zu blocks of addresses of ServiceEntries; at most %u can be captured", p->block_count,
                       CAPTURE_BLOCK_MAX);
    for (size_t i = 0; i < p->block_count; i++) {
        if (p->blocks[i].block.base.family == 0 || p->blocks[i].port == 0)
            return err_set(err, ERR_INVALID, "a ServiceEntry's block of addresses needs addresses and a port");
    }
    if (p->port_count > CAPTURE_PORT_MAX)
        return err_set(err, ERR_LIMIT, "%zu ports of ServiceEntries; at most %u can be captured", p->port_count, CAPTURE_PORT_MAX);
    if (p->server_count > CAPTURE_SERVERS_MAX)
        return err_set(err, ERR_LIMIT, "%zu addresses of servers; at most %u can be kept out of capture", p->server_count, CAPTURE_SERVERS_MAX);
    if (check_inbound(p, err) < 0)
        return -1;
    return check_dns(p, err);
}

bool capture_is_filtered(const struct capture_plan *p, const char *bridge)
{
    for (size_t i = 0; i < p->filtered_count; i++) {
        if (strcmp(p->filtered[i], bridge) == 0)
            return true;
    }
    return false;
}

bool capture_stands_in(const struct capture_dns *d)
{
    return d->at.family && addr_same_ip(&d->at, &d->server);
}

/* By address, then port: the order that ranges of addresses need. */
static int compare_services(const void *a, const void *b)
{
    const struct addr *left = a, *right = b;
    int order = memcmp(left->ip, right->ip, sizeof(left->ip));

    return order ? order : (int)left->port - (int)right->port;
}

struct addr *capture_services(const struct capture_plan *p, uint8_t family, size_t *count)
{
    struct addr *sorted = mem_array(p->service_count + 1, sizeof(*sorted));
    size_t n = 0, kept = 0;

    for (size_t i = 0; i < p->service_count; i++) {
        if (p->services[i].family == family)
            sorted[n++] = p->services[i];
    }
    qsort(sorted, n, sizeof(*sorted), compare_services);
    for (size_t i = 0; i < n; i++) {
        if (kept == 0 || compare_services(&sorted[kept - 1], &sorted[i]) != 0)
            sorted[kept++] = sorted[i];
    }
    *count = kept;
    return mem_realloc(sorted, (kept + 1) * sizeof(*sorted));
}

/* ---- opening ---- */

int capture_check_capability(struct err *err)
{
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct sets[2] = {{0}};

    if (syscall(SYS_capget, &header, sets) < 0)
        return err_errno(err, ERR_IO, "cannot read this process's capabilities");
    if ((sets[0].effective & BIT(CAP_NET_ADMIN)) || deputy_pid())
        return 0;
    return err_set(err, ERR_DENIED,
                   "capture needs the capability CAP_NET_ADMIN: run as root, or give the unit "
                   "AmbientCapabilities=CAP_NET_ADMIN");
}

bool capture_is_limited(const struct capture *c)
{
    return c->ops->is_limited && c->ops->is_limited(c->backend);
}

bool capture_sets_tos(const struct capture *c)
{
    return c->ops->sets_tos && c->ops->sets_tos(c->backend);
}

/* iptables can capture containers in a user namespace too. */
static void prefer_iptables(struct capture *c)
{
    struct err ignored; /* nftables stays */
    struct buf why;
    void *backend;

    buf_init(&why, WHY_MAX);
    backend = capture_iptables.open(-1, &why, &ignored);
    if (backend) {
        c->ops->close(c->backend, false, false);
        c->ops = &capture_iptables;
        c->backend = backend;
        buf_clear(&c->why);
        buf_printf(&c->why, "nftables may not change packets here; %.*s", STR_ARG(buf_str(&why)));
    }
    buf_done(&why);
}

/* The first backend that this host can do; *err tells about all that were tried. */
static bool open_backend(struct capture *c, enum capture_mode mode, int owner, struct err *err)
{
    struct err first = {0};

    if (mode != CAPTURE_IPTABLES) {
        c->ops = &capture_nft;
        c->backend = c->ops->open(owner, &c->why, mode == CAPTURE_AUTO ? &first : err);
    }
    if (c->backend && mode == CAPTURE_AUTO && capture_is_limited(c))
        prefer_iptables(c);
    if (c->backend || mode == CAPTURE_NFTABLES)
        return c->backend;
    c->ops = &capture_iptables;
    if (mode == CAPTURE_AUTO)
        buf_printf(&c->why, "nftables cannot be used here (%s); ", first.text);
    c->backend = c->ops->open(-1, &c->why, err);
    if (!c->backend && mode == CAPTURE_AUTO)
        (void)err_wrap(err, "neither nftables (%s) nor iptables can be used", first.text);
    return c->backend;
}

static struct capture *open_with(enum capture_mode mode, int owner, struct err *err)
{
    struct capture *c;

    assert(mode != CAPTURE_OFF);
    if (capture_check_capability(err) < 0)
        return NULL;
    if (deputy_pid()) /* the choice was made before its start */
        mode = CAPTURE_NFTABLES;
    c = MEM_NEW(struct capture);
    buf_init(&c->why, WHY_MAX);
    c->routes = routes_open(err);
    if (c->routes && open_backend(c, mode, owner, err)) {
        c->has_leftovers = routes_exist(c->routes);
        return c;
    }
    routes_close(c->routes);
    buf_done(&c->why);
    mem_free(c);
    return NULL;
}

struct capture *capture_open(enum capture_mode mode, struct err *err)
{
    return open_with(mode, -1, err);
}

struct capture *capture_inherit(enum capture_mode mode, int owner, struct err *err)
{
    struct capture *c = open_with(mode, owner, err);

    if (owner >= 0)
        (void)close(owner); /* the backend has its own */
    return c;
}

enum capture_mode capture_mode(const struct capture *c)
{
    return c->ops == &capture_iptables ? CAPTURE_IPTABLES : CAPTURE_NFTABLES;
}

const char *capture_backend(const struct capture *c)
{
    return c->ops->name;
}

pid_t capture_keeper(const struct capture *c)
{
    return c->ops->keeper ? c->ops->keeper(c->backend) : 0;
}

struct str capture_why(const struct capture *c)
{
    return buf_str(&c->why);
}

/* ---- applying ---- */

static const struct capture_ops *other_backend(const struct capture *c)
{
    return c->ops == backends[0] ? backends[1] : backends[0];
}

/* The newest plan has come to its end: bring the routes in line. */
static void conclude(struct capture *c, const struct err *why)
{
    static const struct cidr none;
    bool removed = false;
    struct err ignored; /* a route too many does no harm, and the next plan tries again */

    if (c->state == CAPTURE_IN_FORCE) {
        if (!c->has_applied && c->has_leftovers)
            (void)other_backend(c)->release(true, &removed, &ignored); /* it can be done by hand */
        c->has_applied = true;
        routes_trim_marked(c->routes);
        (void)routes_trim(c->routes, &c->range4, &c->range6, &ignored);
        (void)routes_put_back_marked(c->routes, &ignored); /* capture_release may have begun before the rules were there */
    } else if (!c->has_applied && !c->has_leftovers && why->code != ERR_CONFLICT) {
        /* The other agent needs the routes on a conflict, a standing guard too; else the first
         * failure leaves nothing. */
        (void)routes_trim(c->routes, &none, &none, &ignored);
        routes_remove_marked(c->routes);
    }
}

static int begin(struct capture *c, const struct capture_plan *p, struct err *err)
{
    struct capture_plan whole = *p;
    struct err ignored; /* the last list stays, and capture_is_whole tries again */

    if (capture_plan_check(p, err) < 0)
        return -1;
    if (!c->has_applied && c->has_leftovers && other_backend(c)->is_held())
        return err_set(err, ERR_CONFLICT,
                       "another weft agent redirects on this host, by %s: stop it first",
                       other_backend(c)->name);
    if (routes_add(c->routes, p, &c->has_ipv6, err) < 0 || routes_add_marked(c->routes, p, err) < 0)
        return -1;
    c->has_guarded = p->guarded_count > 0;
    for (size_t i = 0; i < p->inbound_count; i++)
        c->has_guarded |= p->inbound[i].access != CAPTURE_OPEN;
    c->range4 = p->range4;
    c->range6 = p->range6;
    c->is_filter_known = false;
    if (bridges_find_filtered(&c->filtered, &ignored) < 0)
        log_debug("%s", ignored.text);
    whole.filtered = c->filtered.names;
    whole.filtered_count = c->filtered.count;
    return c->ops->apply(c->backend, &whole, &c->state, err);
}

int capture_apply(struct capture *c, const struct capture_plan *p, struct err *err)
{
    int rc = begin(c, p, err);

    c->is_lent = false;
    if (rc < 0)
        c->state = CAPTURE_REFUSED;
    if (c->state != CAPTURE_UNDER_WAY)
        conclude(c, err);
    return rc;
}

int capture_fd(const struct capture *c)
{
    return c->ops->fd ? c->ops->fd(c->backend) : -1;
}

enum capture_state capture_state(const struct capture *c)
{
    return c->state;
}

enum capture_state capture_settle(struct capture *c, int wait_ms, struct err *err)
{
    enum capture_state before = c->state;

    if (!c->ops->settle)
        return c->state;
    c->state = c->ops->settle(c->backend, wait_ms, err);
    if (before == CAPTURE_UNDER_WAY && c->state != CAPTURE_UNDER_WAY)
        conclude(c, err);
    return c->state;
}

bool capture_has_guarded(const struct capture *c)
{
    return c->has_guarded;
}

const char *capture_missing_for_containers(const struct capture *c)
{
    return c->ops->missing_for_containers(c->backend);
}

bool capture_takes_neighbours(const struct capture *c, bool is_filtered)
{
    return !capture_missing_for_containers(c) && (is_filtered || c->ops->has_bridge_tables(c->backend));
}

const char *capture_missing_for_log(const struct capture *c)
{
    return c->ops->missing_for_log(c->backend);
}

bool capture_has_ipv6(const struct capture *c)
{
    return c->has_ipv6;
}

const struct bridges *capture_filtered_bridges(const struct capture *c)
{
    return &c->filtered;
}

static bool has_same_bridges(struct capture *c, bool has_network_changed)
{
    enum bridges_filter filter = bridges_read_filter();
    struct bridges now;
    struct err ignored; /* the next check tries again */

    if (!has_network_changed && c->is_filter_known && filter == c->filter)
        return true;
    c->filter = filter;
    c->is_filter_known = bridges_find_filtered(&now, &ignored) == 0;
    return !c->is_filter_known || memcmp(&now, &c->filtered, sizeof(now)) == 0;
}

/* Puts missing routes back. Returns false if that takes a plan: those of the bypasses may have gone
 * with that of a range. */
static bool has_routes(struct capture *c)
{
    static const struct cidr none;
    struct err ignored; /* the next plan says it */

    return routes_put_back_marked(c->routes, &ignored) == 0 &&
           !routes_put_back_ranges(c->routes, &c->range4, c->has_ipv6 ? &c->range6 : &none);
}

void capture_note_repair(const char *backend)
{
    problem_raise_for(REPAIR_NOTE_MS, PROBLEM_NOTE,
                      "another program has removed or changed weft's rules in %s within the last "
                      "hour, and the agent has restored them: unless the firewall was reloaded, find "
                      "that program by the times in the agent's log",
                      backend);
}

bool capture_is_whole(struct capture *c, bool has_network_changed)
{
    return c->state != CAPTURE_NONE && c->state != CAPTURE_REFUSED &&
           (!has_network_changed || has_routes(c)) &&
           c->ops->is_whole(c->backend) && has_same_bridges(c, has_network_changed);
}

void capture_keep_routes(struct capture *c)
{
    struct err ignored; /* capture_is_whole tries again */

    if (!c->is_lent)
        (void)routes_put_back_marked(c->routes, &ignored);
}

bool capture_is_lent(const struct capture *c)
{
    return c->is_lent;
}

bool capture_find_conflict(struct capture *c, enum capture_conflict kind, struct buf *out)
{
    return routes_find_conflict(c->routes, kind, out);
}

/* ---- the end ---- */

void capture_close(struct capture *c, bool remove_guard)
{
    static const struct cidr none;
    struct err ignored;
    bool had_applied;

    if (!c)
        return;
    had_applied = c->has_applied || c->state == CAPTURE_UNDER_WAY;
    c->ops->close(c->backend, had_applied, remove_guard);
    if (had_applied)
        routes_remove_marked(c->routes);
    if (had_applied && remove_guard)
        (void)routes_trim(c->routes, &none, &none,
                          &ignored); /* nothing to be done on the way out */
    else if (had_applied) /* the last plan may not have been settled */
        (void)routes_trim(c->routes, &c->range4, &c->range6, &ignored);
    routes_close(c->routes);
    buf_done(&c->why);
    mem_free(c);
}

int capture_lend(struct capture *c)
{
    c->is_lent = true;
    return c->ops->lend(c->backend);
}

void capture_leave(struct capture *c)
{
    int owner = c->ops->lend(c->backend); /* should it not be lent yet */

    if (owner >= 0)
        (void)close(owner); /* only a copy */
    c->has_applied = false; /* not by us, as far as cleaning up goes */
    c->state = CAPTURE_NONE;
    capture_close(c, false);
}

static int check_nobody_redirects(struct err *err)
{
    for (size_t i = 0; i < COUNT(backends); i++) {
        if (backends[i]->is_held())
            return err_set(err, ERR_CONFLICT,
                           "a weft agent that is alive redirects by %s: stop it first",
                           backends[i]->name);
    }
    return 0;
}

int capture_release(bool with_guard, bool *removed, struct err *err)
{
    static const struct cidr none;
    struct routes *routes;
    int rc = 0;

    *removed = false;
    if (capture_check_capability(err) < 0)
        return -1;
    if (check_nobody_redirects(err) < 0)
        return -1;
    for (size_t i = 0; i < COUNT(backends); i++)
        rc |= backends[i]->release(with_guard, removed, err);
    if (check_nobody_redirects(err) < 0) /* one has started meanwhile, and needs the routes */
        return -1;
    routes = routes_open(err);
    if (!routes)
        return -1;
    routes_remove_marked(routes);
    *removed |= with_guard && routes_exist(routes);
    if (with_guard)
        rc |= routes_trim(routes, &none, &none, err);
    routes_close(routes);
    return rc;
}

int capture_release_restored(struct err *err)
{
    struct routes *routes = routes_open(err);
    bool has_routes, removed;

    if (!routes)
        return -1;
    has_routes = routes_exist(routes);
    routes_close(routes);
    return has_routes ? 0 : capture_release(true, &removed, err);
}
