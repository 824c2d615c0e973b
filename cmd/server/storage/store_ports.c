/* The ports on which the store depends: those of etcd's members, and those between the servers.
 * Agents are told their addresses, and a server that joins has them tried by all others. */
#include "cmd/server/storage/member_checks.h"
#include "cmd/server/storage/port_checks.h"
#include "cmd/server/storage/storage_parts.h"
#include "mesh/base/mem.h"

#define LIST_BYTES (16u << 10)

struct store_ports {
    struct storage *storage;
    struct port_checks *lookup;
    struct peer_route route;
};

/* ---- for agents ---- */

static void add_once(struct buf *list, struct str item)
{
    for (struct str rest = buf_str(list), known; str_next(&rest, ',', &known);) {
        if (str_eq(known, item))
            return;
    }
    buf_printf(list, "%s%.*s", list->n ? "," : "", STR_ARG(item));
}

static void add_urls(struct buf *list, struct str urls)
{
    for (struct str url, scheme; str_next(&urls, ',', &url);) {
        if (str_cut(&url, ':', &scheme) && str_starts(url, STR("//")))
            add_once(list, str_sub(url, 2, url.n));
    }
}

static void set_addresses(struct server_state *s, struct str list)
{
    str_free(s->store_addresses);
    s->store_addresses = str_copy(list);
    s->knows_store_addresses = true;
}

/* While a name cannot be looked up, the former addresses stay too. */
static void on_found(void *arg, const struct port_result *results, size_t count)
{
    struct store_ports *p = arg;
    struct server_state *s = p->storage->server;
    struct str former = STR_NONE, item;
    char text[ADDR_TEXT_MAX];
    struct buf list;

    p->lookup = NULL;
    buf_init(&list, LIST_BYTES);
    for (const struct port_result *r = results; r < results + count; r++) {
        for (size_t i = 0; i < r->addr_count; i++)
            add_once(&list, str_from(addr_format(&r->addrs[i], text)));
        former = r->failure ? s->store_addresses : former;
    }
    while (str_next(&former, ',', &item))
        add_once(&list, item);
    set_addresses(s, buf_str(&list));
    buf_done(&list);
}

/* Without a list of members, as while etcd has no majority, the agents keep what they know. */
void store_ports_update(struct store_ports *p)
{
    struct storage *st = p->storage;
    const struct etcd_members *members = member_checks_members(st->checks);
    const struct peers *peers = st->server->peers;
    struct buf list;

    if (!storage_settings(st)) {
        port_checks_cancel(p->lookup);
        p->lookup = NULL;
        set_addresses(st->server, STR_NONE);
    }
    if (!members || p->lookup || !storage_settings(st))
        return;
    buf_init(&list, LIST_BYTES);
    for (size_t i = 0; i < members->count; i++)
        add_urls(&list, members->all[i].peer_urls);
    add_urls(&list, str_from(storage_settings(st)->endpoints));
    for (size_t i = 0; i < peers_count(peers); i++) {
        if (peers_at(peers, i)->link.n > 0)
            add_once(&list, peers_at(peers, i)->link);
    }
    p->lookup = port_checks_start(st->server->loop, buf_str(&list), false, on_found, p);
    buf_done(&list);
}

/* ---- for a server that joins ---- */

static void on_tried(void *arg, const struct port_result *results, size_t count)
{
    struct err err;

    if (port_checks_judge(results, count, &err))
        peer_refuse(arg, &err);
    else
        peer_answer(arg, STR_NONE);
}

static void on_gone(struct peer_request *r)
{
    port_checks_cancel(r->user);
}

static void try_ports(struct peer_request *r)
{
    const struct store_ports *p = r->owner;

    r->user = port_checks_start(p->storage->server->loop, r->body, true, on_tried, r);
    r->on_gone = on_gone;
}

struct store_ports *store_ports_new(struct storage *st)
{
    struct store_ports *p = MEM_NEW(struct store_ports);

    p->storage = st;
    p->route = (struct peer_route){.name = STORAGE_TRY_PORTS, .run = try_ports, .owner = p};
    peers_add_route(st->server->peers, &p->route);
    store_ports_update(p);
    return p;
}

void store_ports_free(struct store_ports *p)
{
    if (!p)
        return;
    port_checks_cancel(p->lookup);
    peers_remove_route(&p->route);
    str_free(p->storage->server->store_addresses);
    p->storage->server->store_addresses = STR_NONE;
    mem_free(p);
}
