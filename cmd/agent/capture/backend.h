/* The operations of a capture backend. Only capture.c calls them, after it has checked the plan and
 * added the routes. Errors and threads are as in capture.h.
 */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "mesh/base/buf.h"
#include "mesh/base/cloud.h"

#define CAPTURE_DNS_PORT 53u
#define CAPTURE_DOT_PORT 853u /* DNS over TLS */

/* Connection tracking keeps queries by UDP that are to be redirected in a zone of their own. NAT
 * sees the first packet of a tracked flow alone: in the common zone a query would follow any flow
 * between the same addresses and ports, be it the agent's own query of a moment ago or one from
 * before the redirect, past the agent. Answers are looked up in the common zone, as firewalls
 * expect. */
#define CAPTURE_DNS_ZONE 30566u

/* The name server sends itself a heartbeat (dns.h): a marked datagram of one byte to port 53 of
 * 127.0.0.1 and of ::1, which the rules count and drop. Without one for so many seconds,
 * queries get the agent's own mark and so go to the nameserver. */
#define CAPTURE_ALIVE_S 4

struct capture_ops {
    const char *name;
    /* Checks that this host supports the backend, and changes nothing. *why gets a sentence for the
     * log. `owner` is what `lend` gave in the process before this one, or -1; it stays the
     * caller's. */
    void *(*open)(int owner, struct buf *why, struct err *err);
    /* Hands the rules to the next process; this one changes nothing until `apply`. Returns a copy
     * of the descriptor that owns them, or -1. */
    int (*lend)(void *b);
    /* *state becomes IN_FORCE or UNDER_WAY; -1: the former plan stays. */
    int (*apply)(void *b, const struct capture_plan *p, enum capture_state *state, struct err *err);
    int (*fd)(const void *b); /* NULL, like settle: apply never leaves a plan under way */
    enum capture_state (*settle)(void *b, int wait_ms, struct err *err);
    pid_t (*keeper)(const void *b); /* NULL: the backend has no such process */
    bool (*is_whole)(void *b);
    bool (*is_limited)(const void *b);                    /* as capture_is_limited; NULL: never */
    bool (*sets_tos)(const void *b);                      /* as capture_sets_tos; NULL: never */
    const char *(*missing_for_containers)(const void *b); /* as capture_missing_for_containers */
    const char *(*missing_for_log)(const void *b);        /* as capture_missing_for_log */
    bool (*has_bridge_tables)(const void *b);
    void (*close)(void *b, bool had_applied, bool remove_guard);
    /* Does a living agent redirect by this backend? */
    bool (*is_held)(void);
    /* *removed becomes true if there was something; else it stays. */
    int (*release)(bool with_guard, bool *removed, struct err *err);
};

extern const struct capture_ops capture_nft, capture_iptables;

/* Sets of enum capture_access. */
#define CAPTURE_REDIRECTED (BIT(CAPTURE_OPEN) | BIT(CAPTURE_GUARDED))
#define CAPTURE_PROTECTED  (BIT(CAPTURE_GUARDED) | BIT(CAPTURE_CLOSED) | BIT(CAPTURE_HELD))

/* Limit (Capture): Refused connections that the guard counts in a second, and likewise direct
 * connections that it records for predictions. If exceeded: Further ones are not counted. */
#define CAPTURE_LOG_RATE 1000u
/* Packets of open connections that are logged in a second, so that old connections are seen too. */
#define CAPTURE_SAMPLE_RATE 10u

/* Let status show that rules which another program had changed are back. */
void capture_note_repair(const char *backend);

/* Does this bridge of the plan have br_netfilter? */
bool capture_is_filtered(const struct capture_plan *p, const char *bridge);

/* Does the agent listen at the nameserver's own address? */
bool capture_stands_in(const struct capture_dns *d);

/* The service addresses of one family, sorted and without repetition; the caller frees them. */
struct addr *capture_services(const struct capture_plan *p, uint8_t family, size_t *count);
