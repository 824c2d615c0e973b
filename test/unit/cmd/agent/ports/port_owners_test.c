/* Who inherits a port, and what a restart keeps of that. */
#include "cmd/agent/ports/port_owners.h"

#include "mesh/format/json.h"
#include "test/test.h"

static void read_text(struct port_owners *o, struct str text)
{
    struct node *root;
    struct arena a;
    struct err err;

    arena_init(&a);
    CHECK_INT(json_read(arena_str(&a, text), &a, &root, &err), 0);
    port_owners_read(o, root);
    arena_done(&a);
}

static void restart(struct port_owners *o)
{
    struct buf text;

    buf_init(&text, 4096);
    port_owners_write(o, &text);
    port_owners_done(o);
    read_text(o, buf_str(&text));
    buf_done(&text);
}

/* Each service is a letter and the digit of its port. */
static void edit(struct port_owners *o, const char *services)
{
    struct written_service list[8] = {0};
    const size_t count = strlen(services) / 2;

    for (size_t i = 0; i < count; i++)
        list[i] = (struct written_service){{STR("default"), {&services[2 * i], 1}},
                                           (uint16_t)(services[2 * i + 1] - '0')};
    port_owners_follow(o, list, count, 1);
}

TEST(a_port_passes_to_the_service_that_arrives_when_its_owner_goes)
{
    static const struct {
        const char *edits[4], *heir; /* of port 1 of a; "*": any */
    } rows[] = {
        {{"a1", "b2"}, "b"},       {{"a1", "a2"}, ""},     {{"a1", "a2", "b2"}, "b"},
        {{"a1", "b2", "c3"}, "c"}, {{"a1", "b2", ""}, ""}, {{"a1", "b2b3"}, "b"},
        {{"a1", "b2c3"}, "*"},     {{"a1", "", "b2"}, ""}, /* a removal, and later an addition */
        {{"a1b2", "b2"}, ""},                              /* a removal */
        {{"a1b2", "b3"}, ""},                              /* and another service moves */
        {{"a1b2", "b3c4"}, "c"},                           /* likewise with a rename */
        {{"a1b1", "b2"}, "b"},                             /* the port had two names */
        {{"a1b2", "b2b3"}, "b"},                           /* it becomes an instance of b */
    };

    for (size_t i = 0; i < 2 * COUNT(rows); i++) {
        const char *const *edits = rows[i / 2].edits;
        const struct owned_port *p;
        struct port_owners o;

        port_owners_read(&o, NULL);
        edit(&o, edits[0]);
        (void)port_owners_assign(&o, 1, (struct port_owner){STR("default"), STR("a")});
        for (size_t k = 1; edits[k]; k++) {
            if (i % 2)
                restart(&o);
            edit(&o, edits[k]);
        }
        restart(&o);
        p = port_owners_find(&o, 1);
        if (!str_eq(p->has_any_heir ? STR("*") : p->heir.name, str_from(rows[i / 2].heir)))
            fail_msg("row %zu", i / 2);
        port_owners_done(&o);
    }
}

TEST(the_guard_of_an_heir_stays_when_the_heir_goes)
{
    struct port_owners o;

    port_owners_read(&o, NULL);
    edit(&o, "a1");
    port_owners_assign(&o, 1, (struct port_owner){STR("default"), STR("a")})->is_guarded = true;
    edit(&o, "b2");
    restart(&o);
    CHECK_INT(o.items[0].guard, OWNER_OPEN);
    edit(&o, "");
    CHECK_INT(o.items[0].guard, OWNER_GUARDED);
    port_owners_done(&o);
}

TEST(the_ports_of_release_0_7_are_guarded_and_follow_a_rename_during_the_upgrade)
{
    struct port_owners o;

    read_text(&o, STR("[{\"port\":1,\"namespace\":\"default\",\"name\":\"a\",\"declared\":true,"
                      "\"moved\":false},{\"port\":2,\"namespace\":\"default\",\"name\":\"z\","
                      "\"declared\":true,\"moved\":true},{\"port\":2},{\"port\":0},7]"));
    edit(&o, "b3");
    CHECK_INT(o.count, 2);
    for (size_t i = 0; i < o.count; i++)
        CHECK(o.items[i].has_moved && o.items[i].is_guarded && o.items[i].guard == OWNER_GUARDED);
    CHECK_STR(o.items[0].heir.name, "b");
    CHECK_STR(o.items[1].heir.name, "");
    port_owners_done(&o);
}
