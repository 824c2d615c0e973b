#include "mesh/expr/cel_names.h"

#define STEPS_MAX 12u

/* The members of a path that are not yet consumed. */
struct steps {
    const struct str *at, *end;
};

struct alias {
    const char *name, *meant;
};

static const struct alias peer_fields[] = {
    {"workload_name", "workload"},
    {"cluster_id", "cluster"},
};

/* The labels that agents tell each other. */
static const struct alias peer_labels[] = {
    {"app", "app"},
    {"app.kubernetes.io/name", "service"},
    {"service.istio.io/canonical-name", "service"},
    {"version", "version"},
    {"app.kubernetes.io/version", "revision"},
    {"service.istio.io/canonical-revision", "revision"},
    {"topology.istio.io/network", "cluster"},
};

/* Envoy had these before it had `xds`. */
static const struct alias bare_names[] = {
    {"cluster_name", "xds.cluster_name"},
    {"route_name", "xds.route_name"},
    {"listener_direction", "xds.listener_direction"},
};

static struct str meant_by(const struct alias *rows, size_t count, struct str name,
                           struct str otherwise)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(name, str_from(rows[i].name)))
            return str_from(rows[i].meant);
    }
    return otherwise;
}

/* Returns the number of members, or 0 if there are too many. */
static size_t split(struct str path, struct str out[STEPS_MAX])
{
    size_t count = 0;

    while (path.n > 0) {
        bool is_index = path.p[0] == '[';
        size_t from = is_index || path.p[0] == '.', to = from;

        if (count == STEPS_MAX)
            return 0;
        while (to < path.n && !str_has(is_index ? STR("]") : STR(".["), path.p[to]))
            to++;
        out[count++] = str_sub(path, from, to - from);
        path = str_sub(path, to + is_index, path.n);
    }
    return count;
}

static bool take(struct steps *s, const char *name)
{
    bool is_next = s->at < s->end && str_eq(*s->at, str_from(name));

    s->at += is_next;
    return is_next;
}

static struct str joined(struct arena *a, const struct str *at, const struct str *end,
                         const char *separator)
{
    struct str text = STR_NONE;

    for (const struct str *first = at; at < end; at++)
        text =
            arena_printf(a, "%.*s%s%.*s", STR_ARG(text), at > first ? separator : "", STR_ARG(*at));
    return text;
}

static bool is_peer(struct str name)
{
    return str_eq(name, STR("upstream_peer")) || str_eq(name, STR("downstream_peer"));
}

/* PEER.app, PEER.labels['app'] or PEER.labels['app'].value. The peer alone is there for has(). */
static bool find_of_peer(struct arena *a, struct str peer, struct steps s,
                         struct attribute_ref *out)
{
    struct str field = STR("workload");

    if (take(&s, "labels")) {
        if (s.at == s.end)
            return false;
        field = meant_by(peer_labels, COUNT(peer_labels), *s.at++, STR_NONE);
        (void)take(&s, "value"); /* it may be left out */
    } else if (s.at < s.end) {
        field = meant_by(peer_fields, COUNT(peer_fields), *s.at, *s.at);
        s.at++;
    }
    return s.at == s.end &&
           attribute_find(BY_PATH, arena_printf(a, "%.*s.%.*s", STR_ARG(peer), STR_ARG(field)),
                          out);
}

static bool find_member(struct arena *a, enum attribute_naming by, struct str map, struct str key,
                        struct attribute_ref *out)
{
    return attribute_find(by, arena_printf(a, "%.*s[%.*s]", STR_ARG(map), STR_ARG(key)), out);
}

/* Keys of modules begin with "wasm.", as those of peers did before Istio 1.24. */
static bool find_in_state(struct arena *a, struct steps s, struct attribute_ref *out)
{
    static const struct str prefix = STR_INIT("wasm.");
    struct str key = *s.at++, bare = str_starts(key, prefix) ? str_sub(key, prefix.n, key.n) : key;

    if (is_peer(bare))
        return find_of_peer(a, bare, s, out);
    return s.at == s.end && find_member(a, BY_PATH, STR("filter_state"), key, out);
}

static bool find_claim(struct arena *a, struct steps s, struct attribute_ref *out)
{
    return find_member(a, BY_KEY, STR("request.auth.claims"), joined(a, s.at, s.end, "]["), out);
}

static bool has_prefix(struct steps *s, const char *const *names)
{
    struct steps rest = *s;

    for (; *names; names++) {
        if (!take(&rest, *names))
            return false;
    }
    if (rest.at < rest.end)
        *s = rest;
    return rest.at < rest.end;
}

#define HAS_PREFIX(s, ...) has_prefix(s, (const char *const[]){__VA_ARGS__, NULL})

/* Names of headers are found in lower case. */
static bool find_in_table(struct arena *a, struct steps s, struct attribute_ref *out)
{
    struct str path = joined(a, s.at, s.end, ".");

    if (attribute_find(BY_PATH, meant_by(bare_names, COUNT(bare_names), path, path), out))
        return true;
    if (!find_member(a, BY_PATH, joined(a, s.at, s.end - 1, "."), s.end[-1], out))
        return false;
    if (attribute_kind(out->id) == VALUE_FIELD)
        out->name = arena_lower(a, out->name);
    return true;
}

bool cel_attribute(struct arena *a, struct str path, struct attribute_ref *out)
{
    struct str members[STEPS_MAX];
    struct steps s = {members, members + split(path, members)};

    if (s.at == s.end)
        return false;
    if (is_peer(*s.at))
        return find_of_peer(a, *s.at, (struct steps){s.at + 1, s.end}, out);
    if (HAS_PREFIX(&s, "filter_state"))
        return find_in_state(a, s, out);
    if (s.at + 1 == s.end && str_starts(*s.at, STR("istio_"))) /* of Istio's module attributegen */
        return find_member(a, BY_PATH, STR("filter_state"),
                           arena_printf(a, "wasm.%.*s", STR_ARG(*s.at)), out);
    if (HAS_PREFIX(&s, "request", "auth", "claims") ||
        HAS_PREFIX(&s, "metadata", "filter_metadata", "envoy.filters.http.jwt_authn", "payload"))
        return find_claim(a, s, out);
    if (HAS_PREFIX(&s, "metadata", "filter_metadata"))
        return find_member(a, BY_PATH, STR("metadata.filter_metadata"), joined(a, s.at, s.end, ":"),
                           out);
    return find_in_table(a, s, out);
}
