/* Fetches the keys of an issuer of tokens: from a URL, or from where the issuer's discovery
 * document says that they are (OpenID Connect Discovery 1.0).
 *
 * Flow:      each attempt begins with discovery, because an issuer may move its keys. If that
 *            fails, the keys are fetched from where an earlier attempt found them.
 * Ownership: it is embedded in its owner, who fills in the first members and keeps their texts.
 * Threads:   the loop given.
 * Safety:    redirects are not followed. `prepare` decides which addresses may be called.
 */
#pragma once

#include "mesh/format/node.h"
#include "proxy/rpc/fetch.h"

struct key_fetch {
    struct loop *loop;
    struct str uri;
    bool is_issuer;         /* `uri` is the issuer, and not the address of the keys */
    struct str authorities; /* PEM; empty: those of the system */
    int64_t timeout_ms;     /* of each request */
    /* Complete r->server, or refuse the request. Its is_in_mesh is called with this struct. */
    int (*prepare)(struct key_fetch *k, struct fetch_request *r, struct arena *a, struct err *err);
    /* Called once for each attempt, perhaps before key_fetch_start returns. `why` is NULL on
     * success. `keys` has not been parsed. */
    void (*done)(struct key_fetch *k, struct str keys, const char *why);
    struct str discovery; /* the last document that named this issuer; owned */
    /* private */
    struct fetch *fetch;
    bool is_discovering;
};

/* Does nothing while an attempt is under way. */
void key_fetch_start(struct key_fetch *k);
bool key_fetch_is_running(const struct key_fetch *k);
void key_fetch_done(struct key_fetch *k);

/* Start another request to the issuer, with its authorities and `prepare`. The caller has set
 * answer_max and any fields. */
struct fetch *key_fetch_request(struct key_fetch *k, struct str url, struct fetch_request *r,
                                fetch_fn *done, void *arg, struct err *err);

/* The address of an issuer's discovery document. */
struct str key_fetch_discovery_url(struct str issuer, struct arena *a);
/* Parse that document, which must name the same issuer (section 4.3). */
int key_fetch_read_discovery(struct str text, struct str issuer, struct arena *a, struct node **out,
                             struct err *err) MUST_USE;
