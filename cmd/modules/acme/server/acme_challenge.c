#include "cmd/modules/acme/server/acme_challenge.h"

#include <stdlib.h>

#include "cmd/modules/acme/server/acme_settings.h"
#include "mesh/expr/match.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/lent_credential.h"
#include "mesh/snapshot/snapshot.h"
#include "pki/cert.h"
#include "pki/cert_write.h"
#include "pki/key.h"

#define ANY_PORT   0
#define HTTP_PORT  80
#define HTTPS_PORT 443

/* Other kinds have no servers. */
static const struct gateway *gateway_of(const struct object *o)
{
    static const struct gateway none;

    return o->meta.kind->id == KIND_GATEWAY ? o->spec : &none;
}

static struct str without_namespace(struct str host)
{
    struct str ns;

    (void)str_cut(&host, '/', &ns); /* most have none */
    return gateway_host_name(host);
}

/* `s` is a server of `gateway`. */
static bool uses(const struct object *gateway, const struct gateway_server *s,
                 const struct object *credential)
{
    const struct object_meta *m = &credential->meta;
    const struct str ns = gateway_reaches(gateway, m->ns) ? m->ns : gateway->meta.ns;
    struct credential_place p;

    for (size_t i = 0; s->tls && lent_credential_at(s->tls, ns, i, &p); i++) {
        if (str_eq(p.ns, m->ns) && str_eq(p.name, m->name))
            return true;
    }
    return false;
}

/* ---- hosts ---- */

struct names {
    struct arena arena;
    struct str *items;
    size_t count, cap;
};

static void add_name(struct names *n, struct str host)
{
    if (n->count == n->cap) {
        struct str *old = n->items;

        n->cap = 2 * n->cap + 8;
        n->items = ARENA_ARRAY(&n->arena, n->cap, struct str);
        for (size_t i = 0; i < n->count; i++)
            n->items[i] = old[i];
    }
    n->items[n->count++] = arena_lower(&n->arena, host);
}

static void collect_names(const struct acme_scope *s, struct names *out)
{
    const struct credential_acme *acme = ((const struct credential *)s->credential->spec)->acme;

    for (size_t i = 0; i < acme->hosts_count; i++)
        add_name(out, acme->hosts[i]);
    for (size_t i = 0; acme->hosts_count == 0 && i < s->count; i++) {
        const struct object *o = s->objects[i];
        const struct gateway *g = gateway_of(o);

        /* A Gateway that has borrowed the certificate does not choose its hosts. */
        for (size_t k = 0; k < g->servers_count && gateway_reaches(o, s->credential->meta.ns);
             k++) {
            for (size_t h = 0;
                 uses(o, &g->servers[k], s->credential) && h < g->servers[k].hosts_count; h++)
                add_name(out, without_namespace(g->servers[k].hosts[h]));
        }
    }
}

/* In a certificate, the '*' stands for exactly one label. */
static bool is_wildcard_for(struct str wildcard, struct str host)
{
    struct str label;

    return str_starts(wildcard, STR("*.")) && str_cut(&host, '.', &label) &&
           !str_eq(label, STR("*")) && str_eq(str_sub(wildcard, 2, wildcard.n), host);
}

/* Authorities refuse an order that has a host beside its wildcard. "*" is listed only if it is
 * alone, so that the lack of a certificate is reported. */
static bool is_redundant(const struct acme_scope *s, const struct names *n, size_t at)
{
    if (at > 0 && str_eq(n->items[at], n->items[at - 1]))
        return true;
    if (str_eq(n->items[at], STR("*")))
        return !str_eq(n->items[n->count - 1], STR("*"));
    for (size_t i = 0; i < n->count; i++) {
        if (is_wildcard_for(n->items[i], n->items[at]) && acme_zone_find(s->settings, n->items[i]))
            return true;
    }
    return false;
}

void acme_list_hosts(const struct acme_scope *s, struct buf *out)
{
    struct names n = {0};

    arena_init(&n.arena);
    collect_names(s, &n);
    if (n.count > 0)
        qsort(n.items, n.count, sizeof(*n.items), str_compare);
    for (size_t i = 0; i < n.count; i++) {
        if (!is_redundant(s, &n, i))
            buf_printf(out, "%s%.*s", out->n ? "," : "", STR_ARG(n.items[i]));
    }
    arena_done(&n.arena);
}

bool acme_hosts_cover(struct str list, struct str host)
{
    struct str name;

    while (str_next(&list, ',', &name)) {
        if (str_eq_nocase(name, host) || is_wildcard_for(name, host))
            return true;
    }
    return false;
}

/* ---- the type of challenge ---- */

static bool can_answer(const struct acme_scope *scope, const struct object *o,
                       const struct acme_host *host, uint32_t port)
{
    const struct gateway *g = gateway_of(o);

    for (size_t i = 0; i < g->servers_count; i++) {
        const struct gateway_server *s = &g->servers[i];
        bool fits =
            (port == ANY_PORT || s->port.number == port) &&
            (host->challenge == ACME_HTTP ? str_eq(s->port.protocol, STR("HTTP")) &&
                                                gateway_reaches(o, scope->credential->meta.ns)
                                          : uses(o, s, scope->credential));

        for (size_t k = 0; fits && k < s->hosts_count; k++) {
            if (match_host(without_namespace(s->hosts[k]), host->name))
                return true;
        }
    }
    return false;
}

