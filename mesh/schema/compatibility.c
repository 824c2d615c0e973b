#include "mesh/schema/compatibility.h"

#include <assert.h>
#include <string.h>

#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

#define LIST_MEMBER "behaviours"

static const struct {
    const char *name;
    uint64_t major, minor;
} levels[LEVEL_COUNT] = {
    [LEVEL_0_1] = {"0.1", 0, 1}, [LEVEL_0_2] = {"0.2", 0, 2}, [LEVEL_0_3] = {"0.3", 0, 3},
    [LEVEL_0_4] = {"0.4", 0, 4}, [LEVEL_0_5] = {"0.5", 0, 5}, [LEVEL_0_6] = {"0.6", 0, 6},
    [LEVEL_0_7] = {"0.7", 0, 7}, [LEVEL_0_8] = {"0.8", 0, 8},
};

static const struct {
    const char *name;
    const char *member;              /* of the resource "mesh"; NULL: it has none */
    enum compatibility_key fallback; /* applies if this key is not set */
} keys[COMPATIBILITY_KEYS] = {
    [COMPATIBILITY_HARDEN_GATEWAYS] = {"harden_gateways", "hardenGateways", COMPATIBILITY_NONE},
    [COMPATIBILITY_DIRECT_GRPC] = {"direct_grpc", "directGrpc", COMPATIBILITY_NONE},
    [COMPATIBILITY_RESILIENT_DEFAULTS] = {"resilient_defaults", "resilientDefaults",
                                          COMPATIBILITY_NONE},
    [COMPATIBILITY_SEPARATE_CLUSTER_LOCAL] = {"separate_cluster_local", NULL,
                                              COMPATIBILITY_RESILIENT_DEFAULTS},
    [COMPATIBILITY_FIREWALL_CHECKS] = {"firewall_checks", NULL, COMPATIBILITY_NONE},
};

