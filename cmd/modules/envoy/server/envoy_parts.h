/* Private to the files of this folder; other parts include cmd/modules/envoy/server/envoys.h. */
#pragma once

#include "cmd/modules/envoy/server/envoys.h"
#include "cmd/modules/envoy/translate/node.h"
#include "cmd/modules/envoy/translate/rollout.h"
#include "cmd/modules/xds/xds_server.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/registration.h"

/* Of envoy_record.c. The texts are on the heap. */
struct envoy_record {
    struct str text, node;
    bool has_short_drain, is_unsaved;
    struct peer_call *call; /* to the writer */
    struct timer timer;     /* for envoy_record_save */
};

/* Of envoy_revocations.c; all zero is fine. */
struct envoy_revocations {
    bool is_known;
    struct arena arena;
    struct str serials;
    bool is_cut;    /* at CRL_ENTRIES_MAX */
    int64_t end_ms; /* of the wall clock: when this is outdated; 0: never */
    struct envoy_revocation *events;
    size_t event_count;
    struct str *holders;
    size_t holder_count;
};

/* Of envoy_hold.c: the newest stamp that the writer must know. */
struct envoy_report {
    struct str stamp; /* on the heap */
    int64_t order;
    bool is_open; /* the Envoy may have newer rules, and the writer has not judged that yet */
    struct peer_call *call;
    struct timer timer; /* for envoy_report_send */
};

struct envoy {
    struct server_state *server;
    struct envoys *all;
    struct str host_id;
    char label[320]; /* for the log */
    struct task task;
    struct timer check_timer, renew_timer, update_timer, drain_timer;
    struct reap reap;
    struct list_node waiting; /* for a new configuration */
    struct xds_server *streams;
    struct addr peer;
    /* of the wall clock; the last is when it ends */
    int64_t since_ms, seen_ms, host_certificate_ms;
    int64_t lease_ms; /* of the loop: until then one that polls counts as connected */
    bool is_connected;

    struct arena arena; /* of these three */
    struct str metadata;
    struct envoy_node node;
    struct envoy_source source;

    struct registration registration;
    struct map subscriptions;
    struct map certificates; /* identity -> struct envoy_certificate * */
    struct envoy_config config;
    struct view view; /* its names say which changes concern the host */
    struct err
        failure;       /* of the last attempt to build a configuration; if set, `config` is older */
    uint64_t revision; /* of `config` */
    uint64_t delivered_revision; /* an earlier one, of which Envoy has answered all */
    uint64_t publication, delivered_publication; /* the same, as struct sessions counts them */
    int64_t behind_ms; /* of the loop: when the first configuration after that one was made */
    struct envoy_rollout rollout;
    struct envoy_record record;
    struct envoy_report report;
    /* of the loop: the earliest and the latest time for the drains that are due */
    int64_t drain_from_ms, drain_by_ms;
    bool lacks_revocations; /* its list is cut */
    bool is_changed;        /* `rollout` has not seen `config` yet */
    bool is_reusable;       /* only the catalog has changed since `config` was made */
    bool has_former_issuer; /* `config` has roots or certificates of before the CA's last change */
    struct map refused_logs, refused_routes; /* for envoy_input */
    char ticket_key[ENVOY_TICKET_KEY_BYTES];
    int64_t ticket_end_ms; /* of the loop */
    int64_t rebind_ms;     /* when its listeners are sent again; 0: no port is taken */
    bool is_starting;      /* as in struct xds_state, of one that polls */

    /* With several servers, a configuration may have to wait for the writer. */
    bool is_preparing;             /* the last attempt lacked a registration or a certificate */
    bool has_config;               /* one that this Envoy can read; until then it is sent nothing */
    struct peer_call *registering; /* NULL: none is open */
    bool is_registered;            /* the writer has just taken the present node */
    struct list_node polls;        /* that wait */
};

/* ---- envoys.c ---- */

/* Handle a poll. The host counts as connected for `lease_ms`. */
struct envoy *envoy_poll(struct envoys *all, struct str host_id, const struct serve_request *r,
                         struct str metadata, struct envoy_source source, int64_t lease_ms,
                         struct err *err) MUST_USE;
