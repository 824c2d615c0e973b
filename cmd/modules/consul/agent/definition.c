#include "cmd/modules/consul/agent/definition.h"

#include <ctype.h>

#include "mesh/base/text.h"
#include "mesh/catalog/listing.h"
#include "mesh/expr/url.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/common.h"
#include "mesh/schema/container_port.h"
#include "mesh/schema/identity.h"
#include "proxy/wire/http.h"

#define NAME_BYTES        512u /* of an ID, and of the name of a check */
#define TASK_PREFIX       "_nomad-task-"
#define TASK_SERVICE_PORT 80
#define TIMEOUT_MS        10000 /* Consul's default */
#define INTERVAL_MIN_MS   1000  /* Consul raises shorter ones to this, */
#define DEREGISTER_MIN_MS 60000 /* and likewise here */

/* A member that is understood. With a `refusal`, it has to be empty. */
struct member {
    const char *name;
    enum node_kind kind;
    const char *refusal;
};

#define NO_CONNECT "weft gives services mutual TLS without Connect; call upstreams by name"
#define NO_PROGRAM "weft runs no programs for this API; report the result to a TTL check"
#define NO_KIND    "use an HTTP, TCP, gRPC or TTL check"

/* NODE_NULL stands for any kind. */
static const struct member service_members[] = {
    {"ID", NODE_STRING, NULL},
    {"Name", NODE_STRING, NULL},
    {"Address", NODE_STRING, NULL},
    {"Port", NODE_NUMBER, NULL},
    {"Tags", NODE_LIST, NULL},
    {"Meta", NODE_MAP, NULL},
    {"TaggedAddresses", NODE_MAP, NULL},
    {"EnableTagOverride", NODE_BOOL, NULL},
    {"Weights", NODE_MAP, NULL},
    {"Check", NODE_MAP, NULL},
    {"Checks", NODE_LIST, NULL},
    {"Token", NODE_STRING, NULL},
    {"Connect", NODE_NULL, NO_CONNECT},
    {"Kind", NODE_NULL, NO_CONNECT},
    {"Proxy", NODE_NULL, NO_CONNECT},
    {"Namespace", NODE_NULL, "set the meta key weft_namespace"},
    {NULL, NODE_NULL, NULL},
};

/* Certificates are not verified, which leaves nothing to do for TLSSkipVerify. */
static const struct member check_members[] = {
    {"ID", NODE_STRING, NULL},
    {"CheckID", NODE_STRING, NULL},
    {"Name", NODE_STRING, NULL},
    {"Notes", NODE_STRING, NULL},
    {"ServiceID", NODE_STRING, NULL},
    {"Status", NODE_STRING, NULL},
    {"Token", NODE_STRING, NULL},
    {"HTTP", NODE_STRING, NULL},
    {"Method", NODE_STRING, NULL},
    {"Header", NODE_MAP, NULL},
    {"DisableRedirects", NODE_BOOL, NULL},
    {"TLSSkipVerify", NODE_BOOL, NULL},
    {"TLSServerName", NODE_STRING, NULL},
    {"TCP", NODE_STRING, NULL},
    {"GRPC", NODE_STRING, NULL},
    {"TTL", NODE_NULL, NULL},
    {"Interval", NODE_NULL, NULL},
    {"Timeout", NODE_NULL, NULL},
    {"DeregisterCriticalServiceAfter", NODE_NULL, NULL},
    {"SuccessBeforePassing", NODE_NUMBER, NULL},
    {"FailuresBeforeWarning", NODE_NUMBER, NULL},
    {"FailuresBeforeCritical", NODE_NUMBER, NULL},
    {"Args", NODE_NULL, NO_PROGRAM},
    {"ScriptArgs", NODE_NULL, NO_PROGRAM},
    {"DockerContainerID", NODE_NULL, NO_PROGRAM},
    {"Body", NODE_STRING, NULL},
    {"GRPCUseTLS", NODE_NULL, "use a TCP check"},
    {"TCPUseTLS", NODE_NULL, "use a TCP check without TLS"},
    {"AliasService", NODE_NULL, NO_KIND},
    {"AliasNode", NODE_NULL, NO_KIND},
    {"H2PING", NODE_NULL, NO_KIND},
    {"UDP", NODE_NULL, NO_KIND},
    {NULL, NODE_NULL, NULL},
};

