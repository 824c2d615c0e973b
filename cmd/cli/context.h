/* Contexts: what `weft login` keeps of a mesh, in the user's configuration directory.
 *
 *     $XDG_CONFIG_HOME/weft/contexts/NAME.json    token, roots and addresses; mode 0600
 *     $XDG_CONFIG_HOME/weft/context               the name of the current one
 *
 * Ownership: texts live in the caller's arena.
 */
#pragma once

#include "mesh/base/arena.h"
#include "pki/token.h"

#define CONTEXT_LOCAL     "local" /* always exists, and stands for this machine's socket */
#define CONTEXT_ROOTS_MAX 2u      /* during a rotation: the present root and the next */

struct context_roots {
    uint8_t pins[CONTEXT_ROOTS_MAX][HASH_BYTES];
    size_t count;
};

struct context {
    const char *name;      /* NULL if the token comes from the environment */
    struct str token_text; /* empty before a login: `token` is then the address of the mesh */
    struct token token;
    struct str server; /* HOST:PORT that replaces the token's addresses, or empty */
    struct context_roots roots;
    char learned[TOKEN_MAX]; /* HOST:PORT[,...] of all servers, as one has named them; or empty */
    struct str provider;     /* the IdentityProvider of the login; empty: there was none */
    bool is_device;          /* that login was by a device code */
    uint16_t port;           /* its --port; 0: none */
};

/* Fill in a context without a name. `server` may begin with "https://". */
int context_of_token(struct str token, struct str server, struct arena *a, struct context *out,
                     struct err *err) MUST_USE;
int context_set_server(struct context *x, struct str server, struct arena *a,
                       struct err *err) MUST_USE;
/* One or two hashes in hex, with a comma. */
bool context_parse_roots(struct str text, struct context_roots *out) MUST_USE;

int context_check_name(const char *name, struct err *err) MUST_USE;
int context_load(const char *name, struct arena *a, struct context *out, struct err *err) MUST_USE;
int context_save(const struct context *x, struct err *err) MUST_USE;
int context_delete(const char *name, struct err *err) MUST_USE;
/* The names of the saved contexts, sorted. */
int context_list(struct arena *a, const char ***names, size_t *count, struct err *err) MUST_USE;

/* CONTEXT_LOCAL if none was chosen. */
int context_current(struct arena *a, const char **name, struct err *err) MUST_USE;
int context_set_current(const char *name, struct err *err) MUST_USE;
