/* The JWT rules of a listener, compiled from RequestAuthentications.
 *
 * Flow:      mesh/compile/tokens.c makes the rules; proxy/filter/token.c verifies each request
 *            against them.
 * Ownership: the listener's arena.
 * Threads:   immutable.
 */
#pragma once

#include "mesh/base/arena.h"

/* A header that may carry a token. */
struct token_header {
    struct str name, prefix; /* lower case; "Bearer " */
};

/* A claim that the application gets as a header. */
struct token_output {
    struct str header, claim; /* lower case; nested claims are joined by '.' */
};

enum issuer_keys_state {
    ISSUER_KEYS_KNOWN,
    ISSUER_KEYS_AWAITED, /* they are being fetched for the first time */
    ISSUER_KEYS_MISSING, /* they could not be fetched, or nothing says where they are */
};

struct token_rule {
    struct str issuer;     /* empty: any */
    struct str *audiences; /* none: any */
    size_t audience_count;
    enum issuer_keys_state state;
    struct str keys;    /* a JSON Web Key Set; never printed, since it may hold a secret */
    struct str keys_id; /* its hash */
    /* jwksUri; empty: the document has the keys, or the issuer says where they are */
    struct str keys_uri;
    struct str keys_source;      /* issuer_source.key; empty: the document has the keys */
    struct str keys_authorities; /* of the server at keys_uri, in PEM; empty: the system's */
    struct token_header *headers;
    size_t header_count;
    struct str *params, *cookies;
    size_t param_count, cookie_count;
    bool is_forwarded; /* the token goes on to the application */
    struct str payload_header;
    struct token_output *outputs;
    size_t output_count;
    struct str *lists; /* space-delimited claims */
    size_t list_count;
};
