#include "cmd/server/api/problems/listening.h"

#include "mesh/format/json.h"
#include "test/test.h"

#define TAKEN(port) "{\"takenPorts\": [{\"port\": " #port ", \"problem\": \"nginx\"}]}"
#define TAKEN_AT(address, port)                                                                    \
    "{\"takenPorts\": [{\"port\": " #port ", \"address\": \"" address                              \
    "\", \"problem\": \"nginx\"}]}"
#define HAS(revision, in_sync) "{\"revision\": " #revision ", \"inSync\": " #in_sync "}"

TEST(a_host_listens_unless_its_report_says_otherwise)
{
    /* The port is 443, and was asked for in revision 7. */
    static const struct {
        const char *state, *bind;
        enum listening_state wanted;
    } rows[] = {
        {NULL, "", LISTENING_OPEN}, /* between two sessions, or at a silent server */
        {"{}", "", LISTENING_OPEN},
        {TAKEN(443), "", LISTENING_NO_PORT},
        {TAKEN(443), "10.0.0.1", LISTENING_NO_PORT},
        {TAKEN(80), "", LISTENING_OPEN},
        {TAKEN_AT("10.0.0.1", 443), "10.0.0.1", LISTENING_NO_PORT},
        {TAKEN_AT("10.0.0.1", 443), "10.0.0.2", LISTENING_OPEN},
        {TAKEN_AT("10.0.0.1", 443), "", LISTENING_OPEN},
        {"{\"absentBinds\": \"10.0.0.1 fd00::1 \"}", "fd00:0::1", LISTENING_NO_PORT},
        {"{\"absentBinds\": \"10.0.0.10 \"}", "10.0.0.1", LISTENING_OPEN},
        {HAS(6, false), "", LISTENING_BEHIND},
        {HAS(6, true), "", LISTENING_OPEN},  /* the change does not concern it */
        {HAS(7, false), "", LISTENING_OPEN}, /* it lacks only a later one */
        {HAS(0, false), "", LISTENING_BEHIND},
        {"{\"revision\": 0, \"refused\": \"held\"}", "", LISTENING_OPEN},
        {"{\"problems\": [\"x\", \"Gateway a/b: why\"]}", "", LISTENING_LEFT_OUT},
        {"{\"notes\": [\"Gateway a/b: why\"]}", "", LISTENING_LEFT_OUT},
        {"{\"problems\": [\"Gateway a/bc: why\"]}", "", LISTENING_OPEN},
    };
    struct object gateway = {.meta = {.ns = STR("a"), .name = STR("b")}}, *derived = &gateway;

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct listening_port port = {.number = 443,
                                            .bind = str_from(rows[i].bind),
                                            .revision = 7,
                                            .derived = {.items = &derived, .count = 1}};
        struct node *report = NULL;
        struct listening l;
        struct arena arena;
        struct err err;

        arena_init(&arena);
        CHECK(!rows[i].state || json_read(str_from(rows[i].state), &arena, &report, &err) == 0);
        l = listening_judge_state(report, &port, &arena);
        if (l.state != rows[i].wanted || (l.why.n == 0) != (l.state == LISTENING_OPEN))
            fail_msg("row %zu: %d %.*s", i, l.state, STR_ARG(l.why));
        arena_done(&arena);
    }
}