static const char *const status_names[] = {"critical", "warning", "passing"};

/* ---- members ---- */

static bool is_named(struct str key, const char *name)
{
    for (size_t i = 0; i < key.n; i++) {
        if (key.p[i] == '_')
            continue;
        if (!*name || tolower((unsigned char)key.p[i]) != tolower((unsigned char)*name++))
            return false;
    }
    return !*name;
}

const struct node *consul_member(const struct node *object, const char *name)
{
    const struct node *n = object && object->kind == NODE_MAP ? object->first : NULL;

    while (n && (n->kind == NODE_NULL || !is_named(n->key, name)))
        n = n->next;
    return n;
}

static struct str text_of(const struct node *object, const char *name)
{
    const struct node *n = consul_member(object, name);

    return n ? n->text : STR_NONE;
}

/* Is it what a client sends for a member that was not set? */
static bool is_empty(const struct node *n)
{
    for (const struct node *child = n->first; child; child = child->next) {
        /* An empty SidecarService asks for a sidecar with defaults. */
        if (!is_empty(child) || (child->kind == NODE_MAP && is_named(child->key, "SidecarService")))
            return false;
    }
    return n->kind == NODE_NULL || n->text.n == 0 ||
           (n->kind == NODE_BOOL && str_eq(n->text, STR("false"))) ||
           (n->kind == NODE_NUMBER && str_eq(n->text, STR("0")));
}

static int check_members_of(const struct node *object, const struct member *members,
                            struct err *err)
{
    if (object->kind != NODE_MAP)
        return err_set(err, ERR_INVALID, "expected an object");
    for (const struct node *n = object->first; n; n = n->next) {
        const struct member *m = members;

        while (m->name && !is_named(n->key, m->name))
            m++;
        if ((!m->name || m->refusal) && !is_empty(n))
            return err_set(err, ERR_INVALID, "%.*s is not supported: %s",
                           STR_ARG(str_sub(n->key, 0, 64)), m->name ? m->refusal : "leave it out");
        if (m->kind != NODE_NULL && n->kind != NODE_NULL && n->kind != m->kind)
            return err_set(err, ERR_INVALID, "%s must be %s", m->name, node_kind_name(m->kind));
    }
    return 0;
}

static int check_strings(const struct node *n, const char *name, struct err *err)
{
    for (const struct node *child = n ? n->first : NULL; child; child = child->next) {
        if (child->kind != NODE_STRING)
            return err_set(err, ERR_INVALID, "%s must contain only strings", name);
    }
    return 0;
}

static int check_name(struct str text, const char *what, struct err *err)
{
    if (text.n == 0 || text.n > NAME_BYTES || !http_is_value(text))
        return err_set(err, ERR_INVALID, "%s must have 1 to %u bytes, and no control character",
                       what, NAME_BYTES);
    return 0;
}

/* An absent member and 0 leave *out as it is. */
static int read_number(const struct node *object, const char *name, uint32_t max, uint32_t *out,
                       struct err *err)
{
    const struct node *n = consul_member(object, name);
    uint64_t value = 0;

    if (n && !str_uint(n->text, 0, max, &value))
        return err_set(err, ERR_INVALID, "%s must be a number from 0 to %u", name, max);
    if (value)
        *out = (uint32_t)value;
    return 0;
}

/* A duration is a text or a number of nanoseconds. An absent one and 0 leave *ms as it is. */
static int read_duration(const struct node *object, const char *name, int64_t min_ms, int64_t *ms,
                         struct err *err)
{
    const struct node *n = consul_member(object, name);
    int64_t ns = 0;

