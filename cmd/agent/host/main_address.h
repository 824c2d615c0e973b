/* Decides at which of its addresses a running host is called.
 *
 * The host keeps an address for as long as it has it, whatever the routes say. When that is lost,
 * the source of connections to the server takes its place: at once if it is new, as after a new
 * lease. One that the host had before, such as a floating address or that of a VPN, is taken only
 * after MAIN_ADDRESS_WAIT_MS, and only until there is a new one. A lost address that returns is
 * taken again.
 *
 * Flow:      agent_host.c reads the facts after a change of the network, and while `is_lost`.
 * Threads:   any; the function is pure.
 */
#pragma once

#include "mesh/base/addr.h"

#define MAIN_ADDRESS_WAIT_MS 20000

struct address_facts {
    int64_t now_ms;
    struct addr current, joined;
    bool has_current, has_joined;
    struct addr source; /* towards a server; family 0: there is none */
    bool is_source_new; /* the host lacked it at the last look */
};

struct main_address { /* starts zeroed, except for `was_held` */
    bool was_held;    /* the host has had the current address, which it may not at a boot */
    bool was_source;
    bool is_chosen; /* it is that of the join and never was the source, so nothing replaces it */
    bool is_substitute; /* the host had it beside the former one */
    bool is_lost;
    int64_t lost_ms;
    struct addr former;
};

/* Returns the address to use from now on. */
struct addr main_address_next(struct main_address *m, const struct address_facts *f);
