#include "cmd/agent/link/pages.h"

#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/message.h"

/* As a JSON string, the text of a page grows by less than half. */
#define PAGE_BYTES (LIMIT_SYNC_FRAME_BYTES / 2)

/* The server sets "paths" only for the admin role. */
bool pages_is_question(const struct node *msg)
{
    return node_path(msg, "query.page") && node_is_true(msg, "paths");
}

void pages_answer(const struct agent_state *a, const struct node *msg, struct buf *out)
{
    struct json_writer w = message_begin(out, MESSAGE_REQUESTS);
    uint64_t number = 0;
    struct buf page;

    if (!str_uint(node_text(msg, "number"), 0, UINT64_MAX, &number))
        number = 0; /* no query has this number */
    json_uint(&w, "number", number);
    json_object(&w, "answer");
    json_array(&w, "items");
    json_object(&w, NULL);
    buf_init(&page, PAGE_BYTES);
    if (!a->hooks->write_page(a->owner, node_text(msg, "query.page"), &page)) {
        json_uint(&w, "status", 404);
        json_cstr(&w, "error", "the agent has no such page");
    } else if (page.failed) {
        json_uint(&w, "status", 413);
        json_cstr(&w, "error", "the page is too large to be sent; run weft report on the host");
    } else {
        json_str(&w, "text", buf_str(&page));
    }
    buf_done(&page);
    json_end(&w);
    json_end(&w);
    json_end(&w);
    json_end(&w);
}
