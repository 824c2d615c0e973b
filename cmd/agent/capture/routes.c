/* See routes.h. */
#include "cmd/agent/capture/routes.h"

#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <linux/fib_rules.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "mesh/base/arena.h"
#include "mesh/base/array.h"
#include "mesh/base/mem.h"
#include "mesh/os/netlink.h"

#define ROUTES_MAX   (64u + 2 * CAPTURE_BYPASS_MAX)
#define MAIN_ORDER   32766u /* the priority of the kernel's rule for the main table */
#define CARD_METRIC  2000u  /* plus the index of the interface; the route of lo comes first */

static const uint8_t families[] = {AF_INET, AF_INET6};

struct routes {
    int socket;
    unsigned seq;
    bool has_marked;
    struct capture_marks marks;
    uint16_t *loopback; /* ports of applications at 127.0.0.0/8 */
    size_t loopback_count;
    struct route_key *bypasses; /* of the last plan */
    size_t bypass_count;
};

struct route_key {
    uint8_t family, bits;
    uint8_t ip[16];
};

struct route_list {
    struct route_key keys[ROUTES_MAX];
    size_t count;
};

struct routes *routes_open(struct err *err)
{
    int s = nl_open(NETLINK_ROUTE, true, 0);
    struct routes *r;

    if (s < 0) {
        err_errno(err, ERR_IO, "cannot open a netlink socket for routes");
        return NULL;
    }
    r = MEM_NEW(struct routes);
    r->socket = s;
    r->seq = (unsigned)time(NULL);
    return r;
}

void routes_close(struct routes *r)
{
    if (!r)
        return;
    (void)close(r->socket);
    mem_free(r->loopback);
    mem_free(r->bypasses);
    mem_free(r);
}

static struct nlmsghdr *route_request(struct routes *r, char *room, uint16_t type, uint16_t flags,
                                      uint8_t family, struct rtmsg **body)
{
    struct nlmsghdr *h = nl_begin(room);

    h->nlmsg_type = type;
    h->nlmsg_flags = (uint16_t)(NLM_F_REQUEST | flags);
    h->nlmsg_seq = ++r->seq;
    *body = nl_add_header(h, sizeof(**body));
    (*body)->rtm_family = family;
    return h;
}

static int route_change(struct routes *r, const struct route_key *key, bool add)
{
    static const uint8_t source4[4] = {127, 0, 0, 1};
    char room[512] = {0};
    struct rtmsg *body;
    bool is_v4 = key->family == AF_INET;
    struct nlmsghdr *h = route_request(
        r, room, add ? RTM_NEWROUTE : RTM_DELROUTE,
        (uint16_t)(NLM_F_ACK | (add ? NLM_F_CREATE | NLM_F_EXCL : 0)), key->family, &body);

    body->rtm_dst_len = key->bits;
    body->rtm_table = RT_TABLE_MAIN;
    body->rtm_protocol = ROUTE_TAG;
    body->rtm_scope = is_v4 ? RT_SCOPE_LINK : RT_SCOPE_UNIVERSE;
    body->rtm_type = RTN_UNICAST;
    nl_add(h, RTA_DST, is_v4 ? 4 : 16, key->ip);
    nl_add_u32(h, RTA_OIF, ROUTE_LO_INDEX);
    /* A source that always exists: a host without an address to choose would refuse the connection.
     */
    if (add)
        nl_add(h, RTA_PREFSRC, is_v4 ? 4 : 16,
                     is_v4 ? (const void *)source4 : (const void *)&in6addr_loopback);
    return nl_request(r->socket, h, NULL, NULL);
}

/* It fails if the source has just gone; the next lookup of the name finds another one. */
static void add_bypass(struct routes *r, const struct capture_bypass *x, struct route_key *key)
{
    bool is_v4 = x->virtual.family == 4;
    size_t bytes = is_v4 ? 4 : 16;
    char room[512] = {0};
    struct nlattr *metrics;
    struct nlmsghdr *h;
    struct rtmsg *body;

    *key = (struct route_key){.family = is_v4 ? AF_INET : AF_INET6, .bits = is_v4 ? 32 : 128};
    memcpy(key->ip, x->virtual.ip, bytes);
    h = route_request(r, room, RTM_NEWROUTE, NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE, key->family,
                      &body);
    body->rtm_dst_len = key->bits;
    body->rtm_table = RT_TABLE_MAIN;
    body->rtm_protocol = ROUTE_TAG;
    body->rtm_scope = is_v4 ? RT_SCOPE_LINK : RT_SCOPE_UNIVERSE;
    body->rtm_type = RTN_UNICAST;
    nl_add(h, RTA_DST, bytes, key->ip);
    nl_add_u32(h, RTA_OIF, ROUTE_LO_INDEX);
    nl_add(h, RTA_PREFSRC, bytes, x->source.ip);
    metrics = nl_nest_begin(h, RTA_METRICS);
    nl_add_u32(h, RTAX_MTU, x->mtu);
    nl_nest_end(h, metrics);
    (void)nl_request(r->socket, h, NULL, NULL);
}

