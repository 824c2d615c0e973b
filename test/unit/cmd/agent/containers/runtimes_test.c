/* Where the application of a service is, and what holds while no module lists the containers. */
#include "cmd/agent/containers/runtimes.h"

#include "cmd/agent/ports/container_decision.h"
#include "mesh/schema/model.h"
#include "test/test.h"

TEST(an_application_is_placed_by_its_address_or_by_a_published_port)
{
    static const struct {
        const char *app;
        uint16_t port; /* of the container; 0: it is in none */
        bool is_published;
    } rows[] = {
        {"172.17.0.2:9000", 9000, false},
        {"127.0.0.1:8081", 8080, true},
        {"127.0.0.1:8080", 0, false},
        {"198.51.100.3:8081", 0, false},
    };
    struct container_binding binding = {8080, 8081, CONTAINER_AT_ALL, {.family = 4}};
    struct container x = {.id = STR("a1"),
                          .addresses = {{.family = 4, .ip = {172, 17, 0, 2}}},
                          .address_count = 1,
                          .bindings = &binding,
                          .binding_count = 1};
    const struct runtimes r = {.list = {.items = &x, .count = 1}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct local_service s = {.port = 80};
        struct container_place place;

        CHECK(addr_parse(str_from(rows[i].app), &s.app));
        place = runtimes_place(&r, &s);
        CHECK(place.container == (rows[i].port ? &x : NULL));
        CHECK_INT(place.port, rows[i].port);
        CHECK_INT(place.is_published, rows[i].is_published);
        CHECK(!runtimes_place(NULL, &s).container);
    }
}

TEST(a_closed_port_stays_closed_while_nothing_lists_the_containers)
{
    const struct runtimes listed = {0}, lost = {.lost = "no watcher"};
    const struct runtimes *const rows[] = {NULL, &lost, &listed};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct closed_port_facts f = {.may_guard = true,
                                            .has_listener = true,
                                            .are_containers_known = runtimes_are_known(rows[i])};
        int64_t since_ms = 1;

        CHECK_INT(container_decide_stays_closed(&f, 1 + CONTAINER_LISTENER_MS, &since_ms),
                  rows[i] != &listed);
    }
}
