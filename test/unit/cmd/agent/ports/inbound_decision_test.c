#include "cmd/agent/ports/inbound_decision.h"

#include "mesh/snapshot/snapshot.h"
#include "test/test.h"

enum rules { NO_LISTENER, PERMISSIVE, STRICT };
enum { AGENT_PORT = 15001, EXCLUDED_PORT = 9105, GATEWAY_PORT = 443, LOOPBACK_PORT = 9080 };

/* A host with one service at port 8080, a gateway, and a listener at loopback. */
struct row {
    enum rules rules;
    enum coverage_status coverage;
    uint16_t app_port;
    bool listens; /* the agent itself, so nothing is captured */
    bool is_at_sshd, is_remote;
    const char *ports;
    bool is_exposed;
};

static void check_row(const struct row *r, size_t index)
{
    static const char *const accesses[] = {"open", "guarded", "closed", "held"};
    static const uint16_t own_ports[] = {AGENT_PORT};
    static const struct port_range excluded = {9100, 9110};
    const struct addr at = {.family = 4, .port = 8080};
    struct local_service s = {.key = STR("default/web"),
                              .ns = STR("default"),
                              .name = STR("web"),
                              .port = 8080,
                              .listen = r->listens ? at : (struct addr){0},
                              .app = {.family = 4, .port = r->app_port}};
    struct listener gateway = {
        .kind = LISTENER_GATEWAY, .is_bound = true, .at = {.family = 4, .port = GATEWAY_PORT}};
    struct listener loopback = {.kind = LISTENER_OUTBOUND,
                                .is_bound = true,
                                .at = {.family = 4, .port = LOOPBACK_PORT, .ip = {127, 0, 0, 1}}};
    struct listener inbound = {.kind = LISTENER_INBOUND,
                               .is_bound = r->listens,
                               .at = at,
                               .service = s.key,
                               .mtls = r->rules == STRICT ? MTLS_STRICT : MTLS_PERMISSIVE};
    struct listener *const listeners[] = {&gateway, &loopback, &inbound};
    const struct self self = {.services = &s,
                              .service_count = 1,
                              .own_ports = own_ports,
                              .own_port_count = COUNT(own_ports),
                              .excluded = &excluded,
                              .excluded_count = 1};
    static const struct catalog no_documents;
    const struct local_set local = {.services = &s, .service_count = 1};
    struct multimap by_service = {0};
    const struct inbound_facts f = {
        &self, &local, &no_documents, listeners, r->rules == NO_LISTENER ? 2 : 3, &by_service};
    const struct inbound_service service = {&s, r->coverage, r->is_at_sshd, !r->is_remote};
    struct capture_inbound ports[COUNT(listeners) + 2];
    struct buf got;
    size_t count;

    if (r->rules != NO_LISTENER)
        multimap_add(&by_service, s.key, &inbound);
    count = inbound_decide_ports(&f, &service, 1, ports);
    buf_init(&got, 256);
    for (size_t i = 0; i < count; i++)
        buf_printf(&got, "%s%u %s", i > 0 ? ", " : "", ports[i].port, accesses[ports[i].access]);
    if (!str_eq(buf_str(&got), str_from(r->ports)) ||
        inbound_decide_exposed(&f, &service, ports, count) != r->is_exposed)
        fail_msg("row %zu: %.*s", index, STR_ARG(buf_str(&got)));
    buf_done(&got);
    multimap_done(&by_service);
}

