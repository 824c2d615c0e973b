/* The mesh's certificate authority: a root that is rarely used and an issuer that signs leaves.
 *
 * Flow:      `weft server init` creates it; server/hosts/enrol.c signs with it. It decides no identity: callers do, from tokens and
 *            policy. ledger.c remembers what was issued. server/certs/rotation.c exchanges issuer and root, stage by stage.
 * Ownership: ca_open gives one owner until ca_close, which wipes the keys. Texts live until the authority changes.
 * Errors:    for people.
 * Threads:   one.
 * Limits:    CA_NAMES_MAX DNS and IP names per leaf; a leaf ends when its issuer does.
 * Units:     *_ms are milliseconds.
 *
 * The authority is one JSON text, its record: certificates, keys under their passphrase, and the stage of a rotation. The
 * caller stores it. A change only writes a new record; it takes effect when the caller has stored that and passes it to ca_load.
 *
 * The root's key signs issuers and certifies a new root. It is shared, which means in the record, or a file, or offline.
 *
 * Each server also has a folder:
 *   root.key              a key that is not shared, only where the root was made or imported
 *   next-root-*.key       the same of a new root, until its rotation ends
 *   root.crt, issuer.crt  copies for people and other programs
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/secret.h"
#include "pki/authority.h"
#include "pki/cert.h"
#include "pki/key.h"
#include "pki/lifetime.h"

struct ca;

#define CA_DAY_MS         (24ll * 3600 * 1000)
#define CA_ROOT_MS        (3652 * CA_DAY_MS) /* 10 years */
#define CA_ISSUER_MS      (1826 * CA_DAY_MS) /* 5 years */
#define CA_LEAF_MS        (3 * CA_DAY_MS)    /* default life of a leaf */
/* Limit (Certificates): DNS names and IP addresses in a certificate of the mesh's authority.
 * If exceeded: It is not signed. */
#define CA_NAMES_MAX 16u
/* Limit (Certificates): Size of the passphrase of the authority. If exceeded: It is refused. */
#define CA_PASSPHRASE_MAX 1024u
#define CA_RECORD_MAX     (1u << 20)

/* ---- making and opening ---- */

/* Where root and issuer come from. */
struct ca_source {
    struct str trust_domain;
    struct str passphrase; /* that protects the keys; empty: nothing does */
    bool shares_root_key;  /* of a new authority: the keys of roots that weft makes go into the record */
    bool new_root;         /* of a rotation: a new root too, not only an issuer */
    bool keeps_root_key;   /* with new_root: only its certificate is new, so tokens and addresses stay valid */
    /* Of a rotation that nobody asked for. The new issuer begins when the old one did, so that a wrong clock does no harm. */
    bool is_automatic;
    /* Of a rotation: the root's key for this one use, or empty, and its passphrase if that is not the authority's. */
    struct str root_key, root_key_passphrase;
    /* What an operator brings, or NULL: an issuer, or a root, below which an issuer is made. The key may be empty if it is that of
     * the last ca_request. */
    const struct authority_texts *given;
    /* Of a rotation: the old root's key is not there, or others may have it. It does not certify the new root, and is forgotten at
     * the end: hosts that are away then have to join again. */
    bool without_cross;
    bool by_hand;       /* the stages wait for somebody */
    /* Of a rotation: the name of another mesh that relies on the present root, or empty. A change of the root then needs
     * `by_hand`, so that it can learn the new one in time. */
    struct str partner;
};

/* Make root and issuer, and append their record. A root's key that is not shared goes to `dir` (made 0700), which must hold no authority. */
int ca_create(const char *dir, const struct ca_source *s, int64_t now_ms, struct buf *record, struct err *err) MUST_USE;

/* Checks that the parts fit each other. ERR_DENIED: the keys are encrypted, and the passphrase is empty or wrong. */
struct ca *ca_open(const char *dir, struct str record, struct str passphrase, struct err *err);
/* The same without the issuer's key, if that is encrypted: to look, not to sign. */
struct ca *ca_look(const char *dir, struct str record, struct str passphrase, struct err *err);
struct ca *ca_close(struct ca *ca); /* NULL is fine; returns NULL */
/* Continue with another record. On failure nothing changes. */
int ca_load(struct ca *ca, struct str record, struct err *err) MUST_USE;
struct str ca_record(const struct ca *ca); /* the one in use */
struct str ca_passphrase(const struct ca *ca); /* empty: there is none */
/* Bring the folder up to the record in use. Cut short, it can be repeated. */
int ca_write_folder(const struct ca *ca, struct err *err) MUST_USE;

/* Protect keys by `to`, or by nothing if that is empty: those of a record, which is appended to `out`, and those in a folder. Keys may
 * have the one or the other passphrase, so that it can be repeated. The number of keys that were changed is added to *changed. */
int ca_protect_record(struct str record, struct str from, struct str to, struct buf *out, size_t *changed, struct err *err) MUST_USE;
struct ca_protected {
    size_t changed;        /* as above */
    bool skips_unreadable; /* a file that cannot be read as a key is no failure */
    struct err unreadable; /* the last such file */
};
int ca_protect_folder(const char *dir, struct str from, struct str to, struct ca_protected *done, struct err *err) MUST_USE;

/* Store formats 1 and 2 have the whole authority in the folder. ca_import appends its record. When that is stored, ca_import_finish
 * moves the files that the record replaces to the folder `kept`; cut short, it can be repeated. */
bool ca_can_import(const char *dir);
int ca_import(const char *dir, struct buf *record, struct err *err) MUST_USE;
int ca_import_finish(const char *dir, const char *kept, struct err *err) MUST_USE;

/* ---- signing ---- */