/* If the Envoy is being prepared, keep the poll and return true. It is passed to `again` later, or
 * answered with an error. */
bool envoy_defer_poll(struct envoy *e, struct serve_request *r,
                      void (*again)(struct serve_request *r));
void envoy_reconfigure_soon(struct envoy *e);
void envoy_update_soon(struct envoy *e);
void envoy_follow_hold(struct envoy *e); /* after what it may get has changed */
/* With `taken`, the services that it refuses are left out: they would get certificates. */
void envoy_fill_self(const struct server_state *s, const struct registry_host *h,
                     const struct envoy_node *node, const struct registration *taken,
                     struct arena *a, struct self *self);

/* ---- envoy_updates.c ---- */

/* Offer what may be offered now. With files, only an export may call it. */
void envoy_update(struct envoy *e);
struct xds_state envoy_answers(const struct envoy *e); /* by whichever API */
bool envoy_is_delivered(const struct envoy *e); /* has it answered all of `config`, and drained? */
bool envoy_may_drain(const struct envoy *e);    /* the chains that are due, now */
struct str envoy_rejection(const struct envoy *e, enum xds_type type, struct str name);
void envoy_retry_log_files(struct envoy *e); /* after a restart of Envoy */

struct envoy_poll_report {
    bool has_it, has_any; /* the offered version; any version */
    struct str error;
};

/* `name` must be among the offers, unless the type has a wildcard. */
void envoy_note_poll(struct envoy *e, enum xds_type type, struct str name,
                     const struct envoy_poll_report *report);

/* ---- envoy_hold.c ---- */

unsigned envoy_held_types(const struct envoy *e); /* of which it gets nothing now, as bits */
/* Must Envoy keep what it has under this name? */
bool envoy_is_held(const struct envoy *e, enum xds_type type, struct str name);
bool envoy_take_stamp(void *envoy, enum xds_type type, struct str stamp); /* as xds_stamp_fn */
void envoy_report_send(struct envoy *e);
void envoy_report_done(struct envoy_report *r);

/* ---- envoy_status.c ---- */

/* The first port that Envoy cannot bind according to a rejection, or 0. */
uint16_t envoy_taken_port(struct str rejection);
/* Does a rotation of the root wait for a renewal of the host's own certificate? */
bool envoy_needs_renewal(const struct envoy *e);

/* ---- envoy_record.c ---- */

struct peer_route envoy_record_route(struct server_state *s); /* by which the writer stores */
/* Take the stored record, unless this server has a newer one. */
int envoy_record_load(struct envoy *e, struct err *err) MUST_USE;
bool envoy_has_short_drain(const struct envoy *e);
void envoy_record_set(struct envoy *e, struct str text);
void envoy_record_save(struct envoy *e); /* if it is unsaved */
void envoy_record_done(struct envoy_record *r);

/* ---- envoy_revocations.c ---- */

/* Set the members of `in` that concern revocations. They are valid until the next call. */
int envoy_revocations_fill(struct envoy_revocations *r, const struct server_state *s,
                           struct envoy_input *in, struct err *err) MUST_USE;
/* After a change of the ejections or of the authority, and at the end. */
void envoy_revocations_forget(struct envoy_revocations *r);

/* ---- envoy_people.c ---- */

struct str envoy_people_list(struct server_state *s); /* as for envoy_input, on the heap */

/* ---- envoy_certs.c: keys of its services, in memory alone ---- */

struct peer_route envoy_certs_route(struct server_state *s); /* by which the writer signs */
/* envoy_input.certify. While the writer signs a first certificate, it sets `is_preparing`. */
int envoy_certify(void *envoy, struct str identity, struct str *chain, struct str *key,
                  struct err *err);
void envoy_certs_expire(struct envoy *e);            /* the next use renews them */
bool envoy_certs_are_renewed(const struct envoy *e); /* since envoy_certs_expire */
/* Drop the certificates whose identities are not in `in_use`. Returns when the next renewal is due,
 * on the loop's clock; 0: never. */
int64_t envoy_certs_sweep(struct envoy *e, const struct map *in_use);
