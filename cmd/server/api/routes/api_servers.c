/* /v1/servers: listing and removing the servers of a mesh on etcd. */
#include "cmd/server/api/routes/api_servers.h"

#include <stdlib.h>

#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/session/session.h"
#include "cmd/server/storage/storage.h"
#include "cmd/server/upkeep/expiries.h"
#include "cmd/server/upkeep/key_holders.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/records/server_rows.h"
#include "store/store.h"

#define NAMES_SHOWN 5u /* of hosts, in a sentence */

/* ---- listing ---- */

const char *server_condition_name(enum server_condition condition)
{
    static const char *const names[SERVER_CONDITIONS] = {"up", "stale", "cut-off", "unreachable",
                                                         "down"};

    return names[condition];
}

enum server_condition server_condition(const struct server_state *s, const struct peer_server *x,
                                       const struct peer_query *peer_query)
{
    if (!x->is_reachable || peer_query_silence(peer_query, x->id))
        return x->is_live ? SERVER_UNREACHABLE : SERVER_DOWN;
    if (x->is_self ? store_is_stale(s->store) : x->status.is_stale)
        return SERVER_STALE;
    return x->status.is_cut_off ? SERVER_CUT_OFF : SERVER_UP;
}

static const char *why_silent(const struct peer_server *x)
{
    return x->failure ? x->failure : "it does not respond";
}

static int by_name(const void *a, const void *b)
{
    const struct peer_server *const *x = a, *const *y = b;

    return str_cmp((*x)->name, (*y)->name);
}

void api_write_servers(const struct api_call *c, struct json_writer *w)
{
    const struct server_state *s = c->server;
    const struct peer_server *all[PEERS_MAX];
    size_t count = peers_count(s->peers);

    for (size_t i = 0; i < count; i++)
        all[i] = peers_at(s->peers, i);
    qsort(all, count, sizeof(const struct peer_server *), by_name);
    for (size_t i = 0; i < count; i++) {
        const struct peer_server *x = all[i];
        enum server_condition condition = server_condition(s, x, c->peer_query);

        json_object(w, NULL);
        json_str(w, "id", x->id);
        json_str(w, "name", x->name);
        json_cstr(w, "state", server_condition_name(condition));
        json_bool(w, "writer", x->is_writer);
        json_bool(w, "self", x->is_self);
        json_str(w, "version", x->version);
        json_str(w, "advertise", x->advertise);
        json_str(w, "link", x->link);
        if (condition >= SERVER_UNREACHABLE)
            json_cstr(w, "detail", why_silent(x));
        else
            json_uint(w, "sessions",
                      x->is_self ? sessions_count(s) + s->agentless.count : x->status.sessions);
        json_end(w);
    }
}

void api_list_servers(struct api_call *c)
{
    api_write_servers(c, api_begin_list(c));
    api_end(c, 200);
}

/* ---- hosts that depend on one server ---- */

/* The answer to a join names the servers of that moment. */
static bool joined_with_other(const struct peers *peers, const struct registry_host *h,
                              struct str but)
{
    for (size_t i = 0; i < peers_count(peers); i++) {
        const struct peer_server *x = peers_at(peers, i);

        if (!str_eq(x->id, but) && x->enlisted_ms && x->enlisted_ms <= h->last_join_ms)
            return true;
    }
    return false;
}

bool host_has_one_server(const struct api *api, const struct registry_host *h, struct str at,
                         bool is_agent)
{
    const struct peers *peers = api->server->peers;

    return peers_count(peers) > 1 && !is_agent && !joined_with_other(peers, h, at);
}

size_t hosts_with_one_server(const struct api *api)
{
    const struct server_state *s = api->server;
    const struct registry_host *h;
    size_t count = 0;

    for (size_t i = 0; peers_count(s->peers) > 1 && (h = registry_host_each(s->registry, &i));) {
        count += agentless_is_connected(s, h->id) &&
                 host_has_one_server(api, h, peers_at(s->peers, 0)->id, session_of(s, h->id));
    }
    return count;
}

/* ---- problems ---- */

/* Clocks that differ by more than a certificate allows leave no link over which to compare them. */
void api_servers_problems(const struct api *api, const struct peer_query *peer_query,
                          struct problems *p)
{
    const struct server_state *s = api->server;
    bool has_writer = false;

