/* The backstop: a second guard, which a reload of the host's firewall does not remove.
 *
 * `nft flush ruleset` and iptables-restore remove the guard with all other rules. The kernel spares
 * only an nftables table that belongs to a socket. The backstop is such a table, with either
 * backend. It comes after the guard, and drops new connections that the guard would have refused.
 *
 * Flow:      the table goes with the last copy of its socket, so a small process, the holder, keeps
 *            one and outlives the agent. The next agent makes a table of its own, and then
 *            dismisses the former holder by creating an empty table with an agreed name. That takes
 *            CAP_NET_ADMIN, so no local user can do it. The holder also ends when the state folder
 *            is deleted, as when weft is purged.
 * Old kernels: before 5.12 a table has no owner, so `nft flush ruleset` removes it. There the
 *            holder has its rules, and restores it as soon as the kernel reports that.
 * Errors:    struct err.
 * Threads:   the control thread; calls block for netlink transactions.
 */
#pragma once

#include <sys/types.h>

#include "cmd/agent/capture/capture.h"

#define BACKSTOP_HOLDER_NAME "weft-guard" /* argv[0], before the state folder and the table */

struct backstop;

struct backstop *backstop_new(const char *state_dir); /* borrows the text */
/* Leaves the table and its holder. NULL is fine. */
void backstop_free(struct backstop *b);
/* Makes it guard the ports of this plan. Without such ports there is no table and no holder. */
int backstop_apply(struct backstop *b, const struct capture_plan *p, struct err *err) MUST_USE;
/* False: the table or its holder is gone, and the plan has to be applied again. */
bool backstop_is_whole(struct backstop *b);
pid_t backstop_holder(const struct backstop *b); /* 0: none */
/* Is there a table, and has it no owner? */
bool backstop_can_be_flushed(const struct backstop *b);

/* Removes what agents have left, and waits until it is gone. *removed becomes true if there was
 * something. */
int backstop_release(bool *removed, struct err *err) MUST_USE;

/* For the deputy: starts the holder of that backstop as a child of the agent. `owner` is the socket
 * that owns the table. Returns its process ID, or -1 with errno. */
pid_t backstop_start_sibling(const char *state_dir, unsigned index, int owner);

/* The holder. Its standard input has the events of nftables, and its standard output owns the
 * table, or is a file with its rules. Returns the exit code. */
int backstop_hold(int argc, char **argv);