static int note_destination(const struct nlattr *attr, void *arg)
{
    struct route_key *key = arg;
    uint16_t n = nl_size(attr);

    if (nl_type(attr) == RTA_DST && (n == 4 || n == 16))
        memcpy(key->ip, nl_value(attr), n);
    return NL_MORE;
}

static int note_route(const struct nlmsghdr *h, void *arg)
{
    struct route_list *list = arg;
    const struct rtmsg *body = nl_body(h);
    struct route_key *key;

    if (h->nlmsg_type != RTM_NEWROUTE || body->rtm_protocol != ROUTE_TAG ||
        body->rtm_table != RT_TABLE_MAIN || list->count == ROUTES_MAX)
        return NL_MORE;
    key = &list->keys[list->count++];
    *key = (struct route_key){.family = body->rtm_family, .bits = body->rtm_dst_len};
    return nl_each_attribute(h, sizeof(*body), note_destination, key);
}

static bool is_kept(const struct route_key *key, const struct route_key *keep, size_t keep_count)
{
    for (size_t i = 0; i < keep_count; i++) {
        if (memcmp(key, &keep[i], sizeof(*key)) == 0)
            return true;
    }
    return false;
}

/* Those with our tag. */
static int list_ours(struct routes *r, struct route_list *list, struct err *err)
{
    int rc = 0;

    list->count = 0;
    for (size_t i = 0; i < COUNT(families); i++) {
        char room[512] = {0};
        struct rtmsg *body;
        struct nlmsghdr *h = route_request(r, room, RTM_GETROUTE, NLM_F_DUMP, families[i], &body);

        /* No IPv6 in this kernel: then there is no route of it either. */
        if (nl_request(r->socket, h, note_route, list) < 0 && families[i] == AF_INET)
            rc = err_errno(err, ERR_IO, "cannot list routes");
    }
    return rc;
}

static size_t range_keys(const struct cidr *range4, const struct cidr *range6,
                         struct route_key keys[2])
{
    const struct cidr *ranges[] = {range4, range6};
    size_t count = 0;

    for (size_t i = 0; i < COUNT(ranges); i++) {
        const struct addr *base = &ranges[i]->base;

        if (base->family == 0)
            continue;
        keys[count] = (struct route_key){.family = base->family == 4 ? AF_INET : AF_INET6,
                                         .bits = ranges[i]->bits};
        memcpy(keys[count++].ip, base->ip, base->family == 4 ? 4 : 16);
    }
    return count;
}

bool routes_exist(struct routes *r)
{
    struct route_list *list = MEM_NEW(struct route_list);
    struct err ignored;
    bool some = list_ours(r, list, &ignored) == 0 && list->count > 0;

    mem_free(list);
    return some;
}

int routes_trim(struct routes *r, const struct cidr *range4, const struct cidr *range6,
                struct err *err)
{
    struct route_list *list = MEM_NEW(struct route_list);
    struct route_key keep[2];
    size_t keep_count = range_keys(range4, range6, keep);
    int rc = list_ours(r, list, err);

    for (size_t i = 0; i < list->count; i++) {
        if (is_kept(&list->keys[i], keep, keep_count) ||
            (keep_count > 0 && is_kept(&list->keys[i], r->bypasses, r->bypass_count)))
            continue;
        if (route_change(r, &list->keys[i], false) < 0 && errno != ESRCH && errno != ENOENT)
            rc = err_errno(err, ERR_IO, "cannot remove the route of a virtual range");
    }
    mem_free(list);
    return rc;
}

