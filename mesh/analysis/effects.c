/* What the tables of settings without effect share. */
#include "mesh/analysis/parts.h"

const struct node *effects_next_setting(const struct node *message, struct str *paths)
{
    struct str path, name;

    while (message && str_next(paths, ' ', &path)) {
        const struct node *n = message;

        if (str_eq(path, STR(".")))
            return message;
        while (n && str_next(&path, '.', &name))
            n = node_get(n, name);
        if (n && n->kind != NODE_NULL && !(n->kind == NODE_LIST && n->count == 0) &&
            !(n->kind == NODE_BOOL && str_eq(n->text, STR("false"))))
            return n;
    }
    return NULL;
}

void effects_warn(const struct check *c, const struct node *setting, const char *reason,
                  const char *hint, bool is_unsafe)
{
    UNSAFE_IF(is_unsafe, c, FIND_NO_EFFECT, setting, "%.*s has no effect: %s",
              STR_ARG(setting->key), reason)
        ->hint = str_from(hint);
}
