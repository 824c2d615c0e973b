#include "mesh/snapshot/route_index.h"

#include "mesh/expr/regex_key.h"
#include "mesh/snapshot/snapshot.h"

void route_index_build(struct vhost *v)
{
    struct route_index index = {.first_refusal = v->route_count};
    struct text_index_builder b = {0};

    if (v->index.paths || v->route_count == 0)
        return;
    for (size_t i = 0; i < v->route_count; i++) {
        const struct route *r = &v->routes[i];
        const struct match_string *path = &r->match.path;
        struct text_key key = {0};

        if (path->kind == MATCH_EXACT || path->kind == MATCH_PREFIX)
            text_key_add(&key, path->text);
        if (path->kind == MATCH_EXACT)
            text_key_add_end(&key);
        if (path->kind == MATCH_REGEX && path->regex) /* otherwise every request fails at it */
            key = regex_key(path->text);
        text_index_add(&b, &key, i);
        if (r->fault || r->action == ROUTE_DIRECT_RESPONSE)
            index.first_refusal = MIN(index.first_refusal, i);
    }
    index.paths = text_index_build(&b, &v->part.arena);
    v->index = index;
}
