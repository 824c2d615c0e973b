#include "cmd/agent/firewall/untracked.h"

#include <errno.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/generation.h"
#include "cmd/agent/capture/nft_change.h"
#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/host/conntrack.h"
#include "cmd/agent/host/reversed_flows.h"
#include "cmd/agent/ruleset/legacy_dump.h"
#include "cmd/agent/ruleset/nft_dump.h"
#include "cmd/agent/ruleset/ruleset.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/loop.h"
#include "mesh/os/sockdiag.h"
#include "mesh/snapshot/snapshot.h"

#define SCRIPT_BYTES (256u << 10)

struct port_set {
    uint8_t bits[(UINT16_MAX + 1) / 8];
};

struct untracked {
    const char *proc;
    struct task task;
    struct watch events; /* of nftables, while there is a table */
    int owner;           /* of the table; -1: there is none */
    struct buf script;   /* that is in force */
    bool is_wanted;      /* the table of connections has been filling */
    bool has_plan, needs_all, needs_udp;
    struct port_set *mesh_ports;
    struct port_set exempt;                  /* by `script` */
    uint16_t dns_ports[1 + CAPTURE_DNS_MAX]; /* 53, and those of the agent */
    size_t dns_port_count;
    int64_t generation; /* of the rules that were read last; -1: none */
    bool has_foreign_rules;
};

struct listening {
    struct port_set seen; /* begins with the ports of the mesh */
    struct port_set exempt;
    uint16_t ports[UNTRACKED_PORTS_MAX]; /* the same */
    size_t count;
};

static bool has_port(const struct port_set *s, uint16_t port)
{
    return s->bits[port / 8] & BIT(port % 8);
}

/* Returns false if it was there already. */
static bool add_port(struct port_set *s, uint16_t port)
{
    bool is_new = !has_port(s, port);

    s->bits[port / 8] |= (uint8_t)BIT(port % 8);
    return is_new;
}

/* ---- who else may need tracking ---- */

/* Rules that cannot be read count as foreign. */
static bool find_foreign_rule(void)
{
    struct nft_object rule;
    struct err ignored;
    struct buf dump;
    struct str rest;
    bool is_found;

    buf_init(&dump, RULESET_BYTES);
    is_found = nft_dump_read(&dump, &ignored) != 0;
    rest = buf_str(&dump);
    while (!is_found && nft_next_object(&rest, NFT_MSG_NEWRULE, &rule))
        is_found = !nft_is_own(&rule);
    buf_done(&dump);
    return is_found;
}

/* Legacy iptables and IPVS change without an event, so their presence is enough. */
static bool is_needed_by_others(struct untracked *u)
{
    int64_t generation;

    if (legacy_is_used() || file_exists("/proc/net/ip_vs"))
        return true;
    generation = firewall_generation(NULL);
    if (generation < 0 || generation != u->generation)
        u->has_foreign_rules = find_foreign_rule();
    u->generation = generation;
    return u->has_foreign_rules;
}

/* ---- the rules ---- */

static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    struct listening *l = arg;

    if (l->count < UNTRACKED_PORTS_MAX && add_port(&l->seen, s->local.port)) {
        (void)add_port(&l->exempt, s->local.port);
        NEXT_IN(l->ports, l->count) = s->local.port;
    }
}

/* The change borrows from `l`, which starts zeroed. */
static struct nft_change plan_change(const struct untracked *u, struct listening *l)
{
    struct sockdiag sockets = {0};
    struct err ignored; /* TCP then stays tracked */

    l->seen = *u->mesh_ports;
    if (sockdiag_list(&sockets, SOCKDIAG_STATE(LISTEN), note_listener, l, &ignored))
        *l = (struct listening){0};
    sockdiag_close(&sockets);
    return (struct nft_change){.kind = NFT_CHANGE_UNTRACKED,
                               .untracked_tcp = l->ports,
                               .untracked_tcp_count = l->count,
                               .tracked_udp = u->dns_ports,
                               .tracked_udp_count = u->needs_udp ? 0 : u->dns_port_count};
}

/* ---- the table ---- */

static void remove_table(struct untracked *u)
{
    struct err ignored; /* closing the socket removes it too, unless a new child has a copy */

    if (u->owner < 0)
        return;
    if (u->script.n > 0)
        log_info("all connections are tracked again");
    (void)!nft_change_table(u->owner, NFT_CHANGE_DELETE, OWN_UNTRACKED, &ignored);
    (void)close(u->owner);
    u->owner = -1;
    watch_close(&u->events);
    buf_clear(&u->script);
    u->exempt = (struct port_set){0};
}

static int open_sockets(struct untracked *u, struct err *err)
{
    int events;

    u->owner = nft_socket_open(err);
    if (u->owner < 0)
        return -1;
    events = nft_socket_subscribe(NFNLGRP_NFTABLES);
    if (events < 0)
        return err_errno(err, ERR_IO, "cannot receive the events of nftables");
    watch_init(&u->events, &u->task, events, 1, 0);
    watch_want(&u->events, true, false);
    return 0;
}

