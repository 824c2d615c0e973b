#include "mesh/base/concat.h"

#include <string.h>

struct str concat(struct arena *a, const struct str *parts, size_t count)
{
    size_t bytes = 0, at = 0;
    char *text;

    for (size_t i = 0; i < count; i++)
        bytes += parts[i].n;
    text = arena_alloc(a, bytes + 1);
    for (size_t i = 0; i < count; i++) {
        if (parts[i].n > 0)
            memcpy(text + at, parts[i].p, parts[i].n);
        at += parts[i].n;
    }
    text[bytes] = '\0';
    return (struct str){text, bytes};
}
