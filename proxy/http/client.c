#include "proxy/http/client.h"

#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/os/tcp_info.h"
#include "proxy/auth/partner.h"
#include "proxy/upstream/balance/pick.h"
#include "proxy/upstream/health/withdrawn.h"
#include "proxy/worker/draining.h"

void client_set_identity(struct client *c, struct str uri)
{
    struct identity peer;
    struct err ignored;

    c->info.peer_uri = str_copy(uri);
    c->info.is_mutual = uri.n > 0;
    if (uri.n > 0 && identity_parse(c->info.peer_uri, &peer, &ignored) == 0) {
        c->info.peer = MEM_NEW(struct identity);
        *c->info.peer = peer;
    }
}

void client_set_partner(struct client *c, const struct snapshot *s, struct str uri)
{
    client_set_identity(c, uri);
    c->info.is_mutual = false;
    c->info.partner = partner_classify(s, uri, c->info.peer);
}

void client_find_source(struct client *c, const struct snapshot *s)
{
    if (c->info.kind == LISTENER_OUTBOUND && addr_is_loopback(&c->info.remote) && s->address.family)
        c->info.source = addr_with_port(s->address, c->info.remote.port);
}

bool client_set_labels(struct client *c, struct str message)
{
    struct client_labels *l = mem_zalloc(sizeof(*l) + message.n);

    memcpy(l->text, message.p, message.n);
    l->hash = str_hash(message);
    c->info.labels = l;
    return peer_labels_parse((struct str){l->text, message.n}, &l->parsed);
}

void client_copy_labels(struct client *c, const struct client *from)
{
    const struct client_labels *l = from->info.labels;

    if (l && !client_set_labels(c, (struct str){l->text, peer_labels_size(l->text, 2)}))
        c->info.labels->parsed = (struct peer_labels){0};
}

/* Is this a connection from a local program or container to another service? */
static bool is_outbound(const struct client *c, const struct snapshot *s)
{
    const struct listener *l = c->socket == SOCKET_BOUND ? snapshot_bound(s, &c->socket_at) : NULL;

    return c->socket == SOCKET_OUTBOUND || (l && l->kind == LISTENER_OUTBOUND);
}

/* A bound address is shared by all callers, but the rules of one caller may lack its listener. */
static bool has_rules(const struct client *c, const struct snapshot *s)
{
    return c->socket != SOCKET_BOUND || snapshot_bound(s, &c->socket_at);
}

void client_need_owner(struct client *c)
{
    struct worker *w = c->worker;

    if (!w->owners)
        w->owners = owners_new();
    if (c->owner.state == OWNER_UNASKED)
        c->owner = owner_find(w->owners, &c->info.remote, connection_dialled(&c->info));
}

static bool names_callers(const struct snapshot *s)
{
    return s->caller_count > (size_t)s->has_people_rules;
}

/* Do the callers of this host have different rules? */
static bool tells_callers_apart(const struct snapshot *s)
{
    return s->caller_count > 0 || s->sets_people_apart;
}

/* The part of the service that names the caller, else the whole; NULL if that is in doubt. */
static struct snap *find_named_part(struct client *c, struct snap *whole)
{
    struct worker *w = c->worker;
    struct snap *best = whole;
    unsigned closest = 0, doubt = 0;

    client_need_owner(c);
    if (c->owner.state == OWNER_GONE)
        return NULL;
    for (size_t i = 0; i < whole->root->caller_count; i++) {
        const struct caller_rules *r = &whole->root->callers[i];
        const struct owner_match m = owner_fits(w->owners, &c->owner, &c->info.remote, &r->who);

        if (!m.is_certain) {
            doubt = MAX(doubt, m.rank);
        } else if (m.rank > closest && has_rules(c, r->rules)) {
            closest = m.rank;
            best = &whole->callers[i];
        }
    }
    return doubt > closest ? NULL : best;
}

