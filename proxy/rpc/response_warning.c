#include "proxy/rpc/response_warning.h"

#include "mesh/format/json.h"

static void add_lines(struct str text, const struct node *warnings, struct buf *out)
{
    buf_add(out, text);
    if (text.n > 0 && !str_ends(text, STR("\n")))
        buf_addc(out, '\n');
    for (const struct node *n = warnings->first; n; n = n->next)
        buf_printf(out, "warning: %.*s\n", STR_ARG(n->text));
}

static struct node *make_item(struct str sentence, enum warning_form form, struct arena *a)
{
    struct node *finding;

    if (form == WARNING_SENTENCE)
        return node_string(a, sentence);
    finding = node_new(a, NODE_MAP);
    node_set(finding, STR("code"), node_string(a, arena_printf(a, "WEFT%d", FIND_WARNING)));
    node_set(finding, STR("severity"), node_string(a, STR("warning")));
    node_set(finding, STR("detail"), node_string(a, sentence));
    return finding;
}

static void add_to_object(struct node *root, const struct node *warnings, enum warning_form form,
                          struct arena *a)
{
    struct node *member = node_get(root, STR("warnings"));
    struct buf lines;

    if (member && member->kind == NODE_STRING) {
        buf_init(&lines, SIZE_MAX);
        add_lines(member->text, warnings, &lines);
        member->text = arena_str(a, buf_str(&lines));
        buf_done(&lines);
        return;
    }
    if (!member) {
        member = node_new(a, NODE_LIST);
        node_set(root, STR("warnings"), member);
    }
    for (const struct node *n = warnings->first; n; n = n->next)
        node_append(member, make_item(n->text, form, a));
}

void response_warning_add(struct str body, bool is_json, const struct node *warnings,
                          enum warning_form form, struct buf *out)
{
    struct node *root;
    struct arena a;
    struct err too_large;

    arena_init(&a);
    if (!is_json) {
        add_lines(body, warnings, out);
    } else if (json_read(body, &a, &root, &too_large) || root->kind != NODE_MAP) {
        buf_add(out, body);
    } else {
        add_to_object(root, warnings, form, &a);
        json_write(root, 0, out);
        buf_addc(out, '\n');
    }
    arena_done(&a);
}
