#include "cmd/server/offline/copy_check.h"

#include "cmd/server/storage/storage.h"
#include "mesh/base/limits.h"
#include "mesh/os/file.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/http1.h"

#define ASK_MS 15000

static bool has_warned; /* a command asks once */

static void on_head(const struct http_head *answer)
{
    struct str field;

    has_warned = http_get(answer, STR("warning"), &field);
}

/* Any request waits for the barrier, and its response has a warning if that fails. */
bool copy_make_current(const struct server_settings *s, struct arena *a)
{
    const struct fetch_request r = {.server = {.unix_path = server_socket_path(s)},
                                    .path = STR("/v1/whoami"),
                                    .host = STR("weft"),
                                    .answer_max = LIMIT_API_BODY_BYTES,
                                    .timeout_ms = ASK_MS,
                                    .on_head = on_head};
    unsigned status = 0;
    struct buf body;
    struct err err;
    bool is_current;

    if (!file_exists(server_path(a, s->state_dir, STORAGE_KEY_FILE)))
        return true;
    buf_init(&body, LIMIT_API_BODY_BYTES);
    is_current = fetch_wait(&r, &status, &body, &err) == 0 && status < 500 && !has_warned;
    buf_done(&body);
    return is_current;
}
