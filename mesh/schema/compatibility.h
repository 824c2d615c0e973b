/* The compatibility level, and the named behaviours that follow from it.
 *
 * A release that changes a default for traffic adds a row to behaviours.def at its own level. A
 * mesh keeps its old behaviour until the operator raises compatibility_level. Code never reads the
 * level or a key; it reads a member of struct behaviours.
 *
 * Flow:      server.ini, or agent.ini of a standalone agent, fills struct compatibility. The
 *            behaviours go into the catalog, with the resource "mesh" to the agents, and from the
 *            compiler into the snapshot and each cluster. So the compiler reads b->c->behaviours,
 *            and the proxy, xDS and weft explain read those of the snapshot or the cluster.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

struct json_writer;
struct node;

enum compatibility_level {
    LEVEL_0_1,
    LEVEL_0_2,
    LEVEL_0_3,
    LEVEL_0_4,
    LEVEL_0_5,
    LEVEL_0_6,
    LEVEL_0_7,
    LEVEL_0_8,
    LEVEL_COUNT,
};
#define LEVEL_HIGHEST ((enum compatibility_level)(LEVEL_COUNT - 1))

/* Settings that override the level for some behaviours. */
enum compatibility_key {
    COMPATIBILITY_NONE,
    COMPATIBILITY_HARDEN_GATEWAYS,
    COMPATIBILITY_DIRECT_GRPC,
    COMPATIBILITY_RESILIENT_DEFAULTS,
    COMPATIBILITY_SEPARATE_CLUSTER_LOCAL, /* if it is not set, resilient_defaults applies */
    COMPATIBILITY_FIREWALL_CHECKS,        /* of agent.ini: each host applies its own */
    COMPATIBILITY_KEYS,
};

/* What a settings file says. All zero is a file without the level and without keys. */
struct compatibility {
    const char *level; /* has passed compatibility_check_level; NULL: the lowest */
    struct {
        bool is_set, is_on;
    } keys[COMPATIBILITY_KEYS];
};

/* The row of a key in the schema of `struct s`, which has the member `compatibility`. Its default
 * depends on the level, so none is shown. */
#define COMPATIBILITY_KEY_AT(s, key)                                                               \
    .offset = offsetof(struct s, compatibility.keys[COMPATIBILITY_##key].is_on),                   \
    .has_offset = offsetof(struct s, compatibility.keys[COMPATIBILITY_##key].is_set),              \
    .def_text = ""

struct behaviours {
#define BEHAVIOUR(name, level, key, concerns, sentence) bool name;
#include "mesh/schema/behaviours.def"
#undef BEHAVIOUR
};

#define BEHAVIOUR_COUNT (sizeof(struct behaviours) / sizeof(bool))

struct behaviour {
    const char *name, *sentence;
    enum compatibility_level level;
    enum compatibility_key key;
    size_t offset; /* in struct behaviours */
};

extern const struct behaviour behaviour_table[BEHAVIOUR_COUNT];

const char *compatibility_level_name(enum compatibility_level level); /* "0.4" */
const char *compatibility_key_name(enum compatibility_key key);       /* NULL for NONE */
/* Fail unless the text is a level that this release knows. */
int compatibility_check_level(struct str text, struct err *err) MUST_USE;
enum compatibility_level compatibility_level_of(const struct compatibility *c);

/* Derive the behaviours: a key that is set decides, and otherwise the level. */
struct behaviours compatibility_behaviours(const struct compatibility *c);
/* Make a key have this effect. It is set only if the level and the earlier keys give the other. */
void compatibility_force_key(struct compatibility *c, enum compatibility_key key, bool is_on);

bool behaviour_is_on(const struct behaviours *set, const struct behaviour *b);
/* Are the behaviours of this key on? */
bool behaviours_have_key(const struct behaviours *set, enum compatibility_key key);
bool behaviours_equal(const struct behaviours *a, const struct behaviours *b);

/* Write the names of the behaviours that are on as an array. */
void behaviours_write_names(const struct behaviours *set, struct json_writer *w, const char *key);
/* Write and read the members of the resource "mesh". Releases up to 0.4.0 know only one member for
 * each of their keys. The list "behaviours" is added where those members do not say everything. */
void behaviours_encode(const struct behaviours *set, struct json_writer *w);
struct behaviours behaviours_decode(const struct node *mesh);
