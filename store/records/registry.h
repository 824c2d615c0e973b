/* Who is in the mesh: hosts, the services they offer, the workloads that offer them, and the
 * virtual addresses of names. Kept in memory from one watch; written through to the store.
 *
 * Flow:      enrol.c binds hosts (ledger_spend_token), session.c registers, publish.c reads.
 * Ownership: struct registry owns the rows; a row is valid until the next change of that row, so do
 *            not keep pointers across turns. Arguments are copied.
 * Errors:    ERR_DENIED: outside the host's grants, or a host not active; ERR_CONFLICT: the name or
 *            port is held by somebody else; ERR_MISSING: no such host or service; ERR_INVALID;
 *            ERR_LIMIT. The text says what to do. Nothing is changed then.
 * Threads:   one owner, the control thread. Write from a turn of the loop, not from a store
 *            watcher: rows in memory follow the store only when the watchers have run.
 * Limits:    LIMIT_SERVICES_PER_HOST; 65534 virtual addresses.
 * Units:     *_ms wall clock milliseconds.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/namespace_list.h"

#define REGISTRY_PREFIX "/reg/" /* watch this prefix of the store to hear of changes */
#define REGISTRY_HOSTS     "/reg/host/"      /* and the id */
#define REGISTRY_WORKLOADS "/reg/workloads/" /* and the id of the host */
#define REGISTRY_VIPS      "/reg/vip/"       /* and NAMESPACE/FQDN */
#define REGISTRY_ID_MAX 27      /* a ULID with its NUL */

struct node;
struct map;
struct store;
struct store_txn;
struct registry;
struct ledger_audit;

struct registry_label {
    struct str name, value;
};

/* What a host may register. "*" in any field is any; an empty account is the service's name. */
struct registry_grant {
    struct str ns, service, account;
};

/* Limit (Hosts): Grants of one host. If exceeded: 413. */
#define REGISTRY_GRANTS_MAX 900u /* with the common services, they fit into an allow list */

enum registry_state { REGISTRY_PENDING, REGISTRY_ACTIVE, REGISTRY_EJECTED };

struct registry_host {
    struct str id;   /* ULID, for ever */
    struct str name; /* unique */
    struct str pin;  /* SHA-256 of the bound public key (SPKI), 64 hex digits */
    struct str address;
    enum registry_state state;
    bool unrestricted; /* may claim names and accounts that nobody has, besides its grants */
    bool is_of_team;   /* it has or had the grant of a whole namespace */
    bool had_revocation; /* a grant of it has been revoked */
    struct registry_grant *grants;
    size_t grant_count;
    struct registry_label *labels;
    size_t label_count;
    int64_t joins; /* counter that notices cloned disks */
    int64_t created_ms, last_join_ms;
    struct str token; /* id of the token that let it in */
    /* If an IdentityProvider did: its rule and the token's claims in words, and "PROVIDER/HASH". */
    struct str admitted_by, machine;
    int64_t remove_after_ms; /* without a session; 0: as the server's settings say */
};

struct registry_port {
    struct str name;       /* may be empty */
    struct str protocol;   /* "http", "tcp", ... as in services.d */
    uint16_t port;         /* where the workload listens */
    uint16_t service_port; /* where the service answers; 0 when registering: the same */
};

struct registry_workload {
    struct str host; /* id; filled in by the registry */
    struct str ns, service;
    struct str instance; /* where a host has several of one service; else empty */
    struct str account; /* empty when registering: the service's name */
    struct str *addresses;
    size_t address_count;
    struct registry_port *ports;
    size_t port_count;
    struct registry_label *labels;
    size_t label_count;
    struct str version;
    struct str locality, network; /* may be empty */
    uint32_t weight;              /* 0: not set */
    struct str withdrawn;         /* why callers do not use it now; empty: they may */
    uint64_t role_term;           /* mesh/catalog/role_holder.h; 0: none */
    struct str consul;            /* opaque: how it was registered by Consul's API; or empty */
    bool is_member;               /* its agent answers mutual TLS from callers that dial one of the addresses */
    bool is_on_loopback;          /* its program listens only there, so only capture opens its port to other hosts */
    bool keeps_private;           /* as in struct local_service */
    bool is_deploying;            /* likewise */
    bool is_refusing;             /* likewise */
    bool has_own_tls; /* its program verifies peers itself, and does not learn of revocations */
};

