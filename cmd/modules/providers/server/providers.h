/* The IdentityProviders of the mesh, with their keys.
 *
 * Flow:      the writer follows the documents. It fetches a provider's keys when the document
 *            appears, every 20 minutes, and when a token names a key that it does not have. It
 *            has the logins reviewed when the rules change (review.h).
 * Errors:    a failed fetch raises a problem and is repeated. The last keys, which are also in the
 *            store, serve for PROVIDERS_KEYS_KEEP_MS.
 * Ownership: it is the module's state. Documents are valid until the end of the turn.
 * Threads:   the server's loop.
 * Safety:    a document cannot make the server call a link-local or cloud metadata address.
 */
#pragma once

#include "cmd/modules/providers/server/rights.h"
#include "cmd/server/state/state.h"
#include "proxy/rpc/fetch.h"

#define PROVIDERS_KEYS_KEEP_MS (24ll * 3600 * 1000)

struct api;
struct problems;
struct providers;
struct serve_request;

void *providers_new(struct api *api, struct err *err);
void providers_free(void *state);
struct providers *providers_of(const struct server_state *s);

/* NULL if there is no such provider. */
const struct identity_provider *providers_find(const struct server_state *s, struct str name);
/* Add the stored rules that strangers could meet. */
void providers_problems(const struct api *api, const struct map *elsewhere, struct problems *p);
/* Fetch a provider's keys, unless that has just happened. Returns true while new ones are
 * awaited. */
bool providers_refresh(struct server_state *s, struct str name);

/* Why a token was not accepted. */
struct provider_refusal {
    unsigned status;  /* 401, 403, 404 or 503 */
    unsigned retry_s; /* with 503 */
    bool is_private;  /* only operators may learn the reason */
    struct err why;
};

struct verified {
    struct str name;
    const struct identity_provider *provider;
    struct jwt token;
    struct str job; /* see claims_job(); empty until the token is verified */
};

/* Verify a token of the provider with that name. `out->token.claims` is set, if the token can be
 * read, even after a refusal. */
int providers_verify(struct server_state *s, struct str name, struct str text, struct arena *a,
                     struct verified *out, struct provider_refusal *refusal) MUST_USE;
/* Fill in a refusal; returns -1. */
int providers_refuse(struct provider_refusal *refusal, unsigned status, bool is_private,
                     const char *fmt, ...) PRINTF_LIKE(4, 5);
/* The same for a token that fits only a rule which strangers could meet. */
int providers_refuse_open_rule(const struct verified *v, size_t index,
                               struct provider_refusal *refusal);
/* Respond with it. `what` is "join" or "login", for the audit log and the server's log. */
void providers_reply(struct server_state *s, struct serve_request *r, const char *what,
                     const struct verified *v, const struct provider_refusal *refusal);

/* The UserInfo endpoint of a provider whose token was verified in this turn; empty: it has none. */
struct str providers_userinfo_url(const struct providers *all, struct str name, struct arena *a);
struct fetch *providers_fetch_userinfo(struct providers *all, struct str name,
                                       struct str access_token, fetch_fn *done, void *arg,
                                       struct err *err);
