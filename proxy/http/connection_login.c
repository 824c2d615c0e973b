#include "proxy/http/connection_login.h"

#include "mesh/base/mem.h"
#include "proxy/http/exchange_parts.h"

/* Limit (Proxy): Challenges in one login with NTLM, Negotiate or Kerberos.
 * If exceeded: The next request counts as a new login, and may go to another instance. */
#define CHALLENGES_MAX 3u
#define ANSWER_MS      1000 /* within which a client answers a challenge */

static struct connection_login *find(const struct client *c, struct str cluster)
{
    return c->logins ? map_get(c->logins, cluster) : NULL;
}

const struct connection_login *connection_login_find(const struct client *c, struct str cluster)
{
    return find(c, cluster);
}

bool connection_login_continues(const struct connection_login *l, const struct exchange *x)
{
    return l && l->challenges > 0 && x->down->in_head.has_connection_login;
}

bool connection_login_binds(const struct connection_login *l, const struct exchange *x)
{
    return !x->down->in_head.has_connection_login || l->challenges > 0 ||
           exchange_now(x) - l->chosen_ms < CONNECTION_LOGIN_STAYS_MS;
}

static struct connection_login *add(struct client *c, struct str cluster)
{
    struct connection_login *l = MEM_NEW(struct connection_login);

    if (!c->logins) {
        c->logins = MEM_NEW(struct map);
        map_init(c->logins);
    }
    map_put(c->logins, cluster, l);
    return l;
}

bool connection_login_note_request(struct exchange *x, const struct addr *endpoint)
{
    static _Thread_local uint64_t turns;
    struct connection_login *l = find(x->client, x->info.cluster->name);

    if (!l && !x->request.has_connection_login)
        return false;
    l = l ? l : add(x->client, x->info.cluster->name);
    if (!addr_eq(&l->endpoint, endpoint) || !connection_login_binds(l, x))
        *l = (struct connection_login){.endpoint = *endpoint, .chosen_ms = exchange_now(x)};
    l->turn = ++turns;
    return true;
}

void connection_login_note_response(struct exchange *x, unsigned status)
{
    struct connection_login *l = find(x->client, x->info.cluster->name);

    if (!l || !x->request.has_connection_login)
        return;
    l->challenges =
        http_asks_for_login(status) && l->challenges < CHALLENGES_MAX ? l->challenges + 1 : 0;
    l->answered_ms = exchange_now(x);
}

bool connection_login_is_awaited(const struct client *c, int64_t now_ms)
{
    const struct connection_login *l = c->logins ? find(c, c->info.listener->cluster) : NULL;

    return l && l->challenges > 0 && now_ms - l->answered_ms < ANSWER_MS;
}

void connection_login_end(struct client *c)
{
    const struct map_entry *e;

    if (!c->logins)
        return;
    upstream_forget_client(c->worker, c->info.id);
    for (size_t i = 0; (e = map_each(c->logins, &i));)
        mem_free(e->value);
    map_done(c->logins);
    mem_free(c->logins);
    c->logins = NULL;
}
