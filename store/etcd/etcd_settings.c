#include "store/etcd/etcd_settings.h"

#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "store/sqlite/replica.h"

/* Every character is a letter, a digit or one of `others`. */
static bool is_made_of(struct str s, const char *others)
{
    for (size_t i = 0; i < s.n; i++) {
        char c = s.p[i];

        if (!(c >= 'a' && c <= 'z') && !(c >= 'A' && c <= 'Z') && !(c >= '0' && c <= '9') &&
            !str_has(str_from(others), c))
            return false;
    }
    return true;
}

bool etcd_is_endpoint(struct str url)
{
    struct str rest = str_sub(url, strlen("https://"), url.n);
    size_t host = rest.n;
    uint64_t port;

    while (host > 0 && rest.p[host - 1] != ':')
        host--;
    return str_starts(url, STR("https://")) && url.n <= ETCD_ENDPOINT_MAX && host > 1 &&
           is_made_of(rest, "-._:[]") && str_uint(str_sub(rest, host, rest.n), 1, 65535, &port);
}

int etcd_settings_check(const struct etcd_settings *s, struct err *err)
{
    const char *const files[][2] = {
        {"ca", s->ca_file}, {"cert", s->cert_file}, {"key", s->key_file}};
    struct str list = str_from(s->endpoints), prefix = str_from(s->prefix), url;
    size_t count = 0;

    for (; str_next(&list, ',', &url); count++) {
        if (!etcd_is_endpoint(url))
            return err_set(err, ERR_INVALID,
                           "endpoints: \"%.*s\" must be https://HOST:PORT, such as "
                           "https://10.0.0.5:2379",
                           STR_ARG(url));
    }
    if (count == 0 || count > ETCD_ENDPOINTS_MAX)
        return err_set(err, ERR_INVALID, "endpoints: name 1 to %u members of etcd, not %zu",
                       ETCD_ENDPOINTS_MAX, count);
    if (!str_starts(prefix, STR("/")) || str_ends(prefix, STR("/")) || prefix.n > ETCD_PREFIX_MAX ||
        !is_made_of(prefix, "-._/"))
        return err_set(err, ERR_INVALID,
                       "prefix: must start and must not end with a slash, and have at most %u "
                       "letters, digits and characters of -._/",
                       ETCD_PREFIX_MAX);
    for (size_t i = 0; i < COUNT(files); i++) {
        if (!str_starts(str_from(files[i][1]), STR("/")))
            return err_set(err, ERR_INVALID,
                           "%s: must be the absolute path of a PEM file on the server's machine",
                           files[i][0]);
    }
    return 0;
}

bool etcd_list_has(const char *list, struct str url)
{
    for (struct str rest = str_from(list), item; str_next(&rest, ',', &item);) {
        if (str_eq(item, url))
            return true;
    }
    return false;
}

static const char *list_add(const char *list, struct str url, struct arena *a)
{
    size_t count = list[0] != 0;

    for (const char *c = list; *c; c++)
        count += *c == ',';
    if (count == ETCD_ENDPOINTS_MAX || etcd_list_has(list, url))
        return list;
    return arena_printf(a, "%s%s%.*s", list, count ? "," : "", STR_ARG(url)).p;
}

const char *etcd_settings_follow(const struct etcd_settings *s, const char *members,
                                 struct arena *a)
{
    bool follows = s->is_managed;
    const char *result = "";
    struct str rest, url;

    for (rest = str_from(s->endpoints); str_next(&rest, ',', &url);) {
        bool is_member = etcd_list_has(members, url), was_member = etcd_list_has(s->members, url);

        follows |= is_member || was_member;
        if (is_member || !(was_member || s->is_managed))
            result = list_add(result, url, a);
    }
    for (rest = str_from(members); str_next(&rest, ',', &url);)
        result = list_add(result, url, a);
    return follows && members[0] ? result : s->endpoints;
}

struct etcd_settings etcd_settings_copy(const struct etcd_settings *s, struct arena *a)
{
    struct etcd_settings copy = *s;
    const char **texts[] = {&copy.endpoints, &copy.prefix,   &copy.ca_file,
                            &copy.cert_file, &copy.key_file, &copy.members};

    for (size_t i = 0; i < COUNT(texts); i++)
        *texts[i] = arena_str(a, str_from(*texts[i])).p;
    return copy;
}

void etcd_settings_write(const struct etcd_settings *s, struct json_writer *w)
{
    json_str(w, "endpoints", str_from(s->endpoints));
    json_str(w, "prefix", str_from(s->prefix));
    json_str(w, "ca", str_from(s->ca_file));
    json_str(w, "cert", str_from(s->cert_file));
    json_str(w, "key", str_from(s->key_file));
    json_flag(w, "managed", s->is_managed);
    if (s->cluster)
        json_strf(w, "cluster", "%llx", (unsigned long long)s->cluster);
    json_str_if(w, "members", str_from(s->members));
}

struct etcd_settings etcd_settings_read(const struct node *object, struct arena *a)
{
    struct etcd_settings s = {.endpoints = arena_str(a, node_text(object, "endpoints")).p,
                              .prefix = arena_str(a, node_text(object, "prefix")).p,
                              .ca_file = arena_str(a, node_text(object, "ca")).p,
                              .cert_file = arena_str(a, node_text(object, "cert")).p,
                              .key_file = arena_str(a, node_text(object, "key")).p,
                              .is_managed = node_is_true(object, "managed"),
                              .members = arena_str(a, node_text(object, "members")).p};

    if (!str_hex(node_text(object, "cluster"), UINT64_MAX, &s.cluster))
        s.cluster = 0;
    return s;
}

int etcd_settings_load(struct store *store, struct arena *a, struct etcd_settings *out,
                       struct err *err)
{
    struct str source, position;
    struct node *object;

    if (replica_read(store, a, &source, &position, err) || json_read(source, a, &object, err))
        return -1;
    *out = etcd_settings_read(object, a);
    return 0;
}

bool etcd_settings_of_image(struct store_image *image, struct arena *a, struct etcd_settings *out)
{
    struct node *object;
    struct err damaged;
    struct str source;

    if (!replica_image_source(image, a, &source) || json_read(source, a, &object, &damaged))
        return false;
    *out = etcd_settings_read(object, a);
    return true;
}
