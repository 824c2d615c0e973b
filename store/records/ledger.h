/* What must never be forgotten: certificates issued, tokens and their use, ejections, and the audit
 * log, in which every row holds the SHA-256 of the row before.
 *
 * The store does not know pki: serials, identities and hashes are text to it.
 *
 * Flow:      enrol.c spends tokens and notes certificates; api.c lists, revokes, ejects;
 *            revision_commit.c and registry_host.c add their audit rows to their own transactions.
 * Ownership: results live in the caller's arena.
 * Errors:    ERR_DENIED: the token does not let this host in, each reason in its own words;
 *            ERR_MISSING; ERR_CONFLICT: a host name that is taken; ERR_INVALID; as in store.h.
 * Threads:   one owner, the control thread.
 * Units:     *_ms wall clock milliseconds; hashes and pins as 64 lower-case hex digits.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/err.h"
#include "mesh/base/hash.h"
#include "mesh/base/str.h"
#include "store/records/registry.h"

#define LEDGER_REPLAY_MS 600000 /* the same key may spend its token again: a lost answer */

struct node;
struct store;
struct store_txn;

/* -------------------------------------------------------------------- audit */

/* All texts may be empty. */
struct ledger_audit {
    int64_t now_ms;
    struct str actor;   /* "uid 0 (root) pid 4711", "token 1a2b3c4d", "host 01J..." */
    struct str job;     /* if the actor is a CI job: "run_id=7 actor=ann" */
    struct str source;  /* address or "local" */
    struct str action;  /* "apply", "token.create", "host.eject" */
    struct str object;  /* what it was done to */
    struct str documents; /* of a revision: a JSON array, filled in by its commit */
    struct str verdict; /* empty: "ok"; else why it was refused */
    struct str message; /* words of the operator */
    struct str digest;  /* SHA-256 of the request body, hex */
    int64_t revision_before, revision; /* 0, 0 if no configuration was touched */
    /* Above 1, the row stands for so many events: the first at first_ms, and the last at now_ms. */
    int64_t count, first_ms;
};

#define LEDGER_AUDIT "/audit/" /* the prefix of its rows in the store */

/* A row that is not in the log yet, as one line of JSON. */
struct str ledger_audit_format(const struct ledger_audit *audit, struct arena *a);
int ledger_audit_parse(struct str text, struct arena *a, struct ledger_audit *out, struct err *err);

struct ledger_row {
    int64_t number; /* from 1, without gaps */
    struct ledger_audit audit;
    const struct node *documents; /* of a revision; else NULL */
    struct str previous; /* SHA-256 of the row before, hex; zeros in the first */
    struct str json;     /* the row as stored: what is hashed */
};

/* Add a row to a transaction: at most one in each. The transaction fails its compares if another
 * row got there first. */
int ledger_audit_add(struct store *s, struct store_txn *t, const struct ledger_audit *audit,
                     struct err *err);
/* A row by itself, for what changes nothing: refusals, reads of secrets. */
int ledger_audit_write(struct store *s, const struct ledger_audit *audit, struct err *err);
/* Newest first, those below `before` (0: from the newest). */
int ledger_audit_list(struct store *s, int64_t before, size_t limit, struct arena *a,
                      struct ledger_row **rows, size_t *count, struct err *err);
/* Oldest first, those above `after`. */
int ledger_audit_list_after(struct store *s, int64_t after, size_t limit, struct arena *a,
                            struct ledger_row **rows, size_t *count, struct err *err);
/* Remove the oldest rows beyond `keep`, one transaction of them; *has_more says that there are more. The number and the hash of the
 * last row removed stay, and the chain continues from there. */
int ledger_audit_trim(struct store *s, int64_t keep, bool *has_more, struct err *err);
/* Where a walk along the chain stands. It starts zeroed. */
struct ledger_chain {
    int64_t n;                     /* the last row seen */
    char hash[2 * HASH_BYTES + 1]; /* of that row, in hex */
    int64_t rows;                  /* how many were checked */
};
/* Check one page of rows. Rows may be added and trimmed between two calls. Errors as below. */
int ledger_audit_verify_step(struct store *s, struct ledger_chain *c, bool *is_done, struct err *err);
/* Walks the rows that are kept, and counts them. ERR_CONFLICT names the first row that was changed, added or removed. */
int ledger_audit_verify(struct store *s, int64_t *rows, struct err *err);

/* ------------------------------------------------------------------- tokens */

#define LEDGER_TOKENS "/token/" /* and the id; watch this prefix of the store to hear of changes */