/* The answer stays for the life of the connection, even if the program's account changes. */
static bool is_person(struct client *c)
{
    struct worker *w = c->worker;

    if (c->account == ACCOUNT_UNASKED) {
        client_need_owner(c);
        c->account = people_have(&w->proxy->people, w->owners, &c->owner, loop_now_ms(w->loop))
                         ? ACCOUNT_PERSON
                         : ACCOUNT_OTHER;
    }
    return c->account == ACCOUNT_PERSON;
}

static struct snap *find_part(struct client *c, struct snap *whole)
{
    const struct snapshot *s = whole->root;
    struct snap *part = names_callers(s) ? find_named_part(c, whole) : whole;

    if (part != whole || !s->sets_people_apart || !is_person(c))
        return part;
    return s->has_people_rules ? &whole->callers[s->caller_count - 1] : NULL;
}

bool client_awaits_rules(const struct client *c)
{
    const struct snapshot *s = c->worker->snap->root;

    return c->account == ACCOUNT_PERSON && s->sets_people_apart && !s->has_people_rules;
}

void client_find_owner(struct client *c, int fd)
{
    const struct snapshot *s = c->worker->snap->root;
    bool is_gated = c->socket == SOCKET_OUTBOUND &&
                    (atomic_load(&c->worker->proxy->gate.kinds) & BIT(GATE_FROM_HOST));
    struct people *people = &c->worker->proxy->people;
    struct owner_syn syn;
    struct addr called;

    if (!is_gated && (!tells_callers_apart(s) || !is_outbound(c, s)))
        return;
    /* The SYN answers the usual question for a fraction of the cost of a look-up. */
    syn = owner_read_syn(fd, people->reads_tos);
    if (syn.owner.state == OWNER_CLOSED && !people_may_have(people, syn.owner.user))
        c->account = ACCOUNT_OTHER;
    if (!is_gated && !names_callers(s) && c->account != ACCOUNT_UNASKED)
        return;
    client_need_owner(c);
    /* The program's socket has the destination from before a foreign rule of NAT. */
    if (c->owner.state == OWNER_GONE &&
        tcp_original_destination(fd, c->info.original.family, &called) &&
        !addr_eq(&called, &c->info.original))
        c->owner = owner_find(c->worker->owners, &c->info.remote, &called);
    if (c->owner.state != OWNER_GONE)
        return;
    c->owner = syn.owner;
    if (syn.is_program)
        c->account = ACCOUNT_OTHER;
}

bool client_take_container_call(struct client *c)
{
    struct aliases *aliases = &c->worker->proxy->aliases;
    const struct snapshot *s = c->worker->snap->root;
    const struct listener *members;

    if (c->socket != SOCKET_INBOUND)
        return false;
    members = snapshot_members(s);
    if (!listener_address_route(members, &c->info.original) &&
        !(members && atomic_load_explicit(&aliases->takes_own_ports, memory_order_relaxed) &&
          pick_has_dialled(c->worker, snapshot_cluster(s, members->tcp[0].clusters[0].cluster),
                           &c->info.original)))
        return false;
    /* The bridge's own address is that of whatever the host relays or masquerades. */
    if (!aliases_is_container(aliases, &c->info.remote) || local_address_exists(&c->info.remote))
        return false;
    c->socket = SOCKET_OUTBOUND;
    return true;
}

void client_resolve_alias(struct client *c)
{
    struct alias alias;

    if (c->socket != SOCKET_OUTBOUND || c->is_to_alias || addr_is_virtual(&c->info.original) ||
        !aliases_find(&c->worker->proxy->aliases, &c->info.original, &alias) || !alias.is_guarded ||
        alias.kind == ALIAS_APPLICATION)
        return;
    client_need_owner(c); /* by the address that was called */
    if (alias.kind == ALIAS_CONTAINER)
        c->info.container = c->info.original;
    c->info.original = alias.service;
    c->is_to_alias = true;
}

struct snap *client_snap(struct client *c)
{
    struct snap *whole = c->worker->snap;

