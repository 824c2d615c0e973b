#include "proxy/auth/tokens.h"

#include <math.h>
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/jwk.h"

#define ASK_EVERY_MS   1000 /* for newer keys; the control thread has its own, lower rate */
#define BUCKET_DIGESTS 8u
#define BUCKETS        (TOKEN_DIGESTS_KEPT / BUCKET_DIGESTS)

struct bucket {
    uint8_t digests[BUCKET_DIGESTS][HASH_BYTES]; /* the newest first; zero if unused */
};

/* The keys of an issuer, and the tokens that they have verified. */
struct issuer {
    struct jwk_set *keys;   /* NULL: the key set is invalid. First, for tokens_test.c */
    char *why_invalid;      /* owned, or NULL */
    struct map verified;    /* text of the token -> struct verified_token * */
    struct bucket *buckets; /* digests of those that have left `verified`; NULL: none has */
    int64_t next_ask_ms;
};

void token_unref(struct verified_token *t)
{
    if (!t || --t->refs > 0)
        return;
    arena_done(&t->arena);
    mem_free(t);
}

static void forget_all(struct map *verified)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(verified, &i));)
        token_unref(e->value);
    map_done(verified);
    map_init(verified);
}

static void issuer_free(struct issuer *i)
{
    forget_all(&i->verified);
    map_done(&i->verified);
    mem_free(i->buckets);
    jwk_set_free(i->keys);
    mem_free(i->why_invalid);
    mem_free(i);
}

static struct issuer *issuer_of(struct worker *w, const struct token_rule *rule)
{
    struct issuer *i = map_get(w->slots[SLOT_TOKENS], rule->keys_id);
    struct err err;

    if (i)
        return i;
    i = MEM_NEW(struct issuer);
    map_init(&i->verified);
    i->keys = rule->keys.n ? jwk_set_new(rule->keys, &err) : NULL;
    if (rule->keys.n && !i->keys) {
        i->why_invalid = str_dup(str_from(err.text));
        log_error("refusing all tokens of %.*s, whose key set cannot be used: %s",
                  STR_ARG(rule->issuer), err.text);
    }
    map_put(w->slots[SLOT_TOKENS], rule->keys_id, i);
    return i;
}

/* ---- digests of verified tokens ---- */

static struct bucket *bucket_of(const struct issuer *i, const uint8_t digest[HASH_BYTES])
{
    return &i->buckets[hash_short(digest) % BUCKETS];
}

static bool has_digest(const struct issuer *i, const uint8_t digest[HASH_BYTES])
{
    for (size_t k = 0; i->buckets && k < BUCKET_DIGESTS; k++) {
        if (hash_eq(bucket_of(i, digest)->digests[k], digest))
            return true;
    }
    return false;
}

/* Replaces the parsed tokens, which take some kilobytes each, with their digests. */
static void keep_only_digests(struct issuer *i)
{
    const struct map_entry *e;

    if (!i->buckets)
        i->buckets = mem_array(BUCKETS, sizeof(*i->buckets));
    for (size_t at = 0; (e = map_each(&i->verified, &at));) {
        const struct verified_token *t = e->value;
        struct bucket *b = bucket_of(i, t->digest);

        if (has_digest(i, t->digest))
            continue;
        memmove(b->digests + 1, b->digests, sizeof(b->digests) - HASH_BYTES);
        memcpy(b->digests[0], t->digest, HASH_BYTES);
    }
    forget_all(&i->verified);
}

/* ---- one token ---- */

static struct str text_claim(const struct jwt *t, struct str name)
{
    const struct node *n = node_get(t->claims, name);

    return n && n->kind == NODE_STRING ? n->text : STR_NONE;
}

/* False if the claim is present and not a number. */
static bool time_claim(const struct jwt *t, struct str name, double *out)
{
    const struct node *n = node_get(t->claims, name);

    return !n || (n->kind == NODE_NUMBER && str_double(n->text, out));
}

struct verified_token *token_decode(struct str text)
{
    struct verified_token *t = MEM_NEW(struct verified_token);

    t->refs = 1;
    t->not_before_s = -INFINITY;
    t->expires_s = INFINITY;
    arena_init(&t->arena);
    if (jwt_read(arena_str(&t->arena, text), &t->arena, &t->jwt) && t->jwt.claims &&
        time_claim(&t->jwt, STR("nbf"), &t->not_before_s) &&
        time_claim(&t->jwt, STR("exp"), &t->expires_s)) {
        t->issuer = text_claim(&t->jwt, STR("iss"));
        t->subject = text_claim(&t->jwt, STR("sub"));
        return t;
    }
    token_unref(t);
    return NULL;
}

