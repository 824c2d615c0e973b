#include "cmd/suggest.h"

#include "cmd/commands.h"
#include "cmd/ctl/get.h"

#define LISTING   "list ls get ps"
#define DETAILING "describe show info inspect status"
#define REMOVING  "remove revoke delete del rm deregister unregister"
#define CREATING  "create add new register generate"

/* What other programs call it. Each of the first words goes with each of the second, if any. */
static const struct {
    const char *first, *second, *meant;
} habits[] = {
    {"host hosts node nodes", CREATING " join",
     "weft token create, and weft join TOKEN on the host"},
    {"server", "start stop restart reload", "systemctl start, stop or restart weft-server"},
    {"agent", "start stop restart", "systemctl start, stop or restart weft-agent"},
    {"server agent mesh cluster", "status info", "weft status"},
    {"server", CREATING,
     "weft token create --server, and weft server join TOKEN on the new server"},
    {"service services", "drain disable", "weft drain SERVICE"},
    {"service services", "undrain enable", "weft undrain SERVICE"},
    {"policy", CREATING " allow", "weft allow CALLER SERVICE"},
    {"policy", REMOVING " deny", "weft allow CALLER SERVICE --remove"},
    {"catalog", "nodes", "weft get hosts"},
    {"catalog", NULL, "weft get services"},
    {"start stop restart", NULL, "systemctl start, stop or restart weft-agent or weft-server"},
    {"log logs", NULL, "weft tap for requests, or journalctl -u weft-agent -u weft-server"},
    {"validate verify", NULL, "weft lint -f FILE"},
    {"check diagnose", NULL, "weft doctor for this machine, or weft analyze for the documents"},
    {"info health proxy-status", NULL, "weft status"},
    {"stats metrics", NULL, "weft top"},
    {"ui dashboard", NULL, "weft console"},
    {"intention intentions permit authorize", NULL, "weft allow CALLER SERVICE"},
    {"deny disallow", NULL, "weft allow CALLER SERVICE --remove"},
    {"expose", NULL, "weft publish HOST --to SERVICE"},
    {"unpublish", NULL, "weft publish HOST --remove"},
    {"register", NULL, "weft service add NAME port=PORT"},
    {"deregister unregister", NULL, "weft service remove NAME"},
    {"snapshot", NULL, "weft backup FILE"},
    {"undo", NULL, "weft revert REVISION; weft history lists the revisions"},
    {"maint maintenance cordon", NULL, "weft drain --all on the host, or weft host drain HOST"},
    {"update", NULL, "weft upgrade check"},
};

/* Verbs that stand for each other. */
static const char *const synonyms[] = {LISTING, REMOVING, CREATING};

struct typed {
    struct str words[3]; /* those before the first flag; absent ones are empty */
    struct arena *arena;
};

typedef bool command_test_fn(const struct typed *t, struct str group, struct str verb);

static bool is_one_of(const char *words, struct str word)
{
    return word.n > 0 && str_has_word(str_from(words), word);
}

static const char *by_habit(const struct typed *t)
{
    for (size_t i = 0; i < COUNT(habits); i++) {
        if (is_one_of(habits[i].first, t->words[0]) &&
            (!habits[i].second || is_one_of(habits[i].second, t->words[1])))
            return habits[i].meant;
    }
    return NULL;
}

/* ---- commands of the table ---- */

static bool is_same_verb(struct str a, struct str b)
{
    for (size_t i = 0; i < COUNT(synonyms); i++) {
        if (is_one_of(synonyms[i], a) && is_one_of(synonyms[i], b))
            return true;
    }
    return a.n > 0 && str_eq(a, b);
}

static bool is_same_noun(struct str typed, struct str group)
{
    return str_eq(typed, group) ||
           (typed.n == group.n + 1 && str_starts(typed, group) && str_ends(typed, STR("s")));
}

/* "tokens list" and "create token" */
static bool has_same_words(const struct typed *t, struct str group, struct str verb)
{
    return verb.n > 0 && ((is_same_noun(t->words[0], group) && str_eq(t->words[1], verb)) ||
                          (is_same_noun(t->words[1], group) && str_eq(t->words[0], verb)));
}

/* "token rm" and "new token" */
static bool has_synonym(const struct typed *t, struct str group, struct str verb)
{
    return (is_same_noun(t->words[0], group) && is_same_verb(t->words[1], verb)) ||
           (is_same_noun(t->words[1], group) && is_same_verb(t->words[0], verb));
}

/* "init" */
static bool lacks_group(const struct typed *t, struct str group, struct str verb)
{
    (void)group;
    return str_eq(t->words[0], verb);
}

