#include "mesh/kinds/object.h"

#include <string.h>

#include "mesh/base/arena.h"
#include "mesh/base/concat.h"
#include "mesh/format/finding_codes.h"
#include "mesh/kinds/kinds.h"

#define DETAIL_MAX 2048

void object_list_add(struct object_list *list, struct arena *a, struct object *o)
{
    if (list->count == list->cap) {
        size_t cap = list->cap ? list->cap * 2 : 16;
        struct object **items = ARENA_ARRAY(a, cap, struct object *);

        if (list->count)
            memcpy(items, list->items, list->count * sizeof(*items));
        list->items = items;
        list->cap = cap;
    }
    list->items[list->count++] = o;
}

int object_older_first(const struct object *a, const struct object *b)
{
    int64_t p = a->meta.created_ms / 1000, q = b->meta.created_ms / 1000;
    int d;

    if (p != q)
        return p < q ? -1 : 1;
    d = str_cmp(a->meta.name, b->meta.name);
    return d ? d : str_cmp(a->meta.ns, b->meta.ns);
}

struct str object_label(struct arena *a, const struct object_meta *m)
{
    if (!m->kind)
        return STR_NONE;
    if (m->name.n == 0)
        return str_from(m->kind->name);
    if (!m->kind->is_namespaced)
        return arena_printf(a, "%s %.*s", m->kind->name, STR_ARG(m->name));
    return CONCAT(a, str_from(m->kind->name), STR(" "), m->ns, STR("/"), m->name);
}

/* Return a hint about invisible characters, or about syntax that INI treats as part of the value.
 */
static struct str hint_of_text(const struct object_meta *m, const struct node *at)
{
    struct str text = at->text;
    size_t found;

    if (str_find(text, STR("\xc2\xa0"), &found))
        return STR(
            "there is a no-break space in it, as web pages have them: write a usual one, or none");
    if (!at->is_unquoted_ini && !str_ends(m->file, STR(".ini")))
        return STR_NONE;
    if (at->is_unquoted_ini && str_has(text, '\n'))
        return STR("an indented line adds a line break: write the value in one line, or put each "
                   "of its lines in double quotes");
    if (str_find(text, STR(" #"), &found) || str_find(text, STR("\t#"), &found))
        return STR("a comment behind a value begins with ';'");
    if (text.n > 1 && str_starts(text, STR("'")) && str_ends(text, STR("'")))
        return STR("leave the quotes out, or write double ones");
    if (at->parent && at->parent->kind == NODE_LIST && str_has(text, ','))
        /* An example, not JSON output */
        return STR("a key is given again for each value of a list, or write it as [\"a\", \"b\"]");
    return STR_NONE;
}

static bool is_suppressed(const struct object_meta *m, enum finding_code code)
{
    return finding_code_is_listed(code, labels_get(&m->annotations, STR(SUPPRESS_ANNOTATION))) ||
           finding_code_is_listed(code,
                                  labels_get(&m->annotations, STR(ISTIO_SUPPRESS_ANNOTATION)));
}

struct finding *object_report_v(struct findings *f, const struct object_meta *m,
                                const struct node *at, enum finding_code code,
                                enum severity severity, const char *fmt, va_list ap)
{
    struct finding *x;
    struct buf text;

    if (severity == SEVERITY_WARNING && is_suppressed(m, code))
        return findings_scratch(f);
    buf_init(&text, DETAIL_MAX);
    buf_vprintf(&text, fmt, ap);
    x = findings_add(f, code, severity, "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
    if (x == f->scratch)
        return x;
    x->file = m->file;
    x->document = m->document;
    x->object = object_label(f->arena, m);
    x->line = at ? at->line : m->line;
    x->column = at ? at->column : m->column;
    x->pointer = at ? node_pointer(f->arena, at) : STR_NONE;
    if (at && at->text.n) /* neither a list nor a map */
        x->hint = hint_of_text(m, at);
    return x;
}

struct finding *object_report(struct findings *f, const struct object_meta *m,
                              const struct node *at, enum finding_code code, enum severity severity,
                              const char *fmt, ...)
{
    struct finding *x;
    va_list ap;

    va_start(ap, fmt);
    x = object_report_v(f, m, at, code, severity, fmt, ap);
    va_end(ap);
    return x;
}

struct str object_namespace(const struct object_meta *m)
{
    return m->kind->id == KIND_NAMESPACE ? m->name : m->ns;
}

int object_compare_age(const void *x, const void *y)
{
    const struct object *const *a = x, *const *b = y;

    return object_older_first(*a, *b);
}
