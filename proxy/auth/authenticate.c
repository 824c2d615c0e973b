#include "proxy/auth/authenticate.h"

#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "pki/jwk.h"
#include "proxy/telemetry/attributes.h"

#define CLOCK_SKEW_S 60

/* ---- claims ---- */

/* Envoy compares audiences without scheme and trailing slash. */
static struct str bare_audience(struct str audience)
{
    if (str_starts(audience, STR("https://")))
        audience = str_sub(audience, 8, audience.n);
    else if (str_starts(audience, STR("http://")))
        audience = str_sub(audience, 7, audience.n);
    return str_ends(audience, STR("/")) ? str_sub(audience, 0, audience.n - 1) : audience;
}

static bool is_allowed_audience(const struct token_rule *r, const struct node *audience)
{
    for (size_t i = 0; audience->kind == NODE_STRING && i < r->audience_count; i++) {
        if (str_eq(bare_audience(r->audiences[i]), bare_audience(audience->text)))
            return true;
    }
    return false;
}

static bool has_audience(const struct token_rule *r, const struct jwt *t)
{
    const struct node *aud = node_get(t->claims, STR("aud"));

    if (r->audience_count == 0 || !aud)
        return r->audience_count == 0;
    for (const struct node *n = aud->kind == NODE_LIST ? aud->first : NULL; n; n = n->next) {
        if (is_allowed_audience(r, n))
            return true;
    }
    return is_allowed_audience(r, aud);
}

static bool is_absent_or(const struct jwt *t, struct str name, enum node_kind kind)
{
    const struct node *claim = node_get(t->claims, name);

    return !claim || claim->kind == kind;
}

/* RFC 7519, section 4.1. token_decode has checked the times that decide about validity. */
static bool has_right_types(const struct jwt *t)
{
    const struct node *aud = node_get(t->claims, STR("aud"));
    const bool is_list = aud && aud->kind == NODE_LIST;

    for (const struct node *n = is_list ? aud->first : NULL; n; n = n->next) {
        if (n->kind != NODE_STRING)
            return false;
    }
    return (is_list || is_absent_or(t, STR("aud"), NODE_STRING)) &&
           is_absent_or(t, STR("sub"), NODE_STRING) && is_absent_or(t, STR("jti"), NODE_STRING) &&
           is_absent_or(t, STR("iat"), NODE_NUMBER);
}

static enum token_status check_claims(const struct token_rule *r, const struct verified_token *t,
                                      int64_t now_s)
{
    if (r->issuer.n && !str_eq(r->issuer, t->issuer))
        return TOKEN_UNKNOWN_ISSUER;
    if (!has_right_types(&t->jwt))
        return TOKEN_MALFORMED;
    if (t->not_before_s > (double)(now_s + CLOCK_SKEW_S))
        return TOKEN_NOT_YET_VALID;
    if (t->expires_s < (double)(now_s - CLOCK_SKEW_S))
        return TOKEN_EXPIRED;
    return has_audience(r, &t->jwt) ? TOKEN_VALID : TOKEN_BAD_AUDIENCE;
}

static bool is_known_as_foreign(const struct request_token *t, const struct token_rule *r)
{
    return !t->has_other_texts && t->issuer.n && r->issuer.n && !str_eq(t->issuer, r->issuer);
}

/* Note the issuer that a refused token names. Returns whether that is another than the rule's. */
static bool note_issuer(struct request_token *t, const struct token_rule *r, struct str text,
                        struct arena *a)
{
    struct verified_token *decoded = r->issuer.n ? token_decode(text) : NULL;
    const bool is_other = decoded && !str_eq(decoded->issuer, r->issuer);

    if (decoded && t->issuer.n == 0)
        t->issuer = arena_str(a, decoded->issuer);
    token_unref(decoded);
    return is_other;
}

static enum token_status verify(const struct authenticator *a, const struct token_rule *r,
                                struct str text, struct verified_token **out)
{
    struct verified_token *t = NULL;
    enum token_status status = a->verify(a->arg, r, text, &t);

