#include "proxy/auth/limit_match.h"

#include "mesh/snapshot/snapshot.h"
#include "proxy/auth/variants.h"
#include "proxy/telemetry/attributes.h"

/* A client must not escape a limit by another spelling of the path. */
static bool has_path_prefix(const struct stream_info *s, struct str prefix)
{
    static const struct attribute_ref attribute = {.id = ATTRIBUTE_REQUEST_URL_PATH};
    const struct str path = http_path_only(s->stream->in_head.path);
    bool found = str_starts_nocase(path, prefix);

    for (const struct variant *v = variants_of(s, &attribute, path); v && !found; v = v->next)
        found = str_starts_nocase(v->text, prefix);
    return found;
}

bool limit_matches(const struct stream_info *s, const struct limit *l)
{
    return (l->rule.n == 0 || str_eq(l->rule, s->rule)) &&
           (l->path_prefix.n == 0 || has_path_prefix(s, l->path_prefix));
}
