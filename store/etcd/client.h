/* Calls to an etcd cluster, made by a thread of their own: the owner may block while it waits for
 * one, and its lease is renewed while it is busy.
 *
 * Flow:      the thread sends to one member, whose cluster it checks first. When that fails or is
 *            slow it goes to the next, sends the same bytes of every open call again, and ends the
 *            watches. A slow member keeps its calls, and the first answer counts. This goes on
 *            until a call is answered or its owner ends it. The owner looks at its calls whenever
 *            the descriptor is readable. The addresses of one name take turns like members.
 * Ownership: a call and its answer live until etcd_call_end.
 * Threads:   all functions are for one owner.
 * Units:     times are of etcd_now_ms, which also moves within a turn of a loop.
 */
#pragma once

#include "mesh/base/buf.h"
#include "store/etcd/etcd_settings.h"
#include "store/etcd/transport.h"

#define ETCD_TRY_MS   700   /* for a member to answer; doubles after each round of all members */
#define ETCD_PULSE_MS 10000 /* without etcd_client_pulse for so long, the lease is left to end */

#define ETCD_OTHER_CLUSTER "it belongs to another cluster"

enum etcd_method {
    ETCD_RANGE,
    ETCD_LIST, /* a Range that may take long */
    ETCD_TXN,
    ETCD_WATCH,
    ETCD_LEASE_GRANT,
    ETCD_LEASE_KEEP,
    ETCD_LEASE_REVOKE,
};

struct etcd_call;
struct etcd_client;

struct etcd_answer {
    int status;
    struct str text;  /* the reply; with another status than ETCD_OK, the reason */
    bool was_retried; /* an earlier try got no answer, and may have taken effect, or may yet */
};

int64_t etcd_now_ms(void);
/* Has etcd dropped a request only because a user or role changed while it was under way? */
bool etcd_wants_repeat(int status, struct str text);

struct etcd_client *etcd_client_start(const struct etcd_transport *t, const struct etcd_settings *s,
                                      struct err *err);
void etcd_client_stop(struct etcd_client *c); /* NULL is fine; the owner has ended its calls */

int etcd_client_fd(const struct etcd_client *c); /* stays the client's */
/* Sleep until a call has news or the time has come, and reset the descriptor. Returns false if the
 * time has come. */
bool etcd_client_wait(struct etcd_client *c, int64_t until_ms);

/* Replace the endpoints. A member that is not among them is left. */
void etcd_client_set_members(struct etcd_client *c, const char *endpoints);
/* The cluster whose members are used: that of the settings, or another to which most endpoints
 * belong. If the settings name none, it is that of the first member that answers, and 0 before. */
uint64_t etcd_client_cluster(struct etcd_client *c);
/* Let the majority choose if the first member has. Returns whether that was so. */
bool etcd_client_doubt(struct etcd_client *c);

/* Renew this lease twice a second; 0 for none. */
void etcd_client_keep(struct etcd_client *c, int64_t lease);
void etcd_client_pulse(struct etcd_client *c);

/* Say why no member answers, each with its reason, and what to do. The code is ERR_DENIED if TLS
 * failed with all of them. */
void etcd_client_explain(struct etcd_client *c, struct err *out);
uint64_t etcd_client_failures(struct etcd_client *c); /* how often it has left a member */

struct etcd_call *etcd_call_start(struct etcd_client *c, enum etcd_method method,
                                  struct str request);
const struct etcd_answer *etcd_call_answer(struct etcd_call *call); /* NULL while it is open */
/* Take the next reply of a watch, for str_free. The answer comes after the last one. */
bool etcd_call_next(struct etcd_call *call, struct str *reply);
/* End the call if nothing of it was ever sent; returns whether it did. */
bool etcd_call_withdraw(struct etcd_call **call);
void etcd_call_end(struct etcd_call **call); /* *call may be NULL, and is afterwards */