static bool is_served(const struct acme_scope *s, const struct acme_host *host, uint32_t port)
{
    if (host->challenge == ACME_DNS)
        return acme_zone_find(s->settings, host->name) != NULL;
    for (size_t i = 0; i < s->count && !str_has(host->name, '*'); i++) {
        if (can_answer(s, s->objects[i], host, port))
            return true;
    }
    return false;
}

static int explain_unserved(struct str host, struct err *err)
{
    if (str_eq(host, STR("*")))
        return err_set(err, ERR_INVALID,
                       "no authority certifies the wildcard \"*\": name the hosts in acme.hosts");
    if (str_has(host, '*'))
        return err_set(err, ERR_INVALID,
                       "the authority validates the wildcard %.*s only by DNS: add an [acme_dns] "
                       "section for its zone to server.ini, or name the hosts in acme.hosts",
                       STR_ARG(host));
    return err_set(
        err, ERR_INVALID,
        "the authority cannot validate %.*s: give a Gateway a server for it, either HTTP "
        "or with this Credential, or add an [acme_dns] section to server.ini",
        STR_ARG(host));
}

int acme_choose_challenge(const struct acme_scope *s, struct acme_host *host, unsigned failures,
                          struct err *err)
{
    static const struct {
        enum acme_challenge_type type;
        uint32_t port;
    } ways[] = {{ACME_DNS, ANY_PORT},
                {ACME_HTTP, HTTP_PORT},
                {ACME_TLS_ALPN, HTTPS_PORT},
                {ACME_HTTP, ANY_PORT},
                {ACME_TLS_ALPN, ANY_PORT}};
    enum acme_challenge_type usable[COUNT(ways)];
    unsigned count = 0, seen = 0;

    for (size_t k = 0; k < COUNT(ways); k++) {
        host->challenge = ways[k].type;
        if (!(seen & BIT(ways[k].type)) && is_served(s, host, ways[k].port)) {
            seen |= BIT(ways[k].type);
            usable[count++] = ways[k].type;
        }
    }
    if (count == 0)
        return explain_unserved(host->name, err);
    host->challenge = usable[failures % count];
    return 0;
}

/* ---- responses ---- */

static void write_route(const struct acme_challenge *c, struct json_writer *w)
{
    json_object(w, NULL);
    json_array(w, "match");
    json_object(w, NULL);
    json_object(w, "uri");
    json_strf(w, "exact", ACME_PATH "%.*s", STR_ARG(c->token));
    json_end(w);
    json_end(w);
    json_end(w);
    json_object(w, "directResponse");
    json_int(w, "status", 200);
    json_object(w, "body");
    json_str(w, "string", c->key_authorization);
    json_end(w);
    json_end(w);
    json_end(w);
}

static void write_virtual_service(const struct acme_scope *s, const struct acme_challenge *c,
                                  struct json_writer *w)
{
    json_cstr(w, "apiVersion", "networking.istio.io/v1");
    json_cstr(w, "kind", "VirtualService");
    json_object(w, "spec");
    json_array(w, "exportTo");
    json_cstr(w, NULL, "*");
    json_end(w);
    json_strs(w, "hosts", &c->host->name, 1);
    json_array(w, "gateways");
    for (size_t i = 0; i < s->count; i++) {
        const struct object *o = s->objects[i];

        if (can_answer(s, o, c->host, ANY_PORT))
            json_strf(w, NULL, "%.*s/%.*s", STR_ARG(o->meta.ns), STR_ARG(o->meta.name));
    }
    json_end(w);
    json_array(w, "http");
    write_route(c, w);
    json_end(w);
    json_end(w);
}

static int write_credential(const struct acme_challenge *c, int64_t now_ms, struct json_writer *w,
                            struct err *err)
{
    struct key *key = key_new();
    char pem[KEY_PEM_MAX];
    struct buf cert;
    int rc;

    buf_init(&cert, CERT_TEXT_MAX);
    rc = cert_write_challenge(key, c->host->name, c->key_authorization, now_ms, &cert, err);
    json_cstr(w, "apiVersion", "weft/v1");
    json_cstr(w, "kind", "Credential");
    json_object(w, "spec");
    json_str(w, "certificate", buf_str(&cert));
    json_str(w, "privateKey", (struct str){pem, key_pem(key, pem)});
    json_end(w);
    key_wipe(pem, sizeof(pem));
    buf_done(&cert);
    key_free(key);
    return rc;
}

int acme_write_response(const struct acme_scope *s, const struct acme_challenge *c, int64_t now_ms,
                        struct buf *out, struct err *err)
{
    struct json_writer w = json_writer(out);
    struct arena a;
    int rc = 0;

    if (!is_served(s, c->host, ANY_PORT))
        return err_set(err, ERR_INVALID, "its Gateway changed during the order");
    arena_init(&a);
    json_object(&w, NULL);
    json_object(&w, "metadata");
    json_str(&w, "name", credential_challenge_name(&a, s->credential->meta.name));
    json_str(&w, "namespace", s->credential->meta.ns);
    json_time(&w, "creationTimestamp", CREDENTIAL_CHALLENGE_CREATED_MS);
    json_end(&w);
    if (c->host->challenge == ACME_HTTP)
        write_virtual_service(s, c, &w);
    else
        rc = write_credential(c, now_ms, &w, err);
    json_end(&w);
    arena_done(&a);
    return rc;
}
