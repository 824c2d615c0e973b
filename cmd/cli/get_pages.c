#include "cmd/cli/get_pages.h"

#include "cmd/common/tell.h"
#include "mesh/format/json.h"

/* of revisions and audit, without --limit */
#define PAGE_MAX 5000u /* that the server gives */

/* Add the items of the latest response to the list, which then has its "continue". */
static struct node *join_page(struct call *c, const struct node *list)
{
    struct node *joined = node_new(&c->arena, NODE_MAP), *items = node_get(list, STR("items"));
    const struct node *more = node_get(c->root, STR("items"));

    for (struct node *n = more ? more->first : NULL, *next; n; n = next) {
        next = n->next;
        n->next = NULL;
        node_append(items, n);
    }
    for (struct node *n = c->root ? c->root->first : NULL, *next; n; n = next) {
        next = n->next;
        node_set(joined, n->key, n == more ? items : n);
        joined->last->next = NULL;
    }
    return joined;
}

static int read_limit(const struct args *a, size_t *limit)
{
    uint64_t value = *limit;

    if (args_has(a, "limit") &&
        !str_uint(str_from(args_text(a, "limit", "")), 0, INT32_MAX, &value)) {
        return tell_error(&a->user, -1, "--limit is a number of items, or 0 for all");
    }
    *limit = (size_t)value;
    return 0;
}

int get_pages(struct call *c, struct str path, size_t limit)
{
    struct str next = str_from(args_text(c->args, "continue", NULL));
    struct node *list = NULL, *items = NULL;
    int code;

    if (read_limit(c->args, &limit))
        return EXIT_USAGE;
    do {
        struct buf target;

        buf_init(&target, GET_PATH_BYTES);
        buf_add(&target, path);
        if (limit)
            get_add_query(
                &target, "limit",
                arena_printf(&c->arena, "%zu", MIN(limit - (items ? items->count : 0), PAGE_MAX)));
        if (next.n)
            get_add_query(&target, "continue", next);
        buf_clear(&c->body);
        code = call_ask_json(c, "GET", buf_str(&target));
        buf_done(&target);
        if (code >= 0)
            return code;
        list = c->root = items ? join_page(c, list) : c->root;
        if (items) /* the text of the last page is not the whole list */
            buf_clear(&c->body);
        items = node_get(list, STR("items"));
        next = node_text(list, "continue");
    } while (items && next.n && (limit == 0 || items->count < limit));
    if (c->body.n == 0 && list) {
        json_write(list, 2, &c->body);
        buf_addc(&c->body, '\n');
    }
    return -1;
}
