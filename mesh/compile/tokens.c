/* Compile RequestAuthentications into the JWT rules of listeners. All that select a workload apply,
 * the oldest first.
 */
#include "mesh/catalog/root_trust.h"
#include "mesh/catalog/unusable_keys.h"
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"

#include "mesh/base/hash.h"
#include "mesh/base/text.h"
#include "mesh/catalog/catalog.h"
#include "mesh/compile/compile.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/request_authentication.h"

static struct str *copy_list(struct arena *a, const struct str *from, size_t count, size_t *made)
{
    struct str *list = ARENA_ARRAY(a, count, struct str);

    for (size_t i = 0; i < count; i++)
        list[i] = arena_str(a, from[i]);
    *made = count;
    return list;
}

/* The default locations are the Authorization header and the access_token parameter. */
static void fill_locations(struct arena *a, const struct jwt_rule *from, struct token_rule *to)
{
    if (!from->from_headers_count && !from->from_params_count && !from->from_cookies_count) {
        static const struct str default_params[] = {STR_INIT("access_token")};

        to->headers = ARENA_NEW(a, struct token_header);
        to->headers[0] = (struct token_header){STR("authorization"), STR("Bearer ")};
        to->header_count = 1;
        to->params = copy_list(a, default_params, 1, &to->param_count);
        return;
    }
    to->headers = ARENA_ARRAY(a, from->from_headers_count, struct token_header);
    for (size_t i = 0; i < from->from_headers_count; i++) {
        to->headers[to->header_count++] = (struct token_header){
            arena_lower(a, from->from_headers[i].name), arena_str(a, from->from_headers[i].prefix)};
    }
    to->params = copy_list(a, from->from_params, from->from_params_count, &to->param_count);
    to->cookies = copy_list(a, from->from_cookies, from->from_cookies_count, &to->cookie_count);
}

static void fill_outputs(struct arena *a, const struct jwt_rule *from, struct token_rule *to)
{
    static const struct str always[] = {STR_INIT("scope"), STR_INIT("permission")};
    struct err ignored;

    to->is_forwarded = from->forward_token;
    if (!common_check_token(from->payload_header, &ignored)) /* earlier releases stored any text */
        to->payload_header = arena_lower(a, from->payload_header);
    to->outputs = ARENA_ARRAY(a, from->claim_headers_count, struct token_output);
    for (size_t i = 0; i < from->claim_headers_count; i++) {
        to->outputs[to->output_count++] =
            (struct token_output){arena_lower(a, from->claim_headers[i].header),
                                  arena_str(a, from->claim_headers[i].claim)};
    }
    to->lists = ARENA_ARRAY(a, COUNT(always) + from->space_delimited_claims_count, struct str);
    for (size_t i = 0; i < COUNT(always); i++)
        to->lists[to->list_count++] = always[i];
    for (size_t i = 0; i < from->space_delimited_claims_count; i++)
        to->lists[to->list_count++] = arena_str(a, from->space_delimited_claims[i]);
}

static struct str uri_of(const struct jwt_rule *r)
{
    return r->jwks_uri.n ? r->jwks_uri : r->jwks_uri_alias;
}

static struct str digest_of(struct arena *a, struct str text)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(text, hash);
    return arena_hex(a, hash, HASH_BYTES);
}

/* Store the source of a rule's JWKS. Returns false if the rule has inline keys. */
static bool source_of(struct arena *a, const struct object *o, const struct jwt_rule *r,
                      struct issuer_source *out)
{
    struct str uri = uri_of(r);
    struct str authorities = labels_get(&o->meta.annotations, STR(JWKS_AUTHORITIES_ANNOTATION));

    *out = (struct issuer_source){.uri = uri.n ? uri : r->issuer,
                                  .authorities = authorities,
                                  .is_issuer = uri.n == 0,
                                  .timeout_ms = compile_ms_or(r->timeout_ns, 5000)};
    out->key = out->uri;
    /* An issuer is any text. One with a blank could otherwise spell the key of another source. */
    if (authorities.n > 0 || str_has(out->uri, ' ')) {
        struct str digest = digest_of(a, authorities);

        out->key = arena_printf(a, "%.*s %.*s", STR_ARG(digest), STR_ARG(out->uri));
    }
    return r->jwks.n == 0;
}