int routes_add(struct routes *r, const struct capture_plan *p, bool *has_ipv6, struct err *err)
{
    struct route_key keys[2];
    size_t count = range_keys(&p->range4, &p->range6, keys);

    *has_ipv6 = false;
    for (size_t i = 0; i < count; i++) {
        /* A route of somebody else's to the range will do: NAT comes before it is used. */
        bool there = route_change(r, &keys[i], true) == 0 || errno == EEXIST;

        if (keys[i].family == AF_INET6)
            *has_ipv6 = there; /* switched off on this host in one of several ways: carry on */
        else if (!there)
            return err_errno(err, ERR_IO,
                             "cannot add the route of the virtual addresses to lo (is lo up?)");
    }
    r->bypasses = mem_realloc(r->bypasses, (p->bypass_count + 1) * sizeof(*r->bypasses));
    r->bypass_count = p->bypass_count;
    for (size_t i = 0; i < p->bypass_count; i++)
        add_bypass(r, &p->bypasses[i], &r->bypasses[i]);
    return 0;
}

bool routes_put_back_ranges(struct routes *r, const struct cidr *range4, const struct cidr *range6)
{
    struct route_key keys[2];
    size_t count = range_keys(range4, range6, keys);
    bool was_missing = false;

    for (size_t i = 0; i < count; i++)
        was_missing |= route_change(r, &keys[i], true) == 0;
    return was_missing;
}

/* ---- packets with the mark `here` ---- */

static int change_marked_route(struct routes *r, uint8_t family, bool add)
{
    char room[512] = {0};
    struct rtmsg *body;
    struct nlmsghdr *h = route_request(r, room, add ? RTM_NEWROUTE : RTM_DELROUTE,
                                       (uint16_t)(NLM_F_ACK | (add ? NLM_F_CREATE | NLM_F_REPLACE : 0)), family, &body);

    body->rtm_protocol = ROUTE_TAG;
    body->rtm_scope = RT_SCOPE_HOST;
    body->rtm_type = RTN_LOCAL;
    nl_add_u32(h, RTA_TABLE, ROUTE_MARKED_TABLE);
    nl_add_u32(h, RTA_OIF, ROUTE_LO_INDEX);
    return nl_request(r->socket, h, NULL, NULL);
}

/* Adds the route of this interface, or with index 0 deletes any one route of the table. */
static int change_card_route(struct routes *r, uint8_t family, unsigned index)
{
    char room[512] = {0};
    struct rtmsg *body;
    struct nlmsghdr *h = route_request(
        r, room, index ? RTM_NEWROUTE : RTM_DELROUTE,
        (uint16_t)(NLM_F_ACK | (index ? NLM_F_CREATE | NLM_F_EXCL : 0)), family, &body);

    body->rtm_protocol = RTPROT_KERNEL; /* systemd-networkd removes others from its links */
    body->rtm_scope = RT_SCOPE_HOST;
    body->rtm_type = RTN_LOCAL;
    nl_add_u32(h, RTA_TABLE, ROUTE_MARKED_TABLE);
    if (index) {
        nl_add_u32(h, RTA_OIF, index);
        nl_add_u32(h, RTA_PRIORITY, CARD_METRIC + index);
    }
    return nl_request(r->socket, h, NULL, NULL);
}

/* A socket that is bound to an interface (SO_BINDTODEVICE) uses only the routes of that interface.
 * A local route of it leads over lo as well. The kernel removes it with the interface. */
static void add_card_routes(struct routes *r)
{
    struct ifaddrs *all = NULL;

    if (getifaddrs(&all) < 0)
        return; /* the next check tries again */
    for (const struct ifaddrs *i = all; i; i = i->ifa_next) {
        struct addr at;
        unsigned index;

        if (!i->ifa_addr || (i->ifa_flags & IFF_LOOPBACK) || !(i->ifa_flags & IFF_UP) ||
            !addr_from_sockaddr(i->ifa_addr, &at) || addr_is_link_local(&at))
            continue;
        index = if_nametoindex(i->ifa_name);
        if (index) /* usually the route exists; a failure affects only such sockets */
            (void)change_card_route(r, at.family == 4 ? AF_INET : AF_INET6, index);
    }
    freeifaddrs(all);
}

enum rule_kind {
    RULE_MARK,     /* packets with the mark `here` */
    RULE_STAND_IN, /* to addresses that stand for callers of the other family (proxy/worker/callers.h) */
    RULE_LOOPBACK, /* from an application on a loopback address: to others the kernel has no route from there */
};

