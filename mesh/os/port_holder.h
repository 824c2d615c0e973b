/* Find the program that listens at an address, from the kernel's socket table and /proc. */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/buf.h"

struct listening;

/* Append "nginx (process 312)", or nothing if no socket listens. For a hidden process, append
 * "nginx.service" or "a program of the user www-data". This reads the descriptors of all processes,
 * so it is slow. */
void port_holder(const struct addr *at, struct buf *out);
bool port_is_open(struct listening *l, const struct addr *at); /* does any program listen there? */
/* Does another program of this account listen at `at`, or at all addresses like `at`? If it has set
 * SO_REUSEPORT, a bind succeeds and takes its connections. */
bool port_is_shared(const struct addr *at);

/* SSH, DNS and LLMNR belong to the system, and are never proposed as services. */
static inline bool port_is_of_system(uint16_t port)
{
    return port == 22 || port == 53 || port == 5355;
}

struct port_listener {
    struct addr at;
    int process;                 /* 0: it is hidden */
    char program[64], unit[256]; /* unit of systemd; empty: none */
};
/* Store up to `room` listening sockets and return how many exist. */
size_t port_listeners(struct port_listener *out, size_t room);