    if (!n || is_empty(n))
        return 0;
    if (!(n->kind == NODE_NUMBER ? str_int(n->text, 0, INT64_MAX, &ns)
                                 : str_duration(n->text, &ns)) ||
        ns < 0)
        return err_set(err, ERR_INVALID, "%s must be a duration, such as 10s", name);
    if (ns)
        *ms = MAX(ns / 1000000, min_ms);
    return 0;
}

bool consul_status_parse(struct str text, enum consul_status *out)
{
    for (enum consul_status s = CONSUL_CRITICAL; s <= CONSUL_PASSING; s++) {
        if (str_eq(text, str_from(status_names[s]))) {
            *out = s;
            return true;
        }
    }
    return false;
}

const char *consul_status_name(enum consul_status status)
{
    return status_names[status];
}

/* ---- checks ---- */

/* Read HOST:PORT. `default_port` is 0 if the port is required. */
static int read_server(struct str authority, uint16_t default_port, struct arena *a,
                       struct health_check *c, struct err *err)
{
    struct str host = http_host_name(authority), port = http_host_port(authority);
    uint64_t number = default_port;

    if ((port.n && !str_uint(str_sub(port, 1, port.n), 1, UINT16_MAX, &number)) || number == 0)
        return err_set(err, ERR_INVALID, "its target needs a port from 1 to 65535");
    if (host.n == 0 || str_eq(host, STR("0.0.0.0")))
        host = STR("127.0.0.1");
    else if (str_eq(host, STR("::")))
        host = STR("::1");
    c->server = STR_NONE;
    if (addr_parse_ip(host, &c->at))
        c->at.port = (uint16_t)number;
    else if (http_is_token(host))
        c->server = arena_printf(a, "%.*s:%u", STR_ARG(host), (unsigned)number);
    else
        return err_set(err, ERR_INVALID, "its target is neither an address nor a host name");
    return 0;
}

static int read_headers(const struct node *headers, struct arena *a, struct health_check *c,
                        struct err *err)
{
    size_t count = 0;

    for (const struct node *h = headers ? headers->first : NULL; h; h = h->next)
        count += h->count;
    c->fields = ARENA_ARRAY(a, count + 1, struct check_field);
    for (const struct node *h = headers ? headers->first : NULL; h; h = h->next) {
        if (h->kind != NODE_LIST || !http_is_token(h->key))
            return err_set(err, ERR_INVALID, "Header must map names of headers to lists");
        for (const struct node *v = h->first; v; v = v->next) {
            if (v->kind != NODE_STRING || !http_is_value(v->text))
                return err_set(err, ERR_INVALID, "the header %.*s has an invalid value",
                               STR_ARG(h->key));
            if (str_eq_nocase(h->key, STR("host")))
                c->host = v->text;
            else
                c->fields[c->field_count++] = (struct check_field){arena_lower(a, h->key), v->text};
        }
    }
    return 0;
}

int check_definition_set_url(struct check_definition *d, struct str text, struct arena *a,
                             struct err *err)
{
    struct health_check *c = &d->check;
    struct str authority, target;
    struct url url;

    if (url_parse(text, &url, err))
        return err_wrap(err, "HTTP");
    c->kind = str_eq_nocase(url.scheme, STR("https")) ? CHECK_HTTPS : CHECK_HTTP;
    if (c->kind == CHECK_HTTP && !str_eq_nocase(url.scheme, STR("http")))
        return err_set(err, ERR_INVALID, "HTTP must begin with http:// or https://");
    if (!str_cut(&url.target, '#', &target))
        target = url.target;
    for (size_t i = 0; i < target.n; i++) {
        if (!http_is_target_char(target.p[i]))
            return err_set(err, ERR_INVALID, "the path in HTTP must be percent-encoded");
    }
    c->target = arena_printf(a, "%s%.*s", str_starts(target, STR("/")) ? "" : "/", STR_ARG(target));
    authority =
        arena_printf(a, "%.*s%s%.*s", STR_ARG(url.host), url.port.n ? ":" : "", STR_ARG(url.port));
    if (read_server(authority, c->kind == CHECK_HTTPS ? 443 : 80, a, c, err))
        return -1;
    c->host = authority;
    d->login = STR_NONE;
    if (url.host.n && url.host.p[-1] == '@')
        d->login = str_sub(str_sub(text, 0, (size_t)(url.host.p - text.p) - 1),
                           url.scheme.n + strlen("://"), text.n);
    return 0;
}

