#include "mesh/format/ignore.h"

#include <fnmatch.h>

#include "mesh/base/mem.h"

static bool name_matches(struct str pattern, struct str name)
{
    char *p = str_dup(pattern), *n = str_dup(name);
    bool does = fnmatch(p, n, 0) == 0;

    mem_free(p);
    mem_free(n);
    return does;
}

/* After a mismatch, only the last ** needs to take one more name. */
static bool path_matches(struct str pattern, struct str path)
{
    struct str after_stars = STR_NONE, retry = STR_NONE, part, name;

    while (pattern.n > 0 || path.n > 0) {
        bool has_part = str_next(&pattern, '/', &part);

        if (has_part && str_eq(part, STR("**"))) {
            if (pattern.n == 0)
                return path.n > 0;
            after_stars = pattern;
            retry = path;
        } else if (!has_part || !str_next(&path, '/', &name) || !name_matches(part, name)) {
            if (!str_next(&retry, '/', &name))
                return false;
            pattern = after_stars;
            path = retry;
        }
    }
    return true;
}

static bool line_matches(struct str line, struct str path, bool is_folder)
{
    struct str parent;

    if (str_ends(line, STR("/"))) {
        if (!is_folder)
            return false;
        line.n--;
    }
    if (str_has(line, '/'))
        return path_matches(str_sub(line, line.p[0] == '/', line.n), path);
    while (str_cut(&path, '/', &parent))
        continue;
    return name_matches(line, path);
}

enum ignore_verdict ignore_match(struct str text, struct str path, bool is_folder)
{
    enum ignore_verdict verdict = IGNORE_NO_MATCH;
    struct str line;

    while (str_next(&text, '\n', &line)) {
        bool includes;

        line = str_trim(line);
        if (line.n == 0 || line.p[0] == '#')
            continue;
        includes = line.p[0] == '!';
        if (line_matches(str_sub(line, includes, line.n), path, is_folder))
            verdict = includes ? IGNORE_INCLUDED : IGNORE_EXCLUDED;
    }
    return verdict;
}
