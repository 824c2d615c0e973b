#include "mesh/view/without_secrets.h"

#include <string.h>

#include "mesh/catalog/unusable_keys.h"
#include "mesh/document/redact.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/request_authentication.h"

static void *strip_authentication(const struct request_authentication *from, struct arena *a)
{
    struct request_authentication *to = NULL;

    for (size_t i = 0; i < from->rules_count; i++) {
        if (from->rules[i].jwks.n == 0 || redact_is_public_key_set(from->rules[i].jwks))
            continue;
        if (!to) {
            to = arena_copy(a, from, sizeof(*from));
            to->rules = arena_copy(a, from->rules, from->rules_count * sizeof(*from->rules));
        }
        to->rules[i].jwks = unusable_keys(a);
    }
    return to;
}

const struct object *without_secrets(const struct object *o, struct arena *a)
{
    enum kind_id kind = o->meta.kind->id;
    struct object copy = {.meta = o->meta};

    if (kind == KIND_REQUEST_AUTHENTICATION)
        copy.spec = strip_authentication(o->spec, a);
    else if (o->meta.kind->filter)
        copy.spec = o->meta.kind->filter->without_secrets(o, a);
    return copy.spec ? arena_copy(a, &copy, sizeof(copy)) : NULL;
}
