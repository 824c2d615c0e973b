/* RequestAuthentications as Envoy's JWT filter: a request may have no token, but not a bad one. */
#include "cmd/modules/envoy/translate/piece.h"

#include <ctype.h>

#include "mesh/catalog/unusable_keys.h"
#include "mesh/expr/url.h"
#include "mesh/snapshot/directory.h"
#include "proxy/rpc/destination.h"
#include "proxy/wire/http.h"

#define FETCH_MS 5000
/* Envoy does not fetch keys when it meets an unknown one. It fetches them in the background, 5 s
 * before they are this old, and keeps them while the issuer does not answer. */
#define CACHE_MS   45000
#define REFETCH_MS 10000 /* after a failure */

/* Resolvers read "127.1" and "0x7f000001" as addresses. No top-level domain begins with a digit. */
static bool is_local_name(struct str name)
{
    struct str label, last = STR_NONE;

    while (str_next(&name, '.', &label)) {
        if (str_eq_nocase(label, STR("localhost")))
            return true;
        last = label.n ? label : last;
    }
    return last.n == 0 || isdigit((unsigned char)last.p[0]);
}

/* An agent refuses to fetch keys from its own host, whichever name leads there. Envoy cannot check
 * the addresses of a name, so the name must be that of a service, or be proved by a certificate. */
static bool may_fetch(const struct translator *t, struct str text)
{
    struct directory_entry service;
    struct addr literal;
    struct url url;
    struct err ignored; /* the caller reports it */
    struct str host;

    if (url_parse(text, &url, &ignored))
        return false;
    host = http_host_name(url.host);
    if (addr_parse_ip(host, &literal)) {
        addr_fold(&literal);
        return destination_is_allowed(&literal);
    }
    envoy_reads_services(t);
    return !is_local_name(host) && (str_eq_nocase(url.scheme, STR("https")) ||
                                    directory_find(t->rules->directory, host, &service));
}

static void add_keys(struct translator *t, struct msg m, const struct token_rule *r)
{
    struct str cluster = may_fetch(t, r->keys_uri)
                             ? envoy_url_cluster(t, r->keys_uri, r->keys_authorities)
                             : STR_NONE;

    if (r->keys.n) {
        msg_text(m, "local_jwks.inline_string", r->keys);
    } else if (cluster.n) {
        envoy_http_uri(msg_at(m, "remote_jwks.http_uri"), r->keys_uri, cluster, FETCH_MS);
        msg_duration(m, "remote_jwks.cache_duration", CACHE_MS);
        msg_bool(m, "remote_jwks.async_fetch.fast_listener", true);
        msg_duration(m, "remote_jwks.async_fetch.failed_refetch_duration", REFETCH_MS);
    } else {
        envoy_problem(t,
                      "Envoy rejects all tokens of %.*s; give the RequestAuthentication jwks, or a "
                      "jwksUri on another host, with https, an address or the name of a service",
                      STR_ARG(r->issuer));
        msg_text(m, "local_jwks.inline_string", unusable_keys(m.arena));
    }
}

static void add_list(struct msg m, const char *path, const struct str *items, size_t count)
{
    for (size_t i = 0; i < count; i++)
        msg_text(m, path, items[i]);
}

static void fill_provider(struct translator *t, struct msg m, const struct token_rule *r)
{
    msg_opt_text(m, "issuer", r->issuer);
    add_list(m, "audiences[]", r->audiences, r->audience_count);
    add_keys(t, m, r);
    for (size_t i = 0; i < r->header_count; i++) {
        struct msg header = msg_at(m, "from_headers[]");

        msg_text(header, "name", r->headers[i].name);
        msg_opt_text(header, "value_prefix", r->headers[i].prefix);
    }
    add_list(m, "from_params[]", r->params, r->param_count);
    add_list(m, "from_cookies[]", r->cookies, r->cookie_count);
    msg_bool(m, "forward", r->is_forwarded);
    msg_opt_text(m, "forward_payload_header", r->payload_header);
    for (size_t i = 0; i < r->output_count; i++) {
        struct msg output = msg_at(m, "claim_to_headers[]");

        msg_text(output, "header_name", r->outputs[i].header);
        msg_text(output, "claim_name", r->outputs[i].claim);
    }
    msg_word(m, "payload_in_metadata", ENVOY_JWT_PAYLOAD);
    add_list(m, "normalize_payload_in_metadata.space_delimited_claims[]", r->lists, r->list_count);
    msg_bool(m, "clear_route_cache", true); /* claims may decide the route */
}

static struct msg make_filter(struct translator *t, const struct listener *l)
{
    struct msg m = msg_any(msg_new(&t->arena), MSG_JWT_AUTHENTICATION), rule;

    msg_bool(m, "bypass_cors_preflight", true);
    rule = msg_at(m, "rules[]");
    msg_word(rule, "match.prefix", "");
    /* With allow_missing alone, Envoy would try only the first provider of a token's issuer. */
    for (size_t i = 0; i < l->token_count; i++) {
        struct str name = arena_printf(m.arena, "rule-%zu", i);

        fill_provider(t, msg_entry(msg_at(m, "providers"), name), &l->tokens[i]);
        msg_text(rule, "requires.requires_any.requirements[].provider_name", name);
    }
    msg_at(rule, "requires.requires_any.requirements[].allow_missing");
    return m;
}

/* All servers of a gateway have the same rules. */
void envoy_tokens(struct translator *t, struct msg manager, const struct listener *l)
{
    struct discovered_filter f = {
        .name = l->kind == LISTENER_GATEWAY
                    ? STR("gateway.tokens")
                    : arena_printf(&t->arena, "%.*s.tokens", STR_ARG(l->name)),
        .type = MSG_JWT_AUTHENTICATION};

    if (l->kind == LISTENER_OUTBOUND)
        return;
    if (l->token_count > 0) {
        f.config = make_filter(t, l);
        (void)msg_entry(t->refusing, f.name);
    }
    envoy_discovered_filter(t, manager, &f);
}
