/* Serves xDS to hosts that run Envoy in place of the agent. envoys.c has the streams of ADS; this
 * file has Envoy's REST-JSON polling, and all resources at once for `weft export xds`. */
#include "cmd/modules/envoy/server/envoy_parts.h"
#include "cmd/server/api/dispatch/dispatch.h"
#include "cmd/server/session/hold.h"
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

/* A DiscoveryResponse of these resources. Returns its version without the stamp. */
static struct str write_response(struct arena *a, enum xds_type type, const struct map *resources,
                                 struct str stamp, struct buf *out)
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
        json_raw(&w, NULL, buf_str(((const struct envoy_offer *)e->value)->text));
    hash_sha256(str_sub(buf_str(out), at, out->n), digest);
    json_end(&w);
    version = arena_hex(a, digest, VERSION_BYTES);
    json_strf(&w, "version_info", "%.*s%s%.*s", STR_ARG(version), stamp.n ? "/" : "",
              STR_ARG(stamp));
    json_end(&w);
    return version;
}

/* Put the offers of `names` that exist into `out`. Returns whether the poll is for all. */
static bool choose(const struct map *all, enum xds_type type, const struct node *names,
                   struct map *out)
{
    const struct node *first = names ? names->first : NULL;
    bool is_wildcard = xds_type_has_wildcard(type) && (!first || str_eq(first->text, STR("*")));
    const struct map_entry *e;

    for (size_t i = 0; is_wildcard && (e = map_each(all, &i));)
        map_put(out, e->key, e->value);
    for (const struct node *n = first; !is_wildcard && n; n = n->next) {
        if (map_get(all, n->text))
            map_put(out, n->text, map_get(all, n->text));
    }
    return is_wildcard;
}

static void refuse_held(struct api_call *c)
{
    reply_problem(c->r, 503, "Service Unavailable",
                  "the server may be behind its hosts, and holds back its rules: see weft status");
}

/* Envoy polls for secrets and endpoints one at a time. */
static bool is_held(const struct envoy *e, enum xds_type type, const struct node *names)
{
    bool is = envoy_held_types(e) & BIT(type);

    for (const struct node *n = names ? names->first : NULL; n && !is; n = n->next)
        is = envoy_is_held(e, type, n->text);
    return is;
}

struct poll {
    enum xds_type type;
    const struct node *request;
    struct str version, stamp; /* that Envoy has, and that it gets */
    bool needs_stamp;
};

/* Polls for endpoints are many, and have no stamp. */
static void read_version(struct envoy *e, struct poll *p)
{
    const struct node *has = field(p->request, STR("version_info"), STR("versionInfo"));
    struct str stamp;
    bool is_known;

    p->version = has ? has->text : STR_NONE;
    stamp = xds_cut_stamp(&p->version);
    is_known = envoy_take_stamp(e, p->type, stamp);
    p->stamp = p->type == XDS_ENDPOINTS ? STR_NONE : hold_stamp(e->server);
    p->needs_stamp =
        p->stamp.n && !str_eq(p->stamp, stamp) && (!is_known || p->type == XDS_STAMPED);
}

static void answer_poll(struct api_call *c, struct envoy *e, const struct poll *p)
{
    const enum xds_type type = p->type;
    const struct node *request = p->request;
    const struct node *names = field(request, STR("resource_names"), STR("resourceNames"));
    const struct node *error = field(request, STR("error_detail"), STR("errorDetail"));
    struct envoy_poll_report report = {.has_any = p->version.n > 0,
                                       .error = error ? node_text(error, "message") : STR_NONE};
    const struct map_entry *one;
    struct str version;
    struct map chosen;
    struct secret out;
    bool is_wildcard;

    if (is_held(e, type, names)) {
        if (report.has_any)
            serve_answer(c->r, 304, NULL, STR_NONE);
        else
            refuse_held(c);
        return;
    }
    map_init(&chosen);
    secret_init(&out, LIMIT_APPLY_BYTES);
    is_wildcard = choose(&e->rollout.offers[type], type, names, &chosen);
    version = write_response(&c->arena, type, &chosen, p->stamp, &out.buf);
    report.has_it = str_eq(p->version, version);
    if (is_wildcard)
        envoy_note_poll(e, type, STR_NONE, &report);
    for (size_t i = 0; !xds_type_has_wildcard(type) && (one = map_each(&chosen, &i));)
        envoy_note_poll(e, type, one->key, &report);
    /* a listener that drains goes on asking for what is gone */
    if ((report.has_it && !p->needs_stamp) ||
        (report.has_any && chosen.count == 0 && !xds_type_has_wildcard(type)))
        serve_answer(c->r, 304, NULL, STR_NONE);
    else
        reply_json(c->r, 200, &out.buf);
    secret_done(&out);
    map_done(&chosen);
}

static void api_discovery(struct api_call *c)
{
    struct envoy_source source = {.api = ENVOY_REST};
    struct envoy *e = NULL;
    enum xds_type type = 0;
    struct node *request;
    struct poll p;
    struct err err;
    size_t at;

    /* the table has a path for each */
    while (type + 1 < XDS_TYPES && !str_find(c->r->path, xds_type_name(type), &at))
        type++;
    if (json_read(c->r->body, &c->arena, &request, &err) == 0) {
        source.has_drain_zone =
            str_eq(node_text(request, "node.locality.zone"), STR(ENVOY_DRAIN_ZONE));
        e = envoy_poll(envoys_of(c->server), c->caller.host_id, c->r,
                       node_text(request, "node.metadata." XDS_METADATA), source, POLL_LEASE_MS,
                       &err);
    }
    if (!e) {
        reply_err(c->r, &err);
        return;
    }
    p = (struct poll){.type = type, .request = request};
    read_version(e, &p);
    if (!envoy_defer_poll(e, c->r, api_dispatch))
        answer_poll(c, e, &p);
}

