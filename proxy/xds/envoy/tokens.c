/* RequestAuthentications as Envoy's JWT filter: a request may have no token, but not a bad one. */
#include "proxy/xds/envoy/parts.h"

#include "mesh/catalog/unusable_keys.h"

#define FETCH_MS 5000
#define CACHE_MS 1200000

static void add_keys(struct translator *t, struct msg m, const struct token_rule *r)
{
    struct str cluster = envoy_url_cluster(t, r->keys_uri, r->keys_authorities);

    if (r->keys.n) {
        msg_text(m, "local_jwks.inline_string", r->keys);
    } else if (cluster.n) {
        envoy_http_uri(msg_at(m, "remote_jwks.http_uri"), r->keys_uri, cluster, FETCH_MS);
        msg_duration(m, "remote_jwks.cache_duration", CACHE_MS);
    } else {
        envoy_problem(t,
                      "Envoy rejects all tokens of %.*s; give the RequestAuthentication jwks, or a "
                      "jwksUri on another host",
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

/* A name with a bracket would end the Lua string, and is that of no header. */
static struct str add_removal(struct arena *a, struct str code, struct str header)
{
    return header.n && !str_has(header, ']')
               ? arena_printf(a, "%.*s  h:headers():remove([[%.*s]])\n", STR_ARG(code),
                              STR_ARG(header))
               : code;
}

/* Envoy's JWT filter removes these headers too, but authorizers and extensions run before it. */
void envoy_drop_claim_headers(struct msg manager, const struct listener *l)
{
    struct str code = STR_NONE;

    for (const struct token_rule *r = l->tokens; r && r < l->tokens + l->token_count; r++) {
        code = add_removal(manager.arena, code, r->payload_header);
        for (size_t i = 0; i < r->output_count; i++)
            code = add_removal(manager.arena, code, r->outputs[i].header);
    }
    if (code.n == 0 || l->authorizer_count + l->extension_count == 0)
        return;
    msg_text(msg_extension(manager, "http_filters[]", "envoy.filters.http.lua", MSG_LUA),
             "default_source_code.inline_string",
             arena_printf(manager.arena, "function envoy_on_request(h)\n%.*send\n", STR_ARG(code)));
}

void envoy_tokens(struct translator *t, struct msg manager, const struct listener *l)
{
    struct msg m, rule;

    if (l->token_count == 0)
        return;
    m = msg_extension(manager, "http_filters[]", ENVOY_JWT_FILTER, MSG_JWT_AUTHENTICATION);
    rule = msg_at(m, "rules[]");
    msg_word(rule, "match.prefix", "");
    /* With allow_missing alone, Envoy would try only the first provider of a token's issuer. */
    for (size_t i = 0; i < l->token_count; i++) {
        struct str name = arena_printf(m.arena, "rule-%zu", i);

        fill_provider(t, msg_entry(msg_at(m, "providers"), name), &l->tokens[i]);
        msg_text(rule, "requires.requires_any.requirements[].provider_name", name);
    }
    msg_at(rule, "requires.requires_any.requirements[].allow_missing");
}
