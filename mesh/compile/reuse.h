/* Listeners, virtual hosts and clusters are compiled only if something that they depend on has
 * changed. Otherwise the part of the previous snapshot is kept.
 *
 * Inputs:    a function first adds its arguments to a digest (inputs.h), and calls reuse_find().
 * Facts:     what it looks up while it compiles, such as the service with a host name, is recorded
 *            by the function that does the look-up. Each compilation sums the digests of all facts
 *            by their names. A part is kept if the sums of the names that it read are the same.
 *            Names may share a sum, which only causes a needless compilation.
 * Claims:    a domain belongs to the first virtual host that claims it. A part is kept only if all
 *            its claims succeed, and have succeeded before.
 * Rule:      a part with a finding is never kept. When a part starts to read something new, add it
 *            to its inputs, record it as a fact, or call reuse_forbid(). Then add it to
 *            test/unit/mesh/compile/compile_inputs_test.c.
 * Ownership: one struct for each snapshot that is compiled. It borrows the previous snapshot.
 * Threads:   the compiler's.
 */
#pragma once

#include "mesh/compile/inputs.h"
#include "mesh/snapshot/snapshot.h"

struct findings;
struct reuse;

enum fact {
    FACT_SERVICE,  /* by its host name, with its subscription and its short names */
    FACT_PACKED,   /* all packed services */
    FACT_RULES,    /* the VirtualServices for the mesh, by host name; all wildcards are at "*" */
    FACT_POLICIES, /* the DestinationRules, likewise */
    FACT_LABELS,   /* of the caller */
    FACT_KEYS,     /* of all issuers of JWTs */
    FACT_DOCUMENT, /* by its name; add its kind to this value */
};

/* A part that is being compiled. Parts may be nested, and the outer one then depends on all that
 * the inner ones do. */
struct reuse_mark {
    uint64_t inputs;
    size_t first_name, obstacles;
};

/* `previous` may be NULL. `fact_count` is an estimate. */
struct reuse *reuse_new(const struct snapshot *previous, size_t fact_count,
                        const struct findings *f);
void reuse_free(struct reuse *r); /* NULL is fine */
/* A digest of 0 is unknown, and differs from that of every other compilation. */
void reuse_add_fact(struct reuse *r, unsigned fact, struct str name, uint64_t digest);

/* Return a new reference to the previous part with these inputs, if it is still current. Otherwise
 * return NULL; the caller then compiles the part, and calls reuse_end(). */
void *reuse_find(struct reuse *r, const struct inputs *in, struct reuse_mark *mark);
/* Compile a part again that reuse_find() has returned. reuse_end() follows. */
void reuse_begin_again(struct reuse *r, const struct part *kept, struct reuse_mark *mark);
void reuse_end(struct reuse *r, const struct reuse_mark *mark, struct part *made); /* may be NULL */

/* These three accept a NULL `r`. */
void reuse_read(struct reuse *r, unsigned fact, struct str name);
void reuse_read_part(struct reuse *r, const struct part *used);
void reuse_forbid(struct reuse *r); /* the parts that are being compiled must not be kept */
/* Returns false if the name was claimed before. `scope` is a digest. */
bool reuse_claim(struct reuse *r, uint64_t scope, struct str name);

/* A digest that stands for the contents of a part; 0: there is none. */
uint64_t reuse_digest(const struct part *p);
/* Find the previous common rules (common_rules.c) of this name, whatever their inputs. */
struct listener *reuse_find_common(const struct reuse *r, struct str name);