static int read_http(const struct node *n, struct arena *a, struct check_definition *d,
                     struct err *err)
{
    d->method = str_eq_nocase(text_of(n, "Method"), STR("GET")) ? STR_NONE : text_of(n, "Method");
    d->body = text_of(n, "Body");
    d->server_name = text_of(n, "TLSServerName");
    d->follows_redirects = !str_eq(text_of(n, "DisableRedirects"), STR("true"));
    if (d->method.n && !str_has_word(STR("HEAD POST PUT OPTIONS"), d->method))
        return err_set(err, ERR_INVALID, "Method must be GET, HEAD, POST, PUT or OPTIONS");
    if (check_definition_set_url(d, text_of(n, "HTTP"), a, err))
        return -1;
    return read_headers(consul_member(n, "Header"), a, &d->check, err);
}

static int read_target(const struct node *n, struct arena *a, struct check_definition *d,
                       struct err *err)
{
    struct health_check *c = &d->check;
    struct str tcp = text_of(n, "TCP"), grpc = text_of(n, "GRPC"), authority = grpc;
    const bool is_http = text_of(n, "HTTP").n > 0;
    int64_t ttl_ms = 0;

    if (read_duration(n, "TTL", 1, &ttl_ms, err))
        return -1;
    if (is_http + (tcp.n > 0) + (grpc.n > 0) + (ttl_ms > 0) != 1)
        return err_set(err, ERR_INVALID, "it needs exactly one of HTTP, TCP, GRPC and TTL");
    if (ttl_ms) {
        c->kind = CHECK_HEARTBEAT;
        c->timeout_ms = ttl_ms;
        return 0;
    }
    if (!c->interval_ms)
        return err_set(err, ERR_INVALID, "it needs an Interval");
    if (is_http)
        return read_http(n, a, d, err);
    c->kind = tcp.n ? CHECK_TCP : CHECK_GRPC;
    if (str_cut(&grpc, '/', &authority))
        c->target = grpc;
    return read_server(tcp.n ? tcp : authority, 0, a, c, err);
}

int check_definition_read(const struct node *n, struct str default_id, struct arena *a,
                          struct check_definition *out, struct err *err)
{
    struct check_definition d = {
        .node = n,
        .id = text_of(n, "ID"),
        .name = text_of(n, "Name"),
        .notes = text_of(n, "Notes"),
        .service_id = text_of(n, "ServiceID"),
        .check = {.timeout_ms = TIMEOUT_MS, .failures = 1, .successes = 1}};
    const struct str status = text_of(n, "Status");

    if (d.id.n == 0)
        d.id = text_of(n, "CheckID");
    if (d.id.n == 0)
        d.id = default_id.n ? default_id : d.name;
    if (d.name.n == 0)
        d.name = d.id;
    if (check_members_of(n, check_members, err) || check_name(d.id, "its ID or Name", err) ||
        check_name(d.name, "Name", err) ||
        read_duration(n, "Interval", INTERVAL_MIN_MS, &d.check.interval_ms, err) ||
        read_duration(n, "Timeout", 1, &d.check.timeout_ms, err) ||
        read_duration(n, "DeregisterCriticalServiceAfter", DEREGISTER_MIN_MS, &d.deregister_ms,
                      err) ||
        read_number(n, "SuccessBeforePassing", UINT16_MAX, &d.check.successes, err) ||
        read_number(n, "FailuresBeforeWarning", UINT16_MAX, &d.warning_failures, err) ||
        read_number(n, "FailuresBeforeCritical", UINT16_MAX, &d.check.failures, err) ||
        read_target(n, a, &d, err))
        return err_wrap(err, "check");
    if (status.n && !consul_status_parse(status, &d.initial))
        return err_set(err, ERR_INVALID, "check: Status must be passing, warning or critical");
    *out = d;
    return 0;
}

