#include "cmd/host/services/agent_page.h"

#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "proxy/rpc/fetch.h"

#define ANSWER_MS 10000

const struct node *agent_page_try(const struct args *a, struct str path, struct str body,
                                  struct arena *arena)
{
    const struct fetch_request r = {
        .server = {.unix_path = args_path(a, "socket", "WEFT_AGENT_SOCKET", CALL_AGENT_SOCKET)},
        .method = body.n ? STR("POST") : STR("GET"),
        .path = path,
        .host = STR("weft"),
        .body = body,
        .answer_max = LIMIT_APPLY_BYTES,
        .timeout_ms = ANSWER_MS};
    struct node *root = NULL;
    struct buf answer;
    struct err ignored;
    unsigned status;

    buf_init(&answer, LIMIT_APPLY_BYTES);
    if (fetch_wait(&r, &status, &answer, &ignored) || status != 200 ||
        json_read(arena_str(arena, buf_str(&answer)), arena, &root, &ignored))
        root = NULL;
    buf_done(&answer);
    return root;
}