struct ledger_token {
    struct str id;     /* public; names the row */
    struct str secret; /* SHA-256 of the secret, hex. The secret itself is nowhere */
    int64_t uses_max, uses_left;
    int64_t created_ms, expires_ms;
    int64_t used_ms;    /* when it last admitted a host; 0: never, or before release 0.5.0 */
    struct str address; /* the root and the servers that it names, as weft address prints them */
    struct str creator;
    struct str *sources; /* CIDRs; none: from anywhere */
    size_t source_count;
    bool unrestricted; /* else `grants`, possibly none: a host without services */
    bool pending;      /* hosts wait for approval */
    int64_t remove_after_ms; /* given to the host; 0: none */
    bool is_for_server;      /* it admits a server, and no host */
    bool revoked;
    bool is_revoked_by_restore; /* and not by an operator since */
    struct registry_grant *grants;
    size_t grant_count;
    struct registry_label *labels; /* given to the host */
    size_t label_count;
};

/* Report whether it can still admit a machine. */
bool ledger_token_is_usable(const struct ledger_token *t, int64_t now_ms);
int ledger_token_add(struct store *s, const struct ledger_token *token,
                     const struct ledger_audit *audit,
                     struct err *err); /* ERR_CONFLICT: id in use */
int ledger_token_list(struct store *s, struct arena *a, struct ledger_token **out, size_t *count,
                      struct err *err);
int ledger_token_find(struct store *s, struct str id, struct arena *a, struct ledger_token *out,
                      struct err *err);
int ledger_token_revoke(struct store *s, struct str id, const struct ledger_audit *audit,
                        struct err *err);
/* Remove tokens that ran out more than keep_ms ago, and those used up or revoked as soon as they
 * would have run out. *removed (may be NULL): how many. */
int ledger_token_sweep(struct store *s, int64_t now_ms, int64_t keep_ms, size_t *removed,
                       struct err *err);

/* The key of the row that says which host a key got with a token. It goes with that host. */
struct str ledger_spent_path(struct arena *a, struct str id, struct str pin);

/* What a rule of an IdentityProvider gives a machine, in place of a stored token. */
struct ledger_admission {
    struct str provider;
    struct str machine;        /* as the platform names it; empty: it does not */
    struct str spent;          /* a digest of the token */
    int64_t spent_until_ms;    /* when that expires */
    struct str description;    /* for the audit log and the host's row */
    struct ledger_token token; /* its grants, `pending` and `remove_after_ms` count */
    struct str labels;         /* "KEY=VALUE,..." */
    struct str conditions;     /* a digest of those of the rule, which has no name */
    size_t hosts_max;          /* with these grants or conditions; 0: no limit */
};

struct ledger_join {
    const struct ledger_admission *admission; /* NULL: the next two name a stored token */
    struct str token;       /* its id */
    struct str secret_hash; /* SHA-256 of the secret that was shown, 64 hex digits */
    struct str host_name;
    /* Nobody has chosen the name. If it is taken, and the host is admitted by a provider or will be
     * removed when it is away, the host becomes NAME-2, NAME-3 and so on. */
    bool is_name_default;
    struct str pin;     /* of the host's public key, 64 hex digits */
    struct addr source; /* where the host calls from */
    struct str address; /* of the host, as it says; may be empty */
    int64_t now_ms;
};

/* Spend one use and bind the host's key, in one transaction with its audit row. The same key within
 * LEDGER_REPLAY_MS, or while the host has had no certificate, gets the same host again and spends nothing. A key that is already bound, with
 * another token: the host keeps its id and name, gets the token's grants besides its own, and its
 * counter rises. Another key gets the name of a host that was ejected, which is forgotten then.
 * With an admission, a machine that has a host gets that again if it has the same key, and else
 * ERR_CONFLICT; ERR_LIMIT if its group is full.
 * `audit` may be NULL: then actor and source are made from the join. */
int ledger_spend_token(struct store *s, const struct ledger_join *join,
                       const struct ledger_audit *audit, struct arena *a, struct registry_host *out,
                       bool *replayed, struct err *err);

/* Fail as ledger_spend_token would if the machine was ejected, or has a host with another key. */
int ledger_check_machine(struct store *s, const struct ledger_join *join, struct arena *a,
                         struct err *err);

/* The hosts that count against the maxHosts of this admission. */
int ledger_group_members(struct store *s, const struct ledger_admission *x, struct arena *a,
                         struct registry_host **out, size_t *count, struct err *err);
/* The provider that has admitted this host, even a removed one, by a rule without machineClaim;
 * empty if there is none. */
int ledger_find_unnamed_machine(struct store *s, struct str host, struct arena *a,
                                struct str *provider, struct err *err);

