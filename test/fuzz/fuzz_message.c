/* Messages between server and agent. A decoded message is one that its sender has. */
#include <stdlib.h>

#include "mesh/catalog/message.h"
#include "mesh/catalog/sketch.h"
#include "mesh/format/json.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void read_sketches(const struct node *message)
{
    struct sketch_difference difference;
    struct sketch sketch;

    if (sketch_read(node_text(message, "sketch"), &sketch) && sketch_solve(&sketch, &difference) &&
        difference.count > 0 && !sketch_difference_take(&difference, difference.ids[0]))
        abort();
    if (sketch_difference_read(node_text(message, "drop"), &difference) && difference.count > 0 &&
        !sketch_difference_take(&difference, difference.ids[0]))
        abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    for (enum message_sender from = 0; from < MESSAGE_SENDERS; from++) {
        struct message m;
        struct arena a;
        struct err err;

        arena_init(&a);
        if (message_decode((struct str){(const char *)data, size}, from, &a, &m, &err) == 0) {
            if (m.type != MESSAGE_UNKNOWN && !message_members(m.type, from))
                abort();
            read_sketches(m.root);
        }
        arena_done(&a);
    }
    return 0;
}
