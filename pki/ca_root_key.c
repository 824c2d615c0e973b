/* The root's key: shared in the record, a file of one server, or offline. */

#include "mesh/base/secret.h"
#include "pki/ca_parts.h"
#include "pki/key_lock.h"
#include "pki/x509.h"

#define OWN_SUBJECT "O=weft, CN=weft ROOT " /* how every release begins the name of a root */

static bool has_own_root(const struct authority *a)
{
    return str_starts(str_from(a->root.subject), STR(OWN_SUBJECT));
}

bool ca_is_own_root(const struct ca *ca)
{
    return has_own_root(ca->current);
}

bool ca_has_root_key(const struct ca *ca)
{
    return ca->state.texts[CA_SHARED_KEY].n > 0 || ca_has_file(ca->dir, CA_ROOT_KEY);
}

bool ca_record_shares_root_key(struct str record)
{
    struct ca_state s;
    struct err unread;
    struct arena a;
    bool shares;

    arena_init(&a);
    shares = ca_decode(arena_str(&a, record), &a, &s, &unread) == 0 && s.texts[CA_SHARED_KEY].n > 0;
    ca_state_wipe(&s);
    arena_done(&a);
    return shares;
}

/* Decrypts a key, and checks that it is that of the present root. `name` is for errors. */
static struct key *unlock(const struct ca *ca, struct str pem, struct str passphrase,
                          const char *name, struct err *err)
{
    struct cert_chain *root = cert_parse(str_from(ca->anchor_pem), err);
    struct key *k =
        root ? key_unlock(pem, passphrase.n ? passphrase : ca_passphrase(ca), err) : NULL;

    if (!k) {
        (void)err_wrap(err, "%s", name);
    } else if (!cert_has_key(root, k)) {
        (void)err_set(err, ERR_INVALID, "%s is not the key of root.crt", name);
        k = key_free(k);
    }
    cert_free(root);
    return k;
}

static int read_stored(const struct ca *ca, struct secret *pem, struct err *err)
{
    if (!ca_has_root_key(ca)) {
        (void)err_set(err, ERR_MISSING, "the root's key is not on this server");
        return err_because(err, CAUSE_NO_ROOT_KEY);
    }
    buf_add(&pem->buf, ca->state.texts[CA_SHARED_KEY]);
    return pem->buf.n ? 0 : ca_read_key(ca->dir, CA_ROOT_KEY, pem, err);
}

struct key *ca_root_key(const struct ca *ca, struct str given, struct str passphrase,
                        struct err *err)
{
    struct key *k = NULL;
    struct secret pem;

    if (given.n)
        return unlock(ca, given, passphrase, "the given key", err);
    secret_init(&pem, KEY_LOCK_PEM_MAX);
    if (read_stored(ca, &pem, err) == 0)
        k = unlock(ca, secret_str(&pem), passphrase, CA_ROOT_KEY, err);
    secret_done(&pem);
    return k;
}

/* ---- moving it ---- */

static int check_steady(const struct ca *ca, struct err *err)
{
    if (ca->state.stage == CA_STEADY)
        return 0;
    return err_set(err, ERR_CONFLICT, "a rotation is under way: wait for its end (weft ca status)");
}

int ca_share_root_key(const struct ca *ca, struct str pem, struct str passphrase,
                      struct buf *record, struct err *err)
{
    struct key *k = check_steady(ca, err) ? NULL : ca_root_key(ca, pem, passphrase, err);
    struct ca_state s = ca->state;
    struct secret locked;
    int rc = -1;

    secret_init(&locked, KEY_LOCK_PEM_MAX);
    if (k && key_lock(k, ca_passphrase(ca), &locked, err) == 0) {
        s.texts[CA_SHARED_KEY] = secret_str(&locked);
        s.shares_new_keys = true;
        s.offline_ms = 0;
        rc = ca_encode(&s, record, err);
    }
    secret_done(&locked);
    key_free(k);
    return rc;
}

int ca_export_root_key(const struct ca *ca, struct secret *pem, struct err *err)
{
    struct key *k = NULL;

    if (check_steady(ca, err) == 0 && read_stored(ca, pem, err) == 0)
        k = unlock(ca, secret_str(pem), STR_NONE, CA_ROOT_KEY, err);
    key_free(k);
    return k ? 0 : -1;
}

int ca_unshare_root_key(const struct ca *ca, struct str saved, int64_t now_ms, struct buf *record,
                        struct err *err)
{
    struct key *k =
        check_steady(ca, err) ? NULL : unlock(ca, saved, STR_NONE, "the saved key", err);
    struct ca_state s = ca->state;

    if (!k)
        return -1;
    key_free(k);
    s.texts[CA_SHARED_KEY] = STR_NONE;
    s.shares_new_keys = false;
    s.offline_ms = now_ms;
    return ca_encode(&s, record, err);
}

/* Removes root.key unless it is another key, or cannot be decrypted. */
int ca_remove_root_key_file(const struct ca *ca, struct err *err)
{
    struct key *k = NULL;
    struct err another;
    struct secret pem;

    secret_init(&pem, KEY_LOCK_PEM_MAX);
    if (ca_has_file(ca->dir, CA_ROOT_KEY) && ca_read_key(ca->dir, CA_ROOT_KEY, &pem, &another) == 0)
        k = unlock(ca, secret_str(&pem), STR_NONE, CA_ROOT_KEY, &another);
    secret_done(&pem);
    key_free(k);
    return k ? ca_remove(ca->dir, CA_ROOT_KEY, err) : 0;
}

int ca_remove_duplicate_key(const struct ca *ca, struct err *err)
{
    return ca->state.texts[CA_SHARED_KEY].n ? ca_remove_root_key_file(ca, err) : 0;
}

/* ca_write_folder then makes the key of the present root root.key, and removes a replaced one. */
static int save_key(const struct ca *ca, const struct authority *a, struct str pem, struct err *err)
{
    char name[CA_NEXT_KEY_NAME_MAX];

    if (!a || pem.n == 0)
        return 0;
    ca_next_key_name(name, 0, a->root.pin);
    return ca_write_text(ca->dir, name, pem, err);
}

int ca_save_shared_keys(const struct ca *ca, struct err *err)
{
    if (save_key(ca, ca->current, ca->state.texts[CA_SHARED_KEY], err))
        return -1;
    return save_key(ca, ca->next, ca->state.texts[CA_NEXT_SHARED_KEY], err);
}