/* ---- files ---- */

static void write_file(struct arena *a, enum xds_type type, struct str name,
                       const struct map *resources, struct json_writer *w)
{
    json_key(w, envoy_file_name(a, type, name));
    (void)write_response(a, type, resources, STR_NONE, json_slot(w, NULL));
}

/* Those resources of one type that are idle filters, or all others. */
struct file_group {
    enum xds_type type;
    bool is_idle;
};

static void write_files(struct arena *a, const struct envoy *envoy, struct file_group group,
                        struct json_writer *w)
{
    const enum xds_type type = group.type;
    const struct map *all = &envoy->rollout.offers[type];
    const struct map_entry *e;

    if (xds_type_has_wildcard(type)) {
        write_file(a, type, STR_NONE, all, w);
        return;
    }
    for (size_t i = 0; (e = map_each(all, &i));) {
        struct map one;

        if (type == XDS_FILTER && !map_get(&envoy->config.idle_filters, e->key) == group.is_idle)
            continue;
        map_init(&one);
        map_put(&one, e->key, e->value);
        write_file(a, type, e->key, &one, w);
        map_done(&one);
    }
}

static struct envoy *read_export(struct api_call *c, bool *can_renew, struct err *err)
{
    struct envoy_source source = {.api = ENVOY_FILES};
    struct node *request;
    struct envoy *e;

    if (json_read(c->r->body, &c->arena, &request, err))
        return NULL;
    *can_renew = node_is_true(request, "canRenew");
    source.directory = node_text(request, "directory");
    if (!str_starts(source.directory, STR("/")) || source.directory.n > DIRECTORY_BYTES) {
        (void)err_set(err, ERR_INVALID, "directory must be an absolute path of at most %u bytes",
                      DIRECTORY_BYTES);
        return NULL;
    }
    e = envoy_poll(envoys_of(c->server), c->caller.host_id, c->r, node_text(request, "metadata"),
                   source, EXPORT_LEASE_MS, err);
    if (e) /* all files are written anyway */
        (void)envoy_take_stamp(e, XDS_STAMPED, node_text(request, "stamp"));
    return e;
}

static void api_export_xds(struct api_call *c)
{
    /* Envoy reads a file as soon as it is written, and then those that it refers to. */
    static const struct file_group order[] = {
        {XDS_SECRET, false}, {XDS_ENDPOINTS, false}, {XDS_CLUSTER, false}, {XDS_FILTER, false},
        {XDS_ROUTE, false},  {XDS_FILTER, true},     {XDS_LISTENER, false}};
    bool can_renew = false;
    struct err err;
    struct envoy *e = read_export(c, &can_renew, &err);
    struct json_writer *w;

    if (!e) {
        reply_err(c->r, &err);
        return;
    }
    if (envoy_defer_poll(e, c->r, api_dispatch))
        return;
    if (hold_is_on(c->server)) {
        refuse_held(c);
        return;
    }
    envoy_update(e);
    w = api_begin(c);
    json_flag(w, "renew", can_renew && envoy_needs_renewal(e));
    json_object(w, "stamp"); /* a file of its own, so that Envoy's do not change with it */
    json_str(w, "version_info", hold_stamp(c->server));
    json_end(w);
    for (size_t i = 0; i < COUNT(order); i++)
        write_files(&c->arena, e, order[i], w);
    api_end(c, 200);
    key_wipe(c->out.p, c->out.cap);
}

/* ---- the module ---- */

extern const struct server_module envoy_server;

struct envoys *envoys_of(const struct server_state *s)
{
    return server_module_state(s, &envoy_server);
}

static void on_http2(const struct serve_request *who, struct io *io)
{
    envoys_accept(envoys_of(((const struct api *)who->owner)->server), who, io);
}

static void *open_module(struct api *api, struct err *err)
{
    api->port.on_http2 = on_http2;
    return envoys_new(api->server, err);
}

/* clang-format off */
static const struct api_route routes[] = {
    {"POST", "/v1/agent/xds", ACCESS_AGENT, api_export_xds,
     .summary = "Read an Envoy's resources as files", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:listeners", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER,
     .details = "This and the following routes are REST-JSON xDS; 304 if `version_info` is "
                "current. A client that offers only `h2` in ALPN gets ADS on the same port."},
    {"POST", "/v3/discovery:routes", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:clusters", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:endpoints", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:secrets", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:extension_configs", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {0},
};
/* clang-format on */

const struct server_module envoy_server = {
    .open = open_module,
    .close = envoys_free,
    .on_event = envoys_on_event,
    .describe_agentless = envoy_json,
    .follows_authority = envoy_follows_authority,
    .awaits = envoys_await,
    .warn_of_host = envoy_warning_of_host,
    .name_proxies = envoy_warning_name_proxies,
    .on_apply = envoy_warning_of_change,
    .routes = routes,
};
