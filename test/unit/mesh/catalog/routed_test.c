/* The addresses at which a Service takes the calls of its instances. */
#include "test/test.h"

#include "mesh/catalog/routed.h"
#include "mesh/kinds/service.h"
#include "mesh/schema/by_address.h"
#include "mesh/schema/role.h"

TEST(only_the_registered_port_of_a_hosts_instance_is_routed)
{
    static const struct {
        const char *host, *withdrawn, *role;
        uint16_t registered, port; /* of the service that gets the calls; 0: none does */
    } rows[] = {
        {"h", NULL, NULL, 8080, 80},
        {"h", WITHDRAWN_DRAINED, NULL, 8080, 80},
        {"h", NULL, NULL, 9000, 0},  /* the Service names only other ports of its host */
        {"h", NULL, NULL, 22, 0},    /* its document does not list the port */
        {NULL, NULL, NULL, 8080, 0}, /* a WorkloadEntry can have any address */
        {"h", NULL, ROLE_SHARED, 8080, 80},
        {"h", WITHDRAWN_UNHEALTHY, ROLE_SHARED, 8080, 0},
        {"h", WITHDRAWN_UNHEALTHY, ROLE_EXCLUSIVE, 8080, 80},
    };
    struct service_port ports[] = {{.number = 22, .target_port = 22},
                                   {.number = 80, .target_port = 8080}};
    struct service_document_port listed = {.port = 80};
    const struct service_document document = {.ports = &listed, .ports_count = 1};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct label role = {STR(ROLE_LABEL), str_from(rows[i].role)};
        struct workload w = {.host_id = str_from(rows[i].host),
                             .address = {.family = 4, .ip = {10, 0, 0, 1}},
                             .ports = ports,
                             .port_count = COUNT(ports),
                             .labels = {&role, rows[i].role != NULL},
                             .registered_port = rows[i].registered,
                             .withdrawn = str_from(rows[i].withdrawn)},
                        *all = &w;
        struct service s = {.routes_by_address = true,
                            .ports = ports,
                            .port_count = COUNT(ports),
                            .workloads = &all,
                            .workload_count = 1};
        struct arena a;

        arena_init(&a);
        routed_find_addresses(&s, &document, &a);
        assert_int_equal(s.routed_count, rows[i].port != 0);
        assert_int_equal(s.routed[0].port, rows[i].port);
        assert_int_equal(s.routed[0].at.port, rows[i].port ? rows[i].registered : 0);
        arena_done(&a);
    }
}

TEST(only_a_request_for_metrics_can_be_a_scrape)
{
    static const struct {
        const char *line;
        bool is;
    } rows[] = {
        {"GET /metrics HTTP/1.1", true},
        {"GET /v1/agent/metrics?format=a.b HTTP/1.1", true},
        {"GET /actuator/prometheus HTTP/1.1", true},
        {"POST /metrics HTTP/1.1", false},
        {"GET /admin HTTP/1.1", false},
        {"GET /admin?/metrics HTTP/1.1", false},
        {"GET /admin#/metrics HTTP/1.1", false},
        {"GET /admin;/metrics HTTP/1.1", false},
        {"GET /admin.php/metrics HTTP/1.1", false},
        {"GET /admin%3f/metrics HTTP/1.1", false},
        {"GET /metrics/../admin HTTP/1.1", false},
        {"GET /admin\r\nx:/metrics y", false},
        {"GET  HTTP/1.1", false},
        {"", false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (by_address_is_for_metrics(str_from(rows[i].line)) != rows[i].is)
            fail_msg("%s", rows[i].line);
    }
}