struct registry_service {
    struct str ns, name;         /* short name */
    struct str fqdn;             /* NAME.NS.svc.DOMAIN */
    struct str account;          /* what all its workloads are */
    struct str owner;            /* host that claimed the free name; empty: it was granted */
    bool yields_name;            /* a team registered it while another namespace had the name */
    struct registry_port *ports; /* of all workloads; service_port is what counts */
    size_t port_count;
    struct addr vip4, vip6;
    int64_t created_ms;
    int64_t unused_ms; /* the mark of registry_sweep(), or 0 */
};

struct registry *registry_open(struct store *store, struct str domain, struct err *err);
void registry_close(struct registry *r); /* NULL is fine */

/* Set the services that count as granted to every host: "[NAMESPACE/]NAME,...". It is borrowed. */
void registry_set_common(struct registry *r, struct str list);

/* A service name or account that a host wants without a grant. */
struct registry_claim {
    struct str host; /* id */
    struct str ns, name;
    bool was_taken; /* a host has offered a service of that name */
};

/* Say in words why a name is reserved. `reason` is empty if the host may take it. */
typedef int registry_reservation_fn(void *arg, const struct registry_claim *c, struct arena *a,
                                    struct str *reason, struct err *err);
/* Ask `find` before a host takes a free name. NULL: nothing is reserved. */
void registry_set_reservations(struct registry *r, registry_reservation_fn *find, void *arg);

/* Hears what may have changed, while memory follows the store: it notes the names, and looks them up later. */
struct registry_listener {
    void (*host)(void *arg, struct str id);     /* its row, or its workloads */
    void (*service)(void *arg, struct str key); /* "NAMESPACE/NAME": its row, its ports, or the row of its owner */
    void *arg;
};
void registry_listen(struct registry *r, const struct registry_listener *l); /* there is one; NULL: none */
void registry_tell_all(const struct registry *r); /* as if all had changed */

/* -------------------------------------------------------------------- hosts */

const struct registry_host *registry_host(const struct registry *r, struct str id);
const struct registry_host *registry_host_named(const struct registry *r, struct str name);
const struct registry_host *registry_host_by_pin(const struct registry *r, struct str pin);
/* for (size_t i = 0; (h = registry_host_each(r, &i));) { ... }  In no order that means anything. */
const struct registry_host *registry_host_each(const struct registry *r, size_t *i);
size_t registry_host_count(const struct registry *r);

/* `audit` NULL writes no audit row. */
int registry_host_approve(struct registry *r, struct str id, bool unrestricted,
                          const struct registry_grant *grants, size_t count,
                          const struct ledger_audit *audit, struct err *err); /* -> active */
/* Grants add up, and go one by one. The service "*" in the namespace "*" stands for every name that
 * nobody has. Revoking what the host does not have is ERR_MISSING. */
int registry_host_grant(struct registry *r, struct str id, const struct registry_grant *grants,
                        size_t count, const struct ledger_audit *audit, struct err *err);
int registry_host_revoke(struct registry *r, struct str id, const struct registry_grant *grants,
                         size_t count, const struct ledger_audit *audit, struct err *err);
int registry_host_rename(struct registry *r, struct str id, struct str name,
                         const struct ledger_audit *audit, struct err *err);
int registry_host_set(struct registry *r, struct str id, struct str address,
                      const struct registry_label *labels, size_t count,
                      const struct ledger_audit *audit, struct err *err);
/* Forget the host and its workloads; its name is free again. Its certificates are revoked
 * (ledger.h), as are those of the identities that a host loses by registry_host_revoke. */