/* ---- services ---- */

/* Read Check and Checks. Consul numbers the IDs that it makes only if there are several. */
static int read_checks(struct service_definition *s, struct arena *a, struct err *err)
{
    const struct node *one = consul_member(s->node, "Check"),
                      *list = consul_member(s->node, "Checks");
    const struct node *all[CONSUL_CHECKS_MAX];
    size_t count = 0;

    if (one && !is_empty(one))
        all[count++] = one;
    if (list && count + list->count > CONSUL_CHECKS_MAX)
        return err_set(err, ERR_INVALID, "it has more than %u checks", CONSUL_CHECKS_MAX);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        all[count++] = n;
    s->checks = ARENA_ARRAY(a, count + 1, struct check_definition);
    for (size_t i = 0; i < count; i++) {
        struct str id = count == 1 ? arena_printf(a, "service:%.*s", STR_ARG(s->id))
                                   : arena_printf(a, "service:%.*s:%zu", STR_ARG(s->id), i + 1);

        if (check_definition_read(all[i], id, a, &s->checks[i], err))
            return -1;
    }
    s->check_count = count;
    return 0;
}

static int check_protocol(struct str value, struct err *err)
{
    for (const struct field_value *v = common_protocols; v->name; v++) {
        if (v->status == FIELD_BUILT && str_eq_nocase(value, str_from(v->name)))
            return 0;
    }
    return err_set(err, ERR_INVALID, "must be a protocol, such as http, http2, grpc or tcp");
}

static int add_label(struct service_definition *s, struct str key, struct str value,
                     struct err *err)
{
    if (common_check_label_key(key, err) || common_check_label_value(value, err))
        return -1;
    if (str_has(key, '/') || value.n == 0 || labels_get(&s->labels, key).n)
        return err_set(err, ERR_INVALID, "a label needs a value, and a key of its own without '/'");
    s->labels.items[s->labels.count++] = (struct label){key, value};
    return 0;
}

static int read_meta_key(struct service_definition *s, struct str key, struct str value,
                         struct arena *a, struct err *err)
{
    const struct str label = STR("weft_label_");
    uint64_t port;

    if (str_eq(key, STR("weft_namespace"))) {
        s->ns = value;
        return identity_label_ok(value) ? 0 : err_set(err, ERR_INVALID, "must be a DNS label");
    }
    if (str_eq(key, STR("weft_protocol"))) {
        s->protocol = arena_lower(a, value);
        return check_protocol(value, err);
    }
    if (str_eq(key, STR("weft_service_port"))) {
        if (!str_uint(value, 1, UINT16_MAX, &port))
            return err_set(err, ERR_INVALID, "must be a number from 1 to 65535");
        s->service_port = (uint16_t)port;
        return 0;
    }
    if (str_eq(key, STR("weft_version")))
        return add_label(s, STR("version"), value, err);
    if (str_starts(key, label))
        return add_label(s, str_sub(key, label.n, key.n), value, err);
    return err_set(err, ERR_INVALID,
                   "is none of weft_namespace, weft_service_port, weft_protocol, weft_version and "
                   "weft_label_KEY");
}

static int read_meta(struct service_definition *s, struct arena *a, struct err *err)
{
    s->labels.items = ARENA_ARRAY(a, s->meta ? s->meta->count + 1 : 1, struct label);
    for (const struct node *n = s->meta ? s->meta->first : NULL; n; n = n->next) {
        if (str_starts(n->key, STR("weft_")) && read_meta_key(s, n->key, n->text, a, err))
            return err_wrap(err, "meta key %.*s", STR_ARG(str_sub(n->key, 0, 128)));
    }
    return 0;
}