const struct behaviour behaviour_table[BEHAVIOUR_COUNT] = {
#define BEHAVIOUR(name, level, key, concerns, sentence)                                            \
    {#name, sentence, level, COMPATIBILITY_##key, offsetof(struct behaviours, name)},
#include "mesh/schema/behaviours.def"
#undef BEHAVIOUR
};

/* ---- levels and keys ---- */

const char *compatibility_level_name(enum compatibility_level level)
{
    assert(level < LEVEL_COUNT);
    return levels[level].name;
}

const char *compatibility_key_name(enum compatibility_key key)
{
    assert(key < COMPATIBILITY_KEYS);
    return keys[key].name;
}

/* Find the level of this name. Returns LEVEL_COUNT if there is none. */
static enum compatibility_level find_level(struct str name)
{
    enum compatibility_level level = LEVEL_0_1;

    while (level < LEVEL_COUNT && !str_eq(name, str_from(levels[level].name)))
        level++;
    return level;
}

/* Is the text MAJOR.MINOR of a release after the highest level? */
static bool is_later_level(struct str text)
{
    uint64_t major, minor;
    struct str first;

    if (!str_next(&text, '.', &first) || !str_uint(first, 0, UINT32_MAX, &major) ||
        !str_uint(text, 0, UINT32_MAX, &minor))
        return false;
    if (major != levels[LEVEL_HIGHEST].major)
        return major > levels[LEVEL_HIGHEST].major;
    return minor > levels[LEVEL_HIGHEST].minor;
}

int compatibility_check_level(struct str text, struct err *err)
{
    if (find_level(text) < LEVEL_COUNT)
        return 0;
    if (is_later_level(text))
        return err_set(err, ERR_INVALID,
                       "level %.*s needs a later release of weft; the highest level of this one "
                       "is %s",
                       STR_ARG(text), levels[LEVEL_HIGHEST].name);
    return err_set(err, ERR_INVALID,
                   "\"%.*s\" is not a level: write the first two numbers of a release, from %s "
                   "to %s",
                   STR_ARG(text), levels[LEVEL_0_1].name, levels[LEVEL_HIGHEST].name);
}

enum compatibility_level compatibility_level_of(const struct compatibility *c)
{
    enum compatibility_level level = c->level ? find_level(str_from(c->level)) : LEVEL_0_1;

    assert(level < LEVEL_COUNT);
    return level;
}

/* ---- behaviours ---- */

static bool *flag_of(struct behaviours *set, const struct behaviour *b)
{
    return (bool *)((char *)set + b->offset);
}

bool behaviour_is_on(const struct behaviours *set, const struct behaviour *b)
{
    return *(const bool *)((const char *)set + b->offset);
}

static bool is_wanted(const struct compatibility *c, const struct behaviour *b)
{
    for (enum compatibility_key k = b->key; k != COMPATIBILITY_NONE; k = keys[k].fallback) {
        if (c->keys[k].is_set)
            return c->keys[k].is_on;
    }
    return compatibility_level_of(c) >= b->level;
}

struct behaviours compatibility_behaviours(const struct compatibility *c)
{
    struct behaviours set = {0};

    for (size_t i = 0; i < BEHAVIOUR_COUNT; i++)
        *flag_of(&set, &behaviour_table[i]) = is_wanted(c, &behaviour_table[i]);
    /* It broke scripts, so later levels lack it. Scripts of release 0.6.0 may rely on it. */
    set.drain_keeps_last_instance = compatibility_level_of(c) == LEVEL_0_6;
    return set;
}

/* Find the first behaviour of a key. All behaviours of a key have one level, so they agree. */
static const struct behaviour *behaviour_of_key(enum compatibility_key key)
{
    size_t i = 0;

    while (i < BEHAVIOUR_COUNT && behaviour_table[i].key != key)
        i++;
    assert(key != COMPATIBILITY_NONE && i < BEHAVIOUR_COUNT);
    return &behaviour_table[i];
}

bool behaviours_have_key(const struct behaviours *set, enum compatibility_key key)
{
    return behaviour_is_on(set, behaviour_of_key(key));
}

void compatibility_force_key(struct compatibility *c, enum compatibility_key key, bool is_on)
{
    c->keys[key].is_set = false;
    c->keys[key].is_set = is_wanted(c, behaviour_of_key(key)) != is_on;
    c->keys[key].is_on = c->keys[key].is_set && is_on;
}

bool behaviours_equal(const struct behaviours *a, const struct behaviours *b)
{
    return memcmp(a, b, sizeof(*a)) == 0;
}

/* ---- between server and agent ---- */

void behaviours_write_names(const struct behaviours *set, struct json_writer *w, const char *key)
{
    json_array(w, key);
    for (size_t i = 0; i < BEHAVIOUR_COUNT; i++) {
        if (behaviour_is_on(set, &behaviour_table[i]))
            json_cstr(w, NULL, behaviour_table[i].name);
    }
    json_end(w);
}

void behaviours_encode(const struct behaviours *set, struct json_writer *w)
{
    struct compatibility written = {0};
    struct behaviours implied;

    for (enum compatibility_key k = 0; k < COMPATIBILITY_KEYS; k++) {
        if (keys[k].member && behaviours_have_key(set, k)) {
            json_bool(w, keys[k].member, true);
            compatibility_force_key(&written, k, true);
        }
    }
    implied = compatibility_behaviours(&written);
    if (!behaviours_equal(set, &implied))
        behaviours_write_names(set, w, LIST_MEMBER);
}

/* Read a list of names. An unknown name comes from a later release, and is ignored. */
static struct behaviours read_names(const struct node *list)
{
    struct behaviours set = {0};

    for (const struct node *n = list->first; n; n = n->next) {
        for (size_t i = 0; i < BEHAVIOUR_COUNT; i++) {
            if (str_eq(n->text, str_from(behaviour_table[i].name)))
                *flag_of(&set, &behaviour_table[i]) = true;
        }
    }
    return set;
}

struct behaviours behaviours_decode(const struct node *mesh)
{
    const struct node *list = node_get(mesh, STR(LIST_MEMBER));
    struct compatibility written = {0};

    if (list && list->kind == NODE_LIST)
        return read_names(list);
    for (enum compatibility_key k = 0; k < COMPATIBILITY_KEYS; k++) {
        if (keys[k].member && node_is_true(mesh, keys[k].member))
            compatibility_force_key(&written, k, true);
    }
    return compatibility_behaviours(&written);
}