    if (!tells_callers_apart(whole->root) || !is_outbound(c, whole->root))
        return whole;
    if (!c->snap)
        c->snap = find_part(c, whole);
    return c->snap;
}

/* The order is: a listener for the address, the hosts of the mesh, a wildcard listener for the
 * port, the listener for unknown destinations. Without the last, the connection is to a host that
 * has just left the mesh, and is still sent there. */
static const struct listener *outbound_listener(const struct client *c, const struct snapshot *s)
{
    const struct addr *at = &c->info.original;
    const struct listener *l = snapshot_outbound(s, at), *members;

    if (c->is_to_alias)
        return snapshot_members(s);
    if (addr_is_virtual(at) || (l && l->at.family && addr_same_ip(&l->at, at)))
        return l;
    members = snapshot_members(s);
    l = l ? l : s->unknown;
    if (members &&
        (!l || listener_address_route(members, at) ||
         pick_has_dialled(c->worker, snapshot_cluster(s, members->tcp[0].clusters[0].cluster), at)))
        return members;
    return l;
}

const struct listener *client_listener(const struct client *c, const struct snapshot *s)
{
    const struct listener *l, *first = c->info.listener;

    switch (c->socket) {
    case SOCKET_OUTBOUND:
        return outbound_listener(c, s);
    case SOCKET_INBOUND:
        return snapshot_inbound(s, c->info.original.port);
    case SOCKET_BOUND:
        l = c->by_name ? snapshot_chain(s, &c->socket_at, c->info.sni)
                       : snapshot_bound(s, &c->socket_at);
        /* The connection must not get the rules of a listener of another kind. */
        return l && (!first || l->kind == c->info.kind) ? l : NULL;
    }
    return NULL;
}

const struct listener *client_current_listener(struct client *c, const struct snapshot *s)
{
    if (c->rules != s) {
        c->current = client_listener(c, s);
        /* other listeners depend on more than the snapshot, and are not cached */
        c->rules = c->socket == SOCKET_BOUND ? s : NULL;
    }
    return c->current;
}

bool client_is_misdirected(const struct client *c, const struct listener *l,
                           const struct snapshot *s, struct str host)
{
    const struct listener *other;

    if (!l->is_chain || !l->tls || str_eq(http_host_only(host), c->info.sni))
        return false;
    other = snapshot_chain_of_host(s, &c->socket_at, host);
    return other && other != l;
}

const struct site *client_site(struct client *c, struct str host)
{
    const struct listener *l;

    if (c->info.kind != LISTENER_GATEWAY)
        return NULL;
    l = client_current_listener(c, c->worker->snap->root);
    return l && l->site_count > 0 ? site_find(l->sites, l->site_count, http_host_only(host)) : NULL;
}

const struct addr *client_destination(const struct client *c)
{
    return c->socket == SOCKET_BOUND ? NULL : &c->info.original;
}

enum outcome client_broken_protocol(const struct client *c)
{
    if (c->codec && c->codec->has_got_tls)
        return OUTCOME_CLIENT_TLS;
    return c->is_http2 ? OUTCOME_CLIENT_PROTOCOL2 : OUTCOME_CLIENT_PROTOCOL;
}

struct str client_server_name(const struct client *c)
{
    const struct own_headers *h = &c->worker->snap->root->headers;

    return c->info.kind == LISTENER_OUTBOUND ? h->outbound_server : h->server;
}

/* The firewall has seen a call by address as it is. */
static enum gate_answer ask_gate(struct client *c, const struct addr *endpoint)
{
    const struct gate *gate = &c->worker->proxy->gate;
    unsigned kinds = atomic_load(&gate->kinds);
    struct gate_call call;

