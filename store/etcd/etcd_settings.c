#include "store/etcd/etcd_settings.h"

#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "store/sqlite/replica.h"

#define ENDPOINT_MAX 300u /* bytes: a name with its port */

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

static bool is_endpoint(struct str url)
{
    struct str rest = str_sub(url, strlen("https://"), url.n);
    size_t host = rest.n;
    uint64_t port;

    while (host > 0 && rest.p[host - 1] != ':')
        host--;
    return str_starts(url, STR("https://")) && url.n <= ENDPOINT_MAX && host > 1 &&
           is_made_of(rest, "-._:[]") && str_uint(str_sub(rest, host, rest.n), 1, 65535, &port);
}

int etcd_settings_check(const struct etcd_settings *s, struct err *err)
{
    const char *const files[][2] = {
        {"ca", s->ca_file}, {"cert", s->cert_file}, {"key", s->key_file}};
    struct str list = str_from(s->endpoints), prefix = str_from(s->prefix), url;
    size_t count = 0;

    for (; str_next(&list, ',', &url); count++) {
        if (!is_endpoint(url))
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

struct etcd_settings etcd_settings_copy(const struct etcd_settings *s, struct arena *a)
{
    return (struct etcd_settings){
        arena_str(a, str_from(s->endpoints)).p, arena_str(a, str_from(s->prefix)).p,
        arena_str(a, str_from(s->ca_file)).p, arena_str(a, str_from(s->cert_file)).p,
        arena_str(a, str_from(s->key_file)).p};
}

void etcd_settings_write(const struct etcd_settings *s, struct json_writer *w)
{
    json_str(w, "endpoints", str_from(s->endpoints));
    json_str(w, "prefix", str_from(s->prefix));
    json_str(w, "ca", str_from(s->ca_file));
    json_str(w, "cert", str_from(s->cert_file));
    json_str(w, "key", str_from(s->key_file));
}

struct etcd_settings etcd_settings_read(const struct node *object, struct arena *a)
{
    return (struct etcd_settings){
        arena_str(a, node_text(object, "endpoints")).p, arena_str(a, node_text(object, "prefix")).p,
        arena_str(a, node_text(object, "ca")).p, arena_str(a, node_text(object, "cert")).p,
        arena_str(a, node_text(object, "key")).p};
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
