/* What the files behind acme.h share. */
#pragma once

#include "cmd/modules/acme/server/acme.h"
#include "cmd/modules/acme/server/acme_renewal.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/backoff.h"

struct acme_challenge;
struct acme_scope;
struct credential_acme;

#define CHECK_MS       3600000 /* between checks for renewals */
#define RETRY_MS       60000
#define SERVED_WAIT_MS 20000
#define SPREAD_MS      100 /* between checks whether gateways have a new certificate */
#define ROUTE          "acme.pushed"

enum { NOTE_CHECK = 1, NOTE_SERVED = 2, NOTE_UNSERVED = 4 };

/* A Credential with `acme`. */
struct acme_item {
    struct acme *all;
    struct str name; /* NAMESPACE/NAME */
    /* the certificate; times are of the wall clock */
    struct str hosts, directory; /* hosts are separated by commas */
    struct str chain, key;       /* PEM; empty: there is none yet */
    int64_t start_ms, renew_ms, end_ms;
    bool is_unverified; /* it is from its row, and this process's TLS library has not read it */
    /* renewal information */
    struct acme_renewal *query;
    int64_t ask_ms;       /* of the next query */
    bool was_advised;     /* about this certificate */
    unsigned due_at_once; /* consecutive certificates that were due at the first query */
    /* the order */
    struct str wanted, wanted_directory;
    struct str ordered; /* those of `wanted` that the order has */
    struct str subset;  /* those that passed when others failed, to be ordered at once; or empty */
    uint64_t revision;  /* of the Credential */
    struct acme_order *order;
    int64_t ordered_ms;
    bool is_subset; /* `ordered` was `subset` */
    struct key *account;
    /* the open challenge has a document for gateways, or a record */
    struct str response; /* as its row has it */
    int64_t response_seq, served_by_ms;
    struct peer_call *call;               /* asks whether it was pushed */
    struct txt_record *records, *awaited; /* of the order, and of the open challenge */
    struct err unserved;                  /* with NOTE_UNSERVED */
    /* after a failure */
    struct str problem;
    struct str unfit;  /* why some of `wanted` cannot be ordered; empty: all can */
    struct str failed; /* hosts, once for each validation that failed */
    struct backoff retry;
    int64_t failing_ms; /* since when some of `wanted` fail; 0: none does */
    int64_t next_ms;    /* of the next attempt */
    int64_t allowed_ms; /* Retry-After: a change of documents does not shorten it */
    struct task task;
    struct timer timer;
    bool is_present;   /* its Credential exists */
    bool is_unchecked; /* an order has ended, and the next may be due */
    bool is_repeated;  /* no pause follows this order, which began before an operator asked */
    bool is_spreading; /* a new certificate is being pushed; `response_seq` and `call` serve that */
    bool is_unsaved;   /* the row is older */
};

struct acme {
    struct server_state *server;
    struct publish_listener listener;
    struct store_watch *watch;
    struct peer_route route;
    struct job job;
    struct resolver *resolver;
    struct acme_dns *dns;
    struct acme_renewal_queue queries;
    struct task task, verify_task;
    struct timer timer, verify_timer;
    struct map items; /* name -> struct acme_item * */
};

/* ---- acme_store.c ---- */

void acme_wipe(struct str secret);
/* str_replace for a text with a private key in it. */
void acme_set_secret(struct str *to, struct str value);
/* A certificate is renewed when a third of its life is left, unless the authority advises. */
int acme_set_certificate(struct acme_item *i, struct str hosts, struct str chain, struct str key,
                         struct err *err);
/* Take the certificate from the row. With `is_whole`, take the authority's Retry-After too. */
void acme_load(struct acme_item *i, bool is_whole);
/* The function of `verify_task`: drops stored certificates that the TLS library cannot use. */
void acme_verify_some(struct task *t, unsigned notes);
/* A failure is repaired by a later check. */
void acme_save(struct acme_item *i);
/* A failure is repaired by a later check. */
void acme_delete_challenge(const struct acme_item *i);
void acme_delete_row(const struct acme_item *i);
/* Each authority gets a key of its own, which is made for the first order. */
struct key *acme_find_account(struct acme *a, struct str directory, struct err *err);

/* ---- acme_schedule.c ---- */

void acme_add_host(struct buf *list, struct str host);
unsigned acme_count_host(struct str list, struct str host);
bool acme_covers_all(struct str list, struct str hosts);
/* From here on, keeping some hosts valid matters more than keeping all. */
int64_t acme_last_resort_ms(const struct acme_item *i);
bool acme_has_other_authority(const struct acme_item *i);
/* Would a certificate for these hosts be better than the one in use? One that lacks a host that is
 * still wanted is not, while there is time for that host to recover. */
bool acme_is_worth_ordering(const struct acme_item *i, struct str hosts, int64_t now_ms);
/* The back-off starts lower for a short-lived certificate, so that there are several attempts
 * before it expires. It does not pass a moment at which an order for some hosts becomes due. */
int64_t acme_next_attempt_ms(struct acme_item *i, int64_t now_ms);
/* Let the next check order. If that fails too, the pause is as long as before. */
void acme_end_pause(struct acme_item *i);
/* The next moment at which something may be due. */
int64_t acme_next_check_ms(const struct acme_item *i, int64_t now_ms);
void acme_ask_for_advice(struct acme_item *i, const struct credential_acme *c, int64_t now_ms);

/* ---- acme_serve.c ---- */

void acme_stop_serving(struct acme_item *i);
void acme_prepare(void *arg, const struct acme_challenge *c);
void acme_serve(void *arg, const struct acme_challenge *c);
void acme_answer_pushed(struct peer_request *r);
void acme_item_run(struct task *t, unsigned notes);

/* ---- acme_attempt.c ---- */

void acme_end_order(struct acme_item *i);
void acme_order_if_due(struct acme_item *i, const struct acme_scope *scope,
                       const struct credential_acme *acme, int64_t now_ms);

/* ---- acme.c ---- */

const struct credential_acme *acme_of(const struct object *o);
struct str acme_directory_of(const struct credential_acme *acme);
/* Return the item of a Credential, or NULL. With `creates`, a new one is read from its row. */
struct acme_item *acme_item_of(struct acme *a, const struct object *credential, bool creates);