    if (kinds == 0 || (endpoint->family != 4 && endpoint->family != 6))
        return GATE_ADMITS;
    call =
        (struct gate_call){GATE_INBOUND, c->info.remote, c->info.original, *endpoint, GATE_NO_USER};
    if (c->socket == SOCKET_OUTBOUND && !addr_eq(endpoint, &c->info.original)) {
        client_need_owner(c);
        call.kind = c->owner.state == OWNER_ELSEWHERE ? GATE_FROM_CONTAINER : GATE_FROM_HOST;
        if (c->owner.state == OWNER_KNOWN || c->owner.state == OWNER_CLOSED)
            call.user = c->owner.user;
    } else if (c->info.kind != LISTENER_INBOUND || c->info.is_from_host) {
        return GATE_ADMITS;
    } else if (c->info.balancer.family) {
        call.from = c->info.balancer;
    }
    return kinds & BIT(call.kind) ? gate->judge(gate->arg, &call) : GATE_ADMITS;
}

/* A reload of the firewall does not end open connections, so theirs outlast a short refusal. */
static bool passes_gate(void *arg, const struct addr *endpoint)
{
    struct client *c = arg;
    enum gate_answer answer = ask_gate(c, endpoint);
    int64_t now_ms;

    if (answer == GATE_ADMITS) {
        c->admitted = *endpoint;
        c->refused_ms = 0;
        return true;
    }
    if (answer == GATE_REFUSES || !addr_eq(endpoint, &c->admitted))
        return false;
    now_ms = loop_now_ms(c->worker->loop);
    c->refused_ms = c->refused_ms ? c->refused_ms : now_ms;
    return now_ms - c->refused_ms < GATE_GRACE_MS;
}

enum refusal client_refusal(const struct client *c)
{
    if (c->info.kind != LISTENER_INBOUND)
        return REFUSE_NOTHING;
    return refusals_find(&c->worker->proxy->draining->refusals, c->info.original.port, c->info.sni);
}

bool client_is_refused(const struct client *c)
{
    return client_refusal(c) >= (c->asks_refusal ? REFUSE_ASKING : REFUSE_ALL);
}

static void probe_withdrawn(const struct client *c, const struct cluster *cluster)
{
    const struct snap *rules = c->snap ? c->snap : c->worker->snap;

    if (cluster->kind == CLUSTER_ENDPOINTS && c->info.listener)
        withdrawn_probe(c->worker, cluster, snapshot_caller_identity(rules->root, c->info.listener),
                        NULL);
}

enum outcome client_pick(struct client *c, const struct cluster *cluster,
                         const struct addr *original, const struct balance_tried *tried,
                         const uint64_t *hash, struct picked *out)
{
    const bool keeps_dialled = cluster->balance == BALANCE_PASSTHROUGH && c->info.dialled.family;
    const bool has_endpoint = pick_begin(
        c->worker, cluster, keeps_dialled ? &c->info.dialled : original, tried, hash, out);

    if (!has_endpoint || (out->from && out->from->set->withdrawn_count > 0))
        probe_withdrawn(c, cluster);
    if (!has_endpoint)
        return OUTCOME_NO_ENDPOINT;
    /* A container in several networks may treat their callers differently. */
    if (c->info.container.family && cluster->kind == CLUSTER_LOCAL &&
        str_eq(cluster->name, c->info.listener->cluster))
        out->addr = c->info.container;
    return pick_restrict(c->worker, cluster, tried, hash, passes_gate, c, out)
               ? OUTCOME_NONE
               : OUTCOME_FIREWALL_REFUSED;
}

bool client_pick_session(struct client *c, const struct cluster *cluster, uint64_t id,
                         struct picked *out)
{
    return pick_begin_session(c->worker, cluster, id, out) &&
           pick_restrict(c->worker, cluster, NULL, &id, passes_gate, c, out);
}

bool client_pick_again(struct client *c, const struct cluster *cluster, const struct addr *at,
                       struct picked *out)
{
    return pick_begin_again(c->worker, cluster, at, out) &&
           pick_restrict(c->worker, cluster, NULL, NULL, passes_gate, c, out);
}
