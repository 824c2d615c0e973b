/* The weights in a route, and the annotation by which a step of a rollout is taken back.
 *
 * Format:    the annotation is JSON with service, from, to, percent, write (unique to each),
 *            seconds and rules. The server takes the step back `seconds` after its revision, so the
 *            client's clock does not matter. A rule has its `index`, its weights `now`, as in
 *            weights_describe(), and its `first` ones. So the annotation can do nothing that its
 *            author could not do by hand.
 * Ownership: documents are trees, which are changed in place. New nodes are in the arena.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/format/node.h"

#define ROLLOUT_ANNOTATION "weft/rollout"
#define CREATOR_ANNOTATION "weft/created-by"
#define CREATOR            "rollout"
#define ROUTE_FORMS        3u

/* Where a kind of routes has its weights. */
struct route_form {
    const char *kind, *plural, *rules, *destinations;
    bool has_subsets;
};

extern const struct route_form route_forms[ROUTE_FORMS];

const struct route_form *route_form_of(struct str kind); /* NULL if it is no such kind */

/* The only destination of a VirtualService gets all calls, whatever its weight. */
uint64_t weights_get(const struct route_form *f, const struct node *destination);
/* "web/v1=95 web/v2=5" */
struct str weights_describe(const struct route_form *f, const struct node *rule, struct arena *a);
/* Give `to` this share of what it has together with `from`. Both are in one list. */
void weights_split(const struct route_form *f, struct node *from, struct node *to, unsigned percent,
                   struct arena *a);

/* Return the item of `rules` for a rule that had the destinations `first` before the rollout. */
struct node *weights_record(const struct route_form *f, const struct node *rule, size_t index,
                            const struct node *first, struct arena *a);
/* Give it the annotation, or with NULL none. `rules` are added to that unless they are NULL. */
void weights_annotate(struct node *document, const struct node *annotation, struct node *rules,
                      struct arena *a);
struct str weights_annotation(const struct node *document);
/* Return the members of an annotation, or NULL if it is not one. */
const struct node *weights_parse(struct str annotation, struct arena *a);
/* The state of the best instance of a version among the `endpoints` of a service. */
enum version_health { VERSION_ABSENT, VERSION_LAST_RESORT, VERSION_HEALTHY };
enum version_health weights_health(const struct node *endpoints, struct str version);
/* A step is not taken back while its old version is in a worse state than the new one. Return a
 * sentence that says so, with the ways out, or an empty one. */
struct str weights_why_kept(const struct node *annotation, const struct node *endpoints,
                            struct arena *a);
/* Remove the annotation, and restore the rules whose weights nobody has changed since. */
void weights_restore(struct node *document, struct arena *a);