int registry_host_delete(struct registry *r, struct str id, const struct ledger_audit *audit,
                         struct err *err);

/* ------------------------------------------------------- services, workloads */

/* Replace the set of workloads of a host; an empty set withdraws all. All or nothing. Same set
 * again: nothing is written (*changed false). */
int registry_register(struct registry *r, struct str host,
                      const struct registry_workload *workloads, size_t count, int64_t now_ms,
                      const struct ledger_audit *audit, bool *changed, struct err *err);
/* What registry_register would write for a set that it takes. */
enum registry_need {
    REGISTRY_NEEDS_NOTHING,
    REGISTRY_NEEDS_ROW,  /* the host's workloads only, in a way that no other such write affects */
    REGISTRY_NEEDS_MORE,
};
int registry_prepare(struct registry *r, struct str host, const struct registry_workload *workloads,
                     size_t count, enum registry_need *need, struct err *err);
/* Would registry_register take this set? If not, *which is the first workload that it refuses. Writes
 * nothing. */
int registry_judge(struct registry *r, struct str host, const struct registry_workload *workloads,
                   size_t count, size_t *which, struct err *err);
/* Has the host a grant for it, of its own or as one of the common services? */
bool registry_has_grant(const struct registry *r, const struct registry_host *h, struct str ns,
                        struct str service, struct str account);
/* Would registry_register let this host offer it? For SVIDs. ERR_DENIED with the sentence if not.
 */
int registry_may(const struct registry *r, struct str host, struct str ns, struct str service,
                 struct str account, struct err *err);

/* Return the namespace of the host's callers that belong to no service. That is "default", unless
 * the host was granted a whole namespace and may offer nothing in "default". With several such
 * grants, or after the last has been revoked, it is REGISTRY_NO_NAMESPACE. */
#define REGISTRY_NO_NAMESPACE NAMESPACE_UNASSIGNED
struct str registry_host_namespace(const struct registry_host *h);

/* May the host have this identity, for whichever service or for itself? */
bool registry_may_be(const struct registry *r, const struct registry_host *h, struct str ns,
                     struct str account);
/* The same for agents, as pins in hex (IDENTITY_ALLOW_LIST); returns their number. A host that may
 * claim free names, or has very many grants, gets no such list. Its pins instead refuse those
 * identities in `covered` that it may not have. `covered` has the words "NAMESPACE/ACCOUNT" of the
 * services that its former grants covered. */
size_t registry_allow_list(const struct registry *r, const struct registry_host *h,
                           struct str covered, struct arena *a, struct str **out);
/* Do these pins refuse every identity that the host has just lost with the grants `revoked`? */
bool registry_allow_list_is_whole(const struct registry *r, const struct registry_host *h,
                                  const struct registry_grant *revoked, size_t count);

const struct registry_service *registry_service(const struct registry *r, struct str ns,
                                                struct str name);
const struct registry_service *registry_service_each(const struct registry *r, size_t *i);
/* The workloads that offer a service. */
const struct registry_workload *const *registry_offers(const struct registry *r, struct str ns,
                                                       struct str name, size_t *count);
/* One of the hosts that offer a service, or NULL. */
const struct registry_host *registry_offering_host(const struct registry *r, struct str ns,
                                                   struct str name);
/* A service stays when its last workload goes, but whoever may offer it next can take it over; this
 * removes it with its granted labels. ERR_CONFLICT while a host still offers it. Its virtual
 * addresses stay remembered. */
int registry_service_delete(struct registry *r, struct str ns, struct str name,
                            const struct ledger_audit *audit, struct err *err);

/* Of several instances the one without a name. */
const struct registry_workload *registry_workload(const struct registry *r, struct str host,
                                                  struct str ns, struct str service);
const struct registry_workload *registry_workload_each(const struct registry *r, size_t *i);
struct labels;
bool registry_workload_has(const struct registry_workload *w, const struct labels *wanted);
/* All of one host; NULL: it has none. */
const struct registry_workload *registry_workloads_of(const struct registry *r, struct str host, size_t *count);

