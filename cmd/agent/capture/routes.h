/* The routes of capture, by rtnetlink. The virtual ranges lead to lo. A rule and a table with one
 * local route deliver packets with the mark `here` to this host, whatever their destination. The
 * next agent recognizes routes by their tag (protocol 119), and rules by their table.
 *
 * Order:     our rules stand directly before the first foreign one, and move when that changes. The
 *            kernel puts a rule without a priority before the first that is there, so a fixed low
 *            priority would neither stay first nor leave the order of foreign rules as it is.
 * Ownership: struct routes owns one netlink socket.
 * Threads:   the control thread; calls block for a netlink request.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

#define ROUTE_TAG          119
#define ROUTE_MARKED_TABLE 30566u /* of packets with the mark `here` */
#define ROUTE_LO_INDEX     1u /* in every network namespace; asking for it would take a descriptor */

struct routes;

struct routes *routes_open(struct err *err) MUST_USE;
void routes_close(struct routes *r);

/* Are there routes with our tag? */
bool routes_exist(struct routes *r);
/* *has_ipv6: the IPv6 range could be routed; if not, that is no error. */
int routes_add(struct routes *r, const struct capture_plan *p, bool *has_ipv6,
               struct err *err) MUST_USE;
/* Adds the routes of these ranges; one with base.family 0 is skipped. Returns true if a route was
 * missing. */
bool routes_put_back_ranges(struct routes *r, const struct cidr *range4, const struct cidr *range6);
/* Remove those with our tag that are not of the ranges or of the last plan's bypasses; both with
 * base.family 0: all. */
int routes_trim(struct routes *r, const struct cidr *range4, const struct cidr *range6,
                struct err *err);

/* Packets with the mark `here` come to this host, and so do answers to callers from loopback
 * addresses. Without IPv6 on the host that is done for IPv4 alone. */
int routes_add_marked(struct routes *r, const struct capture_plan *p, struct err *err) MUST_USE;
/* Restores what another program has removed of these or has overtaken. */
int routes_put_back_marked(struct routes *r, struct err *err);
void routes_remove_marked(struct routes *r); /* none there is fine */
/* Removes the rules for the marks of a predecessor, once the firewall rules set ours. */
void routes_trim_marked(struct routes *r);
/* Returns a mask other than `own` by which an agent routes, or 0. */
uint32_t routes_find_other_mask(uint32_t own);

/* Appends the routes and rules of a plan as commands of ip(8), each in a comment. */
void routes_describe(const struct capture_plan *p, struct buf *out);

/* See capture_find_conflict. */
bool routes_find_conflict(struct routes *r, enum capture_conflict kind, struct buf *out);