    if (peers_is_twin(s->peers)) /* the others refuse it, and etcd-mismatch says why */
        return;
    for (size_t i = 0; i < peers_count(s->peers); i++) {
        const struct peer_server *x = peers_at(s->peers, i);
        enum server_condition condition = server_condition(s, x, peer_query);

        has_writer |= x->is_writer;
        if (condition == SERVER_DOWN && x->cause == CAUSE_NOT_LISTED)
            problems_add(p, PROBLEM_SERVER_UNLISTED,
                         "server %.*s runs, but does not list server %s, and refuses its link: "
                         "unless another problem has a remedy, run weft server join TOKEN "
                         "--replace --start on %s",
                         STR_ARG(x->name), s->name, s->name);
        else if (condition == SERVER_DOWN && x->runs_alone)
            problems_add(
                p, PROBLEM_SERVER_DOWN,
                "server %.*s runs without etcd. If the mesh was moved to sqlite there, stop the "
                "servers that use etcd. If it is an outdated snapshot, stop it, "
                "run weft server remove %.*s here, and add it with weft server join --replace",
                STR_ARG(x->name), STR_ARG(x->name));
        else if (condition == SERVER_DOWN)
            problems_add(p, PROBLEM_SERVER_DOWN,
                         "server %.*s is down: start it, or if it is gone: weft server remove %.*s",
                         STR_ARG(x->name), STR_ARG(x->name));
        else if (condition == SERVER_UNREACHABLE && x->cause == CAUSE_CERTIFICATE_TIME)
            problems_add(p, PROBLEM_SERVER_CLOCK,
                         "server %s has no link to server %.*s (%s), so their clocks may differ: "
                         "compare them with timedatectl, set the wrong one, and restart "
                         "weft-server there",
                         s->name, STR_ARG(x->name), x->failure);
        else if (condition == SERVER_UNREACHABLE && store_is_stale(s->store))
            problems_add(p, PROBLEM_SERVER_UNREACHABLE,
                         "server %s does not reach server %.*s at %.*s (%s), and cannot tell "
                         "without etcd whether it runs: start it, or open that port",
                         s->name, STR_ARG(x->name), STR_ARG(x->link), why_silent(x));
        else if (condition == SERVER_UNREACHABLE)
            problems_add(
                p, PROBLEM_SERVER_UNREACHABLE,
                "server %.*s runs, but server %s does not reach it at %.*s (%s): open "
                "that port between the servers, check the MTU, or correct link_advertise in its "
                "server.ini",
                STR_ARG(x->name), s->name, STR_ARG(x->link), why_silent(x));
    }
    if (!has_writer && !store_is_stale(s->store))
        problems_add(p, PROBLEM_NO_WRITER,
                     "no server is the writer, so nothing can change or join: if that lasts, "
                     "check etcd with etcdctl endpoint health and etcdctl alarm list");
}

/* ---- removing ---- */

const char *const api_remove_server_query[] = {"force", NULL};

static const struct peer_server *find_server(const struct peers *peers, struct str word,
                                             struct err *err)
{
    const struct peer_server *found = peers_find(peers, word);
    size_t matches = found != NULL;

    for (size_t i = 0; !peers_find(peers, word) && i < peers_count(peers); i++) {
        if (str_eq(peers_at(peers, i)->name, word)) {
            found = peers_at(peers, i);
            matches++;
        }
    }
    if (matches == 1)
        return found;
    (void)err_set(err, matches ? ERR_CONFLICT : ERR_MISSING,
                  matches ? "several servers have the name %.*s; give the ID: weft server list"
                          : "no server has the name or ID %.*s: weft server list",
                  STR_ARG(str_sub(word, 0, 255)));
    return NULL;
}

/* Of a host that is connected nowhere, only its join is known. */
static bool is_stranded(const struct api_call *c, const struct registry_host *h, struct str leaving)
{
    const struct server_state *s = c->server;
    const struct peer_query_host *there = peer_query_host(c->peer_query, h->id);
    const struct session *x = session_of(s, h->id);
    struct str at = there ? there->server_id : leaving;

    if (!there && (x || agentless_is_connected(s, h->id)))
        at = peers_at(s->peers, 0)->id;
    return h->state == REGISTRY_ACTIVE && str_eq(at, leaving) &&
           host_has_one_server(c->api, h, leaving, there ? !there->is_agentless : x != NULL);
}

/* A host that joined before any server was listed knows the first one. */
static bool joined_with_self(const struct peers *peers, const struct registry_host *h)
{
    int64_t own_ms = peers_at(peers, 0)->enlisted_ms;
    bool is_first = true;

    for (size_t i = 1; i < peers_count(peers); i++)
        is_first &= !peers_at(peers, i)->enlisted_ms || peers_at(peers, i)->enlisted_ms > own_ms;
    return own_ms && (is_first || own_ms <= h->last_join_ms);
}

static bool misses_self(const struct api_call *c, const struct registry_host *h)
{
    const struct peer_query_host *there = peer_query_host(c->peer_query, h->id);

    if (there ? !there->is_agentless
              : session_of(c->server, h->id) || agentless_is_connected(c->server, h->id))
        return false;
    return h->state == REGISTRY_ACTIVE && !joined_with_self(c->server->peers, h);
}