    if (status != TOKEN_VALID)
        return status;
    status = check_claims(r, t, a->now_s);
    if (status == TOKEN_VALID)
        *out = t;
    else
        token_unref(t);
    return status;
}

/* ---- finding tokens ---- */

struct authenticate_search {
    const struct authenticator *authenticator;
    const struct http_head *head;
    const struct token_rule *rule;
    bool is_preflight;
    struct request_token *accepted, **accepted_end;
    struct request_token *others; /* that no rule has accepted so far */
    size_t count;
};

/* A token is identified by its position in the request, since rules may differ in the prefix. */
static struct request_token **find_token(struct request_token **list, struct str name,
                                         struct str text)
{
    while (*list &&
           ((*list)->name.p != name.p || (*list)->text.p + (*list)->text.n != text.p + text.n))
        list = &(*list)->next;
    return list;
}

static void on_token(struct authenticate_search *s, enum token_location location, struct str name,
                     struct str text)
{
    struct request_token **at, *t;
    enum token_status status;

    if (text.n == 0 || *find_token(&s->accepted, name, text))
        return;
    at = find_token(&s->others, name, text);
    if (!*at && ++s->count > LIMIT_REQUEST_TOKENS)
        return;
    if (!*at) {
        *at = ARENA_NEW(s->head->arena, struct request_token);
        **at = (struct request_token){.location = location, .name = name, .text = text};
    }
    t = *at;
    t->has_other_texts = t->has_other_texts || t->text.p != text.p;
    if (is_known_as_foreign(t, s->rule))
        return;
    status = s->is_preflight ? TOKEN_VALID : verify(s->authenticator, s->rule, text, &t->token);
    if (status != TOKEN_VALID && note_issuer(t, s->rule, text, s->head->arena))
        status = TOKEN_UNKNOWN_ISSUER;
    t->status = MAX(t->status, status);
    if (status != TOKEN_VALID)
        return;
    t->rule = s->rule;
    *at = t->next;
    t->next = NULL;
    *s->accepted_end = t;
    s->accepted_end = &t->next;
}

/* Applications compare the scheme without case (RFC 9110 section 11.1), and many accept a tab
 * after it. */
static bool has_prefix(struct str value, struct str prefix)
{
    if (str_starts_nocase(value, prefix))
        return true;
    return str_ends(prefix, STR(" ")) && value.n >= prefix.n && value.p[prefix.n - 1] == '\t' &&
           str_starts_nocase(value, str_sub(prefix, 0, prefix.n - 1));
}

/* A prefix may also begin an item within the value, as in "a=b; id=TOKEN; c=d". */
static void search_items(struct authenticate_search *s, const struct http_field *f,
                         struct str prefix)
{
    for (size_t i = 0; i < f->value.n; i++) {
        struct str rest = str_sub(f->value, i, f->value.n);
        size_t n = prefix.n;

        if ((i > 0 && !str_has(STR(";,= \t{"), f->value.p[i - 1])) || !has_prefix(rest, prefix))
            continue;
        while (n < rest.n && !str_has(STR(";,\""), rest.p[n]))
            n++;
        on_token(s, TOKEN_IN_HEADER, f->name, str_trim(str_sub(rest, prefix.n, n - prefix.n)));
        i += n - 1;
    }
}

static void search_header(struct authenticate_search *s, const struct http_field *f)
{
    for (size_t i = 0; i < s->rule->header_count; i++) {
        struct str prefix = s->rule->headers[i].prefix;

        if (!http_names_are_alike(f->name, s->rule->headers[i].name))
            continue;
        /* After a scheme such as "Bearer ", all the rest is the token. */
        if (prefix.n == 0 || (str_ends(prefix, STR(" ")) && has_prefix(f->value, prefix)))
            on_token(s, TOKEN_IN_HEADER, f->name,
                     str_trim(str_sub(f->value, prefix.n, f->value.n)));
        else
            search_items(s, f, prefix);
    }
}