/* Such a rule keeps its outputs, so that its headers are still removed from requests. */
static bool is_below_floor(const struct compiler *b, const struct object *o,
                           const struct jwt_rule *rule)
{
    const struct catalog *c = b->c;
    const struct root_documents d = {c->objects, c->object_count, c->root_namespace, c->domain};

    return root_trust_has_floor(&d, o->meta.ns) && root_trust_find_issuer(&d, o, rule);
}

static void fill_keys(const struct compiler *b, struct arena *a, const struct object *o,
                      const struct jwt_rule *from, struct token_rule *to)
{
    struct issuer_source source;
    const struct issuer_keys *found;

    to->state = ISSUER_KEYS_KNOWN;
    to->keys = arena_str(a, from->jwks);
    if (is_below_floor(b, o, from)) {
        to->keys = unusable_keys(a);
        findings_add(b->f, FIND_CONFLICT, SEVERITY_WARNING,
                     "its keys for the issuer %.*s are not used: under the floor, only those of "
                     "the root namespace count",
                     STR_ARG(from->issuer))
            ->object = object_label(b->f->arena, &o->meta);
    } else if (source_of(a, o, from, &source)) {
        reuse_read(b->reuse, FACT_KEYS, STR_NONE);
        found = b->self->issuer_keys ? map_get(b->self->issuer_keys, source.key) : NULL;
        to->keys_uri = arena_str(a, uri_of(from));
        to->keys_source = arena_str(a, source.key);
        to->keys_authorities = arena_str(a, source.authorities);
        to->state = found ? (enum issuer_keys_state)found->state : ISSUER_KEYS_AWAITED;
        to->keys = found ? arena_str(a, found->json) : STR_NONE;
    }
    to->keys_id = digest_of(a, to->keys);
}

static const struct request_authentication *for_service(const struct compiler *b, size_t i,
                                                        const struct shared_port *port)
{
    const struct request_authentication *p = b->authentications[i]->spec;

    return shared_port_is_target(port, b->authentications[i]->meta.ns, &p->target) ? p : NULL;
}

void compile_tokens(struct compiler *b, const struct local_service *s, struct listener *l)
{
    const struct shared_port port = shared_port_of(b, s);
    struct arena *a = &l->part.arena;
    const struct request_authentication *p;
    size_t count = 0;

    for (size_t i = 0; i < b->authentication_count; i++)
        count += (p = for_service(b, i, &port)) ? p->rules_count : 0;
    if (count == 0 || !listener_may_carry(l, false))
        return;
    l->tokens = ARENA_ARRAY(a, count, struct token_rule);
    for (size_t i = 0; i < b->authentication_count; i++) {
        p = for_service(b, i, &port);
        for (size_t k = 0; p && k < p->rules_count; k++) {
            struct token_rule *r = &l->tokens[l->token_count++];

            r->issuer = arena_str(a, p->rules[k].issuer);
            r->audiences = copy_list(a, p->rules[k].audiences, p->rules[k].audiences_count,
                                     &r->audience_count);
            fill_locations(a, &p->rules[k], r);
            fill_outputs(a, &p->rules[k], r);
            fill_keys(b, a, b->authentications[i], &p->rules[k], r);
        }
    }
}

void compile_issuers(const struct catalog *c, compile_issuer_fn *fn, void *arg)
{
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < c->object_count; i++) {
        const struct request_authentication *p = c->objects[i]->spec;
        struct issuer_source source;

        if (c->objects[i]->meta.kind->id != KIND_REQUEST_AUTHENTICATION)
            continue;
        for (size_t k = 0; k < p->rules_count; k++) {
            if (source_of(&a, c->objects[i], &p->rules[k], &source))
                fn(arg, &source);
        }
    }
    arena_done(&a);
}
