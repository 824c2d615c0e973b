#include "proxy/http/received_path.h"

#include "proxy/auth/authorize.h"
#include "proxy/auth/limit_match.h"
#include "proxy/auth/path.h"
#include "proxy/auth/variants.h"
#include "proxy/http/route.h"

static bool is_subject_to(const struct authorizer *a, const struct stream_info *s)
{
    for (size_t i = 0; i < a->rule_count; i++) {
        if (!a->rules[i].is_tcp && !a->rules[i].is_dry_run && authorize_find(&a->rules[i], s))
            return true;
    }
    return false;
}

/* Has code that cannot be asked again judged or changed the path? */
static bool is_judged_by_others(const struct stream_info *s, struct str received)
{
    const struct listener *l = s->listener;
    struct str normal;

    for (size_t i = 0; i < l->authorizer_count; i++) {
        if (l->authorizers[i].protocol != AUTHORIZER_PASSWORD &&
            is_subject_to(&l->authorizers[i], s))
            return true;
    }
    return l->extension_count > 0 ||
           !path_normalise(snapshot_path_mode(s->rules, l->kind), received, s->arena, &normal) ||
           !str_eq(normal, http_path_only(s->stream->in_head.path));
}

static bool has_route(const struct stream_info *s, const struct route *route)
{
    const struct http_head *h = &s->stream->in_head;
    const struct route *found = NULL;
    struct str awaited = STR_NONE;
    const struct vhost *v;

    if (!s->listener->http)
        return true;
    v = snapshot_vhost(s->rules, s->listener, h->authority, &awaited);
    return v && route_find(v, h, s, &found) == MATCH_YES && found == route;
}

/* Would the request have passed with this target, by the same route and no further checks? */
static bool is_accepted(const struct stream_info *s, const struct route *route, struct str target)
{
    struct stream *stream = ARENA_NEW(s->arena, struct stream);
    struct stream_info *other = ARENA_NEW(s->arena, struct stream_info);
    const struct listener *l = s->listener;

    stream->in_head = s->stream->in_head;
    stream->in_head.path = target;
    *other = *s;
    other->stream = stream;
    for (size_t i = 0; i < l->authorizer_count; i++) {
        if (is_subject_to(&l->authorizers[i], other) && !is_subject_to(&l->authorizers[i], s))
            return false;
    }
    for (size_t i = 0; i < l->limit_count; i++) {
        if (limit_matches(other, &l->limits[i]) && !limit_matches(s, &l->limits[i]))
            return false;
    }
    return has_route(other, route) && authorize(l->policies, l->policy_count, other, NULL, NULL);
}

static bool is_slash(char c)
{
    return c == '/' || c == '\\';
}

/* Return what remains of a path for a parser of URLs, which takes the "a" of "//a/b" for a host. */
static struct str without_authority(struct str path)
{
    size_t at = 0;

    while (at < path.n && is_slash(path.p[at]))
        at++;
    if (at < 2)
        return path;
    while (at < path.n && !is_slash(path.p[at]))
        at++;
    return at < path.n ? str_sub(path, at, path.n) : STR("/");
}

/* Make a target of a path, whose first byte may be a backslash, and the request's query. */
static struct str with_query_of(const struct stream_info *s, struct str path)
{
    const struct str target = s->stream->in_head.path;
    const struct str query = str_sub(target, http_path_only(target).n, target.n);

    return arena_printf(s->arena, "/%.*s%.*s", STR_ARG(str_sub(path, 1, path.n)), STR_ARG(query));
}

/* Return the path on which to rewrite a prefix: normalized, but with the client's slashes. Those at
 * the end of the prefix are merged all the same, or the result could begin with "//". */
static struct str with_slashes(const struct stream_info *s, const struct route *route,
                               struct str path)
{
    const struct str normal = s->stream->in_head.path;
    const size_t end = route->rewrite.prefix_bytes;
    struct str kept;
    size_t at;

    if (route->rewrite.kind != PATH_PREFIX || !path_normalise(PATH_BASE, path, s->arena, &kept) ||
        str_find(str_sub(kept, 0, end + 2), STR("//"), &at))
        return normal;
    kept = with_query_of(s, kept);
    return is_accepted(s, route, kept) ? kept : normal;
}

struct str received_path_choose(const struct stream_info *s, const struct route *route,
                                struct str received)
{
    const struct str normal = s->stream->in_head.path, path = http_path_only(received);
    const struct str rest = without_authority(path), target = with_query_of(s, path);

    /* Applications resolve ".." in more ways than could be tried here. */
    if (variants_have_parent_segment(path, s->arena))
        return normal;
    if (is_judged_by_others(s, path))
        return normal;
    if (route->rewrite.kind != PATH_KEEP)
        return with_slashes(s, route, path);
    if (!str_eq(rest, path) && !is_accepted(s, route, with_query_of(s, rest)))
        return normal;
    return is_accepted(s, route, target) ? target : normal;
}
