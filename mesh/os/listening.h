/* The listening TCP sockets of one moment, by port. Whoever asks about many ports shares one,
 * because the kernel can only list them all.
 *
 * Ownership: it starts zeroed, and reads the kernel's table at the first question.
 * Errors:    `err` has a code if the table could not be read whole.
 * Threads:   one for each struct.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"
#include "mesh/base/multimap.h"

struct listening {
    struct err err;
    /* private */
    bool is_read;
    struct multimap by_port;
    struct arena arena;
};

/* Each item is a struct sockdiag_socket. They have the order of sockdiag_list(). */
struct multimap_list listening_at(struct listening *l, uint16_t port);
void listening_done(struct listening *l);
