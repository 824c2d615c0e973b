#include "cmd/ctl/audit.h"

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/time_flag.h"
#include "mesh/base/text.h"

#define TIME_BYTES 64u

static int add_time(const struct args *a, const char *flag, struct buf *path)
{
    struct buf text;
    int64_t wall_ms = 0;

    if (!args_has(a, flag))
        return 0;
    if (!time_flag_read(a, flag, &wall_ms))
        return -1;
    buf_init(&text, TIME_BYTES);
    time_format(&text, wall_ms, true);
    get_add_query(path, flag, buf_str(&text));
    buf_done(&text);
    return 0;
}

int audit_add_filters(const struct args *a, struct buf *path)
{
    static const char *const texts[] = {"actor", "action", "object"};

    for (size_t i = 0; i < COUNT(texts); i++) {
        if (args_has(a, texts[i]))
            get_add_query(path, texts[i], str_from(args_text(a, texts[i], "")));
    }
    return add_time(a, "since", path) || add_time(a, "until", path) ? -1 : 0;
}

void audit_note_no_match(const struct call *c)
{
    const struct node *items = node_get(c->root, STR("items"));

    if (args_has(c->args, "action") && items && items->count == 0)
        fprintf(
            stderr,
            "weft: no row fits; check that \"%s\" is an action, as in the column ACTION of weft "
            "get audit\n",
            args_text(c->args, "action", ""));
}

static void print_result(const struct node *root)
{
    if (!node_is_true(root, "whole")) {
        screen_print(node_text(root, "detail"));
        putchar('\n');
        return;
    }
    printf("the chain is whole: %.*s rows; the last is row %.*s, with the hash %.*s\n",
           STR_ARG(node_text(root, "rows")), STR_ARG(node_text(root, "last")),
           STR_ARG(node_text(root, "hash")));
}

int audit_verify(const struct args *a)
{
    struct call c;
    bool is_json;
    int code;

    if (args_refuse(a, AUDIT_FILTERS " limit continue", "with --verify") ||
        !args_wants_json(a, &is_json))
        return EXIT_USAGE;
    call_init(&c, a);
    code = call_ask_json(&c, "GET", STR("/v1/audit/chain"));
    if (code >= 0)
        return call_done(&c, code);
    if (!output_response(a, &c.body))
        print_result(c.root);
    return call_done(&c, node_is_true(c.root, "whole") ? EXIT_DONE : EXIT_FINDINGS);
}
