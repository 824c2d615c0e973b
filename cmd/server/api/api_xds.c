/* xDS without a stream: Envoy's REST-JSON polling, and all resources at once for `weft export xds`.
 */
#include "cmd/server/api/api.h"
#include "cmd/server/envoy/envoy_parts.h"
#include "mesh/base/limits.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "pki/key.h"

#define POLL_LEASE_MS   30000
#define EXPORT_LEASE_MS 300000
#define VERSION_BYTES   8u
#define DIRECTORY_BYTES 1024u

/* The JSON form of a message has either spelling. */
static const struct node *field(const struct node *request, struct str name, struct str camel_case)
{
    const struct node *n = node_get(request, name);

    return n ? n : node_get(request, camel_case);
}

/* A DiscoveryResponse of these resources. Returns its version. */
static struct str write_response(struct arena *a, enum xds_type type, const struct map *resources,
                                 struct buf *out)
{
    const struct map_entry *e;
    uint8_t digest[HASH_BYTES];
    struct json_writer w = json_writer(out);
    size_t at = out->n;
    struct str version;

    json_object(&w, NULL);
    json_str(&w, "type_url", xds_type_url(type));
    json_array(&w, "resources");
    for (size_t i = 0; (e = map_each(resources, &i));)
        json_raw(&w, NULL, buf_str(e->value));
    hash_sha256(str_sub(buf_str(out), at, out->n), digest);
    json_end(&w);
    version = arena_hex(a, digest, VERSION_BYTES);
    json_str(&w, "version_info", version);
    json_end(&w);
    return version;
}

/* Put the resources of `names` that exist into `out`. Returns the key of the poll, which is empty
 * if none exists. */
static struct str choose(struct arena *a, const struct map *all, enum xds_type type,
                         const struct node *names, struct map *out)
{
    const struct node *first = names ? names->first : NULL;
    bool is_wildcard = xds_type_has_wildcard(type) && (!first || str_eq(first->text, STR("*")));
    const struct map_entry *e;
    size_t i = 0;

    while (is_wildcard && (e = map_each(all, &i)))
        map_put(out, e->key, e->value);
    if (is_wildcard)
        return xds_type_name(type);
    for (const struct node *n = first; n; n = n->next) {
        if (map_get(all, n->text))
            map_put(out, n->text, map_get(all, n->text));
    }
    e = map_each(out, &i);
    return e ? envoy_file_name(a, type, e->key) : STR_NONE;
}

static void answer_poll(struct api_call *c, struct envoy *e, enum xds_type type,
                        const struct node *request)
{
    const struct node *has = field(request, STR("version_info"), STR("versionInfo"));
    const struct node *error = field(request, STR("error_detail"), STR("errorDetail"));
    struct str what, version;
    struct map chosen;
    struct secret out;
    bool has_it;

    map_init(&chosen);
    secret_init(&out, LIMIT_APPLY_BYTES);
    what = choose(&c->arena, &e->config.resources[type], type,
                  field(request, STR("resource_names"), STR("resourceNames")), &chosen);
    version = write_response(&c->arena, type, &chosen, &out.buf);
    has_it = has && str_eq(has->text, version);
    if (what.n)
        envoy_confirm(e, what, has_it, error ? node_text(error, "message") : STR_NONE);
    if (has_it)
        serve_answer(c->r, 304, NULL, STR_NONE);
    else
        reply_json(c->r, 200, &out.buf);
    secret_done(&out);
    map_done(&chosen);
}

void api_discovery(struct api_call *c)
{
    struct envoy *e = NULL;
    enum xds_type type = 0;
    struct node *request;
    struct err err;
    size_t at;

    /* the table has a path for each */
    while (type + 1 < XDS_TYPES && !str_find(c->r->path, xds_type_name(type), &at))
        type++;
    if (json_read(c->r->body, &c->arena, &request, &err) == 0)
        e = envoy_poll(c->api->envoys, c->caller.host_id, c->r,
                       node_text(request, "node.metadata." XDS_METADATA),
                       (struct envoy_source){.api = ENVOY_REST}, POLL_LEASE_MS, &err);
    if (!e)
        reply_err(c->r, &err);
    else if (!envoy_defer_poll(e, c->r, api_dispatch))
        answer_poll(c, e, type, request);
}

/* ---- files ---- */

static void write_file(struct arena *a, enum xds_type type, struct str name,
                       const struct map *resources, struct json_writer *w)
{
    json_key(w, envoy_file_name(a, type, name));
    (void)write_response(a, type, resources, json_slot(w, NULL));
}

static void write_files(struct arena *a, enum xds_type type, const struct map *all,
                        struct json_writer *w)
{
    const struct map_entry *e;

    if (xds_type_has_wildcard(type)) {
        write_file(a, type, STR_NONE, all, w);
        return;
    }
    for (size_t i = 0; (e = map_each(all, &i));) {
        struct map one;

        map_init(&one);
        map_put(&one, e->key, e->value);
        write_file(a, type, e->key, &one, w);
        map_done(&one);
    }
}

static struct envoy *read_export(struct api_call *c, struct err *err)
{
    struct envoy_source source = {.api = ENVOY_FILES};
    struct node *request;

    if (json_read(c->r->body, &c->arena, &request, err))
        return NULL;
    source.directory = node_text(request, "directory");
    if (str_starts(source.directory, STR("/")) && source.directory.n <= DIRECTORY_BYTES)
        return envoy_poll(c->api->envoys, c->caller.host_id, c->r, node_text(request, "metadata"),
                          source, EXPORT_LEASE_MS, err);

    (void)err_set(err, ERR_INVALID, "directory must be an absolute path of at most %u bytes",
                  DIRECTORY_BYTES);
    return NULL;
}

void api_export_xds(struct api_call *c)
{
    struct err err;
    struct envoy *e = read_export(c, &err);
    struct json_writer *w;

    if (!e) {
        reply_err(c->r, &err);
        return;
    }
    if (envoy_defer_poll(e, c->r, api_dispatch))
        return;
    w = api_begin(c);
    for (size_t i = 0; i < XDS_TYPES; i++)
        write_files(&c->arena, xds_type_at(i), &e->config.resources[xds_type_at(i)], w);
    envoy_confirm(e, xds_type_name(XDS_LISTENER), !c->out.failed, STR_NONE);
    api_end(c, 200);
    key_wipe(c->out.p, c->out.cap);
}
