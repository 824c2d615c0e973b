#include "cmd/server/storage/etcd_authority.h"

#include "cmd/server/storage/own_member.h"
#include "mesh/base/clock.h"
#include "mesh/base/secret.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "pki/key.h"
#include "store/records/row.h"

#define ROW_KEY   "/etcd/authority"
#define PEM_BYTES (64u << 10)

int etcd_authority_create(struct arena *a, struct etcd_authority *out, struct err *err)
{
    struct secret key;
    struct buf cert;
    int rc;

    buf_init(&cert, PEM_BYTES);
    secret_init(&key, KEY_PEM_MAX);
    rc = plain_authority_create("etcd", clock_wall_ms(), &cert, &key.buf, err);
    if (rc == 0) {
        out->signer.cert = out->trusted = arena_str(a, buf_str(&cert));
        out->signer.key = arena_str(a, secret_str(&key));
    }
    buf_done(&cert);
    secret_done(&key);
    return rc;
}

static void write_members(const struct etcd_authority *x, struct json_writer *w)
{
    json_str(w, "cert", x->signer.cert);
    json_str(w, "key", x->signer.key);
    json_str(w, "trusted", x->trusted);
}

void etcd_authority_write(const struct etcd_authority *x, const char *name, struct json_writer *w)
{
    json_object(w, name);
    write_members(x, w);
    json_end(w);
}

int etcd_authority_read(const struct node *object, struct etcd_authority *out, struct err *err)
{
    const struct etcd_authority x = {{node_text(object, "cert"), node_text(object, "key")},
                                     node_text(object, "trusted")};

    if (x.signer.cert.n == 0 || x.signer.key.n == 0 || x.trusted.n == 0)
        return err_set(err, ERR_IO, "the authority of etcd is incomplete");
    *out = x;
    return 0;
}

int etcd_authority_load(struct store *s, struct arena *a, struct etcd_authority *out,
                        struct err *err)
{
    struct node *object;
    struct store_kv kv;

    if (store_get(s, STR(ROW_KEY), a, &kv, err) ||
        row_parse(kv.value, "the authority of etcd", a, &object, err))
        return -1;
    return etcd_authority_read(object, out, err);
}

int etcd_authority_store(struct store *s, const struct etcd_authority *x, struct err *err)
{
    struct row_writer row;
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    write_members(x, row_begin(&row, PEM_BYTES));
    store_txn_put(&t, STR(ROW_KEY), row_end(&row, &t.arena));
    rc = row.is_cut ? err_set(err, ERR_CONFLICT, "too many rotations were left unfinished")
                    : row_commit(s, &t, "another change came first", err);
    store_txn_done(&t);
    return rc;
}

/* Returns an empty text if the file cannot be read; it is then written anew. */
static struct str contents_of(const char *path, struct buf *room)
{
    struct err unread;

    buf_clear(room);
    return file_read(path, room, &unread) ? STR_NONE : buf_str(room);
}

static struct key *own_key(const char *path, struct err *err)
{
    struct err unread;
    struct key *k = key_load(path, &unread);

    if (k)
        return k;
    k = key_new();
    return key_save(k, path, err) ? key_free(k) : k;
}

static int renew(const struct etcd_authority *x, const struct own_member *m, const struct key *k,
                 struct buf *room, struct err *err)
{
    struct str host = own_member_host(m);
    int64_t now = clock_wall_ms();

    if (plain_authority_is_fresh(&x->signer, k, host, now, contents_of(m->cert_file, room)))
        return 0;
    buf_clear(room);
    if (plain_authority_issue(&x->signer, k, host, now, room, err) ||
        file_write(m->cert_file, buf_str(room), 0600, err))
        return -1;
    log_debug("this machine has a new certificate for etcd");
    return 0;
}

int etcd_authority_certify(const struct etcd_authority *x, const struct own_member *m,
                           struct err *err)
{
    struct key *k = file_mkdirs(m->dir, 0700, err) ? NULL : own_key(m->key_file, err);
    struct buf room;
    int rc = k ? 0 : -1;

    buf_init(&room, PEM_BYTES);
    if (rc == 0 && !str_eq(contents_of(m->ca_file, &room), x->trusted))
        rc = file_write(m->ca_file, x->trusted, 0600, err);
    if (rc == 0)
        rc = renew(x, m, k, &room, err);
    buf_done(&room);
    key_free(k);
    return rc;
}
