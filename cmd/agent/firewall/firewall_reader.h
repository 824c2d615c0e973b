/* Reads the firewall of the host once for all parts of the agent that judge it.
 *
 * Flow:      an event of nftables, a run of legacy iptables or a poll marks the rules as stale.
 *            They are then read on another thread, and replace those of struct firewall_facts.
 * Errors:    if the rules cannot be read, the former ones stay, and `failure` says why.
 * Ownership: the agent's loop owns it. Parts borrow the facts, and may keep a reference to `rules`.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/os/account.h"

struct firewall_reader;
struct loop;
struct ruleset;

struct firewall_facts {
    struct ruleset *rules; /* never NULL */
    uint64_t version;      /* grows whenever `rules` is replaced */
    int64_t generation;    /* of `rules`, and `large` likewise; see generation.h */
    uint64_t large;
    int64_t cost_ms;          /* of reading them */
    unsigned refusing;        /* the paths on which a rule may refuse */
    struct account_ids users; /* none, unless a rule tests the user */
    struct err failure;       /* of the last reading; ERR_NONE if it has succeeded */
};

enum firewall_news {
    FIREWALL_STALE = 1 << 0,
    FIREWALL_READ = 1 << 1,      /* a reading has ended */
    FIREWALL_CHANGED = 1 << 2,   /* with it: the rules or the ipsets are new */
    FIREWALL_NEW_USERS = 1 << 3, /* likewise */
    FIREWALL_FOREIGN = 1 << 4,   /* with either: a table of another program has changed */
};

struct firewall_reader_options {
    struct loop *loop;
    bool judges_calls; /* follow ipsets and users too, and repeat a reading that has failed */
    void (*on_news)(void *arg, unsigned news); /* from the loop; not for the first reading */
    void *arg;
};

/* Reads the rules before it returns. */
struct firewall_reader *firewall_reader_new(const struct firewall_reader_options *o);
void firewall_reader_free(struct firewall_reader *r); /* NULL is fine */
const struct firewall_facts *firewall_reader_facts(const struct firewall_reader *r);
/* Looks for what changes without an event. With `must_read`, a reading follows in any case. */
void firewall_reader_poll(struct firewall_reader *r, bool must_read);
/* Is a reading due or under way? NULL is fine, here and below. */
bool firewall_reader_is_busy(const struct firewall_reader *r);
/* Starts a reading that is due without the usual pause. */
void firewall_reader_hurry(struct firewall_reader *r);
