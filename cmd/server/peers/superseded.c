/* Servers that return after the mesh was recovered or restored without them. With a majority of
 * their etcd they would form a second mesh.
 *
 * Every call to another server, at either of its ports, names the caller's epoch. A server that has
 * taken the place of that epoch says so in its response. The caller notes that in a file and stops,
 * and does not start again while it has that epoch. The new servers call nobody, so a restore on a
 * machine that the others do not know has no effect on them.
 */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "proxy/rpc/fetch.h"
#include "proxy/rpc/serve.h"

#define FIELD      "weft-supersedes"
#define MARK_FILE  "superseded" /* in the state folder; it has the epoch */
#define MARK_BYTES 256u

void peers_tell_superseded(const struct server_state *s, struct serve_request *r)
{
    struct str epoch;

    if (http_get(r->head, STR(PEERS_EPOCH_FIELD), &epoch) &&
        server_rows_is_superseded(s->store, epoch))
        serve_header(r, FIELD, epoch);
}

void superseded_take_answer(struct peer *x, const struct fetch_answer *answer)
{
    const struct server_state *s = x->peers->server;
    struct str epoch;
    struct arena a;
    struct err err;

    if (!http_get(answer->head, STR(FIELD), &epoch) ||
        !str_eq(epoch, str_from(store_epoch(s->store))))
        return;
    arena_init(&a);
    if (file_write(server_path(&a, s->settings.state_dir, MARK_FILE), epoch, 0600, &err))
        log_warn("this server would start again, although it is superseded: %s", err.text);
    arena_done(&a);
    x->peers->is_superseded = true;
    loop_stop(s->loop);
}

/* A mark that cannot be read counts. */
static bool is_marked(const char *path, const char *epoch)
{
    struct err unread;
    struct buf text;
    bool is_own;

    if (file_is_absent(path))
        return false;
    buf_init(&text, MARK_BYTES);
    is_own = file_read_within(path, &text, &unread) || str_eq(buf_str(&text), str_from(epoch));
    buf_done(&text);
    return is_own;
}

int peers_check_superseded(const struct peers *p, struct err *err)
{
    const struct server_state *s = p->server;
    const char *path;
    struct arena a;
    int rc = 0;

    if (!store_is_shared(s->store))
        return 0;
    arena_init(&a);
    path = server_path(&a, s->settings.state_dir, MARK_FILE);
    if (p->is_superseded || is_marked(path, store_epoch(s->store)))
        rc = err_set(err, ERR_MISSING,
                     "the mesh was recovered or restored on another server, without this one: to "
                     "add it again, run weft server join TOKEN --replace --start. To go on with "
                     "the former servers instead, stop the new ones, and delete %s",
                     path);
    arena_done(&a);
    return rc;
}
