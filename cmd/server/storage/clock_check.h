/* Compares the clocks of the servers. Certificates, tokens and deadlines of changes depend on them.
 *
 * Flow:      the writer asks all servers for their time now and then, and raises a problem that
 *            names those whose clocks are far from the median. If its own is, it resigns.
 * Ownership: it is freed before the peers.
 * Threads:   the server's loop.
 */
#pragma once

struct clock_check;
struct server_state;

struct clock_check *clock_check_new(struct server_state *s);
void clock_check_free(struct clock_check *c); /* NULL is fine */
