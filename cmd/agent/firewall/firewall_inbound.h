/* Whether the host's firewall admits the calls of other hosts to a port, and how to admit them.
 *
 * Flow:      collect some callers, then judge their first packets (ruleset/ruleset.h). The callers
 *            are members if any is known, else servers, else an address beside this host's.
 * Threads:   any; calls wait for netlink requests.
 * Limits:    FIREWALL_CALLERS_MAX, FIREWALL_MEMBERS_MAX.
 */
#pragma once

#include "cmd/agent/ruleset/ruleset.h"

#define FIREWALL_CALLERS_MAX 32u
#define FIREWALL_MEMBERS_MAX 16u /* that stand for all members */

struct agent_member;
struct agent_state;
struct bridges;

struct firewall_callers {
    struct addr host; /* the address that they call; family 0: this host has none */
    struct rule_packet packets[FIREWALL_CALLERS_MAX];
    size_t count;
    bool are_members; /* false: they only stand in for members */
    bool is_alone;    /* no member is known, and the only server is on this host */
};

/* Picks addresses from all over the agent's list of members. Returns how many. */
size_t firewall_sample_members(const struct agent_state *a, struct addr out[FIREWALL_MEMBERS_MAX]);
/* Collects the callers of `host`, which may have family 0 or belong to a NAT. Addresses of this
 * host and of another family are left out, and so are servers that are known only by name. */
void firewall_callers_init(struct firewall_callers *c, const struct addr *host,
                           const struct addr *members, size_t member_count,
                           const struct agent_member *membership);
/* Collects the callers that arrive by these bridges: those of `all`, or else an address beside that
 * of the bridge. */
void firewall_callers_on_bridges(const struct firewall_callers *all, const struct bridges *bridges,
                                 struct firewall_callers *out);

/* The way of a call through the chains. */
struct firewall_call {
    uint16_t port;
    uint16_t translated_port; /* at which the input chains see it after NAT; 0: at `port` */
    struct addr container;    /* the forward chains judge it, too, on its way there; or family 0 */
    bool is_copied;           /* the input chains see it on lo */
};

struct firewall_answer {
    /* REFUSES if any caller is refused, else UNDECIDED if any is undecided or there is none. */
    enum ruleset_verdict verdict;
    /* The rules refuse any address, or the policy of a forward chain refuses all callers. Any other
     * refusal may be intended, because the hosts that call a port are not known. */
    bool is_closed;
    bool refuses_members; /* the callers are members, and all are refused */
    bool admits_some;
    char caller[ADDR_TEXT_MAX];     /* the first with that verdict */
    char cause[ERR_TEXT_MAX];       /* the rule that refuses it, or why it is undecided */
    enum ruleset_path path;         /* of a refusal */
    struct ruleset_refusal refusal; /* it points into the ruleset */
};

enum ruleset_verdict firewall_judge_caller(const struct ruleset *r,
                                           const struct rule_packet *caller,
                                           const struct firewall_call *call);
struct firewall_answer firewall_judge_inbound(const struct ruleset *r,
                                              const struct firewall_callers *c,
                                              const struct firewall_call *call);
/* Appends what admits these TCP ports after a refusal, in the terms of the program that has written
 * the rules, and whom that admits. Only a closed port gets a command, which comes first and ends at
 * a comma. */
void firewall_advise(const struct firewall_answer *a, uint16_t first, uint16_t last,
                     struct buf *out);
