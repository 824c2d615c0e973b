#include "cmd/server/api/routes/taken_ports.h"

#include "mesh/format/json.h"
#include "test/test.h"

#define CODES "\"problemCodes\": [\"wrong-address\", \"port-taken\"]"
#define NEW(text, port)                                                                            \
    "{\"problems\": [\"x\", \"" text "\"], " CODES ", \"takenPorts\": [{\"port\": " #port          \
    ", \"problem\": \"" text "\"}]}"

TEST(a_taken_port_is_found_by_its_number)
{
    static const struct {
        const char *state;
        uint16_t port;
        const char *problem;
    } rows[] = {
        {NEW("nginx has it", 443), 443, "nginx has it"},
        {NEW("nginx has it", 443), 80, ""},
        {NEW("[::]:80 is its neighbour", 443), 80, ""},
        {"{}", 443, ""},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct arena arena;
        struct node *root;
        struct err err;

        arena_init(&arena);
        CHECK_INT(json_read(str_from(rows[i].state), &arena, &root, &err), 0);
        CHECK_STR(taken_ports_in_state(root, rows[i].port), rows[i].problem);
        arena_done(&arena);
    }
}
