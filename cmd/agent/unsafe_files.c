#include "cmd/agent/unsafe_files.h"

#include "mesh/base/limits.h"
#include "mesh/os/problems.h"

static struct str key_of(const struct finding *x, struct arena *a)
{
    return arena_printf(a, "%.*s %.*s", STR_ARG(x->object), STR_ARG(x->detail));
}

void unsafe_files_refuse_new(const struct unsafe_files *u, struct findings *f)
{
    bool has_new = f->unsafe > u->count;

    for (const struct finding *x = f->first; x && u->count <= LIMIT_FINDINGS; x = x->next)
        has_new |= x->is_unsafe && !map_get(&u->known, key_of(x, f->arena));
    if (has_new)
        findings_refuse_unsafe(f);
}

static void raise_problem(struct problem **slot, const struct finding *x, struct arena *a)
{
    struct buf text;

    buf_init(&text, PROBLEM_TEXT_MAX);
    finding_print_unsafe(x, arena_printf(a, "the agent's log about %.*s", STR_ARG(x->file)), &text);
    problem_raise(slot, PROBLEM_UNSAFE_DOCUMENT, "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
}

void unsafe_files_set(struct unsafe_files *u, const struct findings *f)
{
    struct str last = STR_NONE;
    size_t shown = 0;

    map_done(&u->known);
    u->count = f->unsafe;
    for (const struct finding *x = f->first; x; x = x->next) {
        if (!x->is_unsafe)
            continue;
        map_put(&u->known, key_of(x, f->arena), u);
        if (shown < UNSAFE_FILES_SHOWN && !str_eq(x->object, last)) {
            raise_problem(&u->problems[shown], x, f->arena);
            shown++;
        }
        last = x->object;
    }
    for (; shown < UNSAFE_FILES_SHOWN; shown++)
        problem_clear(&u->problems[shown]);
}

void unsafe_files_done(struct unsafe_files *u)
{
    unsafe_files_set(u, &(struct findings){0});
}
