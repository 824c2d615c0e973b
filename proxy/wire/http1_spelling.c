/* Preserves the case of HTTP/1 field names. Names are lower case internally, so those with capitals
 * are recorded when a head is parsed and restored when it is written.
 */
#include <string.h>

#include "mesh/base/bounded.h"
#include "proxy/wire/http1_parts.h"

static bool has_capital(struct str name)
{
    for (size_t i = 0; i < name.n; i++) {
        if (name.p[i] >= 'A' && name.p[i] <= 'Z')
            return true;
    }
    return false;
}

/* Consume a line and return the name before its colon; empty for a folded line. */
static struct str next_field_name(struct str *rest)
{
    struct str line, name;

    if (!str_cut(rest, '\n', &line))
        line = *rest, *rest = STR_NONE;
    if (line.n == 0 || line.p[0] == ' ' || line.p[0] == '\t' || !str_cut(&line, ':', &name))
        return STR_NONE;
    return str_trim(name);
}

const struct http_spelling *http1_note_spelling(struct str head, struct arena *a)
{
    struct http_spelling *s = ARENA_NEW(a, struct http_spelling);
    struct str rest = head, start;
    size_t count = 0;

    (void)str_cut(&rest, '\n', &start);
    for (struct str left = rest; left.n > 0;)
        count += has_capital(next_field_name(&left));
    s->names = ARENA_ARRAY(a, count + 1, struct str);
    while (rest.n > 0) {
        struct str name = next_field_name(&rest);

        if (has_capital(name))
            NEXT_SLOT(s->names, s->count, count) = arena_str(a, name);
    }
    return s;
}

void http1_put_spelling(const struct http_spelling *s, char *head, size_t n)
{
    struct str rest = {head, n}, start;

    (void)str_cut(&rest, '\n', &start);
    while (rest.n > 0) {
        char *at = head + (n - rest.n);
        struct str name = next_field_name(&rest);

        for (size_t i = 0; i < s->count && name.n > 0; i++) {
            if (str_eq_nocase(s->names[i], name)) {
                memcpy(at, s->names[i].p, name.n);
                break;
            }
        }
    }
}
