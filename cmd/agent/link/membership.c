#include "cmd/agent/link/membership.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

static const struct state_file file = {
    .name = "membership.json",
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable =
        "this host cannot prove its membership to a server that was restored from a backup",
    .if_unsaved = "a server that is restored from a backup may not know this host",
};

void membership_keep(const struct agent_state *a, const struct node *msg)
{
    static const char *const members[] = {"epoch", "row", "seal"};
    struct json_writer w;
    struct buf text;

    buf_init(&text, file.max_bytes);
    w = json_writer(&text);
    json_object(&w, NULL);
    for (size_t i = 0; i < COUNT(members); i++)
        json_str(&w, members[i], node_text(msg, members[i]));
    json_end(&w);
    (void)state_file_update(a->files, &file, &text, NULL);
    buf_done(&text);
}

struct fetch *membership_present(const struct agent_state *a, fetch_fn *done, void *arg)
{
    struct fetch *f = NULL;
    struct state_json saved;

    if (state_file_load(a->files, &file, &saved))
        f = a->uplink->call(a->uplink, true, "POST", "/v1/agent/membership", buf_str(&saved.text),
                            done, arg);
    state_json_done(&saved);
    return f;
}