/* Applications percent-decode the names of parameters, and some do so for cookies. */
static bool is_listed(struct str name, const struct str *names, size_t count)
{
    bool is_encoded = str_has(name, '%'), is_found = false;
    struct buf decoded;

    buf_init(&decoded, name.n + 1);
    if (is_encoded)
        percent_decode(name, &decoded);
    for (size_t i = 0; i < count && !is_found; i++)
        is_found = str_eq(name, names[i]) || (is_encoded && str_eq(buf_str(&decoded), names[i]));
    buf_done(&decoded);
    return is_found;
}

static void search_query(struct authenticate_search *s)
{
    struct str path = s->head->path, value, name;
    struct str query = str_sub(path, http_path_only(path).n + 1, path.n);

    while (str_next(&query, '&', &value)) {
        if (str_cut(&value, '=', &name) && is_listed(name, s->rule->params, s->rule->param_count))
            on_token(s, TOKEN_IN_PARAMETER, name, value);
    }
}

static void search_cookies(struct authenticate_search *s, struct str field)
{
    struct str value, name;

    while (str_next(&field, ';', &value)) {
        if (!str_cut(&value, '=', &name) ||
            !is_listed(str_trim(name), s->rule->cookies, s->rule->cookie_count))
            continue;
        value = str_trim(value);
        if (value.n >= 2 && value.p[0] == '"' && value.p[value.n - 1] == '"')
            value = str_sub(value, 1, value.n - 2);
        on_token(s, TOKEN_IN_COOKIE, name, value);
    }
}

static void search_locations(struct authenticate_search *s)
{
    const struct http_head *h = s->head;

    for (size_t i = 0; i < h->count; i++)
        search_header(s, &h->fields[i]);
    if (s->rule->param_count > 0)
        search_query(s);
    for (size_t i = 0; i < h->count && s->rule->cookie_count > 0; i++) {
        if (str_eq(h->fields[i].name, STR("cookie")))
            search_cookies(s, h->fields[i].value);
    }
}

static bool are_equal(const struct str *a, const struct str *b, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!str_eq(a[i], b[i]))
            return false;
    }
    return true;
}

static bool have_same_locations(const struct token_rule *a, const struct token_rule *b)
{
    if (a->header_count != b->header_count || a->param_count != b->param_count ||
        a->cookie_count != b->cookie_count)
        return false;
    for (size_t i = 0; i < a->header_count; i++) {
        if (!str_eq(a->headers[i].name, b->headers[i].name) ||
            !str_eq(a->headers[i].prefix, b->headers[i].prefix))
            return false;
    }
    return are_equal(a->params, b->params, a->param_count) &&
           are_equal(a->cookies, b->cookies, a->cookie_count);
}

/* With the locations of the rule before it, a rule finds only tokens that are listed already. */
static bool has_work(const struct authenticate_search *s)
{
    for (const struct request_token *t = s->others; t; t = t->next) {
        if (!is_known_as_foreign(t, s->rule))
            return true;
    }
    return s->rule == s->authenticator->rules || !have_same_locations(s->rule - 1, s->rule);
}

static bool is_preflight(const struct http_head *h)
{
    return str_eq(h->method, STR("OPTIONS")) && http_count(h, STR("origin")) > 0 &&
           http_count(h, STR("access-control-request-method")) > 0;
}

enum token_status authenticate(const struct authenticator *a, const struct http_head *h,
                               struct authentication *out)
{
    struct authenticate_search s = {.authenticator = a, .head = h, .is_preflight = is_preflight(h)};
    enum token_status status = TOKEN_VALID;
    const struct request_token *first;

    s.accepted_end = &s.accepted;
    for (s.rule = a->rules; s.rule < a->rules + a->rule_count; s.rule++) {
        if (has_work(&s))
            search_locations(&s);
    }
    first = s.accepted;
    *out = (struct authentication){.tokens = s.accepted};
    if (first && first->token)
        out->facts = (struct token_facts){first->token->issuer, first->token->subject,
                                          first->token->jwt.claims, first->rule->lists,
                                          first->rule->list_count};
    for (const struct request_token *t = s.others; t; t = t->next)
        status = MIN(status, t->status);
    return s.count > LIMIT_REQUEST_TOKENS ? TOKEN_TOO_MANY : status;
}