/* Clients on other hosts decode these, and one of a wrong type would fail their whole answer. */
static int check_tagged_addresses(const struct node *all, struct err *err)
{
    static const struct member members[] = {
        {"Address", NODE_STRING, NULL}, {"Port", NODE_NUMBER, NULL}, {NULL, NODE_NULL, NULL}};
    uint32_t port;

    for (const struct node *n = all ? all->first : NULL; n; n = n->next) {
        if (check_members_of(n, members, err) || read_number(n, "Port", UINT16_MAX, &port, err))
            return err_wrap(err, "TaggedAddresses");
    }
    return 0;
}

static struct str allocation_of(struct str id)
{
    const struct str uuid = str_sub(id, sizeof(TASK_PREFIX) - 1, TEXT_UUID_BYTES);

    return str_starts(id, STR(TASK_PREFIX)) && text_is_uuid(uuid) ? uuid : STR_NONE;
}

int service_definition_read(const struct node *n, struct arena *a, struct service_definition *out,
                            struct err *err)
{
    const struct node *weights = consul_member(n, "Weights");
    struct service_definition s = {.node = n,
                                   .id = text_of(n, "ID"),
                                   .name = text_of(n, "Name"),
                                   .address = text_of(n, "Address"),
                                   .tags = consul_member(n, "Tags"),
                                   .meta = consul_member(n, "Meta"),
                                   .tagged_addresses = consul_member(n, "TaggedAddresses"),
                                   .overrides_tags =
                                       str_eq(text_of(n, "EnableTagOverride"), STR("true")),
                                   .passing_weight = 1,
                                   .warning_weight = consul_member(weights, "Warning") ? 0 : 1};
    uint32_t port = 0;

    if (check_members_of(n, service_members, err))
        return -1;
    s.mesh_name = listing_mesh_name(s.name, a);
    if (!identity_label_ok(s.mesh_name))
        return err_set(err, ERR_INVALID,
                       "Name must be a DNS label: at most 63 letters and digits, with '-', '_' or "
                       "'.' between them");
    if (s.id.n == 0)
        s.id = s.name;
    if (check_name(s.id, "ID", err) || (s.address.n && check_name(s.address, "Address", err)) ||
        read_number(n, "Port", UINT16_MAX, &port, err) ||
        read_number(weights, "Passing", UINT16_MAX, &s.passing_weight, err) ||
        read_number(weights, "Warning", UINT16_MAX, &s.warning_weight, err) ||
        check_strings(s.tags, "Tags", err) || check_strings(s.meta, "Meta", err) ||
        check_tagged_addresses(s.tagged_addresses, err) || read_meta(&s, a, err) ||
        read_checks(&s, a, err))
        return err_wrap(err, "service %.*s", STR_ARG(s.name));
    s.port = (uint16_t)port;
    s.allocation = allocation_of(s.id);
    s.is_nomad_agent =
        str_starts(s.id, STR("_nomad-server-")) || str_starts(s.id, STR("_nomad-client-"));
    s.has_task_port = !s.service_port && s.allocation.n && port >= DYNAMIC_PORT_FIRST;
    if (!s.service_port)
        s.service_port = s.has_task_port ? TASK_SERVICE_PORT : s.port;
    *out = s;
    return 0;
}

void service_definition_write(const struct service_definition *s, struct json_writer *w)
{
    json_str(w, "ID", s->id);
    json_str(w, "Service", s->name);
    json_array(w, "Tags");
    for (const struct node *n = s->tags ? s->tags->first : NULL; n; n = n->next)
        json_str(w, NULL, n->text);
    json_end(w);
    json_object(w, "Meta");
    for (const struct node *n = s->meta ? s->meta->first : NULL; n; n = n->next) {
        json_key(w, n->key);
        json_str(w, NULL, n->text);
    }
    json_end(w);
    json_uint(w, "Port", s->port);
    json_str(w, "Address", s->address);
    if (s->tagged_addresses)
        json_node(w, "TaggedAddresses", s->tagged_addresses);
    json_object(w, "Weights");
    json_uint(w, "Passing", s->passing_weight);
    json_uint(w, "Warning", s->warning_weight);
    json_end(w);
    json_bool(w, "EnableTagOverride", s->overrides_tags);
}