static int add_rule(struct routes *r, uint8_t family, uint32_t order, enum rule_kind kind,
                    uint16_t port)
{
    static const uint8_t stand_in4[] = {192, 0, 0, 8}, stand_in6[16] = {1}, loopback[] = {127, 0, 0, 0};
    struct fib_rule_port_range ports = {port, port};
    char room[512] = {0};
    struct nlmsghdr *h = nl_begin(room);
    struct fib_rule_hdr *body;

    h->nlmsg_type = RTM_NEWRULE;
    h->nlmsg_flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    h->nlmsg_seq = ++r->seq;
    body = nl_add_header(h, sizeof(*body));
    body->family = family;
    body->action = FR_ACT_TO_TBL;
    switch (kind) {
    case RULE_MARK:
        nl_add_u32(h, FRA_FWMARK, r->marks.here);
        nl_add_u32(h, FRA_FWMASK, r->marks.mask);
        break;
    case RULE_STAND_IN:
        body->dst_len = family == AF_INET ? 32 : 64;
        nl_add(h, FRA_DST, family == AF_INET ? 4 : 16, family == AF_INET ? stand_in4 : stand_in6);
        break;
    case RULE_LOOPBACK:
        body->src_len = 8;
        nl_add(h, FRA_SRC, sizeof(loopback), loopback);
        nl_add_u8(h, FRA_IP_PROTO, IPPROTO_TCP);
        nl_add(h, FRA_SPORT_RANGE, sizeof(ports), &ports);
        break;
    }
    nl_add_u32(h, FRA_PRIORITY, order);
    nl_add_u32(h, FRA_TABLE, ROUTE_MARKED_TABLE);
    nl_add_u8(h, FRA_PROTOCOL, RTPROT_KERNEL); /* systemd-networkd removes others when it configures a link anew */
    return nl_request(r->socket, h, NULL, NULL) == 0 || errno == EEXIST ? 0 : -1;
}

/* ---- the rules that are there ---- */

struct listed_rule {
    bool has_users;
    struct fib_rule_uid_range users;
    char interface[IF_NAMESIZE];
    struct nlmsghdr *message; /* a rule is deleted by what is said when it is listed */
    uint32_t order, table, mark, mask;
    struct addr from, to;
};

struct rule_list {
    struct arena arena;
    struct listed_rule *rules; /* in the order in which the kernel tries them */
    size_t count, room;
};

static int note_attribute(const struct nlattr *attr, void *arg)
{
    struct listed_rule *rule = arg;
    uint16_t type = nl_type(attr), size = nl_size(attr);
    uint32_t value = size == sizeof(value) ? nl_u32(attr) : 0;

    if (type == FRA_PRIORITY)
        rule->order = value;
    if (type == FRA_TABLE)
        rule->table = value;
    if (type == FRA_FWMARK)
        rule->mark = value;
    if (type == FRA_FWMASK)
        rule->mask = value;
    if (type == FRA_UID_RANGE && size == sizeof(rule->users)) {
        rule->has_users = true;
        memcpy(&rule->users, nl_value(attr), size);
    }
    if (type == FRA_IIFNAME)
        memcpy(rule->interface, nl_value(attr), MIN(size, sizeof(rule->interface) - 1));
    if ((type == FRA_SRC || type == FRA_DST) && (size == 4 || size == 16)) {
        struct addr *a = type == FRA_SRC ? &rule->from : &rule->to;

        a->family = size == 4 ? 4 : 6;
        memcpy(a->ip, nl_value(attr), size);
    }
    return NL_MORE;
}

static int note_rule(const struct nlmsghdr *h, void *arg)
{
    struct rule_list *list = arg;
    struct listed_rule rule = {0};

    if (h->nlmsg_type != RTM_NEWRULE ||
        nl_each_attribute(h, sizeof(struct fib_rule_hdr), note_attribute, &rule) != NL_MORE)
        return NL_MORE;
    ARRAY_RESERVE(list->rules, list->count, list->room);
    rule.message = memcpy(arena_alloc(&list->arena, h->nlmsg_len), h, h->nlmsg_len);
    list->rules[list->count++] = rule;
    return NL_MORE;
}

static void list_rules(struct routes *r, uint8_t family, struct rule_list *list)
{
    char room[512] = {0};
    struct nlmsghdr *h = nl_begin(room);
    struct fib_rule_hdr *body;

    *list = (struct rule_list){0};
    arena_init(&list->arena);
    h->nlmsg_type = RTM_GETRULE;
    h->nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP;
    h->nlmsg_seq = ++r->seq;
    body = nl_add_header(h, sizeof(*body));
    body->family = family;
    (void)nl_request(r->socket, h, note_rule, list); /* without IPv6 there are none */
}