/* Let the machine of an ejected host that has no row any more join again, with a new key.
 * ERR_MISSING if there is no such machine. */
int ledger_forget_ejected_machine(struct store *s, struct str host,
                                  const struct ledger_audit *audit, struct err *err);

/* Forget the machines whose hosts are gone, once their tokens and certificates have expired. */
int ledger_machine_sweep(struct store *s, int64_t now_ms, struct err *err);

/* Spend a server's token, which has one use and no replay. Of `join`, the token, its secret,
 * the source and the time count. The first function spends nothing. */
int ledger_check_server_token(struct store *s, const struct ledger_join *join, struct err *err);
int ledger_spend_server_token(struct store *s, const struct ledger_join *join,
                              const struct ledger_audit *audit, struct err *err);

/* ------------------------------------------------------------- certificates */

#define LEDGER_CERTIFICATE_KEEP_MS (24ll * 3600 * 1000) /* after it has expired */

struct ledger_certificate {
    struct str serial;   /* hex */
    struct str identity; /* SPIFFE URI */
    struct str host;     /* id */
    struct str pin;      /* of its key, hex; may be empty */
    int64_t issued_ms, not_after_ms;
};

/* Several at once, of any hosts, whose expired certificates are forgotten except for the last of each key. More than a hundred
 * hosts take several transactions; the audit row is in the last. */
int ledger_certificate_add(struct store *s, const struct ledger_certificate *certs, size_t count,
                           const struct ledger_audit *audit, struct err *err);
/* An empty host means all. In order of host and serial; from behind `after`, which may be empty: a serial, or HOST/SERIAL for all. */
int ledger_certificate_list(struct store *s, struct str host, struct str after, size_t limit,
                            struct arena *a, struct ledger_certificate **out, size_t *count,
                            struct err *err);
/* Forget the rows whose certificates all expired more than keep_ms ago, unless one is the last of a member's key. */
int ledger_certificate_sweep(struct store *s, int64_t now_ms, int64_t keep_ms, size_t *removed,
                             struct err *err);

/* ---------------------------------------------------------------- ejections */

struct ledger_ejection {
    struct str host, name; /* id, name at that time */
    struct str reason;
    struct str pin; /* the key that must not come back */
    int64_t at_ms;
    int64_t until_ms;  /* the last of its certificates ends; 0: it had none */
    struct str *keys;  /* pins of all that it has had */
    size_t key_count;
    /* Of an ejection or a removal: the identities of the host's services at that time, as words
     * "NAMESPACE/ACCOUNT". Of an allow list: what it covers. Agents do not get them. */
    struct str offered;
};

#define LEDGER_EJECTIONS    "/eject/" /* the prefix of ejections and revocations in the store */
#define LEDGER_EJECTED_KEYS 1024u /* of one host; a service has one */

/* The host's state becomes ejected, its workloads are withdrawn, its key is refused from now on, in
 * one transaction. ERR_CONFLICT if it is ejected already. */
int ledger_eject(struct store *s, struct str host, struct str reason,
                 const struct ledger_audit *audit, struct err *err);
/* Eject a host that was removed. `removal` is from ledger_removal_find(). */
int ledger_eject_removed(struct store *s, const struct ledger_ejection *removal, struct str reason,
                         const struct ledger_audit *audit, struct err *err);
/* An ejection that this database does not have, for it was restored from a backup made before. Nothing is changed if it does. */
int ledger_eject_again(struct store *s, const struct ledger_ejection *e, const struct ledger_audit *audit,
                       struct err *err);
int ledger_ejection_find(struct store *s, struct str host, struct arena *a, struct ledger_ejection *out,
                         struct err *err); /* ERR_MISSING */
/* Revocations are listed, too. */
int ledger_ejection_list(struct store *s, struct arena *a, struct ledger_ejection **out,
                         size_t *count, struct err *err);
/* By id of the host or by pin of its key. */
bool ledger_ejected(struct store *s, struct str host_or_pin);

/* By which this mesh's servers know what one of them has said to agents: the same for ever, and in backups. ERR_IO if the
 * writer has not made it yet. */
int ledger_secret(struct store *s, uint8_t out[HASH_BYTES], struct err *err);
int ledger_secret_make(struct store *s, struct err *err); /* unless there is one */

/* -------------------------------------------------------------- revocations */