enum token_status token_verify(struct jwk_set *keys, struct str text, struct verified_token **out)
{
    struct verified_token *t = token_decode(text);
    enum jwk_verdict v = JWK_NO_KEY;

    if (!t)
        return TOKEN_MALFORMED;
    if (keys)
        v = jwk_set_verify(keys, t->jwt.alg, t->jwt.kid, t->jwt.text, t->jwt.signature);
    if (v != JWK_GOOD) {
        token_unref(t);
        if (v == JWK_TOO_MANY)
            return TOKEN_TOO_MANY_KEYS;
        return v == JWK_NO_KEY ? TOKEN_NO_KEY : TOKEN_BAD_SIGNATURE;
    }
    *out = t;
    return TOKEN_VALID;
}

/* The issuer may have begun to sign with a new key (OpenID Connect Core, 10.1.1). */
static void ask_for_keys(struct worker *w, struct issuer *i, const struct token_rule *rule,
                         struct str text)
{
    struct verified_token *t;

    if (rule->keys_source.n == 0 || loop_now_ms(w->loop) < i->next_ask_ms)
        return;
    t = token_decode(text);
    if (t && (rule->issuer.n == 0 || str_eq(rule->issuer, t->issuer))) {
        i->next_ask_ms = loop_now_ms(w->loop) + ASK_EVERY_MS;
        w->proxy->subscribe(w->proxy,
                            arena_printf(&t->arena, TOKENS_KEY "%.*s", STR_ARG(rule->keys_source)));
    }
    token_unref(t);
}

static enum token_status verify_new(struct worker *w, struct issuer *i,
                                    const struct token_rule *rule, struct str text,
                                    struct verified_token **out)
{
    enum token_status status;

    if (i->keys)
        jwk_set_advance(i->keys, loop_now_ms(w->loop));
    else if (i->why_invalid)
        problem_raise_on(rule->issuer, PROBLEM_KEYS_UNUSABLE,
                         "all tokens of %.*s are refused, because its key set cannot be used: "
                         "%s; correct jwks in the RequestAuthentication",
                         STR_ARG(rule->issuer), i->why_invalid);
    status = token_verify(i->keys, text, out);
    if (status != TOKEN_VALID)
        ask_for_keys(w, i, rule, text);
    return status;
}

enum token_status tokens_verify(void *worker, const struct token_rule *rule, struct str text,
                                struct verified_token **out)
{
    struct worker *w = worker;
    struct verified_token *t;
    struct issuer *i;

    if (rule->state == ISSUER_KEYS_AWAITED)
        return TOKEN_KEYS_AWAITED;
    i = issuer_of(w, rule);
    if (rule->state == ISSUER_KEYS_MISSING) {
        ask_for_keys(w, i, rule, text);
        return TOKEN_KEYS_MISSING;
    }
    t = map_get(&i->verified, text);
    if (!t) {
        uint8_t digest[HASH_BYTES];
        enum token_status status;

        hash_sha256(text, digest);
        t = has_digest(i, digest) ? token_decode(text) : NULL;
        status = t ? TOKEN_VALID : verify_new(w, i, rule, text, &t);
        if (status != TOKEN_VALID)
            return status;
        memcpy(t->digest, digest, sizeof(digest));
        if (i->verified.count >= TOKENS_KEPT)
            keep_only_digests(i);
        map_put(&i->verified, text, t);
    }
    t->refs++;
    *out = t;
    return TOKEN_VALID;
}

/* ---- the worker's life ---- */

static bool is_used(const struct snapshot *s, struct str keys_id)
{
    for (size_t i = 0; i < s->listener_count; i++) {
        for (size_t k = 0; k < s->listeners[i]->token_count; k++) {
            if (str_eq(s->listeners[i]->tokens[k].keys_id, keys_id))
                return true;
        }
    }
    return false;
}

void tokens_init(struct worker *w)
{
    struct map *issuers = MEM_NEW(struct map);

    map_init(issuers);
    w->slots[SLOT_TOKENS] = issuers;
}

void tokens_trim(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(w->slots[SLOT_TOKENS], &i));) {
        struct issuer *gone = e->value;

        if (is_used(w->snap->root, e->key))
            continue;
        map_del(w->slots[SLOT_TOKENS], e->key);
        issuer_free(gone);
    }
}

void tokens_done(struct worker *w)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(w->slots[SLOT_TOKENS], &i));)
        issuer_free(e->value);
    map_done(w->slots[SLOT_TOKENS]);
    mem_free(w->slots[SLOT_TOKENS]);
}
