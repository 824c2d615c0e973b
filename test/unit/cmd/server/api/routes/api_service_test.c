/* The description of a service. */
#include "test/unit/fixtures/server_world.h"

static void add_host(struct server_world *m, const char *name, const char *services)
{
    const struct str id = server_add_host(m, name, services);
    struct registry_port ports[2];
    struct registry_workload offered[COUNT(ports)];
    struct str address = STR("192.0.2.1"), rest = str_from(services), one;
    size_t count = 0;

    for (; count < COUNT(ports) && str_next(&rest, ',', &one); count++) {
        ports[count] = (struct registry_port){STR("http"), STR("http"), (uint16_t)(80 + count), 80};
        offered[count] = (struct registry_workload){.ns = STR("default"),
                                                    .service = one,
                                                    .account = one,
                                                    .ports = &ports[count],
                                                    .port_count = 1,
                                                    .addresses = &address,
                                                    .address_count = 1};
    }
    WORLD_OK(&m->w, registry_register(m->state.registry, id, offered, count, clock_wall_ms(), NULL,
                                      NULL, &m->w.err));
}

TEST(a_service_is_the_default_caller_only_of_the_hosts_that_have_no_other)
{
    const struct node *instances;
    struct server_world m;

    server_open(&m);
    add_host(&m, "before", "api,web");
    add_host(&m, "alone", "web");
    add_host(&m, "after", "web,zoo");
    instances =
        node_path(server_get(&m, SENDER_ROOT, "/v1/services/default/web").body, "instances");
    CHECK(instances && instances->count == 3);
    for (const struct node *n = instances->first; n; n = n->next)
        CHECK_INT(node_is_true(n, "defaultCaller"), str_eq(node_text(n, "host"), STR("alone")));
    server_close(&m);
}