/* `leaving` NULL: all servers but this one. */
static int check_hosts(struct api_call *c, const struct peer_server *leaving, struct err *err)
{
    const struct registry_host *h;
    struct str names = STR("");
    size_t count = 0;

    for (size_t i = 0; (h = registry_host_each(c->server->registry, &i));) {
        if ((leaving ? is_stranded(c, h, leaving->id) : misses_self(c, h)) && count++ < NAMES_SHOWN)
            names = arena_printf(&c->arena, "%.*s%s%.*s", STR_ARG(names), names.n ? ", " : "",
                                 STR_ARG(h->name));
    }
    if (count == 0)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "%zu %s %s %.*s (%.*s%s), as far as their joins show: connect them or join "
                   "them again; or, if a name of theirs leads to %s server, add --force",
                   count, count == 1 ? "host may" : "hosts may",
                   leaving ? "know no other server than" : "not know server",
                   STR_ARG(leaving ? leaving->name : str_from(c->server->name)), STR_ARG(names),
                   count > NAMES_SHOWN ? " and others" : "", leaving ? "another" : "this");
}

int api_check_going_alone(struct api_call *c, struct err *err)
{
    return peers_count(c->server->peers) > 1 ? check_hosts(c, NULL, err) : 0;
}

static int check_successor(const struct api_call *c, const struct peer_server *leaving,
                           struct err *err)
{
    const struct peers *peers = c->server->peers;

    for (size_t i = 0; i < peers_count(peers); i++) {
        const struct peer_server *x = peers_at(peers, i);

        if (x != leaving && server_condition(c->server, x, c->peer_query) == SERVER_UP)
            return 0;
    }
    return err_set(err, ERR_CONFLICT, "%.*s is the only server that is up, and cannot be removed",
                   STR_ARG(leaving->name));
}

/* What the mesh loses with a server. */
struct removal {
    struct server_row row;
    struct expiry_loss tokens;
    struct err key; /* ERR_NONE: no key */
};

static int check_losses(const struct removal *r, struct err *err)
{
    if (r->key.code)
        return err_set(err, ERR_CONFLICT,
                       "%s; or, if you have a copy or cannot get one, add --force", r->key.text);
    if (r->tokens.in_use.n)
        return err_set(err, ERR_CONFLICT, "%.*s; or add --force", STR_ARG(r->tokens.in_use));
    return 0;
}

static void find_losses(struct api_call *c, const struct peer_server *x, struct removal *r)
{
    r->tokens = expiries_of_removal(c->server, x, &c->arena);
    if (key_holders_check_removal(c->server, x, &r->key) == 0)
        r->key.code = ERR_NONE;
}

/* All other mistakes in the request are left to the writer. */
int api_check_removal(struct api_call *c, struct err *err)
{
    struct str word;
    const struct peer_server *x = NULL;
    struct removal r = {0};
    struct err unknown;

    if (!api_switch(c, "force") && reply_segment(&c->arena, c->params[0], &word))
        x = find_server(c->server->peers, word, &unknown);
    if (x)
        find_losses(c, x, &r);
    return check_losses(&r, err);
}

static int remove_server(struct api_call *c, struct removal *r, struct err *err)
{
    const struct peer_server *x = find_server(c->server->peers, c->params[0], err);
    struct ledger_audit audit;

    if (!x || check_successor(c, x, err) || storage_check_removal(c->api->storage, x->id, err))
        return -1;
    find_losses(c, x, r);
    if (!api_switch(c, "force") && (check_losses(r, err) || check_hosts(c, x, err)))
        return -1;
    r->row = (struct server_row){.id = x->id, .name = x->name, .is_removed = true};
    role_audit(c->server, c->r, "server.remove", &c->arena, &audit);
    audit.object = arena_printf(&c->arena, "%.*s (%.*s)", STR_ARG(x->name), STR_ARG(x->id));
    return server_row_put(c->server->store, &r->row, &audit, err);
}

void api_remove_server(struct api_call *c)
{
    struct removal r = {0};
    struct ca_view ca;
    struct err err;

    ca_view(c->server->ca, &ca);
    if (remove_server(c, &r, &err)) {
        reply_err(c->r, &err);
        return;
    }
    json_bool(api_begin(c), "removed", true);
    json_str(&c->writer, "id", r.row.id);
    json_str(&c->writer, "name", r.row.name);
    json_flag(&c->writer, "managed", storage_is_managed(c->api->storage));
    json_flag(&c->writer, "sharedRootKey", ca.shares_root_key);
    json_flag(&c->writer, "lastRootKey", r.key.code != ERR_NONE);
    json_strs(&c->writer, "warnings", r.tokens.sentences, r.tokens.count);
    api_end(c, 200);
}