/* What a leaf says. */
struct ca_leaf {
    struct key_pub key;
    struct str uri;        /* spiffe://..., required */
    struct str holder;     /* of holder_name, or empty */
    const struct str *dns; /* DNS names of a server's leaf, or NULL */
    size_t dns_count;
    const struct addr *ips;
    size_t ip_count;
    int64_t lifetime_ms; /* from now on, 0: CA_LEAF_MS; it is backdated beyond that (lifetime.h) */
};

/* Sign: appends leaf and issuer to *chain_pem. *info, if not NULL, describes the leaf. */
int ca_sign(const struct ca *ca, const struct ca_leaf *leaf, int64_t now_ms, struct buf *chain_pem,
            struct cert_info *info, struct err *err);
/* The same for the mesh's own server: hosts that know the former root alone verify it, too, and those that join find the root
 * that their token names. */
int ca_sign_server(const struct ca *ca, const struct ca_leaf *leaf, int64_t now_ms, struct buf *chain_pem, struct err *err);

/* Has the former root certified the present one, as in an orderly rotation? */
bool ca_is_cross_signed(const struct ca *ca);
bool ca_describe_cross(const struct ca *ca, struct cert_info *out); /* that certificate; false: none */
bool ca_former_pin(const struct ca *ca, uint8_t pin[HASH_BYTES]);   /* of that former root; false: none */

/* Who signs leaves now: its chain's first certificate, and its key. Until the authority changes. */
const struct authority *ca_signer(const struct ca *ca);

struct str ca_roots_pem(const struct ca *ca);    /* whom hosts trust */
struct str ca_accepted_pem(const struct ca *ca); /* whose certificates let a host in: the former root's too */
const uint8_t *ca_pin(const struct ca *ca);      /* HASH_BYTES: the root's, for join tokens */
int64_t ca_issuer_not_after_ms(const struct ca *ca); /* or of what is above it, if that ends before */

/* Is it time to replace one? At the latest a fifth of its life before the end. */
#define CA_WARN_ISSUER_MS (180 * CA_DAY_MS)
#define CA_WARN_ROOT_MS   (365 * CA_DAY_MS)
enum ca_end { CA_END_LATER, CA_END_ISSUER, CA_END_ROOT };
enum ca_end ca_ends_soon(const struct ca *ca, int64_t now_ms);

/* What should the servers replace now, by themselves? Nothing unless the root's key is shared. A root that outsiders trust, or that
 * weft has not made, is left to the operator. */
#define CA_RENEW_ISSUER_MS (600 * CA_DAY_MS)
#define CA_RENEW_ROOT_MS   (1096 * CA_DAY_MS) /* 3 years */
enum ca_end ca_renewal_due(const struct ca *ca, bool has_partner, int64_t now_ms);

/* ---- where the root's key is ---- */

bool ca_record_shares_root_key(struct str record);
/* Append the record with the root's key in it: `pem`, or if that is empty, root.key. `passphrase` is needed if the key has another
 * than the authority. */
int ca_share_root_key(const struct ca *ca, struct str pem, struct str passphrase, struct buf *record, struct err *err) MUST_USE;
/* Append the root's key as it is stored. */
int ca_export_root_key(const struct ca *ca, struct secret *pem, struct err *err) MUST_USE;
/* Append the record without the root's key. `saved` must be that key, which proves that it is not lost. When the record is stored,
 * ca_remove_root_key_file ends the work. */
int ca_unshare_root_key(const struct ca *ca, struct str saved, int64_t now_ms, struct buf *record, struct err *err) MUST_USE;
int ca_remove_root_key_file(const struct ca *ca, struct err *err) MUST_USE;

/* ---- exchanging issuer and root ---- */

enum ca_stage {
    CA_STEADY, /* nothing is exchanged */
    CA_TRUST,  /* hosts learn the new root; the old issuer signs. Release 0.8.0 also stores it without a new root. */
    CA_ISSUE,  /* the new issuer signs; hosts get new certificates */
    CA_RETURN, /* the old one signs again; then the new one is forgotten */
};

struct ca_view {
    enum ca_stage stage;
    int64_t since_ms; /* of the stage: a full second; what was signed from then on is of this stage */
    bool by_hand, new_root;
    bool has_next_cross; /* the present root certifies the next */
    uint64_t change; /* counts what hosts have to learn: issuers and roots */
    const struct authority *current, *next; /* next: NULL when nothing is exchanged */
    bool has_root_key; /* shared, or as a file of this server */
    bool shares_root_key, shares_next_root_key;
    bool is_own_root;      /* weft has made it */
    int64_t offline_ms;    /* when the root's key was last taken offline; 0: it is not */
    int64_t renewed_end_ms; /* when the root's previous certificate, which has the same key, ends; 0: there is none */
    bool is_locked; /* the issuer's key is encrypted, and there is no passphrase: nothing can be signed */
    const char *former_pem; /* NULL: none */
};

void ca_view(const struct ca *ca, struct ca_view *out);
const char *ca_stage_name(enum ca_stage stage);

/* Each appends the record that follows. */
int ca_begin(const struct ca *ca, const struct ca_source *s, int64_t now_ms, struct buf *record, struct err *err) MUST_USE;
/* To the next stage; the last one ends the exchange. */
int ca_advance(const struct ca *ca, int64_t now_ms, struct buf *record, struct err *err) MUST_USE;
int ca_retreat(const struct ca *ca, int64_t now_ms, struct buf *record, struct err *err) MUST_USE; /* to the one before */
/* A request (PEM) for an issuer that another authority signs. Its key is in the record, and is the same until the certificate came. */
int ca_request(const struct ca *ca, struct str trust_domain, struct buf *pem, struct buf *record, struct err *err) MUST_USE;
