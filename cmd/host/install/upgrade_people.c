#include "cmd/host/install/upgrade_people.h"

#include "mesh/base/map.h"
#include "mesh/os/account.h"
#include "mesh/os/sockdiag.h"

struct people_search {
    struct arena *arena;
    struct node *found;
    uint32_t first_id;
    struct map ports; /* of the services */
    struct map seen;  /* accounts that are named, or are those of a service's program */
};

static struct str port_key(const uint16_t *port)
{
    return (struct str){(const char *)port, sizeof(*port)};
}

static bool is_new(struct people_search *search, uint32_t uid)
{
    return !map_put(&search->seen, (struct str){(const char *)&uid, sizeof(uid)}, search);
}

static void note_program(const struct sockdiag_socket *s, void *arg)
{
    struct people_search *search = arg;

    if (map_get(&search->ports, port_key(&s->local.port)))
        (void)is_new(search, s->uid);
}

static void note_person(const struct sockdiag_socket *s, void *arg)
{
    struct people_search *search = arg;
    struct account user;
    struct node *item;
    struct err unnamed;

    if (!account_is_person(s->uid, search->first_id) ||
        !(s->state == TCP_LISTEN || addr_is_virtual(&s->remote)) || !is_new(search, s->uid))
        return;
    item = node_new(search->arena, NODE_MAP);
    node_set(item, STR("name"),
             node_string(search->arena, account_local_uid(s->uid, &user, &unnamed)
                                            ? arena_printf(search->arena, "user %u", s->uid)
                                            : arena_printf(search->arena, "user %s", user.name)));
    node_append(search->found, item);
}

struct node *upgrade_people_list(const struct node *facts, struct arena *a)
{
    struct people_search search = {.arena = a, .found = node_new(a, NODE_LIST)};
    struct sockdiag table = {0};
    struct err ignored;
    struct addr at;

    if (!node_is_true(node_first(facts, "agent"), "callsAsService"))
        return search.found;
    search.first_id = account_read_first_person();
    for (const struct node *l = node_first(facts, "listeners"); l; l = l->next) {
        if (str_eq(node_text(l, "kind"), STR("inbound")) && addr_parse(node_text(l, "at"), &at))
            map_put(&search.ports, port_key(&at.port), &search);
    }
    if (sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_program, &search, &ignored) == 0)
        (void)!sockdiag_list(&table, SOCKDIAG_STATE(LISTEN) | SOCKDIAG_STATE(ESTABLISHED),
                             note_person, &search, &ignored);
    sockdiag_close(&table);
    map_done(&search.ports);
    map_done(&search.seen);
    return search.found;
}
