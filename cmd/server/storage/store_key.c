/* store.key in the state folder. */
#include "cmd/server/storage/storage_parts.h"
#include "mesh/base/secret.h"
#include "mesh/os/file.h"

int store_key_read(const char *state_dir, struct etcd_key *out, struct err *err)
{
    struct secret text;
    struct arena a;
    int rc;

    arena_init(&a);
    secret_init(&text, ETCD_KEY_TEXT_MAX);
    rc = file_read(server_path(&a, state_dir, STORAGE_KEY_FILE), &text.buf, err);
    if (rc == 0)
        rc = etcd_key_parse(secret_str(&text), out, err);
    secret_done(&text);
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
    struct secret text;
    struct arena a;
    int rc;

    arena_init(&a);
    secret_init(&text, ETCD_KEY_TEXT_MAX);
    etcd_key_format(key, &text.buf);
    rc = file_write(server_path(&a, state_dir, STORAGE_KEY_FILE), secret_str(&text), 0600, err);
    secret_done(&text);
    arena_done(&a);
    return rc;
}
