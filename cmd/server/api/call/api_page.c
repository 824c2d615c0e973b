#include "cmd/server/api/call/api_page.h"

#include <stdlib.h>

#include "mesh/base/text.h"
#include "store/records/revision.h"
#include "store/store.h"

#define NUMBERED_PAGE 500u /* rows for a request without a limit */

const char *const api_page_query[] = {"limit", "continue", NULL};

bool api_page_read(struct api_call *c, size_t limit, struct api_page *out)
{
    struct str text;
    uint64_t value = limit;

    *out = (struct api_page){0};
    if (reply_query(c->r, STR("limit"), &c->arena, &text) &&
        !str_uint(text, 1, API_PAGE_MAX, &value)) {
        reply_problem(c->r, 400, "Bad Request",
                      arena_printf(&c->arena, "limit is a number from 1 to %u", API_PAGE_MAX).p);
        return false;
    }
    out->limit = (size_t)value;
    if (reply_query(c->r, STR("continue"), &c->arena, &text) &&
        (text.n > STORE_KEY_BYTES || !base64url_decode_arena(text, &c->arena, &out->after))) {
        reply_problem(c->r, 400, "Bad Request", "continue is the value from the page before");
        return false;
    }
    return true;
}

void api_page_continue(struct api_call *c, struct api_page *p, struct str key)
{
    struct buf b;

    buf_init(&b, 2 * key.n + 4);
    base64url_encode(&b, key.p, key.n);
    p->next = arena_str(&c->arena, buf_str(&b));
    buf_done(&b);
}

bool api_page_read_numbered(struct api_call *c, struct api_page *out, int64_t *before)
{
    *before = 0;
    if (!api_page_read(c, NUMBERED_PAGE, out))
        return false;
    if (out->after.n == 0 || str_int(out->after, 1, INT64_MAX, before))
        return true;
    reply_problem(c->r, 400, "Bad Request", "continue is the value from the page before");
    return false;
}

void api_page_continue_before(struct api_call *c, struct api_page *p, int64_t number)
{
    api_page_continue(c, p, arena_printf(&c->arena, "%lld", (long long)number));
}

static bool is_whole(const struct api_page *p)
{
    return p->limit == SIZE_MAX && p->after.n == 0;
}

size_t api_page_cut_sorted(struct api_call *c, struct api_page *p, api_page_key_fn *key_of,
                           const void *items, size_t *count)
{
    size_t first = 0, end = *count;

    if (is_whole(p))
        return 0;
    while (first < end) {
        const size_t middle = first + (end - first) / 2;

        if (str_cmp(key_of(items, middle, &c->arena), p->after) <= 0)
            first = middle + 1;
        else
            end = middle;
    }
    *count -= first;
    if (*count > p->limit) {
        *count = p->limit;
        api_page_continue(c, p, key_of(items, first + *count - 1, &c->arena));
    }
    return first;
}

static struct str key_at(const void *keys, size_t index, struct arena *a)
{
    (void)a;
    return ((const struct str *)keys)[index];
}

size_t api_page_cut(struct api_call *c, struct api_page *p, struct str *keys, size_t *count)
{
    if (!is_whole(p))
        qsort(keys, *count, sizeof(*keys), str_compare);
    return api_page_cut_sorted(c, p, key_at, keys, count);
}

struct json_writer *api_page_begin(struct api_call *c, const struct api_page *p)
{
    struct json_writer *w = api_begin(c);

    json_cstr(w, "kind", "List");
    json_int(w, "revision", revision_current(c->server->revisions));
    json_str_if(w, "continue", p->next);
    json_array(w, "items");
    return w;
}
