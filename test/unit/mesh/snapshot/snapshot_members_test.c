/* Parts of a snapshot are compared by the rows of their table, and a part that equals its
 * predecessor is not replaced. So a member without a row could change and nobody would notice. The
 * compiler's debug information knows all members. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "mesh/snapshot/snapshot_print.h"
#include "test/test.h"

/* Members that need no row, since they are no settings or follow from others. */
static const struct {
    const char *struct_name, *member;
} exempt[] = {
    {"endpoint_set", "part"},
    {"endpoint_set", "cluster"}, /* sets of one cluster are compared */
    {"endpoint_set", "ring"},    /* made of the endpoints */
    {"cluster", "part"},
    {"vhost", "part"},
    {"vhost", "index"}, /* made of the routes */
    {"listener", "part"},
    {"listener", "filters"}, /* made of `limits`, `tokens`, `policies` and `extensions` */
    {"listener", "common"},  /* holds what `tokens` and `policies` point to */
    {"extension", "part"},
    {"extension", "kind"}, /* `digest` is of this and all that follow */
    {"extension", "phase"},
    {"extension", "failure"},
    {"extension", "guards"},
    {"extension", "code"},
    {"extension", "module"},
    {"extension", "aliases"},
    {"extension", "alias_count"},
    {"token_rule", "keys"},  /* `keys_id` is their hash */
    {"authorizer", "users"}, /* `users_digest` is of these two */
    {"authorizer", "user_count"},
    {"tls_material", "further"}, /* `creds` has the digests */
    {"tls_material", "further_count"},
    {"policy_set", "index"}, /* made of the rules */
    {"condition", "one_of_index"},
    {"condition", "none_of_index"},
    {"route", "filters"},       /* made of `fault` and `cors` */
    {"route_rewrite", "regex"}, /* made of `pattern` */
};

struct known_member {
    char struct_name[64], name[64];
    size_t at;
};

/* All members of all structs; of one that several files include, several times. */
struct layout {
    struct known_member *items;
    size_t count, cap;
};

/* "<1bc7>  DW_AT_name : (indirect string, offset: 0x263f): part" is "part". */
static void take_name(const char *line, char *to)
{
    const char *last = line, *at;

    while ((at = strstr(last, ": ")))
        last = at + 2;
    str_fit(to, 64, str_trim(str_from(last)));
}

static void add_member(struct layout *l, const char *struct_name)
{
    if (l->count == l->cap) {
        l->cap = l->cap ? 2 * l->cap : 1024;
        // NOLINTNEXTLINE(bugprone-suspicious-realloc-usage): NULL ends the test
        l->items = realloc(l->items, l->cap * sizeof(*l->items));
        assert_non_null(l->items);
    }
    memset(&l->items[l->count], 0, sizeof(l->items[0]));
    str_fit(l->items[l->count++].struct_name, 64, str_from(struct_name));
}

static void read_layout(struct layout *l)
{
    enum { IN_OTHER, IN_STRUCT, IN_MEMBER } in = IN_OTHER;
    char path[512], command[700], line[512], struct_name[64] = "";
    ssize_t n = readlink("/proc/self/exe", path, sizeof(path) - 1);
    FILE *f;

    assert_true(n > 0);
    path[n] = 0;
    (void)snprintf(command, sizeof(command), "readelf --debug-dump=info \"$(dirname '%s')/%s\"",
                   path, "../../../../mesh/snapshot/snapshot_print.o");
    f = popen(command, "re");
    assert_non_null(f);
    while (fgets(line, sizeof(line), f)) {
        if (strstr(line, "Abbrev Number")) {
            in = strstr(line, "(DW_TAG_structure_type)") ? IN_STRUCT
                 : strstr(line, "(DW_TAG_member)")       ? IN_MEMBER
                                                         : IN_OTHER;
            if (in == IN_STRUCT)
                struct_name[0] = 0;
            else if (in == IN_MEMBER)
                add_member(l, struct_name);
        } else if (in == IN_STRUCT && strstr(line, "DW_AT_name")) {
            take_name(line, struct_name);
        } else if (in == IN_MEMBER && strstr(line, "DW_AT_name")) {
            take_name(line, l->items[l->count - 1].name);
        } else if (in == IN_MEMBER && strstr(line, "DW_AT_data_member_location")) {
            l->items[l->count - 1].at = strtoul(strrchr(line, ':') + 1, NULL, 0);
        }
    }
    assert_int_equal(pclose(f), 0);
}

static bool has_row(const struct shape *s, size_t at)
{
    for (size_t i = 0; i < s->count; i++) {
        const struct member *m = &s->rows[i];
        size_t bytes = m->place == PLACE_HERE ? m->bytes : sizeof(void *);

        if ((at >= m->at && at < m->at + bytes) || (m->place >= PLACE_LIST && at == m->count_at))
            return true;
    }
    return false;
}

static bool is_exempt(const struct known_member *m)
{
    for (size_t i = 0; i < COUNT(exempt); i++) {
        if (strcmp(exempt[i].struct_name, m->struct_name) == 0 &&
            strcmp(exempt[i].member, m->name) == 0)
            return true;
    }
    return false;
}

/* How many members lack a row, in this struct and those that its rows lead to. */
static size_t compare(const struct layout *l, const struct shape *s)
{
    const char *struct_name = s->rows[0].struct_name + strlen("struct ");
    size_t found = 0, missing = 0;

    for (size_t i = 0; i < l->count; i++) {
        const struct known_member *m = &l->items[i];

        if (strcmp(m->struct_name, struct_name) != 0)
            continue;
        found++;
        if (has_row(s, m->at) || is_exempt(m))
            continue;
        print_error("%s.%s is neither printed nor compared: give it a row in "
                    "mesh/snapshot/snapshot_print.c\n",
                    struct_name, m->name);
        missing++;
    }
    if (found == 0)
        fail_msg("no debug information about %s", struct_name);
    for (size_t i = 0; i < s->count; i++) {
        /* else a part of its own */
        if (s->rows[i].kind == AS_OBJECT && (s->rows[i].name || s->rows[i].place == PLACE_HERE))
            missing += compare(l, s->rows[i].of);
    }
    return missing;
}

TEST_WITH_MODULES(every_member_of_a_part_is_compared)
{
    static const struct shape *const parts[] = {&snapshot_listener_shape, &snapshot_cluster_shape,
                                                &snapshot_endpoints_shape, &snapshot_vhost_shape};
    struct layout l = {0};
    size_t missing = 0;

    read_layout(&l);
    for (size_t i = 0; i < COUNT(parts); i++)
        missing += compare(&l, parts[i]);
    free(l.items);
    CHECK_INT(missing, 0);
}