static void rule_list_done(struct rule_list *list)
{
    mem_free(list->rules);
    arena_done(&list->arena);
}

static void delete_rule(struct routes *r, const struct listed_rule *rule)
{
    rule->message->nlmsg_type = RTM_DELRULE;
    rule->message->nlmsg_flags = NLM_F_REQUEST | NLM_F_ACK;
    rule->message->nlmsg_seq = ++r->seq;
    (void)nl_request(r->socket, rule->message, NULL, NULL); /* somebody else was faster */
}

/* Our rules need not go before the kernel's first, which delivers to this host as well. */
static bool is_foreign(const struct listed_rule *rule)
{
    return rule->table != ROUTE_MARKED_TABLE && !(rule->order == 0 && rule->table == RT_TABLE_LOCAL);
}

static uint32_t wanted_order(const struct rule_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        if (is_foreign(&list->rules[i]))
            return list->rules[i].order > 0 ? MIN(list->rules[i].order, MAIN_ORDER) - 1 : 0;
    }
    return MAIN_ORDER - 1;
}

/* Is it ours, but for the marks of another mask? */
static bool is_former(const struct routes *r, const struct listed_rule *rule)
{
    return rule->table == ROUTE_MARKED_TABLE && rule->mask != 0 &&
           (rule->mark != r->marks.here || rule->mask != r->marks.mask);
}

/* ---- keeping them in place ---- */

static int add_rules(struct routes *r, uint8_t family, uint32_t order, struct err *err)
{
    if (change_marked_route(r, family, true) < 0 || add_rule(r, family, order, RULE_MARK, 0) < 0 ||
        add_rule(r, family, order, RULE_STAND_IN, 0) < 0)
        return err_errno(err, ERR_IO, "cannot add the routing rule for captured packets");
    for (size_t i = 0; i < r->loopback_count && family == AF_INET; i++) {
        if (add_rule(r, family, order, RULE_LOOPBACK, r->loopback[i]) < 0)
            return err_errno(err, ERR_IO,
                             "cannot add the routing rule for the application at 127.0.0.1:%u",
                             r->loopback[i]);
    }
    return 0;
}

/* Rules are added at their new place before they leave the old one. */
static int put_rules(struct routes *r, uint8_t family, struct err *err)
{
    struct rule_list list;
    uint32_t order;
    int rc;

    list_rules(r, family, &list);
    order = wanted_order(&list);
    rc = add_rules(r, family, order, err);
    for (size_t i = 0; i < list.count && rc == 0; i++) {
        const struct listed_rule *rule = &list.rules[i];

        if (rule->table == ROUTE_MARKED_TABLE && rule->order != order && !is_former(r, rule))
            delete_rule(r, rule);
    }
    rule_list_done(&list);
    return rc;
}

static int put_marked(struct routes *r, struct err *err)
{
    struct err ignored; /* the host may have no IPv6 */

    add_card_routes(r);
    (void)put_rules(r, AF_INET6, &ignored);
    return put_rules(r, AF_INET, err);
}

int routes_add_marked(struct routes *r, const struct capture_plan *p, struct err *err)
{
    mem_free(r->loopback);
    r->loopback = mem_array(p->loopback_count + 1, sizeof(*r->loopback));
    r->loopback_count = p->loopback_count;
    if (p->loopback_count)
        memcpy(r->loopback, p->loopback, p->loopback_count * sizeof(*r->loopback));
    r->marks = p->marks;
    r->has_marked = true;
    return put_marked(r, err);
}

int routes_put_back_marked(struct routes *r, struct err *err)
{
    return r->has_marked ? put_marked(r, err) : 0;
}

static void remove_rules(struct routes *r, uint8_t family, bool only_former)
{
    struct rule_list list;

    list_rules(r, family, &list);
    for (size_t i = 0; i < list.count; i++) {
        if (only_former ? is_former(r, &list.rules[i]) : list.rules[i].table == ROUTE_MARKED_TABLE)
            delete_rule(r, &list.rules[i]);
    }
    rule_list_done(&list);
}

void routes_trim_marked(struct routes *r)
{
    for (size_t i = 0; i < COUNT(families) && r->has_marked; i++)
        remove_rules(r, families[i], true);
}

