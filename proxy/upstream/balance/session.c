#include "proxy/upstream/balance/session.h"

#include <inttypes.h>

#include "mesh/base/xxh64.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/balance_hash.h"
#include "proxy/upstream/health/endpoint_health.h"
#include "proxy/wire/http.h"

#define DIGITS 16u /* of a name, and of a key */

/* A host that has only lost the server, or is suspect at another port, keeps its sessions. */
#define CAUSES_DOWN (CAUSE_EJECTED | (CAUSES_LAST & ~CAUSE_SUSPECT))

uint64_t session_id(const struct addr *a)
{
    return xxh64((struct str){(const char *)a->ip, a->family == 4 ? 4 : 16}, a->port);
}

static bool read_id(struct str text, uint64_t *id)
{
    return text.n == DIGITS && str_hex(text, UINT64_MAX, id);
}

static bool has_key(struct str cookie)
{
    uint64_t id;

    return cookie.n > DIGITS && cookie.p[DIGITS] == '.' &&
           read_id(str_sub(cookie, DIGITS + 1, cookie.n), &id);
}

struct str session_hash_key(struct str cookie)
{
    return has_key(cookie) ? str_sub(cookie, 0, DIGITS) : cookie;
}

bool session_of_request(const struct cluster *c, const struct http_head *h, uint64_t *id)
{
    const struct session_rule *r = &c->session;
    struct str value;

    if (r->header.n > 0 && http_get(h, r->header, &value) && read_id(value, id))
        return true;
    if (r->cookie.n == 0 || !http_cookie_get(h, r->cookie, &value))
        return false;
    if (!r->is_in_hash_cookie)
        return read_id(value, id);
    return has_key(value) && read_id(str_sub(value, DIGITS + 1, value.n), id);
}

size_t session_find(const struct cluster_view *v, uint64_t id, int64_t now_ms)
{
    for (size_t i = 0; v->set && i < v->set->count; i++) {
        if (session_id(&v->set->endpoints[i].addr) == id && !v->set->endpoints[i].is_deploying)
            return endpoint_causes_in(v, i, CAUSES_DOWN, now_ms) ? BALANCE_NONE : i;
    }
    return BALANCE_NONE;
}

/* A cookie of another form may be the application's own, and is left alone. */
static void tell_hash_cookie(const struct cluster *c, const struct http_head *request,
                             struct str name, struct str key, struct http_head *response)
{
    struct str old;

    if (key.n == 0 && http_cookie_get(request, c->session.cookie, &old) && has_key(old))
        key = session_hash_key(old);
    if (key.n == 0)
        return;
    key = arena_printf(response->arena, "%.*s.%.*s", STR_ARG(key), STR_ARG(name));
    balance_hash_set_cookie(c, key, response);
}

void session_tell(const struct cluster *c, const struct http_head *request,
                  const struct endpoint *e, struct str new_key, struct http_head *response)
{
    const struct session_rule *r = &c->session;
    struct str name;
    uint64_t id;

    if (session_of_request(c, request, &id) && id == session_id(&e->addr))
        return;
    name = arena_printf(response->arena, "%016" PRIx64, session_id(&e->addr));
    if (r->is_in_hash_cookie)
        tell_hash_cookie(c, request, name, new_key, response);
    else if (r->cookie.n > 0)
        http_add(response, STR("set-cookie"),
                 arena_printf(response->arena, "%.*s=%.*s; Path=/; HttpOnly", STR_ARG(r->cookie),
                              STR_ARG(name)));
    if (r->header.n > 0)
        http_set(response, r->header, name);
}