/* -------------------------------------------------------- virtual addresses */

/* The two virtual addresses of a name, made on first use: 240.240.0.0/16 and 2001:2::/64, derived
 * from the hash of the name, moving on when taken. Remembered: no other name gets them until
 * registry_sweep releases them. For Services and ServiceEntries of the configuration too. */
int registry_vip(struct registry *r, struct str ns, struct str fqdn, struct addr *vip4,
                 struct addr *vip6, struct err *err);
/* Those that the name "NAMESPACE/FQDN" has already. False: none. */
bool registry_find_vip(struct registry *r, struct str key, struct addr *vip4, struct addr *vip6);
/* Make those of many names, the keys "NAMESPACE/FQDN" of the map, in few transactions. A name that
 * this leaves without addresses gets them from registry_vip. */
int registry_reserve_vips(struct registry *r, const struct map *names, struct err *err);
size_t registry_vip_count(const struct registry *r);

/* -------------------------------------------------------------- unused names */

struct registry_sweep {
    int64_t elapsed_ms; /* since the last sweep, by a monotonic clock */
    int64_t keep_ms;
    /* Does the published service "NS/FQDN" have a virtual address? */
    bool (*is_published)(void *arg, struct str key);
    void *arg;
};

/* Read for how long servers have run. Call it before the first sweep of a new writer. */
int registry_load_clock(struct registry *r, struct err *err);
/* Forget the services that no host has offered for keep_ms, and release the addresses that no
 * service has had for keep_ms. Beyond VIP_CROWDED addresses, those that have been unused longest go
 * earlier. The work is bounded; with *has_more, call it again soon. */
int registry_sweep(struct registry *r, const struct registry_sweep *options, bool *has_more,
                   struct err *err);

/* ------------------------------------------------ rows, for ledger.c and tests */

struct str registry_host_path(struct arena *a, struct str id);   /* key of the row */
struct str registry_name_path(struct arena *a, struct str name); /* key that makes names unique */
struct str registry_machine_path(struct arena *a, struct str machine); /* see ledger_machine.c */
struct str registry_pin_path(struct arena *a, struct str pin);   /* key -> id of the host */
struct str registry_workloads_path(struct arena *a, struct str host);
struct str registry_agentless_path(struct arena *a, struct str host_id); /* the row goes with its host */
/* Has a server ever configured a proxy of this host, in place of an agent? */
bool registry_is_agentless(struct store *s, struct str host_id);
/* Adds to the n grants at `out`, which has room for all, those of `more` that are new; how many there
 * are then. */
size_t registry_join_grants(struct registry_grant *out, size_t n, const struct registry_grant *more,
                            size_t count);
/* Fail if the grants of `h` have grown from `former_count` to more than REGISTRY_GRANTS_MAX. */
int registry_check_grant_count(const struct registry_host *h, size_t former_count, struct err *err);
void registry_encode_grants(struct json_writer *w, const struct registry_grant *grants,
                            size_t count);
void registry_decode_grants(const struct node *map, struct arena *a, struct registry_grant **out,
                            size_t *count);
void registry_encode_labels(struct json_writer *w, const struct registry_label *labels,
                            size_t count);
void registry_decode_labels(const struct node *map, struct arena *a, struct registry_label **out,
                            size_t *count);
struct str registry_encode_host(struct arena *a, const struct registry_host *h);
int registry_decode_host(struct str json, struct arena *a, struct registry_host *out,
                         struct err *err);
bool registry_host_name_ok(struct str name);
bool registry_granted(bool unrestricted, const struct registry_grant *grants, size_t count,
                      struct str ns, struct str service, struct str account);
bool registry_grant_has_identity(const struct registry_grant *g, struct str ns, struct str account);
bool registry_grant_is_named(const struct registry_grant *g); /* it covers only one identity */
void registry_delete_host_rows(struct store_txn *t, const struct registry_host *h);
const char *registry_state_name(enum registry_state state);