static bool is_near(struct str typed, struct str word)
{
    const size_t most = word.n > 4 ? 2 : 1;

    return typed.n > 1 && str_distance(typed, word, most) <= most;
}

static bool is_misspelt(const struct typed *t, struct str group, struct str verb)
{
    return is_near(t->words[0], group) && (verb.n == 0 || is_near(t->words[1], verb));
}

static bool has_near_words(const struct typed *t, struct str group, struct str verb)
{
    return verb.n > 0 && is_misspelt(t, group, verb);
}

static bool is_group(struct str word)
{
    const struct command *c;

    for (size_t i = 0; (c = command_at(i)); i++) {
        struct str rest = str_from(c->name), group;

        if (str_cut(&rest, ' ', &group) && str_eq(group, word))
            return true;
    }
    return false;
}

/* Name the commands that pass the test, or return NULL. After the name of a group, only its own
 * commands are considered. */
static const char *by_table(const struct typed *t, command_test_fn *test)
{
    const bool is_within = is_group(t->words[0]);
    const char *all = NULL;
    const struct command *c;

    for (size_t i = 0; (c = command_at(i)); i++) {
        struct str verb = str_from(c->name), group = STR_NONE;

        (void)str_next(&verb, ' ', &group); /* a name is never empty */
        if (command_is_listed(c) && (!is_within || str_eq(group, t->words[0])) &&
            test(t, group, verb))
            all = arena_printf(t->arena, "%s%sweft %s", all ? all : "", all ? ", or " : "", c->name)
                      .p;
    }
    return all;
}

/* ---- lists and documents ---- */

/* "host list", "list hosts", "hosts" and "service show web" */
static const char *by_noun(const struct typed *t)
{
    const bool is_verb_first = is_one_of(LISTING " " DETAILING " " REMOVING, t->words[0]);
    const struct str verb = t->words[!is_verb_first], noun = t->words[is_verb_first];

    if (is_one_of(REMOVING, verb))
        return kind_find_any(noun) && !by_table(t, has_synonym) ? "weft delete KIND/NAME" : NULL;
    if (is_one_of(LISTING " " DETAILING, verb) || (verb.n == 0 && !is_group(noun)))
        return get_command_for(noun, t->words[2], t->arena);
    return NULL;
}

const char *suggest_command(int argc, char *const *argv, struct arena *a)
{
    struct typed t = {.arena = a};
    const char *meant;

    for (size_t i = 0; i < COUNT(t.words) && i < (size_t)argc && argv[i][0] != '-'; i++)
        t.words[i] = str_from(argv[i]);
    if (t.words[0].n == 0)
        return NULL;
    meant = by_habit(&t);
    if (!meant && argc > 1 && t.words[1].n == 0 && is_one_of("agent server", t.words[0]))
        meant = arena_printf(a, "weft %s run, with the same flags", argv[0]).p;
    if (!meant && !is_one_of(LISTING, t.words[0]) && !is_one_of(LISTING, t.words[1]))
        meant = by_table(&t, has_same_words);
    if (!meant)
        meant = by_noun(&t);
    if (!meant)
        meant = by_table(&t, has_synonym);
    if (!meant && is_one_of(LISTING, t.words[0]))
        meant = "weft get hosts, weft get services, or weft get all";
    if (!meant && is_one_of(CREATING, t.words[0]))
        meant = "weft apply -f FILE";
    if (!meant)
        meant = by_table(&t, lacks_group);
    if (!meant)
        meant = by_table(&t, has_near_words);
    return meant ? meant : by_table(&t, is_misspelt);
}

const char *suggest_for_arguments(const struct args *given, struct arena *a)
{
    const struct command *c = given->command;
    const struct str name = str_from(c->name);

    if (str_starts(name, STR("service")) && str_ends(name, STR("add")) && given->rest_count == 1) {
        struct str port = str_from(given->rest[0]), service = port;

        if (!str_cut(&port, ':', &service))
            port = STR("PORT");
        return arena_printf(a, "weft service add %.*s port=%.*s", STR_ARG(service), STR_ARG(port))
            .p;
    }
    if (given->rest_count <= c->rest_max || given->rest_count == 0)
        return NULL;
    if (is_one_of("tap top failures", name))
        return arena_printf(a, "weft %s --service %s", c->name, given->rest[0]).p;
    if (is_one_of("leave", name))
        return arena_printf(a, "weft host remove %s on the server", given->rest[0]).p;
    if (is_one_of("status", name) && given->rest_count == 1)
        return arena_printf(a, "weft describe service %s, or weft describe host %s", given->rest[0],
                            given->rest[0])
            .p;
    if (is_one_of("status show", name))
        return get_command_for(str_from(given->rest[0]), str_from(given->rest[1]), a);
    return NULL;
}
