#include "cmd/server/offline/other_servers.h"

#include <unistd.h>

#include "cmd/server/state/settings.h"
#include "cmd/server/storage/storage.h"
#include "mesh/os/file.h"
#include "proxy/rpc/fetch.h"
#include "store/etcd/etcd_settings.h"
#include "store/records/server_rows.h"
#include "store/store.h"

#define PROBE_MS    2000
#define SMALL_BYTES 4096u

static bool is_open(const char *address)
{
    bool is_connected = false;
    const struct fetch_request r = {
        .server = {.name = address}, .timeout_ms = PROBE_MS, .is_sent = &is_connected};
    struct err expected; /* the port wants TLS */
    unsigned status;
    struct buf body;

    buf_init(&body, SMALL_BYTES);
    if (fetch_wait(&r, &status, &body, &expected) == 0)
        is_connected = true;
    buf_done(&body);
    return is_connected;
}

static void remove_scratch(const char *path, struct arena *a)
{
    static const char *const ends[] = {"", "-wal", "-shm", ".lock"};

    for (size_t i = 0; i < COUNT(ends); i++)
        (void)unlink(arena_printf(a, "%s%s", path, ends[i]).p);
}

/* Returns what shows that one runs. A server that has lost etcd has no lease, but serves agents. */
static struct str find_listening(struct store_image *image, const char *work, struct arena *a)
{
    const char *path = server_path(a, work, "servers.db");
    struct server_row *rows = NULL;
    struct store *s = NULL;
    struct err unread;
    size_t count = 0;

    remove_scratch(path, a);
    if (store_restore(image, path, &unread) == 0)
        s = store_open(path, &unread);
    if (s && server_row_list(s, a, &rows, &count, &unread))
        count = 0;
    store_close(s);
    remove_scratch(path, a);
    for (size_t i = 0; rows && i < count; i++) {
        if (!rows[i].is_removed && is_open(arena_str(a, rows[i].link).p))
            return arena_printf(a, "server %.*s is running at %.*s", STR_ARG(rows[i].name),
                                STR_ARG(rows[i].link));
    }
    return STR_NONE;
}

static struct str find_live(const struct etcd_settings *etcd, struct str key, struct arena *a)
{
    struct str name = storage_find_live_server(etcd, key, a);

    if (name.n == 0)
        return STR_NONE;
    return arena_printf(a, "server %.*s is running, as %s in etcd shows", STR_ARG(name),
                        etcd->prefix);
}

static struct str find_running(struct store_image *image, struct str key, const char *work,
                               struct arena *a)
{
    struct etcd_settings etcd;
    struct str sign;

    if (!etcd_settings_of_image(image, a, &etcd))
        return STR_NONE;
    sign = find_listening(image, work, a);
    return sign.n > 0 ? sign : find_live(&etcd, key, a);
}

static int refuse_restore(struct str sign, struct err *err)
{
    if (sign.n == 0)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "%.*s, and a restored server runs alone, so the mesh would split. To restore "
                   "the mesh, stop all its servers first. To replace only this server, use weft "
                   "server join. If no host can reach this machine, as in a drill, add --force",
                   STR_ARG(sign));
}

int other_servers_check(struct store_image *image, struct str key, const char *work,
                        struct err *err)
{
    struct arena a;
    int rc;

    arena_init(&a);
    rc = refuse_restore(find_running(image, key, work, &a), err);
    arena_done(&a);
    return rc;
}

static struct store_image *open_folder(const char *dir, struct arena *a)
{
    const char *path = server_path(a, dir, SERVER_DATABASE);
    struct err damaged;

    return file_exists(path) ? store_image_open_locked(path, &damaged) : NULL;
}

struct str other_servers_find(const char *dir, const char *work, struct arena *a)
{
    struct store_image *image = open_folder(dir, a);
    struct str sign = STR_NONE;
    struct err absent;
    struct buf key;

    buf_init(&key, SMALL_BYTES);
    if (image) {
        bool has_key = file_read(server_path(a, dir, STORAGE_KEY_FILE), &key, &absent) == 0;

        sign = find_running(image, has_key ? buf_str(&key) : STR_NONE, work, a);
    }
    store_image_close(image);
    buf_done(&key);
    return sign;
}

int other_servers_check_folder(const char *dir, const char *work, struct err *err)
{
    struct arena a;
    int rc;

    arena_init(&a);
    rc = refuse_restore(other_servers_find(dir, work, &a), err);
    arena_done(&a);
    return rc;
}

bool other_servers_share_folder(const char *dir)
{
    struct etcd_settings etcd;
    struct store_image *image;
    struct arena a;
    bool is_copy;

    arena_init(&a);
    image = open_folder(dir, &a);
    is_copy = image && etcd_settings_of_image(image, &a, &etcd);
    store_image_close(image);
    arena_done(&a);
    return is_copy;
}

int other_servers_supersede(const char *database, struct store_image *former, struct err *err)
{
    struct etcd_settings etcd;
    struct store *s = NULL;
    struct arena a;
    int rc = 0;

    arena_init(&a);
    if (etcd_settings_of_image(former, &a, &etcd)) {
        s = store_open(database, err);
        rc = s ? server_rows_supersede(s, store_image_epoch(former, &a), err) : -1;
    }
    store_close(s);
    arena_done(&a);
    return rc;
}

int other_servers_supersede_folder(const char *database, const char *dir, struct err *err)
{
    struct store_image *image;
    struct arena a;
    int rc;

    arena_init(&a);
    image = open_folder(dir, &a);
    rc = image ? other_servers_supersede(database, image, err) : 0;
    store_image_close(image);
    arena_done(&a);
    return rc;
}
