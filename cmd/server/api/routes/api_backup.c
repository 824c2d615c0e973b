/* POST /v1/backup. A child process runs `weft backup -`: a second opening of the database in this
 * process would release the server's locks when it is closed. */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/activity.h"
#include "mesh/base/mem.h"
#include "mesh/os/offload.h"
#include "mesh/os/spawn.h"
#include "store/store.h"

struct backup {
    char *config_dir;
    struct buf file, errors;
    bool has_failed;
    struct err err;
};

static void make(void *data)
{
    struct backup *b = data;
    const char *const argv[] = {SPAWN_SELF,    "backup",    "-",     "--config-dir",
                                b->config_dir, "--context", "local", NULL};
    struct spawn s = spawn_command(argv);
    int status = 0;

    s.in = SPAWN_NULL;
    b->has_failed = spawn_run(&s, BACKUP_REMOTE_MS, &b->file, &b->errors, &status, &b->err) != 0;
    if (!b->has_failed && status != 0) {
        b->has_failed = true;
        (void)err_set(&b->err, ERR_IO, "%.*s", STR_ARG(str_trim(buf_str(&b->errors))));
    }
}

static void release(void *data)
{
    struct backup *b = data;

    buf_done(&b->file);
    buf_done(&b->errors);
    mem_free(b->config_dir);
    mem_free(b);
}

static void on_gone(struct serve_request *r)
{
    struct api *api = r->user;

    api->backup_request = NULL;
}

static void on_made(void *owner, void *data, const struct err *failure)
{
    struct api *api = owner;
    struct serve_request *r = api->backup_request;
    const struct backup *b = data;

    api->backup = NULL;
    api->backup_request = NULL;
    if (!r)
        return;
    r->on_gone = NULL;
    if (failure || b->has_failed)
        reply_err(r, failure ? failure : &b->err);
    else
        serve_answer(r, 200, "application/octet-stream", buf_str(&b->file));
}

static int check_request(struct api_call *c, struct err *err)
{
    if (!c->server->settings.has_remote_backup)
        return err_set(err, ERR_CONFLICT,
                       "this server gives no backups by the API, because they hold all keys of the "
                       "mesh: set remote_backup = on in its server.ini and restart it");
    if (store_is_stale(c->server->store))
        return err_set(err, ERR_IO, "this server has lost contact with etcd: use another one");
    return c->api->backup ? err_set(err, ERR_CONFLICT, "another backup is being made: try again")
                          : 0;
}

void api_backup(struct api_call *c)
{
    struct activity_event event = {0};
    struct backup *b;
    struct err err;

    if (check_request(c, &err)) {
        reply_err(c->r, &err);
        return;
    }
    role_audit(c->server, c->r, "backup.fetch", &c->arena, &event.row);
    event.row.object = arena_printf(&c->arena, "server %s", c->server->name);
    activity_add(c->server->activity, &event);
    b = MEM_NEW(struct backup);
    b->config_dir = str_dup(str_from(c->server->config_dir));
    buf_init(&b->file, BACKUP_REMOTE_BYTES);
    buf_init(&b->errors, ERR_TEXT_MAX);
    c->r->user = c->api;
    c->r->on_gone = on_gone;
    c->api->backup_request = c->r;
    c->api->backup =
        offload_start(c->server->loop, &(struct offload_job){STR("the backup"), b, make, release},
                      0, on_made, c->api);
}

void api_cancel_backup(struct api *api)
{
    offload_cancel(api->backup);
    api->backup = NULL;
}
