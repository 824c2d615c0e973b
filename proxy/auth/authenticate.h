/* Finds all tokens of a request and checks them against the RequestAuthentications of a listener.
 *
 * An application may read any of the tokens, so each must be accepted by one of the rules that
 * name its location. The identity of the request is that of the token that the oldest rule accepts.
 *
 * Flow:      used by filter/token.c, by http/recheck.c and by `weft explain`.
 * Ownership: the result is in the arena of the head, and holds references to its tokens.
 * Limits:    LIMIT_REQUEST_TOKENS.
 */
#pragma once

#include "proxy/auth/tokens.h"
#include "proxy/telemetry/stream_info.h"

enum token_location { TOKEN_IN_HEADER, TOKEN_IN_PARAMETER, TOKEN_IN_COOKIE };

struct request_token {
    struct request_token *next;
    enum token_location location;
    struct str name; /* of the header, parameter or cookie, as the request spells it */
    struct str text;
    enum token_status status;
    const struct token_rule *rule; /* that accepted it */
    struct verified_token *token;
    struct str issuer;    /* that it names, once a rule has refused it; empty: not known */
    bool has_other_texts; /* rules with other prefixes read it differently */
};

struct authentication {
    struct request_token *tokens; /* in the order of the rules that accepted them; NULL: none */
    struct token_facts facts;     /* of the first token */
};

typedef enum token_status token_verify_fn(void *arg, const struct token_rule *rule, struct str text,
                                          struct verified_token **out);

struct authenticator {
    const struct token_rule *rules;
    size_t rule_count;
    int64_t now_s;
    token_verify_fn *verify; /* checks the signature */
    void *arg;
};

/* TOKEN_VALID if every token is valid, or there is none. Tokens of a CORS preflight are not
 * checked, and give no identity. Call authentication_done whatever the result. */
enum token_status authenticate(const struct authenticator *a, const struct http_head *h,
                               struct authentication *out);
/* After TOKEN_VALID: the identity for policies, or NULL. */
const struct token_facts *authentication_facts(const struct authentication *result);
/* After TOKEN_VALID: add the headers that the rules make from claims, and remove the tokens that
 * must not be forwarded. */
void authentication_apply(const struct authentication *result, struct http_head *h);
void authentication_done(struct authentication *result);

/* Remove the headers that only a verified token may set. */
void authentication_drop_outputs(const struct token_rule *rules, size_t count, struct http_head *h);

/* Envoy's message and HTTP status for a token that is rejected. */
struct str token_status_text(enum token_status status);
unsigned token_status_http(enum token_status status);
/* The response code details for the access log. */
struct str token_status_details(enum token_status status, struct arena *a);