/* A revocation lists the keys with which a host held something that it has lost. It has the form of
 * an ejection, so that agents of every release that knows ejections enforce it:
 *
 *     host   "HOST.ULID", which no other revocation has
 *     name   the name of a removed host, for the certificates of the host itself; or
 *            "NAMESPACE/ACCOUNT" of a service, and ",*" if the host may not claim free names
 *     pin    the key of the host, which may join again
 *     keys   none once it is lifted. For a service, one is the identity_holding_pin, which covers
 *            the keys that the ledger has lost in a restore.
 *
 * Agents keep their keys, so a revocation is lifted when the host regains what it had lost.
 *
 * After a restore, the ledger may not know what a host has taken under a grant with "*". So the
 * loss of one also makes a revocation named IDENTITY_ALLOW_LIST. Its keys are those of
 * registry_allow_list(), and follow the host's grants. Envoy cannot apply it. */
struct ledger_revoked {
    struct str host; /* id */
    bool is_removal; /* else the following is set */
    struct str ns, account;
    bool is_restricted, is_allow_list;
};

/* The reason in the revocations of a removed host that an IdentityProvider had admitted, or that
 * had a remove_after of its own. They are needed only while its certificates are valid. */
#define LEDGER_MACHINE_REMOVED "machine removed"

bool ledger_is_revocation(const struct ledger_ejection *e);
struct ledger_revoked ledger_revoked_of(const struct ledger_ejection *e);

struct ledger_loss {
    const struct registry_host *host;   /* as it is after the change */
    const struct registry_host *former; /* as it was, if its grants change; else NULL */
    /* Does the host keep this identity? NULL: the host is removed. */
    bool (*keeps)(const struct ledger_loss *loss, struct str ns, struct str account);
    const void *arg;
    struct str covered, *allow_list; /* as in registry_allow_list() */
    size_t allow_list_count;
    int64_t now_ms;
};

/* Add the revocations for a change of a host to its transaction. Those that do not fit are written
 * at once; if the change then fails, they are lifted like any other. */
int ledger_revoke(struct store *s, struct store_txn *t, const struct ledger_loss *loss,
                  struct err *err);
/* Store a revocation that a restored database lacks, and repeat the change that caused it. */
int ledger_revoke_again(struct store *s, const struct ledger_ejection *e,
                        const struct ledger_audit *audit, struct err *err);
/* `holder` is the host that has the key `pin` now. If it has joined again under another id, it takes
 * over the certificates, so that its next loss covers them. */
int ledger_revocation_lift(struct store *s, const struct ledger_ejection *e, struct str holder,
                           struct err *err);
int ledger_revocation_put(struct store *s, const struct ledger_ejection *e, struct err *err);
int ledger_revocation_delete(struct store *s, const struct str *ids, size_t count,
                             struct err *err); /* in one transaction */
/* How many revocations name a host or an identity of it; 0 if they cannot be read. */
size_t ledger_revocation_count(struct store *s, struct str host_id);
/* The last removal of a host with this name or id; ERR_MISSING if there is none. */
int ledger_removal_find(struct store *s, struct str host, struct arena *a,
                        struct ledger_ejection *out, struct err *err);
/* The same by id alone, which reads only the rows of that host. */
int ledger_removal_of(struct store *s, struct str host_id, struct arena *a,
                      struct ledger_ejection *out, struct err *err);

/* ------------------------------------------------------------------ restore */

struct ledger_carried {
    size_t revoked_tokens, ejections, hosts, revoked_labels, revoked_operators;
    size_t lost_hosts;         /* later hosts that were left out, because their names are taken */
    char lost_names[32][256];  /* the first of them */
    size_t lost_grants;        /* given after the backup, to hosts that the backup has */
    char regrants[32][400];    /* the first of them, as "HOST NAMESPACE/SERVICE" */
};

/* `s` was restored from a backup; `before` is what was there, NULL if that is lost. Ejections and the use of tokens are taken from
 * there, whichever of the two is older; hosts that joined since, if `before` is the newer one. Tokens of which it knows nothing are revoked: they may have been used since. `audit` is
 * written for each ejection and host. */
int ledger_carry_over(struct store *s, struct store *before, const struct ledger_audit *audit, struct ledger_carried *out,
                      struct err *err);
/* When this database was last restored; 0: never. */
int ledger_restored_at(struct store *s, int64_t *at_ms, struct err *err);
/* A host of which only its own row is left (registry_encode_host), which the caller has found to be genuine: it joined after the
 * backup was made and before that was restored. ERR_DENIED: it did not. ERR_CONFLICT: another host has its name. */
int ledger_readmit_host(struct store *s, struct str row, const struct ledger_audit *audit, struct arena *a, struct err *err);
/* The same for a row of this database's own epoch: the host joined after a snapshot, to which the
 * server was reset. The audit log must reach back to the join, and not know the host. */
int ledger_readmit_forgotten_host(struct store *s, struct str row, const struct ledger_audit *audit,
                                  struct arena *a, struct err *err);