uint32_t routes_find_other_mask(uint32_t own)
{
    struct err ignored; /* capture reports it */
    struct routes *r = routes_open(&ignored);
    struct rule_list list;
    uint32_t mask = 0;

    if (!r)
        return 0;
    list_rules(r, AF_INET, &list);
    for (size_t i = 0; i < list.count; i++) {
        const struct listed_rule *rule = &list.rules[i];

        if (rule->table == ROUTE_MARKED_TABLE && rule->mask != own && __builtin_popcount(rule->mask) == 2)
            mask = rule->mask;
    }
    rule_list_done(&list);
    routes_close(r);
    return mask;
}

/* First the rules: what they lead to is then not missed. */
void routes_remove_marked(struct routes *r)
{
    r->has_marked = false;
    for (size_t i = 0; i < COUNT(families); i++) {
        remove_rules(r, families[i], false);
        (void)change_marked_route(r, families[i], false); /* it may never have been there */
        while (change_card_route(r, families[i], 0) == 0)
            continue;
    }
}

void routes_describe(const struct capture_plan *p, struct buf *out)
{
    const struct cidr *ranges[] = {&p->range4, &p->range6};
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < COUNT(ranges); i++) {
        unsigned family = ranges[i]->base.family;

        buf_printf(out, "#   ip -%u route add %s/%u dev lo proto %u\n", family,
                   addr_format_ip(&ranges[i]->base, text), ranges[i]->bits, ROUTE_TAG);
        buf_printf(out, "#   ip -%u route add local default dev lo table %u (and for each card)\n",
                   family, ROUTE_MARKED_TABLE);
        buf_printf(out, "#   ip -%u rule add fwmark %#x/%#x table %u\n", family, p->marks.here,
                   p->marks.mask, ROUTE_MARKED_TABLE);
        buf_printf(out, "#   ip -%u rule add to %s table %u\n", family,
                   family == 4 ? "192.0.0.8" : "100::/64", ROUTE_MARKED_TABLE);
    }
}

/* ---- foreign rules ---- */

static void format_rule(const struct listed_rule *rule, struct buf *out)
{
    static const char *const refusals[] = {"blackhole", "unreachable", "prohibit"};
    const struct fib_rule_hdr *body = nl_body(rule->message);
    char text[ADDR_TEXT_MAX];

    buf_printf(out, "%u: %sfrom ", rule->order, body->flags & FIB_RULE_INVERT ? "not " : "");
    if (rule->from.family)
        buf_printf(out, "%s/%u", addr_format_ip(&rule->from, text), body->src_len);
    else
        buf_adds(out, "all");
    if (rule->to.family)
        buf_printf(out, " to %s/%u", addr_format_ip(&rule->to, text), body->dst_len);
    if (rule->mask)
        buf_printf(out, " fwmark %#x", rule->mark);
    if (rule->mask && rule->mask != UINT32_MAX)
        buf_printf(out, "/%#x", rule->mask);
    if (rule->interface[0])
        buf_printf(out, " iif %s", rule->interface);
    if (rule->has_users)
        buf_printf(out, " uidrange %u-%u", rule->users.start, rule->users.end);
    if (body->action == FR_ACT_TO_TBL)
        buf_printf(out, " lookup %u", rule->table);
    else if (body->action >= FR_ACT_BLACKHOLE && body->action <= FR_ACT_PROHIBIT)
        buf_printf(out, " %s", refusals[body->action - FR_ACT_BLACKHOLE]);
}

static bool is_conflict(const struct routes *r, const struct listed_rule *rule,
                        enum capture_conflict kind)
{
    const struct fib_rule_hdr *body = nl_body(rule->message);
    bool refuses = body->action >= FR_ACT_BLACKHOLE;

    if (kind == CAPTURE_RULE_BY_CALLER)
        return rule->has_users || (refuses && (rule->from.family || rule->interface[0]));
    return kind == CAPTURE_RULE_AHEAD || (rule->mark & rule->mask & r->marks.here);
}

bool routes_find_conflict(struct routes *r, enum capture_conflict kind, struct buf *out)
{
    bool is_found = false;

    for (size_t f = 0; f < COUNT(families) && !is_found; f++) {
        struct rule_list list;

        list_rules(r, families[f], &list);
        for (size_t i = 0; i < list.count && !is_found; i++) {
            const struct listed_rule *rule = &list.rules[i];

            if (kind == CAPTURE_RULE_AHEAD && rule->table == ROUTE_MARKED_TABLE)
                break;
            is_found = is_foreign(rule) && is_conflict(r, rule, kind);
            if (is_found)
                format_rule(rule, out);
        }
        rule_list_done(&list);
    }
    return is_found;
}
