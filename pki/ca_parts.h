/* What the files pki/ca*.c share. */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/secret.h"
#include "pki/ca.h"

#define CA_PEM_MAX  (256u << 10)
#define CA_PATH_MAX 4096
#define CA_ROOT_KEY "root.key"

/* The PEM texts of a record. Those of one authority follow each other in the same order. */
enum ca_text {
    CA_ROOTS,
    CA_ISSUER, /* with the intermediates above it */
    CA_ISSUER_KEY,
    CA_NEXT_ROOTS, /* what a rotation brings */
    CA_NEXT_ISSUER,
    CA_NEXT_ISSUER_KEY,
    CA_NEXT_CROSS,
    CA_FORMER_ROOT, /* hosts that were away are let in with its certificates */
    CA_CROSS,       /* the present root certified by that one, so that they know the server */
    CA_REQUEST_KEY, /* of `weft ca csr`, until its certificate comes */
    CA_SHARED_KEY,  /* of the root */
    CA_NEXT_SHARED_KEY,
    CA_TEXTS,
};

/* A record, decoded. It owns nothing. */
struct ca_state {
    enum ca_stage stage;
    bool by_hand, new_root;
    bool shares_new_keys; /* of the roots that weft makes */
    bool is_of_0_4;       /* written by a release that drops the members below, and shared keys */
    int64_t since_ms, offline_ms, renewed_end_ms;
    uint64_t change;
    struct str texts[CA_TEXTS]; /* empty: there is none */
    struct str retired;         /* pins of replaced roots in hex, one after the other */
};

struct ca {
    char *dir;
    char passphrase[CA_PASSPHRASE_MAX];
    size_t passphrase_bytes;
    struct arena arena; /* of the record and the state */
    struct str record;
    struct ca_state state;
    struct authority *current, *next;
    char *former_pem; /* NULL: none */
    char *anchor_pem; /* the present root */
    char *roots_pem, *accepted_pem;
};

/* ca.c: signs the leaf on trial and verifies it, which name constraints can make fail. */
int ca_try_leaf(const struct authority *a, const struct ca_leaf *leaf, int64_t now_ms,
                struct err *err) MUST_USE;

/* ca_record.c */
extern const char *const ca_text_names[CA_TEXTS]; /* members of the record */
int ca_decode(struct str record, struct arena *a, struct ca_state *out, struct err *err) MUST_USE;
int ca_encode(const struct ca_state *s, struct buf *record, struct err *err) MUST_USE;
void ca_state_wipe(const struct ca_state *s); /* the keys; only of a state whose texts one owns */
/* Appends the key under another passphrase; nothing if it is to stay as it is. */
int ca_protect_key(struct str pem, struct str from, struct str to, struct secret *out,
                   struct err *err) MUST_USE;

/* ca_folder.c */
int ca_path(char out[CA_PATH_MAX], const char *dir, const char *name, struct err *err) MUST_USE;
bool ca_has_file(const char *dir, const char *name);
int ca_read_text(const char *dir, const char *name, struct buf *out, struct err *err) MUST_USE;
int ca_write_text(const char *dir, const char *name, struct str text, struct err *err) MUST_USE;
/* A missing file is not an error. */
int ca_remove(const char *dir, const char *name, struct err *err) MUST_USE;
int ca_move(const char *dir, const char *name, const char *to_dir, const char *to_name,
            struct err *err) MUST_USE;
/* Append the text of a key's file. */
int ca_read_key(const char *dir, const char *name, struct secret *out, struct err *err) MUST_USE;
int ca_write_key(const char *dir, const char *name, const struct key *k, struct str passphrase,
                 struct err *err) MUST_USE;
/* The file for the key of a new root, whose rotation begins with this change of the record. */
#define CA_NEXT_KEY_NAME_MAX 64
void ca_next_key_name(char out[CA_NEXT_KEY_NAME_MAX], uint64_t change,
                      const uint8_t pin[HASH_BYTES]);
/* The pin of the first certificate; false if there is none. */
bool ca_first_pin(struct str pem, uint8_t pin[HASH_BYTES]);

/* ca_root_key.c */
bool ca_is_own_root(const struct ca *ca);
bool ca_has_root_key(const struct ca *ca);
/* The key of the present root: `given` unless that is empty, else the shared one or root.key. */
struct key *ca_root_key(const struct ca *ca, struct str given, struct str passphrase,
                        struct err *err) MUST_USE;
/* Remove root.key if the record has the same key. */
int ca_remove_duplicate_key(const struct ca *ca, struct err *err) MUST_USE;
/* Write the shared keys to the folder, before a record without them takes over. */
int ca_save_shared_keys(const struct ca *ca, struct err *err) MUST_USE;

/* ca_make.c: root and issuer, not yet in a record. */
struct ca_material {
    struct buf roots, chain; /* PEM; chain: the issuer first */
    struct key *root_key;    /* NULL: the key is stored offline */
    struct key *issuer_key;
    struct secret issuer_pem; /* that key under the passphrase */
    struct secret shared_pem; /* the same of a new root's key, if it is to be shared */
    uint8_t pin[HASH_BYTES];  /* of the root that the chain leads to: there may be others */
};
/* `now` is the current authority in a rotation, and NULL otherwise. */
int ca_make(const struct ca_source *s, const struct ca *now, int64_t now_ms,
            struct ca_material *out, struct err *err) MUST_USE;
void ca_material_done(struct ca_material *m);
/* `first` is CA_ROOTS or CA_NEXT_ROOTS. The state points into the material. */
void ca_put_material(struct ca_state *s, enum ca_text first, const struct ca_material *m);
/* `root` certified by the authority's present root. */
int ca_make_cross(const struct ca *ca, const struct ca_source *s, const struct cert_chain *root,
                  int64_t now_ms, struct buf *pem, struct err *err) MUST_USE;