const struct token_facts *authentication_facts(const struct authentication *result)
{
    return result->facts.claims ? &result->facts : NULL;
}

void authentication_done(struct authentication *result)
{
    for (struct request_token *t = result->tokens; t; t = t->next)
        token_unref(t->token);
    *result = (struct authentication){0};
}

/* ---- editing the request ---- */

void authentication_drop_outputs(const struct token_rule *rules, size_t count, struct http_head *h)
{
    for (size_t k = 0; k < count; k++) {
        const struct token_rule *r = &rules[k];

        if (r->payload_header.n)
            http_remove_alike(h, r->payload_header);
        for (size_t i = 0; i < r->output_count; i++)
            http_remove_alike(h, r->outputs[i].header);
    }
}

/* A header that several tokens could set comes from the first. */
static void add_output(struct http_head *h, struct str name, struct str value)
{
    if (name.n && http_count(h, name) == 0)
        http_add(h, name, value);
}

static void add_outputs(struct http_head *h, const struct token_rule *r, const struct jwt *t)
{
    add_output(h, r->payload_header, t->payload);
    for (size_t i = 0; i < r->output_count; i++) {
        const struct node *n = claim_find(t->claims, r->outputs[i].claim, STR("."));

        if (n && (n->kind == NODE_STRING || n->kind == NODE_NUMBER || n->kind == NODE_BOOL) &&
            http_is_value(n->text))
            add_output(h, r->outputs[i].header, n->text);
    }
}

void authentication_apply(const struct authentication *result, struct http_head *h)
{
    for (const struct request_token *t = result->tokens; t; t = t->next) {
        /* The unverified tokens of a preflight are never forwarded. A browser sends no cookies
         * with one. */
        if (t->token && (t->rule->is_forwarded || t->location == TOKEN_IN_COOKIE))
            continue;
        if (t->location == TOKEN_IN_PARAMETER)
            h->path = http_query_set(h->arena, h->path, t->name, STR_NONE);
        else
            http_remove(h, t->location == TOKEN_IN_COOKIE ? STR("cookie") : t->name);
    }
    for (const struct request_token *t = result->tokens; t && t->token; t = t->next)
        add_outputs(h, t->rule, &t->token->jwt);
}

/* ---- messages ---- */

_Static_assert(LIMIT_REQUEST_TOKENS == 16 && JWK_TRIES == 3, "the messages name these limits");

struct str token_status_text(enum token_status status)
{
    static const char *const texts[] = {
        [TOKEN_UNKNOWN_ISSUER] = "Jwt issuer is not configured",
        [TOKEN_KEYS_MISSING] = "Jwks remote fetch is failed",
        [TOKEN_MALFORMED] =
            "Jwt is not in the form of Header.Payload.Signature with two dots and 3 sections",
        [TOKEN_NO_KEY] = "Jwks doesn't have key to match kid or alg from Jwt",
        [TOKEN_BAD_SIGNATURE] = "Jwt verification fails",
        [TOKEN_TOO_MANY_KEYS] = "Jwt verification fails with the 3 keys that are tried without kid",
        [TOKEN_EXPIRED] = "Jwt is expired",
        [TOKEN_NOT_YET_VALID] = "Jwt not yet valid",
        [TOKEN_BAD_AUDIENCE] = "Audiences in Jwt are not allowed",
        [TOKEN_TOO_MANY] = "More than 16 tokens in the request",
        [TOKEN_KEYS_AWAITED] = "Jwks is not fetched yet",
        [TOKEN_VALID] = "",
    };

    return str_from(texts[status]);
}

unsigned token_status_http(enum token_status status)
{
    return status == TOKEN_BAD_AUDIENCE ? 403 : 401;
}

struct str token_status_details(enum token_status status, struct arena *a)
{
    struct str text = token_status_text(status);
    char *p = arena_alloc(a, text.n + 1);

    for (size_t i = 0; i < text.n; i++)
        p[i] = text.p[i] == ' ' ? '_' : text.p[i];
    return arena_printf(a, "jwt_authn_access_denied{%.*s}", (int)text.n, p);
}
