/* store.key in the state folder. */
#include "cmd/server/storage/storage_parts.h"
#include "mesh/os/file.h"
#include "pki/cacerts.h"

int store_key_read(const char *state_dir, struct etcd_key *out, struct err *err)
{
    struct buf text;
    struct arena a;
    int rc;

    arena_init(&a);
    buf_init(&text, ETCD_KEY_TEXT_MAX);
    rc = file_read(server_path(&a, state_dir, STORAGE_KEY_FILE), &text, err);
    if (rc == 0)
        rc = etcd_key_parse(buf_str(&text), out, err);
    cacerts_wipe(&text);
    arena_done(&a);
    return rc ? err_set(
                    err, err->code,
                    "%s: this server uses etcd, and needs that key; copy it from another server "
                    "of the mesh, or restore a backup",
                    err->text)
              : 0;
}

int store_key_write(const char *state_dir, const struct etcd_key *key, struct err *err)
{
    struct buf text;
    struct arena a;
    int rc;

    arena_init(&a);
    buf_init(&text, ETCD_KEY_TEXT_MAX);
    etcd_key_format(key, &text);
    rc = file_write(server_path(&a, state_dir, STORAGE_KEY_FILE), buf_str(&text), 0600, err);
    cacerts_wipe(&text);
    arena_done(&a);
    return rc;
}