TEST(a_port_is_open_only_if_its_rules_are_known_and_refuse_nobody)
{
    static const struct row rows[] = {
        {PERMISSIVE, COVERAGE_KNOWN, 8080, .ports = "8080 open"},
        {STRICT, COVERAGE_KNOWN, 8080, .ports = "8080 guarded"},
        {NO_LISTENER, COVERAGE_AWAITED, 8080, .ports = "8080 held"},
        {NO_LISTENER, COVERAGE_UNKNOWN, 8080, .ports = "8080 closed"},
        {PERMISSIVE, COVERAGE_AWAITED, 8080, .ports = "8080 held"},
        {PERMISSIVE, COVERAGE_UNKNOWN, 8080, .ports = "8080 closed"},
        {NO_LISTENER, COVERAGE_UNKNOWN, 8080, .is_at_sshd = true, .ports = ""},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        check_row(&rows[i], i);
}

TEST(the_port_of_an_application_is_closed_or_else_reported)
{
    static const struct row rows[] = {
        {PERMISSIVE, COVERAGE_KNOWN, 3000, true, .ports = ""},
        {STRICT, COVERAGE_KNOWN, 3000, true, .ports = "3000 closed"},
        {STRICT, COVERAGE_KNOWN, 3000, .ports = "8080 guarded, 3000 closed"},
        {NO_LISTENER, COVERAGE_AWAITED, 3000, true, .ports = "3000 held"},
        {NO_LISTENER, COVERAGE_UNKNOWN, 3000, .ports = "8080 closed, 3000 closed"},
        {STRICT, COVERAGE_KNOWN, LOOPBACK_PORT, true, .ports = "9080 closed"},
        {STRICT, COVERAGE_KNOWN, 9111, true, .ports = "9111 closed"},
        {STRICT, COVERAGE_KNOWN, 3000, true, .is_remote = true, .ports = ""},
        /* The guard would close these for others, too. */
        {STRICT, COVERAGE_KNOWN, CAPTURE_SSH_PORT, true, .ports = "", .is_exposed = true},
        {STRICT, COVERAGE_KNOWN, AGENT_PORT, true, .ports = "", .is_exposed = true},
        {STRICT, COVERAGE_KNOWN, EXCLUDED_PORT, true, .ports = "", .is_exposed = true},
        {STRICT, COVERAGE_KNOWN, GATEWAY_PORT, true, .ports = "", .is_exposed = true},
        {NO_LISTENER, COVERAGE_UNKNOWN, 8080, true, .ports = "", .is_exposed = true},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        check_row(&rows[i], i);
}

#define REFUSING .has_owner = true, .refuses = true
#define DECLARED .was_declared = true, .is_declared = true
#define MOVED    .was_declared = true, .has_moved = true
#define SERVED   .is_listed = true, .is_served = true

TEST(a_port_keeps_its_guard_after_its_document_has_gone)
{
    static const struct {
        struct retained_facts facts;
        enum retained_step step;
    } rows[] = {
        {{REFUSING}, RETAINED_GUARD},
        {{REFUSING, .is_listed = true}, RETAINED_REMEMBER},
        {{REFUSING, SERVED}, RETAINED_CLOSE},
        {{REFUSING, SERVED, .is_served_for_owner = true}, RETAINED_REMEMBER},
        {{REFUSING, SERVED, .is_served_for_owner = true, .is_listed_open = true}, RETAINED_FORGET},
        {{.has_owner = true}, RETAINED_REMEMBER},
        {{.has_owner = true, SERVED}, RETAINED_FORGET},
        {{.refuses = true}, RETAINED_FORGET}, /* root has removed the service */
        {{.refuses = true, .was_declared = true}, RETAINED_FORGET},
        {{REFUSING, .must_stay_open = true}, RETAINED_FORGET},
        {{REFUSING, DECLARED, .was_guarded = true}, RETAINED_GUARD},
        {{REFUSING, DECLARED, .was_guarded = true, SERVED}, RETAINED_REMEMBER},
        {{REFUSING, DECLARED}, RETAINED_REMEMBER},
        {{REFUSING, MOVED, .has_program = true}, RETAINED_GUARD},
        {{REFUSING, MOVED}, RETAINED_FORGET},
        {{MOVED, .has_program = true, .has_owner = true}, RETAINED_REMEMBER},
        {{MOVED, .has_program = true, .has_heir = true}, RETAINED_REMEMBER},
        {{MOVED, .has_program = true, .refuses = true}, RETAINED_GUARD}, /* renamed or removed */
        {{MOVED, .has_program = true, .refuses = true, SERVED}, RETAINED_CLOSE},
        {{MOVED, .has_program = true}, RETAINED_FORGET},
        /* A document gives the port to the heir. */
        {{.has_moved = true, .has_program = true, .refuses = true, SERVED}, RETAINED_FORGET},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (inbound_decide_retained(&rows[i].facts) != rows[i].step)
            fail_msg("row %zu", i);
    }
}