/* Removes the entries of ports that have just become exempt. Their sequence numbers would become
 * stale, so that every packet is invalid once a firewall needs tracking again. */
static void forget_entries(struct untracked *u, const struct port_set *exempt)
{
    struct port_set added = {0};
    bool has_any = false;

    for (size_t i = 0; i < COUNT(added.bits); i++) {
        added.bits[i] = exempt->bits[i] & (uint8_t)~u->exempt.bits[i];
        has_any |= added.bits[i] != 0;
    }
    u->exempt = *exempt;
    if (has_any)
        reversed_flows_forget_ports(added.bits);
}

/* Making the table is an event too, so a foreign rule that came just before it is noticed. */
static void update(struct untracked *u)
{
    struct listening listening = {0};
    struct nft_change change;
    struct buf script;
    struct err err;

    if (!u->is_wanted || !u->has_plan || u->needs_all || is_needed_by_others(u)) {
        remove_table(u);
        return;
    }
    buf_init(&script, SCRIPT_BYTES);
    change = plan_change(u, &listening);
    nft_change_write(&change, &script);
    if (str_eq(buf_str(&script), buf_str(&u->script))) {
        buf_done(&script);
        return;
    }
    if ((u->owner < 0 && open_sockets(u, &err)) || nft_change_run(u->owner, &change, &err)) {
        log_debug("connections outside the mesh stay tracked: %s", err.text);
        remove_table(u);
        buf_done(&script);
        return;
    }
    if (u->script.n == 0)
        log_info("the table for connection tracking is filling: no longer tracking UDP and the "
                 "ports outside the mesh");
    buf_done(&u->script);
    u->script = script;
    forget_entries(u, &listening.exempt);
}

static void on_rules_changed(struct task *t, unsigned notes)
{
    struct untracked *u = CONTAINER(t, struct untracked, task);
    char event[256];

    (void)notes; /* there is one */
    if (u->owner < 0)
        return;
    while (recv(u->events.fd, event, sizeof(event), MSG_DONTWAIT) >= 0 || errno == ENOBUFS)
        ;
    if (is_needed_by_others(u))
        remove_table(u);
}

/* ---- interface ---- */

void untracked_set_plan(struct untracked *u, const struct capture_plan *p, const struct snapshot *s)
{
    bool is_narrower;

    if (!u)
        return;
    is_narrower = add_port(u->mesh_ports, p->inbound_port);
    is_narrower |= add_port(u->mesh_ports, p->outbound_port);
    for (size_t i = 0; i < p->inbound_count; i++)
        is_narrower |= add_port(u->mesh_ports, p->inbound[i].port);
    for (size_t i = 0; s && i < s->cluster_count; i++) {
        if (s->clusters[i]->kind == CLUSTER_LOCAL)
            is_narrower |= add_port(u->mesh_ports, s->clusters[i]->local.port);
    }
    u->dns_ports[0] = CAPTURE_DNS_PORT;
    u->dns_port_count = 1 + p->dns_count;
    for (size_t i = 0; i < p->dns_count; i++) {
        u->dns_ports[1 + i] = p->dns[i].port;
        is_narrower |= add_port(u->mesh_ports, p->dns[i].port);
    }
    /* A bypass translates UDP. An untracked source port would evade capture at any address. */
    is_narrower |= !u->needs_udp && p->bypass_count > 0;
    u->needs_udp |= p->bypass_count > 0;
    u->needs_all = p->takes_all || p->port_count > 0 || p->has_containers || p->bridge_count > 0 ||
                   p->vrf_count > 0;
    u->has_plan = true;
    if (u->owner >= 0 && (is_narrower || u->needs_all))
        update(u);
}

void untracked_check(struct untracked *u)
{
    if (!u)
        return;
    u->is_wanted = u->is_wanted || conntrack_exceeds(u->proc, UNTRACKED_FROM_PERCENT);
    update(u);
}

struct untracked *untracked_new(struct loop *l, const char *proc)
{
    struct untracked *u = MEM_NEW(struct untracked);

    u->proc = proc;
    u->owner = -1;
    u->generation = -1;
    u->mesh_ports = MEM_NEW(struct port_set);
    (void)add_port(u->mesh_ports, CAPTURE_DNS_PORT);
    (void)add_port(u->mesh_ports, CAPTURE_SSH_PORT); /* a new firewall must not stall a login */
    buf_init(&u->script, SCRIPT_BYTES);
    task_init(&u->task, l, on_rules_changed);
    watch_init(&u->events, &u->task, -1, 1, 0);
    return u;
}

void untracked_free(struct untracked *u)
{
    if (!u)
        return;
    remove_table(u);
    task_forget(&u->task);
    buf_done(&u->script);
    mem_free(u->mesh_ports);
    mem_free(u);
}
